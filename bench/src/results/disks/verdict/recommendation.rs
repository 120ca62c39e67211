//! The first sentence of a comparison: which directories to use, or that none is the clear winner.

use super::devices::with_device;
use crate::numbers::listed;
use crate::results::disks::DisksReport;
use crate::results::disks::choice::Choice;
use corral_measure::statistics::once;

/// The sentence without a full stop. `None` if there is no advice, or there was nothing to choose from.
pub(super) fn sentence(report: &DisksReport) -> Option<String> {
    let advised = report.advice.as_ref()?.cell;
    let cell = &report.cells[advised];
    if report.cells.iter().all(|other| !other.is_corral || other.shares_dirs(cell)) {
        return None;
    }

    match report.choice_of_dirs(advised) {
        Choice::Undecided(rivals) => {
            let between = log_dirs(report, advised, &rivals).unwrap_or_else(|| layouts(report, advised, &rivals));
            let remedy =
                if report.time_series.is_empty() { ", and needs more --rounds on an idle machine" } else { "" };
            Some(format!("No clear winner: the result between {between} is undecided{remedy}"))
        }
        Choice::Tie(rivals) if let Some(dirs) = log_dirs(report, advised, &rivals) => {
            Some(format!("No clear winner: {dirs} are about as good"))
        }
        // Of equal places for the snapshots, the advice has the simplest.
        Choice::Tie(_) | Choice::Clear => Some(what_to_use(report, advised)),
    }
}

fn what_to_use(report: &DisksReport, advised: usize) -> String {
    let cell = &report.cells[advised];
    let mut text = format!("Use {}", with_device(report, cell.log()));
    if cell.log() != cell.data() {
        text += &format!(" for the log and {} for snapshots", with_device(report, cell.data()));
    } else if report.cells.iter().any(|other| other.is_corral && !other.log_dirs.contains(&other.data_dir)) {
        text += " for both the log and snapshots";
    }

    if report.has_too_few_rounds() && report.time_series.is_empty() || report.cpu_contention().is_some() {
        text += ", as a preliminary result";
    }
    text
}

/// The directories of the logs of these cells; `None` if all have the same.
fn log_dirs(report: &DisksReport, advised: usize, rivals: &[usize]) -> Option<String> {
    let dirs = once([&advised].into_iter().chain(rivals).map(|cell| report.cells[*cell].log()));
    match dirs[..] {
        [first, second] => Some(format!("{} and {}", with_device(report, first), with_device(report, second))),
        [first, _, ..] => Some(format!("{} and {} others", with_device(report, first), dirs.len() - 1)),
        _ => None,
    }
}

/// How cells with the same log differ.
fn layouts(report: &DisksReport, advised: usize, rivals: &[usize]) -> String {
    let cells = || [&advised].into_iter().chain(rivals).map(|cell| &report.cells[*cell]);
    if cells().any(|cell| cell.log_dirs.contains(&cell.data_dir)) {
        return "one disk and two".to_owned();
    }
    format!("snapshots in {}", listed(&once(cells().map(|cell| with_device(report, cell.data())))))
}
