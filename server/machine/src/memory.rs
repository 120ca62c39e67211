//! The memory budget of a server: how its limit is divided, and what its cores have charged to it.
//!
//! Replication, the caches and the process itself get fixed fractions of the limit, up to the size beyond which they
//! gain nothing. Each [`Account`] of the clients, and their connections, get a twentieth and a quarter of what the tree
//! leaves unused. The rest is for the tree.
//!
//! **Invariant**: all shares together do not exceed the limit, whatever the size of the tree up to its capacity.
//!
//! **Not here**: what happens at a bound ([`crate::clients::worker`], [`crate::requests::sequencer`]), and finding the
//! limit (`corral_server::process`).

use crate::budget::Bounds;
use corral_engine::tree::memory::SESSION_BYTES;
use crossbeam::utils::CachePadded;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The limit of a server that has none.
const UNLIMITED: usize = 1 << 50;
/// With this limit, every buffer has its full size.
const AMPLE: usize = 4 << 30;
/// The program, its threads and its statistics.
const PROCESS_BYTES: usize = 24 << 20;
/// The most that is set aside for one kind of memory of the clients, and the most that their buffers ever get.
const CLIENTS_BYTES_MAX: usize = 256 << 20;
/// The reserve for locks is this fraction of the tree's capacity.
pub(crate) const RESERVE_FRACTION: usize = 64;

/// A kind of memory that clients can make grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    /// Requests, replies and events, including those in the kernel's send buffers.
    Buffers,
    /// What clients have sent and the server does not read yet, mostly in the kernel's receive buffers.
    Unread,
    Watches,
}

impl Account {
    pub const ALL: [Account; 3] = [Account::Buffers, Account::Unread, Account::Watches];

    /// Its name in the metric.
    pub const fn name(self) -> &'static str {
        match self {
            Account::Buffers => "client_buffers",
            Account::Unread => "unread_requests",
            Account::Watches => "watches",
        }
    }
}

/// The division of a limit at one moment. All sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    pub limit: usize,
    /// See [`corral_engine::Tree::memory`].
    pub tree: usize,
    /// What the process was last measured to take beside its tree.
    pub overhead: usize,
}

impl Shares {
    pub const fn of(limit: usize) -> Shares {
        Shares { limit, tree: 0, overhead: 0 }
    }

    pub fn is_limited(self) -> bool {
        self.limit < UNLIMITED
    }

    /// The size of a minor buffer that has `bytes` if memory is ample.
    pub fn scaled(self, bytes: usize) -> usize {
        bytes * self.limit.min(AMPLE) / AMPLE
    }

    /// Narrows the bounds of replication, but leaves room for several requests of `request_max` bytes.
    pub fn bounds(self, full: Bounds, request_max: usize) -> Bounds {
        let learner = (self.limit / 8).max(8 * request_max);
        Bounds {
            learner: full.learner.min(learner),
            backlog: full.backlog.min(learner / 2),
            recent_txns: full.recent_txns.min(self.limit / 64),
            ..full
        }
    }

    pub fn name_cache(self) -> usize {
        (self.limit / 64).min(CLIENTS_BYTES_MAX)
    }

    /// What is set aside for each account, and for connections.
    fn guaranteed(self) -> usize {
        (self.limit / 20).min(CLIENTS_BYTES_MAX)
    }

    /// For fragmentation, page tables and the minor buffers.
    fn margin(self) -> usize {
        self.limit / 20
    }

    /// What is set aside for the process itself and for replication.
    pub fn fixed(self) -> usize {
        // The send queues and the log's backlog refer to the same memory.
        let bounds = self.bounds(Bounds::PRODUCTION, 0);
        let replication = bounds.learner + 2 * bounds.window() + bounds.recent_txns;
        PROCESS_BYTES.min(self.limit / 8) + self.margin() + replication
    }

    /// The share of the tree, without the reserve.
    fn tree_share(self) -> usize {
        let rest = self.limit - self.fixed() - self.name_cache() - 4 * self.guaranteed();
        rest - rest / RESERVE_FRACTION
    }

    /// The size of the tree at which the process would be about to be killed.
    pub fn tree_max(self) -> usize {
        (self.limit - self.limit / 16).saturating_sub(self.overhead)
    }

    /// The size up to which writes may grow the tree.
    pub fn tree_capacity(self) -> usize {
        self.tree_share().min(self.tree_max().saturating_sub(self.limit / 32))
    }

    /// The memory that the process was last measured not to need.
    fn free(self) -> usize {
        self.tree_max().saturating_sub(self.tree)
    }

    fn for_clients(self) -> usize {
        self.guaranteed() + self.tree_share().saturating_sub(self.tree) / 4
    }

    pub fn account(self, account: Account) -> usize {
        if account == Account::Buffers { self.for_clients().min(CLIENTS_BYTES_MAX) } else { self.for_clients() }
    }

    /// The use of an account above which connections are closed. Up to that, it may take memory that is free: for a
    /// burst of events, and for the watches that were granted while the tree was smaller.
    pub(crate) fn ceiling(self, account: Account) -> usize {
        match account {
            Account::Buffers => (self.account(account) + self.free() / 2).min(CLIENTS_BYTES_MAX),
            Account::Watches if self.free() > 0 => Shares { tree: 0, ..self }.account(account),
            Account::Watches | Account::Unread => self.account(account),
        }
    }

    /// What all connections may take while they are idle. They may also use the margin.
    pub fn connections(self) -> usize {
        self.for_clients() + self.margin()
    }

    /// Returns true if there is memory for another session beside these.
    pub(crate) fn admits_session(self, sessions: usize) -> bool {
        self.tree < self.tree_capacity() || sessions * SESSION_BYTES < self.guaranteed().max(1 << 20)
    }

    /// The most memory for the one reply that does not count against [`Account::Buffers`].
    pub(crate) fn oversized(self) -> usize {
        let buffers = self.account(Account::Buffers);
        self.free().saturating_sub(buffers).max(buffers).max(4 << 20)
    }
}

/// The budget that all threads of a server share.
#[derive(Debug)]
pub struct MemoryBudget {
    limit: AtomicUsize,
    tree: AtomicUsize,
    overhead: AtomicUsize,
    charged: CachePadded<[AtomicUsize; Account::ALL.len()]>,
    queue: Mutex<Queue>,
}

/// The numbers of all [`Ticket`]s.
#[derive(Debug, Default)]
struct Queue {
    numbers: BTreeSet<u64>,
    exempt: Option<u64>,
    /// Whether the newest ticket is next, and whether the one that was last exempt was taken that way.
    is_reversed: bool,
    was_reversed: bool,
}

impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget {
            limit: AtomicUsize::new(UNLIMITED),
            tree: AtomicUsize::new(0),
            overhead: AtomicUsize::new(0),
            charged: CachePadded::default(),
            queue: Mutex::default(),
        }
    }
}

impl MemoryBudget {
    #[inline]
    pub fn shares(&self) -> Shares {
        Shares { limit: self.limit.load(Relaxed), tree: self.tree.load(Relaxed), overhead: self.overhead.load(Relaxed) }
    }

    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Relaxed);
    }

    pub fn set_overhead(&self, bytes: usize) {
        self.overhead.store(bytes, Relaxed);
    }

    /// Records the size of the tree. Small changes are ignored, so that the cores keep their cache line.
    pub fn set_tree(&self, bytes: usize) {
        let Shares { limit, tree, .. } = self.shares();
        if bytes.abs_diff(tree) > limit >> 12 {
            self.tree.store(bytes, Relaxed);
        }
    }

    #[inline]
    pub fn charged(&self, account: Account) -> usize {
        self.charged[account as usize].load(Relaxed)
    }

    /// Replaces one core's charge to an account.
    pub(crate) fn recharge(&self, account: Account, before: usize, after: usize) {
        self.charged[account as usize].fetch_add(after.wrapping_sub(before), Relaxed);
    }
}

/// A place in the queue of the connections of all cores that wait for memory, until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    budget: Arc<MemoryBudget>,
    number: u64,
}

impl Ticket {
    pub(crate) fn take(budget: &Arc<MemoryBudget>) -> Ticket {
        let mut queue = budget.queue.lock();
        let number = queue.numbers.last().map_or(0, |last| last + 1);
        queue.numbers.insert(number);
        Ticket { budget: budget.clone(), number }
    }

    /// Takes the exemption if it is free and this ticket is next, which is usually the oldest. After that has
    /// stalled, the newest gets one chance: the clients that queued up together may all stall, each for seconds.
    pub(crate) fn take_exemption(&self) -> bool {
        let mut queue = self.budget.queue.lock();
        let next = if queue.is_reversed { queue.numbers.last() } else { queue.numbers.first() };
        let is_next = queue.exempt.is_none() && next == Some(&self.number);
        if is_next {
            (queue.exempt, queue.was_reversed) = (Some(self.number), std::mem::take(&mut queue.is_reversed));
        }
        is_next
    }

    pub(crate) fn record_stall(&self) {
        let mut queue = self.budget.queue.lock();
        queue.is_reversed = !queue.was_reversed;
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.budget.queue.lock().numbers.len() == 1
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queue = self.budget.queue.lock();
        queue.numbers.remove(&self.number);
        queue.exempt.take_if(|exempt| *exempt == self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_capacity_of_the_tree() {
        let mib = [256, 512, 2048, 8192].map(|mib| Shares::of(mib << 20).tree_capacity() >> 20);
        assert!(mib[1] >= 256 && mib[3] >= 6144, "{mib:?}");

        let row = format!("| The tree's capacity | {} MiB |", mib.map(|mib| mib.to_string()).join(" MiB | "));
        assert!(include_str!("../../../docs/reference/limits.md").contains(&row), "{row}");
    }

    #[test]
    fn the_tree_gets_less_if_the_process_takes_more_than_its_shares() {
        let shares = Shares { overhead: 400 << 20, ..Shares::of(512 << 20) };
        assert_eq!(shares.tree_capacity(), 64 << 20);
    }
}
