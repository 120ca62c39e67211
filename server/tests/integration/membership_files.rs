//! The files in which a member keeps its configuration, and what it makes of them when it starts again.
//!
//! **Not here**: a read-only directory, which needs a mount, and files that Apache's servers write or read (`interop`).

use corral_testkit::ensemble::{CORRAL, Ensemble, TICK};
use corral_testkit::membership::{NO_CHANGE, OBSERVER, PARTICIPANT, WAS_REMOVED, add, reconfig, remove};
use corral_testkit::{connect, create, eventually, is_logged};
use std::fs;
use std::net::TcpStream;

/// Apache's server loses the comments, the backlog and the layout when it rewrites the file.
const OPERATORS_LINES: &str = "# Ask the storage team before you change this.\n\n! Another comment\n\
    clientPortListenBacklog = 77\nglobalOutstandingLimit=\\\n    900";

#[test]
fn the_members_move_to_dynamic_files_and_the_operators_lines_stay() {
    let mut ensemble = Ensemble::reconfigurable(3);
    ensemble.set(OPERATORS_LINES);
    let settings = [1, 2].map(|id| ensemble.config_text(id));
    ensemble.set(&ensemble.participants(&[1, 2]).replace(',', "\n"));
    let originals = [1, 2].map(|id| ensemble.config_text(id));
    ensemble.start_members([1, 2], &CORRAL);
    let first = ensemble.configuration(1);
    for id in [1, 2] {
        ensemble.await_files(id, &first);
    }
    let second = ensemble.reconfigure(1, add(&ensemble.line(3, OBSERVER)));
    for id in [1, 2] {
        ensemble.await_files(id, &second);
        let dynamic = ensemble.dynamic_file(id).unwrap();
        assert_eq!(ensemble.config_text(id), format!("{}dynamicConfigFile={}\n", settings[id - 1], dynamic.display()));
        assert_eq!(fs::read_to_string(ensemble.beside_config(id, "bak")).unwrap(), originals[id - 1]);
        let older = ensemble.beside_config(id, &format!("dynamic.{:x}", first.version()));
        assert_eq!(fs::read_to_string(older).unwrap(), first.members());
    }
    ensemble.kill_members([1, 2]);
    ensemble.start_members([1, 2], &CORRAL);
    ensemble.assert_configuration(&second);
}

/// Apache's server deletes `.next` when it starts, and leads alone after the second restart.
#[test]
fn a_pending_change_survives_two_restarts() {
    let mut ensemble = Ensemble::reconfigurable(2);
    ensemble.start_alone(1, &CORRAL);
    ensemble.start_joiners(1, &[(2, &CORRAL)]);
    let mut client = connect(&[ensemble.address(1)]);
    let joiner = ensemble.line(2, PARTICIPANT);
    ensemble.pause(2);
    std::thread::scope(|scope| {
        scope.spawn(|| reconfig(&mut client, add(&joiner)).expect_err("the new quorum does not acknowledge"));
        eventually("the change is in the log", || is_logged(ensemble.dir(1), joiner.as_bytes()).then_some(()));
        ensemble.kill_members([1, 2]);
    });
    let next = ensemble.beside_config(1, "dynamic.next");
    let pending = fs::read_to_string(&next).unwrap();
    assert!(pending.contains(&joiner), "{pending}");
    assert!(pending.contains("\nversion="), "{pending}");
    for is_last in [false, true] {
        ensemble.start(1, &CORRAL);
        eventually("the member has started", || TcpStream::connect(ensemble.port(1, 3888)).ok());
        ensemble.assert_nobody_serves_for(TICK * 3);
        assert_eq!(fs::read_to_string(&next).unwrap(), pending);
        if !is_last {
            ensemble.kill(1);
        }
    }
    ensemble.start(2, &CORRAL);
    let completed = ensemble.configuration(2);
    assert_eq!(completed.text, pending.trim_end());
    for id in [1, 2] {
        ensemble.await_files(id, &completed);
    }
}

/// Apache's server ends with "My id 3 not in the peer list" in both cases.
#[test]
fn a_server_that_is_not_in_the_configuration_can_be_restarted() {
    let mut ensemble = Ensemble::reconfigurable(3);
    let without = ensemble.grow(&[&CORRAL; 3], 2);
    ensemble.await_files(3, &without);
    assert_eq!(ensemble.restart(3, &CORRAL), "follower");
    ensemble.reconfigure(3, add(&ensemble.line(3, PARTICIPANT)));
    assert!(!ensemble.log_text(3).contains(WAS_REMOVED), "a joiner was never a member");

    let removed = ensemble.reconfigure(3, remove("3"));
    ensemble.await_log(3, WAS_REMOVED);
    ensemble.await_files(3, &removed);
    assert_eq!(ensemble.restart(3, &CORRAL), "follower");
    create(&mut connect(&[ensemble.address(3)]), "/through-a-removed-member", b"").unwrap();
    ensemble.reconfigure(1, add(&ensemble.line(3, PARTICIPANT)));
    ensemble.kill(1);
    create(&mut connect(&[ensemble.address(3)]), "/with-its-vote", b"").unwrap();
}

#[test]
fn a_member_that_has_missed_several_changes_learns_the_last_one() {
    let mut ensemble = Ensemble::reconfigurable(4);
    ensemble.grow(&[&CORRAL; 4], 3);
    ensemble.kill(3);
    ensemble.reconfigure(2, add(&ensemble.line(4, PARTICIPANT)));
    ensemble.reconfigure(2, NO_CHANGE);
    ensemble.reconfigure(2, add(&ensemble.line(3, OBSERVER)));
    // The new leader is not in the files of member 3.
    let last = ensemble.reconfigure(4, remove("1,2"));
    ensemble.await_mode(4, "leader");
    ensemble.start(3, &CORRAL);
    ensemble.await_mode(3, "observer");
    ensemble.await_files(3, &last);
    ensemble.assert_configuration(&last);
}
