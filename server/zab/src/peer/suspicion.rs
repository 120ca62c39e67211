//! The early election: members tell each other that they suspect their leader, and depose it when a quorum does.
//!
//! A member that suspects its leader keeps its link and its clients. It sends its vote to the voters with every
//! heartbeat interval, marked with [`Suspicion::Suspects`]. A voter that is looking for a leader answers with the same
//! mark. The first follower that sees a quorum of such votes leaves, and marks its votes with [`Suspicion::Deposed`].
//! Every member of that epoch that sees this mark leaves, too, even if it has heard from the leader since. So nobody
//! leaves alone, which would cost its clients their connections.
//!
//! A member that has missed all this still suspects its leader, and a leader without a quorum suspects itself. The
//! voters answer them with the later epoch, and they leave then.
//!
//! A member also suspects a leader that it has just chosen, if that does not name its epoch in time. The members leave
//! in the same way, but there is no epoch to depose. That leader learns of it like one without a quorum.
//!
//! **Invariant**: an epoch is deposed only after a quorum of every configuration that may be active has suspected its
//! leader or been without one. Safety does not depend on that, only availability.
//!
//! **Not here**: when a member suspects its leader ([`super::liveness`]), and the election itself.

use super::{Role, ZabPeer};
use crate::action::{Action, PeerPort};
use crate::annex::Suspicion;
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::election::Outbox;
use crate::ensemble::list;
use crate::mutation::{self, Mutation};
use corral_proto::ServerId;
use corral_proto::peer::{Notification, PeerState};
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

/// What a member knows about suspicions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Suspicions {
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
    fn show(&mut self, suspicion: Option<Suspicion>, out: &mut Vec<Action>) {
        if std::mem::replace(&mut self.shown, suspicion) != suspicion {
            out.push(Action::ShowSuspicion(suspicion));
        }
    }

    /// The member leaves its role.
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
}

impl ZabPeer {
    /// Returns true if this member counts for an early election. One without a history does not while a voter is
    /// missing.
    pub(super) fn can_elect_early(&self) -> bool {
        self.options.has_early_election() && !self.is_lost && self.epochs.current > 0
    }

    /// From when this member suspects the leader, which may be itself. `None` if there is no early election.
    fn suspects_from(&self) -> Option<Duration> {
        if !self.options.has_early_election() {
            return None;
        }
        if !self.serving {
            return self.suspects_new_leader_from();
        }

        let (contact, timeout) = self.contact_and_timeout()?;
        Some(contact + timeout.max(self.options.suspicion_timeout) * (1 << self.suspicions.doublings))
    }

    /// The last contact between this member and its leader or its quorum, and the leader's timeout for that.
    fn contact_and_timeout(&self) -> Option<(Duration, Duration)> {
        match &self.role {
            Role::Following(following) if following.port == PeerPort::Quorum => following.liveness.suspicion(),
            Role::Leading(leading) => leading.timeouts.suspicion(&leading.leadership),
            _ => None,
        }
    }

    /// Keeps the timeout of the leader under which this member has served, for the election that follows.
    pub(super) fn remember_suspicion_timeout(&mut self) {
        self.suspicions.announced = self.contact_and_timeout().map_or(Duration::ZERO, |(_, timeout)| timeout);
    }

    /// How long the other followers would take to suspect the leader that this member has left.
    pub(super) fn last_suspicion_timeout(&self) -> Duration {
        self.suspicions.announced * (1 << self.suspicions.doublings)
    }

    fn suspects_new_leader_from(&self) -> Option<Duration> {
        let since = match &self.role {
            _ if !self.can_elect_early() => return None,
            Role::Leading(leading) => leading.timeouts.awaits_followers_since(&leading.leadership)?,
            _ => self.awaits_leader_since()?,
        };
        Some(since + self.options.suspicion_timeout.max(self.suspicions.announced) * (1 << self.suspicions.attempts))
    }

    /// Returns true if the leader that this member has just chosen may be at work, however many members wait for it.
    fn may_new_leader_be_slow(&self, now: Duration) -> bool {
        // A leader names its epoch only after it has written that to its disk, and ZooKeeper first loads its data.
        let is_connected = matches!(self.role, Role::Following(_));
        let is_early = |since| now < since + self.options.tick * (1 << self.suspicions.attempts);
        is_connected && self.awaits_leader_since().is_none_or(is_early)
            || !self.suspicions.supporters.contains(&self.election.vote().leader)
    }

    /// When [`ZabPeer::tick_suspicion`] has something to do.
    pub(super) fn suspicion_deadline(&self) -> Option<Duration> {
        if self.suspicions.repeat_at.is_some() {
            return self.suspicions.repeat_at;
        }

        // A member that cannot vote now looks again with its next heartbeat.
        let can_vote = !self.log_state.is_full && self.log_state.waits_since.is_none();
        if can_vote { self.suspects_from() } else { None }
    }

    /// Begins, repeats or withdraws this member's suspicion. The caller has read all that has arrived on the links.
    pub(super) fn tick_suspicion(&mut self, now: Duration, out: &mut Vec<Action>) {
        if self.serving {
            self.suspicions.attempts = 0;
        }
        if self.suspicions.doublings > 0 && now >= self.suspicions.halves_at {
            self.suspicions.doublings -= 1;
            self.suspicions.halves_at = now + self.options.tick * CALM_TICKS;
        }

        // Nobody could be elected with the vote of a member whose disk takes no writes.
        let is_stalled = |since| now >= since + self.options.suspicion_timeout;
        let suspects = self.suspects_from().is_some_and(|from| now >= from || now < self.suspicions.lasts_until)
            && !self.log_state.is_full
            && !self.log_state.waits_since.is_some_and(is_stalled);

        match self.suspicions.repeat_at {
            None if suspects => self.begin_suspicion(now, out),
            Some(at) if suspects && at <= now => self.announce_suspicion(now, out),
            Some(_) if !suspects => self.withdraw_suspicion(now, out),
            _ => {}
        }
    }

    fn begin_suspicion(&mut self, now: Duration, out: &mut Vec<Action>) {
        Probe::LeaderSuspected.hit();
        match self.election.vote().leader {
            me if me == self.options.me => tracing::warn!("this leader hears from no quorum"),
            leader => {
                tracing::warn!("server {leader}, the leader, is suspected: it is silent, or hears nothing from here")
            }
        }

        // The pings that have queued up in one silence can withdraw a suspicion and begin it again.
        let recurrence = self.options.suspicion_timeout / 2..self.options.tick * RECURRENCE_TICKS;
        if self.suspicions.withdrawn_at.is_some_and(|at| recurrence.contains(&now.saturating_sub(at))) {
            self.suspicions.lasts_until = now + self.options.tick;
        }
        self.suspicions.show(Some(Suspicion::Suspects), out);
        self.announce_suspicion(now, out);
    }

    fn announce_suspicion(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.suspicions.repeat_at = Some(now + self.options.ping_interval());
        if !self.depose_if_agreed(now, out) {
            self.tell_voters(out);
        }
    }

    fn withdraw_suspicion(&mut self, now: Duration, out: &mut Vec<Action>) {
        Probe::SuspicionWithdrawn.hit();
        tracing::info!("the leader is no longer suspected");
        self.suspicions.repeat_at = None;
        self.suspicions.lasts_until = Duration::ZERO;
        self.suspicions.show(None, out);
        if self.state() != PeerState::Leading {
            self.suspicions.withdrawn_at = self.serving.then_some(now);
            self.tell_voters(out);
        }
    }

    fn tell_voters(&self, out: &mut Vec<Action>) {
        let notification = self.election.notification();
        let voters = self.membership.voters().filter(|id| ![self.options.me, notification.vote.leader].contains(id));
        out.extend(voters.map(|voter| Action::Notify(voter, notification)));
    }

    /// Takes the `suspicion` in a voter's notification, or its absence. This member may leave its role.
    pub(super) fn on_suspicion(
        &mut self,
        now: Duration,
        from: ServerId,
        notification: &Notification<'_>,
        suspicion: Option<Suspicion>,
        out: &mut Vec<Action>,
    ) {
        let is_looking = notification.state == PeerState::Looking;
        if is_looking && suspicion.is_some() {
            self.suspicions.supporters.insert(from);
        } else if is_looking {
            self.suspicions.supporters.remove(&from);
        }

        let is_suspecting = self.suspicions.repeat_at.is_some();
        if !(self.serving || is_suspecting) || !self.options.has_failover() {
            return;
        }

        let epoch = self.epochs.current;
        if self.serving
            && suspicion == Some(Suspicion::Deposed(epoch))
            && !mutation::is_on(Mutation::DepositionsAreIgnored)
        {
            return self.depose(now, &format!("a quorum has suspected the leader, as server {from} reports"), out);
        }

        let chosen = self.election.vote();
        let has_moved_on = !is_looking
            && notification.vote.epoch > chosen.epoch.max(epoch.into())
            && (self.serving || notification.vote.leader != chosen.leader);
        if is_suspecting && has_moved_on && !mutation::is_on(Mutation::LaterEpochsAreIgnored) {
            Probe::LaterEpochSeen.hit();
            let why = format!("server {from} is in epoch {}, which has another leader", notification.vote.epoch);
            return self.start_election(now, ElectionCause::LaterEpoch, &why, out);
        }

        let has_same_leader = notification.state != PeerState::Leading
            && notification.vote.leader == chosen.leader
            && (self.serving || !self.may_new_leader_be_slow(now));
        let is_still_electing = !self.serving
            && notification.round <= self.election.round()
            && [from, notification.vote.leader].contains(&chosen.leader);
        let agrees = if is_looking { !is_still_electing } else { has_same_leader };
        if suspicion.is_some() && agrees {
            let lapse = if mutation::is_on(Mutation::SuspicionsNeverLapse) { 10_000 } else { 1 };
            self.suspicions.others.insert(from, now + self.options.suspicion_timeout * lapse);
            self.depose_if_agreed(now, out);
        } else {
            self.suspicions.others.remove(&from);
        }
    }

    /// Answers a member that suspects its leader, if this one has none, or has a later one.
    pub(super) fn answer_suspicion(
        &mut self,
        now: Duration,
        from: ServerId,
        theirs: &Notification<'_>,
        out: &mut Outbox,
    ) {
        let has_news = matches!(self.role, Role::Looking) || self.election.vote().epoch > theirs.vote.epoch;
        if theirs.state != PeerState::Looking && has_news {
            self.election.answer(now, from, out);
        }
    }

    /// Returns true if this follower has left, because a quorum suspects its leader.
    fn depose_if_agreed(&mut self, now: Duration, out: &mut Vec<Action>) -> bool {
        if self.suspicions.repeat_at.is_none() || self.state() != PeerState::Following {
            return false;
        }

        let others = &self.suspicions.others;
        let agrees = |voter| voter == self.options.me || others.get(&voter).is_some_and(|until| now < *until);
        if !self.membership.is_quorum(agrees) && !mutation::is_on(Mutation::OneSuspicionDeposes) {
            return false;
        }

        let voters = list(self.membership.voters().filter(|voter| agrees(*voter)), ", ");
        self.depose(now, &format!("a quorum suspects the leader or has none: servers {voters}"), out);
        true
    }

    fn depose(&mut self, now: Duration, why: &str, out: &mut Vec<Action>) {
        self.suspicions.leaves = Some((self.election.vote().leader, self.serving.then_some(self.epochs.current)));
        if !self.serving {
            Probe::NewLeaderGivenUp.hit();
            self.suspicions.attempts = ATTEMPTS_MAX.min(self.suspicions.attempts + 1);
            return self.start_election(now, ElectionCause::NotEstablished, why, out);
        }

        Probe::LeaderDeposed.hit();
        self.suspicions.doublings = DOUBLINGS_MAX.min(self.suspicions.doublings + 1);
        self.suspicions.halves_at = now + self.options.tick * CALM_TICKS;
        self.start_election(now, ElectionCause::LeaderSuspected, why, out);
    }
}

#[cfg(test)]
mod tests;
