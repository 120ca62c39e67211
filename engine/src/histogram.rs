//! Histograms of times and sizes: cheap enough to record every write, exact enough to subtract one reading from
//! another.
//!
//! The same type is used by the server that records, by the four-letter words that print it, and by the
//! benchmark that reads it over the wire and subtracts two readings. Times are in nanoseconds, so that a stage
//! of 80 ns is not rounded to zero.
//!
//! **Invariants**: only the first value allocates; recording never fails (values above [`HIGHEST`] count as
//! [`HIGHEST`]); reported values are less than one per cent too low and never too high.

use hdrhistogram::Histogram as Buckets;
use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

/// The largest value that is distinguished from larger ones: 1000 s in ns.
pub const HIGHEST: u64 = 1_000_000_000_000;

/// Counts how often each value was recorded.
#[derive(Clone, Debug, Default)]
pub struct Histogram(Option<Buckets<u64>>);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Summary {
    pub count: u64,
    /// Sum of the values, within the histogram's precision.
    pub sum: f64,
    pub p50: u64,
    pub p99: u64,
    pub p99_9: u64,
    pub max: u64,
}

impl Summary {
    /// The mean, or zero if there are no values.
    pub fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum / self.count as f64 }
    }
}

impl PartialEq for Histogram {
    fn eq(&self, other: &Histogram) -> bool {
        self.buckets() == other.buckets()
    }
}

fn empty_buckets() -> Buckets<u64> {
    Buckets::new_with_bounds(1, HIGHEST, 2).expect("valid bounds")
}

impl Histogram {
    fn buckets(&self) -> &Buckets<u64> {
        static EMPTY: LazyLock<Buckets<u64>> = LazyLock::new(empty_buckets);
        self.0.as_ref().unwrap_or_else(|| &EMPTY)
    }

    fn buckets_mut(&mut self) -> &mut Buckets<u64> {
        self.0.get_or_insert_with(empty_buckets)
    }

    pub fn record(&mut self, value: u64) {
        self.buckets_mut().saturating_record(value);
    }

    pub fn record_n(&mut self, value: u64, count: u64) {
        self.buckets_mut().saturating_record_n(value, count);
    }

    /// Records one duration, in ns.
    pub fn time(&mut self, took: Duration) {
        self.record(nanos(took));
    }

    pub fn count(&self) -> u64 {
        self.buckets().len()
    }

    pub fn add(&mut self, other: &Histogram) {
        if let Some(other) = &other.0 {
            self.buckets_mut().add(other).expect("all have the same bounds");
        }
    }

    /// The values recorded after `earlier`, an older reading of the same histogram. If `earlier` is not an
    /// older reading, because the server restarted in between, returns all values.
    pub fn since(&self, earlier: &Histogram) -> Histogram {
        let mut later = self.clone();
        match later.buckets_mut().subtract(earlier.buckets()) {
            Ok(()) => later,
            Err(_) => self.clone(),
        }
    }

    pub fn summary(&self) -> Summary {
        let all = self.buckets();
        if all.is_empty() {
            return Summary::default();
        }

        let max = all.lowest_equivalent(all.max());
        Summary {
            count: all.len(),
            // The library takes the middle of each bucket. If all values are equal, that is more than the highest one.
            sum: all.mean().min(max as f64) * all.len() as f64,
            p50: self.quantile(0.5),
            p99: self.quantile(0.99),
            p99_9: self.quantile(0.999),
            max,
        }
    }

    /// The value below or at which this fraction of the values lies. 0 gives the smallest value.
    pub fn quantile(&self, quantile: f64) -> u64 {
        self.buckets().lowest_equivalent(self.buckets().value_at_quantile(quantile))
    }

    /// For each of the ascending `bounds`, the number of values that are not above it.
    pub fn cumulative(&self, bounds: &[u64]) -> Vec<u64> {
        let mut buckets = self.buckets().iter_recorded().peekable();
        let mut count = 0;
        let mut counts = Vec::with_capacity(bounds.len());

        for &bound in bounds {
            while let Some(bucket) =
                buckets.next_if(|next| self.buckets().lowest_equivalent(next.value_iterated_to()) <= bound)
            {
                count += bucket.count_since_last_iteration();
            }
            counts.push(count);
        }
        counts
    }

    /// Parses the text that [`fmt::Display`] writes. Returns `None` for anything else.
    pub fn parse(text: &str) -> Option<Histogram> {
        let mut histogram = Histogram::default();
        for pair in text.split_ascii_whitespace() {
            let (value, count) = pair.split_once(':')?;
            histogram.record_n(value.parse().ok()?, count.parse().ok()?);
        }
        Some(histogram)
    }
}

/// Writes `value:count` for every recorded value, smallest first, separated by spaces.
impl fmt::Display for Histogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, bucket) in self.buckets().iter_recorded().enumerate() {
            let space = if nth == 0 { "" } else { " " };
            let value = self.buckets().lowest_equivalent(bucket.value_iterated_to());
            write!(f, "{space}{value}:{}", bucket.count_since_last_iteration())?;
        }
        Ok(())
    }
}

/// A duration in the unit of the histograms, ns.
pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_histogram_has_no_buckets() {
        let mut unused = Histogram::default();
        unused.add(&Histogram::default());
        assert!(unused.0.is_none());

        let used = Histogram::parse("5:1").unwrap();
        assert_eq!(used.since(&used), unused);
        assert_eq!(used.since(&unused), used);
    }

    #[test]
    fn short_times_are_not_rounded_away() {
        let mut histogram = Histogram::default();
        histogram.time(Duration::from_nanos(83));
        histogram.time(Duration::from_secs(100_000));
        let summary = histogram.summary();
        assert_eq!((summary.count, summary.p50), (2, 83));
        assert!(summary.max as f64 >= 0.99 * HIGHEST as f64, "{summary:?}");
    }

    #[test]
    fn the_mean_of_equal_values_is_not_above_them() {
        let mut histogram = Histogram::default();
        histogram.record_n(4096, 3);
        assert_eq!((histogram.summary().mean(), histogram.summary().max), (4096.0, 4096));
    }

    #[test]
    fn the_difference_of_two_readings_holds_the_values_in_between() {
        let mut histogram = Histogram::default();
        for _ in 0..1000 {
            histogram.record(5);
        }
        let earlier = Histogram::parse(&histogram.to_string()).unwrap();
        histogram.record_n(123_456, 10);
        let later = Histogram::parse(&histogram.to_string()).unwrap();
        let between = later.since(&earlier).summary();
        assert_eq!(between.count, 10);
        assert!((between.p50 as f64 / 123_456.0 - 1.0).abs() < 0.01, "{between:?}");
        assert_eq!(earlier.since(&later), earlier, "not an older reading of the same one");
    }

    #[test]
    fn values_are_counted_up_to_each_bound() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.cumulative(&[1, 10]), [0, 0]);
        for value in [1, 5, 10, 11, 5000].into_iter() {
            histogram.record(value);
        }
        assert_eq!(histogram.cumulative(&[1, 4, 10, 100, HIGHEST]), [1, 1, 3, 4, 5]);
        assert_eq!(histogram.quantile(0.0), 1);
    }

    #[test]
    fn a_written_histogram_is_parsed_back_unchanged() {
        let mut histogram = Histogram::default();
        assert_eq!(Histogram::parse(&histogram.to_string()), Some(histogram.clone()));
        for exponent in 0..40 {
            histogram.record_n(1 << exponent, exponent + 1);
            histogram.record(3 << exponent);
        }
        let back = Histogram::parse(&histogram.to_string()).unwrap();
        assert_eq!(back.to_string(), histogram.to_string());
        assert_eq!(back.summary().p99, histogram.summary().p99);
        assert_eq!(Histogram::parse("12:x"), None);
        assert_eq!(Histogram::parse("imok"), None);
    }
}
