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

/// Returns true if the name of `copy` gives this reason, whichever directory it was made of.
pub(super) fn has_reason(copy: &Path, why: &str) -> bool {
    copy.file_name().is_some_and(|name| name.to_string_lossy().contains(&prefix(Path::new(""), why)))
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

/// Links `paths`, which are files in `dir`, into a new directory `name`, and returns that. It is beside `dir`, or
/// inside it if `dir` is on another file system than its parent.
pub(super) fn create(files: &dyn Files, dir: &Path, paths: &[PathBuf], name: &str) -> Result<PathBuf, StorageError> {
    match create_at(files, paths, dir.with_file_name(name)) {
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::CrossesDevices => {
            create_at(files, paths, dir.join(name))
        }
        result => result,
    }
}

fn create_at(files: &dyn Files, paths: &[PathBuf], copy: PathBuf) -> Result<PathBuf, StorageError> {
    make_dir(files, &copy)?;
    if let Err(error) = link_all(files, paths, &copy) {
        let _ = remove(files, &copy);
        return Err(error);
    }
    Ok(copy)
}

fn link_all(files: &dyn Files, paths: &[PathBuf], dir: &Path) -> Result<(), StorageError> {
    for path in paths {
        link(files, path, dir).map_err(StorageError::io("keep", path))?;
    }
    sync_dir(files, dir)
}

/// Links a file into `dir` if it exists, or copies it on a file system without hard links.
fn link(files: &dyn Files, path: &Path, dir: &Path) -> io::Result<()> {
    let to = dir.join(path.file_name().unwrap_or_default());
    let Err(error) = files.link(path, &to) else { return Ok(()) };

    match error.kind() {
        ErrorKind::NotFound => Ok(()),
        ErrorKind::PermissionDenied | ErrorKind::Unsupported => {
            fs::copy(path, &to)?;
            files.sync(&File::open(&to)?)
        }
        _ => Err(error),
    }
}

pub(super) fn remove(files: &dyn Files, copy: &Path) -> io::Result<()> {
    let mut paths = fs::read_dir(copy)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();

    for path in paths {
        // An incremental deletion begins with a rename, which can fail on a full disk.
        if removal::remove(files, &path).is_err() {
            files.remove(&path)?;
        }
    }
    files.remove_dir(copy)
}
