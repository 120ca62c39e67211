//! Keeps a server that purges from running out of disk space for good.
//!
//! The free space is checked at startup, with each new segment, after each snapshot, and every second while the log lacks space.
//! The measures escalate:
//!
//! 1. A snapshot is taken early, once the log that it would cover is larger than the remaining headroom.
//! 2. Fewer snapshots are retained ([`corral_engine::history::purge`]).
//! 3. On a shared volume the log leaves space for one snapshot, and writes wait for that snapshot.
//! 4. A member whose full log keeps it from joining a leader takes that snapshot without serving.
//!
//! **Invariant**: the log gets the reserved space whenever a snapshot cannot help.
//!
//! **Not here**: releasing the log ([`super::retention`]).

use super::jobs::Job;
use super::{CoreEnvironment, Member};
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::history::purge::{PurgeOrder, Purged};
use corral_engine::history::retention::{SnapshotOutcome, take_snapshot};
use corral_engine::txnlog::segment_factory::Reserve;
use corral_engine::{Damage, StorageError, snapshot};
use std::io::{Read, Write};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The interval of the checks while the log lacks space.
const RECHECK: Duration = Duration::from_millis(500);

/// What is known about the free space.
#[derive(Default)]
pub(super) struct DiskSpace {
    /// The number of segments that the log had begun at the last check, and its time. `None` if a check is due.
    checked: Option<(u64, Duration)>,
    /// A snapshot or a purge is running.
    pub(super) is_busy: bool,
    /// Whether the last snapshot has failed, and whether for lack of space since the last check.
    has_failed: bool,
    lacked_space: bool,
    reserved: u64,
}

impl DiskSpace {
    pub(super) fn snapshot_ended(&mut self, outcome: &SnapshotOutcome) {
        let has_failed = matches!(outcome, SnapshotOutcome::Failed(_));
        let lacked_space = matches!(outcome, SnapshotOutcome::Failed(StorageError::Full { .. }));
        *self = DiskSpace { checked: None, is_busy: false, has_failed, lacked_space, reserved: self.reserved };
    }
}

impl<D: Disk, S: Read + Write> Member<D, S> {
    /// Begins a purge if one is due.
    pub(super) fn check_space(&mut self, now: Duration, environment: &mut dyn CoreEnvironment<D, S>) {
        let (log, space) = (self.log(), &self.disk_space);
        let (segments, is_short) = (log.counters().segments, log.shortage().is_some());
        let is_due = space.checked.is_none_or(|(before, at)| before != segments || is_short && now >= at + RECHECK);
        if is_short && space.reserved > 0 && self.is_ahead_of_blocked_log() {
            self.reserve(0, false);
        }
        if is_due
            && !self.disk_space.is_busy
            && self.peers.as_ref().is_none_or(|peers| peers.arrival.is_none())
            && let Some(keep) = environment.retained_snapshots()
            && environment.begin(Job::Purge(self.history.snapshots().clone(), self.purge_order(keep)))
        {
            self.disk_space =
                DiskSpace { checked: Some((segments, now)), is_busy: true, lacked_space: false, ..self.disk_space };
        }
    }

    /// A former leader may have applied what only the others have logged. No snapshot completes before its own log has that, too.
    fn is_ahead_of_blocked_log(&self) -> bool {
        self.replica.state().is_none() && self.exchange.tree.read().last_txn() > self.replica.durable_upto()
    }

    pub(super) fn purge_order(&self, keep: usize) -> PurgeOrder {
        PurgeOrder {
            keep,
            newest: self.maintenance.newest.unwrap_or_default(),
            damaged: self.scrubbing.damaged_snapshots(),
            snapshot_bytes: self.next_snapshot_bytes(),
            lacked_space: self.disk_space.lacked_space,
            log_dir: self.options.log.dir.clone(),
            segments: self.log().segment_sizes(),
            first_segment: self.log().segment_numbers().first().copied().unwrap_or(0),
            log_bytes: 3 * self.options.log.segment_bytes,
        }
    }

    /// Acts on the result of a purge.
    pub(super) fn purged(
        &mut self,
        purged: Result<Purged, StorageError>,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) {
        self.disk_space.is_busy = false;
        let Purged { release_log_upto, freed, headroom, needs_spares, is_shared } = match purged {
            Ok(purged) => purged,
            Err(error) => {
                self.reserve(0, false);
                return match error {
                    StorageError::Corrupt { file, offset, why } => {
                        self.found_damage(vec![Damage { file, offset, why }])
                    }
                    error => tracing::warn!("old snapshots are not purged: {error}"),
                };
            }
        };
        self.retention.purged(release_log_upto);
        self.release_log(now.uptime);
        let (log, applied) = (self.log(), self.exchange.tree.read().last_applied());
        let coverable =
            log.bytes_after(self.maintenance.newest.unwrap_or_default()).saturating_sub(log.bytes_after(applied));
        let (is_short, is_full) = (log.shortage().is_some(), log.is_full());
        let can_help = freed > 0 || coverable > 0 && !self.disk_space.has_failed;
        // The additional segment is for the log of a restart, and for a former leader's backlog.
        let bytes = self.next_snapshot_bytes() + self.options.log.segment_bytes;
        self.reserve(if is_shared && (can_help || !is_short) { bytes } else { 0 }, needs_spares);
        if coverable <= headroom {
            return;
        }
        if self.maintenance.deadline().is_none() {
            tracing::info!(
                "taking a snapshot early, so that the log in {} can be purged: it can grow by only {} MiB",
                self.options.log.dir.display(),
                headroom >> 20
            );
        }
        self.maintenance.schedule.hasten(now.uptime);
        let is_stuck = is_full && freed == 0 && self.replica.state().is_none() && !self.is_ahead_of_blocked_log();
        if is_stuck && self.peers.is_some() && self.maintenance.schedule.is_due(now.uptime) {
            self.snapshot_without_serving(now, environment);
        }
    }

    fn reserve(&mut self, bytes: u64, drops_spares: bool) {
        if std::mem::replace(&mut self.disk_space.reserved, bytes) != bytes || drops_spares {
            let dir = self.options.snapshots.dir.clone();
            self.open_log_mut().leave_free(Reserve { bytes, dir }, drops_spares);
        }
    }

    /// Takes a snapshot of a tree whose last transactions may be uncommitted. It then counts like the snapshot of a leader that is
    /// not established yet: if they have to be truncated, this member asks for another one.
    fn snapshot_without_serving(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        let (tree, options, damaged) =
            (&self.exchange.tree, &self.options.snapshots, self.scrubbing.damaged_snapshots());
        let epochs = &mut self.peers.as_mut().expect("a standalone server always serves").epochs;
        let (applied, was_incomplete) = (tree.read().last_applied(), epochs.is_incomplete());
        let was_tentative = tree.read().is_tentative();
        let mut outcome = SnapshotOutcome::BrokenOff;
        match epochs.set_incomplete(was_incomplete || applied > self.served) {
            Ok(()) => {
                tree.write().set_tentative(false);
                let (keep, cancel) = (environment.retained_snapshots(), AtomicBool::new(false));
                let _ = environment.work_aside(&mut || {
                    outcome = take_snapshot(options, tree, |_| true, &damaged, keep, now.wall_ms, &cancel)
                });
                tree.write().set_tentative(was_tentative);
            }
            Err(error) => outcome = SnapshotOutcome::Failed(error),
        }
        if matches!(options.dir.join(snapshot::file_name(applied)).try_exists(), Ok(false)) {
            let _ = epochs.set_incomplete(was_incomplete);
        }
        self.maintenance.schedule.restart();
        self.scrubbing.snapshot_begins(applied);
        self.snapshot_ended(outcome, now.uptime);
    }
}
