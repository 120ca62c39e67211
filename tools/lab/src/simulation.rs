//! Runs the members of one protocol on a simulated network, with simulated disks and one clock. A seed reproduces a
//! run.
//!
//! Time is in milliseconds. With seed 0 every message and every flush takes equally long. Other seeds vary both.
//! A disk flushes everything that was appended since its last flush together (group commit). A crash loses what is
//! not durable; a part of it may have reached the disk.
//!
//! **Invariants**: the same settings and the same calls give the same run. A member acts only on its inputs.
//!
//! **Not here**: which faults happen when (`scenario`), drawing what happened (`diagram`).

use crate::member::{Answer, Decision, Id, Input, Instance, MemberConfig, Output, OutputOf, Protocol, Write};
use crate::safety::History;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

/// The size and the speed of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub members: u8,
    /// The seed. 0 means that nothing varies.
    pub seed: u64,
    /// The time of a message.
    pub delay: u64,
    /// The time of a flush.
    pub flush: u64,
    /// The time between two ticks of a member.
    pub tick: u64,
    pub timeout_ticks: u32,
    /// Whether to record what happens, for a diagram.
    pub trace: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { members: 3, seed: 0, delay: 10, flush: 5, tick: 10, timeout_ticks: 15, trace: true }
    }
}

/// The random faults of the network, each as a probability.
#[derive(Clone, Copy, Debug, Default)]
pub struct NetworkFaults {
    pub loss: f64,
    pub duplication: f64,
    /// Reordering: a message takes up to ten times as long, so that later ones overtake it.
    pub detour: f64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A message between members.
    Message {
        from: Id,
        to: Id,
        text: String,
        /// When it was sent.
        sent: u64,
        /// When it arrived, or got lost.
        ended: u64,
        arrived: bool,
        /// It is a heartbeat, or the same as the last message to this receiver.
        is_routine: bool,
    },
    /// Something at one member.
    Local {
        member: Id,
        at: u64,
        text: String,
        /// The member stops or starts with this event.
        change: Option<bool>,
    },
}

impl Event {
    /// When the event ends.
    pub fn at(&self) -> u64 {
        match self {
            Event::Message { ended, .. } => *ended,
            Event::Local { at, .. } => *at,
        }
    }
}

enum Due<P: Protocol> {
    Arrival { from: Id, to: Id, message: P::Message, event: Option<usize> },
    Flushed { member: Id, life: u32, upto: usize },
    Tick { member: Id, life: u32 },
    Request { to: Id, write: Write, tries: u32 },
}

struct Node<P: Protocol> {
    member: Option<Instance<P>>,
    life: u32,
    log: Vec<P::Record>,
    durable: usize,
    is_flushing: bool,
    /// How much longer than the others' its flushes take.
    slowness: u64,
    locked_since: Option<u64>,
}

/// A time during which a member held locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Locked {
    pub member: Id,
    /// When the first lock was taken.
    pub from: u64,
    /// When the last lock was released. `None` if that was after the end of the run.
    pub upto: Option<u64>,
}

pub struct Simulation<P: Protocol> {
    settings: Settings,
    now: u64,
    due: BTreeMap<(u64, u64), Due<P>>,
    numbers: u64,
    nodes: Vec<Node<P>>,
    random: SmallRng,
    pub weather: NetworkFaults,
    /// Members in different groups cannot reach each other.
    groups: BTreeMap<Id, u8>,
    /// Single links that are cut.
    cuts: BTreeSet<(Id, Id)>,
    /// What was decided, and the safety properties that were broken.
    pub history: History,
    pub events: Vec<Event>,
    /// The first event that is worth drawing.
    pub prologue: usize,
    /// When members held locks.
    pub locks: Vec<Locked>,
    /// When each request was made, and when it was first answered.
    pub requests: BTreeMap<Write, (u64, Option<u64>)>,
    /// The last message on each way.
    last_message: BTreeMap<(Id, Id), String>,
}

/// The maximum number of a client's attempts to reach the leader.
const TRIES_MAX: u32 = 200;

impl<P: Protocol> Simulation<P> {
    /// Starts all members with empty logs.
    pub fn new(settings: Settings) -> Simulation<P> {
        let node = || Node {
            member: None,
            life: 0,
            log: Vec::new(),
            durable: 0,
            is_flushing: false,
            slowness: 1,
            locked_since: None,
        };
        let mut simulation = Simulation {
            settings,
            now: 0,
            due: BTreeMap::new(),
            numbers: 0,
            nodes: (0..settings.members).map(|_| node()).collect(),
            random: SmallRng::seed_from_u64(settings.seed),
            weather: NetworkFaults::default(),
            groups: BTreeMap::new(),
            cuts: BTreeSet::new(),
            history: History::default(),
            events: Vec::new(),
            prologue: 0,
            locks: Vec::new(),
            requests: BTreeMap::new(),
            last_message: BTreeMap::new(),
        };

        for id in simulation.members() {
            simulation.start(id);
        }
        simulation
    }

    pub fn now(&self) -> u64 {
        self.now
    }

    pub fn members(&self) -> impl Iterator<Item = Id> + use<P> {
        (1..=self.settings.members).map(Id)
    }

    /// The protocol's state at a member. `None` if the member is down.
    pub fn protocol(&self, id: Id) -> Option<&P> {
        self.nodes[usize::from(id.0) - 1].member.as_ref().map(Instance::protocol)
    }

    /// The members that lead, each in its own opinion.
    pub fn leaders(&self) -> Vec<Id> {
        self.members().filter(|id| self.protocol(*id).is_some_and(P::leads)).collect()
    }

    /// A number below `most`, from the seed.
    pub fn draw(&mut self, most: u64) -> u64 {
        self.random.random_range(0..most)
    }

    // What a scenario does.

    /// A client sends a write to a member. If the member does not lead, the client retries at the leader.
    pub fn request(&mut self, to: Id, write: Write) {
        self.history.request(write);
        self.requests.insert(write, (self.now, None));
        self.schedule(0, Due::Request { to, write, tries: 0 });
    }

    /// The member stops. What was not durable is lost, except for a random part.
    pub fn crash(&mut self, id: Id) {
        self.trace_local(id, "crashes", Some(false));

        let node = self.node(id);
        let unflushed = node.log.len() - node.durable;
        let survives = if self.settings.seed == 0 { 0 } else { self.draw(unflushed as u64 + 1) as usize };

        let node = self.node(id);
        node.log.truncate(node.durable + survives);
        node.member = None;
        node.durable = node.log.len();
        node.is_flushing = false;
        node.locked_since = None;
    }

    /// The member starts again with its log.
    pub fn restart(&mut self, id: Id) {
        self.trace_local(id, "restarts", Some(true));
        self.start(id);
    }

    /// These members can reach only each other.
    pub fn isolate(&mut self, members: &[Id]) {
        for &id in members {
            self.groups.insert(id, 1);
            self.trace_local(id, "is cut off", None);
        }
    }

    /// These two members cannot reach each other.
    pub fn cut(&mut self, one: Id, other: Id) {
        self.cuts.extend([(one, other), (other, one)]);
        self.trace_local(one, &format!("cannot reach {other}"), None);
    }

    /// Messages of one member no longer reach the other.
    pub fn silence(&mut self, from: Id, to: Id) {
        self.cuts.insert((from, to));
        self.trace_local(from, &format!("can no longer send to {to}"), None);
    }

    /// All members can reach each other again.
    pub fn heal(&mut self) {
        for id in self.members() {
            if self.groups.contains_key(&id) {
                self.trace_local(id, "is connected again", None);
            }
        }
        for (from, to) in std::mem::take(&mut self.cuts) {
            self.trace_local(from, &format!("can reach {to} again"), None);
        }
        self.groups.clear();
    }

    /// The flushes of a member take so many times as long.
    pub fn slow_disk(&mut self, id: Id, slowness: u64) {
        self.trace_local(id, &format!("has a disk {slowness} times as slow"), None);
        self.node(id).slowness = slowness;
    }

    /// Runs until a condition holds, for at most `limit`. Returns whether it holds.
    pub fn run_until(&mut self, limit: u64, mut holds: impl FnMut(&Simulation<P>) -> bool) -> bool {
        let end = self.now + limit;
        while !holds(self) {
            let Some(((at, _), _)) = self.due.first_key_value() else { return false };
            if *at > end {
                self.now = end;
                return false;
            }
            self.step();
        }
        true
    }

    pub fn run_for(&mut self, time: u64) {
        self.run_until(time, |_| false);
    }

    /// Runs until a member sends a message that begins with `text`. Needs [`Settings::trace`].
    pub(crate) fn run_until_sent(&mut self, text: &str) -> bool {
        let seen = self.events.len();
        let begins = |event: &Event| matches!(event, Event::Message { text: sent, .. } if sent.starts_with(text));
        self.run_until(10_000, |simulation| simulation.events[seen..].iter().any(begins))
    }

    pub fn run_until_answered(&mut self, write: Write) -> bool {
        self.run_until(10_000, |simulation| simulation.history.answer_for(write).is_some())
    }

    // What happens by itself.

    fn step(&mut self) {
        let Some(((at, _), due)) = self.due.pop_first() else { return };
        self.now = at;

        match due {
            Due::Arrival { from, to, message, event } => {
                let arrives = self.reaches(from, to) && self.protocol(to).is_some();
                if let Some(Event::Message { ended, arrived, .. }) = event.map(|event| &mut self.events[event]) {
                    *ended = at;
                    *arrived = arrives;
                }
                if arrives {
                    self.input(to, Input::Message { from, message });
                }
            }
            Due::Flushed { member, life, upto } => {
                if self.is_running(member, life) {
                    self.on_flushed(member, upto);
                }
            }
            Due::Tick { member, life } => {
                if self.is_running(member, life) {
                    self.schedule(self.settings.tick, Due::Tick { member, life });
                    self.input(member, Input::Tick);
                }
            }
            Due::Request { to, write, tries } => self.on_request(to, write, tries),
        }
    }

    /// Returns true if the member has not crashed since it began this `life`.
    fn is_running(&self, id: Id, life: u32) -> bool {
        let node = &self.nodes[usize::from(id.0) - 1];
        node.life == life && node.member.is_some()
    }

    fn on_flushed(&mut self, id: Id, upto: usize) {
        if self.settings.trace {
            let node = self.node(id);
            let records: Vec<String> = node.log[node.durable..upto].iter().map(P::Record::to_string).collect();
            self.trace_local(id, &format!("on disk: {}", records.join("; ")), None);
        }

        let node = self.node(id);
        node.durable = upto;
        node.is_flushing = false;

        self.input(id, Input::Durable(upto as u64));
        self.flush(id);
    }

    fn on_request(&mut self, to: Id, write: Write, tries: u32) {
        if self.protocol(to).is_none() {
            self.retry_request(to, write, tries);
            return;
        }

        if tries == 0 {
            self.trace_local(to, &format!("a client asks for {write}"), None);
        }
        let outputs = self.node(to).member.as_mut().expect("it is up").step(Input::Request(write));

        // The member may not lead. Then it has done nothing.
        let refusal = outputs.iter().find_map(|output| match output {
            Output::Reply { write: refused, answer: Answer::NotLeader(leader) } if *refused == write => {
                Some(leader.unwrap_or(to))
            }
            _ => None,
        });
        match refusal {
            Some(leader) if leader != to => {
                self.schedule(self.settings.tick, Due::Request { to: leader, write, tries: tries + 1 });
            }
            Some(_) => self.retry_request(to, write, tries),
            None => self.execute(to, outputs),
        }
    }

    fn retry_request(&mut self, to: Id, write: Write, tries: u32) {
        if tries < TRIES_MAX {
            let next = Id(to.0 % self.settings.members + 1);
            self.schedule(self.settings.tick, Due::Request { to: next, write, tries: tries + 1 });
        }
    }

    fn start(&mut self, id: Id) {
        let Settings { members, timeout_ticks, tick, .. } = self.settings;
        let node = self.node(id);
        let config = MemberConfig { me: id, members, life: node.life, timeout_ticks };
        let (member, outputs) = Instance::start(config, &node.log);
        node.life += 1;
        let life = node.life;
        node.member = Some(member);

        self.schedule(tick, Due::Tick { member: id, life });
        self.execute(id, outputs);
    }

    fn input(&mut self, id: Id, input: Input<P::Message>) {
        let outputs = self.node(id).member.as_mut().expect("only live members get inputs").step(input);
        self.execute(id, outputs);
    }

    fn execute(&mut self, id: Id, outputs: Vec<OutputOf<P>>) {
        for output in outputs {
            match output {
                Output::Send { to, message } => self.send(id, to, message),
                Output::Append(record) => self.node(id).log.push(record),
                Output::Commit { slot, decision } => {
                    if decision != Decision::Nothing {
                        self.trace_local(id, &decision.to_string(), None);
                    }
                    self.history.decide(id, slot, decision);
                }
                Output::Reply { write, answer: Answer::NotLeader(_) } => self.retry_request(id, write, 0),
                Output::Reply { write, answer } => {
                    self.trace_local(id, &format!("tells the client: {write} {answer:?}").to_lowercase(), None);
                    self.history.answer(write, answer);
                    if let Some((_, answered)) = self.requests.get_mut(&write) {
                        answered.get_or_insert(self.now);
                    }
                }
            }
        }
        self.flush(id);

        let is_locked = self.protocol(id).is_some_and(|protocol| !protocol.locked().is_empty());
        match self.node(id).locked_since {
            None if is_locked => self.node(id).locked_since = Some(self.now),
            Some(_) if !is_locked => self.unlock(id, Some(self.now)),
            _ => {}
        }
    }

    /// Ends the time during which a member holds locks.
    fn unlock(&mut self, member: Id, upto: Option<u64>) {
        if let Some(from) = self.node(member).locked_since.take() {
            self.locks.push(Locked { member, from, upto });
        }
    }

    /// What happened so far is only the preparation, and is not drawn.
    pub(crate) fn skip_prologue(&mut self) {
        self.prologue = self.events.len();
    }

    /// Ends the run: records the locks that are still held.
    pub fn end(&mut self) {
        for id in self.members() {
            self.unlock(id, None);
        }
    }

    fn flush(&mut self, id: Id) {
        let flush = self.vary(self.settings.flush);
        let node = self.node(id);
        if node.durable < node.log.len() && !node.is_flushing {
            node.is_flushing = true;
            let time = flush * node.slowness;
            let flushed = Due::Flushed { member: id, life: node.life, upto: node.log.len() };
            self.schedule(time, flushed);
        }
    }

    fn send(&mut self, from: Id, to: Id, message: P::Message) {
        let NetworkFaults { loss, duplication, detour } = self.weather;
        let mut delay = self.vary(self.settings.delay);
        let is_lost = loss > 0.0 && self.random.random_bool(loss);
        if detour > 0.0 && self.random.random_bool(detour) {
            delay += self.draw(10 * self.settings.delay);
        }

        let event = self.trace_message(from, to, &message, delay);
        if is_lost || !self.reaches(from, to) {
            return;
        }

        if duplication > 0.0 && self.random.random_bool(duplication) {
            let again = delay + self.draw(10 * self.settings.delay);
            self.schedule(again, Due::Arrival { from, to, message: message.clone(), event: None });
        }
        self.schedule(delay, Due::Arrival { from, to, message, event });
    }

    /// Records a message that has not arrived yet, if tracing is on. Returns the index of its event.
    fn trace_message(&mut self, from: Id, to: Id, message: &P::Message, delay: u64) -> Option<usize> {
        if !self.settings.trace {
            return None;
        }

        let text = message.to_string();
        let previous = self.last_message.insert((from, to), text.clone());
        let is_routine = previous.as_ref() == Some(&text) || P::is_heartbeat(message);
        self.events.push(Event::Message {
            from,
            to,
            text,
            sent: self.now,
            ended: self.now + delay,
            arrived: false,
            is_routine,
        });
        Some(self.events.len() - 1)
    }

    fn reaches(&self, from: Id, to: Id) -> bool {
        self.groups.get(&from) == self.groups.get(&to) && !self.cuts.contains(&(from, to))
    }

    /// A time between half and one and a half of `time`, unless the seed is 0.
    fn vary(&mut self, time: u64) -> u64 {
        if self.settings.seed == 0 { time } else { time / 2 + self.draw(time + 1) }
    }

    fn schedule(&mut self, after: u64, due: Due<P>) {
        self.numbers += 1;
        self.due.insert((self.now + after, self.numbers), due);
    }

    fn trace_local(&mut self, member: Id, text: &str, change: Option<bool>) {
        if self.settings.trace {
            self.events.push(Event::Local { member, at: self.now, text: text.to_owned(), change });
        }
    }

    fn node(&mut self, id: Id) -> &mut Node<P> {
        &mut self.nodes[usize::from(id.0) - 1]
    }
}
