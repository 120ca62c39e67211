//! Replaces a full segment by its compacted form. A server that keeps its whole log does this, because padding would
//! otherwise take most of the disk.
//!
//! The bytes are not interpreted, so corruption in a segment is preserved like everything else.
//!
//! **Invariants**: the new file gets the segment's name only when it is durable and has been read back from the disk
//! with the same contents; a reader that has the old file open can finish reading it.
//!
//! **Not here**: the format (`txnlog::compacted`); which segments are compacted, and when (the server).

use crate::compressor::Compressor;
use crate::disk::cold_read::{ColdFile, Series};
use crate::disk::files::Files;
use crate::disk::replace_file::sync_dir;
use crate::disk::round_up;
use crate::error::StorageError;
use crate::txnlog::compacted::{CHUNK, Header, SegmentFile, SegmentStream};
use crate::txnlog::format::{FIRST_BATCH, SegmentHeader};
use crate::txnlog::segment::{SEGMENT_BYTES_MAX, parse_name};
use crate::yielding::Yielder;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The new file is synced after this many bytes, so that the log's writes never wait behind a large flush.
const SYNC_BYTES: u32 = 1 << 20;
/// The directory beside the segments that has an empty file for each one that does not shrink.
const INCOMPRESSIBLE: &str = "incompressible";

/// Compacts the segment at `path`, to which nothing is written any more. Returns the bytes that this saves. It does
/// nothing if the segment is compacted already, is gone, has another hard link, or would not shrink by a quarter, which
/// it remembers. After an error, or if `series` is cancelled, the segment is intact.
pub fn compact(files: &dyn Files, path: &Path, series: &mut Series) -> Result<u64, StorageError> {
    let unnamed = path.with_extension("compacted.new");
    let compacted = replace(files, path, &unnamed, series);
    if !matches!(compacted, Ok(Some(_))) {
        // The next start deletes what is left.
        let _ = files.remove(&unnamed);
    }

    match compacted {
        Ok(Some(saved)) => {
            sync_dir(files, path.parent().unwrap_or(path))?;
            Ok(saved)
        }
        Ok(None) => Ok(0),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        Err(error) => Err(StorageError::io("compact", path)(error)),
    }
}

/// Returns the saved bytes, or `None` if the segment stays as it is.
fn replace(files: &dyn Files, path: &Path, unnamed: &Path, series: &mut Series) -> io::Result<Option<u64>> {
    let segment = SegmentFile::open(path)?;
    let before = segment.file().metadata()?;
    if segment.is_compacted() || before.nlink() > 1 || before.len() > SEGMENT_BYTES_MAX {
        return Ok(None);
    }
    let marker = marker(path, &segment)?;
    if marker.exists() {
        return Ok(None);
    }

    // A closed segment may not have been truncated to the end in its name yet.
    let end = parse_name(path).and_then(|(_, end)| end).unwrap_or(u32::MAX);
    let header = Header { len: end.min(before.len() as u32) };
    let (stored, checksum) = write(files, ColdFile::open(path, series)?, header, unnamed, &before)?;
    let stored = round_up(stored as usize) as u64;
    if stored > u64::from(header.len) / 4 * 3 {
        // A marker that is lost only costs another attempt.
        let _ = files.make_dir(&path.with_file_name(INCOMPRESSIBLE));
        let _ = files.create(&marker, false);
        return Ok(None);
    }

    let (read_len, read_checksum) = read_back(ColdFile::open(unnamed, series)?)?;
    if read_len != u64::from(header.len) || read_checksum != checksum {
        return Err(io::Error::other("the compacted file reads back differently from what was written"));
    }

    // Another program may have moved the segment away, or mounted a disk over it.
    let named = fs::metadata(path)?;
    if (named.dev(), named.ino()) != (before.dev(), before.ino()) {
        return Ok(None);
    }
    files.rename(unnamed, path)?;
    Ok(Some(u64::from(header.len) - stored))
}

/// The marker of a segment that does not shrink. Its name has the salt, because numbers are used again after a leader's
/// snapshot.
fn marker(path: &Path, segment: &SegmentFile) -> io::Result<PathBuf> {
    let mut header = [0; FIRST_BATCH as usize];
    let len = segment.file().read_at(&mut header, 0)?;
    let (number, _) = parse_name(path).unwrap_or_default();
    let salt = SegmentHeader::salt_as_it_is(&header[..len]);
    Ok(path.with_file_name(INCOMPRESSIBLE).join(format!("{number:010}-{salt:016x}")))
}

/// Writes the compacted file and syncs it. Returns its size, and the checksum of the segment's bytes.
fn write(
    files: &dyn Files,
    mut segment: impl Read,
    header: Header,
    to: &Path,
    original: &Metadata,
) -> io::Result<(u32, u32)> {
    let file = files.create(to, false)?;
    let mut compressor = Compressor::default();
    let mut yielder = Yielder::default();

    let mut head = header.encode().to_vec();
    let mut bytes = Vec::new();
    let mut at = header.first_chunk();
    let mut synced = 0;
    let mut checksum = 0;
    for chunk in 0..header.chunks() {
        bytes.resize(header.chunk_len(chunk), 0);
        segment.read_exact(&mut bytes)?;
        checksum = crc32c::crc32c_append(checksum, &bytes);

        let packed = compressor.compress(&bytes, &mut yielder)?;
        files.write(&file, &packed, at.into())?;
        head.extend(at.to_be_bytes());
        at += packed.len() as u32;

        if at - synced >= SYNC_BYTES {
            files.sync(&file)?;
            synced = at;
        }
    }

    head.extend(at.to_be_bytes());
    files.write(&file, &head, 0)?;

    // Operators find old segments by their age.
    if let Ok(modified) = original.modified() {
        let _ = file.set_modified(modified);
    }
    files.sync(&file)?;
    Ok((at, checksum))
}

/// The size and the checksum of the segment in a file.
fn read_back(file: impl Read) -> io::Result<(u64, u32)> {
    let mut segment = SegmentStream::new(file)?;
    let mut bytes = vec![0; CHUNK];
    let mut len = 0;
    let mut checksum = 0;

    loop {
        let read = segment.read(&mut bytes)?;
        if read == 0 {
            return Ok((len, checksum));
        }
        len += read as u64;
        checksum = crc32c::crc32c_append(checksum, &bytes[..read]);
    }
}
