//! The journal of a run: one human-readable line per event.
//!
//! The journal is thread-local, so that the panic hook can read it. The hook runs in the thread that
//! panicked, and has no other access to the run.

use std::cell::{Cell, RefCell};
use std::time::Duration;

thread_local! {
    static LINES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
    static STEP: Cell<u64> = const { Cell::new(0) };
}

/// Begins a run in this thread. `writes` keeps its lines; without it, only steps are counted.
pub fn begin(writes: bool) {
    LINES.set(writes.then(Vec::new));
    STEP.set(0);
}

pub(super) fn step(number: u64) {
    STEP.set(number);
}

pub fn current_step() -> u64 {
    STEP.get()
}

/// Adds a line about the member `who`, or about the whole ensemble.
pub(super) fn record(step: u64, now: Duration, who: Option<usize>, what: impl FnOnce() -> String) {
    LINES.with_borrow_mut(|lines| {
        if let Some(lines) = lines {
            let who = who.map_or(String::new(), |member| format!("server {}", member + 1));
            lines.push(format!("{step:>7} {:>11.3} ms  {who:<9} {}", now.as_secs_f64() * 1e3, what()));
        }
    });
}

/// Takes all lines of this thread's run.
pub fn take() -> Vec<String> {
    LINES.take().unwrap_or_default()
}
