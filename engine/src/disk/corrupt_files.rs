//! Keeps corrupt files for inspection after a repair has replaced them.
//!
//! A corrupt file gets a hard link in its directory, `damaged-…`, which no server reads. The repair then deletes the
//! original name like that of any other file.
//!
//! **Invariant**: a directory holds at most [`KEPT`] such files, and none when a log segment needs their space.
//!
//! **Not here**: detecting corruption ([`crate::history::scrub`]), and the repair (the server).

use super::{files::Files, removal};
use crate::error::StorageError;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Upper bound for the number of corrupt files that are kept in one directory.
pub const KEPT: usize = 3;

const PREFIX: &str = "damaged-";

/// Keeps a corrupt file under a second name, which is returned. Deletes others if there are too many.
pub fn keep(files: &dyn Files, path: &Path) -> Result<PathBuf, StorageError> {
    let dir = path.parent().unwrap_or(path);
    let kept = dir.join(format!("{PREFIX}{}", path.file_name().unwrap_or_default().display()));
    link_with_eviction(files, dir, path, &kept).map_err(StorageError::io("keep a copy of", path))?;
    Ok(kept)
}

/// Links `path` as `kept`, after deleting the files that would exceed [`KEPT`].
fn link_with_eviction(files: &dyn Files, dir: &Path, path: &Path, kept: &Path) -> io::Result<()> {
    let mut others = list(dir)?;
    others.retain(|other| other != kept);
    let surplus = (others.len() + 1).saturating_sub(KEPT);
    for other in others.iter().take(surplus) {
        removal::remove(files, other)?;
    }

    if kept.exists() {
        removal::remove(files, kept)?;
    }
    files.link(path, kept)
}

/// Deletes all kept files in `dir`, because the disk is full. Returns false if there are none.
pub fn delete_all(files: &dyn Files, dir: &Path) -> bool {
    let kept = list(dir).unwrap_or_default();
    for path in &kept {
        let _ = removal::remove(files, path);
    }
    !kept.is_empty()
}

/// The kept files in `dir`, by name. The zxid or number in a name grows, so the oldest files usually come first.
fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut kept = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if is_kept(path.file_name()) {
            kept.push(path);
        }
    }
    kept.sort();
    Ok(kept)
}

fn is_kept(name: Option<&OsStr>) -> bool {
    name.is_some_and(|name| name.to_string_lossy().starts_with(PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::RealFiles;

    #[test]
    fn the_newest_corrupt_files_are_kept_until_their_space_is_needed() {
        let dir = crate::temp_dir();
        let names =
            || list(dir.path()).unwrap().iter().map(|path| fs::read_to_string(path).unwrap()).collect::<Vec<_>>();
        for name in ["log-1", "log-2", "log-3", "log-2", "log-4", "log-0"] {
            let path = dir.path().join(name);
            fs::write(&path, name).unwrap();
            let kept = keep(&RealFiles, &path).unwrap();
            fs::remove_file(path).unwrap();
            assert_eq!(fs::read_to_string(kept).unwrap(), name);
            assert!(names().len() <= KEPT);
        }
        assert_eq!(names(), ["log-0", "log-3", "log-4"]);
        assert!(delete_all(&RealFiles, dir.path()));
        assert!(names().is_empty());
        assert!(!delete_all(&RealFiles, dir.path()));
    }
}
