//! State shared by the cores of one server: the tree, and the queues between `core-0`, which runs the
//! replica, and the other cores.
//!
//! A core that queues something wakes the core that takes it. A core that finds a queue full keeps what it has.
//! Before it sleeps, it sets a flag ([`CoreExchange::inbox_waits`], [`CoreExchange::apply_waits`]) and looks at the
//! queue once more. The core that frees a slot later sees the flag and sends a wake-up.
//!
//! Requests travel in batches. With a message for each write, the threads meet in the memory allocator. Session
//! activity and reconnects have a queue of their own, because they must get through while writes wait
//! ([`super::admission`]).
//!
//! **Invariants**: only `core-0` writes the tree, and it queues the results for every core before it releases
//! the lock; queues are bounded, and a full queue makes the sender wait. It never grows and never drops
//! anything.
//!
//! **Not here**: threads, wake-ups and clocks ([`Host`] provides them).

use crate::budget::{Budget, BudgetState};
use crate::clients::delivery::Delivery;
use crate::clients::watch_filter::{self, WatchFilter};
use crate::clients::worker::ReadBudgets;
use crate::mutation::{self, Mutation};
use crate::requests::WriteRequest;
use crate::requests::identity::Identities;
use crate::requests::session::ConnId;
use crate::sync::{ArrayQueue, AtomicBool, AtomicI64, Ordering, RwLock};
use corral_engine::Tree;
use corral_proto::{OpCode, SessionId, Xid, Zxid};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Request batches that may wait for the replica, per core. A batch that finds the queue full grows until
/// there is capacity.
const REQUEST_BATCHES: usize = 2;
/// Deliveries that may wait for one core.
const DELIVERIES: usize = 256;

/// What the cores need from the process or simulation that runs them.
pub trait Host: Send + Sync {
    /// Time since the server's start, for measurements.
    fn uptime(&self) -> Duration;
    /// Wakes a core that sleeps or is about to sleep.
    fn wake(&self, core: usize);
    /// Returns true to make a reader yield although no write waits. A host that runs one core at a time has no lock
    /// contention, and injects it here.
    fn injects_contention(&self) -> bool {
        false
    }
}

/// The tree and the queues between the cores.
pub struct CoreExchange {
    pub(super) host: Box<dyn Host>,
    /// Read by all cores, written by `core-0`.
    pub tree: RwLock<Tree>,
    /// The newest transaction in the on-disk log. The tree of a leader may be ahead of it.
    pub(super) durable: AtomicI64,
    /// The uptime in µs from which no core may serve, because `core-0` has not renewed the member's lease.
    lease_end: AtomicI64,
    /// Writes and new sessions.
    pub(super) inbox: ArrayQueue<RequestBatch>,
    /// Requests that write nothing: resumed sessions and session activity.
    pub(super) session_inbox: ArrayQueue<RequestBatch>,
    /// Set while some core waits for capacity in an inbox.
    pub(super) inbox_waits: AtomicBool,
    /// Set while the replica waits for some core to take its deliveries.
    pub(super) apply_waits: AtomicBool,
    pub(super) queues: Vec<CoreQueues>,
    pub(super) read_budgets: ReadBudgets,
    /// The paths that the cores other than `core-0` watch. Without a filter, a core with watches gets all changes.
    pub(super) watch_filter: Option<Arc<WatchFilter>>,
}

/// The way from `core-0` to one core.
pub(super) struct CoreQueues {
    pub(super) deliveries: ArrayQueue<Delivery>,
    /// Whether this core's worker wants the changes of the tree. Written while the tree's lock is held.
    pub(super) watching: AtomicBool,
    /// Whether it wants them regardless of the watch filter. Written while the tree's lock is held.
    pub(super) unfiltered: AtomicBool,
}

impl CoreExchange {
    /// Makes the shared state for this many cores.
    pub fn new(host: Box<dyn Host>, tree: Tree, cores: usize) -> CoreExchange {
        let of_core = || CoreQueues {
            deliveries: ArrayQueue::new(DELIVERIES),
            watching: AtomicBool::new(false),
            unfiltered: AtomicBool::new(false),
        };
        CoreExchange {
            host,
            durable: AtomicI64::new(tree.last_applied().0),
            lease_end: AtomicI64::new(i64::MAX),
            tree: RwLock::new(tree),
            read_budgets: ReadBudgets::default(),
            inbox: ArrayQueue::new(REQUEST_BATCHES * cores),
            session_inbox: ArrayQueue::new(REQUEST_BATCHES * cores),
            inbox_waits: AtomicBool::new(false),
            apply_waits: AtomicBool::new(false),
            queues: (0..cores).map(|_| of_core()).collect(),
            watch_filter: (cores > 1).then(|| Arc::new(WatchFilter::new(cores, watch_filter::BUCKETS))),
        }
    }

    /// Replaces the watch filter by one with this number of buckets, or removes it.
    pub fn with_watch_filter(self, buckets: Option<usize>) -> CoreExchange {
        let watch_filter = buckets.map(|buckets| Arc::new(WatchFilter::new(self.cores(), buckets)));
        CoreExchange { watch_filter, ..self }
    }

    /// The number of cores.
    pub fn cores(&self) -> usize {
        self.queues.len()
    }

    /// Returns true if `core-0` waits for the tree's write lock. The caller holds the read lock.
    ///
    /// A writer marks the lock as exclusive before it waits for the readers, which also keeps new readers out. Readers
    /// that it has blocked cannot starve, because the lock is handed over to them at least once in a millisecond
    /// (eventual fairness).
    pub(super) fn has_waiting_writer(&self) -> bool {
        self.tree.is_locked_exclusive()
    }

    /// Returns true if the on-disk log has everything that the tree had applied up to `upto`. A zxid with
    /// counter 0 begins an epoch and is never logged, so it counts as durable.
    pub fn is_durable(&self, upto: Zxid) -> bool {
        upto.counter() == 0 || upto.0 <= self.durable.load(Ordering::SeqCst)
    }

    /// The time from which no core may serve.
    pub(super) fn lease_end(&self) -> Duration {
        Duration::from_micros(self.lease_end.load(Ordering::Relaxed) as u64)
    }

    /// Publishes the end of the member's lease, if it serves on one.
    pub(super) fn set_lease_end(&self, end: Option<Duration>) {
        let us = end.map_or(i64::MAX, |end| end.as_micros() as i64 + 1);
        // A store in every turn would take the cache line away from the other cores.
        if self.lease_end.load(Ordering::Relaxed) != us {
            self.lease_end.store(us, Ordering::Relaxed);
        }
    }

    /// Wakes all cores.
    pub fn wake_all(&self) {
        for core in 0..self.cores() {
            self.host.wake(core);
        }
    }

    /// Hands a batch of requests to the replica. If the queue is full, the requests stay in `request_batch`.
    pub(super) fn push(&self, inbox: &ArrayQueue<RequestBatch>, request_batch: &mut RequestBatch) {
        if request_batch.is_empty() {
            return;
        }
        let next = RequestBatch::new(request_batch.held.max());
        match inbox.push(std::mem::replace(request_batch, next)) {
            Ok(()) => self.host.wake(0),
            Err(_) if mutation::is_on(Mutation::RefusedRequestsAreDropped) => {}
            Err(refused) => *request_batch = refused,
        }
    }

    /// Returns true if `request_batch` has requests and `inbox` has capacity for it. If it has none, all cores are
    /// woken when it has.
    pub(super) fn can_push(&self, inbox: &ArrayQueue<RequestBatch>, request_batch: &RequestBatch) -> bool {
        !request_batch.is_empty() && has_capacity(&self.inbox_waits, || !inbox.is_full())
    }

    /// Called after `core-0` has taken batches from an inbox. Wakes the cores that wait for that.
    pub(super) fn took_batches(&self) {
        if self.inbox_waits.swap(false, Ordering::SeqCst) {
            self.wake_all();
        }
    }

    /// Returns true if every core but `core-0` has capacity for a delivery. If not, `core-0` is woken when a core
    /// has taken its deliveries.
    pub(super) fn has_delivery_capacity(&self) -> bool {
        has_capacity(&self.apply_waits, || self.queues[1..].iter().all(|core| !core.deliveries.is_full()))
    }

    /// Called after a core has taken its deliveries. Wakes `core-0` if it waits for that.
    pub(super) fn notify_capacity(&self) {
        if self.apply_waits.load(Ordering::SeqCst) && self.apply_waits.swap(false, Ordering::SeqCst) {
            self.host.wake(0);
        }
    }
}

/// Checks `is_free` for capacity. Returns false only after it has set the flag `waits`.
fn has_capacity(waits: &AtomicBool, is_free: impl Fn() -> bool) -> bool {
    if is_free() {
        return true;
    }
    if !mutation::is_on(Mutation::NobodyWaitsForCapacity) {
        waits.store(true, Ordering::SeqCst);
    }
    // A slot that was freed before the flag was set has caused no wake-up.
    is_free()
}

/// A batch of requests from one core to the replica, in order. It passes through the queue as one item.
pub(super) struct RequestBatch {
    pub(super) messages: VecDeque<ReplicaRequest>,
    /// For each write, its body and then the reads that go along with it.
    pub(super) bytes: Vec<u8>,
    /// How many of these belong to requests that the replica has taken.
    pub(super) taken: usize,
    held: Budget,
}

impl RequestBatch {
    /// An empty batch that counts as full at `max` bytes.
    pub(super) fn new(max: usize) -> RequestBatch {
        RequestBatch { messages: VecDeque::new(), bytes: Vec::new(), taken: 0, held: Budget::new(max) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns true if nothing more should be added.
    pub(super) fn is_full(&self) -> bool {
        self.held.is_full()
    }

    /// The bytes held by this batch, with their upper bound.
    pub(super) fn held(&self) -> BudgetState {
        self.held.of("request batch")
    }

    /// The operation and the body of each write that the replica has not taken yet.
    pub(super) fn writes(&self) -> impl Iterator<Item = (OpCode, &[u8])> {
        let mut at = self.taken;
        self.messages.iter().filter_map(move |message| {
            let ReplicaRequest::Write { op, body, reads, .. } = message else { return None };
            let start = at;
            at += body + reads;
            Some((*op, &self.bytes[start..start + body]))
        })
    }

    pub(super) fn put(&mut self, message: ReplicaRequest) {
        self.held.hold(size_of::<ReplicaRequest>());
        self.messages.push_back(message);
    }

    pub(super) fn write(&mut self, request: &WriteRequest<'_>, handed: HandOverTiming) {
        let WriteRequest { conn, session, identities, xid, op, body, received_at, reads } = *request;
        self.bytes.extend_from_slice(body);
        self.bytes.extend_from_slice(reads);
        self.held.hold(body.len() + reads.len());

        self.put(ReplicaRequest::Write {
            conn,
            session,
            identities: identities.clone(),
            xid,
            op,
            received_at,
            body: body.len(),
            reads: reads.len(),
            handed,
        });
    }
}

/// One request from a core to the replica.
pub(super) enum ReplicaRequest {
    Write {
        conn: ConnId,
        session: SessionId,
        identities: Identities,
        xid: Xid,
        op: OpCode,
        received_at: Duration,
        /// Lengths in [`RequestBatch::bytes`] of the body and of the reads behind it, in bytes.
        body: usize,
        reads: usize,
        handed: HandOverTiming,
    },
    Open {
        conn: ConnId,
        timeout_ms: i32,
    },
    Renew {
        conn: ConnId,
        /// `None` if the client's password is wrong.
        id: Option<SessionId>,
        timeout_ms: i32,
    },
    AwaitTxn(ConnId, Zxid),
    ActiveSessions(Vec<SessionId>),
}

/// The timing of a write at a hand-over: the time of the hand-over, and before it the time to decode the write and
/// the time that it waited.
#[derive(Clone, Copy)]
pub(super) struct HandOverTiming {
    pub(super) at: Duration,
    pub(super) decode: Duration,
    pub(super) waited: Duration,
}
