//! A one-entry lookup cache that holds the parent of the most recently changed node. The lookup of a path below it
//! starts there instead of at the root.
//!
//! Locks, queues and registries change siblings one after the other, and each write looks for its node twice: when it is
//! checked, and when it is applied.
//!
//! **Invariant**: the cached path is the path of the cached node. Nodes do not move, and one with children is not
//! removed, so only its own removal invalidates the entry.
//!
//! **Not here**: the search ([`super::Tree::find`]).

use super::node::NodeId;

#[derive(Debug)]
pub(super) struct LastParent {
    /// Empty for the root.
    path: String,
    id: NodeId,
}

impl LastParent {
    pub(super) const ROOT: LastParent = LastParent { path: String::new(), id: NodeId::ROOT };

    /// The node at which the search for `path` begins, and the rest of the path from there.
    pub(super) fn start<'a>(&self, path: &'a str) -> (NodeId, &'a str) {
        match path.strip_prefix(&self.path) {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => (self.id, rest),
            _ => (NodeId::ROOT, path),
        }
    }

    /// The node at the path `child` is changed, and `id` is its parent.
    pub(super) fn note(&mut self, id: NodeId, child: &str) {
        if id != self.id
            && let Some((path, _)) = super::path::split(child)
            && path != "/"
        {
            self.id = id;
            path.clone_into(&mut self.path);
        }
    }

    /// This node is removed, and another one may get its number.
    pub(super) fn forget(&mut self, id: NodeId) {
        if id == self.id {
            *self = LastParent::ROOT;
        }
    }
}
