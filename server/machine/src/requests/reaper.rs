//! Finds the nodes that a server deletes by itself: containers that lost their last child, and TTL nodes whose
//! time is over. The leader deletes them with txns that belong to no session (Apache's `ContainerManager`).
//!
//! Once per interval the reaper checks all containers and TTL nodes. A step checks a bounded number of them and
//! ends at the first node to delete. So neither many such nodes nor many deletions delay other work.
//!
//! **Not here**: the rule for deletion ([`Tree::is_expired`]), the txn for it ([`super::sequencer`]).

use crate::options::ReaperOptions;
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use std::time::Duration;

/// Upper bound on the nodes that one step checks.
const STEP: usize = 1024;

pub struct Reaper {
    options: ReaperOptions,
    /// When the current round began. Between rounds: when the last round began.
    began: Duration,
    next: Duration,
    /// The last node that this round has checked. None between rounds.
    at: Option<NodeId>,
}

impl Reaper {
    /// The first round begins one interval after `now`.
    pub fn new(options: ReaperOptions, now: Duration) -> Reaper {
        let next = now + options.every;
        Reaper { options, began: next, next, at: None }
    }

    pub fn deadline(&self) -> Duration {
        self.next
    }

    /// Runs one step if it is due. Returns a node to delete, or None if the step found no such node.
    pub fn step(&mut self, tree: &Tree, now: Duration, wall_ms: i64) -> Option<NodeId> {
        if now < self.next {
            return None;
        }
        if self.at.is_none() {
            self.began = now;
        }

        for (count, id) in tree.mortals(self.at).enumerate() {
            if count == STEP {
                return None;
            }
            self.at = Some(id);
            if tree.is_expired(id, wall_ms, self.options.unused_ms) {
                self.next = now + self.options.min_pause;
                return Some(id);
            }
        }

        self.at = None;
        self.next = now.max(self.began + self.options.every);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::{AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid, txn::CreateTxn};

    const EVERY: Duration = Duration::from_millis(1000);
    const GAP: Duration = Duration::from_millis(6);

    fn apply(tree: &mut Tree, time_ms: i64, txn: Txn<'_>) {
        let zxid = Zxid(tree.last_applied().0 + 1);
        tree.apply(
            &TxnEntry { header: TxnHeader { session: SessionId(1), cxid: Xid(0), zxid, time_ms }, txn, digest: None },
            None,
        );
    }

    fn node(path: &str) -> CreateTxn<'_> {
        CreateTxn { path, data: None, acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 }
    }

    /// The paths of the nodes that the reaper returns up to `until`, each with the time in ms. Each node is
    /// deleted at once.
    fn reaped(tree: &mut Tree, reaper: &mut Reaper, until: Duration) -> Vec<(String, u128)> {
        let mut named = Vec::new();
        while reaper.deadline() < until {
            let now = reaper.deadline();
            if let Some(id) = reaper.step(tree, now, now.as_millis() as i64) {
                let path = tree.path(id);
                apply(tree, now.as_millis() as i64, Txn::DeleteContainer { path: &path });
                named.push((path, now.as_millis()));
            }
        }
        named
    }

    #[test]
    fn only_empty_containers_and_expired_ttl_nodes_are_deleted() {
        let mut tree = Tree::new(1);
        let container = |tree: &mut Tree, path| apply(tree, 0, Txn::CreateContainer(node(path)));
        for path in ["/never-used", "/empty", "/full"].iter() {
            container(&mut tree, path);
        }
        for kid in ["/empty/a", "/full/a"] {
            apply(&mut tree, 0, Txn::Create(node(kid)));
        }
        apply(&mut tree, 0, Txn::Delete { path: "/empty/a" });
        apply(&mut tree, 0, Txn::CreateTtl(node("/short"), 1500));
        apply(&mut tree, 0, Txn::CreateTtl(node("/renewed"), 1500));
        apply(&mut tree, 1200, Txn::SetData { path: "/renewed", data: None, version: 1 });
        apply(&mut tree, 0, Txn::CreateTtl(node("/parent"), 10));
        apply(&mut tree, 0, Txn::Create(node("/parent/kid")));
        let mut reaper = Reaper::new(ReaperOptions { every: EVERY, min_pause: GAP, unused_ms: None }, Duration::ZERO);
        let named = reaped(&mut tree, &mut reaper, 10 * EVERY);
        let at = |path: &str, ms| (path.to_owned(), ms);
        assert_eq!(named, [at("/empty", 1000), at("/short", 2000), at("/renewed", 3000)]);
        let options = ReaperOptions { every: EVERY, min_pause: GAP, unused_ms: Some(15_000) };
        let mut reaper = Reaper::new(options, 14 * EVERY);
        assert_eq!(reaped(&mut tree, &mut reaper, 20 * EVERY), [at("/never-used", 16_000)]);
    }

    #[test]
    fn many_nodes_are_deleted_one_by_one_in_one_round() {
        let mut tree = Tree::new(1);
        for number in 0..3 * STEP {
            apply(&mut tree, 0, Txn::CreateTtl(node(&format!("/n{number}")), 1 + (number % 2) as i64 * 50_000));
        }
        let mut reaper = Reaper::new(ReaperOptions { every: EVERY, min_pause: GAP, unused_ms: None }, Duration::ZERO);
        let named = reaped(&mut tree, &mut reaper, 20 * EVERY);
        assert_eq!(named.len(), 3 * STEP / 2);
        assert!(named.windows(2).all(|two| two[1].1 == two[0].1 + GAP.as_millis()), "no node waits for another round");
    }
}
