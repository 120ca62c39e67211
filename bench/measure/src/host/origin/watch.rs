//! Reads the kernel's counters again and again while a load runs, or before and after a probe.
//!
//! **Invariants**: the readings take at most a hundredth of a core, and their memory has a bound: in a long run they
//! are farther apart. The thread ends with its [`Watch`].
//!
//! **Not here**: which counters there are ([`super::counters`]).

#![expect(clippy::disallowed_methods, reason = "the readings come from another thread")]

use super::counters::Counters;
use super::other_io::OtherIo;
use super::{Counts, Readings, Record, Watched};
use rustix::time::{ClockId, clock_gettime};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Time between two readings, unless one takes more than a hundredth of it.
const PERIOD: Duration = Duration::from_millis(10);
const COST_SHARE: u32 = 100;
/// Most readings of a run. They take 6 MiB for each server.
const READINGS_MAX: usize = 1 << 16;
const IDLE_TIME: Duration = Duration::from_millis(250);

/// The readings of a load that runs.
#[derive(Debug)]
pub struct Watch {
    running: Sender<()>,
    thread: Option<JoinHandle<Record>>,
}

impl Watch {
    /// Begins to read the counters of `servers`, whose leader is the first. `now` is the time in seconds. If no thread
    /// can be started, the record is empty.
    pub fn start(servers: &[Watched], now: impl Fn() -> f64 + Send + 'static) -> Watch {
        let counters = Counters::open(servers);
        let count = servers.len();
        let (running, stopped) = mpsc::channel();
        let work = move || record(counters, count, now, &stopped);
        Watch { running, thread: thread::Builder::new().name("watch".to_owned()).spawn(work).ok() }
    }

    pub fn end(self) -> Record {
        drop(self.running);
        self.thread.and_then(|thread| thread.join().ok()).unwrap_or_default()
    }
}

/// The counters of a directory's disk and of this process, at the start of a measurement.
#[derive(Debug)]
pub struct DiskMeter {
    own: Watched,
    started: Instant,
    counters: Counters,
}

impl DiskMeter {
    pub fn start(dir: &Path) -> DiskMeter {
        let own = Watched::new(std::process::id(), dir, dir);
        DiskMeter { counters: Counters::open(std::slice::from_ref(&own)), started: Instant::now(), own }
    }

    /// The I/O of other programs since the start, or else in a short idle time now. The kernel charges a process for a
    /// whole large folio when it dirties a part, which can hide any writer from the first comparison.
    pub fn finish(mut self) -> Option<OtherIo> {
        self.other_io().or_else(|| {
            let mut idle = DiskMeter::start(self.own.log_dir.as_ref()?);
            thread::sleep(IDLE_TIME);
            idle.other_io()
        })
    }

    fn other_io(&mut self) -> Option<OtherIo> {
        self.counters.read();
        self.counters.other_io(self.started.elapsed().as_secs_f64()).next()?
    }
}

fn record(mut counters: Counters, servers: usize, now: impl Fn() -> f64, stopped: &Receiver<()>) -> Record {
    let mut readings = vec![Vec::new(); servers];
    let mut period = PERIOD;
    // There is one more reading after the end.
    let mut is_last = false;
    loop {
        let begin = now();
        let cpu_before = cpu_time();
        for (server, counts) in readings.iter_mut().zip(counters.read()) {
            server.push((begin, counts));
        }
        if is_last {
            let other_io = counters.other_io(readings.first().map_or(0.0, |all| begin - all[0].0));
            let servers =
                readings.into_iter().zip(other_io).map(|(all, other_io)| Readings { other_io, ..Readings::new(all) });
            return Record { servers: servers.collect() };
        }

        if readings.first().is_some_and(|server| server.len() == READINGS_MAX) {
            for server in &mut readings {
                thin_out(server);
            }
            period *= 2;
        }

        // The elapsed time would include preemption, and leave long gaps just when the machine is busy.
        let cost = cpu_time().saturating_sub(cpu_before);
        is_last = stopped.recv_timeout(period.max(cost * COST_SHARE)) != Err(RecvTimeoutError::Timeout);
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Leaves out every second reading. The counts are sums, so nothing is lost but precision.
fn thin_out(readings: &mut Vec<(f64, Counts)>) {
    *readings = readings.iter().step_by(2).copied().collect();
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    #[test]
    fn there_is_a_reading_before_and_after_everything() {
        let clock = Arc::new(AtomicU64::new(1_000));
        let ticks = clock.clone();
        // A tick is a microsecond.
        let server = Watched { pid: u32::MAX, log_dir: None, data_dir: None, syncs_log: true };
        let watch = Watch::start(&[server], move || ticks.fetch_add(1, Relaxed) as f64 / 1e6);
        while clock.load(Relaxed) < 1_002 {
            thread::yield_now();
        }
        let now = clock.load(Relaxed) as f64 / 1e6;
        let record = watch.end();
        assert!(record.between(1e-3, now).is_some(), "{record:?}");
        assert_eq!(record.between(0.9e-3, now), None);
    }

    #[test]
    fn a_long_run_keeps_every_second_reading() {
        let mut readings: Vec<(f64, Counts)> = (0..7).map(|at| (f64::from(at), Counts::default())).collect();
        thin_out(&mut readings);
        assert_eq!(readings.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [0.0, 2.0, 4.0, 6.0]);
    }
}
