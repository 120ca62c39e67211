//! A running server: starts its threads, and stops them.
//!
//! **Invariant**: when a [`Server`] is stopped or dropped, the threads that it has started have ended.
//!
//! **Not here**: recovery, and everything else that happens before the threads start ([`super::start`]).

use super::admin::http::Http;
use super::backups;
use super::client_ports::listening::Listeners;
use super::client_ports::tls_acceptor::TlsAcceptor;
use super::core::environment::{MemberStartup, StartupState};
use super::core::event_loop::Core;
use super::core::memory_upkeep;
use super::peers::handshake::PeerHandshake;
use super::peers::ports::Ports;
use super::pinning::Pinning;
use super::state::background_activity::BackgroundActivity;
use super::state::clock::Clock;
use super::state::core_calls::QUEUED_CALLS;
use super::state::lanes::Lane;
use super::state::login_threads::Logins;
use super::state::reports::{Reports, Wanted};
use super::state::tls_state::TlsState;
use super::state::tree_surveys::TreeSurveys;
use super::state::{CoreHandle, ServerState, WAKE_UP};
use crate::admin::report::ServerInfo;
use crate::admin::storage::{DirectoryStats, StorageStats, newest_snapshot};
use crate::auth::certificates::Certificates;
use crate::config::Config;
use crate::os::{descriptors_max, open_descriptors, spawn};
use crate::storage::commit_point::Responder;
use crate::storage::store::Store;
use corral_engine::Tree;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::restore::Restored;
use corral_machine::budget::LargeRequests;
use corral_machine::clients::session_passwords::SessionPasswords;
use corral_machine::clients::watch_filter::WatchFilter;
use corral_machine::clients::worker::LoginOptions;
use corral_machine::event_loop::{CoreExchange, Host};
use corral_machine::requests::audit::log_server;
use corral_machine::traffic::sampler::Samples;
use corral_net::WakeUp;
use corral_net::listener::Listener;
use corral_net::tls::{PeerOptions, ServerOptions};
use crossbeam::channel::{Receiver, Sender, bounded};
use crossbeam::queue::{ArrayQueue, SegQueue};
use mio::Poll;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Accepted connections that may wait for another core to take them.
const HANDED_OVER: usize = 256;

/// Gives the machines the clock and the wake-ups.
struct WakeUps {
    clock: Arc<Clock>,
    wake_ups: Vec<Arc<WakeUp>>,
}

impl Host for WakeUps {
    fn uptime(&self) -> Duration {
        self.clock.uptime()
    }

    fn wake(&self, core: usize) {
        self.wake_ups[core].wake();
    }

    fn wake_from_sleep(&self, core: usize) -> bool {
        self.wake_ups[core].wake_from_sleep()
    }
}

pub struct Server {
    pub(super) shared: Arc<ServerState>,
    threads: Vec<JoinHandle<()>>,
    ended: Receiver<Result<(), String>>,
    secure_address: Option<SocketAddr>,
    admin_address: Option<SocketAddr>,
    /// End the watch over the certificates when they are dropped.
    _watches: [Option<Sender<()>>; 2],
    /// Ends the thread that answers backups when it is dropped.
    _backups: Option<Sender<()>>,
    /// The last request for reports by [`Server::is_alive`].
    liveness_request: Option<Wanted>,
}

/// What a server has opened and read before its threads start.
pub(super) struct Opened {
    pub(super) store: Store,
    pub(super) restored: Restored,
    pub(super) listeners: Listeners,
    /// Only a member of an ensemble has epochs, ports and peer handshake settings.
    pub(super) own: Option<(Epochs, Ports, PeerHandshake)>,
    /// Only with TLS for clients.
    pub(super) certificates: Option<Arc<Certificates<ServerOptions>>>,
    /// Only with TLS for other servers or for operators.
    pub(super) peer_certificates: Option<Arc<Certificates<PeerOptions>>>,
    /// Only if clients can log in.
    pub(super) logins: Option<LoginOptions>,
    pub(super) session_passwords: SessionPasswords,
    /// Only a member answers backups.
    pub(super) responder: Option<Responder>,
}

fn new_exchange(config: &Config, clock: Arc<Clock>, cores: &[CoreHandle], tree: Tree, seed: u64) -> CoreExchange {
    let wake_ups = WakeUps { clock, wake_ups: cores.iter().map(|core| core.wake_up.clone()).collect() };
    let exchange = CoreExchange::new(Box::new(wake_ups), tree, cores.len(), Some(WatchFilter::new(seed)));
    memory_upkeep::begin(&exchange.memory, &config.host);
    exchange
}

/// Creates the epoll instance of each core, and the handle through which other threads reach it.
fn open_polls(cores: usize) -> Result<(Vec<Poll>, Vec<CoreHandle>), String> {
    let mut polls = Vec::new();
    let mut handles = Vec::new();
    for _ in 0..cores {
        let poll = Poll::new().map_err(|error| format!("cannot create an epoll instance: {error}"))?;
        let wake_up =
            WakeUp::new(poll.registry(), WAKE_UP).map_err(|error| format!("cannot create a waker: {error}"))?;
        handles.push(CoreHandle {
            wake_up: Arc::new(wake_up),
            handed_over: ArrayQueue::new(HANDED_OVER),
            new_listener: SegQueue::new(),
            conns: AtomicUsize::new(0),
            utilization: AtomicUsize::new(0),
            logins: SegQueue::new(),
            shedding: ArrayQueue::new(1),
            calls: ArrayQueue::new(QUEUED_CALLS),
        });
        polls.push(poll);
    }
    Ok((polls, handles))
}

fn large_requests(config: &Config) -> LargeRequests {
    match config.large_request_threshold {
        Some(threshold) => LargeRequests::new(threshold as usize, config.large_request_bytes_max as usize),
        None => LargeRequests::none(),
    }
}

fn read_storage_stats(info: &ServerInfo) -> StorageStats {
    StorageStats {
        data: DirectoryStats::read(&info.data_dir, None),
        log: DirectoryStats::read(&info.log_dir, None),
        newest_snapshot: newest_snapshot(&info.snapshot_dir),
        reading: None,
    }
}

/// Reports on `ready` whether a core could be created, and runs it until it exits. A failure stops the server.
fn run_core(core: Result<Core, String>, shared: &ServerState, ready: Sender<Result<(), String>>) -> Result<(), String> {
    let outcome = match core {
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
    outcome
}

impl Server {
    /// Starts the threads of a server.
    pub(super) fn start(
        config: Config,
        pinning: Pinning,
        opened: Opened,
        mut info: ServerInfo,
        seed: u64,
    ) -> Result<Server, String> {
        let Opened { store, restored, listeners, own, certificates, peer_certificates, logins, .. } = opened;
        let corruptions = restored.corruptions();
        let Restored { tree, recovered, newest, .. } = restored;
        let membership = config.members.clone().zip(own);
        let membership = membership.map(|(members, (epochs, ports, handshake))| MemberStartup {
            members,
            epochs,
            newest,
            ports,
            handshake,
        });

        let Listeners { plain_address, secure_address, cores: sockets, for_tls } = listeners;
        info.client_address = plain_address.or(secure_address);
        let max_pending = config.tls.as_ref().map_or(0, |tls| tls.handshakes_max.div_ceil(for_tls.len()));
        let acceptors: Vec<TlsAcceptor> =
            for_tls.into_iter().map(|own| TlsAcceptor::new(own, max_pending)).collect::<Result<_, _>>()?;
        let watches = [
            certificates.as_ref().map(Certificates::watch).transpose()?,
            peer_certificates.as_ref().map(Certificates::watch).transpose()?,
        ];
        let http = Http::open(&config.http).map_err(|error| format!("cannot start the admin server: {error}"))?;
        let admin_address = http.as_ref().and_then(Http::admin_address);
        info.admin_port = admin_address.map(|address| address.port());

        let cores = config.host.core_threads;
        let (polls, handles) = open_polls(cores)?;
        let clock = Arc::new(Clock::start());

        let large_requests = large_requests(&config);
        let storage = read_storage_stats(&info);
        let exchange = new_exchange(&config, clock.clone(), &handles, tree, seed);
        let shared = Arc::new(ServerState {
            unused_descriptors: (descriptors_max().saturating_sub(open_descriptors()) / 2).into(),
            config,
            pinning,
            background_activity: BackgroundActivity::new(clock.clone()),
            clock,
            samples: Samples::new(exchange.memory.shares().scaled(4 * Samples::CAPACITY).min(Samples::CAPACITY)),
            exchange: Arc::new(exchange),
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
                stats: Default::default(),
                wake_ups: acceptors.iter().map(TlsAcceptor::wake_up).collect(),
                new_listeners: acceptors.iter().map(|_| SegQueue::new()).collect(),
            }),
            peer_certificates,
            logins: Logins::new(logins),
            session_passwords: opened.session_passwords,
            lanes: Default::default(),
            namespaces: Default::default(),
            surveys: Default::default(),
            overview: Default::default(),
            health: Default::default(),
            info: Mutex::new(Arc::new(info)),
        });
        Logins::start_threads(&shared)?;
        let backups = opened.responder.map(|responder| backups::answer(&shared, responder)).transpose()?;

        let (result, ended) = bounded(cores);
        let mut server = Server {
            shared,
            threads: Vec::new(),
            ended,
            secure_address,
            admin_address,
            _watches: watches,
            _backups: backups,
            liveness_request: None,
        };

        let startup = StartupState { store, recovered, corruptions, membership };
        let (ready, started) = bounded(cores);
        server.spawn_cores(polls, sockets, startup, seed, &ready, &result)?;
        for _ in 0..cores {
            if let Err(error) = started.recv().expect("every core reports its start") {
                let _ = server.stop();
                return Err(error);
            }
        }

        for lane in Lane::ALL {
            server.threads.push(lane.start_thread(server.shared.clone())?);
        }
        server.threads.push(TreeSurveys::start_thread(server.shared.clone())?);
        if let Some(http) = http {
            server.threads.push(http.start(server.shared.clone())?);
        }
        for (index, acceptor) in acceptors.into_iter().enumerate() {
            server.threads.push(acceptor.start(index, server.shared.clone())?);
        }

        server.shared.count_descriptors();
        Ok(server)
    }

    /// Starts the core threads. Each reports its start on `ready`, and its end on `result`.
    fn spawn_cores(
        &mut self,
        polls: Vec<Poll>,
        listeners: Vec<Listener>,
        startup: StartupState,
        seed: u64,
        ready: &Sender<Result<(), String>>,
        result: &Sender<Result<(), String>>,
    ) -> Result<(), String> {
        let cores = polls.len();
        let first_client_core = usize::from(self.shared.config.host.replica_own_core);
        let mut startup = Some(startup);
        let mut listeners = listeners.into_iter();

        for (index, poll) in polls.into_iter().enumerate() {
            let listener = if index < first_client_core { None } else { listeners.next() };
            let shared = self.shared.clone();
            let result = result.clone();
            let ready = ready.clone();
            let startup = startup.take();
            let body = move || {
                let core = Core::new(index, shared.clone(), poll, listener, startup, seed);
                let outcome = run_core(core, &shared, ready);
                let _ = result.send(outcome);
            };

            match spawn(&format!("core-{index}"), body) {
                Ok(thread) => self.threads.push(thread),
                Err(error) => {
                    self.shared.finished.fetch_add(cores - index, Ordering::SeqCst);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// The address on which clients are served: those without TLS, unless all need it.
    pub fn address(&self) -> SocketAddr {
        self.shared.info().client_address.expect("the configuration has a port for clients")
    }

    /// The address on which clients with TLS are served. `None` if there is none.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.secure_address
    }

    /// The address of the admin server. `None` if there is none.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Returns true if all cores have gone on since the last call. The first call returns false.
    pub fn is_alive(&mut self) -> bool {
        let is_alive =
            self.liveness_request.as_ref().is_some_and(|liveness_request| self.shared.reported(liveness_request));
        if is_alive || self.liveness_request.is_none() {
            self.liveness_request = Some(self.shared.want_reports(&[]));
        }
        is_alive
    }

    /// Receives the result of each thread that ends. While the server runs, only a failed thread ends.
    pub fn ended(&self) -> &Receiver<Result<(), String>> {
        &self.ended
    }

    /// Stops the server: refuses new connections, finishes requests in flight, closes all connections, and waits for
    /// the threads. Returns the first failure since the start.
    pub fn stop(mut self) -> Result<(), String> {
        if let Some(user) = &self.shared.config.access.audited_by {
            log_server(user, "serverStop", "invoked");
        }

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
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
