//! What a member reports about itself and about the other members, as plain numbers.
//!
//! **Not here**: how they are collected ([`crate::event_loop`]), judged and shown (the server's `admin` module).

use crate::replica::{ElectionCounters, ReplicaCounters};
use crate::requests::throttle::ThrottleState;
use crate::stages::distribution::Distribution;
use crate::traffic::namespaces::Namespaces;
use corral_engine::histogram::Histogram;
use corral_engine::txnlog::log::{LogCounters, LogHistograms};
use corral_proto::peer::PeerState;
use corral_proto::{ServerId, SessionId, TreeDigest, Zxid};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// The role of a server without a quorum that serves read-only clients ([`ReplicaReport::mode`]).
pub const READ_ONLY: &str = "read-only";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    Standalone,
    Leader,
    Follower,
    Observer,
    Synchronizing,
    /// It has no leader.
    Looking,
    /// It is not connected to the leader.
    Missing,
    /// A tool, or a member without a leader, cannot connect to it.
    Unreachable,
    #[default]
    #[serde(other)]
    Unknown,
}

impl Role {
    /// The role of a server that reports this mode in `srvr`.
    pub fn of_mode(mode: Option<&str>) -> Role {
        let serving = [Role::Standalone, Role::Leader, Role::Follower, Role::Observer];
        serving.into_iter().find(|role| mode == Some(&role.name())).unwrap_or(Role::Looking)
    }

    /// Its name in tables.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Returns true if a member in this role serves clients.
    pub fn serves(self) -> bool {
        matches!(self, Role::Standalone | Role::Leader | Role::Follower | Role::Observer)
    }
}

/// One member. Latencies are those of the last ten seconds, or of the last few writes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberStatus {
    pub id: Option<i64>,
    /// Its host, perhaps with its client port.
    pub host: String,
    pub role: Role,
    /// The proposals that it has not acknowledged.
    pub lag: Option<u64>,
    /// The median latency of its log writes, or the age of one that is stuck.
    pub log_latency_us: Option<u64>,
    /// The mean time from a proposal to its acknowledgement.
    pub ack_latency_us: Option<u64>,
    /// For how long it has missed heartbeats.
    pub silent_us: Option<u64>,
    /// From an observer: for how long the member that it is connected to has missed heartbeats.
    pub upstream_silent_us: Option<u64>,
    pub is_log_full: bool,
    /// Its connections.
    pub clients: Option<u64>,
    /// Whether it is listed as an observer.
    #[serde(skip_serializing_if = "is_default")]
    pub is_observer: bool,
    /// Between members: one bit for each condition that it has found itself.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default)]
pub struct ReplicaReport {
    /// The role, and for a leader the number of its followers and observers. `None` while the server does not
    /// serve clients.
    pub state: Option<(PeerState, (usize, usize))>,
    /// The leader. `None` for a standalone server, and while none is elected.
    pub leader: Option<ServerId>,
    /// What this member of an ensemble does, in Apache's words: election, discovery, synchronization or
    /// broadcast. Empty for a standalone server.
    pub phase: &'static str,
    pub elections: ElectionCounters,
    /// From a leader: its learners.
    pub learners: Vec<LearnerReport>,
    /// The members whose status this one knows, including itself.
    pub members: Vec<MemberStatus>,
    /// From a leader: the writes that it has refused because of a quota.
    pub quota_refusals: Namespaces,
    pub is_standalone: bool,
    pub is_read_only: bool,
    /// Whether clients may have sessions here.
    pub takes_clients: bool,
    pub counters: ReplicaCounters,
    /// The newest txn in the tree.
    pub zxid: Zxid,
    /// Number of nodes in the tree, as Apache counts them.
    pub nodes: usize,
    pub ephemerals: usize,
    /// Bytes of all names and data.
    pub bytes: u64,
    /// The memory of the tree in bytes, and this member's capacity for it. A leader has that of all voters.
    pub tree_memory: usize,
    pub tree_capacity: usize,
    /// Number of open sessions, on a learner only those of its own clients.
    pub sessions: usize,
    /// Number of open sessions in the whole ensemble.
    pub all_sessions: usize,
    /// Those of them that have a public password.
    pub public_sessions: usize,
    /// Number of sessions that only this member knows.
    pub local_sessions: usize,
    /// Number of sessions that this member ended because their clients were silent.
    pub expired: u64,
    pub throttle: ThrottleState,
    /// Number of proposals that are not applied yet.
    pub proposals: usize,
    /// Sizes in bytes of the leader's proposals: last, smallest, largest. `None` if this server has made
    /// none.
    pub proposal_bytes: Option<[usize; 3]>,
    /// Number of proposals that this server has made as a leader.
    pub proposed: u64,
    /// As a leader: the number of times that a learner was sent transactions.
    pub diff_syncs: u64,
    /// As a leader: the number of times that a learner was sent a snapshot.
    pub snapshot_syncs: u64,
    /// From a leader: `sync` requests of its clients that wait.
    pub pending_syncs: usize,
    /// Number of txns after which the digest of the tree differed from the leader's.
    pub digest_mismatches: u64,
    /// Reports of two live processes with one server id.
    pub duplicate_ids: u64,
    /// Reports of a server with the data of another ensemble or of a forked clone.
    pub foreign_servers: u64,
    /// How often it has found, as a leader, that a voter has gone back in time.
    pub rollbacks: u64,
    /// How often it has given up committed transactions for a leader's history.
    pub committed_losses: u64,
    /// The memory of the cached names of listed directories.
    pub name_cache_bytes: usize,
    /// The handshakes of clients that are ahead of this leader.
    pub handshakes_awaiting_commit: usize,
    /// The resumptions of sessions that this leader has yet to log.
    pub resumptions_waiting: usize,
    /// The reports of active sessions that wait for a confirmation.
    pub session_reports_waiting: usize,
    /// The tree's digests after some of the newest txns, oldest first.
    pub digests: Vec<(Zxid, TreeDigest)>,
    pub log: LogCounters,
    pub log_uses_io_uring: bool,
    /// Bytes that can be appended before the log needs another segment.
    pub log_bytes_free: u64,
    /// Bytes that wait to be written to the log.
    pub log_backlog: u64,
    /// Bytes that are charged for writes in flight.
    pub write_window: u64,
    /// Bytes of the writes that wait for admission on `core-0`.
    pub waiting_writes: u64,
    /// Bytes of the log that are kept only for learners.
    pub learner_log: u64,
    /// How long a log write waits for more transactions.
    pub group_commit_delay: Duration,
    /// How long the oldest batch has waited for the disk, in ms.
    pub oldest_batch_wait_ms: u64,
    pub histograms: LogHistograms,
    /// For each log write, how long the first write of this server's clients in it had waited, in µs.
    pub waited: Distribution,
    /// Number of log syncs that took longer than `fsync.warningthresholdms`.
    pub slow_syncs: u64,
    /// Times until log writes were durable, in ns.
    pub syncs: Histogram,
    /// Time to take snapshots, in ns.
    pub snapshots: Histogram,
    /// Number of snapshots that failed.
    pub snapshot_failures: u64,
    /// No snapshot has been taken since the last of them.
    pub has_last_snapshot_failed: bool,
    /// Time during which a snapshot was in progress, including the running one.
    pub snapshot_active_ms: u64,
    pub snapshot_written_bytes: u64,
    pub scrub: ScrubStats,
}

impl ReplicaReport {
    /// The role in Apache's words. `None` while the server does not serve clients.
    pub fn mode(&self) -> Option<&'static str> {
        if self.is_read_only {
            return Some(READ_ONLY);
        }

        let (role, _) = self.state?;
        Some(match role {
            _ if self.is_standalone => "standalone",
            PeerState::Leading => "leader",
            PeerState::Following => "follower",
            PeerState::Observing => "observer",
            PeerState::Looking => return None,
        })
    }

    /// Changes an earlier report of a member that waits for slow work on its history. A member waits only while it is
    /// synchronized, or starts an epoch. So it serves nobody now, whatever it did when it made the report.
    pub fn waits(&mut self) {
        self.state = None;
        self.is_read_only = false;
        self.takes_clients = false;
        self.phase = "synchronization";
        self.learners.clear();
        self.members.clear();
    }

    /// Sizes in bytes of the leader's proposals as Apache prints them: last, smallest, largest, and -1 for
    /// none.
    pub fn proposal_sizes(&self) -> [i64; 3] {
        self.proposal_bytes.map_or([-1; 3], |sizes| sizes.map(|bytes| bytes as i64))
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ScrubStats {
    pub read_bytes: u64,
    pub passes: u64,
    /// When the last complete check ended, as time since the server's start.
    pub last_pass: Option<Duration>,
    /// Files that were corrupt or missing, also at the start.
    pub corrupt: u64,
    /// Those of them that a restart does not need any more.
    pub repaired: u64,
}

/// A learner, as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub struct LearnerReport {
    pub sid: ServerId,
    pub remote: SocketAddr,
    pub is_observer: bool,
    /// Whether it has all of the leader's history.
    pub is_synchronized: bool,
    /// Bytes that it has not read yet.
    pub queued_bytes: u64,
    /// The number of proposals that it has not acknowledged. `None` if it does not vote or is not
    /// synchronized.
    pub lag: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct SessionLists {
    /// The open sessions, with their timeouts in ms.
    pub sessions: Vec<(SessionId, i32)>,
    /// From a leader or standalone server: the sessions that expire at each time. The time counts from the
    /// start of the server.
    pub expiries: Vec<(Duration, Vec<SessionId>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a leader that was cut back by the next one was reported as a leader until its tree was restored.
    #[test]
    fn a_member_that_waits_for_its_history_serves_nobody() {
        let state = Some((PeerState::Leading, (2, 0)));
        let phase = "broadcast";
        let mut report = ReplicaReport { state, phase, takes_clients: true, ..ReplicaReport::default() };
        assert_eq!(report.mode(), Some("leader"));
        report.waits();
        assert_eq!((report.mode(), report.takes_clients), (None, false));
    }
}
