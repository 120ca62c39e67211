//! Reads the batches of a log in one of two ways. [`Walk`] follows the chain through the segments, as
//! recovery does. [`Scan`] finds every batch of one segment that has a valid header, also after an unreadable
//! place.
//!
//! **Invariants**: one batch is in memory at a time.
//!
//! **Not here**: what a missing batch means ([`super::analysis`]).

use super::source::Segment;
use corral_engine::StorageError;
use corral_engine::txnlog::Position;
use corral_engine::txnlog::chain::{BatchRef, Chain, Links, Location};
use corral_engine::txnlog::format::BatchHeader;
use corral_engine::txnlog::reader::{LoadedBatch, PartialBatch, Unreadable};
use corral_proto::{TxnEntry, Zxid};
use std::ops::ControlFlow;

/// A batch with a valid header.
#[derive(Debug)]
pub struct FoundBatch {
    pub at: Position,
    /// The position of the next batch, if that is in the same segment.
    pub end: Position,
    pub header: BatchHeader,
    body: Body,
}

#[derive(Debug)]
enum Body {
    Whole(LoadedBatch),
    Broken { offset: u64, why: &'static str, partial: PartialBatch },
}

#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// Number of records before it in its batch.
    pub index: u32,
    pub at: Position,
    pub bytes: &'a [u8],
    pub entry: TxnEntry<'a>,
}

impl Record<'_> {
    pub fn zxid(&self) -> Zxid {
        self.entry.header.zxid
    }
}

/// A fault inside a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// Its offset in the segment, in bytes.
    pub offset: u64,
    pub why: String,
    /// The checksum is right, so the bytes are as they were written. This is corruption, not a torn write,
    /// whatever follows.
    pub as_written: bool,
}

/// The readable transactions of a batch, in order, and its first fault.
#[derive(Clone, Debug)]
pub struct Contents<'a> {
    /// The transactions, by ascending zxid.
    pub records: Vec<Record<'a>>,
    pub flaw: Option<Flaw>,
}

impl Contents<'_> {
    /// Number of records before the first unreadable one.
    pub(crate) fn before_flaw(&self) -> usize {
        self.records.iter().zip(0..).take_while(|(record, index)| record.index == *index).count()
    }
}

impl FoundBatch {
    fn new(segment: &Segment, at: u32, header: BatchHeader, body: Body) -> FoundBatch {
        FoundBatch { at: segment.open.position(at), end: segment.open.end_of(at, header.len), header, body }
    }

    fn whole(segment: &Segment, at: u32, batch: LoadedBatch) -> FoundBatch {
        FoundBatch::new(segment, at, batch.header, Body::Whole(batch))
    }

    /// The link with which the next batch names this one.
    pub fn link(&self) -> BatchRef {
        let crc = match &self.body {
            Body::Whole(loaded) => loaded.crc(),
            Body::Broken { partial, .. } => partial.crc(),
        };
        BatchRef { at: self.end, crc }
    }

    pub fn contents(&self) -> Contents<'_> {
        match &self.body {
            Body::Whole(loaded) => {
                let entries = loaded.batch().entries();
                self.decode(entries.zip(0..).map(|((offset, bytes), index)| (index, offset, bytes)), None)
            }
            Body::Broken { offset, why, partial } => {
                let flaw = Flaw { offset: *offset, why: (*why).to_owned(), as_written: false };
                let survivors =
                    partial.survivors().into_iter().map(|record| (record.index, record.offset, record.entry));
                self.decode(survivors, Some(flaw))
            }
        }
    }

    fn decode<'a>(
        &self,
        entries: impl Iterator<Item = (u32, usize, &'a [u8])>,
        mut flaw: Option<Flaw>,
    ) -> Contents<'a> {
        let mut records: Vec<Record<'a>> = Vec::new();
        for (index, offset, bytes) in entries {
            let at = Position { offset: self.at.offset + offset as u32, ..self.at };
            let why = match TxnEntry::decode(bytes) {
                Ok(entry) => match records.last() {
                    Some(last) if entry.header.zxid <= last.zxid() => {
                        format!("transaction {} follows {}", entry.header.zxid, last.zxid())
                    }
                    _ => {
                        records.push(Record { index, at, bytes, entry });
                        continue;
                    }
                },
                Err(error) => format!("not a transaction: {error}"),
            };
            flaw.get_or_insert(Flaw { offset: u64::from(at.offset), why, as_written: true });
        }
        Contents { records, flaw }
    }
}

/// Reads the first batch of each segment. Returns which batch each segment goes on after.
pub fn links(segments: &[Segment]) -> Result<Links, StorageError> {
    let mut firsts = Vec::new();
    for (index, segment) in segments.iter().enumerate() {
        let at = segment.open.first_batch();
        let header = match segment.open.batch(at)? {
            Ok(batch) => Some(batch.header),
            // Its records are corrupt, but a later batch says that this batch was durable. So its link is
            // valid.
            Err(Unreadable { partial: Some(partial), .. }) => {
                segment.open.find_durable_beyond(at, segment.open.position(at))?.map(|_| partial.header)
            }
            Err(_) => None,
        };

        if let Some(header) = header {
            firsts.push((index, header));
        }
        segment.open.close_file();
    }
    Ok(Links::new(firsts))
}

/// Follows the chain, in which each batch names the one before it.
#[derive(Debug)]
pub struct Walk<'a> {
    segments: &'a [Segment],
    chain: Chain,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStart {
    /// The batch before the first one: none, or one in a segment that was deleted because a snapshot covers
    /// it.
    pub prev: BatchRef,
    /// The last transaction before the log, or zero. A server needs a snapshot that holds everything up to
    /// it.
    pub after: Zxid,
    pub(super) at: Position,
}

impl LogStart {
    /// Finds the beginning of the log in these segments. If the first batch names a segment that no longer
    /// exists, the log begins with that batch. If it names a place in an existing segment, batches before it
    /// are missing, and the log begins at the start. After a leader's snapshot or a restore, the very first batch also
    /// follows a transaction.
    pub fn of(segments: &[Segment]) -> Result<LogStart, StorageError> {
        let start = segments.first().map(|Segment { open, .. }| open.position(open.first_batch())).unwrap_or_default();
        for segment in segments {
            if let Some(FoundBatch { at, header, .. }) = Scan::new(segment).next_batch()? {
                let gone = segments.iter().all(|segment| segment.number() != header.prev.segment);
                if at.offset == segment.open.first_batch() && (header.prev == Position::START || gone) {
                    return Ok(LogStart { prev: BatchRef::before(&header), after: header.prev_last, at });
                }
                break;
            }
        }

        Ok(LogStart { prev: BatchRef::default(), after: Zxid::ZERO, at: start })
    }

    /// True if the log has its very first batch. False if earlier segments were deleted.
    pub(crate) fn is_start(&self) -> bool {
        self.prev == BatchRef::default()
    }
}

/// The batch that begins at `at`, if its header is valid.
pub(super) fn find_batch(segments: &[Segment], at: Position) -> Result<Option<FoundBatch>, StorageError> {
    for segment in segments.iter().filter(|segment| segment.number() == at.segment) {
        let mut scan = Scan::from(segment, at.offset);
        if let Some(found) = scan.next_batch()?
            && found.at == at
        {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

impl<'a> Walk<'a> {
    /// Starts with the batch at `at`, which follows `prev`.
    pub fn from(segments: &'a [Segment], at: Position, prev: BatchRef) -> Result<Walk<'a>, StorageError> {
        let index = segments.iter().position(|segment| segment.number() == at.segment).unwrap_or(segments.len());
        Ok(Walk { segments, chain: Chain::starting_at(links(segments)?, prev, Location { index, offset: at.offset }) })
    }

    /// The last batch found, or, before the first one, the batch that it must follow.
    pub fn end(&self) -> BatchRef {
        self.chain.end()
    }

    /// The place where the next batch would begin in the current segment.
    pub fn stop(&self) -> Option<(&'a Segment, u32)> {
        let Location { index, offset: at } = self.chain.location();
        self.segments.get(index).map(|segment| (segment, at))
    }

    /// The segments that may hold data after the end of the chain, each with the offset where that begins.
    pub fn beyond(&self) -> impl Iterator<Item = (&'a Segment, u32)> + use<'a> {
        let Location { index: first, offset: at } = self.chain.location();
        let from = move |index, segment: &Segment| if index == first { at } else { segment.open.first_batch() };
        self.segments.iter().enumerate().skip(first).map(move |(index, segment)| (segment, from(index, segment)))
    }

    /// Reads the first batch of each segment again, because a running server may have written more.
    pub fn refresh(&mut self) -> Result<(), StorageError> {
        self.chain.relink(links(self.segments)?);
        Ok(())
    }

    /// The next batch of the chain, or `None` at its end.
    pub fn next_batch(&mut self) -> Result<Option<FoundBatch>, StorageError> {
        let found = self.chain.next_batch(self.segments)?;
        Ok(found.map(|found| FoundBatch::whole(&self.segments[found.index], found.at, found.batch)))
    }
}

/// Reads one segment and skips every place without a valid batch header.
#[derive(Debug)]
pub struct Scan<'a> {
    segment: &'a Segment,
    at: u32,
    /// The first unreadable place since the last batch: its offset, and what is wrong there.
    pub skipped: Option<(u32, &'static str)>,
}

impl<'a> Scan<'a> {
    pub fn new(segment: &'a Segment) -> Scan<'a> {
        Scan::from(segment, segment.open.first_batch())
    }

    /// Starts at this offset, which must be the beginning of a block.
    pub fn from(segment: &'a Segment, at: u32) -> Scan<'a> {
        Scan { segment, at, skipped: None }
    }

    /// The next batch with a valid header, or `None` at the end of the file.
    pub fn next_batch(&mut self) -> Result<Option<FoundBatch>, StorageError> {
        self.skipped = None;
        let open = &self.segment.open;

        while u64::from(self.at) < open.file_len() {
            let found = match open.batch(self.at)? {
                Ok(batch) => FoundBatch::whole(self.segment, self.at, batch),
                Err(Unreadable { offset, why, partial: Some(partial), .. }) => {
                    FoundBatch::new(self.segment, self.at, partial.header, Body::Broken { offset, why, partial })
                }
                Err(Unreadable { why, partial: None, .. }) => {
                    self.skipped.get_or_insert((self.at, why));
                    let next = open.headers(self.at, |at, _| ControlFlow::Break(at))?;
                    // A running server may have written a valid batch at this place by now, so `next` may
                    // be the same offset.
                    self.at = next.unwrap_or(u32::MAX);
                    continue;
                }
            };

            // Later batches may have overwritten the blocks of a broken batch, so the search goes on at its
            // second block.
            self.at = match found.body {
                Body::Whole(_) => found.end.offset,
                Body::Broken { .. } => self.at + open.header().block.bytes() as u32,
            };
            return Ok(Some(found));
        }
        Ok(None)
    }
}
