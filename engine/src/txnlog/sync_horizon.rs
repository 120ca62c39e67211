//! Computes how far back a learner can be synchronized from the log, instead of a snapshot, within a given byte budget.
//!
//! The log periodically records the cumulative size of its transactions. The difference from the current total is what
//! a learner would be sent. Padding does not count: a write of 200 bytes takes a block of 4 KiB on the disk, but not on
//! the wire.
//!
//! **Invariant**: checkpoints are kept only for the newest [`REACH_MAX`] bytes.
//!
//! **Not here**: reading the log ([`super::live_reader`]); how much a learner may be sent (the server).

use corral_proto::Zxid;
use std::collections::VecDeque;

/// Upper bound in bytes for what a learner is sent of the log.
pub const REACH_MAX: u64 = 4 << 30;

/// Bytes between two checkpoints in the same segment.
const STEP: u64 = 64 << 10;

/// Checkpoints of the cumulative size of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncHorizon {
    checkpoints: VecDeque<Checkpoint>,
    /// Bytes of all transactions so far.
    bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Checkpoint {
    after: Zxid,
    segment: u32,
    /// Bytes of all transactions up to `after`.
    before: u64,
}

impl SyncHorizon {
    /// Adds transactions in `segment` that follow `after`.
    pub(super) fn add(&mut self, after: Zxid, segment: u32, bytes: u64) {
        let is_near = |last: &Checkpoint| last.segment == segment && self.bytes - last.before < STEP;
        if !self.checkpoints.back().is_some_and(is_near) {
            self.checkpoints.push_back(Checkpoint { after, segment, before: self.bytes });
        }
        self.bytes += bytes;
        while self.checkpoints.front().is_some_and(|first| self.bytes - first.before > REACH_MAX) {
            self.checkpoints.pop_front();
        }
    }

    /// The log cannot be read any more before the transaction that follows `after`.
    pub(super) fn begin_after(&mut self, after: Zxid) {
        while self.checkpoints.front().is_some_and(|first| first.after < after) {
            self.checkpoints.pop_front();
        }
    }

    /// The log cannot be read any more up to here.
    pub(super) fn clear(&mut self) {
        self.checkpoints.clear();
    }

    /// At least the bytes of the transactions after `after`. `None` if the checkpoints do not reach back that far.
    pub(super) fn bytes_after(&self, after: Zxid) -> Option<u64> {
        let checkpoint = self.checkpoints.iter().rfind(|checkpoint| checkpoint.after <= after)?;
        Some(self.bytes - checkpoint.before)
    }

    /// The oldest transaction after which there are at most `limit` bytes. `None` if there is no such checkpoint.
    pub(super) fn oldest_within(&self, limit: u64) -> Option<Zxid> {
        let first = self.checkpoints.partition_point(|checkpoint| self.bytes - checkpoint.before > limit);
        self.checkpoints.get(first).map(|checkpoint| checkpoint.after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: a learner that lacked 476 KB was sent a tree of 31 MB.
    #[test]
    fn small_writes_and_older_ones_in_the_same_segment_do_not_count() {
        let mut reach = SyncHorizon::default();
        assert_eq!(reach.oldest_within(u64::MAX), None);
        for zxid in 0..100_000 {
            reach.add(Zxid(zxid), 1, 250);
        }
        let lacks = |limit| 100_000 - reach.oldest_within(limit).unwrap().0 as u64;
        for limit in [1 << 20, 10 << 20] {
            assert!(lacks(limit) * 250 <= limit, "{limit}");
            assert!(lacks(limit) * 250 > limit - 2 * STEP, "{limit}");
        }
        assert_eq!(reach.oldest_within(u64::MAX), Some(Zxid(0)));
        reach.begin_after(Zxid(50_000));
        assert!((50_000..51_000).contains(&reach.oldest_within(u64::MAX).unwrap().0));
        reach.clear();
        assert_eq!(reach.oldest_within(u64::MAX), None);
    }

    #[test]
    fn the_checkpoints_are_bounded() {
        let mut reach = SyncHorizon::default();
        for zxid in 0..100_000 {
            reach.add(Zxid(zxid), 1, STEP);
        }
        assert_eq!(reach.checkpoints.len() as u64, REACH_MAX / STEP);
    }
}
