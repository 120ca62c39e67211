//! The hold: a member that loses its leader or its leadership keeps its clients until it serves again.
//!
//! Its unanswered requests are matched with the new leader's history, and the replies and changes are withheld. When
//! the member serves, it delivers them and sends the other requests again. `docs/internals/failover.md` has the proof.
//!
//! **Invariants**: nothing that results from a tentative transaction reaches a worker; requests are sent again only in
//! a later epoch, in their original order, before any new write, and only for a connection that still has its session.
//!
//! **Not here**: the silence of the workers and the timeout of each connection ([`crate::clients::worker`]), and how a
//! move of a session is noticed ([`super::attachments`]).

use super::attachments::Attachments;
use super::closing::CLOSING_TIMEOUT_MS;
use super::unanswered::{Forwarded, Unanswered, UnansweredSync};
use super::{Now, PendingClient, Replica, Role, TxnOrigin, keeper};
use crate::clients::changes::Changes;
use crate::clients::hold::{HoldLimits, ReleaseReason};
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use crate::options::HoldOptions;
use crate::requests::session::{ConnId, Owner, Sessions};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::keeper::Features;
use corral_proto::peer::PeerState;
use corral_proto::response::Response;
use corral_proto::{OpCode, ServerId, SessionId};
use std::time::Duration;

/// A request that is sent again.
enum Resend {
    Write(Forwarded),
    Sync(UnansweredSync),
}

impl Resend {
    fn client(&self) -> PendingClient {
        match self {
            Resend::Write(write) => write.client,
            Resend::Sync(sync) => sync.client,
        }
    }
}

/// A hold in progress.
pub(super) struct Hold {
    options: HoldOptions,
    limits: HoldLimits,
    /// When a quorum must have answered this member's votes.
    quorum_check_at: Option<Duration>,
    /// The epoch in which the member has last served.
    epoch: u32,
    /// The leader whose follower it was, and the round of that election.
    leader: Option<(ServerId, i64)>,
    /// The extensions of ClickHouse Keeper that its clients were offered.
    features: Features,
    pub(super) unanswered: Unanswered,
    changes: Changes,
}

impl Hold {
    pub(super) fn deadline(&self) -> Duration {
        self.limits.until.min(self.quorum_check_at.unwrap_or(Duration::MAX))
    }

    pub(super) fn on_looking(&mut self, now: Duration) {
        self.quorum_check_at = Some(now + self.options.timeout / 4);
    }
}

/// The beginning of a hold.
impl Replica {
    /// Enables the hold and leadership transfers. Without this call, the member behaves like those of release 0.3.0.
    /// Call it before the first link is opened.
    pub fn enable_failover(&mut self, options: HoldOptions) {
        if !self.options.peer.is_standalone {
            self.hold_options = Some(options);
        }
    }

    /// Returns true if writes must wait for admission, because the leader is changing.
    pub fn defers_writes(&self) -> bool {
        let is_paused = || self.serving && matches!(self.role, Role::Leading(_)) && !self.zab.accepts_proposals();
        self.hold_options.is_some() && (self.hold.is_some() || is_paused())
    }

    /// Holds the clients of a `role` in which this member has served, or closes their connections.
    pub(super) fn stop_serving(&mut self, role: Role, now: Duration) {
        let Some(options) = self.hold_options.filter(|options| !options.timeout.is_zero()) else {
            self.outbox.close_all(false);
            return self.forget_clients();
        };
        if self.zab.has_diverged() {
            return self.close_clients(ReleaseReason::TreeReplaced);
        }
        let Some(last_contact) = self.zab.last_contact() else { return self.close_clients(ReleaseReason::NoQuorum) };
        assert!(self.hold.is_none(), "a member that has begun to serve resumes its clients at once");

        let limits = HoldLimits { until: now + options.timeout, last_contact };
        self.outbox.begin_hold(limits);
        self.hold = Some(Box::new(Hold {
            options,
            limits,
            quorum_check_at: None,
            epoch: self.epochs().current,
            leader: if let Role::Following(following) = &role { following.leader } else { None },
            features: self.offered_features(&role),
            unanswered: self.take_unanswered(role),
            changes: Changes::default(),
        }));
    }

    fn offered_features(&self, role: &Role) -> Features {
        if self.options.rules.keeper_extensions {
            keeper::offered_features(role, &self.read_only)
        } else {
            Features::NONE
        }
    }

    fn take_unanswered(&mut self, role: Role) -> Unanswered {
        let mut leading = match role {
            Role::Following(following) => return following.into_unanswered(),
            Role::Leading(leading) => leading,
            Role::Idle => unreachable!("only a leader or a learner serves"),
        };

        for (session, attachment) in self.attachments.iter_mut() {
            attachment.has_moved |= matches!(leading.sessions.owner(session), Some(Owner::Learner(_)));
        }
        leading.resume_all_handshakes(&mut self.outbox);
        for client in leading.closings.clients() {
            self.release(client.conn, client.session, ReleaseReason::WriteLost);
        }

        let mut unanswered = Unanswered::default();
        for sync in leading.syncs {
            unanswered.push_sync(sync.client, sync.path);
        }
        unanswered
    }
}

/// The synchronization with the new leader.
impl Replica {
    /// Releases the clients if the hold has timed out, or can no longer succeed.
    pub(super) fn check_hold(&mut self, now: Duration) {
        let Some(hold) = &mut self.hold else { return };
        let is_quorum_due = hold.quorum_check_at.take_if(|at| *at <= now).is_some();
        let joins_same_epoch =
            self.zab.learner().is_some_and(|(_, learner)| !learner.is_in_discovery() && learner.epoch() <= hold.epoch);

        if self.zab.is_quorum_down() || is_quorum_due && self.zab.is_quorum_silent() {
            self.close_clients(ReleaseReason::NoQuorum);
        } else if joins_same_epoch {
            self.close_clients(ReleaseReason::SameLeader);
        } else if now >= hold.limits.until {
            self.close_clients(ReleaseReason::Timeout);
        }
    }

    /// A follower that joins the winner of the same election again has only lost its link. The timeouts of its sessions
    /// keep running on that leader, so their clients must not wait until it can be reached.
    pub(super) fn release_if_same_leader(&mut self, leader: ServerId, state: PeerState) {
        let elected = (state == PeerState::Following).then(|| (leader, self.zab.election().round()));
        if elected.is_some() && self.hold.as_ref().is_some_and(|hold| hold.leader == elected) {
            self.close_clients(ReleaseReason::SameLeader);
        }
    }

    /// Applies the oldest proposal while this member does not serve. A hold withholds the results.
    pub(super) fn apply_tentatively(&mut self, tree: &mut Tree, now: Duration) {
        // A sole voter can get here without a packet, and so before its workers have stopped reading.
        if self.hold.is_some() && self.outbox.has_hold() {
            self.close_clients(ReleaseReason::TreeReplaced);
        }
        if self.hold.is_none() {
            self.apply_one(tree, now, None);
            return;
        }

        if let Some(TxnOrigin::Client(client)) = self.proposals.front().map(|proposal| proposal.from) {
            Probe::AnsweredFromHistory.hit();
            self.answer_syncs_before(tree, client);
        }
        let mut changes = self.hold.as_mut().map(|hold| std::mem::take(&mut hold.changes)).unwrap_or_default();
        self.apply_one(tree, now, Some(&mut |change| changes.push(change)));

        let Some(hold) = &mut self.hold else { return };
        hold.changes = changes;
        if hold.changes.bytes() > hold.options.changes_bytes_max {
            self.close_clients(ReleaseReason::TooManyChanges);
        }
    }

    /// Answers the `sync` requests that a connection has sent before a `write`, which is about to be applied. The old
    /// leader got them first, so the tree has all that it had ordered by then.
    fn answer_syncs_before(&mut self, tree: &Tree, write: PendingClient) {
        let Some(syncs) = self.hold.as_mut().and_then(|hold| hold.unanswered.syncs.get_mut(&write.conn)) else {
            return;
        };
        while let Some(sync) = syncs.pop_front_if(|sync| sync.client.order < write.order) {
            Probe::SyncAnsweredFromHistory.hit();
            self.outbox.reply(sync.client, tree.last_applied(), 0, &Response::Sync(sync.path.as_deref()), false);
        }
    }

    /// Closes the connections that wait for the proposals which a truncation is about to drop.
    pub(super) fn release_truncated(&mut self) {
        let origins: Vec<TxnOrigin> = self.proposals.iter().map(|proposal| proposal.from).collect();
        for origin in origins {
            if let TxnOrigin::Client(client) = origin {
                self.release(client.conn, client.session, ReleaseReason::WriteLost);
            }
        }
    }
}

/// The end of a hold.
impl Replica {
    /// Continues the held connections. Call it right after [`Replica::serve`], if this member serves.
    pub fn resume_clients(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        if let Some(reason) = self.hold.as_ref().and_then(|hold| self.obstacle(hold)) {
            return self.close_clients(reason);
        }
        let Some(hold) = self.hold.take() else { return };
        let Unanswered { writes, syncs, renewals } = hold.unanswered;

        self.release_lost_sessions(tree, hold.limits, now.uptime);
        self.outbox.resume();
        if !mutation::is_on(Mutation::HeldWatchesMissChanges) {
            for change in hold.changes.iter() {
                self.resumed_changes.push(change);
            }
        }

        let syncs = syncs.into_values().flatten().map(Resend::Sync);
        let mut requests: Vec<Resend> = writes.into_requests().map(Resend::Write).chain(syncs).collect();
        requests.sort_unstable_by_key(|request| request.client().order);
        if mutation::is_on(Mutation::HeldWritesAreReordered) {
            requests.reverse();
        }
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

    /// Why no connection can continue in the role that has just begun.
    fn obstacle(&self, hold: &Hold) -> Option<ReleaseReason> {
        if self.epochs().current <= hold.epoch {
            return Some(ReleaseReason::SameLeader);
        }
        if self.zab.is_stale() {
            return Some(ReleaseReason::Timeout);
        }

        let has_same_features = self.offered_features(&self.role) == hold.features;
        (!self.fences_sessions() || !has_same_features || !self.takes_clients()).then_some(ReleaseReason::Incompatible)
    }

    /// Returns true if only one connection can write for a session that has not been resumed in this epoch.
    pub(super) fn fences_sessions(&self) -> bool {
        match &self.role {
            Role::Following(following) if !following.is_fenced => false,
            _ => self.hold_options.is_some(),
        }
    }

    /// Closes the connections whose hold has ended, or whose sessions the new leader does not have as their clients
    /// know them.
    fn release_lost_sessions(&mut self, tree: &Tree, limits: HoldLimits, now: Duration) {
        let mut lost = Vec::new();
        for (session, attachment) in self.attachments.iter_mut() {
            let has_moved = attachment.has_moved && !mutation::is_on(Mutation::MovedSessionsAreResumed);
            let reason = match tree.sessions().get(&session) {
                None | Some(&CLOSING_TIMEOUT_MS) => ReleaseReason::SessionEnded,
                // Its worker has closed the connection, and its client may have given up its writes long ago.
                Some(_) if limits.end_for(attachment.client.timeout_ms) <= now => ReleaseReason::Timeout,
                Some(_) if has_moved => ReleaseReason::SessionMoved,
                // A timeout that was negotiated at a resumption is not logged.
                Some(timeout_ms) if *timeout_ms != attachment.client.timeout_ms => ReleaseReason::Incompatible,
                Some(_) => continue,
            };
            lost.push((attachment.client.conn, session, reason));
        }

        for (conn, session, reason) in lost {
            self.release(conn, session, reason);
        }
    }

    fn resend(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: Resend) {
        let PendingClient { conn, session, op, .. } = request.client();
        if op != OpCode::CreateSession && self.last_connection(session) != Some(conn) {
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
            _ => self.release(conn, session, ReleaseReason::WriteLost),
        }
    }

    /// Closes a connection that cannot continue, and drops its later requests.
    pub(super) fn release(&mut self, conn: ConnId, session: SessionId, reason: ReleaseReason) {
        self.detach(conn, session);
        self.outbox.release(conn, reason);
    }

    /// Ends a hold, if there is one, by closing all connections.
    pub fn release_clients(&mut self, reason: ReleaseReason) {
        if self.hold.is_some() {
            self.close_clients(reason);
        }
    }

    fn close_clients(&mut self, reason: ReleaseReason) {
        tracing::info!("the connections of the clients are closed: {reason}");
        self.outbox.release_all(reason);
        self.forget_clients();
    }

    fn forget_clients(&mut self) {
        self.hold = None;
        self.proposals.detach_clients();
        self.attachments = Attachments::default();
        self.local_sessions = Sessions::new(self.tick_time());
    }
}
