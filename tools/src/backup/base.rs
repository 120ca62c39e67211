//! The parts of a backup. A *base* (base backup) is a directory with one snapshot and the contiguous log after it. Its
//! name has a sequence number and the zxid at which the snapshot begins. Bases written by earlier versions have no
//! sequence number, and sort before all others.
//!
//! The sequence number identifies the newest base. Zxids cannot, because a server that was restored from an older copy
//! reuses them for different transactions.
//!
//! A suffix in the name says that the backup has a manifest. Unlike a marker file, it cannot be lost from a copy that
//! has any file of the base. A copy may lack empty directories, and may keep segments under their earlier names.
//!
//! **Invariant**: a base appears atomically, with its snapshot and the log that completes it.

use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use corral_engine::snapshot::format::Footer;
use corral_engine::snapshot::{self, fuzzy_range, reader::read};
use corral_engine::txnlog::{Position, segment};
use corral_proto::Zxid;
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const PREFIX: &str = "base-";
/// The end of the name of a base whose backup has a manifest.
const SUFFIX: &str = "-v2";
/// The file that says where the copy has ended in the server's log.
const POSITION_FILE: &str = "place-in-log";

/// A snapshot and the log after it.
#[derive(Clone, Debug)]
pub struct Base {
    pub dir: PathBuf,
}

/// A segment of a base's log.
pub(super) struct SegmentFile {
    pub(super) path: PathBuf,
    /// The size of the file, up to the end offset in its name.
    bytes: u64,
}

impl Base {
    /// The bases in a backup, newest first.
    pub fn list(backup: &Path) -> Result<Vec<Base>, Failure> {
        let mut found = Vec::new();
        for entry in fs::read_dir(backup).map_err(StorageError::io("list", backup))? {
            let dir = entry.map_err(StorageError::io("list", backup))?.path();
            let base = Base { dir };
            if base.name().starts_with(PREFIX) {
                found.push(base);
            }
        }

        found.sort_by(|a, b| sort_key(&b.name()).cmp(&sort_key(&a.name())));
        Ok(found)
    }

    /// The place for the next base, whose snapshot begins at `start`.
    pub(crate) fn next_dir(backup: &Path, start: Zxid) -> Result<PathBuf, Failure> {
        let newest = Base::list(backup)?.first().map_or(0, |base| sequence_number(&base.name()));
        Ok(backup.join(format!("{PREFIX}{:06}-{:016x}{SUFFIX}", newest + 1, start.0)))
    }

    pub(super) fn name(&self) -> String {
        self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub(super) fn requires_manifest(&self) -> bool {
        self.name().ends_with(SUFFIX)
    }

    pub fn snapshots(&self) -> PathBuf {
        self.dir.join(SNAPSHOT_DIR)
    }

    pub fn log(&self) -> PathBuf {
        self.dir.join(LOG_DIR)
    }

    /// Its snapshot. `None` if the log has everything.
    pub fn snapshot(&self) -> Result<Option<PathBuf>, Failure> {
        Ok(empty_if_missing(snapshot::list(&self.snapshots()))?.into_iter().next().map(|(_, path)| path))
    }

    pub(super) fn has_log(&self) -> Result<bool, Failure> {
        Ok(!empty_if_missing(segment::list(&self.log()))?.is_empty())
    }

    /// Its segments by number. Of several versions of a segment, the longest counts.
    pub(super) fn segments(&self) -> Result<BTreeMap<u32, SegmentFile>, Failure> {
        let mut segments = BTreeMap::<u32, SegmentFile>::new();
        for (number, path) in empty_if_missing(segment::list(&self.log()))? {
            let end = segment::parse_name(&path).and_then(|(_, end)| end);
            let bytes = file_size(&path)?.min(end.map_or(u64::MAX, u64::from));
            if segments.get(&number).is_none_or(|other| other.bytes < bytes) {
                segments.insert(number, SegmentFile { path, bytes });
            }
        }
        Ok(segments)
    }

    /// The sizes of the files that a restore reads, by relative path. Segments are named without their end offsets.
    pub(super) fn files(&self) -> Result<BTreeMap<String, u64>, Failure> {
        let mut files = BTreeMap::new();
        for (number, file) in self.segments()? {
            files.insert(format!("{LOG_DIR}/{}", segment::file_name(number)), file.bytes);
        }

        for name in [&snapshot::file_name(self.start()?), fuzzy_range::FILE] {
            let path = self.snapshots().join(name);
            if path.try_exists().map_err(StorageError::io("check for", &path))? {
                files.insert(format!("{SNAPSHOT_DIR}/{name}"), file_size(&path)?);
            }
        }
        Ok(files)
    }

    /// Says in one sentence that its snapshot is missing, if its name shows that it had one.
    pub(crate) fn missing_snapshot(&self) -> Result<Option<String>, Failure> {
        let name = self.name();
        let start = name.split('-').find(|part| part.len() == 16).and_then(|part| i64::from_str_radix(part, 16).ok());
        let is_missing = start.is_some_and(|start| start > 0) && self.snapshot()?.is_none();
        Ok(is_missing.then(|| format!("{}: the snapshot of this base is missing", self.snapshots().display())))
    }

    /// Where the last copied batch is in the server's log. A copy can go on from there without reading all before it.
    /// `None` if that is not known.
    pub(crate) fn log_position(&self) -> Option<Position> {
        parse_position(&fs::read_to_string(self.dir.join(POSITION_FILE)).ok()?)
    }

    /// Records where the last copied batch is in the server's log. This is only a hint: if it is lost or wrong, more is
    /// read.
    pub(crate) fn save_log_position(&self, position: Position) {
        if self.log_position() != Some(position) {
            let _ = fs::write(self.dir.join(POSITION_FILE), format!("{} {}\n", position.segment, position.offset));
        }
    }

    /// The transaction at which its snapshot begins. Zero if the log has everything.
    pub fn start(&self) -> Result<Zxid, Failure> {
        Ok(self.snapshot()?.and_then(|path| snapshot::start(&path)).unwrap_or_default())
    }
}

fn empty_if_missing<T>(listed: Result<Vec<T>, StorageError>) -> Result<Vec<T>, StorageError> {
    match listed {
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

fn file_size(path: &Path) -> Result<u64, StorageError> {
    Ok(fs::metadata(path).map_err(StorageError::io("read the size of", path))?.len())
}

/// Orders the names of bases, oldest first.
pub(super) fn sort_key(name: &str) -> (u64, &str) {
    (sequence_number(name), name)
}

/// The number in the name of a base, after the prefix. Zero if it is from an earlier version: then the transaction
/// comes first, in 16 digits.
fn sequence_number(name: &str) -> u64 {
    match name.trim_start_matches(PREFIX).split_once('-') {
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
pub fn check(path: &Path) -> Result<Footer, StorageError> {
    read(path, |_| Ok(())).map(|summary| summary.footer)
}
