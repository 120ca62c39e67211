//! Applies the transactions of a model of ZooKeeper's leader, which computes its digests from its outstanding writes.

use super::*;
use crate::tree::digest::number;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// What ZooKeeper's `PrepRequestProcessor` does with the digest.
struct Leader {
    tree: Tree,
    /// The nodes whose outstanding records have another owner than the node has.
    mistaken: BTreeMap<String, SessionId>,
    /// The digest after the last outstanding write, minus the right one.
    error: u64,
    next: TxnHeader,
}

impl Leader {
    fn new() -> Leader {
        Leader { tree: Tree::new(1), mistaken: BTreeMap::new(), error: 0, next: header(Zxid::new(1, 1).0) }
    }

    /// All writes are committed.
    fn drain(&mut self) {
        self.mistaken.clear();
        self.error = 0;
    }

    fn error_of_records(&self) -> u64 {
        let errors = self.mistaken.iter().filter_map(|(path, owner)| {
            let id = self.tree.find(path)?;
            let stat = StatPersisted { owner: *owner, ..self.tree.persisted(id) };
            Some(u64::from(number(path, self.tree.data(id), &stat)).wrapping_sub(self.tree.node_digest(id).into()))
        });
        errors.fold(0, u64::wrapping_add)
    }

    /// Sequences a write. `mistake` is the path and the owner of a node whose flags do not match its opcode.
    fn write<'a>(&mut self, txn: Txn<'a>, mistake: Option<(&str, SessionId)>) -> TxnEntry<'a> {
        let header = self.next;
        self.next = TxnHeader { zxid: Zxid(header.zxid.0 + 1), time_ms: header.time_ms + 1, ..header };

        let before = self.error_of_records();
        self.tree.apply(&TxnEntry { header, txn, digest: None }, None);
        self.mistaken.extend(mistake.map(|(path, owner)| (path.to_owned(), owner)));
        self.mistaken.retain(|path, _| self.tree.find(path).is_some());
        self.error = self.error.wrapping_sub(before).wrapping_add(self.error_of_records());

        TxnEntry { header, txn, digest: Some(TreeDigest(self.tree.digest().0.wrapping_add(self.error))) }
    }

    fn flagged(&mut self, path: &'static str) -> TxnEntry<'static> {
        self.write(create(path, -1), Some((path, SessionId::CONTAINER)))
    }

    fn set(&mut self, path: &'static str) -> TxnEntry<'static> {
        self.write(Txn::SetData { path, data: Some(b"y"), version: 1 }, None)
    }
}

/// Applies a transaction as if a fault had changed it.
fn apply_wrongly(tree: &mut Tree, entry: TxnEntry<'_>) {
    let Txn::SetData { path, version, .. } = entry.txn else { panic!("{entry:?}") };
    tree.apply(&TxnEntry { txn: Txn::SetData { path, data: Some(b"wrong"), version }, ..entry }, None);
}

/// A leader with a skew, and a tree that was loaded after it had begun.
fn loaded_during_a_skew() -> (Leader, Tree) {
    let mut leader = Leader::new();
    let mut tree = Tree::new(2);
    tree.apply(&TxnEntry { digest: None, ..leader.flagged("/a") }, None);
    tree.allow_skew();
    (leader, tree)
}

#[test]
fn the_wrong_digests_of_zookeeper_are_no_difference_however_long_they_last() {
    let paths = ["/a", "/b", "/a/a", "/a/b", "/b/a", "/a/a/a"];
    let mut skewed = 0;
    for seed in 0..100 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut leader = Leader::new();
        let mut tree = Tree::new(2);
        for _ in 0..200 {
            let path = paths[random.random_range(0..paths.len())];
            let Txn::Create(node) = create(path, -1) else { unreachable!() };
            let entry = match (leader.tree.find(path), random.random_range(0..3)) {
                (None, _) if leader.tree.find(path::split(path).unwrap().0).is_none() => continue,
                (None, 0) => leader.write(create(path, -1), None),
                (None, 1) => leader.flagged(path),
                (None, _) => leader.write(Txn::CreateContainer(node), Some((path, SessionId::NONE))),
                (Some(id), 0) if leader.tree.num_children(id) == 0 => leader.write(Txn::Delete { path }, None),
                (Some(_), _) => leader.set(path),
            };
            tree.apply(&entry, None);
            assert_eq!(tree.differences(), 0, "seed {seed}: {entry:?}");
            assert_eq!(tree.skew().map(|skew| skew.is_proven()), (leader.error != 0).then_some(true), "seed {seed}");
            skewed += usize::from(leader.error != 0);

            leader.next.time_ms += 10_000;
            match random.random_range(0..20) {
                0 => leader.drain(),
                // Only the oldest writes are committed.
                1..5 => drop(leader.mistaken.pop_first()),
                _ => {}
            }
        }
    }
    assert!(skewed > 5000, "{skewed}");
}

#[test]
fn a_container_that_the_leader_takes_for_an_ephemeral_node_is_no_difference() {
    let mut leader = Leader::new();
    let mut tree = Tree::new(2);
    let Txn::Create(node) = create("/a", -1) else { unreachable!() };
    tree.apply(&leader.write(Txn::CreateContainer(node), Some(("/a", leader.next.session))), None);
    assert_eq!((tree.difference(), tree.skew().map(|skew| skew.is_proven())), (None, Some(true)));
}

#[test]
fn a_divergence_is_a_difference_at_once_with_and_without_a_skew() {
    for has_skew in [false, true] {
        let mut leader = Leader::new();
        let mut tree = Tree::new(2);
        tree.apply(&if has_skew { leader.flagged("/a") } else { leader.write(create("/a", -1), None) }, None);

        let entry = leader.set("/a");
        apply_wrongly(&mut tree, entry);
        assert_eq!(tree.difference().map(|difference| difference.zxid), Some(entry.header.zxid));

        tree.apply(&leader.flagged("/b"), None);
        assert_eq!((tree.differences(), tree.skew()), (2, None), "a later skew does not hide it");
    }
}

#[test]
fn a_tree_that_is_loaded_during_a_skew_agrees_when_that_ends() {
    let (mut leader, mut tree) = loaded_during_a_skew();
    for entry in [leader.set("/"), leader.flagged("/b"), leader.set("/a")] {
        tree.apply(&entry, None);
        assert_eq!(tree.skew().map(|skew| skew.is_proven()), Some(false));
    }

    leader.drain();
    tree.apply(&leader.set("/"), None);
    assert_eq!((tree.differences(), tree.skew()), (0, None));
}

#[test]
fn a_skew_is_a_difference_if_it_outlasts_a_long_pause_or_its_epoch() {
    let later = |header: TxnHeader| TxnHeader { time_ms: header.time_ms + 60_000, ..header };
    let next_epoch = |header: TxnHeader| TxnHeader { zxid: Zxid::new(2, 1), ..header };
    for advance in [later, next_epoch] {
        let (mut leader, mut tree) = loaded_during_a_skew();
        leader.drain();
        apply_wrongly(&mut tree, leader.set("/a"));
        tree.apply(&leader.set("/"), None);
        assert_eq!(tree.difference(), None);

        leader.next = advance(leader.next);
        tree.apply(&leader.set("/"), None);
        assert!(tree.difference().is_some());
    }
}

#[test]
fn an_unproven_skew_may_last_as_long_as_the_leader_is_busy() {
    let (mut leader, mut tree) = loaded_during_a_skew();
    for _ in 0..1000 {
        tree.apply(&leader.set("/"), None);
        leader.next.time_ms += 1000;
    }
    assert_eq!(tree.differences(), 0);
}

#[test]
fn a_large_multi_leaves_a_skew_unproven_but_never_begins_one() {
    let mut parts = Vec::new();
    for path in ["/a/1", "/a/2", "/a/3"] {
        SubTxns::push(&mut parts, &create(path, -1));
    }
    let multi = Txn::Multi(SubTxns::from_encoded(3, &parts));

    for has_skew in [false, true] {
        let mut leader = Leader::new();
        let mut tree = Tree::new(2);
        tree.apply(&if has_skew { leader.flagged("/a") } else { leader.write(create("/a", -1), None) }, None);

        leader.error = leader.error.wrapping_add(12345);
        tree.apply(&leader.write(multi, None), None);
        assert_eq!(tree.skew().map(|skew| skew.is_proven()), has_skew.then_some(false));
        assert_eq!(tree.difference().is_none(), has_skew);
    }
}
