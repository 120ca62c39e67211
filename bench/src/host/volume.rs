//! Keeps a command from filling a volume, and warns if a live server uses the same one.
//!
//! A third of the space that is free at the start is the *reserve*. If no server is found, the reserve is
//! [`RESERVE_MAX`] at most; it still protects servers that this process cannot see. A command that knows its size calls
//! [`check_free_space`] before it writes. All others run under a [`VolumeGuard`], which stops them as an interrupt
//! does.
//!
//! **Invariant**: the guard stops a run one allocation before the reserve, if no allocation exceeds
//! [`Volume::step_bytes`].
//!
//! **Not here**: how servers are found ([`super::live_servers`]); removing the files
//! ([`corral_measure::host::scratch`]).

#![expect(clippy::disallowed_methods, reason = "a thread polls the free space")]

use super::live_servers;
use corral_engine::disk::filesystem::free_bytes;
use corral_measure::messages::print_stderr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The largest reserve on a volume without a known server.
const RESERVE_MAX: u64 = 512 << 20;
/// The default size of a log segment, which a server allocates at once.
pub(crate) const SEGMENT_BYTES: u64 = 64 << 20;
/// The guard polls often enough for a run that writes this many bytes per millisecond, so it rarely wakes on a large
/// volume.
const BYTES_PER_MS: u64 = 8 << 20;
const POLL_MS_MIN: u64 = 10;
const POLL_MS_MAX: u64 = 1_000;

/// A volume as it was before the run.
#[derive(Clone, Debug)]
pub(crate) struct Volume {
    dir: PathBuf,
    device: u64,
    /// `None` if the file system does not report it.
    free: Option<u64>,
    servers: Vec<String>,
}

impl Volume {
    fn of(dir: &Path) -> Option<Volume> {
        let dir = dir.ancestors().chain([Path::new(".")]).find(|dir| dir.is_dir())?;
        let device = dir.metadata().ok()?.dev();
        let free = free_bytes(dir).ok().flatten();
        let servers = live_servers::on_volume(dir, device);
        Some(Volume { dir: dir.to_owned(), device, free, servers })
    }

    fn reserve(&self) -> u64 {
        let third = self.free.unwrap_or(0) / 3;
        if self.servers.is_empty() { third.min(RESERVE_MAX) } else { third }
    }

    /// The bytes that a run may use.
    fn budget(&self) -> u64 {
        self.free.map_or(u64::MAX, |free| free - self.reserve())
    }

    /// The largest allocation that the guard allows for.
    pub(crate) fn step_bytes(&self) -> u64 {
        SEGMENT_BYTES.min(self.budget() / 8)
    }

    /// The bytes that a run may still write when `free` are left. `None` if it must stop.
    fn margin(&self, free: u64) -> Option<u64> {
        free.checked_sub(self.reserve() + self.step_bytes())
    }

    /// Fails if `bytes` more would reach into the reserve.
    pub(crate) fn admit(&self, bytes: u64) -> Result<(), String> {
        match self.free {
            Some(free) if bytes > self.budget() => {
                Err(format!("the run needs {} MiB, but {}", bytes >> 20, self.shortage(free)))
            }
            _ => Ok(()),
        }
    }

    fn shortage(&self, free: u64) -> String {
        let users = if self.servers.is_empty() { "other programs".to_owned() } else { self.servers.join(", ") };
        format!(
            "the volume of {} has only {} MiB free, of which {} MiB are reserved for {users}; free some space or use \
             another volume",
            self.dir.display(),
            free >> 20,
            self.reserve() >> 20
        )
    }

    fn warning(&self) -> Option<String> {
        if self.servers.is_empty() {
            return None;
        }
        Some(format!(
            "a live server uses the volume of {}: {}. This run slows it down, and its I/O affects the results",
            self.dir.display(),
            self.servers.join(", ")
        ))
    }
}

/// The distinct volumes of `dirs`. Prints a warning for each that a live server uses.
fn inspect(dirs: impl IntoIterator<Item = impl AsRef<Path>>) -> Vec<Volume> {
    let mut volumes: Vec<Volume> = Vec::new();
    for dir in dirs {
        let is_known = |device| volumes.iter().any(|volume| volume.device == device);
        if dir.as_ref().metadata().is_ok_and(|metadata| is_known(metadata.dev())) {
            continue;
        }
        if let Some(volume) = Volume::of(dir.as_ref())
            && !is_known(volume.device)
        {
            volumes.push(volume);
        }
    }

    for warning in volumes.iter().filter_map(Volume::warning) {
        print_stderr(&format!("WARNING: {warning}"));
    }
    volumes
}

/// For a command that writes `bytes` to each of `dirs` and no more. Warns of live servers, and fails if a volume is too
/// full.
pub(crate) fn check_free_space(dirs: &[PathBuf], bytes: u64) -> Result<(), String> {
    for volume in inspect(dirs) {
        let sharing = dirs.iter().filter(|dir| dir.metadata().is_ok_and(|metadata| metadata.dev() == volume.device));
        volume.admit(bytes.saturating_mul(sharing.count() as u64))?;
    }
    Ok(())
}

/// For a step that fills the volume of `dir` on purpose. Fails if a live server uses that volume.
pub(crate) fn check_unused(dir: &Path, step: &str) -> Result<(), String> {
    match Volume::of(dir).filter(|volume| !volume.servers.is_empty()) {
        Some(volume) => Err(format!(
            "{step} would fill the volume of {}, which {} uses; stop that server or use another volume",
            dir.display(),
            volume.servers.join(", ")
        )),
        None => Ok(()),
    }
}

/// Polls the free space while a command runs. If it has stopped the command, it prints the reason when it is dropped.
#[derive(Debug)]
pub(crate) struct VolumeGuard {
    volumes: Vec<Volume>,
    /// The thread ends when the sender is dropped. It returns why it has stopped the run.
    poller: Option<(Sender<()>, JoinHandle<Option<String>>)>,
}

impl VolumeGuard {
    /// Warns of live servers on the volumes of `dirs`, and sets `stop` when one of the volumes runs low.
    pub(crate) fn start(
        dirs: impl IntoIterator<Item = impl AsRef<Path>>,
        stop: &Arc<AtomicBool>,
    ) -> Result<VolumeGuard, String> {
        let volumes = inspect(dirs);

        let (running, ended) = mpsc::channel();
        let polled = volumes.clone();
        let stop = stop.clone();
        let guard = move || {
            let reason = poll(&polled, &ended)?;
            stop.store(true, Relaxed);
            Some(reason)
        };

        let thread = thread::Builder::new().name("free-space".to_owned()).spawn(guard);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(VolumeGuard { volumes, poller: Some((running, thread)) })
    }

    /// The guarded volume with the smallest budget.
    pub(crate) fn tightest(&self) -> Option<&Volume> {
        self.volumes.iter().min_by_key(|volume| volume.budget())
    }

    /// The warnings that were printed at the start, for a report.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.volumes.iter().filter_map(Volume::warning).collect()
    }

    /// Ends the polling. Returns why the guard has stopped the run, if it has; the caller then reports that.
    pub(crate) fn finish(&mut self) -> Option<String> {
        let (running, thread) = self.poller.take()?;
        drop(running);
        thread.join().ok().flatten()
    }
}

impl Drop for VolumeGuard {
    fn drop(&mut self) {
        if let Some(reason) = self.finish() {
            print_stderr(&reason);
        }
    }
}

/// Returns one line as soon as a volume runs low, and `None` when the sender of `ended` is dropped.
fn poll(volumes: &[Volume], ended: &Receiver<()>) -> Option<String> {
    loop {
        let mut pause_ms = POLL_MS_MAX;
        for volume in volumes.iter().filter(|volume| volume.free.is_some()) {
            // A volume that was unmounted or has failed is reported by the run itself.
            let is_mounted = volume.dir.metadata().is_ok_and(|metadata| metadata.dev() == volume.device);
            let Ok(Some(free)) = free_bytes(&volume.dir) else { continue };
            if !is_mounted {
                continue;
            }

            match volume.margin(free) {
                Some(bytes) => pause_ms = pause_ms.min(bytes / BYTES_PER_MS),
                None => return Some(format!("the run was stopped early because {}", volume.shortage(free))),
            }
        }

        if ended.recv_timeout(Duration::from_millis(pause_ms.max(POLL_MS_MIN))) != Err(RecvTimeoutError::Timeout) {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn volume(free_mib: Option<u64>, servers: &[&str]) -> Volume {
        let servers = servers.iter().map(|server| (*server).to_owned()).collect();
        Volume { dir: "/data".into(), device: 1, free: free_mib.map(|mib| mib * MIB), servers }
    }

    #[test]
    fn a_live_server_keeps_a_third_of_the_free_space() {
        let shared = volume(Some(30_000), &["Corral (pid 7)"]);
        let unused = volume(Some(30_000), &[]);
        assert_eq!((shared.margin(10_064 * MIB), shared.margin(10_063 * MIB)), (Some(0), None));
        assert_eq!((unused.margin(576 * MIB), unused.margin(575 * MIB)), (Some(0), None));
        assert!(shared.admit(20_000 * MIB).is_ok());
        assert!(unused.admit(29_000 * MIB).is_ok());
        let why = shared.admit(20_001 * MIB).unwrap_err();
        assert!(why.contains("/data has only 30000 MiB free, of which 10000 MiB are reserved for Corral (pid 7)"));
    }

    #[test]
    fn no_run_is_stopped_before_it_has_written() {
        for free_mib in [0, 1, 90, 1_000] {
            assert!(volume(Some(free_mib), &["Corral (pid 7)"]).margin(free_mib * MIB).is_some(), "{free_mib}");
        }
        assert!(volume(None, &[]).admit(u64::MAX).is_ok());
    }
}
