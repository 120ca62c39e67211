//! How times and sizes are distributed, in little memory: percentiles for monitoring tools.
//!
//! A [`corral_engine::histogram::Histogram`] is exact to one per cent, and takes 35 KB. Here each power of two has 16
//! buckets, which take at most 4 KB. So a percentile is at most 6 % too low, and never too high.
//!
//! **Invariant**: recording never fails, and allocates only for a value in a higher power of two than all before.

use hdrhistogram::Histogram;
use std::time::Duration;

/// Larger values are counted as this one. As a time in µs, these are 19 hours.
const HIGHEST: u64 = (1 << 36) - 1;

/// Number, sum and extremes of some values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub count: u64,
    pub sum: u64,
    /// The smallest one. 0 if there are none.
    pub min: u64,
    pub max: u64,
}

impl Tally {
    #[inline]
    pub fn add(&mut self, value: u64) {
        self.min = if self.count == 0 { value } else { self.min.min(value) };
        self.max = self.max.max(value);
        self.sum = self.sum.saturating_add(value);
        self.count += 1;
    }

    /// Adds a duration, in µs.
    pub fn time(&mut self, took: Duration) {
        self.add(micros(took));
    }

    pub fn plus(&self, other: &Tally) -> Tally {
        match (self.count, other.count) {
            (0, _) => *other,
            (_, 0) => *self,
            _ => Tally {
                count: self.count + other.count,
                sum: self.sum.saturating_add(other.sum),
                min: self.min.min(other.min),
                max: self.max.max(other.max),
            },
        }
    }
}

/// Counts how often values of each size were recorded.
#[derive(Clone, Debug)]
pub struct Distribution {
    all: Tally,
    counts: Histogram<u64>,
}

impl Default for Distribution {
    fn default() -> Distribution {
        Distribution { all: Tally::default(), counts: Histogram::new(1).expect("the precision is valid") }
    }
}

impl Distribution {
    pub fn record_n(&mut self, value: u64, count: u64) {
        if count > 0 {
            self.all = self.all.plus(&Tally { count, sum: value.saturating_mul(count), min: value, max: value });
            self.counts.record_n(value.min(HIGHEST), count).expect("the buckets grow as needed");
        }
    }

    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records one duration, in µs.
    pub fn time(&mut self, took: Duration) {
        self.record(micros(took));
    }

    pub fn all(&self) -> Tally {
        self.all
    }

    pub fn add(&mut self, other: &Distribution) {
        self.all = self.all.plus(&other.all);
        self.counts.add(&other.counts).expect("the buckets grow as needed");
    }

    /// The value below or at which this fraction of the values lies. 0 if there are none.
    pub fn quantile(&self, quantile: f64) -> u64 {
        value_at(&self.counts, quantile).unwrap_or(0)
    }

    /// The same for the values recorded after `earlier`, an older reading. `None` if there are none. After a reset,
    /// `earlier` is not an older reading, and all values count.
    pub fn quantile_since(&self, earlier: &Distribution, quantile: f64) -> Option<u64> {
        let mut between = self.counts.clone();
        let is_older = between.subtract(&earlier.counts).is_ok();
        value_at(if is_older { &between } else { &self.counts }, quantile)
    }
}

fn value_at(counts: &Histogram<u64>, quantile: f64) -> Option<u64> {
    (!counts.is_empty()).then(|| counts.lowest_equivalent(counts.value_at_quantile(quantile)))
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_close_and_those_of_a_period_are_its_own() {
        let mut all = Distribution::default();
        assert_eq!((all.quantile(0.99), all.all()), (0, Tally::default()));
        for value in 1..=1000 {
            all.record(value);
        }
        assert_eq!([0.0, 0.5, 0.99, 1.0].map(|quantile| all.quantile(quantile)), [1, 496, 960, 992]);
        assert_eq!(all.all(), Tally { count: 1000, sum: 500_500, min: 1, max: 1000 });
        let earlier = all.clone();
        assert_eq!(all.quantile_since(&earlier, 0.99), None);
        all.record_n(7, 3);
        assert_eq!(all.quantile_since(&earlier, 0.99), Some(7));
        assert_eq!(Distribution::default().quantile_since(&earlier, 0.5), None);
    }

    #[test]
    fn distributions_are_added_and_large_values_do_no_harm() {
        let mut one = Distribution::default();
        let mut other = Distribution::default();
        one.time(Duration::from_millis(2));
        other.record_n(u64::MAX, 2);
        other.record_n(5, 0);
        one.add(&other);
        assert_eq!((one.all().count, one.all().min, one.all().max), (3, 2000, u64::MAX));
        assert_eq!(one.quantile(1.0), 31 << 31);
    }
}
