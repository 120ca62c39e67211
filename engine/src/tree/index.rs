//! Finds a node by its path, with one probe at any depth: a hash table of node numbers, without the paths.
//!
//! The table uses linear probing, so a lookup usually reads one cache line, whose address follows from the hash and can
//! be prefetched. It is split into parts that grow and shrink one at a time, so no single insert has to move the
//! entries of a million nodes.
//!
//! **Invariants**: there is no empty slot between an entry and its home slot; a part that has slots has an empty one;
//! nothing depends on the order of the entries, which depends on the seed.

use super::node::NodeId;
use crate::chunk::CacheLines;
use foldhash::quality::FixedState;
use parking_lot::Mutex;
use std::hash::BuildHasher;

/// The low bits of a hash select the part, and the others the home slot in it.
const PART_BITS: u32 = 8;
const PARTS: usize = 1 << PART_BITS;
/// A part of at most this many slots does not shrink.
const KEPT_SLOTS: usize = 256;
/// So many threads insert the entries of an image, if it has at least so many.
const FILLERS: usize = 4;
const THREADED_ENTRIES_MIN: usize = 50_000;

#[derive(Debug)]
pub(super) struct Index {
    parts: Vec<Part>,
    pub(super) hasher: PathHasher,
}

/// The hash function of an index, which other threads can use, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PathHasher(pub(super) u64);

impl PathHasher {
    #[inline]
    pub(super) fn hash(self, path: &[u8]) -> PathHash {
        PathHash((FixedState::with_seed(self.0).hash_one(path) >> 32) as u32)
    }
}

/// An entry keeps its hash, because a part that grows needs the hashes of all its entries. Computing them from
/// the nodes took most of the time of growing.
#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: PathHash,
    id: NodeId,
}

const EMPTY: Entry = Entry { hash: PathHash(0), id: NodeId::NONE };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PathHash(pub(super) u32);

impl PathHash {
    fn part(self) -> usize {
        self.0 as usize % PARTS
    }
}

/// A table whose load factor is at most 3/4.
#[derive(Debug, Default)]
struct Part {
    slots: Box<[Entry]>,
    len: usize,
}

impl Part {
    /// The slot at which the search for a hash begins.
    fn home(&self, hash: PathHash) -> usize {
        ((u64::from(hash.0 >> PART_BITS) * self.slots.len() as u64) >> (u32::BITS - PART_BITS)) as usize
    }

    fn next(&self, slot: usize) -> usize {
        if slot + 1 == self.slots.len() { 0 } else { slot + 1 }
    }

    /// The first slot from the home of `hash` on that is empty, or whose entry is `wanted`.
    fn probe(&self, hash: PathHash, wanted: impl Fn(Entry) -> bool) -> usize {
        let mut slot = self.home(hash);
        while self.slots.get(slot).is_some_and(|entry| entry.id != NodeId::NONE && !wanted(*entry)) {
            slot = self.next(slot);
        }
        slot
    }

    /// Reserves capacity for `len` entries in all. A part that must grow gets a load factor of at most 1/2.
    fn reserve(&mut self, len: usize) {
        if 4 * len > 3 * self.slots.len() {
            self.resize((2 * (self.len + 1)).max((4 * len).div_ceil(3)));
        }
    }

    fn resize(&mut self, slots: usize) {
        let old = std::mem::replace(&mut self.slots, vec![EMPTY; slots].into());
        for entry in &old {
            if entry.id != NodeId::NONE {
                self.place(*entry);
            }
        }
    }

    fn place(&mut self, entry: Entry) {
        self.slots[self.probe(entry.hash, |_| false)] = entry;
    }

    /// Returns the entries whose hash was there already.
    fn insert_all(&mut self, entries: &[Entry]) -> Vec<(NodeId, PathHash)> {
        // The margin keeps the next inserts from resizing every part.
        self.reserve((self.len + entries.len()) * 9 / 8);
        self.len += entries.len();

        let mut collisions = Vec::new();
        for entry in entries {
            let mut slot = self.probe(entry.hash, |other| other.hash == entry.hash);
            if self.slots[slot].id != NodeId::NONE {
                collisions.push((entry.id, entry.hash));
                slot = self.probe(entry.hash, |_| false);
            }
            self.slots[slot] = *entry;
        }
        collisions
    }

    /// Removes an entry, and moves later ones back, so that no search ends early at the gap.
    fn remove(&mut self, hash: PathHash, id: NodeId) {
        let mut gap = self.probe(hash, |entry| entry.id == id);
        assert!(self.slots[gap].id == id, "every node is indexed");

        let mut slot = self.next(gap);
        while self.slots[slot].id != NodeId::NONE {
            // Both distances wrap around in the same way, which preserves their order.
            if slot.wrapping_sub(self.home(self.slots[slot].hash)) >= slot.wrapping_sub(gap) {
                self.slots[gap] = self.slots[slot];
                gap = slot;
            }
            slot = self.next(slot);
        }
        self.slots[gap] = EMPTY;
        self.len -= 1;

        if self.slots.len() > KEPT_SLOTS.max(8 * self.len) {
            self.resize(KEPT_SLOTS.max(2 * self.len));
        }
    }
}

impl Index {
    pub(super) fn new(seed: u64) -> Index {
        Index { parts: (0..PARTS).map(|_| Part::default()).collect(), hasher: PathHasher(seed) }
    }

    #[inline]
    pub(super) fn hash(&self, path: &[u8]) -> PathHash {
        self.hasher.hash(path)
    }

    pub(super) fn prefetch(&self, hash: PathHash, lines: &mut CacheLines) {
        let part = &self.parts[hash.part()];
        if let Some(slot) = part.slots.get(part.home(hash)) {
            lines.add(slot);
        }
    }

    /// Finds the node with this hash for which `is_match` returns true.
    pub(super) fn find(&self, hash: PathHash, is_match: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let part = &self.parts[hash.part()];
        let slot = part.probe(hash, |entry| entry.hash == hash && is_match(entry.id));
        let entry = part.slots.get(slot)?;
        (entry.id != NodeId::NONE).then_some(entry.id)
    }

    pub(super) fn insert(&mut self, hash: PathHash, id: NodeId) {
        let part = &mut self.parts[hash.part()];
        part.reserve(part.len + 1);
        part.place(Entry { hash, id });
        part.len += 1;
    }

    pub(super) fn remove(&mut self, hash: PathHash, id: NodeId) {
        self.parts[hash.part()].remove(hash, id);
    }

    /// Inserts all `entries`, on several threads if they are many. Returns those whose hash was there already.
    pub(super) fn insert_all(&mut self, entries: PendingEntries) -> Vec<(NodeId, PathHash)> {
        let count: usize = entries.0.iter().map(Vec::len).sum();
        let parts = Mutex::new(self.parts.iter_mut().zip(entries.0));
        let collisions = Mutex::new(Vec::new());
        let next = || parts.lock().next();
        let fill = || {
            while let Some((part, entries)) = next() {
                let found = part.insert_all(&entries);
                collisions.lock().extend(found);
            }
        };

        if count >= THREADED_ENTRIES_MIN {
            std::thread::scope(|scope| {
                for number in 0..FILLERS {
                    let _ = std::thread::Builder::new().name(format!("load-{number}")).spawn_scoped(scope, fill);
                }
            });
        }
        // Parts are left only if no thread has run.
        fill();
        collisions.into_inner()
    }
}

/// Entries for [`Index::insert_all`], by part. A part fits into a CPU's cache, whereas single inserts miss it.
#[derive(Debug)]
pub(super) struct PendingEntries(Vec<Vec<Entry>>);

impl PendingEntries {
    pub(super) fn new() -> PendingEntries {
        PendingEntries(vec![Vec::new(); PARTS])
    }

    pub(super) fn push(&mut self, hash: PathHash, id: NodeId) {
        self.0[hash.part()].push(Entry { hash, id });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// Regression test: the search for any node of a part began in the same 256th of its slots.
    #[test]
    fn the_entries_of_a_part_are_spread_over_the_whole_part() {
        let index = Index::new(1);
        let mut part = Part::default();
        part.resize(1024);
        let hashes = (0..).map(|number| index.hash(format!("/a/{number}").as_bytes())).filter(|hash| hash.part() == 7);
        let homes: std::collections::BTreeSet<usize> = hashes.take(1000).map(|hash| part.home(hash)).collect();
        assert!(homes.len() > 580, "{} slots for 1000 nodes", homes.len());
    }

    /// The hashes are few, and mostly at the two ends of one part, so runs of entries are long and wrap around.
    #[test]
    fn entries_are_found_while_colliding_ones_come_and_go() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut index = Index::new(1);
        let mut entries = Vec::new();
        for number in 0..3000 {
            if entries.is_empty() || random.random_bool(if number % 1500 < 600 { 0.8 } else { 0.25 }) {
                let hash = PathHash((random.random_range(-20..20i32) << random.random_range(22..27)) as u32);
                index.insert(hash, NodeId(number));
                entries.push((hash, NodeId(number)));
            } else {
                let (hash, id) = entries.swap_remove(random.random_range(0..entries.len()));
                index.remove(hash, id);
                assert_eq!(index.find(hash, |found| found == id), None);
            }
            assert!(entries.iter().all(|(hash, id)| index.find(*hash, |found| found == *id).is_some()), "{number}");
        }
    }

    #[test]
    fn entries_that_threads_insert_together_are_found_and_their_collisions_are_reported() {
        let mut index = Index::new(1);
        let hash = |number: u32| PathHash((number % 60_000).wrapping_mul(0x9e37_79b9));
        index.insert(hash(0), NodeId(0));
        let mut entries = PendingEntries::new();
        for number in 1..60_002 {
            entries.push(hash(number), NodeId(number));
        }

        let mut collisions = Vec::from_iter(index.insert_all(entries).into_iter().map(|(id, _)| id.0));
        collisions.sort_unstable();
        assert_eq!(collisions, [60_000, 60_001]);
        assert!((0..60_002).all(|number| index.find(hash(number), |id| id.0 == number).is_some()));
    }

    #[test]
    fn a_part_shrinks_with_its_entries() {
        let mut index = Index::new(1);
        let hash = |number: u32| PathHash(number.wrapping_mul(0x9e37_79b9) << PART_BITS);
        for number in 0..10_000 {
            index.insert(hash(number), NodeId(number));
        }
        for number in 1..10_000 {
            index.remove(hash(number), NodeId(number));
        }
        assert_eq!((index.parts[0].slots.len(), index.find(hash(0), |_| true)), (KEPT_SLOTS, Some(NodeId(0))));
    }
}
