//! Collects what the replica has to deliver to the workers, in one [`Delivery`] for each core.
//!
//! **Invariants**: an item goes to the core that owns its connection; each core gets its items in the order in which
//! they were added; the byte ranges of an item refer to the delivery that contains it; during a hold, the items for
//! single connections are withheld.
//!
//! **Not here**: when deliveries are handed over ([`crate::event_loop`]), and their effect
//! ([`crate::clients::worker`]).

use super::PendingClient;
use crate::clients::delivery::{Delivery, Item};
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

/// The pending deliveries, indexed by core.
pub(super) struct Outbox {
    deliveries: Vec<Delivery>,
    /// What is delivered if the current hold ends well.
    withheld: Option<Vec<Delivery>>,
}

impl Outbox {
    pub(super) fn new(cores: usize) -> Outbox {
        Outbox { deliveries: (0..cores).map(|_| Delivery::default()).collect(), withheld: None }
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

    /// Completes a handshake with the session that was opened or resumed.
    pub(super) fn accept_session(&mut self, conn: ConnId, session: SessionId, timeout_ms: i32) {
        self.delivery_for(conn).items.push(Item::Session { conn, opened: Some((session, timeout_ms)) });
    }

    /// Completes a handshake whose session cannot be resumed.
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
        self.broadcast(|| Item::CloseAll { read_only });
    }

    /// Silences the workers, and withholds all further items for their connections.
    pub(super) fn begin_hold(&mut self, limits: HoldLimits) {
        self.broadcast(|| Item::Hold(limits));
        self.withheld = Some(self.deliveries.iter().map(|_| Delivery::default()).collect());
    }

    /// Ends a hold, and delivers what was withheld.
    pub(super) fn resume(&mut self) {
        for (delivery, withheld) in self.deliveries.iter_mut().zip(self.withheld.take().unwrap_or_default()) {
            delivery.append(withheld);
        }
        self.broadcast(|| Item::Resume);
    }

    /// Closes all connections at a change of leader, and drops what was withheld.
    pub(super) fn release_all(&mut self, reason: ReleaseReason) {
        self.withheld = None;
        self.broadcast(|| Item::Release { conn: None, reason });
    }

    /// Tells all workers which extensions of ClickHouse Keeper to offer.
    pub(super) fn publish_features(&mut self, features: Features) {
        self.broadcast(|| Item::Features(features));
    }

    fn broadcast(&mut self, item: impl Fn() -> Item) {
        for delivery in &mut self.deliveries {
            delivery.items.push(item());
        }
    }

    /// Returns true if a worker has yet to be told of an [`Outbox::close_all`].
    pub(super) fn has_close_all(&self) -> bool {
        self.has(|item| matches!(item, Item::CloseAll { .. }))
    }

    /// The same for [`Outbox::begin_hold`].
    pub(super) fn has_hold(&self) -> bool {
        self.has(|item| matches!(item, Item::Hold(_)))
    }

    /// The same for [`Outbox::release_all`].
    pub(super) fn has_release_all(&self) -> bool {
        self.has(|item| matches!(item, Item::Release { conn: None, .. }))
    }

    fn has(&self, is_wanted: impl Fn(&Item) -> bool) -> bool {
        self.deliveries.iter().flat_map(|delivery| &delivery.items).any(is_wanted)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.deliveries.iter().all(|delivery| delivery.items.is_empty())
    }

    /// The pending items of a core.
    pub(super) fn items(&self, core: usize) -> &[Item] {
        &self.deliveries[core].items
    }

    /// Takes the pending delivery of a core.
    pub(super) fn take(&mut self, core: usize) -> Delivery {
        self.deliveries[core].take()
    }

    fn delivery_for(&mut self, conn: ConnId) -> &mut Delivery {
        &mut self.withheld.as_mut().unwrap_or(&mut self.deliveries)[usize::from(conn.core)]
    }
}
