//! Checks the state of a learner between two steps, in builds with debug assertions.
//!
//! **Invariant**: no sequence of packets, valid or not, can make a check fail.

use super::{Learner, Phase};
use crate::mutation;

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
            assert!(self.proposals.is_empty(), "no proposal is accepted before DIFF, TRUNC or SNAP");
        }
        if self.phase == Phase::Collecting {
            assert_eq!(self.appended, self.committed_count, "only commits are logged before NEWLEADER");
        }

        if matches!(self.phase, Phase::Waiting | Phase::Broadcast) {
            assert!(self.history_end <= self.durable, "the history is durable before NEWLEADER is acknowledged");
            assert!(self.leaders_digest.is_none(), "the digest is compared before NEWLEADER is acknowledged");
            assert_eq!(self.epochs.current, self.epoch, "the epoch is adopted before NEWLEADER is acknowledged");
        }

        if self.phase == Phase::Broadcast {
            assert_eq!(self.appended, self.proposals.len(), "each proposal is logged at once during broadcast");
        } else {
            assert!(self.serves_from.is_none(), "clients are not served before UPTODATE");
        }
    }

    /// Looks only at the end of each prefix, because the queue can be long.
    fn check_proposals(&self) {
        assert!(self.appended <= self.proposals.len(), "only proposals are logged");
        assert!(self.acked_count <= self.appended, "the acknowledged proposals are a prefix of the logged ones");
        assert!(self.committed_count <= self.appended, "the committed proposals are a prefix of the logged ones");

        let last_of = |count: usize| self.proposals.range(..count).next_back();
        if let Some(newest) = self.proposals.back() {
            assert_eq!(newest.zxid, self.proposed, "the queue ends with the newest proposal");
            assert!(!self.is_observer || !newest.to_ack, "an observer acknowledges no proposal");
        }
        if let Some(logged) = last_of(self.appended) {
            assert!(logged.bytes.is_none(), "a logged proposal has released its record");
        }
        if let Some(committed) = last_of(self.committed_count) {
            assert_eq!(committed.zxid, self.committed, "the committed prefix ends at the commit point");
        }
        if let Some(uncommitted) = self.proposals.get(self.committed_count) {
            assert!(uncommitted.zxid > self.committed, "no commit skips a proposal");
        }

        if self.phase == Phase::Broadcast
            && let Some(acknowledged) = last_of(self.acked_count)
        {
            assert!(acknowledged.zxid <= self.durable, "only what is durable is acknowledged");
        }
    }
}
