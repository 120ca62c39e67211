//! The directories of one server: checks that they are usable, locks them, and opens the log and snapshots in them.
//!
//! A lock file in each directory keeps a second server out. If the directories hold Apache ZooKeeper's data, it is
//! imported first.
//!
//! **Not here**: whether the log and snapshots are complete ([`corral_engine::history`]); whether the directories stay in place
//! (`super::directory_monitor`).

use super::volume_size;
use crate::config::{Choice, Config, Members, retire_foreign_members};
use crate::conversion::error::ConversionError;
use crate::conversion::in_place::{self, Volumes};
use crate::os::spawn;
use corral_engine::StorageError;
use corral_engine::disk::files::{self, RealFiles};
use corral_engine::disk::removal;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::disk::trial::Trial;
use corral_engine::disk::{LogIo, WriteMode};
use corral_engine::history::epochs::Epochs;
use corral_engine::history::identity::Identity;
use corral_engine::history::layout::LOG_DIR;
use corral_engine::history::{DataLayout, History, Inventory, StartPlan, check_usable, log_location};
use rand::{Rng, SeedableRng};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

/// The opened and locked directories of a server.
#[derive(Debug)]
pub struct Store {
    /// What is in the directories.
    pub history: History,
    /// How the log is written.
    pub mode: WriteMode,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// Upper bound in bytes for the log between two snapshots. 0 means no bound.
    pub snapshot_after_bytes: u64,
    /// The locks of the directories. They must be held as long as the server runs.
    pub(crate) locks: Vec<DirectoryLock>,
}

impl Store {
    /// Creates missing directories if that is allowed, locks them, and chooses how the log is written.
    pub fn open(config: &Config) -> Result<Store, StorageError> {
        let layout = layout(config);
        let volumes = volumes(&layout);
        let (mut locks, mut made) = (Vec::new(), Vec::new());
        for dir in volumes.each() {
            // A directory that cannot be created is usually below the mount point of a disk that is not mounted.
            let is_new = make(dir, config.datadir_autocreate)
                .map_err(|error| if dir.is_dir() { error } else { missing_volume(&layout).unwrap_or(error) })?;
            if is_new {
                made.push(dir.to_path_buf());
            }
            locks.push(lock(dir, &layout.log_home)?);
        }
        retire_foreign_members(&RealFiles, config)?;
        if let Err(error) = in_place::take_over(volumes, config) {
            // ZooKeeper finds its directories as it left them.
            if matches!(volumes.has_corral_data(), Ok(false)) {
                volumes.each().for_each(|dir| _ = fs::remove_file(dir.join(log_location::FILE)));
            }
            made.iter().for_each(|dir| unmake(dir));
            return Err(refusal(error, &config.data_dir));
        }
        let new = Identity(rand::rngs::SmallRng::from_os_rng().random());
        let opened = History::open(files::real(), layout.clone(), new);
        // If the log has to move out of the data directory, its new place is needed.
        if matches!(opened, Err(StorageError::Refused { .. })) && !config.data_dir.join(LOG_DIR).exists() {
            // Otherwise `mv` would put a directory that comes back into the empty one.
            made.iter().for_each(|dir| unmake(dir));
        }
        let mut history = opened?;
        in_place::keep_fences(volumes, config);
        // Earlier releases have allowed this, so only an import and a container refuse it.
        if let Err(why) = config.check_member_data()
            && Epochs::are_in(&config.data_dir)?
        {
            tracing::warn!("{}: {why}", config.data_dir.display());
        }
        delete(history.take_unfinished());
        let (log_home, log_dir) = (&history.layout().log_home, history.layout().log_dir());
        let chosen = ChosenMode::new(config, log_home, &log_dir);
        let chosen = chosen.map_err(|why| StorageError::Refused { path: log_dir.clone(), why })?;
        chosen.report(config, log_home);
        let mode = chosen.mode;
        let volume = volume_size::for_defaults(history.layout());
        Ok(Store {
            history,
            mode,
            segment_bytes: config.log.segment_bytes.of(volume),
            snapshot_after_bytes: config.snapshots.log_bytes.of(volume),
            locks,
        })
    }
}

fn missing_volume(layout: &DataLayout) -> Option<StorageError> {
    Some(StartPlan::new(Inventory::read(layout).ok()?, layout.clone()).err()?.into())
}

/// Where a server with this configuration has its history.
pub(super) fn layout(config: &Config) -> DataLayout {
    // A member that is a quorum by itself may have acknowledged writes that the others lack. Its data must not be replaced by
    // theirs.
    let has_others = |members: &Members| !members.ensemble.is_quorum_alone(members.me);
    // One directory may have two names. It is locked only once.
    let is_one = real_path(&config.data_dir) == real_path(&config.log_dir);
    DataLayout {
        data_dir: config.data_dir.clone(),
        log_home: if is_one { &config.data_dir } else { &config.log_dir }.clone(),
        member: config.members.as_ref().map(|members| members.me),
        has_others: config.members.as_ref().is_some_and(has_others),
        accept_loss: config.accept_loss.map(Identity),
    }
}

/// The directories of a layout, each once.
pub(super) fn volumes(layout: &DataLayout) -> Volumes<'_> {
    let [data, log] = layout.homes();
    Volumes { data, log: (log != data).then_some(log) }
}

/// Turns a failed conversion in `data_dir` into the error of a start.
pub(super) fn refusal(error: ConversionError, data_dir: &Path) -> StorageError {
    match error {
        ConversionError::Storage(error) => error,
        error => {
            let why = error.to_string();
            let why = why.strip_prefix(&format!("{}: ", data_dir.display())).unwrap_or(&why);
            StorageError::Refused { path: data_dir.to_owned(), why: why.to_owned() }
        }
    }
}

/// The path without symbolic links, as far as it exists.
pub(crate) fn real_path(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let real = |above: &Path| Some(above.canonicalize().ok()?.join(dir.strip_prefix(above).ok()?));
    dir.ancestors().find_map(real).unwrap_or_else(|| dir.clone())
}

/// Deletes files in a thread, because other servers may use the disk.
fn delete(files: Vec<PathBuf>) {
    if !files.is_empty() {
        let delete = |path: &PathBuf| removal::remove_gently(&RealFiles, path, &AtomicBool::new(false));
        // What is left after an error is found at the next start.
        let _ = spawn("clean-up", move || files.iter().for_each(|path| _ = delete(path)));
    }
}

/// How a log is written, and how that was chosen.
#[derive(Clone, Debug)]
pub struct ChosenMode {
    /// How it is written.
    pub mode: WriteMode,
    /// What decided between several modes that work.
    pub trial: Option<Trial>,
    /// The trial was made just now.
    is_new: bool,
    /// Why no trial could be made.
    failed: Option<String>,
}

impl ChosenMode {
    /// Chooses how a log below `log_home` is written. If a trial is needed and none is kept there, its files are in `dir`, on the
    /// same disk.
    ///
    /// # Errors
    /// When a configured setting does not work there ([`WriteMode::choose`]).
    pub fn new(config: &Config, log_home: &Path, dir: &Path) -> Result<ChosenMode, String> {
        let log = &config.log;
        let (mut used, mut is_new, mut failed) = (None, false, None);
        let trial = || {
            used = Trial::kept_with(log_home, dir, log.block_size()).filter(|_| log.measure);
            if used.is_none() && log.measure {
                match Trial::run_with(dir, log.block_size()) {
                    Ok(trial) => (used, is_new) = (Some(trial), true),
                    Err(error) => failed = Some(error.to_string()),
                }
            }
            used.clone()
        };
        let mode = WriteMode::choose_fastest(dir, log.io.only(), log.sync.only(), log.block, trial)?;
        Ok(ChosenMode { mode, trial: used, is_new, failed })
    }

    /// Tells the operator what is new about it, and keeps the times of a new trial for the next start.
    fn report(&self, config: &Config, log_home: &Path) {
        let mode = &self.mode;
        if let Some(why) = &self.failed {
            tracing::info!("the log's disk could not be measured ({why}); this is tried again at the next start");
        }

        let has_measured_io_uring =
            self.trial.as_ref().is_some_and(|trial| trial.default_mode().0 == LogIo::UringDirect);
        if config.log.io == Choice::Auto && mode.io == LogIo::Pwrite && !has_measured_io_uring {
            tracing::warn!("the log is written with pwrite, not with io_uring: {}", mode.why);
        }
        let Some(trial) = self.trial.as_ref().filter(|_| self.is_new) else { return };
        let chosen = (mode.io, mode.sync);
        let others = if chosen == trial.default_mode() {
            "; no other mode is clearly faster"
        } else {
            ", so the log uses this mode"
        };
        tracing::info!("measured the log's disk: {}{others}", trial.figures(chosen));
        if let Err(error) = trial.keep(&RealFiles, log_home) {
            tracing::warn!("{error}; the log's disk is measured again at the next start");
        }
    }
}

/// Creates a directory if it is missing, and checks that it can be used. Returns true if it was missing.
fn make(dir: &Path, create: bool) -> Result<bool, StorageError> {
    let refused = |why: String| StorageError::Refused { path: dir.to_owned(), why };
    let is_missing = !dir.is_dir();
    if is_missing {
        if !create {
            return Err(refused("the directory does not exist, and datadir.autocreate=false".to_owned()));
        }
        fs::create_dir_all(dir).map_err(|error| refused(format!("cannot create the directory: {error}")))?;
        if let Some(parent) = dir.canonicalize().ok().as_deref().and_then(Path::parent) {
            sync_dir(&RealFiles, parent)?;
        }
    }
    check_usable(&RealFiles, dir).map(|()| is_missing)
}

/// Removes a directory that has nothing but a lock.
fn unmake(dir: &Path) {
    let _ = fs::remove_file(dir.join(log_location::FILE));
    let _ = fs::remove_dir(dir);
}

/// Keeps other servers out of a directory until it is dropped.
#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    /// Closing the file is not enough in a program that embeds the server: a child process shares it between `fork` and `exec`.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Locks a directory. The lock file says that the log is in `log_home`.
pub(crate) fn lock(dir: &Path, log_home: &Path) -> Result<DirectoryLock, StorageError> {
    let path = dir.join(log_location::FILE);
    let io = StorageError::io("lock", &path);
    let file = File::options().write(true).create(true).truncate(false).open(&path).map_err(io)?;
    match file.try_lock() {
        Ok(()) => {
            if let Err(error) = log_location::note(&file, dir, log_home) {
                tracing::warn!("cannot write to {}: {error}; backups need --log-dir", path.display());
            }
            Ok(DirectoryLock(file))
        }
        Err(TryLockError::WouldBlock) => Err(StorageError::Refused {
            path: dir.to_owned(),
            why: "another server is using this directory (it holds corral.lock); stop it or choose another dataDir"
                .to_owned(),
        }),
        Err(TryLockError::Error(error)) => Err(io(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_unlocked_although_a_child_process_has_inherited_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock(dir.path(), dir.path()).unwrap();
        let _inherited = held.0.try_clone().unwrap();
        assert!(lock(dir.path(), dir.path()).is_err());
        drop(held);
        lock(dir.path(), dir.path()).unwrap();
    }
}
