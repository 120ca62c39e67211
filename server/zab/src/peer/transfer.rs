//! Leadership transfer: a leader hands over to another voter without an election, and without a change of the members.
//!
//! The leader waits until the target has caught up, stops ordering until everything is committed, and designates the
//! target. Once the target has accepted, the other learners and the leader itself go to it, as after a
//! reconfiguration. The leader continues if the target is too slow. After the designation, an election does.
//!
//! **Invariant**: a designated target has acknowledged every proposal of the epoch, so nothing is truncated. Safety
//! does not depend on that, because discovery checks the history of any leader.
//!
//! **Not here**: the change of roles ([`super::failover`], [`super::reconfiguration`]), and what becomes of clients.

use super::PeerOptions;
use super::timeouts::LearnerTimeouts;
use crate::action::Action;
use crate::coverage::Probe;
use crate::dialect::Designation;
use crate::leadership::{Leadership, LinkId};
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::{Notification, PeerState};
use corral_proto::{ServerId, Zxid};
use std::fmt;
use std::time::Duration;

/// A leader hands over when this many zxids of its epoch are left, which leaves time for many attempts.
const ZXID_RESERVE: u32 = 1 << 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferError {
    /// This member does not lead an established epoch.
    NotLeader,
    /// Another transfer or a reconfiguration is in progress.
    Busy,
    /// No other voter is able to take over.
    NoTarget,
    /// The target is not another voter with a weight.
    Ineligible(ServerId),
    /// The target is not a synchronized follower, or its link has closed.
    NotFollowing(ServerId),
    /// The target, or too many other voters, would not understand the designation.
    Unsupported(ServerId),
    /// The target has not answered, or has not acknowledged the proposals in time.
    Behind(ServerId),
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader => write!(f, "this server is not the leader; send the request to the leader"),
            Self::Busy => write!(f, "another transfer or a reconfiguration is in progress; try again after it"),
            Self::NoTarget => write!(f, "no other voter is a synchronized follower that runs Corral"),
            Self::Ineligible(id) => write!(f, "server {id} cannot take over; name another voter that has a weight"),
            Self::NotFollowing(id) => write!(f, "server {id} is not a synchronized follower; check that it is running"),
            Self::Unsupported(id) => {
                write!(f, "server {id} and a quorum with it must run Corral; migrate them first")
            }
            Self::Behind(id) => {
                write!(f, "server {id} has not caught up within a quarter of a tick; check its disk and its link")
            }
        }
    }
}

impl std::error::Error for TransferError {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferStatus {
    /// This member does not lead, perhaps because it has handed over, or it has attempted no transfer.
    None,
    Running,
    /// The transfer has failed, and this member still leads.
    Failed(TransferError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// The target must answer after this time, and acknowledge this proposal. Writes continue meanwhile.
    CatchingUp(Duration, Zxid),
    /// Nothing is ordered until the target has everything.
    Draining,
    /// The target was told, and has yet to accept. This step shares its timeout with the one before.
    Designated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    target: ServerId,
    link: LinkId,
    step: Step,
    timeout_at: Duration,
}

/// The transfers of one leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Transfers {
    me: ServerId,
    tick: Duration,
    attempt: Option<Attempt>,
    failure: Option<TransferError>,
    /// A leader that runs out of zxids makes no attempt before this time.
    retry_at: Duration,
}

/// How long a member waits for the target to name its epoch. The handshakes of TCP, TLS and SASL and the discovery each
/// take a `round_trip` or two.
fn successor_timeout(tick: Duration, round_trip: Duration) -> Duration {
    if mutation::is_on(Mutation::TransfersWaitForASilentTarget) { tick * 10 } else { tick / 5 + 8 * round_trip }
}

fn designate(link: LinkId, successor: ServerId, timeout: Duration) -> Action {
    Action::Send(link, Designation { successor, timeout: Some(timeout) }.to_message())
}

impl Transfers {
    pub(super) fn new(options: &PeerOptions) -> Transfers {
        Transfers { me: options.me, tick: options.tick, ..Transfers::default() }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.attempt.map(|attempt| attempt.timeout_at)
    }

    pub(super) fn status(&self) -> TransferStatus {
        match *self {
            Transfers { attempt: Some(_), .. } => TransferStatus::Running,
            Transfers { failure: Some(error), .. } => TransferStatus::Failed(error),
            _ => TransferStatus::None,
        }
    }

    /// The target that has been told to lead, and the link on which it has yet to accept.
    pub(super) fn designated(&self) -> Option<(ServerId, LinkId)> {
        self.attempt.filter(|attempt| attempt.step == Step::Designated).map(|attempt| (attempt.target, attempt.link))
    }

    fn step_timeout(&self) -> Duration {
        self.tick / 4
    }

    /// Begins a transfer to the `wanted` member, or else to the follower that has acknowledged the most. Returns the
    /// target.
    pub(super) fn begin(
        &mut self,
        now: Duration,
        wanted: Option<ServerId>,
        leadership: &Leadership,
        timeouts: &LearnerTimeouts,
        out: &mut Vec<Action>,
    ) -> Result<ServerId, TransferError> {
        let (target, link) = self.choose_target(wanted, leadership, timeouts)?;

        tracing::info!("transferring the leadership to server {target}");
        let step = Step::CatchingUp(now, leadership.proposed());
        self.attempt = Some(Attempt { target, link, step, timeout_at: now + self.step_timeout() });
        self.failure = None;
        out.push(Action::Send(link, timeouts.ping(leadership, link)));
        Ok(target)
    }

    fn choose_target(
        &self,
        wanted: Option<ServerId>,
        leadership: &Leadership,
        timeouts: &LearnerTimeouts,
    ) -> Result<(ServerId, LinkId), TransferError> {
        if self.attempt.is_some() || leadership.membership().pending().is_some() || !leadership.accepts_proposals() {
            return Err(TransferError::Busy);
        }

        let ensemble = leadership.membership().ensemble();
        let best = || {
            let eligible = leadership.transfer_followers().filter(|(id, _)| ensemble.may_lead(*id));
            eligible.max_by_key(|(_, link)| (leadership.acknowledged(*link), timeouts.last_seen(*link)))
        };
        let target = wanted.or_else(|| Some(best()?.0)).ok_or(TransferError::NoTarget)?;
        if target == self.me || !ensemble.may_lead(target) {
            return Err(TransferError::Ineligible(target));
        }
        if !leadership.can_acknowledge(target) {
            return Err(TransferError::NotFollowing(target));
        }

        let link_to = |voter| leadership.transfer_followers().find(|(id, _)| *id == voter).map(|(_, link)| link);
        match link_to(target) {
            Some(link) if ensemble.is_quorum(|voter| voter == self.me || link_to(voter).is_some()) => {
                Ok((target, link))
            }
            _ => Err(TransferError::Unsupported(target)),
        }
    }

    /// Returns true, at most once a tick, if an epoch of `epoch_max` zxids is about to run out of them.
    pub(super) fn is_due(&mut self, now: Duration, proposed: Zxid, epoch_max: u32) -> bool {
        let is_due = proposed.counter() >= epoch_max - ZXID_RESERVE.min(epoch_max / 3) && now >= self.retry_at;
        if is_due {
            self.retry_at = now + self.tick;
        }
        is_due
    }

    /// Takes the next step of a transfer, if it is due.
    pub(super) fn advance(
        &mut self,
        now: Duration,
        leadership: &mut Leadership,
        timeouts: &LearnerTimeouts,
        out: &mut Vec<Action>,
    ) {
        let Some(mut attempt) = self.attempt else { return };
        let Attempt { target, link, .. } = attempt;

        if leadership.membership().pending().is_some() || leadership.is_resigning() {
            return self.fail(TransferError::Busy, leadership);
        }
        let Some(acknowledged) = leadership.acknowledged(link) else {
            // A target closes the link when it accepts, and a reset can discard its answer. Its vote still tells.
            if attempt.step != Step::Designated || now >= attempt.timeout_at {
                self.fail(TransferError::NotFollowing(target), leadership);
            }
            return;
        };

        if let Step::CatchingUp(began, proposed) = attempt.step
            && timeouts.last_seen(link) > began
            && acknowledged >= proposed
        {
            attempt.step = Step::Draining;
            attempt.timeout_at = now + self.step_timeout() + 2 * timeouts.round_trip(link);
            leadership.set_paused(true);
        }
        if attempt.step == Step::Draining && leadership.is_drained_to(acknowledged) {
            attempt.step = Step::Designated;
            out.push(designate(link, target, successor_timeout(self.tick, 2 * timeouts.round_trip(link))));
        }

        self.attempt = Some(attempt);
        if now >= attempt.timeout_at {
            self.fail(TransferError::Behind(target), leadership);
        }
    }

    pub(super) fn fail(&mut self, error: TransferError, leadership: &mut Leadership) {
        Probe::TransferFailed.hit();
        tracing::warn!("the leadership is not transferred: {error}");
        self.attempt = None;
        self.failure = Some(error);
        leadership.set_paused(false);
    }

    /// The designated target has accepted. Tells all learners, and returns for how long the leader waits for it.
    pub(super) fn complete(
        &self,
        leadership: &Leadership,
        timeouts: &LearnerTimeouts,
        out: &mut Vec<Action>,
    ) -> Duration {
        Probe::LeadershipTransferred.hit();
        let (target, to_target) = self.designated().expect("only a designated target accepts");

        // The way from a learner to the target is no longer than the way through this member.
        let round_trip = timeouts.round_trip(to_target);
        for link in leadership.transfer_learners() {
            out.push(designate(link, target, successor_timeout(self.tick, round_trip + timeouts.round_trip(link))));
        }
        successor_timeout(self.tick, round_trip)
    }
}

/// What a member keeps of a transfer from one role to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Succession {
    /// Its next leader was named by a transfer, and has not been established yet. It must answer within this time.
    pub(super) timeout: Option<Duration>,
    /// The target of a transfer, during the election that its failure has begun.
    failed_target: Option<ServerId>,
    /// It is about to stop, so it declines the leadership.
    pub(super) is_stopping: bool,
}

impl Succession {
    /// The member gives up on its `leader`.
    pub(super) fn on_failure(&mut self, leader: Option<ServerId>) {
        self.failed_target = self.timeout.and(leader);
    }

    pub(super) fn on_established(&mut self) {
        self.timeout = None;
        self.failed_target = None;
    }

    /// Returns true if the sender of a notification still waits for a target that this member has given up after
    /// `epoch`. It is about to give up, too, so this member must not join it.
    pub(super) fn is_for_failed_target(&self, notification: &Notification<'_>, epoch: u32) -> bool {
        notification.state != PeerState::Looking
            && Some(notification.vote.leader) == self.failed_target
            && notification.vote.epoch <= i64::from(epoch)
    }
}

#[cfg(test)]
mod tests;
