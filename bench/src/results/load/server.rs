//! What a server has reported about itself and about a load.

use crate::numbers::listed;
use crate::results::load::server_environment::ServerEnvironment;
use crate::results::load::server_timings::ServerTimings;
use crate::results::load::slow_writes::SlowWrite;
use crate::results::load::snapshots::SnapshotActivity;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The four-letter words of a [`Reading`], in the order in which they are sent.
pub(crate) const MEASURING_WORDS: [&str; 3] = ["mntr", "slow", "hist"];

/// What a server says about itself and the measured time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Server {
    pub address: String,
    pub version: Option<String>,
    pub mode: Option<String>,
    /// Its mode after the run, if it replied.
    pub final_mode: Option<String>,
    /// All its settings, as it resolved them. Empty if it does not tell.
    pub settings: BTreeMap<String, String>,
    /// Its host and the storage of its log. `None` in reports of versions that did not query them.
    pub environment: Option<ServerEnvironment>,
    /// The four-letter words that it refused because they are not in its whitelist.
    pub refused_words: Vec<String>,
    /// The time in each stage inside the server.
    #[serde(flatten)]
    pub timings: ServerTimings,
    /// Its slowest writes, slowest first.
    pub slowest_writes: Vec<SlowWrite>,
    /// Its snapshots, which only `disks` reports.
    #[serde(skip)]
    pub snapshots: Option<SnapshotActivity>,
    /// Its other metrics.
    pub metrics: Map<String, Value>,
}

impl Server {
    /// The same server without what it measured during one load.
    pub(crate) fn identity(self) -> Server {
        Server { timings: ServerTimings::default(), slowest_writes: Vec::new(), metrics: Map::new(), ..self }
    }

    /// True if it has named its host.
    pub(crate) fn knows_host(&self) -> bool {
        self.environment.as_ref().is_some_and(|environment| environment.host_name.is_some())
    }

    /// True if it has described the storage of its log.
    pub(crate) fn knows_disk(&self) -> bool {
        self.environment.as_ref().is_some_and(|environment| environment.log_file_system.is_some())
    }

    /// Which of its host, disk and settings are unknown, and what would reveal them. `None` if all are known.
    pub(crate) fn unknown(&self) -> Option<String> {
        let parts = [("host", self.knows_host()), ("disk", self.knows_disk()), ("settings", !self.settings.is_empty())];
        let unknown = Vec::from_iter(parts.iter().filter(|(_, is_known)| !is_known).map(|(part, _)| part.to_string()));
        if unknown.is_empty() {
            return None;
        }

        let why = if self.environment.is_none() {
            "not recorded by that version of corral-bench; repeat the run".to_owned()
        } else if let Some(advice) = self.whitelist_advice(&["envi", "conf"]) {
            advice
        } else if self.knows_host() && !self.knows_disk() {
            "not in its reply to envi; ZooKeeper never reports it".to_owned()
        } else {
            "no reply to envi or conf".to_owned()
        };
        Some(format!("the server's {} ({why})", listed(&unknown)))
    }

    /// The setting that would enable the latency breakdown, if the whitelist is why it is missing.
    pub(crate) fn why_no_breakdown(&self) -> Option<String> {
        self.whitelist_advice(&["hist"]).and_then(|_| self.whitelist_advice(&MEASURING_WORDS))
    }

    /// What is known and unknown about it, as labelled lines for a report.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let mut lines = self.environment.as_ref().map(ServerEnvironment::lines).unwrap_or_default();
        if let Some(text) = self.unknown() {
            lines.push(("unknown", text));
        }
        lines
    }

    fn whitelist_advice(&self, words: &[&str]) -> Option<String> {
        let refused: Vec<&str> =
            words.iter().copied().filter(|word| self.refused_words.iter().any(|refused| refused == word)).collect();
        (!refused.is_empty()).then(|| format!("add {} to 4lw.commands.whitelist", refused.join(",")))
    }
}
