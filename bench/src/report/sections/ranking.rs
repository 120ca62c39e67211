//! The sections about the configurations of `disks` under one load.
//!
//! **Invariant**: the number of rows in charts and tables has a bound, so that a page stays small.

use super::{budget, curves, snapshots};
use crate::numbers::{per_second, time};
use crate::report::charts::axis::Axis;
use crate::report::charts::rows::{self, Rank, Row, Spread, extremes};
use crate::report::document::{Facts, Section, fact};
use crate::report::table::{Table, duration, number};
use crate::results::disks::metrics::CellMetrics;
use crate::results::disks::ranking::Standing;
use crate::results::disks::{self, DirReport, DisksReport, Row as CellRow};
use crate::results::judge::rule::Criterion;
use maud::Markup;
use std::cmp::Reverse;

const CHARTED: usize = 24;
/// The rows of all tables together.
const LISTED: usize = 1000;

/// The configurations under one load.
#[derive(Clone, Copy)]
pub(crate) struct Ranking<'a> {
    pub disks: &'a DisksReport,
    pub table: &'a disks::Table,
}

impl<'a> Ranking<'a> {
    fn rank(self, row: &CellRow) -> Rank {
        match self.table.mark(row.cell, &self.disks.cells) {
            // The verdict on an objective takes the place of the comparison.
            Standing::Best | Standing::AsGood | Standing::Undecided if row.objective.is_some() => Rank::Other,
            mark => Rank::Cell(mark),
        }
    }

    /// The first `count` rows by importance: the recommended one, the winner, ZooKeeper, and the other durable ones.
    pub(crate) fn main_rows(self, count: usize) -> Vec<&'a CellRow> {
        let peer = self.disks.corral_and_zookeeper().map(|(_, peer)| peer);
        let advised = self.disks.advice.as_ref().map(|advice| advice.cell);
        let winner = if self.disks.parameters.objective.is_none() { self.table.winner } else { None };
        let named = [advised, winner, peer];
        let position = |row: &CellRow| named.iter().position(|cell| *cell == Some(row.cell));

        let mut rows: Vec<&CellRow> = self.table.rows.iter().collect();
        rows.sort_by_key(|row| {
            let sustained = row.objective.as_ref().and_then(|result| result.sustained_per_s).unwrap_or(0.0);
            (
                position(row).unwrap_or(named.len()),
                self.rank(row) == Rank::Cell(Standing::NotDurable),
                Reverse(sustained as u64),
            )
        });
        rows.truncate(count.max(rows.iter().filter_map(|row| position(row)).count()));
        rows
    }

    pub(crate) fn distribution(self) -> Option<Markup> {
        let curve = |row: &'a CellRow| {
            let CellMetrics { corrected_percentiles_us: corrected, percentiles_us: plain, .. } = &row.metrics;
            (self.disks.names().plain(row.cell), if corrected.is_empty() { plain } else { corrected })
        };
        let is_corrected = !self.table.rows.first()?.metrics.corrected_percentiles_us.is_empty();
        let weights = if is_corrected { ", with stalls counted by their duration" } else { "" };
        let title = format!("Write latency by percentile for {}{weights} (lower is better)", self.table.title());
        curves::chart(&title, &Vec::from_iter(self.main_rows(CHARTED).into_iter().map(curve)))
    }

    /// The p99 of each configuration over the rate, with the objective.
    pub(crate) fn headroom(self) -> Option<Markup> {
        let objective = self.disks.parameters.objective?;
        let curve = |row: &CellRow| Some((self.disks.names().plain(row.cell), row.objective.as_ref()?.curve.clone()));
        let curves: Vec<_> = self.main_rows(CHARTED).into_iter().filter_map(curve).collect();
        let title = format!("The p99 latency by write rate; the objective is {}", self.table.title());
        curves::over_rate(&title, &curves, Some(objective.p99_us), Some(objective.rate_per_s))
    }

    /// The chart leads with the metric that decided.
    pub(crate) fn section(self) -> Option<Section> {
        let deciding = self.disks.deciding_tail(self.table).unwrap_or(Criterion::Median);
        let secondary = if deciding == Criterion::Median { Criterion::P99 } else { Criterion::Median };
        let is_rate = self.table.compares_throughput() && deciding == Criterion::Median;
        let unit = if is_rate { per_second } else { time };
        let metrics = |row: &'a CellRow| -> Vec<_> {
            if is_rate {
                return vec![("throughput", row.metrics.ops_per_s, &row.rounds.ops_per_s[..])];
            }
            let secondary = latency(row, secondary).map(|(name, us, _)| (name, us, &[][..]));
            latency(row, deciding).into_iter().chain(secondary).collect()
        };
        let chart_row = |row| Row {
            text: Vec::from_iter(metrics(row).iter().map(|(name, value, _)| format!("{name} {}", unit(*value))))
                .join(", "),
            marks: metrics(row).iter().map(|(_, value, rounds)| spread(*value, rounds)).collect(),
            name: self.disks.full_name(row.cell),
            rank: self.rank(row),
        };

        let rows: Vec<_> = self.main_rows(CHARTED).into_iter().map(chart_row).collect();
        let names: Vec<&str> = metrics(self.table.rows.first()?).iter().map(|(name, ..)| *name).collect();
        let axis = if is_rate { Axis::linear(extremes(&rows)) } else { Axis::log(extremes(&rows)) };
        let mut facts: Facts =
            snapshots::coverage(self.disks, self.table).iter().map(|text| fact("snapshots", text)).collect();
        let table = self.metrics_table();
        if table.rows.len() < self.table.rows.len() {
            facts.push(fact("omitted", "only the JSON has the slowest configurations"));
        }
        Some(Section {
            about: "A band spans the lowest to the highest value of the rounds.".into(),
            chart: rows::dots(&rows, &names, &axis, unit, None),
            facts,
            ..Section::of_table(&self.table.title(), table)?
        })
    }

    fn metrics_table(self) -> Table {
        let with_interval = |us, interval: Option<(f64, f64)>| {
            duration(us) + &interval.map_or(String::new(), |(low, high)| format!(" ({} to {})", time(low), time(high)))
        };
        let head = "configuration,result,median,tail latency,writes/s,paired ratio,× lower bound,CPU,p99,p99.9,max";
        let mut table = Table::new(&Vec::from_iter(head.split(',')));
        for row @ CellRow { cell, metrics, .. } in self.table.rows.iter().take(LISTED.div_ceil(self.disks.tables.len()))
        {
            let cells = [
                self.rank(row).caption().to_owned(),
                time(metrics.p50_us),
                duration(metrics.corrected_p99_us),
                number(metrics.ops_per_s, 0),
                self.table.versus_best(row, '-').unwrap_or_default(),
                number(row.to_floor, 2),
                duration(metrics.cpu_us_per_op),
                with_interval(metrics.p99_us, metrics.p99_interval_us),
                with_interval(metrics.p99_9_us, metrics.p99_9_interval_us),
                time(metrics.max_us),
            ];
            table.row(&self.disks.full_name(*cell), cells);
        }
        table
    }

    pub(crate) fn budget(self) -> Option<Section> {
        let rows = self.table.rows.iter().take(CHARTED).filter(|row| !row.metrics.budget.is_empty());
        let bar = |row: &CellRow| budget::Bar {
            name: self.disks.full_name(row.cell),
            rank: self.rank(row),
            parts: row.metrics.budget.clone(),
        };
        let bars: Vec<_> = rows.map(bar).collect();

        let several = self.disks.dir_reports.len() > 1;
        let bound = |report: &DirReport| {
            let name = if several { format!("lower bound in {}", report.place()) } else { "lower bound".into() };
            let floor = report.floor.as_ref()?;
            // The bars are means.
            Some(budget::lower_bound(name, floor.mean_us.unwrap_or(floor.p50_us), report.echo_p50_us?))
        };
        budget::section(&bars, &self.disks.dir_reports.iter().filter_map(bound).collect::<Vec<_>>())
    }

    /// Latency over throughput, under all loads with the same scenario and the same kind of loop.
    pub(crate) fn rates(self) -> Option<Section> {
        let scenario = |table: &'a disks::Table| (table.nodes, &table.noise, table.closed().is_some());
        let curve = |row: &CellRow| {
            let tables = self.disks.tables.iter().filter(|other| scenario(other) == scenario(self.table));
            let metrics = tables.filter_map(|table| Some(&table.row(row.cell)?.metrics));
            let mut points: Vec<_> = metrics.filter_map(|metrics| Some((metrics.ops_per_s, metrics.p99_us?))).collect();
            points.sort_by(|a, b| a.0.total_cmp(&b.0));
            (points.len() > 2).then(|| (self.disks.full_name(row.cell), points))
        };
        let curves: Vec<_> = self.main_rows(CHARTED).into_iter().filter_map(curve).collect();
        let chart = curves::over_rate("The p99 under each load", &curves, None, None)?;
        Some(Section { heading: "Latency versus throughput".into(), chart, is_page_only: true, ..Section::default() })
    }
}

fn spread(middle: f64, rounds: &[f64]) -> Spread {
    Spread {
        middle,
        low: rounds.iter().copied().fold(middle, f64::min),
        high: rounds.iter().copied().fold(middle, f64::max),
    }
}

/// A metric of a row: its name, its value in µs, and its value in each round.
fn latency(row: &CellRow, metric: Criterion) -> Option<(&'static str, f64, &[f64])> {
    let CellRow { metrics, rounds, .. } = row;
    Some(match (metric, metrics.corrected_p99_us) {
        (Criterion::Median, _) => ("median", metrics.p50_us, &rounds.p50_us),
        (Criterion::Mean, _) => ("corrected mean", metrics.corrected_mean_us?, &rounds.corrected_mean_us),
        (Criterion::P99, Some(us)) => ("tail latency", us, &rounds.corrected_p99_us),
        // Reports of earlier versions have no corrected latencies.
        (Criterion::P99, None) => ("p99", metrics.p99_us?, &[]),
    })
}
