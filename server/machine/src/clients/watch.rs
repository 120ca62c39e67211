//! The watches of one core's clients.
//!
//! A path has two kinds of watches: *data* (getData, exists) and *child* (getChildren). A watch belongs to
//! one connection and fires once. A persistent watch stays until it is removed. A recursive watch also covers
//! everything below its path, but it does not report changes of a list of children. A connection may watch
//! one path in several ways. Registering the same watch twice gives one watch.
//!
//! Clients may have millions of watches, so each one is small. Paths and watchers are in slabs and refer to
//! each other by index. Each watcher is in two lists: that of its path and that of its connection. Many clients may
//! watch one path, and one client many paths. So nothing but an event for all of them goes through a whole list. Where
//! several clients watch a path, an index finds the watcher of each.
//!
//! **Invariants**: a connection gets at most one event per change, even if several of its watches match; a
//! closed connection leaves nothing behind; the filter, if there is one, has an entry for each kind of watch on each
//! path, one for each recursive watch, and one for each expected watch; a change visits only the watchers that it
//! fires.
//!
//! **Not here**: whether the connection may read the node (the worker checks the access control list in the
//! change), encoding.

mod listing;

use super::watch_filter::{FilterEntries, FilterKey, Scope};
use super::watch_index::WatchIndex;
use corral_engine::mutation::{self, Mutation};
use corral_engine::slots::Slots;
use corral_engine::tree::path;
use corral_proto::EventType;
use corral_proto::request::WatcherType;
use foldhash::fast::FixedState;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::ops::Range;

/// The kind of change that a watch waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchKind {
    /// The node is created or deleted, or its data changes.
    Data,
    /// The node's list of children changes, or the node is deleted.
    Child,
}

impl WatchKind {
    pub(super) fn scope(self) -> Scope {
        match self {
            WatchKind::Data => Scope::Data,
            WatchKind::Child => Scope::Children,
        }
    }
}

/// How long a watch stays, and how far it reaches. The values are bits, so a set of modes is their sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum WatchMode {
    /// The watch is removed when it fires.
    Once = 1,
    /// The watch stays.
    Persistent = 2,
    /// The watch stays and covers everything below its path.
    Recursive = 4,
}

const EVERY: u8 = WatchMode::Once as u8 | WatchMode::Persistent as u8 | WatchMode::Recursive as u8;
/// Marks a one-shot watch that was restored on a missing node. It is no mode, and is cleared with [`WatchMode::Once`].
const RESTORED: u8 = 8;

/// Index of a [`Watched`] or a [`Watcher`] in its slab.
type Number = u32;
/// No index.
const NONE: Number = Number::MAX;

/// A watched path, with the newest watcher of each kind.
struct Watched {
    path: Box<str>,
    first: [Number; 2],
}

/// All watches that one connection has on one path, of one kind.
#[derive(Clone, Copy)]
struct Watcher {
    slot: u32,
    watched: Number,
    /// The neighbours in the list of the path's watchers of this kind.
    newer_here: Number,
    older_here: Number,
    /// The neighbours in the list of the connection's watchers.
    newer: Number,
    older: Number,
    kind: WatchKind,
    modes: u8,
    /// The newest listing that has passed it, or that began before it.
    listed: u16,
}

// With a path of up to 23 bytes, a watch takes about 100 bytes: these two structures, 32 bytes for the path, and
// its entries in the index and the filter.
const _: () = assert!(Slots::<Watched>::SLOT_BYTES == 24 && Slots::<Watcher>::SLOT_BYTES == 28);

/// The memory of a watcher, and that of a watched path beside its text.
const WATCHER_BYTES: usize = 40;
const WATCHED_BYTES: usize = 64;

/// The watches of one connection.
#[derive(Clone, Copy, Default)]
struct Owned {
    count: u32,
    /// Their memory, if nobody else watched their paths.
    bytes: usize,
    /// They are about to be removed, and no longer count.
    is_written_off: bool,
}

impl Watcher {
    /// No two watchers have the same.
    fn key(&self) -> (Number, u8, u32) {
        (self.watched, self.kind as u8, self.slot)
    }
}

/// A connection waits for changes of the data at a path.
#[derive(Clone, Copy, Debug)]
pub struct DataWatch<'a> {
    pub slot: u32,
    pub path: &'a str,
}

/// The watches of one core's connections. A connection is identified by its slot.
pub struct Watches {
    watched: Slots<Watched>,
    watchers: Slots<Watcher>,
    /// Finds a watcher by the hash of its key. It has those of all paths with several watchers of one kind.
    by_key: WatchIndex,
    index: WatchIndex,
    hasher: FixedState,
    /// The newest watcher of each connection.
    by_conn: BTreeMap<u32, Number>,
    count: usize,
    owned: Vec<Owned>,
    /// The memory of all watches, the sum of all [`Owned::bytes`], and the part of that which is written off.
    bytes: usize,
    owned_bytes: usize,
    written_off_bytes: usize,
    /// The number of the newest listing.
    listing: u16,
    /// The watcher of a connection that is listed next.
    cursor: Number,
    /// The path and the connection of each recursive watch. Without any, the ancestors of a changed node need no
    /// search.
    recursive: BTreeSet<(Number, u32)>,
    /// Length in bytes of the longest path that ever had a recursive watch. Longer ancestors need no search either.
    longest_recursive: usize,
    expected: usize,
    filter: Option<FilterEntries>,
}

impl Watches {
    /// No watches yet. The seed keeps clients from choosing paths whose hashes collide.
    pub fn new(seed: u64) -> Watches {
        Watches {
            watched: Slots::default(),
            watchers: Slots::default(),
            by_key: WatchIndex::new(),
            index: WatchIndex::new(),
            hasher: FixedState::with_seed(seed),
            by_conn: BTreeMap::new(),
            count: 0,
            owned: Vec::new(),
            bytes: 0,
            owned_bytes: 0,
            written_off_bytes: 0,
            listing: 0,
            cursor: NONE,
            recursive: BTreeSet::new(),
            longest_recursive: 0,
            expected: 0,
            filter: None,
        }
    }

    /// Enters all watches into a filter. There must be none yet.
    pub(super) fn publish_to(&mut self, filter: FilterEntries) {
        assert!(self.is_empty(), "the filter would miss the existing watches");
        self.filter = Some(filter);
    }

    /// Enters a watch into the filter that a read on another core may set.
    pub(super) fn expect(&mut self, key: FilterKey) {
        if mutation::is_on(Mutation::PiggybackedWatchesMissChanges) {
            return;
        }
        self.expected += 1;
        if let Some(filter) = &mut self.filter {
            filter.insert_key(key);
        }
    }

    pub(super) fn forget(&mut self, key: FilterKey) {
        if mutation::is_on(Mutation::PiggybackedWatchesMissChanges) {
            return;
        }
        self.expected -= 1;
        if let Some(filter) = &mut self.filter {
            filter.remove_key(key);
        }
    }

    pub fn expects_any(&self) -> bool {
        self.expected > 0
    }

    /// Connection `slot` watches for the next change of this kind at `path`.
    pub fn add(&mut self, kind: WatchKind, path: &str, slot: u32) {
        self.put(kind, WatchMode::Once, path, slot);
    }

    /// Connection `slot` restores a watch for the creation of `path`. See [`Watches::restored_watchers`].
    pub fn add_restored(&mut self, path: &str, slot: u32) {
        let number = self.put(WatchKind::Data, WatchMode::Once, path, slot);
        self.watchers[number].modes |= RESTORED;
    }

    /// Connection `slot` watches for every change of `path` and of its list of children.
    pub fn add_persistent(&mut self, path: &str, slot: u32) {
        if mutation::is_on(Mutation::PersistentWatchesFireOnce) {
            return self.add(WatchKind::Data, path, slot);
        }
        self.put(WatchKind::Data, WatchMode::Persistent, path, slot);
        self.put(WatchKind::Child, WatchMode::Persistent, path, slot);
    }

    /// Connection `slot` watches for every change at `path` and below.
    pub fn add_recursive(&mut self, path: &str, slot: u32) {
        self.longest_recursive = self.longest_recursive.max(path.len());
        self.put(WatchKind::Data, WatchMode::Recursive, path, slot);
    }

    fn put(&mut self, kind: WatchKind, mode: WatchMode, path: &str, slot: u32) -> Number {
        let watched = match self.find(path) {
            Some(watched) => watched,
            None => self.insert_path(path),
        };
        let number = match self.find_watcher(watched, kind, slot) {
            Some(number) => number,
            None => self.link(watched, kind, path, slot),
        };

        let before = self.watchers[number].modes;
        let after = before | mode as u8;
        self.watchers[number].modes = after;
        self.count_change(slot, watched, before & EVERY, after & EVERY);
        number
    }

    /// Inserts a watcher without modes at the head of the lists of its path and of its connection.
    fn link(&mut self, watched: Number, kind: WatchKind, path: &str, slot: u32) -> Number {
        let older_here = self.watched[watched].first[kind as usize];
        let older = self.by_conn.get(&slot).copied().unwrap_or(NONE);
        let watcher = Watcher {
            slot,
            watched,
            newer_here: NONE,
            older_here,
            newer: NONE,
            older,
            kind,
            modes: 0,
            listed: self.listing,
        };
        let number = self.watchers.insert(|_| watcher);

        self.watched[watched].first[kind as usize] = number;
        if let Some(neighbour) = self.watchers.get_mut(older_here) {
            neighbour.newer_here = number;
            if neighbour.older_here == NONE {
                self.index_watcher(older_here);
            }
            self.index_watcher(number);
        } else if let Some(filter) = &mut self.filter {
            filter.insert(kind.scope(), path);
        }

        if older != NONE {
            self.watchers[older].newer = number;
        }
        self.by_conn.insert(slot, number);
        if self.owned.len() <= slot as usize {
            self.owned.resize(slot as usize + 1, Owned::default());
        }
        self.charge(slot, path.len(), 1);
        number
    }

    /// Accounts for one watcher more or less, on a path of this length.
    fn charge(&mut self, slot: u32, path_len: usize, change: isize) {
        let bytes = change * (WATCHER_BYTES + WATCHED_BYTES + path_len) as isize;
        let own = &mut self.owned[slot as usize];
        own.bytes = own.bytes.strict_add_signed(bytes);
        self.owned_bytes = self.owned_bytes.strict_add_signed(bytes);
        self.bytes = self.bytes.strict_add_signed(change * WATCHER_BYTES as isize);
        if own.is_written_off {
            self.written_off_bytes = self.written_off_bytes.strict_add_signed(bytes);
            own.is_written_off = own.bytes > 0;
        }
    }

    fn find(&self, path: &str) -> Option<Number> {
        let is_match = |number: &Number| *self.watched[*number].path == *path;
        self.index.find(self.hasher.hash_one(path), is_match)
    }

    fn insert_path(&mut self, path: &str) -> Number {
        let number = self.watched.insert(|_| Watched { path: path.into(), first: [NONE; 2] });
        self.bytes += WATCHED_BYTES + path.len();
        let Watches { watched, index, hasher, .. } = self;
        index.insert(number, |other| hasher.hash_one(&*watched[*other].path));
        number
    }

    /// The watcher of a connection on a path.
    fn find_watcher(&self, watched: Number, kind: WatchKind, slot: u32) -> Option<Number> {
        let newest = self.watched[watched].first[kind as usize];
        let watcher = self.watchers.get(newest)?;
        if watcher.older_here == NONE {
            return (watcher.slot == slot).then_some(newest);
        }

        let key = (watched, kind as u8, slot);
        let is_match = |number: &Number| self.watchers[*number].key() == key;
        self.by_key.find(self.hasher.hash_one(key), is_match)
    }

    fn index_watcher(&mut self, number: Number) {
        let Watches { watchers, by_key, hasher, .. } = self;
        by_key.insert(number, |other| hasher.hash_one(watchers[*other].key()));
    }

    fn unindex_watcher(&mut self, number: Number, key: (Number, u8, u32)) {
        self.by_key.remove(number, self.hasher.hash_one(key));
    }

    /// Accounts for a change of the modes of one watcher of a path.
    fn count_change(&mut self, slot: u32, watched: Number, before: u8, after: u8) {
        self.count = self.count + after.count_ones() as usize - before.count_ones() as usize;
        let own = &mut self.owned[slot as usize].count;
        *own = *own + after.count_ones() - before.count_ones();

        let is_recursive = |modes: u8| modes & WatchMode::Recursive as u8 != 0;
        match (is_recursive(before), is_recursive(after)) {
            (false, true) => {
                self.recursive.insert((watched, slot));
                if let Some(filter) = &mut self.filter {
                    filter.insert(Scope::Subtree, &self.watched[watched].path);
                }
            }
            (true, false) => {
                self.recursive.remove(&(watched, slot));
                if let Some(filter) = &mut self.filter {
                    filter.remove(Scope::Subtree, &self.watched[watched].path);
                }
            }
            _ => {}
        }
    }

    /// The number of slots for watches. A watch keeps its slot.
    pub fn slots(&self) -> usize {
        self.watchers.end()
    }

    /// The watches for changes of data in these slots.
    pub fn of_data(&self, slots: Range<usize>) -> impl Iterator<Item = DataWatch<'_>> {
        let watchers = slots.filter_map(|slot| self.watchers.get(slot as Number));
        watchers
            .filter(|watcher| watcher.kind == WatchKind::Data)
            .map(|watcher| DataWatch { slot: watcher.slot, path: &self.watched[watcher.watched].path })
    }

    /// Returns the connections that get an `event` for a change at `path`. Removes the watches that fire once.
    pub fn fire(&mut self, event: EventType, path: &str) -> SmallVec<[u32; 2]> {
        let mut notified = SmallVec::new();
        let kinds: &[WatchKind] = match event {
            EventType::NodeCreated | EventType::NodeDataChanged => &[WatchKind::Data],
            EventType::NodeChildrenChanged => &[WatchKind::Child],
            EventType::NodeDeleted => &[WatchKind::Data, WatchKind::Child],
        };

        for (nth, kind) in kinds.iter().enumerate() {
            let watchers = self.trigger(*kind, path);
            // One kind names each connection only once, so only the second kind needs this check.
            if nth == 0 {
                notified = watchers;
            } else {
                add_new(&mut notified, &watchers);
            }

            let skips_ancestors = mutation::is_on(Mutation::RecursiveWatchesStayAtTheTop);
            if *kind == WatchKind::Data && !self.recursive.is_empty() && !skips_ancestors {
                self.add_recursive_watchers(path, &mut notified);
            }
        }
        notified
    }

    /// The connections that have restored a watch for the creation of `path`.
    pub fn restored_watchers(&self, path: &str) -> SmallVec<[u32; 2]> {
        let mut slots = SmallVec::new();
        let mut at = self.find(path).map_or(NONE, |watched| self.watched[watched].first[WatchKind::Data as usize]);
        while at != NONE {
            let Watcher { slot, older_here, modes, .. } = self.watchers[at];
            if modes & RESTORED != 0 {
                slots.push(slot);
            }
            at = older_here;
        }
        slots
    }

    /// Adds the connections with a recursive watch on an ancestor of `path`.
    fn add_recursive_watchers(&self, path: &str, notified: &mut SmallVec<[u32; 2]>) {
        let mut current = path;
        while let Some((parent, name)) = path::split(current)
            && !name.is_empty()
        {
            current = parent;
            if parent.len() > self.longest_recursive {
                continue;
            }
            let Some(watched) = self.find(parent) else { continue };

            let watches = self.recursive.range((watched, 0)..=(watched, u32::MAX));
            let slots: SmallVec<[u32; 2]> = watches.map(|(_, slot)| *slot).collect();
            add_new(notified, &slots);
        }
    }

    /// Returns the watchers of a path in the order of registration, and removes the watches that fire once.
    fn trigger(&mut self, kind: WatchKind, path: &str) -> SmallVec<[u32; 2]> {
        let mut slots = SmallVec::new();
        let mut at = self.find(path).map_or(NONE, |watched| self.watched[watched].first[kind as usize]);
        while at != NONE {
            let Watcher { slot, older_here, .. } = self.watchers[at];
            slots.push(slot);
            self.clear(at, WatchMode::Once as u8);
            at = older_here;
        }
        slots.reverse();
        slots
    }

    /// Takes `modes` from a watcher, and removes it if none is left.
    fn clear(&mut self, number: Number, modes: u8) {
        let Watcher { slot, watched, modes: before, .. } = self.watchers[number];
        let mark = if modes & WatchMode::Once as u8 == 0 { 0 } else { RESTORED };
        let after = before & !(modes | mark);
        self.watchers[number].modes = after;

        self.count_change(slot, watched, before & EVERY, after & EVERY);
        if after == 0 {
            self.unlink(number);
        }
    }

    /// Removes a watcher from both lists, and its path if nobody else watches it.
    fn unlink(&mut self, number: Number) {
        let watcher = self.watchers.remove(number);
        let Watcher { slot, watched, newer_here, older_here, newer, older, kind, .. } = watcher;
        self.charge(slot, self.watched[watched].path.len(), -1);
        if self.cursor == number {
            self.cursor = older;
        }

        match newer_here {
            NONE => self.watched[watched].first[kind as usize] = older_here,
            newer_here => self.watchers[newer_here].older_here = older_here,
        }
        if older_here != NONE {
            self.watchers[older_here].newer_here = newer_here;
        }

        if newer_here != NONE || older_here != NONE {
            self.unindex_watcher(number, watcher.key());
            let newest = self.watched[watched].first[kind as usize];
            let left = self.watchers[newest];
            if left.older_here == NONE {
                self.unindex_watcher(newest, left.key());
            }
        } else if let Some(filter) = &mut self.filter {
            filter.remove(kind.scope(), &self.watched[watched].path);
        }

        if older != NONE {
            self.watchers[older].newer = newer;
        }
        if newer != NONE {
            self.watchers[newer].older = older;
        } else if older != NONE {
            self.by_conn.insert(slot, older);
        } else {
            self.by_conn.remove(&slot);
        }

        if self.watched[watched].first == [NONE; 2] {
            let path = self.watched.remove(watched).path;
            self.bytes -= WATCHED_BYTES + path.len();
            self.index.remove(watched, self.hasher.hash_one(&*path));
        }
    }

    /// Returns true if `slot` watches `path` in this way. As in Apache's `checkWatches`, persistent watches
    /// are looked up among the data watches.
    pub fn has(&self, slot: u32, path: &str, what: WatcherType) -> bool {
        let watched = self.find(path);
        let has = |kind: WatchKind, modes: u8| {
            let own = watched.and_then(|watched| self.find_watcher(watched, kind, slot));
            own.is_some_and(|number| self.watchers[number].modes & modes != 0)
        };

        match what {
            WatcherType::Children => has(WatchKind::Child, WatchMode::Once as u8),
            WatcherType::Data => has(WatchKind::Data, WatchMode::Once as u8),
            WatcherType::Any => has(WatchKind::Data, EVERY) || has(WatchKind::Child, EVERY),
            WatcherType::Persistent => has(WatchKind::Data, WatchMode::Persistent as u8),
            WatcherType::Recursive => has(WatchKind::Data, WatchMode::Recursive as u8),
        }
    }

    /// Removes the watches of `slot` on `path` of this type. False if there were none.
    pub fn remove(&mut self, slot: u32, path: &str, what: WatcherType) -> bool {
        let before = self.count;
        match what {
            WatcherType::Children => self.remove_modes(slot, path, WatchKind::Child, WatchMode::Once as u8),
            WatcherType::Data => self.remove_modes(slot, path, WatchKind::Data, WatchMode::Once as u8),
            WatcherType::Any => {
                self.remove_modes(slot, path, WatchKind::Data, EVERY);
                self.remove_modes(slot, path, WatchKind::Child, EVERY);
            }
            WatcherType::Persistent => {
                self.remove_modes(slot, path, WatchKind::Data, WatchMode::Persistent as u8);
                self.remove_modes(slot, path, WatchKind::Child, WatchMode::Persistent as u8);
            }
            WatcherType::Recursive => self.remove_modes(slot, path, WatchKind::Data, WatchMode::Recursive as u8),
        }
        self.count < before
    }

    fn remove_modes(&mut self, slot: u32, path: &str, kind: WatchKind, modes: u8) {
        if let Some(watched) = self.find(path)
            && let Some(number) = self.find_watcher(watched, kind, slot)
        {
            self.clear(number, modes);
        }
    }

    /// Removes watches of a closed connection, at most `count`. Returns true if it has none left.
    pub fn close(&mut self, slot: u32, count: usize) -> bool {
        for _ in 0..count {
            let Some(newest) = self.by_conn.get(&slot) else { break };
            self.clear(*newest, EVERY);
        }
        !self.by_conn.contains_key(&slot)
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn count_of(&self, slot: u32) -> u32 {
        self.owned.get(slot as usize).map_or(0, |own| own.count)
    }

    /// The memory of the watches that are not written off, in bytes.
    #[inline]
    pub(super) fn memory(&self) -> usize {
        if self.written_off_bytes == 0 {
            return self.bytes;
        }
        (self.bytes as f64 * (1.0 - self.written_off_bytes as f64 / self.owned_bytes as f64)) as usize
    }

    /// At most how much of that a connection causes.
    pub(super) fn memory_of(&self, slot: u32) -> usize {
        self.owned.get(slot as usize).filter(|own| !own.is_written_off).map_or(0, |own| own.bytes)
    }

    /// Stops counting the watches of a connection that is being closed, so that no other is closed for them.
    pub(super) fn write_off(&mut self, slot: u32) {
        if let Some(own) = self.owned.get_mut(slot as usize).filter(|own| own.bytes > 0 && !own.is_written_off) {
            own.is_written_off = true;
            self.written_off_bytes += own.bytes;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// Adds the slots that are not in the list yet.
fn add_new<Slot: Copy + Ord>(notified: &mut SmallVec<[Slot; 2]>, slots: &[Slot]) {
    // A search in a short list is faster than a set. The list grows while it is searched.
    if (notified.len() + slots.len()).saturating_mul(slots.len()) < 1000 {
        for slot in slots {
            if !notified.contains(slot) {
                notified.push(*slot);
            }
        }
        return;
    }

    let mut known: BTreeSet<Slot> = notified.iter().copied().collect();
    for slot in slots {
        if known.insert(*slot) {
            notified.push(*slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn a_watch_fires_once_and_a_deletion_gives_one_event() {
        let mut watches = Watches::new(1);
        watches.add(WatchKind::Data, "/a", 1);
        watches.add(WatchKind::Data, "/a", 1);
        watches.add(WatchKind::Child, "/a", 1);
        watches.add(WatchKind::Child, "/a", 2);
        assert_eq!(watches.len(), 3);
        assert!(watches.fire(EventType::NodeDataChanged, "/b").is_empty());
        assert_eq!(watches.fire(EventType::NodeDeleted, "/a").as_slice(), [1, 2]);
        assert!(watches.is_empty());
        assert!(watches.watchers.is_empty());
    }

    #[test]
    fn only_the_recursive_watchers_of_an_ancestor_are_listed_for_its_descendants() {
        let mut watches = Watches::new(1);
        for slot in 0..100 {
            watches.add(WatchKind::Data, "/a", slot);
        }
        watches.add_recursive("/a", 7);
        watches.add_recursive("/other", 8);
        assert_eq!(watches.recursive.len(), 2);
        assert_eq!(watches.fire(EventType::NodeCreated, "/a/b").as_slice(), [7]);

        assert_eq!(watches.fire(EventType::NodeDataChanged, "/a").len(), 100);
        assert_eq!(watches.fire(EventType::NodeDeleted, "/a/b").as_slice(), [7]);
    }

    #[test]
    fn closing_a_connection_removes_all_its_watches() {
        let mut watches = Watches::new(1);
        watches.add(WatchKind::Data, "/a", 1);
        watches.add(WatchKind::Child, "/a", 1);
        watches.add(WatchKind::Child, "/a", 2);
        assert!(watches.close(1, usize::MAX));
        assert!(watches.close(9, usize::MAX));
        assert_eq!(watches.len(), 1);
        assert_eq!(watches.fire(EventType::NodeChildrenChanged, "/a").as_slice(), [2]);
        assert!(watches.index.is_empty());
        assert!(watches.watched.is_empty());
        assert!(watches.by_conn.is_empty());
    }

    #[test]
    fn persistent_watches_stay_and_recursive_ones_reach_below() {
        let mut watches = Watches::new(1);
        watches.add_persistent("/a", 1);
        watches.add_recursive("/a", 2);
        watches.add_recursive("/", 3);
        watches.add(WatchKind::Data, "/a/b", 2);
        assert_eq!(watches.len(), 5);
        let mut fire = |kind, path| watches.fire(kind, path).into_vec();
        for _ in 0..2 {
            assert_eq!(fire(EventType::NodeDataChanged, "/a"), [1, 2, 3]);
            assert_eq!(fire(EventType::NodeCreated, "/a/b"), [2, 3], "one event for two watches");
            assert_eq!(fire(EventType::NodeChildrenChanged, "/a"), [1]);
            assert_eq!(fire(EventType::NodeDeleted, "/a"), [1, 2, 3]);
            assert_eq!(fire(EventType::NodeDataChanged, "/ab"), [3]);
            assert_eq!(fire(EventType::NodeDataChanged, "/"), [3]);
        }
        for slot in [1, 2, 3].into_iter() {
            assert!(watches.close(slot, usize::MAX));
        }
        assert!(watches.is_empty());
        assert!(watches.recursive.is_empty());
        assert!(watches.watchers.is_empty());
    }

    /// Regression: all ancestors of a changed node were hashed, which takes the square of the length of its path.
    #[test]
    fn a_change_may_be_very_far_below_a_recursive_watch() {
        let mut watches = Watches::new(1);
        watches.add_recursive("/a/a", 1);
        watches.add_recursive("/", 2);
        let deep = "/a".repeat(10_000);
        for _ in 0..1000 {
            assert_eq!(watches.fire(EventType::NodeDataChanged, &deep).as_slice(), [1, 2]);
        }
    }

    /// The table in the protocol reference. ZooKeeper 3.8 confused the types (ZOOKEEPER-4471,
    /// ZOOKEEPER-4472).
    #[test]
    fn each_kind_of_watch_is_removed_by_itself() {
        use WatcherType::*;
        for (removed, left) in [
            (Children, vec![Data, Any, Persistent, Recursive]),
            (Data, vec![Children, Any, Persistent, Recursive]),
            (Persistent, vec![Children, Data, Any, Recursive]),
            (Recursive, vec![Children, Data, Any, Persistent]),
            (Any, vec![]),
        ] {
            let mut watches = Watches::new(1);
            watches.add(WatchKind::Data, "/a", 1);
            watches.add(WatchKind::Child, "/a", 1);
            watches.add_persistent("/a", 1);
            watches.add_recursive("/a", 1);
            watches.add(WatchKind::Data, "/a", 2);
            assert!(!watches.remove(3, "/a", removed), "{removed:?}");
            assert!(watches.remove(1, "/a", removed), "{removed:?}");
            assert!(!watches.remove(1, "/a", removed), "{removed:?} is gone");
            for what in [Children, Data, Any, Persistent, Recursive] {
                assert_eq!(watches.has(1, "/a", what), left.contains(&what), "{what:?} after {removed:?}");
            }
            assert!(watches.has(2, "/a", Data), "the watch of another connection stays");
        }
    }

    /// Regression: each new watch on a path, and each closed connection, went through all other watchers of the path.
    /// With 100,000 clients and one node that all of them watch, the server stood still for seconds after each change.
    #[test]
    fn a_path_may_have_very_many_watchers() {
        const CLIENTS: u32 = 100_000;
        let mut watches = Watches::new(1);
        for _ in 0..2 {
            for slot in 0..CLIENTS {
                watches.add(WatchKind::Data, "/a", slot);
            }
            for slot in 0..CLIENTS {
                watches.add(WatchKind::Child, "/a", slot);
            }
            assert_eq!(watches.fire(EventType::NodeDeleted, "/a").len(), CLIENTS as usize);
        }
        for slot in 0..CLIENTS {
            watches.add_recursive("/a", slot);
        }
        assert_eq!(watches.fire(EventType::NodeCreated, "/a/b").len(), CLIENTS as usize);
        for slot in 0..CLIENTS {
            assert!(watches.close(slot, usize::MAX));
        }
        assert!(watches.is_empty());
        assert!(watches.watchers.is_empty());
    }

    /// Regression: an empty list counted as short, so notifying the recursive watchers of a path took quadratic time.
    #[test]
    fn many_slots_are_added_without_a_linear_search() {
        /// A linear search tests for equality, whereas a set uses the order.
        #[derive(Clone, Copy, Eq, PartialOrd, Ord)]
        struct OrderOnly(u32);
        impl PartialEq for OrderOnly {
            fn eq(&self, _: &OrderOnly) -> bool {
                panic!("a long list is searched linearly")
            }
        }
        let mut notified = SmallVec::new();
        add_new(&mut notified, &Vec::from_iter((0..1000).rev().map(OrderOnly)));
        assert!(notified.iter().map(|slot| slot.0).eq((0..1000).rev()));
    }

    /// Regression: to find out whether a connection watches a path already, the shorter list of the two was searched.
    /// With many clients that watch the same many paths, both are long.
    #[test]
    fn many_clients_may_watch_the_same_many_paths() {
        const MANY: u32 = 1000;
        let paths: Vec<String> = (0..MANY).map(|number| format!("/{number}")).collect();
        let mut watches = Watches::new(1);
        for slot in 0..MANY {
            for path in paths.iter() {
                watches.add(WatchKind::Data, path, slot);
            }
        }
        for path in &paths {
            assert_eq!(watches.fire(EventType::NodeDataChanged, path).len(), MANY as usize);
            for slot in 0..MANY {
                watches.add(WatchKind::Data, path, slot);
            }
        }
        assert_eq!(watches.len(), (MANY * MANY) as usize);
        for slot in 0..MANY {
            assert!(watches.close(slot, usize::MAX));
        }
        assert!(watches.is_empty());
        assert!(watches.watchers.is_empty());
        assert!(watches.by_key.is_empty());
    }

    /// Compares random calls with a plain list.
    #[test]
    fn any_calls_leave_what_a_plain_list_has() {
        const PATHS: [&str; 3] = ["/a", "/b", "/c"];
        let mut random = SmallRng::seed_from_u64(1);
        let mut watches = Watches::new(1);
        let mut list = Vec::<(u32, &str, WatchKind)>::new();
        for _ in 0..20_000 {
            let slot = random.random_range(0..5);
            let path = PATHS[random.random_range(0..3)];
            let kind = if random.random() { WatchKind::Data } else { WatchKind::Child };
            match random.random_range(0..8) {
                0 => {
                    let event = match kind {
                        WatchKind::Data => EventType::NodeDataChanged,
                        WatchKind::Child => EventType::NodeChildrenChanged,
                    };
                    let fired = list.extract_if(.., |watch| (watch.1, watch.2) == (path, kind));
                    let expected: Vec<u32> = fired.map(|(slot, ..)| slot).collect();
                    assert_eq!(watches.fire(event, path).as_slice(), expected);
                }
                1 => {
                    assert!(watches.close(slot, usize::MAX));
                    list.retain(|watch| watch.0 != slot);
                }
                2 => {
                    let had = list.iter().any(|watch| (watch.0, watch.1) == (slot, path));
                    assert_eq!(watches.remove(slot, path, WatcherType::Any), had);
                    list.retain(|watch| (watch.0, watch.1) != (slot, path));
                }
                _ => {
                    watches.add(kind, path, slot);
                    if !list.contains(&(slot, path, kind)) {
                        list.push((slot, path, kind));
                    }
                }
            }
            assert_eq!((watches.len(), watches.watchers.len()), (list.len(), list.len()));
        }
    }
}
