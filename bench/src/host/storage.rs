//! What a directory is on: its file system, the free space, and the devices below.
//!
//! **Not here**: what is wrong with it ([`super::storage_findings`]).

use super::device::{DeviceSettings, with_those_below};
use super::root::Root;
use super::zfs;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::durability::{Durability, Volatile};
use corral_engine::disk::filesystem::FileSystem;
use corral_engine::disk::in_place;
use rustix::fs::statvfs;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// A directory, down to the physical disks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Storage {
    /// The file system and its mount.
    pub file_system: Option<FileSystem>,
    /// How ext4 writes data and journal: `ordered`, `writeback`, `journal`, or `none` without a journal.
    pub journal: Option<String>,
    /// Whether new data always goes to new blocks of the disk.
    pub copies_on_write: bool,
    /// What a power loss does to it. Reports do not have it, but what follows from it.
    #[serde(skip)]
    pub durability: Durability,
    /// The free space. `None` if the file system does not say.
    pub space: Option<Space>,
    /// The device below the file system.
    pub block_device: Option<BlockDevice>,
    /// Settings of this device and of all devices below it, each before those below it.
    pub devices: Vec<DeviceSettings>,
}

/// Free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Space {
    /// Size in bytes.
    pub total_bytes: u64,
    /// What ordinary users may still write, in bytes.
    pub free_bytes: u64,
    /// How many more files can be made. `None` if there is no limit.
    pub free_files: Option<u64>,
}

impl Storage {
    /// Inspects a directory of this machine.
    pub(crate) fn inspect(dir: &Path) -> Storage {
        let mut storage = Storage::read(&Root::real(), FileSystem::of(dir), BlockDevice::of(dir));
        storage.space = statvfs(dir).ok().filter(|system| system.f_blocks > 0).map(|system| Space {
            total_bytes: system.f_blocks.saturating_mul(system.f_frsize),
            free_bytes: system.f_bavail.saturating_mul(system.f_frsize),
            free_files: (system.f_files > 0).then_some(system.f_favail),
        });
        storage.copies_on_write |= in_place::copies_in(dir);
        if storage.file_system.as_ref().is_some_and(zfs::ignores_syncs) {
            storage.durability.volatile = Some(Volatile::Unflushed(zfs::SYNC_DISABLED.to_owned()));
        }
        storage
    }

    /// The same for a report that names the file system elsewhere.
    pub(crate) fn without_file_system(self) -> Storage {
        Storage { file_system: None, ..self }
    }

    /// Reads what `/proc` and `/sys` say about a file system and its device.
    pub(crate) fn read(root: &Root, file_system: Option<FileSystem>, block_device: Option<BlockDevice>) -> Storage {
        let journal = block_device.as_ref().and_then(|device| {
            let name = device.partition.as_ref().unwrap_or(&device.name);
            journal(&root.text(&format!("/proc/fs/ext4/{name}/options"))?)
        });
        let devices = block_device.as_ref().map(|device| DeviceSettings::of_all(root, device)).unwrap_or_default();
        // On btrfs, the log is made so that it is overwritten in place.
        let copies = |system: &FileSystem| matches!(system.kind.as_str(), "zfs" | "bcachefs");
        Storage {
            copies_on_write: file_system.as_ref().is_some_and(copies),
            durability: Durability::new(file_system.as_ref(), block_device.as_ref()),
            file_system,
            journal,
            space: None,
            block_device,
            devices,
        }
    }

    /// All devices with their settings, each before those below it.
    pub(crate) fn devices(&self) -> impl Iterator<Item = (&BlockDevice, &DeviceSettings)> {
        self.block_device.iter().flat_map(with_those_below).zip(&self.devices)
    }

    /// The devices that consist of no others: disks, and whatever else holds the data in the end.
    pub(crate) fn disks(&self) -> impl Iterator<Item = (&BlockDevice, &DeviceSettings)> {
        self.devices().filter(|(device, _)| device.below.is_empty())
    }

    /// The name of a disk that both directories are on.
    pub(crate) fn shared_disk<'a>(&'a self, other: &Storage) -> Option<&'a str> {
        let is_shared = |name: &str| other.disks().any(|(disk, _)| disk.name == name);
        self.disks().map(|(disk, _)| disk.name.as_str()).find(|name| is_shared(name))
    }
}

/// Finds the journal mode in the kernel's list of all options, one on each line. Without a journal there is none.
fn journal(options: &str) -> Option<String> {
    let mode = options.lines().find_map(|option| option.strip_prefix("data="));
    Some(mode.unwrap_or("none").to_owned())
}
