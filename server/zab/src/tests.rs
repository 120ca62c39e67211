//! Simulates whole ensembles in one thread: elections, leaderships and learners, with links that break and
//! disks that lose what was not synced. A seed drives all choices. After every step the tests check that
//! nothing committed is lost, changed or reordered.
//!
//! A disk is a list of transactions, of which a part is durable. A link keeps its order, like TCP, and can
//! break at any time with everything in flight. Packets go through their real encoding.
//!
//! **Not here**: the real log and its files, sessions and requests, time (only elections have time here).

#![expect(clippy::disallowed_methods, reason = "the environment sets the number of seeds")]

use super::committed_log::CommittedLog;
use super::election::{Elected, Election, ElectionTimeouts, Outbox};
use super::leadership::{self, Leadership, LinkId};
use super::learner::{self, Learner};
use super::log_range::{LogRange, LogRangeWalk};
use super::message::{MemberEpochs, Message};
use super::*;
use bytes::Bytes;
use corral_engine::txnlog::Durable;
use corral_proto::peer::{Notification, Packet, PacketKind, Parsed, PeerState};
use corral_proto::{Jute, ServerId, Zxid};
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

type Entry = (Zxid, Bytes);

#[derive(Default)]
struct Disk {
    log: Vec<Entry>,
    /// The number of log entries that survive a crash.
    durable: usize,
    accepted: u32,
    current: u32,
}

impl Disk {
    fn last(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid)
    }

    fn epochs(&self) -> MemberEpochs {
        MemberEpochs { accepted: self.accepted, current: self.current, last: self.last() }
    }
}

enum Role {
    Down,
    Looking,
    /// Elected this leader, but is not connected yet. The number of tries left.
    Seeking(ServerId, u32),
    Following(Learner, LinkId),
    Leading(Box<Leadership>),
}

struct SimMember {
    id: ServerId,
    is_observer: bool,
    disk: Disk,
    role: Role,
    election: Election,
}

struct Link {
    leader: usize,
    learner: usize,
    to_leader: VecDeque<Message>,
    to_learner: VecDeque<Message>,
    /// The contents of the snapshots in flight to the learner.
    snapshots: VecDeque<Vec<Entry>>,
    /// A snapshot or a range of the log is on its way to the learner.
    streams: bool,
    /// The log does not have the range that the leader was reading for this learner. Nothing more is sent,
    /// and the leader closes the link.
    fails: bool,
    /// Some of the range was sent before that.
    is_begun: bool,
}

struct Cluster {
    seed: u64,
    random: SmallRng,
    now: Duration,
    ensemble: Arc<Ensemble>,
    members: Vec<SimMember>,
    links: BTreeMap<LinkId, Link>,
    next_link: u64,
    notifications: Vec<(usize, usize, Notification<'static>)>,
    /// Everything that was ever reported as committed, in order.
    committed: Vec<Entry>,
    established: BTreeSet<u32>,
    faults: bool,
    /// The side of each member during a partition. Only members on the same side receive each other's
    /// messages.
    sides: Vec<u8>,
    /// Once faults are off, proposals stop when more than this many transactions are committed.
    enough: usize,
    counts: BTreeMap<&'static str, u64>,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        let mut random = SmallRng::seed_from_u64(seed);
        let (voters, observers) = (random.random_range(1..=5), random.random_range(0..=1));
        let all = |from, count| (from..from + count).map(ServerId);
        let equal = |id| (id, ensemble::Voter { weight: 1, group: None });
        let ensemble = Ensemble::new(all(1, voters).map(equal), all(1 + voters, observers)).unwrap();
        let ensemble = Arc::new(ensemble);
        let members = all(1, voters + observers).map(|id| SimMember {
            id,
            is_observer: !ensemble.is_voter(id),
            disk: Disk::default(),
            role: Role::Down,
            election: Election::new(id, ensemble.clone(), ElectionTimeouts::default()),
        });
        let members = members.collect();
        Cluster {
            seed,
            random,
            now: Duration::ZERO,
            ensemble,
            members,
            links: BTreeMap::new(),
            next_link: 0,
            notifications: vec![],
            committed: vec![],
            established: BTreeSet::new(),
            faults: true,
            sides: vec![0; (voters + observers) as usize],
            enough: 0,
            counts: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn index(id: ServerId) -> usize {
        id.0 as usize - 1
    }

    /// The member leaves its role and looks for a leader. Its log becomes durable first.
    fn start_election(&mut self, index: usize) {
        self.cut_links(index);
        let member = &mut self.members[index];
        member.disk.durable = member.disk.log.len();
        member.role = Role::Looking;
        let mut out = vec![];
        member.election.start(self.now, member.disk.last(), member.disk.current.into(), &mut out);
        self.notify(index, out);
    }

    fn notify(&mut self, from: usize, out: Outbox) {
        for (to, notification) in out {
            if !self.faults || self.random.random_ratio(9, 10) {
                self.notifications.push((from, Cluster::index(to), notification));
            }
        }
    }

    /// Breaks all links of a member. The members at the other ends notice.
    fn cut_links(&mut self, index: usize) {
        let ids: Vec<LinkId> = self.links.keys().copied().collect();
        for id in ids {
            if self.links.get(&id).is_some_and(|link| link.leader == index || link.learner == index) {
                self.cut(id, index);
            }
        }
    }

    fn cut(&mut self, id: LinkId, by: usize) {
        let Some(link) = self.links.remove(&id) else { return };
        if link.leader != by {
            let mut out = vec![];
            if let Role::Leading(leadership) = &mut self.members[link.leader].role {
                leadership.disconnected(id, &mut out);
            }
            self.lead(link.leader, out);
        }
        if link.learner != by && matches!(self.members[link.learner].role, Role::Following(_, own) if own == id) {
            self.start_election(link.learner);
        }
    }

    fn crash(&mut self, index: usize) {
        self.cut_links(index);
        let member = &mut self.members[index];
        // Any prefix of what was not synced may have reached the disk. Recovery drops the rest.
        let kept = self.random.random_range(member.disk.durable..=member.disk.log.len());
        member.disk.log.truncate(kept);
        member.disk.durable = kept;
        member.role = Role::Down;
        member.election = Election::new(member.id, self.ensemble.clone(), ElectionTimeouts::default());
        self.notifications.retain(|(_, to, _)| *to != index);
        self.count("crashes");
    }

    fn elected(&mut self, index: usize, elected: Elected) {
        let member = &mut self.members[index];
        match elected.state {
            PeerState::Leading => {
                let have = member.disk.log.len();
                let at_hand = self.random.random_range(0..=have);
                let mut recent = CommittedLog::new();
                member.disk.log[have - at_hand..].iter().for_each(|(zxid, bytes)| recent.push(*zxid, bytes));
                let mut out = vec![];
                let (epochs, ensemble) = (member.disk.epochs(), self.ensemble.clone());
                let leadership = Leadership::new(member.id, ensemble, epochs, recent, &mut out);
                member.role = Role::Leading(Box::new(leadership));
                self.count("leaderships");
                self.lead(index, out);
            }
            _ => member.role = Role::Seeking(elected.vote.leader, 5),
        }
    }

    fn seek(&mut self, index: usize) {
        let Role::Seeking(leader, tries) = self.members[index].role else { return };
        let at = Cluster::index(leader);
        if !matches!(self.members[at].role, Role::Leading(_)) || self.sides[at] != self.sides[index] {
            match tries {
                0 => self.start_election(index),
                _ => self.members[index].role = Role::Seeking(leader, tries - 1),
            }
            return;
        }
        let id = LinkId(self.next_link);
        self.next_link += 1;
        let Role::Leading(leadership) = &mut self.members[at].role else { unreachable!() };
        leadership.connected(id);
        let link = Link {
            leader: at,
            learner: index,
            to_leader: VecDeque::new(),
            to_learner: VecDeque::new(),
            snapshots: VecDeque::new(),
            streams: false,
            fails: false,
            is_begun: false,
        };
        self.links.insert(id, link);
        let mut out = vec![];
        let member = &mut self.members[index];
        let learner = Learner::new(member.id, member.is_observer, member.disk.epochs(), &mut out);
        member.role = Role::Following(learner, id);
        self.follow(index, out);
    }

    /// Carries out the instructions of a leader.
    fn lead(&mut self, index: usize, actions: Vec<leadership::LeaderAction>) {
        for action in actions {
            let disk = &mut self.members[index].disk;
            match action {
                leadership::LeaderAction::Send(id, message) => {
                    if let Some(link) = self.links.get_mut(&id).filter(|link| !link.fails) {
                        link.to_learner.push_back(encoded(message));
                    }
                }
                leadership::LeaderAction::SendLogRange(id, log_range) => self.read_log(index, id, log_range),
                leadership::LeaderAction::Snapshot(id, upto) => {
                    let entries = disk.log.iter().filter(|(zxid, _)| *zxid <= upto).cloned().collect();
                    self.count("snapshots");
                    if let Some(link) = self.links.get_mut(&id) {
                        link.to_learner.push_back(Message::about(PacketKind::Snap, upto));
                        link.snapshots.push_back(entries);
                        link.streams = true;
                    }
                }
                leadership::LeaderAction::Promise(epoch) => disk.accepted = epoch,
                leadership::LeaderAction::AdoptEpoch(epoch) => disk.current = epoch,
                leadership::LeaderAction::Serve(epoch) => {
                    let is_newest = self.established.last().is_none_or(|last| epoch > *last);
                    assert!(self.established.insert(epoch), "seed {}: epoch {epoch} was established twice", self.seed);
                    let log = &self.members[index].disk.log;
                    // A late leader that does not know its successor yet has only a part of the committed
                    // transactions.
                    let (longer, shorter) = if is_newest { (log, &self.committed) } else { (&self.committed, log) };
                    assert!(
                        longer.starts_with(shorter),
                        "seed {}: the leader of epoch {epoch} lacks committed transactions\n{}",
                        self.seed,
                        self.describe()
                    );
                    self.committed = longer.clone();
                    self.members[index].election.established(epoch.into());
                }
                leadership::LeaderAction::Commit(upto) => self.check_committed(index, upto),
                leadership::LeaderAction::GiveUp(_) => {
                    self.count("given up");
                    return self.start_election(index);
                }
                leadership::LeaderAction::Drop(id, _) => {
                    self.count("dropped");
                    self.cut(id, index);
                }
                leadership::LeaderAction::Pass(..) => {}
            }
        }
    }

    /// Sends a learner a range of a leader's log. The start of the log was deleted up to some point,
    /// sometimes too far.
    fn read_log(&mut self, index: usize, id: LinkId, log_range: LogRange) {
        let Disk { log, durable, .. } = &self.members[index].disk;
        let known = log[..*durable].iter().take_while(|(zxid, _)| *zxid <= log_range.have).count();
        let from = self.random.random_range(0..=known);
        let breaks_at = self.random.random_ratio(1, 5).then(|| self.random.random_range(from..=*durable));
        let after = from.checked_sub(1).map_or(Zxid::ZERO, |at| log[at].0);
        let (mut walk, mut sent) = (LogRangeWalk::new(log_range, after), vec![]);
        let mut went = Ok(());
        for (at, (zxid, bytes)) in log[..*durable].iter().enumerate().skip(from) {
            let step = match walk.next(*zxid, bytes) {
                Ok(step) if breaks_at != Some(at) => step,
                other => {
                    went = other.and(Err("the log was deleted".to_owned()));
                    break;
                }
            };
            sent.extend(step.first);
            if step.send {
                sent.push(Message::with(PacketKind::Proposal, *zxid, bytes.clone()));
                sent.push(Message::about(PacketKind::Commit, *zxid));
            }
        }
        let went = went.and_then(|()| walk.end()).map(|first| sent.extend(first));
        self.count(if went.is_ok() { "from the log" } else { "not from the log" });
        if let Some(link) = self.links.get_mut(&id) {
            (link.fails, link.streams) = (went.is_err(), went.is_ok());
            // The range is sent in pieces.
            link.is_begun = !sent.is_empty() && (went.is_ok() || self.random.random());
            if link.is_begun {
                link.to_learner.extend(sent.into_iter().map(encoded));
            }
        }
    }

    /// Carries out the instructions of a learner.
    fn follow(&mut self, index: usize, actions: Vec<learner::LearnerAction>) {
        for action in actions {
            let member = &mut self.members[index];
            let Role::Following(learner, id) = &mut member.role else { return };
            match action {
                learner::LearnerAction::Send(message) => {
                    if let Some(link) = self.links.get_mut(id) {
                        link.to_leader.push_back(encoded(message));
                    }
                }
                learner::LearnerAction::Promise(epoch) => {
                    assert!(epoch > member.disk.accepted, "a member promises only newer epochs");
                    member.disk.accepted = epoch;
                }
                learner::LearnerAction::AdoptEpoch(epoch) => {
                    assert!(epoch <= member.disk.accepted && epoch >= member.disk.current);
                    assert!(
                        epoch == member.disk.accepted || member.is_observer,
                        "a voter adopts only the epoch that it has promised"
                    );
                    member.disk.current = epoch;
                }
                learner::LearnerAction::Truncate(to) => {
                    member.disk.log.retain(|(zxid, _)| *zxid <= to);
                    assert_eq!(member.disk.last(), to, "the learner has the transaction that it truncates to");
                    member.disk.durable = member.disk.log.len();
                    self.count("truncations");
                }
                learner::LearnerAction::Load(_) => {
                    let entries = self.links.get_mut(id).and_then(|link| link.snapshots.pop_front());
                    member.disk.log = entries.expect("a snapshot is in flight");
                    member.disk.durable = member.disk.log.len();
                    learner.loaded();
                }
                learner::LearnerAction::Append(zxid, bytes) => {
                    assert!(zxid > member.disk.last(), "seed {}: {zxid} is appended twice", self.seed);
                    member.disk.log.push((zxid, bytes));
                }
                learner::LearnerAction::Commit(upto) => self.check_committed(index, upto),
                learner::LearnerAction::CatchUp(_) => {}
                learner::LearnerAction::Serve => {
                    member.election.established(learner.epoch().into());
                    self.count("served");
                }
                learner::LearnerAction::Verify(..) => unreachable!("these leaders have no tree, and send no digest"),
                learner::LearnerAction::Pass(_) => {}
                learner::LearnerAction::Leave(_) => {
                    self.count("left");
                    return self.start_election(index);
                }
            }
        }
    }

    /// A member was told that its log is committed up to here. (A learner may be told before the leader's own
    /// disk has it.)
    fn check_committed(&mut self, index: usize, upto: Zxid) {
        let seed = self.seed;
        let disk = &self.members[index].disk;
        let known: Vec<Entry> = disk.log.iter().filter(|(zxid, _)| *zxid <= upto).cloned().collect();
        let leads = matches!(self.members[index].role, Role::Leading(_));
        assert!(leads || disk.durable >= known.len(), "seed {seed}: a transaction is applied before it is durable");
        let common = known.len().min(self.committed.len());
        assert!(
            known[..common] == self.committed[..common],
            "seed {seed}: the log differs from the committed transactions"
        );
        if known.len() > self.committed.len() {
            let (new, _) = known.last().expect("it is not empty");
            let has = |voter: ServerId| {
                let disk = &self.members[Cluster::index(voter)].disk;
                disk.log[..disk.durable].iter().any(|(zxid, _)| zxid == new)
            };
            let is_quorum = self.ensemble.is_quorum(has);
            assert!(is_quorum, "seed {seed}: {new} is committed without a quorum\n{}", self.describe());
            self.count("commits");
            self.committed = known;
        }
    }

    /// Starts a new partition, or ends it. Half of the time all members reach each other.
    fn divide(&mut self) {
        let divided = self.faults && self.random.random();
        for side in &mut self.sides {
            *side = u8::from(divided && self.random.random());
        }
    }

    fn step(&mut self) {
        if self.random.random_ratio(1, 150) {
            self.divide();
        }
        let index = self.random.random_range(0..self.members.len());
        match self.random.random_range(0..100) {
            0..40 => self.deliver(),
            40..60 => self.sync(index),
            60..75 => self.deliver_vote(),
            75..83 => self.propose(index),
            83..90 => self.seek(index),
            90..94 => self.pass_time(),
            94..96 if matches!(self.members[index].role, Role::Down) => self.start_election(index),
            96..98 if self.faults => {
                if let Some(id) = self.links.keys().copied().choose(&mut self.random) {
                    self.cut(id, usize::MAX);
                }
            }
            98 if self.faults && self.random.random_ratio(1, 2) && !matches!(self.members[index].role, Role::Down) => {
                // Sometimes the power fails for all members at once.
                let all = self.random.random_ratio(1, 10);
                let doomed = if all { 0..self.members.len() } else { index..index + 1 };
                doomed.for_each(|index| self.crash(index));
            }
            99 => self.give_up(index),
            _ => {}
        }
    }

    /// Delivers one packet of one link.
    fn deliver(&mut self) {
        let Some(id) = self.links.keys().copied().choose(&mut self.random) else { return };
        let up = self.random.random();
        let link = self.links.get_mut(&id).expect("chosen just now");
        let (leader, learner) = (link.leader, link.learner);
        if self.sides[leader] != self.sides[learner] {
            return;
        }
        if up {
            let Some(message) = link.to_leader.pop_front() else { return };
            let mut out = vec![];
            let SimMember { role, disk, .. } = &mut self.members[leader];
            if let Role::Leading(leadership) = role {
                let reach = (0..=disk.log.len()).choose(&mut self.random);
                leadership.set_log_reach(reach.map(|at| at.checked_sub(1).map_or(Zxid::ZERO, |at| disk.log[at].0)));
                leadership.on_message(id, message, &mut out);
            }
            self.lead(leader, out);
        } else if link.streams && (link.to_learner.is_empty() || self.random.random()) {
            link.streams = false;
            let mut out = vec![];
            if let Role::Leading(leadership) = &mut self.members[leader].role {
                leadership.streamed(id, &mut out);
            }
            self.lead(leader, out);
        } else {
            let Some(message) = link.to_learner.pop_front() else {
                if std::mem::take(&mut link.fails) {
                    let is_begun = link.is_begun;
                    let mut out = vec![];
                    if let Role::Leading(leadership) = &mut self.members[leader].role {
                        match is_begun {
                            true => leadership.log_failed(id),
                            false => leadership.log_lacks(id, &mut out),
                        }
                    }
                    self.lead(leader, out);
                    if is_begun {
                        self.cut(id, usize::MAX);
                    }
                }
                return;
            };
            let mut out = vec![];
            if let Role::Following(machine, _) = &mut self.members[learner].role {
                machine.on_message(message, &mut out);
            }
            self.follow(learner, out);
        }
    }

    /// A disk completes some of its writes.
    fn sync(&mut self, index: usize) {
        let member = &mut self.members[index];
        if member.disk.durable == member.disk.log.len() {
            return;
        }
        member.disk.durable = self.random.random_range(member.disk.durable + 1..=member.disk.log.len());
        let durable = Durable::simulated(member.disk.log[member.disk.durable - 1].0);
        match &mut member.role {
            Role::Leading(leadership) => {
                let mut out = vec![];
                leadership.durable(durable, &mut out);
                self.lead(index, out);
            }
            Role::Following(learner, _) => {
                let mut out = vec![];
                learner.durable(durable, &mut out);
                self.follow(index, out);
            }
            _ => {}
        }
    }

    fn deliver_vote(&mut self) {
        let Some(at) = (0..self.notifications.len()).choose(&mut self.random) else { return };
        let (from, to, notification) = self.notifications[at];
        if self.sides[from] != self.sides[to] {
            return;
        }
        self.notifications.swap_remove(at);
        if matches!(self.members[to].role, Role::Down) {
            let gone = self.members[to].id;
            return self.members[from].election.has_gone(self.now, gone);
        }
        let mut out = vec![];
        let from = self.members[from].id;
        let elected = self.members[to].election.on_notification(self.now, from, &notification, &mut out);
        self.notify(to, out);
        elected.into_iter().for_each(|elected| self.elected(to, elected));
    }

    fn pass_time(&mut self) {
        if self.notifications.len() > 10 * self.members.len() {
            // Messages are usually faster than time-outs.
            return;
        }
        let looking = self.members.iter().filter(|member| matches!(member.role, Role::Looking));
        let Some(deadline) = looking.filter_map(|member| member.election.deadline()).min() else { return };
        self.now = self.now.max(deadline);
        for index in 0..self.members.len() {
            if matches!(self.members[index].role, Role::Looking) {
                let mut out = vec![];
                let elected = self.members[index].election.tick(self.now, &mut out);
                self.notify(index, out);
                elected.into_iter().for_each(|elected| self.elected(index, elected));
            }
        }
    }

    fn propose(&mut self, index: usize) {
        let tag: u32 = self.random.random();
        if !self.faults && self.committed.len() > self.enough {
            return;
        }
        let member = &mut self.members[index];
        let Role::Leading(leadership) = &mut member.role else { return };
        if !leadership.is_established() {
            return;
        }
        let zxid = leadership.assign_zxid(u32::MAX).expect("no simulation uses up an epoch");
        // No two leaders ever propose the same bytes.
        let bytes = Bytes::from(format!("{zxid} by {} {tag}", member.id));
        let mut out = vec![];
        member.disk.log.push((zxid, bytes.clone()));
        leadership.propose(zxid, bytes.into(), &mut out);
        self.lead(index, out);
    }

    /// A leader without a quorum, or a learner that is cut off, gives up after some time.
    fn give_up(&mut self, index: usize) {
        let gives_up = match &self.members[index].role {
            Role::Leading(leadership) if leadership.is_established() => {
                !leadership.has_quorum() && self.random.random_ratio(1, 4)
            }
            // For example, its followers had promised the epoch on an earlier link. That does not count
            // again.
            Role::Leading(_) => self.random.random_ratio(1, 10),
            Role::Following(learner, id) => {
                let is_cut_off = self.links.get(id).is_none_or(|link| self.sides[link.leader] != self.sides[index]);
                (is_cut_off || !learner.serves()) && self.random.random_ratio(1, 10)
            }
            _ => false,
        };
        if gives_up {
            self.start_election(index);
        }
    }

    /// Returns true if all members are up, there is one leader, and all logs are equal and durable.
    fn is_calm(&self) -> bool {
        let leaders = self.members.iter().filter(|member| match &member.role {
            Role::Leading(leadership) => leadership.is_established(),
            _ => false,
        });
        let serves = |member: &SimMember| match &member.role {
            Role::Leading(leadership) => leadership.is_established(),
            Role::Following(learner, _) => learner.serves(),
            _ => false,
        };
        leaders.count() == 1
            && self.members.iter().all(|member| {
                serves(member) && member.disk.log == self.committed && member.disk.durable == self.committed.len()
            })
    }

    fn describe(&self) -> String {
        let role = |member: &SimMember| match &member.role {
            Role::Down => "down".to_owned(),
            Role::Looking => format!("looking, {:?}", member.election.vote()),
            Role::Seeking(leader, _) => format!("seeking {leader}"),
            Role::Following(learner, link) => format!("following over {link:?}: {learner:?}"),
            Role::Leading(leadership) => format!("leading: {leadership:?}"),
        };
        let line = |member: &SimMember| {
            let Disk { log, durable, accepted, current } = &member.disk;
            format!("{}: {accepted}/{current}, {durable} of {} durable, {}\n", member.id, log.len(), role(member))
        };
        self.members.iter().map(line).collect::<String>() + &format!("{} notifications", self.notifications.len())
    }

    fn run(&mut self, steps: usize) {
        (0..steps).for_each(|_| self.step());
        self.faults = false;
        self.divide();
        // From here on no message is lost. Time-outs make up for earlier losses. At least one more
        // transaction must be committed.
        let before = self.committed.len();
        self.enough = before;
        let mut steps_left = 200_000;
        while !self.is_calm() || self.committed.len() == before {
            self.step();
            steps_left -= 1;
            assert!(steps_left > 0, "seed {}: the ensemble does not recover\n{}", self.seed, self.describe());
        }
    }
}

/// Encodes a packet for the wire and decodes it again.
fn encoded(message: Message) -> Message {
    let Message { kind, zxid, data, .. } = message;
    let bytes = Packet { kind, zxid, data: data.as_deref(), auth: None }.to_vec();
    let Ok(Parsed::Complete(packet, used)) = Packet::parse(&bytes, 1 << 20) else {
        panic!("{kind:?} cannot be decoded")
    };
    assert_eq!(used, bytes.len());
    Message::new(packet.kind, packet.zxid, packet.data.map(Bytes::copy_from_slice))
}

/// `CORRAL_ZAB_SEEDS` sets the number of seeds, `CORRAL_ZAB_SEED` the first one.
#[test]
fn committed_transactions_are_never_lost_and_the_ensemble_recovers() {
    let number = |name: &str, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let (first, seeds) = (number("CORRAL_ZAB_SEED", 0), number("CORRAL_ZAB_SEEDS", 1000));
    let mut counts: BTreeMap<&'static str, u64> = BTreeMap::new();
    for seed in first..first + seeds {
        let mut cluster = Cluster::new(seed);
        cluster.run(3000);
        cluster.counts.into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
    }
    println!("{seeds} seeds: {counts:?}");
    for what in
        ["commits", "crashes", "leaderships", "snapshots", "from the log", "not from the log", "truncations", "served"]
    {
        assert!(seeds < 100 || counts.get(what).is_some_and(|count| *count > 0), "{what} never happened: {counts:?}");
    }
}
