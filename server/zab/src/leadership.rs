//! The leader's side of the protocol, from the first learner's packet to the broadcast of proposals (Apache's
//! `Leader` and `LearnerHandler`).
//!
//! 1. **Discovery**: learners tell which epochs they have promised. When a quorum has done so, the leader
//!    starts a newer epoch and announces it. Each learner replies with the end of its own history. The leader
//!    disconnects a learner that is ahead of it, because then the election was wrong.
//! 2. **Synchronization**: when a quorum has promised the epoch, the leader sends each learner what it lacks
//!    (`sending`) and then `NEWLEADER`. From then on the learner also gets every new proposal.
//! 3. **Broadcast**: when a quorum has acknowledged `NEWLEADER`, the leader adopts the epoch. So the epoch is
//!    established and the leader's history is committed. The leader sends proposals to all learners. A quorum of
//!    acknowledgements commits them, strictly in order (`commit`). A follower may find that out first (`early_commit`).
//!    Its pings prove that it still leads (`rounds`).
//!
//! If a reconfiguration is pending, the first two steps need a joint quorum, and the third begins with its activation.
//!
//! **Invariants**: a leadership has at most one epoch, and it is newer than all epochs that a quorum had
//! promised. The leader acknowledges to itself only what is durable. Nothing is proposed before the epoch is
//! established. A learner is told of a commit only after the proposal.
//!
//! **Not here**: the election, links and time-outs, reading transactions from disk, encoding snapshots,
//! sessions.

mod commit;
mod early_commit;
mod invariants;
mod rounds;
mod sending;
mod transfer;

pub use rounds::Round;
pub use sending::{LogReach, SyncLimits};

use super::committed_log::CommittedLog;
use super::learner::{crc_in, epoch_in};
use super::log_range::LogRange;
use super::membership::Membership;
use super::message::{EPOCH_MAX, MemberEpochs, Message};
use super::queues::RunQueue;
use super::quorum::AckTracker;
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::dialect::{Acceptance, Dialect, Promise};
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::Durable;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{LearnerInfo, PROTOCOL};
use corral_proto::{ServerId, Zxid};
use rounds::{Rounds, WaitingSync};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// A link to a learner. A member that connects again gets a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// An instruction to the caller. Instructions are carried out in order. Each is complete before the next
/// starts; what it writes is durable by then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderAction {
    Send(LinkId, Message),
    /// Send a learner a snapshot of the tree. The tree must have this transaction, and may have later ones. Then call
    /// [`Leadership::streamed`].
    Snapshot(LinkId, Zxid),
    /// Send a learner this range of the log on disk. Then call [`Leadership::streamed`], or if it fails
    /// [`Leadership::log_lacks`] or [`Leadership::log_failed`].
    SendLogRange(LinkId, LogRange),
    /// Store the promise never to follow the leader of an epoch before this one.
    Promise(u32),
    /// Store this epoch as the epoch of the leader's own history.
    AdoptEpoch(u32),
    Membership(Membership),
    /// This reconfiguration is committed, and ends the leadership. The designated leader continues.
    HandOver(Zxid, ServerId),
    /// The epoch is established. Accept requests and serve clients.
    Serve(u32),
    /// Everything up to here is committed and may be applied. The leader's own disk may not have it yet,
    /// because a quorum of others can be faster.
    Commit(Zxid),
    /// Stop leading and start an election, for this reason. Among others, this happens when a voter has
    /// promised a later epoch and cannot follow this leader. (Apache's leader goes on without that voter
    /// until the next election. Then one more failure can cost the quorum.)
    GiveUp(ElectionCause, String),
    Drop(LinkId, String),
    /// A packet about sessions or requests. The caller handles it.
    Pass(LinkId, Message),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stage {
    /// Connected, but has sent nothing yet.
    New,
    /// Has told which epoch it has promised.
    Known,
    /// Like `Promised`, but it waits until this proposal is committed, and does not count for a quorum
    /// (`early_commit`).
    Deferred(Zxid),
    /// Has promised this epoch and has told the end of its history.
    Promised,
    /// Was sent a part of the history. What follows is not on the leader's own disk yet.
    Pausing,
    /// A snapshot or a part of the log is on its way to it.
    Streaming,
    /// Was sent what it lacks, then `NEWLEADER`. It gets new proposals.
    Sent,
    /// Has acknowledged `NEWLEADER`: the leader's history is durable there.
    Synchronized,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LearnerHandler {
    sid: ServerId,
    /// It connected as an observer. It is sent committed transactions, not proposals.
    is_observer: bool,
    /// Its acknowledgements count. (A follower that is not in the configuration gets all packets, but does
    /// not vote.)
    votes: bool,
    /// The default until it has promised the epoch.
    promise: Promise,
    /// The default until it is synchronized. It commits early only if this leader offers that.
    acceptance: Acceptance,
    stage: Stage,
    /// Its last transaction, including what it was sent by streams.
    have: Zxid,
    /// The last transaction of the snapshot or the range of the log that is on its way. `None` if there is none.
    streams_to: Option<Zxid>,
    /// The CRC-32C of transaction `have`. `None` if the learner did not send it.
    have_crc: Option<u32>,
    /// It was sent a part of the history, so it can only be sent what follows.
    has_begun: bool,
    /// It is synchronized with a snapshot, not with transactions.
    gets_snapshot: bool,
    /// The commit point when it was sent `NEWLEADER`. Its acknowledgement of that packet covers everything up to here.
    history_end: Zxid,
    /// The newest round of pings that it has answered.
    answered: Round,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Discovery,
    /// Waiting for a quorum to promise the epoch.
    Promising,
    Synchronization,
    Broadcast,
    /// Broadcast on a standalone server, which has no learners.
    Alone,
    /// This member is a follower, and relays committed transactions to observers.
    Relaying,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leadership {
    me: ServerId,
    membership: Membership,
    is_reconfigurable: bool,
    /// It has ordered a reconfiguration after which it cannot go on, and orders nothing more.
    is_resigning: bool,
    /// It orders nothing for now, because it is transferring its leadership.
    is_paused: bool,
    least_epoch: u32,
    epochs: MemberEpochs,
    phase: Phase,
    /// The newest epoch that each member had promised when it connected.
    promised: BTreeMap<ServerId, u32>,
    /// The voters that have promised this epoch, each with the epoch of its history.
    followers: BTreeMap<ServerId, u32>,
    /// The voters that have the leader's history on disk.
    synchronized: BTreeSet<ServerId>,
    learners: BTreeMap<LinkId, LearnerHandler>,
    quorum: AckTracker,
    /// The newest zxid assigned. It is proposed once its record is encoded.
    ordered: Zxid,
    proposed: Zxid,
    committed: Zxid,
    /// The newest transaction that is durable on the leader itself.
    durable: Zxid,
    /// Proposals that are not committed yet, oldest first.
    outstanding: RunQueue,
    /// The newest committed transactions.
    history: CommittedLog,
    /// What learners may be sent from the log on disk.
    reach: LogReach,
    /// The voters that took no part in early elections when they were last synchronized in this epoch.
    never_suspecting: BTreeSet<ServerId>,
    /// Servers that could not be synchronized from the log. They may be outside the configuration. The number
    /// is limited ([`sending::LOG_LACKS_MAX`]).
    log_sync_failed: BTreeSet<ServerId>,
    /// `sync` requests of learners, in order.
    syncs: VecDeque<WaitingSync>,
    rounds: Rounds,
    sync_limits: SyncLimits,
    offers_early_commit: bool,
    /// The last acknowledgement that each voter was sent, until that proposal is committed. It outlives the link.
    acknowledged_to: BTreeMap<ServerId, Zxid>,
}

impl Leadership {
    /// Starts the leadership of a member that was elected. `history` has the newest transactions of its log,
    /// as many as are in memory. Call `discover` next.
    pub(crate) fn new(me: ServerId, membership: Membership, epochs: MemberEpochs, history: CommittedLog) -> Leadership {
        Leadership::begin(me, membership, epochs, history, Phase::Discovery)
    }

    /// Starts to serve observers on a follower of `epoch` that has applied everything up to `applied`.
    pub(crate) fn relaying(
        me: ServerId,
        membership: Membership,
        epoch: u32,
        applied: Zxid,
        history: CommittedLog,
    ) -> Leadership {
        let epochs = MemberEpochs { accepted: epoch, current: epoch, last: history.newest().unwrap_or(applied) };
        let at = applied.max(Zxid::new(epoch, 0));
        Leadership {
            ordered: at,
            proposed: at,
            committed: at,
            durable: at,
            ..Leadership::begin(me, membership, epochs, history, Phase::Relaying)
        }
    }

    /// Starts the leadership of a standalone server. It needs no promise from others and continues the epoch
    /// of its log.
    pub(crate) fn alone(me: ServerId, membership: Membership, last: Zxid) -> Leadership {
        assert!(membership.ensemble().is_alone(me), "only a standalone server leads without an election");
        let epochs = MemberEpochs { accepted: last.epoch(), current: last.epoch(), last };
        Leadership::begin(me, membership, epochs, CommittedLog::new(), Phase::Alone)
    }

    fn begin(
        me: ServerId,
        membership: Membership,
        epochs: MemberEpochs,
        history: CommittedLog,
        phase: Phase,
    ) -> Leadership {
        assert!(history.newest().is_none_or(|newest| newest == epochs.last), "the history in memory ends with the log");
        Leadership {
            me,
            membership: membership.clone(),
            is_reconfigurable: false,
            is_resigning: false,
            is_paused: false,
            least_epoch: 0,
            epochs,
            phase,
            promised: BTreeMap::from([(me, epochs.accepted)]),
            followers: BTreeMap::new(),
            synchronized: BTreeSet::new(),
            learners: BTreeMap::new(),
            quorum: AckTracker::new(&membership, epochs.last),
            ordered: epochs.last,
            proposed: epochs.last,
            committed: epochs.last,
            durable: epochs.last,
            outstanding: RunQueue::default(),
            history,
            reach: LogReach::default(),
            never_suspecting: BTreeSet::new(),
            log_sync_failed: BTreeSet::new(),
            syncs: VecDeque::new(),
            rounds: Rounds::default(),
            sync_limits: SyncLimits::default(),
            offers_early_commit: false,
            acknowledged_to: BTreeMap::new(),
        }
    }

    /// Skips the epochs before `epoch`, even if no member has promised them.
    pub(crate) fn set_least_epoch(&mut self, epoch: u32) {
        self.least_epoch = epoch.min(EPOCH_MAX);
    }

    /// Ends the leadership. Returns the committed transactions in memory, and the proposals that are not committed.
    pub(crate) fn into_history(self) -> (CommittedLog, RunQueue) {
        (self.history, self.outstanding)
    }

    pub(crate) fn limit_history(&mut self, bytes: usize) {
        self.history.limit(bytes);
    }

    pub fn history(&self) -> &CommittedLog {
        &self.history
    }

    /// The epoch. `None` during discovery.
    pub fn epoch(&self) -> Option<u32> {
        (self.phase != Phase::Discovery).then_some(self.epochs.accepted)
    }

    /// Returns true if the epoch is established, so that requests are accepted.
    pub fn is_established(&self) -> bool {
        matches!(self.phase, Phase::Broadcast | Phase::Alone | Phase::Relaying)
    }

    /// Returns true if the epoch is established, and neither a reconfiguration nor a transfer is about to end it.
    pub fn accepts_proposals(&self) -> bool {
        self.is_established() && !self.is_resigning && !self.is_paused
    }

    pub fn committed(&self) -> Zxid {
        self.committed
    }

    /// The newest transaction that the learner on `link` has acknowledged. `None` if it does not vote or is
    /// not synchronized yet.
    pub fn acknowledged(&self, link: LinkId) -> Option<Zxid> {
        let learner =
            self.learners.get(&link).filter(|learner| learner.votes && learner.stage >= Stage::Synchronized)?;
        self.quorum.acknowledged(learner.sid)
    }

    /// The server id of the learner on `link`. `None` until it has sent it.
    pub fn learner(&self, link: LinkId) -> Option<ServerId> {
        self.learners.get(&link).filter(|learner| learner.stage > Stage::New).map(|learner| learner.sid)
    }

    /// The server id of the learner on `link`, if the learner is being synchronized and has not acknowledged
    /// `NEWLEADER` yet.
    pub fn synchronizing(&self, link: LinkId) -> Option<ServerId> {
        let is_synchronizing = |learner: &&LearnerHandler| (Stage::Pausing..=Stage::Sent).contains(&learner.stage);
        self.learners.get(&link).filter(is_synchronizing).map(|learner| learner.sid)
    }

    /// Returns true if the learner on `link` was sent everything that it lacks.
    pub(crate) fn is_sent_all(&self, link: LinkId) -> bool {
        self.learners.get(&link).is_some_and(|learner| learner.stage >= Stage::Sent)
    }

    /// Returns true if the learner on `link` has acknowledged `NEWLEADER`.
    pub fn is_synchronized(&self, link: LinkId) -> bool {
        self.learners.get(&link).is_some_and(|learner| learner.stage == Stage::Synchronized)
    }

    pub fn is_observer(&self, link: LinkId) -> bool {
        self.learners.get(&link).is_some_and(|learner| learner.is_observer)
    }

    /// The dialect of the learner on `link`. `None` until it is synchronized.
    pub fn dialect(&self, link: LinkId) -> Option<Dialect> {
        self.is_synchronized(link).then(|| self.learners[&link].acceptance.dialect)
    }

    /// Returns true if the learner on `link` takes the leader's history, and its acknowledgements count.
    pub(crate) fn may_acknowledge(&self, link: LinkId) -> bool {
        self.learners.get(&link).is_some_and(|learner| learner.votes && learner.stage > Stage::Promised)
    }

    /// Returns true if the epoch is not established, and the voters on the links for which `counts` is true are no
    /// quorum.
    pub(crate) fn lacks_first_quorum(&self, counts: impl Fn(LinkId) -> bool) -> bool {
        let is_connected = |voter: ServerId| {
            self.learners.iter().any(|(link, learner)| learner.sid == voter && learner.votes && counts(*link))
        };
        !self.is_established() && !self.membership.is_quorum(|voter| voter == self.me || is_connected(voter))
    }

    /// Returns true if the next step of the synchronization on `link` is the learner's.
    pub(crate) fn awaits_learner(&self, link: LinkId) -> bool {
        matches!(self.learners[&link].stage, Stage::Known | Stage::Streaming | Stage::Sent)
    }

    /// Returns true if all voters are connected, but too few of them may count for the first quorum. (A member without
    /// data counts only if all voters took part in the election.)
    pub(crate) fn needs_full_election(&self) -> bool {
        let has_promised = |voter: ServerId| {
            let mut learners = self.learners.values();
            voter == self.me || learners.any(|learner| learner.sid == voter && learner.stage == Stage::Promised)
        };
        self.phase == Phase::Promising && self.membership.voters().all(has_promised)
    }

    /// Returns true if a quorum has promised the epoch once the learner on `link` has.
    pub(crate) fn completes_promises(&self, link: LinkId) -> bool {
        self.membership.is_quorum(|voter| self.followers.contains_key(&voter) || self.learner(link) == Some(voter))
    }

    /// The links to learners that get new proposals. The leader pings them.
    pub fn served(&self) -> impl Iterator<Item = LinkId> + '_ {
        self.receivers().map(|(link, _)| link)
    }

    /// The links on which the leader would be silent, although their learners wait for its history.
    pub(crate) fn awaiting_keepalives(&self) -> Vec<LinkId> {
        self.links_where(|learner| learner.promise.takes_keepalives && learner.stage < Stage::Streaming)
    }

    /// Those of [`Leadership::served`] that lead to followers.
    pub(crate) fn served_followers(&self) -> impl Iterator<Item = LinkId> + '_ {
        self.served().filter(|link| !self.learners[link].is_observer)
    }

    /// The links to learners that have told their server id: the id, whether it is an observer, and whether it
    /// is synchronized.
    pub fn learners(&self) -> impl Iterator<Item = (LinkId, ServerId, bool, bool)> + '_ {
        let known = self.learners.iter().filter(|(_, learner)| learner.stage > Stage::New);
        known.map(|(link, learner)| (*link, learner.sid, learner.is_observer, learner.stage == Stage::Synchronized))
    }

    /// The links to the learners for which `selects` is true.
    fn links_where(&self, selects: impl Fn(&LearnerHandler) -> bool) -> Vec<LinkId> {
        self.learners.iter().filter(|(_, learner)| selects(learner)).map(|(link, _)| *link).collect()
    }

    /// The number of synchronized learners: those that vote, and those that do not.
    pub fn synchronized(&self) -> (usize, usize) {
        let ready = self.learners.values().filter(|learner| learner.stage == Stage::Synchronized);
        let voters = ready.clone().filter(|learner| learner.votes).count();
        (voters, ready.count() - voters)
    }

    /// Returns true if this member and the connected voters that have promised the epoch are a quorum.
    /// Without one the leader must give up.
    pub fn has_quorum(&self) -> bool {
        self.has_quorum_on(|_| true)
    }

    /// [`Leadership::has_quorum`] with only the links for which `counts` is true.
    pub fn has_quorum_on(&self, counts: impl Fn(LinkId) -> bool) -> bool {
        // A deferred voter must not wait for a long synchronization of another. An election lets it take part at once.
        let has_deferred =
            self.learners.values().any(|learner| learner.votes && matches!(learner.stage, Stage::Deferred(_)));
        let least = if has_deferred { Stage::Synchronized } else { Stage::Promised };
        let connected = |voter: ServerId| {
            let mut learners = self.learners.iter().filter(|(link, _)| counts(**link)).map(|(_, learner)| learner);
            learners.any(|learner| learner.sid == voter && learner.votes && learner.stage >= least)
        };
        self.membership.is_quorum(|voter| voter == self.me || connected(voter))
    }

    /// Assigns the next zxid. Returns `None` when the epoch has used `most` zxids and a new epoch must be
    /// elected (ZOOKEEPER-1277). A standalone server starts a new epoch without an election.
    pub(crate) fn assign_zxid(&mut self, most: u32) -> Option<Zxid> {
        assert!(
            self.accepts_proposals(),
            "nothing is proposed before the epoch is established, or after its last change"
        );
        self.ordered = match self.phase {
            Phase::Alone => next_alone(self.ordered),
            _ => self.ordered.next().filter(|next| next.counter() <= most)?,
        };
        debug_assert!(self.ordered.counter() > 0, "no transaction has the zxid of an epoch start");
        Some(self.ordered)
    }

    /// Records that the leader's own log is durable up to `durable`. This is the leader's acknowledgement.
    pub(crate) fn durable(&mut self, durable: Durable, out: &mut Vec<LeaderAction>) {
        assert!(durable.upto() <= self.proposed, "only what was proposed is logged");
        self.durable = self.durable.max(durable.upto());
        self.quorum.ack(self.me, durable.upto());
        self.commit(out);
        self.acknowledge_to_followers(out);
        self.continue_pausing(out);
        self.check_invariants();
    }

    pub(crate) fn connected(&mut self, link: LinkId) {
        let learner = LearnerHandler {
            // No server has this id: the decoder of its first packet refuses negative ones.
            sid: ServerId(-1),
            is_observer: true,
            votes: false,
            promise: Promise::default(),
            acceptance: Acceptance::default(),
            stage: Stage::New,
            have: Zxid::ZERO,
            streams_to: None,
            have_crc: None,
            has_begun: false,
            gets_snapshot: false,
            history_end: Zxid::ZERO,
            answered: Round::default(),
        };
        let before = self.learners.insert(link, learner);
        assert!(before.is_none(), "link ids are unique");
    }

    /// Removes a learner whose link is gone.
    ///
    /// Until the epoch is established, only connected members count. Otherwise the acknowledgements of
    /// members that have left could establish it, and the leader would serve outdated data. If the lost voter
    /// had promised the epoch and there is no quorum without it, the leader gives up: that voter looks for a
    /// leader again and needs this member to elect one.
    pub(crate) fn disconnected(&mut self, link: LinkId, out: &mut Vec<LeaderAction>) {
        if let Some(gone) = self.learners.remove(&link)
            && !self.is_established()
        {
            self.synchronized.remove(&gone.sid);
            if gone.votes && gone.stage >= Stage::Promised && !self.has_quorum() {
                Probe::QuorumLostDuringSync.hit();
                out.push(LeaderAction::GiveUp(
                    ElectionCause::NotEstablished,
                    format!("server {} disconnected before the epoch was established, and no quorum is left", gone.sid),
                ));
            }
        }
        self.send_to_promised(out);
        self.check_invariants();
    }

    /// Handles a packet from a learner. An invalid packet closes the link.
    pub(crate) fn on_message(&mut self, link: LinkId, message: Message, out: &mut Vec<LeaderAction>) {
        if !self.learners.contains_key(&link) {
            return;
        }
        if let Err(why) = self.step(link, message, out) {
            self.learners.remove(&link);
            out.push(LeaderAction::Drop(link, why));
        }
        self.check_invariants();
    }

    fn step(&mut self, link: LinkId, message: Message, out: &mut Vec<LeaderAction>) -> Result<(), String> {
        match (self.learners[&link].stage, message.kind) {
            (Stage::New, PacketKind::FollowerInfo | PacketKind::ObserverInfo) => {
                self.on_learner_info(link, &message, out)?;
            }
            (Stage::Known, PacketKind::AckEpoch) if self.phase != Phase::Discovery => {
                self.on_ack_epoch(link, &message, out)?;
            }
            (Stage::Sent, PacketKind::Ack) if message.zxid == Zxid::new(self.epochs.accepted, 0) => {
                self.on_new_leader_ack(link, &message, out);
            }
            // Every learner acknowledges the epoch a second time, after `UPTODATE`.
            (Stage::Sent | Stage::Synchronized, PacketKind::Ack) if message.zxid.counter() == 0 => {}
            (Stage::Sent | Stage::Synchronized, PacketKind::Ack) => self.on_proposal_ack(link, message.zxid, out)?,
            // Correct learners send these only after `UPTODATE`, when the epoch is established.
            (Stage::Synchronized, PacketKind::Ping | PacketKind::Request | PacketKind::Revalidate)
                if self.is_established() =>
            {
                if message.kind == PacketKind::Ping {
                    self.on_ping(link, message.zxid, out);
                }
                out.push(LeaderAction::Pass(link, message));
            }
            (stage, kind) => return Err(format!("unexpected packet {kind:?} from a learner in stage {stage:?}")),
        }
        Ok(())
    }

    /// Handles a learner's first packet, which has its id and the newest epoch that it has promised.
    fn on_learner_info(&mut self, link: LinkId, message: &Message, out: &mut Vec<LeaderAction>) -> Result<(), String> {
        let info =
            LearnerInfo::decode(message.bytes()).map_err(|why| format!("its first packet cannot be decoded: {why}"))?;
        if self.phase == Phase::Relaying && message.kind != PacketKind::ObserverInfo {
            return Err(format!("server {} is no observer, and this server is only an observer master", info.sid));
        }
        if self.is_reconfigurable && Zxid(info.config_version) > self.membership.version_floor() {
            Probe::NewerConfigurationRefused.hit();
            return Err(format!("server {} has the newer configuration {:x}", info.sid, info.config_version));
        }

        // It would store the pending configuration beside an older one, and could complete the change without the
        // quorum of the one in between. This leader's next vote tells it that one.
        let is_undecided = self.membership.pending().is_some() && !self.is_established();
        if is_undecided && Zxid(info.config_version) < self.membership.version() {
            return Err(format!("server {} lacks the configuration before the pending one", info.sid));
        }

        let learner = self.learners.get_mut(&link).expect("the learner is connected");
        learner.sid = info.sid;
        learner.is_observer = message.kind == PacketKind::ObserverInfo;
        learner.votes = !learner.is_observer && self.membership.is_voter(info.sid);
        learner.stage = Stage::Known;
        let votes = learner.votes;

        let epoch = message.zxid.epoch();
        if epoch > EPOCH_MAX {
            return Err(format!("server {} has promised the impossible epoch {epoch}", info.sid));
        }
        self.forget_older_links(link, info.sid, out);
        // Servers outside the configuration do not count.
        if self.membership.server(info.sid).is_some() {
            let promised = self.promised.entry(info.sid).or_insert(0);
            *promised = epoch.max(*promised);
        }

        if self.phase == Phase::Discovery {
            self.discover(out);
        } else if Probe::LaterEpochPromised.hit_if(epoch > self.epochs.accepted && votes) {
            // It promised a later epoch to another leader that was never established. It can never
            // follow this one. `fencing` has checked that its history would not replace this leader's.
            out.push(LeaderAction::GiveUp(
                ElectionCause::LaterEpoch,
                format!(
                    "server {} has promised epoch {epoch}, so it can only follow a leader of a later epoch",
                    info.sid
                ),
            ));
        } else {
            out.push(LeaderAction::Send(link, self.leader_info()));
        }
        Ok(())
    }

    /// Handles `ACKEPOCH`, in which a learner promises the epoch and reports the end of its history.
    fn on_ack_epoch(&mut self, link: LinkId, message: &Message, out: &mut Vec<LeaderAction>) -> Result<(), String> {
        let learner = self.learners.get_mut(&link).expect("the learner is connected");
        learner.have = message.zxid;
        learner.have_crc = crc_in(message);
        learner.promise = Promise::of(message);
        learner.stage = Stage::Promised;
        let LearnerHandler { sid, promise, .. } = *learner;

        let current_epoch = epoch_in(message.bytes())?;
        match self.phase {
            Phase::Promising => {
                if let Some(current) = current_epoch {
                    self.count_promise(link, current, promise.log_end.unwrap_or(message.zxid))?;
                }
                self.synchronize(out);
            }
            // What the observer has beyond this follower may be committed, so it must not be truncated.
            Phase::Relaying if message.zxid > self.committed => {
                return Err(format!("server {sid} is ahead of this observer master"));
            }
            _ => self.send_or_defer_history(link, out),
        }
        Ok(())
    }

    /// Counts the promise of a learner whose history has the epoch `current` and ends with `last`.
    fn count_promise(&mut self, link: LinkId, current: u32, last: Zxid) -> Result<(), String> {
        assert_eq!(self.phase, Phase::Promising, "promises count only until a quorum has promised");
        let LearnerHandler { sid, votes, .. } = self.learners[&link];

        // The learner has a newer history. The members that elected this leader did not know of it.
        let is_ahead = (current, last) > (self.epochs.current, self.epochs.last);
        // What a joining voter has beyond the old quorum's history is not committed: it would have activated the
        // change before. The same is true of a voter that has had no weight until now.
        let is_joining = votes && !self.membership.ensemble().may_lead(sid);
        if is_ahead && !is_joining && !mutation::is_on(Mutation::HistoriesAreIgnored) {
            Probe::LearnerAhead.hit();
            return Err(format!(
                "server {sid} is ahead: epoch {current} and transaction {last}, this leader has {} and {}",
                self.epochs.current, self.epochs.last
            ));
        }

        if votes {
            self.followers.insert(sid, current);
        }
        Ok(())
    }

    /// Handles the acknowledgement of `NEWLEADER`: the leader's history is durable on that learner.
    fn on_new_leader_ack(&mut self, link: LinkId, message: &Message, out: &mut Vec<LeaderAction>) {
        let learner = self.learners.get_mut(&link).expect("the learner is connected");
        learner.stage = Stage::Synchronized;
        learner.acceptance = Acceptance::of(message);
        learner.acceptance.commits_early &= self.offers_early_commit;
        if learner.votes {
            self.synchronized.insert(learner.sid);
            self.quorum.ack(learner.sid, learner.history_end);
            if learner.acceptance.suspects {
                self.never_suspecting.remove(&learner.sid);
            } else {
                self.never_suspecting.insert(learner.sid);
            }
        }

        match self.phase {
            Phase::Broadcast | Phase::Relaying => out.push(LeaderAction::Send(link, self.up_to_date())),
            _ => self.establish(out),
        }
        self.send_to_promised(out);
    }

    fn on_proposal_ack(&mut self, link: LinkId, zxid: Zxid, out: &mut Vec<LeaderAction>) -> Result<(), String> {
        let proposed = self.proposed();
        if zxid > proposed {
            return Err(format!("it acknowledges {zxid}, but the newest proposal is {proposed}"));
        }

        let learner = &self.learners[&link];
        if learner.votes {
            self.quorum.ack(learner.sid, zxid);
            self.commit(out);
        }
        Ok(())
    }

    /// Closes older links of the same member. Packets that are still in flight there describe a state that
    /// the member has left.
    fn forget_older_links(&mut self, link: LinkId, sid: ServerId, out: &mut Vec<LeaderAction>) {
        let older: Vec<LinkId> = self
            .learners
            .iter()
            .filter(|(id, learner)| **id != link && learner.sid == sid)
            .map(|(id, _)| *id)
            .collect();
        for id in older {
            self.learners.remove(&id);
            out.push(LeaderAction::Drop(id, format!("server {sid} has reconnected")));
        }
    }

    fn leader_info(&self) -> Message {
        assert_ne!(self.phase, Phase::Discovery, "the epoch is chosen before it is announced");
        let epoch = Zxid::new(self.epochs.accepted, 0);
        Message::with(PacketKind::LeaderInfo, epoch, PROTOCOL.to_be_bytes().to_vec())
    }

    /// Starts the epoch when a quorum has connected. The epoch is newer than all that this quorum has
    /// promised, so no earlier leader can get a quorum any more.
    /// Call it once at the start.
    pub(crate) fn discover(&mut self, out: &mut Vec<LeaderAction>) {
        let promised = &self.promised;
        if self.phase != Phase::Discovery || !self.membership.is_quorum(|voter| promised.contains_key(&voter)) {
            return;
        }

        let mut newest = *promised.values().max().expect("it has the leader's own");
        if self.is_reconfigurable {
            // Versions are zxids and must grow, also if an older history was restored under this configuration.
            let version = self.membership.latest().version().max(self.membership.version_floor());
            newest = newest.max(version.epoch().min(EPOCH_MAX - 1));
        }
        newest = newest.max(self.least_epoch.saturating_sub(1));
        let epoch = if mutation::is_on(Mutation::EpochsAreUsedAgain) { newest.max(1) } else { newest + 1 };
        assert!(epoch >= self.epochs.accepted, "a leader keeps its own promise");
        out.push(LeaderAction::Promise(epoch));
        self.epochs.accepted = epoch;
        self.phase = Phase::Promising;

        let invents = mutation::is_on(Mutation::EveryLeaderInventsAVersion) && self.membership.pending().is_none();
        if self.is_reconfigurable && (self.membership.latest().version() == Zxid::ZERO || invents) {
            let first = self.membership.committed().as_ref().clone().with_version(Zxid::new(epoch, 0));
            self.change_membership(self.membership.with_pending(Some(Arc::new(first))), out);
        }

        self.followers.insert(self.me, self.epochs.current);
        for link in self.links_where(|learner| learner.stage == Stage::Known) {
            out.push(LeaderAction::Send(link, self.leader_info()));
        }
        self.synchronize(out);
    }

    /// Starts synchronization when a quorum has promised the epoch. From here on, the history of the epoch is
    /// the leader's history.
    fn synchronize(&mut self, out: &mut Vec<LeaderAction>) {
        // A learner without data does not know of the pending change, so the leader waits for the new voters on its
        // behalf.
        let counts_newcomers = !self.membership.changes_quorums()
            || self.membership.voters().all(|voter| self.promised.contains_key(&voter))
            || mutation::is_on(Mutation::WipedMembersCount);
        let counts = |voter| self.followers.get(&voter).is_some_and(|current| *current > 0 || counts_newcomers);
        if self.phase != Phase::Promising || !self.membership.is_quorum(counts) {
            return;
        }

        self.phase = Phase::Synchronization;
        self.synchronized.insert(self.me);
        self.send_to_promised(out);
        self.establish(out);
    }

    /// Establishes the epoch when the leader's history is durable on a quorum. This commits the history.
    fn establish(&mut self, out: &mut Vec<LeaderAction>) {
        let is_enough = mutation::is_on(Mutation::EpochsAreEstablishedWithoutAQuorum);
        let has = |voter: ServerId| is_enough || self.synchronized.contains(&voter);
        if self.phase != Phase::Synchronization || !self.membership.is_quorum(has) {
            return;
        }

        assert_eq!(self.durable, self.epochs.last, "the history is durable before its epoch is adopted");

        // Not earlier: as long as no quorum has its history, a standalone server that grows into an ensemble must be
        // known as such, or its new members do not count after an interruption.
        out.push(LeaderAction::AdoptEpoch(self.epochs.accepted));
        self.epochs.current = self.epochs.accepted;

        let may_continue = self.membership.keeps_leader(self.me);
        if let Some(next) = self.membership.pending() {
            Probe::PendingChangeCompleted.hit_if(next.version().counter() > 0);
            self.change_membership(self.membership.activated(next), out);
        }

        let beginning = Zxid::new(self.epochs.accepted, 0);
        self.phase = Phase::Broadcast;
        self.ordered = beginning;
        self.proposed = beginning;
        self.committed = beginning;
        self.durable = beginning;
        self.quorum = AckTracker::new(&self.membership, beginning);

        if Probe::CompletedChangeEndsLeadership.hit_if(!may_continue) {
            // No packet can designate a successor here. The votes carry the new configuration.
            self.is_resigning = true;
            let why = "it has completed a reconfiguration that ends its leadership";
            out.push(LeaderAction::GiveUp(ElectionCause::Reconfiguration, why.to_owned()));
            return;
        }

        out.push(LeaderAction::Serve(self.epochs.accepted));
        let ready = self.learners.iter().filter(|(_, learner)| learner.stage == Stage::Synchronized);
        out.extend(ready.map(|(link, _)| LeaderAction::Send(*link, UP_TO_DATE)));
    }
}

/// The next zxid of a standalone server. When an epoch is used up, the next one starts at once, as if the
/// server had elected itself again.
fn next_alone(zxid: Zxid) -> Zxid {
    zxid.next().unwrap_or_else(|| Zxid::new(zxid.epoch() + 1, 1))
}

const SYNCED: Message = Message { kind: PacketKind::Sync, zxid: Zxid::ZERO, data: None, auth: None, charge: 0 };
const UP_TO_DATE: Message = Message { kind: PacketKind::UpToDate, zxid: Zxid(-1), data: None, auth: None, charge: 0 };

#[cfg(test)]
mod tests;
