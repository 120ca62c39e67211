//! Turns payloads into the bytes of a snapshot, for the disk or for a link: it compresses them on several threads, and
//! chains their checksums in order.
//!
//! **Invariants**: the bytes do not depend on the threads. Each thread has one block, and one more waits; a block above
//! [`REUSED_BYTES_MAX`] is compressed alone. Everything has been passed on once the footer has been pushed.
//!
//! **Not here**: the payloads (`records`), and where the bytes go.

use super::blocks::REUSED_BYTES_MAX;
use super::format::{BlockHeader, Compression, Header, Kind};
use super::records::{RawBlock, Records};
use super::workers::{Pending, Workers};
use crate::compressor::Compressor;
use crate::disk::thresholds::Thresholds;
use crate::error::StorageError;
use crate::yielding::Yielder;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;

/// Takes the next bytes of the snapshot.
pub(super) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), StorageError>;

/// A block, and its compressed payload unless it is stored as it is.
type Compressed = (RawBlock, io::Result<Option<Vec<u8>>>);

fn compress((compressor, yielder): &mut (Compressor, Yielder), (block, how): (RawBlock, Compression)) -> Compressed {
    let stored = match how {
        Compression::None => Ok(None),
        Compression::Zstd => compressor.compress(&block.payload, yielder).map(Some),
        Compression::Lz4 => Ok(Some(lz4_flex::block::compress(&block.payload))),
    };
    yielder.yield_if_due();
    (block, stored)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(0, usize::from)
}

pub(super) struct BlockEncoder {
    /// Only for errors.
    path: PathBuf,
    /// Until it has been passed on.
    header: Option<[u8; Header::LEN]>,
    compression: Compression,
    crc: u32,
    raw_bytes: u64,
    own: (Compressor, Yielder),
    /// They start when the snapshot has turned out to be large.
    workers: Option<Workers<(RawBlock, Compression), Compressed>>,
    /// How many blocks may be compressed while the caller goes on.
    concurrent_max: usize,
    in_flight: VecDeque<Pending<Compressed>>,
    spare: Vec<u8>,
}

impl BlockEncoder {
    pub(super) fn new(path: PathBuf, header: &Header) -> BlockEncoder {
        let (bytes, crc) = header.encode();
        BlockEncoder {
            path,
            header: Some(bytes),
            compression: header.compression,
            crc,
            raw_bytes: 0,
            own: Default::default(),
            workers: None,
            concurrent_max: usize::MAX,
            in_flight: VecDeque::new(),
            spare: Vec::new(),
        }
    }

    /// Together with its caller, it leaves one core to the commit path.
    pub(super) fn leaving_a_core(self) -> BlockEncoder {
        BlockEncoder { concurrent_max: cores().saturating_sub(2), ..self }
    }

    /// Pushes the complete blocks of `records`.
    pub(super) fn drain(&mut self, records: &mut Records, sink: Sink<'_>) -> Result<(), StorageError> {
        while let Some(block) = records.full.pop_front() {
            self.push(block, sink)?;
            records.spare = std::mem::take(&mut self.spare);
        }
        Ok(())
    }

    /// Takes the next block, and passes on earlier ones. It waits while all threads are busy.
    pub(super) fn push(&mut self, block: RawBlock, sink: Sink<'_>) -> Result<(), StorageError> {
        self.raw_bytes += block.payload.len() as u64;
        let is_worth_threads =
            self.raw_bytes >= Thresholds::PRODUCTION.threaded_bytes_min && block.kind != Kind::Footer;
        if self.workers.is_none() && is_worth_threads && self.compression == Compression::Zstd {
            // zstd takes twice as long as the walk of small nodes. More threads help with large values.
            let workers = Workers::start("compress", (cores() / 4).clamp(2, 4), compress);
            self.workers = Some(workers.map_err(StorageError::io("start the threads for", &self.path))?);
        }

        let Some(workers) = &self.workers else {
            let compressed = compress(&mut self.own, (block, self.compression));
            return self.append(compressed, sink);
        };
        let kept = if block.kind == Kind::Footer || block.payload.len() > REUSED_BYTES_MAX { 0 } else { workers.count };
        self.in_flight.push_back(workers.submit((block, self.compression)));
        if let Some(excess) = self.in_flight.iter().rev().nth(self.concurrent_max) {
            excess.wait_until_ready();
        }
        while self.in_flight.len() > kept
            && let Some(oldest) = self.in_flight.pop_front()
        {
            self.append(oldest.wait(), sink)?;
        }
        Ok(())
    }

    fn append(&mut self, (block, stored): Compressed, sink: Sink<'_>) -> Result<(), StorageError> {
        let stored = stored.map_err(StorageError::io("compress the snapshot", &self.path))?;
        let stored = stored.as_deref().unwrap_or(&block.payload);
        let Some(header) = BlockHeader::new(block.kind, block.count, block.payload.len(), stored, self.crc) else {
            let why =
                format!("a node is too large for a snapshot: {} MiB; store less in it", block.payload.len() >> 20);
            return Err(StorageError::Refused { path: self.path.clone(), why });
        };

        self.push_encoded(&header, stored, sink)?;
        self.spare = block.payload;
        Ok(())
    }

    /// Passes on a block that continues this chain already. It must not follow one that is still being compressed.
    pub(super) fn push_encoded(
        &mut self,
        block: &BlockHeader,
        stored: &[u8],
        sink: Sink<'_>,
    ) -> Result<(), StorageError> {
        if let Some(header) = self.header.take() {
            sink(&header)?;
        }
        self.crc = block.crc;
        sink(&block.encode())?;
        sink(stored)
    }
}
