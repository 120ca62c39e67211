//! Visits the children of a node, or the whole tree, one by one, while transactions are applied in between.
//!
//! Children are a list, and new ones are put in front. The walk remembers the children that it has passed. If the last
//! one is deleted, it resumes after the previous one. So it never starts again, however many children are deleted.
//!
//! **Invariants**: a child that exists during the whole walk is visited once. One that is created meanwhile may be
//! visited. No step takes time proportional to the number of children.

use super::node::NodeImage;
use super::{NodeId, Tree};
use corral_proto::Zxid;

/// A node that may be deleted meanwhile. Its number can be used again, but only by a node with a later `czxid`.
#[derive(Clone, Copy, Debug)]
struct Seen {
    id: NodeId,
    czxid: Zxid,
}

impl Seen {
    fn now(tree: &Tree, id: NodeId) -> Seen {
        Seen { id, czxid: tree.nodes.get(id).czxid }
    }

    fn exists_in(self, tree: &Tree) -> bool {
        tree.nodes.find(self.id).is_some_and(|node| node.czxid == self.czxid)
    }
}

/// A walk over the children of a node.
#[derive(Debug)]
pub struct ChildWalk {
    parent: Seen,
    passed: Vec<Seen>,
    is_oldest_first: bool,
}

impl ChildWalk {
    /// Begins with the newest child of `parent`.
    pub fn new(tree: &Tree, parent: NodeId) -> ChildWalk {
        ChildWalk { parent: Seen::now(tree, parent), passed: Vec::new(), is_oldest_first: false }
    }

    /// Begins with the oldest child, as a list for a client does. This walk also visits all children that are created
    /// meanwhile, so it may not end while the node keeps getting new ones.
    pub fn oldest_first(tree: &Tree, parent: NodeId) -> ChildWalk {
        ChildWalk { is_oldest_first: true, ..ChildWalk::new(tree, parent) }
    }

    /// The next child and its name. `None` after the last one, and if the parent was deleted.
    pub fn next<'a>(&mut self, tree: &'a Tree) -> Option<(NodeId, &'a str)> {
        while self.passed.last().is_some_and(|last| !last.exists_in(tree)) {
            self.passed.pop();
        }

        let next = match self.passed.last() {
            Some(last) if self.is_oldest_first => tree.nodes.get(last.id).prev_sibling,
            Some(last) => tree.nodes.get(last.id).next_sibling,
            None if !self.parent.exists_in(tree) => NodeId::NONE,
            None if self.is_oldest_first => tree.nodes.rare(self.parent.id).last_child,
            None => tree.nodes.rare(self.parent.id).first_child,
        };
        if next == NodeId::NONE {
            return None;
        }

        self.passed.push(Seen::now(tree, next));
        Some((next, tree.nodes.name(next)))
    }
}

/// A walk that visits parents before their children, so that every prefix of its image is a tree. It skips the nodes
/// that were created after transaction `start`, because their transactions follow the image.
///
/// Its memory is bounded by the nodes on the path from the root to the current one, with their siblings.
#[derive(Debug)]
pub struct TopDownWalk {
    start: Zxid,
    /// The path of the current node. That of the root is empty.
    path: String,
    /// Its ancestors, each with the length of its path and the walk over its children. `None` before the root.
    ancestors: Option<Vec<(usize, ChildWalk)>>,
}

impl TopDownWalk {
    pub fn new(start: Zxid) -> TopDownWalk {
        TopDownWalk { start, path: String::new(), ancestors: None }
    }

    /// Passes nodes to `each`, until it has taken `limit` steps or `each` returns false. Returns false at the end of
    /// the walk. The path of the root is empty.
    pub fn step(&mut self, tree: &Tree, limit: usize, mut each: impl FnMut(&str, NodeImage<'_>) -> bool) -> bool {
        let ancestors = self.ancestors.get_or_insert_with(|| {
            each("", tree.image(NodeId::ROOT));
            vec![(0, ChildWalk::new(tree, NodeId::ROOT))]
        });

        for _ in 0..limit {
            let Some((parent_len, children)) = ancestors.last_mut() else { return false };
            let Some((id, name)) = children.next(tree) else {
                ancestors.pop();
                continue;
            };
            let image = tree.image(id);
            if image.stat.czxid > self.start {
                continue;
            }

            self.path.truncate(*parent_len);
            self.path.push('/');
            self.path.push_str(name);
            if tree.num_children(id) > 0 {
                ancestors.push((self.path.len(), ChildWalk::new(tree, id)));
            }
            if !each(&self.path, image) {
                break;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{apply, create, toggle, with_children};
    use super::*;
    use corral_proto::Txn;
    use rand::rngs::SmallRng;
    use rand::seq::IteratorRandom;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeSet;

    #[test]
    fn children_that_stay_are_visited_once_whatever_is_created_and_deleted_meanwhile() {
        for seed in 0..200 {
            let mut random = SmallRng::seed_from_u64(seed);
            let mut tree = with_children(0..30);
            let mut here: BTreeSet<usize> = (0..30).collect();
            let mut stayed: BTreeSet<usize> = (0..30).collect();
            let mut walk = ChildWalk::new(&tree, tree.find("/p").unwrap());
            let mut visited = Vec::new();
            while let Some((id, found)) = walk.next(&tree) {
                assert_eq!(tree.path(id), format!("/p/{found}"));
                visited.push(found.parse::<usize>().unwrap());
                for _ in 0..random.random_range(0..4) {
                    if random.random_bool(0.8) {
                        let Some(gone) = here.iter().copied().choose(&mut random) else { break };
                        toggle(&mut tree, &format!("/p/{gone}"));
                        here.remove(&gone);
                        stayed.remove(&gone);
                    } else {
                        let new = random.random_range(0..60);
                        if here.insert(new) {
                            toggle(&mut tree, &format!("/p/{new}"));
                        }
                    }
                }
            }
            let times = |number: &usize| visited.iter().filter(|visited| *visited == number).count();
            assert!(stayed.iter().all(|number| times(number) == 1), "seed {seed}: {visited:?}, {stayed:?} stayed");
        }
    }

    #[test]
    fn a_walk_ends_when_its_parent_is_deleted_and_made_again() {
        let mut tree = Tree::new(1);
        apply(&mut tree, 1, create("/p", 1));
        let mut walk = ChildWalk::new(&tree, tree.find("/p").unwrap());
        apply(&mut tree, 2, Txn::Delete { path: "/p" });
        assert_eq!(walk.next(&tree), None);
        apply(&mut tree, 3, create("/p", 2));
        apply(&mut tree, 4, create("/p/later", 1));
        assert_eq!(walk.next(&tree), None);
    }
}
