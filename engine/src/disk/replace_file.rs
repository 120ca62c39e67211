//! Crash-safe names, and small files that are replaced as a whole.
//!
//! The bytes are written under a temporary name and synced. Then the file is renamed, and the directory is
//! synced. A crash at any moment leaves either the old or the new contents under the name. When the call
//! returns, the new contents are durable.
//!
//! That needs free space for a second file. A file that must change even on a full disk has a *spare*, `….spare`: a
//! second file that is already there. The two are written alternately (`replace_in_turn`).

use super::files::Files;
use crate::error::StorageError;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Makes the names in `dir` durable.
pub fn sync_dir(files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
    files.sync_dir(dir).map_err(StorageError::io("sync the directory", dir))
}

/// Creates a directory if it does not exist, and makes its name durable.
pub fn make_dir(files: &dyn Files, path: &Path) -> Result<(), StorageError> {
    if !path.is_dir() {
        files.make_dir(path).map_err(StorageError::io("create the directory", path))?;
    }
    sync_dir(files, path.parent().unwrap_or(path))
}

/// Deletes the file `name` in `dir` if it exists, and makes that durable.
pub(crate) fn remove_durably(files: &dyn Files, dir: &Path, name: &str) -> Result<(), StorageError> {
    let path = dir.join(name);
    if path.try_exists().map_err(StorageError::io("check for", &path))? {
        files.remove(&path).map_err(StorageError::io("delete", &path))?;
        sync_dir(files, dir)?;
    }
    Ok(())
}

/// Replaces the contents of the file `name` in `dir` with `bytes`. A crash may leave an unfinished file whose name ends
/// in `.new`. After an error, the file has either the old or the new contents.
pub fn replace_file(files: &dyn Files, dir: &Path, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
    let path = dir.join(name);
    let unnamed = dir.join(format!("{name}.new"));

    create_synced(files, &unnamed, bytes).map_err(StorageError::io("write", &unnamed))?;
    files.rename(&unnamed, &path).map_err(StorageError::io("replace", &path))?;
    sync_dir(files, dir)
}

fn create_synced(files: &dyn Files, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = files.create(path, false)?;
    files.write(&file, bytes, 0)?;
    files.sync(&file)
}

/// Replaces a file like [`replace_file`], and needs no space if it has a spare. The new contents go to the spare. Once
/// they are durable, the two files exchange their names.
pub(crate) fn replace_in_turn(files: &dyn Files, dir: &Path, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
    let spare = dir.join(spare_name(name));
    if overwrite_spare(files, &spare, bytes).is_ok() && files.exchange(&spare, &dir.join(name)).is_ok() {
        return sync_dir(files, dir);
    }

    replace_file(files, dir, name, bytes)?;
    keep_spare(files, dir, name, bytes);
    Ok(())
}

/// Overwrites a spare in place and syncs it. Fails if it has another hard link.
fn overwrite_spare(files: &dyn Files, spare: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = files.open(spare, None)?;
    if file.metadata()?.nlink() > 1 {
        return Err(io::ErrorKind::ResourceBusy.into());
    }

    files.write(&file, bytes, 0)?;
    files.set_len(&file, bytes.len() as u64)?;
    files.sync(&file)
}

/// Makes a spare for the file `name`, unless it has one. On a full disk it gets none.
pub(crate) fn keep_spare(files: &dyn Files, dir: &Path, name: &str, bytes: &[u8]) {
    let spare = spare_name(name);
    // A copy of the directory that was made with hard links has the same files. Their contents must stay.
    let is_usable = fs::metadata(dir.join(&spare)).is_ok_and(|metadata| metadata.nlink() == 1 && metadata.len() > 0);
    if !is_usable {
        let _ = replace_file(files, dir, &spare, bytes);
    }
}

fn spare_name(name: &str) -> String {
    format!("{name}.spare")
}
