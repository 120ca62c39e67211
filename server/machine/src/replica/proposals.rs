//! The transactions that are logged but not applied, in the order of their zxids.
//!
//! A proposal is queued when it is appended to the log, gets its record when it is replicated, and is removed
//! when it is applied.
//!
//! **Invariants**: the proposals that have their record are a prefix of the queue, and only they can be applied; the
//! total charge is the sum of the charges of the queued proposals.
//!
//! **Not here**: when a proposal is committed ([`corral_zab`]), and applying it ([`super::Replica::apply`]).

use super::TxnOrigin;
use crate::requests::outstanding::Outstanding;
use crate::requests::session::ConnId;
use crate::requests::{ReadsWithWrite, prefetch};
use bytes::Bytes;
use corral_engine::Tree;
use corral_proto::Zxid;
use corral_zab::ZabPeer;
use std::collections::VecDeque;

/// A lone transaction below this size has too few lookups for their cache misses to overlap, so it is not prefetched.
const LONE_PREFETCH_BYTES_MIN: usize = 512;

/// A transaction that is logged but not applied.
pub(super) struct Proposal {
    pub(super) zxid: Zxid,
    pub(super) from: TxnOrigin,
    /// Its record, a slice of the log's memory. Empty until it is replicated.
    pub(super) record: Bytes,
    /// Reads that are answered right before it is applied.
    pub(super) reads: Option<ReadsWithWrite>,
    /// The memory that is charged until it is applied, in bytes.
    charge: usize,
}

/// The queue of proposals, oldest first.
#[derive(Default)]
pub(super) struct Proposals {
    queue: VecDeque<Proposal>,
    /// How many proposals at the front have their record.
    with_record: usize,
    total_charge: usize,
    /// Whether a committed proposal must also be durable here before it is applied. On a learner it always is.
    waits_for_log: bool,
}

impl Proposals {
    pub(super) fn push(&mut self, zxid: Zxid, from: TxnOrigin, reads: Option<ReadsWithWrite>, charge: usize) {
        debug_assert!(self.queue.back().is_none_or(|newest| newest.zxid < zxid), "proposals are queued in order");
        self.total_charge += charge;
        self.queue.push_back(Proposal { zxid, from, record: Bytes::new(), reads, charge });
    }

    /// Charges `bytes` until the newest proposal is applied, and returns its zxid. Without a proposal, this charges
    /// nothing and returns `None`.
    pub(super) fn charge_newest(&mut self, bytes: usize) -> Option<Zxid> {
        let newest = self.queue.back_mut()?;
        newest.charge += bytes;
        self.total_charge += bytes;
        Some(newest.zxid)
    }

    /// Sets the record of the oldest proposal that has none.
    pub(super) fn attach_record(&mut self, zxid: Zxid, record: Bytes) {
        let proposal = &mut self.queue[self.with_record];
        assert!(proposal.zxid == zxid, "batches keep the order of the proposals");
        debug_assert!(proposal.record.is_empty(), "a proposal gets its record once");
        proposal.record = record;
        self.with_record += 1;
    }

    pub(super) fn set_waits_for_log(&mut self, waits: bool) {
        self.waits_for_log = waits;
    }

    /// Returns true if the oldest proposal is ready to be applied.
    pub(super) fn can_apply(&self, zab: &ZabPeer) -> bool {
        let Some(oldest) = self.queue.front() else { return false };
        oldest.zxid <= zab.committed() && (!self.waits_for_log || oldest.zxid <= zab.durable_upto())
    }

    /// Removes the oldest proposal, which must be committed, and releases its charge.
    pub(super) fn pop(&mut self) -> Option<Proposal> {
        let proposal = self.queue.pop_front()?;
        assert!(self.with_record > 0, "committed transactions are in the log");
        self.with_record -= 1;
        self.total_charge -= proposal.charge;

        debug_assert!(!proposal.record.is_empty(), "the proposals with a record are a prefix of the queue");
        debug_assert!(!self.queue.is_empty() || self.total_charge == 0, "only queued proposals are charged");
        Some(proposal)
    }

    /// No client waits for a reply to these proposals any more, nor to the reads that it sent ahead of them.
    pub(super) fn detach_clients(&mut self) {
        let charges = self.queue.iter().map(|proposal| proposal.charge);
        debug_assert_eq!(self.total_charge, charges.sum::<usize>(), "the total is the sum of the charges");

        for proposal in &mut self.queue {
            proposal.from = TxnOrigin::Nobody;
            proposal.reads = None;
        }
    }

    /// Removes all proposals. The tree has the whole log, because it was restored from it.
    pub(super) fn clear(&mut self) -> VecDeque<Proposal> {
        self.with_record = 0;
        self.total_charge = 0;
        std::mem::take(&mut self.queue)
    }

    /// Prefetches the nodes of the next few proposals. Returns how many can be applied before the next call, which is
    /// at least one. The queue must not be empty. A leader knows the nodes from its `outstanding` txns.
    pub(super) fn prefetch(&self, tree: &Tree, outstanding: Option<&Outstanding>) -> usize {
        if self.queue.len() == 1 && self.queue[0].record.len() < LONE_PREFETCH_BYTES_MIN {
            return 1;
        }

        let covered = match outstanding.and_then(|outstanding| outstanding.prefetch(tree)) {
            Some(last) => self.queue.iter().take_while(|proposal| proposal.zxid <= last).count(),
            None => tree.prefetch_txns(self.queue.iter().map(|proposal| &proposal.record[..])),
        };
        let reads = self.queue.iter().take(covered).filter_map(|proposal| proposal.reads.as_ref());
        prefetch::piggybacked(tree, reads.map(|reads| &reads.frames[..]));
        covered
    }

    pub(super) fn has_request_of(&self, conn: ConnId) -> bool {
        self.queue.iter().any(|proposal| matches!(proposal.from, TxnOrigin::Client(client) if client.conn == conn))
    }

    pub(super) fn front(&self) -> Option<&Proposal> {
        self.queue.front()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Proposal> {
        self.queue.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn total_charge(&self) -> usize {
        self.total_charge
    }
}
