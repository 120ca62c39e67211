//! Images of the tree: read piece by piece while transactions are applied, and built into a tree again.
//!
//! A walk goes through the slab and holds the tree's lock for a few nodes at a time. So its image is *fuzzy*:
//! each node is as it was at some moment, but not all at the same moment. The image is named after the last
//! transaction applied when the walk began. All later transactions are replayed over the image, and three rules
//! make the result exact:
//!
//! - A node is stored with its whole path, because its slot may have belonged to another node before. A path
//!   may appear twice, if the node was deleted in one slot and created again in another. Then the later entry
//!   counts.
//! - A child may appear without its parent, if the parent was created in a slot that the walk had already
//!   passed. Then the parent is a placeholder until the replay creates or deletes it.
//! - A node that the replay deletes may have children in the image. They belong to a later node at that path
//!   and will be created again with it.
//!
//! **Invariants**: when the replay has reached the transaction at which the walk ended, there are no
//! placeholders left, and the tree equals the original.
//!
//! **Not here**: files and checksums ([`crate::snapshot`]), the log.

use super::{CONFIG, NodeId, SessionId, Tree, Zxid};
use corral_proto::{AclList, StatPersisted};

pub use super::builder::{Builder, NodeBatch};
pub use super::node::NodeImage;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartialTree {
    /// The log ends inside the image's fuzzy range.
    #[error("the snapshot holds parts of transactions up to {needed}, but the log ends at {last}")]
    ShortLog { needed: Zxid, last: Zxid },
    /// Placeholders are left.
    #[error("{count} nodes have children but were never created, such as {path:?}")]
    MissingParents {
        count: usize,
        /// One of the placeholders.
        path: String,
    },
    /// A node has no known ACL.
    #[error("the snapshot lacks the ACL of the node {path:?}, and no later transaction sets it")]
    MissingAcl { path: String },
}

/// [`Tree::walk`] looks at this many slots for each node that it may pass. To skip one takes about as much less time.
const SLOTS_PER_NODE: usize = 16;

impl Tree {
    /// Passes the nodes in the slots from `from` on to `each`, until `limit` nodes were passed or `each`
    /// returns false. Returns the slot to continue from, or `None` at the end. It may return earlier, and without a
    /// node, because slots of deleted nodes take time, too.
    pub fn walk(&self, from: u32, limit: usize, mut each: impl FnMut(&str, NodeImage<'_>) -> bool) -> Option<u32> {
        let mut path = String::new();
        let slots = u32::try_from(limit.saturating_mul(SLOTS_PER_NODE)).unwrap_or(u32::MAX);
        let last = from.saturating_add(slots);

        for (seen, id) in self.nodes.ids_within(from, last).enumerate() {
            self.nodes.copy_path(id, &mut path);
            if !each(&path, self.image(id)) || seen + 1 == limit {
                return Some(id.0 + 1);
            }
        }
        ((last as usize) < self.nodes.slots()).then_some(last)
    }

    pub fn image(&self, id: NodeId) -> NodeImage<'_> {
        NodeImage { data: self.nodes.data(id), acl: self.acl(id), stat: self.nodes.persisted(id) }
    }

    /// The newest zxid in the stat of any node but `/zookeeper/config`, which each member writes without a transaction.
    /// An image holds a part of this one. It takes a pass over all nodes.
    pub fn newest_write(&self) -> Zxid {
        let config = self.find(CONFIG);
        let stats =
            self.nodes.ids_within(0, u32::MAX).filter(|id| Some(*id) != config).map(|id| self.nodes.persisted(id));
        stats.map(|stat| stat.mzxid.max(stat.pzxid)).max().unwrap_or(Zxid::ZERO)
    }

    /// The end of the image's fuzzy range, as far as its footer and the replay so far have shown it. The other evidence
    /// is the image's [`Tree::newest_write`].
    pub fn exact_from(&self) -> Zxid {
        self.fuzzy_until.max(self.last_repeated)
    }

    /// Checks that the replay has completed a fuzzy image. Only then may the tree be served.
    pub fn check_whole(&self) -> Result<(), PartialTree> {
        self.has_reached_fuzzy_end()?;

        if let Some(unknown) = self.acls.find(AclList::UNKNOWN)
            && let Some(path) = self.first_path(|id| self.nodes.rare(id).acl == unknown)
        {
            return Err(PartialTree::MissingAcl { path });
        }
        Ok(())
    }

    fn first_path(&self, matches: impl Fn(NodeId) -> bool) -> Option<String> {
        self.nodes.ids_within(0, u32::MAX).find(|id| matches(*id)).map(|id| self.path(id))
    }

    /// Returns true if [`Tree::check_whole`] would fail. It takes constant time.
    pub fn is_partial(&self) -> bool {
        self.last_applied < self.fuzzy_until || self.placeholders > 0 || self.acls.find(AclList::UNKNOWN).is_some()
    }

    /// Ends a fuzzy range whose end is the beginning of an epoch, after the whole log has been replayed. That end
    /// stands for the last transaction before it. The replay must have reached the image's digest and all its nodes.
    pub(crate) fn end_fuzzy_range_before_epoch(&mut self) {
        let ends_with_epoch = self.fuzzy_until.counter() == 0 && self.last_applied < self.fuzzy_until;
        if ends_with_epoch && self.at_fuzzy_end == Some(self.digest()) && self.newest_write() <= self.last_applied {
            self.fuzzy_until = self.last_applied;
            self.find_quotas();
            self.compare(None);
        }
    }

    /// The part of [`Tree::check_whole`] that also holds while a learner still waits for the transactions after its
    /// leader's snapshot.
    pub(crate) fn has_reached_fuzzy_end(&self) -> Result<(), PartialTree> {
        if self.last_applied < self.fuzzy_until {
            return Err(PartialTree::ShortLog { needed: self.fuzzy_until, last: self.last_applied });
        }
        if self.placeholders > 0 {
            let path = self.first_path(|id| self.nodes.rare(id).placeholder).unwrap_or_default();
            return Err(PartialTree::MissingParents { count: self.placeholders, path });
        }
        Ok(())
    }

    fn child_or_placeholder(&mut self, parent: NodeId, path: &str) -> NodeId {
        if let Some(id) = self.find(path) {
            return id;
        }

        let stat = StatPersisted::new(Zxid::ZERO, 0, SessionId::NONE);
        let id = self.insert(parent, path, &NodeImage { data: None, acl: AclList::UNKNOWN, stat });
        self.nodes.update(id, path, |node| node.placeholder = true);
        self.placeholders += 1;
        id
    }

    /// Finds the node at a valid `path`. If it is missing, creates it and its missing ancestors as placeholders.
    pub(super) fn node_or_placeholder(&mut self, path: &str) -> NodeId {
        if let Some(id) = self.find(path) {
            return id;
        }

        let mut ancestor = NodeId::ROOT;
        for (end, _) in path.match_indices('/').skip(1) {
            ancestor = self.child_or_placeholder(ancestor, &path[..end]);
        }
        self.child_or_placeholder(ancestor, path)
    }

    /// Overwrites the node with `image`. It keeps its place and its children.
    pub(super) fn overwrite(&mut self, id: NodeId, path: &str, image: &NodeImage<'_>) {
        self.disown(id);
        if self.nodes.rare(id).placeholder {
            self.placeholders -= 1;
        }

        let acl = self.acls.intern(image.acl);
        let old = self.nodes.overwrite(id, path, image, acl);
        self.acls.release(old);
        self.own(id);
    }

    pub(super) fn remove_children(&mut self, id: NodeId) {
        let mut subtree = vec![id];
        let mut next = 0;
        while next < subtree.len() {
            subtree.extend(self.nodes.children(subtree[next]));
            next += 1;
        }

        // Remove children before their parents.
        for &descendant in subtree[1..].iter().rev() {
            let path = self.path(descendant);
            self.remove(descendant, self.index.hash(path.as_bytes()));
        }
    }
}

/// A walk that passes siblings in a row, whereas [`Tree::walk`] passes nodes in the order of their slots. Such an image
/// compresses better and loads faster, and the tree that is built from it has the children of a node next to each other
/// in memory.
///
/// It also goes through all slots, but after each node it continues with the newer siblings, and marks their slots so
/// that it skips them later. So a node that exists during the whole walk is passed exactly once. The marks take one bit
/// for each slot.
#[derive(Debug)]
pub struct SiblingWalk {
    next_slot: u32,
    /// The number of slots when the walk began. The replay creates the nodes in later slots, so the walk need not
    /// chase a growing tree.
    end_slot: usize,
    /// The newer sibling of the node that was passed last. If that was deleted since, any node in its slot will do.
    sibling: NodeId,
    passed: Vec<u64>,
    path: String,
}

impl SiblingWalk {
    pub fn new(tree: &Tree) -> SiblingWalk {
        let end_slot = tree.nodes.slots();
        let passed = vec![0; end_slot.div_ceil(64)];
        SiblingWalk { next_slot: 0, end_slot, sibling: NodeId::NONE, passed, path: String::new() }
    }

    /// Passes nodes to `each`, until `limit` nodes were passed or `each` returns false. Returns false at the end of the
    /// walk. Like [`Tree::walk`], it may return earlier, and without a node.
    pub fn step(&mut self, tree: &Tree, limit: usize, mut each: impl FnMut(&str, NodeImage<'_>) -> bool) -> bool {
        let mut work_left = limit.saturating_mul(SLOTS_PER_NODE);
        while work_left > 0 {
            work_left -= 1;

            let mut id = std::mem::replace(&mut self.sibling, NodeId::NONE);
            if self.mark(id) != Some(true) {
                if self.next_slot as usize >= self.end_slot {
                    return false;
                }
                id = NodeId(self.next_slot);
                self.next_slot += 1;
                if self.mark(id) == Some(false) {
                    continue;
                }
            }

            let Some(node) = tree.nodes.find(id) else { continue };
            self.sibling = node.prev_sibling;
            tree.nodes.copy_path(id, &mut self.path);
            work_left = work_left.saturating_sub(SLOTS_PER_NODE - 1);
            if !each(&self.path, tree.image(id)) {
                break;
            }
        }
        true
    }

    /// Marks a slot, and returns true if it was not marked before. `None` for a slot that is newer than the walk.
    fn mark(&mut self, NodeId(slot): NodeId) -> Option<bool> {
        let word = self.passed.get_mut(slot as usize / 64)?;
        let bit = 1 << (slot % 64);
        let was_clear = *word & bit == 0;
        *word |= bit;
        Some(was_clear)
    }
}

#[cfg(test)]
mod tests {
    use super::super::digest::number;
    use super::super::tests::{apply, create, header};
    use super::*;
    use corral_proto::jute::put_string;
    use corral_proto::txn::CreateTxn;
    use corral_proto::{Jute, SubTxns, TreeDigest, Txn, TxnEntry, TxnHeader};
    use proptest::prelude::*;

    /// Everything observable about a tree, in an order that does not depend on the slots.
    fn dump(tree: &Tree) -> (Vec<(String, String)>, String) {
        let mut nodes = Vec::new();
        let mut digest = TreeDigest::default();
        tree.walk(0, usize::MAX, |path, image| {
            digest = digest.exchange(0, number(path, image.data, &image.stat));
            let id = tree.find(path).unwrap();
            let mut listed = Vec::new();
            let mut linked = Vec::new();
            tree.children(id, &mut listed);
            for child in tree.nodes.children(id) {
                put_string(&mut linked, tree.nodes.name(child));
            }
            assert_eq!(listed, linked, "the list of children is the same from both ends");
            nodes.push((path.to_owned(), format!("{image:?} {:?} {}", tree.stat(id), tree.descendant_count(id))));
            true
        });
        assert_eq!(digest, tree.digest());
        nodes.sort();
        let mut mortals: Vec<String> = tree.mortals(None).map(|id| tree.path(id)).collect();
        mortals.sort();
        let counted = (tree.ephemeral_count(), tree.bytes(), tree.digest());
        let rest = (tree.sessions(), tree.last_applied(), counted, mortals);
        (nodes, format!("{rest:?}"))
    }

    /// A possible client request. [`decide`] turns it into a transaction that fits the tree.
    #[derive(Clone, Debug)]
    enum Wish {
        Create { parent: usize, name: u8, ephemeral: bool, session: u8 },
        Delete(usize),
        Set(usize, u8),
        SetAcl(usize, bool),
        Close(u8),
        Open(u8),
        Both(Box<Wish>, Box<Wish>),
        Walk(usize),
    }

    fn wishes() -> impl Strategy<Value = Vec<Wish>> {
        let simple = prop_oneof![
            6 => (0..60usize, 0..8u8, prop::bool::weighted(0.3), 1..4u8)
                .prop_map(|(parent, name, ephemeral, session)| Wish::Create { parent, name, ephemeral, session }),
            5 => (0..60usize).prop_map(Wish::Delete),
            2 => (0..60usize, any::<u8>()).prop_map(|(at, data)| Wish::Set(at, data)),
            1 => (0..60usize, any::<bool>()).prop_map(|(at, open)| Wish::SetAcl(at, open)),
            1 => (1..4u8).prop_map(Wish::Close),
            1 => (1..4u8).prop_map(Wish::Open),
        ];
        let both = (simple.clone(), simple.clone()).prop_map(|(a, b)| Wish::Both(a.into(), b.into()));
        let wish = prop_oneof![8 => simple, 1 => both, 3 => (1..4usize).prop_map(Wish::Walk)];
        prop::collection::vec(wish, 1..150)
    }

    fn paths(tree: &Tree) -> Vec<String> {
        let mut paths = Vec::new();
        tree.walk(0, usize::MAX, |path, _| {
            paths.push(path.to_owned());
            true
        });
        paths.retain(|path| !path.starts_with("/zookeeper"));
        paths.sort();
        paths
    }

    /// Encodes the transaction for a request. `None` if the request would be refused.
    fn decide(tree: &Tree, wish: &Wish) -> Option<Vec<u8>> {
        let all = paths(tree);
        let pick = |at: usize| all[at % all.len()].clone();
        let encoded = |session: u8, txn: Txn<'_>| {
            let header = TxnHeader { session: SessionId(session.into()), ..header(tree.last_applied().0 + 1) };
            Some(TxnEntry { header, txn, digest: None }.to_vec())
        };
        match wish {
            Wish::Create { parent, name, ephemeral, session } => {
                let parent = pick(*parent);
                let id = tree.find(&parent).unwrap();
                let path = format!("{}/n{name}", if parent == "/" { "" } else { &parent });
                if tree.find(&path).is_some() || tree.stat(id).ephemeral_owner != SessionId::NONE {
                    return None;
                }
                let parent_cversion = tree.persisted(id).created + 1;
                let acl = AclList::OPEN;
                let txn = CreateTxn { path: &path, data: Some(b"new"), acl, ephemeral: *ephemeral, parent_cversion };
                match (ephemeral, session) {
                    (false, 2) => encoded(2, Txn::CreateContainer(txn)),
                    (false, 3) => encoded(3, Txn::CreateTtl(txn, 1000)),
                    _ => encoded(*session, Txn::Create(txn)),
                }
            }
            Wish::Delete(at) => {
                let path = pick(*at);
                let childless = tree.stat(tree.find(&path).unwrap()).num_children == 0;
                (path != "/" && childless).then(|| encoded(9, Txn::Delete { path: &path }))?
            }
            Wish::Set(at, data) => {
                let path = pick(*at);
                let version = tree.stat(tree.find(&path).unwrap()).version + 1;
                encoded(9, Txn::SetData { path: &path, data: Some(&[*data]), version })
            }
            Wish::SetAcl(at, open) => {
                let path = pick(*at);
                let version = tree.stat(tree.find(&path).unwrap()).aversion + 1;
                let acl = if *open { AclList::OPEN } else { AclList::READ_ONLY };
                encoded(9, Txn::SetAcl { path: &path, acl, version })
            }
            Wish::Close(session) => {
                let mut raw = Vec::new();
                let paths = tree.ephemerals(SessionId((*session).into()));
                for path in paths.iter() {
                    put_string(&mut raw, path);
                }
                let list = corral_proto::jute::StrList::from_encoded(paths.len() as u32, &raw);
                encoded(*session, Txn::CloseSession { paths: Some(list) })
            }
            Wish::Open(session) => encoded(*session, Txn::CreateSession { timeout_ms: 1000 }),
            Wish::Both(..) | Wish::Walk(_) => None,
        }
    }

    /// An image in progress. The test advances it a few nodes at a time.
    struct Walk {
        start: Zxid,
        sessions: Vec<(SessionId, i32)>,
        nodes: Vec<(String, OwnedImage)>,
        next: Option<u32>,
        /// If present, it is used instead of [`Tree::walk`].
        siblings: Option<SiblingWalk>,
    }

    impl Walk {
        fn advance(&mut self, tree: &Tree, limit: usize) {
            let Some(from) = self.next else { return };
            let nodes = &mut self.nodes;
            let each = |path: &str, image: NodeImage<'_>| {
                let data = image.data.map(<[u8]>::to_vec);
                nodes.push((path.to_owned(), OwnedImage { data, acl: image.acl.encoded().to_vec(), stat: image.stat }));
                true
            };
            self.next = match &mut self.siblings {
                Some(walk) => walk.step(tree, limit, each).then_some(from),
                None => tree.walk(from, limit, each),
            };
        }
    }

    struct OwnedImage {
        data: Option<Vec<u8>>,
        acl: Vec<u8>,
        stat: StatPersisted,
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3000))]

        /// The property that all rules above serve: any interleaving of a walk and transactions, restored and
        /// replayed, gives the original tree.
        #[test]
        #[ignore = "slow; part of `.ci/run`"]
        fn in_depth_a_fuzzy_image_and_a_replay_give_the_exact_tree(wishes in wishes(), begin in 0..40usize, by_siblings: bool, batch_len in 0..40usize) {
            let mut tree = Tree::new(1);
            let mut log: Vec<Vec<u8>> = Vec::new();
            let mut walk: Option<Walk> = None;
            let mut commit = |tree: &mut Tree, bytes: Vec<u8>| {
                tree.apply(&TxnEntry::decode(&bytes).unwrap(), None);
                log.push(bytes);
            };
            for (step, wish) in wishes.iter().enumerate() {
                if step == begin {
                    let sessions = tree.sessions().iter().map(|(id, timeout)| (*id, *timeout)).collect();
                    let siblings = by_siblings.then(|| SiblingWalk::new(&tree));
                    walk = Some(Walk { start: tree.last_applied(), sessions, nodes: vec![], next: Some(0), siblings });
                }
                match wish {
                    Wish::Walk(limit) => { if let Some(walk) = &mut walk { walk.advance(&tree, *limit); } }
                    Wish::Both(one, two) => {
                        // Like a multi: the second request is decided on a tree that already has the first.
                        if let Some(bytes) = decide(&tree, one) {
                            let first = TxnEntry::decode(&bytes).unwrap();
                            if !matches!(first.txn, Txn::CreateSession { .. } | Txn::CloseSession { .. }) {
                                let mut raw = Vec::new();
                                SubTxns::push(&mut raw, &first.txn);
                                let txn = Txn::Multi(SubTxns::from_encoded(1, &raw));
                                commit(&mut tree, TxnEntry { header: first.header, txn, digest: None }.to_vec());
                            }
                        }
                        if let Some(bytes) = decide(&tree, two) {
                            commit(&mut tree, bytes);
                        }
                    }
                    wish => {
                        if let Some(bytes) = decide(&tree, wish) {
                            commit(&mut tree, bytes);
                        }
                    }
                }
            }
            let Some(mut walk) = walk else { return Ok(()) };
            while walk.next.is_some() {
                walk.advance(&tree, 1);
            }
            let mut restored = Builder::new(2);
            for (id, timeout) in &walk.sessions { restored.session(*id, *timeout); }
            let mut batch = NodeBatch::new(2);
            for (path, owned) in &walk.nodes {
                let acl = AclList::from_encoded(&owned.acl).unwrap();
                let image = NodeImage { data: owned.data.as_deref(), acl, stat: owned.stat };
                if batch_len == 0 {
                    restored.node(path, &image).unwrap();
                } else {
                    batch.push(path, image.data, restored.acl(acl), image.stat).unwrap();
                }
                if batch.len() == batch_len {
                    restored.batch(&batch);
                    batch.clear();
                }
            }
            restored.batch(&batch);
            let mut restored = restored.finish(walk.start, tree.last_applied(), Some(tree.digest()));
            for bytes in &log[walk.start.0 as usize..] {
                restored.apply(&TxnEntry::decode(bytes).unwrap(), None);
            }
            prop_assert_eq!(restored.check_whole(), Ok(()));
            prop_assert_eq!((restored.difference(), restored.differences()), (None, 0));
            prop_assert_eq!(dump(&restored), dump(&tree));
        }
    }

    #[test]
    fn siblings_are_passed_in_a_row_although_their_directories_grew_side_by_side() {
        let leaves = (0..100).flat_map(|leaf| ["a", "b", "c"].map(|parent| format!("/{parent}/{leaf:02}")));
        let mut tree = Tree::new(1);
        for (zxid, path) in (1..).zip(["/a", "/b", "/c"].map(String::from).into_iter().chain(leaves)) {
            apply(&mut tree, zxid, create(&path, -1));
        }
        let mut walk = SiblingWalk::new(&tree);
        let mut passed = Vec::new();
        let mut each = |path: &str, _: NodeImage<'_>| {
            passed.push(path.to_owned());
            true
        };
        while walk.step(&tree, 7, &mut each) {}
        assert_eq!(passed.len(), tree.len());
        assert!(passed[passed.len() - 300..].is_sorted(), "{passed:?}");
    }

    #[test]
    fn a_tree_whose_log_is_too_short_is_not_whole() {
        let mut tree = Builder::new(1).finish(Zxid(3), Zxid(5), None);
        assert!(tree.check_whole().unwrap_err().to_string().contains("0x5"));
        assert!(matches!(tree.check_whole(), Err(PartialTree::ShortLog { .. })));
        apply(&mut tree, 5, Txn::Error(-101));
        assert_eq!(tree.check_whole(), Ok(()));
    }
}
