//! Which connection of this member has which session, global or local.
//!
//! **Invariant**: a connection that loses its session is closed.
//!
//! **Not here**: the handshakes, and the sessions of the whole ensemble ([`super::life_cycle`]).

use super::attachments::SessionClient;
use crate::clients::hold::ReleaseReason;
use crate::replica::service::LocalClients;
use crate::replica::{CLOSING_TIMEOUT_MS, millis};
use crate::requests::session::{ConnId, Owner, Renewal, Sessions};
use corral_engine::Tree;
use corral_proto::{SessionId, Zxid};
use std::time::Duration;

impl LocalClients {
    /// The connection that has last owned a session here. Only its worker knows whether it is still open.
    pub fn last_connection(&self, session: SessionId) -> Option<ConnId> {
        self.attachments.connection(session).or_else(|| self.local_sessions.connection(session))
    }

    pub fn local_sessions(&self) -> &Sessions {
        &self.local_sessions
    }

    /// Completes the handshake of a client with a global session.
    pub(in crate::replica) fn accept_global(&mut self, conn: ConnId, session: SessionId, timeout_ms: i32) {
        self.output().accept_session(conn, session, timeout_ms);
        self.require_lease(conn, None);
    }

    pub(in crate::replica) fn require_lease(&mut self, conn: ConnId, upgraded_at: Option<Duration>) {
        if let Some(slack) = self.lease_slack {
            self.output().require_lease(conn, slack, upgraded_at);
        }
    }

    /// Gives a global session to the client that has resumed it, and closes its former connection. Transactions after
    /// `since` are from this connection or a later one.
    pub(in crate::replica) fn attach_resumed(
        &mut self,
        session: SessionId,
        client: SessionClient,
        since: Zxid,
        is_logged: bool,
    ) {
        if let Some(former_conn) = self.attachments.resume(session, client, since, is_logged) {
            self.output().close(former_conn);
        }
    }

    /// Answers a handshake when `zxid` is applied, so that its client sees every write of its earlier connections.
    pub(in crate::replica) fn answer_when_applied(&mut self, zxid: Zxid, renewal: Renewal, is_valid: bool) {
        self.resuming.push_back((zxid, renewal, is_valid));
    }

    /// Answers the handshakes whose transactions are in the `tree`.
    pub(in crate::replica) fn answer_resumed(&mut self, tree: &Tree) {
        while let Some((zxid, renewal, is_valid)) = self.resuming.pop_front_if(|it| it.0 <= tree.last_applied()) {
            // The end of the session may have been applied before the leader's reply came.
            let has_ended = |id: &_| tree.sessions().get(id).is_none_or(|timeout| *timeout == CLOSING_TIMEOUT_MS);
            match renewal.session {
                // The worker lets such a client pass only so that it can learn of an expiry (R2).
                Some(session) if is_valid && renewal.seen > tree.last_applied() => self.close_attached(session),
                Some(session) if is_valid && !(zxid > Zxid::ZERO && has_ended(&session)) => {
                    self.accept_global(renewal.conn, session, renewal.timeout_ms);
                }
                Some(session) if is_valid => {
                    self.attachments.detach(session);
                    self.output().reject_session(renewal.conn);
                }
                _ => self.output().reject_session(renewal.conn),
            }
        }
    }

    /// Closes the connection that has a global session here, if there is one.
    pub(in crate::replica) fn close_attached(&mut self, session: SessionId) {
        if let Some(conn) = self.attachments.detach(session) {
            self.output().close(conn);
        }
    }

    /// Closes a connection that cannot continue after a change of leader. It loses its session, so its later requests
    /// are dropped, and a local session ends.
    pub(in crate::replica) fn release(&mut self, conn: ConnId, session: SessionId, reason: ReleaseReason) {
        if self.attachments.connection(session) == Some(conn) {
            self.attachments.detach(session);
        } else if self.local_sessions.connection(session) == Some(conn) {
            self.local_sessions.close(session);
        }
        self.output().release(conn, reason);
    }

    /// The master of this observer has refused a request, because its session has moved.
    pub(in crate::replica) fn on_session_moved(&mut self, session: SessionId) {
        // A local session cannot move, but the master refuses it, too, while its client's attempt to resume it there is
        // undecided.
        if let Some(conn) = self.last_connection(session) {
            self.attachments.detach(session);
            self.output().close(conn);
        }
    }

    pub(in crate::replica) fn open_local(&mut self, now: Duration, conn: ConnId, session: SessionId, timeout_ms: i32) {
        self.local_sessions.open(session, millis(timeout_ms), Some(Owner::Client(conn)), now);
        self.output().accept_session(conn, session, timeout_ms);
    }

    /// Moves a local session to another connection.
    pub(in crate::replica) fn resume_local(
        &mut self,
        now: Duration,
        conn: ConnId,
        session: SessionId,
        timeout_ms: i32,
    ) {
        let Some(former_owner) = self.local_sessions.move_to(session, millis(timeout_ms), Owner::Client(conn), now)
        else {
            return self.output().reject_session(conn);
        };
        if let Some(Owner::Client(former_conn)) = former_owner {
            self.output().close(former_conn);
        }
        self.output().accept_session(conn, session, timeout_ms);
    }

    pub(in crate::replica) fn end_local(&mut self, session: SessionId) -> bool {
        let Some(Owner::Client(conn)) = self.local_sessions.close(session) else { return false };
        self.output().close(conn);
        true
    }
}
