//! The result of a comparison, and the warnings about it. Its JSON and all its presentations come from one
//! [`DisksReport`], which is also what a saved file is read into.
//!
//! **Invariants**: scripts rely on the names in the JSON. Every cell is in `cells`. A cell that failed is in
//! `failures`, and keeps its completed rounds. A field that released versions did not write has a default, so that
//! their reports open.
//!
//! **Not here**: measuring; comparing the cells ([`super::ranking`]).

use super::advice::Advice;
use super::directory::DirReport;
use super::hosts::{HostReport, slow_disks};
use super::metrics::{CellMetrics, Row};
use super::names::Names;
use super::plan::{Criterion, Scenario, once};
use super::ranking::{CellReport, Table};
use super::sampling::WRITES_PER_ROUND;
use super::steady::TimeSeries;
use crate::host::{Machine, cpu_usage, zfs};
use crate::numbers::short;
use crate::results::load::Kind;
use crate::results::probe::floors::{self, DiskFloor};
use corral_measure::load::stalls::length_needed;
use corral_measure::load::workload::layout::Layout;
use corral_measure::messages::value_name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A cell that could not be measured.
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
    /// The reason.
    pub why: String,
}

impl Failure {
    /// Says that this cell failed in this scenario.
    pub(crate) fn new(cell: usize, scenario: Scenario, why: String) -> Failure {
        Failure { cell, nodes: scenario.nodes, noise: value_name(scenario.noise), why }
    }
}

/// The options of the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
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

/// The result of a comparison.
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
    pub warnings: Vec<String>,
    /// All cells.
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
    /// The cells that could not be measured, and why.
    pub failures: Vec<Failure>,
    /// Why modes that this host does not offer were left out of `cells`.
    #[serde(default)]
    pub skipped: Vec<String>,
    /// The measurements that failed once, and succeeded on a new server.
    #[serde(default)]
    pub retries: Vec<Failure>,
    /// The directories, with the floor of each.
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
    /// The options of the run.
    pub parameters: Parameters,
    /// Number of measurements, and of those before which another program kept the disks busy.
    #[serde(default)]
    pub measurements: usize,
    /// See `measurements`.
    #[serde(default)]
    pub disturbed: usize,
    /// True if the run ended early.
    #[serde(default)]
    pub interrupted: bool,
    /// The cause of that: a signal, a lost host, or a volume that ran low on space.
    pub why_interrupted: Option<String>,
}

/// Rather than more rounds than this, a run should have longer loads.
const ROUNDS_MANY: f64 = 100.0;
/// After so many seconds at full load, a server on a fast disk reuses its segments instead of filling new ones with
/// zeros.
const REUSE_AFTER_S: f64 = 3.0;
/// Writes of a cell that a p99 needs, with ten above it.
const WRITES_MIN: f64 = 1_000.0;
/// The same for a p99.9.
const WRITES_FOR_P99_9: f64 = 10_000.0;
/// A suggested duration allows for rounds that are slower than the median.
const MARGIN: f64 = 1.2;

const SHARED_CORES: &str = "the servers and the load generator competed for CPUs, so the servers may be faster";

/// What the load generator can say about a measurement. The target rate is checked per cell.
const WARNINGS: [(Kind, &str); 7] = [
    (Kind::Quota, "a cgroup quota throttled the run"),
    (Kind::GeneratorBusy, "the load generator was the bottleneck, so the servers may be faster"),
    (Kind::GeneratorLate, "the load generator sent writes late, and the delay is included in their latencies"),
    (Kind::SharedCores, SHARED_CORES),
    (Kind::Outage, "no reply arrived for more than a second"),
    (Kind::ErrorRate, "more than 1 % of the writes failed"),
    (Kind::Errors, "more writes failed than succeeded"),
];

impl DisksReport {
    /// One line for each kind of doubt about more than a tenth of the measurements under some loads, and for each load
    /// whose rate some cells did not reach.
    fn validity_warnings(&self) -> Vec<String> {
        let rounds = |row: &Row| row.rounds.p50_us.len() as u64;
        let count = |row: &Row, kind| row.metrics.problems.get(&kind).copied().unwrap_or(0);

        let mut lines = Vec::new();
        for (kind, what) in WARNINGS {
            let mut loads = Vec::new();
            let mut doubtful = 0;
            let mut all = 0;
            for table in &self.tables {
                let doubtful_in_table: u64 = table.rows.iter().map(|row| count(row, kind)).sum();
                let all_in_table: u64 = table.rows.iter().map(rounds).sum();
                if doubtful_in_table * 10 > all_in_table {
                    loads.push(table.title());
                    doubtful += doubtful_in_table;
                    all += all_in_table;
                }
            }

            if !loads.is_empty() {
                let loads = once(loads).join(", ");
                lines.push(format!("{what} ({doubtful} of {all} measurements with {loads})"));
            }
        }

        for table in &self.tables {
            let has_missed = |row: &&Row| count(row, Kind::MissedRate) * 2 > rounds(row);
            let missed: Vec<String> =
                table.rows.iter().filter(has_missed).map(|row| self.full_name(row.cell)).collect();
            if !missed.is_empty() {
                lines.push(format!("{} was not reached by {}", table.title(), missed.join("; ")));
            }

            // Failed writes are not in the latencies, so a cell could win with them.
            for row in table.rows.iter().filter(|row| row.metrics.errors > 0) {
                let CellMetrics { errors, writes, .. } = row.metrics;
                let load = table.title();
                let name = self.full_name(row.cell);
                lines.push(format!("with {load}, {errors} writes to {name} failed, and {writes} succeeded"));
            }
        }
        lines
    }

    /// True for a warning that does not affect the choice between the measured disks.
    pub(crate) fn is_minor(&self, warning: &String) -> bool {
        self.skipped.contains(warning)
            || warning.starts_with(SHARED_CORES) && self.cells.iter().all(|cell| cell.is_corral)
    }

    /// What to know about the highest throughput, if the loads began too early for that of a server that runs for long.
    pub(crate) fn new_servers(&self) -> Option<&'static str> {
        let Parameters { warmup_s, duration_s, .. } = self.parameters;
        let is_early = warmup_s + duration_s / 2.0 < REUSE_AFTER_S;
        (is_early && self.tables.iter().any(Table::compares_throughput)).then_some(
            "a new server has no old log segments to reuse, so it is slower at full load; --warmup 3s \
             excludes this phase",
        )
    }

    /// The option with which every cell has a p99, and all percentiles rest on enough stalls. `None` if that is so
    /// already.
    pub(crate) fn longer_run(&self) -> Option<String> {
        let factor = |Row { metrics, .. }: &Row| {
            let stalls = [metrics.p99_stalls, metrics.p99_9_stalls].into_iter().flatten();
            let stalls = stalls.map(|stalls| length_needed(1.0, stalls));
            let writes = metrics.p99_us.is_none().then(|| (WRITES_MIN / metrics.writes as f64).max(2.0));
            stalls.chain(writes).fold(1.0, f64::max)
        };

        let Parameters { rounds, duration_s, .. } = self.parameters;
        // The loads of a slow cell were extended.
        let seconds =
            |Row { metrics, .. }: &Row| duration_s.max(metrics.writes as f64 / metrics.ops_per_s / rounds as f64);
        let rows = || self.tables.iter().flat_map(|table| &table.rows);
        let duration_s = rows().map(|row| seconds(row) * factor(row)).fold(0.0, f64::max);

        let factor = rows().map(factor).fold(1.0, f64::max);
        let needed = (rounds as f64 * factor).ceil();
        if factor <= 1.0 {
            None
        } else if needed <= ROUNDS_MANY {
            Some(format!("--rounds {needed}"))
        } else {
            Some(format!("--duration {}s", duration_s.ceil()))
        }
    }

    /// The options with which every cell has enough writes for a p99.9. `None` if that is so already, and for a steady
    /// run.
    pub(crate) fn options_for_p99_9(&self) -> Option<String> {
        let rows = self.tables.iter().flat_map(|table| &table.rows);
        let rate =
            rows.filter(|row| row.metrics.p99_9_us.is_none()).map(|row| row.metrics.ops_per_s).reduce(f64::min)?;
        if !self.time_series.is_empty() || self.interrupted || rate <= 0.0 {
            return None;
        }

        let Parameters { rounds, duration_s, max_duration_s, .. } = self.parameters;
        let rounds_needed = (WRITES_FOR_P99_9 / WRITES_PER_ROUND as f64) as usize;
        let seconds = WRITES_PER_ROUND as f64 / rate * MARGIN;

        let mut options = Vec::new();
        if rounds < rounds_needed {
            options.push(format!("--rounds {rounds_needed}"));
        }
        if seconds > max_duration_s.unwrap_or(duration_s) {
            options.push(format!("--max-duration {}s", seconds.ceil()));
        }
        if options.is_empty() { None } else { Some(options.join(" ")) }
    }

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
            (theirs.log_dirs != ours.log_dirs, theirs.data_dir != ours.data_dir)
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

    /// Returns true if some table has no intervals, so that nothing in it is significant.
    pub(crate) fn has_too_few_rounds(&self) -> bool {
        let may_win = |row: &&Row| self.cells[row.cell].why_excluded.is_none();
        let is_unsure = |row: &Row| row.to_winner.is_some_and(|ratio| ratio.interval.is_none());
        self.tables.iter().any(|table| {
            let durable = || table.durable(&self.cells).filter(may_win);
            durable().count() > 1 && durable().any(is_unsure)
        })
    }

    /// A warning if other programs kept the CPUs busy. Older reports have only the utilization at the start.
    pub(crate) fn cpu_contention(&self) -> Option<String> {
        cpu_usage::warning(self.cpu_busy_max_percent.or(self.cpu_busy_percent))
    }

    /// Finds the conditions that make the metrics misleading.
    pub(crate) fn with_warnings(mut self) -> DisksReport {
        let mut warnings = slow_disks(&self.hosts);
        warnings.extend_from_slice(&self.skipped);
        if self.environment.build_profile == "debug" {
            warnings.push("this is a debug build, so its results are meaningless: use cargo build --release".into());
        }

        warnings.extend(self.cpu_contention());
        if self.disturbed * 10 > self.measurements {
            warnings.push(format!(
                "another program used the disks before {} of {} measurements: repeat the run when the machine is \
                 idle, or use more --rounds",
                self.disturbed, self.measurements
            ));
        }

        if self.interrupted {
            let cause = self.why_interrupted.as_ref().map_or(String::new(), |why| format!(" ({why})"));
            warnings.push(format!("interrupted: some rounds are missing{cause}"));
        }
        if self.has_too_few_rounds() && self.time_series.is_empty() {
            warnings.push("too few rounds to detect significant differences: use more --rounds".to_owned());
        }

        warnings.extend(self.shared_disks());
        warnings.extend(self.dir_reports.iter().filter_map(|report| zfs::warning(report.file_system.as_ref()?)));
        for Failure { cell, why, .. } in &self.retries {
            warnings.push(format!("a measurement of {} failed and was repeated: {why}", self.full_name(*cell)));
        }
        for dir_report in &self.dir_reports {
            warnings.extend(self.floor_failures(&dir_report.dir));
        }
        warnings.extend(self.validity_warnings());

        self.warnings = warnings;
        self
    }

    /// One line for each machine on which the floor of `dir` could not be measured.
    pub(crate) fn floor_failures(&self, dir: &Path) -> Vec<String> {
        let failure = |dir_reports: &[DirReport]| {
            let dir_report = dir_reports.iter().find(|dir_report| dir_report.dir == dir)?;
            Some(format!("the floor could not be measured: {}", dir_report.why_no_floor.as_ref()?))
        };
        if self.hosts.is_empty() {
            return Vec::from_iter(failure(&self.dir_reports));
        }

        let of_host = |host: &HostReport| Some(format!("host {}: {}", host.name, failure(&host.dir_reports)?));
        self.hosts.iter().filter_map(of_host).collect()
    }

    /// One line for each disk that is compared with itself.
    fn shared_disks(&self) -> Vec<String> {
        let of_host = |host: &HostReport| -> Vec<String> {
            self.shared_among(&host.dir_reports).iter().map(|line| format!("host {}: {line}", host.name)).collect()
        };
        if self.hosts.is_empty() {
            self.shared_among(&self.dir_reports)
        } else {
            self.hosts.iter().flat_map(of_host).collect()
        }
    }

    /// The same for the directories of one machine.
    fn shared_among(&self, dir_reports: &[DirReport]) -> Vec<String> {
        let disks = |dir: &PathBuf| {
            let dir_report = dir_reports.iter().find(|dir_report| dir_report.dir == *dir)?;
            dir_report.why_volatile.is_none().then(|| dir_report.disk_names())
        };

        // A log and its snapshots, or the members of an ensemble, may share a disk.
        let single = || self.cells.iter().filter(|cell| cell.log_dirs.len() == 1);
        let roles = [
            single().map(|cell| &cell.log_dirs[0]).collect::<BTreeSet<_>>(),
            single().map(|cell| &cell.data_dir).collect::<BTreeSet<_>>(),
        ];

        let mut lines = BTreeSet::new();
        for dirs in &roles {
            lines.extend(floors::shared_disks(dirs.iter().filter_map(|dir| Some((dir.as_path(), disks(dir)?)))));
        }
        lines.into_iter().collect()
    }

    /// The names of its cells.
    pub(crate) fn names(&self) -> Names<'_> {
        Names::new(&self.cells, self.dir_reports.iter().map(|dir_report| dir_report.dir.as_path()))
    }

    /// The mode of a cell if it needs no setting, although others were measured in the same directory.
    pub(crate) fn sufficient_default(&self, cell: usize) -> Option<&str> {
        let own = &self.cells[cell];
        let has_others =
            self.cells.iter().any(|other| other.is_corral && other.log_dirs == own.log_dirs && other.mode != own.mode);
        // Behind a space, the name has other settings.
        (own.is_default && has_others && !own.mode.contains(' ')).then_some(own.mode.as_str())
    }

    /// The name of a cell outside of tables.
    pub(crate) fn full_name(&self, cell: usize) -> String {
        self.names().full(cell)
    }

    /// The name by which a cell is matched with that of another report.
    pub(crate) fn stable_name(&self, cell: usize) -> String {
        self.names().stable(cell)
    }

    /// Checks a report from a file: every index must belong to a cell.
    ///
    /// # Errors
    /// The end of a sentence that begins with the name of the file.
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
    use super::super::metrics::CellMetrics;
    use super::super::metrics::tests::series;
    use super::super::noise::Noise;
    use super::super::plan::{Cell, Server};
    use super::*;
    use crate::host::storage::Storage;
    use corral_engine::disk::filesystem::FileSystem;

    pub(crate) fn cell(io: &str, sync: &str) -> Cell {
        let settings = [("log.io", io), ("log.sync", sync)];
        Cell {
            server: Server::Corral,
            log_dir: "/log".into(),
            data_dir: "/data".into(),
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        }
    }

    /// A report with a fast cell that is not durable, a winner, an equal, a slower one, and one that failed.
    pub(crate) fn report() -> DisksReport {
        let cells =
            [("pwrite", "none"), ("uring-direct", "dsync"), ("pwrite", "dsync"), ("pwrite", "fsync"), ("a", "b")];
        let durable = |sync: &str| (sync == "none").then(|| "log.sync=none".to_owned());
        let cells: Vec<CellReport> =
            cells.iter().map(|(io, sync)| CellReport::new(&cell(io, sync), None, durable(sync))).collect();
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
    }

    #[test]
    fn doubts_about_the_load_generator_are_warnings() {
        let mut report = report();
        assert_eq!(report.validity_warnings(), [""; 0]);
        let rows = &mut report.tables[0].rows;
        rows[0].metrics.problems.insert(Kind::GeneratorBusy, 3);
        rows[1].metrics.problems.extend([(Kind::GeneratorBusy, 1), (Kind::SharedCores, 3), (Kind::MissedRate, 5)]);
        rows[2].metrics.problems.insert(Kind::MissedRate, 4);
        rows[3].metrics.errors = 400;
        let expected = [
            "the load generator was the bottleneck, so the servers may be faster (4 of 32 measurements with 1 client)",
            "1 client was not reached by uring-direct/dsync",
            "with 1 client, 400 writes to pwrite/fsync failed, and 4000 succeeded",
        ];
        assert_eq!(report.validity_warnings(), expected);
    }

    #[test]
    fn busy_cpus_are_a_warning_and_a_high_load_average_is_not() {
        let warns = |load_average: &str, percent| {
            let report = DisksReport { load_average: load_average.into(), cpu_busy_percent: Some(percent), ..report() };
            report.with_warnings().warnings.concat().contains("% of the available CPU time")
        };
        assert_eq!([warns("9999", 3.0), warns("0.01", 98.0)], [false, true]);
    }

    #[test]
    fn directories_on_the_same_disk_are_named() {
        let dir_report = |dir: &str, device: &str| {
            let kind = "ext4".to_owned();
            let options = String::new();
            let file_system = FileSystem { dir: dir.to_owned(), kind, device: device.to_owned(), options };
            let dir_report = DirReport::new(dir.as_ref(), Storage::default());
            DirReport { file_system: Some(file_system), why_volatile: None, ..dir_report }
        };
        let mut report = report();
        report.dir_reports =
            vec![dir_report("/a", "/dev/sda1"), dir_report("/b", "/dev/sdb1"), dir_report("/c", "/dev/sda1")];
        for (cell, dir) in report.cells.iter_mut().zip(["/a", "/b", "/c"]) {
            cell.log_dirs = vec![dir.into()];
            cell.data_dir = dir.into();
        }
        let expected =
            "the directories /a and /c are on the same disk, /dev/sda1: check that each disk to compare is mounted";
        assert_eq!(report.shared_disks(), [expected]);
        for cell in &mut report.cells {
            cell.log_dirs = vec!["/a".into()];
            cell.data_dir = "/c".into();
        }
        assert_eq!(report.shared_disks(), [""; 0], "a log and its snapshots are not compared");
    }

    #[test]
    fn a_percentile_of_few_stalls_needs_a_longer_run() {
        let mut report = report();
        let stalls = |metrics: &mut CellMetrics, p99, p99_9| {
            metrics.p99_stalls = p99;
            metrics.p99_9_stalls = p99_9;
        };
        for row in &mut report.tables[0].rows {
            stalls(&mut row.metrics, Some(50), None);
        }
        assert_eq!(report.longer_run(), None);
        stalls(&mut report.tables[0].rows[1].metrics, Some(50), Some(4));
        assert_eq!(report.longer_run().as_deref(), Some("--rounds 20"));
        report.parameters.rounds = 80;
        assert_eq!(report.longer_run().as_deref(), Some("--duration 3s"));
        let rows = &mut report.tables[0].rows;
        rows[1].metrics.p99_9_stalls = None;
        rows[0].metrics.p99_us = None;
        rows[0].metrics.writes = 800;
        assert_eq!(report.longer_run().as_deref(), Some("--duration 2s"));
    }

    #[test]
    fn a_missing_p99_9_names_the_options_that_yield_it() {
        let mut report = report();
        assert_eq!(report.options_for_p99_9().as_deref(), Some("--rounds 10"));
        report.parameters.rounds = 10;
        report.parameters.max_duration_s = Some(6.0);
        report.tables[0].rows[3].metrics.ops_per_s = 110.0;
        assert_eq!(report.options_for_p99_9().as_deref(), Some("--max-duration 11s"));
        for row in &mut report.tables[0].rows {
            row.metrics.p99_9_us = Some(1.0);
        }
        assert_eq!(report.options_for_p99_9(), None);
    }

    #[test]
    fn only_durable_cells_need_more_rounds() {
        let mut report = report();
        for row in &mut report.tables[0].rows {
            row.to_winner.as_mut().unwrap().interval = None;
        }
        let warns = |report: &DisksReport| {
            report.clone().with_warnings().warnings.iter().any(|warning| warning.contains("too few rounds"))
        };
        assert!(warns(&report));
        let mut steady = report.clone();
        let [noise, load, summary] = ["none", "10x1", ""].map(str::to_owned);
        let phases = vec![];
        let intervals = vec![];
        let longest_stalls = vec![];
        steady.time_series.push(TimeSeries {
            cell: 0,
            nodes: 0,
            noise,
            load,
            phases,
            summary,
            intervals,
            longest_stalls,
        });
        let warnings = steady.with_warnings().warnings.concat();
        assert!(!warnings.contains("use more"), "it refuses --rounds: {warnings}");
        report.tables[0].rows.truncate(2);
        assert!(!warns(&report), "the first one is not durable, and the second one has won");
    }

    #[test]
    fn a_saved_report_is_read_as_it_was() {
        let mut report = report();
        report.dir_reports = vec![DirReport::new(".".as_ref(), Storage::inspect(".".as_ref()))];
        let json = serde_json::to_value(report).unwrap();
        let read: DisksReport = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), json);
    }

    #[test]
    fn the_json_keeps_its_names() {
        let json = serde_json::to_value(report()).unwrap();
        let table = &json["tables"][0];
        assert_eq!((&json["benchmark"], &table["winner"]), (&"disks".into(), &1.into()));
        assert_eq!((&table["load"], &table["nodes"]), (&"1x1".into(), &0.into()));
        let row = &table["rows"][1];
        assert_eq!((&row["cell"], row["rounds"]["p50_us"].as_array().unwrap().len()), (&1.into(), 8));
        assert!(row["p50_us"].is_number());
        assert!(row["p99_9_us"].is_null());
        assert!(row["to_winner"]["interval"].is_array());
        assert_eq!(json["cells"][0]["why_not_durable"], "log.sync=none");
        assert!(row["p99_interval_us"].is_array(), "{row:#}");
        assert!(row["p99_stalls"].is_number(), "{row:#}");
        assert_eq!((&table["best_tail"], row["rounds"]["p99_us"][0].is_null()), (&1.into(), true));
        assert_eq!((&json["failures"][0]["cell"], &json["failures"][0]["why"]), (&4.into(), &"no such luck".into()));
    }
}
