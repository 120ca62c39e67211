//! Two-phase commit (2PC): all members commit a transaction, or none does.
//!
//! The member that a client asks coordinates the transaction. Every member takes part in it.
//!
//! 1. The coordinator asks all to prepare. Each writes undo and redo to its log and votes.
//! 2. If all vote yes, the coordinator logs the commit. This is the moment of the decision. Then it tells all.
//!
//! A participant that has voted yes is *in doubt* until it knows the decision. It can neither commit nor abort by
//! itself, and it keeps its locks. If the coordinator dies now, the others ask each other, and if all are in doubt,
//! they wait for the coordinator to come back. This is why 2PC is called a blocking protocol.
//!
//! Sections: Bernstein, Hadzilacos, Goodman, *Concurrency Control and Recovery in Database Systems*, 1987. AC1 to AC5
//! are the rules of atomic commitment in section 7.3.
//!
//! **Not here**: acknowledgements that let the coordinator forget a decision. This one remembers all.

use crate::member::{Answer, Decision, Id, MemberConfig, Outbox, Protocol, Write};
use crate::mutation::{self, Mutation};
use crate::registers::{Registers, Undo};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A message of two-phase commit. A transaction is named by the value that it writes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// The coordinator requests a vote.
    Prepare(Write),
    /// The participant's vote. Yes is a promise to commit if told so.
    Vote(Write, bool),
    Decided(Write, bool),
    /// A participant in doubt requests the decision.
    Ask(Write),
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Prepare(write) => write!(f, "PREPARE {write}"),
            Message::Vote(write, yes) => write!(f, "VOTE {} {write}", if *yes { "yes" } else { "no" }),
            Message::Decided(write, commit) => write!(f, "{} {write}", if *commit { "COMMIT" } else { "ABORT" }),
            Message::Ask(write) => write!(f, "ASK about {write}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// This member votes yes. The record has what it needs to commit and to abort.
    Prepared(Write, Undo, Id),
    Decided(Write, bool),
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Prepared(write, undo, _) => write!(f, "prepared {write} ({undo})"),
            Record::Decided(write, commit) => write!(f, "{} {write}", if *commit { "committed" } else { "aborted" }),
        }
    }
}

/// A transaction of which this member is the coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Voting {
    yes: BTreeSet<Id>,
    is_decided: bool,
    ticks: u32,
}

/// A transaction for which this member has voted yes, and of which it does not know the decision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct InDoubt {
    undo: Undo,
    ticks: u32,
}

/// One member: a participant, and the coordinator of what its own clients request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TwoPhase {
    config: MemberConfig,
    voting: BTreeMap<Write, Voting>,
    in_doubt: BTreeMap<Write, InDoubt>,
    decided: BTreeMap<Write, bool>,
    registers: Registers,
}

type Out = Outbox<Message, Record>;

impl Protocol for TwoPhase {
    type Message = Message;
    type Record = Record;

    /// Section 7.4, recovery: a participant in doubt has to ask. A coordinator that finds no decision in its log has
    /// told nobody to commit, so it aborts.
    fn start(config: MemberConfig, log: &[Record], out: &mut Out) -> TwoPhase {
        let mut member = TwoPhase {
            config,
            voting: BTreeMap::new(),
            in_doubt: BTreeMap::new(),
            decided: BTreeMap::new(),
            registers: Registers::default(),
        };

        let mut own = Vec::new();
        for record in log {
            match record {
                Record::Prepared(write, undo, coordinator) => {
                    member.registers.redo(*write);
                    member.in_doubt.insert(*write, InDoubt { undo: *undo, ticks: config.timeout_ticks });
                    if *coordinator == config.me {
                        own.push(*write);
                    }
                }
                Record::Decided(write, commit) => member.end(*write, *commit),
            }
        }

        own.retain(|write| member.in_doubt.contains_key(write));
        for write in own {
            member.abort(write, out);
            out.broadcast_durably(config.others(), Message::Decided(write, false));
        }
        member
    }

    /// Phase 1.
    fn request(&mut self, write: Write, out: &mut Out) {
        self.voting.insert(write, Voting::default());
        out.broadcast(self.config.all(), Message::Prepare(write));
    }

    fn message(&mut self, from: Id, message: Message, out: &mut Out) {
        match message {
            Message::Prepare(write) => self.prepare(from, write, out),
            Message::Vote(write, yes) => self.count(from, write, yes, out),
            Message::Decided(write, commit) => self.learn(write, commit, out),
            Message::Ask(write) => self.answer(from, write, out),
        }
    }

    fn tick(&mut self, out: &mut Out) {
        let timeout_ticks = self.config.timeout_ticks;

        // Without all votes, the coordinator aborts.
        let mut timed_out = Vec::new();
        for (write, voting) in self.voting.iter_mut().filter(|(_, voting)| !voting.is_decided) {
            voting.ticks += 1;
            if voting.ticks > timeout_ticks {
                timed_out.push(*write);
            }
        }
        for write in timed_out {
            self.decide(write, false, out);
        }

        // The cooperative termination protocol of section 7.4: a participant in doubt asks all others.
        for (write, in_doubt) in &mut self.in_doubt {
            in_doubt.ticks += 1;
            if in_doubt.ticks > timeout_ticks {
                in_doubt.ticks = 0;
                out.broadcast(self.config.others(), Message::Ask(*write));
            }
        }
    }

    fn locked(&self) -> Vec<u32> {
        self.registers.locked()
    }
}

impl TwoPhase {
    /// Votes yes if the register is free. Before the vote leaves, the log has what is needed to keep it.
    fn prepare(&mut self, coordinator: Id, write: Write, out: &mut Out) {
        if !self.decided.contains_key(&write) && !self.in_doubt.contains_key(&write) {
            match self.registers.lock(write) {
                Some(undo) => {
                    self.in_doubt.insert(write, InDoubt { undo, ticks: 0 });
                    out.append(Record::Prepared(write, undo, coordinator));
                }
                // A member that votes no knows the decision.
                None => self.abort(write, out),
            }
        }
        out.send_durably(coordinator, Message::Vote(write, self.in_doubt.contains_key(&write)));
    }

    /// Phase 2. AC3: only if *all* vote yes, the decision can be to commit.
    fn count(&mut self, from: Id, write: Write, yes: bool, out: &mut Out) {
        let Some(voting) = self.voting.get_mut(&write).filter(|voting| !voting.is_decided) else { return };
        if yes {
            voting.yes.insert(from);
        }

        let votes = voting.yes.len();
        if votes == usize::from(self.config.members)
            || (mutation::is_on(Mutation::MajoritiesCommit) && self.config.is_majority(votes))
        {
            self.decide(write, true, out);
        } else if !yes {
            self.decide(write, false, out);
        }
    }

    /// The transaction is decided when this record is durable. Nobody is told earlier, not even the participant in
    /// this member.
    fn decide(&mut self, write: Write, commit: bool, out: &mut Out) {
        self.voting.entry(write).or_default().is_decided = true;
        out.append(Record::Decided(write, commit));
        out.broadcast_durably(self.config.all(), Message::Decided(write, commit));
    }

    /// AC2: the first decision stays.
    fn learn(&mut self, write: Write, commit: bool, out: &mut Out) {
        let own = self.voting.remove(&write);
        if !self.decided.contains_key(&write) {
            if !own.as_ref().is_some_and(|voting| voting.is_decided) {
                out.append(Record::Decided(write, commit));
            }
            self.end(write, commit);
            out.commit(write.value.into(), if commit { Decision::Commit(write) } else { Decision::Abort(write) });
        }

        if own.is_some() {
            out.reply(write, if commit { Answer::Committed } else { Answer::Aborted });
        }
    }

    /// A member that has not voted yes may abort by itself. Then it can never vote yes.
    fn abort(&mut self, write: Write, out: &mut Out) {
        out.append(Record::Decided(write, false));
        self.end(write, false);
        out.commit_durably(write.value.into(), Decision::Abort(write));
    }

    fn end(&mut self, write: Write, commit: bool) {
        self.decided.insert(write, commit);
        if let Some(InDoubt { undo, .. }) = self.in_doubt.remove(&write) {
            self.registers.end(write, undo, commit);
        }
    }

    /// A member that has not voted yet can still abort, which helps the one that asks. The abort is in its log before
    /// the answer leaves.
    fn answer(&mut self, from: Id, write: Write, out: &mut Out) {
        if self.in_doubt.contains_key(&write) || self.voting.contains_key(&write) {
            return;
        }

        if !self.decided.contains_key(&write) {
            self.abort(write, out);
        }
        out.send_durably(from, Message::Decided(write, self.decided[&write]));
    }
}
