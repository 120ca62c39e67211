//! The settings of a block device that decide how long a write takes: queue, power management, RAID, volumes.
//!
//! **Not here**: finding the devices under a directory, and what the server needs to know of them
//! ([`corral_engine::disk::stack`]).

use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::stack::{DeviceState, StorageStack};
use corral_measure::host::root::{Root, text};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

/// Settings of one device. `None` is unknown, or does not exist for this kind of device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct DeviceSettings {
    /// The name of the disk, as in [`BlockDevice::name`].
    pub name: String,
    /// Its number, such as `259:0`.
    pub number: Option<String>,
    pub firmware: Option<String>,
    pub partition_start_bytes: Option<u64>,
    /// What the disk itself says about its write cache. [`BlockDevice::write_cache`] is what the kernel believes,
    /// and can be overwritten.
    pub disk_cache: Option<String>,
    /// The smallest write that the device takes without a penalty, and the size that it prefers, if it announces them.
    pub minimum_io_bytes: Option<u64>,
    pub optimal_io_bytes: Option<u64>,
    /// The longest queue of requests.
    pub queue_requests: Option<u64>,
    /// The kernel delays background writes if a read takes longer than this, in µs. 0: it never delays them.
    pub background_write_target_us: Option<u64>,
    pub read_ahead_kib: Option<u64>,
    /// Whether the device wants to know which blocks are no longer used.
    pub discards: Option<bool>,
    /// NVMe disks that may sleep when idle: how long they may take to wake up, in µs. 0: they do not sleep.
    pub sleep_tolerance_us: Option<String>,
    /// Power management of a SATA link, such as `max_performance`.
    pub link_power: Option<String>,
    pub raid: Option<Raid>,
    /// UUID of a device-mapper volume. It begins with the program that made it: `LVM-`, `CRYPT-`, `mpath-`.
    pub volume: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Raid {
    pub disks: u64,
    /// How many of them are missing or failed.
    pub missing: u64,
    /// Bytes on one disk before the next disk follows. 0 for a mirror.
    pub chunk_bytes: u64,
    /// Where the write-intent bitmap is: `none`, `file`, or its place on the disks.
    pub bitmap: Option<String>,
    /// What it is doing: `idle`, `resync`, `recover`, `check`, …
    pub action: Option<String>,
}

impl DeviceSettings {
    /// Reads the settings of all devices of a stack, each before those below it.
    pub(crate) fn of_all(root: &Root, stack: &StorageStack) -> Vec<DeviceSettings> {
        stack.devices().into_iter().map(|device| DeviceSettings::read(root, device, stack.state(device))).collect()
    }

    fn read(root: &Root, device: &BlockDevice, state: &DeviceState) -> DeviceSettings {
        let sysfs_path = |name: &str| root.path(&format!("/sys/class/block/{name}"));
        let disk = sysfs_path(&device.name);
        let read = |file: &str| text(&disk.join(file));
        let number = |file: &str| read(file)?.parse::<u64>().ok();

        let hardware = disk.join("device");
        // A disk that several controllers share has them as folders of its own.
        let controllers = fs::read_dir(&hardware).into_iter().flatten().flatten().map(|entry| entry.path());
        let sleep = |folder: &Path| text(&folder.join("power/pm_qos_latency_tolerance_us"));

        let raid = state.raid_disks.map(|disks| Raid {
            disks,
            missing: state.missing_disks,
            chunk_bytes: number("md/chunk_size").unwrap_or(0),
            bitmap: read("md/bitmap/location"),
            action: read("md/sync_action"),
        });
        let start = |partition: &String| text(&sysfs_path(partition).join("start"))?.parse::<u64>().ok();

        DeviceSettings {
            name: device.name.clone(),
            number: read("dev"),
            firmware: device.firmware(&root.path("/sys")),
            // The kernel counts in units of 512 bytes, whatever the disk's blocks are.
            partition_start_bytes: device.partition.as_ref().and_then(start).map(|sectors| sectors * 512),
            disk_cache: state.drive_cache.clone(),
            minimum_io_bytes: number("queue/minimum_io_size").filter(|bytes| *bytes > 0),
            optimal_io_bytes: number("queue/optimal_io_size").filter(|bytes| *bytes > 0),
            queue_requests: number("queue/nr_requests"),
            background_write_target_us: number("queue/wbt_lat_usec"),
            read_ahead_kib: number("queue/read_ahead_kb"),
            discards: number("queue/discard_max_bytes").map(|bytes| bytes > 0),
            sleep_tolerance_us: sleep(&hardware).or_else(|| controllers.into_iter().find_map(|path| sleep(&path))),
            link_power: link_power(&hardware),
            raid,
            volume: state.volume_uuid.clone(),
        }
    }
}

/// The link power management policy of the SCSI host to which a disk is attached.
fn link_power(hardware: &Path) -> Option<String> {
    fs::canonicalize(hardware).ok()?.ancestors().find_map(|dir| {
        let host = dir.file_name().filter(|name| name.to_string_lossy().starts_with("host"))?;
        text(&dir.join("scsi_host").join(host).join("link_power_management_policy"))
    })
}
