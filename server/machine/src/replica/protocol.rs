//! Drives the [`ZabPeer`]: passes events to it, and carries out those of its actions that concern the log, the sessions
//! and the clients. All other actions are left for the caller ([`Replica::take_actions`]).
//!
//! **Invariant**: a replica serves no clients while its peer does not, except for reads ([`super::read_only`]). Clients
//! that were connected are held or disconnected ([`super::service`]).
//!
//! **Not here**: the protocol, its roles and its timeouts ([`corral_zab`]); requests of clients ([`super::writes`]).

use super::following::FollowerState;
use super::hold::{Event, OBSTACLE_TIMEOUT};
use super::keeper;
use super::leading::LeaderState;
use super::reconfig::reconfigured;
use super::sessions::activity::Reports;
use super::{Now, Replica, Reply, Role, TxnOrigin};
use crate::requests::keeper::WRITE_FEATURES;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::snapshot::fuzzy_range::FuzzyRange;
use corral_engine::txnlog::{Durable, GroupCommit};
use corral_proto::keeper::Features;
use corral_proto::peer::{PacketKind, PeerState};
use corral_proto::{OpCode, ServerId, TreeDigest, TxnHeader, Zxid};
use corral_zab::dialect::{Dialect, DriverState, Greeting, SessionNotice, TreeMemory};
use corral_zab::message::Message;
use corral_zab::{Action, ElectionCause, LinkId, LogState, PeerNews, Transition, ZabPeer};
use std::time::Duration;

impl Replica {
    /// Runs a `step` of the peer that appends nothing to the log, and carries out its actions.
    pub(super) fn step<R>(&mut self, now: Duration, step: impl FnOnce(&mut ZabPeer, &mut Vec<Action>) -> R) -> R {
        self.step_with_log(None, now, step)
    }

    pub(super) fn step_with_log<R>(
        &mut self,
        mut log: Option<&mut GroupCommit>,
        now: Duration,
        step: impl FnOnce(&mut ZabPeer, &mut Vec<Action>) -> R,
    ) -> R {
        let result = step(&mut self.zab, self.actions.step_output());
        if !self.actions.step_output().is_empty() {
            let mut actions = std::mem::take(self.actions.step_output());
            for action in actions.drain(..) {
                self.act(log.as_deref_mut(), now, action);
            }
            *self.actions.step_output() = actions;
        }

        if cfg!(debug_assertions) {
            self.check_role();
        }
        result
    }

    /// Checks that the replica has followed the transitions of its peer.
    fn check_role(&self) {
        let leads = matches!(self.role, Role::Leading(_));
        assert_eq!(leads, self.zab.leadership().is_some(), "the replica leads exactly while its peer does");

        let link = if let Role::Following(following) = &self.role { Some(following.link()) } else { None };
        assert_eq!(link, self.zab.learner().map(|(link, _)| link), "requests are forwarded on the link to the leader");

        assert!(!self.is_serving() || self.zab.serves(), "the replica serves only while its peer does");
    }

    fn act(&mut self, log: Option<&mut GroupCommit>, now: Duration, action: Action) {
        match action {
            Action::Append(run) => {
                let log = log.expect("only packets and the disk make a learner append");
                for (zxid, record) in run.records() {
                    self.append_proposal(log, now, zxid, record);
                }
            }
            // The caller requests committed transactions when the tree is free ([`Replica::apply`]).
            Action::Commit(_) => {}
            Action::Deliver(link, message) => self.actions.set_delivered(link, message),
            Action::Transition(transition) => self.transition(now, transition),
            Action::Learn(news) => self.learn(now, news),
            Action::Send(link, message) => self.send(link, message),
            Action::Serve => {
                // A leader that is a quorum by itself gets here without any packet.
                self.clients.suspend_read_only();
                self.actions.push(Action::Serve);
            }
            _ => self.actions.push(action),
        }
    }

    /// Logs a proposal of the leader, and matches it with the request of a local client if there is one.
    fn append_proposal(&mut self, log: &mut GroupCommit, now: Duration, zxid: Zxid, record: &[u8]) {
        debug_assert!(self.follows(), "only a learner logs the proposals of another member");
        let header = TxnHeader::peek(record).expect("the peer has checked the transaction");
        debug_assert_eq!(header.zxid, zxid, "the peer has checked the zxid of the transaction");

        let request = match (self.clients.hold_mut(), &mut self.role) {
            (Some(_), _) if mutation::is_on(Mutation::HeldWritesAreSentTwice) => None,
            (Some(hold), _) => hold.unanswered.writes.take_requesting_client(&header),
            (None, Role::Following(following)) => following.writes.take_requesting_client(&header),
            _ => None,
        };

        log.append_encoded(zxid, record, now);
        match request {
            Some((client, reads)) => {
                if client.op != OpCode::CreateSession && client.reply != Reply::Nothing {
                    self.proposed.push((header.cxid, zxid));
                }
                self.logged(log, header.time_ms, TxnOrigin::Client(client), reads);
            }
            None => self.logged(log, header.time_ms, TxnOrigin::Nobody, None),
        }
    }

    /// Queues a packet of the peer. A heartbeat for the leader reports the active sessions, as ZooKeeper's does.
    fn send(&mut self, link: LinkId, message: Message) {
        let memory = self.own_tree_memory();
        match &mut self.role {
            Role::Following(following) if message.is_heartbeat() && following.link() == link => {
                let message = message.with_tree_memory(memory);
                for ping in following.with_active_sessions(&message) {
                    self.actions.send(link, ping);
                }
            }
            _ => {
                let message = message.completed_by(self);
                self.actions.send(link, message);
            }
        }
    }

    fn learn(&mut self, now: Duration, news: PeerNews) {
        match news {
            PeerNews::Greeted(epoch, greeting) => {
                self.verifier.on_greeting(epoch, greeting);
                if let Greeting::Corral { keeper_features, .. } = greeting
                    && let Role::Following(following) = &mut self.role
                {
                    following.leaders_features = keeper_features;
                }
            }
            PeerNews::ZooKeeperExcluded(is_excluded) => self.was_zookeeper_excluded = is_excluded,
            PeerNews::ZooKeeperLearner => self.on_zookeeper_learner(now),
        }
    }

    fn transition(&mut self, now: Duration, transition: Transition) {
        match transition {
            Transition::Left => self.leave_role(now),
            Transition::Abandons => self.stats.count_abandoned_leadership(),
            Transition::Looking(cause) => {
                self.stats.on_looking(now, cause);
                self.clients.check_hold(Event::Looking(now), &mut self.proposals);
            }
            Transition::Elected(leader, state) => self.elected(now, leader, state),
            Transition::Connected(link) => {
                self.was_zookeeper_excluded = false;
                let election = self.zab.election();
                let leader =
                    (election.state() == PeerState::Following).then(|| (election.vote().leader, election.round()));
                self.role = Role::Following(Box::new(FollowerState::new(link, leader)));
            }
            Transition::Stale => {
                self.clients.close_stale();
                if let Role::Leading(leading) = &mut self.role {
                    leading.was_stale = true;
                }
            }
        }
    }

    fn leave_role(&mut self, now: Duration) {
        self.barrier = None;
        self.reports = Reports::default();
        if self.is_serving() {
            self.was_zookeeper_excluded =
                self.leading().map_or(self.was_zookeeper_excluded, |it| it.expiry.excludes_zookeeper());
            self.stop_serving(now);
            self.stats.on_unavailable(now, self.zab.last_contact().zip(Some(self.epochs().current)));
        } else {
            self.role = Role::Idle;
            self.clients.allow_read_only(now);
        }
    }

    fn elected(&mut self, now: Duration, leader: ServerId, state: PeerState) {
        debug_assert!(!self.is_serving(), "a role ends before the next one begins");
        let duration = self.stats.on_elected(now, state);
        if state == PeerState::Following {
            self.clients.check_hold(Event::Follows(leader, self.zab.election().round()), &mut self.proposals);
        }

        // Alerts look for these words in the logs of Apache's servers.
        let how = match duration {
            Some(duration) => format!("LEADER ELECTION TOOK - {} MS", duration.as_millis()),
            None => "without an election".to_owned(),
        };
        match state {
            PeerState::Leading => {
                tracing::info!("LEADING - {how}, in round {}", self.zab.election().round());
                self.role = Role::Leading(Box::new(LeaderState::new(&self.options, self.stats.namespaces(), now)));
            }
            PeerState::Following => tracing::info!("FOLLOWING - {how}: server {leader} was elected"),
            _ => tracing::info!("OBSERVING - {how}: server {leader} was elected"),
        }
    }

    pub fn set_fuzzy_range(&mut self, ranges: &[FuzzyRange], tree: &Tree) {
        if mutation::is_on(Mutation::FuzzyRangesAreIgnored) {
            return;
        }

        let is_named = matches!(ranges, [range] if range.named_end().is_some());
        self.zab.set_fuzzy_range(ranges, if is_named { Zxid::ZERO } else { tree.newest_write() });
    }

    /// The `tree` that startup has restored is from a snapshot with which this member has not served. Call this before
    /// the first actions are carried out.
    pub fn resume_incomplete(&mut self, ranges: &[FuzzyRange], tree: &Tree, now: Duration) {
        let mut ranges = ranges.to_vec();
        ranges.retain(|range| range.named_end().is_some() || tree.is_unconfirmed());
        self.set_fuzzy_range(&ranges, tree);
        self.clients.withhold_tree(&mut self.proposals);

        // Only a digest that differs shows that the transactions after the snapshot are inside its fuzzy range.
        if tree.difference().is_none() && ranges.iter().all(|range| range.start < tree.last_txn()) {
            self.zab.assume_uncommitted_tail();
        }
        if self.zab.epoch_of_unnamed_end().is_some() && self.zab.has_rivals() {
            self.actions.discard_notifications();
            let why = "its last synchronization was interrupted";
            self.step(now, |zab, out| zab.start_election(now, ElectionCause::Start, why, out));
        }
    }

    /// Ends read-only mode if this packet, which is the next one on `link`, begins a synchronization. A snapshot also
    /// ends a hold.
    pub fn prepare_for_packet(&mut self, link: LinkId, kind: PacketKind, data: &[u8]) {
        if self.zab.begins_synchronization(link, kind, data) {
            self.clients.suspend_read_only();
            if kind == PacketKind::Snap {
                self.before_tree_is_replaced();
            }
        }
    }

    /// Applies all durable transactions of a member that does not serve, as a restart would. They may be undone later.
    /// If a core may still be reading the tree, this only tells it to stop, and must be called again.
    ///
    /// A learner leaves its leader for this. That leader commits nothing before the learner has logged its whole
    /// history, so both would wait until `initLimit`.
    pub fn apply_durable_log(&mut self, tree: &mut Tree, now: Duration) {
        let durable = self.durable_upto();
        if self.is_serving() || self.proposals.front().is_none_or(|oldest| oldest.zxid > durable) {
            return;
        }

        if self.follows() {
            let why = "its log is full, and it must take a snapshot before it can be synchronized";
            self.step(now, |zab, out| zab.start_election(now, ElectionCause::Disk, why, out));
        }
        if !matches!(self.role, Role::Idle) {
            return;
        }

        self.clients.suspend_read_only();
        if !self.clients.outbox().stops_readers() {
            self.catch_up(tree, durable, now);
            self.clients.allow_read_only(now);
        }
    }

    /// The feature flags of ClickHouse Keeper that clients are offered in the current role.
    pub(super) fn offered_features(&self) -> Features {
        if self.options.rules.keeper_extensions {
            keeper::offered_features(&self.role, &self.clients)
        } else {
            Features::NONE
        }
    }

    /// Tells the workers of these flags.
    pub(super) fn publish_features(&mut self) {
        if self.options.rules.keeper_extensions {
            self.clients.publish_features(self.offered_features());
        }
    }

    pub fn on_message(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, link: LinkId, message: Message) {
        self.prepare_for_packet(link, message.kind, message.bytes());
        if TreeMemory::is_carried_by(&message) {
            self.on_memory_report(tree, link, &message, now.uptime);
        }
        if let Some(why) = self.why_outgrown(tree) {
            tracing::error!("this observer does not serve, because {why}");
            return self.step(now.uptime, |zab, out| zab.leave_for_lack_of_memory(now.uptime, out));
        }
        match (message.kind, &mut self.role) {
            (PacketKind::Ack, _) => self.stats.on_acknowledged(&self.zab, link, message.zxid, now),
            (PacketKind::LeaderInfo, Role::Following(following)) if following.link() == link => {
                following.synchronizes_since = Some(now.uptime);
            }
            _ => {}
        }

        self.step_with_log(Some(log), now.uptime, |zab, out| zab.on_message(now.uptime, link, message, out));
        if let Some((link, message)) = self.actions.take_delivered() {
            self.on_delivered(tree, log, now, link, message);
        }
        self.answer_waiting(tree);
    }

    /// A ZooKeeper member is about to serve. The voters must know that before it can get a session.
    fn on_zookeeper_learner(&mut self, now: Duration) {
        match &mut self.role {
            Role::Leading(leading) if !leading.expiry.has_zookeeper_learner => {
                leading.expiry.has_zookeeper_learner = true;
                if self.clients.is_serving() {
                    self.step(now, |zab, out| zab.ping_followers(now, out));
                }
            }
            Role::Following(following) if self.zab.dialect() == Dialect::Corral => {
                self.actions.send(following.link(), SessionNotice::ZooKeeperObserver.to_message());
            }
            _ => {}
        }
    }

    /// Handles a packet about sessions or requests, which the peer leaves to the replica.
    fn on_delivered(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, link: LinkId, message: Message) {
        let notice = SessionNotice::of(&message);
        match &mut self.role {
            Role::Leading(_) if notice == Some(SessionNotice::ZooKeeperObserver) => {
                self.on_zookeeper_learner(now.uptime)
            }
            Role::Leading(_) => self.on_learner_request(tree, log, now, link, &message),
            Role::Following(following) if following.link() == link => {
                match (notice, message.kind) {
                    (Some(SessionNotice::Moved(session)), _) => self.clients.on_session_moved(session),
                    (Some(SessionNotice::Confirmation(barrier)), _) => self.reports.on_confirmation(barrier),
                    (_, PacketKind::Sync) => self.on_synced(now.uptime),
                    (_, PacketKind::Revalidate) => self.on_revalidated(&message),
                    _ => {}
                }
                return;
            }
            Role::Following(following) => {
                let Replica { clients, actions, .. } = self;
                if let Err(packet) = following.on_observer_request(tree, link, message, clients, actions) {
                    self.refuse(now.uptime, link, packet);
                }
            }
            Role::Idle => {}
        }

        if notice == Some(SessionNotice::Report) {
            self.on_learner_report(link, now.uptime);
        }
    }

    pub fn tick(&mut self, now: Duration) {
        if self.clients.begin_read_only_if_due(&self.zab, &mut self.proposals, now) {
            self.publish_features();
        }
        self.step(now, |zab, out| zab.tick(now, out));
        if let Role::Leading(leading) = &mut self.role {
            leading.expiry.tick(&self.zab, now);
        }

        if self.clients.is_holding() {
            let learner = self.zab.learner().filter(|(_, learner)| !learner.is_in_discovery());
            let event = Event::Tick {
                now,
                obstacle: self.zab.obstacle(now.saturating_sub(OBSTACLE_TIMEOUT)),
                joins: learner.map(|(_, learner)| learner.epoch()),
            };
            self.clients.check_hold(event, &mut self.proposals);
        }
    }

    /// The earliest time at which [`Replica::tick`] has something to do. `None` if no timer is running.
    pub fn deadline(&self) -> Option<Duration> {
        self.zab.deadline().into_iter().chain(self.clients.deadline(&self.zab)).min()
    }

    /// Passes an event to the peer that concerns neither the log nor the tree, such as [`ZabPeer::accepted`].
    pub fn on_zab_event(&mut self, now: Duration, event: impl FnOnce(&mut ZabPeer, &mut Vec<Action>)) {
        self.step(now, event);
    }

    pub fn durable(&mut self, log: &mut GroupCommit, now: Duration, durable: Durable) {
        self.step_with_log(Some(log), now, |zab, out| zab.durable(now, durable, out));
    }

    pub fn on_log_state(&mut self, now: Duration, state: LogState) {
        self.step(now, |zab, out| zab.on_log_state(now, state, out));
    }

    pub fn dialed(&mut self, now: Duration, to: ServerId, link: Option<LinkId>) {
        self.step(now, |zab, out| zab.dialed(now, to, link, out));
    }

    pub fn lost(&mut self, now: Duration, link: LinkId, why: &str) {
        self.step(now, |zab, out| zab.lost(now, link, why, out));
    }

    /// A leader's snapshot has arrived, and is about to replace the history.
    pub fn snapshot_arrived(&mut self, now: Now, tree: &Tree) {
        if let Some(text) = reconfigured(tree) {
            self.step(now.uptime, |zab, out| zab.snapshot_arrived(text.as_bytes(), out));
        }
    }

    /// The snapshot that arrived on the link is durable and is the whole history now.
    pub fn loaded(&mut self) {
        let Some((_, learner)) = self.zab.learner() else { return };
        if self.zab.has_diverged() {
            self.verifier.on_resynced(learner.epoch());
        }

        self.zab.loaded();
        self.proposals.clear();
        // A fuzzy snapshot may contain parts of later transactions, so the tree must not be served in read-only mode
        // yet.
        self.clients.withhold_tree(&mut self.proposals);
    }

    /// See [`ZabPeer::truncated`]. The proposals that are left were dropped.
    pub fn truncated(&mut self, end: Zxid) {
        self.zab.truncated(end);
        for proposal in self.proposals.clear() {
            if let TxnOrigin::Client(client) = proposal.from {
                self.on_truncated_write(client, proposal.reads);
            }
        }
    }

    pub fn reloaded(&mut self, now: Duration, end: Zxid) -> bool {
        self.proposals.clear();
        self.step(now, |zab, out| zab.reloaded(now, end, out))
    }

    pub fn truncation_refused(&mut self, now: Duration, end: Zxid, why: &str) {
        self.proposals.clear();
        self.step(now, |zab, out| zab.truncation_refused(now, end, why, out));
    }
}

impl DriverState for Replica {
    fn holds_clients(&self) -> bool {
        self.clients.is_holding()
    }

    fn excludes_zookeeper(&self) -> bool {
        self.options.peer.has_failover()
            && self.is_serving()
            && self.leading().is_some_and(|leading| leading.expiry.excludes_zookeeper())
    }

    fn committed_digest(&self, epoch: u32) -> Option<TreeDigest> {
        if !self.options.rules.digests || self.verifier.is_zookeepers(epoch) {
            return None;
        }
        self.verifier.digest_after(self.zab.learner_master()?.committed(), &self.proposals)
    }

    fn keeper_features(&self) -> Features {
        self.offered_features().intersection(WRITE_FEATURES)
    }

    fn tree_memory(&self) -> Option<TreeMemory> {
        self.own_tree_memory()
    }
}
