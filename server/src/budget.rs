//! Memory budgets: how many bytes the server holds for a client, a learner or another core, and the upper
//! bound.
//!
//! A budget counts the memory that is *held*: a slice counts the whole buffer that it keeps alive, not only
//! its own length. The owner of a budget decides what happens at the bound: it makes the other side wait, or
//! disconnects it. One more item may always exceed the bound, so an item of any size can pass.
//!
//! **Invariant**: no more bytes are released than are held.

use crate::mutation::{self, Mutation};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The upper bounds in bytes that the simulator also tries with small values. The table in `docs/design.md` has the others too,
/// each with its file and with what happens at the bound.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Requests of one connection that wait for their turn.
    pub requests: usize,
    /// Replies that one client has not read yet.
    pub replies: usize,
    /// Empty buffers that a core keeps for large replies.
    pub spare_buffers: usize,
    /// Watch events that one client has not read yet.
    pub events: usize,
    /// Unfinished writes of all connections of one core.
    pub writes: usize,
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
    /// The bounds of a production server.
    pub const PRODUCTION: Bounds = Bounds {
        requests: 1 << 20,
        replies: 1 << 20,
        spare_buffers: 32 << 20,
        events: 4 << 20,
        writes: 64 << 20,
        request_batch: 256 << 10,
        recent_txns: 64 << 20,
        learner: 128 << 20,
        backlog: 64 << 20,
    };

    /// The write window: writes that a leader has sequenced and not applied, or that a learner has forwarded and not got back.
    /// It is far below the bound of a link, and a link that can carry it within `syncLimit` stays up under any load.
    pub const fn window(&self) -> usize {
        self.learner / 8
    }

    /// Log on the disk that a leader keeps only for learners that are being synchronized, with a newest snapshot of this size.
    pub fn learner_log(&self, snapshot_bytes: u64) -> u64 {
        (32 * self.learner as u64).max(4 * snapshot_bytes)
    }
}

/// The state of one budget, for tests and the simulator, which check the bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetState {
    /// What the bytes are for.
    pub what: &'static str,
    /// Bytes held.
    pub bytes: usize,
    /// The bound in bytes. The last item may exceed it.
    pub max: usize,
}

impl BudgetState {
    /// Returns true if more bytes are held than the bound allows.
    pub fn is_exceeded(&self) -> bool {
        reaches(self.bytes, self.max + 1)
    }
}

fn reaches(bytes: usize, bound: usize) -> bool {
    bytes >= bound && !mutation::is_on(Mutation::BoundsAreIgnored)
}

/// Counts held bytes against an upper bound.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    held: usize,
    max: usize,
}

impl Budget {
    /// An empty budget with a bound of `max` bytes.
    pub const fn new(max: usize) -> Budget {
        Budget { held: 0, max }
    }

    /// Adds `bytes` to the held bytes.
    pub fn hold(&mut self, bytes: usize) {
        self.held += bytes;
    }

    /// Releases `bytes`. Panics if fewer are held.
    pub fn release(&mut self, bytes: usize) {
        assert!(bytes <= self.held, "cannot release {bytes} bytes, only {} are held", self.held);
        self.held -= bytes;
    }

    /// The state of this budget, labelled `what`.
    pub fn of(&self, what: &'static str) -> BudgetState {
        BudgetState { what, bytes: self.held, max: self.max }
    }

    /// The bound in bytes.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Bytes held now.
    pub fn held(&self) -> usize {
        self.held
    }

    /// Returns true if the bound is reached. The owner should accept nothing more.
    pub fn is_full(&self) -> bool {
        reaches(self.held, self.max)
    }

    /// Returns true if more bytes are held than the bound allows.
    pub fn is_exceeded(&self) -> bool {
        reaches(self.held, self.max + 1)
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
    held: Arc<AtomicUsize>,
}

impl LargeRequests {
    /// A request with more than `threshold` bytes is large. All large ones together may have `max` bytes.
    pub fn new(threshold: usize, max: usize) -> LargeRequests {
        LargeRequests { threshold, max, held: Arc::default() }
    }

    /// No request is large.
    pub fn none() -> LargeRequests {
        LargeRequests::new(usize::MAX, 0)
    }

    /// Returns true if a request of this size may be accepted.
    pub fn has_room(&self, bytes: usize) -> bool {
        bytes <= self.threshold || self.held.load(Ordering::Relaxed) + bytes <= self.max
    }

    /// Counts a request that was accepted.
    pub fn hold(&self, bytes: usize) {
        if bytes > self.threshold {
            self.held.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Counts a request no longer, because it was answered or its client is gone.
    pub fn release(&self, bytes: usize) {
        if bytes > self.threshold {
            let before = self.held.fetch_sub(bytes, Ordering::Relaxed);
            assert!(bytes <= before, "cannot release {bytes} bytes, only {before} are held");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_item_may_exceed_the_bound() {
        let mut budget = Budget::new(10);
        budget.hold(9);
        assert!(!budget.is_full());
        budget.hold(100);
        assert!(budget.is_full() && budget.is_exceeded());
        budget.release(99);
        assert_eq!((budget.held(), budget.is_full(), budget.is_exceeded()), (10, true, false));
    }

    #[test]
    fn only_large_requests_are_counted_and_all_cores_share_the_count() {
        let (one, other) = (LargeRequests::new(10, 30), LargeRequests::none());
        one.hold(10);
        assert!(one.has_room(30) && !one.has_room(31));
        one.clone().hold(20);
        assert!(one.has_room(10) && !one.has_room(11));
        one.release(10);
        one.release(20);
        assert!(one.has_room(30) && other.has_room(usize::MAX));
    }

    #[test]
    #[should_panic(expected = "cannot release 2 bytes, only 1 are held")]
    fn bytes_cannot_be_released_twice() {
        let mut budget = Budget::new(10);
        budget.hold(1);
        budget.release(2);
    }
}
