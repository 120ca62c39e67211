//! Measures the subtrees of a tree, a few nodes at a time, while transactions are applied in between.
//!
//! **Invariants**: a node that exists during the whole walk is counted once. Memory depends only on the depth of the
//! tree and the width of its directories.
//!
//! **Not here**: which subtrees are worth showing (the server).

use super::child_walk::ChildWalk;
use super::{NodeId, Tree};
use corral_proto::Zxid;

/// A number of nodes, and the bytes of their names and data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub nodes: u64,
    pub bytes: u64,
}

impl Size {
    fn add(&mut self, other: Size) {
        self.nodes += other.nodes;
        self.bytes += other.bytes;
    }
}

/// A node with all its descendants.
#[derive(Clone, Copy, Debug)]
pub struct SubtreeUsage {
    pub total: Size,
    /// The nodes that were created or set recently.
    pub recent: Size,
    /// The children of its root.
    pub children: u64,
    /// The transaction that created its root.
    pub created: Zxid,
}

struct Directory {
    path_len: usize,
    children: ChildWalk,
    usage: SubtreeUsage,
}

/// A walk that reports each subtree after those inside it.
pub struct UsageWalk {
    recent_from_ms: i64,
    path: String,
    ancestors: Vec<Directory>,
}

impl UsageWalk {
    /// A node counts as recent if its `mtime` is at least `recent_from_ms`.
    pub fn new(tree: &Tree, recent_from_ms: i64) -> UsageWalk {
        let mut walk = UsageWalk { recent_from_ms, path: String::new(), ancestors: Vec::new() };
        walk.enter(tree, NodeId::ROOT, "");
        walk
    }

    fn enter(&mut self, tree: &Tree, id: NodeId, name: &str) {
        let stat = tree.persisted(id);
        let total = Size { nodes: 1, bytes: (name.len() + tree.data_len(id)) as u64 };
        let recent = if stat.mtime >= self.recent_from_ms { total } else { Size::default() };
        let usage = SubtreeUsage { total, recent, children: 0, created: stat.czxid };
        self.ancestors.push(Directory { path_len: self.path.len(), children: ChildWalk::new(tree, id), usage });
    }

    /// Enters or leaves up to `limit` nodes. Returns false when it has reported the root.
    pub fn step(&mut self, tree: &Tree, limit: usize, mut report: impl FnMut(&str, &SubtreeUsage)) -> bool {
        for _ in 0..limit {
            let Some(current) = self.ancestors.last_mut() else { break };
            self.path.truncate(current.path_len);
            if let Some((id, name)) = current.children.next(tree) {
                self.path.push('/');
                self.path.push_str(name);
                self.enter(tree, id, name);
                continue;
            }

            let usage = current.usage;
            self.ancestors.pop();
            report(if self.path.is_empty() { "/" } else { &self.path }, &usage);
            if let Some(parent) = self.ancestors.last_mut() {
                parent.usage.total.add(usage.total);
                parent.usage.recent.add(usage.recent);
                parent.usage.children += 1;
            }
        }
        !self.ancestors.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{apply, create};
    use super::*;

    /// Directories with `width` children each. Trees of any width have the same node numbers and zxids.
    fn tree(nodes: i32, width: i32) -> Tree {
        let mut tree = Tree::new(1);
        for number in 0..nodes {
            let directory = number / (width + 1);
            let (path, cversion) = match number % (width + 1) {
                0 => (format!("/{directory}"), directory + 1),
                child => (format!("/{directory}/{child}"), child),
            };
            apply(&mut tree, i64::from(number) + 1, create(&path, cversion));
        }
        tree
    }

    #[test]
    fn a_walk_ends_if_a_snapshot_replaces_its_tree() {
        let old = tree(20_000, 9);
        for new in [Tree::new(1), tree(100, 3), tree(20_000, 2)] {
            for steps in 0..30 {
                let mut walk = UsageWalk::new(&old, 0);
                assert!(walk.step(&old, steps, |_, _| ()));
                assert!(!walk.step(&new, 200_000, |_, _| ()));
            }
        }
    }
}
