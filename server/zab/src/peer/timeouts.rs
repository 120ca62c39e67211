//! The timeouts of a leader and its links.
//!
//! The leader pings each learner in every ping interval, and checks the rest twice a tick.
//!
//! It disconnects a learner that is silent for `syncLimit` ticks, or that leaves a proposal unacknowledged for that
//! long. It gives up if no quorum is left (Apache's `Leader.lead` and `LearnerHandler`). It also gives up if its own
//! disk has not completed a write for `syncLimit` ticks, because a quorum of the others may have working disks, or if
//! its disk was much slower than theirs for that long.
//!
//! A learner that is being synchronized is not late as long as it reads what it is sent. When a stream has
//! ended, it has `initLimit` plus `syncLimit` to make it durable, and more in proportion to its size. This time doubles
//! after each attempt that was too slow. A synchronized learner answers nothing until the epoch is established, so
//! until then it is never late. The leader waits for its first quorum as long as a voter makes progress. If they
//! are silent instead, it leaves as soon as another voter looks for a leader.
//!
//! **Not here**: when transactions are committed ([`Leadership`]), and the ping interval, the timeout for silence and
//! the term of a lease ([`super::liveness`]).

use super::liveness::{QuorumContact, RoundTrip, Stamps, Timing};
use super::{LogState, PeerOptions};
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::dialect::Heartbeat;
use crate::fencing::Fencing;
use crate::leadership::{LeaderAction, Leadership, LinkId};
use crate::message::Message;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The leader remembers at most this many members that were too slow.
const LATE_MAX: usize = 64;
/// The time for a slow learner is doubled at most this many times.
const TRIES_MAX: u32 = 6;
/// A learner reads nothing while it writes a received snapshot, so it gets one more second for this many bytes that it
/// was sent.
const WRITTEN_BYTES_PER_S: u64 = 32 << 20;

/// The inputs to a leader's decision to give up.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderStatus {
    pub(super) log: LogState,
    /// False if the leader is a quorum by itself.
    pub(super) needs_followers: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LearnerTimeouts {
    links: BTreeMap<LinkId, LinkTimeouts>,
    pub(super) timing: Timing,
    /// How long a proposal may wait for a learner's acknowledgement, or for the leader's own disk (`syncLimit`).
    sync_timeout: Duration,
    /// How long a learner may take to be synchronized.
    catch_up_timeout: Duration,
    /// Members that were disconnected because synchronization took too long, and how often.
    late: BTreeMap<ServerId, u32>,
    /// The time by which the epoch must be established, unless a voter makes progress.
    established_by: Duration,
    /// How long the leader waits for such progress.
    first_quorum: Duration,
    /// Until this time, the leader waits for voters that look for a leader again, even if it has no quorum without
    /// them.
    waits_until: Duration,
    /// How long a voter may take for a step towards the first quorum, while another one looks for a leader.
    step_timeout: Duration,
    began_at: Duration,
    next_ping_at: Duration,
    next_check_at: Duration,
    checks: u64,
    pub(super) contact: QuorumContact,
    /// Since when much waits for its disk that a quorum of the others has.
    behind_since: Option<Duration>,
    /// The proposals that a follower may have committed early and the leader has not, each with the first ping at which
    /// that was so.
    unconfirmed: VecDeque<(Zxid, Duration)>,
    /// The leader serves no clients, because its tree may be more than `syncLimit` behind: one of those proposals is
    /// that old, or its quorum depends on a silent replacement, so that it may have been deposed.
    pub(super) is_stale: bool,
    /// It leads a synchronized quorum. A voter that is being synchronized answers no rounds of pings.
    expects_rounds: bool,
    /// A stale leader goes on renewing leases only then, because an observer master without one would leave it.
    has_observer_masters: bool,
}

/// The timeouts of a link to a learner.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LinkTimeouts {
    /// When something came over the link.
    last_seen: Duration,
    /// When the learner last read a part of the history that it lacks.
    last_read: Duration,
    /// How long the learner may be silent until it is synchronized.
    silent_until: Duration,
    /// When it has last sent or read something, plus the time to store that.
    active_until: Duration,
    /// The proposal that it must acknowledge next, and the deadline.
    awaited_ack: Option<(Zxid, Duration)>,
    /// True if it has read everything that it lacked, but has not yet acknowledged that it is durable.
    has_taken_all: bool,
    stamps: Stamps,
    round_trip: RoundTrip,
}

impl LearnerTimeouts {
    pub(super) fn new(options: &PeerOptions, now: Duration) -> LearnerTimeouts {
        let tick = options.tick;
        let init_timeout = tick * options.init_limit;
        let sync_timeout = tick * options.sync_limit;
        let timing = Timing::new(options);
        LearnerTimeouts {
            links: BTreeMap::new(),
            timing,
            sync_timeout,
            catch_up_timeout: init_timeout + sync_timeout,
            late: BTreeMap::new(),
            // A follower that cannot connect in this time looks for a leader again. One that follows another leader
            // never connects, and says nothing.
            established_by: now + tick * options.connect_limit,
            // Discovery, promises and synchronization may each take `initLimit`.
            first_quorum: 3 * init_timeout,
            // The first followers need a moment to connect.
            waits_until: now + options.epoch_wait.unwrap_or(tick / 2),
            step_timeout: tick,
            began_at: now,
            next_ping_at: now + timing.ping_interval,
            next_check_at: now + timing.check_interval,
            checks: 0,
            contact: QuorumContact::new(timing, now),
            behind_since: None,
            unconfirmed: VecDeque::new(),
            is_stale: false,
            expects_rounds: false,
            has_observer_masters: options.has_observer_masters,
        }
    }

    /// Returns true if the leader has waited long enough for a voter that looks for a leader again.
    pub(super) fn is_connect_grace_over(&self, now: Duration) -> bool {
        self.waits_until <= now
    }

    /// Returns true if the epoch cannot be established without voters that have not connected, or have gone silent. The
    /// time for that doubles with each of the failed `attempts`, so that slow disks cannot keep every leader out.
    pub(super) fn has_quorum_timed_out(&self, leadership: &Leadership, attempts: u32, now: Duration) -> bool {
        let is_recent = |at: Duration| now < at + self.step_timeout * (1 << attempts);
        let answers = |link| !leadership.awaits_learner(link) || is_recent(self.links[&link].active_until);
        !is_recent(self.began_at) && leadership.lacks_first_quorum(answers)
    }

    /// Shortens the waits for the followers to connect, and for the first one that takes this leader's history.
    pub(super) fn expect_followers(&mut self, connected_by: Duration, synchronizing_by: Duration) {
        self.waits_until = self.waits_until.min(connected_by);
        self.established_by = self.established_by.min(synchronizing_by);
    }

    /// A learner begins to serve. It cannot suspect this leader until a heartbeat has told it the timeout.
    pub(super) fn ping_at_once(&mut self, now: Duration) {
        self.next_ping_at = self.next_ping_at.min(now);
    }

    pub(super) fn connected(&mut self, link: LinkId, now: Duration) {
        let silent_until = now + self.catch_up_timeout;
        self.links.insert(
            link,
            LinkTimeouts {
                last_seen: now,
                last_read: now,
                silent_until,
                active_until: now,
                awaited_ack: None,
                has_taken_all: false,
                stamps: Stamps::default(),
                round_trip: RoundTrip::default(),
            },
        );
    }

    /// The epoch is established. From now on the synchronized learners answer pings.
    pub(super) fn established(&mut self, now: Duration) {
        self.contact = QuorumContact::new(self.timing, now);
        for timeouts in self.links.values_mut() {
            timeouts.last_seen = now;
        }
    }

    /// A learner has read or sent data. That is progress only if it takes the leader's history: a voter with a
    /// newer one connects again and again, and would keep this leader for ever.
    fn progress(&mut self, leadership: &Leadership, link: LinkId, now: Duration) {
        if leadership.may_acknowledge(link) {
            self.established_by = now + self.first_quorum;
        }
    }

    pub(super) fn disconnected(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    /// Restarts the timeout of a learner that is being synchronized, because it has read some of what it was
    /// sent. After it has read everything, this has no effect: later pings and proposals that fit into its
    /// socket buffer prove nothing.
    pub(super) fn sent(&mut self, leadership: &Leadership, link: LinkId, now: Duration, total: Option<u64>) {
        if leadership.synchronizing(link).is_some()
            && let Some(timeouts) = self.links.get_mut(&link)
            && !timeouts.has_taken_all
        {
            let total = if leadership.is_sent_all(link) { total } else { None };
            timeouts.has_taken_all = total.is_some();
            timeouts.last_read = now;
            self.allow_for_storing(leadership, link, now, total.unwrap_or(0));
        }
    }

    /// Gives a learner that is being synchronized its timeout, and the time to make `bytes` durable.
    pub(super) fn allow_for_storing(&mut self, leadership: &Leadership, link: LinkId, now: Duration, bytes: u64) {
        if let Some(sid) = leadership.synchronizing(link)
            && let Some(timeouts) = self.links.get_mut(&link)
        {
            let writing = Duration::from_secs(bytes / WRITTEN_BYTES_PER_S);
            let tries = self.late.get(&sid).copied().unwrap_or_default();
            timeouts.silent_until = timeouts.silent_until.max(now + (self.catch_up_timeout + writing) * (1 << tries));
            // What it has taken may still be in the kernel's buffers, for about as long as the rest has needed.
            timeouts.active_until = timeouts.active_until.max(now + writing + now.saturating_sub(self.began_at));
            self.first_quorum = self.first_quorum.max(self.catch_up_timeout + writing);
            self.progress(leadership, link, now);
        }
    }

    /// Restarts the timeout of a link, because something came over it.
    pub(super) fn record_activity(&mut self, leadership: &Leadership, link: LinkId, now: Duration) {
        if let Some(timeouts) = self.links.get_mut(&link) {
            timeouts.last_seen = now;
            timeouts.active_until = timeouts.active_until.max(now);
            timeouts.silent_until = now + self.sync_timeout.max(timeouts.silent_until.saturating_sub(now));
            self.progress(leadership, link, now);
        }
    }

    pub(super) fn last_seen(&self, link: LinkId) -> Duration {
        self.links.get(&link).map_or(Duration::ZERO, |timeouts| timeouts.last_seen)
    }

    /// The time in which the learner on a link usually answers a ping.
    pub(super) fn round_trip(&self, link: LinkId) -> Duration {
        self.links.get(&link).map_or(Duration::ZERO, |timeouts| timeouts.round_trip.estimate())
    }

    /// When a quorum has last answered this leader, and after how long it suspects that it was deposed.
    pub(super) fn suspicion(&self, leadership: &Leadership) -> Option<(Duration, Duration)> {
        leadership.allows_early_election().then(|| self.contact.suspicion())
    }

    /// Since when this leader has waited for a quorum to connect.
    pub(super) fn awaits_followers_since(&self, leadership: &Leadership) -> Option<Duration> {
        leadership.epoch().is_none().then(|| self.contact.suspicion().0)
    }

    /// Keeps the stamp in a learner's packet, if it has one, and measures the round trip.
    pub(super) fn record_reply(&mut self, leadership: &Leadership, link: LinkId, message: &Message, now: Duration) {
        if message.kind == PacketKind::Ping
            && let Some(timeouts) = self.links.get_mut(&link)
        {
            timeouts.round_trip.on_reply(message.zxid, now);
        }

        // Another leader may be committing writes while no quorum answers this one.
        let renews = if self.is_stale {
            self.has_observer_masters
        } else {
            !self.expects_rounds || self.contact.is_current(now)
        };
        if let Some(stamp) = Heartbeat::of(message).stamp
            && let Some(timeouts) = self.links.get_mut(&link)
            && (renews || timeouts.stamps.newest.is_none())
        {
            timeouts.stamps.record(stamp, leadership.possibly_committed().unwrap_or(leadership.committed()));
        }
    }

    /// Handles expired timers: sends pings and disconnects late learners. A `leader` also gives up without a quorum or
    /// a working disk. An observer master passes `None`.
    pub(super) fn tick(
        &mut self,
        leadership: &mut Leadership,
        fencing: &Fencing,
        now: Duration,
        leader: Option<LeaderStatus>,
        out: &mut Vec<LeaderAction>,
    ) {
        if !leadership.is_established() && now >= self.established_by {
            let why = "no quorum of followers has connected, or they made no progress for 3 * initLimit";
            out.push(LeaderAction::GiveUp(ElectionCause::NotEstablished, why.to_owned()));
        }
        self.contact.update(leadership.confirmed_round(), now);
        if now < self.next_ping_at {
            if leadership.is_round_due() {
                self.ping_followers(leadership, out);
            }
            return;
        }

        let LeaderStatus { log, needs_followers } = leader.unwrap_or_default();
        let was_paused = leadership.is_established() && needs_followers && now >= self.lease_end();

        // It may have been replaced long ago. Until the next quorum check, it would synchronize learners with its stale
        // tree.
        if was_paused {
            let why =
                "it sent no ping for syncLimit ticks, so its followers have left; its process or its host was paused";
            return out.push(LeaderAction::GiveUp(ElectionCause::QuorumLost, why.to_owned()));
        }

        self.next_ping_at = now + self.timing.ping_interval;
        let is_check_due = now >= self.next_check_at;
        if is_check_due {
            self.next_check_at = now + self.timing.check_interval;
            self.checks += 1;
            if let Err(why) = self.check_disk(log, now) {
                return out.push(LeaderAction::GiveUp(ElectionCause::Disk, why));
            }
        }

        self.track_early_commits(leadership, now);
        if is_check_due {
            self.drop_late_learners(leadership, leadership.proposed(), now, out);
        }
        self.send_heartbeats(leadership, now, out);
        if is_check_due && self.checks.is_multiple_of(2) && leader.is_some() && leadership.is_established() {
            self.check_quorum(leadership, fencing, now, out);
        }
    }

    /// Begins a periodic round. The pings tell each learner when to suspect this member.
    fn send_heartbeats(&mut self, leadership: &mut Leadership, now: Duration, out: &mut Vec<LeaderAction>) {
        leadership.begin_round(out);
        let round = leadership.current_round();
        self.contact.on_round(round, now);

        let announces = !self.timing.suspicion_timeout.is_zero();
        for link in leadership.served() {
            let mut heartbeat = Heartbeat::default();
            if let Some(timeouts) = self.links.get_mut(&link) {
                timeouts.round_trip.on_ping(round, now);
                if announces && leadership.allows_early_election() {
                    let unheard = now.saturating_sub(timeouts.last_seen);
                    heartbeat.suspicion_timeout = Some(self.timing.suspects_after(&timeouts.round_trip));
                    heartbeat.unheard = (unheard > 2 * self.timing.ping_interval).then_some(unheard);
                } else if announces {
                    heartbeat.suspicion_timeout = Some(Duration::ZERO);
                }
            }
            out.push(LeaderAction::Send(link, heartbeat.attach(self.ping(leadership, link))));
        }
        for link in leadership.awaiting_keepalives() {
            out.push(LeaderAction::Send(link, Message::NOTICE.with_keepalive()));
        }
    }

    /// Returns true if the last heartbeat is so old that the followers may have left.
    pub(super) fn is_ping_overdue(&self, now: Duration) -> bool {
        now + self.timing.ping_interval >= self.next_ping_at + self.timing.shortest_timeout()
    }

    /// Fails if the leader's log disk has stalled, or has lagged behind a quorum, for `syncLimit` ticks.
    fn check_disk(&mut self, log: LogState, now: Duration) -> Result<(), String> {
        let stays = mutation::is_on(Mutation::LeadersWithoutADiskStay);
        let is_late = |since: &Duration| !stays && now.saturating_sub(*since) >= self.sync_timeout;
        if let Some(since) = log.waits_since.filter(is_late) {
            Probe::LeaderDiskStalled.hit();
            let waited = (now - since).as_millis();
            let fault = if log.is_full { "is full or refuses new files" } else { "hangs" };
            return Err(format!(
                "its log disk {fault}: a write has waited for {waited} ms (syncLimit), so another server should lead"
            ));
        }

        self.behind_since = if log.is_behind { self.behind_since.or(Some(now)) } else { None };
        if self.behind_since.as_ref().is_some_and(is_late) {
            Probe::LeaderDiskTooSlow.hit();
            let why = "its log disk was slower than those of the other members for syncLimit ticks, so another server \
                       should lead";
            return Err(why.to_owned());
        }
        Ok(())
    }

    /// Updates the unconfirmed proposals, and the stamps that have waited for those that are now committed.
    fn track_early_commits(&mut self, leadership: &Leadership, now: Duration) {
        let committed = leadership.committed();
        self.unconfirmed.retain(|(zxid, _)| *zxid > committed);
        if let Some(zxid) = leadership.possibly_committed()
            && self.unconfirmed.back().is_none_or(|(newest, _)| *newest < zxid)
        {
            self.unconfirmed.push_back((zxid, now));
        }

        for timeouts in self.links.values_mut() {
            timeouts.stamps.advance(committed);
        }
    }

    /// Disconnects the learners that are silent, or whose acknowledgement is overdue.
    fn drop_late_learners(
        &mut self,
        leadership: &Leadership,
        proposed: Zxid,
        now: Duration,
        out: &mut Vec<LeaderAction>,
    ) {
        for (link, timeouts) in &mut self.links {
            let acknowledged = leadership.acknowledged(*link);
            timeouts.awaited_ack = match (timeouts.awaited_ack, acknowledged) {
                (Some((zxid, until)), Some(acknowledged)) if acknowledged < zxid => Some((zxid, until)),
                (_, Some(acknowledged)) if acknowledged < proposed => Some((proposed, now + self.sync_timeout)),
                _ => None,
            };

            let synchronizing = leadership.synchronizing(*link);
            let is_silent = if leadership.is_synchronized(*link) {
                leadership.is_established() && self.timing.is_silent(timeouts.last_seen, now)
            } else {
                now >= timeouts.silent_until
            };
            let why = if is_silent && synchronizing.is_some() {
                "it did not read what it was sent, or did not make it durable, within initLimit and syncLimit; \
                 a larger initLimit gives it more time"
            } else if is_silent {
                "it was silent for syncLimit ticks"
            } else if timeouts.awaited_ack.is_some_and(|(_, until)| now >= until) {
                "it has not acknowledged a proposal for syncLimit ticks"
            } else {
                continue;
            };

            if let Some(sid) = synchronizing
                && (self.late.len() < LATE_MAX || self.late.contains_key(&sid))
            {
                let tries = self.late.entry(sid).or_default();
                *tries = (*tries + 1).min(TRIES_MAX);
            }
            Probe::LearnerTimedOut.hit();
            out.push(LeaderAction::Drop(*link, why.to_owned()));
        }
    }

    /// Begins a round between the periodic ones. It spares the observers, whose answers prove nothing.
    pub(super) fn ping_followers(&self, leadership: &mut Leadership, out: &mut Vec<LeaderAction>) {
        leadership.begin_round(out);
        out.extend(leadership.served_followers().map(|link| LeaderAction::Send(link, self.ping(leadership, link))));
    }

    /// A ping of the current round, with the stamps of the learner on `link`.
    pub(super) fn ping(&self, leadership: &Leadership, link: LinkId) -> Message {
        let ping = Message::about(PacketKind::Ping, leadership.current_round().zxid());
        match self.links.get(&link) {
            Some(timeouts) => timeouts.stamps.heartbeat().attach(ping),
            None => ping,
        }
    }

    /// A silent learner keeps its link for longer during its synchronization, but it may have elected another leader by
    /// now.
    fn check_quorum(&mut self, leadership: &Leadership, fencing: &Fencing, now: Duration, out: &mut Vec<LeaderAction>) {
        let is_recent =
            |timeouts: &LinkTimeouts| !self.timing.is_silent(timeouts.last_seen.max(timeouts.last_read), now);
        let is_alive = |link| leadership.is_synchronized(link) || self.links.get(&link).is_some_and(is_recent);
        // A replacement is awaited, because no other leader could synchronize it without the missing voters.
        if !leadership.has_quorum_on(|link| is_alive(link) || fencing.lacks_history(link)) {
            let why = "not enough followers are left for a quorum";
            return out.push(LeaderAction::GiveUp(ElectionCause::QuorumLost, why.to_owned()));
        }

        let may_lag = self.unconfirmed.front().is_some_and(|(_, since)| now >= *since + self.sync_timeout);
        self.is_stale = may_lag || !leadership.has_quorum_on(is_alive);
        self.expects_rounds = leadership.has_quorum_on(|link| leadership.is_synchronized(link));
    }

    /// The end of the leader's own lease. If it sends no more pings, all learners have left it by then.
    pub(super) fn lease_end(&self) -> Duration {
        self.next_ping_at + self.timing.lease_term
    }

    /// The earliest time at which [`LearnerTimeouts::tick`] has something to do.
    pub(super) fn deadline(&self, leadership: &Leadership) -> Duration {
        if leadership.is_established() { self.next_ping_at } else { self.next_ping_at.min(self.established_by) }
    }
}
