//! The changes between the roles of a member. It looks for a leader, then leads or follows, and looks again
//! when that ends.
//!
//! A member votes only when everything in its log is durable, because its vote states the end of its log. It
//! serves no clients while it looks for a leader or is not synchronized yet, except for reads
//! ([`super::read_only`]). Clients that were connected are disconnected and must connect again.
//!
//! A *link* is a connection between a leader and a learner. The field `history` is the in-memory cache of recent transactions
//! (ZooKeeper's `committedLog`); in comments, "the history" alone means the log and snapshots on disk. A `Probe` is a coverage
//! marker that the simulator counts, and a `Mutation` is a deliberately injected bug for mutation testing.
//!
//! **Not here**: the protocols of the roles ([`crate::consensus`]), requests of clients ([`super::clients`]).

use super::following::{FollowerState, stamp};
use super::leading::LeaderState;
use super::{Command, LogState, Now, Replica, Role, TxnOrigin};
use crate::consensus::election::{Elected, LOST_HISTORY, Outbox};
use crate::consensus::leadership::{self, Leadership, LinkId};
use crate::consensus::learner::{self, Learner};
use crate::consensus::message::Message;
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use corral_engine::Tree;
use corral_engine::txnlog::{Durable, GroupCommit};
use corral_proto::peer::{Notification, PacketKind, PeerState};
use corral_proto::{ServerId, TxnEntry, Zxid};
use std::time::Duration;

/// How often a member tries to connect to the leader that it has elected, and the unit of the pauses in
/// between. The pauses double each time. They start short, because the leader usually learns of its election
/// only a moment later. (Apache tries five times, 100 ms apart.)
const TRIES: u32 = 11;
const PAUSE: Duration = Duration::from_millis(1);

impl Replica {
    /// The log has become durable up to `durable`. A follower sends an `ACK`, and a leader counts it as its own.
    pub fn durable(&mut self, log: &mut GroupCommit, now: Duration, durable: Durable) {
        self.durable = self.durable.max(durable.upto());
        match &mut self.role {
            Role::AwaitingLog => self.start_election_if_ready(now),
            Role::Leading(leading) => {
                let mut actions = Vec::new();
                leading.leadership.durable(durable, &mut actions);
                self.lead(now, actions);
            }
            Role::Following(following) => {
                let mut actions = Vec::new();
                following.learner.durable(durable, &mut actions);
                self.follow(log, now, actions);
            }
            Role::Looking | Role::Connecting { .. } => {}
        }
    }

    /// Reports the state of the log's disk. A leader whose disk completes no writes gives up
    /// ([`LeaderState::tick`]). A member that cannot log does not vote.
    pub fn log_is(&mut self, now: Duration, state: LogState) {
        if std::mem::replace(&mut self.log_state, state) == state || self.options.ensemble.is_alone(self.options.me) {
            return;
        }
        match self.role {
            Role::Looking if state.is_full => {
                Probe::FullLogStopsVoting.hit();
                tracing::warn!(
                    "this server does not vote while its log disk is full or refuses new files, because it could not \
                     lead"
                );
                self.role = Role::AwaitingLog;
            }
            Role::AwaitingLog if !state.is_full => self.start_election_if_ready(now),
            _ => {}
        }
    }

    /// Handles a notification that arrived on the election port.
    ///
    /// A prospective leader gives up if a voter without which it has no quorum has started a later election round, and the grace
    /// period for followers to connect (half a tick by default) is over.
    pub fn notified(&mut self, now: Duration, from: ServerId, notification: &Notification<'_>) {
        if let Role::Leading(leading) = &self.role
            && notification.state == PeerState::Looking
            && notification.round > self.election.round()
            && self.options.ensemble.is_voter(from)
            && leading.leadership.needs_for_quorum(from)
            && leading.is_connect_grace_over(now)
        {
            self.counters.leaderships_abandoned += 1;
            self.start_election(
                now,
                &format!("no quorum has connected, and server {from} is looking for a leader again"),
            );
        }
        let mut out = Outbox::new();
        let elected = match self.role {
            // It does not vote yet, and what it would reply may be out of date.
            Role::AwaitingLog => None,
            _ => self.election.on_notification(now, from, notification, &mut out),
        };
        self.notify(out);
        elected.into_iter().for_each(|elected| self.elected(now, elected));
    }

    /// The process of another member has ended.
    pub fn has_gone(&mut self, now: Duration, member: ServerId) {
        self.election.has_gone(now, member);
    }

    /// Handles expired timers.
    pub fn tick(&mut self, now: Duration) {
        self.begin_read_only(now);
        match &mut self.role {
            Role::AwaitingLog => {}
            Role::Looking => {
                let mut out = Outbox::new();
                let before = self.election.missing_voters();
                let elected = self.election.tick(now, &mut out);
                let missing = self.election.missing_voters();
                if missing != before && !missing.is_empty() {
                    warn_of_missing(&missing);
                }
                self.notify(out);
                elected.into_iter().for_each(|elected| self.elected(now, elected));
            }
            Role::Connecting { leader, again_at, by, .. } => {
                let leader = *leader;
                if now >= *by {
                    let limit = self.options.connect_limit;
                    self.start_election(
                        now,
                        &format!("server {leader} was elected, but could not be reached in {limit} ticks (initLimit)"),
                    );
                } else if again_at.take_if(|at| *at <= now).is_some() {
                    self.commands.push(Command::Dial(leader));
                }
            }
            Role::Following(following) => {
                if now >= following.deadline() {
                    let limit = following.limit();
                    let hint = if self.serving || self.election.may_count() { "" } else { NEWCOMER_HINT };
                    self.start_election(now, &format!("the leader was silent for {limit} ticks{hint}"));
                } else if self.serving {
                    let pings = following.due_heartbeat(now);
                    self.commands.extend(pings.into_iter().map(|ping| Command::Send(following.link, ping)));
                    self.check_lease(now);
                }
            }
            Role::Leading(leading) => {
                if !self.options.ensemble.is_alone(self.options.me) {
                    let mut actions = Vec::new();
                    let needs_followers = !self.options.ensemble.is_quorum_alone(self.options.me);
                    leading.tick(now, self.log_state, needs_followers, &mut actions);
                    self.lead(now, actions);
                }
            }
        }
    }

    /// The earliest time at which [`Replica::tick`] has something to do. `None` if no timer is running.
    pub fn deadline(&self) -> Option<Duration> {
        let role = match &self.role {
            Role::AwaitingLog => None,
            Role::Looking => self.election.deadline(),
            Role::Connecting { again_at, by, .. } => Some(again_at.map_or(*by, |at| at.min(*by))),
            Role::Following(following) => {
                let heartbeat = following.next_heartbeat().filter(|_| self.serving);
                // Once the lease has expired, the next deadline is the stall timeout: a learner that cannot apply the commits it
                // has received for a whole lease term disconnects from the leader and returns to `LOOKING`.
                let lease =
                    self.lease_end().map(|end| if following.is_stale { following.lease.stalled_from() } else { end });
                [Some(following.deadline()), lease, heartbeat].into_iter().flatten().min()
            }
            Role::Leading(_) if self.options.ensemble.is_alone(self.options.me) => None,
            Role::Leading(leading) => Some(leading.deadline()),
        };
        role.into_iter().chain(self.read_only_from()).min()
    }

    /// Reports the result of connecting to `leader`. `link` is `None` if it failed.
    pub fn dialed(&mut self, now: Duration, leader: ServerId, link: Option<LinkId>) {
        match (&mut self.role, link) {
            (Role::Connecting { leader: wanted, .. }, Some(link)) if *wanted == leader => {
                let mut actions = Vec::new();
                let is_observer = !self.options.ensemble.is_voter(self.options.me);
                let learner = Learner::new(self.options.me, is_observer, self.epochs, &mut actions);
                let last = self.history.iter().next_back().filter(|(zxid, _)| *zxid == self.epochs.last);
                // A member does not count towards the quorum that establishes the epoch if it has lost its data (`is_lost`), or if
                // it has never had any data and a voter missed the election (`may_count` is false).
                let is_excluded_from_quorum = self.is_lost() || !self.election.may_count();
                let learner = if is_excluded_from_quorum { learner.with_lost_history() } else { learner };
                let learner = match last {
                    _ if self.has_diverged() || self.needs_snapshot_from == Some(leader) => {
                        learner.requesting_snapshot()
                    }
                    // The checksum is sent in `ACKEPOCH`, so that the leader can detect a different transaction with the same zxid.
                    Some((_, record)) if !is_excluded_from_quorum => learner.with_last_txn_checksum(record),
                    _ => learner,
                };
                self.role = Role::Following(Box::new(FollowerState::new(learner, link, &self.options, now)));
                let sends = actions.into_iter().map(|action| match action {
                    learner::LearnerAction::Send(message) => Command::Send(link, message),
                    other => unreachable!("{other:?} before the leader has sent anything"),
                });
                self.commands.extend(sends);
            }
            (Role::Connecting { leader: wanted, tries, again_at, .. }, None) if *wanted == leader => {
                *tries += 1;
                match *tries < TRIES {
                    true => *again_at = Some(now + PAUSE * (1 << *tries)),
                    false => self.start_election(now, &format!("server {leader} was elected, but cannot be reached")),
                }
            }
            (_, Some(link)) => self.commands.push(Command::Drop(link, "it is no longer needed".to_owned())),
            (_, None) => {}
        }
    }

    /// A learner has connected.
    pub fn accepted(&mut self, now: Duration, link: LinkId) {
        match &mut self.role {
            Role::Leading(leading) => leading.connected(link, now),
            _ => self.commands.push(Command::Drop(link, "this member does not lead".to_owned())),
        }
    }

    /// A link is closed. `why` is for the server's log.
    pub fn lost(&mut self, now: Duration, link: LinkId, why: &str) {
        match &mut self.role {
            Role::Leading(leading) => {
                if let Some(sid) = leading.leadership.learner(link) {
                    tracing::warn!("the link to server {sid} was closed: {why}");
                }
                let mut actions = Vec::new();
                leading.disconnected(link, &mut actions);
                self.lead(now, actions);
            }
            Role::Following(following) if following.link == link => {
                let hint = match self.serving {
                    true => "",
                    false if !self.election.may_count() => NEWCOMER_HINT,
                    false => {
                        " before this member was synchronized; if it was too slow, a larger initLimit gives it more time"
                    }
                };
                self.start_election(now, &format!("the link to the leader was closed ({why}){hint}"));
            }
            _ => {}
        }
    }

    /// Sets how much of the log on disk may be sent to learners: every transaction after `reach`. Call this
    /// before an `ACKEPOCH` is handled.
    pub fn set_log_reach(&mut self, reach: Option<Zxid>) {
        if let Role::Leading(leading) = &mut self.role {
            leading.leadership.set_log_reach(reach);
        }
    }

    /// The log does not have the range that was to be sent on `link`. Nothing was sent yet, neither from the
    /// range nor what was to follow it. The learner gets a snapshot instead.
    pub fn log_lacks(&mut self, now: Duration, link: LinkId) {
        if let Role::Leading(leading) = &mut self.role {
            let mut actions = Vec::new();
            leading.leadership.log_lacks(link, &mut actions);
            self.lead(now, actions);
        }
    }

    /// A snapshot or a range of the log was sent over a link.
    pub fn streamed(&mut self, now: Duration, link: LinkId) {
        if let Role::Leading(leading) = &mut self.role {
            let mut actions = Vec::new();
            leading.leadership.streamed(link, &mut actions);
            self.lead(now, actions);
        }
    }

    /// The log must keep what follows this transaction, because a learner will be sent it. `None` if no learner needs it.
    pub fn log_needed_from(&self) -> Option<Zxid> {
        self.leadership().and_then(Leadership::needed_from)
    }

    /// Drops the learners that need the log from before `zxid`, for this reason.
    pub fn drop_learners_before(&mut self, now: Duration, zxid: Zxid, why: &str) {
        let readers = self.leadership().into_iter().flat_map(Leadership::log_readers);
        let drops = readers
            .filter(|(_, have)| *have < zxid)
            .map(|(link, _)| leadership::LeaderAction::Drop(link, why.to_owned()));
        self.lead(now, drops.collect());
    }

    /// The transfer from the log failed after something was sent, and the link is closed.
    pub fn log_failed(&mut self, now: Duration, link: LinkId, why: &str) {
        if let Role::Leading(leading) = &mut self.role {
            leading.leadership.log_failed(link);
        }
        self.lost(now, link, why);
    }

    /// A part of a larger packet or snapshot has arrived on a link. This restarts its time-out.
    pub fn progress(&mut self, now: Duration, link: LinkId) {
        match &mut self.role {
            Role::Leading(leading) => leading.record_activity(link, now),
            Role::Following(following) if following.link == link => following.record_leader_activity(now),
            _ => {}
        }
    }

    /// Restarts the leader's timeout. Call this while backpressure from a working disk keeps this member from reading from its
    /// leader, because the leader's silence is then no sign of a failure.
    pub fn reset_leader_timeout(&mut self, now: Duration) {
        if let Role::Following(following) = &mut self.role {
            following.record_leader_activity(now);
        }
    }

    /// The other side of a link has read some of the data that was waiting for it. If it has read all of it, `total` has the
    /// bytes that it has read since the link was opened.
    pub fn sent(&mut self, now: Duration, link: LinkId, total: Option<u64>) {
        if let Role::Leading(leading) = &mut self.role {
            leading.sent(link, now, total);
        }
    }

    /// Handles a packet that arrived on a link.
    pub fn on_message(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, link: LinkId, message: Message) {
        self.progress(now.uptime, link);
        if message.kind == PacketKind::Ack {
            self.note_acknowledged(link, message.zxid, now);
        }
        match &mut self.role {
            Role::Leading(leading) => {
                if matches!(message.kind, PacketKind::Ping | PacketKind::Ack) {
                    // The leader echoes the learner's timestamp in its next ping, which renews the learner's lease.
                    leading.record_timestamp(link, &message);
                }
                let mut actions = Vec::new();
                leading.leadership.on_message(link, message, &mut actions);
                for (link, message) in self.lead(now.uptime, actions) {
                    self.on_learner_request(tree, log, now, link, &message);
                }
                // All voters are connected, but too few count towards the quorum, because a member without data counts only
                // after an election in which all voters took part. Hold such an election now.
                if let Role::Leading(leading) = &self.role
                    && leading.leadership.needs_full_election()
                    && !self.election.was_complete()
                {
                    self.start_election(
                        now.uptime,
                        "all voters are now present, so a new election can count every vote",
                    );
                }
            }
            Role::Following(following) if following.link == link => {
                if message.kind == PacketKind::LeaderInfo {
                    following.synchronizes_since = Some(now.uptime);
                }
                let mut actions = Vec::new();
                following.learner.on_message(message, &mut actions);
                self.follow(log, now.uptime, actions);
                self.answer_syncs(tree);
            }
            _ => {}
        }
    }

    /// The snapshot that arrived on the link is durable and is the whole history now.
    pub fn loaded(&mut self) {
        let Role::Following(following) = &mut self.role else { return };
        following.learner.loaded();
        // This is the highest zxid that may be applied, which here is the end of the snapshot.
        let end = following.learner.applicable();
        if std::mem::take(&mut self.is_diverged) {
            self.resynced_in_epoch = Some(following.learner.epoch());
        }
        self.needs_snapshot_from = None;
        self.begin_at(end);
        self.history.forget();
        // A fuzzy snapshot may contain parts of later transactions, so the tree must not be served in read-only mode yet.
        self.withhold_tree();
    }

    /// The log ends with `end`, perhaps after a truncation, and the tree was restored from it.
    pub fn truncated(&mut self, end: Zxid) {
        self.remember(end);
        self.begin_at(end);
        self.history.cut(end);
        if self.history.newest() != Some(end) {
            // `end` is an epoch start, which is not a transaction, or none of the remaining transactions is
            // in memory.
            self.history.forget();
        }
    }

    /// The tree was restored from the unchanged history, which ends with `end`. That must be where it ended before, or the
    /// start of a later epoch if a snapshot was taken there; then the member votes again. Returns false if it is neither.
    pub fn reloaded(&mut self, now: Duration, end: Zxid) -> bool {
        let last = self.epochs.last;
        if end < last || end > last && end.counter() > 0 {
            return false;
        }
        self.truncated(end);
        if end > last && matches!(self.role, Role::Looking) {
            self.start_election_if_ready(now);
        }
        true
    }

    /// The history cannot be truncated as the leader wants, for this reason. It is unchanged and ends with `end`, and the tree
    /// was restored from it.
    pub fn truncation_refused(&mut self, now: Duration, end: Zxid, why: &str) {
        self.truncated(end);
        self.needs_snapshot_from = Some(self.election.vote().leader);
        self.start_election(now, &format!("{why}. Nothing was changed, and this server asks for a snapshot instead"));
    }

    /// Adds logged transactions to the history in memory before they are applied. This member may be the next
    /// leader and needs them.
    fn remember(&mut self, upto: Zxid) {
        for proposal in self.proposals.iter().take_while(|proposal| proposal.zxid <= upto) {
            if self.history.newest().is_none_or(|newest| newest < proposal.zxid) {
                self.history.push(proposal.zxid, &proposal.record);
            }
        }
    }

    /// Resets the replica to a log that ends with `end` and is fully applied. No proposal is pending afterwards. `sliced_proposals`
    /// counts the pending proposals that already hold their record as a slice of a log batch, and `proposal_bytes` is the memory
    /// charged to all pending proposals, so both become zero.
    fn begin_at(&mut self, end: Zxid) {
        self.proposals.clear();
        (self.sliced_proposals, self.proposal_bytes) = (0, 0);
        (self.epochs.last, self.durable, self.committed) = (end, end, end);
        self.sync_apply_limit = end;
    }

    /// Leaves the current role, for this reason, and looks for a leader.
    pub(super) fn start_election(&mut self, now: Duration, why: &str) {
        match std::mem::replace(&mut self.role, Role::AwaitingLog) {
            Role::Leading(leading) => {
                tracing::warn!("no longer leading: {why}");
                self.commands.push(Command::Listen(false));
                self.history = leading.leadership.into_history();
            }
            Role::Following(following) => {
                tracing::warn!("no longer following: {why}");
                self.commands.push(Command::Drop(following.link, why.to_owned()));
            }
            _ => tracing::info!("looking for a leader again: {why}"),
        }
        // No client waits for a reply to these proposals any more. Also drop `reads`, the reads that the same client sent ahead of
        // the write and that would have been answered just before it is applied.
        self.proposals.iter_mut().for_each(|proposal| (proposal.from, proposal.reads) = (TxnOrigin::Nobody, None));
        if std::mem::take(&mut self.serving) {
            // The argument says whether read-only clients are accepted afterwards.
            self.disconnect_clients(false);
            self.counters.unavailable_since = Some(now);
            self.plan_read_only(now);
        }
        self.start_election_if_ready(now);
    }

    /// Starts an election if everything in the log is durable and the disk is not full.
    pub(super) fn start_election_if_ready(&mut self, now: Duration) {
        if self.durable < self.epochs.last || self.log_state.is_full {
            return;
        }
        self.role = Role::Looking;
        self.elections.count += 1;
        (self.elections.since, self.elections.leads_since) = (Some(now), None);
        let mut out = Outbox::new();
        let last = if self.is_lost() { LOST_HISTORY } else { self.epochs.last };
        self.election.set_candidate(self.is_candidate());
        self.election.start(now, last, self.epochs.current.into(), &mut out);
        let (round, current) = (self.election.round(), self.epochs.current);
        match self.is_lost() {
            false => tracing::info!("LOOKING: round {round}, epoch {current}, {}", self.epochs.last),
            true => tracing::warn!(
                "LOOKING: round {round}, epoch {current}. This server does not vote: its data is lost. It waits for a \
                 leader that a quorum of the other servers elects"
            ),
        }
        self.notify(out);
    }

    fn notify(&mut self, out: Outbox) {
        self.commands.extend(out.into_iter().map(|(to, notification)| Command::Notify(to, notification)));
    }

    fn elected(&mut self, now: Duration, elected: Elected) {
        let leader = elected.vote.leader;
        let took = self.elections.since.take().map(|began| now.saturating_sub(began));
        took.into_iter().for_each(|took| self.elections.times.time(took));
        // Alerts look for these words in the logs of Apache's servers.
        let took = format!("LEADER ELECTION TOOK - {} MS", took.unwrap_or_default().as_millis());
        self.end_read_only(now);
        match elected.state {
            PeerState::Leading => {
                tracing::info!("LEADING - {took}, in round {}", self.election.round());
                self.elections.leads_since = Some(now);
                self.remember(self.epochs.last);
                let history = std::mem::take(&mut self.history);
                let mut actions = Vec::new();
                let ensemble = self.options.ensemble.clone();
                let mut leadership = Leadership::new(self.options.me, ensemble, self.epochs, history, &mut actions);
                leadership.set_sync_limits(self.options.sync_limits);
                self.role = Role::Leading(Box::new(LeaderState::new(leadership, &self.options, now)));
                self.commands.push(Command::Listen(true));
                self.lead(now, actions);
            }
            state => {
                let role = if state == PeerState::Following { "FOLLOWING" } else { "OBSERVING" };
                tracing::info!("{role} - {took}: server {leader} was elected");
                let by = now + self.options.tick * self.options.connect_limit;
                self.role = Role::Connecting { leader, tries: 0, again_at: None, by };
                self.commands.push(Command::Dial(leader));
            }
        }
    }

    /// Executes the actions of the leader's state machine. Returns the packets about sessions and requests, which it passes on
    /// (`LeaderAction::Pass`) for the caller to handle.
    pub(super) fn lead(&mut self, now: Duration, actions: Vec<leadership::LeaderAction>) -> Vec<(LinkId, Message)> {
        let mut passed = Vec::new();
        for action in actions {
            match action {
                leadership::LeaderAction::Send(link, message) if message.kind == PacketKind::NewLeader => {
                    self.commands.push(Command::Send(link, self.with_digest(message)));
                }
                leadership::LeaderAction::Send(link, message) => self.commands.push(Command::Send(link, message)),
                leadership::LeaderAction::Snapshot(link, zxid) => self.commands.push(Command::Snapshot(link, zxid)),
                leadership::LeaderAction::SendLogRange(link, log_range) => {
                    self.commands.push(Command::SendLogRange(link, log_range))
                }
                leadership::LeaderAction::Promise(epoch) => self.set_accepted_epoch(epoch),
                leadership::LeaderAction::AdoptEpoch(epoch) => self.set_current_epoch(epoch),
                leadership::LeaderAction::Serve(epoch) => {
                    self.election.established(epoch.into());
                    self.committed = self.epochs.last;
                    if let Role::Leading(leading) = &mut self.role {
                        leading.established(now);
                    }
                    self.commands.push(Command::Serve);
                }
                leadership::LeaderAction::Commit(upto) => {
                    assert!(
                        upto > self.committed && upto <= self.epochs.last,
                        "commits go forward, up to the log's end"
                    );
                    self.committed = upto;
                }
                leadership::LeaderAction::GiveUp(why) => {
                    self.start_election(now, &why);
                    break;
                }
                leadership::LeaderAction::Drop(link, why) => {
                    if let Some(sid) = self.leadership().and_then(|leadership| leadership.learner(link)) {
                        tracing::warn!("server {sid} is dropped: {why}");
                    }
                    self.commands.push(Command::Drop(link, why));
                    let mut more = Vec::new();
                    if let Role::Leading(leading) = &mut self.role {
                        leading.disconnected(link, &mut more);
                    }
                    passed.append(&mut self.lead(now, more));
                    if !matches!(self.role, Role::Leading(_)) {
                        break;
                    }
                }
                leadership::LeaderAction::Pass(link, message) => passed.push((link, message)),
            }
        }
        passed
    }

    /// Executes the actions of the learner's state machine.
    pub(super) fn follow(&mut self, log: &mut GroupCommit, now: Duration, actions: Vec<learner::LearnerAction>) {
        for action in actions {
            let Role::Following(following) = &mut self.role else { return };
            let link = following.link;
            match action {
                learner::LearnerAction::Send(message) => {
                    // The `ACK` of `NEWLEADER` carries the learner's timestamp, which the leader echoes in its pings for the lease.
                    let is_new_leader_ack = message.kind == PacketKind::Ack && message.zxid.counter() == 0;
                    self.commands
                        .push(Command::Send(link, if is_new_leader_ack { stamp(message, now) } else { message }));
                }
                learner::LearnerAction::Promise(epoch) => self.set_accepted_epoch(epoch),
                learner::LearnerAction::AdoptEpoch(epoch) => {
                    following.lease.acknowledged(now);
                    self.set_current_epoch(epoch);
                }
                learner::LearnerAction::Truncate(upto) => self.commands.push(Command::Truncate(upto)),
                learner::LearnerAction::Load(zxid) => self.commands.push(Command::Load(link, zxid)),
                learner::LearnerAction::Verify(upto, digest) => self.commands.push(Command::Verify(link, upto, digest)),
                learner::LearnerAction::Append(zxid, record) => match TxnEntry::decode(&record) {
                    Ok(entry) if entry.header.zxid == zxid => {
                        let (from, reads) = match following.take_requesting_client(&entry.header) {
                            Some((client, reads)) => (TxnOrigin::Client(client), reads),
                            None => (TxnOrigin::Nobody, None),
                        };
                        log.append_encoded(zxid, &record, now);
                        self.logged(log, entry.header.time_ms, from, reads);
                    }
                    Ok(entry) => {
                        let why = format!("proposal {zxid} contains transaction {}", entry.header.zxid);
                        return self.start_election(now, &why);
                    }
                    Err(error) => {
                        return self.start_election(now, &format!("transaction {zxid} cannot be decoded: {error}"));
                    }
                },
                learner::LearnerAction::Commit(upto) => {
                    assert!(!self.serving || upto >= self.committed, "what clients have seen stays committed");
                    self.committed = upto;
                }
                // Transactions up to this zxid match the leader's history, and may be applied while synchronization continues.
                learner::LearnerAction::CatchUp(upto) => self.sync_apply_limit = upto,
                learner::LearnerAction::Serve => {
                    self.election.established(following.learner.epoch().into());
                    self.committed = following.learner.applicable();
                    following.lease.begin(now);
                    if self.check_lease(now) {
                        self.commands.push(Command::Serve);
                    }
                }
                learner::LearnerAction::Pass(message) => self.on_session_packet(now, message),
                learner::LearnerAction::Leave(why) => return self.start_election(now, &why),
            }
        }
    }

    /// Handles a packet from the leader about sessions or clients.
    fn on_session_packet(&mut self, now: Duration, message: Message) {
        let Role::Following(following) = &mut self.role else { return };
        match message.kind {
            PacketKind::Ping => {
                let pongs = following.pinged(&message, now);
                self.commands.extend(pongs.into_iter().map(|pong| Command::Send(following.link, pong)));
            }
            PacketKind::Sync => following.sync_answered(),
            _ => self.revalidated(&message),
        }
    }

    /// Sets `acceptedEpoch`, and has it persisted: this member promises not to follow a leader of an earlier epoch.
    fn set_accepted_epoch(&mut self, epoch: u32) {
        self.epochs.accepted = epoch;
        if !mutation::is_on(Mutation::AcceptedEpochIsNotStored) {
            self.commands.push(Command::Promise(epoch));
        }
    }

    /// Sets `currentEpoch`, and has it persisted. Leaders and learners both do this during synchronization.
    fn set_current_epoch(&mut self, epoch: u32) {
        self.epochs.current = epoch;
        self.needs_snapshot_from = None;
        self.is_lost = false;
        if !mutation::is_on(Mutation::CurrentEpochIsNotStored) {
            self.commands.push(Command::AdoptEpoch(epoch));
        }
    }
}

/// Appended to the log message when this member loses its leader while it has no data.
const NEWCOMER_HINT: &str = ". This server has no data. If its disk was replaced, it may have acknowledged \
    transactions that only a missing server still has, so it does not count for a quorum until all voters take part. \
    Start the missing ones. If one is permanently lost, create a file named initialize in dataDir, and restart this \
    server";

/// Logs why members without data do not elect a leader.
fn warn_of_missing(voters: &[ServerId]) {
    let names: Vec<String> = voters.iter().map(|voter| format!("server {voter}")).collect();
    tracing::warn!(
        "no leader is elected yet: this server and the others that vote have no data, and {} may have it, but does \
         not take part in this election. Start it if it is not running. If the whole ensemble is new, set \
         db.autocreate=true or create a file named initialize in dataDir, and restart this server",
        names.join(" or ")
    );
}
