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
//! Requests are handled by the deterministic core, [`corral_machine`]. This crate connects it to the world. Each module
//! imports only from those listed above it:
//! - `cgroup`: the memory limit of the container or service, from the kernel's files;
//! - `settings`, `membership_store`: the syntax of configuration files, and the members that are stored with the data;
//! - [`config`]: the configuration;
//! - `admin`: metrics, four-letter words and the admin server's pages;
//! - `progress`, `conversion`: the import and export of Apache ZooKeeper's data, with progress messages;
//! - `os`, `cli`: wrappers around the operating system, and the command-line support of all programs;
//! - `auth`, `storage`: loading certificates and logins, and opening the data directories;
//! - [`process`]: threads, sockets and startup;
//! - `container`: the container image's entry point and health checks.

pub use corral_machine::options;

// Only other people's programs use these paths.
#[doc(hidden)]
pub use corral_machine::{
    budget, clients, coverage, event_loop as machine, mutation, replica, requests, stages, streaming as transfer,
    traffic,
};

#[doc(hidden)]
pub mod cgroup;

mod settings;

#[doc(hidden)]
pub mod membership_store;

pub mod config;

#[doc(hidden)]
pub mod admin;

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
