//! Admission control: decides when the replica takes the next write. This is the one place where backpressure on writes
//! begins.
//!
//! A write is charged from its admission until it is applied, or on a learner until it comes back from the leader,
//! whatever happens to its connection. While the charges fill the window ([`Bounds::window`]), the log's backlog is
//! at its bound, or the links are full, writes wait where they are: in the bounded queues of the cores, and on the
//! links of learners. When those are full, sockets are not read. Reads, acknowledgements, session activity and
//! reconnects do not wait.
//!
//! Apache's learners do not bound what they forward, and their acknowledgements travel behind their requests. A link
//! that is not read may therefore hold what would open the window. After a tick of such congestion, its waiting writes
//! are *shed*, so that it is read on ([`crate::event_loop::peers::deferred`]).
//!
//! **Invariants**: at most one write exceeds the window; the writes of a core, and the requests of a link, keep their
//! order; the learners and the cores get equal shares of the bytes, and the cores take turns by batches, so none of
//! them starves.
//!
//! **Not here**: the charges ([`crate::replica`]), the queues ([`super::inbox`], [`crate::event_loop::peers`]).

use super::exchange::CoreExchange;
use super::inbox::RequestBatch;
use crate::budget::Bounds;
use crate::replica::Replica;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::GroupCommit;
use corral_proto::TxnHeader;

/// The writes of this member's clients that wait on `core-0`.
pub(in crate::event_loop) struct Admission {
    /// The bounds in force, which follow the memory limit.
    pub(in crate::event_loop) bounds: Bounds,
    /// The write window, which is less than [`Bounds::window`] while disk space is short.
    pub(in crate::event_loop) window: usize,
    /// The bytes that the links can take in this turn ([`crate::event_loop::peers::flow`]).
    pub(in crate::event_loop) headroom: u64,
    /// Writes of the clients of `core-0` that could not be admitted at once.
    pub(super) local_writes: RequestBatch,
    /// The batch that is being admitted, from any core.
    pub(super) current: RequestBatch,
    /// Forwarded requests wait on a link, or did so when the links were last polled.
    pub(in crate::event_loop) has_deferred: bool,
    /// By how many bytes the cores are ahead of the learners, while writes of both wait.
    cores_lead: isize,
    /// The number of cores beside `core-0`.
    other_cores: usize,
    /// How many more of their batches go before the next one of `core-0`.
    until_own_turn: usize,
}

impl Admission {
    pub(in crate::event_loop) fn new(bounds: Bounds, cores: usize) -> Admission {
        let batch = || RequestBatch::new(bounds.request_batch);
        Admission {
            bounds,
            window: bounds.window(),
            headroom: u64::MAX,
            local_writes: batch(),
            current: batch(),
            has_deferred: false,
            cores_lead: 0,
            other_cores: cores - 1,
            until_own_turn: cores - 1,
        }
    }

    /// Returns true if the replica may take another write. One that neither serves nor holds its clients refuses
    /// writes, which takes no memory.
    fn is_open(&self, replica: &Replica, log: &GroupCommit) -> bool {
        if replica.defers_writes() {
            return false;
        }

        let has_capacity =
            replica.in_flight_bytes() < self.window && log.bytes() < self.bounds.backlog && self.headroom > 0;
        has_capacity
            || !replica.is_serving()
            || mutation::is_on(Mutation::WritesPileUpOnAFullDisk)
            || mutation::is_on(Mutation::BurstsCloseLinks)
    }

    /// Returns true if a write that has just arrived may be admitted without waiting for its turn.
    pub(in crate::event_loop) fn is_clear(&self, replica: &Replica, log: &GroupCommit) -> bool {
        self.local_writes.is_empty() && self.current.is_empty() && !self.has_deferred && self.is_open(replica, log)
    }

    /// Returns true if writes wait, and the next one may be admitted.
    pub(super) fn has_admissible_writes(&self, replica: &Replica, log: &GroupCommit) -> bool {
        (!self.current.is_empty() || self.has_deferred) && self.is_open(replica, log)
    }

    /// Returns true if the replica can take a request now.
    pub(in crate::event_loop) fn has_work(
        &self,
        exchange: &CoreExchange,
        replica: &Replica,
        log: &GroupCommit,
    ) -> bool {
        let can_refill = || self.current.is_empty() && !(self.local_writes.is_empty() && exchange.inbox.is_empty());
        !exchange.session_inbox.is_empty() || can_refill() || self.has_admissible_writes(replica, log)
    }

    pub(in crate::event_loop) fn waiting_bytes(&self) -> usize {
        self.local_writes.bytes.len() + self.current.bytes.len().saturating_sub(self.current.taken)
    }

    /// Records that a write with this many bytes of data is going to the links.
    pub(super) fn use_headroom(&mut self, bytes: usize) {
        self.headroom = self.headroom.saturating_sub((size_of::<TxnHeader>() + bytes) as u64);
    }

    pub(super) fn is_learners_turn(&self) -> bool {
        self.has_deferred && (self.cores_lead >= 0 || self.current.is_empty())
    }

    /// Records that a write of this size was admitted, from a learner or from a core.
    pub(super) fn admitted(&mut self, bytes: usize, is_forwarded: bool) {
        let lead = self.cores_lead + if is_forwarded { -(bytes as isize) } else { bytes as isize };
        let is_contended = self.has_deferred && !(is_forwarded && self.current.is_empty());
        self.cores_lead = if is_contended { lead } else { 0 };
    }

    /// Makes the next waiting batch the current one, if that is used up. `other` takes the next batch of another core.
    pub(super) fn refill(&mut self, other: impl FnOnce() -> Option<RequestBatch>) {
        if !self.current.is_empty() {
            return;
        }

        let is_own_turn = self.until_own_turn == 0 && !self.local_writes.is_empty();
        if !is_own_turn && let Some(batch) = other() {
            self.until_own_turn = self.until_own_turn.saturating_sub(1);
            self.current = batch;
            return;
        }

        self.until_own_turn = self.other_cores;
        if !self.local_writes.is_empty() {
            self.current = std::mem::replace(&mut self.local_writes, RequestBatch::new(self.bounds.request_batch));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::inbox::ReplicaRequest;
    use super::*;

    /// Regression: each small write of a learner waited for one large write of the leader's own clients.
    #[test]
    fn learners_and_cores_get_equal_shares_of_the_bytes() {
        let mut admission = Admission::new(Bounds::PRODUCTION, 1);
        admission.current.put(ReplicaRequest::ActiveSessions(Default::default()));
        admission.has_deferred = true;
        let mut large = 0;
        let mut small = 0;
        while large < 4 {
            let is_forwarded = admission.is_learners_turn();
            *(if is_forwarded { &mut small } else { &mut large }) += 1;
            admission.admitted(if is_forwarded { 100 } else { 1_000_000 }, is_forwarded);
        }
        assert_eq!(small, 30_001);
    }

    /// Regression: `core-0` had every second turn, however many cores there were.
    #[test]
    fn each_of_many_cores_gets_one_turn_in_a_round() {
        let mut admission = Admission::new(Bounds::PRODUCTION, 64);
        let batch = || {
            let mut batch = RequestBatch::new(1);
            batch.put(ReplicaRequest::ActiveSessions(Default::default()));
            batch
        };
        let is_own_turn = |_: &u32| {
            (admission.local_writes, admission.current) = (batch(), RequestBatch::new(1));
            admission.refill(|| Some(batch()));
            admission.local_writes.is_empty()
        };
        assert_eq!((1..=200).filter(is_own_turn).collect::<Vec<_>>(), [64, 128, 192]);
    }
}
