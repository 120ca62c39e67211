//! Runs a complete server inside another program, for example as an in-process ZooKeeper for its tests.
//!
//! The server listens on a free loopback port, so any ZooKeeper client can connect to it and tests can run in parallel.
//!
//! ```
//! use corral_net::client::{BlockingClient, Session};
//! use corral_proto::request::{PathWatch, SetDataRequest};
//! use corral_proto::{Request, response::Response};
//! use corral_server::process::embedded::{Embedded, EmbeddedOptions};
//! use std::time::Duration;
//!
//! let dir = tempfile::tempdir()?;
//! // Any key of zoo.cfg can be set. Small log segments (in KiB) make the start quick.
//! let settings = vec!["preAllocSize=1024".to_owned()];
//! let server = Embedded::start(&EmbeddedOptions { dir: dir.path().to_owned(), settings })?;
//!
//! let timeout = Duration::from_secs(20);
//! let mut client = BlockingClient::connect(server.address(), Session::new(timeout), timeout)?;
//! client.request(&Request::SetData(SetDataRequest { path: "/", data: Some(b"hello"), version: -1 }))?;
//! let reply = client.request(&Request::GetData(PathWatch { path: "/", watch: false }))?;
//! assert!(matches!(reply, Response::Data(Some(b"hello"), _)));
//!
//! server.stop()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use super::server::Server;
use super::start::start;
use crate::config;
use crate::os::host_defaults;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Options of an embedded server.
#[derive(Clone, Debug)]
pub struct EmbeddedOptions {
    /// The data directory, which also holds the log.
    pub dir: PathBuf,
    /// Settings as `key=value`. The defaults are a standalone server, a free loopback port, all four-letter
    /// words, no admin server, and no trial of the log's disk.
    pub settings: Vec<String>,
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
        let dir = options.dir.display();
        let mut settings = vec![
            format!("dataDir={dir}"),
            "clientPortAddress=127.0.0.1".to_owned(),
            "clientPort=0".to_owned(),
            "maxClientCnxns=0".to_owned(),
            "admin.enableServer=false".to_owned(),
            "4lw.commands.whitelist=*".to_owned(),
            "log.measure=false".to_owned(),
        ];
        settings.extend(options.settings.iter().cloned());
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

    /// Stops the server and waits until it has ended.
    ///
    /// # Errors
    /// The first failure since the start.
    pub fn stop(self) -> Result<(), String> {
        self.server.stop()
    }
}
