//! The life cycle of sessions: the handshakes that open them, and their expiry.
//!
//! A client can be ahead of its leader. A follower can commit a write first (early commit), so a client that then moves
//! to the leader has seen a transaction that is only logged here. Its handshake waits for the follower's `ACK` instead
//! of being refused.
//!
//! **Invariant** (R2): the worker checks such a handshake again, so no client is served an older state than it has
//! seen.
//!
//! Local sessions (`localSessionsEnabled`) are known only to this member, and cost no transaction.
//! A local session reads, watches and writes like any other. It cannot move to another member, and it ends when a
//! change of leader closes its connection. Its first ephemeral node makes it global (`localSessionsUpgradingEnabled`),
//! or is refused. The sessions of read-only clients are local, too ([`crate::replica::read_only`]).
//!
//! **Invariants**: a local session owns no node. The leader takes a session that it does not know for a learner's local
//! one, but never one that it has closed, so an expired global session cannot write. (Apache's leaders let it.)
//!
//! **Not here**: the handshake on the connection ([`crate::clients::worker`]), the table of sessions
//! ([`crate::requests::session`]), requests ([`crate::replica::writes`]), moves ([`super::resumption`]), activity
//! ([`super::activity`]).

use super::attachments::SessionClient;
use crate::options::LocalSessions;
use crate::replica::following::create_session_packet;
use crate::replica::unanswered::Forwarded;
use crate::replica::writes::Scope;
use crate::replica::{Now, PendingClient, Replica, Reply, Role, TxnOrigin, TxnSource, charge, millis};
use crate::requests::sequencer::CLOSE_STEP_NODES;
use crate::requests::session::{ConnId, Owner, SessionIds};
use crate::requests::throttle::{Throttle, ThrottleState};
use crate::requests::{ReadsWithWrite, WriteRequest, creates_ephemeral};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, OpCode, SessionId, Txn, Xid, Zxid};
use std::time::Duration;

/// How many expired sessions are closed in one step. Many may expire at once, and other requests must not
/// wait for all of them.
const EXPIRE_STEP: usize = 256;
/// No more sessions expire while this many are being closed.
const CLOSING_MAX: usize = 2048;

/// Limits the rate of handshakes, and assigns the ids of new sessions. Both outlast changes of role.
pub(in crate::replica) struct SessionGate {
    ids: SessionIds,
    throttle: Option<Throttle>,
}

impl SessionGate {
    pub(in crate::replica) fn new(first_id: SessionId, throttle: Option<Throttle>) -> SessionGate {
        SessionGate { ids: SessionIds::new(first_id), throttle }
    }

    /// Returns true if the rate limit allows another new or resumed session.
    fn admits(&mut self, is_resumed: bool, now: Duration) -> bool {
        match &mut self.throttle {
            Some(throttle) => throttle.admits(is_resumed, now),
            None => true,
        }
    }

    /// Returns an id that no session in `tree` has.
    pub(in crate::replica) fn next_id(&mut self, tree: &Tree) -> SessionId {
        self.ids.next(|id| tree.sessions().contains_key(&id))
    }

    pub(in crate::replica) fn throttle_state(&self) -> ThrottleState {
        self.throttle.as_ref().map(Throttle::state).unwrap_or_default()
    }
}

impl Replica {
    pub fn open_session(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, conn: ConnId, timeout_ms: i32) {
        let is_local = self.options.local_sessions != LocalSessions::Off || self.clients.is_read_only();
        // A local session is not ordered behind the end of a backup's sessions, so it would see their nodes.
        let is_too_early = is_local && self.has_restored_sessions(tree);
        if is_too_early || !self.admits(false, (!is_local).then_some(timeout_ms), now.uptime) {
            return self.clients.output().close(conn);
        }

        let session = self.session_gate.next_id(tree);
        if is_local {
            return self.clients.open_local(now.uptime, conn, session, timeout_ms);
        }

        let op = OpCode::CreateSession;
        let client = PendingClient { conn, session, xid: Xid(0), op, reply: Reply::Result, order: self.requests };
        match &mut self.role {
            Role::Leading(_) => {
                let source = TxnSource { session, cxid: client.xid, from: TxnOrigin::Client(client), reads: None };
                self.create_session(tree, log, now, source, timeout_ms, Owner::Client(conn));
            }
            Role::Following(following) => {
                // The id of a new session is unique by itself.
                let packet = create_session_packet(session, timeout_ms);
                let request = Forwarded { number: client.xid, client, packet, reads: None, charge: charge(0, None) };
                following.forward(request, &mut self.actions);
            }
            Role::Idle => self.clients.open_local(now.uptime, conn, session, timeout_ms),
        }
    }

    /// Creates a session. The leader knows it from now on, before the transaction is applied here (as
    /// Apache's leader does). A learner may apply the transaction earlier and forward the client's next
    /// request.
    pub(in crate::replica) fn create_session(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        source: TxnSource,
        timeout_ms: i32,
        owner: Owner,
    ) {
        // A handshake that was held through a change of leader has not waited for admission. Its client tries again.
        if self.leading().is_some_and(|leading| leading.closings.is_closing_all()) {
            return self.append_error(log, now, source, ErrorCode::SessionExpired);
        }

        let session = source.session;
        self.append_txn(log, now, source, |leading, _, append| {
            leading.sessions.open(session, millis(timeout_ms), Some(owner), now.uptime);
            let txn = Txn::CreateSession { timeout_ms };
            append(txn, leading.sequencer.digest(tree, &txn));
        });
    }

    /// Returns true if a client may open a session here now, or resume its session (`is_resumed`). A global
    /// session has a `global_timeout_ms`.
    pub(in crate::replica) fn admits(
        &mut self,
        is_resumed: bool,
        global_timeout_ms: Option<i32>,
        now: Duration,
    ) -> bool {
        let must_move = global_timeout_ms.is_some_and(|ms| self.reports.sends_clients_away(millis(ms), now));
        if !self.takes_clients() || must_move {
            self.stats.count_refused_client();
            return false;
        }

        self.session_gate.admits(is_resumed, now)
    }

    /// Resumes the handshake of a connection when the logged transaction `seen` is applied. A learner that lacks it
    /// closes the connection instead, because another member has it.
    pub fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) {
        // A worker that holds its clients checks the handshake again afterwards.
        if seen <= tree.last_applied() || self.clients.is_holding() {
            return self.clients.output().resume_handshake(conn);
        }

        let may_wait = self.is_serving() && self.takes_clients() && seen <= self.durable_upto();
        if may_wait && let Role::Leading(leading) = &mut self.role {
            leading.defer_handshake(conn, seen, self.clients.output());
        } else {
            self.clients.output().close(conn);
        }
    }

    /// Closes expired sessions, a limited number at a time, and returns them. A learner closes only its local sessions.
    pub fn expire(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) -> Vec<SessionId> {
        let local = self.clients.local_sessions.expired(now.uptime, EXPIRE_STEP);
        for session in &local {
            self.clients.end_local(*session);
        }

        if !self.can_propose() {
            return local;
        }
        let Role::Leading(leading) = &mut self.role else { return local };

        if leading.was_stale {
            leading.was_stale = false;
            for session in tree.sessions().keys() {
                leading.sessions.touch(*session, now.uptime);
            }
        }

        let Some(deadline) = leading.sessions.deadline() else { return local };
        let confirmed_upto = leading.expiry.confirmed_upto(&mut self.zab, deadline, now.uptime);
        let limit = CLOSING_MAX.saturating_sub(leading.sessions.closing()).min(EXPIRE_STEP);
        let mut expired = leading.sessions.expired(confirmed_upto, limit);
        let mut nodes = 0;
        expired.retain(|session| {
            let is_within_step = nodes < CLOSE_STEP_NODES;
            nodes += tree.ephemeral_count_of(*session);
            is_within_step
        });

        for session in &expired {
            if matches!(self.role, Role::Leading(_)) {
                self.order_expiry(tree, log, now, *session);
            }
        }
        [local, expired].concat()
    }

    pub(in crate::replica) fn order_expiry(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        session: SessionId,
    ) {
        self.close_session(tree, log, now, TxnSource::of_session(session));
        if let Role::Leading(leading) = &mut self.role {
            leading.expiry.on_expiry(log.last());
        }
    }

    /// The earliest time at which [`Replica::expire`] has something to do. `None` while too many sessions are
    /// being closed.
    pub fn next_expiry(&self) -> Option<Duration> {
        let global = match &self.role {
            Role::Leading(leading) if self.can_propose() && leading.sessions.closing() < CLOSING_MAX => {
                leading.sessions.deadline().and_then(|deadline| leading.expiry.due_at(&self.zab, deadline))
            }
            _ => None,
        };
        global.into_iter().chain(self.clients.local_sessions.deadline()).min()
    }

    /// Returns true if [`Replica::next_expiry`] has come. Every turn asks, and usually no deadline has passed.
    pub fn is_expiry_due(&self, now: Duration) -> bool {
        let is_due = |at: Option<Duration>| at.is_some_and(|at| at <= now);
        let global = self.leading().and_then(|leading| leading.sessions.deadline());
        is_due(self.clients.local_sessions.deadline()) || is_due(global) && is_due(self.next_expiry())
    }

    /// The transaction that creates a session was applied.
    pub(in crate::replica) fn session_opened(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        from: TxnOrigin,
        now: Duration,
    ) {
        // The session was opened when its transaction was ordered. Its timeout starts now.
        if let Role::Leading(leading) = &mut self.role {
            leading.sessions.touch(session, now);
        }
        if let TxnOrigin::Client(client) = from {
            self.clients.attachments.open(session, SessionClient { conn: client.conn, timeout_ms });
        }
    }

    /// The transaction that closes a session was applied. Returns the local connection that owned the
    /// session.
    pub(in crate::replica) fn session_closed(&mut self, session: SessionId, now: Duration) -> Option<ConnId> {
        self.awaited_end.take_if(|awaited| *awaited == session);
        self.clients.local_sessions.close(session);
        match &mut self.role {
            Role::Leading(leading) => {
                if self.options.local_sessions != LocalSessions::Off {
                    leading.closed_sessions.insert(session, now);
                }
                leading.sessions.close(session);
            }
            Role::Following(following) => following.session_closed(session),
            Role::Idle => {}
        }
        self.clients.attachments.detach(session)
    }
}

/// Local sessions.
impl Replica {
    /// Does what a request needs if its session is local. Returns `None` if nothing is left to do.
    pub(in crate::replica) fn scope_of(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        request: &WriteRequest<'_>,
    ) -> Option<Scope> {
        let WriteRequest { conn, session, op, body, .. } = *request;
        let Some(timeout) = self.clients.local_sessions.timeout(session) else { return Some(Scope::Global) };
        if !self.clients.local_sessions.is_owned_by(conn, session) {
            return None;
        }
        self.clients.local_sessions.touch(session, now.uptime);

        if op == OpCode::CloseSession {
            // The reply must not overtake those to earlier requests. Then it takes their way.
            if self.has_unanswered(conn, session) {
                self.clients.local_sessions.start_closing(session);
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

    pub(in crate::replica) fn has_unanswered(&self, conn: ConnId, session: SessionId) -> bool {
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
    pub(in crate::replica) fn answer_locally(&mut self, tree: &Tree, request: &WriteRequest<'_>, error: i32) {
        let closes_session = request.op == OpCode::CloseSession;
        if closes_session {
            self.clients.local_sessions.close(request.session);
        }

        if let Some(reads) = ReadsWithWrite::of(request, &mut self.block) {
            self.clients.output().answer_reads(tree, &self.access, reads, self.stats.refusals());
        }
        let client = self.pending_client(request, Reply::Result);
        self.clients.output().reply(client, tree.last_applied(), error, &Response::Empty, closes_session);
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
        self.clients.local_sessions.close(session);
        self.clients.attachments.open(session, SessionClient { conn, timeout_ms });
        self.clients.require_lease(conn, Some(now.uptime));

        if let Role::Following(following) = &self.role {
            self.actions.send(following.link(), create_session_packet(session, timeout_ms));
        } else {
            let source = TxnSource::of_session(session);
            self.create_session(tree, log, now, source, timeout_ms, Owner::Client(conn));
        }
    }
}
