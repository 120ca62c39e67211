//! The lock, the queues and the atomics that the cores share.
//!
//! They have a module of their own because `tests/interleavings` compiles [`crate::event_loop`] with those of a model
//! checker instead.

use crossbeam::utils::Backoff;
use std::ops::Deref;

pub(crate) use crossbeam::queue::{ArrayQueue, SegQueue};
pub(crate) use parking_lot::RwLockReadGuard;
pub(crate) use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
// This `Condvar` wakes all waiters with one system call. That of `parking_lot` wakes them one after the other.
pub(crate) use std::sync::{Condvar, Mutex};

/// Why a [`Mutex`] is not poisoned.
pub(crate) const NO_PANIC: &str = "a panic ends the server";

/// A lock with one writer, whose readers can see that it waits without writing to the lock's cache line.
pub struct RwLock<T> {
    has_waiting_writer: AtomicBool,
    lock: parking_lot::RwLock<T>,
}

impl<T> RwLock<T> {
    pub(crate) fn new(value: T) -> RwLock<T> {
        RwLock { has_waiting_writer: AtomicBool::new(false), lock: parking_lot::RwLock::new(value) }
    }

    pub fn write(&self) -> parking_lot::RwLockWriteGuard<'_, T> {
        if let Some(guard) = self.lock.try_write() {
            return guard;
        }

        self.has_waiting_writer.store(true, Ordering::Relaxed);
        let guard = self.lock.write();
        self.has_waiting_writer.store(false, Ordering::Relaxed);
        guard
    }

    pub(crate) fn has_waiting_writer(&self) -> bool {
        self.has_waiting_writer.load(Ordering::Relaxed)
    }
}

impl<T> Deref for RwLock<T> {
    type Target = parking_lot::RwLock<T>;

    fn deref(&self) -> &parking_lot::RwLock<T> {
        &self.lock
    }
}

/// Repeats `attempt` for a few microseconds. The number of attempts is fixed, and the last ones yield the CPU.
pub(crate) fn spin<T>(mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let backoff = Backoff::new();
    loop {
        let result = attempt();
        if result.is_some() || backoff.is_completed() {
            return result;
        }
        backoff.snooze();
    }
}
