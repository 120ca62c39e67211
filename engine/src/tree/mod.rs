//! The znode tree: built from committed transactions, and used to answer reads.
//!
//! [`Tree::apply`] carries out a transaction that is already decided: versions, numbers and times are in it. It
//! never refuses one. The tree may differ from what the transaction expects only while transactions are
//! replayed over a fuzzy snapshot. Then the rules of Apache's `DataTree` apply (each has a test by name).
//!
//! Nodes live in a slab (`nodes`), their names and data in a `heap`. A hash `index` finds a node by its path.
//!
//! **Invariants**: every node but the root has a parent and is in the index once; an ephemeral node is in the
//! set of its session, a container or TTL node in the set `expirable_nodes`, and no other node is in either; zxids of
//! applied transactions grow. The same transactions give the same tree, whatever the seed.
//!
//! **Not here**: permission and version checks (the sequencer makes them before there is a transaction),
//! watches.

mod acl;
pub mod apply;
mod builder;
mod change;
pub mod child_list;
pub mod child_walk;
pub mod digest;
mod heap;
mod hint;
pub mod image;
mod index;
pub mod memory;
mod name_cache;
mod node;
mod nodes;
pub mod path;
pub mod prefetch;
pub mod quota;
pub(crate) mod replay;
pub mod skew;
pub mod summary;
pub mod usage;

pub use change::{Change, ChangeRef, OnChange};
pub use hint::Hint;
pub use node::NodeId;

use acl::AclTable;
use corral_proto::jute::StrList;
use corral_proto::{AclList, SessionId, SharedAcl, Stat, StatPersisted, TreeDigest, Zxid};
use digest::{Difference, DigestHistory};
use hint::TreeId;
use index::{Index, PathHash};
use node::NodeImage;
use nodes::Nodes;
use quota::Quotas;
use skew::Skew;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The nodes that every tree has. They cannot be deleted.
pub const BUILT_IN: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", CONFIG];
/// The node in which clients read the members of the ensemble.
pub const CONFIG: &str = "/zookeeper/config";

/// What a node takes in a snapshot beside its path and its data, in bytes.
pub(crate) const RECORD_OVERHEAD: u64 = 73;

/// The result of a transaction, as far as the reply needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    Done,
    Stat(Stat),
    /// One result for each part of a multi.
    Multi(Vec<Applied>),
    /// The transaction had no effect. It was an error transaction, or the tree was not as expected (see the
    /// head of this file).
    Nothing,
}

/// Differs between two trees, and after a change that would fire a watch but is not a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    tree: TreeId,
    config_versions: u64,
}

/// A tree, and the sessions that its transactions opened.
#[derive(Debug)]
pub struct Tree {
    id: TreeId,
    nodes: Nodes,
    index: Index,
    acls: AclTable,
    ephemerals: BTreeMap<SessionId, BTreeSet<NodeId>>,
    ephemeral_count: usize,
    /// Containers and TTL nodes.
    expirable_nodes: BTreeSet<NodeId>,
    sessions: BTreeMap<SessionId, i32>,
    last_applied: Zxid,
    /// The tree was restored from a fuzzy image, which may hold parts of transactions up to this one.
    fuzzy_until: Zxid,
    /// The last transaction whose deletion or ACL change the tree had already. Neither leaves a zxid in its node.
    last_repeated: Zxid,
    /// Like `last_applied`, but never the beginning of an epoch.
    last_txn: Zxid,
    /// Digest of the tree at `fuzzy_until`, if the image has one.
    at_fuzzy_end: Option<TreeDigest>,
    is_tentative: bool,
    placeholders: usize,
    digests: DigestHistory,
    quotas: Quotas,
    acl_changes: u64,
    /// How often [`Tree::set_config_at`] has set another version.
    config_versions: u64,
}

impl Tree {
    /// Creates the tree of a server that has never seen a transaction. The seed makes it hard for clients to choose
    /// names with colliding hashes. It has no other effect.
    pub fn new(seed: u64) -> Tree {
        let mut tree = Tree {
            id: TreeId::unique(),
            nodes: Nodes::default(),
            index: Index::new(seed),
            acls: AclTable::default(),
            ephemerals: BTreeMap::new(),
            ephemeral_count: 0,
            expirable_nodes: BTreeSet::new(),
            sessions: BTreeMap::new(),
            last_applied: Zxid::ZERO,
            fuzzy_until: Zxid::ZERO,
            last_repeated: Zxid::ZERO,
            last_txn: Zxid::ZERO,
            at_fuzzy_end: None,
            is_tentative: false,
            placeholders: 0,
            digests: DigestHistory::default(),
            quotas: Quotas::default(),
            acl_changes: 0,
            config_versions: 0,
        };

        let data = Some(&b""[..]);
        for path in BUILT_IN {
            let acl = if path == CONFIG { AclList::READ_ONLY } else { AclList::OPEN };
            let image = NodeImage { data, acl, stat: StatPersisted::new(Zxid::ZERO, 0, SessionId::NONE) };
            match path::split(path).expect("a path begins with a slash") {
                (_, "") => {
                    let acl = tree.acls.intern(acl);
                    tree.nodes.root(&image, acl);
                }
                (parent, _) => {
                    let parent = tree.find(parent).expect("the parents come first");
                    tree.insert(parent, path, &image);
                }
            }
        }

        let config = tree.find(CONFIG).expect("created in the loop above");
        tree.nodes.update(config, CONFIG, |config| config.aversion = -1);
        tree
    }

    pub fn last_applied(&self) -> Zxid {
        self.last_applied
    }

    /// The last transaction that [`Tree::apply`] was given. Zero if there was none.
    pub fn last_txn(&self) -> Zxid {
        self.last_txn
    }

    /// As long as this stays the same, the changes that transactions report describe all that has happened to the tree.
    pub fn generation(&self) -> Generation {
        Generation { tree: self.id, config_versions: self.config_versions }
    }

    /// Begins an epoch. `beginning` is the epoch with counter 0. That is not a transaction, so it only raises
    /// the last applied zxid.
    pub fn begin_epoch(&mut self, beginning: Zxid) {
        assert!(beginning.counter() == 0, "{beginning} is a transaction");
        self.last_applied = self.last_applied.max(beginning);
    }

    /// Writes the members of the ensemble into `/zookeeper/config`. This is not a transaction: each member
    /// writes what it was started with (Apache's `initConfigInZKDatabase`).
    pub fn set_config(&mut self, members: &str) {
        let (_, version) = self.config();
        self.set_config_at(members, version);
    }

    /// The same for a configuration with a version, which becomes the node's `mzxid`.
    pub fn set_config_at(&mut self, members: &str, version: Zxid) {
        let id = self.find(CONFIG).expect("a tree has its built-in nodes");
        let StatPersisted { mtime, mzxid, .. } = self.nodes.persisted(id);
        self.config_versions += u64::from(mzxid != version);
        self.nodes.set(id, CONFIG, Some(members.as_bytes()), -1, version, mtime);
    }

    /// The data of `/zookeeper/config`, and its `mzxid`.
    pub fn config(&self) -> (&[u8], Zxid) {
        let id = self.find(CONFIG).expect("a tree has its built-in nodes");
        (self.data(id).unwrap_or_default(), self.nodes.persisted(id).mzxid)
    }

    /// Number of nodes, including the built-in ones.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Always false: a tree has its built-in nodes.
    pub fn is_empty(&self) -> bool {
        false
    }

    pub fn ephemeral_count(&self) -> usize {
        self.ephemeral_count
    }

    pub fn ephemeral_count_of(&self, session: SessionId) -> usize {
        self.ephemerals.get(&session).map_or(0, BTreeSet::len)
    }

    /// Total size of all paths and data in bytes (`approximate_data_size`).
    pub fn bytes(&self) -> u64 {
        self.nodes.bytes()
    }

    /// The memory of the buffers that keep the names of listed directories together.
    pub fn name_cache_bytes(&self) -> usize {
        self.nodes.name_cache_bytes()
    }

    /// Sets the bound for [`Tree::name_cache_bytes`].
    pub fn limit_name_cache(&self, bytes: usize) {
        self.nodes.limit_name_cache(bytes);
    }

    /// Evicts cached names that nobody has listed for several calls. A call does a bounded amount of work, and should
    /// come about once a second.
    pub fn sweep_name_cache(&mut self) {
        self.nodes.sweep_name_cache();
    }

    /// The size in bytes of an uncompressed snapshot of the nodes.
    pub fn snapshot_bytes(&self) -> u64 {
        self.bytes() + self.len() as u64 * RECORD_OVERHEAD
    }

    /// The digest of all nodes ([`digest`]).
    pub fn digest(&self) -> TreeDigest {
        self.nodes.digest()
    }

    /// Stops computing digests, because they cost time. From now on the digest is zero and is not compared. This
    /// also resets the flag of [`Tree::set_fuzzy`], so clear that first.
    pub fn stop_digests(&mut self) {
        if self.nodes.is_digest_enabled() {
            self.nodes.disable_digest();
            self.digests = DigestHistory::default();
        }
    }

    /// The digest after some of the newest transactions, oldest first.
    pub fn past_digests(&self) -> impl Iterator<Item = (Zxid, TreeDigest)> {
        self.digests.past()
    }

    /// The first transaction after which this tree's digest differed from the leader's. `None` if the newest
    /// comparison found no difference.
    pub fn difference(&self) -> Option<Difference> {
        self.digests.difference()
    }

    /// The error of the leader's newest digest, if it is one that ZooKeeper is known to make. `None` if the leader had
    /// this tree's digest, or if there is a [`Tree::difference`].
    pub fn skew(&self) -> Option<Skew> {
        self.digests.skew
    }

    /// The tree was loaded at a moment when the digests of its leader may have had a [`Skew`]. The next comparison then
    /// accepts any digest, so the tree must be known to be a copy of that leader's.
    pub fn allow_skew(&mut self) {
        if self.nodes.is_digest_enabled() {
            self.digests.skew = Some(Skew::unknown(self.last_applied.max(self.fuzzy_until).epoch()));
        }
    }

    pub fn is_fuzzy(&self) -> bool {
        self.digests.is_fuzzy
    }

    /// Returns true until a tree from a leader's snapshot has had the digest that a later transaction carries. That
    /// proves that it holds no parts of further ones.
    pub fn is_unconfirmed(&self) -> bool {
        self.digests.is_unconfirmed
    }

    /// Sets whether the tree may hold parts of transactions that are yet to be applied. While it may, its
    /// digest is not compared. Clearing the flag recounts the quotas, and makes the count of differences final.
    pub fn set_fuzzy(&mut self, is_fuzzy: bool) {
        let was_fuzzy = std::mem::replace(&mut self.digests.is_fuzzy, is_fuzzy);
        if is_fuzzy {
            return;
        }

        self.digests.is_unconfirmed = false;
        if was_fuzzy {
            self.find_quotas();
        }
    }

    /// Sets whether the last applied transactions may still be undone, because they are not known to be committed.
    pub fn set_tentative(&mut self, is_tentative: bool) {
        self.is_tentative = is_tentative;
    }

    pub fn is_tentative(&self) -> bool {
        self.is_tentative
    }

    /// Number of transactions after which the digest differed from the leader's.
    pub fn differences(&self) -> u64 {
        self.digests.differences()
    }

    /// Upper bound for the size of any node's data, in bytes: the longest data ever stored. Saves a search
    /// through all nodes.
    pub fn longest_data(&self) -> usize {
        self.nodes.longest_data()
    }

    /// The open sessions and their timeouts in ms, from their transactions.
    pub fn sessions(&self) -> &BTreeMap<SessionId, i32> {
        &self.sessions
    }

    /// Finds the node at `path`. The empty path is the root, as in Apache's reads. An invalid path has no node.
    pub fn find(&self, path: &str) -> Option<NodeId> {
        self.find_hashed(path, self.index.hash(path.as_bytes()))
    }

    fn find_hashed(&self, path: &str, hash: PathHash) -> Option<NodeId> {
        if matches!(path, "" | "/") {
            return Some(NodeId::ROOT);
        }
        self.index.find(hash, |id| self.nodes.is_at(id, path))
    }

    /// The node's stat as clients see it.
    pub fn stat(&self, id: NodeId) -> Stat {
        self.nodes.stat(id)
    }

    /// The node's data. `None` if the data is null.
    #[inline]
    pub fn data(&self, id: NodeId) -> Option<&[u8]> {
        self.nodes.data(id)
    }

    #[inline]
    pub fn data_len(&self, id: NodeId) -> usize {
        self.nodes.data_len(id)
    }

    /// The node's access control list, in a form that can be used after the tree's lock is released.
    #[inline]
    pub fn shared_acl(&self, id: NodeId) -> &SharedAcl {
        self.acls.shared(self.nodes.rare(id).acl)
    }

    /// All access control lists in use, encoded.
    pub fn acl_lists(&self) -> impl Iterator<Item = &Arc<[u8]>> {
        self.acls.iter()
    }

    #[inline]
    pub fn acl(&self, id: NodeId) -> AclList<'_> {
        self.acls.get(self.nodes.rare(id).acl)
    }

    #[inline]
    pub fn persisted(&self, id: NodeId) -> StatPersisted {
        self.nodes.persisted(id)
    }

    /// The node's part of the digest.
    #[inline]
    pub fn node_digest(&self, id: NodeId) -> u32 {
        self.nodes.get(id).number
    }

    #[inline]
    pub fn num_children(&self, id: NodeId) -> i32 {
        self.nodes.rare(id).num_children
    }

    /// Appends the encoded names of the node's children to `raw`, oldest first. Returns their number.
    pub fn children(&self, id: NodeId, raw: &mut Vec<u8>) -> u32 {
        self.children_within(id, usize::MAX, raw).expect("there is no limit")
    }

    /// Like [`Tree::children`], but gives up and returns `None` as soon as it finds that the names take more than
    /// `bytes_max`.
    pub fn children_within(&self, id: NodeId, bytes_max: usize, raw: &mut Vec<u8>) -> Option<u32> {
        self.nodes.put_children(id, bytes_max, raw)
    }

    /// The names that [`Tree::children`] would append, if they are at hand without a copy because the node was listed
    /// recently.
    pub fn cached_children(&self, id: NodeId) -> Option<StrList<'_>> {
        self.nodes.cached_names(id).map(|names| StrList::from_encoded(self.num_children(id) as u32, names))
    }

    /// How often a transaction has set an access control list. No [`Change`] reports that, because it triggers no
    /// watch.
    pub fn acl_changes(&self) -> u64 {
        self.acl_changes
    }

    /// Number of nodes below the node, at any depth.
    pub fn descendant_count(&self, id: NodeId) -> usize {
        self.nodes.rare(id).below as usize
    }

    /// The containers and TTL nodes after `after`, in a stable order. The server deletes them when they [have
    /// outlived](Tree::is_expired) their use.
    pub fn mortals(&self, after: Option<NodeId>) -> impl Iterator<Item = NodeId> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.expirable_nodes.range((from, Bound::Unbounded)).copied()
    }

    /// Returns true if the server may delete this container or TTL node at `now_ms` (Apache's
    /// `ContainerManager.getCandidates`). Neither may have children. A container must have had a child before,
    /// or be unchanged for more than `unused_ms`. A TTL node must be unchanged for longer than its TTL. False
    /// for all other nodes.
    pub fn is_expired(&self, id: NodeId, now_ms: i64, unused_ms: Option<i64>) -> bool {
        let rare = self.nodes.rare(id);
        let unchanged_ms = now_ms.saturating_sub(self.nodes.get(id).mtime);
        let is_over = match rare.owner {
            SessionId::CONTAINER => rare.created > 0 || unused_ms.is_some_and(|limit| unchanged_ms > limit),
            owner => owner.ttl_ms().is_some_and(|limit| unchanged_ms > limit),
        };
        is_over && rare.num_children == 0
    }

    pub fn ephemerals(&self, session: SessionId) -> Vec<String> {
        self.ephemeral_paths(session).collect()
    }

    /// The paths of the session's ephemeral nodes, one at a time.
    pub fn ephemeral_paths(&self, session: SessionId) -> impl Iterator<Item = String> {
        self.ephemerals.get(&session).into_iter().flatten().map(|id| self.path(*id))
    }

    /// All sessions with ephemeral nodes, and the paths of these nodes.
    pub fn all_ephemerals(&self) -> impl Iterator<Item = (SessionId, Vec<String>)> {
        self.ephemerals.keys().map(|session| (*session, self.ephemerals(*session)))
    }

    /// The sessions after `after` that have ephemeral nodes, in order, and how many.
    pub fn ephemeral_counts_after(&self, after: Option<SessionId>) -> impl Iterator<Item = (SessionId, u64)> {
        let sessions = self.ephemerals.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        sessions.map(|(session, ids)| (*session, ids.len() as u64))
    }

    /// The ephemeral nodes after `after`, with their sessions, in a stable order in which those of a session stand
    /// together.
    pub fn ephemerals_after(&self, after: Option<(SessionId, NodeId)>) -> impl Iterator<Item = (SessionId, NodeId)> {
        let first = after.map_or(Bound::Unbounded, |(session, _)| Bound::Included(session));
        self.ephemerals.range((first, Bound::Unbounded)).flat_map(move |(session, ids)| {
            let from = match after {
                Some((last_session, id)) if last_session == *session => Bound::Excluded(id),
                _ => Bound::Unbounded,
            };
            ids.range((from, Bound::Unbounded)).map(|id| (*session, *id))
        })
    }

    pub fn path(&self, id: NodeId) -> String {
        let mut path = String::new();
        self.nodes.copy_path(id, &mut path);
        path
    }

    fn insert(&mut self, parent: NodeId, path: &str, image: &NodeImage<'_>) -> NodeId {
        self.insert_hashed(parent, path, self.index.hash(path.as_bytes()), image)
    }

    fn insert_hashed(&mut self, parent: NodeId, path: &str, hash: PathHash, image: &NodeImage<'_>) -> NodeId {
        let acl = self.acls.intern(image.acl);
        let id = self.nodes.insert(parent, path, image, acl);
        self.index.insert(hash, id);
        self.own(id);
        id
    }

    /// Adds the node to the set of its session, or to `expirable_nodes`. Does nothing for a node without an owner.
    fn own(&mut self, id: NodeId) {
        let owner = self.nodes.rare(id).owner;
        if owner.is_session() {
            self.ephemerals.entry(owner).or_default().insert(id);
            self.ephemeral_count += 1;
        } else if owner != SessionId::NONE {
            self.expirable_nodes.insert(id);
        }
    }

    fn disown(&mut self, id: NodeId) {
        let owner = self.nodes.rare(id).owner;
        if owner.is_session() {
            let set = self.ephemerals.get_mut(&owner).expect("a session with ephemeral nodes has a set");
            set.remove(&id);
            if set.is_empty() {
                self.ephemerals.remove(&owner);
            }
            self.ephemeral_count -= 1;
        } else if owner != SessionId::NONE {
            self.expirable_nodes.remove(&id);
        }
    }

    fn remove(&mut self, id: NodeId, hash: PathHash) {
        self.disown(id);
        if self.nodes.rare(id).placeholder {
            self.placeholders -= 1;
        }

        self.index.remove(hash, id);
        let acl = self.nodes.remove(id);
        self.acls.release(acl);
    }
}

#[cfg(test)]
mod tests;
