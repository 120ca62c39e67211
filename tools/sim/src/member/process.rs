//! A running process of a member: its cores, its clock, and the state of the threads around the cores.
//!
//! **Not here**: how it is started, and what outlives it ([`super::SimulatedMember`]); when its threads run (`world`).

use super::super::network::{LifeId, Pipe};
use super::super::votes::VoteThread;
use corral_engine::Corruption;
use corral_engine::disk::cold_read::Series;
use corral_engine::disk::metered::Account;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::scrub::{ScrubOrder, check};
use corral_engine::snapshot::received::QueueWriter;
use corral_engine::snapshot::writer::{Beginning, SnapshotOptions};
use corral_engine::txnlog::allocator::SegmentMaker;
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_machine::event_loop::{CoreExchange, CoreMachine, Host, Job, JobEvent, PeerEvent, StreamChunk};
use corral_machine::replica::{Now, Replica};
use corral_machine::tree_transfer::{TreeFormat, TreeSender};
use corral_proto::Zxid;
use corral_server::membership_store::{Members, MembershipStore};
use corral_zab::log_range::LogRange;
use crossbeam::channel::Sender;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

pub(in super::super) struct Life {
    /// Its cores. The first one has the member of the ensemble.
    pub(in super::super) cores: Vec<CoreMachine<SimulatedDisk, Pipe>>,
    pub(in super::super) process: ProcessState,
}

/// Everything in a process around its cores.
pub(in super::super) struct ProcessState {
    pub(in super::super) id: LifeId,
    pub(super) began: Duration,
    /// The memory that its cores have allocated.
    pub(in super::super) account: Account,
    pub(in super::super) connections_max: usize,
    /// It is shutting down, and is not started again before this time.
    pub(in super::super) restarts_at: Option<Duration>,
    /// The last transaction that the member had ordered when its shutdown began. It may reach the log later.
    pub(in super::super) ordered_before_shutdown: Zxid,
    /// It shuts down for this long after its next snapshot.
    pub(in super::super) stops_after_snapshot: Option<Duration>,
    /// The speed of its clock; 1.0 is exact.
    pub(super) rate: f64,
    pub(super) wall_error_ms: i64,
    pub(in super::super) exchange: Arc<CoreExchange>,
    pub(in super::super) wake_ups: Arc<WakeUps>,
    pub(super) factory: SegmentFactory,
    pub(in super::super) maker: SegmentMaker,
    pub(in super::super) is_supplying: bool,
    pub(in super::super) snapshots: SnapshotOptions,
    pub(in super::super) log_dir: PathBuf,
    /// The snapshot in progress.
    pub(in super::super) snapshot_job: Option<Job>,
    /// That job has begun, and walks the tree at this time.
    pub(in super::super) slow_snapshot: Option<(Beginning, Duration)>,
    /// Writes a leader's snapshot while it arrives. In production it has its own thread.
    pub(in super::super) received_writer: Weak<QueueWriter>,
    /// Its next step is planned.
    pub(in super::super) is_writing_received: bool,
    pub(in super::super) job_events: VecDeque<JobEvent>,
    /// The members as `core-0` has stored them last, and their files.
    pub(in super::super) members: Members,
    pub(in super::super) membership_files: MembershipStore,
    /// The number of the port on which it accepts learners.
    pub(in super::super) learner_port: Option<u16>,
    /// The thread for votes. A server that runs alone has none.
    pub(in super::super) votes: Option<VoteThread>,
    /// Learners that have connected, and messages from the thread for votes.
    pub(in super::super) connected_learners: VecDeque<Pipe>,
    pub(in super::super) peer_events: VecDeque<PeerEvent<Pipe>>,
    /// The histories that are being sent to learners.
    pub(in super::super) streams: BTreeMap<u64, Stream>,
    pub(in super::super) next_stream: u64,
    /// The client connections of each core, from the slot in its worker to the connection's id in the
    /// simulator.
    pub(in super::super) conns: Vec<BTreeMap<u32, u64>>,
    /// The connections of each core with data that has arrived and was not read.
    pub(in super::super) unread: Vec<BTreeSet<u32>>,
    /// Each core can take no event until then, because it has long work to do.
    pub(in super::super) busy_until: Vec<Duration>,
    /// The last turn of `core-0` has made a file operation on a disk that hangs.
    pub(in super::super) waits_for_disk: bool,
    /// Another thread has prompted `core-0` while it was busy. Its next turn has that input, even if a timer begins it.
    pub(in super::super) is_prompted: bool,
    /// When each core's timer fires next. `is_due`: a turn is planned anyway.
    pub(in super::super) wakes_at: Vec<Duration>,
    pub(in super::super) is_due: Vec<bool>,
    /// Number of turns that each core has taken in a row without input from outside.
    pub(in super::super) turns_without_input: Vec<u32>,
    pub(in super::super) turned_at: Vec<Duration>,
    pub(in super::super) last_role: &'static str,
}

/// A history on its way to a learner. In production, a separate thread sends it.
pub(in super::super) struct Stream {
    /// The member that it is for.
    pub(in super::super) learner: usize,
    pub(in super::super) chunks: Sender<StreamChunk>,
    pub(in super::super) wanted: Weak<()>,
    /// Chunks that are ready, but not sent yet.
    pub(in super::super) ready: VecDeque<StreamChunk>,
    pub(in super::super) what: StreamSource,
}

pub(in super::super) enum StreamSource {
    Tree { zxid: Zxid, format: TreeFormat, sender: Option<TreeSender> },
    Log { range: LogRange, checks_trunc: bool },
    Done,
}

/// The clock and the wake-ups of a process.
#[derive(Default)]
pub(in super::super) struct WakeUps {
    uptime_ns: AtomicU64,
    woken: AtomicU64,
    /// With injected lock contention, how often a reader has checked whether it should yield.
    yield_checks: Option<AtomicU64>,
}

impl WakeUps {
    pub(super) fn new(is_contended: bool) -> WakeUps {
        WakeUps { yield_checks: is_contended.then(AtomicU64::default), ..WakeUps::default() }
    }

    pub(in super::super) fn set(&self, uptime: Duration) {
        self.uptime_ns.store(uptime.as_nanos() as u64, Ordering::Relaxed);
    }

    pub(in super::super) fn wake(&self, core: usize) {
        self.woken.fetch_or(1 << core, Ordering::Relaxed);
    }

    pub(in super::super) fn take_woken(&self) -> impl Iterator<Item = usize> + use<> {
        let woken = self.woken.swap(0, Ordering::Relaxed);
        (0..64).filter(move |core| woken & (1 << core) != 0)
    }
}

/// [`WakeUps`] as the host of the machines.
pub(super) struct Shared(pub(super) Arc<WakeUps>);

impl Host for Shared {
    fn uptime(&self) -> Duration {
        Duration::from_nanos(self.0.uptime_ns.load(Ordering::Relaxed))
    }

    fn wake(&self, core: usize) {
        self.0.wake(core);
    }

    fn injects_contention(&self) -> bool {
        self.0.yield_checks.as_ref().is_some_and(|checks| checks.fetch_add(1, Ordering::Relaxed) % 3 == 0)
    }
}

impl Life {
    /// The replica, which runs on the first core.
    pub(in super::super) fn replica(&self) -> &Replica {
        &self.cores[0].driver.as_ref().expect("the first core has the driver").replica
    }

    /// True if a file that a restart could need is corrupt.
    pub(in super::super) fn has_corrupt_files(&self) -> bool {
        let log = self.cores[0].driver.as_ref().expect("the first core has the driver").log().durable_parts();
        !self.process.scrub(ScrubOrder { log, except: BTreeSet::new() }).is_empty()
    }

    /// The simulated time at which the clock of this process shows `uptime`.
    pub(in super::super) fn true_time(&self, uptime: Duration) -> Duration {
        self.process.began + uptime.div_f64(self.process.rate) + Duration::from_nanos(1)
    }
}

impl ProcessState {
    /// Its clocks at a simulated time.
    pub(in super::super) fn now(&self, true_time: Duration) -> Now {
        let uptime = (true_time - self.began).mul_f64(self.rate);
        Now { uptime, wall_ms: 1_700_000_000_000 + true_time.as_millis() as i64 + self.wall_error_ms }
    }

    /// Checks files of the history, as a thread does in production.
    pub(in super::super) fn scrub(&self, order: ScrubOrder) -> Vec<Corruption> {
        let mut series = Series::new(0, Arc::default());
        let files = order.files(&self.snapshots.dir).expect("the disk can be read");
        let check_file = |file| check(&*self.snapshots.files, file, &mut series).expect("the disk can be read");
        files.iter().filter_map(check_file).collect()
    }

    /// Ends the segment maker. It leaves the deletion of segments of more than `long_bytes` to the next process.
    pub(in super::super) fn shut_down(&mut self, long_bytes: u64) {
        self.maker.shut_down(&mut self.factory, long_bytes);
    }

    /// Carries out one job of the segment maker.
    pub(in super::super) fn supply(&mut self) {
        self.maker.step(&mut self.factory);
    }
}
