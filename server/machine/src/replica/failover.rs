//! The requests that a change of leader interrupts. They are taken from the role that ends, matched with the new
//! leader's history, and sent again if that lacks them. `server/machine/README.md` has the proof.
//!
//! **Invariant**: requests are sent again only in a later epoch, in their original order, before any new write, and
//! only for a connection that still has its session.
//!
//! **Not here**: whether the clients are held ([`super::service`], [`super::hold`]), and how a move of a session is
//! noticed ([`super::sessions::attachments`]).

use super::following::request_packet;
use super::hold::{Event, FormerRole, Hold};
use super::unanswered::{Forwarded, Resend, UnansweredSync};
use super::{Now, PendingClient, Replica, Role, TxnOrigin, charge};
use crate::clients::hold::ReleaseReason;
use crate::coverage::Probe;
use crate::requests::ReadsWithWrite;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::GroupCommit;
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::{Jute, OpCode};
use corral_zab::dialect::Dialect;
use std::time::Duration;

impl Replica {
    /// Returns true if writes must wait for admission, because the leader is changing, may have been deposed, or is
    /// ending the sessions of a backup.
    pub fn defers_writes(&self) -> bool {
        let is_paused = || self.is_serving() && matches!(self.role, Role::Leading(_)) && !self.zab.accepts_proposals();
        let is_changing = self.options.peer.has_failover() && (self.clients.is_holding() || is_paused());
        is_changing || self.may_be_deposed() || self.leading().is_some_and(|leading| leading.closings.is_closing_all())
    }

    /// Makes a leader that was paused order nothing until a quorum has answered it. If it was deposed, its clients'
    /// writes would be truncated, and their connections closed. Call this before it takes any request. A second pause
    /// does not replace the round, or a leader that pauses in every turn would never order anything.
    #[inline]
    pub fn notice_pause(&mut self, now: Duration) {
        if self.zab.has_missed_heartbeats(now)
            && !self.may_be_deposed()
            && !mutation::is_on(Mutation::PausedLeadersOrderWrites)
            && let Role::Leading(leading) = &mut self.role
        {
            leading.round_after_pause = self.zab.request_round(None);
        }
    }

    pub fn may_be_deposed(&self) -> bool {
        self.leading().is_some_and(|leading| !self.zab.is_confirmed(leading.round_after_pause))
    }

    /// Handles a write of a client that the next leader does not have. Its body is gone, but `closeSession` has none.
    /// No client would repeat that, so its locks would stay until the session expires.
    pub(super) fn on_truncated_write(&mut self, client: PendingClient, reads: Option<ReadsWithWrite>) {
        let PendingClient { conn, session, op, .. } = client;
        let (OpCode::CloseSession, Some(hold)) = (op, self.clients.hold_mut()) else {
            return self.clients.release(conn, session, ReleaseReason::WriteLost);
        };

        let number = self.request_numbers.next();
        let request = ForwardedRequest { session, xid: number, op: op.code(), body: &[] };
        let packet = request_packet(request.to_vec().into(), None);
        let charge = charge(0, reads.as_ref());
        hold.unanswered.writes.push(Forwarded { number, client, packet, reads, charge });
    }

    /// Ends the role in which this member has served.
    pub(super) fn stop_serving(&mut self, now: Duration) {
        let former = FormerRole { epoch: self.epochs().current, leader: None, features: self.offered_features() };
        match std::mem::replace(&mut self.role, Role::Idle) {
            Role::Following(following) => {
                let former = FormerRole { leader: following.leader, ..former };
                self.clients.stop(&self.zab, former, following.into_unanswered(), &mut self.proposals, now);
            }
            Role::Leading(mut leading) => {
                self.clients.stop(&self.zab, former, leading.take_unanswered(), &mut self.proposals, now);
                if self.clients.is_holding() {
                    leading.leave_to_hold(&mut self.clients);
                }
            }
            Role::Idle => unreachable!("only a leader or a learner serves"),
        }
    }

    /// Releases the held clients, because the tree is about to be replaced.
    pub fn before_tree_is_replaced(&mut self) {
        self.clients.check_hold(Event::TreeReplaced, &mut self.proposals);
    }

    /// Applies the oldest proposal while this member does not serve. A hold withholds the results.
    pub(super) fn apply_tentatively(&mut self, tree: &mut Tree, now: Duration) {
        // A sole voter can get here without a packet, and so before its workers have stopped reading.
        if self.clients.outbox().stops_readers() {
            self.clients.check_hold(Event::TreeReplaced, &mut self.proposals);
        }
        let Some(hold) = self.clients.hold_mut() else {
            self.apply_one(tree, now, None);
            return;
        };

        if let Some(TxnOrigin::Client(client)) = self.proposals.front().map(|proposal| proposal.from) {
            Probe::AnsweredFromHistory.hit();
            hold.answer_syncs_before(tree, client);
        }
        let mut changes = std::mem::take(&mut hold.changes);
        self.apply_one(tree, now, Some(&mut |change| changes.push(change)));

        if let Some(hold) = self.clients.hold_mut() {
            hold.changes = changes;
            self.clients.check_hold(Event::Applied, &mut self.proposals);
        }
    }

    /// Continues the connections of the `hold` that [`Replica::serve`] has just returned.
    pub fn resume_clients(&mut self, hold: Hold, tree: &Tree, log: &mut GroupCommit, now: Now) {
        let event = Event::Serves {
            epoch: self.epochs().current,
            is_stale: self.zab.is_stale(),
            // ZooKeeper lets any connection write for a session that has not been resumed in this epoch.
            can_continue: self.zab.dialect() == Dialect::Corral && self.takes_clients(),
            features: self.offered_features(),
        };
        let Some(unanswered) = self.clients.resume(hold, event, tree, &mut self.proposals, now.uptime) else { return };

        let (requests, renewals) = unanswered.into_requests();
        tracing::info!(
            "the clients were held through the change of leader, with {} unanswered requests",
            requests.len()
        );
        for request in requests {
            self.resend(tree, log, now, request);
        }
        for renewal in renewals {
            Probe::HandshakeRepeated.hit();
            self.renew_session(now, renewal);
        }
    }

    fn resend(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: Resend) {
        let PendingClient { conn, session, op, .. } = request.client();
        if op != OpCode::CreateSession && self.clients.last_connection(session) != Some(conn) {
            return;
        }

        match (&mut self.role, request) {
            (Role::Following(following), Resend::Write(write)) => {
                Probe::RequestForwardedAgain.hit();
                following.forward(write, &mut self.actions);
            }
            (Role::Following(following), Resend::Sync(UnansweredSync { client, path })) => {
                following.forward_sync(client, path, self.request_numbers.next(), None, &mut self.actions);
            }
            (Role::Leading(_), Resend::Sync(sync)) => self.sync(tree, sync.client, sync.path.as_deref()),
            (Role::Leading(_), Resend::Write(write)) if self.zab.accepts_proposals() => {
                Probe::ForwardedRequestSequenced.hit();
                self.sequence_forwarded(tree, log, now, write);
            }
            // An earlier request has ended the new leadership, too.
            _ => self.clients.release(conn, session, ReleaseReason::WriteLost),
        }
    }
}
