//! Infers the block size of a segment whose header is corrupt, from the headers of its batches and of later ones.
//!
//! The block size tells where a batch ends. Its successor names that end, too, which rules out all sizes that disagree.
//!
//! **Invariant**: of the sizes that remain, the smallest is chosen, unless the corrupt header still names one of them.
//! So a batch whose successor is lost may seem to end too early. It covers the place of a lost one only if the
//! corruption has made the header name a larger size, and no batch contradicts that size.

use super::format::{BatchHeader, Position, first_batch};
use crate::disk::BlockSize;

/// The block sizes that agree with all batches so far.
pub(super) struct BlockInference<'a> {
    segment: u32,
    successors: &'a [BatchHeader],
    candidates: Vec<BlockSize>,
    previous: Option<Found>,
}

#[derive(Clone, Copy)]
struct Found {
    at: u32,
    len: u32,
    crc: u32,
}

impl<'a> BlockInference<'a> {
    /// Begins with all sizes. The `successors` are batches of later segments.
    pub(super) fn new(segment: u32, successors: &'a [BatchHeader]) -> BlockInference<'a> {
        BlockInference { segment, successors, candidates: BlockSize::SIZES.to_vec(), previous: None }
    }

    /// Adds the next batch of the segment, whose header has the checksum `crc`.
    pub(super) fn add(&mut self, at: u32, header: &BatchHeader, crc: u32) {
        let is_first = header.prev.segment != self.segment;
        self.candidates.retain(|block| {
            let first = first_batch(*block);
            (at as usize).is_multiple_of(block.bytes()) && if is_first { at == first } else { at > first }
        });

        let found = Found { at, len: header.len, crc };
        if let Some(previous) = self.previous.replace(found) {
            self.link(previous, header);
        }
        for successor in self.successors {
            self.link(found, successor);
        }
    }

    /// If `next` follows `batch`, keeps the sizes with which that ends where `next` says.
    fn link(&mut self, batch: Found, next: &BatchHeader) {
        let Position { segment, offset } = next.prev;
        if segment == self.segment && next.prev_crc == batch.crc {
            let end = |block: &BlockSize| u64::from(batch.at) + block.round_up(batch.len as usize) as u64;
            self.candidates.retain(|block| end(block) == u64::from(offset));
        }
    }

    /// The result, given the size that the corrupt header seems to name.
    pub(super) fn finish(self, named: BlockSize) -> BlockSize {
        if self.candidates.contains(&named) {
            return named;
        }
        self.candidates.into_iter().min().unwrap_or(BlockSize::MIN)
    }
}
