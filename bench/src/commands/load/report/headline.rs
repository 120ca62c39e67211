//! The first sentence of a report: its most important fact, and what was measured.

use super::{Environment, Kind, LoadReport, Parameters, members};
use crate::cli::condition::Verdict;
use corral_measure::load::workload::Operation;
use corral_measure::numbers::{listed, short, time};

/// A longer list of hosts is abbreviated.
const HOSTS_NAMED: usize = 2;

/// What a headline is about. A page shows the chart of that quantity first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Conditions,
    Throughput,
    Members,
    Latency,
}

impl Environment {
    /// The servers that were measured, or the device of an embedded server.
    pub(crate) fn subject(&self) -> String {
        match &self.storage {
            Some(storage) => format!("an embedded server ({})", storage.device),
            None if self.hosts.len() > HOSTS_NAMED => {
                format!("{} and {} other servers", self.hosts[0], self.hosts.len() - 1)
            }
            None => listed(&self.hosts),
        }
    }
}

impl Parameters {
    /// What the workload consists of, as a plural noun.
    pub(crate) fn operations(&self) -> &'static str {
        match self.workload.as_str() {
            "set" | "create" | "sequential" | "watch" => "writes",
            "get" => "reads",
            _ => "operations",
        }
    }
}

impl LoadReport {
    /// The most important fact, without a capital letter or a full stop.
    pub(crate) fn headline(&self) -> (Topic, String) {
        let subject = self.environment.subject();
        let fault = self.worst_fault(&subject);

        if let Some(down) = members::down(&self.by_server) {
            return match fault {
                Some((topic, fault)) => (topic, format!("{fault}; {down}")),
                None => (Topic::Throughput, down),
            };
        }
        if let Some(fault) = fault {
            return fault;
        }
        if let Some(slowness) = members::slow(&self.by_server).next() {
            return (Topic::Members, slowness.why);
        }

        match self.gate() {
            Some(Verdict::Pass) => (Topic::Conditions, format!("the run on {subject} stayed within all limits")),
            Some(_) => (Topic::Conditions, format!("the run on {subject} could not decide its conditions")),
            None => self.performance(&subject),
        }
    }

    fn worst_fault(&self, subject: &str) -> Option<(Topic, String)> {
        if let Some(Verdict::Fail(_)) = self.gate()
            && let Some(check) = self.conditions.iter().find(|check| check.fails())
        {
            let format = check.unit.formatter();
            let value = check.value.map(format).unwrap_or_default();
            let limit = format(check.limit);
            let text = format!("failed: {} was {value} (limit {limit}) on {subject}", check.metric);
            return Some((Topic::Conditions, text));
        }

        let operations = self.environment.parameters.operations();

        if self.ops_per_s <= 0.0 {
            return Some((Topic::Throughput, format!("no {operations} succeeded on {subject}")));
        }
        if let Some(outage_ms) = self.outage_ms() {
            let gap = time(outage_ms as f64 * 1e3);
            let election = if self.leader_changed() { " and the leader changed" } else { "" };
            return Some((Topic::Throughput, format!("{operations} stopped for {gap}{election} on {subject}")));
        }
        if let Some(member) = self.silent_members().max_by_key(|member| member.longest_gap_ms) {
            return Some((Topic::Members, member.describe_gap()));
        }
        if let Some(percent) = self.excessive_error_percent() {
            return Some((Topic::Throughput, format!("{} % of the {operations} failed on {subject}", short(percent))));
        }
        if self.leader_changed() {
            let gap = time(self.longest_silence_ms as f64 * 1e3);
            let text = format!("the leader changed and {operations} paused for up to {gap} on {subject}");
            return Some((Topic::Throughput, text));
        }

        None
    }

    fn performance(&self, subject: &str) -> (Topic, String) {
        let parameters = &self.environment.parameters;
        let operations = parameters.operations();
        let achieved = short(self.ops_per_s - self.events_per_s());
        let validity = if self.problems.is_empty() { "" } else { "not valid: " };

        if let Some(rate) = parameters.rate
            && self.validity_warnings().contains(&Kind::MissedRate)
        {
            let rate = short(rate);
            let text = format!("{validity}{achieved} of the requested {rate} {operations} per second on {subject}");
            return (Topic::Throughput, text);
        }

        // A short run has no p99, and perhaps only a maximum.
        let latency = &self.latency_us;
        let within = [(latency.p99, "99 %"), (latency.p90, "90 %"), (latency.max, "all")]
            .into_iter()
            .find_map(|(us, share)| Some(format!(", {share} of them within {},", time(us?))))
            .unwrap_or_default();
        (Topic::Latency, format!("{validity}{achieved} {operations} per second{within} on {subject}"))
    }

    /// The part of `ops_per_s` that consists of watch events, which `--rate` does not schedule.
    pub(super) fn events_per_s(&self) -> f64 {
        let events = self.latency_by_operation_us.get(Operation::Event.name()).map_or(0, |latency| latency.count);
        self.ops_per_s * events as f64 / self.requests.answered.max(1) as f64
    }

    /// True if a server reported that it gained or lost the leadership.
    fn leader_changed(&self) -> bool {
        let mut modes = self.servers.iter().filter_map(|server| server.mode.as_ref().zip(server.final_mode.as_ref()));
        modes.any(|(first, last)| (first == "leader") != (last == "leader"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::members::Member;
    use super::super::tests::report;
    use super::super::verdict::problems;

    #[test]
    fn the_headline_gives_the_worst_fact() {
        let mut report = report(Some(500.0), |_| ());
        report.environment.storage = None;
        assert_eq!(report.headline().1, "operations stopped for 2 s on h:2181");

        report.servers[0].final_mode = Some("leader".into());
        assert_eq!(report.headline().1, "operations stopped for 2 s and the leader changed on h:2181");

        report.longest_silence_ms = 50;
        report.by_server = vec![Member { host: "b".into(), longest_gap_ms: 6_000, ..Member::default() }];
        assert_eq!(report.headline().1, "server b did not reply for 6 s");
        assert_eq!(problems(&report)[0].why, "server b did not reply for 6 s");
    }

    #[test]
    fn watch_events_are_not_compared_with_the_target_rate() {
        let mut report = report(Some(50.0), |_| ());
        let events = report.latency_by_operation_us.remove("get").unwrap();
        report.latency_by_operation_us.insert("event".into(), events);

        let table = report.table();
        assert!(table.contains(" 50 (open loop): 99.7 % of the target 50, plus 450 watch events/s"), "{table}");
    }

    #[test]
    fn a_member_that_stays_down_is_the_headline_of_a_valid_run() {
        let mut report = report(Some(500.0), |_| ());
        report.longest_silence_ms = 50;
        report.by_server = vec![Member { host: "b".into(), down_at_end: true, ..Member::default() }];
        assert_eq!(report.headline().1, "server b was not serving at the end of the run");
        assert!(problems(&report).is_empty());
    }
}
