//! Measures the heap memory of simulated processes that share one real process.
//!
//! [`Metered`] is a global allocator. It charges each allocation to the [`Account`] that the allocating thread has
//! entered, and keeps that account in a header, so the bytes are credited to it whoever frees them. The simulator
//! compares these bytes with the documented memory bound. They do not depend on the server's own accounting, which is
//! what it wants to check.
//!
//! **Not here**: the bound (the server), and when it is checked (the simulator). No server installs this allocator.

use parking_lot::{Mutex, MutexGuard};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};

thread_local! {
    static CURRENT: Cell<Option<Account>> = const { Cell::new(None) };
}

/// The heap memory of one simulated process.
#[derive(Clone, Copy, Debug)]
pub struct Account(&'static Usage);

#[derive(Debug, Default)]
struct Usage {
    bytes: AtomicUsize,
    peak: AtomicUsize,
}

impl Usage {
    /// `change` wraps around if it is negative.
    fn add(&self, change: usize) {
        let bytes = self.bytes.fetch_add(change, Ordering::Relaxed).wrapping_add(change);
        self.peak.fetch_max(bytes, Ordering::Relaxed);
    }
}

impl Account {
    /// Opens an account. It is never freed, because allocations may outlive their owner.
    pub fn open() -> Account {
        Account(Box::leak(Box::default()))
    }

    /// Bytes that were allocated on this account and are not freed yet. Always 0 unless [`Metered`] is the global
    /// allocator.
    pub fn bytes(self) -> usize {
        self.0.bytes.load(Ordering::Relaxed)
    }

    /// The most bytes that this account has had at once.
    pub fn peak(self) -> usize {
        self.0.peak.load(Ordering::Relaxed)
    }

    /// Charges what `work` allocates to the account.
    pub fn run<R>(self, work: impl FnOnce() -> R) -> R {
        let _scope = self.enter();
        work()
    }

    /// Charges this thread's allocations to the account until the result is dropped.
    pub fn enter(self) -> Scope {
        Scope(CURRENT.replace(Some(self)))
    }
}

/// Returns to the previous account when it is dropped.
#[must_use]
pub struct Scope(Option<Account>);

impl Scope {
    /// Charges this thread's allocations to nobody until the result is dropped.
    pub fn unmetered() -> Scope {
        Scope(CURRENT.take())
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// A mutex for the state of a simulated device. What is allocated while it is locked belongs to no process.
pub(super) struct UnmeteredMutex<T>(Mutex<T>);

pub(super) struct UnmeteredGuard<'a, T> {
    value: MutexGuard<'a, T>,
    _scope: Scope,
}

impl<T> UnmeteredMutex<T> {
    pub(super) fn new(value: T) -> UnmeteredMutex<T> {
        UnmeteredMutex(Mutex::new(value))
    }

    pub(super) fn lock(&self) -> UnmeteredGuard<'_, T> {
        UnmeteredGuard { value: self.0.lock(), _scope: Scope::unmetered() }
    }
}

impl<T> Deref for UnmeteredGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for UnmeteredGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

/// The system's allocator, with accounts.
pub struct Metered;

impl Metered {
    /// The layout of a block with its header, and the header's size. The header keeps the block's alignment.
    fn with_header(layout: Layout) -> Option<(Layout, usize)> {
        Layout::new::<Option<Account>>().extend(layout).ok()
    }

    /// Writes the header of a new block, and returns the memory behind it.
    fn allocate(layout: Layout, allocate: impl FnOnce(Layout) -> *mut u8) -> *mut u8 {
        let Some((whole, header)) = Metered::with_header(layout) else { return std::ptr::null_mut() };
        let block = allocate(whole);
        let account = CURRENT.get();
        if block.is_null() {
            return block;
        }

        if let Some(Account(usage)) = account {
            usage.add(layout.size());
        }

        // SAFETY: the block has the layout `whole`, which begins with the header.
        unsafe {
            block.cast::<Option<Account>>().write(account);
            block.add(header)
        }
    }
}

// SAFETY: every block is one of the system's allocator, with a header in front that keeps the requested alignment. The
// same layout always gives the same header size, so a block is freed or resized with the address and layout that the
// system gave it.
unsafe impl GlobalAlloc for Metered {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the header makes the size positive.
        Metered::allocate(layout, |whole| unsafe { System.alloc(whole) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        Metered::allocate(layout, |whole| unsafe { System.alloc_zeroed(whole) })
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        let Some((whole, header)) = Metered::with_header(layout) else { return };
        // SAFETY: `memory` came from this allocator with `layout`, so its header is in front of it.
        unsafe {
            let block = memory.sub(header);
            if let Some(Account(usage)) = block.cast::<Option<Account>>().read() {
                usage.bytes.fetch_sub(layout.size(), Ordering::Relaxed);
            }
            System.dealloc(block, whole);
        }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let resized = Layout::from_size_align(size, layout.align()).ok().and_then(Metered::with_header);
        let Some((resized, _)) = resized else { return std::ptr::null_mut() };
        let Some((whole, header)) = Metered::with_header(layout) else { return std::ptr::null_mut() };

        // SAFETY: as in `dealloc`. The system copies the header along with the contents.
        unsafe {
            let block = System.realloc(memory.sub(header), whole, resized.size());
            if block.is_null() {
                return block;
            }
            if let Some(Account(usage)) = block.cast::<Option<Account>>().read() {
                usage.add(size.wrapping_sub(layout.size()));
            }
            block.add(header)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_stays_on_the_account_that_allocated_it() {
        let account = Account::open();
        let layout = Layout::from_size_align(8192, 4096).unwrap();
        let scope = account.enter();
        // SAFETY: each block is resized and freed once, with its layout.
        unsafe {
            let charged = Metered.alloc_zeroed(layout);
            let uncharged = (Scope::unmetered(), Metered.alloc(layout)).1;
            drop(scope);
            assert_eq!((account.bytes(), charged.addr() % 4096), (8192, 0));
            charged.write(7);
            let charged = Metered.realloc(charged, layout, 100);
            assert_eq!((account.bytes(), charged.read()), (100, 7));
            Metered.dealloc(charged, Layout::from_size_align(100, 4096).unwrap());
            Metered.dealloc(uncharged, layout);
        }
        assert_eq!(account.bytes(), 0);
    }
}
