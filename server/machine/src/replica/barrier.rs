//! Confirms a commit point with the ensemble, for a backup.
//!
//! A `sync` would not do, because a leader answers it without asking a quorum, and may have been deposed. Instead the
//! member sends a *barrier*: a write that fails, and so changes nothing. It commits only in a history that has
//! everything that was committed before it was sent. This works under a leader of any release, and under ZooKeeper.
//!
//! **Invariants**: a confirmed commit point is committed, durable here, and later than all transactions that any member
//! had committed when the confirmation was first requested. A barrier does not outlast this member's role.

use super::following::failing_substitute;
use super::{Now, Replica, Role, TxnOrigin, TxnSource};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::{ErrorCode, OpCode, SessionId, TxnHeader, Xid, Zxid};
use corral_zab::message::Message;

/// How far the confirmation of a commit point has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The member has no leader, or may not serve its clients.
    NotServing,
    /// The barrier is not committed yet, or not durable here.
    Pending,
    /// This is the commit point.
    Confirmed(Zxid),
}

/// A barrier that was sent in the current role.
pub(super) struct Barrier {
    request: u64,
    /// No session is ever opened with this id.
    session: SessionId,
    cxid: Xid,
    applied_as: Option<Zxid>,
}

impl Barrier {
    /// Recognizes its own transaction among those that are applied.
    pub(super) fn on_applied(&mut self, header: &TxnHeader) {
        if header.session == self.session && header.cxid == self.cxid {
            self.applied_as = Some(header.zxid);
        }
    }
}

impl Replica {
    /// Advances the confirmation with the number `request`, which replaces any other. The caller repeats the call until
    /// it is confirmed, and a barrier that was lost with a leader is then sent again.
    pub fn confirm_commit_point(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: u64) -> Confirmation {
        let can_send = if self.follows() { self.is_serving() && !self.zab.is_stale() } else { self.can_propose() };
        if !can_send {
            return Confirmation::NotServing;
        }

        let Some(barrier) = self.barrier.as_ref().filter(|barrier| barrier.request == request) else {
            self.send_barrier(tree, log, now, request);
            return Confirmation::Pending;
        };

        // A leader applies what its followers have committed, even if its own disk is slower.
        match barrier.applied_as {
            Some(zxid) if zxid <= self.durable_upto() => Confirmation::Confirmed(zxid),
            _ => Confirmation::Pending,
        }
    }

    fn send_barrier(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: u64) {
        let session = self.session_gate.next_id(tree);
        let cxid = self.request_numbers.next();
        self.barrier = Some(Barrier { request, session, cxid, applied_as: None });

        if let Role::Following(following) = &self.role {
            let write = ForwardedRequest { session, xid: cxid, op: OpCode::Delete.code(), body: &[] };
            let message = Message::with(PacketKind::Request, Zxid(-1), failing_substitute(write));
            self.actions.send(following.link(), message);
        } else {
            let source = TxnSource { session, cxid, from: TxnOrigin::Nobody, reads: None };
            self.append_error(log, now, source, ErrorCode::SessionExpired);
        }
    }
}
