//! Runs a complete server inside another program, for example as an in-process ZooKeeper for its tests.
//!
//! The server listens on a free loopback port, so any ZooKeeper client can connect to it and tests can run in parallel.
//! The manual's page on test servers has an example.

#[cfg(doctest)]
#[doc = include_str!("../../../docs/test-servers.md")]
struct Manual;

use super::server::Server;
use super::start::start;
use crate::config;
use crate::os::host_defaults;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Options of an embedded server.
#[derive(Clone, Debug)]
pub struct EmbeddedOptions {
    /// The data directory, which also holds the log.
    pub dir: PathBuf,
    /// Settings as `key=value`. The defaults are a standalone server, a free loopback port, all four-letter
    /// words, no admin server, and no trial of the log's disk.
    pub settings: Vec<String>,
}

/// The defaults of [`EmbeddedOptions`] for data in `dir`, followed by `overrides`.
pub fn local_settings(dir: &Path, overrides: &[String]) -> Vec<String> {
    let defaults = [
        &format!("dataDir={}", dir.display()),
        "clientPortAddress=127.0.0.1",
        "clientPort=0",
        "maxClientCnxns=0",
        "admin.enableServer=false",
        "admin.serverPort=0",
        "metricsProvider.httpHost=127.0.0.1",
        "4lw.commands.whitelist=*",
        "log.measure=false",
    ];
    // This key is an error without its port.
    let mut keys = overrides.iter().filter_map(|setting| setting.split_once('='));
    let has_tls = keys.any(|(key, _)| key.trim() == "secureClientPort");
    let secure = has_tls.then_some("secureClientPortAddress=127.0.0.1");
    defaults.into_iter().chain(secure).map(str::to_owned).chain(overrides.iter().cloned()).collect()
}

/// A server in this process. Dropping it stops the server.
pub struct Embedded {
    server: Server,
}

impl Embedded {
    /// Starts a server on a free loopback port.
    ///
    /// # Errors
    /// One line: a setting is wrong, or the server cannot start.
    pub fn start(options: &EmbeddedOptions) -> Result<Embedded, String> {
        let settings = local_settings(&options.dir, &options.settings);
        let (config, _warnings) = config::load(None, &settings, &host_defaults()).map_err(|error| error.to_string())?;
        let (server, _banner) = start(config).map_err(|error| error.to_string())?;
        Ok(Embedded { server })
    }

    /// The address on which it serves clients.
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// The address on which it serves clients with TLS. `None` if there is none.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.server.secure_address()
    }

    /// The address of its admin server. `None` without `admin.enableServer=true`.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.server.admin_address()
    }

    /// Stops the server and waits until it has ended.
    ///
    /// # Errors
    /// The first failure since the start.
    pub fn stop(self) -> Result<(), String> {
        self.server.stop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_for_tls_is_on_loopback_too() {
        let overrides = ["secureClientPort = 0", "ssl.keyStore.location=/k", "ssl.clientAuth=none"].map(str::to_owned);
        let (config, _) = config::load(None, &local_settings(Path::new("/d"), &overrides), &host_defaults()).unwrap();
        assert_eq!(config.tls.unwrap().port, Some((Some("127.0.0.1".to_owned()), 0)));
    }
}
