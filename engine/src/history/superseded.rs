//! Preserves a history that a leader's snapshot or a truncation is about to delete, for a server that purges nothing.
//!
//! Its files get hard links in `corral-log.superseded-N` and `corral-snapshots.superseded-N`. Tools can read these directories, and
//! no server does. If the original directory is a mount point, the new one is inside it.
//!
//! **Invariant**: the history itself is not changed, so a crash leaves at most a redundant copy.

use super::layout::DataLayout;
use crate::disk::files::Files;
use crate::disk::replace_file::{make_dir, sync_dir};
use crate::error::StorageError;
use crate::snapshot::{self, fuzzy_range};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The name of the copies of `dir`, before their number.
fn prefix(dir: &Path) -> String {
    format!("{}.superseded-", dir.file_name().unwrap_or_default().display())
}

/// All copies, each with its number.
fn list(layout: &DataLayout) -> Vec<(u32, PathBuf)> {
    let mut copies = Vec::new();
    for (home, dir) in [(&layout.data_dir, layout.snapshot_dir()), (&layout.log_home, layout.log_dir())] {
        let (entries, prefix) = ([home, &dir].into_iter().flat_map(fs::read_dir).flatten().flatten(), prefix(&dir));
        let number = |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_prefix(&prefix)?.parse().ok();
        copies.extend(entries.filter_map(|entry| Some((number(&entry)?, entry.path()))));
    }
    copies
}

/// Preserves all snapshots and these segments. Returns the directory that has the segments.
///
/// # Errors
/// [`StorageError::Io`] and [`StorageError::Full`].
pub fn keep(files: &dyn Files, layout: &DataLayout, segments: &[PathBuf]) -> Result<PathBuf, StorageError> {
    let number = list(layout).iter().map(|(number, _)| number.saturating_add(1)).max().unwrap_or(1);
    let dir = layout.snapshot_dir();
    let snapshots = snapshot::list(&dir)?.into_iter().map(|(_, path)| path).chain([dir.join(fuzzy_range::FILE)]);
    let first = copy(files, &dir, &Vec::from_iter(snapshots), number)?;
    copy(files, &layout.log_dir(), segments, number).inspect_err(|_| _ = fs::remove_dir_all(first))
}

fn copy(files: &dyn Files, dir: &Path, paths: &[PathBuf], number: u32) -> Result<PathBuf, StorageError> {
    let fill = |to: PathBuf| {
        make_dir(files, &to)?;
        let linked = paths.iter().try_for_each(|path| link(files, path, &to).map_err(StorageError::io("keep", path)));
        linked.and_then(|()| sync_dir(files, &to)).inspect_err(|_| _ = fs::remove_dir_all(&to)).map(|()| to)
    };
    let name = format!("{}{number}", prefix(dir));
    match fill(dir.with_file_name(&name)) {
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::CrossesDevices => fill(dir.join(name)),
        filled => filled,
    }
}

/// Links a file into `dir` if it exists, or copies it on a file system without hard links.
fn link(files: &dyn Files, path: &Path, dir: &Path) -> io::Result<()> {
    let to = dir.join(path.file_name().unwrap_or_default());
    files.link(path, &to).or_else(|error| match error.kind() {
        ErrorKind::NotFound => Ok(()),
        ErrorKind::PermissionDenied | ErrorKind::Unsupported => {
            fs::copy(path, &to).and_then(|_| files.sync(&File::open(&to)?))
        }
        _ => Err(error),
    })
}

/// Deletes all copies, because purging has been turned on. The server must have restored its own history.
pub fn purge(layout: &DataLayout) {
    for (_, dir) in list(layout) {
        match fs::remove_dir_all(&dir) {
            Ok(()) => tracing::info!("purged {}", dir.display()),
            Err(error) => tracing::warn!("cannot purge {}: {error}; delete it", dir.display()),
        }
    }
}
