//! Counts the separate stalls behind the slowest requests.
//!
//! While a disk or a server stalls, every request that falls due has to wait. In an open loop, a single stall of 89 ms
//! can account for the slowest 1 % of a run. A percentile can therefore be based on many requests but only one event,
//! which may not recur in the next run.
//!
//! The longest latency in each short time slot is kept. The longest of all represents one stall and absorbs the others
//! that overlap it in time. The longest remaining one represents the next stall, and so on.
//!
//! **Invariants**: recording does not allocate. The memory has a bound, however long the run is. No wait counts for two
//! stalls.
//!
//! **Not here**: why something stalled ([`crate::host::origin`], `load::slow_writes` in the program).

use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

const MS: u64 = 1_000_000;
/// Most slots of a run. None is shorter than a millisecond.
const SLOTS_MAX: u64 = 10_000;
/// Waits that are closer together than this belong to the same stall.
const APART: u64 = 10 * MS;
/// Most stalls of a run that are told apart.
pub(crate) const STALLS_MAX: usize = 100;

/// A percentile that rests on fewer stalls says little about the next run.
pub const ENOUGH: u64 = 10;

/// How long a run has to be until a percentile rests on [`ENOUGH`] stalls, if it rests on `stalls` after this `length`.
/// The unit is that of `length`.
pub fn length_needed(length: f64, stalls: u64) -> f64 {
    length * ENOUGH as f64 / stalls.max(1) as f64
}

/// The wait that stands for a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    /// How long it was, in ns.
    pub ns: u64,
    /// When the request was due that waited, in ns.
    pub due: u64,
}

/// The longest wait of the requests that were due in each slot of time, in ns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Waits {
    from: u64,
    slot: u64,
    longest: Vec<u64>,
    /// When the request was due that waited longest. Other workers have clocks of their own, and do not tell.
    #[serde(skip)]
    due: Vec<u64>,
}

impl Waits {
    /// For requests that are due from `from` to `end`, in ns.
    pub fn new(from: u64, end: u64) -> Waits {
        let length = end.saturating_sub(from);
        let slot = length.div_ceil(SLOTS_MAX).max(MS);
        let slots = length.div_ceil(slot) as usize;
        Waits { from, slot, longest: vec![0; slots], due: vec![0; slots] }
    }

    /// Records how long a request waited that was due at `due`.
    pub fn record(&mut self, due: u64, ns: u64) {
        let slot = (due.saturating_sub(self.from) / self.slot) as usize;
        if let Some(longest) = self.longest.get_mut(slot)
            && *longest < ns
        {
            *longest = ns;
            self.due[slot] = due;
        }
    }

    pub fn add(&mut self, other: &Waits) {
        for (slot, theirs) in other.longest.iter().enumerate().take(self.longest.len()) {
            if self.longest[slot] < *theirs {
                let begin = self.from + slot as u64 * self.slot;
                self.longest[slot] = *theirs;
                self.due[slot] = other.due.get(slot).copied().unwrap_or(begin);
            }
        }
    }

    /// The stalls, longest first, at most [`STALLS_MAX`].
    pub fn stalls(&self) -> Vec<Stall> {
        let waits = self.longest.iter().zip(&self.due).filter(|(ns, _)| **ns > 0);
        let mut waits: Vec<Stall> = waits.map(|(ns, due)| Stall { ns: *ns, due: *due }).collect();
        waits.sort_unstable_by_key(|wait| Reverse((wait.ns, wait.due)));

        let mut stalls: Vec<Stall> = Vec::new();
        for wait in waits {
            let is_before = |one: &Stall, other: &Stall| one.due + one.ns + APART <= other.due;
            if stalls.iter().all(|stall| is_before(&wait, stall) || is_before(stall, &wait)) {
                stalls.push(wait);
                if stalls.len() == STALLS_MAX {
                    break;
                }
            }
        }
        stalls
    }
}

/// The number of `stalls` that a percentile of this many µs rests on: those that took as long or longer. Histograms
/// round, so slightly shorter ones count as well.
pub fn behind(stalls: &[u64], percentile_us: f64) -> u64 {
    stalls.iter().filter(|ns| **ns as f64 / 1e3 >= percentile_us * 0.995).count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A second with 2,000 requests, each of which takes 100 µs unless the server stalls (from, length in ms).
    fn open_loop(stalls: &[(u64, u64)]) -> Waits {
        let mut waits = Waits::new(7, 7 + 1000 * MS);
        for due in (0..1000 * MS).step_by(MS as usize / 2) {
            let stall = stalls.iter().find(|(from, length)| (from * MS..(from + length) * MS).contains(&due));
            waits.record(7 + due, stall.map_or(0, |(from, length)| (from + length) * MS - due) + MS / 10);
        }
        waits
    }

    fn lengths(stalls: &[Stall]) -> Vec<u64> {
        stalls.iter().map(|stall| stall.ns).collect()
    }

    #[test]
    fn all_requests_of_a_stall_count_once() {
        let stalls = open_loop(&[(300, 89), (700, 40)]).stalls();
        let stall = |from: u64, ms: u64| Stall { ns: ms * MS + MS / 10, due: 7 + from * MS };
        assert_eq!(stalls[..2], [stall(300, 89), stall(700, 40)]);
        let stalls = lengths(&stalls);
        assert_eq!((behind(&stalls, 60_000.0), behind(&stalls, 20_000.0)), (1, 2));
        assert_eq!((length_needed(1.0, 2), length_needed(1.0, 0)), (5.0, 10.0));
        // The others are the usual requests, which are everywhere.
        assert!((40..=STALLS_MAX as u64).contains(&behind(&stalls, 100.0)), "{stalls:?}");
        assert!(Waits::new(5, 5).stalls().is_empty());
    }

    #[test]
    fn threads_that_wait_for_the_same_stall_do_not_count_twice() {
        let mut one = open_loop(&[(300, 89)]);
        one.add(&open_loop(&[(310, 79), (600, 50)]));
        assert_eq!(behind(&lengths(&one.stalls()), 30_000.0), 2);
    }

    #[test]
    fn a_long_run_keeps_a_bounded_number_of_slots() {
        let day = 86_400_000 * MS;
        let mut waits = Waits::new(0, day);
        assert_eq!(waits.longest.len() as u64, SLOTS_MAX);
        for nth in 0..SLOTS_MAX {
            waits.record(nth * (day / SLOTS_MAX), MS + nth);
        }
        assert_eq!(waits.stalls().len(), STALLS_MAX, "slow requests that are everywhere are not one stall");
    }
}
