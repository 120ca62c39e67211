//! Decides whether a txn may grow the tree.
//!
//! Beyond the tree's capacity, a *reserve* serves the nodes of locks: small ephemeral nodes, and the empty parents that
//! the recipes create for them. Each session may take a small part of it. Parents outlive their sessions, so they get
//! only its first half. For ephemeral nodes, the reserve is on top of whatever size the tree has, so locks also work in
//! a tree that is larger than its capacity.
//!
//! **Invariants**: a txn that does not grow the tree as a whole is always admitted. Outstanding txns count as if they
//! were applied.
//!
//! **Not here**: the capacity ([`crate::memory`]), and what each operation adds ([`super::sequencer`]).

use crate::memory::RESERVE_FRACTION;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::memory::SESSION_BYTES;
use corral_proto::{SessionId, Zxid};
use std::collections::{BTreeMap, VecDeque};

/// The most memory of a node that may come from the reserve.
pub const LOCK_BYTES_MAX: usize = 2 << 10;
/// It takes this many sessions to use the reserve up.
const SESSIONS_MIN: usize = 256;

/// The kind of node that an operation changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeKind {
    /// An ephemeral node of the txn's own session.
    Lock,
    Parent,
    Other,
}

pub(super) struct GrowthLimit {
    pub(super) capacity: usize,
    /// What the operations of the current txn have added to [`Tree::memory`] so far, in bytes for each [`NodeKind`].
    current: [isize; 3],
    /// The growth by each outstanding txn that has any, and their sum.
    outstanding: VecDeque<(Zxid, isize)>,
    outstanding_bytes: isize,
    /// What each session has taken from the reserve.
    borrowed: BTreeMap<SessionId, usize>,
    /// While the reserve is in use, the least memory that the nodes have had since.
    floor: Option<usize>,
}

impl GrowthLimit {
    pub(super) fn new() -> GrowthLimit {
        GrowthLimit {
            capacity: usize::MAX,
            current: [0; 3],
            outstanding: VecDeque::new(),
            outstanding_bytes: 0,
            borrowed: BTreeMap::new(),
            floor: None,
        }
    }

    /// Adds an operation to the current txn.
    pub(super) fn add(&mut self, bytes: isize, kind: NodeKind) {
        self.current[kind as usize] += bytes;
    }

    /// Returns true if the current txn grows the tree so far.
    pub(super) fn is_growing(&self) -> bool {
        self.current.iter().sum::<isize>() > 0
    }

    /// Forgets the current txn, which has failed.
    pub(super) fn discard(&mut self) {
        self.current = [0; 3];
    }

    /// Ends the current txn. Returns false if it must fail.
    pub(super) fn admit(&mut self, tree: &Tree, zxid: Zxid, session: SessionId) -> bool {
        let [locks, parents, other] = std::mem::take(&mut self.current);
        let bytes = locks + parents + other;
        let outstanding =
            if mutation::is_on(Mutation::OutstandingGrowthIsIgnored) { 0 } else { self.outstanding_bytes };
        let fits = || tree.memory().saturating_add_signed(outstanding + bytes) <= self.capacity;

        if bytes <= 0 && !mutation::is_on(Mutation::FullTreesRefuseEveryWrite) {
            self.borrow(session, locks.min(0));
        } else if fits() || mutation::is_on(Mutation::FullTreesGrow) {
            if self.floor.take().is_some() {
                self.borrowed.clear();
            }
        } else if other <= 0 && bytes > 0 && self.may_borrow(tree, session, bytes.unsigned_abs(), parents > 0) {
            self.borrow(session, bytes);
        } else {
            return false;
        }

        if bytes != 0 {
            self.outstanding.push_back((zxid, bytes));
            self.outstanding_bytes += bytes;
        }
        true
    }

    fn may_borrow(&mut self, tree: &Tree, session: SessionId, bytes: usize, has_parents: bool) -> bool {
        let per_session = (self.capacity / RESERVE_FRACTION / SESSIONS_MIN).max(LOCK_BYTES_MAX);
        let reserve = per_session * SESSIONS_MIN;
        let nodes =
            (tree.memory() - SESSION_BYTES * tree.sessions().len()).saturating_add_signed(self.outstanding_bytes);
        let floor = *self.floor.insert(self.floor.map_or(nodes, |floor| floor.min(nodes)));
        // Each leader begins with a new floor, so what stays must not depend on it.
        let nodes_max = if has_parents { self.capacity + reserve / 2 } else { floor + reserve };

        let own = self.borrowed.get(&session).copied().unwrap_or(0);
        let is_fair = own + bytes <= per_session || mutation::is_on(Mutation::OneSessionTakesTheReserve);
        is_fair && nodes + bytes <= nodes_max && !mutation::is_on(Mutation::LocksHaveNoReserve)
    }

    /// Takes from the reserve, or gives back at most what the session has taken.
    fn borrow(&mut self, session: SessionId, bytes: isize) {
        let after = self.borrowed.remove(&session).unwrap_or(0).saturating_add_signed(bytes);
        if after > 0 {
            self.borrowed.insert(session, after);
        }
    }

    pub(super) fn on_close(&mut self, session: SessionId) {
        self.borrow(session, isize::MIN);
    }

    /// All txns up to `zxid` are in the tree.
    #[inline]
    pub(super) fn applied(&mut self, zxid: Zxid) {
        while let Some((_, bytes)) = self.outstanding.pop_front_if(|(txn, _)| *txn <= zxid) {
            self.outstanding_bytes -= bytes;
        }
    }
}
