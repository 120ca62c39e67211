//! The log of a base: closed segments, to which later runs append.
//!
//! A server never appends to a closed segment, because writes of a killed process may still land there. Here every
//! write is synced, read back, and only then added to the log, by renaming the segment to record its new end. An
//! interrupted run therefore leaves the log as it was, with trailing bytes that the next run overwrites.
//!
//! **Invariants**: a run reads, writes and syncs only the last segment and new ones, whatever the size of the log;
//! nothing before the end of a segment is written again.
//!
//! **Not here**: which transactions are copied (`super::source`); the format ([`corral_engine::txnlog::format`]).

use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::disk::BlockSize;
use corral_engine::disk::files::{Files, RealFiles, real};
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::disk::{LogIo, LogSync, WriteMode};
use corral_engine::txnlog::format::{FIRST_BATCH, SegmentHeader};
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{GroupCommit, LogOptions, LogRecord, Position, SealedBatch, recover_after, segment};
use corral_proto::Zxid;
use rand::RngExt;
use rand::rngs::SmallRng;
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Size in bytes up to which a segment is appended to.
const SEGMENT_BYTES: u64 = 16 << 20;
/// Transactions are gathered up to this size, in bytes, and then written. The last one may go beyond it.
const BUFFER_BYTES: usize = 1 << 20;
/// The time for group commit, which has nothing to wait for here.
const NOW: Duration = Duration::ZERO;

/// The log of a base, opened at its end.
pub struct CopiedLog {
    dir: PathBuf,
    /// The last segment. `None` in an empty log.
    tail: Option<Tail>,
    end: Position,
    end_crc: u32,
    group: GroupCommit,
    buffered: usize,
    last: Zxid,
    /// The last transaction, encoded.
    last_bytes: Option<Vec<u8>>,
    added: u64,
}

/// A segment that has free space.
struct Tail {
    path: PathBuf,
    header: SegmentHeader,
    /// Its new part, which does not belong to the log yet.
    uncommitted: Option<Uncommitted>,
}

struct Uncommitted {
    file: File,
    begin: u32,
    /// Checksum of what was written from `begin` on.
    crc: u32,
}

impl CopiedLog {
    /// Opens the log in `dir`. It follows a snapshot that was begun at `start`.
    pub fn open(dir: &Path, start: Zxid) -> Result<CopiedLog, StorageError> {
        let is_closed = |path: &PathBuf| segment::parse_name(path).is_some_and(|(_, end)| end.is_some());
        let mut segments = segment::list(dir)?;
        if segments.last().is_some_and(|(_, path)| !is_closed(path)) {
            close(dir, start)?;
            segments = segment::list(dir)?;
        }

        let group = GroupCommit::new(start, BlockSize::DEFAULT, NOW);
        let mut log = CopiedLog {
            dir: dir.to_owned(),
            tail: None,
            end: Position::START,
            end_crc: 0,
            group,
            buffered: 0,
            last: start,
            last_bytes: None,
            added: 0,
        };
        if let Some((number, path)) = segments.pop() {
            log.read_tail(OpenSegment::open(number, path)?)?;
        }
        Ok(log)
    }

    /// Reads the last segment, to find the checksum of its last batch and the last transaction.
    fn read_tail(&mut self, segment: OpenSegment) -> Result<(), StorageError> {
        let end = segment.closed_at().unwrap_or(FIRST_BATCH);
        let mut at = segment.first_batch();
        while at < end {
            let batch = segment.batch(at)?.map_err(|unreadable| StorageError::Corrupt {
                file: segment.path().to_owned(),
                offset: unreadable.offset,
                why: unreadable.why.to_owned(),
            })?;

            if let Some((_, bytes)) = batch.batch().entries().last() {
                self.last_bytes = Some(bytes.to_vec());
            }
            self.last = batch.header.last;
            self.end_crc = batch.crc();
            self.end = segment.end_of(at, batch.header.len);
            at = self.end.offset;
        }

        self.group = GroupCommit::new(self.last, BlockSize::DEFAULT, NOW);
        self.tail = Some(Tail { path: segment.path().to_owned(), header: *segment.header(), uncommitted: None });
        Ok(())
    }

    /// The last transaction, or that of the snapshot if the log is empty.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// The last transaction, encoded. `None` if the log is empty.
    pub(crate) fn last_bytes(&self) -> Option<&[u8]> {
        self.last_bytes.as_deref()
    }

    /// Number of transactions that were added since the log was opened.
    pub fn added(&self) -> u64 {
        self.added
    }

    /// Adds a transaction, whose zxid must be larger than all before. After a failed write, the log on the disk ends
    /// with what was written completely.
    pub fn append(&mut self, record: &LogRecord<'_>) -> Result<(), Failure> {
        let zxid = record.entry.header.zxid;
        self.group.append_encoded(zxid, record.bytes, NOW);
        self.last = zxid;
        self.added += 1;

        self.buffered += record.bytes.len();
        if self.buffered >= BUFFER_BYTES {
            self.write_out()?;
        }
        Ok(())
    }

    /// Writes the rest and makes it a durable part of the log.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.write_out()?;
        self.commit_tail()
    }

    fn write_out(&mut self) -> Result<(), Failure> {
        self.buffered = 0;
        while let Some(batch) = self.group.take(NOW) {
            let end = u64::from(self.end.offset) + batch.padded_len() as u64;
            let has_capacity = |tail: &Tail| tail.header.block == BlockSize::DEFAULT && end <= tail.header.size;
            if !self.tail.as_ref().is_some_and(has_capacity) {
                self.commit_tail()?;
                self.begin_segment(batch.padded_len())?;
            }
            self.write(batch)?;
        }
        Ok(())
    }

    fn begin_segment(&mut self, batch_len: usize) -> Result<(), Failure> {
        let number = self.tail.as_ref().map_or(1, |tail| tail.header.number + 1);
        let size = SEGMENT_BYTES.max(u64::from(FIRST_BATCH) + batch_len as u64);
        let header =
            SegmentHeader { number, salt: rand::make_rng::<SmallRng>().random(), size, block: BlockSize::DEFAULT };

        let path = self.dir.join(segment::file_name(number)).with_extension("new");
        let file = RealFiles.create(&path, false).map_err(StorageError::io("create", &path))?;
        let bytes = header.encode();
        RealFiles.write(&file, &bytes, 0).map_err(StorageError::io("write", &path))?;

        let uncommitted = Uncommitted { file, begin: 0, crc: crc32c::crc32c(&bytes) };
        self.tail = Some(Tail { path, header, uncommitted: Some(uncommitted) });
        Ok(())
    }

    /// Writes a batch to the last segment, which has space for it.
    fn write(&mut self, batch: SealedBatch) -> Result<(), Failure> {
        let tail = self.tail.as_mut().expect("a segment with room");
        let number = tail.header.number;
        let offset = if self.end.segment == number { self.end.offset } else { FIRST_BATCH };
        let uncommitted = match &mut tail.uncommitted {
            Some(uncommitted) => uncommitted,
            none => {
                let file = RealFiles.open(&tail.path, None).map_err(StorageError::io("open", &tail.path))?;
                none.insert(Uncommitted { file, begin: offset, crc: 0 })
            }
        };

        let len = batch.padded_len() as u32;
        let at = Position { segment: number, offset };
        let placed = batch.place(tail.header.salt, at, self.end, self.end_crc, self.end);
        RealFiles
            .write(&uncommitted.file, &placed.bytes, offset.into())
            .map_err(StorageError::io("write", &tail.path))?;

        uncommitted.crc = crc32c::crc32c_append(uncommitted.crc, &placed.bytes);
        self.end_crc = corral_engine::txnlog::format::batch_crc(&placed.bytes);
        self.end = Position { offset: offset + len, ..at };
        Ok(())
    }

    /// Makes the new part of the last segment durable, reads it back, and names the segment after its new end.
    fn commit_tail(&mut self) -> Result<(), Failure> {
        let Some(tail) = &mut self.tail else { return Ok(()) };
        let Some(uncommitted) = tail.uncommitted.take() else { return Ok(()) };

        RealFiles.sync(&uncommitted.file).map_err(StorageError::io("sync", &tail.path))?;
        if read_back(&tail.path, uncommitted.begin, self.end.offset)? != uncommitted.crc {
            let why = "the copy differs from the original when read back; check the disk";
            return Err(Failure::Failed(format!("{}: {why}", tail.path.display())));
        }

        let named = self.dir.join(segment::closed_name(tail.header.number, self.end.offset));
        RealFiles.rename(&tail.path, &named).map_err(StorageError::io("rename", &tail.path))?;
        tail.path = named;
        Ok(sync_dir(&RealFiles, &self.dir)?)
    }
}

/// The checksum of a part of a file, from the disk and not from the cache.
fn read_back(path: &Path, begin: u32, end: u32) -> Result<u32, StorageError> {
    let file = File::open(path).map_err(StorageError::io("open", path))?;
    let _ = fadvise(&file, 0, None, Advice::DontNeed);

    let mut chunk = vec![0; BUFFER_BYTES];
    let mut crc = 0;
    let mut at = u64::from(begin);
    while at < u64::from(end) {
        let len = chunk.len().min((u64::from(end) - at) as usize);
        file.read_exact_at(&mut chunk[..len], at).map_err(StorageError::io("read back", path))?;
        crc = crc32c::crc32c_append(crc, &chunk[..len]);
        at += len as u64;
    }
    Ok(crc)
}

/// Closes a log that a server's own writer has left open: one without transactions, or one whose run broke off.
fn close(dir: &Path, start: Zxid) -> Result<(), StorageError> {
    let mode = WriteMode { io: LogIo::Pwrite, sync: LogSync::Fdatasync, block: BlockSize::DEFAULT, why: String::new() };
    let options = LogOptions {
        files: real(),
        dir: dir.to_owned(),
        mode,
        segment_bytes: SEGMENT_BYTES,
        pipeline_depth: 1,
        group_commit_delay: NOW,
    };

    let mut recovered = recover_after(dir, start, |_| ())?;
    SegmentFactory::new(&options, rand::make_rng()).finish(&mut recovered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::{Jute, SessionId, Txn, TxnEntry, TxnHeader, Xid};

    fn append(log: &mut CopiedLog, len: usize) {
        let zxid = Zxid(log.last().0 + 1);
        let data = vec![zxid.0 as u8; len];
        let header = TxnHeader { session: SessionId(1), cxid: Xid(2), zxid, time_ms: 3 };
        let entry = TxnEntry { header, txn: Txn::SetData { path: "/a", data: Some(&data), version: 1 }, digest: None };
        log.append(&LogRecord { entry, bytes: &entry.to_vec() }).unwrap();
    }

    #[test]
    fn a_segment_is_filled_by_several_runs_and_a_large_transaction_gets_one_that_fits() {
        const START: Zxid = Zxid(7);
        let dir = corral_testkit::temp_dir();
        let mut counts = Vec::new();
        for sizes in [&[4 << 20, 10][..], &[10 << 20], &[1000, 4 << 20], &[20 << 20, 5], &[6], &[]] {
            let mut log = CopiedLog::open(dir.path(), START).unwrap();
            assert_eq!(log.last_bytes().is_none(), counts.is_empty());
            for len in sizes {
                append(&mut log, *len);
            }
            log.finish().unwrap();
            assert_eq!(log.added(), sizes.len() as u64);
            counts.push(segment::list(dir.path()).unwrap().len());
        }
        assert_eq!(counts, [1, 1, 2, 4, 4, 4]);
        let mut lens = Vec::new();
        let recovered = recover_after(dir.path(), START, |record| {
            let Txn::SetData { data: Some(data), .. } = record.entry.txn else { panic!("another transaction") };
            assert!(data.iter().all(|byte| *byte == record.entry.header.zxid.0 as u8));
            lens.push(data.len());
        });
        assert_eq!(lens, [4 << 20, 10, 10 << 20, 1000, 4 << 20, 20 << 20, 5, 6]);
        let recovered = recovered.unwrap();
        assert!(recovered.unused.is_empty());
        assert!(recovered.torn.is_none());
        assert!(recovered.last == Zxid(START.0 + 8));
    }
}
