//! What a directory is on: its file system, the free space, and the devices below.
//!
//! **Not here**: what is wrong with it ([`super::storage_findings`]).

use super::device::DeviceSettings;
use super::format::Format;
use super::zfs;
use corral_engine::disk::BlockSize;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::filesystem::FileSystem;
use corral_engine::disk::in_place;
use corral_engine::disk::stack::StorageStack;
use corral_engine::disk::stack::Volatile;
use corral_measure::host::root::Root;
use rustix::fs::statvfs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;

/// A directory, down to the physical disks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Storage {
    pub file_system: Option<FileSystem>,
    /// How ext4 writes data and journal: `ordered`, `writeback`, `journal`, or `none` without a journal.
    pub journal: Option<String>,
    /// Whether new data always goes to new blocks of the disk.
    pub copies_on_write: bool,
    /// What a power loss does to it. Reports do not have it, but what follows from it.
    #[serde(skip)]
    pub durability: Durability,
    /// The stack from which the other fields are derived. It is empty in a saved report.
    #[serde(skip)]
    pub stack: StorageStack,
    /// The configured block size of the log in this directory. `None` means `auto`.
    #[serde(skip)]
    pub log_block: Option<BlockSize>,
    pub format: Option<Format>,
    /// The free space. `None` if the file system does not say.
    pub space: Option<Space>,
    pub block_device: Option<BlockDevice>,
    /// The other devices of a btrfs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_block_devices: Vec<BlockDevice>,
    /// Settings of these devices and of all devices below them, each before those below it.
    pub devices: Vec<DeviceSettings>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Space {
    pub total_bytes: u64,
    /// What ordinary users may still write, in bytes.
    pub free_bytes: u64,
    /// How many more files can be made. `None` if there is no limit.
    pub free_files: Option<u64>,
}

impl Storage {
    pub(crate) fn inspect(dir: &Path) -> Storage {
        let mut storage = Storage::read(&Root::real(), FileSystem::of(dir), BlockDevice::of(dir));
        storage.space = statvfs(dir).ok().filter(|system| system.f_blocks > 0).map(|system| Space {
            total_bytes: system.f_blocks.saturating_mul(system.f_frsize),
            free_bytes: system.f_bavail.saturating_mul(system.f_frsize),
            free_files: (system.f_files > 0).then_some(system.f_favail),
        });

        storage.format = storage.file_system.as_ref().and_then(|system| Format::inspect(dir, system));
        storage.copies_on_write |= in_place::copies_in(dir);
        if storage.file_system.as_ref().is_some_and(zfs::ignores_syncs) {
            storage.durability.volatile = Some(Volatile::Unflushed(zfs::SYNC_DISABLED.to_owned()));
        }
        storage
    }

    /// Reads what `/proc` and `/sys` say about a file system and its device.
    pub(crate) fn read(root: &Root, file_system: Option<FileSystem>, block_device: Option<BlockDevice>) -> Storage {
        let stack = StorageStack::read(&root.path("/"), file_system.clone(), block_device);

        // On btrfs, the log is made so that it is overwritten in place.
        let copies = |system: &FileSystem| matches!(system.kind.as_str(), "zfs" | "bcachefs");
        Storage {
            copies_on_write: file_system.as_ref().is_some_and(copies),
            durability: Durability::from(&stack),
            file_system,
            journal: stack.journal().map(str::to_owned),
            log_block: None,
            format: None,
            space: None,
            block_device: stack.members().first().cloned(),
            other_block_devices: stack.members().iter().skip(1).cloned().collect(),
            devices: DeviceSettings::of_all(root, &stack),
            stack,
        }
    }

    /// All devices with their settings, each before those below it.
    pub(crate) fn devices(&self) -> impl Iterator<Item = (&BlockDevice, &DeviceSettings)> {
        let members = self.block_device.iter().chain(&self.other_block_devices);
        members.flat_map(BlockDevice::with_those_below).zip(&self.devices)
    }

    /// The devices that consist of no others: disks, and whatever else holds the data in the end.
    pub(crate) fn disks(&self) -> impl Iterator<Item = (&BlockDevice, &DeviceSettings)> {
        self.devices().filter(|(device, _)| device.below.is_empty())
    }

    /// The name of a drive that both directories are on.
    pub(crate) fn shared_disk(&self, other: &Storage) -> Option<String> {
        self.stack.drives().intersection(&other.stack.drives()).next().cloned()
    }
}

/// The names by which directories on the same disk are recognized: their `drives`, or else the source of their mount.
/// ZFS, network file systems and older reports have no drives.
pub(crate) fn disk_names<'a>(drives: &'a BTreeSet<String>, system: Option<&'a FileSystem>) -> BTreeSet<&'a str> {
    if drives.is_empty() {
        return BTreeSet::from_iter(system.map(zfs::device_or_pool));
    }
    drives.iter().map(String::as_str).collect()
}
