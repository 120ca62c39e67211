//! The block device under a directory, as the kernel describes it in `/sys`: the kind of disk, its block sizes
//! and its write cache. Reports show it.
//!
//! A directory's device number (also in `/proc/self/mountinfo`) leads to `/sys/dev/block/MAJOR:MINOR`. From
//! there a partition leads to its disk, a loop device to the device under its file, and dm and md devices to
//! their parts.
//!
//! **Invariants**: the search never fails; unknown values are left out.
//!
//! **Not here**: the file system and its mount ([`super::filesystem`]); what follows from the whole
//! tree (`stack`).

use super::filesystem::FileSystem;
use serde::{Deserialize, Serialize};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Upper bound for the levels of devices on top of each other. More would be a cycle.
const DEPTH_MAX: usize = 8;

/// A disk, physical or made of others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BlockDevice {
    /// The kernel's name of the disk, such as `nvme0n1` or `dm-0`.
    pub name: String,
    /// The number that only this disk has, if it has one. Reports do not show it.
    #[serde(skip)]
    pub id: Option<String>,
    /// The partition, if the directory is not on the whole disk.
    pub partition: Option<String>,
    /// The model name of a disk, the volume name of a device mapper, or the level of an md array.
    pub model: Option<String>,
    /// The driver, such as `nvme`, `sd` or `virtio_blk`.
    pub driver: Option<String>,
    /// Whether the disk says that it rotates. Virtual disks usually do.
    pub rotational: Option<bool>,
    /// Smallest write in bytes. Offsets and lengths of direct I/O are multiples of it.
    pub logical_block_bytes: Option<u64>,
    /// Smallest write in bytes that needs no read first and that a power loss does not tear.
    pub physical_block_bytes: Option<u64>,
    /// `write back`: data may be in a volatile cache, and the kernel flushes it. `write through`: the kernel
    /// never flushes.
    pub write_cache: Option<String>,
    /// Whether one command can write data and make it durable (FUA). Otherwise this takes a write and a flush.
    pub fua: Option<bool>,
    pub scheduler: Option<String>,
    pub numa_node: Option<u64>,
    /// The file behind a loop device.
    pub file: Option<String>,
    pub below: Vec<BlockDevice>,
}

impl BlockDevice {
    /// Finds the device under `path`. `None` for file systems without one, such as tmpfs and network file
    /// systems.
    pub fn of(path: &Path) -> Option<BlockDevice> {
        find(Path::new("/sys"), path, DEPTH_MAX)
    }

    /// Finds a device by its number, such as `259:0`, in a copy of `/sys`.
    pub fn numbered(sys: &Path, number: &str) -> Option<BlockDevice> {
        read_device(sys, &sys.join("dev/block").join(number), DEPTH_MAX)
    }

    /// Reads the directory of a disk or partition in `sys`.
    pub(super) fn at(sys: &Path, dir: &Path) -> Option<BlockDevice> {
        read_device(sys, dir, DEPTH_MAX)
    }

    /// Finds a device that the mount table names, such as `/dev/sda1`.
    pub(super) fn named(sys: &Path, source: &str) -> Option<BlockDevice> {
        BlockDevice::at(sys, &source_dir(sys, source)?)
    }

    /// The name in `/dev`: that of the partition, or else of the disk.
    pub fn node_name(&self) -> &str {
        self.partition.as_ref().unwrap_or(&self.name)
    }

    /// This device and all devices below it, each before those below it.
    pub fn with_those_below(&self) -> Vec<&BlockDevice> {
        let mut all = vec![self];
        all.extend(self.below.iter().flat_map(BlockDevice::with_those_below));
        all
    }

    /// Whether this device and all below it have FUA. md always claims it, even if its members need a flush.
    pub(crate) fn passes_fua(&self) -> Option<bool> {
        let levels: Option<Vec<bool>> = self.with_those_below().iter().map(|device| device.fua).collect();
        Some(!levels?.contains(&false))
    }

    pub(super) fn is_write_back(&self) -> bool {
        self.write_cache.as_deref() == Some("write back")
    }

    pub(super) fn is_write_through(&self) -> bool {
        self.write_cache.as_deref() == Some("write through")
    }

    /// Names for this device and all devices below it. They stay the same when the machine starts again and finds its
    /// disks in another order.
    pub(crate) fn lasting_names(&self) -> Vec<String> {
        let own = self.id.as_ref().or(self.file.as_ref()).unwrap_or(&self.name);
        let below = self.below.iter().flat_map(BlockDevice::lasting_names);
        [own.clone()].into_iter().chain(below).collect()
    }

    /// Finds a disk that is attached to a NUMA node: this one, or one below. Returns its name and the node.
    pub fn attached_disk(&self) -> Option<(&str, u64)> {
        let own = self.numa_node.map(|node| (self.name.as_str(), node));
        own.or_else(|| self.below.iter().find_map(BlockDevice::attached_disk))
    }

    /// The devices at the bottom, which consist of no others.
    pub fn disks(&self) -> Vec<&BlockDevice> {
        if self.below.is_empty() { vec![self] } else { self.below.iter().flat_map(BlockDevice::disks).collect() }
    }

    /// The firmware revision of an NVMe or SCSI disk, from `/sys` or a copy of it.
    pub fn firmware(&self, sys: &Path) -> Option<String> {
        let hardware = sys.join("class/block").join(&self.name).join("device");
        ["firmware_rev", "rev"].into_iter().find_map(|file| attribute(&hardware.join(file)))
    }
}

fn find(sys: &Path, path: &Path, depth: usize) -> Option<BlockDevice> {
    let depth = depth.checked_sub(1)?;
    let metadata = fs::metadata(path).ok()?;
    let number = if metadata.file_type().is_block_device() { metadata.rdev() } else { metadata.dev() };

    // A btrfs has a synthetic device number, but its mount names one of its devices.
    read_device(sys, &numbered_dir(sys, number), depth)
        .or_else(|| read_device(sys, &source_dir(sys, &FileSystem::of(path)?.device)?, depth))
}

fn numbered_dir(sys: &Path, number: u64) -> PathBuf {
    sys.join(format!("dev/block/{}:{}", libc::major(number), libc::minor(number)))
}

/// The directory in `sys` of a mount's source. The name is tried first, because containers and systemd's
/// `PrivateDevices=yes` hide the device node.
fn source_dir(sys: &Path, source: &str) -> Option<PathBuf> {
    let name = source.strip_prefix("/dev/")?;
    let is_source = |dir: &PathBuf| match name.strip_prefix("mapper/") {
        Some(volume) => attribute(&dir.join("dm/name")).as_deref() == Some(volume),
        None => dir.ends_with(name),
    };

    let named = entries(&sys.join("class/block")).into_iter().find(is_source);
    named.or_else(|| Some(numbered_dir(sys, fs::metadata(source).ok()?.rdev())))
}

/// The file behind a loop device, or its directory if the kernel marks the file as deleted.
pub(super) fn image_path(file: &str) -> &Path {
    match file.strip_suffix(" (deleted)").map(Path::new) {
        Some(deleted) if !Path::new(file).exists() => deleted.parent().unwrap_or(deleted),
        _ => Path::new(file),
    }
}

/// Reads the `/sys` directory of a disk or partition.
fn read_device(sys: &Path, folder: &Path, depth: usize) -> Option<BlockDevice> {
    let depth = depth.checked_sub(1)?;
    let folder = fs::canonicalize(folder).ok()?;
    let (disk, partition) = if folder.join("partition").exists() {
        (folder.parent()?, file_name(&folder))
    } else {
        (folder.as_path(), None)
    };
    let read = |path: &str| attribute(&disk.join(path));
    let number = |path: &str| read(path)?.parse::<u64>().ok();

    let file = read("loop/backing_file");
    let mut below = Vec::from_iter(file.as_ref().and_then(|file| find(sys, image_path(file), depth)));
    below.extend(entries(&disk.join("slaves")).iter().filter_map(|slave| read_device(sys, slave, depth)));

    let ids = ["wwid", "device/wwid", "serial", "device/serial", "dm/uuid", "md/uuid"];
    Some(BlockDevice {
        name: file_name(disk)?,
        id: ids.into_iter().find_map(read),
        partition,
        model: ["device/model", "device/name", "dm/name", "md/level"].into_iter().find_map(read),
        driver: fs::canonicalize(disk.join("device/driver")).ok().and_then(|driver| file_name(&driver)),
        rotational: number("queue/rotational").map(|flag| flag != 0),
        logical_block_bytes: number("queue/logical_block_size"),
        physical_block_bytes: number("queue/physical_block_size"),
        write_cache: read("queue/write_cache"),
        fua: number("queue/fua").map(|flag| flag != 0),
        scheduler: read("queue/scheduler").map(|list| chosen(&list)),
        numa_node: numa_node(&disk.join("device")),
        file,
        below,
    })
}

/// The entries of a directory in `/sys`, sorted. One that cannot be read has none.
pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

pub(super) fn file_name(path: &Path) -> Option<String> {
    Some(path.file_name()?.to_string_lossy().into_owned())
}

/// The value in a file of `/sys`, unless it is empty.
pub(super) fn attribute(file: &Path) -> Option<String> {
    let contents = fs::read_to_string(file).ok()?;
    let value = contents.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

/// The directories of a disk's controllers, given the disk's link `device`. For a multipath NVMe namespace, that link
/// leads to a virtual subsystem, which has a link to each controller, such as nvme0.
pub fn controllers(hardware: &Path) -> Vec<PathBuf> {
    let Ok(hardware) = fs::canonicalize(hardware) else { return Vec::new() };
    if !hardware.file_name().is_some_and(|name| name.to_string_lossy().starts_with("nvme-subsys")) {
        return vec![hardware];
    }

    let is_controller = |entry: &fs::DirEntry| {
        entry.file_name().to_string_lossy().strip_prefix("nvme").is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let links = fs::read_dir(&hardware).into_iter().flatten().flatten().filter(is_controller);
    let mut all: Vec<PathBuf> = links.filter_map(|link| fs::canonicalize(link.path()).ok()).collect();
    all.sort();
    all
}

/// Looks for the node at the disk's controller, then at what that is attached to, and so on. -1 is no node. A disk
/// whose controllers are on different nodes has none, because the kernel then takes the path that is nearest to the
/// writer.
fn numa_node(hardware: &Path) -> Option<u64> {
    let node = |folder: &Path| attribute(&folder.join("numa_node"))?.parse().ok();
    let mut nodes = controllers(hardware).into_iter().map(|controller| controller.ancestors().find_map(node));
    let first = nodes.next()??;
    nodes.all(|other| other == Some(first)).then_some(first)
}

/// Returns the name in brackets, as in `none [mq-deadline] bfq`. A list with one name has no brackets.
pub fn chosen(list: &str) -> String {
    let inside = list.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
    inside.map_or(list, |(name, _)| name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    /// Creates a `/sys` with an NVMe disk that has one partition, and a volume on that partition.
    fn make_sys(sys: &Path) {
        let files = [
            ("devices/nvme0/model", "Fast One 2TB          \n"),
            ("devices/numa_node", "1\n"),
            ("devices/nvme0/firmware_rev", "GDC5602Q\n"),
            ("devices/nvme0/numa_node", "-1\n"),
            ("devices/nvme0/nvme0n1/wwid", "eui.0025\n"),
            ("devices/nvme0/nvme0n1/queue/rotational", "0\n"),
            ("devices/nvme0/nvme0n1/queue/logical_block_size", "512\n"),
            ("devices/nvme0/nvme0n1/queue/physical_block_size", "4096\n"),
            ("devices/nvme0/nvme0n1/queue/write_cache", "write back\n"),
            ("devices/nvme0/nvme0n1/queue/fua", "1\n"),
            ("devices/nvme0/nvme0n1/queue/scheduler", "[none] mq-deadline kyber\n"),
            ("devices/nvme0/nvme0n1/nvme0n1p2/partition", "2\n"),
            ("devices/virtual/dm-0/dm/name", "vg-log\n"),
            ("devices/virtual/dm-0/queue/rotational", "?\n"),
        ];
        for (path, text) in files {
            fs::create_dir_all(sys.join(path).parent().unwrap()).unwrap();
            fs::write(sys.join(path), text).unwrap();
        }
        fs::create_dir_all(sys.join("devices/virtual/dm-0/slaves")).unwrap();
        fs::create_dir_all(sys.join("dev/block")).unwrap();
        symlink(sys.join("devices/nvme0"), sys.join("devices/nvme0/nvme0n1/device")).unwrap();
        symlink(sys.join("devices/nvme0/nvme0n1/nvme0n1p2"), sys.join("dev/block/259:2")).unwrap();
        symlink(sys.join("dev/block/259:2"), sys.join("devices/virtual/dm-0/slaves/nvme0n1p2")).unwrap();
        symlink(sys.join("devices/virtual/dm-0"), sys.join("dev/block/252:0")).unwrap();
    }

    #[test]
    fn a_partition_leads_to_its_disk_and_a_volume_to_its_parts() {
        let dir = tempfile::tempdir().unwrap();
        make_sys(dir.path());
        let disk = read_device(dir.path(), &dir.path().join("dev/block/259:2"), DEPTH_MAX).unwrap();
        assert_eq!((disk.name.as_str(), disk.partition.as_deref()), ("nvme0n1", Some("nvme0n1p2")));
        assert_eq!((disk.model.as_deref(), disk.scheduler.as_deref()), (Some("Fast One 2TB"), Some("none")));
        assert_eq!((disk.rotational, disk.fua, disk.driver.as_deref()), (Some(false), Some(true), None));
        assert_eq!((disk.logical_block_bytes, disk.physical_block_bytes), (Some(512), Some(4096)));
        let volume = read_device(dir.path(), &dir.path().join("dev/block/252:0"), DEPTH_MAX).unwrap();
        assert_eq!((volume.name.as_str(), volume.model.as_deref()), ("dm-0", Some("vg-log")));
        assert_eq!((volume.rotational, volume.write_cache.as_deref()), (None, None));
        assert_eq!(volume.attached_disk(), Some(("nvme0n1", 1)));
        assert_eq!(volume.disks(), [&disk]);
        fs::create_dir_all(dir.path().join("class/block")).unwrap();
        symlink(dir.path().join("devices/nvme0/nvme0n1"), dir.path().join("class/block/nvme0n1")).unwrap();
        assert_eq!((disk.firmware(dir.path()).as_deref(), volume.firmware(dir.path())), (Some("GDC5602Q"), None));
        assert_eq!(volume.below, [disk]);
        assert_eq!(volume.lasting_names(), ["dm-0", "eui.0025"]);
    }

    #[test]
    fn a_loop_device_is_identified_by_its_backing_file() {
        let image = BlockDevice { file: Some("/image".into()), ..BlockDevice::default() };
        assert_eq!(image.lasting_names(), ["/image"]);
    }

    #[test]
    fn a_multipath_namespace_is_on_the_node_of_its_controllers_if_they_agree() {
        let sys = tempfile::tempdir().unwrap();
        let subsystem = sys.path().join("devices/virtual/nvme-subsystem/nvme-subsys0");
        fs::create_dir_all(subsystem.join("nvme0n1")).unwrap();
        symlink(&subsystem, subsystem.join("nvme0n1/device")).unwrap();
        for (number, node, expected) in [(0, 1, Some(1)), (1, 1, Some(1)), (2, 0, None)] {
            let function = sys.path().join(format!("devices/pci0000:80/0000:80:0{number}.0"));
            let controller = function.join(format!("nvme/nvme{number}"));
            fs::create_dir_all(&controller).unwrap();
            fs::write(function.join("numa_node"), format!("{node}\n")).unwrap();
            symlink(controller, subsystem.join(format!("nvme{number}"))).unwrap();
            assert_eq!(read_device(sys.path(), &subsystem.join("nvme0n1"), DEPTH_MAX).unwrap().numa_node, expected);
        }
    }

    #[test]
    fn cycles_end_and_missing_devices_are_none() {
        let dir = tempfile::tempdir().unwrap();
        make_sys(dir.path());
        symlink(dir.path().join("devices/virtual/dm-0"), dir.path().join("devices/virtual/dm-0/slaves/dm-0")).unwrap();
        assert!(read_device(dir.path(), &dir.path().join("dev/block/252:0"), DEPTH_MAX).is_some());
        assert_eq!(read_device(dir.path(), &dir.path().join("dev/block/1:1"), DEPTH_MAX), None);
        assert_eq!(find(dir.path(), Path::new("/no/such/file"), DEPTH_MAX), None);
    }

    #[test]
    fn the_chosen_scheduler_is_in_brackets() {
        assert_eq!((chosen("none [mq-deadline] bfq"), chosen("none")), ("mq-deadline".into(), "none".into()));
    }
}
