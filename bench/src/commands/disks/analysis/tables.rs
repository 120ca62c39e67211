//! The full report of a comparison as text: the directories, one table for each scene and load, and the winners.
//!
//! **Not here**: what the report says ([`super::report`]); the default output ([`super::summary`]).

use super::advice::Advice;
use super::figures::{Figures, NO_ROLLOVER};
use super::modes;
use super::names::letter;
use super::ranking::{CellReport, Row, Table};
use super::report::DisksReport;
use super::steady::{TimeSeries, format_run_duration};
use crate::cli::numbers::{cell, counted, grouped};
use crate::cli::table;
use crate::commands::disks::plan::{Load, once};
use crate::commands::load::slow_writes;
use crate::commands::load::stalls::ENOUGH;
use crate::commands::probe::floors;
use std::fmt::{Arguments, Write};

/// Marks in front of a row.
const WINNER: char = '*';
const AS_GOOD: char = '=';
const STALLS_MORE: char = '~';
const NOT_DURABLE: char = '!';
pub(crate) const MARKS: [(char, &str); 4] = [
    (WINNER, "best"),
    (AS_GOOD, "not significantly slower"),
    (STALLS_MORE, "as fast, but stalls more"),
    (NOT_DURABLE, "not durable"),
];
/// Mark behind a percentile that rests on few stalls.
pub(crate) const DOUBTFUL: &str = "?";

impl DisksReport {
    /// The full report for people.
    pub(crate) fn text(&self) -> String {
        let mut out = String::new();
        self.put_head(&mut out);
        write!(out, "{}{}", self.results(), self.tails()).expect("a string grows");
        for series in &self.time_series {
            write!(out, "\n{}", series.table(&self.name(series.cell))).expect("a string grows");
        }
        self.put_slowest_writes(&mut out);
        out += &super::hosts::text(&self.hosts, |cell| self.name(cell));
        self.put_end(&mut out);
        out
    }

    /// The name of a cell in these tables.
    pub(crate) fn name(&self, at: usize) -> String {
        self.names().short(at)
    }

    fn put_head(&self, out: &mut String) {
        let mut line = |name: &str, text: Arguments<'_>| writeln!(out, "{name:<10} {text}").expect("a string grows");
        let (m, p) = (&self.environment, &self.parameters);
        let (cells, writes, rounds, seconds, seed) =
            (self.cells.len(), p.writes_in_words(), p.rounds, p.duration_s, p.seed);
        let extent = match self.time_series.is_empty() {
            true => format!(
                "{} in {}, each load {}",
                counted(cells, "cell", "cells"),
                counted(rounds, "round", "rounds"),
                p.duration_in_words()
            ),
            false => format!("{} with each cell", format_run_duration(seconds)),
        };
        line("disks", format_args!("{writes}; {extent}; seed {seed}"));
        line(
            if self.hosts.is_empty() { "machine" } else { "generator" },
            format_args!(
                "Linux {}, {} x {}, load average {}; corral {} ({})",
                m.kernel, m.cores, m.cpu_model, self.load_average, m.client_version, m.build_profile
            ),
        );
        for (at, dir_report) in self.dir_reports.iter().enumerate() {
            let name = if self.dir_reports.len() > 1 { format!("dir {}", letter(at)) } else { "directory".to_owned() };
            line(&name, format_args!("{}", dir_report.line()));
        }
        let modes = self.cells.iter().flat_map(|cell| [Some(&cell.mode), cell.picked.as_ref()]).flatten();
        modes::explained(modes.map(String::as_str)).iter().for_each(|words| line("modes", format_args!("{words}")));
        self.corral_modes().iter().for_each(|words| line("modes", format_args!("{words}")));
        self.warnings.iter().for_each(|warning| line("WARNING", format_args!("{warning}")));
    }

    fn results(&self) -> table::Table {
        let mut text = table::Table::new();
        for table in self.tables.iter().filter(|table| !table.rows.is_empty()) {
            text.blank_row();
            text.row(
                &head(table),
                ["p50 us", "p99 us", "p99.9 us", "max us", "writes/s", "CPU us", "x floor", "vs best (95% CI)"],
            );
            for row @ Row { figures, .. } in &table.rows {
                let (rate, cpu) = (grouped(figures.ops_per_s, 0), cell(figures.cpu_us_per_op, 2));
                let cells =
                    latencies(figures).into_iter().chain([rate, cpu, cell(row.to_floor, 2), to_winner(table, row)]);
                text.row(&format!("{} {}", mark(table, row.cell, &self.cells), self.name(row.cell)), cells);
            }
        }
        text
    }

    /// How far the high percentiles can be trusted: their intervals, and the stalls that they are based on.
    fn tails(&self) -> table::Table {
        let mut text = table::Table::new();
        let is_known = |row: &Row| row.figures.p99_interval_us.is_some();
        for table in self.tables.iter().filter(|table| table.rows.iter().any(is_known)) {
            text.blank_row();
            text.row(
                &format!("tail latency, {}", table.title()),
                ["p99 us (95% CI)", "stalls", "p99.9 us (95% CI)", "stalls"],
            );
            for row in &table.rows {
                let it = &row.figures;
                let [p99_stalls, p99_9_stalls] =
                    [it.p99_stalls, it.p99_9_stalls].map(|count| cell(count.map(|count| count as f64), 0));
                let (p99, p99_9) =
                    (with_interval(it.p99_us, it.p99_interval_us), with_interval(it.p99_9_us, it.p99_9_interval_us));
                text.row(&format!("  {}", self.name(row.cell)), [p99, p99_stalls, p99_9, p99_9_stalls]);
            }
        }
        text
    }

    /// The slowest writes of the winner of the first table.
    fn put_slowest_writes(&self, out: &mut String) {
        let winner = self.tables.first().and_then(|table| Some((table, table.winner?)));
        let Some((table, winner)) = winner else { return };
        if let Some(row) = table.row(winner).filter(|row| !row.figures.slowest_writes.is_empty()) {
            let writes = slow_writes::table(&row.figures.slowest_writes);
            write!(out, "\n{}: {}\n{writes}", table.title(), self.name(winner)).expect("a string grows");
        }
    }

    /// One line for each reason why cells failed.
    pub(crate) fn failure_lines(&self) -> Vec<String> {
        let line = |why: &String| {
            let cells = self.failures.iter().filter(|failure| failure.why == *why);
            let cells = once(cells.map(|failure| self.full_name(failure.cell)));
            let cells = if cells.len() > 2 { format!("{} cells", cells.len()) } else { cells.join("; ") };
            format!("{cells}: {why}")
        };
        once(self.failures.iter().map(|failure| &failure.why)).into_iter().map(line).collect()
    }

    fn put_end(&self, out: &mut String) {
        out.push('\n');
        let mut line = |name: &str, text: Arguments<'_>| writeln!(out, "{name:<10} {text}").expect("a string grows");
        self.failure_lines().iter().for_each(|text| line("failed", format_args!("{text}")));
        let is_measured = |at: usize| self.tables.iter().any(|table| table.rows.iter().any(|row| row.cell == at));
        if (0..self.cells.len()).any(|at| self.cells[at].why_not_durable.is_some() && is_measured(at)) {
            line(
                "!",
                format_args!("not durable: acknowledged writes can be lost on power failure; for comparison only"),
            );
        }
        if self.tables.iter().flat_map(|table| &table.rows).any(|row| row.figures.missed_rollover()) {
            line("rollover", format_args!("{NO_ROLLOVER}"));
        }
        for TimeSeries { cell, load, summary, .. } in &self.time_series {
            line("over time", format_args!("{load}, {}: {summary}", self.name(*cell)));
        }
        let is_alone = |table: &Table| table.rows.len() == 1 && !self.time_series.is_empty();
        for table in self.tables.iter().filter(|table| !is_alone(table)) {
            let Some(Row { cell: winner, figures, .. }) = table.winner.and_then(|cell| table.row(cell)) else {
                continue;
            };
            let what = if table.compares_throughput() {
                format!("{} writes/s", grouped(figures.ops_per_s, 0))
            } else {
                let part = |us: Option<f64>, who| us.map_or(String::new(), |us| format!(", {who} {us:.1} us"));
                let (log, device) = (part(figures.log_p50_us, "log"), part(figures.device_p50_us, "device"));
                format!("{:.1} us{log}{device}", figures.p50_us)
            };
            let label = if table.is_contested(&self.cells) { "winner (*)" } else { "result" };
            line(label, format_args!("{}: {} ({what})", table.title(), self.name(*winner)));
            if let Some(sure) = table.how_sure(&self.cells) {
                line("confidence", format_args!("{sure}"));
            }
            let names = |cells: &[usize]| cells.iter().map(|at| self.name(*at)).collect::<Vec<_>>().join("; ");
            // One round can tell nothing from anything.
            let is_compared = table.rows.iter().any(|row| row.rounds.p50_us.len() > 1);
            if !table.as_good.is_empty() && is_compared {
                line("equal (=)", format_args!("not significantly different from {}", names(&table.as_good)));
            }
            if !table.longer_tail.is_empty() {
                line(
                    "stalls (~)",
                    format_args!("as fast, but with higher tail latency: {}", names(&table.longer_tail)),
                );
            }
            if !figures.stall_origins.is_empty() {
                let origins = figures.stall_origins.iter().map(|(origin, count)| format!("{count} x {origin}"));
                let origins = origins.collect::<Vec<_>>().join(", ");
                line("stalls", format_args!("the winner's longest stalls in each round, by origin: {origins}"));
            }
            let Some(Row { cell, figures, .. }) = table.best_tail.and_then(|cell| table.row(cell)) else { continue };
            let equal =
                if table.tail_as_good.is_empty() { "" } else { "; some others are not significantly different" };
            let p99 = with_interval(figures.p99_us, figures.p99_interval_us);
            line("best p99", format_args!("{}: {}, {p99} us{equal}", table.title(), self.name(*cell)));
        }
        if self.tables.iter().any(has_surprise) {
            line(
                "vs best",
                format_args!(
                    "ratio to the best cell within the same rounds, which cancels drift; the CI is \
                     family-wise (95 % for all cells together)"
                ),
            );
        }
        if let Some(option) = self.longer_run().filter(|_| self.time_series.is_empty()) {
            let mut figures = self.tables.iter().flat_map(|table| &table.rows).map(|row| &row.figures);
            let is_marked = |it: &Figures| [it.p99_stalls, it.p99_9_stalls].map(doubt).contains(&DOUBTFUL);
            let (mark, what) = match figures.any(is_marked) {
                true => (DOUBTFUL, "based on only a few separate stalls, so the next run may differ"),
                false => ("no p99", "too few samples in the tail"),
            };
            line(mark, format_args!("{what}; {option} or more gives a reliable estimate"));
        }
        if let Some(text) = self.new_servers() {
            line("writes/s", format_args!("{text}"));
        }
        if let Some(text) = floors::verdict(&self.floors) {
            line("floor", format_args!("{text}"));
        }
        for (nth, text) in self.advice_lines().iter().enumerate() {
            line(if nth == 0 { "zoo.cfg" } else { "" }, format_args!("{text}"));
        }
    }

    /// What goes into `zoo.cfg`.
    pub(crate) fn advice_lines(&self) -> Vec<String> {
        let Some(advice @ Advice { cell, zoo_cfg, is_best_everywhere, .. }) = &self.advice else { return Vec::new() };
        if self.has_too_few_rounds() {
            return vec!["no recommendation: too few rounds to compare the cells".to_owned()];
        }
        let CellReport { mode, picked, .. } = &self.cells[*cell];
        let mode = picked.as_ref().unwrap_or(mode);
        let load = self.tables.first().map_or(String::new(), Table::title);
        let mut lines = zoo_cfg.clone();
        lines.extend(advice.either().map(|either| format!("# either {either}")));
        match (lines.is_empty(), *is_best_everywhere) {
            (true, _) if !self.has_choice() => lines.push(format!("nothing to set: {mode} is the default")),
            (true, true) => lines.push(format!("nothing to set: the default ({mode}) is as good as any")),
            (true, false) => lines.push(format!("nothing to set: the default ({mode}) is as good as any under {load}")),
            (false, true) => {
                let default = self.sufficient_default(*cell);
                lines.extend(default.map(|mode| format!("# the default mode ({mode}) is as good as any")));
            }
            (false, false) => lines.push(format!("# the best under {load}; other loads have a different winner")),
        }
        lines
    }
}

/// The mark in front of a cell's row.
pub(crate) fn mark(table: &Table, cell: usize, cells: &[CellReport]) -> char {
    match () {
        () if Some(cell) == table.winner && table.is_contested(cells) => WINNER,
        () if table.as_good.contains(&cell) => AS_GOOD,
        () if table.longer_tail.contains(&cell) => STALLS_MORE,
        () if cells[cell].why_not_durable.is_some() => NOT_DURABLE,
        () => ' ',
    }
}

/// The head of a table: its title, and the kind of loop that its figures come from.
pub(crate) fn head(table: &Table) -> String {
    let kind = if table.rate().is_some() { "open" } else { "closed" };
    format!("{} ({kind} loop)", table.title())
}

/// True if a row behind the winner has the better figure over all rounds.
fn has_surprise(table: &Table) -> bool {
    let Ok(load) = table.load.parse::<Load>() else { return false };
    let time_us = |row: &Row| row.figures.time_us(load);
    let mut rows = table.rows.iter().skip_while(|row| Some(row.cell) != table.winner);
    rows.next().is_some_and(|winner| rows.any(|row| time_us(row) < time_us(winner)))
}

fn doubt(stalls: Option<u64>) -> &'static str {
    if stalls.is_some_and(|stalls| stalls < ENOUGH) { DOUBTFUL } else { "" }
}

/// A percentile with its interval, such as `751 (640-1,900)`.
fn with_interval(us: Option<f64>, interval: Option<(f64, f64)>) -> String {
    let Some(us) = us else { return "-".to_owned() };
    let ends = interval.map(|(low, high)| format!(" ({}-{})", grouped(low, 0), grouped(high, 0)));
    grouped(us, 0) + &ends.unwrap_or_default()
}

/// The p50, p99, p99.9 and maximum of a row.
pub(crate) fn latencies(it: &Figures) -> [String; 4] {
    let (p99, p99_9) = (cell(it.p99_us, 0) + doubt(it.p99_stalls), cell(it.p99_9_us, 0) + doubt(it.p99_9_stalls));
    [grouped(it.p50_us, 1), p99, p99_9, grouped(it.max_us, 0)]
}

/// A row's ratio to the winner; empty for the winner itself, and without one.
pub(crate) fn to_winner(table: &Table, row: &Row) -> String {
    row.to_winner.filter(|_| Some(row.cell) != table.winner).map_or(String::new(), |ratio| ratio.with_interval('-'))
}

#[cfg(test)]
mod tests {
    use super::super::directory::DirReport;
    use super::super::report::tests::report;
    use super::*;
    use crate::commands::probe::floors::DiskFloor;
    use crate::host::storage::Storage;
    use crate::statistics::Ratio;

    #[test]
    fn the_text_names_winner_equals_unsafe_and_failed_cells() {
        let text = report().text();
        for part in [
            "* uring-direct/dsync",
            "= pwrite/dsync",
            "! pwrite/none",
            "  pwrite/fsync",
            "failed     a/b: no such luck",
            "winner (*) 1x1: uring-direct/dsync (119.0 us, log 59.5 us)",
            "not significantly different from pwrite/dsync\n",
            "stalls     the winner's longest stalls in each round, by origin: 8 x device\n",
            "best p99   1x1: uring-direct/dsync, 122 (",
            "\ntail latency, 1x1  ",
            "modes      uring-direct: io_uring, no page cache; pwrite: system calls",
            "?          based on only a few separate stalls, so the next run may differ; --rounds 80 or more gives",
            "seed 17",
            "\n1x1 (closed loop)  ",
            "\n1x1: uring-direct/dsync\nslowest writes us",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(text.lines().all(|line| line.len() <= 130), "{text}");
    }

    #[test]
    fn a_throughput_of_new_servers_is_called_so() {
        let warns = |load: &str, warmup_s| {
            let mut report = report();
            (report.tables[0].load, report.parameters.warmup_s) = (load.to_owned(), warmup_s);
            report.text().contains("--warmup 3s excludes this phase")
        };
        assert_eq!([warns("16x64", 0.05), warns("16x64", 3.0), warns("1x1", 0.05)], [true, false, false]);
    }

    /// Regression: after one round, a default that took 18 times as long as the winner was "as good as any".
    #[test]
    fn too_few_rounds_give_no_advice() {
        let mut report = report();
        report.advice = Some(Advice { cell: 2, zoo_cfg: vec![], is_best_everywhere: true, alternatives: vec![] });
        report.tables[0].rows.iter_mut().flat_map(|row| &mut row.to_winner).for_each(|ratio| ratio.interval = None);
        let end = report.text();
        assert!(end.ends_with("\nzoo.cfg    no recommendation: too few rounds to compare the cells\n"), "{end}");
    }

    #[test]
    fn the_end_names_what_to_do() {
        let mut report = report();
        report.advice = Some(Advice { cell: 2, zoo_cfg: vec![], is_best_everywhere: true, alternatives: vec![] });
        let end = report.text();
        assert!(end.ends_with("\nzoo.cfg    nothing to set: the default (pwrite/dsync) is as good as any\n"), "{end}");
        report.cells[2].is_default = true;
        report.advice = Some(Advice {
            cell: 2,
            zoo_cfg: vec!["dataDir=/a".to_owned()],
            is_best_everywhere: true,
            alternatives: vec![],
        });
        let end = report.text();
        assert!(end.ends_with("dataDir=/a\n           # the default mode (pwrite/dsync) is as good as any\n"), "{end}");
        let zoo_cfg = vec!["log.io=pwrite".to_owned(), "log.sync=dsync".to_owned()];
        report.advice = Some(Advice { cell: 2, zoo_cfg, is_best_everywhere: false, alternatives: vec![] });
        let floor = |dir: &str, p50_us, low| DiskFloor {
            dir: dir.into(),
            p50_us,
            to_fastest: Ratio { ratio: p50_us / 74.0, interval: Some((low, 2.1)) },
        };
        report.floors = vec![floor("nvme", 74.0, 1.0), floor("ext4", 143.0, 1.7)];
        let end = report.text();
        let floor_line = "floor      nvme is the fastest disk: it makes 4 KiB durable in 74.0 us; ext4 takes 143.0 us (1.93 times as long, paired by round)\n";
        assert!(end.contains(floor_line) && end.contains("\n           # the best under 1x1; other loads"), "{end}");
        report.floors[1] = floor("ext4", 75.0, 0.9);
        assert!(
            report.text().contains("floor      the disks are not significantly different; nvme makes"),
            "{}",
            report.text()
        );
    }

    #[test]
    fn only_directories_that_differ_are_the_names() {
        let mut report = report();
        report.dir_reports = ["/a", "/b"].map(|dir| DirReport::new(dir.as_ref(), Storage::default())).into();
        for (cell, dir) in report.cells.iter_mut().zip(["/a", "/b", "/a", "/a", "/a"]) {
            (cell.mode, cell.data_dir, cell.log_dirs) = ("auto/auto".into(), dir.into(), vec![dir.into()]);
        }
        report.cells[0].picked = Some("pwrite/fdatasync".into());
        report.cells[2].log_dirs = vec!["/b".into()];
        assert_eq!([0, 1, 2].map(|at| report.name(at)), ["/a (pwrite/fdatasync)", "/b", "log in B, snapshots in A"]);
        report.cells[3].mode = "pwrite/dsync".into();
        assert_eq!(report.name(1), "auto/auto in B");
    }
}
