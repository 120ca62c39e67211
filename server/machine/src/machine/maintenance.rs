//! Storage maintenance on a running member: takes a snapshot when one is due, records the end of the log, and schedules
//! scrubbing and compaction.
//!
//! **Not here**: how often snapshots are due ([`corral_engine::snapshot::schedule`]); the repair of corruption
//! ([`super::scrubbing`]); log retention ([`super::retention`]); the threads that do the work ([`super::jobs`]).

use super::jobs::{Job, JobEvent, LogProgress};
use super::{CoreEnvironment, ReplicaDriver};
use crate::coverage::Probe;
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::histogram::Histogram;
use corral_engine::history::retention::SnapshotOutcome;
use corral_engine::snapshot::schedule::Schedule;
use corral_engine::txnlog::log::LogCounters;
use corral_engine::txnlog::sync_horizon::REACH_MAX;
use corral_engine::{StorageError, snapshot};
use corral_proto::Zxid;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::time::Duration;

/// Ticks between two high-water marks: 90 s by default.
const HIGH_WATER_MARK_TICKS: u32 = 30;
/// The pause before a compaction is retried on a full disk.
const COMPACTION_RETRY: Duration = Duration::from_secs(10);
/// Upper bound in bytes for the log that replaces a snapshot, if there is no snapshot to compare it with.
const LOG_RANGE_DEFAULT: u64 = 256 << 20;

/// What the member knows about its snapshots, and what it did last.
pub(super) struct Maintenance {
    pub(super) schedule: Schedule,
    /// The newest snapshot, by the transaction in its name, and its size in bytes.
    pub(super) newest: Option<Zxid>,
    pub(super) newest_bytes: Option<u64>,
    /// About its size without compression, which is what a learner would be sent. 0 if there is no snapshot.
    uncompressed_bytes: u64,
    /// The newest transaction for which a high-water mark was requested.
    marked_upto: Zxid,
    /// The time of the next high-water mark.
    next_mark_at: Duration,
    /// The first segment that was not given to a compaction yet.
    first_uncompacted: u32,
    /// The earliest time of the next compaction.
    next_compaction_at: Duration,
    /// Segments of a superseded history, for the next compaction.
    pub(super) superseded: Vec<PathBuf>,
    /// What the schedule knows of the log.
    counted: LogCounters,
    /// How long the snapshots took, and how many failed.
    pub(super) snapshots: Histogram,
    pub(super) failures: u64,
    /// The total size of the completed snapshots.
    pub(super) written_bytes: u64,
    /// The duration of all snapshot jobs that have ended, and the start of the running one.
    active: Duration,
    active_since: Option<Duration>,
}

impl Maintenance {
    pub(super) fn new(schedule: Schedule) -> Maintenance {
        Maintenance {
            schedule,
            newest: None,
            newest_bytes: None,
            uncompressed_bytes: 0,
            marked_upto: Zxid::ZERO,
            next_mark_at: Duration::ZERO,
            first_uncompacted: 0,
            next_compaction_at: Duration::ZERO,
            superseded: Vec::new(),
            counted: LogCounters::default(),
            snapshots: Histogram::default(),
            failures: 0,
            written_bytes: 0,
            active: Duration::ZERO,
            active_since: None,
        }
    }

    /// The total time during which a snapshot was in progress, including the running one.
    pub(super) fn active_time(&self, now: Duration) -> Duration {
        self.active + self.active_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    fn stop_timer(&mut self, now: Duration) {
        self.active = self.active_time(now);
        self.active_since = None;
    }

    /// Makes the next compaction begin with the oldest segment.
    fn restart_compaction(&mut self, not_before: Duration) {
        self.first_uncompacted = 0;
        self.next_compaction_at = not_before;
    }

    /// The history on the disk is about to be replaced, and with it its high-water mark.
    pub(super) fn forget_high_water_mark(&mut self) {
        self.marked_upto = Zxid::ZERO;
    }

    /// Makes the next high-water mark due now.
    pub(super) fn hasten_high_water_mark(&mut self) {
        self.marked_upto = Zxid::ZERO;
        self.next_mark_at = Duration::ZERO;
    }

    /// When the next snapshot is due.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.schedule.deadline()
    }
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Begins with a newly opened log, whose counters start at zero. Reads the snapshot directory again, whose files
    /// may not come from this process.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub(super) fn begin_maintenance(&mut self) -> Result<(), StorageError> {
        let snapshots = snapshot::list(&self.options.snapshots.dir)?;
        let newest = snapshots.first().cloned();
        let start = newest.as_ref().map(|(start, _)| *start);
        self.retention = Default::default();
        self.disk_space = Default::default();

        // What was logged before the restart counts, too. Otherwise the log of a server that restarts often would
        // grow without bound.
        let records = self.log().replayed();
        let bytes = self.log().bytes_after(start.unwrap_or(Zxid::ZERO));
        let record_bytes = self.log().record_bytes_after(start.unwrap_or(Zxid::ZERO));

        let maintenance = &mut self.maintenance;
        maintenance.stop_timer(self.exchange.host.uptime());
        maintenance.newest = start;
        maintenance.newest_bytes = newest.and_then(|(_, path)| Some(path.metadata().ok()?.len()));
        maintenance.schedule.restart();
        maintenance.schedule.logged_padded(records, record_bytes, bytes);
        maintenance.counted = LogCounters::default();
        maintenance.restart_compaction(Duration::ZERO);
        self.record_snapshot_size();
        Ok(())
    }

    /// Takes the size of the tree as that of the newest snapshot, which was just written or loaded.
    fn record_snapshot_size(&mut self) {
        let bytes = if self.maintenance.newest.is_some() { self.exchange.tree.read().snapshot_bytes() } else { 0 };
        self.maintenance.uncompressed_bytes = bytes;

        // The schedule draws half to all of these, so the log between two snapshots is larger than a snapshot.
        let limits = &self.options.snapshot_after_bytes;
        self.maintenance.schedule.set_bytes_max((2 * bytes).clamp(*limits.start(), *limits.end()));
        if self.options.snapshots_follow_size {
            self.maintenance.schedule.wait_for_log(bytes.max(2 * self.maintenance.newest_bytes.unwrap_or(0)));
        }
    }

    /// The expected size in bytes of the next snapshot, with a margin. What the tree has gained since the last one may
    /// not compress.
    pub(super) fn next_snapshot_bytes(&self) -> u64 {
        let gained = self.exchange.tree.read().snapshot_bytes().saturating_sub(self.maintenance.uncompressed_bytes);
        (self.maintenance.newest_bytes.unwrap_or(0) + gained) / 8 * 9
    }

    /// Takes a snapshot in the next turn, or after the one that is running.
    pub fn want_snapshot(&mut self) {
        self.maintenance.schedule.request(self.exchange.host.uptime());
    }

    /// Takes the results of jobs, and begins those that are due.
    pub(super) fn maintain(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        let counters = self.log().counters();
        let maintenance = &mut self.maintenance;
        let bytes = counters.written_bytes - maintenance.counted.written_bytes;
        let record_bytes = counters.record_bytes - maintenance.counted.record_bytes;
        maintenance.schedule.logged_padded(counters.records - maintenance.counted.records, record_bytes, bytes);
        maintenance.counted = counters;

        while let Some(event) = environment.next_job_event() {
            match event {
                JobEvent::Scrub(event) => self.scrub_event(event, now.uptime),
                JobEvent::Snapshot(outcome) => self.snapshot_ended(outcome, now.uptime),
                JobEvent::Purged(purged) => self.purged(purged, now, environment),
                JobEvent::CompactionLackedSpace => self.maintenance.restart_compaction(now.uptime + COMPACTION_RETRY),
            }
        }

        self.release_log(now.uptime);
        self.check_space(now.uptime, environment);

        if let Some(order) = self.scrub_order(now.uptime)
            && environment.begin(Job::Scrub(order))
        {
            self.scrubbing.begins(now.uptime);
        }
        if self.repair() {
            self.maintenance.schedule.hasten(now.uptime);
        }

        if self.replica.is_serving()
            && self.disk_space.is_idle()
            && !self.is_ahead_of_blocked_log()
            && self.maintenance.schedule.is_due(now.uptime)
        {
            self.begin_snapshot(now, environment);
        }

        self.record_high_water_mark(now.uptime, environment);
        self.compact(now.uptime, environment);
    }

    fn begin_snapshot(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        let applied = self.exchange.tree.read().last_applied();
        let corrupt = self.scrubbing.corrupt_snapshots();
        let dir = self.history.snapshots().clone();
        if !environment.begin(Job::Snapshot { dir, wall_ms: now.wall_ms, corrupt, barrier: self.barrier() }) {
            return;
        }

        self.maintenance.schedule.restart();
        self.maintenance.active_since = Some(now.uptime);
        self.scrubbing.snapshot_begins(applied);
        self.disk_space.takes_snapshot = true;
    }

    /// Compacts the segments that the log has left behind.
    fn compact(&mut self, now: Duration, environment: &mut dyn CoreEnvironment<D, S>) {
        if !environment.can_compact() || now < self.maintenance.next_compaction_at {
            return;
        }
        let Some((mut segments, next)) = self.log().finished_segments(self.maintenance.first_uncompacted) else {
            return;
        };

        segments.extend(std::mem::take(&mut self.maintenance.superseded));
        if environment.begin(Job::Compact(segments)) {
            self.maintenance.first_uncompacted = next;
        }
    }

    pub(super) fn snapshot_ended(&mut self, outcome: SnapshotOutcome, now: Duration) {
        self.disk_space.snapshot_ended(&outcome);
        let maintenance = &mut self.maintenance;
        maintenance.stop_timer(now);

        match outcome {
            SnapshotOutcome::Taken { start, took, bytes, release_log_upto } => {
                maintenance.schedule.taken();
                maintenance.newest = Some(start);
                maintenance.newest_bytes = Some(bytes);
                maintenance.snapshots.time(took);
                maintenance.written_bytes += bytes;

                self.scrubbing.snapshot_taken();
                self.retention.snapshot_taken(release_log_upto);
                self.record_snapshot_size();
            }
            SnapshotOutcome::Failed(error) => {
                Probe::SnapshotFailed.hit();
                maintenance.failures += 1;
                let pause = maintenance.schedule.failed(now).as_secs();
                if matches!(error, StorageError::Full { .. }) {
                    self.retention.snapshot_lacked_space();
                }
                self.scrubbing.snapshot_failed();
                tracing::error!(
                    "no snapshot was taken: {error}; the log is kept, so nothing is lost, but it grows. Trying again in {pause} s"
                );
            }
            SnapshotOutcome::BrokenOff => {
                self.scrubbing.snapshot_failed();
                maintenance.schedule.hasten(now);
            }
        }
    }

    /// Records now and then how far the log has reached.
    fn record_high_water_mark(&mut self, now: Duration, environment: &mut dyn CoreEnvironment<D, S>) {
        let durable = self.replica.durable_upto();
        let is_due = now >= self.maintenance.next_mark_at && durable > self.maintenance.marked_upto;
        if is_due && environment.begin(Job::RecordHighWaterMark(self.log_progress())) {
            self.maintenance.marked_upto = durable;
            self.maintenance.next_mark_at = now + HIGH_WATER_MARK_TICKS * self.options.tick;
        }
    }

    /// Records the end of the log when the server stops. No job may run any more.
    ///
    /// # Errors
    /// The directory was replaced, or the disk refuses it. That does no harm.
    pub fn persist_log_end(&self) -> Result<(), StorageError> {
        if self.log.is_none() || self.replica.durable_upto() <= Zxid::ZERO {
            return Ok(());
        }
        self.log_progress().store(&*self.options.log.files)
    }

    fn log_progress(&self) -> LogProgress {
        LogProgress {
            dir: self.history.snapshots().clone(),
            mark: self.history.high_water_mark(self.replica.durable_upto()),
            committed: self.served,
            barrier: self.barrier(),
        }
    }

    /// The oldest zxid after which a learner can be sent the on-disk log instead of a snapshot. `None` if
    /// there is none, or if a part of that log is corrupt or missing.
    pub(super) fn sync_horizon(&self) -> Option<Zxid> {
        if self.scrubbing.is_repairing() {
            return None;
        }
        let limit = log_range_max(self.options.snapshot_size_factor?, self.maintenance.uncompressed_bytes);
        self.log().oldest_start_within(limit)
    }
}

/// Upper bound in bytes for the range of the log that replaces a snapshot: `factor` times the size of the
/// newest snapshot, at most [`REACH_MAX`]. As with Apache, a result of 0 does not mean that no log is sent.
fn log_range_max(factor: f64, snapshot_bytes: u64) -> u64 {
    match (factor * snapshot_bytes as f64) as u64 {
        0 => LOG_RANGE_DEFAULT,
        limit => limit.min(REACH_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_limit_for_a_learner_follows_the_snapshot_size() {
        assert_eq!(
            [log_range_max(0.5, 1000), log_range_max(0.5, 2 << 30), log_range_max(1.0, 1 << 40)],
            [500, 1 << 30, REACH_MAX]
        );
        assert_eq!([log_range_max(0.33, 0), log_range_max(0.0, 1000)], [LOG_RANGE_DEFAULT; 2]);
    }
}
