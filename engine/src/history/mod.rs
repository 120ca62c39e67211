//! The history of one member: everything that it keeps on its disks.
//!
//! A start reads, decides, and only then writes. The server and the simulator run all four steps, and tools stop before
//! the last:
//!
//! 1. [`Inventory::read`] lists what the directories hold.
//! 2. [`StartPlan::new`] checks that the parts are there and belong together, or returns a [`Refusal`].
//! 3. [`StartPlan::recover`] loads the tree, and checks that no acknowledged write is missing.
//! 4. [`Recovery::apply`] makes the planned changes, and returns the opened [`History`].
//!
//! The [`catalog`] lists every file that the directories can hold.
//!
//! [`adoption`] installs a snapshot from the leader in a crash-safe way, and [`quarantine`] keeps a history that must
//! no longer be used. A [`Hold`] is the lock that a tool holds on the directory of a stopped server.
//!
//! **Invariants**: a start that is refused changes nothing; the high-water mark file `corral-log-end` is deleted
//! before the log is truncated or replaced.
//!
//! **Not here**: when a member does all this; locks and threads (the server).

mod files;
mod maintenance;
mod start;
mod stored;

pub use files::{
    catalog, cluster_id, epochs, from_backup, high_water_mark, identity, layout, log_location, retired, session_secret,
};
pub use maintenance::{adoption, compaction, purge, quarantine, retention, scrub, superseded, truncation};
pub use start::{base_snapshot, inventory, recovery, refusal, restore, start_plan};

pub use files::snapshot_dir::SnapshotDir;
pub use inventory::Inventory;
pub use layout::DataLayout;
pub use recovery::Recovery;
pub use refusal::Refusal;
pub use start::apply::check_usable;
pub use start_plan::StartPlan;
pub use stored::{Hold, LocateError, StoredHistory, find_log};

use crate::disk::files::Files;
use crate::disk::opened_dir::OpenedDir;
use crate::error::StorageError;
use crate::tree::summary;
use corral_proto::Zxid;
use epochs::Epochs;
use high_water_mark::HighWaterMark;
use identity::Identity;
use restore::Restored;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct History {
    files: Arc<dyn Files>,
    layout: DataLayout,
    identity: Identity,
    log: OpenedDir,
    snapshots: SnapshotDir,
    unfinished: Vec<PathBuf>,
    /// The last zxid of a restored backup, until [`History::take_from_backup`] clears it when the server first serves.
    from_backup: Option<Zxid>,
}

impl History {
    /// The epochs of this member, whose log ends with `last`.
    pub fn epochs(&self, last: Zxid) -> Result<Epochs, StorageError> {
        self.layout.epochs(&self.files, last)
    }

    /// The epochs with which this member enters its elections, after it has `restored` its data.
    pub fn epochs_for(&self, restored: &Restored) -> Result<Epochs, StorageError> {
        let last = restored.recovered.last;
        let mut epochs = self.epochs(last)?;
        epochs.rank_founder(last, || summary::has_writes(&restored.tree))?;
        Ok(epochs)
    }

    /// Records in the epochs of a former member, if there are any, that it runs standalone from `last` on.
    pub fn mark_standalone(&self, last: Zxid) -> Result<(), StorageError> {
        let DataLayout { data_dir, log_home, .. } = &self.layout;

        if Epochs::are_in(data_dir)? {
            self.epochs(last)?.mark_standalone(last)?;
        } else if Epochs::are_in(log_home)? {
            // Restoring the file in `dataDir` would mark an emptied server as a member that has lost its history.
            Epochs::open(self.files.clone(), log_home, last)?.mark_standalone(last)?;
        }
        Ok(())
    }

    /// Large files that a killed server had not finished. Deleting them takes time, so the caller does that.
    pub fn take_unfinished(&mut self) -> Vec<PathBuf> {
        std::mem::take(&mut self.unfinished)
    }

    /// Returns true if the data was restored from a backup and has not been served since.
    pub fn is_from_backup(&self) -> bool {
        self.from_backup.is_some()
    }

    /// The last zxid of the backup if the data was restored from one. A standalone server keeps this marker.
    pub fn restored_upto(&self) -> Option<Zxid> {
        self.from_backup
    }

    /// Returns the last zxid of the backup if the data was restored from one and has not been served since, and deletes
    /// the marker file `corral-restored`.
    pub fn take_from_backup(&mut self) -> Option<Zxid> {
        let last = self.from_backup.take()?;
        from_backup::forget(&*self.files, &self.layout.data_dir);
        Some(last)
    }

    /// The files with which the operator lets this member count without the other voters.
    pub fn initialize_files(&self) -> impl Iterator<Item = PathBuf> {
        self.layout.homes().into_iter().map(|dir| dir.join("initialize")).filter(|file| file.exists())
    }

    /// Deletes the operator's `initialize` files, because a leader has synchronized this member. A copy of its
    /// directories must not inherit the permission to count without the other voters.
    pub fn remove_initialize_files(&self) {
        for file in self.initialize_files() {
            if let Err(error) = self.files.remove(&file) {
                tracing::warn!(
                    "cannot delete {}: {error}; delete it, because this server is no longer new",
                    file.display()
                );
            }
        }
    }

    pub fn layout(&self) -> &DataLayout {
        &self.layout
    }

    /// The directory of the log's segments, as it was when it was opened.
    pub fn log_dir(&self) -> &OpenedDir {
        &self.log
    }

    pub fn snapshots(&self) -> &SnapshotDir {
        &self.snapshots
    }

    /// Stores the directory state that [`SnapshotDir::monitor`] has found on another thread.
    pub fn found_snapshots(&mut self, found: SnapshotDir) {
        self.snapshots = found;
    }

    /// Returns the high-water mark for a log that has reached `logged`, without persisting it.
    pub fn high_water_mark(&self, logged: Zxid) -> HighWaterMark {
        HighWaterMark { history: self.identity, logged }
    }

    /// How much of the log was committed at its last high-water mark. Zero if that is not known.
    pub fn recorded_commit_point(&self) -> Zxid {
        HighWaterMark::commit_point(&self.layout.data_dir, self.identity).unwrap_or_default()
    }

    /// The floors of the members at that mark, as a line that only the protocol interprets.
    pub fn recorded_floors(&self) -> String {
        HighWaterMark::floors(&self.layout.data_dir, self.identity).unwrap_or_default()
    }

    /// Recreates the identity files that another program has deleted. The directories must be in place.
    pub fn keep_identity(&self) {
        let [data_dir, log_home] = self.layout.homes();
        for dir in [data_dir, log_home, &self.layout.log_dir(), &self.layout.snapshot_dir()] {
            let file = dir.join(identity::FILE);
            // An error here, such as a full disk, is tried again with the next check.
            if matches!(file.try_exists(), Ok(false)) && self.identity.write(&*self.files, dir).is_ok() {
                tracing::warn!("{} was deleted by another program; recreating it", file.display());
            }
        }
    }

    /// Prepares the history to be truncated or replaced. Nothing else may use its files any more. After an error, the
    /// history must not be changed.
    pub fn release(&self) -> Result<(), StorageError> {
        self.check_directories()?;
        HighWaterMark::forget(&*self.files, &self.layout.data_dir)
    }

    /// Checks that the directories are still those that were opened.
    pub fn check_directories(&self) -> Result<(), StorageError> {
        self.log.check()?;
        self.snapshots.check()
    }

    /// Quarantines a log and snapshots that have diverged from the leader's, and continues with empty directories.
    /// Returns the path of the quarantined data.
    pub fn quarantine_diverged(&mut self, epochs: &mut Epochs) -> Result<PathBuf, StorageError> {
        let log = quarantine::diverged(&*self.files, &self.layout, epochs)?;
        self.open_again()?;
        Ok(log)
    }

    /// Preserves a copy of the history, and returns its path ([`quarantine::copy`]).
    pub fn keep_copy(&self) -> Result<PathBuf, StorageError> {
        quarantine::copy(&*self.files, &self.layout)
    }

    /// Opens the directories that have replaced the quarantined ones. Both get the identity, which lets an operator
    /// move the log to another disk, and lets a start detect another server's snapshots.
    fn open_again(&mut self) -> Result<(), StorageError> {
        let snapshot_dir = self.layout.snapshot_dir();
        let log_dir = self.layout.log_dir();
        for dir in [&snapshot_dir, &log_dir] {
            if let Err(error) = self.identity.write(&*self.files, dir) {
                tracing::warn!("{}: {error}; will retry", dir.display());
            }
        }

        self.log = OpenedDir::new(&log_dir)?;
        self.snapshots = SnapshotDir::of(&self.layout)?;
        Ok(())
    }
}
