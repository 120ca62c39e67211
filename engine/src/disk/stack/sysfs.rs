//! Reads a [`StorageStack`] from `/sys` and `/proc`, or from a recorded copy of them.
//!
//! **Invariants**: reading never fails, and needs neither privileges nor `/dev`. Unknown values are left out.

use super::{DeviceState, StorageStack};
use crate::disk::block::{self, BlockDevice, attribute, entries, file_name};
use crate::disk::block_size::BlockSize;
use crate::disk::filesystem::{self, FileSystem};
use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

/// Upper bound for file systems on top of each other. More would be a cycle.
const LEVELS_MAX: usize = 8;

/// The virtual controllers of VMware, Google Cloud and Azure attach each independent volume as a namespace.
const CLOUD_CONTROLLERS: [&str; 3] = ["VMware Virtual NVMe", "nvme_card", "MSFT NVMe Accelerator"];

impl StorageStack {
    pub fn of(path: &Path) -> StorageStack {
        StorageStack::below(path, LEVELS_MAX)
    }

    /// Reads the stack below a file system and its device. `root` contains `sys` and `proc`.
    pub fn read(root: &Path, file_system: Option<FileSystem>, device: Option<BlockDevice>) -> StorageStack {
        StorageStack::read_levels(root, file_system, device, LEVELS_MAX)
    }

    fn below(path: &Path, levels: usize) -> StorageStack {
        let Some(levels) = levels.checked_sub(1) else { return StorageStack::default() };
        let mut stack = StorageStack::read_levels(Path::new("/"), FileSystem::of(path), BlockDevice::of(path), levels);

        let is_large = |disk: &&BlockDevice| disk.physical_block_bytes > Some(BlockSize::DEFAULT.bytes() as u64);
        if stack.storing_kind() == Some("ext4") && stack.disks().iter().any(is_large) {
            stack.cluster_bytes = filesystem::allocation_bytes(path);
        }
        stack
    }

    fn read_levels(
        root: &Path,
        file_system: Option<FileSystem>,
        device: Option<BlockDevice>,
        levels: usize,
    ) -> StorageStack {
        let sys = root.join("sys");
        let device = device.or_else(|| BlockDevice::named(&sys, &file_system.as_ref()?.device));
        let upper_dir = file_system.as_ref().and_then(FileSystem::upper_dir);

        let mut stack = StorageStack {
            block_bytes: file_system.as_ref().and_then(|system| block_bytes(root, system)),
            file_system,
            journal: device.as_ref().and_then(|device| ext4_journal(root, device)),
            members: Vec::from_iter(device),
            upper: upper_dir.map(|dir| Box::new(StorageStack::below(&dir, levels))),
            ..StorageStack::default()
        };
        stack.add_btrfs_members(&sys);
        stack.members.extend(stack.xfs_log_device(&sys));

        for device in stack.members.iter().flat_map(BlockDevice::with_those_below) {
            stack.states.insert(device.name.clone(), DeviceState::read(&sys, device));
            if let Some(file) = &device.file
                && !fs::metadata(file).is_ok_and(|node| node.file_type().is_block_device())
            {
                stack.images.push(StorageStack::below(block::image_path(file), levels));
            }
        }
        stack
    }

    fn xfs_log_device(&self, sys: &Path) -> Option<BlockDevice> {
        let mut options = self.file_system.as_ref()?.options.split(',');
        BlockDevice::named(sys, options.find_map(|option| option.strip_prefix("logdev="))?)
    }

    /// The mount table names only one device of a btrfs.
    fn add_btrfs_members(&mut self, sys: &Path) {
        let Some(mounted) = self.members.first().map(|device| device.node_name().to_owned()) else { return };
        let has_mounted_device = |dir: &PathBuf| dir.join("devices").join(&mounted).exists();
        let Some(btrfs) = entries(&sys.join("fs/btrfs")).into_iter().find(has_mounted_device) else { return };

        for link in entries(&btrfs.join("devices")) {
            if !link.ends_with(&mounted) {
                self.members.extend(BlockDevice::at(sys, &link));
            }
        }

        let has_profile = |profile: &&str| btrfs.join("allocation/data").join(profile).exists();
        self.is_btrfs_raid = ["dup", "raid1", "raid1c3", "raid1c4", "raid10", "raid5", "raid6"].iter().any(has_profile);

        // `devinfo` exists from Linux 5.6 on. It does not mark a device that has vanished since the mount.
        let expected = entries(&btrfs.join("devinfo"));
        if !expected.is_empty() {
            let marked = expected.iter().filter(|info| attribute(&info.join("missing")).as_deref() == Some("1"));
            let vanished = expected.len().saturating_sub(self.members.len());
            self.missing_members = Some(marked.count().max(vanished));
        }
    }
}

impl DeviceState {
    fn read(sys: &Path, device: &BlockDevice) -> DeviceState {
        let dir = sys.join("class/block").join(&device.name);
        let read = |file: &str| attribute(&dir.join(file));

        // While an array is reshaped, the old number follows the new one: `5 (4)`.
        let number = |file: &str| read(file)?.split(' ').next()?.parse().ok();
        let scsi_cache = || attribute(&entries(&dir.join("device/scsi_disk")).first()?.join("cache_type"));

        let paths = nvme_paths(&dir, &device.name);
        let counted = if paths.is_empty() { std::slice::from_ref(&dir) } else { &paths };

        DeviceState {
            drive_cache: read("cache_type").or_else(scsi_cache),
            volume_uuid: read("dm/uuid"),
            raid_disks: number("md/raid_disks"),
            missing_disks: number("md/degraded").unwrap_or(0),
            counter_files: counted.iter().map(|dir| dir.join("stat")).collect(),
            paths: paths.iter().filter_map(|path| BlockDevice::at(sys, path)).collect(),
            nvme_drive: nvme_drive(&dir, device),
            is_read_only: number("ro") == Some(1),
            is_offline: matches!(read("device/state").as_deref(), Some("offline" | "transport-offline" | "dead")),
        }
    }
}

/// The block size of a file system on a local device. A recorded copy of `/sys` and `/proc` does not contain it.
fn block_bytes(root: &Path, system: &FileSystem) -> Option<u64> {
    if root != Path::new("/") || system.is_served() || !system.device.starts_with("/dev/") {
        return None;
    }
    rustix::fs::statvfs(system.dir.as_str()).ok().map(|volume| volume.f_frsize)
}

/// The directories of the paths to a multipath namespace. The path to nvme1n2 through nvme3 is nvme1c3n2.
fn nvme_paths(dir: &Path, name: &str) -> Vec<PathBuf> {
    let Some((subsystem, namespace)) = name.strip_prefix("nvme").and_then(|numbers| numbers.split_once('n')) else {
        return Vec::new();
    };
    let prefix = format!("nvme{subsystem}c");
    let suffix = format!("n{namespace}");

    let is_path =
        |entry: &PathBuf| file_name(entry).is_some_and(|name| name.starts_with(&prefix) && name.ends_with(&suffix));
    let controllers = block::controllers(&dir.join("device"));
    controllers.iter().flat_map(|controller| entries(controller)).filter(is_path).collect()
}

/// The controller or subsystem of a namespace on a local NVMe drive.
fn nvme_drive(dir: &Path, device: &BlockDevice) -> Option<String> {
    let model = device.model.as_deref().unwrap_or_default();
    if !device.name.starts_with("nvme") || CLOUD_CONTROLLERS.iter().any(|cloud| model.starts_with(cloud)) {
        return None;
    }

    let hardware = fs::canonicalize(dir.join("device")).ok()?;
    let is_remote =
        |controller: &PathBuf| attribute(&controller.join("transport")).is_some_and(|transport| transport != "pcie");
    if block::controllers(&hardware).iter().any(is_remote) {
        return None;
    }
    file_name(&hardware)
}

/// The kernel lists all options of an ext4, one on each line. Without a journal, there is no `data=`.
fn ext4_journal(root: &Path, device: &BlockDevice) -> Option<String> {
    let options = attribute(&root.join("proc/fs/ext4").join(device.node_name()).join("options"))?;
    let mode = options.lines().find_map(|option| option.strip_prefix("data="));
    Some(mode.unwrap_or("none").to_owned())
}
