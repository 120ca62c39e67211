//! Collects the sessions that were active, until the worker reports them to the replica.
//!
//! **Invariant**: the activity of a session is in the next report, even if its connection is closed before then.
//!
//! **Not here**: what counts as activity ([`super::timeouts`]), the expiry of sessions ([`crate::replica`]).

use super::conn::Conn;
use corral_proto::SessionId;
use slab::Slab;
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
    pub(super) fn take_active(&mut self, conns: &mut Slab<Conn>) -> Vec<SessionId> {
        self.returned.clear();

        let mut sessions = std::mem::take(&mut self.disconnected);
        for (_, conn) in conns {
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
    pub(super) fn take_returned(&mut self) -> Vec<SessionId> {
        std::mem::take(&mut self.returned)
    }
}
