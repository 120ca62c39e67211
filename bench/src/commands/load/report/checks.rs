//! Evaluates the conditions of `--fail-if` on the report of a load.
//!
//! **Invariant**: a run passes only if it is complete and valid, and every condition could be evaluated.

use super::LoadReport;
use crate::cli::condition::{Metric, Verdict};
use crate::cli::numbers::{short, time};
use crate::commands::load::threshold::Threshold;
use serde::{Deserialize, Serialize};

/// The unit of a condition's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    Us,
    Percent,
    PerSecond,
}

impl Unit {
    pub(crate) fn formatter(self) -> fn(f64) -> String {
        match self {
            Unit::Us => time,
            Unit::Percent => |value| format!("{} %", short(value)),
            Unit::PerSecond => |value| format!("{}/s", short(value)),
        }
    }
}

/// A condition with its result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Check {
    pub condition: String,
    /// The metric that `value` is from.
    pub metric: String,
    pub unit: Unit,
    pub limit: f64,
    pub value: Option<f64>,
    /// True if `value` is beyond the limit.
    pub holds: bool,
    /// Why `value` is missing or cannot decide the condition.
    pub undecided: Option<String>,
}

impl Check {
    /// Evaluates a condition on a single run.
    pub(crate) fn of_run(threshold: &Threshold, report: &LoadReport) -> Check {
        let mut check = Check::new(threshold, report);

        let corrected_us = report.corrected_p99_us.filter(|us| threshold.is_breached_by(*us));
        if !check.holds && corrected_us.is_some() && matches!(threshold.metric, Metric::P99 | Metric::P99_9) {
            let covers_all = threshold
                .operation
                .is_none_or(|operation| report.latency_by_operation_us.keys().all(|name| name == operation.name()));
            if covers_all {
                let corrected = Threshold { operation: None, metric: Metric::CorrectedP99, ..threshold.clone() };
                check = Check::new(&corrected, report);
            } else if check.value.is_some() && Check::maximum(threshold, report).holds {
                check.undecided = report.omission_warning();
            }
        }

        // An overloaded generator worsens latency and throughput, but does not cause errors.
        if check.holds && threshold.metric != Metric::Errors {
            let problem = report.problems.iter().find(|problem| problem.kind.is_generators());
            check.undecided = problem.map(|problem| problem.why.clone());
        }
        check
    }

    /// Evaluates a condition on a step of a sweep. The maximum stands in for a percentile with too few samples.
    pub(super) fn of_step(threshold: &Threshold, report: &LoadReport) -> Check {
        let check = Check::new(threshold, report);
        if check.value.is_none() && threshold.metric.is_latency() { Check::maximum(threshold, report) } else { check }
    }

    fn maximum(threshold: &Threshold, report: &LoadReport) -> Check {
        Check::new(&Threshold { metric: Metric::Max, ..threshold.clone() }, report)
    }

    fn new(threshold: &Threshold, report: &LoadReport) -> Check {
        let measured = measure(threshold, report);
        let value = measured.as_ref().ok().copied();

        Check {
            condition: threshold.text.clone(),
            metric: threshold.name(),
            unit: match threshold.metric {
                Metric::Errors => Unit::Percent,
                Metric::Ops => Unit::PerSecond,
                _ => Unit::Us,
            },
            limit: threshold.limit,
            value,
            holds: value.is_some_and(|value| threshold.is_breached_by(value)),
            undecided: measured.err(),
        }
    }

    pub(crate) fn passes(&self) -> bool {
        !self.holds && self.undecided.is_none()
    }

    pub(crate) fn fails(&self) -> bool {
        self.holds && self.undecided.is_none()
    }

    /// The result as a clause, such as `p99 > 5ms holds (p99: 7 ms)`.
    pub(crate) fn describe(&self) -> String {
        if let Some(why) = &self.undecided {
            return format!("{} is undecided: {why}", self.condition);
        }

        let result = if self.holds { "holds" } else { "does not hold" };
        let value = self.value.map(self.unit.formatter()).unwrap_or_default();
        format!("{} {result} ({}: {value})", self.condition, self.metric)
    }
}

/// The value of the threshold's metric, or why the report does not have it.
fn measure(threshold: &Threshold, report: &LoadReport) -> Result<f64, String> {
    let latency = match threshold.operation {
        None => &report.latency_us,
        Some(operation) => report
            .latency_by_operation_us
            .get(operation.name())
            .ok_or_else(|| format!("the run measured no {} operation; check --workload", operation.name()))?,
    };

    let value = match threshold.metric {
        Metric::P50 => latency.p50,
        Metric::P90 => latency.p90,
        Metric::P99 => latency.p99,
        Metric::P99_9 => latency.p99_9,
        Metric::Max => latency.max,
        // An open loop needs no correction.
        Metric::CorrectedP99 => report.corrected_p99_us.or(latency.p99),
        Metric::Ops => Some(report.ops_per_s),
        Metric::Errors => report.error_percent(),
    };
    value.ok_or_else(|| format!("{} samples are too few; use a longer --duration", latency.count))
}

impl LoadReport {
    /// The verdict of `--fail-if`; `None` without conditions.
    pub(crate) fn gate(&self) -> Option<Verdict> {
        if self.conditions.is_empty() {
            return None;
        }
        if self.interrupted {
            return Some(Verdict::Undecided("the run was interrupted".to_owned()));
        }

        let failed: Vec<String> = self.conditions.iter().filter(|check| check.fails()).map(Check::describe).collect();
        if !failed.is_empty() {
            return Some(Verdict::Fail(failed.join("; ")));
        }

        let undecided = self.conditions.iter().find(|check| !check.passes()).map(Check::describe);
        let problem = self.problems.first().map(|problem| problem.why.clone());
        Some(undecided.or(problem).map_or(Verdict::Pass, Verdict::Undecided))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Kind;
    use super::super::tests::report;
    use super::*;

    fn exit_code(condition: &str, change: fn(&mut LoadReport)) -> u8 {
        let mut report = report(Some(500.0), |_| ());
        change(&mut report);
        report.conditions = vec![Check::of_run(&condition.parse().unwrap(), &report)];
        report.gate().unwrap().report()
    }

    #[test]
    fn a_valid_run_passes_fails_or_lacks_the_metric() {
        for (condition, code) in [
            ("set.p99 > 5ms", 0),
            ("set.p99 > 900us", 1),
            ("errors > 0.1%", 1),
            ("errors > 0.5%", 0),
            ("ops < 501", 1),
            ("ops < 500", 0),
            ("set.p99.9 > 5ms", 3),
            ("list.p50 > 5ms", 3),
        ] {
            assert_eq!(exit_code(condition, |report| report.problems.clear()), code, "{condition}");
        }
    }

    #[test]
    fn an_invalid_run_never_passes_and_a_late_generator_does_not_fail_the_server() {
        assert_eq!(exit_code("p99 > 5ms", |report| report.problems[0].kind = Kind::Outage), 3);
        assert_eq!(exit_code("p99 > 5us", |report| report.problems[0].kind = Kind::Outage), 1);
        assert_eq!(exit_code("p99 > 5us", |report| report.problems[0].kind = Kind::GeneratorLate), 3);
    }

    #[test]
    fn a_closed_loop_does_not_hide_stalls_from_a_condition() {
        assert_eq!(exit_code("p99 > 5ms", |report| report.corrected_p99_us = Some(400_000.0)), 1);
    }
}
