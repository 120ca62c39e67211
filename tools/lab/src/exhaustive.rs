//! Model checking: explores every interleaving of messages, flushes, crashes and timeouts in small clusters.
//!
//! A message may arrive at any time, or never, so loss and reordering need no steps of their own. Any member may time
//! out at any moment. In a *synchronous* scope, time advances only when nothing is in flight, and for all members at
//! once, so a timeout proves that a member has crashed. 3PC depends on this assumption.
//!
//! The larger scopes are ignored tests. Each check prints its number of states:
//!
//! ```text
//! cargo test --workspace --profile release-test --lib larger_scope -- --ignored --nocapture --test-threads 1
//! ```
//!
//! **Not here**: ZAB. Its own tests check it in the same way (`server/zab/src/exhaustive`).

use crate::member::{Id, Input, Instance, MemberConfig, Output, OutputOf, Protocol, Write};
use crate::mutation::{self, Mutation};
use crate::paxos::Paxos;
use crate::raft::Raft;
use crate::safety::{History, SafetyProperty};
use crate::scenario::x;
use crate::three_phase::ThreePhase;
use crate::two_phase::TwoPhase;
use stateright::{Checker, Model, Property};
use std::collections::BTreeSet;
use std::fmt::Debug;

/// A protocol whose messages can be kept in a set, and whose states the checker's threads can share.
trait Checkable: Protocol<Message: Ord + Send + Sync, Record: Send + Sync> + Send + Sync + 'static {}

impl Checkable for TwoPhase {}
impl Checkable for ThreePhase {}
impl Checkable for Paxos {}
impl Checkable for Raft {}

/// How often each kind of step may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Budget {
    /// The search ends after [`TRANSITIONS_MAX`], unless `CORRAL_LAB_UNBOUNDED` is set.
    is_bounded: bool,
    /// Time-outs of a member, or ticks of all in a synchronous scope.
    ticks: u8,
    crashes: u8,
    restarts: u8,
    /// Messages that arrive and stay in the network, to arrive again.
    duplicates: u8,
    /// Ticks although something is in flight, in a synchronous scope.
    early: u8,
}

/// The complete search of the largest scopes takes too long for a nightly run.
const TRANSITIONS_MAX: usize = 20_000_000;
const NONE: Budget = Budget { is_bounded: false, ticks: 0, crashes: 0, restarts: 0, duplicates: 0, early: 0 };

struct Scope<P: Protocol> {
    requests: &'static [(u8, Write)],
    budget: Budget,
    is_synchronous: bool,
    /// Messages that always get lost, to keep the scope small. Nothing that is checked depends on them.
    lost: fn(&P::Message) -> bool,
    /// Set if messages without an effect at the moment are removed, so that states do not differ by them. The function
    /// keeps those that may have an effect later.
    forgets: Option<fn(&P, &P::Message) -> bool>,
    /// Where the search stops, for protocols that can go on for ever without a time-out.
    is_within: fn(&P) -> bool,
    mutation: Option<Mutation>,
}

impl<P: Protocol> Scope<P> {
    /// An asynchronous scope in which nothing is pruned.
    fn new(requests: &'static [(u8, Write)], budget: Budget, mutation: Option<Mutation>) -> Scope<P> {
        Scope { requests, budget, is_synchronous: false, lost: |_| false, forgets: None, is_within: |_| true, mutation }
    }
}

const MEMBERS: u8 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node<P: Protocol> {
    member: Option<Instance<P>>,
    /// Empty if the member cannot crash any more, because nobody will read it.
    log: Vec<P::Record>,
    lives: u32,
}

impl<P: Protocol> Node<P> {
    fn is_flushed(&self) -> bool {
        self.member.as_ref().is_none_or(|member| member.records().0 == member.records().1)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State<P: Checkable> {
    nodes: Vec<Node<P>>,
    network: BTreeSet<(Id, Id, P::Message)>,
    requests: usize,
    left: Budget,
    history: History,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step<M> {
    Request,
    Deliver {
        from: Id,
        to: Id,
        message: M,
        stays: bool,
    },
    Flush(Id),
    TimeOut(Id),
    /// A tick for all members at once.
    TickAll,
    /// Any of its messages in flight may be lost with it: those that should arrive can do so before.
    Crash(Id),
    Restart(Id),
}

impl<P: Checkable> State<P> {
    fn node(&mut self, id: Id) -> &mut Node<P> {
        &mut self.nodes[usize::from(id.0) - 1]
    }

    fn start(&mut self, id: Id) {
        let node = self.node(id);
        let config = MemberConfig { me: id, members: MEMBERS, life: node.lives, timeout_ticks: 1 };
        let (member, outputs) = Instance::start(config, &node.log);
        node.member = Some(member);
        node.lives += 1;
        self.execute(id, outputs);
    }

    fn input(&mut self, id: Id, input: Input<P::Message>) {
        if let Some(member) = &mut self.node(id).member {
            let outputs = member.step(input);
            self.execute(id, outputs);
        }
    }

    fn execute(&mut self, id: Id, outputs: Vec<OutputOf<P>>) {
        for output in outputs {
            match output {
                Output::Send { to, message } => _ = self.network.insert((id, to, message)),
                Output::Append(record) => self.node(id).log.push(record),
                Output::Commit { slot, decision } => self.history.decide(id, slot, decision),
                Output::Reply { write, answer } => self.history.answer(write, answer),
            }
        }
    }

    /// Ticks until the member does something, or would never do anything.
    fn time_out(&mut self, id: Id) {
        for _ in 0..4 {
            let Some(member) = &mut self.node(id).member else { return };
            let outputs = member.step(Input::Tick);
            let is_heartbeat =
                |output: &OutputOf<P>| matches!(output, Output::Send { message, .. } if P::is_heartbeat(message));
            let acts = !outputs.iter().all(is_heartbeat);
            self.execute(id, outputs);
            if acts {
                return;
            }
        }
    }

    /// If no member can crash any more, a slow disk differs in nothing from a slow message. So all disks are fast.
    fn flush_all(&mut self) {
        while let Some(at) = self.nodes.iter().position(|node| !node.is_flushed()) {
            self.flush(Id(at as u8 + 1));
        }
        for node in self.nodes.iter_mut().filter(|node| node.member.is_some()) {
            node.log.clear();
        }
    }

    fn flush(&mut self, id: Id) {
        let appended = self.node(id).member.as_ref().map_or(0, |member| member.records().0);
        self.input(id, Input::Durable(appended));
    }

    /// Removes the messages that get lost, and with `keeps` those without an effect that it does not keep.
    fn prune(&mut self, lost: fn(&P::Message) -> bool, keeps: Option<fn(&P, &P::Message) -> bool>) {
        self.network.retain(|(.., message)| !lost(message) && !P::is_heartbeat(message));

        let Some(keeps) = keeps else { return };
        let nodes = &self.nodes;
        let matters = |(from, to, message): &(Id, Id, P::Message)| {
            let Some(member) = &nodes[usize::from(to.0) - 1].member else { return true };
            let mut after = member.clone();
            let outputs = after.step(Input::Message { from: *from, message: message.clone() });
            let is_lost = |output: &OutputOf<P>| matches!(output, Output::Send { message, .. } if lost(message));
            after != *member || !outputs.iter().all(is_lost) || keeps(member.protocol(), message)
        };
        self.network.retain(matters);
    }

    fn is_quiet(&self) -> bool {
        self.network.is_empty() && self.nodes.iter().all(Node::is_flushed)
    }
}

impl<P: Checkable> Model for Scope<P> {
    type State = State<P>;
    type Action = Step<P::Message>;

    fn init_states(&self) -> Vec<State<P>> {
        let node = Node { member: None, log: Vec::new(), lives: 0 };
        let mut state = State {
            nodes: vec![node; MEMBERS.into()],
            network: BTreeSet::new(),
            requests: 0,
            left: self.budget,
            history: History::default(),
        };
        for id in 1..=MEMBERS {
            state.start(Id(id));
        }
        vec![state]
    }

    fn actions(&self, state: &State<P>, steps: &mut Vec<Step<P::Message>>) {
        if !state.history.is_sound() {
            return;
        }

        let leads =
            |to: u8| state.nodes[usize::from(to) - 1].member.as_ref().is_some_and(|member| member.protocol().leads());
        if self.requests.get(state.requests).is_some_and(|(to, _)| leads(*to)) {
            steps.push(Step::Request);
        }
        for (from, to, message) in &state.network {
            let deliver = |stays| Step::Deliver { from: *from, to: *to, message: message.clone(), stays };
            steps.push(deliver(false));
            if state.left.duplicates > 0 {
                steps.push(deliver(true));
            }
        }

        if self.is_synchronous && state.left.ticks > 0 && (state.is_quiet() || state.left.early > 0) {
            steps.push(Step::TickAll);
        }

        for (node, id) in state.nodes.iter().zip(1..) {
            let id = Id(id);
            if node.member.is_none() {
                if state.left.restarts > 0 {
                    steps.push(Step::Restart(id));
                }
                continue;
            }

            if !node.is_flushed() {
                steps.push(Step::Flush(id));
            }
            // Members differ only in their numbers, so those without a client never act first.
            let has_client = self.requests.iter().any(|(to, _)| Id(*to) == id);
            let may_time_out = state.left.ticks > 0 && !self.is_synchronous && (has_client || self.forgets.is_none());
            if may_time_out {
                steps.push(Step::TimeOut(id));
            }
            if state.left.crashes > 0 {
                steps.push(Step::Crash(id));
            }
        }
    }

    fn next_state(&self, before: &State<P>, step: Step<P::Message>) -> Option<State<P>> {
        mutation::set(self.mutation);
        let mut state = before.clone();

        match step {
            Step::Request => {
                let (to, write) = self.requests[state.requests];
                state.requests += 1;
                state.history.request(write);
                state.input(Id(to), Input::Request(write));
            }
            Step::Deliver { from, to, message, stays } => {
                if stays {
                    state.left.duplicates -= 1;
                } else {
                    state.network.remove(&(from, to, message.clone()));
                }
                state.input(to, Input::Message { from, message });
            }
            Step::Flush(id) => state.flush(id),
            Step::TimeOut(id) => {
                state.left.ticks -= 1;
                state.time_out(id);
            }
            Step::TickAll => {
                state.left.ticks -= 1;
                state.left.early -= u8::from(!state.is_quiet());
                for id in 1..=MEMBERS {
                    state.input(Id(id), Input::Tick);
                }
            }
            Step::Crash(id) => {
                state.left.crashes -= 1;
                let node = state.node(id);
                if let Some(member) = node.member.take() {
                    node.log.truncate(member.records().1 as usize);
                }
                if self.is_synchronous {
                    state.network.retain(|(from, to, _)| *to != id && *from != id);
                }
            }
            Step::Restart(id) => {
                state.left.restarts -= 1;
                state.start(id);
            }
        }

        if state.left.crashes == 0 {
            state.flush_all();
        }
        // A member that has restarted could need what it ignored before.
        let keeps = if state.left.restarts == 0 { self.forgets } else { None };
        state.prune(self.lost, keeps);
        (state != *before).then_some(state)
    }

    fn within_boundary(&self, state: &State<P>) -> bool {
        state.nodes.iter().filter_map(|node| node.member.as_ref()).all(|member| (self.is_within)(member.protocol()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the safety properties hold", |_, state: &State<P>| state.history.is_sound()),
            Property::sometimes("a write is committed", |_, state: &State<P>| state.history.committed() > 0),
        ]
    }
}

/// Visits all states of a scope, or stops at the first violated safety property. Returns that property.
fn search<P: Checkable>(name: &str, scope: Scope<P>) -> Option<SafetyProperty> {
    let Scope { budget, mutation, .. } = scope;
    let requests = scope.requests.len();
    let name = format!("{name}, {requests} requests, {budget:?}, {mutation:?}");

    // Breadth-first search finds the shortest way to a broken safety property. Depth-first search needs less memory.
    let is_bounded = budget.is_bounded && std::env::var_os("CORRAL_LAB_UNBOUNDED").is_none();
    let builder = scope.checker().threads(2).target_state_count(if is_bounded { TRANSITIONS_MAX } else { 0 });
    if mutation.is_some() || budget.early > 0 {
        judge(builder.spawn_bfs().join(), &name)
    } else {
        judge(builder.spawn_dfs().join(), &name)
    }
}

fn judge<P: Checkable>(checker: impl Checker<Scope<P>>, name: &str) -> Option<SafetyProperty> {
    println!("{name}: {} states", checker.unique_state_count());
    let Some(path) = checker.discovery("the safety properties hold") else {
        assert!(checker.is_done(), "{name}: not all states were visited");
        assert!(checker.discovery("a write is committed").is_some(), "{name}: nothing is ever committed");
        return None;
    };

    let history = path.last_state().history.clone();
    for step in path.into_actions() {
        println!("    {step:?}");
    }
    let property = SafetyProperty::ALL.into_iter().find(|property| history.broken(*property).is_some());
    println!("    {:?}", property.and_then(|property| history.broken(property)));
    property
}

/// Two clients write the same register, through two members.
const RIVALS: &[(u8, Write)] = &[(1, x(1)), (2, x(2))];
const ONE: &[(u8, Write)] = &[(1, x(1))];

fn two_phase(requests: &'static [(u8, Write)], budget: Budget, mutation: Option<Mutation>) -> Option<SafetyProperty> {
    search::<TwoPhase>("2pc", Scope::new(requests, budget, mutation))
}

#[test]
fn two_phase_commit_always_agrees() {
    let crash = Budget { ticks: 1, crashes: 1, restarts: 1, ..NONE };
    assert_eq!(two_phase(ONE, crash, None), None);
    assert_eq!(two_phase(RIVALS, NONE, None), None);
    assert_eq!(two_phase(RIVALS, NONE, Some(Mutation::MajoritiesCommit)), Some(SafetyProperty::Agreement));
}

fn three_phase(budget: Budget, mutation: Option<Mutation>) -> Option<SafetyProperty> {
    search::<ThreePhase>("3pc", Scope { is_synchronous: true, ..Scope::new(ONE, budget, mutation) })
}

/// The exact condition of 3PC: it agrees as long as only the dead are silent. One member that is given up too early is
/// enough to break it, without any crash.
#[test]
fn three_phase_commit_agrees_while_silence_means_death() {
    let crashes = Budget { ticks: 8, crashes: 2, restarts: 1, ..NONE };
    assert_eq!(three_phase(crashes, None), None);
    assert_eq!(three_phase(Budget { ticks: 6, early: 6, ..NONE }, None), Some(SafetyProperty::Agreement));
    assert_eq!(three_phase(crashes, Some(Mutation::PreCommitIsSkipped)), Some(SafetyProperty::Agreement));
}

fn paxos<const ROUNDS: u32>(budget: Budget, mutation: Option<Mutation>) -> Option<SafetyProperty> {
    let lost = |message: &_| {
        use crate::paxos::Message::{Chosen, Overtaken};
        matches!(message, Chosen(..) | Overtaken(_))
    };
    let is_within = |paxos: &Paxos| paxos.round() <= ROUNDS;
    let scope: Scope<Paxos> = Scope::new(RIVALS, budget, mutation);
    search::<Paxos>("paxos", Scope { lost, forgets: Some(|_, _| false), is_within, ..scope })
}

#[test]
fn paxos_never_chooses_two_values() {
    let duel = Budget { ticks: 2, ..NONE };
    assert_eq!(paxos::<2>(duel, None), None);
    assert_eq!(paxos::<2>(duel, Some(Mutation::AcceptedValuesAreIgnored)), Some(SafetyProperty::Agreement));
    assert_eq!(paxos::<2>(duel, Some(Mutation::PromisesAreBroken)), Some(SafetyProperty::Agreement));
}

fn raft(budget: Budget, mutation: Option<Mutation>) -> Option<SafetyProperty> {
    let lost = |message: &_| {
        use crate::raft::Message::{Append, Appended, Vote};
        matches!(message, Append { entry: None, .. } | Vote(_, false) | Appended(_, false, _))
    };
    search::<Raft>("raft", Scope { lost, forgets: Some(Raft::is_early), ..Scope::new(RIVALS, budget, mutation) })
}

#[test]
fn raft_never_replaces_a_committed_entry() {
    let two_terms = Budget { ticks: 2, ..NONE };
    assert_eq!(raft(two_terms, None), None);
    assert_eq!(raft(two_terms, Some(Mutation::ShorterLogsWin)), Some(SafetyProperty::Agreement));
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_two_phase_commit_with_a_duplicate() {
    assert_eq!(two_phase(ONE, Budget { ticks: 2, crashes: 1, restarts: 1, duplicates: 1, ..NONE }, None), None);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_paxos_with_three_rounds() {
    assert_eq!(paxos::<3>(Budget { ticks: 2, ..NONE }, None), None);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_paxos_with_a_restart_up_to_20m_transitions() {
    assert_eq!(paxos::<2>(Budget { is_bounded: true, ticks: 2, crashes: 1, restarts: 1, ..NONE }, None), None);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_raft_with_a_restart_up_to_20m_transitions() {
    assert_eq!(raft(Budget { is_bounded: true, ticks: 2, crashes: 1, restarts: 1, ..NONE }, None), None);
}
