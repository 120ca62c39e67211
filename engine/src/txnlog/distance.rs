//! Decides how far apart the writes of the log begin while the host of a virtual machine takes processor time away.
//!
//! A host gives each virtual machine a share of its processors, and charges it for the work of its disk. Thousands of
//! small durable writes per second can use up that share. Then the whole machine stands still for 10 to 20 ms, again
//! and again, and shows that as *stolen* time. Fewer and larger writes prevent it: each of them waits for less than a
//! millisecond.
//!
//! ```text
//! stolen time ──> 400 us apart ──> still stolen: 600 us apart ──> no better: at once again
//!                     └── helps: kept, and now and then tried without
//! ```
//!
//! Without stolen time a write never waits here. Nor does a write that comes late enough by itself.
//!
//! **Invariants**: no clock; the same looks always give the same distance. What does not help ends, and the pause
//! before it is tried again doubles each time, until nothing is stolen for as long. Only a load of
//! another size need not wait for that.
//!
//! **Not here**: how a batch waits ([`super::group`]), and who reads the stolen time (the server).

use std::time::Duration;

/// The distances between the beginnings of two writes, from none to the largest.
const DISTANCES: [Duration; 3] = [Duration::ZERO, Duration::from_micros(400), Duration::from_micros(600)];
/// Looks that are enough for a change, in stolen parts of one processor's time that add up. A single pause of the machine is less.
const ENOUGH: f64 = 0.2;
/// What is left of a sum with the next look.
const FADES: f64 = 0.8;
/// The largest distance helps if at most this part is still stolen, after this many looks. Single looks differ by half, because the
/// kernel counts in steps of 10 ms.
const HELPS: (f64, u32) = (0.75, 8);
/// Transactions per write, below which waiting gathers nothing: a client that waits for each reply only becomes slower.
const GATHERS: f64 = 1.25;
/// Transactions per write, below which not even the pauses of the machine have gathered any. Then no distance is tried.
const MAY_GATHER: f64 = 1.02;
/// Looks after which a distance is tried again, or the log is tried without one, at first and at most. There are four in a second.
/// Each attempt without costs half a second of pauses if they come back.
const PATIENCE: u32 = 480;
const PATIENCE_MAX: u32 = 14_400;

/// The distance, and what it is based on.
#[derive(Debug)]
pub(super) struct WriteDistance {
    /// The current one of [`DISTANCES`].
    step: usize,
    /// What was stolen since the last step.
    stolen: Stolen,
    /// How much was stolen in a look before the first step.
    before: f64,
    /// Looks since the last step.
    looks: u32,
    /// Looks without a distance before another attempt is allowed.
    rest: u32,
    patience: u32,
    /// The loads that have to wait for that: a bit for each power of two of the transactions in a look.
    tried: u64,
}

/// A sum of looks in which the newest ones count most.
#[derive(Debug, Default)]
struct Stolen {
    sum: f64,
    looks: f64,
}

impl Stolen {
    fn add(&mut self, stolen: f64) {
        *self = Stolen { sum: self.sum * FADES + stolen, looks: self.looks * FADES + 1.0 };
    }

    fn mean(&self) -> f64 {
        self.sum / self.looks
    }
}

impl WriteDistance {
    pub(super) fn new() -> WriteDistance {
        WriteDistance {
            step: 0,
            stolen: Stolen::default(),
            before: 0.0,
            looks: 0,
            rest: 0,
            patience: PATIENCE,
            tried: 0,
        }
    }

    /// The current distance.
    pub(super) fn distance(&self) -> Duration {
        DISTANCES[self.step]
    }

    /// A look at a short time in which the log was busy: its transactions, the stolen part of one processor's time, and how many
    /// transactions were in a write on average.
    pub(super) fn look(&mut self, records: u64, stolen: f64, per_write: f64) {
        self.stolen.add(stolen);
        self.looks = self.looks.saturating_add(1);
        let is_stolen = self.stolen.sum >= ENOUGH;
        let is_last = self.step + 1 == DISTANCES.len();
        let (part_max, looks_min) = HELPS;
        let is_in_vain = is_last && is_stolen && self.looks >= looks_min && self.stolen.mean() > self.before * part_max;
        // The pause is over, or the distance has helped.
        if self.looks > if self.step == 0 { self.rest } else { 4 * looks_min } {
            self.tried = 0;
        }
        let load = 1 << records.max(1).ilog2();
        let may_step = if self.step == 0 { self.tried & load == 0 } else { !is_last };
        if per_write < MAY_GATHER {
            // This says nothing about the next clients, so they need not wait for an attempt.
            if self.step > 0 {
                self.change(0, 0);
            }
        } else if self.step > 0 && per_write < GATHERS {
            // One look has shown this, so the next attempt need not be far away. There may be more clients then.
            self.change(0, PATIENCE);
        } else if is_in_vain {
            self.change(0, self.patience);
            self.wait_longer();
        } else if is_stolen && may_step {
            if self.step == 0 {
                // After a calm time, the mean is far less than what is stolen now.
                self.before = self.stolen.mean().max(stolen);
                self.tried |= load;
            }
            self.change(self.step + 1, 0);
        } else if self.looks >= self.rest.saturating_add(self.patience) {
            if self.step == 0 {
                self.patience = PATIENCE;
            } else {
                // Only without a distance does it show whether one still helps.
                self.change(0, 0);
                self.wait_longer();
            }
        }
    }

    fn change(&mut self, step: usize, rest: u32) {
        (self.step, self.rest, self.stolen, self.looks) = (step, rest, Stolen::default(), 0);
    }

    fn wait_longer(&mut self) {
        self.patience = (self.patience * 2).min(PATIENCE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORDS: u64 = 1250;

    /// Looks at a machine on which `stolen` is taken away at each distance in µs. Returns the distances in µs.
    fn course(looks: usize, per_write: f64, stolen: impl Fn(u128) -> f64) -> Vec<u128> {
        let mut pace = WriteDistance::new();
        let look = |_| {
            pace.look(RECORDS, stolen(pace.distance().as_micros()), per_write);
            pace.distance().as_micros()
        };
        (0..looks).map(look).collect()
    }

    fn part_at(course: &[u128], us: u128) -> f64 {
        course.iter().filter(|at| **at == us).count() as f64 / course.len() as f64
    }

    #[test]
    fn the_smallest_distance_that_ends_the_pauses_is_kept() {
        assert_eq!(course(4, 2.0, |us| if us < 600 { 0.3 } else { 0.0 }), [400, 600, 600, 600]);
        let long = course(20_000, 2.0, |us| if us < 400 { 0.3 } else { 0.0 });
        assert_eq!(long[..4], [400; 4]);
        assert!(part_at(&long, 400) > 0.99, "it is rarely tried without");
    }

    #[test]
    fn nothing_waits_without_stolen_time_or_after_one_pause() {
        assert!(course(1000, 5.0, |_| 0.03).iter().all(|us| *us == 0));
        let mut pace = WriteDistance::new();
        [0.16, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.12].into_iter().for_each(|stolen| pace.look(RECORDS, stolen, 5.0));
        assert_eq!(pace.distance(), Duration::ZERO);
    }

    #[test]
    fn what_does_not_help_ends_and_is_rarely_tried_again() {
        for (per_write, what) in [(2.0, "a neighbour takes the time"), (1.1, "few writes come together")] {
            let long = course(20_000, per_write, |_| 0.3);
            assert!(part_at(&long, 0) > 0.99, "{what}");
            assert!(long[10_000..].iter().any(|us| *us > 0), "{what}, but that may change");
        }
    }

    /// Regression: a distance stayed for ever if a little was stolen all the time, or less than in the look before the first step.
    #[test]
    fn no_distance_stays_for_ever_without_helping() {
        for (first, later) in [(0.25, 0.03), (1.5, 0.5)] {
            let mut pace = WriteDistance::new();
            let mut apart = 0;
            for look in 0..100_000 {
                pace.look(RECORDS, if look % 50_000 < 2 { first } else { later }, 2.0);
                apart += u32::from(pace.distance() > Duration::ZERO);
            }
            assert!(apart < 5000, "{later}: {apart} looks");
        }
    }

    /// Regression: the mean of a calm time was taken for what was stolen before, so a distance that helped was given up.
    #[test]
    fn what_helps_after_a_calm_time_is_kept() {
        let mut pace = WriteDistance::new();
        (0..40).for_each(|_| pace.look(RECORDS, 0.0, 2.0));
        for _ in 0..100 {
            pace.look(RECORDS, if pace.distance() < DISTANCES[2] { 0.5 } else { 0.08 }, 2.0);
        }
        assert_eq!(pace.distance(), DISTANCES[2]);
    }

    /// Regression: a distance that halved the pauses was given up in three of four runs. These looks were measured.
    #[test]
    fn what_halves_the_pauses_is_kept_although_the_looks_differ() {
        let mut pace = WriteDistance::new();
        [0.16, 0.2, 0.12, 0.08, 0.12].into_iter().for_each(|stolen| pace.look(RECORDS, stolen, 2.2));
        for stolen in [0.08, 0.12, 0.12, 0.16, 0.08, 0.16, 0.08, 0.12, 0.08, 0.08].repeat(40) {
            pace.look(RECORDS, stolen, 3.3);
            assert_eq!(pace.distance(), DISTANCES[2]);
        }
    }

    /// Regression: what had not helped one load was not tried for the next one, for minutes.
    #[test]
    fn each_size_of_load_gets_one_attempt() {
        let mut pace = WriteDistance::new();
        let is_tried = |records| {
            let look = |_| {
                pace.look(records, 0.3, 2.0);
                pace.distance()
            };
            (0..40).map(look).max() > Some(Duration::ZERO)
        };
        assert_eq!([60_000, 50_000, 1250, 60_000, 1300].map(is_tried), [true, false, true, false, false]);
    }

    /// Regression: after a job with one client, the pauses of the next job were left alone for minutes.
    #[test]
    fn one_client_never_waits_and_does_not_spoil_it_for_many() {
        let mut pace = WriteDistance::new();
        for _ in 0..3 {
            for _ in 0..1000 {
                pace.look(RECORDS, 0.3, 1.0);
                assert_eq!(pace.distance(), Duration::ZERO);
            }
            pace.look(RECORDS, 0.3, 1.15);
            assert_eq!(pace.distance(), DISTANCES[1]);
        }
    }
}
