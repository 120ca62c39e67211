//! Memory for direct I/O: aligned to the default block, initialized, and reused instead of freed.
//!
//! Memory comes in chunks, because fresh pages from the kernel for each batch would cost more than the write. A chunk
//! is handed out as [`Region`]s, one after the other: the user fills the beginning of a region, splits the rest off,
//! and continues there. So many small batches share a chunk, and each batch needs only its own part. Records queued for
//! a slow learner pin their whole buffer: with one buffer per batch, a stopped follower would make its leader's memory
//! grow by 500 MB/s.
//!
//! The beginning of a region can be read by others while the rest is still being filled ([`Region::share`]).
//!
//! **Invariants**: regions of a chunk never overlap; what is frozen or shared never changes; a chunk returns to its
//! [`Pool`] when its last region and the last slice of any region are dropped.

use super::BlockSize;
use bytes::Bytes;
use parking_lot::Mutex;
use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;

/// An owned buffer of initialized memory, aligned to the default block.
pub struct AlignedBuf {
    memory: NonNull<u8>,
    len: usize,
}

// SAFETY: the memory is owned by this value alone and is plain bytes.
unsafe impl Send for AlignedBuf {}
// SAFETY: shared access only reads.
unsafe impl Sync for AlignedBuf {}

impl AlignedBuf {
    /// Allocates `len` zero bytes, rounded up to whole blocks.
    pub fn zeroed(len: usize) -> AlignedBuf {
        let len = super::round_up(len.max(1));
        let layout = AlignedBuf::layout(len);
        // SAFETY: the layout has a size above zero.
        let memory = unsafe { alloc_zeroed(layout) };
        AlignedBuf { memory: NonNull::new(memory).unwrap_or_else(|| handle_alloc_error(layout)), len }
    }

    fn layout(len: usize) -> Layout {
        Layout::from_size_align(len, BlockSize::DEFAULT.bytes())
            .expect("a buffer is far smaller than the address space")
    }

    pub fn as_slice(&self) -> &[u8] {
        // SAFETY: `memory` is valid for `len` initialized bytes as long as `self` lives.
        unsafe { std::slice::from_raw_parts(self.memory.as_ptr(), self.len) }
    }

    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: as above, and `&mut self` is the only access.
        unsafe { std::slice::from_raw_parts_mut(self.memory.as_ptr(), self.len) }
    }

    /// Size in bytes, a multiple of the default block.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Always false: a buffer has at least one block.
    pub fn is_empty(&self) -> bool {
        false
    }
}

impl Drop for AlignedBuf {
    fn drop(&mut self) {
        // SAFETY: allocated in `zeroed` with this very layout.
        unsafe { dealloc(self.memory.as_ptr(), AlignedBuf::layout(self.len)) }
    }
}

impl AsRef<[u8]> for AlignedBuf {
    fn as_ref(&self) -> &[u8] {
        self.as_slice()
    }
}

/// Returns free heap memory to the kernel. glibc keeps an arena for each thread, and one does not use what is free in
/// another. So without this, a tree that one thread builds comes on top of the freed tree that another had built.
pub fn release_free_memory() {
    // SAFETY: the call has no preconditions, and is thread-safe.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Hands out chunks of one size and takes them back.
#[derive(Clone)]
pub struct Pool {
    size: usize,
    idle: Arc<Mutex<Vec<AlignedBuf>>>,
}

/// Upper bound for the number of idle chunks. Further ones are freed.
const IDLE_MAX: usize = 8;

impl Pool {
    /// Creates a pool for chunks of `size` bytes, rounded up to whole blocks.
    pub fn new(size: usize) -> Pool {
        Pool { size: super::round_up(size), idle: Arc::default() }
    }

    /// Takes a chunk, or allocates a larger one if `len` bytes need it. The memory may still hold the data of
    /// its last user.
    pub fn take(&self, len: usize) -> Region {
        let buf = if len > self.size {
            AlignedBuf::zeroed(len)
        } else {
            self.idle.lock().pop().unwrap_or_else(|| AlignedBuf::zeroed(self.size))
        };
        let len = buf.len();
        Region { chunk: Arc::new(Chunk { buf: Some(buf), pool: self.clone() }), start: 0, len, shared: 0..0 }
    }
}

struct Chunk {
    /// Present until dropped.
    buf: Option<AlignedBuf>,
    pool: Pool,
}

impl Chunk {
    fn memory(&self) -> *mut u8 {
        self.buf.as_ref().expect("present until dropped").memory.as_ptr()
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let buf = self.buf.take().expect("dropped once");
        let mut idle = self.pool.idle.lock();
        if buf.len() == self.pool.size && idle.len() < IDLE_MAX {
            idle.push(buf);
        }
    }
}

/// Whole blocks of a chunk, owned exclusively.
pub struct Region {
    chunk: Arc<Chunk>,
    start: usize,
    len: usize,
    /// The part that others can read.
    shared: Range<usize>,
}

impl Region {
    /// Size in bytes, a multiple of the log's block.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn as_slice(&self) -> &[u8] {
        // SAFETY: the chunk's memory is initialized and lives as long as `self.chunk`; `start` and `len` lie
        // within it; regions do not overlap, so nothing writes to these bytes while `self` is borrowed.
        unsafe { std::slice::from_raw_parts(self.chunk.memory().add(self.start), self.len) }
    }

    /// The whole region, for writing. Panics if a part of it is shared.
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        self.slice_mut(0..self.len)
    }

    /// A part of the region, for writing. Panics if the part is shared.
    pub(crate) fn slice_mut(&mut self, part: Range<usize>) -> &mut [u8] {
        assert!(part.start <= part.end && part.end <= self.len, "{part:?} lies in a region of {} bytes", self.len);
        let is_free = self.shared.is_empty() || part.end <= self.shared.start || part.start >= self.shared.end;
        assert!(is_free, "shared bytes do not change");

        // SAFETY: as above; `&mut self` is the only access to these bytes, because they are not shared, and there is
        // never a reference to more of the chunk.
        unsafe { std::slice::from_raw_parts_mut(self.chunk.memory().add(self.start + part.start), part.len()) }
    }

    /// Lets others read a part, which does not change from now on. Parts are shared in order, without gaps.
    pub fn share(&mut self, part: Range<usize>) -> Bytes {
        assert!(part.start <= part.end && part.end <= self.len, "{part:?} lies in a region of {} bytes", self.len);
        assert!(self.shared.is_empty() || self.shared.end == part.start, "{part:?} follows {:?}", self.shared);

        let begin = if self.shared.is_empty() { part.start } else { self.shared.start };
        self.shared = begin..part.end;
        // This region overlaps `self`, but nobody can write to it: `freeze` gives up the only way.
        Region { chunk: self.chunk.clone(), start: self.start + part.start, len: part.len(), shared: 0..0 }.freeze()
    }

    /// Keeps the first `len` bytes, which must be whole blocks with all that is shared, and returns the rest.
    pub fn split_off(&mut self, len: usize) -> Region {
        assert!(len.is_multiple_of(BlockSize::MIN.bytes()) && len <= self.len, "a region is whole blocks");
        assert!(self.shared.end <= len, "shared bytes stay in their region");

        let rest = Region { chunk: self.chunk.clone(), start: self.start + len, len: self.len - len, shared: 0..0 };
        self.len = len;
        rest
    }

    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Region {
    fn as_ref(&self) -> &[u8] {
        self.as_slice()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: usize = BlockSize::MIN.bytes();

    #[test]
    fn chunks_are_aligned_and_reused() {
        let pool = Pool::new(10_000);
        let mut region = pool.take(1);
        assert_eq!((region.len(), region.as_slice().as_ptr() as usize % BlockSize::DEFAULT.bytes()), (12_288, 0));
        region.as_mut_slice()[0] = 7;
        let address = region.as_slice().as_ptr();
        let frozen = region.freeze();
        let slice = frozen.slice(0..1);
        drop(frozen);
        assert_eq!(pool.idle.lock().len(), 0, "a slice is still in use");
        drop(slice);
        assert_eq!(pool.take(1).as_slice().as_ptr(), address);
        assert_eq!(pool.take(20_000).len(), 20_480, "larger ones are made to measure");
    }

    #[test]
    fn the_rest_of_a_chunk_is_writable_while_its_beginning_is_read() {
        let pool = Pool::new(8 * BLOCK);
        let mut first = pool.take(1);
        first.as_mut_slice().fill(1);
        let mut second = first.split_off(BLOCK);
        let first = first.freeze();
        second.as_mut_slice().fill(2);
        let third = second.split_off(7 * BLOCK);
        assert!(third.is_empty());
        assert!(first.iter().all(|byte| *byte == 1));
        assert!(second.as_slice().len() == 7 * BLOCK);
        assert_eq!(first.as_ptr() as usize + BLOCK, second.as_slice().as_ptr() as usize);
        drop((first, third));
        assert_eq!(pool.idle.lock().len(), 0, "one region is still in use");
        drop(second);
        assert_eq!(pool.idle.lock().len(), 1);
    }

    #[test]
    fn a_region_is_read_while_its_other_parts_are_written() {
        let pool = Pool::new(BLOCK);
        let mut region = pool.take(1);
        region.slice_mut(10..20).fill(1);
        let first = region.share(10..15);
        let second = region.share(15..20);
        region.slice_mut(20..30).fill(2);
        region.slice_mut(0..10).fill(3);
        assert!(first.iter().chain(&second).all(|byte| *byte == 1));
        assert!((first.len(), second.len()) == (5, 5));
        let rest = region.split_off(BLOCK);
        let all = region.freeze();
        assert_eq!((all[9], &all[10..20], all[20]), (3, &[1; 10][..], 2));
        assert_eq!(all[10..].as_ptr(), first.as_ptr(), "nothing was copied");
        drop((all, first, rest));
        assert_eq!(pool.idle.lock().len(), 0, "a shared part is still in use");
        drop(second);
        assert_eq!(pool.idle.lock().len(), 1);
    }

    #[test]
    #[should_panic(expected = "shared bytes do not change")]
    fn what_is_shared_cannot_be_written() {
        let mut region = Pool::new(BLOCK).take(1);
        region.share(10..20);
        region.slice_mut(19..30);
    }
}
