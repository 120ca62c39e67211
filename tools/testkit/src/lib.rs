//! Support for the tests of this workspace. It runs the programs that cargo has built and real ZooKeeper servers, on
//! real disks and networks.
//!
//! | To | Use |
//! |---|---|
//! | run servers | [`Server`], [`ensemble`], [`membership`], [`zookeeper`] |
//! | send requests | [`create`], [`get`], [`set`], [`raw`], [`keeper`], [`http`], [`browser`] |
//! | run the recipes of real clients | [`applications`] |
//! | write under faults, and check that nothing was lost | [`writers`], [`load`] |
//! | measure outages | [`availability`] |
//! | inject faults, as root | [`network`], [`image`], [`slow_disk`] |
//! | configure security | [`tls`], [`own_certificate`], [`sasl`], [`kdc`] |
//! | run the tools and the benchmark | [`output`], [`backups`], [`local_ensemble`], [`shell`], [`mod@bench`], [`disks`], [`stub`] |
//! | run other programs, and wait | [`external`], [`Process`], [`eventually`] |
//!
//! **Invariants**: no process, mount or namespace outlives its test, even after a panic. Tests share no address or
//! directory, whether they are threads or processes. A missing prerequisite fails the test.
//!
//! # Example
//!
//! A test starts a server, sends requests, and waits for a condition instead of sleeping. This one uses [`stub::Stub`],
//! which runs in the test's process. [`Server::start`] runs the real `corral-server`, which must have been built.
//!
//! ```
//! use corral_testkit::stub::Stub;
//! use corral_testkit::{connect, create, set, wait_until};
//!
//! let server = Stub::start(&[]);
//! let mut client = connect(&[server.address]);
//!
//! create(&mut client, "/config", b"old").unwrap();
//! set(&mut client, "/config", b"new").unwrap();
//! wait_until("the server has counted the update", || server.writes() == 1);
//! ```

#![expect(clippy::disallowed_methods, reason = "tests need clocks, threads and the environment")]

mod addresses;
mod client;
mod files;
mod polling;
mod process;
mod server;

pub mod applications;
pub mod availability;
pub mod backups;
pub mod bench;
pub mod browser;
pub mod crowd;
pub mod disks;
pub mod editors;
pub mod ensemble;
pub mod http;
pub mod identities;
pub mod image;
pub mod json_fields;
pub mod kdc;
pub mod keeper;
pub mod load;
pub mod local_ensemble;
pub mod local_sessions;
pub mod member_changes;
pub mod membership;
pub mod namespaces;
pub mod network;
pub mod operator;
pub mod output;
pub mod own_certificate;
pub mod pages;
pub mod pinned;
pub mod ports;
pub mod raw;
pub mod sandbox;
pub mod sasl;
pub mod sequences;
pub mod shell;
pub mod slow_disk;
pub mod sockets;
pub mod ssh_hosts;
pub mod stub;
pub mod subtrees;
pub mod suites;
pub mod tls;
pub mod volumes;
pub mod writers;
pub mod zookeeper;

pub use addresses::*;
pub use client::*;
pub use files::*;
pub use polling::*;
pub use process::*;
pub use server::*;
