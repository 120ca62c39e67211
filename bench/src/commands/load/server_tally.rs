//! The counters of the requests that one of several servers received.
//!
//! **Invariant**: recording allocates only for the first request of each operation.
//!
//! **Not here**: comparing the servers ([`super::report`]).

use super::answer_gaps::Unresponsiveness;
use super::intervals::Window;
use super::workload::Operation;
use crate::statistics::histogram::{histogram, text};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Latencies(#[serde(with = "text")] Histogram<u64>);

/// One server's part of a load.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ServerTally {
    /// Requests that were due inside the window.
    pub requests: u64,
    /// Those of them that were refused, lost or never answered.
    pub errors: u64,
    /// Lost connections and failed attempts to connect.
    pub connection_errors: u64,
    pub gaps: Unresponsiveness,
    latencies: [Option<Latencies>; Operation::ALL.len()],
}

impl ServerTally {
    pub(crate) fn new(window: Window) -> ServerTally {
        ServerTally {
            requests: 0,
            errors: 0,
            connection_errors: 0,
            gaps: Unresponsiveness::new(window.from, window.end),
            latencies: Default::default(),
        }
    }

    /// Counts `count` requests with a latency of `ns`.
    pub(crate) fn record(&mut self, operation: Operation, ns: u64, count: u64) {
        self.requests += count;
        self.histogram(operation).saturating_record_n(ns, count);
    }

    /// Records that an operation was pending from `sent` to `now`.
    pub(crate) fn on_wait(&mut self, operation: Operation, sent: u64, now: u64) {
        // A contender for a lock waits for other clients, not for its server.
        if operation != Operation::Lock {
            self.gaps.on_wait(sent, now);
        }
    }

    /// The latencies of each operation that occurred.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = (Operation, &Histogram<u64>)> {
        let all = Operation::ALL.into_iter().zip(&self.latencies);
        all.filter_map(|(operation, latencies)| Some((operation, &latencies.as_ref()?.0)))
    }

    /// Adds the counters of another thread or worker.
    pub(crate) fn add(&mut self, other: &ServerTally) {
        self.requests += other.requests;
        self.errors += other.errors;
        self.connection_errors += other.connection_errors;
        self.gaps.add(&other.gaps);

        for (operation, latencies) in other.latencies() {
            self.histogram(operation).add(latencies).expect("all histograms have the same bounds");
        }
    }

    fn histogram(&mut self, operation: Operation) -> &mut Histogram<u64> {
        &mut self.latencies[operation as usize].get_or_insert_with(|| Latencies(histogram())).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_lock_is_not_a_gap() {
        let window = Window { begin: 0, from: 0, end: 2_000_000_000 };
        for (operation, gap_ms) in [(Operation::Lock, 0), (Operation::Set, 2_000)] {
            let mut tally = ServerTally::new(window);
            tally.on_wait(operation, window.from, window.end);
            assert_eq!(tally.gaps.longest_ms(), gap_ms);
        }
    }
}
