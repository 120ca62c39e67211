//! Snapshots: fuzzy images of the tree on disk, so that a restart does not have to replay the whole log.
//!
//! - [`mod@format`]: the bytes of a snapshot file: a header, blocks with chained checksums, and a footer with
//!   the range of zxids.
//! - [`fuzzy_range`]: the end of that range for a snapshot that came from another server.
//! - [`schedule`]: decides when to take the next snapshot.
//! - [`writer`]: walks the tree while it is in use and writes to a temporary name.
//! - [`transfer`]: sends the same bytes to a learner, and loads them there.
//! - [`received`]: writes a leader's snapshot while it arrives.
//! - [`spare`]: recycles the file of a purged snapshot.
//! - [`reader`]: checks a file and builds a tree from it.
//!
//! **Invariants**: a file gets its final name only when its contents are durable, and counts only when that
//! name is durable; a file that is not valid from its first byte to its last is never used.
//!
//! **Not here**: the rules that make a fuzzy image exact ([`crate::tree::image`]); which snapshots and segments
//! may be deleted ([`crate::history::restore`]).

mod block_encoder;
mod blocks;
pub mod coverage;
pub mod format;
pub mod fuzzy_range;
mod paced_file;
pub mod reader;
pub mod received;
mod records;
pub mod schedule;
pub mod spare;
pub mod transfer;
mod workers;
pub mod writer;

use crate::error::StorageError;
use corral_proto::Zxid;
use std::fs;
use std::path::{Path, PathBuf};

pub const NEWEST_FORMAT: u32 = *format::FORMAT_VERSIONS.end();

/// File name of the snapshot whose walk began after transaction `start`.
pub fn file_name(start: Zxid) -> String {
    format!("snapshot-{:016x}", start.0)
}

/// The transaction in the name of a snapshot. `None` if `path` does not name a snapshot.
pub fn start(path: &Path) -> Option<Zxid> {
    let digits = path.file_name()?.to_str()?.strip_prefix("snapshot-")?;
    if digits.len() != 16 {
        return None;
    }
    i64::from_str_radix(digits, 16).ok().map(Zxid)
}

/// Lists the snapshots in `dir`, newest first. Ignores other files.
pub fn list(dir: &Path) -> Result<Vec<(Zxid, PathBuf)>, StorageError> {
    let mut snapshots = Vec::new();
    for entry in fs::read_dir(dir).map_err(StorageError::io("list", dir))? {
        let path = entry.map_err(StorageError::io("list", dir))?.path();
        if let Some(start) = start(&path) {
            snapshots.push((start, path));
        }
    }
    snapshots.sort_by_key(|(start, _)| std::cmp::Reverse(*start));
    Ok(snapshots)
}

/// The size of the snapshot of `start` in `dir`, if it can be examined.
pub fn size(dir: &Path, start: Zxid) -> Option<u64> {
    Some(dir.join(file_name(start)).metadata().ok()?.len())
}

/// Returns true if `dir` certainly has no snapshot of `start`.
pub fn is_missing(dir: &Path, start: Zxid) -> bool {
    matches!(dir.join(file_name(start)).try_exists(), Ok(false))
}

/// Returns true if a snapshot taken at `start` holds transactions after `upto`. A snapshot of the beginning of
/// an epoch (counter 0) counts as one of the last transaction before that epoch.
pub fn holds_more(start: Zxid, upto: Zxid) -> bool {
    let is_beginning = start.counter() == 0 && start.epoch() > upto.epoch();
    start > upto && !is_beginning
}

#[cfg(test)]
mod tests;
