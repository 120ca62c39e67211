//! The server: consensus, request processing, the threads that run them, and the interface to operators.
//!
//! The modules from the bottom up. Each uses only modules listed above it:
//! - [`consensus`]: elections, commits (ZAB), and the transfer of whole histories to learners;
//! - [`requests`]: processing of one request: checks, access control, sessions, txns, replies;
//! - [`clients`]: client connections, the order of their requests, and their watches;
//! - [`replica`]: one member of the ensemble: it votes, orders, logs, applies and replies;
//! - [`config`], [`admin`]: the configuration, and the four-letter words;
//! - [`machine`]: the order in which a core does all of this;
//! - [`process`]: threads, sockets, directories, startup.
//!
//! All modules except `process` are free of clocks, sockets and threads, and access files only through the
//! engine. The clippy configuration enforces this.

pub mod budget;
pub mod coverage;
pub mod mutation;
mod sync;

pub mod consensus;

pub mod requests;

pub mod clients;

pub mod replica;

pub mod stages;

pub mod config;

pub mod admin;

pub mod machine;

pub mod process;
