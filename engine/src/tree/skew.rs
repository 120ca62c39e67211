//! Tells ZooKeeper's wrong digests from a divergence.
//!
//! If the flags of a create do not match its opcode, ZooKeeper's leader computes the digest for one kind of node, and
//! all members store another. Several client libraries send such creates. The leader derives each digest from the one
//! before it, so the error, or *skew*, stays in all later digests until no write is outstanding there.
//!
//! The two kinds of node differ only in their owner, and the checksum is linear, so each possible error follows from
//! the digest numbers that a transaction changes. The log does not say which writes were outstanding, so all
//! combinations are tried. A real divergence matches one of them with a probability of about one in a million, and the
//! next reset of the leader's error reveals it even then.
//!
//! A skew that was not seen to arise is *unproven*: the tree was loaded while it lasted, or a transaction changed too
//! many nodes. It counts as a divergence if it persists.
//!
//! **Invariants**: a tree that had the leader's digest after one transaction never has an unproven skew after the next;
//! no skew outlasts its epoch.
//!
//! **Not here**: what follows from a divergence (`digest`, and the server's replica).

use corral_proto::{SessionId, TxnHeader};

/// How long an unproven skew may last, by the leader's clock.
const UNPROVEN_MS_MAX: u64 = 60_000;
/// Only a busy leader always has an outstanding write. So the time starts at this much, and grows with each
/// transaction.
const UNPROVEN_MS_MIN: u64 = 1000;
const UNPROVEN_MS_PER_TXN: u64 = 20;
/// The errors of this many changes are combined. A single create or delete makes two.
const CHANGES_MAX: usize = 4;

/// The digest numbers that the current transaction has changed.
#[derive(Debug, Default)]
pub(super) struct NumberChanges {
    /// The first ones, each before and after. The number of an absent node is zero.
    first: [(u32, u32); CHANGES_MAX],
    count: usize,
}

impl NumberChanges {
    #[inline]
    pub(super) fn clear(&mut self) {
        self.count = 0;
    }

    #[inline]
    pub(super) fn push(&mut self, before: u32, after: u32) {
        if let Some(change) = self.first.get_mut(self.count) {
            *change = (before, after);
        }
        self.count += 1;
    }

    fn is_complete(&self) -> bool {
        self.count <= CHANGES_MAX
    }

    /// Returns true if a leader that takes some of these nodes for another kind changes its digest by `error` too much.
    /// It confuses a container with a persistent node, or with an ephemeral node of the `session`.
    fn can_cause(&self, error: u64, session: SessionId) -> bool {
        [SessionId::NONE, session].into_iter().any(|owner| {
            let flipped_bits = flipped_bits(SessionId::CONTAINER, owner);
            let error_of = |number: u32| match number {
                0 => 0,
                _ => u64::from(number ^ flipped_bits).wrapping_sub(number.into()),
            };

            let mut terms = [0; 2 * CHANGES_MAX];
            let changes = &self.first[..self.count.min(CHANGES_MAX)];
            for (pair, (before, after)) in terms.chunks_mut(2).zip(changes) {
                pair.copy_from_slice(&[error_of(*before).wrapping_neg(), error_of(*after)]);
            }
            is_sum_of_some(&terms[..2 * changes.len()], error)
        })
    }
}

/// The bits in which the digest numbers of two nodes differ that are equal but for their owners. The owner is the last
/// field of the checksum, so what precedes it does not matter.
fn flipped_bits(one: SessionId, other: SessionId) -> u32 {
    crc32fast::hash(&one.0.to_be_bytes()) ^ crc32fast::hash(&other.0.to_be_bytes())
}

fn is_sum_of_some(terms: &[u64], sum: u64) -> bool {
    match terms.split_first() {
        Some((first, rest)) => is_sum_of_some(rest, sum) || is_sum_of_some(rest, sum.wrapping_sub(*first)),
        None => sum == 0,
    }
}

/// How long a skew has been unproven, and how long it may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Probation {
    since_ms: i64,
    allowed_ms: u64,
}

impl Probation {
    /// Accounts for a transaction. `None` if the time is over.
    fn extended(self, time_ms: i64) -> Option<Probation> {
        let allowed_ms = UNPROVEN_MS_MAX.min(self.allowed_ms + UNPROVEN_MS_PER_TXN);
        (time_ms.abs_diff(self.since_ms) <= allowed_ms).then_some(Probation { allowed_ms, ..self })
    }
}

/// The error in the digests of a ZooKeeper leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skew {
    epoch: u32,
    /// The leader's digest minus the tree's. `None` before the first comparison of a loaded tree.
    error: Option<u64>,
    /// It begins with the first transaction whose error could not be derived.
    probation: Option<Probation>,
}

impl Skew {
    /// The skew of a tree that was loaded in `epoch`, before its first comparison.
    pub(super) fn unknown(epoch: u32) -> Skew {
        Skew { epoch, error: None, probation: None }
    }

    /// Returns true if the transactions account for the whole error, so that the trees are known to be equal.
    pub fn is_proven(&self) -> bool {
        self.error.is_some() && self.probation.is_none()
    }

    /// The skew after a transaction whose digest is too large by `error`. `None` if the trees have diverged.
    pub(super) fn after(
        previous: Option<Skew>,
        header: &TxnHeader,
        changes: &NumberChanges,
        error: u64,
    ) -> Option<Skew> {
        let epoch = header.zxid.epoch();
        let previous = previous.filter(|skew| skew.epoch == epoch);
        let is_unchanged = previous.is_some_and(|skew| skew.error == Some(error));
        if !is_unchanged && changes.can_cause(error, header.session) {
            return Some(Skew { epoch, error: Some(error), probation: None });
        }

        let previous = previous?;
        let probation = match previous.error {
            Some(before) if is_unchanged || changes.can_cause(error.wrapping_sub(before), header.session) => {
                previous.probation
            }
            Some(_) if changes.is_complete() => return None,
            _ => previous.probation.or(Some(Probation { since_ms: header.time_ms, allowed_ms: UNPROVEN_MS_MIN })),
        };

        let probation = match probation {
            Some(probation) => Some(probation.extended(header.time_ms)?),
            None => None,
        };
        Some(Skew { epoch, error: Some(error), probation })
    }
}
