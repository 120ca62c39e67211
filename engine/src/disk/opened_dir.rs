//! Checks whether a path still refers to the directory that was opened. A disk that is mounted over a directory hides
//! it: its files live on, but a new file under that path lands on the other disk.
//!
//! The directory stays open. Otherwise overlayfs and FUSE may give it another inode number once the kernel has evicted
//! it, and other file systems may give its inode number to a new directory.
//!
//! **Not here**: what a server does then.

use crate::error::StorageError;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A directory as it was when it was opened.
#[derive(Clone, Debug)]
pub struct OpenedDir {
    path: PathBuf,
    dir: Arc<File>,
}

impl OpenedDir {
    /// Remembers which directory is at `path` now.
    pub fn new(path: &Path) -> Result<OpenedDir, StorageError> {
        // This needs no permission to read it.
        let flags = libc::O_PATH | libc::O_DIRECTORY;
        let dir = OpenOptions::new().read(true).custom_flags(flags).open(path);
        let dir = dir.map_err(StorageError::io("open the directory", path))?;
        Ok(OpenedDir { path: path.to_owned(), dir: Arc::new(dir) })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the path still leads to this directory. Returns [`StorageError::Refused`] if it leads to another one
    /// or nowhere.
    pub fn check(&self) -> Result<(), StorageError> {
        let number = |data: Metadata| (data.dev(), data.ino());
        let problem = match fs::metadata(&self.path).map(number) {
            Ok(now) if self.dir.metadata().is_ok_and(|opened| number(opened) == now) => return Ok(()),
            Ok(_) => "is no longer the directory that the server opened at startup",
            Err(error) if error.kind() == ErrorKind::NotFound => "directory no longer exists",
            Err(error) => return Err(StorageError::io("read the metadata of", &self.path)(error)),
        };

        let why = format!(
            "this {problem}; was a disk mounted over it? If so, the mount hides its files: unmount the disk, or stop \
             the server and move the files onto it"
        );
        Err(StorageError::Refused { path: self.path.clone(), why })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_directory_is_noticed_and_the_old_one_is_recognized_again() {
        let home = crate::temp_dir();
        let [dir, away] = ["dir", "away"].map(|name| home.path().join(name));
        fs::create_dir(&dir).unwrap();
        let opened = OpenedDir::new(&dir).unwrap();
        fs::write(dir.join("file"), "").unwrap();
        opened.check().unwrap();
        fs::rename(&dir, &away).unwrap();
        assert!(matches!(opened.check(), Err(StorageError::Refused { .. })));
        fs::create_dir(&dir).unwrap();
        assert!(matches!(opened.check(), Err(StorageError::Refused { .. })));
        fs::remove_dir(&dir).unwrap();
        fs::rename(&away, &dir).unwrap();
        opened.check().unwrap();
    }

    /// Regression test: ext4 gives the number of a deleted directory to the next one.
    #[test]
    fn a_new_directory_is_not_taken_for_the_deleted_one() {
        let home = crate::temp_dir();
        let dir = home.path().join("dir");
        fs::create_dir(&dir).unwrap();
        let opened = OpenedDir::new(&dir).unwrap();
        fs::remove_dir(&dir).unwrap();
        fs::create_dir(&dir).unwrap();
        assert!(matches!(opened.check(), Err(StorageError::Refused { .. })));
    }
}
