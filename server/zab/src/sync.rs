//! Decides how a learner gets the leader's history: it is sent the missing transactions (`DIFF`), it first
//! truncates its log (`TRUNC`), or it is sent a snapshot (`SNAP`).
//!
//! The rules are those of Apache's `LearnerHandler.syncFollower`, because Apache's learners expect them:
//!
//! 1. The learner has the same last transaction as the leader: nothing is sent.
//! 2. The learner has more: it truncates to the leader's last transaction. If the leader has no transaction
//!    available to truncate to, it sends a snapshot.
//! 3. The learner's last transaction is available on the leader, or the learner stands at the start of an
//!    epoch and was proposed nothing in it: the leader sends what follows.
//! 4. The learner's last transaction is missing on the leader, but the leader has transactions of the same
//!    epoch around it: the transaction was never committed. The learner truncates to the transaction before
//!    it, and the leader sends what follows.
//! 5. Everything else: the leader sends a snapshot, unless its log on disk has what is missing
//!    ([`super::log_range`]).
//!
//! Rule 4 stops at the end of an epoch, because the leader cannot tell whether the learner has its last transaction
//! before the tail. Between Corral members the learner can tell: a *checked* `TRUNC` carries that record's checksum.
//! Two logs with the same record are equal up to it. A learner without it changes nothing, and requests a snapshot.
//!
//! `TRUNC` never names the beginning of an epoch. No log contains such a transaction, and Apache's learner keeps
//! everything behind one that it does not find. Nor does it remove transactions of epoch 0: a standalone server has
//! acknowledged them, and Apache's learner keeps its log files only after a snapshot.
//!
//! **Invariant**: a learner that follows the decision ends with the leader's history, whatever it had before.
//! This requires that the leader's available transactions have no gap.
//!
//! **Not here**: where the available transactions come from (memory or the log on disk), and sending them.

use crate::message::Message;
use corral_engine::mutation::{self, Mutation};
use corral_proto::Zxid;
use corral_proto::peer::PacketKind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    /// Keep the log. The missing transactions follow.
    Diff {
        /// The learner's own last transaction.
        have: Zxid,
    },
    /// Truncate the log. The transactions after `to` follow.
    Trunc {
        /// The last transaction to keep.
        to: Zxid,
    },
    /// Replace everything by a snapshot.
    Snap,
}

/// Decides how to synchronize a learner whose last transaction is `have`.
///
/// `available` are the committed transactions that the leader can send, oldest first and without a gap up to
/// the newest. `last` is the leader's commit point: its newest committed transaction, or the start of its
/// epoch.
pub fn decide(have: Zxid, available: impl DoubleEndedIterator<Item = Zxid> + Clone, last: Zxid) -> Sync {
    // An epoch start has counter 0. It is not a transaction, so no log contains it.
    let is_beginning = have.counter() == 0;
    let oldest = available.clone().next().unwrap_or(last);
    let newest = available.clone().next_back().unwrap_or(last);
    debug_assert!(available.clone().is_sorted(), "the available transactions are in order");

    if have == last || mutation::is_on(Mutation::EveryoneGetsADiff) {
        return Sync::Diff { have };
    }
    if have > newest && !is_beginning {
        // No log contains an epoch start, so a learner cannot truncate to it. Apache's learners keep
        // transactions that follow a zxid which they do not find.
        return if newest.counter() == 0 || have.epoch() == 0 { Sync::Snap } else { Sync::Trunc { to: newest } };
    }
    if have < oldest || have > newest {
        return Sync::Snap;
    }

    let mut before = None;
    for zxid in available {
        if zxid < have {
            before = Some(zxid);
            continue;
        }
        if zxid == have || is_beginning {
            return Sync::Diff { have };
        }
        return match before {
            // If the epochs differ, the leader cannot tell where the learner's uncommitted tail begins.
            Some(before) if zxid.epoch() == have.epoch() => Sync::Trunc { to: before },
            _ => Sync::Snap,
        };
    }

    // The only available zxid is an epoch start.
    Sync::Diff { have }
}

/// The checked `TRUNC` for a learner whose log ends with `have`, which the leader's log skips. `before` is the leader's
/// last transaction before it, and `crc` the checksum of that record.
pub(crate) fn checked_trunc(have: Zxid, before: Zxid, crc: u32) -> Option<Message> {
    let is_uncommitted_tail = before < have && have.counter() > 0 && before.epoch() > 0;
    is_uncommitted_tail.then(|| Message::about(PacketKind::Trunc, before).with_prefix_crc(crc))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn z(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(epoch, counter)
    }

    #[track_caller]
    fn check(have: Zxid, available: &[Zxid], last: Zxid, expected: Sync) {
        assert_eq!(decide(have, available.iter().copied(), last), expected, "{have}");
    }

    #[test]
    fn decisions_are_those_of_apache() {
        let hand = [z(1, 5), z(1, 6), z(1, 7), z(3, 1), z(3, 2)];
        let last = z(3, 2);
        for (have, expected) in [
            (last, Sync::Diff { have: last }),
            (z(3, 9), Sync::Trunc { to: last }),
            (z(4, 1), Sync::Trunc { to: last }),
            (z(1, 5), Sync::Diff { have: z(1, 5) }),
            (z(1, 7), Sync::Diff { have: z(1, 7) }),
            (z(1, 4), Sync::Snap),
            // This transaction was never committed. The leader's next transaction after the common part is of
            // another epoch.
            (z(1, 8), Sync::Snap),
            (z(2, 1), Sync::Snap),
            // The learner took part in epoch 2, but nothing was proposed in it.
            (z(2, 0), Sync::Diff { have: z(2, 0) }),
            (z(4, 0), Sync::Snap),
        ] {
            check(have, &hand, last, expected);
        }
        let gap = [z(1, 5), z(1, 7)];
        check(z(1, 6), &gap, z(1, 7), Sync::Trunc { to: z(1, 5) });
        check(z(1, 7), &[], z(2, 0), Sync::Snap);
        check(z(2, 0), &[], z(2, 0), Sync::Diff { have: z(2, 0) });
        check(z(2, 1), &[], z(2, 0), Sync::Snap);
        check(Zxid::ZERO, &[], Zxid::ZERO, Sync::Diff { have: Zxid::ZERO });
    }

    #[test]
    fn the_writes_of_a_standalone_server_are_not_truncated() {
        check(z(0, 6), &[z(0, 2), z(0, 3)], z(2, 0), Sync::Snap);
        check(z(0, 6), &[z(0, 3), z(2, 1)], z(2, 1), Sync::Snap);
        assert_eq!(checked_trunc(z(0, 6), z(0, 3), 7), None);
        assert_eq!(checked_trunc(z(1, 1), z(0, 3), 7), None);
    }

    proptest! {
        /// The histories of the learner and the leader are equal up to some point. The rest of the learner's
        /// history was never committed, so the leader has none of it.
        #[test]
        fn a_learner_that_follows_the_decision_has_the_leaders_history(
            common in prop::collection::vec(1..3u32, 0..6), tail in 0..4u32, new in prop::collection::vec(1..3u32, 0..6),
            dropped in 0..8usize,
        ) {
            let mut history: Vec<Zxid> = Vec::new();
            let mut epoch = 1;
            for count in &common {
                history.extend((1..=*count).map(|counter| z(epoch, counter)));
                epoch += 1;
            }
            let shared = history.len();
            let learner: Vec<Zxid> = match tail {
                0 => history.clone(),
                // Proposed by the leader of an epoch from which no other member has a transaction.
                tail => history.iter().copied().chain((1..=tail).map(|counter| z(epoch, counter))).collect(),
            };
            for count in &new {
                epoch += 1;
                history.extend((1..=*count).map(|counter| z(epoch, counter)));
            }
            let available = &history[dropped.min(history.len())..];
            let last = history.last().copied().unwrap_or(Zxid::ZERO);
            let have = learner.last().copied().unwrap_or(Zxid::ZERO);
            let after = |from: Zxid| available.iter().copied().filter(move |zxid| *zxid > from);
            let becomes: Vec<Zxid> = match decide(have, available.iter().copied(), last) {
                Sync::Snap => history.clone(),
                Sync::Diff { have } => learner.iter().copied().chain(after(have)).collect(),
                Sync::Trunc { to } => learner.iter().copied().filter(|zxid| *zxid <= to).chain(after(to)).collect(),
            };
            prop_assert_eq!(&becomes, &history, "shared: {}", shared);
        }
    }
}
