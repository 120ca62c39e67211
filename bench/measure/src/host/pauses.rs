//! Measures the pauses of a virtual machine, which the kernel's steal counter is too coarse to show.
//!
//! A thread that needs no disk sleeps again and again. If it wakes late, and has not waited for a CPU, then the
//! hypervisor did not run it.

#![expect(clippy::disallowed_methods, reason = "another thread does the sleeping")]

use super::root::reread;
use super::scheduler::cpu_wait_ns;
use crate::statistics::tenths;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const SLEEP: Duration = Duration::from_millis(2);
const PAUSE_MIN_S: f64 = 0.004;

/// The measuring thread, which ends when this is dropped.
#[derive(Debug)]
pub struct PauseMeter {
    running: Sender<()>,
    thread: JoinHandle<Option<Vec<Range<f64>>>>,
}

impl PauseMeter {
    /// `now` is the time in seconds.
    pub fn start(now: Box<dyn Fn() -> f64 + Send>) -> Option<PauseMeter> {
        let (running, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("pauses".to_owned()).spawn(move || measure(&now, &stopped)).ok()?;
        Some(PauseMeter { running, thread })
    }

    /// Returns the pauses between the times 0 and `seconds`.
    pub fn end(self, seconds: f64) -> Vec<Range<f64>> {
        drop(self.running);
        let pauses = self.thread.join().ok().flatten().unwrap_or_default();
        pauses.into_iter().filter(|pause| pause.end > 0.0 && pause.start < seconds).collect()
    }
}

fn measure(now: &dyn Fn() -> f64, stopped: &Receiver<()>) -> Option<Vec<Range<f64>>> {
    let schedstat = File::open("/proc/thread-self/schedstat").ok()?;
    let cpu_wait_s = || Some(cpu_wait_ns(reread(&schedstat, &mut [0; 80])?)? as f64 / 1e9);

    let mut pauses = Vec::new();
    let mut waited_s = cpu_wait_s()?;
    let mut began = now();
    while stopped.recv_timeout(SLEEP) == Err(RecvTimeoutError::Timeout) {
        let woke = now();
        let waited_before_s = std::mem::replace(&mut waited_s, cpu_wait_s()?);
        // On average, a pause begins in the middle of the sleep.
        let pause = began + SLEEP.as_secs_f64() / 2.0..woke - (waited_s - waited_before_s);
        if pause.end - pause.start >= PAUSE_MIN_S {
            pauses.push(pause);
        }
        began = now();
    }
    Some(pauses)
}

/// How pauses delay a request that arrives at a random time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Pauses {
    /// Their share of the time.
    pub percent: f64,
    pub mean_us: f64,
    /// The p99.5. It bounds their part in a p99, to which other delays contribute too.
    pub tail_us: f64,
    pub longest_us: f64,
}

impl Pauses {
    pub fn of(lengths_s: &[f64], seconds: f64) -> Pauses {
        let seconds = seconds.max(1e-9);
        let mut lengths = lengths_s.to_vec();
        lengths.sort_by(|a, b| b.total_cmp(a));

        // The delay exceeds some limit for as long as the longer pauses exceed that limit in total.
        let mut total_s = 0.0;
        let mut tail_s: f64 = 0.0;
        for (count, length) in (1..).zip(&lengths) {
            total_s += length;
            tail_s = tail_s.max((total_s - 0.005 * seconds) / f64::from(count));
        }

        Pauses {
            percent: tenths(100.0 * total_s / seconds),
            mean_us: tenths(lengths.iter().fold(0.0, |sum, length| sum + length * length) / 2.0 / seconds * 1e6),
            tail_us: tenths(tail_s * 1e6),
            longest_us: tenths(lengths.first().unwrap_or(&0.0) * 1e6),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_pauses_reach_the_tail() {
        let frequent = Pauses { percent: 15.0, mean_us: 1_125.0, tail_us: 14_500.0, longest_us: 15_000.0 };
        assert_eq!(Pauses::of(&[0.015; 10], 1.0), frequent);
        assert_eq!(Pauses::of(&[0.015; 10], 100.0).tail_us, 0.0);
        assert_eq!(Pauses::of(&[], 1.0), Pauses::default());
    }
}
