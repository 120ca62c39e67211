//! The arrival plan of one connection: when its requests are due.
//!
//! In a *closed loop* a request starts when an earlier one is answered. So a slow server gets fewer requests,
//! and the waiting time of other users never shows ("coordinated omission"). In an *open loop* the start
//! times are fixed in advance, whatever the server does. A request that cannot be sent in time is sent later,
//! and its latency still counts from the planned time.
//!
//! Arrivals are computed one at a time. So a backlog takes no memory, however far the server falls behind: it
//! is the distance between the next arrival and now.
//!
//! **Invariants**: arrival times never go back. No arrival is skipped. Nothing starts at or after `end`.
//! Times are nanoseconds since an origin that the caller defines.
//!
//! **Not here**: the clock, the choice of operations, the limit of requests in flight.

use clap::ValueEnum;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const SECOND_NS: f64 = 1e9;

/// The distribution of the arrivals in an open loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Arrivals {
    /// Evenly spaced, across all connections.
    Constant,
    /// Independent of each other, as the requests of many users: gaps are exponentially distributed.
    Poisson,
}

#[derive(Debug)]
pub enum Plan {
    /// Closed loop: a request starts when the limit in flight allows it.
    Closed,
    /// Open loop: requests start at planned times.
    Open(Schedule),
}

impl Plan {
    /// Takes the next request that is due at `now`. Returns its planned time.
    pub fn take(&mut self, now: u64, end: u64) -> Option<u64> {
        match self {
            Plan::Closed => (now < end).then_some(now),
            Plan::Open(schedule) => {
                let due = schedule.next;
                if due > now || due >= end {
                    return None;
                }
                schedule.advance();
                Some(due)
            }
        }
    }

    /// The time of the next request, if it is known and before `end`.
    pub fn due(&self, end: u64) -> Option<u64> {
        match self {
            Plan::Closed => None,
            Plan::Open(schedule) => (schedule.next < end).then_some(schedule.next),
        }
    }

    /// Passes the requests that are still due before `end` to `each`, as (time, count). A huge backlog is
    /// passed in evenly spread groups, because a billion single arrivals would take as long as the run.
    pub fn backlog(&mut self, end: u64, mut each: impl FnMut(u64, u64)) {
        const ONE_BY_ONE: u64 = 10_000;
        for _ in 0..ONE_BY_ONE {
            let Some(due) = self.due(end) else { return };
            self.take(due, end);
            each(due, 1);
        }

        let Some(from) = self.due(end) else { return };
        let Plan::Open(schedule) = self else { return };
        let remaining = ((end - from) as f64 / schedule.gap_ns).ceil() as u64;
        let groups = ONE_BY_ONE.min(remaining);
        for group in 0..groups {
            let size = remaining / groups + u64::from(group < remaining % groups);
            let at = (end - from) as f64 * group as f64 / groups as f64;
            each(from + at as u64, size);
        }
    }
}

/// The arrivals of one connection in an open loop.
#[derive(Debug)]
pub struct Schedule {
    /// Constant plan: the first arrival. Poisson plan: the last one. In ns with fractions, so that rounded
    /// gaps do not add up to a wrong rate.
    base_ns: f64,
    /// Mean time between two arrivals of this connection.
    gap_ns: f64,
    taken: u64,
    next: u64,
    /// Only for a Poisson plan.
    rng: Option<SmallRng>,
}

impl Schedule {
    /// The arrivals of connection `index` of `connections`, which together have `rate` arrivals a second from
    /// `begin` on.
    pub fn new(arrivals: Arrivals, rate: f64, index: usize, connections: usize, begin: u64, seed: u64) -> Schedule {
        assert!(rate > 0.0 && index < connections, "a positive rate, and a valid index");

        let gap_ns = SECOND_NS * connections as f64 / rate;
        let begin = begin as f64;
        match arrivals {
            // The connections take turns, so all arrivals together have equal distances.
            Arrivals::Constant => {
                let base_ns = begin + SECOND_NS * index as f64 / rate;
                Schedule { base_ns, gap_ns, taken: 0, next: base_ns.round() as u64, rng: None }
            }
            // The sum of independent Poisson processes is a Poisson process.
            Arrivals::Poisson => {
                let rng = Some(SmallRng::seed_from_u64(seed));
                let mut schedule = Schedule { base_ns: begin, gap_ns, taken: 0, next: 0, rng };
                schedule.advance();
                schedule
            }
        }
    }

    fn advance(&mut self) {
        self.taken += 1;
        match &mut self.rng {
            None => self.next = (self.base_ns + self.gap_ns * self.taken as f64).round() as u64,
            Some(rng) => {
                // 1 - u is in (0, 1], so its logarithm is finite.
                let u: f64 = rng.random();
                self.base_ns -= (1.0 - u).ln() * self.gap_ns;
                self.next = self.base_ns as u64;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn starts(plan: &mut Plan, now: u64, end: u64) -> Vec<u64> {
        std::iter::from_fn(|| plan.take(now, end)).collect()
    }

    /// The plan of the only connection.
    fn open(arrivals: Arrivals, rate: f64, seed: u64) -> Plan {
        Plan::Open(Schedule::new(arrivals, rate, 0, 1, 0, seed))
    }

    #[test]
    fn a_closed_loop_starts_now_until_the_end() {
        let mut plan = Plan::Closed;
        assert_eq!((plan.take(9, 10), plan.take(9, 10), plan.take(10, 10)), (Some(9), Some(9), None));
        assert_eq!(plan.due(10), None);
    }

    #[test]
    fn constant_arrivals_of_all_connections_have_equal_distances() {
        let plan = |index| Plan::Open(Schedule::new(Arrivals::Constant, 1000.0, index, 3, 0, 0));
        let mut row: Vec<u64> = (0..3).flat_map(|index| starts(&mut plan(index), SECOND, SECOND)).collect();
        row.sort_unstable();
        assert_eq!(row.len(), 1000);
        assert!(row.iter().enumerate().all(|(n, at)| at.abs_diff(n as u64 * 1_000_000) <= 1), "{row:?}");
    }

    #[test]
    fn gaps_with_fractions_of_a_nanosecond_do_not_drift() {
        // 3 a second: the 3,000,000th arrival is due after exactly a million seconds. Gaps rounded to whole
        // ns would add up to an error of 3,000,000 times a third of a ns.
        let mut plan = open(Arrivals::Constant, 3.0, 0);
        let mut last = 0;
        while let Some(at) = plan.take(u64::MAX, 1_000_000 * SECOND + 1) {
            last = at;
        }
        assert_eq!(last, 1_000_000 * SECOND);
    }

    #[test]
    fn late_requests_keep_their_planned_times() {
        let mut plan = open(Arrivals::Constant, 10.0, 0);
        assert_eq!(starts(&mut plan, 250_000_000, SECOND), [0, 100_000_000, 200_000_000]);
        assert_eq!(plan.due(SECOND), Some(300_000_000));
        assert_eq!(plan.due(300_000_000), None);
    }

    #[test]
    fn poisson_arrivals_have_the_rate_and_the_spread() {
        let mut plan = Plan::Open(Schedule::new(Arrivals::Poisson, 200_000.0, 0, 2, 0, 7));
        let all = starts(&mut plan, SECOND, SECOND);
        assert!(all.is_sorted());
        assert!(all.len().abs_diff(100_000) < 2_000, "{} arrivals", all.len());
        // The standard deviation of exponential gaps equals their mean.
        let gaps: Vec<f64> = all.windows(2).map(|pair| (pair[1] - pair[0]) as f64).collect();
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        let deviation = (gaps.iter().map(|gap| (gap - mean).powi(2)).sum::<f64>() / gaps.len() as f64).sqrt();
        assert!((deviation / mean - 1.0).abs() < 0.05, "deviation {deviation}, mean {mean}");
    }

    #[test]
    fn a_seed_fixes_a_poisson_plan() {
        let of = |seed| starts(&mut open(Arrivals::Poisson, 1000.0, seed), SECOND, SECOND);
        assert_eq!(of(1), of(1));
        assert_ne!(of(1), of(2));
    }

    #[test]
    fn a_grouped_backlog_is_complete() {
        for rate in [5_000.0, 123_456.0] {
            let mut count = 0;
            let mut last = 0;
            open(Arrivals::Constant, rate, 0).backlog(SECOND, |at, size| {
                assert!(at >= last);
                assert!(at < SECOND);
                count += size;
                last = at;
            });
            assert!(count.abs_diff(rate as u64) <= 1, "{count}");
        }
        Plan::Closed.backlog(SECOND, |_, _| panic!("a closed loop has no backlog"));
    }
}
