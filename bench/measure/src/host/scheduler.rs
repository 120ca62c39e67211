//! Parses what the scheduler reports in `/proc`: the times of the CPUs, the waits of a thread, and the load average.

use std::fs;

/// A line of `/proc/stat`, in clock ticks.
#[derive(Clone, Copy, Debug)]
pub struct CpuTicks {
    /// `None` in the line for the whole machine.
    pub cpu: Option<usize>,
    pub busy: u64,
    /// Includes the waits for a disk.
    pub idle: u64,
    /// Taken by the hypervisor.
    pub stolen: u64,
}

impl CpuTicks {
    pub fn parse(line: &str) -> Option<CpuTicks> {
        let (cpu, columns) = line.strip_prefix("cpu")?.split_once(' ')?;
        let ticks: Vec<u64> = columns.split_whitespace().map_while(|ticks| ticks.parse().ok()).collect();
        let [user, nice, system, idle, iowait, irq, softirq, stolen] = *ticks.first_chunk()?;
        Some(CpuTicks {
            cpu: cpu.parse().ok(),
            busy: user + nice + system + irq + softirq,
            idle: idle + iowait,
            stolen,
        })
    }
}

/// The time that a thread has waited for a CPU, from the text of its `schedstat`.
pub(crate) fn cpu_wait_ns(schedstat: &str) -> Option<u64> {
    schedstat.split(' ').nth(1)?.parse().ok()
}

/// The load average of the last minute, as reports show it.
pub fn load_average() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().next().unwrap_or("unknown").to_owned()
}
