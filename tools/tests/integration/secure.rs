//! `corral-tool migrate` over TLS, with a server of ours.

use crate::common::{self, corral_tool};
use corral_testkit::own_certificate::certify;
use corral_testkit::ports::Ports;
use corral_testkit::temp_dir;
use std::path::Path;

#[test]
fn a_server_is_checked_over_tls() {
    let dir = temp_dir();
    let (settings, client) = certify(dir.path());
    let server = common::embedded(&dir.path().join("server"), &Vec::from_iter(settings.iter().map(String::as_str)));
    let address = server.secure_address().unwrap().to_string();
    // Nobody listens at this port, so there is no admin server.
    let ports = Ports::reserve();
    let closed = ports.first.to_string();
    let check = ["migrate", "--check", &address, "--admin-port", &closed, "--json", "--client-configuration"];
    let found = corral_tool(&check, &[&client]);
    let report: serde_json::Value = serde_json::from_str(&found.out).unwrap_or_else(|_| panic!("{found:#?}"));
    let seen = &report["servers"][0];
    assert_eq!((&seen["mode"], seen["nodes"].as_u64() > Some(0)), (&"standalone".into(), true), "{report:#}");
    assert!(!found.out.contains("does not serve"), "{report:#}");
    let missing = corral_tool(&check, &[Path::new("missing.cfg")]);
    assert_eq!(
        missing.expect_exit(2),
        "corral-tool: missing.cfg: cannot be read: No such file or directory (os error 2)\n"
    );
    server.stop().unwrap();
}
