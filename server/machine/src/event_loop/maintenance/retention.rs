//! Decides how much of the log stays on the disk.
//!
//! A restart needs the log after the oldest retained snapshot. Anything older is released as soon as that is known:
//! after a snapshot, and at startup, in every role. A learner that is being synchronized may delay it, but only
//! within [`Bounds::learner_log`](crate::budget::Bounds::learner_log), only as long as twice as much stays free, and
//! not at all once a disk is full. Beyond that it is dropped, and starts again with a snapshot.
//!
//! **Invariant**: no log is released while a snapshot is known to be corrupt.
//!
//! **Not here**: which snapshots are retained ([`corral_engine::history::retention`]), and when one is taken
//! ([`super`]).

use crate::coverage::Probe;
use crate::event_loop::member::MemberState;
use crate::replica::Replica;
use corral_engine::disk::Disk;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::{Log, Released};
use corral_proto::Zxid;
use corral_zab::leadership::Leadership;
use std::time::Duration;

/// How far the log may be released, and how far it was.
#[derive(Default)]
pub(in crate::event_loop) struct Retention {
    /// Every retained snapshot holds all transactions up to this one.
    covered: Zxid,
    released: Zxid,
    /// The log that is kept for learners has grown, so it must be compared with its bounds.
    is_unchecked: bool,
    /// A snapshot has failed for lack of space.
    is_short_of_space: bool,
}

impl Retention {
    /// After a purge, all retained snapshots hold everything up to `covered`.
    pub(super) fn purged(&mut self, covered: Option<Zxid>) {
        if let Some(covered) = covered
            && covered > self.covered
        {
            self.covered = covered;
            self.is_unchecked = true;
        }
    }

    /// A snapshot was taken, and all retained ones hold everything up to `covered`.
    pub(super) fn snapshot_taken(&mut self, covered: Option<Zxid>) {
        *self = Retention { covered: covered.unwrap_or(Zxid::ZERO), is_unchecked: true, ..Retention::default() };
    }

    pub(super) fn release_again(&mut self) {
        self.released = Zxid::ZERO;
    }

    pub(super) fn snapshot_lacked_space(&mut self) {
        self.is_short_of_space = true;
    }
}

/// Why `kept` bytes of the log may not stay for learners. `None` if they may.
fn exceeded_limit(kept: u64, limit: u64, free: u64) -> Option<String> {
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    if kept > limit {
        Some(format!("{} MiB, and the limit is {} MiB", mib(kept), mib(limit)))
    } else if kept > free / 2 {
        Some(format!("{} MiB, and only {} MiB are free", mib(kept), mib(free)))
    } else {
        None
    }
}

/// The zxid after which the learners that are being synchronized need the log.
fn needed_by_learners(replica: &Replica) -> Option<Zxid> {
    replica.zab().learner_master().and_then(Leadership::needed_from)
}

impl Retention {
    /// Returns true if the snapshots cover a part of the log that is not released yet.
    pub(super) fn is_behind(&self) -> bool {
        self.released < self.covered
    }

    /// Releases the log that neither a restart nor a learner needs, and drops learners that need more than `limit`.
    pub(super) fn release_log<D: Disk>(&mut self, member: &mut MemberState<'_, D>, limit: u64, now: Duration) {
        let covered = self.covered;
        let is_full = std::mem::take(&mut self.is_short_of_space) || member.history.log().shortage().is_some();
        if let Some(why) = self.check_learner_limits(member, limit, is_full) {
            Probe::LearnerLogLimit.hit();
            let why = format!(
                "it is too slow to catch up: the log retained only for it takes {why}. It needs a faster link or disk"
            );
            member.replica.on_zab_event(now, |peer, out| peer.drop_learners_before(now, covered, &why, out));
        }

        let upto = needed_by_learners(member.replica).map_or(covered, |needed| needed.min(covered));
        let is_kept_for_learner = Probe::LogKeptForLearner.hit_if(upto < covered);
        if (is_kept_for_learner && upto <= self.released) || upto == Zxid::ZERO {
            return;
        }

        let log = member.history.log_mut();
        Probe::LogReleasedAtStartup.hit_if(log.counters().records == 0);
        self.released = upto;
        // Files that are kept for reuse would take the space that a snapshot lacks.
        log.release(upto, if is_full { Released::Deleted } else { Released::Reused });
    }

    /// Bytes of the log that are kept only for learners.
    pub(in crate::event_loop) fn learner_log_bytes<D: Disk>(&self, replica: &Replica, log: &Log<D>) -> u64 {
        match needed_by_learners(replica) {
            Some(needed) if needed < self.covered => log.bytes_after(needed) - log.bytes_after(self.covered),
            _ => 0,
        }
    }

    fn check_learner_limits<D: Disk>(
        &mut self,
        member: &MemberState<'_, D>,
        limit: u64,
        is_full: bool,
    ) -> Option<String> {
        let is_due = std::mem::take(&mut self.is_unchecked) || is_full;
        if !is_due || mutation::is_on(Mutation::SlowLearnersPinTheLog) {
            return None;
        }

        let log = &member.options.log;
        let needed = needed_by_learners(member.replica)?;
        // A segment keeps its size on the disk even if a large batch has left its end unused.
        let sizes = member.history.log().segment_sizes();
        let segments = sizes.into_iter().filter(|(last, _)| *last > needed && *last <= self.covered);
        let kept = segments.map(|(_, bytes)| bytes.max(log.segment_bytes)).sum();

        let free = if is_full { 0 } else { log.files.room(&log.dir).unwrap_or(0) };
        exceeded_limit(kept, limit, free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learners_keep_the_log_within_a_limit_and_within_half_of_the_free_space() {
        let mib = 1 << 20;
        assert_eq!(exceeded_limit(40 * mib, 40 * mib, 80 * mib), None);
        assert_eq!(exceeded_limit(41 * mib, 40 * mib, u64::MAX).as_deref(), Some("41 MiB, and the limit is 40 MiB"));
        assert_eq!(exceeded_limit(40 * mib, 4096 * mib, 79 * mib).as_deref(), Some("40 MiB, and only 79 MiB are free"));
    }
}
