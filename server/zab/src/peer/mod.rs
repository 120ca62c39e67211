//! One member of an ensemble, as a state machine: its roles, their timeouts, and the transitions between them.
//!
//! A peer looks for a leader, then leads (`leading`) or follows (`following`), and looks again when that ends
//! (`transitions`). It owns the [`Membership`], which only `reconfiguration` changes. A *link* is a connection between
//! a leader and a learner. `failover` acts on what `suspicion` and `transfer` decide.
//!
//! **Invariants**: a peer votes only when everything in its log is durable, because its vote states the end of its log.
//! It serves clients only as a leader whose epoch is established, or as a learner that has caught up with it. What is
//! committed is durable on a quorum and, unless this peer leads, also here.
//!
//! **Not here**: what a transaction means, sessions, and any I/O.

mod candidacy;
mod checked_trunc;
mod failover;
mod following;
mod fuzzy_snapshot;
mod identity;
mod leading;
mod links;
mod liveness;
mod progress;
mod reconfiguration;
mod recovery;
mod repetition;
mod suspicion;
mod timeouts;
mod transfer;
mod transitions;

pub use recovery::precedes_recovery;
pub use transfer::{TransferError, TransferStatus};
pub use transitions::Obstacle;

use crate::action::{Action, PeerPort};
use crate::candidates::Candidates;
use crate::cause::ElectionCause;
use crate::committed_log::CommittedLog;
use crate::dialect::Dialect;
use crate::election::{BootstrapPolicy, Election, ElectionTimeouts};
use crate::leadership::{Leadership, LinkId, SyncLimits};
use crate::learner::Learner;
use crate::membership::Membership;
use crate::message::MemberEpochs;
use crate::queues::RunQueue;
use crate::reconfig::ReconfigRules;
use crate::roster::Credentials;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::{Durable, RecordRun};
use corral_proto::peer::PeerState;
use corral_proto::{ServerId, Zxid};
use following::Following;
use fuzzy_snapshot::FuzzySnapshot;
use leading::Leading;
use progress::OwnProgress;
use reconfiguration::Handover;
use repetition::Backoff;
use std::time::Duration;
use suspicion::Suspicions;
use transfer::Succession;
use transitions::Connecting;

const SUSPICION_TIMEOUT: Duration = Duration::from_millis(500);

/// The interval for periodic work that can wait: half a tick, but 1 ms to 1 s.
pub fn half_tick(tick: Duration) -> Duration {
    (tick / 2).clamp(Duration::from_millis(1), Duration::from_secs(1))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PeerOptions {
    pub me: ServerId,
    /// It is the only member, and leads without an election, epochs or links.
    pub is_standalone: bool,
    /// The unit of the limits (`tickTime`).
    pub tick: Duration,
    /// Ticks that a learner has to be synchronized (`initLimit`).
    pub init_limit: u32,
    /// Ticks that a learner has to connect to its leader (`connectToLearnerMasterLimit`).
    pub connect_limit: u32,
    /// Ticks after which a silent member is given up (`syncLimit`).
    pub sync_limit: u32,
    /// The shortest silence after which a follower suspects its leader (`failover.suspicionTimeoutMs`). Zero turns the
    /// early election off.
    pub suspicion_timeout: Duration,
    pub election_timeouts: ElectionTimeouts,
    /// How long a leader waits for a voter that looks for a leader again, if it has no quorum without that voter
    /// (`leader.maxTimeToWaitForEpoch`). `None`: half a tick.
    pub epoch_wait: Option<Duration>,
    /// How many learners a leader synchronizes at the same time.
    pub sync_limits: SyncLimits,
    /// True if the member has lost its history ([`corral_engine::history::epochs::Epochs::is_lost`]).
    pub is_lost: bool,
    /// What the operator has declared about this member, in case that it never had a leader's history.
    pub newcomer: BootstrapPolicy,
    /// Transactions in an epoch before a new leader must be elected. This is the whole range of the counter, except in
    /// simulations.
    pub epoch_max: u32,
    /// Which reconfigurations are allowed. With `None`, the membership never changes (`reconfigEnabled=false`).
    pub reconfig: Option<ReconfigRules>,
    /// Followers serve observers, and observers connect to followers (`observerMasterPort`).
    pub has_observer_masters: bool,
    /// Only the simulator and tests set [`Dialect::ZooKeeper`]. The member then speaks that dialect on all links,
    /// suspects nobody, and records no [last contact](ZabPeer::last_contact).
    pub dialect: Dialect,
}

impl PeerOptions {
    pub fn new(me: ServerId, tick: Duration) -> PeerOptions {
        PeerOptions {
            me,
            is_standalone: false,
            tick,
            init_limit: 10,
            connect_limit: 10,
            sync_limit: 5,
            suspicion_timeout: SUSPICION_TIMEOUT,
            election_timeouts: ElectionTimeouts::default(),
            epoch_wait: None,
            sync_limits: SyncLimits::default(),
            is_lost: false,
            newcomer: BootstrapPolicy::default(),
            epoch_max: u32::MAX,
            reconfig: None,
            has_observer_masters: false,
            dialect: Dialect::Corral,
        }
    }

    /// Returns true if the member takes part in leadership transfers, and may hold its clients during a failover.
    pub fn has_failover(&self) -> bool {
        !self.is_standalone && self.dialect == Dialect::Corral
    }

    pub fn has_early_election(&self) -> bool {
        self.has_failover() && !self.suspicion_timeout.is_zero()
    }

    /// How often a leader pings its learners: five times in the suspicion timeout, and at least twice a tick.
    pub fn ping_interval(&self) -> Duration {
        let timeout = if self.has_early_election() { self.suspicion_timeout } else { SUSPICION_TIMEOUT };
        let interval = if self.dialect == Dialect::Corral { timeout.min(SUSPICION_TIMEOUT) / 5 } else { self.tick };
        interval.max(Duration::from_millis(1)).min(self.tick / 2)
    }
}

/// The state of the log's disk, reported by the driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogState {
    /// The time since which the oldest batch has waited for the disk. `None` if none waits.
    pub waits_since: Option<Duration>,
    /// True if the disk is full and nothing more can be appended.
    pub is_full: bool,
    /// True if much waits for the disk that a quorum of the others has already.
    pub is_behind: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It has no leader.
    Election,
    /// It has a leader, but no epoch yet.
    Discovery,
    /// It has an epoch, but does not serve yet.
    Synchronization,
    /// It serves.
    Broadcast,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Role {
    /// It does not vote or lead yet. Either a part of its log is not durable, and it must not claim more than the disk
    /// has. Or its disk is full, and a member that cannot log must not lead. Afterwards it goes to the designated
    /// leader, if there is one.
    AwaitingLog(Option<ServerId>),
    Looking,
    Connecting(Connecting),
    Following(Box<Following>),
    Leading(Box<Leading>),
}

impl Role {
    /// The learners that it serves, as their leader or as an observer master.
    fn leading(&self) -> Option<&Leading> {
        match self {
            Role::Leading(leading) => Some(leading),
            Role::Following(following) => following.observers.as_deref(),
            _ => None,
        }
    }

    fn leading_mut(&mut self) -> Option<&mut Leading> {
        match self {
            Role::Leading(leading) => Some(leading),
            Role::Following(following) => following.observers.as_deref_mut(),
            _ => None,
        }
    }

    /// Since when it has waited for the leader that it has chosen to name its epoch.
    fn awaits_leader_since(&self) -> Option<Duration> {
        match self {
            Role::Connecting(Connecting { target: (_, PeerPort::Quorum), since, .. }) => Some(*since),
            Role::Following(following) if following.port == PeerPort::Quorum && following.learner.is_in_discovery() => {
                Some(following.liveness.last_heard)
            }
            _ => None,
        }
    }
}

/// The state machine of a member. Each method that takes `out` appends the actions that the driver must carry out.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ZabPeer {
    options: PeerOptions,
    membership: Membership,
    credentials: Option<Credentials>,
    /// The driver has yet to take the credentials.
    has_new_credentials: bool,
    progress: OwnProgress,
    /// It establishes no earlier epoch ([`ZabPeer::set_recovery_time`]).
    least_epoch: u32,
    duplicates: u64,
    foreign_servers: u64,
    rollbacks: u64,
    /// A rejected vote is not reported before this time.
    next_rejection_report: Duration,
    election: Election,
    candidates: Candidates,
    backoff: Backoff,
    suspicions: Suspicions,
    cause: ElectionCause,
    epochs: MemberEpochs,
    role: Role,
    /// The role ends with a reconfiguration that is committed, but not applied yet.
    handover: Option<Handover>,
    serving: bool,
    /// Its log has lost transactions that it had acknowledged. It does not vote until it has a leader's history.
    is_lost: bool,
    /// Its tree differs from the leader's. It is no candidate, and requests a snapshot from its next leader.
    is_diverged: bool,
    /// The leader whose `TRUNC` this member could not carry out. Only this leader is asked for a snapshot, because the
    /// request hides the end of the log, and any other leader has yet to compare that with its own.
    needs_snapshot_from: Option<ServerId>,
    /// This member dials no leader before then.
    pauses_until: Duration,
    fuzzy: FuzzySnapshot,
    log_state: LogState,
    commits_early: bool,
    succession: Succession,
    /// The leader under which it has last served, until it is synchronized again.
    former_leader: Option<ServerId>,
    /// It has served in the role that it has left last.
    has_just_served: bool,
    last_contact: Option<Duration>,
    /// The newest applied transactions. While this member serves learners, its leadership has them instead.
    history: CommittedLog,
    /// The transactions in the log after `history`, unless this member leads.
    unapplied: RunQueue,
    durable: Zxid,
    committed: Zxid,
    catch_up_limit: Zxid,
}

impl ZabPeer {
    /// Starts a member whose whole log is durable and applied. `history` has the newest transactions of the log. A
    /// standalone server leads and serves at once, without any action.
    pub fn new(
        options: PeerOptions,
        membership: Membership,
        epochs: MemberEpochs,
        history: CommittedLog,
        now: Duration,
        out: &mut Vec<Action>,
    ) -> ZabPeer {
        let mut election = Election::new(options.me, membership.clone(), options.election_timeouts);
        if options.newcomer == BootstrapPolicy::IsNew {
            election.declare_new();
        }

        let may_be_lost = options.newcomer == BootstrapPolicy::MayHaveLostData && epochs.current == 0;
        let mut peer = ZabPeer {
            options,
            membership,
            credentials: None,
            has_new_credentials: false,
            progress: OwnProgress::default(),
            least_epoch: 0,
            duplicates: 0,
            foreign_servers: 0,
            rollbacks: 0,
            next_rejection_report: Duration::ZERO,
            election,
            candidates: Candidates::default(),
            backoff: Backoff::default(),
            suspicions: Suspicions::new(&options),
            cause: ElectionCause::Start,
            epochs,
            role: Role::AwaitingLog(None),
            handover: None,
            serving: options.is_standalone,
            is_lost: (options.is_lost || may_be_lost) && !mutation::is_on(Mutation::LostHistoriesVote),
            is_diverged: false,
            needs_snapshot_from: None,
            pauses_until: Duration::ZERO,
            fuzzy: FuzzySnapshot::default(),
            log_state: LogState::default(),
            commits_early: false,
            succession: Succession::default(),
            former_leader: None,
            has_just_served: false,
            last_contact: None,
            history,
            unapplied: RunQueue::default(),
            durable: epochs.last,
            committed: epochs.last,
            catch_up_limit: Zxid::ZERO,
        };

        if options.is_standalone {
            let leadership = Leadership::alone(options.me, peer.membership.clone(), epochs.last);
            peer.role = Role::Leading(Box::new(Leading::new(leadership, &options, now)));
        } else {
            peer.resume_if_ready(now, out);
        }
        peer
    }

    /// Lets a follower that forms a quorum with its leader commit without waiting for `COMMIT`, if both have enabled
    /// this. It takes effect with the next link. The driver must expect that a client has seen a transaction which the
    /// leader has logged but not committed.
    pub fn enable_early_commit(&mut self) {
        self.commits_early = true;
        if let Role::Leading(leading) = &mut self.role {
            leading.leadership.enable_early_commit();
        }
    }

    /// Assigns the zxid of the next transaction, which the driver must append to the log. Returns `None` when the epoch
    /// has used all its zxids, and then starts an election. Panics unless [`ZabPeer::accepts_proposals`].
    pub fn assign_zxid(&mut self, now: Duration, out: &mut Vec<Action>) -> Option<Zxid> {
        let Role::Leading(leading) = &mut self.role else { panic!("only a leader assigns zxids") };
        let zxid = leading.leadership.assign_zxid(self.options.epoch_max);
        match zxid {
            Some(zxid) => self.epochs.last = zxid,
            None => {
                crate::coverage::Probe::EpochExhausted.hit();
                if mutation::is_on(Mutation::ChangesEndWithTheirEpoch) {
                    self.store_membership(self.membership.with_pending(None), out);
                }
                self.start_election(now, ElectionCause::History, "all zxids of the epoch are used", out);
            }
        }
        zxid
    }

    /// The next transactions of the log are encoded, and on their way to the disk. A leader proposes them.
    pub fn logged(&mut self, run: RecordRun, out: &mut Vec<Action>) {
        match &mut self.role {
            Role::Leading(leading) => {
                leading.leadership.propose(run, &mut |link, message| out.push(Action::Send(link, message)))
            }
            _ => self.unapplied.push(run),
        }
    }

    /// The log has become durable up to `durable`. A follower sends an `ACK`, and a leader counts it as its own.
    pub fn durable(&mut self, now: Duration, durable: Durable, out: &mut Vec<Action>) {
        self.durable = self.durable.max(durable.upto());
        match &self.role {
            Role::AwaitingLog(_) => self.resume_if_ready(now, out),
            Role::Leading(_) => self.lead(now, out, |leading, actions| leading.leadership.durable(durable, actions)),
            Role::Following(_) => self.follow(now, out, |learner, actions| learner.durable(durable, actions)),
            Role::Looking | Role::Connecting(_) => {}
        }
        self.hand_over_if_due(now, out);
        if let Role::Leading(leading) = &mut self.role {
            leading.transfers.advance(now, &mut leading.leadership, &leading.timeouts, out);
        }
    }

    /// The driver has applied everything up to `upto`.
    pub fn applied(&mut self, now: Duration, upto: Zxid, out: &mut Vec<Action>) {
        while let Some(run) = self.unapplied.pop_upto(upto) {
            if !self.relay(now, &run, out) {
                self.history.extend(&run);
            }
        }
        self.record_applied_change(upto);
        self.hand_over_if_due(now, out);
    }

    /// Moves the unapplied transactions up to `upto` to the history in memory, and forgets the rest.
    fn remember_unapplied(&mut self, upto: Zxid) {
        while let Some(run) = self.unapplied.pop_upto(upto) {
            self.history.extend(&run);
        }
        self.unapplied.clear();
    }

    pub fn options(&self) -> &PeerOptions {
        &self.options
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn epochs(&self) -> MemberEpochs {
        self.epochs
    }

    pub fn durable_upto(&self) -> Zxid {
        self.durable
    }

    /// The newest transaction that may be applied while this peer serves. Unless it leads, that is durable here.
    pub fn committed(&self) -> Zxid {
        self.committed
    }

    /// The newest transaction that may be applied while this peer is being synchronized. If the leader's epoch is never
    /// established, it may be truncated later.
    pub fn catch_up_limit(&self) -> Zxid {
        self.catch_up_limit
    }

    /// Returns true from [`Action::Serve`] until the role ends.
    pub fn serves(&self) -> bool {
        self.serving
    }

    /// Returns true if this peer leads an established epoch, and is not about to hand over to another leader. A
    /// transfer may fail, so the driver queues its writes while a leader accepts no proposals.
    pub fn accepts_proposals(&self) -> bool {
        self.leadership().is_some_and(Leadership::accepts_proposals)
    }

    /// The state that this peer reports in votes.
    pub fn state(&self) -> PeerState {
        match &self.role {
            Role::AwaitingLog(_) | Role::Looking => PeerState::Looking,
            Role::Leading(_) => PeerState::Leading,
            Role::Connecting(_) | Role::Following(_) => self.election.state(),
        }
    }

    pub fn phase(&self) -> Phase {
        match &self.role {
            Role::AwaitingLog(_) | Role::Looking => Phase::Election,
            _ if self.serving => Phase::Broadcast,
            Role::Leading(leading) if leading.leadership.epoch().is_some() => Phase::Synchronization,
            Role::Following(following) if following.learner.epoch() > 0 => Phase::Synchronization,
            _ => Phase::Discovery,
        }
    }

    /// The leader that this peer is, follows or connects to. `None` for a standalone server, and during an election.
    pub fn leader(&self) -> Option<ServerId> {
        (self.phase() != Phase::Election && !self.options.is_standalone).then(|| self.election.vote().leader)
    }

    /// The current or last election.
    pub fn election(&self) -> &Election {
        &self.election
    }

    /// What this peer leads. `None` if it does not.
    pub fn leadership(&self) -> Option<&Leadership> {
        if let Role::Leading(leading) = &self.role { Some(&leading.leadership) } else { None }
    }

    /// Limits the size of the committed transactions that are kept in memory.
    pub fn limit_history(&mut self, bytes: usize) {
        self.history.limit(bytes);
        if let Some(leading) = self.role.leading_mut() {
            leading.leadership.limit_history(bytes);
        }
    }

    /// The state of the learners that this peer serves, as their leader or as an observer master.
    pub fn learner_master(&self) -> Option<&Leadership> {
        self.role.leading().map(|leading| &leading.leadership)
    }

    /// The link to the leader, with this peer's side of the protocol. `None` unless it is connected to a leader.
    pub fn learner(&self) -> Option<(LinkId, &Learner)> {
        if let Role::Following(following) = &self.role { Some((following.link, &following.learner)) } else { None }
    }

    /// The dialect of the link to its leader or observer master, or its own if it has no such link.
    pub fn dialect(&self) -> Dialect {
        self.learner().map_or(self.options.dialect, |(_, learner)| learner.dialect())
    }

    /// Returns true if the member has lost its history and has not taken over another yet.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Returns true if the tree differs from the leader's, so that the next snapshot also replaces acknowledged
    /// transactions.
    pub fn has_diverged(&self) -> bool {
        self.is_diverged
    }

    /// Returns true if another member could lead instead of this one.
    pub fn has_rivals(&self) -> bool {
        !self.membership.is_quorum_alone(self.options.me) && !mutation::is_on(Mutation::DivergedMembersLead)
    }

    /// Sets `acceptedEpoch`: this member promises not to follow a leader of an earlier epoch.
    fn promise(&mut self, epoch: u32, out: &mut Vec<Action>) {
        self.epochs.accepted = epoch;
        if !mutation::is_on(Mutation::AcceptedEpochIsNotStored) {
            out.push(Action::Promise(epoch));
        }
    }

    /// Sets `currentEpoch`. Leaders and learners both do this during synchronization.
    fn adopt_epoch(&mut self, epoch: u32, out: &mut Vec<Action>) {
        self.epochs.current = epoch;
        self.succession.on_established();
        self.former_leader = None;
        self.needs_snapshot_from = None;
        self.is_lost = false;
        self.election.end_founding();
        self.change_credentials(out, |own| {
            own.survivors.clear();
            own.is_seeded = false;
        });
        if !mutation::is_on(Mutation::CurrentEpochIsNotStored) {
            out.push(Action::AdoptEpoch(epoch));
        }
    }
}
