//! A standalone server or a sole voter, with one thread of the model checker for each core. Its log is in real files.
//!
//! Time stands still, except to end an election, so no timer wakes a core: if a wake-up is lost, the threads never end,
//! and the checker reports a deadlock.

use crate::client::{Client, NODES, Operation};
use crate::event_loop::{
    CoreEnvironment, CoreExchange, CoreMachine, DriverOptions, Host, Job, JobEvent, Jobs, PeerEvent, ReplicaDriver,
    ScrubOptions, StreamChunk, StreamRequest,
};
use crate::sync::{Poll, Token};
use crate::wake_up::WakeUp;
use corral_engine::StorageError;
use corral_engine::Tree;
use corral_engine::disk::files::real;
use corral_engine::disk::pwrite::Pwrite;
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_engine::history::identity::Identity;
use corral_engine::history::{DataLayout, History};
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::txnlog::allocator::SegmentAllocator;
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{Log, LogOptions, Recovered, recover};
use corral_machine::budget::{Bounds, LargeRequests};
use corral_machine::clients::worker::{SliceLimits, Worker, WorkerOptions};
use corral_machine::options::{AccessOptions, HoldOptions, LocalSessions, ReaperOptions, SequencerOptions};
use corral_machine::replica::{Now, Replica, ReplicaOptions};
use corral_net::split_frames;
use corral_proto::peer::Notification;
use corral_proto::{ServerId, SessionId, Zxid};
use corral_zab::committed_log::CommittedLog;
use corral_zab::election::{BootstrapPolicy, ElectionTimeouts};
use corral_zab::message::MemberEpochs;
use corral_zab::{Ensemble, LinkId, Membership, PeerOptions, PeerPort};
use crossbeam::channel::Sender;
use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::thread;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::io::{self, Empty};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

const NOW: Now = Now { uptime: Duration::from_secs(1), wall_ms: 1_700_000_000_000 };
const TICK: Duration = Duration::from_secs(2);

/// The stack of a core's thread, in words.
pub(crate) const STACK: usize = 128 << 10;

/// What the clients send: for each core its clients, and for each client its requests.
pub(crate) type Plan = &'static [&'static [&'static [Operation]]];

/// What the cores share besides the exchange.
struct Shared {
    sleepers: Vec<(Poll, WakeUp)>,
    /// The number of cores whose clients still wait for something.
    busy: AtomicUsize,
    /// Readers yield after every node.
    is_contended: bool,
}

impl Host for Arc<Shared> {
    fn uptime(&self) -> Duration {
        NOW.uptime
    }

    fn wake(&self, core: usize) {
        self.sleepers[core].1.wake();
    }

    fn injects_contention(&self) -> bool {
        self.is_contended
    }
}

/// A core with its clients.
struct Core {
    index: usize,
    shared: Arc<Shared>,
    machine: CoreMachine<Pwrite, Empty>,
    around: Surroundings,
}

/// What a machine has around it: clients, in the order of their connections, and a clock.
struct Surroundings {
    clients: Vec<Client>,
    now: Now,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    Usual,
    /// Readers release the tree's lock after every node.
    Contended,
    /// Mailboxes have capacity for one request.
    Backpressure,
    /// A sole voter loses its leadership right after it has sequenced the first request of `core-0`. It holds its
    /// clients until it is elected again.
    Hold,
}

/// Runs a server until all clients have what they wait for.
pub(crate) fn serve(setup: Setup, plan: Plan) {
    let is_contended = setup == Setup::Contended;
    let has_election = setup == Setup::Hold;

    let dir = tempfile::tempdir().expect("each case has its own TMPDIR");
    let sleeper = |_| {
        let poll = Poll::default();
        let wake_up = WakeUp::new(&poll, Token).expect("it cannot fail");
        (poll, wake_up)
    };
    let shared =
        Shared { sleepers: (0..plan.len()).map(sleeper).collect(), busy: AtomicUsize::new(plan.len()), is_contended };
    let shared = Arc::new(shared);
    let filter = Some(crate::clients::watch_filter::WatchFilter::new(1));
    let exchange = Arc::new(CoreExchange::new(Box::new(shared.clone()), Tree::new(1), plan.len(), filter));

    let mut member = Some(member(&exchange, dir.path(), !has_election));
    let core = |index: usize| {
        let mut machine = CoreMachine::new(exchange.clone(), worker_options(index, setup), member.take(), TICK);
        if is_contended {
            machine.clients.worker.set_slice_limits(SliceLimits::MIN);
        }
        let clients = plan[index].iter().map(|_| {
            machine.clients.worker.open(IpAddr::V4(Ipv4Addr::LOCALHOST));
            Client::new()
        });
        let around = Surroundings { clients: clients.collect(), now: NOW };
        Core { index, shared: shared.clone(), machine, around }
    };
    let mut cores: Vec<Core> = (0..plan.len()).map(core).collect();

    while cores[0].awaits_election() {
        cores[0].step();
    }
    cores[0].around.clients[0].to_send.extend(NODES.map(Operation::Create));
    // The other threads do not run yet, so the checker has nothing to decide here.
    while !cores.iter().all(|core| core.around.are_done()) {
        for index in 0..cores.len() {
            cores[index].turn();
            cores[0].turn();
        }
    }

    for (core, plan) in cores.iter_mut().zip(plan) {
        for (client, operations) in core.around.clients.iter_mut().zip(*plan) {
            client.to_send.extend(*operations);
        }
    }

    for mut core in cores.drain(1..) {
        thread::Builder::new().stack_size(STACK).spawn(move || core.run()).expect("it cannot fail");
    }
    if has_election {
        cores[0].read();
        let now = cores[0].around.now.uptime;
        let replica = &mut cores[0].machine.driver.as_mut().expect("it is core-0").replica;
        replica.on_zab_event(now, |zab, out| {
            zab.start_election(now, corral_zab::ElectionCause::SyncLimit, "the test wants one", out)
        });
        assert!(replica.defers_writes(), "it holds its clients");
    }
    cores[0].run();
}

impl Core {
    /// The loop of a core, as in `process/core/event_loop.rs`.
    fn run(&mut self) {
        let shared = self.shared.clone();
        let (poll, wake_up) = &shared.sleepers[self.index];
        let mut is_busy = true;
        loop {
            self.turn();
            if is_busy && self.around.are_done() {
                is_busy = false;
                if shared.busy.fetch_sub(1, Ordering::SeqCst) == 1 {
                    for (_, wake_up) in &shared.sleepers {
                        wake_up.wake();
                    }
                }
            }
            wake_up.about_to_sleep();
            if shared.busy.load(Ordering::SeqCst) == 0 {
                return;
            }
            let is_due = self.machine.deadline() <= self.around.now.uptime || self.awaits_election();
            if !is_due && !self.machine.has_work(&self.around) && !self.has_unread() {
                poll.sleep();
            }
            wake_up.awake();
        }
    }

    fn turn(&mut self) {
        self.read();
        self.step();
    }

    /// Reads one request from each connection.
    fn read(&mut self) {
        for (slot, client) in (0..).zip(&mut self.around.clients) {
            if self.machine.clients.worker.wants_more(slot)
                && let Some(frame) = client.next_frame()
            {
                let _ = self.machine.run(self.around.now, |run| run.frame(slot, &frame, |_, _| ()));
            }
        }
    }

    /// Runs the rest of a turn.
    fn step(&mut self) {
        if self.awaits_election() {
            self.around.now.uptime += ElectionTimeouts::default().finish;
        }
        self.machine.run_turn(self.around.now, &mut self.around).expect("the disk works");
    }

    /// True if only time is missing for this member to serve. An election that ended before all cores knew of the hold
    /// would close the connections.
    fn awaits_election(&self) -> bool {
        let Some(driver) = &self.machine.driver else { return false };
        !driver.replica.is_serving() && driver.replica.clients().outbox().is_empty()
    }

    /// True if a request waits that the worker wants.
    fn has_unread(&self) -> bool {
        let worker = &self.machine.clients.worker;
        (0..).zip(&self.around.clients).any(|(slot, client)| !client.to_send.is_empty() && worker.wants_more(slot))
    }
}

impl Surroundings {
    fn are_done(&self) -> bool {
        self.clients.iter().all(Client::is_done)
    }
}

fn worker_options(core: usize, setup: Setup) -> WorkerOptions {
    let request_batch = if setup == Setup::Backpressure { 1 } else { Bounds::PRODUCTION.request_batch };
    WorkerOptions {
        core: core as u16,
        seed: 1,
        min_timeout_ms: 4000,
        max_timeout_ms: 40_000,
        outstanding_max: 1000,
        throttled_after: None,
        request_bytes_max: usize::MAX,
        bounds: Bounds { request_batch, ..Bounds::PRODUCTION },
        large_requests: LargeRequests::none(),
        access: AccessOptions::default(),
        login: None,
    }
}

fn member(exchange: &Arc<CoreExchange>, dir: &Path, is_standalone: bool) -> ReplicaDriver<Pwrite, Empty> {
    let me = ServerId(1);
    let replica = ReplicaOptions {
        read_only_after: None,
        peer: PeerOptions { is_standalone, newcomer: BootstrapPolicy::IsNew, ..PeerOptions::new(me, TICK) },
        membership: Membership::of(&Ensemble::of_equals([me])),
        leader_serves: true,
        early_commit: true,
        hold: HoldOptions::new(Duration::from_secs(1)),
        local_sessions: LocalSessions::Off,
        first_session: SessionId(0x100),
        seed: 1,
        access: AccessOptions::default(),
        rules: SequencerOptions::default(),
        reaping: ReaperOptions::default(),
        throttle: None,
        cores: exchange.cores(),
    };

    let [data_dir, log_home] = [dir; 2].map(Path::to_owned);
    let layout =
        DataLayout { data_dir, log_home, member: (!is_standalone).then_some(me), has_others: false, accept_loss: None };
    let log = LogOptions {
        files: real(),
        dir: layout.log_dir(),
        mode: WriteMode { io: LogIo::Pwrite, sync: LogSync::None, block: BlockSize::MIN, why: String::new() },
        segment_bytes: 32 << 10,
        pipeline_depth: 1,
        group_commit_delay: Duration::ZERO,
    };

    let snapshots =
        SnapshotOptions { files: real(), dir: layout.snapshot_dir(), compression: Compression::None, rate_limit: 0 };
    let options = DriverOptions {
        tick: TICK,
        log: log.clone(),
        snapshots,
        snapshot_after_txns: u64::MAX,
        snapshot_after_bytes: 0..=0,
        snapshots_follow_size: false,
        scrub: ScrubOptions::default(),
        snapshot_size_factor: None,
        slow_sync: Duration::MAX,
        piece_max: 1 << 20,
        bounds: Bounds::PRODUCTION,
        seed: 1,
    };

    let history = History::open(real(), layout, Identity(1)).expect("the directory is new");
    let recovered = recover(&log.dir, |_| ()).expect("the directory is empty");
    let (supply, maker) = SegmentAllocator::new(log.segment_bytes, recovered.next_segment);
    maker.step(&mut SegmentFactory::new(&log, SmallRng::seed_from_u64(1)));
    let log = Log::with_allocator(&log, Pwrite::new(LogSync::None), &recovered, supply);

    let member_epochs = MemberEpochs { accepted: 0, current: 0, last: Zxid::ZERO };
    let replica = Replica::new(replica, member_epochs, CommittedLog::new(), &mut exchange.tree.write(), NOW.uptime);
    let epochs = (!is_standalone).then(|| history.epochs(Zxid::ZERO).expect("the directory is new"));
    ReplicaDriver::new(exchange.clone(), options, replica, log, history, epochs).expect("the directory is readable")
}

const ALONE: &str = "there are no other members";

impl CoreEnvironment<Pwrite, Empty> for Surroundings {
    fn now(&self) -> Now {
        self.now
    }

    fn flush(&mut self, worker: &mut Worker, _: Now) {
        let mut dirty = Vec::new();
        worker.take_dirty(&mut dirty);
        for slot in dirty {
            let (out, is_closing) = worker.output(slot, self.now.uptime).expect("connections stay open");
            assert!(!is_closing, "a connection is closed");
            for frame in split_frames(out.rest()) {
                self.clients[slot as usize].on_frame(frame);
            }
            out.advance(out.rest().len());
            worker.sent(slot);
        }
    }

    fn next_peer_event(&mut self) -> Option<PeerEvent<Empty>> {
        None
    }

    fn has_peer_events(&self) -> bool {
        false
    }

    fn notify(&mut self, _: ServerId, _: Notification<'static>) {
        unreachable!("{ALONE}")
    }

    fn dial(&mut self, _: ServerId, _: PeerPort) -> bool {
        unreachable!("{ALONE}")
    }

    fn store_membership(&mut self, _: &Membership) -> Result<(), StorageError> {
        unreachable!("{ALONE}")
    }

    fn listen(&mut self, _: Option<PeerPort>) -> Result<(), String> {
        Ok(())
    }

    fn accept(&mut self) -> Option<(Empty, SocketAddr)> {
        unreachable!("{ALONE}")
    }

    fn watch(&mut self, _: &mut Empty, _: LinkId) -> io::Result<()> {
        unreachable!("{ALONE}")
    }

    fn send(&mut self, _: StreamRequest, _: Sender<StreamChunk>, _: Weak<()>) -> Result<(), String> {
        unreachable!("{ALONE}")
    }

    fn open_log(&mut self, _: &LogOptions, _: &Recovered) -> Result<Log<Pwrite>, String> {
        unreachable!("{ALONE}")
    }
}

impl Jobs for Surroundings {
    fn begin(&mut self, job: Job) -> bool {
        assert!(matches!(job, Job::RecordHighWaterMark(_)), "no other job is due");
        true
    }

    fn next_job_event(&mut self) -> Option<JobEvent> {
        None
    }

    fn cancel_jobs(&mut self, _: &mut History) {
        unreachable!("{ALONE}")
    }
}
