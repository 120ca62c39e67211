//! Reads one segment back: its header, the batch at an offset, and batch headers anywhere in it.
//!
//! There are two kinds of readers. Recovery must not guess: a segment with a corrupt header is refused, and a batch is
//! either whole or absent. Tools that examine a broken log ([`OpenSegment::open_unchecked`], [`PartialBatch`]) want
//! everything that is provably original. If batches are valid with a salt, that salt is right, whatever else is wrong
//! with the header. A record with a valid checksum is good even if the next one is corrupt.
//!
//! **Invariants**: nothing is written here; files are opened read-only; no read goes beyond the end of the
//! file; no length is trusted before its checksum is verified; a file that loses its name while it is opened is
//! reported as missing, never as corrupt.
//!
//! **Not here**: the order of the batches, and the end of the log ([`super::recovery`]).

use super::block_inference::BlockInference;
use super::compacted::{CHUNK, SegmentFile};
use super::format::{Batch, BatchHeader, FIRST_BATCH, Position, RECORD_HEAD, SegmentHeader, batch_crc, u32_at};
use super::segment::{self, SEGMENT_BYTES_MAX};
use crate::disk::BlockSize;
use crate::error::StorageError;
use corral_proto::Zxid;
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};
use std::fs::{self, File};
use std::io;
use std::ops::{ControlFlow, RangeInclusive};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Bytes that are read of a batch at first. Most batches need no more.
const FIRST_READ: usize = 4096;

/// Bounds for the bytes that are read ahead at once. After a larger batch than the lower one, nothing is.
const READ_AHEAD: RangeInclusive<usize> = 64 << 10..=1 << 20;

/// A piece of a segment, for a reader that takes its batches in order. It saves one call for each small batch.
///
/// Only a valid batch is taken from it, because a running server may have written more since it was read.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadAhead {
    from: Position,
    bytes: Vec<u8>,
    follows_large_batch: bool,
}

impl ReadAhead {
    fn find(&self, segment: &OpenSegment, at: u32) -> Option<LoadedBatch> {
        if self.from.segment != segment.header.number {
            return None;
        }
        let rest = self.bytes.get(at.checked_sub(self.from.offset)? as usize..)?;
        let header = Batch::parse(rest, segment.header.salt, at).ok()?.header;
        Some(LoadedBatch { header, bytes: rest[..header.len as usize].to_vec() })
    }

    /// The same as [`OpenSegment::batch`].
    pub(super) fn batch(&mut self, segment: &OpenSegment, at: u32) -> Result<Option<LoadedBatch>, StorageError> {
        let mut found = self.find(segment, at);
        if found.is_none() && !self.follows_large_batch {
            let len = (2 * self.bytes.len()).clamp(*READ_AHEAD.start(), *READ_AHEAD.end());
            // An error may concern bytes that nobody needs.
            self.bytes = segment.read(at, len).unwrap_or_default();
            self.from = segment.position(at);
            found = self.find(segment, at);
        }
        if found.is_none() {
            found = segment.batch(at)?.ok();
        }

        self.follows_large_batch = found.as_ref().is_some_and(|batch| batch.bytes.len() > *READ_AHEAD.start());
        Ok(found)
    }
}

#[derive(Debug)]
pub struct OpenSegment {
    path: PathBuf,
    /// `None` while the file is closed by [`OpenSegment::close_file`].
    file: Mutex<Option<SegmentFile>>,
    header: SegmentHeader,
    /// The segment was closed: its name says where it ends.
    closed: bool,
    len: u64,
}

/// A valid batch, with the bytes that it borrows from.
#[derive(Debug)]
pub struct LoadedBatch {
    pub header: BatchHeader,
    bytes: Vec<u8>,
}

impl LoadedBatch {
    pub fn batch(&self) -> Batch<'_> {
        Batch::checked(self.header, &self.bytes)
    }

    pub fn crc(&self) -> u32 {
        batch_crc(&self.bytes)
    }
}

/// Why there is no valid batch at an offset.
#[derive(Debug)]
pub struct Unreadable {
    /// Byte offset of the problem in the segment.
    pub offset: u64,
    pub why: &'static str,
    /// The rest of the batch, if at least its header is valid.
    pub partial: Option<PartialBatch>,
}

/// A batch with a valid header and at least one corrupt record.
#[derive(Debug)]
pub struct PartialBatch {
    /// The valid header: the range of zxids, and the position where the batch before this one ended.
    pub header: BatchHeader,
    bytes: Vec<u8>,
}

/// A record of a [`PartialBatch`] with a valid checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidRecord<'a> {
    /// Number of records before it in the batch.
    pub index: u32,
    /// Byte offset of the record's head in the batch.
    pub offset: usize,
    pub entry: &'a [u8],
}

/// What kind of bytes follow the last valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailKind {
    /// Zeros, or the end of the file.
    Nothing,
    /// Data from an earlier use of the file.
    Earlier,
    /// Data that was written since: a torn or corrupt batch.
    Something,
}

impl PartialBatch {
    pub fn crc(&self) -> u32 {
        batch_crc(&self.bytes)
    }

    /// The records with a valid checksum. If the heads of the records are corrupt, the records after the first
    /// broken one cannot be located. Only those before it are returned then.
    pub fn survivors(&self) -> Vec<ValidRecord<'_>> {
        let mut found = Vec::new();
        let mut at = BatchHeader::LEN;
        let mut heads_crc = 0;
        let mut first_corrupt = None;

        for index in 0..self.header.count {
            let Some((head, after)) = self.bytes.get(at..).and_then(|rest| rest.split_first_chunk::<RECORD_HEAD>())
            else {
                break;
            };
            let len = u32_at(head, 0) as usize;
            let Some(entry) = after.get(..len) else { break };

            if crc32c::crc32c(entry) == u32_at(head, 4) {
                found.push(ValidRecord { index, offset: at, entry });
            } else if first_corrupt.is_none() {
                first_corrupt = Some(found.len());
            }
            heads_crc = crc32c::crc32c_append(heads_crc, head);
            at += RECORD_HEAD + len;
        }

        let heads_are_intact = at == self.header.len as usize && heads_crc == self.header.heads_crc;
        if !heads_are_intact && let Some(first_corrupt) = first_corrupt {
            found.truncate(first_corrupt);
        }
        found
    }
}

impl AsRef<OpenSegment> for OpenSegment {
    fn as_ref(&self) -> &OpenSegment {
        self
    }
}

impl OpenSegment {
    /// Opens segment `number`. Fails if the header is corrupt or does not match the file.
    pub fn open(number: u32, path: PathBuf) -> Result<OpenSegment, StorageError> {
        let (segment, header_error) = OpenSegment::open_unchecked(number, path)?;
        match header_error {
            None => Ok(segment),
            Some(why) => Err(StorageError::Corrupt { file: segment.path, offset: 0, why }),
        }
    }

    /// Opens a segment that may be in use, with kernel read-ahead off. Otherwise blocks could enter the page
    /// cache that the log has yet to write past it. Also returns what is wrong with the header, as
    /// [`OpenSegment::open_unchecked`] does.
    pub(crate) fn open_in_use(number: u32, path: PathBuf) -> Result<(OpenSegment, Option<String>), StorageError> {
        let file = File::open(&path).map_err(StorageError::io("open", &path))?;
        // If the file system ignores the advice, the kernel only reads some blocks in vain.
        let _ = fadvise(&file, 0, None, Advice::Random);
        OpenSegment::examine(number, path, file)
    }

    /// Turns read-ahead on, for a segment that is no longer written to.
    pub(crate) fn read_ahead(&self) {
        if let Some(file) = &*self.file.lock() {
            let _ = fadvise(file.file(), 0, None, Advice::Sequential);
        }
    }

    /// Drops the segment from the page cache, except for pages that are still to be written. Later reads come
    /// from the disk. After a failed write the cache may show data that the disk does not have.
    pub fn drop_cache(&self) {
        if let Some(file) = &*self.file.lock() {
            let _ = fadvise(file.file(), 0, None, Advice::DontNeed);
        }
    }

    /// Closes the file until the next read. A log may have more segments than a process may have open files.
    pub fn close_file(&self) {
        *self.file.lock() = None;
    }

    /// Returns true if the file got another header after it was opened: its segment was released, and a new one reuses
    /// it.
    pub(crate) fn is_reused(&self) -> Result<bool, StorageError> {
        Ok(SegmentHeader::salt_as_it_is(&self.read(0, FIRST_BATCH as usize)?) != self.header.salt)
    }

    /// Opens a segment that may be corrupt, for tools that examine it. Also returns what is wrong with the
    /// header, if anything. The salt of a plain segment is taken as it stands: if it is wrong, no batch is valid.
    pub fn open_unchecked(number: u32, path: PathBuf) -> Result<(OpenSegment, Option<String>), StorageError> {
        let file = File::open(&path).map_err(StorageError::io("open", &path))?;
        OpenSegment::examine(number, path, file)
    }

    fn examine(number: u32, path: PathBuf, file: File) -> Result<(OpenSegment, Option<String>), StorageError> {
        let opened = file.metadata().map_err(StorageError::io("read the metadata of", &path))?;
        let examined = OpenSegment::read_header(number, path.clone(), file);
        if !matches!(examined, Ok((_, None))) {
            // A server may have recycled or deleted the file since it was opened. It takes the name away before it
            // changes the contents, so only a file that still has its name is corrupt.
            let named = fs::metadata(&path).map_err(StorageError::io("open", &path))?;
            if (named.dev(), named.ino()) != (opened.dev(), opened.ino()) {
                return Err(StorageError::io("open", &path)(io::ErrorKind::NotFound.into()));
            }
        }
        examined
    }

    fn read_header(number: u32, path: PathBuf, file: File) -> Result<(OpenSegment, Option<String>), StorageError> {
        let mut file = SegmentFile::new(file).map_err(StorageError::io("read", &path))?;
        let len = file.len().map_err(StorageError::io("read the size of", &path))?;
        let mut block = vec![0; u64::from(FIRST_BATCH).min(len) as usize];
        file.read_exact_at(&mut block, 0).map_err(StorageError::io("read", &path))?;
        let end = segment::parse_name(&path).and_then(|(_, end)| end).map(u64::from);
        if let Some(version) = SegmentHeader::other_version(&block) {
            return Err(StorageError::Newer { file: path, version });
        }

        let (header, header_error) = match SegmentHeader::decode(&block) {
            Ok(header) if header.number != number => {
                let in_header = header.number;
                (header, Some(format!("the file name says segment {number}, but the header says segment {in_header}")))
            }
            Ok(header) if end.is_some_and(|end| end > len || end > header.size || end > SEGMENT_BYTES_MAX) => {
                (header, Some(format!("the file has {len} bytes and ends before the end offset in its name")))
            }
            Ok(header) if end.is_none() && (header.size != len || len > SEGMENT_BYTES_MAX) => {
                (header, Some(format!("the file has {len} bytes, but its header says {}", header.size)))
            }
            Ok(header) => (header, None),
            Err(why) => {
                let salt = SegmentHeader::salt_as_it_is(&block);
                let block = SegmentHeader::block_as_it_is(&block);
                (SegmentHeader { number, salt, size: len, block }, Some(why.to_string()))
            }
        };

        let len = len.min(end.unwrap_or(SEGMENT_BYTES_MAX)).min(SEGMENT_BYTES_MAX);
        let is_compacted = file.is_compacted();
        let file = Mutex::new(Some(file));
        let mut segment = OpenSegment { path, file, header, closed: end.is_some(), len };
        if SegmentHeader::decode(&block).is_err() {
            if is_compacted {
                segment.infer_salt()?;
            }
            segment.infer_block(&[])?;
        }
        Ok((segment, header_error))
    }

    /// Infers the salt from the batches after a corrupt first chunk, which had the header.
    fn infer_salt(&mut self) -> Result<(), StorageError> {
        let salt = self.blocks(CHUNK as u32, u64::MAX, BlockSize::MIN, |at, block| {
            BatchHeader::implied_salt(block, self.position(at)).map_or(ControlFlow::Continue(()), ControlFlow::Break)
        })?;
        self.header.salt = salt.unwrap_or(self.header.salt);
        Ok(())
    }

    /// Infers the block size if the header is corrupt. Only a batch of a later segment can tell where the last one of
    /// this segment ends, so a tool that has opened the whole log repeats this with their first batches.
    pub fn infer_block(&mut self, successors: &[BatchHeader]) -> Result<(), StorageError> {
        let header = self.read(0, FIRST_BATCH as usize)?;
        if SegmentHeader::decode(&header).is_ok() {
            return Ok(());
        }

        let mut inference = BlockInference::new(self.header.number, successors);
        self.blocks(FIRST_BATCH, u64::MAX, BlockSize::MIN, |at, block| {
            if let Ok(batch) = BatchHeader::parse(block, self.header.salt, at) {
                inference.add(at, &batch, batch_crc(block));
            }
            ControlFlow::<()>::Continue(())
        })?;

        self.header.block = inference.finish(SegmentHeader::block_as_it_is(&header));
        Ok(())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn header(&self) -> &SegmentHeader {
        &self.header
    }

    pub fn first_batch(&self) -> u32 {
        self.header.first_batch()
    }

    /// Offset where a closed segment ends, or `None` if it was not closed. Everything before that offset was
    /// durable when the segment was closed.
    pub fn closed_at(&self) -> Option<u32> {
        self.closed.then_some(self.len as u32)
    }

    /// Number of readable bytes: the size of the file, or the end of a closed segment.
    pub fn file_len(&self) -> u64 {
        self.len
    }

    pub fn position(&self, at: u32) -> Position {
        Position { segment: self.header.number, offset: at }
    }

    /// The position where a batch of `len` bytes at offset `at` ends, including its padding.
    pub fn end_of(&self, at: u32, len: u32) -> Position {
        let end = u64::from(at) + self.header.block.round_up(len as usize) as u64;
        self.position(u32::try_from(end).unwrap_or(u32::MAX))
    }

    fn read(&self, at: u32, len: usize) -> Result<Vec<u8>, StorageError> {
        let available = self.len.saturating_sub(u64::from(at)) as usize;
        let mut bytes = vec![0; len.min(available)];

        let file = &mut *self.file.lock();
        let file = match file {
            Some(file) => file,
            // The segment may have been compacted since the file was closed.
            parked => parked.insert(SegmentFile::open(&self.path).map_err(StorageError::io("open", &self.path))?),
        };
        file.read_exact_at(&mut bytes, at).map_err(StorageError::io("read", &self.path))?;
        Ok(bytes)
    }

    /// Reads the batch at offset `at`. The inner error says why there is no valid batch there.
    pub fn batch(&self, at: u32) -> Result<Result<LoadedBatch, Unreadable>, StorageError> {
        let begin = self.read(at, FIRST_READ)?;
        let header = match BatchHeader::parse(&begin, self.header.salt, at) {
            Ok(header) => header,
            Err(why) => return Ok(Err(Unreadable { offset: u64::from(at), why, partial: None })),
        };

        // The header's checksum is valid, so its length can be trusted. The read is still limited to the file.
        let bytes = if header.len as usize <= begin.len() { begin } else { self.read(at, header.len as usize)? };
        Ok(match Batch::parse(&bytes, self.header.salt, at) {
            Ok(_) => Ok(LoadedBatch { header, bytes }),
            Err((offset, why)) => Err(Unreadable { offset, why, partial: Some(PartialBatch { header, bytes }) }),
        })
    }

    /// The header of the first batch, if that batch is valid.
    pub fn first_header(&self) -> Result<Option<BatchHeader>, StorageError> {
        Ok(self.batch(self.first_batch())?.ok().map(|batch| batch.header))
    }

    /// Searches every block from offset `from` on for a valid batch header and passes each to `each`, until
    /// `each` breaks. Returns the value of that break.
    pub fn headers<T>(
        &self,
        from: u32,
        mut each: impl FnMut(u32, &BatchHeader) -> ControlFlow<T>,
    ) -> Result<Option<T>, StorageError> {
        self.headers_within(from, u64::MAX, &mut each)
    }

    fn headers_within<T>(
        &self,
        from: u32,
        len: u64,
        each: &mut impl FnMut(u32, &BatchHeader) -> ControlFlow<T>,
    ) -> Result<Option<T>, StorageError> {
        self.blocks(from, len, self.header.block, |at, block| match BatchHeader::parse(block, self.header.salt, at) {
            Ok(header) => each(at, &header),
            Err(_) => ControlFlow::Continue(()),
        })
    }

    /// Passes the blocks from `from` on to `each`, up to about `len` bytes.
    fn blocks<T>(
        &self,
        from: u32,
        len: u64,
        size: BlockSize,
        mut each: impl FnMut(u32, &[u8]) -> ControlFlow<T>,
    ) -> Result<Option<T>, StorageError> {
        const CHUNK: usize = 1 << 20;

        let size = size.bytes();
        let mut at = from;
        let end = self.len.min(u64::from(from).saturating_add(len));
        while u64::from(at) < end {
            let chunk = self.read(at, CHUNK)?;
            for (index, block) in chunk.chunks(size).enumerate() {
                if let ControlFlow::Break(found) = each(at + (index * size) as u32, block) {
                    return Ok(Some(found));
                }
            }
            at += chunk.len().max(size) as u32;
        }
        Ok(None)
    }

    /// Finds the first batch at or after offset `from` that says that the log was durable beyond `end`.
    pub fn find_durable_beyond(&self, from: u32, end: Position) -> Result<Option<Position>, StorageError> {
        self.find_durable_within(from, u64::MAX, end)
    }

    /// The same, but looks only at about `len` bytes.
    pub(crate) fn find_durable_within(
        &self,
        from: u32,
        len: u64,
        end: Position,
    ) -> Result<Option<Position>, StorageError> {
        self.headers_within(from, len, &mut |at, header| {
            if header.durable > end { ControlFlow::Break(self.position(at)) } else { ControlFlow::Continue(()) }
        })
    }

    /// Returns true if a batch after transaction `last` was begun at offset `at` ([`BatchHeader::is_begun`]).
    pub fn has_begun(&self, at: u32, last: Zxid) -> Result<bool, StorageError> {
        Ok(BatchHeader::is_begun(&self.read(at, BatchHeader::LEN)?, self.header.salt, at, last))
    }

    /// Classifies the bytes at offset `at`, where no valid batch begins. The batch before that offset ended
    /// with transaction `last`. A reused file still holds batches from its earlier use. They are recognized by
    /// their smaller zxids. The result is a guess for people, because corrupt bytes may look like such a batch.
    pub fn trace(&self, at: u32, last: Zxid) -> Result<TailKind, StorageError> {
        if self.is_zero_at(at)? {
            return Ok(TailKind::Nothing);
        }
        if let Some(found) = BatchHeader::last_as_it_is(&self.read(at, BatchHeader::LEN)?) {
            return Ok(if found <= last { TailKind::Earlier } else { TailKind::Something });
        }

        // `at` may lie in the middle of an old batch. Look for the next old batch, in the smallest steps,
        // because the block size may have been different then.
        let earlier =
            self.blocks(at, u64::MAX, BlockSize::MIN, |_, block| match BatchHeader::last_as_it_is(block) {
                Some(found) if found <= last => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            })?;
        Ok(if earlier.is_some() { TailKind::Earlier } else { TailKind::Something })
    }

    /// Returns true if the block at `at` holds only zeros, or the file ends before it.
    pub fn is_zero_at(&self, at: u32) -> Result<bool, StorageError> {
        Ok(self.read(at, self.header.block.bytes())?.iter().all(|byte| *byte == 0))
    }
}

#[cfg(test)]
mod tests {
    use super::super::group::GroupCommit;
    use super::*;
    use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid};
    use std::time::Duration;

    const SALT: u64 = 77;
    const BLOCK: usize = BlockSize::DEFAULT.bytes();
    const FIRST: u32 = FIRST_BATCH;
    const HEADER: SegmentHeader =
        SegmentHeader { number: 1, salt: SALT, size: 4 * BLOCK as u64, block: BlockSize::DEFAULT };

    /// A segment of four blocks with one batch: transactions 5 to 7, with 100 bytes of data each.
    fn segment(dir: &Path) -> (PathBuf, Vec<u8>) {
        let mut group = GroupCommit::new(Zxid(4), BlockSize::DEFAULT, Duration::ZERO);
        for zxid in 5..8 {
            let header = TxnHeader { session: SessionId(1), cxid: Xid(2), zxid: Zxid(zxid), time_ms: 3 };
            let txn = Txn::SetData { path: "/a", data: Some(&[zxid as u8; 100]), version: 1 };
            group.append(&TxnEntry { header, txn, digest: None }, Duration::ZERO);
        }
        let at = Position { segment: 1, offset: FIRST };
        let batch = group.take(Duration::ZERO).unwrap().place(SALT, at, Position::START, 0, Position::START);
        let mut bytes = HEADER.encode().to_vec();
        bytes.extend_from_slice(&batch.bytes);
        bytes.resize(4 * BLOCK, 0);
        (dir.join("log-0000000001"), bytes)
    }

    fn open(path: &Path, bytes: &[u8]) -> OpenSegment {
        fs::write(path, bytes).unwrap();
        OpenSegment::open(1, path.to_owned()).unwrap()
    }

    #[test]
    fn valid_records_around_a_corrupt_one_are_found_while_the_lengths_are_intact() {
        let dir = crate::temp_dir();
        let (path, intact) = segment(dir.path());
        assert_eq!(open(&path, &intact).batch(FIRST).unwrap().unwrap().batch().entries().count(), 3);
        let len = u32::from_be_bytes(intact[BLOCK + BatchHeader::LEN..][..4].try_into().unwrap()) as usize;
        let second = BLOCK + BatchHeader::LEN + RECORD_HEAD + len;
        for (at, left) in [
            // Corrupts the data, the checksum, and the length (first larger, then smaller).
            (second + RECORD_HEAD + 50, &[0, 2][..]),
            (second + 5, &[0]),
            (second, &[0]),
            (second + 3, &[0]),
        ] {
            let mut bytes = intact.clone();
            bytes[at] ^= 0x41;
            let unreadable = open(&path, &bytes).batch(FIRST).unwrap().unwrap_err();
            assert_eq!(unreadable.offset, second as u64);
            let partial = unreadable.partial.unwrap();
            assert_eq!((partial.header.first, partial.header.last), (Zxid(5), Zxid(7)));
            let survivors = partial.survivors();
            assert_eq!(survivors.iter().map(|one| one.index).collect::<Vec<_>>(), left, "at {at}");
            for one in survivors {
                assert_eq!(TxnEntry::decode(one.entry).unwrap().header.zxid.0, 5 + i64::from(one.index));
                assert_eq!(&bytes[BLOCK + one.offset + RECORD_HEAD..][..len], one.entry);
            }
        }
    }

    #[test]
    fn a_segment_with_a_corrupt_header_is_refused_but_can_be_examined() {
        let dir = crate::temp_dir();
        let (path, intact) = segment(dir.path());
        for (at, batch) in [(9, true), (20, false)] {
            let mut bytes = intact.clone();
            bytes[at] ^= 1;
            fs::write(&path, &bytes).unwrap();
            assert!(matches!(OpenSegment::open(1, path.clone()), Err(StorageError::Corrupt { offset: 0, .. })));
            let (segment, wrong) = OpenSegment::open_unchecked(1, path.clone()).unwrap();
            assert!(wrong.is_some());
            assert_eq!(segment.batch(FIRST).unwrap().is_ok(), batch, "only the salt is needed");
        }
        let whole_name = OpenSegment::open(2, path.clone());
        assert!(whole_name.is_err(), "named otherwise");
        fs::write(&path, &intact[..3 * BLOCK]).unwrap();
        assert!(OpenSegment::open(1, path.clone()).is_err(), "cut off");
        fs::write(&path, b"").unwrap();
        assert!(OpenSegment::open_unchecked(1, path).unwrap().0.batch(FIRST).unwrap().is_err());
    }

    /// Regression: a backup reported that the header names another segment than the file name.
    #[test]
    fn a_segment_that_is_recycled_or_deleted_while_it_is_opened_is_missing_and_not_corrupt() {
        let dir = crate::temp_dir();
        let (path, intact) = segment(dir.path());
        let recycled = [&SegmentHeader { number: 9, ..HEADER }.encode()[..], &intact[BLOCK..]].concat();
        for later in [&recycled[..], &intact[..2 * BLOCK], &[]] {
            fs::write(&path, &intact).unwrap();
            let file = File::open(&path).unwrap();
            let renamed = dir.path().join("log-0000000009");
            fs::rename(&path, &renamed).unwrap();
            fs::write(&renamed, later).unwrap();
            let error = OpenSegment::examine(1, path.clone(), file).unwrap_err();
            assert!(
                matches!(&error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound),
                "{error}"
            );
        }
    }

    #[test]
    fn old_data_in_a_reused_file_is_told_from_a_torn_write() {
        let dir = crate::temp_dir();
        let (path, mut bytes) = segment(dir.path());
        assert_eq!(open(&path, &bytes).trace(2 * FIRST, Zxid(7)).unwrap(), TailKind::Nothing);
        // With another salt the batch looks like one from an earlier use of the file.
        bytes[..BLOCK].copy_from_slice(&SegmentHeader { salt: 1, ..HEADER }.encode());
        let segment = open(&path, &bytes);
        assert_eq!(segment.trace(FIRST, Zxid(7)).unwrap(), TailKind::Earlier);
        assert_eq!(segment.trace(FIRST, Zxid(6)).unwrap(), TailKind::Something, "an earlier batch has smaller zxids");
        assert_eq!(segment.trace(4 * FIRST, Zxid(0)).unwrap(), TailKind::Nothing, "the end");
        bytes.copy_within(BLOCK..2 * BLOCK, 2 * BLOCK);
        bytes[BLOCK] ^= 1;
        assert_eq!(open(&path, &bytes).trace(FIRST, Zxid(7)).unwrap(), TailKind::Earlier, "in the middle of one");
    }
}
