//! `corral-tool migrate` without ZooKeeper, and the messages about the files that it reads.

use corral_server::config::{self, Defaults};
use corral_testkit::output::{Run, run};
use corral_testkit::{temp_dir, workspace};
use std::fs;
use std::process::Command;

/// Checks a configuration with these further lines, in a directory that has these files.
fn check(lines: &str, files: &[(&str, &str)]) -> Run {
    let dir = temp_dir();
    fs::write(dir.path().join("zoo.cfg"), format!("dataDir=/d\nclientPort=2181\n{lines}")).unwrap();
    fs::write(dir.path().join("client.cfg"), "").unwrap();
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }

    let arguments = ["migrate", "--config", "zoo.cfg", "--client-configuration", "client.cfg"];
    run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).args(arguments).current_dir(dir.path()))
}

#[test]
fn a_check_of_a_file_names_what_stays_behind() {
    let report = check("autopurge.purgeInterval=0", &[]).expect_success();
    for part in ["set autopurge.purgeInterval=1", "removing version-2", "were not checked"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[test]
fn a_flag_that_the_server_would_skip_fails_the_check() {
    let found = check("", &[("environment", "JAVA_OPTS=-Dzookeeper.sessionRequireClientSASLAuth=$(cat x)")]);
    found.expect_exit(1);
    assert!(found.out.contains("environment:1: zookeeper.sessionRequireClientSASLAuth"), "{found:#?}");
}

#[test]
fn flags_that_cannot_be_read_fail_the_check() {
    for (script, cause) in [
        ("# \u{fffd}", "environment: cannot be read"),
        ("JAVA_OPTS=\"-Xmx1g $UNSET_FLAGS\"", "is not set"),
        ("JAVA_OPTS=-Xmx1g\u{a0}-Djute.maxbuffer=4000000", "U+00A0"),
        (
            "JAVA_OPTS=-Dzookeeper.enforce.auth.enabled=true; JVMFLAGS=-Dzookeeper.enforce.auth.enabled=false",
            "has another value",
        ),
        ("ZOOMAIN='-Dzookeeper.skipACL=yes Main'", "is not taken from this file"),
        ("JAVA_OPTS=$(cat flags)", "are not read"),
        ("eval \"$(cat flags)\"", "are ignored"),
        (". $ZOOCFGDIR/gone", "does not exist"),
    ] {
        let found = check("", &[("environment", script)]);
        found.expect_exit(1);
        assert!(found.out.contains(cause), "{found:#?}");
    }
}

#[test]
fn tls_keys_in_another_case_do_not_lead_to_plaintext() {
    for text in [
        "ZOOKEEPER.CLIENT.SECURE=TRUE",
        "zookeeper.client.secure=false\nzookeeper.client.Secure=true",
        "Zookeeper.SSL.trustStore.location=/t",
    ] {
        check("", &[("client.cfg", text)]).expect_message(2, "keys are case-sensitive");
    }
}

#[test]
fn white_space_in_a_password_file_is_named() {
    let client = format!(
        "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location={}\nzookeeper.ssl.trustStore.passwordPath=password",
        workspace().join("net/tests/keystores/trust.jks").display()
    );
    let found = check("", &[("client.cfg", &client), ("password", "secret \n")]);
    found.expect_message(2, "is incorrect; remove the spaces");
}

#[test]
fn an_empty_dynamic_file_is_named() {
    let dir = temp_dir();
    let path = dir.path().join("members");
    fs::write(&path, "").unwrap();

    let settings = ["standaloneEnabled=false".to_owned(), format!("dynamicConfigFile={}", path.display())];
    let error = config::load(None, &settings, &Defaults { cores: 1 }).unwrap_err().to_string();
    assert!(error.contains("members\" lists no participant"), "{error}");
}
