//! The lock, the queues and the atomics that the cores share.
//!
//! They have a module of their own because `tests/interleavings` compiles [`crate::event_loop`] with those of a model
//! checker instead.

use crossbeam::utils::Backoff;

pub(crate) use crossbeam::queue::{ArrayQueue, SegQueue};
pub(crate) use parking_lot::{RwLock, RwLockReadGuard};
pub(crate) use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
// This `Condvar` wakes all waiters with one system call. That of `parking_lot` wakes them one after the other.
pub(crate) use std::sync::{Condvar, Mutex};

/// Why a [`Mutex`] is not poisoned.
pub(crate) const NO_PANIC: &str = "a panic ends the server";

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
