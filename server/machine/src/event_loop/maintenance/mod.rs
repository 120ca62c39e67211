//! Storage maintenance on a running member: takes a snapshot when one is due, records the end of the log, and schedules
//! scrubbing and compaction.
//!
//! **Not here**: how often snapshots are due ([`corral_engine::snapshot::schedule`]); the repair of corruption
//! ([`scrubbing`]); log retention ([`retention`]); the threads that do the work ([`super::jobs`]).

mod disk_space;
mod retention;
mod scrubbing;

use super::jobs::{Job, JobEvent, Jobs, ScrubEvent};
use super::member::{DriverOptions, MemberState};
use crate::coverage::Probe;
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::histogram::Histogram;
use corral_engine::history::retention::SnapshotOutcome;
use corral_engine::snapshot::schedule::Schedule;
use corral_engine::txnlog::log::LogCounters;
use corral_engine::txnlog::sync_horizon::REACH_MAX;
use corral_engine::{Corruption, StorageError, snapshot};
use corral_proto::Zxid;
use corral_zab::floors::Floors;
use corral_zab::leadership::LogReach;
use disk_space::DiskSpace;
use retention::Retention;
use scrubbing::Scrubbing;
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
    pub(super) scrubbing: Scrubbing,
    pub(super) retention: Retention,
    disk_space: DiskSpace,
    /// Nothing is purged while a leader's snapshot arrives.
    is_suspended: bool,
    /// The newest snapshot, by the transaction in its name, and its size in bytes.
    pub(super) newest: Option<Zxid>,
    newest_bytes: Option<u64>,
    /// About its size without compression, which is what a learner would be sent. 0 if there is no snapshot.
    uncompressed_bytes: u64,
    /// The newest transaction for which a high-water mark was requested.
    marked_upto: Zxid,
    marked_floors: Floors,
    next_mark_at: Duration,
    /// The first segment that was not given to a compaction yet.
    first_uncompacted: u32,
    next_compaction_at: Duration,
    /// Segments of a superseded history, for the next compaction.
    pub(super) superseded: Vec<PathBuf>,
    /// What the schedule knows of the log.
    counted: LogCounters,
    /// How long the snapshots took, and how many failed.
    pub(super) snapshots: Histogram,
    pub(super) failures: u64,
    pub(super) has_last_failed: bool,
    pub(super) written_bytes: u64,
    /// The duration of all snapshot jobs that have ended, and the start of the running one.
    active: Duration,
    active_since: Option<Duration>,
}

impl Maintenance {
    pub(super) fn new(options: &DriverOptions) -> Maintenance {
        Maintenance {
            schedule: Schedule::new(options.snapshot_after_txns, *options.snapshot_after_bytes.start(), options.seed),
            scrubbing: Scrubbing::new(options.scrub, options.seed),
            retention: Retention::default(),
            disk_space: DiskSpace::default(),
            is_suspended: false,
            newest: None,
            newest_bytes: None,
            uncompressed_bytes: 0,
            marked_upto: Zxid::ZERO,
            marked_floors: Floors::default(),
            next_mark_at: Duration::ZERO,
            first_uncompacted: 0,
            next_compaction_at: Duration::ZERO,
            superseded: Vec::new(),
            counted: LogCounters::default(),
            snapshots: Histogram::default(),
            failures: 0,
            has_last_failed: false,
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

    /// A leader's snapshot arrives. This lasts until the log is opened again.
    pub(super) fn suspend(&mut self) {
        self.is_suspended = true;
    }

    /// The history on the disk is about to be replaced, and with it its high-water mark.
    pub(super) fn forget_files(&mut self) {
        self.hasten_high_water_mark();
        self.scrubbing.reset();
    }

    pub(super) fn hasten_high_water_mark(&mut self) {
        self.marked_upto = Zxid::ZERO;
        self.next_mark_at = Duration::ZERO;
    }

    /// Begins with a newly opened log, whose counters start at zero. Reads the snapshot directory again, whose files
    /// may not come from this process.
    pub(super) fn restart<D: Disk>(&mut self, member: &MemberState<'_, D>) -> Result<(), StorageError> {
        let dir = &member.options.snapshots.dir;
        let start = snapshot::list(dir)?.first().map(|(start, _)| *start);
        self.is_suspended = false;
        self.retention = Default::default();
        self.disk_space = Default::default();

        // What was logged before the restart counts, too. Otherwise the log of a server that restarts often would
        // grow without bound.
        let records = member.history.log().replayed();
        let bytes = member.history.log().bytes_after(start.unwrap_or(Zxid::ZERO));
        let record_bytes = member.history.log().record_bytes_after(start.unwrap_or(Zxid::ZERO));

        self.stop_timer(member.exchange.host.uptime());
        self.newest = start;
        self.newest_bytes = start.and_then(|start| snapshot::size(dir, start));
        self.schedule.restart();
        self.schedule.logged(records, record_bytes, bytes);
        self.counted = LogCounters::default();
        self.restart_compaction(Duration::ZERO);
        self.record_snapshot_size(member);
        Ok(())
    }

    /// Takes the size of the tree as that of the newest snapshot, which was just written or loaded.
    fn record_snapshot_size<D: Disk>(&mut self, member: &MemberState<'_, D>) {
        let bytes = if self.newest.is_some() { member.exchange.tree.read().snapshot_bytes() } else { 0 };
        self.uncompressed_bytes = bytes;

        // The schedule draws half to all of these, so the log between two snapshots is larger than a snapshot.
        let limits = &member.options.snapshot_after_bytes;
        self.schedule.set_bytes_max((2 * bytes).clamp(*limits.start(), *limits.end()));
        if member.options.snapshots_follow_size {
            self.schedule.wait_for_log(bytes, self.newest_bytes.unwrap_or(0));
        }
    }

    /// The expected size in bytes of the next snapshot, with a margin. What the tree has gained since the last one may
    /// not compress.
    fn next_snapshot_bytes<D: Disk>(&self, member: &MemberState<'_, D>) -> u64 {
        let gained = member.exchange.tree.read().snapshot_bytes().saturating_sub(self.uncompressed_bytes);
        (self.newest_bytes.unwrap_or(0) + gained) / 8 * 9
    }

    /// Takes the results of jobs, and begins those that are due.
    pub(super) fn maintain<D: Disk>(&mut self, member: &mut MemberState<'_, D>, now: Now, jobs: &mut dyn Jobs) {
        let counters = member.history.log().counters();
        let bytes = counters.written_bytes - self.counted.written_bytes;
        let record_bytes = counters.record_bytes - self.counted.record_bytes;
        self.schedule.logged(counters.records - self.counted.records, record_bytes, bytes);
        self.counted = counters;

        while let Some(event) = jobs.next_job_event() {
            match event {
                JobEvent::Scrub(event) => {
                    self.scrubbing.on_event(event, member.history.log_mut(), self.newest, now.uptime)
                }
                JobEvent::Snapshot(outcome) => self.snapshot_ended(member, outcome, now.uptime),
                JobEvent::Purged(purged) => self.purged(member, purged, now, jobs),
                JobEvent::Marked(upto) => member.replica.on_zab_event(now.uptime, |peer, _| peer.set_synced(upto)),
                JobEvent::CompactionLackedSpace => self.restart_compaction(now.uptime + COMPACTION_RETRY),
            }
        }

        self.release_log(member, now.uptime);
        self.check_space(member, now.uptime, jobs);

        if let Some(order) = self.scrubbing.order(member.history.log(), now.uptime)
            && jobs.begin(Job::Scrub(order))
        {
            self.scrubbing.begins(now.uptime);
        }
        if self.scrubbing.is_repairing() {
            self.scrubbing.continue_repair(member.history.log_mut());
            if self.scrubbing.wants_snapshot(member.exchange.tree.read().last_applied()) {
                self.schedule.hasten(now.uptime);
            }
        }

        if member.replica.is_serving()
            && self.disk_space.is_idle()
            && !member.is_ahead_of_blocked_log()
            && self.schedule.is_due(now.uptime)
        {
            self.begin_snapshot(member, now, jobs);
        }

        self.record_high_water_mark(member, now.uptime, jobs);
        self.compact(member, now.uptime, jobs);
    }

    /// Takes corruption that was found outside of a check.
    pub(super) fn on_corruption<D: Disk>(&mut self, member: &mut MemberState<'_, D>, corruptions: Vec<Corruption>) {
        for event in corruptions.into_iter().map(ScrubEvent::Corrupt) {
            self.scrubbing.on_event(event, member.history.log_mut(), self.newest, Duration::ZERO);
        }
    }

    fn release_log<D: Disk>(&mut self, member: &mut MemberState<'_, D>, now: Duration) {
        if self.retention.is_behind() && self.scrubbing.corrupt_snapshots().is_empty() {
            let limit = member.options.bounds.learner_log(self.newest_bytes.unwrap_or(0));
            self.retention.release_log(member, limit, now);
        }
    }

    fn begin_snapshot<D: Disk>(&mut self, member: &MemberState<'_, D>, now: Now, jobs: &mut dyn Jobs) {
        let applied = member.exchange.tree.read().last_applied();
        let corrupt = self.scrubbing.corrupt_snapshots();
        let dir = member.history.files.snapshots().clone();
        if !jobs.begin(Job::Snapshot { dir, wall_ms: now.wall_ms, corrupt, barrier: member.history.barrier() }) {
            return;
        }

        self.schedule.restart();
        self.active_since = Some(now.uptime);
        self.scrubbing.snapshot_begins(applied);
        self.disk_space.takes_snapshot = true;
    }

    /// Compacts the segments that the log has left behind.
    fn compact<D: Disk>(&mut self, member: &MemberState<'_, D>, now: Duration, jobs: &mut dyn Jobs) {
        if !jobs.can_compact() || now < self.next_compaction_at {
            return;
        }
        let Some((mut segments, next)) = member.history.log().finished_segments(self.first_uncompacted) else {
            return;
        };

        segments.extend(std::mem::take(&mut self.superseded));
        if jobs.begin(Job::Compact(segments)) {
            self.first_uncompacted = next;
        }
    }

    fn snapshot_ended<D: Disk>(&mut self, member: &MemberState<'_, D>, outcome: SnapshotOutcome, now: Duration) {
        self.disk_space.snapshot_ended(&outcome);
        self.stop_timer(now);

        match outcome {
            SnapshotOutcome::Taken { start, took, bytes, release_log_upto } => {
                self.schedule.taken();
                self.newest = Some(start);
                self.newest_bytes = Some(bytes);
                self.snapshots.time(took);
                self.written_bytes += bytes;
                self.has_last_failed = false;

                self.scrubbing.snapshot_taken();
                self.retention.snapshot_taken(release_log_upto);
                self.record_snapshot_size(member);
            }
            SnapshotOutcome::Failed(error) => {
                Probe::SnapshotFailed.hit();
                self.failures += 1;
                self.has_last_failed = true;
                let pause = self.schedule.failed(now).as_secs();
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
                self.schedule.hasten(now);
            }
        }
    }

    /// Records now and then how far the log has reached, and how far the other members have.
    fn record_high_water_mark<D: Disk>(&mut self, member: &MemberState<'_, D>, now: Duration, jobs: &mut dyn Jobs) {
        let durable = member.replica.durable_upto();
        let floors = member.replica.zab().floors();
        let has_news = || durable > self.marked_upto || durable > Zxid::ZERO && *floors != self.marked_floors;
        let is_due = now >= self.next_mark_at && has_news();
        if is_due && jobs.begin(Job::RecordHighWaterMark(member.history.progress(durable, floors))) {
            self.marked_upto = durable;
            self.marked_floors = floors.clone();
            self.next_mark_at = now + HIGH_WATER_MARK_TICKS * member.options.tick;
        }
    }

    /// How much of the on-disk log a learner can be sent instead of a snapshot. Nothing if a part of that log is
    /// corrupt or missing.
    pub(super) fn log_reach<D: Disk>(&self, member: &MemberState<'_, D>) -> LogReach {
        let Some(factor) = member.options.snapshot_size_factor else { return LogReach::default() };
        if self.scrubbing.is_repairing() {
            return LogReach::default();
        }

        let log = member.history.log();
        let usual = log.oldest_start_within(log_range_max(factor, self.uncompressed_bytes));
        LogReach { usual, whole: log.oldest_start_within(REACH_MAX) }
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
