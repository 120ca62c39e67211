//! Warns in the log before the kernel kills the server at its cgroup's memory limit.
//!
//! `corral-server` runs the checks on its main thread. An embedded server has none, because its memory belongs to the
//! program around it.
//!
//! **Invariant**: usage that stays level, or that hovers around the threshold, is reported once.
//!
//! **Not here**: reading the limit ([`crate::cgroup`]).

use crate::cgroup::CgroupMemory;
use crate::os::spawn;
use crossbeam::channel::bounded;
use std::time::Duration;

/// The warning is repeated when the usage has grown by so many percent of the limit. It is rearmed as far below the
/// threshold.
const STEP_PERCENT: u64 = 5;

/// The time between checks while the data is loaded, while the usage grows, and otherwise.
const LOADING_INTERVAL: Duration = Duration::from_millis(20);
const GROWING_INTERVAL: Duration = Duration::from_millis(100);
const STEADY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryMonitor {
    /// The last reading. `None` without a limit.
    last: Option<CgroupMemory>,
    /// The share of the limit that the last warning has named.
    warned_percent: Option<u64>,
}

impl MemoryMonitor {
    /// Reads the usage, and warns if it is near the limit. Returns the time until the next check.
    pub fn check(&mut self) -> Duration {
        let memory = CgroupMemory::read();
        let last = std::mem::replace(&mut self.last, memory);
        let Some(memory) = memory else {
            self.warned_percent = None;
            return STEADY_INTERVAL;
        };

        let limit_mib = memory.limit_bytes >> 20;
        if last.is_none_or(|last| last.limit_bytes != memory.limit_bytes) {
            tracing::info!("the cgroup's memory limit is {limit_mib} MiB");
        }
        if self.should_warn(memory.used_percent()) {
            tracing::warn!(
                "memory is at {} % of the cgroup's limit: {} of {limit_mib} MiB cannot be reclaimed, and the kernel kills \
                 the server at the limit; raise it (Kubernetes limits.memory, docker --memory, systemd MemoryMax), or \
                 delete data",
                memory.used_percent(),
                memory.used_bytes >> 20
            );
        }

        let is_growing = last.is_some_and(|last| memory.used_percent() > last.used_percent());
        if is_growing { GROWING_INTERVAL } else { STEADY_INTERVAL }
    }

    /// Runs `load` while another thread does the checks.
    pub fn during<R>(&mut self, load: impl FnOnce() -> R) -> R {
        self.check();
        if self.last.is_none() {
            return load();
        }

        // The thread returns its state through a channel without capacity, so it runs until that is received.
        let (sender, receiver) = bounded(0);
        let mut monitor = *self;
        let thread = spawn("memory", move || {
            while sender.send_timeout(monitor, LOADING_INTERVAL).is_err_and(|error| error.is_timeout()) {
                monitor.check();
            }
        });

        let loaded = load();
        if let Ok(thread) = thread {
            *self = receiver.recv().expect("the thread runs until now");
            _ = thread.join();
        }
        loaded
    }

    fn should_warn(&mut self, percent: u64) -> bool {
        if percent < CgroupMemory::WARN_PERCENT - STEP_PERCENT {
            self.warned_percent = None;
        }

        let threshold = self.warned_percent.map_or(CgroupMemory::WARN_PERCENT, |warned| warned + STEP_PERCENT);
        if percent < threshold {
            return false;
        }
        self.warned_percent = Some(percent);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_repeated_only_after_growth_or_a_recovery() {
        let mut monitor = MemoryMonitor::default();
        let mut warned = Vec::new();
        for percent in [50, 79, 80, 79, 81, 84, 86, 90, 97, 76, 90, 74, 82] {
            if monitor.should_warn(percent) {
                warned.push(percent);
            }
        }
        assert_eq!(warned, [80, 86, 97, 82]);
    }
}
