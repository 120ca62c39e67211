//! One step of a sweep.
//!
//! **Invariant**: a step passes only if a single run with the same conditions would pass.

use crate::numbers::{counted, rate, short, time};
use crate::results::load::checks::{Check, Unit};
use crate::results::load::members::Member;
use crate::results::load::threshold::Limits;
use crate::results::load::{LoadReport, Parameters, Status};
use crate::results::warnings::{Concern, Warnings};
use corral_measure::load::latency::Latency;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Point {
    #[serde(rename = "asked_per_s")]
    pub target_per_s: f64,
    pub ops_per_s: f64,
    /// True if the objective was met, the rate was achieved, and the server did not fail.
    pub held: bool,
    /// Why the step can neither pass nor fail, for example because it has too few samples.
    #[serde(default)]
    pub undecided: Option<String>,
    /// True if a higher rate could provide the samples that a condition lacks.
    #[serde(skip)]
    pub lacks_samples: bool,
    /// True if the load generator may have failed the step in place of the server.
    pub generator_was_limit: bool,
    /// A quota, an option or a delay on this machine that may have done so.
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
    /// Those that a single run would have, other than the ones about the environment.
    #[serde(flatten)]
    pub warnings: Warnings,
    /// The name and the value in µs of the first latency that was over its limit.
    #[serde(skip)]
    pub excessive_latency: Option<(String, f64)>,
}

impl Point {
    /// Judges a load with this target `rate`.
    pub(crate) fn new(mut report: LoadReport, rate: f64, limits: &Limits) -> Point {
        report.conditions = limits.all().map(|threshold| Check::of_run(&threshold, &report)).collect();
        let checks = &report.conditions;
        let held = report.verdict().status == Status::Passed && !report.fell_behind();

        let problems = report.problems_beyond(checks);
        let has_failed = report.fell_behind() || !problems.is_empty() || checks.iter().any(|check| check.holds);
        let unmeasured = checks.iter().find(|check| check.value.is_none());
        let undecided = if has_failed { None } else { unmeasured.map(Check::describe).or(report.why_unchecked()) };

        let breach = checks.iter().find(|check| check.fails());
        let excused = match breach {
            Some(_) => None,
            None => checks.iter().filter(|check| check.holds).find_map(|check| check.undecided.clone()),
        };
        let limit = match report.quota() {
            Some(quota) => Some(quota.why.clone()),
            None => held_back(&report, rate, limits).or(excused),
        };
        let is_generator_slow = report.problems.iter().any(|problem| problem.kind.is_generators());

        let mut warnings = Warnings::default();
        for (concern, text) in report.warnings.iter() {
            if !matches!(concern, Concern::DebugBuild | Concern::DataRisk) {
                warnings.add(concern, [text.clone()]);
            }
        }

        let failures = report.problems.iter().filter(|problem| problem.kind.is_failure());
        let slow = breach.filter(|check| check.unit == Unit::Us && limit.is_none());
        Point {
            target_per_s: rate,
            ops_per_s: report.ops_per_s,
            held,
            undecided,
            lacks_samples: unmeasured.is_some_and(|check| !check.counts_elections()),
            generator_was_limit: limit.is_some() || is_generator_slow && breach.is_none(),
            limit,
            latency_us: report.latency_us.clone(),
            errors: report.errors.total,
            reconnects: Some(report.reconnects),
            log_segments: report.log_segments(),
            conditions: checks[..limits.thresholds.len()].to_vec(),
            by_server: report.by_server.clone(),
            failures: failures.map(|problem| problem.why.clone()).collect(),
            warnings,
            excessive_latency: slow.and_then(|check| Some((check.metric.clone(), check.value?))),
        }
    }

    /// `pass`, or `fail` or `undecided` with the reason. `p99_bound_us` is the limit of `--p99`.
    pub(crate) fn verdict(&self, p99_bound_us: Option<f64>) -> String {
        match &self.undecided {
            _ if self.held => "pass".to_owned(),
            Some(why) => format!("undecided: {why}"),
            None => format!("fail: {}", self.why_failed(p99_bound_us)),
        }
    }

    pub(super) fn why_failed(&self, p99_bound_us: Option<f64>) -> String {
        let excessive_p99 = self.latency_us.p99.zip(p99_bound_us).filter(|(us, bound)| us > bound);
        let why = if let Some(check) = self.conditions.iter().find(|check| check.holds) {
            Check { undecided: None, ..check.clone() }.describe()
        } else if let Some((us, bound)) = excessive_p99 {
            format!("p99 was {} (limit {})", time(us), time(bound))
        } else if let Some(failure) = self.failures.first() {
            failure.clone()
        } else if self.errors > 0 {
            format!("{} failed", counted(self.errors as usize, "request", "requests"))
        } else {
            format!("{} % of the rate was achieved", short(100.0 * self.ops_per_s / self.target_per_s))
        };

        match &self.limit {
            Some(limit) => format!("{why}; {limit}"),
            None if self.generator_was_limit => format!("{why}; the load generator was late or busy"),
            None => why,
        }
    }

    /// The point as one line.
    pub(crate) fn line(&self, limits: &Limits) -> String {
        let [median, p99] = [self.latency_us.p50, self.latency_us.p99].map(|us| us.map_or("n/a".to_owned(), time));
        let verdict = self.verdict(limits.p99.map(|limit| limit.as_secs_f64() * 1e6));
        format!("{} requests/s: median {median}, p99 {p99}: {verdict}", rate(self.target_per_s))
    }
}

/// Says so if the server met the latency limit for the requests that it received, and more of them could have been in
/// flight within that limit.
fn held_back(report: &LoadReport, rate: f64, limits: &Limits) -> Option<String> {
    let Parameters { connections, outstanding, .. } = report.environment.parameters;
    let from_send_s = report.latency_from_send_us.as_ref()?.p99_or_max()? / 1e6;

    let is_within = from_send_s <= limits.lowest_latency_limit().as_secs_f64();
    let is_full = rate * from_send_s >= (connections * outstanding) as f64 / 2.0;
    (is_within && is_full).then(|| format!("--outstanding {outstanding} held requests back; raise or omit it"))
}
