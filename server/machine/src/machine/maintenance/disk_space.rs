//! Keeps a server that purges from running out of disk space for good.
//!
//! The free space is checked at startup, with each new segment, after each snapshot, and every second while the log
//! lacks space. The measures escalate:
//!
//! 1. A snapshot is taken early, once the log that it would cover is larger than the remaining headroom.
//! 2. Fewer snapshots are retained ([`corral_engine::history::purge`]).
//! 3. On a shared volume the log leaves space for one snapshot, and writes wait for that snapshot.
//! 4. A member whose full log keeps it from joining a leader takes that snapshot without serving.
//!
//! **Invariant**: the log gets the reserved space whenever a snapshot cannot help.
//!
//! **Not here**: releasing the log ([`super::retention`]).

use super::Maintenance;
use crate::machine::jobs::{Job, Jobs};
use crate::machine::member::MemberState;
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::history::purge::{PurgeOrder, Purged};
use corral_engine::history::retention::{SnapshotOutcome, take_snapshot_after};
use corral_engine::snapshot::writer::LogDependency;
use corral_engine::txnlog::segment_factory::Reserve;
use corral_engine::{Corruption, StorageError, snapshot};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The interval of the checks while the log lacks space.
const RECHECK: Duration = Duration::from_millis(500);

/// What is known about the free space.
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
    reserved: Reservation,
}

/// A check of the free space.
#[derive(Clone, Copy)]
struct SpaceCheck {
    /// The number of segments that the log had begun.
    segments: u64,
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
        self.takes_snapshot = false;
        self.lacked_space = self.failure == Some(Failure::Space);
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.takes_snapshot && !self.purges
    }
}

impl Maintenance {
    /// Begins a purge if one is due.
    pub(super) fn check_space<D: Disk>(&mut self, member: &mut MemberState<'_, D>, now: Duration, jobs: &mut dyn Jobs) {
        let segments = member.history.log().counters().segments;
        let is_short = member.history.log().shortage().is_some();
        let is_due = match self.disk_space.last_check {
            Some(check) => check.segments != segments || (is_short && now >= check.at + RECHECK),
            None => true,
        };

        // A snapshot waits until the log has all of its transactions, and here the log waits for that snapshot.
        member.replica.set_waits_for_log(is_short && jobs.retained_snapshots().is_some());
        if member.is_ahead_of_blocked_log() {
            self.reserve(member, Reservation::default(), false);
            if is_due && self.disk_space.takes_snapshot && member.replica.state().is_none() {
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
            self.disk_space.last_check = Some(SpaceCheck { segments, at: now });
            self.disk_space.purges = true;
            self.disk_space.lacked_space = false;
        }
    }

    pub(in crate::machine) fn purge_order<D: Disk>(&self, member: &MemberState<'_, D>, keep: usize) -> PurgeOrder {
        PurgeOrder {
            keep,
            newest: self.newest.unwrap_or_default(),
            damaged: self.scrubbing.corrupt_snapshots(),
            snapshot_bytes: self.next_snapshot_bytes(member),
            lacked_space: self.disk_space.lacked_space,
            log_dir: member.options.log.dir.clone(),
            segments: member.history.log().segment_sizes(),
            first_segment: member.history.log().segment_numbers().first().copied().unwrap_or(0),
            log_bytes: 3 * member.options.log.segment_bytes,
        }
    }

    /// Acts on the result of a purge.
    pub(super) fn purged<D: Disk>(
        &mut self,
        member: &mut MemberState<'_, D>,
        purged: Result<Purged, StorageError>,
        now: Now,
        jobs: &mut dyn Jobs,
    ) {
        self.disk_space.purges = false;
        let Purged { release_log_upto, freed, headroom, needs_spares, is_shared, fits_snapshot } = match purged {
            Ok(purged) => purged,
            Err(error) => return self.purge_failed(member, error),
        };
        self.retention.purged(release_log_upto);
        self.release_log(member, now.uptime);

        let log = member.history.log();
        let applied = member.exchange.tree.read().last_applied();
        let newest_snapshot = self.newest.unwrap_or_default();
        let uncovered = log.bytes_after(newest_snapshot);
        let coverable = uncovered.saturating_sub(log.bytes_after(applied));
        // While a member serves, the rest of its log is about to be committed, and a snapshot can then cover that, too.
        let soon_coverable = if member.replica.state().is_some() { uncovered } else { coverable };
        let is_short = log.shortage().is_some();
        let is_full = log.is_full();

        let failure = self.disk_space.failure;
        let snapshot_bytes = self.next_snapshot_bytes(member);
        let can_free_space = freed > 0 || (soon_coverable > 0 && failure != Some(Failure::Other));
        let can_help = can_free_space && !member.is_ahead_of_blocked_log();
        // The additional segment is for the log of a restart, and for a leader's backlog.
        let bytes =
            if is_shared && (can_help || !is_short) { snapshot_bytes + member.options.log.segment_bytes } else { 0 };
        let useful_from = if failure.is_some() { snapshot_bytes / 9 * 8 } else { 0 };
        self.reserve(member, Reservation { bytes, useful_from }, needs_spares);

        let had_space = std::mem::replace(&mut self.disk_space.had_space, fits_snapshot);
        if fits_snapshot && !had_space && failure == Some(Failure::Space) {
            self.schedule.request(now.uptime);
        }

        if coverable <= headroom {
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

        let is_stuck = is_full && freed == 0 && member.replica.state().is_none() && !member.is_ahead_of_blocked_log();
        if is_stuck && member.history.epochs.is_some() && self.schedule.is_due(now.uptime) {
            self.snapshot_without_serving(member, now, jobs);
        }
    }

    fn purge_failed<D: Disk>(&mut self, member: &mut MemberState<'_, D>, error: StorageError) {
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
        member.history.log_mut().leave_free(Reserve { bytes, useful_from, dir }, drops_spares);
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

        let mut outcome = SnapshotOutcome::BrokenOff;
        tree.write().set_tentative(false);
        let _ = jobs.run_blocking(&mut || {
            let log = LogDependency { is_durable: |_| true, barrier: barrier.clone() };
            outcome = match epochs.set_incomplete(was_incomplete || is_uncommitted) {
                Ok(()) => take_snapshot_after(log, options, tree, &corrupt, keep, now.wall_ms, &AtomicBool::new(false)),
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
