//! Builds a tree from an image, node by node or in batches.
//!
//! One thread inserts all nodes, so its work limits the speed of a start. A [`NodeBatch`] has all that needs no tree
//! already: the validation, the hashes and the digest numbers. Other threads can prepare it. Only parents are looked
//! up during the build, so the nodes of a batch that have never had children enter the index at the end, in parallel.
//!
//! **Invariants**: a batch has the same effect as its nodes one by one, because a path repeats only with a later
//! `czxid`. A node that is not in the index has no children.
//!
//! **Not here**: the rules for a fuzzy image (`image`).

use super::acl::AclId;
use super::index::{PathHash, PathHasher, PendingEntries};
use super::node::NodeImage;
use super::{NodeId, Tree, digest, path};
use corral_proto::{AclList, SessionId, StatPersisted, TreeDigest, Zxid};
use std::ops::Range;

const INVALID_PATH: &str = "a node has an invalid path";

/// Nodes that are prepared for [`Builder::batch`].
#[derive(Debug)]
pub struct NodeBatch {
    hasher: PathHasher,
    paths: String,
    data: Vec<u8>,
    nodes: Vec<PreparedNode>,
}

#[derive(Debug)]
struct PreparedNode {
    path: Range<usize>,
    /// Where the name begins in the path.
    name_at: usize,
    data: Range<usize>,
    has_data: bool,
    /// The previous node has the same parent.
    follows_sibling: bool,
    acl: u32,
    stat: StatPersisted,
    hash: PathHash,
    number: u32,
}

impl NodeBatch {
    /// An empty batch for a builder with this seed.
    pub fn new(seed: u64) -> NodeBatch {
        NodeBatch { hasher: PathHasher(seed), paths: String::new(), data: Vec::new(), nodes: Vec::new() }
    }

    /// Appends a node. `acl` is a number from [`Builder::acl`]. Fails if the path is invalid.
    pub fn push(&mut self, path: &str, data: Option<&[u8]>, acl: u32, stat: StatPersisted) -> Result<(), &'static str> {
        let (_, name) = path::split(path).ok_or(INVALID_PATH)?;
        let name_at = path.len() - name.len();
        let previous = self.nodes.last().map(|node| &self.paths[node.path.start..][..node.name_at]);
        let follows_sibling = !name.is_empty() && previous == Some(&path[..name_at]);
        // The path of a sibling's parent is known to be valid.
        if !path::is_valid(if follows_sibling { &path[name_at - 1..] } else { path }) {
            return Err(INVALID_PATH);
        }

        let bytes = data.unwrap_or_default();
        self.nodes.push(PreparedNode {
            path: self.paths.len()..self.paths.len() + path.len(),
            name_at,
            data: self.data.len()..self.data.len() + bytes.len(),
            has_data: data.is_some(),
            follows_sibling,
            acl,
            stat,
            hash: self.hasher.hash(path.as_bytes()),
            number: digest::number(path, data, &stat),
        });
        self.paths.push_str(path);
        self.data.extend_from_slice(bytes);
        Ok(())
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub fn clear(&mut self) {
        self.paths.clear();
        self.data.clear();
        self.nodes.clear();
    }
}

/// Builds a tree from an image. The tree is not served before [`Builder::finish`].
#[derive(Debug)]
pub struct Builder {
    tree: Tree,
    /// The parent of the previous node: the next node usually has the same one. It stays valid, because the
    /// builder removes nothing.
    last_parent: NodeId,
    last_parent_path: String,
    /// The lists that batches refer to. The builder is one of their users until it finishes.
    acls: Vec<AclId>,
    unindexed: PendingEntries,
}

impl Builder {
    /// Starts with the built-in nodes. For the seed see [`Tree::new`].
    pub fn new(seed: u64) -> Builder {
        Builder {
            tree: Tree::new(seed),
            last_parent: NodeId::ROOT,
            last_parent_path: "/".to_owned(),
            acls: Vec::new(),
            unindexed: PendingEntries::new(),
        }
    }

    /// Adds a node of the image. Missing parents become placeholders. Fails if the path is invalid.
    pub fn node(&mut self, path: &str, image: &NodeImage<'_>) -> Result<(), &'static str> {
        if !path::is_valid(path) {
            return Err(INVALID_PATH);
        }

        let parent = self.parent_of(path);
        if let Some(id) = self.tree.find(path) {
            self.tree.overwrite(id, path, image);
        } else {
            self.tree.insert(parent, path, image);
        }
        Ok(())
    }

    /// Finds or creates the parent of a valid path. The root is its own parent.
    fn parent_of(&mut self, path: &str) -> NodeId {
        let (parent, _) = path::split(path).expect("a valid path begins with a slash");
        if self.last_parent_path != parent {
            self.last_parent = self.tree.node_or_placeholder(parent);
            parent.clone_into(&mut self.last_parent_path);
        }
        self.last_parent
    }

    /// Registers an access control list for batches. Returns its number, which counts up from zero.
    pub fn acl(&mut self, list: AclList<'_>) -> u32 {
        self.acls.push(self.tree.acls.intern(list));
        self.acls.len() as u32 - 1
    }

    /// Adds the nodes of a batch. Panics if the batch has another seed, or refers to a list that is not registered.
    pub fn batch(&mut self, batch: &NodeBatch) {
        assert_eq!(batch.hasher, self.tree.index.hasher, "the batch was hashed for this tree");

        for siblings in batch.nodes.chunk_by(|_, next| next.follows_sibling) {
            self.siblings(batch, siblings);
        }
    }

    fn siblings(&mut self, batch: &NodeBatch, siblings: &[PreparedNode]) {
        let parent = self.parent_of(&batch.paths[siblings[0].path.clone()]);
        let tree = &mut self.tree;
        let parent = tree.nodes.rare_id(parent);

        let mut inserted = 0;
        for node in siblings {
            let path = &batch.paths[node.path.clone()];
            let acl = self.acls[node.acl as usize];
            let data = node.has_data.then(|| &batch.data[node.data.clone()]);
            // An insertion takes the list by its number.
            let image = NodeImage { data, acl: AclList::UNKNOWN, stat: node.stat };

            let is_leaf = node.stat.created == 0 && path != "/";
            if !is_leaf && let Some(id) = tree.find_hashed(path, node.hash) {
                let acl = tree.acls.shared(acl).clone();
                tree.overwrite(id, path, &NodeImage { acl: acl.list(), ..image });
                continue;
            }

            tree.acls.retain(acl);
            let id = tree.nodes.knowing(Some(node.number)).insert_uncounted(parent, path, node.name_at, &image, acl);
            if is_leaf {
                self.unindexed.push(node.hash, id);
            } else {
                tree.index.insert(node.hash, id);
            }
            if node.stat.owner != SessionId::NONE {
                tree.own(id);
            }
            inserted += 1;
        }
        tree.nodes.count_below(parent, inserted);
    }

    pub fn session(&mut self, session: SessionId, timeout_ms: i32) {
        self.tree.sessions.insert(session, timeout_ms);
    }

    /// Ends an image that may hold parts of transactions after `last`, up to an unknown one ([`Tree::set_fuzzy`]).
    pub fn finish_fuzzy(mut self, last: Zxid) -> Tree {
        self.tree.set_fuzzy(true);
        self.finish(last, last, None)
    }

    /// Ends the image. It holds the transactions up to `start` completely, and parts of those up to `end`.
    /// `digest` is the tree's digest at `end`, if known. Serve the tree only when [`Tree::check_whole`] succeeds.
    pub fn finish(mut self, start: Zxid, end: Zxid, digest: Option<TreeDigest>) -> Tree {
        assert!(start <= end, "a walk does not end before it begins");
        for (leaf, hash) in self.tree.index.insert_all(self.unindexed) {
            merge_duplicate(&mut self.tree, leaf, hash);
        }

        for acl in self.acls {
            self.tree.acls.release(acl);
        }

        self.tree.last_applied = start;
        self.tree.fuzzy_until = end;
        self.tree.at_fuzzy_end = digest::of_image(digest);
        self.tree.digests.is_unconfirmed = start == end;

        self.tree.find_quotas();
        self.tree.compare(None);
        self.tree
    }
}

/// Removes a `leaf` that has entered the index late, if its path was there already. The later of the two nodes counts.
fn merge_duplicate(tree: &mut Tree, leaf: NodeId, hash: PathHash) {
    let path = tree.path(leaf);
    let Some(other) = tree.index.find(hash, |other| other != leaf && tree.nodes.is_at(other, &path)) else { return };

    let stat = tree.persisted(leaf);
    if stat.czxid >= tree.persisted(other).czxid {
        let data = tree.data(leaf).map(<[u8]>::to_vec);
        let acl = tree.shared_acl(leaf).clone();
        tree.overwrite(other, &path, &NodeImage { data: data.as_deref(), acl: acl.list(), stat });
    }
    tree.remove(leaf, hash);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Paths repeat, children come before their parents, and parents claim to have had no children.
        #[test]
        fn a_batch_has_the_effect_of_its_nodes(nodes in prop::collection::vec((0..6usize, 0..2, 0..2i64), 1..12)) {
            let paths = ["/a", "/a/b", "/a/b/c", "/a/d", "/zookeeper/quota", "/"];
            let mut batch = NodeBatch::new(1);
            let [mut batched, mut single] = [Builder::new(1), Builder::new(1)];
            let acl = batched.acl(AclList::OPEN);
            for (zxid, (path, created, owner)) in (1..).zip(nodes) {
                let stat = StatPersisted { created, ..StatPersisted::new(Zxid(zxid), 0, SessionId(owner)) };
                let data = Some(&[zxid as u8][..]);
                batch.push(paths[path], data, acl, stat).unwrap();
                single.node(paths[path], &NodeImage { data, acl: AclList::OPEN, stat }).unwrap();
            }
            batched.batch(&batch);

            let [batched, single] = [batched, single].map(|builder| {
                let tree = builder.finish_fuzzy(Zxid::ZERO);
                let describe = |id| format!("{:?} {:?} {}", tree.image(id), tree.stat(id), tree.descendant_count(id));
                let totals = (tree.len(), tree.digest(), tree.ephemeral_count(), tree.placeholders);
                (paths.map(|path| tree.find(path).map(describe)), totals)
            });
            prop_assert_eq!(batched, single);
        }
    }

    #[test]
    fn a_batch_refuses_exactly_the_invalid_paths_whatever_precedes_them() {
        let stat = StatPersisted::new(Zxid(1), 0, SessionId::NONE);
        for previous in ["/", "/a", "/a/b", "/é/b"] {
            for path in ["", "a", "/", "//", "//a", "/a/", "/a/.", "/a/..", "/a/c", "/a//c", "/a/\0", "/é/é", "/./c"]
            {
                let mut batch = NodeBatch::new(1);
                batch.push(previous, None, 0, stat).unwrap();
                assert_eq!(batch.push(path, None, 0, stat).is_ok(), path::is_valid(path), "{path:?} after {previous}");
            }
        }
    }
}
