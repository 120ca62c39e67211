//! The configuration: `corral-server [--config zoo.cfg] [-o key=value]…` becomes one [`Config`].
//!
//! Each step has its own file: [`text`] decodes it, `file` parses it, [`keys`] lists the known keys, `resolve` checks
//! every setting and fills in the defaults, `server_lines` parses the `server.N` lines, and `tls` and `sasl` the
//! settings for these, `peer_tls` and `peer_sasl` those for connections between servers. ZooKeeper's keys keep their
//! names and meaning. Corral's own keys are dotted and in lower camel case. Without any configuration the server runs
//! standalone on 127.0.0.1:2181 with its data in `./corral-data`. A file has no such defaults: as with Apache, it must
//! set `dataDir` and a port for clients, and clients are then served on all addresses. Settings on the command line
//! override the file. Java's system properties are a third source (`java_flags`, `java_settings`).
//!
//! **Invariants**: a [`Config`] is complete and consistent, and no other code reads the keys; a
//! [`ConfigError`] is displayed on one line with the place, the key, the problem and the allowed values; nothing is
//! written, and only [`crate::membership_store`] reads the data directory.
//!
//! **Not here**: creating directories, resolving host names, the choice behind `auto`, the syntax of the
//! command line, exit codes.

mod access;
pub mod client;
mod data_paths;
mod effective;
pub(crate) mod generated;
mod host;
mod java_flags;
mod java_settings;
pub mod keys;
mod limits;
mod loading;
mod membership;
pub mod old_package;
mod parsing;
mod peer_sasl;
mod peer_tls;
pub(crate) mod processors;
mod resolve;
mod sasl;
mod security;
mod server_lines;
mod shell;
#[cfg(test)]
pub(crate) mod tests;
mod tls;
mod unknown_keys;

pub use crate::membership_store::Members;
pub use crate::settings::ConfigError;
pub use crate::settings::file::{Origin, Setting, parse};
pub use crate::settings::text;
pub use data_paths::unsafe_data_paths;
pub use host::HostConfig;
pub use java_flags::{split_jvm_options, why_java_only};
pub(crate) use loading::with_java_flags;
pub use loading::{Review, check, is_in_data_directory, load, load_in, review_settings};
pub use membership::retire_foreign_members;
pub use peer_sasl::PeerSaslConfig;
pub use peer_tls::{Https, MemberTls, PeerTlsConfig};
pub use sasl::{JaasFile, SaslConfig};
pub use tls::TlsConfig;
pub(crate) use unknown_keys::{IMAGE_VARIABLE, looks_like_security};

use crate::settings::file;
use corral_engine::disk::{BlockSize, LogIo, LogSync};
use corral_engine::history::Inventory;
use corral_engine::snapshot::format::Compression;
use corral_machine::options::{AccessOptions, LocalSessions, ReaperOptions, SequencerOptions, ThrottleOptions};
use corral_net::tls::Hosts;
use corral_proto::ServerId;
use corral_zab::election::ElectionTimeouts;
use corral_zab::leadership::SyncLimits;
use corral_zab::reconfig::ReconfigRules;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub type Environment = BTreeMap<String, String>;

/// Defaults that depend on the machine.
#[derive(Clone, Copy, Debug)]
pub struct Defaults {
    /// The default of `coreThreads`.
    pub cores: usize,
}

/// The complete configuration, checked and with all defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// The server id: the number in `<dataDir>/myid` if the configuration lists servers, otherwise 0.
    pub server_id: ServerId,
    /// The ensemble. `None` for a standalone server.
    pub members: Option<Members>,
    /// Which reconfigurations are allowed. `None` means that the members never change.
    pub reconfig: Option<ReconfigRules>,
    /// The port on which followers accept observers. `None` means that observers connect to the leader.
    pub observer_master_port: Option<u16>,
    pub local_sessions: LocalSessions,
    /// Ticks in which a learner must synchronize with its leader.
    pub init_limit: u32,
    /// Ticks in which a learner must connect to its leader.
    pub connect_limit: u32,
    /// Ticks without a message after which a member counts as failed.
    pub sync_limit: u32,
    /// How often members repeat their votes.
    pub election: ElectionTimeouts,
    /// How long a new leader waits for a quorum if other members look for a leader again. `None` means as long
    /// as if they did not.
    pub epoch_wait: Option<Duration>,
    pub leader_serves: bool,
    /// The number of newest txns that a member keeps in memory for learners.
    pub commit_log_count: usize,
    /// How many learners a leader synchronizes at the same time.
    pub sync_limits: SyncLimits,
    /// How long a member must be without a quorum until it serves read-only clients. `None` means that it never
    /// does.
    pub read_only_after_ms: Option<u32>,
    /// Upper bound of the log that a leader sends to a learner instead of a snapshot, as a fraction of its
    /// newest snapshot's size. 0 means that the snapshot's size sets no bound. `None` means that it always
    /// sends a snapshot.
    pub snapshot_size_factor: Option<f64>,
    /// Accept connections from other members on all addresses, not only on the listed one.
    pub quorum_listen_on_all: bool,
    /// How often a member tries again to open its ports for other members. `None` means without end.
    pub port_retries: Option<u32>,
    /// How long a connection to another member may take to open.
    pub peer_connect_timeout: Duration,
    /// TLS between servers, and for the admin server. `None` without both.
    pub peer_tls: Option<PeerTlsConfig>,
    /// How members prove who they are with SASL. `None`: they do not.
    pub peer_sasl: Option<PeerSaslConfig>,
    /// The hosts of the members, in the current and in the last-seen configuration. Who connects proves to be one of
    /// them.
    pub hosts: Arc<Hosts>,
    /// Directory of snapshots, epochs and `myid`. It need not exist yet.
    pub data_dir: PathBuf,
    /// Directory of the txn log. Often the same as `data_dir`.
    pub log_dir: PathBuf,
    /// `dataLogDir` was set, possibly to `dataDir`.
    pub is_log_dir_set: bool,
    /// ZooKeeper is kept from starting on these directories even if it has never used them (`datadir.fence`).
    pub fences_data_dir: bool,
    /// The server runs in a container, where its member list depends on variables that are easily lost.
    pub is_in_container: bool,
    /// A member list that has lost too many voters causes only a warning (`CORRAL_DROP_VOTERS`).
    pub may_drop_voters: bool,
    /// Create missing directories. If false, the server refuses to start without them, because their disk may
    /// not be mounted.
    pub datadir_autocreate: bool,
    /// What a member without any data may do. `Some(true)`: the whole ensemble is new. `None`: it votes, but
    /// members without data elect a leader only if all of them take part. `Some(false)`: it does not vote unless
    /// its data directory has the file `initialize`.
    pub db_autocreate: Option<bool>,
    /// Start although a directory of this history is missing, and lose the data that only this directory has.
    pub accept_loss: Option<u64>,

    /// Host name or address to listen on for clients, IPv6 without brackets. `None` means all addresses.
    pub client_address: Option<String>,
    /// Port to listen on for clients. 0 means any free port. `None` means that all clients have to use TLS.
    pub client_port: Option<u16>,
    /// Upper bound of connections that wait to be accepted. `None` means the default.
    pub client_backlog: Option<u32>,
    /// TCP keep-alive on client connections.
    pub client_keep_alive: bool,
    /// How clients with TLS are served. `None` means that they are not.
    pub tls: Option<TlsConfig>,
    /// Upper bound of connections from one client address. `None` means unlimited.
    pub max_client_cnxns: Option<u32>,
    /// Upper bound of all client connections. `None` means unlimited.
    pub max_cnxns: Option<u32>,
    /// Close a connection that has no session after this time.
    pub sessionless_cnxn_timeout_ms: u32,
    /// Upper bound of a request's length in bytes (`jute.maxbuffer`). Fits into an `i32`.
    pub frame_bytes_max: u32,
    /// A core reads no more requests while this many are in progress.
    pub outstanding_max: u32,
    /// Refuse requests that have waited for longer than this. `None` means never.
    pub throttled_after_ms: Option<u32>,
    /// How many sessions clients may open or resume in a given time. `None` means any number.
    pub throttle: Option<ThrottleOptions>,
    /// A request with more bytes than this is large. `None` means that none is.
    pub large_request_threshold: Option<u32>,
    /// Upper bound for the bytes of all large requests in progress.
    pub large_request_bytes_max: u32,
    pub access: AccessOptions,
    /// The JAAS file, in which clients and members have sections for SASL. `None`: SASL is not used.
    pub jaas: Option<JaasFile>,
    pub sasl: SaslConfig,
    /// Optional features of txns: TTL nodes, digests, quotas.
    pub rules: SequencerOptions,
    /// How containers and TTL nodes are deleted.
    pub reaping: ReaperOptions,

    /// Length of a tick, the unit of other timeouts.
    pub tick_ms: u32,
    /// The shortest session timeout that a client can get. Fits into an `i32`.
    pub min_session_timeout_ms: u32,
    /// The longest session timeout that a client can get. Fits into an `i32`, and is not below the shortest.
    pub max_session_timeout_ms: u32,

    pub log: LogConfig,
    pub snapshots: SnapshotConfig,
    pub scrub: ScrubConfig,
    pub host: HostConfig,
    pub words: FourLetterWords,
    pub http: HttpConfig,
    /// All settings as they were given, in order. Of several with the same key, the last one counts.
    pub settings: Vec<Setting>,
}

impl Config {
    /// Whether this member takes part in early commits (`replica.earlyCommit`).
    pub fn early_commit(&self) -> bool {
        self.is_on("replica.earlyCommit")
    }

    /// How long this member holds its clients through a change of leader (`failover.holdTimeoutMs`).
    pub fn hold_timeout(&self) -> std::time::Duration {
        let given: i64 = effective::EffectiveSettings::new(self.settings.clone()).int("failover.holdTimeoutMs");
        let longest_needed = u64::from(self.max_session_timeout_ms).div_ceil(3);
        std::time::Duration::from_millis(given.try_into().unwrap_or(longest_needed))
    }

    /// The shortest silence after which this member suspects its leader (`failover.suspicionTimeoutMs`).
    pub fn suspicion_timeout(&self) -> std::time::Duration {
        effective::EffectiveSettings::new(self.settings.clone()).millis("failover.suspicionTimeoutMs")
    }

    /// Gives a key of the admin server the container image's default, unless it is set. Returns true if it was not.
    pub(crate) fn set_admin_default(&mut self, key: &str, value: &str) -> bool {
        if self.settings.iter().any(|setting| setting.key == key) {
            return false;
        }

        let origin = Origin::File { path: "the image's default".into(), line: 0 };
        self.settings.push(Setting { key: key.to_owned(), value: value.to_owned(), origin });
        self.http = resolve::http(&effective::EffectiveSettings::new(self.settings.clone()));
        true
    }

    /// Removes the evidence of a loss that does not count with this configuration.
    pub(crate) fn discount_evidence(&self, inventory: &mut Inventory) {
        inventory.trusts_digests = self.rules.digests;

        // Corral 0.2.0 has stored epochs without syncing such a log, and its data must open after a power loss, too.
        if self.log.sync.only() == Some(LogSync::None) {
            inventory.committed = None;
        }
    }

    /// Returns true if this server may use the data of an ensemble's member.
    pub(crate) fn may_use_member_data(&self) -> bool {
        self.members.is_some() || self.is_on("datadir.allowStandalone")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    /// Host and port of the admin server. `None` turns it off.
    pub admin: Option<(String, u16)>,
    /// Host and port on which only the metrics are served. `None` means that there is no such port.
    pub metrics: Option<(String, u16)>,
    /// The path of the commands, without a slash at the end. Empty for `/`.
    pub command_path: String,
    /// Close a connection on which nothing moves for this time.
    pub idle_timeout: Duration,
    pub https: Https,
    /// The shortest time between two snapshots that operators request. `None`: they get none.
    pub snapshot_interval: Option<Duration>,
}

/// A size on the log's volume: the configured one, or a default that is reduced on a small volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeShare {
    pub bytes: u64,
    /// For a default: the size is at most the volume's size divided by this. `None` if the size was
    /// configured.
    pub part: Option<u64>,
}

impl VolumeShare {
    /// The size in bytes on a `volume` of this many bytes. `None` means that the volume's size is unknown.
    pub fn of(self, volume: Option<u64>) -> u64 {
        let most = volume.zip(self.part).map_or(u64::MAX, |(volume, part)| volume / part);
        self.bytes.min(most)
    }

    /// The size to which a default may grow on that volume. A configured size does not grow.
    pub(crate) fn largest_of(self, volume: Option<u64>) -> u64 {
        volume.zip(self.part).map_or(self.bytes, |(volume, part)| volume / part)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The system calls for log writes.
    pub io: Choice<LogIo>,
    /// What makes a log write durable.
    pub sync: Choice<LogSync>,
    /// Try the disk of a new log to choose between the modes that `sync` leaves open.
    pub measure: bool,
    /// Upper bound of log writes in flight, 1 to 8.
    pub pipeline_depth: u32,
    /// How long a log write waits for more txns to join its batch. 0 means not at all.
    pub group_commit_delay_us: u32,
    /// Block size of the log. `None` means the one that the storage needs.
    pub block: Option<BlockSize>,
    /// Size of a segment. The log checks that it is a suitable multiple of the block size.
    pub segment_bytes: VolumeShare,
    /// Report a sync that takes this long or longer.
    pub slow_sync_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// Take a snapshot after at most this many txns.
    pub count: u64,
    /// `count` is only the default, so it also waits until the log has about the size of the last snapshot.
    pub follows_size: bool,
    /// Take a snapshot after at most this many bytes of log, including padding. 0 means no such limit.
    pub log_bytes: VolumeShare,
    pub compression: Compression,
    /// Upper bound for writing a snapshot, in bytes per second. 0 means unlimited.
    pub rate_limit: u64,
    /// How many snapshots are kept. `None` keeps all snapshots and the whole log.
    pub retain: Option<usize>,
}

/// How the files of log and snapshots are checked while the server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubConfig {
    /// Time between the beginnings of two checks. `None`: never.
    pub every: Option<Duration>,
    /// Upper bound for reading, in bytes per second. 0 means unlimited.
    pub rate_limit: u64,
}

/// The value of a setting that is `auto` by default: then the server chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice<T> {
    Auto,
    Only(T),
}

impl<T: Copy + fmt::Display> Choice<T> {
    /// The choice with this name, which is `auto` or one of `all`.
    pub(crate) fn named(name: &str, all: &[T]) -> Choice<T> {
        match name {
            "auto" => Choice::Auto,
            _ => Choice::Only(*all.iter().find(|one| one.to_string() == name).expect("the table lists the same names")),
        }
    }

    /// What the operator has chosen, if anything.
    pub fn only(self) -> Option<T> {
        match self {
            Choice::Auto => None,
            Choice::Only(one) => Some(one),
        }
    }
}

impl<T: fmt::Display> fmt::Display for Choice<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Choice::Auto => f.write_str("auto"),
            Choice::Only(one) => one.fmt(f),
        }
    }
}

/// `4lw.commands.whitelist`: the four-letter words that the server answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FourLetterWords {
    /// All of them, except for [`FourLetterWords::LEADERSHIP`].
    All,
    /// Only these, and always `srvr`.
    Listed(BTreeSet<String>),
}

impl FourLetterWords {
    /// The word with the data of `corral-tool top`.
    pub const TOP: &str = "tops";

    /// The word that makes a leader hand over.
    pub const YIELD_LEADERSHIP: &str = "ydld";

    /// ClickHouse Keeper's words that move the leadership. They take no credentials, so `*` does not allow them.
    pub const LEADERSHIP: [&str; 2] = ["rqld", FourLetterWords::YIELD_LEADERSHIP];

    /// The four-letter words of ZooKeeper 3.9, `hist` and `slow`.
    pub const KNOWN: [&str; 20] = [
        "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "hist", "isro", "mntr", "ruok", "slow", "srst",
        "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
    ];

    pub fn all() -> impl Iterator<Item = &'static str> {
        FourLetterWords::KNOWN.into_iter().chain([FourLetterWords::TOP]).chain(FourLetterWords::LEADERSHIP)
    }

    /// Returns true if the server may answer `word`. `srvr` is always allowed, because Apache's own scripts
    /// need it.
    pub fn allows(&self, word: &str) -> bool {
        match self {
            FourLetterWords::All => !FourLetterWords::LEADERSHIP.contains(&word),
            FourLetterWords::Listed(words) => word == "srvr" || words.contains(word),
        }
    }
}
