//! Decides when a connection times out.
//!
//! **Invariants**: no timeout runs against a client that waits for the server; a connection whose client has closed its
//! side times out even if its requests never complete.
//!
//! **Not here**: closing sockets (`corral_server::process`), and which sessions are active ([`super::activity`]).

use super::Worker;
use std::time::Duration;

impl Worker {
    /// When a connection times out unless it makes progress. `None` while its client waits for the server.
    ///
    /// A client that has closed its sending side (`is_half_closed`) may be gone or may still read. It gets its replies
    /// if each one comes within the session timeout, and the reply to its handshake within `handshake_timeout`.
    pub fn timeout_at(
        &self,
        slot: u32,
        connected_at: Duration,
        is_half_closed: bool,
        handshake_timeout: Duration,
    ) -> Option<Duration> {
        let conn = &self.conns[slot];
        let Some((_, timeout_ms)) = conn.session else {
            return (is_half_closed || !self.has_session(slot)).then_some(connected_at + handshake_timeout);
        };

        // Replies count as progress, because the connection may not have been read while they were outstanding.
        let progress_at = connected_at.max(conn.counters.active_at).max(conn.counters.last_at);
        let session_ends_at = progress_at + Duration::from_millis(timeout_ms.max(0) as u64);
        if self.owes_replies(slot) {
            return is_half_closed.then_some(session_ends_at);
        }

        // The session may have moved to another member. The client would have noticed a broken connection by then.
        Some(session_ends_at + handshake_timeout)
    }
}
