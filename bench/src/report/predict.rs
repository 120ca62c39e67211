//! The report of a prediction.

use super::document::{Document, Facts, Section, fact};
use super::table::{NONE, Table};
use crate::numbers::{listed, rate, short, time};
use crate::results::predict::{Prediction, PredictionReport, Row};
use corral_measure::probe::service_times::ServiceTimes;

const STALLS: &str = "the capacity and the tail latency of a disk that stalls cannot be predicted: measure them with \
    `load --dir DIR --sweep` on an idle machine";

impl PredictionReport {
    pub(crate) fn document(&self) -> Document {
        let has_stalls = !self.warnings.is_empty();
        let mut table = Table::new(&["servers", "load", "median", "p99", "throughput"]);
        let mut facts = Facts::new();
        for prediction @ Prediction { rows, knee, .. } in &self.predictions {
            let who = servers(prediction);
            for (nth, Row { load, p50_us, p99_us, writes_per_s }) in rows.iter().enumerate() {
                let if_steady = |text: String| if has_stalls { NONE.to_owned() } else { text };
                let [p99, throughput] = [time(*p99_us), format!("{}/s", short(*writes_per_s))].map(if_steady);
                table.row(if nth == 0 { &who } else { "" }, [load.clone(), time(*p50_us), p99, throughput]);
            }

            let within = format!("p99 <= {}", time(knee.p99_bound_us));
            let capacity = match knee.sustained_per_s {
                Some(sustained) => format!("{} writes/s at {within}", rate(sustained)),
                None if knee.is_unknown => format!("no rate is predicted for {within}, because a disk stalls"),
                None => format!("no rate achieves {within}"),
            };
            facts.push(fact("capacity", format!("{who}: {capacity}")));
        }
        facts.extend(self.inputs());

        let mut lead =
            "This is not a measurement: in our tests, the real median of one server with few clients was up \
                        to 16 % higher. The CPU time per write is an assumption. If a disk's median varies widely \
                        across the rounds, or other programs were running, repeat the prediction."
                .to_owned();
        if !self.links.is_empty() {
            lead +=
                " Each client is assumed to run on its server's host. For a remote client, add its round-trip time.";
        }

        Document {
            headline: self.headline(),
            lead,
            summary: Section { table, facts, ..Section::default() },
            warnings: self.warnings.iter().cloned().chain(has_stalls.then(|| STALLS.to_owned())).collect(),
            ..Document::default()
        }
    }

    /// The median of the first load.
    fn headline(&self) -> String {
        let first_rows = || self.predictions.iter().filter_map(|it| Some((servers(it), it.rows.first()?)));
        let medians: Vec<String> = first_rows().map(|(who, row)| format!("{} with {who}", time(row.p50_us))).collect();
        match first_rows().next() {
            Some((_, row)) => format!("At {}, a write is predicted to take {}", row.load, listed(&medians)),
            None => "No load was predicted".to_owned(),
        }
    }

    /// What was measured for the model.
    fn inputs(&self) -> Facts {
        let one = self.service_times.iter().map(|times| ("disk", times));
        let hosts: Vec<(&str, &ServiceTimes)> =
            one.chain(self.hosts.iter().map(|host| (host.name.as_str(), &host.service_times))).collect();

        let mut facts = Facts::new();
        for (name, ServiceTimes { device, mode, write_us, paced_us, write_p50_us_range: (low, high), .. }) in &hosts {
            let [write, paced, low, high] = [write_us.p50(), paced_us.p50(), low.0, high.0].map(time);
            let device = device.as_ref().map_or(String::new(), |device| format!("{device}, "));
            facts.push(fact(
                name,
                format!("{device}{mode}, 4 KiB: median {write} ({low} to {high}), {paced} after idling"),
            ));
        }

        if let Some(times) = &self.service_times {
            let [echo, more] = [times.echo_us.p50(), self.round_trip_us].map(time);
            facts.push(fact("network", format!("TCP echo on loopback: median {echo}; between hosts: {more} more")));
        }
        for ((from, to), link) in [(0, 1), (0, 2), (1, 2)].into_iter().zip(&self.links) {
            let from = hosts[from].0;
            let to = hosts[to].0;
            facts.push(fact("network", format!("round trip from {from} to {to}: median {}", time(link.p50_us()))));
        }
        facts
    }
}

fn servers(prediction: &Prediction) -> String {
    match (prediction.servers, &prediction.leader) {
        (1, _) => "one server".to_owned(),
        (servers, None) => format!("{servers} servers"),
        (servers, Some(host)) => format!("{servers} servers, led by {host}"),
    }
}
