//! Sends several requests in one piece on one connection. The server must answer them in order and at once, and
//! replies must not use more memory than their bound.
//!
//! The servers' ticks are long: a reply that waits for a tick comes too late and fails the test.

use corral_proto::acl::AclList;
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, Request, SetDataRequest};
use corral_proto::{Decoder, ErrorCode, Jute, ReplyHeader, RequestHeader, Xid};
use corral_testkit::ensemble::Ensemble;
use corral_testkit::raw::RawClient;
use corral_testkit::{Server, WAIT_MAX, high_water_mib, temp_dir, wait_until};
use std::io::ErrorKind;
use std::net::SocketAddr;

/// Far more than the timeout of a read.
const LONG_TICK: &str = "tickTime=600000";

/// A client that pipelines any bytes.
struct Raw(RawClient);

impl Raw {
    fn connect(address: SocketAddr) -> Raw {
        Raw(RawClient::with_session(address, WAIT_MAX))
    }

    /// Sends all requests in one write. Returns xid and error of each reply, until all have come or the
    /// connection ends.
    fn exchange(&mut self, requests: &[(i32, Vec<u8>)]) -> Vec<(i32, i32)> {
        let header = |xid, op| RequestHeader { xid: Xid(xid), op }.to_vec();
        self.0.send((1..).zip(requests).map(|(xid, (op, body))| [&header(xid, *op)[..], body].concat())).unwrap();
        let answers = std::iter::from_fn(|| {
            let frame =
                self.0.receive().inspect_err(|error| assert_eq!(error.kind(), ErrorKind::UnexpectedEof)).ok()?;
            let header = ReplyHeader::decode(&mut Decoder::new(&frame)).expect("a header");
            Some((header.xid.0, header.error))
        });
        answers.take(requests.len()).collect()
    }
}

fn request(request: &Request<'_>) -> (i32, Vec<u8>) {
    (request.op().code(), request.to_vec())
}

fn set() -> (i32, Vec<u8>) {
    request(&Request::SetData(SetDataRequest { path: "/a", data: Some(b"x"), version: -1 }))
}

fn get() -> (i32, Vec<u8>) {
    request(&Request::GetData(PathWatch { path: "/a", watch: false }))
}

fn sync() -> (i32, Vec<u8>) {
    request(&Request::Sync(Some("/a")))
}

fn create(path: &str) -> (i32, Vec<u8>) {
    let create = CreateRequest { path, data: None, acl: AclList::OPEN, flags: 0 };
    request(&Request::Create(create))
}

/// A request that reads the same list of children `times` times.
fn multi_read(path: &str, times: usize) -> (i32, Vec<u8>) {
    request(&Request::MultiRead(MultiReadRequest::of(&vec![ReadOp::GetChildren(path); times], &mut Vec::new())))
}

/// Runs `test` against a standalone server and against a follower. They handle a `sync` in different ways.
fn everywhere(test: impl Fn(SocketAddr)) {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[LONG_TICK]);
    test(server.address);
    let ensemble = Ensemble::started(3, 0, LONG_TICK);
    test(ensemble.address(ensemble.leader() % 3 + 1));
}

/// Regression: a `sync` was answered after writes that the client had sent later, and an undecodable `sync` before
/// writes that it had sent earlier. The Java and C clients drop a connection whose replies are out of order.
#[test]
fn a_sync_between_writes_is_answered_at_its_place() {
    everywhere(|address| {
        let mut raw = Raw::connect(address);
        raw.exchange(&[create("/a")]);
        let unreadable = (sync().0, vec![0xff, 0, 0]);
        for _ in 0..50 {
            assert_eq!(raw.exchange(&[set(), sync(), set(), get()]), [(1, 0), (2, 0), (3, 0), (4, 0)]);
            let answers = raw.exchange(&[set(), unreadable.clone(), set(), sync(), sync(), set()]);
            assert_eq!(answers.iter().map(|(xid, _)| *xid).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6]);
            assert_eq!(answers.iter().map(|(_, error)| *error == 0).filter(|is_well| !is_well).count(), 1);
        }
    });
}

/// Regression: the read was answered at the end of a step, and nothing woke the server up for the `sync` behind it.
#[test]
fn a_sync_behind_a_read_behind_a_write_does_not_wait_for_a_timer() {
    everywhere(|address| {
        let mut raw = Raw::connect(address);
        raw.exchange(&[create("/a")]);
        let pipelines = [
            vec![set(), get(), sync()],
            vec![sync(), get(), sync()],
            vec![set(), get(), sync(), get(), set(), get(), sync()],
            vec![set(), get(), set(), get(), get(), set()],
        ];
        for pipeline in pipelines {
            let all: Vec<(i32, i32)> = (1..=pipeline.len() as i32).map(|xid| (xid, 0)).collect();
            assert_eq!(raw.exchange(&pipeline), all);
        }
    });
}

/// Regression: the server refused requests behind a `closeSession`, and the refusal deleted the reply to the
/// `closeSession`.
#[test]
fn requests_behind_a_close_do_not_delete_its_reply() {
    everywhere(|address| {
        for _ in 0..10 {
            let mut raw = Raw::connect(address);
            let close = request(&Request::CloseSession);
            let delete = request(&Request::Delete(PathVersion { path: "/missing", version: -1 }));
            let answers = raw.exchange(&[delete.clone(), close, delete, sync(), get()]);
            assert_eq!(answers, [(1, -101), (2, 0)]);
        }
    });
}

/// Regression: a request of 32 KB that names a node of 10,000 children many times had a reply of 240 MB, and
/// other clients waited for it.
#[test]
fn a_small_request_does_not_cause_a_huge_reply() {
    let dir = temp_dir();
    // The client sends no pings while it waits, and a session lasts at least two ticks.
    let server = Server::start(dir.path(), &[LONG_TICK]);
    let mut raw = Raw::connect(server.address);
    raw.exchange(&[create("/a")]);
    let names: Vec<String> = (0..10_000).map(|n| format!("/a/child-with-a-name-{n:05}")).collect();
    for some in names.chunks(500) {
        let creates: Vec<_> = some.iter().map(|name| create(name)).collect();
        assert!(raw.exchange(&creates).iter().all(|(_, error)| *error == 0));
    }
    let before = high_water_mib(server.pid());
    assert_eq!(raw.exchange(&[multi_read("/a", 40)]), [(1, 0)], "a few reads fit into a reply");
    let many = vec![multi_read("/a", 1500); 5];
    let refused: Vec<(i32, i32)> = (1..=5).map(|xid| (xid, ErrorCode::BadArguments.code())).collect();
    assert_eq!(raw.exchange(&many), refused);
    let grown = high_water_mib(server.pid()) - before;
    assert!(grown < 100, "{grown} MiB");
}

/// Regression: a member that woke up took the session from the connection on which its client had gone on.
#[test]
fn a_handshake_whose_client_has_left_is_dropped() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.client();
    let handshake = client.session().connect_request().to_vec();
    server.paused(|| RawClient::connect(server.address).unwrap().send([handshake]).unwrap());

    wait_until("it is dropped", || server.metric("zk_connection_drop_count") > 0.0);
    client.request(&Request::Sync(Some("/"))).unwrap();
    assert_eq!(server.metric("zk_connection_revalidate_count"), 0.0);
}
