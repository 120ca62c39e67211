//! The monotonic clock of a server, which counts from its start.
//!
//! A write reads it about ten times, and `Instant::elapsed` takes several times the instructions of the reading itself.

use rustix::time::{ClockId, Timespec, clock_gettime};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    started_ns: u64,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock { started_ns: monotonic_ns() }
    }

    pub(crate) fn uptime(self) -> Duration {
        Duration::from_nanos(monotonic_ns() - self.started_ns)
    }
}

fn monotonic_ns() -> u64 {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(ClockId::Monotonic);
    tv_sec as u64 * 1_000_000_000 + tv_nsec as u64
}
