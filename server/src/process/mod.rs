//! The threads of one server: what they share, how they start and how they end.
//!
//! Each core has one thread. It waits for events and runs the turns of its machine (`core`). The thread of
//! `core-0` also has the ensemble member and the log; the other threads only serve clients. The logic of a
//! turn does no I/O and is in [`crate::machine`]. The modules here wait, read and write.
//!
//! | thread | writes | reads |
//! |---|---|---|
//! | `core-0` | the tree (under its lock), the replica, the log, the ring, its own connections | |
//! | `core-N` | its own connections and watches | the tree (under its lock), its deliveries |
//! | `prealloc` | log segments that have no name yet, or no longer | |
//! | `snapshot` | one snapshot at a time, and the note of the log's end | the tree (under its lock, a few nodes at a time) |
//! | `scrub` | nothing, except second names for damaged files | log and snapshots on the disk |
//! | `places` | small files that another program has deleted | the directories, once a second |
//! | `stolen-time` | nothing | `/proc/stat`, while the log is busy |
//! | `transfer` | the data for one learner | the tree in the same way, or the log on the disk |
//! | `tls-N` | clients with TLS, until their handshake is over | |
//! | `login-N` | steps of logins with Kerberos, which read and write files | |
//! | `certificates` | the certificates of the next handshakes | their files, every two seconds |
//! | `admin`, `words`, `lists` | nothing | the reports of the cores |
//! | `download` | the snapshot that an operator requests | the tree in the same way, and the log |
//! | `election`, `greeting` | votes, and new connections between members until both sides have proved who they are | |
//! | `resolve` | nothing | one host name |
//! | `history` | a history that a leader has sent or cut back, while `core-0` waits | |
//! | `replay`, `clean-up` | at a start: deletes large unfinished files | at a start: snapshot and log |
//! | `log-lines` | stderr | messages of all threads |
//! | `signals` | nothing | SIGTERM and SIGINT |
//!
//! **Invariant**: the first thread that fails stops the server.

#![expect(clippy::disallowed_methods, reason = "this is where the clock is read")]

mod background;
pub mod banner;
pub mod certificates;
pub mod client_options;
pub mod client_security;
pub mod embedded;
pub mod logging;
pub mod logins;
pub mod peer_sasl;
pub mod security;
pub mod start;
pub mod store;
pub mod usage;

mod arrivals;
mod busy_poll;
mod conns;
mod core;
mod dedicated;
mod downloads;
mod election;
mod environment;
mod greetings;
mod handshakes;
mod http;
mod jobs;
mod last_end;
mod listening;
mod lists;
mod log_writer;
mod newcomer;
mod peer_socket;
mod pinning;
mod placement;
mod places;
mod ports;
mod reception;
mod reports;
mod resolver;
mod shedding;
mod side_activity;
mod sockets;
mod stolen_time;
mod talk;
mod transfers;
mod troubles;
mod word_replies;

pub use environment::replica_options;

use crate::admin::report::ServerFacts;
use crate::admin::storage::{DirectoryFigures, StorageFigures, newest_snapshot};
use crate::budget::LargeRequests;
use crate::clients::worker::{LoginOptions, LoginStepDone};
use crate::config::{Config, Defaults, Environment};
use crate::machine::{CoreExchange, Host, Machine};
use crate::process::store::Store;
use crate::replica::Now;
use crate::requests::audit::log_server;
use arrivals::{Arrival, conns_max};
use certificates::Certificates;
use core::Core;
use corral_engine::disk::device::Device;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::restore::Restored;
use corral_net::WakeUp;
use corral_net::tls::{PeerOptions, ServerOptions};
use crossbeam::channel::{Receiver, Sender, bounded};
use crossbeam::queue::{ArrayQueue, SegQueue};
use environment::{Begin, Membership};
use greetings::Greetings;
use handshakes::{TlsAcceptor, TlsState};
use http::Http;
use listening::Listeners;
use logins::Logins;
use mio::{Poll, Token};
use parking_lot::Mutex;
use peer_socket::PeerSocket;
use pinning::Pinning;
use ports::Ports;
use reports::{Reports, Wanted};
use rustix::process::{Resource, getrlimit};
use shedding::Order;
use side_activity::SideActivity;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};
use word_replies::{Lane, WordQueue};

/// Accepted connections that may wait for another core to take them.
const HANDED_OVER: usize = 256;
/// File descriptors reserved for segments, snapshots, epochs and links to other members. Without a descriptor
/// for its next segment, the log makes every write wait. If the limit is low, half of it is reserved.
const KEPT_DESCRIPTORS: u64 = 128;

const WAKE_UP: Token = Token(usize::MAX);
const LISTENER: Token = Token(usize::MAX - 1);
/// Poll tokens below this value belong to clients. This value is the listener for learners, and higher ones
/// are links to other members.
const LINKS: usize = 1 << 40;

/// A core's machine with a real device and sockets.
type CoreMachine = Machine<Device, PeerSocket>;

/// State shared by all threads of a server.
struct Shared {
    config: Config,
    pinning: Pinning,
    started: Instant,
    side_activity: Arc<SideActivity>,
    exchange: Arc<CoreExchange>,
    /// One entry per core.
    cores: Vec<CoreHandle>,
    /// The connections from each address.
    clients: Mutex<BTreeMap<IpAddr, usize>>,
    /// Upper bound for client connections, and the name of the setting or limit that it comes from.
    conns_max: (u64, &'static str),
    stopping: AtomicBool,
    /// Why a thread other than a core's had to stop the server.
    failure: Mutex<Option<String>>,
    /// A core has failed.
    has_failed: AtomicBool,
    /// The number of cores that a shutdown no longer waits for.
    finished: AtomicUsize,
    reports: Reports,
    /// What the directories hold, as it was found last.
    storage: Mutex<StorageFigures>,
    /// The last order to close connections.
    shedding: Mutex<Weak<Order>>,
    /// Requests for a snapshot over HTTP that failed, and those that came too early.
    downloads_failed: [AtomicU64; 2],
    /// Counts the large requests of all cores.
    large_requests: LargeRequests,
    /// Wakes the `admin` thread, if there is one.
    http: Option<Arc<WakeUp>>,
    /// `None` without TLS for clients.
    tls: Option<TlsState>,
    /// For other servers and for operators. `None` without TLS for them.
    peer_certificates: Option<Arc<Certificates<PeerOptions>>>,
    logins: Logins,
    word_queues: [WordQueue; Lane::ALL.len()],
    facts: ServerFacts,
}

/// The way to one core.
struct CoreHandle {
    wake_up: Arc<WakeUp>,
    handed_over: ArrayQueue<Arrival>,
    /// Client connections on this core.
    conns: AtomicUsize,
    /// Steps of its clients' logins that a thread has done.
    logins: SegQueue<LoginStepDone>,
    /// An order to close connections that the core has not taken yet.
    shedding: ArrayQueue<Arc<Order>>,
}

/// Gives the machines the clock and the wake-ups.
struct WakeUps {
    started: Instant,
    wake_ups: Vec<Arc<WakeUp>>,
}

impl Host for WakeUps {
    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn wake(&self, core: usize) {
        self.wake_ups[core].wake();
    }
}

impl Shared {
    fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Now { uptime: self.uptime(), wall_ms: wall.as_millis() as i64 }
    }

    /// Time since the server's start, for measurements.
    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.wake_all();
        self.tls.iter().flat_map(|tls| &tls.wake_ups).for_each(|acceptor| acceptor.wake());
        self.logins.stop();
        self.word_queues.iter().for_each(WordQueue::wake);
    }

    /// Stops the server because a thread other than a core's cannot go on.
    fn fail(&self, why: String) {
        self.failure.lock().get_or_insert(why);
        self.stop();
    }

    fn wake_all(&self) {
        self.exchange.wake_all();
        self.reports.wake();
        self.http.iter().for_each(|http| http.wake());
    }
}

/// Starts a thread.
///
/// # Errors
/// One line for the operator.
fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, String> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body).map_err(|error| {
        format!("cannot start the thread {name}: {error}; allow more threads (ulimit -u, pids.max, TasksMax)")
    })
}

/// The defaults on this machine, with the cores that affinity and the cgroup allow.
pub fn host_defaults() -> Defaults {
    Defaults { cores: std::thread::available_parallelism().map_or(1, usize::from) }
}

/// The environment variables of this process. They may have flags of Java.
pub fn variables() -> Environment {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into())).collect()
}

/// The number of open descriptors. Since Linux 6.2, it is the size of the directory that lists them.
fn open_descriptors() -> u64 {
    let dir = Path::new("/proc/self/fd");
    match dir.metadata().map_or(0, |list| list.len()) {
        0 => dir.read_dir().map_or(0, |entries| entries.count() as u64),
        open => open,
    }
}

fn descriptors_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(i64::MAX as u64)
}

/// A running server.
pub struct Server {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    ended: Receiver<Result<(), String>>,
    /// Where clients without TLS are served, and those with TLS. There is at least one.
    addresses: (Option<SocketAddr>, Option<SocketAddr>),
    admin_address: Option<SocketAddr>,
    /// End the watch over the certificates when they are dropped.
    _watches: [Option<Sender<()>>; 2],
    /// The last request for reports by [`Server::is_alive`].
    asked: Option<Wanted>,
}

/// What a server has opened and read before its threads start.
struct Opened {
    store: Store,
    restored: Restored,
    /// Only a member of an ensemble has epochs and ports, and greets others.
    own: Option<(Epochs, Ports, Greetings)>,
    /// Only with TLS for clients.
    certificates: Option<Arc<Certificates<ServerOptions>>>,
    /// Only with TLS for other servers or for operators.
    peer_certificates: Option<Arc<Certificates<PeerOptions>>>,
    /// Only if clients can log in.
    logins: Option<LoginOptions>,
}

impl Server {
    /// Starts the threads of a server.
    ///
    /// # Errors
    /// One line for the operator: the address cannot be bound, or the system refuses a thread, a poll or a
    /// ring.
    fn start(
        config: Config,
        pinning: Pinning,
        opened: Opened,
        mut facts: ServerFacts,
        seed: u64,
    ) -> Result<Server, String> {
        let Opened { store, restored, own, certificates, peer_certificates, logins } = opened;
        let damage = restored.damage();
        let Restored { tree, recovered, newest, .. } = restored;
        let membership = config.members.clone().zip(own);
        let membership = membership.map(|(members, (epochs, ports, greetings))| Membership {
            members,
            epochs,
            newest,
            ports,
            greetings,
        });
        let cores = config.host.core_threads;
        let listening = usize::from(config.host.replica_own_core);
        let Listeners { plain_address, secure_address, cores: sockets, for_tls } =
            Listeners::open(&config, cores - listening)?;
        facts.client_address = plain_address.or(secure_address);
        let places = config.tls.as_ref().map_or(0, |tls| tls.handshakes_max.div_ceil(for_tls.len()));
        let acceptors: Vec<TlsAcceptor> =
            for_tls.into_iter().map(|own| TlsAcceptor::new(own, places)).collect::<Result<_, _>>()?;
        let watches = [
            certificates.as_ref().map(Certificates::watch).transpose()?,
            peer_certificates.as_ref().map(Certificates::watch).transpose()?,
        ];
        let http = Http::open(&config.http).map_err(|error| format!("cannot start the admin server: {error}"))?;
        let mut polls = Vec::new();
        let mut handles = Vec::new();
        for _ in 0..cores {
            let poll = Poll::new().map_err(|error| format!("cannot make a poll: {error}"))?;
            let wake_up =
                WakeUp::new(poll.registry(), WAKE_UP).map_err(|error| format!("cannot make a waker: {error}"))?;
            handles.push(CoreHandle {
                wake_up: Arc::new(wake_up),
                handed_over: ArrayQueue::new(HANDED_OVER),
                conns: AtomicUsize::new(0),
                logins: SegQueue::new(),
                shedding: ArrayQueue::new(1),
            });
            polls.push(poll);
        }
        let wake_ups =
            WakeUps { started: Instant::now(), wake_ups: handles.iter().map(|core| core.wake_up.clone()).collect() };
        let large_requests = config.large_request_threshold.map_or_else(LargeRequests::none, |threshold| {
            LargeRequests::new(threshold as usize, config.large_request_bytes_max as usize)
        });
        let storage = StorageFigures {
            data: DirectoryFigures::read(&facts.data_dir, None),
            log: DirectoryFigures::read(&facts.log_dir, None),
            newest_snapshot: newest_snapshot(&facts.snapshot_dir),
            reading: None,
        };
        let shared = Arc::new(Shared {
            conns_max: conns_max(&config),
            config,
            pinning,
            started: wake_ups.started,
            side_activity: SideActivity::new(wake_ups.started),
            exchange: Arc::new(CoreExchange::new(Box::new(wake_ups), tree, cores)),
            cores: handles,
            clients: Mutex::default(),
            stopping: AtomicBool::new(false),
            failure: Mutex::default(),
            has_failed: AtomicBool::new(false),
            finished: AtomicUsize::new(0),
            reports: Reports::new(cores),
            storage: Mutex::new(storage),
            shedding: Mutex::default(),
            downloads_failed: Default::default(),
            large_requests,
            http: http.as_ref().map(Http::wake_up),
            tls: certificates.map(|certificates| TlsState {
                certificates,
                figures: Default::default(),
                wake_ups: acceptors.iter().map(TlsAcceptor::wake_up).collect(),
            }),
            peer_certificates,
            logins: Logins::new(logins),
            word_queues: Default::default(),
            facts,
        });
        Logins::start_threads(&shared)?;
        let (result, ended) = bounded(cores);
        let admin_address = http.as_ref().and_then(Http::admin_address);
        let mut server = Server {
            shared,
            threads: Vec::new(),
            ended,
            addresses: (plain_address, secure_address),
            admin_address,
            _watches: watches,
            asked: None,
        };
        let mut begin = Some(Begin { store, recovered, damage, membership });
        let mut sockets = sockets.into_iter();
        let (ready, started) = bounded(cores);
        for (index, poll) in polls.into_iter().enumerate() {
            let listener = if index < listening { None } else { sockets.next() };
            let (shared, result, ready) = (server.shared.clone(), result.clone(), ready.clone());
            let begin = begin.take();
            let body = move || {
                let made = Core::new(index, shared.clone(), poll, listener, begin, seed);
                let outcome = match made {
                    Ok(mut core) => {
                        let _ = ready.send(Ok(()));
                        drop(ready);
                        core.run()
                    }
                    Err(error) => {
                        let _ = ready.send(Err(error.clone()));
                        Err(error)
                    }
                };
                if outcome.is_err() {
                    shared.has_failed.store(true, Ordering::SeqCst);
                    // `core-0` waits for the others, but not for one that failed or was never started.
                    shared.finished.fetch_add(1, Ordering::SeqCst);
                    shared.stop();
                }
                let _ = result.send(outcome);
            };
            let thread = spawn(&format!("core-{index}"), body).inspect_err(|_| {
                server.shared.finished.fetch_add(cores - index, Ordering::SeqCst);
            });
            server.threads.push(thread?);
        }
        for _ in 0..cores {
            if let Err(error) = started.recv().expect("every core reports its start") {
                let _ = server.stop();
                return Err(error);
            }
        }
        for lane in Lane::ALL {
            server.threads.push(lane.start_thread(server.shared.clone())?);
        }
        if let Some(http) = http {
            server.threads.push(http.start(server.shared.clone())?);
        }
        for (index, acceptor) in acceptors.into_iter().enumerate() {
            server.threads.push(acceptor.start(index, server.shared.clone())?);
        }
        Ok(server)
    }

    /// The address on which clients are served: those without TLS, unless all need it.
    pub fn address(&self) -> SocketAddr {
        self.addresses.0.or(self.addresses.1).expect("the configuration has a port for clients")
    }

    /// The address on which clients with TLS are served. `None` if there is none.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.addresses.1
    }

    /// The server's certificate and how long it is valid, as text. `None` without TLS.
    pub fn certificate(&self) -> Option<String> {
        self.shared.tls.as_ref().map(|tls| tls.certificates.describe())
    }

    /// The same for the certificate that other servers and operators see.
    pub fn peer_certificate(&self) -> Option<String> {
        self.shared.peer_certificates.as_ref().map(|certificates| certificates.describe())
    }

    /// How clients log in with SASL, as text. `None` if they cannot.
    pub fn logins(&self) -> Option<String> {
        self.shared.logins.options.as_ref().map(|options| options.acceptors.to_string())
    }

    /// The address of the admin server. `None` if there is none.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Returns true if all cores have gone on since the last call. The first call returns false.
    pub fn is_alive(&mut self) -> bool {
        let is_alive = self.asked.as_ref().is_some_and(|asked| self.shared.reported(asked));
        if is_alive || self.asked.is_none() {
            self.asked = Some(self.shared.want_reports(&[]));
        }
        is_alive
    }

    fn audit(&self, operation: &str, result: &str) {
        if let Some(user) = &self.shared.config.access.audited_by {
            log_server(user, operation, result);
        }
    }

    /// Receives the result of each thread that ends. While the server runs, only a failed thread ends.
    pub fn ended(&self) -> &Receiver<Result<(), String>> {
        &self.ended
    }

    /// Stops the server: refuses new connections, finishes requests in flight, closes all connections, and
    /// waits for the threads.
    ///
    /// # Errors
    /// The first failure since the start.
    pub fn stop(mut self) -> Result<(), String> {
        self.audit("serverStop", "invoked");
        self.shared.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                return Err("a thread panicked; see above".to_owned());
            }
        }
        self.ended.try_iter().collect()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.stop();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
