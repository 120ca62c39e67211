//! Scrubbing: verifies the log and the snapshots while they are in use. A disk may lose or change data that nobody
//! reads until a restart needs it.
//!
//! A running server knows exactly which part of each segment is durable ([`crate::txnlog::Log::durable_parts`]). So
//! there is no torn tail to distinguish from corruption: everything in that part must be valid. Files may be deleted or
//! reused during the check. A file that no longer has its name is not reported.
//!
//! A bad block that the device or the file system reports counts as corruption.
//!
//! **Invariant**: nothing is changed here, except that a corrupt file gets a hard link under which it is kept
//! ([`crate::disk::corrupt_files`]).
//!
//! **Not here**: when files are checked, and how corrupt ones are replaced (the server).

use crate::disk::cold_read::{ColdFile, Series};
use crate::disk::corrupt_files;
use crate::disk::files::Files;
use crate::error::{Corruption, StorageError};
use crate::snapshot::{self, reader};
use crate::txnlog::DurablePart;
use crate::txnlog::chain::BatchRef;
use crate::txnlog::compacted::SegmentStream;
use crate::txnlog::format::{Batch, BatchHeader, FIRST_BATCH, Position, SegmentHeader};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub enum Checked {
    Segment(DurablePart),
    Snapshot(PathBuf),
}

/// The files of a history that are checked together.
#[derive(Clone, Debug, Default)]
pub struct ScrubOrder {
    pub log: Vec<DurablePart>,
    /// Files that are not checked.
    pub except: BTreeSet<PathBuf>,
}

impl ScrubOrder {
    /// All files to check: the snapshots in `snapshots`, newest first, then the log.
    pub fn files(self, snapshots: &Path) -> Result<Vec<Checked>, StorageError> {
        let snapshots = snapshot::list(snapshots)?.into_iter().map(|(_, path)| Checked::Snapshot(path));
        let all = snapshots.chain(self.log.into_iter().map(Checked::Segment));
        Ok(all.filter(|checked| !self.except.contains(checked.path())).collect())
    }
}

impl Checked {
    fn path(&self) -> &Path {
        match self {
            Checked::Segment(part) => &part.path,
            Checked::Snapshot(path) => path,
        }
    }
}

/// Reads a file and checks all of it. Returns the first corruption, after [`keep`]. `None` also if the file is gone. An
/// error means that the file could not be checked, for example because `series` was cancelled.
pub fn check(files: &dyn Files, checked: &Checked, series: &mut Series) -> Result<Option<Corruption>, StorageError> {
    let path = checked.path();
    let mut file = match ColdFile::open(path, series) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(StorageError::io("open", path))?,
    };

    let outcome = match checked {
        Checked::Segment(part) => check_segment(part, &mut file),
        Checked::Snapshot(_) => reader::check(path, file.size(), &mut file),
    };
    let corruption = match outcome {
        Ok(()) => return Ok(None),
        Err(StorageError::Corrupt { file, offset, why }) => Corruption { file, offset, why },
        Err(StorageError::Io { source, .. }) if is_bad_medium(&source) => {
            Corruption { file: path.to_owned(), offset: file.offset(), why: format!("read error: {source}") }
        }
        Err(error) => return Err(error),
    };

    // The name goes before the contents change. So what was read under this name should have been valid.
    let opened = file.file().metadata().map_err(StorageError::io("read the metadata of", path))?;
    let is_named = fs::metadata(path).is_ok_and(|named| (named.dev(), named.ino()) == (opened.dev(), opened.ino()));
    if !is_named {
        return Ok(None);
    }

    keep(files, &corruption);
    Ok(Some(corruption))
}

/// Keeps a corrupt file under a second name. If that fails, the file is lost when it is replaced.
pub fn keep(files: &dyn Files, corruption: &Corruption) {
    if let Err(error) = corrupt_files::keep(files, &corruption.file) {
        tracing::warn!("{error}");
    }
}

/// Returns true if the device or the file system says that it does not have the data any more.
fn is_bad_medium(error: &io::Error) -> bool {
    let bad = [libc::EIO, libc::ENODATA, libc::EILSEQ, libc::EBADMSG, libc::EUCLEAN];
    error.raw_os_error().is_some_and(|code| bad.contains(&code))
}

fn check_segment(part: &DurablePart, file: &mut impl Read) -> Result<(), StorageError> {
    let corrupt = |offset: u64, why: &str| {
        StorageError::from(Corruption { file: part.path.clone(), offset, why: why.to_owned() })
    };
    let mut file = SegmentStream::new(file).map_err(StorageError::io("read", &part.path))?;
    let mut fill = |bytes: &mut [u8], at: u32| {
        file.read_exact(bytes).map_err(|source| match source.kind() {
            ErrorKind::UnexpectedEof => corrupt(at.into(), "the file ends here, before the end of the log"),
            _ => StorageError::io("read", &part.path)(source),
        })
    };

    let mut bytes = vec![0; FIRST_BATCH as usize];
    fill(&mut bytes, 0)?;
    let segment @ SegmentHeader { number, salt, block, .. } =
        SegmentHeader::decode(&bytes).map_err(|error| corrupt(0, &error.to_string()))?;
    if number != part.number {
        return Err(corrupt(0, "the segment header does not match the file name"));
    }

    let mut at = segment.first_batch();
    if at < part.end {
        bytes.resize((at - FIRST_BATCH) as usize, 0);
        fill(&mut bytes, FIRST_BATCH)?;
    }

    let mut previous = None;
    while at < part.end {
        bytes.resize(block.bytes(), 0);
        fill(&mut bytes, at)?;
        let header = BatchHeader::parse(&bytes, salt, at).map_err(|why| corrupt(at.into(), why))?;
        let padded = block.round_up(header.len as usize);
        if padded as u64 > u64::from(part.end - at) {
            return Err(corrupt(at.into(), "the batch extends beyond the end of the log"));
        }

        bytes.resize(padded, 0);
        fill(&mut bytes[block.bytes()..], at)?;
        let batch = Batch::parse(&bytes, salt, at).map_err(|(offset, why)| corrupt(offset, why))?;
        if previous.is_some_and(|previous| previous != BatchRef::before(&header)) {
            return Err(corrupt(at.into(), "the batch here does not follow the one before it"));
        }

        at += padded as u32;
        previous = Some(BatchRef { at: Position { segment: number, offset: at }, crc: batch.crc() });
    }
    Ok(())
}
