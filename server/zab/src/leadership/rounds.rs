//! Rounds of pings, with which a leader proves that it still leads, and the `sync` requests that wait for that proof.
//!
//! A learner returns the zxid of a ping, so that field has the number of the round. ZooKeeper does so, too. A
//! round is *confirmed* when a quorum has answered it, or a later one. A follower answers only while it has promised no
//! later epoch, so no other leader can have committed anything when that round began.
//!
//! **Invariant** (R8): a `sync` is answered when all that was ordered before it is committed, and a quorum has followed
//! this leader since its client sent it. A later commit proves that, too, so the reply is never behind one.
//!
//! **Not here**: when the pings are sent (`crate::peer`).

use super::{LeaderAction, Leadership, LinkId, Phase, SYNCED, Stage};
use corral_engine::mutation::{self, Mutation};
use corral_proto::Zxid;

/// The number of a round of pings. The default precedes all rounds, and counts as confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(u64);

impl Round {
    /// The zxid of its pings. The heartbeats that a learner sends unasked have none below -1.
    pub(crate) fn zxid(self) -> Zxid {
        Zxid(-2 - self.0 as i64)
    }

    /// The round that a ping with this zxid answers, if any.
    pub(crate) fn of_reply(zxid: Zxid) -> Option<Round> {
        u64::try_from((-2i64).checked_sub(zxid.0)?).ok().map(Round)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Rounds {
    begun: Round,
    confirmed: Round,
    /// The newest round for which something waits, and the newest such round that has begun.
    requested: Round,
    begun_on_request: Round,
}

/// A learner's `sync` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct WaitingSync {
    pub(super) link: LinkId,
    /// The newest transaction that was ordered when it arrived.
    pub(super) upto: Zxid,
    round: Round,
}

impl Leadership {
    /// Returns the round that proves that this member still leads now. For a request that was sent `through` a voter,
    /// that voter has already answered.
    pub(crate) fn request_round(&mut self, through: Option<LinkId>) -> Round {
        if through.is_none() && self.rounds.requested > self.rounds.begun {
            return self.rounds.requested;
        }

        let sender = through.and_then(|link| self.learners.get(&link)).filter(|learner| learner.votes);
        let has_answered = |voter| voter == self.me || sender.is_some_and(|learner| learner.sid == voter);
        if self.phase != Phase::Broadcast || self.membership.is_quorum(has_answered) {
            return Round::default();
        }

        self.rounds.requested = Round(self.rounds.begun.0 + 1);
        self.rounds.requested
    }

    /// Returns true unless a voter is known to take no part in early elections.
    pub(crate) fn allows_early_election(&self) -> bool {
        !self.never_suspecting.iter().any(|voter| self.membership.is_voter(*voter))
    }

    pub fn confirmed_round(&self) -> Round {
        self.rounds.confirmed
    }

    /// Returns true if a requested round must begin. While one is on its way, the next requests share the one after it.
    pub(crate) fn is_round_due(&self) -> bool {
        let Rounds { begun, confirmed, requested, begun_on_request } = self.rounds;
        requested > begun && confirmed >= begun_on_request
    }

    /// Begins a round. The caller sends its pings.
    pub(crate) fn begin_round(&mut self, out: &mut Vec<LeaderAction>) {
        self.rounds.begun.0 += 1;
        self.rounds.begun_on_request = self.rounds.requested;
        self.confirm(self.rounds.begun, out);
    }

    pub(crate) fn current_round(&self) -> Round {
        self.rounds.begun
    }

    /// Counts a synchronized learner's ping, if it is a reply.
    pub(super) fn on_ping(&mut self, link: LinkId, zxid: Zxid, out: &mut Vec<LeaderAction>) {
        if let Some(round) = Round::of_reply(zxid).filter(|round| *round <= self.rounds.begun)
            && let Some(learner) = self.learners.get_mut(&link)
        {
            learner.answered = round.max(learner.answered);
            self.confirm(round, out);
        }
    }

    /// Confirms `round` if a quorum has answered it.
    fn confirm(&mut self, round: Round, out: &mut Vec<LeaderAction>) {
        let has_answered = |voter| {
            let mut followers = self.learners.values().filter(|it| it.votes && it.stage == Stage::Synchronized);
            voter == self.me || followers.any(|learner| learner.sid == voter && learner.answered >= round)
        };
        if round > self.rounds.confirmed
            && self.is_established()
            && (self.membership.is_quorum(has_answered) || mutation::is_on(Mutation::RoundsNeedNoQuorum))
        {
            self.rounds.confirmed = round;
            self.answer_syncs(self.committed, out);
        }
    }

    /// Handles a learner's `sync` request, which waits for this `round`. An observer master has ordered nothing, and
    /// passes what its own leader has committed as `known`.
    pub(crate) fn sync(&mut self, link: LinkId, known: Option<Zxid>, round: Round, out: &mut Vec<LeaderAction>) {
        self.syncs.push_back(WaitingSync { link, upto: known.unwrap_or(self.ordered), round });
        self.answer_syncs(self.committed, out);
    }

    /// Answers the requests that wait for nothing but the commits up to `announced`, which their learners were sent.
    pub(super) fn answer_syncs(&mut self, announced: Zxid, out: &mut Vec<LeaderAction>) {
        let confirmed = self.rounds.confirmed;
        while let Some(sync) = self.syncs.pop_front_if(|sync| sync.upto <= announced && sync.round <= confirmed) {
            out.push(LeaderAction::Send(sync.link, SYNCED));
        }
    }

    /// Answers the requests that arrived before `zxid` was ordered, because that is committed.
    pub(super) fn answer_syncs_before(&mut self, zxid: Zxid, out: &mut Vec<LeaderAction>) {
        while let Some(sync) = self.syncs.pop_front_if(|sync| sync.upto < zxid) {
            out.push(LeaderAction::Send(sync.link, SYNCED));
        }
    }
}
