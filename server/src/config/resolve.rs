//! Turns the settings into a [`Config`]: looks up every key, checks every value, and fills in the defaults.
//!
//! First each setting is checked alone, in the order of the settings. Then settings are checked against each
//! other. Two keys may control the same thing (`forceSync` and `log.sync`, `clientPort` and a `server.N`
//! line). If they contradict each other, the command line overrides the file. A contradiction within one
//! source is an error, because the intention is unknown.
//!
//! **Invariants**: no I/O except through `read`; every setting without effect is named in a warning or is an
//! error, unless the table of keys says that nothing is lost; a number is read only after its kind has
//! accepted it, so the `expect`s in [`EffectiveSettings`] hold.
//!
//! **Not here**: names, kinds and defaults of the keys (`keys`), servers and the client address (`server_lines`),
//! reading files.

use super::access::access;
use super::effective::{EffectiveSettings, bad, missing};
use super::file::Setting;
use super::host::host;
use super::keys::{self, KeySupport};
use super::limits::throttle;
use super::peer_sasl::peer_sasl;
use super::peer_tls::{https, peer_tls};
use super::sasl::{jaas, sasl};
use super::security::without_effect;
use super::server_lines;
use super::tls::tls;
use super::{
    Choice, Config, ConfigError, Defaults, FourLetterWords, HttpConfig, LogConfig, Members, ScrubConfig,
    SnapshotConfig, VolumeShare,
};
use crate::consensus::election::ElectionTimeouts;
use crate::consensus::leadership::SyncLimits;
use crate::requests::reaper::ReaperOptions;
use crate::requests::sequencer::SequencerOptions;
use corral_engine::disk::{BlockSize, LogIo, LogSync};
use corral_engine::snapshot::format::Compression;
use corral_net::tls::Hosts;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The longest request that is accepted, whatever `jute.maxbuffer` says. Its transaction must fit into a segment of the log,
/// which has at most 2 GiB, and a transaction is a little longer than its request.
const FRAME_BYTES_MAX: u32 = (1 << 31) - (16 << 20);

/// The minimum number of snapshots to keep, as in Apache: the newest one may turn out to be unreadable.
const SNAP_RETAIN_MIN: u32 = 3;
/// The minimum number of txns between two snapshots, as in Apache.
const SNAP_COUNT_MIN: u64 = 2;
/// The minimum time without a quorum before read-only service begins, as in Apache.
const READ_ONLY_AFTER_MS: u32 = 2000;

/// Checks `settings` and fills in defaults. If a key is set several times, the last one counts. `file` is the
/// configuration file, if there is one. `read` reads `myid` and the file of members. Also returns warnings, one line each.
pub(super) fn resolve(
    settings: Vec<Setting>,
    file: Option<&Path>,
    defaults: &Defaults,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Config, Vec<String>), ConfigError> {
    let settings = server_lines::with_own_file(settings, &read)?;
    let given = EffectiveSettings::new(settings.clone());
    let listed = server_lines::listed(&given)?;
    let mut warnings = given.check(listed.len() > 1)?;
    warnings.extend(given.overruled(&settings));

    let data_dir = match (given.get("dataDir"), file) {
        (Some(setting), _) => PathBuf::from(&setting.value),
        (None, None) => PathBuf::from("./corral-data"),
        (None, Some(file)) => return Err(missing(file, "dataDir")),
    };
    let log_dir = given.get("dataLogDir").map_or_else(|| data_dir.clone(), |setting| PathBuf::from(&setting.value));
    for setting in ["dataDir", "dataLogDir"].into_iter().filter_map(|key| given.get(key)) {
        if !["/", "./", "../"].iter().any(|start| setting.value.starts_with(start)) {
            let (key, value) = (&setting.key, &setting.value);
            warnings.push(format!("{key}: {value:?} is relative. Prepend ./ to indicate that you're sure!"));
        }
    }

    let jaas = jaas(&given);
    let (me, members) = server_lines::members(&given, &listed, &data_dir, read, &mut warnings)?;
    let mine = listed.iter().find(|member| me == Some(member.id) || listed.len() == 1);
    let tls = tls(&given, mine, &mut warnings)?;
    let all = members.iter().flat_map(|members| members.all.values());
    let hosts = Arc::new(Hosts::new(all.map(|member| member.host.clone())));
    let peer_tls = peer_tls(&given, members.as_ref(), &hosts, &mut warnings)?;
    let peer_sasl = peer_sasl(&given, members.as_ref(), jaas.as_ref())?;
    let is_secure = tls.as_ref().is_some_and(|tls| tls.port.is_some());
    let (client_address, client_port) = server_lines::client(&given, file, mine, is_secure)?;
    if let Some(address) = client_address.as_deref().filter(|address| server_lines::is_loopback(address) && !is_secure)
        && members
            .iter()
            .flat_map(|members| members.all.values())
            .any(|member| !server_lines::is_loopback(&member.host))
    {
        warnings.push(format!(
            "this member serves clients only on {address}, so those on other hosts cannot reach it; remove that address from \
             clientPortAddress, or from its server line"
        ));
    }
    let tick_ms: u32 = given.int("tickTime");
    let (min_session_timeout_ms, max_session_timeout_ms) = session_timeouts(&given, tick_ms)?;

    let mut sync = log_sync(&given)?;
    let is_observer = members.as_ref().is_some_and(|members| members.all[&members.me].is_observer);
    if sync == NO_SYNC {
        warnings.push(
            "log.sync is none: acknowledged writes can be lost in an operating system crash or a power failure".into(),
        );
    } else if is_observer && !(given.flag("syncEnabled") && given.flag("observer.syncEnabled")) {
        // No acknowledged write depends on an observer's disk.
        sync = NO_SYNC;
    }
    let log = LogConfig {
        io: Choice::named(given.text("log.io"), &LogIo::ALL),
        sync,
        measure: given.flag("log.measure"),
        pipeline_depth: given.int("log.pipelineDepth"),
        group_commit_delay_us: given.int("log.groupCommitDelayUs"),
        #[expect(deprecated, reason = "released programs may read it")]
        heeds_stolen_time: false,
        block: given.text("log.blockBytes").parse().ok().and_then(BlockSize::new),
        segment_bytes: share(&given, "preAllocSize", 16),
        slow_sync_ms: given.int("fsync.warningthresholdms"),
    };

    if given.int::<u32>("autopurge.snapRetainCount") < SNAP_RETAIN_MIN {
        warnings.push(format!("autopurge.snapRetainCount is corrected to {SNAP_RETAIN_MIN}, the minimum"));
    }
    if given.int::<u64>("snapCount") < SNAP_COUNT_MIN {
        warnings.push(format!("snapCount is corrected to {SNAP_COUNT_MIN}, the minimum"));
    }
    let snapshots = SnapshotConfig {
        count: given.int::<u64>("snapCount").max(SNAP_COUNT_MIN),
        follows_size: given.get("snapCount").is_none(),
        log_bytes: share(&given, "snapSizeLimitInKb", 8),
        compression: compression(&given)?,
        rate_limit: given.int::<u64>("snapshot.rateLimitMiB") << 20,
        retain: keys::is_interval_on(given.text("autopurge.purgeInterval"))
            .then(|| given.int::<u32>("autopurge.snapRetainCount").max(SNAP_RETAIN_MIN) as usize),
    };

    let scrub = ScrubConfig {
        every: given.positive("scrub.intervalSeconds").map(|seconds| Duration::from_secs(seconds.into())),
        rate_limit: given.int::<u64>("scrub.rateLimitMiB") << 20,
    };

    let outstanding_max = outstanding_max(&given, members.as_ref());
    let access = access(&given, members.is_some(), jaas.is_some(), &mut warnings)?;
    let read_only = given.flag("readonlymode.enabled");
    let config = Config {
        server_id: me.unwrap_or_default(),
        members,
        init_limit: given.int("initLimit"),
        connect_limit: given.positive("connectToLearnerMasterLimit").unwrap_or_else(|| given.int("initLimit")),
        sync_limit: given.int("syncLimit"),
        election: ElectionTimeouts {
            repeat_min: given.millis("fastleader.minNotificationInterval"),
            repeat_max: given.millis("fastleader.maxNotificationInterval"),
            ..ElectionTimeouts::default()
        },
        epoch_wait: (given.int::<i64>("leader.maxTimeToWaitForEpoch") >= 0)
            .then(|| given.millis("leader.maxTimeToWaitForEpoch")),
        leader_serves: given.flag("leaderServes"),
        commit_log_count: given.int("commitLogCount"),
        sync_limits: SyncLimits {
            snapshots: given.int("leader.maxConcurrentSnapSyncs"),
            transactions: given.int("leader.maxConcurrentDiffSyncs"),
        },
        read_only_after_ms: read_only.then(|| tick_ms.max(READ_ONLY_AFTER_MS)),
        snapshot_size_factor: snapshot_size_factor(&given, &mut warnings),
        quorum_listen_on_all: given.flag("quorumListenOnAllIPs"),
        port_retries: given.positive("electionPortBindRetry"),
        peer_connect_timeout: given.millis("cnxTimeout"),
        peer_keep_alive: given.flag("tcpKeepAlive"),
        peer_tls,
        peer_sasl,
        hosts,
        data_dir,
        log_dir,
        datadir_autocreate: given.flag("datadir.autocreate"),
        db_autocreate: keys::parse_bool(given.text("db.autocreate")),
        accept_loss: keys::parse_history(given.text("log.acceptLoss")),
        client_address,
        client_port,
        client_backlog: given.positive("clientPortListenBacklog"),
        client_keep_alive: given.flag("clientTcpKeepAlive"),
        tls,
        max_client_cnxns: given.positive("maxClientCnxns"),
        max_cnxns: given.positive("maxCnxns"),
        sessionless_cnxn_timeout_ms: given.int("nio.sessionlessCnxnTimeout"),
        frame_bytes_max: FRAME_BYTES_MAX.min(given.int("jute.maxbuffer")),
        outstanding_max,
        throttled_after_ms: given.positive("throttled_op_wait_time"),
        throttle: throttle(&given),
        large_request_threshold: given.positive("largeRequestThreshold"),
        large_request_bytes_max: given.int("largeRequestMaxBytes"),
        access,
        sasl: sasl(&given, jaas.as_ref())?,
        jaas,
        rules: SequencerOptions {
            ttl_nodes: given.flag("extendedTypesEnabled"),
            digests: given.flag("digest.enabled"),
            enforces_quotas: given.flag("enforceQuota"),
        },
        reaping: reaping(&given),
        tick_ms,
        min_session_timeout_ms,
        max_session_timeout_ms,
        log,
        snapshots,
        scrub,
        host: host(&given, defaults)?,
        words: words(given.text("4lw.commands.whitelist"), read_only, &mut warnings),
        http: http(&given),
        settings,
    };
    warnings.extend(without_effect(&given, &config));
    Ok((config, warnings))
}

fn http(given: &EffectiveSettings) -> HttpConfig {
    let listen = |is_on: bool, host: &str, port: &str| is_on.then(|| (given.text(host).to_owned(), given.int(port)));
    let path = given.text("admin.commandURL").trim_matches('/');
    let has_metrics_port = given.text("metricsProvider.className") == keys::PROMETHEUS;
    HttpConfig {
        admin: listen(given.flag("admin.enableServer"), "admin.serverAddress", "admin.serverPort"),
        metrics: listen(has_metrics_port, "metricsProvider.httpHost", "metricsProvider.httpPort"),
        command_path: if path.is_empty() { String::new() } else { format!("/{path}") },
        idle_timeout: given.millis("admin.idleTimeout"),
        https: https(given),
        snapshot_interval: given.flag("admin.snapshot.enabled").then(|| given.millis("admin.rateLimiterIntervalInMS")),
    }
}

fn reaping(given: &EffectiveSettings) -> ReaperOptions {
    ReaperOptions {
        every: given.millis("znode.container.checkIntervalMs"),
        min_pause: Duration::from_millis(60_000 / given.int::<u64>("znode.container.maxPerMinute")),
        unused_ms: given.positive("znode.container.maxNeverUsedIntervalMs").map(i64::from),
    }
}

/// A size that is set in KiB. If it is not set, the default is at most the log volume's size divided by
/// `part`. With the defaults, the log that three snapshots need and two prepared segments take about half of
/// a small volume.
fn share(given: &EffectiveSettings, key: &str, part: u64) -> VolumeShare {
    let bytes = given.int::<i64>(key).max(0) as u64 * 1024;
    VolumeShare { bytes, part: given.get(key).is_none().then_some(part) }
}

fn session_timeouts(given: &EffectiveSettings, tick_ms: u32) -> Result<(u32, u32), ConfigError> {
    let timeout = |key: &str, ticks: u32| match (given.int::<i64>(key), given.get(key)) {
        (0, Some(setting)) => Err(bad(setting, "a session timeout cannot be 0".into(), "-1 or a positive number")),
        _ => Ok(given.positive(key).unwrap_or(ticks * tick_ms)),
    };
    let (min, max) = (timeout("minSessionTimeout", 2)?, timeout("maxSessionTimeout", 20)?);
    // If neither is set, the defaults of 2 and 20 ticks are in order.
    if let Some(setting) = given.get("minSessionTimeout").or(given.get("maxSessionTimeout")).filter(|_| min > max) {
        let wrong = format!("minSessionTimeout ({min} ms) is larger than maxSessionTimeout ({max} ms)");
        return Err(bad(setting, wrong, "minSessionTimeout not above maxSessionTimeout"));
    }
    Ok((min, max))
}

/// A negative value turns the feature off. A value above 1 is invalid and replaced with the default, as in
/// Apache.
fn snapshot_size_factor(given: &EffectiveSettings, warnings: &mut Vec<String>) -> Option<f64> {
    let key = "snapshotSizeFactor";
    let factor = given.fraction(key);
    if factor > 1.0 {
        let Some(KeySupport::Supported { default, .. }) = keys::find(key).map(|known| known.support) else {
            unreachable!("{key} is a supported key");
        };
        warnings.push(format!("{key} is corrected to {default}: it must not be above 1"));
        return default.parse().ok();
    }
    (factor >= 0.0).then_some(factor)
}

/// The number of requests in progress at which a core stops reading. In an ensemble, `globalOutstandingLimit`
/// is divided between the servers (Apache's `getGlobalOutstandingLimit`).
fn outstanding_max(given: &EffectiveSettings, members: Option<&Members>) -> u32 {
    let voters = members.map_or(1, |members| members.all.values().filter(|member| !member.is_observer).count() as u32);
    let share = given.int::<u32>("globalOutstandingLimit") / if voters > 2 { voters - 1 } else { 1 };
    let throttle = given.positive("request_throttle_max_requests");
    throttle.map_or(share, |throttle| throttle.min(share)).max(1)
}

/// `log.sync=none`.
const NO_SYNC: Choice<LogSync> = Choice::Only(LogSync::None);

/// `forceSync` is Apache's key for a part of `log.sync`. Both may be set if they do not contradict each
/// other.
fn log_sync(given: &EffectiveSettings) -> Result<Choice<LogSync>, ConfigError> {
    let (force, name) = (given.flag("forceSync"), given.text("log.sync"));
    let sync = Choice::named(name, &LogSync::ALL);
    let (Some(by), Some(own)) = (given.get("forceSync"), given.get("log.sync")) else {
        return Ok(if force { sync } else { NO_SYNC });
    };
    match (force, sync) {
        _ if own.origin.outranks(&by.origin) => Ok(sync),
        (true, NO_SYNC) if by.origin.outranks(&own.origin) => Ok(Choice::Auto),
        (false, _) if by.origin.outranks(&own.origin) => Ok(NO_SYNC),
        (false, Choice::Auto | NO_SYNC) => Ok(NO_SYNC),
        (false, _) | (true, NO_SYNC) => {
            Err(bad(by, format!("{:?} contradicts log.sync={name}", by.value), "only one of the two"))
        }
        (true, _) => Ok(sync),
    }
}

/// `snapshot.compression.method` is Apache's key for the same thing. Its two methods are replaced by similar ones.
fn compression(given: &EffectiveSettings) -> Result<Compression, ConfigError> {
    let name = given.text("snapshot.compression");
    let own = Compression::ALL.into_iter().find(|known| known.name() == name).expect("the table lists the same names");
    let Some(by) = given.get("snapshot.compression.method") else { return Ok(own) };
    let similar = match &*by.value {
        "gz" => Compression::Zstd,
        "snappy" => Compression::Lz4,
        _ => Compression::None,
    };
    match given.get("snapshot.compression") {
        None => Ok(similar),
        Some(_) if similar == own => Ok(own),
        Some(set) if by.origin.outranks(&set.origin) => Ok(similar),
        Some(set) if set.origin.outranks(&by.origin) => Ok(own),
        Some(_) => {
            Err(bad(by, format!("{:?} contradicts snapshot.compression={name}", by.value), "only one of the two"))
        }
    }
}

/// With `read_only`, `isro` is allowed too: clients use it to find a server that accepts writes.
fn words(list: &str, read_only: bool, warnings: &mut Vec<String>) -> FourLetterWords {
    let listed: BTreeSet<&str> = list.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
    if listed.contains("*") {
        return FourLetterWords::All;
    }
    for word in listed.iter().filter(|word| !FourLetterWords::KNOWN.contains(word)) {
        warnings.push(format!("4lw.commands.whitelist: unknown four-letter word {word:?}"));
    }
    let always = ["srvr"].into_iter().chain(read_only.then_some("isro"));
    FourLetterWords::Listed(listed.into_iter().chain(always).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;
    use std::fmt;

    const BASE: &str = "dataDir=/d\nclientPort=2181\n";

    /// Resolves a file with this text, and the arguments of `-o`.
    fn with(text: &str, overrides: &[&str]) -> Result<(Config, Vec<String>), ConfigError> {
        let path = Path::new("zoo.cfg");
        let mut settings = file::parse(path, text)?;
        settings.extend(overrides.iter().map(|argument| file::parse_override(argument).unwrap()));
        resolve(settings, Some(path), &Defaults { cores: 4 }, |_| Err(io::ErrorKind::NotFound.into()))
    }

    /// The configuration from a file with `dataDir` and `clientPort`, followed by `text`.
    fn ok(text: &str) -> Config {
        with(&format!("{BASE}{text}"), &[]).unwrap().0
    }

    fn warnings(text: &str) -> Vec<String> {
        with(&format!("{BASE}{text}"), &[]).unwrap().1
    }

    /// Checks that `text`, on the lines after `dataDir` and `clientPort`, leads to this error.
    #[track_caller]
    fn refused(text: &str, error: &str) {
        assert_eq!(with(&format!("{BASE}{text}"), &[]).unwrap_err().to_string(), error);
    }

    #[test]
    fn apaches_sample_file() {
        let sample = "\
# The number of milliseconds of each tick
tickTime=2000
# The number of ticks that the initial
# synchronization phase can take
initLimit=10
# The number of ticks that can pass between
# sending a request and getting an acknowledgement
syncLimit=5
# do not use /tmp for storage, /tmp here is just
# example sakes.
dataDir=/tmp/zookeeper
# the port at which the clients will connect
clientPort=2181
#maxClientCnxns=60
#autopurge.snapRetainCount=3
## Metrics Providers
# https://prometheus.io Metrics Exporter
#metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
";
        let (config, warnings) = with(sample, &[]).unwrap();
        assert_eq!(warnings, [""; 0]);
        assert_eq!((config.init_limit, config.sync_limit, config.members.is_none()), (10, 5, true));
        assert_eq!(
            (config.tick_ms, config.min_session_timeout_ms, config.max_session_timeout_ms),
            (2000, 4000, 40_000)
        );
        assert_eq!((config.data_dir.as_path(), &config.log_dir), (Path::new("/tmp/zookeeper"), &config.data_dir));
        assert_eq!((config.client_address, config.client_port, config.client_backlog), (None, Some(2181), None));
        assert_eq!((config.max_client_cnxns, config.max_cnxns), (Some(60), None));
        assert_eq!((config.frame_bytes_max, config.outstanding_max), (1_048_575, 1000));
        assert_eq!(
            (config.host.core_threads, config.host.replica_own_core, config.datadir_autocreate),
            (4, false, true)
        );
        assert!(config.words.allows("srvr") && !config.words.allows("ruok"));
        let expected = LogConfig {
            io: Choice::Auto,
            sync: Choice::Auto,
            measure: true,
            pipeline_depth: 2,
            group_commit_delay_us: 0,
            #[expect(deprecated, reason = "released programs may read it")]
            heeds_stolen_time: false,
            block: None,
            segment_bytes: VolumeShare { bytes: 64 << 20, part: Some(16) },
            slow_sync_ms: 1000,
        };
        assert_eq!(config.log, expected);
    }

    #[test]
    fn every_class_of_error() {
        refused("clientPrt=1", "zoo.cfg:3: clientPrt: unknown key; did you mean clientPort?");
        refused("a=b", "zoo.cfg:3: a: unknown key; no known key is similar");
        refused("a\\nb=c", "zoo.cfg:3: a\\nb: unknown key; no known key is similar");
        refused(
            "\nlog.pipelineDepth=9",
            "zoo.cfg:4: log.pipelineDepth: \"9\" is out of range; allowed: a whole number from 1 to 8",
        );
        refused(
            "tickTime=2 s",
            "zoo.cfg:3: tickTime: \"2 s\" is not a whole number; allowed: a whole number from 1 to 107374182",
        );
        refused("reconfigEnabled=maybe", "zoo.cfg:3: reconfigEnabled: \"maybe\" is invalid; allowed: true or false");
        refused(
            "log.sync=async",
            "zoo.cfg:3: log.sync: \"async\" is invalid; allowed: auto, dsync, fdatasync, fsync, none",
        );
        refused("dataDir=", "zoo.cfg:3: dataDir: \"\" is invalid; allowed: a path");
        let error = with("clientPort=1", &[]).unwrap_err().to_string();
        assert_eq!(error, "zoo.cfg: dataDir: is not set; allowed: a path");
        let error = with("dataDir=/d", &[]).unwrap_err().to_string();
        assert_eq!(error, "zoo.cfg: clientPort: is not set; allowed: a whole number from 0 to 65535");
        let error = with(BASE, &["log.pipelinDepth=2"]).unwrap_err().to_string();
        assert_eq!(error, "-o: log.pipelinDepth: unknown key; did you mean log.pipelineDepth?");
    }

    #[test]
    fn missing_features_that_cannot_be_ignored_are_refused() {
        refused(
            "ssl.quorum.context.supplier.class=a.B",
            "zoo.cfg:3: ssl.quorum.context.supplier.class: custom classes are not supported; \
             allowed: none, remove this key",
        );
        refused(
            "electionAlg=0",
            "zoo.cfg:3: electionAlg: only algorithm 3, fast leader election, is supported; allowed: 3",
        );
        for (key, bad, good) in [("standaloneEnabled", "false", "true"), ("electionAlg", "0", "3")] {
            let error = with(&format!("{BASE}{key}={bad}"), &[]).unwrap_err();
            assert!(matches!(error, ConfigError::Refused { .. }), "{error}");
            assert_eq!(warnings(&format!("{key}={good}")), [""; 0], "{key}");
        }
    }

    #[test]
    fn one_warning_lists_all_keys_without_effect() {
        let text = "pathStats.maxDepth=1\nkerberos.x=1\nauthProvider.1=x.Y\npathStats.maxDepth=2\nnio.numWorkerThreads=many\nsyncLimit=5";
        let twice = "zoo.cfg:3: pathStats.maxDepth has no effect here: it is set again in zoo.cfg:6";
        assert_eq!(
            warnings(text),
            ["not supported yet, ignored: kerberos.x, authProvider.1, pathStats.maxDepth", twice]
        );
    }

    #[test]
    fn apaches_compression_methods_are_replaced_by_similar_ones() {
        let of = |text: &str, overrides: &[&str]| {
            with(&format!("{BASE}{text}"), overrides).map(|(config, _)| config.snapshots.compression)
        };
        for (text, overrides, expected) in [
            ("", &[][..], Compression::Zstd),
            ("snapshot.compression.method=gz", &[], Compression::Zstd),
            ("snapshot.compression.method=snappy", &[], Compression::Lz4),
            ("snapshot.compression.method=", &[], Compression::None),
            ("snapshot.compression.method=gz\nsnapshot.compression=zstd", &[], Compression::Zstd),
            ("snapshot.compression.method=gz", &["snapshot.compression=lz4"], Compression::Lz4),
            ("snapshot.compression=lz4", &["snapshot.compression.method=gz"], Compression::Zstd),
        ] {
            assert_eq!(of(text, overrides).unwrap(), expected, "{text:?} {overrides:?}");
        }
        let method = "zoo.cfg:3: snapshot.compression.method";
        refused(
            "snapshot.compression.method=gz\nsnapshot.compression=lz4",
            &format!("{method}: \"gz\" contradicts snapshot.compression=lz4; allowed: only one of the two"),
        );
        refused(
            "snapshot.compression.method=lzo",
            &format!("{method}: \"lzo\" is invalid; allowed: gz, snappy, or nothing"),
        );
    }

    #[test]
    fn snapshot_size_factor_is_at_most_one() {
        for (text, factor) in
            [("", Some(0.33)), ("snapshotSizeFactor=0.5", Some(0.5)), ("snapshotSizeFactor=0", Some(0.0))]
        {
            assert_eq!((ok(text).snapshot_size_factor, warnings(text)), (factor, vec![]), "{text}");
        }
        assert_eq!(ok("snapshotSizeFactor=-1").snapshot_size_factor, None);
        assert_eq!(ok("snapshotSizeFactor=1.5").snapshot_size_factor, Some(0.33));
        assert!(warnings("snapshotSizeFactor=1.5")[0].starts_with("snapshotSizeFactor is corrected to 0.33"));
    }

    #[test]
    fn session_timeouts_depend_on_the_tick_unless_they_are_set() {
        let both = |text: &str| (ok(text).min_session_timeout_ms, ok(text).max_session_timeout_ms);
        assert_eq!(both(""), (6000, 60_000));
        assert_eq!(both("tickTime=100\nmaxSessionTimeout=900\nminSessionTimeout=-1"), (200, 900));
        assert_eq!(both("tickTime=107374182"), (214_748_364, 2_147_483_640));
        refused(
            "tickTime=2000\nminSessionTimeout=40001",
            "zoo.cfg:4: minSessionTimeout: minSessionTimeout (40001 ms) is larger than maxSessionTimeout (40000 ms); \
             allowed: minSessionTimeout not above maxSessionTimeout",
        );
        refused(
            "maxSessionTimeout=0",
            "zoo.cfg:3: maxSessionTimeout: a session timeout cannot be 0; allowed: -1 or a positive number",
        );
    }

    #[test]
    fn read_only_service_begins_after_a_tick_and_at_least_two_seconds() {
        let after = |text: &str| ok(text).read_only_after_ms;
        assert_eq!((after(""), after("readonlymode.enabled=false")), (None, None));
        assert_eq!(after("readonlymode.enabled=true\ntickTime=250"), Some(2000));
        assert_eq!(after("readonlymode.enabled=true\ntickTime=2500"), Some(2500));
    }

    #[test]
    fn force_sync_and_log_sync() {
        let sync = |text: &str, overrides: &[&str]| {
            with(&format!("{BASE}{text}"), overrides).map(|(config, _)| config.log.sync).ok()
        };
        for (text, overrides, expected) in [
            ("forceSync=no", &[][..], Some(NO_SYNC)),
            ("forceSync=YES\nlog.sync=fsync", &[], Some(Choice::Only(LogSync::Fsync))),
            ("forceSync=NO\nlog.sync=fsync", &[], Some(Choice::Only(LogSync::Fsync))),
            ("forceSync=false", &[], Some(Choice::Auto)),
            ("forceSync=no\nlog.sync=auto", &[], Some(NO_SYNC)),
            ("forceSync=no\nlog.sync=dsync", &[], None),
            ("forceSync=yes\nlog.sync=none", &[], None),
            ("forceSync=no", &["log.sync=dsync"], Some(Choice::Only(LogSync::Dsync))),
            ("forceSync=no", &["log.sync=auto"], Some(Choice::Auto)),
            ("log.sync=dsync", &["forceSync=no"], Some(NO_SYNC)),
            ("log.sync=none", &["forceSync=yes"], Some(Choice::Auto)),
            ("", &["forceSync=no", "log.sync=dsync"], None),
        ] {
            assert_eq!(sync(text, overrides), expected, "{text:?} {overrides:?}");
        }
        assert!(warnings("forceSync=no")[0].starts_with("log.sync is none: acknowledged writes can be lost"));
        let taken = "zoo.cfg:3: forceSync: \"false\" is treated as yes; allowed: yes or no";
        assert_eq!(warnings("forceSync=false")[0], taken);
        assert!(!ok("skipACL=true").access.skip, "as with Apache: only yes is yes");
    }

    /// Three snapshots are kept, and so three times the log between two snapshots. There must be room left
    /// for new segments.
    #[test]
    fn default_log_sizes_are_reduced_on_a_small_volume() {
        let on = |text: &str, volume| {
            let config = ok(text);
            (config.log.segment_bytes.of(volume), config.snapshots.log_bytes.of(volume))
        };
        let (mib, small) = (1 << 20, Some(128 << 20));
        assert_eq!(on("", None), (64 * mib, 4096 * mib));
        assert_eq!(on("", Some(100 << 30)), (64 * mib, 4096 * mib));
        assert_eq!(on("", Some(8 << 30)), (64 * mib, 1024 * mib));
        assert_eq!(on("", small), (8 * mib, 16 * mib));
        assert_eq!(on("preAllocSize=65536\nsnapSizeLimitInKb=4194304", small), (64 * mib, 4096 * mib));
        assert_eq!(on("snapSizeLimitInKb=0", small), (8 * mib, 0));
    }

    #[test]
    fn the_block_size_is_that_of_the_device_unless_it_is_set() {
        assert_eq!((ok("").log.block, ok("log.blockBytes=auto").log.block), (None, None));
        for block in BlockSize::ALL {
            assert_eq!(ok(&format!("log.blockBytes={block}")).log.block, Some(block));
        }
        refused(
            "log.blockBytes=8192",
            "zoo.cfg:3: log.blockBytes: \"8192\" is invalid; allowed: auto, 512, 1024, 2048, 4096",
        );
    }

    #[test]
    fn a_comment_behind_a_value_is_pointed_out() {
        let hint = "a comment needs a line of its own";
        refused(
            "tickTime=2000 # ms",
            &format!(
                "zoo.cfg:3: tickTime: \"2000 # ms\" is not a whole number ({hint}); allowed: a whole number from 1 to 107374182"
            ),
        );
        let reported = warnings("dataLogDir=/data # our data");
        assert_eq!(
            reported,
            [format!("zoo.cfg:3: dataLogDir: \"/data # our data\" is read as a single value; {hint}")]
        );
        assert_eq!(warnings("dataLogDir=/data#1"), [""; 0]);
    }

    #[test]
    fn quotes_around_a_value_are_pointed_out() {
        let hint = "(quotes are part of the value: remove them)";
        for (value, shown) in
            [("\"/data\"", "\"\\\"/data\\\"\""), ("\u{201c}/data\u{201d}", "\"\u{201c}/data\u{201d}\"")]
        {
            refused(
                &format!("dataLogDir={value}"),
                &format!("zoo.cfg:3: dataLogDir: {shown} is invalid {hint}; allowed: a path"),
            );
        }
        let error = with(&format!("{BASE}tickTime='2000'"), &[]).unwrap_err().to_string();
        assert!(error.contains(&format!("\"'2000'\" is not a whole number {hint}")), "{error}");
    }

    #[test]
    fn values_that_mean_never_and_as_few_as_possible() {
        let retain = |value: &str| ok(&format!("autopurge.purgeInterval={value}")).snapshots.retain;
        assert_eq!([retain("-1"), retain("0"), retain("1"), retain("90m")], [None, None, Some(3), Some(3)]);
        assert_eq!((ok("maxClientCnxns=-1").max_client_cnxns, ok("snapCount=1").snapshots.count), (None, 2));
        assert_eq!(warnings("snapCount=1"), ["snapCount is corrected to 2, the minimum"]);
        assert_eq!(["", "snapCount=100000"].map(|text| ok(text).snapshots.follows_size), [true, false]);
    }

    #[test]
    fn limits_of_zero_are_no_limits() {
        let config = ok("maxClientCnxns=0\nmaxCnxns=7\nclientPortListenBacklog=100\njute.maxbuffer=0x9fffff");
        assert_eq!((config.max_client_cnxns, config.max_cnxns, config.client_backlog), (None, Some(7), Some(100)));
        assert_eq!(config.frame_bytes_max, 0x9f_ffff);
        assert_eq!(ok("jute.maxbuffer=2147483647").frame_bytes_max, FRAME_BYTES_MAX);
    }

    #[test]
    fn a_core_reserved_for_the_replica_leaves_one_for_clients() {
        assert!(ok("replica.ownCore=true").host.replica_own_core);
        refused(
            "coreThreads=1\nreplica.ownCore=true",
            "zoo.cfg:4: replica.ownCore: leaves no thread for clients, coreThreads is 1; \
             allowed: false, or coreThreads of at least 2",
        );
    }

    #[test]
    fn four_letter_words_and_relative_paths() {
        assert_eq!(ok("4lw.commands.whitelist=ruok, *").words, FourLetterWords::All);
        assert_eq!(warnings("4lw.commands.whitelist=hist"), [""; 0]);
        let words = ok("4lw.commands.whitelist= stat, ruok ,").words;
        assert!(["stat", "ruok", "srvr"].iter().all(|word| words.allows(word)) && !words.allows("mntr"));
        assert!(ok("readonlymode.enabled=true").words.allows("isro") && !words.allows("isro"));
        let warning = "4lw.commands.whitelist: unknown four-letter word \"rouk\"";
        assert_eq!(warnings("4lw.commands.whitelist=rouk,stat"), [warning]);
        let warning = "dataLogDir: \"logs\" is relative. Prepend ./ to indicate that you're sure!";
        assert_eq!(with("dataDir=./data\ndataLogDir=logs\nclientPort=2181", &[]).unwrap().1, [warning]);
    }

    #[test]
    fn the_table_lists_the_same_log_modes() {
        let allowed = |key| keys::find(key).unwrap().kind.to_string();
        let names =
            |all: &[&dyn fmt::Display]| all.iter().fold("auto".to_owned(), |names, one| format!("{names}, {one}"));
        assert_eq!(allowed("log.io"), names(&LogIo::ALL.each_ref().map(|io| io as _)));
        assert_eq!(allowed("log.sync"), names(&LogSync::ALL.each_ref().map(|sync| sync as _)));
    }
}
