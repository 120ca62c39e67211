//! What the check reports about a server or an ensemble, and how much it matters.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    /// Something that clients or servers use does not exist in Corral, or the ensemble is not ready.
    Blocks,
    /// Something must be changed before the first member is replaced.
    Change,
    /// Good to know.
    Note,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) weight: Severity,
    /// The servers that it concerns. Empty for the whole ensemble.
    pub(super) servers: Vec<String>,
    pub(super) what: String,
    /// What to do. May be empty.
    pub(super) action: String,
}

impl Finding {
    pub(super) fn new(weight: Severity, what: impl Into<String>, action: impl Into<String>) -> Finding {
        Finding { weight, servers: Vec::new(), what: what.into(), action: action.into() }
    }

    pub(super) fn at(self, server: &str) -> Finding {
        Finding { servers: vec![server.to_owned()], ..self }
    }
}
