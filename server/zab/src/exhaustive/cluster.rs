//! A small ensemble that can be copied, compared and hashed. It runs the real leaderships and learners, and
//! simulates disks, links and crashes. It records everything that was ever committed.
//!
//! A disk is a list of transactions, of which a part is durable. A link keeps its order. Each end can be
//! closed, and the other end may still read any part of what is in flight before it notices. TCP behaves like
//! this when a process dies, a link is cut, or a time-out expires.
//!
//! Three situations of a real member have no state of their own, because no one can tell them from other
//! states:
//!
//! 1. A member that is down equals one that looks for a leader and does nothing.
//! 2. A member that gives up and crashes before its log is synced equals one that crashes at once.
//! 3. A message on which a learner does not act can be delivered at once (see [`Cluster::settle`]).
//!
//! **Invariant**: equal clusters behave alike.
//!
//! **Not here**: the properties to check ([`super::safety`]); the possible steps and their limits
//! ([`super::broadcast`]).

use super::super::Ensemble;
use super::super::committed_log::CommittedLog;
use super::super::leadership::{self, Leadership, LinkId};
use super::super::learner::{self, Learner};
use super::super::message::{MemberEpochs, Message};
use super::safety::SafetyProperty;
use bytes::Bytes;
use corral_engine::txnlog::Durable;
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(super) type Entry = (Zxid, Bytes);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    pub(super) log: Vec<Entry>,
    /// The number of log entries that survive a crash.
    pub(super) durable: usize,
    pub(super) accepted: u32,
    pub(super) current: u32,
}

impl Disk {
    pub(super) fn last(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid)
    }

    fn epochs(&self) -> MemberEpochs {
        MemberEpochs { accepted: self.accepted, current: self.current, last: self.last() }
    }

    pub(super) fn upto(&self, upto: Zxid) -> &[Entry] {
        &self.log[..self.log.partition_point(|(zxid, _)| *zxid <= upto)]
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    Looking,
    Following(Learner, LinkId),
    Leading(Box<Leadership>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModelMember {
    pub(super) disk: Disk,
    pub(super) role: Role,
    /// False while nothing has happened to this member alone. All such members are interchangeable.
    pub(super) has_begun: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Link {
    pub(super) leader: usize,
    pub(super) learner: usize,
    pub(super) to_leader: VecDeque<Message>,
    pub(super) to_learner: VecDeque<Message>,
    /// The contents of the snapshots in flight to the learner.
    snapshots: VecDeque<Vec<Entry>>,
    leader_holds: bool,
    learner_holds: bool,
}

impl Link {
    pub(super) fn carries(&self) -> bool {
        self.leader_holds && self.learner_holds
    }

    /// Returns true if the leader can notice that the link is broken.
    pub(super) fn leader_may_notice(&self) -> bool {
        self.leader_holds && !self.carries()
    }

    /// Returns true if the learner can notice that the link is broken.
    pub(super) fn learner_may_notice(&self) -> bool {
        self.learner_holds && !self.carries()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    pub(super) members: Vec<Arc<ModelMember>>,
    pub(super) links: BTreeMap<LinkId, Arc<Link>>,
    /// Everything that was ever committed, in order.
    pub(super) committed: Vec<Entry>,
    pub(super) established: BTreeSet<u32>,
    /// The first safety property that was violated, and how.
    pub(super) broken: Option<(SafetyProperty, String)>,
}

fn id(index: usize) -> ServerId {
    ServerId(index as i64 + 1)
}

impl Cluster {
    pub(super) fn new(servers: usize) -> Cluster {
        let member = Arc::new(ModelMember { disk: Disk::default(), role: Role::Looking, has_begun: false });
        Cluster {
            members: vec![member; servers],
            links: BTreeMap::new(),
            committed: vec![],
            established: BTreeSet::new(),
            broken: None,
        }
    }

    pub(super) fn ensemble(servers: usize) -> Arc<Ensemble> {
        Arc::new(Ensemble::of_equals((0..servers).map(id)))
    }

    /// An ensemble with a leader and its followers, without proposals and with nothing in flight.
    pub(super) fn established(servers: usize, ensemble: &Arc<Ensemble>) -> Cluster {
        let mut cluster = Cluster::new(servers);
        cluster.lead(0, 0, ensemble);
        (1..servers).for_each(|member| cluster.follow(member, 0));
        loop {
            cluster.settle();
            let up = cluster.links.iter().find(|(_, link)| !link.to_leader.is_empty()).map(|(id, _)| *id);
            let down = cluster.links.iter().find(|(_, link)| !link.to_learner.is_empty()).map(|(id, _)| *id);
            match (up, down) {
                (Some(link), _) => cluster.deliver_to_leader(link),
                (None, Some(link)) => cluster.deliver_to_learner(link),
                (None, None) => break,
            }
        }
        cluster.begin(0);
        cluster
    }

    /// Records that something happens to this member alone.
    pub(super) fn begin(&mut self, index: usize) {
        if !self.members[index].has_begun {
            self.member(index).has_begun = true;
        }
    }

    /// Returns true if something may happen to this member alone. Of interchangeable members, only the first
    /// one is tried.
    pub(super) fn may_begin(&self, index: usize) -> bool {
        self.members[index].has_begun || self.members[..index].iter().all(|member| member.has_begun)
    }

    pub(super) fn member(&mut self, index: usize) -> &mut ModelMember {
        Arc::make_mut(&mut self.members[index])
    }

    /// The member leaves its role and looks for a leader. Its log becomes durable first.
    pub(super) fn start_election(&mut self, index: usize) {
        self.close_all(index);
        let member = self.member(index);
        member.disk.durable = member.disk.log.len();
        member.role = Role::Looking;
    }

    /// Any prefix of what was not synced may have reached the disk. `kept` entries survive.
    pub(super) fn crash(&mut self, index: usize, kept: usize) {
        self.member(index).disk.log.truncate(kept);
        self.start_election(index);
    }

    fn close_all(&mut self, index: usize) {
        for link in self.links.values_mut() {
            if (link.leader == index && link.leader_holds) || (link.learner == index && link.learner_holds) {
                let link = Arc::make_mut(link);
                // A member never follows itself, so it has at most one end of a link.
                *(if link.leader == index { &mut link.leader_holds } else { &mut link.learner_holds }) = false;
            }
        }
    }

    /// The member believes that it was elected. `at_hand` of its newest transactions are in memory.
    pub(super) fn lead(&mut self, index: usize, at_hand: usize, ensemble: &Arc<Ensemble>) {
        let mut out = vec![];
        let member = self.member(index);
        let mut recent = CommittedLog::new();
        let log = &member.disk.log;
        log[log.len() - at_hand..].iter().for_each(|(zxid, bytes)| recent.push(*zxid, bytes));
        let epochs = member.disk.epochs();
        let leadership = Leadership::new(id(index), ensemble.clone(), epochs, recent, &mut out);
        member.role = Role::Leading(Box::new(leadership));
        self.leader_does(index, out);
    }

    /// The member believes that `leader` was elected, and connects to it.
    pub(super) fn follow(&mut self, index: usize, leader: usize) {
        // Link ids that are no longer in use are used again. This limits the number of different states.
        let first = ((leader * self.members.len() + index) * 8) as u64;
        let link = (first..).map(LinkId).find(|id| !self.links.contains_key(id)).expect("there are enough link ids");
        let Role::Leading(leadership) = &mut self.member(leader).role else {
            unreachable!("only leaders are followed")
        };
        leadership.connected(link);
        self.links.insert(
            link,
            Arc::new(Link {
                leader,
                learner: index,
                to_leader: VecDeque::new(),
                to_learner: VecDeque::new(),
                snapshots: VecDeque::new(),
                leader_holds: true,
                learner_holds: true,
            }),
        );
        let mut out = vec![];
        let member = self.member(index);
        member.role = Role::Following(Learner::new(id(index), false, member.disk.epochs(), &mut out), link);
        self.learner_does(index, out);
    }

    pub(super) fn deliver_to_leader(&mut self, id: LinkId) {
        let link = Arc::make_mut(self.links.get_mut(&id).expect("a message is in flight"));
        let message = link.to_leader.pop_front().expect("a message is in flight");
        let leader = link.leader;
        let mut out = vec![];
        let Role::Leading(leadership) = &mut self.member(leader).role else { unreachable!("its end is open") };
        leadership.on_message(id, message, &mut out);
        self.leader_does(leader, out);
    }

    pub(super) fn deliver_to_learner(&mut self, id: LinkId) {
        let link = Arc::make_mut(self.links.get_mut(&id).expect("a message is in flight"));
        let message = link.to_learner.pop_front().expect("a message is in flight");
        let index = link.learner;
        let mut out = vec![];
        let Role::Following(learner, _) = &mut self.member(index).role else { unreachable!("its end is open") };
        learner.on_message(message, &mut out);
        self.learner_does(index, out);
    }

    /// The leader notices that a link is broken. Packets in flight to it are lost.
    pub(super) fn leader_notices(&mut self, id: LinkId) {
        let link = Arc::make_mut(self.links.get_mut(&id).expect("the link exists"));
        link.leader_holds = false;
        let leader = link.leader;
        let mut out = vec![];
        if let Role::Leading(leadership) = &mut self.member(leader).role {
            leadership.disconnected(id, &mut out);
        }
        self.leader_does(leader, out);
    }

    /// The disk completes some of its writes.
    pub(super) fn sync(&mut self, index: usize, upto: usize) {
        let member = self.member(index);
        member.disk.durable = upto;
        let durable = Durable::simulated(member.disk.log[upto - 1].0);
        match &mut member.role {
            Role::Leading(leadership) => {
                let mut out = vec![];
                leadership.durable(durable, &mut out);
                self.leader_does(index, out);
            }
            Role::Following(learner, _) => {
                let mut out = vec![];
                learner.durable(durable, &mut out);
                self.learner_does(index, out);
            }
            Role::Looking => unreachable!("all that it has is durable"),
        }
    }

    pub(super) fn propose(&mut self, index: usize, bytes: Bytes) {
        let member = self.member(index);
        let Role::Leading(leadership) = &mut member.role else { unreachable!("only leaders propose") };
        let zxid = leadership.assign_zxid(u32::MAX).expect("no epoch is used up here");
        let mut out = vec![];
        member.disk.log.push((zxid, bytes.clone()));
        leadership.propose(zxid, bytes.into(), &mut out);
        self.leader_does(index, out);
    }

    fn leader_does(&mut self, index: usize, actions: Vec<leadership::LeaderAction>) {
        use leadership::LeaderAction;
        for action in actions {
            match action {
                LeaderAction::Send(id, message) => self.send_to_learner(id, message, None),
                LeaderAction::Snapshot(id, upto) => {
                    let entries = self.members[index].disk.upto(upto).to_vec();
                    self.send_to_learner(id, Message::about(PacketKind::Snap, upto), Some(entries));
                    let Role::Leading(leadership) = &mut self.member(index).role else { unreachable!("it leads") };
                    let mut out = vec![];
                    leadership.streamed(id, &mut out);
                    self.leader_does(index, out);
                }
                LeaderAction::Promise(epoch) => self.promise(index, epoch),
                LeaderAction::AdoptEpoch(epoch) => self.take_over(index, epoch),
                LeaderAction::Serve(epoch) => self.serve(index, epoch),
                LeaderAction::Commit(upto) => self.apply(index, upto),
                LeaderAction::SendLogRange(..) => unreachable!("the log is not offered to learners"),
                LeaderAction::GiveUp(_) => return self.start_election(index),
                LeaderAction::Drop(id, _) => {
                    if let Some(link) = self.links.get_mut(&id) {
                        Arc::make_mut(link).leader_holds = false;
                    }
                }
                LeaderAction::Pass(..) => {}
            }
        }
        self.commit(index);
    }

    fn send_to_learner(&mut self, id: LinkId, message: Message, snapshot: Option<Vec<Entry>>) {
        if let Some(link) = self.links.get_mut(&id).filter(|link| link.carries()) {
            let link = Arc::make_mut(link);
            link.to_learner.push_back(message);
            link.snapshots.extend(snapshot);
        }
    }

    fn learner_does(&mut self, index: usize, actions: Vec<learner::LearnerAction>) {
        use learner::LearnerAction;
        for action in actions {
            let Role::Following(_, id) = &self.members[index].role else { return };
            let id = *id;
            match action {
                LearnerAction::Send(message) => {
                    if let Some(link) = self.links.get_mut(&id).filter(|link| link.carries()) {
                        Arc::make_mut(link).to_leader.push_back(message);
                    }
                }
                LearnerAction::Promise(epoch) => self.promise(index, epoch),
                LearnerAction::AdoptEpoch(epoch) => self.take_over(index, epoch),
                LearnerAction::Truncate(to) => {
                    let disk = &mut self.member(index).disk;
                    disk.log.truncate(disk.upto(to).len());
                    disk.durable = disk.log.len();
                    if disk.last() != to {
                        self.fail(SafetyProperty::Sound, || {
                            format!("{index} must truncate to {to}, which it does not have")
                        });
                    }
                }
                LearnerAction::Load(_) => {
                    let link = Arc::make_mut(self.links.get_mut(&id).expect("the link exists"));
                    let log = link.snapshots.pop_front().expect("a snapshot is in flight");
                    let member = self.member(index);
                    (member.disk.durable, member.disk.log) = (log.len(), log);
                    let Role::Following(learner, _) = &mut member.role else { unreachable!("looked at just now") };
                    learner.loaded();
                }
                LearnerAction::Append(zxid, bytes) => {
                    let disk = &mut self.member(index).disk;
                    let is_next = zxid > disk.last();
                    disk.log.push((zxid, bytes));
                    if !is_next {
                        self.fail(SafetyProperty::Sound, || format!("{index} appends {zxid} twice"));
                    }
                }
                LearnerAction::Commit(upto) => self.apply(index, upto),
                LearnerAction::Verify(..) => unreachable!("these leaders have no tree, and send no digest"),
                LearnerAction::CatchUp(_) | LearnerAction::Serve | LearnerAction::Pass(_) => {}
                LearnerAction::Leave(_) => return self.start_election(index),
            }
        }
    }

    /// Performs the steps that make no difference to the result. A message on which a learner does not act
    /// changes only the learner's state, which ends with the link, so it can be delivered at once. Messages
    /// to a closed end are dropped.
    pub(super) fn settle(&mut self) {
        let ids: Vec<LinkId> = self.links.keys().copied().collect();
        for id in ids {
            self.settle_learner(id);
            self.settle_leader(id);
            let link = self.links.get_mut(&id).expect("the link exists");
            if !link.leader_holds && !link.to_leader.is_empty() {
                Arc::make_mut(link).to_leader.clear();
            }
            if !link.learner_holds && !link.to_learner.is_empty() {
                let link = Arc::make_mut(link);
                link.to_learner.clear();
                link.snapshots.clear();
            }
            if !link.leader_holds && !link.learner_holds {
                self.links.remove(&id);
            }
        }
    }

    fn settle_learner(&mut self, id: LinkId) {
        loop {
            let link = &self.links[&id];
            let Some(message) = link.to_learner.front().filter(|_| link.learner_holds) else { return };
            let index = link.learner;
            let Role::Following(learner, _) = &self.members[index].role else { unreachable!("its end is open") };
            let (mut after, mut out) = (learner.clone(), vec![]);
            after.on_message(message.clone(), &mut out);
            if !out.is_empty() || message.kind == PacketKind::Snap {
                return;
            }
            self.member(index).role = Role::Following(after, id);
            Arc::make_mut(self.links.get_mut(&id).expect("the link exists")).to_learner.pop_front();
        }
    }

    /// The leader ignores the second acknowledgement of an epoch.
    fn settle_leader(&mut self, id: LinkId) {
        loop {
            let link = &self.links[&id];
            let is_of_epoch = |message: &&Message| message.kind == PacketKind::Ack && message.zxid.counter() == 0;
            let Some(message) = link.to_leader.front().filter(|_| link.leader_holds).filter(is_of_epoch) else {
                return;
            };
            let Role::Leading(leadership) = &self.members[link.leader].role else { unreachable!("its end is open") };
            let (mut after, mut out) = (leadership.clone(), vec![]);
            after.on_message(id, message.clone(), &mut out);
            if !out.is_empty() || after != *leadership {
                return;
            }
            Arc::make_mut(self.links.get_mut(&id).expect("the link exists")).to_leader.pop_front();
        }
    }
}
