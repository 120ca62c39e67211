//! The clients of one core, as a state machine over frames. It does the handshakes, answers reads from the
//! tree, keeps each client's replies in request order, and sends watch events.
//!
//! Reads are answered here, from the shared tree. Writes go to the replica through a [`Port`], and their
//! replies come back in a [`Delivery`](crate::clients::delivery::Delivery). A request that must not overtake an
//! earlier one of its connection is held until that one is answered. But a small read between two writes goes to
//! the replica with the second write, and is answered right before that write is applied. So a pipeline of reads
//! and writes needs no more disk writes than one of writes alone.
//!
//! Two kinds of requests are rejected before they are ordered: large requests when their memory budget is exhausted,
//! and writes that fail the early ACL check. The reply to such a write is still sent in request order.
//!
//! **Invariants** (R1–R3 of the design):
//! - Replies leave in request order.
//! - A read sees every earlier write of its connection and no later one.
//! - Before the reply to a read, the client gets all events up to the state that the read saw. For this, the
//!   caller passes in all queued deliveries *after* it has locked the tree and *before* it passes in frames.
//! - The memory for one connection is bounded ([`HELD_MAX`], [`Bounds`]). At the bound its socket is not
//!   read, and received requests wait. A client that does not read its events is disconnected. Its session
//!   lives on, and after a reconnect the client learns what it has missed. (Apache's servers keep all
//!   events.)
//!
//! **Not here**: sockets and frame limits ([`crate::process`]), how writes are carried out
//! ([`crate::replica`]), four-letter words.

mod activity;
mod closing;
mod conn;
mod deliver;
mod ephemerals;
mod extended_writes;
mod handshake;
mod in_flight;
mod incoming;
mod keeper;
mod large_reads;
mod login;
mod long_lists;
mod long_reads;
mod long_work;
mod multi_read;
mod output;
mod piggyback;
mod queue;
mod reads;
mod retry_queue;
mod slices;
mod stats;
mod timeouts;

pub use conn::{ConnCounters, Latencies, UnsentReplies};
pub use keeper::is_multi_read;
pub use large_reads::ReadBudgets;
pub use login::{LoginOptions, LoginStep, LoginStepDone};
pub use piggyback::answer_piggybacked;
pub use queue::ByteQueue;
pub use reads::View;
pub use slices::SliceLimits;
pub use stats::{WorkerCounters, WorkerStats};

use crate::budget::{Bounds, BudgetState, LargeRequests};
use crate::clients::watch::Watches;
use crate::clients::watch_filter::FilterEntries;
use crate::mutation::{self, Mutation};
use crate::options::AccessOptions;
use crate::requests::audit::{AuditedRequest, is_audited};
use crate::requests::early_check::early_refusal;
use crate::requests::identity::Identities;
use crate::requests::session::ConnId;
use crate::requests::{WriteRequest, goes_to_replica};
use activity::SessionActivity;
use conn::{Conn, PendingRequest, Phase, RequestKind, Unanswered};
use corral_engine::Tree;
use corral_proto::keeper::Features;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, JuteError, OpCode, ReplyHeader, Request, SessionId, Xid, Zxid};
use extended_writes::{ExtendedWrite, is_extended_write};
use in_flight::InFlight;
use incoming::Incoming;
use large_reads::LargeReads;
use login::Logins;
use long_lists::LongLists;
use long_reads::LongReads;
use queue::SpareBuffers;
use retry_queue::RetryQueue;
use slab::Slab;
use slices::{LOOKUP_COST, ReadSlice};
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::time::Duration;

/// Upper bound for the unanswered requests of one connection.
pub const HELD_MAX: usize = 2000;

/// Options of a worker.
#[derive(Clone, Debug)]
pub struct WorkerOptions {
    /// The index of the worker's core.
    pub core: u16,
    /// Seeds the hash of watched paths ([`Watches::new`]).
    pub seed: u64,
    /// The shortest and the longest session timeout in ms.
    pub timeouts_ms: (i32, i32),
    /// Upper bound for the requests at the replica, over all connections (`globalOutstandingLimit`). At the
    /// bound, only connections without unanswered requests are read.
    pub outstanding_max: usize,
    /// Requests that have waited longer than this are refused (`throttled_op_wait_time`). `None`: never.
    pub throttled_after: Option<Duration>,
    /// Upper bounds for the memory that clients can make this worker hold.
    pub bounds: Bounds,
    /// The limit on large requests of all workers (`largeRequestMaxBytes`).
    pub large_requests: LargeRequests,
    /// The rules for authentication and access.
    pub access: AccessOptions,
    /// How clients log in with SASL. `None`: they cannot.
    pub login: Option<LoginOptions>,
}

/// The way to the replica: a direct call on its own core, a queue from the others.
pub trait Port {
    /// Returns true if there is capacity for another request. If not, the worker offers the request again later.
    fn has_capacity(&self) -> bool;
    /// Returns true if there is capacity to resume a session. That writes nothing, so it need not wait behind writes.
    fn has_capacity_to_renew(&self) -> bool {
        self.has_capacity()
    }
    /// Returns true if the worker should stop reading for now, because it delays writes.
    fn should_yield(&self) -> bool {
        false
    }
    /// Sends a write to the replica. The caller has checked for capacity.
    fn write(&mut self, tree: &Tree, request: &WriteRequest<'_>);
    /// Asks to be told when the transaction that a new client has `seen` is applied. Returns false if this member has
    /// not even logged it, or if the queue to the replica is full.
    fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) -> bool;
    /// Asks for a new session. The caller has checked for capacity.
    fn open_session(&mut self, tree: &Tree, conn: ConnId, timeout_ms: i32);
    /// Asks to continue an existing session. The caller has checked for capacity.
    fn renew_session(&mut self, conn: ConnId, id: SessionId, password: &[u8], timeout_ms: i32);
}

/// A request that is about to be sent to the replica.
struct Outgoing<'a> {
    /// Its index in [`Conn::waiting`].
    index: usize,
    kind: RequestKind,
    /// When it was read.
    since: Duration,
    /// The request itself, or `None` if it is held at `index`.
    request: Option<Incoming<'a>>,
}

/// The clients of one core.
pub struct Worker {
    options: WorkerOptions,
    conns: Slab<Conn>,
    generations: u32,
    watches: Watches,
    long_lists: LongLists,
    long_reads: LongReads,
    large_reads: LargeReads,
    slice: ReadSlice,
    /// Slots of connections that are gone, and whose watches are still being removed.
    closed_with_watches: Vec<u32>,
    unanswered: Unanswered,
    in_flight: InFlight,
    activity: SessionActivity,
    /// Connections that have output, must be closed, or may be read again.
    dirty: Vec<u32>,
    spare_buffers: SpareBuffers,
    retries: RetryQueue,
    counters: WorkerCounters,
    stats: WorkerStats,
    logins: Logins,
    /// This member has no quorum and serves only clients that accept a read-only server.
    read_only: bool,
    /// The extensions of ClickHouse Keeper that this member offers.
    features: Features,
    /// The server is shutting down, and no connection is read any more.
    is_shutting_down: bool,
}

impl Worker {
    /// A worker without connections.
    pub fn new(options: WorkerOptions) -> Worker {
        let watches = Watches::new(options.seed);
        let in_flight = InFlight::new(options.outstanding_max, options.bounds.writes);
        let spare_buffers = SpareBuffers::new(options.bounds.spare_buffers);
        let unanswered = Unanswered { count: 0, large: options.large_requests.clone() };

        Worker {
            options,
            conns: Slab::new(),
            generations: 0,
            watches,
            long_lists: LongLists::new(),
            long_reads: LongReads::default(),
            large_reads: LargeReads::default(),
            slice: ReadSlice::new(SliceLimits::PRODUCTION),
            closed_with_watches: Vec::new(),
            unanswered,
            in_flight,
            activity: SessionActivity::default(),
            dirty: Vec::new(),
            spare_buffers,
            retries: RetryQueue::default(),
            counters: WorkerCounters::default(),
            stats: WorkerStats::default(),
            logins: Logins::default(),
            read_only: false,
            features: Features::NONE,
            is_shutting_down: false,
        }
    }

    /// Replaces [`SliceLimits::PRODUCTION`].
    pub fn set_slice_limits(&mut self, limits: SliceLimits) {
        self.slice.set_limits(limits);
    }

    /// Adds a connection from this address.
    pub fn open(&mut self, remote: IpAddr) -> ConnId {
        self.open_as(Identities::from_address(remote))
    }

    /// Adds a connection whose client already has these identities.
    pub fn open_as(&mut self, who: Identities) -> ConnId {
        let conn = Conn::new(self.next_generation(), who, &self.options.bounds);
        let slot = self.conns.insert(conn) as u32;
        ConnId { core: self.options.core, slot, generation: self.generations }
    }

    fn next_generation(&mut self) -> u32 {
        self.generations = self.generations.wrapping_add(1);
        self.generations
    }

    /// Returns true if the socket should be read. It is not read while the session is being opened, nor while
    /// too many requests wait, nor during a shutdown.
    pub fn wants_more(&self, slot: u32) -> bool {
        let conn = &self.conns[slot as usize];
        let accepts_frames = matches!(conn.phase, Phase::New | Phase::Open(_));
        let is_full =
            conn.waiting.len() >= HELD_MAX || conn.held.is_full() || conn.has_unread_replies() || conn.waits_for_share;
        accepts_frames && !is_full && !self.is_backpressured(conn) && !self.is_shutting_down
    }

    /// Returns true if the connection must wait, because the replica has too many requests.
    fn is_backpressured(&self, conn: &Conn) -> bool {
        self.in_flight.is_full() && !conn.waiting.is_empty()
    }

    /// A part of a frame of this length has arrived. The connection is closed if it is a large request and there is no
    /// capacity for another one.
    pub fn receives(&mut self, slot: u32, len: usize) {
        if self.conns[slot as usize].receiving == 0 && self.admit(slot, len) {
            self.conns[slot as usize].receiving = len;
            self.unanswered.large.hold(len);
        }
    }

    /// Closes the connection and returns false if there is no capacity for a request of this length.
    fn admit(&mut self, slot: u32, len: usize) -> bool {
        let has_capacity = self.unanswered.large.has_capacity(len);
        if !has_capacity {
            self.counters.large_requests_rejected += 1;
            self.hang_up(slot);
        }
        has_capacity
    }

    /// Handles the next frame of a connection. Breaks if the worker wants no more frames of it for now, or if it
    /// yields. In the second case [`Worker::wants_more`] stays true, and the caller continues after it has released the
    /// tree's lock.
    pub fn frame(
        &mut self,
        tree: &Tree,
        port: &mut impl Port,
        now: Duration,
        slot: u32,
        frame: &[u8],
    ) -> ControlFlow<()> {
        let received = std::mem::take(&mut self.conns[slot as usize].receiving);
        if received > 0 {
            self.unanswered.large.release(received);
            self.large_reads.received(slot);
        }
        self.counters.received_bytes += 4 + frame.len() as u64;

        match self.conns[slot as usize].phase {
            Phase::New => {
                self.counters.handshakes += 1;
                self.handshake(tree, port, now, slot, frame);
            }
            Phase::Open(_) => self.on_request(tree, port, now, slot, frame),
            Phase::Queued | Phase::Opening { .. } | Phase::Closing => {}
        }

        if self.is_backpressured(&self.conns[slot as usize]) {
            self.stats.waits += 1;
        }
        if self.wants_more(slot) && !self.slice.should_yield(port) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    /// Executes a new request, sends it to the replica behind the earlier ones, or holds it.
    fn on_request(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32, frame: &[u8]) {
        if !self.admit(slot, frame.len()) {
            return;
        }

        let conn = &mut self.conns[slot as usize];
        conn.counters.received += 1;
        self.counters.received += 1;

        let request = match Incoming::read(frame) {
            Some(request) if request.keeper_op().is_some() && !keeper::is_offered(self.features, request) => {
                Incoming { op: None, ..request }
            }
            Some(request) => request,
            None if conn.waiting.is_empty() => return self.hang_up(slot),
            None => return self.hold(slot, RequestKind::Unreadable, Incoming::without_header(frame), now),
        };

        // As with Apache, `sasl` does not keep the session alive: if a client sends nothing else, its session expires.
        if request.op != Some(OpCode::Sasl) {
            self.activity.record(conn, now);
        }

        if conn.waiting.is_empty()
            || (mutation::is_on(Mutation::ReadsOvertakeWrites) && !classify(self.features, request).is_for_replica())
        {
            return self.execute(tree, port, now, now, slot, request);
        }

        let mut kind = classify(self.features, request);
        if kind == RequestKind::Write && self.early_refusal(tree, slot, request).is_some() {
            kind = RequestKind::Doubtful;
        }

        let conn = &self.conns[slot as usize];
        let index = conn.waiting.len();
        if conn.sent > 0 && conn.may_pass(tree, index, kind) && port.has_capacity() {
            self.send(tree, port, slot, Outgoing { index, kind, since: now, request: Some(request) });
        } else {
            self.hold(slot, kind, request, now);
        }
    }

    /// Handles a request that has no unanswered request before it.
    fn execute(
        &mut self,
        tree: &Tree,
        port: &mut impl Port,
        now: Duration,
        since: Duration,
        slot: u32,
        request: Incoming<'_>,
    ) {
        let Incoming { xid, op, .. } = request;
        let identities = &self.conns[slot as usize].identities;
        let is_auth_request = matches!(op, Some(OpCode::Auth | OpCode::Sasl));
        if !is_auth_request && !self.options.access.is_authenticated(identities) {
            tracing::warn!(
                "a client at {} is refused: it has not authenticated as this server requires",
                login::describe(identities)
            );
            let error = ErrorCode::SessionClosedRequireSaslAuth;
            return self.reject_unauthenticated(now, since, slot, op.unwrap_or(OpCode::Error), xid, error);
        }

        let is_exempt = is_auth_request || matches!(op, None | Some(OpCode::Ping | OpCode::CloseSession));
        let is_late = self.options.throttled_after.is_some_and(|limit| now.saturating_sub(since) > limit);
        if is_late && !is_exempt {
            self.counters.throttled += 1;
            return self.reject(now, since, slot, request, tree.last_applied(), ErrorCode::ThrottledOp);
        }

        if let Some(error) = self.early_refusal(tree, slot, request) {
            return self.reject(now, since, slot, request, Zxid::ZERO, error);
        }

        if let Some(kind) = kind_for_replica(self.features, request) {
            if port.has_capacity() {
                self.send(tree, port, slot, Outgoing { index: 0, kind, since, request: Some(request) });
            } else {
                self.hold(slot, kind, request, since);
                self.retries.push_stalled_write(slot);
            }
            return;
        }

        match op {
            // Apache closes the connection without a reply if it cannot read the body of `sasl` or `auth`.
            // For other operations it replies with an error.
            Some(OpCode::Sasl) => self.log_in(now, since, slot, request),
            Some(OpCode::Auth) => self.authenticate(now, since, slot, request),
            None | Some(OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession | OpCode::Error) => {
                let error = ErrorCode::Unimplemented.code();
                let header = ReplyHeader { xid, zxid: Zxid(-1), error };
                self.answer(now, since, slot, OpCode::Error, header, &Response::Empty);
                self.conns[slot as usize].phase = Phase::Closing;
            }
            Some(op) => self.read(tree, now, since, slot, op, request),
        }
    }

    /// The error with which this server refuses a write without asking the leader.
    fn early_refusal(&self, tree: &Tree, slot: u32, request: Incoming<'_>) -> Option<ErrorCode> {
        let access = &self.options.access;
        if !access.checks_early {
            return None;
        }
        early_refusal(access, &self.conns[slot as usize].identities, tree, request.op?, request.body())
    }

    /// Answers a request with an error instead of executing it, and records the failure in the audit log.
    fn reject(
        &mut self,
        now: Duration,
        since: Duration,
        slot: u32,
        request: Incoming<'_>,
        zxid: Zxid,
        error: ErrorCode,
    ) {
        let op = request.op.unwrap_or(OpCode::Error);
        let conn = &self.conns[slot as usize];
        if let Some((session, _)) = conn.session
            && self.options.access.audited_by.is_some()
            && is_audited(op)
        {
            let audited = AuditedRequest { session, who: &conn.identities, op, body: request.body() };
            audited.log(&self.options.access, None);
        }

        let header = ReplyHeader { xid: request.xid, zxid, error: error.code() };
        self.answer(now, since, slot, op, header, &Response::Empty);
    }

    /// Answers a request from the tree, or defers it if it exceeds one slice.
    fn read(&mut self, tree: &Tree, now: Duration, since: Duration, slot: u32, op: OpCode, request: Incoming<'_>) {
        let body = request.body();
        let decoded = Request::decode(op, body).map_err(|_| ErrorCode::MarshallingError);
        if let Some(read) = self.extended_read(tree, slot, request, &decoded) {
            return self.answer_extended_read(tree, now, since, slot, request, read);
        }

        let zxid = tree.last_applied();
        let xid = if op == OpCode::Ping { Xid::PING } else { request.xid };
        let conn = &mut self.conns[slot as usize];
        let Phase::Open(session) = conn.phase else { return };
        let view = View { tree, access: &self.options.access, who: &conn.identities, session };

        let unsent_before = conn.out.rest().len();
        let reply = reads::ReplyTarget { xid, zxid, out: &mut conn.out, spare_buffers: &mut self.spare_buffers };
        let is_answered = reads::answer(&view, self.slice.limits(), &mut self.watches, slot, decoded, reply);

        if !is_answered && let Ok(read) = decoded {
            self.slice.exhaust();
            self.defer_read(slot, xid, read);
            self.defer(slot, request, since);
        } else {
            let reply_bytes = conn.out.rest().len() - unsent_before;
            self.slice.charge(LOOKUP_COST + body.len() + reply_bytes);
            self.count_answer(now, since, slot, op, xid, zxid);
        }
    }

    /// Sends a request to the replica, together with the held reads before it. The caller has checked for capacity.
    fn send(&mut self, tree: &Tree, port: &mut impl Port, slot: u32, outgoing: Outgoing<'_>) {
        let Outgoing { index, kind, since, request } = outgoing;
        let conn = &mut self.conns[slot as usize];
        let Phase::Open(session) = conn.phase else { return };

        let read_count = index - conn.sent;
        let read_bytes = conn.piggyback_reads(index);
        let framed_read_bytes = read_bytes + 4 * read_count;
        let watching_reads = conn.watching_reads(conn.sent..index);
        let (reads, held) = conn.frames.rest().split_at(framed_read_bytes);

        let is_new = request.is_some();
        let request = request.unwrap_or_else(|| conn.waiting[index].incoming(held));
        let extended = (kind == RequestKind::ExtendedWrite).then(|| ExtendedWrite::new(request));
        let body = extended.as_ref().map_or(request.body(), |write| &write.multi);
        let xid = request.xid;
        let bytes = request.frame.len();
        let op = request.op.expect("the replica gets only operations that exist");

        if self.options.access.audited_by.is_some() && is_audited(op) {
            conn.audited.push_back((conn.identities.clone(), body.into()));
        }

        let id = ConnId { core: self.options.core, slot, generation: conn.generation };
        port.write(
            tree,
            &WriteRequest { conn: id, session, identities: &conn.identities, xid, op, body, received_at: since, reads },
        );
        if let Some(write) = extended {
            conn.extended_writes.push_back(write);
        }

        let sent = PendingRequest::Sent { xid, since, bytes, kind };
        if is_new {
            conn.waiting.insert(index, sent);
            self.unanswered.add(bytes);
            conn.frames.advance_and_shrink(framed_read_bytes);
            conn.held.release(read_bytes);
        } else {
            conn.waiting[index] = sent;
            conn.frames.advance_and_shrink(framed_read_bytes + 4 + bytes);
            conn.held.release(read_bytes + bytes);
        }

        conn.writes_in_flight.add(bytes);
        conn.sent += read_count + 1;
        self.in_flight.on_send(read_count + 1, read_bytes + bytes, watching_reads);
    }

    /// Holds a request behind the others of its connection.
    fn hold(&mut self, slot: u32, kind: RequestKind, request: Incoming<'_>, since: Duration) {
        let Incoming { xid, op, frame } = request;
        let conn = &mut self.conns[slot as usize];
        conn.held.hold(frame.len());
        conn.frames.put_frame(|out| out.extend_from_slice(frame));
        conn.waiting.push_back(PendingRequest::Held { xid, op, since, bytes: frame.len(), kind });
        self.unanswered.add(frame.len());
    }

    /// Continues with held requests as far as possible. Breaks if the worker yields.
    fn advance(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32) -> ControlFlow<()> {
        if matches!(self.conns[slot as usize].phase, Phase::Queued) {
            self.retry_handshake(tree, port, now, slot);
            return ControlFlow::Continue(());
        }

        loop {
            let conn = &mut self.conns[slot as usize];
            conn.waits_to_be_read = conn.has_unread_replies();
            let Some(index) = conn.next_runnable(tree) else { return ControlFlow::Continue(()) };
            let PendingRequest::Held { since, bytes, kind, .. } = conn.waiting[index] else {
                unreachable!("sent requests are in front")
            };

            if kind.needs_capacity() && !port.has_capacity() {
                self.retries.push_stalled_write(slot);
                return ControlFlow::Continue(());
            }
            if conn.sent > 0 {
                self.send(tree, port, slot, Outgoing { index, kind, since, request: None });
                continue;
            }
            if kind == RequestKind::Unreadable {
                self.hang_up(slot);
                return ControlFlow::Continue(());
            }

            let mut frames = std::mem::take(&mut conn.frames);
            let held = conn.waiting.pop_front().expect("it was looked at above");
            conn.held.release(bytes);
            self.unanswered.remove(bytes);
            self.execute(tree, port, now, since, slot, held.incoming(frames.rest()));

            frames.advance_and_shrink(4 + bytes);
            let newly_held = std::mem::replace(&mut self.conns[slot as usize].frames, frames);
            assert!(newly_held.rest().is_empty(), "a held request that continues is not held again");

            if self.slice.should_yield(port) {
                return ControlFlow::Break(());
            }
        }
    }

    /// Returns true if [`Worker::retry`] has work that needs no capacity at the replica.
    pub fn has_ready(&self) -> bool {
        self.retries.has_ready()
    }

    /// Continues with held requests: those for which the replica had no capacity, and those that waited for a
    /// reply or for the client to read. If the worker yields, [`Worker::has_ready`] stays true.
    pub fn retry(&mut self, tree: &Tree, port: &mut impl Port, now: Duration) {
        let slots = self.retries.take_all();
        for (index, &slot) in slots.iter().enumerate() {
            if !self.conns.contains(slot as usize) {
                continue;
            }

            let flow = self.advance(tree, port, now, slot);
            self.dirty.push(slot);
            if flow.is_break() {
                self.retries.requeue(&slots[index + 1..], slot);
                return;
            }
        }
    }

    /// Returns true if the worker must be told of the changes of the tree.
    pub fn wants_changes(&self) -> bool {
        !self.watches.is_empty() || self.wants_all_changes()
    }

    /// Returns true if it also needs the changes that fire none of its watches, because a long read is in progress, or
    /// a piggybacked read is about to set a watch.
    pub fn wants_all_changes(&self) -> bool {
        !self.long_lists.is_idle()
            || self.long_lists.has_blocked()
            || !self.long_reads.is_empty()
            || (self.in_flight.has_watching_reads() && !mutation::is_on(Mutation::PiggybackedWatchesMissChanges))
    }

    /// Enters the watches of this worker into a filter. Call it before the first request.
    pub fn publish_watches_to(&mut self, filter: FilterEntries) {
        self.watches.publish_to(filter);
    }

    /// Returns true if [`Worker::retry`] has any work.
    pub fn is_stalled(&self) -> bool {
        self.waits_to_write() || self.waits_to_renew() || self.has_ready()
    }

    /// Returns true if a request waits for [`Port::has_capacity`].
    pub fn waits_to_write(&self) -> bool {
        self.retries.has_stalled_writes()
    }

    /// Returns true if a handshake waits for [`Port::has_capacity_to_renew`].
    pub fn waits_to_renew(&self) -> bool {
        self.retries.has_stalled_renewals()
    }

    /// The slot of a connection. `None` if the connection is gone.
    fn slot(&self, id: ConnId) -> Option<u32> {
        let conn = self.conns.get(id.slot as usize)?;
        (conn.generation == id.generation).then_some(id.slot)
    }

    /// Returns true if all requests of the connection are answered.
    pub fn is_idle(&self, slot: u32) -> bool {
        self.conns[slot as usize].waiting.is_empty()
    }

    /// Returns true if the client waits for replies. One that does not read those it has got does not.
    pub fn owes_replies(&self, slot: u32) -> bool {
        let conn = &self.conns[slot as usize];
        (!conn.waiting.is_empty() || conn.waits_for_share) && !conn.has_unread_replies()
    }

    /// Returns false while the worker waits for the connection's handshake.
    pub fn has_session(&self, slot: u32) -> bool {
        !matches!(self.conns[slot as usize].phase, Phase::New)
    }

    /// The number of unanswered requests.
    pub fn outstanding(&self) -> usize {
        self.unanswered.count
    }

    /// The watches of this worker's connections.
    pub fn watches(&self) -> &Watches {
        &self.watches
    }

    /// Resets the counters of each connection (`crst`).
    pub fn reset_connections(&mut self) {
        for (_, conn) in &mut self.conns {
            conn.counters.reset();
        }
    }

    /// Memory held for the clients, each part with its upper bound.
    pub fn held(&self) -> impl Iterator<Item = BudgetState> {
        let per_connection = self.conns.iter().flat_map(|(_, conn)| conn.held_for_client());
        per_connection.chain([self.in_flight.held(), self.spare_buffers.held(), self.large_reads.held()])
    }

    /// The details of one connection for `cons`: its session and timeout in ms, its counters, and its
    /// unanswered requests.
    pub fn describe(&self, slot: u32) -> (Option<(SessionId, i32)>, ConnCounters, usize) {
        let conn = &self.conns[slot as usize];
        (conn.session, conn.counters, conn.waiting.len())
    }
}

/// Returns true if the replica must answer the request. A request with an unreadable body is refused here
/// when its turn comes, like a read. (An Apache leader would leave it without a reply.) Exception: a create
/// or delete without a path becomes a transaction, as with Apache.
fn is_for_replica(op: OpCode, body: &[u8]) -> bool {
    if !goes_to_replica(op) {
        return false;
    }

    match Request::decode(op, body) {
        Ok(_) => true,
        Err(JuteError::Null(_)) => matches!(op, OpCode::Create | OpCode::Create2 | OpCode::Delete),
        Err(_) => false,
    }
}

/// The kind of a request that the replica must answer. `None` for all others.
fn kind_for_replica(offered: Features, request: Incoming<'_>) -> Option<RequestKind> {
    let op = request.op?;
    if is_for_replica(op, request.body()) && request.keeper_op().is_none() {
        return Some(if op == OpCode::Sync { RequestKind::Sync } else { RequestKind::Write });
    }
    is_extended_write(offered, request).then_some(RequestKind::ExtendedWrite)
}

fn classify(offered: Features, request: Incoming<'_>) -> RequestKind {
    if let Some(kind) = kind_for_replica(offered, request) {
        return kind;
    }

    match request.op.and_then(|op| piggyback::watch_flag(op, request.body())) {
        Some(sets_watch) if !keeper::may_be_extended_read(request) => RequestKind::Read { sets_watch },
        _ => RequestKind::Other,
    }
}

#[cfg(test)]
mod tests;
