//! The nodes of a tree in a slab, and the links between them.
//!
//! Children form a doubly linked list through the nodes themselves, so a parent needs no memory per child. The
//! number of a deleted node is reused.
//!
//! **Invariants**: every node but the root is in its parent's list once; `num_children` is the length of that
//! list; a node without an [`RareFields`] has no children and never had any; every node but the root knows the
//! number of nodes below it; `digest` is the sum of the digest numbers of all nodes.
//!
//! **Not here**: finding a child by its name ([`super::index`]), counting the users of access control lists.

use super::acl::AclId;
use super::digest;
use super::heap::{Heap, Moved};
use super::node::{Node, NodeId, NodeImage, RareFields, Shape, UncommonId};
use super::path;
use corral_proto::{SessionId, Stat, StatPersisted, TreeDigest, Zxid};
use slab::Slab;

#[derive(Debug, Default)]
pub(super) struct Nodes {
    slots: Vec<Option<Node>>,
    free: Vec<NodeId>,
    uncommon: Slab<RareFields>,
    heap: Heap,
    longest_data: usize,
    /// The total length of all paths without the names at their ends.
    prefixes: u64,
    digest: TreeDigest,
    /// The digest is switched off.
    is_uncounted: bool,
    /// The digest after the next change, if the caller knows it ([`Nodes::foretell`]).
    foretold: Option<TreeDigest>,
}

impl Nodes {
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Total size of all paths and data in bytes. Less is stored, because paths share their beginnings.
    pub(super) fn bytes(&self) -> u64 {
        self.heap.bytes() + self.prefixes
    }

    /// The tree's digest ([`super::digest`]).
    pub(super) fn digest(&self) -> TreeDigest {
        self.digest
    }

    /// Switches the digest off and sets it to zero.
    pub(super) fn stop_counting(&mut self) {
        self.is_uncounted = true;
        self.slots.iter_mut().flatten().for_each(|node| node.number = 0);
        self.digest = TreeDigest::default();
    }

    /// Gives the digest that the tree will have after the next change of a node's data. The node's number then follows
    /// from it and needs no checksum. `None` takes it back.
    pub(super) fn foretell(&mut self, digest: Option<TreeDigest>) {
        self.foretold = digest;
    }

    pub(super) fn is_counting(&self) -> bool {
        !self.is_uncounted
    }

    /// The longest data ever stored, in bytes.
    pub(super) fn longest_data(&self) -> usize {
        self.longest_data
    }

    fn has_had(&mut self, data: Option<&[u8]>) {
        self.longest_data = self.longest_data.max(data.map_or(0, <[u8]>::len));
    }

    /// The nodes in the slots from `from` on and before `end`.
    pub(super) fn ids_within(&self, from: u32, end: u32) -> impl Iterator<Item = NodeId> {
        let end = end.min(self.slots.len() as u32);
        (from..end).map(NodeId).filter(|id| self.slots[id.0 as usize].is_some())
    }

    /// The number of slots, which may be free.
    pub(super) fn slots(&self) -> usize {
        self.slots.len()
    }

    /// Reserves memory for `nodes` nodes in all.
    pub(super) fn reserve(&mut self, nodes: usize) {
        self.slots.reserve(nodes.saturating_sub(self.slots.len()));
    }

    /// The children of a node, newest first.
    pub(super) fn children(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let exists = |id: NodeId| (id != NodeId::NONE).then_some(id);
        std::iter::successors(exists(self.uncommon(id).first_child), move |id| exists(self.get(*id).next_sibling))
    }

    /// The node with this number; `None` if it was deleted.
    pub(super) fn find(&self, id: NodeId) -> Option<&Node> {
        self.slots.get(id.0 as usize)?.as_ref()
    }

    pub(super) fn get(&self, id: NodeId) -> &Node {
        self.slots[id.0 as usize].as_ref().expect("a node's number is used only while the node exists")
    }

    fn get_mut(&mut self, id: NodeId) -> &mut Node {
        occupied(&mut self.slots, id)
    }

    pub(super) fn uncommon(&self, id: NodeId) -> RareFields {
        let node = self.get(id);
        match node.uncommon {
            UncommonId::NONE => RareFields::of_most(node.czxid),
            UncommonId(number) => self.uncommon[number as usize],
        }
    }

    /// The node's [`RareFields`], to be changed. Creates one if the node has none.
    fn uncommon_mut(&mut self, id: NodeId) -> &mut RareFields {
        let node = occupied(&mut self.slots, id);
        if node.uncommon == UncommonId::NONE {
            node.uncommon = UncommonId(self.uncommon.insert(RareFields::of_most(node.czxid)) as u32);
        }
        &mut self.uncommon[node.uncommon.0 as usize]
    }

    pub(super) fn name_bytes(&self, id: NodeId) -> &[u8] {
        let node = self.get(id);
        &self.heap.get(node.stored)[..node.shape.name_len()]
    }

    pub(super) fn name(&self, id: NodeId) -> &str {
        str::from_utf8(self.name_bytes(id)).expect("names are stored as UTF-8")
    }

    pub(super) fn data(&self, id: NodeId) -> Option<&[u8]> {
        let node = self.get(id);
        node.shape.has_data().then(|| &self.heap.get(node.stored)[node.shape.name_len()..])
    }

    /// The stored part of a node's stat.
    pub(super) fn persisted(&self, id: NodeId) -> StatPersisted {
        let (node, uncommon) = (self.get(id), self.uncommon(id));
        StatPersisted {
            czxid: node.czxid,
            mzxid: node.mzxid,
            ctime: node.ctime,
            mtime: node.mtime,
            version: node.version,
            created: uncommon.created,
            aversion: uncommon.aversion,
            owner: uncommon.owner,
            pzxid: uncommon.pzxid,
        }
    }

    /// Updates the digest after a change of the node at `path`.
    fn count_anew(&mut self, id: NodeId, path: &str) {
        if self.is_uncounted {
            return;
        }
        let number = match self.foretold.take() {
            Some(after) => {
                let others = self.digest.exchange(self.get(id).number, 0);
                u32::try_from(after.0.wrapping_sub(others.0)).expect("a digest number has 32 bits")
            }
            None => digest::number(path, self.data(id), &self.persisted(id)),
        };
        self.set_number(id, number);
    }

    fn set_number(&mut self, id: NodeId, number: u32) {
        let before = std::mem::replace(&mut self.get_mut(id).number, number);
        self.digest = self.digest.exchange(before, number);
    }

    /// Changes the uncommon fields of the node at `path`. `update` must not change the fields that depend on
    /// its children.
    pub(super) fn update(&mut self, id: NodeId, path: &str, update: impl FnOnce(&mut RareFields)) {
        let before = self.persisted(id);
        update(self.uncommon_mut(id));
        if !self.is_uncounted {
            let number = digest::number_after(path, self.get(id).number, &before, &self.persisted(id));
            self.set_number(id, number);
        }
    }

    /// Sets the node's access control list and returns the previous one.
    pub(super) fn exchange_acl(&mut self, id: NodeId, acl: AclId) -> AclId {
        std::mem::replace(&mut self.get_mut(id).acl, acl)
    }

    /// Sets the data of the node at `path`. `by` is the transaction and its time.
    pub(super) fn set(&mut self, id: NodeId, path: &str, data: Option<&[u8]>, version: i32, by: (Zxid, i64)) {
        self.set_data(id, data);
        let node = self.get_mut(id);
        (node.version, (node.mzxid, node.mtime)) = (version, by);
        self.count_anew(id, path);
    }

    /// Sets data of a node that is not part of the digest, without a new version or time.
    pub(super) fn replace_data(&mut self, id: NodeId, data: &[u8]) {
        assert_eq!(self.get(id).number, 0, "a node in the digest is changed only by a transaction");
        self.set_data(id, Some(data));
    }

    fn set_data(&mut self, id: NodeId, data: Option<&[u8]>) {
        self.has_had(data);
        let node = occupied(&mut self.slots, id);
        let moved;
        (node.stored, moved) = self.heap.replace(id.0, node.stored, node.shape.name_len(), data.unwrap_or_default());
        node.shape = node.shape.with_data(data.is_some());
        self.follow(moved);
    }

    fn follow(&mut self, moved: Option<Moved>) {
        if let Some(moved) = moved {
            moved.update_ref(&mut self.get_mut(NodeId(moved.owner)).stored);
        }
    }

    pub(super) fn stat(&self, id: NodeId) -> Stat {
        let node = self.get(id);
        let uncommon = self.uncommon(id);
        Stat {
            czxid: node.czxid,
            mzxid: node.mzxid,
            ctime: node.ctime,
            mtime: node.mtime,
            version: node.version,
            // Clients see creations and deletions together, and deletions are creations minus children.
            cversion: uncommon.created.wrapping_mul(2).wrapping_sub(uncommon.num_children),
            aversion: uncommon.aversion,
            // Clients do not see the owner of a container or TTL node.
            ephemeral_owner: if uncommon.owner.is_session() { uncommon.owner } else { SessionId::NONE },
            data_length: (node.stored.len() - node.shape.name_len()) as i32,
            num_children: uncommon.num_children,
            pzxid: uncommon.pzxid,
        }
    }

    /// Creates the root from `image`, with the access control list `acl`.
    pub(super) fn root(&mut self, image: &NodeImage<'_>, acl: AclId) {
        assert!(self.slots.is_empty(), "the root is the first node");
        self.put(NodeId::NONE, "/", image, acl);
        self.prefixes = 1;
    }

    /// Creates a node at `path` as the newest child of `parent`.
    pub(super) fn insert(&mut self, parent: NodeId, path: &str, image: &NodeImage<'_>, acl: AclId) -> NodeId {
        let id = self.put(parent, path, image, acl);
        let above = self.uncommon_mut(parent);
        let first = std::mem::replace(&mut above.first_child, id);
        above.num_children += 1;
        if first != NodeId::NONE {
            self.get_mut(first).prev_sibling = id;
        }
        self.get_mut(id).next_sibling = first;
        self.prefixes += self.count_below(parent, 1);
        id
    }

    /// Adds `change` to the number of nodes below this node and all its ancestors but the root. Returns the length of what
    /// the paths of its children begin with.
    fn count_below(&mut self, mut id: NodeId, change: i32) -> u64 {
        let mut prefix = 1;
        while id != NodeId::ROOT {
            self.uncommon_mut(id).below += change;
            let node = self.get(id);
            prefix += node.shape.name_len() as u64 + 1;
            id = node.parent;
        }
        prefix
    }

    /// Number of nodes below this one.
    pub(super) fn below(&self, id: NodeId) -> usize {
        match id {
            NodeId::ROOT => self.len() - 1,
            id => self.uncommon(id).below as usize,
        }
    }

    fn put(&mut self, parent: NodeId, path: &str, image: &NodeImage<'_>, acl: AclId) -> NodeId {
        let (_, name) = path::split(path).expect("a path begins with a slash");
        self.has_had(image.data);
        let id = self.free.pop().unwrap_or(NodeId(self.slots.len() as u32));
        assert!(id != NodeId::NONE, "a tree holds fewer than 2^32 - 1 nodes");
        let stat = &image.stat;
        let node = Some(Node {
            parent,
            next_sibling: NodeId::NONE,
            prev_sibling: NodeId::NONE,
            acl,
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version,
            uncommon: UncommonId::NONE,
            shape: Shape::new(name.len()).with_data(image.data.is_some()),
            number: 0,
            stored: self.heap.put(id.0, name.as_bytes(), image.data.unwrap_or_default()),
        });
        match self.slots.get_mut(id.0 as usize) {
            Some(slot) => *slot = node,
            None => self.slots.push(node),
        }
        self.set_uncommon(id, stat);
        self.count_anew(id, path);
        id
    }

    /// Overwrites the node at `path` with `image`. It keeps its place and its children. Returns its previous
    /// access control list.
    pub(super) fn overwrite(&mut self, id: NodeId, path: &str, image: &NodeImage<'_>, acl: AclId) -> AclId {
        self.set_data(id, image.data);
        let (node, stat) = (self.get_mut(id), &image.stat);
        (node.czxid, node.mzxid) = (stat.czxid, stat.mzxid);
        (node.ctime, node.mtime, node.version) = (stat.ctime, stat.mtime, stat.version);
        self.set_uncommon(id, stat);
        self.count_anew(id, path);
        self.exchange_acl(id, acl)
    }

    fn set_uncommon(&mut self, id: NodeId, stat: &StatPersisted) {
        let before = self.uncommon(id);
        let StatPersisted { pzxid, created, aversion, owner, .. } = *stat;
        let uncommon = RareFields { pzxid, created, aversion, owner, placeholder: false, ..before };
        if uncommon != before {
            *self.uncommon_mut(id) = uncommon;
        }
    }

    /// Removes a node without children. Returns its access control list.
    pub(super) fn remove(&mut self, id: NodeId) -> AclId {
        assert!(self.uncommon(id).num_children == 0, "only a node without children is deleted");
        let node = self.slots[id.0 as usize].take().expect("a node's number is used only while the node exists");
        self.free.push(id);
        self.digest = self.digest.exchange(node.number, 0);
        let moved = self.heap.remove(node.stored);
        self.follow(moved);
        if node.uncommon != UncommonId::NONE {
            self.uncommon.remove(node.uncommon.0 as usize);
        }
        if node.next_sibling != NodeId::NONE {
            self.get_mut(node.next_sibling).prev_sibling = node.prev_sibling;
        }
        let above = self.uncommon_mut(node.parent);
        above.num_children -= 1;
        if node.prev_sibling == NodeId::NONE {
            above.first_child = node.next_sibling;
        } else {
            self.get_mut(node.prev_sibling).next_sibling = node.next_sibling;
        }
        self.prefixes -= self.count_below(node.parent, -1);
        node.acl
    }
}

fn occupied(slots: &mut [Option<Node>], id: NodeId) -> &mut Node {
    slots[id.0 as usize].as_mut().expect("a node's number is used only while the node exists")
}
