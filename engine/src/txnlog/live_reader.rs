//! Reads transactions from a log that is in use. The reader runs on another thread than the one that appends, or in
//! another process.
//!
//! The reader begins with the last segment that starts early enough and follows the chain batch by batch, as recovery
//! does, until the caller stops. Meanwhile new batches are appended, and the oldest segments may be deleted. A segment
//! that is already open can still be read. One that disappears before it is opened is an error of this reader only. A
//! segment that is reused meanwhile has a new salt, so nothing in it is valid for the reader. That looks like the end
//! of the log, or like corruption, and is an error, too.
//!
//! Where no batch follows, the reader says why ([`Stop`]). It scans beyond that offset for batches that were submitted
//! when more was durable, as recovery does. But it looks only at the next `AHEAD` bytes of each segment, because a
//! log in use ends in many megabytes that are not written yet. So a caller that knows how far the log is durable must
//! compare.
//!
//! **Invariants**: transactions are returned without a gap, or the reader fails; nothing is written; memory is bounded
//! by one batch, and open files by `OPEN_MAX`. Kernel read-ahead is off for the segment that is still being written,
//! because the log writes with direct I/O.
//!
//! **Not here**: whether an unfinished batch may be left out ([`super::recovery`]); the users of this reader.

use super::chain::{BatchRef, Chain, ChainedBatch, Location, LogRecord};
use super::format::{BatchHeader, Position};
use super::reader::{LoadedBatch, OpenSegment, TailKind};
use super::recovery::{first_unreadable, links};
use super::segment;
use crate::error::{Corruption, StorageError};
use corral_proto::Zxid;
use std::fmt;
use std::ops::ControlFlow::{self, Break, Continue};
use std::path::{Path, PathBuf};

/// Upper bound for the open files of a reader: the newest segments, which are still written to, and the next ones to
/// read, which may be deleted soon.
const OPEN_MAX: usize = 16;
/// Number of newest segments that stay open.
const NEWEST: usize = 3;

/// Bytes in which the reader looks for a batch behind the place where it stops. The batches in flight together are
/// shorter, unless `log.pipelineDepth` is above 4 or records are larger than 1 MiB.
const AHEAD: u64 = 4 << 20;

/// The place where no batch follows, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Nothing was written here yet, in this file at this offset.
    End(PathBuf, u64),
    /// The batch here is not whole. It is being written, or its server died meanwhile, or it is corrupt: nothing behind
    /// it says that it was durable.
    Unfinished(Corruption),
    /// The transactions here were durable, and cannot be read.
    Damaged(Corruption),
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stop::End(file, offset) => write!(f, "{} ends at offset {offset}", file.display()),
            Stop::Unfinished(corruption) | Stop::Damaged(corruption) => corruption.fmt(f),
        }
    }
}

/// A reader on a log that is in use.
pub struct LiveLogReader {
    dir: PathBuf,
    segments: Vec<OpenSegment>,
    /// Corrupt segment headers, with the index of the segment. Its batches can still be read if the salt is intact.
    corrupt_headers: Vec<(usize, Corruption)>,
    chain: Chain,
    /// The last transaction that was returned, or the one before the first.
    last: Zxid,
    /// The last batch that was returned.
    batch: Option<Position>,
}

impl LiveLogReader {
    /// Opens the log in `dir` at the last segment whose first batch directly follows a transaction up to `from`.
    /// Returns [`StorageError::Refused`] if the log does not reach back that far.
    pub fn open(dir: &Path, from: Zxid) -> Result<LiveLogReader, StorageError> {
        let mut segments: Vec<OpenSegment> = Vec::new();
        let mut firsts: Vec<Option<BatchHeader>> = Vec::new();
        let mut corrupt_headers = Vec::new();

        // The oldest segments may be deleted at any time. Begin with the newest, so that the oldest are rarely
        // opened.
        for (number, path) in segment::list(dir)?.into_iter().rev() {
            let (segment, header_error) = OpenSegment::open_in_use(number, path)?;
            if let Some(why) = header_error {
                corrupt_headers.push((segments.len(), Corruption { file: segment.path().to_owned(), offset: 0, why }));
            }

            // The newest segment may be empty, or hold a batch that is still being written. The reader does not
            // need it.
            let first = segment.first_header()?;
            if firsts.iter().any(Option::is_some) {
                segment.read_ahead();
            }
            segments.push(segment);
            firsts.push(first);

            if let Some(later) = segments.len().checked_sub(OPEN_MAX - NEWEST)
                && later >= NEWEST
            {
                segments[later].close_file();
            }
            if let Some(first) = first
                && first.prev_last <= from
            {
                let end = BatchRef::before(&first);
                return Ok(LiveLogReader::new(dir, segments, firsts, corrupt_headers, end, first.prev_last));
            }
        }

        // If the first batch of the oldest segment is corrupt, the log may reach back. The reader stops there at once,
        // as it does in an empty log.
        let is_corrupt = match (segments.last(), firsts.last()) {
            (Some(oldest), Some(None)) => oldest.trace(oldest.first_batch(), from)? == TailKind::Something,
            _ => false,
        };
        if firsts.iter().any(Option::is_some) && !is_corrupt {
            let why = format!("the log does not reach back to {from}");
            return Err(StorageError::Refused { path: dir.to_owned(), why });
        }
        Ok(LiveLogReader::new(dir, segments, firsts, corrupt_headers, BatchRef::default(), Zxid::ZERO))
    }

    /// Opens the log at the segment that holds the transaction `zxid`, if there is such a transaction.
    pub fn open_at(dir: &Path, Zxid(zxid): Zxid) -> Result<LiveLogReader, StorageError> {
        LiveLogReader::open(dir, Zxid(zxid.saturating_sub(1)))
    }

    /// The record of transaction `zxid` in the log in `dir`. `None` if it is missing or cannot be read.
    pub fn find(dir: &Path, zxid: Zxid) -> Option<Vec<u8>> {
        let mut reader = LiveLogReader::open_at(dir, zxid).ok()?;
        let mut found = None;
        while reader.last() < zxid {
            let read = reader.next_batch(|record| {
                if record.entry.header.zxid == zxid {
                    found = Some(record.bytes.to_vec());
                }
            });
            read.ok()?.continue_value()?;
        }
        found
    }

    /// Takes the segments from the newest to the oldest, and the batch and the transaction before the oldest.
    fn new(
        dir: &Path,
        mut segments: Vec<OpenSegment>,
        mut firsts: Vec<Option<BatchHeader>>,
        mut corrupt_headers: Vec<(usize, Corruption)>,
        end: BatchRef,
        last: Zxid,
    ) -> LiveLogReader {
        segments.reverse();
        firsts.reverse();
        corrupt_headers.reverse();
        for (index, _) in &mut corrupt_headers {
            *index = segments.len() - 1 - *index;
        }

        let chain = Chain::starting_at(links(&firsts, 0), end, Location::first_batch(0)).without_read_ahead();
        LiveLogReader { dir: dir.to_owned(), segments, corrupt_headers, chain, last, batch: None }
    }

    /// The first corrupt header of a segment from which nothing was read yet.
    fn next_corrupt_header(&self) -> Option<Stop> {
        let is_next =
            |index: usize| Location { index, offset: self.segments[index].first_batch() } >= self.chain.location();
        self.corrupt_headers
            .iter()
            .find(|(index, _)| is_next(*index))
            .map(|(_, corruption)| Stop::Damaged(corruption.clone()))
    }

    /// Zxid of the last transaction that was returned. Before the first batch: the zxid that the first batch
    /// follows, or zero if the log is empty or its first batch cannot be read.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// The position of the last batch that was returned.
    pub fn batch_position(&self) -> Option<Position> {
        self.batch
    }

    /// Skips to the batch at this position, which an earlier reader has returned. Does nothing if there is none now, or
    /// if it follows a later transaction than `from`.
    pub fn skip_to(&mut self, position: Position, from: Zxid) -> Result<(), StorageError> {
        let index = self.segments.iter().position(|segment| segment.header().number == position.segment);
        if let Some(index) = index
            && let Ok(LoadedBatch { header, .. }) = self.segments[index].batch(position.offset)?
            && header.prev_last <= from
        {
            self.chain.seek(Location { index, offset: position.offset }, &header);
            self.last = header.prev_last;
        }
        Ok(())
    }

    /// Passes the transactions of the next batch to `each`. Breaks if no whole batch follows, with the place and the
    /// reason. Everything that was durable when the reader was opened is found by then, or is behind a
    /// [`Stop::Damaged`] or [`Stop::Unfinished`]. Returns [`StorageError::Refused`] if the log has a gap or the next
    /// segment was reused, and [`StorageError::Io`] if the server has deleted that segment.
    pub fn next_batch(&mut self, mut each: impl FnMut(LogRecord<'_>)) -> Result<ControlFlow<Stop>, StorageError> {
        let found = match self.chain.next_batch(&self.segments)? {
            Some(found) => found,
            None => match self.diagnose_stop()? {
                Continue(found) => found,
                Break(stop) => return Ok(Break(stop)),
            },
        };

        // The log has a gap that was covered by a snapshot. The missing transactions exist nowhere else.
        let follows = found.batch.header.prev_last;
        if follows != self.last {
            let why = format!("a batch follows transaction {follows}, but the batch before it ends with {}", self.last);
            return Err(StorageError::Refused { path: self.dir.clone(), why });
        }

        let segment = &self.segments[found.index];
        found.read(segment, &mut self.last, |_, record| each(record))?;
        self.batch = Some(segment.position(found.at));
        Ok(Continue(()))
    }

    /// Finds out why no batch follows. The next one may have been written meanwhile.
    fn diagnose_stop(&mut self) -> Result<ControlFlow<Stop, ChainedBatch>, StorageError> {
        if self.segments.is_empty() {
            return Ok(Break(Stop::End(self.dir.clone(), 0)));
        }

        let Location { index, offset: at } = self.chain.location();
        self.check_not_reused(index)?;
        let found = self.diagnose(index, at)?;
        if found.is_break() {
            // The diagnosis is worthless if a file was reused during it.
            self.check_not_reused(index)?;
        }
        Ok(found)
    }

    /// Fails if the segment at `index` or the next one was reused. The oldest go first, so a later one is not reused
    /// before these.
    fn check_not_reused(&self, index: usize) -> Result<(), StorageError> {
        for segment in self.segments[index..].iter().take(2) {
            if segment.is_reused()? {
                let why = "the server deleted this segment while it was being read".to_owned();
                return Err(StorageError::Refused { path: segment.path().to_owned(), why });
            }
        }
        Ok(())
    }

    /// Tells the end of the log from corruption at this place.
    fn diagnose(&mut self, index: usize, at: u32) -> Result<ControlFlow<Stop, ChainedBatch>, StorageError> {
        if !self.is_durable_beyond(index, at)? {
            return self.end(index, at).map(Break);
        }

        // What was durable can be read now, unless it is corrupt or its file has lost its name. So look again, by name
        // and past the cache.
        let rest = &self.segments[index..];
        for segment in rest {
            segment.drop_cache();
            segment.close_file();
        }
        let mut firsts = vec![None; index];
        for segment in rest {
            firsts.push(segment.first_header()?);
            segment.close_file();
        }
        self.chain.relink(links(&firsts, index));
        if let Some(found) = self.chain.next_batch(&self.segments)? {
            return Ok(Continue(found));
        }

        // The segment before the next one that can be read.
        let predecessor = firsts[index + 1..].iter().flatten().next().map(|first| first.prev.segment);
        if let Some(missing) = predecessor
            && missing > self.chain.end().at.segment
            && !self.segments.iter().any(|segment| segment.header().number == missing)
        {
            let file = self.dir.join(segment::file_name(missing));
            return Ok(Break(Stop::Damaged(Corruption { file, offset: 0, why: "this segment is missing".to_owned() })));
        }

        if let Some(corruption) = self.next_corrupt_header() {
            return Ok(Break(corruption));
        }
        let (segment, offset, why) = first_unreadable(rest, at, self.last)?;
        Ok(Break(Stop::Damaged(Corruption { file: segment.path().to_owned(), offset, why: why.to_owned() })))
    }

    /// Returns true if something from this place on says that the log was durable beyond its end here.
    fn is_durable_beyond(&self, index: usize, at: u32) -> Result<bool, StorageError> {
        if self.segments[index].closed_at().is_some_and(|end| end > at) {
            return Ok(true);
        }

        for (later, segment) in self.segments.iter().enumerate().skip(index) {
            let from = if later == index { at } else { segment.first_batch() };
            let claim = segment.find_durable_within(from, AHEAD, self.chain.end().at)?;
            // The log has yet to write here, past the page cache.
            segment.drop_cache();
            if claim.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The end of the log, which is not known to be durable beyond this place.
    fn end(&self, index: usize, at: u32) -> Result<Stop, StorageError> {
        if let Some(corruption) = self.next_corrupt_header() {
            return Ok(corruption);
        }

        // The next batch may have been begun here, or in a later segment.
        for (later, segment) in self.segments.iter().enumerate().skip(index) {
            let from = if later == index { at } else { segment.first_batch() };
            if segment.has_begun(from, self.last)?
                && let Err(unreadable) = segment.batch(from)?
            {
                let file = segment.path().to_owned();
                let why = unreadable.why.to_owned();
                return Ok(Stop::Unfinished(Corruption { file, offset: unreadable.offset, why }));
            }
        }
        Ok(Stop::End(self.segments[index].path().to_owned(), at.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::device::Device;
    use crate::disk::{BlockSize, LogIo, LogSync, WriteMode};
    use crate::txnlog::{Log, LogOptions, Released, recover, recover_after};
    use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid};
    use std::fs::File;
    use std::os::unix::fs::FileExt;
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, channel};
    use std::time::Duration;

    const BLOCK: usize = BlockSize::DEFAULT.bytes();

    struct Rig {
        log: Log<Device>,
        ready: Receiver<()>,
    }

    /// Continues the log after `recover_after(from)`, in segments of three blocks. Each takes two batches.
    fn open(dir: &Path, from: Zxid) -> Rig {
        let block = BlockSize::DEFAULT;
        let options = LogOptions {
            files: crate::disk::files::real(),
            dir: dir.to_owned(),
            mode: WriteMode { io: LogIo::Pwrite, sync: LogSync::Fdatasync, block, why: String::new() },
            segment_bytes: 3 * BLOCK as u64,
            pipeline_depth: 1,
            group_commit_delay: Duration::ZERO,
        };
        let (wake, ready) = channel();
        let recovered = recover_after(dir, from, |_| ()).unwrap();
        let device = Device::open(&options.mode).unwrap();
        let wake = Arc::new(move || wake.send(()).unwrap_or_default());
        Rig { log: Log::open(&options, device, &recovered, wake).unwrap(), ready }
    }

    impl Rig {
        /// Appends one batch.
        fn append(&mut self, zxids: impl IntoIterator<Item = i64>) {
            for zxid in zxids {
                let header = TxnHeader { session: SessionId(1), cxid: Xid(2), zxid: Zxid(zxid), time_ms: 3 };
                let txn = Txn::SetData { path: "/a", data: Some(&[zxid as u8; 100]), version: 1 };
                self.log.group.append(&TxnEntry { header, txn, digest: None }, Duration::ZERO);
            }
            self.log.flush_blocking(&self.ready).unwrap();
        }

        /// Waits until the released segments are deleted.
        fn release(&mut self, upto: i64) {
            self.log.release(Zxid(upto), Released::Reused);
            while segment::list(self.log.dir()).unwrap()[0].0 == 1 {
                std::thread::yield_now();
            }
        }
    }

    /// Starts a log with `count` batches of two transactions each. All but the last batch are known to be durable.
    fn with_batches(dir: &Path, count: i64) -> Rig {
        let mut rig = open(dir, Zxid::ZERO);
        for batch in 0..count {
            rig.append(2 * batch + 1..2 * batch + 3);
        }
        rig
    }

    /// Returns the zxid before the first transaction, and the zxids of all transactions after it.
    fn read(dir: &Path, from: i64) -> Result<(i64, Vec<i64>), StorageError> {
        let mut excerpt = LiveLogReader::open(dir, Zxid(from))?;
        let before = excerpt.last().0;
        let mut zxids = Vec::new();
        while excerpt.next_batch(|record| zxids.push(record.entry.header.zxid.0))?.is_continue() {}
        assert_eq!(excerpt.last().0, zxids.last().copied().unwrap_or(before));
        Ok((before, zxids))
    }

    #[test]
    fn reading_begins_at_the_last_segment_that_is_early_enough() {
        let dir = crate::temp_dir();
        drop(with_batches(dir.path(), 4));
        let mut rig = open(dir.path(), Zxid::ZERO);
        rig.append(9..11);
        for (from, before) in [(0, 0), (3, 0), (4, 4), (7, 4), (8, 8), (10, 8), (99, 8)] {
            assert_eq!(read(dir.path(), from).unwrap(), (before, (before + 1..11).collect()), "from {from}");
        }
    }

    #[test]
    fn an_open_reader_sees_new_batches_and_deleted_segments() {
        let dir = crate::temp_dir();
        let mut rig = with_batches(dir.path(), 4);
        let mut excerpt = LiveLogReader::open(dir.path(), Zxid(1)).unwrap();
        rig.release(6);
        let mut zxids = Vec::new();
        while excerpt.next_batch(|record| zxids.push(record.entry.header.zxid.0)).unwrap().is_continue() {}
        assert_eq!(zxids, (1..9).collect::<Vec<_>>());
        assert!(matches!(excerpt.next_batch(|_| ()).unwrap(), Break(Stop::End(..))), "nothing yet");
        let refused = read(dir.path(), 1).unwrap_err();
        assert!(matches!(&refused, StorageError::Refused { why, .. } if why.contains("reach back to")), "{refused}");
        rig.append(9..10);
        assert_eq!(read(dir.path(), 4).unwrap(), (4, (5..10).collect()));
    }

    /// Regression: a reader that was slower than the server took a reused segment for the end of the log, or for
    /// corruption.
    #[test]
    fn a_reused_segment_is_neither_the_end_nor_corruption() {
        for after in [[0; 2 * BLOCK], [7; 2 * BLOCK]] {
            let dir = crate::temp_dir();
            drop(with_batches(dir.path(), 3));
            let mut reader = LiveLogReader::open(dir.path(), Zxid::ZERO).unwrap();
            assert!(reader.next_batch(|_| ()).unwrap().is_continue());
            for (number, path) in segment::list(dir.path()).unwrap() {
                let file = File::options().write(true).open(&path).unwrap();
                std::fs::rename(&path, dir.path().join(format!("spare-log-{number}"))).unwrap();
                file.write_all_at(&[5; BLOCK], 0).unwrap();
                file.write_all_at(&after, BLOCK as u64).unwrap();
            }
            let error = reader.next_batch(|_| ()).unwrap_err();
            assert!(
                matches!(&error, StorageError::Refused { why, .. } if why.contains("while it was being read")),
                "{error}"
            );
            assert_eq!(reader.last(), Zxid(2));
        }
    }

    #[test]
    fn a_reader_goes_on_where_an_earlier_one_has_stopped() {
        let dir = crate::temp_dir();
        let mut rig = open(dir.path(), Zxid::ZERO);
        let mut positions = vec![Position::START];
        for batch in 0..5 {
            rig.append(2 * batch + 1..2 * batch + 3);
            let mut reader = LiveLogReader::open(dir.path(), Zxid::ZERO).unwrap();
            while reader.next_batch(|_| ()).unwrap().is_continue() {}
            positions.push(reader.batch_position().unwrap());
        }
        for (position, from) in positions.iter().flat_map(|position| (0..11).map(move |from| (*position, Zxid(from)))) {
            let mut reader = LiveLogReader::open(dir.path(), from).unwrap();
            reader.skip_to(position, from).unwrap();
            let mut zxids = Vec::new();
            while reader.next_batch(|record| zxids.push(record.entry.header.zxid.0)).unwrap().is_continue() {}
            assert!(zxids[0] <= from.0 + 1, "{position}, {from}: {zxids:?}");
            assert!(zxids.is_sorted(), "{position}, {from}: {zxids:?}");
            assert!(zxids.last() == Some(&10), "{position}, {from}: {zxids:?}");
            let before = positions.iter().position(|known| *known == position).unwrap() as i64 * 2 - 2;
            assert!(zxids[0] > before || before > from.0, "{position}, {from}: {zxids:?}");
        }
    }

    /// The gap arises when the log continues after a snapshot that is newer than the log.
    #[test]
    fn a_gap_in_the_log_is_an_error() {
        let dir = crate::temp_dir();
        open(dir.path(), Zxid::ZERO).append(1..5);
        open(dir.path(), Zxid(9)).append(10..12);
        let refused = read(dir.path(), 3).unwrap_err();
        assert!(matches!(&refused, StorageError::Refused { why, .. } if why.contains("follows")), "{refused}");
        assert_eq!(read(dir.path(), 9).unwrap(), (9, vec![10, 11]));
    }

    fn stop(dir: &Path) -> (Zxid, Stop) {
        let mut reader = LiveLogReader::open(dir, Zxid::ZERO).unwrap();
        loop {
            if let Break(stop) = reader.next_batch(|_| ()).unwrap() {
                return (reader.last(), stop);
            }
        }
    }

    #[test]
    fn an_empty_directory_is_the_end_of_the_log() {
        let dir = crate::temp_dir();
        assert_eq!(stop(dir.path()), (Zxid::ZERO, Stop::End(dir.path().to_owned(), 0)));
    }

    #[test]
    fn a_corrupt_batch_is_told_from_the_end_of_the_log_wherever_it_is() {
        let dir = crate::temp_dir();
        let _rig = with_batches(dir.path(), 5);
        let segment_path = |number| dir.path().join(segment::file_name(number));
        assert_eq!(stop(dir.path()), (Zxid(10), Stop::End(segment_path(3), 2 * BLOCK as u64)));

        for (batch, at) in (0..5).flat_map(|batch| [0, 5, 25, 70, 200].map(|at| (batch, at))) {
            let path = segment_path(1 + batch / 2);
            let intact = std::fs::read(&path).unwrap();
            let first = (1 + batch as usize % 2) * BLOCK;
            let mut corrupt = intact.clone();
            corrupt[first + at] ^= 1;
            std::fs::write(&path, corrupt).unwrap();
            let (last, found) = stop(dir.path());
            assert_eq!(last, Zxid(2 * i64::from(batch)), "{found}");
            match found {
                Stop::Damaged(corruption) if batch < 4 => {
                    assert_eq!(corruption.file, path);
                    assert!((first..first + BLOCK).contains(&(corruption.offset as usize)), "{corruption}");
                }
                // Nothing behind the last batch says that it was durable.
                Stop::Unfinished(corruption) if batch == 4 => assert_eq!(corruption.file, path),
                other => panic!("batch {batch}, byte {at}: {other:?}"),
            }
            std::fs::write(&path, intact).unwrap();
        }
    }

    #[test]
    fn a_corrupt_segment_header_stops_the_reader_if_the_salt_is_lost() {
        struct Case {
            segment: u32,
            offset: usize,
            last_zxid: i64,
        }

        let dir = crate::temp_dir();
        let _rig = with_batches(dir.path(), 5);
        let segment_path = |number| dir.path().join(segment::file_name(number));

        // Without its salt, nothing in a segment can be read.
        let cases = [
            Case { segment: 2, offset: 9, last_zxid: 10 },
            Case { segment: 2, offset: 20, last_zxid: 4 },
            Case { segment: 3, offset: 20, last_zxid: 8 },
            Case { segment: 1, offset: 20, last_zxid: 0 },
        ];
        for Case { segment: number, offset: at, last_zxid: last } in cases {
            let intact = std::fs::read(segment_path(number)).unwrap();
            let mut corrupt = intact.clone();
            corrupt[at] ^= 1;
            std::fs::write(segment_path(number), corrupt).unwrap();
            let (read, found) = stop(dir.path());
            assert_eq!(read, Zxid(last), "{found}");
            match found {
                Stop::End(..) => assert_eq!(last, 10),
                Stop::Damaged(corruption) => {
                    assert_eq!((corruption.file, corruption.offset), (segment_path(number), 0))
                }
                other => panic!("{other:?}"),
            }
            std::fs::write(segment_path(number), intact).unwrap();
        }
    }

    #[test]
    fn a_missing_segment_is_reported_as_corruption() {
        let dir = crate::temp_dir();
        let _rig = with_batches(dir.path(), 5);
        let segment_path = |number| dir.path().join(segment::file_name(number));

        std::fs::rename(segment_path(2), dir.path().join("elsewhere")).unwrap();
        let missing = Corruption { file: segment_path(2), offset: 0, why: "this segment is missing".to_owned() };
        assert_eq!(stop(dir.path()), (Zxid(4), Stop::Damaged(missing)));
    }

    #[test]
    fn a_long_log_is_read_with_few_open_files() {
        let dir = crate::temp_dir();
        let _rig = with_batches(dir.path(), 100);
        let own = dir.path().canonicalize().unwrap();
        let open_files = || {
            let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            links.filter(|link| std::fs::read_link(link.path()).is_ok_and(|path| path.starts_with(&own))).count()
        };
        let before = open_files();
        let mut reader = LiveLogReader::open(dir.path(), Zxid::ZERO).unwrap();
        let mut most = open_files();
        let mut read = 0;
        while reader.next_batch(|_| read += 1).unwrap().is_continue() {
            most = most.max(open_files());
        }
        assert_eq!(read, 200);
        assert!(most <= before + OPEN_MAX + 1, "{most} files, {before} before");
    }

    #[test]
    fn reach_counts_the_bytes_of_the_transactions() {
        let dir = crate::temp_dir();
        let mut rig = open(dir.path(), Zxid::ZERO);
        assert_eq!(rig.log.oldest_start_within(u64::MAX), None, "there is nothing to read");
        for zxids in [1..3, 3..5, 5..7].into_iter() {
            rig.append(zxids);
        }
        // Each batch has a header of 64 bytes, and two records with heads of 8.
        let batch = 80 + rig.log.counters().record_bytes / 3;
        let reaches = |rig: &Rig, batches: u64| rig.log.oldest_start_within(batches * batch).map(|zxid| zxid.0);
        assert_eq!([0, 1, 2, 3, 9].map(|batches| reaches(&rig, batches)), [None, Some(4), Some(4), Some(0), Some(0)]);
        drop(rig);
        assert_eq!(recover(dir.path(), |_| ()).unwrap().extents.len(), 2);
        let mut rig = open(dir.path(), Zxid::ZERO);
        assert_eq!([0, 1, 2, 3].map(|batches| reaches(&rig, batches)), [None, Some(4), Some(4), Some(0)]);
        for zxids in [7..9, 9..11, 11..13].into_iter() {
            rig.append(zxids);
        }
        assert_eq!(
            [1, 2, 3, 4, 5, 6].map(|batches| reaches(&rig, batches)),
            [Some(10), Some(10), Some(6), Some(4), Some(4), Some(0)]
        );
        rig.release(5);
        assert_eq!(reaches(&rig, 99), Some(4));
    }
}
