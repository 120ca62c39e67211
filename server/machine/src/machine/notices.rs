//! What members tell each other for the sake of operators: their status, and orders about a session.
//!
//! Notices travel on the links between the leader and its learners, which form a tree. Status flows to the leader, and
//! its table of all members flows back. An order and its confirmation go to everybody.
//!
//! A learner's heartbeats say that it understands notices, and it sends none before it has received one. So ZooKeeper
//! and earlier releases never get any.
//!
//! **Invariants**: ZAB never sees a notice. Status is sent only beside a heartbeat, so it keeps no link alive. A packet
//! fits into the smallest `jute.maxbuffer`. Only configured members have a status.
//!
//! **Not here**: the verdict (`corral_server::admin::health`), and carrying out an order ([`Intervention`]).

use super::ReplicaDriver;
use super::recent_latency::RecentLatency;
use crate::replica::{Intervention, Now};
use crate::requests::session::ConnId;
use crate::status::{MemberStatus, Role};
use corral_engine::disk::Disk;
use corral_proto::peer::{PacketKind, PeerState};
use corral_proto::{ServerId, SessionId};
use corral_zab::LinkId;
use corral_zab::message::Message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::time::Duration;

/// The field in the heartbeats of a learner that understands notices.
const TAKES_NOTICES: &str = "corral-takes-notices";
/// The field of a `PING` that is a notice.
const NOTICE: &str = "corral-notice";
const MEMBERS_PER_NOTICE: usize = 3;
/// Below this time, neither a pending log write nor a missing heartbeat is reported.
const STALL_MIN: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Notice {
    Status(Vec<MemberStatus>),
    Order(Intervention, i64),
    Done(Intervention, i64),
}

impl Notice {
    fn message(&self) -> Message {
        let text = serde_json::to_string(self).expect("it has no map");
        Message::about(PacketKind::Ping, Message::NO_HEARTBEAT).with_field(NOTICE, &text)
    }
}

/// The other end of a link.
#[derive(Default)]
struct Neighbour {
    heard_at: Duration,
    takes_notices: bool,
    /// What it has reported, and when.
    members: BTreeMap<i64, (MemberStatus, Duration)>,
}

#[derive(Default)]
pub(super) struct Notices {
    /// This member's connections. It takes part from the first [`ReplicaDriver::refresh_status`] on.
    clients: Option<u64>,
    latency: RecentLatency,
    neighbours: BTreeMap<LinkId, Neighbour>,
    for_leader: Vec<Message>,
    for_learners: Vec<Message>,
    /// The order that an operator has given here, until it is confirmed.
    pending: Option<(Intervention, SessionId)>,
    /// See [`ReplicaDriver::take_disconnection`]. An order that another one replaces is repeated.
    disconnection: Option<(SessionId, ConnId)>,
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Updates the status that the next heartbeats carry. Call it every half tick.
    pub fn refresh_status(&mut self, now: Duration, clients: u64) {
        self.notices.clients = Some(clients);
        self.notices.latency.advance(now, &self.stats.syncs, &self.replica.counters().times);
        let Some(peers) = &self.peers else { return };
        self.notices.neighbours.retain(|link, _| peers.links.remote(*link).is_some());

        let encode = |members: Vec<MemberStatus>| {
            members.chunks(MEMBERS_PER_NOTICE).map(|some| Notice::Status(some.to_vec()).message()).collect()
        };
        if self.upstream().is_some() {
            self.notices.for_leader = encode(self.status_from_here_down(now).into_values().collect());
        }
        if self.replica.zab().learner_master().is_some() {
            self.notices.for_learners = encode(self.member_status(now));
        }
    }

    /// The link to the leader or the observer master.
    fn upstream(&self) -> Option<LinkId> {
        self.replica.zab().learner().map(|(link, _)| link)
    }

    /// The links to the members that serve together with this one.
    fn serving_links(&self) -> impl Iterator<Item = LinkId> {
        let learners = self.replica.zab().learner_master().into_iter().flat_map(|master| master.learners());
        let synchronized = learners.filter_map(|(link, _, _, is_synchronized)| is_synchronized.then_some(link));
        synchronized.chain(self.upstream())
    }

    fn takes_notices(&self, link: LinkId) -> bool {
        self.notices.neighbours.get(&link).is_some_and(|neighbour| neighbour.takes_notices)
    }

    /// Queues a heartbeat, with the status of the members.
    pub(super) fn send_heartbeat(&mut self, link: LinkId, ping: Message) {
        let is_upstream = self.upstream() == Some(link);
        let offers = is_upstream && self.notices.clients.is_some();
        self.send_on(link, if offers { ping.with_field(TAKES_NOTICES, "1") } else { ping });

        if self.takes_notices(link) {
            let notices = if is_upstream { &self.notices.for_leader } else { &self.notices.for_learners };
            for notice in notices.clone() {
                self.send_on(link, notice);
            }
        }
    }

    /// Looks at a `PING` before ZAB does. Returns true if it was a notice. An unknown one is ignored.
    pub(super) fn take_notice(&mut self, now: Now, link: LinkId, ping: &Message) -> bool {
        if self.notices.clients.is_none() || !self.serving_links().any(|serving| serving == link) {
            return false;
        }

        let neighbour = self.notices.neighbours.entry(link).or_default();
        neighbour.heard_at = now.uptime;
        neighbour.takes_notices |= ping.field(TAKES_NOTICES).or(ping.field(NOTICE)).is_some();
        let Some(text) = ping.field(NOTICE) else { return false };

        match serde_json::from_str(text) {
            Ok(Notice::Status(members)) => {
                for member in members {
                    if let Some(id) = member.id {
                        neighbour.members.insert(id, (MemberStatus { host: String::new(), ..member }, now.uptime));
                    }
                }
                neighbour.members.retain(|id, _| self.replica.zab().membership().server(ServerId(*id)).is_some());
            }
            Ok(Notice::Order(what, session)) => self.on_order(now, what, SessionId(session), Some(link)),
            Ok(Notice::Done(what, session)) => self.on_done(what, SessionId(session), Some(link)),
            Err(_) => {}
        }
        true
    }

    fn broadcast(&mut self, notice: &Notice, except: Option<LinkId>) {
        let links: Vec<LinkId> = self.serving_links().filter(|link| Some(*link) != except).collect();
        for link in links {
            if self.takes_notices(link) {
                self.send_on(link, notice.message());
            }
        }
    }

    /// Begins an operator's order, or repeats it. It replaces an earlier one.
    pub fn intervene(&mut self, now: Now, what: Intervention, session: SessionId) {
        self.notices.pending = Some((what, session));
        self.replica.await_end(session);
        self.on_order(now, what, session, None);
    }

    /// Returns true if a member has confirmed that order, or the session has been closed since.
    pub fn is_intervention_confirmed(&self) -> bool {
        self.notices.pending.is_none() || !self.replica.awaits_end()
    }

    /// Takes the connection that an operator wants closed. If it was open, the caller confirms that it is closed.
    pub fn take_disconnection(&mut self) -> Option<(SessionId, ConnId)> {
        self.notices.disconnection.take()
    }

    /// See [`ReplicaDriver::take_disconnection`].
    pub fn confirm_disconnection(&mut self, session: SessionId) {
        self.on_done(Intervention::CloseConnection, session, None);
    }

    fn on_order(&mut self, now: Now, what: Intervention, session: SessionId, from: Option<LinkId>) {
        self.broadcast(&Notice::Order(what, session.0), from);
        if what == Intervention::CloseConnection {
            self.notices.disconnection = self.replica.last_connection(session).map(|conn| (session, conn));
            return;
        }

        let exchange = self.exchange.clone();
        let tree = exchange.tree.read();
        let direct = self.direct_port(now);
        if direct.replica.end_session(&tree, direct.log, now, session) {
            self.on_done(what, session, None);
        } else if tree.sessions().contains_key(&session)
            && self.upstream().is_some_and(|link| !self.takes_notices(link))
        {
            self.replica.forward_end_of_session(session);
        }
    }

    fn on_done(&mut self, what: Intervention, session: SessionId, from: Option<LinkId>) {
        self.notices.pending.take_if(|pending| *pending == (what, session));
        self.broadcast(&Notice::Done(what, session.0), from);
    }
}

/// The table of the members.
impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// All members about which this one knows something.
    pub(super) fn member_status(&self, now: Duration) -> Vec<MemberStatus> {
        let mut all = self.status_from_here_down(now);
        let absent = |id: ServerId, role| MemberStatus { id: Some(id.0), role, ..MemberStatus::default() };

        if let Some(link) = self.upstream() {
            for (id, leaders) in self.reported_on(link, now) {
                let MemberStatus { lag, ack_latency_us, .. } = leaders;
                let member = all.entry(id).or_insert(leaders);
                member.lag = lag;
                member.ack_latency_us = ack_latency_us;
            }

            // The link of an observer may go to a follower.
            let silent_us = self.silence_us(link, now);
            if silent_us.is_some() && self.replica.zab().state() == PeerState::Observing {
                all.entry(self.replica.id().0).and_modify(|own| own.upstream_silent_us = silent_us);
            } else if let Some(leader) = self.replica.zab().leader() {
                all.entry(leader.0).or_insert(absent(leader, Role::Leader)).silent_us = silent_us;
            }
        } else if self.peers.is_some() && self.replica.is_serving() {
            // An observer may be connected to a follower.
            let knows_observers = self.serving_links().all(|link| self.takes_notices(link));
            for (id, server) in self.replica.zab().membership().committed().servers() {
                if knows_observers || !server.is_observer {
                    all.entry(id.0).or_insert(absent(*id, Role::Missing));
                }
            }
        }
        all.into_values().collect()
    }

    /// This member, its learners, and theirs.
    fn status_from_here_down(&self, now: Duration) -> BTreeMap<i64, MemberStatus> {
        let mut all = BTreeMap::new();
        let learners = self.replica.zab().learner_master().into_iter().flat_map(|master| master.learners());
        for (link, id, is_observer, is_synchronized) in learners {
            all.extend(self.reported_on(link, now));
            let serving = if is_observer { Role::Observer } else { Role::Follower };
            let status = MemberStatus {
                id: Some(id.0),
                role: if is_synchronized { serving } else { Role::Synchronizing },
                lag: self.lag(link),
                ack_latency_us: self.notices.latency.ack_us(id, &self.replica.counters().times),
                silent_us: self.silence_us(link, now),
                ..all.remove(&id.0).unwrap_or_default()
            };
            all.insert(id.0, status);
        }

        all.insert(self.replica.id().0, self.own_status(now));
        all
    }

    fn own_status(&self, now: Duration) -> MemberStatus {
        let role = match self.replica.state() {
            _ if self.peers.is_none() => Role::Standalone,
            Some((PeerState::Leading, _)) if !self.replica.zab().is_stale() => Role::Leader,
            Some((PeerState::Following, _)) if !self.replica.zab().is_stale() => Role::Follower,
            Some((PeerState::Observing, _)) if !self.replica.zab().is_stale() => Role::Observer,
            _ if self.replica.follows() => Role::Synchronizing,
            _ => Role::Looking,
        };
        let stall = self.log().waits_since().map(|since| now.saturating_sub(since)).filter(|stall| *stall > STALL_MIN);

        MemberStatus {
            id: self.peers.is_some().then_some(self.replica.id().0),
            role,
            log_latency_us: self
                .notices
                .latency
                .log_us(&self.stats.syncs)
                .max(stall.map(|stall| stall.as_micros() as u64)),
            is_log_full: self.log().is_full(),
            clients: self.notices.clients,
            ..MemberStatus::default()
        }
    }

    /// A member that works sends a heartbeat several times in this time.
    fn heartbeat_timeout(&self) -> Duration {
        STALL_MIN + self.options.tick
    }

    fn reported_on(&self, link: LinkId, now: Duration) -> impl Iterator<Item = (i64, MemberStatus)> {
        let reported = self.notices.neighbours.get(&link).into_iter().flat_map(|neighbour| &neighbour.members);
        let fresh = reported.filter(move |(_, (_, at))| now <= *at + self.heartbeat_timeout());
        fresh.map(|(id, (member, _))| (*id, member.clone()))
    }

    fn silence_us(&self, link: LinkId, now: Duration) -> Option<u64> {
        // A member whose own disk is behind does not read its links.
        let silence = now.saturating_sub(self.notices.neighbours.get(&link)?.heard_at);
        (silence > self.heartbeat_timeout() && !self.is_behind()).then_some(silence.as_micros() as u64)
    }
}
