//! The nodes of a tree in a slab, and the links between them.
//!
//! Children form a doubly linked list through the nodes themselves, so a parent needs no memory per child. The
//! number of a deleted node is reused. A node stores only its name. A parent also stores its own path once, as the
//! *prefix* of its children, so a node's path is compared or built without visiting its ancestors.
//!
//! **Invariants**: every node but the root is in its parent's list once; `num_children` is the length of that
//! list; a node without [`RareFields`] has no children and never had any; every node knows the number of nodes
//! below it; `digest` is the sum of the digest numbers of all nodes.
//!
//! **Not here**: finding a node by its path ([`super::index`]), counting the users of access control lists.

use super::acl::AclId;
use super::digest;
use super::heap::{Heap, Moved, StringRef};
use super::name_cache::NameCache;
use super::node::{Extra, Node, NodeId, NodeImage, PackedExtra, RareFields, RareId};
use super::path;
use super::skew::NumberChanges;
use crate::chunk::CacheLines;
use crate::slots::Slots;
use corral_proto::jute::put_buffer;
use corral_proto::{Stat, StatPersisted, TreeDigest, Zxid};

/// How much of a node's data is prefetched, in bytes.
const DATA_PREFETCHED: usize = 128;
/// The children of a larger directory are not prefetched.
const CHILDREN_PREFETCHED: i32 = 512;
const EXISTS: &str = "a node's number is used only while the node exists";

/// What an operation accesses in a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only its stat.
    Stat,
    /// Its stat and its data.
    Data,
    /// Its creation or deletion relinks its siblings.
    Siblings,
    /// It gets or loses a child.
    Parent,
    /// The names of its children are listed.
    Children,
}

/// An upcoming access to a node, which may not exist.
#[derive(Clone, Copy)]
pub(super) struct Upcoming {
    pub(super) id: NodeId,
    pub(super) access: Access,
    /// There is no handle, so the lookup compares the node's path.
    pub(super) compares_path: bool,
}

/// A list of children that is being prefetched from both ends.
struct ListCursor {
    newer: NodeId,
    older: NodeId,
    remaining: i32,
}

#[derive(Debug, Default)]
pub(super) struct Nodes {
    slots: Slots<Node>,
    rare: Slots<RareFields>,
    /// Names and data, owned by a [`NodeId`].
    heap: Heap,
    /// The prefixes of parents, owned by a [`RareId`].
    prefixes: Heap,
    names: NameCache,
    longest_data: usize,
    /// The total length of all paths without the names at their ends.
    prefix_bytes: u64,
    digest: TreeDigest,
    /// How the current transaction has changed the digest.
    pub(super) changes: NumberChanges,
    is_digest_disabled: bool,
    /// See [`Nodes::knowing`].
    next_number: Option<u32>,
}

impl Nodes {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Total size of all paths and data in bytes. Less is stored, because paths share their beginnings.
    pub(super) fn bytes(&self) -> u64 {
        self.heap.bytes() + self.prefix_bytes
    }

    pub(super) fn heaps(&self) -> [&Heap; 2] {
        [&self.heap, &self.prefixes]
    }

    /// The number of nodes with rare fields.
    pub(super) fn rare_len(&self) -> usize {
        self.rare.len()
    }

    pub(super) fn digest(&self) -> TreeDigest {
        self.digest
    }

    pub(super) fn disable_digest(&mut self) {
        self.is_digest_disabled = true;
        for id in 0..self.slots() as u32 {
            if let Some(node) = self.slots.get_mut(id) {
                node.number = 0;
            }
        }
        self.digest = TreeDigest::default();
    }

    /// Gives the digest number that the next change of a node results in, which then needs no checksum.
    pub(super) fn knowing(&mut self, number: Option<u32>) -> &mut Nodes {
        self.next_number = number;
        self
    }

    pub(super) fn is_digest_enabled(&self) -> bool {
        !self.is_digest_disabled
    }

    /// The longest data ever stored, in bytes.
    pub(super) fn longest_data(&self) -> usize {
        self.longest_data
    }

    fn track_longest_data(&mut self, data: Option<&[u8]>) {
        self.longest_data = self.longest_data.max(data.map_or(0, <[u8]>::len));
    }

    /// The nodes in the slots from `from` on and before `end`.
    pub(super) fn ids_within(&self, from: u32, end: u32) -> impl Iterator<Item = NodeId> {
        (from..end.min(self.slots() as u32)).map(NodeId).filter(|id| self.find(*id).is_some())
    }

    /// The number of slots, which may be free.
    pub(super) fn slots(&self) -> usize {
        self.slots.end()
    }

    /// The children of a node, oldest first.
    pub(super) fn children(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let exists = |id: NodeId| (id != NodeId::NONE).then_some(id);
        std::iter::successors(exists(self.rare(id).last_child), move |id| exists(self.get(*id).prev_sibling))
    }

    pub(super) fn name_cache_bytes(&self) -> usize {
        self.names.bytes()
    }

    pub(super) fn limit_name_cache(&self, bytes: usize) {
        self.names.limit(bytes);
    }

    pub(super) fn sweep_name_cache(&mut self) {
        self.names.sweep();
    }

    pub(super) fn cached_names(&self, id: NodeId) -> Option<&[u8]> {
        self.names.get(self.get(id).extra.rare())
    }

    /// Caches the names of the node's children, which take about `bytes`, if the cache admits them.
    pub(super) fn cache_names(&self, id: NodeId, bytes: usize) {
        if self.cached_names(id).is_none() && self.names.admits(self.rare(id).num_children as usize, bytes) {
            self.put_children(id, 2 * bytes, &mut Vec::with_capacity(bytes));
        }
    }

    /// Appends the encoded names of the node's children to `raw`, oldest first. Returns their number, or `None` if they
    /// take more than `bytes_max`.
    pub(super) fn put_children(&self, id: NodeId, bytes_max: usize, raw: &mut Vec<u8>) -> Option<u32> {
        if let Some(names) = self.cached_names(id) {
            if names.len() > bytes_max {
                return None;
            }
            raw.extend_from_slice(names);
            return Some(self.rare(id).num_children as u32);
        }

        let RareFields { first_child: mut newer, last_child: mut older, num_children, .. } = self.rare(id);
        let count = num_children as usize;
        if count > bytes_max / size_of::<i32>() {
            return None;
        }

        // Each step along the list is a cache miss that depends on the one before it. Walking in from both ends lets
        // the CPU overlap two of them.
        let mut names: Vec<Option<StringRef>> = vec![None; count];
        for at in 0..count.div_ceil(2) {
            let front = self.get(older);
            let back = self.get(newer);
            names[at] = Some(front.stored);
            names[count - 1 - at] = Some(back.stored);
            older = front.prev_sibling;
            newer = back.next_sibling;
        }

        CacheLines::prefetch(|lines| {
            for stored in names.iter().flatten() {
                self.heap.prefetch(*stored, 0, lines);
            }
        });

        let start = raw.len();
        for stored in names.into_iter().flatten() {
            let (name, _) = self.heap.get(stored);
            put_buffer(raw, Some(name));
            if raw.len() - start > bytes_max {
                return None;
            }
        }

        self.names.fill(self.get(id).extra.rare(), count, &raw[start..]);
        Some(count as u32)
    }

    /// Loads what these operations access into the cache, in one loop for each dependent step.
    pub(super) fn prefetch(&self, operations: &[Upcoming]) {
        CacheLines::prefetch(|lines| {
            for Upcoming { id, .. } in operations {
                self.slots.prefetch(id.0, lines);
            }
        });
        CacheLines::prefetch(|lines| self.prefetch_from_nodes(operations, lines));

        let mut lists = Vec::new();
        CacheLines::prefetch(|lines| self.prefetch_from_rare_fields(operations, &mut lists, lines));

        // The lists of children are walked side by side, each from both ends.
        while !lists.is_empty() {
            CacheLines::prefetch(|lines| self.prefetch_next_children(&mut lists, lines));
        }
    }

    /// Prefetches what the nodes point to: names, data, rare fields and siblings.
    fn prefetch_from_nodes(&self, operations: &[Upcoming], lines: &mut CacheLines) {
        for &Upcoming { id, access, compares_path } in operations {
            let Some(node) = self.find(id) else { continue };
            if matches!(access, Access::Data | Access::Siblings) {
                self.heap.prefetch(node.stored, DATA_PREFETCHED, lines);
            } else if compares_path {
                self.heap.prefetch(node.stored, 0, lines);
            }
            if compares_path || access == Access::Parent {
                self.rare.prefetch(node.parent.0, lines);
            }
            self.rare.prefetch(node.extra.rare().0, lines);

            if access == Access::Siblings {
                self.slots.prefetch(node.next_sibling.0, lines);
                self.slots.prefetch(node.prev_sibling.0, lines);
            }
        }
    }

    /// Prefetches what the rare fields point to. Collects the `lists` of children whose names are not cached.
    fn prefetch_from_rare_fields(&self, operations: &[Upcoming], lists: &mut Vec<ListCursor>, lines: &mut CacheLines) {
        for &Upcoming { id, access, compares_path } in operations {
            if !compares_path && !matches!(access, Access::Parent | Access::Children) {
                continue;
            }
            let Some(node) = self.find(id) else { continue };

            let parent = self.rare.get(node.parent.0);
            if compares_path && let Some(prefix) = parent.and_then(|parent| parent.prefix) {
                self.prefixes.prefetch(prefix, 0, lines);
            }

            if !matches!(access, Access::Parent | Access::Children) {
                continue;
            }
            let Some(own) = self.rare.get(node.extra.rare().0) else { continue };

            let is_cached = self.names.prefetch(node.extra.rare(), lines);
            if access == Access::Parent {
                self.slots.prefetch(own.first_child.0, lines);
                if let Some(parent) = parent {
                    self.rare.prefetch(parent.parent.0, lines);
                }
            } else if !is_cached && (1..=CHILDREN_PREFETCHED).contains(&own.num_children) {
                lists.push(ListCursor { newer: own.first_child, older: own.last_child, remaining: own.num_children });
            }
        }
    }

    /// Advances each list by one child at both ends, and removes the lists that are finished.
    fn prefetch_next_children(&self, lists: &mut Vec<ListCursor>, lines: &mut CacheLines) {
        lists.retain_mut(|list| {
            let front = self.get(list.newer);
            let back = self.get(list.older);
            list.newer = front.next_sibling;
            list.older = back.prev_sibling;
            list.remaining -= 2;

            self.heap.prefetch(front.stored, 0, lines);
            self.slots.prefetch(list.newer.0, lines);
            self.heap.prefetch(back.stored, 0, lines);
            self.slots.prefetch(list.older.0, lines);
            list.remaining > 0
        });
    }

    /// The node with this number; `None` if it was deleted.
    #[inline]
    pub(super) fn find(&self, id: NodeId) -> Option<&Node> {
        self.slots.get(id.0)
    }

    #[inline]
    pub(super) fn get(&self, id: NodeId) -> &Node {
        self.find(id).expect(EXISTS)
    }

    fn get_mut(&mut self, id: NodeId) -> &mut Node {
        self.slots.get_mut(id.0).expect(EXISTS)
    }

    /// The node's rare fields, or the values that it has without them.
    #[inline]
    pub(super) fn rare(&self, id: NodeId) -> RareFields {
        let node = self.get(id);
        match node.extra.unpack() {
            Extra::Acl(acl) => RareFields::implied(id, node, acl),
            Extra::Rare(rare) => *self.rare.get(rare.0).expect(EXISTS),
        }
    }

    /// The index of the node's rare fields. Creates them if the node has none.
    pub(super) fn rare_id(&mut self, id: NodeId) -> RareId {
        let node = self.slots.get_mut(id.0).expect(EXISTS);
        match node.extra.unpack() {
            Extra::Acl(acl) => {
                let rare = RareId(self.rare.insert(|_| RareFields::implied(id, node, acl)));
                node.extra = PackedExtra::new(Extra::Rare(rare));
                self.names.reserve(rare);
                rare
            }
            Extra::Rare(rare) => rare,
        }
    }

    fn rare_mut(&mut self, rare: RareId) -> &mut RareFields {
        self.rare.get_mut(rare.0).expect(EXISTS)
    }

    /// The parent of a node. [`NodeId::NONE`] for the root.
    pub(super) fn parent(&self, node: &Node) -> NodeId {
        self.rare.get(node.parent.0).map_or(NodeId::NONE, |parent| parent.node)
    }

    /// The node's path in two parts: its parent's prefix and its name.
    #[inline]
    fn path_parts(&self, id: NodeId) -> [&[u8]; 2] {
        let node = self.get(id);
        let prefix = match self.rare.get(node.parent.0).and_then(|parent| parent.prefix) {
            Some(prefix) => self.prefixes.get(prefix).0,
            None => b"/",
        };
        let (name, _) = self.heap.get(node.stored);
        [prefix, name]
    }

    #[inline]
    pub(super) fn is_at(&self, id: NodeId, path: &str) -> bool {
        let [prefix, name] = self.path_parts(id);
        path.as_bytes().split_at_checked(prefix.len()) == Some((prefix, name))
    }

    /// Replaces the contents of `path` with the node's path.
    pub(super) fn copy_path(&self, id: NodeId, path: &mut String) {
        let [prefix, name] = self.path_parts(id);
        let prefix = simdutf8::basic::from_utf8(prefix).expect("paths are stored as UTF-8");
        let name = simdutf8::basic::from_utf8(name).expect("paths are stored as UTF-8");

        path.clear();
        path.reserve(prefix.len() + name.len());
        path.push_str(prefix);
        path.push_str(name);
    }

    pub(super) fn name(&self, id: NodeId) -> &str {
        str::from_utf8(self.name_bytes(id)).expect("names are stored as UTF-8")
    }

    pub(super) fn name_bytes(&self, id: NodeId) -> &[u8] {
        self.heap.get(self.get(id).stored).0
    }

    #[inline]
    pub(super) fn data(&self, id: NodeId) -> Option<&[u8]> {
        self.heap.get(self.get(id).stored).1
    }

    #[inline]
    pub(super) fn data_len(&self, id: NodeId) -> usize {
        self.heap.lengths(self.get(id).stored).1
    }

    #[inline]
    pub(super) fn persisted(&self, id: NodeId) -> StatPersisted {
        let node = self.get(id);
        let rare = self.rare(id);
        StatPersisted {
            czxid: node.czxid,
            mzxid: node.mzxid,
            ctime: node.ctime,
            mtime: node.mtime,
            version: node.version,
            created: rare.created,
            aversion: rare.aversion,
            owner: rare.owner,
            pzxid: rare.pzxid,
        }
    }

    /// Updates the digest after a change of the node at `path`.
    fn update_digest(&mut self, id: NodeId, path: &str) {
        self.set_number(id, |nodes| digest::number(path, nodes.data(id), &nodes.persisted(id)));
    }

    fn set_number(&mut self, id: NodeId, compute: impl Fn(&Nodes) -> u32) {
        if self.is_digest_disabled {
            return;
        }

        let known = self.next_number.take();
        debug_assert!(known.is_none_or(|known| known == compute(self)), "the plan has the node's digest number");
        let number = known.unwrap_or_else(|| compute(self));

        let before = std::mem::replace(&mut self.get_mut(id).number, number);
        self.exchange_number(before, number);
    }

    #[inline]
    fn exchange_number(&mut self, before: u32, after: u32) {
        self.digest = self.digest.exchange(before, after);
        self.changes.push(before, after);
    }

    /// Changes the rare fields of the node at `path`. `update` must not change the fields that depend on
    /// its children.
    pub(super) fn update(&mut self, id: NodeId, path: &str, update: impl FnOnce(&mut RareFields)) {
        let before = self.persisted(id);
        let rare = self.rare_id(id);
        update(self.rare_mut(rare));

        self.set_number(id, |nodes| digest::number_after(path, nodes.get(id).number, &before, &nodes.persisted(id)));
    }

    pub(super) fn exchange_acl(&mut self, id: NodeId, acl: AclId) -> AclId {
        match self.get(id).extra.unpack() {
            Extra::Acl(before) => {
                self.get_mut(id).extra = PackedExtra::new(Extra::Acl(acl));
                before
            }
            Extra::Rare(rare) => std::mem::replace(&mut self.rare_mut(rare).acl, acl),
        }
    }

    /// Sets the data of the node at `path`. `mzxid` and `mtime` are the transaction and its time.
    pub(super) fn set(&mut self, id: NodeId, path: &str, data: Option<&[u8]>, version: i32, mzxid: Zxid, mtime: i64) {
        self.set_data(id, data);

        let node = self.get_mut(id);
        node.version = version;
        node.mzxid = mzxid;
        node.mtime = mtime;

        self.update_digest(id, path);
    }

    /// Sets data of a node that is not part of the digest, without a new version or time.
    pub(super) fn replace_data(&mut self, id: NodeId, data: &[u8]) {
        assert_eq!(self.get(id).number, 0, "a node in the digest is changed only by a transaction");
        self.set_data(id, Some(data));
    }

    fn set_data(&mut self, id: NodeId, data: Option<&[u8]>) {
        self.track_longest_data(data);
        let node = self.slots.get_mut(id.0).expect(EXISTS);
        let (stored, moved) = self.heap.replace(id.0, node.stored, data);
        node.stored = stored;
        self.follow(moved);
    }

    fn follow(&mut self, moved: Option<Moved>) {
        if let Some(moved) = moved {
            moved.update_ref(&mut self.get_mut(NodeId(moved.owner)).stored);
        }
    }

    pub(super) fn stat(&self, id: NodeId) -> Stat {
        self.persisted(id).visible(self.heap.lengths(self.get(id).stored).1, self.rare(id).num_children)
    }

    pub(super) fn root(&mut self, image: &NodeImage<'_>, acl: AclId) {
        assert!(self.len() == 0, "the root is the first node");
        self.put(RareId::NONE, "/", 1, image, acl);
    }

    /// Creates a node at `path` as the newest child of `parent`.
    pub(super) fn insert(&mut self, parent: NodeId, path: &str, image: &NodeImage<'_>, acl: AclId) -> NodeId {
        let (_, name) = path::split(path).expect("a path begins with a slash");
        let parent = self.rare_id(parent);
        let id = self.insert_uncounted(parent, path, path.len() - name.len(), image, acl);
        self.count_below(parent, 1);
        id
    }

    /// The same for a node whose name begins at `name_at`. The caller must count it with [`Nodes::count_below`].
    #[inline]
    pub(super) fn insert_uncounted(
        &mut self,
        parent: RareId,
        path: &str,
        name_at: usize,
        image: &NodeImage<'_>,
        acl: AclId,
    ) -> NodeId {
        let id = self.put(parent, path, name_at, image, acl);

        let parent_fields = self.rare_mut(parent);
        parent_fields.num_children += 1;
        match std::mem::replace(&mut parent_fields.first_child, id) {
            NodeId::NONE => parent_fields.last_child = id,
            older => {
                self.get_mut(older).prev_sibling = id;
                self.get_mut(id).next_sibling = older;
            }
        }
        id
    }

    /// Adds `change` to the number of nodes below this node and all its ancestors.
    pub(super) fn count_below(&mut self, mut ancestor: RareId, change: i32) {
        while let Some(fields) = self.rare.get_mut(ancestor.0) {
            fields.below = fields.below.wrapping_add_signed(change);
            ancestor = fields.parent;
        }
    }

    fn put(&mut self, parent: RareId, path: &str, name_at: usize, image: &NodeImage<'_>, acl: AclId) -> NodeId {
        let (prefix, name) = path.as_bytes().split_at(name_at);
        if let Some(parent_fields) = self.rare.get_mut(parent.0) {
            parent_fields.prefix.get_or_insert_with(|| self.prefixes.put(parent.0, prefix, None));
            self.names.insert(parent, name);
        }
        self.prefix_bytes += prefix.len() as u64;
        self.track_longest_data(image.data);

        let stat = &image.stat;
        let id = NodeId(self.slots.insert(|id| Node {
            parent,
            next_sibling: NodeId::NONE,
            prev_sibling: NodeId::NONE,
            extra: PackedExtra::new(Extra::Acl(acl)),
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version,
            number: 0,
            stored: self.heap.put(id, name, image.data),
        }));

        if !RareFields::are_implied_by(stat) {
            self.set_rare(id, stat);
        }
        self.update_digest(id, path);
        id
    }

    /// Overwrites the node at `path` with `image`. It keeps its place and its children. Returns its previous
    /// access control list.
    pub(super) fn overwrite(&mut self, id: NodeId, path: &str, image: &NodeImage<'_>, acl: AclId) -> AclId {
        self.set_data(id, image.data);

        let stat = &image.stat;
        let node = self.get_mut(id);
        node.czxid = stat.czxid;
        node.mzxid = stat.mzxid;
        node.ctime = stat.ctime;
        node.mtime = stat.mtime;
        node.version = stat.version;
        self.set_rare(id, stat);

        self.update_digest(id, path);
        self.exchange_acl(id, acl)
    }

    fn set_rare(&mut self, id: NodeId, stat: &StatPersisted) {
        let before = self.rare(id);
        let StatPersisted { pzxid, created, aversion, owner, .. } = *stat;
        let after = RareFields { pzxid, created, aversion, owner, placeholder: false, ..before };
        if after != before {
            let rare = self.rare_id(id);
            *self.rare_mut(rare) = after;
        }
    }

    /// Removes a node without children. Returns its access control list.
    pub(super) fn remove(&mut self, id: NodeId) -> AclId {
        let RareFields { num_children, prefix, acl, .. } = self.rare(id);
        assert!(num_children == 0, "only a node without children is deleted");

        let node = self.slots.remove(id.0);
        let parents_prefix = self.rare_mut(node.parent).prefix.expect("a parent has a prefix");
        self.prefix_bytes -= self.prefixes.lengths(parents_prefix).0 as u64;
        let newer = std::iter::successors(self.slots.get(node.prev_sibling.0), |it| self.slots.get(it.prev_sibling.0));
        let newer = newer.map(|sibling| self.heap.lengths(sibling.stored).0);
        self.names.remove(node.parent, self.heap.get(node.stored).0, newer);
        self.exchange_number(node.number, 0);

        let moved = self.heap.remove(node.stored);
        self.follow(moved);
        if let Some(prefix) = prefix
            && let Some(moved) = self.prefixes.remove(prefix)
        {
            moved.update_ref(self.rare_mut(RareId(moved.owner)).prefix.as_mut().expect("it owns the prefix"));
        }
        if let Extra::Rare(rare) = node.extra.unpack() {
            self.rare.remove(rare.0);
        }

        match node.next_sibling {
            NodeId::NONE => self.rare_mut(node.parent).last_child = node.prev_sibling,
            older => self.get_mut(older).prev_sibling = node.prev_sibling,
        }
        match node.prev_sibling {
            NodeId::NONE => self.rare_mut(node.parent).first_child = node.next_sibling,
            newer => self.get_mut(newer).next_sibling = node.next_sibling,
        }

        self.rare_mut(node.parent).num_children -= 1;
        self.count_below(node.parent, -1);
        acl
    }
}
