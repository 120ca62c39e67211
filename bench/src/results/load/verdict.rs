//! The verdict of a load, from which its headline, its first chart and its exit code follow.

use super::checks::Check;
use super::problems::ERROR_PERCENT_MAX;
use super::{Environment, Kind, LoadReport, Parameters, members};
use crate::numbers::{listed, short, time};
use corral_measure::load::workload::Operation;

/// A longer list of hosts is abbreviated.
const HOSTS_NAMED: usize = 2;

/// What a headline is about. A page shows the chart for that first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Service,
    Members,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// The run is valid, and had no conditions.
    Measured,
    Passed,
    LimitMissed,
    Undecided,
    NotValid,
    ServerFailed,
    Interrupted,
}

impl Status {
    pub(crate) fn exit_code(self) -> u8 {
        match self {
            Status::Measured | Status::Passed => 0,
            Status::LimitMissed => 1,
            Status::Undecided | Status::NotValid => 3,
            Status::ServerFailed => 4,
            Status::Interrupted => 130,
        }
    }

    /// The beginning of a headline.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Status::Measured => "",
            Status::Passed => "PASSED: ",
            Status::LimitMissed | Status::ServerFailed => "FAILED: ",
            Status::Undecided => "UNDECIDED: ",
            Status::NotValid => "NOT VALID: ",
            Status::Interrupted => "INTERRUPTED: ",
        }
    }
}

#[derive(Debug)]
pub(crate) struct LoadVerdict {
    pub status: Status,
    pub topic: Topic,
    /// The fact that explains the status, without a capital letter or a full stop.
    pub fact: String,
}

impl LoadVerdict {
    pub(crate) fn headline(&self) -> String {
        format!("{}{}", self.status.label(), self.fact)
    }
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
    pub(crate) fn verdict(&self) -> LoadVerdict {
        let subject = self.environment.subject();
        let fault = match (self.worst_fault(&subject), members::down(&self.by_server)) {
            (Some((topic, fault)), Some(down)) => Some((topic, format!("{fault}; {down}"))),
            (None, Some(down)) => Some((Topic::Service, down)),
            (fault, None) => {
                fault.or_else(|| members::slow(&self.by_server).next().map(|slow| (Topic::Members, slow.why)))
            }
        };
        let (topic, fault) = fault.unzip();
        let verdict = |status, fact| LoadVerdict { status, topic: Topic::Service, fact };
        let about_fault = |status, fact| LoadVerdict { status, topic: topic.unwrap_or(Topic::Service), fact };

        if let Some(loss) = self.lost_write() {
            let status = if self.conditions.is_empty() { Status::ServerFailed } else { Status::LimitMissed };
            return verdict(status, loss);
        }
        if let Some(problem) = self.problems.iter().find(|problem| problem.kind == Kind::Space) {
            return verdict(Status::NotValid, problem.why.clone());
        }
        if self.interrupted {
            return verdict(Status::Interrupted, self.performance(&subject));
        }
        if let Some(check) = self.conditions.iter().find(|check| check.fails()) {
            return verdict(Status::LimitMissed, format!("{} on {subject}", check.describe()));
        }
        if !self.conditions.is_empty() {
            return match (self.why_undecided(), fault) {
                (Some(why), _) => about_fault(Status::Undecided, why),
                (None, Some(fault)) => {
                    let link = if self.conditions.iter().any(Check::counts_elections) { " when" } else { ", although" };
                    about_fault(Status::Passed, format!("all limits were met{link} {fault}"))
                }
                (None, None) => verdict(Status::Passed, format!("the run on {subject} stayed within all limits")),
            };
        }

        match self.quota().or(self.problems.iter().min_by_key(|problem| !problem.kind.is_failure())) {
            Some(problem) if problem.kind.is_failure() => {
                about_fault(Status::ServerFailed, fault.unwrap_or_else(|| problem.why.clone()))
            }
            Some(problem) => verdict(Status::NotValid, problem.why.clone()),
            None => about_fault(Status::Measured, fault.unwrap_or_else(|| self.performance(&subject))),
        }
    }

    fn worst_fault(&self, subject: &str) -> Option<(Topic, String)> {
        let operations = self.environment.parameters.operations();

        if self.ops_per_s <= 0.0 {
            return Some((Topic::Service, format!("no {operations} succeeded on {subject}")));
        }
        if let Some(outage_ms) = self.outage_ms() {
            let gap = time(outage_ms as f64 * 1e3);
            let election = if self.leader_changed() { " and a leader was elected" } else { "" };
            return Some((Topic::Service, format!("{operations} stopped for {gap}{election} on {subject}")));
        }
        if let Some(member) = self.silent_members().max_by_key(|member| member.longest_gap_ms) {
            return Some((Topic::Members, member.describe_gap()));
        }
        if let Some(percent) = self.excessive_error_percent() {
            return Some((Topic::Service, format!("{} % of the {operations} failed on {subject}", short(percent))));
        }
        if self.leader_changed() {
            let gap = time(self.gap_us());
            let text = format!("a leader was elected and {operations} paused for up to {gap} on {subject}");
            return Some((Topic::Service, text));
        }

        let failing = self.operations.iter().find(|row| row.error_percent() > Some(ERROR_PERCENT_MAX))?;
        Some((Topic::Service, format!("{} on {subject}", failing.describe_errors())))
    }

    fn performance(&self, subject: &str) -> String {
        let parameters = &self.environment.parameters;
        let operations = parameters.operations();
        let achieved = short(self.ops_per_s - self.events_per_s());
        if let Some(rate) = parameters.rate
            && self.validity_warnings().contains(&Kind::MissedRate)
        {
            let rate = short(rate);
            return format!("{achieved} of the requested {rate} {operations} per second on {subject}");
        }

        // A short run has no p99, and perhaps only a maximum.
        let latency = &self.latency_us;
        let within = [(latency.p99, "99 %"), (latency.p90, "90 %"), (latency.max, "all")]
            .into_iter()
            .find_map(|(us, share)| Some(format!(", {share} of them within {},", time(us?))))
            .unwrap_or_default();
        format!("{achieved} {operations} per second{within} on {subject}")
    }

    /// The part of `ops_per_s` that consists of watch events, which `--rate` does not schedule.
    pub(crate) fn events_per_s(&self) -> f64 {
        let events = self.latency_by_operation_us.get(Operation::Event.name()).map_or(0, |latency| latency.count);
        self.ops_per_s * events as f64 / self.requests.answered.max(1) as f64
    }

    /// True if the replies have shown a new leader, or a server reported that it gained or lost the leadership.
    fn leader_changed(&self) -> bool {
        let mut modes = self.servers.iter().filter_map(|server| server.mode.as_ref().zip(server.final_mode.as_ref()));
        !self.elections.is_empty() || modes.any(|(first, last)| (first == "leader") != (last == "leader"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::members::Member;
    use super::super::problems::problems;
    use super::super::tests::report;

    #[test]
    fn the_headline_gives_the_worst_fact() {
        let mut report = report(Some(500.0), |_| ());
        report.environment.storage = None;
        assert_eq!(report.verdict().fact, "operations stopped for 2 s on h:2181");

        report.servers[0].final_mode = Some("leader".into());
        assert_eq!(report.verdict().fact, "operations stopped for 2 s and a leader was elected on h:2181");

        report.longest_silence_ms = 50;
        report.by_server = vec![Member { host: "b".into(), longest_gap_ms: 6_000, ..Member::default() }];
        assert_eq!(report.verdict().fact, "server b did not reply for 6 s");
        assert_eq!(problems(&report)[0].why, "server b did not reply for 6 s");
    }

    #[test]
    fn watch_events_are_not_compared_with_the_target_rate() {
        let mut report = report(Some(50.0), |_| ());
        let events = report.latency_by_operation_us.remove("get").unwrap();
        report.latency_by_operation_us.insert("event".into(), events);

        let table = report.document().text(true, None, usize::MAX);
        assert!(table.contains(" 50 (open loop): 99.7 % of the target 50, plus 450 watch events/s"), "{table}");
    }

    #[test]
    fn a_member_that_stays_down_is_the_headline_of_a_valid_run() {
        let mut report = report(Some(500.0), |_| ());
        report.longest_silence_ms = 50;
        report.operations.clear();
        report.by_server = vec![Member { host: "b".into(), down_at_end: true, ..Member::default() }];
        assert_eq!(report.verdict().fact, "server b was not serving at the end of the run");
        assert!(problems(&report).is_empty());
    }
}
