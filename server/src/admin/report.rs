//! The state of a running server as plain numbers. Each core fills in its own part on request.

use super::conditions::Finding;
use super::storage::StorageStats;
use crate::cgroup::CgroupMemory;
use crate::config::{HostConfig, Members, Setting};
use corral_machine::budget::BudgetState;
use corral_machine::clients::worker::{ConnCounters, WorkerCounters, WorkerStats};
use corral_machine::stages::{Stages, TimedWrite, slowest};
pub(crate) use corral_machine::status::{LearnerReport, READ_ONLY, ReplicaReport, SessionLists};
use corral_machine::traffic::errors::Errors;
use corral_machine::traffic::namespaces::{Namespaces, QuotaTotals};
use corral_proto::{ServerId, SessionId};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

/// The version that the server reports. It starts with the release of Apache ZooKeeper whose protocol this
/// server speaks, because monitoring tools and clients expect three numbers there. Corral's own version and
/// the build date follow.
pub(crate) const VERSION: &str = concat!("3.9.5-corral-", env!("CARGO_PKG_VERSION"), env!("CORRAL_BUILT"));

/// Something that can be requested together with reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extra {
    ResetConnections,
    ResetCounters,
    Snapshot,
}

impl Extra {
    pub(crate) const COUNT: usize = Extra::Snapshot as usize + 1;

    /// What a four-letter word orders.
    pub(crate) fn of(word: &str) -> &'static [Extra] {
        match word {
            "crst" => &[Extra::ResetConnections],
            "srst" => &[Extra::ResetCounters],
            _ => &[],
        }
    }
}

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
    pub outstanding: usize,
    pub watches: usize,
    pub conn_count: usize,
    /// The errors in the replies to its clients.
    pub errors: Errors,
    /// The reads of its clients in each namespace.
    pub namespace_reads: Namespaces,
    /// The budgets of this core. Of several clients or learners, the one with the largest charge.
    pub budgets: Vec<BudgetState>,
    /// Number of connections that this core refused because there were too many.
    pub refused: u64,
    /// Number of connections that their clients have closed.
    pub dropped: u64,
    /// Number of connections that were closed so that their clients go to other members.
    pub shed: u64,
    pub sent_bytes: u64,
    /// The report of the replica and the log. Only from the core that they run on.
    pub replica: Option<ReplicaReport>,
}

#[derive(Clone, Debug)]
pub(crate) struct ConnReport {
    pub remote: SocketAddr,
    pub is_secure: bool,
    /// The session and its timeout in ms. `None` before the handshake is complete.
    pub session: Option<(SessionId, i32)>,
    /// When the connection was accepted, in ms since the epoch.
    pub since_ms: i64,
    pub counters: ConnCounters,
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
    pub client_address: Option<SocketAddr>,
    pub admin_port: Option<u16>,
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
    /// The last of these ends came right before this start.
    pub follows_unclean_end: bool,
    pub snapshot_dir: std::path::PathBuf,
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

#[derive(Clone, Debug, Default)]
pub struct ServerReport {
    pub cores: Vec<CoreReport>,
    /// Time since the start of the server, in ms.
    pub uptime_ms: u64,
    /// The current wall-clock time, in ms since the epoch.
    pub wall_ms: i64,
    /// What the directories hold, as it was found last.
    pub storage: StorageStats,
    pub open_descriptors: u64,
    pub descriptors_max: u64,
    /// The memory limit of the cgroup. `None` if there is none.
    pub cgroup_memory: Option<CgroupMemory>,
    /// Requests for a snapshot over HTTP that failed, and those that came too early.
    pub downloads_failed: [u64; 2],
    /// The quotas of each namespace.
    pub quotas: QuotaTotals,
    pub sample_bytes: usize,
    /// The memory of the listings that are buffered for slow readers.
    pub listing_backlog_bytes: usize,
    /// TLS for clients. `None` if there is none.
    pub tls: Option<TlsReport>,
    /// The certificate for other servers and for operators. `None` without TLS for them.
    pub peer_certificate: Option<CertificateReport>,
    /// The members whose election ports this one fails to connect to.
    pub unreachable: Vec<ServerId>,
    /// The conditions that hold for this server.
    pub findings: Vec<Finding>,
}

#[derive(Clone, Debug, Default)]
pub struct CertificateReport {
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

#[derive(Clone, Debug, Default)]
pub struct TlsReport {
    pub certificate: CertificateReport,
    pub in_progress: usize,
    pub failed: u64,
    /// Handshakes that were broken off because there were too many.
    pub aborted: u64,
    /// Connections refused because there were too many.
    pub refused: u64,
}

/// The fullest budget of each kind.
pub(crate) fn largest(all: impl Iterator<Item = BudgetState>) -> impl Iterator<Item = BudgetState> {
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

    pub fn sent_bytes(&self) -> u64 {
        self.cores.iter().map(|core| core.sent_bytes).sum()
    }

    /// The memory charged for others, by the limit that applies. Of several clients, learners or cores, the one with
    /// the largest charge.
    pub fn budgets(&self) -> impl Iterator<Item = BudgetState> {
        largest(self.cores.iter().flat_map(|core| &core.budgets).copied())
    }

    pub fn watches(&self) -> usize {
        self.cores.iter().map(|core| core.watches).sum()
    }

    pub fn conn_count(&self) -> usize {
        self.cores.iter().map(|core| core.conn_count).sum()
    }
}
