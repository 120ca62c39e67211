//! Keeps the memory budget in step with the limit and with what the process really takes, evicts unused cached names,
//! and returns free heap memory to the kernel.
//!
//! The tree unmaps its own chunks, but buffers, the index and long values come from the allocator, which keeps what is
//! freed. Trimming can take tens of milliseconds, so another thread does it, and not while clients keep it busy.

use crate::config::HostConfig;
use crate::process::state::ServerState;
use crate::process::state::background::Background;
use corral_engine::disk::aligned::release_free_memory;
use corral_engine::proc;
use corral_machine::memory::{Account, MemoryBudget};
use std::sync::Arc;
use std::time::Duration;

/// A table that has shrunk by fewer bytes than this is not worth a trim.
const SHRUNK_MIN: usize = 4 << 20;
/// The same for other memory. It is trimmed this long after it has grown, or after the buffers were last this full.
const GROWN_MIN: usize = 16 << 20;
const TRIM_DELAY: Duration = Duration::from_secs(20);
/// The minimum time between two steps, however short `tickTime` is.
const INTERVAL: Duration = Duration::from_millis(900);
/// What the kernel takes for an idle connection.
const SOCKET_BYTES: usize = 3 << 10;

/// Gives the budget of a starting server its limit.
pub(crate) fn begin(budget: &MemoryBudget, host: &HostConfig) {
    budget.set_limit(host.memory_limit());
    // The overhead is measured only while the server serves.
    budget.set_overhead(budget.shares().fixed());

    let available = crate::cgroup::available_bytes() as usize;
    if budget.shares().limit > available {
        tracing::warn!("memory.limitMb exceeds the {} MiB that this server can get; lower it", available >> 20);
    }
}

pub(super) struct MemoryUpkeep {
    shared: Arc<ServerState>,
    /// Its job says whether the member serves.
    thread: Background<bool, ()>,
    next_step: Duration,
}

impl MemoryUpkeep {
    pub(super) fn start(shared: &Arc<ServerState>) -> Result<MemoryUpkeep, String> {
        let mut heap = Heap::default();
        let state = Arc::downgrade(shared);
        let thread = Background::start(shared, "heap-trim", move |is_serving, _| {
            if let Some(shared) = state.upgrade() {
                heap.step(&shared, is_serving);
            }
        })?;
        Ok(MemoryUpkeep { shared: shared.clone(), thread, next_step: Duration::ZERO })
    }

    pub(super) fn step(&mut self, is_serving: bool) {
        let now = self.shared.uptime();
        if now < self.next_step {
            return;
        }
        self.next_step = now + INTERVAL;

        let tree = &self.shared.exchange.tree;
        if tree.read().name_cache_bytes() > 0 {
            tree.write().sweep_name_cache();
        }
        self.thread.result();
        self.thread.begin(is_serving);
    }
}

#[derive(Default)]
struct Heap {
    /// The largest sizes of the tree, the name cache and the watches since the last trim.
    peaks: [usize; 3],
    /// The other resident memory after it.
    other: usize,
    trim_at: Option<Duration>,
}

impl Heap {
    fn step(&mut self, shared: &ServerState, is_serving: bool) {
        let budget = &shared.exchange.memory;
        budget.set_limit(shared.config.host.memory_limit());
        let limit = budget.shares().limit;

        let tree = shared.exchange.tree.read();
        tree.limit_name_cache(budget.shares().name_cache());
        let tables = [tree.memory(), tree.name_cache_bytes(), budget.charged(Account::Watches)];
        drop(tree);

        let mut resident = resident_bytes();
        let other = |resident: usize| resident.saturating_sub(tables.iter().sum());
        let now = shared.uptime();
        if budget.charged(Account::Buffers) >= GROWN_MIN
            || self.trim_at.is_none() && other(resident) >= self.other + GROWN_MIN
        {
            self.trim_at = Some(now + TRIM_DELAY);
        }

        let mut has_halved = false;
        for (peak, bytes) in self.peaks.iter_mut().zip(tables) {
            *peak = bytes.max(*peak);
            has_halved |= *peak - bytes >= bytes.max(SHRUNK_MIN);
        }
        let is_urgent = resident > limit / 8 * 7 && other(resident) > self.other + limit / 64;
        if has_halved || is_urgent || self.trim_at.is_some_and(|at| now >= at) {
            release_free_memory();
            resident = resident_bytes();
            *self = Heap { peaks: tables, other: other(resident), trim_at: None };
        }

        // A member that does not serve may be building another tree.
        if is_serving {
            budget.set_overhead(resident.saturating_sub(tables[0]) + SOCKET_BYTES * shared.open_conns() as usize);
        }
    }
}

fn resident_bytes() -> usize {
    proc::memory_bytes(std::process::id(), "RssAnon").unwrap_or(0) as usize
}
