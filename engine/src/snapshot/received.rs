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

use super::block_writer::BlockWriter;
use super::format::{Footer, Header, Kind, put_acl, put_node};
use super::writer::SnapshotOptions;
use crate::disk::thresholds::Thresholds;
use crate::error::StorageError;
use crate::tree::image::NodeImage;
use bytes::BufMut;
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

struct Block {
    kind: Kind,
    count: u32,
    payload: Vec<u8>,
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
    blocks: VecDeque<Block>,
    bytes: usize,
    phase: Phase,
}

impl Queue {
    fn pop(&mut self) -> Option<Block> {
        let block = self.blocks.pop_front()?;
        self.bytes -= block.payload.len();
        Some(block)
    }
}

/// Writes the queued blocks of a [`ReceivedSnapshot`]. It creates the file with the first block, and completes it with
/// the footer.
pub struct QueueWriter {
    options: SnapshotOptions,
    thresholds: Thresholds,
    header: Header,
    /// Never locked during a file operation.
    queue: Mutex<Queue>,
    queue_changed: Condvar,
    /// Locked during every file operation, and before `queue`.
    out: Mutex<Option<BlockWriter>>,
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
            queue.bytes += block.payload.len();
            queue.blocks.push_back(block);
            self.queue_changed.notify_one();
        }
    }

    fn give_up(&self) {
        let mut queue = self.queue.lock();
        if queue.phase != Phase::Deleted {
            *queue = Queue { blocks: VecDeque::new(), bytes: 0, phase: Phase::GivenUp };
            self.queue_changed.notify_one();
        }
    }

    fn append(&self, out: &mut Option<BlockWriter>, mut block: Block) -> Result<(), StorageError> {
        let mut file = match out.take() {
            Some(file) => file,
            // No clients are served meanwhile, so no rate limit is needed.
            None => BlockWriter::create(self.options.files.clone(), &self.path(), &self.header, 0)?,
        };

        file.block(block.kind, block.count, &mut block.payload)?;
        if block.kind != Kind::Footer {
            *out = Some(file);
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

    fn delete_if_given_up(&self, out: &mut Option<BlockWriter>) {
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

/// A snapshot file that is being received. Its records must come in the order of the format: sessions first, and each
/// access control list before its nodes.
pub struct ReceivedSnapshot {
    writer: Arc<QueueWriter>,
    /// Somebody else takes the writer's steps. Otherwise the caller's thread does.
    is_in_background: bool,
    block: Block,
    footer: Footer,
}

impl ReceivedSnapshot {
    pub fn new(options: &SnapshotOptions, start: Zxid, wall_ms: i64) -> ReceivedSnapshot {
        let writer = QueueWriter {
            options: options.clone(),
            thresholds: options.files.thresholds(),
            header: Header { start, wall_ms, compression: options.compression },
            queue: Mutex::new(Queue { blocks: VecDeque::new(), bytes: 0, phase: Phase::Writing }),
            queue_changed: Condvar::new(),
            out: Mutex::new(None),
        };

        ReceivedSnapshot {
            writer: Arc::new(writer),
            is_in_background: false,
            block: Block { kind: Kind::Sessions, count: 0, payload: Vec::new() },
            footer: Footer { start, end: start, nodes: 0, raw_bytes: 0, digest: None },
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
        self.footer.raw_bytes >= self.writer.thresholds.received_block_bytes as u64
    }

    pub fn session(&mut self, SessionId(id): SessionId, timeout_ms: i32) {
        let payload = self.record(Kind::Sessions);
        payload.put_i64(id);
        payload.put_i32(timeout_ms);
    }

    /// Appends an access control list. The lists are numbered from zero.
    pub fn acl(&mut self, list: AclList<'_>) {
        put_acl(self.record(Kind::Nodes), list);
    }

    /// Appends a node with the list of number `acl`.
    pub fn node(&mut self, path: &str, data: Option<&[u8]>, acl: u32, stat: StatPersisted) {
        self.footer.nodes += 1;
        put_node(self.record(Kind::Nodes), path, &NodeImage { data, acl: AclList::UNKNOWN, stat }, acl);
    }

    /// Counts a record, and returns the payload to append it to.
    fn record(&mut self, kind: Kind) -> &mut Vec<u8> {
        let Thresholds { received_block_bytes, received_queue_bytes, .. } = self.writer.thresholds;
        if kind != self.block.kind || self.block.payload.len() >= received_block_bytes {
            if self.writer.queue.lock().bytes > received_queue_bytes + OVERRUN_BYTES {
                self.give_up();
            }
            self.end_block(kind);
        }

        self.block.count += 1;
        &mut self.block.payload
    }

    fn end_block(&mut self, next: Kind) {
        let capacity = self.block.payload.capacity().min(2 * self.writer.thresholds.received_block_bytes);
        let next = Block { kind: next, count: 0, payload: Vec::with_capacity(capacity) };
        let block = std::mem::replace(&mut self.block, next);
        self.footer.raw_bytes += block.payload.len() as u64;
        self.writer.push(block);

        while !self.is_in_background && self.writer.has_work() {
            self.writer.step();
        }
    }

    /// Appends the footer, with the `digest` of the received nodes, and waits until the file is durable or deleted.
    pub fn finish(&mut self, digest: TreeDigest) {
        self.end_block(Kind::Footer);
        let mut payload = Vec::new();
        Footer { digest: Some(digest), ..self.footer }.encode(&mut payload);
        self.writer.push(Block { kind: Kind::Footer, count: 1, payload });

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
