//! Which connection of this member has which session, global or local.
//!
//! **Invariant**: a connection that loses its session is closed.
//!
//! **Not here**: the handshakes, and the sessions of the whole ensemble ([`super::sessions`]).

use super::attachments::SessionClient;
use super::millis;
use super::service::LocalClients;
use crate::clients::hold::ReleaseReason;
use crate::requests::session::{ConnId, Owner, Sessions};
use corral_proto::{SessionId, Zxid};
use std::time::Duration;

impl LocalClients {
    /// The connection that has last owned a session here. Only its worker knows whether it is still open.
    pub fn last_connection(&self, session: SessionId) -> Option<ConnId> {
        self.attachments.connection(session).or_else(|| self.local_sessions.connection(session))
    }

    /// The open sessions that only this member knows.
    pub fn local_sessions(&self) -> &Sessions {
        &self.local_sessions
    }

    /// Completes the handshake of a client that has resumed its global session, when the log ended with `since`.
    pub(super) fn attach_resumed(&mut self, session: SessionId, client: SessionClient, since: Zxid) {
        if let Some(former_conn) = self.attachments.resume(session, client, since) {
            self.output().close(former_conn);
        }
        self.output().accept_session(client.conn, session, client.timeout_ms);
    }

    /// Closes the connection that has a global session here, if there is one.
    pub(super) fn close_attached(&mut self, session: SessionId) {
        if let Some(conn) = self.attachments.detach(session) {
            self.output().close(conn);
        }
    }

    /// Closes a connection that cannot continue after a change of leader. It loses its session, so its later requests
    /// are dropped, and a local session ends.
    pub(super) fn release(&mut self, conn: ConnId, session: SessionId, reason: ReleaseReason) {
        if self.attachments.connection(session) == Some(conn) {
            self.attachments.detach(session);
        } else if self.local_sessions.connection(session) == Some(conn) {
            self.local_sessions.close(session);
        }
        self.output().release(conn, reason);
    }

    /// The master of this observer has refused a request, because its session has moved.
    pub(super) fn on_session_moved(&mut self, session: SessionId) {
        // A local session cannot move, but the master refuses it, too, while its client's attempt to resume it there is
        // undecided.
        if let Some(conn) = self.last_connection(session) {
            self.attachments.detach(session);
            self.output().close(conn);
        }
    }

    /// Opens a local session.
    pub(super) fn open_local(&mut self, now: Duration, conn: ConnId, session: SessionId, timeout_ms: i32) {
        self.local_sessions.open(session, millis(timeout_ms), Some(Owner::Client(conn)), now);
        self.output().accept_session(conn, session, timeout_ms);
    }

    /// Ends a local session. Returns true if a connection had it.
    pub(super) fn end_local(&mut self, session: SessionId) -> bool {
        let Some(Owner::Client(conn)) = self.local_sessions.close(session) else { return false };
        self.output().close(conn);
        true
    }
}
