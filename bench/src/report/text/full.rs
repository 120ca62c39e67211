//! The full report of a comparison as text: the directories, one table for each scenario and load, and the winners.
//!
//! **Not here**: what the report says ([`crate::report::model`]); the default output ([`super::summary`]).

use crate::commands::disks::analysis::metrics::{CellMetrics, NO_ROLLOVER};
use crate::commands::disks::analysis::modes;
use crate::commands::disks::analysis::names::letter;
use crate::commands::disks::analysis::steady::{TimeSeries, format_run_duration};
use crate::commands::disks::plan::once;
use crate::commands::disks::{Row, Standing, Table};
use crate::commands::load::slow_writes;
use crate::report::model::{DisksModel, snapshots};
use corral_measure::load::intensity::Load;
use corral_measure::load::stalls::ENOUGH;
use corral_measure::numbers::{cell, counted, grouped};
use std::fmt::{Display, Write};

pub(super) const CORRECTED: &str = "p99 with stalls counted by their duration";
/// Mark behind a percentile that rests on few stalls.
pub(super) const DOUBTFUL: &str = "?";

impl DisksModel<'_> {
    /// The full report for people.
    pub(super) fn text(&self) -> String {
        let mut out = String::new();
        self.put_head(&mut out);
        write!(out, "{}{}", self.results(), self.tails()).expect("a string grows");
        for series in &self.report.time_series {
            write!(out, "\n{}", series.table(&self.report.name(series.cell))).expect("a string grows");
        }
        self.put_slowest_writes(&mut out);
        out += &crate::commands::disks::analysis::hosts::text(&self.report.hosts, |cell| self.report.name(cell));

        out.push('\n');
        self.put_legend(&mut out);
        self.put_winners(&mut out);
        self.put_remarks(&mut out);
        for (nth, text) in self.zoo_cfg.iter().enumerate() {
            put_line(&mut out, if nth == 0 { "zoo.cfg" } else { "" }, text);
        }
        out
    }

    fn put_head(&self, out: &mut String) {
        let parameters = &self.report.parameters;
        let extent = if self.report.time_series.is_empty() {
            let cells = counted(self.report.cells.len(), "cell", "cells");
            let rounds = counted(parameters.rounds, "round", "rounds");
            format!("{cells} in {rounds}, each load {}", parameters.duration_in_words())
        } else {
            format!("{} with each cell", format_run_duration(parameters.duration_s))
        };
        put_line(out, "disks", format!("{}; {extent}; seed {}", parameters.writes_in_words(), parameters.seed));

        let machine = &self.report.environment;
        let label = if self.report.hosts.is_empty() { "machine" } else { "generator" };
        let system = format!("Linux {}, {} x {}", machine.kernel, machine.cores, machine.cpu_model);
        let build = format!("corral {} ({})", machine.client_version, machine.build_profile);
        put_line(out, label, format!("{system}, load average {}; {build}", self.report.load_average));

        for (at, dir_report) in self.report.dir_reports.iter().enumerate() {
            let name =
                if self.report.dir_reports.len() > 1 { format!("dir {}", letter(at)) } else { "directory".to_owned() };
            put_line(out, &name, dir_report.line());
        }

        let modes = self.report.cells.iter().flat_map(|cell| [Some(&cell.mode), cell.picked.as_ref()]).flatten();
        for explanation in modes::explained(modes.map(String::as_str)).into_iter().chain(self.report.corral_modes()) {
            put_line(out, "modes", explanation);
        }

        for warning in self.risks.iter().chain(&self.warnings) {
            put_line(out, "WARNING", warning);
        }
    }

    fn results(&self) -> corral_table::Table {
        let mut text = corral_table::Table::new();
        for table in self.report.tables.iter().filter(|table| !table.rows.is_empty()) {
            text.blank_row();
            text.row(
                &head(table),
                [
                    "p50 us",
                    "p99 us",
                    "corr p99",
                    "p99.9 us",
                    "max us",
                    "writes/s",
                    "CPU us",
                    "x floor",
                    "vs best (95% CI)",
                ],
            );

            for row @ Row { metrics, .. } in &table.rows {
                let cells = latencies(metrics).into_iter().chain([
                    grouped(metrics.ops_per_s, 0),
                    cell(metrics.cpu_us_per_op, 2),
                    cell(row.to_floor, 2),
                    table.versus_best(row, '-').unwrap_or_default(),
                ]);
                let (mark, _) = table.standing(row.cell, &self.report.cells).legend();
                text.row(&format!("{mark} {}", self.report.name(row.cell)), cells);
            }
        }
        text
    }

    /// How far the high percentiles can be trusted: their intervals, and the stalls that they are based on.
    fn tails(&self) -> corral_table::Table {
        let mut text = corral_table::Table::new();
        let is_known = |row: &Row| row.metrics.p99_interval_us.is_some();
        for table in self.report.tables.iter().filter(|table| table.rows.iter().any(is_known)) {
            text.blank_row();
            text.row(
                &format!("tail latency, {}", table.title()),
                ["p99 us (95% CI)", "stalls", "p99.9 us (95% CI)", "stalls"],
            );

            for row in &table.rows {
                let metrics = &row.metrics;
                let cells = [
                    with_interval(metrics.p99_us, metrics.p99_interval_us),
                    cell(metrics.p99_stalls.map(|count| count as f64), 0),
                    with_interval(metrics.p99_9_us, metrics.p99_9_interval_us),
                    cell(metrics.p99_9_stalls.map(|count| count as f64), 0),
                ];
                text.row(&format!("  {}", self.report.name(row.cell)), cells);
            }
        }
        text
    }

    /// The slowest writes of the winner of the first table.
    fn put_slowest_writes(&self, out: &mut String) {
        let Some(table) = self.report.tables.first() else { return };
        let Some(winner) = table.winner else { return };
        if let Some(row) = table.row(winner).filter(|row| !row.metrics.slowest_writes.is_empty()) {
            let writes = slow_writes::table(&row.metrics.slowest_writes);
            write!(out, "\n{}: {}\n{writes}", table.title(), self.report.name(winner)).expect("a string grows");
        }
    }

    /// Explains the cells that are missing from the tables, and the marks in them.
    fn put_legend(&self, out: &mut String) {
        for failure in &self.failures {
            put_line(out, "failed", failure);
        }

        let standings = self
            .report
            .tables
            .iter()
            .flat_map(|table| table.rows.iter().map(|row| table.standing(row.cell, &self.report.cells)));
        for (mark, meaning) in once(standings.map(Standing::legend)).into_iter().filter(|(mark, _)| *mark != ' ') {
            put_line(out, &mark.to_string(), meaning);
        }

        put_line(out, "corr p99", CORRECTED);
        if self.report.tables.iter().flat_map(|table| &table.rows).any(|row| row.metrics.missed_rollover()) {
            put_line(out, "rollover", NO_ROLLOVER);
        }
    }

    fn put_winners(&self, out: &mut String) {
        for TimeSeries { cell, load, summary, .. } in &self.report.time_series {
            put_line(out, "over time", format!("{load}, {}: {summary}", self.report.name(*cell)));
        }

        let is_alone = |table: &Table| table.rows.len() == 1 && !self.report.time_series.is_empty();
        for table in self.report.tables.iter().filter(|table| !is_alone(table)) {
            let Some(Row { cell: winner, metrics, .. }) = table.winner.and_then(|cell| table.row(cell)) else {
                continue;
            };
            let what = if table.compares_throughput() {
                format!("{} writes/s", grouped(metrics.ops_per_s, 0))
            } else {
                let part = |us: Option<f64>, who| us.map_or(String::new(), |us| format!(", {who} {us:.1} us"));
                let log = part(metrics.log_p50_us, "log");
                let device = part(metrics.device_p50_us, "device");
                format!("{:.1} us{log}{device}", metrics.p50_us)
            };
            let label = if table.is_contested(&self.report.cells) { "winner (*)" } else { "result" };
            put_line(out, label, format!("{}: {} ({what})", table.title(), self.report.name(*winner)));
        }
    }

    fn put_remarks(&self, out: &mut String) {
        for table in &self.report.tables {
            for sentence in snapshots::coverage(self.report, table) {
                put_line(out, "snapshots", format!("{}: {sentence}", table.title()));
            }
        }
        for (topic, text) in &self.remarks {
            put_line(out, &topic.to_lowercase(), text);
        }

        if self.report.tables.iter().any(has_surprise) {
            let text = "ratio to the best cell within the same rounds, which cancels drift; the CI is \
                        family-wise (95 % for all cells together)";
            put_line(out, "vs best", text);
        }

        if self.report.time_series.is_empty()
            && let Some(option) = self.report.longer_run()
        {
            let rows = self.report.tables.iter().flat_map(|table| &table.rows);
            let mut stalls = rows.flat_map(|row| [row.metrics.p99_stalls, row.metrics.p99_9_stalls]);
            let (mark, what) = if stalls.any(|count| reliability_mark(count) == DOUBTFUL) {
                (DOUBTFUL, "based on only a few separate stalls, so the next run may differ")
            } else {
                ("no p99", "too few samples in the tail")
            };
            put_line(out, mark, format!("{what}; {option} or more gives a reliable estimate"));
        }

        if let Some(text) = self.report.new_servers() {
            put_line(out, "writes/s", text);
        }
    }
}

fn put_line(out: &mut String, label: &str, text: impl Display) {
    writeln!(out, "{label:<10} {text}").expect("a string grows");
}

/// The head of a table: its title, and the kind of loop that its metrics come from.
pub(super) fn head(table: &Table) -> String {
    let kind = if table.rate().is_some() { "open" } else { "closed" };
    format!("{} ({kind} loop)", table.title())
}

/// True if a row behind the winner has the better metric over all rounds.
fn has_surprise(table: &Table) -> bool {
    let Ok(load) = table.load.parse::<Load>() else { return false };
    let time_us = |row: &Row| row.metrics.time_us(load);
    let mut rows = table.rows.iter().skip_while(|row| Some(row.cell) != table.winner);
    rows.next().is_some_and(|winner| rows.any(|row| time_us(row) < time_us(winner)))
}

fn reliability_mark(stalls: Option<u64>) -> &'static str {
    if stalls.is_some_and(|stalls| stalls < ENOUGH) { DOUBTFUL } else { "" }
}

/// A percentile with its interval, such as `751 (640-1,900)`.
fn with_interval(us: Option<f64>, interval: Option<(f64, f64)>) -> String {
    let Some(us) = us else { return "-".to_owned() };
    let ends = interval.map(|(low, high)| format!(" ({}-{})", grouped(low, 0), grouped(high, 0)));
    grouped(us, 0) + &ends.unwrap_or_default()
}

/// The p50, p99, corrected p99, p99.9 and maximum of a row.
pub(super) fn latencies(metrics: &CellMetrics) -> [String; 5] {
    [
        grouped(metrics.p50_us, usize::from(metrics.p50_us < 1_000.0)),
        cell(metrics.p99_us, 0) + reliability_mark(metrics.p99_stalls),
        cell(metrics.corrected_p99_us, 0),
        cell(metrics.p99_9_us, 0) + reliability_mark(metrics.p99_9_stalls),
        grouped(metrics.max_us, 0),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::disks::analysis::directory::DirReport;
    use crate::commands::disks::analysis::report::tests::report;
    use crate::host::storage::Storage;
    use corral_measure::numbers::time;

    #[test]
    fn the_text_names_winner_equals_unsafe_and_failed_cells() {
        let text = DisksModel::new(&report(), time).text();
        for part in [
            "* uring-direct/dsync",
            "= pwrite/dsync",
            "! pwrite/none",
            "  pwrite/fsync",
            "failed     a/b: no such luck",
            "winner (*) 1x1: uring-direct/dsync (119.0 us, log 59.5 us)",
            "\n=          not significantly slower\n",
            "stalls     The longest stalls of each round, by origin: 8 x device.",
            "best tail  uring-direct/dsync has the lowest corrected p99, 122 us.",
            "\ntail latency, 1x1  ",
            "modes      uring-direct: io_uring, no page cache; pwrite: system calls",
            "?          based on only a few separate stalls, so the next run may differ; --rounds 80 or more gives",
            "seed 17",
            "\n1x1 (closed loop)  ",
            "\n1x1: uring-direct/dsync\nslowest writes us",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(text.lines().all(|line| line.len() <= 130 || line.starts_with("stalls ")), "{text}");
    }

    #[test]
    fn a_throughput_of_new_servers_is_called_so() {
        let warns = |load: &str, warmup_s| {
            let mut report = report();
            report.tables[0].load = load.to_owned();
            report.parameters.warmup_s = warmup_s;
            DisksModel::new(&report, time).text().contains("--warmup 3s excludes this phase")
        };
        assert_eq!([warns("16x64", 0.05), warns("16x64", 3.0), warns("1x1", 0.05)], [true, false, false]);
    }

    #[test]
    fn only_directories_that_differ_are_the_names() {
        let mut report = report();
        report.dir_reports = ["/a", "/b"].map(|dir| DirReport::new(dir.as_ref(), Storage::default())).into();
        for (cell, dir) in report.cells.iter_mut().zip(["/a", "/b", "/a", "/a", "/a"]) {
            cell.mode = "auto/auto".into();
            cell.data_dir = dir.into();
            cell.log_dirs = vec![dir.into()];
        }
        report.cells[0].picked = Some("pwrite/fdatasync".into());
        report.cells[2].log_dirs = vec!["/b".into()];
        assert_eq!([0, 1, 2].map(|at| report.name(at)), ["/a (pwrite/fdatasync)", "/b", "log in B, snapshots in A"]);
        report.cells[3].mode = "pwrite/dsync".into();
        assert_eq!(report.name(1), "auto/auto in B");
    }
}
