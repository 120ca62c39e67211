//! Returns free heap memory to the kernel after the tree has shrunk.
//!
//! The tree unmaps its own chunks, but its index and its long values come from the allocator, which keeps what is freed. Trimming
//! can take tens of milliseconds, so another thread does it.

use crate::process::state::ServerState;
use crate::process::state::background::Background;
use corral_engine::disk::aligned::release_free_memory;
use std::sync::Arc;

/// A tree that has shrunk by fewer bytes than this is not worth a trim.
const SHRUNK_MIN: u64 = 4 << 20;

pub(super) struct HeapTrimmer {
    shared: Arc<ServerState>,
    thread: Background<(), ()>,
    /// The largest size of the tree since the last trim.
    peak_bytes: u64,
}

impl HeapTrimmer {
    pub(super) fn start(shared: &Arc<ServerState>) -> Result<HeapTrimmer, String> {
        let thread = Background::start(shared, "heap-trim", |(), _| release_free_memory())?;
        Ok(HeapTrimmer { shared: shared.clone(), thread, peak_bytes: 0 })
    }

    /// Begins a trim if the tree has lost half of its size since the last one.
    pub(super) fn step(&mut self) {
        let bytes = self.shared.exchange.tree.read().snapshot_bytes();
        self.peak_bytes = self.peak_bytes.max(bytes);
        self.thread.result();
        if self.peak_bytes - bytes >= bytes.max(SHRUNK_MIN) && self.thread.begin(()) {
            self.peak_bytes = bytes;
        }
    }
}
