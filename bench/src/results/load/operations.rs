//! The result of each operation of a load.
//!
//! **Invariant**: every entry of the mix has a row, even if none of its requests was sent or succeeded.

use super::LoadReport;
use crate::numbers::short;
use corral_measure::load::latency::Latency;
use corral_measure::load::measure::{Kinds, OperationTally, Tally};
use corral_measure::load::workload::{NamedOperation, Operation};
use corral_measure::statistics::latencies::corrected_p99_us;
use corral_measure::statistics::percentiles::curve_us;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A share is missed if it is off by this fraction, and by so many standard deviations.
const SHARE_TOLERANCE: f64 = 0.1;
const DEVIATIONS: f64 = 4.0;

/// One operation, or several together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct OperationResult {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    /// Those that were due, including the failed ones.
    pub count: u64,
    /// Its share of the requests, from 0 to 1. `None` for events.
    pub share: Option<f64>,
    pub errors: u64,
    pub errors_by_kind: Kinds,
    pub latency_us: Latency,
    pub percentiles_us: BTreeMap<String, f64>,
    /// Only in a closed loop.
    pub corrected_p99_us: Option<f64>,
    /// How late the generator sent its requests. Only in an open loop.
    pub lateness_us: Latency,
    /// Only in an open loop.
    pub latency_from_send_us: Latency,
}

impl OperationResult {
    pub(crate) fn all(named: &[NamedOperation], tally: &Tally, is_open: bool) -> Vec<OperationResult> {
        let total = request_count(tally);
        let mut rows = Vec::new();
        for NamedOperation { id, name, share } in named {
            let is_event = id.kind == Operation::Event;
            let mut sum = tally.sum(&|other| other == *id);
            if is_event {
                sum.add(&tally.triggered);
            }

            let OperationTally { requests, errors, latencies, from_send, lateness } = sum;
            if requests.due > 0 || share.is_some() {
                rows.push(OperationResult {
                    name: name.clone(),
                    kind: id.kind.name().to_owned(),
                    count: requests.due,
                    share: (!is_event).then(|| (requests.due as f64 / total.max(1.0) * 1e6).round() / 1e6),
                    errors: requests.errors(),
                    errors_by_kind: errors,
                    latency_us: Latency::of(&latencies),
                    percentiles_us: curve_us(&latencies, latencies.len()),
                    corrected_p99_us: if is_open { None } else { corrected_p99_us([&latencies]) },
                    lateness_us: Latency::of(&lateness),
                    latency_from_send_us: Latency::of(&from_send),
                });
            }
        }
        rows
    }

    pub(crate) fn occupies_connection(&self) -> bool {
        matches!(self.kind.as_str(), "lock" | "session")
    }

    pub(crate) fn describe_errors(&self) -> String {
        let kinds = Vec::from_iter(self.errors_by_kind.keys().cloned()).join(", ");
        format!("{} failed {} of {} times ({kinds})", self.name, self.errors, self.count)
    }

    pub(crate) fn error_percent(&self) -> Option<f64> {
        (self.count > 0).then(|| 100.0 * self.errors as f64 / self.count as f64)
    }
}

fn request_count(tally: &Tally) -> f64 {
    tally.sum(&|id| id.kind != Operation::Event).requests.due as f64
}

/// A warning for each entry whose share differs from its weight by more than chance explains.
pub(crate) fn missed_shares(named: &[NamedOperation], tally: &Tally) -> Vec<String> {
    let total = request_count(tally);
    let warning = |operation: &NamedOperation| {
        let expected = operation.share? * total;
        let sent = tally.sum(&|id| id.entry == operation.id.entry && id.kind != Operation::Event).requests.due as f64;
        let is_missed =
            (sent - expected).abs() > (expected * SHARE_TOLERANCE).max(DEVIATIONS * (expected + 1.0).sqrt());
        let [achieved, wanted] = [sent, expected].map(|count| short(100.0 * count / total));
        (is_missed || sent == 0.0 && total > 0.0).then(|| {
            format!("the mix was missed: {} had {achieved} % of the requests instead of {wanted} %", operation.name)
        })
    };
    named.iter().filter_map(warning).collect()
}

impl LoadReport {
    pub(crate) fn total(&self) -> OperationResult {
        OperationResult {
            name: "all requests".to_owned(),
            count: self.requests.due,
            errors: self.errors.total,
            latency_us: self.latency_us.clone(),
            corrected_p99_us: self.corrected_p99_us,
            lateness_us: self.generator.lateness_us.clone().unwrap_or_default(),
            latency_from_send_us: self.latency_from_send_us.clone().unwrap_or_default(),
            ..OperationResult::default()
        }
    }

    /// Each operation, and the total of a mix.
    pub(crate) fn rows(&self) -> Vec<OperationResult> {
        let mut rows = self.operations.clone();
        if rows.is_empty() && self.errors.total == 0 {
            rows.extend(self.latency_by_operation_us.keys().map(|kind| self.select(Some(kind))));
        }
        if rows.first().is_none_or(|first| first.count != self.requests.due) {
            rows.push(self.total());
        }
        rows
    }

    /// What a condition with this name applies to: one operation, all of one type, or without a name all requests.
    pub(crate) fn select(&self, name: Option<&str>) -> OperationResult {
        let Some(name) = name else { return self.total() };
        if let Some(row) = self.operations.iter().find(|row| row.name == name) {
            return row.clone();
        }

        // Earlier releases saved only these maps.
        let latency_us = self.latency_by_operation_us.get(name).cloned().unwrap_or_default();
        let if_alone = if latency_us.count == self.latency_us.count { self.corrected_p99_us } else { None };
        let rows = || self.operations.iter().filter(|row| row.kind == name);
        OperationResult {
            name: name.to_owned(),
            kind: name.to_owned(),
            count: rows().map(|row| row.count).sum::<u64>().max(latency_us.count),
            errors: rows().map(|row| row.errors).sum(),
            corrected_p99_us: self.corrected_p99_by_operation_us.get(name).copied().or(if_alone),
            latency_us,
            ..rows().max_by_key(|row| row.count).cloned().unwrap_or_else(|| self.total())
        }
    }
}
