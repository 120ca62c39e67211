//! A directory of the comparison: whether servers can use it, whether it keeps their data, and how fast it is without
//! a server.
//!
//! **Not here**: the servers.

use crate::cli::output::as_text;
use crate::host::device::DeviceSettings;
use crate::host::format::Format;
use crate::host::storage::{Space, Storage, disk_names};
use crate::results::probe::metrics::Floor;
use corral_engine::disk::BlockSize;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::statistics::tenths;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

/// A directory as a configuration has set it up. Several configurations may use the same path in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place<'a> {
    pub configuration: Option<&'a str>,
    pub dir: &'a Path,
}

impl<'a> Place<'a> {
    /// Its name: that of the configuration, or else the path.
    pub(crate) fn label(self) -> &'a Path {
        self.configuration.map_or(self.dir, Path::new)
    }

    pub(crate) fn among(self, dir_reports: &[DirReport]) -> Option<&DirReport> {
        dir_reports.iter().find(|dir_report| dir_report.place() == self)
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.label().display().fmt(f)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct DirReport {
    /// Path as given in the options.
    pub dir: PathBuf,
    /// The name of the configuration that has set it up.
    pub configuration: Option<String>,
    #[serde(rename = "storage")]
    pub file_system: Option<FileSystem>,
    pub block_device: Option<BlockDevice>,
    /// The drives at the bottom of its storage stack.
    #[serde(default)]
    pub drives: BTreeSet<String>,
    /// How ext4 writes data and journal ([`Storage::journal`]).
    pub journal: Option<String>,
    pub format: Option<Format>,
    /// The free space before the run.
    pub space: Option<Space>,
    /// Settings of the device and of those below it.
    #[serde(default)]
    pub devices: Vec<DeviceSettings>,
    /// What `log.blockBytes=auto` takes here. A saved report does not have it.
    #[serde(skip)]
    pub auto_block: Option<BlockSize>,
    pub why_volatile: Option<String>,
    /// Always `None`: a run begins only if it can use all its directories.
    pub why_unusable: Option<String>,
    /// The lowest latency of a durable append of one block of the log.
    pub floor: Option<Floor>,
    /// The p50 of a TCP echo over loopback, in µs. Like the floor, it is the median of the rounds.
    pub echo_p50_us: Option<f64>,
    pub why_no_floor: Option<String>,
}

impl DirReport {
    /// A directory on this `storage`. Its floor is not known yet.
    pub(crate) fn new(dir: &Path, storage: Storage) -> DirReport {
        let Storage { file_system, block_device, journal, format, space, devices, durability, stack, .. } = storage;
        DirReport {
            dir: as_text(dir),
            why_volatile: durability.volatile.as_ref().map(ToString::to_string),
            file_system,
            block_device,
            drives: stack.drives(),
            auto_block: Some(stack.auto_block(None)),
            journal,
            format,
            space,
            devices,
            ..DirReport::default()
        }
    }

    pub(crate) fn place(&self) -> Place<'_> {
        Place { configuration: self.configuration.as_deref(), dir: &self.dir }
    }

    /// Directories that have one of these names in common share a disk.
    pub(crate) fn disk_names(&self) -> BTreeSet<&str> {
        disk_names(&self.drives, self.file_system.as_ref())
    }

    /// The lower bound for the write of one client in µs: the floor plus an echo.
    pub(crate) fn expected_us(&self) -> Option<f64> {
        Some(tenths(self.floor.as_ref()?.p50_us + self.echo_p50_us?))
    }

    pub(crate) fn line(&self) -> String {
        let mut out = self.place().to_string();
        if let Some(file_system) = &self.file_system {
            out += &format!(": {} on {}", file_system.kind, file_system.device);
        }
        if let Some(model) = self.block_device.as_ref().and_then(|device| device.model.as_ref()) {
            out += &format!(" ({model})");
        }

        if let (Some(floor), Some(echo)) = (&self.floor, self.echo_p50_us) {
            let paced = floor.paced_p50_us.map_or(String::new(), |paced| format!(", {paced} us after idling"));
            out += &format!("; floor {} us ({}{paced}) + TCP echo {echo} us", floor.p50_us, floor.mode);
        }
        if let Some(why) = &self.why_no_floor {
            out += &format!("; no floor: {why}");
        }

        if let Some(why) = &self.why_volatile {
            out += &format!("; NOT DURABLE: {why}");
        }
        if self.file_system.as_ref().is_some_and(FileSystem::is_served) {
            out += "; not a local device";
        }
        out
    }
}
