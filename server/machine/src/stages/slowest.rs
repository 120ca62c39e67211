//! Remembers the slowest writes of the last hour, with their time in each stage.
//!
//! A reader may request any period: the last hour, or the ten seconds of a measurement. So a write stays while it
//! is one of the [`COUNT`] slowest since its own time. After an hour these are about 200. Of two readings, what
//! only the second one has are the slowest writes between them.
//!
//! Only the slowest write of each batch of the log counts, because the others waited for the same disk write.
//!
//! **Invariants**: memory is bounded. An ordinary write costs one comparison.
//!
//! **Not here**: the times ([`super::Timeline`]), output (`corral_server::admin`).

use super::TimedWrite;
use std::cmp::Reverse;
use std::time::Duration;

/// How many of the slowest writes a reader gets for any period.
pub const COUNT: usize = 20;
/// How long a write is remembered.
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// Upper bound for the remembered writes. It is reached only if latencies fall for minutes.
const KEPT_MAX: usize = 500;
/// Length of a step. The slowest writes of a step are compared with those before it when it is over.
const STEP: Duration = Duration::from_secs(1);

/// The slowest writes of one core's clients.
#[derive(Debug, Default)]
pub struct SlowestWrites {
    /// Those of earlier steps.
    kept: Vec<TimedWrite>,
    /// Those of this step, slowest first.
    recent: Vec<TimedWrite>,
    step_ends: Duration,
}

impl SlowestWrites {
    /// Looks at a write that was answered. Later calls have later writes.
    pub fn add(&mut self, write: &TimedWrite) {
        if write.until >= self.step_ends {
            self.end_step(write.until);
        }
        if self.recent.len() == COUNT && write.total() <= self.recent[COUNT - 1].total() {
            return;
        }

        if let Some(same_batch) = self.recent.iter().position(|other| other.batch == write.batch) {
            if self.recent[same_batch].total() >= write.total() {
                return;
            }
            self.recent.remove(same_batch);
        } else {
            self.recent.truncate(COUNT - 1);
        }

        let index = self.recent.partition_point(|other| other.total() > write.total());
        self.recent.insert(index, write.clone());
    }

    /// The remembered writes at `now`, newest first.
    pub fn read(&mut self, now: Duration) -> &[TimedWrite] {
        // Otherwise later writes of this step would compete with those that the reader has now.
        self.end_step(now);
        &self.kept
    }

    fn end_step(&mut self, now: Duration) {
        self.kept.append(&mut self.recent);
        condense(&mut self.kept, now);
        self.step_ends = now + STEP;
    }
}

/// Leaves the writes that are to be remembered at `now`, newest first. `writes` may come from several cores.
pub fn condense(writes: &mut Vec<TimedWrite>, now: Duration) {
    writes.retain(|write| now.saturating_sub(write.until) < KEPT_FOR);
    writes.sort_by_key(|write| Reverse((write.batch.last, write.total())));
    writes.dedup_by_key(|write| write.batch.last);

    // The slowest of the writes that are newer than the next one.
    let mut newer: Vec<Duration> = Vec::with_capacity(COUNT + 1);
    writes.retain(|write| {
        let index = newer.partition_point(|total| *total >= write.total());
        newer.insert(index, write.total());
        newer.truncate(COUNT);
        index < COUNT
    });
    writes.truncate(KEPT_MAX);
}

#[cfg(test)]
mod tests {
    use super::super::LoggedBatch;
    use super::*;
    use corral_proto::Zxid;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A write of batch `batch` that was answered at `until` after `total`.
    fn write(batch: i64, until: Duration, total: Duration) -> TimedWrite {
        let write = crate::stages::tests::write(Zxid(batch), total.min(until), Duration::ZERO, until);
        TimedWrite { batch: LoggedBatch { last: Zxid(batch), txns: 1, bytes: 4096 }, ..write }
    }

    /// Latencies without an order: each number up to 10,006 once, in µs.
    fn latency(n: u64) -> Duration {
        Duration::from_micros(n * 7919 % 10_007)
    }

    #[test]
    fn two_readings_give_the_slowest_writes_between_them() {
        let mut slowest = SlowestWrites::default();
        // 100 writes a second. The first ones are slower than all that follow.
        let all: Vec<TimedWrite> = (1..=10_000)
            .map(|n| write(n, ms(20_000 + n as u64 * 10), latency(n as u64) + ms(if n < 500 { 100 } else { 0 })))
            .collect();
        for (from, to) in [(0, 730), (730, 1_755), (1_755, 9_999)] {
            let before: Vec<Zxid> = slowest.read(all[from].until).iter().map(|write| write.zxid).collect();
            for write in &all[from..to] {
                slowest.add(write);
            }
            let mut between = slowest.read(all[to].until).to_vec();
            between.retain(|write| !before.contains(&write.zxid));
            between.sort_by_key(|write| Reverse(write.total()));
            let mut expected = all[from..to].to_vec();
            expected.sort_by_key(|write| Reverse(write.total()));
            assert_eq!(between[..COUNT], expected[..COUNT], "{from} to {to}");
        }
        let kept = slowest.read(all[9_999].until).len();
        assert!((COUNT..200).contains(&kept), "{kept}");
    }

    #[test]
    fn one_write_stands_for_its_batch() {
        let mut slowest = SlowestWrites::default();
        for (batch, total) in [(1, 5), (1, 9), (1, 7), (2, 1)] {
            slowest.add(&write(batch, ms(100), ms(total)));
        }
        let mut both = slowest.read(ms(100)).to_vec();
        assert_eq!(both.iter().map(TimedWrite::total).collect::<Vec<_>>(), [ms(1), ms(9)]);
        // The same batch had a slower write of another core's client.
        both.push(write(2, ms(100), ms(3)));
        condense(&mut both, ms(100));
        assert_eq!(both.iter().map(TimedWrite::total).collect::<Vec<_>>(), [ms(3), ms(9)]);
    }

    #[test]
    fn old_writes_are_forgotten_and_memory_is_bounded() {
        let mut slowest = SlowestWrites::default();
        // Each write is faster than all before it, so all of them would stay.
        for n in 1..=3_000 {
            slowest.add(&write(n, ms(n as u64 * 100), ms(10_000 - n as u64)));
        }
        let kept = slowest.read(ms(300_000));
        assert_eq!((kept.len(), kept[0].zxid), (KEPT_MAX, Zxid(3_000)));
        assert!(slowest.read(ms(300_000) + KEPT_FOR).is_empty());
    }
}
