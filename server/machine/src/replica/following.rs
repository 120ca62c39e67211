//! The state that a learner keeps for its clients. It forwards their writes to the leader and matches them with the
//! leader's proposals.
//!
//! A forwarded request comes back as a transaction with the same session and cxid, in the order in which requests were
//! sent. The cxid is not the client's own: clients restart their numbering on each connection, so a request that
//! reached the leader through another member may have the same one. Instead, each member numbers its requests from a
//! range of 2^24 that its server id modulo 128 selects, starting at a random offset ([`RequestNumbers`]). Members whose
//! ids differ modulo 128 never use the same number. Members whose ids are equal modulo 128 share a range, so a
//! collision between them is unlikely but possible.
//!
//! The reply to a forwarded `sync` is a separate packet, also in order. The client gets its reply when everything that
//! was committed before it has been applied here.
//!
//! **Invariants**: the forwarded charge is the sum of the charges of the requests that wait for the leader; a resumed
//! session goes only to the connection whose revalidation was the last one sent.
//!
//! **Not here**: the protocol on the link ([`corral_zab::learner`]), and when transactions are applied.

use super::actions::ActionQueue;
use super::outbox::Outbox;
use super::service::LocalClients;
use super::unanswered::{Forwarded, ForwardedWrites, Unanswered};
use super::{PendingClient, WaitingSync, charge};
use crate::requests::identity::Identities;
use crate::requests::session::{ConnId, Renewal};
use bytes::Bytes;
use corral_engine::Tree;
use corral_proto::keeper::Features;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest, Revalidated};
use corral_proto::request::PathVersion;
use corral_proto::{ErrorCode, Jute, OpCode, Request, ServerId, SessionId, Txn, Xid, Zxid};
use corral_zab::dialect::SessionNotice;
use corral_zab::message::Message;
use corral_zab::{LinkId, PeerOptions, Round};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Upper bound for the active sessions in one reply to a ping, in bytes. Each takes 12. Apache's leaders close the link
/// after a packet of more than 2 MiB.
pub(super) const ACTIVE_SESSIONS_BYTES_MAX: usize = 12 << 16;

/// Who waits for a reply of the leader.
enum Requester<T> {
    Client(T),
    /// The observer on this link, if this member is an observer master.
    Observer(LinkId),
}

/// A client's `sync` that the leader has not answered yet.
struct PendingSync {
    client: PendingClient,
    path: Option<Arc<str>>,
    charge: usize,
}

pub(super) struct FollowerState {
    link: LinkId,
    /// The leader and the round of its election, unless this member is an observer.
    pub(super) leader: Option<(ServerId, i64)>,
    pub(super) writes: ForwardedWrites,
    /// The sum of the charges for `syncs`.
    syncs_charge: usize,
    /// Clients that want to resume a session, and that wait until the leader confirms it.
    renewals: BTreeMap<SessionId, VecDeque<Requester<Renewal>>>,
    /// Clients that wait for the leader's reply to their `sync`.
    syncs: VecDeque<Requester<PendingSync>>,
    /// Clients whose `sync` the leader has answered. They wait until everything up to the zxid is applied
    /// here.
    pub(super) synced: VecDeque<WaitingSync>,
    /// Sessions that were active since the last report to the leader, with their timeouts in ms.
    pub(super) touched_sessions: BTreeMap<SessionId, i32>,
    /// On an observer master: the link behind which each session is that has been resumed or has written here. That is
    /// `link` for its own clients.
    session_links: BTreeMap<SessionId, LinkId>,
    /// When the leader has begun to synchronize this learner.
    pub(super) synchronizes_since: Option<Duration>,
    /// The write extensions of ClickHouse Keeper that the leader has announced.
    pub(super) leaders_features: Features,
}

impl FollowerState {
    pub(super) fn new(link: LinkId, leader: Option<(ServerId, i64)>) -> FollowerState {
        FollowerState {
            link,
            leader,
            writes: ForwardedWrites::default(),
            syncs_charge: 0,
            renewals: BTreeMap::new(),
            syncs: VecDeque::new(),
            synced: VecDeque::new(),
            touched_sessions: BTreeMap::new(),
            session_links: BTreeMap::new(),
            synchronizes_since: None,
            leaders_features: Features::NONE,
        }
    }

    /// The link to the leader, or to the observer master.
    pub(super) fn link(&self) -> LinkId {
        self.link
    }

    /// The bytes that are charged for the requests that wait for the leader.
    pub(super) fn forwarded_charge(&self) -> usize {
        debug_assert!(!self.syncs.is_empty() || self.syncs_charge == 0, "only requests that wait are charged");
        self.writes.charge() + self.syncs_charge
    }

    /// Ends this role, and returns what its own clients still wait for.
    pub(super) fn into_unanswered(self) -> Unanswered {
        let mut unanswered = Unanswered { writes: self.writes, ..Unanswered::default() };
        for sync in self.synced {
            unanswered.push_sync(sync.client, sync.path);
        }
        for requester in self.syncs {
            if let Requester::Client(sync) = requester {
                unanswered.push_sync(sync.client, sync.path);
            }
        }

        for requester in self.renewals.into_values().flatten() {
            if let Requester::Client(renewal) = requester {
                unanswered.renewals.push(renewal);
            }
        }
        unanswered
    }

    /// Copies of a `ping` to the leader that report the sessions which were active since the last report.
    pub(super) fn with_active_sessions(&mut self, ping: &Message) -> Vec<Message> {
        let mut data = Vec::new();
        for (session, timeout_ms) in std::mem::take(&mut self.touched_sessions) {
            ActiveSession { session, timeout_ms }.encode(&mut data);
        }

        let ping_with =
            |part: &[u8]| Message { auth: ping.auth.clone(), ..Message::with(ping.kind, ping.zxid, part.to_vec()) };
        if data.is_empty() {
            return vec![ping_with(&[])];
        }
        data.chunks(ACTIVE_SESSIONS_BYTES_MAX).map(ping_with).collect()
    }

    /// Reports these sessions now, and asks for a confirmation.
    pub(super) fn send_report(&mut self, actions: &mut ActionQueue) {
        let mut pings = self.with_active_sessions(&Message::NOTICE);
        let last = SessionNotice::Report.attach(pings.pop().expect("there is at least one"));
        for ping in pings.into_iter().chain([last]) {
            actions.send(self.link, ping);
        }
    }

    /// Returns true if a request of this connection waits for the leader, or a `sync` for the tree.
    pub(super) fn has_unanswered(&self, conn: ConnId, session: SessionId) -> bool {
        self.writes.has_session(session)
            || self
                .syncs
                .iter()
                .any(|requester| matches!(requester, Requester::Client(sync) if sync.client.conn == conn))
            || self.synced.iter().any(|sync| sync.client.conn == conn)
    }

    pub(super) fn forward(&mut self, request: Forwarded, actions: &mut ActionQueue) {
        actions.send(self.link, request.packet.clone());
        self.writes.push(request);
    }

    pub(super) fn forward_sync(
        &mut self,
        client: PendingClient,
        path: Option<Arc<str>>,
        number: Xid,
        who: Option<&Identities>,
        actions: &mut ActionQueue,
    ) {
        let body = Request::Sync(path.as_deref()).to_vec();
        let request = ForwardedRequest { session: client.session, xid: number, op: OpCode::Sync.code(), body: &body };
        actions.send(self.link, request_packet(request.to_vec().into(), who));

        let charge = charge(body.len() + who.map_or(0, |who| who.encoded().len()), None);
        self.syncs_charge += charge;
        self.syncs.push_back(Requester::Client(PendingSync { client, path, charge }));
    }

    /// The leader has answered the oldest `sync`, when it had committed everything up to `committed`. Returns the link
    /// of the observer that sent it, if it was one.
    pub(super) fn sync_answered(&mut self, committed: Zxid) -> Option<LinkId> {
        match self.syncs.pop_front()? {
            Requester::Observer(link) => Some(link),
            Requester::Client(PendingSync { client, path, charge }) => {
                self.syncs_charge -= charge;
                debug_assert!(self.synced.back().is_none_or(|last| last.zxid <= committed), "syncs wait in order");
                self.synced.push_back(WaitingSync { zxid: committed, round: Round::default(), client, path });
                None
            }
        }
    }

    /// Requests the revalidation of a session that a client wants to resume here.
    pub(super) fn request_revalidation(
        &mut self,
        session: SessionId,
        renewal: Renewal,
        options: &PeerOptions,
        actions: &mut ActionQueue,
    ) {
        if options.has_observer_masters {
            self.session_links.insert(session, self.link);
        }
        self.renewals.entry(session).or_default().push_back(Requester::Client(renewal));

        let body = ActiveSession { session, timeout_ms: renewal.timeout_ms }.to_vec();
        let message = Message::with(PacketKind::Revalidate, Zxid(-1), body).with_last_seen(renewal.seen);
        actions.send(self.link, message.with_public_password(renewal.has_public_password));
    }

    /// Passes the result of a revalidation to whoever waits for it. Returns the session with its client, if that is
    /// connected here and has resumed it.
    pub(super) fn on_revalidated(
        &mut self,
        message: &Message,
        actions: &mut ActionQueue,
        outbox: &mut Outbox,
    ) -> Option<(SessionId, Renewal)> {
        let Revalidated { session, valid } = Revalidated::decode(message.bytes()).ok()?;
        let waiting = self.renewals.get_mut(&session)?;
        let requester = waiting.pop_front().expect("a session is listed only while a revalidation is pending");

        let is_latest = waiting.is_empty();
        if is_latest {
            self.renewals.remove(&session);
        }
        if !valid {
            self.session_links.remove(&session);
        }

        match requester {
            Requester::Observer(link) => actions.send(link, message.clone()),
            Requester::Client(client) if !valid => outbox.reject_session(client.conn),
            // The session has been resumed again meanwhile, here or on an observer. The leader cannot tell these apart.
            Requester::Client(client) if !is_latest => outbox.close(client.conn),
            Requester::Client(renewal) => return Some((session, renewal)),
        }
        None
    }

    /// Forgets the requests of a session that has ended. If a leader has left one of them unanswered, its charge ends
    /// here.
    pub(super) fn session_closed(&mut self, session: SessionId) {
        self.touched_sessions.remove(&session);
        self.session_links.remove(&session);
        self.writes.forget(session);
    }
}

/// The packet with an encoded [`ForwardedRequest`]. Apache's leaders need the client's identities (`who`).
/// Requests of the learner itself have none.
pub(super) fn request_packet(request: Bytes, who: Option<&Identities>) -> Message {
    let auth = who.map(|who| who.encoded().clone());
    Message { auth, ..Message::with(PacketKind::Request, Zxid(-1), request) }
}

pub(super) fn create_session_packet(session: SessionId, timeout_ms: i32) -> Message {
    let body = timeout_ms.to_be_bytes();
    let request = ForwardedRequest { session, xid: Xid(0), op: OpCode::CreateSession.code(), body: &body };
    request_packet(request.to_vec().into(), None)
}

/// The requests that an observer master passes between its observers and its leader (`observerMasterPort`).
///
/// The leader takes them for this follower's own. A write comes back in the stream of transactions. The replies to
/// `sync` and to a session's revalidation come in order, so they are matched with the queues of this follower's own
/// clients.
///
/// **Invariant**: a request is not carried out if its session has moved, also between this member and its observers,
/// which the leader cannot tell apart. (Apache's observer masters forward it.) The observer is told, so that it closes
/// the connection, and a client that is still there reconnects.
///
/// **Not here**: relaying transactions ([`corral_zab`]).
impl FollowerState {
    /// Handles an observer's packet about sessions or requests. The error describes a malformed packet.
    pub(super) fn on_observer_request(
        &mut self,
        tree: &Tree,
        link: LinkId,
        message: Message,
        clients: &mut LocalClients,
        actions: &mut ActionQueue,
    ) -> Result<(), &'static str> {
        match message.kind {
            PacketKind::Ping => {
                let active = ActiveSession::list(message.bytes()).map(|active| (active.session, active.timeout_ms));
                self.touched_sessions.extend(active);
            }
            PacketKind::Revalidate => {
                let Ok(ActiveSession { session, .. }) = ActiveSession::decode(message.bytes()) else {
                    return Err("a REVALIDATE that cannot be decoded");
                };
                self.session_links.insert(session, link);
                self.renewals.entry(session).or_default().push_back(Requester::Observer(link));

                actions.send(self.link, message);
                clients.close_attached(session);
            }
            _ => self.relay_request(tree, link, message, actions)?,
        }
        Ok(())
    }

    /// Returns true if a write of `session` from behind `link` may go on. The first write takes a session that has not
    /// been resumed here, because two members may have held a connection of it.
    pub(super) fn claim(&mut self, tree: &Tree, session: SessionId, link: LinkId) -> bool {
        if let Some(owner) = self.session_links.get(&session) {
            return *owner == link;
        }

        // A local session cannot move, and may end without a transaction.
        if tree.sessions().contains_key(&session) {
            self.session_links.insert(session, link);
        }
        true
    }

    /// Passes an observer's write or `sync` to the leader. A write whose session has moved is replaced by one that
    /// fails.
    fn relay_request(
        &mut self,
        tree: &Tree,
        link: LinkId,
        mut message: Message,
        actions: &mut ActionQueue,
    ) -> Result<(), &'static str> {
        let Ok(request) = ForwardedRequest::decode(message.bytes()) else {
            return Err("a request without a header");
        };

        if request.op == OpCode::Sync.code() {
            self.syncs.push_back(Requester::Observer(link));
        } else if !self.claim(tree, request.session, link) {
            actions.send(link, SessionNotice::Moved(request.session).to_message());

            let failing = failing_substitute(request);
            message = Message { auth: message.auth, ..Message::with(PacketKind::Request, message.zxid, failing) };
        }

        actions.send(self.link, message);
        Ok(())
    }
}

/// Encodes a substitute for a request that must not be executed, but whose learner waits for a transaction. Every
/// leader turns the deletion of an invalid path into an error.
pub fn failing_substitute(request: ForwardedRequest<'_>) -> Vec<u8> {
    ForwardedRequest { op: OpCode::Delete.code(), body: &FAILING_DELETE.to_vec(), ..request }.to_vec()
}

pub(super) const FAILING_DELETE: Request<'static> = Request::Delete(PathVersion { path: "", version: -1 });

/// Returns true if an observer master may have replaced the request of this transaction, because its session had
/// moved. The master says so in another packet, which is lost with the link.
pub(super) fn may_be_substituted(options: &PeerOptions, txn: &Txn<'_>) -> bool {
    options.has_observer_masters && matches!(txn, Txn::Error(code) if *code == ErrorCode::BadArguments.code())
}

/// Numbers the requests that this member forwards, from the range for its id modulo 128. Each process starts at a
/// random offset, which makes a collision with an earlier process, or with a member that shares the range, unlikely.
pub(super) struct RequestNumbers {
    me: i32,
    last: i32,
}

/// How many numbers each member has. Far fewer requests are in flight.
const NUMBERS: i32 = 1 << 24;

impl RequestNumbers {
    pub(super) fn new(me: ServerId, seed: u64) -> RequestNumbers {
        RequestNumbers { me: (me.0 % 128) as i32, last: (seed % NUMBERS as u64) as i32 }
    }

    /// Never 0, which is the number of the transactions that the leader itself makes for a session.
    pub(super) fn next(&mut self) -> Xid {
        self.last = self.last % (NUMBERS - 1) + 1;
        self.last()
    }

    pub(super) fn last(&self) -> Xid {
        Xid(self.me * NUMBERS + self.last)
    }
}

const _: () = assert!(NUMBERS as u64 * 128 == 1 << 31, "a number fits into a positive xid");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_begin_anew_without_zero() {
        let mut numbers = RequestNumbers::new(ServerId(128), NUMBERS as u64 - 3);
        assert_eq!([numbers.next(), numbers.next(), numbers.next()].map(|xid| xid.0), [NUMBERS - 2, NUMBERS - 1, 1]);
        assert_eq!(RequestNumbers::new(ServerId(127), 7).next(), Xid(127 * NUMBERS + 8));
    }
}
