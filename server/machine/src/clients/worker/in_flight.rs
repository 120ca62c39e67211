//! Accounts for the requests that a worker has sent to the replica, over all its connections.
//!
//! Only these requests count against the worker-wide limits. Queued requests are bounded per connection, so a client
//! that reads slowly does not slow down the others.
//!
//! **Invariant**: each request is released exactly once, by its reply or when its connection is removed.
//!
//! **Not here**: the queue of each connection ([`super::conn`]).

use super::conn::Conn;
use crate::budget::{Budget, BudgetState};

pub(super) struct InFlight {
    count: usize,
    count_max: usize,
    bytes: Budget,
}

impl InFlight {
    pub(super) fn new(count_max: usize, bytes_max: usize) -> InFlight {
        InFlight { count: 0, count_max, bytes: Budget::new(bytes_max) }
    }

    pub(super) fn on_send(&mut self, count: usize, bytes: usize) {
        self.count += count;
        self.bytes.charge(bytes);
    }

    pub(super) fn on_reply(&mut self, bytes: usize) {
        self.count -= 1;
        self.bytes.uncharge(bytes);
    }

    /// Releases all requests of a connection that is gone.
    pub(super) fn on_close(&mut self, conn: &Conn) {
        self.count -= conn.sent;
        self.bytes.uncharge(conn.sent_bytes());
    }

    /// Returns true if a limit is reached, so that the worker must apply backpressure.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.count >= self.count_max || self.bytes.is_full()
    }

    pub(super) fn budget_state(&self) -> BudgetState {
        self.bytes.of("writes")
    }
}
