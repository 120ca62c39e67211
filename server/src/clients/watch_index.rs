//! A hash table of the numbers of watches or their paths. It is split into parts that grow one at a time, so that no new watch
//! has to move a million others.
//!
//! **Not here**: what a number stands for, and its hash ([`super::watch`]).

use hashbrown::HashTable;

const PARTS: usize = 256;

pub(super) struct WatchIndex {
    parts: Vec<HashTable<u32>>,
}

/// A table itself uses the lowest and the highest bits of a hash.
fn part(hash: u64) -> usize {
    (hash >> 32) as usize % PARTS
}

impl WatchIndex {
    pub(super) fn new() -> WatchIndex {
        WatchIndex { parts: vec![HashTable::new(); PARTS] }
    }

    /// The number with this hash for which `is_it` returns true.
    pub(super) fn find(&self, hash: u64, is_it: impl Fn(&u32) -> bool) -> Option<u32> {
        self.parts[part(hash)].find(hash, is_it).copied()
    }

    /// Adds a number that the index does not have.
    pub(super) fn insert(&mut self, number: u32, hash_of: impl Fn(&u32) -> u64) {
        let hash = hash_of(&number);
        self.parts[part(hash)].insert_unique(hash, number, hash_of);
    }

    /// Removes a number that the index has.
    pub(super) fn remove(&mut self, number: u32, hash: u64) {
        self.parts[part(hash)].find_entry(hash, |other| *other == number).expect("the index has it").remove();
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.parts.iter().all(HashTable::is_empty)
    }
}
