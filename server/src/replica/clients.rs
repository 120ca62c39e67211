//! Requests of clients. A leader decides them. A learner forwards them to its leader. This file also has the
//! requests that a leader gets from its learners.
//!
//! **Invariants**: a request is not carried out if another connection owns its session. Every forwarded
//! request becomes a transaction, even if only an error, because the learner waits for one.
//!
//! **Not here**: how a request becomes a transaction ([`crate::requests::sequencer`]), connections
//! ([`crate::clients::worker`]).

use super::following::{Asker, Forwarded};
use super::leading::LeaderState;
use super::local_sessions::Scope;
use super::{Now, PendingClient, Replica, Role, TxnOrigin, charge, millis};
use crate::clients::delivery::Item;
use crate::mutation::{self, Mutation};
use crate::options::LocalSessions;
use crate::requests::identity::Identities;
use crate::requests::sequencer::TxnContext;
use crate::requests::session::{self, ConnId, Owner};
use crate::requests::{ReadsWithWrite, WriteRequest};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::jute::Decoder;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest, Revalidated};
use corral_proto::response::Response;
use corral_proto::{
    ErrorCode, Jute, OpCode, Request, SessionId, SubTxns, TreeDigest, Txn, TxnEntry, TxnHeader, Xid, Zxid,
};
use corral_zab::message::Message;
use corral_zab::{Action, LinkId};
use std::time::Duration;

/// How many expired sessions are closed in one step. Many may expire at once, and other requests must not
/// wait for all of them.
const EXPIRE_STEP: usize = 256;
/// No more sessions expire while this many are being closed.
const CLOSING_MAX: usize = 2048;

/// The session and xid of transactions that a leader creates by itself.
const NOBODYS: (SessionId, Xid) = (SessionId::NONE, Xid(0));

/// A request that a leader is about to decide.
pub(super) struct Ordered<'a> {
    pub(super) session: SessionId,
    pub(super) who: &'a Identities,
    pub(super) cxid: Xid,
    pub(super) from: TxnOrigin,
    pub(super) op: OpCode,
    pub(super) body: &'a [u8],
    pub(super) reads: Option<ReadsWithWrite>,
}

impl Replica {
    /// Handles a write or a `sync` ([`OpCode::Sync`]) of a client. Drops the request if its session is gone,
    /// closing, or owned by another connection. The connection is then being closed anyway.
    pub fn request(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: &WriteRequest<'_>) {
        let WriteRequest { conn, session, identities: who, xid, op, body, .. } = *request;
        if !self.serving {
            return self.answer_read_only(tree, request);
        }
        if self.is_handing_over() {
            return;
        }
        let Some(scope) = self.scope_of(tree, log, now, request) else { return };
        let asker = PendingClient { is_refused: scope == Scope::Refused, ..PendingClient::of(request) };
        match &mut self.role {
            Role::Leading(leading) => {
                if scope == Scope::Global && !leading.sessions.is_owned_by(conn, session) {
                    return;
                }
                leading.sessions.touch(session, now.uptime);
                if op == OpCode::Sync {
                    return self.sync(tree, asker, sync_path(body));
                }
                let (from, reads) = (TxnOrigin::Client(asker), ReadsWithWrite::of(request, &mut self.room_for_reads));
                match scope {
                    Scope::Refused => self.refused(log, now, (session, xid), (from, reads), ErrorCode::SessionExpired),
                    _ => self.order(tree, log, now, Ordered { session, who, cxid: xid, from, op, body, reads }),
                }
            }
            Role::Following(following) => {
                match following.clients.get(&session).filter(|(speaks, _)| *speaks == conn) {
                    Some((_, timeout_ms)) => _ = following.touched_sessions.insert(session, *timeout_ms),
                    None if scope == Scope::Global => return,
                    None => {}
                }
                let is_numbered = !mutation::is_on(Mutation::RequestsKeepTheirClientsNumbers);
                let number = if is_numbered { self.request_numbers.next() } else { xid };
                let bytes = body.len() + who.encoded().len();
                if op == OpCode::Sync {
                    following.forward_sync(asker, sync_path(body).map(Box::from), charge(bytes, None));
                } else {
                    let reads = ReadsWithWrite::of(request, &mut self.room_for_reads);
                    following
                        .forward(session, Forwarded { number, asker, charge: charge(bytes, reads.as_ref()), reads });
                }
                self.forward(ForwardedRequest { session, xid: number, op: op.code(), body }, Some(who));
            }
            _ => {}
        }
    }

    /// Returns true on a leader that has ordered a reconfiguration which ends its leadership. It ignores requests, because their
    /// connections are about to be closed.
    fn is_handing_over(&self) -> bool {
        matches!(self.role, Role::Leading(_)) && !self.peer.accepts_proposals()
    }

    /// Replies to a `sync` of a leader's own client when everything that was ordered before it is applied.
    fn sync(&mut self, tree: &Tree, asker: PendingClient, path: Option<&str>) {
        let waits = !mutation::is_on(Mutation::SyncsAreAnsweredAtOnce);
        if let (Some(newest), Role::Leading(leading), true) = (self.proposals.back_mut(), &mut self.role, waits) {
            // It is answered when that transaction is applied.
            let charge = charge(path.map_or(0, str::len), None);
            newest.charge += charge;
            self.proposal_bytes += charge;
            leading.syncs.push_back((newest.zxid, asker, path.map(Box::from)));
        } else {
            self.answer(asker, tree.last_applied(), 0, &Response::Sync(path), false);
        }
    }

    /// Replies to the `sync` requests whose zxid is in the tree now.
    pub(super) fn answer_syncs(&mut self, tree: &Tree) {
        let applied = tree.last_applied();
        loop {
            let waiting = match &mut self.role {
                Role::Leading(leading) => &mut leading.syncs,
                Role::Following(following) => &mut following.synced,
                _ => return,
            };
            let Some((_, asker, path)) = waiting.pop_front_if(|(waits_for, _, _)| *waits_for <= applied) else {
                return;
            };
            self.answer(asker, applied, 0, &Response::Sync(path.as_deref()), false);
        }
    }

    /// Decides a request and appends the resulting transaction to the log.
    fn order(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: Ordered<'_>) {
        if request.op == OpCode::Reconfig {
            return self.reconfigure(tree, log, now, request);
        }
        let Ordered { session, who, cxid, from, op, body, reads } = request;
        if op == OpCode::CloseSession && !self.delete_excess_ephemerals(tree, log, now, session) {
            return;
        }
        self.append_txn(log, now, (session, cxid), (from, reads), |leading, zxid, append| {
            if op == OpCode::CloseSession {
                leading.sessions.start_closing(session);
            }
            leading.sequencer.prepare(
                tree,
                TxnContext { zxid, time_ms: now.wall_ms, session, identities: who },
                op,
                body,
                append,
            );
        });
    }

    /// Deletes ephemeral nodes of a session that is about to be closed, if there are more than the closing
    /// transaction can list. Returns false if this member no longer leads.
    fn delete_excess_ephemerals(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, session: SessionId) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        leading.sequencer.excess_ephemerals(tree, session).into_iter().all(|paths| {
            self.append_txn(log, now, NOBODYS, (TxnOrigin::Nobody, None), |leading, zxid, append| {
                let parts = leading.sequencer.delete_all(tree, zxid, &paths);
                let txn = Txn::Multi(SubTxns::from_encoded(paths.len() as u32, &parts));
                append(txn, leading.sequencer.digest(tree, &txn));
            });
            matches!(self.role, Role::Leading(_))
        })
    }

    /// Assigns the next zxid and appends a transaction to the log. `decide` provides the transaction. `reads`
    /// are answered before it is applied.
    pub(super) fn append_txn(
        &mut self,
        log: &mut GroupCommit,
        now: Now,
        (session, cxid): (SessionId, Xid),
        (from, reads): (TxnOrigin, Option<ReadsWithWrite>),
        decide: impl FnOnce(&mut LeaderState, Zxid, &mut dyn FnMut(Txn<'_>, Option<TreeDigest>)),
    ) {
        let Some(zxid) = self.step(now.uptime, |peer, out| peer.assign_zxid(now.uptime, out)) else { return };
        let Role::Leading(leading) = &mut self.role else { unreachable!("only a leader assigns zxids") };
        let header = TxnHeader { session, cxid, zxid, time_ms: now.wall_ms };
        decide(leading, zxid, &mut |txn, digest| log.append(&TxnEntry { header, txn, digest }, now.uptime));
        let work = leading.sequencer.take_search_work();
        self.logged(log, now.wall_ms, from, reads);
        // Searches fill the write window, so that a series of them cannot keep this core from its other work.
        self.proposals.back_mut().expect("it was just logged").charge += work;
        self.proposal_bytes += work;
    }

    /// Forwards a request to the leader. Apache's leaders need the client's identities (`who`). Requests of
    /// the learner itself have none.
    pub(super) fn forward(&mut self, request: ForwardedRequest<'_>, who: Option<&Identities>) {
        let Role::Following(following) = &self.role else { unreachable!("only a learner forwards") };
        let auth = who.map(|who| who.encoded().clone());
        let message = Message { auth, ..Message::with(PacketKind::Request, Zxid(-1), request.to_vec()) };
        self.actions.push(Action::Send(following.link, message));
    }

    /// Opens a new session for a client.
    pub fn open_session(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, conn: ConnId, timeout_ms: i32) {
        if !self.admits(false, now.uptime) {
            return self.enqueue(conn, Item::Close { conn });
        }
        let session = self.session_ids.next(|id| tree.sessions().contains_key(&id));
        let asker = PendingClient { conn, xid: Xid(0), op: OpCode::CreateSession, is_refused: false };
        let is_local = self.options.local_sessions != LocalSessions::Off || self.is_read_only();
        match &mut self.role {
            _ if is_local => self.open_local(now.uptime, conn, session, timeout_ms),
            Role::Leading(_) => self.create_session(
                tree,
                log,
                now,
                (session, timeout_ms),
                (Owner::Client(conn), TxnOrigin::Client(asker)),
            ),
            Role::Following(following) => {
                // The id of a new session is unique by itself.
                let (xid, op, body) = (asker.xid, asker.op.code(), &timeout_ms.to_be_bytes());
                following.forward(session, Forwarded { number: xid, asker, reads: None, charge: charge(0, None) });
                self.forward(ForwardedRequest { session, xid, op, body }, None);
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
        (session, timeout_ms): (SessionId, i32),
        (owner, from): (Owner, TxnOrigin),
    ) {
        self.append_txn(log, now, (session, Xid(0)), (from, None), |leading, _, append| {
            leading.sessions.open(session, millis(timeout_ms), Some(owner), now.uptime);
            let txn = Txn::CreateSession { timeout_ms };
            append(txn, leading.sequencer.digest(tree, &txn));
        });
    }

    /// Resumes a session on another connection. Its former connection is closed only after the password is
    /// verified. (Apache closes it before, so anybody could close it.)
    pub fn renew_session(&mut self, now: Now, conn: ConnId, id: SessionId, password: &[u8], timeout_ms: i32) {
        if !self.admits(true, now.uptime) {
            return self.enqueue(conn, Item::Close { conn });
        }
        self.counters.resumed += 1;
        let known = password == session::password(id);
        let is_global = self.local_sessions.timeout(id).is_none() && !self.is_read_only();
        match &mut self.role {
            Role::Following(following) if known && is_global => {
                // Requests that still arrive on the client's earlier connection must not be forwarded after
                // this packet. The leader would order them after requests that the client has sent through
                // other servers in the meantime.
                let before = following.clients.remove(&id);
                if self.options.peer.has_observer_masters {
                    following.session_links.insert(id, following.link);
                }
                following.renewals.entry(id).or_default().push_back(Asker::Client((conn, timeout_ms)));
                let asked = ActiveSession { session: id, timeout_ms }.to_vec();
                let message = Message::with(PacketKind::Revalidate, Zxid(-1), asked);
                self.actions.push(Action::Send(following.link, message));
                if let Some((before, _)) = before {
                    self.enqueue(before, Item::Close { conn: before });
                }
            }
            role if known => {
                let sessions = match role {
                    Role::Leading(leading) if is_global => &mut leading.sessions,
                    _ => &mut self.local_sessions,
                };
                let renewed = sessions.move_to(id, millis(timeout_ms), Owner::Client(conn), now.uptime);
                if let Some(Some(Owner::Client(before))) = renewed {
                    self.enqueue(before, Item::Close { conn: before });
                }
                self.enqueue(conn, Item::Session { conn, opened: renewed.map(|_| (id, timeout_ms)) });
            }
            _ => self.enqueue(conn, Item::Session { conn, opened: None }),
        }
    }

    /// Handles the leader's reply to a `sync`, or to a question about a session.
    pub(super) fn on_leader_reply(&mut self, now: Duration, message: &Message) {
        let (Role::Following(following), Some((_, learner))) = (&mut self.role, self.peer.learner()) else { return };
        if message.kind == PacketKind::Sync {
            let observer = following.sync_answered(learner.committed());
            return observer.into_iter().for_each(|link| self.step(now, |peer, out| peer.sync(now, link, out)));
        }
        let Ok(Revalidated { session, valid }) = Revalidated::decode(message.bytes()) else { return };
        let Some(waiting) = following.renewals.get_mut(&session) else { return };
        let Some(asker) = waiting.pop_front() else { return };
        let is_latest = waiting.is_empty();
        if is_latest {
            following.renewals.remove(&session);
        }
        if !valid {
            following.session_links.remove(&session);
        }
        let (conn, timeout_ms) = match asker {
            // The session has been resumed again meanwhile, here or on an observer. The leader cannot tell these apart.
            Asker::Client((conn, _)) if valid && !is_latest => return self.enqueue(conn, Item::Close { conn }),
            Asker::Client(client) => client,
            Asker::Observer(link) => return self.actions.push(Action::Send(link, message.clone())),
        };
        if valid && let Some((before, _)) = following.clients.insert(session, (conn, timeout_ms)) {
            self.enqueue(before, Item::Close { conn: before });
        }
        self.enqueue(conn, Item::Session { conn, opened: valid.then_some((session, timeout_ms)) });
    }

    /// Returns true if a client may open a session here now, or resume its session (`is_resumed`).
    fn admits(&mut self, is_resumed: bool, now: Duration) -> bool {
        if !self.takes_clients() {
            self.counters.sent_away += 1;
            return false;
        }
        self.throttle.as_mut().is_none_or(|throttle| throttle.admits(is_resumed, now))
    }

    /// Returns true if clients may have sessions here. A leader may serve only its learners (`leaderServes`).
    pub fn takes_clients(&self) -> bool {
        let is_leader = matches!(self.role, Role::Leading(_));
        let serves_clients = !is_leader || self.options.leader_serves || self.options.peer.is_standalone;
        self.serving && !self.peer.is_stale() && serves_clients && !self.is_handing_over() || self.is_read_only()
    }

    /// Returns true if this member leads, and has proposed to close the session.
    pub fn is_closing(&self, session: SessionId) -> bool {
        matches!(&self.role, Role::Leading(leading) if leading.sessions.is_closing(session))
    }

    /// These sessions were active.
    pub fn touch(&mut self, sessions: &[SessionId], now: Duration) {
        if let Role::Following(following) = &mut self.role {
            let clients = &following.clients;
            let known = sessions.iter().filter_map(|id| clients.get(id).map(|(_, timeout_ms)| (*id, *timeout_ms)));
            following.touched_sessions.extend(known);
        } else if let Role::Leading(leading) = &mut self.role {
            sessions.iter().for_each(|session| leading.sessions.touch(*session, now));
        }
        sessions.iter().for_each(|session| self.local_sessions.touch(*session, now));
    }

    /// Closes expired sessions, a limited number at a time, and returns them. A learner closes only its local sessions.
    pub fn expire(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) -> Vec<SessionId> {
        let local = self.expire_local(now.uptime, EXPIRE_STEP);
        let orders = self.orders();
        let Role::Leading(leading) = &mut self.role else { return local };
        if orders && std::mem::take(&mut leading.was_stale) {
            for session in tree.sessions().keys() {
                leading.sessions.touch(*session, now.uptime);
            }
        }
        let room = CLOSING_MAX.saturating_sub(leading.sessions.closing()).min(EXPIRE_STEP);
        let expired = if orders { leading.sessions.expired(now.uptime, room) } else { Vec::new() };
        for session in &expired {
            if matches!(self.role, Role::Leading(_)) {
                let request = Ordered {
                    session: *session,
                    who: &Identities::NOBODY,
                    cxid: Xid(0),
                    from: TxnOrigin::Nobody,
                    op: OpCode::CloseSession,
                    body: &[],
                    reads: None,
                };
                self.order(tree, log, now, request);
            }
        }
        [local, expired].concat()
    }

    /// Returns true if this member may append transactions of its own.
    fn orders(&self) -> bool {
        self.serving && self.peer.accepts_proposals() && !self.peer.is_stale()
    }

    /// The earliest time at which [`Replica::expire`] has something to do. `None` while too many sessions are
    /// being closed.
    pub fn next_expiry(&self) -> Option<Duration> {
        let global = match &self.role {
            Role::Leading(leading) if self.orders() && leading.sessions.closing() < CLOSING_MAX => {
                leading.sessions.deadline()
            }
            _ => None,
        };
        global.into_iter().chain(self.local_sessions.deadline()).min()
    }

    /// Deletes an empty container or an expired TTL node, one at a time. Does nothing unless this member
    /// leads.
    pub fn reap(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        let (Some(_), Role::Leading(leading)) = (self.next_reaping(), &mut self.role) else { return };
        let Some(path) = leading.reaper.step(tree, now.uptime, now.wall_ms).map(|id| tree.path(id)) else { return };
        if leading.sequencer.is_settled(&path) {
            self.append_txn(log, now, NOBODYS, (TxnOrigin::Nobody, None), |leading, zxid, append| {
                let txn = leading.sequencer.delete_container(tree, zxid, &path);
                append(txn, leading.sequencer.digest(tree, &txn));
            });
        }
    }

    /// The earliest time at which [`Replica::reap`] has something to do.
    pub fn next_reaping(&self) -> Option<Duration> {
        match &self.role {
            Role::Leading(leading) if self.orders() && !mutation::is_on(Mutation::NothingIsReaped) => {
                Some(leading.reaper.deadline())
            }
            _ => None,
        }
    }

    /// Handles a learner's packet about sessions or requests.
    pub(super) fn on_learner_request(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        link: LinkId,
        message: &Message,
    ) {
        let Role::Leading(leading) = &mut self.role else { return };
        match message.kind {
            PacketKind::Ping if mutation::is_on(Mutation::ActivityIsLostOnTheWay) => {}
            PacketKind::Ping => {
                ActiveSession::list(message.bytes())
                    .for_each(|touched| leading.sessions.touch(touched.session, now.uptime));
            }
            PacketKind::Revalidate => {
                let Ok(ActiveSession { session, timeout_ms }) = ActiveSession::decode(message.bytes()) else {
                    return self.refuse(now.uptime, link, "a REVALIDATE that cannot be decoded");
                };
                self.counters.revalidated += 1;
                let renewed = leading.sessions.move_to(session, millis(timeout_ms), Owner::Learner(link), now.uptime);
                let answer = Revalidated { session, valid: renewed.is_some() }.to_vec();
                let answer = Message::with(PacketKind::Revalidate, message.zxid, answer);
                leading.renewals.push_back((self.peer.epochs().last, link, answer));
                if let Some(Some(Owner::Client(before))) = renewed {
                    self.enqueue(before, Item::Close { conn: before });
                }
                self.answer_renewals();
            }
            _ if !self.peer.accepts_proposals() => {}
            _ => self.forwarded(tree, log, now, link, message),
        }
    }

    /// Sends the answers to learners' questions about sessions that wait for no proposal any more.
    pub(super) fn answer_renewals(&mut self) {
        let Role::Leading(leading) = &mut self.role else { return };
        // The mutation stands for the whole bug: a request of an earlier connection takes the place of a later one.
        let proposed = match mutation::is_on(Mutation::RequestsKeepTheirClientsNumbers) {
            true => Zxid(i64::MAX),
            false => self.peer.leadership().map_or(Zxid::ZERO, |leadership| leadership.proposed()),
        };
        while let Some((_, link, answer)) = leading.renewals.pop_front_if(|(waits_for, ..)| *waits_for <= proposed) {
            self.actions.push(Action::Send(link, answer));
        }
    }

    fn forwarded(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, link: LinkId, message: &Message) {
        let Ok(ForwardedRequest { session, xid, op, body }) = ForwardedRequest::decode(message.bytes()) else {
            return self.refuse(now.uptime, link, "a request that cannot be decoded");
        };
        let Role::Leading(leading) = &mut self.role else { return };
        let (request_id, from) = ((session, xid), TxnOrigin::Nobody);
        match OpCode::from_code(op) {
            Some(OpCode::Sync) => self.step(now.uptime, |peer, out| peer.sync(now.uptime, link, out)),
            Some(OpCode::CreateSession) if !leading.sessions.learner_may_open(link, session) => {
                self.refused(log, now, request_id, (from, None), ErrorCode::SessionMoved);
            }
            Some(OpCode::CreateSession) => match Decoder::new(body).int() {
                Ok(timeout_ms) => {
                    self.create_session(tree, log, now, (session, timeout_ms), (Owner::Learner(link), from));
                }
                Err(_) => self.refuse(now.uptime, link, "a session without a timeout"),
            },
            Some(op) if crate::requests::is_write(op) => match leading.sessions.check_learner(link, session) {
                Err(error) if !self.is_learners_local_request(session, op, body) => {
                    self.refused(log, now, request_id, (from, None), error)
                }
                _ => {
                    let who = &Identities::from_encoded(message.auth.clone());
                    self.order(tree, log, now, Ordered { session, who, cxid: xid, from, op, body, reads: None });
                }
            },
            // What is left of a write that was shed while it waited for admission.
            Some(OpCode::Error) => self.refused(log, now, request_id, (from, None), ErrorCode::ThrottledOp),
            _ => self.refused(log, now, request_id, (from, None), ErrorCode::Unimplemented),
        }
    }

    fn refused(
        &mut self,
        log: &mut GroupCommit,
        now: Now,
        request_id: (SessionId, Xid),
        origin: (TxnOrigin, Option<ReadsWithWrite>),
        error: ErrorCode,
    ) {
        self.append_txn(log, now, request_id, origin, |_, _, append| {
            append(Txn::Error(error.code()), None);
        });
    }

    /// Disconnects a learner that sent an invalid packet.
    pub(super) fn refuse(&mut self, now: Duration, link: LinkId, what: &str) {
        self.step(now, |peer, out| peer.drop_learner(now, link, format!("it sent {what}"), out));
    }

    /// The transaction that creates a session was applied.
    pub(super) fn session_opened(&mut self, session: SessionId, timeout_ms: i32, from: TxnOrigin, now: Duration) {
        match (&mut self.role, from) {
            // The session was opened when its transaction was ordered. Its timeout starts now.
            (Role::Leading(leading), _) => leading.sessions.touch(session, now),
            (Role::Following(following), TxnOrigin::Client(asker)) => {
                following.clients.insert(session, (asker.conn, timeout_ms));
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
                following.clients.remove(&session).map(|(conn, _)| conn)
            }
            _ => None,
        }
    }
}

/// The path in a `sync` request.
fn sync_path(body: &[u8]) -> Option<&str> {
    match Request::decode(OpCode::Sync, body) {
        Ok(Request::Sync(path)) => path,
        other => unreachable!("workers check that the request is a sync, but it is {other:?}"),
    }
}
