//! The storage engine: the transaction log, the snapshots, and the znode tree that transactions build.
//!
//! The path of a write: its transaction is encoded once, into the open batch ([`txnlog::GroupCommit`]). The batch is
//! sealed and written with one disk write ([`txnlog::Log`]). Only when that write is durable may this member
//! acknowledge the transaction. Committed transactions are applied to the [`tree::Tree`]. A restart loads the
//! newest valid snapshot and replays the log after it ([`history::restore`]).
//!
//! **Invariants**: a record counts as durable only when it and every record before it are durable; a failed
//! write or sync is final; unsafe code lives in [`disk`] and `chunk` only.
//!
//! **Not here**: sockets, client connections, peers, and permission checks.

pub mod coverage;
pub mod error;
pub mod histogram;
pub mod mutation;
#[doc(hidden)]
pub mod yielding;

mod chunk;
mod compressor;
mod deprecated;
pub mod disk;
#[doc(hidden)]
pub mod slots;
pub mod txnlog;

pub mod tree;

pub mod snapshot;

pub mod history;

pub use error::{Corruption, StorageError};
pub use tree::Tree;

/// The former name of [`Corruption`].
pub use error::Corruption as Damage;
