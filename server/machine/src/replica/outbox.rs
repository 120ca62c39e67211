//! Collects what the replica has to deliver to the workers, in one [`Delivery`] for each core.
//!
//! **Invariants**: an item goes to the core that owns its connection; each core gets its items in the order in which
//! they were added; the byte ranges of an item refer to the delivery that contains it.
//!
//! **Not here**: when deliveries are handed over ([`crate::event_loop`]), and their effect
//! ([`crate::clients::worker`]).

use super::PendingClient;
use crate::clients::delivery::{Delivery, Item, ReportNumber};
use crate::clients::hold::{HoldLimits, ReleaseReason};
use crate::clients::worker::{View, answer_piggybacked};
use crate::requests::ReadsWithWrite;
use crate::requests::authorizer::Authorizer;
use crate::requests::refusal::{Refusal, Refusals};
use crate::requests::session::ConnId;
use corral_engine::Tree;
use corral_net::put_frame;
use corral_proto::keeper::Features;
use corral_proto::response::Response;
use corral_proto::{Jute, ReplyHeader, SessionId, Zxid};
use std::time::Duration;

/// The pending deliveries, indexed by core.
pub struct Outbox {
    deliveries: Vec<Delivery>,
    stops_readers: bool,
}

impl Outbox {
    pub(super) fn new(cores: usize) -> Outbox {
        Outbox { deliveries: (0..cores).map(|_| Delivery::default()).collect(), stops_readers: false }
    }

    /// Encodes the reply to a request. If it is the `last` one, the connection is closed after it.
    pub(super) fn reply(&mut self, client: PendingClient, zxid: Zxid, error: i32, body: &Response<'_>, last: bool) {
        let PendingClient { conn, xid, op, .. } = client;
        let delivery = self.delivery_for(conn);

        let start = delivery.bytes.len();
        put_frame(&mut delivery.bytes, |out| {
            ReplyHeader { xid, zxid, error }.encode(out);
            body.encode(out);
        });
        let frame = start..delivery.bytes.len();
        delivery.items.push(Item::Reply { conn, xid, op, zxid, frame, last });
    }

    /// Answers the reads that a connection sent right before a write. The tree is in the state before this
    /// write.
    pub(super) fn answer_reads(
        &mut self,
        tree: &Tree,
        access: &Authorizer,
        reads: ReadsWithWrite,
        refusals: &mut Refusals,
    ) {
        let view = View { tree, access, who: &reads.identities, session: reads.session };
        if !answer_piggybacked(&view, reads.conn, &reads.frames, self.delivery_for(reads.conn)) {
            refusals.record(Refusal::ReplyTooLong, reads.session, &reads.identities);
        }
    }

    pub(super) fn accept_session(&mut self, conn: ConnId, session: SessionId, timeout_ms: i32) {
        self.delivery_for(conn).items.push(Item::Session { conn, opened: Some((session, timeout_ms)) });
    }

    /// Makes a connection need a lease for its session.
    pub(super) fn require_lease(&mut self, conn: ConnId, slack: Duration, upgraded_at: Option<Duration>) {
        self.delivery_for(conn).items.push(Item::Lease { conn, slack, upgraded_at });
    }

    pub(super) fn confirm_report(&mut self, core: usize, number: ReportNumber) {
        self.deliveries[core].items.push(Item::Confirmed(number));
    }

    pub(super) fn reject_session(&mut self, conn: ConnId) {
        self.delivery_for(conn).items.push(Item::Session { conn, opened: None });
    }

    /// Resumes a handshake that has waited for a transaction.
    pub(super) fn resume_handshake(&mut self, conn: ConnId) {
        self.delivery_for(conn).items.push(Item::CaughtUp { conn });
    }

    /// Closes a connection without another message.
    pub(super) fn close(&mut self, conn: ConnId) {
        self.delivery_for(conn).items.push(Item::Close { conn });
    }

    /// Closes a connection that a change of leader has interrupted.
    pub(super) fn release(&mut self, conn: ConnId, reason: ReleaseReason) {
        self.delivery_for(conn).items.push(Item::Release { conn: Some(conn), reason });
    }

    /// Closes all connections. Afterwards this member serves read-only clients, or not.
    pub(super) fn close_all(&mut self, read_only: bool) {
        self.stops_readers = true;
        self.broadcast(|| Item::CloseAll { read_only });
    }

    /// Silences the workers. Returns an empty outbox for what is withheld from them.
    pub(super) fn begin_hold(&mut self, limits: HoldLimits) -> Outbox {
        self.stops_readers = true;
        self.broadcast(|| Item::Hold(limits));
        Outbox::new(self.deliveries.len())
    }

    /// Appends what a hold has withheld.
    pub(super) fn append(&mut self, withheld: Outbox) {
        for (delivery, withheld) in self.deliveries.iter_mut().zip(withheld.deliveries) {
            delivery.append(withheld);
        }
    }

    pub(super) fn resume(&mut self) {
        self.broadcast(|| Item::Resume);
    }

    /// Closes all connections at a change of leader.
    pub(super) fn release_all(&mut self, reason: ReleaseReason) {
        self.stops_readers = true;
        self.broadcast(|| Item::Release { conn: None, reason });
    }

    pub(super) fn publish_features(&mut self, features: Features) {
        self.broadcast(|| Item::Features(features));
    }

    fn broadcast(&mut self, item: impl Fn() -> Item) {
        for delivery in &mut self.deliveries {
            delivery.items.push(item());
        }
    }

    /// Returns true if a worker has yet to be told to hold or to close all of its connections. It may still read the
    /// tree, so no synchronization may change that until then.
    pub fn stops_readers(&self) -> bool {
        self.stops_readers
    }

    pub fn is_empty(&self) -> bool {
        self.deliveries.iter().all(|delivery| delivery.items.is_empty())
    }

    pub fn has_delivery(&self, core: usize) -> bool {
        !self.deliveries[core].items.is_empty()
    }

    pub(super) fn take(&mut self, core: usize) -> Delivery {
        let delivery = self.deliveries[core].take();
        self.stops_readers = self.stops_readers && !self.is_empty();
        delivery
    }

    fn delivery_for(&mut self, conn: ConnId) -> &mut Delivery {
        &mut self.deliveries[usize::from(conn.core)]
    }
}
