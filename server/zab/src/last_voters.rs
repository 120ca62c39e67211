//! The voters of the last established leader that a member has heard of.
//!
//! An edited configuration file changes the voters without a joint quorum. A quorum of the new voters may then lack a committed write,
//! or a transfer of an id. This record travels with the [roster](crate::roster), and tells a leader whose quorums have those.
//!
//! **Invariant**: of two records, the greater one wins on every member.
//!
//! **Not here**: the rule that uses it (`admission`).

use crate::ensemble::{Ensemble, Voter};
use corral_proto::ServerId;
use std::fmt;

/// The most voters in a record. It bounds the size of a vote.
const VOTERS_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LastVoters {
    pub(crate) generation: u64,
    /// Each with its group and its weight, if there are groups.
    voters: Vec<(ServerId, Option<(u32, u32)>)>,
}

fn voters_of(ensemble: &Ensemble) -> impl Iterator<Item = (ServerId, Option<(u32, u32)>)> {
    ensemble.voters().map(|id| (id, ensemble.voter(id).and_then(|it| Some((it.group?, it.weight)))))
}

impl LastVoters {
    pub(crate) fn new(generation: u64, ensemble: &Ensemble) -> LastVoters {
        LastVoters { generation, voters: voters_of(ensemble).take(VOTERS_MAX).collect() }
    }

    /// Returns true if `ensemble` has the same quorums.
    pub(crate) fn matches(&self, ensemble: &Ensemble) -> bool {
        voters_of(ensemble).take(VOTERS_MAX).eq(self.voters.iter().copied())
    }

    pub(crate) fn ensemble(&self) -> Option<Ensemble> {
        let voter = |(id, grouped): &(ServerId, Option<(u32, u32)>)| {
            let (group, weight) = grouped.unzip();
            (*id, Voter { group, weight: weight.unwrap_or(1) })
        };
        Ensemble::new(self.voters.iter().map(voter), []).ok()
    }

    /// Parses what `Display` has written.
    pub(crate) fn parse(text: &str) -> Option<LastVoters> {
        let voter = |text: &str| match text.splitn(3, '/').collect::<Vec<_>>()[..] {
            [id] => Some((ServerId(id.parse().ok()?), None)),
            [id, group, weight] => {
                Some((ServerId(id.parse().ok()?), Some((group.parse().ok()?, weight.parse().ok()?))))
            }
            _ => None,
        };
        let mut parts = text.strip_prefix("voters:")?.split(':');
        let generation = u64::from_str_radix(parts.next()?, 16).ok()?;
        Some(LastVoters { generation, voters: parts.take(VOTERS_MAX).map(voter).collect::<Option<_>>()? })
    }
}

impl fmt::Display for LastVoters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "voters:{:x}", self.generation)?;
        self.voters.iter().try_for_each(|(id, grouped)| match grouped {
            Some((group, weight)) => write!(f, ":{id}/{group}/{weight}"),
            None => write!(f, ":{id}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_keeps_the_quorums() {
        let weighted = [(1, 3), (2, 0)].map(|(id, weight)| (ServerId(id), Voter { weight, group: Some(7) }));
        let (equal, weighted) = (Ensemble::of_equals([1, 2].map(ServerId)), Ensemble::new(weighted, []).unwrap());
        for (ensemble, text) in [(&equal, "voters:1f:1:2"), (&weighted, "voters:1f:1/7/3:2/7/0")] {
            assert_eq!(LastVoters::new(31, ensemble).to_string(), text);
            assert_eq!(LastVoters::parse(text).unwrap().ensemble().as_ref(), Some(ensemble));
        }
        assert!(!LastVoters::new(31, &equal).matches(&weighted));
    }
}
