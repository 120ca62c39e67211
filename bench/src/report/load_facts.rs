//! The facts about a load that its summary leaves out: its plan, its counts, and how the generator did.

use super::document::Facts;
use crate::numbers::{cell, counted, grouped, rate, time};
use crate::report::document::fact;
use crate::results::load::server::Server;
use crate::results::load::{Environment, Errors, LoadReport};
use corral_measure::load::measure::Kinds;

impl LoadReport {
    pub(super) fn facts(&self) -> Facts {
        let mut out = Facts::new();
        self.put_workload(&mut out);
        self.put_duration(&mut out);
        self.put_counts(&mut out);
        self.put_generator(&mut out);
        out
    }

    fn put_workload(&self, out: &mut Facts) {
        let parameters = &self.environment.parameters;
        let what = match (parameters.read_ratio, parameters.multi_size) {
            (Some(ratio), _) => format!("{} ({:.0} % get)", parameters.workload, ratio * 100.0),
            (_, Some(size)) => format!("{} ({size} operations each)", parameters.workload),
            _ => parameters.workload_in_words(),
        };
        let tree = parameters.tree_in_words();
        let choice = if parameters.distribution == "zipf" && parameters.keys > 0 { ", skewed (zipf)" } else { "" };
        out.push(fact("workload", format!("{what}, values of {} bytes, on {tree}{choice}", parameters.value_size)));

        let pace = match (parameters.rate, &parameters.arrivals) {
            (Some(target), Some(arrivals)) => format!(
                "open loop, {} requests/s ({arrivals}), at most {} in flight on each",
                rate(target),
                parameters.outstanding
            ),
            (Some(mean), None) => format!("open loop, {} requests/s, at their recorded times", rate(mean)),
            _ => format!("closed loop, always {} in flight on each", parameters.outstanding),
        };
        out.push(fact("load", format!("{}, {pace}", counted(parameters.connections, "connection", "connections"))));

        if let Some(recording) = &parameters.replay {
            let speed =
                if recording.speed == 1.0 { String::new() } else { format!(", {} times as fast", recording.speed) };
            out.push(fact("recording", format!("{} requests from {}{speed}", recording.requests, recording.file)));
            if !recording.left_out.is_empty() {
                out.push(fact("skipped", counts(&recording.left_out)));
            }
        }
    }

    fn put_duration(&self, out: &mut Facts) {
        let had_outage = self.outage_ms().is_some() || self.silent_members().next().is_some();
        let steady = match self.steadiness {
            Some(steadiness) if steadiness.is_steady() && !had_outage => "; the latency was steady",
            Some(_) => "; the latency was not steady",
            None => "",
        };

        let warmup_s = self.environment.parameters.warmup_s;
        out.push(fact("measured", format!("{:.1} s after {warmup_s:.1} s of warm-up{steady}", self.seconds)));
    }

    fn put_counts(&self, out: &mut Facts) {
        let mut speed = format!("{} ({} loop)", grouped(self.ops_per_s, 0), self.loop_kind);
        if let (Some(target), Some(share)) = (self.environment.parameters.rate, self.achieved_share) {
            let events_per_s = self.events_per_s();
            let achieved = rate(self.ops_per_s - events_per_s);
            speed = format!("{achieved} (open loop): {:.1} % of the target {}", share * 100.0, rate(target));
            if events_per_s > 0.0 {
                speed += &format!(", plus {} watch events/s", rate(events_per_s));
            }
        }
        out.push(fact("ops/s", speed));

        let requests = &self.requests;
        let outcomes = [
            (requests.answered, "answered"),
            (requests.refused, "answered with an error"),
            (requests.lost, "lost with their connection"),
            (requests.unanswered, "never answered"),
            (requests.unsent, "never sent"),
        ];
        let outcomes: Vec<_> = outcomes
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, outcome)| format!("{} {outcome}", grouped(*count as f64, 0)))
            .collect();
        out.push(fact("requests", format!("{} due: {}", grouped(requests.due as f64, 0), outcomes.join(", "))));

        out.push(fact("errors", kinds(&self.errors)));
        if self.expected_errors.total > 0 {
            let text = format!("errors that are normal for this workload: {}", kinds(&self.expected_errors));
            out.push(fact("expected", text));
        }
        out.push(fact("connections", self.lost_connections()));

        out.push(fact("gap", format!("clients waited for at most {} without any reply", time(self.gap_us()))));
        for event in &self.events {
            out.push(fact("event", format!("{} on {}, by {:.1} s", event.what, event.server, event.at_s)));
        }
    }

    pub(super) fn lost_connections(&self) -> String {
        let lost = format!("{} lost", grouped(self.reconnects as f64, 0));
        if self.connection_errors.total == 0 {
            return lost;
        }
        format!("{lost}; failures: {}", kinds(&self.connection_errors))
    }

    fn put_generator(&self, out: &mut Facts) {
        let generator = &self.generator;
        let percent = |share: Option<f64>| cell(share.map(|share| share * 100.0), 0);
        let mut text = format!(
            "{}; {} used {} % of a core and waited {} % for one",
            counted(generator.threads, "thread", "threads"),
            if generator.threads == 1 { "it" } else { "the busiest" },
            percent(generator.cpu_share),
            percent(generator.core_wait_share)
        );
        if let Some(lateness) = &generator.lateness_us {
            text += &format!("; sent {} us late (median)", cell(lateness.p50, 0));
            if let Some(p99) = lateness.p99 {
                text += &format!(", {} us (p99)", grouped(p99, 0));
            }
        }
        out.push(fact("generator", text));

        let cpu = &self.cpu_us_per_op;
        let parts = [("client", cpu.client), ("server", cpu.server)];
        let parts: Vec<_> = parts.iter().filter_map(|(side, us)| us.map(|us| format!("{side} {us:.2}"))).collect();
        if !parts.is_empty() {
            out.push(fact("cpu us/op", parts.join(", ")));
        }
    }
}

pub(super) fn kinds(errors: &Errors) -> String {
    if errors.total == 0 { "0".to_owned() } else { format!("{} ({})", errors.total, counts(&errors.by_kind)) }
}

fn counts(by_kind: &Kinds) -> String {
    by_kind.iter().map(|(kind, count)| format!("{count} {kind}")).collect::<Vec<_>>().join(", ")
}

/// The servers, the storage of an embedded one, and the workers.
pub(super) fn servers(servers: &[Server], environment: &Environment) -> Facts {
    let mut facts = Facts::new();
    for server in servers {
        let own = environment.embedded.then(|| "started for this run (use --hosts for your own)".to_owned());
        let parts = [Some(server.address.clone()), server.mode.clone(), server.version.clone(), own];
        facts.push(fact("server", parts.into_iter().flatten().collect::<Vec<_>>().join(", ")));
        facts.extend(server.lines().into_iter().map(|(label, text)| (format!("  {label}"), text)));
    }

    if let Some(storage) = &environment.storage {
        facts.push(fact("storage", format!("{} on {} ({})", storage.dir, storage.device, storage.kind)));
    }
    if !environment.workers.is_empty() {
        facts.push(fact("workers", environment.workers.join("; ")));
    }
    facts
}
