//! Evaluates the conditions of `--fail-if` on the report of a load.
//!
//! **Invariant**: a run passes only if it is complete, no member is down, and every condition could be evaluated.
//! It must also be valid, except that the generator may have been late: the latencies include that delay.

use super::{Kind, LoadReport, members};
use crate::cli::condition::{Metric, Verdict};
use crate::commands::load::threshold::Threshold;
use corral_measure::numbers::{short, time};
use serde::{Deserialize, Serialize};

/// The unit of a condition's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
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

        if !check.holds && matches!(threshold.metric, Metric::P99 | Metric::P99_9) {
            if report.corrected_p99_of(threshold.operation).is_some_and(|us| threshold.is_breached_by(us)) {
                check = Check::new(&Threshold { metric: Metric::CorrectedP99, ..threshold.clone() }, report);
            } else if check.passes() && threshold.operation.is_none() && report.latency_by_operation_us.len() > 1 {
                // Stalls of a rare operation hardly move the corrected p99, although they hold back all other requests.
                let longest_us = report.stalled_time.map_or(0.0, |time| time.longest_s * 1e6);
                if threshold.is_breached_by(longest_us) {
                    check.undecided = report.omission_warning();
                }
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
        Some(operation) => report.latency_by_operation_us.get(operation.name()).ok_or_else(|| {
            let name = operation.name();
            format!("no {name} operation was measured; if the workload sends it rarely, use a longer --duration")
        })?,
    };

    let value = match threshold.metric {
        Metric::P50 => latency.p50,
        Metric::P90 => latency.p90,
        Metric::P99 => latency.p99,
        Metric::P99_9 => latency.p99_9,
        Metric::Max => latency.max,
        // An open loop needs no correction.
        Metric::CorrectedP99 => report.corrected_p99_of(threshold.operation).or(latency.p99),
        Metric::Ops => Some(report.ops_per_s),
        Metric::Errors => report.error_percent(),
    };
    value.ok_or_else(|| format!("{} samples are too few; use a longer --duration", latency.count))
}

impl LoadReport {
    /// True if the run passed `--fail-if`. A problem that did not prevent this is shown as a warning.
    pub(crate) fn passed(&self) -> bool {
        self.gate() == Some(Verdict::Pass)
    }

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
        let problem = self.problems.iter().find(|problem| problem.kind != Kind::GeneratorLate);
        let reason = members::down(&self.by_server).or(undecided).or(problem.map(|problem| problem.why.clone()));
        Some(reason.map_or(Verdict::Pass, Verdict::Undecided))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::report;
    use super::*;
    use corral_measure::load::measure::InFlight;
    use corral_measure::load::workload::Operation;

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

    #[test]
    fn a_limit_that_is_met_despite_a_late_generator_passes() {
        assert_eq!(exit_code("p99 > 5ms", |report| report.problems[0].kind = Kind::GeneratorLate), 0);
        assert_eq!(exit_code("p99 > 5ms", |report| report.problems[0].kind = Kind::GeneratorBusy), 3);
    }

    #[test]
    fn a_run_does_not_pass_with_a_member_down() {
        let lose_member = |report: &mut LoadReport| {
            report.problems.clear();
            report.by_server = vec![members::Member { down_at_end: true, ..Default::default() }];
        };
        assert_eq!(exit_code("p99 > 5ms", lose_member), 3);
    }

    /// A closed loop of 1,000 fast requests, five locks of 40 ms, and one more operation with this latency.
    fn mix_with(operation: Operation, ms: u64) -> LoadReport {
        report(None, |tally| {
            for (operation, ms) in [(Operation::Lock, 40); 5].into_iter().chain([(operation, ms)]) {
                tally.answered(&InFlight { intended: 0, sent: 0, xid: 1, operation }, ms * 1_000_000);
            }
        })
    }

    #[test]
    fn each_operation_is_judged_against_its_own_median() {
        let check = |condition: &str, report| Check::of_run(&condition.parse().unwrap(), report);

        let healthy = mix_with(Operation::Lock, 60);
        assert_eq!(healthy.omission_warning(), None);
        assert!(check("p99 > 15ms", &healthy).passes());

        let stalled_read = mix_with(Operation::Get, 400);
        assert!(check("p99 > 15ms", &stalled_read).fails());
        assert!(check("get.p99 > 15ms", &stalled_read).fails());
        assert!(check("set.p99 > 15ms", &stalled_read).passes());

        let stalled_lock = mix_with(Operation::Lock, 900);
        assert!(check("p99 > 15ms", &stalled_lock).undecided.is_some());
    }
}
