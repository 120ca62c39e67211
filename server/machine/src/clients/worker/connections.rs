//! The table of a worker's connections, and the accounting that must change together with their queues.
//!
//! Every part of the worker answers, defers or disconnects through [`Connections`]. If a closed connection has very
//! many watches, a tombstone keeps its slot while they are removed in steps, one in each turn of the core.
//!
//! **Invariants**:
//! - A slot is not reused while it has watches, and a [`ConnId`] never resolves to a later connection in its slot.
//! - A request is counted as unanswered exactly while it is in [`Conn::waiting`], whose length changes only here.
//! - No request passes a deferred request of its connection, and the end of a deferral schedules a retry.
//! - A connection that was answered or hung up on is listed by the next [`Connections::take_dirty`].
//!
//! **Not here**: when a request is executed ([`super::dispatch`]), when a socket is closed (`corral_server::process`),
//! the end of its session ([`crate::replica`]).

use super::accounts::{Charges, LONG_READ_FACTOR, Need, SMALL};
use super::attribution::Attribution;
use super::conn::{Conn, PendingRequest, Phase, RequestKind};
use super::incoming::Incoming;
use super::queue::SpareBuffers;
use super::retry_queue::RetryQueue;
use super::stats::{WorkerCounters, WorkerStats};
use crate::budget::{Bounds, LargeRequests};
use crate::clients::watch::Watches;
use crate::memory::Account;
use crate::requests::identity::Identities;
use crate::requests::is_write;
use crate::requests::refusal::Refusal;
use crate::requests::session::ConnId;
use crate::stages::distribution::Distribution;
use crate::traffic::ranking::Measure;
use crate::traffic::sampler::Operation;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Jute, OpCode, ReplyHeader, SessionId, Xid, Zxid};
use slab::Slab;
use std::ops::{Index, IndexMut};
use std::sync::Arc;
use std::time::Duration;

/// The watches of a closed connection that are removed in one step. That takes about 0.1 ms.
pub(super) const CLOSE_STEP: usize = 1024;
/// Every idle connection may keep this many bytes, so that a ping allocates nothing.
const IDLE_BYTES: usize = 512;
/// A connection that becomes idle frees its buffers at once if the connections of its worker hold more than this.
const KEPT_BYTES_MAX: usize = 8 << 20;

pub(super) struct Connections {
    slots: Slab<Conn>,
    generations: u32,
    /// Slots of connections that are gone, and whose watches are still being removed.
    tombstones: Vec<u32>,
    unanswered: Unanswered,
    retries: RetryQueue,
    /// Connections that have output, must be closed, or may be read again.
    dirty: Vec<u32>,
    spare_buffers: SpareBuffers,
    /// What was last charged for them.
    spare_bytes: usize,
    pub(super) charges: Charges,
    counters: WorkerCounters,
    stats: WorkerStats,
    /// A longer reply counts as a large one.
    pub(super) large_reply_bytes: usize,
    pub(super) attribution: Attribution,
}

/// Opening, finding and closing connections.
impl Connections {
    pub(super) fn new(large_requests: LargeRequests, spare_bytes_max: usize) -> Connections {
        Connections {
            slots: Slab::new(),
            generations: 0,
            tombstones: Vec::new(),
            unanswered: Unanswered { count: 0, large: large_requests },
            retries: RetryQueue::default(),
            dirty: Vec::new(),
            spare_buffers: SpareBuffers::new(spare_bytes_max),
            spare_bytes: 0,
            charges: Charges::new(Arc::default(), 1),
            counters: WorkerCounters::default(),
            stats: WorkerStats::default(),
            large_reply_bytes: usize::MAX,
            attribution: Attribution::default(),
        }
    }

    pub(super) fn insert(&mut self, who: Identities, bounds: &Bounds) -> u32 {
        let conn = Conn::new(self.next_generation(), who, bounds);
        self.slots.insert(conn) as u32
    }

    fn next_generation(&mut self) -> u32 {
        self.generations = self.generations.wrapping_add(1);
        self.generations
    }

    /// The slot of a connection. `None` if the connection is gone.
    #[inline]
    pub(super) fn slot(&self, id: ConnId) -> Option<u32> {
        let conn = self.slots.get(id.slot as usize)?;
        (conn.generation == id.generation).then_some(id.slot)
    }

    pub(super) fn contains(&self, slot: u32) -> bool {
        self.slots.contains(slot as usize)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Conn)> {
        self.slots.iter().map(|(slot, conn)| (slot as u32, conn))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut Conn)> {
        self.slots.iter_mut().map(|(slot, conn)| (slot as u32, conn))
    }

    /// Sends no more on this connection and closes it when all output is sent.
    pub(super) fn hang_up(&mut self, slot: u32) {
        self.slots[slot as usize].phase = Phase::Closing;
        self.dirty.push(slot);
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut Conn> {
        self.slots.get_mut(slot as usize)
    }

    pub(super) fn hang_up_if(&mut self, predicate: impl Fn(&Conn) -> bool) {
        for (slot, conn) in &mut self.slots {
            if predicate(conn) {
                conn.phase = Phase::Closing;
                self.dirty.push(slot as u32);
            }
        }
    }

    /// Removes a connection that is gone, and the first [`CLOSE_STEP`] of its watches.
    pub(super) fn remove(&mut self, slot: u32, watches: &mut Watches, bounds: &Bounds) -> Conn {
        self.release_memory(slot);
        watches.write_off(slot);
        let are_watches_removed = watches.close(slot, CLOSE_STEP);
        let conn = if are_watches_removed {
            self.slots.remove(slot as usize)
        } else {
            self.tombstones.push(slot);
            // No reply that is under way belongs to this generation.
            let mut tombstone = Conn::new(self.next_generation(), Identities::NOBODY, bounds);
            tombstone.phase = Phase::Closing;
            std::mem::replace(&mut self.slots[slot as usize], tombstone)
        };

        self.unanswered.remove_all(&conn);
        self.stats.close(&conn);
        conn
    }

    pub(super) fn has_tombstones(&self) -> bool {
        !self.tombstones.is_empty()
    }

    /// Removes some watches of closed connections: a step for each connection.
    pub(super) fn continue_closing(&mut self, watches: &mut Watches) {
        self.tombstones.retain(|slot| {
            let is_done = watches.close(*slot, CLOSE_STEP);
            if is_done {
                self.slots.remove(*slot as usize);
            }
            !is_done
        });
    }
}

/// Unanswered requests.
impl Connections {
    /// Closes the connection and returns false if there is no capacity for a request of this length.
    #[inline]
    pub(super) fn admit(&mut self, slot: u32, len: usize) -> bool {
        let has_capacity = self.unanswered.large.has_capacity(len);
        if !has_capacity {
            self.counters.large_requests_rejected += 1;
            self.hang_up(slot);
        }
        has_capacity
    }

    /// Reserves memory for a frame of which only a part has arrived, if it is admitted.
    pub(super) fn begin_frame(&mut self, slot: u32, len: usize) {
        if self.slots[slot as usize].receiving == 0 && self.admit(slot, len) {
            self.slots[slot as usize].receiving = len;
            self.unanswered.large.charge(len);
            // By default, only a multiRead can be this large.
            self.reserve(slot, Need::Request(if len > 2 << 20 { LONG_READ_FACTOR * len } else { len }));
        }
    }

    /// Releases the reservation for a frame that is complete.
    #[inline]
    pub(super) fn end_frame(&mut self, slot: u32) {
        let reserved = std::mem::take(&mut self[slot].receiving);
        if reserved > 0 {
            self.unanswered.large.uncharge(reserved);
            self[slot].usage.request = 0;
        }
    }

    pub(super) fn enqueue(&mut self, slot: u32, kind: RequestKind, request: Incoming<'_>, since: Duration) {
        let Incoming { xid, op, frame } = request;
        let conn = &mut self.slots[slot as usize];
        conn.budget.charge(frame.len());
        conn.frames.put_frame(|out| out.extend_from_slice(frame));
        conn.waiting.push_back(PendingRequest::Queued { xid, op, since, bytes: frame.len(), kind });
        self.unanswered.add(frame.len());
    }

    #[inline]
    pub(super) fn insert_request(&mut self, slot: u32, index: usize, request: PendingRequest) {
        let bytes = request.bytes();
        self[slot].waiting.insert(index, request);
        self.unanswered.add(bytes);
    }

    #[inline]
    pub(super) fn pop_request(&mut self, slot: u32) -> Option<PendingRequest> {
        let request = self[slot].waiting.pop_front()?;
        self.unanswered.remove(request.bytes());
        Some(request)
    }

    /// Makes the other requests of a connection wait for the current one, until [`Connections::end_deferral`].
    pub(super) fn defer(&mut self, slot: u32, request: Incoming<'_>, since: Duration) {
        let bytes = request.frame.len();
        self.slots[slot as usize].waiting.push_front(PendingRequest::Deferred { xid: request.xid, since, bytes });
        self.unanswered.add(bytes);
    }

    /// Returns the xid of the deferred request, and when it was read, so that the caller answers it. `None`
    /// if the connection is closing, and so has got its last message.
    pub(super) fn end_deferral(&mut self, slot: u32) -> Option<(Xid, Duration)> {
        let conn = &mut self.slots[slot as usize];
        let Some(PendingRequest::Deferred { xid, since, bytes }) = conn.waiting.pop_front() else {
            unreachable!("nothing passes a request that is set aside");
        };
        self.unanswered.remove(bytes);

        if !matches!(conn.phase, Phase::Open(_)) {
            return None;
        }
        self.retries.push_ready(slot);
        Some((xid, since))
    }

    pub(super) fn outstanding(&self) -> usize {
        self.unanswered.count
    }

    pub(super) fn retries(&self) -> &RetryQueue {
        &self.retries
    }

    pub(super) fn retries_mut(&mut self) -> &mut RetryQueue {
        &mut self.retries
    }
}

/// Output and its buffers.
impl Connections {
    /// Queues the reply to a request that was read at `since`.
    pub(super) fn answer(
        &mut self,
        now: Duration,
        since: Duration,
        slot: u32,
        op: OpCode,
        header: ReplyHeader,
        body: &Response<'_>,
    ) {
        self.put_reply(now, slot, op, &[], header, body);
        self.count_answer(now, since, slot, op, header.xid, header.zxid);
    }

    /// The same for a request that has failed on this path.
    pub(super) fn fail(
        &mut self,
        now: Duration,
        since: Duration,
        slot: u32,
        op: OpCode,
        path: &[u8],
        header: ReplyHeader,
    ) {
        self.put_reply(now, slot, op, path, header, &Response::Empty);
        self.count_answer(now, since, slot, op, header.xid, header.zxid);
    }

    #[inline]
    fn put_reply(
        &mut self,
        now: Duration,
        slot: u32,
        op: OpCode,
        path: &[u8],
        header: ReplyHeader,
        body: &Response<'_>,
    ) {
        let conn = &mut self.slots[slot as usize];
        conn.out.put_frame(|out| {
            ReplyHeader { zxid: conn.withheld.shown(header.zxid), ..header }.encode(out);
            body.encode(out);
        });

        if header.error != 0
            && let Some(error) = ErrorCode::from_code(header.error)
        {
            self.attribute_error(now, slot, op, path, error);
        }
    }

    /// Accounts for a reply that the caller has appended to the output. The caller also records its errors.
    #[inline]
    pub(super) fn count_answer(&mut self, now: Duration, since: Duration, slot: u32, op: OpCode, xid: Xid, zxid: Zxid) {
        let conn = &mut self.slots[slot as usize];
        assert!(zxid.0 <= 0 || zxid >= conn.counters.last_zxid, "the zxids that a client sees never go back");

        let us = now.saturating_sub(since).as_micros() as u64;
        conn.counters.answered(now, us, op, xid, zxid);
        conn.has_new_reply = true;
        self.counters.sent += 1;
        if !conn.dirty {
            conn.dirty = true;
            self.dirty.push(slot);
        }
        self.stats.record_latency(is_write(op), us);

        if std::mem::take(&mut conn.usage.reply) > 0 || conn.has_outgrown_charge() {
            self.charge_spare_buffers();
            self.recharge(slot);
        }
    }

    #[inline]
    pub(super) fn with_charges(&mut self, slot: u32) -> (&mut Conn, &mut Charges) {
        (&mut self.slots[slot as usize], &mut self.charges)
    }

    #[inline]
    fn charge_spare_buffers(&mut self) {
        let bytes = self.spare_buffers.bytes();
        self.charges.replace(Account::Buffers, std::mem::replace(&mut self.spare_bytes, bytes), bytes);
    }

    /// A connection, and the buffers that its output can borrow for a large reply.
    #[inline]
    pub(super) fn with_spare_buffers(&mut self, slot: u32) -> (&mut Conn, &mut SpareBuffers) {
        (&mut self.slots[slot as usize], &mut self.spare_buffers)
    }

    /// The same with the attribution of its load.
    #[inline]
    pub(super) fn with_attribution(&mut self, slot: u32) -> (&mut Conn, &mut SpareBuffers, &mut Attribution) {
        (&mut self.slots[slot as usize], &mut self.spare_buffers, &mut self.attribution)
    }

    /// Records that a connection has output, or may be read again.
    #[inline]
    pub(super) fn mark_dirty(&mut self, slot: u32) {
        self.dirty.push(slot);
    }

    pub(super) fn dirty_count(&self) -> usize {
        self.dirty.len()
    }

    pub(super) fn take_dirty(&mut self, into: &mut Vec<u32>) {
        into.append(&mut self.dirty);
    }

    /// A connection whose output is about to be sent. `None` if it is gone.
    #[inline]
    pub(super) fn take_for_output(&mut self, slot: u32) -> Option<&mut Conn> {
        let conn = self.slots.get_mut(slot as usize)?;
        conn.dirty = false;
        Some(conn)
    }

    /// Releases the memory of the output that the socket has taken. `deferred_events` is the size of the events that
    /// wait outside of the output.
    #[inline]
    pub(super) fn on_sent(&mut self, slot: u32, deferred_events: usize) {
        let conn = &mut self.slots[slot as usize];
        if self.charges.is_plentiful() {
            self.spare_buffers.take_from(&mut conn.out);
            let has_many = self.charges.account(Account::Buffers).own > self.spare_bytes + KEPT_BYTES_MAX;
            if has_many && conn.is_idle() && conn.buffer_bytes() > SMALL {
                conn.shrink();
            }
        } else if conn.out.rest().len() < SMALL && conn.buffer_bytes() > SMALL + 4 * conn.request_bytes() {
            conn.shrink();
        }
        self.charge_spare_buffers();
        self.recharge(slot);

        let conn = &mut self.slots[slot as usize];
        // No more bytes of events can be unread than bytes in all.
        let unread = conn.out.rest().len() + deferred_events;
        let read = conn.events.charged().saturating_sub(unread);
        conn.events.uncharge(read);

        if conn.waits_to_be_read && !conn.has_unread_replies() {
            conn.waits_to_be_read = false;
            self.retries.push_ready(slot);
        }
    }

    pub(super) fn free_spare_buffers(&mut self) {
        self.spare_buffers.free();
        self.charge_spare_buffers();

        let idle = self.iter().filter(|(_, conn)| conn.is_idle() && conn.buffer_bytes() > IDLE_BYTES);
        for slot in Vec::from_iter(idle.map(|(slot, _)| slot)) {
            self[slot].shrink();
            self.recharge(slot);
        }
    }
}

/// Metrics.
impl Connections {
    #[inline]
    pub(super) fn attribute_read(&mut self, now: Duration, slot: u32, op: OpCode, path: &[u8], result_bytes: usize) {
        self.attribution.read(now, &mut self.slots[slot as usize].requester(), op, path, result_bytes);
    }

    pub(super) fn attribute_error(&mut self, now: Duration, slot: u32, op: OpCode, path: &[u8], error: ErrorCode) {
        self.attribution.fail(now, &mut self.slots[slot as usize].requester(), op, path, error);
    }

    /// Records other load that a connection causes.
    pub(super) fn attribute(&mut self, now: Duration, slot: u32, measure: Measure, what: Operation<'_>, weight: usize) {
        self.attribution.record(now, &mut self.slots[slot as usize].requester(), measure, what, weight);
    }

    /// Counts and logs a refusal of this connection's client.
    pub(super) fn record_refusal(&mut self, slot: u32, refusal: Refusal) {
        let conn = &self.slots[slot as usize];
        let session = conn.session.map_or(SessionId::NONE, |(session, _)| session);
        self.counters.refusals.record(refusal, session, &conn.identities);
    }

    #[inline]
    pub(super) fn measure_reply(&mut self, bytes: usize) {
        self.counters.largest_reply = self.counters.largest_reply.max(bytes as u64);
        self.counters.large_replies += u64::from(bytes > self.large_reply_bytes);
    }

    pub(super) fn stats(&self) -> &WorkerStats {
        &self.stats
    }

    pub(super) fn stats_mut(&mut self) -> &mut WorkerStats {
        &mut self.stats
    }

    /// The counters, with the latencies from the statistics.
    pub(super) fn counters(&self) -> WorkerCounters {
        WorkerCounters { reads: self.stats.reads.all(), writes: self.stats.writes.all(), ..self.counters }
    }

    pub(super) fn counters_mut(&mut self) -> &mut WorkerCounters {
        &mut self.counters
    }

    pub(super) fn reset_counters(&mut self) {
        self.counters.received = 0;
        self.counters.sent = 0;
        self.counters.largest_reply = 0;
        self.stats.reads = Distribution::default();
        self.stats.writes = Distribution::default();
    }
}

impl Index<u32> for Connections {
    type Output = Conn;

    #[inline]
    fn index(&self, slot: u32) -> &Conn {
        &self.slots[slot as usize]
    }
}

impl IndexMut<u32> for Connections {
    #[inline]
    fn index_mut(&mut self, slot: u32) -> &mut Conn {
        &mut self.slots[slot as usize]
    }
}

#[derive(Debug)]
struct Unanswered {
    count: usize,
    large: LargeRequests,
}

impl Unanswered {
    #[inline]
    fn add(&mut self, bytes: usize) {
        self.count += 1;
        self.large.charge(bytes);
    }

    fn remove(&mut self, bytes: usize) {
        self.count -= 1;
        self.large.uncharge(bytes);
    }

    /// The connection is gone, and with it all its requests.
    fn remove_all(&mut self, conn: &Conn) {
        self.large.uncharge(conn.receiving);
        for request in &conn.waiting {
            self.remove(request.bytes());
        }
    }
}
