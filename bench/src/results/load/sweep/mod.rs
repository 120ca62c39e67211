//! The report of a sweep: the sustained rate, and the latency over the throughput.

mod course;
mod step;

pub(crate) use course::next_rate;
pub(crate) use step::Point;

use super::members;
use super::server::Server;
use super::threshold::Limits;
use super::{Environment, Status};
use crate::cli::output::SCHEMA;
use crate::numbers::{listed, rate, time};
use crate::results::warnings::{Concern, Warnings};
use serde::{Deserialize, Serialize};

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
    /// Why the search could not go on: the server or a worker is gone, the volume ran low on space, or a
    /// step had too few samples.
    #[serde(default)]
    pub incomplete: Option<String>,
    /// Says so if the search has ended because lower rates did not lower the latency.
    #[serde(default)]
    pub flat_latency: Option<String>,
    /// Names an acknowledged write that the servers have lost, which ends the search.
    #[serde(default)]
    pub lost_write: Option<String>,
    /// Conditions that make the metrics misleading.
    #[serde(flatten)]
    pub warnings: Warnings,
    /// The servers, without the metrics of single steps. Empty in reports of versions that did not record them.
    #[serde(default)]
    pub servers: Vec<Server>,
    /// All steps, in the order in which they ran.
    pub points: Vec<Point>,
    pub environment: Environment,
}

impl SweepReport {
    pub(crate) fn new(limits: &Limits, points: Vec<Point>, interrupted: bool, environment: Environment) -> SweepReport {
        let (sustained_per_s, broken_per_s) = course::bounds(&points);
        let at_limit = |point: &&Point| Some(point.target_per_s) == broken_per_s && !point.held;
        let mut report = SweepReport {
            benchmark: "sweep".to_owned(),
            schema: SCHEMA,
            command: String::new(),
            loop_kind: "open".to_owned(),
            p99_bound_us: limits.p99.map(|limit| limit.as_secs_f64() * 1e6),
            fail_if: limits.thresholds.iter().map(|threshold| threshold.text.clone()).collect(),
            sustained_per_s,
            broken_per_s,
            generator_was_limit: points.iter().filter(at_limit).any(|point| point.generator_was_limit),
            interrupted,
            incomplete: course::why_undecided(&points),
            flat_latency: course::flat_latency(&points),
            lost_write: None,
            warnings: Warnings::default(),
            servers: Vec::new(),
            points,
            environment,
        };
        report.warnings = report.find_warnings();
        report
    }

    /// The step that shows what limits the rate: the last failure at the lowest failing rate, or else the last step.
    pub(crate) fn limiting_step(&self) -> Option<&Point> {
        let failed = self.points.iter().rfind(|point| Some(point.target_per_s) == self.broken_per_s && !point.held);
        failed.or(self.points.last())
    }

    /// The failures in all steps, and each kind of warning of the steps on which the result rests.
    fn find_warnings(&self) -> Warnings {
        let at_rate = |point: &Point, why: &String| format!("at {} requests/s, {why}", rate(point.target_per_s));

        let mut warnings = Warnings::default();
        self.environment.add_warnings(&mut warnings);
        for point in &self.points {
            warnings.add(Concern::Failure, point.failures.iter().map(|why| at_rate(point, why)));
        }

        let at_bound = |point: &&Point| [self.sustained_per_s, self.broken_per_s].contains(&Some(point.target_per_s));
        for point in self.limiting_step().into_iter().chain(self.points.iter().filter(at_bound)) {
            let earlier = warnings.clone();
            for (concern, why) in point.warnings.iter().filter(|(concern, _)| !earlier.has(*concern)) {
                warnings.add(concern, [at_rate(point, why)]);
            }
        }
        warnings
    }

    /// What a rate had to meet, such as `set.p99 <= 5ms and errors <= 0.1%`.
    fn limits(&self) -> String {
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
            return Some(format!("at {} requests/s, {limit}", rate(broken_per_s)));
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
        if self.lost_write.is_some() {
            Status::ServerFailed
        } else if self.interrupted && self.incomplete.is_none() {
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

    /// By how much the first rate that could be judged has missed the objective, in its best step.
    fn first_miss(&self) -> Option<String> {
        let failed = self.points.iter().filter(|point| !point.held && point.undecided.is_none());
        let first = failed.clone().next()?.target_per_s;
        let p99_us = |point: &&Point| point.latency_us.p99.unwrap_or(f64::INFINITY);
        let best = failed.filter(|point| point.target_per_s == first).min_by(|a, b| p99_us(a).total_cmp(&p99_us(b)))?;
        Some(format!("{} requests/s missed the target: {}", rate(first), best.why_failed(self.p99_bound_us)))
    }

    /// The verdict, and any sentence that must follow it.
    pub(crate) fn headline(&self) -> (String, String) {
        let subject = self.environment.subject();
        let is_plural = self.environment.storage.is_none() && self.environment.hosts.len() > 1;
        let sustains = if is_plural { "sustain" } else { "sustains" };
        let what = self.environment.parameters.operations();
        let within = self.limits();
        let fact = match (self.why_not_valid(), self.sustained_per_s.map(rate), self.broken_per_s.map(rate)) {
            _ if let Some(loss) = &self.lost_write => loss.clone(),
            (Some(why), Some(low), _) if self.has_valid_lower_bound() => {
                format!("{subject} {sustains} at least {low} {what}/s at {within}, but its limit was not found: {why}")
            }
            (why, None, _) if let Some(miss) = self.first_miss() => {
                let end = why.or(self.flat_latency.clone()).map_or(String::new(), |why| format!(": {why}"));
                let lead = format!("No tested rate met {within} on {subject}{end}. ");
                return (format!("{}{miss}", self.status().label()), lead);
            }
            (Some(why), ..) => format!("the limit of {subject} at {within} was not found: {why}"),
            (_, Some(low), Some(high)) => format!("{subject} {sustains} {low} {what}/s at {within}, but not {high}"),
            (_, Some(low), None) => format!("{subject} {sustains} at least {low} {what}/s at {within}"),
            (_, None, _) => format!("no tested rate of {what} achieved {within} on {subject}"),
        };
        (format!("{}{fact}", self.status().label()), String::new())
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
    use super::super::members::Member;
    use super::super::tests::report;
    use super::*;
    use std::time::Duration;

    const LIMITS: &Limits = &Limits { p99: Some(Duration::from_millis(5)), thresholds: Vec::new() };

    /// A step of 1,000 requests with a p99 of 990 µs, and without problems.
    fn step(rate: f64, limits: &Limits) -> Point {
        let mut report = report(Some(500.0), |_| ());
        report.problems.clear();
        Point::new(report, rate, limits)
    }

    fn text(limits: &Limits, points: Vec<Point>) -> String {
        let environment = report(Some(500.0), |_| ()).environment;
        SweepReport::new(limits, points, false, environment).document().text(true, None, usize::MAX)
    }

    #[test]
    fn a_search_that_the_generator_limited_states_a_lower_bound() {
        for is_limited in [true, false] {
            let outage = Point::new(report(Some(500.0), |_| ()), 520.0, LIMITS);
            let failed = Point { generator_was_limit: is_limited, ..outage };
            let table = text(LIMITS, vec![step(500.0, LIMITS), failed.clone(), failed]);

            assert_eq!(table.contains("NOT VALID"), is_limited, "{table}");
            assert!(table.contains(if is_limited { "sustains at least 500 " } else { "sustains 500 " }), "{table}");
            assert!(table.contains("  fail: no connection got a reply for "), "{table}");
        }
    }

    #[test]
    fn a_search_during_which_a_member_restarted_is_not_valid() {
        let mut points = vec![step(400.0, LIMITS), step(500.0, LIMITS)];
        points[0].by_server = vec![Member { host: "b".into(), down_at_end: true, ..Member::default() }];

        let sweep = SweepReport::new(LIMITS, points, false, report(None, |_| ()).environment);
        let why = sweep.why_not_valid().unwrap();
        assert!(why.starts_with("server b was not serving"), "{why}");
    }

    #[test]
    fn the_verb_agrees_with_several_servers() {
        let mut environment = report(None, |_| ()).environment;
        environment.storage = None;
        environment.hosts = vec!["a:1".to_owned(), "b:1".to_owned()];

        let (headline, _) = SweepReport::new(LIMITS, vec![step(500.0, LIMITS)], false, environment).headline();
        assert!(headline.starts_with("a:1 and b:1 sustain at least 500 "), "{headline}");
    }

    #[test]
    fn a_search_with_short_loads_says_so() {
        for (log_segments, is_short) in [(Some(0), true), (Some(1), false), (None, false)] {
            let table = text(LIMITS, vec![Point { log_segments, ..step(500.0, LIMITS) }]);
            assert_eq!(table.contains("a longer --duration may find a lower rate"), is_short, "{table}");
        }
    }

    #[test]
    fn conditions_are_the_objective_of_a_step() {
        for (condition, verdict) in [
            ("set.p99 > 5ms", "pass"),
            ("get.p50 > 100us", "fail: get.p50 was 499 µs (limit 100 µs)"),
            ("errors > 0.1%", "fail: errors was 0.299 % (limit 0.1 %)"),
            ("set.p99.9 > 5ms", "undecided: set.p99.9 was not measured (limit 5 ms): 100 samples are too few"),
            ("list.p50 > 1s", "undecided: list.p50 was not measured"),
        ] {
            let limits = Limits { p99: None, thresholds: vec![condition.parse().unwrap()] };
            let found = step(500.0, &limits).verdict(None);
            assert!(found.starts_with(verdict), "{condition}: {found}");
        }
    }

    #[test]
    fn too_few_samples_raise_the_first_rate_and_end_a_descent() {
        let rare = Limits { p99: None, thresholds: vec!["list.p99 > 5ms".parse().unwrap()] };
        assert_eq!(next_rate(&[step(10.0, &rare)], 10.0), Some(40.0));

        let strict = Limits::p99(Duration::from_micros(500));
        let points = vec![step(40.0, &strict), step(40.0, &strict), step(20.0, &rare)];
        assert_eq!(next_rate(&points, 40.0), None);
        let table = text(&strict, points);
        assert!(
            table.starts_with("FAILED: 40 requests/s missed the target: p99 was 990 µs (limit 500 µs).\n"),
            "{table}"
        );
    }

    /// Regression: the rate grew until the server was overloaded.
    #[test]
    fn a_first_step_whose_writes_could_not_be_checked_ends_the_search() {
        let passed = step(10.0, LIMITS);
        let unchecked = Point { held: false, undecided: Some("the writes were not checked".to_owned()), ..passed };
        assert_eq!(next_rate(&[unchecked], 10.0), None);
    }

    /// Regression: the search halved the rate until the few requests of a step missed the stalls.
    #[test]
    fn a_latency_that_does_not_fall_with_the_rate_ends_the_search() {
        let strict = Limits::p99(Duration::from_micros(500));
        let search = |first| {
            let mut points = Vec::new();
            while let Some(rate) = next_rate(&points, first) {
                points.push(step(rate, &strict));
            }
            text(&strict, points)
        };

        let table = search(200.0);
        assert!(table.starts_with("FAILED: "), "{table}");
        assert!(table.contains(": the p99 is 990 µs at every rate from 50 to 200 requests/s."), "{table}");
        // At higher rates, the requests overlap and may wait for each other.
        assert!(search(24_000.0).contains("from 750 to 3,000 requests/s"));
    }

    /// Regression: a sweep on a busy machine had no warnings.
    #[test]
    fn the_warnings_of_the_deciding_steps_appear_once() {
        let busy = |rate| {
            let mut point = step(rate, LIMITS);
            point.warnings.add(Concern::SharedCores, ["the CPUs were busy".to_owned()]);
            point
        };
        let table = text(LIMITS, vec![busy(250.0), busy(500.0), busy(500.0)]);
        assert_eq!(table.matches("the CPUs were busy").count(), 1, "{table}");
        assert!(table.contains("WARNING    at 500 requests/s, the CPUs were busy"), "{table}");
    }
}
