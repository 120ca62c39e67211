//! Commits proposals in order, and activates a reconfiguration when a joint quorum has acknowledged it.
//!
//! **Invariants**: a proposal before a reconfiguration needs the old quorum, the reconfiguration itself needs both, and
//! a later proposal needs the new one. A later proposal is not sent before the activation. So no learner has more than
//! the designated leader, and no proposal waits for a member that has left.
//!
//! **Not here**: counting acknowledgements (`quorum`), and the rules that make a change safe ([`crate::membership`]).

use super::{LeaderAction, Leadership, LinkId, Phase, Stage};
use crate::configuration::Configuration;
use crate::coverage::Probe;
use crate::membership::Membership;
use crate::message::{Message, Record};
use crate::mutation::{self, Mutation};
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};
use std::sync::Arc;

impl Leadership {
    /// Lets this leader establish a version for a static configuration, tell learners its configuration, and refuse
    /// those with a newer one (`reconfigEnabled`).
    pub(crate) fn enable_reconfiguration(&mut self) {
        self.is_reconfigurable = true;
    }

    /// The members are others now, or a change is pending.
    pub(crate) fn set_membership(&mut self, membership: Membership) {
        self.quorum.set_voters(&membership);
        for learner in self.learners.values_mut() {
            if !mutation::is_on(Mutation::JoiningVotersDoNotCount) {
                learner.votes = !learner.is_observer && membership.is_voter(learner.sid);
            }
        }

        self.is_resigning |= self.phase == Phase::Broadcast
            && !membership.keeps_leader(self.me)
            && !mutation::is_on(Mutation::RemovedLeadersGoOn);
        self.membership = membership;
    }

    pub(super) fn change_membership(&mut self, membership: Membership, out: &mut Vec<LeaderAction>) {
        self.set_membership(membership.clone());
        out.push(LeaderAction::Membership(membership));
    }

    /// Returns true if `id` is this leader, or a synchronized follower. A follower that does not vote yet counts, too,
    /// unless the last change has made it an observer: then it is about to connect again as one.
    pub(crate) fn can_acknowledge(&self, id: ServerId) -> bool {
        let follows = self
            .learners
            .values()
            .any(|learner| learner.sid == id && !learner.is_observer && learner.stage == Stage::Synchronized);
        id == self.me || follows && !self.membership.is_observer(id)
    }

    /// Discards the promise and the outstanding acknowledgements of a voter, because another server has taken its id.
    pub(crate) fn forget(&mut self, voter: ServerId) {
        self.followers.remove(&voter);
        self.synchronized.remove(&voter);
        self.quorum.reset_ack(voter, self.committed);
    }

    /// The connected learners that have `reconfigEnabled=false`.
    pub(crate) fn static_learners(&self) -> impl Iterator<Item = ServerId> {
        self.learners.values().filter(|learner| learner.has_static_members).map(|learner| learner.sid)
    }

    /// The newest proposal that the followers were sent.
    pub fn proposed(&self) -> Zxid {
        let queues = self.phase == Phase::Broadcast && !mutation::is_on(Mutation::ProposalsOvertakeAChange);
        match self.membership.pending() {
            Some(change) if queues => change.version().min(self.proposed),
            _ => self.proposed,
        }
    }

    /// Sends the followers a transaction whose zxid was assigned. The log is about to write the same bytes.
    pub(crate) fn propose(&mut self, zxid: Zxid, record: Record, send: &mut impl FnMut(LinkId, Message)) {
        assert!(zxid > self.proposed, "{zxid} is proposed after {}", self.proposed);
        assert!(zxid <= self.ordered, "{zxid} is assigned before it is proposed");

        self.proposed = zxid;
        if self.phase == Phase::Alone {
            return;
        }
        if zxid == self.proposed() {
            self.broadcast(zxid, &record, send);
        }
        self.outstanding.push_back((zxid, record));
        self.check_invariants();
    }

    fn broadcast(&self, zxid: Zxid, record: &Record, send: &mut impl FnMut(LinkId, Message)) {
        debug_assert_eq!(self.phase, Phase::Broadcast, "proposals are sent only in an established epoch");
        debug_assert!(zxid <= self.proposed(), "no proposal overtakes a pending reconfiguration");

        for (link, learner) in &self.learners {
            if learner.stage >= Stage::Sent && !learner.is_observer {
                send(*link, Message::carrying(PacketKind::Proposal, zxid, record.clone()));
            }
        }
    }

    /// Commits what has its quorum.
    pub(super) fn commit(&mut self, out: &mut Vec<LeaderAction>) {
        // A leader that has handed over is no part of the new configuration's quorums.
        if !self.is_established() || self.is_resigning && self.membership.pending().is_none() {
            return;
        }

        let deciding = if mutation::is_on(Mutation::ChangesNeedOnlyTheNewQuorum) {
            self.membership.latest()
        } else {
            self.membership.committed()
        };
        let mut upto = self.quorum.committed(deciding.ensemble());
        if let Some(next) = self.membership.pending().filter(|next| upto >= next.version()).cloned() {
            if self.has_new_quorum(&next) {
                self.activate(&next, out);
                return self.commit(out);
            }
            upto = Zxid(next.version().0 - 1);
        }

        self.commit_upto(upto, None, out);
        self.resume_deferred(out);
    }

    /// Returns true if a quorum of its own voters has acknowledged a reconfiguration.
    fn has_new_quorum(&self, next: &Configuration) -> bool {
        let voters = next.ensemble();
        let has = |voter| self.quorum.acknowledged(voter) >= Some(next.version());
        if mutation::is_on(Mutation::LeadersCountWhereTheyDoNotVote) && !voters.is_voter(self.me) {
            return voters.voters().any(|extra| voters.is_quorum(|voter| voter == extra || has(voter)));
        }
        voters.is_quorum(has) || mutation::is_on(Mutation::ChangesNeedOnlyTheOldQuorum)
    }

    /// Commits a reconfiguration. Then this leader hands over, or sends the proposals that it has queued.
    fn activate(&mut self, next: &Arc<Configuration>, out: &mut Vec<LeaderAction>) {
        let zxid = next.version();
        let designated = if self.is_resigning { self.successor(next) } else { self.me };
        self.change_membership(self.membership.activated(next), out);
        assert!(self.membership.pending().is_none(), "an activation completes the pending change");
        self.commit_upto(zxid, Some(designated), out);

        if Probe::LeaderHandsOver.hit_if(self.is_resigning) {
            out.push(LeaderAction::HandOver(zxid, designated));
            return;
        }
        if mutation::is_on(Mutation::ProposalsOvertakeAChange) {
            return;
        }

        Probe::QueuedProposalsSent.hit_if(!self.outstanding.is_empty());
        for (zxid, record) in &self.outstanding {
            self.broadcast(*zxid, record, &mut |link, message| out.push(LeaderAction::Send(link, message)));
        }
    }

    /// A new voter that has acknowledged the reconfiguration, if possible one that is connected. If there is none, this
    /// leader is a quorum by itself, and continues at its new address.
    fn successor(&self, next: &Configuration) -> ServerId {
        let has_all = |id: &ServerId| self.quorum.acknowledged(*id) >= Some(next.version());
        let candidates =
            next.ensemble().voters().filter(|id| *id != self.me && next.ensemble().may_lead(*id)).filter(has_all);
        candidates.max_by_key(|id| self.can_acknowledge(*id)).unwrap_or(self.me)
    }

    /// Commits everything up to `upto`. With a `designated` leader, `upto` is a reconfiguration.
    fn commit_upto(&mut self, upto: Zxid, designated: Option<ServerId>, out: &mut Vec<LeaderAction>) {
        if upto <= self.committed {
            return;
        }
        assert!(upto <= self.proposed, "only what was proposed is acknowledged");
        assert!(self.is_established(), "nothing is committed before the epoch is established");

        self.committed = upto;
        while let Some((zxid, record)) = self.outstanding.pop_front_if(|(zxid, _)| *zxid <= upto) {
            let designated = if zxid == upto { designated } else { None };
            self.announce(zxid, &record, designated, out);
        }
        out.push(LeaderAction::Commit(upto));
    }

    /// As an observer master, sends the observers the next committed transaction.
    pub(crate) fn relay(
        &mut self,
        zxid: Zxid,
        record: Record,
        designated: Option<ServerId>,
        out: &mut Vec<LeaderAction>,
    ) {
        assert_eq!(self.phase, Phase::Relaying, "only an observer master relays transactions");
        assert!(zxid > self.committed, "transactions are relayed in order");

        self.ordered = zxid;
        self.proposed = zxid;
        self.committed = zxid;
        self.durable = zxid;

        Probe::ChangeRelayed.hit_if(designated.is_some() && self.served().next().is_some());
        self.announce(zxid, &record, designated, out);
        self.continue_pausing(out);
        self.check_invariants();
    }

    /// Tells the learners that a transaction is committed, and adds it to the history.
    fn announce(&mut self, zxid: Zxid, record: &Record, designated: Option<ServerId>, out: &mut Vec<LeaderAction>) {
        debug_assert!(zxid <= self.committed, "only a committed transaction is announced");
        self.answer_syncs_before(zxid, out);

        for (link, learner) in self.learners.iter().filter(|(_, learner)| learner.stage >= Stage::Sent) {
            let message = match (learner.is_observer, designated.map(|leader| leader.0.to_be_bytes())) {
                (false, None) => Message::about(PacketKind::Commit, zxid),
                (true, None) => Message::carrying(PacketKind::Inform, zxid, record.clone()),
                (false, Some(leader)) => Message::with(PacketKind::CommitAndActivate, zxid, leader.to_vec()),
                (true, Some(leader)) => {
                    Message::with(PacketKind::InformAndActivate, zxid, [&leader, &record.bytes[..]].concat())
                }
            };
            out.push(LeaderAction::Send(*link, message));
        }

        // Reply to a `sync` right after the commit that it waits for, before the learner is sent anything else.
        self.answer_syncs(zxid, out);
        self.history.push(zxid, &record.bytes);
    }
}
