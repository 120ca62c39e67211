//! Failure detection and leases: what a leader and its learners know about each other from pings.
//!
//! - The *ping interval* says how often a leader pings its learners.
//! - The *timeout for silence* says when a member gives up on the other end of a link.
//! - The *suspicion timeout* is much shorter. After it, a member only suspects its leader ([`super::suspicion`]).
//! - The *last contact* is when the link was last known to work in both directions. It limits the hold of clients.
//! - The *lease* bounds how stale a member's tree may be while it serves.
//!
//! A ping travels behind everything that the leader had committed when it sent the ping. So once the learner has
//! applied all that, its tree is as fresh as the ping. To know the ping's age, the learner sends its clock's time with
//! each reply, and a Corral leader returns the newest stamp with each ping. An Apache leader returns none, and then the
//! ping counts as sent when it arrived. That still covers the learner's own disk, but not a slow link.
//!
//! A learner whose pings are old when they arrive has a slow link. It keeps the link, because a new synchronization
//! would need the same bandwidth, and serves again when it has caught up. One that cannot even apply what has arrived
//! is *stalled*, and leaves.
//!
//! **Invariants**: neither the last contact nor a lease depends on the timeout for silence. Until a learner's lease
//! ends, its tree has every transaction that any member of this epoch had committed one term ago.
//!
//! **Not here**: what a member does about a failure ([`super::following`], [`super::timeouts`]), and the timeouts for
//! disks, acknowledgements and the synchronization of learners ([`super::timeouts`]).

use super::{PeerOptions, Role, ZabPeer, half_tick};
use crate::dialect::Heartbeat;
use crate::leadership::Round;
use corral_engine::mutation::{self, Mutation};
use corral_proto::Zxid;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A leader remembers when this many unconfirmed rounds of pings began.
const PENDING_ROUNDS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Timing {
    pub(super) ping_interval: Duration,
    /// How often it checks its disk and its learners.
    pub(super) check_interval: Duration,
    pub(super) suspicion_timeout: Duration,
    /// How often a learner sends a heartbeat while no ping arrives.
    heartbeat_interval: Duration,
    /// How long a leader may be silent before it has synchronized a learner.
    init_timeout: Duration,
    /// How long either of them may be silent after that.
    silence_timeout: Duration,
    /// How old the newest reply on a working link may be.
    reply_age_max: Duration,
    /// How long a lease lasts after a renewal: `syncLimit`, and a tick for a stamp's way to the leader and back.
    pub(super) lease_term: Duration,
}

impl Timing {
    pub(super) fn new(options: &PeerOptions) -> Timing {
        let PeerOptions { tick, init_limit, sync_limit, .. } = *options;
        Timing {
            ping_interval: options.ping_interval(),
            check_interval: tick / 2,
            suspicion_timeout: if options.has_early_election() { options.suspicion_timeout } else { Duration::ZERO },
            heartbeat_interval: half_tick(tick).min(2 * options.ping_interval()),
            init_timeout: tick * init_limit,
            silence_timeout: tick * sync_limit,
            reply_age_max: tick,
            lease_term: tick * sync_limit + tick,
        }
    }

    /// Returns true if a learner that was last heard at this time has been silent for too long.
    pub(super) fn is_silent(&self, last_heard: Duration, now: Duration) -> bool {
        now >= last_heard + self.silence_timeout
    }

    pub(super) fn shortest_timeout(&self) -> Duration {
        if self.suspicion_timeout.is_zero() { self.silence_timeout } else { self.suspicion_timeout }
    }

    /// The suspicion timeout on a link with this `round_trip`. It leaves TCP the time to retransmit a lost packet.
    pub(super) fn suspects_after(&self, round_trip: &RoundTrip) -> Duration {
        self.suspicion_timeout.max(2 * self.ping_interval + 4 * round_trip.estimate())
    }
}

/// The time in which pings are answered. It falls at once and rises slowly, so that a link that loses packets or stalls
/// does not count as a distant one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RoundTrip {
    /// The round that is being timed, and when it began.
    timed: Option<(Round, Duration)>,
    estimate: Option<Duration>,
}

impl RoundTrip {
    pub(super) fn estimate(&self) -> Duration {
        self.estimate.unwrap_or_default()
    }

    pub(super) fn on_ping(&mut self, round: Round, now: Duration) {
        self.timed.get_or_insert((round, now));
    }

    /// Takes the zxid of a learner's ping.
    pub(super) fn on_reply(&mut self, zxid: Zxid, now: Duration) {
        let answered = Round::of_reply(zxid);
        if let Some((_, began_at)) = self.timed.take_if(|(round, _)| answered >= Some(*round)) {
            self.record(now.saturating_sub(began_at));
        }
    }

    fn record(&mut self, sample: Duration) {
        let limit = self.estimate.map_or(sample, |estimate| estimate + estimate / 4 + Duration::from_millis(1));
        self.estimate = Some(sample.min(limit));
    }
}

/// What a learner knows about its leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LeaderLiveness {
    timing: Timing,
    /// When something last came from the leader, or [`ZabPeer::reset_leader_timeout`] was called.
    pub(super) last_heard: Duration,
    /// How long the leader may be silent from then on.
    timeout: Duration,
    /// When the next heartbeat is due without a ping. Only a leader that returns stamps needs those. They keep its
    /// stamp fresh while its pings wait in a long queue, or are rarer than this member's ticks.
    pub(super) next_heartbeat: Option<Duration>,
    pub(super) lease: Lease,
    /// The suspicion timeout that the leader has announced. Zero if there is no early election.
    suspicion_timeout: Duration,
    /// Since when the leader has received nothing from this learner, if its last ping has said so.
    unheard_since: Option<Duration>,
    /// Since when this learner has been running and reading its link without a break, and its last turn.
    listening_since: Duration,
    last_turn: Duration,
    /// When the leader has named its epoch, if it is never silent from then on.
    synchronizes_since: Option<Duration>,
}

impl LeaderLiveness {
    pub(super) fn new(timing: Timing, now: Duration) -> LeaderLiveness {
        let lease = Lease { term: timing.lease_term, ..Lease::default() };
        LeaderLiveness {
            timing,
            last_heard: now,
            timeout: timing.init_timeout,
            next_heartbeat: None,
            lease,
            suspicion_timeout: Duration::ZERO,
            unheard_since: None,
            listening_since: now,
            last_turn: now,
            synchronizes_since: None,
        }
    }

    /// Notices if this process has been paused. Otherwise its own heartbeats would have caused a turn.
    pub(super) fn on_turn(&mut self, now: Duration) {
        let slack = self.timing.ping_interval.max(self.suspicion_timeout / 5);
        let due_by = self.last_turn + self.timing.heartbeat_interval + slack;
        if now > due_by && !mutation::is_on(Mutation::OwnPausesCountAsSilence) {
            self.listening_since = now;
        }
        self.last_turn = now;
    }

    /// Since when the link has not worked in both directions, and after how long the leader is suspected for that.
    pub(super) fn suspicion(&self) -> Option<(Duration, Duration)> {
        let since = self.unheard_since.unwrap_or(self.last_heard).max(self.listening_since);
        (!self.suspicion_timeout.is_zero()).then_some((since, self.suspicion_timeout))
    }

    pub(super) fn expect_keepalives(&mut self, now: Duration) {
        self.synchronizes_since = Some(now);
    }

    /// When a synchronization has stalled, after so many `attempts` that have. A leader's disk can delay a stream, so
    /// the learner also waits for as long as it would lose by beginning again.
    pub(super) fn synchronization_stalls_at(&self, attempts: u32) -> Option<Duration> {
        let invested = self.last_heard.saturating_sub(self.synchronizes_since?);
        let timeout = 4 * self.timing.suspicion_timeout * (1 << attempts);
        Some(self.last_heard.max(self.listening_since) + timeout.max(invested))
    }

    /// When a learner that sends no heartbeats needs a turn, so that [`LeaderLiveness::on_turn`] can tell a pause.
    pub(super) fn next_turn(&self) -> Option<Duration> {
        self.synchronizes_since.map(|_| self.last_turn + self.timing.heartbeat_interval)
    }

    fn heard(&mut self, now: Duration, is_synchronized: bool) {
        self.last_heard = now;
        self.timeout = if is_synchronized { self.timing.silence_timeout } else { self.timing.init_timeout };
    }

    /// The time from which the leader has been silent for too long.
    pub(super) fn silent_from(&self) -> Duration {
        self.last_heard + self.timeout
    }

    /// When the leader's last packet arrived. A leader that no longer hears this learner returns an old stamp, and the
    /// contact then counts as lost with that stamp.
    fn last_contact(&self) -> Duration {
        self.last_heard.min(self.lease.fresh_as_of + self.timing.reply_age_max)
    }

    /// Takes the stamps of a ping that has arrived behind the commits up to `committed`.
    pub(super) fn on_ping(&mut self, ping: Heartbeat, committed: Zxid, now: Duration) {
        let returned = ping.stamp.map(|stamp| stamp.min(now));
        self.lease.renewals.push_back(PendingRenewal { committed, sent: returned.unwrap_or(now), arrived: now });
        if let Some((proposal, stamp)) = ping.conditional_stamp {
            self.lease.conditional.insert(proposal, stamp.min(now));
        }
        self.next_heartbeat = returned.map(|_| now + self.timing.heartbeat_interval);

        if let Some(timeout) = ping.suspicion_timeout {
            self.suspicion_timeout = timeout.min(self.timing.silence_timeout);
            if !mutation::is_on(Mutation::DeafLeadersAreNotSuspected) {
                self.unheard_since = ping.unheard.map(|unheard| now.saturating_sub(unheard));
            }
        }
    }

    /// Returns true if a heartbeat is due, and then schedules the next one.
    pub(super) fn take_heartbeat(&mut self, now: Duration) -> bool {
        let is_due = self.next_heartbeat.is_some_and(|due| due <= now);
        if is_due {
            self.next_heartbeat = Some(now + self.timing.heartbeat_interval);
        }
        is_due
    }
}

/// What a leader knows about its quorum from its periodic rounds of pings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct QuorumContact {
    timing: Timing,
    /// The rounds that are not known to be confirmed, and when each began.
    pending: VecDeque<(Round, Duration)>,
    /// When the newest confirmed round began, and when its confirmation came.
    began_at: Duration,
    confirmed_at: Duration,
    round_trip: RoundTrip,
    recovers_by: Duration,
    /// When the first of the outages ended that have followed each other before the links had recovered.
    unstable_since: Option<Duration>,
}

impl QuorumContact {
    pub(super) fn new(timing: Timing, now: Duration) -> QuorumContact {
        QuorumContact {
            timing,
            pending: VecDeque::new(),
            began_at: now,
            confirmed_at: now,
            round_trip: RoundTrip::default(),
            recovers_by: Duration::ZERO,
            unstable_since: None,
        }
    }

    pub(super) fn on_round(&mut self, round: Round, now: Duration) {
        // A leader may wait for its first quorum, or for a replacement, for any time.
        if self.pending.len() == PENDING_ROUNDS_MAX {
            self.pending.pop_back();
        }
        self.pending.push_back((round, now));
    }

    /// Takes the newest `confirmed` round.
    pub(super) fn update(&mut self, confirmed: Round, now: Duration) {
        while let Some((_, began_at)) = self.pending.pop_front_if(|(round, _)| *round <= confirmed) {
            // TCP doubles its retransmission timeout, so a link may need as long again as the outage has lasted.
            let outage = now.saturating_sub(self.confirmed_at);
            if outage > self.timing.reply_age_max {
                let limit = *self.unstable_since.get_or_insert(now) + self.timing.silence_timeout;
                self.recovers_by = limit.min(now + outage);
            } else if now > self.recovers_by + self.timing.check_interval {
                self.unstable_since = None;
            }

            self.began_at = began_at;
            self.confirmed_at = now;
            self.round_trip.record(now.saturating_sub(began_at));
        }
    }

    /// Returns true if a quorum has answered within one and a half of the longest intervals of pings and heartbeats.
    pub(super) fn is_current(&self, now: Duration) -> bool {
        now <= self.confirmed_at + self.timing.check_interval * 3 / 2
    }

    /// When a quorum has last answered, and after how long the leader suspects that it was deposed.
    pub(super) fn suspicion(&self) -> (Duration, Duration) {
        (self.confirmed_at, self.timing.suspects_after(&self.round_trip))
    }

    /// The last contact, if this is the newest `confirmed` round.
    fn last(&self, confirmed: Round) -> Duration {
        let newest = self.pending.iter().rfind(|(round, _)| *round <= confirmed);
        newest.map_or(self.began_at, |(_, began_at)| *began_at) + self.timing.reply_age_max
    }
}

/// A learner's lease. All times are on its own clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    term: Duration,
    /// The tree has everything that the leader had committed at this time.
    fresh_as_of: Duration,
    /// The tree has every commit that had arrived at this time.
    applied_as_of: Duration,
    /// The next values of these two times.
    renewals: VecDeque<PendingRenewal>,
    /// Further values of `fresh_as_of`, which wait for proposals that a follower may have committed early. The leader
    /// may never commit those, so waiting for them does not make this learner stalled.
    conditional: BTreeMap<Zxid, Duration>,
}

/// A ping that was sent at `sent` or later. It renews the lease once `committed` is applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingRenewal {
    committed: Zxid,
    sent: Duration,
    arrived: Duration,
}

impl Lease {
    /// The learner acknowledges `NEWLEADER`. The leader's reply travels behind everything that is committed by now.
    pub(super) fn acknowledged(&mut self, now: Duration) {
        self.fresh_as_of = now;
    }

    /// The learner has applied everything up to the leader's reply. Nobody knows how long that reply was on its way, so
    /// it does not renew the lease.
    pub(super) fn begin(&mut self, now: Duration) {
        self.applied_as_of = now;
    }

    /// Everything up to `applied` is committed and durable here.
    pub(super) fn advance(&mut self, applied: Zxid) {
        for (_, sent) in self.conditional.extract_if(..=applied, |_, _| true) {
            self.fresh_as_of = self.fresh_as_of.max(sent);
        }
        while let Some(renewal) = self.renewals.pop_front_if(|renewal| renewal.committed <= applied) {
            self.fresh_as_of = self.fresh_as_of.max(renewal.sent);
            self.applied_as_of = renewal.arrived;
        }
    }

    /// The time from which the learner must not serve.
    pub(super) fn end(&self) -> Duration {
        self.fresh_as_of + self.term
    }

    /// The time from which the learner is stalled. It is not before [`Lease::end`].
    pub(super) fn stalled_from(&self) -> Duration {
        self.applied_as_of.max(self.fresh_as_of) + self.term
    }
}

/// The stamps of a learner's clock, which its leader returns with each ping.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Stamps {
    /// The newest stamp that renews the lease without a condition.
    pub(super) newest: Option<Duration>,
    /// Newer stamps, by what a follower may have committed early when they arrived. Until the leader has committed
    /// that, a ping returns the stamp only with that condition.
    conditional: BTreeMap<Zxid, Duration>,
}

impl Stamps {
    /// A stamp has arrived at a time when no member had committed anything after `upto`.
    pub(super) fn record(&mut self, stamp: Duration, upto: Zxid) {
        self.newest.get_or_insert(stamp);
        self.conditional.insert(upto, stamp);
    }

    /// The leader has committed everything up to `committed`.
    pub(super) fn advance(&mut self, committed: Zxid) {
        for (_, stamp) in self.conditional.extract_if(..=committed, |_, _| true) {
            self.newest = Some(stamp);
        }
    }

    /// The heartbeat that returns them.
    pub(super) fn heartbeat(&self) -> Heartbeat {
        let conditional_stamp = self.conditional.last_key_value().map(|(zxid, stamp)| (*zxid, *stamp));
        Heartbeat { stamp: self.newest, conditional_stamp, ..Heartbeat::default() }
    }
}

impl ZabPeer {
    /// Restarts the leader's timeout. Call this while backpressure from a working disk keeps this member from reading
    /// from its leader, because the leader's silence is then no sign of a failure.
    pub fn reset_leader_timeout(&mut self, now: Duration) {
        if let Role::Following(following) = &mut self.role {
            following.liveness.heard(now, following.learner.is_synchronized());
        }
    }

    /// This member does not read from its leader now, because of backpressure. It must not suspect the leader for that.
    pub fn excuse_leader(&mut self, now: Duration) {
        if let Role::Following(following) = &mut self.role {
            following.liveness.listening_since = now;
        }
    }

    /// The latest time at which the leader was known to hear this member, or a quorum the leader. A packet may have
    /// waited in a socket, so only the reply to a stamp or a round counts.
    pub(super) fn contact(&self, now: Duration) -> Option<Duration> {
        match &self.role {
            Role::Following(following) => Some(following.liveness.last_contact()),
            Role::Leading(_) if self.membership.is_quorum_alone(self.options.me) => Some(now),
            Role::Leading(leading) => {
                Some(leading.timeouts.contact.last(leading.leadership.confirmed_round()).min(now))
            }
            _ => None,
        }
    }

    /// After a leader has been without a quorum, the time by which TCP will have retransmitted what its learners sent
    /// meanwhile. Their silence means nothing before then. Outages in close succession postpone that for at most
    /// the timeout for silence in all.
    pub fn links_recover_by(&self) -> Duration {
        if let Role::Leading(leading) = &self.role { leading.timeouts.contact.recovers_by } else { Duration::ZERO }
    }

    /// When this member was last in contact with its leader, in the role in which it has last served. It is recorded
    /// only if [`PeerOptions::has_failover`].
    pub fn last_contact(&self) -> Option<Duration> {
        self.last_contact
    }

    /// When this member must stop serving unless its lease is renewed. A leader renews its own with every round of
    /// pings. One that is a quorum by itself needs none, because nobody can replace it.
    pub fn lease_end(&self) -> Option<Duration> {
        if !self.serving || mutation::is_on(Mutation::StaleLearnersServe) {
            return None;
        }

        match &self.role {
            Role::Following(following) => Some(following.liveness.lease.end()),
            Role::Leading(leading) if !self.membership.is_quorum_alone(self.options.me) => {
                Some(leading.timeouts.lease_end())
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::ServerId;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// A tick of 1 s, and a `syncLimit` that makes the lease last for 10 s.
    fn timing() -> Timing {
        Timing::new(&PeerOptions { init_limit: 20, sync_limit: 9, ..PeerOptions::new(ServerId(1), s(1)) })
    }

    /// A ping that returns a stamp of the time `sent`.
    fn ping(sent: Duration) -> Heartbeat {
        Heartbeat { stamp: Some(sent), ..Heartbeat::default() }
    }

    #[test]
    fn a_shorter_timeout_for_silence_changes_neither_the_last_contact_nor_the_lease() {
        // The stamp is fresh in the first case. In the second, the leader has not heard the learner since 25 s.
        for (sent, last_contact, lease_end) in [(s(30), s(30), s(40)), (s(25), s(26), s(35))] {
            for silence_timeout in [timing().silence_timeout, Duration::from_millis(500)] {
                let mut liveness = LeaderLiveness::new(Timing { silence_timeout, ..timing() }, s(0));
                liveness.heard(s(30), true);
                liveness.on_ping(ping(sent), Zxid::ZERO, s(30));
                liveness.lease.advance(Zxid::ZERO);

                assert_eq!(liveness.silent_from(), s(30) + silence_timeout);
                assert_eq!(liveness.last_contact(), last_contact);
                assert_eq!(liveness.lease.end(), lease_end);
                assert_eq!(liveness.lease.stalled_from(), s(40));
            }
        }
    }

    #[test]
    fn a_leader_may_be_silent_for_init_limit_until_it_has_synchronized_the_learner() {
        let mut liveness = LeaderLiveness::new(timing(), s(1));
        assert_eq!(liveness.silent_from(), s(21));
        liveness.heard(s(2), false);
        assert_eq!(liveness.silent_from(), s(22));
        liveness.heard(s(3), true);
        assert_eq!(liveness.silent_from(), s(12));
    }

    #[test]
    fn a_ping_renews_the_lease_from_its_stamp_and_only_when_its_commits_are_applied() {
        let mut liveness = LeaderLiveness::new(timing(), s(0));
        liveness.lease.acknowledged(s(1));
        liveness.lease.begin(s(3));
        liveness.on_ping(ping(s(4)), Zxid(8), s(9));

        let mut lease = liveness.lease;
        lease.advance(Zxid(7));
        assert_eq!((lease.end(), lease.stalled_from()), (s(11), s(13)));
        lease.advance(Zxid(8));
        assert_eq!((lease.end(), lease.stalled_from()), (s(14), s(19)));
    }

    #[test]
    fn the_suspicion_timeout_grows_with_the_round_trip_but_not_with_a_stall() {
        let ms = Duration::from_millis;
        let timeout_after = |samples: &[u64]| {
            let mut round_trip = RoundTrip::default();
            for sample in samples {
                round_trip.record(ms(*sample));
            }
            timing().suspects_after(&round_trip)
        };

        assert_eq!(timeout_after(&[1, 1]), ms(500));
        assert_eq!(timeout_after(&[200, 200]), ms(1000));
        assert_eq!(timeout_after(&[1, 3000, 3000]), ms(500));
        assert_eq!(timeout_after(&[[1].as_slice(), &[200; 20]].concat()), ms(1000));
        assert_eq!(timeout_after(&[3000, 1]), ms(500));
    }

    /// Regression: the lease began when the reply was read, although commits had waited behind it.
    #[test]
    fn a_late_reply_from_the_leader_leaves_the_learner_stale_but_not_stalled() {
        let mut lease = LeaderLiveness::new(timing(), s(0)).lease;
        lease.acknowledged(s(1));
        lease.begin(s(60));
        assert_eq!((lease.end(), lease.stalled_from()), (s(11), s(70)));
    }
}
