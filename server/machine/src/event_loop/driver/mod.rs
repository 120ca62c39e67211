//! The ensemble member on `core-0`. It connects the replica, which decides, with the parts that own the queues, the
//! links and the files. The steps of a write are in [`writes`], and the exchange with other members is in [`actions`].
//!
//! **Invariant**: after a pause of this core no session expires before every client had time to be heard.
//!
//! **Not here**: decisions ([`crate::replica`]), the order of the steps in a turn ([`super`]).

mod actions;
mod flows;
mod report;
mod secret;
mod writes;

use super::CoreEnvironment;
use super::cores::admission::Admission;
use super::cores::exchange::CoreExchange;
use super::cores::intake::Intake;
use super::history::LocalHistory;
use super::maintenance::Maintenance;
use super::member::{DriverOptions, MemberState};
use super::peers::Peers;
use super::peers::flow::FlowLimits;
use super::peers::links::Links;
use super::peers::notices::Notices;
use crate::budget::BudgetState;
use crate::clients::session_passwords::SessionPasswords;
use crate::replica::{Now, Replica};
use crate::stages::Timeline;
use corral_engine::disk::{Disk, LogSync};
use corral_engine::history::epochs::Epochs;
use corral_engine::history::{History, SnapshotDir};
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::Log;
use corral_engine::{Corruption, StorageError};
use corral_proto::Zxid;
use corral_proto::peer::PeerState;
use corral_zab::Restore;
use corral_zab::floors::Floors;
use corral_zab::roster::Credentials;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

/// The ensemble member on `core-0`, with its log.
pub struct ReplicaDriver<D: Disk, S> {
    exchange: Arc<CoreExchange>,
    options: DriverOptions,
    pub replica: Replica,
    history: LocalHistory<D>,
    timeline: Timeline,
    pub(super) admission: Admission,
    /// `None` for a standalone server.
    peers: Option<Peers<S>>,
    traffic: flows::Traffic,
    maintenance: Maintenance,
    notices: Notices,
    session_passwords: SessionPasswords,
    /// The memory limit that the bounds are derived from.
    memory_limit: usize,
    last_turn: Duration,
    pub(super) no_expiry_before: Duration,
    expired: u64,
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Makes the driver of a replica and its log. `epochs` are the member's promises to its ensemble; `None`
    /// for a standalone server.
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

        if let (None, Some(upto)) = (&epochs, history.restored_upto()) {
            replica.set_restore(Restore::new(upto, replica.epochs().last));
        }

        let flow = FlowLimits::new(options.bounds, replica.zab().options());
        let mut driver = ReplicaDriver {
            admission: Admission::new(options.bounds, exchange.cores()),
            peers: epochs.is_some().then(|| Peers::new(Links::new(options.piece_max, options.bounds.learner), flow)),
            traffic: flows::Traffic::default(),
            maintenance: Maintenance::new(&options),
            history: LocalHistory::new(log, history, epochs),
            exchange,
            options,
            replica,
            timeline: Timeline::default(),
            notices: Notices::default(),
            session_passwords: SessionPasswords::default(),
            memory_limit: 0,
            last_turn: Duration::ZERO,
            no_expiry_before: Duration::ZERO,
            expired: 0,
        };

        driver.exchange.memory.set_tree(driver.exchange.tree.read().memory());
        let (maintenance, member) = driver.maintenance();
        maintenance.restart(&member).map_err(|error| error.to_string())?;
        Ok(driver)
    }

    /// Gives a member of an ensemble its stored credentials, or new ones. `random` must differ in every process.
    pub fn identify(&mut self, random: u64, wall_ms: i64) {
        let Some(epochs) = &self.history.epochs else { return };

        let mut credentials = Credentials::load(random, epochs);
        if let Some(from) = epochs.standalone_from()
            && from < self.replica.epochs().last
        {
            credentials.fork(from.epoch());
        }
        // After its first start, a member may have taken the history of a leader that was not restored.
        if let (None, Some(upto)) = (epochs.credentials(), self.history.files.restored_upto()) {
            credentials.set_restore(Restore::new(upto, self.replica.epochs().last));
        }
        let floors = Floors::parse(&self.history.files.recorded_floors());
        let syncs = self.options.log.mode.sync != LogSync::None;
        self.replica.on_zab_event(Duration::ZERO, |peer, _| {
            peer.identify(credentials);
            peer.restore_floors(floors, self.history.served, syncs);
        });

        if epochs.is_founding() {
            self.replica.declare_founding(self.exchange.host.uptime());
        }
        if !epochs.survivors().is_empty() {
            self.replica.on_zab_event(Duration::ZERO, |peer, _| peer.set_recovery_time(wall_ms));
        }
        if self.history.files.initialize_files().next().is_some() {
            self.replica.on_zab_event(Duration::ZERO, |peer, _| peer.declare_seeded());
        }
    }

    /// Completes the restore of a backup, if there was one. A standalone server must call this before its first turn,
    /// and a member does so when it begins to serve.
    pub fn complete_restore(&mut self, now: Now) {
        self.exchange.set_restored(self.replica.is_serving() && self.replica.restore().is_some());
        self.replica.end_restored_sessions(&self.exchange.tree.read(), &mut self.history.log_mut().group, now);
        self.activate_secret_if_due(now);
    }

    /// What is on the disk, and where.
    pub fn history(&self) -> &History {
        &self.history.files
    }

    pub fn log(&self) -> &Log<D> {
        self.history.log()
    }

    /// The log's disk, for the thread that sleeps in its ring.
    pub fn disk(&mut self) -> &mut D {
        self.history.log_mut().disk()
    }

    fn leads(&self) -> bool {
        self.replica.is_serving() && self.replica.zab().state() == PeerState::Leading
    }

    /// The way into the replica.
    pub(super) fn intake(&mut self, now: Now) -> Intake<'_> {
        self.split_intake(now).0
    }

    /// The same, with the parts that feed it.
    fn split_intake(&mut self, now: Now) -> (Intake<'_>, Option<&mut Peers<S>>, &mut Notices) {
        self.replica.notice_pause(now.uptime);
        let ReplicaDriver { exchange, replica, history, timeline, admission, peers, notices, .. } = self;
        let log = &mut history.log_mut().group;
        (Intake { exchange, replica, log, timeline, admission, now }, peers.as_mut(), notices)
    }

    /// Tells all cores whether this member leads, and until when they may serve if this core hangs. A lease that has
    /// ended stays published until they have been told to close their connections.
    pub(super) fn publish_role(&self) {
        self.exchange.set_leads(self.replica.zab().leadership().is_some());
        if self.replica.clients().outbox().is_empty() {
            self.exchange.set_lease_end(self.replica.lease_end());
        }
    }

    /// Applies the memory limit and the size of the tree as they are now.
    pub(super) fn follow_memory(&mut self, now: Now) {
        let shares = self.exchange.memory.shares();
        self.replica.set_memory(shares, now.uptime);
        if !shares.is_limited() || std::mem::replace(&mut self.memory_limit, shares.limit) == shares.limit {
            return;
        }

        let bounds = shares.bounds(self.options.bounds, self.replica.request_bytes_max());
        self.admission.bounds = bounds;
        self.replica.on_zab_event(now.uptime, |peer, _| peer.limit_history(bounds.recent_txns));
        if let Some(peers) = &mut self.peers {
            // A learner with more memory forwards a whole window of its own.
            peers.links.limit(bounds.learner, bounds.learner.max(2 * self.options.bounds.window()));
        }
    }

    pub(super) fn expire(&mut self, now: Now) {
        // After this core or the whole host has paused, no session expires for one tick. Clients get that
        // time to be heard.
        if now.uptime.saturating_sub(self.last_turn) > self.options.tick {
            self.no_expiry_before = self.no_expiry_before.max(now.uptime + self.options.tick);
        }
        self.last_turn = now.uptime;

        if self.replica.is_expiry_due(now.uptime) && self.no_expiry_before <= now.uptime {
            let tree = self.exchange.tree.read();
            for session in self.replica.expire(&tree, &mut self.history.log_mut().group, now) {
                self.expired += 1;
                // Alerts look for these words in the logs of Apache's servers.
                let timeout = tree.sessions().get(&session).map(|ms| format!("timeout of {ms}ms"));
                tracing::info!("Expiring session {session}, {} exceeded", timeout.as_deref().unwrap_or("timeout"));
            }
        }
    }

    /// Takes a step of closing a session that has many nodes.
    pub(super) fn continue_closing(&mut self, now: Now) {
        if self.replica.can_continue_closing() {
            self.replica.continue_closing(&self.exchange.tree.read(), &mut self.history.log_mut().group, now);
        }
    }

    /// Logs the attempts to resume sessions.
    pub(super) fn order_resumptions(&mut self, now: Now) {
        if self.replica.can_order_resumptions() {
            self.replica.order_resumptions(&self.exchange.tree.read(), &mut self.history.log_mut().group, now);
        }
    }

    pub(super) fn reap_expired_nodes(&mut self, now: Now) {
        if self.replica.next_reaping().is_some_and(|at| at <= now.uptime) {
            self.replica.reap(&self.exchange.tree.read(), &mut self.history.log_mut().group, now);
        }
    }

    /// Returns true if another turn would find work at once. The end of a turn can make new work possible.
    /// Example: the reply to a queued read releases the `sync` behind it, and the reply to that `sync` is ready
    /// at once.
    pub(super) fn has_work(&self, environment: &dyn CoreEnvironment<D, S>) -> bool {
        let applies = self.replica.has_committed() || !self.replica.clients().outbox().is_empty();
        if mutation::is_on(Mutation::PendingWorkWaitsForATimer) {
            return false;
        }
        self.admission.has_work(&self.exchange, &self.replica, &self.log().group)
            || applies && self.exchange.has_delivery_capacity()
            || self.replica.can_continue_closing()
            || self.replica.can_order_resumptions()
            || self.replica.zab().is_round_due()
            || self.has_actions()
            || self.has_peer_work(environment)
    }

    /// The time of the next turn that this member needs if no event comes first.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let deadlines = [
            self.replica.next_expiry().map(|at| at.max(self.no_expiry_before)),
            self.replica.next_reaping(),
            self.replica.deadline(),
            self.log().deadline(),
            self.history.alarm.deadline(),
            // A snapshot that was due in the last turn but was not started waits for something else, usually for
            // this member to serve.
            self.maintenance.schedule.deadline().filter(|at| *at > self.last_turn),
            self.maintenance.scrubbing.deadline(),
            self.peers.as_ref().and_then(|peers| peers.deadline(self.last_turn)),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns true when no write is in flight.
    pub fn is_idle(&self) -> bool {
        // Without a quorum, outstanding transactions never commit. Do not wait for them.
        let waits = self.replica.is_serving() && self.replica.outstanding() > 0;
        self.log().is_idle() && !waits
    }

    /// Bytes queued for each learner.
    pub(super) fn budgets_for_learners(&self) -> impl Iterator<Item = BudgetState> {
        self.peers.iter().flat_map(|peers| peers.links.budgets(self.replica.in_flight_bytes()))
    }

    /// The times that writes spent in the stages from the log to the tree.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    pub fn reset_counters(&mut self) {
        self.replica.reset_proposal_bytes();
    }
}

/// The maintenance of the files.
impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    fn maintenance(&mut self) -> (&mut Maintenance, MemberState<'_, D>) {
        let ReplicaDriver { exchange, options, replica, history, maintenance, .. } = self;
        (maintenance, MemberState { exchange, options, replica, history })
    }

    /// Takes the results of jobs, and begins those that are due.
    pub(super) fn maintain(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        let (maintenance, mut member) = self.maintenance();
        maintenance.maintain(&mut member, now, environment);
        let window = maintenance.affordable_window(&member);
        self.admission.window = window.min(self.admission.bounds.window());
        self.activate_secret_if_due(now);
    }

    /// Takes a snapshot in the next turn, or after the one that is running.
    pub fn want_snapshot(&mut self) {
        self.maintenance.schedule.request(self.exchange.host.uptime());
    }

    /// Takes corruption that was found at the start.
    pub fn on_corruption(&mut self, corruptions: Vec<Corruption>) {
        let (maintenance, mut member) = self.maintenance();
        maintenance.on_corruption(&mut member, corruptions);
    }

    /// Takes over what another thread has found at the directory of the snapshots.
    pub fn found_snapshots(&mut self, found: SnapshotDir) {
        self.history.files.found_snapshots(found);
    }

    /// Replaces files that another program has deleted. With `has_snapshots` false, the directory of the snapshots is
    /// not in place, and only the log is examined.
    pub fn replace_deleted_files(&mut self, now: Now, has_snapshots: bool) {
        if has_snapshots && let Some(epochs) = &self.history.epochs {
            epochs.keep();
        }

        if has_snapshots {
            self.keep_secret();
        }

        let newest = if has_snapshots { self.maintenance.newest } else { None };
        let newest = newest.map(|start| (&*self.options.snapshots.dir, start));
        self.maintenance.scrubbing.replace_deleted_files(self.history.log_mut(), newest, now.uptime);
    }

    /// Records the end of the log when the server stops. No job may run any more. A failure does no harm.
    pub fn persist_log_end(&self) -> Result<(), StorageError> {
        let durable = self.replica.durable_upto();
        if self.history.log.is_none() || durable <= Zxid::ZERO {
            return Ok(());
        }
        self.history.progress(durable, self.replica.zab().floors()).store(&*self.options.log.files).map(drop)
    }
}
