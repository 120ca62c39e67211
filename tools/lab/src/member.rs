//! The interface between one member of an ensemble and its environment, which is the same for every protocol.
//!
//! A member takes four kinds of [`Input`]: a client's request, a message, "the log is durable up to here", and a
//! tick of the clock. It gives four kinds of [`Output`]: send, append, commit, reply. It does no I/O of its own, so
//! the same code runs in a simulation, under a model checker, and on real disks.
//!
//! A [`Protocol`] is written without positions in the log: it appends a record, and says which messages must wait
//! until that record is durable ([`Outbox::send_durably`]). A member sends messages to itself too. They cost nothing
//! and are never lost, so a protocol needs no second set of rules for its own vote.
//!
//! **Not here**: the protocols; networks, disks and clocks.

use std::collections::VecDeque;
use std::fmt::{self, Debug, Display};
use std::hash::Hash;

/// A member's number: 1, 2, 3 and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub u8);

impl Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.0, f)
    }
}

/// What a client requests: set a register to a value. No two requests have the same value, so it also names the
/// request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Write {
    pub key: u32,
    pub value: u32,
}

impl Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Write { key, value } = *self;
        match ["x", "y", "z"].get(key as usize) {
            Some(name) => write!(f, "{name}={value}"),
            None => write!(f, "r{key}={value}"),
        }
    }
}

/// What was decided about a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Decision {
    /// The write happens everywhere.
    Commit(Write),
    /// The write happens nowhere.
    Abort(Write),
    /// A leader used this slot for itself.
    Nothing,
}

impl From<Option<Write>> for Decision {
    fn from(value: Option<Write>) -> Decision {
        value.map_or(Decision::Nothing, Decision::Commit)
    }
}

impl Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decision::Commit(write) => write!(f, "commits {write}"),
            Decision::Abort(write) => write!(f, "aborts {write}"),
            Decision::Nothing => f.write_str("commits nothing"),
        }
    }
}

/// The reply to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Answer {
    Committed,
    /// The write will never be visible: it was aborted, or another one took its place in the log.
    Aborted,
    /// This member does not lead and has done nothing. It may know the leader.
    NotLeader(Option<Id>),
}

/// What a member is told.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input<M> {
    Request(Write),
    Message {
        from: Id,
        message: M,
    },
    /// So many records of the log, from its beginning, are durable.
    Durable(u64),
    /// One more interval of the clock has passed. Time-outs are counted in ticks.
    Tick,
}

/// What a member does.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output<M, R> {
    Send {
        to: Id,
        message: M,
    },
    Append(R),
    /// This member knows the decision about a slot: a position in the replicated log, or a transaction. After a
    /// restart it may report a decision again.
    Commit {
        slot: u64,
        decision: Decision,
    },
    /// Answer the client that requested this write.
    Reply {
        write: Write,
        answer: Answer,
    },
}

/// What a member knows from the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MemberConfig {
    pub me: Id,
    /// The number of members. They are numbered from 1.
    pub members: u8,
    /// How often the member has started before.
    pub life: u32,
    /// After so many ticks of silence a member is given up.
    pub timeout_ticks: u32,
}

impl MemberConfig {
    /// All members, this one included.
    pub fn all(&self) -> impl Iterator<Item = Id> + use<> {
        (1..=self.members).map(Id)
    }

    /// All other members.
    pub fn others(&self) -> impl Iterator<Item = Id> + use<> {
        let me = self.me;
        self.all().filter(move |id| *id != me)
    }

    /// Returns true if so many members are a majority. Two majorities always share a member.
    pub(crate) fn is_majority(&self, members: usize) -> bool {
        members > usize::from(self.members) / 2
    }

    /// The interval between heartbeats, in ticks.
    pub fn heartbeat(&self) -> u32 {
        (self.timeout_ticks / 5).max(1)
    }
}

/// The rules of one protocol, for one member.
pub trait Protocol: Clone + Debug + Eq + Hash + Sized {
    /// What members send to each other.
    type Message: Clone + Debug + Eq + Hash + Display;
    /// What a member writes to its log.
    type Record: Clone + Debug + Eq + Hash + Display;

    /// Starts a member with the records that its log has. All else that it knew is lost.
    fn start(config: MemberConfig, log: &[Self::Record], out: &mut Outbox<Self::Message, Self::Record>) -> Self;

    fn request(&mut self, write: Write, out: &mut Outbox<Self::Message, Self::Record>);

    /// A message arrived. It may be late, and it may arrive twice.
    fn message(&mut self, from: Id, message: Self::Message, out: &mut Outbox<Self::Message, Self::Record>);

    /// An interval of the clock has passed.
    fn tick(&mut self, out: &mut Outbox<Self::Message, Self::Record>);

    /// More of the log is durable ([`Outbox::durable`]). Most protocols need only [`Outbox::send_durably`].
    fn flushed(&mut self, _: &mut Outbox<Self::Message, Self::Record>) {}

    /// Returns true if this member leads and accepts requests. Protocols without a leader accept them anywhere.
    fn leads(&self) -> bool {
        true
    }

    /// The registers that are locked because the fate of a transaction is open.
    fn locked(&self) -> Vec<u32> {
        Vec::new()
    }

    /// Returns true for messages that only say "I am alive". Diagrams leave them out.
    fn is_heartbeat(_: &Self::Message) -> bool {
        false
    }
}

/// Collects what a protocol does, and holds back what must wait for the disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Outbox<M, R> {
    outputs: Vec<Output<M, R>>,
    appended: u64,
    durable: u64,
    /// What waits until so many records are durable.
    waiting: VecDeque<(u64, Output<M, R>)>,
}

impl<M, R> Outbox<M, R> {
    pub fn send(&mut self, to: Id, message: M) {
        self.outputs.push(Output::Send { to, message });
    }

    /// Sends a message as soon as everything that was appended so far is durable.
    pub fn send_durably(&mut self, to: Id, message: M) {
        self.send_after(self.appended, to, message);
    }

    pub fn broadcast(&mut self, recipients: impl Iterator<Item = Id>, message: M)
    where
        M: Clone,
    {
        for to in recipients {
            self.send(to, message.clone());
        }
    }

    /// Sends a message to each of `recipients` as soon as everything that was appended so far is durable.
    pub(crate) fn broadcast_durably(&mut self, recipients: impl Iterator<Item = Id>, message: M)
    where
        M: Clone,
    {
        for to in recipients {
            self.send_durably(to, message.clone());
        }
    }

    /// Sends a message as soon as so many records are durable.
    pub(crate) fn send_after(&mut self, records: u64, to: Id, message: M) {
        self.after(records, Output::Send { to, message });
    }

    fn after(&mut self, records: u64, output: Output<M, R>) {
        if self.durable >= records {
            self.outputs.push(output);
        } else {
            self.waiting.push_back((records, output));
        }
    }

    /// Appends a record to the log. It is durable some time later.
    pub fn append(&mut self, record: R) {
        self.appended += 1;
        self.outputs.push(Output::Append(record));
    }

    pub fn commit(&mut self, slot: u64, decision: impl Into<Decision>) {
        self.outputs.push(Output::Commit { slot, decision: decision.into() });
    }

    /// Reports a decision that this member made alone, as soon as everything that was appended so far is durable.
    pub(crate) fn commit_durably(&mut self, slot: u64, decision: Decision) {
        self.after(self.appended, Output::Commit { slot, decision });
    }

    pub fn reply(&mut self, write: Write, answer: Answer) {
        self.outputs.push(Output::Reply { write, answer });
    }

    pub fn appended(&self) -> u64 {
        self.appended
    }

    pub fn durable(&self) -> u64 {
        self.durable
    }

    fn flushed(&mut self, records: u64) {
        assert!(records <= self.appended, "only appended records become durable");
        self.durable = records;
        for (after, output) in std::mem::take(&mut self.waiting) {
            self.after(after, output);
        }
    }
}

/// What a member of protocol `P` does.
pub type OutputOf<P> = Output<<P as Protocol>::Message, <P as Protocol>::Record>;

/// A member that runs protocol `P`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Instance<P: Protocol> {
    me: Id,
    protocol: P,
    outbox: Outbox<P::Message, P::Record>,
}

impl<P: Protocol> Instance<P> {
    /// Starts a member with its log, all of which is durable.
    pub fn start(config: MemberConfig, log: &[P::Record]) -> (Instance<P>, Vec<OutputOf<P>>) {
        let records = log.len() as u64;
        let mut outbox = Outbox { outputs: Vec::new(), appended: records, durable: records, waiting: VecDeque::new() };
        let protocol = P::start(config, log, &mut outbox);
        let mut member = Instance { me: config.me, protocol, outbox };
        let outputs = member.outputs();
        (member, outputs)
    }

    pub fn step(&mut self, input: Input<P::Message>) -> Vec<OutputOf<P>> {
        let Instance { protocol, outbox, .. } = self;
        match input {
            Input::Request(write) => protocol.request(write, outbox),
            Input::Message { from, message } => protocol.message(from, message, outbox),
            Input::Durable(records) => {
                outbox.flushed(records);
                protocol.flushed(outbox);
            }
            Input::Tick => protocol.tick(outbox),
        }
        self.outputs()
    }

    /// The number of records in the log, and how many of them are durable.
    pub fn records(&self) -> (u64, u64) {
        (self.outbox.appended, self.outbox.durable)
    }

    pub fn protocol(&self) -> &P {
        &self.protocol
    }

    /// Delivers the messages of this member to itself, and returns all else.
    fn outputs(&mut self) -> Vec<OutputOf<P>> {
        let mut all = Vec::new();
        while !self.outbox.outputs.is_empty() {
            for output in std::mem::take(&mut self.outbox.outputs) {
                match output {
                    Output::Send { to, message } if to == self.me => {
                        self.protocol.message(to, message, &mut self.outbox);
                    }
                    output => all.push(output),
                }
            }
        }
        all
    }
}
