//! Coordinated omission: a closed loop sends nothing while it waits, so a stall of any length is one slow sample, and
//! percentiles hide a disk that is frozen half the time. Here a stall counts by its duration.
//!
//! **Invariants**: no I/O. Latencies are in ns, of a closed loop. With several requests in flight, their times add up.
//!
//! **Not here**: open loops, which measure each request from the time when it was due ([`crate::load`]).

use super::latencies::counts;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// A stall takes at least this long, and at least [`STALL_FACTOR`] times the median.
const STALL_NS: u64 = 5_000_000;
const STALL_FACTOR: u64 = 10;
/// From this share of the time on, stalls make the median misleading.
const MISLEADING_SHARE: f64 = 0.2;

/// Adds the requests that stalls have held back in a loop with one in flight, as if one were due at every median
/// latency.
pub fn corrected(latencies: &Histogram<u64>) -> Histogram<u64> {
    latencies.clone_correct(latencies.value_at_quantile(0.5))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StalledTime {
    pub measured_s: f64,
    pub stalled_s: f64,
    pub longest_s: f64,
}

impl StalledTime {
    /// That of a mix of operations, each of which is judged against its own median.
    pub fn of<'a>(operations: impl IntoIterator<Item = &'a Histogram<u64>>) -> StalledTime {
        let mut time = StalledTime::default();
        for latencies in operations {
            time.add(counts(latencies), latencies.value_at_quantile(0.5));
        }
        time
    }

    /// Adds a measurement of something that usually takes `median_ns`.
    pub fn add(&mut self, latencies: impl IntoIterator<Item = (u64, u64)>, median_ns: u64) {
        for (ns, count) in latencies {
            let seconds = ns as f64 / 1e9;
            self.measured_s += seconds * count as f64;
            if ns >= STALL_NS.max(median_ns.saturating_mul(STALL_FACTOR)) {
                self.stalled_s += seconds * count as f64;
                self.longest_s = self.longest_s.max(seconds);
            }
        }
    }

    /// The same in whole microseconds, which survive a round trip through JSON.
    pub fn rounded(self) -> StalledTime {
        let round = |seconds: f64| (seconds * 1e6).round() / 1e6;
        StalledTime {
            measured_s: round(self.measured_s),
            stalled_s: round(self.stalled_s),
            longest_s: round(self.longest_s),
        }
    }

    /// A sentence without a full stop, if there were so many stalls that the median is misleading.
    pub fn warning(&self) -> Option<String> {
        let share = self.stalled_s / self.measured_s;
        (share >= MISLEADING_SHARE).then(|| {
            let percent = share * 100.0;
            let longest_ms = self.longest_s * 1e3;
            format!("requests stalled for {percent:.0} % of the measured time, for up to {longest_ms:.0} ms")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::histogram::histogram;

    const MS: u64 = 1_000_000;

    #[test]
    fn one_long_stall_counts_by_its_duration() {
        let mut latencies = histogram();
        latencies.record_n(MS, 2_000).unwrap();
        assert_eq!(corrected(&latencies), latencies);
        latencies.record(2_000 * MS).unwrap();
        assert!(latencies.value_at_quantile(0.99) < 2 * MS);
        assert!((1_900..2_000).contains(&(corrected(&latencies).value_at_quantile(0.99) / MS)));
    }

    #[test]
    fn a_slow_disk_is_not_a_stalling_one() {
        let warning = |latencies: [(u64, u64); 2]| {
            let mut time = StalledTime::default();
            time.add(latencies, latencies[0].0);
            time.warning()
        };
        let frozen = warning([(MS, 2_000), (1_000 * MS, 2)]).unwrap();
        assert_eq!(frozen, "requests stalled for 50 % of the measured time, for up to 1000 ms");
        assert_eq!([warning([(40 * MS, 50), (120 * MS, 40)]), warning([(MS, 2_000), (50 * MS, 2)])], [None, None]);
        assert_eq!(StalledTime::default().warning(), None);
    }
}
