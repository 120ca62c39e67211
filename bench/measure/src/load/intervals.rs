//! The time series of a run: its phases, and the results of each `--interval`.
//!
//! Each load thread records its own intervals with an [`IntervalRecorder`]. The main thread merges them with
//! [`Merger`] while the load runs, for the live line, the JSON and the interval log.
//!
//! **Invariants**: all threads have the same intervals, and one begins where the window begins. A request
//! counts in the interval in which its reply came, or in which it was given up. So the latencies of all
//! intervals together are those of the whole run.
//!
//! **Not here**: formatting.

use crate::load::latency::Latency;
use crate::statistics::histogram::{histogram, text};
use crate::statistics::tenths;
use crate::statistics::trends::Throughput;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The phases of a run, in nanoseconds since its start.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Window {
    /// Start of warm-up and of the first request.
    pub begin: u64,
    /// End of warm-up and start of the measured window.
    pub from: u64,
    /// End of the measured window. No request is due at or after it.
    pub end: u64,
}

impl Window {
    /// True if `at` lies between the warm-up and the end.
    pub fn contains(&self, at: u64) -> bool {
        self.from <= at && at < self.end
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Interval {
    /// Its start, in ns since the start of the run.
    pub from: u64,
    pub end: u64,
    /// Replies without an error. Those after the end of the window do not count.
    pub replies: u64,
    /// Refused, lost and unanswered requests.
    pub errors: u64,
    /// Latencies from the moment when a request was due.
    #[serde(with = "text")]
    pub latencies: Histogram<u64>,
}

#[derive(Debug)]
pub(crate) struct IntervalRecorder {
    window: Window,
    length: u64,
    current: Interval,
    past: Vec<Interval>,
}

impl IntervalRecorder {
    /// Records intervals of `length` ns, from the start of the warm-up on.
    pub(crate) fn new(window: Window, length: u64) -> IntervalRecorder {
        let current = interval(&window, length, window.begin);
        IntervalRecorder { window, length, current, past: Vec::new() }
    }

    /// The interval that contains `now`. Times never go back.
    pub(crate) fn at(&mut self, now: u64) -> &mut Interval {
        while now >= self.current.end {
            let next = interval(&self.window, self.length, self.current.end);
            self.past.push(std::mem::replace(&mut self.current, next));
        }
        &mut self.current
    }

    /// The intervals that ended before `now` and have not been returned yet.
    pub(crate) fn past(&mut self, now: u64) -> Vec<Interval> {
        self.at(now);
        std::mem::take(&mut self.past)
    }
}

impl Default for IntervalRecorder {
    fn default() -> IntervalRecorder {
        IntervalRecorder::new(Window::default(), u64::MAX)
    }
}

/// The interval that begins at `from`. It ends at a multiple of `length` from the start of the window, or at
/// the end of the window.
fn interval(window: &Window, length: u64, from: u64) -> Interval {
    let ahead = window.from.saturating_sub(from) % length;
    let end = if ahead > 0 { from + ahead } else { from + length };
    let end = if from < window.end { end.min(window.end) } else { end };
    Interval { from, end, replies: 0, errors: 0, latencies: histogram() }
}

/// Merges the intervals of all threads.
#[derive(Debug)]
pub struct Merger {
    threads: usize,
    /// Intervals that some threads have not reported yet, with the number of those that have.
    open: BTreeMap<u64, (usize, Interval)>,
}

impl Merger {
    pub fn new(threads: usize) -> Merger {
        Merger { threads, open: BTreeMap::new() }
    }

    /// Adds the interval of one thread. Returns the merged interval when no thread is missing.
    pub fn add(&mut self, mut interval: Interval) -> Option<Interval> {
        let mut reported = 1;
        if let Some((earlier, other)) = self.open.remove(&interval.from) {
            reported += earlier;
            interval.replies += other.replies;
            interval.errors += other.errors;
            interval.latencies += other.latencies;
        }

        if reported == self.threads {
            return Some(interval);
        }
        self.open.insert(interval.from, (reported, interval));
        None
    }

    /// The intervals that some threads never reported: those in which a thread had ended already.
    pub fn rest(&mut self) -> Vec<Interval> {
        std::mem::take(&mut self.open).into_values().map(|(_, interval)| interval).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IntervalSample {
    /// Its start, in seconds since the start of the measured time. Negative during the warm-up.
    pub at_s: f64,
    /// Replies without an error per second; `None` after the end of the measured time.
    pub ops_per_s: Option<f64>,
    pub errors: u64,
    pub mean_us: Option<f64>,
    pub p50_us: Option<f64>,
    pub p99_us: Option<f64>,
    pub max_us: Option<f64>,
}

impl IntervalSample {
    /// The throughput of the measured intervals of a run that ends at `end_s`.
    pub fn throughput(intervals: &[IntervalSample], end_s: f64) -> Vec<Throughput> {
        let ends = intervals.iter().skip(1).map(|next| next.at_s).chain([end_s]);
        let mut series = Vec::new();
        for (sample, until_s) in intervals.iter().zip(ends) {
            if sample.at_s >= 0.0
                && let Some(ops_per_s) = sample.ops_per_s
            {
                series.push(Throughput { at_s: sample.at_s, seconds: until_s - sample.at_s, ops_per_s });
            }
        }
        series
    }

    pub fn of(interval: &Interval, window: &Window) -> IntervalSample {
        let latency = Latency::of(&interval.latencies);
        let ns = interval.end.min(window.end).saturating_sub(interval.from);
        IntervalSample {
            at_s: (interval.from as f64 - window.from as f64) / 1e9,
            ops_per_s: (ns > 0).then(|| tenths(interval.replies as f64 * 1e9 / ns as f64)),
            errors: interval.errors,
            mean_us: latency.mean,
            p50_us: latency.p50,
            p99_us: latency.p99,
            max_us: latency.max,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(window: Window, length: u64, until: u64) -> Vec<(u64, u64)> {
        let mut recorder = IntervalRecorder::new(window, length);
        recorder.past(until).iter().map(|interval| (interval.from, interval.end)).collect()
    }

    #[test]
    fn an_interval_begins_and_ends_with_the_window() {
        let window = Window { begin: 30, from: 250, end: 520 };
        let expected = [(30, 50), (50, 150), (150, 250), (250, 350), (350, 450), (450, 520), (520, 620)];
        assert_eq!(bounds(window, 100, 620), expected);
        assert_eq!(bounds(Window { begin: 50, ..window }, 100, 150), [(50, 150)]);
        assert_eq!(bounds(Window { begin: 250, ..window }, 1_000, 520), [(250, 520)]);
    }

    #[test]
    fn an_interval_is_complete_when_every_thread_has_reported_it() {
        let window = Window { begin: 0, from: 0, end: 300 };
        let thread = |replies: u64| {
            let mut recorder = IntervalRecorder::new(window, 100);
            for at in [0, 100, 200] {
                recorder.at(at).replies = replies;
                recorder.at(at).latencies.record(replies).unwrap();
            }
            recorder.past(300)
        };
        let mut merger = Merger::new(2);
        let one = thread(1);
        let mut other = thread(10);
        other.pop();
        assert!(one.into_iter().all(|interval| merger.add(interval).is_none()));
        let counts = |interval: Interval| (interval.from, interval.replies, interval.latencies.len());
        let merged: Vec<_> = other.into_iter().filter_map(|interval| merger.add(interval)).map(counts).collect();
        assert_eq!(merged, [(0, 11, 2), (100, 11, 2)]);
        assert_eq!(merger.rest().into_iter().map(counts).collect::<Vec<_>>(), [(200, 1, 1)]);
    }
}
