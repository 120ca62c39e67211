//! Tests of the checks, the defaults and the warnings of all settings.

use super::super::tests::{from_file, standalone};
use super::*;
use std::fmt;

const BASE: &str = "dataDir=/d\nclientPort=2181\n";

/// The configuration from a file with `dataDir` and `clientPort`, followed by `text`.
fn ok(text: &str) -> Config {
    standalone(text).unwrap().0
}

fn warnings(text: &str) -> Vec<String> {
    standalone(text).unwrap().1
}

/// Checks that `text`, on the lines after `dataDir` and `clientPort`, leads to this error.
#[track_caller]
fn refused(text: &str, error: &str) {
    assert_eq!(standalone(text).unwrap_err(), error);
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
    let (config, warnings) = from_file(sample, &[], None).unwrap();
    assert_eq!(warnings, [""; 0]);
    assert_eq!((config.init_limit, config.sync_limit, config.members.is_none()), (10, 5, true));
    assert_eq!((config.tick_ms, config.min_session_timeout_ms, config.max_session_timeout_ms), (2000, 4000, 40_000));
    assert_eq!((config.data_dir.as_path(), &config.log_dir), (Path::new("/tmp/zookeeper"), &config.data_dir));
    assert_eq!((config.client_address, config.client_port, config.client_backlog), (None, Some(2181), None));
    assert_eq!((config.max_client_cnxns, config.max_cnxns), (Some(60), None));
    assert_eq!((config.frame_bytes_max, config.outstanding_max), (1_048_575, 1000));
    assert_eq!((config.host.core_threads, config.host.replica_own_core, config.datadir_autocreate), (4, false, true));
    assert!(config.words.allows("srvr"));
    assert!(!config.words.allows("ruok"));
    let expected = LogConfig {
        io: Choice::Auto,
        sync: Choice::Auto,
        measure: true,
        pipeline_depth: 2,
        group_commit_delay_us: 0,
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
    let error = from_file("clientPort=1", &[], None).unwrap_err();
    assert_eq!(error, "zoo.cfg: dataDir: is not set; allowed: a path");
    let error = from_file("dataDir=/d", &[], None).unwrap_err();
    assert_eq!(error, "zoo.cfg: clientPort: is not set; allowed: a whole number from 0 to 65535");
    let error = from_file(BASE, &["log.pipelinDepth=2"], None).unwrap_err();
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
    assert_eq!(warnings("electionAlg=3"), [""; 0]);
}

#[test]
fn one_warning_lists_all_keys_without_effect() {
    let text = "pathStats.maxDepth=1\nkerberos.x=1\nauthProvider.1=x.Y\npathStats.maxDepth=2\nnio.numWorkerThreads=many\nsyncLimit=5";
    let twice = "zoo.cfg:3: pathStats.maxDepth has no effect here: it is set again in zoo.cfg:6";
    assert_eq!(warnings(text), ["not supported yet, ignored: kerberos.x, authProvider.1, pathStats.maxDepth", twice]);
}

#[test]
fn apaches_compression_methods_are_replaced_by_similar_ones() {
    let of = |text: &str, overrides: &[&str]| {
        from_file(&format!("{BASE}{text}"), overrides, None).map(|(config, _)| config.snapshots.compression)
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
    for (text, factor) in [("", Some(0.33)), ("snapshotSizeFactor=0.5", Some(0.5)), ("snapshotSizeFactor=0", Some(0.0))]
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
        from_file(&format!("{BASE}{text}"), overrides, None).map(|(config, _)| config.log.sync).ok()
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

/// Three snapshots are kept, and so three times the log between two snapshots. There must be space left
/// for new segments.
#[test]
fn default_log_sizes_are_reduced_on_a_small_volume() {
    let on = |text: &str, volume| {
        let config = ok(text);
        (config.log.segment_bytes.of(volume), config.snapshots.log_bytes.of(volume))
    };
    let mib = 1 << 20;
    let small = Some(128 << 20);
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
    for &block in BlockSize::SIZES {
        assert_eq!(ok(&format!("log.blockBytes={block}")).log.block, Some(block));
    }
    refused(
        "log.blockBytes=131072",
        "zoo.cfg:3: log.blockBytes: \"131072\" is invalid; allowed: auto, 512, 1024, 2048, 4096, 8192, 16384, 32768, 65536",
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
    assert_eq!(reported, [format!("zoo.cfg:3: dataLogDir: \"/data # our data\" is read as a single value; {hint}")]);
    assert_eq!(warnings("dataLogDir=/data#1"), [""; 0]);
}

#[test]
fn quotes_around_a_value_are_pointed_out() {
    let hint = "(quotes are part of the value: remove them)";
    for (value, shown) in [("\"/data\"", "\"\\\"/data\\\"\""), ("\u{201c}/data\u{201d}", "\"\u{201c}/data\u{201d}\"")] {
        refused(
            &format!("dataLogDir={value}"),
            &format!("zoo.cfg:3: dataLogDir: {shown} is invalid {hint}; allowed: a path"),
        );
    }
    let error = standalone("tickTime='2000'").unwrap_err();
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
fn the_words_that_move_the_leadership_are_allowed_only_by_name() {
    for (list, expected) in [
        ("*", [true, false, false]),
        ("*, ydld", [true, false, true]),
        ("rqld", [false, true, false]),
        ("rqld,ydld,*", [true, true, true]),
    ] {
        let setting = format!("4lw.commands.whitelist={list}");
        let words = ok(&setting).words;
        assert_eq!(["tops", "rqld", "ydld"].map(|word| words.allows(word)), expected, "{list}");
        assert_eq!(warnings(&setting), [""; 0]);
    }
}

#[test]
fn four_letter_words_and_relative_paths() {
    assert_eq!(ok("4lw.commands.whitelist=ruok, *").words, FourLetterWords::All);
    assert_eq!(warnings("4lw.commands.whitelist=hist"), [""; 0]);
    let words = ok("4lw.commands.whitelist= stat, ruok ,").words;
    assert!(["stat", "ruok", "srvr"].iter().all(|word| words.allows(word)));
    assert!(!words.allows("mntr"));
    assert!(ok("readonlymode.enabled=true").words.allows("isro"));
    assert!(!words.allows("isro"));
    let warning = "4lw.commands.whitelist: unknown four-letter word \"rouk\"";
    assert_eq!(warnings("4lw.commands.whitelist=rouk,stat"), [warning]);
    let warning = "dataLogDir: \"logs\" is relative. Prepend ./ to indicate that you're sure!";
    assert_eq!(from_file("dataDir=./data\ndataLogDir=logs\nclientPort=2181", &[], None).unwrap().1, [warning]);
}

#[test]
fn the_table_lists_the_same_log_modes() {
    let allowed = |key| keys::find(key).unwrap().kind.to_string();
    let names = |all: &[&dyn fmt::Display]| all.iter().fold("auto".to_owned(), |names, one| format!("{names}, {one}"));
    assert_eq!(allowed("log.io"), names(&LogIo::ALL.each_ref().map(|io| io as _)));
    assert_eq!(allowed("log.sync"), names(&LogSync::ALL.each_ref().map(|sync| sync as _)));
}
