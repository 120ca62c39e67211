//! Synchronizes a learner from memory, from the log on disk, or with a snapshot.
//!
//! [`decide`] chooses the method from the transactions in memory. If it chooses a snapshot only because the
//! learner is behind the oldest transaction in memory, the log on disk may have the rest. Then the learner is
//! sent a range of the log ([`LogRange`]).
//!
//! A snapshot or a range of the log takes time, and the leader goes on meanwhile. What it has committed since is sent
//! from the log, too, range after range ([`Leadership::streamed`]). So nothing collects in memory for a slow learner.
//! The last range is short. What follows it comes from memory, and the learner takes part from then on.
//!
//! **Invariants**: in one step, a learner is sent the last of what it lacks and is added to the receivers of
//! new proposals, so that no proposal is missed in between. Transactions read from the log are committed and
//! durable on the leader. A server that cannot be synchronized from the log gets a snapshot next time; on the
//! same link if nothing was sent on it yet.
//!
//! Only a limited number of learners is synchronized at the same time ([`SyncLimits`]). Observers wait if there are
//! more. Followers never wait, because the ensemble may need them for its quorum.
//!
//! **Not here**: how far back the log reaches, and whether reading it is worthwhile. The caller says so
//! ([`Leadership::set_log_reach`]). It also keeps the log from [`Leadership::needed_from`] on.

use super::{LeaderAction, Leadership, LearnerHandler, LinkId, Phase, Stage};
use crate::coverage::Probe;
use crate::log_range::LogRange;
use crate::message::Message;
use crate::sync::{Sync, checked_trunc, decide};
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::RecordRun;
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};

/// The log is used for no learner any more while so many servers are in `log_lacks`: it failed for them and
/// they got no snapshot since.
pub(super) const LOG_LACKS_MAX: usize = 64;

/// Upper bounds for the learners that are synchronized at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SyncLimits {
    /// Learners that get a snapshot (`leader.maxConcurrentSnapSyncs`).
    pub snapshots: usize,
    /// Learners that get transactions (`leader.maxConcurrentDiffSyncs`).
    pub transactions: usize,
}

impl Default for SyncLimits {
    fn default() -> SyncLimits {
        SyncLimits { snapshots: 10, transactions: 100 }
    }
}

/// How far back the log on disk is sent instead of a snapshot: every transaction after a zxid, or with `None` nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogReach {
    /// As far as the log is cheaper than a snapshot.
    pub usual: Option<Zxid>,
    /// As far as it goes. This is for learners that hold clients.
    pub whole: Option<Zxid>,
}

impl Leadership {
    pub(crate) fn set_sync_limits(&mut self, limits: SyncLimits) {
        self.sync_limits = limits;
    }

    pub(crate) fn set_log_reach(&mut self, reach: LogReach) {
        self.reach = reach;
    }

    /// The log does not have the range that was to be sent on `link`, and nothing of it was sent yet. The learner
    /// gets a snapshot instead. If it has a part of the history already, it must connect again for that.
    pub(crate) fn log_lacks(&mut self, link: LinkId, out: &mut Vec<LeaderAction>) {
        Probe::SyncLogLacksRange.hit();
        self.log_failed(link);
        match self.learners.get(&link) {
            Some(learner) if learner.has_begun => {
                self.learners.remove(&link);
                let why = "the log no longer contains the transactions after its snapshot, so it needs a new snapshot";
                out.push(LeaderAction::Drop(link, why.to_owned()));
            }
            Some(_) => self.send_history(link, out),
            None => {}
        }
    }

    /// The stream from the log failed on `link` after something was sent, so the link is closed. Next time
    /// this server gets a snapshot.
    pub(crate) fn log_failed(&mut self, link: LinkId) {
        if let Some(learner) = self.learners.get(&link) {
            self.log_sync_failed.insert(learner.sid);
        }
    }

    /// Synchronizes all learners that have promised the epoch and wait for the leader's history.
    pub(super) fn send_to_promised(&mut self, out: &mut Vec<LeaderAction>) {
        if matches!(self.phase, Phase::Synchronization | Phase::Broadcast | Phase::Relaying) {
            for link in self.links_where(|learner| learner.stage == Stage::Promised) {
                self.send_history(link, out);
            }
        }
    }

    /// Returns true if another learner may be synchronized in this way now.
    fn has_capacity(&self, with_snapshot: bool) -> bool {
        let limit = if with_snapshot { self.sync_limits.snapshots } else { self.sync_limits.transactions };
        let is_same = |learner: &&LearnerHandler| {
            (Stage::Pausing..=Stage::Sent).contains(&learner.stage) && learner.gets_snapshot == with_snapshot
        };
        self.learners.values().filter(is_same).count() < limit
    }

    /// Chooses how to synchronize a learner. A range of the log, if there is one, takes the place of the snapshot.
    fn choose_sync(&self, link: LinkId) -> (Sync, Option<LogRange>) {
        let LearnerHandler { have, have_crc, sid, .. } = self.learners[&link];
        let own_crc = self.history.iter().find(|(zxid, _)| *zxid == have).map(|(_, record)| crc32c::crc32c(record));
        if own_crc.zip(have_crc).is_some_and(|(own, theirs)| own != theirs) {
            tracing::error!(
                "server {sid} has a different transaction {have} than this leader, so one of them has the history of \
                 another ensemble or of an older installation. The leader sends a snapshot"
            );
            return (Sync::Snap, None);
        }

        let standalone_end = self.history.iter().map(|(zxid, _)| *zxid).take_while(|zxid| zxid.epoch() == 0).last();
        if have.epoch() == 0 && standalone_end.is_some_and(|end| end < have) {
            tracing::warn!(
                "server {sid} has run standalone up to {have}, but this ensemble began with an older copy; check that \
                 no writes are missing. If it runs ZooKeeper, move its files away before it restarts and replays them"
            );
        }

        // A learner without history that still sends a checksum requests a snapshot instead of transactions.
        let wants_all = have == Zxid::ZERO && have_crc.is_some();
        let mode = if wants_all {
            Sync::Snap
        } else {
            decide(have, self.history.iter().map(|(zxid, _)| *zxid), self.committed)
        };
        let log_range = if mode == Sync::Snap { self.log_range(sid, have) } else { None };
        (mode, log_range)
    }

    /// Returns true if the learner on `link` may be sent a checked `TRUNC` ([`crate::sync`]).
    pub fn checks_trunc(&self, link: LinkId) -> bool {
        self.learners.get(&link).is_some_and(|learner| learner.promise.checks_trunc)
    }

    /// Returns true if the learner on `link` takes a snapshot as the blocks of a file.
    pub fn takes_blocks(&self, link: LinkId) -> bool {
        self.learners.get(&link).is_some_and(|learner| learner.promise.takes_blocks)
    }

    /// The checked `TRUNC` that spares a learner the snapshot, if its tail begins among the transactions in memory.
    fn checked_trunc_from_memory(&self, link: LinkId) -> Option<Message> {
        let LearnerHandler { have, promise, .. } = self.learners[&link];
        if !promise.checks_trunc {
            return None;
        }

        let (before, record) = self.history.iter().rfind(|(zxid, _)| *zxid <= have)?;
        checked_trunc(have, *before, crc32c::crc32c(record))
    }

    /// Sends a learner everything that it lacks, or a snapshot or a range of the log to begin with. An observer may
    /// have to wait instead.
    pub(super) fn send_history(&mut self, link: LinkId, out: &mut Vec<LeaderAction>) {
        let LearnerHandler { have, sid, is_observer, stage, has_begun, .. } = self.learners[&link];
        assert!(stage > Stage::Known, "a learner promises the epoch before it is synchronized");
        assert!(!has_begun, "a synchronization does not begin again after a part was sent");

        // The learner may have acknowledged proposals on an earlier link. It now truncates them and is sent
        // them again.
        if !mutation::is_on(Mutation::AcknowledgementsOutliveTheirLink) {
            self.quorum.reset_ack(sid, self.committed);
        }

        let (mode, log_range) = self.choose_sync(link);
        let checked = if mode == Sync::Snap { self.checked_trunc_from_memory(link) } else { None };
        let mode = checked.as_ref().map_or(mode, |trunc| Sync::Trunc { to: trunc.zxid });
        let gets_snapshot = mode == Sync::Snap && log_range.is_none();
        if is_observer && !self.has_capacity(gets_snapshot) {
            Probe::SyncThrottled.hit();
            tracing::info!("observer {sid} waits until other learners are synchronized");
            self.learners.get_mut(&link).expect("the learner is connected").stage = Stage::Promised;
            return;
        }

        let learner = self.learners.get_mut(&link).expect("the learner is connected");
        learner.gets_snapshot = gets_snapshot;
        let how = match (mode, log_range) {
            (Sync::Diff { .. }, _) => {
                Probe::SyncByDiff.hit();
                let newest = self.history.newest().unwrap_or(self.committed);
                out.push(LeaderAction::Send(link, Message::about(PacketKind::Diff, newest)));
                "DIFF from memory".to_owned()
            }
            (Sync::Trunc { to }, _) => {
                Probe::SyncByTrunc.hit();
                out.push(LeaderAction::Send(link, checked.unwrap_or(Message::about(PacketKind::Trunc, to))));
                format!("TRUNC to {to}")
            }
            (Sync::Snap, Some(log_range)) => {
                Probe::SyncFromLog.hit();
                assert!(log_range.upto <= self.durable, "only durable transactions are read from the log");
                learner.stage = Stage::Streaming;
                learner.streams_to = Some(log_range.upto);
                out.push(LeaderAction::SendLogRange(link, log_range));
                format!("the log up to {}", log_range.upto)
            }
            (Sync::Snap, None) => {
                Probe::SyncBySnap.hit();
                learner.stage = Stage::Streaming;
                learner.have = self.committed;
                learner.streams_to = Some(self.committed);
                self.log_sync_failed.remove(&sid);
                out.push(LeaderAction::Snapshot(link, self.committed));
                format!("SNAP of {}", self.committed)
            }
        };

        if !self.is_reconfigurable
            && let Some(contradiction) = self.membership.ensemble().contradiction(sid, is_observer)
        {
            tracing::warn!("server {sid} {contradiction}. Give all members the same server lines, and restart them");
        }
        tracing::info!("synchronizing server {sid}, which has {have}: {how}");

        if let Sync::Diff { have: from } | Sync::Trunc { to: from } = mode {
            self.send_rest(link, from, out);
        }
    }

    /// A snapshot or a range of the log has left on `link`. The learner is sent what was committed since.
    pub(crate) fn streamed(&mut self, link: LinkId, out: &mut Vec<LeaderAction>) {
        if let Some(learner) = self.learners.get_mut(&link)
            && let Some(upto) = learner.streams_to.take()
        {
            learner.has_begun = true;
            learner.have = upto;
            if learner.stage == Stage::Streaming {
                self.send_next(link, out);
            }
        }
    }

    /// Continues with the learners that lack something that was not on the leader's disk. Now it may be.
    pub(super) fn continue_pausing(&mut self, out: &mut Vec<LeaderAction>) {
        for link in self.links_where(|learner| learner.stage == Stage::Pausing) {
            self.send_next(link, out);
        }
    }

    /// Sends a learner that has begun the next range of the log, or the rest of what it lacks if little is left.
    fn send_next(&mut self, link: LinkId, out: &mut Vec<LeaderAction>) {
        let LearnerHandler { sid, have, has_begun, streams_to, .. } = self.learners[&link];
        assert!(has_begun, "only a synchronization that has begun is continued");
        assert!(streams_to.is_none(), "a learner is sent one stream at a time");

        if self.has_in_memory_after(have) {
            return self.send_rest(link, have, out);
        }

        let newest = self.newest();
        let upto = self.newest_on_disk().min(newest);
        let learner = self.learners.get_mut(&link).expect("the learner is connected");
        if upto <= have {
            Probe::SyncPaused.hit();
            learner.stage = Stage::Pausing;
            return;
        }

        Probe::SyncContinuedFromLog.hit();
        learner.stage = Stage::Streaming;
        learner.streams_to = Some(upto);
        let log_range = LogRange { sid, have, have_crc: None, upto, newest, continues: true };
        out.push(LeaderAction::SendLogRange(link, log_range));

        // New proposals wait in memory while the last range is sent, so it must be short.
        let is_short = upto.epoch() == have.epoch() && self.history.has_capacity_for(upto.counter() - have.counter());
        if is_short && self.has_in_memory_after(upto) {
            self.send_rest(link, upto, out);
        }
    }

    /// Sends a learner all committed transactions after `from` from memory, then `NEWLEADER`, and adds it to the
    /// receivers of new proposals. This is one step, so no proposal is missed in between.
    fn send_rest(&mut self, link: LinkId, from: Zxid, out: &mut Vec<LeaderAction>) {
        let learner = self.learners.get_mut(&link).expect("the learner is connected");
        assert!(learner.stage < Stage::Sent, "NEWLEADER is sent once on a link");
        learner.stage = Stage::Sent;
        learner.history_end = self.committed;
        let LearnerHandler { sid, is_observer, .. } = *learner;

        let mut send = |message: Message| out.push(LeaderAction::Send(link, message));
        let mut sent = 0;
        for (zxid, bytes) in self.history.iter().filter(|(zxid, _)| *zxid > from) {
            send(Message::with(PacketKind::Proposal, *zxid, bytes.clone()));
            send(Message::about(PacketKind::Commit, *zxid));
            sent += 1;
        }

        let proposed = self.proposed();
        let runs = self.outstanding.iter().filter(|run| !is_observer && run.first() <= proposed);
        let outstanding: Vec<_> = runs.cloned().flat_map(RecordRun::into_singles).collect();
        // A learner activates the configuration in `NEWLEADER`, and Apache's learners forget a newer one when they read
        // it. So a change that is only proposed is not in that packet, and follows it.
        let change = self.membership.pending().map(|next| next.version());
        for proposal in outstanding.iter().filter(|proposal| Some(proposal.first()) != change) {
            send(Message::carrying(PacketKind::Proposal, proposal));
        }
        send(self.new_leader());
        for proposal in outstanding.iter().filter(|proposal| Some(proposal.first()) == change) {
            send(Message::carrying(PacketKind::Proposal, proposal));
        }

        tracing::info!("sending server {sid} the last {sent} transactions after {from}");
    }

    /// The `NEWLEADER` packet, with the configuration if reconfiguration is enabled.
    fn new_leader(&self) -> Message {
        let configuration = if self.is_established() { self.membership.committed() } else { self.membership.latest() };
        let text = self.is_reconfigurable.then(|| configuration.to_string().into());
        Message::new(PacketKind::NewLeader, Zxid::new(self.epochs.accepted, 0), text)
    }

    /// The newest transaction that every later history has. `None` until the epoch is established.
    pub(crate) fn last_committed(&self) -> Option<Zxid> {
        let newest = self.newest();
        (self.is_established() && newest.counter() > 0).then_some(newest)
    }

    fn newest(&self) -> Zxid {
        let before = if self.committed.counter() > 0 { self.committed } else { self.epochs.last };
        self.history.newest().unwrap_or(before)
    }

    fn newest_on_disk(&self) -> Zxid {
        if self.durable.counter() > 0 { self.durable } else { self.epochs.last }
    }

    /// Returns true if all committed transactions after `have`, which is one of them or an epoch start, are in memory.
    fn has_in_memory_after(&self, have: Zxid) -> bool {
        let Some((oldest, _)) = self.history.iter().next() else { return have >= self.newest() };
        let is_first_of_epoch = *oldest == Zxid::new(self.epochs.accepted, 1);
        have >= *oldest || have.next() == Some(*oldest) || (is_first_of_epoch && have >= self.epochs.last)
    }

    /// The log must keep what follows this transaction, because a learner will be sent it. `None` if no learner needs
    /// it.
    pub fn needed_from(&self) -> Option<Zxid> {
        self.log_readers().map(|(_, have)| have).min()
    }

    /// The learners that will be sent the log on disk, each with the transaction after which it needs it.
    pub(crate) fn log_readers(&self) -> impl Iterator<Item = (LinkId, Zxid)> + '_ {
        let reads = |learner: &LearnerHandler| learner.stage == Stage::Pausing || learner.streams_to.is_some();
        self.learners.iter().filter(move |(_, learner)| reads(learner)).map(|(link, learner)| (*link, learner.have))
    }

    /// The range of the log to send to a learner that is behind the oldest transaction in memory. `None` if
    /// the log cannot be used.
    pub(super) fn log_range(&self, sid: ServerId, have: Zxid) -> Option<LogRange> {
        // If memory is empty and nothing was committed in this leadership yet, the log is sent up to the
        // transaction with which the leadership began.
        let is_new = self.committed == self.epochs.last || self.committed.counter() == 0;
        let oldest = self.history.iter().next().map(|(zxid, _)| *zxid);
        let mut upto = oldest.or(is_new.then_some(self.epochs.last))?;
        let mut reach = self.reach.usual;

        // A snapshot would disconnect its clients. So it gets a log of any length, and may have to wait for the disk.
        let learner = self.learners.values().find(|learner| learner.sid == sid);
        let holds_clients =
            learner.is_some_and(|learner| learner.promise.holds_clients) && have.epoch() < self.epochs.accepted;
        if holds_clients {
            reach = self.reach.whole;
            upto = upto.min(self.newest_on_disk());
        }

        // A learner without history gets a snapshot instead of all transactions, as with Apache.
        let is_behind = have > Zxid::ZERO && have <= upto && reach.is_some_and(|reach| have >= reach);
        let is_sound = !self.log_sync_failed.contains(&sid) && self.log_sync_failed.len() < LOG_LACKS_MAX;
        if !is_behind || upto.counter() == 0 || upto > self.durable || !is_sound {
            return None;
        }

        let newest = self.history.newest().unwrap_or(upto);
        let have_crc = learner.and_then(|learner| learner.have_crc);
        Some(LogRange { sid, have, have_crc, upto, newest, continues: false })
    }
}
