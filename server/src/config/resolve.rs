//! Turns the settings into a [`Config`]: looks up every key, checks every value, and fills in the defaults.
//!
//! First each setting is checked alone, in the order of the settings. Then settings are checked against each
//! other. Two keys may control the same thing (`forceSync` and `log.sync`, `clientPort` and a `server.N`
//! line). If they contradict each other, the command line overrides the file. A contradiction within one
//! source is an error, because the intention is unknown.
//!
//! **Invariants**: validation does no I/O; every setting without effect is named in a warning or is an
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
use super::parsing::parse_config;
use super::peer_sasl::peer_sasl;
use super::peer_tls::{https, peer_tls};
use super::sasl::{jaas, sasl};
use super::security::{metrics_tls_only, without_effect};
use super::server_lines;
use super::tls::tls;
use super::{
    Choice, Config, ConfigError, Defaults, FourLetterWords, HttpConfig, LogConfig, Members, ScrubConfig,
    SnapshotConfig, VolumeShare,
};
use crate::membership_store::{MembershipStore, MergedMembers, merge};
use crate::settings::parsed::ParsedConfig;
use corral_engine::disk::{BlockSize, LogIo, LogSync};
use corral_engine::snapshot::format::Compression;
use corral_machine::options::{LocalSessions, ReaperOptions, SequencerOptions};
use corral_net::tls::Hosts;
use corral_zab::election::ElectionTimeouts;
use corral_zab::leadership::SyncLimits;
use corral_zab::reconfig::ReconfigRules;
use corral_zab::server_spec::is_loopback;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The longest request that is accepted, whatever `jute.maxbuffer` says. Its transaction must fit into a segment of the
/// log, which has at most 2 GiB, and a transaction is a little longer than its request.
const FRAME_BYTES_MAX: u32 = (1 << 31) - (16 << 20);

/// The minimum number of snapshots to keep, as in Apache: the newest one may turn out to be unreadable.
const SNAP_RETAIN_MIN: u32 = 3;
/// The minimum number of txns between two snapshots, as in Apache.
const SNAP_COUNT_MIN: u64 = 2;
/// The minimum time without a quorum before read-only service begins, as in Apache.
const READ_ONLY_AFTER_MS: u32 = 2000;

/// Parses `settings`, merges them with the stored members, and validates the result. If a key is set several times, the
/// last one counts. `file` is the configuration file, if there is one, and `read` reads the other files. Also returns
/// warnings, one line each.
pub(super) fn resolve(
    settings: Vec<Setting>,
    file: Option<&Path>,
    defaults: &Defaults,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Config, Vec<String>), ConfigError> {
    let parsed = parse_config(settings, file, &read)?;
    let stored = MembershipStore::read(&parsed, &read)?;
    let merged = merge(&parsed, &stored).map_err(|conflict| conflict.at(&stored.dir))?;
    validate(parsed, &merged, stored.my_id, defaults)
}

/// Checks the merged settings and fills in the defaults. `my_id` is the result of reading `myid`.
fn validate(
    parsed: ParsedConfig,
    merged: &MergedMembers,
    my_id: Result<Option<String>, ConfigError>,
    defaults: &Defaults,
) -> Result<(Config, Vec<String>), ConfigError> {
    let ParsedConfig { settings, file, data_dir, log_dir, .. } = parsed;
    let file = file.as_deref();

    let mut warnings = Vec::from_iter(merged.warning.clone());
    let given = EffectiveSettings::new(merged.settings.clone());
    let listed = server_lines::listed(&given)?;
    warnings.extend(given.check(listed.len() > 1)?);
    warnings.extend(given.overruled(&merged.settings));
    check_data_dirs(&given, file, &mut warnings)?;

    let own = server_lines::own_line(&listed, merged, &data_dir, my_id)?;
    let members = server_lines::members(&given, &listed, own.as_ref(), merged, &data_dir, &mut warnings)?;
    let only_line = if listed.len() == 1 { listed.first() } else { None };
    let mine = own.as_ref().or(only_line);

    let jaas = jaas(&given);
    let tls = tls(&given, mine, &mut warnings)?;
    let hosts = Arc::new(Hosts::new(members.iter().flat_map(Members::hosts)));
    let peer_tls = peer_tls(&given, members.as_ref(), &hosts, &mut warnings)?;
    let peer_sasl = peer_sasl(&given, members.as_ref(), jaas.as_ref())?;

    let is_secure = tls.as_ref().is_some_and(|tls| tls.port.is_some());
    let (client_address, client_port) = server_lines::client(&given, file, mine, is_secure)?;
    if !is_secure {
        warn_of_loopback(client_address.as_deref(), members.as_ref(), &mut warnings);
    }

    let tick_ms: u32 = given.int("tickTime");
    let (min_session_timeout_ms, max_session_timeout_ms) = session_timeouts(&given, tick_ms)?;
    let log = log(&given, members.as_ref(), &mut warnings)?;
    let snapshots = snapshots(&given, &mut warnings)?;
    let outstanding_max = outstanding_max(&given, members.as_ref());
    let access = access(&given, members.is_some(), jaas.is_some(), &mut warnings)?;
    let read_only = given.flag("readonlymode.enabled");

    let config = Config {
        server_id: own.map(|own| own.id).unwrap_or_default(),
        local_sessions: local_sessions(&given, members.as_ref()),
        members,
        reconfig: reconfig_rules(&given),
        observer_master_port: Some(given.int("observerMasterPort")).filter(|port| *port > 0),
        init_limit: given.int("initLimit"),
        connect_limit: given.positive("connectToLearnerMasterLimit").unwrap_or_else(|| given.int("initLimit")),
        sync_limit: given.int("syncLimit"),
        election: election_timeouts(&given),
        epoch_wait: epoch_wait(&given),
        leader_serves: given.flag("leaderServes"),
        commit_log_count: given.int("commitLogCount"),
        sync_limits: sync_limits(&given),
        read_only_after_ms: read_only.then(|| tick_ms.max(READ_ONLY_AFTER_MS)),
        snapshot_size_factor: snapshot_size_factor(&given, &mut warnings),
        quorum_listen_on_all: given.flag("quorumListenOnAllIPs"),
        port_retries: given.positive("electionPortBindRetry"),
        peer_connect_timeout: given.millis("cnxTimeout"),
        peer_tls,
        peer_sasl,
        hosts,
        data_dir,
        log_dir,
        is_log_dir_set: given.get("dataLogDir").is_some(),
        fences_data_dir: given.flag("datadir.fence"),
        is_in_container: false,
        may_drop_voters: false,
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
        rules: sequencer_options(&given),
        reaping: reaping(&given),
        tick_ms,
        min_session_timeout_ms,
        max_session_timeout_ms,
        log,
        snapshots,
        scrub: scrub(&given),
        host: host(&given, defaults)?,
        words: words(given.text("4lw.commands.whitelist"), read_only, &mut warnings),
        http: http(&given),
        settings,
    };

    warnings.extend(without_effect(&given, &config));
    Ok((config, warnings))
}

/// Checks that a configuration `file` sets `dataDir`, and warns of paths that may be relative by mistake.
fn check_data_dirs(
    given: &EffectiveSettings,
    file: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    if let Some(file) = file
        && given.get("dataDir").is_none()
    {
        return Err(missing(file, "dataDir"));
    }

    for key in ["dataDir", "dataLogDir"] {
        let Some(Setting { value, .. }) = given.get(key) else { continue };
        if !["/", "./", "../"].iter().any(|start| value.starts_with(start)) {
            warnings.push(format!("{key}: {value:?} is relative. Prepend ./ to indicate that you're sure!"));
        }
    }
    Ok(())
}

/// Warns if the client port is on a loopback address although the members are not.
fn warn_of_loopback(client_address: Option<&str>, members: Option<&Members>, warnings: &mut Vec<String>) {
    if let Some(address) = client_address
        && is_loopback(address)
        && let Some(members) = members
        && members.all.values().any(|member| !is_loopback(&member.host))
    {
        warnings.push(format!(
            "this member serves clients only on {address}, so those on other hosts cannot reach it; remove that \
             address from clientPortAddress, or from its server line"
        ));
    }
}

fn log(
    given: &EffectiveSettings,
    members: Option<&Members>,
    warnings: &mut Vec<String>,
) -> Result<LogConfig, ConfigError> {
    let mut sync = log_sync(given)?;
    let is_observer = members.is_some_and(|members| members.own_address().is_observer);
    if sync == NO_SYNC {
        warnings.push(
            "log.sync is none: acknowledged writes can be lost in an operating system crash or a power failure".into(),
        );
    } else if is_observer && !(given.flag("syncEnabled") && given.flag("observer.syncEnabled")) {
        if given.flag("reconfigEnabled") {
            warnings
                .push("syncEnabled=false is ignored, because a reconfiguration can make this observer a voter".into());
        } else {
            // No acknowledged write depends on an observer's disk.
            sync = NO_SYNC;
        }
    }

    Ok(LogConfig {
        io: Choice::named(given.text("log.io"), &LogIo::ALL),
        sync,
        measure: given.flag("log.measure"),
        pipeline_depth: given.int("log.pipelineDepth"),
        group_commit_delay_us: given.int("log.groupCommitDelayUs"),
        block: given.text("log.blockBytes").parse().ok().and_then(BlockSize::new),
        segment_bytes: share(given, "preAllocSize", 16),
        slow_sync_ms: given.int("fsync.warningthresholdms"),
    })
}

fn snapshots(given: &EffectiveSettings, warnings: &mut Vec<String>) -> Result<SnapshotConfig, ConfigError> {
    let mut retain: u32 = given.int("autopurge.snapRetainCount");
    if retain < SNAP_RETAIN_MIN {
        warnings.push(format!("autopurge.snapRetainCount is corrected to {SNAP_RETAIN_MIN}, the minimum"));
        retain = SNAP_RETAIN_MIN;
    }

    let mut count: u64 = given.int("snapCount");
    if count < SNAP_COUNT_MIN {
        warnings.push(format!("snapCount is corrected to {SNAP_COUNT_MIN}, the minimum"));
        count = SNAP_COUNT_MIN;
    }

    Ok(SnapshotConfig {
        count,
        follows_size: given.get("snapCount").is_none(),
        log_bytes: share(given, "snapSizeLimitInKb", 8),
        compression: compression(given)?,
        rate_limit: given.int::<u64>("snapshot.rateLimitMiB") << 20,
        retain: keys::is_interval_on(given.text("autopurge.purgeInterval")).then_some(retain as usize),
    })
}

fn scrub(given: &EffectiveSettings) -> ScrubConfig {
    ScrubConfig {
        every: given.positive("scrub.intervalSeconds").map(|seconds| Duration::from_secs(seconds.into())),
        rate_limit: given.int::<u64>("scrub.rateLimitMiB") << 20,
    }
}

fn local_sessions(given: &EffectiveSettings, members: Option<&Members>) -> LocalSessions {
    if members.is_none() || !given.flag("localSessionsEnabled") {
        LocalSessions::Off
    } else if given.flag("localSessionsUpgradingEnabled") {
        LocalSessions::WithUpgrade
    } else {
        LocalSessions::WithoutUpgrade
    }
}

fn reconfig_rules(given: &EffectiveSettings) -> Option<ReconfigRules> {
    given.flag("reconfigEnabled").then(|| ReconfigRules {
        voters_min: if given.flag("standaloneEnabled") { 2 } else { 1 },
        allows_multiple_addresses: given.flag("multiAddress.enabled"),
    })
}

fn election_timeouts(given: &EffectiveSettings) -> ElectionTimeouts {
    ElectionTimeouts {
        repeat_min: given.millis("fastleader.minNotificationInterval"),
        repeat_max: given.millis("fastleader.maxNotificationInterval"),
        ..ElectionTimeouts::default()
    }
}

fn epoch_wait(given: &EffectiveSettings) -> Option<Duration> {
    let millis: i64 = given.int("leader.maxTimeToWaitForEpoch");
    u64::try_from(millis).ok().map(Duration::from_millis)
}

fn sync_limits(given: &EffectiveSettings) -> SyncLimits {
    SyncLimits {
        snapshots: given.int("leader.maxConcurrentSnapSyncs"),
        transactions: given.int("leader.maxConcurrentDiffSyncs"),
    }
}

fn sequencer_options(given: &EffectiveSettings) -> SequencerOptions {
    SequencerOptions {
        ttl_nodes: given.flag("extendedTypesEnabled"),
        digests: given.flag("digest.enabled"),
        enforces_quotas: given.flag("enforceQuota"),
        keeper_extensions: given.flag("keeper.extensions"),
        removal_bytes_max: FRAME_BYTES_MAX.min(given.int("jute.maxbuffer")) as usize,
    }
}

pub(super) fn http(given: &EffectiveSettings) -> HttpConfig {
    let listen = |is_on: bool, host: &str, port: &str| is_on.then(|| (given.text(host).to_owned(), given.int(port)));
    let path = given.text("admin.commandURL").trim_matches('/');
    let has_metrics_port =
        given.text("metricsProvider.className") == keys::PROMETHEUS && metrics_tls_only(given).is_none();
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
    let min = timeout("minSessionTimeout", 2)?;
    let max = timeout("maxSessionTimeout", 20)?;

    // If neither is set, the defaults of 2 and 20 ticks are in order.
    if min > max
        && let Some(setting) = given.get("minSessionTimeout").or(given.get("maxSessionTimeout"))
    {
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
    let force = given.flag("forceSync");
    let name = given.text("log.sync");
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
        if !FourLetterWords::LEADERSHIP.iter().any(|word| listed.contains(word)) {
            return FourLetterWords::All;
        }
        let allowed = FourLetterWords::all().filter(|word| FourLetterWords::All.allows(word) || listed.contains(word));
        return FourLetterWords::Listed(allowed.map(str::to_owned).collect());
    }

    for word in listed.iter().filter(|word| !FourLetterWords::all().any(|known| known == **word)) {
        warnings.push(format!("4lw.commands.whitelist: unknown four-letter word {word:?}"));
    }

    let always = ["srvr"].into_iter().chain(read_only.then_some("isro"));
    FourLetterWords::Listed(listed.into_iter().chain(always).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests;
