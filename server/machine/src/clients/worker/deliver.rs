//! Takes results from the replica: replies for connections, and changes that fire watches.
//!
//! **Invariant**: the event for a change is sent before any reply that may reflect the change (R3).
//!
//! **Not here**: reads from the tree ([`super::reads`]), and requests that continue after a reply
//! ([`Worker::retry`]).

use super::Worker;
use super::attribution::{Attribution, REPLY_HEADER_BYTES, Requester};
use super::conn::{Conn, PendingRequest, Phase, RequestKind, UnsentReplies};
use super::queue::ByteQueue;
use super::withheld::Awaited;
use crate::clients::delivery::{Delivery, Item};
use crate::coverage::Probe;
use crate::requests::audit::{AuditedRequest, is_audited};
use crate::requests::refusal::Refusal;
use crate::requests::{goes_to_replica, is_write};
use crate::stages::WriteOrigin;
use crate::traffic::activity::Activity;
use crate::traffic::errors;
use crate::traffic::ranking::Measure;
use crate::traffic::sampler::{Operation, shortened};
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::ChangeRef;
use corral_net::split_frames;
use corral_proto::acl::perms;
use corral_proto::{AclList, EventType, Jute, OpCode, ReplyHeader, SessionId, WatcherEvent, Xid, Zxid};
use std::time::Duration;

struct Reply<'a> {
    xid: Xid,
    op: OpCode,
    zxid: Zxid,
    /// The frame, including its length field.
    frame: &'a [u8],
    is_last: bool,
}

impl Reply<'_> {
    fn payload(&self) -> &[u8] {
        &self.frame[4..]
    }
}

impl Worker {
    /// Sends the events and replies of one delivery, in zxid order. Requests that waited for these replies
    /// continue with the next [`Worker::retry`]. The caller must pass in *all* queued deliveries before that
    /// call: a queued read sees the newest tree, and every event up to that state must be sent before the
    /// read's reply.
    pub fn deliver(&mut self, now: Duration, delivery: &Delivery) {
        let core = usize::from(self.options.core);
        let mut changes = delivery.changes.iter().flat_map(|changes| changes.for_core(core)).peekable();
        let mut last_zxid = Zxid::ZERO;
        for item in &delivery.items {
            if let Item::Reply { zxid, .. } = item
                && !mutation::is_on(Mutation::EventsFollowAnswers)
            {
                while let Some(change) = changes.next_if(|change| change.zxid <= *zxid) {
                    assert!(change.zxid >= last_zxid, "the change {} comes after {last_zxid}", change.zxid);
                    last_zxid = change.zxid;
                    self.notify(now, change);
                }
            }
            self.deliver_item(now, delivery, item);
        }

        for change in changes {
            self.notify(now, change);
        }
    }

    fn deliver_item(&mut self, now: Duration, delivery: &Delivery, item: &Item) {
        match item {
            Item::Reply { conn, xid, op, zxid, frame, last } => {
                let Some(slot) = self.conns.slot(*conn) else {
                    self.conns.stats_mut().late_replies += 1;
                    return;
                };
                let frame = &delivery.bytes[frame.clone()];
                let reply = Reply { xid: *xid, op: *op, zxid: *zxid, frame, is_last: *last };
                self.deliver_reply(now, delivery, slot, &reply);
            }
            Item::Watch { conn, kind, path } => {
                if let Some(slot) = self.conns.slot(*conn) {
                    let path = str::from_utf8(&delivery.bytes[path.clone()]).expect("the replica has decoded it");
                    self.watches.add(*kind, path, slot);
                }
            }
            Item::CaughtUp { conn } => {
                if let Some(slot) = self.conns.slot(*conn) {
                    self.caught_up(slot);
                }
            }
            Item::Session { conn, opened } => {
                if let Some(slot) = self.conns.slot(*conn) {
                    self.finish_handshake(now, slot, *opened);
                }
            }
            Item::Lease { conn, slack, upgraded_at } => {
                if let Some(slot) = self.conns.slot(*conn) {
                    self.begin_lease(slot, *slack, *upgraded_at);
                }
            }
            Item::Confirmed(number) => self.on_confirmed(*number),
            Item::Close { conn } => {
                if let Some(slot) = self.conns.slot(*conn) {
                    // A connection that has lost its session gets nothing more, not even queued output.
                    // But a client that closed its own session gets that reply, whatever it sent after
                    // the request.
                    if !matches!(self.conns[slot].phase, Phase::Closing) {
                        self.conns[slot].out = ByteQueue::default();
                    }
                    self.conns.hang_up(slot);
                }
            }
            Item::CloseAll { read_only } => {
                self.read_only = *read_only;
                self.hang_up_all();
            }
            Item::Hold(limits) => self.begin_hold(now, *limits),
            Item::Resume => self.resume(),
            Item::Release { conn: None, reason } => self.release_all(*reason),
            Item::Release { conn: Some(conn), reason } => {
                if let Some(slot) = self.conns.slot(*conn) {
                    self.release(slot, *reason);
                }
            }
            Item::Features(features) => self.features = *features,
        }
    }

    /// Completes the oldest request of a connection, and queues its reply for the client.
    fn deliver_reply(&mut self, now: Duration, delivery: &Delivery, slot: u32, reply: &Reply<'_>) {
        let Some(PendingRequest::Sent { xid, since, bytes, kind }) = self.conns.pop_request(slot) else {
            panic!("a reply without a request");
        };
        let (conn, spare_buffers, attribution) = self.conns.with_attribution(slot);
        measure_reply(conn, attribution, now, delivery, reply);
        conn.sampled_multis.on_reply(xid);
        conn.on_reply(kind, bytes);
        self.in_flight -= 1;
        if matches!(kind, RequestKind::Read { sets_watch: true }) {
            // The watch itself follows in this delivery.
            self.watches.forget(conn.expected_watches.pop_front().expect("it was recorded with the read"));
        }
        let extended = if kind == RequestKind::ExtendedWrite { conn.extended_writes.pop_front() } else { None };

        if is_audited(reply.op)
            && let Some((identities, body)) = conn.audited.pop_front()
            && let Some((session, _)) = conn.session
        {
            let request = AuditedRequest { session, who: &identities, op: reply.op, body: &body };
            request.log(&self.options.access, Some(reply.payload()));
        }

        // A closing connection has already got its last message.
        if !matches!(conn.phase, Phase::Open(_)) {
            return;
        }

        // On a follower, the order of replies is up to the leader, which is another process.
        if xid != reply.xid {
            return self.on_misplaced_reply(slot, xid, reply.xid);
        }

        conn.withheld.on_write();
        if let Some(write) = extended {
            let Some(translated) = write.translate(reply.payload()) else {
                return self.on_misplaced_reply(slot, xid, reply.xid);
            };
            spare_buffers.lend(&mut conn.out, reply.frame.len());
            conn.out.put_frame(|out| out.extend_from_slice(&translated));
        } else {
            spare_buffers.lend(&mut conn.out, reply.frame.len());
            conn.out.extend(reply.frame);
        }

        if reply.is_last {
            conn.phase = Phase::Closing;
            conn.has_final_reply = conn.has_sent_close;
        }

        // Replies to one connection come in runs, and one retry is enough for them.
        if conn.sent < conn.waiting.len() {
            self.conns.retries_mut().push_ready_coalesced(slot);
        }
        self.conns.measure_reply(reply.frame.len());
        self.conns.count_answer(now, since, slot, reply.op, xid, reply.zxid);
    }

    /// Closes a connection whose oldest request does not match the reply, and discards its output.
    fn on_misplaced_reply(&mut self, slot: u32, request_xid: Xid, reply_xid: Xid) {
        tracing::error!(
            "closing a client connection: its request {} was matched with the reply to request {}",
            request_xid.0,
            reply_xid.0
        );
        self.conns.counters_mut().misplaced_replies += 1;
        self.conns[slot].out = ByteQueue::default();
        self.conns.hang_up(slot);
    }

    /// Remembers the restored watches that the creation of a protected node is about to use up.
    fn withhold_creation(&mut self, change: ChangeRef<'_>) {
        for slot in self.watches.restored_watchers(change.path) {
            let conn = &mut self.conns[slot];
            if self.access.allows(&conn.identities, change.acl.list(), perms::READ) {
                continue;
            }

            if !conn.withheld.insert(Awaited::Creation, change.path) {
                self.conns.record_refusal(slot, Refusal::WithheldWatches);
            }
        }
    }

    /// Passes a change to the long reads, and sends an event to each connection whose watch it fires.
    fn notify(&mut self, now: Duration, change: ChangeRef<'_>) {
        self.long_lists.on_change(change);
        self.long_reads.on_change(change);
        if change.kind == EventType::NodeCreated && change.acl.list() != AclList::OPEN {
            self.withhold_creation(change);
        }

        let notified = self.watches.fire(change.kind, change.path);
        self.conns.stats_mut().record_notified(change.kind, notified.len());

        for slot in notified {
            let conn = &mut self.conns[slot];
            // The watch is used up even if the client may not read the node (CVE-2024-23944).
            let may_read = self.access.allows(&conn.identities, change.acl.list(), perms::READ);
            if !may_read || !matches!(conn.phase, Phase::Open(_)) {
                continue;
            }

            conn.withheld.on_event(change.kind, change.path);
            let out = self.long_lists.events_of(slot).unwrap_or(&mut conn.out);
            let before = out.rest().len();
            out.put_frame(|out| {
                ReplyHeader { xid: Xid::NOTIFICATION, zxid: change.zxid, error: 0 }.encode(out);
                WatcherEvent { kind: change.kind, path: change.path }.encode(out);
            });

            let bytes = out.rest().len() - before;
            conn.counters.sent += 1;
            conn.events.charge(bytes);
            if conn.events.is_exceeded() {
                Probe::SlowWatcherClosed.hit();
                conn.out = ByteQueue::default();
                conn.phase = Phase::Closing;
                self.conns.record_refusal(slot, Refusal::UnreadEvents);
            }

            let counters = self.conns.counters_mut();
            counters.sent += 1;
            counters.event_bytes += bytes as u64;
            let event = Operation { activity: Activity::Event, path: change.path.as_bytes() };
            self.conns.attribute(now, slot, Measure::Bytes, event, bytes);
            self.conns.mark_dirty(slot);
            if self.conns[slot].has_outgrown_charge() {
                self.conns.recharge(slot);
                self.enforce_accounts();
            }
        }
    }
}

/// Takes the path of the oldest sent request, and uses it for the measurements of its reply.
fn measure_reply(
    conn: &mut Conn,
    attribution: &mut Attribution,
    now: Duration,
    delivery: &Delivery,
    reply: &Reply<'_>,
) {
    let mut paths = std::mem::take(&mut conn.sent_paths);
    let path = split_frames(paths.rest()).next().expect("each sent request has a path");
    if !goes_to_replica(reply.op) {
        attribution.read(now, &mut conn.requester(), reply.op, path, reply.frame.len() - REPLY_HEADER_BYTES);
    } else if matches!(conn.phase, Phase::Open(_)) {
        record_unsent(conn, delivery, reply, path);
    }

    match errors::in_reply(reply.op, reply.payload()) {
        None => {}
        Some(error) if reply.op == OpCode::Multi => {
            let session = conn.session.map_or(SessionId::NONE, |(session, _)| session);
            let mut requester = Requester { session, identities: &conn.identities, cached: &mut conn.described };
            attribution.fail_multi(now, &mut requester, &conn.sampled_multis, reply.xid, error);
        }
        Some(error) => attribution.fail(now, &mut conn.requester(), reply.op, path, error),
    }

    paths.advance_and_shrink(4 + path.len());
    conn.sent_paths = paths;
}

/// Records a reply for the latency of the `reply` stage, which ends when the socket has taken it.
fn record_unsent(conn: &mut Conn, delivery: &Delivery, reply: &Reply<'_>, path: &[u8]) {
    // A `sync` has the zxid of the write before it.
    let mut slowest = delivery.slowest.as_ref().filter(|write| write.zxid == reply.zxid && is_write(reply.op)).cloned();
    if let Some(write) = &mut slowest {
        write.origin = Some(WriteOrigin { client: conn.requester().client().clone(), path: shortened(path).into() });
    }

    let unsent = conn.unsent.get_or_insert(UnsentReplies { applied: delivery.applied, count: 0, slowest: None });
    unsent.count += 1;
    // The first one has waited longest.
    if unsent.slowest.is_none() {
        unsent.slowest = slowest;
    }
}
