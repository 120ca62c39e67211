//! Logins with SASL for tests: a JAAS file with users, and clients that log in.

use crate::WAIT_MAX;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_net::sasl::{Initiators, Jaas, Names};
use corral_net::{ClientLogin, ClientSecurity};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
pub const PROVIDER: &str = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// Writes `jaas.conf` with these sections.
pub fn write_jaas(dir: &Path, sections: &str) -> PathBuf {
    let path = dir.join("jaas.conf");
    std::fs::write(&path, sections).expect("the directory is writable");
    path
}

/// The sections of a server and of a Java client for the user `bob` with the password `bobsecret`.
pub fn bobs_sections() -> String {
    format!(
        "Server {{ {DIGEST} required user_bob=\"bobsecret\" user_root=\"rootsecret\"; }};\n\
         Client {{ {DIGEST} required username=\"bob\" password=\"bobsecret\"; }};\n"
    )
}

/// Opens a session and logs in.
pub fn log_in(server: SocketAddr, user: &str, password: &str) -> Result<BlockingClient, ClientError> {
    let text = format!("Client {{ {DIGEST} required username=\"{user}\" password=\"{password}\"; }};");
    let jaas = Jaas::parse(Path::new("jaas.conf"), &text, &|_| None).expect("a valid file");
    let initiators = Initiators::new(jaas.needs("Client").expect("it is there"), Names::CLIENTS).expect("a user");
    let login = Some(Arc::new(ClientLogin { initiators, server: String::new() }));
    let endpoint = ClientSecurity { tls: None, login }.endpoint(server, "localhost").expect("without TLS");
    BlockingClient::connect(endpoint, Session::new(WAIT_MAX), WAIT_MAX)
}
