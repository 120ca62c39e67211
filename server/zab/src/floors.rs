//! How far each member has come, as far as one member knows.
//!
//! A member's *floor* is its epoch, with the newest transaction that it has synced and knows to be committed. No
//! truncation and no power cut takes it below that. So one that returns with less has gone back in time (R9), and a
//! candidate that lacks a voter's floor lacks a committed write (R10).
//!
//! **Invariants**: only a member raises its own floor. Floors travel only between members that share a history, because
//! a clone has floors for the same ids. A table has at most [`IDS_MAX`] entries.
//!
//! **Not here**: the exchange (`peer::progress`), and what follows from a floor (`fencing`).

use crate::ensemble::Ensemble;
use crate::roster::{History, IDS_MAX, hex};
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeMap;
use std::fmt;

/// Of two floors the greater one wins, so the order of the fields matters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Floor {
    history: History,
    /// The member acknowledges writes before it has synced them (`forceSync=no`).
    is_unsynced: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Floors(BTreeMap<ServerId, Floor>);

impl Floors {
    /// Parses what `Display` has written.
    pub fn parse(text: &str) -> Floors {
        let entry = |word: &str| {
            let mut parts = word.split(':');
            let id = ServerId(parts.next()?.parse().ok()?);
            let history = (hex(parts.next()?)?.try_into().ok()?, Zxid(hex(parts.next()?)? as i64));
            Some((id, Floor { history, is_unsynced: parts.next()? == "1" }))
        };
        Floors(text.split(' ').take(IDS_MAX).filter_map(entry).collect())
    }

    pub(crate) fn raise(&mut self, me: ServerId, (epoch, committed): History, is_unsynced: bool) {
        // The start of an epoch is no transaction, and a log may end before it.
        let committed = if committed.counter() > 0 { committed } else { Zxid::ZERO };
        self.0.insert(me, Floor { history: self.of(me).max((epoch, committed)), is_unsynced });
    }

    /// Adds what `other` knows, and forgets the servers that are no members.
    pub(crate) fn merge(&mut self, other: &Floors, is_member: impl Fn(ServerId) -> bool) {
        for (id, floor) in &other.0 {
            self.0.entry(*id).and_modify(|known| *known = *floor.max(known)).or_insert(*floor);
        }
        self.0.retain(|id, _| is_member(*id));
    }

    /// The floor of server `id`, which is zero if it is not known.
    pub fn of(&self, id: ServerId) -> History {
        self.0.get(&id).map(|floor| floor.history).unwrap_or_default()
    }

    /// Returns true if a member acknowledges writes before it has synced them.
    pub(crate) fn has_unsynced(&self) -> bool {
        self.0.values().any(|floor| floor.is_unsynced)
    }

    /// The newest transaction of its own that voter `id`, which has this `history`, knows every later leader to have.
    pub(crate) fn commit_point(&self, id: ServerId, history: History, voters: &Ensemble) -> Zxid {
        let mut point = self.of(id);
        // A power cut may undo what was committed without syncs.
        if self.has_unsynced() && !mutation::is_on(Mutation::UnsyncedCommitsAreDefended) {
            let is_on_quorum = |floor: &History| voters.is_quorum(|voter| self.of(voter) >= *floor);
            point =
                point.min(voters.voters().map(|voter| self.of(voter)).filter(is_on_quorum).max().unwrap_or_default());
        }

        // The lineage has what was committed before its epoch.
        let (epoch, committed) = point;
        if epoch == history.0 && committed <= history.1 { committed } else { Zxid::ZERO }
    }
}

impl fmt::Display for Floors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = |(id, Floor { history: (epoch, Zxid(zxid)), is_unsynced }): (&ServerId, &Floor)| {
            format!("{id}:{epoch:x}:{zxid:x}:{}", u8::from(*is_unsynced))
        };
        f.write_str(&Vec::from_iter(self.0.iter().map(entry)).join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_point_is_what_no_power_cut_can_undo() {
        let voters = Ensemble::of_equals([1, 2, 3].map(ServerId));
        for (case, text, expected) in [
            ("all members sync", "1:2:200000007:0 2:2:200000003:0", 0x2_0000_0007),
            ("another member does not", "1:2:200000007:0 2:2:200000003:1 3:2:200000001:0", 0x2_0000_0003),
            ("no quorum is known to have synced", "1:2:200000007:1", 0),
            ("the others are ahead", "1:2:200000004:1 2:2:200000009:1 3:2:200000009:1", 0x2_0000_0004),
            ("it has gone back in time", "1:2:200000009:0", 0),
            ("a later leader may have truncated its log", "1:1:100000009:0", 0),
        ] {
            let floors = Floors::parse(text);
            assert_eq!(floors.to_string(), text);
            assert_eq!(floors.commit_point(ServerId(1), (2, Zxid::new(2, 8)), &voters), Zxid(expected), "{case}");
        }
    }
}
