//! The parts of a backup. A *base* (base backup) is a directory with one snapshot and the contiguous log after it. Its
//! name has a sequence number and the zxid at which the snapshot begins. Bases written by earlier versions have no
//! sequence number, and sort before all others.
//!
//! The sequence number identifies the newest base. Zxids cannot, because a server that was restored from an older copy
//! reuses them for different transactions.
//!
//! **Invariant**: a base appears atomically, with its snapshot and the log that completes it.

use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use corral_engine::snapshot::format::Footer;
use corral_engine::snapshot::{self, reader::read};
use corral_engine::txnlog::Position;
use corral_proto::Zxid;
use std::fs;
use std::path::{Path, PathBuf};

const PREFIX: &str = "base-";
/// The file that says where the copy has ended in the server's log.
const POSITION_FILE: &str = "place-in-log";

/// A snapshot and the log after it.
#[derive(Clone, Debug)]
pub struct Base {
    /// Its directory.
    pub dir: PathBuf,
}

impl Base {
    /// The bases in a backup, newest first.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn list(backup: &Path) -> Result<Vec<Base>, Failure> {
        let mut found = Vec::new();
        for entry in fs::read_dir(backup).map_err(StorageError::io("list", backup))? {
            let dir = entry.map_err(StorageError::io("list", backup))?.path();
            let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if let Some(suffix) = name.strip_prefix(PREFIX) {
                let sort_key = (sequence_number(suffix), suffix.to_owned());
                found.push((sort_key, Base { dir }));
            }
        }

        found.sort_by(|(a, _), (b, _)| b.cmp(a));
        Ok(found.into_iter().map(|(_, base)| base).collect())
    }

    /// The place for the next base, whose snapshot begins at `start`.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn next_dir(backup: &Path, start: Zxid) -> Result<PathBuf, Failure> {
        let newest = Base::list(backup)?.first().map_or(0, |base| {
            let name = base.dir.file_name().unwrap_or_default().to_string_lossy();
            sequence_number(&name[PREFIX.len()..])
        });
        Ok(backup.join(format!("{PREFIX}{:06}-{:016x}", newest + 1, start.0)))
    }

    /// The directory of its snapshot.
    pub fn snapshots(&self) -> PathBuf {
        self.dir.join(SNAPSHOT_DIR)
    }

    /// The directory of its log.
    pub fn log(&self) -> PathBuf {
        self.dir.join(LOG_DIR)
    }

    /// Its snapshot. `None` if the log has everything.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn snapshot(&self) -> Result<Option<PathBuf>, Failure> {
        Ok(snapshot::list(&self.snapshots())?.into_iter().next().map(|(_, path)| path))
    }

    /// Says in one sentence that its snapshot is missing, if its name shows that it had one.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn missing_snapshot(&self) -> Result<Option<String>, Failure> {
        let name = self.dir.file_name().unwrap_or_default().to_string_lossy();
        let start = name.split('-').find(|part| part.len() == 16).and_then(|part| i64::from_str_radix(part, 16).ok());
        let is_missing = start.is_some_and(|start| start > 0) && self.snapshot()?.is_none();
        Ok(is_missing.then(|| format!("{}: the snapshot of this base is missing", self.snapshots().display())))
    }

    /// Where the last copied batch is in the server's log. A copy can go on from there without reading all before it.
    /// `None` if that is not known.
    pub fn log_position(&self) -> Option<Position> {
        parse_position(&fs::read_to_string(self.dir.join(POSITION_FILE)).ok()?)
    }

    /// Records where the last copied batch is in the server's log. This is only a hint: if it is lost or wrong, more is
    /// read.
    pub fn save_log_position(&self, position: Position) {
        if self.log_position() != Some(position) {
            let _ = fs::write(self.dir.join(POSITION_FILE), format!("{} {}\n", position.segment, position.offset));
        }
    }

    /// The transaction at which its snapshot begins. Zero if the log has everything.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn start(&self) -> Result<Zxid, Failure> {
        Ok(self.snapshot()?.and_then(|path| snapshot::start(&path)).unwrap_or_default())
    }
}

/// The number in the name of a base, after the prefix. Zero if it is from an earlier version: then the transaction
/// comes first, in 16 digits.
fn sequence_number(name: &str) -> u64 {
    match name.split_once('-') {
        Some((first, _)) if first.len() < 16 => first.parse().unwrap_or(0),
        _ => 0,
    }
}

/// Parses the place of a batch: the number of its segment, and its offset there.
fn parse_position(text: &str) -> Option<Position> {
    let (segment, offset) = text.strip_suffix('\n')?.split_once(' ')?;
    Some(Position { segment: segment.parse().ok()?, offset: offset.parse().ok()? })
}

/// Checks a whole snapshot. Returns its footer.
///
/// # Errors
/// When it is corrupt or cannot be read.
pub fn check(path: &Path) -> Result<Footer, StorageError> {
    read(path, |_| Ok(())).map(|summary| summary.footer)
}
