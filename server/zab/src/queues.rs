//! Queues of transactions that wait for their next step. They hold ranges, so their cost is per batch.
//!
//! **Invariant**: the zxids in a queue grow.

use corral_engine::txnlog::RecordRun;
use corral_proto::Zxid;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// Transactions with their records, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RunQueue(VecDeque<RecordRun>);

impl RunQueue {
    pub(crate) fn push(&mut self, run: RecordRun) {
        debug_assert!(self.0.back().is_none_or(|newest| newest.last() < run.first()), "runs are queued in order");
        self.0.push_back(run);
    }

    pub(crate) fn append(&mut self, mut later: RunQueue) {
        self.0.append(&mut later.0);
    }

    /// Removes the oldest run, as far as it is not after `upto`.
    pub(crate) fn pop_upto(&mut self, upto: Zxid) -> Option<RecordRun> {
        let (earlier, later) = self.0.pop_front_if(|run| run.first() <= upto)?.split(upto);
        if let Some(later) = later {
            self.0.push_front(later);
        }
        earlier
    }

    pub(crate) fn first(&self) -> Option<Zxid> {
        self.0.front().map(RecordRun::first)
    }

    pub(crate) fn last(&self) -> Option<Zxid> {
        self.0.back().map(RecordRun::last)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &RecordRun> + Clone {
        self.0.iter()
    }
}

/// Zxids, oldest first. Consecutive ones are merged into one range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ZxidQueue(VecDeque<(Zxid, Zxid)>);

impl ZxidQueue {
    pub(crate) fn push(&mut self, run: &RecordRun) {
        match self.0.back_mut() {
            Some((_, last)) if last.next() == Some(run.first()) => *last = run.last(),
            _ => self.0.push_back((run.first(), run.last())),
        }
    }

    /// Removes the oldest range, as far as it is not after `upto`.
    pub(crate) fn pop_upto(&mut self, upto: Zxid) -> Option<RangeInclusive<Zxid>> {
        let (first, last) = self.0.pop_front_if(|(first, _)| *first <= upto)?;
        if upto < last {
            self.0.push_front((Zxid(upto.0 + 1), last));
        }
        Some(first..=last.min(upto))
    }

    /// Removes all zxids up to `upto`, and returns the newest of them.
    pub(crate) fn remove_upto(&mut self, upto: Zxid) -> Option<Zxid> {
        std::iter::from_fn(|| self.pop_upto(upto)).last().map(|range| *range.end())
    }

    pub(crate) fn first(&self) -> Option<Zxid> {
        self.0.front().map(|(first, _)| *first)
    }

    pub(crate) fn contains(&self, zxid: Zxid) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&zxid))
    }
}
