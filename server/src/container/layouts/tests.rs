//! Tests of the translation: each image's variables, and the choice of the layout.

use super::plan::MyId;
use super::*;
use crate::config::{self, Defaults};
use crate::container::volumes::tests::Files;
use corral_net::sasl::Jaas;
use std::path::Path;

/// `variables` are separated by `|`.
fn plan(variables: &str, files: &[(&str, &str)]) -> Result<Plan, String> {
    let pairs = variables.split('|').filter_map(|pair| pair.split_once('='));
    translate(&pairs.map(|(name, value)| (name.trim().into(), value.into())).collect(), &Files(files), None)
}

/// The settings of a plan as the server reads them. They must be valid.
fn settings(plan: &Plan) -> Vec<String> {
    let Source::Generated(properties) = &plan.source else { return plan.overrides.clone() };
    let path = Path::new("zoo.cfg");
    let settings = config::parse(path, &properties.text()).unwrap();
    let mut complete = settings.clone();
    complete.extend(config::parse(path, "sasl.jaasFile=/jaas").unwrap());
    let my_id = |path: &Path| Files(&[]).read(path).or_else(|e| path.ends_with("myid").then(|| "1".into()).ok_or(e));
    let errors =
        config::review_settings(&Environment::new(), complete, Some(path), &Defaults { cores: 1 }, my_id).errors;
    assert!(errors.is_empty(), "{errors:?}");
    settings.into_iter().map(|setting| format!("{}={}", setting.key, setting.value)).collect()
}

#[track_caller]
fn assert_has(plan: &Plan, expected: &str) {
    let settings = settings(plan);
    for line in expected.split(' ') {
        assert!(settings.iter().any(|setting| setting == line), "{line}: {settings:#?}");
    }
}

#[test]
fn the_official_variables() {
    let variables =
        "ZOO_MY_ID=2|ZOO_SERVERS=server.1=a:1:2;2181 server.2=b:1:2;2181|ZOO_CFG_EXTRA=tickTime=7\nmaxCnxns=9";
    let plan = plan(variables, &[]).unwrap();
    assert_has(&plan, "dataDir=/data dataLogDir=/datalog server.2=b:1:2;2181 tickTime=7 maxCnxns=9 syncLimit=2");
    assert_eq!((plan.my_id, plan.warnings), (MyId::IfMissing(2), vec![]));
}

#[test]
fn a_provided_file_replaces_the_variables_and_they_are_named() {
    let plan = plan("ZOO_TICK_TIME=1|ZOO_MY_ID=3", &[("/conf/zoo.cfg", "")]).unwrap();
    assert!(matches!(&plan.source, Source::File(path) if path == Path::new("/conf/zoo.cfg")));
    assert_eq!(
        plan.warnings,
        ["these variables have no effect with /conf/zoo.cfg and the official layout: ZOO_TICK_TIME"]
    );
}

#[test]
fn bitnamis_variables() {
    let variables = "ZOO_ENABLE_AUTH=yes|ZOO_SERVER_USERS=ann,b@b|ZOO_SERVER_PASSWORDS_FILE=/secret|ZOO_PORT_NUMBER=7|\
        ZOO_SERVERS=a:1:2::1, b:1:2::5;[::1]:1:2:observer::6|ZOO_CFG_snapshot_trust_empty=true|ZOO_LOG_LEVEL=ERROR|\
        ZOO_TLS_CLIENT_ENABLE=true|ZOO_TLS_CLIENT_KEYSTORE_FILE=/k|ZOO_TLS_CLIENT_KEYSTORE_PASSWORD=a\\b\nskipACL=yes|\
        ZOO_TLS_CLIENT_AUTH=none|ZOO_HEAP_SIZE=1024|ZOO_TLS_QUORUM_KEYSTORE_FILE=/q|ZOO_RECONFIG_ENABLED=on|\
        ZOOKEEPER_PORT=tcp://10.0.0.1:2181|ZOOKEEPER_SERVICE_HOST=10.0.0.1|CORRAL_SUPER_PASSWORD=test";
    let plan = plan(variables, &[("/secret", "one,t\"w\\o\n")]).unwrap();
    assert_has(&plan, "dataDir=/bitnami/zookeeper/data server.5=b:1:2;7 server.6=[::1]:1:2:observer;7");
    assert_has(&plan, "snapshot.trust.empty=true secureClientPort=3181 ssl.keyStore.password=a\\b\nskipACL=yes");
    // The example of ZooKeeper's documentation.
    assert_eq!(plan.overrides, ["DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU="]);
    let jaas = plan.jaas.unwrap();
    assert!(jaas.contains(r#""user_b@b"="t\"w\\o";"#), "{jaas}");
    Jaas::parse(Path::new("jaas"), &jaas, &|_| None).unwrap().needs("Server").unwrap();
    assert_eq!((plan.first_acl.unwrap().users, plan.log_level), (vec!["ann".into(), "b@b".into()], Some("warn")));
    let unused = "these variables have no effect with the bitnami layout: ZOO_HEAP_SIZE, ZOO_TLS_QUORUM_KEYSTORE_FILE";
    assert_eq!(plan.warnings, ["ZOO_RECONFIG_ENABLED: \"on\" is treated as no; allowed: yes or no", unused]);
}

#[test]
fn bitnamis_logins_are_required_unless_the_user_has_chosen() {
    for (more, is_required) in [
        ("ALLOW_ANONYMOUS_LOGIN=no", true),
        ("ALLOW_EMPTY_PASSWORD=yes", true),
        ("ALLOW_ANONYMOUS_LOGIN=yes", false),
        ("ZOO_CFG_sessionRequireClientSASLAuth=false", false),
        ("JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=false", false),
        ("JVMFLAGS=-Dzookeeper.enforce.auth.enabled=true|ZOO_CFG_enforce_auth_enabled=false", true),
        ("JVMFLAGS=-Dzookeeper.enforce.auth.enabled=true|_JAVA_OPTIONS=-Dzookeeper.enforce.auth.enabled=false", true),
        ("ZOO_CFG_enforce_auth_enabled=true|ZOO_CFG_enforce_auth_schemes=digest", false),
    ] {
        let settings = settings(&plan(&format!("ZOO_ENABLE_AUTH=yes|{more}"), &[]).unwrap());
        assert_eq!(settings.contains(&"sessionRequireClientSASLAuth=true".to_owned()), is_required, "{more}");
    }
}

#[test]
fn one_of_bitnamis_servers_is_standalone_unless_that_is_disabled() {
    let has_line = |more: &str| {
        let plan = plan(&format!("ALLOW_ANONYMOUS_LOGIN=yes|ZOO_SERVERS=a:1:2::1|{more}"), &[]).unwrap();
        settings(&plan).contains(&"server.1=a:1:2;2181".to_owned())
    };
    assert!(!has_line(""));
    assert!(has_line("ZOO_CFG_standaloneEnabled=false"));
}

#[test]
fn confluents_variables() {
    let variables = "ZOOKEEPER_CLIENT_PORT=7|ZOOKEEPER_SERVER_ID=1|ZOOKEEPER_SERVERS=a:1:2;b:1:2;c:1:2|\
        ZOOKEEPER_JUTE_MAX_BUFFER=4096|ZOOKEEPER_SSL_QUORUM_OCPS=false|ZOOKEEPER_4LW_COMMANDS_WHITELIST=*|\
        ZOOKEEPER_TRACE_FILE=/t|ZOOKEEPER_DATA_DIR=/elsewhere|KAFKA_OPTS=-Dzookeeper.skipACL=no|KAFKA_JMX_PORT=1";
    let plan = plan(variables, &[]).unwrap();
    assert_has(&plan, "dataDir=/var/lib/zookeeper/data dataLogDir=/var/lib/zookeeper/log clientPort=7 server.3=c:1:2");
    assert_has(&plan, "jute.maxbuffer=4096 ssl.quorum.ocsp=false 4lw.commands.whitelist=* traceFile=/t");
    assert_eq!((&plan.my_id, plan.environment["SERVER_JVMFLAGS"].trim()), (&MyId::Always(1), "-Dzookeeper.skipACL=no"));
    assert!(plan.warnings[1].ends_with("confluent layout: KAFKA_JMX_PORT, ZOOKEEPER_DATA_DIR"), "{:?}", plan.warnings);
}

#[test]
fn errors_name_the_variable() {
    for (variables, name) in [
        ("ZOO_SERVER_ID=1", "ZOO_ENABLE_AUTH is not set"),
        ("ZOO_ENABLE_AUTH=yes|ZOO_SERVER_USERS=a,b|ZOO_SERVER_PASSWORDS=c", "ZOO_SERVER_USERS has 2 entries"),
        ("ZOO_ENABLE_AUTH=yes|ZOO_SERVER_PASSWORDS_FILE=/none", "ZOO_SERVER_PASSWORDS_FILE: "),
        ("ALLOW_ANONYMOUS_LOGIN=yes|ZOO_ENABLE_QUORUM_AUTH=yes", "ZOO_QUORUM_LEARNER_USER is not set"),
        ("ZOOKEEPER_TICK_TIME=1", "ZOOKEEPER_CLIENT_PORT is not set"),
        ("ZOOKEEPER_CLIENT_PORT=1|ZOOKEEPER_SERVERS=a:1:2", "ZOOKEEPER_SERVER_ID is not set"),
        ("ZOO_MY_ID=one", "ZOO_MY_ID: "),
        ("CORRAL_IMAGE=other", "CORRAL_IMAGE: "),
    ] {
        let error = plan(variables, &[]).unwrap_err();
        assert!(error.starts_with(name), "{error}");
    }
    let Source::Generated(properties) = plan("ZOO_TICK_TIME=x", &[]).unwrap().source else { panic!() };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, properties.text()).unwrap();
    let error = config::load(Some(file.path()), &[], &config::Defaults { cores: 1 }).unwrap_err().to_string();
    assert!(error.starts_with("ZOO_TICK_TIME: tickTime: "), "{error}");
}

#[test]
fn data_and_then_volumes_decide_between_the_variables_of_several_images() {
    let mixed = "ALLOW_ANONYMOUS_LOGIN=yes|ZOOKEEPER_CLIENT_PORT=1|ZOOKEEPER_TICK_TIME=1";
    let volume = ("/proc/self/mountinfo", "1 2 0:3 /docker/volumes/zk/_data /bitnami rw - ext4 /dev/a rw\n");
    let layout = |files: &[(&str, &str)]| plan(mixed, files).map(|plan| plan.layout);
    assert_eq!(layout(&[]), Ok(Layout::Confluent));
    assert_eq!(layout(&[volume]), Ok(Layout::Bitnami));
    assert_eq!(layout(&[volume, ("/data/version-2/snapshot.0", "")]), Ok(Layout::Official));
    let own_file =
        [("/conf/zoo.cfg", "dataDir=/var/lib/zookeeper/data/"), ("/var/lib/zookeeper/data/version-2/snapshot.0", "")];
    assert_eq!(layout(&own_file), Ok(Layout::Official));
    let both =
        layout(&[("/data/version-2/snapshot.0", ""), ("/bitnami/zookeeper/data/corral-identity", "")]).unwrap_err();
    assert!(both.ends_with("set CORRAL_IMAGE to official or bitnami"), "{both}");
}

/// Regression: an empty volume at `/data` turned Bitnami's authentication off, and `zookeeper-server-start` dropped
/// `KAFKA_OPTS`.
#[test]
fn security_settings_do_not_depend_on_a_guess() {
    let volume = ("/proc/self/mountinfo", "1 2 0:3 /srv/zk /data rw\n");
    assert!(
        plan("ZOO_MY_ID=1|ZOO_ENABLE_AUTH=yes", &[volume])
            .unwrap_err()
            .starts_with("ZOO_ENABLE_AUTH is a security setting")
    );
    assert_eq!(plan("ZOO_MY_ID=1|ZOO_ENABLE_AUTH=no", &[volume]).unwrap().layout, Layout::Official);
    let with_data = plan("ZOO_ENABLE_AUTH=yes", &[volume, ("/data/version-2/snapshot.0", "")]).unwrap();
    assert!(with_data.warnings[0].ends_with("ZOO_ENABLE_AUTH"), "{:?}", with_data.warnings);
    assert!(
        plan("ZOO_ENABLE_AUTH=yes", &[("/data/corral-identity", "")]).unwrap_err().contains("is a security setting")
    );
    let forced = plan("CORRAL_IMAGE=bitnami|ALLOW_ANONYMOUS_LOGIN=yes", &[("/data/version-2/snapshot.0", "")]).unwrap();
    assert!(forced.warnings.iter().any(|warning| warning.starts_with("/data contains data")), "{:?}", forced.warnings);

    let environment = with_kafka_flags([("KAFKA_OPTS".to_owned(), "-Da=b".to_owned())].into_iter().collect());
    assert_eq!((environment["SERVER_JVMFLAGS"].as_str(), environment.len()), ("-Da=b", 1));
}

#[test]
fn the_log_stays_on_the_volume_that_has_it() {
    let anonymous = format!("1 2 0:3 /docker/volumes/{}/_data", "0f".repeat(32));
    let mounts = |own: &str, other: &str| format!("1 2 0:3 /srv/zk {own} rw\n{anonymous} {other} rw\n");
    let only_data = mounts("/data", "/datalog");
    let own_log = mounts("/log", "/datalog");
    let datalog = mounts("/datalog", "/log");
    for (variables, file, expected) in [
        ("", ("", ""), "/log"),
        ("", ("/proc/self/mountinfo", only_data.as_str()), "/data"),
        ("ZOO_MY_ID=1", ("/proc/self/mountinfo", only_data.as_str()), "/data"),
        ("ZOO_DATA_LOG_DIR=/datalog", ("/proc/self/mountinfo", only_data.as_str()), "/datalog"),
        ("ZOO_MY_ID=1", ("/data/corral-log", ""), "/data"),
        ("ZOO_MY_ID=1", ("/data/version-2/log.1", ""), "/data"),
        ("", ("/proc/self/mountinfo", own_log.as_str()), "/log"),
        ("", ("/proc/self/mountinfo", datalog.as_str()), "/datalog"),
        ("", ("/data/version-2/snapshot.0", ""), "/datalog"),
        ("", ("/datalog/corral-log", ""), "/datalog"),
        ("ZOO_MY_ID=1", ("", ""), "/datalog"),
        ("ZOO_MY_ID=1", ("/log/corral-log", ""), "/log"),
    ] {
        assert_has(&plan(variables, &[file]).unwrap(), &format!("dataDir=/data dataLogDir={expected} clientPort=2181"));
    }
}

/// Regression: a claim selected Confluent's layout, which then failed for lack of its variables.
#[test]
fn variables_outrank_a_mount() {
    let layout = |variables, at| {
        plan(variables, &[("/proc/self/mountinfo", &format!("1 2 0:3 /srv {at} rw"))]).map(|plan| plan.layout)
    };
    assert_eq!(layout("ZOO_DATA_DIR=/var/lib/zookeeper/data", "/var/lib/zookeeper"), Ok(Layout::Official));
    assert_eq!(layout("ZOOKEEPER_CLIENT_PORT=1", "/bitnami"), Ok(Layout::Confluent));
    assert!(layout("ZOOKEEPER_CLIENT_PORT=1", "/data").unwrap_err().ends_with("to official or confluent"));
}

#[test]
fn a_plaintext_port_is_not_opened_by_default_beside_tls() {
    let fallback = |more| plan(&format!("ZOO_SERVERS=server.1=a:1:2{more}"), &[]).unwrap().fallback_port;
    let expected = [Some("2181".into()), Some("7".into()), None, None];
    assert_eq!(["", "|ZOO_PORT=7", ";9", "|ZOO_CFG_EXTRA=secureClientPort=9"].map(fallback), expected);
    for (variables, is_open) in [
        ("ALLOW_ANONYMOUS_LOGIN=yes", true),
        ("ALLOW_EMPTY_PASSWORD=yes", false),
        ("ALLOW_EMPTY_PASSWORD=yes|ZOO_SERVERS=a:1:2,b:1:2", true),
        ("ALLOW_ANONYMOUS_LOGIN=yes|ZOO_SERVERS=a:1:2,b:1:2|ZOO_PORT_NUMBER=off", false),
    ] {
        let tls = "ZOO_TLS_CLIENT_ENABLE=yes|ZOO_TLS_CLIENT_KEYSTORE_FILE=/k|ZOO_TLS_CLIENT_AUTH=none";
        let plan = plan(&format!("{variables}|{tls}"), &[]).unwrap();
        assert_eq!(settings(&plan).iter().any(|line| line.ends_with("2181")), is_open, "{variables}");
    }
}

#[test]
fn bitnamis_default_admin_server_yields_to_explicit_settings() {
    let metrics = "ZOO_ENABLE_PROMETHEUS_METRICS=yes|ZOO_PROMETHEUS_METRICS_PORT_NUMBER=8080";
    for (variables, is_on) in [("", true), ("JVMFLAGS=-Dzookeeper.admin.enableServer=false", false), (metrics, false)] {
        assert_has(
            &plan(&format!("ALLOW_ANONYMOUS_LOGIN=yes|{variables}"), &[]).unwrap(),
            &format!("admin.enableServer={is_on}"),
        );
    }
}
