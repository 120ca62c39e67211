//! Handshakes of clients that are ahead of their leader. A follower can commit a write first (early commit), so a client that then moves
//! to the leader has seen a transaction that is only logged here. It waits for the follower's `ACK` instead of being refused.
//!
//! **Invariant** (R2): the worker checks the handshake again, so no client is served an older state than it has seen.
//!
//! **Not here**: the handshake itself ([`crate::clients::worker`]).

use super::{Replica, Role};
use crate::clients::delivery::Item;
use crate::requests::session::ConnId;
use corral_engine::Tree;
use corral_proto::Zxid;

/// Further clients are refused, and try another server. Each waiting one takes 24 bytes.
const WAITING_MAX: usize = 4096;

impl Replica {
    /// Resumes the handshake of a connection when the logged transaction `seen` is applied. A learner that lacks it closes the
    /// connection instead, because another member has it.
    pub fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) {
        let may_wait = self.serving && self.takes_clients() && seen <= self.durable_upto();
        match &mut self.role {
            _ if seen <= tree.last_applied() => self.enqueue(conn, Item::CaughtUp { conn }),
            Role::Leading(leading) if may_wait && leading.handshakes.len() < WAITING_MAX => {
                leading.handshakes.push((seen, conn))
            }
            _ => self.enqueue(conn, Item::Close { conn }),
        }
    }

    /// The number of handshakes that wait.
    pub fn handshakes_awaiting_commit(&self) -> usize {
        match &self.role {
            Role::Leading(leading) => leading.handshakes.len(),
            _ => 0,
        }
    }

    /// Resumes the handshakes whose transaction is in the tree now.
    pub(super) fn resume_handshakes(&mut self, tree: &Tree) {
        let Role::Leading(leading) = &mut self.role else { return };
        for (_, conn) in leading.handshakes.extract_if(.., |(seen, _)| *seen <= tree.last_applied()) {
            self.outbox[usize::from(conn.core)].items.push(Item::CaughtUp { conn });
        }
    }
}
