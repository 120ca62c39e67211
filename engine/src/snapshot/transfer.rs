//! Sends a snapshot to a learner in the format of the file, and loads it there while it arrives.
//!
//! The leader compresses the blocks as for its own disk. The learner stores them as they are, and its workers prepare
//! them as at a start. A learner may have to restart before it has the rest of the fuzzy range, so the image must be a
//! tree by itself ([`TopDownWalk`]). The footer names the end of that range.
//!
//! **Invariants**: a snapshot counts only when all checksums and its footer are verified. A block has at most one node
//! beyond `BLOCK_BYTES`, and no further one is taken while those in flight exceed `BYTES_IN_FLIGHT`.
//!
//! **Not here**: the learner's file ([`super::received`]); links, and ZooKeeper's format (the server).

use super::block_encoder::BlockEncoder;
use super::blocks::{BLOCKS_IN_FLIGHT, Block, REUSED_BYTES_MAX, WORKERS};
use super::file_name;
use super::format::{BLOCK_BYTES, BlockHeader, Compression, Footer, Header, Kind};
use super::reader::{Contents, PreparedBlock};
use super::received::ReceivedSnapshot;
use super::records::Records;
use super::workers::{Pending, Workers};
use crate::chunk::{Prefaulter, with_prefaulting};
use crate::error::StorageError;
use crate::tree::Tree;
use crate::tree::child_walk::TopDownWalk;
use crate::tree::image::Builder;
use corral_proto::Zxid;
use std::collections::VecDeque;

/// Compressed and uncompressed bytes together.
const BYTES_IN_FLIGHT: u64 = 4 << 20;

pub struct SnapshotSender {
    start: Zxid,
    walk: TopDownWalk,
    records: Records,
    encoder: BlockEncoder,
}

impl SnapshotSender {
    /// Begins with the sessions of `tree`, which must have everything up to `header.start`. Nothing is sent before a
    /// block has `block_bytes`, so that size bounds the silence on the link.
    pub fn new(tree: &Tree, header: Header, block_bytes: usize) -> SnapshotSender {
        let start = header.start;
        let mut records = Records::new(header.compression.block_bytes().min(block_bytes));
        for (id, timeout_ms) in tree.sessions() {
            records.session(*id, *timeout_ms);
        }

        let encoder = BlockEncoder::new(file_name(start).into(), &header);
        SnapshotSender { start, walk: TopDownWalk::new(start), records, encoder }
    }

    /// Copies up to `limit` nodes, or about `bytes` bytes. Returns false after the last node.
    pub fn step(&mut self, tree: &Tree, limit: usize, bytes: usize) -> bool {
        let enough = self.records.bytes() + bytes as u64;
        let has_more = self.walk.step(tree, limit, |path, image| {
            self.records.node(if path.is_empty() { "/" } else { path }, &image);
            self.records.bytes() < enough
        });
        if !has_more {
            self.records.finish(self.start, tree.last_txn().max(self.start), None);
        }
        has_more
    }

    pub fn raw_bytes(&self) -> u64 {
        self.records.bytes()
    }

    /// Appends the blocks that are ready to `out`. Call it after each step, without the tree's lock.
    pub fn flush(&mut self, out: &mut Vec<u8>) -> Result<(), StorageError> {
        self.encoder.drain(&mut self.records, &mut |bytes| {
            out.extend_from_slice(bytes);
            Ok(())
        })
    }
}

type Slot = (Block, Option<PreparedBlock>);
type Job = (Slot, Compression, u64);

fn prepare((): &mut (), ((mut block, mut prepared), compression, seed): Job) -> Result<Slot, String> {
    block.unpack(compression)?;
    PreparedBlock::replace(&mut prepared, &block, seed);
    Ok((block, prepared))
}

pub struct SnapshotLoader {
    start: Zxid,
    seed: u64,
    block_bytes_max: usize,
    /// Known once the header has arrived.
    compression: Option<Compression>,
    crc: u32,
    /// The block whose payload is arriving.
    arriving: Option<Slot>,
    spare: Option<Slot>,
    workers: Option<Workers<Job, Result<Slot, String>>>,
    prefaulter: Option<Prefaulter>,
    in_flight: VecDeque<(u64, Pending<Result<Slot, String>>)>,
    contents: Contents,
    tree: Builder,
}

impl SnapshotLoader {
    /// Expects the snapshot of `start`, whose nodes have paths and data of up to `piece_max` bytes. That bounds the
    /// size of a block. For the seed see [`Tree::new`].
    pub fn new(start: Zxid, piece_max: usize, seed: u64) -> SnapshotLoader {
        SnapshotLoader {
            start,
            seed,
            // A node has a path and data, and what cannot be compressed grows a little.
            block_bytes_max: piece_max.saturating_add(BLOCK_BYTES).saturating_mul(2),
            compression: None,
            crc: 0,
            arriving: None,
            spare: None,
            workers: None,
            prefaulter: None,
            in_flight: VecDeque::new(),
            contents: Contents::new(start),
            tree: Builder::new(seed),
        }
    }

    /// Leaves the preparation of the blocks to other threads, if they can be started.
    pub fn start_threads(&mut self) {
        self.workers = Workers::start("load", WORKERS, prepare).ok();
        self.prefaulter = Some(Prefaulter::start());
    }

    /// Takes as much of `bytes` as possible, and returns how much that is. Pass the rest again, with more data after
    /// it.
    pub fn take(&mut self, bytes: &[u8], file: &mut ReceivedSnapshot) -> Result<usize, String> {
        let mut rest = bytes;
        let compression = match self.compression {
            Some(compression) => compression,
            None => {
                let Some(header) = rest.split_off(..Header::LEN) else { return Ok(0) };
                self.begin(header, file)?
            }
        };

        while self.footer().is_none() {
            let (mut block, prepared) = match self.arriving.take() {
                Some(slot) => slot,
                None => {
                    let Some((header, after)) = rest.split_first_chunk() else { break };
                    rest = after;
                    self.begin_block(BlockHeader::parse(header)?)?
                }
            };

            let missing = block.header.stored_len as usize - block.stored.len();
            let (part, after) = rest.split_at(missing.min(rest.len()));
            rest = after;
            block.stored.extend_from_slice(part);
            if part.len() < missing {
                self.arriving = Some((block, prepared));
                break;
            }

            if block.header.kind != Kind::Footer {
                file.encoded(block.header, block.stored.clone());
            }
            self.load(((block, prepared), compression, self.seed))?;
        }

        if let Some(footer) = self.footer() {
            file.end_encoded(footer);
        }
        Ok(bytes.len() - rest.len())
    }

    fn begin(&mut self, bytes: &[u8], file: &mut ReceivedSnapshot) -> Result<Compression, String> {
        let (header, crc) = Header::decode(bytes).map_err(|error| error.to_string())?;
        if bytes != (Header { start: self.start, ..header }).encode().0 {
            return Err(format!("its header is not that of a snapshot of {} in the newest format", self.start));
        }

        file.begin_encoded(header);
        self.crc = crc;
        Ok(*self.compression.insert(header.compression))
    }

    fn begin_block(&mut self, header: BlockHeader) -> Result<Slot, String> {
        let len = header.stored_len.max(header.raw_len) as usize;
        if len > self.block_bytes_max {
            return Err(format!("a block has {len} bytes; raise jute.maxbuffer to the leader's value"));
        }

        let (mut block, prepared) = self.spare.take().unwrap_or_else(|| (Block::new(), None));
        block.header = header;
        block.prev_crc = std::mem::replace(&mut self.crc, header.crc);
        block.stored.clear();
        Ok((block, prepared))
    }

    /// Has a block prepared, and inserts the oldest ones while too many are in flight. After the footer none is.
    fn load(&mut self, job: Job) -> Result<(), String> {
        let Some(workers) = &self.workers else { return self.insert(prepare(&mut (), job)?) };
        let ((block, _), ..) = &job;
        let kept = if block.header.kind == Kind::Footer { 0 } else { BLOCKS_IN_FLIGHT };
        self.in_flight.push_back((block.bytes(), workers.submit(job)));

        while (self.in_flight.len() > kept
            || self.in_flight.iter().map(|(bytes, _)| bytes).sum::<u64>() > BYTES_IN_FLIGHT)
            && let Some((_, oldest)) = self.in_flight.pop_front()
        {
            self.insert(oldest.wait()?)?;
        }
        Ok(())
    }

    fn insert(&mut self, (block, prepared): Slot) -> Result<(), String> {
        let build = || self.contents.build(&block, prepared.as_ref(), &mut self.tree);
        with_prefaulting(self.prefaulter.as_ref(), build).map_err(|error| error.to_string())?;
        self.spare = (block.payload.len() <= REUSED_BYTES_MAX).then_some((block, prepared));
        Ok(())
    }

    /// The footer, once the snapshot is complete.
    pub fn footer(&self) -> Option<Footer> {
        self.contents.footer
    }

    /// The tree, which may hold parts of later transactions.
    pub fn finish(self) -> Tree {
        assert!(self.footer().is_some(), "the snapshot must be complete");
        self.tree.finish_fuzzy(self.start)
    }
}
