//! The threads that send a snapshot or a range of the log to a learner, chunk by chunk.
//!
//! Usually a chunk wakes `core-0`. But waking a core that is still awake does nothing, so some chunks are queued at the
//! very end of a turn, where only `has_work` can notice them.
//!
//! **Not here**: the send queue that takes the chunks (`corral_machine::event_loop`).

use super::super::coverage::Probe;
use super::super::member::{ProcessState, Stream, StreamSource};
use super::*;
use bytes::Bytes;
use corral_engine::snapshot::format::Header;
use corral_machine::event_loop::StreamChunk;
use corral_machine::streaming::{StreamError, read_log_range};
use corral_machine::tree_transfer::TreeSender;
use corral_proto::Jute;
use crossbeam::channel::TrySendError;
use std::convert::Infallible;

/// The size in bytes of a chunk of a history on its way to a learner, without the padding of a value.
const CHUNK_BYTES: usize = 4 << 10;
/// Every step of a walk fills a block of this size.
const BLOCK_BYTES: usize = 256;

impl World {
    /// Runs the next step of a stream, and wakes `core-0` if that has queued a chunk.
    pub(super) fn stream(&mut self, id: LifeId, number: u64) {
        let mut life = self.members[id.member].life.take().expect("it lives");
        let is_queued = self.queue_chunks(&mut life.process, number);
        if life.process.streams.contains_key(&number) {
            let at = self.within(1_000 * self.plan.settings.weight);
            self.at(at, Event::Stream(id, number));
        }
        self.members[id.member].life = Some(life);

        if is_queued {
            self.prompt(id);
        }
    }

    /// Sometimes runs a step of a stream after a turn of `core-0`, without a wake-up. Returns true if that has queued
    /// a chunk which the link could send at once.
    pub(super) fn queue_late_chunk(&mut self, process: &mut ProcessState) -> bool {
        let Some((&number, stream)) = process.streams.first_key_value() else { return false };
        if !self.random.random_ratio(1, 4 * self.plan.settings.weight as u32) {
            return false;
        }

        let is_awaited =
            stream.chunks.is_empty() && !self.network.wires.borrow().is_blocked(process.id, stream.learner);
        let is_queued = self.queue_chunks(process, number);
        Probe::PieceQueuedBeforeSleep.hit_if(is_queued && is_awaited)
    }

    /// Queues as many chunks of a stream as its channel takes. Returns true if there were any.
    fn queue_chunks(&mut self, process: &mut ProcessState, number: u64) -> bool {
        let Some(mut stream) = process.streams.remove(&number) else { return false };
        if stream.wanted.strong_count() == 0 {
            return false;
        }
        if stream.ready.is_empty() {
            self.make_chunks(process, &mut stream);
        }

        let mut is_queued = false;
        while let Some(chunk) = stream.ready.pop_front() {
            match stream.chunks.try_send(chunk) {
                Ok(()) => is_queued = true,
                Err(TrySendError::Full(chunk)) => {
                    stream.ready.push_front(chunk);
                    break;
                }
                Err(TrySendError::Disconnected(_)) => return false,
            }
        }

        let is_finished = matches!(stream.what, StreamSource::Done) && stream.ready.is_empty();
        if !is_finished {
            process.streams.insert(number, stream);
        }
        is_queued
    }

    fn make_chunks(&mut self, process: &ProcessState, stream: &mut Stream) {
        let id = process.id;
        let chunk_bytes = CHUNK_BYTES + self.plan.settings.value_max;
        let wall_ms = self.now.as_millis() as i64;
        let ready = &mut stream.ready;

        match &mut stream.what {
            StreamSource::Tree { zxid, format, sender } => {
                let tree = &*process.exchange.tree.read();
                if tree.last_applied() < *zxid {
                    return;
                }

                let mut bytes = Vec::new();
                let header = Header { start: *zxid, wall_ms, compression: process.snapshots.compression };
                let sender =
                    sender.get_or_insert_with(|| TreeSender::new(*format, tree, header, BLOCK_BYTES, &mut bytes));
                let has_more = sender.step(tree, 8, chunk_bytes, &mut bytes).expect("no node is too large");
                if !bytes.is_empty() {
                    ready.push_back(StreamChunk::Bytes(bytes.into()));
                }
                if !has_more {
                    ready.push_back(StreamChunk::End);
                    stream.what = StreamSource::Done;
                }
            }
            StreamSource::Log { range, checks_trunc } => {
                let log_range = *range;
                let mut bytes = Vec::new();
                let read =
                    read_log_range(&process.log_dir, log_range, *checks_trunc, |packet| -> Result<(), Infallible> {
                        packet.encode(&mut bytes);
                        Ok(())
                    });

                let bytes = Bytes::from(bytes);
                for start in (0..bytes.len()).step_by(chunk_bytes) {
                    let end = bytes.len().min(start + chunk_bytes);
                    ready.push_back(StreamChunk::Bytes(bytes.slice(start..end)));
                }

                match read {
                    Ok(_) => {
                        ready.push_back(StreamChunk::End);
                        self.counts.log_ranges += 1;
                        self.trace(Some(id.member), || {
                            let how = if log_range.continues { "goes on with" } else { "sends" };
                            format!("{how} its log from {} to {}", log_range.have, log_range.upto)
                        });
                    }
                    Err(StreamError::Lacking(why)) => {
                        self.trace(Some(id.member), || format!("cannot send its log: {why}"));
                        ready.push_back(StreamChunk::Broken(why));
                    }
                    Err(StreamError::Unsent(never)) => match never {},
                }
                stream.what = StreamSource::Done;
            }
            StreamSource::Done => {}
        }
    }
}
