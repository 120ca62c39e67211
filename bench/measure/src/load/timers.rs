//! When each client needs attention, if its socket has no event before.
//!
//! **Invariants**: each client has at most one time, the earliest that was set since it was last served.
//!
//! **Not here**: waiting ([`super::alarm`]), what a client does then.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

#[derive(Debug)]
pub(crate) struct Timers {
    heap: BinaryHeap<Reverse<(u64, usize)>>,
    /// The time of each client; `u64::MAX` if it has none. Other entries of the heap are out of date.
    times: Vec<u64>,
}

impl Timers {
    pub(crate) fn new(clients: usize) -> Timers {
        Timers { heap: BinaryHeap::new(), times: vec![u64::MAX; clients] }
    }

    /// Client number `client` needs attention at `at`, or earlier if it has an earlier time.
    pub(crate) fn set(&mut self, client: usize, at: u64) {
        if at < self.times[client] {
            self.times[client] = at;
            self.heap.push(Reverse((at, client)));
        }
    }

    /// The earliest time; `u64::MAX` if there is none.
    pub(crate) fn next(&mut self) -> u64 {
        while let Some(&Reverse((at, client))) = self.heap.peek() {
            if self.times[client] == at {
                return at;
            }
            self.heap.pop();
        }
        u64::MAX
    }

    /// Returns a client whose time has come at `now`, and forgets its time.
    pub(crate) fn take(&mut self, now: u64) -> Option<usize> {
        if self.next() > now {
            return None;
        }
        let Reverse((_, client)) = self.heap.pop()?;
        self.times[client] = u64::MAX;
        Some(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_come_in_the_order_of_their_earliest_times() {
        let mut timers = Timers::new(3);
        for (client, at) in [(0, 50), (1, 40), (2, 60), (2, 30), (1, 70), (0, 50)] {
            timers.set(client, at);
        }
        assert_eq!((timers.take(29), timers.next()), (None, 30));
        let order: Vec<_> = std::iter::from_fn(|| timers.take(55)).collect();
        assert_eq!((order, timers.next()), (vec![2, 1, 0], u64::MAX));
        timers.set(2, 80);
        assert_eq!((timers.take(79), timers.take(80)), (None, Some(2)));
    }
}
