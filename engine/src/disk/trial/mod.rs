//! A short benchmark (*trial*) of the log's disk, which finds the durable I/O mode with the lowest latency for small
//! writes.
//!
//! Some drives need several times as long for a synchronous write (`dsync`) as for a write and a flush. With others it
//! is the reverse. No reported property of a drive predicts this, so it has to be measured.
//!
//! The server measures the disk of a new log once and caches the latencies in a small file next to the log. They stay
//! valid as long as the log is on the same device and has the same block size.
//!
//! ```text
//! writes ─ times ─ the fastest mode
//!            └──── the file
//! ```
//!
//! **Invariants**: a file that is missing, corrupt or of another version only causes the disk to be measured again. A
//! trial leaves no other files behind.
//!
//! **Not here**: which modes work at all, and what is configured ([`super::WriteMode`]).

mod times;
mod writes;

pub use times::Mode;

use super::block::BlockDevice;
use super::files::Files;
use super::filesystem::FileSystem;
use super::metadata_file::MetadataFile;
use super::{BlockSize, LogIo, ring};
use crate::error::StorageError;
use std::fmt::Write as _;
use std::io;
use std::path::Path;
use times::{MODES, PWRITE_MODES, Times};
use writes::Writes;

pub const FILE: &str = "corral-log-speed";

const VERSION: &str = "1";

/// The modes that a trial compares in this process, in order of preference.
pub fn modes() -> &'static [Mode] {
    if ring::supported().is_ok() { &MODES } else { &PWRITE_MODES }
}

/// The times of a disk in each of the [`modes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The file system and the device that were tried.
    location: String,
    /// The size of each write.
    block: BlockSize,
    times: Times,
}

impl Trial {
    /// Tries the disk of `dir` for at most about a second. Direct writes must work there.
    pub fn run(dir: &Path, block: BlockSize) -> io::Result<Trial> {
        let modes = modes();
        let times = Times::measure(&mut Writes::open(dir, modes, block)?, modes)?;
        Ok(Trial { location: location(dir), block, times })
    }

    /// The trial that is kept in `home`, if `dir` is still on the same device, and the modes and `block` are the same.
    pub fn kept(home: &Path, dir: &Path, block: BlockSize) -> Option<Trial> {
        let file = MetadataFile::read(home, FILE).ok()??;
        let text = |name: &str| file.required(name, |text| Some(text.to_owned())).ok();
        let times = |mode| text(&name(mode))?.split(',').map(|us| us.parse().ok()).collect::<Option<Vec<u32>>>();

        // The default block size is not recorded.
        if text("block").unwrap_or_else(|| BlockSize::DEFAULT.to_string()) != block.to_string() {
            return None;
        }

        let modes = modes();
        let rounds = modes.iter().copied().map(times).collect::<Option<_>>()?;
        let trial = Trial { location: text("place")?, block, times: Times { modes, rounds } };
        (text("version")? == VERSION && trial.location == location(dir)).then_some(trial)
    }

    /// The trial that is kept in `home` for the disk of `dir`, or else a new one. `None` if that fails.
    pub fn find(home: &Path, dir: &Path, block: BlockSize) -> Option<Trial> {
        Trial::kept(home, dir, block).or_else(|| Trial::run(dir, block).ok())
    }

    /// Keeps the times in `home`, the directory above the log. After an error, the disk is tried again at the next
    /// start.
    pub fn keep(&self, files: &dyn Files, home: &Path) -> Result<(), StorageError> {
        let mut lines = format!("version={VERSION}\nplace={}\n", self.location);
        if self.block != BlockSize::DEFAULT {
            let _ = writeln!(lines, "block={}", self.block);
        }
        for (mode, times) in self.times.modes.iter().copied().zip(&self.times.rounds) {
            let times: Vec<String> = times.iter().map(u32::to_string).collect();
            let _ = writeln!(lines, "{}={}", name(mode), times.join(","));
        }
        MetadataFile::write(files, home, FILE, &lines)
    }

    /// The mode that is used unless another one is clearly faster.
    pub fn default_mode(&self) -> Mode {
        self.times.modes[0]
    }

    /// The mode for the log: the first of the [`modes`], unless another one is clearly faster. `io` allows only the
    /// modes that write like that.
    pub fn fastest(&self, io: Option<LogIo>) -> Mode {
        self.times.fastest(io)
    }

    /// Describes the median write latency in this mode and, if that is another one, in the first of the [`modes`].
    pub fn latency_summary(&self, mode: Mode) -> String {
        let median_us = |mode| self.times.median_us(mode).unwrap_or_default();
        let mut text = format!("a write takes {} us with {}", median_us(mode), name(mode));

        let default = self.default_mode();
        if mode != default {
            let _ = write!(text, ", and {} us with {}", median_us(default), name(default));
        }
        text
    }
}

/// The name of a mode, such as `uring-direct/dsync`.
fn name((io, sync): Mode) -> String {
    format!("{io}/{sync}")
}

/// What a directory is on, in words that stay the same when the machine starts again.
fn location(dir: &Path) -> String {
    let system = FileSystem::of(dir);
    let devices = match (BlockDevice::of(dir), &system) {
        (Some(device), _) => device.lasting_names(),
        (None, Some(system)) => vec![system.device.clone()],
        (None, None) => Vec::new(),
    };

    let kind = system.map_or("unknown".to_owned(), |system| system.kind);
    let location = [vec![kind], devices].concat().join(" ");
    location.chars().map(|c| if c.is_control() { '?' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::super::files::RealFiles;
    use super::*;
    use std::fs;

    fn trial(dir: &Path, modes: &'static [Mode]) -> Trial {
        let rounds = [4000, 1600, 1700].map(|us| vec![us; 11])[..modes.len()].to_vec();
        Trial { location: location(dir), block: BlockSize::DEFAULT, times: Times { modes, rounds } }
    }

    #[test]
    fn the_times_are_kept_for_the_device_on_which_they_were_measured() {
        let dir = crate::temp_dir();
        let dir = dir.path();
        let file = dir.join(FILE);
        assert_eq!(Trial::kept(dir, dir, BlockSize::DEFAULT), None);
        let trial = trial(dir, modes());
        trial.keep(&RealFiles, dir).unwrap();
        assert_eq!(Trial::kept(dir, dir, BlockSize::DEFAULT), Some(trial.clone()));
        assert_eq!(Trial::kept(dir, Path::new("/proc"), BlockSize::DEFAULT), None, "the log is elsewhere now");

        let good = fs::read(&file).unwrap();
        for at in 0..good.len() {
            fs::write(&file, &good[..at]).unwrap();
            assert_eq!(Trial::kept(dir, dir, BlockSize::DEFAULT), None, "cut off at {at}");
        }
        for (what, other) in [("version=1", "version=2"), ("=4000,", "=x,"), ("pwrite/fdatasync", "pwrite/dsync")] {
            let lines = String::from_utf8(good.clone()).unwrap().replace(what, other);
            MetadataFile::write(&RealFiles, dir, FILE, &lines[..lines.find("crc32c=").unwrap()]).unwrap();
            assert_eq!(Trial::kept(dir, dir, BlockSize::DEFAULT), None, "{other}");
        }
    }

    #[test]
    fn the_summary_names_the_gain() {
        let trial = trial(Path::new("."), &MODES);
        let mode = trial.fastest(None);
        let expected = "a write takes 1600 us with uring-direct/fdatasync, and 4000 us with uring-direct/dsync";
        assert_eq!((mode, trial.latency_summary(mode).as_str()), (MODES[1], expected));
        assert_eq!(trial.latency_summary(MODES[0]), "a write takes 4000 us with uring-direct/dsync");
    }

    #[test]
    #[ignore = "needs io_uring and direct I/O; .ci/run runs it"]
    fn a_trial_measures_all_modes_and_leaves_nothing() {
        let dir = crate::temp_dir();
        let trial = Trial::run(dir.path(), BlockSize::DEFAULT).unwrap();
        assert!(MODES.iter().all(|mode| trial.times.median_us(*mode) > Some(0)), "{trial:?}");
        assert!(MODES.contains(&trial.fastest(None)));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(Trial::run(&dir.path().join("none"), BlockSize::DEFAULT).is_err());
    }

    #[test]
    fn the_times_count_only_for_their_block_size() {
        let dir = crate::temp_dir();
        let dir = dir.path();
        for block in BlockSize::SIZES.iter().copied() {
            Trial { block, ..trial(dir, modes()) }.keep(&RealFiles, dir).unwrap();
            for wanted in BlockSize::SIZES.iter().copied() {
                assert_eq!(Trial::kept(dir, dir, wanted).is_some(), wanted == block);
            }
        }
    }
}
