//! The history of one member: everything that it keeps on its disks. [`History`] opens it, checks that it is complete,
//! and changes it as a whole. Server and simulator start with [`History::open`]. Tools, which change nothing, use
//! [`History::read`].
//!
//! | where | what |
//! |---|---|
//! | `dataLogDir/corral-log` | the log ([`crate::txnlog`]) |
//! | `dataDir/corral-snapshots` | the snapshots ([`crate::snapshot`]) |
//! | `dataDir/epochs`, with a copy in `dataLogDir` | `acceptedEpoch` and `currentEpoch` ([`epochs`]) |
//! | `corral-identity` in all of them | the *identity*, a random ID that ties the directories together ([`identity`]) |
//! | `dataDir/corral-log-end` | the log's high-water mark: the last zxid that it is known to have reached ([`high_water_mark`]) |
//! | `dataDir/corral-restored` | a marker that the data was restored from a backup ([`from_backup`]) |
//! | `dataDir/corral.lock` | the lock file, which also stores the path of the log so that tools can find it ([`log_location`]) |
//!
//! `directory_check` compares the identities at startup. [`adoption`] installs a snapshot from the leader in a crash-safe way.
//! To *set aside* a history is to quarantine its directories under other names ([`quarantine`]). A [`Hold`] is the lock that a
//! tool holds on the directory of a stopped server.
//!
//! **Invariants**: startup changes nothing as long as a part is missing; the high-water mark file `corral-log-end` is deleted
//! before the log is truncated or replaced.
//!
//! **Not here**: when a member does all this; locks and threads (the server).

mod directory_check;
mod snapshot_dir;
mod stored;

pub mod adoption;
pub mod cluster_id;
pub mod compaction;
pub mod epochs;
pub mod from_backup;
pub mod high_water_mark;
pub mod identity;
pub mod layout;
pub mod log_location;
pub mod purge;
pub mod quarantine;
pub mod restore;
pub mod retention;
pub mod scrub;
pub mod superseded;
pub mod truncation;

pub use directory_check::missing_volume;
pub use layout::DataLayout;
pub use snapshot_dir::SnapshotDir;
pub use stored::{Hold, StoredHistory, find_log};

/// The former name of [`DataLayout`].
#[deprecated(note = "renamed to `DataLayout`")]
pub type Places = DataLayout;

/// The former name of [`high_water_mark`].
#[deprecated(note = "renamed to `high_water_mark`")]
pub mod known_end {
    pub use super::high_water_mark::{HighWaterMark as KnownEnd, *};
}

/// The former name of [`quarantine`].
#[deprecated(note = "renamed to `quarantine`")]
pub mod set_aside {
    pub use super::quarantine::{diverged as given_up, *};
}

/// The former name of [`layout`].
#[deprecated(note = "renamed to `layout`")]
pub mod places {
    #[expect(deprecated)]
    pub use super::Places;
    pub use super::layout::*;
}

/// The former name of [`log_location`].
#[deprecated(note = "renamed to `log_location`")]
pub mod log_place {
    pub use super::log_location::*;
}

use crate::coverage::Probe;
use crate::disk::files::Files;
use crate::disk::opened_dir::OpenedDir;
use crate::disk::removal;
use crate::disk::replace_file::{make_dir, sync_dir};
use crate::error::StorageError;
use corral_proto::Zxid;
use directory_check::Missing;
use epochs::Epochs;
use high_water_mark::HighWaterMark;
use identity::Identity;
use restore::{Progress, Restored};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The opened history of a member.
#[derive(Clone, Debug)]
pub struct History {
    files: Arc<dyn Files>,
    layout: DataLayout,
    identity: Identity,
    /// The identity that replaces the current one if `log.acceptLoss` accepts a loss of data.
    next_identity: Identity,
    log: OpenedDir,
    snapshots: SnapshotDir,
    unfinished: Vec<PathBuf>,
    /// The last zxid of a restored backup, until [`History::take_from_backup`] clears it when the server first serves.
    from_backup: Option<Zxid>,
}

impl History {
    /// Checks that the data is complete, and creates the files of a new server. `dataDir` and `dataLogDir` (the latter is
    /// `log_home`, and both are the [`DataLayout::homes`]) must exist, and no other server may use them. A new history gets the
    /// identity `new`, which must be random.
    ///
    /// # Errors
    /// [`StorageError::Refused`]: a part is missing, or belongs to another server. Nothing was changed then.
    pub fn open(files: Arc<dyn Files>, layout: DataLayout, new: Identity) -> Result<History, StorageError> {
        // The identities that are stored in `dataDir` (`found.0`) and in `dataLogDir` (`found.1`).
        let found = directory_check::identities(&layout.data_dir, &layout.log_home, &layout.log_dir())?;
        if let Some(old) = directory_check::find_log_in_data_dir(&layout, found.0)? {
            let why = format!(
                "the log of this server is still in {}, where it was before dataLogDir was set. Nothing was changed. \
                 Move the log and restart the server: mv {} {}",
                layout.data_dir.display(),
                old.display(),
                layout.log_home.display()
            );
            return Err(StorageError::Refused { path: layout.log_home, why });
        }
        let (log_dir, snapshot_dir) = (layout.log_dir(), layout.snapshot_dir());
        let identity = match directory_check::find_missing(&layout, found)? {
            // `lost` is the identity of the history whose data is missing. `log.acceptLoss` must be set to that value.
            Some(Missing { dir, why, lost }) if lost.is_some() && layout.accept_loss == lost => {
                tracing::error!("{}: {why} Starting anyway, because log.acceptLoss accepts the loss", dir.display());
                // Persist a flag that data was lost, so that the member does not vote until it has synchronized with a leader.
                layout.renounce_vote(&files)?;
                None
            }
            Some(Missing { dir, why, lost }) => {
                let remedy = match lost {
                    Some(lost) => format!("To start anyway and lose that data permanently, set log.acceptLoss={lost}"),
                    None => "To start empty, move both directories away".to_owned(),
                };
                return Err(StorageError::Refused { path: dir, why: format!("{why} Nothing was changed. {remedy}") });
            }
            None => found.0,
        };
        match identity {
            Some(identity) => {
                layout.check_owner()?;
                // The segments were deleted, or the log disk is missing. That is expected only if the member has quarantined
                // its history and has not resynchronized yet (`is_quarantined`).
                if layout.member.is_some() && directory_check::is_without_log(&layout)? && !layout.is_quarantined()? {
                    tracing::error!(
                        "{}: {} This server does not vote until it has synchronized with a leader",
                        log_dir.display(),
                        directory_check::missing_log_message(&layout, identity)?
                    );
                    layout.renounce_vote(&files)?;
                }
                mend_identity(&*files, &layout, identity);
                disown_old_log(&*files, &layout, identity);
            }
            None => {
                // Create this directory first. Once the history has an identity, a missing log directory counts as lost
                // data.
                make_usable(&*files, &log_dir)?;
                renew(&*files, &layout, new)?;
            }
        }
        let mut unfinished = Vec::new();
        for dir in [&log_dir, &snapshot_dir] {
            make_usable(&*files, dir)?;
            unfinished.append(&mut remove_unfinished(&*files, dir)?);
        }
        Ok(History {
            identity: identity.unwrap_or(new),
            next_identity: new,
            log: OpenedDir::new(&log_dir)?,
            snapshots: SnapshotDir::new(&layout.data_dir, &snapshot_dir)?,
            unfinished,
            from_backup: from_backup::read(&layout.data_dir),
            files,
            layout,
        })
    }

    /// Performs recovery at startup: rebuilds the tree from the newest intact snapshot and the log after it. `seed` is the hash
    /// seed of the tree, which prevents clients from choosing colliding names. Checks that nothing is missing at the end. A history
    /// that cannot be restored is quarantined if the other members can form a quorum without this one (`has_others`).
    ///
    /// # Errors
    /// As for [`restore::restore`]; [`StorageError::Refused`] if the end of the log is missing, with the setting that accepts
    /// the loss.
    pub fn restore(&mut self, seed: u64, mut progress: impl FnMut(Progress<'_>)) -> Result<Restored, StorageError> {
        match self.try_restore(seed, &mut progress) {
            Err(damage @ StorageError::Corrupt { .. }) if self.layout.has_others => {
                Probe::CorruptHistorySetAside.hit();
                let what = damage.to_string();
                let aside = quarantine::damaged(&self.files, &self.layout, damage)?;
                tracing::error!(
                    "{what}. The log is set aside as {}; read it with `corral-tool log`. This server does not vote \
                     until it has synchronized with a leader, which requires a quorum of the other members",
                    aside.display()
                );
                self.open_again()?;
                self.try_restore(seed, &mut progress)
            }
            other => other,
        }
    }

    fn try_restore(&mut self, seed: u64, progress: &mut impl FnMut(Progress<'_>)) -> Result<Restored, StorageError> {
        let (snapshots, log) = (self.layout.snapshot_dir(), self.layout.log_dir());
        if let Some(zxid) = adoption::finish(&*self.files, &snapshots, &log)? {
            Probe::SnapshotInstallResumed.hit();
            tracing::info!("finished the interrupted installation of the leader's snapshot of {zxid}");
        }
        // A killed process may have renamed its last snapshot to its final name without syncing the directory. The log is about
        // to continue from that snapshot, and retention to delete what it covers, so a power loss must not undo the rename.
        sync_dir(&*self.files, &snapshots)?;
        let restored = restore::restore(&snapshots, &log, seed, progress)?;
        // Preserve each corrupt file for analysis, as a hard link named `damaged-…`.
        restored.damage().iter().for_each(|damage| scrub::keep(&*self.files, damage));
        self.check_whole(&restored)?;
        self.check_end(&restored)?;
        self.claim_copied_log()?;
        Ok(restored)
    }

    /// Gives this history's identity to a log that was copied from another server. That must be durable before the next
    /// high-water mark is written, because a mismatch is refused from then on.
    fn claim_copied_log(&self) -> Result<(), StorageError> {
        let log_dir = self.layout.log_dir();
        match Identity::read(&log_dir) {
            Ok(Some(found)) if found != self.identity => {}
            Ok(_) | Err(StorageError::Corrupt { .. }) => return Ok(()),
            Err(error) => return Err(error),
        }

        tracing::warn!(
            "{}: this log was copied from another server, and now belongs to {}; if its snapshots were not copied \
             with it, stop the server and put its own log back",
            log_dir.display(),
            self.layout.data_dir.display()
        );
        if self.identity.write(&*self.files, &log_dir).is_err() {
            // A full disk must not prevent the start. A missing file is recreated when there is space.
            let file = log_dir.join(identity::FILE);
            self.files.remove(&file).map_err(StorageError::io("delete", &file))?;
            sync_dir(&*self.files, &log_dir)?;
        }
        Ok(())
    }

    /// Checks that the restored tree is a state that existed, or that a leader can still complete it.
    fn check_whole(&self, Restored { tree, snapshot, .. }: &Restored) -> Result<(), StorageError> {
        let (layout, Some((file, _))) = (&self.layout, snapshot.clone()) else { return Ok(()) };
        if !matches!(Epochs::peek(&layout.data_dir, &layout.log_home), Ok(Some(promised)) if promised.is_incomplete) {
            return tree.is_whole().map_err(|why| StorageError::Corrupt { file, offset: 0, why });
        }
        if layout.member.is_some() {
            return Ok(());
        }
        let why = "this member stopped before it had synchronized with its leader, so its snapshot may hold only parts of \
                   transactions. Nothing was changed. Use the data of another member; to serve this data anyway, delete epochs \
                   in dataDir and dataLogDir";
        Err(StorageError::Refused { path: layout.data_dir.clone(), why: why.to_owned() })
    }

    /// Checks that the restored history reaches the last known end of the log.
    fn check_end(&mut self, restored: &Restored) -> Result<(), StorageError> {
        let (layout, recovered) = (&self.layout, &restored.recovered);
        let Some(known) = HighWaterMark::read(&layout.data_dir)? else { return Ok(()) };
        if known.history != self.identity || !known.is_missing_from(recovered.last) {
            return Ok(());
        }
        Probe::LogEndMissing.hit();
        if layout.is_quarantined()? {
            // The member has quarantined its history, so the loss is already recorded.
            return HighWaterMark::forget(&*self.files, &layout.data_dir);
        }
        let why = format!(
            "the log ends with transaction {}, but it previously reached {}. Either this is an older copy, or its end \
             was lost, including the writes acknowledged after {}",
            recovered.last, known.logged, recovered.last
        );
        let log_dir = layout.log_dir();
        if layout.has_others {
            // `used` lists the segment files that make up the recovered log, oldest first.
            let end = recovered.used.last().map_or(log_dir, |(path, _)| path.clone());
            return Err(StorageError::Corrupt { file: end, offset: recovered.end.offset.into(), why });
        }
        if layout.accept_loss == Some(self.identity) {
            tracing::error!("{}: {why}. Starting anyway, because log.acceptLoss accepts the loss", log_dir.display());
            renew(&*self.files, layout, self.next_identity)?;
            self.identity = self.next_identity;
            return Ok(());
        }
        let why = format!(
            "{why}. Nothing was changed. Restore the newest log. To start with this one and lose the later writes \
             permanently, set log.acceptLoss={}",
            self.identity
        );
        Err(StorageError::Refused { path: log_dir, why })
    }

    /// The epochs of this member, whose log ends with `last`.
    ///
    /// # Errors
    /// See [`DataLayout::epochs`].
    pub fn epochs(&self, last: Zxid) -> Result<Epochs, StorageError> {
        self.layout.epochs(&self.files, last)
    }

    /// Large files that a killed server had not finished. Deleting them takes time, so the caller does that.
    pub fn take_unfinished(&mut self) -> Vec<PathBuf> {
        std::mem::take(&mut self.unfinished)
    }

    /// Returns true if the data was restored from a backup and has not been served since.
    pub fn is_from_backup(&self) -> bool {
        self.from_backup.is_some()
    }

    /// Returns the last zxid of the backup if the data was restored from one and has not been served since, and deletes the marker
    /// file `corral-restored`. The marker only serves to warn the operator if synchronization with a leader has changed the
    /// restored data.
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

    /// Where everything is.
    pub fn layout(&self) -> &DataLayout {
        &self.layout
    }

    /// The directory of the log's segments, as it was when it was opened.
    pub fn log_dir(&self) -> &OpenedDir {
        &self.log
    }

    /// The directory of the snapshots.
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

    /// Persists `logged` as the log's high-water mark, in `corral-log-end`.
    ///
    /// # Errors
    /// As for [`SnapshotDir::store_high_water_mark`].
    pub fn record_high_water_mark(&self, logged: Zxid) -> Result<(), StorageError> {
        self.snapshots.store_high_water_mark(&*self.files, self.high_water_mark(logged))
    }

    /// How much of the log was committed at its last high-water mark. Zero if that is not known.
    pub fn recorded_commit_point(&self) -> Zxid {
        HighWaterMark::commit_point(&self.layout.data_dir, self.identity).unwrap_or_default()
    }

    /// Recreates the identity files that another program has deleted. The directories must be in place.
    pub fn keep_identity(&self) {
        let log_dir = self.layout.log_dir();
        for dir in self.layout.homes().into_iter().chain([log_dir.as_path()]) {
            let file = dir.join(identity::FILE);
            // An error here, such as a full disk, is tried again with the next check.
            if matches!(file.try_exists(), Ok(false)) && self.identity.write(&*self.files, dir).is_ok() {
                tracing::warn!("{} was deleted by another program; recreating it", file.display());
            }
        }
    }

    /// Prepares the history to be truncated or replaced. Nothing else may use its files any more.
    ///
    /// # Errors
    /// A directory was replaced, or the log's high-water mark cannot be deleted. The history must not be changed then.
    pub fn release(&self) -> Result<(), StorageError> {
        self.check_directories()?;
        HighWaterMark::forget(&*self.files, &self.layout.data_dir)
    }

    /// Checks that the directories are still those that were opened.
    ///
    /// # Errors
    /// One of them was replaced or unmounted.
    pub fn check_directories(&self) -> Result<(), StorageError> {
        self.log.check()?;
        self.snapshots.check()
    }

    /// Quarantines a log and snapshots that have diverged from the leader's, and continues with empty directories. Returns the
    /// path of the quarantined data.
    ///
    /// # Errors
    /// See [`quarantine::diverged`].
    pub fn give_up(&mut self, epochs: &mut Epochs) -> Result<PathBuf, StorageError> {
        let aside = quarantine::diverged(&*self.files, &self.layout, epochs)?;
        self.open_again()?;
        Ok(aside)
    }

    /// Preserves a copy of the history, and returns its path ([`quarantine::copy`]).
    ///
    /// # Errors
    /// See [`quarantine::copy`].
    pub fn keep_copy(&self) -> Result<PathBuf, StorageError> {
        quarantine::copy(&*self.files, &self.layout)
    }

    /// Opens the directories that have replaced the quarantined ones. The new log directory gets the identity too, because it
    /// could not be moved to another disk without it.
    fn open_again(&mut self) -> Result<(), StorageError> {
        let log_dir = self.layout.log_dir();
        if let Err(error) = self.identity.write(&*self.files, &log_dir) {
            tracing::warn!("{}: {error}; will retry", log_dir.display());
        }
        self.log = OpenedDir::new(&log_dir)?;
        self.snapshots = SnapshotDir::new(&self.layout.data_dir, &self.layout.snapshot_dir())?;
        Ok(())
    }
}

/// Writes a new identity, for a new history or after an accepted loss. `log.acceptLoss` names the old identity, so its value
/// cannot accept a second loss.
fn renew(files: &dyn Files, layout: &DataLayout, identity: Identity) -> Result<(), StorageError> {
    // A member list without an identity belongs to the data beside it, so it stays valid if a crash interrupts this.
    let list_dir = layout.data_dir.join(layout::MEMBERSHIP_DIR);
    let old = list_dir.join(identity::FILE);
    if old.exists() {
        files.remove(&old).map_err(StorageError::io("delete", &old))?;
        sync_dir(files, &list_dir)?;
    }
    identity.write_all(files, &layout.data_dir, &[&layout.log_dir(), &layout.log_home])
}

/// Rewrites each identity file that is corrupt, or missing because the log was moved or quarantined.
fn mend_identity(files: &dyn Files, layout: &DataLayout, own: Identity) {
    for dir in [&layout.data_dir, &layout.log_home, &layout.log_dir()] {
        let found = Identity::read(dir);
        let is_wrong = matches!(found, Ok(None) | Err(StorageError::Corrupt { .. }));
        // An error here, such as a full disk, is tried again at the next start.
        if is_wrong && own.write(files, dir).is_ok() {
            let file = dir.join(identity::FILE);
            match found {
                // This is expected after an operator has moved `corral-log` to another disk without its parent's identity file.
                Ok(_) => tracing::info!("{} was missing; restoring it from its copy", file.display()),
                Err(_) => tracing::warn!("{} was corrupt; restoring it from its copy", file.display()),
            }
        }
    }
}

/// Deletes the identity file of a stale copy of the log, which stayed in `dataDir` when the log was copied to another disk.
/// Otherwise the copy could be mistaken for the log if that disk is ever not mounted.
fn disown_old_log(files: &dyn Files, layout: &DataLayout, own: Identity) {
    let (old, log_dir) = (layout.data_dir.join(layout::LOG_DIR), layout.log_dir());
    let inode = |dir: &Path| fs::metadata(dir).map(|data| (data.dev(), data.ino()));
    // A directory whose metadata cannot be read may be the log itself, under another name.
    let is_other = matches!((inode(&old), inode(&log_dir)), (Ok(old), Ok(log)) if old != log);
    if !is_other || !matches!(Identity::read(&old), Ok(Some(found)) if found == own) {
        return;
    }
    if files.remove(&old.join(identity::FILE)).is_ok() {
        let (log_dir, old) = (log_dir.display(), old.display());
        tracing::warn!("the log is in {log_dir}; {old} is an old copy that this server does not use");
    }
}

/// Creates a directory if there is none, and checks it with [`check_usable`].
fn make_usable(files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
    if !dir.is_dir() {
        make_dir(files, dir)?;
    }
    check_usable(files, dir)
}

/// Checks that files can be created in a directory. A full disk is not an error, because the server can run with one.
///
/// # Errors
/// [`StorageError::Refused`].
pub fn check_usable(files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
    let probe = dir.join(".corral-write-probe");
    match files.create(&probe, false).and_then(|_| files.remove(&probe)) {
        Err(error) if !matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            let hint = match error.kind() {
                io::ErrorKind::ReadOnlyFilesystem => "; if a systemd unit protects it, add it to ReadWritePaths",
                _ => "",
            };
            let why = format!("cannot write to the directory: {error}{hint}");
            Err(StorageError::Refused { path: dir.to_owned(), why })
        }
        _ => Ok(()),
    }
}

/// Deletes the files in `dir` that a killed server had not finished. They never got their final names, so nothing depends on
/// them. Files above [`removal::PIECE`] (8 MiB, one step of incremental deletion) are slow to delete. They are renamed instead,
/// because this server may need their names, and returned.
fn remove_unfinished(files: &dyn Files, dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let io = StorageError::io("clean up", dir);
    let mut large = Vec::new();
    for entry in fs::read_dir(dir).map_err(io)? {
        let path = entry.map_err(io)?.path();
        if path.extension().is_none_or(|extension| extension != "new") {
            continue;
        }
        if fs::metadata(&path).map_err(io)?.len() > removal::PIECE {
            let aside = path.with_extension("old.new");
            files.rename(&path, &aside).map_err(io)?;
            large.push(aside);
        } else {
            files.remove(&path).map_err(io)?;
        }
    }
    Ok(large)
}
