//! Limits that all clients of a running server share. The cores share them too, so these servers have two.

use corral_net::client::Session;
use corral_net::put_frame;
use corral_proto::request::{CreateRequest, Request, RequestHeader, SetDataRequest};
use corral_proto::{AclList, ConnectRequest, ErrorCode, Jute, OpCode, Xid, Zxid};
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::{Server, WAIT_MAX, create, eventually, set, temp_dir};
use std::io::{Read, Write};

/// Checks that the server closes the connection of a client that has seen this transaction, without a reply to its
/// handshake.
fn assert_closed_silently(server: &Server, last_zxid_seen: Zxid) {
    let mut client = RawClient::connect(server.address).unwrap();
    client.send([ConnectRequest { last_zxid_seen, ..Session::new(WAIT_MAX).connect_request() }.to_vec()]).unwrap();
    assert_eq!(client.stream.read(&mut [0]).unwrap(), 0);
}

#[test]
fn too_many_new_connections_are_closed_without_a_reply() {
    let dir = temp_dir();
    let tokens = ["connection_throttle_tokens=3", "connection_throttle_fill_time=1000000000"];
    let server = Server::start(dir.path(), &[&tokens[..], &["coreThreads=2"]].concat());
    let _clients = [(); 3].map(|()| server.client());
    assert_closed_silently(&server, Zxid::ZERO);
    assert_eq!(server.metric("zk_connection_rejected"), 1.0);
    assert_eq!(
        (server.metric("zk_connection_token_deficit"), server.metric("zk_connection_drop_probability")),
        (3.0, 0.0)
    );
}

#[test]
fn a_large_request_is_refused_while_others_fill_the_budget() {
    let dir = temp_dir();
    let server =
        Server::start(dir.path(), &["largeRequestThreshold=100000", "largeRequestMaxBytes=300000", "coreThreads=2"]);
    let mut client = server.client();
    create(&mut client, "/a", b"").unwrap();
    let large = vec![b'x'; 200_000];
    let write = Request::SetData(SetDataRequest { path: "/a", data: Some(&large), version: -1 });
    let mut request = Vec::new();
    put_frame(&mut request, |out| out.extend(payload(1, &write)));
    let mut slow = RawClient::with_session(server.address, WAIT_MAX);
    // The first bytes tell the length of the request, which counts from then on.
    slow.stream.write_all(&request[..1000]).unwrap();
    eventually("there is no room for a second large request", || set(&mut server.client(), "/a", &large).err());
    set(&mut client, "/a", &large[..90_000]).expect("a small request needs no room");
    slow.stream.write_all(&request[1000..]).unwrap();
    let reply = slow.receive().unwrap();
    assert_eq!(reply[12..16], [0; 4], "it succeeds");
    set(&mut client, "/a", &large).expect("there is room again");
    assert_eq!(server.metric("zk_large_requests_rejected"), 1.0);
}

/// The clients only see that their connections are closed.
#[test]
fn the_log_says_why_a_client_is_sent_away() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["jute.maxbuffer=2000"]);
    set(&mut server.client(), "/", &[b'x'; 3000]).expect_err("the request is too long");
    server.await_log("at most 2000 bytes are allowed (jute.maxbuffer)");
    assert_closed_silently(&server, Zxid(0x7777));
    server.await_log("a client has seen 0x7777, but this server has only 0x");
}

#[test]
fn a_refusal_that_zookeeper_lacks_is_counted_and_logged_with_its_client_at_a_limited_rate() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["coreThreads=2"]);
    let mut client = server.client();
    let ephemeral = CreateRequest { path: "/a", data: None, acl: AclList::OPEN, flags: 1 };
    let error = ErrorCode::BadArguments.code();
    let requests = [Request::CreateContainer(ephemeral); 1000];
    client.pipeline(&requests, |_, header, _| assert_eq!(header.error, error)).unwrap();

    let mut other = RawClient::with_session(server.address, WAIT_MAX);
    other.send([RequestHeader { xid: Xid(1), op: OpCode::DeleteContainer.code() }.to_vec()]).unwrap();
    other.receive().unwrap();

    assert_eq!(server.metric("zk_create_flags_refused_requests"), 1000.0);
    assert_eq!(server.metric("zk_internal_operation_refused_requests"), 1.0);
    let logged = |reason| server.log_text().matches(&format!("of a client at 127.0.0.1 is refused ({reason})")).count();
    eventually("a flood of one reason does not hide another", || (logged("internal_operation") == 1).then_some(()));
    assert!((1..1000).contains(&logged("create_flags")), "{}", server.log_text());
}
