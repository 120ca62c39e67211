//! Quarantines a log and snapshots that this member must no longer use, because they are corrupt or a leader replaces
//! them. They are kept under names that no server reads.
//!
//! **Invariant**: before the data is renamed, the epochs file records that the history is lost. A crash in between
//! leaves a member that does not vote.
//!
//! **Not here**: when this is right (the callers).

use super::linked_copy;
use crate::disk::files::Files;
use crate::disk::replace_file::sync_dir;
use crate::error::StorageError;
use crate::history::files::epochs::{Epochs, StoredEpochs};
use crate::history::files::high_water_mark::HighWaterMark;
use crate::history::files::layout::DataLayout;
use crate::snapshot;
use crate::txnlog::segment;
use corral_proto::Zxid;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The reason in the name of a corrupt history.
const DAMAGED: &str = "damaged";

/// The reason in the name of a history that has diverged, from a leader's or from its own digests.
const GIVEN_UP: &str = "given-up";

/// Quarantines a history that cannot be restored. The epochs record that it is lost, so this member no longer votes.
/// Returns the new place of the log. After an error, the next start quarantines the rest. Returns `corruption` if there
/// are no epochs: then nobody knows what this member has promised, and it must not go on by itself.
pub fn corrupt(files: &Arc<dyn Files>, layout: &DataLayout, corruption: StorageError) -> Result<PathBuf, StorageError> {
    if StoredEpochs::read(&layout.data_dir, &layout.log_home)?.promised_in_any_copy().is_none() {
        return Err(corruption);
    }

    // This comes first. From here on the member does not vote, even if some of its history is still in place.
    Epochs::open_with_copy(files.clone(), &layout.data_dir, &layout.log_home, Zxid::ZERO)?.mark_history_lost()?;

    move_to_quarantine(&**files, &layout.snapshot_dir(), DAMAGED)?;
    let quarantined = move_to_quarantine(&**files, &layout.log_dir(), DAMAGED)?;
    HighWaterMark::forget(&**files, &layout.data_dir)?;
    Ok(quarantined)
}

/// Quarantines the whole history, because a leader that does not know it replaces it. `epochs` record that this member
/// has lost its own history. Returns the new place of the log. After an error, the member does not vote from its next
/// start on.
pub fn diverged(files: &dyn Files, layout: &DataLayout, epochs: &mut Epochs) -> Result<PathBuf, StorageError> {
    epochs.mark_history_lost()?;
    snapshot::spare::delete(files, &layout.snapshot_dir());
    move_to_quarantine(files, &layout.snapshot_dir(), GIVEN_UP)?;
    move_to_quarantine(files, &layout.log_dir(), GIVEN_UP)
}

/// Keeps a copy of the whole history, because a committed part of it is about to be removed. Returns the place of the
/// log's copy. An error leaves the history unchanged.
pub fn copy(files: &dyn Files, layout: &DataLayout) -> Result<PathBuf, StorageError> {
    let snapshots = link_to_quarantine(files, &layout.snapshot_dir())?;
    let log = link_to_quarantine(files, &layout.log_dir());
    if log.is_err() {
        let _ = linked_copy::remove(files, &snapshots);
    }
    log
}

/// Returns true if an earlier [`copy`] has the newest snapshot and the first segment.
pub(crate) fn has_copy(layout: &DataLayout) -> Result<bool, StorageError> {
    let has_snapshot = snapshot::list(&layout.snapshot_dir())?.first().is_none_or(|(_, path)| is_copied(path));
    let has_log = segment::list(&layout.log_dir())?.first().is_none_or(|(_, path)| is_copied(path));
    Ok(has_snapshot && has_log)
}

/// Returns true if `dir` has the name that [`corrupt`] gives a log or a directory of snapshots.
pub fn is_named_corrupt(dir: &Path) -> bool {
    linked_copy::has_reason(dir, DAMAGED)
}

/// Returns true if a copy of the file's directory has this file. Files are compared by their headers, because a copy
/// need not be a hard link, and a segment is renamed when it is closed.
fn is_copied(path: &Path) -> bool {
    let Some(dir) = path.parent() else { return false };
    let Ok(header) = read_header(path) else { return false };

    let copies = linked_copy::list(dir, GIVEN_UP);
    let mut entries = copies.iter().flat_map(|(_, copy)| fs::read_dir(copy)).flatten().flatten();
    entries.any(|entry| read_header(&entry.path()).is_ok_and(|other| other == header))
}

/// The beginning of a file. It identifies a segment by its salt, and a snapshot by its zxid and time.
fn read_header(path: &Path) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    File::open(path)?.take(512).read_to_end(&mut header)?;
    Ok(header)
}

/// Makes a copy of all files in `dir`.
fn link_to_quarantine(files: &dyn Files, dir: &Path) -> Result<PathBuf, StorageError> {
    let io = StorageError::io("list", dir);
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(io)? {
        let entry = entry.map_err(io)?;
        // Directories are not part of the history: the one in which a leader's snapshot was adopted, or `lost+found`.
        if entry.file_type().map_err(io)?.is_file()
            && entry.path().extension().is_none_or(|extension| extension != "new")
        {
            paths.push(entry.path());
        }
    }

    // The first segment comes last, because `has_copy` takes it as the sign of a complete copy.
    paths.sort();
    paths.reverse();

    linked_copy::create(files, dir, &paths, &free_name(dir, GIVEN_UP))
}

/// A name that contains the reason, and is unused both beside and inside `dir`. No server reads such a directory.
fn free_name(dir: &Path, why: &str) -> String {
    let is_free = |name: &String| !dir.with_file_name(name).exists() && !dir.join(name).exists();
    (1..).map(|number| linked_copy::name(dir, why, number)).find(is_free).expect("there is always another number")
}

/// Renames a directory so that its name says why, and creates an empty one in its place.
fn move_to_quarantine(files: &dyn Files, dir: &Path, why: &str) -> Result<PathBuf, StorageError> {
    if dir.is_symlink() {
        tracing::warn!(
            "{} is a symbolic link, and is replaced by a directory on its parent's disk; move it back to its own disk \
             at the next restart",
            dir.display()
        );
    }

    let quarantined = dir.with_file_name(free_name(dir, why));
    files.rename(dir, &quarantined).map_err(StorageError::io("quarantine", dir))?;
    if let Err(error) = files.make_dir(dir) {
        // On a full disk this is tried again.
        let _ = files.rename(&quarantined, dir);
        return Err(StorageError::io("create the directory", dir)(error));
    }
    sync_dir(files, dir.parent().unwrap_or(dir))?;
    Ok(quarantined)
}
