//! The names of the devices that were measured, by which a reader notices a disk that was not mounted.

use crate::numbers::listed;
use crate::results::disks::DisksReport;
use crate::results::disks::plan::once;
use std::path::Path;

/// All devices of the run, such as `/dev/sda1 and /dev/sdb1`, or the hosts of its ensemble. `None` if unknown.
pub(super) fn devices(report: &DisksReport) -> Option<String> {
    let names = once(report.dir_reports.iter().filter_map(|dir_report| device(report, &dir_report.dir)));
    (!names.is_empty()).then(|| listed(&names))
}

pub(super) fn with_device(report: &DisksReport, dir: &Path) -> String {
    match device(report, dir) {
        Some(device) => format!("{} (on {device})", dir.display()),
        None => dir.display().to_string(),
    }
}

pub(super) fn device(report: &DisksReport, dir: &Path) -> Option<String> {
    if !report.hosts.is_empty() {
        let hosts: Vec<String> = report.hosts.iter().map(|host| host.name.clone()).collect();
        return Some(listed(&hosts));
    }

    let dir_report = report.dir_reports.iter().find(|dir_report| dir_report.dir == dir)?;
    Some(dir_report.file_system.as_ref()?.device.clone())
}
