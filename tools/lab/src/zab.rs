//! ZAB, run by the code of Corral's server: [`Election`], [`Leadership`] and [`Learner`].
//!
//! 1. **Election**: members exchange votes until a majority names the one with the newest history.
//! 2. **Discovery**: that member starts an *epoch* later than all that a majority has promised.
//! 3. **Synchronization**: it makes the others' histories equal to its own. What they have beyond it is cut off. When
//!    a majority has the history on its disks, all of it is committed.
//! 4. **Broadcast**: the leader proposes, the others acknowledge what is on their disks, and a majority commits.
//!
//! This file only connects the server's state machines to a network and a log. They expect connections like TCP's, in
//! order and without gaps, so it also numbers the packets of each `Link` and closes a link that has fallen silent.
//!
//! Paper: Junqueira, Reed, Serafini, *Zab: High-performance broadcast for primary-backup systems*, 2011.
//!
//! **Not here**: the protocol, which is in `server/src/consensus`.

use crate::member::{Answer, Id, MemberConfig, Outbox, Protocol, Write};
use bytes::Bytes;
use corral_engine::txnlog::Durable;
use corral_proto::peer::{Notification, PacketKind};
use corral_proto::{ServerId, Zxid};
use corral_server::consensus::Ensemble;
use corral_server::consensus::committed_log::CommittedLog;
use corral_server::consensus::election::{Elected, Election, ElectionTimeouts};
use corral_server::consensus::leadership::{LeaderAction, Leadership, LinkId};
use corral_server::consensus::learner::{Learner, LearnerAction};
use corral_server::consensus::message::{MemberEpochs, Message as Packet};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A transaction: its zxid and the write.
type Txn = (Zxid, Write);

/// What members send to each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A vote of the election.
    Vote(Notification<'static>),
    /// The packet with this number on a link.
    Packet(u64, u32, Body),
    /// The link is closed.
    Closed(u64),
}

/// A packet between a learner and its leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// A packet of the server's protocol.
    Packet(Packet),
    /// A snapshot of everything up to a transaction.
    Snapshot(Zxid, Vec<Txn>),
    /// Keeps the link alive.
    Ping,
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Vote(Notification { vote, state, .. }) => {
                let state = format!("{state:?}").to_lowercase();
                write!(f, "VOTE for {} with {}, {state}", vote.leader, Shown(vote.zxid))
            }
            Message::Packet(.., Body::Packet(packet)) => {
                f.write_str(&format!("{:?}", packet.kind).to_uppercase())?;
                match packet.kind {
                    PacketKind::UpToDate => Ok(()),
                    PacketKind::Proposal => write!(f, " {} {}", Shown(packet.zxid), decode(packet.bytes())),
                    _ => write!(f, " {}", Shown(packet.zxid)),
                }
            }
            Message::Packet(.., Body::Snapshot(upto, _)) => write!(f, "SNAP {}", Shown(*upto)),
            Message::Packet(.., Body::Ping) => f.write_str("PING"),
            Message::Closed(_) => f.write_str("connection closed"),
        }
    }
}

/// A zxid as epoch and counter.
struct Shown(Zxid);

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0.epoch(), self.0.counter())
    }
}

/// A record on the disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Never to follow the leader of an earlier epoch.
    Promised(u32),
    /// The epoch of this member's history.
    Adopted(u32),
    /// A transaction.
    Txn(Txn),
    /// The history ends here.
    Truncated(Zxid),
    /// A snapshot replaces the history.
    Replaced(Vec<Txn>),
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Promised(epoch) => write!(f, "promised epoch {epoch}"),
            Record::Adopted(epoch) => write!(f, "history of epoch {epoch}"),
            Record::Txn((zxid, write)) => write!(f, "txn {} {write}", Shown(*zxid)),
            Record::Truncated(zxid) => write!(f, "cut back to {}", Shown(*zxid)),
            Record::Replaced(txns) => write!(f, "snapshot of {} txns", txns.len()),
        }
    }
}

fn encode(write: Write) -> Bytes {
    Bytes::from([write.key.to_be_bytes(), write.value.to_be_bytes()].concat())
}

fn decode(bytes: &[u8]) -> Write {
    let number = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
    Write { key: number(0), value: number(4) }
}

/// One end of a connection. It passes packets on in order, each once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Link {
    peer: Id,
    id: u64,
    sent: u32,
    received: u32,
    early: BTreeMap<u32, Body>,
    /// Ticks since the last packet that was in order.
    silence: u32,
}

impl Link {
    fn new(peer: Id, id: u64) -> Link {
        Link { peer, id, sent: 0, received: 0, early: BTreeMap::new(), silence: 0 }
    }

    fn send(&mut self, body: Body) -> Message {
        self.sent += 1;
        Message::Packet(self.id, self.sent - 1, body)
    }

    fn receive(&mut self, number: u32, body: Body) -> Vec<Body> {
        if number >= self.received {
            self.early.insert(number, body);
        }
        let mut ready = Vec::new();
        while let Some(body) = self.early.remove(&self.received) {
            (self.received, self.silence) = (self.received + 1, 0);
            ready.push(body);
        }
        ready
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Role {
    /// The elected leader, if the election is over and only this member's own disk is not ready.
    Looking(Option<Id>),
    Leading(Box<Leadership>, BTreeMap<LinkId, Link>),
    Following(Box<Learner>, Link),
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Zab {
    config: MemberConfig,
    ensemble: Arc<Ensemble>,
    election: Election,
    role: Role,
    log: Vec<Txn>,
    accepted: u32,
    current: u32,
    /// Nothing leaves this member before so many records are durable.
    barrier: u64,
    /// Transactions that are not durable yet, with the number of their record.
    unflushed: VecDeque<(u64, Zxid)>,
    committed: usize,
    clients: BTreeMap<Zxid, Write>,
    /// Ticks since the start, and since the last change of the role.
    ticks: u32,
    in_role: u32,
    /// The newest link of each learner, and the number of links that this member opened.
    newest: BTreeMap<Id, u64>,
    opened: u32,
}

type Out = Outbox<Message, Record>;

/// The server's election counts in time, not in ticks.
const TICK: Duration = Duration::from_millis(10);

fn server(id: Id) -> ServerId {
    ServerId(id.0.into())
}

fn member(id: ServerId) -> Id {
    Id(id.0 as u8)
}

impl Protocol for Zab {
    type Message = Message;
    type Record = Record;

    fn start(config: MemberConfig, log: &[Record], out: &mut Out) -> Zab {
        let ensemble = Arc::new(Ensemble::of_equals(config.all().map(server)));
        let timeouts = ElectionTimeouts {
            finish: TICK * (config.timeout_ticks / 3),
            repeat_min: TICK * config.timeout_ticks,
            repeat_max: TICK * config.timeout_ticks * 4,
        };
        let mut zab = Zab {
            config,
            election: Election::new(server(config.me), corral_server::consensus::Membership::of(&ensemble), timeouts),
            ensemble,
            role: Role::Looking(None),
            log: Vec::new(),
            accepted: 0,
            current: 0,
            barrier: 0,
            unflushed: VecDeque::new(),
            committed: 0,
            clients: BTreeMap::new(),
            ticks: 0,
            in_role: 0,
            newest: BTreeMap::new(),
            opened: 0,
        };
        for record in log {
            match record {
                Record::Promised(epoch) => zab.accepted = *epoch,
                Record::Adopted(epoch) => zab.current = *epoch,
                Record::Txn(txn) => zab.log.push(*txn),
                Record::Truncated(zxid) => zab.log.truncate(zab.upto(*zxid)),
                Record::Replaced(txns) => zab.log.clone_from(txns),
            }
        }
        zab.start_election(out);
        zab
    }

    fn request(&mut self, write: Write, out: &mut Out) {
        match &mut self.role {
            Role::Leading(leadership, _) if leadership.is_established() => {
                let zxid = leadership.assign_zxid(u32::MAX).expect("no epoch is used up here");
                let mut actions = Vec::new();
                leadership.propose(zxid, encode(write).into(), &mut |link, packet| {
                    actions.push(LeaderAction::Send(link, packet))
                });
                self.clients.insert(zxid, write);
                self.append((zxid, write), out);
                self.lead(actions, out);
            }
            Role::Following(_, link) => out.reply(write, Answer::NotLeader(Some(link.peer))),
            _ => out.reply(write, Answer::NotLeader(None)),
        }
    }

    fn message(&mut self, from: Id, message: Message, out: &mut Out) {
        match message {
            Message::Vote(vote) => {
                let mut votes = Vec::new();
                let elected = self.election.on_notification(self.now(), server(from), &vote, &mut votes);
                self.vote(votes, elected, out);
            }
            Message::Packet(link, number, body) => self.packet(from, link, number, body, out),
            Message::Closed(closed) => match &mut self.role {
                // A leader that has heard of its election later than this member refuses the first link.
                Role::Following(_, link) if link.id == closed && link.received > 0 => self.start_election(out),
                Role::Leading(..) => self.disconnected(LinkId(closed), out),
                _ => {}
            },
        }
    }

    fn tick(&mut self, out: &mut Out) {
        self.begin(out);
        (self.ticks, self.in_role) = (self.ticks + 1, self.in_role + 1);
        let timeout_ticks = self.config.timeout_ticks;
        let mut votes = Vec::new();
        let elected = self.election.tick(self.now(), &mut votes);
        self.vote(votes, elected, out);
        let beats = self.ticks.is_multiple_of(self.config.heartbeat());
        let mut pings = Vec::new();
        match &mut self.role {
            Role::Looking(_) => {}
            Role::Following(_, link) => {
                link.silence += 1;
                if link.silence > timeout_ticks || self.in_role > timeout_ticks && link.received == 0 {
                    return self.start_election(out);
                }
                if link.received == 0 && self.in_role.is_multiple_of(2 * self.config.heartbeat()) {
                    self.role = Role::Looking(Some(link.peer));
                    return self.begin(out);
                }
                pings.extend(beats.then(|| (link.peer, link.send(Body::Ping))));
            }
            Role::Leading(leadership, links) => {
                links.values_mut().for_each(|link| link.silence += 1);
                let is_late = match leadership.is_established() {
                    true => !leadership.has_quorum(),
                    false => self.in_role > 3 * timeout_ticks,
                };
                if is_late {
                    return self.start_election(out);
                }
                if beats {
                    pings.extend(links.values_mut().map(|link| (link.peer, link.send(Body::Ping))));
                }
                let silent = links.iter().filter(|(_, link)| link.silence > timeout_ticks).map(|(id, _)| *id);
                silent.collect::<Vec<_>>().into_iter().for_each(|link| self.disconnected(link, out));
            }
        }
        pings.into_iter().for_each(|(to, ping)| out.send_after(self.barrier, to, ping));
    }

    fn flushed(&mut self, out: &mut Out) {
        let mut upto = None;
        while let Some((_, zxid)) = self.unflushed.pop_front_if(|(record, _)| *record <= out.durable()) {
            upto = Some(Durable::simulated(zxid));
        }
        match (&mut self.role, upto) {
            (Role::Leading(leadership, _), Some(upto)) => {
                let mut actions = Vec::new();
                leadership.durable(upto, &mut actions);
                self.lead(actions, out);
            }
            (Role::Following(learner, _), Some(upto)) => {
                let mut actions = Vec::new();
                learner.durable(upto, &mut actions);
                self.follow(actions, None, out);
            }
            _ => self.begin(out),
        }
    }

    fn leads(&self) -> bool {
        matches!(&self.role, Role::Leading(leadership, _) if leadership.is_established())
    }

    fn is_heartbeat(message: &Message) -> bool {
        matches!(message, Message::Packet(.., Body::Ping))
    }
}

impl Zab {
    fn now(&self) -> Duration {
        TICK * self.ticks
    }

    /// The number of transactions up to this one.
    fn upto(&self, zxid: Zxid) -> usize {
        self.log.partition_point(|(known, _)| *known <= zxid)
    }

    /// Closes all links and looks for a leader.
    fn start_election(&mut self, out: &mut Out) {
        let closed = match std::mem::replace(&mut self.role, Role::Looking(None)) {
            Role::Looking(_) => Vec::new(),
            Role::Leading(_, links) => links.into_values().collect(),
            Role::Following(_, link) => vec![link],
        };
        closed.into_iter().for_each(|link| out.send(link.peer, Message::Closed(link.id)));
        self.unflushed.clear();
        let (last, mut votes) = (self.log.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid), Vec::new());
        self.election.start(self.now(), last, self.current.into(), &mut votes);
        self.vote(votes, None, out);
    }

    fn vote(&mut self, votes: Vec<(ServerId, Notification<'static>)>, elected: Option<Elected>, out: &mut Out) {
        votes.into_iter().for_each(|(to, vote)| out.send(member(to), Message::Vote(vote)));
        if let Some(elected) = elected {
            self.in_role = 0;
            self.role = Role::Looking(Some(member(elected.vote.leader)));
            // A learner waits for the next tick, because the leader may hear of its election a little later.
            if elected.vote.leader == server(self.config.me) {
                self.begin(out);
            }
        }
    }

    /// Leads or follows, as soon as everything in the own log is durable.
    fn begin(&mut self, out: &mut Out) {
        let Role::Looking(Some(leader)) = self.role else { return };
        if out.durable() < out.appended() {
            return;
        }
        let last = self.log.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        let epochs = MemberEpochs { accepted: self.accepted, current: self.current, last };
        if leader == self.config.me {
            let (mut history, mut actions) = (CommittedLog::new(), Vec::new());
            self.log.iter().for_each(|(zxid, write)| history.push(*zxid, &encode(*write)));
            let mut leadership = Leadership::new(
                server(leader),
                corral_server::consensus::Membership::of(&self.ensemble),
                epochs,
                history,
            );
            leadership.discover(&mut actions);
            self.role = Role::Leading(Box::new(leadership), BTreeMap::new());
            self.lead(actions, out);
        } else {
            self.opened += 1;
            let id = u64::from(self.config.me.0) << 56 | u64::from(self.config.life) << 24 | u64::from(self.opened);
            let mut actions = Vec::new();
            let learner = Learner::new(false, epochs);
            actions.push(LearnerAction::Send(learner.first_packet(server(self.config.me), Zxid::ZERO)));
            self.role = Role::Following(Box::new(learner), Link::new(leader, id));
            self.follow(actions, None, out);
        }
    }

    fn disconnected(&mut self, link: LinkId, out: &mut Out) {
        if let Role::Leading(leadership, links) = &mut self.role
            && let Some(gone) = links.remove(&link)
        {
            out.send(gone.peer, Message::Closed(gone.id));
            let mut actions = Vec::new();
            leadership.disconnected(link, &mut actions);
            self.lead(actions, out);
        }
    }

    fn packet(&mut self, from: Id, id: u64, number: u32, body: Body, out: &mut Out) {
        let link = LinkId(id);
        let bodies = match &mut self.role {
            Role::Following(_, own) if own.id == id => own.receive(number, body),
            Role::Leading(leadership, links) => {
                if number == 0 && self.newest.get(&from).is_none_or(|newest| *newest < id) {
                    self.newest.insert(from, id);
                    leadership.connected(link);
                    links.insert(link, Link::new(from, id));
                }
                match links.get_mut(&link) {
                    Some(link) => link.receive(number, body),
                    None => return out.send(from, Message::Closed(id)),
                }
            }
            _ => return out.send(from, Message::Closed(id)),
        };
        for body in bodies {
            let (packet, snapshot) = match body {
                Body::Packet(packet) => (packet, None),
                Body::Snapshot(upto, txns) => (Packet::about(PacketKind::Snap, upto), Some(txns)),
                Body::Ping => continue,
            };
            match &mut self.role {
                Role::Leading(leadership, _) => {
                    let mut actions = Vec::new();
                    leadership.on_message(link, packet, &mut actions);
                    self.lead(actions, out);
                }
                Role::Following(learner, _) => {
                    let mut actions = Vec::new();
                    learner.on_message(packet, &mut actions);
                    self.follow(actions, snapshot, out);
                }
                Role::Looking(_) => return,
            }
        }
    }

    /// Carries out what the server's leader asks for.
    fn lead(&mut self, actions: Vec<LeaderAction>, out: &mut Out) {
        for action in actions {
            match action {
                LeaderAction::Send(link, packet) => self.send(link, Body::Packet(packet), out),
                LeaderAction::Snapshot(link, upto) => {
                    let txns = self.log[..self.upto(upto)].to_vec();
                    self.send(link, Body::Snapshot(upto, txns), out);
                    if let Role::Leading(leadership, _) = &mut self.role {
                        let mut actions = Vec::new();
                        leadership.streamed(link, &mut actions);
                        self.lead(actions, out);
                    }
                }
                LeaderAction::Membership(_) | LeaderAction::HandOver(..) => {}
                LeaderAction::Promise(epoch) => self.promise(epoch, out),
                LeaderAction::AdoptEpoch(epoch) => self.adopt(epoch, out),
                LeaderAction::Serve(epoch) => {
                    self.election.established(epoch.into());
                    self.commit(self.log.len(), out);
                }
                LeaderAction::Commit(upto) => self.commit(self.upto(upto), out),
                LeaderAction::GiveUp(_) => return self.start_election(out),
                LeaderAction::Drop(link, _) => {
                    if let Role::Leading(_, links) = &mut self.role
                        && let Some(link) = links.remove(&link)
                    {
                        out.send(link.peer, Message::Closed(link.id));
                    }
                }
                LeaderAction::SendLogRange(..) => unreachable!("the log on the disk is not offered"),
                LeaderAction::Pass(..) => {}
            }
        }
    }

    /// Carries out what the server's learner asks for.
    fn follow(&mut self, actions: Vec<LearnerAction>, mut snapshot: Option<Vec<Txn>>, out: &mut Out) {
        for action in actions {
            let Role::Following(learner, link) = &mut self.role else { return };
            match action {
                LearnerAction::Send(packet) => {
                    out.send_after(self.barrier, link.peer, link.send(Body::Packet(packet)));
                }
                LearnerAction::Configuration(_) | LearnerAction::UpToDate | LearnerAction::Activate(..) => {}
                LearnerAction::Promise(epoch) => self.promise(epoch, out),
                LearnerAction::AdoptEpoch(epoch) => self.adopt(epoch, out),
                LearnerAction::Truncate(to) => {
                    self.log.truncate(self.upto(to));
                    self.append_first(Record::Truncated(to), out);
                }
                LearnerAction::Load(_) => {
                    learner.loaded();
                    self.log = snapshot.take().expect("it came with the packet");
                    self.append_first(Record::Replaced(self.log.clone()), out);
                }
                LearnerAction::Append(zxid, bytes) => self.append((zxid, decode(&bytes)), out),
                LearnerAction::Commit(upto) => self.commit(self.upto(upto), out),
                LearnerAction::Serve => {
                    let (epoch, upto) = (learner.epoch(), learner.applicable());
                    self.election.established(epoch.into());
                    self.commit(self.upto(upto), out);
                }
                LearnerAction::Leave(_) => return self.start_election(out),
                LearnerAction::Verify(..) => unreachable!("these leaders have no tree, and send no digest"),
                LearnerAction::CatchUp(_) | LearnerAction::Pass(_) => {}
            }
        }
    }

    fn send(&mut self, link: LinkId, body: Body, out: &mut Out) {
        if let Role::Leading(_, links) = &mut self.role
            && let Some(link) = links.get_mut(&link)
        {
            out.send_after(self.barrier, link.peer, link.send(body));
        }
    }

    fn promise(&mut self, epoch: u32, out: &mut Out) {
        self.accepted = epoch;
        self.append_first(Record::Promised(epoch), out);
    }

    fn adopt(&mut self, epoch: u32, out: &mut Out) {
        self.current = epoch;
        self.append_first(Record::Adopted(epoch), out);
    }

    /// Appends a record that must be durable before anything else leaves this member.
    fn append_first(&mut self, record: Record, out: &mut Out) {
        out.append(record);
        self.barrier = out.appended();
    }

    fn append(&mut self, txn: Txn, out: &mut Out) {
        self.log.push(txn);
        out.append(Record::Txn(txn));
        self.unflushed.push_back((out.appended(), txn.0));
    }

    fn commit(&mut self, upto: usize, out: &mut Out) {
        while self.committed < upto {
            let (zxid, write) = self.log[self.committed];
            self.committed += 1;
            out.commit(self.committed as u64, Some(write));
            if self.clients.remove(&zxid).is_some() {
                out.reply(write, Answer::Committed);
            }
        }
    }
}
