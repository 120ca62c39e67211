//! Requests of clients. A leader decides them. A learner forwards them to its leader. This file also has the
//! requests that a leader gets from its learners.
//!
//! **Invariants**: a request is not carried out if another connection owns its session. Every forwarded
//! request becomes a transaction, even if only an error, because the learner waits for one.
//!
//! **Not here**: how a request becomes a transaction ([`crate::requests::sequencer`]), connections
//! ([`crate::clients::worker`]).

use super::following::Forwarded;
use super::leading::LeaderState;
use super::read_only::ReadOnly;
use super::{Command, Now, PendingClient, Replica, Role, TxnOrigin, charge, millis};
use crate::clients::delivery::Item;
use crate::consensus::leadership::{self, LinkId};
use crate::consensus::message::Message;
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use crate::requests::identity::Identities;
use crate::requests::sequencer::TxnContext;
use crate::requests::session::{self, ConnId, Owner, Sessions};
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
use std::time::Duration;

/// How many expired sessions are closed in one step. Many may expire at once, and other requests must not
/// wait for all of them.
const EXPIRE_STEP: usize = 256;
/// No more sessions expire while this many are being closed.
const CLOSING_MAX: usize = 2048;

/// The session and xid of transactions that a leader creates by itself.
const NOBODYS: (SessionId, Xid) = (SessionId::NONE, Xid(0));

/// A request that a leader is about to decide.
struct Ordered<'a> {
    session: SessionId,
    who: &'a Identities,
    cxid: Xid,
    from: TxnOrigin,
    op: OpCode,
    body: &'a [u8],
    reads: Option<ReadsWithWrite>,
}

impl Replica {
    /// Handles a write or a `sync` ([`OpCode::Sync`]) of a client. Drops the request if its session is gone,
    /// closing, or owned by another connection. The connection is then being closed anyway.
    pub fn request(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: &WriteRequest<'_>) {
        let WriteRequest { conn, session, identities: who, xid, op, body, .. } = *request;
        if !self.serving {
            return self.answer_read_only(tree, request);
        }
        let asker = PendingClient { conn, xid, op };
        match &mut self.role {
            Role::Leading(leading) => {
                if !leading.sessions.is_owned_by(conn, session) {
                    return;
                }
                leading.sessions.touch(session, now.uptime);
                if op == OpCode::Sync {
                    return self.sync(tree, asker, sync_path(body));
                }
                let (from, reads) = (TxnOrigin::Client(asker), ReadsWithWrite::of(request, &mut self.room_for_reads));
                self.order(tree, log, now, Ordered { session, who, cxid: xid, from, op, body, reads });
            }
            Role::Following(following) => {
                let Some((_, timeout_ms)) = following.clients.get(&session).filter(|(speaks, _)| *speaks == conn)
                else {
                    return;
                };
                following.touched_sessions.insert(session, *timeout_ms);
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
    fn append_txn(
        &mut self,
        log: &mut GroupCommit,
        now: Now,
        (session, cxid): (SessionId, Xid),
        (from, reads): (TxnOrigin, Option<ReadsWithWrite>),
        decide: impl FnOnce(&mut LeaderState, Zxid, &mut dyn FnMut(Txn<'_>, Option<TreeDigest>)),
    ) {
        let Role::Leading(leading) = &mut self.role else { unreachable!("only a leader assigns zxids") };
        let Some(zxid) = leading.leadership.assign_zxid(self.options.epoch_max) else {
            Probe::EpochExhausted.hit();
            return self.start_election(now.uptime, "all zxids of the epoch are used");
        };
        let header = TxnHeader { session, cxid, zxid, time_ms: now.wall_ms };
        decide(leading, zxid, &mut |txn, digest| log.append(&TxnEntry { header, txn, digest }, now.uptime));
        self.logged(log, now.wall_ms, from, reads);
    }

    /// Forwards a request to the leader. Apache's leaders need the client's identities (`who`). Requests of
    /// the learner itself have none.
    fn forward(&mut self, request: ForwardedRequest<'_>, who: Option<&Identities>) {
        let Role::Following(following) = &self.role else { unreachable!("only a learner forwards") };
        let auth = who.map(|who| who.encoded().clone());
        let message = Message { auth, ..Message::with(PacketKind::Request, Zxid(-1), request.to_vec()) };
        self.commands.push(Command::Send(following.link, message));
    }

    /// Opens a new session for a client.
    pub fn open_session(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, conn: ConnId, timeout_ms: i32) {
        if !self.admits(false, now.uptime) {
            return self.enqueue(conn, Item::Close { conn });
        }
        let session = self.session_ids.next(|id| tree.sessions().contains_key(&id));
        let asker = PendingClient { conn, xid: Xid(0), op: OpCode::CreateSession };
        match &mut self.role {
            Role::Leading(_) => self.create_session(tree, log, now, session, (timeout_ms, TxnOrigin::Client(asker))),
            Role::Following(following) => {
                // The id of a new session is unique by itself.
                let (xid, op, body) = (asker.xid, asker.op.code(), &timeout_ms.to_be_bytes());
                following.forward(session, Forwarded { number: xid, asker, reads: None, charge: charge(0, None) });
                self.forward(ForwardedRequest { session, xid, op, body }, None);
            }
            _ => self.open_read_only(now, conn, session, timeout_ms),
        }
    }

    /// Creates a session. The leader knows it from now on, before the transaction is applied here (as
    /// Apache's leader does). A learner may apply the transaction earlier and forward the client's next
    /// request.
    fn create_session(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        session: SessionId,
        (timeout_ms, from): (i32, TxnOrigin),
    ) {
        self.append_txn(log, now, (session, Xid(0)), (from, None), |leading, _, append| {
            let owner = match from {
                TxnOrigin::Client(asker) => Some(Owner::Client(asker.conn)),
                TxnOrigin::Learner(link) => Some(Owner::Learner(link)),
                TxnOrigin::Nobody => None,
            };
            leading.sessions.open(session, millis(timeout_ms), owner, now.uptime);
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
        match &mut self.role {
            Role::Following(following) if known => {
                // Requests that still arrive on the client's earlier connection must not be forwarded after
                // this packet. The leader would order them after requests that the client has sent through
                // other servers in the meantime.
                let before = following.clients.remove(&id);
                following.renewals.entry(id).or_default().push_back((conn, timeout_ms));
                let asked = ActiveSession { session: id, timeout_ms }.to_vec();
                let message = Message::with(PacketKind::Revalidate, Zxid(-1), asked);
                self.commands.push(Command::Send(following.link, message));
                if let Some((before, _)) = before {
                    self.enqueue(before, Item::Close { conn: before });
                }
            }
            _ if known => {
                let sessions = self.own_sessions();
                let renewed =
                    sessions.and_then(|own| own.move_to(id, millis(timeout_ms), Owner::Client(conn), now.uptime));
                if let Some(Some(Owner::Client(before))) = renewed {
                    self.enqueue(before, Item::Close { conn: before });
                }
                self.enqueue(conn, Item::Session { conn, opened: renewed.map(|_| (id, timeout_ms)) });
            }
            _ => self.enqueue(conn, Item::Session { conn, opened: None }),
        }
    }

    /// Handles the leader's reply to a learner that asked about a session.
    pub(super) fn revalidated(&mut self, message: &Message) {
        let Role::Following(following) = &mut self.role else { return };
        let Ok(Revalidated { session, valid }) = Revalidated::decode(message.bytes()) else { return };
        let Some(waiting) = following.renewals.get_mut(&session) else { return };
        let Some((conn, timeout_ms)) = waiting.pop_front() else { return };
        if waiting.is_empty() {
            following.renewals.remove(&session);
        }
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
        let alone = self.options.ensemble.is_alone(self.options.me);
        self.serving && !self.is_stale() && (!is_leader || self.options.leader_serves || alone) || self.is_read_only()
    }

    /// The sessions whose timeouts this member watches: on a leader all, without a quorum those of its read-only
    /// clients.
    fn own_sessions(&mut self) -> Option<&mut Sessions> {
        match (&mut self.role, &mut self.read_only) {
            (Role::Leading(leading), _) => Some(&mut leading.sessions),
            (_, ReadOnly::On(sessions)) => Some(sessions),
            _ => None,
        }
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
        } else if let Some(own) = self.own_sessions() {
            sessions.iter().for_each(|session| own.touch(*session, now));
        }
    }

    /// Closes expired sessions, a limited number at a time, and returns them. Does nothing on a learner.
    pub fn expire(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) -> Vec<SessionId> {
        let Role::Leading(leading) = &self.role else { return self.expire_read_only(now) };
        let room = CLOSING_MAX.saturating_sub(leading.sessions.closing()).min(EXPIRE_STEP);
        let expired = if self.serving { leading.sessions.expired(now.uptime, room) } else { Vec::new() };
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
        expired
    }

    /// The earliest time at which [`Replica::expire`] has something to do. `None` while too many sessions are
    /// being closed.
    pub fn next_expiry(&self) -> Option<Duration> {
        match &self.role {
            Role::Leading(leading) if self.serving && leading.sessions.closing() < CLOSING_MAX => {
                leading.sessions.deadline()
            }
            _ => self.next_read_only_expiry(),
        }
    }

    /// Deletes an empty container or an expired TTL node, one at a time. Does nothing unless this member
    /// leads.
    pub fn reap(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        let Role::Leading(leading) = &mut self.role else { return };
        if !self.serving || mutation::is_on(Mutation::NothingIsReaped) {
            return;
        }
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
            Role::Leading(leading) if self.serving && !mutation::is_on(Mutation::NothingIsReaped) => {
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
                    return self.refuse(link, "a REVALIDATE that cannot be decoded");
                };
                self.counters.revalidated += 1;
                let renewed = leading.sessions.move_to(session, millis(timeout_ms), Owner::Learner(link), now.uptime);
                let answer = Revalidated { session, valid: renewed.is_some() }.to_vec();
                let answer = Message::with(PacketKind::Revalidate, message.zxid, answer);
                leading.renewals.push_back((self.epochs.last, link, answer));
                if let Some(Some(Owner::Client(before))) = renewed {
                    self.enqueue(before, Item::Close { conn: before });
                }
                self.answer_renewals();
            }
            _ => self.forwarded(tree, log, now, link, message),
        }
    }

    /// Sends the answers to learners' questions about sessions that wait for no proposal any more.
    pub(super) fn answer_renewals(&mut self) {
        let Role::Leading(leading) = &mut self.role else { return };
        // The mutation stands for the whole bug: a request of an earlier connection takes the place of a later one.
        let proposed = match mutation::is_on(Mutation::RequestsKeepTheirClientsNumbers) {
            true => Zxid(i64::MAX),
            false => leading.leadership.proposed(),
        };
        while let Some((_, link, answer)) = leading.renewals.pop_front_if(|(waits_for, ..)| *waits_for <= proposed) {
            self.commands.push(Command::Send(link, answer));
        }
    }

    fn forwarded(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, link: LinkId, message: &Message) {
        let Ok(ForwardedRequest { session, xid, op, body }) = ForwardedRequest::decode(message.bytes()) else {
            return self.refuse(link, "a request that cannot be decoded");
        };
        let Role::Leading(leading) = &mut self.role else { return };
        let request_id = (session, xid);
        match OpCode::from_code(op) {
            Some(OpCode::Sync) => {
                let mut actions = Vec::new();
                leading.leadership.sync(link, &mut actions);
                self.lead(now.uptime, actions);
            }
            Some(OpCode::CreateSession) if !leading.sessions.learner_may_open(link, session) => {
                self.refused(log, now, request_id, link, ErrorCode::SessionMoved);
            }
            Some(OpCode::CreateSession) => match Decoder::new(body).int() {
                Ok(timeout_ms) => {
                    self.create_session(tree, log, now, session, (timeout_ms, TxnOrigin::Learner(link)));
                }
                Err(_) => self.refuse(link, "a session without a timeout"),
            },
            Some(op) if crate::requests::is_write(op) => match leading.sessions.check_learner(link, session) {
                Ok(()) => {
                    let (who, from) = (&Identities::from_encoded(message.auth.clone()), TxnOrigin::Learner(link));
                    self.order(tree, log, now, Ordered { session, who, cxid: xid, from, op, body, reads: None });
                }
                Err(error) => self.refused(log, now, request_id, link, error),
            },
            // What is left of a write that was shed while it waited for admission.
            Some(OpCode::Error) => self.refused(log, now, request_id, link, ErrorCode::ThrottledOp),
            _ => self.refused(log, now, request_id, link, ErrorCode::Unimplemented),
        }
    }

    fn refused(
        &mut self,
        log: &mut GroupCommit,
        now: Now,
        request_id: (SessionId, Xid),
        link: LinkId,
        error: ErrorCode,
    ) {
        self.append_txn(log, now, request_id, (TxnOrigin::Learner(link), None), |_, _, append| {
            append(Txn::Error(error.code()), None);
        });
    }

    /// Disconnects a learner that sent an invalid packet.
    fn refuse(&mut self, link: LinkId, what: &str) {
        self.lead(Duration::ZERO, vec![leadership::LeaderAction::Drop(link, format!("it sent {what}"))]);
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
    pub(super) fn session_closed(&mut self, session: SessionId) -> Option<ConnId> {
        match &mut self.role {
            Role::Leading(leading) => match leading.sessions.close(session)? {
                Owner::Client(conn) => Some(conn),
                Owner::Learner(_) => None,
            },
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
