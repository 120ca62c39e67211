//! The warnings of a report: conditions that make its metrics misleading.
//!
//! **Invariant**: only its kind decides how a warning is treated. Its text is for people.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub(crate) enum Concern {
    DebugBuild,
    /// The storage can lose data.
    DataRisk,
    /// A member of an ensemble is slow, is down, or had errors.
    Member,
    /// A server stopped replying, or its requests failed.
    Failure,
    /// The load generator, a quota or the rate limited the load.
    Limit,
    /// Other programs used the CPUs or the disks.
    Contention,
    /// The load generator often waited for a core.
    SharedCores,
    /// The whole machine paused.
    Pauses,
    /// A closed loop hides stalls.
    Omission,
    /// The latency changed during the run.
    Unsteady,
    /// The run is too short for precise percentiles.
    Precision,
    /// Rounds are missing, or too few.
    Rounds,
    /// The requests differ from those of the workload or the capture.
    Workload,
    /// Acknowledged writes could not be checked.
    UncheckedWrites,
    /// The host does not offer an I/O mode.
    SkippedMode,
    /// Something about the directories or the nodes that the run has used.
    Setup,
    /// One from a release that recorded no kinds, or that only a newer one knows.
    #[serde(other)]
    Other,
}

/// A list of warnings. Scripts read the texts as a list of their own, so the kinds are a second one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Warnings {
    #[serde(rename = "warnings")]
    texts: Vec<String>,
    #[serde(rename = "warning_kinds")]
    concerns: Vec<Concern>,
}

impl Warnings {
    /// Adds these texts as warnings of one kind, unless they are there already.
    pub(crate) fn add(&mut self, concern: Concern, texts: impl IntoIterator<Item = String>) {
        self.concerns.resize(self.texts.len(), Concern::Other);
        for text in texts {
            if !self.texts.contains(&text) {
                self.texts.push(text);
                self.concerns.push(concern);
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Concern, &String)> {
        self.concerns.iter().copied().chain(std::iter::repeat(Concern::Other)).zip(&self.texts)
    }

    pub(crate) fn texts(&self) -> &[String] {
        &self.texts
    }

    pub(crate) fn has(&self, concern: Concern) -> bool {
        self.concerns.contains(&concern)
    }

    /// The texts of those that could change a decision, and those of the others.
    pub(crate) fn split(&self, is_minor: impl Fn(Concern) -> bool) -> (Vec<String>, Vec<String>) {
        let select =
            |minor| self.iter().filter(|(concern, _)| is_minor(*concern) == minor).map(|(_, it)| it.clone()).collect();
        (select(false), select(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_has_a_list_of_texts_and_an_earlier_one_has_no_kinds() {
        let mut warnings: Warnings = serde_json::from_str(r#"{"warnings": ["old"]}"#).unwrap();
        warnings.add(Concern::Precision, ["short".to_owned()]);

        let expected = serde_json::json!({"warnings": ["old", "short"], "warning_kinds": ["other", "precision"]});
        assert_eq!(serde_json::to_value(&warnings).unwrap(), expected);
        assert_eq!(warnings.split(|concern| concern == Concern::Precision), (vec!["old".into()], vec!["short".into()]));
    }
}
