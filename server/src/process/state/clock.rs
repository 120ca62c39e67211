//! The monotonic clock of a server, which counts from its start.
//!
//! Leases and the timeouts of sessions rest on it (R7). It is the raw clock, which no time daemon slews, plus the time
//! for which the host was suspended. A write reads it about ten times, and `Instant::elapsed` takes several times the
//! instructions of the reading itself.

use rustix::time::{ClockId, Timespec, clock_gettime};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Clock {
    /// The raw clock and the time in suspend at the start, together.
    started_ns: i64,
    /// The longest time in suspend that any thread has seen.
    suspended_ns: AtomicI64,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock::start_on(read_ns)
    }

    /// For measurements. It lacks a suspend that [`Clock::checked_uptime`] has not noticed yet.
    pub(crate) fn uptime(&self) -> Duration {
        self.uptime_on(read_ns)
    }

    /// For decisions.
    pub(crate) fn checked_uptime(&self) -> Duration {
        self.checked_uptime_on(read_ns)
    }

    fn start_on(read: impl Fn(ClockId) -> i64) -> Clock {
        let suspended = suspended_ns(&read);
        Clock { started_ns: read(ClockId::MonotonicRaw) + suspended, suspended_ns: suspended.into() }
    }

    fn uptime_on(&self, read: impl Fn(ClockId) -> i64) -> Duration {
        Duration::from_nanos((self.suspended_ns.load(Relaxed) + read(ClockId::MonotonicRaw) - self.started_ns) as u64)
    }

    fn checked_uptime_on(&self, read: impl Fn(ClockId) -> i64) -> Duration {
        let suspended = suspended_ns(&read);
        if suspended > self.suspended_ns.load(Relaxed) {
            self.suspended_ns.fetch_max(suspended, Relaxed);
        }
        self.uptime_on(read)
    }
}

/// Both clocks are slewed alike. In this order, a delay between the readings can only make the result too small.
fn suspended_ns(read: impl Fn(ClockId) -> i64) -> i64 {
    read(ClockId::Boottime) - read(ClockId::Monotonic)
}

fn read_ns(clock: ClockId) -> i64 {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(clock);
    tv_sec * 1_000_000_000 + tv_nsec
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clocks of a host that has run, been slewed, and been suspended for so many seconds.
    fn host(running: i64, slewed: i64, suspended: i64) -> impl Fn(ClockId) -> i64 {
        move |clock| match clock {
            ClockId::MonotonicRaw => running * 1_000_000_000,
            ClockId::Monotonic => (running + slewed) * 1_000_000_000,
            _ => (running + slewed + suspended) * 1_000_000_000,
        }
    }

    #[test]
    fn a_suspend_counts_and_slewing_does_not() {
        let clock = Clock::start_on(host(100, 1, 7));
        assert_eq!(clock.checked_uptime_on(host(160, 6, 7)).as_secs(), 60);
        assert_eq!(clock.checked_uptime_on(host(220, -4, 23)).as_secs(), 136);
        assert_eq!(clock.uptime_on(host(221, -4, 23)).as_secs(), 137);
    }
}
