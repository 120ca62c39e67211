//! The ways in which a time series departs from a steady state: level shifts and gradual drift ([`Trend`]), and
//! collapses that are too short to be a phase.
//!
//! **Invariants**: no I/O, no randomness.
//!
//! **Not here**: the algorithm that locates level shifts ([`super::change_points`]).

use super::change_points::{SIDE_MIN, change_points, ranks};
use super::median;
use serde::{Deserialize, Serialize};

/// How many standard deviations Spearman's correlation with time must be from zero. Chance exceeds it in 1.2 % of all
/// series.
const DEVIATIONS: f64 = 2.5;
/// A change is gradual if the ends of the run differ by this factor more than any two phases.
const GRADUAL: f64 = 1.1;
/// The throughput has collapsed if it is below this share of the usual one.
const COLLAPSED_SHARE: f64 = 0.5;
/// A collapse that costs fewer requests may be chance, because a short interval of a slow disk has only a few.
const MISSING_MIN: f64 = 25.0;

/// The lasting changes in a time series.
#[derive(Clone, Debug)]
pub struct Trend {
    /// The indices at which the series changes its level, in ascending order.
    pub level_shifts: Vec<usize>,
    /// A significant difference between the two ends of the series. A level shift can cause one too.
    pub drift: Option<Drift>,
    ratio_min: f64,
}

impl Trend {
    /// Analyzes `series`, ignoring changes by less than the factor `ratio_min`.
    pub fn of(series: &[f64], ratio_min: f64) -> Trend {
        Trend { level_shifts: change_points(series, ratio_min), drift: drift(series, ratio_min), ratio_min }
    }

    /// The drift, unless the differences between the levels of the run's phases explain it.
    pub fn gradual_drift(&self, phase_levels: &[f64]) -> Option<Drift> {
        let drift = self.drift?;
        let highest = phase_levels.iter().copied().reduce(f64::max)?;
        let lowest = phase_levels.iter().copied().reduce(f64::min)?;
        let between_phases = highest / lowest.max(0.1);

        let is_gradual = between_phases < self.ratio_min || drift.ratio() > between_phases * GRADUAL;
        is_gradual.then_some(drift)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Drift {
    pub first: f64,
    pub last: f64,
}

impl Drift {
    /// The higher level divided by the lower one.
    pub fn ratio(self) -> f64 {
        self.first.max(self.last) / self.first.min(self.last).max(0.1)
    }
}

/// Finds a drift by at least the factor `ratio_min` whose correlation with time is significant.
fn drift(values: &[f64], ratio_min: f64) -> Option<Drift> {
    if values.len() < 2 * SIDE_MIN {
        return None;
    }

    let tenth = (values.len() / 10).max(SIDE_MIN - 1);
    let first = median(values[..tenth].to_vec());
    let last = median(values[values.len() - tenth..].to_vec());

    let count = values.len() as f64;
    let middle = (count + 1.0) / 2.0;
    let products = ranks(values).into_iter().zip(1..).map(|(rank, at)| (rank - middle) * (f64::from(at) - middle));
    let correlation = products.sum::<f64>() / (count * (count * count - 1.0) / 12.0);
    let is_significant = correlation * (last - first).signum() * (count - 1.0).sqrt() >= DEVIATIONS;
    (is_significant && first.max(last) >= first.min(last) * ratio_min).then_some(Drift { first, last })
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Throughput {
    /// The start of the interval, in seconds since the start of the measured time.
    pub at_s: f64,
    pub seconds: f64,
    pub ops_per_s: f64,
}

/// The number of times that the throughput of a closed loop fell below half of its usual level. That level is the upper
/// quartile, so that it holds for a disk that is frozen half the time.
pub fn collapses(intervals: &[Throughput]) -> usize {
    let mut rates: Vec<f64> = intervals.iter().map(|interval| interval.ops_per_s).collect();
    rates.sort_by(f64::total_cmp);
    let Some(usual) = rates.get(rates.len() * 3 / 4) else { return 0 };

    let is_low = |interval: &Throughput| interval.ops_per_s < usual * COLLAPSED_SHARE;
    let missing = |episode: &[Throughput]| {
        episode.iter().map(|interval| (usual - interval.ops_per_s) * interval.seconds).sum::<f64>()
    };
    let episodes = intervals.chunk_by(|a, b| is_low(a) == is_low(b));
    episodes.filter(|episode| is_low(&episode[0]) && missing(episode) >= MISSING_MIN).count()
}

/// The interval with the lowest throughput. A short rest at the end of a run does not count.
pub fn slowest(intervals: &[Throughput]) -> Option<Throughput> {
    let length = intervals.first()?.seconds;
    let whole = intervals.iter().filter(|interval| interval.seconds >= length / 2.0);
    whole.min_by(|a, b| a.ops_per_s.total_cmp(&b.ops_per_s)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn an_even_decline_is_found_and_noise_is_not() {
        let found = |end: f64| {
            let is_found = |seed: &u64| {
                let mut random = SmallRng::seed_from_u64(*seed);
                let value = |at: u32| (1.0 + (end - 1.0) * f64::from(at) / 179.0) * random.random_range(0.8..1.2);
                drift(&(0..180).map(value).collect::<Vec<_>>(), 1.3).is_some()
            };
            (0..100).filter(is_found).count()
        };
        assert!(found(0.6) >= 97, "{} and {}", found(0.6), found(1.0));
        assert!(found(1.0) <= 1, "{} and {}", found(0.6), found(1.0));
        assert_eq!([drift(&[], 1.3), drift(&[0.0; 50], 1.3), drift(&[f64::NAN; 50], 1.3)], [None; 3]);
    }

    #[test]
    fn collapses_are_counted_unless_they_are_a_few_requests() {
        let of = |rates: &[f64], seconds| {
            let interval = |ops_per_s: &f64| Throughput { at_s: 0.0, seconds, ops_per_s: *ops_per_s };
            collapses(&rates.iter().map(interval).collect::<Vec<_>>())
        };
        assert_eq!(of(&[900.0, 0.0, 0.0, 1_000.0].repeat(5), 1.0), 5);
        assert_eq!([of(&[10.0, 0.0, 10.0, 10.0].repeat(5), 0.1), of(&[], 1.0)], [0, 0]);
    }
}
