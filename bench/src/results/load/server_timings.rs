//! The server's own measurements of a run: the stages of a write, and the device of its log.
//!
//! The four-letter word `hist` returns histograms that count from the server's start. The difference of two
//! readings, just before and after the measured window, has the writes of that window. Only Corral knows the
//! word. For other servers this part of the report is missing.
//!
//! **Invariant**: values that cannot be read are left out, never estimated.

use corral_engine::histogram::{Histogram, Summary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The stages of a write, in order.
pub(crate) const STAGES: [&str; 7] = ["decode", "queue", "sequence", "log", "quorum", "apply", "reply"];

/// A summary of one of the server's histograms, for the window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Distribution {
    /// The server's name for it, without `zk_` and the unit.
    pub name: String,
    /// `us`, `records` or `bytes`.
    pub unit: String,
    pub count: u64,
    pub mean: f64,
    pub p50: f64,
    pub p99: f64,
    pub p99_9: f64,
    pub max: f64,
}

impl Distribution {
    fn of(name: &str, histogram: &Histogram) -> Option<Distribution> {
        let (name, unit) = name.strip_prefix("zk_")?.rsplit_once('_')?;
        let (unit, scale) = match unit {
            "ns" => ("us", 1e3),
            "records" => ("records", 1.0),
            "bytes" => ("bytes", 1.0),
            _ => return None,
        };
        let all: Summary = histogram.summary();

        let scaled = |value: f64| (value / scale * 1e3).round() / 1e3;
        Some(Distribution {
            name: name.to_owned(),
            unit: unit.to_owned(),
            count: all.count,
            mean: scaled(all.mean()),
            p50: scaled(all.p50 as f64),
            p99: scaled(all.p99 as f64),
            p99_9: scaled(all.p99_9 as f64),
            max: scaled(all.max as f64),
        })
    }
}

/// The server's histograms for the window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct ServerTimings {
    /// The stages of a write that the server measured, in order.
    pub stages: Vec<Distribution>,
    /// All other histograms that have entries.
    pub other: Vec<Distribution>,
}

/// One reading of the server's histograms, by name; empty if the server has none.
pub(crate) type Reading = BTreeMap<String, Histogram>;

pub(crate) fn parse(reply: &str) -> Reading {
    let histogram = |line: &str| {
        let (name, pairs) = line.split_once('\t')?;
        Some((name.to_owned(), Histogram::parse(pairs)?))
    };
    reply.lines().filter_map(histogram).collect()
}

impl ServerTimings {
    /// The difference between two readings. A histogram that only one of them has is left out.
    pub(crate) fn between(before: &Reading, after: &Reading) -> ServerTimings {
        let mut found = BTreeMap::new();
        for (name, later) in after {
            if let Some(earlier) = before.get(name)
                && let Some(distribution) = Distribution::of(name, &later.since(earlier))
            {
                found.insert((distribution.name.clone(), distribution.unit.clone()), distribution);
            }
        }
        found.retain(|_, distribution| distribution.count > 0);

        let stages =
            STAGES.iter().filter_map(|stage| found.remove(&(format!("stage_{stage}"), "us".to_owned()))).collect();
        ServerTimings { stages, other: found.into_values().collect() }
    }

    pub(crate) fn p50_us(&self, name: &str) -> Option<f64> {
        let mut distributions = self.stages.iter().chain(&self.other);
        let distribution = distributions.find(|distribution| distribution.name == name && distribution.unit == "us")?;
        Some(distribution.p50)
    }

    /// True if the server reported no writes.
    pub(crate) fn is_empty(&self) -> bool {
        self.stages.iter().all(|stage| stage.count == 0)
    }

    /// True if the stages add up to a write's time in the server. A saved report may lack the stage of the log.
    pub(crate) fn is_complete(&self) -> bool {
        self.stages.iter().any(|stage| stage.name == "stage_log" && stage.count > 0)
    }

    /// The mean time of a write in the server, in µs: the sum of the means of its stages.
    pub(crate) fn mean_us(&self) -> f64 {
        self.stages.iter().map(|stage| stage.mean).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_between_the_readings_count() {
        let before = parse("zk_stage_log_ns\t1000000:500\nzk_stage_apply_ns\t\nzk_log_batch_records\t1:9\n");
        let after =
            parse("zk_stage_log_ns\t90000:3 1000000:500\nzk_stage_apply_ns\t80:3\nzk_log_batch_records\t1:10 2:2\n");
        let inside = ServerTimings::between(&before, &after);
        let names: Vec<_> = inside.stages.iter().map(|stage| (stage.name.as_str(), stage.count)).collect();
        assert_eq!(names, [("stage_log", 3), ("stage_apply", 3)], "in the order of the stages");
        assert!((inside.stages[0].p50 / 90.0 - 1.0).abs() < 0.01, "{inside:?}");
        assert_eq!(inside.stages[1].p50, 0.08, "sub-microsecond stages are not rounded away");
        assert_eq!((inside.other.len(), inside.other[0].unit.as_str(), inside.other[0].count), (1, "records", 3));
    }

    #[test]
    fn a_server_without_histograms_is_not_listed() {
        let none =
            ServerTimings::between(&parse(""), &parse("hist is not executed because it is not in the whitelist.\n"));
        assert!(none.is_empty());
    }

    #[test]
    fn a_stage_that_a_follower_does_not_measure_is_not_zero() {
        let before = parse("zk_stage_log_ns\t\nzk_stage_reply_ns\t\n");
        let after = parse("zk_stage_log_ns\t\nzk_stage_reply_ns\t80:3\n");
        let timings = ServerTimings::between(&before, &after);

        assert_eq!(timings.p50_us("stage_log"), None);
        assert!(!timings.is_complete());
    }
}
