//! A quorum that can reach each other elects a leader, whatever the other servers do.
//!
//! **Not here**: networks that drop packets (`system/partition.rs`).

use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::membership::{OBSERVER, PARTICIPANT, add, bulk, reconfig};
use corral_testkit::{connect, create, is_logged, wait_until};

/// Regression: server 3 won every election.
#[test]
fn a_candidate_whose_quorum_port_refuses_is_passed_over() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set_for_member(3, &format!("server.3={}:2889:3888", ensemble.address(3).ip()));
    ensemble.set("db.autocreate=true");
    ensemble.start_members([1, 2], &CORRAL);
    ensemble.await_all();
    ensemble.start(3, &CORRAL);
    ensemble.await_mode(3, "follower");
    ensemble.kill(2);
    ensemble.await_log(3, "LEADING");
    ensemble.start(2, &CORRAL);
    ensemble.await_all();
    assert_eq!(ensemble.leader(), 2);
    create(&mut connect(&[ensemble.address(3)]), "/a", b"").unwrap();
}

/// Regression: the observer connected as one, so the new voters had no quorum.
#[test]
fn an_observer_votes_for_its_own_promotion_when_the_leader_has_failed() {
    let mut ensemble = Ensemble::reconfigurable(4);
    ensemble.grow(&[&CORRAL; 4], 3);
    ensemble.reconfigure(1, add(&ensemble.line(4, OBSERVER)));
    ensemble.await_mode(4, "observer");
    let mut client = connect(&[ensemble.address(1)]);
    let line = ensemble.line(4, PARTICIPANT);
    ensemble.pause(2);
    std::thread::scope(|scope| {
        scope.spawn(|| reconfig(&mut client, add(&line)).expect_err("only two of the four new voters acknowledge"));
        wait_until("the change is logged", || is_logged(ensemble.dir(3), line.as_bytes()));
        ensemble.kill(1);
    });
    ensemble.resume(2);
    ensemble.await_mode(4, "follower");
    assert!(ensemble.configuration(4).text.contains(&line));
}

/// Regression: each of the two dialled a port on which the other did not listen.
#[test]
fn a_member_that_has_missed_the_activation_dials_the_pending_addresses() {
    let mut ensemble = Ensemble::reconfigurable(4);
    ensemble.grow(&[&CORRAL; 4], 3);
    let moved = [1, 2, 3].map(|id| ensemble.line_with_ports(id, PARTICIPANT, [2889, 3889, 2181]));
    // The new quorum needs server 2 or 4, so the change waits while they are paused.
    let lines = [&moved[..], &[ensemble.line(4, PARTICIPANT)]].concat().join(",");
    let mut client = connect(&[ensemble.address(1)]);
    for id in [2, 4] {
        ensemble.pause(id);
    }
    std::thread::scope(|scope| {
        let request = scope.spawn(|| reconfig(&mut client, bulk(&lines)));
        wait_until("the change is logged", || is_logged(ensemble.dir(3), moved[0].as_bytes()));
        ensemble.kill(3);
        for id in [2, 4] {
            ensemble.resume(id);
        }
        let active = request.join().unwrap().unwrap();
        for id in [1, 2] {
            ensemble.await_files(id, &active);
        }
    });
    ensemble.kill(4);
    ensemble.start(3, &CORRAL);
    assert!(ensemble.configuration(3).text.contains(&moved[2]));
}
