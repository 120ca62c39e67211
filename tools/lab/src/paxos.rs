//! Paxos: a majority chooses one value for each slot of a log, whatever messages are lost and whoever restarts.
//!
//! 1. A proposer takes a ballot, a number that nobody else uses, and asks all acceptors to promise that they accept
//!    nothing with a smaller one. They answer with what they have accepted so far.
//! 2. When a majority has promised, it proposes a value. **If one of them has accepted a value already, it must be
//!    the one with the largest ballot**, because a majority may have chosen it. Otherwise the proposer is free.
//!
//! A value that a majority has accepted with the same ballot is chosen. One phase 1 serves for all later slots
//! (*multi-Paxos*), so a stable leader needs only phase 2 for a write. Slot 1 alone is the single-decree protocol.
//!
//! Two proposers never make Paxos choose two values, but they can preempt each other forever (livelock). So only the
//! member with the smallest id among those believed to be alive proposes. This belief may be wrong at times.
//!
//! Sections: Lamport, *Paxos Made Simple*, 2001. Every member is proposer, acceptor and learner.
//!
//! **Not here**: removing old slots, changing the members.

use crate::member::{Answer, Id, MemberConfig, Outbox, Protocol, Write};
use crate::mutation::{self, Mutation};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

/// The number of a proposal. The proposer is part of it, so no two proposers use the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    round: u32,
    proposer: u8,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.round, self.proposer)
    }
}

/// The value that an acceptor has accepted last in each slot, and its ballot.
type Accepted = BTreeMap<u64, (Ballot, Option<Write>)>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// Phase 1a, for this slot and all later ones.
    Prepare(Ballot, u64),
    /// Phase 1b, with what was accepted in these slots.
    Promise(Ballot, Accepted),
    /// Phase 2a.
    Accept(Ballot, u64, Option<Write>),
    /// Phase 2b.
    Accepted(Ballot, u64),
    /// The acceptor has promised this larger ballot to another proposer.
    Overtaken(Ballot),
    /// The value of a slot is chosen.
    Chosen(u64, Option<Write>),
    /// The sender is alive and knows all chosen values before this slot.
    Alive(u64),
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Prepare(ballot, _) => write!(f, "PREPARE {ballot}"),
            Message::Promise(ballot, accepted) => {
                write!(f, "PROMISE {ballot}")?;
                for (slot, (ballot, value)) in accepted {
                    write!(f, ", accepted {} in slot {slot} with {ballot}", Shown(*value))?;
                }
                Ok(())
            }
            Message::Accept(ballot, slot, value) => write!(f, "ACCEPT {ballot}: {} in slot {slot}", Shown(*value)),
            Message::Accepted(ballot, slot) => write!(f, "ACCEPTED {ballot}: slot {slot}"),
            Message::Overtaken(ballot) => write!(f, "OVERTAKEN by {ballot}"),
            Message::Chosen(slot, value) => write!(f, "CHOSEN {} in slot {slot}", Shown(*value)),
            Message::Alive(next) => write!(f, "ALIVE, next slot {next}"),
        }
    }
}

/// A value, or "nothing" for a slot that only fills a gap.
struct Shown(Option<Write>);

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(write) => write!(f, "{write}"),
            None => f.write_str("nothing"),
        }
    }
}

/// A record in an acceptor's log (section 2.5: it must remember both after a failure).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// It accepts nothing with a smaller ballot.
    Promised(Ballot),
    /// It has accepted this value.
    Accepted(Ballot, u64, Option<Write>),
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Promised(ballot) => write!(f, "promised {ballot}"),
            Record::Accepted(ballot, slot, value) => {
                write!(f, "accepted {} in slot {slot} with {ballot}", Shown(*value))
            }
        }
    }
}

/// What a member does as a proposer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Proposer {
    /// Another member proposes.
    Idle,
    /// Phase 1: the promises so far.
    Preparing(BTreeMap<Id, Accepted>),
    /// Phase 2: the values proposed in open slots, and who has accepted them.
    Leading(BTreeMap<u64, (Option<Write>, BTreeSet<Id>)>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Paxos {
    config: MemberConfig,
    // The proposer.
    proposer: Proposer,
    ballot: Ballot,
    /// The next slot without a proposal.
    next: u64,
    /// Requests without a slot.
    queue: VecDeque<Write>,
    /// Requests that were proposed. Each is proposed in one slot only, so it is never chosen twice.
    proposed: BTreeMap<u64, Write>,
    ticks: u32,
    /// The ticks since each member's last heartbeat.
    silence: BTreeMap<Id, u32>,
    // The acceptor.
    promised: Ballot,
    accepted: Accepted,
    // The learner.
    chosen: BTreeMap<u64, Option<Write>>,
    /// The first slot whose value is not known to be chosen.
    open: u64,
}

/// The most slots that a member is sent at once when it lags behind.
const CATCH_UP: usize = 64;

type Out = Outbox<Message, Record>;

impl Protocol for Paxos {
    type Message = Message;
    type Record = Record;

    fn start(config: MemberConfig, log: &[Record], _: &mut Out) -> Paxos {
        let mut promised = Ballot::default();
        let mut accepted = Accepted::new();
        for record in log {
            match record {
                Record::Promised(ballot) => promised = *ballot,
                Record::Accepted(ballot, slot, value) => {
                    promised = *ballot;
                    accepted.insert(*slot, (*ballot, *value));
                }
            }
        }

        Paxos {
            config,
            proposer: Proposer::Idle,
            ballot: Ballot::default(),
            next: 1,
            queue: VecDeque::new(),
            proposed: BTreeMap::new(),
            ticks: 0,
            silence: config.others().map(|id| (id, 0)).collect(),
            promised,
            accepted,
            chosen: BTreeMap::new(),
            open: 1,
        }
    }

    fn request(&mut self, write: Write, out: &mut Out) {
        match self.proposer {
            Proposer::Idle => out.reply(write, Answer::NotLeader(self.distinguished())),
            _ => {
                self.queue.push_back(write);
                self.propose_queued(out);
            }
        }
    }

    fn message(&mut self, from: Id, message: Message, out: &mut Out) {
        match message {
            Message::Prepare(ballot, first) => self.promise(from, ballot, first, out),
            Message::Promise(ballot, accepted) => {
                if let Proposer::Preparing(promises) = &mut self.proposer
                    && ballot == self.ballot
                {
                    promises.insert(from, accepted);
                    self.lead(out);
                }
            }
            Message::Accept(ballot, slot, value) => self.accept(from, ballot, slot, value, out),
            Message::Accepted(ballot, slot) => self.on_accepted(from, ballot, slot, out),
            // Section 2.2: a proposer that is told of a larger ballot abandons its own. It tries again with a ballot
            // above that one, as long as it takes itself for the leader.
            Message::Overtaken(ballot) => {
                if ballot > self.ballot && self.proposer != Proposer::Idle {
                    self.prepare(ballot, out);
                }
            }
            Message::Chosen(slot, value) => self.learn(slot, value, out),
            Message::Alive(next) => {
                self.silence.insert(from, 0);
                for (slot, value) in self.chosen.range(next..).take(CATCH_UP) {
                    out.send(from, Message::Chosen(*slot, *value));
                }
            }
        }
    }

    /// Section 3: one member is the leader. It is the one with the smallest number that was heard of lately.
    fn tick(&mut self, out: &mut Out) {
        for ticks in self.silence.values_mut() {
            *ticks += 1;
        }
        self.ticks += 1;
        if self.ticks.is_multiple_of(self.config.heartbeat()) {
            out.broadcast(self.config.others(), Message::Alive(self.open));
        }

        let is_leader = self.distinguished() == Some(self.config.me);
        match &self.proposer {
            Proposer::Idle if is_leader && self.ticks > self.config.timeout_ticks => self.prepare(self.promised, out),
            Proposer::Idle => {}
            _ if !is_leader => {
                self.proposer = Proposer::Idle;
                let leader = self.distinguished();
                for write in self.queue.drain(..) {
                    out.reply(write, Answer::NotLeader(leader));
                }
            }
            // Messages were lost. The same ballot can be tried again.
            Proposer::Preparing(_) if self.ticks.is_multiple_of(self.config.timeout_ticks) => {
                out.broadcast(self.config.all(), Message::Prepare(self.ballot, self.open));
            }
            Proposer::Leading(open) if self.ticks.is_multiple_of(self.config.timeout_ticks) => {
                for (slot, (value, _)) in open {
                    out.broadcast(self.config.all(), Message::Accept(self.ballot, *slot, *value));
                }
            }
            _ => {}
        }
    }

    fn leads(&self) -> bool {
        matches!(self.proposer, Proposer::Leading(_))
    }

    fn is_heartbeat(message: &Message) -> bool {
        matches!(message, Message::Alive(_))
    }
}

impl Paxos {
    /// The round of its largest promise.
    pub fn round(&self) -> u32 {
        self.promised.round
    }

    /// Returns true if this member takes itself for the leader.
    pub fn proposes(&self) -> bool {
        self.proposer != Proposer::Idle
    }

    /// The member that should propose, as far as this member can tell.
    fn distinguished(&self) -> Option<Id> {
        let is_alive = |id: &Id| self.silence.get(id).is_none_or(|ticks| *ticks <= self.config.timeout_ticks);
        self.config.all().find(is_alive)
    }

    /// Phase 1a, with a ballot above `than`. Section 2.5: the ballot is in the log first, so that it is never used
    /// again after a restart.
    fn prepare(&mut self, than: Ballot, out: &mut Out) {
        self.ballot = Ballot { round: than.max(self.promised).round + 1, proposer: self.config.me.0 };
        self.proposer = Proposer::Preparing(BTreeMap::new());
        self.promised = self.ballot;
        out.append(Record::Promised(self.ballot));
        out.broadcast_durably(self.config.all(), Message::Prepare(self.ballot, self.open));
    }

    /// Phase 1b.
    fn promise(&mut self, from: Id, ballot: Ballot, first: u64, out: &mut Out) {
        if ballot < self.promised {
            out.send(from, Message::Overtaken(self.promised));
            return;
        }

        if ballot > self.promised {
            if self.promised.proposer != ballot.proposer && self.promised != Ballot::default() {
                out.send(Id(self.promised.proposer), Message::Overtaken(ballot));
            }
            self.promised = ballot;
            out.append(Record::Promised(ballot));
        }

        let accepted = self.accepted.range(first..).map(|(slot, value)| (*slot, *value)).collect();
        out.send_durably(from, Message::Promise(ballot, accepted));
    }

    /// From phase 1 to phase 2, when a majority has promised.
    fn lead(&mut self, out: &mut Out) {
        let Proposer::Preparing(promises) = &self.proposer else { return };
        if !self.config.is_majority(promises.len()) {
            return;
        }

        let mut newest = Accepted::new();
        for (slot, (ballot, value)) in promises.values().flatten() {
            let known = newest.entry(*slot).or_insert((*ballot, *value));
            *known = (*known).max((*ballot, *value));
        }
        if mutation::is_on(Mutation::AcceptedValuesAreIgnored) {
            newest.clear();
        }

        // Section 2.2, P2c, for each slot that may have a value. A slot without one gets this proposer's own earlier
        // proposal, or nothing, which lets the log go on (section 3).
        let last = newest.keys().chain(self.proposed.keys()).max().map_or(0, |last| *last);
        self.next = self.open.max(last + 1);
        self.proposer = Proposer::Leading(BTreeMap::new());
        for slot in self.open..self.next {
            let value = match newest.get(&slot) {
                Some((_, value)) => *value,
                None => self.proposed.get(&slot).copied(),
            };
            self.propose(slot, value, out);
        }

        self.propose_queued(out);
    }

    fn propose_queued(&mut self, out: &mut Out) {
        while self.leads()
            && let Some(write) = self.queue.pop_front()
        {
            let slot = self.next;
            self.next += 1;
            self.proposed.insert(slot, write);
            self.propose(slot, Some(write), out);
        }
    }

    /// Phase 2a.
    fn propose(&mut self, slot: u64, value: Option<Write>, out: &mut Out) {
        if let Proposer::Leading(open) = &mut self.proposer {
            open.insert(slot, (value, BTreeSet::new()));
            out.broadcast(self.config.all(), Message::Accept(self.ballot, slot, value));
        }
    }

    /// Phase 2b. Section 2.2, P1a: an acceptor accepts a proposal unless it has promised a larger ballot.
    fn accept(&mut self, from: Id, ballot: Ballot, slot: u64, value: Option<Write>, out: &mut Out) {
        if ballot < self.promised && !mutation::is_on(Mutation::PromisesAreBroken) {
            out.send(from, Message::Overtaken(self.promised));
            return;
        }

        self.promised = ballot;
        if self.accepted.insert(slot, (ballot, value)) != Some((ballot, value)) {
            out.append(Record::Accepted(ballot, slot, value));
        }
        out.send_durably(from, Message::Accepted(ballot, slot));
    }

    /// Section 2.3: the proposer is the distinguished learner, and tells the others when a majority has accepted.
    fn on_accepted(&mut self, from: Id, ballot: Ballot, slot: u64, out: &mut Out) {
        if ballot != self.ballot {
            return;
        }
        let Proposer::Leading(open) = &mut self.proposer else { return };
        let Some((value, acceptors)) = open.get_mut(&slot) else { return };

        acceptors.insert(from);
        if self.config.is_majority(acceptors.len()) {
            let value = *value;
            open.remove(&slot);
            out.broadcast(self.config.all(), Message::Chosen(slot, value));
        }
    }

    /// Section 2.3. Values are reported in the order of their slots.
    fn learn(&mut self, slot: u64, value: Option<Write>, out: &mut Out) {
        self.chosen.entry(slot).or_insert(value);
        while let Some(value) = self.chosen.get(&self.open) {
            out.commit(self.open, *value);
            if let Some(write) = self.proposed.remove(&self.open) {
                // The slot may have got another proposer's value. Then this write can never be chosen.
                let is_chosen = *value == Some(write);
                out.reply(write, if is_chosen { Answer::Committed } else { Answer::Aborted });
            }
            self.open += 1;
        }
    }
}
