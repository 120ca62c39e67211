//! The primitives of the model checker, in place of those in `src/sync.rs` and `net/src/sync.rs`.
//!
//! The checker cannot look into a queue of crossbeam. So a queue is one step here, with a lock around it. A
//! bounded one has capacity for one item, whatever was requested, so that a few steps fill it.

use loom::sync::RwLock as CheckedLock;
use loom::sync::atomic::AtomicBool as CheckedBool;
use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

pub(crate) use loom::sync::atomic::{AtomicI64, Ordering};
pub(crate) use loom::sync::{Condvar, Mutex};

pub(crate) const NO_PANIC: &str = "a panic ends the scenario";

/// One attempt is enough, because the checker tries it at every point.
pub(crate) fn spin<T>(mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    attempt()
}

/// A flag. The checker knows the order of two stores only if one happens before the other. But each swap comes after
/// all earlier stores, as on real machines.
#[derive(Debug)]
pub(crate) struct AtomicBool(CheckedBool);

impl AtomicBool {
    pub(crate) fn new(value: bool) -> AtomicBool {
        AtomicBool(CheckedBool::new(value))
    }

    pub(crate) fn load(&self, order: Ordering) -> bool {
        self.0.load(order)
    }

    pub(crate) fn store(&self, value: bool, order: Ordering) {
        self.0.swap(value, order);
    }

    pub(crate) fn swap(&self, value: bool, order: Ordering) -> bool {
        self.0.swap(value, order)
    }
}

thread_local! {
    /// A deliberate bug: fences do nothing.
    pub(crate) static FENCES_ARE_MISSING: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn fence(order: Ordering) {
    if !FENCES_ARE_MISSING.get() {
        loom::sync::atomic::fence(order);
    }
}

/// A queue with a capacity of one item.
pub(crate) struct ArrayQueue<T>(Mutex<Option<T>>);

impl<T> ArrayQueue<T> {
    pub(crate) fn new(_: usize) -> ArrayQueue<T> {
        ArrayQueue(Mutex::new(None))
    }

    pub(crate) fn push(&self, item: T) -> Result<(), T> {
        let mut slot = self.0.lock().unwrap();
        match *slot {
            Some(_) => Err(item),
            None => {
                *slot = Some(item);
                Ok(())
            }
        }
    }

    pub(crate) fn pop(&self) -> Option<T> {
        self.0.lock().unwrap().take()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().unwrap().is_none()
    }

    pub(crate) fn is_full(&self) -> bool {
        !self.is_empty()
    }
}

pub(crate) struct SegQueue<T>(Mutex<VecDeque<T>>);

impl<T> SegQueue<T> {
    pub(crate) fn new() -> SegQueue<T> {
        SegQueue(Mutex::default())
    }

    pub(crate) fn push(&self, item: T) {
        self.0.lock().unwrap().push_back(item);
    }

    pub(crate) fn pop(&self) -> Option<T> {
        self.0.lock().unwrap().pop_front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().unwrap().is_empty()
    }
}

pub(crate) type RwLockReadGuard<'a, T> =
    Guard<parking_lot::RwLockReadGuard<'a, T>, loom::sync::RwLockReadGuard<'a, ()>>;

/// A lock of `parking_lot`, because the engine's functions take one. The checker decides who gets it first.
pub(crate) struct RwLock<T> {
    order: CheckedLock<()>,
    lock: parking_lot::RwLock<T>,
}

impl<T> RwLock<T> {
    pub(crate) fn new(value: T) -> RwLock<T> {
        RwLock { order: CheckedLock::new(()), lock: parking_lot::RwLock::new(value) }
    }

    pub(crate) fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
        let turn = self.order.try_read().ok()?;
        Some(Guard { value: self.lock.read(), _turn: turn })
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        let turn = self.order.read().unwrap();
        Guard { value: self.lock.read(), _turn: turn }
    }

    pub(crate) fn write(&self) -> impl DerefMut<Target = T> {
        let turn = self.order.write().unwrap();
        Guard { value: self.lock.write(), _turn: turn }
    }

    /// The checker does not show a waiting writer. Readers only yield earlier for one.
    pub(crate) fn has_waiting_writer(&self) -> bool {
        false
    }
}

/// For the engine's snapshots, which are not tested here.
impl<T> Deref for RwLock<T> {
    type Target = parking_lot::RwLock<T>;

    fn deref(&self) -> &parking_lot::RwLock<T> {
        &self.lock
    }
}

/// The fields are dropped in this order, so the checker's lock is held longer.
pub(crate) struct Guard<V, T> {
    value: V,
    _turn: T,
}

impl<V: Deref, T> Deref for Guard<V, T> {
    type Target = V::Target;

    fn deref(&self) -> &V::Target {
        &self.value
    }
}

impl<V: DerefMut, T> DerefMut for Guard<V, T> {
    fn deref_mut(&mut self) -> &mut V::Target {
        &mut self.value
    }
}

/// The poll in which a thread sleeps, with nothing but the eventfd of its [`Waker`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Poll(Arc<(Mutex<bool>, Condvar)>);

pub(crate) type Registry = Poll;
pub(crate) struct Token;

impl Poll {
    pub(crate) fn sleep(&self) {
        let (woken, changed) = &*self.0;
        let mut woken = woken.lock().unwrap();
        while !std::mem::take(&mut *woken) {
            woken = changed.wait(woken).unwrap();
        }
    }
}

#[derive(Debug)]
pub(crate) struct Waker(Poll);

impl Waker {
    pub(crate) fn new(poll: &Poll, _: Token) -> io::Result<Waker> {
        Ok(Waker(poll.clone()))
    }

    pub(crate) fn descriptor(&self) -> std::os::fd::RawFd {
        unreachable!("there is no ring")
    }

    pub(crate) fn wake(&self) -> io::Result<()> {
        let (woken, changed) = &*self.0.0;
        *woken.lock().unwrap() = true;
        changed.notify_one();
        Ok(())
    }
}
