//! Local sessions (`localSessionsEnabled`): sessions that only this member knows, and that cost no transaction.
//!
//! A local session reads, watches and writes like any other. It cannot move to another member, and it ends when this
//! member changes its role. Its first ephemeral node makes it global (`localSessionsUpgradingEnabled`), or is refused.
//! The sessions of read-only clients are local, too ([`super::read_only`]).
//!
//! **Invariants**: a local session owns no node. The leader takes a session that it does not know for a learner's local
//! one, but never one that it has closed, so an expired global session cannot write. (Apache's leaders let it.)
//!
//! **Not here**: what happens to a request afterwards ([`super::clients`]).

use super::following::SessionClient;
use super::{Now, PendingClient, Replica, Role, TxnOrigin, TxnSource, millis};
use crate::options::LocalSessions;
use crate::requests::session::{ConnId, Owner};
use crate::requests::{ReadsWithWrite, WriteRequest};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::keeper::{Batch, Write};
use corral_proto::request::{CreateRequest, Lifetime};
use corral_proto::response::Response;
use corral_proto::{CreateMode, MultiOp, OpCode, Request, SessionId};
use corral_zab::PeerOptions;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// How a request goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Its session must be global, and owned by its connection.
    Global,
    /// Its session is local.
    Local,
    /// It would give a local session an ephemeral node, and fails in its place among the session's requests.
    Refused,
}

/// The global sessions that a leader has closed, for as long as a learner may serve without knowing that.
pub(super) struct ClosedSessions {
    keep: Duration,
    ids: BTreeSet<SessionId>,
    by_time: VecDeque<(Duration, SessionId)>,
}

impl ClosedSessions {
    pub(super) fn new(options: &PeerOptions) -> ClosedSessions {
        // Twice a lease, because an observer master stands between some learners and the leader.
        ClosedSessions {
            keep: 2 * options.tick * (options.sync_limit + 1),
            ids: BTreeSet::new(),
            by_time: VecDeque::new(),
        }
    }

    pub(super) fn insert(&mut self, id: SessionId, now: Duration) {
        while let Some((_, old)) = self.by_time.pop_front_if(|(closed, _)| *closed + self.keep < now) {
            self.ids.remove(&old);
        }
        self.ids.insert(id);
        self.by_time.push_back((now, id));
    }
}

/// Returns true if a request creates an ephemeral node.
fn creates_ephemeral(op: OpCode, body: &[u8]) -> bool {
    let is_ephemeral = |create: CreateRequest<'_>| {
        CreateMode::from_flags(create.flags).is_some_and(|mode| mode.lifetime == Lifetime::Ephemeral)
    };
    let is_ephemeral_write = |write: Write<'_>| match write {
        Write::Standard(MultiOp::Create(create) | MultiOp::Create2(create)) | Write::CreateIfNotExists(create) => {
            is_ephemeral(create)
        }
        _ => false,
    };

    if op == OpCode::Multi {
        return Batch::decode(body).is_ok_and(|writes| writes.iter().any(is_ephemeral_write));
    }
    match Request::decode(op, body) {
        Ok(Request::Create(create) | Request::Create2(create)) => is_ephemeral(create),
        _ => false,
    }
}

impl Replica {
    /// Opens a local session.
    pub(super) fn open_local(&mut self, now: Duration, conn: ConnId, session: SessionId, timeout_ms: i32) {
        self.local_sessions.open(session, millis(timeout_ms), Some(Owner::Client(conn)), now);
        self.outbox.accept_session(conn, session, timeout_ms);
    }

    /// Does what a request needs if its session is local. Returns `None` if nothing is left to do.
    pub(super) fn scope_of(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        request: &WriteRequest<'_>,
    ) -> Option<Scope> {
        let WriteRequest { conn, session, op, body, .. } = *request;
        let Some(timeout) = self.local_sessions.timeout(session) else { return Some(Scope::Global) };
        if !self.local_sessions.is_owned_by(conn, session) {
            return None;
        }
        self.local_sessions.touch(session, now.uptime);

        if op == OpCode::CloseSession {
            // The reply must not overtake those to earlier requests. Then it takes their way.
            if self.has_unanswered(conn, session) {
                self.local_sessions.start_closing(session);
                return Some(Scope::Local);
            }
            self.answer_locally(tree, request, 0);
            return None;
        }

        if !creates_ephemeral(op, body) {
            return Some(Scope::Local);
        }
        if self.options.local_sessions != LocalSessions::WithUpgrade {
            return Some(Scope::Refused);
        }

        self.upgrade(tree, log, now, conn, session, timeout.as_millis() as i32);
        Some(Scope::Global)
    }

    fn has_unanswered(&self, conn: ConnId, session: SessionId) -> bool {
        if self.proposals.has_request_of(conn) {
            return true;
        }

        match &self.role {
            Role::Leading(leading) => leading.syncs.iter().any(|sync| sync.client.conn == conn),
            Role::Following(following) => following.has_unanswered(conn, session),
            Role::Idle => false,
        }
    }

    /// Replies to a request without a transaction. A `closeSession` ends the session.
    pub(super) fn answer_locally(&mut self, tree: &Tree, request: &WriteRequest<'_>, error: i32) {
        let closes_session = request.op == OpCode::CloseSession;
        if closes_session {
            self.local_sessions.close(request.session);
        }

        if let Some(reads) = ReadsWithWrite::of(request, &mut self.reads_buffer) {
            self.outbox.answer_reads(tree, &self.options.access, reads);
        }
        self.outbox.reply(PendingClient::of(request), tree.last_applied(), error, &Response::Empty, closes_session);
    }

    /// Makes a local session global. The transaction is ordered right before the client's request, and has no reply.
    fn upgrade(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        conn: ConnId,
        session: SessionId,
        timeout_ms: i32,
    ) {
        self.local_sessions.close(session);

        if let Role::Following(following) = &mut self.role {
            following.clients.insert(session, SessionClient { conn, timeout_ms });
            self.forward_create_session(session, timeout_ms);
        } else {
            let source = TxnSource::of_session(session, TxnOrigin::Nobody);
            self.create_session(tree, log, now, source, timeout_ms, Owner::Client(conn));
        }
    }

    /// Returns true if a leader may carry out a learner's request for a session that it does not know.
    pub(super) fn is_learners_local_request(&self, session: SessionId, op: OpCode, body: &[u8]) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        self.options.local_sessions != LocalSessions::Off
            && leading.sessions.timeout(session).is_none()
            && !leading.closed_sessions.ids.contains(&session)
            && !creates_ephemeral(op, body)
    }

    /// Ends at most `limit` local sessions whose timeout is over, and returns them.
    pub(super) fn expire_local(&mut self, now: Duration, limit: usize) -> Vec<SessionId> {
        let expired = self.local_sessions.expired(now, limit);
        for session in &expired {
            if let Some(Owner::Client(conn)) = self.local_sessions.close(*session) {
                self.outbox.close(conn);
            }
        }
        expired
    }
}
