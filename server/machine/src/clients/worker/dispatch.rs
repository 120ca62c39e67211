//! Takes the frames of connections, carries out the decision about each request, and retries the queued ones.
//!
//! A large request for which there is no memory closes its connection before any decision.
//!
//! **Not here**: the decision ([`super::decision`]), the content of replies ([`super::reads`]), the replica's results
//! ([`super::deliver`]).

use super::accounts::{Need, SMALL};
use super::attribution::{REPLY_HEADER_BYTES, Requester, first_path};
use super::conn::{Conn, PendingRequest, Phase, RequestKind};
use super::decision::{Decision, DecodedWrite, Rejection, Situation};
use super::ephemerals::EphemeralScan;
use super::incoming::Incoming;
use super::long_reads::Query;
use super::multi_read::MultiRead;
use super::queue::ByteQueue;
use super::reads::{self, View};
use super::set_watches;
use super::slices::LOOKUP_COST;
use super::withheld::Restorer;
use super::{Port, QUEUED_MAX, Worker, keeper, piggyback};
use crate::memory::Account;
use crate::requests::audit::{AuditedRequest, is_audited};
use crate::requests::refusal::Refusal;
use crate::requests::{WriteRequest, is_write};
use crate::traffic::ranking::Measure;
use crate::traffic::sampler::Operation;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_net::split_frames;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, OpCode, ReplyHeader, Request, Xid, Zxid};
use std::ops::ControlFlow;
use std::time::Duration;

/// A request that is up for a decision.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    slot: u32,
    /// Its index in [`Conn::waiting`].
    index: usize,
    since: Duration,
    /// The request itself, or `None` if it is queued at `index`.
    request: Option<Incoming<'a>>,
}

impl Worker {
    /// Returns true if the socket should be read. It is not read while the session is being opened, nor while
    /// too many requests wait, nor during a hold or a shutdown.
    #[inline]
    pub fn wants_more(&self, slot: u32) -> bool {
        let conn = &self.conns[slot];
        let accepts_frames = match conn.phase {
            // It may be a four-letter word.
            Phase::New => true,
            Phase::Open(_) => !self.is_holding() || mutation::is_on(Mutation::HeldPingsAreAnswered),
            Phase::Queued | Phase::Opening { .. } | Phase::Closing => false,
        };
        let is_full = conn.waiting.len() >= QUEUED_MAX
            || conn.budget.is_full()
            // Only a ping can renew the lease of a client that has nothing but events to read.
            || conn.has_unread_replies() && !conn.awaits_lease
            || conn.usage.need.is_some()
            || conn.usage.is_throttled && conn.usage.request == 0 && conn.request_bytes() > SMALL;
        accepts_frames && !is_full && !self.is_backpressured(conn) && !self.is_shutting_down
    }

    /// Returns true if the connection must wait, because the replica has too many requests.
    #[inline]
    fn is_backpressured(&self, conn: &Conn) -> bool {
        self.in_flight >= self.options.outstanding_max && !conn.waiting.is_empty()
    }

    /// A part of a frame of this length has arrived. The connection is closed if it is a large request and there is no
    /// capacity for another one (`largeRequestMaxBytes`). Otherwise the rest is read once there is memory for it.
    pub fn receives(&mut self, slot: u32, len: usize) {
        self.conns.begin_frame(slot, len);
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
        self.count_frame(slot, frame);
        match self.conns[slot].phase {
            Phase::New => {
                self.conns.counters_mut().handshakes += 1;
                self.handshake(tree, port, now, slot, frame);
            }
            Phase::Open(_) => self.on_request(tree, port, now, slot, frame),
            Phase::Queued | Phase::Opening { .. } | Phase::Closing => {}
        }

        self.after_frame(slot)?;
        if self.slice.should_yield(port) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Like [`Worker::frame`], for a ping or a write that does not have to wait. For any other frame, this changes
    /// nothing and returns `None`. `applied` returns the tree's last zxid, if this worker has had all deliveries up to
    /// it.
    pub fn frame_without_tree(
        &mut self,
        port: &mut impl Port,
        now: Duration,
        slot: u32,
        frame: &[u8],
        applied: impl FnOnce() -> Option<Zxid>,
    ) -> Option<ControlFlow<()>> {
        let conn = &self.conns[slot];
        let request = Incoming::read(frame)?;
        let is_ping = request.op == Some(OpCode::Ping) && request.body().is_empty() && conn.waiting.is_empty();
        // Writes that wait for capacity go first, and they are retried under the lock.
        let would_overtake = !is_ping && self.waits_to_write();
        if !matches!(conn.phase, Phase::Open(_)) || request.keeper_op().is_some() || would_overtake {
            return None;
        }

        let candidate = Candidate { slot, index: conn.waiting.len(), since: now, request: Some(request) };
        match self.decide(None, port, now, candidate) {
            Decision::Send(write) => {
                if self.accept_without_tree(now, slot, frame) {
                    self.send(None, port, candidate, write);
                }
            }
            Decision::Execute if is_ping => {
                let zxid = applied().filter(|zxid| *zxid >= self.conns[slot].counters.last_zxid)?;
                if self.accept_without_tree(now, slot, frame) {
                    let header = ReplyHeader { xid: Xid::PING, zxid, error: 0 };
                    self.conns.answer(now, now, slot, OpCode::Ping, header, &Response::Empty);
                }
            }
            _ => return None,
        }
        Some(self.after_frame(slot))
    }

    /// Counts a request as activity. Returns false if its connection was closed instead.
    #[inline]
    fn accept_without_tree(&mut self, now: Duration, slot: u32, frame: &[u8]) -> bool {
        self.count_frame(slot, frame);
        let is_counted = self.count_request(slot, frame);
        if is_counted {
            self.activity.record(&mut self.conns[slot], now);
        }
        is_counted
    }

    #[inline]
    fn count_frame(&mut self, slot: u32, frame: &[u8]) {
        self.conns.end_frame(slot);
        self.conns.counters_mut().received_bytes += 4 + frame.len() as u64;
    }

    /// Counts a request. Closes its connection and returns false if there is no memory for it.
    #[inline]
    fn count_request(&mut self, slot: u32, frame: &[u8]) -> bool {
        let is_admitted = self.conns.admit(slot, frame.len());
        if is_admitted {
            self.conns.counters_mut().received += 1;
            self.conns[slot].counters.received += 1;
        }
        is_admitted
    }

    /// Breaks if the worker wants no more frames of this connection for now.
    #[inline(always)]
    fn after_frame(&mut self, slot: u32) -> ControlFlow<()> {
        if self.is_backpressured(&self.conns[slot]) {
            self.conns.stats_mut().waits += 1;
        }
        if self.wants_more(slot) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    fn on_request(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32, frame: &[u8]) {
        if !self.count_request(slot, frame) {
            return;
        }

        let conn = &mut self.conns[slot];
        let request = match Incoming::read(frame) {
            Some(request) if request.keeper_op().is_some() && !keeper::is_offered(self.features, request) => {
                Incoming { op: None, ..request }
            }
            Some(request) => request,
            None if conn.waiting.is_empty() => return self.conns.hang_up(slot),
            None => return self.conns.enqueue(slot, RequestKind::Unreadable, Incoming::without_header(frame), now),
        };

        // As with Apache, `sasl` does not keep the session alive: if a client sends nothing else, its session expires.
        if request.op != Some(OpCode::Sasl) {
            self.activity.record(conn, now);
        }

        let candidate = Candidate { slot, index: conn.waiting.len(), since: now, request: Some(request) };
        match self.decide(Some(tree), port, now, candidate) {
            Decision::Send(write) => self.send(Some(tree), port, candidate, write),
            Decision::Execute if self.reserve_reply(tree, candidate) => self.execute(tree, now, now, slot, request),
            Decision::Reject(why) => self.reject(tree, now, now, slot, request, why),
            Decision::WaitToFail => self.conns.enqueue(slot, RequestKind::Other, request, now),
            wait @ (Decision::Wait | Decision::WaitForCapacity | Decision::Execute) => {
                self.conns.enqueue(slot, classify(request), request, now);
                let conn = &mut self.conns[slot];
                conn.waits_to_be_read |= conn.has_unread_replies();

                // Any other request is retried after the reply to the one before it.
                if matches!(wait, Decision::WaitForCapacity) && candidate.index == 0 {
                    self.conns.retries_mut().push_stalled_write(slot);
                }
            }
        }
    }

    #[inline(always)]
    fn decide(&mut self, tree: Option<&Tree>, port: &impl Port, now: Duration, candidate: Candidate<'_>) -> Decision {
        let Candidate { slot, index, since, request } = candidate;
        let conn = &self.conns[slot];
        let request = request.unwrap_or_else(|| conn.queued_at(index));
        let options = &self.options;
        let access = &self.access;
        let is_holding = self.is_holding();
        let is_tight = self.is_tight(Account::Buffers);
        let piggybacked_max = self.conns.charges.piggybacked_max;
        let situation = Situation {
            request,
            index,
            since,
            now,
            conn,
            options,
            access,
            offered: self.features,
            is_holding,
            refuses_watches: self.has_too_many_watches(slot),
            piggybacked_max: if is_tight { 0 } else { piggybacked_max },
            tree,
            port,
        };
        situation.decide(&mut self.decoded)
    }

    /// Returns false if the reply to a request must wait for memory.
    #[inline(always)]
    fn reserve_reply(&mut self, tree: &Tree, Candidate { slot, index, request, .. }: Candidate<'_>) -> bool {
        let conn = &self.conns[slot];
        let is_short = conn.usage.is_throttled || self.is_tight(Account::Buffers);
        if !is_short && tree.longest_data() <= self.conns.charges.item_max {
            return true;
        }

        let bytes = reads::expected_bytes(tree, request.unwrap_or_else(|| conn.queued_at(index)));
        self.conns.reserve(slot, Need::Reply(bytes))
    }

    /// Answers a request that does not go to the replica.
    #[inline(always)]
    fn execute(&mut self, tree: &Tree, now: Duration, since: Duration, slot: u32, request: Incoming<'_>) {
        let Incoming { xid, op, .. } = request;
        match op {
            // Apache closes the connection without a reply if it cannot read the body of `sasl` or `auth`.
            // For other operations it replies with an error.
            Some(OpCode::Sasl) => {
                self.auth_exchange(now, since, slot, xid).log_in(request);
                self.release_withheld_watches(tree, slot);
            }
            Some(OpCode::Auth) => {
                self.auth_exchange(now, since, slot, xid).authenticate(request);
                self.release_withheld_watches(tree, slot);
            }
            None | Some(OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession | OpCode::Error) => {
                if matches!(op, Some(OpCode::DeleteContainer | OpCode::CreateSession)) {
                    self.conns.record_refusal(slot, Refusal::InternalOperation);
                }

                let error = ErrorCode::Unimplemented.code();
                let header = ReplyHeader { xid, zxid: Zxid(-1), error };
                self.conns.answer(now, since, slot, OpCode::Error, header, &Response::Empty);
                self.conns[slot].phase = Phase::Closing;
            }
            Some(op) => self.read(tree, now, since, slot, op, request),
        }
    }

    /// Restores the withheld watches of a connection that has gained an identity.
    #[inline]
    fn release_withheld_watches(&mut self, tree: &Tree, slot: u32) {
        let conn = &self.conns[slot];
        if !conn.withheld.is_due() || !matches!(conn.phase, Phase::Open(_)) || self.is_holding() {
            return;
        }

        let Conn { identities: who, withheld, out, .. } = &mut self.conns[slot];
        withheld.release(&mut Restorer::new(tree, &self.access, who, &mut self.watches, slot, out));
        self.slice.exhaust();
    }

    /// Answers a request with an error instead of executing it, and records the failure in the audit log.
    fn reject(
        &mut self,
        tree: &Tree,
        now: Duration,
        since: Duration,
        slot: u32,
        request: Incoming<'_>,
        why: Rejection,
    ) {
        let op = request.op.unwrap_or(OpCode::Error);
        let mut results = None;
        let (zxid, error) = match why {
            Rejection::Unauthenticated => {
                tracing::warn!(
                    "a client at {} is refused: it has not authenticated as this server requires",
                    self.conns[slot].identities
                );
                let error = ErrorCode::SessionClosedRequireSaslAuth;
                return self.auth_exchange(now, since, slot, request.xid).reject(op, error);
            }
            // It is answered like a read that cannot be decoded.
            Rejection::Malformed => return self.read(tree, now, since, slot, op, request),
            Rejection::Throttled => {
                self.conns.counters_mut().throttled += 1;
                (tree.last_applied(), ErrorCode::ThrottledOp)
            }
            Rejection::TooManyWatches => {
                self.conns.record_refusal(slot, Refusal::TooManyWatches);
                (tree.last_applied(), ErrorCode::QuotaExceeded)
            }
            Rejection::TooLarge => {
                let bytes = request.frame.len();
                let who = &self.conns[slot].identities;
                tracing::warn!("a request of {bytes} bytes from a client at {who} is refused; raise jute.maxbuffer");
                results = keeper::results_if_too_large(request);
                (tree.last_applied(), ErrorCode::BadArguments)
            }
            Rejection::Denied(error) => (Zxid::ZERO, error),
        };

        let conn = &self.conns[slot];
        if let Some((session, _)) = conn.session
            && self.options.access.audited_by.is_some()
            && is_audited(op)
        {
            let audited = AuditedRequest { session, who: &conn.identities, op, body: request.body() };
            audited.log(&self.options.access, None);
        }

        let measure = if is_write(op) { Measure::Writes } else { Measure::Reads };
        let path = if request.keeper_op().is_some() { &[] } else { first_path(op, request.body()) };
        self.conns.attribute(now, slot, measure, Operation::request(op, path), 1);
        self.conns.attribute(now, slot, Measure::Bytes, Operation::request(op, path), request.frame.len());

        let header = ReplyHeader { xid: request.xid, zxid, error: error.code() };
        match results {
            Some(results) => {
                self.conns.attribute_error(now, slot, op, path, error);
                self.conns.answer(now, since, slot, op, ReplyHeader { error: 0, ..header }, &results);
            }
            None => self.conns.fail(now, since, slot, op, path, header),
        }
    }

    /// Answers a request from the tree, or defers it if it exceeds one slice.
    #[inline]
    fn read(&mut self, tree: &Tree, now: Duration, since: Duration, slot: u32, op: OpCode, request: Incoming<'_>) {
        let body = request.body();
        let decoded = Request::decode(op, body).map_err(|_| ErrorCode::MarshallingError);
        if let Some(read) = self.extended_read(tree, slot, request, &decoded) {
            return self.answer_extended_read(tree, now, since, slot, request, read);
        }
        if decoded.is_err() {
            self.conns.record_refusal(slot, Refusal::Malformed);
        }

        let zxid = tree.last_applied();
        let xid = if op == OpCode::Ping { Xid::PING } else { request.xid };
        let (conn, spare_buffers, attribution) = self.conns.with_attribution(slot);
        let Phase::Open(session) = conn.phase else { return };
        let view = View { tree, access: &self.access, who: &conn.identities, session };

        let unsent_before = conn.out.rest().len();
        let mut requester = Requester { session, identities: &conn.identities, cached: &mut conn.described };
        let mut on_part = |op, path: &str, result: Result<usize, ErrorCode>| {
            attribution.read(now, &mut requester, op, path.as_bytes(), result.unwrap_or(0));
            if let Err(error) = result {
                attribution.fail(now, &mut requester, op, path.as_bytes(), error);
            }
        };
        let mut lost_watches = 0;
        let mut error = None;
        let reply = reads::ReplyTarget {
            xid,
            zxid,
            out: &mut conn.out,
            spare_buffers,
            withheld: &mut conn.withheld,
            lost_watches: &mut lost_watches,
            error: &mut error,
            on_part: &mut on_part,
        };
        let is_answered =
            reads::answer(&view, self.slice.limits(), &self.multi_read_limits, &mut self.watches, slot, decoded, reply);

        if !is_answered && let Ok(read) = decoded {
            self.slice.exhaust();
            self.defer_read(slot, xid, read);
            self.conns.defer(slot, request, since);
        } else {
            let reply_bytes = conn.out.rest().len() - unsent_before;
            let result_bytes = reply_bytes - REPLY_HEADER_BYTES;
            match decoded {
                _ if op == OpCode::Ping => {}
                _ if op == OpCode::MultiRead && result_bytes > 0 => {}
                Ok(Request::SetWatches(request) | Request::SetWatches2(request)) => {
                    self.slice.charge(set_watches::work_of(&request));
                    attribution.read(now, &mut requester, op, &[], body.len() + result_bytes);
                }
                _ => attribution.read(now, &mut requester, op, first_path(op, body), result_bytes),
            }
            if let Some(error) = error {
                attribution.fail(now, &mut requester, op, first_path(op, body), error);
            }

            self.slice.charge(LOOKUP_COST + body.len() + reply_bytes);
            self.conns.measure_reply(reply_bytes);
            self.conns.count_answer(now, since, slot, op, xid, zxid);
        }

        if lost_watches > 0 {
            self.conns.record_refusal(slot, Refusal::WithheldWatches);
        }
    }

    fn defer_read(&mut self, slot: u32, xid: Xid, read: Request<'_>) {
        match read {
            Request::GetChildren(list) | Request::GetChildren2(list) => {
                self.long_lists.push(slot, xid, read.op(), list)
            }
            Request::MultiRead(multi) => self
                .long_reads
                .push(slot, Query::Multi(Box::new(MultiRead::standard(&multi, self.multi_read_limits.bytes)))),
            Request::GetEphemerals(prefix) => self.long_reads.push(slot, Query::Ephemerals(EphemeralScan::new(prefix))),
            Request::SetWatches(watches) | Request::SetWatches2(watches) => {
                self.restorations.push(slot, read.op(), &watches);
            }
            _ => unreachable!("{:?} always fits into a slice", read.op()),
        }
    }

    /// Hands a request over to the replica, together with the queued reads before it.
    fn send(&mut self, tree: Option<&Tree>, port: &mut impl Port, candidate: Candidate<'_>, write: DecodedWrite) {
        let Candidate { slot, index, since, request } = candidate;
        let DecodedWrite { kind, shape, extended } = write;
        let (conn, _, attribution) = self.conns.with_attribution(slot);
        let Phase::Open(session) = conn.phase else { return };

        let read_count = index - conn.sent;
        let read_bytes = conn.piggyback_reads(index);
        let framed_read_bytes = read_bytes + 4 * read_count;
        let (reads, queued) = conn.frames.rest().split_at(framed_read_bytes);

        let is_new = request.is_some();
        let request = request.unwrap_or_else(|| conn.waiting[index].incoming(queued));
        let body = extended.as_ref().map_or(request.body(), |write| &write.multi);
        let xid = request.xid;
        let bytes = request.frame.len();
        let op = request.op.expect("the replica gets only operations that exist");

        if self.options.access.audited_by.is_some() && is_audited(op) {
            conn.audited.push_back((conn.identities.clone(), body.into()));
        }

        for key in piggyback::watches_of(reads) {
            self.watches.expect(key);
            conn.expected_watches.push_back(key);
        }

        let path = first_path(op, body);
        remember_paths(&mut conn.sent_paths, reads, path);
        let mut requester = Requester { session, identities: &conn.identities, cached: &mut conn.described };
        if op == OpCode::Multi {
            attribution.multi(since, &mut requester, &mut conn.sampled_multis, xid, body);
        } else {
            attribution.write(since, &mut requester, op, path, body);
        }

        let write = WriteRequest {
            conn: conn.id(self.options.core, slot),
            session,
            identities: &conn.identities,
            xid,
            op,
            body,
            prepared: shape.map(|shape| self.decoded.sole_request(shape, body)),
            received_at: since,
            reads,
        };
        port.hand_over(tree, &write);

        conn.extended_writes.extend(extended);
        conn.writes_in_flight.add(bytes);
        conn.sent += read_count + 1;
        conn.has_sent_close = op == OpCode::CloseSession;
        let sent = PendingRequest::Sent { xid, since, bytes, kind };
        if is_new {
            conn.frames.advance_and_shrink(framed_read_bytes);
            conn.budget.uncharge(read_bytes);
            self.conns.insert_request(slot, index, sent);
        } else {
            conn.waiting[index] = sent;
            conn.frames.advance_and_shrink(framed_read_bytes + 4 + bytes);
            conn.budget.uncharge(read_bytes + bytes);
        }

        self.in_flight += read_count + 1;
    }

    /// Continues with queued requests as far as possible. Breaks if the worker yields.
    fn advance(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32) -> ControlFlow<()> {
        if matches!(self.conns[slot].phase, Phase::Queued) {
            self.retry_handshake(tree, port, now, slot);
            return ControlFlow::Continue(());
        }

        // Another thread may have finished its login.
        self.release_withheld_watches(tree, slot);

        loop {
            let conn = &mut self.conns[slot];
            conn.waits_to_be_read = conn.has_unread_replies();
            let Some(index) = conn.next_queued() else { return ControlFlow::Continue(()) };
            let PendingRequest::Queued { since, bytes, kind, .. } = conn.waiting[index] else {
                unreachable!("sent requests are in front")
            };
            if kind == RequestKind::Unreadable {
                self.conns.hang_up(slot);
                return ControlFlow::Continue(());
            }

            let candidate = Candidate { slot, index, since, request: None };
            let rejection = match self.decide(Some(tree), port, now, candidate) {
                Decision::Wait => return ControlFlow::Continue(()),
                Decision::WaitToFail => {
                    if let PendingRequest::Queued { kind, .. } = &mut self.conns[slot].waiting[index] {
                        *kind = RequestKind::Other;
                    }
                    return ControlFlow::Continue(());
                }
                Decision::WaitForCapacity => {
                    self.conns.retries_mut().push_stalled_write(slot);
                    return ControlFlow::Continue(());
                }
                Decision::Send(write) => {
                    self.send(Some(tree), port, candidate, write);
                    if index == 0 && self.slice.should_yield(port) {
                        return ControlFlow::Break(());
                    }
                    continue;
                }
                Decision::Reject(why) => Some(why),
                Decision::Execute if self.reserve_reply(tree, candidate) => None,
                Decision::Execute => return ControlFlow::Continue(()),
            };

            let conn = &mut self.conns[slot];
            let mut frames = std::mem::take(&mut conn.frames);
            conn.budget.uncharge(bytes);
            let request = self.conns.pop_request(slot).expect("it was looked at above").incoming(frames.rest());
            match rejection {
                Some(why) => self.reject(tree, now, since, slot, request, why),
                None => self.execute(tree, now, since, slot, request),
            }

            frames.advance_and_shrink(4 + bytes);
            let newly_queued = std::mem::replace(&mut self.conns[slot].frames, frames);
            assert!(newly_queued.rest().is_empty(), "a queued request that continues is not queued again");

            if self.slice.should_yield(port) {
                return ControlFlow::Break(());
            }
        }
    }

    /// Continues with queued requests: those for which the replica had no capacity, and those that waited for a
    /// reply or for the client to read. If the worker yields, [`Worker::has_ready`] stays true.
    pub fn retry(&mut self, tree: &Tree, port: &mut impl Port, now: Duration) {
        let slots = self.conns.retries_mut().take_all();
        for (index, &slot) in slots.iter().enumerate() {
            if !self.conns.contains(slot) {
                continue;
            }

            let flow = self.advance(tree, port, now, slot);
            self.conns.mark_dirty(slot);
            if flow.is_break() {
                self.conns.retries_mut().requeue(&slots[index + 1..], slot);
                return;
            }
        }
    }

    /// Returns true if [`Worker::retry`] has work that needs no capacity at the replica.
    pub fn has_ready(&self) -> bool {
        self.conns.retries().has_ready()
    }

    /// Returns true if [`Worker::retry`] has any work.
    pub fn is_stalled(&self) -> bool {
        self.waits_to_write() || self.waits_to_renew() || self.has_ready()
    }

    /// Returns true if a request waits for [`Port::has_capacity`].
    pub fn waits_to_write(&self) -> bool {
        self.conns.retries().has_stalled_writes()
    }

    /// Returns true if a handshake waits for [`Port::has_capacity_to_renew`].
    pub fn waits_to_renew(&self) -> bool {
        self.conns.retries().has_stalled_renewals()
    }
}

/// How a request is scheduled, as far as its header and its path tell.
#[inline]
fn classify(request: Incoming<'_>) -> RequestKind {
    if let Some(kind) = RequestKind::for_replica(request) {
        return kind;
    }

    match request.op.and_then(|op| piggyback::watch_flag(op, request.body())) {
        Some(sets_watch) if !keeper::may_be_extended_read(request) => RequestKind::Read { sets_watch },
        _ => RequestKind::Other,
    }
}

/// Queues the paths of piggybacked `reads` and of their write, for the statistics about their replies.
fn remember_paths(sent_paths: &mut ByteQueue, reads: &[u8], write_path: &[u8]) {
    for read in split_frames(reads).filter_map(Incoming::read) {
        sent_paths.put_frame(|out| out.extend_from_slice(first_path(OpCode::GetData, read.body())));
    }
    sent_paths.put_frame(|out| out.extend_from_slice(write_path));
}
