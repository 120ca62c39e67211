//! One member of the ensemble, as a state machine. Its input is requests, messages of other members,
//! durability notices and the time. Its output is log records, actions, commits and replies. It opens no
//! socket and no file, and it reads no clock and no random source.
//!
//! The protocol is a [`ZabPeer`]. The replica adds the tree and the sessions. A standalone server always leads, and its
//! writes take the same path. This file applies committed transactions, and others handle the events:
//!
//! - `protocol` drives ZAB and follows its changes of role, and `failover` carries requests from one role to the next;
//! - `writes` sequences or forwards requests;
//! - `sessions` opens, moves, keeps and ends sessions.
//!
//! They coordinate parts that own their state:
//!
//! - `service`: whether clients are served. `hold` and `read_only` decide when that changes;
//! - `leading`, `following`, `unanswered`: what a leader or a learner keeps for clients, until its role ends;
//! - `proposals`: the transactions that are logged but not applied;
//! - `verification`: the checks that the tree is what the member claims;
//! - `capacity`: the size to which the voters' memory lets the tree grow;
//! - `outbox`, `actions`: the output for the workers and for the caller;
//! - `stats`, `txn_ages`: the metrics.
//!
//! `reconfig` maintains `/zookeeper/config`, `keeper` negotiates the extensions of ClickHouse Keeper, and `barrier`
//! confirms a commit point for a backup.
//!
//! A write takes these steps on the leader:
//!
//! 1. The leader checks the request against the tree and the outstanding transactions, assigns a zxid, and
//!    encodes the transaction into the open batch of the log.
//! 2. [`Replica::replicate`] takes the transaction as a slice of the batch, and the learners are sent the same slice.
//!    This happens when the batch goes to the disk, or earlier if the disk is busy.
//! 3. When the batch is durable, [`Replica::durable`] counts this as the leader's own acknowledgement.
//! 4. [`Replica::apply`] applies what a quorum has acknowledged, in order, from these slices, and creates the
//!    replies.
//!
//! **Invariants**: a member applies only what is committed. What is committed is durable on a quorum and,
//! unless this member leads, also here. Proposals are applied in the order of their zxids, each once.
//! Requests of a session keep their order. A reply is created only when its transaction is in the tree.
//! Clients are served only by a leader whose epoch is established, or by a learner that has caught up with
//! it. Read-only clients are the exception.
//!
//! **Not here**: threads, the log's disk ([`corral_engine::txnlog::Log`]), the connections of clients
//! ([`crate::clients::worker`]) and of members (`corral_server::process`).

mod actions;
mod barrier;
mod capacity;
mod failover;
mod following;
mod hold;
mod keeper;
mod leading;
mod outbox;
mod proposals;
mod protocol;
mod read_only;
mod reconfig;
mod service;
mod sessions;
mod stats;
mod txn_ages;
mod unanswered;
mod verification;
mod writes;

pub use barrier::Confirmation;
pub use following::failing_substitute;
pub use hold::Hold;
pub use leading::LeaderState;
pub use outbox::Outbox;
pub use reconfig::with_logged_change;
pub use service::LocalClients;
pub use sessions::intervention::Intervention;
pub use stats::{ElectionCounters, ReplicaCounters, StatsRecorder};
pub use txn_ages::TxnTimes;

use crate::clients::changes::Changes;
use crate::clients::delivery::Delivery;
use crate::clients::hold::ReleaseReason;
use crate::options::{AccessOptions, HoldOptions, LocalSessions, ReaperOptions, SequencerOptions, ThrottleOptions};
use crate::requests::answer::build_reply;
use crate::requests::authorizer::Authorizer;
use crate::requests::outstanding::Outstanding;
use crate::requests::session::ConnId;
use crate::requests::shared_block::SharedBlock;
use crate::requests::throttle::Throttle;
use crate::requests::{ReadsWithWrite, WriteRequest};
use actions::ActionQueue;
use barrier::Barrier;
use capacity::Capacities;
use corral_engine::Tree;
use corral_engine::history::session_secret::SessionSecret;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::{Applied, OnChange};
use corral_engine::txnlog::GroupCommit;
use corral_engine::txnlog::RecordRun;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, OpCode, SessionId, Txn, TxnEntry, Xid, Zxid};
use corral_zab::committed_log::CommittedLog;
use corral_zab::message::MemberEpochs;
use corral_zab::roster::Credentials;
use corral_zab::{Action, LinkId, Membership, PeerOptions, Restore, Round, ZabPeer};
use following::{FollowerState, RequestNumbers, may_be_substituted};
use proposals::{Proposal, Proposals};
use sessions::activity::Reports;
use sessions::attachments::ends_connection;
use sessions::closing::{CLOSING_TIMEOUT_MS, audit_deletions};
use sessions::life_cycle::SessionGate;
use std::sync::Arc;
use std::time::Duration;
use verification::Verifier;

/// What a write in flight is charged beside its own bytes: its entries in the queues of the replica, the sequencer and
/// the links.
const WRITE_OVERHEAD: usize = 256;

/// A request number that no client sends. A ZooKeeper follower answers a client's write with the next transaction that
/// has its session and its number, and some clients begin with 0.
pub const NO_REQUEST: Xid = Xid(-1);

/// The time of a step. The caller reads both clocks once per step.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Time since the server's start. It never goes back. All time-outs and measurements use it.
    pub uptime: Duration,
    /// Milliseconds since the Unix epoch, for the times that clients see.
    pub wall_ms: i64,
}

#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// The settings of the protocol. Its tick is also the unit of session expiry.
    pub peer: PeerOptions,
    /// The members at the start. A standalone server is the only one.
    pub membership: Membership,
    /// Whether a leader also serves clients (`leaderServes`).
    pub leader_serves: bool,
    pub early_commit: bool,
    /// How long this member must be without a quorum until it serves read-only clients. `None`: it never does.
    pub read_only_after: Option<Duration>,
    /// How clients are held through a change of leader.
    pub hold: HoldOptions,
    pub local_sessions: LocalSessions,
    /// The first session id to assign ([`crate::requests::session::first_id`]).
    pub first_session: SessionId,
    /// A random seed, for the throttle and for the numbers of forwarded requests.
    pub seed: u64,
    pub access: AccessOptions,
    /// Which optional features are on: TTL nodes, digests, quotas.
    pub rules: SequencerOptions,
    /// How the leader deletes empty containers and expired TTL nodes.
    pub reaping: ReaperOptions,
    /// How many sessions clients may open or resume here in a given time. `None`: any number.
    pub throttle: Option<ThrottleOptions>,
    pub cores: usize,
}

/// Bounds the work of one call of [`Replica::apply`].
#[derive(Clone, Copy, Debug)]
pub struct ApplyLimits {
    pub txns: usize,
    /// The total size of their records. The last transaction may exceed it.
    pub bytes: usize,
}

/// What the member keeps for its clients in the role of its peer.
enum Role {
    /// It has no leader, or is not connected to it yet.
    Idle,
    Following(Box<FollowerState>),
    Leading(Box<LeaderState>),
}

pub struct Replica {
    options: ReplicaOptions,
    /// For the reads that come with a write.
    access: Authorizer,
    zab: ZabPeer,
    role: Role,
    clients: LocalClients,
    session_gate: SessionGate,
    reports: Reports,
    /// No ZooKeeper member can have served in the last epoch.
    was_zookeeper_excluded: bool,
    /// The number of requests that its clients have sent.
    requests: u64,
    awaited_end: Option<SessionId>,
    barrier: Option<Barrier>,
    standalone_restore: Option<Restore>,
    request_numbers: RequestNumbers,
    proposed: Vec<(Xid, Zxid)>,
    /// For the reads that come with a write, and for forwarded requests.
    block: SharedBlock,
    proposals: Proposals,
    verifier: Verifier,
    capacities: Capacities,
    /// The output for other members and for the disk.
    actions: ActionQueue,
    stats: StatsRecorder,
}

struct TxnSource {
    session: SessionId,
    cxid: Xid,
    from: TxnOrigin,
    /// The reads that are answered right before the transaction is applied.
    reads: Option<ReadsWithWrite>,
}

impl TxnSource {
    /// A transaction that a leader creates by itself, for no session.
    const LEADER: TxnSource =
        TxnSource { session: SessionId::NONE, cxid: Xid(0), from: TxnOrigin::Nobody, reads: None };

    /// A transaction about a session that is none of its client's requests, such as a resumption or an expiry.
    const fn of_session(session: SessionId) -> TxnSource {
        TxnSource { session, cxid: NO_REQUEST, ..TxnSource::LEADER }
    }
}

/// Where a transaction came from, as far as this member must know.
#[derive(Clone, Copy)]
enum TxnOrigin {
    Client(PendingClient),
    /// A client of another member, a leader itself, or a client that is gone.
    Nobody,
}

/// A client that waits for a reply.
#[derive(Clone, Copy)]
struct PendingClient {
    conn: ConnId,
    session: SessionId,
    xid: Xid,
    op: OpCode,
    reply: Reply,
    /// The request's position among all requests of this member's clients.
    order: u64,
}

/// What a client is sent when its transaction is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reply {
    Result,
    /// The request would create an ephemeral node in a local session. Its transaction is an error that only holds the
    /// reply's place.
    Refusal,
    /// The member has made the request, to log that the session has moved here.
    Nothing,
}

/// A `sync` that is answered when everything up to `zxid` is applied, and on a leader when `round` is confirmed.
struct WaitingSync {
    zxid: Zxid,
    round: Round,
    client: PendingClient,
    path: Option<Arc<str>>,
}

impl Replica {
    /// Creates a member. `tree` must have everything in its log, and `history` has the newest transactions of
    /// the log. A standalone server leads at once. Sessions that were open before a restart get their full
    /// timeout again.
    pub fn new(
        options: ReplicaOptions,
        epochs: MemberEpochs,
        history: CommittedLog,
        tree: &mut Tree,
        now: Duration,
    ) -> Replica {
        let mut actions = ActionQueue::default();
        let mut zab =
            ZabPeer::new(options.peer, options.membership.clone(), epochs, history, now, actions.step_output());
        if options.early_commit {
            zab.enable_early_commit();
        }

        let throttle = options.throttle.map(|throttle| Throttle::new(throttle, options.seed, now));
        let mut replica = Replica {
            access: Authorizer::new(options.access.clone()),
            clients: LocalClients::new(&options, &zab, now),
            zab,
            role: Role::Idle,
            session_gate: SessionGate::new(options.first_session, throttle),
            reports: Reports::default(),
            was_zookeeper_excluded: false,
            requests: 0,
            awaited_end: None,
            barrier: None,
            standalone_restore: None,
            request_numbers: RequestNumbers::new(options.peer.me, options.seed),
            proposed: Vec::new(),
            block: SharedBlock::default(),
            proposals: Proposals::default(),
            verifier: Verifier::new(tree),
            capacities: Capacities::default(),
            actions,
            stats: StatsRecorder::default(),
            options,
        };

        if replica.options.peer.is_standalone {
            replica.role = Role::Leading(Box::new(LeaderState::new(&replica.options, replica.stats.namespaces(), now)));
            assert!(replica.serve(tree, now).is_none(), "a new member holds no clients");
        } else {
            reconfig::publish_members(&replica.zab, tree);
            replica.stats.on_unavailable(now, None);
            replica.step(now, |_, _| ());
        }
        replica
    }

    /// Takes the next records of the log, and sends them to the learners. They are slices of the memory that is written
    /// to the disk.
    pub fn replicate(&mut self, run: RecordRun) {
        for (zxid, record) in run.records() {
            self.proposals.attach_record(zxid, run.bytes().slice_ref(record));
            if let Role::Leading(leading) = &mut self.role {
                leading.record_proposal(record.len());
                self.stats.count_proposal();
            }
        }

        self.actions.broadcast(&mut self.zab, run);
    }

    pub fn durable_upto(&self) -> Zxid {
        self.zab.durable_upto()
    }

    /// The newest committed transaction. Unless this member leads, it is also durable here.
    pub fn committed(&self) -> Zxid {
        self.zab.committed()
    }

    /// Returns true while clients are served. Read-only clients do not count.
    pub fn is_serving(&self) -> bool {
        self.clients.is_serving()
    }

    pub fn has_committed(&self) -> bool {
        self.is_serving() && self.proposals.can_apply(&self.zab)
    }

    /// Sets whether a leader, too, applies only what is in its own log.
    pub fn set_waits_for_log(&mut self, waits: bool) {
        self.proposals.set_waits_for_log(waits);
    }

    /// Applies committed transactions to the tree and creates the replies, until one of the `limits` is reached.
    /// Passes the changes for watches to `on_change`, if that is given.
    pub fn apply(
        &mut self,
        tree: &mut Tree,
        limits: ApplyLimits,
        now: Duration,
        mut on_change: Option<&mut OnChange<'_>>,
    ) {
        let resumed_changes = std::mem::take(&mut self.clients.resumed_changes);
        if let Some(on_change) = &mut on_change {
            resumed_changes.iter().for_each(on_change);
        }

        let mut applied = None;
        let mut applied_bytes = 0;
        let mut prefetched = 0;
        for _ in 0..limits.txns {
            if !self.has_committed() || applied_bytes >= limits.bytes {
                break;
            }

            if prefetched == 0 {
                prefetched = self.proposals.prefetch(tree, self.outstanding_txns());
            }
            prefetched -= 1;

            // A `sync` is answered in order: after the writes before it, and before those after it.
            self.answer_syncs(tree);
            applied = self.proposals.front().map(|proposal| proposal.zxid);
            applied_bytes += self.apply_one(tree, now, on_change.as_deref_mut());
            self.compare(tree, now);
        }

        if let Some(upto) = applied {
            self.step(now, |zab, out| zab.applied(now, upto, out));
        }
        self.answer_waiting(tree);
    }

    /// Answers the `sync` requests, the handshakes and the reports that have waited for the tree or for a quorum.
    fn answer_waiting(&mut self, tree: &Tree) {
        self.answer_syncs(tree);
        if let Role::Leading(leading) = &mut self.role {
            leading.resume_handshakes(tree, self.clients.output());
            leading.answer_renewals(tree, &mut self.actions);
        }
        self.clients.answer_resumed(tree);
        if !self.reports.is_empty() {
            self.confirm_reports();
        }
    }

    /// The client of a request that is taken now.
    fn pending_client(&mut self, request: &WriteRequest<'_>, reply: Reply) -> PendingClient {
        let WriteRequest { conn, session, xid, op, .. } = *request;
        self.requests += 1;
        PendingClient { conn, session, xid, op, reply, order: self.requests }
    }

    /// Applies what is committed and starts to serve clients. If that ends a hold, the caller must pass it to
    /// [`Replica::resume_clients`] before any other event.
    #[must_use]
    pub fn serve(&mut self, tree: &mut Tree, now: Duration) -> Option<Hold> {
        if self.zab.serves() {
            self.catch_up(tree, self.committed(), now);
        }
        // The role may have ended since the peer requested this.
        if !self.zab.serves() {
            return None;
        }

        if !self.options.peer.is_standalone {
            // An epoch start is not a transaction, but clients may have seen its zxid on other members.
            tree.begin_epoch(Zxid::new(self.epochs().current, 0));
        }
        if tree.is_fuzzy() && self.may_have_skew() {
            tree.allow_skew();
        }
        tree.set_fuzzy(false);
        tree.set_tentative(false);
        if !self.options.rules.digests {
            tree.stop_digests();
        }
        let generation = tree.generation();
        reconfig::publish_members(&self.zab, tree);
        if tree.generation() != generation {
            self.clients.check_hold(hold::Event::TreeReplaced, &mut self.proposals);
        }
        self.check_position(tree);

        match &mut self.role {
            Role::Leading(leading) => {
                leading.serve(tree, now);
                leading.expiry.begin(&self.options.peer, self.was_zookeeper_excluded, now);
                leading.expiry.tick(&self.zab, now);
            }
            Role::Following(_) => {}
            _ => panic!("only a leader or a learner serves"),
        }

        self.update_capacity(now);
        let hold = self.clients.serve(tree);
        self.publish_features();
        self.stats.on_serving(&mut self.role, self.zab.epochs().current, now);

        // A tree that differs ends the role at once, which closes the held connections, too.
        self.compare(tree, now);
        assert!(!self.clients.is_holding(), "a hold is resumed before the next one begins");
        if self.is_serving() { hold } else { None }
    }

    /// While this member is being synchronized: the newest transaction that it can apply already. `None` if there is
    /// none.
    pub fn lags(&self) -> Option<Zxid> {
        if self.is_serving() || self.clients.is_read_only() || !self.follows() {
            return None;
        }

        let oldest = self.proposals.front()?;
        let limit = self.zab.catch_up_limit();
        (oldest.zxid <= limit).then_some(limit)
    }

    /// Returns true if this member is connected to its leader.
    pub fn follows(&self) -> bool {
        matches!(self.role, Role::Following(_))
    }

    /// Applies what is logged up to `upto` while no clients are served. If the leader's epoch is
    /// not established, these transactions may be undone later, like those that a restart finds in the log.
    pub fn catch_up(&mut self, tree: &mut Tree, upto: Zxid, now: Duration) {
        assert!(!self.is_serving(), "no clients are served, because they would miss changes");

        let mut prefetched = 0;
        while let Some(&Proposal { zxid, .. }) = self.proposals.front()
            && zxid <= upto
        {
            tree.set_tentative(true);
            if prefetched == 0 {
                prefetched = self.proposals.prefetch(tree, self.outstanding_txns());
            }
            prefetched -= 1;
            self.apply_tentatively(tree, now);
            self.step(now, |zab, out| zab.applied(now, zxid, out));
        }
    }

    /// What the sequencer knows about the proposals, if this member has sequenced them.
    fn outstanding_txns(&self) -> Option<&Outstanding> {
        match &self.role {
            Role::Leading(leading) if self.is_serving() => Some(leading.sequencer.outstanding()),
            _ => None,
        }
    }

    /// Applies the oldest proposal and creates its replies. Returns the size of its record. The caller tells the peer.
    fn apply_one(&mut self, tree: &mut Tree, now: Duration, on_change: Option<&mut OnChange<'_>>) -> usize {
        let Proposal { zxid, from, record, mut reads, .. } =
            self.proposals.pop().expect("the caller has checked that there is one");
        // On a leader, a quorum of others may be faster than the leader's own disk. A learner reports a
        // transaction as committed only when it is durable.
        let leads = matches!(self.role, Role::Leading(_));
        assert!(leads || zxid <= self.durable_upto(), "committed transactions are in the log");
        debug_assert!(!self.is_serving() || zxid <= self.committed(), "clients see only committed transactions");

        let (entry, parts) =
            TxnEntry::decode_with_parts(&record).expect("it was checked when received, or encoded here");
        assert!(entry.header.zxid == zxid, "the record has the zxid of its proposal");
        if matches!(from, TxnOrigin::Nobody) {
            self.stats.count_remote_txn();
            // A leader knows where the sessions of its own epoch are.
            if !(leads && self.is_serving() || mutation::is_on(Mutation::HeldWritesAreSentTwice)) {
                self.clients.attachments.on_remote_txn(&entry);
            }
        }

        if !mutation::is_on(Mutation::ReadsSeeTheWriteBehindThem)
            && let Some(reads) = reads.take()
        {
            self.clients.output().answer_reads(tree, &self.access, reads, self.stats.refusals());
        }
        if let Some(user) = &self.options.access.audited_by {
            audit_deletions(user, tree, &entry, &parts);
        }

        let is_own = leads && self.is_serving();
        let applied = match self.outstanding_txns() {
            Some(outstanding) => tree.apply_observed(&entry, &parts, outstanding.plan(zxid), on_change),
            None => tree.apply_observed(&entry, &parts, std::iter::empty(), on_change),
        };
        assert!(
            !is_own || entry.digest.is_none_or(|digest| digest == tree.digest()),
            "after {zxid} the tree has the digest that the leader predicted"
        );
        self.verifier.on_applied(tree);
        if !matches!(applied, Applied::Nothing) {
            for txn in parts.iter().chain([&entry.txn]) {
                self.stats.on_node_written(txn, self.options.rules.enforces_quotas);
            }
        }

        // Only the mutation leaves reads unanswered until now.
        if let Some(reads) = reads {
            self.clients.output().answer_reads(tree, &self.access, reads, self.stats.refusals());
        }
        debug_assert!(tree.last_applied() >= zxid, "a transaction is in the tree before it is answered");
        self.complete_request(&entry, &parts, &applied, from, now);

        if let Role::Leading(leading) = &mut self.role {
            leading.sequencer.applied(zxid);
        }
        record.len()
    }

    /// Updates the sessions after a transaction was applied, and replies to the local client that requested it.
    fn complete_request(
        &mut self,
        entry: &TxnEntry<'_>,
        parts: &[Txn<'_>],
        applied: &Applied,
        from: TxnOrigin,
        now: Duration,
    ) {
        let session = entry.header.session;
        let zxid = entry.header.zxid;
        if let Some(barrier) = &mut self.barrier {
            barrier.on_applied(&entry.header);
        }

        if let Txn::CreateSession { timeout_ms } = entry.txn {
            if timeout_ms == CLOSING_TIMEOUT_MS && matches!(from, TxnOrigin::Nobody) {
                return self.on_marked_as_closing(session);
            }
            self.session_opened(session, timeout_ms, from, now);
            if let TxnOrigin::Client(client) = from {
                self.clients.accept_global(client.conn, session, timeout_ms);
            }
            return;
        }

        let closes_session = matches!(entry.txn, Txn::CloseSession { .. });
        let former_owner = if closes_session { self.session_closed(session, now) } else { None };
        let TxnOrigin::Client(client) = from else {
            match former_owner {
                Some(conn) if self.clients.is_holding() => {
                    self.clients.output().release(conn, ReleaseReason::SessionEnded)
                }
                Some(conn) => self.clients.output().close(conn),
                None => {}
            }
            return;
        };

        if client.reply == Reply::Refusal {
            let error = ErrorCode::EphemeralOnLocalSession.code();
            self.clients.output().reply(client, zxid, error, &Response::Empty, false);
        } else if matches!(entry.txn, Txn::Error(code) if ends_connection(code)) {
            if self.clients.attachments.connection(session) == Some(client.conn) {
                self.clients.attachments.detach(session);
            }
            self.clients.output().close(client.conn);
        } else if self.clients.is_holding() && may_be_substituted(&self.options.peer, &entry.txn) {
            self.clients.release(client.conn, session, ReleaseReason::SessionMoved);
        } else if client.reply == Reply::Result {
            let (error, body) = build_reply(&entry.txn, parts, applied);
            self.clients.output().reply(client, zxid, error, &body, closes_session);
        }
    }

    /// Records that a transaction was appended to `log`. Its leader has created it at `created_ms`. `reads` are
    /// answered right before it is applied.
    fn logged(&mut self, log: &GroupCommit, created_ms: i64, from: TxnOrigin, reads: Option<ReadsWithWrite>) {
        let zxid = log.last();
        self.stats.on_logged(zxid, created_ms);

        let charge = charge(log.last_held(), reads.as_ref());
        self.proposals.push(zxid, from, reads, charge);
    }

    /// The bytes that are charged for writes in flight: on a leader those that are not applied yet, on a learner those
    /// that it has forwarded and that have not come back. The charge does not end with a write's connection.
    pub fn in_flight_bytes(&self) -> usize {
        match &self.role {
            Role::Following(following) => following.forwarded_charge(),
            Role::Leading(leading) => self.proposals.total_charge() + leading.syncs_charge,
            Role::Idle => self.proposals.total_charge(),
        }
    }

    /// The bytes that are on their way to a link, because an observer is sent only what is committed.
    pub fn bytes_owed_to(&self, link: LinkId) -> usize {
        let is_observer = self.zab.learner_master().is_some_and(|master| master.is_observer(link));
        if is_observer { self.proposals.total_charge() } else { 0 }
    }

    /// `jute.maxbuffer`.
    pub fn request_bytes_max(&self) -> usize {
        self.options.rules.removal_bytes_max
    }

    pub fn last_forwarded(&self) -> Xid {
        self.request_numbers.last()
    }

    /// Takes the numbers and zxids of the forwarded requests whose proposals have arrived.
    pub fn take_proposed(&mut self) -> impl Iterator<Item = (Xid, Zxid)> {
        self.proposed.drain(..)
    }

    /// Returns true if there are actions to carry out.
    pub fn has_actions(&self) -> bool {
        !self.actions.is_empty()
    }

    /// Returns true if one of them stores a membership. It must be carried out before the log is written or the tree
    /// changes.
    pub fn has_unstored_membership(&self) -> bool {
        self.actions.has_unstored_membership()
    }

    pub fn declare_founding(&mut self, now: Duration) {
        self.actions.discard_notifications();
        self.step(now, |zab, out| zab.declare_founding(now, out));
    }

    pub fn take_credentials(&mut self) -> Option<Credentials> {
        self.zab.take_credentials()
    }

    pub fn take_secret(&mut self) -> Option<SessionSecret> {
        self.zab.take_secret()
    }

    /// Takes the peer's actions since the last call that need sockets or files.
    pub fn take_actions(&mut self) -> Vec<Action> {
        self.actions.take()
    }

    /// Takes what must be delivered to worker `core` since the last call, including `changes`. `applied` is
    /// the time at which they were in the tree.
    pub fn take_delivery(&mut self, core: usize, changes: Option<&Arc<Changes>>, applied: Duration) -> Delivery {
        Delivery { changes: changes.cloned(), applied, ..self.clients.take_delivery(core) }
    }

    pub fn clients(&self) -> &LocalClients {
        &self.clients
    }

    pub fn leading(&self) -> Option<&LeaderState> {
        if let Role::Leading(leading) = &self.role { Some(leading) } else { None }
    }

    pub fn zab(&self) -> &ZabPeer {
        &self.zab
    }

    pub fn epochs(&self) -> MemberEpochs {
        self.zab.epochs()
    }

    /// When this member must stop serving unless its lease is renewed ([`ZabPeer::lease_end`]).
    pub fn lease_end(&self) -> Option<Duration> {
        if self.is_serving() { self.zab.lease_end() } else { None }
    }
}

/// The charge for a write of this size, and for the reads that go with it.
fn charge(bytes: usize, reads: Option<&ReadsWithWrite>) -> usize {
    WRITE_OVERHEAD + bytes + reads.map_or(0, |reads| reads.frames.len())
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms.max(0) as u64)
}

#[cfg(test)]
mod tests;
