//! One simulated server: the production code of a core (`corral_machine::event_loop`) with simulated connections and a
//! simulated disk.
//!
//! It has one core. The first connections of a real server also live on one core, and with them the log.
//!
//! **Invariants**: the settings are the defaults of a real server. All files are in a directory that the caller
//! removes.
//!
//! **Not here**: how long things take ([`super::wire::Costs`], [`super::device`]); when a server runs
//! ([`super::world`]).

use super::device::Device;
use super::hosts::Hosts;
use super::wire::{Clock, Costs, Lane, OneWayDelay, Pipe};
use corral_engine::disk::files::Files;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_engine::history::identity::Identity;
use corral_engine::history::retention::SnapshotOutcome;
use corral_engine::history::{DataLayout, History};
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::txnlog::allocator::{SegmentAllocator, SegmentMaker};
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{Log, LogOptions, Recovered, recover};
use corral_engine::{StorageError, Tree};
use corral_machine::budget::{Bounds, LargeRequests};
use corral_machine::clients::worker::{Worker, WorkerOptions};
use corral_machine::event_loop::{
    CoreEnvironment, CoreExchange, CoreMachine, DriverOptions, Job, JobEvent, Jobs, PeerEvent, ReplicaDriver,
    ScrubOptions, StreamChunk, StreamRequest, TurnEvent,
};
use corral_machine::replica::{Now, Replica, ReplicaOptions};
use corral_machine::streaming::SnapshotEncoder;
use corral_net::frame::Frames;
use corral_proto::peer::{Notification, PeerState};
use corral_proto::{ServerId, SessionId, Zxid};
use corral_server::config::{self, Config, Defaults};
use corral_server::process::replica_options;
use corral_zab::LinkId;
use corral_zab::committed_log::CommittedLog;
use corral_zab::message::MemberEpochs;
use corral_zab::{Ensemble, Membership, PeerOptions, PeerPort};
use crossbeam::channel::Sender;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Size of a log segment, the default of a real server. The next one is prepared in step with the log, so the size
/// decides how often a write meets that.
const SEGMENT_BYTES: u64 = 64 << 20;
/// Transactions after which the log is released, as after a snapshot.
const RELEASE_AFTER: u64 = 5_000;
/// The buffer for reading sockets.
const SCRATCH: usize = 256 << 10;
const FRAME_MAX: usize = 1 << 20;
pub(super) const REMOTE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2888);

struct Conn {
    slot: u32,
    requests: Lane,
    frames: Frames,
}

pub(super) struct Server {
    machine: CoreMachine<SimulatedDisk, Pipe>,
    conns: Vec<Conn>,
    scratch: Vec<u8>,
    pub outside: Outside,
}

/// What a server has besides its machine.
pub(super) struct Outside {
    pub clock: Clock,
    costs: Costs,
    exchange: Arc<CoreExchange>,
    disk: SimulatedDisk,
    device: Device,
    /// CPU time to submit a log write, in ns. `None`: the core waits for the write.
    submit_ns: Option<u64>,
    factory: SegmentFactory,
    maker: SegmentMaker,
    durable: Zxid,
    is_released: bool,
    /// Writes of its own clients that are not logged yet. Their CPU time is spent already.
    paid: u64,
    /// The other ends of the replies, by slot.
    replies: Vec<Lane>,
    links: Vec<Pipe>,
    pub is_listening: bool,
    /// Connections and votes of other members, with the time of their arrival.
    pub learners: VecDeque<(u64, Pipe)>,
    pub peer_events: VecDeque<(u64, PeerEvent<Pipe>)>,
    /// What this member sends to others: votes, and attempts to connect.
    pub votes: Vec<(ServerId, Notification<'static>)>,
    pub dials: Vec<ServerId>,
}

impl Server {
    /// Starts the server on host `index`, with its files in a new directory inside `parent`.
    pub(super) fn start(parent: &Path, hosts: &Hosts, index: usize, random: &mut SmallRng) -> Result<Server, String> {
        let me = ServerId(index as i64 + 1);
        let ensemble = &Arc::new(Ensemble::of_equals((1..=hosts.len() as i64).map(ServerId)));
        let times = hosts.times(index);
        let device = Device::new(times.clone(), SmallRng::seed_from_u64(random.random()));
        let seed = random.random();

        let dir = parent.join(me.0.to_string());
        std::fs::create_dir_all(&dir).map_err(|error| format!("cannot create {}: {error}", dir.display()))?;

        let text = |error: StorageError| error.to_string();
        let (config, _) = config::load(None, &[], &Defaults { cores: 1 }).map_err(|error| error.to_string())?;
        let disk = SimulatedDisk::new(&dir, seed);
        let files: Arc<dyn Files> = Arc::new(disk.clone());
        let layout = DataLayout {
            data_dir: dir.clone(),
            log_home: dir.clone(),
            member: (!ensemble.is_alone(me)).then_some(me),
            has_others: false,
            accept_loss: None,
        };

        let mut options = driver_options(&config, &files, layout.log_dir(), layout.snapshot_dir(), seed);
        options.log.mode.block = times.block_bytes.and_then(BlockSize::new).unwrap_or(BlockSize::DEFAULT);
        let is_member = layout.member.is_some();
        if is_member && times.uses_pwrite() {
            options.log.pipeline_depth = 1;
        }

        let history = History::open(files, layout, Identity(seed)).map_err(text)?;
        let recovered = recover(&options.log.dir, |_| ()).map_err(text)?;
        let factory = SegmentFactory::new(&options.log, SmallRng::seed_from_u64(seed));
        let (allocator, maker) = SegmentAllocator::new(SEGMENT_BYTES, recovered.next_segment);
        let log = Log::with_allocator(&options.log, disk.clone(), &recovered, allocator);

        let clock = Clock::default();
        let mut tree = Tree::new(seed);
        let now = now(&clock);
        let defaults = replica_options(&config, false, now, seed, 1);
        let replica = ReplicaOptions {
            peer: PeerOptions { me, is_standalone: ensemble.is_alone(me), ..defaults.peer },
            membership: Membership::of(ensemble),
            first_session: SessionId(me.0 << 56 | 1),
            ..defaults
        };
        let member_epochs = MemberEpochs { accepted: 0, current: 0, last: recovered.last };
        let replica = Replica::new(replica, member_epochs, CommittedLog::new(), &mut tree, now.uptime);

        let epochs = if ensemble.is_alone(me) { None } else { Some(history.epochs(Zxid::ZERO).map_err(text)?) };
        let exchange = Arc::new(CoreExchange::new(Box::new(clock.clone()), tree, 1, None));
        let tick = options.tick;
        let member = ReplicaDriver::new(exchange.clone(), options, replica, log, history, epochs)?;
        let machine = CoreMachine::new(exchange.clone(), worker_options(&config, seed), Some(member), tick);

        let outside = Outside {
            clock,
            costs: hosts.costs(index),
            exchange,
            disk,
            device,
            submit_ns: times.submit_ns(is_member),
            factory,
            maker,
            durable: Zxid::ZERO,
            is_released: false,
            paid: 0,
            replies: Vec::new(),
            links: Vec::new(),
            is_listening: false,
            learners: VecDeque::new(),
            peer_events: VecDeque::new(),
            votes: Vec::new(),
            dials: Vec::new(),
        };
        Ok(Server { machine, conns: Vec::new(), scratch: vec![0; SCRATCH], outside })
    }

    /// Accepts a client that is this far away. Returns the lanes for its requests and replies.
    pub(super) fn accept(&mut self, delay: &OneWayDelay) -> (Lane, Lane) {
        let slot = self.machine.clients.worker.open(REMOTE.ip()).slot;
        let requests = Lane::new(delay.clone());
        let replies = Lane::new(delay.clone());
        assert_eq!(slot as usize, self.outside.replies.len(), "connections are never closed");
        self.outside.replies.push(replies.clone());
        self.conns.push(Conn { slot, requests: requests.clone(), frames: Frames::new(FRAME_MAX) });
        (requests, replies)
    }

    /// Its role; `None` if it serves no clients.
    pub(super) fn role(&self) -> Option<PeerState> {
        let member = self.machine.driver.as_ref().expect("the only core has the member");
        member.replica.state().map(|(state, _)| state)
    }

    /// When it runs next.
    pub(super) fn next(&self) -> u64 {
        let Outside { clock, costs, device, links, learners, peer_events, .. } = &self.outside;
        let worker = &self.machine.clients.worker;
        let has_kept = |conn: &Conn| !conn.frames.kept().is_empty() && worker.wants_more(conn.slot);
        if self.machine.has_work(&self.outside) || self.conns.iter().any(has_kept) {
            return clock.now();
        }

        let requests = self.conns.iter().map(|conn| (conn.requests.next(), conn.slot));
        let requests = requests.filter(|(at, slot)| *at < u64::MAX && worker.wants_more(*slot)).map(|(at, _)| at);
        let members = links.iter().map(|link| link.inbound.next());
        let learner = learners.front().map(|(at, _)| *at);
        let peer_event = peer_events.front().map(|(at, _)| *at);
        let members = members.chain(learner).chain(peer_event);
        let message = costs.awake(clock.now(), requests.chain(members).min().unwrap_or(u64::MAX));

        let deadline = self.machine.deadline().as_nanos() as u64 + 1;
        // The time of a write includes waking up.
        message.min(device.next()).min(deadline).max(clock.now())
    }

    /// Runs one turn at `at`: reads what has arrived, and does all work that it makes possible.
    pub(super) fn turn(&mut self, at: u64) -> Result<(), String> {
        let Server { machine, conns, scratch, outside } = self;
        let Outside { clock, costs, .. } = outside;
        clock.wait_until(at);
        while let Some(position) = outside.device.take_done(clock.now()) {
            outside.disk.finish(position);
        }

        clock.spend(costs.turn);
        let started = now(clock);
        for conn in conns {
            if !machine.clients.worker.wants_more(conn.slot) {
                continue;
            }
            let len = conn.requests.receive(scratch, clock, costs);
            if len == 0 && conn.frames.kept().is_empty() {
                continue;
            }

            let fed = machine.run(started, |run| {
                conn.frames.feed(&scratch[..len], |frame| {
                    clock.spend(costs.request);
                    outside.paid += 1;
                    run.frame(conn.slot, frame, |_, _| ())
                })
            });
            let _ = fed.map_err(|error| error.to_string())?;
        }

        // The machine has the other clone of an open link.
        outside.links.retain(|link| Rc::strong_count(&link.link) > 1);
        for link in outside.links.iter().filter(|link| link.inbound.next() <= clock.now()) {
            machine.link_event(link.link.get().expect("set when it was watched"), true, false);
        }
        if outside.learners.front().is_some_and(|(at, _)| *at <= clock.now()) {
            machine.learner_waiting();
        }
        machine.run_turn(started, outside).map_err(|error| error.to_string())?;

        // A real server has a thread that makes segments ahead of need.
        let before = outside.disk.file_bytes();
        while outside.maker.step(&mut outside.factory) {}
        let zeros = outside.disk.file_bytes() - before;
        if zeros > 0 {
            outside.device.fill(outside.clock.now(), zeros);
        }
        Ok(())
    }
}

fn now(clock: &Clock) -> Now {
    let uptime = Duration::from_nanos(clock.now());
    Now { uptime, wall_ms: uptime.as_millis() as i64 }
}

fn driver_options(
    config: &Config,
    files: &Arc<dyn Files>,
    log: PathBuf,
    snapshots: PathBuf,
    seed: u64,
) -> DriverOptions {
    DriverOptions {
        tick: Duration::from_millis(config.tick_ms.into()),
        log: LogOptions {
            files: files.clone(),
            dir: log,
            mode: WriteMode {
                io: LogIo::UringDirect,
                sync: LogSync::Dsync,
                block: BlockSize::DEFAULT,
                why: String::new(),
            },
            segment_bytes: SEGMENT_BYTES,
            pipeline_depth: config.log.pipeline_depth as usize,
            group_commit_delay: Duration::from_micros(config.log.group_commit_delay_us.into()),
        },
        snapshots: SnapshotOptions {
            files: files.clone(),
            dir: snapshots,
            compression: Compression::None,
            rate_limit: 0,
        },
        snapshot_after_txns: RELEASE_AFTER,
        snapshot_after_bytes: 0..=0,
        snapshots_follow_size: false,
        scrub: ScrubOptions::default(),
        snapshot_size_factor: None,
        slow_sync: Duration::MAX,
        piece_max: FRAME_MAX,
        bounds: Bounds::PRODUCTION,
        seed,
    }
}

fn worker_options(config: &Config, seed: u64) -> WorkerOptions {
    WorkerOptions {
        core: 0,
        seed,
        min_timeout_ms: config.min_session_timeout_ms as i32,
        max_timeout_ms: config.max_session_timeout_ms as i32,
        outstanding_max: config.outstanding_max as usize,
        throttled_after: None,
        request_bytes_max: config.frame_bytes_max as usize,
        bounds: Bounds::PRODUCTION,
        large_requests: LargeRequests::none(),
        access: config.access.clone(),
        login: None,
    }
}

impl CoreEnvironment<SimulatedDisk, Pipe> for Outside {
    fn now(&self) -> Now {
        now(&self.clock)
    }

    fn flush(&mut self, worker: &mut Worker, now: Now) {
        let mut dirty = Vec::new();
        worker.take_dirty(&mut dirty);
        for slot in dirty {
            let Some((out, _)) = worker.output(slot, now.uptime) else { continue };
            let bytes = out.rest().to_vec();
            out.advance(bytes.len());
            if !bytes.is_empty() {
                self.replies[slot as usize].send(bytes, &self.clock, &self.costs);
            }
            worker.take_unsent(slot);
            worker.sent(slot);
        }
    }

    fn next_peer_event(&mut self) -> Option<PeerEvent<Pipe>> {
        let now = self.clock.now();
        self.peer_events.pop_front_if(|(at, _)| *at <= now).map(|(_, event)| event)
    }

    fn has_peer_events(&self) -> bool {
        self.peer_events.front().is_some_and(|(at, _)| *at <= self.clock.now())
    }

    fn notify(&mut self, to: ServerId, notification: Notification<'static>) {
        self.votes.push((to, notification));
    }

    fn dial(&mut self, leader: ServerId, _: PeerPort) -> bool {
        self.dials.push(leader);
        true
    }

    fn store_membership(&mut self, _: &Membership) -> Result<(), StorageError> {
        unreachable!("the members of a prediction never change")
    }

    fn listen(&mut self, port: Option<PeerPort>) -> Result<(), String> {
        self.is_listening = port.is_some();
        Ok(())
    }

    fn accept(&mut self) -> Option<(Pipe, SocketAddr)> {
        let now = self.clock.now();
        self.learners.pop_front_if(|(at, _)| *at <= now).map(|(_, pipe)| (pipe, REMOTE))
    }

    fn watch(&mut self, stream: &mut Pipe, link: LinkId) -> io::Result<()> {
        stream.link.set(Some(link));
        self.links.push(stream.clone());
        Ok(())
    }

    fn send(&mut self, request: StreamRequest, pieces: Sender<StreamChunk>, _: Weak<()>) -> Result<(), String> {
        let StreamRequest::Tree { zxid, .. } = request else { unreachable!("no learner falls behind") };
        let tree = self.exchange.tree.read();
        let mut bytes = Vec::new();
        let mut encoder = SnapshotEncoder::new(&tree, zxid, &mut bytes);
        while encoder.step(&tree, usize::MAX, FRAME_MAX, &mut bytes) {}

        pieces.try_send(StreamChunk::Bytes(bytes.into())).map_err(|error| error.to_string())?;
        pieces.try_send(StreamChunk::End).map_err(|error| error.to_string())
    }

    fn open_log(&mut self, options: &LogOptions, recovered: &Recovered) -> Result<Log<SimulatedDisk>, String> {
        let (allocator, maker) = SegmentAllocator::new(SEGMENT_BYTES, recovered.next_segment);
        self.factory = SegmentFactory::new(options, SmallRng::seed_from_u64(1));
        self.maker = maker;
        Ok(Log::with_allocator(options, self.disk.clone(), recovered, allocator))
    }

    fn observe(&mut self, event: TurnEvent<'_>) {
        match event {
            TurnEvent::Submitted(bytes) => {
                self.device.submit(self.clock.now(), bytes);
                match self.submit_ns {
                    Some(ns) => self.clock.spend(ns),
                    None => self.clock.wait_until(self.device.next()),
                }
            }
            TurnEvent::Logged(run, leads) => {
                let writes = run.records().count() as u64;
                let paid = writes.min(self.paid);
                self.paid -= paid;
                self.clock.spend((writes - paid) * self.costs.request);
                if leads {
                    self.clock.spend(writes * self.costs.proposal() * self.links.len() as u64);
                }
            }
            TurnEvent::Durable(upto) => self.durable = upto,
            _ => {}
        }
    }
}

impl Jobs for Outside {
    /// Snapshots take no time here. They only release the log.
    fn begin(&mut self, job: Job) -> bool {
        self.is_released |= matches!(job, Job::Snapshot { .. });
        true
    }

    fn next_job_event(&mut self) -> Option<JobEvent> {
        if !self.is_released {
            return None;
        }
        self.is_released = false;

        let start = self.durable;
        let taken = SnapshotOutcome::Taken { start, took: Duration::ZERO, bytes: 0, release_log_upto: Some(start) };
        Some(JobEvent::Snapshot(taken))
    }

    fn cancel_jobs(&mut self, _: &mut History) {}
}
