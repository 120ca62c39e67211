//! The first sentence of a comparison of several disks, and the names of the devices that were measured.

use crate::commands::disks::DisksReport;
use crate::commands::disks::plan::once;
use corral_measure::numbers::listed;
use std::path::Path;

/// Which directories to use, without a full stop. `None` if there is no advice, or there was nothing to choose from.
pub(super) fn sentence(report: &DisksReport) -> Option<String> {
    let advice = report.advice.as_ref()?;
    let cell = &report.cells[advice.cell];
    let candidates = || report.cells.iter().filter(|other| other.is_corral);
    if candidates().all(|other| other.shares_dirs(cell)) {
        return None;
    }

    let log_dir = cell.log_dirs.first()?;
    let mut text = format!("Use {}", with_device(report, log_dir));
    if *log_dir != cell.data_dir {
        text += &format!(" for the log and {} for snapshots", with_device(report, &cell.data_dir));
    } else if candidates().any(|other| !other.log_dirs.contains(&other.data_dir)) {
        text += " for both the log and snapshots";
    }

    let is_elsewhere = |lines: &Vec<String>| directory_lines(lines) != directory_lines(&advice.zoo_cfg);
    if report.has_too_few_rounds() && report.time_series.is_empty() {
        text += ", as a preliminary result";
    } else if advice.alternatives.iter().any(is_elsewhere) {
        text += ", although it has no clear lead";
    }
    Some(text)
}

fn directory_lines(zoo_cfg: &[String]) -> Vec<&String> {
    zoo_cfg.iter().filter(|line| line.starts_with("dataDir=") || line.starts_with("dataLogDir=")).collect()
}

/// All devices of the run, such as `/dev/sda1 and /dev/sdb1`, or the hosts of its ensemble. `None` if unknown.
pub(super) fn devices(report: &DisksReport) -> Option<String> {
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
