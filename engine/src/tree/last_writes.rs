//! Evidence of the last writes to a tree, by which an older state is recognized even if its zxid is higher.
//!
//! Copies of a standalone server use the same zxids for different transactions, such as the sessions of health checks.
//! But the stat of a node only moves forward.
//!
//! **Invariant**: no later state of the tree, not even a fuzzy one, is reported as older. The reverse can happen if the
//! other tree has changed the same nodes since.

use super::{CONFIG, Tree};
use corral_proto::Zxid;
use corral_proto::stat::StatPersisted;

/// Upper bound in bytes for each of the two kinds of nodes.
const BYTES_MAX: usize = 1 << 20;

/// The nodes that the newest write has changed, and those with a changed ACL, because that leaves no zxid.
#[derive(Debug)]
pub struct LastWrites {
    newest: Zxid,
    nodes: Vec<(String, StatPersisted)>,
}

impl LastWrites {
    /// Walks the whole tree.
    pub fn of(tree: &Tree) -> LastWrites {
        let newest = tree.newest_write();
        let mut nodes = select(tree, |stat| newest > Zxid::ZERO && stat.mzxid.max(stat.pzxid) == newest);
        nodes.extend(select(tree, |stat| stat.aversion > 0));
        LastWrites { newest, nodes }
    }

    /// Returns true if no client has changed the tree.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// See [`Tree::newest_write`].
    pub fn newest(&self) -> Zxid {
        self.newest
    }

    /// Returns true if `other` provably lacks one of these writes.
    pub fn are_missing_from(&self, other: &Tree) -> bool {
        self.nodes.iter().any(|(path, own)| {
            let Some(theirs) = other.find(path).map(|id| other.stat(id)) else { return false };
            let has_older_acl = theirs.czxid == own.czxid && theirs.aversion < own.aversion;
            let has_other_data = theirs.mzxid == own.mzxid && theirs.mtime != own.mtime;
            theirs.mzxid < own.mzxid || theirs.pzxid < own.pzxid || has_older_acl || has_other_data
        })
    }
}

fn select(tree: &Tree, is_wanted: impl Fn(&StatPersisted) -> bool) -> Vec<(String, StatPersisted)> {
    let mut nodes = Vec::new();
    let mut bytes = 0;
    tree.walk(0, usize::MAX, |path, image| {
        if path != CONFIG && is_wanted(&image.stat) {
            bytes += path.len() + size_of::<(String, StatPersisted)>();
            nodes.push((path.to_owned(), image.stat));
        }
        bytes < BYTES_MAX
    });
    nodes
}
