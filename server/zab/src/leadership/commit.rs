//! Commits proposals in order, and activates a reconfiguration when a joint quorum has acknowledged it.
//!
//! **Invariants**: a proposal before a reconfiguration needs the old quorum, the reconfiguration itself needs both, and
//! a later proposal needs the new one. A later proposal is not sent before the activation. So no learner has more than
//! the designated leader, and no proposal waits for a member that has left.
//!
//! Commits are announced in ranges. A range ends where a `sync` is answered, and a reconfiguration is announced alone.
//!
//! **Not here**: counting acknowledgements (`quorum`), the packets for a range ([`crate::dialect`]), and the rules that
//! make a change safe ([`crate::membership`]).

use super::{LeaderAction, Leadership, LearnerHandler, LinkId, Phase, Stage};
use crate::configuration::Configuration;
use crate::coverage::Probe;
use crate::membership::Membership;
use crate::message::Message;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::RecordRun;
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};
use std::sync::Arc;

impl Leadership {
    /// Lets this leader establish a version for a static configuration, tell learners its configuration, and refuse
    /// those with a newer one (`reconfigEnabled`).
    pub(crate) fn enable_reconfiguration(&mut self) {
        self.is_reconfigurable = true;
    }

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
        self.learners.values().filter(|learner| learner.acceptance.has_static_members).map(|learner| learner.sid)
    }

    /// The newest proposal that the followers were sent.
    pub fn proposed(&self) -> Zxid {
        let queues = self.phase == Phase::Broadcast && !mutation::is_on(Mutation::ProposalsOvertakeAChange);
        match self.membership.pending() {
            Some(change) if queues => change.version().min(self.proposed),
            _ => self.proposed,
        }
    }

    /// Sends the followers transactions whose zxids were assigned. The log is about to write the same bytes.
    pub(crate) fn propose(&mut self, run: RecordRun, send: &mut impl FnMut(LinkId, Message)) {
        assert!(run.first() > self.proposed, "{} is proposed after {}", run.first(), self.proposed);
        assert!(run.last() <= self.ordered, "{} is assigned before it is proposed", run.last());

        self.proposed = run.last();
        if self.phase == Phase::Alone {
            return;
        }

        let (sent, queued) = run.split(self.proposed());
        if let Some(run) = sent {
            self.broadcast(&run, send);
            self.outstanding.push(run);
        }
        if let Some(run) = queued {
            self.outstanding.push(run);
        }
        self.check_invariants();
    }

    fn broadcast(&self, run: &RecordRun, send: &mut impl FnMut(LinkId, Message)) {
        debug_assert_eq!(self.phase, Phase::Broadcast, "proposals are sent only in an established epoch");
        debug_assert!(run.last() <= self.proposed(), "no proposal overtakes a pending reconfiguration");

        for (link, follower) in self.receivers().filter(|(_, learner)| !learner.is_observer) {
            follower.acceptance.dialect.send_records(PacketKind::Proposal, run, |message| send(link, message));
        }
    }

    /// The learners that get new transactions.
    pub(super) fn receivers(&self) -> impl Iterator<Item = (LinkId, &LearnerHandler)> {
        self.learners.iter().filter(|(_, learner)| learner.stage >= Stage::Sent).map(|(link, learner)| (*link, learner))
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
        for run in self.outstanding.iter() {
            self.broadcast(run, &mut |link, message| out.push(LeaderAction::Send(link, message)));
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
        self.announce_upto(upto, designated, out);
        out.push(LeaderAction::Commit(upto));
    }

    /// As an observer master, sends the observers the next committed transactions. `activations` has the
    /// reconfigurations among them, each with its designated leader.
    pub(crate) fn relay(&mut self, run: RecordRun, activations: &[(Zxid, ServerId)], out: &mut Vec<LeaderAction>) {
        assert_eq!(self.phase, Phase::Relaying, "only an observer master relays transactions");
        assert!(run.first() > self.committed, "transactions are relayed in order");

        let last = run.last();
        self.ordered = last;
        self.proposed = last;
        self.committed = last;
        self.durable = last;
        self.outstanding.push(run);

        for (zxid, designated) in activations {
            Probe::ChangeRelayed.hit_if(self.served().next().is_some());
            self.announce_upto(*zxid, Some(*designated), out);
        }
        self.announce_upto(last, None, out);
        self.continue_pausing(out);
        self.check_invariants();
    }

    /// Tells the learners that the outstanding proposals up to `upto` are committed, and adds them to the history. With
    /// a `designated` leader, `upto` is a reconfiguration.
    fn announce_upto(&mut self, upto: Zxid, designated: Option<ServerId>, out: &mut Vec<LeaderAction>) {
        debug_assert!(upto <= self.committed, "only a committed transaction is announced");
        let last_ordinary = if designated.is_some() { Zxid(upto.0 - 1) } else { upto };

        while let Some(first) = self.outstanding.first()
            && first <= upto
        {
            self.answer_syncs_before(first, out);
            let last = match (designated, self.syncs.front()) {
                (Some(leader), _) if first == upto => {
                    self.announce_activation(upto, leader, out);
                    upto
                }
                (_, sync) => {
                    let last = sync.map_or(last_ordinary, |sync| sync.upto.min(last_ordinary));
                    self.announce_range(first, last, out);
                    last
                }
            };

            // Reply to a `sync` right after the commit that it waits for, before the learner is sent anything else.
            self.answer_syncs(last, out);
        }
    }

    fn announce_range(&mut self, first: Zxid, last: Zxid, out: &mut Vec<LeaderAction>) {
        for (link, follower) in self.receivers().filter(|(_, learner)| !learner.is_observer) {
            let send = |message| out.push(LeaderAction::Send(link, message));
            follower.acceptance.dialect.send_zxids(PacketKind::Commit, first..=last, send);
        }

        while let Some(run) = self.outstanding.pop_upto(last) {
            for (link, observer) in self.receivers().filter(|(_, learner)| learner.is_observer) {
                let send = |message| out.push(LeaderAction::Send(link, message));
                observer.acceptance.dialect.send_records(PacketKind::Inform, &run, send);
            }
            self.history.extend(&run);
        }
    }

    fn announce_activation(&mut self, zxid: Zxid, designated: ServerId, out: &mut Vec<LeaderAction>) {
        let change = self.outstanding.pop_upto(zxid).expect("the reconfiguration is the oldest proposal");
        assert!(change.is_single(), "a reconfiguration is announced alone");

        let leader = designated.0.to_be_bytes();
        for (link, learner) in self.receivers() {
            let message = if learner.is_observer {
                Message::with(PacketKind::InformAndActivate, zxid, [&leader, &change.bytes()[..]].concat())
            } else {
                Message::with(PacketKind::CommitAndActivate, zxid, leader.to_vec())
            };
            out.push(LeaderAction::Send(link, message));
        }
        self.history.extend(&change);
    }
}
