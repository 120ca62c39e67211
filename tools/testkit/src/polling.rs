//! Waiting for conditions. A timeout here only bounds a test that hangs; it is no assertion about speed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Upper bound for any single wait in a test. A longer wait counts as a failure.
pub const WAIT_MAX: Duration = Duration::from_secs(30);

/// Calls `check` until it returns a value. Returns `None` after `timeout`.
#[must_use]
pub fn poll<T>(timeout: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        // The last check begins after the deadline, so a pause of this thread alone cannot fail the wait.
        let is_last = Instant::now() >= deadline;
        match check() {
            None if !is_last => std::thread::sleep(Duration::from_millis(5)),
            found => return found,
        }
    }
}

/// Calls `check` until it returns a value. Panics after [`WAIT_MAX`].
#[track_caller]
pub fn eventually<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    eventually_within(WAIT_MAX, what, check)
}

/// Calls `check` until it returns a value. Panics after `timeout`.
#[track_caller]
pub fn eventually_within<T>(timeout: Duration, what: &str, check: impl FnMut() -> Option<T>) -> T {
    let Some(found) = poll(timeout, check) else { panic!("timed out waiting until {what}") };
    found
}

/// Waits until a condition holds. Panics after [`WAIT_MAX`].
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()));
}

/// Returns how long `action` took.
pub fn timed(action: impl FnOnce()) -> Duration {
    let began = Instant::now();
    action();
    began.elapsed()
}

/// Sets the flag when it is dropped, so that the threads of a scope stop even after a panic.
pub struct StopGuard<'a>(pub &'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
