//! The learner's side of the protocol, from its first packet to the leader until it serves clients, and after
//! that (Apache's `Learner`, `Follower` and `Observer`).
//!
//! 1. **Discovery**: the learner sends the newest epoch that it has promised. The leader replies with a newer one. The
//!    learner stores the promise for this epoch durably and sends the end of its own history. If it has promised the
//!    same epoch before, it says so (`ACKEPOCH` with -1, as in Apache), and that does not count: the promise may have
//!    been made to another leader, and there would be two in one epoch.
//! 2. **Synchronization**: the learner truncates its log, loads a snapshot, or keeps what it has. Then it
//!    receives the transactions that it lacks, and logs them as they come. `NEWLEADER` ends them. The learner makes
//!    everything durable, compares its tree with the leader's digest if it was sent one, adopts the epoch, and only
//!    *then* acknowledges `NEWLEADER`. (To acknowledge first loses acknowledged writes: ZOOKEEPER-3911, 4643, 4646,
//!    4785.) If the link breaks before, what it has logged is the beginning of the leader's history. It does not vote
//!    with the leader's epoch yet.
//! 3. **Broadcast**: the learner logs every proposal and acknowledges it when it is durable. It applies a
//!    committed transaction only when the transaction is durable here too. A tree that is ahead of its own
//!    log could not be restored from that log. With early commit, a proposal is also committed when it is durable here
//!    and the leader has acknowledged it.
//!
//! **Invariants**: transactions are appended in the order of their zxids, each once. Nothing is acknowledged
//! before it is durable. `NEWLEADER` is acknowledged after everything committed before it is durable, and
//! before any proposal is acknowledged. The committed transactions are a prefix of the appended ones.
//!
//! Packets that are out of place are ignored where Apache's learners ignore them, unless data could be lost. The tests
//! have a table of these cases.
//!
//! **Not here**: the link and its time-outs, the log, decoding snapshots, clients.

mod invariants;

use super::message::{EPOCH_MAX, MemberEpochs, Message};
use crate::coverage::Probe;
use crate::dialect::{Acceptance, Dialect, Greeting, Promise};
use crate::queues::{RunQueue, ZxidQueue};
use bytes::Bytes;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::{Durable, RecordRun};
use corral_proto::jute::Decoder;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ALREADY_PROMISED, LearnerInfo, PROTOCOL};
use corral_proto::{Jute, ServerId, TreeDigest, Zxid};

/// An instruction to the caller. Instructions are carried out in order. Each is complete before the next
/// starts; what it writes is durable by then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LearnerAction {
    Send(Message),
    /// Store the promise never to follow the leader of an epoch before this one.
    Promise(u32),
    /// Store this epoch as the epoch of the learner's history.
    AdoptEpoch(u32),
    /// Truncate the log to this transaction and rebuild the tree.
    Truncate(Zxid),
    /// Load the snapshot of this transaction, which follows on the link. It replaces the whole history. Call
    /// [`Learner::loaded`] when it is durable.
    Load(Zxid),
    /// Apply everything up to this transaction, and compare the tree with the leader's digest. Call
    /// [`Learner::verified`] to go on.
    Verify(Zxid, TreeDigest),
    Append(RecordRun),
    /// Everything up to here may be applied.
    Commit(Zxid),
    /// Everything up to here is in the log, and is the beginning of the leader's history. It may be applied while no
    /// clients are served. If the leader's epoch is never established, it may be truncated later.
    CatchUp(Zxid),
    Greeted(Greeting),
    /// `NEWLEADER` has come with the text of this configuration.
    Configuration(Bytes),
    /// The leader's epoch is established.
    UpToDate,
    /// This reconfiguration is committed, and this member leads the new configuration.
    Activate(Zxid, ServerId),
    Serve,
    /// A packet about sessions or clients. The caller handles it.
    Pass(Message),
    /// Close the link and look for a leader again, for this reason.
    Leave(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// Waiting for `LEADERINFO`, which names the epoch.
    Discovery,
    /// Waiting for `DIFF`, `TRUNC` or `SNAP`.
    Choosing,
    /// Loading the snapshot of this transaction.
    Loading(Zxid),
    /// Receiving the missing transactions, up to `NEWLEADER`.
    Collecting,
    /// `NEWLEADER` has arrived. Waiting until the history is durable.
    Flushing,
    /// The history is durable. Waiting until the tree was compared with the leader's.
    Verifying,
    /// `NEWLEADER` is acknowledged. Waiting for `UPTODATE`.
    Waiting,
    Broadcast,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Learner {
    is_observer: bool,
    /// False if this member has lost its history.
    has_history: bool,
    /// True if the learner requests a snapshot whatever its log has.
    wants_all: bool,
    /// The zxid with which its standalone history has ranked in the ensemble's first election.
    rank: Option<Zxid>,
    /// The epoch with which it has voted. It reports the same one, so that it is not ahead of the winner.
    pub(crate) voted_epoch: u32,
    /// It requests a snapshot from the leader of any other epoch.
    pub(crate) completing_epoch: Option<u32>,
    /// The CRC-32C of its last transaction. `None` if unknown.
    last_crc: Option<u32>,
    /// It offers to verify a checked `TRUNC`.
    pub(crate) checks_trunc: bool,
    /// The checksum in such a packet.
    pub(crate) prefix_crc: Option<u64>,
    /// Its leader has offered them.
    pub(crate) takes_keepalives: bool,
    epochs: MemberEpochs,
    /// The epoch of its leader. Before the leader has named it, the newest epoch that this member has
    /// promised.
    epoch: u32,
    phase: Phase,
    /// See [`crate::PeerOptions::dialect`].
    pub(crate) own_dialect: Dialect,
    /// That of its link.
    dialect: Dialect,
    /// The proposals that are not in the log yet, and the newest one that is.
    unlogged: RunQueue,
    logged: Zxid,
    /// The proposals for which the leader expects an acknowledgement.
    unacknowledged: ZxidQueue,
    uncommitted: ZxidQueue,
    /// The newest proposal.
    proposed: Zxid,
    /// The newest transaction that is known to be committed.
    committed: Zxid,
    /// The leader's newest acknowledgement. `None` unless this learner requests them.
    leaders_ack: Option<Zxid>,
    durable: Zxid,
    /// The newest transaction that was reported as applicable.
    applicable: Zxid,
    /// Clients are served once everything up to this transaction is applicable. A tree from a snapshot may
    /// contain parts of all transactions that the leader had applied by then.
    serves_from: Option<Zxid>,
    /// The last transaction of its snapshot, until the first one after it. Apache's leaders may propose transactions
    /// again that they have applied while they prepared the snapshot.
    repeated_upto: Option<Zxid>,
    /// `UPTODATE` has come before `NEWLEADER` was acknowledged.
    is_up_to_date: bool,
    /// The last transaction that must be durable before `NEWLEADER` is acknowledged.
    history_end: Zxid,
    /// The last transaction committed before `NEWLEADER` and the leader's digest after it, until they are compared.
    leaders_digest: Option<(Zxid, TreeDigest)>,
}

impl Learner {
    /// A learner that has just connected to its leader. All of its log must be durable.
    pub fn new(is_observer: bool, epochs: MemberEpochs) -> Learner {
        let last = epochs.last;
        Learner {
            is_observer,
            has_history: true,
            wants_all: false,
            rank: None,
            voted_epoch: epochs.current,
            completing_epoch: None,
            last_crc: None,
            checks_trunc: false,
            prefix_crc: None,
            takes_keepalives: false,
            epochs,
            epoch: epochs.accepted,
            phase: Phase::Discovery,
            own_dialect: Dialect::Corral,
            dialect: Dialect::ZooKeeper,
            unlogged: RunQueue::default(),
            logged: last,
            unacknowledged: ZxidQueue::default(),
            uncommitted: ZxidQueue::default(),
            proposed: last,
            committed: last,
            leaders_ack: None,
            durable: last,
            applicable: last,
            serves_from: None,
            repeated_upto: None,
            is_up_to_date: false,
            history_end: last,
            leaders_digest: None,
        }
    }

    /// The packet with which member `me` opens the link. `version` is that of its committed configuration.
    pub(crate) fn first_packet(&self, me: ServerId, version: Zxid) -> Message {
        let kind = if self.is_observer { PacketKind::ObserverInfo } else { PacketKind::FollowerInfo };
        let info = LearnerInfo { sid: me, protocol: PROTOCOL, config_version: version.0 };
        Message::with(kind, Zxid::new(self.epochs.accepted, 0), info.to_vec())
    }

    pub fn is_observer(&self) -> bool {
        self.is_observer
    }

    /// Marks the learner as one that has lost its history and does not know what it has acknowledged. The
    /// leader then does not count its promise, and the learner takes everything that the leader has.
    pub(crate) fn with_lost_history(self) -> Learner {
        Learner { has_history: false, ..self }
    }

    /// Makes a follower request its leader's acknowledgements, and commit what both have made durable.
    pub(crate) fn enable_early_commit(&mut self) {
        self.leaders_ack = (!self.is_observer).then_some(Zxid::ZERO);
    }

    /// Sends the leader the checksum of the last transaction, whose `record` is given. It follows the bytes
    /// that Apache's leaders read. With it the leader detects a different transaction under the same zxid,
    /// for example after a quorum has restarted with empty disks.
    pub(crate) fn with_last_txn_checksum(self, record: &[u8]) -> Learner {
        Learner { last_crc: Some(crc32c::crc32c(record)), ..self }
    }

    /// Requests a snapshot whatever the log has, because the tree differs from the leader's or the log cannot be
    /// truncated.
    ///
    /// The learner reports an empty history. Apache's leaders then send a snapshot. A Corral leader would
    /// send all transactions if it has them. The checksum of an empty record tells it to send a snapshot
    /// instead.
    pub(crate) fn requesting_snapshot(self) -> Learner {
        Learner { wants_all: true, ..self.with_last_txn_checksum(&[]) }
    }

    /// The learner reports epoch 0, and `rank` as the end of a log that a snapshot will replace. It is then not ahead
    /// of the leader for which it has voted.
    pub(crate) fn ranking_as(self, rank: Zxid) -> Learner {
        Learner { rank: Some(rank), voted_epoch: 0, ..self }
    }

    /// The epoch of its leader. Before the leader has named it, the newest epoch that this member has
    /// promised.
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// What it accepts of its leader's greeting, as far as its own state decides that.
    pub(crate) fn acceptance(&self) -> Acceptance {
        Acceptance { dialect: self.dialect, commits_early: self.leaders_ack.is_some(), ..Acceptance::default() }
    }

    /// Returns true if this leader is not the one that can complete the learner's snapshot.
    pub(crate) fn needs_replacement(&self) -> bool {
        self.completing_epoch.is_some_and(|completing| completing != self.epoch)
    }

    pub fn is_in_discovery(&self) -> bool {
        self.phase == Phase::Discovery
    }

    /// Returns true if this learner has promised the epoch, and the leader has yet to send it any history.
    pub(crate) fn awaits_synchronization(&self) -> bool {
        self.phase == Phase::Choosing
    }

    pub fn serves(&self) -> bool {
        self.phase == Phase::Broadcast && self.serves_from.is_none()
    }

    pub fn committed(&self) -> Zxid {
        self.committed
    }

    /// The newest transaction that may be applied. At first this is the end of the initial history.
    pub(crate) fn applicable(&self) -> Zxid {
        self.applicable
    }

    /// The end of the log, as the leader has been led to believe.
    pub fn logged(&self) -> Zxid {
        self.logged
    }

    /// Returns true from `NEWLEADER` on. From then on the time-out is `syncLimit` instead of `initLimit`.
    pub fn is_synchronized(&self) -> bool {
        matches!(self.phase, Phase::Flushing | Phase::Verifying | Phase::Waiting | Phase::Broadcast)
    }

    pub(crate) fn on_message(&mut self, message: Message, out: &mut Vec<LearnerAction>) {
        if let Err(why) = self.step(message, out) {
            out.push(LearnerAction::Leave(why));
        }
        self.check_invariants();
    }

    fn step(&mut self, message: Message, out: &mut Vec<LearnerAction>) -> Result<(), String> {
        let zxid = message.zxid;
        match (self.phase, message.kind) {
            (_, PacketKind::CommitAndActivate | PacketKind::InformAndActivate) => self.on_activation(message, out)?,
            (Phase::Discovery, PacketKind::LeaderInfo) => self.promise(zxid.epoch(), out)?,
            (Phase::Choosing, PacketKind::Diff) => self.phase = Phase::Collecting,
            (Phase::Choosing, PacketKind::Trunc) if mutation::is_on(Mutation::TruncationIsSkipped) => {
                self.phase = Phase::Collecting;
            }
            (Phase::Choosing, PacketKind::Trunc) => {
                self.prefix_crc = message.prefix_crc();
                out.push(LearnerAction::Truncate(zxid));
                self.begin_at(zxid.min(self.epochs.last));
            }
            (Phase::Choosing, PacketKind::Snap) => {
                self.phase = Phase::Loading(zxid);
                // The snapshot replaces the log, and with it the transactions that were acknowledged on an
                // earlier link.
                self.has_history &= !self.wants_all;
                out.push(LearnerAction::Load(zxid));
            }
            (Phase::Broadcast, PacketKind::Proposal | PacketKind::Inform) => {
                self.propose(message)?;
                self.append_all(out);
                self.report_applicable(out);
            }
            (_, PacketKind::Proposal | PacketKind::Inform) if self.takes_transactions() => {
                self.propose(message)?;
                self.collect(out);
            }
            (_, PacketKind::Commit) if self.takes_transactions() => {
                self.commit(zxid)?;
                self.collect(out);
                self.report_applicable(out);
            }
            (Phase::Broadcast, PacketKind::Ack) if self.leaders_ack.is_some() => self.on_leaders_ack(zxid, out)?,
            (Phase::Collecting, PacketKind::NewLeader) => self.on_new_leader(message, out)?,
            // A Corral leader waits for the `ACK` of `NEWLEADER`, so this one names no proposal to wait for.
            (Phase::Flushing | Phase::Verifying, PacketKind::UpToDate) => self.is_up_to_date = true,
            (Phase::Waiting, PacketKind::UpToDate) => {
                self.serves_from = message.serve_from();
                self.begin_broadcast(out);
            }
            (Phase::Broadcast, PacketKind::Ping | PacketKind::Revalidate | PacketKind::Sync) => {
                out.push(LearnerAction::Pass(message));
            }
            _ if self.is_void(&message) => {}
            (phase, kind) => return Err(format!("unexpected packet {kind:?} in phase {phase:?}")),
        }
        Ok(())
    }

    /// Handles a packet that commits a reconfiguration.
    fn on_activation(&mut self, message: Message, out: &mut Vec<LearnerAction>) -> Result<(), String> {
        let zxid = message.zxid;
        let (designated, commit) = split_activation(message)?;
        // The first tree that clients see must have the active configuration.
        self.serves_from = self.serves_from.map(|from| from.max(zxid));

        let before = out.len();
        self.step(commit, out)?;

        // The activation follows the proposal in an `INFORM`, and comes before the transaction is applied.
        let appended = out[before..].iter().take_while(|action| matches!(action, LearnerAction::Append(..))).count();
        out.insert(before + appended, LearnerAction::Activate(zxid, designated));
        Ok(())
    }

    /// Handles the leader's own acknowledgement, which allows an early commit.
    fn on_leaders_ack(&mut self, zxid: Zxid, out: &mut Vec<LearnerAction>) -> Result<(), String> {
        if zxid > self.proposed {
            return Err(format!("the leader acknowledges {zxid}, but its newest proposal is {}", self.proposed));
        }

        self.leaders_ack = self.leaders_ack.max(Some(zxid));
        if mutation::is_on(Mutation::EarlyCommitsIgnoreTheFollowersDisk) {
            self.durable = self.durable.max(zxid);
            self.acknowledge(out);
        }

        self.commit_early();
        self.report_applicable(out);
        Ok(())
    }

    /// Handles `NEWLEADER`, which ends the leader's history.
    fn on_new_leader(&mut self, message: Message, out: &mut Vec<LearnerAction>) -> Result<(), String> {
        let zxid = message.zxid;
        if zxid != Zxid::new(self.epoch, 0) {
            return Err(format!("the leader of epoch {} sent NEWLEADER for epoch {}", self.epoch, zxid.epoch()));
        }

        self.phase = Phase::Flushing;
        self.repeated_upto = None;

        let greeting = if self.own_dialect == Dialect::Corral { Greeting::of(&message) } else { Greeting::ZooKeeper };
        self.dialect = greeting.dialect();
        self.leaders_digest = greeting.digest().map(|digest| (self.committed, digest));
        out.push(LearnerAction::Greeted(greeting));

        // Apache's leaders still count acknowledgements from an earlier link for proposals that are
        // not committed yet. A member that has lost these proposals must log them again before it
        // acknowledges `NEWLEADER`.
        if !self.has_history {
            self.append_all(out);
        }
        if let Some(text) = message.data
            && !text.is_empty()
        {
            out.push(LearnerAction::Configuration(text));
        }

        self.history_end = self.logged;
        self.acknowledge_history(out);
        Ok(())
    }

    fn takes_transactions(&self) -> bool {
        !matches!(self.phase, Phase::Discovery | Phase::Choosing | Phase::Loading(_))
    }

    /// Returns true for a packet that has no meaning where it comes, and takes nothing away. Apache's learners ignore
    /// it, too.
    fn is_void(&self, message: &Message) -> bool {
        if !self.takes_transactions() {
            return false;
        }
        match message.kind {
            // These were received before.
            PacketKind::LeaderInfo | PacketKind::NewLeader => message.zxid == Zxid::new(self.epoch, 0),
            PacketKind::UpToDate => self.phase == Phase::Broadcast,
            // The first one is a duplicate, and changes nothing. The others come only here, because nobody is served
            // yet.
            PacketKind::Diff | PacketKind::Ping | PacketKind::Revalidate | PacketKind::Sync => true,
            // Only learners send these.
            PacketKind::FollowerInfo | PacketKind::ObserverInfo | PacketKind::AckEpoch => true,
            PacketKind::Ack | PacketKind::Request | PacketKind::Unknown => true,
            _ => false,
        }
    }

    /// The snapshot requested by [`LearnerAction::Load`] is durable and is the whole history now.
    pub(crate) fn loaded(&mut self) {
        let Phase::Loading(upto) = self.phase else { panic!("no snapshot was requested") };
        self.begin_at(upto);
        self.repeated_upto = Some(upto);
    }

    /// The tree was compared as [`LearnerAction::Verify`] requested, and the learner may acknowledge `NEWLEADER`.
    pub(crate) fn verified(&mut self, out: &mut Vec<LearnerAction>) {
        assert!(self.phase == Phase::Verifying, "a comparison was requested");
        self.acknowledge_history(out);
        self.check_invariants();
    }

    pub(crate) fn durable(&mut self, durable: Durable, out: &mut Vec<LearnerAction>) {
        self.durable = self.durable.max(durable.upto());
        match self.phase {
            Phase::Flushing => self.acknowledge_history(out),
            Phase::Broadcast => {
                self.acknowledge(out);
                self.commit_early();
            }
            // Apache's leaders expect the ACK of `NEWLEADER` first. They do not count a learner whose first
            // ACK is for a proposal.
            _ => {}
        }
        self.report_applicable(out);
        self.check_invariants();
    }

    fn promise(&mut self, epoch: u32, out: &mut Vec<LearnerAction>) -> Result<(), String> {
        let MemberEpochs { accepted, current, last } = self.epochs;
        if epoch > EPOCH_MAX {
            return Err(format!("the leader starts the impossible epoch {epoch}"));
        }
        // No quorum relies on an observer's promise. An observer may therefore follow a leader of an epoch
        // older than the one it has promised.
        let earliest = if self.is_observer { current } else { accepted };
        if epoch < earliest {
            return Err(format!(
                "the leader starts epoch {epoch}, but this server has promised epoch {accepted} to another leader"
            ));
        }

        if epoch > accepted {
            out.push(LearnerAction::Promise(epoch));
            self.epochs.accepted = epoch;
        }
        self.epoch = epoch;
        if self.needs_replacement() {
            *self = self.clone().requesting_snapshot();
        }

        let counts = epoch > accepted && self.has_history;
        let reported_epoch = if counts { self.voted_epoch as i32 } else { ALREADY_PROMISED };
        // Apache's leaders read only the first four bytes.
        let mut data = reported_epoch.to_be_bytes().to_vec();
        if let Some(crc) = self.last_crc {
            data.extend(crc.to_be_bytes());
        }

        let promise = Promise {
            log_end: self.wants_all.then_some(self.rank.unwrap_or(last)),
            has_intact_log: self.leaders_ack.is_some() && self.has_history && current == epoch && !self.wants_all,
            checks_trunc: self.checks_trunc && self.has_history,
            takes_keepalives: self.takes_keepalives,
            ..Promise::default()
        };
        let reported_end = if self.wants_all { Zxid::ZERO } else { last };
        out.push(LearnerAction::Send(promise.attach(Message::with(PacketKind::AckEpoch, reported_end, data))));
        self.phase = Phase::Choosing;
        Ok(())
    }

    /// The history now ends with `last`.
    fn begin_at(&mut self, last: Zxid) {
        assert!(!self.takes_transactions(), "the history is replaced before the first proposal");

        self.epochs.last = last;
        self.logged = last;
        self.proposed = last;
        self.committed = last;
        self.durable = last;
        self.applicable = last;
        self.phase = Phase::Collecting;
    }

    fn propose(&mut self, message: Message) -> Result<(), String> {
        let is_committed = message.kind == PacketKind::Inform;
        let run = self.dialect.records_in(message)?;
        let (first, last) = (run.first(), run.last());
        if self.repeated_upto.is_some_and(|upto| last <= upto) {
            return Ok(());
        }
        self.repeated_upto = None;

        // The leader has sent these transactions on this link before. (An older one may differ from the one here.)
        if is_committed && first > self.epochs.last && last <= self.proposed {
            return self.commit(last);
        }
        let follows = Some(first) == self.proposed.next();
        if !follows && first.epoch() <= self.proposed.epoch() || first <= self.proposed {
            return Err(format!("transactions are missing: {first} was proposed after {}", self.proposed));
        }

        self.proposed = last;
        self.uncommitted.push(&run);
        if is_committed {
            self.commit_upto(last);
        } else if !self.is_observer {
            self.unacknowledged.push(&run);
        }
        self.unlogged.push(run);
        Ok(())
    }

    fn commit(&mut self, zxid: Zxid) -> Result<(), String> {
        let next = self.uncommitted.first();
        let is_expected = next == Some(zxid) || self.dialect == Dialect::Corral && self.uncommitted.contains(zxid);
        if zxid > self.committed && !is_expected {
            return Err(format!("the leader commits {zxid}, but the next proposal is {next:?}"));
        }

        self.commit_upto(zxid);
        Ok(())
    }

    fn commit_upto(&mut self, upto: Zxid) {
        self.committed = self.uncommitted.remove_upto(upto).unwrap_or(self.committed);
    }

    /// Commits what is durable both here and on the leader, which acknowledges only if the two are a quorum.
    fn commit_early(&mut self) {
        debug_assert_eq!(self.phase, Phase::Broadcast, "only a synchronized follower commits early");
        let Some(leaders_ack) = self.leaders_ack else { return };

        let before = self.committed;
        self.commit_upto(leaders_ack.min(self.durable));
        Probe::CommittedEarly.hit_if(self.committed > before);
    }

    /// Logs what the leader has committed, so that it counts for the log's backlog and does not collect here. What
    /// comes before `NEWLEADER` is the leader's history, and the acknowledgement of `NEWLEADER` covers it.
    fn collect(&mut self, out: &mut Vec<LearnerAction>) {
        if self.phase == Phase::Collecting {
            self.unacknowledged.remove_upto(self.committed);
            self.append(self.committed, out);
        } else if !mutation::is_on(Mutation::JoiningLearnersQueueProposals) {
            self.append(self.committed, out);
        }
    }

    fn append_all(&mut self, out: &mut Vec<LearnerAction>) {
        self.append(self.proposed, out);
    }

    fn append(&mut self, upto: Zxid, out: &mut Vec<LearnerAction>) {
        while let Some(run) = self.unlogged.pop_upto(upto) {
            self.logged = run.last();
            out.push(LearnerAction::Append(run));
        }
    }

    /// Acknowledges `NEWLEADER` if everything appended before it is durable. Before that, the learner adopts
    /// the epoch.
    fn acknowledge_history(&mut self, out: &mut Vec<LearnerAction>) {
        assert!(matches!(self.phase, Phase::Flushing | Phase::Verifying), "NEWLEADER is acknowledged once");

        let is_late = self.history_end > self.durable;
        if is_late && !mutation::is_on(Mutation::HistoryIsAcknowledgedBeforeItIsDurable) {
            return;
        }
        if let Some((upto, digest)) = self.leaders_digest.take() {
            self.phase = Phase::Verifying;
            out.push(LearnerAction::Verify(upto, digest));
            return;
        }

        let epoch = self.epoch;
        out.push(LearnerAction::AdoptEpoch(epoch));
        self.epochs.current = epoch;

        out.push(LearnerAction::Send(Message::about(PacketKind::Ack, Zxid::new(epoch, 0))));

        self.phase = Phase::Waiting;
        if self.is_up_to_date {
            self.begin_broadcast(out);
        }
    }

    fn begin_broadcast(&mut self, out: &mut Vec<LearnerAction>) {
        assert_eq!(self.phase, Phase::Waiting, "broadcast follows the acknowledgement of NEWLEADER");

        out.push(LearnerAction::UpToDate);
        // Apache's learners acknowledge the epoch a second time after `UPTODATE`, and Apache's leaders allow for
        // that.
        out.push(LearnerAction::Send(Message::about(PacketKind::Ack, Zxid::new(self.epoch, 0))));

        self.phase = Phase::Broadcast;
        self.append_all(out);
        self.acknowledge(out);
        self.serves_from = self.serves_from.max(Some(self.committed));
        self.report_applicable(out);
    }

    fn acknowledge(&mut self, out: &mut Vec<LearnerAction>) {
        assert_eq!(self.phase, Phase::Broadcast, "no proposal is acknowledged before UPTODATE");

        let skips_flush = mutation::is_on(Mutation::ProposalsAreAcknowledgedBeforeTheyAreDurable);
        let upto = if skips_flush { self.logged } else { self.logged.min(self.durable) };
        while let Some(zxids) = self.unacknowledged.pop_upto(upto) {
            self.dialect.send_zxids(PacketKind::Ack, zxids, |ack| out.push(LearnerAction::Send(ack)));
        }
    }

    /// Reports committed and durable transactions as applicable.
    fn report_applicable(&mut self, out: &mut Vec<LearnerAction>) {
        let upto = if mutation::is_on(Mutation::CommitsAreAppliedBeforeTheyAreDurable) {
            self.committed
        } else {
            self.committed.min(self.durable)
        };
        // While it waits for `UPTODATE`, what is committed after the history would otherwise collect in memory.
        let extends_history = self.phase == Phase::Waiting && upto > self.history_end;
        if !matches!(self.phase, Phase::Collecting | Phase::Broadcast) && !extends_history {
            return;
        }

        if upto > self.applicable {
            self.applicable = upto;
            out.push(match self.phase {
                Phase::Broadcast => LearnerAction::Commit(upto),
                _ => LearnerAction::CatchUp(upto),
            });
        }

        assert!(upto <= self.logged, "an applicable proposal was logged");
        // Acknowledgements are deferred until `UPTODATE`.
        let is_acknowledged = self.unacknowledged.first().is_none_or(|oldest| oldest > upto);
        assert!(is_acknowledged || self.phase == Phase::Waiting, "an applicable proposal was acknowledged");

        if self.serves_from.take_if(|from| *from <= upto).is_some() {
            out.push(LearnerAction::Serve);
        }
    }
}

/// Splits a packet that commits a reconfiguration into the designated leader and an ordinary `COMMIT` or `INFORM`.
fn split_activation(message: Message) -> Result<(ServerId, Message), String> {
    let Some((designated, record)) = message.bytes().split_first_chunk() else {
        return Err(format!("{:?} without a designated leader", message.kind));
    };
    let commit = match message.kind {
        PacketKind::CommitAndActivate => Message::about(PacketKind::Commit, message.zxid),
        _ if record.is_empty() => return Err(format!("{:?} without a transaction", message.kind)),
        _ => Message::with(PacketKind::Inform, message.zxid, record.to_vec()),
    };
    Ok((ServerId(i64::from_be_bytes(*designated)), commit))
}

/// The epoch in the data of an `ACKEPOCH`. `None` if the learner had promised the leader's epoch before, or has lost
/// its history.
pub(super) fn epoch_in(data: &[u8]) -> Result<Option<u32>, String> {
    let number = Decoder::new(data).int().map_err(|why| format!("ACKEPOCH: {why}"))?;
    Ok(u32::try_from(number).ok())
}

/// The checksum of the learner's last transaction in an `ACKEPOCH`. `None` if it was not sent.
pub(super) fn crc_in(message: &Message) -> Option<u32> {
    message.bytes().get(4..8).map(|crc| u32::from_be_bytes(crc.try_into().expect("four bytes")))
}

#[cfg(test)]
mod tests;
