//! The deterministic core of the server. It decides everything about a request, from the client's frame to the reply,
//! and production runs the same code as the simulator.
//!
//! **Invariant**: nothing here reads a clock, starts a thread, opens a socket or uses `std::fs`. The caller passes in
//! the time and the streams, and files are accessed through the engine. This crate's `.clippy.toml` enforces that.
//!
//! Each module imports only from those listed above it:
//! - [`coverage`], `sync`: the hooks of the simulator and of the model checker;
//! - [`options`], [`budget`], [`memory`]: the settings, the bounds of queues, and the division of the memory limit;
//! - [`stages`], [`traffic`]: the timing of writes, and the attribution of requests to clients and paths;
//! - [`streaming`]: the snapshots and log ranges that a leader sends to a learner;
//! - [`tree_transfer`]: the choice between the two formats of such a snapshot;
//! - [`requests`]: the processing of one request: validation, access control, sessions, transactions, replies;
//! - [`clients`]: client connections, the order of their requests, and their watches;
//! - [`replica`]: one member of the ensemble: it votes, orders, logs, applies and replies;
//! - [`status`]: what a member reports about itself;
//! - [`event_loop`]: the order in which a core does all of this in one iteration of its loop.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests use real sockets and files")
)]

pub mod budget;
pub mod clients;
pub mod coverage;
pub mod event_loop;
pub mod memory;
pub mod options;
pub mod replica;
pub mod requests;
pub mod stages;
pub mod status;
pub mod streaming;
mod sync;
pub mod traffic;
pub mod tree_transfer;
