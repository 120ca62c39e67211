//! Segment files: their names, and how a file is created, reused and closed.
//!
//! A segment is zero-filled and synced before it gets its name. Later appends then change no metadata and meet no
//! unwritten extents. Measured, this halves the latency of a durable write, while `fallocate` alone makes it worse
//! (`docs/internals/design.md`). The header, with a new random salt, is durable before the name.
//!
//! A segment that is no longer needed becomes a spare. It keeps its blocks and loses its name. Before it is
//! named again it gets a new header with another salt. All checksums cover the salt, so the old contents are
//! not valid any more.
//!
//! After a restart, the last segment of the previous run is closed: it gets a name that says where it ends, and the
//! space beyond that end is freed. So a restart costs a few blocks. Nothing beyond the end in the name is part of the
//! log.
//!
//! **Invariants**: a file named `log-…` has a durable header, and otherwise holds zeros or batches; names
//! survive a crash (the directory is synced after every rename); a file that a crash left without its name is
//! overwritten or deleted.
//!
//! **Not here**: the contents of a segment ([`super::format`]), the steps that create one ([`super::segment_factory`]),
//! and when one is requested ([`super::allocator`]).

use super::format::SegmentHeader;
use crate::error::StorageError;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A segment that is ready for appends.
#[derive(Clone, Debug)]
pub struct Segment {
    pub header: SegmentHeader,
    pub path: PathBuf,
    /// The file, opened for writing in the log's mode.
    pub file: Arc<File>,
}

/// Upper bound for the size of a segment in bytes. Every offset in a segment, rounded up, fits into 32 bits.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 1 << 31;

pub fn file_name(number: u32) -> String {
    format!("log-{number:010}")
}

/// File name of a closed segment. The segment ends at offset `end`, whatever size its header says.
pub fn closed_name(number: u32, end: u32) -> String {
    format!("{}-ends-{end:010}", file_name(number))
}

/// Parses the name of a segment: its number, and its end if it is closed. `None` for any other file.
pub fn parse_name(path: &Path) -> Option<(u32, Option<u32>)> {
    let rest = path.file_name()?.to_str()?.strip_prefix("log-")?;
    match rest.split_once("-ends-") {
        Some((number, end)) => Some((number.parse().ok()?, Some(end.parse().ok()?))),
        None => Some((rest.parse().ok()?, None)),
    }
}

/// Lists the segments in `dir`, oldest first. Ignores other files.
pub fn list(dir: &Path) -> Result<Vec<(u32, PathBuf)>, StorageError> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(dir).map_err(StorageError::io("list", dir))? {
        let path = entry.map_err(StorageError::io("list", dir))?.path();
        if let Some((number, _)) = parse_name(&path) {
            segments.push((number, path));
        }
    }
    segments.sort();
    Ok(segments)
}
