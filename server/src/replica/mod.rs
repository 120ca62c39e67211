//! One member of the ensemble, as a state machine. Its input is requests, messages of other members,
//! durability notices and the time. Its output is log records, commands, commits and replies. It opens no
//! socket and no file, and it reads no clock and no random source.
//!
//! A member looks for a leader, follows one (`following`), or leads (`leading`). `roles` has the
//! changes between these roles. A standalone server always leads, and its writes take the same path. Without a
//! quorum, a member can serve reads (`read_only`). `verification` checks that the tree is what the member
//! claims. `figures` has what operators ask for.
//!
//! A write takes these steps on the leader:
//!
//! 1. The leader checks the request against the tree and the outstanding transactions, assigns a zxid, and
//!    encodes the transaction into the open batch of the log.
//! 2. [`Replica::cut`] takes the transaction as a slice of the batch, and the learners are sent the same slice. This
//!    happens when the batch goes to the disk, or earlier if the disk is busy.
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
//! ([`crate::clients::worker`]) and of members ([`crate::process`]).

mod clients;
mod figures;
mod following;
mod leading;
mod lease;
mod read_only;
mod roles;
mod txn_ages;
mod verification;

pub use figures::ReplicaCounters;
pub use txn_ages::TxnTimes;

use crate::clients::delivery::{Delivery, Item};
use crate::clients::worker::{View, answer_plain_read};
use crate::consensus::committed_log::CommittedLog;
use crate::consensus::election::{ElectionTimeouts, Newcomer};
use crate::consensus::leadership::{Leadership, LinkId, SyncLimits};
use crate::consensus::log_range::LogRange;
use crate::consensus::message::{MemberEpochs, Message, Record};
use crate::consensus::{Election, Ensemble};
use crate::mutation::{self, Mutation};
use crate::requests::acl::AccessOptions;
use crate::requests::answer::build_reply;
use crate::requests::audit::log_ephemerals;
use crate::requests::reaper::ReaperOptions;
use crate::requests::sequencer::SequencerOptions;
use crate::requests::session::{ConnId, SessionIds};
use crate::requests::throttle::{Throttle, ThrottleOptions};
use crate::requests::{READS_WITH_WRITE_BYTES_MAX, ReadsWithWrite};
use bytes::{Bytes, BytesMut};
use corral_engine::Tree;
use corral_engine::histogram::Histogram;
use corral_engine::tree::Change;
use corral_engine::txnlog::GroupCommit;
use corral_engine::txnlog::group::RecordSlice;
use corral_net::{put_frame, split_frames};
use corral_proto::peer::Notification;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Jute, OpCode, ReplyHeader, ServerId, SessionId, TreeDigest, Txn, TxnEntry, Xid, Zxid};
use following::{FollowerState, RequestNumbers};
use leading::LeaderState;
use read_only::ReadOnly;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use txn_ages::TxnAges;

/// The interval for periodic work that can wait: half a tick, but 1 ms to 1 s. The replica hears of client
/// activity twice a tick, as Apache's leader does from its followers.
pub fn half_tick(tick: Duration) -> Duration {
    (tick / 2).clamp(Duration::from_millis(1), Duration::from_secs(1))
}

/// What a write in flight is charged beside its own bytes: its entries in the queues of the replica, the sequencer and the links.
const WRITE_OVERHEAD: usize = 256;

/// A lone transaction below this size has too few lookups for their cache misses to overlap, so it is not prefetched.
const LONE_PREFETCH_BYTES_MIN: usize = 512;

/// The time of a step. The caller reads both clocks once per step.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Time since the server's start. It never goes back. All time-outs and measurements use it.
    pub uptime: Duration,
    /// Milliseconds since the Unix epoch, for the times that clients see.
    pub wall_ms: i64,
}

/// The settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// The id of this member.
    pub me: ServerId,
    /// All members. A standalone server is the only one.
    pub ensemble: Arc<Ensemble>,
    /// The unit of session expiry and of the other limits (`tickTime`).
    pub tick: Duration,
    /// Ticks that a learner has to be synchronized (`initLimit`).
    pub init_limit: u32,
    /// Ticks that a learner has to connect to its leader (`connectToLearnerMasterLimit`).
    pub connect_limit: u32,
    /// Ticks after which a silent member is given up (`syncLimit`).
    pub sync_limit: u32,
    /// The timing of elections.
    pub election_timeouts: ElectionTimeouts,
    /// How long a leader waits for a voter that looks for a leader again, if it has no quorum without that voter
    /// (`leader.maxTimeToWaitForEpoch`). `None`: half a tick.
    pub epoch_wait: Option<Duration>,
    /// How many learners a leader synchronizes at the same time.
    pub sync_limits: SyncLimits,
    /// Whether a leader also serves clients (`leaderServes`).
    pub leader_serves: bool,
    /// How long this member must be without a quorum until it serves read-only clients. `None`: it never does.
    pub read_only_after: Option<Duration>,
    /// True if the member has lost its history ([`corral_engine::history::epochs::Epochs::is_lost`]).
    pub is_lost: bool,
    /// What the operator has said about this member, in case that it never had a leader's history.
    pub newcomer: Newcomer,
    /// Transactions in an epoch before a new leader must be elected. This is the whole range of the counter,
    /// except in simulations.
    pub epoch_max: u32,
    /// The first session id to assign ([`crate::requests::session::first_id`]).
    pub first_session: SessionId,
    /// A random seed for hashing, so that clients cannot choose paths that collide
    /// ([`crate::requests::sequencer::Sequencer::new`]).
    pub seed: u64,
    /// The members, as clients read them in `/zookeeper/config`. `None` for a standalone server.
    pub members: Option<Arc<str>>,
    /// Authentication and access control.
    pub access: AccessOptions,
    /// Which optional features are on: TTL nodes, digests, quotas.
    pub rules: SequencerOptions,
    /// How the leader deletes empty containers and expired TTL nodes.
    pub reaping: ReaperOptions,
    /// How many sessions clients may open or resume here in a given time. `None`: any number.
    pub throttle: Option<ThrottleOptions>,
    /// The number of workers.
    pub cores: usize,
}

/// An instruction to the caller. Commands are carried out in order. What a command writes to disk is durable
/// before the next command starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Send this notification to another member over the election port. It may be lost.
    Notify(ServerId, Notification<'static>),
    /// Connect to the quorum port of this member, which was elected leader. Report the result with
    /// [`Replica::dialed`].
    Dial(ServerId),
    /// True: accept learners from now on. False: stop accepting them and disconnect all.
    Listen(bool),
    /// Send this packet over a link.
    Send(LinkId, Message),
    /// Send a snapshot of the tree over a link. The tree must have this transaction, and may have later ones.
    Snapshot(LinkId, Zxid),
    /// Send a range of the log on disk over a link. If it fails before anything was sent, call
    /// [`Replica::log_lacks`], otherwise [`Replica::log_failed`].
    SendLogRange(LinkId, LogRange),
    /// Close a link, for this reason.
    Drop(LinkId, String),
    /// Store the promise never to follow the leader of an epoch before this one.
    Promise(u32),
    /// Store this epoch as the epoch of this member's history.
    AdoptEpoch(u32),
    /// Truncate the log to this transaction and restore the tree from it. Then call [`Replica::truncated`], or
    /// [`Replica::truncation_refused`].
    Truncate(Zxid),
    /// Load the snapshot of this transaction, which follows on this link. It replaces the tree, the snapshots
    /// and the log. When it is durable, call [`Replica::loaded`].
    Load(LinkId, Zxid),
    /// Compare the tree after this transaction with the digest of the leader on this link: call [`Replica::verify`].
    Verify(LinkId, Zxid, TreeDigest),
    /// Apply what is committed and start to serve clients: call [`Replica::serve`].
    Serve,
}

/// The state of the log's disk, reported by the caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The time since which the oldest batch has waited for the disk. `None` if none waits.
    pub waits_since: Option<Duration>,
    /// True if the disk is full and nothing more can be appended.
    pub is_full: bool,
    /// True if much waits for the disk that a quorum of the others has already.
    pub is_behind: bool,
}

/// The role of the member.
enum Role {
    /// It does not vote yet. Either a part of its log is not durable, and a vote must not claim more than the
    /// disk has. Or its disk is full, and a member that cannot log must not lead.
    AwaitingLog,
    /// It looks for a leader.
    Looking,
    /// Another member was elected, and this one connects to it.
    Connecting {
        leader: ServerId,
        tries: u32,
        again_at: Option<Duration>,
        by: Duration,
    },
    Following(Box<FollowerState>),
    Leading(Box<LeaderState>),
}

/// The state machine of a member.
pub struct Replica {
    options: ReplicaOptions,
    election: Election,
    epochs: MemberEpochs,
    /// Its log has lost transactions that it had acknowledged. It does not vote until it has a leader's history.
    is_lost: bool,
    /// Its tree differs from the leader's. It asks for a snapshot when it follows a leader again.
    is_diverged: bool,
    /// The digest of the tree after the last applied transaction.
    applied_digest: TreeDigest,
    /// The epoch in which it last took such a snapshot. To ask twice in one epoch would not help,
    /// whichever member is wrong.
    resynced_in_epoch: Option<u32>,
    /// The leader whose `TRUNC` this member could not carry out. Only this leader is asked for a snapshot, because the request
    /// hides the end of the log, and any other leader has yet to compare that with its own.
    needs_snapshot_from: Option<ServerId>,
    log_state: LogState,
    role: Role,
    /// True while clients are served. Read-only clients do not count.
    serving: bool,
    read_only: ReadOnly,
    /// The newest transactions. While this member leads, its leadership has them instead.
    history: CommittedLog,
    proposals: VecDeque<Proposal>,
    /// The sum of their charges.
    proposal_bytes: usize,
    /// For [`ReadsWithWrite::of`].
    room_for_reads: BytesMut,
    /// How many proposals at the front of `proposals` have their record.
    sliced_proposals: usize,
    durable: Zxid,
    committed: Zxid,
    /// What may be applied while this member is being synchronized.
    sync_apply_limit: Zxid,
    session_ids: SessionIds,
    request_numbers: RequestNumbers,
    throttle: Option<Throttle>,
    outbox: Vec<Delivery>,
    commands: Vec<Command>,
    /// Number of proposals made since the start.
    proposed: u64,
    elections: ElectionCounters,
    counters: ReplicaCounters,
    ages: TxnAges,
}

/// The elections in which a member took part.
#[derive(Clone, Debug, Default)]
pub struct ElectionCounters {
    /// How many there were.
    pub count: u64,
    /// How long they took, in ns.
    pub times: Histogram,
    /// When the current one began.
    since: Option<Duration>,
    /// When this member was elected. `None` unless it leads.
    pub leads_since: Option<Duration>,
}

/// A transaction that is logged but not applied.
struct Proposal {
    zxid: Zxid,
    from: TxnOrigin,
    /// Its record, a slice of the log's memory. Empty until it is cut.
    record: Bytes,
    /// Reads that are answered right before it is applied.
    reads: Option<ReadsWithWrite>,
    /// The memory that is held until it is applied, in bytes.
    charge: usize,
}

/// Where a transaction came from, as far as this member must know.
#[derive(Clone, Copy)]
enum TxnOrigin {
    Client(PendingClient),
    Learner(LinkId),
    Nobody,
}

/// A client that waits for a reply.
#[derive(Clone, Copy)]
struct PendingClient {
    conn: ConnId,
    xid: Xid,
    op: OpCode,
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
        let (me, ensemble) = (options.me, options.ensemble.clone());
        let mut election = Election::new(me, ensemble.clone(), options.election_timeouts);
        if options.newcomer == Newcomer::IsNew {
            election.declare_new();
        }
        let may_be_lost = options.newcomer == Newcomer::MayHaveLostData && epochs.current == 0;
        let is_lost = (options.is_lost || may_be_lost) && !mutation::is_on(Mutation::LostHistoriesVote);
        let mut replica = Replica {
            election,
            epochs,
            is_lost,
            is_diverged: false,
            applied_digest: tree.digest(),
            resynced_in_epoch: None,
            needs_snapshot_from: None,
            log_state: LogState::default(),
            role: Role::AwaitingLog,
            serving: false,
            read_only: ReadOnly::Off,
            history,
            proposals: VecDeque::new(),
            proposal_bytes: 0,
            room_for_reads: BytesMut::new(),
            sliced_proposals: 0,
            durable: epochs.last,
            committed: epochs.last,
            sync_apply_limit: Zxid::ZERO,
            session_ids: SessionIds::new(options.first_session),
            request_numbers: RequestNumbers::new(me, options.seed),
            throttle: options.throttle.map(|throttle| Throttle::new(throttle, options.seed, now)),
            outbox: (0..options.cores).map(|_| Delivery::default()).collect(),
            commands: Vec::new(),
            proposed: 0,
            elections: ElectionCounters::default(),
            counters: ReplicaCounters::default(),
            ages: TxnAges::default(),
            options,
        };
        if ensemble.is_alone(me) {
            let leadership = Leadership::alone(me, ensemble, epochs.last);
            replica.role = Role::Leading(Box::new(LeaderState::new(leadership, &replica.options, now)));
            replica.serve(tree, now);
        } else {
            replica.add_members(tree);
            replica.counters.unavailable_since = Some(now);
            replica.plan_read_only(now);
            replica.start_election_if_ready(now);
        }
        replica
    }

    /// Takes the next records of the log, and sends them to the learners. They are slices of the memory that is written
    /// to the disk.
    pub fn cut(&mut self, records: impl Iterator<Item = RecordSlice>) {
        let mut actions = Vec::new();
        for RecordSlice { zxid, bytes, held } in records {
            let proposal = &mut self.proposals[self.sliced_proposals];
            assert!(proposal.zxid == zxid, "batches keep the order of the proposals");
            if let Role::Leading(leading) = &mut self.role {
                leading.propose(zxid, Record { bytes: bytes.clone(), held }, &mut actions);
                self.proposed += 1;
            }
            proposal.record = bytes;
            self.sliced_proposals += 1;
        }
        self.lead(Duration::ZERO, actions);
        self.answer_renewals();
    }

    /// The newest transaction that is durable on this member.
    pub fn durable_upto(&self) -> Zxid {
        self.durable
    }

    /// The newest committed transaction. Unless this member leads, it is also durable here.
    pub fn committed(&self) -> Zxid {
        self.committed
    }

    /// Returns true if a committed transaction waits to be applied.
    pub fn has_committed(&self) -> bool {
        self.serving && self.proposals.front().is_some_and(|proposal| proposal.zxid <= self.committed)
    }

    /// Applies committed transactions to the tree and creates the replies, until `count` were applied, or `bytes` in all. If
    /// `changes` is given, adds the changes for watches to it.
    pub fn apply(
        &mut self,
        tree: &mut Tree,
        (count, bytes): (usize, usize),
        now: Duration,
        mut changes: Option<&mut Vec<Change>>,
    ) {
        let (mut applied, mut prefetched) = (0, 0);
        for _ in 0..count {
            if !self.has_committed() || applied >= bytes {
                break;
            }
            self.prefetch(tree, &mut prefetched);
            applied += self.proposals[0].record.len();
            // A `sync` is answered in order: after the writes before it, and before those after it.
            self.answer_syncs(tree);
            self.apply_one(tree, now, changes.as_deref_mut());
            self.compare(tree, now);
        }
        self.answer_syncs(tree);
    }

    /// Applies what is committed and starts to serve clients.
    pub fn serve(&mut self, tree: &mut Tree, now: Duration) {
        self.catch_up(tree, self.committed, now);
        tree.set_fuzzy(false);
        tree.set_tentative(false);
        if !self.options.rules.digests {
            tree.stop_digests();
        }
        if !self.options.ensemble.is_alone(self.options.me) {
            // An epoch start is not a transaction, but clients may have seen its zxid on other members.
            tree.begin_epoch(Zxid::new(self.epochs.current, 0));
        }
        self.add_members(tree);
        self.check_position(tree);
        match &mut self.role {
            Role::Leading(leading) => leading.serve(tree, now),
            Role::Following(_) => {}
            _ => panic!("only a leader or a learner serves"),
        }
        self.serving = true;
        self.note_service(now);
        self.compare(tree, now);
    }

    /// Writes the members of the ensemble into the tree, where clients look for them.
    fn add_members(&self, tree: &mut Tree) {
        if let Some(members) = &self.options.members {
            tree.set_config(members);
        }
    }

    /// While this member is being synchronized: the newest transaction that it can apply already. `None` if there is none.
    pub fn lags(&self) -> Option<Zxid> {
        let front = self.proposals.front().filter(|_| !self.serving && self.follows())?;
        (front.zxid <= self.sync_apply_limit).then_some(self.sync_apply_limit)
    }

    /// Returns true if this member is connected to its leader.
    pub fn follows(&self) -> bool {
        matches!(self.role, Role::Following(_))
    }

    /// Applies what is logged up to `upto` while no clients are served. If the leader's epoch is
    /// not established, these transactions may be undone later, like those that a restart finds in the log.
    pub fn catch_up(&mut self, tree: &mut Tree, upto: Zxid, now: Duration) {
        assert!(!self.serving, "no clients are served, because they would miss changes");
        let mut prefetched = 0;
        while self.proposals.front().is_some_and(|proposal| proposal.zxid <= upto) {
            tree.set_tentative(true);
            self.prefetch(tree, &mut prefetched);
            self.apply_one(tree, now, None);
        }
    }

    /// Counts one transaction off those that are `prefetched`. If there is none, prefetches the nodes of the next few.
    fn prefetch(&self, tree: &Tree, prefetched: &mut usize) {
        *prefetched = match *prefetched {
            0 if self.proposals.len() == 1 && self.proposals[0].record.len() < LONE_PREFETCH_BYTES_MIN => 0,
            0 => tree.prefetch_txns(self.proposals.iter().map(|proposal| &proposal.record[..])) - 1,
            left => left - 1,
        };
    }

    fn apply_one(&mut self, tree: &mut Tree, now: Duration, changes: Option<&mut Vec<Change>>) {
        let proposal = self.proposals.pop_front().expect("the caller has checked that there is one");
        // On a leader, a quorum of others may be faster than the leader's own disk. A learner reports a
        // transaction as committed only when it is durable.
        let leads = matches!(self.role, Role::Leading(_));
        assert!(
            self.sliced_proposals > 0 && (leads || proposal.zxid <= self.durable),
            "committed transactions are in the log"
        );
        self.sliced_proposals -= 1;
        self.proposal_bytes -= proposal.charge;
        let entry = TxnEntry::decode(&proposal.record).expect("it was checked when received, or encoded here");
        assert!(entry.header.zxid == proposal.zxid, "the record has the zxid of its proposal");
        self.ages.others += u64::from(!matches!(proposal.from, TxnOrigin::Client(_)));
        let mut reads = proposal.reads;
        if !mutation::is_on(Mutation::ReadsSeeTheWriteBehindThem) {
            reads.take().into_iter().for_each(|reads| self.answer_reads(tree, reads));
        }
        if let (Txn::CloseSession { .. }, Some(user)) = (&entry.txn, &self.options.access.audited_by) {
            log_ephemerals(user, entry.header.session, &tree.ephemerals(entry.header.session));
        }
        let is_own = leads && self.serving;
        let applied = if is_own { tree.apply_own(&entry, changes) } else { tree.apply(&entry, changes) };
        assert!(
            !is_own || entry.digest.is_none_or(|digest| digest == tree.digest()),
            "after {} the tree has the digest that the leader predicted",
            proposal.zxid
        );
        self.applied_digest = tree.digest();
        reads.into_iter().for_each(|reads| self.answer_reads(tree, reads));
        let session = entry.header.session;
        if let Txn::Reconfig { data, .. } = entry.txn {
            let members = String::from_utf8_lossy(data.unwrap_or_default()).replace('\n', ", ");
            tracing::warn!(
                "the ensemble was reconfigured: {members}. This server keeps its own configuration; \
                 update its configuration file too"
            );
        }
        match entry.txn {
            Txn::CreateSession { timeout_ms } => {
                self.session_opened(session, timeout_ms, proposal.from, now);
                if let TxnOrigin::Client(PendingClient { conn, .. }) = proposal.from {
                    self.enqueue(conn, Item::Session { conn, opened: Some((session, timeout_ms)) });
                }
            }
            txn => {
                let owner = match txn {
                    Txn::CloseSession { .. } => self.session_closed(session),
                    _ => None,
                };
                match (proposal.from, txn) {
                    (TxnOrigin::Client(PendingClient { conn, .. }), Txn::Error(code)) if ends_connection(code) => {
                        self.enqueue(conn, Item::Close { conn });
                    }
                    (TxnOrigin::Client(asker), txn) => {
                        let (error, body) = build_reply(&txn, &applied);
                        let last = matches!(txn, Txn::CloseSession { .. });
                        self.answer(asker, proposal.zxid, error, &body, last);
                    }
                    (_, _) => {
                        if let Some(conn) = owner {
                            self.enqueue(conn, Item::Close { conn });
                        }
                    }
                }
            }
        }
        match &mut self.role {
            Role::Leading(leading) => leading.sequencer.applied(proposal.zxid),
            _ if self.history.newest().is_none_or(|newest| newest < proposal.zxid) => {
                self.history.push(proposal.zxid, &proposal.record);
            }
            _ => {}
        }
    }

    /// Answers the reads that a connection sent right before a write. The tree is in the state before this
    /// write.
    fn answer_reads(&mut self, tree: &Tree, ReadsWithWrite { conn, session, identities: who, frames }: ReadsWithWrite) {
        let view = View { tree, access: &self.options.access, who: &who, session };
        let outbox = &mut self.outbox[usize::from(conn.core)];
        let (zxid, begin) = (tree.last_applied(), outbox.bytes.len());
        for frame in split_frames(&frames) {
            let start = outbox.bytes.len();
            if start - begin > READS_WITH_WRITE_BYTES_MAX {
                return outbox.items.push(Item::Close { conn });
            }
            let (xid, op) = answer_plain_read(&view, frame, &mut outbox.bytes);
            let frame = start..outbox.bytes.len();
            outbox.items.push(Item::Reply { conn, xid, op, zxid, frame, last: false });
        }
    }

    fn answer(&mut self, asker: PendingClient, zxid: Zxid, error: i32, body: &Response<'_>, last: bool) {
        let outbox = &mut self.outbox[usize::from(asker.conn.core)];
        let start = outbox.bytes.len();
        put_frame(&mut outbox.bytes, |out| {
            ReplyHeader { xid: asker.xid, zxid, error }.encode(out);
            body.encode(out);
        });
        let PendingClient { conn, xid, op } = asker;
        outbox.items.push(Item::Reply { conn, xid, op, zxid, frame: start..outbox.bytes.len(), last });
    }

    /// Records that a transaction was appended to `log`. Its leader has created it at `created_ms`. `reads` are answered right
    /// before it is applied.
    fn logged(&mut self, log: &GroupCommit, created_ms: i64, from: TxnOrigin, reads: Option<ReadsWithWrite>) {
        let (zxid, charge) = (log.last(), charge(log.last_held(), reads.as_ref()));
        self.proposal_bytes += charge;
        self.counters.logged += 1;
        self.ages.logged(zxid, created_ms);
        self.epochs.last = zxid;
        self.proposals.push_back(Proposal { zxid, from, record: Bytes::new(), reads, charge });
    }

    /// The bytes that are charged for writes in flight: on a leader those that are not applied yet, on a learner those that it has
    /// forwarded and that have not come back. The charge does not end with a write's connection.
    pub fn in_flight_bytes(&self) -> usize {
        match &self.role {
            Role::Following(following) => following.forwarded_charge,
            _ => self.proposal_bytes,
        }
    }

    /// Returns true if there are commands to carry out.
    pub fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Takes the commands since the last call.
    pub fn take_commands(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.commands)
    }

    /// Takes what must be delivered to worker `core` since the last call, including `changes`. `applied` is
    /// the time at which they were in the tree.
    pub fn take_delivery(&mut self, core: usize, changes: Option<&Arc<[Change]>>, applied: Duration) -> Delivery {
        Delivery { changes: changes.cloned(), applied, ..self.outbox[core].take() }
    }

    /// Returns true if there is a delivery for any worker.
    pub fn has_deliveries(&self) -> bool {
        (0..self.outbox.len()).any(|core| self.has_delivery(core))
    }

    /// Returns true if there is a delivery for worker `core`.
    pub fn has_delivery(&self, core: usize) -> bool {
        !self.outbox[core].items.is_empty()
    }

    /// What this member leads. `None` if it does not.
    pub fn leadership(&self) -> Option<&Leadership> {
        match &self.role {
            Role::Leading(leading) => Some(&leading.leadership),
            _ => None,
        }
    }

    /// Returns true if the member has lost its history and has not taken over another yet.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// The epochs and the end of the log.
    pub fn epochs(&self) -> MemberEpochs {
        self.epochs
    }

    fn enqueue(&mut self, conn: ConnId, item: Item) {
        self.outbox[usize::from(conn.core)].items.push(item);
    }
}

/// Returns true for errors after which the connection is closed without a reply: its session has moved to
/// another connection or is gone.
fn ends_connection(code: i32) -> bool {
    matches!(ErrorCode::from_code(code), Some(ErrorCode::SessionMoved | ErrorCode::SessionExpired))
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
