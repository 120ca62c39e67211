//! Three-phase commit (3PC): atomic commitment that goes on when the coordinator dies.
//!
//! 1. The coordinator asks all to prepare, and they vote.
//! 2. If all vote yes, it sends `PRE-COMMIT`. Whoever has this knows that everyone has voted yes.
//! 3. When all live members have acknowledged it, the coordinator commits and tells them.
//!
//! So while any live member is still uncertain, nobody has committed. When the coordinator dies, another member
//! takes over and asks the live ones for their states (*termination protocol*): if one of them has `PRE-COMMIT`, all
//! can commit, and if none has it, all can abort.
//!
//! **This holds only if a timeout proves a crash.** In a network partition, or after a delayed message, each side
//! assumes that the other has crashed, and they may decide differently. The tests find the condition by exhaustive
//! search.
//!
//! Sections: Bernstein, Hadzilacos, Goodman, *Concurrency Control and Recovery in Database Systems*, 1987, chapter 7;
//! the protocol is Skeen's (*Nonblocking Commit Protocols*, 1981).
//!
//! **Not here**: recovery after all members failed. They would have to find out which of them failed last.

use crate::member::{Answer, Decision, Id, MemberConfig, Outbox, Protocol, Write};
use crate::mutation::{self, Mutation};
use crate::registers::{Registers, Undo};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// The coordinator requests a vote.
    Prepare(Write),
    Vote(Write, bool),
    /// All have voted yes.
    PreCommit(Write),
    /// The participant has the pre-commit on its disk.
    Acknowledge(Write),
    Decided(Write, bool),
    /// A member without a coordinator requests the others' states.
    Ask(Write),
    /// The participant has voted yes, and has seen the pre-commit or not.
    State(Write, Doubt),
}

/// What a participant in doubt knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Doubt {
    /// It has voted yes. Others may have voted no.
    Uncertain,
    /// It knows that all have voted yes.
    PreCommitted,
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Prepare(write) => write!(f, "PREPARE {write}"),
            Message::Vote(write, yes) => write!(f, "VOTE {} {write}", if *yes { "yes" } else { "no" }),
            Message::PreCommit(write) => write!(f, "PRE-COMMIT {write}"),
            Message::Acknowledge(write) => write!(f, "ACK {write}"),
            Message::Decided(write, commit) => write!(f, "{} {write}", if *commit { "COMMIT" } else { "ABORT" }),
            Message::Ask(write) => write!(f, "ASK about {write}"),
            Message::State(write, Doubt::Uncertain) => write!(f, "UNCERTAIN {write}"),
            Message::State(write, Doubt::PreCommitted) => write!(f, "PRE-COMMITTED {write}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// This member votes yes.
    Prepared(Write, Undo),
    /// All have voted yes.
    PreCommitted(Write),
    Decided(Write, bool),
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Prepared(write, undo) => write!(f, "prepared {write} ({undo})"),
            Record::PreCommitted(write) => write!(f, "pre-committed {write}"),
            Record::Decided(write, commit) => write!(f, "{} {write}", if *commit { "committed" } else { "aborted" }),
        }
    }
}

/// What a coordinator waits for. It may be the first one or one that took over.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The votes. These have voted yes.
    Voting(BTreeSet<Id>),
    /// The states of the participants, after the first coordinator fell silent.
    Terminating(BTreeMap<Id, Doubt>),
    /// The acknowledgements of the pre-commit.
    PreCommitting(BTreeSet<Id>),
    /// Its own disk, which writes the decision.
    Deciding,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Coordination {
    phase: Phase,
    ticks: u32,
}

/// A transaction for which this member has voted yes, and of which it does not know the decision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct InDoubt {
    undo: Undo,
    doubt: Doubt,
    /// This member was down. Others may have decided without it, so its state does not count any more: it can only
    /// request the decision.
    was_down: bool,
    ticks: u32,
}

/// One member: a participant, and a coordinator if its client sends a request or if it takes over.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ThreePhase {
    config: MemberConfig,
    coordinated: BTreeMap<Write, Coordination>,
    in_doubt: BTreeMap<Write, InDoubt>,
    decided: BTreeMap<Write, bool>,
    /// Requests of this member's clients without an answer.
    clients: BTreeSet<Write>,
    registers: Registers,
}

type Out = Outbox<Message, Record>;

impl Protocol for ThreePhase {
    type Message = Message;
    type Record = Record;

    fn start(config: MemberConfig, log: &[Record], _: &mut Out) -> ThreePhase {
        let mut member = ThreePhase {
            config,
            coordinated: BTreeMap::new(),
            in_doubt: BTreeMap::new(),
            decided: BTreeMap::new(),
            clients: BTreeSet::new(),
            registers: Registers::default(),
        };

        for record in log {
            match record {
                Record::Prepared(write, undo) => {
                    member.registers.redo(*write);
                    // The first tick starts the termination protocol.
                    let in_doubt =
                        InDoubt { undo: *undo, doubt: Doubt::Uncertain, was_down: true, ticks: u32::MAX / 2 };
                    member.in_doubt.insert(*write, in_doubt);
                }
                Record::PreCommitted(_) => {}
                Record::Decided(write, commit) => member.end(*write, *commit),
            }
        }
        member
    }

    fn request(&mut self, write: Write, out: &mut Out) {
        self.clients.insert(write);
        self.enter(write, Phase::Voting(BTreeSet::new()));
        out.broadcast(self.config.all(), Message::Prepare(write));
    }

    fn message(&mut self, from: Id, message: Message, out: &mut Out) {
        match message {
            Message::Prepare(write) => self.prepare(from, write, out),
            Message::Vote(write, yes) => self.count(from, write, yes, out),
            Message::PreCommit(write) => self.pre_commit(from, write, out),
            Message::Acknowledge(write) => {
                if let Some(Coordination { phase: Phase::PreCommitting(acks), .. }) = self.coordinated.get_mut(&write) {
                    acks.insert(from);
                    if acks.len() == usize::from(self.config.members) {
                        self.decide(write, true, out);
                    }
                }
            }
            Message::Decided(write, commit) => self.learn(from, write, commit, out),
            Message::Ask(write) => self.answer(from, write, out),
            Message::State(write, doubt) => {
                if let Some(Coordination { phase: Phase::Terminating(states), .. }) = self.coordinated.get_mut(&write) {
                    states.insert(from, doubt);
                    if states.len() == usize::from(self.config.members) {
                        self.terminate(write, out);
                    }
                }
            }
        }
    }

    fn tick(&mut self, out: &mut Out) {
        let MemberConfig { timeout_ticks, me, .. } = self.config;

        // Whoever has not answered a coordinator by now is taken for dead.
        for (write, Coordination { phase, ticks }) in self.coordinated.clone() {
            self.coordinated.insert(write, Coordination { phase: phase.clone(), ticks: ticks + 1 });
            if ticks < timeout_ticks {
                continue;
            }
            match phase {
                Phase::Voting(_) => self.decide(write, false, out),
                Phase::Terminating(_) => self.terminate(write, out),
                Phase::PreCommitting(_) => self.decide(write, true, out),
                Phase::Deciding => {}
            }
        }

        // A participant that hears nothing takes over. Members with larger numbers wait longer, so that one is first.
        for (write, mut in_doubt) in self.in_doubt.clone() {
            in_doubt.ticks += 1;
            let is_coordinated = self.coordinated.contains_key(&write);
            if in_doubt.ticks > timeout_ticks * (1 + u32::from(me.0)) && !is_coordinated {
                in_doubt.ticks = 0;
                if !in_doubt.was_down {
                    self.enter(write, Phase::Terminating(BTreeMap::new()));
                }
                out.broadcast(self.config.all(), Message::Ask(write));
            }
            self.in_doubt.insert(write, in_doubt);
        }
    }

    fn locked(&self) -> Vec<u32> {
        self.registers.locked()
    }
}

impl ThreePhase {
    fn enter(&mut self, write: Write, phase: Phase) {
        self.coordinated.insert(write, Coordination { phase, ticks: 0 });
    }

    /// Phase 1, the participant: as in 2PC.
    fn prepare(&mut self, coordinator: Id, write: Write, out: &mut Out) {
        if !self.decided.contains_key(&write) && !self.in_doubt.contains_key(&write) {
            match self.registers.lock(write) {
                Some(undo) => {
                    let in_doubt = InDoubt { undo, doubt: Doubt::Uncertain, was_down: false, ticks: 0 };
                    self.in_doubt.insert(write, in_doubt);
                    out.append(Record::Prepared(write, undo));
                }
                None => self.abort(write, out),
            }
        }
        out.send_durably(coordinator, Message::Vote(write, self.in_doubt.contains_key(&write)));
    }

    /// Phase 1, the coordinator.
    fn count(&mut self, from: Id, write: Write, yes: bool, out: &mut Out) {
        let Some(Coordination { phase: Phase::Voting(votes), .. }) = self.coordinated.get_mut(&write) else { return };
        if !yes {
            self.decide(write, false, out);
            return;
        }

        votes.insert(from);
        if votes.len() == usize::from(self.config.members) {
            if mutation::is_on(Mutation::PreCommitIsSkipped) {
                self.decide(write, true, out);
            } else {
                self.start_pre_commit(write, out);
            }
        }
    }

    /// Phase 2, the coordinator.
    fn start_pre_commit(&mut self, write: Write, out: &mut Out) {
        self.enter(write, Phase::PreCommitting(BTreeSet::new()));
        out.broadcast(self.config.all(), Message::PreCommit(write));
    }

    /// Phase 2, the participant.
    fn pre_commit(&mut self, coordinator: Id, write: Write, out: &mut Out) {
        let Some(in_doubt) = self.in_doubt.get_mut(&write) else { return };
        if in_doubt.was_down {
            return;
        }

        in_doubt.ticks = 0;
        if in_doubt.doubt == Doubt::Uncertain {
            in_doubt.doubt = Doubt::PreCommitted;
            out.append(Record::PreCommitted(write));
        }
        out.send_durably(coordinator, Message::Acknowledge(write));
    }

    /// Phase 3. The decision is in the log before anyone is told.
    fn decide(&mut self, write: Write, commit: bool, out: &mut Out) {
        self.enter(write, Phase::Deciding);
        out.append(Record::Decided(write, commit));
        out.broadcast_durably(self.config.all(), Message::Decided(write, commit));
    }

    /// The first decision stays. A member that is writing its own decision to its log waits for that.
    fn learn(&mut self, from: Id, write: Write, commit: bool, out: &mut Out) {
        let is_deciding = self.coordinated.get(&write).is_some_and(|own| own.phase == Phase::Deciding);
        if is_deciding && from != self.config.me {
            return;
        }

        self.coordinated.remove(&write);
        if !self.decided.contains_key(&write) {
            if !is_deciding {
                out.append(Record::Decided(write, commit));
            }
            self.end(write, commit);
            out.commit(write.value.into(), if commit { Decision::Commit(write) } else { Decision::Abort(write) });
        }

        if self.clients.remove(&write) {
            out.reply(write, if self.decided[&write] { Answer::Committed } else { Answer::Aborted });
        }
    }

    /// A member that has not voted yes may abort by itself.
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

    /// A member tells one that has taken over what it knows. If it has not voted, it aborts.
    fn answer(&mut self, from: Id, write: Write, out: &mut Out) {
        match self.in_doubt.get_mut(&write) {
            Some(in_doubt) if in_doubt.was_down => {}
            Some(in_doubt) => {
                in_doubt.ticks = 0;
                out.send_durably(from, Message::State(write, in_doubt.doubt));
            }
            None => {
                if !self.decided.contains_key(&write) {
                    self.abort(write, out);
                }
                out.send_durably(from, Message::Decided(write, self.decided[&write]));
            }
        }
    }

    /// The termination rules of section 7.5, for when nobody has answered with a decision. If one member knows that
    /// all have voted yes, first all must know it. If none does, nobody can have committed.
    fn terminate(&mut self, write: Write, out: &mut Out) {
        let Some(Coordination { phase: Phase::Terminating(states), .. }) = self.coordinated.get(&write) else { return };
        if states.values().any(|doubt| *doubt == Doubt::PreCommitted) {
            self.start_pre_commit(write, out);
        } else {
            self.decide(write, false, out);
        }
    }
}
