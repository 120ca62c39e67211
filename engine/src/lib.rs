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
//!
//! # Example
//!
//! This logs a transaction, waits until it is durable, and then recovers the tree as a restart does.
//!
//! ```
//! use corral_engine::Tree;
//! use corral_engine::disk::{LogIo, WriteMode, device::Device, files};
//! use corral_engine::txnlog::{self, Log, LogOptions, Recovered};
//! use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
//! use std::sync::{Arc, mpsc};
//! use std::time::Duration;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let dir = tempfile::tempdir()?;
//! let options = LogOptions {
//!     files: files::real(),
//!     dir: dir.path().to_owned(),
//!     mode: WriteMode::choose(dir.path(), Some(LogIo::Pwrite), None, None)?,
//!     segment_bytes: 1 << 20,
//!     pipeline_depth: 1,
//!     group_commit_delay: Duration::ZERO,
//! };
//!
//! // A background thread preallocates segments, and calls `wake` when one is ready.
//! let (sender, segment_ready) = mpsc::channel();
//! let wake = Arc::new(move || {
//!     let _ = sender.send(());
//! });
//! let device = Device::open(&options.mode)?;
//! let mut log = Log::open(&options, device, &Recovered::empty(Zxid::ZERO), wake)?;
//!
//! let header = TxnHeader { session: SessionId(1), cxid: Xid(1), zxid: Zxid(1), time_ms: 0 };
//! let txn = Txn::SetData { path: "/", data: Some(b"hello"), version: 1 };
//! log.group.append(&TxnEntry { header, txn, digest: None }, Duration::ZERO);
//! log.flush_blocking(&segment_ready)?;
//! drop(log);
//!
//! let mut tree = Tree::new(0);
//! txnlog::recover(dir.path(), |record| {
//!     tree.apply(&record.entry, None);
//! })?;
//!
//! let root = tree.find("/").expect("every tree has a root");
//! assert_eq!(tree.data(root), Some(b"hello".as_slice()));
//! # Ok(())
//! # }
//! ```

pub mod coverage;
pub mod error;
pub mod histogram;
pub mod mutation;
pub mod proc;
pub mod shell;
pub mod yielding;

mod chunk;
mod compressor;
pub mod disk;
pub mod slots;
pub mod txnlog;

pub mod tree;

pub mod snapshot;

pub mod history;

pub use error::{Corruption, StorageError};
pub use tree::Tree;

/// A directory for a unit test. It is beside the build, because `/tmp` may be in memory, which has no direct I/O.
#[cfg(test)]
fn temp_dir() -> tempfile::TempDir {
    let program = std::env::current_exe().expect("/proc is mounted");
    let root = program.ancestors().nth(3).expect("a test program is in PROFILE/deps").join("tmp");
    std::fs::create_dir_all(&root).expect("the build directory is writable");
    tempfile::tempdir_in(root).expect("the build directory is writable")
}
