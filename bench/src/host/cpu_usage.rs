//! Measures the current utilization of the CPUs that this process may use. The load average is no substitute: it lags
//! by a minute, and also counts threads that wait for a disk.
//!
//! **Not here**: stolen time ([`super::cpu`]).

#![expect(clippy::disallowed_methods, reason = "utilization is measured over an interval")]

use corral_measure::messages::print_stderr;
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
    let allowed = sched_getaffinity(None).ok()?;
    let is_allowed = |cpu: usize| cpu < CpuSet::MAX_CPU && allowed.is_set(cpu);
    let before = std::fs::read_to_string("/proc/stat").ok()?;
    std::thread::sleep(INTERVAL);
    between(&before, &std::fs::read_to_string("/proc/stat").ok()?, is_allowed)
}

/// The utilization between two readings of `/proc/stat`.
fn between(before: &str, after: &str, is_allowed: impl Fn(usize) -> bool) -> Option<f64> {
    let before = Ticks::sum(before, &is_allowed);
    let after = Ticks::sum(after, &is_allowed);

    let busy = (after.busy - before.busy).max(0.0);
    let idle = (after.idle - before.idle).max(0.0);
    (busy + idle > 0.0).then(|| (busy / (busy + idle) * 100.0).round())
}

#[derive(Default)]
struct Ticks {
    busy: f64,
    idle: f64,
}

impl Ticks {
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
        let of = |cpus: &[usize]| between(before, after, |cpu| cpus.contains(&cpu));
        assert_eq!([of(&[0]), of(&[1]), of(&[0, 1]), of(&[7])], [Some(100.0), Some(0.0), Some(50.0), None]);
        assert!(busy_percent().is_some_and(|percent| (0.0..=100.0).contains(&percent)));
    }
}
