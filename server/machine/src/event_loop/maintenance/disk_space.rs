//! Keeps a server that purges from running out of disk space for good.
//!
//! The free space is checked at startup, with each new segment, after each snapshot, and twice a second while the log
//! lacks space. While writes are blocked, each step that makes progress is followed by the next check at once.
//!
//! The *reserve* is the space for the next snapshot, three segments, and the writes that wait for the log
//! or may soon do so. The measures escalate:
//!
//! 1. A snapshot is taken early, once the log that it would cover is larger than the headroom beyond the reserve.
//! 2. Fewer snapshots are retained ([`corral_engine::history::purge`]).
//! 3. On a shared volume the log leaves space for one snapshot, and writes wait for that snapshot.
//! 4. A member whose full log keeps it from joining a leader takes that snapshot without serving.
//! 5. If that is not enough, its snapshot also covers the uncommitted end of its log.
//!
//! **Invariants**: the log gets the snapshot's space whenever a snapshot cannot help, but only for one segment at a
//! time; a member admits no more uncommitted writes than its reserve and headroom hold; a leader applies no more than
//! its own log has space for, because no snapshot could complete before that.
//!
//! **Not here**: releasing the log ([`super::retention`]).

use super::Maintenance;
use crate::coverage::Probe;
use crate::event_loop::jobs::{Job, Jobs};
use crate::event_loop::member::MemberState;
use crate::replica::Now;
use corral_engine::disk::{Disk, LogSync};
use corral_engine::history::purge::{PurgeOrder, Purged};
use corral_engine::history::retention::{SnapshotOutcome, take_snapshot};
use corral_engine::mutation::{self, Mutation};
use corral_engine::snapshot::writer::LogDependency;
use corral_engine::txnlog::segment_factory::Reserve;
use corral_engine::{Corruption, StorageError, snapshot};
use corral_proto::Zxid;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The interval of the checks while the log lacks space.
const RECHECK: Duration = Duration::from_millis(500);
/// The most segments of the reserve that are for the write window. With the default size of a segment, they are a
/// quarter of the volume. A reserve that the volume cannot have would cost a snapshot for each segment.
const WINDOW_SEGMENTS_MAX: u64 = 4;

#[derive(Default)]
pub(super) struct DiskSpace {
    /// `None` if a check is due.
    last_check: Option<SpaceCheck>,
    pub(super) takes_snapshot: bool,
    purges: bool,
    /// Why the last snapshot has failed, if it has.
    failure: Option<Failure>,
    /// It has lacked space since the last purge.
    lacked_space: bool,
    /// The last purge has left space for a snapshot.
    had_space: bool,
    /// The bytes that the last purge has freed, or has left for the log to release.
    freed: u64,
    /// What the last purge has found.
    headroom: Option<Headroom>,
    reserved: Reservation,
    /// The reservation that applies again when the log has begun more than this number of segments.
    suspended: Option<(Reservation, u64)>,
}

/// The free space beyond the reserve.
#[derive(Clone, Copy)]
struct Headroom {
    bytes: u64,
    /// The bytes that the log had written by then.
    written_bytes: u64,
}

/// A check of the free space.
#[derive(Clone, Copy)]
struct SpaceCheck {
    /// The number of segments that the log had begun.
    segments: u64,
    /// The log lacked space.
    was_short: bool,
    /// The last applied transaction.
    served: Zxid,
    at: Duration,
}

/// The space that the log leaves for a snapshot: [`Reserve::bytes`] and [`Reserve::useful_from`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Reservation {
    bytes: u64,
    useful_from: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    Space,
    Other,
}

impl DiskSpace {
    pub(super) fn snapshot_ended(&mut self, outcome: &SnapshotOutcome) {
        self.failure = match outcome {
            SnapshotOutcome::Failed(StorageError::Full { .. }) => Some(Failure::Space),
            SnapshotOutcome::Failed(_) => Some(Failure::Other),
            _ => None,
        };
        self.last_check = None;
        self.freed = 0;
        self.takes_snapshot = false;
        self.lacked_space = self.failure == Some(Failure::Space);
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.takes_snapshot && !self.purges
    }

    /// Returns true if the writes that wait for the log may not fit into the headroom. Each counts twice, because large
    /// batches can leave half of a segment unused.
    fn may_overflow<D: Disk>(&self, member: &MemberState<'_, D>) -> bool {
        let Some(headroom) = self.headroom else { return false };
        let log = member.history.log();
        let waiting = log.group.bytes() as u64;
        let written = log.counters().written_bytes - headroom.written_bytes;
        waiting > 0 && 2 * (written + waiting) > headroom.bytes
    }
}

/// The bytes of the log after `zxid` that a snapshot must cover before they can be released. The current segment counts
/// only if a large write has made it larger than the others.
fn log_bytes_after<D: Disk>(member: &MemberState<'_, D>, zxid: Zxid) -> u64 {
    let log = member.history.log();
    let current = log.current_bytes_after(zxid);
    let is_oversized = current > member.options.log.segment_bytes;
    log.bytes_after(zxid) + if is_oversized { current } else { 0 }
}

/// The bytes of the log that are not applied yet. The tree may grow by as much.
fn unapplied_bytes<D: Disk>(member: &MemberState<'_, D>) -> u64 {
    log_bytes_after(member, member.exchange.tree.read().last_applied())
}

/// The log's part of the reserve. A waiting write counts twice, because it may also enlarge the snapshot.
fn log_reserve<D: Disk>(member: &MemberState<'_, D>) -> u64 {
    let segment = member.options.log.segment_bytes;
    if mutation::is_on(Mutation::TheReserveIgnoresWaitingWrites) {
        return 3 * segment;
    }

    let waiting = member.history.log().group.bytes() as u64;
    // A standalone server commits whatever it logs.
    let window = if member.history.epochs.is_some() { member.options.bounds.window() as u64 } else { 0 };
    3 * segment + window.min(WINDOW_SEGMENTS_MAX * segment).max(2 * waiting + unapplied_bytes(member))
}

/// Returns true if a member that does not serve may take a snapshot of its uncommitted transactions.
fn can_cover_uncommitted(purged: Purged) -> bool {
    purged.fits_snapshot && !mutation::is_on(Mutation::UncommittedWritesTakeTheReserve)
}

impl Maintenance {
    /// The write window that the volume can hold. If a leader loses its quorum, these writes stay in its log, and may
    /// enlarge its next snapshot by as much. So they get half of their reserve, and a quarter of the headroom.
    pub(in crate::event_loop) fn affordable_window<D: Disk>(&self, member: &MemberState<'_, D>) -> usize {
        let window = member.options.bounds.window();
        let Some(headroom) = self.disk_space.headroom else { return window };
        if member.history.epochs.is_none() || mutation::is_on(Mutation::UncommittedWritesTakeTheReserve) {
            return window;
        }

        let written = member.history.log().counters().written_bytes.saturating_sub(headroom.written_bytes);
        let reserved = WINDOW_SEGMENTS_MAX * member.options.log.segment_bytes;
        let affordable = (reserved / 2 + headroom.bytes.saturating_sub(written) / 4).min(window as u64) as usize;
        Probe::SmallVolumeClosesWindow.hit_if((affordable..window).contains(&member.replica.in_flight_bytes()));
        affordable
    }

    pub(super) fn check_space<D: Disk>(&mut self, member: &mut MemberState<'_, D>, now: Duration, jobs: &mut dyn Jobs) {
        let segments = member.history.log().counters().segments;
        let is_short = member.history.log().shortage().is_some();
        let served = member.history.served;
        let is_due = match self.disk_space.last_check {
            Some(check) => {
                let can_cover_more = member.history.log().is_full() && check.served != served;
                let has_changed = check.segments != segments || check.was_short != is_short || can_cover_more;
                has_changed || (is_short && now >= check.at + RECHECK)
            }
            None => true,
        };
        if let Some((reservation, _)) = self.disk_space.suspended.take_if(|(_, until)| *until < segments) {
            self.reserve(member, reservation, false);
        }

        // A snapshot waits until the log has all of its transactions, and here the log waits for that snapshot.
        let lacks_space = is_short || self.disk_space.may_overflow(member);
        member.replica.set_waits_for_log(lacks_space && jobs.retained_snapshots().is_some());
        if member.is_ahead_of_blocked_log() {
            self.reserve(member, Reservation::default(), false);
            if is_due && self.disk_space.takes_snapshot && !member.replica.is_serving() {
                jobs.cancel_snapshot();
                self.snapshot_ended(member, SnapshotOutcome::BrokenOff, now);
            }
        }

        if is_due
            && self.disk_space.is_idle()
            && !self.is_suspended
            && let Some(keep) = jobs.retained_snapshots()
            && jobs.begin(Job::Purge(member.history.files.snapshots().clone(), self.purge_order(member, keep)))
        {
            self.disk_space.last_check = Some(SpaceCheck { segments, was_short: is_short, served, at: now });
            self.disk_space.purges = true;
            self.disk_space.lacked_space = false;
        }
    }

    pub(in crate::event_loop) fn purge_order<D: Disk>(&self, member: &MemberState<'_, D>, keep: usize) -> PurgeOrder {
        PurgeOrder {
            keep,
            newest: self.newest.unwrap_or_default(),
            damaged: self.scrubbing.corrupt_snapshots(),
            snapshot_bytes: self.next_snapshot_bytes(member),
            lacked_space: self.disk_space.lacked_space,
            log_dir: member.options.log.dir.clone(),
            segments: member.history.log().releasable_segment_sizes(),
            first_segment: member.history.log().segment_numbers().first().copied().unwrap_or(0),
            log_bytes: log_reserve(member),
        }
    }

    pub(super) fn purged<D: Disk>(
        &mut self,
        member: &mut MemberState<'_, D>,
        purged: Result<Purged, StorageError>,
        now: Now,
        jobs: &mut dyn Jobs,
    ) {
        self.disk_space.purges = false;
        let purged = match purged {
            Ok(purged) => purged,
            Err(error) => return self.purge_failed(member, error),
        };
        let Purged { release_log_upto, freed, headroom, fits_snapshot, .. } = purged;
        let written_bytes = member.history.log().counters().written_bytes;
        self.disk_space.headroom = Some(Headroom { bytes: headroom, written_bytes });

        self.retention.purged(release_log_upto);
        if headroom < freed {
            self.release_again(member);
        }
        self.release_log(member, now.uptime);
        self.reserve_for_snapshot(member, purged);

        // Space that cannot be released yet is reported again, which is no progress.
        let freed_before = std::mem::replace(&mut self.disk_space.freed, freed);
        if freed > 0 && freed != freed_before && member.history.log().shortage().is_some() {
            member.history.log_mut().retry_allocation();
            self.disk_space.last_check = None;
        }

        let had_space = std::mem::replace(&mut self.disk_space.had_space, fits_snapshot);
        if fits_snapshot && !had_space && self.disk_space.failure == Some(Failure::Space) {
            self.schedule.request(now.uptime);
        }

        let is_stuck = member.history.log().is_full()
            && freed == 0
            && member.history.epochs.is_some()
            && !member.replica.is_serving()
            && !member.is_ahead_of_blocked_log();
        if is_stuck && can_cover_uncommitted(purged) && self.coverable_bytes(member) == 0 && unapplied_bytes(member) > 0
        {
            member.replica.apply_durable_log(&mut member.exchange.tree.write(), now.uptime);
        }

        if self.coverable_bytes(member) <= headroom {
            return;
        }
        if self.schedule.deadline().is_none() {
            tracing::info!(
                "taking a snapshot early, so that the log in {} can be purged: it can grow by only {} MiB",
                member.options.log.dir.display(),
                headroom >> 20
            );
        }
        self.schedule.hasten(now.uptime);

        if is_stuck && self.schedule.is_due(now.uptime) {
            self.snapshot_without_serving(member, now, jobs);
        }
    }

    /// The bytes of the log that a snapshot of the tree would cover, and that the newest one does not.
    fn coverable_bytes<D: Disk>(&self, member: &MemberState<'_, D>) -> u64 {
        log_bytes_after(member, self.newest.unwrap_or_default()).saturating_sub(unapplied_bytes(member))
    }

    /// Makes the next release include the covered segments that had to stay at the last one, because no durable batch
    /// followed them. With enough space they wait for the next snapshot.
    fn release_again<D: Disk>(&mut self, member: &MemberState<'_, D>) {
        self.retention.release_again();
        if member.options.log.mode.sync == LogSync::None {
            // The high-water mark syncs that batch.
            self.hasten_high_water_mark();
        }
    }

    /// Sets the space that the log must leave for the next snapshot.
    fn reserve_for_snapshot<D: Disk>(&mut self, member: &mut MemberState<'_, D>, purged: Purged) {
        let log = member.history.log();
        let segment_bytes = member.options.log.segment_bytes;
        let failure = self.disk_space.failure;
        Probe::LargeWriteWaitsForSpace.hit_if(log.shortage().is_some_and(|missing| missing.bytes > 3 * segment_bytes));

        // While a member serves, the rest of its log is about to be committed, and a snapshot can then cover that, too.
        let soon_coverable = if member.replica.is_serving() || can_cover_uncommitted(purged) {
            log_bytes_after(member, self.newest.unwrap_or_default())
        } else {
            self.coverable_bytes(member)
        };
        let can_free_space = purged.freed > 0 || (soon_coverable > 0 && failure != Some(Failure::Other));
        let can_help = can_free_space && !member.is_ahead_of_blocked_log();

        let snapshot_bytes = self.next_snapshot_bytes(member);
        // This part changes with every segment, and has no effect until the log can soon reach the reserve.
        let is_near = purged.headroom < member.options.bounds.backlog as u64;
        let growth = if is_near { unapplied_bytes(member) } else { 0 };
        // The additional segment is for the log of a restart, and for a leader's backlog.
        let bytes = if purged.is_shared { snapshot_bytes + growth + segment_bytes } else { 0 };
        let useful_from = if failure.is_some() { snapshot_bytes / 9 * 8 } else { 0 };
        let reservation = Reservation { bytes, useful_from };

        if can_help || log.shortage().is_none() {
            self.disk_space.suspended = None;
            self.reserve(member, reservation, purged.needs_spares);
        } else {
            self.disk_space.suspended = Some((reservation, log.counters().segments));
            self.reserve(member, Reservation::default(), purged.needs_spares);
        }
    }

    fn purge_failed<D: Disk>(&mut self, member: &mut MemberState<'_, D>, error: StorageError) {
        self.disk_space.suspended = None;
        self.reserve(member, Reservation::default(), false);
        match error {
            StorageError::Corrupt { file, offset, why } => {
                self.on_corruption(member, vec![Corruption { file, offset, why }])
            }
            error => tracing::warn!("old snapshots are not purged: {error}"),
        }
    }

    fn reserve<D: Disk>(&mut self, member: &mut MemberState<'_, D>, reservation: Reservation, drops_spares: bool) {
        if self.disk_space.reserved == reservation && !drops_spares {
            return;
        }
        self.disk_space.reserved = reservation;

        let Reservation { bytes, useful_from } = reservation;
        let dir = member.options.snapshots.dir.clone();
        let log = member.history.log_mut();
        log.leave_free(Reserve { bytes, useful_from, dir }, drops_spares);
        log.retry_allocation();
    }

    /// Takes a snapshot of a tree whose last transactions may be uncommitted. It then counts like the snapshot of a
    /// leader that is not established yet: if they have to be truncated, this member requests another one.
    fn snapshot_without_serving<D: Disk>(&mut self, member: &mut MemberState<'_, D>, now: Now, jobs: &mut dyn Jobs) {
        let tree = &member.exchange.tree;
        let options = &member.options.snapshots;
        let corrupt = self.scrubbing.corrupt_snapshots();
        let barrier = member.history.barrier();

        let applied = tree.read().last_applied();
        let served = member.history.served;
        let epochs = member.history.epochs();
        let was_incomplete = epochs.is_incomplete();
        let was_tentative = tree.read().is_tentative();
        let keep = jobs.retained_snapshots();
        let zab = member.replica.zab();
        let is_sole_voter = zab.membership().is_quorum(|voter| voter == zab.options().me);
        let is_uncommitted = applied > served && !is_sole_voter;

        Probe::UncommittedLogCovered.hit_if(is_uncommitted);
        let mut outcome = SnapshotOutcome::BrokenOff;
        tree.write().set_tentative(false);
        let _ = jobs.run_blocking(&mut || {
            let log = LogDependency { is_durable: |_| true, barrier: barrier.clone() };
            outcome = match epochs.set_incomplete(was_incomplete || is_uncommitted) {
                Ok(()) => take_snapshot(log, options, tree, &corrupt, keep, now.wall_ms, &AtomicBool::new(false)),
                Err(error) => SnapshotOutcome::Failed(error),
            };
            if snapshot::is_missing(&options.dir, applied) {
                let _ = epochs.set_incomplete(was_incomplete);
            }
        });
        tree.write().set_tentative(was_tentative);

        self.schedule.restart();
        self.scrubbing.snapshot_begins(applied);
        self.snapshot_ended(member, outcome, now.uptime);
    }
}
