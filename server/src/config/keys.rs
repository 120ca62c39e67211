//! The table of all configuration keys: the values that each key allows, and whether this server supports it.
//!
//! A new key needs a row here, a field in [`super::Config`], and a line in `resolve`. Then regenerate the reference:
//! `CORRAL_WRITE_PAGE=1 cargo test --workspace --test server_integration configuration_page`.
//!
//! ZooKeeper turns an unknown key into a Java system property, so a misspelt key is silently ignored. Here
//! every key of Apache's is in the table, and a key that is not in the table is reported (`unknown_keys`). The
//! [`KeySupport`] of a key decides what happens if it is set:
//!
//! - *supported*: it has its effect. The default is defined here and nowhere else;
//! - *not yet*: it has no effect yet. One warning lists all these keys;
//! - *ignored*: it has no effect, and there is no warning, because nothing is lost. The key tunes parts of
//!   the Java server, or Corral does without it what the key is for, or it concerns other members and a
//!   standalone server has none. In an ensemble, a key of the last kind is treated as *not yet*;
//! - *refused*: without this feature the server would be unsafe, or would not do what was requested. So it does
//!   not start.
//!
//! **Invariants**: names are unique; a default is a value that the key's own kind accepts, or a text with
//! parentheses that explains what it depends on.
//!
//! **Not here**: the effect of the values, and checks between several keys (`resolve`).

use super::processors;
use std::fmt;

#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The name of the key. The name of a family ends in `*`, which stands for at least one character.
    pub name: &'static str,
    pub kind: Kind,
    pub support: KeySupport,
}

/// The allowed values of a key. The text from `Display` completes the message "allowed: …".
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Bool,
    /// `yes` or `no`. As in Apache, any value except the opposite of the default means the default.
    YesNo,
    /// The id of a history, 16 hexadecimal digits, or `no`.
    History,
    /// A whole number between these two, inclusive. It is decimal, or hexadecimal after `0x`, as Java's
    /// properties allow.
    Int(i64, i64),
    Number,
    /// Processors in the kernel's format, such as `2-5,8`, or `off`.
    Processors,
    /// One of these words. If the first one is empty, the value may be empty.
    OneOf(&'static [&'static str]),
    /// One of these words. Upper and lower case are equal. If the first one is empty, the value may be empty.
    Role(&'static [&'static str]),
    /// A time that is only on or off here: a number, which may have a unit.
    Interval,
    /// A path. Must not be empty.
    Path,
    /// A host name or address. Must not be empty.
    Host,
    Text,
}

/// What happens if a key is set.
#[derive(Clone, Copy, Debug)]
pub enum KeySupport {
    /// The key has its effect.
    Supported {
        /// The value if the key is not set.
        default: &'static str,
        /// One line about its meaning, with the unit.
        doc: &'static str,
    },
    /// The key has no effect yet. The operator gets a warning.
    NotYet,
    /// The key has no effect, and nothing is lost. The text is the reason.
    Ignored(&'static str),
    /// The server does not start.
    Refused {
        reason: &'static str,
        /// The one value that does not request the missing feature, and so is accepted.
        except: Option<&'static str>,
    },
}

impl Kind {
    /// The problem with `value`. `None` if it is valid.
    pub fn wrong(self, value: &str) -> Option<&'static str> {
        let ok = match self {
            Kind::Bool => parse_bool(value).is_some(),
            Kind::History => value == "no" || parse_history(value).is_some(),
            Kind::Processors => value == "off" || processors::parse(value).is_some(),
            Kind::Int(min, max) => match parse_int(value) {
                None => return Some("is not a whole number"),
                Some(number) if !(min..=max).contains(&number) => return Some("is out of range"),
                Some(_) => true,
            },
            Kind::Number => value.parse::<f64>().is_ok_and(f64::is_finite),
            Kind::OneOf(words) => words.contains(&value),
            Kind::Role(words) => words.iter().any(|word| word.eq_ignore_ascii_case(value)),
            Kind::Interval => parse_interval(value).is_some(),
            Kind::Path | Kind::Host => !value.is_empty(),
            Kind::YesNo | Kind::Text => true,
        };
        (!ok).then_some("is invalid")
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Bool => f.write_str("true or false"),
            Kind::YesNo => f.write_str("yes or no"),
            Kind::History => f.write_str("no, or the 16 hexadecimal digits from the server's error message"),
            Kind::Int(i64::MIN, i64::MAX) => f.write_str("a whole number"),
            Kind::Int(min, max) => write!(f, "a whole number from {min} to {max}"),
            Kind::Number => f.write_str("a number"),
            Kind::Processors => f.write_str("off, or a list of distinct CPUs, such as 2-5 or 0,2,4"),
            Kind::OneOf(["", words @ ..]) | Kind::Role(["", words @ ..]) => {
                write!(f, "{}, or nothing", words.join(", "))
            }
            Kind::OneOf(words) | Kind::Role(words) => f.write_str(&words.join(", ")),
            Kind::Interval => f.write_str("a whole number, which may have a unit: ms, s, m, h or d"),
            Kind::Path => f.write_str("a path"),
            Kind::Host => f.write_str("a host name or address"),
            Kind::Text => f.write_str("any text"),
        }
    }
}

pub(super) fn parse_int(value: &str) -> Option<i64> {
    match value.strip_prefix("0x").or_else(|| value.strip_prefix("0X")) {
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_hexdigit()) => i64::from_str_radix(digits, 16).ok(),
        Some(_) => None,
        None => value.parse().ok(),
    }
}

/// Parses the number of [`Kind::Interval`]. Apache's releases since 3.10 allow a unit, in upper or lower case.
fn parse_interval(value: &str) -> Option<i64> {
    let value = value.to_ascii_lowercase();
    let without_unit = ["ms", "s", "m", "h", "d"].iter().find_map(|unit| value.strip_suffix(unit));
    parse_int(without_unit.unwrap_or(&value))
}

/// Returns true if a value of [`Kind::Interval`] is a time. 0 and negative numbers mean never.
pub fn is_interval_on(value: &str) -> bool {
    parse_interval(value).is_some_and(|number| number > 0)
}

/// Parses a boolean for [`Kind::Bool`]. Upper and lower case are equal.
pub(crate) fn parse_bool(value: &str) -> Option<bool> {
    if value.eq_ignore_ascii_case("true") { Some(true) } else { value.eq_ignore_ascii_case("false").then_some(false) }
}

/// Parses the id of a history for [`Kind::History`]. `None` for `no`.
pub(super) fn parse_history(value: &str) -> Option<u64> {
    let is_number = value.len() == 16 && value.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_number { u64::from_str_radix(value, 16).ok() } else { None }
}

/// Returns true if the value of a key `authProvider.N` names a provider that is always there.
pub(super) fn is_built_in(provider: &str) -> bool {
    let names = ["X509", "Digest", "IP", "SASL"].map(|name| format!("{PROVIDERS}{name}AuthenticationProvider"));
    names.iter().any(|name| name == provider)
}

/// The entry of `key` in the table: its own entry, or else that of its family.
pub fn find(key: &str) -> Option<&'static Key> {
    let family =
        |name: &str| name.strip_suffix('*').is_some_and(|stem| key.len() > stem.len() && key.starts_with(stem));
    KEYS.iter().find(|known| known.name == key).or_else(|| KEYS.iter().find(|known| family(known.name)))
}

/// Names under which Apache's administrator's guide describes keys, although no server knows them.
const GUIDE: [(&str, &str); 11] = [
    ("connectionMaxTokens", "connection_throttle_tokens"),
    ("connectionTokenFillTime", "connection_throttle_fill_time"),
    ("connectionTokenFillCount", "connection_throttle_fill_count"),
    ("connectionFreezeTime", "connection_throttle_freeze_time"),
    ("connectionDropIncrease", "connection_throttle_drop_increase"),
    ("connectionDropDecrease", "connection_throttle_drop_decrease"),
    ("connectionDecreaseRatio", "connection_throttle_decrease_ratio"),
    ("requestThrottleLimit", "request_throttle_max_requests"),
    ("maxConcurrentSnapSyncs", "leader.maxConcurrentSnapSyncs"),
    ("maxConcurrentDiffSyncs", "leader.maxConcurrentDiffSyncs"),
    ("maxTimeToWaitForEpoch", "leader.maxTimeToWaitForEpoch"),
];

/// The known key that is meant by the unknown `key`, or else the most similar one. `None` if none is similar enough.
pub fn nearest(key: &str) -> Option<&'static str> {
    if let Some((_, known)) = GUIDE.iter().find(|(name, _)| *name == key) {
        return Some(known);
    }

    let lower = key.to_ascii_lowercase();
    // Apache's guides and scripts often use the name of the system property.
    let lower = lower.strip_prefix("zookeeper.").unwrap_or(&lower);
    let similarity = |known: &Key| strsim::jaro_winkler(lower, &known.name.to_ascii_lowercase());
    let best = KEYS.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b)))?;
    if similarity(best) >= NEAR {
        return Some(best.name);
    }

    let in_bytes = lower.replace("size", "bytes");
    KEYS.iter().map(|known| known.name).find(|name| has_same_words(key, name) || name.eq_ignore_ascii_case(&in_bytes))
}

/// Returns true if both names consist of the same words, in any order. A word may be shorter than the other.
fn has_same_words(a: &str, b: &str) -> bool {
    let wanted = words(a);
    let mut unmatched = words(b);
    if wanted.len() < 2 || wanted.len() != unmatched.len() {
        return false;
    }

    let is_same = |a: &str, b: &str| a.len().min(b.len()) >= 3 && (a.starts_with(b) || b.starts_with(a));
    for word in &wanted {
        let Some(index) = unmatched.iter().position(|other| is_same(word, other)) else { return false };
        unmatched.remove(index);
    }
    true
}

/// Returns true if `key` differs from `known` only in case, or by leaving out words.
pub(super) fn says_no_more_than(key: &str, known: &str) -> bool {
    let key = key.strip_prefix("zookeeper.").unwrap_or(key);
    let known_words = words(known);
    key.eq_ignore_ascii_case(known) || words(key).iter().all(|word| known_words.contains(word))
}

/// The words of a name such as `tickTime`, in lower case.
fn words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for c in name.chars() {
        if !c.is_ascii_alphanumeric() || c.is_ascii_uppercase() {
            words.push(String::new());
        }
        if c.is_ascii_alphanumeric() {
            words.last_mut().expect("never empty").push(c.to_ascii_lowercase());
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// The minimum similarity of a suggestion. The test below lists names that must be above it and names that
/// must be below.
const NEAR: f64 = 0.91;

pub(super) const ENSEMBLE_ONLY: &str =
    "a standalone server does not need it; in an ensemble it is not implemented, and a warning says so";
const JAVA: &str = "tunes a part of the Java server that does not exist here";
const WARNED: &str = "has no effect, and a value that asks for protection gets a warning";
const BATCHES: &str = "group commit batches transactions during each disk write; log.groupCommitDelayUs adds a delay";
const GONE: &str = "queued requests of a disconnected client are dropped; throttled_op_wait_time limits the others";
const LIGHT: &str = "an observer in leader election puts negligible load on the voters";
const NODELAY: &str = "TCP_NODELAY is always on";
const CLIENTS: &str = "a client setting that some server configurations contain";
const ALL_DIALLED: &str = "all addresses are dialled at once, and the first connection is used";
const CONTENT: &str = "the format of a store is detected from its content";
/// Apache's providers of authentication that are always there.
const PROVIDERS: &str = "org.apache.zookeeper.server.auth.";
/// The one for SASL.
pub(crate) const SASL_PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// Apache's metrics provider that opens a port for Prometheus.
pub(crate) const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
const NO_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";

const INT: Kind = Kind::Int(i64::MIN, i64::MAX);
const STORE_TYPE: Kind = Kind::Role(&["", "JKS", "PKCS12", "PEM"]);
const COUNT: Kind = Kind::Int(0, I32);
const I32: i64 = i32::MAX as i64;

const fn supported(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Key {
    Key { name, kind, support: KeySupport::Supported { default, doc } }
}

const fn not_yet(name: &'static str, kind: Kind) -> Key {
    Key { name, kind, support: KeySupport::NotYet }
}

const fn ensemble_only(name: &'static str, kind: Kind) -> Key {
    Key { name, kind, support: KeySupport::Ignored(ENSEMBLE_ONLY) }
}

const fn ignored(name: &'static str, kind: Kind, reason: &'static str) -> Key {
    Key { name, kind, support: KeySupport::Ignored(reason) }
}

/// The value is not checked, because it was written for the Java server.
const fn java(name: &'static str) -> Key {
    Key { name, kind: Kind::Text, support: KeySupport::Ignored(JAVA) }
}

const fn refused(name: &'static str, reason: &'static str) -> Key {
    Key { name, kind: Kind::Text, support: KeySupport::Refused { reason, except: None } }
}

const fn only(name: &'static str, kind: Kind, except: &'static str, reason: &'static str) -> Key {
    Key { name, kind, support: KeySupport::Refused { reason, except: Some(except) } }
}

/// All keys. Apache's keys are those of releases 3.9.5 and 3.10.0.
#[rustfmt::skip] // With one argument per line the table would be unreadable.
pub const KEYS: &[Key] = &[
    // Corral's own keys: dotted, in lower camel case.
    supported("coreThreads", Kind::Int(1, 1024), "(one per physical core, at most 16)",
        "number of threads that serve clients; the first one also sequences all writes"),
    supported("replica.ownCore", Kind::Bool, "false",
        "dedicates the thread that sequences writes to replication, so that it serves no clients"),
    supported("cpu.pin", Kind::Processors, "off",
        "pins each core thread to one of these CPUs; all other threads are kept off them"),
    supported("cpu.busyPollUs", Kind::Int(0, 1_000_000), "0",
        "microseconds for which an idle core thread busy-polls before it sleeps"),
    supported("memory.limitMb", Kind::Int(64, 1 << 24), "(the memory of the cgroup or the host)",
        "MiB of memory that the server stays within; it refuses to grow the tree beyond a part of them"),
    supported("memory.lock", Kind::Bool, "false", "locks the server's memory so that it cannot be swapped out"),
    supported("log.io", Kind::OneOf(&["auto", "uring-direct", "uring-buffered", "pwrite"]), "auto",
        "system calls for writing the transaction log"),
    supported("log.sync", Kind::OneOf(&["auto", "dsync", "fdatasync", "fsync", "none"]), "auto",
        "how a log write is made durable; none is unsafe"),
    supported("log.measure", Kind::Bool, "true",
        "with log.sync=auto, benchmarks a new log's disk for about a second and picks a clearly fastest mode"),
    supported("snapshot.compression", Kind::OneOf(&["none", "zstd", "lz4"]), "zstd", "compression of snapshots"),
    supported("snapshot.rateLimitMiB", Kind::Int(0, 1 << 20), "64",
        "maximum rate of snapshot writes, in MiB per second; 0 is unlimited"),
    supported("scrub.intervalSeconds", COUNT, "86400",
        "seconds between scrubs, which verify the checksums of the log and all snapshots; 0 disables scrubbing"),
    supported("scrub.rateLimitMiB", Kind::Int(0, 1 << 20), "16",
        "maximum read rate of a scrub, in MiB per second; 0 is unlimited"),
    supported("log.acceptLoss", Kind::History, "no",
        "starts even though part of the data is missing or stale, and loses the writes that only that part held"),
    supported("log.pipelineDepth", Kind::Int(1, 8), "2", "maximum number of log writes in flight"),
    supported("log.blockBytes", Kind::OneOf(&["auto", "512", "1024", "2048", "4096", "8192", "16384", "32768", "65536"]), "auto",
        "block size of log writes in bytes; auto is 4096, or the larger unit that a power loss can tear on this storage. Larger blocks also suit disks that are slow for small writes"),
    supported("log.groupCommitDelayUs", Kind::Int(0, 1_000_000), "0",
        "group commit delay: microseconds that a log write waits for more transactions"),

    // Core. The upper bound of tickTime ensures that the longest default session timeout, 20 ticks, fits into
    // a jute int.
    supported("dataDir", Kind::Path, "./corral-data (must be set in a file)",
        "directory of snapshots, epochs and myid"),
    supported("dataLogDir", Kind::Path, "(dataDir)", "directory of the transaction log, preferably on its own disk"),
    supported("clientPort", Kind::Int(0, 65_535), "2181 (must be set in a file)",
        "TCP port for clients; 0 is any free port"),
    supported("clientPortAddress", Kind::Host, "127.0.0.1 (with a file: all addresses)",
        "address to listen on for clients"),
    supported("tickTime", Kind::Int(1, I32 / 20), "3000",
        "length of a tick in milliseconds, the unit of session timeouts"),
    supported("minSessionTimeout", Kind::Int(-1, I32), "-1",
        "shortest session timeout that a client can get, in milliseconds; -1 is 2 ticks"),
    supported("maxSessionTimeout", Kind::Int(-1, I32), "-1",
        "longest session timeout that a client can get, in milliseconds; -1 is 20 ticks"),
    supported("maxClientCnxns", Kind::Int(-1, I32), "60",
        "maximum number of connections from one client address; 0 and -1 are unlimited"),
    supported("maxCnxns", Kind::Int(-1, I32), "0", "maximum number of client connections; 0 and -1 are unlimited"),
    supported("clientPortListenBacklog", Kind::Int(-1, I32), "-1",
        "listen backlog of the client port; -1 is the system's limit (net.core.somaxconn)"),
    supported("server.*", Kind::Text, "(none)",
        "a member: host:quorumPort:electionPort[:role][;[host:]clientPort[;[host:]secureClientPort]]; a single server runs standalone"),
    supported("group.*", Kind::Text, "(none)", "servers of one group of a hierarchical quorum, separated by colons"),
    supported("weight.*", Kind::Text, "(1)", "weight of a server's vote in its group"),
    supported("peerType", Kind::Role(&["participant", "observer"]), "(from its server line)",
        "whether this member votes; must match its server line"),
    supported("initLimit", Kind::Int(1, 1 << 20), "10",
        "ticks in which a learner must connect to its leader and synchronize"),
    supported("syncLimit", Kind::Int(1, 1 << 20), "5",
        "ticks without a message after which a member is considered failed"),
    supported("leaderServes", Kind::YesNo, "yes", "whether a leader serves clients too"),
    supported("replica.earlyCommit", Kind::Bool, "false",
        "a follower that forms a quorum with the leader answers a write as soon as both have logged it, which saves a round trip; \
         both must have this setting. Use it for distant members; a read without `sync` at the leader is then often stale"),
    supported("failover.holdTimeoutMs", Kind::Int(-1, 60_000), "-1",
        "how long a member keeps its clients connected, without answering them, while the leader changes; a third of the \
         session's timeout if that is shorter, or with -1. With 0 it closes their connections at once, as ZooKeeper does"),
    supported("failover.suspicionTimeoutMs", Kind::Int(0, 60_000), "500",
        "how long the leader may be silent before a follower suspects it; a quorum that suspects it elects another. The time \
         grows with the round trip, and when such elections recur. With 0 on any voter, followers wait for `syncLimit`"),
    supported("readonlymode.enabled", Kind::Bool, "false",
        "a member without a quorum serves reads to clients that accept a read-only server"),
    supported("quorumListenOnAllIPs", Kind::Bool, "false",
        "accepts connections from other members on all addresses, not only on the listed one"),
    supported("dynamicConfigFile", Kind::Path, "(none)",
        "separate file with the server, group and weight lines; a reconfiguration writes a new one and points this key to it"),
    supported("standaloneEnabled", Kind::Bool, "true",
        "a single participant runs standalone; if false, it is an ensemble of one, which can grow"),
    only("electionAlg", INT, "3", "only algorithm 3, fast leader election, is supported"),
    supported("secureClientPort", Kind::Int(0, 65_535), "(none)",
        "TCP port for TLS clients; 0 is any free port; if it is set, clientPort is optional"),
    supported("secureClientPortAddress", Kind::Host, "(all addresses)", "address to listen on for TLS clients"),
    ensemble_only("version", Kind::Text),
    supported("connectToLearnerMasterLimit", Kind::Int(0, 1 << 20), "0",
        "ticks in which a learner must connect to its leader; 0 is initLimit"),
    supported("reconfigEnabled", Kind::Bool, "false", "allows reconfig, which changes the members at run time; set it on all members"),
    supported("observerMasterPort", Kind::Int(0, 65_535), "0",
        "port on which followers serve observers in place of the leader; the same on all members; 0 is off"),
    supported("syncEnabled", Kind::Bool, "true", "if false, an observer does not wait for disk syncs"),
    supported("observer.syncEnabled", Kind::Bool, "true", "the same as syncEnabled"),
    ensemble_only("oraclePath", Kind::Text),
    supported("autopurge.snapRetainCount", Kind::Int(1, i32::MAX as i64), "3",
        "number of snapshots to keep, with the log that the oldest of them needs; 1 and 2 are raised to 3"),
    supported("autopurge.purgeInterval", Kind::Interval, "1",
        "0 keeps all snapshots and the whole log, whose full segments are compacted; any positive interval purges \
         after each new snapshot"),
    supported("localSessionsEnabled", Kind::Bool, "false",
        "in an ensemble, a new session is known only to its server and costs no write; the same on all members"),
    supported("localSessionsUpgradingEnabled", Kind::Bool, "false",
        "a local session becomes global with its first ephemeral node; if false, such a node is refused"),
    java("quorum.cnxn.threads.size"),

    // Storage. A segment of 64 KiB has space for a few batches. A segment above 16 GiB would take minutes to
    // prepare.
    supported("preAllocSize", Kind::Int(64, 2 << 20), "65536",
        "size of a transaction log segment in KiB, at least 16 blocks; the default is at most a sixteenth of the \
         log's volume"),
    supported("forceSync", Kind::YesNo, "yes", "no is the same as log.sync=none, and unsafe"),
    supported("fsync.warningthresholdms", Kind::Int(0, i64::MAX), "1000",
        "milliseconds after which a log sync is reported as slow"),
    supported("datadir.autocreate", Kind::Bool, "true", "creates missing data directories"),
    supported("datadir.fence", Kind::Bool, "true",
        "keeps ZooKeeper from starting empty on Corral's directories; imported directories are always fenced"),
    supported("datadir.allowStandalone", Kind::Bool, "false",
        "lets a standalone server use the data of an ensemble's member, if the other members are lost for good"),
    supported("snapCount", Kind::Int(0, i32::MAX as i64), "100000",
        "maximum number of transactions between snapshots; the actual number is random, at least half of this; if \
         it is not set, a large tree waits longer"),
    supported("snapSizeLimitInKb", Kind::Int(i32::MIN as i64, i32::MAX as i64), "4194304",
        "like snapCount, in KiB of log; 0 or less is unlimited; the default grows to twice the tree, within 1/8 of the log's volume"),
    ignored("txnLogSizeLimitInKb", INT, "a log segment never grows beyond preAllocSize"),
    ignored("flushDelay", INT, BATCHES), ignored("maxWriteQueuePollTime", INT, BATCHES),
    ignored("maxBatchSize", INT, BATCHES),
    supported("snapshot.compression.method", Kind::OneOf(&["", "gz", "snappy"]), "",
        "gz is the same as snapshot.compression=zstd, and snappy the same as lz4"),
    ignored("snapshot.trust.empty", Kind::Bool, "the log itself shows whether a snapshot is missing"),
    supported("db.autocreate", Kind::Bool, "(not set)",
        "whether new or emptied members count towards a quorum; if it is not set, only when all voters take part"),
    supported("digest.enabled", Kind::Bool, "true",
        "transactions contain the digest of the leader's tree, and learners compare it with their own"),
    ignored("closeSessionTxn.enabled", Kind::Bool, "only `--revert` reads it, for the log that it writes"),
    ignored("serializeLastProcessedZxid.enabled", Kind::Bool, "every snapshot contains its zxid"),
    supported("commitLogCount", Kind::Int(1, I32), "500",
        "number of recent transactions kept in memory to synchronize learners, limited to 64 MiB"),
    ignored("forceSnapshotSync", Kind::Bool, "a learner that has diverged from its leader requests a snapshot"),
    supported("snapshotSizeFactor", Kind::Number, "0.33",
        "maximum size of the log sent instead of a snapshot, as a fraction of the latest snapshot. A member that holds \
         clients gets a log of any size; -1 sends no log"),
    supported("leader.maxConcurrentSnapSyncs", Kind::Int(1, I32), "10",
        "number of concurrent snapshot transfers (SNAP) at which further observers wait"),
    supported("leader.maxConcurrentDiffSyncs", Kind::Int(1, I32), "100",
        "number of concurrent log transfers (DIFF) at which further observers wait"),

    // Data model and limits. Keys that Java accepts only on its command line are ordinary keys here.
    supported("jute.maxbuffer", Kind::Int(1024, I32), "1048575",
        "maximum size of a request in bytes, which also limits a node's data"),
    ignored("jute.maxbuffer.extrasize", INT, "a transaction may always be much longer than its request"),
    supported("multiRead.maxOps", INT, "0", "maximum number of reads in a multiRead; 0 or less is unlimited"),
    supported("multiRead.maxResponseBytes", INT, "67108864 (0 for clients of Keeper's extensions)",
        "maximum bytes of data and names in a multiRead reply, within the memory limits; 0 or less is unlimited"),
    supported("enforceQuota", Kind::Bool, "false",
        "rejects writes above a hard quota and reports those above a soft one; see setquota in zkCli.sh"),
    supported("extendedTypesEnabled", Kind::Bool, "false",
        "allows TTL nodes, which are deleted when they have not been changed for some time"),
    supported("keeper.extensions", Kind::Bool, "true",
        "offers the protocol extensions of ClickHouse Keeper to clients that read /keeper/feature_flags"),
    supported("znode.container.checkIntervalMs", Kind::Int(1, I32), "60000",
        "milliseconds between checks for unused containers and expired TTL nodes"),
    supported("znode.container.maxPerMinute", Kind::Int(1, I32), "10000",
        "maximum number of containers and TTL nodes deleted per minute"),
    supported("znode.container.maxNeverUsedIntervalMs", COUNT, "0",
        "milliseconds after which a container that never had a child is deleted; 0 is never"),
    supported("skipACL", Kind::YesNo, "no", "disables access control: every client may read and change everything"),
    supported("enableEagerACLCheck", Kind::Bool, "false",
        "a member checks the ACL before it forwards a write to the leader"),
    not_yet("emulate353TTLNodes", Kind::Bool),
    java("maxResponseCacheSize"), java("maxGetChildrenResponseCacheSize"),
    java("watchManagerName"), java("watcherCleanThreadsNum"), java("watcherCleanThreshold"),
    java("watcherCleanIntervalInSeconds"), java("maxInProcessingDeadWatchers"), java("bitHashCacheSize"),

    // Admission of connections and requests.
    supported("globalOutstandingLimit", Kind::Int(1, I32), "1000",
        "outstanding requests at which a core applies backpressure; divided by voters - 1 with more than two voters"),
    supported("nio.sessionlessCnxnTimeout", Kind::Int(1, I32), "10000",
        "milliseconds after which a connection without a session is closed"),
    supported("clientTcpKeepAlive", Kind::Bool, "false", "enables TCP keep-alive on client connections"),
    supported("request_throttle_max_requests", COUNT, "0",
        "replaces the limit from globalOutstandingLimit if it is lower; 0 turns it off"),
    supported("throttled_op_wait_time", COUNT, "0",
        "refuses requests that have waited for this many milliseconds (ThrottledOp, -127); 0 is never"),
    supported("largeRequestThreshold", Kind::Int(-1, I32), "-1",
        "size in bytes above which a request counts as large; -1 disables the check"),
    supported("largeRequestMaxBytes", Kind::Int(1, I32), "104857600",
        "maximum total bytes of large requests in progress; a client that exceeds it is disconnected"),
    java("request_throttle_stall_time"), ignored("request_throttle_drop_stale", Kind::Bool, GONE),
    ignored("request_stale_connection_check", Kind::Bool, GONE),
    ignored("request_stale_latency_check", Kind::Bool, GONE), java("request_throttler.shutdownTimeout"),
    supported("connection_throttle_tokens", COUNT, "0",
        "size of the token bucket for new connections, which are dropped while it is empty; 0 is unlimited"),
    supported("connection_throttle_fill_time", Kind::Int(1, I32), "1", "milliseconds between token refills"),
    supported("connection_throttle_fill_count", COUNT, "1", "number of tokens in a refill"),
    supported("connection_throttle_freeze_time", Kind::Int(-1, I32), "-1",
        "milliseconds between adjustments of the probability of dropping a connection; -1 disables random drops"),
    supported("connection_throttle_drop_increase", Kind::Number, "0.02",
        "increase of the drop probability when no token is left"),
    supported("connection_throttle_drop_decrease", Kind::Number, "0.002",
        "decrease of the drop probability when enough tokens are left"),
    supported("connection_throttle_decrease_ratio", Kind::Number, "0",
        "the drop probability decreases if at most this fraction of the tokens is in use"),
    supported("connection_throttle_weight_enabled", Kind::Bool, "false",
        "a connection consumes as many tokens as the weight of its session type"),
    supported("connection_throttle_global_session_weight", Kind::Int(1, I32), "3", "weight of a new session"),
    supported("connection_throttle_renew_session_weight", Kind::Int(1, I32), "2", "weight of a resumed session"),
    supported("connection_throttle_local_session_weight", Kind::Int(1, I32), "1", "lower bound of the other weights"),
    supported("netty.server.outstandingHandshake.limit", INT, "-1",
        "maximum number of TLS handshakes in progress; further clients wait; 0 or less means 1024"),
    ignored("netty.server.earlyDropSecureConnectionHandshakes", Kind::Bool, "handshakes do not delay other clients"),
    java("netty.advancedFlowControl.enabled"),
    java("nio.numSelectorThreads"), java("nio.numWorkerThreads"), java("nio.directBufferBytes"),
    java("nio.shutdownTimeout"), java("commitProcessor.numWorkerThreads"), java("commitProcessor.maxReadBatchSize"),
    java("commitProcessor.maxCommitBatchSize"), java("commitProcessor.shutdownTimeout"), java("serverCnxnFactory"),
    java("intBufferStartingSizeBytes"),

    // Ensemble, election, learners.
    ignored("tcpKeepAlive", Kind::Bool, "connections between members are never idle"),
    supported("cnxTimeout", Kind::Int(1, I32), "5000", "timeout for connecting to another member, in milliseconds"),
    ignored("quorumCnxnTimeoutMs", INT, "cnxTimeout also limits the peer handshake"),
    supported("electionPortBindRetry", COUNT, "3",
        "number of retries, one per second, to bind the quorum and election ports; 0 is unlimited"),
    supported("fastleader.minNotificationInterval", Kind::Int(1, I32), "200",
        "milliseconds after which a member resends its vote; the interval doubles each time"),
    supported("fastleader.maxNotificationInterval", Kind::Int(1, I32), "60000",
        "maximum interval between resent votes, in milliseconds"),
    supported("leader.maxTimeToWaitForEpoch", Kind::Int(-1, I32), "-1",
        "milliseconds that a new leader waits for a voter that has restarted the election, if it has no quorum \
         without that voter; -1 is half a tick"),
    ignored("leaderConnectDelayDuringRetryMs", INT, "retries use a short, increasing backoff"),
    ignored("leader.ackLoggingFrequency", INT, "quorum latency is measured for every write"),
    ignored("observer.reconnectDelayMs", INT, LIGHT), ignored("observer.election.DelayMs", INT, LIGHT),
    ignored("observerMaster.sizeLimit", INT, "an observer master also sends from its log"),
    supported("multiAddress.enabled", Kind::Bool, "false", "a server line may have several addresses, joined by a vertical bar"),
    ignored("multiAddress.reachabilityCheckTimeoutMs", INT, ALL_DIALLED),
    ignored("multiAddress.reachabilityCheckEnabled", Kind::Bool, ALL_DIALLED),
    ignored("leader.nodelay", Kind::Bool, NODELAY), ignored("follower.nodelay", Kind::Bool, NODELAY),
    java("leader.closeSocketAsync"), java("learner.closeSocketAsync"), java("learner.asyncSending"),
    java("forward_learner_requests_to_commit_processor_disabled"), java("follower.skipLearnerRequestToNextProcessor"),

    // Authentication, TLS, audit. A missing feature that only denies access leads to a warning. A missing
    // feature that would grant access is refused.
    supported("DigestAuthenticationProvider.enabled", Kind::Bool, "true",
        "clients may authenticate with user:password (addauth digest)"),
    supported("DigestAuthenticationProvider.digestAlg", Kind::OneOf(&["SHA1", "SHA-256", "SHA-512", "SHA3-256"]), "SHA1",
        "hash algorithm for user:password; must be the same on all servers, and stored ACLs depend on it"),
    supported("DigestAuthenticationProvider.superDigest", Kind::Text, "(none)",
        "user:base64(hash of user:password) of the superuser, who bypasses all ACLs"),
    supported("enforce.auth.enabled", Kind::Bool, "false",
        "refuses clients that have not authenticated with one of enforce.auth.schemes"),
    supported("enforce.auth.schemes", Kind::Text, "(none)",
        "schemes accepted by enforce.auth.enabled, separated by commas: digest, ip, sasl, x509"),
    supported("sessionPassword.secrets", Kind::Text, "(an automatic secret)",
        "secrets for session passwords, separated by commas; the first issues them, and all are accepted; public is \
         ZooKeeper's scheme, with which anyone can take over a session"),
    supported("sessionPassword.secretsPath", Kind::Path, "(none)", "file with that list; overrides the inline one"),
    supported("sasl.jaasFile", Kind::Path, "(java.security.auth.login.config)",
        "JAAS file with the users who may log in with SASL"),
    supported("sasl.serverconfig", Kind::Text, "Server", "section of the JAAS file for clients"),
    supported("sessionRequireClientSASLAuth", Kind::Bool, "false", "refuses clients that have not logged in with SASL"),
    supported("allowSaslFailedClients", Kind::Bool, "false",
        "a client whose SASL login fails stays connected, without a SASL identity"),
    supported("SASLAuthenticationProvider.superPassword", Kind::Text, "(none)",
        "password of the SASL user super; overrides the JAAS file"),
    supported("letAnySaslUserDoX", Kind::Text, "(none)", "ACL id that matches every SASL user"),
    supported("kerberos.removeHostFromPrincipal", Kind::Bool, "false", "user/host@REALM becomes user@REALM"),
    supported("kerberos.removeRealmFromPrincipal", Kind::Bool, "false", "user@REALM becomes user"),
    supported("security.auth_to_local", Kind::Text, "DEFAULT",
        "rules that shorten Kerberos principals, as in krb5.conf, separated by spaces"),
    supported("quorum.auth.enableSasl", Kind::Bool, "false", "enables SASL authentication between members"),
    supported("quorum.auth.learnerRequireSasl", Kind::Bool, "false", "authenticates when connecting to another member"),
    supported("quorum.auth.serverRequireSasl", Kind::Bool, "false", "requires connecting members to authenticate"),
    supported("quorum.auth.learner.saslLoginContext", Kind::Text, "QuorumLearner",
        "section of the JAAS file with the login of this member"),
    supported("quorum.auth.server.saslLoginContext", Kind::Text, "QuorumServer",
        "section of the JAAS file with the logins of the other members"),
    supported("quorum.auth.kerberos.servicePrincipal", Kind::Text, "zkquorum/localhost",
        "Kerberos service principal of the other members; _HOST stands for the host in the server line"),
    supported("kerberos.canonicalizeHostNames", Kind::Bool, "false",
        "uses the canonical DNS names of the hosts in the server lines for the members' Kerberos principals"),
    not_yet("IPAuthenticationProvider.usexforwardedfor", Kind::Bool),
    supported("X509AuthenticationProvider.superUser", Kind::Text, "(none)",
        "certificate subject of the superuser, as whoami shows it"),
    supported("superUser", Kind::Text, "(none)", "SASL superuser, who bypasses all ACLs"),
    supported("superUser.*", Kind::Text, "(none)", "an additional SASL superuser"),
    supported("zookeeper.superUser", Kind::Text, "(none)", "the same as superUser"),
    not_yet("authProvider", Kind::Text),
    not_yet("authProvider.*", Kind::Text), not_yet("ensembleAuthName", Kind::Text),
    java("jaasLoginRenew"), ignored("requireClientAuthScheme", Kind::Text, WARNED), java("requireKerberosConfig"),
    not_yet("kerberos.*", Kind::Text),
    supported("client.portUnification", Kind::Bool, "false", "clientPort accepts both TLS and plaintext"),
    supported("ssl.keyStore.location", Kind::Path, "(none)",
        "file with the server's private key and certificate: PEM, PKCS12 or JKS"),
    supported("ssl.keyStore.password", Kind::Text, "", "password of the key store"),
    supported("ssl.keyStore.passwordPath", Kind::Path, "(none)", "password file; overrides the inline password"),
    supported("ssl.trustStore.location", Kind::Path, "(none)",
        "file with the certificates of trusted clients or of their CAs: PEM, PKCS12 or JKS"),
    supported("ssl.trustStore.password", Kind::Text, "", "password of the trust store"),
    supported("ssl.trustStore.passwordPath", Kind::Path, "(none)", "password file; overrides the inline password"),
    supported("ssl.server.trustStore.location", Kind::Text, "",
        "replaces ssl.trustStore.location for verifying clients"),
    supported("ssl.server.trustStore.password", Kind::Text, "", "password of that store"),
    supported("ssl.server.trustStore.passwordPath", Kind::Path, "(none)", "its password file"),
    ignored("ssl.server.trustStore.type", STORE_TYPE, CONTENT),
    supported("ssl.client.keyStore.location", Kind::Text, "",
        "replaces ssl.keyStore.location for the tools and a container's health checks"),
    supported("ssl.client.keyStore.password", Kind::Text, "", "password of that store"),
    supported("ssl.client.keyStore.passwordPath", Kind::Path, "(none)", "its password file"),
    ignored("ssl.client.keyStore.type", STORE_TYPE, CONTENT),
    supported("ssl.clientAuth", Kind::Role(&["", "need", "want", "none"]), "need",
        "whether clients must present a certificate (mutual TLS); want makes it optional"),
    supported("ssl.enabledProtocols", Kind::Text, "TLSv1.3,TLSv1.2", "TLS versions, separated by commas"),
    supported("ssl.protocol", Kind::Text, "TLS",
        "TLS version to use if ssl.enabledProtocols is not set; TLS means all"),
    supported("ssl.ciphersuites", Kind::Text, "(all safe ones)", "IANA names of cipher suites, separated by commas"),
    supported("ssl.crl", Kind::Bool, "false", "rejects revoked certificates; requires ssl.crl.location"),
    supported("ssl.crl.location", Kind::Path, "(none)", "file with certificate revocation lists: PEM or DER"),
    only("ssl.ocsp", Kind::Bool, "false", "OCSP is not supported; ssl.crl.location sets revocation lists"),
    only("ssl.clientHostnameVerification", Kind::Bool, "false", "clients are identified by certificate, not by host"),
    only("ssl.authProvider", Kind::Role(&["x509"]), "x509", "custom classes are not supported"),
    refused("ssl.context.supplier.class", "custom classes are not supported"),
    ignored("ssl.keyStore.type", STORE_TYPE, CONTENT),
    ignored("ssl.trustStore.type", STORE_TYPE, CONTENT),
    ignored("ssl.hostnameVerification", Kind::Bool, "a server does not connect to clients"),
    ignored("ssl.allowReverseDnsLookup", Kind::Bool, "certificate checks never use reverse DNS"),
    java("ssl.handshakeDetectionTimeoutMillis"), java("ssl.sslProvider"),
    ignored("ssl.client.enable", Kind::Text, CLIENTS), ignored("clientCnxnSocket", Kind::Text, CLIENTS),
    ignored("client.secure", Kind::Text, CLIENTS), java("serverCnxnSocket"),
    ignored("traceFile", Kind::Text, "ZooKeeper does not read it either; audit.enable logs each change"),
    ignored("client.certReload", Kind::Bool, "changed certificates are always reloaded"),
    supported("sslQuorum", Kind::Bool, "false", "members connect to each other with TLS"),
    supported("portUnification", Kind::Bool, "false",
        "members accept both TLS and plaintext from each other; otherwise sslQuorum decides which"),
    supported("ssl.quorum.keyStore.location", Kind::Path, "(none)",
        "file with the private key and certificate for peer TLS and admin HTTPS: PEM, PKCS12 or JKS"),
    supported("ssl.quorum.keyStore.password", Kind::Text, "", "password of the key store"),
    supported("ssl.quorum.keyStore.passwordPath", Kind::Path, "(none)", "password file; overrides the inline password"),
    supported("ssl.quorum.trustStore.location", Kind::Path, "(none)",
        "file with the certificates of the other members or of their CAs: PEM, PKCS12 or JKS"),
    supported("ssl.quorum.trustStore.password", Kind::Text, "", "password of the trust store"),
    supported("ssl.quorum.trustStore.passwordPath", Kind::Path, "(none)",
        "password file; overrides the inline password"),
    supported("ssl.quorum.client.keyStore.location", Kind::Text, "",
        "replaces ssl.quorum.keyStore.location for connecting to other members"),
    supported("ssl.quorum.client.keyStore.password", Kind::Text, "", "password of that store"),
    supported("ssl.quorum.client.keyStore.passwordPath", Kind::Path, "(none)", "its password file"),
    ignored("ssl.quorum.client.keyStore.type", STORE_TYPE, CONTENT),
    supported("ssl.quorum.server.trustStore.location", Kind::Text, "",
        "replaces ssl.quorum.trustStore.location for verifying the members that connect"),
    supported("ssl.quorum.server.trustStore.password", Kind::Text, "", "password of that store"),
    supported("ssl.quorum.server.trustStore.passwordPath", Kind::Path, "(none)", "its password file"),
    ignored("ssl.quorum.server.trustStore.type", STORE_TYPE, CONTENT),
    supported("ssl.quorum.hostnameVerification", Kind::Bool, "true",
        "a member's certificate must match the host in its server line"),
    supported("ssl.quorum.clientHostnameVerification", Kind::Bool, "true",
        "a connecting member's certificate must match a host in any server line; requires \
         ssl.quorum.hostnameVerification"),
    supported("ssl.quorum.clientAuth", Kind::Role(&["", "need", "want", "none"]), "need",
        "whether connecting members must present a certificate (mutual TLS); want makes it optional"),
    supported("ssl.quorum.enabledProtocols", Kind::Text, "TLSv1.3,TLSv1.2", "TLS versions, separated by commas"),
    supported("ssl.quorum.protocol", Kind::Text, "TLS",
        "TLS version to use if ssl.quorum.enabledProtocols is not set; TLS means all"),
    supported("ssl.quorum.ciphersuites", Kind::Text, "(all safe ones)",
        "IANA names of cipher suites, separated by commas"),
    supported("ssl.quorum.crl", Kind::Bool, "false", "rejects revoked certificates; requires ssl.quorum.crl.location"),
    supported("ssl.quorum.crl.location", Kind::Path, "(none)", "file with certificate revocation lists: PEM or DER"),
    supported("ssl.quorum.handshakeDetectionTimeoutMillis", Kind::Int(1, I32), "5000",
        "timeout in milliseconds for a connecting member's first bytes, which show whether it uses TLS"),
    only("ssl.quorum.ocsp", Kind::Bool, "false",
        "OCSP is not supported; ssl.quorum.crl.location sets revocation lists"),
    refused("ssl.quorum.context.supplier.class", "custom classes are not supported"),
    ignored("ssl.quorum.keyStore.type", STORE_TYPE, CONTENT),
    ignored("ssl.quorum.trustStore.type", STORE_TYPE, CONTENT),
    ignored("ssl.quorum.allowReverseDnsLookup", Kind::Bool, "certificate checks never use reverse DNS"),
    ignored("sslQuorumReloadCertFiles", Kind::Bool, "changed certificates are always reloaded"),
    supported("admin.forceHttps", Kind::Bool, "false",
        "the admin server accepts only HTTPS, using the ssl.quorum key and trust stores"),
    supported("admin.portUnification", Kind::Bool, "false", "the admin server accepts both HTTP and HTTPS"),
    supported("admin.needClientAuth", Kind::Bool, "false",
        "HTTPS clients of the admin server must present a certificate"),
    supported("audit.enable", Kind::Bool, "false",
        "logs each change and the client that made it, under the log target audit"),
    ignored("audit.impl.class", Kind::Text, WARNED), ignored("fips-mode", Kind::Text, WARNED),

    // Administration, metrics, diagnostics.
    supported("4lw.commands.whitelist", Kind::Text, "srvr",
        "four-letter words that the server answers, separated by commas; * is all but rqld and ydld; srvr is always allowed"),
    supported("admin.enableServer", Kind::Bool, "true", "enables the HTTP admin server"),
    supported("admin.serverAddress", Kind::Host, "127.0.0.1", "address of the admin server; 0.0.0.0 is all addresses"),
    supported("admin.serverPort", Kind::Int(0, 65_535), "8080", "port of the admin server; 0 is any free port"),
    supported("admin.commandURL", Kind::Text, "/commands", "path of the admin server's commands"),
    supported("admin.idleTimeout", Kind::Int(1, I32), "30000",
        "milliseconds after which the admin server closes an idle connection"),
    supported("admin.snapshot.enabled", Kind::Bool, "true", "operators may download a snapshot from the admin server"),
    supported("admin.trustOpenAcl", Kind::Bool, "false",
        "the ACL of / also authorizes other hosts to use the protected admin commands, although any client can replace \
         it while it is open"),
    supported("admin.rateLimiterIntervalInMS", COUNT, "300",
        "minimum interval between snapshot downloads, in milliseconds"),
    ignored("admin.restore.enabled", Kind::Bool, "no request replaces the data of a running server"),
    java("admin.httpVersion"),
    supported("metricsProvider.className", Kind::OneOf(&[PROMETHEUS, NO_PROVIDER, "org.apache.zookeeper.metrics.impl.NullMetricsProvider"]),
        NO_PROVIDER, "the Prometheus provider opens a separate metrics port; the admin server always serves metrics"),
    supported("metricsProvider.httpHost", Kind::Host, "0.0.0.0", "address of the metrics port"),
    supported("metricsProvider.httpPort", Kind::Int(0, 65_535), "7000",
        "metrics port; 0 is any free port; the default stays closed if metricsProvider.httpsPort is set"),
    // Apache passes all keys with this prefix to the metrics provider's class.
    not_yet("metricsProvider.*", Kind::Text), java("metricsProvider.exportJvmInfo"),
    java("metricsProvider.numWorkerThreads"), java("metricsProvider.maxQueueSize"),
    java("metricsProvider.workerShutdownTimeoutMs"), java("jvm.pause.monitor"), java("jvm.pause.info-threshold.ms"),
    java("jvm.pause.warn-threshold.ms"), java("jvm.pause.sleep.time.ms"), not_yet("messageTracker.Enabled", Kind::Bool),
    not_yet("messageTracker.BufferSize", INT), not_yet("pathStats.enabled", Kind::Bool),
    not_yet("pathStats.slotCapacity", INT), not_yet("pathStats.slotDuration", INT), not_yet("pathStats.maxDepth", INT),
    not_yet("pathStats.sampleRate", Kind::Number), not_yet("pathStats.initialDelay", INT),
    not_yet("pathStats.delay", INT), not_yet("pathStats.topPathMax", INT),
];

#[cfg(test)]
mod tests;
