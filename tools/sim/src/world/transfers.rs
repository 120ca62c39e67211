//! The threads that send a snapshot or a range of the log to a learner, chunk by chunk.
//!
//! Usually a chunk wakes `core-0`. But waking a core that is still awake does nothing, so some chunks are queued at the
//! very end of a turn, where only `has_work` can notice them.
//!
//! **Not here**: the send queue that takes the chunks (`corral_server::machine`).

use super::super::coverage::Probe;
use super::super::member::{ProcessState, Transfer, TransferSource};
use super::*;
use bytes::Bytes;
use corral_proto::Jute;
use corral_server::machine::StreamChunk;
use corral_server::transfer::{SnapshotEncoder, TransferError, read_log_range};
use crossbeam::channel::TrySendError;
use std::convert::Infallible;

/// The size in bytes of a chunk of a history on its way to a learner, without the padding of a value.
const CHUNK_BYTES: usize = 4 << 10;

impl World {
    /// Runs the next step of a transfer, and wakes `core-0` if that has queued a chunk.
    pub(super) fn transfer(&mut self, id: LifeId, number: u64) {
        let mut life = self.members[id.member].life.take().expect("it lives");
        let is_queued = self.queue_chunks(&mut life.process, number);
        if life.process.transfers.contains_key(&number) {
            let at = self.within(1_000 * self.plan.settings.weight);
            self.at(at, Event::Transfer(id, number));
        }
        self.members[id.member].life = Some(life);

        if is_queued {
            self.prompt(id);
        }
    }

    /// Sometimes runs a step of a transfer after a turn of `core-0`, without a wake-up. Returns true if that has queued
    /// a chunk which the link could send at once.
    pub(super) fn queue_late_chunk(&mut self, process: &mut ProcessState) -> bool {
        let Some((&number, transfer)) = process.transfers.first_key_value() else { return false };
        if !self.random.random_ratio(1, 4 * self.plan.settings.weight as u32) {
            return false;
        }

        let is_awaited =
            transfer.chunks.is_empty() && !self.network.wires.borrow().is_blocked(process.id, transfer.learner);
        let is_queued = self.queue_chunks(process, number);
        Probe::PieceQueuedBeforeSleep.hit_if(is_queued && is_awaited)
    }

    /// Queues as many chunks of a transfer as its channel takes. Returns true if there were any.
    fn queue_chunks(&mut self, process: &mut ProcessState, number: u64) -> bool {
        let Some(mut transfer) = process.transfers.remove(&number) else { return false };
        if transfer.wanted.strong_count() == 0 {
            return false;
        }
        if transfer.ready.is_empty() {
            self.make_chunks(process, &mut transfer);
        }

        let mut is_queued = false;
        while let Some(chunk) = transfer.ready.pop_front() {
            match transfer.chunks.try_send(chunk) {
                Ok(()) => is_queued = true,
                Err(TrySendError::Full(chunk)) => {
                    transfer.ready.push_front(chunk);
                    break;
                }
                Err(TrySendError::Disconnected(_)) => return false,
            }
        }

        let is_finished = matches!(transfer.what, TransferSource::Done) && transfer.ready.is_empty();
        if !is_finished {
            process.transfers.insert(number, transfer);
        }
        is_queued
    }

    fn make_chunks(&mut self, process: &ProcessState, transfer: &mut Transfer) {
        let id = process.id;
        let chunk_bytes = CHUNK_BYTES + self.plan.settings.value_max;
        let ready = &mut transfer.ready;

        match &mut transfer.what {
            TransferSource::Tree { zxid, names_fuzzy_end, encoder } => {
                let tree = &*process.exchange.tree.read();
                if tree.last_applied() < *zxid {
                    return;
                }

                let mut bytes = Vec::new();
                let encoder = encoder.get_or_insert_with(|| {
                    SnapshotEncoder::new(tree, *zxid, &mut bytes).with_fuzzy_end(*names_fuzzy_end)
                });
                let has_more = encoder.step(tree, 8, chunk_bytes, &mut bytes);
                ready.push_back(StreamChunk::Bytes(bytes.into()));
                if !has_more {
                    ready.push_back(StreamChunk::End);
                    transfer.what = TransferSource::Done;
                }
            }
            TransferSource::Log { range, checks_trunc } => {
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
                    Err(TransferError::Lacking(why)) => {
                        self.trace(Some(id.member), || format!("cannot send its log: {why}"));
                        ready.push_back(StreamChunk::Broken(why));
                    }
                    Err(TransferError::Unsent(never)) => match never {},
                }
                transfer.what = TransferSource::Done;
            }
            TransferSource::Done => {}
        }
    }
}
