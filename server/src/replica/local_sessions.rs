//! Local sessions (`localSessionsEnabled`): sessions that only this member knows, and that cost no transaction.
//!
//! A local session reads, watches and writes like any other. It cannot move to another member, and it ends when this member changes
//! its role. Its first ephemeral node makes it global (`localSessionsUpgradingEnabled`), or is refused. The sessions of read-only
//! clients are local, too ([`super::read_only`]).
//!
//! **Invariants**: a local session owns no node. The leader takes a session that it does not know for a learner's local one, but
//! never one that it has closed, so an expired global session cannot write. (Apache's leaders let it.)
//!
//! **Not here**: what happens to a request afterwards ([`super::clients`]).

use super::{Now, PendingClient, Replica, Role, TxnOrigin, millis};
use crate::clients::delivery::Item;
use crate::options::LocalSessions;
use crate::requests::session::{ConnId, Owner};
use crate::requests::{ReadsWithWrite, WriteRequest};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::keeper::{Batch, Write};
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::request::{CreateRequest, Lifetime};
use corral_proto::response::Response;
use corral_proto::{CreateMode, MultiOp, OpCode, Request, SessionId, Xid};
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
    match op {
        OpCode::Multi => Batch::decode(body).is_ok_and(|writes| writes.iter().any(is_ephemeral_write)),
        _ => matches!(Request::decode(op, body), Ok(Request::Create(it) | Request::Create2(it)) if is_ephemeral(it)),
    }
}

impl Replica {
    /// Opens a local session.
    pub(super) fn open_local(&mut self, now: Duration, conn: ConnId, session: SessionId, timeout_ms: i32) {
        self.local_sessions.open(session, millis(timeout_ms), Some(Owner::Client(conn)), now);
        self.enqueue(conn, Item::Session { conn, opened: Some((session, timeout_ms)) });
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
        match (creates_ephemeral(op, body), self.options.local_sessions) {
            (false, _) => Some(Scope::Local),
            (true, LocalSessions::WithUpgrade) => {
                self.upgrade(tree, log, now, (conn, session), timeout.as_millis() as i32);
                Some(Scope::Global)
            }
            (true, _) => Some(Scope::Refused),
        }
    }

    fn has_unanswered(&self, conn: ConnId, session: SessionId) -> bool {
        let is_logged = self
            .proposals
            .iter()
            .any(|proposal| matches!(proposal.from, TxnOrigin::Client(asker) if asker.conn == conn));
        is_logged
            || match &self.role {
                Role::Leading(leading) => leading.syncs.iter().any(|(_, asker, _)| asker.conn == conn),
                Role::Following(following) => following.has_unanswered(conn, session),
                Role::Idle => false,
            }
    }

    /// Replies to a request without a transaction. A `closeSession` ends the session.
    pub(super) fn answer_locally(&mut self, tree: &Tree, request: &WriteRequest<'_>, error: i32) {
        let ends = request.op == OpCode::CloseSession;
        if ends {
            self.local_sessions.close(request.session);
        }
        ReadsWithWrite::of(request, &mut self.room_for_reads)
            .into_iter()
            .for_each(|reads| self.answer_reads(tree, reads));
        self.answer(PendingClient::of(request), tree.last_applied(), error, &Response::Empty, ends);
    }

    /// Makes a local session global. The transaction is ordered right before the client's request, and has no reply.
    fn upgrade(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        (conn, session): (ConnId, SessionId),
        timeout_ms: i32,
    ) {
        self.local_sessions.close(session);
        match &mut self.role {
            Role::Following(following) => {
                following.clients.insert(session, (conn, timeout_ms));
                let (op, body) = (OpCode::CreateSession.code(), &timeout_ms.to_be_bytes());
                self.forward(ForwardedRequest { session, xid: Xid(0), op, body }, None);
            }
            _ => self.create_session(tree, log, now, (session, timeout_ms), (Owner::Client(conn), TxnOrigin::Nobody)),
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
                self.enqueue(conn, Item::Close { conn });
            }
        }
        expired
    }
}
