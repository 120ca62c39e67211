//! The status and metrics that a member reports to operators, and the orders that it takes from them.
//!
//! **Not here**: how that is shown (`corral_server::admin`).

use super::ReplicaDriver;
use crate::event_loop::cores::intake::Intake;
use crate::event_loop::history::LocalHistory;
use crate::event_loop::peers::notices::{self, Notices, OwnState};
use crate::replica::{Confirmation, Intervention, LeaderState, Now, Replica};
use crate::requests::session::ConnId;
use crate::status::{LearnerReport, ReplicaReport, ScrubStats, SessionLists};
use corral_engine::disk::{Disk, LogIo};
use corral_proto::SessionId;
use corral_zab::LogState;
use std::io::{Read, Write};
use std::time::Duration;

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// From a leader or an observer master: its learners.
    fn learners(&self) -> Vec<LearnerReport> {
        let Some(leadership) = self.replica.zab().learner_master() else { return Vec::new() };
        let Some(peers) = &self.peers else { return Vec::new() };

        let mut learners = Vec::new();
        for (link, sid, is_observer, is_synchronized) in leadership.learners() {
            let Some(remote) = peers.links.remote(link) else { continue };
            let queued_bytes = peers.links.queued(link) as u64;
            let lag = notices::lag(&self.replica, link);
            learners.push(LearnerReport { sid, remote, is_observer, is_synchronized, queued_bytes, lag });
        }
        learners
    }

    /// Whether the tree has this session. `None` unless this member serves, because its tree proves nothing then.
    pub fn has_global_session(&self, session: SessionId) -> Option<bool> {
        self.replica.is_serving().then(|| self.exchange.tree.read().sessions().contains_key(&session))
    }

    /// See [`Replica::confirm_commit_point`](crate::replica::Replica::confirm_commit_point).
    pub fn confirm_commit_point(&mut self, now: Now, request: u64) -> Confirmation {
        // The log is closed while a leader's history replaces it.
        if !self.replica.is_serving() {
            return Confirmation::NotServing;
        }

        self.replica.confirm_commit_point(&self.exchange.tree.read(), &mut self.history.log_mut().group, now, request)
    }

    pub fn scrub_stats(&self) -> ScrubStats {
        self.maintenance.scrubbing.stats
    }

    /// All sessions, with their expiry times.
    pub fn sessions(&self) -> SessionLists {
        let tree = self.exchange.tree.read();
        SessionLists {
            sessions: tree.sessions().iter().map(|(id, timeout_ms)| (*id, *timeout_ms)).collect(),
            expiries: self.replica.leading().map(LeaderState::expiries).unwrap_or_default(),
        }
    }

    /// Statistics for operators. Nothing in them grows with the clients.
    pub fn report(&self) -> ReplicaReport {
        let digests = self.exchange.tree.read().past_digests().collect();
        ReplicaReport {
            elections: self.replica.stats().elections.clone(),
            counters: self.replica.stats().counters.clone(),
            digests,
            members: self
                .notices
                .member_status(&own_state(&self.replica, &self.history, self.is_behind()), self.exchange.host.uptime()),
            quota_refusals: self.replica.leading().map(LeaderState::quota_refusals).unwrap_or_default(),
            histograms: self.log().histograms().clone(),
            waited: self.timeline.waited().clone(),
            syncs: self.history.syncs.clone(),
            snapshots: self.maintenance.snapshots.clone(),
            ..self.brief_report()
        }
    }

    /// The same without the past digests and the parts that have histograms.
    pub fn brief_report(&self) -> ReplicaReport {
        let tree = self.exchange.tree.read();
        let log = self.log();
        let peers = self.peers.as_ref();
        let leading = self.replica.leading();
        let now = self.exchange.host.uptime();

        ReplicaReport {
            state: if self.replica.zab().is_stale() { None } else { self.replica.state() },
            leader: self.replica.zab().leader(),
            phase: self.replica.phase(),
            learners: self.learners(),
            is_standalone: self.peers.is_none(),
            is_read_only: self.replica.clients().is_read_only(),
            takes_clients: self.replica.takes_clients(),
            zxid: tree.last_applied(),
            // Apache's servers count the root twice, because it has two names there.
            nodes: tree.len() + 1,
            ephemerals: tree.ephemeral_count(),
            bytes: tree.bytes(),
            tree_memory: tree.memory(),
            tree_capacity: self
                .replica
                .tree_capacity()
                .unwrap_or_else(|| self.exchange.memory.shares().tree_capacity()),
            sessions: self.replica.sessions(),
            all_sessions: tree.sessions().len(),
            public_sessions: self.session_passwords.public_sessions(&tree),
            local_sessions: self.replica.clients().local_sessions().len(),
            expired: self.expired,
            throttle: self.replica.throttle(),
            proposals: self.replica.outstanding(),
            proposal_bytes: leading.and_then(|leading| leading.proposal_bytes),
            proposed: self.replica.stats().proposed,
            diff_syncs: peers.map_or(0, |peers| peers.diff_syncs),
            snapshot_syncs: peers.map_or(0, |peers| peers.snapshot_syncs),
            pending_syncs: leading.map_or(0, LeaderState::pending_syncs),
            duplicate_ids: self.replica.zab().duplicates(),
            foreign_servers: self.replica.zab().foreign_servers(),
            rollbacks: self.replica.zab().rollbacks(),
            committed_losses: self.history.committed_losses,
            name_cache_bytes: tree.name_cache_bytes(),
            handshakes_awaiting_commit: leading.map_or(0, LeaderState::deferred_handshakes),
            resumptions_waiting: leading.map_or(0, LeaderState::waiting_resumptions),
            session_reports_waiting: self.replica.unconfirmed_reports(),
            digest_mismatches: tree.differences(),
            log: log.counters(),
            log_uses_io_uring: self.options.log.mode.io != LogIo::Pwrite,
            log_bytes_free: log.free_bytes(),
            group_commit_delay: log.group.delay(),
            log_backlog: self.backlog().bytes as u64,
            write_window: self.replica.in_flight_bytes() as u64,
            waiting_writes: (self.admission.waiting_bytes() + peers.map_or(0, |peers| peers.links.deferred_bytes()))
                as u64,
            learner_log: self.maintenance.retention.learner_log_bytes(&self.replica, log),
            oldest_batch_wait_ms: log.waits_since().map_or(0, |since| now.saturating_sub(since).as_millis() as u64),
            slow_syncs: self.history.slow_syncs,
            snapshot_failures: self.maintenance.failures,
            has_last_snapshot_failed: self.maintenance.has_last_failed,
            snapshot_active_ms: self.maintenance.active_time(now).as_millis() as u64,
            snapshot_written_bytes: self.maintenance.written_bytes,
            scrub: self.scrub_stats(),
            ..ReplicaReport::default()
        }
    }
}

/// The status and the orders that members exchange.
impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Updates the status that the next heartbeats carry. Call it every half tick.
    pub fn refresh_status(&mut self, now: Duration, clients: u64, conditions: u64) {
        let own = own_state(&self.replica, &self.history, self.is_behind());
        let is_open = |link| self.peers.as_ref().is_some_and(|peers| peers.links.remote(link).is_some());
        self.notices.conditions = conditions;
        self.notices.refresh(&own, now, clients, is_open);
    }

    /// Runs `work`, and sends the notices that it has made.
    pub(super) fn with_notices<R>(&mut self, now: Now, work: impl FnOnce(&mut Notices, &mut Intake<'_>) -> R) -> R {
        let (mut intake, _, notices) = self.split_intake(now);
        let result = work(notices, &mut intake);
        for (link, notice) in std::mem::take(&mut notices.outgoing) {
            self.send_on(link, notice);
        }
        result
    }

    /// Begins an operator's order, or repeats it. It replaces an earlier one.
    pub fn intervene(&mut self, now: Now, what: Intervention, session: SessionId) {
        self.notices.pending = Some((what, session));
        self.replica.await_end(session);
        self.with_notices(now, |notices, intake| notices.on_order(intake, what, session, None));
    }

    /// Returns true if a member has confirmed that order, or the session has been closed since.
    pub fn is_intervention_confirmed(&self) -> bool {
        self.notices.pending.is_none() || !self.replica.awaits_end()
    }

    /// Takes the connection that an operator wants closed. If it was open, the caller confirms that it is closed.
    pub fn take_disconnection(&mut self) -> Option<(SessionId, ConnId)> {
        self.notices.disconnection.take()
    }

    /// See [`ReplicaDriver::take_disconnection`].
    pub fn confirm_disconnection(&mut self, now: Now, session: SessionId) {
        let what = Intervention::CloseConnection;
        self.with_notices(now, |notices, intake| notices.on_done(intake.replica, what, session, None));
    }
}

fn own_state<'a, D: Disk>(replica: &'a Replica, history: &'a LocalHistory<D>, is_behind: bool) -> OwnState<'a> {
    let log = LogState { waits_since: history.log().waits_since(), is_full: history.log().is_full(), is_behind };
    OwnState { replica, is_member: history.epochs.is_some(), log, syncs: &history.syncs }
}
