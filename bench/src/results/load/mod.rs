//! The report of a load. Its table, its JSON and its page come from one [`LoadReport`], which is also what a saved file
//! is read into.
//!
//! **Invariants**: times are in microseconds with one decimal. Scripts rely on the names in the JSON. A field that
//! released versions did not write has a default, so that their reports open.
//!
//! **Not here**: measuring, writing ([`crate::cli::output`]), rendering ([`crate::report`]).

pub(crate) mod budget;
pub(crate) mod checks;
pub(crate) mod events;
mod long_stalls;
pub(crate) mod members;
pub(crate) mod operations;
mod problems;
pub(crate) mod server;
pub(crate) mod server_environment;
pub(crate) mod server_timings;
pub(crate) mod slow_writes;
pub(crate) mod snapshots;
mod steadiness;
pub(crate) mod sweep;
mod tail;
pub(crate) mod threshold;
mod verdict;
mod warnings;
mod writes;

use crate::numbers::{grouped, short};
use corral_measure::host::origin::Origin;
use corral_measure::host::pauses::Pauses;
use corral_measure::load::latency::Latency;
use corral_measure::load::measure::OperationTally;
use corral_measure::load::workload::NamedOperation;
use corral_measure::messages::value_name;
pub(crate) use long_stalls::LongStall;
use operations::OperationResult;
pub(crate) use problems::{Kind, describe_pauses};
use std::ops::Range;
pub(crate) use steadiness::Steadiness;
pub(crate) use verdict::{Status, Topic};

use crate::cli::output::SCHEMA;
use crate::host::Machine;
use crate::host::placement::Placement;
use crate::host::storage::Storage;
use crate::results::warnings::{Concern, Warnings};
use budget::Part;
use checks::Check;
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::host::origin::Record;
use corral_measure::load::epochs::Election;
use corral_measure::load::intervals::{IntervalSample, Window};
use corral_measure::load::measure::{Kinds, Requests, Tally, ThreadTime};
use corral_measure::load::replay::Facts;
use corral_measure::load::workload::layout::Layout;
use corral_measure::load::write_check::WriteCheck;
use corral_measure::statistics::latencies::corrected_p99_us;
use corral_measure::statistics::omission::StalledTime;
use corral_measure::statistics::{percentiles, tenths};
use events::Event;
use hdrhistogram::Histogram;
use jiff::Timestamp;
use long_stalls::StallContext;
use members::Member;
use problems::Problem;
use serde::{Deserialize, Serialize};
use server::Server;
use std::collections::BTreeMap;
use tail::Stalls;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Errors {
    pub total: u64,
    pub by_kind: Kinds,
}

impl Errors {
    fn of(by_kind: &Kinds) -> Errors {
        Errors { total: by_kind.values().sum(), by_kind: by_kind.clone() }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct CpuPerOp {
    /// CPU time of the load threads.
    pub client: Option<f64>,
    /// CPU time of the servers, if `--server-pid` names them.
    pub server: Option<f64>,
}

impl CpuPerOp {
    fn of(tally: &Tally, server_cpu_us: Option<f64>) -> CpuPerOp {
        let per_op = |us: f64| (tally.completed > 0).then(|| (us / tally.completed as f64 * 100.0).round() / 100.0);
        let client_cpu_us = tally.threads.iter().map(|thread| thread.cpu_ns).sum::<u64>() as f64 / 1e3;
        CpuPerOp { client: per_op(client_cpu_us), server: server_cpu_us.and_then(per_op) }
    }
}

/// How well the load generator itself did. Shares are parts of the measured time, from 0 to 1.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Generator {
    pub threads: usize,
    /// CPU time of its busiest thread.
    pub cpu_share: Option<f64>,
    /// The longest time that one of its threads was ready to run but had no core.
    pub core_wait_share: Option<f64>,
    /// Time between the moment when a request was due and could be sent, and the moment when it was sent.
    /// Only in an open loop.
    pub lateness_us: Option<Latency>,
}

impl Generator {
    /// Summarizes the load threads over a window of `seconds`.
    fn of(tally: &Tally, seconds: f64, lateness_us: Option<Latency>) -> Generator {
        let highest_share = |time_ns: fn(&ThreadTime) -> Option<u64>| {
            let longest_ns = tally.threads.iter().filter_map(time_ns).max()?;
            (seconds > 0.0).then(|| (longest_ns as f64 / seconds / 1e7).round() / 100.0)
        };

        Generator {
            threads: tally.threads.len(),
            cpu_share: highest_share(|thread| Some(thread.cpu_ns)),
            core_wait_share: highest_share(|thread| thread.core_wait_ns),
            lateness_us,
        }
    }
}

/// The options of the run, with the words of the command line.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Parameters {
    /// The operations of a workload file, with their shares and settings.
    pub operations: Option<String>,
    pub workload: String,
    pub read_ratio: Option<f64>,
    pub rate: Option<f64>,
    pub arrivals: Option<String>,
    pub connections: usize,
    pub outstanding: usize,
    pub value_size: String,
    /// False in the reports of versions whose values repeated across nodes.
    #[serde(default)]
    pub incompressible_values: bool,
    #[serde(default)]
    pub tree: Layout,
    pub keys: usize,
    pub distribution: String,
    pub multi_size: Option<usize>,
    pub warmup_s: f64,
    pub duration_s: f64,
    pub interval_s: f64,
    pub session_timeout_ms: u64,
    /// `None` if nothing was left to chance.
    pub seed: Option<u64>,
    pub root: String,
    pub server_settings: Vec<String>,
    /// The recording that was played. The workload is `replay` then.
    pub replay: Option<Facts>,
}

impl Parameters {
    /// The name of a built-in workload, or the operations of a file. Their shares identify the mix, so the report
    /// stores more digits than a reader needs.
    pub(crate) fn workload_in_words(&self) -> String {
        let Some(operations) = &self.operations else { return self.workload.clone() };
        let rounded = |part: &str| {
            let (percent, operation) = part.split_once(" % ")?;
            Some(format!("{} % {operation}", short(percent.parse().ok()?)))
        };
        let parts = operations.split(", ").map(|part| rounded(part).unwrap_or_else(|| part.to_owned()));
        Vec::from_iter(parts).join(", ")
    }

    /// Describes the tree, such as `a deep tree of 1,000,000 keys`.
    pub(crate) fn tree_in_words(&self) -> String {
        if self.replay.is_some() { "the recorded tree".to_owned() } else { describe_tree(self.tree, self.keys) }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Environment {
    #[serde(flatten)]
    pub machine: Machine,
    /// The servers as given on the command line, or the address of the embedded server.
    pub hosts: Vec<String>,
    /// True if the benchmark started the server itself.
    pub embedded: bool,
    /// The file system of the embedded server's data.
    pub storage: Option<FileSystem>,
    /// What that is on, down to the disks.
    pub disk: Option<Storage>,
    /// The NUMA node and the CPUs of the embedded server, if it was placed.
    pub placement: Option<Placement>,
    /// Host and process of each load generator, if several share the load.
    pub workers: Vec<String>,
    pub parameters: Parameters,
}

#[derive(Debug)]
pub(crate) struct Measured {
    /// The counters of all load threads.
    pub tally: Tally,
    pub operations: Vec<NamedOperation>,
    /// When this machine paused, in seconds since the start of the measured time.
    pub pauses: Vec<Range<f64>>,
    /// The window. Its end is earlier than planned if the run was interrupted.
    pub window: Window,
    pub interrupted: bool,
    pub server_cpu_us: Option<f64>,
    pub servers: Vec<Server>,
    pub interval_samples: Vec<IntervalSample>,
    pub events: Vec<Event>,
    pub began: Timestamp,
    /// What the machine counted meanwhile, if the servers run on it.
    pub record: Record,
    pub log_error: Option<String>,
    /// Which workers are missing, and why.
    pub incomplete: Option<String>,
    /// The cgroup quota that throttled the load.
    pub exhausted_quota: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct LoadReport {
    /// Always `load`.
    pub benchmark: String,
    /// Version of this layout ([`crate::cli::output::SCHEMA`]).
    pub schema: u64,
    /// The command that repeats the run.
    pub command: String,
    /// `open` or `closed`. Latencies of a closed loop leave out the time that requests of other clients would
    /// have waited while the server was slow.
    #[serde(rename = "loop")]
    pub loop_kind: String,
    /// Reasons why the metrics cannot be used as they are.
    pub problems: Vec<Problem>,
    /// Conditions that make the metrics misleading.
    #[serde(flatten)]
    pub warnings: Warnings,
    /// True if an interrupt ended the run early. The metrics are those of the time until then.
    pub interrupted: bool,
    pub ops_per_s: f64,
    /// Replies without an error inside the window. In an open loop, those do not count that only a backlog of the
    /// warm-up explains.
    pub ops: u64,
    /// `ops` as a share of the requests that were due. Only in an open loop.
    pub achieved_share: Option<f64>,
    /// Length of the window in seconds.
    pub seconds: f64,
    /// What became of the requests that were due inside the window.
    pub requests: Requests,
    /// Failed requests that were due inside the window.
    pub errors: Errors,
    /// Replies with an error that clients get in normal use. They count as answers. Only in a replay.
    pub expected_errors: Errors,
    /// Lost connections and failed attempts to connect, inside the window.
    pub connection_errors: Errors,
    /// Number of lost connections, at any time of the run.
    pub reconnects: u64,
    /// The changes of leader that the replies have shown.
    #[serde(default)]
    pub elections: Vec<Election>,
    /// True if the zxids of an ensemble are a plain counter, as in ClickHouse Keeper, and so show no election.
    #[serde(skip)]
    pub lacks_epochs: bool,
    /// Whether acknowledged writes are lost. `None` if that was not checked.
    #[serde(default)]
    pub write_check: Option<WriteCheck>,
    /// The longest time in ms in which no connection got a reply without an error.
    pub longest_silence_ms: u64,
    /// With one server: the longest time in ms in which it had a request in flight and sent no reply.
    pub longest_unresponsive_ms: Option<u64>,
    /// The length in ms of an outage that had not ended with the run.
    #[serde(default)]
    pub open_gap_ms: u64,
    /// Latency from the moment when a request was due. One that was still waiting at the end has its wait so far.
    pub latency_us: Latency,
    /// More percentiles of the same ([`corral_measure::statistics::percentiles`]).
    pub percentiles_us: BTreeMap<String, f64>,
    /// How many separate stalls the highest percentiles rest on.
    #[serde(default)]
    pub stalls: Stalls,
    /// The longest stalls, and where they came from. Empty if the servers run on another machine.
    #[serde(default)]
    pub longest_stalls: Vec<LongStall>,
    #[serde(default)]
    pub operations: Vec<OperationResult>,
    /// The pauses of the load generator's machine.
    #[serde(default)]
    pub machine_pauses: Pauses,
    pub latency_by_operation_us: BTreeMap<String, Latency>,
    /// Latency from the moment of sending, for an open loop. The difference to `latency_us` is the part that
    /// coordinated omission would hide.
    pub latency_from_send_us: Option<Latency>,
    /// Latency of the requests that the server answered with an error. No other latency contains them.
    pub latency_of_refused_us: Latency,
    pub generator: Generator,
    pub cpu_us_per_op: CpuPerOp,
    /// The results of `--fail-if`.
    #[serde(default)]
    pub conditions: Vec<Check>,
    /// What the clients of each server saw. Empty if there is only one server.
    #[serde(default)]
    pub by_server: Vec<Member>,
    pub servers: Vec<Server>,
    /// Where the time of a write goes ([`budget`]). Only for one server, and if all requests are
    /// writes of one kind.
    pub budget: Vec<Part>,
    /// The course of the run.
    pub intervals: Vec<IntervalSample>,
    /// Since when the latency stayed the same. `None` if there are too few intervals.
    pub steadiness: Option<Steadiness>,
    /// In a closed loop: the time that requests spent in stalls, which the percentiles do not show.
    pub stalled_time: Option<StalledTime>,
    /// In a closed loop: the p99 with stalls counted by their duration.
    pub corrected_p99_us: Option<f64>,
    /// The same by operation.
    #[serde(default)]
    pub corrected_p99_by_operation_us: BTreeMap<String, f64>,
    /// What happened in the servers meanwhile ([`events`]).
    pub events: Vec<Event>,
    pub environment: Environment,
}

/// A load that this process has measured: its report, and what is too large for one.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub report: LoadReport,
    /// All of `latency_us`, in ns.
    pub latencies: Histogram<u64>,
    /// The longest wait in each stall, longest first.
    pub stalls_ns: Vec<u64>,
    pub pauses_s: Vec<f64>,
    /// The longest stalls if there is no record, because the servers run on other hosts. The report omits them.
    pub unattributed_stalls: Vec<LongStall>,
    pub began: Timestamp,
    /// What the machine counted, in seconds since the start of the measured time.
    pub record: Record,
    pub log_error: Option<String>,
}

impl Outcome {
    pub(crate) fn new(measured: Measured, environment: Environment) -> Outcome {
        let Measured { tally, window, interrupted, server_cpu_us, servers, interval_samples, events, .. } = measured;
        let Measured { operations, pauses, began, record, log_error, incomplete, .. } = measured;
        let is_open = environment.parameters.rate.is_some();

        let OperationTally { requests, mut errors, latencies: all, from_send, lateness } = tally.sum(&|_| true);
        errors.extend(tally.triggered.errors.clone());
        let by_operation = || tally.latencies().map(|(_, latencies)| latencies);
        let pauses_s: Vec<f64> = pauses.iter().map(|pause| pause.end - pause.start).collect();

        let mut corrected_p99_by_operation_us = BTreeMap::new();
        let mut latency_by_operation_us = BTreeMap::new();
        for kind in tally.latencies().map(|(kind, _)| kind) {
            let latencies = tally.sum(&|id| id.kind == kind).latencies;
            if !latencies.is_empty() {
                latency_by_operation_us.insert(kind.name().to_owned(), Latency::of(&latencies));
            }
            let parts = tally.latencies().filter(|(other, _)| *other == kind).map(|(_, latencies)| latencies);
            if !is_open && let Some(us) = corrected_p99_us(parts) {
                corrected_p99_by_operation_us.insert(kind.name().to_owned(), us);
            }
        }

        let seconds = window.end.saturating_sub(window.from) as f64 / 1e9;
        let latency_us = Latency::of(&all);

        let stalls = tally.waits.stalls();
        let slow_writes = servers.iter().flat_map(|server| &server.slowest_writes).collect();
        let context = StallContext { record: &record, pauses: &pauses, began_ns: window.from, began, slow_writes };
        let usual_us = long_stalls::usual_us(&latency_us, latency_by_operation_us.values());
        let found = LongStall::find(&stalls, usual_us, &context);
        let (longest_stalls, unattributed_stalls) =
            if record.is_empty() { (Vec::new(), found) } else { (found, Vec::new()) };
        let stalls_ns: Vec<u64> = stalls.iter().map(|stall| stall.ns).collect();

        let ops = match environment.parameters.rate {
            // With this latency, so many requests are in flight at any time, also when the window begins.
            Some(rate) => {
                let in_flight = (rate * latency_us.p50.unwrap_or(0.0) / 1e6).ceil() as u64;
                tally.completed - tally.carried_over.saturating_sub(in_flight)
            }
            None => tally.completed,
        };

        let mut report = LoadReport {
            benchmark: "load".to_owned(),
            schema: SCHEMA,
            command: String::new(),
            loop_kind: if is_open { "open" } else { "closed" }.to_owned(),
            problems: Vec::new(),
            warnings: Warnings::default(),
            interrupted,
            ops_per_s: if seconds > 0.0 { tenths(ops as f64 / seconds) } else { 0.0 },
            ops,
            achieved_share: (is_open && requests.due > 0)
                .then(|| (ops as f64 / requests.due as f64 * 1e4).round() / 1e4),
            seconds: (seconds * 1e3).round() / 1e3,
            requests,
            operations: OperationResult::all(&operations, &tally, is_open),
            machine_pauses: Pauses::of(&pauses_s, seconds),
            errors: Errors::of(&errors),
            expected_errors: Errors::of(&tally.expected),
            connection_errors: Errors::of(&tally.connection_errors),
            reconnects: tally.reconnects,
            elections: tally.epochs.elections(),
            lacks_epochs: tally.epochs.is_zero() && servers.iter().any(|it| it.mode.as_deref() != Some("standalone")),
            write_check: (tally.writes != WriteCheck::default()).then(|| tally.writes.clone()),
            longest_silence_ms: tally.silence.longest_ms(),
            open_gap_ms: problems::open_gap_ms(&tally),
            longest_unresponsive_ms: tally.servers.is_empty().then(|| tally.single_server_gaps.longest_ms()),
            stalls: Stalls::of(&latency_us, &stalls_ns),
            longest_stalls,
            latency_us,
            percentiles_us: percentiles::curve_us(&all, all.len()),
            budget: write_budget(&servers, &latency_by_operation_us),
            latency_by_operation_us,
            latency_from_send_us: is_open.then(|| Latency::of(&from_send)),
            latency_of_refused_us: Latency::of(&tally.refused),
            generator: Generator::of(&tally, seconds, is_open.then(|| Latency::of(&lateness))),
            cpu_us_per_op: CpuPerOp::of(&tally, server_cpu_us),
            conditions: Vec::new(),
            by_server: Member::all(&environment.hosts, &servers, &tally.servers),
            servers,
            steadiness: Steadiness::of(&interval_samples, seconds, !is_open),
            stalled_time: (!is_open).then(|| StalledTime::of(by_operation())),
            corrected_p99_us: if is_open { None } else { corrected_p99_us(by_operation()) },
            corrected_p99_by_operation_us,
            intervals: interval_samples,
            events,
            environment,
        };

        report.problems = problems::problems(&report);
        report.was_throttled(measured.exhausted_quota);
        if let Some(why) = incomplete {
            report.problems.push(Problem { kind: Kind::Workers, why });
        }
        report.warnings.add(Concern::Workload, operations::missed_shares(&operations, &tally));
        report.add_other_io(&record);
        report.add_warnings();
        Outcome { report, latencies: all, stalls_ns, pauses_s, unattributed_stalls, began, record, log_error }
    }

    /// Adds the longest stalls to the report, with their origins according to what the servers' hosts have recorded.
    pub(crate) fn attribute_stalls(&mut self, record: Record) {
        let attributed = |stall: LongStall| {
            let (origin, counts) = stall.origin_in(&record);
            let origin = if stall.origin == Origin::Stolen { stall.origin } else { origin };
            LongStall { origin, counts: counts.rounded(), ..stall }
        };
        self.report.longest_stalls.extend(self.unattributed_stalls.drain(..).map(attributed));
        self.report.add_other_io(&record);
        self.record = record;
    }
}

/// The latency breakdown of a load that sent one kind of write to one server. It is empty for any other load.
fn write_budget(servers: &[Server], latency_by_operation_us: &BTreeMap<String, Latency>) -> Vec<Part> {
    if let [server] = servers
        && latency_by_operation_us.len() == 1
        && let Some((operation, latency)) = latency_by_operation_us.first_key_value()
        && matches!(operation.as_str(), "set" | "create")
    {
        return budget::parts(latency.mean.unwrap_or(0.0), &server.timings);
    }
    Vec::new()
}

impl LoadReport {
    /// Adds that the server of the benchmark has ended with an error.
    pub(crate) fn server_failed(&mut self, why: &str) {
        self.problems.push(Problem { kind: Kind::Server, why: why.to_owned() });
    }

    /// Adds that a cgroup quota throttled the run, if it did. That explains the other problems, so it comes first.
    pub(crate) fn was_throttled(&mut self, why: Option<String>) {
        self.problems.splice(..0, why.map(|why| Problem { kind: Kind::Quota, why }));
    }

    /// Adds that the run was stopped because its volume ran low on space.
    pub(crate) fn ran_out_of_space(&mut self, why: &str) {
        self.problems.insert(0, Problem { kind: Kind::Space, why: why.to_owned() });
    }

    pub(crate) fn missing_workers(&self) -> Option<&str> {
        self.problems.iter().find(|problem| problem.kind == Kind::Workers).map(|problem| problem.why.as_str())
    }

    /// How often the servers changed to another segment of their log; `None` if they do not tell. Slow writes come with
    /// that.
    pub(crate) fn log_segments(&self) -> Option<u64> {
        let segments = self.servers.iter().filter_map(|server| server.metrics.get("zk_log_segments")?.as_u64());
        segments.reduce(|sum, more| sum + more)
    }

    /// The bytes that a server wrote to its log for each operation, including the padding; `None` if it does not tell.
    pub(crate) fn log_bytes_per_op(&self) -> Option<f64> {
        let bytes = self.servers.iter().find_map(|server| server.metrics.get("zk_log_written_bytes")?.as_f64())?;
        (self.ops > 0).then(|| bytes / self.ops as f64)
    }

    /// The median of a server's histogram `name`, in µs: of the leader, or of the only server.
    pub(crate) fn server_p50_us(&self, name: &str) -> Option<f64> {
        let leader = self.servers.iter().find(|server| server.mode.as_deref() == Some("leader"));
        leader.or(self.servers.first())?.timings.p50_us(name)
    }
}

/// Describes a tree of this shape, such as `a deep tree of 1,000,000 keys`.
pub(crate) fn describe_tree(layout: Layout, keys: usize) -> String {
    let size = if keys > 0 { format!(" of {} keys", grouped(keys as f64, 0)) } else { String::new() };
    format!("a {} tree{size}", value_name(layout))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::load::slow_writes;
    use super::*;
    use clap::ValueEnum;
    use corral_engine::disk::durability::Durability;
    use corral_measure::load::measure::InFlight;
    use corral_measure::load::workload::Operation;

    const SECOND: u64 = 1_000_000_000;

    /// An undisturbed run of which only the `tally` is known.
    pub(crate) fn measured(mut tally: Tally, window: Window, operations: Vec<NamedOperation>) -> Measured {
        let intervals = tally.past_intervals(window.end).into_iter().filter(|interval| window.contains(interval.from));
        Measured {
            interval_samples: intervals.map(|interval| IntervalSample::of(&interval, &window)).collect(),
            tally,
            operations,
            window,
            pauses: Vec::new(),
            interrupted: false,
            server_cpu_us: None,
            servers: Vec::new(),
            events: Vec::new(),
            began: Timestamp::UNIX_EPOCH,
            record: Record::default(),
            log_error: None,
            incomplete: None,
            exhausted_quota: None,
        }
    }

    /// A request that was sent when it was due.
    pub(crate) fn request(operation: Operation, at: u64) -> InFlight {
        InFlight { intended: at, sent: at, xid: 1, operation: operation.into() }
    }

    /// The report of a run of two seconds: 1000 replies after 1 to 1000 µs, and three refused requests.
    pub(crate) fn report(rate: Option<f64>, change: impl FnOnce(&mut Tally)) -> LoadReport {
        let window = Window { begin: 0, from: 0, end: 2 * SECOND };
        let mut tally = Tally::new(window, rate.is_some(), SECOND);
        for n in 1..=1000 {
            let operation = if n % 10 == 0 { Operation::Set } else { Operation::Get };
            let request = InFlight { intended: 0, sent: n * 500, xid: 1, operation: operation.into() };
            tally.answered(&request, n * 1000);
        }
        for _ in 0..3 {
            tally.refused(&request(Operation::Set, SECOND), -101, SECOND + 7_000);
        }
        tally.threads.push(ThreadTime { cpu_ns: 3_250_000, core_wait_ns: None });
        change(&mut tally);

        let parameters = Parameters {
            workload: "mixed".into(),
            read_ratio: Some(0.9),
            rate,
            arrivals: rate.map(|_| "poisson".into()),
            connections: 4,
            outstanding: 8,
            value_size: "100".into(),
            incompressible_values: true,
            keys: 1000,
            distribution: "uniform".into(),
            warmup_s: 1.0,
            duration_s: 2.0,
            interval_s: 1.0,
            session_timeout_ms: 30_000,
            seed: Some(1),
            root: "/r".into(),
            ..Parameters::default()
        };
        let storage =
            FileSystem { dir: "/x".into(), kind: "tmpfs".into(), device: "tmpfs".into(), options: "rw".into() };
        let environment = Environment {
            placement: None,
            machine: Machine::inspect(),
            hosts: vec!["h:2181".into()],
            embedded: true,
            disk: Some(Storage { durability: Durability::new(Some(&storage), None), ..Storage::default() }),
            storage: Some(storage),
            workers: Vec::new(),
            parameters,
        };

        let mode = Some("standalone".into());
        let slowest_writes = slow_writes::tests::example();
        let server = Server { address: "h:2181".into(), mode, slowest_writes, ..Server::default() };
        let operations = Operation::value_variants().iter().copied().map(NamedOperation::from).collect();
        let measured =
            Measured { server_cpu_us: Some(21_987.0), servers: vec![server], ..measured(tally, window, operations) };
        Outcome::new(measured, environment).report
    }

    #[test]
    fn a_saved_report_is_read_as_it_was() {
        let json = serde_json::to_value(report(Some(500.0), |_| {})).unwrap();
        let read: LoadReport = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), json);
    }

    #[test]
    fn the_json_keeps_its_names() {
        let json = serde_json::to_value(report(Some(500.0), |_| {})).unwrap();
        assert_eq!((&json["ops_per_s"], &json["loop"]), (&500.0.into(), &"open".into()));
        assert_eq!(json["errors"], serde_json::json!({"total": 3, "by_kind": {"no_node": 3}}));
        let requests =
            serde_json::json!({"due": 1003, "answered": 1000, "refused": 3, "lost": 0, "unanswered": 0, "unsent": 0});
        assert_eq!(json["requests"], requests);
        for (name, us) in [("p50", 500.0), ("p90", 900.0), ("p99", 990.0), ("p99_9", 999.0), ("max", 1000.0)] {
            let found = json["latency_us"][name].as_f64().unwrap();
            assert!((found / us - 1.0).abs() < 0.002, "{name}: {found}");
        }
        assert!(json["latency_us"]["p99_99"].is_null());
        assert!(json["environment"]["kernel"].is_string());
        assert_eq!(json["latency_by_operation_us"]["set"]["count"], 100);
        // All replies came in the first of the two seconds.
        assert_eq!((json["reconnects"].as_u64(), json["longest_silence_ms"].as_u64()), (Some(0), Some(1998)));
        assert_eq!(json["cpu_us_per_op"], serde_json::json!({"client": 3.25, "server": 21.99}));
        assert_eq!(json["intervals"][0]["ops_per_s"], 1000.0);
        assert_eq!(json["servers"][0]["slowest_writes"][0]["stages_us"]["log"], 9000.0);
        let quiet = serde_json::json!({"at_s": 1.0, "ops_per_s": 0.0, "errors": 3, "mean_us": null, "p50_us": null, "p99_us": null, "max_us": null});
        assert_eq!(json["intervals"][1], quiet);
        assert!(serde_json::to_value(report(None, |_| {})).unwrap()["latency_from_send_us"].is_null());
    }

    #[test]
    fn the_shares_of_a_mix_are_shown_with_three_digits() {
        let mut parameters = report(None, |_| ()).environment.parameters;
        parameters.operations = Some("72.1649 % get (watch = 0.12345, sync = true), 27.8351 % set".to_owned());
        assert_eq!(parameters.workload_in_words(), "72.2 % get (watch = 0.12345, sync = true), 27.8 % set");
    }
}
