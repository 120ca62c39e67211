//! The storage stack below a directory: its file system, and the tree of block devices down to the drives. The server
//! and all benchmarks derive what they say about storage from this one model.
//!
//! **Invariants**: `sysfs` reads the stack once, and never fails. Everything else is a pure function of what was read.
//! No property is taken from the top device alone, because md and the device mapper misreport those of their members.
//!
//! **Not here**: what a drive really does with a flush. Only a power-cut test shows that.

mod risks;
mod sysfs;

pub use risks::{Risk, Volatile};

use super::block::BlockDevice;
use super::block_size::BlockSize;
use super::filesystem::FileSystem;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Everything below a directory.
#[derive(Clone, Debug, Default)]
pub struct StorageStack {
    file_system: Option<FileSystem>,
    /// The block size of a local file system. Remote ones report their transfer size in its place.
    block_bytes: Option<u64>,
    /// The allocation unit of ext4. It is measured only on a disk with large physical blocks.
    cluster_bytes: Option<u64>,
    /// The devices directly below the file system. A btrfs, or an XFS with an external log, has several.
    members: Vec<BlockDevice>,
    /// How many devices of a btrfs are missing, if the kernel reports that.
    missing_members: Option<usize>,
    is_btrfs_raid: bool,
    journal: Option<String>,
    /// The state of every device in `members`, at any depth, by name.
    states: BTreeMap<String, DeviceState>,
    /// The stack below the upper directory of an overlay.
    upper: Option<Box<StorageStack>>,
    /// The stacks below the files of loop devices.
    images: Vec<StorageStack>,
}

/// What sysfs reports about a device in addition to its [`BlockDevice`].
#[derive(Clone, Debug, Default)]
pub struct DeviceState {
    /// The cache mode that a SCSI or virtio drive reports. [`BlockDevice::write_cache`] is the kernel's view, which
    /// root can override.
    pub drive_cache: Option<String>,
    /// The UUID of a device-mapper volume. It begins with the program that created it: `LVM-`, `CRYPT-`, `mpath-`.
    pub volume_uuid: Option<String>,
    /// The number of disks of an md array.
    pub raid_disks: Option<u64>,
    /// How many of them are missing or have failed.
    pub missing_disks: u64,
    /// The `stat` files whose sum is the I/O of the device. Linux 6.1 counts multipath NVMe only on the paths.
    pub counter_files: Vec<PathBuf>,
    /// The hidden devices through which a multipath NVMe namespace is reached.
    pub paths: Vec<BlockDevice>,
    /// The NVMe controller or subsystem, if all its namespaces are on one drive.
    nvme_drive: Option<String>,
    is_read_only: bool,
    is_offline: bool,
}

impl StorageStack {
    pub fn file_system(&self) -> Option<&FileSystem> {
        self.file_system.as_ref()
    }

    /// The devices directly below the file system, beginning with the one in the mount table.
    pub fn members(&self) -> &[BlockDevice] {
        &self.members
    }

    /// The journal mode of ext4: `ordered`, `writeback`, `journal`, or `none`.
    pub fn journal(&self) -> Option<&str> {
        self.journal.as_deref()
    }

    /// Returns true for a btrfs that stores file data redundantly.
    pub fn is_btrfs_raid(&self) -> bool {
        self.is_btrfs_raid
    }

    /// All devices, each before those below it.
    pub fn devices(&self) -> Vec<&BlockDevice> {
        self.members.iter().flat_map(BlockDevice::with_those_below).collect()
    }

    /// The devices at the bottom.
    pub fn disks(&self) -> Vec<&BlockDevice> {
        self.members.iter().flat_map(BlockDevice::disks).collect()
    }

    /// The state of one of [`StorageStack::devices`]. Panics if the device belongs to another stack.
    pub fn state(&self, device: &BlockDevice) -> &DeviceState {
        &self.states[&device.name]
    }

    /// The names of the drives. Directories that have one in common compete for it, even if they are on different
    /// partitions, logical volumes or NVMe namespaces.
    pub fn drives(&self) -> BTreeSet<String> {
        if let Some(upper) = &self.upper {
            return upper.drives();
        }

        let drive = |disk: &BlockDevice| self.state(disk).nvme_drive.as_ref().unwrap_or(&disk.name).clone();
        self.disks().into_iter().map(drive).collect()
    }

    /// Whether a completed write can still be in a volatile cache. `None` if that is unknown.
    pub fn has_volatile_cache(&self) -> Option<bool> {
        if self.members.iter().any(|member| self.needs_flushes(member)) {
            return Some(true);
        }

        let is_known = !self.members.is_empty() && self.disks().iter().all(|disk| disk.write_cache.is_some());
        is_known.then_some(false)
    }

    /// Whether a FUA write reaches all drives without a flush.
    pub fn has_fua(&self) -> bool {
        !self.members.is_empty() && self.members.iter().all(|member| member.passes_fua() == Some(true))
    }

    /// The type of the file system, if another program or host stores the files and only a sync reaches it.
    ///
    /// The kernel leaves `RWF_DSYNC` on a direct write to that program or host, and many of them ignore it.
    pub(super) fn ignores_dsync(&self) -> Option<&str> {
        let kind = self.file_system.as_ref()?.kind.as_str();
        if kind.starts_with("fuse") || matches!(kind, "virtiofs" | "9p" | "cifs" | "smb3") {
            return Some(kind);
        }
        self.upper.as_ref()?.ignores_dsync()
    }

    /// Whether a small direct write that succeeds still goes through a cache. `alignment` is what the file system
    /// reports for direct I/O.
    ///
    /// OpenZFS reports its record size or nothing, and caches every write of less than a record.
    pub(super) fn caches_direct_writes(&self, alignment: Option<u64>) -> bool {
        match alignment {
            Some(bytes) => bytes > BlockSize::DEFAULT.bytes() as u64,
            None => self.storing_kind() == Some("zfs"),
        }
    }

    /// The stack that stores the files, which is not this one for an overlay.
    fn storing(&self) -> &StorageStack {
        self.upper.as_deref().unwrap_or(self)
    }

    fn storing_kind(&self) -> Option<&str> {
        self.storing().file_system.as_ref().map(|system| system.kind.as_str())
    }

    /// The name and the size in bytes of the unit that a buffered write overwrites. `None` if the file system writes
    /// each change to new blocks.
    fn writeback_unit(&self, page_bytes: u64) -> Option<(&'static str, u64)> {
        if self.storing().is_btrfs_raid || matches!(self.storing_kind(), Some("zfs" | "bcachefs")) {
            return None;
        }

        match self.storing().block_bytes {
            Some(bytes) if bytes > page_bytes => Some(("file system blocks", bytes)),
            _ => Some(("pages", page_bytes)),
        }
    }

    /// Whether `device`, or one below it, is known to have a volatile cache.
    fn needs_flushes(&self, device: &BlockDevice) -> bool {
        if self.state(device).is_read_only {
            return false;
        }
        self.has_own_cache(device) || device.below.iter().any(|below| self.needs_flushes(below))
    }

    fn has_own_cache(&self, device: &BlockDevice) -> bool {
        let state = self.state(device);

        // md claims a cache whatever its members have.
        if state.raid_disks.is_some() && !device.below.is_empty() {
            return false;
        }

        // A plain volume inherits the claim from below. One that combines devices may be a cache or a pool, which
        // commits its metadata only on a flush.
        if let Some(uuid) = &state.volume_uuid {
            let is_inherited = matches!(&device.below[..], [only] if only.is_write_back()) && !uuid.ends_with("pool");
            return device.is_write_back() && !is_inherited;
        }

        // These signs survive an override of `queue/write_cache`. The NVMe driver sets FUA only for a drive with a
        // volatile cache, and a loop device writes to the page cache.
        let drive_reports_cache = state.drive_cache.as_ref().is_some_and(|mode| mode.starts_with("write back"));
        let is_nvme_with_cache = device.name.starts_with("nvme") && device.fua == Some(true);
        device.is_write_back() || drive_reports_cache || is_nvme_with_cache || device.file.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stack(kind: &str, block_bytes: u64) -> StorageStack {
        let system = FileSystem { dir: "/x".into(), kind: kind.into(), device: "/dev/x".into(), options: "rw".into() };
        StorageStack { file_system: Some(system), block_bytes: Some(block_bytes), ..StorageStack::default() }
    }

    #[test]
    fn a_buffered_write_overwrites_a_whole_file_system_block() {
        let xfs = stack("xfs", 65_536);
        let overlay = StorageStack { upper: Some(Box::new(xfs.clone())), ..stack("overlay", 4096) };
        for large in [xfs, overlay] {
            let risk = large.torn_write_risk(BlockSize::DEFAULT, Some(4096)).unwrap();
            assert!(risk.what.contains("file system blocks of 65536 B"), "{risk}");
            assert_eq!(large.torn_write_risk(BlockSize::DEFAULT, None), Some(risk), "direct I/O after a reflink");
        }
        assert!(stack("ext4", 65_536).torn_write_risk(BlockSize::DEFAULT, Some(4096)).is_some());
        assert_eq!(stack("ext4", 65_536).torn_write_risk(BlockSize::DEFAULT, None), None, "direct I/O");
        assert_eq!(stack("xfs", 4096).torn_write_risk(BlockSize::DEFAULT, Some(4096)), None);
    }

    #[test]
    fn large_physical_blocks_need_large_log_blocks_and_aligned_files() {
        let disk = BlockDevice { name: "sda".into(), physical_block_bytes: Some(16_384), ..BlockDevice::default() };
        let plain = StorageStack { members: vec![disk], ..stack("ext4", 4096) };
        let bigalloc = StorageStack { cluster_bytes: Some(16_384), ..plain.clone() };
        let remedy = |stack: &StorageStack, bytes| Some(stack.torn_write_risk(BlockSize::new(bytes)?, None)?.remedy);

        assert_eq!(remedy(&bigalloc, 8192).unwrap(), "use log.blockBytes=auto");
        assert_eq!(remedy(&bigalloc, 16_384), None);
        assert!(remedy(&plain, 16_384).unwrap().contains("-C 16384`, or on Linux 6.12 or later with `mkfs.xfs"));
        assert_eq!(remedy(&stack("xfs", 65_536), 65_536), None);
    }

    #[test]
    fn auto_takes_the_largest_unit_of_any_layer() {
        for (physical, kind, block_bytes, page_bytes, expected) in [
            (512, "ext4", 1024, None, 4096),
            (16_384, "ext4", 4096, None, 16_384),
            (8192, "xfs", 32_768, None, 32_768),
            (512, "ext4", 4096, Some(65_536), 65_536),
            (512, "zfs", 131_072, Some(4096), 4096),
            (131_072, "ext4", 4096, None, 65_536),
        ] {
            let disk = BlockDevice { physical_block_bytes: Some(physical), ..BlockDevice::default() };
            let stack = StorageStack { members: vec![disk], ..stack(kind, block_bytes) };
            assert_eq!(stack.auto_block(page_bytes).bytes(), expected, "{kind} on blocks of {physical} B");
        }
    }

    #[test]
    fn zfs_caches_writes_below_its_record_size_and_tears_none() {
        let zfs = stack("zfs", 131_072);
        assert!(zfs.caches_direct_writes(Some(131_072)));
        assert!(zfs.caches_direct_writes(None));
        assert!(!zfs.caches_direct_writes(Some(4096)));
        assert!(!stack("xfs", 65_536).caches_direct_writes(None));
        assert_eq!(zfs.torn_write_risk(BlockSize::DEFAULT, Some(4096)), None);
    }
}
