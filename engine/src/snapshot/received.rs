//! Writes a leader's snapshot to the disk while it arrives, so that little is left to do when it is complete.
//!
//! This only saves time. After any error, or if the disk does not keep up, the file is given up, and the caller writes
//! the tree that it has built.
//!
//! **Invariants**: the file has a temporary name, and is deleted unless it is adopted. Once the file has a
//! [`QueueWriter`], appending a record never waits for the disk. The queue exceeds its threshold by at most
//! `OVERRUN_BYTES` and one block.
//!
//! **Not here**: making the file the history ([`crate::history::adoption`]); pausing the sender while the queue is full
//! (the server).

use super::block_encoder::BlockEncoder;
use super::format::{BlockHeader, Footer, Header, Kind};
use super::paced_file::PacedFile;
use super::records::{RawBlock, Records};
use super::writer::SnapshotOptions;
use crate::disk::thresholds::Thresholds;
use crate::error::StorageError;
use crate::tree::image::NodeImage;
use corral_proto::{AclList, SessionId, StatPersisted, TreeDigest, Zxid};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const NAME: &str = "received.new";
/// The file is given up if the caller appends this much to a full queue.
const OVERRUN_BYTES: usize = 16 << 20;
/// The file must leave this much space for the small files that are written before its adoption.
const FREE_BYTES_MIN: u64 = 1 << 20;
/// A write that hangs delays the exit of a server by at most this time.
const DROP_TIMEOUT: Duration = Duration::from_secs(3);

enum Block {
    Raw(RawBlock),
    /// As the leader has compressed it.
    Encoded(BlockHeader, Vec<u8>),
}

impl Block {
    fn len(&self) -> usize {
        match self {
            Block::Raw(RawBlock { payload, .. }) | Block::Encoded(_, payload) => payload.len(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Writing,
    Durable,
    /// The file has yet to be deleted.
    GivenUp,
    Deleted,
}

struct Queue {
    header: Header,
    blocks: VecDeque<Block>,
    bytes: usize,
    phase: Phase,
}

impl Queue {
    fn pop(&mut self) -> Option<Block> {
        let block = self.blocks.pop_front()?;
        self.bytes -= block.len();
        Some(block)
    }
}

type Output = (BlockEncoder, PacedFile);

/// Writes the queued blocks of a [`ReceivedSnapshot`]. It creates the file with the first block, and completes it with
/// the footer.
pub struct QueueWriter {
    options: SnapshotOptions,
    thresholds: Thresholds,
    /// Never locked during a file operation.
    queue: Mutex<Queue>,
    queue_changed: Condvar,
    /// Locked during every file operation, and before `queue`.
    out: Mutex<Option<Output>>,
}

impl QueueWriter {
    pub fn has_work(&self) -> bool {
        let queue = self.queue.lock();
        queue.phase == Phase::GivenUp || queue.bytes >= self.thresholds.received_block_bytes
    }

    /// Writes the next block, or deletes a file that was given up.
    pub fn step(&self) {
        let mut out = self.out.lock();
        let next = self.queue.lock().pop();
        if let Some(block) = next
            && let Err(error) = self.append(&mut out, block)
        {
            tracing::warn!("{error}; the leader's snapshot is written again when all of it has arrived");
            self.give_up();
        }

        // The member may be waiting for the space of the file.
        self.delete_if_given_up(&mut out);
    }

    /// Takes each step when it is due, until the file is durable or deleted.
    fn run(&self) {
        let is_idle =
            |queue: &mut Queue| queue.phase == Phase::Writing && queue.bytes < self.thresholds.received_block_bytes;
        while matches!(self.phase(), Phase::Writing | Phase::GivenUp) {
            self.queue_changed.wait_while(&mut self.queue.lock(), is_idle);
            self.step();
        }
    }

    fn phase(&self) -> Phase {
        self.queue.lock().phase
    }

    fn path(&self) -> PathBuf {
        self.options.dir.join(NAME)
    }

    fn push(&self, block: Block) {
        let mut queue = self.queue.lock();
        if queue.phase == Phase::Writing {
            queue.bytes += block.len();
            queue.blocks.push_back(block);
            self.queue_changed.notify_one();
        }
    }

    fn give_up(&self) {
        let mut queue = self.queue.lock();
        if queue.phase != Phase::Deleted {
            *queue = Queue { blocks: VecDeque::new(), bytes: 0, phase: Phase::GivenUp, ..*queue };
            self.queue_changed.notify_one();
        }
    }

    fn append(&self, out: &mut Option<Output>, block: Block) -> Result<(), StorageError> {
        let header = self.queue.lock().header;
        let (mut encoder, mut file) = match out.take() {
            Some(output) => output,
            // No clients are served meanwhile, so no rate limit is needed.
            None => (
                BlockEncoder::new(self.path(), &header),
                PacedFile::create(self.options.files.clone(), &self.path(), 0)?,
            ),
        };

        let is_last = matches!(block, Block::Raw(RawBlock { kind: Kind::Footer, .. }));
        match block {
            Block::Raw(block) => encoder.push(block, &mut |bytes| file.put(bytes))?,
            Block::Encoded(header, stored) => encoder.push_encoded(&header, &stored, &mut |bytes| file.put(bytes))?,
        }
        if !is_last {
            *out = Some((encoder, file));
            return Ok(());
        }

        file.finish()?;
        let mut queue = self.queue.lock();
        if queue.phase == Phase::Writing {
            queue.phase = Phase::Durable;
            self.queue_changed.notify_one();
        }
        Ok(())
    }

    fn delete_if_given_up(&self, out: &mut Option<Output>) {
        if self.phase() != Phase::GivenUp {
            return;
        }

        *out = None;
        let path = self.path();
        if path.exists() {
            let _ = self.options.files.remove(&path);
        }
        self.queue.lock().phase = Phase::Deleted;
    }
}

/// A snapshot file that is being received. It gets either the leader's blocks, or records in the order of the format:
/// sessions first, and each access control list before its nodes.
pub struct ReceivedSnapshot {
    writer: Arc<QueueWriter>,
    /// Somebody else takes the writer's steps. Otherwise the caller's thread does.
    is_in_background: bool,
    records: Records,
    /// The footer of the leader's blocks, once they are complete.
    footer: Option<Footer>,
    pushed_bytes: usize,
}

impl ReceivedSnapshot {
    pub fn new(options: &SnapshotOptions, start: Zxid, wall_ms: i64) -> ReceivedSnapshot {
        let header = Header { start, wall_ms, compression: options.compression };
        let writer = QueueWriter {
            options: options.clone(),
            thresholds: options.files.thresholds(),
            queue: Mutex::new(Queue { header, blocks: VecDeque::new(), bytes: 0, phase: Phase::Writing }),
            queue_changed: Condvar::new(),
            out: Mutex::new(None),
        };

        ReceivedSnapshot {
            records: Records::new(writer.thresholds.received_block_bytes),
            writer: Arc::new(writer),
            is_in_background: false,
            footer: None,
            pushed_bytes: 0,
        }
    }

    /// Leaves the compression and the writes to whoever takes the steps of the result.
    pub fn detach_writer(&mut self) -> Arc<QueueWriter> {
        self.is_in_background = true;
        self.writer.clone()
    }

    /// Moves the compression and the writes to a new thread.
    #[expect(clippy::disallowed_methods, reason = "a simulation takes the writer's steps itself")]
    pub fn start_thread(&mut self) {
        let writer = self.detach_writer();
        if std::thread::Builder::new().name("history".to_owned()).spawn(move || writer.run()).is_err() {
            self.give_up();
        }
    }

    /// Returns true if the caller should append nothing until the disk has caught up, or else give the file up.
    pub fn is_queue_full(&self) -> bool {
        self.writer.queue.lock().bytes > self.writer.thresholds.received_queue_bytes
    }

    /// Returns true if enough has arrived for the writer to create the file.
    pub fn has_begun(&self) -> bool {
        self.pushed_bytes >= self.writer.thresholds.received_block_bytes
    }

    pub fn session(&mut self, id: SessionId, timeout_ms: i32) {
        self.records.session(id, timeout_ms);
        self.push_records();
    }

    /// Appends an access control list. The lists are numbered from zero.
    pub fn acl(&mut self, list: AclList<'_>) {
        self.records.acl(list);
        self.push_records();
    }

    /// Appends a node with the list of number `acl`.
    pub fn node(&mut self, path: &str, data: Option<&[u8]>, acl: u32, stat: StatPersisted) {
        self.records.numbered_node(path, &NodeImage { data, acl: AclList::UNKNOWN, stat }, acl);
        self.push_records();
    }

    fn push_records(&mut self) {
        while let Some(block) = self.records.full.pop_front() {
            self.push(Block::Raw(block));
        }
    }

    /// Takes the leader's header, with which the checksums of its blocks begin.
    pub(super) fn begin_encoded(&mut self, header: Header) {
        self.writer.queue.lock().header = header;
    }

    pub(super) fn encoded(&mut self, header: BlockHeader, stored: Vec<u8>) {
        self.push(Block::Encoded(header, stored));
    }

    pub(super) fn end_encoded(&mut self, footer: Footer) {
        self.footer = Some(footer);
    }

    fn push(&mut self, block: Block) {
        if self.writer.queue.lock().bytes > self.writer.thresholds.received_queue_bytes + OVERRUN_BYTES {
            self.give_up();
        }
        self.pushed_bytes += block.len();
        self.writer.push(block);

        while !self.is_in_background && self.writer.has_work() {
            self.writer.step();
        }
    }

    /// Appends the footer, with the `digest` of the received nodes and an empty [range](super::fuzzy_range). Waits
    /// until the file is durable or deleted.
    pub fn finish(&mut self, digest: TreeDigest) {
        let start = self.writer.queue.lock().header.start;
        match self.footer {
            Some(footer) => {
                self.push(Block::Raw(RawBlock::footer(&Footer { end: start, digest: Some(digest), ..footer })))
            }
            None => {
                self.records.finish(start, start, Some(digest));
                self.push_records();
            }
        }

        while self.writer.phase() == Phase::Writing {
            self.writer.step();
        }

        let SnapshotOptions { files, dir, .. } = &self.writer.options;
        if self.writer.phase() != Phase::Durable || !files.room(dir).is_ok_and(|free| free >= FREE_BYTES_MIN) {
            self.discard();
        }
    }

    /// Frees the queue and ignores all further records, without waiting for the disk. The writer deletes the file.
    pub fn give_up(&mut self) {
        self.writer.give_up();
    }

    /// Waits for the write in progress, and deletes the file.
    pub fn discard(&mut self) {
        self.give_up();
        self.writer.step();
    }

    /// The file, if it is complete and durable.
    pub(crate) fn durable_file(&self) -> Option<PathBuf> {
        let path = self.writer.path();
        (self.writer.phase() == Phase::Durable && path.exists()).then_some(path)
    }
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        self.give_up();
        if let Some(mut out) = self.writer.out.try_lock_for(DROP_TIMEOUT) {
            self.writer.delete_if_given_up(&mut out);
        }
    }
}
