//! Standalone servers of both kinds become an ensemble.

use corral_proto::Request;
use corral_proto::request::PathVersion;
use corral_testkit::ensemble::{CORRAL, Ensemble, ZOOKEEPER};
use corral_testkit::{Server, connect, create, eventually, external, get, succeed};
use std::process::Command;

/// Three voters and some observers, of which the first has created `/kept` as a standalone ZooKeeper server.
fn with_zookeeper_data(observers: usize) -> Ensemble {
    let mut ensemble = Ensemble::new(3 + observers, observers);
    ensemble.set("digest.enabled=false");
    write_as_standalone_zookeeper(&mut ensemble, &["/first", "/kept"]);
    ensemble
}

fn write_as_standalone_zookeeper(ensemble: &mut Ensemble, paths: &[&str]) {
    let path = ensemble.config(1);
    let as_member = std::fs::read(&path).unwrap();

    ensemble.unset(1, &["server."]);
    ensemble.start(1, &ZOOKEEPER);
    ensemble.await_all();
    let mut client = connect(&[ensemble.address(1)]);
    for path in paths {
        create(&mut client, path, b"").unwrap();
    }
    ensemble.kill(1);

    std::fs::write(path, as_member).unwrap();
}

/// Regression: both have epoch 0, so the greater zxid won.
#[test]
fn sessions_alone_do_not_outrank_zookeepers_writes() {
    let mut ensemble = with_zookeeper_data(0);
    let mut server = Server::start(ensemble.dir(3), &[]);
    for _ in 0..10 {
        server.client();
    }
    server.terminate(libc::SIGTERM);

    for (id, kind) in [(1, &ZOOKEEPER), (2, &CORRAL), (3, &CORRAL)] {
        ensemble.start(id, kind);
    }
    ensemble.await_all();
    for id in 1..=3 {
        assert!(get(&mut connect(&[ensemble.address(id)]), "/kept").is_some(), "server {id}");
    }
}

fn write_standalone(ensemble: &Ensemble, id: usize) {
    let mut server = Server::start(ensemble.dir(id), &[]);
    create(&mut server.client(), "/other", b"").unwrap();
    server.terminate(libc::SIGTERM);
}

fn assert_refuses(ensemble: &mut Ensemble, id: usize) {
    assert_eq!(eventually("the server exits", || ensemble.try_wait(id)).code(), Some(1));
    assert!(ensemble.log_text(id).contains("had its own data before it became a member"));
}

/// Regression: Corral voted with epoch 1, so one write outranked any history.
#[test]
fn a_shorter_history_does_not_outrank_zookeepers() {
    let mut ensemble = with_zookeeper_data(0);
    write_standalone(&ensemble, 3);
    for (id, kind) in [(1, &ZOOKEEPER), (2, &CORRAL), (3, &CORRAL)] {
        ensemble.start(id, kind);
    }

    assert_refuses(&mut ensemble, 3);
    ensemble.await_all();
    assert!(get(&mut connect(&[ensemble.address(2)]), "/kept").is_some());
}

/// Regression: the zxids matched, so the leader sent a DIFF, and the members served different trees.
#[test]
fn zookeeper_does_not_continue_another_standalone_history() {
    let mut ensemble = with_zookeeper_data(1);
    ensemble.start_members([1, 2], &ZOOKEEPER);
    ensemble.await_all();

    for id in [3, 4] {
        write_standalone(&ensemble, id);
        ensemble.start(id, &CORRAL);
        assert_refuses(&mut ensemble, id);
    }
}

/// Regression: the import and the revert both gave the copy epoch 1, so ZooKeeper truncated its longer log.
#[test]
fn a_converted_copy_that_has_had_no_leader_does_not_outrank_zookeeper() {
    for is_reverted in [false, true] {
        let mut ensemble = with_zookeeper_data(0);
        succeed(external("cp").arg("-a").arg(ensemble.dir(1).join("version-2")).arg(ensemble.dir(3)));
        write_as_standalone_zookeeper(&mut ensemble, &["/late"]);

        ensemble.start(3, &ZOOKEEPER);
        eventually("it is a member", || ensemble.dir(3).join("version-2/acceptedEpoch").exists().then_some(()));
        ensemble.kill(3);
        ensemble.start_members([2, 3], &CORRAL);
        ensemble.await_log(3, "and server 1 may have it");

        if is_reverted {
            ensemble.kill_members([2, 3]);
            succeed(Command::new(&ensemble.corral).arg(ensemble.config(3)).args(["--revert", "--end-sessions"]));
            ensemble.start(3, &ZOOKEEPER);
        }
        ensemble.start(1, &ZOOKEEPER);
        ensemble.await_all();
        for id in ensemble.running() {
            assert!(get(&mut connect(&[ensemble.address(id)]), "/late").is_some(), "server {id}");
        }
    }
}

/// Regression: none of its nodes was left, so it took the ensemble for another one, and refused to join.
#[test]
fn a_copy_that_was_down_since_the_founding_joins() {
    let mut ensemble = with_zookeeper_data(0);
    succeed(external("cp").arg("-a").arg(ensemble.dir(1).join("version-2")).arg(ensemble.dir(3)));
    ensemble.start_members([1, 2], &ZOOKEEPER);
    ensemble.await_all();
    let mut client = connect(&[ensemble.address(1)]);
    for path in ["/first", "/kept"] {
        client.request(&Request::Delete(PathVersion { path, version: -1 })).unwrap();
    }

    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    ensemble.await_log(3, "given-up");
}
