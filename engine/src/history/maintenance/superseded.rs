//! Quarantines a history that a leader's snapshot or a truncation is about to delete.
//!
//! Its files get hard links in `corral-log.superseded-N` and `corral-snapshots.superseded-N`. Tools can read these
//! directories, and no server does. If the original directory is a mount point, the new one is inside it. If the server
//! purges, a copy stays as long as its files would have stayed in the history.
//!
//! **Invariant**: the history itself is not changed, so a crash leaves at most a redundant copy.

use super::linked_copy;
use crate::disk::files::Files;
use crate::error::StorageError;
use crate::history::files::layout::DataLayout;
use crate::snapshot::{self, fuzzy_range};
use std::path::{Path, PathBuf};

/// The reason in the names of the copies.
const SUPERSEDED: &str = "superseded";

fn copies_of(dir: &Path) -> Vec<(u32, PathBuf)> {
    linked_copy::list(dir, SUPERSEDED)
}

/// The copies of the snapshots and of the log.
fn list(layout: &DataLayout) -> Vec<(u32, PathBuf)> {
    [copies_of(&layout.snapshot_dir()), copies_of(&layout.log_dir())].concat()
}

/// Preserves all snapshots and these segments. Returns the directory that has the segments.
pub fn keep(files: &dyn Files, layout: &DataLayout, segments: &[PathBuf]) -> Result<PathBuf, StorageError> {
    let number = list(layout).iter().map(|(number, _)| number.saturating_add(1)).max().unwrap_or(1);
    let dir = layout.snapshot_dir();
    let snapshots = snapshot::list(&dir)?.into_iter().map(|(_, path)| path).chain([dir.join(fuzzy_range::FILE)]);

    let copy = |dir: &Path, paths: &[PathBuf]| {
        linked_copy::create(files, dir, paths, &linked_copy::name(dir, SUPERSEDED, number))
    };
    let snapshot_copy = copy(&dir, &Vec::from_iter(snapshots))?;
    let log_copy = copy(&layout.log_dir(), segments);
    if log_copy.is_err() {
        let _ = linked_copy::remove(files, &snapshot_copy);
    }
    log_copy
}

/// Deletes each copy that is older than `keep` snapshots or `keep` other copies. Returns true if it has deleted any.
pub(super) fn expire(files: &dyn Files, snapshot_dir: &Path, log_dir: &Path, keep: usize) -> bool {
    let snapshots = snapshot::list(snapshot_dir).unwrap_or_default();
    let snapshot_copies = copies_of(snapshot_dir);
    let mut retained = Vec::new();
    for (number, copy) in snapshot_copies.iter().rev().take(keep) {
        let later = snapshots.iter().filter(|(zxid, _)| !copy.join(snapshot::file_name(*zxid)).exists());
        if later.count() < keep {
            retained.push(*number);
        }
    }

    let mut has_deleted = false;
    for (number, copy) in copies_of(log_dir).iter().chain(&snapshot_copies) {
        if retained.contains(number) {
            continue;
        }
        match linked_copy::remove(files, copy) {
            Ok(()) => {
                tracing::info!("purged {}", copy.display());
                has_deleted = true;
            }
            Err(error) => tracing::warn!("cannot purge {}: {error}; delete it", copy.display()),
        }
    }
    has_deleted
}
