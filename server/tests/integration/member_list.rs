//! Which member list counts when the configuration and the data directory disagree.
//!
//! **Not here**: how the files are written (`membership_files.rs`).

use corral_testkit::ensemble::{CORRAL, Ensemble, TICK};
use corral_testkit::membership::{NO_CHANGE, PARTICIPANT, remove};
use corral_testkit::{connect, create, dump, eventually, metric, succeed};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const MISMATCH: &str = "zk_member_list_mismatch";

/// Writes the voters 1 to `count` into the configuration of a stopped server, as a chart generates it.
fn generate(ensemble: &Ensemble, id: usize, count: usize) {
    ensemble.unset(id, &["server.", "dynamicConfigFile"]);
    for other in 1..=count {
        ensemble.set_for_member(id, &ensemble.line(other, PARTICIPANT));
    }
}

/// Stops all servers, and starts the first `count` with generated files.
fn restart_all(ensemble: &mut Ensemble, count: usize) {
    ensemble.kill_all();
    for id in 1..=count {
        generate(ensemble, id, count);
        ensemble.start(id, &CORRAL);
    }
    ensemble.await_all();
}

fn assert_refused(ensemble: &mut Ensemble, id: usize, why: &str) {
    ensemble.start(id, &CORRAL);
    assert!(!eventually("the server exits", || ensemble.try_wait(id)).success());
    assert!(ensemble.log_text(id).lines().last().unwrap().contains(why));
}

fn revert(ensemble: &mut Ensemble, id: usize) {
    ensemble.kill(id);
    succeed(Command::new(&ensemble.corral).arg(ensemble.config(id)).args(["--revert", "--end-sessions"]));
}

/// Regression: such members served, and after the correction their history could replace the majority's.
#[test]
fn a_member_does_not_start_without_the_other_voters() {
    let mut ensemble = Ensemble::new(5, 0);
    restart_all(&mut ensemble, 5);
    ensemble.kill(1);

    for (count, why) in
        [(0, "data of an ensemble's member"), (1, "data of an ensemble's member"), (2, "voters 1, 2, 3")]
    {
        generate(&ensemble, 1, count);
        assert_refused(&mut ensemble, 1, why);
        assert!(ensemble.log_text(1).lines().last().unwrap().contains("; restore the server.N lines"));
    }

    generate(&ensemble, 1, 5);
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
}

/// Regression: five servers showed a mode and three voted, or three ran and five voted.
#[test]
fn an_edit_takes_effect_when_all_members_restart() {
    let mut ensemble = Ensemble::reconfigurable(5);
    for (round, count) in [1, 3, 5, 3].into_iter().enumerate() {
        restart_all(&mut ensemble, count);
        let lines = ensemble.participants(&Vec::from_iter(1..=count)).replace(',', "\n");
        create(&mut connect(&[ensemble.address(1)]), &format!("/round-{round}"), b"").unwrap();
        for id in 1..=count {
            assert_eq!((ensemble.configuration(id).members(), metric(ensemble.address(id), MISMATCH)), (&*lines, 0.0));
        }
    }
    assert_eq!(dump(ensemble.address(3)).keys().filter(|path| path.starts_with("/round")).count(), 4);
}

/// Regression: server 3 adopted the older list from the kept volumes of 4 and 5, and led them without the write.
#[test]
fn an_edited_server_does_not_go_back_to_an_older_list() {
    let mut ensemble = Ensemble::reconfigurable(5);
    for count in [5, 3] {
        restart_all(&mut ensemble, count);
    }
    ensemble.kill(3);
    create(&mut connect(&[ensemble.address(ensemble.leader())]), "/without-3", b"").unwrap();
    ensemble.kill_members([1, 2]);
    for id in 1..=5 {
        generate(&ensemble, id, 5);
    }
    ensemble.start_members(3..=5, &CORRAL);
    ensemble.await_log(3, "a leader needs all of 1, 2, 3, 4, 5");
    ensemble.assert_nobody_serves_for(TICK * 6);
    ensemble.start_members([1, 2], &CORRAL);
    assert!(dump(ensemble.address(5)).contains_key("/without-3"));
}

/// Regression: one of them won every election, and refused server 1 because it knew of a newer version.
#[test]
fn servers_without_a_stored_list_can_lead_an_edit() {
    let mut ensemble = Ensemble::reconfigurable(4);
    restart_all(&mut ensemble, 3);
    ensemble.kill(1);
    create(&mut connect(&[ensemble.address(ensemble.leader())]), "/without-1", b"").unwrap();
    for id in [2, 3] {
        ensemble.kill(id);
        fs::remove_dir_all(ensemble.dir(id).join("membership")).unwrap();
    }
    restart_all(&mut ensemble, 4);
    assert!(dump(ensemble.address(1)).contains_key("/without-1"));
}

/// Regression: server 3 dropped the list that the others had activated, and led the dropped servers beside them.
#[test]
fn a_second_edit_does_not_go_back_behind_a_pending_list() {
    let mut ensemble = Ensemble::reconfigurable(5);
    for count in [5, 3] {
        restart_all(&mut ensemble, count);
    }
    ensemble.kill_members(1..=3);
    // This is its state if it stops between `NEWLEADER` and `UPTODATE`.
    let list = |id| ensemble.dir(id).join("membership/zoo.cfg.dynamic");
    fs::rename(list(3), list(3).with_added_extension("next")).unwrap();
    fs::copy(list(4), list(3)).unwrap();
    generate(&ensemble, 3, 4);
    ensemble.start_members(3..=5, &CORRAL);
    ensemble.await_log(3, "a leader needs all of 1, 2, 3, 4");
    ensemble.assert_nobody_serves_for(TICK * 6);
}

#[test]
fn an_edit_that_is_not_in_force_is_a_metric() {
    let mut ensemble = Ensemble::reconfigurable(5);
    restart_all(&mut ensemble, 3);
    for is_reconfigured in [false, true] {
        let active = if is_reconfigured { ensemble.reconfigure(1, NO_CHANGE) } else { ensemble.configuration(1) };
        ensemble.kill(1);
        generate(&ensemble, 1, 5);
        ensemble.start(1, &CORRAL);
        ensemble.assert_configuration(&active);
        assert_eq!([1, 2].map(|id| metric(ensemble.address(id), MISMATCH)), [1.0, 0.0]);
    }
}

/// Regression: it refused to start, although nobody had edited the file.
#[test]
fn a_sole_voter_restarts_with_its_read_only_configuration() {
    let mut ensemble = Ensemble::reconfigurable(2);
    for id in [1, 2] {
        generate(&ensemble, id, 2);
        fs::set_permissions(ensemble.config(id), Permissions::from_mode(0o444)).unwrap();
        ensemble.start(id, &CORRAL);
    }
    ensemble.await_all();
    ensemble.reconfigure(1, remove("2"));
    ensemble.kill(2);

    for round in 0..2 {
        ensemble.restart(1, &CORRAL);
        create(&mut connect(&[ensemble.address(1)]), &format!("/round-{round}"), b"").unwrap();
        assert_eq!(metric(ensemble.address(1), MISMATCH), 1.0);
    }
}

#[test]
fn a_server_does_not_lead_alone_if_its_configuration_was_edited_to_list_others() {
    let mut ensemble = Ensemble::reconfigurable(3);
    restart_all(&mut ensemble, 2);
    ensemble.reconfigure(1, remove("2"));
    ensemble.kill(1);
    ensemble.kill(2);

    generate(&ensemble, 1, 3);
    assert_refused(&mut ensemble, 1, "as the only voter, but the configuration was edited to list several");

    generate(&ensemble, 1, 2);
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
}

/// Regression: the server preferred the old list, and ran standalone beside the ensemble's leader.
#[test]
fn a_list_does_not_outlive_a_revert() {
    let mut ensemble = Ensemble::reconfigurable(3);
    restart_all(&mut ensemble, 1);
    create(&mut connect(&[ensemble.address(1)]), "/first", b"").unwrap();
    revert(&mut ensemble, 1);
    for id in 1..=3 {
        ensemble.unset(id, &["reconfigEnabled", "standaloneEnabled"]);
    }
    restart_all(&mut ensemble, 3);
    assert!(dump(ensemble.address(3)).contains_key("/first"));
    assert_eq!(["membership", "membership.retired-1"].map(|name| ensemble.dir(1).join(name).exists()), [false, true]);
}

/// With the file from before it grew, the first server would elect itself.
#[test]
fn a_reconfigured_list_is_not_retired_in_favour_of_other_members() {
    let mut ensemble = Ensemble::reconfigurable(2);
    ensemble.grow(&[&CORRAL; 2], 2);
    revert(&mut ensemble, 1);
    generate(&ensemble, 1, 1);
    assert_refused(&mut ensemble, 1, "this member list was stored with other data");
    generate(&ensemble, 1, 2);
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
}
