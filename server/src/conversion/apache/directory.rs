//! Finds the files of an Apache server: logs, snapshots, epochs and its id.
//!
//! Apache keeps its files in a directory `version-2` below `dataDir` and `dataLogDir`. A copy may lack that
//! level, so a directory that holds the files itself works, too.

use crate::conversion::error::ConversionError;
use corral_engine::StorageError;
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use corral_proto::Zxid;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The level below `dataDir` and `dataLogDir` that has the files.
pub const LEVEL: &str = "version-2";

/// The contents of the *fence*, a regular file with that name, which keeps ZooKeeper out of Corral's directories.
pub(crate) const FENCE: &str = "\
The data in this directory belongs to Corral. This file keeps Apache ZooKeeper from starting without that data.
To return to ZooKeeper with all writes, run corral-server with its usual configuration and the option --revert.
Do not delete this file. If there is a directory version-2.imported-N, it lacks every write since the import.
";

#[derive(Debug)]
pub struct Directory {
    pub path: PathBuf,
    /// The snapshots, newest first, each with the zxid in its name.
    pub snapshots: Vec<(Zxid, PathBuf)>,
    /// The logs, oldest first, each with its first transaction.
    pub logs: Vec<(Zxid, PathBuf)>,
    /// What the server has promised.
    pub epochs: EpochFiles,
    /// The contents of the file `myid`.
    pub id: Option<String>,
}

/// The epochs in a server's files. A standalone server has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct EpochFiles {
    /// The newest epoch that it has promised.
    pub accepted: Option<u32>,
    current: Option<u32>,
    /// A current epoch that did not get its name, because the server stopped.
    unfinished: Option<u32>,
}

/// The epochs with which a member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochPair {
    /// The newest epoch that it has promised.
    pub accepted: u32,
    /// The epoch of the last leader whose history it has adopted.
    pub current: u32,
}

impl EpochFiles {
    /// The promised and the current epoch of a member whose history ends with `last`. A missing file counts as at a
    /// start of Apache's server. If the current epoch is older than `last`, that server does not start: the member
    /// stopped while it took over a leader's history.
    pub fn of(self, last: Zxid) -> Option<EpochPair> {
        if self.accepted.is_none() && self.current.is_none() {
            return None;
        }

        let epoch = last.epoch();
        let mut current = self.current.unwrap_or(epoch);
        if current < epoch
            && let Some(unfinished) = self.unfinished
        {
            current = current.max(unfinished);
        }

        let accepted = self.accepted.unwrap_or(epoch).max(current).max(epoch);
        Some(EpochPair { accepted, current })
    }
}

impl Directory {
    /// Finds the files below `data` and, if the server has a `dataLogDir`, below `log`. Fails if files are missing, or
    /// a server is using them.
    pub fn open(data: &Path, log: Option<&Path>) -> Result<Directory, ConversionError> {
        let dir = level(data)?;
        let log_dir = log.map_or(Ok(dir.clone()), level)?;
        let mut snapshots = list(&dir, snapshot_zxid)?;
        snapshots.reverse();
        let logs = logs_in(&log_dir)?;

        if snapshots.is_empty() && logs.is_empty() {
            let is_corral_data = [SNAPSHOT_DIR, LOG_DIR].iter().any(|name| dir.join(name).is_dir());
            let what = if is_corral_data {
                "this is the data of a Corral server, which needs no import"
            } else {
                "no Apache ZooKeeper files (snapshot.… or log.…) were found here"
            };
            return Err(ConversionError::Usage(format!("{}: {what}", dir.display())));
        }
        if let Some(process) = writer(&log_dir) {
            let why = format!("process {process} is writing here; stop the ZooKeeper server first");
            return Err(ConversionError::Usage(format!("{}: {why}", log_dir.display())));
        }

        let epochs = EpochFiles {
            accepted: read_epoch(&dir.join("acceptedEpoch"))?,
            current: read_epoch(&dir.join("currentEpoch"))?,
            unfinished: read_epoch(&dir.join("currentEpoch.tmp")).unwrap_or_default(),
        };
        let data_dir = if dir.ends_with(LEVEL) { dir.parent().unwrap_or(&dir) } else { &dir };
        let id = read(&data_dir.join("myid"))?;
        Ok(Directory { snapshots, logs, epochs, id, path: dir })
    }
}

/// The epoch in a file. `None` if the file does not exist.
fn read_epoch(path: &Path) -> Result<Option<u32>, ConversionError> {
    let Some(text) = read(path)? else { return Ok(None) };
    let Some(epoch) = text.lines().next().and_then(|line| line.trim().parse().ok()) else {
        let why = "the file does not contain a valid epoch; delete it to use the epoch of the last transaction";
        return Err(ConversionError::Failed(format!("{}: {why}", path.display())));
    };
    Ok(Some(epoch))
}

/// The directory with the files: `version-2` below `path`, or `path` itself.
fn level(path: &Path) -> Result<PathBuf, ConversionError> {
    let below = path.join(LEVEL);
    let dir = if below.is_dir() { below } else { path.to_owned() };
    fs::canonicalize(&dir).map_err(|error| match error.kind() {
        ErrorKind::NotFound => ConversionError::Usage(format!("{}: no such directory", path.display())),
        _ => StorageError::io("open", &dir)(error).into(),
    })
}

/// The logs in a directory, oldest first, each with its first transaction.
pub fn logs_in(dir: &Path) -> Result<Vec<(Zxid, PathBuf)>, ConversionError> {
    list(dir, log_zxid)
}

/// The files whose name has a zxid, in ascending order.
fn list(dir: &Path, zxid: impl Fn(&str) -> Option<Zxid>) -> Result<Vec<(Zxid, PathBuf)>, ConversionError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(StorageError::io("list", dir))? {
        let path = entry.map_err(StorageError::io("list", dir))?.path();
        if let Some(zxid) = path.file_name().and_then(|name| zxid(name.to_str()?)) {
            found.push((zxid, path));
        }
    }
    found.sort();
    Ok(found)
}

fn hex(digits: &str) -> Option<Zxid> {
    i64::from_str_radix(digits, 16).ok().filter(|number| *number >= 0).map(Zxid)
}

/// Returns true if a file with this name in `version-2` shows that ZooKeeper has stored data there.
pub(crate) fn is_data(name: &str) -> bool {
    snapshot_zxid(name).or(log_zxid(name)).is_some()
}

/// The transaction in the name of a log.
pub fn log_zxid(name: &str) -> Option<Zxid> {
    hex(name.strip_prefix("log.")?)
}

/// The transaction in the name of a snapshot.
pub fn snapshot_zxid(name: &str) -> Option<Zxid> {
    let name = name.strip_prefix("snapshot.")?;
    hex(name.strip_suffix(".gz").or_else(|| name.strip_suffix(".snappy")).unwrap_or(name))
}

/// The text of a small file. `None` if it does not exist.
fn read(path: &Path) -> Result<Option<String>, ConversionError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::io("read", path)(error).into()),
    }
}

/// A process that has a log in `dir` open for writing. Apache's servers do not lock their directories, but they
/// keep the log open. Processes of other users and containers cannot be seen.
fn writer(dir: &Path) -> Option<String> {
    let is_log = |path: &Path| {
        path.parent() == Some(dir) && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log."))
    };
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();

    for process in entries(Path::new("/proc")) {
        for file in entries(&process.path().join("fd")) {
            // The permissions of the link say how the file was opened.
            let may_write = file.metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
            if may_write && fs::read_link(file.path()).is_ok_and(|target| is_log(&target)) {
                return Some(process.file_name().to_string_lossy().into_owned());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_count_as_at_a_start_of_apaches_server() {
        let last = Zxid::new(5, 1);
        let pair = |accepted, current| Some(EpochPair { accepted, current });
        let of = |accepted, current, unfinished| EpochFiles { accepted, current, unfinished }.of(last);
        assert_eq!(of(None, None, Some(5)), None, "a standalone server");
        assert_eq!(of(Some(7), Some(6), None), pair(7, 6));
        assert_eq!([of(Some(7), None, None), of(None, Some(6), None)], [pair(7, 5), pair(6, 6)]);
        assert_eq!([of(Some(5), Some(4), None), of(Some(5), Some(4), Some(5))], [pair(5, 4), pair(5, 5)]);
        let new = EpochFiles { accepted: Some(1), current: Some(0), unfinished: None };
        assert_eq!([new.of(Zxid::ZERO), new.of(Zxid(9))], [pair(1, 0); 2], "it has had no leader");
    }

    #[test]
    fn names_hold_a_zxid_and_the_compression() {
        for name in ["snapshot.1f", "snapshot.1f.gz", "snapshot.1f.snappy"] {
            assert_eq!(snapshot_zxid(name), Some(Zxid(0x1f)));
        }
        for name in ["snapshot", "snapshot.", "snapshot.1f.tmp", "snapshot.-1", "log.1f"] {
            assert_eq!(snapshot_zxid(name), None, "{name}");
        }
    }
}
