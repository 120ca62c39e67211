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
//! **Not here**: the protocol on the link ([`corral_zab::learner`]), and when transactions are applied.

use super::{PendingClient, WaitingSync};
use crate::requests::ReadsWithWrite;
use crate::requests::session::ConnId;
use corral_proto::keeper::Features;
use corral_proto::peer::learner::ActiveSession;
use corral_proto::{Jute, ServerId, SessionId, TxnHeader, Xid, Zxid};
use corral_zab::LinkId;
use corral_zab::message::Message;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Upper bound for the active sessions in one reply to a ping, in bytes. Each takes 12. Apache's leaders close the link
/// after a packet of more than 2 MiB.
pub(super) const ACTIVE_SESSIONS_BYTES_MAX: usize = 12 << 16;

/// Who waits for a reply of the leader.
pub(super) enum Requester<T> {
    /// A client of this member.
    Client(T),
    /// The observer on this link, if this member is an observer master.
    Observer(LinkId),
}

/// The connection of a session's client, and the timeout that it has negotiated.
#[derive(Clone, Copy)]
pub(super) struct SessionClient {
    pub(super) conn: ConnId,
    pub(super) timeout_ms: i32,
}

/// A client's `sync` that the leader has not answered yet.
struct PendingSync {
    client: PendingClient,
    path: Option<Box<str>>,
    charge: usize,
}

pub(super) struct FollowerState {
    pub(super) link: LinkId,
    /// The sessions of the clients connected here, with their timeouts in ms.
    pub(super) clients: BTreeMap<SessionId, SessionClient>,
    /// Requests that were forwarded to the leader, by session and in order.
    forwarded: BTreeMap<SessionId, VecDeque<Forwarded>>,
    /// The sum of the charges for these and for `syncs`.
    pub(super) forwarded_charge: usize,
    /// Clients that want to resume a session, and that wait until the leader confirms it. With the timeout in
    /// ms.
    pub(super) renewals: BTreeMap<SessionId, VecDeque<Requester<SessionClient>>>,
    /// Clients that wait for the leader's reply to their `sync`.
    syncs: VecDeque<Requester<PendingSync>>,
    /// Clients whose `sync` the leader has answered. They wait until everything up to the zxid is applied
    /// here.
    pub(super) synced: VecDeque<WaitingSync>,
    /// Sessions that were active since the last report to the leader, with their timeouts in ms.
    pub(super) touched_sessions: BTreeMap<SessionId, i32>,
    /// On an observer master: the link behind which each resumed session is. That is `link` for its own clients.
    pub(super) session_links: BTreeMap<SessionId, LinkId>,
    /// When the leader has begun to synchronize this learner.
    pub(super) synchronizes_since: Option<Duration>,
    /// The write extensions of ClickHouse Keeper that the leader has announced.
    pub(super) leaders_features: Features,
}

/// A request that was forwarded to the leader and has not come back.
pub(super) struct Forwarded {
    pub(super) number: Xid,
    pub(super) client: PendingClient,
    /// The reads that are answered before it.
    pub(super) reads: Option<ReadsWithWrite>,
    /// The memory that it takes here, on the link and at the leader, in bytes.
    pub(super) charge: usize,
}

impl FollowerState {
    pub(super) fn new(link: LinkId) -> FollowerState {
        FollowerState {
            link,
            clients: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            forwarded_charge: 0,
            renewals: BTreeMap::new(),
            syncs: VecDeque::new(),
            synced: VecDeque::new(),
            touched_sessions: BTreeMap::new(),
            session_links: BTreeMap::new(),
            synchronizes_since: None,
            leaders_features: Features::NONE,
        }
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

    /// Returns true if a request of this connection waits for the leader, or a `sync` for the tree.
    pub(super) fn has_unanswered(&self, conn: ConnId, session: SessionId) -> bool {
        self.forwarded.contains_key(&session)
            || self
                .syncs
                .iter()
                .any(|requester| matches!(requester, Requester::Client(sync) if sync.client.conn == conn))
            || self.synced.iter().any(|sync| sync.client.conn == conn)
    }

    /// Records a request of `session` that is sent to the leader.
    pub(super) fn forward(&mut self, session: SessionId, request: Forwarded) {
        self.forwarded_charge += request.charge;
        self.forwarded.entry(session).or_default().push_back(request);
    }

    /// Records a `sync` that is sent to the leader.
    pub(super) fn forward_sync(&mut self, client: PendingClient, path: Option<Box<str>>, charge: usize) {
        self.forwarded_charge += charge;
        self.syncs.push_back(Requester::Client(PendingSync { client, path, charge }));
    }

    /// Records the `sync` of an observer that is sent to the leader.
    pub(super) fn forward_observers_sync(&mut self, link: LinkId) {
        self.syncs.push_back(Requester::Observer(link));
    }

    /// The leader has answered the oldest `sync`, when it had committed everything up to `committed`. Returns the link
    /// of the observer that has asked, if it was one.
    pub(super) fn sync_answered(&mut self, committed: Zxid) -> Option<LinkId> {
        match self.syncs.pop_front()? {
            Requester::Observer(link) => Some(link),
            Requester::Client(PendingSync { client, path, charge }) => {
                self.forwarded_charge -= charge;
                self.synced.push_back(WaitingSync { zxid: committed, client, path });
                None
            }
        }
    }

    /// Forgets the requests of a session that has ended. If a leader has left one of them unanswered, its charge ends
    /// here.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.session_links.remove(&session);
        let requests = self.forwarded.remove(&session).unwrap_or_default();
        self.forwarded_charge -= requests.iter().map(|request| request.charge).sum::<usize>();
    }

    /// The local client that requested this transaction, with the reads to answer before it. `None` if no
    /// local client did.
    pub(super) fn take_requesting_client(
        &mut self,
        header: &TxnHeader,
    ) -> Option<(PendingClient, Option<ReadsWithWrite>)> {
        let waiting = self.forwarded.get_mut(&header.session)?;
        let request = waiting.pop_front_if(|request| request.number == header.cxid);
        if waiting.is_empty() {
            self.forwarded.remove(&header.session);
        }

        let Forwarded { client, reads, charge, .. } = request?;
        self.forwarded_charge -= charge;
        Some((client, reads))
    }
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
