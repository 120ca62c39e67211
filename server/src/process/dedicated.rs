//! Tuning for a dedicated host: CPU pinning (`cpu.pin`), busy polling (`cpu.busyPollUs`) and memory locking
//! (`memory.lock`).
//!
//! **Invariants**: a setting that the host does not permit causes one warning, and the server runs without it. A
//! setting that is off makes none of its system calls, because a seccomp filter may kill the process for them.

use super::pinning::{running_on, set_of};
use crate::config::HostConfig;
use crate::config::processors::{self, listed};
use corral_engine::disk::block::BlockDevice;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity};
use std::path::Path;
use std::thread::available_parallelism;
use std::time::Duration;

/// Requests the configured resources, and returns those granted. The first core writes to the disk of `log_dir`.
pub(crate) fn claim(wanted: &HostConfig, log_dir: &Path) -> HostConfig {
    let mut granted = wanted.clone();
    let threads = wanted.core_threads;

    // Isolated processors (`isolcpus`) are not in the affinity of a process, but it may use them.
    let mut allowed = sched_getaffinity(None).unwrap_or_default();
    let is_refused = |processor: &usize| running_on(&set_of([*processor]), || ()).is_err();
    let refused = listed(wanted.processors.iter().copied().filter(is_refused));
    if !refused.is_empty() {
        tracing::warn!(
            "cpu.pin has no effect: this process cannot use CPUs {refused}; they do not exist, or are not in its \
             cpuset (AllowedCPUs, --cpuset-cpus)"
        );
        granted.processors.clear();
    }
    for processor in &granted.processors {
        allowed.set(*processor);
    }

    // This also takes the CPU quota of the control group into account.
    let pinned = if granted.processors.is_empty() { None } else { running_on(&allowed, available_parallelism).ok() };
    let parallelism = pinned.unwrap_or_else(available_parallelism).map_or(1, usize::from);
    if parallelism < granted.processors.len() {
        tracing::warn!(
            "cpu.pin: the CPU quota (CPUQuota, --cpus) is {parallelism} CPUs, and {threads} threads can exhaust it; \
             they are then all throttled until the next period"
        );
    }
    if !wanted.busy_poll.is_zero() && parallelism < threads.max(2) {
        tracing::warn!(
            "cpu.busyPollUs has no effect: it needs one CPU for each of the {threads} core threads, and at least 2, \
             but this process may use {parallelism}"
        );
        granted.busy_poll = Duration::ZERO;
    }

    if wanted.locks_memory
        && let Err(error) = lock_memory()
    {
        tracing::warn!(
            "memory.lock has no effect: {error}; allow it with LimitMEMLOCK=infinity (systemd) or --ulimit memlock=-1 \
             (containers)"
        );
        granted.locks_memory = false;
    }

    if let Some((disk, node)) = BlockDevice::of(log_dir).as_ref().and_then(BlockDevice::attached_disk) {
        let near = std::fs::read_to_string(format!("/sys/devices/system/node/node{node}/cpulist")).unwrap_or_default();
        let writer = granted.processors.first().map_or(allowed, |first| set_of([*first]));
        // Without `cpu.pin`, this process must not try to change its affinity.
        let is_usable =
            |cpu: &usize| if wanted.processors.is_empty() { allowed.is_set(*cpu) } else { !is_refused(cpu) };
        let near = listed(processors::parse(near.trim()).into_iter().flatten().filter(is_usable));
        if let Some(advice) = numa_advice(disk, node, &near, &writer) {
            tracing::info!("{advice}");
        }
    }

    if let Some((first, second)) = siblings(&granted.processors, threads_of_core) {
        tracing::info!(
            "cpu.pin: CPUs {first} and {second} are SMT siblings, so their threads share one physical core; prefer \
             CPUs of different cores (lscpu -e)"
        );
    }
    granted
}

/// The CPUs on the same physical core as `cpu`, including itself.
fn threads_of_core(cpu: usize) -> Vec<usize> {
    let list = std::fs::read_to_string(format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list"));
    processors::parse(list.unwrap_or_default().trim()).unwrap_or_default()
}

/// The first two of the `pinned` CPUs that share a physical core.
fn siblings(pinned: &[usize], threads_of_core: impl Fn(usize) -> Vec<usize>) -> Option<(usize, usize)> {
    pinned.iter().find_map(|&cpu| {
        let sibling = threads_of_core(cpu).into_iter().find(|other| *other != cpu && pinned.contains(other))?;
        Some((cpu, sibling))
    })
}

/// Keeps all memory from being swapped out, also what is allocated later. Memory that is never used is not resident.
///
/// With a limit, an allocation above it would fail and end the server. So the limit must be infinite, or must not apply
/// because the process has `CAP_IPC_LOCK`. In the second case the kernel locks memory even under a limit of 0.
fn lock_memory() -> rustix::io::Result<()> {
    let before = getrlimit(Resource::Memlock);
    let is_unlimited = before.maximum.is_none();
    setrlimit(Resource::Memlock, Rlimit { current: if is_unlimited { None } else { Some(0) }, ..before })?;
    let locked = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);
    if !is_unlimited {
        setrlimit(Resource::Memlock, before)?;
    }
    locked
}

/// The advice if the thread that writes the log may run on processors of another NUMA node than the log's disk. `near`
/// are the processors of the disk's node.
fn numa_advice(disk: &str, node: u64, near: &str, writer: &CpuSet) -> Option<String> {
    let mut elsewhere = *writer;
    for processor in processors::parse(near)? {
        elsewhere.unset(processor);
    }
    if elsewhere.count() == 0 {
        return None;
    }

    Some(format!(
        "the log's disk {disk} belongs to NUMA node {node}, and core-0 may run on another one: choose its CPU in \
         cpu.pin from {near}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_threads_of_one_core_are_found() {
        let threads_of_core = |cpu| vec![cpu & !1, cpu | 1];
        assert_eq!(siblings(&[2, 4, 5], threads_of_core), Some((4, 5)));
        assert_eq!(siblings(&[0, 2], threads_of_core), None);
    }

    #[test]
    fn the_advice_names_the_processors_near_the_disk() {
        let advice = numa_advice("nvme0n1", 1, "4-7", &set_of([0, 1, 4])).unwrap();
        assert!(advice.contains("nvme0n1 belongs to NUMA node 1"), "{advice}");
        assert!(advice.ends_with("from 4-7"), "{advice}");
        let near = set_of([5]);
        assert_eq!((numa_advice("nvme0n1", 1, "4-7", &near), numa_advice("nvme0n1", 1, "", &near)), (None, None));
    }
}
