//! The state that a leader keeps for clients: the sessions of the whole ensemble, and the outstanding transactions.
//!
//! **Invariants**: the reply to a revalidation never overtakes the commit of an earlier request; at most
//! [`WAITING_MAX`] handshakes wait for a transaction.
//!
//! **Not here**: when transactions are committed ([`corral_zab`]), requests of clients ([`super::writes`]).

use super::actions::ActionQueue;
use super::outbox::Outbox;
use super::service::LocalClients;
use super::sessions::closing::{CLOSING_TIMEOUT_MS, Closings};
use super::sessions::expiry::ExpiryGuard;
use super::sessions::resumption::{Resumer, Resumption};
use super::unanswered::Unanswered;
use super::{ReplicaOptions, TxnSource, WaitingSync, millis};
use crate::clients::hold::ReleaseReason;
use crate::requests::reaper::Reaper;
use crate::requests::sequencer::Sequencer;
use crate::requests::session::{ConnId, Owner, Sessions};
use crate::requests::session_mark::is_marked;
use crate::traffic::namespaces::{Names, Namespaces};
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_proto::{SessionId, Zxid};
use corral_zab::dialect::Dialect;
use corral_zab::message::Message;
use corral_zab::{LinkId, PeerOptions, Round};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Upper bound for the handshakes that wait for a transaction.
/// Further clients are refused, and try another server. Each waiting one takes 24 bytes.
const WAITING_MAX: usize = 4096;
/// Upper bound for waiting resumptions, which take 16 MiB. Further clients are refused, and further learners dropped.
const RESUMPTIONS_MAX: usize = 1 << 18;

/// The reply to a learner's revalidation, which waits until everything up to `zxid` is applied.
struct WaitingRenewal {
    zxid: Zxid,
    link: LinkId,
    reply: Message,
}

pub struct LeaderState {
    pub(super) sessions: Sessions,
    /// Only with local sessions.
    pub(super) closed_sessions: ClosedSessions,
    pub(super) closings: Closings,
    pub(super) expiry: ExpiryGuard,
    pub(super) resumptions: VecDeque<Resumption>,
    pub(super) sequencer: Sequencer,
    pub(super) reaper: Reaper,
    /// The size in bytes of the newest, the smallest and the largest proposal.
    pub proposal_bytes: Option<[usize; 3]>,
    /// `sync` requests of this leader's own clients.
    pub(super) syncs: VecDeque<WaitingSync>,
    pub(super) syncs_charge: usize,
    /// Answers to learners whose clients resume a session. Each waits until everything up to the zxid is applied. If
    /// it overtook an earlier request of the session, Apache's learners would take that for a request of the new
    /// connection.
    renewals: VecDeque<WaitingRenewal>,
    /// Connections whose handshake waits until the zxid is applied ([`super::sessions::life_cycle`]).
    handshakes: Vec<(Zxid, ConnId)>,
    /// It has refused clients, so their sessions get their full timeout again before any expires.
    pub(super) was_stale: bool,
    /// After a pause, the round that proves that this member still leads.
    pub(super) round_after_pause: Round,
}

impl LeaderState {
    pub(super) fn new(options: &ReplicaOptions, namespaces: &Names, now: Duration) -> LeaderState {
        let mut sequencer = Sequencer::new(options.access.clone(), options.rules);
        sequencer.share_namespaces(namespaces.clone());

        LeaderState {
            sessions: Sessions::new(options.peer.tick).with_leases(options.peer.dialect == Dialect::Corral),
            closed_sessions: ClosedSessions::new(&options.peer),
            closings: Closings::default(),
            expiry: ExpiryGuard::default(),
            resumptions: VecDeque::new(),
            sequencer,
            reaper: Reaper::new(options.reaping, now),
            was_stale: false,
            round_after_pause: Round::default(),
            handshakes: Vec::new(),
            proposal_bytes: None,
            syncs: VecDeque::new(),
            syncs_charge: 0,
            renewals: VecDeque::new(),
        }
    }

    /// Gives all sessions in the tree their full timeout, except for those that an earlier leader has begun to close.
    pub(super) fn serve(&mut self, tree: &Tree, now: Duration) {
        for (id, timeout_ms) in tree.sessions() {
            self.sessions.open(*id, millis(*timeout_ms), None, now);
            if *timeout_ms == CLOSING_TIMEOUT_MS {
                self.sessions.start_closing(*id);
                self.closings.push(TxnSource::of_session(*id));
            }
        }
    }

    /// Queues the reply to a learner's revalidation until everything up to `zxid` is applied.
    pub(super) fn defer_renewal(&mut self, zxid: Zxid, link: LinkId, reply: Message) {
        self.renewals.push_back(WaitingRenewal { zxid, link, reply });
    }

    /// Sends the replies to the revalidations whose transactions are in the `tree`.
    pub(super) fn answer_renewals(&mut self, tree: &Tree, actions: &mut ActionQueue) {
        // The mutation stands for the whole bug: a request of an earlier connection takes the place of a later one.
        let is_early = mutation::is_on(Mutation::RequestsKeepTheirClientsNumbers);
        while let Some(renewal) = self.renewals.pop_front_if(|it| it.zxid <= tree.last_applied() || is_early) {
            actions.send(renewal.link, renewal.reply);
        }
    }

    pub(super) fn deferred_renewals(&self) -> usize {
        self.renewals.len()
    }

    /// A member has reported this global session as active. A mark on its timeout says that the client has its
    /// automatic password, unless the client has moved on.
    pub(super) fn on_active_session(&mut self, session: SessionId, timeout_ms: i32, by: Owner, now: Duration) {
        if !self.sessions.touch(session, now) {
            self.expiry.on_dead_session();
        } else if is_marked(timeout_ms) && self.sessions.lacks_mark(session, by) {
            self.queue_resumption(Resumption::of_mark(session));
        }
    }

    /// Returns false if too many wait already.
    pub(super) fn queue_resumption(&mut self, resumption: Resumption) -> bool {
        let has_space = self.resumptions.len() < RESUMPTIONS_MAX;
        if has_space {
            self.resumptions.push_back(resumption);
        }
        has_space
    }

    /// Lets a handshake wait until `seen` is applied. Closes its connection if too many wait already.
    pub(super) fn defer_handshake(&mut self, conn: ConnId, seen: Zxid, outbox: &mut Outbox) {
        if self.handshakes.len() < WAITING_MAX {
            self.handshakes.push((seen, conn));
        } else {
            outbox.close(conn);
        }
    }

    /// Resumes the handshakes whose transaction is in the tree now.
    pub(super) fn resume_handshakes(&mut self, tree: &Tree, outbox: &mut Outbox) {
        for (_, conn) in self.handshakes.extract_if(.., |(seen, _)| *seen <= tree.last_applied()) {
            outbox.resume_handshake(conn);
        }
    }

    /// Takes the `sync` requests and the resumptions that wait, because the leadership ends.
    pub(super) fn take_unanswered(&mut self) -> Unanswered {
        let mut unanswered = Unanswered::default();
        for sync in self.syncs.drain(..) {
            unanswered.push_sync(sync.client, sync.path);
        }
        for resumption in self.resumptions.drain(..) {
            if let Resumer::Client(renewal) = resumption.by {
                unanswered.renewals.push(renewal);
            }
        }
        unanswered
    }

    /// Tells the held `clients` what only this leader knows of their sessions, and returns the waiting handshakes to
    /// their workers.
    pub(super) fn leave_to_hold(&self, clients: &mut LocalClients) {
        for (session, attachment) in clients.attachments.iter_mut() {
            attachment.has_moved |= matches!(self.sessions.owner(session), Some(Owner::Learner(_)));
        }
        for (_, conn) in &self.handshakes {
            clients.output().resume_handshake(*conn);
        }
        for client in self.closings.clients() {
            clients.release(client.conn, client.session, ReleaseReason::WriteLost);
        }
    }

    pub(super) fn record_proposal(&mut self, bytes: usize) {
        let [_, min, max] = self.proposal_bytes.unwrap_or([bytes; 3]);
        self.proposal_bytes = Some([bytes, min.min(bytes), max.max(bytes)]);
    }
}

/// What operators can see.
impl LeaderState {
    pub fn is_closing(&self, session: SessionId) -> bool {
        self.sessions.is_closing(session)
    }

    /// The sessions by the time at which they expire.
    pub fn expiries(&self) -> Vec<(Duration, Vec<SessionId>)> {
        self.sessions.buckets().collect()
    }

    pub fn quota_refusals(&self) -> Namespaces {
        self.sequencer.quota_refusals().clone()
    }

    pub fn pending_syncs(&self) -> usize {
        self.syncs.len()
    }

    pub fn deferred_handshakes(&self) -> usize {
        self.handshakes.len()
    }

    pub fn waiting_resumptions(&self) -> usize {
        self.resumptions.len()
    }
}

/// The global sessions that a leader has closed, for as long as a learner may serve without knowing that.
pub(super) struct ClosedSessions {
    keep: Duration,
    ids: BTreeSet<SessionId>,
    by_time: VecDeque<(Duration, SessionId)>,
}

impl ClosedSessions {
    fn new(options: &PeerOptions) -> ClosedSessions {
        // Twice a lease, because an observer master stands between some learners and the leader.
        ClosedSessions {
            keep: 2 * options.tick * (options.sync_limit + 1),
            ids: BTreeSet::new(),
            by_time: VecDeque::new(),
        }
    }

    pub(super) fn contains(&self, id: SessionId) -> bool {
        self.ids.contains(&id)
    }

    pub(super) fn insert(&mut self, id: SessionId, now: Duration) {
        while let Some((_, old)) = self.by_time.pop_front_if(|(closed, _)| *closed + self.keep < now) {
            self.ids.remove(&old);
        }
        self.ids.insert(id);
        self.by_time.push_back((now, id));
        assert!(self.ids.len() <= self.by_time.len(), "each closed session is forgotten in time");
    }
}
