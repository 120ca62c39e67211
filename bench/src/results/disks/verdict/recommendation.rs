//! The first sentence of a comparison, and the names of the devices that were measured.

use crate::numbers::{listed, time};
use crate::results::disks::DisksReport;
use crate::results::disks::plan::once;
use crate::results::disks::ranking::Standing;
use crate::results::probe::program::{HARD_DISK_MAX_US, SSD_MAX_US, TAIL_CAVEAT, disk_class};
use std::path::Path;

/// The p99 that etcd recommends for a disk.
const TAIL_MAX_US: f64 = 10_000.0;

/// Which directories to use, without a full stop. `None` if there is no advice, or there was nothing to choose from.
pub(crate) fn sentence(report: &DisksReport) -> Option<String> {
    let advice = report.advice.as_ref()?;
    let cell = &report.cells[advice.cell];
    let candidates = || report.cells.iter().filter(|other| other.is_corral);
    if candidates().all(|other| other.shares_dirs(cell)) {
        return None;
    }

    let log_dir = cell.log_dirs.first()?;
    if let Some(tie) = tie(report, advice.cell) {
        return Some(tie);
    }

    let mut text = format!("Use {}", with_device(report, log_dir));
    if *log_dir != cell.data_dir {
        text += &format!(" for the log and {} for snapshots", with_device(report, &cell.data_dir));
    } else if candidates().any(|other| !other.log_dirs.contains(&other.data_dir)) {
        text += " for both the log and snapshots";
    }

    let is_elsewhere = |lines: &Vec<String>| directory_lines(lines) != directory_lines(&advice.zoo_cfg);
    if report.has_too_few_rounds() && report.time_series.is_empty() || report.cpu_contention().is_some() {
        text += ", as a preliminary result";
    } else if advice.alternatives.iter().any(is_elsewhere) {
        text += ", although it has no clear lead";
    }
    Some(text)
}

/// The headline for a tie, in which no load shows that a cell with another log directory is worse than the `advised`
/// one.
fn tie(report: &DisksReport, advised: usize) -> Option<String> {
    let cells = &report.cells;
    let standings = |cell: usize| report.tables.iter().map(move |table| table.standing(cell, cells));
    let rivals: Vec<usize> = (0..cells.len())
        .filter(|other| cells[*other].is_corral && cells[*other].log_dirs != cells[advised].log_dirs)
        .filter(|other| {
            standings(*other).all(|it| matches!(it, Standing::Best | Standing::AsGood | Standing::Undecided))
        })
        .collect();
    if rivals.is_empty() {
        return None;
    }

    let tied = || [advised].into_iter().chain(rivals.iter().copied());
    let dirs = once(tied().filter_map(|cell| cells[cell].log_dirs.first()));
    let is_shown = |dir| {
        let mut own = tied().filter(|cell| cells[*cell].log_dirs.first() == Some(dir));
        own.any(|cell| standings(cell).all(|it| matches!(it, Standing::Best | Standing::AsGood)))
    };

    let names = listed(&dirs.iter().map(|dir| with_device(report, dir)).collect::<Vec<_>>());
    Some(if dirs.iter().copied().all(is_shown) && report.cpu_contention().is_none() {
        format!("No clear winner: {names} are about as good")
    } else {
        format!("No clear winner: the result between {names} is undecided, and needs more --rounds on an idle machine")
    })
}

/// Whether the disk of `cell` suffices, by the classes of `probe`. `None` without its floor.
pub(super) fn fitness(report: &DisksReport, cell: usize) -> Option<String> {
    let dir = report.cells[cell].log_dirs.first()?;
    let floor = report.dir_reports.iter().find(|dir_report| dir_report.dir == *dir)?.floor.as_ref()?;
    // With many writes in flight, the latency is mostly queueing.
    let light_loads =
        report.tables.iter().filter(|table| matches!(table.closed(), Some((..=16, 1))) && !table.is_noisy());
    let tails_us = light_loads.filter_map(|table| {
        let metrics = &table.row(cell)?.metrics;
        Some(metrics.corrected_p99_us? - metrics.machine_pauses.tail_us)
    });

    let mean_us = floor.mean_us.unwrap_or(floor.p50_us);
    let class = disk_class(mean_us);
    let verdict = match tails_us.reduce(f64::max) {
        Some(..TAIL_MAX_US) if mean_us < SSD_MAX_US => {
            format!("is fast enough for a coordination service: it is {class}")
        }
        // Contention makes a disk look slower than it is.
        _ if report.cpu_contention().is_some() => "cannot be judged while the CPUs are busy".to_owned(),
        _ if mean_us >= HARD_DISK_MAX_US => format!("is too slow for a coordination service: it is {class}"),
        _ if mean_us >= SSD_MAX_US => format!("suits only a lightly used coordination service: it is {class}"),
        Some(_) => {
            let limit = time(TAIL_MAX_US);
            format!("stalls too long for a busy coordination service: its tail latency exceeds {limit}, {TAIL_CAVEAT}")
        }
        None => format!("is {class}, but judging its tail latency needs more writes with --load 1x1"),
    };
    Some(format!("This disk ({}) {verdict}", device(report, dir)?))
}

fn directory_lines(zoo_cfg: &[String]) -> Vec<&String> {
    zoo_cfg.iter().filter(|line| line.starts_with("dataDir=") || line.starts_with("dataLogDir=")).collect()
}

/// All devices of the run, such as `/dev/sda1 and /dev/sdb1`, or the hosts of its ensemble. `None` if unknown.
pub(crate) fn devices(report: &DisksReport) -> Option<String> {
    let names = once(report.dir_reports.iter().filter_map(|dir_report| device(report, &dir_report.dir)));
    (!names.is_empty()).then(|| listed(&names))
}

fn with_device(report: &DisksReport, dir: &Path) -> String {
    match device(report, dir) {
        Some(device) => format!("{} (on {device})", dir.display()),
        None => dir.display().to_string(),
    }
}

fn device(report: &DisksReport, dir: &Path) -> Option<String> {
    if !report.hosts.is_empty() {
        let hosts: Vec<String> = report.hosts.iter().map(|host| host.name.clone()).collect();
        return Some(listed(&hosts));
    }

    let dir_report = report.dir_reports.iter().find(|dir_report| dir_report.dir == dir)?;
    Some(dir_report.file_system.as_ref()?.device.clone())
}
