//! What an earlier lookup has learned about a path: its hash, and a handle of its node.
//!
//! A hint may be kept after the tree's lock is released, and be used on another thread. Its handle is the node's number
//! and its `czxid`, so verifying it reads one cache line, where a lookup reads five.
//!
//! **Invariant**: a hint has no effect on any result, however old it is and whichever tree has made it. A node that
//! reuses the number of a deleted one has a later `czxid` than any handle of that number.
//!
//! **Not here**: who keeps hints (the server).

use super::Tree;
use super::index::{PathHash, PathHasher};
use super::node::NodeId;
use corral_proto::Zxid;
use std::sync::atomic::{AtomicU32, Ordering};

/// Tells the trees of a process apart. They hash differently, and give other numbers to the same nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TreeId(u32);

impl TreeId {
    const NONE: TreeId = TreeId(0);

    pub(super) fn unique() -> TreeId {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        TreeId(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// Speeds up the lookups of one path. It must not be used with another path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hint {
    tree: TreeId,
    path_len: u32,
    pub(super) hash: PathHash,
    /// [`NodeId::NONE`] without a handle.
    pub(super) node: NodeId,
    czxid: Zxid,
}

impl Hint {
    pub const NONE: Hint =
        Hint { tree: TreeId::NONE, path_len: 0, hash: PathHash(0), node: NodeId::NONE, czxid: Zxid::ZERO };

    /// A hash of the path for other tables. It depends on the tree that has [hashed](Tree::hashed) it.
    #[inline]
    pub fn path_hash(&self) -> u64 {
        // The multiplication spreads the 32 bits over the whole word.
        u64::from(self.hash.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

/// Makes hints for a tree without access to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct HintMaker {
    tree: TreeId,
    hasher: PathHasher,
}

impl HintMaker {
    /// A hint that has only the hash of `path`.
    #[inline]
    pub(super) fn hint(self, path: &str) -> Hint {
        Hint { tree: self.tree, path_len: path.len() as u32, hash: self.hasher.hash(path.as_bytes()), ..Hint::NONE }
    }
}

impl Tree {
    pub(super) fn hint_maker(&self) -> HintMaker {
        HintMaker { tree: self.id, hasher: self.index.hasher }
    }

    /// Returns `hint` if this tree has made it, and otherwise a new one that has only the hash of `path`.
    #[inline]
    pub fn hashed(&self, path: &str, hint: Hint) -> Hint {
        if hint.tree != self.id {
            return self.hint_maker().hint(path);
        }

        assert!(hint.path_len == path.len() as u32, "a hint is used only with its own path");
        debug_assert_eq!(hint.hash, self.index.hash(path.as_bytes()), "a hint is used only with its own path");
        hint
    }

    /// Like [`Tree::find`], but it uses `hint`, and brings it up to date.
    #[inline]
    pub fn locate(&self, path: &str, hint: &mut Hint) -> Option<NodeId> {
        *hint = self.hashed(path, *hint);
        if self.nodes.find(hint.node).is_some_and(|node| node.czxid == hint.czxid) {
            debug_assert_eq!(Some(hint.node), self.find(path), "a handle that is not stale is that of the node");
            return Some(hint.node);
        }

        hint.node = NodeId::NONE;
        let id = self.find_hashed(path, hint.hash)?;

        // A node of a fuzzy image can be ahead of the tree, and share its `czxid` with nodes that are yet to come.
        let czxid = self.nodes.get(id).czxid;
        if czxid <= self.last_applied {
            *hint = Hint { node: id, czxid, ..*hint };
        }
        Some(id)
    }
}
