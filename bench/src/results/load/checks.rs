//! Evaluates the conditions of `--fail-if` on the report of a load.
//!
//! **Invariant**: a run passes only if it is complete and valid, every condition could be evaluated, and its writes
//! could be checked. The user's limits for gaps and errors replace the fixed ones, and that for gaps covers the
//! requests that were lost in one. The generator may have been late, because the latencies include that.

use super::operations::OperationResult;
use super::problems::{ERROR_PERCENT_MAX, Problem, describe_pauses};
use super::threshold::Threshold;
use super::{Kind, LoadReport, Parameters, members};
use crate::numbers::{counted, grouped, short, time};
use crate::results::condition::Metric;
use serde::{Deserialize, Serialize};

const NO_EPOCHS: &str = "elections cannot be counted, because the zxids of these servers have no epoch";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    Us,
    Percent,
    PerSecond,
    Count,
}

impl Unit {
    pub(crate) fn formatter(self) -> fn(f64) -> String {
        match self {
            Unit::Us => time,
            Unit::Percent => |value| format!("{} %", short(value)),
            Unit::PerSecond => |value| format!("{}/s", short(value)),
            Unit::Count => |value| grouped(value, 0),
        }
    }
}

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
    pub(crate) fn of_run(threshold: &Threshold, report: &LoadReport) -> Check {
        let mut check = Check::new(threshold, report);
        let result = report.select(threshold.operation.as_deref());

        if !check.holds && matches!(threshold.metric, Metric::P99 | Metric::P99_9) {
            if result.corrected_p99_us.is_some_and(|us| threshold.is_breached_by(us)) {
                check = Check::new(&Threshold { metric: Metric::CorrectedP99, ..threshold.clone() }, report);
            } else if check.passes() && threshold.operation.is_none() && report.latency_by_operation_us.len() > 1 {
                // Stalls of a rare operation hardly move the corrected p99, although they hold back all other requests.
                let longest_us = report.stalled_time.map_or(0.0, |time| time.longest_s * 1e6);
                if threshold.is_breached_by(longest_us) {
                    check.undecided = report.omission_warning();
                }
            }
        }

        // An overloaded generator worsens latency and throughput, but causes no errors, gaps or lost connections.
        if check.holds && !matches!(threshold.metric, Metric::Errors | Metric::Reconnects | Metric::Elections) {
            let explains = |kind| kind == Kind::Quota || kind == Kind::GeneratorBusy && threshold.metric != Metric::Gap;
            let problem = report.problems.iter().find(|problem| explains(problem.kind));
            check.undecided = problem
                .map(|problem| problem.why.clone())
                .or_else(|| generator_delay(threshold, check.value?, &result, report))
                .or_else(|| generator_queueing(threshold, &result, report));
        }
        check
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
                Metric::Reconnects | Metric::Elections => Unit::Count,
                _ => Unit::Us,
            },
            limit: threshold.limit,
            value,
            holds: value.is_some_and(|value| threshold.is_breached_by(value)),
            undecided: match measured {
                Ok(value) if threshold.is_breached_by(value) => None,
                Ok(_) if threshold.metric == Metric::Gap => report.open_gap(),
                Ok(_) if threshold.metric == Metric::Errors => hidden_event_loss(threshold, report),
                measured => measured.err(),
            },
        }
    }

    pub(crate) fn passes(&self) -> bool {
        !self.holds && self.undecided.is_none()
    }

    pub(crate) fn fails(&self) -> bool {
        self.holds && self.undecided.is_none()
    }

    pub(crate) fn outcome(&self) -> &'static str {
        match (&self.undecided, self.holds) {
            (Some(_), _) => "undecided",
            (None, true) => "FAILED",
            (None, false) => "passed",
        }
    }

    pub(crate) fn counts_elections(&self) -> bool {
        self.metric == Metric::Elections.to_string()
    }

    /// The result as a clause, such as `p99 was 7 ms (limit 5 ms)`.
    pub(crate) fn describe(&self) -> String {
        if self.counts_elections() {
            let Some(count) = self.value else {
                let why = self.undecided.as_deref().filter(|why| *why == NO_EPOCHS);
                return why
                    .unwrap_or("elections were not counted, which needs a load with writes other than locks")
                    .to_owned();
            };
            return format!("the run had {} (limit {})", counted(count as usize, "election", "elections"), self.limit);
        }

        let format = self.unit.formatter();
        let value = self.value.map_or("not measured".to_owned(), format);
        let why = self.undecided.as_ref().map_or(String::new(), |why| format!(": {why}"));
        format!("{} was {value} (limit {}){why}", self.metric, format(self.limit))
    }
}

/// The value of the threshold's metric, or why the report does not have it.
fn measure(threshold: &Threshold, report: &LoadReport) -> Result<f64, String> {
    let result = report.select(threshold.operation.as_deref());
    let value = match threshold.metric {
        // An open loop needs no correction.
        Metric::CorrectedP99 => result.corrected_p99_us.or(result.latency_us.p99),
        Metric::Gap => Some(report.gap_us()),
        Metric::Ops => Some(report.ops_per_s),
        Metric::Errors => result.error_percent(),
        Metric::Reconnects => Some(report.reconnects as f64),
        Metric::Elections if report.lacks_epochs => return Err(NO_EPOCHS.to_owned()),
        Metric::Elections => report.has_written().then_some(report.elections.len() as f64),
        metric => metric.of(&result.latency_us),
    };

    let advice = if result.errors > result.count / 2 { "most requests failed" } else { "use a longer --duration" };
    value.ok_or_else(|| format!("{} samples are too few; {advice}", result.latency_us.count))
}

/// Names the lateness of the generator or the pauses of its machine, if the limit could have been met without them.
fn generator_delay(threshold: &Threshold, value: f64, result: &OperationResult, report: &LoadReport) -> Option<String> {
    let pauses = report.machine_pauses;
    let late = &result.lateness_us;
    let if_paused = |percent: f64| if pauses.percent > percent { pauses.tail_us } else { 0.0 };
    // The delayed requests need not be the slowest ones, so a higher percentile of the delays bounds their effect.
    let (late_us, paused_us) = match threshold.metric {
        Metric::Mean => (late.mean, pauses.mean_us),
        Metric::P50 => (late.p90, if_paused(10.0)),
        Metric::P90 | Metric::P95 => (late.p99, if_paused(2.0)),
        Metric::P99 | Metric::CorrectedP99 => (late.p99_9, pauses.tail_us),
        _ => (late.max, pauses.longest_us),
    };

    let why_late = result.why_late();
    let delay_us = why_late.as_ref().and(late_us.or(late.max)).unwrap_or(0.0).max(paused_us);
    let undelayed = match threshold.metric {
        Metric::Ops if report.loop_kind == "closed" => value / (1.0 - pauses.percent / 100.0),
        Metric::Ops => value * (1.0 + delay_us / 1e6 / report.seconds),
        _ => (value - delay_us).max(result.latency_us.min.unwrap_or(0.0)),
    };
    (!threshold.is_breached_by(undelayed)).then(|| why_late.unwrap_or_else(|| describe_pauses(pauses)))
}

/// Names the queueing of locks and sessions in the generator, if the limit was met from the time they were started.
fn generator_queueing(threshold: &Threshold, result: &OperationResult, report: &LoadReport) -> Option<String> {
    let started_us = threshold.metric.of(&result.latency_from_send_us)?;
    let can_queue = threshold.operation.is_none() || result.occupies_connection();
    if can_queue && !threshold.is_breached_by(started_us) { report.connection_warning() } else { None }
}

/// In the `watch` workload, the events of unacknowledged creates can make up for lost events. Says so if that may hide
/// a breach of a limit on errors.
fn hidden_event_loss(threshold: &Threshold, report: &LoadReport) -> Option<String> {
    let [creates, events] = ["create", "event"].map(|kind| report.select(Some(kind)));
    let watchers = report.environment.parameters.connections as u64 - 1;
    let hidden = (creates.count * watchers).saturating_sub(events.count).min(creates.errors * watchers);

    let result = report.select(threshold.operation.as_deref());
    let has_events = report.events_per_s() > 0.0 && (threshold.operation.is_none() || result.kind == events.kind);
    (has_events && threshold.is_breached_by(100.0 * (result.errors + hidden) as f64 / result.count as f64))
        .then(|| format!("up to {hidden} more events may be lost, because some creates were not acknowledged"))
}

impl LoadReport {
    /// The problems that count if the user has set these `limits`.
    pub(crate) fn problems_beyond(&self, limits: &[Check]) -> Vec<&Problem> {
        let limit = |metric: &str| limits.iter().find(|check| check.metric == metric).map(|check| check.limit);
        let finished = self.requests.answered + self.requests.refused + self.requests.lost;
        let has_limit = |name: &String| limit(&format!("{name}.errors")).is_some();
        let is_limited = |row: &&OperationResult| has_limit(&row.name) || has_limit(&row.kind);
        let limited: u64 = self.operations.iter().filter(is_limited).map(|row| row.errors).sum();
        let accepts_errors = limit("errors").is_some() || limited >= self.errors.total.max(1);

        let accepts_gap = self.open_gap().is_none() && limit("gap").is_some_and(|us| self.gap_us() <= us);
        let excused = if accepts_gap { self.lost_within_gap() } else { 0 };
        let unexcused = self.errors.total.saturating_sub(excused) as f64;
        let gap_explains_errors = excused > 0 && 100.0 * unexcused <= ERROR_PERCENT_MAX * self.requests.due as f64;

        let is_accepted = |problem: &&Problem| match problem.kind {
            Kind::GeneratorLate => !limits.is_empty(),
            Kind::Outage if self.open_gap().is_none() => {
                limit("gap").or(limit("max")).is_some_and(|us| self.gap_us() <= us)
            }
            Kind::ErrorRate => accepts_errors || gap_explains_errors,
            Kind::MissedRate if accepts_errors => !self.falls_short(finished as f64),
            Kind::MissedRate => gap_explains_errors && !self.falls_short((self.requests.answered + excused) as f64),
            _ => false,
        };
        self.problems.iter().filter(|problem| !is_accepted(problem)).collect()
    }

    /// The requests that were lost with their connections, up to as many as can have been sent within the longest gap.
    fn lost_within_gap(&self) -> u64 {
        let Parameters { rate, connections, outstanding, .. } = self.environment.parameters;
        let sent = match rate {
            Some(rate) => (rate * self.gap_us() / 1e6) as u64 + connections as u64,
            None => (connections * outstanding) as u64,
        };
        self.requests.lost.min(sent)
    }

    /// Why a run that breaks no limit does not pass.
    pub(crate) fn why_undecided(&self) -> Option<String> {
        let has_failed_over = self.conditions.iter().any(|check| check.metric == "gap")
            && self.by_server.iter().any(|member| !member.down_at_end);
        let down = if has_failed_over { None } else { members::down(&self.by_server) }.or(self.open_gap());
        let problem = self.problems_beyond(&self.conditions).first().map(|problem| problem.why.clone());
        let undecided = self.conditions.iter().find(|check| !check.passes()).map(Check::describe);
        down.or(problem).or(undecided).or(self.why_unchecked())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{report, request};
    use super::*;
    use corral_measure::load::intervals::Window;
    use corral_measure::load::measure::{Requests, Tally};
    use corral_measure::load::workload::Operation;

    fn exit_code(condition: &str, change: fn(&mut LoadReport)) -> u8 {
        let mut report = report(Some(500.0), |_| ());
        change(&mut report);
        report.conditions = vec![Check::of_run(&condition.parse().unwrap(), &report)];
        report.verdict().status.exit_code()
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

        let late = |report: &mut LoadReport| {
            report.problems[0].kind = Kind::GeneratorLate;
            report.latency_us.p99 = Some(50_000.0);
            report.generator.lateness_us.as_mut().unwrap().max = Some(10_000.0);
        };
        assert_eq!(["p99 > 45ms", "p99 > 35ms"].map(|condition| exit_code(condition, late)), [3, 1]);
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
                tally.answered(&request(operation, 0), ms * 1_000_000);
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

    #[test]
    fn a_limit_for_the_gap_replaces_the_fixed_one() {
        let lose_member = |report: &mut LoadReport| {
            report.by_server = vec![members::Member { down_at_end: true, ..Default::default() }, Default::default()]
        };
        assert_eq!(
            ["gap > 5s", "gap > 1500ms", "p99 > 5s"].map(|condition| exit_code(condition, lose_member)),
            [0, 1, 3]
        );
        assert_eq!(["max > 5s", "max > 1500ms"].map(|condition| exit_code(condition, |_| ())), [0, 3]);
    }

    /// Regression: the failover test of the manual was undecided if the leader hung.
    #[test]
    fn a_limit_for_the_gap_covers_the_requests_that_were_lost_within_it() {
        fn fail(report: &mut LoadReport, lost: u64, refused: u64) {
            report.requests =
                Requests { due: 10_000, answered: 10_000 - lost - refused, lost, refused, ..Default::default() };
            report.errors.total = lost + refused;
            report.problems.push(Problem { kind: Kind::MissedRate, why: String::new() });
        }

        // About 1,000 requests were due in the gap.
        assert_eq!(exit_code("gap > 5s", |report| fail(report, 900, 0)), 0);
        assert_eq!(exit_code("gap > 5s", |report| fail(report, 3_000, 0)), 3);
        assert_eq!(exit_code("gap > 5s", |report| fail(report, 500, 400)), 3);
        assert_eq!(exit_code("median > 5s", |report| fail(report, 900, 0)), 3);
    }

    #[test]
    fn lost_connections_fail_a_condition_even_if_the_generator_was_busy() {
        let lose_two = |report: &mut LoadReport| {
            report.problems.clear();
            report.reconnects = 2;
        };
        assert_eq!(["reconnects > 1", "reconnects > 2"].map(|condition| exit_code(condition, lose_two)), [1, 0]);

        let busy = |report: &mut LoadReport| {
            report.problems[0].kind = Kind::GeneratorBusy;
            report.reconnects = 2;
        };
        assert_eq!(exit_code("reconnects > 1", busy), 1);
    }

    #[test]
    fn a_pause_of_the_machine_does_not_fail_the_server() {
        let paused = |report: &mut LoadReport| {
            report.problems.clear();
            report.latency_us.p99 = Some(15_000.0);
            report.machine_pauses.tail_us = 14_000.0;
        };
        assert_eq!(
            ["p99 > 5ms", "p99 > 500us", "p50 > 400us"].map(|condition| exit_code(condition, paused)),
            [3, 1, 1]
        );
    }

    #[test]
    fn a_condition_can_demand_or_forbid_an_election() {
        assert_eq!(exit_code("elections > 0", |report| report.problems.clear()), 3, "reads need not show one");

        fn quiet(report: &mut LoadReport) {
            report.problems.clear();
            report.write_check.insert(Default::default()).acknowledged = 1;
        }
        let elect = |report: &mut LoadReport| {
            quiet(report);
            report.elections.push(corral_measure::load::epochs::Election { at_s: 1.0, epoch: 2 });
        };
        assert_eq!([exit_code("elections < 1", quiet), exit_code("elections < 1", elect)], [1, 0]);
        assert_eq!([exit_code("elections > 0", quiet), exit_code("elections > 0", elect)], [0, 1]);

        let without_epochs = |report: &mut LoadReport| {
            quiet(report);
            report.lacks_epochs = true;
        };
        assert_eq!(exit_code("elections > 0", without_epochs), 3);
    }

    #[test]
    fn a_run_whose_writes_could_not_be_checked_does_not_pass() {
        let unchecked = |report: &mut LoadReport| {
            report.problems.clear();
            let check = report.write_check.insert(Default::default());
            check.checked = 1;
            check.why_incomplete = Some("no server replies".into());
        };
        assert_eq!(exit_code("p99 > 5s", unchecked), 3);
    }

    #[test]
    fn a_service_that_has_not_recovered_does_not_pass() {
        assert_eq!(exit_code("gap > 5s", |report| report.open_gap_ms = 1_900), 3);
        assert_eq!(exit_code("gap > 5s", |report| report.open_gap_ms = 6_000), 1);
        assert_eq!(exit_code("max > 5s", |report| report.open_gap_ms = 1_900), 3);
        let lose_all = |report: &mut LoadReport| {
            report.by_server = vec![members::Member { down_at_end: true, ..Default::default() }; 3];
        };
        assert_eq!(exit_code("gap > 5s", lose_all), 3);
    }

    #[test]
    fn a_limit_for_the_errors_of_one_operation_covers_only_that_operation() {
        let erring = |report: &mut LoadReport| report.problems[0].kind = Kind::ErrorRate;
        assert_eq!(["set.errors > 10%", "get.errors > 10%"].map(|condition| exit_code(condition, erring)), [0, 3]);
    }

    #[test]
    fn an_operation_with_many_errors_is_in_the_headline_and_one_that_mostly_fails_ends_a_sweep() {
        let mut report = report(Some(500.0), |_| ());
        report.longest_silence_ms = 0;
        report.problems.clear();
        assert!(report.verdict().fact.starts_with("set failed 3 of 103 times (no_node)"), "{:?}", report.verdict());
        assert_eq!(report.failing_operation(), None);

        report.problems.push(Problem { kind: Kind::OperationErrors, why: "set failed".into() });
        assert_eq!(report.failing_operation().unwrap(), "set failed");
    }

    #[test]
    fn locks_that_queue_in_the_generator_do_not_fail_the_server() {
        let queued = |report: &mut LoadReport| {
            report.problems.clear();
            let row = &mut report.operations[0];
            row.name = "lock".into();
            row.kind = "lock".into();
            row.latency_us.p50 = Some(700e3);
            row.latency_us.mean = Some(700e3);
            row.latency_from_send_us.p50 = Some(100e3);
        };
        assert_eq!(["lock.p50 > 200ms", "lock.p50 > 50ms"].map(|condition| exit_code(condition, queued)), [3, 1]);
    }

    #[test]
    fn events_of_unacknowledged_creates_do_not_make_up_for_lost_ones() {
        let watchers = report(None, |_| ()).environment.parameters.connections as u64 - 1;
        let outcome = |events_per_watcher: u64| {
            let report = report(None, |tally| {
                let create = request(Operation::Create, 0);
                tally.answered(&create, 1);
                tally.lost(&create, "connection_loss", 1);
                for _ in 0..events_per_watcher * watchers {
                    tally.event(0, 1);
                }
                tally.missing_events(watchers);
            });
            Check::of_run(&"event.errors > 0".parse().unwrap(), &report).outcome()
        };
        assert_eq!([0, 1, 2].map(outcome), ["FAILED", "undecided", "passed"]);
    }

    #[test]
    fn a_short_gap_at_the_end_is_an_outage_only_if_a_client_has_no_connection() {
        let open_gap_ms = |ended_disconnected| {
            let window = Window { begin: 0, from: 0, end: 700_000_000 };
            let mut tally = Tally::new(window, false, window.end);
            tally.unanswered(&request(Operation::Set, 0), window.end);
            tally.ended_disconnected = ended_disconnected;
            super::super::problems::open_gap_ms(&tally)
        };
        assert_eq!([false, true].map(open_gap_ms), [0, 700]);
    }
}
