//! Compares the cells of a comparison under one load, and the disks below them.
//!
//! Cells are ranked by median latency, or by throughput if many writes are in flight. Among cells that are not
//! significantly different, the one that stalls less wins. The cell with the lowest tail latency is also reported,
//! because it need not be one of the fastest.
//!
//! **Invariants**: a cell that is not durable never wins. Scripts rely on the names of the fields.
//!
//! **Not here**: the statistics ([`crate::statistics`], [`crate::statistics::tails`]).

use super::directory::DirReport;
use super::figures::{Figures, Rounds, Series};
use crate::cli::numbers::grouped;
use crate::cli::output::as_text;
use crate::commands::disks::plan::noise::{self, Noise};
use crate::commands::disks::plan::{Cell, Load, Scene, Server};
use crate::commands::probe::floors::{self, DiskFloor};
use crate::host::placement::Placement;
use crate::statistics::tails::{Shortest, Tail, is_longer, is_longer_at, shortest};
use crate::statistics::{Candidate, Ranking, Ratio, compare, rank};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// A cell in the report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub(crate) struct CellReport {
    pub mode: String,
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
    /// The NUMA node and the CPUs of the server for each of `log_dirs`. Empty if the servers were not placed.
    #[serde(default)]
    pub placements: Vec<Placement>,
}

impl CellReport {
    /// Describes `cell`.
    pub(crate) fn new(cell: &Cell, picked: Option<String>, why_not_durable: Option<String>) -> CellReport {
        CellReport {
            mode: cell.mode(),
            log_dirs: cell.log_dirs().iter().map(|dir| as_text(dir)).collect(),
            data_dir: as_text(&cell.data_dir),
            settings: cell.settings(),
            placements: cell.log_dirs().iter().filter_map(|dir| Placement::of_server(dir, &cell.settings())).collect(),
            is_corral: cell.server == Server::Corral,
            picked,
            is_default: false,
            why_not_durable,
        }
    }

    /// For an Apache ZooKeeper server, what its mode has besides the name of the server. `None` for other servers.
    pub(crate) fn zookeeper_settings(&self) -> Option<&str> {
        self.mode.strip_prefix("apache").filter(|_| !self.is_corral)
    }
}

/// The cells in one scene under one load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Table {
    /// Number of nodes that the tree had before the first load.
    pub nodes: usize,
    /// What else used the disks, as on the command line.
    pub noise: String,
    /// The load, as on the command line: `16x64` or `5000/s`.
    pub load: String,
    /// The fastest durable cell, as an index into the report's cells. If several are as fast, it is one of those that stall least.
    pub winner: Option<usize>,
    /// The durable cells that the rounds cannot tell from the winner.
    pub as_good: Vec<usize>,
    /// Those that are as fast as the winner, but have more slow writes.
    #[serde(default)]
    pub longer_tail: Vec<usize>,
    /// Those of `as_good` whose p99.9 is significantly lower than the winner's.
    #[serde(default)]
    pub lower_p99_9: Vec<usize>,
    /// The durable cell with the lowest p99 if at least two have one, and those that are not significantly different from it.
    pub best_tail: Option<usize>,
    #[serde(default)]
    pub tail_as_good: Vec<usize>,
    /// The measured cells, the fastest first.
    pub rows: Vec<Row>,
}

/// One cell in a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Row {
    /// Index into the report's cells.
    pub cell: usize,
    /// Its figures.
    #[serde(flatten)]
    pub figures: Figures,
    /// The time of a write, compared with the winner.
    pub to_winner: Option<Ratio>,
    /// With one request at a time: the p50 divided by the floor plus an echo.
    pub to_floor: Option<f64>,
    /// The figures of each round.
    pub rounds: Rounds,
}

impl Table {
    /// Returns true if the run had something else use the disks.
    pub(crate) fn is_noisy(&self) -> bool {
        self.noise != Noise::None.name()
    }

    /// Compares cells. Each has its index, and its results.
    pub(crate) fn new(
        scene: Scene,
        load: Load,
        results: Vec<(usize, Series)>,
        cells: &[CellReport],
        dir_reports: &[DirReport],
    ) -> Table {
        let floor = |cell: &CellReport| match cell.log_dirs.as_slice() {
            [dir] => dir_reports.iter().find(|dir_report| dir_report.dir == *dir)?.expected_us(),
            _ => None,
        };
        let is_single = matches!(load, Load::Closed { connections: 1, outstanding: 1 });
        let row = |(cell, series): (usize, Series)| {
            let figures = series.figures()?;
            let floor = floor(&cells[cell]).filter(|_| is_single);
            let to_floor = floor.map(|floor| (figures.p50_us / floor * 100.0).round() / 100.0);
            Some((Row { cell, figures, to_winner: None, to_floor, rounds: series.rounds.clone() }, series))
        };
        let mut measured: Vec<(Row, Series)> = results.into_iter().filter_map(row).collect();
        measured.sort_by(|(a, _), (b, _)| a.figures.time_us(load).total_cmp(&b.figures.time_us(load)));
        let is_durable = |(row, _): &(Row, Series)| cells[row.cell].why_not_durable.is_none();
        let durable = (0..measured.len()).filter(|at| is_durable(&measured[*at])).collect();
        let verdict = Verdict::on(&measured, load, durable);
        let mut rows: Vec<Row> = measured.into_iter().map(|(row, _)| row).collect();
        let (nodes, noise, load) = (scene.nodes, scene.noise.name().to_owned(), load.to_string());
        let Some(Verdict { best, equal, longer, lower_p99_9, tails, ratios }) = verdict else {
            let [as_good, longer_tail, lower_p99_9, tail_as_good] = [const { Vec::new() }; 4];
            return Table {
                nodes,
                noise,
                load,
                winner: None,
                as_good,
                longer_tail,
                lower_p99_9,
                best_tail: None,
                tail_as_good,
                rows,
            };
        };
        let cells_at = |rows_at: Vec<usize>| rows_at.into_iter().map(|at| rows[at].cell).collect::<Vec<usize>>();
        let (winner, as_good, longer_tail) = (Some(rows[best].cell), cells_at(equal), cells_at(longer));
        let lower_p99_9 = cells_at(lower_p99_9);
        let best_tail = tails.as_ref().map(|tails| rows[tails.best].cell);
        let tail_as_good = tails.map_or(Vec::new(), |tails| cells_at(tails.as_good));
        rows.iter_mut().zip(&ratios).for_each(|(row, ratio)| row.to_winner = Some(*ratio));
        // The order is that of the comparison, so nothing below the winner is faster than it.
        let ratio = |row: &Row| row.to_winner.map_or(f64::INFINITY, |it| it.ratio);
        rows.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
        Table { nodes, noise, load, winner, as_good, longer_tail, lower_p99_9, best_tail, tail_as_good, rows }
    }

    /// The load and the scene, such as `1x1, 100,000 nodes, during snapshots`.
    pub(crate) fn title(&self) -> String {
        let nodes = (self.nodes > 0).then(|| format!("{} nodes", grouped(self.nodes as f64, 0)));
        let parts = [Some(self.load.clone()), nodes, noise::in_words(&self.noise).map(str::to_owned)];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    /// The rows that can win.
    pub(crate) fn durable<'a>(&'a self, cells: &[CellReport]) -> impl Iterator<Item = &'a Row> {
        self.rows.iter().filter(|row| cells[row.cell].why_not_durable.is_none())
    }

    /// True if the winner had a durable opponent.
    pub(crate) fn is_contested(&self, cells: &[CellReport]) -> bool {
        self.durable(cells).count() > 1
    }

    /// How many times as long `cell` takes as `to`, paired by round. `None` unless both are durable and have the same rounds.
    pub(crate) fn ratio(&self, cell: usize, to: usize, cells: &[CellReport]) -> Option<Ratio> {
        let load = self.load.parse::<Load>().ok()?;
        let (durable, times): (Vec<usize>, Vec<Vec<f64>>) =
            self.durable(cells).map(|row| (row.cell, row.rounds.times_us(load))).unzip();
        let at = |cell| durable.iter().position(|it| *it == cell);
        let (cell, to) = (at(cell)?, at(to)?);
        // A saved report may contain anything.
        let is_valid =
            |rounds: &Vec<f64>| rounds.len() == times[to].len() && rounds.iter().all(|us| us.is_normal() && *us > 0.0);
        if times[to].is_empty() || !times.iter().all(is_valid) {
            return None;
        }
        let candidates: Vec<_> = times.iter().map(|rounds| Candidate { may_win: true, time: 0.0, rounds }).collect();
        Some(compare(&candidates, to)[cell])
    }

    /// Connections and requests in flight on each; `None` for a fixed rate.
    pub(crate) fn closed(&self) -> Option<(usize, usize)> {
        match self.load.parse::<Load>() {
            Ok(Load::Closed { connections, outstanding }) => Some((connections, outstanding)),
            _ => None,
        }
    }

    /// The writes per second of an open loop.
    pub(crate) fn rate(&self) -> Option<f64> {
        if let Ok(Load::Open(rate)) = self.load.parse::<Load>() { Some(rate) } else { None }
    }

    /// True if the cells are compared by their throughput, and not by the latency of a write.
    pub(crate) fn compares_throughput(&self) -> bool {
        self.load.parse::<Load>().is_ok_and(Load::compares_throughput)
    }

    /// The row of a cell, if it was measured.
    pub(crate) fn row(&self, cell: usize) -> Option<&Row> {
        self.rows.iter().find(|row| row.cell == cell)
    }
}

/// What the rounds say about the rows of a table. Rows are named by their index.
struct Verdict {
    best: usize,
    /// Those that the rounds cannot tell from the best one.
    equal: Vec<usize>,
    /// Those that are as fast, but stall more.
    longer: Vec<usize>,
    /// Those of `equal` with a lower p99.9 than the best one.
    lower_p99_9: Vec<usize>,
    tails: Option<Shortest>,
    /// The time of each row, compared with the best one.
    ratios: Vec<Ratio>,
}

impl Verdict {
    /// Only the `durable` rows can win. `None` if there is none.
    fn on(rows: &[(Row, Series)], load: Load, durable: Vec<usize>) -> Option<Verdict> {
        let times: Vec<Vec<f64>> = rows.iter().map(|(_, series)| series.rounds.times_us(load)).collect();
        let candidate = |at: usize| Candidate {
            may_win: durable.contains(&at),
            time: rows[at].0.figures.time_us(load),
            rounds: &times[at],
        };
        let candidates: Vec<Candidate<'_>> = (0..rows.len()).map(candidate).collect();
        let Ranking { best: fastest, mut ratios } = rank(&candidates)?;
        let latencies = |at: usize| rows[at].1.latencies();
        let stalls_more = |at: usize, than: usize| is_longer(latencies(at), latencies(than), durable.len());
        let fast: Vec<usize> = durable.iter().copied().filter(|at| !ratios[*at].is_slower()).collect();
        // If others are as fast and stall less, the best of them wins.
        let steadier = fast.iter().copied().filter(|at| *at != fastest && stalls_more(fastest, *at));
        let p99_us = |at: usize| rows[at].0.figures.p99_us;
        let order = |at: &usize| p99_us(*at).unwrap_or(f64::INFINITY);
        let best = steadier.min_by(|a, b| order(a).total_cmp(&order(b))).unwrap_or(fastest);
        if best != fastest {
            ratios = compare(&candidates, best);
        }
        let others = fast.into_iter().filter(|at| *at != best);
        let (longer, equal): (_, Vec<usize>) = others.partition(|at| stalls_more(*at, best));
        let has_lower_p99_9 = |at: &usize| {
            let (it, winner) = (&rows[*at].0.figures, &rows[best].0.figures);
            let is_lower = it.p99_9_us.zip(winner.p99_9_us).is_some_and(|(it, winner)| it < winner);
            // The paired test needs stalls in most rounds. Disjoint confidence intervals are evidence, too.
            let is_apart =
                it.p99_9_interval_us.zip(winner.p99_9_interval_us).is_some_and(|(it, winner)| it.1 < winner.0);
            is_lower && (is_apart || is_longer_at(0.999, latencies(best), latencies(*at), durable.len()))
        };
        let lower_p99_9 = equal.iter().copied().filter(has_lower_p99_9).collect();
        let tail = |at: usize| Tail { may_win: durable.contains(&at), p99_us: p99_us(at), rounds: latencies(at) };
        let tails = shortest(&(0..rows.len()).map(tail).collect::<Vec<_>>());
        Some(Verdict { best, equal, longer, lower_p99_9, tails, ratios })
    }
}

/// Compares the disks of the logs, the fastest first. Empty if there is only one. Disks differ more than the servers on them,
/// so this can tell them apart when the servers seem equal.
pub(crate) fn floors(cells: &[CellReport], dir_reports: &[DirReport]) -> Vec<DiskFloor> {
    let has_logs = |dir_report: &&DirReport| cells.iter().any(|cell| cell.log_dirs.contains(&dir_report.dir));
    let durable = dir_reports.iter().filter(|dir_report| has_logs(dir_report) && dir_report.why_volatile.is_none());
    floors::compare(
        &durable.filter_map(|dir_report| Some((&*dir_report.dir, dir_report.floor.as_ref()?))).collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use super::super::figures::tests::round;
    use super::super::report::tests::cell;
    use super::*;
    use crate::commands::disks::plan::noise::Noise;
    use crate::commands::probe::figures::Floor;
    use crate::host::storage::Storage;

    /// A table of cells. Each has its rounds, with latencies in µs and their numbers.
    fn table(load: &str, cells: &[Vec<Vec<(f64, u64)>>]) -> Table {
        let reports: Vec<CellReport> =
            cells.iter().map(|_| CellReport::new(&cell("pwrite", "dsync"), None, None)).collect();
        let results = cells.iter().enumerate().map(|(at, rounds)| {
            let mut series = Series::none();
            rounds.iter().for_each(|latencies| series.add(round(latencies)));
            (at, series)
        });
        let scene = Scene { nodes: 0, noise: Noise::None };
        Table::new(scene, load.parse().unwrap(), results.collect(), &reports, &[])
    }

    #[test]
    fn a_configuration_that_stalls_is_not_equal_to_one_that_does_not() {
        // All three have the same median. The first one stalls for 60 ms in every round, the second one in one of them.
        let rounds = |stalls: fn(usize) -> bool| -> Vec<Vec<(f64, u64)>> {
            let slow = |nth: usize| if stalls(nth) { 60_000.0 } else { 400.0 + nth as f64 };
            (0..12).map(|nth| vec![(100.0 + (nth % 3) as f64, 1900), (slow(nth), 100)]).collect()
        };
        let found = table("1x1", &[rounds(|_| true), rounds(|nth| nth == 5), rounds(|_| false)]);
        let Table { winner, as_good, longer_tail, best_tail, tail_as_good, .. } = &found;
        assert_eq!((winner, as_good.as_slice(), longer_tail.as_slice()), (&Some(2), &[1][..], &[0][..]));
        assert_eq!((best_tail, tail_as_good.as_slice()), (&Some(2), &[1][..]), "one stall decides nothing");
        let row = |cell| found.rows.iter().find(|row| row.cell == cell).unwrap();
        assert_eq!((row(0).figures.p99_stalls, row(0).to_winner.unwrap().ratio), (Some(12), 1.0));
    }

    #[test]
    fn floors_tell_disks_apart() {
        let dir_report = |dir: &str, rounds_p50_us: &[f64]| {
            let floor = Floor {
                mode: "uring-direct/dsync".into(),
                state: "zeroed".into(),
                bytes: 4096,
                p50_us: rounds_p50_us[0],
                p99_us: None,
                paced_p50_us: None,
                mean_us: Some(rounds_p50_us[0]),
                rounds_p50_us: rounds_p50_us.to_vec(),
            };
            let mut dir_report = DirReport::new(dir.as_ref(), Storage::default());
            (dir_report.floor, dir_report.why_volatile) = (Some(floor), None);
            dir_report
        };
        // The machine is slower in some rounds, and the last one was interrupted.
        let fast = [74.0, 80.0, 150.0, 73.0, 75.0, 70.0, 76.0, 74.0];
        let slow = fast.map(|us| us * 1.9);
        let dir_reports = [dir_report("slow", &slow[..7]), dir_report("fast", &fast), dir_report("unused", &[1.0; 7])];
        let in_dir =
            |dir: &str| CellReport { log_dirs: vec![dir.into()], ..CellReport::new(&cell("auto", "auto"), None, None) };
        let cells = ["fast", "slow"].map(in_dir);
        let found = floors(&cells, &dir_reports);
        let order: Vec<(&str, bool)> =
            found.iter().map(|floor| (floor.dir.to_str().unwrap(), floor.to_fastest.is_slower())).collect();
        assert_eq!(order, [("fast", false), ("slow", true)]);
        assert!((found[1].to_fastest.ratio - 1.9).abs() < 0.01, "{found:?}");
        assert!(floors(&cells[..1], &dir_reports).is_empty(), "one disk is compared with nothing");
    }

    #[test]
    fn the_steadiest_configuration_need_not_be_the_fastest() {
        let rounds = |p50_us: f64, p99_us: f64| vec![vec![(p50_us, 1900), (p99_us, 100)]; 12];
        let found = table("1x1", &[rounds(100.0, 9_000.0), rounds(200.0, 300.0), rounds(150.0, 8_000.0)]);
        assert_eq!((found.winner, found.best_tail), (Some(0), Some(1)));
        assert!(found.as_good.is_empty() && found.tail_as_good.is_empty(), "{found:?}");
        let order: Vec<usize> = found.rows.iter().map(|row| row.cell).collect();
        assert_eq!(order, [0, 2, 1]);
    }
}
