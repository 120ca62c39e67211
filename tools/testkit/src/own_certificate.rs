//! TLS with one certificate for this machine, which servers and clients show and trust.
//!
//! **Invariant**: it is valid whatever the clock of the machine says.

use std::path::{Path, PathBuf};

/// Writes the certificate into the directory. Returns the settings of a server with a port for TLS, and the settings
/// file of its clients.
pub fn certify(dir: &Path) -> (Vec<String>, PathBuf) {
    let names = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(names).expect("valid names");
    let [both, file] = ["both.pem", "client.cfg"].map(|name| dir.join(name));
    std::fs::write(&both, signing_key.serialize_pem() + &cert.pem()).expect("the directory is writable");
    let stores = ["keyStore", "trustStore"].map(|store| format!("ssl.{store}.location={}", both.display()));
    let client = format!("zookeeper.client.secure=true\nzookeeper.{}\nzookeeper.{}\n", stores[0], stores[1]);
    std::fs::write(&file, client).expect("the directory is writable");
    let port = ["secureClientPort=0", "secureClientPortAddress=127.0.0.1"].map(str::to_owned);
    (port.into_iter().chain(stores).collect(), file)
}
