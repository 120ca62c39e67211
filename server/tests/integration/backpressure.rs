//! The memory of members whose clients write more than the ensemble can commit, and of members that replace their tree.

use corral_machine::budget::Bounds;
use corral_net::client::{BlockingClient, Session};
use corral_proto::AclList;
use corral_proto::request::{CreateRequest, Request, SetDataRequest};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::{WAIT_MAX, connect, create, get, metric, set, wait_until};
use std::io::{ErrorKind, Write};
use std::net::SocketAddr;

const VALUE: usize = 1_000_000;

/// Three members, of which the last leads, and which wait for a paused one as long as a test takes.
fn ensemble_with_long_timeouts() -> Ensemble {
    let ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "syncLimit=1000\nfailover.suspicionTimeoutMs=0");
    create(&mut connect(&[ensemble.address(3)]), "/large", b"").unwrap();
    ensemble
}

fn client(address: SocketAddr) -> BlockingClient {
    BlockingClient::connect(address, Session::new(2 * WAIT_MAX), WAIT_MAX).expect("the member takes a session")
}

/// The links to paused members fill before the write window does.
fn await_backpressure(address: SocketAddr) {
    wait_until("writes wait for admission", || metric(address, "zk_write_admission_bytes") >= VALUE as f64);
    let bytes = metric(address, "zk_write_window_bytes") as usize;
    assert!((VALUE..Bounds::PRODUCTION.window() + VALUE * 11 / 10).contains(&bytes), "{bytes} bytes are in flight");
}

/// Regression: a follower cut its own link when 128 MiB waited for it, and a leader dropped both followers.
#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn a_burst_of_large_writes_waits_and_closes_no_link() {
    let ensemble = ensemble_with_long_timeouts();
    let value = vec![7; VALUE];
    for (target, paused) in [(1, &[3][..]), (3, &[1, 2])] {
        let clients: Vec<_> =
            (0..(Bounds::PRODUCTION.learner >> 20) + 20).map(|_| client(ensemble.address(target))).collect();
        for id in paused {
            ensemble.pause(*id);
        }
        std::thread::scope(|scope| {
            let value = &value;
            for mut client in clients {
                scope.spawn(move || set(&mut client, "/large", value).expect("the write is answered"));
            }
            await_backpressure(ensemble.address(target));
            for id in paused {
                ensemble.resume(*id);
            }
        });
    }
    for id in 1..=3 {
        assert_eq!(ensemble.log_text(id).matches("serving in epoch").count(), 1, "{}", ensemble.log_text(id));
    }
}

/// Regression: a write's charge ended with its connection, so every retry added its bytes again.
#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn the_writes_of_closed_connections_do_not_use_up_the_memory() {
    let ensemble = ensemble_with_long_timeouts();
    let leader = ensemble.address(3);
    let mut reader = client(leader);

    // Without a quorum, no session can be opened or resumed, so each write has a connection from before.
    let writers: Vec<_> = (0..200).map(|_| RawClient::with_session(leader, 2 * WAIT_MAX)).collect();
    for id in [1, 2] {
        ensemble.pause(id);
    }

    let value = vec![7; VALUE];
    let write = Request::SetData(SetDataRequest { path: "/large", data: Some(&value), version: -1 });
    for mut writer in writers {
        writer.send([payload(1, &write)]).unwrap();
        // The length of an oversized frame makes the server close the connection while the write is in flight.
        writer.stream.write_all(&i32::MAX.to_be_bytes()).unwrap();
        let closed = writer.receive().expect_err("no write is answered without a quorum");
        assert_eq!(closed.kind(), ErrorKind::UnexpectedEof);
    }

    await_backpressure(leader);
    assert_eq!(get(&mut reader, "/large"), Some(Vec::new()), "reads go on");
    let high = ensemble.high_water_mib(3);
    assert!(high < 90, "{high} MiB after 200 abandoned writes of 1 MB");
}

/// Creates `/n0`, `/n1` and so on. The requests are pipelined, so that they share their syncs.
pub(crate) fn create_numbered(client: &mut BlockingClient, count: u64, data: &[u8]) {
    let paths: Vec<String> = (0..count).map(|n| format!("/n{n}")).collect();
    for paths in paths.chunks(100) {
        let requests: Vec<_> = paths
            .iter()
            .map(|path| Request::Create(CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags: 0 }))
            .collect();
        client.pipeline(&requests, |_, header, _| assert_eq!(header.error, 0)).unwrap();
    }
}

/// Regression: it held its old tree beside the new one, and was killed at every start under a memory limit.
#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn a_member_that_takes_a_snapshot_holds_one_tree() {
    const TREE_MIB: u64 = 120;
    let mut ensemble =
        Ensemble::started_in_order(&[&CORRAL; 3], 0, "snapshotSizeFactor=-1\ncommitLogCount=10\nforceSync=no");
    let mut writer = client(ensemble.address(1));
    create_numbered(&mut writer, TREE_MIB * 16, &[7; 64 << 10]);
    let mut restart = |missed: usize| {
        ensemble.kill(1);
        let mut writer = client(ensemble.address(3));
        for _ in 0..missed {
            set(&mut writer, "/", b"later").unwrap();
        }
        ensemble.start(1, &CORRAL);
        ensemble.await_serving(1);
        (ensemble.high_water_mib(1), ensemble.log_text(1).matches("has arrived").count())
    };
    let (plain, before) = restart(0);
    let (with_snapshot, after) = restart(1100);
    assert_eq!(after, before + 1, "it was sent a snapshot");
    assert!(with_snapshot < plain + TREE_MIB / 4, "{with_snapshot} MiB with a snapshot, {plain} MiB without");
}
