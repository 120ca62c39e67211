//! Finds the conditions that make the metrics of a comparison misleading.
//!
//! **Not here**: what speaks against one cell ([`super::decision`]).

use super::directory::{DirReport, Place};
use super::hosts::{HostReport, slow_disks};
use super::metrics::{CellMetrics, Row};
use super::report::{DisksReport, Failure};
use crate::host::{Machine, cpu_usage, zfs};
use crate::numbers::counted;
use crate::results::load::Kind;
use crate::results::probe::floors;
use crate::results::warnings::{Concern, Warnings};
use corral_measure::statistics::once;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// What the load generator can say about a measurement. The target rate is checked per cell.
const WARNINGS: [(Kind, &str); 8] = [
    (Kind::Quota, "a cgroup quota throttled the run"),
    (Kind::GeneratorBusy, "the load generator was the bottleneck, so the servers may be faster"),
    (Kind::GeneratorLate, "the load generator sent writes late, and the delay is included in their latencies"),
    (Kind::SharedCores, "the servers and the load generator competed for CPUs, so the servers may be faster"),
    (Kind::SharedDisk, "other programs used a log disk, so it may be faster"),
    (Kind::Outage, "no reply arrived for more than a second"),
    (Kind::ErrorRate, "more than 1 % of the writes failed"),
    (Kind::Errors, "more writes failed than succeeded"),
];

impl DisksReport {
    /// Replaces the warnings by those that follow from the rest of the report.
    pub(crate) fn with_warnings(mut self) -> DisksReport {
        let mut warnings = Warnings::default();
        warnings.add(Concern::Member, slow_disks(&self.hosts));
        warnings.add(Concern::SkippedMode, self.skipped.clone());
        if self.environment.build_profile == "debug" {
            let text = "this is a debug build, so its results are meaningless: use cargo build --release";
            warnings.add(Concern::DebugBuild, [text.to_owned()]);
        }

        warnings.add(Concern::Contention, self.cpu_contention().into_iter().chain(self.disk_contention()));
        warnings.add(Concern::Rounds, self.missing_rounds());

        warnings.add(Concern::Setup, self.shared_disks());
        let machines = self.hosts.iter().map(|host| &host.environment).chain([&self.environment]);
        warnings.add(Concern::Setup, machines.flat_map(Machine::disk_contention));
        let file_systems = self.dir_reports.iter().filter_map(|report| report.file_system.as_ref());
        warnings.add(Concern::Setup, file_systems.filter_map(zfs::warning));

        for Failure { cell, why, .. } in &self.retries {
            let text = format!("a measurement of {} failed and was repeated: {why}", self.full_name(*cell));
            warnings.add(Concern::Failure, [text]);
        }
        for dir_report in &self.dir_reports {
            warnings.add(Concern::Failure, self.floor_failures(dir_report.place()));
        }
        self.add_doubts(&mut warnings);

        self.warnings = warnings;
        self
    }

    /// True if such a warning does not affect the choice between the measured disks.
    pub(crate) fn is_minor(&self, concern: Concern) -> bool {
        match concern {
            Concern::SkippedMode => true,
            Concern::SharedCores => self.cells.iter().all(|cell| cell.is_corral),
            _ => false,
        }
    }

    /// A warning if other programs kept the CPUs busy. Older reports have only the utilization at the start.
    pub(crate) fn cpu_contention(&self) -> Option<String> {
        cpu_usage::warning(self.cpu_busy_max_percent.or(self.cpu_busy_percent))
    }

    fn disk_contention(&self) -> Option<String> {
        (self.disturbed * 10 > self.measurements).then(|| {
            format!(
                "another program used the disks before {} of {} measurements: repeat the run when the machine is \
                 idle, or use more --rounds",
                self.disturbed, self.measurements
            )
        })
    }

    fn missing_rounds(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.interrupted {
            let cause = self.why_interrupted.as_ref().map_or(String::new(), |why| format!(" ({why})"));
            lines.push(format!("interrupted: some rounds are missing{cause}"));
        }
        if self.aging_timeouts > 0 {
            lines.push(format!(
                "in {}, the warm-up ended before the server had purged a snapshot, so a long-running server may be \
                 slower: increase --duration",
                counted(self.aging_timeouts, "measurement", "measurements")
            ));
        }
        if self.has_too_few_rounds() && self.time_series.is_empty() {
            lines.push("too few rounds to detect significant differences: use more --rounds".to_owned());
        }
        lines
    }

    /// One line for each kind of doubt about more than a tenth of the measurements under some loads, and for each load
    /// whose rate some cells did not reach.
    fn add_doubts(&self, warnings: &mut Warnings) {
        let rounds = |row: &Row| row.rounds.p50_us.len() as u64;
        let count = |row: &Row, kind| row.metrics.problems.get(&kind).copied().unwrap_or(0);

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
                let concern = match kind {
                    Kind::SharedCores => Concern::SharedCores,
                    Kind::SharedDisk => Concern::Contention,
                    _ => Concern::Limit,
                };
                warnings.add(concern, [format!("{what} ({doubtful} of {all} measurements with {loads})")]);
            }
        }

        for table in &self.tables {
            let has_missed = |row: &&Row| count(row, Kind::MissedRate) * 2 > rounds(row);
            let missed: Vec<String> =
                table.rows.iter().filter(has_missed).map(|row| self.full_name(row.cell)).collect();
            if !missed.is_empty() {
                warnings.add(Concern::Limit, [format!("{} was not reached by {}", table.title(), missed.join("; "))]);
            }

            // Failed writes are not in the latencies, so a cell could win with them.
            for row in table.rows.iter().filter(|row| row.metrics.errors > 0) {
                let CellMetrics { errors, writes, .. } = row.metrics;
                let load = table.title();
                let name = self.full_name(row.cell);
                let text = format!("with {load}, {errors} writes to {name} failed, and {writes} succeeded");
                warnings.add(Concern::Failure, [text]);
            }
        }
    }

    /// One line for each machine on which the floor of `dir` could not be measured.
    pub(crate) fn floor_failures(&self, dir: Place<'_>) -> Vec<String> {
        let failure = |dir_reports: &[DirReport]| {
            Some(format!("the floor could not be measured: {}", dir.among(dir_reports)?.why_no_floor.as_ref()?))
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
            let dir_report = Place { configuration: None, dir }.among(dir_reports)?;
            dir_report.why_volatile.is_none().then(|| dir_report.disk_names())
        };

        // A log and its snapshots, or the members of an ensemble, may share a disk. So may named configurations.
        let single = || self.cells.iter().filter(|cell| cell.log_dirs.len() == 1 && cell.name.is_none());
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
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::report;
    use super::super::steady::TimeSeries;
    use super::super::verdict::tests::mounted;
    use super::*;
    use crate::host::storage::Storage;

    #[test]
    fn doubts_about_the_load_generator_are_warnings() {
        let mut report = report();
        let doubts = |report: &DisksReport| {
            let mut warnings = Warnings::default();
            report.add_doubts(&mut warnings);
            warnings.texts().to_vec()
        };
        assert_eq!(doubts(&report), [""; 0]);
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
        assert_eq!(doubts(&report), expected);
    }

    #[test]
    fn busy_cpus_are_a_warning_and_a_high_load_average_is_not() {
        let warns = |load_average: &str, percent| {
            let report = DisksReport { load_average: load_average.into(), cpu_busy_percent: Some(percent), ..report() };
            report.with_warnings().warnings.has(Concern::Contention)
        };
        assert_eq!([warns("9999", 3.0), warns("0.01", 98.0)], [false, true]);
    }

    #[test]
    fn directories_on_the_same_disk_are_named() {
        let dir_report = |dir: &str, device| DirReport {
            file_system: mounted("ext4", device, ""),
            ..DirReport::new(dir.as_ref(), Storage::default())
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
    fn only_durable_cells_need_more_rounds() {
        let mut report = report();
        for row in &mut report.tables[0].rows {
            row.to_winner.as_mut().unwrap().interval = None;
        }
        let warns = |report: &DisksReport| report.clone().with_warnings().warnings.has(Concern::Rounds);
        assert!(warns(&report));
        let steady = DisksReport { time_series: vec![TimeSeries::default()], ..report.clone() };
        let warnings = steady.with_warnings().warnings.texts().concat();
        assert!(!warnings.contains("use more"), "it refuses --rounds: {warnings}");
        report.tables[0].rows.truncate(2);
        assert!(!warns(&report), "the first one is not durable, and the second one has won");
    }
}
