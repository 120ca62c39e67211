//! The kernel and what it grants to this process: clock, memory, limits, io_uring, and how busy the machine is.
//!
//! **Not here**: the cores ([`super::cpu`]), the limits of a container ([`super::cgroup`]).

use corral_engine::disk::block::chosen;
use corral_engine::disk::ring_support::RingRefusal;
use corral_engine::proc::{field, number};
use corral_measure::host::root::Root;
use serde::{Deserialize, Serialize};
use std::io;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct System {
    pub kernel: Option<String>,
    pub command_line: Option<String>,
    /// The clock behind every time that a program asks for.
    pub clock_source: Option<String>,
    /// The clocks that it could use instead.
    pub clock_sources: Option<String>,
    pub memory_mib: Option<u64>,
    pub swap_mib: Option<u64>,
    pub swap_used_mib: Option<u64>,
    /// Who gets huge pages without asking: `always`, `madvise` (nobody) or `never`.
    pub huge_pages: Option<String>,
    /// Files and connections that a server may have open: the hard limit, to which it raises its own.
    pub open_files: Option<u64>,
    /// Memory that this process may lock, in bytes. `None` is no limit.
    pub locked_memory_bytes: Option<u64>,
    /// Why this process may not use io_uring. `None` if it may.
    pub io_uring_refused: Option<RingRefusal>,
    /// Share of the last ten seconds in percent in which some process waited for this.
    pub waited_percent: Waited,
    /// Whether the kernel's thread `ext4lazyinit` exists. Reports show this as a finding.
    #[serde(skip)]
    pub runs_lazy_init: bool,
}

/// What processes wait for, as in `/proc/pressure`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Waited {
    pub cpu: Option<f64>,
    pub disk: Option<f64>,
    pub memory: Option<f64>,
}

impl System {
    /// Reads the facts. `ring` is the result of trying to use io_uring.
    pub(crate) fn read(root: &Root, ring: io::Result<()>) -> System {
        let memory = root.text("/proc/meminfo").unwrap_or_default();
        let mib = |name| Some(number(&memory, name)? >> 20);

        let limits = root.text("/proc/self/limits").unwrap_or_default();
        // The name is followed by the soft limit, the hard one, and the unit.
        let limit = |name, column| field(&limits, name)?.split_whitespace().nth(column)?.parse::<u64>().ok();

        let clock = |file: &str| root.text(&format!("/sys/devices/system/clocksource/clocksource0/{file}"));
        let waited = |file: &str| waited_percent(&root.text(&format!("/proc/pressure/{file}"))?);
        let is_lazy_init = |pid: &String| root.text(&format!("/proc/{pid}/comm")).as_deref() == Some("ext4lazyinit");
        System {
            kernel: root.text("/proc/sys/kernel/osrelease"),
            command_line: root.text("/proc/cmdline"),
            clock_source: clock("current_clocksource"),
            clock_sources: clock("available_clocksource"),
            memory_mib: mib("MemTotal"),
            swap_mib: mib("SwapTotal"),
            swap_used_mib: mib("SwapTotal").zip(mib("SwapFree")).map(|(total, free)| total.saturating_sub(free)),
            huge_pages: root.text("/sys/kernel/mm/transparent_hugepage/enabled").map(|text| chosen(&text)),
            open_files: limit("Max open files", 1),
            locked_memory_bytes: limit("Max locked memory", 0),
            io_uring_refused: ring.err().map(|error| RingRefusal::explain(&error, |path| root.text(path))),
            waited_percent: Waited { cpu: waited("cpu"), disk: waited("io"), memory: waited("memory") },
            runs_lazy_init: root.names("/proc").iter().any(is_lazy_init),
        }
    }
}

/// Parses the line `some avg10=1.23 avg60=… total=…`.
fn waited_percent(pressure: &str) -> Option<f64> {
    let some = field(pressure, "some")?;
    some.split(' ').find_map(|part| part.strip_prefix("avg10="))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::tests::Sample;
    use std::io::ErrorKind;

    #[test]
    fn pressure_is_the_average_of_the_last_ten_seconds() {
        let text =
            "some avg10=80.94 avg60=53.38 avg300=22.32 total=831\nfull avg10=69.37 avg60=43.04 avg300=13.49 total=3";
        assert_eq!((waited_percent(text), waited_percent("")), (Some(80.94), None));
    }

    #[test]
    fn the_reason_why_io_uring_is_refused_is_named() {
        let read = |sample: &str, ring| System::read(&Sample::new(sample).root(), ring).io_uring_refused;
        let refused = |sample: &str, kind: ErrorKind| read(sample, Err(kind.into())).unwrap().why;
        assert!(refused("", ErrorKind::Unsupported).contains("does not support it"));
        let filtered = "/proc/self/status = Name:\tx\n/proc/self/status = Seccomp:\t2";
        assert!(refused(filtered, ErrorKind::PermissionDenied).contains("seccomp"));
        assert!(refused(filtered, ErrorKind::InvalidInput).contains("too old"));
        let disabled = format!("{filtered}\n/proc/sys/kernel/io_uring_disabled = 2");
        assert_eq!(refused(&disabled, ErrorKind::PermissionDenied), "the sysctl kernel.io_uring_disabled is 2");
        assert_eq!(read(&disabled, Ok(())), None);
    }
}
