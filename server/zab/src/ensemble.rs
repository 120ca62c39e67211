//! The members of an ensemble, their weights, and the rule for a quorum.
//!
//! A quorum is more than half of the voters (Apache's `QuorumMaj`). If groups are configured, a quorum wins
//! more than half of the groups, and it wins a group with more than half of the group's weight (Apache's
//! `QuorumHierarchical`). Any two quorums of one ensemble share a voter. The whole protocol relies on this.
//!
//! **Not here**: addresses, and the votes themselves.

use corral_proto::ServerId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Voter {
    /// Its weight in its group. A voter with weight zero does not count and never leads. Ignored if no groups
    /// are configured.
    pub weight: u32,
    /// Its group. `None` if no groups are configured.
    pub group: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ensemble {
    voters: BTreeMap<ServerId, Voter>,
    observers: BTreeSet<ServerId>,
    /// The total weight of each group. Groups with weight zero are left out. Empty if a simple majority
    /// decides.
    groups: BTreeMap<u32, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnsembleError {
    /// No participant has a weight, so none could ever lead.
    #[error("no participant has a weight above 0, so no server could lead")]
    NobodyVotes,
    /// If groups are configured, each participant must be in one.
    #[error("server.{0} is in no group, but other servers are; every participant needs a group")]
    Ungrouped(ServerId),
    /// A server id is used both for a participant and for an observer.
    #[error("server.{0} is both a participant and an observer")]
    Twice(ServerId),
}

impl Ensemble {
    /// Builds an ensemble from `voters` and `observers`.
    pub fn new(
        voters: impl IntoIterator<Item = (ServerId, Voter)>,
        observers: impl IntoIterator<Item = ServerId>,
    ) -> Result<Ensemble, EnsembleError> {
        let mut voters: BTreeMap<_, Voter> = voters.into_iter().collect();
        if voters.values().all(|voter| voter.group.is_none()) {
            // A simple majority counts each voter once (Apache's `QuorumMaj`), and every voter may lead.
            for voter in voters.values_mut() {
                voter.weight = 1;
            }
        }

        let observers: BTreeSet<_> = observers.into_iter().collect();
        if let Some(twice) = observers.iter().find(|id| voters.contains_key(id)) {
            return Err(EnsembleError::Twice(*twice));
        }
        if voters.values().all(|voter| voter.weight == 0) {
            return Err(EnsembleError::NobodyVotes);
        }

        let mut groups = BTreeMap::new();
        if voters.values().any(|voter| voter.group.is_some()) {
            for (id, voter) in &voters {
                let group = voter.group.ok_or(EnsembleError::Ungrouped(*id))?;
                *groups.entry(group).or_default() += u64::from(voter.weight);
            }
            groups.retain(|_, weight| *weight > 0);
        }
        Ok(Ensemble { voters, observers, groups })
    }

    /// An ensemble of voters with equal weight and without observers. Panics if there are no voters.
    pub fn of_equals(voters: impl IntoIterator<Item = ServerId>) -> Ensemble {
        let voters = voters.into_iter().map(|id| (id, Voter { weight: 1, group: None }));
        Ensemble::new(voters, []).expect("an ensemble has at least one voter")
    }

    pub fn is_voter(&self, id: ServerId) -> bool {
        self.voters.contains_key(&id)
    }

    pub fn is_member(&self, id: ServerId) -> bool {
        self.is_voter(id) || self.observers.contains(&id)
    }

    /// How a server that connects as an observer, or as a voter, contradicts this configuration. `None` if it does not.
    pub(crate) fn contradiction(&self, id: ServerId, is_observer: bool) -> Option<&'static str> {
        match (self.is_voter(id), is_observer) {
            (true, true) => Some("connected as an observer, but is configured here as a voter"),
            (false, _) if !self.is_member(id) => Some("has no server line here, so it does not count for a quorum"),
            (false, false) => Some("connected as a voter, but is configured here as an observer"),
            (true, false) | (false, true) => None,
        }
    }

    pub fn is_alone(&self, id: ServerId) -> bool {
        self.is_voter(id) && self.voters.len() == 1 && self.observers.is_empty()
    }

    /// Returns true if `id` needs no other voter for a quorum.
    pub fn is_quorum_alone(&self, id: ServerId) -> bool {
        self.is_quorum(|voter| voter == id)
    }

    /// Returns true if `id` may lead: it votes and has a weight.
    pub(crate) fn may_lead(&self, id: ServerId) -> bool {
        self.voters.get(&id).is_some_and(|voter| voter.weight > 0)
    }

    pub fn voter(&self, id: ServerId) -> Option<Voter> {
        self.voters.get(&id).copied()
    }

    /// The voters, and then the observers.
    pub fn members(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.voters().chain(self.observers.iter().copied())
    }

    /// The voters, smallest id first.
    pub fn voters(&self) -> impl ExactSizeIterator<Item = ServerId> + '_ {
        self.voters.keys().copied()
    }

    /// Returns true if the voters for which `has` is true are a quorum.
    pub fn is_quorum(&self, has: impl Fn(ServerId) -> bool) -> bool {
        let supporters = self.voters.iter().filter(|(id, _)| has(**id)).map(|(_, voter)| voter);
        if self.groups.is_empty() {
            return supporters.count() > self.voters.len() / 2;
        }

        let mut weights = BTreeMap::<u32, u64>::new();
        for voter in supporters {
            let group = voter.group.expect("has a group");
            *weights.entry(group).or_default() += u64::from(voter.weight);
        }

        let is_won = |(group, total): &(&u32, &u64)| weights.get(*group).is_some_and(|weight| weight * 2 > **total);
        self.groups.iter().filter(is_won).count() > self.groups.len() / 2
    }
}

/// Joins server ids for a message.
pub(crate) fn list(ids: impl IntoIterator<Item = ServerId>, separator: &str) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// An ensemble whose voters have the ids from 1 on.
    fn numbered(voters: impl IntoIterator<Item = Voter>) -> Result<Ensemble, EnsembleError> {
        Ensemble::new((1..).map(ServerId).zip(voters), [])
    }

    fn voter(weight: u32, group: Option<u32>) -> Voter {
        Voter { weight, group }
    }

    #[track_caller]
    fn check(ensemble: &Ensemble, having: &[i64], expected: bool) {
        assert_eq!(ensemble.is_quorum(|id| having.contains(&id.0)), expected, "{having:?}");
    }

    #[test]
    fn other_server_lines_are_noticed() {
        let voters = (1..=2).map(|id| (ServerId(id), voter(1, None)));
        let ensemble = Ensemble::new(voters, [ServerId(3)]).unwrap();
        let contradiction = |id, is_observer| ensemble.contradiction(ServerId(id), is_observer).unwrap_or_default();
        assert_eq!([contradiction(2, false), contradiction(3, true)], [""; 2]);
        assert!(contradiction(2, true).ends_with("as a voter"));
        assert!(contradiction(3, false).ends_with("as an observer"));
        assert!(
            [contradiction(4, false), contradiction(4, true)]
                .iter()
                .all(|message| message.starts_with("has no server line here"))
        );
    }

    #[test]
    fn more_than_half_is_a_quorum_and_observers_do_not_count() {
        let voters = (1..=4).map(|id| (ServerId(id), voter(1, None)));
        let ensemble = Ensemble::new(voters, [ServerId(5), ServerId(6)]).unwrap();
        check(&ensemble, &[1, 2, 5, 6], false);
        check(&ensemble, &[1, 2, 3], true);
        assert!(ensemble.is_member(ServerId(5)));
        assert!(!ensemble.is_voter(ServerId(5)));
        assert!(!ensemble.may_lead(ServerId(5)));
        check(&Ensemble::of_equals([ServerId(1)]), &[1], true);
    }

    /// The example in Apache's documentation of hierarchical quorums: three groups of three voters.
    #[test]
    fn with_groups_a_quorum_wins_most_groups_by_most_of_their_weight() {
        let ensemble = numbered((0..9).map(|index| voter(1, Some(index / 3)))).unwrap();
        check(&ensemble, &[1, 2, 4, 5], true);
        check(&ensemble, &[1, 2, 3, 4, 7], false);
        // A group with weight zero does not count, and its members never lead.
        let ensemble = numbered([voter(1, Some(1)), voter(3, Some(1)), voter(0, Some(2))]).unwrap();
        check(&ensemble, &[2], true);
        check(&ensemble, &[1, 3], false);
        assert!(!ensemble.may_lead(ServerId(3)));
        assert!(ensemble.is_voter(ServerId(3)));
    }

    /// Voters with weight zero counted for the quorum, but they could not lead and did not vote for the one
    /// that could. No leader was ever elected.
    #[test]
    fn weights_are_ignored_without_groups() {
        let ensemble = numbered([1, 0, 0].map(|weight| voter(weight, None))).unwrap();
        check(&ensemble, &[2, 3], true);
        assert!((1..=3).all(|id| ensemble.may_lead(ServerId(id))));
    }

    #[test]
    fn invalid_ensembles_are_refused() {
        assert_eq!(Ensemble::new([], [ServerId(1)]), Err(EnsembleError::NobodyVotes));
        assert_eq!(numbered([voter(0, Some(1))]), Err(EnsembleError::NobodyVotes));
        let voters = [(ServerId(1), voter(1, Some(1))), (ServerId(2), voter(1, None))];
        assert_eq!(Ensemble::new(voters, []), Err(EnsembleError::Ungrouped(ServerId(2))));
        assert_eq!(Ensemble::new(voters, [ServerId(1)]), Err(EnsembleError::Twice(ServerId(1))));
    }

    proptest! {
        #[test]
        fn any_two_quorums_have_a_voter_in_common(
            voters in prop::collection::vec((0..4u32, 0..3u32), 1..8), grouped in any::<bool>(), one in any::<u8>(),
        ) {
            let voters = (0..).zip(voters).map(|(id, (weight, group))| {
                (ServerId(id), if grouped { voter(weight, Some(group)) } else { voter(1, None) })
            });
            let Ok(ensemble) = Ensemble::new(voters, []) else { return Ok(()) };
            let has = |id: ServerId| one & (1 << id.0) != 0;
            prop_assert!(!(ensemble.is_quorum(has) && ensemble.is_quorum(|id| !has(id))));
            prop_assert!(ensemble.is_quorum(|_| true));
        }
    }
}
