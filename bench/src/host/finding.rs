//! A fact that makes commits slow or unsafe, with its remedy.
//!
//! **Invariants**: scripts rely on the ids, so an id never changes its meaning.
//!
//! **Not here**: which facts are findings ([`super::machine_findings`], [`super::storage_findings`]).

use corral_measure::statistics::{once, tenths};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Acknowledged writes can be lost.
    Loss,
    /// Commits take longer than they could.
    Slow,
    /// Good to know. It needs no action, or only in special cases. A word of a newer version counts as this.
    #[serde(rename = "note", other)]
    Info,
}

/// A part of a commit's time that can be measured by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The flush of the disk's cache.
    Flush,
    /// Waking up cores and disk after a pause.
    WakeUp,
    /// Waiting behind the writes of a snapshot.
    Snapshot,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Finding {
    /// Its name for scripts.
    pub id: String,
    pub severity: Severity,
    pub what: String,
    /// What it does to a commit.
    pub why: String,
    /// The command or setting that changes it.
    pub remedy: String,
    /// How much longer a commit took because of it, in µs, if that was measured.
    pub cost_us: Option<f64>,
    /// The part of a commit that it makes longer, if that part can be measured.
    #[serde(skip)]
    pub part: Option<Part>,
}

impl Finding {
    /// Names the part of a commit that it makes longer.
    pub(crate) fn slows(self, part: Part) -> Finding {
        Finding { part: Some(part), ..self }
    }

    pub(crate) fn costing(self, us: f64) -> Finding {
        Finding { cost_us: Some(tenths(us)), ..self }
    }
}

/// A finding of the severity [`Severity::Loss`]. The texts are the fact, what it does, and the remedy.
pub(crate) fn loss(
    id: &'static str,
    what: impl Into<String>,
    why: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    Finding { severity: Severity::Loss, ..info(id, what, why, remedy) }
}

/// A finding of the severity [`Severity::Slow`].
pub(crate) fn slow(
    id: &'static str,
    what: impl Into<String>,
    why: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    Finding { severity: Severity::Slow, ..info(id, what, why, remedy) }
}

/// A finding of the severity [`Severity::Info`].
pub(crate) fn info(
    id: &'static str,
    what: impl Into<String>,
    why: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    let [what, why, remedy] = [what.into(), why.into(), remedy.into()];
    Finding { id: id.to_owned(), severity: Severity::Info, what, why, remedy, cost_us: None, part: None }
}

/// Sorts findings: possible losses first, then by cost. Removes those that two directories share.
pub(crate) fn sort(findings: &mut Vec<Finding>) {
    let cost = |finding: &Finding| finding.cost_us.unwrap_or(0.0);
    findings.sort_by(|a, b| a.severity.cmp(&b.severity).then(cost(b).total_cmp(&cost(a))));
    *findings = once(std::mem::take(findings));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_come_first_and_then_the_highest_cost() {
        let finding = |severity, id, cost_us| Finding { severity, cost_us, ..info(id, "", "", "") };
        let mut found = vec![
            finding(Severity::Slow, "unknown", None),
            finding(Severity::Info, "note", Some(900.0)),
            finding(Severity::Slow, "cheap", Some(5.0)),
            finding(Severity::Loss, "loss", None),
            finding(Severity::Slow, "dear", Some(50.0)),
            finding(Severity::Loss, "loss", None),
        ];
        sort(&mut found);
        assert_eq!(
            found.iter().map(|one| one.id.as_str()).collect::<Vec<_>>(),
            ["loss", "dear", "cheap", "unknown", "note"]
        );
    }
}
