//! One core as an I/O-free state machine. A *turn* is one iteration of the core's event loop.
//!
//! Every core serves its own [`Clients`]. On `core-0` the machine also has a [`ReplicaDriver`], which owns the
//! [`Replica`]. The replica sequences and forwards writes, and tracks sessions. It contains the ZAB state machine
//! ([`corral_zab::ZabPeer`]), performs no I/O, and only emits actions. The driver connects it with these parts:
//!
//! - `cores`: the queues between the cores, and admission control;
//! - `peers`: the votes, and the *links*, which are the connections between a leader and its learners;
//! - `history`: this member's log, snapshots and epochs;
//! - `maintenance`: snapshots, purges, scrubbing and compaction;
//! - `resync`: the truncation or replacement of the history on the leader's order.
//!
//! The caller passes in what arrived, runs a turn ([`CoreMachine::run_turn`]), and sleeps until the next event or
//! [`CoreMachine::deadline`]. It does not sleep while [`CoreMachine::has_work`] returns true. Threads drive the
//! machine with sockets and a device (`corral_server::process`). The simulator drives it with a simulated network
//! and disk. Neither has turn logic of its own: everything outside the machine is behind [`CoreEnvironment`],
//! the [`Host`] trait (which reads the uptime and wakes other cores), the streams and the disk.
//!
//! **Invariants**: a turn also does the follow-up work that it unblocks, or else `has_work` returns true afterwards. A
//! log write is submitted before replies are sent to clients. Only the replica's pending messages to other members,
//! such as proposals, may be sent ahead of it. The exception is `pwrite`: it blocks the core, so all messages are sent
//! first.
//!
//! **Not here**: threads, sockets, clocks.

pub(crate) mod cores;
mod driver;
mod error;
mod history;
mod jobs;
mod maintenance;
mod member;
mod peers;
mod resync;
mod shutdown;

pub use cores::exchange::CoreExchange;
pub use cores::frontend::Clients;
pub use cores::host::Host;
pub use cores::port::ReplicaPort;
pub use cores::run::Run;
pub use corral_zab::{PeerPort, half_tick};
pub use driver::ReplicaDriver;
pub use error::TurnError;
pub use jobs::{Job, JobEvent, Jobs, LogProgress, RestoreObserver, ScrubEvent};
pub use member::{DriverOptions, ScrubOptions};
pub use peers::send_queue::StreamChunk;
pub use peers::votes::{Attempt, PeerStream, VoteConns, VoteEnvironment, VoteOptions, hello};

use crate::budget::BudgetState;
use crate::clients::worker::{Worker, WorkerOptions};
use crate::replica::{Now, Replica};
use corral_engine::disk::Disk;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::RecordRun;
use corral_engine::txnlog::{Log, LogOptions, Recovered};
use corral_engine::{StorageError, Tree};
use corral_proto::peer::Notification;
use corral_proto::{ServerId, Zxid};
use corral_zab::LinkId;
use corral_zab::Membership;
use corral_zab::log_range::LogRange;
use corral_zab::retirement::Retirement;
use corral_zab::roster::Credentials;
use corral_zab::{Suspicion, VoteAnnex};
use crossbeam::channel::Sender;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// With at most this many connections to flush, replies go to clients before the commit goes to learners.
const REPLIES_BEFORE_COMMITS_MAX: usize = 4;

/// A message from another member that did not come over a link.
#[expect(clippy::large_enum_variant, reason = "nearly all events are votes")]
pub enum PeerEvent<S> {
    /// A vote from the peer with this id and address, the text of its configuration if the membership can change, and
    /// its annex.
    Vote((ServerId, SocketAddr), Notification<'static>, Option<String>, VoteAnnex),
    /// The peer with this id is at the first address, and another process at the second one uses its id.
    Duplicate(ServerId, SocketAddr, SocketAddr),
    /// The peer with this id, which this member has dialled, has survived a disaster recovery.
    Recovered(ServerId, Retirement),
    /// The process of the peer with this id has ended.
    Gone(ServerId),
    /// The result of dialling this leader or observer master: the connection, or `None` if that failed.
    Dialed(ServerId, Option<(S, SocketAddr)>),
}

/// A step that a turn has taken, reported to observers such as the simulator's checks.
pub enum TurnEvent<'a> {
    /// Transactions are on their way to the disk, and to the learners. The flag is true if this member is an
    /// established leader, one that serves clients.
    Logged(&'a RecordRun, bool),
    /// A batch of this many bytes was submitted to the disk.
    Submitted(usize),
    /// Everything up to this zxid is durable on this member.
    Durable(Zxid),
    /// Transactions were applied to the tree. The flag has the same meaning as in `Logged`.
    Applied(&'a Tree, bool),
    /// The member begins to serve clients.
    Serves(&'a Replica, &'a Tree),
    /// The member has persisted this epoch as its `currentEpoch`. This happens on leaders and learners alike.
    AdoptedEpoch(u32),
    /// The log was truncated and now ends here.
    Truncated(Zxid),
    /// A leader has ordered a truncation to this zxid, although later transactions were committed.
    LosesCommitted(Zxid),
    /// The local log and snapshots are quarantined, because they have diverged from the leader's history.
    GivesUpHistory,
    /// The history was replaced by the snapshot of this zxid, which came over this link.
    Loaded(LinkId, Zxid),
}

/// The data that a leader streams to a learner in order to synchronize it.
pub enum StreamRequest {
    /// A snapshot of the tree.
    Tree {
        link: LinkId,
        /// The tree is sent as it is at this zxid or a little later.
        zxid: Zxid,
        format: crate::tree_transfer::TreeFormat,
    },
    /// A range of the log on the disk.
    Log {
        range: LogRange,
        /// The learner may be sent a checked `TRUNC` ([`corral_zab::sync`]).
        checks_trunc: bool,
    },
}

/// Everything that a machine needs from its environment. `D` is the log's disk, `S` a stream to another member.
pub trait CoreEnvironment<D: Disk, S>: Jobs {
    fn now(&self) -> Now;
    /// Sends pending output to the connections named by [`Worker::take_dirty`].
    fn flush(&mut self, worker: &mut Worker, now: Now);

    /// The next vote or dialled connection, if there is one.
    fn next_peer_event(&mut self) -> Option<PeerEvent<S>>;
    fn has_peer_events(&self) -> bool;
    /// Sends a vote to another member over the election port. The message may be lost.
    fn notify(&mut self, to: ServerId, notification: Notification<'static>);
    /// Puts this into the annex of the votes from now on.
    fn show_suspicion(&mut self, _: Option<Suspicion>) {}
    /// Starts to connect to a leader or an observer master. [`CoreEnvironment::next_peer_event`] returns the result.
    /// False if no attempt can be made now.
    fn dial(&mut self, to: ServerId, port: PeerPort) -> bool;
    /// Appends these credentials, which are durable, to the votes from now on.
    fn show_credentials(&mut self, _: &Credentials) {}
    /// Makes a membership durable, and then uses its addresses.
    fn store_membership(&mut self, membership: &Membership) -> Result<(), StorageError>;
    /// Closes the port for learners, and opens this one. An error is fatal.
    fn listen(&mut self, port: Option<PeerPort>) -> Result<(), String>;
    /// The next learner that has connected, with its address.
    fn accept(&mut self) -> Option<(S, SocketAddr)>;
    /// Registers a link's stream for events. They are reported with [`CoreMachine::link_event`].
    fn watch(&mut self, stream: &mut S, link: LinkId) -> io::Result<()>;
    /// Starts to send `what` over a link, as a series of `chunks`. Sending may stop once `wanted` has been dropped. An
    /// error is fatal.
    fn send(&mut self, what: StreamRequest, chunks: Sender<StreamChunk>, wanted: Weak<()>) -> Result<(), String>;

    /// Opens the log at the end that recovery has found. An error is fatal.
    fn open_log(&mut self, options: &LogOptions, recovered: &Recovered) -> Result<Log<D>, String>;
    /// Observes a step of the turn. Does nothing by default.
    fn observe(&mut self, _: TurnEvent<'_>) {}
}

pub struct CoreMachine<D: Disk, S> {
    pub clients: Clients,
    /// The member of the ensemble; only on `core-0`.
    pub driver: Option<ReplicaDriver<D, S>>,
    shutdown: Option<shutdown::Shutdown>,
}

impl<D: Disk, S: Read + Write> CoreMachine<D, S> {
    /// Makes a core. `core-0` also gets the member. `tick` is `tickTime`.
    pub fn new(
        exchange: Arc<CoreExchange>,
        options: WorkerOptions,
        driver: Option<ReplicaDriver<D, S>>,
        tick: Duration,
    ) -> CoreMachine<D, S> {
        CoreMachine { clients: Clients::new(exchange, options, tick), driver, shutdown: None }
    }

    /// Runs `work` with the worker, the tree and a [`ReplicaPort`], which is a handle for submitting requests to the
    /// replica: by a direct call on `core-0`, and through a queue elsewhere. The tree does not change while `work`
    /// runs. The worker first receives the queued replies and watch events of all transactions that have been applied
    /// to the tree.
    pub fn with_tree<R>(&mut self, now: Now, work: impl FnOnce(&mut Worker, &Tree, &mut ReplicaPort<'_>) -> R) -> R {
        self.run(now, |run| run.with_tree(work))
    }

    /// Does `work` as one [`Run`], which locks the tree only if a request needs it.
    pub fn run<R>(&mut self, now: Now, work: impl FnOnce(&mut Run<'_>) -> R) -> R {
        let intake = self.driver.as_mut().map(|driver| driver.intake(now));
        self.clients.run(now, intake, work)
    }

    /// A link is readable or writable. `half_closed` means that the other side will send no more.
    pub fn link_event(&mut self, link: LinkId, readable: bool, half_closed: bool) {
        if let Some(driver) = &mut self.driver {
            driver.link_event(link, readable, half_closed);
        }
    }

    /// A learner may have connected: the next turn accepts it.
    pub fn learner_waiting(&mut self) {
        if let Some(driver) = &mut self.driver {
            driver.mark_accept_ready();
        }
    }

    /// Does all work of this core except reading from client sockets. Every error is fatal, and nothing is acknowledged
    /// after it.
    pub fn run_turn(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        match &mut self.driver {
            Some(driver) => Self::drive_replica(driver, &mut self.clients, now, environment)?,
            None => {
                self.clients.pass_wake_ups_on();
                self.clients.report_activity(now.uptime);
            }
        }
        self.serve_clients(now, environment);
        self.continue_shutdown(now, environment);
        Ok(())
    }

    /// The part of a turn that only `core-0` runs: it admits, logs, replicates and applies writes.
    fn drive_replica(
        driver: &mut ReplicaDriver<D, S>,
        clients: &mut Clients,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        // A session that was active during this turn must not expire in it, however long the previous turn took.
        let may_expire = driver.replica.is_expiry_due(now.uptime);
        if let Some(report) = clients.take_active_sessions(now.uptime, may_expire) {
            driver.replica.on_active_sessions(&report, now.uptime);
        }

        driver.replica.notice_pause(now.uptime);
        driver.follow_memory(now);
        driver.admit(now);
        driver.expire(now);
        driver.continue_closing(now);
        driver.reap_expired_nodes(now);
        let was_unconfirmed = driver.replica.may_be_deposed();
        driver.receive_from_peers(now, environment)?;
        // The next turn may follow another pause.
        if was_unconfirmed {
            driver.admit(now);
        }
        driver.order_resumptions(now);
        driver.shed_forwarded_writes(now);

        // With io_uring this only queues the write. `start_queued_writes`, or the core's next wait, makes the system
        // call.
        driver.submit(now, environment)?;
        if driver.has_actions() {
            driver.send(now, environment)?;
        }

        let later = environment.now();
        driver.complete(later, environment)?;
        if !mutation::is_on(Mutation::ChangesAreAppliedBeforeTheyAreActive) {
            driver.store_membership(later, environment)?;
        }

        // The result is the *deliveries* for this core: the replies and changes that `core-0` produces for a worker.
        let local_deliveries = driver.apply(clients.worker.interest(), later, environment);
        driver.publish_role();
        clients.deliver(driver.intake(later), &local_deliveries, later);

        // A few replies leave before the learners hear of the commit. Many replies would delay the
        // learners' clients. Without replies, the system call in which this core goes to sleep also
        // submits the batch.
        if (1..=REPLIES_BEFORE_COMMITS_MAX).contains(&clients.worker.dirty()) || driver.has_blocking_log_write() {
            driver.start_queued_writes();
            environment.flush(&mut clients.worker, later);
        }

        // A request that was blocked behind a write that has now been answered may be in the next batch, and the disk
        // may be free now.
        driver.submit(later, environment)?;
        driver.control_flows(later, environment)?;
        driver.send(later, environment)?;

        driver.maintain(later, environment);
        Ok(())
    }

    /// The part of a turn that every core runs: it retries stalled requests, sends replies and continues long work.
    fn serve_clients(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        // Retry the requests that had to wait, for example under backpressure, and process the deliveries queued by
        // `core-0`.
        if self.clients.worker.is_stalled() || self.clients.has_deliveries() {
            self.run(now, |run| run.catch_up());
        }
        self.clients.review_memory(now.uptime);
        self.clients.worker.check_hold(now.uptime);

        // The disk takes longest, so its batch goes out before the replies and before the next time slice of *long
        // work*, such as a huge getChildren reply.
        let has_long_work = self.clients.worker.has_long_work();
        if (self.clients.worker.dirty() > 0 || has_long_work)
            && let Some(driver) = &mut self.driver
        {
            driver.start_queued_writes();
        }
        environment.flush(&mut self.clients.worker, now);

        if has_long_work {
            self.with_tree(now, |worker, tree, _| worker.run_long_work_slice(tree, now.uptime));
            self.clients.worker.finish_long_read(now.uptime);
            for _ in 0..self.clients.worker.restoration_slices() {
                self.run(now, |run| run.restore_watches());
            }
            environment.flush(&mut self.clients.worker, now);
        }
    }

    /// The current size and the limit of each buffer for clients and peers.
    pub fn budgets(&self) -> impl Iterator<Item = BudgetState> {
        let of_driver = self.driver.iter().flat_map(|driver| driver.budgets_for_learners().chain([driver.backlog()]));
        self.clients.budgets().chain(of_driver)
    }

    /// Returns true if another turn would find work at once that no event announces.
    pub fn has_work(&self, environment: &dyn CoreEnvironment<D, S>) -> bool {
        match &self.driver {
            Some(driver) => self.clients.has_work(Some(&driver.admission)) || driver.has_work(environment),
            None => self.clients.has_work(None),
        }
    }

    /// The time of the next turn if no event comes first, measured from the server's start.
    pub fn deadline(&self) -> Duration {
        let deadline = self.driver.as_ref().and_then(ReplicaDriver::deadline);
        deadline.into_iter().chain(self.clients.worker.deadline()).fold(self.clients.next_report_at, Duration::min)
    }
}
