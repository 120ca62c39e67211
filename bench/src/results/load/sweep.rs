//! The report of a sweep: the sustained rate, and the latency over the throughput.

use super::checks::Check;
use super::members::{self, Member};
use super::server::Server;
use super::threshold::Objective;
use super::{Environment, LoadReport, Parameters, Status};
use crate::cli::output::SCHEMA;
use crate::numbers::{listed, rate, short, time};
use corral_measure::load::latency::Latency;
use serde::{Deserialize, Serialize};

/// One step of a sweep.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Point {
    #[serde(rename = "asked_per_s")]
    pub target_per_s: f64,
    pub ops_per_s: f64,
    /// True if the objective was met, the rate was achieved, and the server did not fail.
    pub held: bool,
    /// True if the load generator was the limit, or sent requests too late.
    pub generator_was_limit: bool,
    /// A quota or an option that may have failed the step in place of the server.
    pub limit: Option<String>,
    pub latency_us: Latency,
    pub errors: u64,
    /// Lost connections. `None` in a report of an earlier release.
    pub reconnects: Option<u64>,
    /// How often the servers changed to another segment of their log; `None` if they do not tell.
    pub log_segments: Option<u64>,
    /// The results of `--fail-if`.
    #[serde(default)]
    pub conditions: Vec<Check>,
    /// A row for each of several servers.
    #[serde(default)]
    pub by_server: Vec<Member>,
    /// Outages and other failures of the servers.
    #[serde(default)]
    pub failures: Vec<String>,
}

impl Point {
    /// The point of a load with this target `rate`.
    pub(crate) fn new(report: &LoadReport, rate: f64, objective: &Objective) -> Point {
        let conditions: Vec<Check> =
            objective.thresholds.iter().map(|threshold| Check::of_step(threshold, report)).collect();
        let meets_p99 = objective
            .p99
            .is_none_or(|limit| report.latency_us.p99_or_max().is_some_and(|us| us <= limit.as_secs_f64() * 1e6));
        let is_within = meets_p99 && conditions.iter().all(Check::passes);
        let failures = report.problems.iter().filter(|problem| problem.kind.is_failure());

        let bound = objective.lowest_latency_limit();
        let Parameters { connections, outstanding, .. } = report.environment.parameters;
        // The server met the bound for the requests that it received, and more of them could have been in flight within
        // it.
        let from_send_us = report.latency_from_send_us.as_ref().and_then(Latency::p99_or_max);
        let was_held_back = from_send_us.is_some_and(|us| {
            us <= bound.as_secs_f64() * 1e6 && rate * us / 1e6 >= (connections * outstanding) as f64 / 2.0
        });
        let limit = match report.quota() {
            Some(problem) => Some(problem.why.clone()),
            None if was_held_back => Some(format!("--outstanding {outstanding} held requests back; raise or omit it")),
            None => None,
        };

        Point {
            target_per_s: rate,
            ops_per_s: report.ops_per_s,
            held: is_within
                && !report.fell_behind()
                && report.problems_beyond(&conditions).iter().all(|problem| problem.kind.is_generators()),
            generator_was_limit: limit.is_some() || report.problems.iter().any(|problem| problem.kind.is_generators()),
            limit,
            latency_us: report.latency_us.clone(),
            errors: report.errors.total,
            reconnects: Some(report.reconnects),
            log_segments: report.log_segments(),
            conditions,
            by_server: report.by_server.clone(),
            failures: failures.map(|problem| problem.why.clone()).collect(),
        }
    }

    /// Why this step cannot be judged by its conditions, which ends the search. A lower rate would neither bring back a
    /// member nor sample a rare operation.
    pub(crate) fn why_undecided(&self) -> Option<String> {
        if self.conditions.is_empty() {
            return None;
        }
        if let Some(why) = members::down(&self.by_server) {
            return Some(why);
        }

        // An operation also has no latency if the server refused it, and a breach fails the step in any case.
        if self.errors > 0 || self.conditions.iter().any(Check::fails) {
            return None;
        }
        let check = self.conditions.iter().find(|check| check.value.is_none())?;
        Some(format!("at {} requests/s, {}", rate(self.target_per_s), check.describe()))
    }

    /// `pass`, or `fail` with the reason. `p99_bound_us` is the limit of `--p99`.
    pub(crate) fn verdict(&self, p99_bound_us: Option<f64>) -> String {
        if self.held { "pass".to_owned() } else { format!("fail: {}", self.why_failed(p99_bound_us)) }
    }

    fn why_failed(&self, p99_bound_us: Option<f64>) -> String {
        let excessive_p99 = self.latency_us.p99_or_max().zip(p99_bound_us).filter(|(us, bound)| us > bound);
        let why = if let Some(check) = self.conditions.iter().find(|check| !check.passes()) {
            check.describe()
        } else if let Some((us, bound)) = excessive_p99 {
            format!("p99 was {} (limit {})", time(us), time(bound))
        } else if let Some(failure) = self.failures.first() {
            failure.clone()
        } else if self.errors > 0 {
            format!("{} requests failed", self.errors)
        } else {
            format!("only {} % of the rate was achieved", short(100.0 * self.ops_per_s / self.target_per_s))
        };

        match &self.limit {
            Some(limit) => format!("{why}; {limit}"),
            None if self.generator_was_limit => format!("{why}; the load generator was late or busy"),
            None => why,
        }
    }

    /// The point as one line.
    pub(crate) fn line(&self, objective: &Objective) -> String {
        let [median, p99] = [self.latency_us.p50, self.latency_us.p99].map(|us| us.map_or("n/a".to_owned(), time));
        let verdict = self.verdict(objective.p99.map(|limit| limit.as_secs_f64() * 1e6));
        format!("{} requests/s: median {median}, p99 {p99}: {verdict}", rate(self.target_per_s))
    }
}

/// The result of a sweep.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct SweepReport {
    /// Always `sweep`.
    pub benchmark: String,
    /// Version of this layout ([`crate::cli::output::SCHEMA`]).
    pub schema: u64,
    /// The command that repeats the run.
    pub command: String,
    /// Always `open`.
    #[serde(rename = "loop")]
    pub loop_kind: String,
    /// The limit of `--p99`, if it was given.
    pub p99_bound_us: Option<f64>,
    /// The conditions of `--fail-if`.
    #[serde(default)]
    pub fail_if: Vec<String>,
    /// The highest rate that held the bound; `None` if no rate did.
    pub sustained_per_s: Option<f64>,
    /// The lowest rate above it that broke the bound; `None` if the search found none.
    pub broken_per_s: Option<f64>,
    /// True if the load generator was the limit where the bound broke. The server may sustain more then.
    pub generator_was_limit: bool,
    pub interrupted: bool,
    /// Why the search could not go on: the server or a worker is gone, or the volume ran low on space.
    #[serde(default)]
    pub incomplete: Option<String>,
    /// Conditions that make the metrics misleading.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The servers, without the metrics of single steps. Empty in reports of versions that did not record them.
    #[serde(default)]
    pub servers: Vec<Server>,
    /// All steps, in the order in which they ran.
    pub points: Vec<Point>,
    pub environment: Environment,
}

impl SweepReport {
    /// The report of the steps `points`, between whose rates the limit lies.
    pub(crate) fn new(
        sustained_per_s: Option<f64>,
        broken_per_s: Option<f64>,
        objective: &Objective,
        points: Vec<Point>,
        interrupted: bool,
        environment: Environment,
    ) -> SweepReport {
        let at_limit = |point: &&Point| Some(point.target_per_s) == broken_per_s && !point.held;
        let mut report = SweepReport {
            benchmark: "sweep".to_owned(),
            schema: SCHEMA,
            command: String::new(),
            loop_kind: "open".to_owned(),
            p99_bound_us: objective.p99.map(|limit| limit.as_secs_f64() * 1e6),
            fail_if: objective.thresholds.iter().map(|threshold| threshold.text.clone()).collect(),
            sustained_per_s,
            broken_per_s,
            generator_was_limit: points.iter().filter(at_limit).any(|point| point.generator_was_limit),
            interrupted,
            incomplete: None,
            warnings: Vec::new(),
            servers: Vec::new(),
            points,
            environment,
        };
        report.warnings = report.server_warnings();
        report
    }

    /// The step that shows what limits the rate: the last failure at the lowest failing rate, or else the last step.
    pub(crate) fn limiting_step(&self) -> Option<&Point> {
        let failed = self.points.iter().rfind(|point| Some(point.target_per_s) == self.broken_per_s && !point.held);
        failed.or(self.points.last())
    }

    /// The failures in all steps, and the members that stand out in the limiting one.
    fn server_warnings(&self) -> Vec<String> {
        let at_rate = |point: &Point, why: &String| format!("at {} requests/s, {why}", rate(point.target_per_s));

        let mut warnings = self.environment.machine.data_risks();
        if let Some(why) = self.environment.disk.as_ref().and_then(|disk| disk.durability.volatile.as_ref()) {
            warnings.push(format!("nothing was durable: {why}"));
        }
        for point in &self.points {
            warnings.extend(point.failures.iter().map(|why| at_rate(point, why)));
        }
        if let Some(point) = self.limiting_step() {
            warnings.extend(members::warnings(&point.by_server).iter().map(|why| at_rate(point, why)));
        }
        warnings.dedup();
        warnings
    }

    /// What a rate had to meet, such as `set.p99 <= 5ms and errors <= 0.1%`.
    fn objective(&self) -> String {
        let p99 = self.p99_bound_us.map(|us| format!("p99 <= {}", time(us)));
        listed(&Vec::from_iter(
            p99.into_iter().chain(self.fail_if.iter().map(|condition| condition.replace('>', "<="))),
        ))
    }

    /// Why the search has not found the limit of the server. `None` if its result is valid.
    pub(crate) fn why_not_valid(&self) -> Option<String> {
        if let Some(why) = &self.incomplete {
            return Some(why.clone());
        }
        for point in &self.points {
            if let Some(down) = members::down(&point.by_server) {
                return Some(format!("{down} at {} requests/s", rate(point.target_per_s)));
            }
        }

        let broken_per_s = self.broken_per_s?;
        let mut failed = self.points.iter().filter(|point| point.target_per_s == broken_per_s && !point.held);
        if let Some(limit) = failed.find_map(|point| point.limit.clone()) {
            return Some(limit);
        }

        if !self.generator_was_limit {
            return None;
        }
        Some(format!(
            "the load generator was the bottleneck at {} requests/s (use more --threads, or --workers on other \
             machines)",
            rate(broken_per_s)
        ))
    }

    pub(crate) fn status(&self) -> Status {
        if self.interrupted && self.incomplete.is_none() {
            Status::Interrupted
        } else if self.why_not_valid().is_some() {
            Status::NotValid
        } else if self.sustained_per_s.is_none() {
            Status::ServerFailed
        } else {
            Status::Measured
        }
    }

    /// False if a member was down, so that the steps did not measure the whole ensemble.
    fn has_valid_lower_bound(&self) -> bool {
        self.points.iter().filter(|point| point.held).all(|point| members::down(&point.by_server).is_none())
    }

    /// The result in one sentence.
    pub(crate) fn headline(&self) -> String {
        let subject = self.environment.subject();
        let what = self.environment.parameters.operations();
        let within = self.objective();
        let fact = match (self.why_not_valid(), self.sustained_per_s.map(rate), self.broken_per_s.map(rate)) {
            (Some(why), Some(low), _) if self.has_valid_lower_bound() => {
                format!("{subject} sustains at least {low} {what}/s at {within}, but its limit was not found: {why}")
            }
            (Some(why), ..) => format!("the limit of {subject} at {within} was not found: {why}"),
            (_, Some(low), Some(high)) => format!("{subject} sustains {low} {what}/s at {within}, but not {high}"),
            (_, Some(low), None) => format!("{subject} sustains at least {low} {what}/s at {within}"),
            (_, None, _) => format!("no tested rate of {what} achieved {within} on {subject}"),
        };
        format!("{}{fact}", self.status().label())
    }

    /// True if the loads with the sustained rate were too short for the slow writes of a server that runs for long.
    pub(crate) fn is_short(&self) -> bool {
        let mut at_rate =
            self.points.iter().filter(|point| Some(point.target_per_s) == self.sustained_per_s).peekable();
        at_rate.peek().is_some() && at_rate.all(|point| point.log_segments == Some(0))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::report;
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_search_that_the_generator_limited_states_a_lower_bound() {
        let bound = &Objective::p99(Duration::from_millis(5));
        let report = report(Some(500.0), |_| ());
        let table = |generator_was_limit| {
            let failed = Point { held: false, generator_was_limit, ..Point::new(&report, 520.0, bound) };
            SweepReport::new(Some(500.0), Some(520.0), bound, vec![failed], false, report.environment.clone())
                .document()
                .text(true, None, usize::MAX)
        };
        for is_limited in [true, false] {
            let table = table(is_limited);
            assert_eq!(table.contains("NOT VALID"), is_limited, "{table}");
            assert!(table.contains(if is_limited { "sustains at least 500 " } else { "sustains 500 " }), "{table}");
            assert!(table.contains("  fail: no connection got a reply for "), "{table}");
        }
    }

    #[test]
    fn a_search_during_which_a_member_restarted_is_not_valid() {
        let objective = Objective::p99(Duration::from_millis(5));
        let report = report(Some(500.0), |_| ());
        let mut points = vec![Point::new(&report, 400.0, &objective), Point::new(&report, 500.0, &objective)];
        points[0].by_server = vec![Member { host: "b".into(), down_at_end: true, ..Member::default() }];

        let sweep = SweepReport::new(Some(500.0), None, &objective, points, false, report.environment);
        let why = sweep.why_not_valid().unwrap();
        assert!(why.starts_with("server b was not serving"), "{why}");
    }

    #[test]
    fn a_search_with_short_loads_says_so() {
        let bound = &Objective::p99(Duration::from_millis(5));
        let mut report = report(Some(500.0), |_| ());
        let mut found = |segments: Option<u64>| {
            let metrics = segments.map(|segments| ("zk_log_segments".to_owned(), segments.into()));
            report.servers[0].metrics = metrics.into_iter().collect();
            let point = Point::new(&report, 500.0, bound);
            let environment = report.environment.clone();
            SweepReport::new(Some(500.0), None, bound, vec![point], false, environment).document().text(
                true,
                None,
                usize::MAX,
            )
        };
        for (segments, is_short) in [(Some(0), true), (Some(1), false), (None, false)] {
            let table = found(segments);
            assert_eq!(table.contains("a longer --duration may find a lower rate"), is_short, "{table}");
        }
    }

    #[test]
    fn conditions_are_the_objective_of_a_step() {
        let mut report = report(Some(500.0), |_| ());
        report.problems.clear();

        for (condition, held) in
            [("set.p99.9 > 5ms", true), ("get.p50 > 100us", false), ("errors > 0.1%", false), ("list.p50 > 1s", false)]
        {
            let objective = Objective { p99: None, thresholds: vec![condition.parse().unwrap()] };
            assert_eq!(Point::new(&report, 500.0, &objective).held, held, "{condition}");
        }
    }

    #[test]
    fn a_step_without_a_sample_of_a_rare_operation_asks_for_a_longer_run() {
        let objective = Objective { p99: None, thresholds: vec!["list.p99 > 5ms".parse().unwrap()] };
        let mut point = Point::new(&super::super::tests::report(Some(500.0), |_| ()), 500.0, &objective);
        assert_eq!(point.why_undecided(), None, "the server may have refused the operation");

        point.errors = 0;
        let why = point.why_undecided().unwrap();
        assert!(why.ends_with("use a longer --duration"), "{why}");
    }
}
