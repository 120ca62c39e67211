//! The curve of a latency distribution: percentiles that stand closer together towards the slowest requests.
//!
//! **Invariant**: the curve ends where fewer than [`ABOVE_MIN`] requests were slower. Beyond that, a single
//! request would determine its shape.
//!
//! **Not here**: drawing.

use corral_table::numbers::trimmed;
use hdrhistogram::Histogram;
use std::collections::BTreeMap;

/// A percentile is reported only if at least this number of values lies above it.
pub const ABOVE_MIN: f64 = 10.0;

/// The share of slower requests, in parts per million, of all points in one decade.
const STEPS: [u32; 5] = [10, 7, 5, 3, 2];

/// Latencies in µs by percentile, from `"50"` to at most `"99.999"`. `latencies` is in ns, and stands for `count`
/// requests.
pub fn curve_us(latencies: &Histogram<u64>, count: u64) -> BTreeMap<String, f64> {
    curve_of(count, |quantile| Some(latencies.value_at_quantile(quantile).min(latencies.max())))
}

/// The same for any distribution. `at` returns the latency of a quantile in ns, if it is known.
pub(super) fn curve_of(count: u64, at: impl Fn(f64) -> Option<u64>) -> BTreeMap<String, f64> {
    let decades = [10_000, 1_000, 100, 10, 1].into_iter();
    let slower_ppm = decades.flat_map(|decade| STEPS.map(|step| step * decade)).chain([200_000, 300_000, 500_000]);
    let points = slower_ppm.filter(|ppm| count as f64 * f64::from(*ppm) / 1e6 >= ABOVE_MIN);

    let point = |ppm: u32| {
        let percentile = 100.0 - f64::from(ppm) / 1e4;
        let ns = at(percentile / 100.0)?;
        let us = (ns as f64 / 100.0).round() / 10.0;
        Some((trimmed(percentile, 4), us))
    };
    points.filter_map(point).collect()
}

/// The points of such a curve, as `(one request in so many is slower, latency in µs)`.
pub fn points(percentiles_us: &BTreeMap<String, f64>) -> Vec<(f64, f64)> {
    let point = |(percentile, us): (&String, &f64)| {
        let slower = 1.0 - percentile.parse::<f64>().ok()? / 100.0;
        (slower > 0.0).then(|| (1.0 / slower, *us))
    };
    percentiles_us.iter().filter_map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::histogram::histogram;

    #[test]
    fn the_curve_ends_where_too_few_requests_were_slower() {
        let mut latencies = histogram();
        for us in 1..=10_000 {
            latencies.record(us * 1000).unwrap();
        }
        let curve = curve_us(&latencies, latencies.len());
        let names: Vec<&str> = curve.keys().map(String::as_str).collect();
        assert_eq!(names[..5], ["50", "70", "80", "90", "93"], "in ascending order");
        assert_eq!((names.len(), names[names.len() - 1]), (14, "99.9"));
        assert!(curve.iter().all(|(name, us)| (us / (name.parse::<f64>().unwrap() * 100.0) - 1.0).abs() < 0.002));
        assert!(curve_us(&histogram(), 0).is_empty());
    }
}
