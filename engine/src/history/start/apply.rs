//! Carries out a start plan. This is the only place in which a start changes the log, the snapshots or their identity.
//!
//! **Invariants**: nothing is decided here. After a crash or an I/O error at any point, the next start makes a plan
//! that completes the rest. Only an accepted loss may have to be accepted again.

use super::inventory::Inventory;
use super::recovery::Recovery;
use super::restore::{self, Restored};
use super::start_plan::{StartPlan, Step};
use crate::coverage::Probe;
use crate::disk::files::Files;
use crate::disk::opened_dir::OpenedDir;
use crate::disk::removal;
use crate::disk::replace_file::{make_dir, remove_durably, sync_dir};
use crate::error::StorageError;
use crate::history::History;
use crate::history::files::from_backup;
use crate::history::files::high_water_mark::{self, HighWaterMark};
use crate::history::files::identity::{self, Identity};
use crate::history::files::layout::{self, DataLayout};
use crate::history::files::snapshot_dir::SnapshotDir;
use crate::history::maintenance::adoption;
use crate::history::maintenance::quarantine;
use crate::history::maintenance::scrub;
use corral_proto::Zxid;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

impl Recovery {
    /// Applies the plan, and returns the opened history with its tree. `dataDir` and `dataLogDir` must exist, and must
    /// have been locked since the inventory. `new` must be random; it is used if the history needs a new identity.
    /// `seed` is as for [`StartPlan::recover`].
    pub fn apply(self, files: Arc<dyn Files>, new: Identity, seed: u64) -> Result<(History, Restored), StorageError> {
        let mut history = History::apply_first_phase(files, &self.plan, new)?;
        let restored = history.apply_second_phase(self, new, seed)?;
        Ok((history, restored))
    }
}

impl History {
    /// Plans and applies the first phase of a start, for a caller that needs no tree. It has the requirements of
    /// [`Recovery::apply`]. If a part is missing or belongs to another server, it changes nothing and refuses.
    pub fn open(files: Arc<dyn Files>, layout: DataLayout, new: Identity) -> Result<History, StorageError> {
        let plan = StartPlan::new(Inventory::read(&layout)?, layout)?;
        History::apply_first_phase(files, &plan, new)
    }

    fn apply_first_phase(files: Arc<dyn Files>, plan: &StartPlan, new: Identity) -> Result<History, StorageError> {
        let layout = plan.layout.clone();
        let identity = plan.identity.unwrap_or(new);
        for step in &plan.steps {
            apply_step(&files, &layout, identity, step)?;
        }

        let mut unfinished = Vec::new();
        for dir in [layout.log_dir(), layout.snapshot_dir()] {
            make_usable(&*files, &dir)?;
            unfinished.append(&mut remove_unfinished(&*files, &dir)?);
        }

        Ok(History {
            identity,
            log: OpenedDir::new(&layout.log_dir())?,
            snapshots: SnapshotDir::of(&layout)?,
            unfinished,
            from_backup: from_backup::read(&layout.data_dir),
            files,
            layout,
        })
    }

    fn apply_second_phase(&mut self, recovery: Recovery, new: Identity, seed: u64) -> Result<Restored, StorageError> {
        let Recovery { plan, steps, data } = recovery;
        let snapshot_dir = self.layout.snapshot_dir();
        let log_dir = self.layout.log_dir();

        // A killed process may have renamed a snapshot, its own or an adopted one, without syncing the directory. The
        // log is about to continue from that snapshot, so a power loss must not undo the rename.
        if plan.inventory.adopted.is_none() {
            adoption::finish(&*self.files, &snapshot_dir, &log_dir)?;
        }
        sync_dir(&*self.files, &snapshot_dir)?;

        for step in &steps {
            if *step == Step::NewIdentity {
                self.identity = new;
            }
            apply_step(&self.files, &self.layout, self.identity, step)?;
        }

        if let Some(restored) = data {
            // The plan has accepted these snapshots, so they belong to this history from now on.
            if plan.inventory.snapshot_identity != Some(self.identity) {
                claim(&*self.files, &snapshot_dir, self.identity)?;
            }
            if plan.inventory.adopted.is_none() {
                return Ok(restored);
            }
        } else {
            self.open_again()?;
        }

        // An adoption or a quarantine has replaced the files that recovery has read.
        restore::restore(&snapshot_dir, &log_dir, seed, |_| ())
    }
}

fn apply_step(files: &Arc<dyn Files>, layout: &DataLayout, own: Identity, step: &Step) -> Result<(), StorageError> {
    match step {
        Step::AcceptLoss(..) | Step::Resynchronize(..) => tracing::error!("{step}"),
        Step::Seed(_) => tracing::warn!("{step}"),
        Step::RenounceVote => layout.epochs(files, Zxid::ZERO)?.mark_history_lost()?,
        Step::NewIdentity => write_new_identity(&**files, layout, own)?,
        Step::RestoreIdentity { dir, is_corrupt } => match own.write(&**files, dir) {
            Ok(()) if *is_corrupt => tracing::warn!("{step}"),
            // This is expected after an operator has moved `corral-log` to another disk.
            Ok(()) => tracing::info!("{step}"),
            // A full disk must not prevent the start.
            Err(_) => {}
        },
        Step::DisownOldLog(old) => {
            if files.remove(&old.join(identity::FILE)).is_ok() {
                tracing::warn!("the log is in {}; {step}", layout.log_dir().display());
            }
        }
        Step::ClaimLog(dir) => {
            tracing::warn!("{step}");
            claim(&**files, dir, own)?;
        }
        Step::FinishAdoption(_) => {
            tracing::info!("{step}");
            adoption::finish(&**files, &layout.snapshot_dir(), &layout.log_dir())?;
            Probe::SnapshotInstallResumed.hit();
        }
        Step::KeepCorruptFile(corruption) => scrub::keep(&**files, corruption),
        Step::KeepCopy => keep_copy(&**files, layout, step)?,
        Step::Quarantine(corruption) => {
            Probe::CorruptHistorySetAside.hit();
            let log = quarantine::corrupt(files, layout, corruption.clone().into())?;
            tracing::error!("{step}. The log is quarantined as {}; read it with `corral-tool log`", log.display());
        }
        Step::ForgetMark => HighWaterMark::forget(&**files, &layout.data_dir)?,
    }
    Ok(())
}

/// Quarantines a copy of the history unless there is one, and logs `step`.
fn keep_copy(files: &dyn Files, layout: &DataLayout, step: &Step) -> Result<(), StorageError> {
    if quarantine::has_copy(layout)? {
        tracing::error!("{step}");
        return Ok(());
    }

    match quarantine::copy(files, layout) {
        Ok(log) => tracing::error!("{step}. A copy of the log and the snapshots is quarantined as {}", log.display()),
        // A full disk must not prevent the start.
        Err(error) => tracing::error!("{step}; {error}"),
    }
    Ok(())
}

/// Gives `dir` the identity `own`. A wrong one would be refused later, so on a full disk the file is deleted instead.
fn claim(files: &dyn Files, dir: &Path, own: Identity) -> Result<(), StorageError> {
    own.write(files, dir).or_else(|_| remove_durably(files, dir, identity::FILE))
}

fn write_new_identity(files: &dyn Files, layout: &DataLayout, new: Identity) -> Result<(), StorageError> {
    // Once the history has an identity, a missing log directory counts as lost data.
    make_usable(files, &layout.log_dir())?;

    // Snapshots without an identity fit any log. They get the new one in the second phase.
    remove_durably(files, &layout.snapshot_dir(), identity::FILE)?;

    // The mark would bring the old identity back if a crash interrupted the change.
    remove_durably(files, &layout.data_dir, high_water_mark::FILE)?;

    // A member list without an identity belongs to the data beside it, so it stays valid throughout.
    remove_durably(files, &layout.data_dir.join(layout::MEMBERSHIP_DIR), identity::FILE)?;

    new.write_all(files, &layout.data_dir, &[&layout.log_dir(), &layout.log_home])
}

/// Creates a directory if there is none, and checks it with [`check_usable`].
fn make_usable(files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
    if !dir.is_dir() {
        make_dir(files, dir)?;
    }
    check_usable(files, dir)
}

/// Checks that files can be created in a directory. A full disk is not an error, because the server can run with one.
pub fn check_usable(files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
    let probe = dir.join(".corral-write-probe");
    let Err(error) = files.create(&probe, false).and_then(|_| files.remove(&probe)) else { return Ok(()) };
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        return Ok(());
    }

    let hint = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => "; if a systemd unit protects it, add it to ReadWritePaths".to_owned(),
        io::ErrorKind::PermissionDenied => ownership_hint(dir),
        _ => String::new(),
    };
    let why = format!("cannot write to the directory: {error}{hint}");
    Err(StorageError::Refused { path: dir.to_owned(), why })
}

/// The remedy for a directory that this process may not write. It names ids, because a container may have no names.
fn ownership_hint(dir: &Path) -> String {
    let uid = rustix::process::geteuid().as_raw();
    let remedy = match fs::metadata(dir).map(|found| found.uid()) {
        Ok(owner) if owner == uid => "give it write permission with chmod u+rwx".to_owned(),
        Ok(owner) => format!("give it the directory with chown -R {uid}, or run it as the owner, uid {owner}"),
        Err(_) => "let it enter the directories above".to_owned(),
    };
    format!("; the server runs as uid {uid}, so {remedy}")
}

/// Deletes the files in `dir` that a killed server had not finished. They never got their final names, so nothing
/// depends on them. Files above [`removal::PIECE`] (8 MiB, one step of incremental deletion) are slow to delete. They
/// are renamed instead, because this server may need their names, and returned.
fn remove_unfinished(files: &dyn Files, dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let io = StorageError::io("clean up", dir);
    let mut large = Vec::new();
    for entry in fs::read_dir(dir).map_err(io)? {
        let path = entry.map_err(io)?.path();
        if path.extension().is_none_or(|extension| extension != "new") {
            continue;
        }

        if fs::metadata(&path).map_err(io)?.len() > removal::PIECE {
            let renamed = path.with_extension("old.new");
            files.rename(&path, &renamed).map_err(io)?;
            large.push(renamed);
        } else {
            files.remove(&path).map_err(io)?;
        }
    }
    Ok(large)
}
