//! A client that sends any bytes as requests and records everything that the server sends.
//!
//! **Not here**: what the replies mean ([`super::transcript`]).

use corral_proto::request::{PathWatch, RequestHeader};
use corral_proto::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, EventType, Jute, OpCode, ReplyHeader, Request, SessionId,
    WatcherEvent, Xid, Zxid,
};
use corral_testkit::raw::RawClient;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// The code of an operation, and the encoded body of the request after its header.
pub(crate) type RawRequest = (i32, Vec<u8>);

/// The kind of an event, its path, and the zxid in its header.
pub(crate) type Event = (EventType, String, Zxid);

/// What the server sent for one request.
pub(crate) struct Reply {
    /// The events that came before the reply.
    pub(crate) events: Vec<Event>,
    /// `None` if the server closed the connection instead.
    pub(crate) content: Option<(ReplyHeader, Vec<u8>)>,
}

impl Reply {
    /// The error code in the reply. `None` if there was no reply.
    pub(crate) fn error(&self) -> Option<i32> {
        self.content.as_ref().map(|(header, _)| header.error)
    }
}

/// One TCP connection.
pub(crate) struct Connection {
    raw: RawClient,
    last_xid: i32,
    /// The requests without a reply so far.
    sent: VecDeque<Xid>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Connection {
        Connection { raw: RawClient::connect(address).expect("the server listens"), last_xid: 0, sent: VecDeque::new() }
    }

    /// Sends the first frame. Returns the reply, or an error if the server closes the connection.
    pub(crate) fn handshake(&mut self, request: &ConnectRequest<'_>) -> io::Result<Vec<u8>> {
        self.raw.handshake(request)
    }

    /// Sends all requests at once. If the server has closed the connection, [`Connection::receive`] tells.
    pub(crate) fn send(&mut self, requests: &[RawRequest]) {
        let mut frames = Vec::new();
        for (op, body) in requests {
            self.last_xid += 1;
            // Servers send any xid back.
            let xid = match self.last_xid % 100 {
                _ if *op == OpCode::Ping.code() => Xid::PING,
                0..6 => [Xid(0), Xid::PING, Xid::AUTH, Xid::SET_WATCHES, Xid(i32::MAX), Xid(i32::MIN)]
                    [self.last_xid as usize % 100],
                _ => Xid(self.last_xid),
            };
            self.sent.push_back(xid);
            frames.push([&RequestHeader { xid, op: *op }.to_vec()[..], body].concat());
        }
        let _ = self.raw.send(frames);
    }

    /// Receives the reply to the oldest request that has none.
    pub(crate) fn receive(&mut self) -> Reply {
        let xid = self.sent.pop_front().expect("a request was sent");
        let mut events = Vec::new();
        loop {
            let frame = match self.raw.receive() {
                Ok(frame) => frame,
                Err(error) => {
                    assert!(!is_late(&error), "no reply to request {xid:?}");
                    return Reply { events, content: None };
                }
            };
            let mut d = Decoder::new(&frame);
            let header = ReplyHeader::decode(&mut d).expect("a reply has a header");
            if header.xid != Xid::NOTIFICATION {
                assert_eq!(header.xid, xid, "replies must come in the order of the requests");
                return Reply { events, content: Some((header, d.rest().to_vec())) };
            }
            let event = WatcherEvent::decode(&mut d).expect("an event");
            events.push((event.kind, event.path.to_owned(), header.zxid));
        }
    }

    /// Returns true if the server closes the connection without another request. (Apache's server answers
    /// further requests until another of its threads has closed the connection.)
    pub(crate) fn is_closed(&mut self) -> bool {
        loop {
            match self.raw.receive() {
                Ok(_) => {}
                Err(error) => return !is_late(&error),
            }
        }
    }
}

fn is_late(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// A session with its current connection.
pub(crate) struct Client {
    pub(crate) session: SessionId,
    /// The zxid of the last reply.
    pub(crate) last_zxid: Zxid,
    /// True from a reconnect until the next `sync`.
    pub(crate) has_resumed: bool,
    /// It sends a [`failing_write`] after each reconnect, in place of the one that our leader logs.
    pub(crate) logs_resumptions: bool,
    connection: Connection,
    password: Vec<u8>,
    /// The credentials that the server has accepted. As client libraries do, the client sends them again on each
    /// new connection.
    credentials: Vec<RawRequest>,
}

impl Client {
    /// Starts a session.
    pub(crate) fn new(address: SocketAddr, credentials: Option<&RawRequest>) -> Client {
        let session = SessionId::NONE;
        let password = vec![0; 16];
        let last_zxid = Zxid::ZERO;
        let connection = Connection::open(address);
        let mut client = Client {
            session,
            last_zxid,
            has_resumed: false,
            logs_resumptions: false,
            connection,
            password,
            credentials: Vec::new(),
        };
        client.handshake();
        if let Some(credentials) = credentials {
            client.exchange(std::slice::from_ref(credentials));
        }
        client
    }

    /// Continues the session on a new connection. Returns the old one, which the client has not closed.
    pub(crate) fn reconnect(&mut self, address: SocketAddr) -> Connection {
        let old = std::mem::replace(&mut self.connection, Connection::open(address));
        self.handshake();
        if self.logs_resumptions {
            let seen = self.last_zxid;
            let replies = self.exchange(&[failing_write()]);
            assert!(replies[0].events.is_empty(), "a new connection has no watches");
            self.last_zxid = seen;
        } else {
            self.has_resumed = true;
        }
        old
    }

    /// The same as [`Client::reconnect`], but without credentials. The next reconnect sends them again.
    pub(crate) fn reconnect_without_credentials(&mut self, address: SocketAddr) {
        let credentials = std::mem::take(&mut self.credentials);
        self.reconnect(address);
        self.credentials = credentials;
    }

    fn handshake(&mut self) {
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid,
            timeout_ms: 60_000,
            session_id: self.session,
            password: Some(&self.password),
            read_only: Some(false),
        };
        let answer = self.connection.handshake(&request).expect("the server answers the handshake");
        let answer = ConnectResponse::decode(&answer).expect("a valid reply to the handshake");
        assert!(answer.timeout_ms > 0, "the session must not have expired");
        self.session = answer.session_id;
        self.password = answer.password.to_vec();
        let replies = self.exchange(&self.credentials.clone());
        assert!(replies.iter().all(|reply| reply.error() == Some(0)), "the credentials were accepted before");
    }

    pub(crate) fn send(&mut self, requests: &[RawRequest]) {
        self.connection.send(requests);
    }

    pub(crate) fn receive(&mut self) -> Reply {
        let reply = self.connection.receive();
        if let Some((header, _)) = &reply.content
            && header.zxid.0 > 0
        {
            self.last_zxid = header.zxid;
        }
        reply
    }

    /// Sends all requests at once and receives the replies.
    pub(crate) fn exchange(&mut self, requests: &[RawRequest]) -> Vec<Reply> {
        self.send(requests);
        let receive = |request: &RawRequest| {
            let reply = self.receive();
            let is_accepted = request.0 == OpCode::Auth.code() && reply.error() == Some(0);
            if is_accepted && !self.credentials.contains(request) {
                self.credentials.push(request.clone());
            }
            reply
        };
        requests.iter().map(receive).collect()
    }

    /// Returns true if the server closes the connection after this reply. Waits only if that is possible.
    pub(crate) fn is_closed_after(&mut self, op: i32, reply: &Reply) -> bool {
        let last_words = [ErrorCode::AuthFailed, ErrorCode::Unimplemented, ErrorCode::SessionClosedRequireSaslAuth];
        match reply.error() {
            None => true,
            Some(error) => {
                let may_be = op == OpCode::CloseSession.code() || last_words.iter().any(|last| last.code() == error);
                may_be && self.connection.is_closed()
            }
        }
    }

    /// Returns true if the client lacks the permission to read a node.
    pub(crate) fn may_not_read(&mut self, path: &str) -> bool {
        let read = Request::GetData(PathWatch { path, watch: false });
        let replies = self.exchange(&[(OpCode::GetData.code(), read.to_vec())]);
        replies[0].error() == Some(ErrorCode::NoAuth.code())
    }
}

/// A write that only takes a zxid.
pub(crate) fn failing_write() -> RawRequest {
    let mut body = Vec::new();
    corral_proto::jute::put_string(&mut body, "/missing");
    body.extend((-1i32).to_be_bytes());
    (OpCode::Delete.code(), body)
}
