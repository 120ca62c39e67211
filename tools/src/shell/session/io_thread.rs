//! The thread behind a session: connects to one host after the other, sends pings, and passes on replies and events.
//!
//! **Not here**: who waits for a reply ([`super::LiveSession`]).

use super::event::Event;
use super::{Shared, State, Status, Target, without_root};
use corral_net::Endpoint;
use corral_net::client::{ClientError, Connection, Session, endpoints, is_drained};
use corral_proto::{Decoder, ErrorCode, Request, SessionId, WatcherEvent, Xid};
use crossbeam::channel::Sender;
use mio::{Events, Poll, Token};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The token of the wake-up for new requests.
pub(super) const WAKE: Token = Token(0);
const SOCKET: Token = Token(1);
/// The shortest time between two rounds, and between two connections that the server accepts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const READ_SIZE: usize = 64 << 10;

pub(super) struct IoThread {
    shared: Arc<Shared>,
    poll: Poll,
    target: Target,
    /// What the next connection needs to continue the session.
    session: Session,
    events: Sender<Event>,
    /// Number of events that were dropped because the channel was full.
    lost: u64,
}

impl IoThread {
    pub(super) fn new(shared: Arc<Shared>, poll: Poll, target: Target, events: Sender<Event>) -> IoThread {
        let session = Session { read_only: target.read_only, ..Session::new(target.timeout) };
        IoThread { shared, poll, target, session, events, lost: 0 }
    }

    /// Runs until the session is closed or has expired.
    pub(super) fn run(mut self) {
        let hosts = self.target.hosts.clone();
        let mut failures = Vec::new();
        for host in hosts.iter().cycle() {
            let started = Instant::now();
            let failure = self.try_host(host);
            let was_connected = failure.is_none();
            failures.extend(failure);
            let is_round = failures.len() == hosts.len();

            let mut state = self.shared.state.lock();
            if state.status == Status::Closed {
                return;
            }
            if is_round {
                state.failures = failures.join("; ");
                state.rounds += 1;
                self.shared.changed.notify_all();
            }
            drop(state);

            if was_connected || is_round {
                failures.clear();
                self.pause(started + RETRY_DELAY);
            }
        }
    }

    /// Sleeps until `end` or until the session is closed.
    fn pause(&mut self, end: Instant) {
        let mut ready = Events::with_capacity(1);
        while let Some(left) = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
            && self.shared.state.lock().status != Status::Closed
        {
            // After an error there is nothing to wait for, and the next connection reports it.
            let _ = self.poll.poll(&mut ready, Some(left));
        }
    }

    /// Serves the session on the first address of `host` that answers, until that connection ends. If none answers,
    /// returns why.
    fn try_host(&mut self, host: &str) -> Option<String> {
        let endpoints = match endpoints(host, &self.target.security) {
            Ok(endpoints) => endpoints,
            Err(error) => return Some(error.to_string()),
        };

        let mut failure = None;
        for endpoint in endpoints {
            let error = self.serve(endpoint);
            if self.disconnect(&error) {
                return None;
            }
            failure = Some(error.to_string());
        }
        failure
    }

    /// Drops the connection. Returns true if it has served the session, or if the session is over.
    fn disconnect(&mut self, error: &ClientError) -> bool {
        let shared = Arc::clone(&self.shared);
        let mut state = shared.state.lock();
        let connection = state.connection.take();
        if let Some(connection) = &connection {
            // The server may have granted the session and then refused the login.
            self.session = connection.session();
        }
        let connection = connection.filter(Connection::is_ready);

        while state.pending.pop_front().is_some() {
            state.replies.push(Err(error.to_string()));
        }
        if let ClientError::SessionExpired { .. } = error {
            state.status = Status::Closed;
            self.emit(Event::Session("Expired"));
        } else if state.status == Status::Connected {
            state.status = Status::Connecting;
            self.emit(Event::Session("Disconnected"));
        }

        shared.changed.notify_all();
        connection.is_some() || state.status == Status::Closed
    }

    /// Serves the session on one connection until that ends.
    fn serve(&mut self, endpoint: Endpoint) -> ClientError {
        let address = endpoint.address;
        let connection = match Connection::start(self.poll.registry(), SOCKET, endpoint, self.session) {
            Ok(connection) => connection,
            Err(error) => return error,
        };
        self.shared.state.lock().connection = Some(connection);

        let mut ready = Events::with_capacity(8);
        let mut scratch = vec![0; READ_SIZE];
        let mut last_received = Instant::now();
        let mut last_ping = Instant::now();
        let mut limits = Limits::of_handshake(&self.target);
        loop {
            let now = Instant::now();
            let deadline = (last_received + limits.read_timeout).min(last_ping + limits.ping_interval);
            if let Err(source) = self.poll.poll(&mut ready, Some(deadline.saturating_duration_since(now)))
                && source.kind() != ErrorKind::Interrupted
            {
                return ClientError::Broken { address, source };
            }

            let shared = Arc::clone(&self.shared);
            let mut state = shared.state.lock();
            // The last request tells the server to end the session.
            if state.status == Status::Closed && state.pending.is_empty() {
                return ClientError::Closed { address };
            }

            let now = Instant::now();
            for event in ready.iter().filter(|event| event.token() == SOCKET) {
                let was_ready = state.status == Status::Connected;
                loop {
                    match self.receive(&mut state, &mut scratch) {
                        Ok(size) if is_drained(event, size, READ_SIZE) => break,
                        Ok(_) => {}
                        Err(error) => return error,
                    }
                }
                last_received = now;
                if !was_ready && state.status == Status::Connected {
                    limits = Limits::of_session(state.connection.as_ref().map_or(self.session, Connection::session));
                }
            }

            let Some(connection) = &mut state.connection else { return ClientError::Closed { address } };
            if now >= last_received + limits.read_timeout {
                return ClientError::TimedOut { address };
            }
            if now >= last_ping + limits.ping_interval {
                connection.ping();
                last_ping = now;
            }
            if let Err(error) = connection.flush() {
                return error;
            }
            shared.changed.notify_all();
        }
    }

    /// Reads once from the socket.
    fn receive(&mut self, state: &mut State, scratch: &mut [u8]) -> Result<usize, ClientError> {
        let State { status, connection: Some(connection), pending, replies, watches, credentials, rounds, .. } = state
        else {
            unreachable!("only this thread takes the connection away");
        };

        let size = connection.receive(scratch, |header, body| {
            if header.xid == Xid::NOTIFICATION {
                if let Ok(event) = WatcherEvent::decode(&mut Decoder::new(body)) {
                    watches.fire(event.kind, event.path);
                    let path = without_root(&self.target.root, event.path).to_owned();
                    self.emit(Event::Watch { kind: format!("{:?}", event.kind), path, zxid: header.zxid.0 });
                }
            } else if pending.pop_front_if(|xid| *xid == header.xid).is_some() {
                replies.push(Ok((header.error, body.to_vec())));
            } else if header.error == ErrorCode::AuthFailed.code() {
                // The server accepted these credentials before. It closes this connection, and would close the next.
                credentials.clear();
                self.emit(Event::Session("AuthFailed"));
            }
        })?;

        if *status == Status::Connecting && connection.is_ready() {
            for (scheme, auth) in &*credentials {
                connection.send(&Request::Auth { scheme: Some(scheme), auth: Some(auth) });
            }
            let seen = connection.session().last_zxid_seen;
            watches.set_again(seen, |request| _ = connection.send(&Request::SetWatches2(request)));

            *status = Status::Connected;
            // A server that answers at once is no news.
            if self.session.id != SessionId::NONE || *rounds > 0 {
                self.emit(Event::Session("SyncConnected"));
            }
        }
        Ok(size)
    }

    fn emit(&mut self, event: Event) {
        if self.lost > 0 && self.events.try_send(Event::Lost(self.lost)).is_ok() {
            self.lost = 0;
        }
        if self.events.try_send(event).is_err() {
            self.lost += 1;
        }
    }
}

/// When to send a ping, and when to give up a connection.
struct Limits {
    /// The longest time without a byte from the server.
    read_timeout: Duration,
    ping_interval: Duration,
}

impl Limits {
    /// All hosts can be tried within the session timeout.
    fn of_handshake(target: &Target) -> Limits {
        Limits { read_timeout: target.timeout / target.hosts.len() as u32, ping_interval: target.timeout }
    }

    /// A third of the session timeout remains to find another server.
    fn of_session(session: Session) -> Limits {
        let timeout = Duration::from_millis(session.timeout_ms.max(0) as u64);
        Limits { read_timeout: timeout * 2 / 3, ping_interval: timeout / 3 }
    }
}
