//! Monitors the snapshot directory while the server runs. Its disk may be full, read-only or broken, another disk may
//! be mounted over it, and other programs may delete files there. None of that stops writes, because the log has
//! everything. But the server logs the problem, and takes no snapshot that a restart would not find.
//!
//! **Not here**: when a snapshot is taken, and retries after a failure.

use super::high_water_mark::{HighWaterMark, STANDALONE};
use super::layout::DataLayout;
use crate::disk::files::Files;
use crate::disk::opened_dir::OpenedDir;
use crate::disk::replace_file::make_dir;
use crate::error::StorageError;
use corral_proto::Zxid;
use std::path::Path;

/// The snapshot directory and the data directory around it, as they were when they were opened.
#[derive(Clone, Debug)]
pub struct SnapshotDir {
    data: OpenedDir,
    snapshots: OpenedDir,
    /// The role that the high-water mark records.
    role: Option<&'static str>,
    /// The current problem was logged.
    is_reported: bool,
}

impl SnapshotDir {
    pub fn new(data: &Path, snapshots: &Path) -> Result<SnapshotDir, StorageError> {
        Ok(SnapshotDir {
            data: OpenedDir::new(data)?,
            snapshots: OpenedDir::new(snapshots)?,
            role: None,
            is_reported: false,
        })
    }

    pub(crate) fn of(layout: &DataLayout) -> Result<SnapshotDir, StorageError> {
        let role = layout.member.is_none().then_some(STANDALONE);
        Ok(SnapshotDir { role, ..SnapshotDir::new(&layout.data_dir, &layout.snapshot_dir())? })
    }

    /// Checks that a restart will find what is written to the directories now. Returns [`StorageError::Refused`] if
    /// another disk is mounted over one of them.
    pub fn check(&self) -> Result<(), StorageError> {
        self.data.check()?;
        self.snapshots.check()
    }

    /// Writes the high-water mark, and records how much of the log is `committed`, and the members' `floors`.
    /// Fails if `dataDir` was replaced.
    pub fn store_progress(
        &self,
        files: &dyn Files,
        mark: HighWaterMark,
        committed: Zxid,
        floors: &str,
    ) -> Result<(), StorageError> {
        self.data.check()?;
        mark.write_with_commit_point(files, self.data.path(), committed, floors, self.role)
    }

    /// The periodic check. Makes a deleted snapshot directory again, and logs every other problem once. Returns
    /// true if the directories are in place.
    pub fn monitor(&mut self, files: &dyn Files) -> bool {
        let path = self.snapshots.path().to_owned();
        // Only a missing directory is made again, and only in its own data directory: not in one that covers it.
        if self.data.check().is_ok() && matches!(path.try_exists(), Ok(false)) {
            match make_dir(files, &path).and_then(|()| OpenedDir::new(&path)) {
                Ok(made) => {
                    tracing::error!("{} was deleted; recreating it, but the snapshots in it are lost", path.display());
                    self.snapshots = made;
                }
                Err(error) => {
                    self.report(&error);
                    return false;
                }
            }
        }

        if let Err(error) = self.check() {
            self.report(&error);
            return false;
        }

        if self.is_reported {
            self.is_reported = false;
            tracing::info!("{} can be used again", path.display());
        }
        true
    }

    fn report(&mut self, error: &StorageError) {
        if !self.is_reported {
            self.is_reported = true;
            tracing::error!("{error}. Writes continue, but no snapshots are taken, so the log grows");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::RealFiles;
    use std::fs;

    #[test]
    fn a_deleted_directory_is_made_again_but_not_on_another_disk() {
        let home = crate::temp_dir();
        let [data, away] = ["data", "away"].map(|name| home.path().join(name));
        let snapshots = data.join("snapshots");
        fs::create_dir_all(&snapshots).unwrap();
        let mut dir = SnapshotDir::new(&data, &snapshots).unwrap();
        fs::remove_dir(&snapshots).unwrap();
        assert!(dir.monitor(&RealFiles));
        assert!(snapshots.exists());
        fs::rename(&data, &away).unwrap();
        assert!(!dir.monitor(&RealFiles));
        assert!(!data.exists());
        fs::create_dir(&data).unwrap();
        assert!(!dir.monitor(&RealFiles));
        assert!(!snapshots.exists());
        fs::remove_dir(&data).unwrap();
        fs::rename(&away, &data).unwrap();
        assert!(dir.monitor(&RealFiles));
    }
}
