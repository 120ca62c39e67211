//! The transaction log: segments that hold batches of records, written by group commit, read back at a restart.
//!
//! - [`mod@format`]: the bytes of a segment header, a batch and a record, and the checksums that tie them
//!   together.
//! - [`group`]: the open batch, and when it is sealed.
//! - [`RecordRun`]: consecutive records of a batch, as replication shares them.
//! - [`segment`]: the names of segment files, and how a file is reused or closed.
//! - [`allocator`]: preallocates the next segment before it is needed, from a thread of its own.
//! - [`segment_factory`]: creates, reuses and deletes segments in steps that are safe against a power loss between any
//!   two.
//! - [`log`]: writes batches to the disk in order, and says what is durable.
//! - [`SyncBarrier`]: syncs a log whose writes are not synced, before another file depends on it.
//! - [`full_segments`]: the segments that are only read, until they are not needed any more.
//! - [`sync_horizon`]: how far back a learner can be sent the log instead of a snapshot.
//! - [`reader`]: reads one segment back.
//! - `compacted`: the compressed form of a full segment.
//! - [`chain`]: finds the next batch, in the same segment or a later one.
//! - [`recovery`]: finds the end of the log, and distinguishes a torn tail from corruption.
//! - [`live_reader`]: reads transactions from a log that is in use.
//!
//! `engine/README.md` describes the format byte by byte, and what the log assumes of the disk.
//!
//! **Not here**: the contents of a record ([`corral_proto::txn`]); when a transaction may be acknowledged (the
//! replica).

pub mod allocator;
mod block_inference;
pub mod chain;
pub(crate) mod compacted;
pub mod format;
pub mod full_segments;
pub mod group;
pub mod live_reader;
pub mod log;
pub mod options;
mod preparation;
pub mod reader;
pub mod recovery;
mod run;
pub mod segment;
pub mod segment_factory;
mod sync_barrier;
pub mod sync_horizon;

pub use chain::LogRecord;
pub use format::Position;
pub use full_segments::DurablePart;
pub use group::{GroupCommit, SealedBatch};
pub use live_reader::{LiveLogReader, Stop};
pub use log::{Durable, Log, Released};
pub use options::LogOptions;
pub use recovery::{Recovered, recover, recover_after};
pub use run::RecordRun;
pub use sync_barrier::SyncBarrier;

/// The newest version of the log format, which only segments with large blocks have.
pub const NEWEST_FORMAT: u32 = format::LARGE_BLOCKS_VERSION;
