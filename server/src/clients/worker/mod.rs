//! The clients of one core, as a state machine over frames. It does the handshakes, answers reads from the
//! tree, keeps each client's replies in request order, and sends watch events.
//!
//! Reads are answered here, from the shared tree. Writes go to the replica through a [`Port`], and their
//! replies come back in a [`Delivery`](crate::clients::delivery::Delivery). A request that must not overtake an
//! earlier one of its connection is held until that one is answered. But a small read between two writes goes to
//! the replica with the second write, and is answered right before that write is applied. So a pipeline of reads
//! and writes needs no more disk writes than one of writes alone.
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

mod admission;
mod closing;
mod conn;
mod deliver;
mod ephemerals;
mod extended_writes;
mod handshake;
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
mod shutdown;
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

use crate::budget::{Bounds, Budget, BudgetState, LargeRequests};
use crate::clients::watch::Watches;
use crate::clients::watch_filter::FilterEntries;
use crate::mutation::{self, Mutation};
use crate::options::AccessOptions;
use crate::requests::audit::{AuditedRequest, is_audited};
use crate::requests::identity::Identities;
use crate::requests::session::ConnId;
use crate::requests::{WriteRequest, goes_to_replica};
use conn::{Conn, PendingRequest, Phase, RequestKind, Unanswered};
use corral_engine::Tree;
use corral_proto::keeper::Features;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, JuteError, OpCode, ReplyHeader, Request, SessionId, Xid, Zxid};
use extended_writes::{ExtendedWrite, is_extended_write};
use incoming::Incoming;
use large_reads::LargeReads;
use long_lists::LongLists;
use long_reads::LongReads;
use queue::SpareBuffers;
use slab::Slab;
use slices::LOOKUP_COST;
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
    /// Returns true if there is room for another request. If not, the worker offers the request again later.
    fn has_capacity(&self) -> bool;
    /// Returns true if there is room to resume a session. That writes nothing, so it need not wait behind writes.
    fn has_capacity_to_renew(&self) -> bool {
        self.has_capacity()
    }
    /// Returns true if the worker should stop reading for now, because it delays writes.
    fn should_yield(&self) -> bool {
        false
    }
    /// Sends a write to the replica. The caller has checked for room.
    fn write(&mut self, tree: &Tree, request: &WriteRequest<'_>);
    /// Asks to be told when the transaction that a new client has `seen` is applied. Returns false if this member has not even logged
    /// it, or if the queue to the replica is full.
    fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) -> bool;
    /// Asks for a new session. The caller has checked for room.
    fn open_session(&mut self, tree: &Tree, conn: ConnId, timeout_ms: i32);
    /// Asks to continue an existing session. The caller has checked for room.
    fn renew_session(&mut self, conn: ConnId, id: SessionId, password: &[u8], timeout_ms: i32);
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
    slice: SliceLimits,
    /// The work of the reads since the worker last asked whether it should yield ([`slices`]).
    read_work: usize,
    /// Slots of connections that are gone, and whose watches are still being removed.
    closed_with_watches: Vec<u32>,
    unanswered: Unanswered,
    /// The requests that the replica has. Only these count against the limits over all connections. Held
    /// requests are bounded per connection, so a client that reads slowly does not slow down the others.
    sent: usize,
    sent_bytes: Budget,
    /// Those of them that are piggybacked reads with a watch.
    watching_reads: usize,
    /// Active sessions whose connection closed before they were reported.
    left: Vec<SessionId>,
    /// Sessions whose clients were heard again after a long silence ([`Worker::take_returned_sessions`]).
    returned: Vec<SessionId>,
    /// Connections that have output, must be closed, or may be read again.
    dirty: Vec<u32>,
    spare_buffers: SpareBuffers,
    /// Connections with held requests for which the replica had no room.
    stalled: Vec<u32>,
    /// The same for handshakes that resume a session.
    stalled_renewals: Vec<u32>,
    /// Connections whose held requests can continue now.
    ready: Vec<u32>,
    counters: WorkerCounters,
    stats: WorkerStats,
    /// Steps of logins that another thread has to do.
    login_steps: Vec<LoginStep>,
    /// How many logins have begun.
    logins: u64,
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
        let sent_bytes = Budget::new(options.bounds.writes);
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
            slice: SliceLimits::PRODUCTION,
            read_work: 0,
            closed_with_watches: Vec::new(),
            unanswered,
            sent: 0,
            watching_reads: 0,
            sent_bytes,
            left: Vec::new(),
            returned: Vec::new(),
            dirty: Vec::new(),
            spare_buffers,
            stalled: Vec::new(),
            stalled_renewals: Vec::new(),
            ready: Vec::new(),
            counters: WorkerCounters::default(),
            stats: WorkerStats::default(),
            login_steps: Vec::new(),
            logins: 0,
            read_only: false,
            features: Features::NONE,
            is_shutting_down: false,
        }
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
        let full =
            conn.waiting.len() >= HELD_MAX || conn.held.is_full() || conn.has_unread_replies() || conn.waits_for_share;
        matches!(conn.phase, Phase::New | Phase::Open(_)) && !full && !self.is_crowded(conn) && !self.is_shutting_down
    }

    /// Returns true if the connection must wait, because the replica has too many requests.
    fn is_crowded(&self, conn: &Conn) -> bool {
        (self.sent >= self.options.outstanding_max || self.sent_bytes.is_full()) && !conn.waiting.is_empty()
    }

    /// Handles the next frame of a connection. Breaks if the worker wants no more frames of it for now, or if it yields. In the
    /// second case [`Worker::wants_more`] stays true, and the caller continues after it has released the tree's lock.
    pub fn frame(
        &mut self,
        tree: &Tree,
        port: &mut impl Port,
        now: Duration,
        slot: u32,
        frame: &[u8],
    ) -> ControlFlow<()> {
        if let received @ 1.. = std::mem::take(&mut self.conns[slot as usize].receiving) {
            self.unanswered.large.release(received);
            self.large_reads.received(slot);
        }
        self.counters.received_bytes += 4 + frame.len() as u64;
        match self.conns[slot as usize].phase {
            Phase::New => {
                self.counters.handshakes += 1;
                self.handshake(tree, port, now, slot, frame);
            }
            Phase::Open(_) => self.request(tree, port, now, slot, frame),
            Phase::Queued | Phase::Opening { .. } | Phase::Closing => {}
        }
        self.stats.waits += u64::from(self.is_crowded(&self.conns[slot as usize]));
        if self.wants_more(slot) && !self.should_yield(port) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn request(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32, frame: &[u8]) {
        if !self.has_capacity_for(slot, frame.len()) {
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
            None => {
                let nothing = Incoming { xid: Xid(0), op: None, frame };
                return self.hold(slot, RequestKind::Unreadable, nothing, now);
            }
        };
        // As with Apache, `sasl` does not keep the session alive: if a client sends nothing else, its session expires.
        if request.op != Some(OpCode::Sasl) && conn.record_activity(now) {
            self.returned.extend(conn.session.map(|(session, _)| session));
        }
        let features = self.features;
        let overtakes = || mutation::is_on(Mutation::ReadsOvertakeWrites) && !kind(features, request).is_for_replica();
        if conn.waiting.is_empty() || overtakes() {
            return self.step(tree, port, now, now, slot, request);
        }
        let at = conn.waiting.len();
        let kind = match kind(features, request) {
            RequestKind::Write if self.refusal(tree, slot, request).is_some() => RequestKind::Doubtful,
            kind => kind,
        };
        let conn = &self.conns[slot as usize];
        if conn.sent > 0 && conn.may_pass(tree, at, kind) && port.has_capacity() {
            self.send(tree, port, now, slot, (at, kind), Some(request));
        } else {
            self.hold(slot, kind, request, now);
        }
    }

    /// Handles a request that has no unanswered request before it.
    fn step(
        &mut self,
        tree: &Tree,
        port: &mut impl Port,
        now: Duration,
        since: Duration,
        slot: u32,
        request: Incoming<'_>,
    ) {
        let (Incoming { xid, op, .. }, body) = (request, request.body());
        let is_auth_request = matches!(op, Some(OpCode::Auth | OpCode::Sasl));
        if !is_auth_request && !self.options.access.is_authenticated(&self.conns[slot as usize].identities) {
            let (who, error) = (&self.conns[slot as usize].identities, ErrorCode::SessionClosedRequireSaslAuth);
            tracing::warn!(
                "a client at {} is refused: it has not authenticated as this server requires",
                login::describe(who)
            );
            return self.reject_unauthenticated(now, since, slot, op.unwrap_or(OpCode::Error), xid, error);
        }
        let never = is_auth_request || matches!(op, None | Some(OpCode::Ping | OpCode::CloseSession));
        let is_late = self.options.throttled_after.is_some_and(|limit| now.saturating_sub(since) > limit);
        let refusal = match !never && is_late {
            true => {
                self.counters.throttled += 1;
                Some((tree.last_applied(), ErrorCode::ThrottledOp))
            }
            false => self.refusal(tree, slot, request).map(|error| (Zxid::ZERO, error)),
        };
        if let Some((zxid, error)) = refusal {
            let header = ReplyHeader { xid, zxid, error: error.code() };
            let (op, conn) = (op.unwrap_or(OpCode::Error), &self.conns[slot as usize]);
            if let (Some((session, _)), Some(_)) = (conn.session, &self.options.access.audited_by)
                && is_audited(op)
            {
                let request = AuditedRequest { session, who: &conn.identities, op, body };
                request.log(&self.options.access, None);
            }
            return self.answer(now, since, slot, op, header, &Response::Empty);
        }
        match op {
            Some(_) if let Some(kind) = kind_for_replica(self.features, request) => {
                if port.has_capacity() {
                    self.send(tree, port, since, slot, (0, kind), Some(request));
                } else {
                    self.hold(slot, kind, request, since);
                    self.stalled.push(slot);
                }
            }
            // Apache closes the connection without a reply if it cannot read the body of `sasl` or `auth`.
            // For other operations it replies with an error.
            Some(OpCode::Sasl) => self.log_in(now, since, slot, request),
            Some(op @ OpCode::Auth) => {
                let Ok(Request::Auth { scheme, auth }) = Request::decode(op, body) else {
                    return self.hang_up(slot);
                };
                let conn = &mut self.conns[slot as usize];
                match self.options.access.authenticate(&conn.identities, scheme.unwrap_or_default(), auth) {
                    Some(who) => {
                        conn.identities = who;
                        let header = ReplyHeader { xid, zxid: Zxid::ZERO, error: 0 };
                        self.answer(now, since, slot, op, header, &Response::Empty);
                    }
                    None => {
                        let (who, scheme) = (login::describe(&conn.identities), scheme.unwrap_or_default());
                        tracing::warn!(
                            "a client at {who} is refused: it cannot authenticate with the scheme \"{scheme:.40}\""
                        );
                        self.reject_unauthenticated(now, since, slot, op, xid, ErrorCode::AuthFailed);
                    }
                }
            }
            None | Some(OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession | OpCode::Error) => {
                let error = ErrorCode::Unimplemented.code();
                let header = ReplyHeader { xid, zxid: Zxid(-1), error };
                self.answer(now, since, slot, OpCode::Error, header, &Response::Empty);
                self.conns[slot as usize].phase = Phase::Closing;
            }
            Some(op) => {
                let zxid = tree.last_applied();
                let xid = if op == OpCode::Ping { Xid::PING } else { xid };
                let outcome = Request::decode(op, body).map_err(|_| ErrorCode::MarshallingError);
                if let Some(read) = self.extended_read(tree, slot, request, &outcome) {
                    return self.answer_extended_read(tree, (now, since), slot, request, read);
                }
                let conn = &mut self.conns[slot as usize];
                let Phase::Open(session) = conn.phase else { return };
                let view = View { tree, access: &self.options.access, who: &conn.identities, session };
                let before = conn.out.rest().len();
                let out = (&mut conn.out, &mut self.spare_buffers);
                let is_answered = reads::answer((&view, self.slice), &mut self.watches, slot, outcome, xid, zxid, out);
                match outcome {
                    Ok(read) if !is_answered => {
                        self.read_work += self.slice.bytes;
                        self.defer_read(slot, xid, read);
                        self.defer(slot, request, since);
                    }
                    _ => {
                        self.read_work += LOOKUP_COST + body.len() + conn.out.rest().len() - before;
                        self.count_answer(now, since, slot, op, xid, zxid);
                    }
                }
            }
        }
    }

    /// Sends a request to the replica, together with the held reads before it. The caller has checked for
    /// room. `at` is the request's index in `waiting`. If `request` is `None`, it is held there.
    fn send(
        &mut self,
        tree: &Tree,
        port: &mut impl Port,
        since: Duration,
        slot: u32,
        (at, kind): (usize, RequestKind),
        request: Option<Incoming<'_>>,
    ) {
        let conn = &mut self.conns[slot as usize];
        let Phase::Open(session) = conn.phase else { return };
        let count = at - conn.sent;
        let (framed, own) = conn.take_along(at);
        self.watching_reads += conn.watching_reads(conn.sent..at);
        let (reads, held) = conn.frames.rest().split_at(framed);
        let is_new = request.is_some();
        let request = request.unwrap_or_else(|| conn.waiting[at].incoming(held));
        let extended = (kind == RequestKind::ExtendedWrite).then(|| ExtendedWrite::new(request));
        let body = extended.as_ref().map_or(request.body(), |write| &write.multi);
        let (xid, len) = (request.xid, request.frame.len());
        let op = request.op.expect("the replica gets only operations that exist");
        let id = ConnId { core: self.options.core, slot, generation: conn.generation };
        if self.options.access.audited_by.is_some() && is_audited(op) {
            conn.audited.push_back((conn.identities.clone(), body.into()));
        }
        port.write(
            tree,
            &WriteRequest { conn: id, session, identities: &conn.identities, xid, op, body, received_at: since, reads },
        );
        let sent = PendingRequest::Sent { xid, since, bytes: len, kind };
        conn.extended_writes.extend(extended);
        if is_new {
            conn.waiting.insert(at, sent);
            self.unanswered.add(len);
            conn.frames.advance_and_shrink(framed);
            conn.held.release(own);
        } else {
            conn.waiting[at] = sent;
            conn.frames.advance_and_shrink(framed + 4 + len);
            conn.held.release(own + len);
        }
        conn.writes_in_flight.add(len);
        conn.sent += count + 1;
        self.sent += count + 1;
        self.sent_bytes.hold(own + len);
    }

    /// Holds a request behind the others of its connection.
    fn hold(&mut self, slot: u32, kind: RequestKind, Incoming { xid, op, frame }: Incoming<'_>, since: Duration) {
        let conn = &mut self.conns[slot as usize];
        conn.held.hold(frame.len());
        conn.frames.put_frame(|out| out.extend_from_slice(frame));
        conn.waiting.push_back(PendingRequest::Held { xid, op, since, bytes: frame.len(), kind });
        self.unanswered.add(frame.len());
    }

    /// Continues with held requests as far as possible. Breaks if the worker yields.
    fn advance(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32) -> ControlFlow<()> {
        if matches!(self.conns[slot as usize].phase, Phase::Queued) {
            self.shake_hands_again(tree, port, now, slot);
            return ControlFlow::Continue(());
        }
        loop {
            let conn = &mut self.conns[slot as usize];
            conn.waits_to_be_read = conn.has_unread_replies();
            let Some(at) = conn.next_to_go(tree) else { return ControlFlow::Continue(()) };
            let PendingRequest::Held { since, bytes, kind, .. } = conn.waiting[at] else {
                unreachable!("sent requests are in front")
            };
            if kind.needs_capacity() && !port.has_capacity() {
                self.stalled.push(slot);
                return ControlFlow::Continue(());
            }
            if conn.sent > 0 {
                self.send(tree, port, since, slot, (at, kind), None);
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
            self.step(tree, port, now, since, slot, held.incoming(frames.rest()));
            frames.advance_and_shrink(4 + bytes);
            let before = std::mem::replace(&mut self.conns[slot as usize].frames, frames);
            assert!(before.rest().is_empty(), "a held request that continues is not held again");
            if self.should_yield(port) {
                return ControlFlow::Break(());
            }
        }
    }

    /// Returns true if [`Worker::retry`] has work that needs no room at the replica.
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Continues with held requests: those for which the replica had no room, and those that waited for a
    /// reply or for the client to read. If the worker yields, [`Worker::has_ready`] stays true.
    pub fn retry(&mut self, tree: &Tree, port: &mut impl Port, now: Duration) {
        let mut slots = std::mem::take(&mut self.stalled);
        slots.append(&mut self.stalled_renewals);
        slots.append(&mut self.ready);
        for (at, &slot) in slots.iter().enumerate() {
            if self.conns.contains(slot as usize) {
                let flow = self.advance(tree, port, now, slot);
                self.dirty.push(slot);
                if flow.is_break() {
                    // The connections that had no turn go first next time.
                    self.ready.extend(&slots[at + 1..]);
                    return self.ready.push(slot);
                }
            }
        }
    }

    /// Returns true if the worker must be told of the changes of the tree.
    pub fn wants_changes(&self) -> bool {
        !self.watches.is_empty() || self.wants_all_changes()
    }

    /// Returns true if it also needs the changes that fire none of its watches, because a long read is in progress, or a
    /// piggybacked read is about to set a watch.
    pub fn wants_all_changes(&self) -> bool {
        !self.long_lists.is_idle()
            || self.long_lists.has_blocked()
            || !self.long_reads.is_empty()
            || self.watching_reads > 0 && !mutation::is_on(Mutation::PiggybackedWatchesMissChanges)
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
        !self.stalled.is_empty()
    }

    /// Returns true if a handshake waits for [`Port::has_capacity_to_renew`].
    pub fn waits_to_renew(&self) -> bool {
        !self.stalled_renewals.is_empty()
    }

    fn slot(&self, id: ConnId) -> Option<u32> {
        self.conns.get(id.slot as usize).filter(|conn| conn.generation == id.generation).map(|_| id.slot)
    }

    /// The sessions with requests since the last call, also if their connections are closing or closed by now, and those whose
    /// pings the server does not read because of its own backpressure.
    pub fn take_active_sessions(&mut self) -> Vec<SessionId> {
        self.returned.clear();
        let mut sessions = std::mem::take(&mut self.left);
        let paused = self.paused_slots();
        paused.into_iter().for_each(|slot| self.conns[slot].is_active = true);
        let take_active = |conn: &mut Conn| {
            let (session, _) = conn.session?;
            std::mem::take(&mut conn.is_active).then_some(session)
        };
        sessions.extend(self.conns.iter_mut().filter_map(|(_, conn)| take_active(conn)));
        sessions
    }

    /// Those of the [active sessions](Worker::take_active_sessions) that may have expired before the replica hears of them
    /// with the others, because their clients were silent for more than half of their timeout. Clients without requests ping
    /// after a third of it.
    pub fn take_returned_sessions(&mut self) -> Vec<SessionId> {
        std::mem::take(&mut self.returned)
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
        self.conns.iter_mut().for_each(|(_, conn)| conn.counters.reset());
    }

    /// Memory held for the clients, each part with its upper bound.
    pub fn held(&self) -> impl Iterator<Item = BudgetState> {
        let of = |(_, conn): (usize, &Conn)| conn.held_for_client();
        self.conns.iter().flat_map(of).chain([
            self.sent_bytes.of("writes"),
            self.spare_buffers.held(),
            self.large_reads.held(),
        ])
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
    goes_to_replica(op)
        && match Request::decode(op, body) {
            Ok(_) => true,
            Err(JuteError::Null(_)) => matches!(op, OpCode::Create | OpCode::Create2 | OpCode::Delete),
            Err(_) => false,
        }
}

/// The kind of a request that the replica must answer. `None` for all others.
fn kind_for_replica(offered: Features, request: Incoming<'_>) -> Option<RequestKind> {
    match request.op? {
        op if is_for_replica(op, request.body()) && request.keeper_op().is_none() => {
            Some(if op == OpCode::Sync { RequestKind::Sync } else { RequestKind::Write })
        }
        _ => is_extended_write(offered, request).then_some(RequestKind::ExtendedWrite),
    }
}

fn kind(offered: Features, request: Incoming<'_>) -> RequestKind {
    kind_for_replica(offered, request).unwrap_or_else(|| {
        match request.op.and_then(|op| piggyback::watch_flag(op, request.body())) {
            Some(sets_watch) if !keeper::may_be_extended_read(request) => RequestKind::Read { sets_watch },
            _ => RequestKind::Other,
        }
    })
}

#[cfg(test)]
mod tests;
