//! The timeouts of a leader and its links.
//!
//! The leader pings each learner every half tick. It disconnects a learner that is silent for `syncLimit` ticks, or that leaves a proposal
//! unacknowledged for that long. It gives up if no quorum is left (Apache's `Leader.lead` and
//! `LearnerHandler`). It also gives up if its own disk has not completed a write for `syncLimit` ticks,
//! because a quorum of the others may have working disks, or if its disk was much slower than theirs for that long.
//!
//! A learner that is being synchronized is not late as long as it reads what it is sent. When everything is
//! sent, it has `initLimit` plus `syncLimit` to make it durable, and more in proportion to its size. This time doubles after each
//! attempt that was too slow. A synchronized learner answers nothing until the epoch is established, so until then it is never late.
//! The leader waits for its first quorum as long as a voter makes progress.
//!
//! **Not here**: when transactions are committed ([`Leadership`]).

use super::{LogState, PeerOptions};
use crate::admission::Admission;
use crate::coverage::Probe;
use crate::leadership::{LeaderAction, Leadership, LinkId};
use crate::message::{Extension, HELD_STAMP, Message, SERVE_FROM};
use crate::mutation::{self, Mutation};
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The leader remembers at most this many members that were too slow.
const LATE_MAX: usize = 64;
/// The time for a slow learner is doubled at most this many times.
const TRIES_MAX: u32 = 6;
/// A learner reads nothing while it writes a received snapshot, so it gets one more second for this many bytes that it was sent.
const WRITTEN_BYTES_PER_S: u64 = 32 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LearnerTimeouts {
    links: BTreeMap<LinkId, LinkTimeouts>,
    tick: Duration,
    /// How long a synchronized learner may be silent, or leave a proposal unacknowledged.
    sync_timeout: Duration,
    /// How long a learner may take to be synchronized.
    beginning: Duration,
    /// Members that were disconnected because synchronization took too long, and how often.
    late: BTreeMap<ServerId, u32>,
    /// The time by which the epoch must be established, unless a voter makes progress.
    established_by: Duration,
    /// How long the leader waits for such progress.
    first_quorum: Duration,
    /// Until this time, the leader waits for voters that look for a leader again, even if it has no quorum without them.
    waits_until: Duration,
    next_ping_at: Duration,
    beats: u64,
    /// Since when much waits for its disk that a quorum of the others has.
    behind_since: Option<Duration>,
    /// The proposals that a follower may have committed early and the leader has not, each with the first ping at which that was so.
    unconfirmed: VecDeque<(Zxid, Duration)>,
    /// The leader serves no clients, because its tree may be more than `syncLimit` behind: one of those proposals is that old, or its
    /// quorum depends on a silent replacement, so that it may have been deposed.
    pub(super) is_stale: bool,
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
    /// The proposal that it must acknowledge next, and the deadline.
    awaited_ack: Option<(Zxid, Duration)>,
    /// True if it has read everything that it lacked, but has not yet acknowledged that it is durable.
    has_taken_all: bool,
    /// The newest stamp of its clock, which pings return to it ([`super::lease`]).
    stamp: Option<u64>,
    /// Newer stamps, by what a follower may have committed early when they arrived. Until the leader has committed that, a ping returns
    /// the stamp only with that condition, in fields that earlier releases ignore.
    held_stamps: BTreeMap<Zxid, u64>,
}

impl LinkTimeouts {
    fn add_stamps(&self, mut ping: Message) -> Message {
        if let Some(stamp) = self.stamp {
            ping = ping.with_extension(Extension::Stamp, stamp);
        }
        match self.held_stamps.last_key_value() {
            Some((zxid, stamp)) => ping.with_number(HELD_STAMP, *stamp).with_number(SERVE_FROM, zxid.0 as u64),
            None => ping,
        }
    }
}

impl LearnerTimeouts {
    pub(super) fn new(options: &PeerOptions, now: Duration) -> LearnerTimeouts {
        let tick = options.tick;
        let (beginning, sync_timeout) = (tick * options.init_limit, tick * options.sync_limit);
        LearnerTimeouts {
            links: BTreeMap::new(),
            tick,
            sync_timeout,
            beginning: beginning + sync_timeout,
            late: BTreeMap::new(),
            // A follower that cannot connect in this time looks for a leader again. One that follows another leader never
            // connects, and says nothing.
            established_by: now + tick * options.connect_limit,
            // Discovery, promises and synchronization may each take `initLimit`.
            first_quorum: 3 * beginning,
            // The first followers need a moment to connect.
            waits_until: now + options.epoch_wait.unwrap_or(tick / 2),
            next_ping_at: now + tick / 2,
            beats: 0,
            behind_since: None,
            unconfirmed: VecDeque::new(),
            is_stale: false,
            has_observer_masters: options.has_observer_masters,
        }
    }

    /// Returns true if the leader has waited long enough for a voter that looks for a leader again.
    pub(super) fn is_connect_grace_over(&self, now: Duration) -> bool {
        self.waits_until <= now
    }

    pub(super) fn connected(&mut self, link: LinkId, now: Duration) {
        let silent_until = now + self.beginning;
        self.links.insert(
            link,
            LinkTimeouts {
                last_seen: now,
                last_read: now,
                silent_until,
                awaited_ack: None,
                has_taken_all: false,
                stamp: None,
                held_stamps: BTreeMap::new(),
            },
        );
    }

    /// The epoch is established. From now on the synchronized learners answer pings.
    pub(super) fn established(&mut self, now: Duration) {
        self.links.values_mut().for_each(|watched| watched.last_seen = now);
    }

    /// A learner has read or said something. That is progress only if it takes the leader's history: a voter with a newer one
    /// connects again and again, and would keep this leader for ever.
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
        if let Some(sid) = leadership.synchronizing(link)
            && let Some(watched) = self.links.get_mut(&link)
            && !watched.has_taken_all
        {
            let total = total.filter(|_| leadership.is_sent_all(link));
            (watched.has_taken_all, watched.last_read) = (total.is_some(), now);
            let writing = Duration::from_secs(total.unwrap_or(0) / WRITTEN_BYTES_PER_S);
            let tries = self.late.get(&sid).copied().unwrap_or_default();
            watched.silent_until = watched.silent_until.max(now + (self.beginning + writing) * (1 << tries));
            self.first_quorum = self.first_quorum.max(self.beginning + writing);
            self.progress(leadership, link, now);
        }
    }

    /// Restarts the timeout of a link, because something came over it.
    pub(super) fn record_activity(&mut self, leadership: &Leadership, link: LinkId, now: Duration) {
        if let Some(watched) = self.links.get_mut(&link) {
            watched.last_seen = now;
            watched.silent_until = now + self.sync_timeout.max(watched.silent_until.saturating_sub(now));
            self.progress(leadership, link, now);
        }
    }

    /// When something last came over a link.
    pub(super) fn last_seen(&self, link: LinkId) -> Duration {
        self.links.get(&link).map_or(Duration::ZERO, |watched| watched.last_seen)
    }

    /// Keeps the stamp in a learner's packet, if it has one.
    pub(super) fn record_timestamp(&mut self, leadership: &Leadership, link: LinkId, message: &Message) {
        if let Some(stamp) = message.extension(Extension::Stamp)
            && let Some(watched) = self.links.get_mut(&link)
            && (!self.is_stale || self.has_observer_masters || watched.stamp.is_none())
        {
            watched.stamp.get_or_insert(stamp);
            watched.held_stamps.insert(leadership.possibly_committed().unwrap_or(leadership.committed()), stamp);
        }
    }

    /// Handles expired timers: sends pings and disconnects late learners. A `leader` also gives up without a quorum or a working
    /// disk. It passes the state of its log, and false if it is a quorum by itself. An observer master passes `None`.
    pub(super) fn tick(
        &mut self,
        leadership: &Leadership,
        admission: &Admission,
        now: Duration,
        leader: Option<(LogState, bool)>,
        out: &mut Vec<LeaderAction>,
    ) {
        let (log, needs_followers) = leader.unwrap_or_default();
        if !leadership.is_established() && now >= self.established_by {
            out.push(LeaderAction::GiveUp(
                "no quorum of followers has connected, or they made no progress for 3 * initLimit".to_owned(),
            ));
        }
        if now < self.next_ping_at {
            return;
        }
        let is_deserted = leadership.is_established() && needs_followers && now >= self.deserted_by();
        self.next_ping_at = now + self.tick / 2;
        self.beats += 1;
        let stays = mutation::is_on(Mutation::LeadersWithoutADiskStay);
        let is_late = |since: &Duration| !stays && now.saturating_sub(*since) >= self.sync_timeout;
        if let Some(since) = log.waits_since.filter(is_late) {
            Probe::LeaderDiskStalled.hit();
            let waited = (now - since).as_millis();
            let is = if log.is_full { "is full or refuses new files" } else { "hangs" };
            return out.push(LeaderAction::GiveUp(format!(
                "its log disk {is}: a write has waited for {waited} ms (syncLimit), so another server should lead"
            )));
        }
        self.behind_since = self.behind_since.or(Some(now)).filter(|_| log.is_behind);
        if self.behind_since.as_ref().is_some_and(is_late) {
            Probe::LeaderDiskTooSlow.hit();
            return out.push(LeaderAction::GiveUp(
                "its log disk was slower than those of the other members for syncLimit ticks, so another server \
                 should lead"
                    .to_owned(),
            ));
        }
        // It may have been replaced long ago. Until the next quorum check, it would synchronize learners with its stale tree.
        if is_deserted {
            return out.push(LeaderAction::GiveUp(
                "it sent no ping for syncLimit ticks, so its followers have left; its process or its host was paused"
                    .to_owned(),
            ));
        }
        let (proposed, committed) = (leadership.proposed(), leadership.committed());
        self.unconfirmed.retain(|(zxid, _)| *zxid > committed);
        let is_new = |zxid: &Zxid| self.unconfirmed.back().is_none_or(|(newest, _)| newest < zxid);
        self.unconfirmed.extend(leadership.possibly_committed().filter(is_new).map(|zxid| (zxid, now)));
        for (link, watched) in &mut self.links {
            let released = watched.held_stamps.extract_if(..=committed, |_, _| true).last();
            watched.stamp = released.map(|(_, stamp)| stamp).or(watched.stamp);
            let acknowledged = leadership.acknowledged(*link);
            watched.awaited_ack = match (watched.awaited_ack, acknowledged) {
                (Some((zxid, until)), Some(acknowledged)) if acknowledged < zxid => Some((zxid, until)),
                (_, Some(acknowledged)) if acknowledged < proposed => Some((proposed, now + self.sync_timeout)),
                _ => None,
            };
            let late = |until: &Duration| now >= *until;
            let synchronizing = leadership.synchronizing(*link);
            let is_silent = match leadership.is_synchronized(*link) {
                true => leadership.is_established() && now >= watched.last_seen + self.sync_timeout,
                false => now >= watched.silent_until,
            };
            let why = match watched.awaited_ack {
                _ if is_silent && synchronizing.is_some() => Some(
                    "it did not read what it was sent, or did not make it durable, within initLimit and syncLimit; \
                     a larger initLimit gives it more time",
                ),
                _ if is_silent => Some("it was silent for syncLimit ticks"),
                Some((_, until)) if late(&until) => Some("it has not acknowledged a proposal for syncLimit ticks"),
                _ => None,
            };
            if let Some(sid) = synchronizing.filter(|_| why.is_some())
                && (self.late.len() < LATE_MAX || self.late.contains_key(&sid))
            {
                let tries = self.late.entry(sid).or_default();
                *tries = (*tries + 1).min(TRIES_MAX);
            }
            Probe::LearnerTimedOut.hit_if(why.is_some());
            out.extend(why.map(|why| LeaderAction::Drop(*link, why.to_owned())));
        }
        for link in leadership.served() {
            let ping = Message::about(PacketKind::Ping, proposed);
            out.push(LeaderAction::Send(
                link,
                self.links.get(&link).map_or(ping.clone(), |watched| watched.add_stamps(ping)),
            ));
        }
        if self.beats.is_multiple_of(2) && leader.is_some() && leadership.is_established() {
            self.check_quorum(leadership, admission, now, out);
        }
    }

    /// A silent learner keeps its link for longer during its synchronization, but it may have elected another leader by now.
    fn check_quorum(
        &mut self,
        leadership: &Leadership,
        admission: &Admission,
        now: Duration,
        out: &mut Vec<LeaderAction>,
    ) {
        let is_recent = |it: &LinkTimeouts| now < it.last_seen.max(it.last_read) + self.sync_timeout;
        let is_alive = |link| leadership.is_synchronized(link) || self.links.get(&link).is_some_and(is_recent);
        // A replacement is awaited, because no other leader could synchronize it without the missing voters.
        if !leadership.has_quorum_on(|link| is_alive(link) || admission.lacks_history(link)) {
            return out.push(LeaderAction::GiveUp("not enough followers are left for a quorum".to_owned()));
        }
        let may_lag = self.unconfirmed.front().is_some_and(|(_, since)| now >= *since + self.sync_timeout);
        self.is_stale = may_lag || !leadership.has_quorum_on(is_alive);
    }

    /// The time by which all learners have left this leader if it sends no more pings.
    pub(super) fn deserted_by(&self) -> Duration {
        self.next_ping_at + self.sync_timeout + self.tick
    }

    /// The earliest time at which [`LearnerTimeouts::tick`] has something to do.
    pub(super) fn deadline(&self, leadership: &Leadership) -> Duration {
        match leadership.is_established() {
            true => self.next_ping_at,
            false => self.next_ping_at.min(self.established_by),
        }
    }
}
