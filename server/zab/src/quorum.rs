//! Counts the acknowledgements of the voters and derives the commit point.

use crate::ensemble::Ensemble;
use crate::membership::Membership;
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeMap;

/// The newest zxid that each voter has acknowledged.
///
/// **Invariant**: acknowledgements are cumulative. They go back only when the leader synchronizes a voter
/// again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct AckTracker {
    acked: BTreeMap<ServerId, Zxid>,
}

impl AckTracker {
    /// The voters of `membership`. All of them have acknowledged everything up to `start`.
    pub(crate) fn new(membership: &Membership, start: Zxid) -> AckTracker {
        AckTracker { acked: membership.voters().map(|voter| (voter, start)).collect() }
    }

    /// Adds new voters, which have acknowledged nothing yet, and forgets those that have left.
    pub(crate) fn set_voters(&mut self, membership: &Membership) {
        self.acked = membership.voters().map(|voter| (voter, self.acknowledged(voter).unwrap_or_default())).collect();
    }

    /// Records that `voter` has everything up to `upto`. Ignores members that do not vote.
    pub(crate) fn ack(&mut self, voter: ServerId, upto: Zxid) {
        if let Some(acked) = self.acked.get_mut(&voter) {
            *acked = upto.max(*acked);
        }
    }

    /// The newest zxid that `voter` has acknowledged. `None` if it does not vote.
    pub(crate) fn acknowledged(&self, voter: ServerId) -> Option<Zxid> {
        self.acked.get(&voter).copied()
    }

    /// Lowers the acknowledgement of `voter` to at most `upto`. Call this before the leader synchronizes the
    /// voter again. The voter may first truncate what it had after `upto`, so its acknowledgements of that no
    /// longer count.
    pub(crate) fn reset_ack(&mut self, voter: ServerId, upto: Zxid) {
        if let Some(acked) = self.acked.get_mut(&voter) {
            *acked = upto.min(*acked);
        }
    }

    /// The newest zxid that a quorum of `ensemble` has acknowledged.
    pub(crate) fn committed(&self, ensemble: &Ensemble) -> Zxid {
        debug_assert!(ensemble.voters().all(|voter| self.acked.contains_key(&voter)), "all voters are tracked");

        let is_enough = mutation::is_on(Mutation::CommitsNeedNoQuorum);
        let has = |upto: Zxid| is_enough || ensemble.is_quorum(|voter| self.acked[&voter] >= upto);
        let committed = self.acked.values().copied().filter(|upto| has(*upto)).max();
        committed.expect("all voters have the lowest acknowledged zxid")
    }
}

#[cfg(test)]
mod tests {
    use super::super::ensemble::Voter;
    use super::*;

    #[test]
    fn a_zxid_is_committed_when_more_than_half_of_the_voters_have_it() {
        let voters = |n: i64| Ensemble::of_equals((1..=n).map(ServerId));
        let mut one = AckTracker::new(&Membership::of(&voters(1)), Zxid(5));
        assert_eq!(one.committed(&voters(1)), Zxid(5));
        one.ack(ServerId(1), Zxid(9));
        assert_eq!(one.committed(&voters(1)), Zxid(9));

        for (n, acks, expected) in
            [(3, vec![9, 7], 7), (3, vec![9], 0), (4, vec![9, 8], 0), (4, vec![9, 8, 3], 3), (5, vec![4, 6, 9], 4)]
        {
            let mut quorum = AckTracker::new(&Membership::of(&voters(n)), Zxid(0));
            for (voter, zxid) in (1..).zip(acks) {
                quorum.ack(ServerId(voter), Zxid(zxid));
                quorum.ack(ServerId(voter), Zxid(1));
                quorum.ack(ServerId(99), Zxid(100));
            }
            assert_eq!(quorum.committed(&voters(n)), Zxid(expected), "{n} voters");
        }
    }

    #[test]
    fn with_groups_a_zxid_is_committed_when_most_groups_have_it() {
        let voters = (1..=6).map(|id| (ServerId(id), Voter { weight: 1, group: Some((id as u32 - 1) / 2) }));
        let ensemble = Ensemble::new(voters, []).unwrap();
        let mut quorum = AckTracker::new(&Membership::of(&ensemble), Zxid(0));
        for (voter, upto) in [(1, 9), (2, 8), (3, 7), (5, 9)] {
            quorum.ack(ServerId(voter), Zxid(upto));
        }
        assert_eq!(quorum.committed(&ensemble), Zxid(0), "only one of three groups has them");
        quorum.ack(ServerId(4), Zxid(6));
        assert_eq!(quorum.committed(&ensemble), Zxid(6));
    }
}
