//! Loads the nodes of several upcoming operations into the CPU's cache at once.
//!
//! A lookup in a large tree is a chain of dependent cache misses: the index, the node, its parent's fields, and the two parts of its
//! path. Taking each step for a whole batch before the next one lets the CPU overlap the misses of different lookups.
//!
//! **Invariant**: prefetching has no effect on any result. A path need not exist, or be valid.
//!
//! **Not here**: which requests are upcoming (the server).

use super::index::PathHash;
use super::node::NodeId;
use super::{Tree, Txn, TxnEntry};

/// A smaller tree stays in the cache by itself.
const NODES_MIN: usize = 16 << 10;
/// The lookups of one batch. Further ones are ignored, because they would evict the first ones before these are used.
const LOOKUPS_MAX: usize = 256;
/// The children of a larger directory are not prefetched.
const CHILDREN_MAX: i32 = 512;

/// The number of operations that callers should prefetch together. It is enough to keep a core's memory requests saturated.
pub const BATCH: usize = 16;

/// A batch of lookups.
pub struct Prefetch<'a> {
    tree: &'a Tree,
    lookups: Vec<(PathHash, Access)>,
}

/// What an operation does with a node.
#[derive(Clone, Copy)]
enum Access {
    Node,
    Links,
    Children,
}

impl Prefetch<'_> {
    /// Adds a node that will be read or changed.
    pub fn node(&mut self, path: &[u8]) {
        self.add(path, Access::Node);
    }

    /// Adds a node that will be created or deleted, and its parent.
    pub fn node_and_parent(&mut self, path: &[u8]) {
        self.add(path, Access::Links);
        self.add(&path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)], Access::Links);
    }

    /// Adds a node whose children will be listed.
    pub fn children(&mut self, path: &[u8]) {
        self.add(path, Access::Children);
    }

    fn add(&mut self, path: &[u8], access: Access) {
        if self.lookups.len() < LOOKUPS_MAX {
            let hash = self.tree.index.hash(path);
            self.tree.index.prefetch(hash);
            self.lookups.push((hash, access));
        }
    }

    fn txn(&mut self, txn: &Txn<'_>) {
        match txn {
            Txn::Create(create) | Txn::Create2(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => {
                self.node_and_parent(create.path.as_bytes())
            }
            Txn::Delete { path } | Txn::DeleteContainer { path } => self.node_and_parent(path.as_bytes()),
            Txn::SetData { path, .. } | Txn::SetAcl { path, .. } => self.node(path.as_bytes()),
            Txn::Multi(parts) => parts.iter().take(LOOKUPS_MAX).for_each(|part| self.txn(&part)),
            _ => {}
        }
    }

    fn run(self) {
        let Tree { index, nodes, .. } = self.tree;
        // A node with the same hash is almost always the right one.
        let find = |(hash, access): (PathHash, Access)| Some((index.find(hash, |_| true)?, access));
        let found: Vec<(NodeId, Access)> = self.lookups.into_iter().filter_map(find).collect();
        nodes.prefetch(found.iter().map(|(id, _)| *id));
        let mut listed = Vec::new();
        for (id, access) in found {
            match access {
                Access::Links => nodes.prefetch_neighbours(id),
                Access::Children if nodes.rare(id).num_children <= CHILDREN_MAX => listed.push(id),
                Access::Node | Access::Children => {}
            }
        }
        nodes.prefetch_children(listed.into_iter());
    }
}

impl Tree {
    /// Prefetches the nodes that `add` names. It is not called if the tree is too small to gain from that.
    pub fn prefetch(&self, add: impl FnOnce(&mut Prefetch<'_>)) {
        if self.len() >= NODES_MIN {
            let mut batch = Prefetch { tree: self, lookups: Vec::with_capacity(2 * BATCH) };
            add(&mut batch);
            batch.run();
        }
    }

    /// Prefetches the nodes that the first few of these encoded transactions change. Returns how many may be applied before the
    /// next call, at least one.
    pub fn prefetch_txns<'a>(&self, records: impl Iterator<Item = &'a [u8]>) -> usize {
        let mut covered = BATCH;
        self.prefetch(|batch| {
            for (count, entry) in (1..=BATCH).zip(records.flat_map(TxnEntry::decode)) {
                batch.txn(&entry.txn);
                if batch.lookups.len() >= 2 * BATCH {
                    covered = count;
                    break;
                }
            }
        });
        covered
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{apply, create};
    use super::*;

    #[test]
    fn any_path_can_be_prefetched_in_a_large_tree_and_none_is_in_a_small_one() {
        let mut tree = Tree::new(1);
        tree.prefetch(|_| panic!("the tree is small"));
        let leaves = (0..NODES_MIN).map(|number| format!("/{}/{number}", if number < 7 { "few" } else { "many" }));
        for (zxid, path) in (1..).zip(["/few", "/many"].map(String::from).into_iter().chain(leaves)) {
            apply(&mut tree, zxid, create(&path, -1));
        }
        let mut added = 0;
        tree.prefetch(|batch| {
            for path in [&b""[..], b"/", b"few", b"/few", b"/few/3", b"/many", b"/missing", b"/\xff/"].repeat(20) {
                batch.node_and_parent(path);
                batch.children(path);
            }
            added = batch.lookups.len();
        });
        assert_eq!(added, LOOKUPS_MAX);
    }
}
