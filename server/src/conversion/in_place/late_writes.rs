//! Detects writes of a ZooKeeper server that was still running during the import.
//!
//! ZooKeeper does not lock its directories, and a process in another container is invisible. It keeps its log open, so
//! it can acknowledge writes even after the fence is up. The file `corral-imported` records the last imported
//! transaction, and every start looks for later ones in the logs that were modified after that file.

use super::volumes::{IMPORTED, Volumes, is_dir, metadata, path_of};
use crate::conversion::apache::directory::logs_in;
use crate::conversion::apache::log::{Progress, replay};
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::replace_file;
use corral_proto::Zxid;
use std::fs;
use std::path::{Path, PathBuf};

/// The name of the record in `dataDir`.
pub(super) const FILE: &str = "corral-imported";

/// Records in `dir` that the import with this number ended with transaction `last`.
pub(super) fn record(dir: &Path, number: u32, last: Zxid) -> Result<(), StorageError> {
    replace_file(&RealFiles, dir, FILE, format!("{number} {:x}\n", last.0).as_bytes())
}

fn parse(text: &str) -> Option<(u32, Zxid)> {
    let (number, last) = text.trim().split_once(' ')?;
    Some((number.parse().ok()?, Zxid(i64::from_str_radix(last, 16).ok()?)))
}

/// Transactions that ZooKeeper has logged after an import.
#[derive(Clone, Debug)]
pub(crate) struct LateWrites {
    /// The directory of its log.
    pub(crate) dir: PathBuf,
    /// The last transaction that was imported.
    pub(crate) imported: Zxid,
    /// The last transaction in its log.
    pub(crate) last: Zxid,
}

/// Looks for late writes. Files that cannot be read do not stop the server, which does not need them.
pub(super) fn find(volumes: Volumes<'_>) -> Option<LateWrites> {
    let path = volumes.data.join(FILE);
    let (number, imported) = parse(&fs::read_to_string(&path).ok()?)?;

    let dir = path_of(volumes.log_home(), IMPORTED, number);
    let modified = |path: &Path| metadata(path).ok().flatten().and_then(|file| file.modified().ok());
    let logs = if matches!(is_dir(&dir), Ok(true)) { logs_in(&dir).unwrap_or_default() } else { Vec::new() };
    if logs.iter().all(|(_, log)| modified(log) < modified(&path)) {
        return None;
    }

    let mut progress = Progress { last: imported, digest: None, gap: None };
    if let Err(error) = replay(&logs, &mut progress, &mut |_| (), |_| Ok(())) {
        tracing::warn!("cannot check whether ZooKeeper has written since the import: {error}");
    }

    // The files may only have been copied or touched.
    (progress.last != imported).then_some(LateWrites { dir, imported, last: progress.last })
}
