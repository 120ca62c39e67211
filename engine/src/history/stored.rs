//! Read-only access to a server's log and snapshots for other programs, even while the server runs: locates the files
//! and checks that they are complete.
//!
//! An older copy of the log, or the log of another server, looks like the right one. What tells them apart:
//!
//! - the identity of the history, which is read as at startup (`start_plan`);
//! - the log location that the server has recorded ([`super::log_location`]);
//! - a transaction that the log had reached before ([`super::high_water_mark`]), and the names of the snapshots.
//!
//! **Invariant**: the server's files are only read.
//!
//! **Not here**: reading the log and the snapshots themselves.

use super::cluster_id::Origin;
use super::epochs::{Epochs, Promised};
use super::high_water_mark::HighWaterMark;
use super::identity::Identity;
use super::inventory::Inventory;
use super::layout::{DataLayout, LOG_DIR, SNAPSHOT_DIR};
use super::{History, adoption, log_location, restore, start_plan};
use crate::error::StorageError;
use crate::snapshot;
use crate::txnlog::segment;
use corral_proto::Zxid;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The lock of a stopped server's directory, if it has a lock file.
#[derive(Debug)]
pub struct Hold(#[expect(dead_code, reason = "the lock ends with the file")] Option<File>);

/// The directories of one server.
#[derive(Debug)]
pub struct StoredHistory {
    data: PathBuf,
    /// The directory of the snapshots.
    pub snapshots: PathBuf,
    /// The directory of the log's segments.
    pub log: PathBuf,
    /// The history that they belong to. `None` if the server is from a version without identities.
    pub identity: Option<Identity>,
    /// What the log had reached when this was created.
    known: Option<HighWaterMark>,
    newest_snapshot: Option<Zxid>,
}

impl History {
    /// Finds the files of the server with this `dataDir`. `named` is its `dataLogDir`, if the user has named one.
    ///
    /// # Errors
    /// [`StorageError::Refused`] when the directory is not a server's, or the log is not there or not its own.
    pub fn read(data: &Path, named: Option<&Path>) -> Result<StoredHistory, StorageError> {
        let snapshots = data.join(SNAPSHOT_DIR);
        if !snapshots.is_dir() {
            return refuse(data, "this is not the dataDir of a Corral server");
        }
        let recorded = log_location::read(data)?;
        let home = named.or(recorded.as_deref()).unwrap_or(data);
        let log = match log_in(home) {
            Err(StorageError::Refused { .. }) if named.is_none() => {
                return refuse(home, "the log of this server is not here; specify its dataLogDir with --log-dir");
            }
            found => found?,
        };
        let (identity, theirs) = identities(data, &log)?;
        if identity.is_some() {
            if theirs != identity {
                let why = if theirs.is_some() { "does not belong to" } else { "is not marked as belonging to" };
                let data = data.display();
                return refuse(&log, &format!("this log {why} {data}; specify the server's dataLogDir with --log-dir"));
            }
            // The recorded location may be that of another server if the directory was copied or is mounted elsewhere.
            let right = recorded.and_then(|recorded| log_in(&recorded).ok());
            if let Some(right) = right.filter(|right| right.canonicalize().ok() != log.canonicalize().ok())
                && identities(data, &right)?.1 == identity
            {
                let right = right.display();
                let why = format!(
                    "this is a copy of the log; the server writes to {right}, so specify that directory with \
                         --log-dir"
                );
                return refuse(&log, &why);
            }
        }
        Ok(StoredHistory {
            known: HighWaterMark::read(data)?.filter(|known| Some(known.history) == identity),
            newest_snapshot: snapshot::list(&snapshots)?.first().map(|(start, _)| *start),
            data: data.to_owned(),
            snapshots,
            log,
            identity,
        })
    }
}

impl StoredHistory {
    /// Keeps servers from starting as long as the result exists. `None` if a server is running.
    ///
    /// # Errors
    /// When the lock file cannot be opened or locked.
    pub fn hold(&self) -> Result<Option<Hold>, StorageError> {
        let path = self.data.join(log_location::FILE);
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
    ///
    /// # Errors
    /// As for [`Epochs::peek`].
    pub fn origin(&self) -> Result<Origin, StorageError> {
        Epochs::peek_origin(&self.data, self.log.parent().unwrap_or(&self.data))
    }

    /// What the server has promised, if it is a member of an ensemble.
    ///
    /// # Errors
    /// As for [`Epochs::peek`].
    pub fn promised(&self) -> Result<Option<Promised>, StorageError> {
        Epochs::peek(&self.data, self.log.parent().unwrap_or(&self.data))
    }

    /// Returns true if this member has set its history aside and has none yet, or is replacing it by that of its leader. A
    /// damaged file with the epochs is no reason against a copy.
    pub fn is_given_up(&self) -> bool {
        matches!(self.promised(), Ok(Some(promised)) if promised.is_lost || promised.is_incomplete)
            || adoption::is_unfinished(&self.snapshots)
    }

    /// Checks that a log which ends with `last` (zero if it is empty), after a snapshot of `start`, has everything that
    /// the server is known to have logged. Returns what is missing, in one sentence.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn missing(&self, start: Zxid, last: Zxid) -> Result<Option<String>, StorageError> {
        // A server keeps at least one segment beside its snapshots.
        if let Some(newest) = self.newest_snapshot.filter(|_| self.identity.is_some())
            && segment::list(&self.log)?.is_empty()
        {
            return Ok(Some(format!(
                "the log in {} has no segments, so all writes after {newest} are missing",
                self.log.display()
            )));
        }
        let known = self.known.map(|known| known.logged).filter(|known| restore::is_before(last.max(start), *known));
        // An empty log is complete after a snapshot, but not by itself.
        let is_comparable = last > Zxid::ZERO || start == Zxid::ZERO;
        let named = self.newest_snapshot.filter(|newest| is_comparable && restore::is_before(last, *newest));
        let Some(reached) = known.max(named) else { return Ok(None) };
        // The mark is deleted before a member drops a part of its history.
        if named.is_none() && HighWaterMark::read(&self.data)?.is_none() {
            return Ok(None);
        }
        Ok(Some(format!(
            "the log in {} ends with transaction {last}, but the server has logged {reached}: this is an older copy \
             of the log, or its end is corrupt",
            self.log.display()
        )))
    }
}

/// The directory of segments that a user means by `path`: itself, the log in it, or the log of the server whose `dataDir` it is.
///
/// # Errors
/// [`StorageError::Refused`] when there is no log.
pub fn find_log(path: &Path) -> Result<PathBuf, StorageError> {
    // A copy that stayed behind when the log was moved has lost its identity.
    if matches!(Identity::read(&path.join(LOG_DIR)), Ok(None))
        && let Ok(history) = History::read(path, None)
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

/// The histories that a data directory and a directory of segments belong to.
fn identities(data: &Path, log: &Path) -> Result<(Option<Identity>, Option<Identity>), StorageError> {
    let log = std::path::absolute(log).map_err(StorageError::io("find", log))?;
    let parent = log.parent().unwrap_or(&log);
    let log_home = if parent.canonicalize().ok() == data.canonicalize().ok() { data } else { parent }.to_owned();

    let layout = DataLayout { data_dir: data.to_owned(), log_home, member: None, has_others: false, accept_loss: None };
    Ok(start_plan::identities(&Inventory::read_with_log(&layout, &log)?)?)
}

fn refuse<T>(path: &Path, why: &str) -> Result<T, StorageError> {
    Err(StorageError::Refused { path: path.to_owned(), why: why.to_owned() })
}
