//! Takes one snapshot, and deletes the old ones. A restart needs the newest few snapshots, and the log after the oldest
//! of them ([`retain`]).
//!
//! **Invariants**: a failed snapshot does not touch the log, so no data is lost; the snapshot that was just taken is
//! always kept.
//!
//! **Not here**: when a snapshot is due ([`crate::snapshot::schedule`]), the thread that takes it, and the log, which
//! its owner releases.

use crate::disk::removal;
use crate::error::StorageError;
use crate::snapshot;
use crate::snapshot::writer::{LogDependency, SnapshotOptions, Taken, write_after_log};
use crate::tree::Tree;
use corral_proto::Zxid;
use parking_lot::RwLock;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

pub enum SnapshotOutcome {
    Taken {
        /// The transaction in the name of the snapshot.
        start: Zxid,
        took: Duration,
        bytes: u64,
        /// All kept snapshots include everything up to this zxid, so they do not need the log before it.
        release_log_upto: Option<Zxid>,
    },
    Failed(StorageError),
    /// The snapshot was cancelled, or the tree was tentative when it was to begin.
    BrokenOff,
}

/// Takes a snapshot unless `cancel` is set. Then deletes the `corrupt` snapshots, which it replaces, and all but the
/// newest `keep` snapshots. With `keep` as `None`, nothing is deleted. The snapshot gets its final name only when
/// everything that is in it is durable in the `log`.
pub fn take_snapshot(
    log: LogDependency<impl Fn(Zxid) -> bool>,
    options: &SnapshotOptions,
    tree: &RwLock<Tree>,
    corrupt: &[PathBuf],
    keep: Option<usize>,
    wall_ms: i64,
    cancel: &AtomicBool,
) -> SnapshotOutcome {
    conclude(write_after_log(options, tree, wall_ms, cancel, log), options, corrupt, keep, cancel)
}

/// The part of [`take_snapshot`] that follows the writing of the snapshot.
pub fn conclude(
    written: Result<Option<Taken>, StorageError>,
    options: &SnapshotOptions,
    corrupt: &[PathBuf],
    keep: Option<usize>,
    cancel: &AtomicBool,
) -> SnapshotOutcome {
    let taken = match written {
        Ok(Some(taken)) => taken,
        Ok(None) => return SnapshotOutcome::BrokenOff,
        Err(error) => return SnapshotOutcome::Failed(error),
    };
    tracing::info!(
        "Snapshotting: {} to {}: {} nodes, {} MiB, taken in {} ms",
        taken.footer.start,
        taken.path.display(),
        taken.footer.nodes,
        taken.file_bytes >> 20,
        taken.took.as_millis()
    );

    let release_log_upto = match keep {
        Some(keep) => delete_replaced(options, &taken, corrupt, keep, cancel),
        None => None,
    };
    SnapshotOutcome::Taken { start: taken.footer.start, took: taken.took, bytes: taken.file_bytes, release_log_upto }
}

/// Deletes the snapshots that `taken` replaces. Returns the zxid up to which the log may be deleted.
fn delete_replaced(
    options: &SnapshotOptions,
    taken: &Taken,
    corrupt: &[PathBuf],
    keep: usize,
    cancel: &AtomicBool,
) -> Option<Zxid> {
    // A corrupt snapshot of the same transaction was replaced under its name.
    let corrupt: Vec<PathBuf> = corrupt.iter().filter(|path| **path != taken.path).cloned().collect();

    let mut snapshots = match snapshot::list(&options.dir) {
        Ok(snapshots) => snapshots,
        Err(error) => {
            tracing::warn!("cannot list old snapshots to delete them: {error}");
            return None;
        }
    };
    // Somebody may have put newer snapshots into the directory. This server has neither written nor read them, so they
    // replace nothing.
    snapshots.retain(|(start, _)| *start <= taken.footer.start);

    let (old, release_log_upto) = retain(&snapshots, &corrupt, keep);
    let old = old.iter().map(|(_, path)| path).filter(|path| !corrupt.contains(path));
    for path in corrupt.iter().chain(old) {
        if !corrupt.contains(path) && snapshot::spare::keep(&*options.files, path) {
            continue;
        }
        if let Err(error) = removal::remove_gently(&*options.files, path, cancel) {
            tracing::warn!("cannot delete the snapshot {}: {error}", path.display());
        }
    }
    release_log_upto
}

/// Decides what may be deleted when `keep` snapshots are kept. `snapshots` are sorted, newest first. Returns
/// the snapshots older than the newest `keep` intact ones, and the zxid up to which the log may be deleted.
/// `None` means that the whole log is needed, because there are fewer than `keep` intact snapshots.
pub fn retain<'a>(
    snapshots: &'a [(Zxid, PathBuf)],
    corrupt: &[PathBuf],
    keep: usize,
) -> (&'a [(Zxid, PathBuf)], Option<Zxid>) {
    assert!(snapshots.is_sorted_by(|newer, older| newer.0 >= older.0), "the newest snapshots are kept");

    let mut intact = 0;
    for (index, (start, path)) in snapshots.iter().enumerate() {
        if corrupt.contains(path) {
            continue;
        }
        intact += 1;
        if intact == keep {
            return (&snapshots[index + 1..], Some(*start));
        }
    }
    (&[], None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txnlog::SyncBarrier;

    fn snapshots(starts: &[i64]) -> Vec<(Zxid, PathBuf)> {
        starts.iter().map(|start| (Zxid(*start), PathBuf::from(format!("{start}")))).collect()
    }

    #[test]
    fn zookeeper_2574_the_newest_snapshots_are_kept_with_the_log_after_the_oldest_of_them() {
        let all = snapshots(&[9, 7, 5, 3]);
        assert_eq!(retain(&all, &[], 3), (&all[3..], Some(Zxid(5))));
        assert_eq!(retain(&all[..3], &[], 3), (&all[..0], Some(Zxid(5))));
        assert_eq!(retain(&all[..2], &[], 3), (&all[..0], None), "the whole log replaces the third snapshot");
        assert_eq!(retain(&[], &[], 3), (&[][..], None));
    }

    /// Regression: they displaced all of the server's own snapshots, and the log was released too.
    #[test]
    fn snapshots_from_the_future_do_not_count_as_kept() {
        let dir = crate::temp_dir();
        for start in 7..10 {
            std::fs::write(dir.path().join(snapshot::file_name(Zxid(start))), "").unwrap();
        }
        let files = crate::disk::files::real();
        let compression = snapshot::format::Compression::None;
        let options = SnapshotOptions { files, dir: dir.path().to_owned(), compression, rate_limit: 0 };
        let tree = RwLock::new(Tree::new(1));
        let log = LogDependency { is_durable: |_| true, barrier: SyncBarrier::default() };
        let outcome = take_snapshot(log, &options, &tree, &[], Some(3), 0, &AtomicBool::new(false));
        assert!(dir.path().join(snapshot::file_name(Zxid::ZERO)).exists());
        assert!(matches!(outcome, SnapshotOutcome::Taken { release_log_upto: None, .. }));
    }

    #[test]
    fn zookeeper_3231_corrupt_snapshots_do_not_count_as_kept() {
        let all = snapshots(&[9, 7, 5, 3, 1]);
        let corrupt = ["7", "3"].map(PathBuf::from);
        assert_eq!(retain(&all, &corrupt, 2), (&all[3..], Some(Zxid(5))));
        assert_eq!(retain(&all, &corrupt, 3), (&all[5..], Some(Zxid(1))));
        assert_eq!(retain(&all, &corrupt, 4), (&all[..0], None));
    }
}
