//! Rate-limits background I/O so that it does not delay log writes.
//!
//! With back-to-back snapshots of a million nodes on the log's disk, the p99.9 of commits is 1.4 ms at 64 MiB/s, and
//! 2.3 ms at full speed. It is 0.84 ms without snapshots. The price: a snapshot takes longer, so a restart after a
//! crash replays more.

#![expect(clippy::disallowed_methods, reason = "a rate needs a clock")]

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// The rate of a series of reads or writes.
#[derive(Debug)]
pub struct Pace {
    /// Bytes per second.
    limit: Option<NonZeroU64>,
    began: Instant,
    bytes: u64,
}

impl Pace {
    /// Allows `limit` bytes per second from now on. 0: no limit.
    pub fn new(limit: u64) -> Pace {
        Pace { limit: NonZeroU64::new(limit), began: Instant::now(), bytes: 0 }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts a read or a write, and sleeps until the next one is allowed.
    pub fn after(&mut self, bytes: u64) {
        self.bytes += bytes;
        if let Some(limit) = self.limit {
            let due = Duration::from_secs_f64(self.bytes as f64 / limit.get() as f64);
            std::thread::sleep(due.saturating_sub(self.began.elapsed()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_takes_as_long_as_its_limit_says() {
        let began = Instant::now();
        let mut pace = Pace::new(1 << 20);
        for _ in 0..4 {
            pace.after(16 << 10);
        }
        assert!(began.elapsed() >= Duration::from_micros(62_500));
        assert!(pace.bytes() == 64 << 10);
        Pace::new(0).after(u64::MAX);
    }
}
