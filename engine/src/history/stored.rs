//! Locates a server's log and snapshots for other programs, even while the server runs.
//!
//! An older copy of the log, or the log of another server, looks like the right one. The identity of the history and
//! the log location that the server has recorded ([`super::log_location`]) tell them apart.
//!
//! **Invariant**: the server's files are only read.
//!
//! **Not here**: the rules that decide whether the files are complete (`start_plan`, `base_snapshot`).

use super::base_snapshot::log_ends_before;
use super::cluster_id::Origin;
use super::epochs::{Epochs, Promised};
use super::high_water_mark::{self, HighWaterMark};
use super::identity::Identity;
use super::inventory::Inventory;
use super::layout::{DataLayout, LOG_DIR, SNAPSHOT_DIR};
use super::refusal::Refusal;
use super::start_plan::{Identities, StartPlan};
use super::{adoption, catalog, from_backup, log_location};
use crate::error::StorageError;
use crate::txnlog::segment;
use corral_proto::Zxid;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};

/// The lock of a stopped server's directory, if it has a lock file.
#[derive(Debug)]
pub struct Hold(#[expect(dead_code, reason = "the lock ends with the file")] Option<File>);

/// The directories of one server.
#[derive(Debug)]
pub struct StoredHistory {
    layout: DataLayout,
    pub snapshots: PathBuf,
    pub log: PathBuf,
    /// The history that they belong to. `None` if the server is from a version without identities.
    pub identity: Option<Identity>,
    /// What the directories held when they were located. A panic cannot leave its cache inconsistent.
    inventory: AssertUnwindSafe<Inventory>,
}

/// Why a server's files were not found. It displays the problem, and each program adds the remedy for its own options.
#[derive(Debug, thiserror::Error)]
pub enum LocateError {
    #[error("{}: this is not the dataDir of a Corral server", dir.display())]
    NotDataDir { dir: PathBuf },
    #[error("{}: the log of this server is not here", searched.display())]
    LogNotFound { searched: PathBuf },
    #[error("{}: this log does not belong to {}", log.display(), data_dir.display())]
    ForeignLog { log: PathBuf, data_dir: PathBuf },
    #[error("{}: this log is not marked as belonging to {}", log.display(), data_dir.display())]
    UnmarkedLog { log: PathBuf, data_dir: PathBuf },
    #[error("{}: this is a copy of the log; the server writes to {}", log.display(), current.display())]
    CopyOfLog { log: PathBuf, current: PathBuf },
    /// A file is unreadable, or the identity files contradict each other. This includes its remedy.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl LocateError {
    /// Returns true if the remedy is to name the right `dataLogDir`.
    pub fn needs_log_dir(&self) -> bool {
        !matches!(self, LocateError::NotDataDir { .. } | LocateError::Storage(_))
    }
}

impl StoredHistory {
    /// Finds the files of the server with this `dataDir`. `named` is its `dataLogDir`, if the user has named one. Fails
    /// if the log is missing or belongs to another server.
    pub fn locate(data: &Path, named: Option<&Path>) -> Result<StoredHistory, LocateError> {
        let history = StoredHistory::locate_unchecked(data, named)?;
        history.check_location()?;
        Ok(history)
    }

    /// Like [`StoredHistory::locate`], but the log may be missing or belong to another server.
    pub fn locate_unchecked(data: &Path, named: Option<&Path>) -> Result<StoredHistory, LocateError> {
        if !StoredHistory::is_data_dir(data) {
            if let Err(error) = data.join(LOG_DIR).try_exists()
                && error.kind() == std::io::ErrorKind::PermissionDenied
            {
                return Err(StorageError::io("read", data)(error).into());
            }
            return Err(LocateError::NotDataDir { dir: data.to_owned() });
        }

        let recorded = log_location::read(data)?;
        let home = named.or(recorded.as_deref()).unwrap_or(data);
        let log = match log_in(home) {
            Err(StorageError::Refused { .. }) if !home.is_file() => home.join(LOG_DIR),
            found => found?,
        };
        Ok(StoredHistory::with_log(data, log)?)
    }

    /// Returns true if `dir` holds something that a server keeps only in its `dataDir`, never in a `dataLogDir`.
    pub fn is_data_dir(dir: &Path) -> bool {
        let has = |name: &str| dir.join(name).exists();

        // The lock file of a `dataLogDir` names that directory itself.
        let has_log_elsewhere = matches!(log_location::read(dir), Ok(Some(log_home)) if log_home != dir);

        [SNAPSHOT_DIR, high_water_mark::FILE, from_backup::FILE, "corral-ends"].into_iter().any(has)
            || (has("myid") && has(LOG_DIR))
            || has_log_elsewhere
    }

    fn with_log(data: &Path, log: PathBuf) -> Result<StoredHistory, StorageError> {
        let absolute = std::path::absolute(&log).map_err(StorageError::io("find", &log))?;
        let parent = absolute.parent().unwrap_or(&absolute);
        let log_home = if is_same_dir(parent, data) { data } else { parent }.to_owned();
        let layout =
            DataLayout { data_dir: data.to_owned(), log_home, member: None, has_others: false, accept_loss: None };

        let inventory = Inventory::read_with_log(&layout, &log)?;
        let Identities { data: data_identity, log: log_identity } = Identities::of(&inventory).unwrap_or_default();

        Ok(StoredHistory {
            snapshots: layout.snapshot_dir(),
            log,
            identity: data_identity.or(log_identity),
            layout,
            inventory: AssertUnwindSafe(inventory),
        })
    }

    /// Checks that the log is the one that the server writes to.
    pub fn check_location(&self) -> Result<(), LocateError> {
        if !self.inventory.log_dir.exists {
            return Err(LocateError::LogNotFound { searched: self.layout.log_home.clone() });
        }

        let log_identity = self.log_identity()?;
        if self.identity.is_none() {
            return Ok(());
        }

        let log = self.log.clone();
        let data_dir = self.layout.data_dir.clone();
        match log_identity {
            None => return Err(LocateError::UnmarkedLog { log, data_dir }),
            other if other != self.identity => return Err(LocateError::ForeignLog { log, data_dir }),
            Some(_) => {}
        }

        // The recorded location may be that of another server if the directory was copied or is mounted elsewhere.
        if let Some(recorded) = log_location::read(&data_dir)?
            && let Ok(current) = log_in(&recorded)
            && !is_same_dir(&current, &log)
            && StoredHistory::with_log(&data_dir, current.clone())?.log_identity()? == self.identity
        {
            return Err(LocateError::CopyOfLog { log, current });
        }
        Ok(())
    }

    fn log_identity(&self) -> Result<Option<Identity>, StorageError> {
        let log_identity = Identities::of(&self.inventory)?.log;
        Ok(log_identity)
    }

    /// The directories, for a standalone server that accepts no loss.
    pub fn layout(&self) -> &DataLayout {
        &self.layout
    }

    /// What the directories held when they were located.
    pub fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    /// Keeps servers from starting as long as the result exists. `None` if a server is running.
    pub fn hold(&self) -> Result<Option<Hold>, StorageError> {
        let path = self.layout.data_dir.join(log_location::FILE);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(Hold(None))),
            Err(error) => return Err(StorageError::io("open", &path)(error)),
        };

        match file.try_lock_shared() {
            Ok(()) => Ok(Some(Hold(Some(file)))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(StorageError::io("lock", &path)(error)),
        }
    }

    /// The cluster id and the recent epochs of the server's history.
    pub fn origin(&self) -> Result<Origin, StorageError> {
        Epochs::peek_origin(&self.layout.data_dir, &self.layout.log_home)
    }

    /// What the server has promised, if it is a member of an ensemble.
    pub fn promised(&self) -> Result<Option<Promised>, StorageError> {
        Epochs::peek(&self.layout.data_dir, &self.layout.log_home)
    }

    /// Returns true if the server last ran standalone, so that no ensemble can have more than its log.
    pub fn is_standalone(&self) -> bool {
        let data_dir = &self.layout.data_dir;
        let is_marked = HighWaterMark::is_standalone(data_dir);
        let may_be_member = ["myid", catalog::BACKUP_REPLY].iter().any(|name| data_dir.join(name).exists());
        match &self.inventory.epochs {
            // A member has no epochs before its first start, or after a restore. Images give any server a `myid`.
            Ok(epochs) if epochs.promised().is_none() => is_marked || !may_be_member,
            // Each of these two records alone can outlive the time as a standalone server.
            Ok(epochs) => is_marked && epochs.standalone_from().is_some(),
            Err(_) => !may_be_member,
        }
    }

    /// The last commit point that the server has recorded, or zero. More may have been committed since.
    pub fn recorded_commit_point(&self) -> Zxid {
        let recorded = self.identity.and_then(|history| HighWaterMark::commit_point(&self.layout.data_dir, history));
        recorded.unwrap_or_default()
    }

    /// Returns true if this member has quarantined its history and has none yet, or is replacing it by that of its
    /// leader. A corrupt file with the epochs is no reason against a copy.
    pub fn needs_resync(&self) -> bool {
        matches!(self.promised(), Ok(Some(promised)) if promised.is_lost || promised.is_incomplete)
            || adoption::is_unfinished(&self.snapshots)
    }

    /// Applies the start plan to a log that the caller has read after `start`, and that ends with `last` (zero if it
    /// is empty). Returns what it lacks of the writes that were logged when the files were located.
    pub fn missing(&self, start: Zxid, last: Zxid) -> Result<Option<String>, StorageError> {
        let plan = match StartPlan::new(self.inventory().clone(), self.layout.clone()) {
            Ok(plan) => plan,
            Err(Refusal::Storage(error)) => return Err(error),
            Err(refusal) => return Ok(Some(refusal.to_string())),
        };

        let mut reached = plan.snapshots().newest().filter(|newest| log_ends_before(start, last, *newest));

        // A running member deletes the mark before it truncates its log.
        if plan.missing_end(last.max(start)).is_some() && HighWaterMark::read(&self.layout.data_dir)?.is_some() {
            reached = reached.max(plan.high_water_mark());
        }

        let Some(reached) = reached else { return Ok(None) };
        Ok(Some(format!(
            "the log in {} ends with transaction {last}, but the server has logged {reached}: this is an older copy \
             of the log, or its end is corrupt",
            self.log.display()
        )))
    }
}

/// The directory of segments that a user means by `path`: itself, the log in it, or the log of the server whose
/// `dataDir` it is.
pub fn find_log(path: &Path) -> Result<PathBuf, StorageError> {
    // A copy that stayed behind when the log was moved has lost its identity.
    if matches!(Identity::read(&path.join(LOG_DIR)), Ok(None))
        && let Ok(history) = StoredHistory::locate(path, None)
    {
        return Ok(history.log);
    }
    log_in(path)
}

/// The directory that holds segments: `path`, or the usual one in it.
fn log_in(path: &Path) -> Result<PathBuf, StorageError> {
    match fs::metadata(path) {
        Ok(meta) if meta.is_dir() => {}
        Ok(_) => return refuse(path, "this is a file; specify its directory"),
        Err(error) if error.kind() == ErrorKind::NotFound => return refuse(path, "no such directory"),
        Err(error) => return Err(StorageError::io("read", path)(error)),
    }

    if !segment::list(path)?.is_empty() {
        return Ok(path.to_owned());
    }
    let below = path.join(LOG_DIR);
    if below.is_dir() {
        return Ok(below);
    }
    // A server creates this directory before the first segment, so without segments it is an empty log.
    if path.ends_with(LOG_DIR) {
        return Ok(path.to_owned());
    }

    refuse(
        path,
        "there is no log here: neither segments (log-…) nor a corral-log directory; if the server has a dataLogDir, \
         specify that directory",
    )
}

fn is_same_dir(one: &Path, other: &Path) -> bool {
    one.canonicalize().ok() == other.canonicalize().ok()
}

fn refuse<T>(path: &Path, why: &str) -> Result<T, StorageError> {
    Err(StorageError::Refused { path: path.to_owned(), why: why.to_owned() })
}
