//! How old transactions are at each step of their way through this member, whoever requested them.
//!
//! A transaction has the time of its creation, by its leader's clock. So the steps on all members can be compared, as
//! exactly as their clocks agree. (Apache's servers do the same. They also leave out negative ages.)
//!
//! Transactions that were created in the same millisecond are recorded together, so this costs a busy member next to
//! nothing.
//!
//! **Invariants**: memory is bounded ([`TRACKED_MAX`]). Only transactions of a member that serves count: what it takes
//! over before is old.
//!
//! **Not here**: the stages of its own clients' writes, which are exact ([`crate::stages`]).

use super::Now;
use crate::stages::distribution::Distribution;
use corral_proto::{ServerId, Zxid};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Entries that stay after all steps here, because learners may still acknowledge these transactions.
const RETAINED_AFTER: usize = 1000;
/// Upper bound for the entries. If the disk hangs for more than a minute, the oldest transactions are not counted.
const TRACKED_MAX: usize = 1 << 16;

/// Times of transactions, in µs. They count from the creation unless stated otherwise.
#[derive(Clone, Debug, Default)]
pub struct TxnTimes {
    /// Until a follower had the proposal.
    pub proposal: Distribution,
    /// Until a voter had it on its disk, and so acknowledged it.
    pub durable: Distribution,
    /// Until this member knew as a leader that a quorum has it.
    pub quorum: Distribution,
    /// Until this member knew as a learner that it is committed.
    pub commit: Distribution,
    /// Until it was in the tree.
    pub applied: Distribution,
    /// From the commit until it was in the tree, for those of other members' clients.
    pub others: Distribution,
    /// As a leader: until each voter has acknowledged. One of the transactions that it acknowledges together counts.
    pub acknowledged: BTreeMap<ServerId, Distribution>,
    /// The number of proposals that this member has received as a follower.
    pub proposals_received: u64,
    /// The number of commits that it has received as a learner.
    pub commits_received: u64,
}

/// The newest transaction that has reached each state on this member.
#[derive(Clone, Copy)]
pub(super) struct LogPosition {
    pub(super) logged: Zxid,
    pub(super) durable: Zxid,
    pub(super) committed: Zxid,
}

/// Transactions with consecutive zxids that were created in the same millisecond.
#[derive(Debug)]
struct Created {
    first: Zxid,
    last: Zxid,
    at_ms: i64,
}

/// Knows when the newest transactions were created, and how far they are.
#[derive(Debug, Default)]
pub(super) struct TxnAges {
    created: VecDeque<Created>,
    /// The last transaction that has taken each step.
    proposal: Zxid,
    durable: Zxid,
    committed: Zxid,
    applied: Zxid,
    /// When the oldest transaction that waits to be applied was committed.
    committed_at: Option<Duration>,
    /// The number of transactions of others that were applied since [`TxnAges::record_applied`].
    others: u64,
}

impl TxnAges {
    /// A transaction is handed to the log. The calls come in the order of the zxids.
    pub(super) fn logged(&mut self, zxid: Zxid, created_ms: i64) {
        match self.created.back_mut() {
            Some(newest) if newest.at_ms == created_ms && newest.last.next() == Some(zxid) => newest.last = zxid,
            _ => {
                if self.created.len() == TRACKED_MAX {
                    self.created.pop_front();
                }
                self.created.push_back(Created { first: zxid, last: zxid, at_ms: created_ms });
            }
        }
    }

    /// Begins anew. What was recorded before does not count.
    pub(super) fn forget(&mut self) {
        self.created.clear();
        *self = TxnAges { created: std::mem::take(&mut self.created), ..TxnAges::default() };
    }

    /// Records the ages of the transactions that have become durable or have reached a quorum.
    pub(super) fn record_as_leader(&mut self, position: LogPosition, wall_ms: i64, times: &mut TxnTimes) {
        step(&self.created, &mut self.durable, position.durable, wall_ms, &mut times.durable);
        step(&self.created, &mut self.committed, position.committed, wall_ms, &mut times.quorum);
    }

    /// Records the ages of the transactions that were received, have become durable or were committed.
    pub(super) fn record_as_follower(&mut self, position: LogPosition, wall_ms: i64, times: &mut TxnTimes) {
        step(&self.created, &mut self.durable, position.durable, wall_ms, &mut times.durable);
        times.proposals_received +=
            step(&self.created, &mut self.proposal, position.logged, wall_ms, &mut times.proposal);
        times.commits_received +=
            step(&self.created, &mut self.committed, position.committed, wall_ms, &mut times.commit);
    }

    /// Records the ages of the transactions that were committed.
    pub(super) fn record_as_observer(&mut self, position: LogPosition, wall_ms: i64, times: &mut TxnTimes) {
        // An observer acknowledges nothing.
        self.durable = position.durable;
        times.commits_received +=
            step(&self.created, &mut self.committed, position.committed, wall_ms, &mut times.commit);
    }

    /// Committed transactions wait to be applied. If older ones already do, their time stays.
    pub(super) fn begin_apply_wait(&mut self, now: Duration) {
        self.committed_at.get_or_insert(now);
    }

    /// All committed transactions are applied.
    pub(super) fn end_apply_wait(&mut self) {
        self.committed_at = None;
    }

    pub(super) fn count_other(&mut self) {
        self.others += 1;
    }

    /// Records the ages of the transactions that were applied, and drops the entries that are no longer needed.
    pub(super) fn record_applied(&mut self, upto: Zxid, now: Now, times: &mut TxnTimes) {
        step(&self.created, &mut self.applied, upto, now.wall_ms, &mut times.applied);
        if let Some(committed_at) = self.committed_at {
            let wait_us = now.uptime.saturating_sub(committed_at).as_micros() as u64;
            times.others.record_n(wait_us, self.others);
            self.others = 0;
        }

        let done = self.durable.min(self.committed).min(self.applied);
        while self.created.len() > RETAINED_AFTER && self.created[0].last <= done {
            self.created.pop_front();
        }
    }

    /// The age of a transaction in µs, if it is known.
    pub(super) fn age_us(&self, zxid: Zxid, wall_ms: i64) -> Option<u64> {
        age(self.created_ms(zxid)?, wall_ms)
    }

    fn created_ms(&self, zxid: Zxid) -> Option<i64> {
        let index = self.created.partition_point(|entry| entry.last < zxid);
        let entry = self.created.get(index)?;
        (entry.first <= zxid).then_some(entry.at_ms)
    }
}

/// All transactions up to `upto` have taken a step, which those up to `reached` had taken before. Records the ages of
/// the others, and returns their number.
fn step(created: &VecDeque<Created>, reached: &mut Zxid, upto: Zxid, wall_ms: i64, ages: &mut Distribution) -> u64 {
    if upto <= *reached {
        return 0;
    }
    let before = std::mem::replace(reached, upto);

    // Usually only the newest entry has any.
    let start = match created.back() {
        Some(newest) if newest.first.0 <= before.0 + 1 && before < newest.last => created.len() - 1,
        _ => created.partition_point(|entry| entry.last <= before),
    };

    let mut total = 0;
    for entry in created.range(start..).take_while(|entry| entry.first <= upto) {
        let first = entry.first.0.max(before.0 + 1);
        let count = (entry.last.min(upto).0 - first + 1) as u64;
        total += count;
        if let Some(us) = age(entry.at_ms, wall_ms) {
            ages.record_n(us, count);
        }
    }
    total
}

/// The age in µs. `None` if the clocks of the two members differ too much. The time of the creation comes from another
/// member, and may be anything.
fn age(created_ms: i64, wall_ms: i64) -> Option<u64> {
    u64::try_from(wall_ms.saturating_sub(created_ms)).ok().map(|ms| ms.saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(distribution: &Distribution) -> (u64, u64, u64) {
        let all = distribution.all();
        (all.count, all.min, all.max)
    }

    #[test]
    fn each_transaction_is_counted_once_in_each_step() {
        let mut ages = TxnAges::default();
        let mut times = Distribution::default();
        // Three in one millisecond, two in the next. The last one begins an epoch.
        let created = [
            (Zxid::new(1, 1), 100),
            (Zxid::new(1, 2), 100),
            (Zxid::new(1, 3), 100),
            (Zxid::new(1, 4), 101),
            (Zxid::new(2, 1), 101),
        ];
        for (zxid, ms) in created {
            ages.logged(zxid, ms);
        }
        assert_eq!(ages.created.len(), 3);
        let mut reach = |zxid, now| step(&ages.created, &mut ages.durable, zxid, now, &mut times);
        assert_eq!([reach(Zxid::new(1, 2), 110), reach(Zxid::new(1, 2), 999), reach(Zxid::new(1, 1), 999)], [2, 0, 0]);
        assert_eq!([reach(Zxid::new(2, 0), 120), reach(Zxid::new(2, 1), 90)], [2, 1]);
        assert_eq!(counts(&times), (4, 10_000, 20_000), "a clock that is behind gives no age");
        assert_eq!([i64::MIN, i64::MAX].map(|created_ms| age(created_ms, 5)), [Some(u64::MAX), None]);
    }

    #[test]
    fn the_creation_is_known_for_a_while() {
        let mut ages = TxnAges::default();
        for n in 1..=TRACKED_MAX as i64 + 5 {
            ages.logged(Zxid(n), n * 10);
        }
        assert_eq!(
            [5, 6, 77, TRACKED_MAX as i64 + 6].map(|n| ages.created_ms(Zxid(n))),
            [None, Some(60), Some(770), None]
        );
        ages.forget();
        assert_eq!(ages.created_ms(Zxid(77)), None);
    }
}
