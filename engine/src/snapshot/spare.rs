//! Recycles the file of a purged snapshot for the next one.
//!
//! To free the blocks of a large file stalls the log on a file system that discards them. To overwrite them does not.
//! The spare takes the space that the next snapshot needs anyway. Its name ends in `.new`, so every start deletes it.
//!
//! **Invariants**: only a snapshot that would be deleted becomes the spare. It is overwritten only when it has durably
//! lost its name, has no other, and is not open anywhere.

use super::coverage::Probe;
use crate::disk::bulk::BulkFile;
use crate::disk::files::Files;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

const NAME: &str = "spare.new";

/// Makes a purged snapshot the spare. Returns false if the caller must delete it instead.
pub(crate) fn keep(files: &dyn Files, snapshot: &Path) -> bool {
    let spare = snapshot.with_file_name(NAME);
    is_reusable(files, snapshot) && !spare.exists() && files.rename(snapshot, &spare).is_ok()
}

fn is_reusable(files: &dyn Files, path: &Path) -> bool {
    let bytes_min = files.thresholds().recycled_bytes_min;
    let is_own =
        fs::symlink_metadata(path).is_ok_and(|file| file.is_file() && file.nlink() == 1 && file.len() >= bytes_min);
    is_own && files.is_open_elsewhere(path).is_ok()
}

/// Opens the file for a new snapshot at `path`: the spare if it may be overwritten, or else a new one.
pub(super) fn reuse_or_create(files: &dyn Files, path: &Path) -> io::Result<BulkFile> {
    let created = BulkFile::create(files, path)?;
    let spare = path.with_file_name(NAME);
    if !spare.exists() {
        return Ok(created);
    }

    files.sync_dir(path.parent().unwrap_or(path))?;
    let is_unused = is_reusable(files, &spare) && matches!(files.is_open_elsewhere(&spare), Ok(false));
    if is_unused && permissions(&spare) == permissions(path) && files.rename(&spare, path).is_ok() {
        Probe::SnapshotRecycled.hit();
        return BulkFile::open(files, path);
    }

    // A reader keeps the contents of an unlinked file.
    Probe::SpareSnapshotInUse.hit();
    let _ = files.remove(&spare);
    Ok(created)
}

/// Who may read a file. What an operator has granted for one snapshot must not extend to later ones.
fn permissions(path: &Path) -> Option<impl PartialEq> {
    let file = fs::metadata(path).ok()?;
    let mut acl = [0; 1024];
    let acl_len = rustix::fs::getxattr(path, "system.posix_acl_access", &mut acl[..]);
    Some((file.mode(), file.uid(), file.gid(), acl_len, acl))
}

/// The size of the spare in `dir`. Zero if there is none.
pub(crate) fn bytes(dir: &Path) -> u64 {
    fs::metadata(dir.join(NAME)).map_or(0, |file| file.len())
}

/// Frees the space of the spare in `dir`. Returns true if there was one.
pub fn delete(files: &dyn Files, dir: &Path) -> bool {
    bytes(dir) > 0 && files.remove(&dir.join(NAME)).is_ok()
}
