//! Measures how much other programs use the CPUs on which this process may run. The load average is no substitute: it
//! lags by a minute, and also counts threads that wait for a disk.
//!
//! **Not here**: stolen time ([`super::cpu`]).

#![expect(clippy::disallowed_methods, reason = "utilization is measured over an interval")]

use corral_measure::messages::print_stderr;
use corral_measure::probe::commits::process_cpu_us;
use rustix::param::clock_ticks_per_second;
use rustix::thread::{CpuSet, sched_getaffinity};
use std::time::Duration;

/// The kernel counts in ticks of 10 ms.
const INTERVAL: Duration = Duration::from_millis(200);
/// From this utilization on, a thread that wakes after a write is likely to wait for another program's time slice.
const BUSY_PERCENT: f64 = 75.0;

/// The warning for a utilization that distorts a measurement.
pub(crate) fn warning(percent: Option<f64>) -> Option<String> {
    let percent = percent.filter(|percent| *percent >= BUSY_PERCENT)?;
    Some(format!("other programs used up to {percent} % of the CPUs, which delays writes: measure on an idle machine"))
}

pub(crate) fn warn_if_busy() {
    if let Some(warning) = warning(busy_percent()) {
        print_stderr(&format!("WARNING: {warning}"));
    }
}

/// Sleeps briefly, and returns the utilization during that time in percent. `None` if the kernel does not report it.
pub(crate) fn busy_percent() -> Option<f64> {
    let before = Ticks::now();
    std::thread::sleep(INTERVAL);
    Ticks::now().busy_percent_since(before)
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Ticks {
    busy: f64,
    idle: f64,
    /// The part of `busy` that this process has used.
    own: f64,
}

impl Ticks {
    pub(crate) fn now() -> Ticks {
        let allowed = sched_getaffinity(None).unwrap_or_default();
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let own = process_cpu_us() / 1e6 * clock_ticks_per_second() as f64;
        Ticks { own, ..Ticks::sum(&stat, |cpu| cpu < CpuSet::MAX_CPU && allowed.is_set(cpu)) }
    }

    pub(crate) fn busy_percent_since(self, before: Ticks) -> Option<f64> {
        let busy = (self.busy - before.busy).max(0.0);
        let idle = (self.idle - before.idle).max(0.0);
        let others = (busy - (self.own - before.own)).max(0.0);
        (busy + idle > 0.0).then(|| (others / (busy + idle) * 100.0).round())
    }

    /// Adds up the allowed CPUs in the text of `/proc/stat`.
    fn sum(stat: &str, is_allowed: impl Fn(usize) -> bool) -> Ticks {
        let mut sum = Ticks::default();
        for (cpu, columns) in stat.lines().filter_map(|line| line.strip_prefix("cpu")?.split_once(' ')) {
            if !cpu.parse().is_ok_and(&is_allowed) {
                continue;
            }

            let ticks: Vec<f64> = columns.split_whitespace().map_while(|ticks| ticks.parse().ok()).collect();
            if let [user, nice, system, idle, iowait, irq, softirq, ..] = ticks[..] {
                sum.busy += user + nice + system + irq + softirq;
                sum.idle += idle + iowait;
            }
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_cpus_count_and_waiting_for_a_disk_is_idle() {
        let before = "cpu  900 0 0 900 0 0 0 0\ncpu0 900 0 0 0 0 0 0 0\ncpu1 0 0 0 900 0 0 0 0\nintr 5";
        let after = "cpu  915 0 5 905 15 0 0 0\ncpu0 915 0 5 0 0 0 0 0\ncpu1 0 0 0 905 15 0 0 0\nintr 9";
        let of = |cpus: &[usize]| {
            let [before, after] = [before, after].map(|stat| Ticks::sum(stat, |cpu| cpus.contains(&cpu)));
            after.busy_percent_since(before)
        };
        assert_eq!([of(&[0]), of(&[1]), of(&[0, 1]), of(&[7])], [Some(100.0), Some(0.0), Some(50.0), None]);
        assert!(busy_percent().is_some_and(|percent| (0.0..=100.0).contains(&percent)));
    }

    #[test]
    fn the_benchmark_itself_is_no_contention() {
        let after = Ticks { busy: 45.0, idle: 5.0, own: 40.0 };
        assert_eq!(after.busy_percent_since(Ticks::default()), Some(10.0));
    }
}
