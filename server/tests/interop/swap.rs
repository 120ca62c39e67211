//! Corral replaces ZooKeeper on its own directories, and ZooKeeper replaces Corral again: one member after the other
//! under load, and also when an operator forgets to convert the data back.
//!
//! **Not here**: crashes during a conversion (`system/in_place.rs`); new members that start empty ([`super::mixed`]).

use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, PUBLIC_PASSWORDS, ZOOKEEPER, ZOOKEEPER_3_8};
use corral_testkit::load::Load;
use corral_testkit::{connect, create, dump, eventually, is_logged, succeed};
use std::fs;
use std::process::Command;

#[test]
fn members_are_swapped_and_swapped_back_under_load() {
    rolling_swap(&ZOOKEEPER);
}

#[test]
fn members_are_swapped_and_swapped_back_under_load_with_3_8() {
    rolling_swap(&ZOOKEEPER_3_8);
}

#[test]
fn zookeeper_does_not_start_with_stale_data() {
    forgotten_revert(&ZOOKEEPER);
}

#[test]
fn zookeeper_does_not_start_with_stale_data_with_3_8() {
    forgotten_revert(&ZOOKEEPER_3_8);
}

fn revert(ensemble: &Ensemble, id: usize) {
    succeed(Command::new(&ensemble.corral).arg(ensemble.config(id)).arg("--revert"));
}

/// Every member is killed, so its log may end with writes that were never committed. Member 2 has no separate log
/// directory.
fn rolling_swap(apache: &Implementation) {
    let mut ensemble = Ensemble::new(3, 0);
    for id in [1, 3] {
        ensemble.set_for_member(id, &format!("dataLogDir={}", ensemble.dir(id).with_extension("datalog").display()));
    }
    ensemble.set(PUBLIC_PASSWORDS);
    ensemble.start_each(&[apache; 3]);

    let load = Load::start(&ensemble, &[1, 2, 3]);
    for newcomer in [&CORRAL, apache] {
        // The leader comes first, so that each implementation takes part in elections with converted data.
        let leader = ensemble.leader();
        for id in (0..3).map(|step| (leader - 1 + step) % 3 + 1) {
            load.await_more(20);
            ensemble.kill(id);
            if newcomer == apache {
                revert(&ensemble, id);
            }
            ensemble.start(id, newcomer);
            ensemble.await_all();
            assert_eq!(ensemble.log_text(id).matches("the digest that the server computed").count(), 1);
        }
    }
    load.finish(&ensemble);
}

/// Regression: after a revert, ZooKeeper could not truncate the tail and exited. After an import, Corral reported the
/// tail as a committed write that the others had lost.
#[test]
fn an_uncommitted_tail_is_truncated_after_each_conversion() {
    for (before, after) in [(&CORRAL, &ZOOKEEPER), (&ZOOKEEPER, &CORRAL)] {
        let mut ensemble = Ensemble::started_in_order(&[&CORRAL, &CORRAL, before], 0, PUBLIC_PASSWORDS);
        let mut client = connect(&[ensemble.address(3)]);
        create(&mut client, "/committed", b"").unwrap();
        for id in [1, 2] {
            eventually("the follower has the write", || is_logged(ensemble.dir(id), b"/committed").then_some(()));
            ensemble.pause(id);
        }
        std::thread::scope(|scope| {
            scope.spawn(|| create(&mut client, "/uncommitted", b"").unwrap_err());
            eventually("the leader logs the write", || is_logged(ensemble.dir(3), b"/uncommitted").then_some(()));
            ensemble.kill_members(1..=3);
        });
        if after == &ZOOKEEPER {
            revert(&ensemble, 3);
        }
        ensemble.start_members(1..=2, &CORRAL);
        ensemble.await_all();
        ensemble.start(3, after);
        ensemble.await_all();
        let tree = dump(ensemble.address(3));
        assert!(tree.contains_key("/committed"), "{:?}", tree.keys());
        assert!(tree == dump(ensemble.address(1)), "{:?}", tree.keys());
        assert!(!ensemble.log_text(3).contains("the other members have lost it"));
    }
}

fn forgotten_revert(apache: &Implementation) {
    let mut server = Ensemble::new(1, 0);
    server.set(PUBLIC_PASSWORDS);
    let address = server.address(1);
    let fence = server.dir(1).join("version-2");
    let write = |server: &mut Ensemble, kind, path| {
        server.start_all(kind);
        create(&mut connect(&[address]), path, b"").unwrap();
        let tree = dump(address);
        server.kill(1);
        tree
    };
    write(&mut server, apache, "/before");
    let tree = write(&mut server, &CORRAL, "/during");
    assert!(tree.contains_key("/before"));
    assert_refuses(&mut server, apache, "version-2");

    // The operator forces ZooKeeper to start with the data from before the import.
    fs::remove_file(&fence).unwrap();
    fs::rename(fence.with_file_name("version-2.imported-1"), &fence).unwrap();
    assert!(!write(&mut server, apache, "/stale").contains_key("/during"));
    assert_refuses(&mut server, &CORRAL, "each may have writes that the other lacks");

    fs::rename(&fence, fence.with_file_name("stale")).unwrap();
    revert(&server, 1);
    server.start_all(apache);
    assert_eq!(dump(address), tree);
}

/// Starts the only server, and checks that it exits with an error that names this reason.
fn assert_refuses(server: &mut Ensemble, kind: &Implementation, reason: &str) {
    let before = server.log_text(1).len();
    server.start(1, kind);
    let status = eventually("the server exits", || server.try_wait(1));
    assert!(!status.success(), "{status}");
    assert!(server.log_text(1)[before..].contains(reason), "{status}");
}
