//! Identifies the directories that belong together. A server's data has a random number as its identity, which is
//! stored in the directory of the log, in that of its segments, and in that of the snapshots.
//!
//! A disk that is not mounted looks like an empty directory. Two swapped disks look like the server's own. The
//! number reveals both: it is written before anything is acknowledged, so a directory without it, or with
//! another number, is the wrong one.
//!
//! **Invariant**: while the number changes, the data directory has none ([`Identity::write_all`]). So a crash in
//! between never leaves two numbers that differ, which would look like swapped disks.
//!
//! **Not here**: what a server does when the numbers differ.

use crate::disk::files::Files;
use crate::disk::metadata_file::MetadataFile;
use crate::disk::replace_file::remove_durably;
use crate::error::StorageError;
use std::fmt;
use std::path::Path;

pub const FILE: &str = "corral-identity";

/// The random number of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity(pub u64);

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Identity {
    /// Reads the number in `dir`. Returns `None` if the file does not exist.
    pub fn read(dir: &Path) -> Result<Option<Identity>, StorageError> {
        let Some(file) = MetadataFile::read(dir, FILE)? else { return Ok(None) };
        file.required("history", Identity::parse).map(Some)
    }

    pub(crate) fn parse(digits: &str) -> Option<Identity> {
        u64::from_str_radix(digits, 16).ok().map(Identity)
    }

    /// Writes the number into `dir` and makes it durable.
    pub fn write(self, files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
        MetadataFile::write(files, dir, FILE, &format!("history={self}\n"))
    }

    /// Gives this number to all directories of a history. They may have another one. After an error, `data_dir` may
    /// have no number.
    pub fn write_all(self, files: &dyn Files, data_dir: &Path, log_dirs: &[&Path]) -> Result<(), StorageError> {
        remove_durably(files, data_dir, FILE)?;
        for dir in log_dirs {
            self.write(files, dir)?;
        }
        self.write(files, data_dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::RealFiles;

    #[test]
    fn an_identity_is_read_back() {
        let dir = crate::temp_dir();
        assert_eq!(Identity::read(dir.path()).unwrap(), None);
        for number in [7, u64::MAX] {
            Identity(number).write(&RealFiles, dir.path()).unwrap();
            assert_eq!(Identity::read(dir.path()).unwrap(), Some(Identity(number)));
        }
    }
}
