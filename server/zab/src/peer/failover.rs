//! Connects the early election and the leadership transfer to the roles of a peer: it tells them what they need to
//! know, and carries out what they decide.
//!
//! **Not here**: these decisions ([`super::suspicion`], [`super::transfer`]).

use super::leading::Leading;
use super::suspicion::{Situation, Step};
use super::transfer::{TransferError, TransferStatus};
use super::{Role, ZabPeer};
use crate::action::{Action, PeerPort};
use crate::annex::Suspicion;
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::dialect::{Designation, Dialect};
use crate::leadership::LinkId;
use corral_proto::ServerId;
use corral_proto::peer::{Notification, PeerState};
use std::time::Duration;

impl ZabPeer {
    /// Returns true if this member counts for an early election. One without a history does not while a voter is
    /// missing.
    pub(super) fn can_elect_early(&self) -> bool {
        self.options.has_early_election() && !self.is_lost && self.epochs.current > 0
    }

    /// Every turn needs it, but few need more than the silence.
    #[inline(always)]
    pub(super) fn situation(&self) -> Situation {
        let waits_since = |since: Option<Duration>| Some((since?, Duration::ZERO));
        let silence = match (&self.role, self.serving) {
            _ if !self.options.has_failover() => None,
            (Role::Leading(_), true) if self.membership.is_quorum_alone(self.options.me) => None,
            (Role::Following(following), true) if following.port == PeerPort::Quorum => following.liveness.suspicion(),
            (Role::Leading(leading), true) => leading.timeouts.suspicion(&leading.leadership),
            _ if self.serving || !self.can_elect_early() => None,
            (Role::Leading(leading), _) => waits_since(leading.timeouts.awaits_followers_since(&leading.leadership)),
            (role, _) => waits_since(role.awaits_leader_since()),
        };
        Situation {
            state: self.state(),
            serving: self.serving,
            is_connected: matches!(self.role, Role::Following(_)),
            epoch: self.epochs.current,
            chosen: self.election.vote(),
            round: self.election.round(),
            log: self.log_state,
            silence,
        }
    }

    pub(super) fn act_on_suspicion(&mut self, now: Duration, step: Option<Step>, out: &mut Vec<Action>) {
        match step {
            Some(Step::TellVoters) => {
                let notification = self.election.notification();
                let is_other = |voter: &ServerId| ![self.options.me, notification.vote.leader].contains(voter);
                out.extend(self.membership.voters().filter(is_other).map(|voter| Action::Notify(voter, notification)));
            }
            Some(Step::Leave(cause, why)) => self.start_election(now, cause, &why, out),
            None => {}
        }
    }

    /// Takes what a voter's notification says about the leader, or about the target of a transfer. This member may
    /// leave its role.
    pub(super) fn on_voters_notification(
        &mut self,
        now: Duration,
        from: ServerId,
        notification: &Notification<'_>,
        suspicion: Option<Suspicion>,
        out: &mut Vec<Action>,
    ) {
        if self.options.has_failover() {
            let situation = self.situation();
            let step =
                self.suspicions.on_notification(now, &situation, &self.membership, from, notification, suspicion);
            self.act_on_suspicion(now, step, out);
        }

        // A designated target that leads has accepted.
        if let Role::Leading(leading) = &self.role
            && leading.transfers.designated().is_some_and(|(target, _)| target == from)
            && notification.state == PeerState::Leading
        {
            let timeout = leading.transfers.complete(&leading.leadership, &leading.timeouts, out);
            self.follow_transfer(now, from, timeout, out);
        }
        if notification.state == PeerState::Looking && self.awaits_successor(from) {
            self.give_up_successor(now, "is looking for a leader again", out);
        }
    }

    /// Begins to transfer the leadership to `target`, or else to the follower that has acknowledged the most. Returns
    /// the target. [`ZabPeer::transfer_status`] has the result.
    pub fn transfer_leadership(
        &mut self,
        now: Duration,
        target: Option<ServerId>,
        out: &mut Vec<Action>,
    ) -> Result<ServerId, TransferError> {
        match &mut self.role {
            Role::Leading(_) if self.serving && !self.options.has_failover() => {
                Err(TransferError::Unsupported(self.options.me))
            }
            Role::Leading(leading) if self.serving => {
                leading.transfers.begin(now, target, &leading.leadership, &leading.timeouts, out)
            }
            _ => Err(TransferError::NotLeader),
        }
    }

    /// Asks the leader to transfer its leadership to this member, which it may refuse. Returns false unless this is a
    /// follower that serves under a Corral leader.
    pub fn request_leadership(&self, out: &mut Vec<Action>) -> bool {
        match self.learner() {
            Some((link, learner)) if self.serving && !learner.is_observer() && learner.dialect() == Dialect::Corral => {
                out.push(Action::Send(link, Designation { successor: self.options.me, timeout: None }.to_message()));
                true
            }
            _ => false,
        }
    }

    pub fn transfer_status(&self) -> TransferStatus {
        if let Role::Leading(leading) = &self.role { leading.transfers.status() } else { TransferStatus::None }
    }

    /// This member is about to stop. It declines a transfer from now on, and leaves elections to other candidates.
    pub fn begin_shutdown(&mut self) {
        self.succession.is_stopping = self.options.has_failover();
    }

    /// Begins a transfer if the epoch is about to run out of zxids, and takes the next step of any.
    pub(super) fn tick_transfer(&mut self, now: Duration, out: &mut Vec<Action>) {
        let Role::Leading(leading) = &mut self.role else { return };
        let Leading { transfers, leadership, timeouts, .. } = &mut **leading;

        if self.serving
            && self.options.has_failover()
            && transfers.is_due(now, leadership.proposed(), self.options.epoch_max)
            && Probe::TransferBeforeExhaustion.hit_if(transfers.begin(now, None, leadership, timeouts, out).is_ok())
        {
            tracing::info!("the epoch is about to run out of zxids, so another leader begins a new one");
        }
        transfers.advance(now, leadership, timeouts, out);
    }

    pub(super) fn on_designation(&mut self, now: Duration, link: LinkId, named: Designation, out: &mut Vec<Action>) {
        let Designation { successor, timeout } = named;
        match &mut self.role {
            Role::Leading(leading) => match leading.transfers.designated().filter(|(_, awaited)| *awaited == link) {
                Some((target, _)) if successor == target => {
                    let timeout = leading.transfers.complete(&leading.leadership, &leading.timeouts, out);
                    self.follow_transfer(now, target, timeout, out);
                }
                Some((target, _)) => {
                    leading.transfers.fail(TransferError::NotFollowing(target), &mut leading.leadership)
                }
                None if leading.leadership.learner(link) == Some(successor) => {
                    if let Err(error) = self.transfer_leadership(now, Some(successor), out) {
                        tracing::warn!("server {successor} has requested the leadership, which is refused: {error}");
                    }
                }
                None => {}
            },
            Role::Following(following) if following.link == link && following.port == PeerPort::Quorum => {
                let Some(timeout) = timeout else { return };
                if !self.membership.ensemble().may_lead(successor) {
                    return;
                }

                let declines = successor == self.options.me && self.succession.is_stopping;
                if successor == self.options.me {
                    let answer = if declines { self.election.vote().leader } else { successor };
                    out.push(Action::Send(link, Designation { successor: answer, timeout: None }.to_message()));
                }
                if !declines {
                    self.follow_transfer(
                        now,
                        successor,
                        timeout.min(self.options.tick * self.options.connect_limit),
                        out,
                    );
                }
            }
            _ => {}
        }
    }

    fn follow_transfer(&mut self, now: Duration, successor: ServerId, timeout: Duration, out: &mut Vec<Action>) {
        self.succession.timeout = Some(timeout);
        self.hand_over(now, successor, out);
    }

    /// Returns true if this member waits for `member`, the target of a transfer, to name its epoch.
    pub(super) fn awaits_successor(&self, member: ServerId) -> bool {
        self.role.awaits_leader_since().is_some()
            && self.succession.timeout.is_some()
            && self.election.vote().leader == member
    }

    /// Begins an election, because the target of a transfer has failed in this way.
    pub(super) fn give_up_successor(&mut self, now: Duration, failure: &str, out: &mut Vec<Action>) {
        Probe::DesignatedLeaderGivenUp.hit();
        let why = format!("server {}, the designated leader, {failure}", self.election.vote().leader);
        self.start_election(now, ElectionCause::NotEstablished, &why, out);
    }
}
