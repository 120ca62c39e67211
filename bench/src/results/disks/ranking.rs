//! The table of a comparison under one load, and the standing of each cell in it.
//!
//! **Invariants**: a cell that is not durable never wins. Scripts rely on the names of the fields.
//!
//! **Not here**: what makes a cell better ([`crate::results::judge::rule`]).

use super::directory::{DirReport, Place};
use super::metrics::{Row, Series};
use super::noise::Noise;
use super::plan::{Cell, Scenario, Server, block_size};
use super::snapshots;
use crate::cli::command_line::without_secret;
use crate::cli::output::as_text;
use crate::host::placement::Placement;
use crate::numbers::{clients, grouped, rate, short, three_digits, time};
use crate::results::judge::rule::{Criterion, Evidence, MATERIAL, Rule, is_shown_as_fast, looks_slower};
use crate::results::probe::floors::{self, DiskFloor};
use corral_engine::disk::BlockSize;
use corral_measure::load::intensity::Load;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct CellReport {
    pub mode: String,
    /// Its name in the matrix file.
    pub name: Option<String>,
    /// The directory of ZooKeeper's jars.
    pub jars: Option<PathBuf>,
    /// The directory of the log; in an ensemble, that of each server.
    pub log_dirs: Vec<PathBuf>,
    pub data_dir: PathBuf,
    pub settings: Vec<String>,
    /// True if it is one Corral server.
    pub is_corral: bool,
    /// What `auto` picks there, such as `uring-direct/dsync`.
    pub picked: Option<String>,
    /// True if a server writes its log there in this way by default.
    #[serde(default)]
    pub is_default: bool,
    /// Why a power loss can delete acknowledged writes; `None` if they are durable.
    pub why_not_durable: Option<String>,
    /// What endangers its data, in its directories and with its settings.
    #[serde(default)]
    pub risks: Vec<String>,
    /// What rules it out whatever its latency is, such as a failure or a slow member.
    pub why_excluded: Option<String>,
    /// The NUMA node and the CPUs of the server for each of `log_dirs`. Empty if the servers were not placed.
    #[serde(default)]
    pub placements: Vec<Placement>,
}

impl CellReport {
    pub(crate) fn new(cell: &Cell) -> CellReport {
        CellReport {
            mode: cell.mode(),
            name: cell.name().map(str::to_owned),
            jars: if let Server::Apache(jars) = &cell.server { Some(as_text(jars)) } else { None },
            log_dirs: cell.log_dirs().iter().map(|dir| as_text(dir)).collect(),
            data_dir: as_text(&cell.data_dir),
            settings: cell.settings().iter().map(|setting| without_secret(setting)).collect(),
            is_corral: cell.server == Server::Corral,
            ..CellReport::default()
        }
    }

    /// True if both use the same directories, so that only their settings differ.
    pub(crate) fn shares_dirs(&self, other: &CellReport) -> bool {
        self.shares_log(other) && self.data_dir == other.data_dir
    }

    pub(crate) fn shares_log(&self, other: &CellReport) -> bool {
        self.name == other.name && self.log_dirs == other.log_dirs
    }

    fn place<'a>(&'a self, dir: &'a Path) -> Place<'a> {
        Place { configuration: self.name.as_deref(), dir }
    }

    /// The place of its log, or of that of its first server.
    pub(crate) fn log(&self) -> Place<'_> {
        self.place(self.log_dirs.first().unwrap_or(&self.data_dir))
    }

    pub(crate) fn data(&self) -> Place<'_> {
        self.place(&self.data_dir)
    }

    /// For an Apache ZooKeeper server, what its mode has besides the name of the server. `None` for other servers.
    pub(crate) fn zookeeper_settings(&self) -> Option<&str> {
        if self.is_corral { None } else { self.mode.strip_prefix("apache") }
    }

    /// The lower bound for one client's write in µs, if the floor of a directory applies to this cell.
    fn floor_us(&self, dir_reports: &[DirReport]) -> Option<f64> {
        let [_] = self.log_dirs.as_slice() else { return None };
        let dir_report = self.log().among(dir_reports)?;

        let block = block_size(&self.settings).or(dir_report.auto_block).unwrap_or(BlockSize::DEFAULT);
        let has_smaller_blocks = block.bytes() < dir_report.floor.as_ref()?.bytes;
        if has_smaller_blocks { None } else { dir_report.expected_us() }
    }
}

/// The cells in one scenario under one load.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Table {
    /// Number of nodes that the tree had before the first load.
    pub nodes: usize,
    /// What else used the disks, as on the command line.
    pub noise: String,
    /// The load, as on the command line: `16x64` or `5000/s`.
    pub load: String,
    /// Why the cells are not compared: a quota or the load generator limited one, or it took too few snapshots.
    pub limit: Option<String>,
    /// The best durable cell, as an index into the report's cells.
    pub winner: Option<usize>,
    /// The durable cells that the rounds cannot tell from the winner.
    pub as_good: Vec<usize>,
    /// Those that are at least as fast as the winner, but stall more.
    #[serde(default)]
    pub longer_tail: Vec<usize>,
    /// Those of `as_good` whose p99.9 is significantly lower than the winner's.
    #[serde(default)]
    pub lower_p99_9: Vec<usize>,
    /// The durable cell with the lowest corrected p99 if at least two have one, and those that are not significantly
    /// different from it.
    pub best_tail: Option<usize>,
    #[serde(default)]
    pub tail_as_good: Vec<usize>,
    /// The measured cells, the fastest first.
    pub rows: Vec<Row>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Best,
    /// It has no durable opponent.
    Alone,
    AsGood,
    /// The rounds show neither that it is worse than the winner nor that it is about as good.
    Undecided,
    StallsMore,
    Other,
    Excluded,
    /// It would be one of the best, or was ruled out for this reason.
    AtRisk,
    NotDurable,
}

impl Standing {
    /// Its mark in a table or a chart.
    pub(crate) fn in_words(self) -> &'static str {
        match self {
            Standing::Best => "best",
            Standing::AsGood => "about as good",
            Standing::Undecided => "undecided",
            Standing::StallsMore => "stalls more",
            Standing::Excluded => "ruled out",
            Standing::AtRisk => "can lose writes",
            Standing::NotDurable => "not durable",
            Standing::Alone | Standing::Other => "",
        }
    }
}

impl Table {
    /// Returns true if the run had something else use the disks.
    pub(crate) fn is_noisy(&self) -> bool {
        self.noise != Noise::None.to_string()
    }

    /// The results of cells, each with its index. They are not ranked yet.
    pub(crate) fn new(
        scenario: Scenario,
        load: Load,
        results: &[(usize, &Series)],
        cells: &[CellReport],
        dir_reports: &[DirReport],
    ) -> Table {
        let is_single = matches!(load, Load::Closed { connections: 1, outstanding: 1 });
        let mut rows = Vec::new();
        for &(cell, series) in results {
            let Some(mut row) = series.row(cell, load) else { continue };
            if is_single && let Some(floor_us) = cells[cell].floor_us(dir_reports) {
                row.to_floor = Some((row.metrics.p50_us / floor_us * 100.0).round() / 100.0);
            }
            rows.push(row);
        }
        rows.sort_by(|a, b| a.metrics.time_us(load).total_cmp(&b.metrics.time_us(load)));

        let mut durable = results.iter().filter(|(cell, _)| cells[*cell].why_not_durable.is_none());
        let mut limit = durable.find_map(|(_, series)| series.limit()).cloned();
        if limit.is_none() && scenario.noise == Noise::Snapshots {
            limit = rows
                .iter()
                .filter(|row| cells[row.cell].is_corral && cells[row.cell].why_not_durable.is_none())
                .find_map(|row| snapshots::why_insufficient(row.metrics.snapshots, row.rounds.p50_us.len()));
        }

        Table {
            nodes: scenario.nodes,
            noise: scenario.noise.to_string(),
            load: load.to_string(),
            limit,
            rows,
            ..Table::default()
        }
    }

    /// The decision rule for this table, in a run with so many `tables`.
    pub(crate) fn rule(&self, cells: &[CellReport], criterion: Criterion, tables: usize) -> Rule<'_, Row> {
        // A saved report may contain anything.
        let load = self.load.parse().unwrap_or(Load::Open(1.0));

        let mut first_cell_by_dirs = BTreeMap::new();
        let mut disks = Vec::with_capacity(cells.len());
        for (index, cell) in cells.iter().enumerate() {
            let first_cell = first_cell_by_dirs.entry((&cell.name, &cell.log_dirs, &cell.data_dir)).or_insert(index);
            disks.push(*first_cell);
        }

        Rule { criterion, load, disks, rows: self.durable(cells).collect(), tables }
    }

    pub(crate) fn rank(&mut self, cells: &[CellReport], criterion: Criterion, tables: usize) {
        let measured = self.clone();
        let rule = measured.rule(cells, criterion, tables);
        let pool: Vec<&Row> = rule.rows.iter().copied().filter(|row| cells[row.cell].why_excluded.is_none()).collect();
        let (own, peers): (Vec<_>, Vec<_>) = pool.iter().partition(|row| cells[row.cell].is_corral);
        let best = rule.best_beside(own, &peers);
        let Some((winner, equal)) = best.split_first() else { return };
        if self.limit.is_some() {
            return;
        }

        let ratios = rule.ratios(&measured.rows.iter().collect::<Vec<_>>(), winner);
        for (row, ratio) in self.rows.iter_mut().zip(ratios) {
            row.to_winner = Some(ratio);
        }
        let ratio = |row: &Row| row.to_winner.map_or(f64::INFINITY, |to_winner| to_winner.ratio);
        self.rows.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));

        self.winner = Some(winner.cell);
        self.as_good = equal.iter().map(|row| row.cell).collect();

        let is_slower = |row: &Row| self.row(row.cell).and_then(|row| row.to_winner).is_some_and(looks_slower);
        self.longer_tail = cells_where(&pool, |row| !is_slower(row) && best.iter().all(|other| other.cell != row.cell));
        self.lower_p99_9 = cells_where(equal, |row| has_lower_p99_9(row, winner));
        self.rank_tails(&rule, &pool);
    }

    /// Finds the row of `pool` with the lowest corrected p99, and those that are not significantly different from it.
    fn rank_tails(&mut self, rule: &Rule<'_, Row>, pool: &[&Row]) {
        let rows: Vec<&Row> = pool.iter().copied().filter(|row| row.metrics.p99_us.is_some()).collect();
        if rows.len() < 2 {
            return;
        }

        let p99_us = |row: &Row| row.metrics.corrected_p99_us.unwrap_or(f64::INFINITY);
        let Some(steadiest) = rows.iter().min_by(|a, b| p99_us(a).total_cmp(&p99_us(b))) else { return };
        self.best_tail = Some(steadiest.cell);

        let is_as_good =
            |row: &Row| rule.gap_in(Criterion::P99, row, steadiest).is_none_or(|gap| gap.evidence <= Evidence::Weak);
        self.tail_as_good = cells_where(&rows, |row| row.cell != steadiest.cell && is_as_good(row));
    }

    pub(crate) fn standing(&self, cell: usize, cells: &[CellReport]) -> Standing {
        if Some(cell) == self.winner {
            if self.is_contested(cells) { Standing::Best } else { Standing::Alone }
        } else if self.as_good.contains(&cell) {
            if self.is_shown_as_good(cell) { Standing::AsGood } else { Standing::Undecided }
        } else if self.longer_tail.contains(&cell) {
            Standing::StallsMore
        } else if cells[cell].why_not_durable.is_some() {
            Standing::NotDurable
        } else if cells[cell].why_excluded.is_some() {
            Standing::Excluded
        } else {
            Standing::Other
        }
    }

    /// The standing that a reader sees, which never praises a cell that can lose writes.
    pub(crate) fn mark(&self, cell: usize, cells: &[CellReport]) -> Standing {
        match self.standing(cell, cells) {
            Standing::Best | Standing::AsGood | Standing::Excluded if !cells[cell].risks.is_empty() => Standing::AtRisk,
            standing => standing,
        }
    }

    /// True if a cell is shown to be as fast as the winner, and its tail latency is not materially higher.
    fn is_shown_as_good(&self, cell: usize) -> bool {
        let (Some(row), Some(winner)) = (self.row(cell), self.winner.and_then(|winner| self.row(winner))) else {
            return false;
        };
        let tails = row.metrics.corrected_p99_us.zip(winner.metrics.corrected_p99_us);
        row.to_winner.is_some_and(is_shown_as_fast) && tails.is_none_or(|(own, best)| own < best * MATERIAL)
    }

    /// A row's ratio to the winner with its interval; `None` for the winner itself, and without one.
    pub(crate) fn versus_best(&self, row: &Row, dash: char) -> Option<String> {
        if Some(row.cell) == self.winner {
            return None;
        }
        row.to_winner.map(|ratio| ratio.with_interval(dash))
    }

    /// The value by which speed is compared under this load.
    pub(crate) fn speed(&self, row: &Row) -> String {
        if self.compares_throughput() {
            format!("{} writes/s", short(row.metrics.ops_per_s))
        } else {
            time(row.metrics.p50_us)
        }
    }

    /// How many times as slow as `other` a row is, by the rounded values that a report shows.
    pub(crate) fn slowdown(&self, row: &Row, other: &Row) -> f64 {
        if self.compares_throughput() {
            three_digits(other.metrics.ops_per_s) / three_digits(row.metrics.ops_per_s)
        } else {
            three_digits(row.metrics.p50_us) / three_digits(other.metrics.p50_us)
        }
    }

    /// The load and the scenario, such as `1 client, 100,000 nodes, during snapshots`.
    pub(crate) fn title(&self) -> String {
        let mut parts = vec![match self.load.parse::<Load>() {
            Ok(Load::Closed { connections, outstanding }) => clients(connections, outstanding),
            Ok(Load::Open(per_s)) => format!("{} writes/s", rate(per_s)),
            Err(_) => format!("{} writes/s", self.load),
        }];
        if self.nodes > 0 {
            parts.push(format!("{} nodes", grouped(self.nodes as f64, 0)));
        }
        parts.extend(self.noise.parse().ok().and_then(Noise::in_words));
        parts.join(", ")
    }

    /// The rows that can win.
    pub(crate) fn durable<'a>(&'a self, cells: &[CellReport]) -> impl Iterator<Item = &'a Row> {
        self.rows.iter().filter(|row| cells[row.cell].why_not_durable.is_none())
    }

    pub(crate) fn is_contested(&self, cells: &[CellReport]) -> bool {
        self.durable(cells).count() > 1
    }

    /// Connections and requests in flight on each; `None` for a fixed rate.
    pub(crate) fn closed(&self) -> Option<(usize, usize)> {
        match self.load.parse::<Load>() {
            Ok(Load::Closed { connections, outstanding }) => Some((connections, outstanding)),
            _ => None,
        }
    }

    /// True if the cells are compared by their throughput, and not by the latency of a write.
    pub(crate) fn compares_throughput(&self) -> bool {
        self.load.parse::<Load>().is_ok_and(Load::compares_throughput)
    }

    pub(crate) fn row(&self, cell: usize) -> Option<&Row> {
        self.rows.iter().find(|row| row.cell == cell)
    }
}

fn cells_where(rows: &[&Row], predicate: impl Fn(&Row) -> bool) -> Vec<usize> {
    rows.iter().filter(|row| predicate(row)).map(|row| row.cell).collect()
}

/// True if the whole confidence interval of the p99.9 of `row` is materially below that of `other`.
fn has_lower_p99_9(row: &Row, other: &Row) -> bool {
    let Some((_, own_high)) = row.metrics.p99_9_interval_us else { return false };
    let Some((other_low, _)) = other.metrics.p99_9_interval_us else { return false };
    own_high * MATERIAL < other_low
}

/// Compares the disks of the logs, the fastest first. Empty if there is only one. Disks differ more than the servers on
/// them, so this can tell them apart when the servers seem equal.
pub(crate) fn floors(cells: &[CellReport], dir_reports: &[DirReport]) -> Vec<DiskFloor> {
    let has_logs = |dir_report: &&DirReport| {
        cells.iter().any(|cell| cell.name == dir_report.configuration && cell.log_dirs.contains(&dir_report.dir))
    };
    let durable = dir_reports.iter().filter(|dir_report| has_logs(dir_report) && dir_report.why_volatile.is_none());
    floors::compare(
        &durable
            .filter_map(|dir_report| Some((dir_report.place().label(), dir_report.floor.as_ref()?)))
            .collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use super::super::hosts::tests::with_floor;
    use super::super::verdict::tests::in_dir;
    use super::*;

    #[test]
    fn floors_tell_disks_apart() {
        // The machine is slower in some rounds, and the last one was interrupted.
        let fast = [74.0, 80.0, 150.0, 73.0, 75.0, 70.0, 76.0, 74.0];
        let slow = fast.map(|us| us * 1.9);
        let dir_reports = [with_floor("slow", &slow[..7]), with_floor("fast", &fast), with_floor("unused", &[1.0; 7])];
        let cells = ["fast", "slow"].map(|dir| CellReport::new(&in_dir(dir)));
        let found = floors(&cells, &dir_reports);
        let order: Vec<(&str, bool)> =
            found.iter().map(|floor| (floor.dir.to_str().unwrap(), floor.to_fastest.is_slower())).collect();
        assert_eq!(order, [("fast", false), ("slow", true)]);
        assert!((found[1].to_fastest.ratio - 1.9).abs() < 0.01, "{found:?}");
        assert!(floors(&cells[..1], &dir_reports).is_empty(), "one disk is compared with nothing");
    }
}
