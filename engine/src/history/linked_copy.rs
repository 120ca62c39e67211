//! Copies files of a history as hard links, so that they outlive purging and truncation.
//!
//! **Invariants**: the originals are not changed, and a failed copy is removed.
//!
//! **Not here**: which files are copied, and for how long they are kept (`quarantine`, `superseded`).

use crate::disk::files::Files;
use crate::disk::removal;
use crate::disk::replace_file::{make_dir, sync_dir};
use crate::error::StorageError;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The name of a copy of `dir`, such as `corral-log.superseded-1`.
pub(super) fn name(dir: &Path, why: &str, number: u32) -> String {
    format!("{}{number}", prefix(dir, why))
}

fn prefix(dir: &Path, why: &str) -> String {
    format!("{}.{why}-", dir.file_name().unwrap_or_default().display())
}

/// The copies of `dir` that were made for this reason, in the order of their numbers.
pub(super) fn list(dir: &Path, why: &str) -> Vec<(u32, PathBuf)> {
    let prefix = prefix(dir, why);
    let number = |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_prefix(&prefix)?.parse().ok();
    let entries = dir.ancestors().take(2).flat_map(fs::read_dir).flatten().flatten();

    let mut copies: Vec<_> = entries.filter_map(|entry| Some((number(&entry)?, entry.path()))).collect();
    copies.sort();
    copies
}

/// Links `paths`, which are files in `dir`, into a new directory `name`, and returns that. It is beside `dir`, or inside
/// it if `dir` is on another file system than its parent.
pub(super) fn create(files: &dyn Files, dir: &Path, paths: &[PathBuf], name: &str) -> Result<PathBuf, StorageError> {
    let fill = |to: PathBuf| {
        make_dir(files, &to)?;
        let linked = paths.iter().try_for_each(|path| link(files, path, &to).map_err(StorageError::io("keep", path)));
        linked.and_then(|()| sync_dir(files, &to)).inspect_err(|_| _ = remove(files, &to))?;
        Ok(to)
    };

    match fill(dir.with_file_name(name)) {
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

/// Deletes a copy.
pub(super) fn remove(files: &dyn Files, copy: &Path) -> io::Result<()> {
    let mut paths = fs::read_dir(copy)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    for path in paths {
        // An incremental deletion begins with a rename, which can fail on a full disk.
        removal::remove(files, &path).or_else(|_| files.remove(&path))?;
    }
    files.remove_dir(copy)
}
