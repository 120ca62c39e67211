//! Replaces this member's history with a snapshot from the leader. The snapshot replaces the tree, all
//! snapshots and the whole log.
//!
//! The snapshot is first written to a directory of its own. Once it is durable there under its final name, it
//! *is* the history: all other snapshots and the log are deleted, then the adopted one moves to its final
//! place. A crash before that point leaves the old history. After a later crash, the next start completes the
//! remaining steps ([`finish`]).
//!
//! Other orders are not safe. Deleting first would lose transactions that this member has acknowledged. Moving
//! the snapshot first could leave it beside a log of another history.
//!
//! **Not here**: receiving the snapshot, and the tree that is served afterwards.

use crate::disk::files::Files;
use crate::disk::removal;
use crate::disk::replace_file::{make_dir, sync_dir};
use crate::error::StorageError;
use crate::snapshot;
use crate::snapshot::received::ReceivedSnapshot;
use crate::snapshot::writer::{SnapshotOptions, take};
use crate::tree::Tree;
use crate::txnlog::format::FIRST_BATCH;
use crate::txnlog::segment;
use crate::txnlog::segment_factory::{close_as_empty, make_empty};
use corral_proto::Zxid;
use parking_lot::RwLock;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

/// The directory of an adopted snapshot until it moves to its final place.
pub fn staging_dir(snapshots: &Path) -> PathBuf {
    snapshots.join("adopted")
}

/// Makes `tree` the history. After this call a restore from `options.dir` and `log` gives this tree and an empty log.
/// Nothing else may use the directories during the call. After an error, the history is either the old one or the new
/// one.
pub fn adopt(options: &SnapshotOptions, log: &Path, tree: &RwLock<Tree>, wall_ms: i64) -> Result<(), StorageError> {
    adopt_file(options, log, tree, wall_ms, None)
}

/// Like [`adopt`], but uses the file that was written while `tree` was `received`, if that has succeeded.
pub fn adopt_received(
    options: &SnapshotOptions,
    log: &Path,
    tree: &RwLock<Tree>,
    wall_ms: i64,
    received: &ReceivedSnapshot,
) -> Result<(), StorageError> {
    adopt_file(options, log, tree, wall_ms, received.durable_file())
}

fn adopt_file(
    options: &SnapshotOptions,
    log: &Path,
    tree: &RwLock<Tree>,
    wall_ms: i64,
    written: Option<PathBuf>,
) -> Result<(), StorageError> {
    // The next start would complete an adoption that an error has interrupted, and delete everything that was logged
    // since.
    finish(&*options.files, &options.dir, log)?;

    // `finish` must not need space on a full disk, and here it has no segment to delete.
    if segment::list(log)?.is_empty() {
        make_empty(&*options.files, log)?;
    }

    let staging = staging_dir(&options.dir);
    make_dir(&*options.files, &staging)?;
    if let Some(written) = written {
        let staged = staging.join(snapshot::file_name(tree.read().last_applied()));
        options.files.rename(&written, &staged).map_err(StorageError::io("rename the snapshot to", &staged))?;
    } else {
        // No clients are served meanwhile, so no rate limit is needed.
        let staged = SnapshotOptions { dir: staging, rate_limit: 0, ..options.clone() };
        take(&staged, tree, wall_ms, &AtomicBool::new(false))?.expect("a tree that has just arrived is not tentative");
    }

    finish(&*options.files, &options.dir, log).map(drop)
}

/// Makes one of the existing snapshots, the one of `zxid`, the whole history, like [`adopt`].
pub(crate) fn keep_only(files: &dyn Files, snapshots: &Path, log: &Path, zxid: Zxid) -> Result<(), StorageError> {
    let staging = staging_dir(snapshots);
    make_dir(files, &staging)?;

    let kept = snapshots.join(snapshot::file_name(zxid));
    let staged = staging.join(snapshot::file_name(zxid));
    files.link(&kept, &staged).map_err(StorageError::io("link the snapshot to", &staged))?;

    finish(files, snapshots, log).map(drop)
}

/// Returns true if an adopted snapshot is the history, and [`finish`] has yet to delete everything else. A staging
/// directory that cannot be listed may hold one.
pub fn is_unfinished(snapshots: &Path) -> bool {
    let staging = staging_dir(snapshots);
    match snapshot::list(&staging) {
        Ok(adopted) => !adopted.is_empty(),
        Err(_) => staging.exists(),
    }
}

/// Completes an adoption that a crash interrupted. Call it before a restore. Returns the zxid of the adopted
/// snapshot, or `None` if there was nothing to complete.
pub fn finish(files: &dyn Files, snapshots: &Path, log: &Path) -> Result<Option<Zxid>, StorageError> {
    let staging = staging_dir(snapshots);
    if !staging.try_exists().map_err(StorageError::io("inspect", &staging))? {
        return Ok(None);
    }

    for entry in fs::read_dir(&staging).map_err(StorageError::io("list", &staging))? {
        let path = entry.map_err(StorageError::io("list", &staging))?.path();
        if path.extension().is_some_and(|extension| extension == "new") {
            files.remove(&path).map_err(StorageError::io("delete", &path))?;
        }
    }

    let Some((zxid, adopted)) = snapshot::list(&staging)?.into_iter().next() else {
        // The previous process may have been killed between the final rename and its syncs. If a power loss undid that
        // rename, the next start would complete the adoption again, and delete everything that was logged since.
        sync_dir(files, snapshots)?;
        sync_dir(files, &staging)?;
        return Ok(None);
    };
    // The previous process may have been killed before it synced the adopted snapshot's name, and the old history is
    // about to go.
    sync_dir(files, &staging)?;

    clear_log(files, log)?;
    for (_, path) in snapshot::list(snapshots)? {
        removal::remove(files, &path).map_err(StorageError::io("delete the snapshot", &path))?;
    }
    // The deletions must be durable before the rename. A snapshot with a higher zxid that reappears after a
    // power loss would be taken for the newest history.
    sync_dir(files, snapshots)?;

    let destination = snapshots.join(snapshot::file_name(zxid));
    files.rename(&adopted, &destination).map_err(StorageError::io("rename the snapshot to", &destination))?;
    sync_dir(files, snapshots)?;
    sync_dir(files, &staging)?;
    Ok(Some(zxid))
}

/// Durably replaces the log with one empty segment.
fn clear_log(files: &dyn Files, log: &Path) -> Result<(), StorageError> {
    let segments = segment::list(log)?.into_iter().map(|(_, path)| path).collect();
    let (empty, others) = close_as_empty(files, log, segments)?;
    for path in others.iter().rev() {
        removal::remove(files, path).map_err(StorageError::io("delete the segment", path))?;
    }

    match empty {
        Some(path) => removal::truncate(files, &path, FIRST_BATCH.into())
            .map_err(StorageError::io("truncate the segment", &path))?,
        // All of them were corrupt. Beside a snapshot, a log without segments counts as missing, which costs the vote.
        None => make_empty(files, log)?,
    }
    sync_dir(files, log)
}
