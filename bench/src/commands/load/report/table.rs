//! The terminal report of a load.

use super::{Errors, LoadReport, long_stalls, members};
use crate::commands::load::observe::Server;
use crate::commands::load::slow_writes;
use corral_measure::load::latency::Latency;
use corral_measure::load::measure::Kinds;
use corral_measure::numbers::{cell, counted, grouped, rate};
use corral_table::Table;
use std::fmt::Write;

/// Parts of the names of metrics that say nothing about the load beside a server's histograms. Only the JSON has them
/// then.
const IN_TIMINGS: [&str; 5] = ["fsynctime", "batch", "records", "bytes", "io_uring"];

impl LoadReport {
    /// The report as text. The verdict comes first.
    pub(crate) fn table(&self) -> String {
        let mut out = String::new();
        self.put_verdict(&mut out);
        self.put_workload(&mut out);
        self.put_environment(&mut out);
        self.put_duration(&mut out);
        self.put_counts(&mut out);
        self.put_generator(&mut out);

        out.push('\n');
        self.put_latencies(&mut out);
        if !self.by_server.is_empty() {
            write!(out, "\n{}", members::table(&self.by_server)).expect("a string grows");
        }
        if !self.longest_stalls.is_empty() {
            write!(out, "\n{}", long_stalls::table(&self.longest_stalls)).expect("a string grows");
        }

        for server in &self.servers {
            put_server_metrics(&mut out, server);
        }
        out
    }

    fn put_verdict(&self, out: &mut String) {
        let headline = self.verdict().headline();
        line(out, "result", &headline);
        for check in &self.conditions {
            line(out, check.outcome(), &check.describe());
        }
        for problem in &self.problems {
            let label = if self.verdict().status == super::Status::Passed {
                "WARNING"
            } else if problem.kind.is_failure() {
                "FAILED"
            } else {
                "NOT VALID"
            };
            line(out, label, &problem.why);
        }

        if self.interrupted {
            let duration_s = self.environment.parameters.duration_s;
            let text = format!("after {:.1} of {duration_s:.1} s; the results cover only that time", self.seconds);
            line(out, "INTERRUPTED", &text);
        }
        for warning in self.warnings.iter().filter(|warning| **warning != headline) {
            line(out, "WARNING", warning);
        }
    }

    fn put_workload(&self, out: &mut String) {
        let parameters = &self.environment.parameters;
        let what = match (parameters.read_ratio, parameters.multi_size) {
            (Some(ratio), _) => format!("{} ({:.0} % get)", parameters.workload, ratio * 100.0),
            (_, Some(size)) => format!("{} ({size} operations each)", parameters.workload),
            _ => parameters.workload_in_words().to_owned(),
        };
        let tree = parameters.tree_in_words();
        let choice = if parameters.distribution == "zipf" && parameters.keys > 0 { ", skewed (zipf)" } else { "" };
        line(out, "workload", &format!("{what}, values of {} bytes, on {tree}{choice}", parameters.value_size));

        let pace = match (parameters.rate, &parameters.arrivals) {
            (Some(target), Some(arrivals)) => format!(
                "open loop, {} requests/s ({arrivals}), at most {} in flight on each",
                rate(target),
                parameters.outstanding
            ),
            (Some(mean), None) => format!("open loop, {} requests/s, at their recorded times", rate(mean)),
            _ => format!("closed loop, always {} in flight on each", parameters.outstanding),
        };
        line(out, "load", &format!("{}, {pace}", counted(parameters.connections, "connection", "connections")));

        if let Some(recording) = &parameters.replay {
            let speed =
                if recording.speed == 1.0 { String::new() } else { format!(", {} times as fast", recording.speed) };
            line(out, "recording", &format!("{} requests from {}{speed}", recording.requests, recording.file));
            if !recording.left_out.is_empty() {
                line(out, "skipped", &counts(&recording.left_out));
            }
        }
    }

    fn put_environment(&self, out: &mut String) {
        for server in &self.servers {
            let mut text = server.address.clone();
            for part in [&server.mode, &server.version].into_iter().flatten() {
                write!(text, ", {part}").expect("a string grows");
            }
            if self.environment.embedded {
                text += ", started for this run (use --hosts for your own)";
            }
            line(out, "server", &text);

            for (label, text) in server.lines() {
                line(out, &format!("  {label}"), &text);
            }
        }
        if let Some(storage) = &self.environment.storage {
            line(out, "storage", &format!("{} on {} ({})", storage.dir, storage.device, storage.kind));
        }

        let machine = &self.environment.machine;
        let client = format!(
            "corral-bench {} ({}), Linux {}, {} x {}",
            machine.client_version, machine.build_profile, machine.kernel, machine.cores, machine.cpu_model
        );
        line(out, "client", &client);
        if !self.environment.workers.is_empty() {
            line(out, "workers", &self.environment.workers.join("; "));
        }
    }

    fn put_duration(&self, out: &mut String) {
        let had_outage = self.outage_ms().is_some() || self.silent_members().next().is_some();
        let steady = match self.steadiness {
            Some(steadiness) if steadiness.is_steady() && !had_outage => "; the latency was steady",
            Some(_) => "; the latency was not steady",
            None => "",
        };

        let warmup_s = self.environment.parameters.warmup_s;
        line(out, "measured", &format!("{:.1} s after {warmup_s:.1} s of warm-up{steady}\n", self.seconds));
    }

    fn put_counts(&self, out: &mut String) {
        let mut speed = format!("{} ({} loop)", grouped(self.ops_per_s, 0), self.loop_kind);
        if let (Some(target), Some(share)) = (self.environment.parameters.rate, self.achieved_share) {
            let events_per_s = self.events_per_s();
            let achieved = rate(self.ops_per_s - events_per_s);
            speed = format!("{achieved} (open loop): {:.1} % of the target {}", share * 100.0, rate(target));
            if events_per_s > 0.0 {
                speed += &format!(", plus {} watch events/s", rate(events_per_s));
            }
        }
        line(out, "ops/s", &speed);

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
        line(out, "requests", &format!("{} due: {}", grouped(requests.due as f64, 0), outcomes.join(", ")));

        line(out, "errors", &kinds(&self.errors));
        if self.expected_errors.total > 0 {
            let text = format!("errors that are normal for this workload: {}", kinds(&self.expected_errors));
            line(out, "expected", &text);
        }
        if self.reconnects > 0 || self.connection_errors.total > 0 {
            let text = format!("{} lost; failures: {}", self.reconnects, kinds(&self.connection_errors));
            line(out, "connections", &text);
        }

        let gap_ms = grouped(self.longest_silence_ms as f64, 0);
        line(out, "longest gap", &format!("{gap_ms} ms without a reply on any connection"));
        for event in &self.events {
            line(out, "event", &format!("{} on {}, by {:.1} s", event.what, event.server, event.at_s));
        }
    }

    fn put_generator(&self, out: &mut String) {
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
            write!(text, "; sent {} us late (p50)", cell(lateness.p50, 0)).expect("a string grows");
            if let Some(p99) = lateness.p99 {
                write!(text, ", {} us (p99)", grouped(p99, 0)).expect("a string grows");
            }
        }
        line(out, "generator", &text);

        let cpu = &self.cpu_us_per_op;
        let parts = [("client", cpu.client), ("server", cpu.server)];
        let parts: Vec<_> = parts.iter().filter_map(|(side, us)| us.map(|us| format!("{side} {us:.2}"))).collect();
        if !parts.is_empty() {
            line(out, "cpu us/op", &parts.join(", "));
        }
    }

    fn put_latencies(&self, out: &mut String) {
        let mut rows: Vec<(&str, &Latency)> = Vec::new();
        if self.latency_by_operation_us.len() > 1 {
            rows.extend(self.latency_by_operation_us.iter().map(|(name, latency)| (name.as_str(), latency)));
        }
        if let Some(from_send) = &self.latency_from_send_us {
            rows.push(("from the scheduled time", &self.latency_us));
            rows.push(("from the send time", from_send));
        } else {
            rows.push(("all", &self.latency_us));
        }
        if self.requests.refused > 0 {
            rows.push(("answered with an error", &self.latency_of_refused_us));
        }

        let mut table = Table::new();
        table.row(&format!("latency us, {} loop", self.loop_kind), ["p50", "p90", "p99", "p99.9", "p99.99", "max"]);
        for (name, latency) in rows {
            let Latency { p50, p90, p99, p99_9, p99_99, max, .. } = *latency;
            table.row(name, [p50, p90, p99, p99_9, p99_99, max].map(|us| cell(us, 1)));
        }
        *out += &table.to_string();
    }
}

fn put_server_metrics(out: &mut String, server: &Server) {
    let address = &server.address;
    if !server.timings.is_empty() {
        write!(out, "\n{address}\n{}", server.timings.table()).expect("a string grows");
    }
    if let Some(advice) = server.why_no_breakdown() {
        writeln!(out, "\nto see where the time went in {address}, {advice}").expect("a string grows");
    }
    if !server.slowest_writes.is_empty() {
        write!(out, "\n{}", slow_writes::table(&server.slowest_writes)).expect("a string grows");
    }

    let is_redundant = |name: &str| !server.timings.is_empty() && IN_TIMINGS.iter().any(|part| name.contains(part));
    let metrics: Vec<_> =
        server.metrics.iter().filter(|(name, value)| value.as_f64() != Some(0.0) && !is_redundant(name)).collect();
    if !metrics.is_empty() {
        writeln!(out, "\nother metrics of {address} (counters show the increase during the measurement)")
            .expect("a string grows");
    }

    let mut table = Table::new().align_left(&[0, 1]);
    for (name, value) in metrics {
        table.row(&format!("  {name}"), [value.to_string()]);
    }
    *out += &table.to_string();
}

fn line(out: &mut String, name: &str, text: &str) {
    writeln!(out, "{name:<11} {text}").expect("a string grows");
}

fn kinds(errors: &Errors) -> String {
    if errors.total == 0 { "0".to_owned() } else { format!("{} ({})", errors.total, counts(&errors.by_kind)) }
}

fn counts(by_kind: &Kinds) -> String {
    by_kind.iter().map(|(kind, count)| format!("{count} {kind}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::super::tests::report;
    use crate::commands::load::server_timings::Distribution;

    #[test]
    fn the_table_is_aligned_and_has_the_important_parts() {
        let table = report(Some(0.5), |_| {}).table();
        let rows = table.lines().skip_while(|line| !line.starts_with("latency us, open loop"));
        let rows: Vec<&str> = rows.take_while(|line| !line.is_empty()).collect();
        assert_eq!(rows.len(), 6, "{table}");
        assert!(rows.iter().all(|row| row.len() == rows[0].len()), "{table}");
        assert!(rows[3].starts_with("from the scheduled time"), "{table}");
        assert!(rows[4].starts_with("from the send time"), "{table}");
        assert!(rows[5].split_whitespace().filter(|cell| *cell == "-").count() == 4, "{table}");
        let parts = [
            "NOTHING WAS DURABLE",
            "open loop, 0.5 requests/s (poisson)",
            "1,003 due: 1,000 answered, 3 answered with an error",
            "3 (3 no_node)",
            "longest gap 1,998 ms",
            "client 3.25, server 21.99",
            "h:2181, standalone, started for this run",
            "mixed (90 % get), values of 100 bytes, on a flat tree of 1,000 keys",
            "slowest writes us",
        ];
        for part in parts {
            assert!(table.contains(part), "{part} is not in\n{table}");
        }
    }

    #[test]
    fn metrics_do_not_repeat_the_histograms() {
        let mut report = report(None, |_| {});
        let metrics = ["zk_avg_fsynctime", "zk_log_batches", "zk_log_segment_waits"];
        report.servers[0].metrics = metrics.iter().map(|name| (name.to_string(), 3.into())).collect();
        let shown = |table: String| metrics.map(|name| table.contains(name));
        assert_eq!(shown(report.table()), [true; 3]);
        report.servers[0].timings.stages.push(Distribution { count: 1, ..Distribution::default() });
        assert_eq!(shown(report.table()), [false, false, true]);
    }

    #[test]
    fn every_figure_of_a_closed_loop_says_so() {
        let table = report(None, |_| {}).table();
        for part in ["500 (closed loop)", "latency us, closed loop", "closed loop, always 8 in flight"] {
            assert!(table.contains(part), "{part} is not in\n{table}");
        }
    }
}
