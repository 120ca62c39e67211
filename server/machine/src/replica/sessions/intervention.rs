//! What an operator can do to one session, and to the leadership.
//!
//! **Invariant**: a global session ends with the same transaction as one that expires.
//!
//! **Not here**: how the order reaches the member that can carry it out ([`crate::event_loop`]).

use crate::replica::following::request_packet;
use crate::replica::{LeaderState, NO_REQUEST, Now, Replica, Role};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::{Jute, OpCode, ServerId, SessionId};
use corral_zab::TransferError;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An operator's order about a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intervention {
    /// It ends as if it had expired.
    EndSession,
    /// It lives on, and its client reconnects.
    CloseConnection,
}

impl Replica {
    /// Ends a session if this member can. Returns true if it was a local one. The end of a global session shows in the
    /// tree instead.
    pub fn end_session(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, session: SessionId) -> bool {
        if self.clients.end_local(session) {
            return true;
        }

        let is_open =
            |leading: &LeaderState| leading.sessions.timeout(session).is_some() && !leading.is_closing(session);
        if self.leading().is_some_and(is_open) && self.can_propose() {
            self.order_expiry(tree, log, now, session);
        }
        false
    }

    /// Watches for the transaction that closes `session`. Polling the tree would not do: a member that lags can apply
    /// the beginning and the end of a session together.
    pub fn await_end(&mut self, session: SessionId) {
        self.awaited_end = Some(session);
    }

    /// Returns true until that transaction is applied.
    pub fn awaits_end(&self) -> bool {
        self.awaited_end.is_some()
    }

    pub fn transfer_leadership(&mut self, now: Duration, target: Option<ServerId>) -> Result<ServerId, TransferError> {
        self.step(now, |zab, out| zab.transfer_leadership(now, target, out))
    }

    /// Asks the leader to transfer its leadership to this member. Returns false unless this is a follower that serves
    /// under a Corral leader.
    pub fn request_leadership(&mut self, now: Duration) -> bool {
        self.step(now, |zab, out| zab.request_leadership(out))
    }

    /// Asks a ZooKeeper leader to end a global session, which it does for any learner.
    pub fn forward_end_of_session(&mut self, session: SessionId) {
        if let Role::Following(following) = &self.role
            && self.is_serving()
        {
            let request = ForwardedRequest { session, xid: NO_REQUEST, op: OpCode::CloseSession.code(), body: &[] };
            self.actions.send(following.link(), request_packet(request.to_vec().into(), None));
        }
    }
}
