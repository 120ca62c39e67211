//! Decides whether a load with `--noise snapshots` overlapped enough snapshots for a verdict.

use crate::numbers::{counted, short};
use crate::results::load::Outcome;
use crate::results::load::snapshots::SnapshotActivity;

/// With less coverage, the median write may not have overlapped a snapshot.
const COVERAGE_MIN_PERCENT: u32 = 50;
/// Smaller snapshots mostly measure the creation and deletion of files.
const SNAPSHOT_BYTES_MIN: u64 = 1_000_000;

/// The snapshots during these loads. In an ensemble, the member with the least coverage counts.
pub(crate) fn during(loads: &[Outcome]) -> Option<SnapshotActivity> {
    SnapshotActivity::total(loads.iter().filter_map(|load| {
        let members = load.report.servers.iter().filter_map(|server| server.snapshots);
        members.min_by_key(SnapshotActivity::coverage_percent)
    }))
}

/// Why the snapshots in a cell's `rounds` support no verdict, as a clause that follows "because".
pub(crate) fn why_insufficient(activity: Option<SnapshotActivity>, rounds: usize) -> Option<String> {
    let Some(activity) = activity else {
        return Some("a server did not report its snapshots in time (repeat the run on an idle machine)".to_owned());
    };

    let percent = activity.coverage_percent();
    if percent < COVERAGE_MIN_PERCENT {
        return Some(format!("snapshots covered only {percent} % of a configuration's load (use more --nodes)"));
    }

    // The final sync of a snapshot can delay the log the most, so the rounds must include it.
    if activity.completed < rounds.div_ceil(2) as u64 {
        let completed = counted(activity.completed as usize, "snapshot", "snapshots");
        let rounds = counted(rounds, "round", "rounds");
        return Some(format!("a configuration completed {completed} in {rounds} (use a longer --duration)"));
    }

    let size = activity.bytes?.checked_div(activity.completed)?;
    (size < SNAPSHOT_BYTES_MIN)
        .then(|| format!("a snapshot had only {} kB (use more --nodes)", short(size as f64 / 1e3)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENOUGH: SnapshotActivity =
        SnapshotActivity { observed_s: 10.0, active_s: 5.0, completed: 5, bytes: Some(5_000_000) };

    #[test]
    fn a_verdict_needs_coverage_and_complete_snapshots_of_some_size() {
        assert_eq!(why_insufficient(Some(ENOUGH), 10), None);

        for (activity, expected) in [
            (None, "did not report"),
            (Some(SnapshotActivity { active_s: 1.0, ..ENOUGH }), "covered only 10 %"),
            (Some(SnapshotActivity { completed: 4, ..ENOUGH }), "4 snapshots in 10 rounds"),
            (Some(SnapshotActivity { bytes: Some(815_000), ..ENOUGH }), "only 163 kB"),
        ] {
            let why = why_insufficient(activity, 10).unwrap();
            assert!(why.contains(expected), "{why}");
        }
    }
}
