//! Which reports can be compared: complete and valid ones, each once.
//!
//! **Invariant**: a report that is left out is named, with the reason.
//!
//! **Not here**: reports that cannot be read ([`crate::results::saved`]).

use super::errors::ErrorRates;
use super::inputs;
use crate::results::disks::DisksReport;
use crate::results::load::members;
use crate::results::saved::{ReportBody, Saved};
use crate::results::warnings::Concern;
use std::path::Path;

/// The reports of both sides that can be compared, and a line about each other one.
#[derive(Debug, Default)]
pub(crate) struct Fit {
    pub before: Vec<Saved>,
    pub after: Vec<Saved>,
    pub left_out: Vec<String>,
    /// The runs and the parts of runs that have no valid result, with the reason. They keep a gate from passing.
    pub omissions: Vec<String>,
    /// What the other reports say about themselves.
    pub warnings: Vec<String>,
    pub errors: Option<ErrorRates>,
}

impl Fit {
    /// Selects the reports. Fails if one side has none.
    pub(crate) fn of(before: Vec<(&Path, Saved)>, after: Vec<(&Path, Saved)>) -> Result<Fit, String> {
        let mut fit = Fit { errors: ErrorRates::of(&before, &after), ..Fit::default() };
        let from_before = before.len();
        let all: Vec<(&Path, Saved)> = before.into_iter().chain(after).collect();

        for (at, (name, report)) in all.iter().enumerate() {
            let name = name.display();
            if let Some(why) = why_unfit(&report.body).or_else(|| why_incomplete(&report.body)) {
                fit.omissions.push(format!("{name} {why}"));
            }

            let same = all[..at].iter().find(|(_, other)| other.json == report.json);
            let same = same.map(|(name, _)| format!("is the same run as {}", name.display()));
            if let Some(why) = same.or_else(|| why_unfit(&report.body)) {
                fit.left_out.push(format!("{name} {why}"));
                continue;
            }

            fit.warnings.extend(warnings(report).iter().map(|warning| format!("{name}: {warning}")));
            if at < from_before {
                fit.before.push(report.clone());
            } else {
                fit.after.push(report.clone());
            }
        }

        for (side, name) in [(&fit.before, "before"), (&fit.after, "after")] {
            if side.is_empty() {
                return Err(format!("no run from {name} the change can be compared: {}", fit.left_out.join("; ")));
            }
        }

        let reports: Vec<_> = fit.before.iter().chain(&fit.after).map(|report| &report.json).collect();
        fit.warnings.extend(inputs::warnings(&reports));
        Ok(fit)
    }
}

/// Why the metrics of a run are not those that its options select.
fn why_unfit(body: &ReportBody) -> Option<String> {
    let invalid = |why: &String| format!("is not valid: {why}");
    match body {
        ReportBody::Load(load) if let Some(loss) = load.lost_write() => Some(invalid(&loss)),
        ReportBody::Sweep(sweep) if let Some(loss) = &sweep.lost_write => Some(invalid(loss)),
        ReportBody::Load(load) if load.interrupted => Some(format!("was interrupted after {} s", load.seconds)),
        ReportBody::Load(load) => load.problems.first().map(|problem| invalid(&problem.why)),
        ReportBody::Sweep(sweep) if sweep.interrupted => Some("was interrupted before its search finished".to_owned()),
        ReportBody::Sweep(sweep) => sweep.why_not_valid().as_ref().map(invalid),
        // Only complete rounds are in the report, also after an interrupt.
        ReportBody::Disks(_) | ReportBody::Network(_) | ReportBody::Doctor(_) => None,
        ReportBody::Probe(probe) => probe.limit.as_ref().map(invalid),
        ReportBody::Floors(floors) => floors.limit.as_ref().map(invalid),
        ReportBody::Program(program) => program.why_invalid.as_ref().map(invalid),
    }
}

/// Why a run lacks a valid result for some of its members or cells.
fn why_incomplete(body: &ReportBody) -> Option<String> {
    match body {
        ReportBody::Disks(disks) => why_cells_are_incomplete(disks),
        ReportBody::Load(load) => members::down(&load.by_server).map(|down| format!("is incomplete: {down}")),
        ReportBody::Probe(probe) if probe.interrupted => Some("was interrupted".to_owned()),
        ReportBody::Floors(floors) if floors.interrupted => Some("was interrupted".to_owned()),
        _ => None,
    }
}

fn why_cells_are_incomplete(disks: &DisksReport) -> Option<String> {
    let unreliable = (0..disks.cells.len()).find_map(|cell| Some((cell, disks.why_unreliable(cell)?)));
    let failure = unreliable.or_else(|| disks.retries.first().map(|retry| (retry.cell, retry.why.clone())));
    if let Some((cell, why)) = failure {
        return Some(format!("has a failed measurement of {}: {why}", disks.names().stable(cell)));
    }

    for table in &disks.tables {
        if let Some(limit) = &table.limit {
            return Some(format!("is not valid at {}: {limit}", table.title()));
        }
    }
    disks.interrupted.then(|| "was interrupted".to_owned())
}

fn warnings(report: &Saved) -> Vec<String> {
    match &report.body {
        ReportBody::Disks(disks) => disks.warnings.texts().to_vec(),
        ReportBody::Load(load) => {
            let slow = members::slow(&load.by_server).map(|slowness| slowness.why);
            members::down(&load.by_server)
                .into_iter()
                .chain(slow)
                .chain(load.pause_warning())
                .chain(load.omission_warning())
                .chain(load.warnings.split(|concern| concern != Concern::Contention).0)
                .collect()
        }
        ReportBody::Probe(probe) => probe.warnings(),
        ReportBody::Floors(floors) => floors.warnings(),
        _ => Vec::new(),
    }
}
