//! Checks the state of a leader between two steps, in builds with debug assertions.
//!
//! **Invariant**: no sequence of packets, valid or not, can make a check fail.

use super::{Leadership, LearnerHandler, Phase, Stage};
use corral_engine::mutation;

impl Leadership {
    pub(super) fn check_invariants(&self) {
        if !mutation::checks_invariants() {
            return;
        }

        self.check_phase();
        self.check_proposals();
        self.check_acknowledgements();
        for learner in self.learners.values() {
            self.check_learner(learner);
        }
    }

    fn check_phase(&self) {
        if self.is_established() {
            assert_eq!(self.epochs.current, self.epochs.accepted, "an established epoch has been adopted");
        } else {
            assert_eq!(self.ordered, self.epochs.last, "nothing is ordered before the epoch is established");
            assert_eq!(self.committed, self.epochs.last, "nothing is committed before the epoch is established");
        }

        match self.phase {
            Phase::Discovery => assert!(self.followers.is_empty(), "no voter promises an epoch before it is chosen"),
            Phase::Promising => assert!(self.synchronized.is_empty(), "synchronization waits for a quorum's promises"),
            Phase::Broadcast => assert_eq!(self.ordered.epoch(), self.epochs.accepted, "a leadership has one epoch"),
            Phase::Relaying => assert_eq!(self.ordered, self.committed, "an observer master orders nothing"),
            Phase::Synchronization | Phase::Alone => {}
        }
    }

    fn check_proposals(&self) {
        assert!(self.proposed <= self.ordered, "only what was ordered is proposed");
        assert!(self.committed <= self.proposed, "only what was proposed is committed");
        assert!(self.durable <= self.proposed, "only what was proposed is durable");

        if self.phase == Phase::Broadcast {
            let newest = self.outstanding.last().unwrap_or(self.committed);
            assert_eq!(newest, self.proposed, "each uncommitted proposal is outstanding");
        } else {
            assert!(self.outstanding.is_empty(), "proposals are outstanding only during broadcast");
        }

        if let Some(oldest) = self.outstanding.first() {
            assert_eq!(Some(oldest), self.committed.next(), "proposals are committed without a gap");
        }
        if let Some(sync) = self.syncs.front() {
            assert!(sync.upto >= self.committed, "a sync is answered before any later commit");
        }
    }

    fn check_acknowledgements(&self) {
        for voter in self.membership.voters() {
            assert!(self.quorum.acknowledged(voter).is_some(), "the acknowledgements of voter {voter} are counted");
        }

        if let Some(acknowledged) = self.possibly_committed() {
            assert!(self.offers_early_commit, "a leader sends acknowledgements only for early commit");
            assert!(acknowledged <= self.durable, "a leader acknowledges only what is durable");
        }
    }

    fn check_learner(&self, learner: &LearnerHandler) {
        let LearnerHandler { sid, stage, .. } = *learner;
        let is_voter = !learner.is_observer && self.membership.is_voter(sid);
        assert_eq!(learner.votes, is_voter, "server {sid} counts exactly if it follows as a voter");

        if stage > Stage::New {
            let links = self.learners.values().filter(|other| other.sid == sid).count();
            assert_eq!(links, 1, "server {sid} has one link");
        }
        if learner.acceptance.commits_early {
            assert_eq!(stage, Stage::Synchronized, "server {sid} commits early only after its synchronization");
        }

        match self.phase {
            Phase::Discovery => assert!(stage <= Stage::Known, "server {sid} waits for the epoch"),
            Phase::Promising => assert!(stage <= Stage::Promised, "server {sid} waits for a quorum's promises"),
            Phase::Relaying => assert!(learner.is_observer, "an observer master serves only observers"),
            Phase::Synchronization | Phase::Broadcast | Phase::Alone => {}
        }
        match stage {
            Stage::Streaming => assert!(learner.streams_to.is_some(), "the stream to server {sid} has an end"),
            Stage::Pausing => assert!(learner.has_begun, "server {sid} pauses only after a stream"),
            _ => {}
        }
    }
}
