//! A filter of the paths that each core watches, so that a change is copied, and a core woken, only if an event may
//! have to be sent.
//!
//! It is a hash table of fingerprints, which all cores share. An entry has four bytes: a part of the path's hash, and
//! the core. So one lookup answers for all cores, and the table grows with the watches. With a million entries, fewer
//! than one lookup in 10,000 is a false positive, which costs a needless wake-up. The table is split into shards that
//! are locked, and that grow, one at a time. A small summary of each shard answers most lookups without a lock or a
//! cache miss, unless there are very many watches.
//!
//! **Invariant**: there are no false negatives. `core-0` looks changes up under the tree's write lock. A core adds an
//! entry under the read lock, or before it hands the read with that watch to `core-0`. Either orders the two. An entry
//! may be removed at any time.
//!
//! **Not here**: which watches really fire ([`super::watch`]), and who is woken ([`crate::event_loop`]).

use super::changes::CoreSet;
use super::watch_index::{PARTS, part};
use corral_engine::mutation::{self, Mutation};
use corral_proto::EventType;
use crossbeam::utils::CachePadded;
use foldhash::quality::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The low bits of an entry, which name its core. The others are the fingerprint.
const CORE_BITS: u32 = CoreSet::DISTINCT as u32 - 1;
/// A recursive watch on a longer path is entered for its deepest ancestor within this length. That bounds the ancestors
/// that are hashed for a change.
const SUBTREE_PATH_MAX: usize = 256;
/// A summary is not rebuilt after fewer removals than this.
const REMOVALS_MIN: usize = 4;

/// The changes that an entry stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The creation, data and deletion of a node.
    Data,
    /// The list of children and the deletion of a node.
    Children,
    /// The creation, data and deletion of all descendants of a node.
    Subtree,
}

/// The hash of a path and a scope. It needs no secret seed, because a client that provokes collisions only causes false
/// positives.
#[derive(Clone, Copy, Debug)]
pub(super) struct FilterKey(u64);

impl FilterKey {
    pub(super) fn new(scope: Scope, path: &[u8]) -> FilterKey {
        FilterKey::of_path(path).within(scope)
    }

    fn of_path(path: &[u8]) -> FilterKey {
        FilterKey(FixedState::with_seed(0).hash_one(path))
    }

    fn within(self, scope: Scope) -> FilterKey {
        FilterKey(self.0 ^ (scope as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

/// The changes of the tree that a core needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Interest {
    /// It has no watches.
    #[default]
    None,
    /// Those that pass the filter.
    Watched,
    /// All of them, because a long read is in progress.
    All,
}

/// The entries of all cores.
pub struct WatchFilter {
    shards: Box<[CachePadded<Mutex<Shard>>]>,
    /// One for each shard.
    summaries: Box<[Summary]>,
    /// Keeps clients from choosing paths that crowd one part of the table.
    hasher: FixedState,
    /// The bits of a hash that count.
    hash_mask: u64,
    /// The number of [`Scope::Subtree`] entries. Without any, the ancestors of a changed node need no lookup.
    subtrees: AtomicUsize,
    /// The same for each length of their paths.
    subtrees_by_len: [AtomicUsize; SUBTREE_PATH_MAX + 1],
}

#[derive(Default)]
struct Shard {
    entries: HashTable<u32>,
    /// For each entry that was added several times, how often it was repeated.
    repeats: BTreeMap<u32, usize>,
    /// The number of removals since its summary was rebuilt.
    removals: usize,
}

/// A Bloom filter of one cache line with a bit for each entry of a shard. It changes only under the shard's lock.
#[derive(Default)]
#[repr(align(64))]
struct Summary([AtomicU64; Summary::WORDS]);

impl Summary {
    const WORDS: usize = 8;

    /// The index of an entry's word, and its bit in that word.
    fn locate(entry: u32) -> (usize, u64) {
        let fingerprint = entry as usize / CoreSet::DISTINCT;
        (fingerprint / 64 % Summary::WORDS, 1 << (fingerprint % 64))
    }

    fn may_have(&self, entry: u32) -> bool {
        let (word, bit) = Summary::locate(entry);
        self.0[word].load(Relaxed) & bit != 0
    }

    fn add(&self, entry: u32) {
        // A needless write would take the line out of the cache of `core-0`.
        if !self.may_have(entry) {
            let (word, bit) = Summary::locate(entry);
            self.0[word].fetch_or(bit, Relaxed);
        }
    }

    /// Clears the bits of removed entries. A concurrent lookup always finds the others.
    fn rebuild(&self, entries: &HashTable<u32>) {
        let mut words = [0; Summary::WORDS];
        for entry in entries {
            let (word, bit) = Summary::locate(*entry);
            words[word] |= bit;
        }

        for (shared, word) in self.0.iter().zip(words) {
            shared.store(word, Relaxed);
        }
    }
}

/// The place of an entry in its table, which is the same for all cores.
fn table_hash(entry: &u32) -> u64 {
    u64::from(entry / CoreSet::DISTINCT as u32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Shard {
    fn insert(&mut self, entry: u32) {
        match self.entries.entry(table_hash(&entry), |other| *other == entry, table_hash) {
            Entry::Occupied(_) => *self.repeats.entry(entry).or_default() += 1,
            Entry::Vacant(vacant) => {
                vacant.insert(entry);
            }
        }
    }

    fn remove(&mut self, entry: u32) {
        match self.repeats.get_mut(&entry) {
            Some(1) => {
                self.repeats.remove(&entry);
            }
            Some(count) => *count -= 1,
            None => {
                self.entries.find_entry(table_hash(&entry), |other| *other == entry).expect("it was added").remove();
            }
        }
    }

    fn cores_with(&self, fingerprint: u32) -> CoreSet {
        let entries =
            self.entries.iter_hash(table_hash(&fingerprint)).filter(|entry| *entry & !CORE_BITS == fingerprint);
        entries.fold(CoreSet::NONE, |cores, entry| cores | CoreSet::of((entry & CORE_BITS) as usize))
    }
}

impl WatchFilter {
    pub fn new(seed: u64) -> WatchFilter {
        WatchFilter {
            shards: (0..PARTS).map(|_| CachePadded::default()).collect(),
            summaries: (0..PARTS).map(|_| Summary::default()).collect(),
            hasher: FixedState::with_seed(seed),
            hash_mask: u64::MAX,
            subtrees: AtomicUsize::new(0),
            subtrees_by_len: std::array::from_fn(|_| AtomicUsize::new(0)),
        }
    }

    /// An empty filter with fingerprints of so few bits that a simulation's paths collide.
    pub fn coarse(bits: u32) -> WatchFilter {
        WatchFilter { hash_mask: ((1 << bits) - 1) * CoreSet::DISTINCT as u64, ..WatchFilter::new(0) }
    }

    /// The cores that may have a watch which this change fires.
    pub fn find_watchers(&self, kind: EventType, path: &str) -> CoreSet {
        let path = path.as_bytes();
        let key = FilterKey::of_path(path);
        let mut cores = CoreSet::NONE;
        if matches!(kind, EventType::NodeChildrenChanged | EventType::NodeDeleted) {
            cores = self.look_up(key.within(Scope::Children));
        }
        if kind == EventType::NodeChildrenChanged {
            return cores;
        }

        cores = cores | self.look_up(key.within(Scope::Data));
        if self.subtrees.load(Relaxed) > 0 && !mutation::is_on(Mutation::FiltersIgnoreRecursiveWatches) {
            for ancestor in short_ancestors(path).filter(|path| self.subtrees_by_len[path.len()].load(Relaxed) > 0) {
                cores = cores | self.look_up(FilterKey::new(Scope::Subtree, ancestor));
            }
        }
        cores
    }

    #[inline]
    fn look_up(&self, key: FilterKey) -> CoreSet {
        let (index, fingerprint) = self.locate(key);
        if !self.summaries[index].may_have(fingerprint) {
            return CoreSet::NONE;
        }
        self.shards[index].lock().cores_with(fingerprint)
    }

    /// The index of a key's shard, and its entry without a core.
    fn locate(&self, FilterKey(key): FilterKey) -> (usize, u32) {
        let hash = self.hasher.hash_one(key) & self.hash_mask;
        (part(hash), hash as u32 & !CORE_BITS)
    }
}

/// The path under which a watch is entered.
fn entered_path(scope: Scope, path: &str) -> &[u8] {
    let path = path.as_bytes();
    if scope != Scope::Subtree || path.len() <= SUBTREE_PATH_MAX {
        return path;
    }
    short_ancestors(path).last().unwrap_or_default()
}

/// The ancestors of a node whose paths have at most [`SUBTREE_PATH_MAX`] bytes, beginning with the root.
fn short_ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = memchr::memchr_iter(b'/', &path[..path.len().min(SUBTREE_PATH_MAX + 1)]);
    ends.map(move |end| &path[..end.max(1)])
}

/// One core's entries in the filter.
pub struct FilterEntries {
    filter: Arc<WatchFilter>,
    /// The core, as a part of an entry.
    core: u32,
}

impl FilterEntries {
    pub fn new(filter: Arc<WatchFilter>, core: usize) -> FilterEntries {
        FilterEntries { filter, core: core as u32 & CORE_BITS }
    }

    /// Adds an entry. The caller holds the tree's lock.
    pub(super) fn insert(&mut self, scope: Scope, path: &str) {
        let path = entered_path(scope, path);
        if scope == Scope::Subtree {
            self.filter.subtrees.fetch_add(1, Relaxed);
            self.filter.subtrees_by_len[path.len()].fetch_add(1, Relaxed);
        }
        self.insert_key(FilterKey::new(scope, path));
    }

    /// Adds an entry that is not for a subtree.
    pub(super) fn insert_key(&mut self, key: FilterKey) {
        let (index, fingerprint) = self.filter.locate(key);
        let mut shard = self.filter.shards[index].lock();
        shard.insert(fingerprint | self.core);
        self.filter.summaries[index].add(fingerprint);
    }

    pub(super) fn remove(&mut self, scope: Scope, path: &str) {
        let path = entered_path(scope, path);
        if scope == Scope::Subtree {
            self.filter.subtrees.fetch_sub(1, Relaxed);
            self.filter.subtrees_by_len[path.len()].fetch_sub(1, Relaxed);
        }
        self.remove_key(FilterKey::new(scope, path));
    }

    /// Undoes [`FilterEntries::insert_key`].
    pub(super) fn remove_key(&mut self, key: FilterKey) {
        let (index, fingerprint) = self.filter.locate(key);
        let mut shard = self.filter.shards[index].lock();
        shard.remove(fingerprint | self.core);

        // A rebuild reads the whole table, so its cost is spread over a number of removals in proportion.
        shard.removals += 1;
        if shard.removals > shard.entries.len().max(REMOVALS_MIN) {
            shard.removals = 0;
            let capacity = 2 * shard.entries.len().max(REMOVALS_MIN);
            shard.entries.shrink_to(capacity, table_hash);
            self.filter.summaries[index].rebuild(&shard.entries);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::watch::{WatchKind, Watches};
    use corral_proto::request::WatcherType;
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    fn watches_of(filter: &Arc<WatchFilter>, core: usize) -> Watches {
        let mut watches = Watches::new(1);
        watches.publish_to(FilterEntries::new(filter.clone(), core));
        watches
    }

    fn is_clear(filter: &WatchFilter) -> bool {
        let is_empty = |shard: &Shard| shard.entries.is_empty() && shard.repeats.is_empty();
        filter.shards.iter().all(|shard| is_empty(&shard.lock())) && filter.subtrees.load(Relaxed) == 0
    }

    #[test]
    fn every_core_with_an_event_matches_and_removed_watches_leave_no_entries() {
        use EventType::*;
        let long = [SUBTREE_PATH_MAX, SUBTREE_PATH_MAX + 1].map(|len| format!("/a/{}", "n".repeat(len - 3)));
        let below = long.each_ref().map(|path| format!("{path}/x"));
        let paths = ["/", "/a", "/a/b", "/ab", "/a/b/c", &long[0], &long[1], &below[0], &below[1]];
        let mut random = SmallRng::seed_from_u64(1);
        for (cores, bits) in [(3, 0), (3, 20), (64, 20), (129, 20), (130, 2)] {
            let filter = Arc::new(WatchFilter::coarse(bits));
            let mut all = [0, cores / 2, cores - 1].map(|core| (core, watches_of(&filter, core)));
            for _ in 0..10_000 {
                let (core, watches) = &mut all[random.random_range(0..3)];
                let path = *paths.choose(&mut random).unwrap();
                let slot = random.random_range(0..2);
                match random.random_range(0..16) {
                    0 => watches.add(WatchKind::Data, path, slot),
                    1 => watches.add(WatchKind::Child, path, slot),
                    2 => watches.add_persistent(path, slot),
                    3 => watches.add_recursive(path, slot),
                    4 => _ = watches.remove(slot, path, WatcherType::Recursive),
                    5 => _ = watches.close(slot, usize::MAX),
                    _ => {
                        let kinds = [NodeCreated, NodeDeleted, NodeDataChanged, NodeChildrenChanged];
                        let kind = *kinds.choose(&mut random).unwrap();
                        let matches = filter.find_watchers(kind, path).contains(*core);
                        assert!(watches.fire(kind, path).is_empty() || matches, "{kind:?} {path}");
                    }
                }
            }
            for (_, watches) in &mut all {
                for slot in 0..2 {
                    assert!(watches.close(slot, usize::MAX));
                }
            }
            assert!(is_clear(&filter));
        }
    }

    /// Regression: the filter had a fixed size, and 60,000 paths on a core let 40 % of all changes through.
    #[test]
    fn unrelated_changes_rarely_match_however_many_paths_are_watched() {
        let filter = Arc::new(WatchFilter::new(1));
        for core in 0..4 {
            let mut entries = FilterEntries::new(filter.clone(), core);
            for number in 0..60_000 {
                entries.insert(Scope::Data, &format!("/watched/{core}/{number}"));
            }
        }

        let watchers = |path: &str| filter.find_watchers(EventType::NodeDataChanged, path);
        assert_eq!(watchers("/watched/2/7"), CoreSet::of(2));
        let matches = (0..10_000).filter(|number| watchers(&format!("/another/{number}")) != CoreSet::NONE).count();
        assert!(matches < 3, "{matches}");
    }

    #[test]
    fn the_summaries_forget_removed_entries_and_keep_the_others() {
        let filter = Arc::new(WatchFilter::new(1));
        let mut entries = FilterEntries::new(filter.clone(), 1);
        let lasting: Vec<String> = (0..1000).map(|number| format!("/lasting/{number}")).collect();
        for path in &lasting {
            entries.insert(Scope::Data, path);
        }
        for change in [FilterEntries::insert, FilterEntries::remove] {
            for number in 0..100_000 {
                change(&mut entries, Scope::Data, &format!("/passing/{number}"));
            }
        }

        let words = filter.summaries.iter().flat_map(|summary| &summary.0);
        let bits: u32 = words.map(|word| word.load(Relaxed).count_ones()).sum();
        assert!(bits < 3000, "{bits}");
        for path in &lasting {
            assert_eq!(filter.find_watchers(EventType::NodeCreated, path), CoreSet::of(1));
        }
    }

    #[test]
    fn an_entry_stays_until_it_is_removed_as_often_as_it_was_added() {
        let filter = Arc::new(WatchFilter::new(1));
        let mut entries = FilterEntries::new(filter.clone(), 1);
        for _ in 0..1000 {
            entries.insert(Scope::Data, "/a");
        }
        for _ in 0..1000 {
            assert_eq!(filter.find_watchers(EventType::NodeCreated, "/a"), CoreSet::of(1));
            entries.remove(Scope::Data, "/a");
        }
        assert!(is_clear(&filter));
    }
}
