//! The requests of this member's clients that wait for a leader. They outlast a role if the clients are held.
//!
//! **Invariant**: the charge of the forwarded writes is the sum of their own charges.
//!
//! **Not here**: forwarding them ([`super::following`]), and sending them again ([`super::failover`]).

use super::PendingClient;
use crate::requests::ReadsWithWrite;
use crate::requests::session::{ConnId, Renewal};
use corral_engine::mutation::{self, Mutation};
use corral_proto::{SessionId, TxnHeader, Xid};
use corral_zab::message::Message;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A request that was forwarded to the leader and has not come back.
pub(super) struct Forwarded {
    pub(super) number: Xid,
    pub(super) client: PendingClient,
    /// Its packet, for a later leader.
    pub(super) packet: Message,
    /// The reads that are answered before it.
    pub(super) reads: Option<ReadsWithWrite>,
    /// The memory that it takes here, on the link and at the leader, in bytes.
    pub(super) charge: usize,
}

/// The writes that were forwarded to the leader, by session and in order.
#[derive(Default)]
pub(super) struct ForwardedWrites {
    by_session: BTreeMap<SessionId, VecDeque<Forwarded>>,
    charge: usize,
}

impl ForwardedWrites {
    pub(super) fn charge(&self) -> usize {
        debug_assert!(!self.by_session.is_empty() || self.charge == 0, "only requests that wait are charged");
        self.charge
    }

    pub(super) fn has_session(&self, session: SessionId) -> bool {
        self.by_session.contains_key(&session)
    }

    pub(super) fn clients_of(&self, session: SessionId) -> impl Iterator<Item = PendingClient> {
        self.by_session.get(&session).into_iter().flatten().map(|request| request.client)
    }

    pub(super) fn push(&mut self, request: Forwarded) {
        self.charge += request.charge;
        self.by_session.entry(request.client.session).or_default().push_back(request);
    }

    /// The local client that requested this transaction, with the reads to answer before it. `None` if no
    /// local client did.
    pub(super) fn take_requesting_client(
        &mut self,
        header: &TxnHeader,
    ) -> Option<(PendingClient, Option<ReadsWithWrite>)> {
        let waiting = self.by_session.get_mut(&header.session)?;
        debug_assert!(!waiting.is_empty(), "a session is listed only while it has forwarded requests");
        let request = waiting.pop_front_if(|request| request.number == header.cxid);
        if waiting.is_empty() {
            self.by_session.remove(&header.session);
        }

        let Forwarded { client, reads, charge, .. } = request?;
        self.charge -= charge;
        Some((client, reads))
    }

    /// Forgets the requests of a session, and releases their charge.
    pub(super) fn forget(&mut self, session: SessionId) {
        let requests = self.by_session.remove(&session).unwrap_or_default();
        self.charge -= requests.iter().map(|request| request.charge).sum::<usize>();
    }
}

pub(super) struct UnansweredSync {
    pub(super) client: PendingClient,
    pub(super) path: Option<Arc<str>>,
}

/// A request that is sent again.
pub(super) enum Resend {
    Write(Forwarded),
    Sync(UnansweredSync),
}

impl Resend {
    pub(super) fn client(&self) -> PendingClient {
        match self {
            Resend::Write(write) => write.client,
            Resend::Sync(sync) => sync.client,
        }
    }
}

/// The requests that a role leaves unanswered, except for the writes that have their proposal.
#[derive(Default)]
pub(super) struct Unanswered {
    pub(super) writes: ForwardedWrites,
    /// For each connection, in order.
    pub(super) syncs: BTreeMap<ConnId, VecDeque<UnansweredSync>>,
    pub(super) renewals: Vec<Renewal>,
}

impl Unanswered {
    pub(super) fn push_sync(&mut self, client: PendingClient, path: Option<Arc<str>>) {
        self.syncs.entry(client.conn).or_default().push_back(UnansweredSync { client, path });
    }

    /// The writes and `sync` requests in the order in which they were taken, and the handshakes.
    pub(super) fn into_requests(self) -> (Vec<Resend>, Vec<Renewal>) {
        let writes = self.writes.by_session.into_values().flatten().map(Resend::Write);
        let mut requests: Vec<Resend> = writes.chain(self.syncs.into_values().flatten().map(Resend::Sync)).collect();
        requests.sort_unstable_by_key(|request| request.client().order);
        if mutation::is_on(Mutation::HeldWritesAreReordered) {
            requests.reverse();
        }
        (requests, self.renewals)
    }
}
