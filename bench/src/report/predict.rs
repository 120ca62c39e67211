//! The text of a prediction.

use super::table::Table;
use crate::numbers::{grouped, rate};
use crate::results::predict::{Prediction, PredictionReport, Row};
use corral_measure::probe::service_times::ServiceTimes;
use corral_table::printable;
use std::fmt::Write;

impl PredictionReport {
    /// The report for people.
    pub(crate) fn table(&self) -> String {
        let mut out = String::new();
        let mut line = |text: &str| writeln!(out, "{text}").expect("a string grows");
        for warning in &self.warnings {
            line(&printable(warning));
        }
        let has_stalls = !self.warnings.is_empty();
        if has_stalls {
            line("Its capacity and tail latency cannot be predicted; measure them with `load --dir DIR --sweep`.");
            line("Other programs can also cause stalls, so use an idle machine.\n");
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
            let mut table = Table::default();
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
             rounds; if that range is wide, or other programs were running, repeat the prediction.",
            ranges.join(", ")
        ));
        if !self.links.is_empty() {
            line("Each client is assumed to run on its server's host. For a remote client, add its round-trip time.");
        }
        out
    }
}
