//! Decides whose silence counts: when a connection times out, and which sessions stay alive without a request.
//!
//! **Invariants**: no timeout runs against a client while the server does not read its connection for reasons of its
//! own, or while the client makes progress with a long reply; a connection whose client has closed its side times out
//! even if its requests never complete.
//!
//! **Not here**: closing sockets ([`crate::process`]), the expiry of sessions ([`crate::replica`]).

use super::Worker;
use super::conn::Phase;
use corral_proto::SessionId;
use std::time::Duration;

impl Worker {
    /// The sessions with requests since the last call, also if their connections are closing or closed by now, and
    /// those whose pings the server does not read because of its own backpressure.
    pub fn take_active_sessions(&mut self) -> Vec<SessionId> {
        for slot in self.paused_slots() {
            self.conns[slot].is_active = true;
        }
        self.activity.take_active(&mut self.conns)
    }

    /// Those of the [active sessions](Worker::take_active_sessions) that may have expired before the replica hears of
    /// them with the others, because their clients were silent for more than half of their timeout. Clients without
    /// requests ping after a third of it.
    pub fn take_returned_sessions(&mut self) -> Vec<SessionId> {
        self.activity.take_returned()
    }

    /// The connections with a session that are not read although their clients read their replies.
    fn paused_slots(&self) -> Vec<usize> {
        let open = self.conns.iter().filter(|(_, conn)| matches!(conn.phase, Phase::Open(_)));
        let paused = open.filter(|(slot, conn)| !self.wants_more(*slot as u32) && !conn.has_unread_replies());
        paused.map(|(slot, _)| slot).collect()
    }

    /// The socket has taken output. If so much remains that the connection is not read, this stands for the client's
    /// pings.
    pub fn client_reads(&mut self, slot: u32, now: Duration) {
        let conn = &mut self.conns[slot as usize];
        if conn.has_unread_replies() {
            self.activity.record(conn, now);
        }
    }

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
        let conn = &self.conns[slot as usize];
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
