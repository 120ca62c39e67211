//! The connections of one core during a graceful shutdown: none is read, and each is closed as soon as it is owed nothing.
//!
//! **Invariant**: a request that the worker has accepted for a session gets its reply before the connection is closed.
//!
//! **Not here**: the timeout of a shutdown, and what the member waits for ([`crate::machine`]).

use super::Worker;
use super::conn::{Conn, Phase};

/// Returns true if the connection has requests that will still be answered. A handshake does not count: its client has to
/// connect to another server anyway.
fn awaits_replies(conn: &Conn) -> bool {
    matches!(conn.phase, Phase::Open(_)) && !conn.waiting.is_empty()
}

impl Worker {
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
}
