//! Removes a connection that is gone. If it has very many watches, these go in steps, one in each turn of the core.
//!
//! **Invariant**: a slot is not given to a new connection while it has watches.
//!
//! **Not here**: when a connection is closed ([`crate::process`]), the end of its session ([`crate::replica`]).

use super::Worker;
use super::conn::{Conn, Phase};
use crate::requests::identity::Identities;

/// The watches that are removed in one step. That takes about 0.1 ms.
pub(super) const STEP: usize = 1024;

impl Worker {
    /// Removes a connection that is gone.
    pub fn close(&mut self, slot: u32) {
        let mut conn = match self.watches.close(slot, STEP) {
            true => self.conns.remove(slot as usize),
            false => {
                self.closed_with_watches.push(slot);
                // No reply that is under way belongs to this generation.
                let mut nobody = Conn::new(self.next_generation(), Identities::NOBODY, &self.options.bounds);
                nobody.phase = Phase::Closing;
                std::mem::replace(&mut self.conns[slot as usize], nobody)
            }
        };
        self.unanswered.remove_all(&conn);
        self.stats.close(&conn);
        self.sent -= conn.sent;
        self.watching_reads -= conn.watching_reads(0..conn.sent);
        self.sent_bytes.release(conn.sent_bytes());
        if let Some((session, _)) = conn.session.filter(|_| conn.is_active) {
            self.left.push(session);
        }
        self.long_lists.close(slot);
        self.long_reads.close(slot);
        self.large_reads.close(slot);
        self.spare_buffers.may_keep(&mut conn.kept, 0);
    }

    /// Removes some watches of closed connections: a step for each connection.
    pub(super) fn continue_closing(&mut self) {
        self.closed_with_watches.retain(|slot| {
            let is_done = self.watches.close(*slot, STEP);
            if is_done {
                self.conns.remove(*slot as usize);
            }
            !is_done
        });
    }
}
