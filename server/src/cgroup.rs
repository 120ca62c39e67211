//! Finds the control groups of this process, and how close they are to their memory limits.
//!
//! A limit may be set on the process's own group or on any group above it, and may change at any time. Both versions of
//! cgroups are in use, also side by side.
//!
//! **Invariants**: reading never fails; what cannot be read is no limit. Memory that the kernel can reclaim without
//! swapping, such as the page cache, does not count as used.
//!
//! **Not here**: the warning in the log ([`crate::process::memory_monitor`]).

use corral_engine::disk::filesystem::MountEntry;
use corral_engine::proc::number;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// Version 1 writes "no limit" as a number near 2^63.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The fields of `memory.stat` that the kernel cannot reclaim. The anonymous lists include tmpfs. Version 1 has only
/// the first three, and no breakdown of kernel memory.
const UNRECLAIMABLE: [&str; 8] = [
    "active_anon",
    "inactive_anon",
    "unevictable",
    "sock",
    "kernel_stack",
    "pagetables",
    "percpu",
    "slab_unreclaimable",
];

/// A group's memory limit, and how much of it is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupMemory {
    /// The kernel kills a process of the group at this limit.
    pub limit_bytes: u64,
    /// The unreclaimable memory of all processes in the group.
    pub used_bytes: u64,
}

impl CgroupMemory {
    /// The operator is warned from this share of the limit on. The alert `CorralMemoryLimitNear` has the same.
    pub(crate) const WARN_PERCENT: u64 = 80;

    /// Reads the group of this process that has the least memory left. `None` if no group has a limit.
    pub fn read() -> Option<CgroupMemory> {
        CgroupMemory::tightest(&own_directories())
    }

    fn tightest(groups: &[String]) -> Option<CgroupMemory> {
        let of_group = |dir: &String| CgroupMemory::of_group(|file| fs::read_to_string(Path::new(dir).join(file)).ok());
        groups.iter().filter_map(of_group).min_by_key(|memory| memory.free_bytes())
    }

    fn of_group(read: impl Fn(&str) -> Option<String>) -> Option<CgroupMemory> {
        let limit_bytes = memory_limit(&read)?;
        let stat = read("memory.stat")?;
        // In version 1, only the totals include the groups below.
        let counter = |name: &&str| number(&stat, &format!("total_{name}")).or_else(|| number(&stat, name));
        Some(CgroupMemory { limit_bytes, used_bytes: UNRECLAIMABLE.iter().filter_map(counter).sum() })
    }

    pub(crate) fn free_bytes(self) -> u64 {
        self.limit_bytes.saturating_sub(self.used_bytes)
    }

    pub(crate) fn used_percent(self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.limit_bytes.max(1)
    }
}

fn own_directories() -> Vec<String> {
    // The mount table can have thousands of lines, and its cgroups do not change.
    static MOUNTS: LazyLock<String> = LazyLock::new(|| {
        let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
        String::from_utf8_lossy(&table).split_inclusive('\n').filter(|line| line.contains(" - cgroup")).collect()
    });
    directories(&MOUNTS, &fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
}

/// The memory of the host, or the lowest limit of this process's groups if that is less.
pub(crate) fn available_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    let limit = |dir: String| memory_limit(|file| fs::read_to_string(Path::new(&dir).join(file)).ok());
    own_directories().into_iter().filter_map(limit).fold(system.totalram as u64 * u64::from(system.mem_unit), u64::min)
}

/// The memory limit of the group whose files `read` returns. In version 1 it includes the limits of the groups above,
/// which a container may not see.
pub fn memory_limit(read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    if let Some(limit) = read("memory.max") {
        return limit.trim().parse().ok();
    }

    let own: u64 = read("memory.limit_in_bytes")?.trim().parse().ok()?;
    let inherited = read("memory.stat").and_then(|stat| number(&stat, "hierarchical_memory_limit"));
    Some(own.min(inherited.unwrap_or(own))).filter(|bytes| *bytes < UNLIMITED_BYTES)
}

/// The directories of a process's groups and of all groups above them, from the texts of its `mountinfo` and `cgroup`
/// files in `/proc`.
pub fn directories(mounts: &str, groups: &str) -> Vec<String> {
    let mut dirs = Vec::new();
    for mount in mounts.lines().filter_map(MountEntry::parse) {
        let [kind, _, options] = &mount.file_system[..] else { continue };

        // Each line of /proc/self/cgroup is "number:controllers:group". Version 2 names no controllers.
        let belongs = |controllers: &str| match *kind {
            "cgroup2" => controllers.is_empty(),
            "cgroup" => {
                !controllers.is_empty()
                    && controllers.split(',').all(|name| options.split(',').any(|option| option == name))
            }
            _ => false,
        };
        let mut memberships = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let Some((_, group)) = memberships.find(|(controllers, _)| belongs(controllers)) else { continue };

        // In a container, the mount may show only the groups below its root.
        let below = Path::new(group).strip_prefix(&mount.root).unwrap_or(Path::new(""));
        dirs.extend(below.ancestors().map(|group| format!("{}/{}", mount.point.display(), group.display())));
    }
    dirs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_escaped_root_matches_its_group() {
        let mount = r"42 32 0:39 /my\134x2dpod /cgroup rw - cgroup2 cgroup2 rw";
        assert_eq!(directories(mount, r"0::/my\x2dpod/zk"), ["/cgroup/zk", "/cgroup/"]);
    }

    #[test]
    fn both_versions_of_groups_are_found_with_the_groups_above_them() {
        let new = "42 32 0:39 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate";
        assert_eq!(
            directories(new, "0::/pods/zk"),
            ["/sys/fs/cgroup/pods/zk", "/sys/fs/cgroup/pods", "/sys/fs/cgroup/"]
        );
        let old = "33 32 0:30 /docker/7f /sys/fs/cgroup/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n\
                   34 32 0:31 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids";
        let found = directories(old, "4:cpu,cpuacct:/docker/7f\n0::/other");
        assert_eq!(found, ["/sys/fs/cgroup/cpu,cpuacct/"], "the group is the top of what the container sees");
        assert!(directories("", "0::/").is_empty());
        assert!(directories(new, "").is_empty());
    }

    fn of_files(files: &[(&str, &str)]) -> Option<CgroupMemory> {
        CgroupMemory::of_group(|name| files.iter().find(|(file, _)| *file == name).map(|(_, text)| text.to_string()))
    }

    #[test]
    fn reclaimable_memory_is_not_used_in_version_2() {
        let stat = "anon 100\nfile 830\nkernel_stack 2\nsock 5\nshmem 30\ninactive_anon 90\nactive_anon 40\n\
                    inactive_file 300\nactive_file 500\nunevictable 0\nslab_reclaimable 50\nslab_unreclaimable 3\n";
        let limited = of_files(&[("memory.max", "1000\n"), ("memory.stat", stat)]);
        assert_eq!(limited, Some(CgroupMemory { limit_bytes: 1000, used_bytes: 140 }));
        assert_eq!(of_files(&[("memory.max", "max\n"), ("memory.stat", stat)]), None);
    }

    #[test]
    fn version_1_has_the_limit_of_a_hidden_parent_and_the_memory_of_its_children() {
        let unlimited = "9223372036854771712";
        let with_parent = |limit: &str| {
            let stat = format!(
                "active_anon 1\nhierarchical_memory_limit {limit}\ntotal_cache 800\ntotal_inactive_anon 90\n\
                 total_active_anon 40\ntotal_active_file 800\ntotal_unevictable 7\n"
            );
            of_files(&[("memory.limit_in_bytes", unlimited), ("memory.stat", &stat)])
        };
        assert_eq!(with_parent("1000"), Some(CgroupMemory { limit_bytes: 1000, used_bytes: 137 }));
        assert_eq!(with_parent(unlimited), None);
    }

    #[test]
    fn the_group_with_the_least_memory_left_counts() {
        let dir = tempfile::tempdir().unwrap();
        let group = |name: &str, limit: &str, used: u64| {
            let path = dir.path().join(name);
            fs::create_dir_all(&path).unwrap();
            fs::write(path.join("memory.max"), limit).unwrap();
            fs::write(path.join("memory.stat"), format!("active_anon {used}")).unwrap();
            path.display().to_string()
        };

        let groups = [group("pod/server", "500", 100), group("pod", "1000", 900), group("", "max", 5000)];
        assert_eq!(CgroupMemory::tightest(&groups), Some(CgroupMemory { limit_bytes: 1000, used_bytes: 900 }));

        group("pod/server", "150", 100);
        assert_eq!(CgroupMemory::tightest(&groups), Some(CgroupMemory { limit_bytes: 150, used_bytes: 100 }));
    }
}
