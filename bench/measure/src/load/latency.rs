//! The distribution of latencies, as tables and JSON show it.
//!
//! **Invariants**: times are in µs with one decimal. A percentile exists if there are enough latencies for one
//! above it. What does not exist is `null` in JSON and a dash in tables, never 0.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// The distribution of latencies, in µs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Latency {
    pub count: u64,
    pub min: Option<f64>,
    pub mean: Option<f64>,
    pub p50: Option<f64>,
    pub p90: Option<f64>,
    pub p95: Option<f64>,
    pub p99: Option<f64>,
    pub p99_9: Option<f64>,
    pub p99_99: Option<f64>,
    pub max: Option<f64>,
}

impl Latency {
    /// From a histogram in nanoseconds.
    pub fn of(histogram: &Histogram<u64>) -> Latency {
        let count = histogram.len();
        let us = |needed: u64, ns: f64| (count >= needed).then(|| (ns / 100.0).round() / 10.0);
        let at = |needed, quantile| us(needed, histogram.value_at_quantile(quantile).min(histogram.max()) as f64);
        Latency {
            count,
            min: us(1, histogram.min() as f64),
            mean: us(1, histogram.mean()),
            p50: at(1, 0.5),
            p90: at(10, 0.9),
            p95: at(20, 0.95),
            p99: at(100, 0.99),
            p99_9: at(1_000, 0.999),
            p99_99: at(10_000, 0.9999),
            max: us(1, histogram.max() as f64),
        }
    }

    /// The p99; the longest latency if there are too few for one.
    pub fn p99_or_max(&self) -> Option<f64> {
        self.p99.or(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::histogram::histogram;

    #[test]
    fn metrics_without_enough_latencies_do_not_exist() {
        let mut latencies = histogram();
        let json = |latencies: &_| serde_json::to_value(Latency::of(latencies)).unwrap();
        assert!(json(&latencies)["p50"].is_null());
        assert!(json(&latencies)["max"].is_null());
        latencies.record_n(1_000, 99).unwrap();
        assert!(json(&latencies)["p99"].is_null());
        assert!(json(&latencies)["p90"].is_number());
        latencies.record(5_000).unwrap();
        assert!(json(&latencies)["p99"].is_number());
        assert!(json(&latencies)["p99_9"].is_null());
    }
}
