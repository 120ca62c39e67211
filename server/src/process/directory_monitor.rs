//! The thread that checks the directories of a running server once a second: whether they are still the ones that were
//! opened, whether files were deleted, and how much free space is left. A hung disk or network file system blocks only
//! this thread, and the server then reports which directory is not responding.
//!
//! **Invariant**: a core waits for this thread only before it replaces the log and snapshots, which uses the same
//! directories.
//!
//! **Not here**: how deleted files are replaced ([`corral_machine::event_loop`]), the directories at a start
//! ([`crate::storage::store`]).

use super::state::ServerState;
use super::state::background::Background;
use crate::admin::storage::{DirectoryStats, newest_snapshot};
use crate::storage::directories::{DirectoryLock, lock};
use crate::storage::forecast::{Forecast, roughly};
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::filesystem::volume_bytes;
use corral_engine::disk::opened_dir::OpenedDir;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::{History, SnapshotDir, log_location};
use corral_engine::txnlog::segment;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// A directory that has not answered for this long is reported.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(3);
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The sizes of the directories are read again after so many times as long as that has taken.
const SIZES_PAUSE: u32 = 100;

struct CheckRequest {
    log: OpenedDir,
    snapshots: SnapshotDir,
    /// The segments that a restart needs. A log may have very many.
    segments: Vec<u32>,
}

pub(crate) struct DirectoryStatus {
    /// Whether snapshots can be taken. An error: the directory of the log was replaced, and the next start would not
    /// find what is written from now on.
    pub(crate) has_snapshots: Result<bool, StorageError>,
    /// The directory of the snapshots, which may have been made again.
    pub(crate) snapshots: SnapshotDir,
    /// Files may have been deleted since the last check.
    pub(crate) has_changed: bool,
}

pub(crate) struct DirectoryMonitor {
    shared: Arc<ServerState>,
    thread: Background<CheckRequest, DirectoryStatus>,
    /// The directory that was reported as late, and when that was last repeated.
    reported: Option<(PathBuf, Duration)>,
}

impl DirectoryMonitor {
    pub(crate) fn start(shared: &Arc<ServerState>, history: &History) -> Result<DirectoryMonitor, String> {
        let mut checker = DirectoryChecker {
            shared: shared.clone(),
            history: history.clone(),
            locks: Vec::new(),
            segment_dir_modified: None,
            snapshot_dir_modified: None,
            has_changed: false,
            lacks_segments: false,
            next_sizes: Duration::ZERO,
            forecasts: forecasts(shared, history),
        };
        let thread = Background::start(shared, "dir-monitor", move |request, _| checker.check(request))?;
        Ok(DirectoryMonitor { shared: shared.clone(), thread, reported: None })
    }

    /// Starts a check of the directories of `history`, or reports the one for which the last check still waits.
    pub(crate) fn start_check(&mut self, history: &History, segments: Vec<u32>, now: Duration) {
        let log = history.log_dir().clone();
        let snapshots = history.snapshots().clone();
        if !self.thread.begin(CheckRequest { log, snapshots, segments }) {
            self.report(now);
        }
    }

    fn report(&mut self, now: Duration) {
        let Some((dir, since)) = self.shared.storage.lock().reading.clone() else { return };
        let waits = now.saturating_sub(since);
        if waits < UNRESPONSIVE_AFTER || self.reported.as_ref().is_some_and(|(_, last)| now < *last + REPEAT_INTERVAL) {
            return;
        }

        tracing::error!(
            "{} has not responded for {} s; check whether its disk or network file system is hung. Writes continue as \
             long as the log's disk accepts them, but no snapshots are taken, so the log grows",
            dir.display(),
            waits.as_secs()
        );
        self.reported = Some((dir, now));
    }

    pub(crate) fn take_result(&mut self) -> Option<DirectoryStatus> {
        let status = self.thread.result()?;
        if let Some((dir, _)) = self.reported.take() {
            tracing::warn!("{} is responding again", dir.display());
        }
        Some(status)
    }

    /// Returns true if [`DirectoryMonitor::take_result`] has something.
    pub(crate) fn has_result(&self) -> bool {
        self.thread.has_results()
    }

    /// Waits until the thread no longer uses any files. Returns what it has found.
    pub(crate) fn finish(&mut self) -> Option<DirectoryStatus> {
        self.thread.finish()
    }

    /// The directory that does not answer, if there is one.
    pub(crate) fn hanging(&mut self) -> Option<PathBuf> {
        if self.thread.try_finish() {
            return None;
        }
        self.shared.storage.lock().reading.as_ref().map(|(dir, _)| dir.clone())
    }
}

struct DirectoryChecker {
    shared: Arc<ServerState>,
    history: History,
    /// Lock files that were made again. They are held as long as the server runs.
    locks: Vec<DirectoryLock>,
    /// When the directories of segments and snapshots were last changed.
    segment_dir_modified: Option<SystemTime>,
    snapshot_dir_modified: Option<SystemTime>,
    /// Whether one of them had changed at the last check.
    has_changed: bool,
    /// Whether segments were missing at the last check.
    lacks_segments: bool,
    /// When the sizes of the directories are read again.
    next_sizes: Duration,
    /// The forecasts for the log's volume and, if it is another one, for that of the snapshots. There are none if old
    /// files are purged.
    forecasts: Vec<Forecast>,
}

fn forecasts(shared: &ServerState, history: &History) -> Vec<Forecast> {
    let [data, log] = history.layout().homes().map(|dir| dir.metadata().map(|dir| dir.dev()).ok());
    let volumes = if shared.config.snapshots.retain.is_some() { 0 } else { 1 + usize::from(data != log) };
    let segment_bytes = shared.config.log.segment_bytes.of(volume_bytes(&history.layout().log_home));
    (0..volumes).map(|_| Forecast::new(segment_bytes)).collect()
}

/// Returns true if one of `segments` is not in `dir`. False if that cannot be read.
fn lacks_any(dir: &Path, segments: &[u32]) -> bool {
    let Ok(present) = segment::list(dir) else { return false };
    let present: BTreeSet<u32> = present.into_iter().map(|(number, _)| number).collect();
    segments.iter().any(|number| !present.contains(number))
}

/// Reads the modification time of `dir` into `last`. Returns true if it has changed.
fn update_modified(last: &mut Option<SystemTime>, dir: &Path) -> bool {
    let modified = dir.metadata().and_then(|metadata| metadata.modified()).ok();
    std::mem::replace(last, modified) != modified
}

impl DirectoryChecker {
    fn check(&mut self, request: CheckRequest) -> DirectoryStatus {
        let CheckRequest { log, mut snapshots, segments } = request;
        let shared = self.shared.clone();
        let info = &shared.info();

        self.begin_reading(&info.log_dir);
        let log = log.check();
        let mut has_changed = update_modified(&mut self.segment_dir_modified, &info.segment_dir);
        // Without a change, there is what was there before.
        if has_changed || self.has_changed || self.lacks_segments {
            self.lacks_segments = lacks_any(&info.segment_dir, &segments);
        }
        let mut lacks_files = self.lacks_segments;

        let known = shared.storage.lock().clone();
        let begin = shared.uptime();
        let is_due = begin >= self.next_sizes;
        let known_size = |stats: DirectoryStats| (!is_due).then_some(stats.size);
        let stats = DirectoryStats::read(&info.log_dir, known_size(known.log));
        shared.storage.lock().log = stats;
        let mut took = shared.uptime() - begin;

        self.begin_reading(&info.data_dir);
        let has_snapshots = snapshots.monitor(&RealFiles);
        // Nothing is written to a disk that covers the log.
        if has_snapshots && log.is_ok() {
            self.restore_metadata_files();
            lacks_files |= shared.config.members.is_some() && matches!(Epochs::are_in(&info.data_dir), Ok(false));
        }
        has_changed |= update_modified(&mut self.snapshot_dir_modified, &info.snapshot_dir);

        let begin = shared.uptime();
        let stats = DirectoryStats::read(&info.data_dir, known_size(known.data));
        took += shared.uptime() - begin;
        if is_due {
            self.next_sizes = begin + took * SIZES_PAUSE;
        }

        let newest = newest_snapshot(&info.snapshot_dir);
        let mut storage = shared.storage.lock();
        storage.data = stats;
        storage.newest_snapshot = newest;
        storage.reading = None;
        let free = [(&info.log_dir, storage.log.free), (&info.data_dir, storage.data.free)];
        drop(storage);

        for (forecast, (dir, free)) in self.forecasts.iter_mut().zip(free) {
            if let Some(left) = forecast.observe(shared.uptime(), free) {
                tracing::warn!(
                    "the volume of {} will be full in about {} at the current rate ({} MiB are free), because \
                     autopurge.purgeInterval=0 keeps all snapshots and the whole log; set it to 1, or enlarge the volume",
                    dir.display(),
                    roughly(left),
                    free >> 20
                );
            }
        }

        // A change within the same tick of the file system's clock as the last check does not show. So the check after
        // a change counts as one, too.
        let had_changed = std::mem::replace(&mut self.has_changed, has_changed);
        DirectoryStatus {
            has_snapshots: log.map(|()| has_snapshots),
            snapshots,
            has_changed: has_changed || had_changed || lacks_files,
        }
    }

    /// Records which directory is read from now on.
    fn begin_reading(&self, dir: &Path) {
        self.shared.storage.lock().reading = Some((dir.to_owned(), self.shared.uptime()));
    }

    /// Writes the files again that say to whom the directories belong, if another program has deleted them. Jobs
    /// that delete old files find these first, because they never change.
    fn restore_metadata_files(&mut self) {
        self.history.keep_identity();
        let [data_dir, log_home] = self.history.layout().homes();
        for dir in [data_dir, log_home] {
            // An error here, such as a full disk, is tried again with the next check.
            if matches!(dir.join(log_location::FILE).try_exists(), Ok(false))
                && let Ok(lock) = lock(dir, log_home)
            {
                self.locks.push(lock);
            }
        }
    }
}
