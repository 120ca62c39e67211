//! A slab that grows by one chunk at a time, so that no insertion has to copy a million entries.
//!
//! **Invariants**: an entry keeps its key until it is removed; `vacant` lists each chunk that is not full exactly once; an empty chunk
//! other than the first holds no memory.

use slab::Slab;
use std::ops::{Index, IndexMut};

/// The entries of one chunk.
const CHUNK: usize = 4096;

pub(super) struct ChunkedSlab<T> {
    chunks: Vec<Slab<T>>,
    /// The chunks with room. The last one gets the next entry.
    vacant: Vec<usize>,
}

impl<T> ChunkedSlab<T> {
    pub(super) fn new() -> ChunkedSlab<T> {
        ChunkedSlab { chunks: Vec::new(), vacant: Vec::new() }
    }

    /// Adds an entry, and returns its key.
    pub(super) fn insert(&mut self, value: T) -> usize {
        let number = self.vacant.pop().unwrap_or(self.chunks.len());
        if number == self.chunks.len() {
            // The first chunk grows gradually, because most slabs stay small.
            self.chunks.push(Slab::with_capacity(if number == 0 { 0 } else { CHUNK }));
        }
        let chunk = &mut self.chunks[number];
        let key = number * CHUNK + chunk.insert(value);
        if chunk.len() < CHUNK {
            self.vacant.push(number);
        }
        key
    }

    /// Removes an entry that exists.
    pub(super) fn remove(&mut self, key: usize) -> T {
        let number = key / CHUNK;
        let chunk = &mut self.chunks[number];
        if chunk.len() == CHUNK {
            self.vacant.push(number);
        }
        let value = chunk.remove(key % CHUNK);
        if chunk.is_empty() && number > 0 {
            *chunk = Slab::new();
        }
        value
    }

    pub(super) fn get(&self, key: usize) -> Option<&T> {
        self.chunks.get(key / CHUNK)?.get(key % CHUNK)
    }

    pub(super) fn get_mut(&mut self, key: usize) -> Option<&mut T> {
        self.chunks.get_mut(key / CHUNK)?.get_mut(key % CHUNK)
    }

    /// All keys are below this number.
    pub(super) fn capacity(&self) -> usize {
        self.chunks.last().map_or(0, |last| (self.chunks.len() - 1) * CHUNK + last.capacity())
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(Slab::len).sum()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<T> Index<usize> for ChunkedSlab<T> {
    type Output = T;

    fn index(&self, key: usize) -> &T {
        &self.chunks[key / CHUNK][key % CHUNK]
    }
}

impl<T> IndexMut<usize> for ChunkedSlab<T> {
    fn index_mut(&mut self, key: usize) -> &mut T {
        &mut self.chunks[key / CHUNK][key % CHUNK]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_moves_no_full_chunk_and_freed_keys_are_reused() {
        const COUNT: usize = 3 * CHUNK + 1;
        let mut slab = ChunkedSlab::new();
        (0..CHUNK).for_each(|value| assert_eq!(slab.insert(value), value));
        let address = &raw const slab[0];
        (CHUNK..COUNT).for_each(|value| assert_eq!(slab.insert(value), value));
        assert_eq!(address, &raw const slab[0]);

        (10..2 * CHUNK).for_each(|key| assert_eq!(slab.remove(key), key));
        assert_eq!((slab.chunks[1].capacity(), slab.get(10), slab.get(usize::MAX)), (0, None, None));
        let mut keys: Vec<usize> = (10..2 * CHUNK).map(|_| slab.insert(0)).collect();
        keys.sort_unstable();
        assert!(keys.into_iter().eq(10..2 * CHUNK));
        assert!(slab.len() == COUNT && slab.capacity() >= COUNT && slab[COUNT - 1] == COUNT - 1);
    }
}
