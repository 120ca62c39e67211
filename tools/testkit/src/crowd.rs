//! Tens of thousands of connections from one process.

use crate::WAIT_MAX;
use crate::raw::{RawClient, payload};
use corral_net::client::Session;
use corral_proto::{ConnectResponse, Decoder, Jute, ReplyHeader, Request, Xid};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Descriptors that the server or the test needs besides those of the crowd.
pub const SPARE_DESCRIPTORS: usize = 1000;

/// Number of connections that have a request in flight at the same time.
pub const BATCH: usize = 250;

/// Number of connections from one client address before the next address is used. An address has 28,000 ports.
/// Finding a free one is slow unless most of them are free.
const FROM_ONE_ADDRESS: usize = 1000;

/// Raises the descriptor limit of this process to the maximum, and returns that.
pub fn raise_descriptor_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("the hard limit is allowed");
    limit.maximum.map_or(usize::MAX, |most| most as usize)
}

/// Connections with a session each. They are bare sockets, so that many of them cost little in this process.
#[derive(Default)]
pub struct Crowd {
    pub clients: Vec<RawClient>,
}

impl Crowd {
    /// Opens `count` more sessions.
    pub fn grow(&mut self, server: SocketAddr, count: usize, timeout: Duration) {
        let end = self.clients.len() + count;
        while self.clients.len() < end {
            let begin = self.clients.len();
            for _ in begin..end.min(begin + BATCH) {
                let mut client = open_connection(server).expect("the server listens");
                client.send([Session::new(timeout).connect_request().to_vec()]).expect("just connected");
                self.clients.push(client);
            }
            for client in &mut self.clients[begin..] {
                let reply = client.receive().expect("the server opens the session");
                assert!(ConnectResponse::decode(&reply).expect("a valid reply").timeout_ms > 0);
            }
        }
    }

    /// Sends the same request from each client, and checks that all of them succeed.
    pub fn request_all(&mut self, request: &Request<'_>) {
        self.request_each(|_| *request);
    }

    /// Sends a request from each client, chosen by the client's index, and checks that all of them succeed.
    pub fn request_each<'a>(&mut self, mut request: impl FnMut(usize) -> Request<'a>) {
        for (batch, clients) in self.clients.chunks_mut(BATCH).enumerate() {
            for (index, client) in clients.iter_mut().enumerate() {
                let request = request(batch * BATCH + index);
                let xid = if request == Request::Ping { Xid::PING } else { Xid(1) };
                client.send([payload(xid.0, &request)]).expect("the client is connected");
            }
            for client in clients {
                let answer = client.receive().expect("the server replies");
                let header = ReplyHeader::decode(&mut Decoder::new(&answer)).expect("the reply has a header");
                assert_eq!(header.error, 0, "{header:?}");
            }
        }
    }
}

/// Opens a connection. The client addresses take turns.
pub fn open_connection(server: SocketAddr) -> io::Result<RawClient> {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let turn = COUNT.fetch_add(1, Ordering::Relaxed) / FROM_ONE_ADDRESS;
    let address = Ipv4Addr::new(127, 0, 0, 2 + (turn % 250) as u8);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((address, 0)).into())?;
    socket.connect(&server.into())?;
    socket.set_read_timeout(Some(WAIT_MAX))?;
    socket.set_tcp_nodelay(true)?;
    Ok(RawClient { stream: socket.into() })
}
