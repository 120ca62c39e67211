//! Decides how far the counters for sequential children are advanced.
//!
//! A node numbers its sequential children by how many children of any kind it has ever had, so a node that is created
//! again starts at zero. No request sets that counter. An *increment* creates a child and deletes it in the same multi.
//! Nothing records whether a node has ever had sequential children, so every node counts as such a directory.
//!
//! **Invariants**: this module only computes. A counter either reaches its target, or has an [`Obstacle`] and gets no
//! increments.

use corral_proto::{ErrorCode, Stat};

/// The digits that a server appends to the name of a sequential node.
const SEQUENCE_DIGITS: usize = 10;
/// A counter stays at this value. Corral then refuses sequential children, and ZooKeeper repeats the number.
const EXHAUSTED: u32 = i32::MAX.unsigned_abs();

/// The number at the end of a name that looks sequential.
pub(super) fn sequence_number(name: &str) -> Option<u32> {
    let digits = name.get(name.len().checked_sub(SEQUENCE_DIGITS)?..)?;
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok().filter(|number| *number <= EXHAUSTED)
}

/// The number of a node's next sequential child. Both servers report twice that number less the number of children as
/// the `cversion`, which overflows halfway.
pub(super) fn next_number(stat: &Stat) -> u32 {
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

/// Why a counter stays behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The increments exceed the limit.
    TooFar,
    /// The server refuses an increment.
    Refused(ErrorCode),
    /// The node's ACL forbids it, and the client has no identity for a temporary ACL.
    NoIdentity,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counter {
    /// The first number that the directory has never handed out.
    pub(super) target: u32,
    /// Its value in the ensemble, or a lower bound if the node is not readable.
    pub(super) current: u32,
    pub(super) is_unreadable: bool,
    /// The children that the restore creates, each of which advances the counter, too.
    pub(super) restored: u32,
    /// One of them looks sequential.
    pub(super) has_numbered_child: bool,
    /// The restore succeeds even if this counter stays behind.
    pub(super) is_optional: bool,
    pub(super) obstacle: Option<Obstacle>,
}

impl Counter {
    pub(super) fn gap(&self) -> u32 {
        self.target.saturating_sub(self.current)
    }

    /// What is left of the gap after the children are restored.
    pub(super) fn shortfall(&self) -> u32 {
        self.gap().saturating_sub(self.restored)
    }

    /// A directory with sequential children reaches its target before they are restored, so that a running client
    /// cannot take one of their numbers. That at most doubles the work for them.
    pub(super) fn increments(&self) -> u32 {
        if self.obstacle.is_some() {
            0
        } else if self.has_numbered_child && self.target.saturating_add(self.restored) < EXHAUSTED {
            self.gap()
        } else {
            self.shortfall()
        }
    }

    /// The obstacle, if it keeps the counter from its target.
    pub(super) fn stays_behind(&self) -> Option<Obstacle> {
        self.obstacle.filter(|_| self.shortfall() > 0)
    }

    /// Returns true if the restore leaves the directory without a number.
    pub(super) fn runs_out(&self) -> bool {
        self.current < EXHAUSTED && (self.current + self.increments()).saturating_add(self.restored) >= EXHAUSTED
    }
}

/// Marks the counters that do not fit into `limit` increments. The required ones come first, and then the cheapest.
pub(super) fn apply_limit<'a>(counters: impl Iterator<Item = &'a mut Counter>, limit: u64) {
    let mut counters = Vec::from_iter(counters.filter(|counter| counter.obstacle.is_none()));
    counters.sort_by_key(|counter| (counter.is_optional, counter.shortfall()));

    let mut left = limit;
    for counter in counters {
        match left.checked_sub(counter.shortfall().into()) {
            Some(rest) => left = rest,
            None => counter.obstacle = Some(Obstacle::TooFar),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_is_known_after_the_cversion_has_overflowed() {
        for created in [0, 7, (1 << 30) - 1, 1 << 30, (1 << 30) + 1, i32::MAX - 1, i32::MAX] {
            for num_children in [0, created.min(3)] {
                let stat = Stat {
                    cversion: created.wrapping_mul(2).wrapping_sub(num_children),
                    num_children,
                    ..Stat::default()
                };
                assert_eq!(next_number(&stat), created.unsigned_abs());
            }
        }
    }

    #[test]
    fn only_ten_digits_that_a_counter_can_reach_are_a_sequence_number() {
        let names = ["n-0000000007", "0000000000", "n-000000007", "n+000000007", "n-9999999999", "ééééé1"];
        assert_eq!(names.map(sequence_number), [Some(7), Some(0), None, None, None, None]);
    }

    #[test]
    fn restored_children_count_unless_a_client_could_take_their_numbers() {
        let plain = Counter { target: 150, current: 10, restored: 100, ..Counter::default() };
        assert_eq!(plain.increments(), 40);
        assert_eq!(Counter { has_numbered_child: true, ..plain }.increments(), 140);
        assert_eq!(Counter { current: 200, has_numbered_child: true, ..plain }.increments(), 0);
    }

    #[test]
    fn the_last_numbers_are_not_wasted() {
        let counter = Counter {
            target: EXHAUSTED - 3,
            current: EXHAUSTED - 9,
            restored: 5,
            has_numbered_child: true,
            ..Counter::default()
        };
        assert_eq!(counter.increments(), 1);
        assert!(!counter.runs_out());
        assert!(Counter { restored: 9, ..counter }.runs_out());
    }

    #[test]
    fn the_limit_goes_to_required_and_cheap_counters_first() {
        let mut counters = [(80, false), (30, false), (75, true), (5, true), (0, false)]
            .map(|(target, is_optional)| Counter { target, is_optional, ..Counter::default() });
        apply_limit(counters.iter_mut(), 100);
        assert_eq!(counters.map(|counter| counter.increments()), [0, 30, 0, 5, 0]);
        assert_eq!(counters.map(|counter| counter.stays_behind().is_some()), [true, false, true, false, false]);
    }
}
