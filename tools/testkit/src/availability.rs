//! Clients that measure the availability of an ensemble by recording when their requests succeed.
//!
//! Each server has a client of its own, which opens a new session after any error. A gap in the record therefore means
//! that no server was available, and does not depend on how a client library chooses its next server.
//!
//! A [`SessionKeeper`] does the opposite: it moves one session among the servers, and counts how often that expires.
//!
//! **Not here**: clients that check what they read ([`crate::writers`]), or generate load ([`crate::load`]).

use crate::create;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_proto::Zxid;
use corral_proto::request::{PathWatch, Request};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The pause after each request or failed connection attempt, and so the resolution of the measurement.
const INTERVAL: Duration = Duration::from_millis(50);
/// This is short because ZooKeeper may never answer on a connection that it accepts while it starts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const SESSION_TIMEOUT: Duration = Duration::from_secs(60);
const KEPT_SESSION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Each request creates a new child of the root.
    Writes,
    /// Each request reads the root, in a session that accepts a read-only server.
    Reads,
}

#[derive(Clone, Debug)]
pub struct Success {
    pub server: SocketAddr,
    pub path: String,
    pub sent: Instant,
    pub acknowledged: Instant,
}

/// An established connection that ended because a request failed.
#[derive(Clone, Debug)]
pub struct LostConnection {
    pub server: SocketAddr,
    /// When the client began to connect.
    pub opened: Instant,
    /// When the client noticed the loss.
    pub lost: Instant,
}

/// The running clients. They stop when this is dropped.
pub struct Monitor {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    successes: Mutex<Vec<Success>>,
    lost_connections: Mutex<Vec<LostConnection>>,
}

impl Monitor {
    /// Starts a client for each server. The servers need not run yet.
    pub fn start(servers: &[SocketAddr], workload: Workload) -> Monitor {
        let shared = Arc::new(Shared::default());
        let mut threads = Vec::new();
        for &server in servers {
            let shared = Arc::clone(&shared);
            threads.push(thread::spawn(move || {
                while run_session(server, workload, &shared).is_err() && !shared.stop.load(Ordering::Relaxed) {
                    thread::sleep(INTERVAL);
                }
            }));
        }

        Monitor { shared, threads }
    }

    /// The successful requests so far, in the order of their acknowledgement.
    pub fn successes(&self) -> Vec<Success> {
        self.shared.successes.lock().clone()
    }

    pub fn lost_connections(&self) -> Vec<LostConnection> {
        self.shared.lost_connections.lock().clone()
    }

    pub fn count(&self, predicate: impl Fn(&Success) -> bool) -> usize {
        self.shared.successes.lock().iter().filter(|success| predicate(success)).count()
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("the clients do not panic");
        }
    }
}

/// Opens a session, uses it, and records the loss of its connection.
fn run_session(server: SocketAddr, workload: Workload, shared: &Shared) -> Result<(), ClientError> {
    let session = Session { read_only: workload == Workload::Reads, ..Session::new(SESSION_TIMEOUT) };
    let opened = Instant::now();
    let client = BlockingClient::connect(server, session, REQUEST_TIMEOUT)?;

    let result = send_requests(client, workload, shared);
    if result.is_err() {
        shared.lost_connections.lock().push(LostConnection { server, opened, lost: Instant::now() });
    }
    result
}

/// Sends requests until one fails, or the monitor stops.
fn send_requests(mut client: BlockingClient, workload: Workload, shared: &Shared) -> Result<(), ClientError> {
    // All monitors share the counter, so that a node from another ensemble cannot hide a lost write.
    static NEXT_NODE: AtomicU64 = AtomicU64::new(0);

    let server = client.address();
    while !shared.stop.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let path = match workload {
            Workload::Writes => {
                let path = format!("/write-{}", NEXT_NODE.fetch_add(1, Ordering::Relaxed));
                create(&mut client, &path, b"")?;
                path
            }
            Workload::Reads => {
                client.request(&Request::GetData(PathWatch { path: "/", watch: false }))?;
                "/".to_owned()
            }
        };

        shared.successes.lock().push(Success { server, path, sent, acknowledged: Instant::now() });
        thread::sleep(INTERVAL);
    }

    Ok(())
}

/// A client that resumes its session on the next server after any error. It stops when this is dropped.
pub struct SessionKeeper {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<usize>>,
}

impl SessionKeeper {
    /// The servers need not run yet.
    pub fn start(servers: Vec<SocketAddr>) -> SessionKeeper {
        let stop = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&stop);
        SessionKeeper { stop, thread: Some(thread::spawn(move || keep_session(&servers, &flag))) }
    }

    /// Stops the client, and returns the number of its sessions that have expired.
    pub fn finish(mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().expect("only this takes the thread").join().expect("the client does not panic")
    }
}

impl Drop for SessionKeeper {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn keep_session(servers: &[SocketAddr], stop: &AtomicBool) -> usize {
    let mut session = Session::new(KEPT_SESSION_TIMEOUT);
    let mut expired = 0;

    for &server in servers.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        // A server that has lost writes would reject the client instead of telling it about its session.
        session.last_zxid_seen = Zxid::ZERO;

        match BlockingClient::connect(server, session, REQUEST_TIMEOUT) {
            Ok(mut client) => {
                session = client.session();
                let read = Request::GetData(PathWatch { path: "/", watch: false });
                while !stop.load(Ordering::Relaxed) && client.request(&read).is_ok() {
                    thread::sleep(INTERVAL);
                }
            }
            Err(ClientError::SessionExpired { .. }) => {
                expired += 1;
                session = Session::new(KEPT_SESSION_TIMEOUT);
            }
            Err(_) => thread::sleep(INTERVAL),
        }
    }

    expired
}
