//! The writes and `sync` requests of clients. A learner forwards them to its leader. On the leader, those of its own
//! clients and the forwarded ones meet in [`Replica::sequence`].
//!
//! **Invariants**: a request is not carried out if another connection owns its session. Every forwarded
//! request becomes a transaction, even if only an error, because the learner waits for one. Apache's learners
//! forward requests without decoding them, so nothing that a client chooses closes a link.
//!
//! **Not here**: how a request becomes a transaction ([`crate::requests::sequencer`]), the life cycle of sessions
//! ([`super::sessions::life_cycle`]), connections ([`crate::clients::worker`]).

use super::following::{FAILING_DELETE, request_packet};
use super::leading::LeaderState;
use super::reconfig::check_reconfig;
use super::unanswered::Forwarded;
use super::{Now, PendingClient, Replica, Reply, Role, TxnOrigin, TxnSource, WaitingSync, charge};
use crate::clients::hold::ReleaseReason;
use crate::options::LocalSessions;
use crate::requests::identity::Identities;
use crate::requests::prepared::PreparedWrite;
use crate::requests::refusal::Refusal;
use crate::requests::sequencer::TxnContext;
use crate::requests::session::{ConnId, Owner};
use crate::requests::{ReadsWithWrite, WriteRequest, creates_ephemeral, is_write};
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::GroupCommit;
use corral_proto::jute::Decoder;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Jute, OpCode, Request, SessionId, TreeDigest, Txn, TxnEntry, TxnHeader, Zxid};
use corral_zab::leadership::Leadership;
use corral_zab::message::Message;
use corral_zab::{LinkId, Round};
use std::sync::Arc;
use std::time::Duration;

/// A write that a leader is about to sequence.
pub(super) struct Unsequenced<'a> {
    pub(super) source: TxnSource,
    pub(super) identities: &'a Identities,
    pub(super) op: OpCode,
    pub(super) body: &'a [u8],
    pub(super) prepared: Option<PreparedWrite<'a>>,
}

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

impl Replica {
    /// Handles a write or a `sync` ([`OpCode::Sync`]) of a client. Drops the request if its session is gone,
    /// closing, or owned by another connection. The connection is then being closed anyway.
    pub fn request(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: &WriteRequest<'_>) {
        if !self.is_serving() {
            assert!(!self.clients.is_holding(), "writes wait for admission during a hold");
            return self.answer_read_only(tree, request);
        }
        let WriteRequest { conn, session, op, .. } = *request;
        if self.is_handing_over() {
            let client = self.pending_client(request, Reply::Result);
            return self.drop_write(TxnOrigin::Client(client));
        }

        let Some(scope) = self.scope_of(tree, log, now, request) else { return };
        if scope == Scope::Global && !self.claim(tree, conn, session) {
            return;
        }

        // A ZooKeeper leader has not logged the move. A client relies on a `sync` to learn the fate of its old writes,
        // so the member that may still have them must find it in the history by then.
        if op == OpCode::Sync
            && self.options.peer.has_failover()
            && self.clients.attachments.take_unlogged_move(session)
        {
            let body = FAILING_DELETE.to_vec();
            let write = WriteRequest { op: OpCode::Delete, body: &body, prepared: None, reads: &[], ..*request };
            self.submit(tree, log, now, &write, Reply::Nothing);
        }
        self.submit(tree, log, now, request, if scope == Scope::Refused { Reply::Refusal } else { Reply::Result });
    }

    /// Returns true if `conn` may send requests for a global session. After a change of leader, the session has no
    /// owner until it is resumed or its first request comes.
    fn claim(&mut self, tree: &Tree, conn: ConnId, session: SessionId) -> bool {
        if matches!(&self.role, Role::Leading(leading) if leading.sessions.is_owned_by(conn, session)) {
            return true;
        }
        let Some(client) = self.clients.attachments.client(session).filter(|client| client.conn == conn) else {
            return false;
        };

        let has_moved = match &mut self.role {
            Role::Leading(leading) => match leading.sessions.claim(Owner::Client(conn), session) {
                // The transaction that closes the session also closes the connection.
                Err(ErrorCode::SessionExpired) => return false,
                claimed => claimed.is_err(),
            },
            Role::Following(following) => {
                following.touched_sessions.insert(session, client.timeout_ms);
                self.options.peer.has_observer_masters && !following.claim(tree, session, following.link())
            }
            Role::Idle => false,
        };
        if has_moved {
            self.clients.release(conn, session, ReleaseReason::SessionMoved);
        }
        !has_moved
    }

    /// Sequences or forwards a request that its connection may send.
    fn submit(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: &WriteRequest<'_>, reply: Reply) {
        let client = self.pending_client(request, reply);
        match self.role {
            Role::Leading(_) => self.request_as_leader(tree, log, now, request, client),
            Role::Following(_) => self.request_as_learner(request, client),
            Role::Idle => self.drop_write(TxnOrigin::Client(client)),
        }
    }

    /// Drops a write because the leadership has ended or is about to. Its connection must not continue without it.
    pub(super) fn drop_write(&mut self, from: TxnOrigin) {
        if let TxnOrigin::Client(client) = from
            && self.options.peer.has_failover()
        {
            self.clients.release(client.conn, client.session, ReleaseReason::WriteLost);
        }
    }

    /// Refuses a write or a `sync` of a read-only client, or closes its session.
    fn answer_read_only(&mut self, tree: &Tree, request: &WriteRequest<'_>) {
        if self.clients.is_read_only() && self.clients.local_sessions.is_owned_by(request.conn, request.session) {
            let error = if request.op == OpCode::CloseSession { 0 } else { ErrorCode::NotReadOnly.code() };
            self.answer_locally(tree, request, error);
        }
    }

    /// Takes the request of a leader's own client.
    fn request_as_leader(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        request: &WriteRequest<'_>,
        client: PendingClient,
    ) {
        let WriteRequest { session, identities, xid, op, body, prepared, .. } = *request;
        let Role::Leading(leading) = &mut self.role else { return };
        leading.sessions.touch(session, now.uptime);
        if op == OpCode::Sync {
            return self.sync(tree, client, sync_path(body));
        }

        let reads = ReadsWithWrite::of(request, &mut self.block);
        let source = TxnSource { session, cxid: xid, from: TxnOrigin::Client(client), reads };
        self.sequence(tree, log, now, Unsequenced { source, identities, op, body, prepared });
    }

    /// Sequences a write that this member had forwarded to its predecessor.
    pub(super) fn sequence_forwarded(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, write: Forwarded) {
        let Forwarded { number, client, packet, reads, .. } = write;
        let PendingClient { conn, session, op, .. } = client;
        let body = ForwardedRequest::decode(packet.bytes()).expect("it was encoded here").body;
        let source = TxnSource { session, cxid: number, from: TxnOrigin::Client(client), reads };

        if op == OpCode::CreateSession {
            let timeout_ms = Decoder::new(body).int().expect("it was encoded here");
            self.create_session(tree, log, now, source, timeout_ms, Owner::Client(conn));
        } else if self.clients.local_sessions.timeout(session).is_some() || self.claim(tree, conn, session) {
            let identities = Identities::from_encoded(packet.auth.clone());
            self.sequence(tree, log, now, Unsequenced { source, identities: &identities, op, body, prepared: None });
        }
    }

    /// Forwards the request of a learner's client, and records it so that the leader's response can be matched.
    fn request_as_learner(&mut self, request: &WriteRequest<'_>, client: PendingClient) {
        let WriteRequest { session, identities, xid, op, body, .. } = *request;
        let Role::Following(following) = &mut self.role else { return };

        let is_numbered = !mutation::is_on(Mutation::RequestsKeepTheirClientsNumbers);
        let number = if is_numbered { self.request_numbers.next() } else { xid };
        if op == OpCode::Sync {
            let path = sync_path(body).map(Arc::from);
            return following.forward_sync(client, path, number, Some(identities), &mut self.actions);
        }

        let forwarded = ForwardedRequest { session, xid: number, op: op.code(), body };
        let packet =
            request_packet(self.block.put(forwarded.encoded_len(), |out| forwarded.encode(out)), Some(identities));
        let reads = ReadsWithWrite::of(request, &mut self.block);
        let charge = charge(body.len() + identities.encoded().len(), reads.as_ref());
        following.forward(Forwarded { number, client, packet, reads, charge }, &mut self.actions);
    }

    /// Returns true on a leader that has ordered a reconfiguration which ends its leadership.
    fn is_handing_over(&self) -> bool {
        self.zab.leadership().is_some_and(Leadership::is_resigning)
    }

    /// Replies to a `sync` of a leader's own client when everything that was ordered before it is applied, and a
    /// quorum has followed this leader since (R8).
    pub(super) fn sync(&mut self, tree: &Tree, client: PendingClient, path: Option<&str>) {
        let Role::Leading(leading) = &mut self.role else { return };
        let is_early = mutation::is_on(Mutation::SyncsAreAnsweredAtOnce);
        let zxid = if is_early { Zxid::ZERO } else { self.zab.epochs().last };
        let asks_nobody = mutation::is_on(Mutation::SyncsAskNoQuorum);
        let round = if asks_nobody { Round::default() } else { self.zab.request_round(None) };

        leading.syncs_charge += sync_charge(path);
        // Most requests that share a round have the same path.
        let same = leading.syncs.back().and_then(|last| last.path.clone().filter(|last| Some(&**last) == path));
        leading.syncs.push_back(WaitingSync { zxid, round, client, path: same.or_else(|| path.map(Arc::from)) });
        self.answer_syncs(tree);
    }

    /// Replies to the `sync` requests whose zxid is in the tree now, and that need no further proof.
    pub(super) fn answer_syncs(&mut self, tree: &Tree) {
        let applied = tree.last_applied();
        let mut reply = |sync: WaitingSync| {
            self.clients.output().reply(sync.client, applied, 0, &Response::Sync(sync.path.as_deref()), false);
        };

        match &mut self.role {
            Role::Leading(leading) => {
                // The commit of a later transaction is as good as the round.
                let is_proven =
                    |sync: &WaitingSync| self.zab.committed() > sync.zxid || self.zab.is_confirmed(sync.round);
                while let Some(sync) = leading.syncs.pop_front_if(|sync| sync.zxid <= applied && is_proven(sync)) {
                    leading.syncs_charge -= sync_charge(sync.path.as_deref());
                    reply(sync);
                }
            }
            Role::Following(following) => {
                while let Some(sync) = following.synced.pop_front_if(|sync| sync.zxid <= applied) {
                    reply(sync);
                }
            }
            Role::Idle => {}
        }
    }

    /// Turns a write into the next transaction, and appends that to the open batch of the log.
    pub(super) fn sequence(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: Unsequenced<'_>) {
        if matches!(request.source.from, TxnOrigin::Client(client) if client.reply == Reply::Refusal) {
            return self.append_error(log, now, request.source, ErrorCode::SessionExpired);
        }
        if request.op == OpCode::Reconfig {
            return self.reconfigure(tree, log, now, request);
        }

        let Unsequenced { source, identities, op, body, prepared } = request;
        let session = source.session;
        if op == OpCode::CloseSession {
            return self.close_session(tree, log, now, source);
        }

        self.append_txn(log, now, source, |leading, zxid, append| {
            let context = TxnContext { zxid, time_ms: now.wall_ms, session, identities };
            match prepared {
                Some(write) => leading.sequencer.sequence(tree, context, write, append),
                None => leading.sequencer.decode_and_sequence(tree, context, op, body, append),
            }
        });

        if let Role::Leading(leading) = &mut self.role
            && let Some(refusal) = leading.sequencer.take_refusal()
        {
            self.stats.refusals().record(refusal, session, identities);
        }
    }

    /// Decides a `reconfig` request, and appends the resulting transaction to the log.
    fn reconfigure(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: Unsequenced<'_>) {
        let Unsequenced { source, identities, body, .. } = request;
        let session = source.session;
        let checked = check_reconfig(&self.zab, session, body);

        let mut accepted = None;
        self.append_txn(log, now, source, |leading, zxid, append| {
            let next = match checked {
                Ok(next) => next.with_version(zxid),
                Err(error) => return append(Txn::Error(error.code()), None),
            };

            let text = next.to_string();
            let context = TxnContext { zxid, time_ms: now.wall_ms, session, identities };
            match leading.sequencer.reconfigure(tree, context, &text) {
                Ok(txn) => {
                    accepted = Some(next);
                    append(txn, leading.sequencer.digest(tree, &txn));
                }
                Err(error) => append(Txn::Error(error.code()), None),
            }
        });

        if let Some(next) = accepted {
            self.step(now.uptime, |zab, out| zab.reconfigure(next, out));
        }
    }

    /// Assigns the next zxid and appends a transaction to the log. `decide` provides the transaction.
    pub(super) fn append_txn(
        &mut self,
        log: &mut GroupCommit,
        now: Now,
        source: TxnSource,
        decide: impl FnOnce(&mut LeaderState, Zxid, &mut dyn FnMut(Txn<'_>, Option<TreeDigest>)),
    ) {
        let Some(zxid) = self.step(now.uptime, |zab, out| zab.assign_zxid(now.uptime, out)) else {
            return self.drop_write(source.from);
        };
        let Role::Leading(leading) = &mut self.role else { unreachable!("only a leader assigns zxids") };

        let TxnSource { session, cxid, from, reads } = source;
        let header = TxnHeader { session, cxid, zxid, time_ms: now.wall_ms };
        decide(leading, zxid, &mut |txn, digest| log.append(&TxnEntry { header, txn, digest }, now.uptime));
        assert_eq!(log.last(), zxid, "each assigned zxid is logged");
        let work = leading.sequencer.take_search_work();
        self.logged(log, now.wall_ms, from, reads);

        // Searches fill the write window, so that a series of them cannot keep this core from its other work.
        self.proposals.charge_newest(work).expect("it was just logged");
    }

    /// Appends the transaction of a request that fails without being decided.
    pub(super) fn append_error(&mut self, log: &mut GroupCommit, now: Now, source: TxnSource, error: ErrorCode) {
        self.append_txn(log, now, source, |_, _, append| append(Txn::Error(error.code()), None));
    }

    pub(super) fn on_synced(&mut self, now: Duration) {
        let Role::Following(following) = &mut self.role else { return };
        let Some((_, learner)) = self.zab.learner() else { return };
        if let Some(observer) = following.sync_answered(learner.committed()) {
            self.step(now, |zab, out| zab.sync(now, observer, out));
        }
    }

    /// Returns true if clients may have sessions here. A leader may serve only its learners (`leaderServes`).
    pub fn takes_clients(&self) -> bool {
        if self.clients.is_read_only() {
            return true;
        }

        let is_leader = matches!(self.role, Role::Leading(_));
        let serves_clients = !is_leader || self.options.leader_serves || self.options.peer.is_standalone;
        self.is_serving() && !self.zab.is_stale() && serves_clients && !self.is_handing_over()
    }

    /// Returns true if this member may append transactions of its own.
    pub(super) fn can_propose(&self) -> bool {
        self.is_serving() && self.zab.accepts_proposals() && !self.zab.is_stale() && !self.may_be_deposed()
    }

    /// Deletes an empty container or an expired TTL node, one at a time. Does nothing unless this member
    /// leads.
    pub fn reap(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        if self.next_reaping().is_none() {
            return;
        }
        let Role::Leading(leading) = &mut self.role else { return };
        let Some(id) = leading.reaper.step(tree, now.uptime, now.wall_ms) else { return };

        let path = tree.path(id);
        if leading.sequencer.is_settled(tree, &path) {
            self.append_txn(log, now, TxnSource::LEADER, |leading, zxid, append| {
                let txn = leading.sequencer.delete_container(tree, zxid, &path);
                append(txn, leading.sequencer.digest(tree, &txn));
            });
        }
    }

    /// The earliest time at which [`Replica::reap`] has something to do.
    pub fn next_reaping(&self) -> Option<Duration> {
        match &self.role {
            Role::Leading(leading) if self.can_propose() && !mutation::is_on(Mutation::NothingIsReaped) => {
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
                for active in ActiveSession::list(message.bytes()) {
                    leading.on_active_session(active.session, active.timeout_ms, Owner::Learner(link), now.uptime);
                }
            }
            PacketKind::Revalidate => self.revalidate(now.uptime, link, message),
            _ if !self.zab.accepts_proposals() => {}
            _ => self.on_forwarded_request(tree, log, now, link, message),
        }
    }

    fn on_forwarded_request(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, link: LinkId, message: &Message) {
        // The header is written by the learner, not by its client.
        let Ok(ForwardedRequest { session, xid, op, body }) = ForwardedRequest::decode(message.bytes()) else {
            return self.refuse(now.uptime, link, "a request without a header");
        };
        let Role::Leading(leading) = &mut self.role else { return };

        // Apache's learners hold back all later writes until a transaction has this session and cxid.
        let source = TxnSource { session, cxid: xid, from: TxnOrigin::Nobody, reads: None };
        match OpCode::from_code(op) {
            Some(OpCode::Sync) => self.step(now.uptime, |zab, out| zab.sync(now.uptime, link, out)),
            Some(OpCode::CreateSession) if !leading.sessions.learner_may_open(link, session) => {
                self.append_error(log, now, source, ErrorCode::SessionMoved);
            }
            Some(OpCode::CreateSession) => {
                let Ok(timeout_ms) = Decoder::new(body).int() else {
                    return self.append_error(log, now, source, ErrorCode::MarshallingError);
                };
                self.create_session(tree, log, now, source, timeout_ms, Owner::Learner(link));
            }
            Some(op) if is_write(op) => {
                let identities = Identities::from_encoded(message.auth.clone());
                if let Err(error) = leading.sessions.check_learner(link, session) {
                    if op != OpCode::CloseSession && leading.closed_sessions.contains(session) {
                        self.stats.refusals().record(Refusal::ExpiredSession, session, &identities);
                    }

                    // A session that this leader neither knows nor has closed may be a local one of the learner.
                    let is_local = self.options.local_sessions != LocalSessions::Off
                        && leading.sessions.timeout(session).is_none()
                        && !leading.closed_sessions.contains(session);
                    if !is_local || creates_ephemeral(op, body) {
                        return self.append_error(log, now, source, error);
                    }
                }

                self.sequence(
                    tree,
                    log,
                    now,
                    Unsequenced { source, identities: &identities, op, body, prepared: None },
                );
                if op == OpCode::CloseSession {
                    self.keep_order_of_close(tree, log, now, link, session);
                }
            }
            // What is left of a write that was shed while it waited for admission.
            Some(OpCode::Error) => {
                let has_moved = leading.sessions.check_learner(link, session) == Err(ErrorCode::SessionMoved);
                let error = if has_moved { ErrorCode::SessionMoved } else { ErrorCode::ThrottledOp };
                self.append_error(log, now, source, error);
            }
            _ => self.append_error(log, now, source, ErrorCode::Unimplemented),
        }
    }

    /// Disconnects a learner that sent an invalid packet.
    pub(super) fn refuse(&mut self, now: Duration, link: LinkId, what: &str) {
        self.step(now, |zab, out| zab.drop_learner(now, link, format!("it sent {what}"), out));
    }
}

fn sync_charge(path: Option<&str>) -> usize {
    charge(path.map_or(0, str::len), None)
}

fn sync_path(body: &[u8]) -> Option<&str> {
    match Request::decode(OpCode::Sync, body) {
        Ok(Request::Sync(path)) => path,
        other => unreachable!("workers check that the request is a sync, but it is {other:?}"),
    }
}
