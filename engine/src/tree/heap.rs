//! Storage for names and data: millions of byte strings of any length, with almost no overhead for each.
//!
//! A string consists of a *head*, which never changes, and a *tail*, which may be null.
//!
//! Short strings lie in slots. All slots of one size form a row without holes: when a string is removed, the last one
//! of the row moves into its place. So memory use follows the stored data, however often strings come, go and change
//! their length. (Slots with free lists keep nearly all memory of the old size: 315 instead of 216 bytes a node.) Each
//! slot begins with the number of its owner, which must be told when its string moves ([`Moved`]). A general allocator
//! adds a header, rounds up to 16 bytes, and cannot move anything: a name of 10 bytes and data of 100 take 128 bytes
//! there, and 116 here. For long strings this does not matter, so each has an allocation of its own.
//!
//! A row consists of [chunks](crate::chunk), so it grows and shrinks without being copied as a whole.
//!
//! **Invariants**: in each row, exactly the first `used` slots hold a string; a row has at most one chunk more
//! than these need.
//!
//! **Not here**: the meaning of the bytes ([`super::nodes`]).

use crate::chunk::{CacheLines, Chunk};
use slab::Slab;
use std::num::NonZeroU16;

/// Slot sizes are multiples of this, in bytes.
const UNIT: usize = 4;
/// Bytes for the owner's number, at the beginning of a slot.
const OWNER: usize = size_of::<u32>();
/// Length in bytes of the longest string that lies in a slot.
const SHORT_MAX: usize = 1024;
/// The chunks of a row before its first huge one. A huge chunk is resident as a whole, so it adds at most a quarter to
/// a row.
const SMALL_CHUNKS: usize = 4;

/// The location and the lengths of a string. It has no meaning outside its heap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StringRef {
    /// Index of the slot in its row. For a long string: index of the allocation.
    at: u32,
    /// The length of the head, or [`StringRef::LONG`].
    head: u16,
    /// One more than the length of the tail (only for a short string), or [`StringRef::NULL`].
    tail: NonZeroU16,
}

impl StringRef {
    const LONG: u16 = u16::MAX;
    const NULL: NonZeroU16 = NonZeroU16::MAX;

    fn new(at: u32, head: usize, tail: Option<usize>) -> StringRef {
        let is_short = row(head + tail.unwrap_or(0)).is_some();
        let head = if is_short { head as u16 } else { StringRef::LONG };
        let tail = match tail {
            Some(len) if is_short => NonZeroU16::MIN.saturating_add(len as u16),
            Some(_) => NonZeroU16::MIN,
            None => StringRef::NULL,
        };
        StringRef { at, head, tail }
    }

    /// The row and the total length of a short string. `None` for a long one.
    #[inline]
    fn short(self) -> Option<(usize, usize)> {
        let tail = if self.tail == StringRef::NULL { 0 } else { self.tail.get() - 1 };
        let len = usize::from(self.head) + usize::from(tail);
        Some((row(len)?, len))
    }
}

/// The string of `owner` has moved.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub(super) struct Moved {
    pub(super) owner: u32,
    from: u32,
    to: u32,
}

impl Moved {
    /// Updates the owner's reference to the string's new slot.
    pub(super) fn update_ref(self, stored: &mut StringRef) {
        assert_eq!(stored.at, self.from, "the owner of a string knows where it is");
        stored.at = self.to;
    }
}

#[derive(Debug)]
struct Row {
    slot_bytes: usize,
    slots_per_chunk: u32,
    used: u32,
    chunks: Vec<Chunk<u8>>,
}

impl Row {
    fn new(index: usize) -> Row {
        let slot_bytes = OWNER + index * UNIT;
        Row { slot_bytes, slots_per_chunk: (Chunk::<u8>::CAPACITY / slot_bytes) as u32, used: 0, chunks: Vec::new() }
    }

    /// The chunk of a slot, and the slot's byte offset there.
    #[inline]
    fn locate(&self, at: u32) -> (usize, usize) {
        let chunk = (at / self.slots_per_chunk) as usize;
        let offset = (at % self.slots_per_chunk) as usize * self.slot_bytes;
        (chunk, offset)
    }

    #[inline]
    fn slot(&self, at: u32) -> &[u8] {
        let (chunk, begin) = self.locate(at);
        &self.chunks[chunk][begin..][..self.slot_bytes]
    }

    fn slot_mut(&mut self, at: u32) -> &mut [u8] {
        let (chunk, begin) = self.locate(at);
        &mut self.chunks[chunk][begin..][..self.slot_bytes]
    }

    fn push(&mut self) -> u32 {
        let (chunk, _) = self.locate(self.used);
        if chunk == self.chunks.len() {
            self.chunks.push(if chunk < SMALL_CHUNKS { Chunk::small() } else { Chunk::huge() });
        }
        self.chunks[chunk].grow(self.slot_bytes, 0);
        self.used += 1;
        self.used - 1
    }

    /// Removes the slot at `at`. The last slot moves into its place.
    fn swap_remove(&mut self, at: u32) {
        assert!(at < self.used, "a string is removed once");
        self.used -= 1;

        let (to_chunk, to_offset) = self.locate(at);
        let (from_chunk, from_offset) = self.locate(self.used);
        let (earlier, rest) = self.chunks.split_at_mut(from_chunk);
        let source = &mut rest[0];
        let moved = from_offset..from_offset + self.slot_bytes;
        match earlier.get_mut(to_chunk) {
            Some(chunk) => chunk[to_offset..][..self.slot_bytes].copy_from_slice(&source[moved]),
            None => source.copy_within(moved, to_offset),
        }
        source.truncate(from_offset);

        // An empty chunk is kept for a while, so that strings that come and go at its edge cause no allocations.
        let kept_slots = self.used.saturating_add(self.slots_per_chunk / 4);
        self.chunks.truncate(kept_slots.div_ceil(self.slots_per_chunk) as usize);
    }
}

#[derive(Debug)]
struct LongString {
    head: usize,
    bytes: Box<[u8]>,
}

#[derive(Debug, Default)]
pub(super) struct Heap {
    /// The rows up to that of the longest short string so far.
    rows: Vec<Row>,
    long: Slab<LongString>,
    bytes: u64,
}

impl Heap {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn long_strings(&self) -> usize {
        self.long.len()
    }

    /// The head and the tail of a string. The bytes themselves are not read.
    #[inline]
    pub(super) fn get(&self, stored: StringRef) -> (&[u8], Option<&[u8]>) {
        let (head, tail) = match stored.short() {
            Some((row, len)) => self.rows[row].slot(stored.at)[OWNER..][..len].split_at(stored.head.into()),
            None => {
                let long = &self.long[stored.at as usize];
                long.bytes.split_at(long.head)
            }
        };
        (head, (stored.tail != StringRef::NULL).then_some(tail))
    }

    /// The lengths of the head and of the tail. This is faster than [`Heap::get`], which divides to find the bytes.
    #[inline]
    pub(super) fn lengths(&self, stored: StringRef) -> (usize, usize) {
        let (head, len) = match stored.short() {
            Some((_, len)) => (stored.head.into(), len),
            None => {
                let long = &self.long[stored.at as usize];
                (long.head, long.bytes.len())
            }
        };
        (head, len - head)
    }

    /// Prefetches the head of a short string, and up to `tail_bytes` of its tail.
    #[inline]
    pub(super) fn prefetch(&self, stored: StringRef, tail_bytes: usize, lines: &mut CacheLines) {
        if let Some((row, len)) = stored.short() {
            let bytes = &self.rows[row].slot(stored.at)[OWNER..][..len.min(usize::from(stored.head) + tail_bytes)];
            lines.add_bytes(bytes);
        }
    }

    pub(super) fn put(&mut self, owner: u32, head: &[u8], tail: Option<&[u8]>) -> StringRef {
        let rest = tail.unwrap_or_default();
        let len = head.len() + rest.len();
        self.bytes += len as u64;

        let at = match row(len) {
            Some(row) => {
                self.rows.extend((self.rows.len()..=row).map(Row::new));
                let at = self.rows[row].push();
                let (number, string) = self.rows[row].slot_mut(at).split_at_mut(OWNER);
                number.copy_from_slice(&owner.to_be_bytes());
                string[..head.len()].copy_from_slice(head);
                string[head.len()..len].copy_from_slice(rest);
                at
            }
            None => self.long.insert(LongString { head: head.len(), bytes: [head, rest].concat().into() }) as u32,
        };
        StringRef::new(at, head.len(), tail.map(<[u8]>::len))
    }

    /// Replaces the tail of a string of `owner`. Another string may move.
    pub(super) fn replace(&mut self, owner: u32, old: StringRef, tail: Option<&[u8]>) -> (StringRef, Option<Moved>) {
        let (head_len, old_tail_len) = self.lengths(old);
        let old_len = head_len + old_tail_len;
        let rest = tail.unwrap_or_default();
        let len = head_len + rest.len();

        let string = match old.short() {
            Some((index, _)) if row(len) == Some(index) => &mut self.rows[index].slot_mut(old.at)[OWNER..],
            None if len == old_len => &mut self.long[old.at as usize].bytes[..],
            _ => {
                let head = self.get(old).0.to_vec();
                let stored = self.put(owner, &head, tail);
                return (stored, self.remove(old));
            }
        };

        string[head_len..len].copy_from_slice(rest);
        self.bytes = self.bytes + len as u64 - old_len as u64;
        (StringRef::new(old.at, head_len, tail.map(<[u8]>::len)), None)
    }

    /// Removes a string. Another string may move into its place.
    pub(super) fn remove(&mut self, stored: StringRef) -> Option<Moved> {
        let Some((row, len)) = stored.short() else {
            self.bytes -= self.long.remove(stored.at as usize).bytes.len() as u64;
            return None;
        };

        self.bytes -= len as u64;
        let row = &mut self.rows[row];
        row.swap_remove(stored.at);
        if stored.at >= row.used {
            return None;
        }

        let owner = row.slot(stored.at).first_chunk().expect("a slot begins with its owner");
        Some(Moved { owner: u32::from_be_bytes(*owner), from: row.used, to: stored.at })
    }
}

/// Index of the row for strings of `len` bytes. `None` for long strings.
fn row(len: usize) -> Option<usize> {
    (len <= SHORT_MAX).then(|| len.div_ceil(UNIT))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    impl Heap {
        /// Bytes allocated for short strings.
        fn chunk_bytes(&self) -> usize {
            let bytes = |chunk: &Chunk<u8>| match chunk {
                Chunk::Small(bytes) => bytes.capacity().min(Chunk::<u8>::CAPACITY),
                Chunk::Huge(_) => Chunk::<u8>::CAPACITY,
            };
            self.rows.iter().flat_map(|row| &row.chunks).map(bytes).sum()
        }
    }

    /// Strings by owner, with the places that the heap reported.
    #[derive(Default)]
    struct Owners {
        heap: Heap,
        strings: Vec<Option<(StringRef, Vec<u8>)>>,
    }

    impl Owners {
        fn put(&mut self, bytes: Vec<u8>) {
            let (head, tail) = bytes.split_at(bytes.len() / 3);
            let stored = self.heap.put(self.strings.len() as u32, head, Some(tail));
            self.strings.push(Some((stored, bytes)));
        }

        fn replace(&mut self, owner: usize, tail: &[u8]) {
            let Some((stored, bytes)) = &mut self.strings[owner] else { return };
            let keep = self.heap.get(*stored).0.len();
            let moved;
            (*stored, moved) = self.heap.replace(owner as u32, *stored, Some(tail));
            bytes.truncate(keep);
            bytes.extend_from_slice(tail);
            self.follow(moved);
        }

        fn remove(&mut self, owner: usize) {
            if let Some((stored, _)) = self.strings[owner].take() {
                let moved = self.heap.remove(stored);
                self.follow(moved);
            }
        }

        fn follow(&mut self, moved: Option<Moved>) {
            if let Some(moved) = moved {
                moved.update_ref(&mut self.strings[moved.owner as usize].as_mut().expect("only stored strings move").0);
            }
        }

        fn check(&self) {
            for (stored, bytes) in self.strings.iter().flatten() {
                let (head, tail) = self.heap.get(*stored);
                assert_eq!((head, tail.unwrap()), bytes.split_at(head.len()));
            }
            let bytes: usize = self.strings.iter().flatten().map(|(_, bytes)| bytes.len()).sum();
            assert_eq!(self.heap.bytes(), bytes as u64);
            for row in &self.heap.rows {
                let needed = row.used.div_ceil(row.slots_per_chunk) as usize;
                assert!((needed..=needed + 1).contains(&row.chunks.len()));
            }
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Put(usize, u8),
        Replace(usize, usize, u8),
        Remove(usize),
    }

    /// Mostly around the limit between short and long strings.
    fn len() -> impl Strategy<Value = usize> {
        prop_oneof![2 => 0..64usize, 6 => 1000..1040usize, 1 => 0..3000usize]
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            (len(), any::<u8>()).prop_map(|(len, byte)| Step::Put(len, byte)),
            (any::<usize>(), len(), any::<u8>()).prop_map(|(at, len, byte)| Step::Replace(at, len, byte)),
            any::<usize>().prop_map(Step::Remove),
        ];
        prop::collection::vec(step, 1..100)
    }

    proptest! {
        #[test]
        fn strings_are_unchanged_by_other_strings(steps in steps(), repeat in 1..40usize) {
            let mut owners = Owners::default();
            for step in steps {
                for nth in 0..repeat {
                    let pick = |at: usize| at.wrapping_add(nth) % owners.strings.len().max(1);
                    match step {
                        Step::Put(len, byte) => owners.put(vec![byte; len]),
                        _ if owners.strings.is_empty() => {}
                        Step::Replace(at, len, byte) => owners.replace(pick(at), &vec![byte; len]),
                        Step::Remove(at) => owners.remove(pick(at)),
                    }
                }
                owners.check();
            }
        }
    }

    /// Clients that keep rewriting most nodes with longer data must not leave the memory of a whole tree behind
    /// each time.
    #[test]
    fn memory_use_follows_the_stored_data() {
        let mut owners = Owners::default();
        for _ in 0..4000 {
            owners.put(vec![1; 100]);
        }
        for len in (200..900).step_by(100) {
            for owner in (0..4000).filter(|owner| owner % 50 != len / 100) {
                owners.replace(owner, &vec![2; len]);
            }
            owners.check();
            let strings = owners.heap.bytes() as usize + 4000 * (OWNER + UNIT);
            assert!(owners.heap.chunk_bytes() < 2 * strings, "{}", owners.heap.chunk_bytes());
        }
    }

    #[test]
    fn a_row_grows_into_huge_chunks_and_frees_them() {
        let mut owners = Owners::default();
        let count = (SMALL_CHUNKS + 2) * Chunk::<u8>::CAPACITY / SHORT_MAX;
        for owner in 0..count {
            owners.put(vec![owner as u8; SHORT_MAX]);
        }
        assert!(matches!(owners.heap.rows.last().unwrap().chunks.last(), Some(Chunk::Huge(_))));
        for owner in (0..count).step_by(2) {
            owners.remove(owner);
        }
        owners.check();
        for owner in 2..count {
            owners.remove(owner);
        }
        owners.check();
        assert!(owners.heap.chunk_bytes() < 16 << 10, "{}", owners.heap.chunk_bytes());
    }

    #[test]
    fn a_null_tail_differs_from_an_empty_one() {
        let mut heap = Heap::default();
        for head in [&b""[..], b"name", &[7; SHORT_MAX], &[7; 70_000]] {
            let mut stored = heap.put(0, head, None);
            for tail in [None, Some(&b""[..]), Some(b"x"), Some(&[1; 70_000]), None] {
                (stored, _) = heap.replace(0, stored, tail);
                assert_eq!(heap.get(stored), (head, tail));
            }
            assert!(heap.remove(stored).is_none());
            assert!(heap.bytes() == 0);
        }
    }
}
