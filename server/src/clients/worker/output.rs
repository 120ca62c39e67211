//! The output of connections: replies go in, and the caller learns which sockets have something to send.
//!
//! **Invariant**: a connection with new output is named by the next [`Worker::take_dirty`].
//!
//! **Not here**: what the replies say ([`super::reads`], [`super::deliver`]).

use super::Worker;
use super::conn::{Phase, UnsentReplies};
use super::queue::ByteQueue;
use crate::requests::is_write;
use corral_proto::response::Response;
use corral_proto::{Jute, OpCode, ReplyHeader, Xid, Zxid};
use std::time::Duration;

impl Worker {
    pub(super) fn answer(
        &mut self,
        now: Duration,
        since: Duration,
        slot: u32,
        op: OpCode,
        header: ReplyHeader,
        body: &Response<'_>,
    ) {
        let out = &mut self.conns[slot as usize].out;
        out.put_frame(|out| {
            header.encode(out);
            body.encode(out);
        });
        self.count_answer(now, since, slot, op, header.xid, header.zxid);
    }

    pub(super) fn count_answer(&mut self, now: Duration, since: Duration, slot: u32, op: OpCode, xid: Xid, zxid: Zxid) {
        let conn = &mut self.conns[slot as usize];
        assert!(zxid.0 <= 0 || zxid >= conn.counters.last_zxid, "the zxids that a client sees never go back");

        let us = now.saturating_sub(since).as_micros() as u64;
        conn.counters.answered(now, us, op, xid, zxid);
        self.counters.sent += 1;
        if !conn.dirty {
            conn.dirty = true;
            self.dirty.push(slot);
        }
        self.stats.record_latency(is_write(op), us);
    }

    /// Upper bound for the number of connections that [`Worker::take_dirty`] returns.
    pub fn dirty(&self) -> usize {
        self.dirty.len()
    }

    /// Adds to `into` the connections that have output, must be closed, or may be read again since the last
    /// call. A connection may be listed twice or may be gone.
    pub fn take_dirty(&mut self, into: &mut Vec<u32>) {
        into.append(&mut self.dirty);
    }

    /// The output of a connection, and whether to close the connection after it. `None` if the connection is
    /// gone.
    pub fn output(&mut self, slot: u32) -> Option<(&mut ByteQueue, bool)> {
        let conn = self.conns.get_mut(slot as usize)?;
        conn.dirty = false;
        let closing = matches!(conn.phase, Phase::Closing);
        Some((&mut conn.out, closing))
    }

    /// Called after the socket has taken output. Requests that waited for that continue with the next
    /// [`Worker::retry`].
    pub fn sent(&mut self, slot: u32) {
        let conn = &mut self.conns[slot as usize];
        self.spare_buffers.take_from(&mut conn.out);
        if !conn.has_unread_replies() && self.long_lists.release(slot) {
            conn.out.shrink();
        }
        if let Some(bytes) = conn.idle_bytes()
            && !self.spare_buffers.may_keep(&mut conn.kept, bytes)
        {
            conn.shrink();
        }

        // No more bytes of events can be unread than bytes in all.
        let deferred_events = self.long_lists.events_of(slot).map_or(0, |events| events.rest().len());
        let unread = conn.out.rest().len() + deferred_events;
        let read = conn.events.held().saturating_sub(unread);
        conn.events.release(read);

        if conn.waits_to_be_read && !conn.has_unread_replies() {
            conn.waits_to_be_read = false;
            self.retries.push_ready(slot);
        }
    }

    /// The replies to writes in [`Worker::output`] since the last call.
    pub fn take_unsent(&mut self, slot: u32) -> Option<UnsentReplies> {
        self.conns[slot as usize].unsent.take()
    }

    /// Frees the buffers that no connection uses. Call it now and then.
    pub fn free_spare_buffers(&mut self) {
        self.spare_buffers.free();
        for (_, conn) in &mut self.conns {
            let kept = std::mem::take(&mut conn.kept);
            if kept > 0 && conn.idle_bytes().is_some() {
                conn.shrink();
            }
        }
    }
}
