//! The configurations of a run as all members together must see them, and the checks of every change.
//!
//! Each server has its own view. The simulator watches what the servers store, and builds one chain from it:
//!
//! - only a leader makes a version: the zxid of a transaction, or the start of its epoch for the very first one;
//! - a configuration becomes active only after a quorum of the old voters and one of the new voters have stored it;
//! - it was proposed as a change of the last one that became active, so the chain never forks;
//! - a transaction needs a quorum of the configuration before it, and a change needs a quorum of its own voters, too.
//!
//! **Not here**: the transactions ([`super::history`]), and the files of a member (`member/config_files.rs`).

use super::coverage::Probe;
use corral_engine::Tree;
use corral_proto::{ServerId, Zxid};
use corral_zab::{Configuration, Membership};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The configurations of the ensemble.
pub(super) struct Configurations {
    /// Those that have become active on any member, oldest first.
    chain: Vec<Arc<Configuration>>,
    /// The membership of each leader at the moment when it proposed a change, by the version of the change.
    proposed: BTreeMap<Zxid, Membership>,
    /// The members that the operator has written into the files. They replace the first ones without a joint quorum.
    edit: Option<Configuration>,
    /// The last transaction before the edit became active. A sole voter chooses the version before its election, so the
    /// version may precede transactions of the old members.
    before_edit: Zxid,
}

impl Configurations {
    pub(super) fn new(first: Configuration) -> Configurations {
        Configurations { chain: vec![Arc::new(first)], proposed: BTreeMap::new(), edit: None, before_edit: Zxid::ZERO }
    }

    pub(super) fn record_edit(&mut self, edit: Configuration) {
        self.edit = Some(edit);
    }

    /// The current configuration has become active on a member whose log ends with `last`.
    pub(super) fn record_position(&mut self, last: Zxid) {
        if self.is_edit(self.current()) && self.current().version().counter() == 0 && self.current().version() < last {
            self.before_edit = last;
        }
    }

    /// The configuration that a tree shows after a transaction.
    pub(super) fn shown_after(&self, zxid: Zxid) -> &Arc<Configuration> {
        match self.after(zxid) {
            edit if zxid <= self.before_edit && self.is_edit(edit) => self.after(Zxid(edit.version().0 - 1)),
            other => other,
        }
    }

    pub(super) fn is_edit(&self, configuration: &Configuration) -> bool {
        self.edit.as_ref().is_some_and(|edit| edit.has_same_members(configuration))
    }

    /// The newest configuration that has become active.
    pub(super) fn current(&self) -> &Arc<Configuration> {
        self.chain.last().expect("the chain begins with the first configuration")
    }

    /// The configuration that is in force after a transaction.
    pub(super) fn after(&self, zxid: Zxid) -> &Arc<Configuration> {
        &self.chain[self.chain.partition_point(|active| active.version() <= zxid) - 1]
    }

    /// Number of changes that have become active, without the first version.
    pub(super) fn changes(&self) -> usize {
        self.chain.len().saturating_sub(2)
    }

    /// True if a leader has proposed a change with this version.
    pub(super) fn is_proposed(&self, version: Zxid) -> bool {
        self.proposed.contains_key(&version)
    }

    /// True if `id` has ever been a quorum by itself.
    pub(super) fn was_quorum_alone(&self, id: ServerId) -> bool {
        self.chain.iter().any(|active| active.ensemble().is_quorum_alone(id))
    }

    /// The newest change before `zxid` that the leader of the same epoch has proposed.
    pub(super) fn change_before(&self, zxid: Zxid) -> Option<&Membership> {
        // A first version may be that of a rival whose promises never reached a quorum.
        let is_leaders = |version: Zxid| version.counter() > 0 || self.after(version).version() == version;
        let (version, change) = self.proposed.range(Zxid::new(zxid.epoch(), 0)..zxid).next_back()?;
        is_leaders(*version).then_some(change)
    }

    /// True if the servers for which `has` is true are enough to commit a transaction.
    pub(super) fn is_quorum_for(&self, zxid: Zxid, has: impl Fn(ServerId) -> bool) -> bool {
        let before = self.after(Zxid(zxid.0 - 1));
        let after = self.after(zxid);
        let is_active = after.version() == zxid || !self.is_proposed(zxid);
        assert!(is_active, "membership: the change {zxid} is committed, but is active on no member");

        before.ensemble().is_quorum(&has) && after.ensemble().is_quorum(&has)
            || self.is_edit(self.current()) && self.current().ensemble().is_quorum(&has)
    }

    /// A member is about to store a membership. Returns true if it proposes a new change.
    pub(super) fn record_pending(&mut self, membership: &Membership) -> bool {
        let Some(next) = membership.pending() else { return false };
        let version = next.version();
        if let Some(known) = self.proposed.get(&version) {
            assert!(known.latest() == next, "membership: two configurations have the version {version}");
            return false;
        }

        let is_first =
            membership.version() == Zxid::ZERO && next.has_same_members(membership.committed()) || self.is_edit(next);
        assert!(is_first == (version.counter() == 0), "membership: the version {version} is invented");
        self.proposed.insert(version, membership.clone());
        true
    }

    /// A member is about to store `committed` as its active configuration. `knows` tells whether a server has stored it
    /// as its pending one. Returns true if no member has activated it before.
    pub(super) fn record_active(&mut self, committed: &Arc<Configuration>, knows: impl Fn(ServerId) -> bool) -> bool {
        let version = committed.version();
        if version == Zxid::ZERO || self.after(version) == committed {
            return false;
        }

        let Some(change) = self.proposed.get(&version).filter(|change| change.latest() == committed) else {
            panic!("membership: configuration {version} becomes active, but no leader has proposed it");
        };
        assert!(
            change.committed() == self.current() || self.is_edit(committed),
            "membership: configuration {version} becomes active as a change of {}, but {} is active",
            change.version(),
            self.current().version()
        );

        let old = self.current().ensemble();
        let new = committed.ensemble();
        for (voters, name) in [(old, "old"), (new, "new")] {
            let is_known = voters.is_quorum(&knows) || name == "old" && self.is_edit(committed);
            assert!(
                is_known,
                "membership: configuration {version} becomes active without a quorum of the {name} voters"
            );
        }

        Probe::GrownFromOneVoter.hit_if(old.voters().len() == 1 && new.voters().len() > 1);
        Probe::ShrunkToOneVoter.hit_if(old.voters().len() > 1 && new.voters().len() == 1);
        Probe::AllVotersReplaced.hit_if(old.voters().all(|voter| !new.is_voter(voter)));
        Probe::GroupsChanged.hit_if(committed.is_hierarchical() && old != new);
        self.chain.push(committed.clone());
        true
    }

    /// Checks `/zookeeper/config` in a tree that is served.
    pub(super) fn check_node(&self, tree: &Tree) {
        let (text, modified) = tree.config();
        let expected = self.shown_after(tree.last_applied());
        let is_standalone = expected.version() == Zxid::ZERO && expected.servers().len() == 1;
        let expected_text = if is_standalone { String::new() } else { expected.to_string() };

        assert!(
            modified == expected.version() && text == expected_text.as_bytes(),
            "membership: after {}, /zookeeper/config is {:?} as of {modified}, but configuration {} is active",
            tree.last_applied(),
            String::from_utf8_lossy(text),
            expected.version()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_zab::Ensemble;

    fn voters(ids: &[i64], version: Zxid) -> Arc<Configuration> {
        let ensemble = Ensemble::of_equals(ids.iter().copied().map(ServerId));
        Arc::new(Configuration::without_addresses(&ensemble).with_version(version))
    }

    /// Servers 1 to 3 are the voters, and two leaders have each proposed a change of that.
    fn with_two_changes() -> (Configurations, [Arc<Configuration>; 2]) {
        let first = voters(&[1, 2, 3], Zxid::new(1, 0));
        let changes = [voters(&[3, 4, 5], Zxid::new(1, 5)), voters(&[1, 2], Zxid::new(2, 1))];
        let mut all = Configurations::new(Configuration::clone(&voters(&[1, 2, 3], Zxid::ZERO)));
        all.chain.push(first.clone());
        for next in &changes {
            assert!(all.record_pending(&Membership::new(first.clone(), Some(next.clone()))));
        }
        (all, changes)
    }

    #[test]
    fn a_change_needs_both_quorums_and_its_neighbours_need_one() {
        let (mut all, [change, _]) = with_two_changes();
        assert!(all.record_active(&change, |_| true));
        let commits = |ids: &[i64]| [4, 5, 6].map(|at| all.is_quorum_for(Zxid::new(1, at), |id| ids.contains(&id.0)));
        assert_eq!(commits(&[1, 2]), [true, false, false]);
        assert_eq!(commits(&[4, 5]), [false, false, true]);
        assert_eq!(commits(&[2, 3, 4]), [true; 3]);
    }

    #[test]
    fn an_edit_is_shown_only_after_the_transactions_of_the_old_members() {
        let (mut all, _) = with_two_changes();
        let edit = voters(&[1, 2, 4], Zxid::new(2, 0));
        all.record_edit(Configuration::clone(&edit));
        all.chain.push(edit);
        all.record_position(Zxid::new(3, 7));
        assert_eq!([7, 8].map(|counter| all.shown_after(Zxid::new(3, counter)).version().epoch()), [1, 2]);
    }

    #[test]
    #[should_panic(expected = "as a change of")]
    fn the_chain_does_not_fork() {
        let (mut all, changes) = with_two_changes();
        for change in &changes {
            _ = all.record_active(change, |_| true)
        }
    }
}
