//! Closes connections, and removes those that are gone.
//!
//! If a connection has very many watches, these are removed in steps, one in each turn of the core. During a graceful
//! shutdown no connection is read, and each is closed as soon as it is owed nothing.
//!
//! **Invariants**: a slot is not given to a new connection while it has watches; during a shutdown, a request that the
//! worker has accepted for a session gets its reply before the connection is closed.
//!
//! **Not here**: when a socket is closed ([`crate::process`]), the end of its session ([`crate::replica`]), the timeout
//! of a shutdown and what the member waits for ([`crate::machine`]).

use super::Worker;
use super::conn::{Conn, Phase};
use crate::requests::identity::Identities;

/// The watches that are removed in one step. That takes about 0.1 ms.
pub(super) const STEP: usize = 1024;

impl Worker {
    /// Sends no more on this connection and closes it when all output is sent.
    pub fn hang_up(&mut self, slot: u32) {
        self.conns[slot as usize].phase = Phase::Closing;
        self.dirty.push(slot);
    }

    /// Closes all connections that have or request a session.
    pub fn hang_up_all(&mut self) {
        for (slot, conn) in &mut self.conns {
            if matches!(conn.phase, Phase::Open(_) | Phase::Opening { .. }) {
                conn.phase = Phase::Closing;
                self.dirty.push(slot as u32);
            }
        }
    }

    /// Stops reading from all connections, including future ones.
    pub fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
    }

    /// Closes the connections that await no replies, each after its output is sent.
    pub fn hang_up_answered(&mut self) {
        for (slot, conn) in &mut self.conns {
            if !awaits_replies(conn) && !matches!(conn.phase, Phase::Closing) {
                conn.phase = Phase::Closing;
                self.dirty.push(slot as u32);
            }
        }
    }

    /// Returns true if no connection awaits a reply or has unsent output.
    pub fn is_drained(&self) -> bool {
        self.conns.iter().all(|(_, conn)| !awaits_replies(conn) && conn.out.rest().is_empty())
    }

    /// Removes a connection that is gone.
    pub fn close(&mut self, slot: u32) {
        let are_watches_removed = self.watches.close(slot, STEP);
        let mut conn = if are_watches_removed {
            self.conns.remove(slot as usize)
        } else {
            self.closed_with_watches.push(slot);
            // No reply that is under way belongs to this generation.
            let mut tombstone = Conn::new(self.next_generation(), Identities::NOBODY, &self.options.bounds);
            tombstone.phase = Phase::Closing;
            std::mem::replace(&mut self.conns[slot as usize], tombstone)
        };

        self.unanswered.remove_all(&conn);
        self.stats.close(&conn);
        self.in_flight.on_close(&conn);
        self.activity.on_close(&conn);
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

/// Returns true if the connection has requests that will still be answered. A handshake does not count: its client has
/// to connect to another server anyway.
fn awaits_replies(conn: &Conn) -> bool {
    matches!(conn.phase, Phase::Open(_)) && !conn.waiting.is_empty()
}
