//! The state of a running server as plain numbers. Each core fills in its own part on request.

use super::health::MemberStatus;
use super::storage::StorageStats;
use crate::budget::BudgetState;
use crate::cgroup::CgroupMemory;
use crate::clients::worker::{ConnCounters, WorkerCounters, WorkerStats};
use crate::config::{HostConfig, Members, Setting};
use crate::replica::{ElectionCounters, ReplicaCounters};
use crate::requests::throttle::ThrottleState;
use crate::stages::distribution::Distribution;
use crate::stages::{Stages, TimedWrite, slowest};
use crate::traffic::namespaces::{Namespaces, QuotaTotals};
use corral_engine::histogram::Histogram;
use corral_engine::txnlog::log::{LogCounters, LogHistograms};
use corral_proto::peer::PeerState;
use corral_proto::{ServerId, SessionId, TreeDigest, Zxid};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

/// The version that the server reports. It starts with the release of Apache ZooKeeper whose protocol this
/// server speaks, because monitoring tools and clients expect three numbers there. Corral's own version and
/// the build date follow.
pub const VERSION: &str = concat!("3.9.5-corral-", env!("CARGO_PKG_VERSION"), env!("CORRAL_BUILT"));

/// The role of a server without a quorum that serves read-only clients ([`ReplicaReport::mode`]).
pub const READ_ONLY: &str = "read-only";

/// Something that can be requested together with reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    /// Reset the counters of each connection.
    ResetConnections,
    /// Reset the counters over all requests.
    ResetCounters,
    /// Take a snapshot soon.
    Snapshot,
}

impl Extra {
    /// The number of extras.
    pub const COUNT: usize = Extra::Snapshot as usize + 1;

    /// What a four-letter word orders.
    pub fn of(word: &str) -> &'static [Extra] {
        match word {
            "crst" => &[Extra::ResetConnections],
            "srst" => &[Extra::ResetCounters],
            _ => &[],
        }
    }
}

/// The report of one core.
#[derive(Clone, Debug, Default)]
pub struct CoreReport {
    /// Latencies of writes in the stages that run on this core.
    pub stages: Stages,
    /// The slowest writes of this core's clients.
    pub slowest_writes: Vec<TimedWrite>,
    /// Counters, summed over the connections of this core.
    pub workers: WorkerCounters,
    /// Other statistics over these connections.
    pub stats: WorkerStats,
    /// Requests in progress.
    pub outstanding: usize,
    /// Number of watches set by the connections of this core.
    pub watches: usize,
    /// Number of connections of this core.
    pub conn_count: usize,
    /// The reads of its clients in each namespace.
    pub namespace_reads: Namespaces,
    /// The memory that this core holds for others. Of several clients or learners, the one that holds most.
    pub held: Vec<BudgetState>,
    /// Number of connections that this core refused because there were too many.
    pub refused: u64,
    /// Number of connections that their clients have closed.
    pub dropped: u64,
    /// Number of connections that were closed so that their clients go to other members.
    pub shed: u64,
    /// Number of bytes sent to clients.
    pub sent_bytes: u64,
    /// The report of the replica and the log. Only from the core that they run on.
    pub replica: Option<ReplicaReport>,
}

/// The report of the replica, the log and the tree.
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
    /// The elections since the start.
    pub elections: ElectionCounters,
    /// From a leader: its learners.
    pub learners: Vec<LearnerReport>,
    /// The members whose status this one knows, including itself.
    pub members: Vec<MemberStatus>,
    /// From a leader: the writes that it has refused because of a quota.
    pub quota_refusals: Namespaces,
    /// Whether this is a standalone server.
    pub is_standalone: bool,
    /// Whether the server has no quorum and serves read-only clients.
    pub is_read_only: bool,
    /// Whether clients may have sessions here.
    pub takes_clients: bool,
    /// Counters since the start.
    pub counters: ReplicaCounters,
    /// The newest txn in the tree.
    pub zxid: Zxid,
    /// Number of nodes in the tree, as Apache counts them.
    pub nodes: usize,
    /// Number of ephemeral nodes.
    pub ephemerals: usize,
    /// Bytes of all names and data.
    pub bytes: u64,
    /// Number of open sessions, on a learner only those of its own clients.
    pub sessions: usize,
    /// Number of open sessions in the whole ensemble.
    pub all_sessions: usize,
    /// Number of sessions that only this member knows.
    pub local_sessions: usize,
    /// Number of sessions that this member ended because their clients were silent.
    pub expired: u64,
    /// The state of the limit on new and resumed sessions.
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
    /// The memory of the cached names of listed directories.
    pub name_cache_bytes: usize,
    /// The handshakes of clients that are ahead of this leader.
    pub handshakes_awaiting_commit: usize,
    /// The tree's digests after some of the newest txns, oldest first.
    pub digests: Vec<(Zxid, TreeDigest)>,
    /// Counters of the log.
    pub log: LogCounters,
    /// Whether the log is written with io_uring.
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
    /// Histograms of log writes.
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
    /// Time during which a snapshot was in progress, including the running one.
    pub snapshot_active_ms: u64,
    /// Total size of the completed snapshots.
    pub snapshot_written_bytes: u64,
    /// The checks of log and snapshots.
    pub scrub: ScrubStats,
}

/// Counters of the checks of log and snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScrubStats {
    /// Bytes that were read.
    pub read_bytes: u64,
    /// Number of complete checks.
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
    /// Its server id.
    pub sid: ServerId,
    /// Its address.
    pub remote: SocketAddr,
    /// Whether it is an observer.
    pub is_observer: bool,
    /// Whether it has all of the leader's history.
    pub is_synchronized: bool,
    /// Bytes that it has not read yet.
    pub queued_bytes: u64,
    /// The number of proposals that it has not acknowledged. `None` if it does not vote or is not
    /// synchronized.
    pub lag: Option<u64>,
}

/// The sessions that a member knows.
#[derive(Clone, Debug, Default)]
pub struct SessionLists {
    /// The open sessions, with their timeouts in ms.
    pub sessions: Vec<(SessionId, i32)>,
    /// From a leader or standalone server: the sessions that expire at each time. The time counts from the
    /// start of the server.
    pub expiries: Vec<(Duration, Vec<SessionId>)>,
}

/// The report of one connection.
#[derive(Clone, Debug)]
pub struct ConnReport {
    /// The client's address.
    pub remote: SocketAddr,
    /// Whether it uses TLS.
    pub is_secure: bool,
    /// The session and its timeout in ms. `None` before the handshake is complete.
    pub session: Option<(SessionId, i32)>,
    /// When the connection was accepted, in ms since the epoch.
    pub since_ms: i64,
    /// Counters of requests and latencies.
    pub counters: ConnCounters,
    /// Requests in progress.
    pub outstanding: usize,
}

/// Facts that change only with a reconfiguration.
#[derive(Clone, Debug, Default)]
pub struct ServerInfo {
    /// The effective configuration, as `conf` prints it in `key=value` lines. `conf` adds the sizes of the
    /// directories.
    pub conf: Vec<(&'static str, String)>,
    /// All settings as they were given.
    pub settings: Vec<Setting>,
    /// The ensemble. `None` for a standalone server.
    pub members: Option<Members>,
    /// The configuration lists other members than those in force.
    pub is_member_list_stale: bool,
    /// The address on which clients are served.
    pub client_address: Option<SocketAddr>,
    /// The path of the admin server's commands.
    pub command_path: String,
    /// The data directory. `conf` prints its size.
    pub data_dir: std::path::PathBuf,
    /// The log directory. `conf` prints its size.
    pub log_dir: std::path::PathBuf,
    /// How long it took to restore the tree at start.
    pub restored_ms: u64,
    /// How much of that time was needed for the snapshot.
    pub snapshot_read_ms: u64,
    /// Number of txns that were then replayed from the log.
    pub replayed: u64,
    /// How often this server has ended without being stopped, before this start.
    pub unclean_ends: u64,
    /// The directory of the snapshots.
    pub snapshot_dir: std::path::PathBuf,
    /// The directory of the log's segments.
    pub segment_dir: std::path::PathBuf,
    /// The length of a tick (`tickTime`). Sessions and connections expire at multiples of it.
    pub tick: Duration,
    /// The lines of `envi` that do not change.
    pub environment: Vec<(&'static str, String)>,
    /// `enforceQuota`.
    pub enforces_quotas: bool,
    /// The whitelist of four-letter words lets anybody see paths and clients.
    pub words_show_clients: bool,
    /// What the host grants of the settings for it.
    pub host: HostConfig,
}

impl ServerInfo {
    /// Changes a line of `conf`.
    pub fn set_conf(&mut self, key: &str, value: impl ToString) {
        for (known, old) in &mut self.conf {
            if *known == key {
                *old = value.to_string();
            }
        }
    }

    /// The members are others now.
    pub fn set_members(&mut self, members: &Members) {
        let own = members.own_address();
        self.set_conf("electionPort", own.election_port);
        self.set_conf("quorumPort", own.quorum_port);
        self.set_conf("peerType", u8::from(own.is_observer));
        self.members = Some(members.clone());
    }
}

/// The report of the whole server.
#[derive(Clone, Debug, Default)]
pub struct ServerReport {
    /// One report for each core.
    pub cores: Vec<CoreReport>,
    /// Time since the start of the server, in ms.
    pub uptime_ms: u64,
    /// The current wall-clock time, in ms since the epoch.
    pub wall_ms: i64,
    /// What the directories hold, as it was found last.
    pub storage: StorageStats,
    /// File descriptors in use.
    pub open_descriptors: u64,
    /// Upper bound for file descriptors.
    pub descriptors_max: u64,
    /// The memory limit of the cgroup. `None` if there is none.
    pub cgroup_memory: Option<CgroupMemory>,
    /// Requests for a snapshot over HTTP that failed, and those that came too early.
    pub downloads_failed: [u64; 2],
    /// The quotas of each namespace.
    pub quotas: QuotaTotals,
    /// The memory of the samples of the load.
    pub sample_bytes: usize,
    /// The memory of the listings that are buffered for slow readers.
    pub listing_backlog_bytes: usize,
    /// TLS for clients. `None` if there is none.
    pub tls: Option<TlsReport>,
    /// The certificate for other servers and for operators. `None` without TLS for them.
    pub peer_certificate: Option<CertificateReport>,
}

/// A certificate of the server.
#[derive(Clone, Debug, Default)]
pub struct CertificateReport {
    /// Its subject.
    pub subject: String,
    /// The last second in which it is valid, since 1970.
    pub not_after: i64,
    /// Its files have changed, but the new ones were rejected, so this certificate is still in use.
    pub is_reload_rejected: bool,
}

impl CertificateReport {
    /// Days until it expires. Negative after that. `wall_ms` is the current time.
    pub fn days_left(&self, wall_ms: i64) -> i64 {
        (self.not_after - wall_ms.div_euclid(1000)).div_euclid(86_400)
    }
}

/// The state of TLS for clients.
#[derive(Clone, Debug, Default)]
pub struct TlsReport {
    /// The server's certificate.
    pub certificate: CertificateReport,
    /// Handshakes in progress.
    pub in_progress: usize,
    /// Handshakes that failed.
    pub failed: u64,
    /// Handshakes that were broken off because there were too many.
    pub aborted: u64,
    /// Connections refused because there were too many.
    pub refused: u64,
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

/// The fullest budget of each kind.
pub fn largest(all: impl Iterator<Item = BudgetState>) -> impl Iterator<Item = BudgetState> {
    let mut kinds: BTreeMap<&str, BudgetState> = BTreeMap::new();
    for budget in all {
        let largest = kinds.entry(budget.what).or_insert(budget);
        if budget.bytes > largest.bytes {
            *largest = budget;
        }
    }
    kinds.into_values()
}

impl ServerReport {
    /// The report of the replica.
    pub fn replica(&self) -> &ReplicaReport {
        static NONE: LazyLock<ReplicaReport> = LazyLock::new(ReplicaReport::default);
        self.cores.iter().find_map(|core| core.replica.as_ref()).unwrap_or(&NONE)
    }

    /// Latencies of writes in each stage, over all cores.
    pub fn stages(&self) -> Stages {
        let mut all = Stages::default();
        for core in &self.cores {
            all.add(&core.stages);
        }
        all
    }

    /// The slowest writes of the last hour, slowest first. The first [`slowest::COUNT`] are the slowest of all. The
    /// others are there for readers who are interested in a later part of the hour.
    pub fn slowest_writes(&self) -> Vec<TimedWrite> {
        let mut all: Vec<TimedWrite> = self.cores.iter().flat_map(|core| core.slowest_writes.iter().cloned()).collect();
        slowest::condense(&mut all, Duration::from_millis(self.uptime_ms));
        all.sort_by_key(|write| Reverse(write.total()));
        all
    }

    /// The time of day, in ms since the epoch, of a moment that is given as time since the server's start.
    pub fn wall_ms_of(&self, moment: Duration) -> i64 {
        self.wall_ms + moment.as_millis() as i64 - self.uptime_ms as i64
    }

    /// Counters, summed over all cores.
    pub fn totals(&self) -> WorkerCounters {
        self.cores.iter().fold(WorkerCounters::default(), |sum, core| sum.plus(&core.workers))
    }

    /// Other statistics, summed over all cores.
    pub fn stats(&self) -> WorkerStats {
        let mut all = WorkerStats::default();
        for core in &self.cores {
            all.add(&core.stats);
        }
        all
    }

    /// Requests in progress on all cores.
    pub fn outstanding(&self) -> usize {
        self.cores.iter().map(|core| core.outstanding).sum()
    }

    /// Connections that were refused because there were too many, or too many in a short time.
    pub fn refused(&self) -> u64 {
        let with_tls = self.tls.as_ref().map_or(0, |tls| tls.refused);
        self.replica().throttle.refused + self.cores.iter().map(|core| core.refused).sum::<u64>() + with_tls
    }

    /// Connections that their clients have closed.
    pub fn dropped(&self) -> u64 {
        self.cores.iter().map(|core| core.dropped).sum()
    }

    /// Connections that were closed so that their clients go to other members.
    pub fn shed(&self) -> u64 {
        self.cores.iter().map(|core| core.shed).sum()
    }

    /// Bytes sent to clients.
    pub fn sent_bytes(&self) -> u64 {
        self.cores.iter().map(|core| core.sent_bytes).sum()
    }

    /// The memory held for others, by the limit that applies. Of several clients, learners or cores, the one that
    /// holds most.
    pub fn held(&self) -> impl Iterator<Item = BudgetState> {
        largest(self.cores.iter().flat_map(|core| &core.held).copied())
    }

    /// Number of watches on all cores.
    pub fn watches(&self) -> usize {
        self.cores.iter().map(|core| core.watches).sum()
    }

    /// Number of connections on all cores.
    pub fn conn_count(&self) -> usize {
        self.cores.iter().map(|core| core.conn_count).sum()
    }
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
