//! Limits the rate of the progress messages of long work, and estimates its remaining time.

#![expect(clippy::disallowed_methods, reason = "the times are only logged")]

use std::time::{Duration, Instant};

pub(crate) struct ProgressTimer {
    interval: Duration,
    began: Instant,
    reported: Instant,
}

impl ProgressTimer {
    /// The work begins now, and is reported once per `interval`.
    pub(crate) fn start(interval: Duration) -> ProgressTimer {
        let now = Instant::now();
        ProgressTimer { interval, began: now, reported: now }
    }

    pub(crate) fn is_due(&mut self) -> bool {
        let is_due = self.reported.elapsed() >= self.interval;
        if is_due {
            self.reported = Instant::now();
        }
        is_due
    }

    /// Describes how much is done, and how long the rest will take at the same rate.
    pub(crate) fn describe(&self, done_bytes: u64, total_bytes: u64) -> String {
        describe(done_bytes, total_bytes, self.began.elapsed())
    }

    /// How many seconds the rest of `total` will take at the same rate.
    pub(crate) fn seconds_left(&self, done: u64, total: u64) -> u64 {
        seconds_left(done, total, self.began.elapsed())
    }
}

fn describe(done_bytes: u64, total_bytes: u64, elapsed: Duration) -> String {
    let seconds = seconds_left(done_bytes, total_bytes, elapsed);
    format!("{} of {} MiB, about {seconds} s left", done_bytes >> 20, total_bytes.max(done_bytes) >> 20)
}

/// The total may be an estimate, and below `done`.
fn seconds_left(done: u64, total: u64, elapsed: Duration) -> u64 {
    (elapsed.as_secs_f64() * total.saturating_sub(done) as f64 / done.max(1) as f64).ceil() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_follows_from_the_rate_so_far() {
        assert_eq!(describe(100 << 20, 400 << 20, Duration::from_secs(5)), "100 of 400 MiB, about 15 s left");
        assert_eq!(describe(9 << 20, 8 << 20, Duration::from_secs(5)), "9 of 9 MiB, about 0 s left");
    }
}
