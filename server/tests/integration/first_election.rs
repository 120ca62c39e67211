//! Standalone servers become an ensemble, and the one with the longest history starts last.
//!
//! **Not here**: members without any data (`members.rs`).

use corral_engine::disk::files::real;
use corral_engine::history::epochs::Epochs;
use corral_engine::txnlog::recover;
use corral_proto::Zxid;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::{Server, connect, create, eventually, external, get, succeed, wait_until};
use std::fs;

const SMALL_SEGMENTS: [&str; 1] = ["preAllocSize=64"];

/// Runs a member's directory as a standalone server that creates these nodes, after as many idle sessions.
fn run_standalone(ensemble: &Ensemble, id: usize, sessions: usize, paths: &[&str]) {
    let mut server = Server::start(ensemble.dir(id), &SMALL_SEGMENTS);
    for _ in 0..sessions {
        server.client();
    }
    for path in paths {
        create(&mut server.client(), path, b"").unwrap();
    }
    assert_eq!(server.terminate(libc::SIGTERM).code(), Some(0));
}

#[test]
fn a_server_runs_standalone_again_if_its_ensemble_never_formed() {
    let mut ensemble = Ensemble::new(3, 0);
    run_standalone(&ensemble, 1, 0, &["/early"]);
    ensemble.start(1, &CORRAL);
    wait_until("it has become a member", || ensemble.dir(1).join("epochs").exists());
    ensemble.kill(1);
    run_standalone(&ensemble, 1, 0, &["/early/later"]);
}

/// Servers 2 and 3 have a copy of the data of server 1 that lacks `/late`.
fn with_older_copies() -> Ensemble {
    let ensemble = Ensemble::new(3, 0);
    copy_the_first(&ensemble);
    run_standalone(&ensemble, 1, 0, &["/late"]);
    ensemble
}

fn copy_the_first(ensemble: &Ensemble) {
    run_standalone(ensemble, 1, 0, &["/early"]);
    for id in [2, 3] {
        succeed(external("cp").arg("-a").arg(ensemble.dir(1).join(".")).arg(ensemble.dir(id)));
        fs::write(ensemble.dir(id).join("myid"), id.to_string()).unwrap();
    }
}

fn assert_the_first_refuses(ensemble: &mut Ensemble) {
    assert_eq!(eventually("server 1 exits", || ensemble.try_wait(1)).code(), Some(1));
    assert!(ensemble.log_text(1).contains("had its own data before it became a member"));
    let standalone = Server::start(ensemble.dir(1), &[SMALL_SEGMENTS[0], "datadir.allowStandalone=true"]);
    assert!(get(&mut standalone.client(), "/late").is_some());
}

/// Lets servers 2 and 3 begin without server 1. If it `writes`, their leader's log continues in a later epoch.
fn initialize_without_the_first(ensemble: &mut Ensemble, writes: bool) {
    for id in [2, 3] {
        fs::write(ensemble.dir(id).join("initialize"), "").unwrap();
        ensemble.start(id, &CORRAL);
    }
    ensemble.await_all();

    if writes {
        create(&mut connect(&[ensemble.address(2)]), "/new", b"").unwrap();
    }
}

/// Regression: the copies elected a leader, and the last writes were lost.
#[test]
fn only_the_first_election_waits_for_all_voters() {
    let mut ensemble = with_older_copies();
    ensemble.start_members([2, 3], &CORRAL);
    for id in [2, 3] {
        ensemble.await_log(id, "and server 1 may have it");
    }
    ensemble.start(1, &CORRAL);
    ensemble.await_all();

    ensemble.kill_members(1..=3);
    ensemble.start_members([2, 3], &CORRAL);
    ensemble.await_all();
    assert!(get(&mut connect(&[ensemble.address(2)]), "/late").is_some());
}

/// Regression: the refusal ended with the ensemble's first write.
#[test]
fn a_server_that_was_left_out_keeps_its_writes() {
    for writes in [false, true] {
        let mut ensemble = with_older_copies();
        initialize_without_the_first(&mut ensemble, writes);

        ensemble.start(1, &CORRAL);
        assert_the_first_refuses(&mut ensemble);
    }
}

/// Regression: the writes were deleted, at once or by the next purge.
#[test]
fn writes_that_lose_to_an_older_copy_with_more_sessions_are_quarantined() {
    for mut ensemble in [with_older_copies(), with_older_copies_from_an_ensemble()] {
        run_standalone(&ensemble, 3, 10, &[]);

        ensemble.start_all(&CORRAL);
        ensemble.await_log(1, "check that no writes are missing");
        let epochs = fs::read_to_string(ensemble.dir(1).join("epochs")).unwrap();
        assert!(!epochs.contains("history=lost"), "a crash must not cost it its vote");
        let mut has_write = false;
        recover(&ensemble.dir(1).join("corral-log.given-up-1"), |record| {
            has_write |= record.bytes.windows(5).any(|bytes| bytes == b"/late");
        })
        .unwrap();
        assert!(has_write);
        assert!(!ensemble.log_text(2).contains("given-up"), "its history is a prefix of the leader's");
    }
}

#[test]
fn sessions_alone_do_not_outrank_writes() {
    let mut ensemble = Ensemble::new(3, 0);
    run_standalone(&ensemble, 1, 0, &["/kept"]);
    run_standalone(&ensemble, 3, 10, &[]);

    ensemble.start_all(&CORRAL);
    assert!(get(&mut connect(&[ensemble.address(3)]), "/kept").is_some());
    assert!(!ensemble.all_log_text().contains("given-up"));
}

#[test]
fn servers_with_only_sessions_follow_the_one_with_the_fewest() {
    let mut ensemble = Ensemble::new(3, 0);
    for (id, sessions) in [(1, 5), (2, 5), (3, 1)] {
        run_standalone(&ensemble, id, sessions, &[]);
    }

    ensemble.start_all(&CORRAL);
    assert_eq!(ensemble.leader(), 3);
    assert!(!ensemble.all_log_text().contains("is ahead"));
    assert!(!ensemble.all_log_text().contains("given-up"));
}

#[test]
fn sessions_after_the_last_write_are_not_defended() {
    for writes in [false, true] {
        let mut ensemble = Ensemble::new(3, 0);
        copy_the_first(&ensemble);
        run_standalone(&ensemble, 1, 3, &[]);
        initialize_without_the_first(&mut ensemble, writes);

        ensemble.start(1, &CORRAL);
        ensemble.await_all();
        assert_eq!(ensemble.all_log_text().contains("given-up"), writes, "only equal trees prove that nothing is lost");
    }
}

/// Like [`with_older_copies`], but the zxids have an epoch, as after the restore of a backup.
fn with_older_copies_from_an_ensemble() -> Ensemble {
    let mut former = Ensemble::started(1, 0, "standaloneEnabled=false");
    create(&mut connect(&former.addresses()), "/former", b"").unwrap();
    former.kill(1);

    let ensemble = Ensemble::new(3, 0);
    succeed(external("cp").arg("-a").arg(former.dir(1).join(".")).arg(ensemble.dir(1)));
    fs::remove_file(ensemble.dir(1).join("epochs")).unwrap();
    copy_the_first(&ensemble);
    run_standalone(&ensemble, 1, 0, &["/late"]);
    ensemble
}

#[test]
fn copies_also_wait_if_the_data_began_in_an_ensemble() {
    let mut ensemble = with_older_copies_from_an_ensemble();
    ensemble.start_members([2, 3], &CORRAL);
    ensemble.await_log(3, "and server 1 may have it");
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
    assert!(get(&mut connect(&[ensemble.address(2)]), "/late").is_some());
}

/// Regression: it was refused, or reported lost writes.
#[test]
fn a_server_that_has_only_seen_sessions_joins_without_an_alarm() {
    for writes in [false, true] {
        let mut ensemble = Ensemble::new(3, 0);
        for (id, sessions) in [(1, 5), (2, 1), (3, 1)] {
            run_standalone(&ensemble, id, sessions, &[]);
        }
        initialize_without_the_first(&mut ensemble, writes);

        ensemble.start(1, &CORRAL);
        ensemble.await_all();
        assert!(!ensemble.all_log_text().contains("given-up"));
    }
}

/// A standalone server never clears the record of a loss. Regression: as a sole voter, it then waited for ever.
#[test]
fn a_sole_voter_serves_what_a_standalone_server_would() {
    let mut ensemble = Ensemble::new(1, 0);
    ensemble.set("standaloneEnabled=false");
    run_standalone(&ensemble, 1, 0, &["/kept"]);
    Epochs::open(real(), ensemble.dir(1), Zxid(2)).unwrap().mark_history_lost().unwrap();

    ensemble.start_all(&CORRAL);
    assert!(get(&mut connect(&[ensemble.address(1)]), "/kept").is_some());
}
