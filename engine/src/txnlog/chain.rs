//! The chain of batches. Each batch names the one before it by its end and its checksum. So the log is followed from
//! batch to batch and from segment to segment: by recovery, by the reader of a log in use, and by the tools.
//!
//! **Invariants**: zxids grow along the chain; one batch and at most 1 MiB more are in memory, and one file is open.
//!
//! **Not here**: what it means that no batch follows ([`super::recovery`], [`super::live_reader`]).

use super::format::{BatchHeader, FIRST_BATCH, Position};
use super::reader::{LoadedBatch, OpenSegment, ReadAhead};
use crate::error::StorageError;
use corral_proto::{TxnEntry, Zxid};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
pub struct LogRecord<'a> {
    pub entry: TxnEntry<'a>,
    pub bytes: &'a [u8],
}

/// A batch as the next one names it. The first batch of a log names the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchRef {
    /// The position where the batch ends.
    pub at: Position,
    pub crc: u32,
}

impl BatchRef {
    /// The batch before the one with this header.
    pub fn before(header: &BatchHeader) -> BatchRef {
        BatchRef { at: header.prev, crc: header.prev_crc }
    }
}

/// The segments that go on after a batch, by their index.
#[derive(Clone, Debug, Default)]
pub struct Links(BTreeMap<BatchRef, usize>);

impl Links {
    /// Takes the header of each segment's first batch, with the index of the segment. If several name the same batch,
    /// the latest segment counts.
    pub fn new(firsts: impl IntoIterator<Item = (usize, BatchHeader)>) -> Links {
        Links(firsts.into_iter().map(|(index, header)| (BatchRef::before(&header), index)).collect())
    }

    /// The segment behind `index` that goes on after `batch`, if there is one. Then a restarted server had found the
    /// end of the log at `batch`. Any other batch that follows it came too late: a write that a killed process had
    /// handed to the kernel may land after its successor has read the log.
    pub fn later(&self, batch: BatchRef, index: usize) -> Option<usize> {
        self.0.get(&batch).copied().filter(|later| *later > index)
    }
}

/// A batch of the chain, and its place.
#[derive(Debug)]
pub struct ChainedBatch {
    /// The index of its segment.
    pub index: usize,
    /// Its offset there.
    pub at: u32,
    pub batch: LoadedBatch,
}

impl ChainedBatch {
    /// Decodes the transactions and passes them to `each`. They must follow `last`, which becomes the last of them. A
    /// record that is not a transaction, or not a later one, is corruption.
    pub(super) fn read(
        &self,
        segment: &OpenSegment,
        last: &mut Zxid,
        mut each: impl FnMut(&BatchHeader, LogRecord<'_>),
    ) -> Result<(), StorageError> {
        for (offset, bytes) in self.batch.batch().entries() {
            let corrupt = |why: String| StorageError::Corrupt {
                file: segment.path().to_owned(),
                offset: u64::from(self.at) + offset as u64,
                why,
            };
            let entry = TxnEntry::decode(bytes).map_err(|error| corrupt(format!("not a transaction: {error}")))?;
            let zxid = entry.header.zxid;
            if zxid <= *last {
                return Err(corrupt(format!("transaction {zxid} follows {last}")));
            }

            *last = zxid;
            each(&self.batch.header, LogRecord { entry, bytes });
        }
        Ok(())
    }
}

/// An offset in one of the opened segments. Locations are ordered as in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The index of the segment, which is not its number.
    pub index: usize,
    /// The byte offset in that segment.
    pub offset: u32,
}

impl Location {
    /// The lowest location of a batch in the segment with this index. A [`Chain`] advances it to the segment's
    /// [first batch](OpenSegment::first_batch).
    pub fn first_batch(index: usize) -> Location {
        Location { index, offset: FIRST_BATCH }
    }
}

/// A cursor in the chain.
#[derive(Clone, Debug)]
pub struct Chain {
    links: Links,
    end: BatchRef,
    location: Location,
    /// `None` for a log in use.
    ahead: Option<ReadAhead>,
}

impl Chain {
    /// Begins after the batch `end`. The next one is at `location`, or is the first one of a later segment.
    pub fn starting_at(links: Links, end: BatchRef, location: Location) -> Chain {
        Chain { links, end, location, ahead: Some(ReadAhead::default()) }
    }

    /// Reads only what it needs. Otherwise blocks could enter the page cache that the log has yet to write past it.
    pub(super) fn without_read_ahead(self) -> Chain {
        Chain { ahead: None, ..self }
    }

    /// The last batch that was found, or the one that the first must follow.
    pub fn end(&self) -> BatchRef {
        self.end
    }

    /// The index of the segment in which the chain ends, and the offset where the next batch would begin there.
    pub fn location(&self) -> Location {
        self.location
    }

    /// Goes on with the batch at `location`, which has this header, whatever was found before.
    pub fn seek(&mut self, location: Location, header: &BatchHeader) {
        self.end = BatchRef::before(header);
        self.location = location;
    }

    /// Takes the links again, because a running server may have begun new segments.
    pub fn relink(&mut self, links: Links) {
        self.links = links;
    }

    /// Finds the next batch, and closes the file of a segment that ends before it. `None` if no whole batch follows.
    pub fn next_batch<S: AsRef<OpenSegment>>(&mut self, segments: &[S]) -> Result<Option<ChainedBatch>, StorageError> {
        let previous_index = self.location.index;
        if let Some(segment) = segments.get(previous_index) {
            self.location.offset = self.location.offset.max(segment.as_ref().first_batch());
        }
        let Location { index, offset } = match self.links.later(self.end, previous_index) {
            Some(later) => Location::first_batch(later),
            None => self.location,
        };

        assert!(index >= previous_index, "the chain never returns to an earlier segment");

        let Some(segment) = segments.get(index).map(AsRef::as_ref) else { return Ok(None) };
        let at = offset.max(segment.first_batch());
        let batch = match &mut self.ahead {
            Some(ahead) => ahead.batch(segment, at)?,
            None => segment.batch(at)?.ok(),
        };
        let Some(batch) = batch.filter(|batch| BatchRef::before(&batch.header) == self.end) else { return Ok(None) };

        if index != previous_index {
            segments[previous_index].as_ref().close_file();
        }
        self.end = BatchRef { at: segment.end_of(at, batch.header.len), crc: batch.crc() };
        self.location = Location { index, offset: self.end.at.offset };
        Ok(Some(ChainedBatch { index, at, batch }))
    }
}
