//! Other ways from a learner to its leader than the one quorum port: observer masters, and members with several
//! addresses.

use corral_net::client::{BlockingClient, Session};
use corral_proto::request::PathVersion;
use corral_proto::{Jute, Request};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::load::Load;
use corral_testkit::local_sessions::{owner, resume};
use corral_testkit::membership::{NO_CHANGE, OBSERVER, PARTICIPANT, add, bulk, create_with_flags, remove};
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::sockets::{has_connection, listener};
use corral_testkit::{WAIT_MAX, connect, create_many, eventually, metric, wait_until};
use std::time::Duration;

const MASTER_PORT: u16 = 2191;

/// Waits until one of these members serves an observer, and returns its id.
fn master_among(ensemble: &Ensemble, ids: &[usize]) -> usize {
    let is_master = |id: &usize| has_connection(ensemble.port(*id, MASTER_PORT));
    eventually("a follower serves the observer", || ids.iter().copied().find(is_master))
}

#[test]
fn an_observer_learns_from_a_follower_and_fails_over_to_another() {
    let mut ensemble = Ensemble::reconfigurable(4);
    ensemble.set(&format!("observerMasterPort={MASTER_PORT}\nsnapshotSizeFactor=-1"));
    ensemble.grow(&[&CORRAL; 4], 3);
    ensemble.reconfigure(1, add(&ensemble.line(4, OBSERVER)));
    ensemble.await_mode(4, "observer");
    let master = master_among(&ensemble, &[2, 3]);
    let load = Load::start(&ensemble, &[1, 4]);

    // The observer master passes on a reconfiguration, a session that moves, and the signs of life of a session.
    ensemble.await_files(4, &ensemble.reconfigure(4, NO_CHANGE));
    let open = |at: usize, path: &str| {
        let session = Session::new(Duration::from_secs(2));
        let mut client = BlockingClient::connect(ensemble.address(at), session, WAIT_MAX).unwrap();
        create_with_flags(&mut client, path, 1).unwrap();
        client.session()
    };
    let mut moved = resume(&ensemble, 4, open(1, "/active")).unwrap();
    load.await_more(15);
    open(4, "/silent");
    eventually("the younger session expires", || {
        moved.request(&Request::Ping).unwrap();
        owner(&ensemble, 4, "/silent").is_none().then_some(())
    });
    assert_eq!(owner(&ensemble, 1, "/active"), Some(moved.session().id));

    // The session has left this connection, and the leader cannot see that, because the master forwards for all its
    // observers.
    let mut left = connect(&[ensemble.address(4)]);
    let _current = resume(&ensemble, master, left.session()).unwrap();
    assert_eq!(create_with_flags(&mut left, "/late", 0).unwrap_err().code(), None, "the connection is closed");
    assert_eq!(owner(&ensemble, 1, "/late"), None);

    ensemble.kill(master);
    let other = master_among(&ensemble, &[5 - master]);
    ensemble.await_mode(4, "observer");
    load.await_more(3);

    // The observer misses more than its master keeps in memory.
    ensemble.kill(4);
    let paths: Vec<String> = (0..1500).map(|number| format!("/missed-{number}")).collect();
    create_many(&mut connect(&[ensemble.address(1)]), &paths, 0);
    let before = ensemble.log_text(4).len();
    ensemble.start(4, &CORRAL);
    ensemble.await_mode(4, "observer");
    assert!(ensemble.log_text(4)[before..].contains("receiving a snapshot of"));
    assert!(owner(&ensemble, 4, "/missed-1499").is_some());

    // Its master becomes the leader, and only the old leader can serve observers.
    ensemble.reconfigure(other, remove(&master.to_string()));
    ensemble.reconfigure(other, add(&ensemble.line_with_ports(1, PARTICIPANT, [2889, 3888, 2181])));
    ensemble.await_mode(other, "leader");
    eventually("the follower listens for observers", || listener(ensemble.port(1, MASTER_PORT)));
    assert_eq!(listener(ensemble.port(other, MASTER_PORT)), None);
    load.finish(&ensemble);
}

/// Regression: the master accepted its own client when the leader's first reply came, so both connections could write.
#[test]
fn only_the_later_of_two_pending_connections_of_a_session_can_write() {
    let ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 1, &format!("observerMasterPort={MASTER_PORT}"));
    let session = connect(&[ensemble.address(1)]).session();
    ensemble.pause(2);
    let [mut earlier, mut later] = [1, 3].map(|id| {
        let mut client = RawClient::connect(ensemble.address(id)).unwrap();
        client.send([session.connect_request().to_vec()]).unwrap();
        wait_until("the member asks its leader", || {
            metric(ensemble.address(id), "zk_connection_revalidate_count") == 1.0
        });
        client
    });
    ensemble.resume(2);
    later.receive().unwrap();
    let write = |client: &mut RawClient| {
        client
            .send([payload(1, &Request::Delete(PathVersion { path: "/none", version: -1 }))])
            .and_then(|()| client.receive())
    };
    write(&mut later).unwrap();
    assert!(earlier.receive().and_then(|_| write(&mut earlier)).is_err());
}

#[test]
fn members_listen_on_all_their_addresses_and_a_reconfiguration_changes_them() {
    let mut ensemble = Ensemble::reconfigurable(3);
    ensemble.set("multiAddress.enabled=true");
    ensemble.grow(&[&CORRAL; 3], 3);
    let load = Load::start(&ensemble, &[1, 2, 3]);
    let both = ensemble.reconfigure(2, bulk(&[1, 2, 3].map(|id| ensemble.line_with_two_addresses(id)).join(",")));
    assert_eq!(both.members(), [1, 2, 3].map(|id| ensemble.line_with_two_addresses(id)).join("\n"));
    let leader = ensemble.leader();
    let ports = (1..=3).flat_map(|id| [(id, 3888), (id, 3889)]).chain([(leader, 2888), (leader, 2889)]);
    for (id, port) in ports {
        eventually("the member listens", || listener(ensemble.port(id, port)));
    }
    ensemble.restart(leader, &CORRAL);
    load.await_more(3);

    let second = [1, 2, 3].map(|id| ensemble.line_with_ports(id, PARTICIPANT, [2889, 3889, 2181]));
    ensemble.reconfigure(2, bulk(&second.join(",")));
    let is_closed = |id: usize| listener(ensemble.port(id, 3888)).is_none();
    eventually("the first addresses are closed", || (1..=3).all(is_closed).then_some(()));
    ensemble.kill(ensemble.leader());
    load.finish(&ensemble);
}

/// Each member listens on one of the two addresses that the others have for it.
#[test]
fn members_reach_each_other_if_one_address_is_down() {
    let mut ensemble = Ensemble::reconfigurable(3);
    ensemble.set("multiAddress.enabled=true\nreconfigEnabled=false");
    for (id, ports) in [(1, [2888, 3888, 2181]), (2, [2889, 3889, 2181]), (3, [2889, 3889, 2181])] {
        let line = |other: usize| {
            if other == id {
                ensemble.line_with_ports(id, PARTICIPANT, ports)
            } else {
                ensemble.line_with_two_addresses(other)
            }
        };
        ensemble.set_for_member(id, &[1, 2, 3].map(line).join("\n"));
    }
    ensemble.start_all(&CORRAL);
    let load = Load::start(&ensemble, &[1, 2, 3]);
    ensemble.kill(ensemble.leader());
    load.finish(&ensemble);
}
