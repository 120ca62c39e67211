//! Judges from the digests whether the base snapshot was taken of the log's own tree.
//!
//! A snapshot whose digest differs from the one logged with its last transaction has one of two causes: it comes from
//! another server, or the log before it was salvaged. The transactions after it tell them apart, because a server that
//! runs on a snapshot logs the digests of that tree. An operator accepts a foreign snapshot by disabling digests, so a
//! log that ends without them counts as continued, too.
//!
//! **Invariant**: there is no I/O here.
//!
//! **Not here**: what a start does with the verdict (`start_plan`).

use crate::tree::Tree;
use corral_proto::{Txn, TxnEntry, Zxid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provenance {
    /// Nothing suggests another server.
    Own,
    /// It contradicts the log, and no later transaction shows why.
    Doubtful,
    /// It contradicts the log, and its tree differs from all later digests.
    Foreign,
}

/// Collects the evidence of the transactions after the base snapshot.
#[derive(Debug)]
pub(super) struct LaterDigests {
    base_end: Zxid,
    has_agreed: bool,
    /// Whether the last transaction had a digest. `None` if there was no transaction.
    last_had_digest: Option<bool>,
}

impl LaterDigests {
    /// The tree is exact from `base_end` on, the last transaction of which the snapshot may hold parts.
    pub(super) fn new(base_end: Zxid) -> LaterDigests {
        LaterDigests { base_end, has_agreed: false, last_had_digest: None }
    }

    /// Records a replayed transaction, and the tree after it.
    pub(super) fn observe(&mut self, entry: &TxnEntry<'_>, tree: &Tree) {
        // A failed request never has a digest.
        if entry.header.zxid < self.base_end || matches!(entry.txn, Txn::Error(_)) {
            return;
        }

        self.has_agreed |= entry.digest == Some(tree.digest()) || tree.skew().is_some_and(|skew| skew.is_proven());
        self.last_had_digest = Some(entry.digest.is_some());
    }

    /// `contradicts_base` is true if the snapshot's digest differs from the one logged with its last transaction.
    pub(super) fn provenance(&self, contradicts_base: bool) -> Provenance {
        if !contradicts_base || self.has_agreed {
            return Provenance::Own;
        }

        match self.last_had_digest {
            None => Provenance::Doubtful,
            Some(false) => Provenance::Own,
            Some(true) => Provenance::Foreign,
        }
    }
}
