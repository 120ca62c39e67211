//! Compares the error rates of two groups of loads.
//!
//! A baseline usually has no errors, so a relative change is undefined. `errors > 0.1%` therefore limits the error rate
//! of the new runs, as it does in `load`.
//!
//! **Invariant**: invalid runs count too, because their errors may be what made them invalid.

use crate::numbers::short;
use crate::results::load::LoadReport;
use crate::results::saved::{ReportBody, Saved};
use std::collections::BTreeSet;

/// Without a condition on errors, a rise by more than these percentage points keeps the gate from passing.
const TOLERATED_RISE: f64 = 0.1;
const TOLERATED_OPERATION_RISE: f64 = 1.0;

/// The percentage of failed requests on each side.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ErrorRates {
    pub before: f64,
    pub after: f64,
    /// The largest rise for one operation, in percentage points.
    pub operation_rise: f64,
}

impl ErrorRates {
    /// `None` unless both sides have reports of single loads.
    pub(crate) fn of<T>(before: &[(T, Saved)], after: &[(T, Saved)]) -> Option<ErrorRates> {
        let [before, after] = [loads(before)?, loads(after)?];
        let names = BTreeSet::from_iter(after.iter().flat_map(|load| &load.operations).map(|row| row.name.as_str()));
        let rise = |name| Some(error_percent(&after, name)? - error_percent(&before, name).unwrap_or(0.0));
        let operation_rise = names.into_iter().map(Some).filter_map(rise).fold(0.0, f64::max);
        Some(ErrorRates { before: error_percent(&before, None)?, after: error_percent(&after, None)?, operation_rise })
    }

    pub(crate) fn has_risen(self) -> bool {
        self.after > self.before + TOLERATED_RISE || self.operation_rise > TOLERATED_OPERATION_RISE
    }

    pub(crate) fn describe(self) -> String {
        let [before, after, rise] = [self.before, self.after, self.operation_rise].map(short);
        let mut text = format!("{before} % of the requests failed before, and {after} % after");
        if self.operation_rise > self.after + TOLERATED_OPERATION_RISE / 2.0 {
            text += &format!(" (the rate of one operation rose by {rise} percentage points)");
        }
        text
    }
}

fn loads<'a, T>(reports: &'a [(T, Saved)]) -> Option<Vec<&'a LoadReport>> {
    let load = |(_, report): &'a (T, Saved)| -> Option<&'a LoadReport> {
        if let ReportBody::Load(load) = &report.body { Some(load) } else { None }
    };
    reports.iter().map(load).collect()
}

fn error_percent(loads: &[&LoadReport], operation: Option<&str>) -> Option<f64> {
    let rows = loads.iter().map(|load| load.select(operation));
    let (failed, due) =
        rows.fold((0.0, 0.0), |(failed, due), row| (failed + row.errors as f64, due + row.count as f64));
    (due > 0.0).then(|| 100.0 * failed / due)
}
