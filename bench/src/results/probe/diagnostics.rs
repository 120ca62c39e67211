//! The parts of a commit, as `doctor` has measured them.

use super::metrics::Floor;
use super::verdict::QUIET;
use super::write_size::LargerWrite;
use corral_measure::statistics::omission::StalledTime;
use serde::{Deserialize, Serialize};

/// The parts of a commit in a directory. Times are the p50 of one block of the log in µs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Diagnostics {
    /// The best way to commit.
    pub floor: Floor,
    /// The floor in its fastest and its slowest repeat. If they differ much, somebody else uses the disk.
    pub floor_range_us: (f64, f64),
    /// The write alone, which is not durable.
    pub write_us: Option<f64>,
    /// The flush of the disk's cache alone.
    pub flush_us: Option<f64>,
    /// Whether making a write durable costs nothing.
    pub flush_is_free: bool,
    /// A commit to a growing file, with the simplest system calls.
    pub growing_us: Option<f64>,
    /// The same to a file whose blocks were written before.
    pub prepared_us: Option<f64>,
    /// A commit in each mode that works here.
    pub modes: Vec<ModeStats>,
    /// The best way to commit, each time after a pause in which cores and disk can fall asleep.
    pub after_pause_us: Option<f64>,
    /// The time that durable commits spent in stalls, which the medians do not show.
    #[serde(default)]
    pub stalled_time: StalledTime,
    /// A block size with which commits are clearly faster than with the default.
    pub larger_write: Option<LargerWrite>,
}

/// Commits in one mode, such as `uring-direct/dsync`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ModeStats {
    pub mode: String,
    pub p50_us: f64,
    /// The lowest p50 of any repeat.
    pub p50_us_low: f64,
}

impl Diagnostics {
    /// Returns true if something else used the machine, so that the metrics are rough.
    pub(crate) fn is_disturbed(&self) -> bool {
        let (low, high) = self.floor_range_us;
        high > low * QUIET
    }

    /// Commits in a mode such as `uring-direct/dsync`.
    pub(crate) fn mode(&self, name: &str) -> Option<&ModeStats> {
        self.modes.iter().find(|metrics| metrics.mode == name)
    }
}
