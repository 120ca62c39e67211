//! Reads what ZooKeeper and earlier conversions have left in a server's directories.
//!
//! **Invariant**: nothing is written.
//!
//! **Not here**: what follows from it ([`crate::storage::policy`]).

use super::late_writes::{self, LateWrites};
use super::volumes::{IMPORTED, Volumes, has_apache_data, is_dir, is_mount_point, names, numbered, path_of};
use super::{import, revert};
use crate::conversion::apache::directory::{LEVEL, log_zxid};
use corral_engine::StorageError;
use corral_engine::history::Inventory;
use corral_engine::history::layout::LOG_DIR;
use std::path::{Path, PathBuf};

/// The facts that complement an [`Inventory`].
#[derive(Debug)]
pub(crate) struct ConversionState {
    /// `version-2` in `dataDir`.
    pub(crate) data: ApacheDir,
    /// `version-2` in a separate `dataLogDir`.
    pub(crate) log: Option<ApacheDir>,
    /// ZooKeeper's directory from before the latest import.
    pub(crate) imported: Option<PathBuf>,
    pub(crate) import: Option<InterruptedImport>,
    pub(crate) revert: Option<CommittedRevert>,
    pub(crate) late_writes: Option<LateWrites>,
}

/// The directory `version-2` in `home`.
#[derive(Debug)]
pub(crate) struct ApacheDir {
    pub(crate) home: PathBuf,
    pub(crate) exists: bool,
    pub(crate) has_data: bool,
    pub(crate) has_logs: bool,
    pub(crate) is_link_or_mount: bool,
}

/// An import that has left its staging directory.
#[derive(Debug)]
pub(crate) struct InterruptedImport {
    pub(crate) number: u32,
    pub(crate) staged: PathBuf,
    pub(crate) is_committed: bool,
    /// The converted log is staged or in its place.
    pub(crate) has_log: bool,
}

/// A revert that was interrupted after its commit point.
#[derive(Debug)]
pub(crate) struct CommittedRevert {
    pub(crate) number: u32,
    /// A directory that it has created for Corral's files, and that is not there.
    pub(crate) missing: Option<PathBuf>,
}

impl ConversionState {
    pub(crate) fn read(inventory: &Inventory) -> Result<ConversionState, StorageError> {
        let volumes = Volumes::new(&inventory.data_dir.path, &inventory.log_home.path);

        Ok(ConversionState {
            data: ApacheDir::read(volumes.data)?,
            log: volumes.log.map(ApacheDir::read).transpose()?,
            imported: volumes.imported()?,
            import: InterruptedImport::read(volumes)?,
            revert: CommittedRevert::read(volumes)?,
            late_writes: late_writes::find(volumes),
        })
    }

    pub(crate) fn apache_dirs(&self) -> impl Iterator<Item = &ApacheDir> {
        [&self.data].into_iter().chain(&self.log)
    }

    /// Returns true if ZooKeeper would find a snapshot or a log here.
    pub(crate) fn has_apache_data(&self) -> bool {
        self.apache_dirs().any(|dir| dir.has_data)
    }
}

impl ApacheDir {
    fn read(home: &Path) -> Result<ApacheDir, StorageError> {
        let path = home.join(LEVEL);

        Ok(ApacheDir {
            home: home.to_owned(),
            exists: is_dir(&path)?,
            has_data: has_apache_data(home)?,
            has_logs: names(&path)?.iter().any(|name| log_zxid(name).is_some()),
            is_link_or_mount: path.is_symlink() || is_mount_point(&path),
        })
    }
}

impl InterruptedImport {
    fn read(volumes: Volumes<'_>) -> Result<Option<InterruptedImport>, StorageError> {
        let Some(number) = numbered(volumes.data, import::STAGED)? else { return Ok(None) };
        let staged_log = path_of(volumes.log_home(), import::STAGED, number).join(LOG_DIR);

        Ok(Some(InterruptedImport {
            number,
            staged: path_of(volumes.data, import::STAGED, number),
            is_committed: is_dir(&path_of(volumes.data, IMPORTED, number))?,
            has_log: is_dir(&staged_log)? || is_dir(&volumes.log_home().join(LOG_DIR))?,
        }))
    }
}

impl CommittedRevert {
    fn read(volumes: Volumes<'_>) -> Result<Option<CommittedRevert>, StorageError> {
        let Some(number) = numbered(volumes.data, revert::COMMITTED)? else { return Ok(None) };

        for home in volumes.each() {
            let dir = path_of(home, revert::REVERTED, number);
            if !is_dir(&dir)? {
                return Ok(Some(CommittedRevert { number, missing: Some(dir) }));
            }
        }
        Ok(Some(CommittedRevert { number, missing: None }))
    }
}
