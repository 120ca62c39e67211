//! Decides how long one cell is measured under one load in one round.
//!
//! A fixed duration yields too few samples for tail percentiles on a slow disk. A measurement therefore continues until
//! it has [`WRITES_PER_ROUND`] writes, or reaches a time limit.
//!
//! **Invariants**: no I/O. The decision depends only on the number of writes so far, not on the other cells. Every cell
//! is still measured once per round, and every round has the same weight, so the comparison remains paired.
//!
//! **Not here**: running the load ([`crate::commands::disks::run::measurement`]).

use std::time::Duration;

/// Enough for the p99 of one round, and for the p99.9 of ten rounds: ten samples lie above each.
pub(crate) const WRITES_PER_ROUND: u64 = 1_000;
/// Even with a fixed duration, a median needs this number of writes, and may take [`OVERRUN_FACTOR_MAX`] times as long
/// for them.
const WRITES_MIN: u64 = 20;
const OVERRUN_FACTOR_MAX: u32 = 10;
/// An extension is slightly longer than the rate so far requires, so that one is usually enough.
const MARGIN: f64 = 1.1;

/// The duration of a round in a default run of three minutes, and the part of it that each cell needs besides its main
/// load.
const ROUND: Duration = Duration::from_millis(16_800);
const OVERHEAD: Duration = Duration::from_millis(2_400);
const MAIN_LOAD_MAX: Duration = Duration::from_secs(4);

/// The bounds on the duration of a measurement. They are equal if it is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sampling {
    pub min: Duration,
    pub max: Duration,
}

impl Sampling {
    /// Gives the main load the time that a round with so few cells leaves. The longer it runs, the rarer the stalls
    /// that it finds.
    pub(crate) fn for_main_load(self, cells: usize) -> Sampling {
        let share = (ROUND / cells.max(1) as u32).saturating_sub(OVERHEAD);
        Sampling { min: share.min(MAIN_LOAD_MAX).clamp(self.min, self.max), ..self }
    }

    /// How much longer to run a load that has enough writes, but no complete snapshot. `None` at the time limit.
    pub(crate) fn extension(self, elapsed: Duration) -> Option<Duration> {
        (elapsed < self.max).then(|| elapsed.saturating_mul(2).min(self.max - elapsed))
    }

    /// How much longer to run the load, after it has completed `writes` in `elapsed`. `None` if the measurement is
    /// complete.
    pub(crate) fn next(self, writes: u64, elapsed: Duration) -> Option<Duration> {
        if elapsed.is_zero() {
            return Some(self.min);
        }

        if writes < WRITES_PER_ROUND && elapsed < self.max {
            let factor = (WRITES_PER_ROUND - writes) as f64 / writes.max(1) as f64 * MARGIN;
            let needed = Duration::try_from_secs_f64(elapsed.as_secs_f64() * factor).unwrap_or(Duration::MAX);
            // A rate that includes a stall overestimates what is needed, so an extension is at most four times the time
            // so far.
            let extension = needed.min(elapsed.saturating_mul(4)).max(self.min / 4);
            return Some(extension.min(self.max - elapsed));
        }

        (writes < WRITES_MIN && elapsed < self.min.saturating_mul(OVERRUN_FACTOR_MAX)).then_some(self.min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The writes and the milliseconds of a measurement on a disk that takes `write_ms` per write.
    fn measure(max_ms: u64, write_ms: f64) -> (u64, u128) {
        let sampling = Sampling { min: Duration::from_millis(400), max: Duration::from_millis(max_ms) };
        let mut writes = 0;
        let mut elapsed = Duration::ZERO;
        while let Some(duration) = sampling.next(writes, elapsed) {
            writes += (duration.as_secs_f64() * 1e3 / write_ms) as u64;
            elapsed += duration;
        }
        (writes, elapsed.as_millis())
    }

    #[test]
    fn a_slow_disk_is_measured_until_it_has_enough_samples_or_the_time_is_up() {
        assert_eq!(measure(6_000, 0.125), (3_200, 400));
        for write_ms in [0.5, 1.0, 4.0, 5.5] {
            let (writes, _) = measure(6_000, write_ms);
            assert!((1_000..1_250).contains(&writes), "{write_ms} ms: {writes}");
        }
        assert_eq!([measure(6_000, 40.0), measure(6_000, 1e9)], [(150, 6_000), (0, 6_000)]);
    }

    #[test]
    fn a_fixed_duration_is_extended_only_for_a_median() {
        assert_eq!([4.0, 40.0, 1e9].map(|write_ms| measure(400, write_ms)), [(100, 400), (20, 800), (0, 4_000)]);
    }
}
