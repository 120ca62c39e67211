//! Compares the error rates of two groups of loads.
//!
//! A baseline usually has no errors, so a relative change is undefined. `errors > 0.1%` therefore limits the error rate
//! of the new runs, as it does in `load`.
//!
//! **Invariant**: invalid runs count too, because their errors may be what made them invalid.

use crate::numbers::short;
use crate::results::saved::{ReportBody, Saved};

/// Without a condition on errors, a rise by more than these percentage points keeps the gate from passing.
const TOLERATED_RISE: f64 = 0.1;

/// The percentage of failed requests on each side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ErrorRates {
    pub before: f64,
    pub after: f64,
}

impl ErrorRates {
    /// `None` unless both sides have reports of single loads.
    pub(crate) fn of<T>(before: &[(T, Saved)], after: &[(T, Saved)]) -> Option<ErrorRates> {
        Some(ErrorRates { before: error_percent(before)?, after: error_percent(after)? })
    }

    pub(crate) fn has_risen(self) -> bool {
        self.after > self.before + TOLERATED_RISE
    }

    pub(crate) fn describe(self) -> String {
        format!("{} % of the requests failed before, and {} % after", short(self.before), short(self.after))
    }
}

fn error_percent<T>(reports: &[(T, Saved)]) -> Option<f64> {
    let mut failed = 0.0;
    let mut due = 0.0;
    for (_, report) in reports {
        let ReportBody::Load(load) = &report.body else { return None };
        failed += load.errors.total as f64;
        due += load.requests.due as f64;
    }

    (due > 0.0).then(|| 100.0 * failed / due)
}
