//! A slab that grows without copying, and returns memory when its values are removed.
//!
//! Values have stable 32-bit indices. A new value goes into the lowest chunk with a free slot, so the higher chunks
//! empty out when the slab shrinks, and an empty chunk is unmapped.
//!
//! **Invariants**: `vacant` has exactly the chunks that are not full; the last chunk is not empty; the same operations
//! give the same indices.

use crate::chunk::{CacheLines, Chunk};
use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

/// Ends a free list.
const END: u32 = u32::MAX;
/// The first chunks take memory only as they fill, so that a huge one adds at most half to the slab.
const SMALL_CHUNKS: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Slot<T> {
    Used(T),
    Free { next: u32 },
}

#[derive(Debug)]
struct Part<T> {
    slots: Chunk<Slot<T>>,
    /// The head of the free list: the slot that was freed last.
    free: u32,
    used: u32,
}

#[derive(Debug)]
pub struct Slots<T> {
    parts: Vec<Part<T>>,
    vacant: BTreeSet<usize>,
    /// An empty chunk that is kept, so that a value that comes and goes does not map and unmap one each time.
    spare: Option<Chunk<Slot<T>>>,
    len: usize,
}

impl<T> Default for Slots<T> {
    fn default() -> Slots<T> {
        Slots { parts: Vec::new(), vacant: BTreeSet::new(), spare: None, len: 0 }
    }
}

impl<T> Slots<T> {
    pub const SLOT_BYTES: usize = size_of::<Slot<T>>();
    const PER_CHUNK: usize = Chunk::<Slot<T>>::CAPACITY;

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All indices in use are below this one.
    pub fn end(&self) -> usize {
        self.parts.last().map_or(0, |last| (self.parts.len() - 1) * Self::PER_CHUNK + last.slots.len())
    }

    pub fn get(&self, index: u32) -> Option<&T> {
        match self.parts.get(index as usize / Self::PER_CHUNK)?.slots.get(index as usize % Self::PER_CHUNK)? {
            Slot::Used(value) => Some(value),
            Slot::Free { .. } => None,
        }
    }

    pub fn get_mut(&mut self, index: u32) -> Option<&mut T> {
        match self.parts.get_mut(index as usize / Self::PER_CHUNK)?.slots.get_mut(index as usize % Self::PER_CHUNK)? {
            Slot::Used(value) => Some(value),
            Slot::Free { .. } => None,
        }
    }

    /// Prefetches a slot, if there is one with this index.
    #[inline]
    pub(crate) fn prefetch(&self, index: u32, lines: &mut CacheLines)
    where
        T: Copy,
    {
        if let Some(part) = self.parts.get(index as usize / Self::PER_CHUNK)
            && let Some(slot) = part.slots.get(index as usize % Self::PER_CHUNK)
        {
            lines.add(slot);
        }
    }

    /// Inserts the value that `make` returns for its index, and returns that index. It is below `u32::MAX`.
    pub fn insert(&mut self, make: impl FnOnce(u32) -> T) -> u32 {
        let number = self.vacant.first().copied().unwrap_or(self.parts.len());
        if number == self.parts.len() {
            self.parts.push(Part { slots: Chunk::small(), free: END, used: 0 });
            self.vacant.insert(number);
        }

        let part = &mut self.parts[number];
        if part.used == 0 && number >= SMALL_CHUNKS {
            part.slots = self.spare.take().unwrap_or_else(Chunk::huge);
        }
        if part.free == END {
            part.free = part.slots.len() as u32;
            part.slots.push(Slot::Free { next: END });
        }

        let at = part.free as usize;
        let index = number * Self::PER_CHUNK + at;
        assert!(index < END as usize, "a slab holds fewer than 2^32 - 1 values");
        let Slot::Free { next } = std::mem::replace(&mut part.slots[at], Slot::Used(make(index as u32))) else {
            unreachable!("a free list has only free slots")
        };

        part.free = next;
        part.used += 1;
        self.len += 1;
        if part.used as usize == Self::PER_CHUNK {
            self.vacant.remove(&number);
        }
        index as u32
    }

    /// Removes the value at `index`, which must be in use.
    pub fn remove(&mut self, index: u32) -> T {
        let number = index as usize / Self::PER_CHUNK;
        let at = index as usize % Self::PER_CHUNK;
        let part = &mut self.parts[number];
        let Slot::Used(value) = std::mem::replace(&mut part.slots[at], Slot::Free { next: part.free }) else {
            panic!("a value is removed once")
        };

        if part.used as usize == Self::PER_CHUNK {
            self.vacant.insert(number);
        }
        part.free = at as u32;
        part.used -= 1;
        self.len -= 1;

        if part.used == 0 {
            let mut empty = std::mem::replace(&mut part.slots, Chunk::small());
            empty.truncate(0);
            part.free = END;
            self.spare = (number >= SMALL_CHUNKS).then_some(empty);

            while self.parts.pop_if(|last| last.used == 0).is_some() {
                self.vacant.remove(&self.parts.len());
            }
        }
        value
    }
}

impl<T> Index<u32> for Slots<T> {
    type Output = T;

    fn index(&self, index: u32) -> &T {
        self.get(index).expect("the index is in use")
    }
}

impl<T> IndexMut<u32> for Slots<T> {
    fn index_mut(&mut self, index: u32) -> &mut T {
        self.get_mut(index).expect("the index is in use")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// A large value, so that a few hundred fill several chunks.
    type Value = [u64; 2000];
    const PER_CHUNK: usize = Slots::<Value>::PER_CHUNK;

    fn chunks_with_memory(slots: &Slots<Value>) -> usize {
        slots.parts.iter().filter(|part| !part.slots.is_empty()).count()
    }

    #[test]
    fn values_keep_their_indices_while_the_slab_grows_and_shrinks() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut slots = Slots::<Value>::default();
        let mut used = Vec::new();
        for target in [3 * PER_CHUNK + 1, 2, 4 * PER_CHUNK, PER_CHUNK, 0, 2 * PER_CHUNK] {
            while used.len() != target {
                if used.is_empty() || random.random_bool(if used.len() < target { 0.8 } else { 0.2 }) {
                    let index = slots.insert(|index| [index.into(); 2000]);
                    assert!(!used.contains(&index));
                    used.push(index);
                } else {
                    let index = used.swap_remove(random.random_range(0..used.len()));
                    assert_eq!(slots.remove(index)[1999], u64::from(index));
                    assert!(slots.get(index).is_none());
                }
            }
            let found: Vec<u32> = (0..slots.end() as u32).filter_map(|at| Some(slots.get(at)?[0] as u32)).collect();
            used.sort_unstable();
            assert_eq!((&found, slots.len()), (&used, target));
        }
    }

    #[test]
    fn values_in_every_chunk_are_dropped_with_the_slab() {
        let counted = std::rc::Rc::new(());
        let mut slots = Slots::default();
        for _ in 0..3 * PER_CHUNK {
            slots.insert(|_| (counted.clone(), [0u64; 2000]));
        }
        drop(slots);
        assert_eq!(std::rc::Rc::strong_count(&counted), 1);
    }

    #[test]
    fn empty_chunks_are_freed_and_the_lowest_is_filled_first() {
        let mut slots = Slots::<Value>::default();
        let last = (0..5 * PER_CHUNK).map(|_| slots.insert(|_| [0; 2000])).max().unwrap();
        for index in 1..last {
            slots.remove(index);
        }
        assert_eq!((chunks_with_memory(&slots), slots.end()), (2, 5 * PER_CHUNK));
        assert!((slots.insert(|_| [0; 2000]) as usize) < PER_CHUNK);
        slots.remove(last);
        assert_eq!((chunks_with_memory(&slots), slots.end()), (1, PER_CHUNK));
    }
}
