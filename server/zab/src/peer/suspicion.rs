//! The early election: members tell each other that they suspect their leader, and depose it when a quorum does.
//!
//! A member that suspects its leader keeps its link and its clients. It sends its vote to the voters with every
//! heartbeat interval, marked with [`Suspicion::Suspects`]. A voter that is looking for a leader answers with the same
//! mark. The first follower that sees a quorum of such votes leaves, and marks its votes with [`Suspicion::Deposed`].
//! Every member of that epoch that sees this mark leaves, too, even if it has heard from the leader since. So nobody
//! leaves alone, which would cost its clients their connections.
//!
//! A member that has missed all this still suspects its leader, and a leader without a quorum suspects itself. The
//! voters answer them with the later epoch, and they leave then. That leader also leaves if it forms a quorum with the
//! voters that are looking, because they cannot join it without its silent followers.
//!
//! A member also suspects a leader that it has just chosen, if that does not name its epoch in time. The members leave
//! in the same way, but there is no epoch to depose. That leader learns of it like one without a quorum.
//!
//! **Invariant**: an epoch is deposed only after a quorum of every configuration that may be active has suspected its
//! leader or been without one. Safety does not depend on that, only availability.
//!
//! **Not here**: the silence on a link ([`super::liveness`]), leaving a role ([`super::failover`]), and the election.

use super::{LogState, PeerOptions};
use crate::action::Action;
use crate::annex::Suspicion;
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::ensemble::list;
use crate::membership::Membership;
use corral_engine::mutation::{self, Mutation};
use corral_proto::ServerId;
use corral_proto::peer::{Notification, PeerState, Vote};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Each early election doubles the suspicion timeout, but at most this many times.
const DOUBLINGS_MAX: u32 = 2;

/// The wait for a new leader doubles at most this many times. By then, `initLimit` is shorter.
const ATTEMPTS_MAX: u32 = 16;

/// The timeout halves again after this many ticks without an early election.
const CALM_TICKS: u32 = 30;

/// A follower's suspicion that begins within this many ticks of its previous one lasts for at least a tick. A leader
/// that loses packets is silent for each follower again and again, but seldom for a quorum at the same time.
const RECURRENCE_TICKS: u32 = 5;

/// The state of a member, as far as its suspicions depend on it.
pub(super) struct Situation {
    pub(super) state: PeerState,
    pub(super) serving: bool,
    /// It has a link to the leader that it has chosen.
    pub(super) is_connected: bool,
    /// The epoch of its history.
    pub(super) epoch: u32,
    /// The result and the round of its last election.
    pub(super) chosen: Vote,
    pub(super) round: i64,
    pub(super) log: LogState,
    /// Since when it has had no contact with its leader or its quorum, and the timeout that the leader has announced
    /// for that. `None` if it suspects nobody.
    pub(super) silence: Option<(Duration, Duration)>,
}

/// What a member does because of a suspicion.
pub(super) enum Step {
    /// It sends its vote to the voters other than its leader.
    TellVoters,
    /// It leaves its role, for this reason.
    Leave(ElectionCause, String),
}

/// What a member knows about suspicions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Suspicions {
    me: ServerId,
    timeout: Duration,
    tick: Duration,
    ping_interval: Duration,
    /// The mark on its own votes.
    shown: Option<Suspicion>,
    /// While it suspects its leader: when it says so again.
    repeat_at: Option<Duration>,
    /// When it has last withdrawn a suspicion of this leader.
    withdrawn_at: Option<Duration>,
    /// A suspicion that has recurred is not withdrawn before this time.
    lasts_until: Duration,
    /// The other voters that suspect that leader or have none, and when this lapses.
    others: BTreeMap<ServerId, Duration>,
    /// The voters that took part in early elections when they last looked for a leader.
    supporters: BTreeSet<ServerId>,
    /// The suspect that it has left, with the epoch if it served, until the next round begins.
    leaves: Option<(ServerId, Option<u32>)>,
    /// The same suspect during that round.
    abandoned: Option<ServerId>,
    /// How many leaders it has left in that way since it last served. Each doubles its wait for the next one, so that
    /// slow handshakes and disks cannot keep every leader from being established.
    attempts: u32,
    /// The timeout that its last leader has announced, which allows for the round trip.
    announced: Duration,
    doublings: u32,
    halves_at: Duration,
}

impl Suspicions {
    pub(super) fn new(options: &PeerOptions) -> Suspicions {
        let PeerOptions { me, suspicion_timeout: timeout, tick, .. } = *options;
        Suspicions { me, timeout, tick, ping_interval: options.ping_interval(), ..Suspicions::default() }
    }

    fn show(&mut self, suspicion: Option<Suspicion>, out: &mut Vec<Action>) {
        if std::mem::replace(&mut self.shown, suspicion) != suspicion {
            out.push(Action::ShowSuspicion(suspicion));
        }
    }

    pub(super) fn on_leave(&mut self, out: &mut Vec<Action>) {
        self.repeat_at = None;
        self.withdrawn_at = None;
        self.lasts_until = Duration::ZERO;
        self.others.clear();
        self.show(None, out);
    }

    /// The member begins a round of an election, in which it `can_elect` a leader without the missing voters. Returns
    /// the suspect that it has just left, if there is one.
    pub(super) fn on_looking(&mut self, can_elect: bool, out: &mut Vec<Action>) -> Option<ServerId> {
        let (suspect, epoch) = self.leaves.take().unzip();
        self.abandoned = suspect;
        self.show(epoch.flatten().map(Suspicion::Deposed).or(can_elect.then_some(Suspicion::Suspects)), out);
        suspect
    }

    /// The election has ended, and its result has been sent.
    pub(super) fn on_elected(&mut self, out: &mut Vec<Action>) {
        self.leaves = None;
        self.abandoned = None;
        self.show(None, out);
    }

    /// Returns true if a notification comes from a member that suspects the leader which this one has left. It is about
    /// to leave, too, so this member must not join it.
    pub(super) fn is_about_to_leave(&self, notification: &Notification<'_>, suspicion: Option<Suspicion>) -> bool {
        suspicion.is_some()
            && notification.state != PeerState::Looking
            && self.abandoned == Some(notification.vote.leader)
    }

    /// Keeps the timeout of the leader under which this member has served, for the election that follows.
    pub(super) fn remember_timeout(&mut self, member: &Situation) {
        self.announced = member.silence.map_or(Duration::ZERO, |(_, timeout)| timeout);
    }

    pub(super) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// This member gives up a leader with which it has not served.
    pub(super) fn count_attempt(&mut self) {
        Probe::NewLeaderGivenUp.hit();
        self.attempts = ATTEMPTS_MAX.min(self.attempts + 1);
    }

    /// How long the other followers would take to suspect the leader that this member has left.
    pub(super) fn last_timeout(&self) -> Duration {
        self.announced * (1 << self.doublings)
    }

    /// From when this member suspects the leader, which may be itself. `None` if there is no early election.
    #[inline(always)]
    fn suspects_from(&self, member: &Situation) -> Option<Duration> {
        if self.timeout.is_zero() {
            return None;
        }

        let (since, announced) = member.silence?;
        if member.serving {
            Some(since + self.timeout.max(announced) * (1 << self.doublings))
        } else {
            Some(since + self.timeout.max(self.announced) * (1 << self.attempts))
        }
    }

    /// Returns true if the leader that this member has just chosen may be at work, however many members wait for it.
    fn may_new_leader_be_slow(&self, now: Duration, member: &Situation) -> bool {
        // A leader names its epoch only after it has written that to its disk, and ZooKeeper first loads its data.
        let is_early = |(since, _)| now < since + self.tick * (1 << self.attempts);
        member.is_connected && member.silence.is_none_or(is_early) || !self.supporters.contains(&member.chosen.leader)
    }

    pub(super) fn deadline(&self, member: &Situation) -> Option<Duration> {
        if self.repeat_at.is_some() {
            return self.repeat_at;
        }

        // A member that cannot vote now looks again with its next heartbeat.
        let can_vote = !member.log.is_full && member.log.waits_since.is_none();
        if can_vote { self.suspects_from(member) } else { None }
    }

    /// Begins, repeats or withdraws this member's suspicion. The caller has read all that has arrived on the links.
    pub(super) fn tick(
        &mut self,
        now: Duration,
        member: &Situation,
        membership: &Membership,
        out: &mut Vec<Action>,
    ) -> Option<Step> {
        if member.serving {
            self.attempts = 0;
        }
        if self.doublings > 0 && now >= self.halves_at {
            self.doublings -= 1;
            self.halves_at = now + self.tick * CALM_TICKS;
        }

        // Nobody could be elected with the vote of a member whose disk takes no writes.
        let is_stalled = |since| now >= since + self.timeout;
        let suspects = self.suspects_from(member).is_some_and(|from| now >= from || now < self.lasts_until)
            && !member.log.is_full
            && !member.log.waits_since.is_some_and(is_stalled);

        match self.repeat_at {
            None if suspects => self.begin(now, member.chosen.leader, out),
            Some(at) if suspects && at <= now => {}
            Some(_) if !suspects => return self.withdraw(now, member, out),
            _ => return None,
        }
        self.repeat_at = Some(now + self.ping_interval);
        Some(self.depose_if_agreed(now, member, membership).unwrap_or(Step::TellVoters))
    }

    fn begin(&mut self, now: Duration, leader: ServerId, out: &mut Vec<Action>) {
        Probe::LeaderSuspected.hit();
        if leader == self.me {
            tracing::warn!("this leader hears from no quorum");
        } else {
            tracing::warn!("server {leader}, the leader, is suspected: it is silent, or hears nothing from here");
        }

        // The pings that have queued up in one silence can withdraw a suspicion and begin it again.
        let recurrence = self.timeout / 2..self.tick * RECURRENCE_TICKS;
        if self.withdrawn_at.is_some_and(|at| recurrence.contains(&now.saturating_sub(at))) {
            self.lasts_until = now + self.tick;
        }
        self.show(Some(Suspicion::Suspects), out);
    }

    fn withdraw(&mut self, now: Duration, member: &Situation, out: &mut Vec<Action>) -> Option<Step> {
        Probe::SuspicionWithdrawn.hit();
        tracing::info!("the leader is no longer suspected");
        self.repeat_at = None;
        self.lasts_until = Duration::ZERO;
        self.show(None, out);
        if member.state == PeerState::Leading {
            return None;
        }

        self.withdrawn_at = member.serving.then_some(now);
        Some(Step::TellVoters)
    }

    /// Takes the `suspicion` in a voter's notification, or its absence.
    pub(super) fn on_notification(
        &mut self,
        now: Duration,
        member: &Situation,
        membership: &Membership,
        from: ServerId,
        notification: &Notification<'_>,
        suspicion: Option<Suspicion>,
    ) -> Option<Step> {
        let is_looking = notification.state == PeerState::Looking;
        if is_looking && suspicion.is_some() {
            self.supporters.insert(from);
        } else if is_looking {
            self.supporters.remove(&from);
        }

        let Situation { serving, epoch, chosen, .. } = *member;
        let is_suspecting = self.repeat_at.is_some();
        if !serving && !is_suspecting {
            return None;
        }

        if serving && suspicion == Some(Suspicion::Deposed(epoch)) && !mutation::is_on(Mutation::DepositionsAreIgnored)
        {
            let why = format!("a quorum has suspected the leader, as server {from} reports");
            return Some(self.depose(now, member, why));
        }

        let has_moved_on = !is_looking
            && notification.vote.epoch > chosen.epoch.max(epoch.into())
            && (serving || notification.vote.leader != chosen.leader);
        if is_suspecting && has_moved_on && !mutation::is_on(Mutation::LaterEpochsAreIgnored) {
            Probe::LaterEpochSeen.hit();
            let why = format!("server {from} is in epoch {}, which has another leader", notification.vote.epoch);
            return Some(Step::Leave(ElectionCause::LaterEpoch, why));
        }

        let has_same_leader = notification.state != PeerState::Leading
            && notification.vote.leader == chosen.leader
            && (serving || !self.may_new_leader_be_slow(now, member));
        let is_still_electing =
            !serving && notification.round <= member.round && [from, notification.vote.leader].contains(&chosen.leader);
        let agrees = if is_looking { !is_still_electing } else { has_same_leader };
        if suspicion.is_none() || !agrees {
            self.others.remove(&from);
            return None;
        }

        let lapse = if mutation::is_on(Mutation::SuspicionsNeverLapse) { 10_000 } else { 1 };
        self.others.insert(from, now + self.timeout * lapse);
        self.depose_if_agreed(now, member, membership)
    }

    /// Makes a member leave if a quorum suspects its leader.
    fn depose_if_agreed(&mut self, now: Duration, member: &Situation, membership: &Membership) -> Option<Step> {
        let leads = member.state == PeerState::Leading && member.serving && !membership.is_quorum_alone(self.me);
        if self.repeat_at.is_none() || member.state != PeerState::Following && !leads {
            return None;
        }

        let agrees = |voter| voter == self.me || self.others.get(&voter).is_some_and(|until| now < *until);
        if !membership.is_quorum(agrees) && !mutation::is_on(Mutation::OneSuspicionDeposes) {
            return None;
        }

        let voters = list(membership.voters().filter(|voter| agrees(*voter)), ", ");
        let why = format!("a quorum suspects the leader or has none: servers {voters}");
        // Such a leader probably has the longest log, so it stays a candidate.
        if leads {
            self.count_early_election(now);
            return Some(Step::Leave(ElectionCause::QuorumLost, why));
        }
        Some(self.depose(now, member, why))
    }

    fn depose(&mut self, now: Duration, member: &Situation, why: String) -> Step {
        self.leaves = Some((member.chosen.leader, member.serving.then_some(member.epoch)));
        if !member.serving {
            self.count_attempt();
            return Step::Leave(ElectionCause::NotEstablished, why);
        }

        self.count_early_election(now);
        Step::Leave(ElectionCause::LeaderSuspected, why)
    }

    fn count_early_election(&mut self, now: Duration) {
        Probe::LeaderDeposed.hit();
        self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        self.halves_at = now + self.tick * CALM_TICKS;
    }
}

#[cfg(test)]
mod tests;
