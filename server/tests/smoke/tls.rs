//! A server serves clients over TLS.
//!
//! **Not here**: identities, refusals and renewals (`integration/tls.rs`).

use corral_net::Endpoint;
use corral_net::client::four_letter_word;
use corral_testkit::tls::{Ca, config, connect, options, settings, who_am_i};
use corral_testkit::{Server, WAIT_MAX, create, get, temp_dir};
use std::process::{Command, Stdio};

#[test]
fn one_port_may_serve_clients_with_tls_and_without() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let own = ca.issue("server");
    let trusted = ca.path.display();
    let own = [
        "client.portUnification=true".to_owned(),
        format!("ssl.keyStore.location={}", own.display()),
        format!("ssl.trustStore.location={trusted}"),
        "ssl.clientAuth=want".to_owned(),
    ];
    let server = Server::start(&dir.path().join("data"), &own.each_ref().map(String::as_str));
    assert_eq!(server.secure, Some(server.address));
    create(&mut server.client(), "/plain", b"").unwrap();
    // `want` lets clients without a certificate in.
    let config = config(&options(None, &ca.path));
    let mut secure = connect(server.address, &config).unwrap();
    assert_eq!(get(&mut secure, "/plain"), Some(vec![]));
    assert_eq!(who_am_i(&mut secure).len(), 1);
    let endpoint = Endpoint::with_tls(server.address, "localhost", &config).unwrap();
    for answer in [four_letter_word(server.address, "ruok", WAIT_MAX), four_letter_word(endpoint, "ruok", WAIT_MAX)] {
        assert_eq!(answer.unwrap(), "imok");
    }
}

#[test]
fn a_server_may_have_no_port_without_tls() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let path = dir.path().join("zoo.cfg");
    let data = dir.path().join("data");
    let settings = settings(&ca.issue("server"), &ca.path).join("\n");
    let text = format!("dataDir={}\nadmin.enableServer=false\n{settings}\n", data.display());
    std::fs::write(&path, text).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-server"));
    command.arg("--config").arg(&path).stdin(Stdio::null()).stdout(Stdio::piped());
    let server = Server::run(command);
    assert_eq!(server.secure, Some(server.address));
    let mut client = connect(server.address, &config(&options(Some(&ca.issue("bob")), &ca.path))).unwrap();
    create(&mut client, "/a", b"").unwrap();
}
