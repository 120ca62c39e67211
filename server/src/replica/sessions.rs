//! The life cycle of sessions: the handshakes that open or resume them, their activity, and their expiry.
//!
//! A client can be ahead of its leader. A follower can commit a write first (early commit), so a client that then moves
//! to the leader has seen a transaction that is only logged here. Its handshake waits for the follower's `ACK` instead
//! of being refused.
//!
//! **Invariant** (R2): the worker checks such a handshake again, so no client is served an older state than it has
//! seen.
//!
//! **Not here**: the handshake on the connection ([`crate::clients::worker`]), the table of sessions
//! ([`crate::requests::session`]), requests ([`super::clients`]).

use super::clients::Ordered;
use super::following::{Forwarded, Requester, SessionClient};
use super::leading::WaitingRenewal;
use super::{Now, PendingClient, Replica, Role, TxnOrigin, TxnSource, charge, millis};
use crate::mutation::{self, Mutation};
use crate::options::LocalSessions;
use crate::requests::identity::Identities;
use crate::requests::session::{self, ConnId, Owner};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest, Revalidated};
use corral_proto::{Jute, OpCode, SessionId, Txn, Xid, Zxid};
use corral_zab::message::Message;
use corral_zab::{Action, LinkId};
use std::time::Duration;

/// How many expired sessions are closed in one step. Many may expire at once, and other requests must not
/// wait for all of them.
const EXPIRE_STEP: usize = 256;
/// No more sessions expire while this many are being closed.
const CLOSING_MAX: usize = 2048;
/// Upper bound for the handshakes that wait for a transaction.
/// Further clients are refused, and try another server. Each waiting one takes 24 bytes.
const WAITING_MAX: usize = 4096;

impl Replica {
    /// Opens a new session for a client.
    pub fn open_session(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, conn: ConnId, timeout_ms: i32) {
        if !self.admits(false, now.uptime) {
            return self.outbox.close(conn);
        }

        let session = self.session_ids.next(|id| tree.sessions().contains_key(&id));
        if self.options.local_sessions != LocalSessions::Off || self.is_read_only() {
            return self.open_local(now.uptime, conn, session, timeout_ms);
        }

        let client = PendingClient { conn, xid: Xid(0), op: OpCode::CreateSession, is_refused: false };
        match &mut self.role {
            Role::Leading(_) => {
                let source = TxnSource::of_session(session, TxnOrigin::Client(client));
                self.create_session(tree, log, now, source, timeout_ms, Owner::Client(conn));
            }
            Role::Following(following) => {
                // The id of a new session is unique by itself.
                let forwarded = Forwarded { number: client.xid, client, reads: None, charge: charge(0, None) };
                following.forward(session, forwarded);
                self.forward_create_session(session, timeout_ms);
            }
            Role::Idle => self.open_local(now.uptime, conn, session, timeout_ms),
        }
    }

    /// Creates a session. The leader knows it from now on, before the transaction is applied here (as
    /// Apache's leader does). A learner may apply the transaction earlier and forward the client's next
    /// request.
    pub(super) fn create_session(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        source: TxnSource,
        timeout_ms: i32,
        owner: Owner,
    ) {
        let session = source.session;
        self.append_txn(log, now, source, |leading, _, append| {
            leading.sessions.open(session, millis(timeout_ms), Some(owner), now.uptime);
            let txn = Txn::CreateSession { timeout_ms };
            append(txn, leading.sequencer.digest(tree, &txn));
        });
    }

    /// Requests the creation of a session from the leader.
    pub(super) fn forward_create_session(&mut self, session: SessionId, timeout_ms: i32) {
        let body = timeout_ms.to_be_bytes();
        let request = ForwardedRequest { session, xid: Xid(0), op: OpCode::CreateSession.code(), body: &body };
        self.forward(request, None);
    }

    /// Resumes a session on another connection. Its former connection is closed only after the password is
    /// verified. (Apache closes it before, so anybody could close it.)
    pub fn renew_session(&mut self, now: Now, conn: ConnId, id: SessionId, password: &[u8], timeout_ms: i32) {
        if !self.admits(true, now.uptime) {
            return self.outbox.close(conn);
        }

        self.counters.resumed += 1;
        if password != session::password(id) {
            return self.outbox.reject_session(conn);
        }

        let is_global = self.local_sessions.timeout(id).is_none() && !self.is_read_only();
        let sessions = match &mut self.role {
            Role::Following(_) if is_global => return self.request_revalidation(conn, id, timeout_ms),
            Role::Leading(leading) if is_global => &mut leading.sessions,
            _ => &mut self.local_sessions,
        };

        let Some(former_owner) = sessions.move_to(id, millis(timeout_ms), Owner::Client(conn), now.uptime) else {
            return self.outbox.reject_session(conn);
        };
        if let Some(Owner::Client(former_conn)) = former_owner {
            self.outbox.close(former_conn);
        }
        self.outbox.accept_session(conn, id, timeout_ms);
    }

    /// On a learner: asks the leader whether a client may resume its session here.
    fn request_revalidation(&mut self, conn: ConnId, session: SessionId, timeout_ms: i32) {
        let Role::Following(following) = &mut self.role else { return };

        // Requests that still arrive on the client's earlier connection must not be forwarded after
        // this packet. The leader would order them after requests that the client has sent through
        // other servers in the meantime.
        let former_owner = following.clients.remove(&session);
        if self.options.peer.has_observer_masters {
            following.session_links.insert(session, following.link);
        }
        let requester = Requester::Client(SessionClient { conn, timeout_ms });
        following.renewals.entry(session).or_default().push_back(requester);

        let body = ActiveSession { session, timeout_ms }.to_vec();
        let message = Message::with(PacketKind::Revalidate, Zxid(-1), body);
        self.actions.push(Action::Send(following.link, message));

        if let Some(former_owner) = former_owner {
            self.outbox.close(former_owner.conn);
        }
    }

    /// On a leader: moves a session to the learner on `link`, and queues the reply.
    pub(super) fn revalidate(&mut self, now: Duration, link: LinkId, request: &Message) {
        let Role::Leading(leading) = &mut self.role else { return };
        let Ok(ActiveSession { session, timeout_ms }) = ActiveSession::decode(request.bytes()) else {
            return self.refuse(now, link, "a REVALIDATE that cannot be decoded");
        };
        self.counters.revalidated += 1;

        let renewed = leading.sessions.move_to(session, millis(timeout_ms), Owner::Learner(link), now);
        let body = Revalidated { session, valid: renewed.is_some() }.to_vec();
        let reply = Message::with(PacketKind::Revalidate, request.zxid, body);
        leading.renewals.push_back(WaitingRenewal { zxid: self.peer.epochs().last, link, reply });

        if let Some(Some(Owner::Client(former_conn))) = renewed {
            self.outbox.close(former_conn);
        }
        self.answer_renewals();
    }

    /// Sends the answers to learners' questions about sessions that wait for no proposal any more.
    pub(super) fn answer_renewals(&mut self) {
        let Role::Leading(leading) = &mut self.role else { return };
        // The mutation stands for the whole bug: a request of an earlier connection takes the place of a later one.
        let proposed = if mutation::is_on(Mutation::RequestsKeepTheirClientsNumbers) {
            Zxid(i64::MAX)
        } else {
            self.peer.leadership().map_or(Zxid::ZERO, |leadership| leadership.proposed())
        };

        while let Some(renewal) = leading.renewals.pop_front_if(|renewal| renewal.zxid <= proposed) {
            self.actions.push(Action::Send(renewal.link, renewal.reply));
        }
    }

    /// On a learner: passes the result of a revalidation to the client or observer that waits for it.
    pub(super) fn on_revalidated(&mut self, message: &Message) {
        let Role::Following(following) = &mut self.role else { return };
        let Ok(Revalidated { session, valid }) = Revalidated::decode(message.bytes()) else { return };
        let Some(waiting) = following.renewals.get_mut(&session) else { return };
        let Some(requester) = waiting.pop_front() else { return };

        let is_latest = waiting.is_empty();
        if is_latest {
            following.renewals.remove(&session);
        }
        if !valid {
            following.session_links.remove(&session);
        }

        let client = match requester {
            Requester::Client(client) => client,
            Requester::Observer(link) => return self.actions.push(Action::Send(link, message.clone())),
        };
        if !valid {
            return self.outbox.reject_session(client.conn);
        }
        if !is_latest {
            // The session has been resumed again meanwhile, here or on an observer. The leader cannot tell these apart.
            return self.outbox.close(client.conn);
        }

        if let Some(former_owner) = following.clients.insert(session, client) {
            self.outbox.close(former_owner.conn);
        }
        self.outbox.accept_session(client.conn, session, client.timeout_ms);
    }

    /// Returns true if a client may open a session here now, or resume its session (`is_resumed`).
    fn admits(&mut self, is_resumed: bool, now: Duration) -> bool {
        if !self.takes_clients() {
            self.counters.sent_away += 1;
            return false;
        }

        match &mut self.throttle {
            Some(throttle) => throttle.admits(is_resumed, now),
            None => true,
        }
    }

    /// Resumes the handshake of a connection when the logged transaction `seen` is applied. A learner that lacks it
    /// closes the connection instead, because another member has it.
    pub fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) {
        if seen <= tree.last_applied() {
            return self.outbox.resume_handshake(conn);
        }

        let may_wait = self.serving && self.takes_clients() && seen <= self.durable_upto();
        if may_wait
            && let Role::Leading(leading) = &mut self.role
            && leading.handshakes.len() < WAITING_MAX
        {
            leading.handshakes.push((seen, conn));
        } else {
            self.outbox.close(conn);
        }
    }

    /// The number of handshakes that wait.
    pub fn handshakes_awaiting_commit(&self) -> usize {
        match &self.role {
            Role::Leading(leading) => leading.handshakes.len(),
            _ => 0,
        }
    }

    /// Resumes the handshakes whose transaction is in the tree now.
    pub(super) fn resume_handshakes(&mut self, tree: &Tree) {
        let Role::Leading(leading) = &mut self.role else { return };
        for (_, conn) in leading.handshakes.extract_if(.., |(seen, _)| *seen <= tree.last_applied()) {
            self.outbox.resume_handshake(conn);
        }
    }

    /// Returns true if this member leads, and has proposed to close the session.
    pub fn is_closing(&self, session: SessionId) -> bool {
        matches!(&self.role, Role::Leading(leading) if leading.sessions.is_closing(session))
    }

    /// These sessions were active.
    pub fn touch(&mut self, sessions: &[SessionId], now: Duration) {
        match &mut self.role {
            Role::Following(following) => {
                for session in sessions {
                    if let Some(client) = following.clients.get(session) {
                        following.touched_sessions.insert(*session, client.timeout_ms);
                    }
                }
            }
            Role::Leading(leading) => {
                for session in sessions {
                    leading.sessions.touch(*session, now);
                }
            }
            Role::Idle => {}
        }

        for session in sessions {
            self.local_sessions.touch(*session, now);
        }
    }

    /// Closes expired sessions, a limited number at a time, and returns them. A learner closes only its local sessions.
    pub fn expire(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) -> Vec<SessionId> {
        let local = self.expire_local(now.uptime, EXPIRE_STEP);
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

        let limit = CLOSING_MAX.saturating_sub(leading.sessions.closing()).min(EXPIRE_STEP);
        let expired = leading.sessions.expired(now.uptime, limit);
        for session in &expired {
            if matches!(self.role, Role::Leading(_)) {
                let source = TxnSource::of_session(*session, TxnOrigin::Nobody);
                let request = Ordered { source, identities: &Identities::NOBODY, op: OpCode::CloseSession, body: &[] };
                self.order(tree, log, now, request);
            }
        }
        [local, expired].concat()
    }

    /// The earliest time at which [`Replica::expire`] has something to do. `None` while too many sessions are
    /// being closed.
    pub fn next_expiry(&self) -> Option<Duration> {
        let global = match &self.role {
            Role::Leading(leading) if self.can_propose() && leading.sessions.closing() < CLOSING_MAX => {
                leading.sessions.deadline()
            }
            _ => None,
        };
        global.into_iter().chain(self.local_sessions.deadline()).min()
    }

    /// The transaction that creates a session was applied.
    pub(super) fn session_opened(&mut self, session: SessionId, timeout_ms: i32, from: TxnOrigin, now: Duration) {
        match (&mut self.role, from) {
            // The session was opened when its transaction was ordered. Its timeout starts now.
            (Role::Leading(leading), _) => leading.sessions.touch(session, now),
            (Role::Following(following), TxnOrigin::Client(client)) => {
                following.clients.insert(session, SessionClient { conn: client.conn, timeout_ms });
            }
            _ => {}
        }
    }

    /// The transaction that closes a session was applied. Returns the local connection that owned the
    /// session.
    pub(super) fn session_closed(&mut self, session: SessionId, now: Duration) -> Option<ConnId> {
        self.local_sessions.close(session);
        match &mut self.role {
            Role::Leading(leading) => {
                if self.options.local_sessions != LocalSessions::Off {
                    leading.closed_sessions.insert(session, now);
                }
                match leading.sessions.close(session)? {
                    Owner::Client(conn) => Some(conn),
                    Owner::Learner(_) => None,
                }
            }
            Role::Following(following) => {
                following.touched_sessions.remove(&session);
                following.forget(session);
                following.clients.remove(&session).map(|client| client.conn)
            }
            Role::Idle => None,
        }
    }
}
