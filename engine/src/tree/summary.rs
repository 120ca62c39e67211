//! What clients have written to a tree, without regard to its last zxid.
//!
//! That zxid says little about the data of a standalone server: sessions advance it, and copies of the server use the
//! same zxids for different transactions.
//!
//! **Invariant**: two trees with the same nodes have the same summary, even if digests are disabled.

use super::image::NodeImage;
use super::{CONFIG, Tree};
use corral_proto::{Jute, Zxid};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The summary of a tree. It is meaningful only within one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteSummary {
    changed_nodes: usize,
    /// The sum of their hashes.
    fingerprint: u64,
    newest_persistent: Zxid,
}

impl WriteSummary {
    pub fn of(tree: &Tree) -> WriteSummary {
        let mut summary = WriteSummary { changed_nodes: 0, fingerprint: 0, newest_persistent: Zxid::ZERO };
        tree.walk(0, usize::MAX, |path, image| {
            let stat = &image.stat;
            if !is_changed(path, &image) {
                return true;
            }

            let mut hasher = DefaultHasher::new();
            (path, image.data, image.acl.encoded(), stat.to_vec()).hash(&mut hasher);
            summary.fingerprint = summary.fingerprint.wrapping_add(hasher.finish());
            summary.changed_nodes += 1;
            if !stat.owner.is_session() {
                summary.newest_persistent = summary.newest_persistent.max(stat.mzxid);
            }
            true
        });
        summary
    }

    /// Returns true if no client has changed the tree.
    pub fn is_empty(&self) -> bool {
        self.changed_nodes == 0
    }

    /// The newest transaction that has created or set one of the nodes that outlive their sessions.
    pub fn newest_persistent(&self) -> Zxid {
        self.newest_persistent
    }
}

/// Returns true if a client has changed the tree. It stops at the first such node.
pub(crate) fn has_writes(tree: &Tree) -> bool {
    tree.walk(0, usize::MAX, |path, image| !is_changed(path, &image)).is_some()
}

fn is_changed(path: &str, NodeImage { stat, .. }: &NodeImage<'_>) -> bool {
    path != CONFIG && (stat.mzxid.max(stat.pzxid) > Zxid::ZERO || stat.aversion > 0)
}
