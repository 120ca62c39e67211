//! The states of nodes after all outstanding txns. A txn is outstanding from the moment it is sequenced until
//! it is applied to the tree.
//!
//! A lookup checks these states first and the tree second. Each txn records the new state of every node that it
//! changes. When the txn is applied, the record is dropped, because the tree then has the same state. The
//! changes of a failed multi are undone, so that later txns do not see them (ZOOKEEPER-1624, ZOOKEEPER-2052).
//!
//! This module also knows the digest that the tree will have after all outstanding txns. It starts with the
//! digest of the tree and updates it with each change. The changes of a txn are also the plan with which the tree
//! applies it ([`corral_engine::tree::apply`]).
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

use super::prepared::{Content, Target};
use corral_engine::Tree;
use corral_engine::tree::apply::Step;
use corral_engine::tree::child_walk::ChildWalk;
use corral_engine::tree::prefetch::{Access, BATCH};
use corral_engine::tree::{Hint, digest};
use corral_proto::{SessionId, SharedAcl, StatPersisted, TreeDigest, Zxid};
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroUsize;
use std::ops::Range;

/// The state of a node, as far as later txns need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    pub acl: SharedAcl,
    pub stat: StatPersisted,
    pub num_children: i32,
    pub data_len: usize,
    /// What the node adds to the digest, as of the last change that was recorded here or applied to the tree. 0 for a
    /// new node.
    digest: u32,
    /// The number of the newest change that created a child. That change may be applied by now.
    newest_creation: Option<NonZeroUsize>,
    hint: Hint,
}

impl NodeState {
    pub fn new(acl: SharedAcl, stat: StatPersisted, hint: Hint) -> NodeState {
        NodeState { acl, stat, num_children: 0, data_len: 0, digest: 0, newest_creation: None, hint }
    }
}

/// The parent of a node that is being created.
pub(super) struct ParentUpdate<'a> {
    pub(super) path: &'a str,
    /// Its state with the new child.
    pub(super) state: NodeState,
    pub(super) stat_before: &'a StatPersisted,
}

/// What a change adds to the tree. It is negative for a deletion.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Growth {
    pub(super) nodes: i64,
    /// Bytes of data.
    pub(super) bytes: i64,
}

/// The number of changes for which memory is kept when no txn is outstanding.
const RETAINED_CHANGES: usize = 16 << 10;
/// The same for the bytes of their paths.
const RETAINED_PATH_BYTES: usize = 2 << 20;

/// The state in which a txn leaves a node.
struct Change {
    zxid: Zxid,
    /// The position of the path among the paths of all changes so far.
    path: Range<usize>,
    /// If the txn deletes the node, this is its last state.
    state: NodeState,
    kind: ChangeKind,
    /// If it sets the node's data: the length of the previous data, which was the value of a request.
    replaced_len: u32,
    /// No later change is about the same node, so the table has this one.
    is_newest: bool,
    /// If it creates the node: the number of the previous creation below the same parent.
    previous_creation: Option<NonZeroUsize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeKind {
    Creation,
    Deletion,
    Data,
    /// The node gets or loses a child, or gets another ACL.
    Stat,
}

impl Change {
    /// `None` if the txn deletes the node.
    fn result(&self) -> Option<&NodeState> {
        (self.kind != ChangeKind::Deletion).then_some(&self.state)
    }

    fn hash(&self) -> u64 {
        self.state.hint.path_hash()
    }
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

    fn get_mut(&mut self, number: usize) -> &mut Change {
        &mut self.queue[number - self.first]
    }

    #[inline]
    fn path(&self, number: usize) -> &str {
        let Range { start, end } = self.get(number).path;
        &self.paths[start - self.dropped_bytes..end - self.dropped_bytes]
    }

    /// The session whose ephemeral node exists after this change.
    fn owner(&self, number: usize) -> Option<SessionId> {
        self.get(number).result().map(|state| state.stat.owner).filter(|owner| owner.is_session())
    }

    fn push(&mut self, zxid: Zxid, path: &str, state: NodeState, kind: ChangeKind) {
        let start = self.dropped_bytes + self.paths.len();
        self.paths.push_str(path);
        let path = start..start + path.len();
        self.queue.push_back(Change {
            zxid,
            path,
            state,
            kind,
            replaced_len: 0,
            is_newest: true,
            previous_creation: None,
        });
    }

    fn pop_newest(&mut self) {
        let newest = self.queue.pop_back().expect("there is a change");
        self.paths.truncate(newest.path.start - self.dropped_bytes);
    }

    /// Drops the changes before the one with the number `end`.
    fn drop_before(&mut self, end: usize) {
        self.queue.drain(..end - self.first);
        self.first = end;

        // Moving the remaining paths takes less time than it took to append those before them.
        let unused = self.queue.front().map_or(self.paths.len(), |oldest| oldest.path.start - self.dropped_bytes);
        if unused * 4 >= self.paths.len() * 3 {
            self.paths.drain(..unused);
            self.dropped_bytes += unused;
        }
    }
}

pub struct Outstanding {
    changes: Changes,
    /// The number of the newest change of each node.
    newest: HashTable<usize>,
    /// Those of these changes that leave an ephemeral node, by session.
    owned: BTreeSet<(SessionId, usize)>,
    /// The current multi's changes that superseded an older one, and that older one.
    superseded: Vec<(usize, usize)>,
    undo: Option<Undo>,
    /// The digest of the tree after all outstanding txns. Valid only while a txn is outstanding, and if
    /// `digests_enabled`.
    digest: TreeDigest,
    digests_enabled: bool,
}

/// The state before the current multi.
struct Undo {
    /// The number of its first change.
    first: usize,
    digest: TreeDigest,
}

impl Outstanding {
    /// Creates an empty set, which must always be used with the same tree. Digests are computed only if
    /// `digests_enabled`.
    pub fn new(digests_enabled: bool) -> Outstanding {
        Outstanding {
            changes: Changes::default(),
            newest: HashTable::new(),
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

    /// The state of a node after all outstanding txns. None if there is no such node.
    #[inline]
    pub(super) fn get<'a>(&self, tree: &Tree, node: impl Into<Target<'a>>) -> Option<NodeState> {
        let Target { path, hint } = node.into();
        let mut hint = tree.hashed(path, hint);
        if let Some(change) = self.newest_change(path, hint) {
            return change.result().cloned();
        }

        let id = tree.locate(path, &mut hint)?;
        Some(NodeState {
            acl: tree.shared_acl(id).clone(),
            stat: tree.persisted(id),
            num_children: tree.num_children(id),
            data_len: tree.data_len(id),
            digest: tree.node_digest(id),
            newest_creation: None,
            hint,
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
    pub fn has(&self, tree: &Tree, path: &str) -> bool {
        self.newest_change(path, tree.hashed(path, Hint::NONE)).is_some()
    }

    fn newest_change(&self, path: &str, hint: Hint) -> Option<&Change> {
        let number = self.newest.find(hint.path_hash(), |number| self.changes.path(*number) == path)?;
        Some(self.changes.get(*number))
    }

    /// Records the state in which txn `zxid` leaves a node with new data. `state` is based on a result of
    /// [`Outstanding::get`], or new.
    pub(super) fn set_data(&mut self, tree: &Tree, zxid: Zxid, path: &str, mut state: NodeState, content: Content<'_>) {
        let replaced_len = std::mem::replace(&mut state.data_len, content.data.map_or(0, <[u8]>::len));
        let number = match content.checksum {
            _ if !self.digests_enabled => 0,
            Some(checksum) => checksum.number(&state.stat),
            None => digest::number(path, content.data, &state.stat),
        };
        self.put(tree, zxid, path, state, number, ChangeKind::Data);
        self.changes.queue.back_mut().expect("a change was just recorded").replaced_len = replaced_len as u32;
    }

    /// Records the state in which txn `zxid` leaves a node that keeps its data. `state` is based on a result of
    /// [`Outstanding::get`], whose stat was `before`.
    pub(super) fn set_stat(&mut self, tree: &Tree, zxid: Zxid, path: &str, state: NodeState, before: &StatPersisted) {
        let number =
            if self.digests_enabled { digest::number_after(path, state.digest, before, &state.stat) } else { 0 };
        self.put(tree, zxid, path, state, number, ChangeKind::Stat);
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
        content: Content<'_>,
    ) {
        // The node's change follows that of its parent.
        let previous = parent.state.newest_creation;
        parent.state.newest_creation = NonZeroUsize::new(self.changes.end() + 1);
        self.set_stat(tree, zxid, parent.path, parent.state, parent.stat_before);

        self.set_data(tree, zxid, path, node, content);
        let change = self.changes.queue.back_mut().expect("a change was just recorded");
        change.kind = ChangeKind::Creation;
        change.previous_creation = previous;
    }

    /// Records that txn `zxid` deletes the node. `state` is the result of [`Outstanding::get`] before the
    /// deletion.
    pub(super) fn remove(&mut self, tree: &Tree, zxid: Zxid, path: &str, state: NodeState) {
        self.put(tree, zxid, path, state, 0, ChangeKind::Deletion);
    }

    /// Records a change after which the node adds `digest` to that of the tree.
    fn put(&mut self, tree: &Tree, zxid: Zxid, path: &str, mut state: NodeState, digest: u32, kind: ChangeKind) {
        self.digest = self.digest(tree).exchange(state.digest, digest);
        state.digest = digest;
        state.hint = tree.hashed(path, state.hint);

        let hash = state.hint.path_hash();
        let number = self.changes.end();
        self.changes.push(zxid, path, state, kind);
        self.index_owner(number);

        let changes = &self.changes;
        match self.newest.entry(hash, |other| changes.path(*other) == path, |other| changes.get(*other).hash()) {
            Entry::Vacant(entry) => {
                entry.insert(number);
            }
            Entry::Occupied(mut entry) => {
                let older = std::mem::replace(entry.get_mut(), number);
                if self.undo.is_some() {
                    self.superseded.push((number, older));
                }
                self.changes.get_mut(older).is_newest = false;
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
        let change = self.changes.get(number);
        if !change.is_newest {
            return;
        }

        let found = self.newest.find_entry(change.hash(), |other| *other == number);
        let mut entry = found.expect("the table has the newest change of each node");
        if let Some(older) = older {
            *entry.get_mut() = older;
            self.changes.get_mut(older).is_newest = true;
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

    pub(super) fn is_in_multi(&self) -> bool {
        self.undo.is_some()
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

    /// The numbers of the changes that cannot be undone any more: all but those of the current multi.
    pub(super) fn final_changes(&self) -> Range<usize> {
        self.changes.first..self.undo.as_ref().map_or(self.changes.end(), |undo| undo.first)
    }

    /// The path of the node that the change with this number is about, and what the change adds to the tree.
    pub(super) fn growth(&self, number: usize) -> (&str, Growth) {
        let change = self.changes.get(number);
        let len = change.state.data_len as i64;
        let growth = match change.kind {
            ChangeKind::Creation => Growth { nodes: 1, bytes: len },
            ChangeKind::Deletion => Growth { nodes: -1, bytes: -len },
            ChangeKind::Data => Growth { nodes: 0, bytes: len - i64::from(change.replaced_len) },
            ChangeKind::Stat => Growth::default(),
        };
        (self.changes.path(number), growth)
    }

    /// The plan of txn `zxid`. It is empty unless that is the oldest outstanding txn.
    pub fn plan(&self, zxid: Zxid) -> impl Iterator<Item = Step> {
        let changes = self.changes.queue.iter().take_while(move |change| change.zxid == zxid);
        changes
            .map(|Change { state, .. }| Step { hint: state.hint, number: self.digests_enabled.then_some(state.digest) })
    }

    /// Prefetches the nodes that the oldest few txns change, and returns the last of these txns.
    pub fn prefetch(&self, tree: &Tree) -> Option<Zxid> {
        let queue = &self.changes.queue;
        let last = queue.get(2 * BATCH - 1).or(queue.back())?.zxid;

        tree.prefetch(|batch| {
            for change in queue.iter().take_while(|change| change.zxid <= last) {
                let access = match change.kind {
                    ChangeKind::Creation | ChangeKind::Deletion => Access::Siblings,
                    ChangeKind::Data => Access::Data,
                    ChangeKind::Stat => Access::Parent,
                };
                batch.hinted(change.state.hint, access);
            }
        });
        Some(last)
    }

    /// Drops the states of all txns up to `zxid`, which are now in the tree.
    pub fn applied(&mut self, zxid: Zxid) {
        let mut number = self.changes.first;
        while number < self.changes.end() && self.changes.get(number).zxid <= zxid {
            self.withdraw(number, None);
            number += 1;
        }
        self.changes.drop_before(number);

        if self.changes.queue.is_empty() {
            assert!(self.newest.is_empty(), "no node has a change when no txn is outstanding");
            self.changes.queue.shrink_to(RETAINED_CHANGES);
            self.changes.paths.shrink_to(RETAINED_PATH_BYTES);
        }
    }

    /// The paths of the session's ephemeral nodes after all outstanding txns.
    pub fn ephemerals(&self, tree: &Tree, session: SessionId) -> impl Iterator<Item = String> {
        let unchanged = tree.ephemeral_paths(session).filter(|path| !self.has(tree, path));
        let owned = self.owned.range((session, 0)..=(session, usize::MAX));
        unchanged.chain(owned.map(|(_, number)| self.changes.path(*number).to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(version: i32) -> NodeState {
        let stat = StatPersisted { version, ..StatPersisted::new(Zxid(1), 0, SessionId(5)) };
        NodeState::new(corral_proto::AclList::OPEN.into(), stat, Hint::NONE)
    }

    fn version(outstanding: &Outstanding, tree: &Tree, path: &str) -> Option<i32> {
        outstanding.get(tree, path).map(|state| state.stat.version)
    }

    #[test]
    fn the_newest_change_is_seen_until_its_own_txn_is_applied() {
        let tree = Tree::new(1);
        let mut outstanding = Outstanding::new(true);
        outstanding.set_data(&tree, Zxid(1), "/a", state(1), Content::default());
        outstanding.set_data(&tree, Zxid(2), "/a", state(2), Content::default());
        outstanding.applied(Zxid(1));
        assert_eq!(version(&outstanding, &tree, "/a"), Some(2));
        assert!(outstanding.ephemerals(&tree, SessionId(5)).eq(["/a"]));
        outstanding.remove(&tree, Zxid(3), "/a", state(2));
        assert_eq!(outstanding.ephemerals(&tree, SessionId(5)).count(), 0);
        outstanding.applied(Zxid(3));
        assert_eq!(outstanding.get(&tree, "/a"), None);
        assert!(outstanding.get(&tree, "/zookeeper").is_some(), "nodes without an entry come from the tree");
    }

    #[test]
    fn the_changes_of_a_failed_multi_are_undone() {
        let tree = Tree::new(1);
        let mut outstanding = Outstanding::new(true);
        outstanding.set_data(&tree, Zxid(1), "/a", state(1), Content::default());
        outstanding.begin(&tree);
        outstanding.remove(&tree, Zxid(2), "/a", state(1));
        outstanding.set_data(&tree, Zxid(2), "/a", state(7), Content::default());
        outstanding.set_data(&tree, Zxid(2), "/b", state(7), Content::default());
        outstanding.end(Zxid(2), false);
        assert_eq!((version(&outstanding, &tree, "/a"), version(&outstanding, &tree, "/b")), (Some(1), None));
        outstanding.begin(&tree);
        outstanding.set_data(&tree, Zxid(3), "/a", state(3), Content::default());
        outstanding.end(Zxid(3), true);
        outstanding.applied(Zxid(2));
        assert_eq!(version(&outstanding, &tree, "/a"), Some(3));
        outstanding.applied(Zxid(3));
        assert!(outstanding.newest.is_empty());
        assert!(outstanding.owned.is_empty());
    }
}
