//! The voters of the last established leader that a member has heard of, and those of later leaders that may have been
//! established.
//!
//! An edited configuration file changes the voters without a joint quorum. A quorum of the new voters may then lack a
//! committed write or a reassignment of an id, and the old voters may elect a second leader. This record travels with
//! the [roster](crate::roster), and tells a leader which other quorums it needs.
//!
//! **Invariant**: of two records, the greater one wins on every member.
//!
//! **Not here**: the rule that uses it (`fencing::edits`).

use crate::ensemble::{Ensemble, Voter};
use corral_proto::ServerId;
use std::fmt;

/// The most lists in a record, and the most voters in a list. They bound the size of a vote.
const LISTS_MAX: usize = 3;
const VOTERS_MAX: usize = 64;
/// The generations of this record and of the roster begin with an epoch, so that those of a later leader win.
pub(crate) const GENERATIONS_PER_EPOCH: u64 = 1 << 16;

/// A voter, with its group and its weight if there are groups.
type Entry = (ServerId, Option<(u32, u32)>);

fn entries(ensemble: &Ensemble) -> Vec<Entry> {
    let entry = |id| (id, ensemble.voter(id).and_then(|voter| Some((voter.group?, voter.weight))));
    ensemble.voters().take(VOTERS_MAX).map(entry).collect()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LastVoters {
    generation: u64,
    /// The established list comes first.
    lists: Vec<Vec<Entry>>,
}

impl LastVoters {
    /// Records that the established leader of `epoch` has the voters of `ensemble`.
    pub(crate) fn establish(&mut self, ensemble: &Ensemble, epoch: u32) {
        let lists = vec![entries(ensemble)];
        if self.lists != lists {
            self.lists = lists;
            self.advance(epoch);
        }
    }

    /// Records that a leader with the voters of `ensemble` is about to establish an epoch after `epoch`.
    pub(crate) fn announce(&mut self, ensemble: &Ensemble, epoch: u32) {
        if !self.contains(ensemble) {
            self.lists.truncate(LISTS_MAX - 1);
            self.lists.push(entries(ensemble));
            self.advance(epoch.saturating_add(1));
        }
    }

    fn advance(&mut self, epoch: u32) {
        self.generation = self.generation.saturating_add(1).max(u64::from(epoch) * GENERATIONS_PER_EPOCH);
    }

    /// Returns true if the leader of a later epoch has written this record.
    pub(crate) fn is_after(&self, epoch: u32) -> bool {
        self.generation / GENERATIONS_PER_EPOCH > u64::from(epoch)
    }

    pub(crate) fn is_recorded(&self) -> bool {
        !self.lists.is_empty()
    }

    pub(crate) fn contains(&self, ensemble: &Ensemble) -> bool {
        self.lists.contains(&entries(ensemble))
    }

    /// The lists that have other quorums than `ensemble`.
    pub(crate) fn other_than(&self, ensemble: &Ensemble) -> Vec<Ensemble> {
        let voter = |(id, grouped): &Entry| {
            let (group, weight) = grouped.unzip();
            (*id, Voter { group, weight: weight.unwrap_or(1) })
        };
        let others = self.lists.iter().filter(|list| **list != entries(ensemble));
        others.filter_map(|list| Ensemble::new(list.iter().map(voter), []).ok()).collect()
    }

    /// Parses what `Display` has written.
    pub(crate) fn parse(text: &str) -> Option<LastVoters> {
        let entry = |text: &str| match text.splitn(3, '/').collect::<Vec<_>>()[..] {
            [id] => Some((ServerId(id.parse().ok()?), None)),
            [id, group, weight] => {
                Some((ServerId(id.parse().ok()?), Some((group.parse().ok()?, weight.parse().ok()?))))
            }
            _ => None,
        };

        let mut parts = text.strip_prefix("voters:")?.split(':');
        let generation = u64::from_str_radix(parts.next()?, 16).ok()?;
        let lists = parts.take(LISTS_MAX).map(|list| list.split(',').take(VOTERS_MAX).map(entry).collect());
        Some(LastVoters { generation, lists: lists.collect::<Option<_>>()? })
    }
}

impl fmt::Display for LastVoters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = |(id, grouped): &Entry| match grouped {
            Some((group, weight)) => format!("{id}/{group}/{weight}"),
            None => id.to_string(),
        };

        write!(f, "voters:{:x}", self.generation)?;
        for list in &self.lists {
            let voters: Vec<_> = list.iter().map(entry).collect();
            write!(f, ":{}", voters.join(","))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announcement_keeps_the_established_list_and_outranks_its_leader() {
        let weighted = [(1, 3), (2, 0)].map(|(id, weight)| (ServerId(id), Voter { weight, group: Some(7) }));
        let equal = Ensemble::of_equals([1, 2].map(ServerId));
        let weighted = Ensemble::new(weighted, []).unwrap();
        let mut record = LastVoters::default();
        let text = "voters:30000:1,2:1/7/3,2/7/0";
        record.establish(&equal, 2);
        record.announce(&weighted, 2);
        assert_eq!((&*record.to_string(), record.is_after(2), record.is_after(3)), (text, true, false));
        assert_eq!(LastVoters::parse(text).unwrap().other_than(&equal), [weighted]);
    }
}
