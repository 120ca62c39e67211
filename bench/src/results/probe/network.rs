//! The result of a probe between hosts.

use crate::cli::output::SCHEMA;
use crate::host::finding::Finding;
use crate::host::{Machine, NetworkInfo};
use corral_measure::probe::link::Link;
use corral_measure::probe::plan::size_name;
use corral_measure::probe::round_trips::{ITEMS, Item};
use corral_measure::statistics::latencies::Latencies;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Row {
    pub bytes: usize,
    /// Messages in a second; `None` if each was sent after the last answer.
    pub per_s: Option<u32>,
    pub count: u64,
    pub p50_us: f64,
    pub p99_us: Option<f64>,
    pub max_us: f64,
}

impl Row {
    pub(crate) fn name(&self) -> String {
        let how = self.per_s.map_or("back to back".to_owned(), |per_s| format!("{per_s} per second"));
        format!("{}, {how}", size_name(self.bytes))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Side {
    pub name: String,
    /// What delays its messages, beginning with what can cost most.
    pub findings: Vec<Finding>,
    pub facts: NetworkInfo,
}

impl Side {
    fn new(facts: NetworkInfo) -> Side {
        Side { name: facts.name(), findings: facts.findings(), facts }
    }
}

/// The result of `probe --to`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NetworkReport {
    /// Always `probe-hosts`.
    pub benchmark: String,
    /// Version of this layout ([`SCHEMA`]).
    pub schema: u64,
    /// The address of the other host.
    pub to: String,
    /// What `predict --between` reads.
    pub link: Link,
    pub round_trips: Vec<Row>,
    /// The initiating host, and the other one.
    pub hosts: [Side; 2],
    /// The initiating host, and the build.
    pub environment: Machine,
}

impl NetworkReport {
    /// `latencies` belong to [`ITEMS`].
    pub(crate) fn new(
        to: &str,
        latencies: &[Latencies],
        hosts: [NetworkInfo; 2],
        environment: Machine,
    ) -> NetworkReport {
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
            environment,
        }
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
        let report = NetworkReport::new(
            "b:2889",
            &latencies,
            [facts(r#"{"name": "a\u001b"}"#), facts(slow)],
            Machine::default(),
        );
        let table = report.document().full_text(usize::MAX);
        for part in [
            "A round trip from a? to b (b:2889) takes 100 µs.\n",
            "160 B, back to back ",
            "16 KiB, back to back ",
            "160 B, 1000 per second ",
            "After a pause, it takes 290 µs more",
            "a?         no setting was found that adds network latency\n",
            "b          idle cores may enter a deep sleep state (C6) with a wake-up latency of 133 µs\n",
            "           cpupower ",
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
