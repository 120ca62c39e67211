//! A session that outlives its connections. When one is lost, the session continues on the next host, with the same
//! credentials and watches.
//!
//! One caller at a time has requests in flight, and waits for their replies. It only queues the requests. A
//! thread (`io_thread`) does all work with the socket.
//!
//! **Invariants**: a caller that waits gets a reply or an error, also when the connection is lost. The status is
//! [`Status::Connected`] exactly while `connection` is ready.
//!
//! **Not here**: what a request is for ([`super::remote`]).

#![expect(
    clippy::disallowed_methods,
    reason = "waiting with a time limit needs a clock, and the session its own thread"
)]

pub mod event;
mod io_thread;
pub mod watches;

use super::error::Error;
use corral_net::ClientSecurity;
use corral_net::client::{Connection, Session, endpoints, four_letter_word};
use corral_proto::response::Response;
use corral_proto::{Decoder, OpCode, Request, Xid};
use crossbeam::channel::Sender;
use event::Event;
use io_thread::IoThread;
use mio::{Poll, Waker};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use watches::Watches;

/// How long [`LiveSession::close`] waits for the server's reply.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the session has a connection. The names are those in ZooKeeper's prompt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Looking for a server.
    Connecting,
    /// Requests can be sent.
    Connected,
    /// The session has expired or was closed. It never has a connection again.
    Closed,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Status::Connecting => "CONNECTING",
            Status::Connected => "CONNECTED",
            Status::Closed => "CLOSED",
        })
    }
}

#[derive(Clone, Debug)]
pub struct Target {
    /// Hosts with their ports. They are tried in this order.
    pub hosts: Vec<String>,
    /// TLS, and as whom to log in.
    pub security: ClientSecurity,
    pub timeout: Duration,
    /// Whether a read-only server is good enough.
    pub read_only: bool,
    /// The path below which all paths of the user are. Empty, or without a slash at its end.
    pub root: String,
}

/// The path that the user knows, for one that the server knows.
pub(crate) fn without_root<'a>(root: &str, path: &'a str) -> &'a str {
    match path.strip_prefix(root) {
        Some("") => "/",
        Some(rest) if rest.starts_with('/') => rest,
        _ => path,
    }
}

/// The reply to a request that the server has not refused.
#[derive(Debug)]
pub struct Reply {
    op: OpCode,
    body: Vec<u8>,
}

impl Reply {
    /// The content of the reply. Its variant follows from the operation of the request.
    pub fn decode(&self) -> Result<Response<'_>, Error> {
        Response::decode(self.op, &mut Decoder::new(&self.body))
            .map_err(|why| Error::failed(format!("the server sent an invalid reply: {why}")))
    }
}

/// The session. Dropping it closes it.
pub struct LiveSession {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    target: Target,
}

struct Shared {
    state: Mutex<State>,
    /// Notified when the status, the reply or the number of rounds has changed.
    changed: Condvar,
    waker: Waker,
}

struct State {
    status: Status,
    connection: Option<Connection>,
    /// The requests whose caller waits, in order.
    pending: VecDeque<Xid>,
    /// The replies to those before them, as error code and body, or why there will be none.
    replies: Vec<Result<(i32, Vec<u8>), String>>,
    watches: Watches,
    credentials: Vec<(String, Vec<u8>)>,
    /// How often all hosts were tried in vain.
    rounds: u64,
    /// Why they did not answer in the last round.
    failures: String,
}

impl LiveSession {
    /// Starts to connect. Events go to `events`. If that is full, they are counted and lost.
    pub fn start(target: Target, events: Sender<Event>) -> io::Result<LiveSession> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), io_thread::WAKE)?;
        let state = State {
            status: Status::Connecting,
            connection: None,
            pending: VecDeque::new(),
            replies: Vec::new(),
            watches: Watches::default(),
            credentials: Vec::new(),
            rounds: 0,
            failures: String::new(),
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new(), waker });

        let io_thread = IoThread::new(Arc::clone(&shared), poll, target.clone(), events);
        let thread = std::thread::Builder::new().name("session".to_owned()).spawn(|| io_thread.run())?;
        Ok(LiveSession { shared, thread: Some(thread), target })
    }

    /// The reply of the session's server to a four-letter word. `None` if there is none.
    pub fn four_letter_word(&self, word: &str) -> Option<String> {
        let (_, address) = self.connection()?;
        let mut all = self.target.hosts.iter().filter_map(|host| endpoints(host, &self.target.security).ok()).flatten();
        four_letter_word(all.find(|endpoint| endpoint.address == address)?, word, self.target.timeout).ok()
    }

    pub fn status(&self) -> Status {
        self.shared.state.lock().status
    }

    /// Reads or changes the list of watches to set again on the next connection.
    pub fn watches<T>(&self, work: impl FnOnce(&mut Watches) -> T) -> T {
        work(&mut self.shared.state.lock().watches)
    }

    /// The session and the address of its server, while it has one.
    pub fn connection(&self) -> Option<(Session, SocketAddr)> {
        let state = self.shared.state.lock();
        if state.status != Status::Connected {
            return None;
        }
        let connection = state.connection.as_ref()?;
        Some((connection.session(), connection.address()))
    }

    /// Waits for a connection. Without a `limit` it gives up when all hosts were tried in vain.
    pub(crate) fn wait_connected(&self, limit: Option<Duration>) -> Result<(), Error> {
        self.connected(limit).map(drop)
    }

    /// Sends a request, after waiting for a connection if necessary, and waits for the reply. `path` is for the error.
    pub fn request(&self, request: &Request<'_>, path: &str) -> Result<Reply, Error> {
        self.pipeline(&[(*request, path)])?.pop().expect("each request has a result")
    }

    /// The same for several requests, which are in flight together. Returns a result for each.
    pub fn pipeline(&self, requests: &[(Request<'_>, &str)]) -> Result<Vec<Result<Reply, Error>>, Error> {
        let mut state = self.connected(None)?;
        self.send(&mut state, requests.iter().map(|(request, _)| request));
        self.shared.changed.wait_while(&mut state, |state| !state.pending.is_empty());

        let results = state.replies.drain(..).zip(requests).map(|(reply, (request, path))| match reply {
            Ok((0, body)) => Ok(Reply { op: request.op(), body }),
            Ok((code, _)) => Err(Error::Refused { code, path: (*path).to_owned() }),
            Err(why) => Err(Error::Unavailable(format!("{why}; the server may have carried out the request"))),
        });
        Ok(results.collect())
    }

    /// Proves an identity to the server, now and on later connections.
    pub fn authenticate(&self, scheme: &str, auth: &[u8]) -> Result<(), Error> {
        self.request(&Request::Auth { scheme: Some(scheme), auth: Some(auth) }, "")?;
        self.shared.state.lock().credentials.push((scheme.to_owned(), auth.to_vec()));
        Ok(())
    }

    /// Ends the session, so that the server deletes its ephemeral nodes at once.
    pub fn close(&self) {
        let mut state = self.shared.state.lock();
        let was_connected = state.status == Status::Connected;
        state.status = Status::Closed;

        if was_connected {
            self.send(&mut state, [&Request::CloseSession]);
            self.shared.changed.wait_while_for(&mut state, |state| !state.pending.is_empty(), CLOSE_TIMEOUT);
            state.pending.clear();
        }

        drop(state);
        self.wake();
    }

    fn send<'a>(&self, state: &mut State, requests: impl IntoIterator<Item = &'a Request<'a>>) {
        let connection = state.connection.as_mut().expect("a connected session has a connection");
        state.pending = requests.into_iter().map(|request| connection.send(request)).collect();
        state.replies.clear();
        self.wake();
    }

    fn wake(&self) {
        self.shared.waker.wake().expect("cannot write to the eventfd of the wake-up");
    }

    fn connected(&self, limit: Option<Duration>) -> Result<MutexGuard<'_, State>, Error> {
        let deadline = limit.map(|limit| Instant::now() + limit);
        let mut state = self.shared.state.lock();
        let round = state.rounds;

        loop {
            match state.status {
                Status::Connected => return Ok(state),
                Status::Closed => {
                    return Err(Error::Unavailable("Not connected (connect starts a new session)".to_owned()));
                }
                Status::Connecting => {}
            }

            let timed_out = match deadline {
                None if state.rounds > round => true,
                None => {
                    self.shared.changed.wait(&mut state);
                    false
                }
                Some(deadline) => self.shared.changed.wait_until(&mut state, deadline).timed_out(),
            };
            if timed_out && state.status == Status::Connecting {
                let why = if state.failures.is_empty() { "no server has answered yet" } else { &state.failures };
                return Err(Error::Unavailable(why.to_owned()));
            }
        }
    }
}

impl Drop for LiveSession {
    fn drop(&mut self) {
        self.close();
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join) {
            std::panic::resume_unwind(panic);
        }
    }
}
