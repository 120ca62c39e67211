//! The global sessions whose clients have connected to this member. The table outlasts a change of leader.
//!
//! A member is not told when a client leaves, so an entry may name a connection that is closed, or that its client has
//! given up. What the member can see is a transaction of the session that it has not requested.
//!
//! **Invariant**: a session is attached to at most one connection, which is the one that has last opened or resumed it
//! here.
//!
//! **Not here**: the ownership in the whole ensemble, which the leader decides ([`crate::requests::session`]).

use crate::requests::session::ConnId;
use crate::requests::session_mark::with_mark;
use corral_proto::{ErrorCode, SessionId, Txn, TxnEntry, Zxid};
use std::collections::BTreeMap;

/// The connection of a session's client, and the timeout that it has negotiated.
#[derive(Clone, Copy)]
pub(in crate::replica) struct SessionClient {
    pub(in crate::replica) conn: ConnId,
    pub(in crate::replica) timeout_ms: i32,
}

pub(in crate::replica) struct Attachment {
    pub(in crate::replica) client: SessionClient,
    /// Transactions up to here may be from the client's earlier connections.
    since: Zxid,
    /// The session has been used elsewhere since.
    pub(in crate::replica) has_moved: bool,
    /// It was resumed here under a ZooKeeper leader, and the history may not show that yet.
    is_move_unlogged: bool,
}

#[derive(Default)]
pub(in crate::replica) struct Attachments(BTreeMap<SessionId, Attachment>);

impl Attachments {
    /// Attaches a session that is created here, unless it was resumed before its transaction was applied.
    pub(in crate::replica) fn open(&mut self, session: SessionId, client: SessionClient) {
        let attachment = Attachment { client, since: Zxid::ZERO, has_moved: false, is_move_unlogged: false };
        self.0.entry(session).or_insert(attachment);
    }

    /// Attaches a session that was resumed when the log ended with `since`. Returns its former connection.
    pub(in crate::replica) fn resume(
        &mut self,
        session: SessionId,
        client: SessionClient,
        since: Zxid,
        is_logged: bool,
    ) -> Option<ConnId> {
        let attachment = Attachment { client, since, has_moved: false, is_move_unlogged: !is_logged };
        self.0.insert(session, attachment).map(|former| former.client.conn).filter(|former| *former != client.conn)
    }

    /// Marks the timeout with which a session is reported to the leader.
    pub(in crate::replica) fn mark(&mut self, session: SessionId) {
        if let Some(Attachment { client, .. }) = self.0.get_mut(&session) {
            client.timeout_ms = with_mark(client.timeout_ms, true);
        }
    }

    /// Takes a session from its connection, and returns that.
    pub(in crate::replica) fn detach(&mut self, session: SessionId) -> Option<ConnId> {
        self.0.remove(&session).map(|former| former.client.conn)
    }

    pub(in crate::replica) fn client(&self, session: SessionId) -> Option<SessionClient> {
        self.0.get(&session).map(|attachment| attachment.client)
    }

    pub(in crate::replica) fn connection(&self, session: SessionId) -> Option<ConnId> {
        self.client(session).map(|client| client.conn)
    }

    pub(in crate::replica) fn len(&self) -> usize {
        self.0.len()
    }

    pub(in crate::replica) fn iter_mut(&mut self) -> impl Iterator<Item = (SessionId, &mut Attachment)> {
        self.0.iter_mut().map(|(session, attachment)| (*session, attachment))
    }

    /// Returns true once for each such resumption. The caller then puts the move into the history.
    pub(in crate::replica) fn take_unlogged_move(&mut self, session: SessionId) -> bool {
        self.0.get_mut(&session).is_some_and(|attachment| std::mem::take(&mut attachment.is_move_unlogged))
    }

    /// Looks at an applied transaction that no client of this member has requested.
    pub(in crate::replica) fn on_remote_txn(&mut self, entry: &TxnEntry<'_>) {
        let Some(attachment) = self.0.get_mut(&entry.header.session) else { return };
        let is_from_owner = match entry.txn {
            // The upgrade of a local session has no reply, and a new timeout is followed by its move.
            Txn::CreateSession { .. } => false,
            Txn::Error(code) => !ends_connection(code),
            _ => true,
        };
        attachment.has_moved |= is_from_owner && entry.header.zxid > attachment.since;
    }
}

/// Returns true for errors after which the connection is closed without a reply: its session has moved to
/// another connection or is gone.
pub(in crate::replica) fn ends_connection(code: i32) -> bool {
    matches!(ErrorCode::from_code(code), Some(ErrorCode::SessionMoved | ErrorCode::SessionExpired))
}
