//! ZAB, run by the code of Corral's server: a [`ZabPeer`].
//!
//! 1. **Election**: members exchange votes until a majority names the one with the newest history.
//! 2. **Discovery**: that member starts an *epoch* later than all that a majority has promised.
//! 3. **Synchronization**: it makes the others' histories equal to its own. What they have beyond it is cut off. When
//!    a majority has the history on its disks, all of it is committed.
//! 4. **Broadcast**: the leader proposes, the others acknowledge what is on their disks, and a majority commits.
//!
//! This file only connects the peer to a network and a log. It expects connections like TCP's, in order and without
//! gaps, so this file also numbers the packets of each `Link`.
//!
//! Paper: Junqueira, Reed, Serafini, *Zab: High-performance broadcast for primary-backup systems*, 2011.
//!
//! **Not here**: the protocol, which is in `server/zab`.

use crate::member::{Answer, Id, MemberConfig, Outbox, Protocol, Write};
use bytes::Bytes;
use corral_engine::txnlog::{Durable, RecordRun};
use corral_proto::peer::{Notification, PacketKind};
use corral_proto::{Jute, ServerId, SessionId, TxnEntry, TxnHeader, Xid, Zxid};
use corral_zab::committed_log::CommittedLog;
use corral_zab::election::{BootstrapPolicy, ElectionTimeouts};
use corral_zab::message::{MemberEpochs, Message as Packet};
use corral_zab::{Action, Ensemble, LinkId, Membership, PeerOptions, Phase, UNKNOWN_ADDRESS, VoteAnnex, ZabPeer};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

/// A transaction: its zxid and the write.
type Txn = (Zxid, Write);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A vote of the election.
    Vote(Notification<'static>),
    /// The packet with this number on a link.
    Packet(u64, u32, Body),
    Closed(u64),
}

/// A packet between a learner and its leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// A packet of the server's protocol.
    Packet(Packet),
    /// A snapshot of everything up to a transaction.
    Snapshot(Zxid, Vec<Txn>),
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
                    PacketKind::UpToDate | PacketKind::Ping => Ok(()),
                    PacketKind::Proposal => write!(f, " {} {}", Shown(packet.zxid), decode(packet.bytes())),
                    _ => write!(f, " {}", Shown(packet.zxid)),
                }
            }
            Message::Packet(.., Body::Snapshot(upto, _)) => write!(f, "SNAP {}", Shown(*upto)),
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

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Never to follow the leader of an earlier epoch.
    Promised(u32),
    /// The epoch of this member's history.
    Adopted(u32),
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

/// The record of a write: a `setData` with the key and the value.
fn encode(zxid: Zxid, write: Write) -> Bytes {
    let data = [write.key.to_be_bytes(), write.value.to_be_bytes()].concat();
    let header = TxnHeader { session: SessionId(0), cxid: Xid(0), zxid, time_ms: 0 };
    let txn = corral_proto::Txn::SetData { path: "/", data: Some(&data), version: 0 };
    TxnEntry { header, txn, digest: None }.to_vec().into()
}

fn decode(record: &[u8]) -> Write {
    let Ok(corral_proto::Txn::SetData { data: Some(data), .. }) = TxnEntry::decode(record).map(|entry| entry.txn)
    else {
        unreachable!("all records are writes")
    };
    let number = |at: usize| u32::from_be_bytes(data[at..at + 4].try_into().expect("four bytes"));
    Write { key: number(0), value: number(4) }
}

/// One end of a connection. It passes packets on in order, each once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Link {
    other: Id,
    sent: u32,
    received: u32,
    early: BTreeMap<u32, Body>,
}

impl Link {
    fn new(other: Id) -> Link {
        Link { other, sent: 0, received: 0, early: BTreeMap::new() }
    }

    fn next(&mut self) -> Option<Body> {
        let body = self.early.remove(&self.received)?;
        self.received += 1;
        Some(body)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Zab {
    config: MemberConfig,
    peer: ZabPeer,
    links: BTreeMap<LinkId, Link>,
    /// First packets that have arrived during the election. A leader may hear of its election later than its followers.
    backlog: BTreeMap<Id, Message>,
    log: Vec<Txn>,
    /// The snapshot that is about to be loaded.
    snapshot: Vec<Txn>,
    /// Nothing leaves this member before so many records are durable.
    barrier: u64,
    /// Transactions that are not durable yet, with the number of their record.
    unflushed: VecDeque<(u64, Zxid)>,
    committed: usize,
    clients: BTreeMap<Zxid, Write>,
    now: Duration,
    /// The newest link of each learner, and the number of links that this member opened.
    newest: BTreeMap<Id, u64>,
    opened: u32,
}

type Out = Outbox<Message, Record>;

/// A peer counts in time, not in the lab's ticks.
const TICK: Duration = Duration::from_millis(10);

fn server(id: Id) -> ServerId {
    ServerId(id.0.into())
}

fn member(id: ServerId) -> Id {
    Id(id.0 as u8)
}

/// The number of transactions of `log` up to this one.
fn upto(log: &[Txn], zxid: Zxid) -> usize {
    log.partition_point(|(known, _)| *known <= zxid)
}

fn peer_options(config: MemberConfig) -> PeerOptions {
    let timeout = TICK * config.timeout_ticks;
    PeerOptions {
        init_limit: 3,
        sync_limit: 3,
        connect_limit: 9,
        // The lab compares the protocols as they were published, each with one timeout.
        suspicion_timeout: Duration::ZERO,
        election_timeouts: ElectionTimeouts { finish: timeout / 3, repeat_min: timeout, repeat_max: timeout * 4 },
        newcomer: BootstrapPolicy::IsNew,
        ..PeerOptions::new(server(config.me), timeout / 3)
    }
}

impl Protocol for Zab {
    type Message = Message;
    type Record = Record;

    fn start(config: MemberConfig, records: &[Record], out: &mut Out) -> Zab {
        let mut log = Vec::new();
        let mut accepted = 0;
        let mut current = 0;
        for record in records {
            match record {
                Record::Promised(epoch) => accepted = *epoch,
                Record::Adopted(epoch) => current = *epoch,
                Record::Txn(txn) => log.push(*txn),
                Record::Truncated(zxid) => log.truncate(upto(&log, *zxid)),
                Record::Replaced(txns) => log.clone_from(txns),
            }
        }

        let options = peer_options(config);
        let membership = Membership::of(&Ensemble::of_equals(config.all().map(server)));
        let epochs = MemberEpochs { accepted, current, last: log.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid) };
        let mut history = CommittedLog::new();
        for &(zxid, write) in &log {
            history.push(zxid, &encode(zxid, write));
        }

        let mut actions = Vec::new();
        let mut zab = Zab {
            config,
            peer: ZabPeer::new(options, membership, epochs, history, Duration::ZERO, &mut actions),
            links: BTreeMap::new(),
            backlog: BTreeMap::new(),
            log,
            snapshot: Vec::new(),
            barrier: 0,
            unflushed: VecDeque::new(),
            committed: 0,
            clients: BTreeMap::new(),
            now: Duration::ZERO,
            newest: BTreeMap::new(),
            opened: 0,
        };
        zab.execute(actions, out);
        zab
    }

    fn request(&mut self, write: Write, out: &mut Out) {
        if !self.leads() {
            let leader = self.peer.learner().and(self.peer.leader());
            out.reply(write, Answer::NotLeader(leader.map(member)));
            return;
        }

        let zxid = self.peer.assign_zxid(self.now, &mut Vec::new()).expect("no epoch is used up here");
        self.clients.insert(zxid, write);
        self.execute(vec![Action::Append(RecordRun::single(zxid, encode(zxid, write)))], out);
    }

    fn message(&mut self, from: Id, message: Message, out: &mut Out) {
        match message {
            Message::Vote(vote) => self.call(out, |peer, now, actions| {
                peer.on_notification(now, server(from), UNKNOWN_ADDRESS, &vote, &VoteAnnex::default(), actions)
            }),
            Message::Packet(_, 0, _) if self.peer.phase() == Phase::Election => {
                self.backlog.insert(from, message);
            }
            Message::Packet(link, number, body) => self.packet(from, LinkId(link), number, body, out),
            Message::Closed(link) => {
                self.backlog.retain(|_, first| !matches!(first, Message::Packet(id, ..) if *id == link));
                if self.links.remove(&LinkId(link)).is_some() {
                    self.call(out, |peer, now, actions| peer.lost(now, LinkId(link), "by the other end", actions));
                }
            }
        }
    }

    fn tick(&mut self, out: &mut Out) {
        self.now += TICK;
        self.call(out, ZabPeer::tick);
    }

    fn flushed(&mut self, out: &mut Out) {
        let mut last_durable = None;
        while let Some((_, zxid)) = self.unflushed.pop_front_if(|(record, _)| *record <= out.durable()) {
            last_durable = Some(zxid);
        }

        if let Some(zxid) = last_durable {
            self.call(out, |peer, now, actions| peer.durable(now, Durable::simulated(zxid), actions));
        }
    }

    fn leads(&self) -> bool {
        self.peer.accepts_proposals()
    }

    fn is_heartbeat(message: &Message) -> bool {
        matches!(message, Message::Packet(.., Body::Packet(packet)) if packet.kind == PacketKind::Ping)
    }
}

impl Zab {
    fn packet(&mut self, from: Id, link: LinkId, number: u32, body: Body, out: &mut Out) {
        let is_new = number == 0 && self.newest.get(&from).is_none_or(|newest| *newest < link.0);
        if is_new && self.peer.leadership().is_some() && link.0 >> 56 == u64::from(from.0) {
            self.newest.insert(from, link.0);
            self.links.insert(link, Link::new(from));
            self.call(out, |peer, now, actions| peer.accepted(now, link, UNKNOWN_ADDRESS, actions));
        }

        let Some(open) = self.links.get_mut(&link) else {
            out.send(from, Message::Closed(link.0));
            return;
        };
        if number >= open.received {
            open.early.insert(number, body);
        }

        while let Some(body) = self.links.get_mut(&link).and_then(Link::next) {
            let packet = match body {
                Body::Packet(packet) => packet,
                Body::Snapshot(zxid, txns) => {
                    self.snapshot = txns;
                    Packet::about(PacketKind::Snap, zxid)
                }
            };
            self.call(out, |peer, now, actions| peer.on_message(now, link, packet, actions));
        }
    }

    /// Gives the peer an input, and carries out the resulting actions.
    fn call(&mut self, out: &mut Out, input: impl FnOnce(&mut ZabPeer, Duration, &mut Vec<Action>)) {
        let mut actions = Vec::new();
        input(&mut self.peer, self.now, &mut actions);
        self.execute(actions, out);

        if self.peer.phase() != Phase::Election {
            for (from, first) in std::mem::take(&mut self.backlog) {
                self.message(from, first, out);
            }
        }
    }

    fn execute(&mut self, mut actions: Vec<Action>, out: &mut Out) {
        while !actions.is_empty() {
            for action in std::mem::take(&mut actions) {
                self.act(action, &mut actions, out);
            }
        }
    }

    /// Carries out one action. The peer may append further actions to `more`.
    fn act(&mut self, action: Action, more: &mut Vec<Action>, out: &mut Out) {
        match action {
            Action::Notify(to, vote) => out.send_after(self.barrier, member(to), Message::Vote(vote)),
            Action::Dial(to, _) => {
                self.opened += 1;
                let id = u64::from(self.config.me.0) << 56 | u64::from(self.config.life) << 24 | u64::from(self.opened);
                self.links.insert(LinkId(id), Link::new(member(to)));
                self.peer.dialed(self.now, to, Some(LinkId(id)), more);
            }
            Action::Listen(_) => self.close(|_| true, out),
            Action::Drop(link, _) => self.close(|id| id == link, out),
            Action::Send(link, packet) => self.send(link, Body::Packet(packet), out),
            Action::Snapshot(link, zxid) => {
                self.send(link, Body::Snapshot(zxid, self.log[..upto(&self.log, zxid)].to_vec()), out);
                self.peer.streamed(self.now, link, more);
            }
            Action::Promise(epoch) => self.append_first(Record::Promised(epoch), out),
            Action::AdoptEpoch(epoch) => self.append_first(Record::Adopted(epoch), out),
            Action::Append(run) => {
                for (zxid, record) in run.records() {
                    let txn = (zxid, decode(record));
                    self.log.push(txn);
                    out.append(Record::Txn(txn));
                    self.unflushed.push_back((out.appended(), zxid));
                }
                self.peer.logged(run, more);
            }
            Action::Truncate(to) => {
                let committed = self.log[..self.committed].last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
                let read = || self.log.iter().find(|(zxid, _)| *zxid == to).map(|txn| encode(to, txn.1).to_vec());
                if let Err(why) = self.peer.check_truncation(to, committed, read) {
                    return self.peer.request_snapshot(self.now, &why, more);
                }

                self.log.truncate(upto(&self.log, to));
                self.append_first(Record::Truncated(to), out);
                self.peer.truncated(to);
            }
            Action::Load(..) => {
                self.log = std::mem::take(&mut self.snapshot);
                self.append_first(Record::Replaced(self.log.clone()), out);
                self.peer.loaded();
            }
            Action::Serve => self.commit(self.peer.committed(), more, out),
            Action::Commit(zxid) => self.commit(zxid, more, out),
            Action::SendLogRange(..) | Action::Verify(..) | Action::StoreMembership(_) => {
                unreachable!("these members offer no log on the disk, have no tree, and never change")
            }
            Action::Retire(why) => panic!("no server is replaced here: {why}"),
            Action::ShowSuspicion(_) | Action::Deliver(..) | Action::Transition(_) | Action::Learn(_) => {}
        }
    }

    fn send(&mut self, link: LinkId, body: Body, out: &mut Out) {
        if let Some(open) = self.links.get_mut(&link) {
            out.send_after(self.barrier, open.other, Message::Packet(link.0, open.sent, body));
            open.sent += 1;
        }
    }

    fn close(&mut self, which: impl Fn(LinkId) -> bool, out: &mut Out) {
        for (link, open) in self.links.extract_if(.., |link, _| which(*link)) {
            out.send(open.other, Message::Closed(link.0));
        }
    }

    /// Appends a record that must be durable before anything else leaves this member.
    fn append_first(&mut self, record: Record, out: &mut Out) {
        out.append(record);
        self.barrier = out.appended();
    }

    fn commit(&mut self, last: Zxid, more: &mut Vec<Action>, out: &mut Out) {
        while self.committed < upto(&self.log, last) {
            let (zxid, write) = self.log[self.committed];
            self.committed += 1;
            out.commit(self.committed as u64, Some(write));
            if self.clients.remove(&zxid).is_some() {
                out.reply(write, Answer::Committed);
            }
        }
        self.peer.applied(self.now, last, more);
    }
}
