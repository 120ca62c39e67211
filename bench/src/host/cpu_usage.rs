//! Measures what takes CPU time from a benchmark: other programs, and the hypervisor. The load average is no
//! substitute: it lags by a minute, and also counts threads that wait for a disk.
//!
//! Only sustained contention is detected. A burst of 50 ms can determine a p99, so a verdict about tail latency must
//! not take the absence of a warning as proof of an idle machine.

#![expect(clippy::disallowed_methods, reason = "utilization is measured over an interval, by another thread")]

use corral_measure::host::root::Root;
use corral_measure::host::scheduler::CpuTicks;
use corral_measure::messages::print_stderr;
use corral_measure::probe::commits::process_cpu_us;
use corral_measure::statistics::tenths;
use rustix::param::clock_ticks_per_second;
use rustix::thread::{CpuSet, sched_getaffinity};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// The kernel counts in ticks of 10 ms.
const INTERVAL: Duration = Duration::from_millis(200);
/// During a measurement, the counters are read less often.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// Fewer ticks per CPU give no meaningful utilization.
const TICKS_MIN: f64 = 10.0;
/// From this utilization on, a thread that wakes after a write is likely to wait for another program's time slice.
const BUSY_PERCENT: f64 = 75.0;
/// This much CPU steal can determine a p99.
pub(super) const STOLEN_PERCENT: f64 = 1.0;

/// The warning for a utilization that distorts a measurement.
pub(crate) fn warning(percent: Option<f64>) -> Option<String> {
    let percent = percent.filter(|percent| *percent >= BUSY_PERCENT)?;
    Some(format!("other programs used up to {percent} % of the available CPU time: measure on an idle machine"))
}

/// Sleeps briefly, and returns the utilization during that time in percent. `None` if the kernel does not report it.
pub(crate) fn busy_percent() -> Option<f64> {
    let before = Ticks::of_allowed_cpus()?;
    thread::sleep(INTERVAL);
    Ticks::of_allowed_cpus()?.since(before).others_percent()
}

/// Runs a measurement. If it competed for CPU time, prints a warning and also returns it.
pub(crate) fn watch<T>(measure: impl FnOnce() -> Result<T, String>) -> Result<(T, Option<String>), String> {
    let (running, stopped) = mpsc::channel::<()>();
    let sampler = thread::Builder::new().spawn(move || {
        let mut readings = vec![Ticks::of_allowed_cpus()?];
        while stopped.recv_timeout(WATCH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            readings.push(Ticks::of_allowed_cpus()?);
        }
        readings.push(Ticks::of_allowed_cpus()?);
        contention(&readings)
    });

    let measured = measure()?;
    drop(running);
    let warning = sampler.ok().and_then(|sampler| sampler.join().ok()?);
    if let Some(warning) = &warning {
        print_stderr(&format!("WARNING: {warning}"));
    }
    Ok((measured, warning))
}

/// The warning for a measurement with these readings, from its start to its end.
fn contention(readings: &[Ticks]) -> Option<String> {
    let steps = readings.windows(2).map(|pair| pair[1].since(pair[0]));
    let peak = steps.filter_map(Ticks::others_percent).reduce(f64::max);

    // Only CPUs with work suffer steal, so the idle CPUs of a large host must not dilute it.
    let run = readings.last()?.since(*readings.first()?);
    let elapsed = run.total() / run.cpus;
    let stolen = percent(run.stolen, elapsed.max(run.busy + run.stolen));
    let steal = || format!("CPU steal was {stolen} %, which delays writes: ask the provider for dedicated CPUs");

    warning(peak).or((stolen >= STOLEN_PERCENT).then(steal))
}

fn percent(part: f64, ticks: f64) -> f64 {
    tenths(100.0 * part / ticks.max(1.0))
}

/// The sum of some lines of `/proc/stat`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Ticks {
    cpus: f64,
    busy: f64,
    idle: f64,
    stolen: f64,
    /// The part of `busy` that this process has used.
    own: f64,
}

impl Ticks {
    pub(crate) fn of_machine(root: &Root) -> Option<Ticks> {
        Ticks::sum(&root.text("/proc/stat")?, |cpu| cpu.is_none())
    }

    fn of_allowed_cpus() -> Option<Ticks> {
        let allowed = sched_getaffinity(None).ok()?;
        let is_allowed = |cpu: Option<usize>| cpu.is_some_and(|cpu| cpu < CpuSet::MAX_CPU && allowed.is_set(cpu));
        let stat = std::fs::read_to_string("/proc/stat").ok()?;
        let own = process_cpu_us() / 1e6 * clock_ticks_per_second() as f64;
        Some(Ticks { own, ..Ticks::sum(&stat, is_allowed)? })
    }

    /// `is_wanted` gets [`CpuTicks::cpu`].
    fn sum(stat: &str, is_wanted: impl Fn(Option<usize>) -> bool) -> Option<Ticks> {
        let mut sum = Ticks::default();
        for ticks in stat.lines().filter_map(CpuTicks::parse).filter(|ticks| is_wanted(ticks.cpu)) {
            sum.cpus += 1.0;
            sum.busy += ticks.busy as f64;
            sum.idle += ticks.idle as f64;
            sum.stolen += ticks.stolen as f64;
        }
        (sum.cpus > 0.0).then_some(sum)
    }

    pub(crate) fn since(self, before: Ticks) -> Ticks {
        Ticks {
            cpus: self.cpus,
            busy: (self.busy - before.busy).max(0.0),
            idle: (self.idle - before.idle).max(0.0),
            stolen: (self.stolen - before.stolen).max(0.0),
            own: self.own - before.own,
        }
    }

    fn total(self) -> f64 {
        self.busy + self.idle + self.stolen
    }

    pub(crate) fn stolen_percent(self) -> f64 {
        percent(self.stolen, self.total())
    }

    /// The share that other programs used of what was available to them. On a shared CPU, the scheduler may give
    /// this process as much time as them, so that much of it was not available.
    fn others_percent(self) -> Option<f64> {
        let others = (self.busy - self.own).max(0.0);
        let available = self.busy + self.idle - self.own.min(others);
        (self.total() >= TICKS_MIN * self.cpus).then(|| percent(others, available).round())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_cpus_count_and_waiting_for_a_disk_is_idle() {
        let before = "cpu  900 0 0 900 0 0 0 7\ncpu0 900 0 0 0 0 0 0 7\ncpu1 0 0 0 900 0 0 0 0\nintr 5";
        let after = "cpu  915 0 5 905 15 0 0 17 3\ncpu0 915 0 5 0 0 0 0 17 3\ncpu1 0 0 0 905 15 0 0 0\nintr 9";
        let of = |cpus: &[Option<usize>]| {
            let [before, after] = [before, after].map(|stat| Ticks::sum(stat, |cpu| cpus.contains(&cpu)));
            Some(after?.since(before?))
        };
        let others =
            [of(&[Some(0)]), of(&[Some(1)]), of(&[Some(0), Some(1)]), of(&[Some(7)])].map(|run| run?.others_percent());
        assert_eq!(others, [Some(100.0), Some(0.0), Some(50.0), None]);
        assert_eq!(of(&[None]).map(Ticks::stolen_percent), Some(20.0));
        assert!(Ticks::sum("cpu 1 2 3", |_| true).is_none());
        assert!(busy_percent().is_some_and(|percent| (0.0..=100.0).contains(&percent)));
    }

    #[test]
    fn a_shared_cpu_and_steal_are_contention_but_the_benchmark_itself_is_not() {
        let of = |end| contention(&[Ticks::default(), end]);
        let alone = Ticks { cpus: 1.0, busy: 100.0, idle: 0.0, stolen: 0.0, own: 90.0 };
        assert_eq!(of(alone), None);
        assert_eq!(alone.others_percent(), Some(11.0));
        assert!(of(Ticks { own: 50.0, ..alone }).unwrap().contains("up to 100 %"));

        let large_host = Ticks { cpus: 64.0, busy: 20.0, idle: 6_370.0, stolen: 10.0, own: 20.0 };
        assert!(of(large_host).unwrap().starts_with("CPU steal was 10 %"));
        assert_eq!(of(Ticks { busy: 2_000.0, idle: 4_390.0, ..large_host }), None);
    }

    #[test]
    fn a_short_last_interval_counts_if_it_has_enough_ticks() {
        let quiet = Ticks { cpus: 2.0, idle: 400.0, ..Ticks::default() };
        let ending_with = |busy| contention(&[Ticks::default(), quiet, Ticks { busy, ..quiet }]);
        assert!(ending_with(20.0).unwrap().contains("up to 100 %"));
        assert_eq!(ending_with(1.0), None);
    }

    #[test]
    fn counters_that_stand_still_or_go_backwards_report_nothing() {
        let first = Ticks { cpus: 1.0, busy: 100.0, idle: 860.0, stolen: 40.0, own: 0.0 };
        let second = Ticks { busy: 197.0, stolen: 43.0, ..first };
        assert_eq!(second.since(first).stolen_percent(), 3.0);

        for step in [first.since(first), first.since(second)] {
            assert_eq!(step.stolen_percent(), 0.0);
            assert_eq!(step.others_percent(), None);
        }
    }
}
