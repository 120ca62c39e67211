//! Early commit: the leader sends its own `ACK` to each follower that forms a quorum with it. That follower commits a
//! proposal as soon as its own disk has it, too, and so saves the round trip of its `ACK` and the `COMMIT`.
//!
//! This is safe for the same reason as any commit: a quorum has made the proposal durable in this epoch, before either
//! member has promised a later one. What is new is that the leader does not know of every commit. If the follower's
//! `ACK` is lost and it reconnects, a synchronization would truncate a write that a client has seen. So the end of its
//! log counts as its acknowledgement. If it has lost its log, its synchronization is *deferred* until the leader has
//! committed everything that it may have committed. If no synchronized quorum is left for that, the leader steps down,
//! and the next epoch begins with those proposals.
//!
//! **Invariants**: the leader acknowledges only what is durable, only to a synchronized voter that has requested it,
//! and nothing while a reconfiguration is pending. An acknowledgement never overtakes the reply to an earlier `sync` on
//! its link.
//!
//! **Not here**: `COMMIT`, which is sent as without this extension (`commit`), the follower's side
//! ([`crate::learner`]), and the bound on stale reads while the leader cannot commit (`crate::peer`).

use super::{LeaderAction, Leadership, LearnerHandler, LinkId, Phase, Stage, UP_TO_DATE};
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::message::Message;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};

impl Leadership {
    /// Lets this leader send its acknowledgements to the followers that request them.
    pub(crate) fn enable_early_commit(&mut self) {
        self.offers_early_commit = true;
    }

    /// Tells the followers that may commit early what is durable here and not committed yet.
    pub(super) fn acknowledge_to_followers(&mut self, out: &mut Vec<LeaderAction>) {
        let is_changing = self.membership.pending().is_some() || self.is_resigning;
        let durable =
            if mutation::is_on(Mutation::EarlyCommitsIgnoreTheLeadersDisk) { self.proposed() } else { self.durable };
        if self.phase != Phase::Broadcast
            || durable <= self.committed
            || is_changing && !mutation::is_on(Mutation::EarlyCommitsIgnoreChanges)
        {
            return;
        }

        for (link, learner) in self.learners.iter().filter(|(_, it)| it.acceptance.commits_early && it.votes) {
            // A client's write must not be answered before its earlier `sync`.
            let pending_sync = self.syncs.iter().find(|sync| sync.link == *link);
            let upto = match pending_sync {
                Some(sync) if !mutation::is_on(Mutation::EarlyCommitsOvertakeSyncs) => durable.min(sync.upto),
                _ => durable,
            };

            let is_quorum = self.membership.ensemble().is_quorum(|voter| voter == self.me || voter == learner.sid);
            if is_quorum
                && upto > self.committed
                && self.acknowledged_to.get(&learner.sid).is_none_or(|sent| upto > *sent)
            {
                self.acknowledged_to.insert(learner.sid, upto);
                out.push(LeaderAction::Send(*link, Message::about(PacketKind::Ack, upto)));
            }
        }
    }

    /// The newest proposal that this leader has not committed, but a server with this id may have. It may since have
    /// lost its disk.
    pub(crate) fn possibly_committed_by(&self, id: ServerId) -> Option<Zxid> {
        self.acknowledged_to.get(&id).copied()
    }

    /// The same for any server.
    pub(crate) fn possibly_committed(&self) -> Option<Zxid> {
        self.acknowledged_to.values().max().copied()
    }

    /// The `UPTODATE` for a learner that joins an established epoch.
    pub(super) fn up_to_date(&self) -> Message {
        UP_TO_DATE.with_serve_from(self.possibly_committed())
    }

    /// Synchronizes a learner that has promised the epoch, unless that could undo an early commit.
    pub(super) fn send_or_defer_history(&mut self, link: LinkId, out: &mut Vec<LeaderAction>) {
        let LearnerHandler { sid, have, promise, .. } = self.learners[&link];
        if promise.has_intact_log && !mutation::is_on(Mutation::EarlyCommitsAreTruncated) {
            self.acknowledge_log(sid, have, out);
        }

        // An observer may have got an early commit from its observer master.
        let relayed = self.possibly_committed().map(|newest| have.min(newest));
        let barrier = self.possibly_committed_by(sid).max(relayed).unwrap_or_default();
        if barrier <= self.committed || mutation::is_on(Mutation::EarlyCommitsAreTruncated) {
            return self.send_history(link, out);
        }

        Probe::SyncDeferred.hit();
        tracing::info!(
            "server {sid} is synchronized as soon as {barrier} is committed, because it may have committed that early"
        );
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.stage = Stage::Deferred(barrier);
        }
        if !self.has_quorum() {
            out.push(LeaderAction::GiveUp(ElectionCause::QuorumLost, format!(
                "server {sid} has reconnected and may have committed {barrier}, which no other follower can acknowledge"
            )));
        }
    }

    /// Counts the log of a returning voter, which is durable up to `end`, as its acknowledgement.
    fn acknowledge_log(&mut self, voter: ServerId, end: Zxid, out: &mut Vec<LeaderAction>) {
        // A server that has taken the id since does not know what its predecessor has committed.
        if self.phase != Phase::Broadcast || !self.synchronized.contains(&voter) || end > self.proposed() {
            return;
        }

        if let Some(possibly_committed) = self.acknowledged_to.get_mut(&voter) {
            *possibly_committed = end.min(*possibly_committed);
        }
        self.quorum.ack(voter, end);
        self.commit(out);
    }

    /// The commit point has moved. Synchronizes the learners that have waited for that.
    pub(super) fn resume_deferred(&mut self, out: &mut Vec<LeaderAction>) {
        self.acknowledged_to.retain(|_, upto| *upto > self.committed);

        let is_due = |stage| matches!(stage, Stage::Deferred(barrier) if barrier <= self.committed);
        for link in self.links_where(|learner| is_due(learner.stage)) {
            self.send_history(link, out);
        }
    }
}
