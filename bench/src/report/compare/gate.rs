//! Decides the conditions of `--fail-if`.
//!
//! **Invariants**: no I/O. The gate fails closed: it passes only if all runs are valid, and every condition is refuted for every cell.

use super::condition::{Condition, Metric};
use super::subjects::{Line, Metrics, Subject};
use crate::commands::disks::analysis::rule::MATERIAL;
use crate::statistics::median;
use corral_table::printable;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Pass,
    Fail(String),
    Undecided(String),
}

/// What the gate judges.
pub(super) struct Gate<'a> {
    pub subjects: &'a [Subject],
    /// The runs and cells that are missing from them, with the reason.
    pub omissions: &'a [String],
    /// The number of reports before and after the change.
    pub files: [usize; 2],
}

impl Gate<'_> {
    /// # Errors
    /// One line if complete and valid reports of this kind and number cannot evaluate a condition at all.
    pub(super) fn check(&self, conditions: &[Condition]) -> Result<Verdict, String> {
        let met = conditions.iter().filter_map(|condition| {
            let met: Vec<String> =
                self.subjects.iter().filter_map(|it| Some(evidence(condition, it)? + &place(it))).collect();
            (!met.is_empty()).then(|| format!("{condition} holds: {}", met.join(", ")))
        });
        if let Some(met) = met.reduce(|all, next| format!("{all}; {next}")) {
            return Ok(Verdict::Fail(printable(&met)));
        }
        let mut reasons = if conditions.is_empty() { Vec::new() } else { self.omissions.to_vec() };
        for condition @ Condition { metric, .. } in conditions.iter().filter(|_| self.omissions.is_empty()) {
            if self.subjects.iter().all(|it| !it.before.contains_key(metric) && !it.after.contains_key(metric)) {
                return Err(format!("\"{condition}\" cannot be checked: the reports do not have {metric}"));
            }
            if self.subjects.iter().all(|it| {
                it.line(*metric).is_some_and(|line| self.is_complete(&line) && line.change.interval.is_none())
            }) {
                return Err(format!("\"{condition}\" cannot be decided: it needs at least four repeats on each side"));
            }
            let reason = |it| {
                Some(format!(
                    "{condition}{}: {}",
                    place(it),
                    self.why_not_refuted(condition, it).or_else(|| new_stalls(condition, it))?
                ))
            };
            reasons.extend(self.subjects.iter().filter_map(reason));
        }
        Ok(match &reasons[..] {
            [] => Verdict::Pass,
            [only] => Verdict::Undecided(printable(only)),
            [first, more @ ..] => Verdict::Undecided(format!("{} (and {} more)", printable(first), more.len())),
        })
    }

    fn is_complete(&self, line: &Line<'_>) -> bool {
        [line.before.shown.len(), line.after.shown.len()] == self.files
    }

    fn why_not_refuted(&self, condition: &Condition, subject: &Subject) -> Option<String> {
        let Some(Line { before, after, change, .. }) =
            subject.line(condition.metric).filter(|line| self.is_complete(line))
        else {
            return Some(format!("a run has no {}; use longer runs", condition.metric));
        };
        let Some((low, high)) = change.wide_interval else {
            return Some("it has fewer than four repeats on a side; use more or longer runs".to_owned());
        };
        // Stalls in a few rounds change the percentile of the run, but not that of the typical round.
        let overall = median(after.shown.clone()) / median(before.shown.clone());
        let (low, high) = (low.min(overall), high.max(overall));
        let is_refuted = condition.excess(change.ratio) <= 0.0
            && condition.excess(overall) <= 0.0
            && condition.tolerates(low)
            && condition.tolerates(high);
        (!is_refuted).then(|| {
            format!(
                "the change may be anywhere from {} to {}; use more runs or a higher limit",
                percent(low),
                percent(high)
            )
        })
    }
}

/// Says so if a closed loop has new stalls that its p99 hides, even if they are too rare to be significant.
fn new_stalls(condition: &Condition, Subject { before, after, .. }: &Subject) -> Option<String> {
    let sorted = |metrics: &Metrics, metric| {
        let mut runs = metrics.get(&metric)?.shown.clone();
        runs.sort_by(|a, b| b.total_cmp(a));
        Some(runs)
    };
    // Reports of earlier versions have no corrected p99, and it may have been as low as their p99.
    let (new, old) =
        (sorted(after, Metric::CorrectedP99)?, sorted(before, Metric::CorrectedP99).or(sorted(before, Metric::P99))?);
    // The runs are paired by quantile, so that one old run with a stall does not excuse stalls in all new ones.
    let ratios =
        new.iter().zip(0..).filter_map(|(us, nth)| Some(us / old.get((2 * nth + 1) * old.len() / (2 * new.len()))?));
    let ratio = ratios.reduce(f64::max)?;
    let matters = condition.metric == Metric::P99 && ratio >= MATERIAL && !condition.tolerates(ratio);
    matters.then(|| match before.contains_key(&Metric::CorrectedP99) {
        true => {
            format!("stalls changed the corrected p99 by {}; repeat the runs to see whether they recur", percent(ratio))
        }
        false => {
            "the new runs have stalls, and the old reports have no corrected p99; record the baseline again".to_owned()
        }
    })
}

/// The change that makes a condition hold, if there is one.
fn evidence(condition: &Condition, subject: &Subject) -> Option<String> {
    let change = |metric| {
        subject.line(metric).filter(|line| condition.holds(&line.change)).map(|line| percent(line.change.ratio))
    };
    let is_latency_limit = condition.is_above && condition.metric != Metric::Ops;
    let corrected = change(Metric::CorrectedP99).filter(|_| is_latency_limit && condition.metric == Metric::P99);
    // No percentile is below the median.
    let bound = || {
        let (medians, old) = (&subject.after.get(&Metric::P50)?.shown, &subject.before.get(&condition.metric)?.shown);
        let ratio = medians.iter().copied().reduce(f64::min)? / old.iter().copied().reduce(f64::max)?;
        let decides =
            is_latency_limit && condition.metric != Metric::P50 && ratio > 1.0 && condition.excess(ratio) > 0.0;
        decides.then(|| format!("at least {} (the new median against the old {})", percent(ratio), condition.metric))
    };
    change(condition.metric).or_else(bound).or(corrected.map(|change| format!("{change} (corrected p99)")))
}

fn place(subject: &Subject) -> String {
    if subject.name.is_empty() { String::new() } else { format!(" in {}", subject.name) }
}

/// A change such as `+8.6 %`.
pub(super) fn percent(ratio: f64) -> String {
    format!("{:+.1} %", (ratio - 1.0) * 100.0)
}
