//! A peer that is connected to a leader: it logs what the leader sends, answers pings, and leaves when the leader is
//! silent.
//!
//! **Invariant**: only valid transactions are appended to the log.
//!
//! **Not here**: the protocol on the link ([`Learner`]), and the timers and the lease ([`super::liveness`]).

use super::fuzzy_snapshot::FuzzySnapshot;
use super::identity::Exchange;
use super::leading::Leading;
use super::liveness::{LeaderLiveness, Timing};
use super::reconfiguration::Handover;
use super::repetition::newcomer_hint;
use super::{PeerOptions, Role, ZabPeer};
use crate::action::{Action, PeerNews, PeerPort, Transition};
use crate::cause::ElectionCause;
use crate::configuration::Configuration;
use crate::coverage::Probe;
use crate::dialect::{Acceptance, Heartbeat};
use crate::leadership::LinkId;
use crate::learner::{Learner, LearnerAction};
use crate::message::Message;
use bytes::Bytes;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::RecordRun;
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Txn, TxnEntry, Zxid};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Appended to the log message when the leader has not named its epoch.
const NOT_ADMITTED_HINT: &str = ". It has no quorum, or does not accept this server's id or data; see the leader's log";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Following {
    pub(super) learner: Learner,
    pub(super) link: LinkId,
    /// The port at the other end of the link, which tells a leader from an observer master.
    pub(super) port: PeerPort,
    pub(super) exchange: Exchange,
    /// The newest configuration that has come over this link.
    pub(super) received: Option<Arc<Configuration>>,
    /// The handover that a relayed change may need, until that change is applied. It takes place if the observer master
    /// leaves.
    pub(super) possible_handover: Option<Handover>,
    /// The leader has sent a configuration, and this peer is not allowed to use it.
    pub(super) ignores_configuration: bool,
    /// The reconfigurations that an observer master has yet to relay, each with its designated leader.
    pub(super) activations: VecDeque<(Zxid, ServerId)>,
    /// Its observers, if it is an observer master.
    pub(super) observers: Option<Box<Leading>>,
    pub(super) liveness: LeaderLiveness,
    /// When the target of a transfer must have named its epoch.
    pub(super) discovered_by: Option<Duration>,
    /// The lease has ended, and the clients were disconnected.
    is_stale: bool,
}

impl Following {
    pub(super) fn new(
        mut learner: Learner,
        link: LinkId,
        port: PeerPort,
        options: &PeerOptions,
        now: Duration,
    ) -> Following {
        learner.own_dialect = options.dialect;
        Following {
            learner,
            link,
            port,
            exchange: Exchange::default(),
            received: None,
            possible_handover: None,
            ignores_configuration: false,
            activations: VecDeque::new(),
            observers: None,
            liveness: LeaderLiveness::new(Timing::new(options), now),
            discovered_by: None,
            is_stale: false,
        }
    }

    pub(super) fn deadline(&self, serving: bool, lease_end: Option<Duration>) -> Option<Duration> {
        // Once the lease has expired, the next deadline is the stall timeout: a learner that cannot apply the commits
        // it has received for a whole lease term disconnects from the leader and returns to `LOOKING`.
        let lease = lease_end.map(|end| if self.is_stale { self.liveness.lease.stalled_from() } else { end });
        let observers = self.observers.as_ref().map(|observers| observers.deadline());
        let heartbeat = if serving { self.liveness.next_heartbeat } else { self.liveness.next_turn() };
        let deadlines = [Some(self.liveness.silent_from()), lease, heartbeat, observers, self.discovery_deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// When it leaves a silent peer without asking the others. A learner that does not serve has no clients to lose,
    /// and an observer has other masters. Its heartbeats, or [`LeaderLiveness::next_turn`], cause a turn soon after.
    fn gives_up_at(&self, serving: bool, attempts: u32, options: &PeerOptions) -> Option<Duration> {
        if !serving {
            let stalls_at = self.liveness.synchronization_stalls_at(attempts);
            return stalls_at.filter(|_| !mutation::is_on(Mutation::SilentSynchronizationsLast));
        }

        let has_master = self.port == PeerPort::Observer && !mutation::is_on(Mutation::SilentMastersAreKept);
        let (since, timeout) = self.liveness.suspicion().filter(|_| has_master && options.has_early_election())?;
        Some(since + 2 * timeout.max(options.suspicion_timeout))
    }

    fn discovery_deadline(&self) -> Option<Duration> {
        if self.learner.is_in_discovery() { self.discovered_by } else { None }
    }

    /// Renews the lease with the stamps in the leader's ping, and replies with a heartbeat.
    fn on_ping(&mut self, ping: &Message, now: Duration, out: &mut Vec<Action>) {
        let heartbeat = Heartbeat::of(ping);
        out.push(Action::Learn(PeerNews::ZooKeeperExcluded(heartbeat.excludes_zookeeper)));

        self.liveness.on_ping(heartbeat, self.learner.committed(), now);
        self.liveness.lease.advance(self.learner.applicable());
        self.heartbeat(ping.zxid, now, out);
    }

    /// Sends a stamped ping. The server adds the sessions that were active.
    fn heartbeat(&self, zxid: Zxid, now: Duration, out: &mut Vec<Action>) {
        let heartbeat = Heartbeat { stamp: Some(now), takes_notices: true, ..Heartbeat::default() };
        out.push(Action::Send(self.link, heartbeat.attach(Message::with(PacketKind::Ping, zxid, Bytes::new()))));
    }
}

impl ZabPeer {
    /// Runs a `step` of the learner's state machine, if there is one, and acts on the result.
    pub(super) fn follow(
        &mut self,
        now: Duration,
        out: &mut Vec<Action>,
        step: impl FnOnce(&mut Learner, &mut Vec<LearnerAction>),
    ) {
        let Role::Following(following) = &mut self.role else { return };
        let mut actions = Vec::new();
        step(&mut following.learner, &mut actions);
        for action in actions {
            if let Err(why) = self.act_as_learner(now, action, out) {
                return self.start_election(now, ElectionCause::History, &why, out);
            }
        }
    }

    fn act_as_learner(&mut self, now: Duration, action: LearnerAction, out: &mut Vec<Action>) -> Result<(), String> {
        let Role::Following(following) = &mut self.role else { return Ok(()) };
        let link = following.link;

        match action {
            // The `ACK` of `NEWLEADER` carries the learner's timestamp, which the leader echoes in its pings for the
            // lease.
            LearnerAction::Send(ack) if ack.acknowledges_epoch() => {
                let acceptance = Acceptance {
                    suspects: self.options.has_early_election(),
                    has_static_members: following.ignores_configuration,
                    ..following.learner.acceptance()
                };
                let stamp = Heartbeat { stamp: Some(now), ..Heartbeat::default() };
                out.push(Action::Send(link, stamp.attach(acceptance.attach(ack))));
            }
            LearnerAction::Send(message) => out.push(Action::Send(link, message)),
            LearnerAction::Promise(epoch) => self.promise(epoch, out),
            LearnerAction::AdoptEpoch(epoch) => {
                following.liveness.lease.acknowledged(now);
                self.check_fuzzy_end(None)?;
                self.adopt_leaders_membership(out);
                self.record_synchronization(out);
                self.adopt_epoch(epoch, out);
            }
            LearnerAction::Truncate(upto) => out.push(Action::Truncate(upto)),
            LearnerAction::Load(zxid) => {
                following.exchange.is_replaced = true;
                self.fuzzy.has_requested_replacement |= following.learner.needs_replacement();
                out.push(Action::Load(link, zxid));
            }
            LearnerAction::Verify(upto, digest) => {
                self.check_fuzzy_end(None)?;
                out.push(Action::Verify(link, upto, digest));
            }
            LearnerAction::Append(run) => self.append_proposals(run, out)?,
            LearnerAction::Commit(upto) => {
                assert!(!self.serving || upto >= self.committed, "what clients have seen stays committed");
                self.committed = upto;
                out.push(Action::Commit(upto));
            }
            LearnerAction::CatchUp(upto) => self.catch_up_limit = upto,
            LearnerAction::Greeted(greeting) => {
                out.push(Action::Learn(PeerNews::Greeted(following.learner.epoch(), greeting)));
            }
            LearnerAction::Configuration(text) => self.leaders_configuration(&text, out)?,
            LearnerAction::UpToDate => self.activate_leaders_configuration(now, out),
            LearnerAction::Activate(zxid, designated) => self.reconfiguration_committed(now, zxid, designated, out)?,
            LearnerAction::Serve => {
                self.election.established(following.learner.epoch().into());
                self.fuzzy = FuzzySnapshot::default();
                self.committed = following.learner.applicable();
                following.liveness.lease.begin(now);
                if self.check_lease(now, out) {
                    self.serving = true;
                    out.push(Action::Serve);
                    self.start_observer_master(now, self.committed, out);
                }
            }
            LearnerAction::Pass(ping) if ping.is_heartbeat() => {
                following.on_ping(&ping, now, out);
            }
            LearnerAction::Pass(message) => out.push(Action::Deliver(link, message)),
            LearnerAction::Leave(why) => return Err(why),
        }
        Ok(())
    }

    /// Appends transactions from the leader to the log, as far as they are valid.
    fn append_proposals(&mut self, run: RecordRun, out: &mut Vec<Action>) -> Result<(), String> {
        let result = run.records().try_for_each(|(zxid, record)| self.accept_proposal(zxid, record, out));
        let (accepted, _) = run.split(self.epochs.last);
        out.extend(accepted.map(Action::Append));
        result
    }

    /// Validates a transaction from the leader, and makes it the end of the log.
    fn accept_proposal(&mut self, zxid: Zxid, record: &[u8], out: &mut Vec<Action>) -> Result<(), String> {
        let entry =
            TxnEntry::decode(record).map_err(|error| format!("transaction {zxid} cannot be decoded: {error}"))?;
        if entry.header.zxid != zxid {
            return Err(format!("proposal {zxid} contains transaction {}", entry.header.zxid));
        }
        self.check_fuzzy_end(Some(zxid))?;
        if let Txn::Reconfig { data, .. } = entry.txn {
            self.reconfiguration_proposed(zxid, data.unwrap_or_default(), out)?;
        }

        self.epochs.last = zxid;
        Ok(())
    }

    pub(super) fn tick_following(&mut self, now: Duration, out: &mut Vec<Action>) {
        let Role::Following(following) = &mut self.role else { return };
        following.liveness.on_turn(now);
        let gives_up_at = following.gives_up_at(self.serving, self.suspicions.attempts(), &self.options);

        if now >= following.liveness.silent_from() {
            let limit = if following.learner.is_synchronized() { "syncLimit" } else { "initLimit" };
            let hint = if !self.serving && following.learner.is_in_discovery() && self.epochs.current > 0 {
                NOT_ADMITTED_HINT
            } else if !self.serving && !self.election.may_count() {
                &newcomer_hint(&self.election)
            } else {
                ""
            };
            let cause = if self.serving { ElectionCause::SyncLimit } else { ElectionCause::NotEstablished };
            self.start_election(now, cause, &format!("the leader was silent for {limit} ticks{hint}"), out);
        } else if following.discovery_deadline().is_some_and(|at| now >= at) {
            self.give_up_successor(now, "has not answered in time", out);
        } else if gives_up_at.is_some_and(|at| now >= at) {
            if self.serving {
                return self.start_election(now, ElectionCause::LeaderSuspected, "its observer master is silent", out);
            }
            self.suspicions.count_attempt();
            let why = format!("server {} went silent during the synchronization", self.election.vote().leader);
            self.start_election(now, ElectionCause::NotEstablished, &why, out);
        } else if self.serving {
            if following.liveness.take_heartbeat(now) {
                following.heartbeat(following.learner.committed(), now, out);
            }
            if self.check_lease(now, out) {
                self.tick_learners(now, out);
            }
        }
    }

    /// The snapshot of [`Action::Load`] is durable and is the whole history now.
    pub fn loaded(&mut self) {
        let Role::Following(following) = &mut self.role else { return };
        following.learner.loaded();
        let end = following.learner.applicable();

        self.is_diverged = false;
        self.fuzzy = self.fuzzy.successor();
        self.needs_snapshot_from = None;
        self.unapplied.clear();
        self.history.forget();
        self.begin_at(end);
    }

    /// The tree was compared as [`Action::Verify`] has requested.
    pub fn verified(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.follow(now, out, Learner::verified);
    }

    /// The log ends with `end`, perhaps after a truncation, and the tree was restored from it.
    pub fn truncated(&mut self, end: Zxid) {
        self.remember_unapplied(end);
        self.begin_at(end);
        self.history.truncate(end);
        if self.history.newest() != Some(end) {
            // `end` is an epoch start, which is not a transaction, or none of the remaining transactions is in memory.
            self.history.forget();
        }
    }

    /// The tree was restored from the unchanged history, which ends with `end`. That must be where it ended before, or
    /// the start of a later epoch if a snapshot was taken there; then the member votes again. Returns false if it is
    /// neither.
    pub fn reloaded(&mut self, now: Duration, end: Zxid, out: &mut Vec<Action>) -> bool {
        let last = self.epochs.last;
        if end < last || end > last && end.counter() > 0 {
            return false;
        }

        self.truncated(end);
        if end > last && matches!(self.role, Role::Looking) {
            self.resume_if_ready(now, out);
        }
        true
    }

    /// The history cannot be truncated as the leader wants, for this reason. It now ends with `end`, and
    /// the tree was restored from it.
    pub fn truncation_refused(&mut self, now: Duration, end: Zxid, why: &str, out: &mut Vec<Action>) {
        self.truncated(end);
        self.request_snapshot(now, why, out);
    }

    /// Leaves the leader for this reason, to ask it for a snapshot instead of a truncation.
    pub fn request_snapshot(&mut self, now: Duration, why: &str, out: &mut Vec<Action>) {
        self.needs_snapshot_from = Some(self.election.vote().leader);
        let why = format!("{why}. This server asks for a snapshot instead");
        self.start_election(now, ElectionCause::History, &why, out);
    }

    /// Leaves a leader whose tree this observer cannot hold, and tries again after a tick. It then requests a snapshot,
    /// because the transactions that it has missed would lead through the large tree.
    pub fn leave_for_lack_of_memory(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.needs_snapshot_from = Some(self.election.vote().leader);
        self.pauses_until = now + self.options.tick;
        self.start_election(now, ElectionCause::History, "the tree is too large for this observer", out);
    }

    /// The log ends with `end`, and is fully applied.
    fn begin_at(&mut self, end: Zxid) {
        self.epochs.last = end;
        self.durable = end;
        self.committed = end;
        self.catch_up_limit = end;
    }

    /// Returns true if this member keeps its links, but may be too far behind to serve clients.
    pub fn is_stale(&self) -> bool {
        match &self.role {
            Role::Following(following) => following.is_stale,
            Role::Leading(leading) => leading.timeouts.is_stale,
            _ => false,
        }
    }

    /// Serves no clients while the tree may be too stale. Leaves the leader if this learner is stalled, and then
    /// returns false.
    fn check_lease(&mut self, now: Duration, out: &mut Vec<Action>) -> bool {
        let Role::Following(following) = &mut self.role else { return false };
        following.liveness.lease.advance(following.learner.applicable());
        let is_stale = now >= following.liveness.lease.end() && !mutation::is_on(Mutation::StaleLearnersServe);

        // An observer master would renew the leases of its observers with a stale tree.
        if is_stale && (now >= following.liveness.lease.stalled_from() || following.observers.is_some()) {
            Probe::LeaseExpired.hit();
            let (cause, detail) = if following.learner.applicable() >= following.learner.committed() {
                (ElectionCause::SyncLimit, "the link to the leader is too slow")
            } else if self.log_state.is_full {
                (ElectionCause::Disk, "its log disk is full or refuses new files")
            } else {
                (ElectionCause::Disk, "its log disk hangs or is too slow")
            };
            let why = format!("its tree is more than syncLimit ticks behind the leader's: {detail}");
            self.start_election(now, cause, &why, out);
            return false;
        }

        let was_stale = std::mem::replace(&mut following.is_stale, is_stale);
        if is_stale && !was_stale {
            Probe::StaleLearnerKeepsItsLink.hit();
            tracing::warn!(
                "this server serves no clients until it has caught up: its tree may be more than syncLimit ticks \
                 behind the leader's, because the link or the synchronization was slow, or the leader cannot commit"
            );
            out.push(Action::Transition(Transition::Stale));
        } else if was_stale && !is_stale {
            tracing::info!("this server has caught up with its leader, and serves clients again");
        }
        true
    }
}
