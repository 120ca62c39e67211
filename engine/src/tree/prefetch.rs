//! Loads the nodes of several upcoming operations into the CPU's cache at once.
//!
//! A lookup in a large tree is a chain of dependent cache misses: the index, the node, its parent's fields, and the two
//! parts of its path. Taking each step for a whole batch before the next one lets the CPU overlap the misses of
//! different lookups.
//!
//! **Invariant**: prefetching has no effect on any result. A path need not exist, or be valid.
//!
//! **Not here**: which requests are upcoming (the server).

use super::index::PathHash;
use super::node::NodeId;
pub use super::nodes::Access;
use super::nodes::Upcoming;
use super::{Hint, Tree};
use crate::chunk::CacheLines;
use corral_proto::{OpCode, TxnEntry};

/// A smaller tree stays in the cache by itself.
const NODES_MIN: usize = 16 << 10;
/// The lookups of one batch. Further ones are ignored, because they would evict the first ones before these are used.
const LOOKUPS_MAX: usize = 256;

/// The number of operations that callers should prefetch together. It is enough to keep a core's memory requests
/// saturated.
pub const BATCH: usize = 16;

/// A batch of lookups.
pub struct Prefetch<'a> {
    tree: &'a Tree,
    lookups: Vec<(PathHash, Upcoming)>,
}

impl Prefetch<'_> {
    /// Adds a node that will be read or changed.
    pub fn node(&mut self, path: &[u8]) {
        self.add(path, Access::Data);
    }

    /// Adds a node of which only the stat will be read.
    pub fn stat(&mut self, path: &[u8]) {
        self.add(path, Access::Stat);
    }

    /// The same for a node and its parent.
    pub fn stat_and_parent(&mut self, path: &[u8]) {
        self.stat(path);
        self.stat(parent(path));
    }

    /// Adds a node that will be created or deleted, and its parent.
    fn node_and_parent(&mut self, path: &[u8]) {
        self.add(path, Access::Siblings);
        self.add(parent(path), Access::Parent);
    }

    /// Adds a node whose children will be listed.
    pub fn children(&mut self, path: &[u8]) {
        self.add(path, Access::Children);
    }

    /// Adds a node whose path this tree has [hashed](Tree::hashed).
    #[inline]
    pub fn hinted(&mut self, hint: Hint, access: Access) {
        self.push(hint.hash, hint.node, access);
    }

    fn add(&mut self, path: &[u8], access: Access) {
        self.push(self.tree.index.hash(path), NodeId::NONE, access);
    }

    #[inline]
    fn push(&mut self, hash: PathHash, id: NodeId, access: Access) {
        if self.lookups.len() < LOOKUPS_MAX {
            self.lookups.push((hash, Upcoming { id, access, compares_path: id == NodeId::NONE }));
        }
    }

    fn txn(&mut self, record: &[u8]) {
        for (op, path) in TxnEntry::peek_paths(record).take(LOOKUPS_MAX) {
            match op {
                OpCode::SetData | OpCode::SetAcl => self.node(path),
                _ => self.node_and_parent(path),
            }
        }
    }

    fn run(self) {
        let Tree { index, nodes, .. } = self.tree;
        CacheLines::prefetch(|lines| {
            for (hash, upcoming) in &self.lookups {
                if upcoming.compares_path || upcoming.access == Access::Siblings {
                    index.prefetch(*hash, lines);
                }
            }
        });

        // A node with the same hash is almost always the right one.
        let find = |(hash, upcoming): (PathHash, Upcoming)| {
            let id = if upcoming.compares_path { index.find(hash, |_| true)? } else { upcoming.id };
            Some(Upcoming { id, ..upcoming })
        };
        let found: Vec<Upcoming> = self.lookups.into_iter().filter_map(find).collect();
        nodes.prefetch(&found);
    }
}

fn parent(path: &[u8]) -> &[u8] {
    &path[..memchr::memrchr(b'/', path).unwrap_or(0)]
}

impl Tree {
    /// Prefetches the nodes that `add` names. It is not called if the tree is too small to gain from that.
    pub fn prefetch(&self, add: impl FnOnce(&mut Prefetch<'_>)) {
        if self.len() >= NODES_MIN {
            let mut batch = Prefetch { tree: self, lookups: Vec::with_capacity(4 * BATCH) };
            add(&mut batch);
            batch.run();
        }
    }

    /// Prefetches the nodes that the first few of these encoded transactions change. Returns how many may be applied
    /// before the next call, at least one.
    pub fn prefetch_txns<'a>(&self, records: impl Iterator<Item = &'a [u8]>) -> usize {
        let mut covered = BATCH;
        self.prefetch(|batch| {
            for (count, record) in (1..=BATCH).zip(records) {
                batch.txn(record);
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
