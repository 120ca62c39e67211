//! The clock and the wake-ups, which the cores of a server share.
//!
//! **Not here**: the I/O of a single core ([`crate::event_loop::CoreEnvironment`]).

use std::time::Duration;

/// What the cores need from the process or simulation that runs them.
pub trait Host: Send + Sync {
    /// Time since the server's start, for measurements.
    fn uptime(&self) -> Duration;
    /// Wakes a core that sleeps or is about to sleep.
    fn wake(&self, core: usize);
    /// Like [`Host::wake`]. Returns true if that has taken a system call, after which the core begins a new turn.
    fn wake_from_sleep(&self, core: usize) -> bool {
        self.wake(core);
        true
    }
    /// Returns true to make a reader yield although no write waits. A host that runs one core at a time has no lock
    /// contention, and injects it here.
    fn injects_contention(&self) -> bool {
        false
    }
}
