//! Leadership transfer: a leader hands over to another voter without an election, and without a change of the members.
//!
//! The leader waits until the target has caught up, stops ordering until everything is committed, and designates the
//! target. Once the target has accepted, the other learners and the leader itself go to it, as after a
//! reconfiguration. The leader continues if the target is too slow. After the designation, an election does.
//!
//! **Invariant**: a designated target has acknowledged every proposal of the epoch, so nothing is truncated. Safety
//! does not depend on that, because discovery checks the history of any leader.
//!
//! **Not here**: the handover itself ([`super::reconfiguration`]), and what becomes of clients.

use super::{Role, ZabPeer};
use crate::action::{Action, PeerPort};
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::leadership::LinkId;
use crate::message::{Extension, Message, SUCCESSOR_TIMEOUT};
use crate::mutation::{self, Mutation};
use corral_proto::peer::{Notification, PeerState};
use corral_proto::{ServerId, Zxid};
use std::fmt;
use std::time::Duration;

/// A leader hands over when this many zxids of its epoch are left, which leaves time for many attempts.
const ZXID_RESERVE: u32 = 1 << 24;

/// Why the leadership stays where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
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
            Self::NoTarget => write!(f, "no other voter is a synchronized follower that runs Corral 0.4.0 or later"),
            Self::Ineligible(id) => write!(f, "server {id} cannot take over; name another voter that has a weight"),
            Self::NotFollowing(id) => write!(f, "server {id} is not a synchronized follower; check that it is running"),
            Self::Unsupported(id) => {
                write!(f, "server {id} and a quorum with it must run Corral 0.4.0 or later; upgrade them first")
            }
            Self::Behind(id) => {
                write!(f, "server {id} has not caught up within a quarter of a tick; check its disk and its link")
            }
        }
    }
}

impl std::error::Error for TransferError {}

/// The state of a leader's latest transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferStatus {
    /// This member does not lead, perhaps because it has handed over, or it has attempted no transfer.
    None,
    /// The transfer is in progress.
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
    attempt: Option<Attempt>,
    failure: Option<TransferError>,
    /// A leader that runs out of zxids makes no attempt before this time.
    retry_at: Duration,
}

impl Transfers {
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.attempt.map(|attempt| attempt.timeout_at)
    }
}

/// The packet that names the next leader. A follower names itself to request or accept the leadership, and its leader
/// to decline it.
fn designation(successor: ServerId) -> Message {
    Message::notice(Extension::Successor, successor.0 as u64)
}

/// How long a member waits for the target to name its epoch. The handshakes of TCP, TLS and SASL and the discovery each
/// take a `round_trip` or two.
fn successor_timeout(tick: Duration, round_trip: Duration) -> Duration {
    if mutation::is_on(Mutation::TransfersWaitForASilentTarget) { tick * 10 } else { tick / 5 + 8 * round_trip }
}

impl ZabPeer {
    /// Begins to transfer the leadership to `target`, or else to the follower that has acknowledged the most. Returns
    /// the target. [`ZabPeer::transfer_status`] has the result.
    ///
    /// # Errors
    /// The transfer cannot begin.
    pub fn transfer_leadership(
        &mut self,
        now: Duration,
        target: Option<ServerId>,
        out: &mut Vec<Action>,
    ) -> Result<ServerId, TransferError> {
        let (target, link) = self.choose_successor(target)?;
        let timeout_at = now + self.step_timeout();
        let Role::Leading(leading) = &mut self.role else { unreachable!("only a leader has a successor") };

        tracing::info!("transferring the leadership to server {target}");
        let proposed = leading.leadership.proposed();
        leading.transfers.attempt = Some(Attempt { target, link, step: Step::CatchingUp(now, proposed), timeout_at });
        leading.transfers.failure = None;
        out.push(Action::Send(link, leading.timeouts.ping(&leading.leadership, link)));
        Ok(target)
    }

    /// Asks the leader to transfer its leadership to this member, which it may refuse. Returns false unless this is a
    /// follower that serves.
    pub fn request_leadership(&self, out: &mut Vec<Action>) -> bool {
        match self.learner() {
            Some((link, learner)) if self.serving && !learner.is_observer() => {
                out.push(Action::Send(link, designation(self.options.me)));
                true
            }
            _ => false,
        }
    }

    /// The state of this leader's latest transfer.
    pub fn transfer_status(&self) -> TransferStatus {
        let Role::Leading(leading) = &self.role else { return TransferStatus::None };
        match leading.transfers {
            Transfers { attempt: Some(_), .. } => TransferStatus::Running,
            Transfers { failure: Some(error), .. } => TransferStatus::Failed(error),
            _ => TransferStatus::None,
        }
    }

    fn step_timeout(&self) -> Duration {
        self.options.tick / 4
    }

    fn choose_successor(&self, wanted: Option<ServerId>) -> Result<(ServerId, LinkId), TransferError> {
        let leading = match &self.role {
            Role::Leading(leading) if self.serving => leading,
            _ => return Err(TransferError::NotLeader),
        };
        let leadership = &leading.leadership;
        if leading.transfers.attempt.is_some() || self.membership.pending().is_some() || !self.accepts_proposals() {
            return Err(TransferError::Busy);
        }

        let me = self.options.me;
        if !self.options.has_failover() {
            return Err(TransferError::Unsupported(me));
        }

        let ensemble = self.membership.ensemble();
        let best = || {
            let eligible = leadership.transfer_followers().filter(|(id, _)| ensemble.may_lead(*id));
            eligible.max_by_key(|(_, link)| (leadership.acknowledged(*link), leading.timeouts.last_seen(*link)))
        };
        let target = wanted.or_else(|| Some(best()?.0)).ok_or(TransferError::NoTarget)?;
        if target == me || !ensemble.may_lead(target) {
            return Err(TransferError::Ineligible(target));
        }
        if !leadership.can_acknowledge(target) {
            return Err(TransferError::NotFollowing(target));
        }

        let link_to = |voter| leadership.transfer_followers().find(|(id, _)| *id == voter).map(|(_, link)| link);
        match link_to(target) {
            Some(link) if ensemble.is_quorum(|voter| voter == me || link_to(voter).is_some()) => Ok((target, link)),
            _ => Err(TransferError::Unsupported(target)),
        }
    }

    /// Begins a transfer if the epoch is about to run out of zxids.
    pub(super) fn transfer_before_exhaustion(&mut self, now: Duration, out: &mut Vec<Action>) {
        let Role::Leading(leading) = &mut self.role else { return };
        let epoch_max = self.options.epoch_max;
        let is_due = leading.leadership.proposed().counter() >= epoch_max - ZXID_RESERVE.min(epoch_max / 3);
        if !is_due || !self.options.has_failover() || !self.serving || now < leading.transfers.retry_at {
            return;
        }

        leading.transfers.retry_at = now + self.options.tick;
        if Probe::TransferBeforeExhaustion.hit_if(self.transfer_leadership(now, None, out).is_ok()) {
            tracing::info!("the epoch is about to run out of zxids, so another leader begins a new one");
        }
    }

    /// Takes the next step of a transfer, if it is due.
    pub(super) fn continue_transfer(&mut self, now: Duration, out: &mut Vec<Action>) {
        let timeout_at = now + self.step_timeout();
        let Role::Leading(leading) = &mut self.role else { return };
        let Some(attempt) = &mut leading.transfers.attempt else { return };
        let Attempt { target, link, .. } = *attempt;

        if self.membership.pending().is_some() || leading.leadership.is_resigning() {
            return self.fail_transfer(TransferError::Busy);
        }
        let Some(acknowledged) = leading.leadership.acknowledged(link) else {
            // A target closes the link when it accepts, and a reset can discard its answer. Its vote still tells.
            if attempt.step != Step::Designated || now >= attempt.timeout_at {
                self.fail_transfer(TransferError::NotFollowing(target));
            }
            return;
        };

        if let Step::CatchingUp(began, proposed) = attempt.step
            && leading.timeouts.last_seen(link) > began
            && acknowledged >= proposed
        {
            let timeout_at = timeout_at + 2 * leading.timeouts.round_trip(link);
            *attempt = Attempt { step: Step::Draining, timeout_at, ..*attempt };
            leading.leadership.set_paused(true);
        }
        if attempt.step == Step::Draining && leading.leadership.is_drained_to(acknowledged) {
            attempt.step = Step::Designated;
            let timeout = successor_timeout(self.options.tick, 2 * leading.timeouts.round_trip(link));
            out.push(Action::Send(link, designation(target).with_duration(SUCCESSOR_TIMEOUT, timeout)));
        }
        if now >= attempt.timeout_at {
            self.fail_transfer(TransferError::Behind(target));
        }
    }

    fn fail_transfer(&mut self, error: TransferError) {
        let Role::Leading(leading) = &mut self.role else { return };
        Probe::TransferFailed.hit();
        tracing::warn!("the leadership is not transferred: {error}");
        leading.transfers.attempt = None;
        leading.transfers.failure = Some(error);
        leading.leadership.set_paused(false);
    }

    /// Takes a notification in which the designated target leads as its acceptance.
    pub(super) fn on_vote_of_target(
        &mut self,
        now: Duration,
        from: ServerId,
        notification: &Notification<'_>,
        out: &mut Vec<Action>,
    ) {
        if let Role::Leading(leading) = &self.role
            && let Some(Attempt { target, link, step: Step::Designated, .. }) = leading.transfers.attempt
            && from == target
            && notification.state == PeerState::Leading
        {
            self.complete_transfer(now, target, link, out);
        }
    }

    fn complete_transfer(&mut self, now: Duration, target: ServerId, to_target: LinkId, out: &mut Vec<Action>) {
        Probe::LeadershipTransferred.hit();
        let Role::Leading(leading) = &self.role else { unreachable!("only a leader transfers its leadership") };

        // The way from a learner to the target is no longer than the way through this member.
        let tick = self.options.tick;
        let round_trip = leading.timeouts.round_trip(to_target);
        for link in leading.leadership.transfer_learners() {
            let timeout = successor_timeout(tick, round_trip + leading.timeouts.round_trip(link));
            out.push(Action::Send(link, designation(target).with_duration(SUCCESSOR_TIMEOUT, timeout)));
        }
        self.follow_transfer(now, target, successor_timeout(tick, round_trip), out);
    }

    fn follow_transfer(&mut self, now: Duration, successor: ServerId, timeout: Duration, out: &mut Vec<Action>) {
        self.successor_timeout = Some(timeout);
        self.hand_over(now, successor, out);
    }

    /// Returns true if this member waits for `member`, the target of a transfer, to name its epoch.
    pub(super) fn awaits_successor(&self, member: ServerId) -> bool {
        self.awaits_leader_since().is_some()
            && self.successor_timeout.is_some()
            && self.election.vote().leader == member
    }

    /// Begins an election, because the target of a transfer has failed in this way.
    pub(super) fn give_up_successor(&mut self, now: Duration, failure: &str, out: &mut Vec<Action>) {
        Probe::DesignatedLeaderGivenUp.hit();
        let why = format!("server {}, the designated leader, {failure}", self.election.vote().leader);
        self.start_election(now, ElectionCause::NotEstablished, &why, out);
    }

    /// Returns true if the sender of a notification still waits for a target that this member has given up. It is about
    /// to give up, too, so this member must not join it.
    pub(super) fn is_for_failed_successor(&self, notification: &Notification<'_>) -> bool {
        notification.state != PeerState::Looking
            && Some(notification.vote.leader) == self.failed_successor
            && notification.vote.epoch <= i64::from(self.epochs.current)
    }

    /// Handles a packet with [`Extension::Successor`]. Corral 0.4.0 names no `timeout`.
    pub(super) fn on_designation(
        &mut self,
        now: Duration,
        link: LinkId,
        successor: ServerId,
        timeout: Option<Duration>,
        out: &mut Vec<Action>,
    ) {
        match &self.role {
            Role::Leading(leading) => match leading.transfers.attempt {
                Some(Attempt { target, link: awaited, step: Step::Designated, .. }) if awaited == link => {
                    if successor == target {
                        self.complete_transfer(now, target, link, out);
                    } else {
                        self.fail_transfer(TransferError::NotFollowing(target));
                    }
                }
                _ if leading.leadership.learner(link) == Some(successor) => {
                    if let Err(error) = self.transfer_leadership(now, Some(successor), out) {
                        tracing::warn!("server {successor} has requested the leadership, which is refused: {error}");
                    }
                }
                _ => {}
            },
            Role::Following(following) if following.link == link && following.port == PeerPort::Quorum => {
                let timeout_max = self.options.tick * self.options.connect_limit;
                let timeout = timeout.unwrap_or(self.options.tick).min(timeout_max);
                self.obey_designation(now, link, successor, timeout, out);
            }
            _ => {}
        }
    }

    fn obey_designation(
        &mut self,
        now: Duration,
        link: LinkId,
        successor: ServerId,
        timeout: Duration,
        out: &mut Vec<Action>,
    ) {
        if !self.membership.ensemble().may_lead(successor) {
            return;
        }

        if successor == self.options.me {
            let answer = if self.is_stopping { self.election.vote().leader } else { successor };
            out.push(Action::Send(link, designation(answer)));
            if self.is_stopping {
                return;
            }
        }
        self.follow_transfer(now, successor, timeout, out);
    }

    /// This member is about to stop. It declines a transfer from now on, and leaves elections to other candidates.
    pub fn begin_shutdown(&mut self) {
        self.is_stopping = self.options.has_failover();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PeerOptions;
    use crate::harness::{Cluster, End, Run, Step, TICK};

    const TARGET: ServerId = ServerId(1);
    const OTHER: ServerId = ServerId(2);
    const LEADER: ServerId = ServerId(3);
    const OBSERVER: ServerId = ServerId(4);

    /// An established ensemble, in which the `older` servers behave like a release before 0.4.0.
    fn ensemble(older: &[ServerId]) -> Cluster {
        let mut cluster = Cluster::new(&[1, 2, 3], &[4], &[], PeerOptions::new(ServerId(0), TICK));
        for id in older {
            cluster.member(*id).options.like_older_release = true;
        }
        play(&mut cluster, &[TARGET, OTHER, LEADER, OBSERVER].map(|id| Step::Start(id, 9)), TICK * 4);
        assert!(cluster.has_converged());
        cluster
    }

    fn play(cluster: &mut Cluster, steps: &[Step], duration: Duration) {
        let take = |cluster: &mut Cluster, step| cluster.take(step, &mut Run::default());
        for step in steps {
            take(cluster, *step);
        }
        cluster.stabilize(duration, |_, _| true, take);
    }

    fn peer(cluster: &mut Cluster, id: ServerId) -> &mut ZabPeer {
        cluster.member(id).peer.as_mut().expect("the member is up")
    }

    fn try_transfer(cluster: &mut Cluster, id: ServerId, target: Option<ServerId>) -> Result<ServerId, TransferError> {
        let now = cluster.now;
        peer(cluster, id).transfer_leadership(now, target, &mut vec![])
    }

    #[test]
    fn all_members_follow_the_target_without_an_election_and_keep_their_contact() {
        for step in [Step::Transfer(LEADER, TARGET), Step::RequestLeadership(TARGET)] {
            let cluster = &mut ensemble(&[]);
            let round = peer(cluster, LEADER).election().round();
            play(cluster, &[Step::Propose(LEADER), step], Duration::ZERO);

            assert!(cluster.has_converged());
            assert_eq!(cluster.committed.len(), 1);
            for (_, peer) in cluster.peers() {
                assert_eq!(peer.leader(), Some(TARGET));
                assert_eq!(peer.election().round(), round);
                assert_eq!(peer.last_contact(), Some(cluster.now));
            }
        }
    }

    #[test]
    fn only_a_follower_requests_the_leadership() {
        let cluster = &mut ensemble(&[]);
        let requests = [TARGET, LEADER, OBSERVER].map(|id| peer(cluster, id).request_leadership(&mut vec![]));
        assert_eq!(requests, [true, false, false]);
    }

    #[test]
    fn a_transfer_that_cannot_begin_says_why() {
        let cluster = &mut ensemble(&[]);
        play(cluster, &[Step::Crash(TARGET, 0)], Duration::ZERO);

        assert_eq!(try_transfer(cluster, OTHER, None), Err(TransferError::NotLeader));
        assert_eq!(try_transfer(cluster, LEADER, Some(LEADER)), Err(TransferError::Ineligible(LEADER)));
        assert_eq!(try_transfer(cluster, LEADER, Some(OBSERVER)), Err(TransferError::Ineligible(OBSERVER)));
        assert_eq!(try_transfer(cluster, LEADER, Some(TARGET)), Err(TransferError::NotFollowing(TARGET)));
        assert_eq!(try_transfer(cluster, LEADER, None), Ok(OTHER));
        assert_eq!(try_transfer(cluster, LEADER, None), Err(TransferError::Busy));
    }

    #[test]
    fn a_member_that_is_stopping_declines_the_leadership() {
        let cluster = &mut ensemble(&[]);
        peer(cluster, TARGET).begin_shutdown();
        play(cluster, &[Step::Transfer(LEADER, TARGET)], Duration::ZERO);

        let leader = peer(cluster, LEADER);
        assert_eq!(leader.transfer_status(), TransferStatus::Failed(TransferError::NotFollowing(TARGET)));
        assert!(leader.accepts_proposals());
    }

    /// Regression: the leader went on, and the target waited for followers until its timeout.
    #[test]
    fn a_transfer_completes_if_a_reset_discards_the_targets_answer() {
        let cluster = &mut ensemble(&[]);
        play(cluster, &[Step::Propose(LEADER)], Duration::ZERO);

        let take = |cluster: &mut Cluster, step| cluster.take(step, &mut Run::default());
        let has_accepted = |cluster: &Cluster| cluster.peers().any(|(id, it)| id == TARGET && it.leader() == Some(id));
        let until_accepted = |cluster: &Cluster, _| !has_accepted(cluster);
        take(cluster, Step::Transfer(LEADER, TARGET));
        cluster.stabilize(Duration::ZERO, until_accepted, take);

        let Role::Leading(leading) = &peer(cluster, LEADER).role else { panic!("the answer has not arrived") };
        let link = leading.transfers.attempt.unwrap().link;
        play(cluster, &[Step::Close(link, End::Master)], Duration::ZERO);

        assert!(cluster.has_converged());
        assert!(cluster.peers().all(|(_, peer)| peer.leader() == Some(TARGET)));
    }

    /// Regression: the others dialled for `initLimit`.
    #[test]
    fn a_target_whose_quorum_port_drops_connections_costs_less_than_half_a_tick() {
        let options = PeerOptions::new(ServerId(0), Duration::from_secs(2));
        let cluster = &mut Cluster::new(&[1, 2, 3], &[], &[], options);
        play(cluster, &[TARGET, OTHER, LEADER].map(|id| Step::Start(id, 9)), options.tick);

        let take = |cluster: &mut Cluster, step| cluster.take(step, &mut Run::default());
        let is_possible = |cluster: &Cluster, step| match step {
            Step::Connect(..) => cluster.parties(step).1 != TARGET,
            _ => true,
        };
        take(cluster, Step::Transfer(LEADER, TARGET));
        cluster.stabilize(options.tick / 4, is_possible, take);

        assert!(cluster.has_converged());
        assert_eq!(cluster.established, [1, 2].into());
        assert_ne!(peer(cluster, TARGET).leader(), Some(TARGET));
    }

    #[test]
    fn the_first_member_to_give_up_the_target_does_not_join_it_again() {
        let cluster = &mut ensemble(&[]);
        let take = |cluster: &mut Cluster, step| cluster.take(step, &mut Run::default());
        let is_no_dial = |_: &Cluster, step| !matches!(step, Step::Connect(..));
        for step in [Step::Transfer(LEADER, TARGET), Step::TimeOut(OTHER)] {
            take(cluster, step);
            cluster.stabilize(Duration::ZERO, is_no_dial, take);
        }
        assert_eq!(peer(cluster, OTHER).leader(), None);
    }

    #[test]
    fn a_member_stops_waiting_for_a_target_that_votes_again() {
        let cluster = &mut ensemble(&[]);
        let take = |cluster: &mut Cluster, step| cluster.take(step, &mut Run::default());
        let is_no_dial = |_: &Cluster, step| !matches!(step, Step::Connect(..));
        take(cluster, Step::Transfer(LEADER, TARGET));
        cluster.stabilize(Duration::ZERO, is_no_dial, take);
        assert!(peer(cluster, OTHER).awaits_successor(TARGET));

        take(cluster, Step::TimeOut(TARGET));
        cluster.stabilize(Duration::ZERO, is_no_dial, take);
        assert!(!peer(cluster, OTHER).awaits_successor(TARGET));
    }

    #[test]
    fn an_older_release_takes_no_part_in_a_transfer() {
        assert_eq!(try_transfer(&mut ensemble(&[LEADER]), LEADER, None), Err(TransferError::Unsupported(LEADER)));
        assert_eq!(try_transfer(&mut ensemble(&[TARGET, OTHER]), LEADER, None), Err(TransferError::NoTarget));

        let cluster = &mut ensemble(&[OTHER]);
        assert_eq!(try_transfer(cluster, LEADER, Some(OTHER)), Err(TransferError::Unsupported(OTHER)));

        // It finds the new leader through an election.
        play(cluster, &[Step::Transfer(LEADER, TARGET)], TICK * 4);
        assert!(cluster.has_converged());
        assert_eq!(peer(cluster, OTHER).leader(), Some(TARGET));
        assert_eq!(peer(cluster, OTHER).last_contact(), None);
    }
}
