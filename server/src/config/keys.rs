//! The table of all configuration keys: the values that each key allows, and whether this server supports it.
//!
//! A new key needs a row here, a field in [`super::Config`], and a line in `resolve`. Then its page is written again:
//! `CORRAL_WRITE_PAGE=1 cargo test -p corral-server --test suite configuration_page`.
//!
//! ZooKeeper turns an unknown key into a Java system property, so a misspelt key is silently ignored. Here
//! every key of Apache's is in the table, and a key that is not in the table is an error. The [`KeySupport`] of
//! a key decides what happens if it is set:
//!
//! - *supported*: it has its effect. The default is defined here and nowhere else;
//! - *not yet*: it has no effect yet. One warning lists all these keys;
//! - *ignored*: it has no effect, and there is no warning, because nothing is lost. The key tunes parts of
//!   the Java server, or Corral does without it what the key is for, or it concerns other members and a
//!   standalone server has none. In an ensemble, a key of the last kind is treated as *not yet*;
//! - *refused*: without this feature the server would be unsafe, or would not do what was asked. So it does
//!   not start.
//!
//! **Invariants**: names are unique; a default is a value that the key's own kind accepts, or a text with
//! parentheses that explains what it depends on.
//!
//! **Not here**: the effect of the values, and checks between several keys (`resolve`).

use super::processors;
use std::fmt;

/// A key, or a family of keys.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The name of the key. The name of a family ends in `*`, which stands for at least one character.
    pub name: &'static str,
    /// The allowed values.
    pub kind: Kind,
    /// Whether this server supports it.
    pub support: KeySupport,
}

/// The allowed values of a key. The text from `Display` completes the message "allowed: …".
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// `yes` or `no`. As in Apache, any value except the opposite of the default means the default.
    YesNo,
    /// The id of a history, 16 hexadecimal digits, or `no`.
    History,
    /// A whole number between these two, inclusive. It is decimal, or hexadecimal after `0x`, as Java's
    /// properties allow.
    Int(i64, i64),
    /// Any number.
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
    /// Any text.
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
        /// The reason.
        reason: &'static str,
        /// The one value that does not ask for the missing feature, and so is accepted.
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
            Kind::Processors => f.write_str("off, or different processors, such as 2-5 or 0,2,4"),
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

/// Parses a number for [`Kind::Int`].
pub(super) fn parse_int(value: &str) -> Option<i64> {
    match value.strip_prefix("0x").or_else(|| value.strip_prefix("0X")) {
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_hexdigit()) => i64::from_str_radix(digits, 16).ok(),
        Some(_) => None,
        None => value.parse().ok(),
    }
}

/// Parses the number of [`Kind::Interval`]. Apache's releases since 3.10 allow a unit, in upper or lower case.
fn parse_interval(value: &str) -> Option<i64> {
    let (value, units) = (value.to_ascii_lowercase(), ["ms", "s", "m", "h", "d"]);
    parse_int(units.iter().find_map(|unit| value.strip_suffix(unit)).unwrap_or(&value))
}

/// Returns true if a value of [`Kind::Interval`] is a time. 0 and negative numbers mean never.
pub(super) fn is_interval_on(value: &str) -> bool {
    parse_interval(value).is_some_and(|number| number > 0)
}

/// Parses a boolean for [`Kind::Bool`]. Upper and lower case are equal.
pub(super) fn parse_bool(value: &str) -> Option<bool> {
    if value.eq_ignore_ascii_case("true") { Some(true) } else { value.eq_ignore_ascii_case("false").then_some(false) }
}

/// Parses the id of a history for [`Kind::History`]. `None` for `no`.
pub(super) fn parse_history(value: &str) -> Option<u64> {
    let is_number = value.len() == 16 && value.bytes().all(|byte| byte.is_ascii_hexdigit());
    u64::from_str_radix(value, 16).ok().filter(|_| is_number)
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
    let near = |known: &&Key| strsim::jaro_winkler(lower, &known.name.to_ascii_lowercase());
    let best = KEYS.iter().max_by(|a, b| near(a).total_cmp(&near(b)))?;
    let has_same_words = |known: &&Key| has_same_words(key, known.name);
    (near(&best) >= NEAR).then_some(best).or_else(|| KEYS.iter().find(has_same_words)).map(|known| known.name)
}

/// Returns true if both names consist of the same words, in any order. A word may be shorter than the other.
fn has_same_words(a: &str, b: &str) -> bool {
    let (a, mut b) = (words(a), words(b));
    let is_name = a.len() > 1 && a.len() == b.len();
    let is_same = |a: &str, b: &str| a.len().min(b.len()) >= 3 && (a.starts_with(b) || b.starts_with(a));
    let is_in_b = |word: &String| b.iter().position(|other| is_same(word, other)).map(|at| b.remove(at)).is_some();
    is_name && a.iter().all(is_in_b)
}

/// The words of a name such as `tickTime`, in lower case.
fn words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for c in name.chars() {
        if !c.is_ascii_alphanumeric() || c.is_ascii_uppercase() {
            words.push(String::new());
        }
        words.last_mut().expect("never empty").extend(c.is_ascii_alphanumeric().then(|| c.to_ascii_lowercase()));
    }
    words.retain(|word| !word.is_empty());
    words
}

/// The minimum similarity of a suggestion. The test below lists names that must be above it and names that
/// must be below.
const NEAR: f64 = 0.91;

pub(super) const ENSEMBLE_ONLY: &str = "concerns other members, and a standalone server has none";
const JAVA: &str = "tunes a part of the Java server that does not exist here";
const WARNED: &str = "has no effect, and a value that asks for protection gets a warning";
const BATCHES: &str = "transactions gather while the disk writes; log.groupCommitDelayUs can make them wait longer";
const GONE: &str = "the waiting requests of a lost client are dropped; throttled_op_wait_time limits the others";
const LIGHT: &str = "an observer that looks for a leader costs the voters next to nothing";
const NODELAY: &str = "TCP_NODELAY is always on";
const CLIENTS: &str = "only clients read it, but some servers' files have it";
pub(super) const LONE: &str = "an ensemble with a single server is not supported yet";
const CONTENT: &str = "the first bytes of a store say which format it has";
/// Apache's providers of authentication that are always there.
const PROVIDERS: &str = "org.apache.zookeeper.server.auth.";
/// The one for SASL.
pub(super) const SASL_PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// Apache's metrics provider that opens a port for Prometheus.
pub(super) const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
const NO_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";

const INT: Kind = Kind::Int(i64::MIN, i64::MAX);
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

/// All keys. Apache's keys are those of release 3.9.5.
#[rustfmt::skip] // With one argument per line the table would be unreadable.
pub const KEYS: &[Key] = &[
    // Corral's own keys: dotted, in lower camel case.
    supported("coreThreads", Kind::Int(1, 1024), "(one for each core)",
        "threads that serve clients; the first one also orders all writes"),
    supported("replica.ownCore", Kind::Bool, "false", "serves no clients on the thread that orders the writes"),
    supported("cpu.pin", Kind::Processors, "off",
        "a processor for each thread that serves clients; all other threads stay off these processors"),
    supported("cpu.busyPollUs", Kind::Int(0, 1_000_000), "0",
        "microseconds that such a thread goes on looking for work before it sleeps"),
    supported("memory.lock", Kind::Bool, "false", "keeps all memory of the server from being swapped out"),
    supported("log.io", Kind::OneOf(&["auto", "uring-direct", "uring-buffered", "pwrite"]), "auto",
        "system calls for writing the transaction log"),
    supported("log.sync", Kind::OneOf(&["auto", "dsync", "fdatasync", "fsync", "none"]), "auto",
        "what makes a log write durable; none is unsafe"),
    supported("log.measure", Kind::Bool, "true",
        "tries the disk of a new log for about a second, if log.sync is auto, and takes the mode that is clearly fastest"),
    supported("snapshot.compression", Kind::OneOf(&["none", "zstd", "lz4"]), "none", "compression of snapshots"),
    supported("snapshot.rateLimitMiB", Kind::Int(0, 1 << 20), "64",
        "upper bound for writing a snapshot, in MiB per second; 0 is unlimited"),
    supported("scrub.intervalSeconds", COUNT, "86400",
        "seconds between two checks of all snapshots and the whole log on the disk; 0 is never"),
    supported("scrub.rateLimitMiB", Kind::Int(0, 1 << 20), "16",
        "upper bound for reading them, in MiB per second; 0 is unlimited"),
    supported("log.acceptLoss", Kind::History, "no",
        "starts although a part of this history is missing or older than it should be, and loses what only that part had"),
    supported("log.pipelineDepth", Kind::Int(1, 8), "2", "upper bound of log writes in flight"),
    supported("log.blockBytes", Kind::OneOf(&["auto", "512", "1024", "2048", "4096"]), "auto",
        "block size of log writes in bytes; auto is the physical block size of the device, at most 4096"),
    supported("log.groupCommitDelayUs", Kind::Int(0, 1_000_000), "0",
        "microseconds that a log write waits for more transactions to join its batch; if it is not set, writes wait only while \
         the host of a virtual machine takes processor time away"),

    // Core. The upper bound of tickTime ensures that the longest default session timeout, 20 ticks, fits into
    // a jute int.
    supported("dataDir", Kind::Path, "./corral-data (must be set in a file)",
        "directory of snapshots, epochs and myid"),
    supported("dataLogDir", Kind::Path, "(dataDir)", "directory of the transaction log, preferably on its own disk"),
    supported("clientPort", Kind::Int(0, 65_535), "2181 (must be set in a file)",
        "TCP port for clients; 0 is any free port"),
    supported("clientPortAddress", Kind::Host, "127.0.0.1 (with a file: all addresses)",
        "address to listen on for clients"),
    supported("tickTime", Kind::Int(1, I32 / 20), "3000", "milliseconds of one tick, the unit of session timeouts"),
    supported("minSessionTimeout", Kind::Int(-1, I32), "-1",
        "shortest session timeout that a client can get, in milliseconds; -1 is 2 ticks"),
    supported("maxSessionTimeout", Kind::Int(-1, I32), "-1",
        "longest session timeout that a client can get, in milliseconds; -1 is 20 ticks"),
    supported("maxClientCnxns", Kind::Int(-1, I32), "60",
        "upper bound of connections from one client address; 0 and -1 are unlimited"),
    supported("maxCnxns", Kind::Int(-1, I32), "0", "upper bound of all client connections; 0 and -1 are unlimited"),
    supported("clientPortListenBacklog", Kind::Int(-1, I32), "-1",
        "upper bound of connections that wait to be accepted; -1 is what the system allows (net.core.somaxconn)"),
    supported("server.*", Kind::Text, "(none)",
        "a member: host:quorumPort:electionPort[:role][;[host:]clientPort[;[host:]secureClientPort]]; a single server runs standalone"),
    supported("group.*", Kind::Text, "(none)", "servers of one group of a hierarchical quorum, separated by colons"),
    supported("weight.*", Kind::Text, "(1)", "weight of a server's vote in its group"),
    supported("peerType", Kind::Role(&["participant", "observer"]), "(as its server line says)",
        "whether this member votes; its server line must say the same"),
    supported("initLimit", Kind::Int(1, 1 << 20), "10",
        "ticks in which a learner must connect to its leader and synchronize"),
    supported("syncLimit", Kind::Int(1, 1 << 20), "5", "ticks without a message after which a member counts as failed"),
    supported("leaderServes", Kind::YesNo, "yes", "whether a leader serves clients too"),
    supported("readonlymode.enabled", Kind::Bool, "false",
        "a member without a quorum serves reads to clients that accept a read-only server"),
    supported("quorumListenOnAllIPs", Kind::Bool, "false",
        "accepts connections from other members on all addresses, not only on the listed one"),
    supported("dynamicConfigFile", Kind::Path, "(none)",
        "file with the lines server, group and weight, if they are not in the main one; it is read at the start"),
    supported("standaloneEnabled", Kind::Bool, "true",
        "without effect for two or more participants; a single one runs standalone, and must not set false"),
    only("electionAlg", INT, "3", "only algorithm 3, fast leader election, is supported"),
    supported("secureClientPort", Kind::Int(0, 65_535), "(none)",
        "TCP port for clients with TLS; 0 is any free port; with it, clientPort may be missing"),
    supported("secureClientPortAddress", Kind::Host, "(all addresses)", "address to listen on for clients with TLS"),
    ensemble_only("version", Kind::Text),
    supported("connectToLearnerMasterLimit", Kind::Int(0, 1 << 20), "0",
        "ticks in which a learner must connect to its leader; 0 is initLimit"),
    ensemble_only("reconfigEnabled", Kind::Bool), ensemble_only("observerMasterPort", INT),
    supported("syncEnabled", Kind::Bool, "true", "false: an observer does not wait until its disk is synced"),
    supported("observer.syncEnabled", Kind::Bool, "true", "the same as syncEnabled"),
    ensemble_only("oraclePath", Kind::Text),
    supported("autopurge.snapRetainCount", Kind::Int(1, i32::MAX as i64), "3",
        "number of snapshots to keep, with the log that the oldest of them needs; at least 3"),
    supported("autopurge.purgeInterval", Kind::Interval, "1",
        "0 keeps all snapshots and the whole log; any time deletes old ones after each new snapshot"),
    not_yet("localSessionsEnabled", Kind::Bool), not_yet("localSessionsUpgradingEnabled", Kind::Bool),
    java("quorum.cnxn.threads.size"),

    // Storage. A segment of 64 KiB has room for a few batches. A segment above 16 GiB would take minutes to
    // prepare.
    supported("preAllocSize", Kind::Int(64, 2 << 20), "65536",
        "size of a transaction log segment in KiB; the default is at most a sixteenth of the log's volume"),
    supported("forceSync", Kind::YesNo, "yes", "no is the same as log.sync=none, and unsafe"),
    supported("fsync.warningthresholdms", Kind::Int(0, i64::MAX), "1000",
        "milliseconds after which a log sync is reported as slow"),
    supported("datadir.autocreate", Kind::Bool, "true", "creates missing data directories"),
    supported("snapCount", Kind::Int(0, i32::MAX as i64), "100000",
        "upper bound of transactions between two snapshots; the actual number is random, from half of this value on"),
    supported("snapSizeLimitInKb", Kind::Int(i32::MIN as i64, i32::MAX as i64), "4194304",
        "the same for KiB of log; 0 or less is unlimited; the default is at most an eighth of the log's volume"),
    ignored("txnLogSizeLimitInKb", INT, "a file of the log never grows beyond preAllocSize"),
    ignored("flushDelay", INT, BATCHES), ignored("maxWriteQueuePollTime", INT, BATCHES),
    ignored("maxBatchSize", INT, BATCHES),
    supported("snapshot.compression.method", Kind::OneOf(&["", "gz", "snappy"]), "",
        "gz is the same as snapshot.compression=zstd, and snappy the same as lz4"),
    ignored("snapshot.trust.empty", Kind::Bool, "the log itself shows whether a snapshot is missing"),
    supported("db.autocreate", Kind::Bool, "(not set)",
        "members without data count for a quorum only if all voters take part; true: always; false: never"),
    supported("digest.enabled", Kind::Bool, "true",
        "transactions contain the digest of the leader's tree, and learners compare it with their own"),
    ignored("closeSessionTxn.enabled", Kind::Bool, "members of all releases understand the longer transaction"),
    ignored("serializeLastProcessedZxid.enabled", Kind::Bool, "every snapshot contains its zxid"),
    supported("commitLogCount", Kind::Int(1, I32), "500",
        "newest transactions that a member keeps in memory for learners, in at most 64 MiB"),
    ignored("forceSnapshotSync", Kind::Bool, "a learner whose tree differs from its leader's asks for a snapshot"),
    supported("snapshotSizeFactor", Kind::Number, "0.33",
        "upper bound of the log sent instead of a snapshot, as a part of the newest one's size; -1: send no log"),
    supported("leader.maxConcurrentSnapSyncs", Kind::Int(1, I32), "10",
        "an observer waits while the leader sends snapshots to this many learners"),
    supported("leader.maxConcurrentDiffSyncs", Kind::Int(1, I32), "100",
        "the same for learners that get transactions"),

    // Data model and limits. Keys that Java accepts only on its command line are ordinary keys here.
    supported("jute.maxbuffer", Kind::Int(1024, I32), "1048575",
        "upper bound of a request in bytes, and so of a node's data"),
    ignored("jute.maxbuffer.extrasize", INT, "a transaction may always be much longer than its request"),
    supported("enforceQuota", Kind::Bool, "false",
        "refuses writes above a hard quota, reports those above a soft one; setquota in zkCli.sh sets quotas"),
    supported("extendedTypesEnabled", Kind::Bool, "false",
        "allows TTL nodes, which are deleted when they have not been changed for some time"),
    supported("znode.container.checkIntervalMs", Kind::Int(1, I32), "60000",
        "interval of the search for unused containers and expired TTL nodes, in milliseconds"),
    supported("znode.container.maxPerMinute", Kind::Int(1, I32), "10000",
        "upper bound of deleted containers and TTL nodes per minute"),
    supported("znode.container.maxNeverUsedIntervalMs", COUNT, "0",
        "milliseconds after which a container that never had a child is deleted; 0 is never"),
    supported("skipACL", Kind::YesNo, "no", "disables access control: every client may read and change everything"),
    supported("enableEagerACLCheck", Kind::Bool, "false",
        "a member checks access to a node before it sends a write to the leader"),
    not_yet("emulate353TTLNodes", Kind::Bool),
    java("maxResponseCacheSize"), java("maxGetChildrenResponseCacheSize"),
    java("watchManagerName"), java("watcherCleanThreadsNum"), java("watcherCleanThreshold"),
    java("watcherCleanIntervalInSeconds"), java("maxInProcessingDeadWatchers"), java("bitHashCacheSize"),

    // Admission of connections and requests.
    supported("globalOutstandingLimit", Kind::Int(1, I32), "1000",
        "a core stops reading at this many requests in progress; with more than two voters, divided by voters - 1"),
    supported("nio.sessionlessCnxnTimeout", Kind::Int(1, I32), "10000",
        "milliseconds after which a connection without a session is closed"),
    supported("clientTcpKeepAlive", Kind::Bool, "false", "TCP keep-alive on clients' connections"),
    supported("request_throttle_max_requests", COUNT, "0",
        "replaces the limit from globalOutstandingLimit if it is lower; 0 turns it off"),
    supported("throttled_op_wait_time", COUNT, "0",
        "refuses requests that have waited for this many milliseconds (ThrottledOp, -127); 0 is never"),
    supported("largeRequestThreshold", Kind::Int(-1, I32), "-1",
        "a request of more bytes than this is large; -1: none is"),
    supported("largeRequestMaxBytes", Kind::Int(1, I32), "104857600",
        "upper bound of all large requests in progress, in bytes; a client that exceeds it is disconnected"),
    java("request_throttle_stall_time"), ignored("request_throttle_drop_stale", Kind::Bool, GONE),
    ignored("request_stale_connection_check", Kind::Bool, GONE),
    ignored("request_stale_latency_check", Kind::Bool, GONE), java("request_throttler.shutdownTimeout"),
    supported("connection_throttle_tokens", COUNT, "0",
        "clients that may connect at once; others are disconnected until there are tokens again; 0 is unlimited"),
    supported("connection_throttle_fill_time", Kind::Int(1, I32), "1", "milliseconds between two refills of tokens"),
    supported("connection_throttle_fill_count", COUNT, "1", "number of tokens in a refill"),
    supported("connection_throttle_freeze_time", Kind::Int(-1, I32), "-1",
        "refuses a part of the clients at random, and changes that part after this many milliseconds; -1: never"),
    supported("connection_throttle_drop_increase", Kind::Number, "0.02", "growth of that part when no token is left"),
    supported("connection_throttle_drop_decrease", Kind::Number, "0.002",
        "decrease of that part when enough tokens are left"),
    supported("connection_throttle_decrease_ratio", Kind::Number, "0",
        "enough tokens are left if at most this part of all is missing"),
    supported("connection_throttle_weight_enabled", Kind::Bool, "false",
        "a client takes as many tokens as its kind of session weighs"),
    supported("connection_throttle_global_session_weight", Kind::Int(1, I32), "3", "weight of a new session"),
    supported("connection_throttle_renew_session_weight", Kind::Int(1, I32), "2", "weight of a resumed session"),
    supported("connection_throttle_local_session_weight", Kind::Int(1, I32), "1", "lower bound of the other weights"),
    supported("netty.server.outstandingHandshake.limit", INT, "-1",
        "upper bound of TLS handshakes in progress, more clients wait; 0 and less is 1024"),
    ignored("netty.server.earlyDropSecureConnectionHandshakes", Kind::Bool, "handshakes take no time from other clients"),
    java("netty.advancedFlowControl.enabled"),
    java("nio.numSelectorThreads"), java("nio.numWorkerThreads"), java("nio.directBufferBytes"),
    java("nio.shutdownTimeout"), java("commitProcessor.numWorkerThreads"), java("commitProcessor.maxReadBatchSize"),
    java("commitProcessor.maxCommitBatchSize"), java("commitProcessor.shutdownTimeout"), java("serverCnxnFactory"),
    java("intBufferStartingSizeBytes"),

    // Ensemble, election, learners.
    supported("tcpKeepAlive", Kind::Bool, "false", "TCP keep-alive on the connections for elections"),
    supported("cnxTimeout", Kind::Int(1, I32), "5000",
        "milliseconds in which a connection to another member must open"),
    ignored("quorumCnxnTimeoutMs", INT, "cnxTimeout also limits how long a member may take to say who it is"),
    supported("electionPortBindRetry", COUNT, "3",
        "how often a member tries again to open its ports for other members, once a second; 0 is without end"),
    supported("fastleader.minNotificationInterval", Kind::Int(1, I32), "200",
        "milliseconds after which a member repeats its vote; the time doubles whenever it does"),
    supported("fastleader.maxNotificationInterval", Kind::Int(1, I32), "60000", "upper bound of that time"),
    supported("leader.maxTimeToWaitForEpoch", Kind::Int(-1, I32), "-1",
        "milliseconds that a new leader waits for a voter that looks for a leader again, if it has no quorum without it; -1: half a tick"),
    ignored("leaderConnectDelayDuringRetryMs", INT, "the pauses between two attempts are short and grow"),
    ignored("leader.ackLoggingFrequency", INT, "the time to a quorum is measured for every write"),
    ignored("observer.reconnectDelayMs", INT, LIGHT), ignored("observer.election.DelayMs", INT, LIGHT),
    ensemble_only("observerMaster.sizeLimit", INT), ensemble_only("multiAddress.enabled", Kind::Bool),
    ensemble_only("multiAddress.reachabilityCheckTimeoutMs", INT), ensemble_only("multiAddress.reachabilityCheckEnabled", Kind::Bool),
    ignored("leader.nodelay", Kind::Bool, NODELAY), ignored("follower.nodelay", Kind::Bool, NODELAY),
    java("leader.closeSocketAsync"), java("learner.closeSocketAsync"), java("learner.asyncSending"),
    java("forward_learner_requests_to_commit_processor_disabled"), java("follower.skipLearnerRequestToNextProcessor"),

    // Authentication, TLS, audit. A missing feature that only denies access leads to a warning. A missing
    // feature that would grant access is refused.
    supported("DigestAuthenticationProvider.enabled", Kind::Bool, "true",
        "clients may authenticate with user:password (addauth digest)"),
    supported("DigestAuthenticationProvider.digestAlg", Kind::OneOf(&["SHA1", "SHA-256", "SHA-512", "SHA3-256"]), "SHA1",
        "hash of user:password; must be the same on all servers, and stored lists depend on it"),
    supported("DigestAuthenticationProvider.superDigest", Kind::Text, "(none)",
        "user:base64(hash of user:password) of the super user, who may do everything"),
    supported("enforce.auth.enabled", Kind::Bool, "false",
        "refuses clients that have not authenticated with one of enforce.auth.schemes"),
    supported("enforce.auth.schemes", Kind::Text, "(none)",
        "schemes accepted by enforce.auth.enabled, separated by commas: digest, ip, sasl, x509"),
    supported("sasl.jaasFile", Kind::Path, "(java.security.auth.login.config)",
        "JAAS file with the users who may log in with SASL"),
    supported("sasl.serverconfig", Kind::Text, "Server", "section of the JAAS file for clients"),
    supported("sessionRequireClientSASLAuth", Kind::Bool, "false", "refuses clients that have not logged in with SASL"),
    supported("allowSaslFailedClients", Kind::Bool, "false",
        "a client whose login with SASL fails goes on without the identity"),
    supported("SASLAuthenticationProvider.superPassword", Kind::Text, "(none)",
        "password of the SASL user super, instead of that in the JAAS file"),
    supported("letAnySaslUserDoX", Kind::Text, "(none)", "id in access control lists that stands for every SASL user"),
    supported("kerberos.removeHostFromPrincipal", Kind::Bool, "false", "user/host@REALM becomes user@REALM"),
    supported("kerberos.removeRealmFromPrincipal", Kind::Bool, "false", "user@REALM becomes user"),
    supported("security.auth_to_local", Kind::Text, "DEFAULT",
        "rules that shorten Kerberos principals, as in krb5.conf, separated by spaces"),
    supported("quorum.auth.enableSasl", Kind::Bool, "false", "members may log in at each other with SASL"),
    supported("quorum.auth.learnerRequireSasl", Kind::Bool, "false", "this member logs in when it connects to another"),
    supported("quorum.auth.serverRequireSasl", Kind::Bool, "false", "this member accepts only others that log in"),
    supported("quorum.auth.learner.saslLoginContext", Kind::Text, "QuorumLearner",
        "section of the JAAS file with the login of this member"),
    supported("quorum.auth.server.saslLoginContext", Kind::Text, "QuorumServer",
        "section of the JAAS file with the logins of the other members"),
    supported("quorum.auth.kerberos.servicePrincipal", Kind::Text, "zkquorum/localhost",
        "Kerberos name of the members that are connected to; _HOST stands for the host in the server line"),
    supported("kerberos.canonicalizeHostNames", Kind::Bool, "false",
        "the Kerberos names of members have the canonical DNS names of the hosts in the server lines"),
    not_yet("IPAuthenticationProvider.usexforwardedfor", Kind::Bool),
    supported("X509AuthenticationProvider.superUser", Kind::Text, "(none)",
        "subject of the certificate with which a client may do everything, as whoami shows it"),
    supported("superUser", Kind::Text, "(none)", "SASL user who may do everything"),
    supported("superUser.*", Kind::Text, "(none)", "another one"),
    supported("zookeeper.superUser", Kind::Text, "(none)", "the same as superUser"),
    not_yet("authProvider", Kind::Text),
    not_yet("authProvider.*", Kind::Text), not_yet("ensembleAuthName", Kind::Text),
    java("jaasLoginRenew"), ignored("requireClientAuthScheme", Kind::Text, WARNED), java("requireKerberosConfig"),
    not_yet("kerberos.*", Kind::Text),
    supported("client.portUnification", Kind::Bool, "false", "clientPort takes clients with TLS and without"),
    supported("ssl.keyStore.location", Kind::Path, "(none)",
        "file with the server's private key and certificate: PEM, PKCS12 or JKS"),
    supported("ssl.keyStore.password", Kind::Text, "", "password of that file"),
    supported("ssl.keyStore.passwordPath", Kind::Path, "(none)", "file with that password; wins over it"),
    supported("ssl.trustStore.location", Kind::Path, "(none)",
        "file with the certificates of trusted clients, or of those who have signed them: PEM, PKCS12 or JKS"),
    supported("ssl.trustStore.password", Kind::Text, "", "password of that file"),
    supported("ssl.trustStore.passwordPath", Kind::Path, "(none)", "file with that password; wins over it"),
    supported("ssl.clientAuth", Kind::Role(&["", "need", "want", "none"]), "need",
        "whether clients have to show a certificate; want: only those that have one"),
    supported("ssl.enabledProtocols", Kind::Text, "TLSv1.3,TLSv1.2", "TLS versions, separated by commas"),
    supported("ssl.protocol", Kind::Text, "TLS", "the only TLS version, if ssl.enabledProtocols is not set; TLS is all"),
    supported("ssl.ciphersuites", Kind::Text, "(all safe ones)", "cipher suites by their registered names, separated by commas"),
    supported("ssl.crl", Kind::Bool, "false", "true: revoked certificates are refused; needs ssl.crl.location"),
    supported("ssl.crl.location", Kind::Path, "(none)", "file with the lists of revoked certificates: PEM or DER"),
    only("ssl.ocsp", Kind::Bool, "false", "OCSP is not supported; ssl.crl.location names lists of revoked certificates"),
    only("ssl.clientHostnameVerification", Kind::Bool, "false", "a client is known by its certificate, not by its host"),
    only("ssl.authProvider", Kind::Role(&["x509"]), "x509", "own classes are not supported"),
    refused("ssl.context.supplier.class", "own classes are not supported"),
    ignored("ssl.keyStore.type", Kind::Role(&["", "JKS", "PKCS12", "PEM"]), CONTENT),
    ignored("ssl.trustStore.type", Kind::Role(&["", "JKS", "PKCS12", "PEM"]), CONTENT),
    ignored("ssl.hostnameVerification", Kind::Bool, "a server does not connect to clients"),
    ignored("ssl.allowReverseDnsLookup", Kind::Bool, "no host name is looked up for a certificate"),
    java("ssl.handshakeDetectionTimeoutMillis"), java("ssl.sslProvider"),
    ignored("ssl.client.enable", Kind::Text, CLIENTS), ignored("clientCnxnSocket", Kind::Text, CLIENTS),
    ignored("client.certReload", Kind::Bool, "changed certificates are always taken"),
    supported("sslQuorum", Kind::Bool, "false", "members connect to each other with TLS"),
    supported("portUnification", Kind::Bool, "false",
        "members accept each other with TLS and without it; otherwise only with TLS if sslQuorum is true"),
    supported("ssl.quorum.keyStore.location", Kind::Path, "(none)",
        "file with the private key and certificate that other servers and operators are shown: PEM, PKCS12 or JKS"),
    supported("ssl.quorum.keyStore.password", Kind::Text, "", "password of that file"),
    supported("ssl.quorum.keyStore.passwordPath", Kind::Path, "(none)", "file with that password; wins over it"),
    supported("ssl.quorum.trustStore.location", Kind::Path, "(none)",
        "file with the certificates of the other servers, or of those who have signed them: PEM, PKCS12 or JKS"),
    supported("ssl.quorum.trustStore.password", Kind::Text, "", "password of that file"),
    supported("ssl.quorum.trustStore.passwordPath", Kind::Path, "(none)", "file with that password; wins over it"),
    supported("ssl.quorum.hostnameVerification", Kind::Bool, "true",
        "the certificate of a member must be for the host in its server line"),
    supported("ssl.quorum.clientHostnameVerification", Kind::Bool, "true",
        "that of a member that connects must be for a host in any server line; without effect if the other key is false"),
    supported("ssl.quorum.clientAuth", Kind::Role(&["", "need", "want", "none"]), "need",
        "whether members that connect have to show a certificate; want: only those that have one"),
    supported("ssl.quorum.enabledProtocols", Kind::Text, "TLSv1.3,TLSv1.2", "TLS versions, separated by commas"),
    supported("ssl.quorum.protocol", Kind::Text, "TLS", "the only TLS version, if ssl.quorum.enabledProtocols is not set; TLS is all"),
    supported("ssl.quorum.ciphersuites", Kind::Text, "(all safe ones)", "cipher suites by their registered names, separated by commas"),
    supported("ssl.quorum.crl", Kind::Bool, "false", "true: revoked certificates are refused; needs ssl.quorum.crl.location"),
    supported("ssl.quorum.crl.location", Kind::Path, "(none)", "file with the lists of revoked certificates: PEM or DER"),
    supported("ssl.quorum.handshakeDetectionTimeoutMillis", Kind::Int(1, I32), "5000",
        "milliseconds in which another member must begin to talk; its first bytes tell whether it uses TLS"),
    only("ssl.quorum.ocsp", Kind::Bool, "false",
        "OCSP is not supported; ssl.quorum.crl.location names lists of revoked certificates"),
    refused("ssl.quorum.context.supplier.class", "own classes are not supported"),
    ignored("ssl.quorum.keyStore.type", Kind::Role(&["", "JKS", "PKCS12", "PEM"]), CONTENT),
    ignored("ssl.quorum.trustStore.type", Kind::Role(&["", "JKS", "PKCS12", "PEM"]), CONTENT),
    ignored("ssl.quorum.allowReverseDnsLookup", Kind::Bool, "no host name is looked up for a certificate"),
    ignored("sslQuorumReloadCertFiles", Kind::Bool, "changed certificates are always taken"),
    supported("admin.forceHttps", Kind::Bool, "false", "the admin server takes only HTTPS, with the stores of ssl.quorum"),
    supported("admin.portUnification", Kind::Bool, "false", "the admin server takes HTTP and HTTPS"),
    supported("admin.needClientAuth", Kind::Bool, "false", "operators have to show a certificate, if they use HTTPS"),
    supported("audit.enable", Kind::Bool, "false", "logs each change by a client, and who made it, with the target audit"),
    ignored("audit.impl.class", Kind::Text, WARNED), ignored("fips-mode", Kind::Text, WARNED),

    // Administration, metrics, diagnostics.
    supported("4lw.commands.whitelist", Kind::Text, "srvr",
        "four-letter words that the server answers, separated by commas, or *; srvr is always allowed"),
    supported("admin.enableServer", Kind::Bool, "true", "the admin server answers HTTP requests of operators"),
    supported("admin.serverAddress", Kind::Host, "127.0.0.1", "address of the admin server; 0.0.0.0 is all addresses"),
    supported("admin.serverPort", Kind::Int(0, 65_535), "8080", "port of the admin server; 0 is any free port"),
    supported("admin.commandURL", Kind::Text, "/commands", "path of the admin server's commands"),
    supported("admin.idleTimeout", Kind::Int(1, I32), "30000",
        "milliseconds after which the admin server closes a connection on which nothing moves"),
    supported("admin.snapshot.enabled", Kind::Bool, "true", "operators may download a snapshot from the admin server"),
    supported("admin.rateLimiterIntervalInMS", COUNT, "300", "shortest time between two such snapshots, in milliseconds"),
    ignored("admin.restore.enabled", Kind::Bool, "no request replaces the data of a running server"),
    java("admin.httpVersion"),
    supported("metricsProvider.className", Kind::OneOf(&[PROMETHEUS, NO_PROVIDER, "org.apache.zookeeper.metrics.impl.NullMetricsProvider"]),
        NO_PROVIDER, "with Apache's Prometheus provider, metrics have a port of their own; the admin server always has them"),
    supported("metricsProvider.httpHost", Kind::Host, "0.0.0.0", "address of that port"),
    supported("metricsProvider.httpPort", Kind::Int(0, 65_535), "7000", "that port; 0 is any free port"),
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
