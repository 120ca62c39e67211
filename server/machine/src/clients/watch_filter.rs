//! A counting Bloom filter of the paths that each core watches, so that a change is copied, and a core woken, only if
//! an event may have to be sent.
//!
//! The bits are shared and bit-sliced: a bucket has one bit for each core, side by side, so one lookup answers for 64
//! cores. Each core keeps its counters to itself, and clears a bit when its counter returns to zero. Counters never
//! saturate, so the false positive rate depends only on the watches that exist now. A false positive costs a needless
//! wake-up.
//!
//! **Invariant**: there are no false negatives. `core-0` looks changes up under the tree's write lock. A core adds an
//! entry under the read lock, or before it hands the read with that watch to `core-0`. Either orders the two. An entry
//! may be removed at any time.
//!
//! **Not here**: which watches really fire ([`super::watch`]), and who is woken ([`crate::event_loop`]).

use crate::mutation::{self, Mutation};
use corral_proto::EventType;
use foldhash::quality::FixedState;
use smallvec::{SmallVec, smallvec};
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The buckets of a production server. With 10,000 watched paths on a core, the calculated false positive rate is 1 %.
pub const BUCKETS: usize = 1 << 17;
/// The buckets of one entry, and the bits of its hash that choose each.
const PROBES: usize = 3;
const PROBE_BITS: usize = 21;
/// A recursive watch on a longer path is entered for its deepest ancestor within this length. That bounds the ancestors
/// that are hashed for a change.
const SUBTREE_PATH_MAX: usize = 256;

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

/// The hash of an entry. It needs no secret seed, because a client that provokes collisions only causes false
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

/// The shared bits of all cores.
pub struct WatchFilter {
    words: Box<[AtomicU64]>,
    buckets: usize,
    /// The bits of a bucket: the number of cores, rounded up to a power of two.
    stride: usize,
    /// The number of [`Scope::Subtree`] entries. Without any, the ancestors of a changed node need no lookup.
    subtrees: AtomicUsize,
    /// The same for each length of their paths.
    subtrees_by_len: [AtomicUsize; SUBTREE_PATH_MAX + 1],
}

/// One bit for each core.
pub struct CoreSet(SmallVec<[u64; 1]>);

impl CoreSet {
    /// An empty set for this number of cores.
    pub fn new(cores: usize) -> CoreSet {
        CoreSet(smallvec![0; cores.div_ceil(64)])
    }

    /// Adds a core.
    pub fn insert(&mut self, core: usize) {
        self.0[core / 64] |= 1 << (core % 64);
    }

    /// Returns true if the set has this core.
    pub fn contains(&self, core: usize) -> bool {
        self.0[core / 64] & (1 << (core % 64)) != 0
    }
}

impl WatchFilter {
    /// An empty filter. `buckets` must be a power of two.
    pub fn new(cores: usize, buckets: usize) -> WatchFilter {
        assert!(buckets.is_power_of_two() && buckets <= 1 << PROBE_BITS, "a part of the hash chooses the bucket");
        let stride = cores.next_power_of_two();
        let words = (0..(buckets * stride).div_ceil(64)).map(|_| AtomicU64::new(0)).collect();
        let subtrees_by_len = std::array::from_fn(|_| AtomicUsize::new(0));
        WatchFilter { words, buckets, stride, subtrees: AtomicUsize::new(0), subtrees_by_len }
    }

    /// Adds the cores that may have a watch which this change fires. Returns false if there is none.
    pub fn find_watchers(&self, kind: EventType, path: &str, cores: &mut CoreSet) -> bool {
        let path = path.as_bytes();
        let key = FilterKey::of_path(path);
        let mut is_found = false;
        if matches!(kind, EventType::NodeChildrenChanged | EventType::NodeDeleted) {
            is_found |= self.look_up(key.within(Scope::Children), cores);
        }
        if kind == EventType::NodeChildrenChanged {
            return is_found;
        }

        is_found |= self.look_up(key.within(Scope::Data), cores);
        if self.subtrees.load(Relaxed) > 0 && !mutation::is_on(Mutation::FiltersIgnoreRecursiveWatches) {
            for ancestor in short_ancestors(path).filter(|path| self.subtrees_by_len[path.len()].load(Relaxed) > 0) {
                is_found |= self.look_up(FilterKey::new(Scope::Subtree, ancestor), cores);
            }
        }
        is_found
    }

    /// Adds the cores that may have this entry. Returns false if there is none.
    #[inline]
    fn look_up(&self, key: FilterKey, cores: &mut CoreSet) -> bool {
        let buckets = self.buckets_of(key);
        let bits_of_bucket = u64::MAX >> (64 - self.stride.min(64));
        let mut is_found = false;
        for (group, known) in cores.0.iter_mut().enumerate() {
            let bits = |bucket: usize| {
                let (word, shift) = self.locate(bucket, 64 * group);
                word.load(Relaxed) >> shift
            };
            let found = buckets.into_iter().fold(bits_of_bucket, |all, bucket| all & bits(bucket));
            *known |= found;
            is_found |= found != 0;
        }
        is_found
    }

    fn buckets_of(&self, FilterKey(hash): FilterKey) -> [usize; PROBES] {
        std::array::from_fn(|probe| (hash >> (probe * PROBE_BITS)) as usize & (self.buckets - 1))
    }

    /// The word with a core's bit of a bucket, and the position of the bit in it.
    fn locate(&self, bucket: usize, core: usize) -> (&AtomicU64, usize) {
        let bit = bucket * self.stride + core;
        (&self.words[bit / 64], bit % 64)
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
    core: usize,
    /// The number of entries in each bucket. It is allocated for the first entry.
    counters: Vec<u8>,
    /// For each bucket whose counter is at its maximum, the entries beyond that.
    overflow: BTreeMap<usize, usize>,
}

impl FilterEntries {
    /// The entries of a core that has none yet.
    pub fn new(filter: Arc<WatchFilter>, core: usize) -> FilterEntries {
        FilterEntries { filter, core, counters: Vec::new(), overflow: BTreeMap::new() }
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
        if self.counters.is_empty() {
            self.counters = vec![0; self.filter.buckets];
        }

        for bucket in self.filter.buckets_of(key) {
            match self.counters[bucket].checked_add(1) {
                Some(count) => self.counters[bucket] = count,
                None => *self.overflow.entry(bucket).or_default() += 1,
            }
            if self.counters[bucket] == 1 {
                let (word, shift) = self.filter.locate(bucket, self.core);
                word.fetch_or(1 << shift, Relaxed);
            }
        }
    }

    /// Removes an entry that was added.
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
        for bucket in self.filter.buckets_of(key) {
            match self.overflow.get_mut(&bucket) {
                Some(1) => {
                    self.overflow.remove(&bucket);
                }
                Some(excess) => *excess -= 1,
                None => self.counters[bucket] -= 1,
            }
            if self.counters[bucket] == 0 {
                let (word, shift) = self.filter.locate(bucket, self.core);
                word.fetch_and(!(1 << shift), Relaxed);
            }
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
    use rand::{Rng, SeedableRng};

    fn is_found(filter: &WatchFilter, kind: EventType, path: &str, core: usize) -> bool {
        let mut cores = CoreSet::new(filter.stride);
        let has_any = filter.find_watchers(kind, path, &mut cores);
        assert_eq!(has_any, (0..filter.stride).any(|core| cores.contains(core)));
        cores.contains(core)
    }

    fn watches_of(filter: &Arc<WatchFilter>, core: usize) -> Watches {
        let mut watches = Watches::new(1);
        watches.publish_to(FilterEntries::new(filter.clone(), core));
        watches
    }

    fn is_clear(filter: &WatchFilter) -> bool {
        filter.words.iter().all(|word| word.load(Relaxed) == 0) && filter.subtrees.load(Relaxed) == 0
    }

    #[test]
    fn every_core_with_an_event_matches_and_removed_watches_leave_no_bits() {
        use EventType::*;
        let long = [SUBTREE_PATH_MAX, SUBTREE_PATH_MAX + 1].map(|len| format!("/a/{}", "n".repeat(len - 3)));
        let below = long.each_ref().map(|path| format!("{path}/x"));
        let paths = ["/", "/a", "/a/b", "/ab", "/a/b/c", &long[0], &long[1], &below[0], &below[1]];
        let mut random = SmallRng::seed_from_u64(1);
        for (cores, buckets) in [(3, 1), (3, 1024), (64, 1024), (130, 64)] {
            let filter = Arc::new(WatchFilter::new(cores, buckets));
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
                        let matches = is_found(&filter, kind, path, *core);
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

    #[test]
    fn unrelated_changes_rarely_match() {
        let filter = Arc::new(WatchFilter::new(4, BUCKETS));
        let mut watches = watches_of(&filter, 2);
        for number in 0..10_000 {
            watches.add(WatchKind::Data, &format!("/watched/{number}"), 1);
        }
        watches.add_recursive("/watched", 1);
        let matches = |core: usize| {
            let paths = (0..10_000).map(|number| format!("/another/{number}"));
            paths.filter(|path| is_found(&filter, EventType::NodeDataChanged, path, core)).count()
        };
        assert!(matches(2) < 400, "{}", matches(2));
        assert!(matches(1) == 0, "{}", matches(2));
        assert!(matches(3) == 0, "{}", matches(2));
    }

    #[test]
    fn a_counter_that_has_overflowed_returns_to_zero() {
        let filter = Arc::new(WatchFilter::new(2, 1));
        let mut entries = FilterEntries::new(filter.clone(), 1);
        for _ in 0..1000 {
            entries.insert(Scope::Data, "/a");
        }
        for _ in 0..1000 {
            assert!(is_found(&filter, EventType::NodeCreated, "/a", 1));
            entries.remove(Scope::Data, "/a");
        }
        assert!(is_clear(&filter));
        assert!(entries.overflow.is_empty());
    }
}
