//! Recognizes a client that has seen a write which the ensemble has lost, such as the creation of its lock.
//!
//! A handshake names the last zxid that its client has seen. The leader judges it, because a learner may not know yet
//! where the last epoch has ended. The lineage tells which zxids the history has left out ([`ZabPeer::has_lost`]).
//!
//! A restored server may use the lost zxids again, so the lineage is not enough. But until a client has resumed its
//! session there, it cannot have seen anything of the new history. Only the first leader after the restore knows which
//! sessions those are. Those that are never resumed expire within their timeout.
//!
//! **Not here**: ending its session at once ([`super::resumption`]).

use corral_engine::Tree;
use corral_proto::{SessionId, Zxid};
use corral_zab::ZabPeer;
use std::collections::BTreeSet;

/// What a leader knows of lost writes, besides its lineage.
#[derive(Default)]
pub(super) struct LostWrites {
    /// The end of the history, if that was restored from a backup.
    restored_upto: Zxid,
    /// The sessions in that backup whose clients have not come back yet.
    absent: BTreeSet<SessionId>,
}

impl LostWrites {
    /// For the first leader of a `tree` that was restored up to this transaction.
    pub(super) fn after_restore(tree: &Tree, restored_upto: Zxid) -> LostWrites {
        LostWrites { restored_upto, absent: tree.sessions().keys().copied().collect() }
    }

    /// The session has ended, or its client is connected and may see new transactions.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.absent.remove(&session);
    }

    /// Judges a client that wants to resume its session. Returns true if the state that it has `seen` is lost.
    pub(super) fn is_affected(&mut self, zab: &ZabPeer, id: SessionId, seen: Zxid) -> bool {
        let is_after_backup = seen > self.restored_upto && self.absent.contains(&id);
        let is_affected = is_after_backup || zab.has_lost(seen);
        if !is_affected {
            self.forget(id);
        }
        is_affected
    }
}
