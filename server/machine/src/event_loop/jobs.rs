//! Slow storage work that must not run on a core thread: taking a snapshot, scrubbing or compacting files, or
//! replacing the log and snapshots.
//!
//! **Not here**: when a job is due ([`super::maintenance`]); the threads that do them (`corral_server::process`).

use super::TurnError;
use crate::coverage::Probe;
use crate::tree_transfer::TreeReceiver;
use corral_engine::disk::files::Files;
use corral_engine::history::high_water_mark::HighWaterMark;
use corral_engine::history::purge::{PurgeOrder, Purged};
use corral_engine::history::restore::Progress;
use corral_engine::history::retention::SnapshotOutcome;
use corral_engine::history::scrub::ScrubOrder;
use corral_engine::history::{History, SnapshotDir};
use corral_engine::txnlog::SyncBarrier;
use corral_engine::{Corruption, StorageError};
use corral_proto::Zxid;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The pauses before work is tried again for which the disk had no space. Each is twice as long as the one before.
const DISK_FULL_BACKOFF_MIN: Duration = Duration::from_secs(1);
const DISK_FULL_BACKOFF_MAX: Duration = Duration::from_secs(32);

/// Work that goes on beside the turns.
pub enum Job {
    Snapshot {
        /// The directory. Another disk may cover it when the job begins.
        dir: SnapshotDir,
        /// The wall clock in ms.
        wall_ms: i64,
        /// Corrupt snapshots that this one replaces.
        corrupt: Vec<PathBuf>,
        /// The barrier of the log.
        barrier: SyncBarrier,
    },
    /// Write down how far the log has reached, and its commit point. It may fail without consequences.
    RecordHighWaterMark(LogProgress),
    /// Delete the snapshots that are not retained. It never runs beside a snapshot.
    Purge(SnapshotDir, PurgeOrder),
    Scrub(ScrubOrder),
    Compact(Vec<PathBuf>),
}

/// A high-water mark and a commit point that are yet to be stored.
pub struct LogProgress {
    pub(super) dir: SnapshotDir,
    pub(super) mark: HighWaterMark,
    pub(super) committed: Zxid,
    pub(super) floors: String,
    pub(super) barrier: SyncBarrier,
}

impl LogProgress {
    /// Syncs the log if necessary, and then writes the mark.
    pub fn store(self, files: &dyn Files) -> Result<JobEvent, StorageError> {
        self.barrier.sync()?;
        self.dir.store_progress(files, self.mark, self.committed, &self.floors)?;
        Ok(JobEvent::Marked(self.committed.min(self.mark.logged)))
    }
}

/// What a job has found or done.
pub enum JobEvent {
    Snapshot(SnapshotOutcome),
    Purged(Result<Purged, StorageError>),
    /// A high-water mark is stored, so the log is synced and committed up to here.
    Marked(Zxid),
    /// A check has come further.
    Scrub(ScrubEvent),
    /// A compaction has ended early, because the disk lacks the free space for a compacted segment.
    CompactionLackedSpace,
}

/// What a check has found or done.
#[derive(Clone, Debug)]
pub enum ScrubEvent {
    /// A file was read: its number of bytes.
    Read(u64),
    Corrupt(Corruption),
    /// All files were checked.
    Ended,
}

/// Takes the progress of a restore.
pub type RestoreObserver = Box<dyn FnMut(Progress<'_>) + Send>;

/// Whoever does the jobs of a member.
pub trait Jobs {
    /// Begins a job. False if that is not possible now, because another one still runs.
    fn begin(&mut self, job: Job) -> bool;
    /// What a job has found or done next.
    fn next_job_event(&mut self) -> Option<JobEvent>;
    /// How many snapshots [`Job::Snapshot`] retains. `None` if it deletes none.
    fn retained_snapshots(&self) -> Option<usize> {
        None
    }
    /// Returns true if the whole log is kept, and no [`Job::Compact`] is running.
    fn can_compact(&mut self) -> bool {
        false
    }
    /// Cancels the running [`Job::Snapshot`], which then has no event.
    fn cancel_snapshot(&mut self) {}
    /// Cancels all jobs, and waits until nobody else uses the files of the history.
    fn cancel_jobs(&mut self, history: &mut History);
    /// Does slow work that a member must wait for, such as writing a whole history. Until it is done the member takes
    /// part in nothing, but the server counts as alive. After an error, the work was not begun.
    fn run_blocking(&mut self, work: &mut (dyn FnMut() + Send)) -> Result<(), String> {
        work();
        Ok(())
    }
    /// Gives a leader's snapshot threads that store and decode it. Without them, that happens during the turns.
    fn receive_in_background(&mut self, _snapshot: &mut TreeReceiver) {}
    /// Returns what reports the progress of a restore from the log in this directory.
    fn restore_observer(&self, _log_dir: &Path) -> RestoreObserver {
        Box::new(|_| ())
    }
    /// Waits for space on a disk that is full, before the work that failed with `error` is tried again. Until then the
    /// member takes part in nothing, but the server counts as alive. False: the work must not be tried again.
    fn wait_for_space(&mut self, _error: &StorageError, _pause: Duration) -> bool {
        false
    }
}

/// Does slow work on the history outside of this core's thread.
pub(super) fn off_thread<R: Send>(
    jobs: &mut dyn Jobs,
    mut work: impl FnMut() -> Result<R, StorageError> + Send,
) -> Result<R, TurnError> {
    retry_while_full(jobs, |jobs| {
        let mut done = None;
        jobs.run_blocking(&mut || done = Some(work())).map_err(TurnError::BlockingJob)?;
        Ok(done.expect("the work was done"))
    })
}

/// Does work that changes the history or the epochs, and tries again as long as the disk is full. A member that ended
/// instead would fetch the whole history again after each restart.
pub(super) fn retry_while_full<J: Jobs + ?Sized, R>(
    jobs: &mut J,
    mut work: impl FnMut(&mut J) -> Result<Result<R, StorageError>, TurnError>,
) -> Result<R, TurnError> {
    let mut pause = DISK_FULL_BACKOFF_MIN;
    loop {
        match work(jobs)? {
            Err(error @ StorageError::Full { .. }) if jobs.wait_for_space(&error, pause) => {
                Probe::HistoryWaitsForSpace.hit();
                pause = DISK_FULL_BACKOFF_MAX.min(2 * pause);
            }
            done => return done.map_err(TurnError::Storage),
        }
    }
}
