//! The small client that bench and tools share, in two forms. [`Connection`] never blocks and is registered
//! with the caller's mio poll (the load engine). [`BlockingClient`] sends a request and waits for the reply
//! (tests, tools).
//!
//! Neither has a thread, a clock or retries. Both log in (`login`) if the endpoint says so. After an error, drop the
//! connection and pass its [`Session`] to the next one, on this server or another. A [`Connection`] passes on the
//! header and the undecoded body of each reply; the caller decodes it.
//!
//! **Invariants**: replies are passed on in the order received, which is the order of the requests; xids of a
//! connection count up by one from 1, so the caller can check the order; after an error a connection cannot
//! be used any more.
//!
//! **Not here**: reconnecting and its delays, the choice of a server, the schedule of pings (the caller has
//! the clock), whether the stream is encrypted, and as whom to log in ([`crate::endpoint`]).

mod login;

use crate::endpoint::{ClientSecurity, Endpoint};
use crate::frame::{FrameError, Frames, put_frame};
use crate::sasl::Initiator;
use crate::tls::Stream;
use bytes::BufMut;
use corral_proto::jute::{StrList, put_string};
use corral_proto::request::{RequestHeader, SetWatchesRequest};
use corral_proto::response::Response;
use corral_proto::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, EventType, Jute, JuteError, OpCode, ReplyHeader, Request,
    SessionId, WatcherEvent, Xid, Zxid,
};
use login::PendingLogin;
use mio::event::Event;
use mio::{Interest, Registry, Token};
use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::ops::ControlFlow;
use std::time::Duration;

/// Upper bound of a reply's length, in bytes. It is below the length that a TLS alert seems to have. A [`Connection`]
/// applies it only until it is ready, because a list of children can take up to 2 GiB. Memory grows only with the bytes
/// received.
const REPLY_LIMIT: usize = 1 << 28;

/// Why a connection cannot be used any more, or why one request failed (only [`ClientError::Refused`]). Each
/// message is one line.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{host}: no such host: {why}")]
    Resolve { host: String, why: String },
    #[error("{address}: cannot connect: {source}")]
    Connect { address: SocketAddr, source: io::Error },
    #[error(
        "{address}: the server closed the connection during the handshake (it is not serving, it is behind this \
             session's last zxid, or maxClientCnxns is reached)"
    )]
    HandshakeRejected { address: SocketAddr },
    #[error("{address}: cannot log in: {why}")]
    Login { address: SocketAddr, why: String },
    #[error("{address}: the session has expired")]
    SessionExpired { address: SocketAddr },
    #[error("{address}: the server closed the connection")]
    Closed { address: SocketAddr },
    #[error("{address}: connection lost: {source}")]
    Broken { address: SocketAddr, source: io::Error },
    #[error("{address}: timeout: the server did not reply in time")]
    TimedOut { address: SocketAddr },
    #[error("{address}: invalid reply: {why}")]
    Protocol { address: SocketAddr, why: String },
    #[error("{address}: {op:?} was refused: {} ({code})", error_name(*code))]
    Refused { address: SocketAddr, op: OpCode, code: i32 },
}

impl ClientError {
    /// A short name of the error class, to count errors by.
    pub const fn kind(&self) -> &'static str {
        match self {
            ClientError::Resolve { .. } => "resolve",
            ClientError::Connect { .. } | ClientError::HandshakeRejected { .. } => "connect",
            ClientError::Login { .. } => "login",
            ClientError::SessionExpired { .. } => "session_expired",
            ClientError::Closed { .. } | ClientError::Broken { .. } => "connection_loss",
            ClientError::TimedOut { .. } => "timeout",
            ClientError::Protocol { .. } => "protocol",
            ClientError::Refused { .. } => "refused",
        }
    }

    /// The error code with which the server refused a request. `None` for all other errors.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Refused { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    fn read(address: SocketAddr, source: io::Error) -> ClientError {
        match source.kind() {
            ErrorKind::UnexpectedEof => ClientError::Closed { address },
            ErrorKind::WouldBlock | ErrorKind::TimedOut => ClientError::TimedOut { address },
            _ => ClientError::Broken { address, source },
        }
    }
}

/// The protocol's name for an error code. "unknown error" for a code that no server should send.
pub fn error_name(code: i32) -> &'static str {
    ErrorCode::from_code(code).map_or("unknown error", ErrorCode::name)
}

/// Resolves `host:port` to addresses. A name without an address is an error.
pub fn resolve(host: &str) -> Result<Vec<SocketAddr>, ClientError> {
    let failed = |why: String| ClientError::Resolve { host: host.to_owned(), why };
    let addresses: Vec<_> = host.to_socket_addrs().map_err(|error| failed(error.to_string()))?.collect();
    if addresses.is_empty() { Err(failed("it has no address".into())) } else { Ok(addresses) }
}

/// Resolves `host:port` to endpoints, with the client's own TLS and login.
pub fn endpoints(host: &str, security: &ClientSecurity) -> Result<Vec<Endpoint>, ClientError> {
    let endpoints: Result<Vec<_>, String> =
        resolve(host)?.into_iter().map(|address| security.endpoint(address, host)).collect();
    endpoints.map_err(|why| ClientError::Resolve { host: host.to_owned(), why })
}

/// What a client needs to continue its session on another connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub id: SessionId,
    /// The password of the session, granted by the server.
    pub password: [u8; 16],
    /// The session timeout in ms: the requested one before the first handshake, then the one granted by the
    /// server.
    pub timeout_ms: i32,
    /// The newest zxid in any reply so far. A server that is behind it does not serve this session.
    pub last_zxid_seen: Zxid,
    /// Whether the client accepts a read-only server.
    pub read_only: bool,
}

impl Session {
    /// A session that does not exist yet. The first handshake creates it.
    pub fn new(timeout: Duration) -> Session {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        Session { id: SessionId::NONE, password: [0; 16], timeout_ms, last_zxid_seen: Zxid::ZERO, read_only: false }
    }

    /// The handshake that opens this session, or resumes it if it has an id.
    pub fn connect_request(&self) -> ConnectRequest<'_> {
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid_seen,
            timeout_ms: self.timeout_ms,
            session_id: self.id,
            password: Some(&self.password),
            read_only: Some(self.read_only),
        }
    }

    fn put_request(&self, out: &mut Vec<u8>) {
        put_frame(out, |out| self.connect_request().encode(out));
    }

    /// Stores what the server granted in its handshake reply.
    fn store_grant(&mut self, address: SocketAddr, frame: &[u8]) -> Result<(), ClientError> {
        let response = ConnectResponse::decode(frame).map_err(|why| invalid_reply(address, why))?;
        if response.timeout_ms <= 0 {
            return Err(ClientError::SessionExpired { address });
        }

        self.id = response.session_id;
        self.password = response.password;
        self.timeout_ms = response.timeout_ms;
        Ok(())
    }

    /// Splits a reply into header and body, and updates `last_zxid_seen`.
    fn reply<'f>(&mut self, address: SocketAddr, frame: &'f [u8]) -> Result<(ReplyHeader, &'f [u8]), ClientError> {
        let mut d = Decoder::new(frame);
        let header = ReplyHeader::decode(&mut d).map_err(|why| invalid_reply(address, why))?;
        // Some replies (auth, refused requests) have 0 or -1 here instead of a zxid.
        self.last_zxid_seen = self.last_zxid_seen.max(header.zxid);
        Ok((header, d.rest()))
    }
}

fn invalid_reply(address: SocketAddr, why: JuteError) -> ClientError {
    ClientError::Protocol { address, why: why.to_string() }
}

fn invalid_length(address: SocketAddr, why: FrameError) -> ClientError {
    let why = match &why.len.to_be_bytes() {
        // A TLS alert starts with these bytes.
        [0x15, 0x03, ..] => "the server requires TLS on this port".to_owned(),
        b"HTTP" => "this port speaks HTTP, as the admin server does; use the client port".to_owned(),
        _ => why.to_string(),
    };
    ClientError::Protocol { address, why }
}

/// Appends a request with its length and header.
fn put_request(out: &mut Vec<u8>, xid: Xid, request: &Request<'_>) {
    // The length is computed first, so each byte is written only once. The load engine does this for every
    // operation.
    let len = RequestHeader::LEN + request.encoded_len();
    out.reserve(4 + len);
    out.put_i32(i32::try_from(len).expect("a request is shorter than 2 GiB"));
    RequestHeader { xid, op: request.op().code() }.encode(out);
    request.encode(out);
}

/// Counts 1, 2, … After the largest number comes 1 again, as in the Java client since ZOOKEEPER-3253.
fn next_xid(last: &mut Xid) -> Xid {
    last.0 = last.0.checked_add(1).unwrap_or(1);
    *last
}

#[derive(Debug)]
enum Phase {
    /// The server has not granted the session yet. After that, the client logs in, if there is somebody to log in as.
    Handshake(Option<Initiator>),
    LoggingIn(PendingLogin),
    Ready,
}

impl Phase {
    /// Handles a frame of the handshake or the login, and appends the next packet to `out`.
    fn advance(
        &mut self,
        address: SocketAddr,
        session: &mut Session,
        frame: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), ClientError> {
        match self {
            Phase::Handshake(initiator) => {
                let initiator = initiator.take();
                session.store_grant(address, frame)?;
                *self = match initiator {
                    Some(initiator) => Phase::LoggingIn(PendingLogin::begin(address, initiator, out)?),
                    None => Phase::Ready,
                };
            }
            Phase::LoggingIn(login) => {
                if login.take(frame, out)? {
                    *self = Phase::Ready;
                }
            }
            Phase::Ready => {}
        }
        Ok(())
    }
}

/// A connection that never blocks, registered with a mio poll under the caller's token. (If it logs in with Kerberos,
/// it may wait for a ticket once.)
///
/// On every event for the token, call [`Connection::receive`], queue further requests, then call
/// [`Connection::flush`].
#[derive(Debug)]
pub struct Connection {
    address: SocketAddr,
    stream: Stream<mio::net::TcpStream>,
    session: Session,
    phase: Phase,
    /// `queued[written..]` still has to be written.
    queued: Vec<u8>,
    written: usize,
    frames: Frames,
    last_xid: Xid,
}

impl Connection {
    /// Starts to connect and queues the handshake. A failure to connect may be reported only by a later call.
    pub fn start(
        registry: &Registry,
        token: Token,
        endpoint: impl Into<Endpoint>,
        session: Session,
    ) -> Result<Connection, ClientError> {
        let endpoint = endpoint.into();
        let address = endpoint.address;
        let failed = |source| ClientError::Connect { address, source };
        let mut stream = endpoint.start().map_err(failed)?;
        registry.register(stream.socket_mut(), token, Interest::READABLE | Interest::WRITABLE).map_err(failed)?;

        let mut queued = Vec::new();
        session.put_request(&mut queued);
        let frames = Frames::new(REPLY_LIMIT);
        let phase = Phase::Handshake(endpoint.login());
        Ok(Connection { address, stream, session, phase, queued, written: 0, frames, last_xid: Xid(0) })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns true once the server has granted the session, and the client has logged in. Before that, nothing may be
    /// sent.
    pub fn is_ready(&self) -> bool {
        matches!(self.phase, Phase::Ready)
    }

    /// What another connection needs to continue this session.
    pub fn session(&self) -> Session {
        self.session
    }

    /// Queues a request and returns its xid. Nothing is written before [`Connection::flush`].
    pub fn send(&mut self, request: &Request<'_>) -> Xid {
        let xid = next_xid(&mut self.last_xid);
        put_request(&mut self.queued, xid, request);
        xid
    }

    /// Queues an `auth` request with scheme `digest` for `user:password`. The reply has [`Xid::AUTH`]. If the
    /// server refuses, it closes the connection after the reply.
    pub fn authenticate(&mut self, digest: &str) {
        let request = Request::Auth { scheme: Some("digest"), auth: Some(digest.as_bytes()) };
        put_request(&mut self.queued, Xid::AUTH, &request);
    }

    /// Queues a `setWatches2` request with a persistent watch on `path` and all nodes below it. The reply has
    /// [`Xid::SET_WATCHES`].
    pub fn watch_tree(&mut self, path: &str) {
        let mut encoded = Vec::new();
        put_string(&mut encoded, path);
        let watches = SetWatchesRequest {
            relative_zxid: self.session.last_zxid_seen,
            data: StrList::EMPTY,
            exist: StrList::EMPTY,
            child: StrList::EMPTY,
            persistent: StrList::EMPTY,
            recursive: StrList::from_encoded(1, &encoded),
        };
        put_request(&mut self.queued, Xid::SET_WATCHES, &Request::SetWatches2(watches));
    }

    /// Queues a ping. The reply has [`Xid::PING`] and comes in order with the other replies.
    pub fn ping(&mut self) {
        put_request(&mut self.queued, Xid::PING, &Request::Ping);
    }

    /// Writes the queued requests, in one system call if the socket accepts all of them. Call this again at
    /// the next event for the token to write the rest.
    pub fn flush(&mut self) -> Result<(), ClientError> {
        while self.written < self.queued.len() {
            match self.stream.write(&self.queued[self.written..]) {
                Ok(n) => self.written += n,
                Err(error) if would_block(&error) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.broken(error)),
            }
        }

        self.queued.clear();
        self.written = 0;
        Ok(())
    }

    /// Reads once, into `scratch`, and passes every complete reply or event to `each`, as header and body.
    /// Returns the number of bytes read.
    ///
    /// If it is less than the size of `scratch`, the socket is empty and another read would waste a system call. There
    /// is one exception: after an event with [`Event::is_read_closed`], read until 0 or an error. [`is_drained`]
    /// implements this rule. Replies before an error have been passed on.
    pub fn receive(
        &mut self,
        scratch: &mut [u8],
        mut each: impl FnMut(ReplyHeader, &[u8]),
    ) -> Result<usize, ClientError> {
        let size = match self.stream.read(scratch) {
            Ok(0) if matches!(self.phase, Phase::Handshake(_)) => {
                return Err(ClientError::HandshakeRejected { address: self.address });
            }
            Ok(0) => return Err(ClientError::Closed { address: self.address }),
            Ok(size) => size,
            Err(error) if would_block(&error) => return Ok(0),
            Err(error) => return Err(self.broken(error)),
        };

        let Connection { address, session, phase, frames, queued, .. } = self;
        let mut on_frame = |frame: &[u8]| {
            if !matches!(phase, Phase::Ready) {
                return phase.advance(*address, session, frame, queued);
            }
            let (header, body) = session.reply(*address, frame)?;
            each(header, body);
            Ok(())
        };

        let mut result = Ok(size);
        let fed = frames.feed(&scratch[..size], |frame| {
            if let Err(error) = on_frame(frame) {
                result = Err(error);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        if let Err(error) = fed {
            return Err(invalid_length(*address, error));
        }

        if matches!(phase, Phase::Ready) {
            frames.remove_limit();
        }
        result
    }

    fn broken(&self, source: io::Error) -> ClientError {
        let address = self.address;
        if !matches!(self.phase, Phase::Handshake(_)) {
            return ClientError::Broken { address, source };
        }

        match source.kind() {
            // The server accepted the connection and then closed it without a handshake reply.
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => ClientError::HandshakeRejected { address },
            _ => ClientError::Connect { address, source },
        }
    }
}

/// Returns true if the socket is empty after [`Connection::receive`] has read `size` bytes into a buffer of
/// `capacity` bytes because of `event`.
///
/// The poll is edge-triggered. A short read has emptied the socket, and bytes that come later cause a new
/// event. But the end of the stream may belong to the current event.
pub fn is_drained(event: &Event, size: usize, capacity: usize) -> bool {
    size == 0 || (size < capacity && !event.is_read_closed())
}

/// A socket that is not connected yet returns one or the other of these errors, depending on the call.
fn would_block(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected)
}

/// A client that sends a request and waits for the reply. `timeout` applies to each read and write on
/// the socket.
#[derive(Debug)]
pub struct BlockingClient {
    address: SocketAddr,
    stream: BufReader<Stream<TcpStream>>,
    session: Session,
    out: Vec<u8>,
    frame: Vec<u8>,
    last_xid: Xid,
    events: VecDeque<(EventType, String)>,
}

impl BlockingClient {
    /// Connects, and creates or continues `session`.
    pub fn connect(
        endpoint: impl Into<Endpoint>,
        session: Session,
        timeout: Duration,
    ) -> Result<BlockingClient, ClientError> {
        let endpoint = endpoint.into();
        let mut client = BlockingClient {
            address: endpoint.address,
            stream: BufReader::new(open(&endpoint, timeout)?),
            session,
            out: Vec::new(),
            frame: Vec::new(),
            last_xid: Xid(0),
            events: VecDeque::new(),
        };

        client.handshake(endpoint.login())?;
        Ok(client)
    }

    /// Opens or resumes the session, and then logs in if there is an `initiator`.
    fn handshake(&mut self, initiator: Option<Initiator>) -> Result<(), ClientError> {
        let handshake_error = |error| match error {
            ClientError::Closed { address } => ClientError::HandshakeRejected { address },
            // TLS has failed.
            ClientError::Broken { address, source } if source.kind() == ErrorKind::InvalidData => {
                ClientError::Connect { address, source }
            }
            other => other,
        };

        self.session.put_request(&mut self.out);
        self.write().map_err(handshake_error)?;
        self.read().map_err(handshake_error)?;

        let mut phase = Phase::Handshake(initiator);
        loop {
            phase.advance(self.address, &mut self.session, &self.frame, &mut self.out)?;
            if matches!(phase, Phase::Ready) {
                return Ok(());
            }
            self.write()?;
            self.read()?;
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// What another connection needs to continue this session, including the newest zxid seen.
    pub fn session(&self) -> Session {
        self.session
    }

    /// Sends a request and waits for the reply. Returns [`ClientError::Refused`] if the reply has an error code. The
    /// client can still be used then, but not after any other error.
    pub fn request(&mut self, request: &Request<'_>) -> Result<Response<'_>, ClientError> {
        let address = self.address;
        let op = request.op();
        let header = self.exchange(std::slice::from_ref(request), |_, _, _| {})?;
        if header.error != 0 {
            return Err(ClientError::Refused { address, op, code: header.error });
        }

        Response::decode(op, &mut Decoder::new(&self.frame[ReplyHeader::LEN..]))
            .map_err(|why| invalid_reply(address, why))
    }

    /// Sends all `requests` at once and passes each reply to `each`: the index of its request, its header and its body.
    /// An error code in a reply's header is not an error here.
    pub fn pipeline(
        &mut self,
        requests: &[Request<'_>],
        each: impl FnMut(usize, ReplyHeader, &[u8]),
    ) -> Result<(), ClientError> {
        self.exchange(requests, each).map(drop)
    }

    /// Returns the next watch event, or `None` if none comes within the client's `timeout`.
    pub fn wait_event(&mut self) -> Result<Option<(EventType, String)>, ClientError> {
        if self.events.is_empty() {
            // Wait for the first byte before reading a frame. Otherwise a timeout could stop in the middle of
            // a frame.
            match self.stream.fill_buf() {
                Ok(_) => {}
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => return Ok(None),
                Err(error) => return Err(ClientError::read(self.address, error)),
            }
            let header = self.reply()?;
            if header.xid != Xid::NOTIFICATION {
                return Err(self.unexpected(header.xid, "an event"));
            }
        }
        Ok(self.events.pop_front())
    }

    /// Closes the session and waits for the server's reply.
    pub fn close(mut self) -> Result<(), ClientError> {
        self.request(&Request::CloseSession).map(drop)
    }

    /// Sends `requests` and reads a reply for each. Returns the last reply's header; the whole reply is in
    /// `self.frame`.
    fn exchange(
        &mut self,
        requests: &[Request<'_>],
        mut each: impl FnMut(usize, ReplyHeader, &[u8]),
    ) -> Result<ReplyHeader, ClientError> {
        let first = self.last_xid;
        for request in requests {
            // The reply to a ping always has the xid of pings, whatever xid the request had. But it comes in
            // order.
            let xid = next_xid(&mut self.last_xid);
            put_request(&mut self.out, xid, request);
        }
        self.write()?;

        let mut last = ReplyHeader { xid: first, zxid: Zxid::ZERO, error: 0 };
        let mut sent_xid = first;
        for (index, request) in requests.iter().enumerate() {
            next_xid(&mut sent_xid);
            let expected = if request.op() == OpCode::Ping { Xid::PING } else { sent_xid };
            last = loop {
                let header = self.reply()?;
                if header.xid != Xid::NOTIFICATION {
                    break header;
                }
            };
            if last.xid != expected {
                return Err(self.unexpected(last.xid, &format!("xid {}", expected.0)));
            }
            each(index, last, &self.frame[ReplyHeader::LEN..]);
        }
        Ok(last)
    }

    fn unexpected(&self, xid: Xid, instead: &str) -> ClientError {
        ClientError::Protocol { address: self.address, why: format!("xid {} instead of {instead}", xid.0) }
    }

    /// Reads one reply or event into `self.frame`. An event is also added to `self.events`.
    fn reply(&mut self) -> Result<ReplyHeader, ClientError> {
        self.read()?;
        let (header, body) = self.session.reply(self.address, &self.frame)?;
        if header.xid == Xid::NOTIFICATION {
            let event =
                WatcherEvent::decode(&mut Decoder::new(body)).map_err(|why| invalid_reply(self.address, why))?;
            self.events.push_back((event.kind, event.path.to_owned()));
        }
        Ok(header)
    }

    fn write(&mut self) -> Result<(), ClientError> {
        let written = self.stream.get_mut().write_all(&self.out);
        self.out.clear();
        written.map_err(|source| ClientError::read(self.address, source))
    }

    fn read(&mut self) -> Result<(), ClientError> {
        let failed = |source| ClientError::read(self.address, source);
        let mut head = [0; 4];
        self.stream.read_exact(&mut head).map_err(failed)?;
        let len = i32::from_be_bytes(head);
        let Some(size) = usize::try_from(len).ok().filter(|size| *size <= REPLY_LIMIT) else {
            return Err(invalid_length(self.address, FrameError { len, limit: REPLY_LIMIT }));
        };

        self.frame.clear();
        // `take` instead of a buffer of `size` bytes: memory grows with the bytes received, not with the
        // claimed length.
        let read = (&mut self.stream).take(size as u64).read_to_end(&mut self.frame).map_err(failed)?;
        if read < size { Err(ClientError::Closed { address: self.address }) } else { Ok(()) }
    }
}

/// Sends a four-letter word (`srvr`, `mntr`, `ruok`, …), which a server answers without a session, and returns the
/// reply. For a word that is not whitelisted, the reply is a sentence that says so, not an error.
pub fn four_letter_word(endpoint: impl Into<Endpoint>, word: &str, timeout: Duration) -> Result<String, ClientError> {
    let endpoint = endpoint.into();
    let mut stream = open(&endpoint, timeout)?;
    let failed = |source| ClientError::read(endpoint.address, source);
    stream.write_all(word.as_bytes()).map_err(failed)?;

    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).map_err(failed)?;
    Ok(String::from_utf8_lossy(&reply).into_owned())
}

fn open(endpoint: &Endpoint, timeout: Duration) -> Result<Stream<TcpStream>, ClientError> {
    endpoint.open(timeout).map_err(|source| ClientError::Connect { address: endpoint.address, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 2181);

    #[test]
    fn xids_count_from_one_and_never_become_negative() {
        let mut last = Xid(0);
        assert_eq!((next_xid(&mut last), next_xid(&mut last)), (Xid(1), Xid(2)));
        last = Xid(i32::MAX);
        assert_eq!(next_xid(&mut last), Xid(1));
    }

    #[test]
    fn a_session_stores_what_the_server_granted_and_detects_expiry() {
        let mut session = Session::new(Duration::from_secs(10));
        let mut hello = Vec::new();
        session.put_request(&mut hello);
        assert_eq!(hello.len(), 49);
        let response =
            ConnectResponse { timeout_ms: 4_000, session_id: SessionId(5), password: [9; 16], read_only: None };
        session.store_grant(ADDRESS, &response.to_vec()).unwrap();
        assert_eq!((session.id, session.timeout_ms, session.password), (SessionId(5), 4_000, [9; 16]));
        let refused = session.store_grant(ADDRESS, &ConnectResponse::REFUSED.to_vec()).unwrap_err();
        assert_eq!(refused.kind(), "session_expired");
        assert_eq!(session.id, SessionId(5));
    }

    #[test]
    fn the_last_zxid_seen_never_goes_back() {
        let mut session = Session::new(Duration::from_secs(10));
        for (zxid, newest) in [(8, 8), (0, 8), (-1, 8), (9, 9)] {
            let header = ReplyHeader { xid: Xid(1), zxid: Zxid(zxid), error: 0 };
            assert_eq!(session.reply(ADDRESS, &header.to_vec()).unwrap(), (header, &[][..]));
            assert_eq!(session.last_zxid_seen, Zxid(newest));
        }
        assert_eq!(session.reply(ADDRESS, &[0; 15]).unwrap_err().kind(), "protocol");
    }

    #[test]
    fn errors_are_one_line_that_names_the_address() {
        let error = ClientError::Refused { address: ADDRESS, op: OpCode::Create, code: -110 };
        assert_eq!(error.to_string(), "127.0.0.1:2181: Create was refused: NodeExists (-110)");
        assert_eq!(error.code(), Some(ErrorCode::NodeExists));
        let turned_away = ClientError::HandshakeRejected { address: ADDRESS }.to_string();
        assert!(turned_away.starts_with("127.0.0.1:2181: "), "{turned_away}");
        assert!(!turned_away.contains("  "), "{turned_away}");
        assert!(resolve("no-port").unwrap_err().to_string().starts_with("no-port: no such host"));
        let alert = FrameError { len: 0x1503_0300, limit: REPLY_LIMIT };
        let expected = "127.0.0.1:2181: invalid reply: the server requires TLS on this port";
        assert_eq!(invalid_length(ADDRESS, alert).to_string(), expected);
        let response = FrameError { len: i32::from_be_bytes(*b"HTTP"), limit: REPLY_LIMIT };
        assert!(invalid_length(ADDRESS, response).to_string().contains("this port speaks HTTP"));
    }
}
