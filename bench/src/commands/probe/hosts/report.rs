//! The report of a probe between hosts: a table for people, and JSON for programs.
//!
//! **Not here**: measuring.

use crate::cli::output::SCHEMA;
use crate::host::finding::Finding;
use crate::host::{Machine, NetworkInfo};
use corral_measure::numbers::{cell, grouped};
use corral_measure::probe::link::Link;
use corral_measure::probe::plan::size_name;
use corral_measure::probe::round_trips::{ITEMS, Item, SIZES};
use corral_measure::statistics::latencies::Latencies;
use corral_table::Table;
use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// If messages at a rate take so many µs longer than one after the other, something falls asleep.
const ASLEEP_US: f64 = 20.0;

/// The times of one size.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Row {
    bytes: usize,
    /// Messages in a second; `None` if each was sent after the last answer.
    per_s: Option<u32>,
    count: u64,
    p50_us: f64,
    p99_us: Option<f64>,
    max_us: f64,
}

/// One of the two hosts.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Side {
    name: String,
    /// What delays its messages, beginning with what can cost most.
    findings: Vec<Finding>,
    facts: NetworkInfo,
}

impl Side {
    fn new(facts: NetworkInfo) -> Side {
        Side { name: facts.name(), findings: facts.findings(), facts }
    }
}

/// The result of `probe --to`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NetworkReport {
    /// Always `probe-hosts`.
    benchmark: String,
    /// Version of this layout ([`SCHEMA`]).
    schema: u64,
    /// The address of the other host.
    to: String,
    /// What `predict --between` reads.
    link: Link,
    round_trips: Vec<Row>,
    /// The initiating host, and the other one.
    hosts: [Side; 2],
    /// The initiating host, and the build.
    environment: Machine,
}

impl NetworkReport {
    /// `latencies` belong to [`ITEMS`].
    pub(super) fn new(to: &str, latencies: &[Latencies], hosts: [NetworkInfo; 2]) -> NetworkReport {
        let row = |(Item { bytes, per_s }, measured): (Item, &Latencies)| Row {
            bytes,
            per_s,
            count: measured.count,
            p50_us: measured.p50_us(),
            p99_us: measured.percentile_us(0.99),
            max_us: measured.max_us(),
        };
        NetworkReport {
            benchmark: "probe-hosts".to_owned(),
            schema: SCHEMA,
            to: to.to_owned(),
            link: Link::new(&latencies[0], &latencies[2]),
            round_trips: ITEMS.into_iter().zip(latencies).map(row).collect(),
            hosts: hosts.map(Side::new),
            environment: Machine::inspect(),
        }
    }

    /// The report for people.
    pub(super) fn table(&self) -> String {
        let [from, to] = &self.hosts;
        let title = format!("round trip from {} to {} ({})", from.name, to.name, self.to);
        let mut table = Table::new();
        table.row(&title, ["p50 us", "p99 us", "max us"]);
        for Row { bytes, per_s, p50_us, p99_us, max_us, .. } in &self.round_trips {
            let how = per_s.map_or("back to back".to_owned(), |per_s| format!("{per_s} per second"));
            let what = format!("{}, {how}", size_name(*bytes));
            table.row(&what, [grouped(*p50_us, 1), cell(*p99_us, 1), grouped(*max_us, 1)]);
        }

        let mut out = table.to_string();
        let mut line = |text: &str| writeln!(out, "{text}").expect("a string grows");
        let p50 = |is_paced: bool| {
            let row = self.round_trips.iter().find(|row| row.bytes == SIZES[0] && row.per_s.is_some() == is_paced);
            row.map_or(0.0, |row| row.p50_us)
        };
        let more = p50(true) - p50(false);
        if more > ASLEEP_US {
            line(&format!(
                "\nafter a pause, a round trip takes {more:.0} us more: CPUs or network cards enter sleep states"
            ));
        }

        line("");
        for Side { name, findings, .. } in &self.hosts {
            if findings.is_empty() {
                line(&format!("{name}: found no setting that adds network latency"));
            }
            for Finding { what, remedy, .. } in findings {
                line(&format!("{name}: {what}\n    {remedy}"));
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_measure::statistics::histogram::histogram;

    #[test]
    fn the_table_has_all_round_trips_and_both_hosts() {
        let measured = |us: u64| {
            let mut latencies = Latencies::default();
            let mut round = histogram();
            round.record_n(us * 1_000, 2_000).unwrap();
            for _ in 0..5 {
                latencies.add(&round);
            }
            latencies
        };
        let facts = |text: &str| serde_json::from_str::<NetworkInfo>(text).unwrap();
        let slow = r#"{"name": "b", "cpu": {"idle_states": [{"name": "C6", "wake_us": 133, "enabled": true}]}}"#;
        let latencies = [100, 110, 260, 390].map(measured);
        let report = NetworkReport::new("b:2889", &latencies, [facts(r#"{"name": "a\u001b"}"#), facts(slow)]);
        let table = report.table();
        for part in [
            "round trip from a? to b (b:2889) ",
            "160 B, back to back ",
            "16 KiB, back to back ",
            "160 B, 1000 per second ",
            "after a pause, a round trip takes 290 us more",
            "a?: found no setting that adds network latency\n",
            "b: idle cores may enter a deep sleep state (C6) with a wake-up latency of 133 us\n    cpupower ",
        ] {
            assert!(table.contains(part), "{part} is not in\n{table}");
        }
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(
            (&json["hosts"][1]["findings"][0]["id"], &json["link"]["round_trip_us"]["50"]),
            (&"deep-sleep".into(), &json["round_trips"][0]["p50_us"])
        );
        assert!((report.link.byte_us() * 16_224.0 - 160.0).abs() < 1.0);
    }
}
