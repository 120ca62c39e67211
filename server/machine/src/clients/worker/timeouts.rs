//! Decides whose silence counts: when a connection times out, and which sessions stay alive without a request.
//!
//! **Invariants**: no timeout runs against a client while the server does not read its connection for reasons of its
//! own, or while the client makes progress with a long reply; a connection whose client has closed its side times out
//! even if its requests never complete; the activity of a session is in the next report to the replica, even if its
//! connection is closed before then.
//!
//! **Not here**: closing sockets (`corral_server::process`), the expiry of sessions ([`crate::replica`]).

use super::Worker;
use super::conn::{Conn, Phase};
use super::connections::Connections;
use corral_proto::SessionId;
use std::time::Duration;

/// The unreported activity, in addition to that which each open connection records itself.
#[derive(Default)]
pub(super) struct SessionActivity {
    /// Active sessions whose connection closed before they were reported.
    disconnected: Vec<SessionId>,
    /// Sessions that became active again after a long silence.
    returned: Vec<SessionId>,
}

impl SessionActivity {
    /// Records that the client of a connection is alive.
    #[inline]
    pub(super) fn record(&mut self, conn: &mut Conn, now: Duration) {
        let has_returned = conn.record_activity(now);
        if has_returned && let Some((session, _)) = conn.session {
            self.returned.push(session);
        }
    }

    /// Keeps the unreported activity of a connection that is gone.
    pub(super) fn on_close(&mut self, conn: &Conn) {
        if conn.is_active
            && let Some((session, _)) = conn.session
        {
            self.disconnected.push(session);
        }
    }

    /// Takes all sessions that were active since the last call.
    fn take_active(&mut self, conns: &mut Connections) -> Vec<SessionId> {
        self.returned.clear();

        let mut sessions = std::mem::take(&mut self.disconnected);
        for (_, conn) in conns.iter_mut() {
            if conn.is_active
                && let Some((session, _)) = conn.session
            {
                conn.is_active = false;
                sessions.push(session);
            }
        }
        sessions
    }

    /// Takes the sessions that became active again after a long silence.
    fn take_returned(&mut self) -> Vec<SessionId> {
        std::mem::take(&mut self.returned)
    }
}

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
    fn paused_slots(&self) -> Vec<u32> {
        let open = self.conns.iter().filter(|(_, conn)| matches!(conn.phase, Phase::Open(_)));
        let paused = open.filter(|(slot, conn)| !self.wants_more(*slot) && !conn.has_unread_replies());
        paused.map(|(slot, _)| slot).collect()
    }

    /// The socket has taken output. If so much remains that the connection is not read, this stands for the client's
    /// pings.
    pub fn client_reads(&mut self, slot: u32, now: Duration) {
        let conn = &mut self.conns[slot];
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
