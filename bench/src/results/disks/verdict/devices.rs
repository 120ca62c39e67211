//! The names of the devices that were measured, by which a reader notices a disk that was not mounted. The hosts of an
//! ensemble have different ones, which its section of the report lists.

use crate::numbers::listed;
use crate::results::disks::DisksReport;
use crate::results::disks::directory::Place;
use corral_measure::statistics::once;

/// All devices of the run, such as `/dev/sda1 and /dev/sdb1`. `None` if unknown.
pub(super) fn devices(report: &DisksReport) -> Option<String> {
    let names = once(report.dir_reports.iter().filter_map(|dir_report| device(report, dir_report.place())));
    (!names.is_empty()).then(|| listed(&names))
}

pub(super) fn with_device(report: &DisksReport, place: Place<'_>) -> String {
    device(report, place).map_or(place.to_string(), |device| format!("{place} (on {device})"))
}

pub(super) fn device(report: &DisksReport, place: Place<'_>) -> Option<String> {
    let system = place.among(&report.dir_reports)?.file_system.as_ref()?;
    report.hosts.is_empty().then(|| system.device.clone())
}
