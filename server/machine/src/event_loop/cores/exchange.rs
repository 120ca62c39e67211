//! State shared by the cores of one server: the tree, and the queues between `core-0`, which runs the
//! replica, and the other cores.
//!
//! A core that queues something wakes the core that takes it. If `core-0` finds a queue of deliveries full, it sets a
//! flag ([`CoreExchange::apply_waits`]) and looks at the queue once more. The core that frees a slot later sees the
//! flag and sends a wake-up.
//!
//! Session activity and reconnects have an [`Inbox`] of their own, because they must get through while writes wait
//! ([`super::admission`]).
//!
//! **Invariants**: only `core-0` writes the tree, and it queues the results for every core before it releases
//! the lock; queues are bounded, and a full queue makes the sender wait. It never grows and never drops
//! anything.
//!
//! **Not here**: threads, wake-ups and clocks ([`Host`] provides them).

use super::host::Host;
use super::inbox::Inbox;
use super::reader_gate::ReaderGate;
use super::relay::{FIRST_FAN_OUT, Relay};
use crate::clients::delivery::Delivery;
use crate::clients::watch_filter::{Interest, WatchFilter};
use crate::memory::MemoryBudget;
use crate::sync::{ArrayQueue, AtomicBool, AtomicI64, Ordering, RwLock};
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_proto::Zxid;
use crossbeam::utils::CachePadded;
use std::sync::Arc;
use std::time::Duration;

/// The value of [`CoreExchange::delivered`] while deliveries are being queued.
const DELIVERING: i64 = -1;
/// Deliveries that may wait for one core.
const DELIVERIES: usize = 256;

/// The tree and the queues between the cores.
pub struct CoreExchange {
    pub(in crate::event_loop) host: Box<dyn Host>,
    /// Read by all cores, written by `core-0`.
    pub tree: CachePadded<RwLock<Tree>>,
    pub(super) reader_gate: CachePadded<ReaderGate>,
    /// The tree's last zxid when the newest deliveries were queued.
    delivered: CachePadded<AtomicI64>,
    /// The newest transaction in the on-disk log. The tree of a leader may be ahead of it.
    durable: CachePadded<AtomicI64>,
    /// The uptime in µs from which no core may serve, because `core-0` has not renewed the member's lease.
    lease_end: AtomicI64,
    /// Whether the member leads, so that it pays to prepare writes. No result depends on it.
    leads: AtomicBool,
    /// Whether the links carry so much that it may delay confirmations.
    has_busy_links: AtomicBool,
    /// The history that is being served began with a restore. It only lets the leader judge more handshakes.
    is_restored: AtomicBool,
    /// Writes and new sessions.
    pub(super) inbox: Inbox,
    /// Requests that write nothing: resumed sessions and session activity.
    pub(super) session_inbox: Inbox,
    /// Set while the replica waits for some core to take its deliveries.
    pub(super) apply_waits: AtomicBool,
    pub(super) queues: Vec<CoreQueues>,
    pub(super) relay: Relay,
    pub memory: Arc<MemoryBudget>,
    /// The paths that the cores watch. Without a filter, a core with watches gets all changes.
    pub(super) watch_filter: Option<Arc<WatchFilter>>,
}

/// The way from `core-0` to one core.
pub(super) struct CoreQueues {
    pub(super) deliveries: ArrayQueue<Delivery>,
    /// Whether this core's worker wants the changes of the tree.
    watching: AtomicBool,
    /// Whether it wants them regardless of the watch filter.
    unfiltered: AtomicBool,
}

impl CoreQueues {
    /// An interest may grow only under the tree's lock, or before the read that causes it is handed over.
    pub(super) fn set_interest(&self, interest: Interest) {
        self.watching.store(interest != Interest::None, Ordering::Relaxed);
        self.unfiltered.store(interest == Interest::All, Ordering::Relaxed);
    }

    pub(super) fn interest(&self) -> Interest {
        if !self.watching.load(Ordering::Relaxed) {
            return Interest::None;
        }
        if self.unfiltered.load(Ordering::Relaxed) { Interest::All } else { Interest::Watched }
    }
}

impl CoreExchange {
    pub fn new(host: Box<dyn Host>, tree: Tree, cores: usize, watch_filter: Option<WatchFilter>) -> CoreExchange {
        let of_core = || CoreQueues {
            deliveries: ArrayQueue::new(DELIVERIES),
            watching: AtomicBool::new(false),
            unfiltered: AtomicBool::new(false),
        };
        CoreExchange {
            host,
            durable: AtomicI64::new(tree.last_applied().0).into(),
            lease_end: AtomicI64::new(i64::MAX),
            leads: AtomicBool::new(false),
            has_busy_links: AtomicBool::new(false),
            is_restored: AtomicBool::new(false),
            tree: RwLock::new(tree).into(),
            reader_gate: CachePadded::default(),
            delivered: AtomicI64::new(DELIVERING).into(),
            memory: Arc::default(),
            inbox: Inbox::new(cores),
            session_inbox: Inbox::new(cores),
            apply_waits: AtomicBool::new(false),
            relay: Relay::new(cores),
            queues: (0..cores).map(|_| of_core()).collect(),
            watch_filter: watch_filter.map(Arc::new),
        }
    }

    pub fn cores(&self) -> usize {
        self.queues.len()
    }

    /// Returns true if the on-disk log has everything that the tree had applied up to `upto`. A zxid with
    /// counter 0 begins an epoch and is never logged, so it counts as durable.
    pub fn is_durable(&self, upto: Zxid) -> bool {
        upto.counter() == 0 || upto.0 <= self.durable.load(Ordering::SeqCst)
    }

    pub(in crate::event_loop) fn set_durable(&self, Zxid(durable): Zxid) {
        if self.durable.load(Ordering::Relaxed) != durable {
            self.durable.store(durable, Ordering::SeqCst);
        }
    }

    /// The time from which no core may serve.
    pub(super) fn lease_end(&self) -> Duration {
        Duration::from_micros(self.lease_end.load(Ordering::Relaxed) as u64)
    }

    /// Publishes the end of the member's lease, if it serves on one.
    pub(in crate::event_loop) fn set_lease_end(&self, end: Option<Duration>) {
        let us = end.map_or(i64::MAX, |end| end.as_micros() as i64 + 1);
        // A store in every turn would take the cache line away from the other cores.
        if self.lease_end.load(Ordering::Relaxed) != us {
            self.lease_end.store(us, Ordering::Relaxed);
        }
    }

    pub(in crate::event_loop) fn leads(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    pub(in crate::event_loop) fn set_leads(&self, leads: bool) {
        if self.leads() != leads {
            self.leads.store(leads, Ordering::Relaxed);
        }
    }

    pub(in crate::event_loop) fn has_busy_links(&self) -> bool {
        self.has_busy_links.load(Ordering::Relaxed)
    }

    pub(in crate::event_loop) fn set_busy_links(&self, are_busy: bool) {
        self.has_busy_links.store(are_busy, Ordering::Relaxed);
    }

    pub(in crate::event_loop) fn is_restored(&self) -> bool {
        self.is_restored.load(Ordering::Relaxed)
    }

    pub(in crate::event_loop) fn set_restored(&self, is_restored: bool) {
        self.is_restored.store(is_restored, Ordering::Relaxed);
    }

    pub fn wake_all(&self) {
        for core in 0..self.cores() {
            self.host.wake(core);
        }
    }

    /// Queues a delivery. The caller has checked for capacity, and wakes the core later.
    pub(in crate::event_loop) fn push_delivery(&self, core: usize, delivery: Delivery) {
        self.queues[core]
            .deliveries
            .push(delivery)
            .expect("only core-0 pushes deliveries, and it has checked for room");
    }

    /// Wakes the cores that have got deliveries.
    pub(in crate::event_loop) fn wake(&self, cores: &[usize]) {
        self.relay.wake(&*self.host, cores, FIRST_FAN_OUT);
    }

    /// Runs `queue`, which queues the deliveries for all transactions up to `applied`.
    pub(in crate::event_loop) fn deliver_upto<R>(&self, applied: Zxid, queue: impl FnOnce() -> R) -> R {
        self.delivered.store(DELIVERING, Ordering::Release);
        let result = queue();
        self.delivered.store(applied.0, Ordering::Release);
        result
    }

    /// The tree's last zxid, if `core` has taken all deliveries up to it. This needs no lock.
    pub(super) fn delivered_to(&self, core: usize) -> Option<Zxid> {
        let delivered = self.delivered.load(Ordering::Acquire);
        (delivered != DELIVERING && self.queues[core].deliveries.is_empty()).then_some(Zxid(delivered))
    }

    /// Returns true if every core but `core-0` has capacity for a delivery. If not, `core-0` is woken when a core
    /// has taken its deliveries.
    pub(in crate::event_loop) fn has_delivery_capacity(&self) -> bool {
        let is_free = || self.queues[1..].iter().all(|core| !core.deliveries.is_full());
        if is_free() {
            return true;
        }

        if !mutation::is_on(Mutation::NobodyWaitsForCapacity) {
            self.apply_waits.store(true, Ordering::SeqCst);
        }
        // A slot that was freed before the flag was set has caused no wake-up.
        is_free()
    }

    /// Called after a core has taken its deliveries. Wakes `core-0` if it waits for that.
    pub(super) fn notify_capacity(&self) {
        if self.apply_waits.load(Ordering::SeqCst) && self.apply_waits.swap(false, Ordering::SeqCst) {
            self.host.wake(0);
        }
    }
}
