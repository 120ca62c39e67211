//! Extents of a log: ranges of batches that follow each other, and single broken batches. [`super::analysis`]
//! divides a log into extents before it decides which parts to trust.
//!
//! **Not here**: which extents belong to the valid log ([`super::analysis`]).

use corral_engine::txnlog::Position;
use corral_engine::txnlog::chain::BatchRef;
use corral_proto::Zxid;

/// A range of batches without a gap, or one batch with broken records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The position of its first batch.
    pub at: Position,
    /// The batch before the extent, as its first batch names it.
    pub prev: BatchRef,
    /// Its last batch, as a following batch would name it.
    pub end: BatchRef,
    pub segments: Vec<u32>,
    pub first: Zxid,
    pub last: Zxid,
    /// The last transaction before it, which may be unreadable.
    pub prev_last: Zxid,
    pub batches: u64,
    /// Number of transactions that can be read.
    pub records: u64,
    /// What is wrong, if the extent is a broken batch.
    pub broken: Option<Broken>,
    /// The highest position that one of its batches names as durable.
    pub(super) max_durable: Position,
    /// A later segment also continues after `prev`: a restarted server had found the end of the log there. So
    /// this extent was written too late and is not history.
    pub(super) late: bool,
}

/// A fault in a batch whose header is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The offset of the fault in the segment, in bytes.
    pub offset: u64,
    pub why: String,
    /// Number of transactions that the batch held.
    pub count: u64,
    /// The checksums are right, so this is not a torn write.
    pub(super) as_written: bool,
}
