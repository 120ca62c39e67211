//! Finds out which nodes existed before a capture.
//!
//! The file does not say whether a request succeeded. So a node existed before if the first request that changes
//! it is not its creation, and with it all nodes above. A node that is only read existed too, unless a node above
//! it is created later.
//!
//! **Not here**: creating the nodes ([`super::super::setup`]).

use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// It existed before.
    Before,
    /// The capture contains its creation.
    Created,
    /// It has only been read so far.
    Unknown,
}

/// The nodes that a capture names.
#[derive(Debug, Default)]
pub(super) struct Nodes(BTreeMap<Arc<str>, Node>);

#[derive(Debug)]
struct Node {
    origin: Origin,
    /// Size of the first value that is written to it.
    size: Option<usize>,
}

/// The nodes above a node, from its parent on.
fn above(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices('/').map(|(at, _)| &path[..at]).filter(|path| !path.is_empty())
}

impl Nodes {
    /// The node is read.
    pub(super) fn read(&mut self, path: &Arc<str>) {
        self.0.entry(path.clone()).or_insert(Node { origin: Origin::Unknown, size: None });
    }

    /// The node is created.
    pub(super) fn created(&mut self, path: &Arc<str>) {
        self.read(path);
        let node = self.0.get_mut(path).expect("it has been added");
        if node.origin == Origin::Unknown {
            node.origin = Origin::Created;
            self.parent_existed(path);
        }
    }

    /// The node is changed or deleted. `size` is that of its new value.
    pub(super) fn changed(&mut self, path: &Arc<str>, size: Option<usize>) {
        self.existed(path);
        if let Some(node) = self.0.get_mut(path) {
            node.size = node.size.or(size);
        }
    }

    /// A child of the node's parent is created.
    pub(super) fn parent_existed(&mut self, path: &str) {
        if let Some(parent) = above(path).next() {
            self.existed(parent);
        }
    }

    /// Marks a node and all above it, unless one of them is created in the capture.
    fn existed(&mut self, path: &str) {
        let is_created = |path| self.0.get(path).is_some_and(|node| node.origin == Origin::Created);
        if path == "/" || above(path).chain([path]).any(is_created) {
            return;
        }
        for path in above(path).chain([path]) {
            match self.0.get_mut(path) {
                Some(node) => node.origin = Origin::Before,
                None => drop(self.0.insert(path.into(), Node { origin: Origin::Before, size: None })),
            }
        }
    }

    /// The nodes that existed before, parents first, with the sizes of their values. `size` stands for unknown ones.
    pub(super) fn before(mut self, size: usize) -> Vec<(Arc<str>, usize)> {
        let unknown = self.0.iter().filter(|(_, node)| node.origin == Origin::Unknown);
        for path in unknown.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.existed(&path);
        }
        let before = self.0.into_iter().filter(|(_, node)| node.origin == Origin::Before);
        before.map(|(path, node)| (path, node.size.unwrap_or(size))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_existed_before_if_its_first_change_is_not_its_creation() {
        let mut nodes = Nodes::default();
        let path = |path: &str| Arc::<str>::from(path);
        nodes.read(&path("/app/new")); // It did not exist, so the client created it.
        nodes.created(&path("/app/new"));
        nodes.changed(&path("/app/new"), Some(5));
        nodes.changed(&path("/old/a/b"), Some(7));
        nodes.changed(&path("/old/a/b"), None); // Deleted, and created again.
        nodes.created(&path("/old/a/b"));
        nodes.read(&path("/read/only"));
        nodes.created(&path("/made"));
        nodes.read(&path("/made/never"));
        nodes.changed(&path("/made/elsewhere"), Some(1));
        nodes.read(&path("/"));
        let before = nodes.before(9);
        let before: Vec<(&str, usize)> = before.iter().map(|(path, size)| (&**path, *size)).collect();
        assert_eq!(before, [("/app", 9), ("/old", 9), ("/old/a", 9), ("/old/a/b", 7), ("/read", 9), ("/read/only", 9)]);
    }
}
