//! The report of a prediction: a table for people, and JSON for programs.

use crate::cli::output::SCHEMA;
use corral_measure::load::intensity::Load;
use corral_measure::numbers::{grouped, rate};
use corral_measure::predict::world::Measured;
use corral_measure::probe::link::Link;
use corral_measure::probe::service_times::ServiceTimes;
use corral_measure::statistics::tenths;
use corral_table::{Table, printable};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::time::Duration;

/// A predicted load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Row {
    pub load: String,
    pub p50_us: f64,
    pub p99_us: f64,
    pub writes_per_s: f64,
}

impl Row {
    pub(super) fn new(load: Load, measured: &Measured) -> Row {
        let us = |quantile| tenths(measured.latencies.value_at_quantile(quantile) as f64 / 1e3);
        Row { load: load.to_string(), p50_us: us(0.5), p99_us: us(0.99), writes_per_s: measured.per_s.round() }
    }
}

/// The highest rate with a p99 within the bound.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Knee {
    pub p99_bound_us: f64,
    /// `None` if no rate held the bound.
    pub sustained_per_s: Option<f64>,
    /// The lowest rate above it that broke the bound.
    pub broken_per_s: Option<f64>,
    /// True if no rate was searched for, because a disk stalls.
    #[serde(default)]
    pub is_unknown: bool,
}

/// The prediction for this number of servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Prediction {
    pub servers: usize,
    /// The host of the leader, if the hosts differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    pub rows: Vec<Row>,
    pub knee: Knee,
}

/// A host that was measured by itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Host {
    /// The name of its file.
    pub name: String,
    pub service_times: ServiceTimes,
}

/// The whole report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct PredictionReport {
    /// Always `predict`.
    pub benchmark: String,
    /// Version of this layout ([`crate::cli::output::SCHEMA`]).
    pub schema: u64,
    /// The command that repeats the run.
    pub command: String,
    /// What was measured, if all hosts are alike. `--from` reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_times: Option<ServiceTimes>,
    /// What was measured on each host, if they differ.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<Host>,
    /// And between the first and the second one, the first and the third, the second and the third.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<Link>,
    /// The option `--round-trip`.
    pub round_trip_us: f64,
    pub predictions: Vec<Prediction>,
    /// One sentence for each disk that stalls. The rows then apply only to the time between stalls.
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl PredictionReport {
    /// Without predictions yet.
    pub(super) fn new(command: String, round_trip: Duration) -> PredictionReport {
        PredictionReport {
            benchmark: "predict".to_owned(),
            schema: SCHEMA,
            command,
            service_times: None,
            hosts: Vec::new(),
            links: Vec::new(),
            round_trip_us: round_trip.as_secs_f64() * 1e6,
            predictions: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// The report for people.
    pub(super) fn table(&self) -> String {
        let mut out = String::new();
        let mut line = |text: &str| writeln!(out, "{text}").expect("a string grows");
        for warning in &self.warnings {
            line(&printable(warning));
        }
        let has_stalls = !self.warnings.is_empty();
        if has_stalls {
            line("Its capacity and tail latency cannot be predicted; measure them with `load --dir DIR --sweep`.\n");
        }

        let one = self.service_times.iter().map(|times| ("disk", times));
        let hosts: Vec<(&str, &ServiceTimes)> =
            one.chain(self.hosts.iter().map(|host| (host.name.as_str(), &host.service_times))).collect();
        for (name, ServiceTimes { device, mode, write_us, paced_us, .. }) in &hosts {
            let write = write_us.p50();
            let paced = paced_us.p50();
            let device = device.as_ref().map_or(String::new(), |device| format!("{}, ", printable(device)));
            line(&format!("{name:<10} {device}{mode}, 4 KiB: {write:.0} us, after idling {paced:.0} us (p50)"));
        }

        if let Some(times) = &self.service_times {
            let echo = times.echo_us.p50();
            let more = self.round_trip_us;
            line(&format!("network    TCP echo on loopback: {echo:.0} us (p50); between hosts: {more:.0} us more"));
        }
        for ((from, to), link) in [(0, 1), (0, 2), (1, 2)].into_iter().zip(&self.links) {
            line(&format!(
                "network    round trip from {} to {}: {:.0} us (p50)",
                hosts[from].0,
                hosts[to].0,
                link.p50_us()
            ));
        }

        for Prediction { servers, leader, rows, knee } in &self.predictions {
            let who = match (servers, leader) {
                (1, _) => "one server".to_owned(),
                (servers, None) => format!("{servers} servers"),
                (servers, Some(host)) => format!("{servers} servers, led by {host}"),
            };
            let mut table = Table::new().min_widths(&[16, 9, 9, 11]);
            table.row(&who, ["p50 us", "p99 us", "writes/s"]);
            for Row { load, p50_us, p99_us, writes_per_s } in rows {
                let if_steady = |value: f64| if has_stalls { "-".to_owned() } else { grouped(value, 0) };
                table.row(load, [grouped(*p50_us, 0), if_steady(*p99_us), if_steady(*writes_per_s)]);
            }
            line(&format!("\n{}", table.to_string().trim_end()));

            let within = format!("p99 <= {} us", grouped(knee.p99_bound_us, 0));
            line(&match knee.sustained_per_s {
                Some(sustained) => format!("highest rate with {within}: {} writes/s", rate(sustained)),
                None if knee.is_unknown => format!("no rate is predicted for {within}, because a disk stalls"),
                None => format!("no rate achieves {within}"),
            });
        }

        let ranges: Vec<String> = hosts
            .iter()
            .map(|(_, ServiceTimes { write_p50_us_range: (low, high), .. })| format!("{:.0} to {:.0}", low.0, high.0))
            .collect();
        line(&format!(
            "\nPredicted, not measured: in our tests, the real p50 of one server with few clients was up to 16 % \
             higher. The CPU time per write is an assumption. The disk's p50 was {} us across the probe's \
             rounds; if that range is wide, repeat the prediction.",
            ranges.join(", ")
        ));
        if !self.links.is_empty() {
            line("Each client is assumed to run on its server's host. For a remote client, add its round-trip time.");
        }
        out
    }
}
