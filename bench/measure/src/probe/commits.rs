//! Measures one cell: appends and waits for the result, again and again, through the same device code as the
//! server's log.
//!
//! The loop is closed: a commit starts when an earlier one is durable. The first few commits are not counted,
//! because they include the set-up of the ring and the file.
//!
//! **Invariants**: as many writes are in flight as the cell's depth, never two at the same offset. All writes
//! are complete when a measurement ends.
//!
//! **Not here**: the file and its state ([`super::files`]).

#![expect(clippy::disallowed_methods, reason = "latency is measured here")]

use super::error::ProbeError;
use super::files::{Target, mode};
use super::plan::Cell;
use super::sample::Sample;
use crate::statistics::histogram::histogram;
use corral_engine::disk::aligned::Pool;
use corral_engine::disk::device::Device;
use corral_engine::disk::{Completion, Disk, Write};
use rustix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Number of first commits that are not counted.
const WARM_UP: u64 = 4;
/// A measurement has at least this number of commits, unless it takes [`OVERRUN_FACTOR_MAX`] times as long as planned.
const COMMITS_MIN: u64 = 16;
const OVERRUN_FACTOR_MAX: u32 = 4;
/// Pauses from this length on are slept.
const SLEEP_FROM: Duration = Duration::from_millis(1);

/// Commits to `target` for about `time`. Each commit comes after a `pause`, which does not count as latency.
pub fn measure(
    cell: &Cell,
    target: &mut Target,
    pause: Duration,
    time: Duration,
    stop: &AtomicBool,
) -> Result<Sample, ProbeError> {
    Committer::warmed_up(cell, target, pause, stop)?.run(target, Until { time, commits: COMMITS_MIN }, stop)
}

/// Flushes the device's cache again and again, by syncing a file without new data.
pub fn measure_flush(file: &File, time: Duration, stop: &AtomicBool) -> Result<Sample, ProbeError> {
    let until = Until { time, commits: COMMITS_MIN };
    let is_over = |flushes, elapsed| until.is_over(flushes, elapsed) || stop.load(Relaxed);

    let cpu_before_us = process_cpu_us();
    let sample =
        Sample::back_to_back(is_over, || file.sync_data()).map_err(|error| ProbeError::of("fdatasync", &error))?;
    Ok(Sample { cpu_us: process_cpu_us() - cpu_before_us, ..sample })
}

/// The end of a measurement.
struct Until {
    time: Duration,
    commits: u64,
}

impl Until {
    fn is_over(&self, commits: u64, elapsed: Duration) -> bool {
        let limit = if self.time.is_zero() { Duration::MAX } else { self.time * OVERRUN_FACTOR_MAX };
        elapsed >= limit || (elapsed >= self.time && commits >= self.commits)
    }
}

pub(super) struct Committer {
    device: Device,
    /// The template for all writes.
    write: Write,
    depth: usize,
    /// Pause before each write; zero for none.
    pause: Duration,
    /// Token and start time of each write in flight.
    flight: Vec<(u64, Instant)>,
    done: Vec<Completion>,
}

impl Committer {
    /// Opens the device, and makes the commits that are not counted.
    pub(super) fn warmed_up(
        cell: &Cell,
        target: &mut Target,
        pause: Duration,
        stop: &AtomicBool,
    ) -> Result<Committer, ProbeError> {
        let device = Device::open(&mode(cell)).map_err(|error| ProbeError::of_ring(&error))?;

        let pool = Pool::new(cell.bytes);
        let mut buf = pool.take(cell.bytes);
        // Random data: some disks do not store zeros, and some compress.
        crate::random::fill(buf.as_mut_slice(), cell.bytes as u64);
        let data = buf.freeze().slice(..cell.bytes);
        let write = Write { token: 0, file: target.file.clone(), offset: 0, data };

        let mut committer = Committer { device, write, depth: cell.depth, pause, flight: vec![], done: vec![] };
        committer.run(target, Until { time: Duration::ZERO, commits: WARM_UP }, stop)?;
        Ok(committer)
    }

    pub(super) fn run_for(
        &mut self,
        target: &mut Target,
        time: Duration,
        stop: &AtomicBool,
    ) -> Result<Sample, ProbeError> {
        self.run(target, Until { time, commits: 1 }, stop)
    }

    fn run(&mut self, target: &mut Target, until: Until, stop: &AtomicBool) -> Result<Sample, ProbeError> {
        let mut latencies = histogram();
        let start = Instant::now();
        let cpu_before_us = process_cpu_us();

        let mut now = start;
        let mut is_over = false;
        loop {
            while !is_over && self.flight.len() < self.depth {
                let Some(offset) = target.take(self.write.data.len()) else {
                    is_over = true;
                    break;
                };
                now = wait(now, self.pause);
                self.write.token += 1;
                self.flight.push((self.write.token, now));
                self.device.submit(Write { offset, ..self.write.clone() });
            }
            if self.flight.is_empty() {
                break;
            }

            if let Device::Ring(ring) = &mut self.device {
                ring.wait_for_write().map_err(|error| ProbeError::of_ring(&error))?;
            }
            self.device.completions(&mut self.done);
            now = Instant::now();

            for Completion { token, result, .. } in self.done.drain(..) {
                result.map_err(|error| ProbeError::of("writing", &error))?;
                let at = self.flight.iter().position(|(started, _)| *started == token).expect("was submitted");
                let (_, begin) = self.flight.swap_remove(at);
                latencies.saturating_record((now - begin).as_nanos() as u64);
            }
            is_over = is_over || until.is_over(latencies.len(), now - start) || stop.load(Relaxed);
        }

        Ok(Sample { latencies, seconds: (now - start).as_secs_f64(), cpu_us: process_cpu_us() - cpu_before_us })
    }
}

/// Waits for `pause`, and returns the time then. A sleep would take more than twice as long as a short pause. In a
/// long one the cores have to sleep, as they do when a server has no work.
fn wait(mut now: Instant, pause: Duration) -> Instant {
    if pause >= SLEEP_FROM {
        std::thread::sleep(pause);
        return Instant::now();
    }

    let end = now + pause;
    while now < end {
        std::hint::spin_loop();
        now = Instant::now();
    }
    now
}

/// CPU time of the whole process in µs. Kernel workers do the buffered io_uring writes, and their time counts
/// for the process.
pub fn process_cpu_us() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_gets_more_time_up_to_a_limit() {
        let until = Until { time: Duration::from_millis(100), commits: 16 };
        for (commits, ms, is_over) in [(1000, 99, false), (16, 100, true), (15, 399, false), (1, 400, true)] {
            assert_eq!(until.is_over(commits, Duration::from_millis(ms)), is_over, "{commits} in {ms} ms");
        }
        let warm_up = Until { time: Duration::ZERO, commits: 4 };
        assert!(!warm_up.is_over(3, Duration::from_secs(9)));
        assert!(warm_up.is_over(4, Duration::ZERO));
    }
}
