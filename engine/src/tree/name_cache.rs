//! Keeps the encoded names of a node's children in one buffer, so that a getChildren is a copy instead of two cache
//! misses per child.
//!
//! A reader fills the buffer when it has walked the children. Creations and deletions then update it in place, until
//! they have cost as much as a walk without a read in between. A periodic sweep evicts buffers that are neither read
//! nor updated. So a directory that nobody lists costs neither memory nor time.
//!
//! **Invariants**: a buffer has exactly what a walk would produce, oldest child first. It is at most twice as large as
//! its names, which take at most [`BYTES_MAX`]. No buffer is added or grows beyond the bound of all of them.
//!
//! **Not here**: the walk ([`super::nodes`]), and lists that take several steps ([`super::child_list`]).

use super::node::RareId;
use crate::chunk::CacheLines;
use corral_proto::jute::{Decoder, buffer_len, put_buffer};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicUsize, Ordering::Relaxed};

/// Fewer children are walked each time.
const CHILDREN_MIN: usize = 8;
/// Bounds the time of a walk that fills a buffer in one step.
const CHILDREN_MAX: usize = 32 << 10;
/// Bounds the time of a list, which copies the buffer, and of a deletion, which may search it. Clients accept no larger
/// reply by default.
const BYTES_MAX: usize = 1 << 20;
/// Costs are counted in bytes that a deletion searches. This is the fixed cost of an update.
const UPDATE_COST: usize = 512;
/// A walk costs this much for each byte of the names.
const WALK_COST: usize = 32;
/// In a buffer above this size, a deletion first checks whether it is among the [`NEWEST`] children, which the search
/// would find last.
const SEARCHED_BYTES_MAX: usize = 32 << 10;
const NEWEST: usize = 64;
/// The bound of all buffers, unless memory is short. While the cache is full, further directories are walked for each
/// list.
const TOTAL_BYTES_MAX: usize = 256 << 20;
/// A buffer is evicted when the sweep has passed it this often without a read.
const UNREAD_SWEEPS_MAX: u8 = 8;
/// One step of the sweep looks at this many pages, and ends early after [`SWEPT_BUFFERS`].
const SWEPT_PAGES: usize = 256;
/// Freeing this many buffers takes about 0.1 ms.
const SWEPT_BUFFERS: usize = 1024;
/// The entries that are allocated together.
const PAGE: usize = 64;
/// The hardware prefetcher takes over after this many bytes.
const PREFETCHED_BYTES: usize = 512;

#[derive(Debug)]
struct Names {
    /// The names lie in `start..end`, so that a new one fits at the end, and the oldest one goes without a copy.
    buffer: Box<[u8]>,
    start: u32,
    end: u32,
    /// The cost of the updates since the last read.
    unread_cost: AtomicU32,
    unread_sweeps: AtomicU8,
}

impl Names {
    fn new(encoded: &[u8]) -> Names {
        let end = encoded.len() as u32;
        Names { buffer: encoded.into(), start: 0, end, unread_cost: AtomicU32::new(0), unread_sweeps: AtomicU8::new(0) }
    }

    fn encoded(&self) -> &[u8] {
        &self.buffer[self.start as usize..self.end as usize]
    }

    /// Returns the cost beyond the fixed one. That of growing is left out, because it is spread over many names.
    fn insert(&mut self, name: &[u8]) -> usize {
        let len = buffer_len(Some(name));
        if self.end as usize + len > self.buffer.len() {
            let used = self.encoded().len();
            let mut grown = vec![0; used + len + used / 8].into_boxed_slice();
            grown[..used].copy_from_slice(self.encoded());
            self.start = 0;
            self.end = used as u32;
            self.buffer = grown;
        }

        put_buffer(&mut &mut self.buffer[self.end as usize..], Some(name));
        self.end += len as u32;
        len
    }

    /// Returns the cost beyond the fixed one. `newer` are the lengths of the names of the newer siblings.
    fn remove(&mut self, name: &[u8], mut newer: impl Iterator<Item = usize>) -> usize {
        let len = buffer_len(Some(name));
        if self.encoded().len() > SEARCHED_BYTES_MAX {
            let behind: usize = newer.by_ref().take(NEWEST).map(|len| size_of::<i32>() + len).sum();
            if newer.next().is_none() {
                let end = self.end as usize;
                assert_eq!(&self.buffer[end - behind - name.len()..end - behind], name, "names are in their order");
                self.buffer.copy_within(end - behind..end, end - behind - len);
                self.end -= len as u32;
                return behind;
            }
        }

        let mut rest = Decoder::new(self.encoded());
        // Siblings usually differ near their ends, and comparing a word there saves most calls of memcmp.
        let is_match = |other: &[u8]| other.last_chunk::<8>() == name.last_chunk() && other == name;
        while !rest.buffer().expect("the buffer has every child").is_some_and(is_match) {}

        let start = self.start as usize;
        let found = self.end as usize - rest.rest().len() - len;
        self.buffer.copy_within(start..found, start + len);
        self.start += len as u32;
        found - start
    }
}

type Page = Box<[OnceLock<Names>; PAGE]>;

/// The buffers of all parents. Readers share the tree, so they can only fill an entry. Every other change needs its
/// write lock.
#[derive(Debug, Default)]
pub(super) struct NameCache {
    pages: Vec<OnceLock<Page>>,
    /// The size of all buffers.
    bytes: AtomicUsize,
    /// By how much their bound is below [`TOTAL_BYTES_MAX`].
    withheld: AtomicUsize,
    /// The page at which the sweep continues.
    next_page: usize,
}

impl NameCache {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(super) fn limit(&self, bytes: usize) {
        self.withheld.store(TOTAL_BYTES_MAX.saturating_sub(bytes), Relaxed);
    }

    fn bytes_max(&self) -> usize {
        TOTAL_BYTES_MAX - self.withheld.load(Relaxed)
    }

    /// Makes it possible to fill the entry of a new parent.
    pub(super) fn reserve(&mut self, RareId(parent): RareId) {
        let needed = parent as usize / PAGE + 1;
        if self.pages.len() < needed {
            self.pages.resize_with(needed, OnceLock::new);
        }
    }

    fn entry(&self, RareId(parent): RareId) -> Option<&OnceLock<Names>> {
        let page = self.pages.get(parent as usize / PAGE)?.get()?;
        Some(&page[parent as usize % PAGE])
    }

    /// The encoded names of the children, if they are cached. This counts as a read.
    pub(super) fn get(&self, parent: RareId) -> Option<&[u8]> {
        let names = self.entry(parent)?.get()?;
        // A store in every read would take the cache line away from the other readers.
        if names.unread_cost.load(Relaxed) > 0 {
            names.unread_cost.store(0, Relaxed);
        }
        if names.unread_sweeps.load(Relaxed) > 0 {
            names.unread_sweeps.store(0, Relaxed);
        }
        Some(names.encoded())
    }

    /// Prefetches the names. Returns false if they are not cached here.
    pub(super) fn prefetch(&self, parent: RareId, lines: &mut CacheLines) -> bool {
        let Some(names) = self.entry(parent).and_then(OnceLock::get) else { return false };
        lines.add_bytes(names.encoded().get(..PREFETCHED_BYTES).unwrap_or(names.encoded()));
        true
    }

    /// Returns true if `count` names that take `bytes` are worth keeping, and there is space for them.
    pub(super) fn admits(&self, count: usize, bytes: usize) -> bool {
        (CHILDREN_MIN..=CHILDREN_MAX).contains(&count) && bytes <= BYTES_MAX && self.bytes() + bytes <= self.bytes_max()
    }

    /// Keeps the result of a walk over `count` children, if it is admitted.
    pub(super) fn fill(&self, RareId(parent): RareId, count: usize, encoded: &[u8]) {
        if !self.admits(count, encoded.len()) {
            return;
        }

        let reserve = |bytes: usize| (bytes + encoded.len() <= self.bytes_max()).then_some(bytes + encoded.len());
        if self.bytes.fetch_update(Relaxed, Relaxed, reserve).is_err() {
            return;
        }

        let page = self.pages[parent as usize / PAGE].get_or_init(|| Box::new([const { OnceLock::new() }; PAGE]));
        if page[parent as usize % PAGE].set(Names::new(encoded)).is_err() {
            // Another reader was faster.
            self.bytes.fetch_sub(encoded.len(), Relaxed);
        }
    }

    /// One step of a CLOCK sweep, which evicts the buffers that nobody reads.
    pub(super) fn sweep(&mut self) {
        let mut buffers = 0;
        for _ in 0..SWEPT_PAGES.min(self.pages.len()) {
            buffers += self.sweep_page(self.next_page);
            self.next_page = (self.next_page + 1) % self.pages.len();
            if buffers >= SWEPT_BUFFERS {
                break;
            }
        }
    }

    /// Returns the number of buffers that the page had.
    fn sweep_page(&mut self, number: usize) -> usize {
        let page = &mut self.pages[number];
        let Some(entries) = page.get_mut() else { return 0 };

        let mut buffers = 0;
        for entry in entries.iter_mut() {
            let Some(names) = entry.get_mut() else { continue };
            buffers += 1;
            *names.unread_sweeps.get_mut() += 1;
            if *names.unread_sweeps.get_mut() >= UNREAD_SWEEPS_MAX {
                *self.bytes.get_mut() -= names.buffer.len();
                entry.take();
            }
        }

        free_if_empty(page);
        buffers
    }

    /// A child was created.
    pub(super) fn insert(&mut self, parent: RareId, name: &[u8]) {
        self.update(parent, |names| names.insert(name));
    }

    /// A child is deleted. The buffer is dropped before the last one goes, so the next parent with this number finds
    /// none. `newer` are the lengths of the names of its newer siblings.
    pub(super) fn remove(&mut self, parent: RareId, name: &[u8], newer: impl Iterator<Item = usize>) {
        self.update(parent, |names| names.remove(name, newer));
    }

    fn update(&mut self, RareId(parent): RareId, update: impl FnOnce(&mut Names) -> usize) {
        let bytes_max = self.bytes_max();
        let page = &mut self.pages[parent as usize / PAGE];
        let Some(entries) = page.get_mut() else { return };
        let Some(names) = entries[parent as usize % PAGE].get_mut() else { return };

        *self.bytes.get_mut() -= names.buffer.len();
        let cost = *names.unread_cost.get_mut() as usize + UPDATE_COST + update(names);
        *names.unread_cost.get_mut() = cost as u32;

        let has_good_size = (names.buffer.len() / 2..=BYTES_MAX).contains(&names.encoded().len());
        let fits = *self.bytes.get_mut() + names.buffer.len() <= bytes_max;
        if !has_good_size || !fits || cost >= WALK_COST * names.encoded().len() {
            entries[parent as usize % PAGE].take();
            free_if_empty(page);
        } else {
            *self.bytes.get_mut() += names.buffer.len();
        }
    }
}

fn free_if_empty(page: &mut OnceLock<Page>) {
    if page.get().is_some_and(|entries| entries.iter().all(|entry| entry.get().is_none())) {
        page.take();
    }
}

#[cfg(test)]
mod tests {
    use super::super::Tree;
    use super::super::tests::{toggle, with_children};
    use super::*;
    use corral_proto::jute::put_string;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// Compares the list of `/p` with a walk. Returns true if it came from the cache.
    fn check_list(tree: &Tree) -> bool {
        let id = tree.find("/p").unwrap();
        let mut listed = vec![7];
        let mut walked = vec![7];
        let is_cached = tree.cached_children(id).is_some();
        assert_eq!(tree.children(id, &mut listed), tree.num_children(id) as u32);
        for child in tree.nodes.children(id) {
            put_string(&mut walked, tree.nodes.name(child));
        }
        assert_eq!(listed, walked);
        let cached = tree.cached_children(id).map_or(0, |_| walked.len() - 1);
        assert!((cached..=2 * cached + 1).contains(&tree.name_cache_bytes()));
        is_cached
    }

    #[test]
    fn a_cached_list_equals_a_walk_after_any_creations_and_deletions() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut tree = Tree::new(1);
        let mut hits = 0;
        for _ in 0..100 {
            let count = random.random_range(1..60);
            let padding = [0, 1, 300][random.random_range(0..3)];
            let path = |number: usize| format!("/p/{number}{}", "n".repeat(number % 20 * padding));
            toggle(&mut tree, "/p");
            for _ in 0..200 {
                toggle(&mut tree, &path(random.random_range(0..count)));
                hits += usize::from(random.random_ratio(1, 4) && check_list(&tree));
            }
            let left: Vec<_> = (0..count).map(path).filter(|path| tree.find(path).is_some()).collect();
            for path in left.iter() {
                toggle(&mut tree, path);
            }
            assert!(!check_list(&tree));
            toggle(&mut tree, "/p");
        }
        assert!(hits > 2000, "{hits}");
    }

    #[test]
    fn a_long_queue_stays_cached_through_many_updates_but_not_through_many_searches() {
        let name = |number: usize| format!("entry-{number:010}{}", "n".repeat(number % 7));
        let path = |number: usize| format!("/p/{}", name(number));
        let mut tree = with_children((0..10_000).map(name));
        assert!(!check_list(&tree));

        // Ten consumers delete the oldest entries, out of order.
        for number in 0..2000 {
            toggle(&mut tree, &path(number / 10 * 10 + number * 7 % 10));
            toggle(&mut tree, &path(10_000 + number));
        }
        assert!(check_list(&tree));

        for (numbers, stays) in [(2050..2080, true), (7000..7100, false)] {
            for number in numbers.rev() {
                toggle(&mut tree, &path(number));
            }
            assert_eq!(check_list(&tree), stays);
        }
    }

    #[test]
    fn a_full_cache_admits_names_again_after_the_sweep_has_evicted_unread_ones() {
        let names = vec![0; 32 << 10];
        let capacity = TOTAL_BYTES_MAX / names.len();
        let surplus = RareId(capacity as u32);
        let mut cache = NameCache::default();
        cache.reserve(surplus);

        for parent in 0..=surplus.0 {
            cache.fill(RareId(parent), CHILDREN_MIN, &names);
        }
        assert_eq!(cache.bytes(), TOTAL_BYTES_MAX);
        assert!(cache.get(surplus).is_none());

        cache.insert(RareId(1), b"needs-a-larger-buffer");
        assert_eq!(cache.bytes(), TOTAL_BYTES_MAX - names.len());

        for _ in 0..usize::from(UNREAD_SWEEPS_MAX) * capacity / SWEPT_BUFFERS {
            cache.sweep();
            assert!(cache.get(RareId(0)).is_some());
        }
        assert_eq!(cache.bytes(), names.len());

        cache.fill(surplus, CHILDREN_MIN, &names);
        assert!(cache.get(surplus).is_some());
    }

    #[test]
    fn only_names_that_are_read_stay_cached() {
        let mut tree = with_children(0..20);
        let mut is_cached_after = |updates: u8| {
            for _ in 0..updates {
                toggle(&mut tree, "/p/3");
            }
            check_list(&tree)
        };
        assert_eq!([0, 5, 5, 10, 0].map(&mut is_cached_after), [false, true, true, false, true]);
        assert_eq!(tree.children_within(tree.find("/p").unwrap(), 100, &mut Vec::new()), None);
    }
}
