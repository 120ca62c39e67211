//! The states of nodes after all outstanding txns. A txn is outstanding from the moment it is sequenced until
//! it is applied to the tree.
//!
//! A lookup checks these states first and the tree second. Each txn records the new state of every node that it
//! changes. When the txn is applied, the record is dropped, because the tree then has the same state. The
//! changes of a failed multi are undone, so that later txns do not see them (ZOOKEEPER-1624, ZOOKEEPER-2052).
//!
//! This module also knows the digest that the tree will have after all outstanding txns. It starts with the
//! digest of the tree and updates it with each change.
//!
//! The changes and their paths are two queues, and a hash table refers to changes by number, so a change allocates
//! nothing. The creations below a node are linked by their numbers, so that its children can be listed without a
//! search.
//!
//! **Invariants**: the table has the newest outstanding change of each node, and no other. When no txn is
//! outstanding, it is empty. The cost of closing a session depends on the session's own nodes, not on
//! the number of outstanding txns.
//!
//! **Not here**: the checks of requests ([`super::sequencer`]).

use corral_engine::Tree;
use corral_engine::tree::child_walk::ChildWalk;
use corral_engine::tree::digest;
use corral_proto::{AclList, SessionId, StatPersisted, TreeDigest, Zxid};
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;

/// The state of a node, as far as later txns need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The encoded ACL.
    pub acl: Arc<[u8]>,
    /// Versions, times, zxids and owner.
    pub stat: StatPersisted,
    /// The number of children.
    pub num_children: i32,
    /// The length of the data in bytes.
    pub data_len: usize,
    /// What the node adds to the digest, as of the last change that was recorded here or applied to the tree. 0 for a
    /// new node.
    digest: u32,
    /// The number of the newest change that created a child. That change may be applied by now.
    newest_creation: Option<NonZeroUsize>,
}

impl NodeState {
    /// The state of a new node, which has neither children nor data yet.
    pub fn new(acl: Arc<[u8]>, stat: StatPersisted) -> NodeState {
        NodeState { acl, stat, num_children: 0, data_len: 0, digest: 0, newest_creation: None }
    }

    /// The decoded ACL.
    pub fn acl(&self) -> AclList<'_> {
        AclList::from_encoded(&self.acl).expect("the ACL was checked when it arrived")
    }
}

/// The parent of a node that is being created.
pub(super) struct ParentUpdate<'a> {
    pub(super) path: &'a str,
    /// Its state with the new child.
    pub(super) state: NodeState,
    pub(super) stat_before: &'a StatPersisted,
}

/// The number of changes for which memory is kept when no txn is outstanding.
const RETAINED_CHANGES: usize = 16 << 10;
/// The same for the bytes of their paths.
const RETAINED_PATH_BYTES: usize = 2 << 20;

/// The state in which a txn leaves a node.
struct Change {
    zxid: Zxid,
    /// The position of the path among the paths of all changes so far, and its hash.
    path: Range<usize>,
    hash: u64,
    /// None if the txn deletes the node.
    state: Option<NodeState>,
    /// If it creates the node: the number of the previous creation below the same parent.
    previous_creation: Option<NonZeroUsize>,
}

/// The changes of all outstanding txns, oldest first. They are numbered consecutively.
#[derive(Default)]
struct Changes {
    queue: VecDeque<Change>,
    /// The number of the first change in the queue.
    first: usize,
    /// The paths of the changes, one after the other, without the first `dropped_bytes`.
    paths: String,
    dropped_bytes: usize,
}

impl Changes {
    /// The number of the next change.
    fn end(&self) -> usize {
        self.first + self.queue.len()
    }

    fn get(&self, number: usize) -> &Change {
        &self.queue[number - self.first]
    }

    fn path(&self, number: usize) -> &str {
        let Range { start, end } = self.get(number).path;
        &self.paths[start - self.dropped_bytes..end - self.dropped_bytes]
    }

    /// The session whose ephemeral node exists after this change.
    fn owner(&self, number: usize) -> Option<SessionId> {
        self.get(number).state.as_ref().map(|state| state.stat.owner).filter(|owner| owner.is_session())
    }

    fn push(&mut self, zxid: Zxid, path: &str, hash: u64, state: Option<NodeState>) {
        let start = self.dropped_bytes + self.paths.len();
        self.paths.push_str(path);
        self.queue.push_back(Change { zxid, path: start..start + path.len(), hash, state, previous_creation: None });
    }

    fn pop_newest(&mut self) {
        let newest = self.queue.pop_back().expect("there is a change");
        self.paths.truncate(newest.path.start - self.dropped_bytes);
    }

    fn pop_oldest(&mut self) {
        let oldest = self.queue.pop_front().expect("there is a change");
        self.first += 1;

        // Moving the remaining paths takes less time than it took to append those before them.
        let unused = oldest.path.end - self.dropped_bytes;
        if unused * 2 >= self.paths.len() {
            self.paths.drain(..unused);
            self.dropped_bytes += unused;
        }
    }
}

/// The states of all nodes that outstanding txns change.
pub struct Outstanding {
    changes: Changes,
    /// The number of the newest change of each node.
    newest: HashTable<usize>,
    hasher: FixedState,
    /// Those of these changes that leave an ephemeral node, by session.
    owned: BTreeSet<(SessionId, usize)>,
    /// The current multi's changes that superseded an older one, and that older one.
    superseded: Vec<(usize, usize)>,
    undo: Option<Undo>,
    /// The digest of the tree after all outstanding txns. Valid only while a txn is outstanding, and if
    /// `digests_enabled`.
    digest: TreeDigest,
    /// Whether digests are computed.
    digests_enabled: bool,
}

/// The state before the current multi.
struct Undo {
    /// The number of its first change.
    first: usize,
    digest: TreeDigest,
}

impl Outstanding {
    /// Creates an empty set. `seed` is for the hash table: clients cannot choose paths that collide. Digests
    /// are computed only if `digests_enabled`.
    pub fn new(seed: u64, digests_enabled: bool) -> Outstanding {
        Outstanding {
            changes: Changes::default(),
            newest: HashTable::new(),
            hasher: FixedState::with_seed(seed),
            owned: BTreeSet::new(),
            superseded: Vec::new(),
            undo: None,
            digest: TreeDigest::default(),
            digests_enabled,
        }
    }

    /// The digest that the tree will have after all outstanding txns.
    pub fn digest(&self, tree: &Tree) -> TreeDigest {
        let is_unchanged = self.newest.is_empty() && self.undo.is_none();
        if is_unchanged { tree.digest() } else { self.digest }
    }

    /// The state of the node at `path` after all outstanding txns. None if there is no such node.
    pub fn get(&self, tree: &Tree, path: &str) -> Option<NodeState> {
        if let Some(change) = self.newest_change(path) {
            return change.state.clone();
        }

        let id = tree.find(path)?;
        Some(NodeState {
            acl: tree.acl_shared(id).clone(),
            stat: tree.persisted(id),
            num_children: tree.num_children(id),
            data_len: tree.data(id).map_or(0, <[u8]>::len),
            digest: tree.node_digest(id),
            newest_creation: None,
        })
    }

    /// The paths of all children that the node at `path`, whose state is `node`, has after the outstanding txns, newest
    /// first. They come with those of children that these txns delete, and a path that is created again comes more than
    /// once.
    pub fn child_candidates(&self, tree: &Tree, path: &str, node: &NodeState) -> impl Iterator<Item = String> {
        let mut walk = tree.find(path).map(|id| ChildWalk::new(tree, id));
        let prefix = path.strip_suffix('/').unwrap_or(path);
        let applied = std::iter::from_fn(move || walk.as_mut()?.next(tree).map(|(_, name)| format!("{prefix}/{name}")));

        let unapplied =
            |link: Option<NonZeroUsize>| link.map(usize::from).filter(|number| *number >= self.changes.first);
        let previous = move |number: &usize| unapplied(self.changes.get(*number).previous_creation);
        let created = std::iter::successors(unapplied(node.newest_creation), previous);
        created.map(|number| self.changes.path(number).to_owned()).chain(applied)
    }

    /// Returns true if an outstanding txn changes the node.
    pub fn has(&self, path: &str) -> bool {
        self.newest_change(path).is_some()
    }

    fn newest_change(&self, path: &str) -> Option<&Change> {
        let number = self.newest.find(self.hasher.hash_one(path), |number| self.changes.path(*number) == path)?;
        Some(self.changes.get(*number))
    }

    /// Records the state in which txn `zxid` leaves a node with new data. `state` is based on a result of
    /// [`Outstanding::get`], or new.
    pub fn set_data(&mut self, tree: &Tree, zxid: Zxid, path: &str, mut state: NodeState, data: Option<&[u8]>) {
        state.data_len = data.map_or(0, <[u8]>::len);
        let number = if self.digests_enabled { digest::number(path, data, &state.stat) } else { 0 };
        self.set(tree, zxid, path, state, number);
    }

    /// Records the state in which txn `zxid` leaves a node that keeps its data. `state` is based on a result of
    /// [`Outstanding::get`], whose stat was `before`.
    pub fn set_stat(&mut self, tree: &Tree, zxid: Zxid, path: &str, state: NodeState, before: &StatPersisted) {
        let number =
            if self.digests_enabled { digest::number_after(path, state.digest, before, &state.stat) } else { 0 };
        self.set(tree, zxid, path, state, number);
    }

    /// Records that txn `zxid` creates a node. The parent is given as for [`Outstanding::set_stat`], and the node as
    /// for [`Outstanding::set_data`].
    pub(super) fn create(
        &mut self,
        tree: &Tree,
        zxid: Zxid,
        mut parent: ParentUpdate<'_>,
        path: &str,
        node: NodeState,
        data: Option<&[u8]>,
    ) {
        // The node's change follows that of its parent.
        let previous = parent.state.newest_creation;
        parent.state.newest_creation = NonZeroUsize::new(self.changes.end() + 1);
        self.set_stat(tree, zxid, parent.path, parent.state, parent.stat_before);

        self.set_data(tree, zxid, path, node, data);
        self.changes.queue.back_mut().expect("a change was just recorded").previous_creation = previous;
    }

    fn set(&mut self, tree: &Tree, zxid: Zxid, path: &str, mut state: NodeState, number: u32) {
        self.digest = self.digest(tree).exchange(state.digest, number);
        state.digest = number;
        self.put(zxid, path, Some(state));
    }

    /// Records that txn `zxid` deletes the node. `state` is the result of [`Outstanding::get`] before the
    /// deletion.
    pub fn remove(&mut self, tree: &Tree, zxid: Zxid, path: &str, state: &NodeState) {
        self.digest = self.digest(tree).exchange(state.digest, 0);
        self.put(zxid, path, None);
    }

    fn put(&mut self, zxid: Zxid, path: &str, state: Option<NodeState>) {
        let hash = self.hasher.hash_one(path);
        let number = self.changes.end();
        self.changes.push(zxid, path, hash, state);
        self.index_owner(number);

        let changes = &self.changes;
        match self.newest.entry(hash, |other| changes.path(*other) == path, |other| changes.get(*other).hash) {
            Entry::Vacant(entry) => {
                entry.insert(number);
            }
            Entry::Occupied(mut entry) => {
                let older = std::mem::replace(entry.get_mut(), number);
                if self.undo.is_some() {
                    self.superseded.push((number, older));
                }
                self.unindex_owner(older);
            }
        }
    }

    /// Adds a change to `owned`, if it leaves an ephemeral node.
    fn index_owner(&mut self, number: usize) {
        if let Some(owner) = self.changes.owner(number) {
            self.owned.insert((owner, number));
        }
    }

    fn unindex_owner(&mut self, number: usize) {
        if let Some(owner) = self.changes.owner(number) {
            self.owned.remove(&(owner, number));
        }
    }

    /// If this is the newest change of its node, makes the change `older` the newest one, or leaves the node without
    /// one.
    fn withdraw(&mut self, number: usize, older: Option<usize>) {
        let Ok(mut entry) = self.newest.find_entry(self.changes.get(number).hash, |other| *other == number) else {
            return;
        };

        if let Some(older) = older {
            *entry.get_mut() = older;
            self.index_owner(older);
        } else {
            entry.remove();
        }
        self.unindex_owner(number);
    }

    /// Begins a multi. [`Outstanding::end`] can undo all changes from here on.
    pub fn begin(&mut self, tree: &Tree) {
        assert!(self.undo.is_none(), "multis do not nest");
        self.digest = self.digest(tree);
        self.undo = Some(Undo { first: self.changes.end(), digest: self.digest });
    }

    /// Ends the multi with this `zxid`. If `keep` is false, undoes all changes since [`Outstanding::begin`].
    pub fn end(&mut self, zxid: Zxid, keep: bool) {
        let undo = self.undo.take().expect("`begin` was called before");
        if !keep {
            for number in (undo.first..self.changes.end()).rev() {
                assert!(self.changes.get(number).zxid == zxid, "only the changes of this multi are undone");
                let older = self.superseded.pop_if(|(newer, _)| *newer == number).map(|(_, older)| older);
                self.withdraw(number, older);
                self.changes.pop_newest();
            }
            self.digest = undo.digest;
        }
        self.superseded.clear();
    }

    /// Drops the states of all txns up to `zxid`, which are now in the tree.
    pub fn applied(&mut self, zxid: Zxid) {
        while self.changes.queue.front().is_some_and(|oldest| oldest.zxid <= zxid) {
            self.withdraw(self.changes.first, None);
            self.changes.pop_oldest();
        }

        if self.changes.queue.is_empty() {
            assert!(self.newest.is_empty(), "no node has a change when no txn is outstanding");
            self.changes.queue.shrink_to(RETAINED_CHANGES);
            self.changes.paths.shrink_to(RETAINED_PATH_BYTES);
        }
    }

    /// The paths of the session's ephemeral nodes after all outstanding txns, sorted.
    pub fn ephemerals(&self, tree: &Tree, session: SessionId) -> Vec<String> {
        let unchanged = |path: &String| !self.has(path);
        let mut paths: Vec<String> = tree.ephemerals(session).into_iter().filter(unchanged).collect();
        let owned = self.owned.range((session, 0)..=(session, usize::MAX));
        paths.extend(owned.map(|(_, number)| self.changes.path(*number).to_owned()));
        paths.sort();
        paths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(version: i32) -> NodeState {
        let stat = StatPersisted { version, ..StatPersisted::new(Zxid(1), 0, SessionId(5)) };
        NodeState::new(AclList::OPEN.encoded().into(), stat)
    }

    fn version(outstanding: &Outstanding, tree: &Tree, path: &str) -> Option<i32> {
        outstanding.get(tree, path).map(|state| state.stat.version)
    }

    #[test]
    fn the_newest_change_is_seen_until_its_own_txn_is_applied() {
        let tree = Tree::new(1);
        let mut outstanding = Outstanding::new(1, true);
        outstanding.set_data(&tree, Zxid(1), "/a", state(1), None);
        outstanding.set_data(&tree, Zxid(2), "/a", state(2), None);
        outstanding.applied(Zxid(1));
        assert_eq!(version(&outstanding, &tree, "/a"), Some(2));
        assert_eq!(outstanding.ephemerals(&tree, SessionId(5)), ["/a"]);
        outstanding.remove(&tree, Zxid(3), "/a", &state(2));
        assert!(outstanding.ephemerals(&tree, SessionId(5)).is_empty());
        outstanding.applied(Zxid(3));
        assert_eq!(outstanding.get(&tree, "/a"), None);
        assert!(outstanding.get(&tree, "/zookeeper").is_some(), "nodes without an entry come from the tree");
    }

    #[test]
    fn the_changes_of_a_failed_multi_are_undone() {
        let tree = Tree::new(1);
        let mut outstanding = Outstanding::new(1, true);
        outstanding.set_data(&tree, Zxid(1), "/a", state(1), None);
        outstanding.begin(&tree);
        outstanding.remove(&tree, Zxid(2), "/a", &state(1));
        outstanding.set_data(&tree, Zxid(2), "/a", state(7), None);
        outstanding.set_data(&tree, Zxid(2), "/b", state(7), None);
        outstanding.end(Zxid(2), false);
        assert_eq!((version(&outstanding, &tree, "/a"), version(&outstanding, &tree, "/b")), (Some(1), None));
        outstanding.begin(&tree);
        outstanding.set_data(&tree, Zxid(3), "/a", state(3), None);
        outstanding.end(Zxid(3), true);
        outstanding.applied(Zxid(2));
        assert_eq!(version(&outstanding, &tree, "/a"), Some(3));
        outstanding.applied(Zxid(3));
        assert!(outstanding.newest.is_empty());
        assert!(outstanding.owned.is_empty());
    }
}
