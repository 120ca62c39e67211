//! A coordination server that is wire-compatible with Apache ZooKeeper.
//!
//! The API of this crate is [`process::embedded`], which runs a server inside another program, and [`config`], which
//! reads `zoo.cfg` into [`options`]. The other modules are public only for the simulator, the tools and the tests. They
//! are hidden from this documentation, and may change in any release.
//!
//! # Example
//!
//! Start a standalone server on a free loopback port, open a session, and stop the server:
//!
//! ```
//! use corral_net::client::{BlockingClient, Session};
//! use corral_proto::{Request, request::PathWatch, response::Response};
//! use corral_server::process::embedded::{Embedded, EmbeddedOptions};
//! use std::time::Duration;
//!
//! let dir = tempfile::tempdir()?;
//! let settings = vec!["preAllocSize=1024".to_owned()];
//! let server = Embedded::start(&EmbeddedOptions { dir: dir.path().to_owned(), settings })?;
//!
//! // Any ZooKeeper client can connect to this address.
//! let timeout = Duration::from_secs(20);
//! let mut client = BlockingClient::connect(server.address(), Session::new(timeout), timeout)?;
//! let reply = client.request(&Request::GetData(PathWatch { path: "/", watch: false }))?;
//! assert!(matches!(reply, Response::Data(..)));
//!
//! server.stop()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! Each module imports only from those listed above it:
//! - `cgroup`: the memory limit of the container or service, from the kernel's files;
//! - `settings`, `membership_store`: the syntax of configuration files, and the members that are stored with the data;
//! - [`options`], [`config`]: the configuration;
//! - `transfer`: the snapshots and log ranges that a leader sends to a learner; the protocol itself is in
//!   [`corral_zab`];
//! - `traffic`: the attribution of requests to clients and paths;
//! - `requests`: processing of one request: validation, access control, sessions, transactions, replies;
//! - `clients`: client connections, the order of their requests, and their watches;
//! - `replica`: one member of the ensemble: it votes, orders, logs, applies and replies;
//! - `admin`: metrics, four-letter words and the admin server's pages;
//! - `machine`: the order in which a core does all of this in one event-loop iteration;
//! - `progress`, `conversion`: the import and export of Apache ZooKeeper's data, with progress messages;
//! - `os`, `cli`: wrappers around the operating system, and the command-line support of all programs;
//! - `auth`, `storage`: loading certificates and logins, and opening the data directories;
//! - [`process`]: threads, sockets and startup;
//! - `container`: the container image's entry point and health checks.
//!
//! All modules from `settings` to `machine` are free of clocks, sockets and threads, and access files only through the
//! engine. The clippy configuration enforces this.

#[doc(hidden)]
pub mod budget;
#[doc(hidden)]
pub mod cgroup;
#[doc(hidden)]
pub mod coverage;
#[doc(hidden)]
pub mod mutation;
mod sync;

mod settings;

#[doc(hidden)]
pub mod membership_store;

pub mod config;
pub mod options;

#[doc(hidden)]
pub mod transfer;

/// The former paths of [`corral_zab`] and `transfer`.
#[doc(hidden)]
pub mod consensus {
    pub use crate::transfer;
    pub use corral_zab::*;
}

#[doc(hidden)]
pub mod traffic;

#[doc(hidden)]
pub mod requests;

#[doc(hidden)]
pub mod clients;

#[doc(hidden)]
pub mod replica;

#[doc(hidden)]
pub mod stages;

#[doc(hidden)]
pub mod admin;

#[doc(hidden)]
pub mod machine;

mod progress;

#[doc(hidden)]
pub mod conversion;

#[doc(hidden)]
pub mod os;

#[doc(hidden)]
pub mod cli;

#[doc(hidden)]
pub mod auth;

#[doc(hidden)]
pub mod storage;

pub mod process;

#[doc(hidden)]
pub mod container;
