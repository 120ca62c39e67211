//! The I/O that a core's machine needs, with sockets, a device and threads. Every core has an [`ThreadEnvironment`];
//! only `core-0` has an [`CoreZeroIo`].
//!
//! **Not here**: when this I/O happens ([`corral_machine::event_loop`]).

use super::memory_upkeep::MemoryUpkeep;
use super::peer_sockets::PeerSockets;
use super::ring_watches::RingWatches;
use crate::config::{Config, Members};
use crate::os::spawn;
use crate::process::client_ports::conns::Conns;
use crate::process::directory_monitor::DirectoryMonitor;
use crate::process::peers::handshake::PeerHandshake;
use crate::process::peers::ports::Ports;
use crate::process::peers::socket::PeerSocket;
use crate::process::peers::streams;
use crate::process::state::background::REPORT_EVERY;
use crate::process::state::background_activity::BackgroundActivity;
use crate::process::state::{LINKS, ServerState};
use crate::process::storage_jobs::HistoryThreads;
use crate::storage::bootstrap_policy::bootstrap_policy;
use crate::storage::directories::DirectoryLock;
use crate::storage::restore_progress;
use crate::storage::store::Store;
use crate::storage::unclean_shutdowns;
use corral_engine::disk::LogIo;
use corral_engine::disk::device::Device;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::pwrite::Pwrite;
use corral_engine::history::History;
use corral_engine::history::epochs::Epochs;
use corral_engine::snapshot::spare;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::txnlog::{Log, LogOptions, Recovered};
use corral_engine::{Corruption, StorageError};
use corral_machine::budget::Bounds;
use corral_machine::clients::worker::Worker;
use corral_machine::event_loop::{
    CoreEnvironment, DriverOptions, Job, JobEvent, Jobs, PeerEvent, ReplicaDriver, RestoreObserver, ScrubOptions,
    StreamChunk, StreamRequest,
};
use corral_machine::options::HoldOptions;
use corral_machine::replica::{Now, Replica, ReplicaOptions, with_logged_change};
use corral_machine::requests::session;
use corral_machine::stages::background_work::BackgroundWork;
use corral_machine::tree_transfer::TreeReceiver;
use corral_proto::peer::Notification;
use corral_proto::{ServerId, SessionId, Zxid};
use corral_zab::LinkId;
use corral_zab::committed_log::CommittedLog;
use corral_zab::message::MemberEpochs;
use corral_zab::roster::Credentials;
use corral_zab::{Ensemble, Membership, PeerOptions, PeerPort, Suspicion};
use crossbeam::channel::Sender;
use mio::{Interest, Registry, Token};
use rand::RngExt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Extra bytes that a packet may have beyond a request. The transaction that closes a session lists all its
/// ephemeral nodes.
const DATA_EXTRA: usize = 32 << 20;

pub(crate) struct StartupState {
    pub(crate) store: Store,
    pub(crate) recovered: Recovered,
    /// Corruption that the restore could do without.
    pub(crate) corruptions: Vec<Corruption>,
    /// `None` for a standalone server.
    pub(crate) membership: Option<MemberStartup>,
}

pub(crate) struct MemberStartup {
    pub(crate) members: Members,
    pub(crate) epochs: Epochs,
    /// The newest transactions of its log, with their records.
    pub(crate) newest: Vec<(Zxid, Vec<u8>)>,
    pub(crate) ports: Ports,
    pub(crate) handshake: PeerHandshake,
}

/// The outside of one core's machine.
pub(crate) struct ThreadEnvironment {
    pub(crate) shared: Arc<ServerState>,
    pub(crate) conns: Conns,
    pub(crate) ring_watches: RingWatches,
    pub(crate) core_zero_io: Option<CoreZeroIo>,
}

/// The part of the outside that only `core-0` has.
pub(crate) struct CoreZeroIo {
    jobs: HistoryThreads,
    directory_monitor: DirectoryMonitor,
    memory_upkeep: MemoryUpkeep,
    peer_sockets: Option<PeerSockets>,
    /// Held as long as the server runs.
    _locks: Vec<DirectoryLock>,
}

impl CoreZeroIo {
    /// Opens the log, makes the ensemble member, and starts the threads for snapshots, checks and elections.
    pub(crate) fn new(
        shared: &Arc<ServerState>,
        registry: Registry,
        startup: StartupState,
        seed: u64,
    ) -> Result<(ReplicaDriver<Device, PeerSocket>, CoreZeroIo), String> {
        let StartupState { store, recovered, corruptions, membership } = startup;
        let config = &shared.config;
        let options = driver_options(config, &store, &shared.background_activity, seed);
        let Store { history, locks, .. } = store;

        let jobs = HistoryThreads::start(shared, options.snapshots.clone())?;
        let directory_monitor = DirectoryMonitor::start(shared, &history)?;
        let memory_upkeep = MemoryUpkeep::start(shared)?;
        let log = open_log(shared, &options.log, &recovered)?;

        let now = shared.now();
        let mut newest_txns = CommittedLog::keeping(config.commit_log_count, Bounds::PRODUCTION.recent_txns);
        let mut member_epochs = MemberEpochs { accepted: 0, current: 0, last: recovered.last };
        let mut replica = replica_options(config, false, now, seed, shared.cores.len());
        replica.hold.changes_bytes_max = shared.exchange.memory.shares().scaled(replica.hold.changes_bytes_max);
        let mut epochs = None;
        let mut peer_sockets = None;
        if let Some(MemberStartup { mut members, epochs: mut own, newest, ports, handshake }) = membership {
            for (zxid, record) in &newest {
                newest_txns.push(*zxid, record);
            }
            member_epochs.accepted = own.accepted();
            member_epochs.current = own.current();
            // No leader could give a sole voter its vote back, so the start has judged its data instead.
            replica.peer.is_lost = own.is_lost() && history.layout().has_others;
            replica.peer.newcomer = bootstrap_policy(config, &history, &own);

            if config.reconfig.is_some() && !history.is_from_backup() {
                replica.membership =
                    with_logged_change(replica.membership, &shared.exchange.tree.read(), own.current());
                members = members.changed_to(&replica.membership);
                config.hosts.replace(members.hosts());
            }

            own.record_configured_members(members.membership.committed().lines());
            peer_sockets = Some(PeerSockets::start(shared, registry, members, &own, ports, handshake)?);
            epochs = Some(own);
        }

        let replica = Replica::new(replica, member_epochs, newest_txns, &mut shared.exchange.tree.write(), now.uptime);
        let mut driver = ReplicaDriver::new(shared.exchange.clone(), options, replica, log, history, epochs)?;
        driver.on_corruption(corruptions);
        // Other servers see this number, so it must not reveal the seed of the hash functions.
        driver.identify(rand::make_rng::<rand::rngs::SmallRng>().random(), now.wall_ms);
        driver.load_secret(&shared.session_passwords, rand::make_rng::<rand::rngs::SmallRng>().random());
        driver.complete_restore(now);
        Ok((driver, CoreZeroIo { jobs, directory_monitor, memory_upkeep, peer_sockets, _locks: locks }))
    }

    /// Starts the periodic work of other threads: a check of the directories, and of the memory.
    pub(crate) fn start_housekeeping(&mut self, driver: &ReplicaDriver<Device, PeerSocket>, now: Now) {
        self.directory_monitor.start_check(driver.history(), driver.log().segment_numbers(), now.uptime);
        self.memory_upkeep.step(driver.replica.is_serving());
    }

    /// Returns true if a check of the directories has ended.
    pub(crate) fn has_directory_status(&self) -> bool {
        self.directory_monitor.has_result()
    }

    /// Takes what a check of the directories has found, and begins to replace deleted files. Fails if the directory of
    /// the log was replaced, because the next start would not find what is written from now on.
    pub(crate) fn apply_directory_status(
        &mut self,
        driver: &mut ReplicaDriver<Device, PeerSocket>,
        now: Now,
    ) -> Result<(), StorageError> {
        let Some(status) = self.directory_monitor.take_result() else { return Ok(()) };
        driver.found_snapshots(status.snapshots);
        let has_snapshots = status.has_snapshots?;
        // This reads the directories, too. They have answered just now, and without a change it is not necessary.
        if status.has_changed {
            driver.replace_deleted_files(now, has_snapshots);
        }
        Ok(())
    }

    /// Records the end of the log when the server stops, and that it was stopped unless it `has_failed`.
    pub(crate) fn persist_log_end(&mut self, driver: &ReplicaDriver<Device, PeerSocket>, has_failed: bool) {
        if let Some(dir) = self.directory_monitor.hanging() {
            tracing::warn!(
                "{} is not responding, so the server stops without recording the end of the log",
                dir.display()
            );
            return;
        }

        self.jobs.interrupt();
        if let Err(error) = driver.persist_log_end() {
            tracing::warn!("{error}");
        }
        if !has_failed {
            unclean_shutdowns::end(&driver.history().layout().data_dir);
        }
    }

    /// Returns true if a learner has connected and has completed the handshake.
    pub(crate) fn has_pending_learners(&self) -> bool {
        self.peer_sockets.as_ref().is_some_and(|sockets| sockets.election.has_pending_learners())
    }

    fn peer_sockets(&mut self) -> &mut PeerSockets {
        self.peer_sockets.as_mut().expect("a standalone server has no other members")
    }
}

fn driver_options(config: &Config, store: &Store, activity: &Arc<BackgroundActivity>, seed: u64) -> DriverOptions {
    let layout = store.history.layout();
    let log = config.log;
    let snapshots = config.snapshots;

    DriverOptions {
        tick: Duration::from_millis(config.tick_ms.into()),
        log: LogOptions {
            files: activity.files(BackgroundWork::Segment),
            dir: layout.log_dir(),
            mode: store.mode.clone(),
            segment_bytes: store.segment_bytes,
            pipeline_depth: log.pipeline_depth as usize,
            group_commit_delay: Duration::from_micros(log.group_commit_delay_us.into()),
        },
        snapshots: SnapshotOptions {
            files: activity.files(BackgroundWork::Snapshot),
            dir: layout.snapshot_dir(),
            compression: snapshots.compression,
            rate_limit: snapshots.rate_limit,
        },
        snapshot_after_txns: snapshots.count,
        snapshot_after_bytes: store.snapshot_after_bytes..=store.snapshot_after_bytes_max,
        snapshots_follow_size: snapshots.follows_size,
        scrub: ScrubOptions { every: config.scrub.every, deletes: snapshots.retain.is_some() },
        snapshot_size_factor: config.snapshot_size_factor,
        slow_sync: Duration::from_millis(log.slow_sync_ms),
        piece_max: 2 * config.frame_bytes_max as usize + DATA_EXTRA,
        bounds: Bounds::PRODUCTION,
        seed,
    }
}

/// The settings of the replica of a server with this configuration.
pub fn replica_options(config: &Config, is_lost: bool, now: Now, seed: u64, cores: usize) -> ReplicaOptions {
    let me = config.server_id;
    let membership = config.members.as_ref().map(|members| members.membership.clone());
    ReplicaOptions {
        peer: PeerOptions {
            is_standalone: membership.is_none(),
            init_limit: config.init_limit,
            connect_limit: config.connect_limit,
            sync_limit: config.sync_limit,
            suspicion_timeout: config.suspicion_timeout(),
            election_timeouts: config.election,
            epoch_wait: config.epoch_wait,
            sync_limits: config.sync_limits,
            is_lost,
            reconfig: config.reconfig,
            has_observer_masters: config.observer_master_port.is_some(),
            ..PeerOptions::new(me, Duration::from_millis(config.tick_ms.into()))
        },
        membership: membership.unwrap_or_else(|| Membership::of(&Ensemble::of_equals([me]))),
        leader_serves: config.leader_serves,
        early_commit: config.early_commit(),
        read_only_after: config.read_only_after_ms.map(|ms| Duration::from_millis(ms.into())),
        hold: HoldOptions::new(config.hold_timeout()),
        local_sessions: config.local_sessions,
        first_session: first_session(config, now.wall_ms),
        seed,
        access: config.access.clone(),
        rules: config.rules,
        reaping: config.reaping,
        throttle: config.throttle,
        cores,
    }
}

/// The first session id to assign. Two members never have the same.
fn first_session(config: &Config, wall_ms: i64) -> SessionId {
    match &config.members {
        Some(members) => session::first_id_among(members.me, members.all.keys().copied(), wall_ms),
        // As with Apache, a server without a number counts as server 1 if it is alone.
        None => session::first_id_among(config.server_id.max(ServerId(1)), [], wall_ms),
    }
}

fn open_log(shared: &Arc<ServerState>, options: &LogOptions, recovered: &Recovered) -> Result<Log<Device>, String> {
    let waker = shared.clone();
    let wake = Arc::new(move || waker.cores[0].wake_up.wake());

    // A leader that blocked on its disk would stall the whole ensemble. A standalone server has to wait for its disk
    // anyway, and saves two wake-ups for each commit.
    let device = if options.mode.io == LogIo::Pwrite && shared.config.members.is_some() {
        Pwrite::in_thread(options.mode.sync, wake.clone()).map(Device::Pwrite)
    } else {
        Device::open(&options.mode)
    };
    let mut device = device.map_err(|error| format!("cannot open the log's device: {error}"))?;
    if let Device::Ring(ring) = &mut device {
        ring.repeat_cancelled_writes();
    }

    // While it opens the log, this thread runs on the CPUs of the background threads.
    if let Device::Ring(ring) = &device
        && !shared.config.host.processors.is_empty()
        && let Err(error) = ring.confine_workers()
    {
        tracing::warn!("cpu.pin: io_uring's workers may run on the pinned CPUs: {error}");
    }

    Log::open(options, device, recovered, wake).map_err(|error| error.to_string())
}

impl ThreadEnvironment {
    fn core_zero_io(&mut self) -> &mut CoreZeroIo {
        self.core_zero_io.as_mut().expect("only core-0 has a member")
    }

    fn start_thread(&self, name: &str, body: impl FnOnce() + Send + 'static) -> Result<(), String> {
        self.shared.pinning.starting_threads(|| spawn(name, body)).map(drop)
    }
}

impl CoreEnvironment<Device, PeerSocket> for ThreadEnvironment {
    fn now(&self) -> Now {
        self.shared.now()
    }

    fn flush(&mut self, worker: &mut Worker, now: Now) {
        self.conns.flush_all(worker, now);
    }

    fn next_peer_event(&mut self) -> Option<PeerEvent<PeerSocket>> {
        self.core_zero_io().peer_sockets().election.next()
    }

    fn has_peer_events(&self) -> bool {
        let sockets = self.core_zero_io.as_ref().and_then(|core_zero_io| core_zero_io.peer_sockets.as_ref());
        sockets.is_some_and(|sockets| sockets.election.has_events())
    }

    fn notify(&mut self, to: ServerId, notification: Notification<'static>) {
        self.core_zero_io().peer_sockets().election.notify(to, notification);
    }

    fn dial(&mut self, to: ServerId, port: PeerPort) -> bool {
        self.core_zero_io().peer_sockets().election.dial(to, port)
    }

    fn show_suspicion(&mut self, suspicion: Option<Suspicion>) {
        self.core_zero_io().peer_sockets().election.suspicion = suspicion;
    }

    fn show_credentials(&mut self, credentials: &Credentials) {
        self.core_zero_io().peer_sockets().show_credentials(credentials);
    }

    fn store_membership(&mut self, membership: &Membership) -> Result<(), StorageError> {
        self.core_zero_io().peer_sockets().store_membership(membership)
    }

    fn listen(&mut self, port: Option<PeerPort>) -> Result<(), String> {
        self.core_zero_io().peer_sockets().listen(port)
    }

    fn accept(&mut self) -> Option<(PeerSocket, SocketAddr)> {
        self.core_zero_io().peer_sockets().accept()
    }

    fn watch(&mut self, stream: &mut PeerSocket, link: LinkId) -> io::Result<()> {
        let token = Token(LINKS + link.0 as usize);
        let registry = &self.core_zero_io().peer_sockets().registry;
        registry.register(stream.socket_mut(), token, Interest::READABLE | Interest::WRITABLE)?;

        self.ring_watches.add(stream.socket().as_raw_fd(), token, stream.share_with_ring());
        Ok(())
    }

    fn send(&mut self, what: StreamRequest, chunks: Sender<StreamChunk>, wanted: Weak<()>) -> Result<(), String> {
        let shared = self.shared.clone();
        self.start_thread("transfer", move || match what {
            StreamRequest::Tree { zxid, format, .. } => streams::send_tree(&shared, zxid, format, &chunks, &wanted),
            StreamRequest::Log { range, checks_trunc } => {
                streams::send_log(&shared, &shared.info().segment_dir, range, checks_trunc, &chunks)
            }
        })
    }

    fn open_log(&mut self, options: &LogOptions, recovered: &Recovered) -> Result<Log<Device>, String> {
        self.shared.pinning.starting_threads(|| open_log(&self.shared, options, recovered))
    }
}

impl Jobs for ThreadEnvironment {
    fn begin(&mut self, job: Job) -> bool {
        self.core_zero_io().jobs.begin(job)
    }

    fn next_job_event(&mut self) -> Option<JobEvent> {
        self.core_zero_io().jobs.next_event()
    }

    fn can_compact(&mut self) -> bool {
        self.core_zero_io().jobs.can_compact()
    }

    fn retained_snapshots(&self) -> Option<usize> {
        self.shared.config.snapshots.retain
    }

    fn cancel_snapshot(&mut self) {
        self.core_zero_io().jobs.interrupt_snapshot();
    }

    fn cancel_jobs(&mut self, history: &mut History) {
        let core_zero_io = self.core_zero_io();
        core_zero_io.jobs.interrupt();
        if let Some(status) = core_zero_io.directory_monitor.finish() {
            history.found_snapshots(status.snapshots);
        }
    }

    fn run_blocking(&mut self, work: &mut (dyn FnMut() + Send)) -> Result<(), String> {
        let core_thread = std::thread::current();
        let shared = &self.shared;
        std::thread::scope(|scope| {
            let work = || {
                work();
                core_thread.unpark();
            };
            let start = || std::thread::Builder::new().name("history".to_owned()).spawn_scoped(scope, work);
            let worker = shared.pinning.starting_threads(start);
            let worker = worker
                .map_err(|error| format!("cannot start the thread that rewrites the log and snapshots: {error}"))?;

            while !worker.is_finished() {
                shared.repeat_report();
                std::thread::park_timeout(REPORT_EVERY);
            }
            Ok(())
        })
    }

    fn receive_in_background(&mut self, snapshot: &mut TreeReceiver) {
        self.shared.pinning.starting_threads(|| {
            snapshot.file.start_thread();
            snapshot.blocks.start_threads();
        });
    }

    fn restore_observer(&self, log_dir: &Path) -> RestoreObserver {
        Box::new(restore_progress::logger(log_dir.to_owned()))
    }

    fn wait_for_space(&mut self, error: &StorageError, pause: Duration) -> bool {
        let dir = self.core_zero_io().jobs.snapshot_dir().to_owned();
        let mut has_freed = false;
        let _ = self.run_blocking(&mut || has_freed = spare::delete(&RealFiles, &dir));
        if has_freed {
            return true;
        }

        tracing::error!(
            "this server is blocked and takes no part in the ensemble: {error} (retrying in {} s, nothing is lost)",
            pause.as_secs()
        );

        let until = self.shared.uptime() + pause;
        while self.shared.uptime() < until && !self.shared.stopping() {
            self.shared.repeat_report();
            std::thread::sleep(REPORT_EVERY);
        }
        !self.shared.stopping()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Defaults, load};

    /// Regression: servers 0 and 1 gave the same session ids if they started in the same millisecond.
    #[test]
    fn no_two_members_assign_the_same_session_ids() {
        let dir = tempfile::tempdir().unwrap();
        let first = |id: i64| {
            std::fs::write(dir.path().join("myid"), id.to_string()).unwrap();
            let members = ["dataDir", "clientPort", "server.0", "server.1", "server.256"];
            let values = [dir.path().to_str().unwrap(), "2181", "a:1:2", "b:1:2", "c:1:2"];
            let settings: Vec<String> =
                members.iter().zip(values).map(|(key, value)| format!("{key}={value}")).collect();
            first_session(&load(None, &settings, &Defaults { cores: 1 }).unwrap().0, 5000)
        };
        assert!(first(0) != first(1));
        assert!(first(0) != first(256));
        let alone = load(None, &[], &Defaults { cores: 1 }).unwrap().0;
        assert_eq!(first_session(&alone, 5000), first(1));
    }
}
