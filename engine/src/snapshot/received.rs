//! Writes a leader's snapshot to the disk while it arrives, so that little is left to do when it is complete.
//!
//! This only saves time. After any error the file is deleted, and the caller writes the tree that it has built.
//!
//! **Invariants**: the file has a temporary name, and is deleted unless it is adopted. At most `QUEUED_BYTES` and one
//! block wait for the disk; then the caller waits, and with it the sender.
//!
//! **Not here**: making the file the history ([`crate::history::adoption`]).

use super::block_writer::BlockWriter;
use super::format::{Footer, Header, Kind, put_acl, put_node};
use super::writer::SnapshotOptions;
use crate::error::StorageError;
use crate::tree::image::NodeImage;
use bytes::BufMut;
use corral_proto::{AclList, SessionId, StatPersisted, TreeDigest, Zxid};
use crossbeam::channel::{Receiver, Sender, unbounded};
use std::path::PathBuf;
use std::thread::JoinHandle;

const NAME: &str = "received.new";
const BLOCK_BYTES: usize = 256 << 10;
const QUEUED_BYTES: usize = 4 << 20;
/// The file must leave this much space for the small files that are written before its adoption.
const FREE_BYTES_MIN: u64 = 1 << 20;

struct Block {
    kind: Kind,
    count: u32,
    payload: Vec<u8>,
}

/// Creates the file with the first block, and completes it with the footer.
struct FileWriter {
    options: SnapshotOptions,
    header: Header,
    out: Option<BlockWriter>,
}

impl FileWriter {
    /// Frees the file at once after an error, because the member may be waiting for its space.
    fn write(&mut self, block: Block) -> Result<(), StorageError> {
        self.append(block).inspect_err(|error| {
            tracing::warn!("{error}; the leader's snapshot is written again when all of it has arrived");
            let _ = self.options.files.remove(&self.options.dir.join(NAME));
        })
    }

    fn write_all(&mut self, blocks: &mut Vec<Block>) -> Result<(), StorageError> {
        for block in blocks.drain(..) {
            self.write(block)?;
        }
        Ok(())
    }

    fn append(&mut self, mut block: Block) -> Result<(), StorageError> {
        let SnapshotOptions { files, dir, .. } = &self.options;
        let mut out = match self.out.take() {
            Some(out) => out,
            // No clients are served meanwhile, so no rate limit is needed.
            None => BlockWriter::create(files.clone(), &dir.join(NAME), &self.header, 0)?,
        };

        out.block(block.kind, block.count, &mut block.payload)?;
        if block.kind == Kind::Footer {
            out.finish()?;
        } else {
            self.out = Some(out);
        }
        Ok(())
    }
}

/// The blocks on their way to the writer's thread.
struct Queue {
    blocks: Sender<Block>,
    /// The size of each block that was written.
    written: Receiver<usize>,
    bytes: usize,
}

impl Queue {
    /// Waits for space, and adds `block`. Returns false if the writer has failed.
    fn push(&mut self, block: Block) -> bool {
        while self.bytes > QUEUED_BYTES {
            let Ok(written) = self.written.recv() else { return false };
            self.bytes -= written;
        }

        self.bytes += block.payload.len();
        self.blocks.send(block).is_ok()
    }
}

enum State {
    /// The blocks are written by the caller's thread, when enough have collected.
    Inline(Box<FileWriter>, Vec<Block>),
    Threaded(Queue, JoinHandle<Result<(), StorageError>>),
    Durable,
    Failed,
}

/// A snapshot file that is being received. Its records must come in the order of the format: sessions first, and each
/// access control list before its nodes.
pub struct ReceivedSnapshot {
    options: SnapshotOptions,
    state: State,
    block: Block,
    footer: Footer,
}

impl ReceivedSnapshot {
    /// Begins the snapshot of `start`.
    pub fn new(options: &SnapshotOptions, start: Zxid, wall_ms: i64) -> ReceivedSnapshot {
        let header = Header { start, wall_ms, compression: options.compression };
        ReceivedSnapshot {
            options: options.clone(),
            state: State::Inline(Box::new(FileWriter { options: options.clone(), header, out: None }), Vec::new()),
            block: Block { kind: Kind::Sessions, count: 0, payload: Vec::new() },
            footer: Footer { start, end: start, nodes: 0, raw_bytes: 0, digest: None },
        }
    }

    /// Moves the compression and the writes to a new thread.
    #[expect(clippy::disallowed_methods, reason = "simulations do without this thread")]
    pub fn start_thread(&mut self) {
        let State::Inline(mut writer, mut earlier) = std::mem::replace(&mut self.state, State::Failed) else { return };
        let (blocks, queued) = unbounded::<Block>();
        let (report, written) = unbounded();
        let write = move || {
            writer.write_all(&mut earlier)?;
            for block in queued {
                let bytes = block.payload.len();
                writer.write(block)?;
                let _ = report.send(bytes);
            }
            Ok(())
        };

        if let Ok(thread) = std::thread::Builder::new().name("history".to_owned()).spawn(write) {
            self.state = State::Threaded(Queue { blocks, written, bytes: 0 }, thread);
        }
    }

    /// Appends an open session, with its timeout in ms.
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
        if kind != self.block.kind || self.block.payload.len() >= BLOCK_BYTES {
            self.end_block(kind);
        }
        self.block.count += 1;
        &mut self.block.payload
    }

    fn end_block(&mut self, next: Kind) {
        let payload = Vec::with_capacity(self.block.payload.capacity().min(2 * BLOCK_BYTES));
        let block = std::mem::replace(&mut self.block, Block { kind: next, count: 0, payload });
        self.footer.raw_bytes += block.payload.len() as u64;

        let is_due = block.kind == Kind::Footer || block.payload.len() >= BLOCK_BYTES;
        let has_failed = match &mut self.state {
            State::Inline(writer, blocks) => {
                blocks.push(block);
                if !is_due {
                    return;
                }
                writer.write_all(blocks).is_err()
            }
            State::Threaded(queue, _) => !queue.push(block),
            State::Durable | State::Failed => false,
        };
        if has_failed {
            self.discard();
        }
    }

    /// Appends the footer, with the `digest` of the received nodes, and waits until the file is durable.
    pub fn finish(&mut self, digest: TreeDigest) {
        self.end_block(Kind::Footer);
        let footer = Footer { digest: Some(digest), ..self.footer };
        footer.encode(self.record(Kind::Footer));
        self.end_block(Kind::Footer);

        if self.stop() && self.options.files.room(&self.options.dir).is_ok_and(|free| free >= FREE_BYTES_MIN) {
            self.state = State::Durable;
        } else {
            self.discard();
        }
    }

    /// Ends the writing. Returns true if there was no error.
    fn stop(&mut self) -> bool {
        match std::mem::replace(&mut self.state, State::Failed) {
            State::Threaded(queue, thread) => {
                drop(queue);
                matches!(thread.join(), Ok(Ok(())))
            }
            State::Inline(..) | State::Durable => true,
            State::Failed => false,
        }
    }

    /// Deletes the file.
    pub fn discard(&mut self) {
        self.stop();
        let path = self.options.dir.join(NAME);
        if path.exists() {
            let _ = self.options.files.remove(&path);
        }
    }

    /// The file, if it is complete and durable.
    pub(crate) fn durable_file(&self) -> Option<PathBuf> {
        let path = self.options.dir.join(NAME);
        (matches!(self.state, State::Durable) && path.exists()).then_some(path)
    }
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        self.discard();
    }
}
