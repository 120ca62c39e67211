//! Ends the sessions of a restored backup, because their ephemeral nodes claim what may no longer be true.
//!
//! The first transaction after the backup logs the session with the lowest id again, with [`RESTORED_TIMEOUT_MS`]. The
//! leader then closes all sessions, and that one last. So after a crash, the next leader either has no transaction
//! after the backup ([`Restore::is_fresh`]), or finds that timeout in its tree, or has nothing left to do.
//!
//! **Invariant**: no session is opened or resumed before the last one of the backup is closed. New sessions wait for
//! admission like writes, so they are ordered behind that transaction.
//!
//! **Not here**: the steps of closing ([`super::closing`]), and the clients that have seen more than the backup
//! ([`crate::clients::worker`]).

use crate::replica::{Now, Replica, Role};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_zab::Restore;

/// The timeout that marks all sessions as those of a backup. No client can negotiate it.
const RESTORED_TIMEOUT_MS: i32 = -1;

impl Replica {
    /// Tells a standalone server that its history was restored. A member knows that from its lineage.
    pub fn set_restore(&mut self, restore: Restore) {
        self.standalone_restore = Some(restore);
    }

    pub fn restore(&self) -> Option<Restore> {
        self.standalone_restore.or_else(|| self.zab.restore())
    }

    /// Returns true if the sessions in the `tree` are those of a backup.
    pub(in crate::replica) fn has_restored_sessions(&self, tree: &Tree) -> bool {
        let Some((_, timeout_ms)) = tree.sessions().first_key_value() else { return false };
        let last = tree.last_applied();
        let is_untouched = |restore: Restore| restore.is_fresh && (last == restore.upto || last.counter() == 0);
        *timeout_ms == RESTORED_TIMEOUT_MS || self.restore().is_some_and(is_untouched)
    }

    /// Begins to end the sessions of a backup. A leader must call this before it orders any other transaction.
    pub fn end_restored_sessions(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        if !self.zab.accepts_proposals() || !self.has_restored_sessions(tree) {
            return;
        }
        let Role::Leading(leading) = &mut self.role else { return };

        let sessions = tree.sessions().keys().copied();
        tracing::info!("ending the {} sessions of the restored backup, with their ephemeral nodes", sessions.len());
        for session in sessions.clone() {
            leading.sessions.start_closing(session);
        }
        leading.closings.close_all(sessions.clone().rev());

        let lowest = sessions.min().expect("the backup has sessions");
        self.log_timeout(tree, log, now, lowest, RESTORED_TIMEOUT_MS);
    }
}
