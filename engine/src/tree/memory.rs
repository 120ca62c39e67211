//! The memory of a tree, counted from its contents. So a deletion lowers it at once, and all members agree on it.
//!
//! **Not here**: what the allocator keeps beyond that, and the cache of names, which has its own bound.

use super::Tree;
use super::node::RareFields;
use corral_proto::{AclList, StatPersisted};

/// The slot of a node, its entry in the index, and the owner and padding of its string.
const NODE_BYTES: usize = 86;
/// The rare fields of a node, with its entry in the set of its owner or the slot of its prefix.
pub const RARE_BYTES: usize = 72;
/// The allocation of a long string, and its entry in the heap.
const LONG_STRING_BYTES: usize = 48;
/// An access control list beside its encoding.
const ACL_BYTES: usize = 128;
/// A session in the tree and in the tables of the leader.
pub const SESSION_BYTES: usize = 256;

/// About what a node without children adds to [`Tree::memory`], apart from its access control list.
pub fn of_node(name: &str, data_len: usize, stat: &StatPersisted) -> usize {
    NODE_BYTES + name.len() + data_len + if RareFields::are_implied_by(stat) { 0 } else { RARE_BYTES }
}

impl Tree {
    /// The memory of the nodes and sessions, in bytes.
    pub fn memory(&self) -> usize {
        let strings = self.nodes.heaps().map(|heap| heap.bytes() as usize + LONG_STRING_BYTES * heap.long_strings());
        let nodes = NODE_BYTES * self.nodes.len() + RARE_BYTES * self.nodes.rare_len();
        let acls = ACL_BYTES * self.acls.len() + self.acls.bytes();
        strings[0] + strings[1] + nodes + acls + SESSION_BYTES * self.sessions.len()
    }

    /// What a node with this access control list adds to that. Equal lists are stored once.
    pub fn memory_of_acl(&self, acl: AclList<'_>) -> usize {
        if self.acls.find(acl).is_some() { 0 } else { ACL_BYTES + acl.encoded().len() }
    }
}
