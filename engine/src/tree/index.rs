//! Finds a node by its path, with one probe at any depth: a hash table of node numbers, without the paths.
//!
//! The table is split into parts that grow and shrink one at a time, so no single insert has to move the entries of a
//! million nodes.
//!
//! **Invariants**: nothing depends on the order of the entries, which depends on the seed.

use super::node::NodeId;
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

/// Number of parts, a power of two.
const PARTS: usize = 256;
/// A part of at most this many bytes does not shrink.
const KEPT_BYTES: usize = 2048;

#[derive(Debug)]
pub(super) struct Index {
    parts: Vec<HashTable<Entry>>,
    hasher: FixedState,
}

/// An entry keeps its hash, because a part that grows needs the hashes of all its entries. Computing them from
/// the nodes took most of the time of growing.
#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: PathHash,
    id: NodeId,
}

/// Hash of a node's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PathHash(u32);

impl PathHash {
    fn part(self) -> usize {
        self.0 as usize % PARTS
    }

    /// Spreads the hash over the bits that a hash table uses: the lowest and the highest. First drops the bits
    /// that select the part, because they are the same for all entries there. The table takes an entry's place
    /// from the lowest bits, and the lowest bits of a product depend only on the lowest bits of its factors.
    fn spread(self) -> u64 {
        (u64::from(self.0) / PARTS as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl Index {
    pub(super) fn new(seed: u64) -> Index {
        Index { parts: (0..PARTS).map(|_| HashTable::new()).collect(), hasher: FixedState::with_seed(seed) }
    }

    pub(super) fn hash(&self, path: &[u8]) -> PathHash {
        PathHash((self.hasher.hash_one(path) >> 32) as u32)
    }

    /// Finds the node with this hash for which `is_it` returns true.
    pub(super) fn find(&self, hash: PathHash, is_it: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let entry = self.parts[hash.part()].find(hash.spread(), |entry| entry.hash == hash && is_it(entry.id));
        entry.map(|entry| entry.id)
    }

    pub(super) fn insert(&mut self, hash: PathHash, id: NodeId) {
        self.parts[hash.part()].insert_unique(hash.spread(), Entry { hash, id }, |entry| entry.hash.spread());
    }

    pub(super) fn remove(&mut self, hash: PathHash, id: NodeId) {
        let part = &mut self.parts[hash.part()];
        part.find_entry(hash.spread(), |entry| entry.id == id).expect("every node is indexed").remove();
        let bytes = part.allocation_size();
        if bytes > KEPT_BYTES && part.len() * size_of::<Entry>() < bytes / 16 {
            part.shrink_to(2 * part.len(), |entry| entry.hash.spread());
        }
    }

    /// Reserves memory for `nodes` nodes in all.
    pub(super) fn reserve(&mut self, nodes: usize) {
        // All parts get nearly the same size.
        let each = nodes / PARTS + nodes / PARTS / 8;
        for part in &mut self.parts {
            part.reserve(each.saturating_sub(part.len()), |entry| entry.hash.spread());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: the search for any node of a part began in the same 256th of its places.
    #[test]
    fn the_entries_of_a_part_are_spread_over_the_whole_part() {
        let hashes = (0..1000u32).map(|n| PathHash(n * PARTS as u32 + 7));
        assert!(hashes.clone().all(|hash| hash.part() == 7));
        let slots: std::collections::BTreeSet<u64> = hashes.map(|hash| hash.spread() % 1024).collect();
        assert!(slots.len() > 600, "{} places for 1000 nodes", slots.len());
    }

    #[test]
    fn a_part_shrinks_with_its_entries() {
        let mut index = Index::new(1);
        let hash = |number: u32| PathHash(number * PARTS as u32);
        (0..10_000).for_each(|number| index.insert(hash(number), NodeId(number)));
        (1..10_000).for_each(|number| index.remove(hash(number), NodeId(number)));
        assert!(index.parts[0].allocation_size() <= KEPT_BYTES);
        assert_eq!(index.find(hash(0), |_| true), Some(NodeId(0)));
    }
}
