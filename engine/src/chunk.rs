//! Memory for large tables, in chunks of 2 MiB that can be backed by transparent huge pages.
//!
//! A random access into a tree of millions of nodes misses the TLB as well as the cache, unless the tree is in huge
//! pages. A huge chunk is a mapping of its own, so dropping it returns its memory to the kernel, whatever the allocator
//! keeps. It is resident as a whole from its first use, so a table begins with small chunks, which are ordinary
//! vectors.
//!
//! **Invariant**: the first `len` elements of a huge page are initialized, and no other element is read.
//!
//! **Not here**: which chunks of a table are huge ([`crate::tree`]).

#![expect(unsafe_code, reason = "the allocator cannot request huge pages; each block says why it is sound")]

use crossbeam::channel::{Receiver, bounded};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};
use std::alloc::{Layout, handle_alloc_error};
use std::cell::RefCell;
use std::ops::{Deref, DerefMut};
use std::ptr::{NonNull, null_mut};

/// The size of a chunk, which is that of a huge page on x86-64, and on AArch64 with pages of 4 KiB.
const BYTES: usize = 2 << 20;
/// A small chunk keeps at least this capacity, in bytes.
const KEPT_BYTES: usize = 4096;
const CACHE_LINE: usize = 64;
const PAGE_BYTES_MIN: usize = 4096;

/// A vector of at most [`Chunk::CAPACITY`] elements.
#[derive(Debug)]
pub(crate) enum Chunk<T> {
    Small(Vec<T>),
    Huge(HugePage<T>),
}

impl<T> Chunk<T> {
    pub(crate) const CAPACITY: usize = BYTES / size_of::<T>();

    /// An empty chunk whose memory follows its length.
    pub(crate) fn small() -> Chunk<T> {
        Chunk::Small(Vec::new())
    }

    /// An empty chunk in a huge page, or in ordinary pages if the kernel has none. A huge page runs no destructors, so
    /// elements with one get a vector.
    pub(crate) fn huge() -> Chunk<T> {
        if std::mem::needs_drop::<T>() {
            Chunk::Small(Vec::with_capacity(Self::CAPACITY))
        } else {
            Chunk::Huge(HugePage::take_prefaulted().unwrap_or_else(HugePage::map))
        }
    }

    pub(crate) fn push(&mut self, value: T) {
        assert!(self.len() < Self::CAPACITY, "a chunk does not grow beyond its capacity");
        match self {
            Chunk::Small(elements) => elements.push(value),
            Chunk::Huge(page) => {
                // SAFETY: the mapping has space for `CAPACITY` elements, and is aligned for any type.
                unsafe { page.memory.add(page.len).write(value) };
                page.len += 1;
            }
        }
    }

    pub(crate) fn grow(&mut self, count: usize, value: T)
    where
        T: Copy,
    {
        let len = self.len() + count;
        assert!(len <= Self::CAPACITY, "a chunk does not grow beyond its capacity");
        match self {
            Chunk::Small(elements) => elements.resize(len, value),
            Chunk::Huge(page) => {
                for at in page.len..len {
                    // SAFETY: the mapping has space for `CAPACITY` elements, and is aligned for any type.
                    unsafe { page.memory.add(at).write(value) };
                }
                page.len = len;
            }
        }
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        match self {
            Chunk::Small(elements) => {
                elements.truncate(len);
                if len < elements.capacity() / 4 {
                    elements.shrink_to((2 * len).max(KEPT_BYTES / size_of::<T>()));
                }
            }
            Chunk::Huge(page) => page.len = page.len.min(len),
        }
    }
}

impl<T> Deref for Chunk<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Chunk::Small(elements) => elements,
            // SAFETY: the first `len` elements are initialized, and the mapping lives as long as `self`.
            Chunk::Huge(page) => unsafe { std::slice::from_raw_parts(page.memory.as_ptr(), page.len) },
        }
    }
}

impl<T> DerefMut for Chunk<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Chunk::Small(elements) => elements,
            // SAFETY: as above, and `&mut self` is the only access.
            Chunk::Huge(page) => unsafe { std::slice::from_raw_parts_mut(page.memory.as_ptr(), page.len) },
        }
    }
}

/// Cache lines that will be needed soon. A prefetch instruction that misses the TLB holds up the pipeline until the
/// page walk has ended. The addresses are therefore collected first, and then prefetched back to back, so that their
/// page walks overlap.
pub(crate) struct CacheLines {
    addresses: [*const i8; 64],
    len: usize,
}

impl CacheLines {
    /// Starts to load the lines that `collect` adds.
    #[inline]
    pub(crate) fn prefetch(collect: impl FnOnce(&mut CacheLines)) {
        let mut lines = CacheLines { addresses: [std::ptr::null(); _], len: 0 };
        collect(&mut lines);
        lines.flush();
    }

    /// Adds the line of `value`. An ordinary load stalls until the line arrives, so it is only the fallback for other
    /// architectures.
    #[inline]
    pub(crate) fn add<T: Copy>(&mut self, value: &T) {
        if !cfg!(target_arch = "x86_64") {
            std::hint::black_box(*value);
        }
        if self.len >= self.addresses.len() {
            self.flush();
        }
        self.addresses[self.len] = std::ptr::from_ref(value).cast();
        self.len += 1;
    }

    #[inline]
    pub(crate) fn add_bytes(&mut self, bytes: &[u8]) {
        for line in bytes.chunks(CACHE_LINE) {
            self.add(&line[0]);
        }
        if let Some(last) = bytes.last() {
            self.add(last);
        }
    }

    fn flush(&mut self) {
        #[cfg(target_arch = "x86_64")]
        for address in &self.addresses[..self.len] {
            // SAFETY: a prefetch of any address has no effect on the program, and every x86-64 processor has SSE.
            unsafe { std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(*address) };
        }
        self.len = 0;
    }
}

/// An anonymous mapping of [`BYTES`] bytes, aligned to its size.
#[derive(Debug)]
pub(crate) struct HugePage<T> {
    memory: NonNull<T>,
    len: usize,
}

// SAFETY: the mapping is owned by this value alone, like the buffer of a vector.
unsafe impl<T: Send> Send for HugePage<T> {}
// SAFETY: shared access only reads.
unsafe impl<T: Sync> Sync for HugePage<T> {}

thread_local! {
    static PREFAULTED: RefCell<Option<Receiver<HugePage<u8>>>> = const { RefCell::new(None) };
}

/// A thread that faults in the next few huge chunks, until this is dropped. The kernel clears each new page, which
/// would take a quarter of the time of a thread that builds a tree.
pub(crate) struct Prefaulter(Receiver<HugePage<u8>>);

impl Prefaulter {
    #[expect(clippy::disallowed_methods, reason = "the thread only supplies memory, and decides nothing")]
    pub(crate) fn start() -> Prefaulter {
        let (supply, pages) = bounded(4);
        let prefault = move || {
            loop {
                let page = HugePage::<u8>::map();
                for at in (0..BYTES).step_by(PAGE_BYTES_MIN) {
                    // SAFETY: the offset is inside the mapping, to which nothing else refers.
                    unsafe { page.memory.add(at).write_volatile(0) };
                }
                if supply.send(page).is_err() {
                    return;
                }
            }
        };
        // Without the thread, chunks are mapped as usual.
        let _ = std::thread::Builder::new().name("prefault".to_owned()).spawn(prefault);
        Prefaulter(pages)
    }
}

/// Runs `build`, whose huge chunks come from the `prefaulter` if there is one.
pub(crate) fn with_prefaulting<R>(prefaulter: Option<&Prefaulter>, build: impl FnOnce() -> R) -> R {
    let outer = PREFAULTED.replace(prefaulter.map(|prefaulter| prefaulter.0.clone()));
    let built = build();
    PREFAULTED.set(outer);
    built
}

impl<T> HugePage<T> {
    fn take_prefaulted() -> Option<HugePage<T>> {
        let page = PREFAULTED.with_borrow(|pages| pages.as_ref()?.recv().ok())?;
        Some(HugePage { memory: std::mem::ManuallyDrop::new(page).memory.cast(), len: 0 })
    }

    fn map() -> HugePage<T> {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses an unused address.
        let Ok(mapped) = (unsafe { mmap_anonymous(null_mut(), 2 * BYTES, access, MapFlags::PRIVATE) }) else {
            handle_alloc_error(Layout::new::<[u8; BYTES]>())
        };

        // Only newer kernels align a mapping by themselves. Addresses are handed out downwards, so the highest aligned
        // part adjoins the previous chunk, and the kernel counts both as one mapping against `vm.max_map_count`.
        let below = BYTES - mapped.addr() % BYTES;
        // SAFETY: all three ranges are disjoint parts of the new mapping, to which nothing else refers. The advice does
        // not change its contents.
        let memory = unsafe {
            let memory = mapped.byte_add(below);
            let _ = munmap(mapped, below);
            if below < BYTES {
                let _ = munmap(memory.byte_add(BYTES), BYTES - below);
            }
            // This fails on a kernel without transparent huge pages, and ordinary pages work as well.
            let _ = madvise(memory, BYTES, Advice::LinuxHugepage);
            memory
        };
        HugePage { memory: NonNull::new(memory.cast()).expect("a mapping is not at address zero"), len: 0 }
    }
}

impl<T> Drop for HugePage<T> {
    fn drop(&mut self) {
        // SAFETY: this is the range that `map` has kept, and no reference outlives `self`.
        let _ = unsafe { munmap(self.memory.as_ptr().cast(), BYTES) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_chunk_behave_like_a_vector() {
        for mut chunk in [Chunk::<u64>::small(), Chunk::huge()] {
            chunk.grow(Chunk::<u64>::CAPACITY, 7);
            chunk[1] = 8;
            assert_eq!(chunk.iter().sum::<u64>(), 7 * Chunk::<u64>::CAPACITY as u64 + 1);
            chunk.truncate(2);
            chunk.grow(1, 9);
            assert_eq!(*chunk, [7, 8, 9]);
        }
    }

    #[test]
    fn a_huge_chunk_is_aligned_and_a_small_one_shrinks() {
        assert_eq!(Chunk::<u8>::huge().as_ptr().addr() % BYTES, 0);
        let mut chunk = Chunk::small();
        chunk.grow(BYTES, 0u8);
        chunk.truncate(1);
        assert!(matches!(&chunk, Chunk::Small(bytes) if bytes.capacity() == KEPT_BYTES));
    }
}
