//! Decides whether the results of a load are valid.
//!
//! **Invariant**: a problem names the metric that shows it, and what it means for the result.
//!
//! **Not here**: the exit codes ([`super::verdict`]).

use super::members::{self, Member};
use super::operations::OperationResult;
use super::{LoadReport, Parameters};
use crate::numbers::{grouped, rate, time};
use crate::results::warnings::Concern;
use corral_measure::host::pauses::Pauses;
use corral_measure::load::measure::{Requests, Tally};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The generator cannot do more when its busiest thread used this share of a core.
const BUSY_SHARE: f64 = 0.95;
/// From this share on, waiting for a core changes the metrics.
const CORE_WAIT_SHARE: f64 = 0.1;
/// A lateness of the generator (p99) up to this time does no harm.
const LATE_US: f64 = 1_000.0;
/// A longer lateness does harm if it is more than this share of the latency (p99).
const LATE_SHARE: f64 = 0.1;
/// The share of the target rate that must be achieved.
const ACHIEVED_SHARE: f64 = 0.99;
/// A run is not valid if a higher percentage of its requests failed.
pub(crate) const ERROR_PERCENT_MAX: f64 = 1.0;
/// With this share of `--outstanding` in flight on average, requests often have to wait for a free slot.
const FULL_SHARE: f64 = 0.8;
/// A time without any reply is an outage if it lasts longer than this, and longer than it takes until this
/// number of requests are due.
const OUTAGE_MS: f64 = 1_000.0;
const OUTAGE_REQUESTS: f64 = 20.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// The generator used all the CPU time it can get.
    GeneratorBusy,
    GeneratorLate,
    /// The generator often waited for a core. Alone, this is a warning and no problem.
    SharedCores,
    /// Other programs used a server's log disk. This is also only a warning.
    SharedDisk,
    /// Fewer requests were answered than were to be.
    MissedRate,
    /// More than 1 % of the requests failed.
    ErrorRate,
    /// Most requests of one operation failed.
    OperationErrors,
    /// The whole machine paused for as long as an outage.
    Paused,
    /// One server or all of them did not reply for a long time.
    Outage,
    /// More requests failed than succeeded, or none succeeded.
    Errors,
    /// The results of some workers are missing.
    Workers,
    /// The server that the benchmark started has ended with an error.
    Server,
    /// The run was stopped before it could fill the volume of its own server.
    Space,
    /// A cgroup's CPU or I/O quota throttled the generator or a server.
    Quota,
    /// The servers have lost an acknowledged write.
    LostWrite,
    /// One that only a newer version knows.
    #[serde(other)]
    Other,
}

impl Kind {
    /// True if the server failed. The metrics are right then, but not those of a working server.
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Kind::Outage | Kind::Errors | Kind::Server | Kind::LostWrite)
    }

    pub(crate) fn is_generators(self) -> bool {
        matches!(self, Kind::GeneratorBusy | Kind::GeneratorLate | Kind::Quota | Kind::Paused)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Problem {
    pub kind: Kind,
    /// One sentence.
    pub why: String,
}

pub(crate) fn problems(report: &LoadReport) -> Vec<Problem> {
    let parameters = &report.environment.parameters;
    let mut problems = Vec::new();
    let mut add = |kind, why| problems.push(Problem { kind, why });

    if let Some(why) = report.lost_write() {
        add(Kind::LostWrite, why);
    }
    if report.ops == 0 {
        add(Kind::Errors, "no request succeeded during the measurement".to_owned());
    } else if report.errors.total > report.ops {
        let errors = grouped(report.errors.total as f64, 0);
        let ops = grouped(report.ops as f64, 0);
        add(Kind::Errors, format!("{errors} requests failed and only {ops} succeeded"));
    } else {
        for row in report.operations.iter().filter(|row| row.errors > row.count / 2) {
            add(Kind::OperationErrors, row.describe_errors());
        }
    }
    if report.longest_pause_ms() > OUTAGE_MS {
        add(Kind::Paused, format!("this whole machine paused for {}", time(report.machine_pauses.longest_us)));
    }

    if let Some(outage_ms) = report.outage_ms() {
        add(Kind::Outage, format!("no connection got a reply for {} ms", grouped(outage_ms as f64, 0)));
    }
    for member in report.silent_members() {
        add(Kind::Outage, member.describe_gap());
    }

    // A reply counts however late it arrives.
    let Requests { due, answered, .. } = report.requests;
    if let Some(target) = parameters.rate
        && report.falls_short(answered as f64)
    {
        let target = rate(target);
        let share = answered as f64 * 100.0 / due as f64;
        add(Kind::MissedRate, format!("only {share:.1} % of the target {target} requests/s were answered"));
    } else if let Some(percent) = report.excessive_error_percent()
        && report.errors.total <= report.ops
    {
        add(Kind::ErrorRate, format!("{percent:.1} % of the {} requests failed", grouped(due as f64, 0)));
    }

    if let Some(share) = report.generator.cpu_share.filter(|share| *share >= BUSY_SHARE) {
        let why = format!(
            "a load generator thread used {:.0} % of a core, so the server may be faster than measured (use more \
             --threads or another machine)",
            share * 100.0
        );
        add(Kind::GeneratorBusy, why);
    }

    if let Some(why) = report.total().why_late() {
        add(Kind::GeneratorLate, why);
    }
    problems
}

/// The length of an outage that lasted until the end of the run. Some requests are in flight at the end of any run, so
/// a short wait counts only if a client had no connection.
pub(super) fn open_gap_ms(tally: &Tally) -> u64 {
    let ms =
        tally.servers.iter().map(|server| server.gaps.open_ms()).fold(tally.single_server_gaps.open_ms(), u64::max);
    if tally.ended_disconnected || ms as f64 > OUTAGE_MS { ms } else { 0 }
}

impl OperationResult {
    /// Says so if the generator's lateness is a material part of the latency.
    pub(crate) fn why_late(&self) -> Option<String> {
        let whole_us = self.latency_us.p99_or_max().unwrap_or(0.0);
        let late_us = self.lateness_us.p99_or_max().filter(|us| *us > LATE_US.max(whole_us * LATE_SHARE))?;
        let [late, whole] = [late_us, whole_us].map(time);
        Some(format!(
            "the load generator sent requests {late} late (p99); this delay is included in the latency of {whole}"
        ))
    }
}

impl LoadReport {
    /// The longest time that clients waited for one server, or for all, without any reply.
    pub(crate) fn gap_us(&self) -> f64 {
        let gaps_ms = self.by_server.iter().map(|member| member.longest_gap_ms);
        gaps_ms.chain(self.longest_unresponsive_ms).chain(self.outage_ms()).fold(self.open_gap_ms, u64::max) as f64
            * 1e3
    }

    /// Says so if the run has ended during an outage, whose length is then unknown.
    pub(crate) fn open_gap(&self) -> Option<String> {
        let us = self.open_gap_ms as f64 * 1e3;
        (us > 0.0).then(|| format!("the run ended in a gap of at least {}; use a longer --duration", time(us)))
    }

    /// Names an operation that mostly failed although the server kept up, so that a lower rate would not help.
    pub(crate) fn failing_operation(&self) -> Option<String> {
        let problem = self.problems.iter().find(|problem| problem.kind == Kind::OperationErrors)?;
        (!self.fell_behind()).then(|| problem.why.clone())
    }

    fn longest_pause_ms(&self) -> f64 {
        self.machine_pauses.longest_us / 1e3
    }

    /// A warning if pauses of this machine may make up much of the p99.
    pub(crate) fn pause_warning(&self) -> Option<String> {
        let p99_us = self.corrected_p99_us.or(self.latency_us.p99_or_max())?;
        (2.0 * self.machine_pauses.tail_us > p99_us)
            .then(|| format!("{}, which raises the tail latency", describe_pauses(self.machine_pauses)))
    }

    /// The percentage of the requests that failed, if it makes the run invalid.
    pub(crate) fn excessive_error_percent(&self) -> Option<f64> {
        self.total().error_percent().filter(|percent| *percent > ERROR_PERCENT_MAX)
    }

    /// The longest time without any reply, if the schedule does not explain it or a request was waiting.
    pub(crate) fn outage_ms(&self) -> Option<u64> {
        let parameters = &self.environment.parameters;
        let explained_ms = match (&parameters.replay, parameters.rate) {
            (Some(recording), _) => OUTAGE_MS + recording.pause_ms,
            (None, Some(rate)) => OUTAGE_MS.max(OUTAGE_REQUESTS * 1e3 / rate),
            (None, None) => OUTAGE_MS,
        };
        if self.longest_silence_ms as f64 > explained_ms + self.longest_pause_ms() {
            return Some(self.longest_silence_ms);
        }

        self.longest_unresponsive_ms.filter(|ms| *ms as f64 > OUTAGE_MS + self.longest_pause_ms())
    }

    /// The members that stopped replying for longer than the other members explain.
    /// A server answers pings locally, so no other member explains a late ping.
    pub(crate) fn silent_members(&self) -> impl Iterator<Item = &Member> {
        self.by_server.iter().filter(|member| {
            let own_ms = member.longest_gap_ms.saturating_sub(self.explained_gap_ms(member));
            own_ms.max(member.longest_ping_ms) as f64 > OUTAGE_MS + self.longest_pause_ms()
        })
    }

    /// The part of a member's gap in which it may have waited for the leader, or for the end of a general outage.
    fn explained_gap_ms(&self, member: &Member) -> u64 {
        let outage_ms = self.outage_ms().unwrap_or(0);
        let others = self.by_server.iter().filter(|other| other.host != member.host);

        let shared_ms = others.map(|other| match other.role.as_deref() {
            Some("leader") => other.longest_gap_ms,
            // One member can stop all clients, if one of its own holds a lock. The others have no gap then.
            _ => other.longest_gap_ms.min(outage_ms),
        });
        shared_ms.max().unwrap_or(0)
    }

    pub(crate) fn quota(&self) -> Option<&Problem> {
        self.problems.iter().find(|problem| problem.kind == Kind::Quota)
    }

    /// The limit of this host or of the generator that the run measured instead of the server.
    pub(crate) fn limit(&self) -> Option<String> {
        if let Some(quota) = self.quota() {
            return Some(quota.why.clone());
        }

        let is_busy = self.problems.iter().any(|problem| problem.kind == Kind::GeneratorBusy);
        is_busy.then(|| "the load generator's CPU was the bottleneck".to_owned())
    }

    /// True if this number of replies is clearly less than the requests that were due.
    pub(crate) fn falls_short(&self, replies: f64) -> bool {
        let due = self.requests.due as f64;
        replies < due * ACHIEVED_SHARE && due - replies > self.environment.parameters.connections as f64
    }

    /// True if the backlog of an open loop grew during the run, so that its rate cannot be sustained.
    pub(crate) fn fell_behind(&self) -> bool {
        let parameters = &self.environment.parameters;
        let Some(rate) = parameters.rate else { return false };

        let median_s = self.latency_us.p50.unwrap_or(0.0) / 1e6;
        // Without a warm-up, no replies make up for the requests in flight at the end. A growing backlog ends at twice
        // the median.
        let in_flight_s = if parameters.warmup_s < median_s { 1.5 * median_s } else { 0.0 };
        // A request that has failed is no longer waiting.
        let finished = self.ops as f64 + self.requests.refused as f64 + self.requests.lost as f64;
        self.falls_short(finished) && self.requests.due as f64 > finished + rate * in_flight_s
    }

    /// A warning if an open loop had too few connections for its locks and sessions, of which each runs one at a time.
    pub(crate) fn connection_warning(&self) -> Option<String> {
        let rows = || self.operations.iter().filter(|row| row.share.is_some());
        let busy = |row: &OperationResult| row.count as f64 / self.seconds * row.latency_us.mean.unwrap_or(0.0) / 1e6;
        let in_progress: f64 = rows().filter(|row| row.occupies_connection()).map(busy).sum();

        // Locks, sessions and all other operations get equal shares of the connections.
        let roles = BTreeSet::from_iter(rows().map(|row| row.occupies_connection().then_some(&row.kind))).len();
        (in_progress >= FULL_SHARE * (self.environment.parameters.connections / roles.max(1)).max(1) as f64)
            .then(|| "locks or sessions may have waited for a free connection: compare with more --connections".into())
    }

    /// A warning if an open loop did not keep its schedule.
    pub(crate) fn backlog_warning(&self) -> Option<String> {
        let Parameters { connections, outstanding, .. } = self.environment.parameters;
        // Little's law.
        let in_flight = self.ops_per_s * self.latency_from_send_us.as_ref()?.mean? / 1e6;

        if let Some(warning) = self.connection_warning() {
            Some(warning)
        } else if in_flight >= FULL_SHARE * (connections * outstanding) as f64 {
            Some(format!(
                "--outstanding {outstanding} held requests back, so the server may be faster than measured: raise it"
            ))
        } else if self.fell_behind() {
            Some("a backlog remained at the end, so the server may not sustain this rate".to_owned())
        } else {
            None
        }
    }

    /// A warning if the percentiles of a closed loop hide its stalls.
    pub(crate) fn omission_warning(&self) -> Option<String> {
        let stalls = self.stalled_time?.warning()?;
        if self.quota().is_some() {
            return None;
        }

        if members::slow(&self.by_server).next().is_some() {
            let why = "a closed loop sends fewer requests to a slow server, so the totals understate the latency";
            return Some(format!("{why} (coordinated omission): use --rate"));
        }
        Some(format!("{stalls}, which the percentiles of a closed loop hide (coordinated omission): use --rate"))
    }

    /// Everything that makes these metrics doubtful.
    pub(crate) fn validity_warnings(&self) -> Vec<Kind> {
        let mut kinds: Vec<Kind> = self.problems.iter().map(|problem| problem.kind).collect();
        if shared_cores(self).is_some() {
            kinds.push(Kind::SharedCores);
        }
        if self.warnings.has(Concern::Contention) {
            kinds.push(Kind::SharedDisk);
        }
        if self.fell_behind() {
            kinds.push(Kind::MissedRate);
        }
        kinds
    }
}

/// A warning if the load generator often waited for a core.
pub(crate) fn shared_cores(report: &LoadReport) -> Option<String> {
    let share =
        report.generator.core_wait_share.filter(|share| *share >= CORE_WAIT_SHARE && report.quota().is_none())?;
    Some(format!(
        "the load generator waited for a core {:.0} % of the time because of CPU contention on this machine: the \
         server may be faster than measured",
        share * 100.0
    ))
}

pub(crate) fn describe_pauses(pauses: Pauses) -> String {
    format!("this whole machine paused for {} % of the time, up to {} at once", pauses.percent, time(pauses.longest_us))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{report, request};
    use super::*;
    use corral_measure::load::measure::ThreadTime;
    use corral_measure::load::workload::Operation;

    const MS: u64 = 1_000_000;

    /// A run in which a request was due and answered in each millisecond.
    fn kinds(target_rate: f64, change: impl FnOnce(&mut Tally)) -> Vec<Kind> {
        let report = report(Some(target_rate), |tally| {
            for ms in 0..2_000 {
                tally.answered(&request(Operation::Set, ms * MS), ms * MS + 1_000);
            }
            change(tally);
        });
        report.problems.iter().map(|problem| problem.kind).collect()
    }

    fn lost(tally: &mut Tally, count: u64) {
        for _ in 0..count {
            tally.lost(&request(Operation::Set, MS), "connection_loss", 2 * MS);
        }
    }

    #[test]
    fn each_problem_is_found_and_a_good_run_has_none() {
        assert_eq!(kinds(1_000.0, |_| {}), []);
        assert_eq!(kinds(1_000.0, |tally| lost(tally, 100)), [Kind::MissedRate]);
        assert_eq!(kinds(1_000.0, |tally| lost(tally, 3_100)), [Kind::Errors, Kind::MissedRate]);
        let busy = ThreadTime { cpu_ns: 1_950 * MS, core_wait_ns: Some(0) };
        assert_eq!(kinds(1_000.0, |tally| tally.threads.push(busy)), [Kind::GeneratorBusy]);
        let send_late = |tally: &mut Tally| {
            for _ in 0..9 {
                tally.late(&request(Operation::Set, 0), 3 * MS);
            }
        };
        assert_eq!(kinds(1_000.0, send_late), [Kind::GeneratorLate]);
    }

    #[test]
    fn a_closed_loop_that_is_frozen_half_the_time_warns() {
        let warns = |rate, stall_ms: u64| {
            let report = report(rate, |tally| {
                for ms in 0..900 {
                    tally.answered(&request(Operation::Set, ms * MS), (ms + 1) * MS);
                }
                tally.answered(&request(Operation::Set, 900 * MS), (900 + stall_ms) * MS);
            });
            report.warnings.has(Concern::Omission)
        };
        assert_eq!([warns(None, 900), warns(None, 20), warns(Some(500.0), 900)], [true, false, false]);
    }

    #[test]
    fn silence_is_an_outage_only_if_requests_were_due() {
        let of = |rate| report(rate, |_| {}).problems.iter().any(|problem| problem.kind == Kind::Outage);
        assert_eq!([of(None), of(Some(500.0)), of(Some(0.5))], [true, true, false]);
    }

    #[test]
    fn errors_invalidate_a_closed_loop() {
        let is_invalid =
            |count| report(None, |tally| lost(tally, count)).validity_warnings().contains(&Kind::ErrorRate);
        assert!(is_invalid(10));
        assert!(!is_invalid(5));
    }

    #[test]
    fn lost_requests_are_no_backlog() {
        assert_eq!(report(Some(500.0), |tally| lost(tally, 100)).backlog_warning(), None);
    }

    #[test]
    fn a_frozen_leader_is_named_and_its_waiting_followers_are_not() {
        let member = |role: &str, longest_ping_ms| Member {
            host: role.into(),
            role: Some(role.into()),
            longest_gap_ms: 1_900,
            longest_ping_ms,
            ..Member::default()
        };
        let mut report = report(None, |_| ());
        report.by_server = vec![member("follower", 0), member("leader", 1_900)];

        for silence_ms in [0, 1_900] {
            report.longest_silence_ms = silence_ms;
            let silent: Vec<_> = report.silent_members().map(|member| &member.host).collect();
            assert_eq!(silent, ["leader"]);
        }
    }

    #[test]
    fn an_outage_excuses_a_gap_only_if_another_member_shares_it() {
        let member = |host: &str, longest_gap_ms| Member { host: host.into(), longest_gap_ms, ..Member::default() };
        let mut report = report(None, |_| ());
        for (other_ms, silent) in [(1_990, 0), (3, 1)] {
            report.by_server = vec![member("a", 1_998), member("b", other_ms)];
            assert_eq!(report.silent_members().count(), silent);
        }
    }
}
