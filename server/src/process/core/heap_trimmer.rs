//! Evicts unused cached names, and returns free heap memory to the kernel after that cache or the tree has shrunk.
//!
//! The tree unmaps its own chunks, but its index and its long values come from the allocator, which keeps what is
//! freed. Trimming can take tens of milliseconds, so another thread does it.

use crate::process::state::ServerState;
use crate::process::state::background::Background;
use corral_engine::disk::aligned::release_free_memory;
use std::sync::Arc;
use std::time::Duration;

/// A table that has shrunk by fewer bytes than this is not worth a trim.
const SHRUNK_MIN: u64 = 4 << 20;
/// The minimum time between two steps of the name cache's sweep, however short `tickTime` is.
const SWEEP_INTERVAL: Duration = Duration::from_millis(900);

pub(super) struct HeapTrimmer {
    shared: Arc<ServerState>,
    thread: Background<(), ()>,
    tree: Peak,
    name_cache: Peak,
    next_sweep: Duration,
}

impl HeapTrimmer {
    pub(super) fn start(shared: &Arc<ServerState>) -> Result<HeapTrimmer, String> {
        let thread = Background::start(shared, "heap-trim", |(), _| release_free_memory())?;
        Ok(HeapTrimmer {
            shared: shared.clone(),
            thread,
            tree: Peak(0),
            name_cache: Peak(0),
            next_sweep: Duration::ZERO,
        })
    }

    /// Begins a trim if the tree or its name cache has lost half of its size since the last one.
    pub(super) fn step(&mut self) {
        let tree = &self.shared.exchange.tree;
        let tree_bytes = tree.read().snapshot_bytes();
        let cache_bytes = tree.read().name_cache_bytes() as u64;

        let now = self.shared.uptime();
        if cache_bytes > 0 && now >= self.next_sweep {
            self.next_sweep = now + SWEEP_INTERVAL;
            tree.write().sweep_name_cache();
        }

        let has_tree_shrunk = self.tree.observe(tree_bytes);
        let has_cache_shrunk = self.name_cache.observe(cache_bytes);
        self.thread.result();
        if (has_tree_shrunk || has_cache_shrunk) && self.thread.begin(()) {
            self.tree = Peak(tree_bytes);
            self.name_cache = Peak(cache_bytes);
        }
    }
}

/// The largest size of a table since the last trim, in bytes.
struct Peak(u64);

impl Peak {
    /// Records the current size. Returns true if the table has shrunk enough for a trim.
    fn observe(&mut self, bytes: u64) -> bool {
        self.0 = self.0.max(bytes);
        self.0 - bytes >= bytes.max(SHRUNK_MIN)
    }
}
