//! Checks elections in every order of events. Messages may be arbitrarily late, lost or repeated. A member
//! may crash and restart, be cut off for a while, or look for a leader although it has one.
//!
//! Time is left out. Every time-out may expire at once or arbitrarily late. A member may therefore also
//! accept a quorum without waiting for a better vote. The real member does wait, but no safety property
//! relies on it.
//!
//! To check that an election ends, the model starts from every state in which no message is in flight. From
//! there, without more faults and with time-outs longer than the delivery of messages, all members must soon
//! follow one leader.
//!
//! This file is a module of the election itself, because it must clear the private record of the replies that
//! were sent. They may then be sent again at once.
//!
//! A member that joins a leader later keeps its own round if it is later than the leader's. (Apache's member
//! goes back to the leader's round.) If the leader then looks again, its followers may tell it that it won a
//! round in which no member voted for it. They do follow it, and a quorum has voted for it before. The
//! protocol guarantees no more than that.
//!
//! **Not here**: what the elected leader does (see [`super::super::exhaustive`]; here its epoch starts in one
//! step), observers.

mod voters;

use self::voters::{EPOCH, State, Voter, Wire, id};
use super::super::exhaustive::Search::{self, BreadthFirst, DepthFirst};
use super::super::exhaustive::{check, panic_message};
use super::*;
use crate::Ensemble;
use stateright::{Model, Property};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The limits of a check: how often each kind of event may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Budget {
    /// A member that has a leader looks for another one.
    elections: u8,
    /// An elected leader establishes its epoch.
    epochs: u8,
    crashes: u8,
    /// A member is cut off from all others.
    partitions: u8,
    /// A message is lost.
    losses: u8,
    /// A connection is made again, and the last message is sent again.
    repeats: u8,
    /// The maximum number of messages in flight from one member to another. Older ones are lost.
    capacity: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Start(usize),
    Deliver { from: usize, to: usize },
    TimeOut(usize),
    RestartElection(usize),
    Establish { leader: usize },
    Adopt { follower: usize, leader: usize },
    Crash(usize),
    CutOff(usize),
    Heal,
    Lose { from: usize, to: usize },
    Repeat { from: usize, to: usize },
}

struct Elections {
    ensemble: Ensemble,
    /// What the members have on disk: epoch and newest transaction. There is one list for each initial state.
    beginnings: Vec<Vec<(i64, i64)>>,
    budget: Budget,
}

impl Elections {
    fn take(&self, state: &mut State, step: Step) {
        match step {
            Step::Start(member) => state.start(member, &self.ensemble),
            Step::Deliver { from, to } => state.deliver(from, to),
            Step::TimeOut(member) => state.time_out(member),
            Step::RestartElection(member) => {
                state.left.elections -= 1;
                state.start_election(member);
            }
            Step::Establish { leader } => {
                state.left.epochs -= 1;
                state.establish(leader, state.members[leader].zxid);
            }
            Step::Adopt { follower, leader } => state.establish(follower, state.members[leader].zxid),
            Step::Crash(member) => {
                state.left.crashes -= 1;
                state.members[member].election = None;
                for ((from, to), wire) in &mut state.wires {
                    if *to == member {
                        wire.queue.clear();
                    }
                    if *from == member {
                        wire.last = None;
                    }
                }
            }
            Step::CutOff(member) => {
                state.left.partitions -= 1;
                state.cut_off = Some(member);
                let cut = state.wires.iter_mut().filter(|((from, to), _)| *from == member || *to == member);
                for (_, wire) in cut {
                    wire.queue.clear();
                }
            }
            Step::Heal => state.heal(),
            Step::Lose { from, to } => {
                state.left.losses -= 1;
                state.wires.get_mut(&(from, to)).expect("each pair has a connection").queue.pop_front();
            }
            Step::Repeat { from, to } => {
                state.left.repeats -= 1;
                state.repeat(from, to);
            }
        }
    }
}

impl Model for Elections {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let state = |disks: &Vec<(i64, i64)>| {
            let all = 0..disks.len();
            let pairs = all.clone().flat_map(|from| all.clone().map(move |to| (from, to)));
            let member = |(epoch, zxid): &(i64, i64)| Voter { election: None, zxid: Zxid(*zxid), epoch: *epoch };
            State {
                members: disks.iter().map(member).collect(),
                wires: pairs.filter(|(from, to)| from != to).map(|pair| (pair, Wire::default())).collect(),
                cut_off: None,
                left: self.budget,
                cast: BTreeSet::new(),
                broken: None,
            }
        };
        self.beginnings.iter().map(state).collect()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        if state.broken.is_some() {
            return;
        }

        let left = state.left;
        for (&(from, to), wire) in &state.wires {
            if !wire.queue.is_empty() {
                steps.push(Step::Deliver { from, to });
                if left.losses > 0 {
                    steps.push(Step::Lose { from, to });
                }
            }
            if left.repeats > 0 && wire.last.is_some() && state.is_open(from, to) {
                steps.push(Step::Repeat { from, to });
            }
        }

        for (index, member) in state.members.iter().enumerate() {
            let Some(election) = &member.election else {
                steps.push(Step::Start(index));
                continue;
            };

            if left.crashes > 0 {
                steps.push(Step::Crash(index));
            }
            if left.partitions > 0 && state.cut_off.is_none() {
                steps.push(Step::CutOff(index));
            }
            if election.state == PeerState::Looking {
                steps.push(Step::TimeOut(index));
            } else if left.elections > 0 {
                steps.push(Step::RestartElection(index));
            }
            if left.epochs > 0 && state.has_quorum(index) {
                steps.push(Step::Establish { leader: index });
            }

            let leaders = (0..state.members.len()).filter(|leader| state.may_adopt(index, *leader));
            steps.extend(leaders.map(|leader| Step::Adopt { follower: index, leader }));
        }

        if state.cut_off.is_some() {
            steps.push(Step::Heal);
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut state = before.clone();
        if let Err(why) = catch_unwind(AssertUnwindSafe(|| self.take(&mut state, step))) {
            state = before.clone();
            state.fail(panic_message(why.as_ref()));
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Elections>> {
        fn leaders(state: &State) -> usize {
            (0..state.members.len()).filter(|leader| state.leads(*leader)).count()
        }

        vec![
            Property::always("no rule of the election is violated", |_, state: &State| state.broken.is_none()),
            Property::always("a quiet network ends with one leader", |model: &Elections, state: &State| {
                let is_quiet = state.wires.values().all(|wire| wire.queue.is_empty());
                !is_quiet || state.broken.is_some() || state.comes_to_rest(&model.ensemble)
            }),
            // The following states must be reached. This shows that the properties above were not checked on
            // trivial states only.
            Property::sometimes("a leader has a quorum", |_, state: &State| {
                (0..state.members.len()).any(|leader| state.has_quorum(leader))
            }),
            Property::sometimes("two members believe that they were elected", |_, state: &State| leaders(state) > 1),
            Property::sometimes("all members know the new epoch", |_, state: &State| {
                let knows =
                    |member: &Voter| member.election.as_ref().is_some_and(|election| election.vote.epoch == EPOCH);
                state.members.iter().all(knows)
            }),
            Property::sometimes("a restarted member joins an established epoch", |_, state: &State| {
                let joined = |member: &Voter| {
                    member.epoch != EPOCH
                        && member.election.as_ref().is_some_and(|election| {
                            election.state == PeerState::Following && election.vote.epoch == EPOCH
                        })
                };
                state.members.iter().any(joined)
            }),
        ]
    }
}

/// No faults.
const CALM: Budget =
    Budget { elections: 0, epochs: 0, crashes: 0, partitions: 0, losses: 0, repeats: 0, capacity: u8::MAX };
/// Not reachable with two servers, because a quorum needs both.
const TWO: &str = "two members believe that they were elected";
const KNOWN: &str = "all members know the new epoch";
const JOINED: &str = "a restarted member joins an established epoch";

fn elections(search: Search, beginnings: &[&[(i64, i64)]], budget: Budget, never: &[&str]) {
    let servers = beginnings[0].len();
    let scope = format!("election, {servers} servers with {beginnings:?}: {budget:?}");
    let ensemble = Ensemble::of_equals((0..servers).map(id));
    let beginnings = beginnings.iter().map(|disks| disks.to_vec()).collect();
    check(search, &scope, Elections { ensemble, beginnings, budget }, never, |state| format!("{:?}", state.broken));
}

const OLD: (i64, i64) = (1, 5);
const LONG: (i64, i64) = (1, 6);
const NEW: (i64, i64) = (2, 1);

#[test]
fn two_servers_always_elect_a_leader() {
    let budget = Budget { elections: 1, epochs: 1, crashes: 1, partitions: 1, losses: 1, repeats: 1, ..CALM };
    elections(BreadthFirst, &[&[OLD, OLD], &[LONG, OLD], &[LONG, NEW]], budget, &[TWO]);
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_three_servers_always_elect_a_leader() {
    elections(BreadthFirst, &[&[NEW, LONG, OLD]], Budget { epochs: 1, capacity: 1, ..CALM }, &[]);
    elections(BreadthFirst, &[&[OLD, OLD, OLD]], Budget { crashes: 1, capacity: 1, ..CALM }, &[KNOWN, JOINED]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_two_servers_with_all_histories() {
    let two = Budget { elections: 2, epochs: 1, crashes: 1, partitions: 1, losses: 1, repeats: 1, ..CALM };
    let all: Vec<[(i64, i64); 2]> =
        [OLD, LONG, NEW].into_iter().flat_map(|one| [OLD, LONG, NEW].map(|other| [one, other])).collect();
    elections(DepthFirst, &all.iter().map(<[_; 2]>::as_slice).collect::<Vec<_>>(), two, &[TWO]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_three_servers_with_unbounded_queues() {
    let orders: [&[(i64, i64)]; 4] = [&[OLD, OLD, OLD], &[NEW, LONG, OLD], &[OLD, LONG, NEW], &[LONG, NEW, LONG]];
    elections(DepthFirst, &orders, CALM, &[KNOWN, JOINED]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_three_servers_with_a_second_election() {
    elections(DepthFirst, &[&[OLD, OLD, OLD]], Budget { elections: 1, capacity: 1, ..CALM }, &[KNOWN, JOINED]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_three_servers_with_a_partition() {
    elections(DepthFirst, &[&[OLD, OLD, OLD]], Budget { partitions: 1, capacity: 1, ..CALM }, &[KNOWN, JOINED]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_three_servers_with_a_lost_and_a_repeated_vote() {
    elections(DepthFirst, &[&[OLD, OLD, OLD]], Budget { losses: 1, repeats: 1, capacity: 1, ..CALM }, &[KNOWN, JOINED]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_three_servers_with_an_epoch_and_a_crash() {
    elections(DepthFirst, &[&[OLD, OLD, OLD]], Budget { epochs: 1, crashes: 1, capacity: 1, ..CALM }, &[]);
}
