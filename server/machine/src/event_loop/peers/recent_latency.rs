//! The recent latencies of a member's log and of its followers, as the growth of cumulative statistics.
//!
//! **Invariants**: a latency is reported only for at least `WRITES_MIN` writes, so one stall does not make a verdict.
//! Writes are forgotten after twice `HALF_WINDOW_MAX`, so an idle member does not keep its last verdict.

use crate::replica::TxnTimes;
use crate::stages::distribution::Tally;
use corral_engine::histogram::Histogram;
use corral_proto::ServerId;
use std::collections::BTreeMap;
use std::time::Duration;

const HALF_WINDOW: Duration = Duration::from_secs(5);
const HALF_WINDOW_MAX: Duration = Duration::from_secs(30);
const WRITES_MIN: u64 = 5;

struct Reading {
    at: Duration,
    syncs: Histogram,
    acks: BTreeMap<ServerId, Tally>,
}

#[derive(Default)]
pub(super) struct RecentLatency {
    older: Option<Reading>,
    newer: Option<Reading>,
}

impl RecentLatency {
    /// Moves the window if enough has happened.
    pub(super) fn advance(&mut self, now: Duration, syncs: &Histogram, times: &TxnTimes) {
        let is_due = |newer: &Reading| {
            let has_writes = syncs.count().abs_diff(newer.syncs.count()) >= WRITES_MIN;
            now >= newer.at + if has_writes { HALF_WINDOW } else { HALF_WINDOW_MAX }
        };
        if self.newer.as_ref().is_none_or(is_due) {
            let acks = times.acknowledged.iter().map(|(id, acks)| (*id, acks.all())).collect();
            self.older = self.newer.replace(Reading { at: now, syncs: syncs.clone(), acks });
        }
    }

    /// The median of the recent `syncs`, in µs.
    pub(super) fn log_us(&self, syncs: &Histogram) -> Option<u64> {
        let recent = self.older.as_ref().map(|older| syncs.since(&older.syncs));
        let recent = recent.as_ref().unwrap_or(syncs);
        (recent.count() >= WRITES_MIN).then(|| recent.quantile(0.5) / 1000)
    }

    /// The mean time until `follower` has acknowledged a recent proposal, in µs.
    pub(super) fn ack_us(&self, follower: ServerId, times: &TxnTimes) -> Option<u64> {
        let now = times.acknowledged.get(&follower)?.all();
        let before = self.older.as_ref().and_then(|older| older.acks.get(&follower)).copied().unwrap_or_default();
        let count = now.count.checked_sub(before.count).filter(|count| *count >= WRITES_MIN)?;
        Some(now.sum.checked_sub(before.sum)? / count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_member_forgets_its_slow_writes() {
        let mut latency = RecentLatency::default();
        let mut syncs = Histogram::default();
        let times = TxnTimes::default();
        latency.advance(Duration::ZERO, &syncs, &times);
        for _ in 0..WRITES_MIN {
            syncs.record(50_000_000);
        }

        let forgotten_at = (1..=60).find(|second| {
            latency.advance(Duration::from_secs(*second), &syncs, &times);
            latency.log_us(&syncs).is_none()
        });
        assert_eq!(forgotten_at, Some(35));
    }
}
