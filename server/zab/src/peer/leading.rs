//! A peer that serves learners: as their leader, or as a follower that is an observer master.
//!
//! An observer master plays the leader's part for observers, so that they cost the leader nothing. It relays each
//! transaction when it has applied it. So its snapshots, its log and its stream have no gap between them, whenever it
//! was synchronized itself.
//!
//! **Not here**: the protocol on the links ([`Leadership`]), and its timeouts ([`super::timeouts`]).

use super::timeouts::{LeaderStatus, LearnerTimeouts};
use super::transfer::Transfers;
use super::{PeerOptions, Role, ZabPeer};
use crate::action::{Action, PeerPort, Transition};
use crate::dialect::{Dialect, Greeting};
use crate::fencing::Fencing;
use crate::leadership::{LeaderAction, Leadership, LinkId, Round};
use crate::membership::Membership;
use corral_engine::txnlog::RecordRun;
use corral_proto::ServerId;
use corral_proto::Zxid;
use corral_proto::peer::PacketKind;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// The learners of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leading {
    pub(super) leadership: Leadership,
    pub(super) timeouts: LearnerTimeouts,
    pub(super) fencing: Fencing,
    pub(super) transfers: Transfers,
    /// It has had a leader as this server. A restored or imported one knows nothing of the other voters.
    pub(super) may_skip_epochs: bool,
    /// The learners that last joined as ZooKeeper or 0.5.0, whatever floors they have had before.
    pub(super) without_secret: BTreeSet<ServerId>,
}

impl Leading {
    pub(super) fn new(leadership: Leadership, options: &PeerOptions, now: Duration) -> Leading {
        let timeouts = LearnerTimeouts::new(options, now);
        Leading {
            leadership,
            timeouts,
            fencing: Fencing::default(),
            transfers: Transfers::new(options),
            may_skip_epochs: false,
            without_secret: BTreeSet::new(),
        }
    }

    pub(super) fn connected(&mut self, link: LinkId, address: SocketAddr, now: Duration) {
        self.fencing.connected(link, address);
        self.leadership.connected(link);
        self.timeouts.connected(link, now);
    }

    pub(super) fn disconnected(&mut self, link: LinkId, out: &mut Vec<LeaderAction>) {
        self.leadership.disconnected(link, out);
        self.timeouts.disconnected(link);
        self.fencing.disconnected(link);
    }

    pub(super) fn deadline(&self) -> Duration {
        self.timeouts.deadline(&self.leadership).min(self.transfers.deadline().unwrap_or(Duration::MAX))
    }
}

impl ZabPeer {
    /// Runs a `step` of the leader's state machine, if there is one, and acts on the result.
    pub(super) fn lead(
        &mut self,
        now: Duration,
        out: &mut Vec<Action>,
        step: impl FnOnce(&mut Leading, &mut Vec<LeaderAction>),
    ) {
        let mut actions = Vec::new();
        if let Some(leading) = self.role.leading_mut() {
            step(leading, &mut actions);
        }

        let serves = actions.iter().any(|action| matches!(action, LeaderAction::Serve(_)));
        self.act_as_leader(now, actions, out);
        if serves {
            // The members record this leader's voters before its first proposal.
            self.review_applicants(now, out);
            self.broadcast_progress(now, out);
        }
    }

    fn act_as_leader(&mut self, now: Duration, actions: Vec<LeaderAction>, out: &mut Vec<Action>) {
        for action in actions {
            match action {
                LeaderAction::Send(link, mut message) => {
                    if message.kind == PacketKind::NewLeader && self.dialect() == Dialect::Corral {
                        message = Greeting::corral(self.options.tick).attach(message);
                    }
                    if message.kind == PacketKind::LeaderInfo && self.options.has_failover() {
                        message = message.with_keepalive();
                    }
                    if message.kind == PacketKind::UpToDate
                        && self.options.has_early_election()
                        && let Role::Leading(leading) = &mut self.role
                    {
                        leading.timeouts.ping_at_once(now);
                    }
                    out.push(Action::Send(link, message));
                }
                LeaderAction::Pass(link, message) => out.push(Action::Deliver(link, message)),
                LeaderAction::Snapshot(link, zxid) => out.push(Action::Snapshot(link, zxid)),
                LeaderAction::SendLogRange(link, range) => out.push(Action::SendLogRange(link, range)),
                LeaderAction::Promise(epoch) => self.promise(epoch, out),
                LeaderAction::AdoptEpoch(epoch) => self.adopt_epoch(epoch, out),
                LeaderAction::Membership(membership) => self.store_membership(membership, out),
                LeaderAction::HandOver(zxid, successor) => self.plan_handover(successor, zxid, zxid),
                LeaderAction::Serve(epoch) => {
                    self.election.established(epoch.into());
                    self.record_established(epoch, out);
                    self.committed = self.epochs.last;
                    self.serving = true;
                    if let Some(leading) = self.role.leading_mut() {
                        leading.timeouts.established(now);
                    }
                    out.push(Action::Serve);
                }
                LeaderAction::Commit(upto) => {
                    assert!(
                        upto > self.committed && upto <= self.epochs.last,
                        "commits go forward, up to the log's end"
                    );
                    self.committed = upto;
                    out.push(Action::Commit(upto));
                }
                LeaderAction::GiveUp(cause, why) => return self.start_election(now, cause, &why, out),
                LeaderAction::Drop(link, why) => {
                    if let Some(sid) = self.learner_master().and_then(|leadership| leadership.learner(link)) {
                        tracing::warn!("server {sid} is dropped: {why}");
                    }
                    out.push(Action::Drop(link, why));

                    let mut more = Vec::new();
                    if let Some(leading) = self.role.leading_mut() {
                        leading.disconnected(link, &mut more);
                    }
                    let gives_up = more.iter().any(|action| matches!(action, LeaderAction::GiveUp(..)));
                    self.act_as_leader(now, more, out);
                    if gives_up {
                        return;
                    }
                }
            }
        }
    }

    /// Pings the learners and disconnects late ones. A leader gives up without a quorum or a working disk.
    pub(super) fn tick_learners(&mut self, now: Duration, out: &mut Vec<Action>) {
        let needs_followers = !self.membership.is_quorum_alone(self.options.me);
        let leader = self.leadership().is_some().then_some(LeaderStatus { log: self.log_state, needs_followers });
        let is_due = self.role.leading_mut().is_some_and(|leading| leading.deadline() <= now);
        let was_stale = self.is_stale();

        self.lead(now, out, |leading, actions| {
            leading.timeouts.tick(&mut leading.leadership, &leading.fencing, now, leader, actions)
        });

        if self.is_stale() && !was_stale {
            tracing::warn!(
                "this leader serves no clients until it hears from a quorum: the follower that it is synchronizing has acknowledged \
                 nothing for syncLimit ticks. Wait for it, or start the missing voters"
            );
            out.push(Action::Transition(Transition::Stale));
        } else if was_stale && !self.is_stale() && self.leadership().is_some() {
            tracing::info!("this leader has heard from a quorum, and serves clients again");
        }

        if is_due {
            self.review_applicants(now, out);
            self.broadcast_progress_if_due(now, out);
        }
    }

    /// Returns the round of pings that proves that this member leads now, once it is confirmed
    /// ([`Leadership::confirmed_round`]). The next [`ZabPeer::tick`] begins it. If the proof is for a request that has
    /// come `through` a link, it is only that this member has led since that request was sent.
    pub fn request_round(&mut self, through: Option<LinkId>) -> Round {
        match &mut self.role {
            Role::Leading(leading) if self.options.has_failover() => leading.leadership.request_round(through),
            _ => Round::default(),
        }
    }

    /// Returns true if this member leads, and has sent no heartbeat for so long that it may have been deposed.
    #[inline]
    pub fn has_missed_heartbeats(&self, now: Duration) -> bool {
        matches!(&self.role, Role::Leading(leading) if leading.timeouts.is_ping_overdue(now) && self.options.has_failover())
    }

    /// Returns true if this member leads, and a quorum has answered the `round`.
    pub fn is_confirmed(&self, round: Round) -> bool {
        self.leadership().is_some_and(|leadership| round <= leadership.confirmed_round())
    }

    /// Returns true if [`ZabPeer::tick`] would begin a requested round.
    pub fn is_round_due(&self) -> bool {
        self.leadership().is_some_and(Leadership::is_round_due)
    }

    /// Pings the followers at once.
    pub fn ping_followers(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.lead(now, out, |leading, actions| leading.timeouts.ping_followers(&mut leading.leadership, actions));
    }

    /// Makes a follower that has applied everything up to `applied` an observer master, if that is configured.
    pub(super) fn start_observer_master(&mut self, now: Duration, applied: Zxid, out: &mut Vec<Action>) {
        if !self.options.has_observer_masters || self.membership.is_observer(self.options.me) {
            return;
        }

        // The driver applies these before it takes the next action.
        self.applied(now, applied, out);

        let published = Membership::new(self.published_configuration().clone(), self.membership.pending().cloned());
        let Role::Following(following) = &mut self.role else { return };
        let history = std::mem::take(&mut self.history);
        let mut leadership = Leadership::relaying(self.options.me, published, self.epochs.current, applied, history);
        leadership.set_sync_limits(self.options.sync_limits);
        if self.options.reconfig.is_some() {
            leadership.enable_reconfiguration();
        }

        following.observers = Some(Box::new(Leading::new(leadership, &self.options, now)));
        out.push(Action::Listen(Some(PeerPort::Observer)));
    }

    /// Sends applied transactions to the observers. Returns false if this peer is no observer master.
    pub(super) fn relay(&mut self, now: Duration, run: &RecordRun, out: &mut Vec<Action>) -> bool {
        let Role::Following(following) = &mut self.role else { return false };
        let count = following.activations.partition_point(|(activated, _)| *activated <= run.last());
        let activations: Vec<_> = following.activations.drain(..count).collect();

        let is_master = following.observers.is_some();
        if is_master {
            self.lead(now, out, |leading, actions| leading.leadership.relay(run.clone(), &activations, actions));
        }
        is_master
    }
}
