//! What members tell each other for the sake of operators: their status, and orders about a session.
//!
//! Notices travel on the links between the leader and its learners, which form a tree. Status flows to the leader, and
//! its table of all members flows back. An order and its confirmation go to everybody.
//!
//! A learner's heartbeats say that it understands notices, and it sends none before it has received one. So ZooKeeper
//! never gets any.
//!
//! **Invariants**: ZAB never sees a notice. Status is sent only beside a heartbeat, so it keeps no link alive. A packet
//! fits into the smallest `jute.maxbuffer`. Only configured members have a status.
//!
//! **Not here**: the verdict (`corral_server::admin::health`), and carrying out an order ([`Intervention`]).

use super::recent_latency::RecentLatency;
use crate::event_loop::cores::intake::Intake;
use crate::replica::{Intervention, Replica};
use crate::requests::session::ConnId;
use crate::status::{MemberStatus, Role};
use corral_engine::histogram::Histogram;
use corral_proto::peer::PeerState;
use corral_proto::{ServerId, SessionId};
use corral_zab::dialect::Heartbeat;
use corral_zab::message::Message;
use corral_zab::{LinkId, LogState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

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
        Message::for_operators(&serde_json::to_string(self).expect("it has no map"))
    }
}

/// The other end of a link.
#[derive(Default)]
struct Neighbour {
    heard_at: Duration,
    takes_notices: bool,
    /// It was sent the status since the last [`Notices::refresh`]. Heartbeats can be far more frequent.
    has_status: bool,
    /// What it has reported, and when.
    members: BTreeMap<i64, (MemberStatus, Duration)>,
}

#[derive(Default)]
pub(in crate::event_loop) struct Notices {
    /// This member's connections. It takes part from the first [`Notices::refresh`] on.
    clients: Option<u64>,
    /// See [`MemberStatus::conditions`].
    pub(in crate::event_loop) conditions: u64,
    latency: RecentLatency,
    neighbours: BTreeMap<LinkId, Neighbour>,
    for_leader: Vec<Message>,
    for_learners: Vec<Message>,
    /// The order that an operator has given here, until it is confirmed.
    pub(in crate::event_loop) pending: Option<(Intervention, SessionId)>,
    /// The connection that an operator wants closed. An order that another one replaces is repeated.
    pub(in crate::event_loop) disconnection: Option<(SessionId, ConnId)>,
    /// The orders and confirmations that the driver has yet to send.
    pub(in crate::event_loop) outgoing: Vec<(LinkId, Message)>,
}

/// What this member knows about itself.
pub(in crate::event_loop) struct OwnState<'a> {
    pub(in crate::event_loop) replica: &'a Replica,
    /// False for a standalone server.
    pub(in crate::event_loop) is_member: bool,
    /// It counts as behind while it does not read its links because of its backlog.
    pub(in crate::event_loop) log: LogState,
    pub(in crate::event_loop) syncs: &'a Histogram,
}

impl OwnState<'_> {
    /// A member that works sends a heartbeat several times in this time.
    fn heartbeat_timeout(&self) -> Duration {
        STALL_MIN + self.replica.zab().options().tick
    }
}

/// The link to the leader or the observer master.
fn upstream(replica: &Replica) -> Option<LinkId> {
    replica.zab().learner().map(|(link, _)| link)
}

/// The links to the members that serve together with this one.
fn serving_links(replica: &Replica) -> impl Iterator<Item = LinkId> {
    let learners = replica.zab().learner_master().into_iter().flat_map(|master| master.learners());
    let synchronized = learners.filter_map(|(link, _, _, is_synchronized)| is_synchronized.then_some(link));
    synchronized.chain(upstream(replica))
}

/// The number of proposals of the current epoch that a learner has not acknowledged. `None` if it does not vote or is
/// not synchronized.
pub(in crate::event_loop) fn lag(replica: &Replica, link: LinkId) -> Option<u64> {
    let leadership = replica.zab().learner_master()?;
    let proposed = leadership.proposed();
    let acknowledged = leadership.acknowledged(link)?;
    let done = if acknowledged.epoch() == proposed.epoch() { acknowledged.counter() } else { 0 };
    Some(proposed.counter().saturating_sub(done).into())
}

impl Notices {
    /// Updates the status that the next heartbeats carry. Call it every half tick.
    pub(in crate::event_loop) fn refresh(
        &mut self,
        own: &OwnState<'_>,
        now: Duration,
        clients: u64,
        is_open: impl Fn(LinkId) -> bool,
    ) {
        self.clients = Some(clients);
        self.latency.advance(now, own.syncs, &own.replica.stats().counters.times);
        if !own.is_member {
            return;
        }
        self.neighbours.retain(|link, _| is_open(*link));
        for neighbour in self.neighbours.values_mut() {
            neighbour.has_status = false;
        }

        let encode = |members: Vec<MemberStatus>| {
            members.chunks(MEMBERS_PER_NOTICE).map(|some| Notice::Status(some.to_vec()).message()).collect()
        };
        if upstream(own.replica).is_some() {
            self.for_leader = encode(self.status_from_here_down(own, now).into_values().collect());
        }
        if own.replica.zab().learner_master().is_some() {
            self.for_learners = encode(self.member_status(own, now));
        }
    }

    fn takes_notices(&self, link: LinkId) -> bool {
        self.neighbours.get(&link).is_some_and(|neighbour| neighbour.takes_notices)
    }

    /// The status of the members that follows a heartbeat on `link`.
    pub(in crate::event_loop) fn after_heartbeat(&mut self, replica: &Replica, link: LinkId) -> Vec<Message> {
        match self.neighbours.get_mut(&link) {
            Some(neighbour) if neighbour.takes_notices && !neighbour.has_status => neighbour.has_status = true,
            _ => return Vec::new(),
        }
        if upstream(replica) == Some(link) { self.for_leader.clone() } else { self.for_learners.clone() }
    }

    /// Looks at a `PING` before ZAB does. Returns true if it was a notice. An unknown one is ignored.
    pub(in crate::event_loop) fn take(&mut self, intake: &mut Intake<'_>, link: LinkId, ping: &Message) -> bool {
        if self.clients.is_none() || !serving_links(intake.replica).any(|serving| serving == link) {
            return false;
        }

        let now = intake.now.uptime;
        let neighbour = self.neighbours.entry(link).or_default();
        neighbour.heard_at = now;
        let text = ping.operator_notice();
        neighbour.takes_notices = neighbour.takes_notices || text.is_some() || Heartbeat::of(ping).takes_notices;
        let Some(text) = text else { return false };

        match serde_json::from_str(text) {
            Ok(Notice::Status(members)) => {
                for member in members {
                    if let Some(id) = member.id {
                        neighbour.members.insert(id, (MemberStatus { host: String::new(), ..member }, now));
                    }
                }
                neighbour.members.retain(|id, _| intake.replica.zab().membership().server(ServerId(*id)).is_some());
            }
            Ok(Notice::Order(what, session)) => self.on_order(intake, what, SessionId(session), Some(link)),
            Ok(Notice::Done(what, session)) => self.on_done(intake.replica, what, SessionId(session), Some(link)),
            Err(_) => {}
        }
        true
    }

    fn broadcast(&mut self, replica: &Replica, notice: &Notice, except: Option<LinkId>) {
        for link in serving_links(replica) {
            if Some(link) != except && self.takes_notices(link) {
                self.outgoing.push((link, notice.message()));
            }
        }
    }

    /// Carries out an order, and passes it on. It came `from` a link, or from an operator here.
    pub(in crate::event_loop) fn on_order(
        &mut self,
        intake: &mut Intake<'_>,
        what: Intervention,
        session: SessionId,
        from: Option<LinkId>,
    ) {
        self.broadcast(intake.replica, &Notice::Order(what, session.0), from);
        if what == Intervention::CloseConnection {
            self.disconnection = intake.replica.clients().last_connection(session).map(|conn| (session, conn));
            return;
        }

        let tree = intake.exchange.tree.read();
        if intake.replica.end_session(&tree, intake.log, intake.now, session) {
            self.on_done(intake.replica, what, session, None);
        } else if tree.sessions().contains_key(&session)
            && upstream(intake.replica).is_some_and(|link| !self.takes_notices(link))
        {
            intake.replica.forward_end_of_session(session);
        }
    }

    pub(in crate::event_loop) fn on_done(
        &mut self,
        replica: &Replica,
        what: Intervention,
        session: SessionId,
        from: Option<LinkId>,
    ) {
        self.pending.take_if(|pending| *pending == (what, session));
        self.broadcast(replica, &Notice::Done(what, session.0), from);
    }
}

/// The table of the members.
impl Notices {
    /// All members about which this one knows something.
    pub(in crate::event_loop) fn member_status(&self, own: &OwnState<'_>, now: Duration) -> Vec<MemberStatus> {
        let mut all = self.status_from_here_down(own, now);
        let absent = |id: ServerId, role| MemberStatus { id: Some(id.0), role, ..MemberStatus::default() };

        if let Some(link) = upstream(own.replica) {
            for (id, leaders) in self.reported_on(own, link, now) {
                let MemberStatus { lag, ack_latency_us, .. } = leaders;
                let member = all.entry(id).or_insert(leaders);
                member.lag = lag;
                member.ack_latency_us = ack_latency_us;
            }

            // The link of an observer may go to a follower.
            let silent_us = self.silence_us(own, link, now);
            if silent_us.is_some() && own.replica.zab().state() == PeerState::Observing {
                all.entry(own.replica.zab().options().me.0).and_modify(|member| member.upstream_silent_us = silent_us);
            } else if let Some(leader) = own.replica.zab().leader() {
                all.entry(leader.0).or_insert(absent(leader, Role::Leader)).silent_us = silent_us;
            }
        } else if own.is_member && own.replica.is_serving() {
            // An observer may be connected to a follower.
            let knows_observers = serving_links(own.replica).all(|link| self.takes_notices(link));
            for (id, server) in own.replica.zab().membership().committed().servers() {
                if knows_observers || !server.is_observer {
                    all.entry(id.0).or_insert(absent(*id, Role::Missing));
                }
            }
        }
        all.into_values().collect()
    }

    /// This member, its learners, and theirs.
    fn status_from_here_down(&self, own: &OwnState<'_>, now: Duration) -> BTreeMap<i64, MemberStatus> {
        let mut all = BTreeMap::new();
        let learners = own.replica.zab().learner_master().into_iter().flat_map(|master| master.learners());
        for (link, id, is_observer, is_synchronized) in learners {
            all.extend(self.reported_on(own, link, now));
            let serving = if is_observer { Role::Observer } else { Role::Follower };
            let status = MemberStatus {
                id: Some(id.0),
                role: if is_synchronized { serving } else { Role::Synchronizing },
                lag: lag(own.replica, link),
                ack_latency_us: self.latency.ack_us(id, &own.replica.stats().counters.times),
                silent_us: self.silence_us(own, link, now),
                ..all.remove(&id.0).unwrap_or_default()
            };
            all.insert(id.0, status);
        }

        all.insert(own.replica.zab().options().me.0, self.own_status(own, now));
        all
    }

    fn own_status(&self, own: &OwnState<'_>, now: Duration) -> MemberStatus {
        let role = match own.replica.state() {
            _ if !own.is_member => Role::Standalone,
            Some((PeerState::Leading, _)) if !own.replica.zab().is_stale() => Role::Leader,
            Some((PeerState::Following, _)) if !own.replica.zab().is_stale() => Role::Follower,
            Some((PeerState::Observing, _)) if !own.replica.zab().is_stale() => Role::Observer,
            _ if own.replica.follows() => Role::Synchronizing,
            _ => Role::Looking,
        };
        let stall = own.log.waits_since.map(|since| now.saturating_sub(since)).filter(|stall| *stall > STALL_MIN);

        MemberStatus {
            id: own.is_member.then_some(own.replica.zab().options().me.0),
            role,
            log_latency_us: self.latency.log_us(own.syncs).max(stall.map(|stall| stall.as_micros() as u64)),
            is_log_full: own.log.is_full,
            clients: self.clients,
            conditions: self.conditions,
            ..MemberStatus::default()
        }
    }

    fn reported_on(
        &self,
        own: &OwnState<'_>,
        link: LinkId,
        now: Duration,
    ) -> impl Iterator<Item = (i64, MemberStatus)> {
        let reported = self.neighbours.get(&link).into_iter().flat_map(|neighbour| &neighbour.members);
        let fresh = reported.filter(move |(_, (_, at))| now <= *at + own.heartbeat_timeout());
        fresh.map(|(id, (member, _))| (*id, member.clone()))
    }

    fn silence_us(&self, own: &OwnState<'_>, link: LinkId, now: Duration) -> Option<u64> {
        // A member whose own disk is behind does not read its links.
        let silence = now.saturating_sub(self.neighbours.get(&link)?.heard_at);
        (silence > own.heartbeat_timeout() && !own.log.is_behind).then_some(silence.as_micros() as u64)
    }
}
