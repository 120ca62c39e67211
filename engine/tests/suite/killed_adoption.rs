//! A process is killed while it adopts a snapshot, and the power fails after its successor has started.

use corral_engine::Tree;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::adoption;
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::SnapshotOptions;
use parking_lot::RwLock;
use std::fs;
use std::sync::Arc;

/// Regression: the final rename was visible but not durable. The power loss undid it, and the next start deleted the log with
/// the writes that were acknowledged since.
#[test]
fn an_adoption_that_a_restart_finds_complete_stays_complete() {
    for calls in 0.. {
        for seed in 0..8 {
            let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
            let (snapshots, log) = (root.path().join("snapshots"), root.path().join("log"));
            fs::create_dir(&snapshots).and_then(|()| fs::create_dir(&log)).unwrap();
            let disk = SimulatedDisk::new(root.path(), seed);
            let (files, dir) = (Arc::new(disk.clone()), snapshots.clone());
            let options = SnapshotOptions { files, dir, compression: Compression::None, rate_limit: 0 };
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
