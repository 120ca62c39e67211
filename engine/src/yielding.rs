//! Lets long CPU-bound work yield to the threads on the commit path.
//!
//! Linux often lets a running thread finish its time slice of several milliseconds before it schedules one that has
//! woken up. The kernel worker that completes a log write cannot move to another CPU, so it waits for that long. Long
//! work therefore calls [`Yielder::yield_if_due`] between short steps, while it holds no lock.
//!
//! A lower scheduling class would starve the work on a saturated host. It would also cause priority inversion, because
//! the thread could be descheduled for long with the tree's lock held.
//!
//! **Invariant**: apart from one `BURST` and the last yield, a thread spends no more time in yields than outside them.
//! So yielding at most doubles the duration of its work.

#![expect(clippy::disallowed_methods, reason = "the budget needs a clock")]

use std::time::{Duration, Instant};

/// The bytes that one step should compress or decode. That takes about 50 µs.
pub(crate) const STEP_BYTES: usize = 16 << 10;
/// The minimum time between two yields, which keeps the cost of the system call near one percent.
const INTERVAL: Duration = Duration::from_micros(25);
/// The most time that a thread can save up for yields.
const BURST: Duration = Duration::from_millis(10);

/// Yields the calling thread's CPU, within a budget.
#[derive(Debug)]
pub struct Yielder {
    began: Instant,
    budget: Budget,
}

impl Default for Yielder {
    fn default() -> Yielder {
        Yielder { began: Instant::now(), budget: Budget::new() }
    }
}

impl Yielder {
    /// Lets the threads run that wait for this CPU, if the budget allows it. The caller must hold no lock.
    pub fn yield_if_due(&mut self) {
        let before = self.began.elapsed();
        if self.budget.is_due(before) {
            std::thread::yield_now();
            self.budget.record(before, self.began.elapsed());
        }
    }
}

/// A token bucket of time: work fills it, and yields drain it.
#[derive(Debug)]
struct Budget {
    credit: Duration,
    /// When the last yield ended, plus the time by which it exceeded the credit.
    earns_from: Duration,
}

impl Budget {
    fn new() -> Budget {
        Budget { credit: BURST, earns_from: Duration::ZERO }
    }

    fn is_due(&self, now: Duration) -> bool {
        now >= self.earns_from + INTERVAL
    }

    fn record(&mut self, yielded_at: Duration, resumed_at: Duration) {
        let credit = BURST.min(self.credit + (yielded_at - self.earns_from));
        let spent = resumed_at - yielded_at;

        self.credit = credit.saturating_sub(spent);
        self.earns_from = resumed_at + spent.saturating_sub(credit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS: u32 = 20_000;
    const STEP: Duration = Duration::from_micros(50);

    /// Simulates a second of work, in which a yield after step `n` lasts for `wait(n)`. Returns the number of yields
    /// and the elapsed time.
    fn simulate(wait: impl Fn(u32) -> Duration) -> (u32, Duration) {
        let mut budget = Budget::new();
        let mut now = Duration::ZERO;
        let mut yields = 0;

        for step in 0..STEPS {
            now += STEP;
            if budget.is_due(now) {
                budget.record(now, now + wait(step));
                now += wait(step);
                yields += 1;
            }
        }
        (yields, now)
    }

    #[test]
    fn occasional_long_waits_do_not_suspend_yielding() {
        let (yields, _) = simulate(|step| Duration::from_millis(if step % 200 == 0 { 4 } else { 0 }));
        assert_eq!(yields, STEPS);
    }

    #[test]
    fn a_saturated_cpu_at_most_doubles_the_duration() {
        for wait in [100, 4_000, 100_000].map(Duration::from_micros) {
            let (_, elapsed) = simulate(|_| wait);
            assert!(elapsed.abs_diff(2 * STEPS * STEP) <= BURST + wait, "{elapsed:?} with yields of {wait:?}");
        }
    }
}
