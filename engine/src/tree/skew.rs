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
//! A skew is *unproven* if it cannot be derived: a transaction has changed too many nodes, or the tree was loaded while
//! it lasted. Only a tree that is known to be a copy of its leader's may begin with one, because a divergence from
//! before the load would look the same.
//!
//! **Invariants**: a tree that had the leader's digest after one transaction never has an unproven skew after the next;
//! no skew outlasts its epoch, or a long pause between two transactions.
//!
//! **Not here**: what follows from a divergence (`digest`, and the server's replica).

use corral_proto::{SessionId, TxnHeader};

/// No write is outstanding for this long. A leader that could not commit would have been replaced.
const PAUSE_MS_MAX: u64 = 60_000;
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

/// The error in the digests of a ZooKeeper leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skew {
    epoch: u32,
    /// `None` before the first comparison of a loaded tree.
    newest: Option<Comparison>,
    is_proven: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Comparison {
    /// The leader's digest minus the tree's.
    error: u64,
    time_ms: i64,
}

impl Skew {
    /// The skew of a tree that was loaded in `epoch`, before its first comparison.
    pub(super) fn unknown(epoch: u32) -> Skew {
        Skew { epoch, newest: None, is_proven: false }
    }

    /// Returns true if the transactions account for the whole error, so that the trees are known to be equal.
    pub fn is_proven(&self) -> bool {
        self.is_proven
    }

    fn may_last_until(&self, header: &TxnHeader) -> bool {
        let is_recent = |newest: Comparison| header.time_ms.abs_diff(newest.time_ms) <= PAUSE_MS_MAX;
        self.epoch == header.zxid.epoch() && self.newest.is_none_or(is_recent)
    }

    /// The skew after a transaction whose digest is too large by `error`. `None` if the trees have diverged.
    pub(super) fn after(
        previous: Option<Skew>,
        header: &TxnHeader,
        changes: &NumberChanges,
        error: u64,
    ) -> Option<Skew> {
        let previous = previous.filter(|skew| skew.may_last_until(header));
        let error_before = previous.and_then(|skew| skew.newest).map(|newest| newest.error);
        let is_proven = match error_before {
            Some(before) if before == error => previous?.is_proven,
            _ if changes.can_cause(error, header.session) => true,
            Some(before) if changes.can_cause(error.wrapping_sub(before), header.session) => previous?.is_proven,
            Some(_) if changes.is_complete() => return None,
            _ if previous.is_none() => return None,
            _ => false,
        };

        let newest = Some(Comparison { error, time_ms: header.time_ms });
        Some(Skew { epoch: header.zxid.epoch(), newest, is_proven })
    }
}
