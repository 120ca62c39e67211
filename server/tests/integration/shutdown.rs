//! A graceful shutdown while clients are connected and other members are busy.
//!
//! **Not here**: exit codes, and signals during a start (`smoke/start.rs`).

use corral_engine::proc::Stat;
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::{PathWatch, Request};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::writers::Writers;
use corral_testkit::{Server, WAIT_MAX, create, create_many, eventually, get, signal, temp_dir};
use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;

const TIMED_OUT: &str = "the shutdown timed out";

/// Connects a client that requests more data than the sockets buffer, and does not read it.
fn stalled_client(server: &Server) -> TcpStream {
    create(&mut server.client(), "/large", &vec![b'x'; 1_000_000]).unwrap();
    let mut client = RawClient::with_session(server.address, WAIT_MAX);
    let read = Request::GetData(PathWatch { path: "/large", watch: false });
    client.send((1..100).map(|xid| payload(xid, &read))).unwrap();
    client.stream.read_exact(&mut [0; 1000]).expect("the first reply begins");
    client.stream
}

/// Regression: the server kept all connections open without reading them, and expired their sessions.
#[test]
fn a_stalled_client_delays_the_shutdown_but_no_session_expires_and_other_clients_are_released() {
    let dir = temp_dir();
    let settings = ["tickTime=1000", "coreThreads=2"];
    let mut server = Server::start(dir.path(), &settings);
    let _stalled = stalled_client(&server);
    let mut owner = BlockingClient::connect(server.address, Session::new(Duration::from_secs(3)), WAIT_MAX).unwrap();
    create_many(&mut owner, &["/lock".to_owned()], 1);
    signal(server.pid(), libc::SIGTERM);
    eventually("the connection is closed", || owner.wait_event().err());
    assert!(!server.log_text().contains(TIMED_OUT), "the client was kept until the end");
    assert_eq!(server.wait().code(), Some(0));
    let log = server.log_text();
    assert!(log.contains(TIMED_OUT), "{log}");
    assert!(!log.contains("Expiring"), "{log}");
    let server = Server::start(dir.path(), &settings);
    assert!(get(&mut server.client(), "/lock").is_some());
}

#[test]
fn a_follower_and_a_leader_shut_down_while_the_clients_of_other_members_write() {
    let mut ensemble = Ensemble::started(3, 0, "coreThreads=2\n");
    let writers = Writers::start(&ensemble.addresses(), 12);
    for is_leader in [false, true] {
        writers.await_more(100);
        let id = if is_leader { ensemble.leader() } else { ensemble.leader() % 3 + 1 };
        signal(ensemble.pid(id), libc::SIGTERM);
        eventually("the member has exited", || (Stat::of(ensemble.pid(id)).unwrap().state == 'Z').then_some(()));
        assert!(!ensemble.log_text(id).contains(TIMED_OUT), "{}", ensemble.log_text(id));
        ensemble.kill(id);
        ensemble.start(id, &CORRAL);
        ensemble.await_all();
    }
    ensemble.check(&writers.finish());
}
