//! What two sides of a comparison have in common: the same load, configurations of disks, or probes.
//!
//! **Invariant**: if a side has several files, each file is one repeat, because the rounds of one run share the state
//! of the machine. With one file on each side, its rounds are the repeats.
//!
//! **Not here**: statistics.

use crate::results::condition::Metric;
use crate::results::disks::{DisksReport, Table};
use crate::results::load::operations::OperationResult;
use crate::results::probe::metrics::Floor;
use crate::results::saved::{ReportBody, Saved};
use corral_measure::probe::plan::size_name;
use corral_measure::statistics::change::Change;
use std::collections::BTreeMap;

/// A metric on one side.
#[derive(Clone, Debug, Default)]
pub(crate) struct Side {
    /// The metric of each file, as its report shows it.
    pub shown: Vec<f64>,
    /// What is compared: the same, or the rounds of the only file.
    pub repeats: Vec<f64>,
}

pub(crate) type Metrics = BTreeMap<Metric, Side>;

/// A load or a cell that both sides have.
#[derive(Debug)]
pub(crate) struct Subject {
    pub name: String,
    /// `None` stands for all requests.
    pub operation: Option<String>,
    pub before: Metrics,
    pub after: Metrics,
}

/// A metric of a subject on both sides.
#[derive(Debug)]
pub(crate) struct Line<'a> {
    pub metric: Metric,
    pub before: &'a Side,
    pub after: &'a Side,
    pub change: Change,
}

impl Subject {
    /// One operation of a load. It has no metrics if the reports lack the operation.
    pub(crate) fn of_operation(operation: &str, before: &[Saved], after: &[Saved]) -> Subject {
        let measure = |file: &Saved| match &file.body {
            ReportBody::Load(load) => latency_measurements(&load.select(Some(operation))),
            _ => Vec::new(),
        };
        let [before, after] =
            [before, after].map(|files| collect(files.iter().flat_map(measure), false).pop().unwrap_or_default().1);
        Subject { name: operation.to_owned(), operation: Some(operation.to_owned()), before, after }
    }

    /// `None` unless both sides have the metric.
    pub(crate) fn line(&self, metric: Metric) -> Option<Line<'_>> {
        let before = self.before.get(&metric)?;
        let after = self.after.get(&metric)?;
        Some(Line { metric, before, after, change: Change::between(&before.repeats, &after.repeats)? })
    }
}

/// The subjects of one side by name, in the order of the reports. A load has one subject without a name.
pub(crate) fn subjects(files: &[Saved], by_round: bool) -> Vec<(String, Metrics)> {
    collect(files.iter().flat_map(measurements), by_round)
}

fn collect(measurements: impl Iterator<Item = Measurement>, by_round: bool) -> Vec<(String, Metrics)> {
    let mut subjects: Vec<(String, Metrics)> = Vec::new();
    let mut indices: BTreeMap<String, usize> = BTreeMap::new();
    for Measurement { subject, metric, shown, rounds } in measurements {
        let index = *indices.entry(subject.clone()).or_insert(subjects.len());
        if index == subjects.len() {
            subjects.push((subject, Metrics::new()));
        }

        let Some(shown) = shown else { continue };
        let side = subjects[index].1.entry(metric).or_default();
        side.shown.push(shown);
        if by_round && !rounds.is_empty() {
            side.repeats.extend(rounds);
        } else {
            side.repeats.push(shown);
        }
    }
    subjects
}

fn latency_measurements(result: &OperationResult) -> Vec<Measurement> {
    let latencies = Metric::all().map(|metric| Measurement::new("", metric, metric.of(&result.latency_us)));
    latencies.chain([Measurement::new("", Metric::CorrectedP99, result.corrected_p99_us)]).collect()
}

/// A metric of a report, and its rounds if it has them.
struct Measurement {
    subject: String,
    metric: Metric,
    shown: Option<f64>,
    rounds: Vec<f64>,
}

impl Measurement {
    fn new(subject: &str, metric: Metric, shown: Option<f64>) -> Measurement {
        Measurement { subject: subject.to_owned(), metric, shown, rounds: Vec::new() }
    }
}

pub(crate) fn has_rounds(file: &Saved) -> bool {
    measurements(file).iter().any(|measurement| !measurement.rounds.is_empty())
}

fn measurements(file: &Saved) -> Vec<Measurement> {
    match &file.body {
        ReportBody::Load(load) => {
            let mut all = latency_measurements(&load.total());
            all.push(Measurement::new("", Metric::Ops, Some(load.ops_per_s)));
            all
        }
        ReportBody::Sweep(sweep) => vec![Measurement::new("", Metric::Ops, sweep.sustained_per_s)],
        ReportBody::Disks(disks) => disk_measurements(disks),
        ReportBody::Probe(probe) => floor_measurements(&size_name(probe.floor.bytes), &probe.floor),
        ReportBody::Doctor(doctor) => {
            let floor = &doctor.measured.diagnostics.floor;
            floor_measurements(&size_name(floor.bytes), floor)
        }
        ReportBody::Floors(floors) => {
            floors.dir_reports.iter().flat_map(|it| floor_measurements(&it.dir.to_string_lossy(), &it.floor)).collect()
        }
        ReportBody::Program(program) => {
            let mut all = latencies(&program.program, program.p50_us, program.p99_us);
            all.push(Measurement::new(&program.program, Metric::CorrectedP99, program.corrected_p99_us));
            all.push(Measurement::new(&program.program, Metric::Ops, Some(program.commits_per_s)));
            all
        }
        ReportBody::Network(network) => {
            network.round_trips.iter().flat_map(|row| latencies(&row.name(), row.p50_us, row.p99_us)).collect()
        }
    }
}

fn latencies(subject: &str, p50_us: f64, p99_us: Option<f64>) -> Vec<Measurement> {
    vec![Measurement::new(subject, Metric::P50, Some(p50_us)), Measurement::new(subject, Metric::P99, p99_us)]
}

fn floor_measurements(subject: &str, floor: &Floor) -> Vec<Measurement> {
    let median = Measurement {
        rounds: floor.rounds_p50_us.clone(),
        ..Measurement::new(subject, Metric::P50, Some(floor.p50_us))
    };
    vec![median, Measurement::new(subject, Metric::P99, floor.p99_us)]
}

fn disk_measurements(disks: &DisksReport) -> Vec<Measurement> {
    let mut measurements = Vec::new();
    for table in disks.tables.iter().filter(|table| table.limit.is_none()) {
        for row in &table.rows {
            let subject = format!("{}: {}", title(table), disks.names().stable(row.cell));
            // Short rounds have no p99.
            let p99s_us: Option<Vec<f64>> = row.rounds.p99_us.iter().copied().collect();
            let metrics = [
                (Metric::P50, Some(row.metrics.p50_us), row.rounds.p50_us.clone()),
                (Metric::P99, row.metrics.p99_us, p99s_us.unwrap_or_default()),
                (Metric::CorrectedP99, row.metrics.corrected_p99_us, row.rounds.corrected_p99_us.clone()),
                (Metric::P99_9, row.metrics.p99_9_us, Vec::new()),
                (Metric::Ops, Some(row.metrics.ops_per_s), row.rounds.ops_per_s.clone()),
            ];

            for (metric, shown, rounds) in metrics {
                measurements.push(Measurement { subject: subject.clone(), metric, shown, rounds });
            }
        }
    }
    measurements
}

/// The load and the scenario, such as `1x1, 1000 nodes`.
fn title(table: &Table) -> String {
    let mut title = table.load.clone();
    if table.nodes > 0 {
        title += &format!(", {} nodes", table.nodes);
    }
    if !matches!(table.noise.as_str(), "" | "none") {
        title += &format!(", noise: {}", table.noise);
    }
    title
}
