//! Statistics for timings from a noisy machine: which candidate is the fastest, which one stalls, what changed, and
//! which differences are significant.
//!
//! ```text
//! rounds     everything is measured once in each round
//! histogram ─ percentiles ─ latencies             tail latency
//!             few_rounds ─ ranking, change        typical latency
//!             change_points                       level shifts in a time series
//!             trends                              steadiness: level shifts, drift and collapses
//!             omission                            stalls in a closed loop
//! ```
//!
//! **Invariant**: no I/O.
//!
//! **Not here**: measuring, formatting.

pub mod change;
pub mod change_points;
pub mod histogram;
pub mod latencies;
pub mod omission;
pub mod percentiles;
pub mod rounds;
pub mod trends;

mod few_rounds;
mod ranking;

pub use ranking::{Candidate, Ranking, Ratio, compare, rank};
use std::collections::BTreeMap;

/// The median. For an even number of values, the mean of the two in the middle.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    if values.len().is_multiple_of(2) { (values[middle - 1] + values[middle]) / 2.0 } else { values[middle] }
}

/// How often each value occurs.
pub fn tally<'a, T: Copy + Ord + 'a>(values: impl Iterator<Item = &'a T>) -> BTreeMap<T, u64> {
    let mut counts = BTreeMap::new();
    for value in values {
        *counts.entry(*value).or_default() += 1;
    }
    counts
}

pub fn median_of(values: impl Iterator<Item = f64>) -> Option<f64> {
    let values: Vec<f64> = values.collect();
    (!values.is_empty()).then(|| median(values))
}

/// Drops values that occurred before.
pub fn once<T: PartialEq>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut unique = Vec::new();
    for value in values {
        if !unique.contains(&value) {
            unique.push(value);
        }
    }
    unique
}

pub fn tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}
