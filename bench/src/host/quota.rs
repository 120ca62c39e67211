//! Detects that a cgroup's CPU or I/O quota has throttled a measurement, which would otherwise be blamed on the disk.
//!
//! The kernel counts the periods in which it throttled the CPU. For I/O it only counts the usage, which is compared with the limit.

use super::cgroup::{cpu_cores, groups, io_limits};
use corral_measure::host::root::{Root, field};
use corral_measure::numbers::short;
use std::collections::BTreeMap;
use std::time::Instant;

/// Throttling in this share of the periods can determine the p99.
const THROTTLED_SHARE: f64 = 0.01;
/// Each I/O limit, its counters in both versions of cgroups, and the share of it from which requests are likely to be delayed.
/// Bytes come in bursts, when a segment is preallocated.
const IO_LIMITS: [(&str, &str, &str, f64); 2] =
    [("wiops", "wios", "io_serviced", 0.8), ("wbps", "wbytes", "io_service_bytes", 0.5)];

/// For each quota, its usage so far and the usage from which it distorts a measurement. Both only grow.
type Counters = BTreeMap<String, (f64, f64)>;

/// The counters at the start of a measurement.
#[derive(Debug)]
pub(crate) struct QuotaMeter(Instant, Counters);

impl QuotaMeter {
    pub(crate) fn start() -> QuotaMeter {
        QuotaMeter(Instant::now(), read(&Root::real(), 0.0))
    }

    /// One line about a quota that has been exhausted since the start.
    pub(crate) fn exhausted(&self) -> Option<String> {
        exhausted(&self.1, &read(&Root::real(), self.0.elapsed().as_secs_f64()))
    }
}

fn exhausted(before: &Counters, after: &Counters) -> Option<String> {
    let (quota, _) =
        after.iter().find(|(quota, now)| before.get(*quota).is_some_and(|then| now.0 - then.0 > now.1 - then.1))?;
    Some(format!("the cgroup's {quota} throttled the run; raise or remove that limit"))
}

fn read(root: &Root, seconds: f64) -> Counters {
    let mut counters = Counters::new();
    for group in groups(root) {
        let read = |file: &str| root.text(&format!("{group}/{file}"));
        if let Some((cores, stat)) = cpu_cores(read).zip(read("cpu.stat")) {
            let count = |name| field(&stat, name).and_then(|count| count.parse::<f64>().ok()).unwrap_or(0.0);
            // A container and its pod often have the same quota, and either of them may be the one that throttles.
            let counter = counters.entry(format!("CPU quota of {} cores", short(cores))).or_default();
            *counter = (counter.0 + count("nr_throttled"), count("nr_periods") * THROTTLED_SHARE);
        }
        for limits in io_limits(read) {
            let device = limits.split(' ').next().unwrap_or_default();
            for (limit, usage, file, share) in IO_LIMITS {
                let version_2 = || value(field(&read("io.stat")?, device)?, usage);
                let version_1 = || {
                    field(&read(&format!("blkio.throttle.{file}_recursive"))?, &format!("{device} Write"))?.parse().ok()
                };
                let Some(rate) = value(&limits, limit) else { continue };
                let used = version_2().or_else(version_1).unwrap_or(0.0);
                counters.insert(format!("I/O quota ({device} {limit}={rate})"), (used, rate * seconds * share));
            }
        }
    }
    counters
}

/// The number in the word `key=number`.
fn value(words: &str, key: &str) -> Option<f64> {
    words.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('=')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_quota_counts_only_if_it_was_reached_during_the_measurement() {
        let dir = tempfile::tempdir().unwrap();
        let counters = |seconds: u32, throttled: u32, writes: u32| {
            fs::create_dir_all(dir.path().join("proc/self")).unwrap();
            for (file, text) in [
                ("proc/self/mountinfo", "42 32 0:39 / /proc rw - cgroup2 cgroup2 rw"),
                ("proc/self/cgroup", "0::/"),
                ("proc/cpu.max", "10000 100000"),
                ("proc/cpu.stat", &format!("nr_periods {}\nnr_throttled {}", 900 + seconds * 10, 500 + throttled)),
                ("proc/io.max", "8:16 rbps=max wbps=max riops=max wiops=100"),
                ("proc/io.stat", &format!("8:1 wios=99{seconds}\n8:16 rbytes=0 wbytes=4096 rios=0 wios={writes}")),
            ] {
                fs::write(dir.path().join(file), text).unwrap();
            }
            read(&Root::sample(dir.path()), seconds.into())
        };
        let after = |throttled, writes| exhausted(&counters(0, 0, 0), &counters(20, throttled, writes));
        assert_eq!(after(1, 200), None);
        assert!(after(20, 200).unwrap().contains("CPU quota of 0.1 cores"));
        assert!(after(0, 1_900).unwrap().contains("I/O quota (8:16 wiops=100)"));
    }
}
