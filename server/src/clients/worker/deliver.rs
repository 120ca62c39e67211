//! Takes results from the replica: replies for connections, and changes that fire watches.
//!
//! **Invariant**: the event for a change is sent before any reply that may reflect the change (R3).
//!
//! **Not here**: reads from the tree ([`super::reads`]), and requests that continue after a reply
//! ([`Worker::retry`]).

use super::Worker;
use super::conn::{Conn, PendingRequest, Phase, RequestKind, UnsentReplies};
use super::queue::ByteQueue;
use crate::clients::delivery::{Delivery, Item};
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use crate::requests::audit::{AuditedRequest, is_audited};
use crate::requests::{goes_to_replica, is_write};
use corral_engine::tree::Change;
use corral_proto::acl::perms;
use corral_proto::{AclList, Jute, ReplyHeader, WatcherEvent, Xid, Zxid};
use std::time::Duration;

impl Worker {
    /// Sends the events and replies of one delivery, in zxid order. Requests that waited for these replies
    /// continue with the next [`Worker::retry`]. The caller must pass in *all* queued deliveries before that
    /// call: a held read sees the newest tree, and every event up to that state must be sent before the
    /// read's reply.
    pub fn deliver(&mut self, now: Duration, delivery: &Delivery) {
        let mut changes = delivery.changes.iter().flat_map(|changes| changes.iter()).peekable();
        let mut last_zxid = Zxid::ZERO;
        for item in &delivery.items {
            if let Item::Reply { zxid, .. } = item
                && !mutation::is_on(Mutation::EventsFollowAnswers)
            {
                while let Some(change) = changes.next_if(|change| change.zxid <= *zxid) {
                    assert!(change.zxid >= last_zxid, "the change {} comes after {last_zxid}", change.zxid);
                    last_zxid = change.zxid;
                    self.notify(change);
                }
            }
            match item {
                Item::Reply { conn, xid, op, zxid, frame, last } => {
                    if let Some(slot) = self.slot(*conn) {
                        let conn = &mut self.conns[slot as usize];
                        let Some(PendingRequest::Sent { xid: asked, since, bytes, kind }) = conn.waiting.pop_front()
                        else {
                            panic!("a reply without a request");
                        };
                        conn.sent -= 1;
                        if let RequestKind::Read { sets_watch } = kind {
                            conn.reads_sent -= 1;
                            self.watching_reads -= usize::from(sets_watch);
                        } else {
                            conn.writes_in_flight.remove(bytes);
                        }
                        self.unanswered.remove(bytes);
                        self.sent -= 1;
                        self.sent_bytes.release(bytes);
                        let extended = conn.extended_writes.pop_front_if(|_| kind == RequestKind::ExtendedWrite);
                        if is_audited(*op)
                            && let Some((who, body)) = conn.audited.pop_front()
                            && let Some((session, _)) = conn.session
                        {
                            let request = AuditedRequest { session, who: &who, op: *op, body: &body };
                            request.log(&self.options.access, Some(&delivery.bytes[frame.start + 4..frame.end]));
                        }
                        // A closing connection has already got its last message.
                        if !matches!(conn.phase, Phase::Open(_)) {
                            continue;
                        }
                        // On a follower, the order of replies is up to the leader, which is another process.
                        let translated =
                            extended.map(|write| write.translate(&delivery.bytes[frame.start + 4..frame.end]));
                        if asked != *xid || translated == Some(None) {
                            tracing::error!(
                                "closing a client connection: its request {} was matched with the reply to request {}",
                                asked.0,
                                xid.0
                            );
                            self.counters.misplaced_replies += 1;
                            conn.out = ByteQueue::default();
                            self.hang_up(slot);
                            continue;
                        }
                        self.spare_buffers.lend(&mut conn.out, frame.len());
                        match translated.flatten() {
                            Some(reply) => conn.out.put_frame(|out| out.extend_from_slice(&reply)),
                            None => conn.out.extend(&delivery.bytes[frame.clone()]),
                        }
                        if goes_to_replica(*op) {
                            let applied = delivery.applied;
                            let unsent = conn.unsent.get_or_insert(UnsentReplies { applied, count: 0, slowest: None });
                            unsent.count += 1;
                            // The first one has waited longest. A `sync` has the zxid of the write before it.
                            if unsent.slowest.is_none() && is_write(*op) {
                                unsent.slowest = delivery.slowest.as_ref().filter(|write| write.zxid == *zxid).cloned();
                            }
                        }
                        if *last {
                            conn.phase = Phase::Closing;
                        }
                        // Replies to one connection come in runs, and one look is enough for them.
                        if conn.sent < conn.waiting.len() && self.ready.last() != Some(&slot) {
                            self.ready.push(slot);
                        }
                        self.count_answer(now, since, slot, *op, *xid, *zxid);
                    } else {
                        self.stats.late_replies += 1;
                    }
                }
                Item::Watch { conn, kind, path } => {
                    if let Some(slot) = self.slot(*conn) {
                        let path = str::from_utf8(&delivery.bytes[path.clone()]).expect("the replica has decoded it");
                        self.watches.add(*kind, path, slot);
                    }
                }
                Item::CaughtUp { conn } => {
                    if let Some(slot) = self.slot(*conn) {
                        self.caught_up(slot);
                    }
                }
                Item::Session { conn, opened } => {
                    if let Some(slot) = self.slot(*conn) {
                        self.session(now, slot, *opened);
                    }
                }
                Item::Close { conn } => {
                    if let Some(slot) = self.slot(*conn) {
                        // A connection that has lost its session gets nothing more, not even queued output.
                        // But a client that closed its own session gets that reply, whatever it sent after
                        // the request.
                        if !matches!(self.conns[slot as usize].phase, Phase::Closing) {
                            self.conns[slot as usize].out = ByteQueue::default();
                        }
                        self.hang_up(slot);
                    }
                }
                Item::CloseAll { read_only } => {
                    self.read_only = *read_only;
                    self.hang_up_all();
                }
                Item::Features(features) => self.features = *features,
            }
        }
        changes.for_each(|change| self.notify(change));
    }

    /// Closes all connections that have or request a session.
    pub fn hang_up_all(&mut self) {
        let served = |(slot, conn): (usize, &Conn)| match conn.phase {
            Phase::Open(_) | Phase::Opening { .. } => Some(slot as u32),
            Phase::New | Phase::Queued | Phase::Closing => None,
        };
        let served: Vec<u32> = self.conns.iter().filter_map(served).collect();
        served.into_iter().for_each(|slot| self.hang_up(slot));
    }

    fn notify(&mut self, change: &Change) {
        self.long_lists.on_change(change);
        self.long_reads.on_change(change);
        let notified = self.watches.fire(change);
        self.stats.record_notified(change.kind, notified.len());
        for slot in notified {
            let acl = AclList::from_encoded(&change.acl).expect("the tree has valid lists");
            let conn = &mut self.conns[slot as usize];
            // The watch is used up even if the client may not read the node (CVE-2024-23944).
            if !self.options.access.allows(&conn.identities, acl, perms::READ) || !matches!(conn.phase, Phase::Open(_))
            {
                continue;
            }
            let out = self.long_lists.events_of(slot).unwrap_or(&mut conn.out);
            let before = out.rest().len();
            out.put_frame(|out| {
                ReplyHeader { xid: Xid::NOTIFICATION, zxid: change.zxid, error: 0 }.encode(out);
                WatcherEvent { kind: change.kind, path: &change.path }.encode(out);
            });
            conn.counters.sent += 1;
            self.counters.sent += 1;
            let bytes = out.rest().len() - before;
            self.counters.event_bytes += bytes as u64;
            conn.events.hold(bytes);
            if conn.events.is_exceeded() {
                Probe::SlowWatcherClosed.hit();
                self.counters.slow_watchers += 1;
                conn.out = ByteQueue::default();
                conn.phase = Phase::Closing;
            }
            self.dirty.push(slot);
        }
    }
}
