//! Runs each server that the benchmark starts on the NUMA node of its log disk, so that placement does not decide a
//! comparison.
//!
//! A server inherits the CPU affinity of the thread that starts it, and sizes its core threads by it. The kernel
//! allocates its memory on the node where it runs.
//!
//! **Invariants**: a server only gets CPUs from this process's affinity mask, which the kernel keeps within the cpuset.
//! All servers get the same number of CPUs, whatever their node. Nothing changes if the mask covers a single node.
//!
//! **Not here**: finding the node of a disk ([`corral_engine::disk::block`]).

use super::cpu::{self, Cpu};
use corral_engine::disk::block::BlockDevice;
use corral_measure::host::root::Root;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Placement {
    /// The NUMA node.
    pub node: u64,
    /// The CPUs of that node that the server may use.
    pub cpus: BTreeSet<usize>,
    /// False if the log's disks are on no node, on several, or on one whose CPUs this process may not use.
    pub is_disk_local: bool,
}

impl Placement {
    /// The placement on this machine of a server with these `key=value` settings. Its log is in `dir`, unless they set
    /// `dataLogDir`. `None` if the server keeps the affinity of this process.
    pub(crate) fn of_server(dir: &Path, settings: &[String]) -> Option<Placement> {
        let log_dir = setting(settings, "dataLogDir").map_or(dir, Path::new);
        // The server may not have created its directory yet.
        let log_dir = std::path::absolute(log_dir).ok()?;
        let device = log_dir.ancestors().find(|dir| dir.exists()).and_then(BlockDevice::of);

        let mask = sched_getaffinity(None).ok()?;
        let allowed = (0..CpuSet::MAX_CPU).filter(|cpu| mask.is_set(*cpu)).collect();
        Placement::choose(&Cpu::nodes(&Root::real()), &allowed, device.as_ref(), settings)
    }

    /// Decides the placement from the CPU list of each node, the `allowed` CPUs and the log's device. A server whose
    /// disk has no usable node goes to the first usable one, so that it does not get more CPUs than the others.
    pub(super) fn choose(
        nodes: &BTreeMap<u64, String>,
        allowed: &BTreeSet<usize>,
        log: Option<&BlockDevice>,
        settings: &[String],
    ) -> Option<Placement> {
        let usable = nodes.iter().map(|(node, list)| (*node, &cpu::parse_list(list) & allowed));
        let usable: BTreeMap<u64, BTreeSet<usize>> = usable.filter(|(_, cpus)| !cpus.is_empty()).collect();
        let count = usable.values().map(BTreeSet::len).min()?;

        let is_pinned = setting(settings, "cpu.pin").is_some_and(|cpus| cpus != "off");
        let threads = setting(settings, "coreThreads").and_then(|threads| threads.parse::<usize>().ok());
        if usable.len() == 1 || is_pinned || threads.is_some_and(|threads| threads > count) {
            return None;
        }

        let disk_nodes: BTreeSet<Option<u64>> =
            log.iter().flat_map(|device| device.disks()).map(|disk| disk.numa_node).collect();
        let nearest = disk_nodes.iter().flatten().find_map(|node| usable.get_key_value(node));
        let (node, cpus) = nearest.or(usable.first_key_value())?;
        Some(Placement {
            node: *node,
            cpus: cpus.iter().copied().take(count).collect(),
            is_disk_local: nearest.is_some() && disk_nodes.len() == 1,
        })
    }

    /// Runs `body` on the CPUs of this placement. The threads and programs that it starts stay there.
    fn run<T>(&self, body: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        let explain = |error| format!("cannot move the server to NUMA node {}: {error}; set cpu.pin", self.node);
        let before = sched_getaffinity(None).map_err(explain)?;
        let mut mask = CpuSet::new();
        for &cpu in &self.cpus {
            mask.set(cpu);
        }

        sched_setaffinity(None, &mask).map_err(explain)?;
        let result = body();
        sched_setaffinity(None, &before).map_err(explain)?;
        result
    }
}

/// Calls `start`, which starts a server or its load generator, on the CPUs of [`Placement::of_server`].
pub(crate) fn near_log<T>(
    dir: &Path,
    settings: &[String],
    start: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    match Placement::of_server(dir, settings) {
        Some(placement) => placement.run(start),
        None => start(),
    }
}

/// The last value of `key`, which is the one that a server uses.
fn setting<'a>(settings: &'a [String], key: &str) -> Option<&'a str> {
    let mut pairs = settings.iter().filter_map(|setting| setting.split_once('='));
    pairs.rfind(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node, CPUs and locality on a host with two nodes of eight CPUs and one that has only memory.
    fn placed(allowed: &str, disk_nodes: &[Option<u64>], settings: &[&str]) -> Option<(u64, String, bool)> {
        let nodes = [(0, "0-3,8-11"), (1, "4-7,12-15"), (2, "")].map(|(node, list)| (node, list.to_owned()));
        let below = disk_nodes.iter().map(|node| BlockDevice { numa_node: *node, ..BlockDevice::default() });
        let array = BlockDevice { below: below.collect(), ..BlockDevice::default() };
        let settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let found = Placement::choose(&nodes.into(), &cpu::parse_list(allowed), Some(&array), &settings)?;
        Some((found.node, cpu::format_list(&found.cpus), found.is_disk_local))
    }

    #[test]
    fn all_servers_get_equally_many_of_the_allowed_cpus() {
        assert_eq!(placed("0-15", &[Some(1)], &[]), Some((1, "4-7,12-15".into(), true)));
        assert_eq!(placed("2-7", &[Some(0)], &[]), Some((0, "2-3".into(), true)));
        assert_eq!(placed("2-7", &[Some(1), Some(1)], &[]), Some((1, "4-5".into(), true)));
        assert_eq!(placed("0-3", &[Some(1)], &[]), None, "the mask has one node");
    }

    #[test]
    fn a_disk_without_one_usable_node_gets_no_more_cpus_than_others() {
        for disks in [&[None][..], &[Some(2)], &[Some(1), Some(0)]] {
            assert_eq!(placed("0-15", disks, &[]), Some((0, "0-3,8-11".into(), false)), "{disks:?}");
        }
    }

    #[test]
    fn explicit_settings_win() {
        let node = |settings: &[&str]| placed("0-15", &[Some(1)], settings).map(|(node, ..)| node);
        assert_eq!((node(&["cpu.pin=0-1"]), node(&["cpu.pin=0-1", "cpu.pin=off"])), (None, Some(1)));
        assert_eq!((node(&["coreThreads=9"]), node(&["coreThreads=8"])), (None, Some(1)));
    }

    #[test]
    fn a_started_program_inherits_the_cpus_and_the_caller_gets_its_own_back() {
        let before = sched_getaffinity(None).unwrap();
        let last = (0..CpuSet::MAX_CPU).rfind(|cpu| before.is_set(*cpu)).unwrap();
        let placement = Placement { node: 0, cpus: [last].into(), is_disk_local: true };
        let status = placement.run(|| Ok(std::process::Command::new("cat").arg("/proc/self/status").output().unwrap()));
        let status = String::from_utf8(status.unwrap().stdout).unwrap();
        assert!(status.contains(&format!("Cpus_allowed_list:\t{last}\n")), "{status}");
        assert_eq!(sched_getaffinity(None).unwrap(), before);
    }
}
