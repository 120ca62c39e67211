//! The Java flags in the files of Debian's `zookeeper` package.
//!
//! **Not here**: the package's data directory, which the test of the migration guide covers.

use corral_machine::options::Scheme;
use corral_server::config::{self, Config, Defaults};
use corral_testkit::{editors, temp_dir};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

const SETTINGS: &str = "dataDir=/d\nclientPort=2181\n";

/// Loads further settings beside the package's `environment`, and beside a `java.env` if there is a script.
fn load(settings: &str, environment: impl AsRef<[u8]>, script: Option<&str>) -> (Config, Vec<String>) {
    let dir = temp_dir();
    let path = dir.path().join("zoo.cfg");
    fs::write(&path, format!("{SETTINGS}{settings}")).unwrap();
    fs::write(dir.path().join("environment"), environment).unwrap();
    if let Some(script) = script {
        fs::write(dir.path().join("java.env"), script).unwrap();
    }
    config::load(Some(&path), &[], &Defaults { cores: 1 }).unwrap()
}

#[test]
fn the_flags_of_debian_and_puppet_are_applied() {
    let debian = "JAVA_OPTS=\"-Djute.maxbuffer=0x400000 -Djava.security.auth.login.config=/jaas.conf\"\n";
    let puppet = format!("{debian}SERVER_JVMFLAGS=$JAVA_OPTS\n");
    let of_jvm = debian.replace("JAVA_OPTS", "export JAVA_TOOL_OPTIONS");
    for bytes in [debian, &puppet, &of_jvm].into_iter().flat_map(editors::saved) {
        let (config, warnings) = load("", bytes, None);
        assert_eq!(config.frame_bytes_max, 4 << 20);
        assert_eq!(config.jaas.unwrap().path, Path::new("/jaas.conf"));
        assert_eq!(warnings, [""; 0]);
    }
}

#[test]
fn a_flag_that_cannot_be_applied_is_reported_and_the_others_count() {
    for line in [
        "JAVA_OPTS=-Xmx1g -Dzookeeper.ssl.keyStore.password=secret",
        "JAVA_OPTS=-Dzookeeper.ssl.keyStore.password=secret$UNSET",
        "JAVA_OPTS=-Dzookeeper.sslQuorum=true",
        "JAVA_OPTS=-Dzookeeper.sslQuorumReloadCertFiles=true",
        "JAVA_OPTS=-Dzookeeper.ssl.clientAuth=none",
        "JAVA_OPTS=-Dzookeeper.admin.serverAddress=0.0.0.0",
        "JAVA_OPTS=-Dzookeeper.DigestAuthenticationProvider.superDigest=super:secret",
        "OLD_OPTS=-Djava.security.auth.login.config=/gone",
        "JAVA_OPTS=-Dzookeeper.snapCount=1k",
        "JAVA_OPTS=-Dzookeeper.sessionRequireClientSaslAuth=true",
    ] {
        let (config, warnings) = load("", format!("{line}\nJVMFLAGS=-Djute.maxbuffer=0x400000"), None);
        assert_eq!(config.frame_bytes_max, 4 << 20);
        assert!(warnings[0].ends_with("it is not applied)"), "{warnings:?}");
        assert!(!warnings.concat().contains("secret"), "{warnings:?}");
    }
}

#[test]
fn the_defaults_file_counts_only_for_the_packages_configuration() {
    let read = |path: &Path| match path.to_str() {
        Some("/etc/default/zookeeper") => Ok("JAVA_OPTS=-Dzookeeper.forceSync=no".to_owned()),
        _ => Err(ErrorKind::NotFound.into()),
    };
    for (path, is_read) in [("/etc/zookeeper/conf/zoo.cfg", true), ("/srv/other/zoo.cfg", false)] {
        let path = Path::new(path);
        let settings = config::parse(path, SETTINGS).unwrap();
        let review = config::review_settings(&Default::default(), settings, Some(path), &Defaults { cores: 1 }, read);
        let warnings = [review.skipped_flags, review.warnings].concat();
        assert_eq!(warnings.concat().contains("forceSync is not taken"), is_read, "{warnings:?}");
    }
}

#[test]
fn a_leftover_displaces_no_other_source() {
    let leftover = "SERVER_JVMFLAGS='-Djute.maxbuffer=2000000 -Dzookeeper.skipACL=yes'";
    let script = "SERVER_JVMFLAGS=${SERVER_JVMFLAGS:--Djava.security.auth.login.config=/jaas.conf}";

    let (config, _) = load("jute.maxbuffer=8000000\n", leftover, Some(script));
    assert_eq!(config.frame_bytes_max, 8_000_000);
    assert!(config.settings.iter().all(|setting| setting.key != "skipACL"));
    assert_eq!(config.jaas.unwrap().path, Path::new("/jaas.conf"));
}

/// Regression: the name of the file turned this error into a warning, and the server started without authentication.
#[test]
fn a_misspelt_security_flag_is_an_error_if_java_env_includes_the_file() {
    let dir = temp_dir();
    let path = dir.path().join("zoo.cfg");
    fs::write(&path, SETTINGS).unwrap();
    let included = dir.path().join("environment");
    fs::write(&included, "SERVER_JVMFLAGS=-Dzookeeper.sessionRequireClientSaslAuth=true").unwrap();
    fs::write(dir.path().join("java.env"), format!(". '{}'", included.display())).unwrap();

    let error = config::load(Some(&path), &[], &Defaults { cores: 1 }).unwrap_err();
    assert!(matches!(error, config::ConfigError::UnknownKey { .. }), "{error}");
}

/// Loads further settings and a `java.env` beside a leftover that requires logins.
fn load_beside_old_logins(settings: &str, script: &str) -> Config {
    let leftover = "JAVA_OPTS='-Dzookeeper.sessionRequireClientSASLAuth=true -Djava.security.auth.login.config=/old'";
    load(settings, leftover, Some(script)).0
}

#[test]
fn a_leftover_only_narrows_the_enforced_schemes() {
    for (schemes, enforced) in [("x509", Scheme::X509), ("x509, sasl", Scheme::Sasl)] {
        let config = load_beside_old_logins(&format!("enforce.auth.enabled=true\nenforce.auth.schemes={schemes}"), "");
        assert_eq!(config.access.enforced, [enforced]);
    }
}

#[test]
fn a_leftover_does_not_displace_a_flag_with_another_name_for_its_key() {
    let config = load_beside_old_logins("", "JVMFLAGS=-Dzookeeper.sasl.jaasFile=/new");
    assert_eq!(config.jaas.unwrap().path, Path::new("/new"));
}

#[test]
fn a_check_keeps_its_exit_code_if_nobody_reads_its_output() {
    for (setting, code) in [("tickTime=2000", 0), ("tickTime=x", 2)] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);

        let mut check = Command::new(env!("CARGO_BIN_EXE_corral-server"));
        let status = check.args(["--check-config", "-o", setting]).stdout(writer).status().unwrap();
        assert_eq!(status.code(), Some(code));
    }
}
