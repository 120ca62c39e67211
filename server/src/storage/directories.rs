//! Locates, locks and creates `dataDir` and `dataLogDir`.
//!
//! A start locks the directories that exist before it reads them. It creates the others only when it applies its plan,
//! and then checks under their locks that they are still empty. So the plan that is applied describes locked data.
//!
//! **Invariant**: until [`Directories::claim`], dropping the locks leaves the directories as they were.

use super::refusal::{Reason, StartRefusal};
use crate::config::{Config, Members};
use crate::conversion::apache::directory::LEVEL;
use crate::conversion::in_place::Volumes;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::history::identity::Identity;
use corral_engine::history::{DataLayout, Inventory, check_usable, log_location};
use corral_engine::proc;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::fs::{self, File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(crate) fn layout(config: &Config) -> DataLayout {
    // A member that is a quorum by itself may have acknowledged writes that the others lack. Its data must not be
    // replaced by theirs.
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

pub(super) fn volumes(layout: &DataLayout) -> Volumes<'_> {
    Volumes::new(&layout.data_dir, &layout.log_home)
}

/// The path without symbolic links, as far as it exists.
pub(crate) fn real_path(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let real = |above: &Path| Some(above.canonicalize().ok()?.join(dir.strip_prefix(above).ok()?));
    dir.ancestors().find_map(real).unwrap_or_else(|| dir.clone())
}

/// `dir`, or the directory below which it would be created.
pub(crate) fn nearest_existing(dir: &Path) -> &Path {
    dir.ancestors().find(|above| above.exists()).unwrap_or(Path::new("."))
}

#[derive(Debug)]
pub(super) struct Directories {
    pub(super) layout: DataLayout,
    locks: Vec<DirectoryLock>,
    missing: Vec<PathBuf>,
}

impl Directories {
    /// Locks the directories that exist.
    pub(super) fn lock(layout: DataLayout) -> Result<Directories, StartRefusal> {
        let mut locks = Vec::new();
        let mut missing = Vec::new();

        for dir in volumes(&layout).each() {
            if dir.try_exists().map_err(StorageError::io("check for", dir))? {
                check_usable(&RealFiles, dir)?;
                locks.push(DirectoryLock::acquire(dir)?);
            } else {
                missing.push(dir.to_owned());
            }
        }
        Ok(Directories { layout, locks, missing })
    }

    /// Reads the directories. Those that were missing before they were locked must still be empty.
    pub(super) fn inventory(&self) -> Result<Inventory, StartRefusal> {
        let inventory = Inventory::read(&self.layout)?;

        for dir in [&inventory.data_dir, &inventory.log_home] {
            if self.missing.contains(&dir.path) && (dir.has_data() || dir.names.contains(LEVEL)) {
                return Err(Reason::CreatedMeanwhile.at(&dir.path));
            }
        }
        Ok(inventory)
    }

    /// Checks that the missing directories can be created, and that the log and the snapshots can be written.
    pub(super) fn check_writable(&self) -> Result<(), StartRefusal> {
        for dir in &self.missing {
            // Other errors may only mean that the system call is not available.
            let access = accessat(CWD, nearest_existing(dir), Access::WRITE_OK, AtFlags::EACCESS);
            if let Err(error @ (rustix::io::Errno::ACCESS | rustix::io::Errno::ROFS)) = access {
                return Err(Reason::CannotCreate(error.into()).at(dir));
            }
        }

        for dir in [self.layout.log_dir(), self.layout.snapshot_dir()] {
            if dir.is_dir() {
                check_usable(&RealFiles, &dir)?;
            }
        }
        Ok(())
    }

    /// Creates and locks the missing directories, and records the location of the log in all lock files.
    pub(super) fn claim(&mut self) -> Result<(), StartRefusal> {
        // One directory may be inside the other, so the outer one is checked before the inner one is created.
        self.missing.sort_by_key(|dir| real_path(dir));
        while let Some(dir) = self.missing.first() {
            fs::create_dir_all(dir).map_err(|error| Reason::CannotCreate(error).at(dir))?;
            if let Some(parent) = real_path(dir).parent() {
                sync_dir(&RealFiles, parent)?;
            }
            self.locks.push(DirectoryLock::acquire(dir)?);

            // Another server may have come and gone since the plan was made.
            self.inventory()?;
            self.missing.remove(0);
        }

        for lock in &mut self.locks {
            lock.record(&self.layout.log_home);
        }
        Ok(())
    }

    pub(super) fn into_locks(self) -> Vec<DirectoryLock> {
        self.locks
    }
}

/// Keeps other servers out of a directory until it is dropped.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    file: File,
    dir: PathBuf,
    /// The file was created for this lock, and is deleted with it.
    is_temporary: bool,
}

impl DirectoryLock {
    pub(super) fn acquire(dir: &Path) -> Result<DirectoryLock, StartRefusal> {
        let path = dir.join(log_location::FILE);
        let io = StorageError::io("lock", &path);

        let is_temporary = !path.try_exists().map_err(io)?;
        let file = File::options().write(true).create(true).truncate(false).open(&path).map_err(io)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Reason::InUse.at(dir)),
            Err(TryLockError::Error(error)) => return Err(io(error).into()),
        }

        // A refused server may have deleted the file since it was opened here. Its lock would exclude nobody.
        let locked = file.metadata().map_err(io)?;
        if path.metadata().map_err(io)?.ino() != locked.ino() {
            return Err(Reason::InUse.at(dir));
        }
        Ok(DirectoryLock { file, dir: dir.to_owned(), is_temporary })
    }

    /// Records that the log is in `log_home`, and keeps the file.
    fn record(&mut self, log_home: &Path) {
        self.is_temporary = false;
        if let Err(error) = log_location::record(&self.file, &self.dir, log_home) {
            let path = self.dir.join(log_location::FILE);
            tracing::warn!("cannot write to {}: {error}; backups need --log-dir", path.display());
        }
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        if self.is_temporary {
            let _ = fs::remove_file(self.dir.join(log_location::FILE));
        }

        // Closing the file is not enough in a program that embeds the server: a child process shares it between `fork`
        // and `exec`.
        let _ = self.file.unlock();
    }
}

/// Locks a directory. The lock file says that the log is in `log_home`.
pub(crate) fn lock(dir: &Path, log_home: &Path) -> Result<DirectoryLock, StorageError> {
    let mut lock = DirectoryLock::acquire(dir)?;
    lock.record(log_home);
    Ok(lock)
}

/// Returns true if the kernel lists a server's lock on `dir`. It does not list those of other containers or hosts.
/// Trying the lock would find them too, but could make a server fail that starts at the same moment.
pub(super) fn is_locked(dir: &Path) -> bool {
    let Ok(file) = dir.join(log_location::FILE).metadata() else { return false };
    proc::Lock::all().iter().any(|lock| lock.is_exclusive && lock.device == file.dev() && lock.inode == file.ino())
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_engine::history::layout::LOG_DIR;

    fn standalone(data_dir: &Path, log_home: &Path) -> DataLayout {
        let [data_dir, log_home] = [data_dir, log_home].map(Path::to_owned);
        DataLayout { data_dir, log_home, member: None, has_others: false, accept_loss: None }
    }

    #[test]
    fn a_new_log_home_inside_a_new_data_dir_is_not_taken_for_data() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("data");
        let layout = standalone(&data_dir, &data_dir.join("corral-log"));

        let mut directories = Directories::lock(layout).unwrap();
        directories.claim().unwrap();
        assert_eq!(directories.into_locks().len(), 2);
    }

    #[test]
    fn a_directory_is_unlocked_although_a_child_process_has_inherited_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock(dir.path(), dir.path()).unwrap();
        let _inherited = held.file.try_clone().unwrap();
        assert!(lock(dir.path(), dir.path()).is_err());

        drop(held);
        lock(dir.path(), dir.path()).unwrap();
    }

    #[test]
    fn only_one_of_two_servers_that_found_no_directory_applies_its_plan() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data");
        let layout = standalone(&dir, &dir);
        let mut first = Directories::lock(layout.clone()).unwrap();
        let mut second = Directories::lock(layout).unwrap();

        first.claim().unwrap();
        assert!(second.claim().is_err(), "the first server is running");

        fs::create_dir(dir.join(LOG_DIR)).unwrap();
        drop(first);
        assert!(second.claim().is_err(), "the first server has left data");
    }
}
