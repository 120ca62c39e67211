//! Whether a ZFS dataset honours syncs. That is a property of the dataset, which only the `zfs` command shows.

use corral_engine::disk::filesystem::FileSystem;
use std::process::{Command, Stdio};

/// The property with which ZFS acknowledges a sync at once.
pub(super) const SYNC_DISABLED: &str = "sync=disabled";

/// False also if the property cannot be read, as in most containers.
pub(super) fn ignores_syncs(system: &FileSystem) -> bool {
    if system.kind != "zfs" {
        return false;
    }

    let get = |program| {
        Command::new(program).args(["get", "-H", "-o", "value", "sync", &system.device]).stdin(Stdio::null()).output()
    };
    get("zfs").or_else(|_| get("/sbin/zfs")).is_ok_and(|output| output.stdout.trim_ascii() == b"disabled")
}

/// The device of a file system, or the pool of a dataset. File systems with the same one share their disks.
pub(super) fn device_or_pool(system: &FileSystem) -> &str {
    match system.device.split_once('/') {
        Some((pool, _)) if system.kind == "zfs" => pool,
        _ => &system.device,
    }
}

/// What a report cannot know about a dataset.
pub(crate) fn warning(system: &FileSystem) -> Option<String> {
    (system.kind == "zfs").then(|| {
        format!(
            "{} is on ZFS, whose disks and write caches are not inspected; it is not durable if \
             `zfs get sync {}` says disabled",
            system.dir, system.device
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datasets_of_a_pool_share_their_disks() {
        for (kind, device, shared) in
            [("zfs", "tank/a/b", "tank"), ("zfs", "tank", "tank"), ("xfs", "/dev/md0", "/dev/md0")]
        {
            let system =
                FileSystem { dir: "/a".into(), kind: kind.into(), device: device.into(), options: String::new() };
            assert_eq!((device_or_pool(&system), warning(&system).is_some()), (shared, kind == "zfs"));
        }
    }
}
