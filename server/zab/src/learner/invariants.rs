//! Checks the state of a learner between two steps, in builds with debug assertions.
//!
//! **Invariant**: no sequence of packets, valid or not, can make a check fail.

use super::{Learner, Phase};
use corral_engine::mutation;

impl Learner {
    pub(super) fn check_invariants(&self) {
        if !mutation::checks_invariants() {
            return;
        }

        assert!(self.epoch <= self.epochs.accepted, "an epoch is promised before its leader is followed");
        assert!(self.committed <= self.proposed, "only what was proposed is committed");
        assert!(self.applicable <= self.committed, "only what is committed is applied");
        assert!(self.applicable <= self.durable, "only what is durable is applied");
        assert!(!self.is_observer || self.leaders_ack.is_none(), "an observer does not commit early");

        self.check_phase();
        self.check_proposals();
    }

    fn check_phase(&self) {
        if !self.takes_transactions() {
            assert!(self.proposed == self.epochs.last, "no proposal is accepted before DIFF, TRUNC or SNAP");
        }
        if self.phase == Phase::Collecting {
            assert_eq!(self.logged, self.committed, "only commits are logged before NEWLEADER");
        }

        if matches!(self.phase, Phase::Waiting | Phase::Broadcast) {
            assert!(self.history_end <= self.durable, "the history is durable before NEWLEADER is acknowledged");
            assert!(self.leaders_digest.is_none(), "the digest is compared before NEWLEADER is acknowledged");
            assert_eq!(self.epochs.current, self.epoch, "the epoch is adopted before NEWLEADER is acknowledged");
        }

        if self.phase == Phase::Broadcast {
            assert_eq!(self.logged, self.proposed, "each proposal is logged at once during broadcast");
        } else {
            assert!(self.serves_from.is_none(), "clients are not served before UPTODATE");
        }
    }

    fn check_proposals(&self) {
        assert!(self.committed <= self.logged, "the committed proposals are a prefix of the logged ones");
        assert_eq!(self.unlogged.last().unwrap_or(self.logged), self.proposed, "a proposal is logged or queued");
        assert!(self.unlogged.first().is_none_or(|oldest| oldest > self.logged), "a proposal is logged once");

        match self.uncommitted.first() {
            Some(oldest) => assert!(oldest > self.committed, "no commit skips a proposal"),
            None => assert_eq!(self.committed, self.proposed, "a proposal is committed or queued"),
        }
        assert!(!self.is_observer || self.unacknowledged.first().is_none(), "an observer acknowledges no proposal");
    }
}
