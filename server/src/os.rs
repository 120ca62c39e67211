//! Small wrappers around the operating system: threads, the number of cores, environment variables and file
//! descriptors.

#![expect(clippy::disallowed_methods, reason = "this is where threads are created")]

use crate::config::{Defaults, Environment};
use rustix::process::{Resource, getrlimit};
use rustix::thread::{CpuSet, sched_getaffinity};
use std::collections::BTreeSet;
use std::path::Path;
use std::thread::JoinHandle;

/// Upper bound for the default number of core threads. Further ones add only read capacity, and a write must wait
/// for each reader (`docs/internals/performance.md`).
const DEFAULT_THREADS_MAX: usize = 16;
/// `replica.ownCore` needs two threads, also where two CPUs are one physical core.
const DEFAULT_THREADS_MIN: usize = 2;

/// Starts a thread.
pub(crate) fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, String> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body).map_err(|error| {
        format!("cannot start the thread {name}: {error}; raise the thread limit (ulimit -u, pids.max, TasksMax)")
    })
}

/// The number of CPUs that the affinity mask and the cgroup allow.
pub fn usable_cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

pub fn host_defaults() -> Defaults {
    let physical =
        sched_getaffinity(None).ok().and_then(|cpus| physical_cores(Path::new("/sys/devices/system/cpu"), &cpus));
    Defaults { cores: default_threads(usable_cpus(), physical) }
}

fn default_threads(cpus: usize, physical_cores: Option<usize>) -> usize {
    physical_cores.unwrap_or(cpus).clamp(DEFAULT_THREADS_MIN, DEFAULT_THREADS_MAX).min(cpus)
}

/// The number of physical cores to which these CPUs belong. `None` if `sysfs` does not describe them all.
fn physical_cores(sysfs: &Path, cpus: &CpuSet) -> Option<usize> {
    let mut cores = BTreeSet::new();
    for cpu in (0..CpuSet::MAX_CPU).filter(|cpu| cpus.is_set(*cpu)) {
        cores.insert(std::fs::read(sysfs.join(format!("cpu{cpu}/topology/thread_siblings_list"))).ok()?);
    }
    Some(cores.len())
}

/// The environment variables of this process. They may have flags of Java.
pub fn variables() -> Environment {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into())).collect()
}

/// The number of open descriptors. Since Linux 6.2, it is the size of the directory that lists them.
pub(crate) fn open_descriptors() -> u64 {
    let dir = Path::new("/proc/self/fd");
    match dir.metadata().map_or(0, |list| list.len()) {
        0 => dir.read_dir().map_or(0, |entries| entries.count() as u64),
        open => open,
    }
}

pub(crate) fn descriptors_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(i64::MAX as u64)
}

/// Returns true if this machine can listen on a host name or address.
pub(crate) fn is_local(host: &str) -> bool {
    std::net::TcpListener::bind((host, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_threads_follow_the_physical_cores_within_the_quota() {
        assert_eq!(default_threads(16, Some(8)), 8);
        assert_eq!(default_threads(192, Some(96)), 16);
        assert_eq!(default_threads(3, Some(96)), 3);
        assert_eq!(default_threads(6, None), 6);
        assert_eq!(default_threads(2, Some(1)), 2);
        assert_eq!(default_threads(1, Some(1)), 1);
    }

    #[test]
    fn sibling_cpus_are_one_core() {
        let sysfs = tempfile::tempdir().unwrap();
        let mut cpus = CpuSet::new();
        for (cpu, siblings) in ["0,2\n", "1,3\n", "0,2\n"].iter().enumerate() {
            let topology = sysfs.path().join(format!("cpu{cpu}/topology"));
            std::fs::create_dir_all(&topology).unwrap();
            std::fs::write(topology.join("thread_siblings_list"), siblings).unwrap();
            cpus.set(cpu);
        }
        assert_eq!(physical_cores(sysfs.path(), &cpus), Some(2));

        cpus.set(3);
        assert_eq!(physical_cores(sysfs.path(), &cpus), None);
    }
}
