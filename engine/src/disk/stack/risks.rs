//! The ways in which a [`StorageStack`] can lose acknowledged writes.
//!
//! **Invariants**: no I/O. An unknown fact is no risk. A risk is a warning and never a reason to refuse a start,
//! because the operator may know of power-loss protection that the kernel does not report.

use super::StorageStack;
use crate::disk::block::BlockDevice;
use crate::disk::block_size::BlockSize;
use crate::disk::filesystem::FileSystem;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Risk {
    /// A stable name for scripts, such as `degraded-raid`.
    pub id: &'static str,
    /// The fact.
    pub what: String,
    /// The consequence of the fact.
    pub why: &'static str,
    /// The command or setting that removes it.
    pub remedy: String,
    /// Set if every power loss deletes synced data, without any other failure.
    pub volatile: Option<Volatile>,
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.what, self.why, self.remedy)
    }
}

/// Why a power loss deletes what was synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volatile {
    /// This file system or device is in memory.
    InMemory(String),
    /// This mount option or device setting makes syncs ineffective.
    Unflushed(String),
}

impl fmt::Display for Volatile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Volatile::InMemory(what) => write!(f, "{what} is in memory"),
            Volatile::Unflushed(setting) => write!(f, "the setting {setting} makes syncs ineffective"),
        }
    }
}

const NEVER_FLUSHED: &str = "the kernel never flushes the cache, so a power loss deletes acknowledged writes";

impl StorageStack {
    /// The risks for any file on this stack.
    pub fn risks(&self) -> Vec<Risk> {
        let mut risks = Vec::new();
        if let Some(system) = &self.file_system {
            risks.extend(self.mount_risks(system));
        }

        // A volume inherits faults from its disks, so the disks come first.
        for device in self.devices().into_iter().rev() {
            if is_ram_disk(&device.name) {
                risks.push(in_memory(&device.name));
            }
            risks.extend(scratch_disk(device));
            risks.extend(self.ignored_cache(device));
            risks.extend(self.degraded_array(device));
        }

        for below in self.upper.as_deref().into_iter().chain(&self.images) {
            risks.extend(below.risks());
        }

        // Several branches of the tree can lead to one disk.
        let mut distinct = Vec::new();
        for risk in risks {
            if !distinct.contains(&risk) {
                distinct.push(risk);
            }
        }
        distinct
    }

    /// The block size that `log.blockBytes=auto` takes: the smallest one from the default on that has no
    /// [`StorageStack::torn_write_risk`] for its size. If even the largest has, it still shares a unit with the fewest
    /// earlier writes.
    pub fn auto_block(&self, page_bytes: Option<u64>) -> BlockSize {
        let unit_bytes = self.write_unit(page_bytes).map_or(0, |(_, bytes)| bytes);
        let covering = BlockSize::SIZES.iter().copied().find(|size| size.bytes() as u64 >= unit_bytes);
        covering.unwrap_or(BlockSize::LARGEST).max(BlockSize::DEFAULT)
    }

    /// The risk that a log write rewrites acknowledged data next to it, because the storage writes in units larger than
    /// `block`. `page_bytes` is the page size if the log is written through the page cache.
    pub fn torn_write_risk(&self, block: BlockSize, page_bytes: Option<u64>) -> Option<Risk> {
        let (unit, unit_bytes) = self.write_unit(page_bytes)?;
        if unit_bytes <= block.bytes() as u64 {
            return self.physical_block().and_then(|(device, bytes)| self.misalignment_risk(device, bytes));
        }

        let remedy = if unit_bytes <= BlockSize::LARGEST.bytes() as u64 {
            "use log.blockBytes=auto"
        } else {
            "use a disk with power-loss protection, or storage with smaller blocks"
        };
        Some(torn_write(format!("{unit} of {unit_bytes} B, but the log has blocks of {block} B"), remedy.to_owned()))
    }

    /// The largest unit that some layer rewrites as a whole, and its size in bytes.
    fn write_unit(&self, page_bytes: Option<u64>) -> Option<(String, u64)> {
        let cached = page_bytes.and_then(|bytes| self.writeback_unit(bytes));
        // Once `cp` has made a reflink of a segment, even direct writes of less than a block are buffered.
        let is_large_xfs =
            |bytes: &u64| self.storing_kind() == Some("xfs") && *bytes > BlockSize::DEFAULT.bytes() as u64;

        let units = [
            cached.map(|(name, bytes)| (format!("the page cache writes {name}"), bytes)),
            self.storing()
                .block_bytes
                .filter(is_large_xfs)
                .map(|bytes| ("XFS writes file system blocks".into(), bytes)),
            self.physical_block().map(|(device, bytes)| (format!("{} has physical blocks", device.name), bytes)),
        ];
        units.into_iter().flatten().max_by_key(|(_, bytes)| *bytes)
    }

    /// The disk with the largest physical blocks that a power loss can tear, and their size in bytes.
    fn physical_block(&self) -> Option<(&BlockDevice, u64)> {
        // An NVMe drive reports no more than it writes atomically in a power loss.
        let may_tear = self.disks().into_iter().filter(|disk| !disk.name.starts_with("nvme"));
        let largest = may_tear.max_by_key(|disk| disk.physical_block_bytes)?;
        Some((largest, largest.physical_block_bytes?))
    }

    /// The risk that the log's blocks are large enough for `device`, but straddle its physical blocks.
    fn misalignment_risk(&self, device: &BlockDevice, physical_bytes: u64) -> Option<Risk> {
        let storing = self.storing();
        let unit_bytes =
            storing.cluster_bytes.or(storing.block_bytes).unwrap_or(0).max(BlockSize::DEFAULT.bytes() as u64);
        if unit_bytes >= physical_bytes {
            return None;
        }

        let name = &device.name;
        Some(torn_write(
            format!(
                "{name} has physical blocks of {physical_bytes} B, but the file system does not align files to them"
            ),
            format!(
                "move its data away, and create it again with `mkfs.ext4 -O bigalloc -C {physical_bytes}`, or on \
                 Linux 6.12 or later with `mkfs.xfs -b size={physical_bytes}`"
            ),
        ))
    }

    /// The parts of the stack that could hide a risk, each with the command that inspects it.
    pub fn uninspected(&self) -> Vec<Risk> {
        let mut parts = Vec::new();

        if let Some(system) = &self.file_system
            && system.kind == "zfs"
        {
            parts.push(Risk {
                id: "uninspected-pool",
                what: format!("{} is on ZFS, whose disks and write caches are not inspected", system.device),
                why: "a degraded pool or sync=disabled may go unnoticed",
                remedy: format!("check zpool status and zfs get sync {}", system.device),
                volatile: None,
            });
        }

        for device in self.devices() {
            if !lvm_images(device).is_empty() && self.degraded_array(device).is_none() {
                parts.push(Risk {
                    id: "uninspected-raid",
                    what: format!("{} is an LVM RAID, whose level and health are not inspected", volume_name(device)),
                    why: "a failed member that is still attached goes unnoticed",
                    remedy: "check lvs -o name,segtype,health_status".to_owned(),
                    volatile: None,
                });
            }
        }
        parts
    }

    fn mount_risks(&self, system: &FileSystem) -> Vec<Risk> {
        let FileSystem { kind, device, options, .. } = system;
        let mut risks = Vec::new();

        if system.is_in_memory() {
            risks.push(in_memory(kind));
        }

        if let Some(option) = options.split(',').find(|option| self.disables_syncs(kind, option)) {
            risks.push(Risk {
                id: "no-barriers",
                what: format!("{device} is mounted with {option}"),
                why: NEVER_FLUSHED,
                remedy: format!("mount {device} without {option}"),
                volatile: Some(Volatile::Unflushed(option.to_owned())),
            });
        }

        if kind == "overlay" {
            risks.push(Risk {
                id: "container-layer",
                what: "the data is in the writable layer of a container or live system".to_owned(),
                why: "it is deleted together with the container",
                remedy: "mount a volume there".to_owned(),
                volatile: None,
            });
        }

        if self.journal() == Some("none") {
            risks.push(Risk {
                id: "no-journal",
                what: format!("the {kind} file system on {device} has no journal"),
                why: "a crash can corrupt the file system and its files",
                remedy: format!("unmount it and run tune2fs -O has_journal {device}"),
                volatile: None,
            });
        }

        if self.is_btrfs_raid && system.has_option("nodatasum") {
            risks.push(Risk {
                id: "no-checksums",
                what: format!("the btrfs RAID on {device} is mounted without checksums"),
                why: "after a crash or the return of a disk, it may read a stale copy",
                remedy: format!("mount {device} without nodatacow and nodatasum"),
                volatile: None,
            });
        }

        if kind == "btrfs" {
            // Some hosts always mount with `degraded`, so the option counts only if the kernel says no more.
            let is_incomplete = self.missing_members.map_or(system.has_option("degraded"), |missing| missing > 0);
            if is_incomplete || self.members.iter().any(|member| self.has_failed(member)) {
                risks.push(degraded(format!("the btrfs on {device} is missing a disk"), "btrfs filesystem show"));
            }
        }
        risks
    }

    fn disables_syncs(&self, kind: &str, option: &str) -> bool {
        match option {
            "volatile" | "fsync=volatile" => kind == "overlay",
            "barrier=0" | "nobarrier" | "fsync_mode=nobarrier" => self.has_volatile_cache() != Some(false),
            _ => false,
        }
    }

    /// The kernel drops flushes and FUA at the first write-through queue on the way to a cache.
    fn ignored_cache(&self, device: &BlockDevice) -> Option<Risk> {
        if !self.needs_flushes(device) {
            return None;
        }

        let state = self.state(device);
        let name = &[device].into_iter().chain(&state.paths).find(|queue| queue.is_write_through())?.name;
        let mut remedy = format!("run `echo write back > /sys/block/{name}/queue/write_cache`");
        let mut subject = format!("{name} has");
        if state.volume_uuid.is_some() {
            subject = format!("{} ({name}) is above", volume_name(device));
            remedy.push_str(", or reactivate the volume once its disks are write-back");
        }

        Some(Risk {
            id: "ignored-cache",
            what: format!(
                "{subject} a volatile write cache, but the kernel is configured to treat it as write-through"
            ),
            why: NEVER_FLUSHED,
            remedy,
            volatile: Some(Volatile::Unflushed(format!("write_cache=\"write through\" of {name}"))),
        })
    }

    fn degraded_array(&self, device: &BlockDevice) -> Option<Risk> {
        let state = self.state(device);
        if let Some(disks) = state.raid_disks
            && state.missing_disks > 0
        {
            let what = format!("{} is missing {} of its {disks} disks", device.name, state.missing_disks);
            return Some(degraded(what, &format!("mdadm --detail /dev/{}", device.name)));
        }

        let images = lvm_images(device);
        if images.len() == 1 || images.iter().any(|image| self.has_failed(image)) {
            let what = format!("the LVM RAID {} is missing a disk", volume_name(device));
            return Some(degraded(what, "lvs -a -o +devices"));
        }
        None
    }

    /// Whether no working disk is left below `device`. LVM replaces a missing disk by a volume without any.
    fn has_failed(&self, device: &BlockDevice) -> bool {
        device.disks().into_iter().all(|disk| disk.name.starts_with("dm-") || self.state(disk).is_offline)
    }
}

fn in_memory(name: &str) -> Risk {
    Risk {
        id: "in-memory",
        what: format!("{name} is in memory"),
        why: "the data does not survive a power loss or a reboot",
        remedy: "choose a directory on a disk".to_owned(),
        volatile: Some(Volatile::InMemory(name.to_owned())),
    }
}

/// Recognizes the local disks of Amazon's, Azure's and Google's machines by their models.
fn scratch_disk(device: &BlockDevice) -> Option<Risk> {
    const MODELS: [&str; 5] = [
        "Amazon EC2 NVMe Instance Storage",
        "Microsoft NVMe Direct Disk",
        "Microsoft NVMe Direct Disk v",
        "EphemeralDisk",
        "nvme_card",
    ];

    let model = device.model.as_deref()?;
    MODELS.contains(&model.trim_end_matches(|c: char| c.is_ascii_digit())).then(|| Risk {
        id: "scratch-disk",
        what: format!("{} has the model of a cloud machine's scratch disk ({model})", device.name),
        why: "such a disk is erased when the machine is stopped or its host fails",
        remedy: "use a persistent volume, or keep backups and stop only one member's machine at a time".to_owned(),
        volatile: None,
    })
}

fn degraded(what: String, command: &str) -> Risk {
    Risk {
        id: "degraded-raid",
        what,
        why: "if one more disk fails, the data may be lost",
        remedy: format!("find the missing disk with {command}, and replace it"),
        volatile: None,
    }
}

/// The members of an LVM RAID or mirror, which LVM names "VOLUME_rimage_N" or "VOLUME_mimage_N".
fn lvm_images(device: &BlockDevice) -> Vec<&BlockDevice> {
    let is_image = |below: &&BlockDevice| {
        let stem = volume_name(below).trim_end_matches(|c: char| c.is_ascii_digit());
        stem.ends_with("_rimage_") || stem.ends_with("_mimage_")
    };
    device.below.iter().filter(is_image).collect()
}

fn volume_name(device: &BlockDevice) -> &str {
    device.model.as_ref().unwrap_or(&device.name)
}

fn is_ram_disk(name: &str) -> bool {
    matches!(name.trim_end_matches(|c: char| c.is_ascii_digit()), "ram" | "zram")
}

fn torn_write(what: String, remedy: String) -> Risk {
    let why = "a power loss during a commit can tear the acknowledged writes next to it";
    Risk { id: "large-blocks", what, why, remedy, volatile: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scratch_disks_are_told_from_persistent_volumes() {
        let is_scratch = |model: &str| {
            scratch_disk(&BlockDevice { model: Some(model.to_owned()), ..BlockDevice::default() }).is_some()
        };

        for model in ["Amazon EC2 NVMe Instance Storage", "Microsoft NVMe Direct Disk v2", "nvme_card3"] {
            assert!(is_scratch(model), "{model}");
        }
        for model in ["Amazon Elastic Block Store", "MSFT NVMe Accelerator v1.0", "nvme_card-pd"] {
            assert!(!is_scratch(model), "{model}");
        }
    }
}
