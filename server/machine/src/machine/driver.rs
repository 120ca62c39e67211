//! The ensemble member's part of a turn on `core-0`.
//!
//! Requests of all cores go into the log, and committed transactions go into the tree. The results go back to the
//! cores.
//!
//! **Invariants**: the tree's lock is held from applying a transaction until its results are queued for every
//! core; after a pause of this core no session expires before every client had time to be heard.
//!
//! **Not here**: decisions ([`crate::replica`]), the log's disk ([`super::durability`]), messages from and to other
//! members ([`super::actions`]), storage maintenance ([`super::maintenance`]).

use super::admission::Admission;
use super::alarm::Alarm;
use super::deferred::bytes_of;
use super::disk_space::DiskSpace;
use super::exchange::CoreExchange;
use super::inbox::{Inbox, ReplicaRequest};
use super::links::Links;
use super::maintenance::Maintenance;
use super::notices::Notices;
use super::peers::Peers;
use super::port::DirectPort;
use super::relay::FIRST_FAN_OUT;
use super::retention::Retention;
use super::scrubbing::{ScrubOptions, Scrubbing};
use super::{CoreEnvironment, TurnEvent};
use crate::budget::{Bounds, BudgetState};
use crate::clients::delivery::Delivery;
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use crate::replica::{ApplyLimits, Now, Replica};
use crate::stages::Timeline;
use corral_engine::disk::Disk;
use corral_engine::histogram::Histogram;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::{History, SnapshotDir};
use corral_engine::snapshot::schedule::Schedule;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::tree::Change;
use corral_engine::txnlog::{Log, LogOptions};
use corral_proto::Zxid;
use corral_proto::peer::PeerState;
use corral_zab::roster::Credentials;
use std::io::{Read, Write};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Transactions applied while the tree's lock is held once, and their bytes. One transaction can change thousands of
/// nodes.
const APPLY_TXNS_MAX: usize = 256;
const APPLY_BYTES_MAX: usize = 256 << 10;
/// A turn takes no further batch from the other cores after this many requests of each inbox.
const REQUESTS_PER_TURN: usize = 1024;

/// Options of a member.
#[derive(Clone, Debug)]
pub struct DriverOptions {
    /// One tick (`tickTime`).
    pub tick: Duration,
    /// Where and how the log is written.
    pub log: LogOptions,
    /// Where and how snapshots are written.
    pub snapshots: SnapshotOptions,
    /// The upper bound for the transactions between two snapshots.
    pub snapshot_after_txns: u64,
    /// The limit for the bytes of log between two snapshots, which grows with the tree within this range. 0 is none.
    pub snapshot_after_bytes: RangeInclusive<u64>,
    /// The bound for transactions also waits for a log of about the snapshot's size ([`Schedule::wait_for_log`]).
    pub snapshots_follow_size: bool,
    /// When the files of the history are checked.
    pub scrub: ScrubOptions,
    /// A learner is sent a range of the log instead of a snapshot if that range is at most this fraction of
    /// the newest snapshot's uncompressed size. `None`: the on-disk log is never sent.
    pub snapshot_size_factor: Option<f64>,
    /// A log write that takes at least this long is counted as slow and logged as a warning.
    pub slow_sync: Duration,
    /// Upper bound in bytes for the data of one packet from another member, and for one record of a snapshot
    /// from a leader.
    pub piece_max: usize,
    /// Upper bounds for the memory that other parties can make this member hold.
    pub bounds: Bounds,
    /// Seeds the hash functions ([`corral_engine::Tree::new`]) and the random intervals between snapshots.
    pub seed: u64,
}

/// The ensemble member on `core-0`, with its log.
pub struct ReplicaDriver<D: Disk, S> {
    pub(super) exchange: Arc<CoreExchange>,
    pub(super) options: DriverOptions,
    /// The state machine that makes the decisions.
    pub replica: Replica,
    /// `None` only while the history on the disk is being replaced.
    pub(super) log: Option<Log<D>>,
    /// What is on the disk, and where.
    pub(super) history: History,
    pub(super) timeline: Timeline,
    pub(super) admission: Admission,
    pub(super) retention: Retention,
    pub(super) disk_space: DiskSpace,
    pub(super) peers: Option<Peers<S>>,
    pub(super) maintenance: Maintenance,
    pub(super) scrubbing: Scrubbing,
    pub(super) alarm: Alarm,
    pub(super) notices: Notices,
    /// The newest transaction of this history that is known to be committed and was applied.
    pub(super) served: Zxid,
    last_turn: Duration,
    pub(super) no_expiry_before: Duration,
    pub(super) stats: Stats,
}

/// Counters for [`ReplicaDriver::report`].
#[derive(Default)]
pub(super) struct Stats {
    /// Learners that were sent transactions.
    pub(super) diff_syncs: u64,
    /// Learners that were sent a snapshot.
    pub(super) snapshot_syncs: u64,
    /// Expired sessions.
    pub(super) expired: u64,
    pub(super) slow_syncs: u64,
    pub(super) syncs: Histogram,
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Makes a member from a replica and its log. `epochs` are the member's promises to its ensemble; `None`
    /// for a standalone server.
    ///
    /// # Errors
    /// One line for the operator: the snapshot directory cannot be read.
    pub fn new(
        exchange: Arc<CoreExchange>,
        options: DriverOptions,
        mut replica: Replica,
        log: Log<D>,
        history: History,
        epochs: Option<Epochs>,
    ) -> Result<ReplicaDriver<D, S>, String> {
        if let Some(epochs) = &epochs
            && epochs.is_incomplete()
        {
            replica.resume_incomplete(epochs.fuzzy_ranges(), &exchange.tree.read(), exchange.host.uptime());
        } else {
            replica.check_restored(&exchange.tree.read(), exchange.host.uptime());
        }

        let links = Links::new(options.piece_max, options.bounds.learner);
        let served = history.recorded_commit_point();
        let mut driver = ReplicaDriver {
            admission: Admission::new(options.bounds, exchange.queues.len()),
            exchange,
            maintenance: Maintenance::new(Schedule::new(
                options.snapshot_after_txns,
                *options.snapshot_after_bytes.start(),
                options.seed,
            )),
            scrubbing: Scrubbing::new(options.scrub, options.seed),
            retention: Retention::default(),
            disk_space: DiskSpace::default(),
            options,
            replica,
            log: Some(log),
            history,
            timeline: Timeline::default(),
            notices: Notices::default(),
            peers: epochs.map(|epochs| Peers::new(links, epochs)),
            alarm: Alarm::default(),
            served,
            last_turn: Duration::ZERO,
            no_expiry_before: Duration::ZERO,
            stats: Stats::default(),
        };

        driver.begin_maintenance().map_err(|error| error.to_string())?;
        Ok(driver)
    }

    /// Gives a member of an ensemble its stored credentials, or new ones. `random` must differ in every process.
    pub fn identify(&mut self, random: u64) {
        let Some(peers) = &self.peers else { return };

        let mut credentials = Credentials::load(random, &peers.epochs);
        if let Some(from) = peers.epochs.standalone_from()
            && from < self.replica.epochs().last
        {
            credentials.fork(from.epoch());
        }
        self.replica.on_zab_event(Duration::ZERO, |peer, _| peer.identify(credentials));

        if peers.epochs.is_founding() {
            self.replica.declare_founding(self.exchange.host.uptime());
        }
        if self.history.initialize_files().next().is_some() {
            self.replica.on_zab_event(Duration::ZERO, |peer, _| peer.declare_seeded());
        }
    }

    /// What is on the disk, and where.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Takes over what another thread has found at the directory of the snapshots.
    pub fn found_snapshots(&mut self, found: SnapshotDir) {
        self.history.found_snapshots(found);
    }

    /// The open log.
    pub fn log(&self) -> &Log<D> {
        self.log.as_ref().expect(OPEN)
    }

    /// The open log, for changes.
    pub(super) fn open_log_mut(&mut self) -> &mut Log<D> {
        self.log.as_mut().expect(OPEN)
    }

    /// The log's disk, for the thread that sleeps in its ring.
    pub fn disk(&mut self) -> &mut D {
        self.open_log_mut().disk()
    }

    /// Returns true on a leader that serves.
    pub(super) fn leads(&self) -> bool {
        self.replica.is_serving() && self.replica.zab().state() == PeerState::Leading
    }

    /// Makes the disk start on submitted writes now, because this core is about to do something slow.
    pub(super) fn start_queued_writes(&mut self) {
        self.disk().submit_queued();
    }

    /// The direct way to the replica, for requests on this core.
    pub(super) fn direct_port(&mut self, now: Now) -> DirectPort<'_> {
        let log = &mut self.log.as_mut().expect(OPEN).group;
        DirectPort {
            replica: &mut self.replica,
            log,
            timeline: &mut self.timeline,
            admission: &mut self.admission,
            now,
        }
    }

    /// Takes the requests of other cores that write nothing, and as many waiting writes as [`Admission`] allows.
    pub(super) fn admit(&mut self, now: Now) {
        if !self.has_admissions() {
            return;
        }

        let ReplicaDriver { exchange, replica, log, timeline, admission, peers, .. } = self;
        let mut direct = DirectPort { replica, log: &mut log.as_mut().expect(OPEN).group, timeline, admission, now };
        let tree = exchange.tree.read();
        let mut at = exchange.host.uptime();

        let pop = |inbox: &Inbox, taken: &mut usize| {
            if *taken >= REQUESTS_PER_TURN {
                return None;
            }
            let batch = inbox.pop(&*exchange.host)?;
            *taken += batch.messages.len();
            Some(batch)
        };

        let mut session_requests = 0;
        while let Some(mut batch) = pop(&exchange.session_inbox, &mut session_requests) {
            for request in batch.messages {
                direct.deliver(exchange, &tree, request, &mut &[][..], &mut batch.prepared, at);
            }
        }

        let mut writes = 0;
        loop {
            direct.admission.refill(|| pop(&exchange.inbox, &mut writes));
            let has_waiting_writes = !direct.admission.current.is_empty() || direct.admission.has_deferred;
            if !has_waiting_writes || !direct.is_open() {
                break;
            }

            if !direct.admission.is_learners_turn() {
                let before = direct.admission.current.taken;
                at = direct.admit_next(exchange, &tree, at);
                let bytes = size_of::<ReplicaRequest>() + direct.admission.current.taken - before;
                direct.admission.admitted(bytes, false);
            } else if let Some((link, message)) = peers.as_mut().and_then(|peers| peers.links.next_deferred()) {
                direct.admission.admitted(bytes_of(&message), true);
                direct.replica.on_message(&tree, direct.log, now, link, message);
            } else {
                direct.admission.has_deferred = false;
            }
        }
    }

    /// Sheds writes of the links that are not read, if they have been congested for a tick ([`Admission`]).
    pub(super) fn shed_forwarded_writes(&mut self, now: Now) {
        if let Some(peers) = &mut self.peers {
            peers.links.shed(self.options.tick, now.uptime);
        }
    }

    /// Tells all cores whether this member leads, and until when they may serve if this core hangs. A lease that has
    /// ended stays published until they have been told to close their connections.
    pub(super) fn publish_role(&self) {
        self.exchange.set_leads(self.replica.zab().leadership().is_some());
        if !self.replica.has_deliveries() {
            self.exchange.set_lease_end(self.replica.lease_end());
        }
    }

    /// Returns true if [`ReplicaDriver::admit`] has something to do.
    fn has_admissions(&self) -> bool {
        if !self.exchange.session_inbox.is_empty() {
            return true;
        }

        let Admission { local_writes, current, has_deferred, .. } = &self.admission;
        let can_refill = current.is_empty() && !(local_writes.is_empty() && self.exchange.inbox.is_empty());
        let has_waiting_writes = !current.is_empty() || *has_deferred;
        can_refill || (has_waiting_writes && self.admission.is_open(&self.replica, &self.log().group))
    }

    /// Bytes of the writes that wait for admission on `core-0` and on the links of learners.
    pub(super) fn waiting_bytes(&self) -> usize {
        let Admission { local_writes, current, .. } = &self.admission;
        let deferred = self.peers.as_ref().map_or(0, |peers| peers.links.deferred_bytes());
        local_writes.bytes.len() + current.bytes.len().saturating_sub(current.taken) + deferred
    }

    /// Closes expired sessions.
    pub(super) fn expire(&mut self, now: Now) {
        // After this core or the whole host has paused, no session expires for one tick. Clients get that
        // time to be heard.
        if now.uptime.saturating_sub(self.last_turn) > self.options.tick {
            self.no_expiry_before = self.no_expiry_before.max(now.uptime + self.options.tick);
        }
        self.last_turn = now.uptime;

        if self.replica.next_expiry().is_some_and(|at| at.max(self.no_expiry_before) <= now.uptime) {
            let tree = self.exchange.tree.read();
            for session in self.replica.expire(&tree, &mut self.log.as_mut().expect(OPEN).group, now) {
                self.stats.expired += 1;
                // Alerts look for these words in the logs of Apache's servers.
                let timeout = tree.sessions().get(&session).map(|ms| format!("timeout of {ms}ms"));
                tracing::info!("Expiring session {session}, {} exceeded", timeout.as_deref().unwrap_or("timeout"));
            }
        }
    }

    /// Deletes empty containers and expired TTL nodes.
    pub(super) fn reap_expired_nodes(&mut self, now: Now) {
        if self.replica.next_reaping().is_some_and(|at| at <= now.uptime) {
            self.replica.reap(&self.exchange.tree.read(), &mut self.log.as_mut().expect(OPEN).group, now);
        }
    }

    /// Returns true if the replica has actions, for example to send a proposal to the learners.
    pub(super) fn has_actions(&self) -> bool {
        self.peers.is_some() && self.replica.has_actions()
    }

    /// Applies committed transactions and queues the results for the other cores. Returns the deliveries for
    /// this core's worker, which must get them before it reads again.
    pub(super) fn apply(
        &mut self,
        own_watches: bool,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Vec<Delivery> {
        let mut local_deliveries = Vec::new();
        if let Some(upto) = self.replica.lags() {
            self.replica.catch_up(&mut self.exchange.tree.write(), upto, now.uptime);
        }

        loop {
            let has_work = self.replica.has_committed() || self.replica.has_deliveries();
            // One core with a full queue holds up all cores: queues are bounded, and a delivery must not be
            // lost.
            if !has_work || !self.exchange.has_delivery_capacity() {
                return local_deliveries;
            }

            let exchange = self.exchange.clone();
            let mut tree = exchange.tree.write();
            let wants_changes = (0..exchange.cores()).any(|core| self.is_watching(core, own_watches));
            let mut changes = Vec::new();
            let before = tree.last_applied();
            let limits = ApplyLimits { txns: APPLY_TXNS_MAX, bytes: APPLY_BYTES_MAX };
            self.replica.apply(&mut tree, limits, now.uptime, wants_changes.then_some(&mut changes));

            let applied = exchange.host.uptime();
            if tree.last_applied() > before {
                self.served = tree.last_applied();
                self.timeline.applied(self.served, applied);
                self.replica.record_applied(self.served, Now { uptime: applied, ..now });
                environment.observe(TurnEvent::Applied(&tree, self.leads()));
            }

            let changes: Option<Arc<[Change]>> = (!changes.is_empty()).then(|| changes.into());
            let upto = tree.last_applied();
            let mut tree = Some(tree);
            if mutation::is_on(Mutation::TheTreeIsFreeBeforeCoresAreTold) {
                drop(tree.take());
            }
            let cores_to_wake = exchange.deliver_upto(upto, || {
                self.queue_deliveries(changes.as_ref(), own_watches, applied, &mut local_deliveries)
            });

            // Wake-ups are system calls, for which readers must not wait.
            drop(tree);
            exchange.relay.wake(&*exchange.host, &cores_to_wake, FIRST_FAN_OUT);
        }
    }

    /// Returns true if the worker of `core` wants the changes of the tree. `own_watches` is the answer for `core-0`.
    fn is_watching(&self, core: usize, own_watches: bool) -> bool {
        if core == 0 { own_watches } else { self.exchange.queues[core].watching.load(Ordering::Relaxed) }
    }

    /// Queues each core's results of the transactions that were just applied. Those of `core-0` are appended to
    /// `local_deliveries`. Returns the cores that must be woken.
    fn queue_deliveries(
        &mut self,
        changes: Option<&Arc<[Change]>>,
        own_watches: bool,
        applied_at: Duration,
        local_deliveries: &mut Vec<Delivery>,
    ) -> Vec<usize> {
        let exchange = &self.exchange;
        let mut matching_cores = None;
        let mut passes_filter = |core: usize, changes: &[Change]| match &exchange.watch_filter {
            Some(filter) if core != 0 => {
                let matching_cores = matching_cores.get_or_insert_with(|| filter.matching_cores(changes));
                let passes = matching_cores.contains(core) || exchange.queues[core].unfiltered.load(Ordering::Relaxed);
                !Probe::ChangesFilteredOut.hit_if(!passes)
            }
            _ => true,
        };

        let mut cores_to_wake = Vec::new();
        for core in 0..exchange.cores() {
            let slowest = self.timeline.take_slowest(core);
            let changes = changes.filter(|changes| self.is_watching(core, own_watches) && passes_filter(core, changes));
            if changes.is_none() && !self.replica.has_delivery(core) {
                continue;
            }

            let delivery = Delivery { slowest, ..self.replica.take_delivery(core, changes, applied_at) };
            if core == 0 {
                local_deliveries.push(delivery);
            } else {
                let pushed = exchange.queues[core].deliveries.push(delivery);
                pushed.expect("only core-0 pushes deliveries, and it has checked for room");
                cores_to_wake.push(core);
            }
        }
        cores_to_wake
    }

    /// Returns true if another turn would find work at once. The end of a turn can make new work possible.
    /// Example: the reply to a held read releases the `sync` behind it, and the reply to that `sync` is ready
    /// at once.
    pub(super) fn has_work(&self, environment: &dyn CoreEnvironment<D, S>) -> bool {
        let applies = self.replica.has_committed() || self.replica.has_deliveries();
        if mutation::is_on(Mutation::PendingWorkWaitsForATimer) {
            return false;
        }
        self.has_admissions()
            || applies && self.exchange.has_delivery_capacity()
            || self.has_actions()
            || self.has_peer_work(environment)
    }

    /// The time of the next turn that this member needs if no event comes first.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let expiry = self.replica.next_expiry().map(|at| at.max(self.no_expiry_before));
        let role = self.replica.deadline();
        let reaping = self.replica.next_reaping();
        // A snapshot that was due in the last turn but was not started waits for something else, usually for
        // this member to serve.
        let snapshot = self.maintenance.deadline().filter(|at| *at > self.last_turn);
        let arrival = self.peers.as_ref().and_then(|peers| peers.deadline(self.last_turn));

        let deadlines =
            [expiry, reaping, role, self.log().deadline(), snapshot, self.alarm.deadline(), self.scrubbing.deadline()];
        deadlines.into_iter().flatten().chain(arrival).min()
    }

    /// Returns true when no write is in flight.
    pub fn is_idle(&self) -> bool {
        // Without a quorum, outstanding transactions never commit. Do not wait for them.
        let waits = self.replica.state().is_some() && self.replica.outstanding() > 0;
        self.log().is_idle() && !waits
    }

    /// Bytes queued for each learner.
    pub(super) fn held_for_learners(&self) -> impl Iterator<Item = BudgetState> {
        self.peers.iter().flat_map(|peers| peers.links.held(self.replica.in_flight_bytes()))
    }

    /// The times that writes spent in the stages from the log to the tree.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Resets the counters of proposal sizes.
    pub fn reset_counters(&mut self) {
        self.replica.reset_proposal_bytes();
    }
}

pub(super) const OPEN: &str = "the log is closed only while the history is replaced";
