//! The budgets of single queues: the bytes that are charged for a client, a learner or another core, and their bound.
//!
//! A slice is *charged* for the whole buffer that it keeps alive, not only for its own length. The owner of a budget
//! decides what happens at the bound: it makes the other side wait, or disconnects it. One more item may always exceed
//! the bound, so an item of any size can pass.
//!
//! **Invariant**: no more bytes are uncharged than are charged.

use corral_engine::mutation::{self, Mutation};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory of the latency histograms of a member, in bytes.
const MEMBER_HISTOGRAM_BYTES: usize = 1 << 20;
/// The same for each core.
const CORE_HISTOGRAM_BYTES: usize = 320 << 10;

/// The upper bounds in bytes that the simulator also tries with small values. A low memory limit narrows some of
/// them ([`crate::memory::Shares::bounds`]).
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Requests of one connection that wait for their turn.
    pub requests: usize,
    /// Replies that one client has not read yet.
    pub replies: usize,
    /// Empty buffers that a core keeps for large replies.
    pub spare_buffers: usize,
    /// Watch events that one client has not read yet, and separately the watches that wait for its login.
    pub events: usize,
    /// One batch of requests from another core to `core-0`. When it is full, the connections of that core
    /// wait.
    pub request_batch: usize,
    /// The newest txns, which a leader keeps in memory for learners that miss no more than these. Must be far
    /// smaller than `learner`, or a learner could never finish its synchronization.
    pub recent_txns: usize,
    /// Committed data waiting to be sent to one learner. Also its forwarded requests that wait for admission.
    pub learner: usize,
    /// Data waiting to be written to the log.
    pub backlog: usize,
}

impl Bounds {
    pub const PRODUCTION: Bounds = Bounds {
        requests: 1 << 20,
        replies: 1 << 20,
        spare_buffers: 32 << 20,
        events: 4 << 20,
        request_batch: 256 << 10,
        recent_txns: corral_zab::committed_log::BYTES_MAX,
        learner: 128 << 20,
        backlog: 64 << 20,
    };

    /// The write window: writes that a leader has sequenced and not applied, or that a learner has forwarded and not
    /// got back. It is far below the bound of a link, and a link that can carry it within `syncLimit` stays up under
    /// any load.
    pub const fn window(&self) -> usize {
        self.learner / 8
    }

    /// Log on the disk that a leader keeps only for learners that are being synchronized, with a newest snapshot of
    /// this size.
    pub fn learner_log(&self, snapshot_bytes: u64) -> u64 {
        (32 * self.learner as u64).max(4 * snapshot_bytes)
    }

    /// The most memory that a member takes with a tree of this size, in bytes. The simulator compares it with
    /// what members really allocate.
    ///
    /// The factor 2 is for buffers that grow by doubling, and for chunks of the log that a large record leaves half
    /// empty.
    pub fn memory_max(&self, tree: usize, shape: Shape) -> usize {
        let Shape { learners, cores, connections, item, chunk, read } = shape;

        let in_flight = self.window() + item;
        let own = MEMBER_HISTOGRAM_BYTES
            + 2 * (in_flight + self.backlog + item)
            + self.recent_txns
            + 4 * (read + chunk)
            + 8 * chunk.min(self.window());
        let learner = 2 * self.learner + in_flight + 2 * item;
        // Two batches for each of the two inboxes, and what `core-0` admits.
        let core = CORE_HISTOGRAM_BYTES + self.spare_buffers + 10 * (self.request_batch + item);
        let connection = 2 * (self.requests + self.replies + self.events + 4 * item) + self.events;

        tree + tree / 4 + own + learners * learner + cores * core + connections * connection
    }

    /// The least bytes of disk space with which a server that purges never blocks writes for good. It has two snapshots
    /// for a moment, and the rest of the third is a margin for the growth of the tree. `snapshot` counts as at
    /// least the largest batch of the log, because a segment stays until a batch in the next one is durable.
    pub fn volume_min(snapshot: u64, segment: u64) -> u64 {
        3 * snapshot + 8 * segment
    }

    /// The most bytes that the log takes on the disk, with `retained` snapshots and at most `interval` bytes of log
    /// between two of them. Beside the retained intervals there are the one in progress, one of files that wait for
    /// reuse, and one by which learners can exceed `learner_log` before the next snapshot checks that.
    pub fn log_disk_max(retained: usize, interval: u64, learner_log: u64, segment: u64) -> u64 {
        (retained as u64 + 3) * interval + learner_log + 3 * segment
    }
}

/// What the memory of a member depends on, beside its tree and its [`Bounds`].
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// The learners that are connected to it.
    pub learners: usize,
    /// Its core threads.
    pub cores: usize,
    /// Its clients' connections.
    pub connections: usize,
    /// The largest request or reply, in bytes.
    pub item: usize,
    /// The size of a memory chunk of the log.
    pub chunk: usize,
    /// The most bytes that are read from a link at once.
    pub read: usize,
}

/// The state of one budget, for tests and the simulator, which check the bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetState {
    pub what: &'static str,
    pub bytes: usize,
    /// The bound in bytes. The last item may exceed it.
    pub max: usize,
}

impl BudgetState {
    pub fn is_exceeded(&self) -> bool {
        reaches(self.bytes, self.max + 1)
    }
}

fn reaches(bytes: usize, bound: usize) -> bool {
    bytes >= bound && !mutation::is_on(Mutation::BoundsAreIgnored)
}

/// Counts charged bytes against an upper bound.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    charged: usize,
    max: usize,
}

impl Budget {
    pub const fn new(max: usize) -> Budget {
        Budget { charged: 0, max }
    }

    /// Charges `bytes`, even beyond the bound.
    pub fn charge(&mut self, bytes: usize) {
        self.charged += bytes;
    }

    pub fn uncharge(&mut self, bytes: usize) {
        assert!(bytes <= self.charged, "cannot uncharge {bytes} bytes, only {} are charged", self.charged);
        self.charged -= bytes;
    }

    pub fn of(&self, what: &'static str) -> BudgetState {
        BudgetState { what, bytes: self.charged, max: self.max }
    }

    pub fn set_max(&mut self, max: usize) {
        self.max = max;
    }

    pub fn max(&self) -> usize {
        self.max
    }

    pub fn charged(&self) -> usize {
        self.charged
    }

    /// Returns true if the bound is reached. The owner should accept nothing more.
    pub fn is_full(&self) -> bool {
        reaches(self.charged, self.max)
    }

    pub fn is_exceeded(&self) -> bool {
        reaches(self.charged, self.max + 1)
    }
}

/// Counts the bytes of large requests in progress on all cores (`largeRequestMaxBytes`). Smaller requests are not
/// counted. Clones share the count. It may exceed the bound by one request for each core, because another core can
/// accept a request between the check and the count.
#[derive(Clone, Debug)]
pub struct LargeRequests {
    /// Requests with more bytes than this are large.
    threshold: usize,
    max: usize,
    charged: Arc<AtomicUsize>,
}

impl LargeRequests {
    /// A request with more than `threshold` bytes is large. All large ones together may have `max` bytes.
    pub fn new(threshold: usize, max: usize) -> LargeRequests {
        LargeRequests { threshold, max, charged: Arc::default() }
    }

    /// No request is large.
    pub fn none() -> LargeRequests {
        LargeRequests::new(usize::MAX, 0)
    }

    pub fn has_capacity(&self, bytes: usize) -> bool {
        bytes <= self.threshold || self.charged.load(Ordering::Relaxed) + bytes <= self.max
    }

    pub fn charge(&self, bytes: usize) {
        if bytes > self.threshold {
            self.charged.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Counts a request no longer, because it was answered or its client is gone.
    pub fn uncharge(&self, bytes: usize) {
        if bytes > self.threshold {
            let before = self.charged.fetch_sub(bytes, Ordering::Relaxed);
            assert!(bytes <= before, "cannot uncharge {bytes} bytes, only {before} are charged");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_item_may_exceed_the_bound() {
        let mut budget = Budget::new(10);
        budget.charge(9);
        assert!(!budget.is_full());
        budget.charge(100);
        assert!(budget.is_full());
        assert!(budget.is_exceeded());
        budget.uncharge(99);
        assert_eq!((budget.charged(), budget.is_full(), budget.is_exceeded()), (10, true, false));
    }

    #[test]
    fn only_large_requests_are_counted_and_all_cores_share_the_count() {
        let one = LargeRequests::new(10, 30);
        let other = LargeRequests::none();
        one.charge(10);
        assert!(one.has_capacity(30));
        assert!(!one.has_capacity(31));
        one.clone().charge(20);
        assert!(one.has_capacity(10));
        assert!(!one.has_capacity(11));
        one.uncharge(10);
        one.uncharge(20);
        assert!(one.has_capacity(30));
        assert!(other.has_capacity(usize::MAX));
    }

    #[test]
    #[should_panic(expected = "cannot uncharge 2 bytes, only 1 are charged")]
    fn bytes_cannot_be_uncharged_twice() {
        let mut budget = Budget::new(10);
        budget.charge(1);
        budget.uncharge(2);
    }
}
