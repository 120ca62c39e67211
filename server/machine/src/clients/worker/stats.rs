//! The metrics that a worker reports about its clients.
//!
//! **Not here**: how that is shown (`corral_server::admin`).

use super::conn::Conn;
use crate::clients::hold::ReleaseReason;
use crate::requests::refusal::Refusals;
use crate::stages::distribution::{Distribution, Tally};
use corral_proto::EventType;

/// Counters over all connections of this worker.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerCounters {
    pub received: u64,
    /// Bytes of requests and handshakes received.
    pub received_bytes: u64,
    pub handshakes: u64,
    /// Replies and events sent.
    pub sent: u64,
    /// Bytes of events.
    pub event_bytes: u64,
    /// Bytes of the largest reply.
    pub largest_reply: u64,
    /// Replies that are close to what a Java client accepts, or larger.
    pub large_replies: u64,
    /// Latencies in µs of reads, and of other requests that the replica does not get.
    pub reads: Tally,
    /// Latencies of writes in µs.
    pub writes: Tally,
    /// Requests refused because they had waited too long.
    pub throttled: u64,
    /// Requests refused although ZooKeeper may accept them.
    pub refusals: Refusals,
    /// Connections closed because there was no capacity for another large request.
    pub large_requests_rejected: u64,
    /// Failed `auth` requests, and requests refused because enforced authentication was missing.
    pub auth_failures: u64,
    /// Connections closed because a reply came out of order.
    pub misplaced_replies: u64,
    /// Connections that have continued after a change of leader.
    pub resumed_after_hold: u64,
    /// Connections that a change of leader has closed, for each of [`ReleaseReason::ALL`].
    pub released: [u64; ReleaseReason::ALL.len()],
}

impl WorkerCounters {
    pub fn latency(&self) -> Tally {
        self.reads.plus(&self.writes)
    }

    pub fn plus(&self, other: &WorkerCounters) -> WorkerCounters {
        WorkerCounters {
            received: self.received + other.received,
            received_bytes: self.received_bytes + other.received_bytes,
            handshakes: self.handshakes + other.handshakes,
            sent: self.sent + other.sent,
            event_bytes: self.event_bytes + other.event_bytes,
            largest_reply: self.largest_reply.max(other.largest_reply),
            large_replies: self.large_replies + other.large_replies,
            reads: self.reads.plus(&other.reads),
            writes: self.writes.plus(&other.writes),
            throttled: self.throttled + other.throttled,
            refusals: self.refusals.plus(&other.refusals),
            large_requests_rejected: self.large_requests_rejected + other.large_requests_rejected,
            auth_failures: self.auth_failures + other.auth_failures,
            misplaced_replies: self.misplaced_replies + other.misplaced_replies,
            resumed_after_hold: self.resumed_after_hold + other.resumed_after_hold,
            released: std::array::from_fn(|reason| self.released[reason] + other.released[reason]),
        }
    }
}

/// Statistics over all connections of a worker, since the start.
#[derive(Clone, Debug, Default)]
pub struct WorkerStats {
    /// Latencies of reads in µs, and of other requests that the replica does not get.
    pub reads: Distribution,
    /// Latencies of writes in µs.
    pub writes: Distribution,
    /// How often requests had to wait because too many were in progress.
    pub waits: u64,
    /// Requests in progress whose clients have left.
    pub abandoned: u64,
    /// Requests that were not begun because their clients had left.
    pub dropped: u64,
    /// Replies to clients that had left.
    pub late_replies: u64,
    /// How many clients were told of a change, for each kind of event. Changes that nobody watches do not count.
    pub notified: [Tally; 4],
}

impl WorkerStats {
    pub fn add(&mut self, other: &WorkerStats) {
        self.reads.add(&other.reads);
        self.writes.add(&other.writes);
        self.waits += other.waits;
        self.abandoned += other.abandoned;
        self.dropped += other.dropped;
        self.late_replies += other.late_replies;
        for (tally, other_tally) in self.notified.iter_mut().zip(&other.notified) {
            *tally = tally.plus(other_tally);
        }
    }

    /// How many clients were told of a change of this kind.
    pub fn notified_of(&self, kind: EventType) -> Tally {
        self.notified[kind as usize - 1]
    }

    pub(super) fn record_notified(&mut self, kind: EventType, clients: usize) {
        if clients > 0 {
            self.notified[kind as usize - 1].add(clients as u64);
        }
    }

    #[inline]
    pub(super) fn record_latency(&mut self, is_write: bool, us: u64) {
        if is_write {
            self.writes.record(us);
        } else {
            self.reads.record(us);
        }
    }

    pub(super) fn close(&mut self, conn: &Conn) {
        self.abandoned += conn.sent as u64;
        self.dropped += (conn.waiting.len() - conn.sent) as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_statistics_of_two_workers_are_added() {
        let mut one = WorkerStats::default();
        let mut other = WorkerStats::default();
        one.record_notified(EventType::NodeDeleted, 3);
        one.record_notified(EventType::NodeDeleted, 0);
        other.record_notified(EventType::NodeDeleted, 5);
        other.writes.time(std::time::Duration::from_micros(7));
        one.add(&other);
        assert_eq!(one.notified_of(EventType::NodeDeleted), Tally { count: 2, sum: 8, min: 3, max: 5 });
        assert_eq!((one.notified_of(EventType::NodeCreated).count, one.writes.all().max), (0, 7));
    }
}
