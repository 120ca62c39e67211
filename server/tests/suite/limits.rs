//! Limits that all clients of a running server share. The cores share them too, so these servers have two.

use crate::common::{Server, WAIT_MAX, create, eventually, set, temp_dir};
use corral_net::put_frame;
use corral_proto::request::{RequestHeader, SetDataRequest};
use corral_proto::{ConnectRequest, Jute, OpCode, SessionId, Xid, Zxid};
use std::io::{Read, Write};
use std::net::TcpStream;

fn frame(parts: &[&[u8]]) -> Vec<u8> {
    let mut frame = Vec::new();
    put_frame(&mut frame, |out| parts.iter().for_each(|part| out.extend_from_slice(part)));
    frame
}

/// A connection that has asked for a new session and has not read the reply.
fn connect(server: &Server) -> TcpStream {
    connect_after(server, Zxid::ZERO)
}

/// The same for a client that has seen a transaction.
fn connect_after(server: &Server, last_zxid_seen: Zxid) -> TcpStream {
    let mut stream = TcpStream::connect(server.address).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let hello = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen,
        timeout_ms: 30_000,
        session_id: SessionId::NONE,
        password: None,
        read_only: None,
    };
    stream.write_all(&frame(&[&hello.to_vec()])).unwrap();
    stream
}

fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    let mut len = [0; 4];
    stream.read_exact(&mut len).unwrap();
    let mut body = vec![0; u32::from_be_bytes(len) as usize];
    stream.read_exact(&mut body).unwrap();
    body
}

#[test]
fn too_many_new_connections_are_closed_without_a_reply() {
    let dir = temp_dir();
    let tokens = ["connection_throttle_tokens=3", "connection_throttle_fill_time=1000000000"];
    let server = Server::start(dir.path(), &[&tokens[..], &["maxClientCnxns=4", "coreThreads=2"]].concat());
    let _clients = [(); 3].map(|()| server.client());
    let mut reply = Vec::new();
    connect(&server).read_to_end(&mut reply).unwrap();
    assert_eq!((reply.as_slice(), server.metric("zk_connection_rejected")), (&[][..], 1.0));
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
    let header = RequestHeader { xid: Xid(1), op: OpCode::SetData.code() }.to_vec();
    let request = frame(&[&header, &SetDataRequest { path: "/a", data: Some(&large), version: -1 }.to_vec()]);
    let mut slow = connect(&server);
    read_frame(&mut slow);
    // The first bytes tell the length of the request, which counts from then on.
    slow.write_all(&request[..1000]).unwrap();
    eventually("there is no room for a second large request", || set(&mut server.client(), "/a", &large).err());
    set(&mut client, "/a", &large[..90_000]).expect("a small request needs no room");
    slow.write_all(&request[1000..]).unwrap();
    let reply = read_frame(&mut slow);
    assert_eq!(reply[12..16], [0; 4], "it succeeds");
    set(&mut client, "/a", &large).expect("there is room again");
    assert_eq!(server.metric("zk_large_requests_rejected"), 1.0);
}

/// The clients only see that their connections are closed.
#[test]
fn the_log_says_why_a_client_is_sent_away() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["jute.maxbuffer=2000"]);
    let wait_for_log = |words: &str| eventually(words, || server.log_text().contains(words).then_some(()));
    set(&mut server.client(), "/", &[b'x'; 3000]).expect_err("the request is too long");
    wait_for_log("at most 2000 bytes are allowed (jute.maxbuffer)");
    let mut reply = Vec::new();
    connect_after(&server, Zxid(0x7777)).read_to_end(&mut reply).unwrap();
    assert_eq!(reply, [0; 0]);
    wait_for_log("a client has seen 0x7777, but this server has only 0x");
}
