//! The threads for slow storage work. One takes snapshots, purges old ones, and records the end of the log. Another
//! scrubs the log and snapshots at the lowest priority. If purging is disabled, a third compacts the log.
//!
//! **Not here**: when a job is due ([`corral_machine::event_loop`]); how it is done ([`corral_engine::history`]).

use super::state::ServerState;
use super::state::background::{Background, Run};
use corral_engine::StorageError;
use corral_engine::disk::cold_read::Series;
use corral_engine::disk::files::RealFiles;
use corral_engine::history::compaction::compact;
use corral_engine::history::purge::purge;
use corral_engine::history::retention::{SnapshotOutcome, take_snapshot};
use corral_engine::history::scrub::{ScrubOrder, check};
use corral_engine::snapshot::writer::{LogDependency, SnapshotOptions};
use corral_machine::event_loop::{Job, JobEvent, ScrubEvent};
use corral_machine::stages::background_work::BackgroundWork;
use rustix::process::setpriority_process;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The lowest priority for the processor. Schedulers of the disk follow it.
const NICE: i32 = 19;

pub(crate) struct HistoryThreads {
    snapshot_dir: PathBuf,
    snapshots: Background<Job, Option<JobEvent>>,
    scrubber: Background<ScrubOrder, ScrubEvent>,
    compactor: Option<Background<Vec<PathBuf>, Option<JobEvent>>>,
}

impl HistoryThreads {
    pub(crate) fn start(shared: &Arc<ServerState>, options: SnapshotOptions) -> Result<HistoryThreads, String> {
        let keeps_everything = shared.config.snapshots.retain.is_none();
        let compactor = if keeps_everything { Some(Background::start(shared, "compact", compact_all)?) } else { None };

        let snapshot_dir = options.dir.clone();
        let dir = options.dir.clone();
        let state = shared.clone();
        let snapshots = Background::start(shared, "snapshot", move |job, run| snapshot(&state, &options, job, run))?;

        let rate_limit = shared.config.scrub.rate_limit;
        let activity = shared.background_activity.clone();
        let scrubber = Background::start(shared, "scrub", move |order, run| {
            // On Linux this concerns only the calling thread.
            let _ = setpriority_process(None, NICE);
            let series = Series::new(rate_limit, run.cancel.clone());
            activity.track(BackgroundWork::Scrub, || check_all(order, &dir, series, run));
            ScrubEvent::Ended
        })?;

        Ok(HistoryThreads { snapshot_dir, snapshots, scrubber, compactor })
    }

    /// Begins a job. False if another one of its kind still runs.
    pub(crate) fn begin(&mut self, job: Job) -> bool {
        match job {
            Job::Scrub(order) => self.scrubber.begin(order),
            Job::Compact(segments) => self.compactor.as_mut().is_some_and(|compactor| compactor.begin(segments)),
            job => self.snapshots.begin(job),
        }
    }

    pub(crate) fn can_compact(&self) -> bool {
        self.compactor.as_ref().is_some_and(|compactor| !compactor.is_busy())
    }

    pub(crate) fn next_event(&mut self) -> Option<JobEvent> {
        while let Some(ended) = self.snapshots.result() {
            if ended.is_some() {
                return ended;
            }
        }

        let compacted = self.compactor.as_mut().and_then(Background::result).flatten();
        compacted.or_else(|| self.scrubber.result().map(JobEvent::Scrub))
    }

    pub(crate) fn snapshot_dir(&self) -> &Path {
        &self.snapshot_dir
    }

    pub(crate) fn interrupt_snapshot(&mut self) {
        self.snapshots.interrupt();
    }

    /// Cancels all jobs, and waits until their threads use no files any more.
    pub(crate) fn interrupt(&mut self) {
        self.snapshots.interrupt();
        self.scrubber.interrupt();
        if let Some(compactor) = &mut self.compactor {
            compactor.interrupt();
        }
    }
}

/// Writes to the snapshots' disk, if the directory is still the one that was opened.
fn snapshot(
    shared: &ServerState,
    options: &SnapshotOptions,
    job: Job,
    run: &Run<'_, Option<JobEvent>>,
) -> Option<JobEvent> {
    let exchange = &shared.exchange;
    let keep = shared.config.snapshots.retain;
    match job {
        Job::Snapshot { dir, wall_ms, corrupt, barrier } => {
            let log = LogDependency { is_durable: |upto| exchange.is_durable(upto), barrier };
            let taken = match dir.check() {
                Ok(()) => take_snapshot(log, options, &exchange.tree, &corrupt, keep, wall_ms, run.cancel),
                Err(error) => SnapshotOutcome::Failed(error),
            };
            Some(JobEvent::Snapshot(taken))
        }
        Job::Purge(dir, order) => Some(JobEvent::Purged(dir.check().and_then(|()| purge(options, &order)))),
        Job::RecordHighWaterMark(progress) => {
            let warn = |error: &_| {
                tracing::warn!(
                    "cannot record the end of the log, so the next start may not detect an outdated copy of it: {error}"
                );
            };
            progress.store(&RealFiles).inspect_err(warn).ok()
        }
        Job::Scrub(_) | Job::Compact(_) => unreachable!("these jobs have their own threads"),
    }
}

/// Compacts segments. There is no rate limit, because the compaction must keep up with the log.
fn compact_all(segments: Vec<PathBuf>, run: &Run<'_, Option<JobEvent>>) -> Option<JobEvent> {
    let _ = setpriority_process(None, NICE);
    let mut series = Series::new(0, run.cancel.clone());
    for path in segments {
        match compact(&RealFiles, &path, &mut series) {
            _ if series.is_cancelled() => break,
            Ok(saved) => tracing::debug!(saved_bytes = saved, "compacted {}", path.display()),
            Err(StorageError::Full { .. }) => return Some(JobEvent::CompactionLackedSpace),
            Err(error) => tracing::warn!("{error}; the segment keeps its size"),
        }
    }
    None
}

/// Checks all files of an order, and tells each result.
fn check_all(order: ScrubOrder, snapshots: &Path, mut series: Series, run: &Run<'_, ScrubEvent>) {
    let files = match order.files(snapshots) {
        Ok(files) => files,
        Err(error) => {
            tracing::warn!("cannot check the snapshots: {error}");
            return;
        }
    };

    for file in files {
        let before = series.bytes();
        let found = check(&RealFiles, &file, &mut series);
        if series.is_cancelled() {
            return;
        }

        match found {
            Ok(Some(corruption)) => run.report(ScrubEvent::Corrupt(corruption)),
            Ok(None) => {}
            Err(error) => tracing::warn!("a file could not be checked: {error}"),
        }
        run.report(ScrubEvent::Read(series.bytes() - before));
    }
}
