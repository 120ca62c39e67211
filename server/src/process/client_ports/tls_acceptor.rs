//! The threads that accept TLS clients and perform their handshakes.
//!
//! A handshake takes about a millisecond of CPU time. On a core thread it would delay the requests of all that core's
//! clients, so it runs here. The connection is then handed to a core, which serves it like any other. On a port that
//! accepts both TLS and plaintext, the first bytes tell them apart.
//!
//! **Invariants**: a misbehaving or silent client costs the others no more than one handshake slot for a short time.
//! The number of pending handshakes is bounded; when all slots are taken, the oldest handshake is aborted and new
//! clients wait. Each handshake has a deadline. A client's certificate is verified before its first request.
//!
//! **Not here**: whose certificates are accepted ([`corral_net::tls`]), limits on connections
//! ([`crate::process::state::arrivals`]).

use crate::auth::certificates::Certificates;
use crate::os::spawn;
use crate::process::state::DRAIN;
use crate::process::state::arrivals::Arrival;
use crate::process::state::tls_state::TlsState;
use crate::process::state::{ServerState, WAKE_UP};
use corral_machine::requests::identity::Identities;
use corral_net::WakeUp;
use corral_net::listener::Listener;
use corral_net::tls::{Certificate, ServerOptions, Stream, begins_tls};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use slab::Slab;
use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

/// The listening sockets have this token, and pending connections have lower ones.
const LISTENER: Token = Token(usize::MAX - 1);
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// When a core has no capacity for a new connection, the handover is retried after this time.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// If all slots are taken, a pending connection keeps its slot for at least this long.
const EVICTION_GRACE: Duration = Duration::from_secs(1);
/// Upper bound for the reads with which the rest of a refused client's bytes is discarded at once.
const DISCARDED_READS: usize = 16;

pub(crate) struct TlsAcceptor {
    poll: Poll,
    wake_up: Arc<WakeUp>,
    /// The flag says that clients without TLS may come, too.
    listeners: Vec<(Listener, bool)>,
    /// There may be clients at a listener.
    has_waiting: bool,
    /// A client for which there is no slot yet.
    next: Option<Accepted>,
    pending: Slab<PendingConn>,
    max_pending: usize,
    /// Clients whose core has no capacity for them yet.
    completed: Vec<Arrival>,
    last_timeout_check: Duration,
}

/// A connection that has been accepted, and has no handshake slot yet.
struct Accepted {
    stream: TcpStream,
    remote: SocketAddr,
    /// Its port also serves clients without TLS.
    may_be_plain: bool,
}

/// A client whose handshake is not over.
struct PendingConn {
    /// `None` only while it changes.
    stream: Option<Stream<TcpStream>>,
    remote: SocketAddr,
    since: Duration,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    /// It has sent nothing yet. On a port for both kinds of clients, its first bytes will tell what it is.
    Silent { may_be_plain: bool },
    /// The handshake is in progress. The flag says that its first bytes were those of TLS.
    Handshaking(bool),
    /// It is refused. It may read why until this time.
    Refused(Duration),
}

impl PendingConn {
    /// Carries the handshake on. After success the client can be served. Returns [`ErrorKind::WouldBlock`] if the
    /// client has to go on first, and [`ErrorKind::UnexpectedEof`] if it has left without a word.
    fn proceed(&mut self, certificates: &Certificates<ServerOptions>) -> io::Result<()> {
        if let State::Silent { may_be_plain } = self.state
            && let Some(Stream::Plain(socket)) = &self.stream
        {
            let mut start = [0; 5];
            let len = socket.peek(&mut start)?;
            if len == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }

            let is_tls = begins_tls(&start[..len]);
            match is_tls {
                None if may_be_plain => return Err(ErrorKind::WouldBlock.into()),
                Some(false) if may_be_plain => return Ok(()),
                _ => {}
            }

            self.state = State::Handshaking(is_tls != Some(false));
            if let Some(Stream::Plain(socket)) = self.stream.take() {
                self.stream = Some(Stream::server(socket, certificates.config())?);
            }
        }

        self.stream.as_mut().expect("it was put back").handshake()
    }

    /// What the connection says about the client.
    fn identities(&self, shared: &ServerState) -> Result<Identities, &'static str> {
        let identities = Identities::from_address(self.remote.ip());
        let Some(certificate) = self.stream.as_ref().and_then(Stream::certificate) else { return Ok(identities) };
        let subject = Certificate::parse(certificate).ok_or("its certificate cannot be read")?.subject;
        shared.config.access.certify(&identities, &subject).ok_or("the subject of its certificate is too long")
    }
}

impl TlsAcceptor {
    /// Prepares a thread that accepts clients at these `listeners`.
    pub(crate) fn new(mut listeners: Vec<(Listener, bool)>, max_pending: usize) -> Result<TlsAcceptor, String> {
        let failed = |error: io::Error| format!("cannot poll the client listener for TLS: {error}");
        let poll = Poll::new().map_err(failed)?;
        for (listener, _) in &mut listeners {
            poll.registry().register(listener, LISTENER, Interest::READABLE).map_err(failed)?;
        }

        let wake_up = Arc::new(WakeUp::new(poll.registry(), WAKE_UP).map_err(failed)?);
        Ok(TlsAcceptor {
            poll,
            wake_up,
            listeners,
            has_waiting: false,
            next: None,
            pending: Slab::new(),
            max_pending,
            completed: Vec::new(),
            last_timeout_check: Duration::ZERO,
        })
    }

    pub(crate) fn wake_up(&self) -> Arc<WakeUp> {
        self.wake_up.clone()
    }

    /// Starts the thread. It ends when the server stops.
    pub(crate) fn start(mut self, index: usize, shared: Arc<ServerState>) -> Result<JoinHandle<()>, String> {
        spawn(&format!("tls-{index}"), move || {
            let tls = shared.tls.as_ref().expect("there are such threads only with TLS");
            if let Err(error) = self.run(index, &shared, tls) {
                shared.fail(format!("cannot poll for TLS clients: {error}"));
            }
        })
    }

    fn run(&mut self, index: usize, shared: &ServerState, tls: &TlsState) -> io::Result<()> {
        let mut events = Events::with_capacity(1024);
        while !shared.stopping() {
            self.wake_up.about_to_sleep();
            let timeout = if shared.stopping() || !tls.new_listeners[index].is_empty() {
                Some(Duration::ZERO)
            } else if !self.completed.is_empty() {
                Some(RETRY_INTERVAL)
            } else if self.has_waiting || !self.pending.is_empty() {
                Some(TIMEOUT_CHECK_INTERVAL)
            } else {
                None
            };
            let polled = self.poll.poll(&mut events, timeout);
            self.wake_up.awake();
            if let Err(error) = polled
                && error.kind() != ErrorKind::Interrupted
            {
                return Err(error);
            }

            let now = shared.uptime();
            for event in &events {
                match event.token() {
                    WAKE_UP => {}
                    LISTENER => self.has_waiting = true,
                    Token(slot) => self.proceed(slot, shared, tls, now),
                }
            }

            if now >= self.last_timeout_check + TIMEOUT_CHECK_INTERVAL {
                self.last_timeout_check = now;
                self.close_late(shared, tls, now);
            }
            self.accept(shared, tls, now);
            self.replace_listeners(index, tls)?;
            self.hand_over(shared);
        }
        Ok(())
    }

    /// Takes over the listeners that a reconfiguration has opened for this thread.
    fn replace_listeners(&mut self, index: usize, tls: &TlsState) -> io::Result<()> {
        while let Some((listener, takes_plain)) = tls.new_listeners[index].pop() {
            self.listeners.retain(|(_, other)| *other != takes_plain);
            if let Some(mut listener) = listener {
                self.poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
                self.listeners.push((listener, takes_plain));
            }
        }
        Ok(())
    }

    fn accept(&mut self, shared: &ServerState, tls: &TlsState, now: Duration) {
        while let Some(next) = self.next.take().or_else(|| self.next_client(shared, tls)) {
            if self.pending.len() + self.completed.len() >= self.max_pending && !self.evict_oldest(shared, tls, now) {
                self.next = Some(next);
                return;
            }

            let remote = next.remote;
            if let Err(error) = self.register(next, tls, now) {
                tracing::warn!("cannot begin a TLS handshake with {remote}: {error}");
                shared.release_connection(remote.ip());
            }
        }
    }

    /// The next client at the listeners. `None` if none waits there.
    fn next_client(&mut self, shared: &ServerState, tls: &TlsState) -> Option<Accepted> {
        if !self.has_waiting {
            return None;
        }

        let mut listeners = self.listeners.iter();
        let mut next = listeners.next();
        while let Some((listener, may_be_plain)) = next {
            match listener.accept() {
                Ok((_, remote)) if shared.is_full(remote) || !shared.count(remote.ip()) => {
                    tls.stats.refused.fetch_add(1, Ordering::Relaxed);
                }
                Ok((stream, remote)) => return Some(Accepted { stream, remote, may_be_plain: *may_be_plain }),
                Err(error) if error.kind() == ErrorKind::WouldBlock => next = listeners.next(),
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(error) => {
                    // Usually there are no free descriptors. The next look tries again.
                    tracing::warn!("cannot accept a connection: {error}");
                    return None;
                }
            }
        }

        self.has_waiting = false;
        None
    }

    fn register(&mut self, accepted: Accepted, tls: &TlsState, now: Duration) -> io::Result<()> {
        let Accepted { mut stream, remote, may_be_plain } = accepted;
        let _ = stream.set_nodelay(true);
        let entry = self.pending.vacant_entry();
        let both = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, Token(entry.key()), both)?;

        let state = State::Silent { may_be_plain };
        entry.insert(PendingConn { stream: Some(Stream::Plain(stream)), remote, since: now, state });
        tls.stats.in_progress.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Aborts the oldest handshake, unless it is new. Returns whether a slot is free now.
    fn evict_oldest(&mut self, shared: &ServerState, tls: &TlsState, now: Duration) -> bool {
        let oldest = self.pending.iter().min_by_key(|(_, conn)| conn.since);
        let Some((slot, conn)) = oldest else { return false };
        if now < conn.since + EVICTION_GRACE {
            return false;
        }

        tls.stats.aborted.fetch_add(1, Ordering::Relaxed);
        self.abort(slot, shared, tls, "too many handshakes are pending");
        true
    }

    /// Carries a handshake on. If it is over, the client leaves for a core.
    fn proceed(&mut self, slot: usize, shared: &ServerState, tls: &TlsState, now: Duration) {
        let Some(conn) = self.pending.get_mut(slot) else { return };
        if let State::Refused(_) = conn.state {
            if has_disconnected(conn) {
                self.remove(slot, shared, tls);
            }
            return;
        }

        let outcome = conn.proceed(&tls.certificates).map(|()| conn.identities(shared));
        let why = match outcome {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            // Somebody has only looked whether the port is open.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return self.remove(slot, shared, tls),
            Ok(Ok(identities)) => {
                let PendingConn { stream, remote, .. } = self.take(slot, tls);
                let stream = stream.expect("the handshake is over");
                self.completed.push(Arrival { stream, remote, identities, is_counted: true });
                return;
            }
            Ok(Err(why)) => why.to_owned(),
            Err(error) => error.to_string(),
        };
        self.refuse(slot, shared, tls, &why, now);
    }

    /// Logs a failed handshake, and begins to close its connection.
    fn refuse(&mut self, slot: usize, shared: &ServerState, tls: &TlsState, why: &str, now: Duration) {
        let conn = &mut self.pending[slot];
        let remote = conn.remote;
        match conn.state {
            // Port scanners and health checks would use up the log's rate limit.
            State::Handshaking(true) => tracing::warn!("the TLS handshake with {remote} has failed: {why}"),
            _ => tracing::debug!("the TLS handshake with {remote} has failed: {why}"),
        }
        tls.stats.failed.fetch_add(1, Ordering::Relaxed);

        let Some(stream) = &mut conn.stream else { return self.remove(slot, shared, tls) };
        // With unread bytes, the kernel would send a reset, and the client could not read why it is refused.
        stream.say_goodbye();
        let _ = stream.socket().shutdown(Shutdown::Write);
        conn.state = State::Refused(now + DRAIN);
        if has_disconnected(conn) {
            self.remove(slot, shared, tls);
        }
    }

    /// Closes the connections of clients that have taken too long.
    fn close_late(&mut self, shared: &ServerState, tls: &TlsState, now: Duration) {
        let timeout = Duration::from_millis(shared.config.sessionless_cnxn_timeout_ms.into());
        for slot in 0..self.pending.capacity() {
            match self.pending.get(slot) {
                Some(PendingConn { state: State::Refused(until), .. }) if now >= *until => {
                    self.remove(slot, shared, tls)
                }
                Some(PendingConn { since, state: State::Silent { .. } | State::Handshaking(_), .. })
                    if now >= *since + timeout =>
                {
                    tls.stats.failed.fetch_add(1, Ordering::Relaxed);
                    self.abort(slot, shared, tls, "it timed out");
                }
                _ => {}
            }
        }
    }

    fn abort(&mut self, slot: usize, shared: &ServerState, tls: &TlsState, why: &str) {
        tracing::debug!("the TLS handshake with {} was aborted: {why}", self.pending[slot].remote);
        self.remove(slot, shared, tls);
    }

    fn remove(&mut self, slot: usize, shared: &ServerState, tls: &TlsState) {
        let conn = self.take(slot, tls);
        shared.release_connection(conn.remote.ip());
    }

    fn take(&mut self, slot: usize, tls: &TlsState) -> PendingConn {
        let mut conn = self.pending.remove(slot);
        if let Some(stream) = &mut conn.stream {
            let _ = self.poll.registry().deregister(stream.socket_mut());
        }
        tls.stats.in_progress.fetch_sub(1, Ordering::Relaxed);
        conn
    }

    /// Passes clients on to the cores.
    fn hand_over(&mut self, shared: &ServerState) {
        while let Some(arrival) = self.completed.pop() {
            let core = shared.choose_core();
            let handed_over = shared.cores[core].handed_over.push(arrival);
            shared.cores[core].wake_up.wake();
            if let Err(arrival) = handed_over {
                self.completed.push(arrival);
                return;
            }
        }
    }
}

/// Discards what a refused client sends, up to a bound. Returns true if it has closed the connection.
fn has_disconnected(conn: &PendingConn) -> bool {
    let Some(stream) = &conn.stream else { return true };
    let mut socket = stream.socket();
    for _ in 0..DISCARDED_READS {
        match socket.read(&mut [0; 4096]) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() != ErrorKind::WouldBlock,
        }
    }
    false
}
