//! What two sides of a comparison have in common: the same load, or the same configurations of disks.
//!
//! **Invariant**: if a side has several files, each file is one repeat, because the rounds of one run share the state
//! of the machine. With one file on each side, its rounds are the repeats.
//!
//! **Not here**: statistics.

use crate::cli::condition::Metric;
use crate::commands::disks::Table;
use crate::report::saved::{Figures, Saved};
use crate::statistics::change::Change;
use std::collections::BTreeMap;

/// A metric on one side.
#[derive(Clone, Debug, Default)]
pub(crate) struct Side {
    /// The figure of each file, as its report shows it.
    pub shown: Vec<f64>,
    /// What is compared: the same, or the rounds of the only file.
    pub repeats: Vec<f64>,
}

/// The metrics of a subject.
pub(crate) type Metrics = BTreeMap<Metric, Side>;

/// A load or a cell that both sides have.
#[derive(Debug)]
pub(crate) struct Subject {
    pub name: String,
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
    /// `None` unless both sides have the metric.
    pub(crate) fn line(&self, metric: Metric) -> Option<Line<'_>> {
        let (before, after) = (self.before.get(&metric)?, self.after.get(&metric)?);
        Some(Line { metric, before, after, change: Change::between(&before.repeats, &after.repeats)? })
    }
}

/// The subjects of one side by name, in the order of the reports. A load has one subject without a name.
pub(crate) fn subjects(files: &[Saved], by_round: bool) -> Vec<(String, Metrics)> {
    let mut subjects: Vec<(String, Metrics)> = Vec::new();
    let mut indices: BTreeMap<String, usize> = BTreeMap::new();
    for file in files {
        for Figure { subject, metric, shown, rounds } in figures(file) {
            let index = *indices.entry(subject).or_insert_with_key(|name| {
                subjects.push((name.clone(), Metrics::new()));
                subjects.len() - 1
            });
            let Some(shown) = shown else { continue };
            let side = subjects[index].1.entry(metric).or_default();
            side.shown.push(shown);
            if by_round && !rounds.is_empty() { side.repeats.extend(rounds) } else { side.repeats.push(shown) }
        }
    }
    subjects
}

/// A figure of a report, and its rounds if it has them.
struct Figure {
    subject: String,
    metric: Metric,
    shown: Option<f64>,
    rounds: Vec<f64>,
}

fn figures(file: &Saved) -> Vec<Figure> {
    let single = |metric, shown| Figure { subject: String::new(), metric, shown, rounds: Vec::new() };
    match &file.figures {
        Figures::Load(load) => {
            let it = &load.latency_us;
            let latencies =
                [(Metric::P50, it.p50), (Metric::P90, it.p90), (Metric::P99, it.p99), (Metric::P99_9, it.p99_9)];
            let all = latencies.into_iter().chain([
                (Metric::CorrectedP99, load.corrected_p99_us),
                (Metric::Max, it.max),
                (Metric::Ops, Some(load.ops_per_s)),
            ]);
            all.map(|(metric, shown)| single(metric, shown)).collect()
        }
        Figures::Sweep(sweep) => vec![single(Metric::Ops, sweep.sustained_per_s)],
        Figures::Disks(disks) => {
            let tables = disks.tables.iter().filter(|table| table.limit.is_none());
            let rows = tables.flat_map(|table| table.rows.iter().map(move |row| (table, row)));
            let figures = rows.flat_map(|(table, row)| {
                let subject = format!("{}: {}", title(table), disks.stable_name(row.cell));
                // Short rounds have no p99.
                let p99s_us: Option<Vec<f64>> = row.rounds.p99_us.iter().copied().collect();
                [
                    (Metric::P50, Some(row.figures.p50_us), row.rounds.p50_us.clone()),
                    (Metric::P99, row.figures.p99_us, p99s_us.unwrap_or_default()),
                    (Metric::CorrectedP99, row.figures.corrected_p99_us, row.rounds.corrected_p99_us.clone()),
                    (Metric::Max, Some(row.figures.max_us), Vec::new()),
                    (Metric::P99_9, row.figures.p99_9_us, Vec::new()),
                    (Metric::Ops, Some(row.figures.ops_per_s), row.rounds.ops_per_s.clone()),
                ]
                .map(|(metric, shown, rounds)| Figure {
                    subject: subject.clone(),
                    metric,
                    shown,
                    rounds,
                })
            });
            figures.collect()
        }
    }
}

/// The load and the scenario, such as `1x1, 1000 nodes`.
fn title(table: &Table) -> String {
    let nodes = (table.nodes > 0).then(|| format!("{} nodes", table.nodes));
    let noise = Some(&table.noise).filter(|noise| !matches!(noise.as_str(), "" | "none"));
    let parts = [Some(table.load.clone()), nodes, noise.map(|noise| format!("noise: {noise}"))];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
