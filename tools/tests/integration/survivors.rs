//! `corral-tool ensemble recover`, on the files of real members, and the sessions after a recovery or a restore.
//!
//! **Not here**: the failover to a second site, and the return of the first (`server/tests/interop/operations`).

use crate::common::corral_tool;
use corral_engine::disk::files::real;
use corral_engine::history::epochs::Epochs;
use corral_engine::snapshot;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_proto::{Request, Zxid};
use corral_testkit::backups::back_up;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::output::Run;
use corral_testkit::{WAIT_MAX, connect, create, create_many, eventually, get, temp_dir, wait_until};
use std::fs;

const EPHEMERAL: i32 = 1;

fn recover(ensemble: &Ensemble, id: usize, options: &str) -> Run {
    let line = format!("ensemble recover {options} --config");
    corral_tool(&Vec::from_iter(line.split(' ')), &[&ensemble.config(id)])
}

/// Recovers the members `ids` with this list of survivors.
fn apply(ensemble: &Ensemble, ids: &[usize], survivors: &str) {
    for id in ids {
        recover(ensemble, *id, &format!("--survivors {survivors} --apply")).expect_success();
    }
}

fn refusal(ensemble: &Ensemble, id: usize, options: &str) -> String {
    let run = recover(ensemble, id, options);
    assert!(run.code != Some(0) && run.err.lines().count() == 1, "{run:?}");
    run.err
}

/// A client whose session lasts longer than a test waits, and that owns the ephemeral node `path`.
fn owner_of(ensemble: &Ensemble, id: usize, path: &str) -> BlockingClient {
    let mut client = BlockingClient::connect(ensemble.address(id), Session::new(2 * WAIT_MAX), WAIT_MAX).unwrap();
    create_many(&mut client, &[path.to_owned()], EPHEMERAL);
    client
}

fn synchronize(ensemble: &Ensemble, id: usize) {
    connect(&[ensemble.address(id)]).request(&Request::Sync(Some("/"))).unwrap();
}

/// Checks that a session cannot be resumed on server `id`, and that its node `path` is deleted before its timeout.
fn assert_expires(ensemble: &Ensemble, id: usize, session: Session, path: &str) {
    let resumed = BlockingClient::connect(ensemble.address(id), session, WAIT_MAX).map(drop);
    assert!(matches!(resumed, Err(ClientError::SessionExpired { .. })), "on server {id}: {resumed:?}");

    let mut other = connect(&[ensemble.address(id)]);
    wait_until("the session's node is deleted", || get(&mut other, path).is_none());
}

fn assert_resumes(ensemble: &Ensemble, id: usize, session: Session, path: &str) -> Session {
    synchronize(ensemble, id);
    let mut client = BlockingClient::connect(ensemble.address(id), session, WAIT_MAX).unwrap();
    assert!(get(&mut client, path).is_some());
    client.session()
}

#[test]
fn one_survivor_goes_on_alone_and_keeps_what_is_replaced() {
    let mut ensemble = Ensemble::started(3, 0, "reconfigEnabled=true");
    create(&mut connect(&[ensemble.address(1)]), "/node", b"kept").unwrap();
    let before = fs::read(ensemble.config(1)).unwrap();

    assert!(refusal(&ensemble, 1, "--survivors 1 --apply").contains("another"), "the server still runs");
    ensemble.kill_members([2, 3, 1]);
    for (survivors, why) in [("2", "run it on the survivors"), ("1,9", "is not a member"), ("1,2", "are a quorum")] {
        assert!(refusal(&ensemble, 1, &format!("--survivors {survivors} --apply")).contains(why), "{survivors}");
    }
    let plan = recover(&ensemble, 1, "--survivors 1").expect_success();
    assert!(plan.contains("Dropped members: 2, 3.") && plan.contains("All later writes are lost"), "{plan}");
    assert_eq!(fs::read(ensemble.config(1)).unwrap(), before);

    apply(&ensemble, &[1], "1");
    let kept = ensemble.dir(1).join("before-recovery-1");
    assert_eq!(fs::read(kept.join(ensemble.config(1).file_name().unwrap())).unwrap(), before);
    assert!(kept.join("epochs").is_file() && kept.join("membership").is_dir());

    ensemble.start(1, &CORRAL);
    let mut client = connect(&[ensemble.address(1)]);
    assert_eq!(get(&mut client, "/node").unwrap(), b"kept");
    create(&mut client, "/later", b"").unwrap();
}

/// Regression: the server started with the old members, but without the cluster id that protected its data.
#[test]
fn a_server_does_not_start_until_an_interrupted_recovery_is_repeated() {
    let mut ensemble = Ensemble::started(3, 0, "");
    create(&mut connect(&[ensemble.address(1)]), "/node", b"kept").unwrap();
    ensemble.kill_all();
    let epochs = fs::read(ensemble.dir(1).join("epochs")).unwrap();

    // A directory cannot replace a link that leads nowhere, so the last step fails.
    let obstacle = ensemble.dir(1).join("before-recovery-1");
    std::os::unix::fs::symlink("nowhere", &obstacle).unwrap();
    assert!(refusal(&ensemble, 1, "--survivors 1 --apply").contains("repeat this command"));
    ensemble.start(1, &CORRAL);
    wait_until("the server exits", || ensemble.try_wait(1).is_some());
    assert!(ensemble.log_text(1).contains("a recovery of this server was interrupted"));

    fs::remove_file(&obstacle).unwrap();
    apply(&ensemble, &[1], "1");
    assert_eq!(fs::read(ensemble.dir(1).join("before-recovery-1/epochs")).unwrap(), epochs);
    ensemble.start(1, &CORRAL);
    assert_eq!(get(&mut connect(&[ensemble.address(1)]), "/node").unwrap(), b"kept");
}

#[test]
fn the_survivor_with_the_latest_history_leads() {
    let mut ensemble = Ensemble::started(5, 2, "");
    ensemble.kill(5);
    ensemble.kill(3);
    create(&mut connect(&[ensemble.address(4)]), "/node", b"kept").unwrap();
    ensemble.kill_all();

    apply(&ensemble, &[3, 4, 5], "3,4,5");
    ensemble.start_members([3, 5], &CORRAL);
    ensemble.await_log(5, "needs all survivors, and server 4 does not take part");

    ensemble.start(4, &CORRAL);
    assert_eq!(get(&mut connect(&[ensemble.address(5)]), "/node").unwrap(), b"kept");

    // Later elections need only a quorum.
    ensemble.await_all();
    ensemble.kill(ensemble.leader());
    create(&mut connect(&ensemble.addresses()), "/later", b"").unwrap();
}

/// Regression: with `reconfigEnabled=false`, the log advised starting servers that were running.
#[test]
fn survivors_with_different_lists_say_so_and_elect_nobody_until_that_is_corrected() {
    let mut ensemble = Ensemble::started(6, 3, "");
    ensemble.kill_all();

    apply(&ensemble, &[4], "4,5");
    apply(&ensemble, &[5, 6], "4,5,6");
    ensemble.start_members(4..=6, &CORRAL);
    ensemble.await_log(4, "has other members than the survivors 4, 5 with which this server was recovered");
    ensemble.await_log(5, "its voters are 4, 5. Stop it");
    ensemble.await_log(6, "server 4 does not take part");
    assert!(ensemble.running().into_iter().all(|id| ensemble.mode(id).is_none()));

    ensemble.kill(4);
    apply(&ensemble, &[4], "4,5,6");
    ensemble.start(4, &CORRAL);
    ensemble.await_all();
}

#[test]
fn a_survivor_that_is_lost_before_the_first_election_can_be_dropped() {
    let mut ensemble = Ensemble::started(6, 3, "");
    ensemble.kill_all();

    for survivors in ["4,5,6", "4,5"] {
        apply(&ensemble, &[4, 5], survivors);
    }
    ensemble.start_members([4, 5], &CORRAL);
    ensemble.await_all();
}

/// A member whose volume is full may have put uncommitted writes into a snapshot, which it records like this.
#[test]
fn a_survivor_whose_snapshot_may_hold_uncommitted_writes_goes_on_alone() {
    let mut ensemble = Ensemble::started(3, 0, "");
    create(&mut connect(&[ensemble.address(3)]), "/node", b"kept").unwrap();
    create_many(&mut connect(&[ensemble.address(3)]), &Vec::from_iter((0..3000).map(|n| format!("/n{n}"))), 0);
    let snapshots = ensemble.dir(3).join("corral-snapshots");
    wait_until("it has a snapshot", || !snapshot::list(&snapshots).unwrap().is_empty());
    ensemble.kill_all();
    Epochs::open(real(), ensemble.dir(3), Zxid::ZERO).unwrap().set_incomplete(true).unwrap();

    apply(&ensemble, &[3], "3");
    ensemble.start(3, &CORRAL);
    assert_eq!(get(&mut connect(&[ensemble.address(3)]), "/node").unwrap(), b"kept");
}

/// Regression: two ensembles accepted writes.
#[test]
fn a_recovery_is_refused_while_a_dropped_member_answers() {
    let mut ensemble = Ensemble::started(3, 0, "");
    ensemble.kill(3);
    ensemble.kill(1);
    let epochs = fs::read(ensemble.dir(3).join("epochs")).unwrap();

    assert!(refusal(&ensemble, 3, "--survivors 3 --apply").contains("server 2 answers at"));
    assert_eq!(fs::read(ensemble.dir(3).join("epochs")).unwrap(), epochs);

    let report = recover(&ensemble, 3, "--survivors 3 --apply --force").expect_success();
    assert!(report.contains("Server 1 does not answer.") && report.contains("Server 2 answers at"), "{report}");
}

/// Regression: with a mounted `zoo.cfg`, the command could never finish, and the server refused to start.
#[test]
fn a_recovery_needs_only_the_data_directory() {
    for (has_config, settings) in [(true, ""), (false, ""), (false, "reconfigEnabled=true")] {
        let mut ensemble = Ensemble::started(3, 0, settings);
        create(&mut connect(&[ensemble.address(3)]), "/node", b"kept").unwrap();
        ensemble.kill_all();

        let report = if has_config {
            // A directory in place of the temporary file keeps the file from being replaced.
            fs::create_dir(ensemble.config(3).with_added_extension("tmp")).unwrap();
            recover(&ensemble, 3, "--survivors 3 --apply")
        } else {
            corral_tool(&["ensemble", "recover", "--survivors", "3", "--apply", "--data-dir"], &[ensemble.dir(3)])
        };
        let report = report.expect_success();
        assert!(report.contains("Server 1 does not answer."), "{report}");
        let (_, lines) = report.split_once("peerType:\n").unwrap();
        let lines: Vec<&str> = lines.lines().map_while(|line| line.strip_prefix("  ")).collect();

        ensemble.start(3, &CORRAL);
        ensemble.await_log(3, "this server does not vote: it was recovered with the survivors 3");
        ensemble.kill(3);

        ensemble.unset(3, &["server.", "dynamicConfigFile"]);
        ensemble.set_for_member(3, lines[0]);
        ensemble.start(3, &CORRAL);
        wait_until("the server exits", || ensemble.try_wait(3).is_some());
        assert!(ensemble.log_text(3).contains("is configured as a standalone server"));

        ensemble.set_for_member(3, lines[1]);
        ensemble.start(3, &CORRAL);
        assert_eq!(get(&mut connect(&[ensemble.address(3)]), "/node").unwrap(), b"kept");
    }
}

/// Regression: such a client resumed its session, and held a lock that another client then took, too.
#[test]
fn a_session_expires_if_its_client_has_seen_a_write_that_the_survivors_lack() {
    let mut ensemble = Ensemble::started(5, 2, &format!("maxSessionTimeout={}", 2 * WAIT_MAX.as_millis()));
    let unaffected = owner_of(&ensemble, 1, "/unaffected").session();
    let mut holders = ["/on-4", "/on-5"].map(|path| owner_of(&ensemble, 1, path));
    for id in [4, 5] {
        synchronize(&ensemble, id);
        ensemble.kill(id);
    }

    create_many(&mut holders[0], &["/lock".to_owned()], EPHEMERAL);
    assert!(get(&mut holders[1], "/lock").is_some());
    ensemble.kill_all();

    for id in [4, 5] {
        apply(&ensemble, &[id], "4,5");
        ensemble.start(id, &CORRAL);
    }
    ensemble.await_all();

    // One of the two servers leads, and the other follows.
    assert_expires(&ensemble, 4, holders[0].session(), "/on-4");
    assert_expires(&ensemble, 5, holders[1].session(), "/on-5");
    assert_resumes(&ensemble, 4, unaffected, "/unaffected");
}

/// Regression: the new leader used the lost zxids again, so the client resumed its session without its lock.
#[test]
fn a_session_expires_if_its_client_has_seen_a_write_that_only_two_replaced_volumes_had() {
    let mut ensemble = Ensemble::started(3, 0, &format!("maxSessionTimeout={}", 2 * WAIT_MAX.as_millis()));
    let unaffected = owner_of(&ensemble, 1, "/unaffected").session();
    let holder = owner_of(&ensemble, 1, "/holder").session();
    ensemble.kill(1);
    ensemble.restart(3, &CORRAL);
    ensemble.await_all();
    let mut holder = BlockingClient::connect(ensemble.address(3), holder, WAIT_MAX).unwrap();
    create_many(&mut holder, &["/lock".to_owned()], EPHEMERAL);
    ensemble.kill_all();

    ensemble.wipe(2);
    ensemble.wipe(3);
    ensemble.start_all(&CORRAL);
    create_many(&mut connect(&[ensemble.address(1)]), &Vec::from_iter((0..20).map(|at| format!("/n{at}"))), 0);
    assert_expires(&ensemble, 1, holder.session(), "/holder");
    assert_resumes(&ensemble, 1, unaffected, "/unaffected");
}

fn assert_retires(ensemble: &mut Ensemble, id: usize) {
    ensemble.start(id, &CORRAL);
    assert!(!eventually("the server exits", || ensemble.try_wait(id)).success());
    assert!(ensemble.log_text(id).lines().last().unwrap().contains("delete corral-retired"));
}

/// Regression: they served as a second ensemble.
#[test]
fn dropped_members_stop_when_they_return_and_do_not_start_again() {
    let mut ensemble = Ensemble::started(3, 0, "");
    create(&mut connect(&[ensemble.address(2)]), "/node", b"kept").unwrap();
    ensemble.kill_all();
    apply(&ensemble, &[2], "2");
    ensemble.start(2, &CORRAL);
    ensemble.await_all();

    assert_retires(&mut ensemble, 1);
    assert_retires(&mut ensemble, 3);
    assert_eq!(get(&mut connect(&[ensemble.address(2)]), "/node").unwrap(), b"kept");
    ensemble.kill(2);
    assert_retires(&mut ensemble, 1);
}

/// Regression: it had an open connection, so it never asked again.
#[test]
fn a_dropped_member_that_connects_before_the_survivors_have_a_leader_stops_afterwards() {
    let mut ensemble = Ensemble::started(5, 0, "");
    ensemble.kill_all();
    apply(&ensemble, &[1, 2], "1,2");
    // Server 3 can reach only server 1.
    ensemble.unset(3, &["server.2"]);
    ensemble.set_for_member(3, &ensemble.line_with_ports(2, "participant", [2889, 3889, 2182]));
    ensemble.start(1, &CORRAL);
    ensemble.start(3, &CORRAL);
    ensemble.await_log(1, "server 3 ");

    ensemble.start(2, &CORRAL);
    eventually("server 3 exits", || ensemble.try_wait(3));
    assert!(ensemble.log_text(3).contains("server 1 was recovered"));
}

/// Regression: it served an empty tree beside its ensemble.
#[test]
fn the_first_server_of_a_grown_ensemble_stops_if_it_returns_empty_with_its_old_configuration() {
    let mut ensemble = Ensemble::started(3, 0, "");
    create(&mut connect(&[ensemble.address(2)]), "/node", b"kept").unwrap();
    ensemble.kill(1);
    ensemble.wipe(1);
    ensemble.unset(1, &["server.2", "server.3"]);
    ensemble.set_for_member(1, "standaloneEnabled=false");

    assert_retires(&mut ensemble, 1);
    assert_eq!(get(&mut connect(&[ensemble.address(2)]), "/node").unwrap(), b"kept");
}

/// Regression: the ephemeral nodes of a backup came back, so that a former leader believed that it still led.
#[test]
fn a_restore_ends_every_session() {
    // The Helm chart restores one member, and empties the others.
    for (count, restored) in [(1, 1), (3, 3), (3, 1)] {
        let mut ensemble = Ensemble::new(count, 0);
        if count == 1 {
            ensemble.unset(1, &["server."]);
        }
        ensemble.set(&format!("maxSessionTimeout={}", 2 * WAIT_MAX.as_millis()));
        ensemble.start_all(&CORRAL);
        let idle = owner_of(&ensemble, 1, "/idle").session();
        let mut holder = owner_of(&ensemble, 1, "/holder");
        let backup = temp_dir();
        back_up(ensemble.dir(1), backup.path()).expect_success();
        create_many(&mut holder, &Vec::from_iter((0..100).map(|number| format!("/later-{number}"))), EPHEMERAL);
        ensemble.kill_all();

        for id in 1..=count {
            if id <= restored { ensemble.restore(id, backup.path()) } else { ensemble.wipe(id) }
        }
        ensemble.start_all(&CORRAL);
        let mut new = owner_of(&ensemble, count, "/new").session();

        // A restart ends no session of the new history.
        for _ in 0..2 {
            for id in 1..=count {
                let mut client = connect(&[ensemble.address(id)]);
                assert_eq!([get(&mut client, "/idle"), get(&mut client, "/holder")], [None, None]);
                assert_expires(&ensemble, id, idle, "/idle");
                assert_expires(&ensemble, id, holder.session(), "/holder");
                new = assert_resumes(&ensemble, id, new, "/new");
            }
            ensemble.kill_all();
            ensemble.start_all(&CORRAL);
        }
    }
}

/// No transaction follows the backup, so only its leader can tell the member that the ensemble was not restored.
#[test]
fn a_restored_member_that_joins_a_running_ensemble_ends_no_session() {
    let mut ensemble = Ensemble::started(3, 0, &format!("maxSessionTimeout={}", 2 * WAIT_MAX.as_millis()));
    let holder = owner_of(&ensemble, 1, "/holder").session();
    let backup = temp_dir();
    back_up(ensemble.dir(3), backup.path()).expect_success();

    ensemble.kill(3);
    wait_until("the others elect a leader", || ensemble.mode(2).as_deref() == Some("leader"));
    ensemble.restore(3, backup.path());
    ensemble.start(3, &CORRAL);
    ensemble.await_all();

    ensemble.kill(2);
    wait_until("the restored member leads", || ensemble.mode(3).as_deref() == Some("leader"));
    assert_resumes(&ensemble, 3, holder, "/holder");
}

/// Regression: the recovered survivor adopted the old members from the other's vote, which undid its recovery.
#[test]
fn a_survivor_that_was_forgotten_can_be_recovered_later() {
    let mut ensemble = Ensemble::started(5, 2, "reconfigEnabled=true");
    ensemble.kill_all();

    apply(&ensemble, &[4], "4,5");
    ensemble.start(4, &CORRAL);
    ensemble.start(5, &CORRAL);
    ensemble.await_log(4, "server 5 has other members than");

    ensemble.kill(5);
    apply(&ensemble, &[5], "4,5");
    ensemble.start(5, &CORRAL);
    create(&mut connect(&[ensemble.address(4)]), "/later", b"").unwrap();
}
