//! Sends a history to a learner: a snapshot of the tree, or the range of the on-disk log that the learner
//! lacks. Each stream has its own thread, so `core-0` goes on.
//!
//! The history goes to the link in chunks. Segments of the log may be deleted during the read, or the log may
//! not contain the learner's last transaction. The learner then gets a snapshot instead. It comes over the
//! same link if nothing was sent yet.
//!
//! **Invariants**: memory is bounded by one log batch and a few chunks; the leader's in-memory transactions
//! follow only a complete range.
//!
//! **Not here**: reading and encoding ([`corral_machine::streaming`]), the send queue of the link
//! ([`corral_machine::event_loop`]).

#![expect(clippy::disallowed_methods, reason = "this is where the threads wait")]

use crate::process::state::ServerState;
use crate::progress::ProgressTimer;
use corral_engine::snapshot::format::Header;
use corral_engine::yielding::Yielder;
use corral_machine::event_loop::StreamChunk;
use corral_machine::streaming::{StreamError, read_log_range};
use corral_machine::tree_transfer::{TreeFormat, TreeSender};
use corral_proto::peer::Packet;
use corral_proto::{Jute, Zxid};
use corral_zab::log_range::LogRange;
use corral_zab::sync::Sync;
use crossbeam::channel::Sender;
use std::path::Path;
use std::sync::Weak;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 256 << 10;
const CHUNK_INTERVAL: Duration = Duration::from_millis(20);
/// Nodes that are read while the tree's lock is held once.
const NODES: usize = 64;
/// Interval at which the thread checks whether the tree has reached the requested zxid.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Sends the tree as it is at `zxid` or a little later. Stops early if the link is gone or the server stops.
pub(crate) fn send_tree(
    shared: &ServerState,
    zxid: Zxid,
    format: TreeFormat,
    chunks: &Sender<StreamChunk>,
    wanted: &Weak<()>,
) {
    let tree = &shared.exchange.tree;
    while tree.read().last_applied() < zxid {
        if shared.stopping() || wanted.strong_count() == 0 {
            return;
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    let mut chunk = Vec::with_capacity(2 * CHUNK_BYTES);
    let header =
        Header { start: zxid, wall_ms: shared.now().wall_ms, compression: shared.config.snapshots.compression };
    let mut sender = TreeSender::new(format, &tree.read(), header, CHUNK_BYTES, &mut chunk);
    let mut sent = 0;
    let mut timer = ProgressTimer::start(PROGRESS_INTERVAL);
    let mut yielder = Yielder::default();
    let mut handed_over_at = Instant::now();

    let last = loop {
        let has_more = match sender.step(tree.read(), NODES, CHUNK_BYTES, &mut chunk) {
            Ok(has_more) => has_more,
            Err(error) => break StreamChunk::Broken(error.to_string()),
        };
        yielder.yield_if_due();
        // A tree that compresses very well would take long to fill a chunk.
        if has_more && chunk.len() < CHUNK_BYTES && (chunk.is_empty() || handed_over_at.elapsed() < CHUNK_INTERVAL) {
            continue;
        }

        sent += chunk.len() as u64;
        if timer.is_due() {
            let total = tree.read().snapshot_bytes();
            tracing::info!(
                "sending the snapshot of {zxid} to a learner: {}",
                timer.describe(sender.progress(sent), total)
            );
        }
        if shared.stopping() || chunks.send(StreamChunk::Bytes(std::mem::take(&mut chunk).into())).is_err() {
            return;
        }
        shared.cores[0].wake_up.wake();
        handed_over_at = Instant::now();
        if !has_more {
            break StreamChunk::End;
        }
    };

    let _ = chunks.send(last);
    shared.cores[0].wake_up.wake();
}

/// Sends a range of the log in `dir`. Stops early if the link is gone.
pub(crate) fn send_log(
    shared: &ServerState,
    dir: &Path,
    log_range: LogRange,
    checks_trunc: bool,
    chunks: &Sender<StreamChunk>,
) {
    let mut out =
        ChunkWriter { chunk: Vec::with_capacity(2 * CHUNK_BYTES), shared, chunks, yielder: Yielder::default() };
    let LogRange { sid, have, upto, .. } = log_range;
    let read = read_log_range(dir, log_range, checks_trunc, |packet| out.packet(packet));
    let flushed = read.and_then(|walk| {
        out.flush().map_err(StreamError::Unsent)?;
        Ok(walk)
    });

    let last = match flushed {
        Ok(walk) => {
            let sent = walk.sent();
            let how = match walk.sync_mode() {
                Some(Sync::Trunc { to }) => format!("TRUNC to {to}"),
                _ => "DIFF".to_owned(),
            };
            if log_range.continues {
                tracing::debug!("server {sid} was sent {sent} transactions of the log, up to {upto}");
            } else {
                tracing::info!(
                    "server {sid}, which has {have}, is synchronized from the log: {how}, {sent} transactions up to \
                     {upto}"
                );
            }
            StreamChunk::End
        }
        Err(StreamError::Unsent(Unwanted)) => return,
        Err(StreamError::Lacking(why)) => {
            tracing::warn!("server {sid}, which has {have}, cannot be synchronized from the log: {why}");
            StreamChunk::Broken(format!("the log does not contain the transactions that the learner is missing: {why}"))
        }
    };

    let _ = chunks.send(last);
    shared.cores[0].wake_up.wake();
}

/// The link is gone, so nobody needs the rest.
struct Unwanted;

struct ChunkWriter<'a> {
    chunk: Vec<u8>,
    shared: &'a ServerState,
    chunks: &'a Sender<StreamChunk>,
    yielder: Yielder,
}

impl ChunkWriter<'_> {
    fn packet(&mut self, packet: Packet<'_>) -> Result<(), Unwanted> {
        packet.encode(&mut self.chunk);
        self.yielder.yield_if_due();
        if self.chunk.len() < CHUNK_BYTES { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> Result<(), Unwanted> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::take(&mut self.chunk);
        self.chunks.send(StreamChunk::Bytes(chunk.into())).map_err(|_| Unwanted)?;
        self.shared.cores[0].wake_up.wake();
        Ok(())
    }
}
