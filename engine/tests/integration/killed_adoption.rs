//! A process is killed while it adopts a snapshot, and the power fails after its successor has started.

use crate::common::{memory_dir, snapshots_in, tree_at};
use corral_engine::Tree;
use corral_engine::disk::files::real;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::adoption;
use corral_engine::history::restore::restore;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_proto::Zxid;
use parking_lot::RwLock;
use std::fs;
use std::sync::Arc;

/// Regression: the final rename was visible but not durable. The power loss undid it, and the next start deleted the
/// log with the writes that were acknowledged since.
#[test]
fn an_adoption_that_a_restart_finds_complete_stays_complete() {
    for calls in 0.. {
        for seed in 0..8 {
            let root = memory_dir();
            let snapshots = root.path().join("snapshots");
            let log = root.path().join("log");
            fs::create_dir(&snapshots).and_then(|()| fs::create_dir(&log)).unwrap();
            let disk = SimulatedDisk::new(root.path(), seed);
            let options = SnapshotOptions { files: Arc::new(disk.clone()), ..snapshots_in(&snapshots) };
            disk.cut_power_after(Some(calls));
            if adoption::adopt(&options, &log, &RwLock::new(Tree::new(1)), 0).is_ok() {
                return assert!(calls > 8, "an adoption has only {calls} file operations");
            }
            disk.kill();
            adoption::finish(&disk, &snapshots, &log).unwrap();
            disk.lose_power();
            assert!(!adoption::is_unfinished(&snapshots), "killed after {calls} file operations, seed {seed}");
        }
    }
}

/// Regression: the adopted snapshot's name was visible but not durable, and the next start deleted the old history. A
/// power loss then left neither.
#[test]
fn a_restart_deletes_the_old_history_only_when_the_adopted_one_is_durable() {
    let old = Zxid(1);
    let new = Zxid(2);
    // Returns whether the adoption, and whether its completion, had ended before it was interrupted.
    let interrupted = |killed_after: u32, power_lost_after: u32, seed: u64| {
        let root = memory_dir();
        let snapshots = root.path().join("snapshots");
        let log = root.path().join("log");
        fs::create_dir(&snapshots).and_then(|()| fs::create_dir(&log)).unwrap();
        let options = snapshots_in(&snapshots);
        adoption::adopt(&options, &log, &RwLock::new(tree_at(old)), 0).unwrap();
        let disk = SimulatedDisk::new(root.path(), seed);
        disk.cut_power_after(Some(killed_after));
        let options = SnapshotOptions { files: Arc::new(disk.clone()), ..options };
        let is_adopted = adoption::adopt(&options, &log, &RwLock::new(tree_at(new)), 0).is_ok();
        disk.kill();
        disk.cut_power_after(Some(power_lost_after));
        let is_finished = adoption::finish(&disk, &snapshots, &log).is_ok();
        disk.lose_power();
        adoption::finish(&*real(), &snapshots, &log).unwrap();
        let last = restore(&snapshots, &log, 1, |_| ()).map(|restored| restored.tree.last_applied()).ok();
        assert!(
            [Some(old), Some(new)].contains(&last),
            "{last:?} after {killed_after} and {power_lost_after} operations, seed {seed}"
        );
        (is_adopted, is_finished)
    };
    for seed in 0..6 {
        for killed_after in 0.. {
            let (is_adopted, _) =
                (0..).map(|after| interrupted(killed_after, after, seed)).find(|ended| ended.1).unwrap();
            if is_adopted {
                break;
            }
        }
    }
}
