//! The snapshot activity of a server during a load, derived from its `mntr` counters.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The snapshots of one server in one or more measurement windows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct SnapshotActivity {
    pub observed_s: f64,
    /// The part of `observed_s` during which a snapshot was in progress.
    pub active_s: f64,
    pub completed: u64,
    /// The total size of the completed snapshots. ZooKeeper does not report it.
    pub bytes: Option<u64>,
}

impl SnapshotActivity {
    /// The activity between two readings of `mntr`. `None` if a reading is missing, or the counters were reset.
    pub(crate) fn between(before: &BTreeMap<String, f64>, after: &BTreeMap<String, f64>) -> Option<SnapshotActivity> {
        let growth = |name: &str| Some(after.get(name)? - before.get(name)?).filter(|growth| *growth >= 0.0);
        let observed_ms = growth("zk_uptime")?;
        // ZooKeeper counts the time of a snapshot only when it completes.
        let active_ms = growth("zk_snapshot_active_ms").or_else(|| growth("zk_sum_snapshottime"))?;

        Some(SnapshotActivity {
            observed_s: observed_ms / 1e3,
            active_s: active_ms.min(observed_ms) / 1e3,
            completed: growth("zk_cnt_snapshottime")? as u64,
            bytes: growth("zk_snapshot_written_bytes").map(|bytes| bytes as u64),
        })
    }

    /// The sum of several windows, or `None` if there are none.
    pub(crate) fn total(windows: impl IntoIterator<Item = SnapshotActivity>) -> Option<SnapshotActivity> {
        windows.into_iter().reduce(|sum, window| SnapshotActivity {
            observed_s: sum.observed_s + window.observed_s,
            active_s: sum.active_s + window.active_s,
            completed: sum.completed.saturating_add(window.completed),
            bytes: sum.bytes.zip(window.bytes).map(|(sum, bytes)| sum.saturating_add(bytes)),
        })
    }

    /// The share of the time during which a snapshot was in progress, in whole percent.
    pub(crate) fn coverage_percent(&self) -> u32 {
        (self.active_s * 100.0 / self.observed_s) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(uptime_ms: f64, active_ms: f64) -> BTreeMap<String, f64> {
        let metrics = [("zk_uptime", uptime_ms), ("zk_snapshot_active_ms", active_ms), ("zk_cnt_snapshottime", 3.0)];
        metrics.map(|(name, value)| (name.to_owned(), value)).into()
    }

    #[test]
    fn a_running_snapshot_counts_towards_the_coverage() {
        let activity = SnapshotActivity::between(&reading(1_000.0, 500.0), &reading(3_000.0, 2_000.0)).unwrap();
        assert_eq!(activity.coverage_percent(), 75);
        assert_eq!(activity.completed, 0);
    }

    #[test]
    fn a_missing_reading_is_not_taken_for_zero() {
        assert_eq!(SnapshotActivity::between(&BTreeMap::new(), &reading(3_000.0, 2_000.0)), None);
    }
}
