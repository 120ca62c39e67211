//! Disk usage of the data directories. A network file system can hang for hours, so only the thread that monitors the
//! directories reads it, once per second. All other threads get its latest result.
//!
//! **Not here**: that thread ([`crate::process`]), the log's own counters ([`super::report`]).

use corral_engine::disk::filesystem::{free_bytes, volume_bytes};
use corral_engine::snapshot;
use corral_proto::Zxid;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotFile {
    /// The newest txn that it has for sure.
    pub zxid: Zxid,
    pub bytes: u64,
    /// When it was written, in s since the epoch.
    pub taken_s: i64,
}

/// A directory with everything below it.
#[derive(Clone, Copy, Debug, Default)]
pub struct DirectoryStats {
    pub size: u64,
    /// Bytes that this process can still write to its volume. More than any disk has if the file system does not say.
    pub free: u64,
    /// The size in bytes of its volume. 0 if the file system does not say.
    pub volume: u64,
}

/// More than any disk has, and what programs in Java can still read. 0 would look like a full disk.
const UNKNOWN_FREE_BYTES: u64 = i64::MAX as u64;

#[derive(Clone, Debug, Default)]
pub struct StorageStats {
    pub data: DirectoryStats,
    pub log: DirectoryStats,
    /// The newest snapshot. `None` if there is none.
    pub newest_snapshot: Option<SnapshotFile>,
    /// The directory that is being read, and when that has begun, as time since the server's start.
    pub reading: Option<(PathBuf, Duration)>,
}

impl StorageStats {
    /// How long a directory has not answered at `now`. 0 if none is being read.
    pub fn waits(&self, now: Duration) -> Duration {
        self.reading.as_ref().map_or(Duration::ZERO, |(_, since)| now.saturating_sub(*since))
    }
}

impl DirectoryStats {
    /// Reads them. This takes as long as the file system takes. The time for the size grows with the number of files,
    /// so the one that is known can be used again.
    pub fn read(dir: &Path, known_size: Option<u64>) -> DirectoryStats {
        let free = free_bytes(dir).map_or(0, |free| free.unwrap_or(UNKNOWN_FREE_BYTES));
        DirectoryStats {
            size: known_size.unwrap_or_else(|| size_of(dir)),
            free,
            volume: volume_bytes(dir).unwrap_or(0),
        }
    }
}

pub(crate) fn newest_snapshot(dir: &Path) -> Option<SnapshotFile> {
    let (zxid, path) = snapshot::list(dir).ok()?.into_iter().next()?;
    let file = path.metadata().ok()?;
    let taken = file.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(SnapshotFile { zxid, bytes: file.len(), taken_s: taken.as_secs() as i64 })
}

/// The size in bytes of all files below a directory.
fn size_of(dir: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(dir) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(data) if data.is_dir() => size_of(&entry.path()),
            Ok(data) => data.len(),
            Err(_) => 0,
        })
        .sum()
}
