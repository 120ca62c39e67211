//! Computes the summary statistics of a cell under one load from its rounds.
//!
//! **Invariants**: every round has the same weight in the percentiles. They are missing if too few writes decide them.
//! Writes per second and the parts of a write's time are medians of the rounds. Times are in µs.
//!
//! **Not here**: running, the comparison of cells ([`corral_measure::statistics`]), formatting.

use super::headroom::{Headroom, Search};
use super::hosts::MemberSample;
use super::snapshots;
use super::steady::TimeSeries;
use crate::results::judge::rule::{Contender, Criterion};
use crate::results::load::budget::Part;
use crate::results::load::slow_writes::{SlowWrite, slowest};
use crate::results::load::snapshots::SnapshotActivity;
use crate::results::load::{Kind, Outcome};
use corral_measure::host::origin::Origin;
use corral_measure::host::pauses::Pauses;
use corral_measure::load::intensity::Load;
use corral_measure::load::stalls::behind;
use corral_measure::statistics::histogram::histogram;
use corral_measure::statistics::latencies::{Distribution, Latencies, Weight, counts, p99_and_mean_us};
use corral_measure::statistics::{Ratio, median_of, tally, tenths};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a cell did under one load in one round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Round {
    ops_per_s: f64,
    seconds: f64,
    pub latencies: Distribution,
    /// The search for the highest rate, as it stands after this round.
    pub search: Option<Search>,
    /// The longest wait in each stall, in ns.
    stalls: Vec<u64>,
    pub pauses_s: Vec<f64>,
    /// The origin of each long stall.
    origins: Vec<Origin>,
    errors: u64,
    cpu: CpuTime,
    parts: Parts,
    slowest_writes: Vec<SlowWrite>,
    pub problems: BTreeSet<Kind>,
    /// The quota or the load generator, if one of them limited the measurement.
    pub limit: Option<String>,
    /// How often the servers changed to another segment of their log; `None` if they do not tell.
    log_segments: Option<u64>,
    log_bytes_per_op: Option<f64>,
    snapshots: Option<SnapshotActivity>,
    /// The members on other hosts.
    pub members: Vec<MemberSample>,
    /// Only in a steady run.
    pub time_series: Option<TimeSeries>,
    /// True if the disks did not become idle before it, because another program used them.
    pub was_disturbed: bool,
    pub aging_timed_out: bool,
}

/// CPU time of the servers, and the writes that took it. The system counts it in steps that are too long for one
/// round.
#[derive(Clone, Copy, Debug, Default)]
struct CpuTime {
    us: f64,
    ops: u64,
}

/// Reported by the server for one round: the p50 of the stage `log`, and the device's part of it (write and flush), as
/// fractions of the client's p50.
#[derive(Clone, Debug, Default)]
struct Parts {
    log: Option<f64>,
    device: Option<f64>,
    budget: Vec<Part>,
}

/// A percentile of a round needs this number of writes: ten above the p99.
const ROUND_MIN: u64 = 1_000;

impl Round {
    /// A round with these [`counts`] of latencies, of which there is at least one, and this number of replies within
    /// `seconds`.
    pub(crate) fn new(latencies: &[(u64, u64)], replies: u64, seconds: f64) -> Round {
        let ops_per_s = tenths(replies as f64 / seconds).max(0.1);
        Round { ops_per_s, seconds, latencies: Distribution::new(latencies), ..Round::default() }
    }

    fn percentile_us(&self, quantile: f64) -> f64 {
        tenths(self.latencies.quantile_ns(quantile) as f64 / 1e3)
    }

    /// Sums up the loads of a round, which had at least one successful write.
    pub(crate) fn of(loads: &[Outcome]) -> Round {
        let mut latencies = histogram();
        let mut cpu = CpuTime::default();
        for Outcome { report, latencies: own, .. } in loads {
            latencies.add(own).expect("all histograms have the same bounds");
            if let Some(cpu_us) = report.cpu_us_per_op.server {
                cpu.us += cpu_us * report.ops as f64;
                cpu.ops += report.ops;
            }
        }

        let reports = || loads.iter().map(|load| &load.report);
        let ops = reports().map(|report| report.ops).sum();
        let seconds = reports().map(|report| report.seconds).sum();
        let round = Round::new(&counts(&latencies), ops, seconds);
        let parts = loads.last().map(|Outcome { report, .. }| {
            let part = |name: &str| report.server_p50_us(name).map(|us| us / round.percentile_us(0.5));
            Parts {
                log: part("stage_log"),
                device: part("log_write").map(|write| write + part("log_flush").unwrap_or(0.0)),
                budget: report.budget.clone(),
            }
        });

        let servers = reports().flat_map(|report| &report.servers);
        Round {
            pauses_s: loads.iter().flat_map(|load| load.pauses_s.clone()).collect(),
            stalls: loads.iter().flat_map(|load| load.stalls_ns.clone()).collect(),
            origins: reports().flat_map(|report| &report.longest_stalls).map(|stall| stall.origin).collect(),
            errors: reports().map(|report| report.errors.total).sum(),
            cpu,
            parts: parts.unwrap_or_default(),
            slowest_writes: slowest(servers.flat_map(|server| server.slowest_writes.iter().cloned())),
            // A problem of several loads in the same round is one.
            problems: loads.iter().flat_map(|load| load.report.validity_warnings()).collect(),
            limit: loads.iter().find_map(|load| load.report.limit()),
            log_segments: reports().filter_map(|report| report.log_segments()).reduce(u64::saturating_add),
            log_bytes_per_op: loads.last().and_then(|load| load.report.log_bytes_per_op()),
            snapshots: snapshots::during(loads),
            ..round
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Rounds {
    pub p50_us: Vec<f64>,
    /// The p99 of each round; `None` if it had too few writes.
    #[serde(default)]
    pub p99_us: Vec<Option<f64>>,
    pub ops_per_s: Vec<f64>,
    /// See [`CellMetrics::corrected_p99_us`].
    #[serde(default)]
    pub corrected_p99_us: Vec<f64>,
    #[serde(default)]
    pub corrected_mean_us: Vec<f64>,
}

impl Rounds {
    /// The times that decide between cells: the p50 of a write, or the time per write if many are in flight.
    pub(crate) fn times_us(&self, load: Load) -> Vec<f64> {
        if load.compares_throughput() {
            self.ops_per_s.iter().map(|rate| 1e6 / rate).collect()
        } else {
            self.p50_us.clone()
        }
    }
}

/// The results of one cell under one load, one in each complete round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Series {
    pub rounds: Vec<Round>,
    pub search: Option<Search>,
}

/// CPU time in µs that a mean needs. The system counts it in steps of 10 ms, and less than ten of them are mostly luck.
const CPU_MIN_US: f64 = 100_000.0;

impl Series {
    pub(crate) fn add(&mut self, mut round: Round) {
        // A search includes all earlier ones, so only the last is kept.
        self.search = round.search.take();
        self.rounds.push(round);
    }

    fn each<'a, T>(&'a self, value: impl Fn(&'a Round) -> T) -> impl Iterator<Item = T> {
        self.rounds.iter().map(value)
    }

    /// The row of `cell` under `load`; `None` if there are no rounds.
    pub(crate) fn row(&self, cell: usize, load: Load) -> Option<Row> {
        let weight = if matches!(load, Load::Open(_)) { Weight::Count } else { Weight::Duration };
        let (corrected_p99_us, corrected_mean_us) =
            self.each(|round| p99_and_mean_us(std::slice::from_ref(&round.latencies), weight)).unzip();
        let rounds = Rounds {
            p50_us: self.each(|round| round.percentile_us(0.5)).collect(),
            p99_us: self
                .each(|round| (round.latencies.len() >= ROUND_MIN).then(|| round.percentile_us(0.99)))
                .collect(),
            ops_per_s: self.each(|round| round.ops_per_s).collect(),
            corrected_p99_us,
            corrected_mean_us,
        };
        let metrics = self.metrics(weight)?;
        let objective = self.search.as_ref().map(Search::headroom);
        Some(Row { cell, metrics, to_winner: None, to_floor: None, rounds, objective })
    }

    /// What limited at least a quarter of the rounds, other than the server and its disk.
    pub(crate) fn limit(&self) -> Option<&String> {
        let limits = || self.each(|round| &round.limit).flatten();
        if limits().count() * 4 >= self.rounds.len() { limits().next() } else { None }
    }

    fn metrics(&self, weight: Weight) -> Option<CellMetrics> {
        let ops_per_s = median_of(self.each(|round| round.ops_per_s))?;
        let latencies = Latencies::pooled(self.each(|round| &round.latencies));
        let seconds = self.each(|round| round.seconds).sum();
        let cpu_us: f64 = self.each(|round| round.cpu.us).sum();
        let ops: u64 = self.each(|round| round.cpu.ops).sum();

        let p50_us = latencies.p50_us();
        let part = |pick: fn(&Parts) -> Option<f64>| {
            median_of(self.each(|round| &round.parts).filter_map(pick)).map(|share| tenths(share * p50_us))
        };

        let p99_us = latencies.percentile_us(0.99);
        let p99_9_us = latencies.percentile_us(0.999);
        let interval = |us: Option<f64>, quantile| us.and_then(|_| latencies.interval_us(quantile));
        let stalls_ns: Vec<u64> = self.each(|round| round.stalls.clone()).flatten().collect();
        let stalls = |us: Option<f64>| us.map(|us| behind(&stalls_ns, us));
        let pauses_s: Vec<f64> = self.each(|round| round.pauses_s.clone()).flatten().collect();
        let (corrected_p99_us, corrected_mean_us) = p99_and_mean_us(&latencies.rounds, weight);

        Some(CellMetrics {
            p50_us,
            corrected_p99_us: Some(corrected_p99_us),
            corrected_mean_us: Some(corrected_mean_us),
            seconds: Some(tenths(seconds)),
            p99_us,
            p99_9_us,
            p50_interval_us: interval(Some(p50_us), 0.5),
            p99_interval_us: interval(p99_us, 0.99),
            p99_9_interval_us: interval(p99_9_us, 0.999),
            p99_stalls: stalls(p99_us),
            p99_9_stalls: stalls(p99_9_us),
            stall_origins: tally(self.each(|round| &round.origins).flatten()),
            machine_pauses: Pauses::of(&pauses_s, seconds),
            max_us: latencies.max_us(),
            ops_per_s: tenths(ops_per_s),
            writes: latencies.count,
            errors: self.each(|round| round.errors).sum(),
            cpu_us_per_op: (cpu_us >= CPU_MIN_US).then(|| (cpu_us / ops as f64 * 100.0).round() / 100.0),
            log_p50_us: part(|parts| parts.log),
            device_p50_us: part(|parts| parts.device),
            percentiles_us: latencies.curve_us(),
            corrected_percentiles_us: latencies.weighted_curve_us(weight),
            budget: self.budget(),
            slowest_writes: slowest(self.each(|round| round.slowest_writes.clone()).flatten()),
            problems: tally(self.each(|round| &round.problems).flatten()),
            log_segments: self.each(|round| round.log_segments).flatten().reduce(u64::saturating_add),
            log_bytes_per_op: median_of(self.each(|round| round.log_bytes_per_op).flatten()).map(f64::round),
            snapshots: SnapshotActivity::total(self.each(|round| round.snapshots).flatten()),
        })
    }

    /// The budget of the round in the middle. The parts of one round add up, and medians of parts would not.
    fn budget(&self) -> Vec<Part> {
        let sum = |budget: &[Part]| budget.iter().map(|part| part.us).sum::<f64>();
        let mut budgets: Vec<&Vec<Part>> =
            self.each(|round| &round.parts.budget).filter(|budget| !budget.is_empty()).collect();
        budgets.sort_by(|a, b| sum(a).total_cmp(&sum(b)));
        budgets.get(budgets.len() / 2).map_or(Vec::new(), |budget| budget.to_vec())
    }
}

/// One cell in a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Row {
    /// Index into the report's cells.
    pub cell: usize,
    #[serde(flatten)]
    pub metrics: CellMetrics,
    /// The time of a write, compared with the winner.
    pub to_winner: Option<Ratio>,
    /// With one request at a time: the p50 divided by the floor plus an echo.
    pub to_floor: Option<f64>,
    pub rounds: Rounds,
    /// How it stands against `--p99`. Only the rows of the first load have this.
    pub objective: Option<Headroom>,
}

impl Contender for Row {
    fn cell(&self) -> usize {
        self.cell
    }

    fn speed(&self, load: Load) -> (f64, Vec<f64>) {
        (self.metrics.time_us(load), self.rounds.times_us(load))
    }

    fn tail(&self, criterion: Criterion) -> Option<(f64, &[f64])> {
        Some(match criterion {
            Criterion::P99 => (self.metrics.corrected_p99_us?, &self.rounds.corrected_p99_us),
            Criterion::Mean => (self.metrics.corrected_mean_us?, &self.rounds.corrected_mean_us),
            Criterion::Median => return None,
        })
    }

    fn pauses(&self) -> (Pauses, f64) {
        (self.metrics.machine_pauses, self.metrics.p50_us)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct CellMetrics {
    pub p50_us: f64,
    pub p99_us: Option<f64>,
    pub p99_9_us: Option<f64>,
    /// The p99 and the mean for a write that arrives at a random time, so that stalls count by their duration also in a
    /// closed loop. They and `seconds` are missing in the reports of earlier versions.
    pub corrected_p99_us: Option<f64>,
    pub corrected_mean_us: Option<f64>,
    /// The measured time of all rounds.
    pub seconds: Option<f64>,
    /// The intervals in which these percentiles lie in 95 % of all runs; `None` if there are too few rounds for one.
    pub p50_interval_us: Option<(f64, f64)>,
    pub p99_interval_us: Option<(f64, f64)>,
    pub p99_9_interval_us: Option<(f64, f64)>,
    /// The number of separate stalls that these percentiles rest on ([`corral_measure::load::stalls`]).
    pub p99_stalls: Option<u64>,
    pub p99_9_stalls: Option<u64>,
    /// How many of the longest stalls of each load came from each origin ([`corral_measure::host::origin`]).
    #[serde(default)]
    pub stall_origins: BTreeMap<Origin, u64>,
    #[serde(default)]
    pub machine_pauses: Pauses,
    pub max_us: f64,
    pub ops_per_s: f64,
    /// The writes whose latencies these are.
    #[serde(default)]
    pub writes: u64,
    pub errors: u64,
    pub cpu_us_per_op: Option<f64>,
    /// What one server wrote to its log for each write, including the padding; `None` if it does not tell.
    pub log_bytes_per_op: Option<f64>,
    pub log_p50_us: Option<f64>,
    pub device_p50_us: Option<f64>,
    /// The curve of all percentiles ([`corral_measure::statistics::percentiles`]).
    pub percentiles_us: BTreeMap<String, f64>,
    /// The same with stalls counted by their duration.
    #[serde(default)]
    pub corrected_percentiles_us: BTreeMap<String, f64>,
    /// Where the mean latency goes ([`crate::results::load::budget`]).
    pub budget: Vec<Part>,
    /// The slowest writes of all rounds, slowest first.
    pub slowest_writes: Vec<SlowWrite>,
    /// The number of rounds with each problem that a load can have.
    pub problems: BTreeMap<Kind, u64>,
    /// How often the servers changed to another segment of their log; `None` if they do not tell.
    pub log_segments: Option<u64>,
    /// The snapshots during all rounds; `None` if the servers did not report them.
    pub snapshots: Option<SnapshotActivity>,
}

/// The caveat for a row whose loads included no segment rollover.
pub(crate) const NO_ROLLOVER: &str = "some loads ended before a log segment rollover, so a long-running server may have a \
                                      higher p99.9 and max; a longer --duration includes one";

impl CellMetrics {
    /// True if all loads together were too short for a log segment rollover.
    pub(crate) fn missed_rollover(&self) -> bool {
        self.log_segments == Some(0)
    }

    /// The time that decides between cells, as in [`Rounds::times_us`].
    pub(crate) fn time_us(&self, load: Load) -> f64 {
        if load.compares_throughput() { 1e6 / self.ops_per_s } else { self.p50_us }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::results::load::slow_writes;

    /// A round with these latencies in µs, each with its number of writes.
    pub(crate) fn round(latencies_us: &[(f64, u64)]) -> Round {
        let mut latencies = histogram();
        for (us, count) in latencies_us.iter() {
            latencies.record_n((us * 1e3) as u64, *count).unwrap();
        }
        let (p50_us, _) = latencies_us[0];
        Round {
            ops_per_s: 1e6 / p50_us,
            stalls: vec![latencies.max()],
            origins: vec![Origin::Device],
            cpu: CpuTime { us: 123_400.0, ops: 100_000 },
            parts: Parts { log: Some(0.5), device: None, budget: vec![Part { part: "log".into(), us: p50_us }] },
            ..Round::new(&counts(&latencies), 1, 1.0)
        }
    }

    pub(crate) fn series_of(rounds: impl IntoIterator<Item = Round>) -> Series {
        Series { rounds: Vec::from_iter(rounds), search: None }
    }

    /// Rounds with these p50s, of `count` writes each.
    pub(crate) fn series(p50s_us: &[f64], count: u64) -> Series {
        let mut series = series_of(p50s_us.iter().map(|p50_us| round(&[(*p50_us, count)])));
        series.rounds[0].slowest_writes = slow_writes::tests::example();
        series
    }

    #[test]
    fn one_disturbed_round_does_not_change_the_medians() {
        let found = series(&[100.0, 9000.0, 104.0], 3000).metrics(Weight::Count).unwrap();
        assert_eq!((found.p50_us.round(), found.ops_per_s.round()), (104.0, 9615.0));
        assert!((found.max_us / 9000.0 - 1.0).abs() < 0.01, "{found:?}");
        assert!(found.p99_us > Some(8000.0), "{found:?}");
        assert_eq!((found.p99_9_us, found.cpu_us_per_op, found.device_p50_us), (None, Some(1.23), None));
        assert_eq!((found.log_p50_us.unwrap().round(), found.budget[0].us), (52.0, 104.0));
        assert_eq!(Series::default().metrics(Weight::Count), None);
    }

    #[test]
    fn a_few_steps_of_the_cpu_clock_are_no_mean() {
        let with = |(us, ops)| {
            let round = Round { cpu: CpuTime { us, ops }, ..round(&[(100.0, 900)]) };
            series_of([round]).metrics(Weight::Count).unwrap().cpu_us_per_op
        };
        assert_eq!((with((0.0, 60)), with((20_000.0, 60)), with((180_000.0, 2_000))), (None, None, Some(90.0)));
    }

    #[test]
    fn the_tail_has_an_interval_and_the_number_of_its_stalls() {
        let slow_us = |nth| if nth < 3 { 60_000.0 } else { 150.0 };
        let series = series_of((0..10).map(|nth| round(&[(100.0, 1900), (slow_us(nth), 100)])));
        let Row { metrics: found, rounds, .. } = series.row(0, Load::Open(1.0)).unwrap();
        assert_eq!((found.p99_us.map(|us| (us / 1e3).round()), found.p99_stalls), (Some(60.0), Some(3)));
        let (low, high) = found.p99_interval_us.unwrap();
        assert!(low < 151.0, "three of ten rounds stalled: {low} to {high}");
        assert!(high > 59_000.0, "three of ten rounds stalled: {low} to {high}");
        assert_eq!((rounds.p99_us.len(), found.writes), (10, 20_000));
    }

    #[test]
    fn the_tail_does_not_depend_on_whether_a_server_reports_rollovers() {
        let with = |log_segments| {
            let rounds = [100.0, 104.0].map(|us| Round { log_segments, ..round(&[(us, 20_000)]) });
            series_of(rounds).metrics(Weight::Count).unwrap()
        };
        let zookeeper = with(None);
        let corral = with(Some(0));
        assert!(corral.p99_9_us.is_some(), "{corral:?}");
        assert!(corral.missed_rollover(), "{corral:?}");
        assert!(!zookeeper.missed_rollover(), "{corral:?}");
        assert_eq!(CellMetrics { log_segments: None, ..corral }, zookeeper);
    }

    #[test]
    fn a_saturated_server_is_judged_by_its_throughput() {
        let rounds = Rounds { p50_us: vec![100.0, 200.0], ops_per_s: vec![500_000.0, 250_000.0], ..Rounds::default() };
        assert_eq!(rounds.times_us("16x64".parse().unwrap()), [2.0, 4.0]);
        assert_eq!(rounds.times_us("1x1".parse().unwrap()), rounds.p50_us);
    }
}
