//! A directory of the comparison: whether servers can use it, whether it keeps their data, and how fast it is without
//! a server.
//!
//! **Not here**: the servers.

use crate::host::device::DeviceSettings;
use crate::host::storage::{Space, Storage};
use crate::probe::FloorRounds;
use crate::probe::figures::Floor;
use crate::statistics::tenths;
use crate::terminal::output::as_text;
use crate::terminal::scratch::ScratchDir;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::filesystem::{FileSystem, free_bytes};
use corral_engine::disk::trial::Trial;
use corral_engine::disk::{LogIo, LogSync, WriteMode};
use corral_server::config::LogConfig;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;
use std::fmt::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

/// Free bytes that a directory must have: for the current segment, the next one, and snapshots.
const ROOM: u64 = 512 << 20;
/// The same for a server that runs for long. It keeps the log of its last three snapshots.
pub(crate) const ROOM_FOR_LONG: u64 = 3 << 30;

/// Bytes of the append that defines the floor: a small commit in the log has this size.
const FLOOR_BYTES: usize = 4096;

/// A directory of the comparison, in the report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DirReport {
    /// Path as given in the options.
    pub dir: PathBuf,
    /// Its file system.
    #[serde(rename = "storage")]
    pub file_system: Option<FileSystem>,
    /// The device below the file system.
    pub block_device: Option<BlockDevice>,
    /// How ext4 writes data and journal ([`Storage::journal`]).
    pub journal: Option<String>,
    /// The free space before the run.
    pub space: Option<Space>,
    /// Settings of the device and of those below it.
    #[serde(default)]
    pub devices: Vec<DeviceSettings>,
    /// Why a power loss deletes synced data.
    pub why_volatile: Option<String>,
    /// Why no server can use it.
    pub why_unusable: Option<String>,
    /// The lowest latency of a durable append of 4 KiB.
    pub floor: Option<Floor>,
    /// The p50 of a TCP echo over loopback, in µs. Like the floor, it is the median of the rounds.
    pub echo_p50_us: Option<f64>,
    /// Why the floor could not be measured.
    pub why_no_floor: Option<String>,
}

/// A directory while it is measured.
#[derive(Debug)]
pub(crate) struct Site {
    pub dir: PathBuf,
    /// What the report says about it.
    pub dir_report: DirReport,
    /// What a power loss does there.
    pub durability: Durability,
    /// The kernel's number of its file system.
    mounted: Option<u64>,
    rounds: FloorRounds,
    /// How fast its disk takes writes in several modes, if somebody has asked.
    trial: OnceCell<Option<Trial>>,
}

impl Site {
    /// Inspects `dir`. Measures nothing yet.
    pub(crate) fn new(dir: &Path) -> Site {
        let storage = Storage::inspect(dir);
        let (dir, durability) = (dir.to_owned(), storage.durability.clone());
        Site {
            dir_report: DirReport::new(&dir, storage),
            mounted: mounted(&dir),
            dir,
            durability,
            rounds: FloorRounds::new(FLOOR_BYTES),
            trial: OnceCell::new(),
        }
    }

    /// How a server writes its log here, with these settings for the log, but this `io` and `sync`. For `None` it chooses, by
    /// the same trial in all calls.
    pub(crate) fn log_mode(&self, log: &LogConfig, io: Option<LogIo>, sync: Option<LogSync>) -> Option<WriteMode> {
        let find = || {
            let dir = ScratchDir::make(&self.dir, "").ok()?;
            Trial::find(&self.dir, dir.path())
        };
        let trial = || if log.measure { self.trial.get_or_init(find).clone() } else { None };
        WriteMode::choose_fastest(&self.dir, io, sync, log.block, trial).ok()
    }

    /// Checks that this number of bytes is free.
    pub(crate) fn needs(&mut self, room: u64) {
        self.dir_report.why_unusable = check(&self.dir, room).err();
    }

    /// Says if another file system is there now. Without a disk, its directory still exists and belongs to the disk above it, which
    /// must not be measured under this name.
    pub(crate) fn why_replaced(&self) -> Option<String> {
        let is_same = mounted(&self.dir) == self.mounted;
        (!is_same).then(|| format!("the file system of {} was mounted or unmounted during the run", self.dir.display()))
    }

    /// Measures one round of the floor.
    pub(crate) fn measure_floor(&mut self, seed: u64, stop: &AtomicBool) {
        if self.dir_report.why_unusable.is_none() && self.dir_report.why_no_floor.is_none() {
            let why_replaced = self.why_replaced();
            self.dir_report.why_no_floor = why_replaced.or_else(|| self.rounds.add(&self.dir, seed, stop).err());
            (self.dir_report.floor, self.dir_report.echo_p50_us) = self.rounds.floor().unzip();
        }
    }
}

/// The kernel's number of the file system that a directory is on. With the dot, the kernel mounts what it mounts on demand.
fn mounted(dir: &Path) -> Option<u64> {
    dir.join(".").metadata().ok().map(|metadata| metadata.dev())
}

impl DirReport {
    /// A directory on this `storage`. Its floor is not known yet.
    pub(crate) fn new(dir: &Path, storage: Storage) -> DirReport {
        let Storage { file_system, block_device, journal, space, devices, durability, .. } = storage;
        DirReport {
            dir: as_text(dir),
            why_volatile: durability.volatile.as_ref().map(ToString::to_string),
            file_system,
            block_device,
            journal,
            space,
            devices,
            why_unusable: check(dir, ROOM).err(),
            floor: None,
            echo_p50_us: None,
            why_no_floor: None,
        }
    }

    /// The lower bound for the write of one client in µs: the floor plus an echo.
    pub(crate) fn expected_us(&self) -> Option<f64> {
        Some(tenths(self.floor.as_ref()?.p50_us + self.echo_p50_us?))
    }

    /// One line about the directory.
    pub(crate) fn line(&self) -> String {
        let mut out = self.dir.display().to_string();
        let mut add = |text: std::fmt::Arguments<'_>| out.write_fmt(text).expect("a string grows");
        if let Some(file_system) = &self.file_system {
            add(format_args!(": {} on {}", file_system.kind, file_system.device));
        }
        if let Some(model) = self.block_device.as_ref().and_then(|device| device.model.as_ref()) {
            add(format_args!(" ({model})"));
        }
        if let (Some(floor), Some(echo)) = (&self.floor, self.echo_p50_us) {
            let paced = floor.paced_p50_us.map_or(String::new(), |paced| format!(", {paced} us after idling"));
            add(format_args!("; floor {} us ({}{paced}) + TCP echo {echo} us", floor.p50_us, floor.mode));
        }
        if let Some(why) = &self.why_no_floor {
            add(format_args!("; no floor: {why}"));
        }
        if let Some(why) = &self.why_volatile {
            add(format_args!("; NOT DURABLE: {why}"));
        }
        if self.file_system.as_ref().is_some_and(FileSystem::is_served) {
            add(format_args!("; not a local device"));
        }
        out
    }
}

/// Checks that servers can use a directory, and that this number of bytes is free.
fn check(dir: &Path, room: u64) -> Result<(), String> {
    let name = dir.display();
    if !dir.metadata().map_err(|error| format!("cannot use {name}: {error}"))?.is_dir() {
        return Err(format!("{name} is not a directory"));
    }
    let cannot_write = |error| format!("cannot write to {name}: {error}");
    tempfile::tempfile_in(dir).map_err(cannot_write)?;
    let needed = room >> 20;
    match free_bytes(dir).map_err(cannot_write)?.map(|free| free >> 20) {
        Some(free) if free < needed => Err(format!("{name} has only {free} MiB free; a server needs {needed} MiB")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn another_file_system_in_the_same_place_is_noticed() {
        let parent = tempfile::tempdir_in(".").unwrap();
        let dir = parent.path().join("disk");
        fs::create_dir(&dir).unwrap();
        let mut site = Site::new(&dir);
        assert_eq!(site.why_replaced(), None);
        fs::remove_dir(&dir).unwrap();
        symlink("/proc", &dir).unwrap();
        site.dir_report.why_unusable = None;
        site.measure_floor(1, &AtomicBool::new(false));
        let why = site.dir_report.why_no_floor.unwrap();
        assert!(why.contains("/disk was mounted or unmounted") && site.dir_report.floor.is_none(), "{why}");
    }
}
