//! `corral-tool migrate` over TLS, with a server of ours.

use crate::common;
use corral_server::process::embedded::EmbeddedOptions;
use corral_testkit::output::run;
use corral_testkit::own_certificate::certify;
use corral_testkit::ports::Ports;
use corral_testkit::temp_dir;
use std::process::Command;

#[test]
fn a_server_is_checked_over_tls() {
    let dir = temp_dir();
    let (settings, client) = certify(dir.path());
    let server = common::embedded(EmbeddedOptions { dir: dir.path().join("server"), settings });
    let address = server.secure_address().unwrap().to_string();
    // Nobody listens at this port, so there is no admin server.
    let ports = Ports::reserve();
    let closed = ports.first.to_string();
    let check = ["migrate", "--check", &address, "--admin-port", &closed, "--json", "--client-configuration"];
    let migrate = |file: &str| run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).args(check).arg(file));
    let found = migrate(client.to_str().unwrap());
    let report: serde_json::Value = serde_json::from_str(&found.out).unwrap_or_else(|_| panic!("{found:#?}"));
    let seen = &report["servers"][0];
    assert_eq!((&seen["mode"], seen["nodes"].as_u64() > Some(0)), (&"standalone".into(), true), "{report:#}");
    assert!(!found.out.contains("does not serve"), "{report:#}");
    let missing = migrate("missing.cfg");
    assert_eq!(
        missing.expect_exit(2),
        "corral-tool: missing.cfg: cannot be read: No such file or directory (os error 2)\n"
    );
    server.stop().unwrap();
}
