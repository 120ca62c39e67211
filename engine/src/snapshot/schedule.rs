//! Decides when to take the next snapshot: after a random number of transactions, so that the members of an
//! ensemble do not all take one at the same time.
//!
//! The rule is Apache's (`SyncRequestProcessor.shouldSnapshot`): after more than `snapCount/2 + r`
//! transactions, with a random `r` below `snapCount/2`, or by the same rule for bytes of log. That would snapshot a
//! large tree without a pause, so the rule for transactions can also wait for an amount of log
//! ([`Schedule::wait_for_log`]). A failed snapshot is retried after a pause that doubles each time. The usual cause, a
//! full disk, also makes the log grow.
//!
//! **Not here**: whether a snapshot is still running. If the next one is due by then, it starts right
//! afterwards.

use rand::RngExt;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::time::Duration;

/// The first pause after a failed snapshot.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Counts what was logged since the last snapshot.
#[derive(Debug)]
pub struct Schedule {
    count_max: u64,
    bytes_max: u64,
    random: SmallRng,
    count_due: u64,
    bytes_due: u64,
    /// The rule for transactions applies only once the records have this many bytes, or the log with its padding.
    record_bytes_min: u64,
    bytes_min: u64,
    count: u64,
    bytes: u64,
    /// The same without padding.
    record_bytes: u64,
    /// Failures since the last successful snapshot.
    failures: u32,
    retry_at: Option<Duration>,
}

impl Schedule {
    /// A snapshot is due after at most `snap_count` transactions (at least 2) or `snap_bytes` bytes of log (0:
    /// no limit).
    pub fn new(snap_count: u64, snap_bytes: u64, seed: u64) -> Schedule {
        let random = SmallRng::seed_from_u64(seed);
        let mut schedule = Schedule {
            count_max: snap_count.max(2),
            bytes_max: snap_bytes,
            random,
            count_due: 0,
            bytes_due: 0,
            record_bytes_min: 0,
            bytes_min: 0,
            count: 0,
            bytes: 0,
            record_bytes: 0,
            failures: 0,
            retry_at: None,
        };
        schedule.restart();
        schedule
    }

    /// Lets the number of transactions make a snapshot due only once the log is worth it, for a tree of `tree_bytes`
    /// whose snapshot has `file_bytes`. The cost of snapshots is then proportional to that of the log.
    ///
    /// A start must apply the records, so they may reach a random half to all of the tree's size. It must also read the
    /// padding, which is most of the log under light load. With that, the log may reach once to twice the tree's size.
    /// But it is at least five times as large as the snapshot, which so adds at most a fifth to the disk's writes.
    pub fn wait_for_log(&mut self, tree_bytes: u64, file_bytes: u64) {
        let percent = self.random.random_range(50..=100);
        self.record_bytes_min = tree_bytes.max(2 * file_bytes) * percent / 100;
        self.bytes_min = (2 * tree_bytes).max(10 * file_bytes) * percent / 100;
    }

    /// Counts logged transactions, their own bytes, and the bytes that they take in the log.
    pub fn logged(&mut self, records: u64, record_bytes: u64, log_bytes: u64) {
        self.count += records;
        self.record_bytes += record_bytes;
        self.bytes += log_bytes;
    }

    /// Changes the limit for the bytes of log, also for the current interval.
    pub fn set_bytes_max(&mut self, snap_bytes: u64) {
        if std::mem::replace(&mut self.bytes_max, snap_bytes) != snap_bytes {
            self.draw_bytes_due();
        }
    }

    fn draw_bytes_due(&mut self) {
        self.bytes_due = self.bytes_max / 2 + self.random.random_range(0..=self.bytes_max / 2);
    }

    pub fn is_due(&self, now: Duration) -> bool {
        match self.retry_at {
            Some(at) => at <= now,
            None => {
                let is_worthwhile = self.record_bytes >= self.record_bytes_min || self.bytes >= self.bytes_min;
                (self.count > self.count_due && is_worthwhile) || (self.bytes_max > 0 && self.bytes > self.bytes_due)
            }
        }
    }

    /// Makes a snapshot due at once, also during the pause after a failed one.
    pub fn request(&mut self, now: Duration) {
        self.retry_at = Some(now);
    }

    /// When a snapshot is due by time: a retry, or one that was requested. `None` if there is no such time.
    pub fn deadline(&self) -> Option<Duration> {
        self.retry_at
    }

    /// Makes a snapshot due at once, but not during the pause after a failed one.
    pub fn hasten(&mut self, now: Duration) {
        self.retry_at.get_or_insert(now);
    }

    /// Call this when a snapshot begins. Draws the size of the log at which the next one is due.
    pub fn restart(&mut self) {
        self.count = 0;
        self.bytes = 0;
        self.record_bytes = 0;
        self.retry_at = None;

        self.count_due = self.count_max / 2 + self.random.random_range(0..self.count_max.div_ceil(2));
        self.draw_bytes_due();
    }

    /// Call this when the snapshot has succeeded.
    pub fn taken(&mut self) {
        self.failures = 0;
    }

    /// Call this when the snapshot has failed. Returns the pause until the retry.
    pub fn failed(&mut self, now: Duration) -> Duration {
        let pause = (BACKOFF_MIN * 2u32.saturating_pow(self.failures)).min(BACKOFF_MAX);
        self.failures = (self.failures + 1).min(16);
        self.retry_at = Some(now + pause);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;

    #[test]
    fn a_snapshot_is_due_after_half_to_all_of_snap_count() {
        for seed in 0..200 {
            let mut schedule = Schedule::new(100, 0, seed);
            let mut counts = Vec::new();
            for _ in 0..5 {
                let mut count = 0;
                while !schedule.is_due(NOW) {
                    schedule.logged(1, 1 << 30, 1 << 30);
                    count += 1;
                }
                counts.push(count);
                schedule.restart();
            }
            assert!(counts.iter().all(|count| (51..=100).contains(count)), "{counts:?}");
            assert!(counts.iter().any(|count| *count != counts[0]), "they differ: {counts:?}");
        }
    }

    #[test]
    fn a_snapshot_is_also_due_by_bytes_of_log() {
        let mut schedule = Schedule::new(1_000_000, 1000, 1);
        schedule.logged(1, 500, 500);
        assert!(!schedule.is_due(NOW));
        schedule.logged(1, 501, 501);
        assert!(schedule.is_due(NOW));
    }

    #[test]
    fn a_large_tree_waits_for_half_to_all_of_its_size_but_not_beyond_the_limit_in_bytes() {
        let interval = |snapshot_bytes, limit, seed| {
            let mut schedule = Schedule::new(100, limit, seed);
            schedule.wait_for_log(snapshot_bytes, 0);
            let is_due_after = |_: &u64| {
                schedule.logged(1, 10, 10);
                schedule.is_due(NOW)
            };
            (1..).find(is_due_after).unwrap()
        };
        for (snapshot_bytes, limit, txns) in [(100, 0, 51..=100), (10_000, 0, 500..=1000), (10_000, 4000, 201..=401)] {
            let intervals: Vec<u64> = (0..50).map(|seed| interval(snapshot_bytes, limit, seed)).collect();
            assert!(intervals.iter().all(|interval| txns.contains(interval)), "{intervals:?}");
            assert!(intervals.iter().any(|interval| *interval != intervals[0]), "they differ: {intervals:?}");
        }
    }

    /// Regression: after lone writes, a start read 12 times the size of the tree.
    #[test]
    fn padding_makes_a_snapshot_due_at_twice_the_tree_unless_that_adds_more_than_a_fifth_to_the_writes() {
        const MIB: u64 = 1 << 20;
        for (file_bytes, log_bytes) in [(10 * MIB, 100 * MIB..=200 * MIB), (50 * MIB, 250 * MIB..=500 * MIB)] {
            for seed in 0..20 {
                let mut schedule = Schedule::new(2, 0, seed);
                schedule.wait_for_log(100 * MIB, file_bytes);
                while !schedule.is_due(NOW) {
                    schedule.logged(1, 100, 4096);
                }
                assert!(log_bytes.contains(&schedule.bytes), "{}", schedule.bytes);
            }
        }
    }

    #[test]
    fn a_requested_snapshot_is_due_at_once() {
        let mut schedule = Schedule::new(100, 0, 1);
        schedule.failed(NOW);
        schedule.request(NOW);
        assert!(schedule.is_due(NOW));
        schedule.restart();
        assert!(!schedule.is_due(NOW));
    }

    #[test]
    fn a_failed_snapshot_is_retried_after_growing_pauses() {
        let mut schedule = Schedule::new(1_000_000, 0, 1);
        let mut now = NOW;
        for pause in [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300].map(Duration::from_secs) {
            schedule.restart();
            assert_eq!(schedule.failed(now), pause);
            assert!(!schedule.is_due(now));
            assert!(schedule.is_due(now + pause));
            now += pause;
        }
        schedule.restart();
        schedule.taken();
        assert_eq!((schedule.is_due(now), schedule.deadline()), (false, None));
        assert_eq!(schedule.failed(now), BACKOFF_MIN);
    }

    #[test]
    fn a_hastened_snapshot_is_due_at_once_but_does_not_shorten_the_pause_after_a_failure() {
        let mut schedule = Schedule::new(1_000_000, 0, 1);
        schedule.hasten(NOW);
        assert!(schedule.is_due(NOW));
        schedule.restart();
        assert!(!schedule.is_due(NOW));
        let pause = schedule.failed(NOW);
        schedule.hasten(NOW);
        assert!(!schedule.is_due(NOW));
        assert!(schedule.is_due(NOW + pause));
    }
}
