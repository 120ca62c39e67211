//! Compares the modes in which the log can be written: times writes in all of them, and says which mode is clearly the
//! fastest.
//!
//! The modes are interleaved, so that noise from other programs affects them equally. Each round contributes its median
//! latency, because one stall says nothing about a mode.
//!
//! **Invariants**: no clock and no file. The same times always give the same answer. The first mode stays unless
//! another one is clearly faster.
//!
//! **Not here**: the writes themselves ([`super::writes`]), and where their times are kept ([`super`]).

use super::super::{LogIo, LogSync};
use std::io;
use std::time::Duration;

/// How writes reach the disk, and how they become durable.
pub type Mode = (LogIo, LogSync);

/// The modes that are compared, the most wanted one first. The others are never faster than these: `fsync` does all
/// that `fdatasync` does, and buffered writes through io_uring need a thread of the kernel each.
pub(crate) const MODES: [Mode; 3] = [
    (LogIo::UringDirect, LogSync::Dsync),
    (LogIo::UringDirect, LogSync::Fdatasync),
    (LogIo::Pwrite, LogSync::Fdatasync),
];

/// The same without io_uring: direct and buffered writes.
pub(crate) const PWRITE_MODES: [Mode; 2] = [(LogIo::Pwrite, LogSync::Dsync), (LogIo::Pwrite, LogSync::Fdatasync)];

/// A mode replaces a preferred one only if the ratio of their latencies is at most this.
const LATENCY_RATIO_MAX: f64 = 0.8;
/// `pwrite` has only one write in flight, so it must be much faster to replace io_uring.
const PWRITE_LATENCY_RATIO_MAX: f64 = 0.5;

const ROUNDS: usize = 11;
/// With fewer rounds, luck could decide.
const ROUNDS_MIN: usize = 7;
/// Writes of a mode in a round. A slow disk gets fewer: those that begin within [`TURN`].
const WRITES: usize = 32;
const TURN: Duration = Duration::from_millis(30);
/// No round begins after this time.
const LIMIT: Duration = Duration::from_secs(1);

/// A disk that writes blocks in several modes.
pub(super) trait TimedDisk {
    /// Writes a block in a mode, which is named by its index. Returns how long it took until the block was durable.
    fn write(&mut self, mode: usize) -> io::Result<Duration>;
}

/// The results of the modes that were compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Times {
    pub(super) modes: &'static [Mode],
    /// For each mode, the median time of a write in each round, in µs.
    pub(super) rounds: Vec<Vec<u32>>,
}

impl Times {
    /// Measures for about a second, or less if the disk is fast.
    pub(super) fn measure(disk: &mut impl TimedDisk, modes: &'static [Mode]) -> io::Result<Times> {
        let mut times = Times { modes, rounds: vec![Vec::new(); modes.len()] };
        let mut spent = Duration::ZERO;

        for round in 0..ROUNDS {
            if spent >= LIMIT {
                break;
            }

            for turn in 0..modes.len() {
                let mode = (round + turn) % modes.len();
                // This one pays for the change of the mode, and does not count.
                let mut elapsed = disk.write(mode)?;
                let mut writes = Vec::new();
                while writes.is_empty() || (writes.len() < WRITES && elapsed < TURN) {
                    let took = disk.write(mode)?;
                    elapsed += took;
                    writes.push(took.as_micros().try_into().unwrap_or(u32::MAX));
                }

                spent += elapsed;
                times.rounds[mode].extend(median(&writes));
            }
        }
        Ok(times)
    }

    /// The mode in which a disk with these times gets the log's writes. `io` allows only the modes that write like
    /// that.
    pub(super) fn fastest(&self, io: Option<LogIo>) -> Mode {
        let allowed = (0..self.modes.len()).filter(|mode| io.is_none_or(|io| self.modes[*mode].0 == io));
        let best = allowed.reduce(|best, other| if self.is_clearly_faster(other, best) { other } else { best });
        self.modes[best.unwrap_or(0)]
    }

    /// The median time of a write in µs. `None` without any rounds.
    pub(super) fn median_us(&self, mode: Mode) -> Option<u32> {
        median(&self.rounds[self.modes.iter().position(|one| *one == mode)?])
    }

    fn is_clearly_faster(&self, one: usize, other: usize) -> bool {
        let rounds = self.rounds[one].iter().zip(&self.rounds[other]);
        let count = rounds.len();
        let lost = rounds.filter(|(one, other)| one >= other).count();

        let Some(time) = median(&self.rounds[one]) else { return false };
        let Some(limit) = median(&self.rounds[other]) else { return false };

        let ratio_max =
            if self.modes[one].0 == self.modes[other].0 { LATENCY_RATIO_MAX } else { PWRITE_LATENCY_RATIO_MAX };
        count >= ROUNDS_MIN && lost <= count / 10 && f64::from(time) <= f64::from(limit) * ratio_max
    }
}

fn median(times: &[u32]) -> Option<u32> {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    const DSYNC: Mode = MODES[0];
    const FLUSH: Mode = MODES[1];
    const PWRITE: Mode = MODES[2];

    /// A disk that needs these times in µs for the modes.
    struct Simulated {
        us: [f64; 3],
        /// Each write takes up to this part longer.
        jitter: f64,
        /// Another program makes some turns up to this many times as long.
        neighbour: f64,
        /// How likely it is that a write stalls.
        stalls: f64,
        random: SmallRng,
        last: Option<usize>,
        factor: f64,
        spent: Duration,
    }

    impl Simulated {
        fn new(us: [f64; 3], seed: u64) -> Simulated {
            let random = SmallRng::seed_from_u64(seed);
            let spent = Duration::ZERO;
            Simulated { us, jitter: 0.2, neighbour: 1.0, stalls: 0.002, random, last: None, factor: 1.0, spent }
        }
    }

    impl TimedDisk for Simulated {
        fn write(&mut self, mode: usize) -> io::Result<Duration> {
            if self.last.replace(mode) != Some(mode) {
                self.factor = self.random.random_range(1.0..=self.neighbour);
            }
            let stall = if self.random.random_bool(self.stalls) { 20.0 } else { 1.0 };
            let jitter = 1.0 + self.random.random_range(0.0..=self.jitter);
            let took = Duration::from_secs_f64(self.us[mode] * jitter * stall * self.factor / 1e6);
            self.spent += took;
            Ok(took)
        }
    }

    fn fastest(us: [f64; 3], seed: u64) -> Mode {
        Times::measure(&mut Simulated::new(us, seed), &MODES).unwrap().fastest(None)
    }

    #[test]
    fn the_mode_that_a_disk_is_good_at_is_found() {
        for seed in 0..100 {
            assert_eq!(fastest([4000.0, 1600.0, 1650.0], seed), FLUSH, "durable writes are slow");
            assert_eq!(fastest([1000.0, 3000.0, 3050.0], seed), DSYNC, "flushes are slow");
            assert_eq!(fastest([3000.0, 3100.0, 200.0], seed), PWRITE, "the kernel wakes this process up late");
        }
    }

    #[test]
    fn without_io_uring_direct_writes_stay_unless_buffered_ones_are_clearly_faster() {
        for (buffered_us, expected) in [(950.0, PWRITE_MODES[0]), (600.0, PWRITE)] {
            let times = Times::measure(&mut Simulated::new([1000.0, buffered_us, 0.0], 1), &PWRITE_MODES).unwrap();
            assert_eq!(times.fastest(None), expected);
        }
    }

    #[test]
    fn a_small_gain_changes_nothing() {
        for seed in 0..100 {
            assert_eq!(fastest([100.0, 95.0, 90.0], seed), DSYNC);
            assert_eq!(fastest([1000.0, 990.0, 700.0], seed), DSYNC, "the core would wait for the disk");
            assert_eq!(fastest([4000.0, 1600.0, 1200.0], seed), FLUSH);
        }
    }

    #[test]
    fn noise_changes_nothing() {
        let wrong = (0..400).filter(|seed| {
            let mut disk = Simulated { jitter: 3.0, neighbour: 10.0, ..Simulated::new([200.0; 3], *seed) };
            Times::measure(&mut disk, &MODES).unwrap().fastest(None) != DSYNC
        });
        assert!(wrong.count() <= 12, "equal modes differ by luck only");
    }

    #[test]
    fn a_slow_disk_is_not_measured_for_longer() {
        for (ms, decides) in [(0.05, true), (8.0, true), (15.0, true), (100.0, false)] {
            let us = ms * 1000.0;
            let mut disk = Simulated { jitter: 0.0, stalls: 0.0, ..Simulated::new([us, us / 4.0, us / 4.0], 1) };
            let times = Times::measure(&mut disk, &MODES).unwrap();
            assert_eq!(times.fastest(None) == FLUSH, decides, "{ms} ms");
            assert!(disk.spent < Duration::from_millis(1500), "{:?}", disk.spent);
        }
    }

    #[test]
    fn only_the_wanted_way_to_the_disk_is_compared() {
        let times = Times::measure(&mut Simulated::new([1000.0, 400.0, 100.0], 1), &MODES).unwrap();
        assert_eq!([None, Some(LogIo::UringDirect)].map(|io| times.fastest(io)), [PWRITE, FLUSH]);
        assert_eq!(Times { modes: &MODES, rounds: vec![Vec::new(); 3] }.fastest(None), DSYNC, "nothing was measured");
    }
}
