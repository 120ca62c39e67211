//! How much a metric changed between two groups of repeats, and whether the change is statistically significant.
//!
//! The change is the median of the ratios of all pairs, one repeat from each side (the Hodges-Lehmann estimator). Its
//! confidence interval comes from the Mann-Whitney rank-sum test. Neither assumes a distribution, and one outlier has
//! little weight.
//!
//! **Invariants**: no I/O. If nothing changed, the interval excludes 0 % in at most one of twenty comparisons.
//!
//! **Not here**: repeats that belong together in pairs, such as the rounds of one run.

use super::median;

/// A change at this level of confidence: two-sided, normal distribution.
const DEVIATIONS: f64 = 1.96;
const WIDE_DEVIATIONS: f64 = 2.576;
/// More repeats than this would add nothing but time.
const REPEATS_MAX: usize = 1000;

/// A metric after a change, divided by the metric before it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Change {
    pub ratio: f64,
    /// The interval that the ratio lies in with 95 % confidence; `None` if there are too few repeats for one.
    pub interval: Option<(f64, f64)>,
    /// The same with 99 % confidence, or with as much as the repeats allow.
    pub wide_interval: Option<(f64, f64)>,
}

impl Change {
    /// Compares the repeats of both sides. Values that are not above 0 do not count. `None` if one side has no other.
    pub fn between(before: &[f64], after: &[f64]) -> Option<Change> {
        let logs = |repeats: &[f64]| -> Vec<f64> {
            repeats.iter().filter(|value| **value > 0.0).take(REPEATS_MAX).map(|value| value.ln()).collect()
        };
        let before = logs(before);
        let after = logs(after);

        let mut ratios: Vec<f64> = after.iter().flat_map(|a| before.iter().map(move |b| a - b)).collect();
        ratios.sort_by(f64::total_cmp);
        let last = ratios.len().checked_sub(1)?;

        let skip = |deviations| ranks_to_skip(before.len(), after.len(), deviations);
        let ends = |skip: usize| (ratios[skip].exp(), ratios[last - skip].exp());
        let interval = skip(DEVIATIONS).map(ends);
        let wide_interval = interval.map(|_| ends(skip(WIDE_DEVIATIONS).unwrap_or(0)));
        Some(Change { ratio: median(ratios).exp(), interval, wide_interval })
    }

    /// True if the repeats show that the metric changed, in whichever direction.
    pub fn is_certain(&self) -> bool {
        self.interval.is_some_and(|(low, high)| low > 1.0 || high < 1.0)
    }
}

/// The number of ratios to leave out at each end of the sorted list: the critical value of the rank-sum test, from its
/// normal approximation. `None` if there are too few repeats.
fn ranks_to_skip(before: usize, after: usize, deviations: f64) -> Option<usize> {
    let m = before as f64;
    let n = after as f64;
    let skip = m * n / 2.0 - 0.5 - deviations * (m * n * (m + n + 1.0) / 12.0).sqrt();
    (skip >= 0.0).then_some(skip as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn the_critical_values_are_those_of_printed_tables() {
        for (before, after, value) in [(4, 4, 0), (3, 5, 0), (4, 5, 1), (5, 5, 2), (6, 6, 5), (7, 7, 8), (10, 10, 23)] {
            assert_eq!(ranks_to_skip(before, after, DEVIATIONS), Some(value), "{before} and {after} repeats");
        }
        for (before, after) in [(1, 1), (3, 3), (2, 7), (1, 30)] {
            assert_eq!(ranks_to_skip(before, after, DEVIATIONS), None, "{before} and {after} repeats are too few");
        }
    }

    /// Repeats of a metric with noise. One in ten is disturbed and up to three times as high.
    fn repeats(metric: f64, count: usize, random: &mut SmallRng) -> Vec<f64> {
        let mut repeat = || {
            let disturbed = if random.random_bool(0.1) { random.random_range(1.0..3.0) } else { 1.0 };
            metric * random.random_range(0.95..1.05) * disturbed
        };
        (0..count).map(|_| repeat()).collect()
    }

    /// The share of comparisons for which `is_so` holds, if the second side is `factor` times as high.
    fn share(factor: f64, count: usize, is_so: impl Fn(&Change) -> bool) -> f64 {
        let mut random = SmallRng::seed_from_u64(3);
        let mut change = || {
            let before = repeats(100.0, count, &mut random);
            Change::between(&before, &repeats(100.0 * factor, count, &mut random)).unwrap()
        };
        (0..2000).filter(|_| is_so(&change())).count() as f64 / 2000.0
    }

    #[test]
    fn without_a_change_few_comparisons_show_one() {
        for count in [4, 5, 8, 20] {
            let wrong = share(1.0, count, Change::is_certain);
            assert!(wrong <= 0.055, "{count} repeats: {wrong}");
        }
    }

    #[test]
    fn a_real_change_is_found_and_lies_in_its_interval() {
        assert!(share(1.1, 8, Change::is_certain) > 0.8);
        let contains = |change: &Change| change.interval.is_some_and(|(low, high)| low <= 1.1 && 1.1 <= high);
        assert!(share(1.1, 8, contains) >= 0.94);
        let change = Change::between(&[100.0], &[110.0]).unwrap();
        assert!((change.ratio - 1.1).abs() < 1e-9);
        assert!(change.interval.is_none());
        assert!(!change.is_certain());
        assert!(Change::between(&[], &[1.0]).is_none());
        assert!(Change::between(&[1.0], &[0.0]).is_none());
    }
}
