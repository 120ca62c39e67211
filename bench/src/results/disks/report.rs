//! The result of a comparison. Its JSON and all its presentations come from one [`DisksReport`], which is also what a
//! saved file is read into.
//!
//! **Invariants**: scripts rely on the names in the JSON. Every cell is in `cells`. A cell that failed is in
//! `failures`, and keeps its completed rounds. A field that released versions did not write has a default, so that
//! their reports open.
//!
//! **Not here**: measuring; comparing the cells ([`super::ranking`]); doubts about the result ([`super::warnings`]).

use super::advice::Advice;
use super::directory::DirReport;
use super::headroom::Objective;
use super::hosts::HostReport;
use super::names::Names;
use super::plan::Scenario;
use super::ranking::{CellReport, Table};
use super::steady::TimeSeries;
use crate::host::Machine;
use crate::numbers::short;
use crate::results::judge::rule::Criterion;
use crate::results::probe::floors::DiskFloor;
use crate::results::warnings::Warnings;
use corral_measure::load::workload::layout::Layout;
use corral_measure::messages::value_name;
use corral_measure::statistics::once;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Failure {
    /// Index into the report's cells.
    pub cell: usize,
    /// The scenario in which it failed, as in a [`Table`].
    #[serde(default)]
    pub nodes: usize,
    /// See `nodes`.
    #[serde(default)]
    pub noise: String,
    pub why: String,
}

impl Failure {
    pub(crate) fn new(cell: usize, scenario: Scenario, why: String) -> Failure {
        Failure { cell, nodes: scenario.nodes, noise: scenario.noise.to_string(), why }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Parameters {
    /// Number of complete rounds.
    pub rounds: usize,
    pub duration_s: f64,
    /// The limit up to which a load with too few writes was extended; `None` if the duration was fixed.
    pub max_duration_s: Option<f64>,
    pub warmup_s: f64,
    /// `None` for `set`, which is also what reports without this field measured.
    pub workload: Option<String>,
    pub tree: Layout,
    pub value_size: usize,
    /// False in the reports of versions whose values repeated across nodes.
    pub incompressible_values: bool,
    pub seed: u64,
    pub rank_by: Criterion,
    pub objective: Option<Objective>,
}

impl Parameters {
    /// The duration of a load in one round, such as `0.4 to 6 s`.
    pub(crate) fn duration_in_words(&self) -> String {
        let max = self.max_duration_s.map_or(String::new(), |max| format!(" to {}", short(max)));
        format!("{}{max} s", short(self.duration_s))
    }

    /// Describes the measured writes, such as `setData of 100 bytes on a flat tree`.
    pub(crate) fn writes_in_words(&self) -> String {
        let writes = match self.workload.as_deref() {
            None => "setData of".to_owned(),
            Some("multi") => "multis with values of".to_owned(),
            Some(mix) => format!("the multis of the {mix} mix, with values of"),
        };
        format!("{writes} {} bytes on a {} tree", self.value_size, value_name(self.tree))
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct DisksReport {
    /// Always `disks`.
    pub benchmark: String,
    /// Version of this layout ([`crate::cli::output::SCHEMA`]).
    pub schema: u64,
    /// The command that repeats the run.
    pub command: String,
    /// Conditions that make the metrics misleading.
    #[serde(flatten)]
    pub warnings: Warnings,
    pub cells: Vec<CellReport>,
    /// The comparisons, one for each scenario and load.
    pub tables: Vec<Table>,
    /// How each cell did over time, with `--steady`.
    #[serde(default, rename = "courses")]
    pub time_series: Vec<TimeSeries>,
    /// The configuration to use; `None` if no durable Corral server was measured, or for the reason in `why_no_advice`.
    pub advice: Option<Advice>,
    pub why_no_advice: Option<String>,
    /// The disks of the logs by their speed, if there are several.
    #[serde(default)]
    pub floors: Vec<DiskFloor>,
    pub failures: Vec<Failure>,
    /// Why modes that this host does not offer were left out of `cells`.
    #[serde(default)]
    pub skipped: Vec<String>,
    /// The measurements that failed once, and succeeded on a new server.
    #[serde(default)]
    pub retries: Vec<Failure>,
    #[serde(rename = "places")]
    pub dir_reports: Vec<DirReport>,
    /// The machine and the build. With `--ensemble`, it is the machine of the load generator.
    pub environment: Machine,
    /// The hosts of `--ensemble`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostReport>,
    /// Load of the machine before the run: the kernel's average over one minute.
    pub load_average: String,
    /// Utilization of the CPUs just before the run.
    pub cpu_busy_percent: Option<f64>,
    /// The highest utilization before the run and after each pass, when the benchmark itself is idle.
    pub cpu_busy_max_percent: Option<f64>,
    pub parameters: Parameters,
    /// Number of measurements, and of those before which another program kept the disks busy.
    #[serde(default)]
    pub measurements: usize,
    /// See `measurements`.
    #[serde(default)]
    pub disturbed: usize,
    /// With an objective: the number of measurements that began before the server had purged a snapshot.
    #[serde(default)]
    pub aging_timeouts: usize,
    #[serde(default)]
    pub interrupted: bool,
    /// The cause of that: a signal, a lost host, or a volume that ran low on space.
    pub why_interrupted: Option<String>,
}

impl DisksReport {
    /// The recommended Corral cell and the ZooKeeper cell to compare it with: the fastest one in the same directories,
    /// if there is one.
    pub(crate) fn corral_and_zookeeper(&self) -> Option<(usize, usize)> {
        let corral = self.advice.as_ref()?.cell;
        let rows = self.tables.iter().flat_map(|table| table.durable(&self.cells));
        let peers = rows.map(|row| row.cell).filter(|cell| self.cells[*cell].zookeeper_settings().is_some());
        let peers = peers.filter(|cell| self.why_unreliable(*cell).is_none());

        let ours = &self.cells[corral];
        let distance = |cell: &usize| {
            let theirs = &self.cells[*cell];
            (!theirs.shares_log(ours), theirs.data_dir != ours.data_dir)
        };
        Some((corral, peers.min_by_key(distance)?))
    }

    /// The I/O mode of the rows that are only called Corral, beside ZooKeeper.
    pub(crate) fn corral_modes(&self) -> Option<String> {
        let has_zookeeper = self.cells.iter().any(|cell| cell.zookeeper_settings().is_some());
        let corrals = || self.cells.iter().filter(|cell| cell.is_corral);
        let [mode] = once(corrals().map(|cell| &cell.mode))[..] else { return None };
        let picked = once(corrals().filter_map(|cell| cell.picked.as_deref())).join(", ");
        let picked = if picked.is_empty() { picked } else { format!(" ({picked})") };
        has_zookeeper.then(|| format!("Corral runs with {mode}{picked}"))
    }

    pub(crate) fn names(&self) -> Names<'_> {
        Names { cells: &self.cells, dir_reports: &self.dir_reports }
    }

    /// The mode of a cell if it needs no setting, although others were measured in the same directory.
    pub(crate) fn sufficient_default(&self, cell: usize) -> Option<&str> {
        let own = &self.cells[cell];
        let has_others =
            self.cells.iter().any(|other| other.is_corral && other.shares_log(own) && other.mode != own.mode);
        // Behind a space, the name has other settings.
        (own.is_default && has_others && !own.mode.contains(' ')).then_some(own.mode.as_str())
    }

    /// The name of a cell outside of tables.
    pub(crate) fn full_name(&self, cell: usize) -> String {
        self.names().full(cell)
    }

    /// Checks a report from a file: every index must belong to a cell. The error continues a sentence that begins with
    /// the name of the file.
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut indices = Vec::new();
        for table in &self.tables {
            indices.extend(table.rows.iter().map(|row| row.cell));
            indices.extend(table.winner);
            indices.extend(table.best_tail);
            for cells in [&table.as_good, &table.longer_tail, &table.lower_p99_9, &table.tail_as_good] {
                indices.extend_from_slice(cells);
            }
        }
        indices.extend(self.failures.iter().chain(&self.retries).map(|failure| failure.cell));
        indices.extend(self.advice.iter().map(|advice| advice.cell));
        indices.extend(self.time_series.iter().map(|series| series.cell));
        indices.extend(self.hosts.iter().flat_map(|host| &host.members).map(|member| member.cell));

        match indices.into_iter().find(|index| *index >= self.cells.len()) {
            Some(index) => Err(format!("is not a complete report: it has no configuration {index}")),
            None => Ok(()),
        }
    }

    /// True if at least one cell was measured.
    pub(crate) fn has_metrics(&self) -> bool {
        self.tables.iter().any(|table| !table.rows.is_empty())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::metrics::Row;
    use super::super::metrics::tests::series;
    use super::super::noise::Noise;
    use super::super::plan::{Cell, Server};
    use super::*;
    use crate::host::storage::Storage;

    pub(crate) fn cell(io: &str, sync: &str) -> Cell {
        let settings = [("log.io", io), ("log.sync", sync)];
        Cell {
            server: Server::Corral,
            configuration: None,
            log_dir: "/log".into(),
            data_dir: "/data".into(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        }
    }

    /// A report with a fast cell that is not durable, a winner, an equal, a slower one, and one that failed.
    pub(crate) fn report() -> DisksReport {
        let cells =
            [("pwrite", "none"), ("uring-direct", "dsync"), ("pwrite", "dsync"), ("pwrite", "fsync"), ("a", "b")];
        let mut cells: Vec<CellReport> = cells.iter().map(|(io, sync)| CellReport::new(&cell(io, sync))).collect();
        cells[0].why_not_durable = Some("log.sync=none".to_owned());
        let rounds = |p50: f64| series(&[p50, p50 + 3.0, p50 + 1.0, p50 + 2.0, p50, p50, p50, p50 + 1.0], 500);
        let mut equal = [120.0; 8];
        equal[3] = 130.0;
        equal[5] = 110.0;
        let results = [rounds(40.0), rounds(119.0), series(&equal, 500), rounds(150.0)];
        let results: Vec<_> = results.iter().enumerate().collect();
        let scenario = Scenario { nodes: 0, noise: Noise::None };
        let load = "1x1".parse().unwrap();
        let mut table = Table::new(scenario, load, &results, &cells, &[]);
        table.rank(&cells, Criterion::P99, 1);
        DisksReport {
            benchmark: "disks".into(),
            schema: crate::cli::output::SCHEMA,
            command: "corral-bench disks --seed 17".into(),
            tables: vec![table],
            cells,
            failures: vec![Failure::new(4, scenario, "no such luck".into())],

            environment: Machine::inspect(),
            load_average: "0.10".into(),
            cpu_busy_percent: Some(2.0),
            parameters: Parameters {
                rounds: 8,
                duration_s: 1.0,
                warmup_s: 0.5,
                value_size: 100,
                incompressible_values: true,
                seed: 17,
                ..Parameters::default()
            },
            measurements: 40,
            ..DisksReport::default()
        }
    }

    #[test]
    fn the_winner_is_durable_and_equals_are_named() {
        let report = report();
        let table = &report.tables[0];
        assert_eq!((table.winner, table.as_good.as_slice()), (Some(1), &[2][..]));
        assert_eq!(table.rows.iter().map(|row| row.cell).collect::<Vec<_>>(), [0, 1, 2, 3]);
        assert!(table.rows[3].to_winner.unwrap().is_slower());
        assert_eq!((&*table.load, table.nodes, table.best_tail), ("1x1", 0, Some(1)));

        let Row { metrics, rounds, to_winner, .. } = &table.rows[1];
        assert!(to_winner.unwrap().interval.is_some());
        assert!(metrics.p99_interval_us.is_some());
        assert!(metrics.p99_stalls.is_some());
        assert_eq!((metrics.p99_9_us, rounds.p99_us[0], rounds.p50_us.len()), (None, None, 8));
    }

    #[test]
    fn a_saved_report_is_read_as_it_was() {
        let mut report = report();
        report.dir_reports = vec![DirReport::new(".".as_ref(), Storage::inspect(".".as_ref()))];
        let json = serde_json::to_value(report).unwrap();
        let read: DisksReport = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), json);
    }
}
