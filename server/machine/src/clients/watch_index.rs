//! A hash table of the numbers of watches or their paths. It is split into parts that grow one at a time, so that no
//! new watch has to move a million others.
//!
//! **Not here**: what a number stands for, and its hash ([`super::watch`]).

use hashbrown::HashTable;

pub(super) const PARTS: usize = 256;

pub(super) struct WatchIndex {
    parts: Vec<HashTable<u32>>,
}

/// The last part gets twice as many entries as the first. Equal parts would all be full at the same time.
pub(super) fn part(hash: u64) -> usize {
    const ONE: u64 = 1 << 16;
    // A table itself uses the lowest and the highest bits.
    let x = (hash >> 32) % ONE;
    (PARTS as u64 * x * (4 * ONE - x) / (3 * ONE * ONE)) as usize
}

impl WatchIndex {
    pub(super) fn new() -> WatchIndex {
        WatchIndex { parts: vec![HashTable::new(); PARTS] }
    }

    /// The number with this hash for which `is_match` returns true.
    pub(super) fn find(&self, hash: u64, is_match: impl Fn(&u32) -> bool) -> Option<u32> {
        self.parts[part(hash)].find(hash, is_match).copied()
    }

    pub(super) fn insert(&mut self, number: u32, hash_of: impl Fn(&u32) -> u64) {
        let hash = hash_of(&number);
        self.parts[part(hash)].insert_unique(hash, number, hash_of);
    }

    pub(super) fn remove(&mut self, number: u32, hash: u64) {
        self.parts[part(hash)].find_entry(hash, |other| *other == number).expect("the index has it").remove();
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.parts.iter().all(HashTable::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use foldhash::fast::FixedState;
    use std::hash::BuildHasher;

    #[test]
    fn no_run_of_new_entries_moves_many_old_ones() {
        let hasher = FixedState::with_seed(1);
        let mut index = WatchIndex::new();
        let hashed = std::cell::Cell::new(0);
        for run in 0..500 {
            for number in run * 1000..(run + 1) * 1000 {
                index.insert(number, |number| {
                    hashed.set(hashed.get() + 1);
                    hasher.hash_one(number)
                });
            }
            assert!(hashed.replace(0) < 15_000, "run {run}");
        }
        assert_eq!(index.find(hasher.hash_one(7u32), |number| *number == 7), Some(7));
    }
}
