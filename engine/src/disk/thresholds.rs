//! The sizes from which the work on snapshot files takes another path. A simulation lowers them, so that its small
//! trees reach those paths.
//!
//! **Invariant**: no threshold changes the tree that a file holds.

/// Sizes in bytes. See [`super::files::Files::thresholds`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// A smaller snapshot is not recycled, because it is freed without a stall.
    pub recycled_bytes_min: u64,
    /// A smaller snapshot is read without threads.
    pub threaded_bytes_min: u64,
    /// The payload of a block in a snapshot that is being received.
    pub received_block_bytes: usize,
    /// The queue of such blocks is full when it holds more than this. It must take at least one block.
    pub received_queue_bytes: usize,
}

impl Thresholds {
    pub const PRODUCTION: Thresholds = Thresholds {
        recycled_bytes_min: 1 << 20,
        threaded_bytes_min: 256 << 10,
        received_block_bytes: 256 << 10,
        received_queue_bytes: 4 << 20,
    };
}
