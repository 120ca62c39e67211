//! The status and metrics that a member reports to operators.
//!
//! **Not here**: how that is shown (`corral_server::admin`).

use super::ReplicaDriver;
use crate::replica::{Confirmation, Now};
use crate::status::{LearnerReport, ReplicaReport, SessionLists};
use corral_engine::disk::{Disk, LogIo};
use corral_proto::{SessionId, Zxid};
use corral_zab::LinkId;
use std::io::{Read, Write};

/// The number of proposals of the current epoch that a learner has not acknowledged.
fn replication_lag(proposed: Zxid, acknowledged: Zxid) -> u32 {
    if acknowledged.epoch() == proposed.epoch() {
        proposed.counter().saturating_sub(acknowledged.counter())
    } else {
        proposed.counter()
    }
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// From a leader or an observer master: its learners.
    fn learners(&self) -> Vec<LearnerReport> {
        let Some(leadership) = self.replica.zab().learner_master() else { return Vec::new() };
        let Some(peers) = &self.peers else { return Vec::new() };

        let mut learners = Vec::new();
        for (link, sid, is_observer, is_synchronized) in leadership.learners() {
            let Some(remote) = peers.links.remote(link) else { continue };
            let queued_bytes = peers.links.queued(link) as u64;
            let lag = self.lag(link);
            learners.push(LearnerReport { sid, remote, is_observer, is_synchronized, queued_bytes, lag });
        }
        learners
    }

    /// See [`LearnerReport::lag`].
    pub(super) fn lag(&self, link: LinkId) -> Option<u64> {
        let leadership = self.replica.zab().learner_master()?;
        Some(replication_lag(leadership.proposed(), leadership.acknowledged(link)?).into())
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

        let exchange = self.exchange.clone();
        let direct = self.direct_port(now);
        direct.replica.confirm_commit_point(&exchange.tree.read(), direct.log, now, request)
    }

    /// All sessions, with their expiry times.
    pub fn sessions(&self) -> SessionLists {
        let tree = self.exchange.tree.read();
        SessionLists {
            sessions: tree.sessions().iter().map(|(id, timeout_ms)| (*id, *timeout_ms)).collect(),
            expiries: self.replica.expiries(),
        }
    }

    /// Statistics for operators. Nothing in them grows with the clients.
    pub fn report(&self) -> ReplicaReport {
        let digests = self.exchange.tree.read().past_digests().collect();
        ReplicaReport {
            elections: self.replica.elections().clone(),
            counters: self.replica.counters().clone(),
            digests,
            members: self.member_status(self.exchange.host.uptime()),
            quota_refusals: self.replica.quota_refusals(),
            histograms: self.log().histograms().clone(),
            waited: self.timeline.waited().clone(),
            syncs: self.stats.syncs.clone(),
            snapshots: self.maintenance.snapshots.clone(),
            ..self.brief_report()
        }
    }

    /// The same without the past digests and the parts that have histograms.
    pub fn brief_report(&self) -> ReplicaReport {
        let tree = self.exchange.tree.read();
        let log = self.log();
        let stats = &self.stats;
        let now = self.exchange.host.uptime();

        ReplicaReport {
            state: if self.replica.zab().is_stale() { None } else { self.replica.state() },
            leader: self.replica.zab().leader(),
            phase: self.replica.phase(),
            learners: self.learners(),
            is_standalone: self.peers.is_none(),
            is_read_only: self.replica.is_read_only(),
            takes_clients: self.replica.takes_clients(),
            zxid: tree.last_applied(),
            // Apache's servers count the root twice, because it has two names there.
            nodes: tree.len() + 1,
            ephemerals: tree.ephemeral_count(),
            bytes: tree.bytes(),
            sessions: self.replica.sessions(),
            all_sessions: tree.sessions().len(),
            local_sessions: self.replica.local_sessions(),
            expired: stats.expired,
            throttle: self.replica.throttle(),
            proposals: self.replica.outstanding(),
            proposal_bytes: self.replica.proposal_bytes(),
            proposed: self.replica.proposed(),
            diff_syncs: stats.diff_syncs,
            snapshot_syncs: stats.snapshot_syncs,
            pending_syncs: self.replica.pending_syncs(),
            duplicate_ids: self.replica.zab().duplicates(),
            foreign_servers: self.replica.zab().foreign_servers(),
            name_cache_bytes: tree.name_cache_bytes(),
            handshakes_awaiting_commit: self.replica.handshakes_awaiting_commit(),
            digest_mismatches: tree.differences(),
            log: log.counters(),
            log_uses_io_uring: self.options.log.mode.io != LogIo::Pwrite,
            log_bytes_free: log.free_bytes(),
            group_commit_delay: log.group.delay(),
            log_backlog: self.backlog().bytes as u64,
            write_window: self.replica.in_flight_bytes() as u64,
            waiting_writes: self.waiting_bytes() as u64,
            learner_log: self.learner_log_bytes(),
            oldest_batch_wait_ms: log.waits_since().map_or(0, |since| now.saturating_sub(since).as_millis() as u64),
            slow_syncs: stats.slow_syncs,
            snapshot_failures: self.maintenance.failures,
            snapshot_active_ms: self.maintenance.active_time(now).as_millis() as u64,
            snapshot_written_bytes: self.maintenance.written_bytes,
            scrub: self.scrubbing.stats,
            ..ReplicaReport::default()
        }
    }
}
