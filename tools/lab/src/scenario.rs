//! The protocols by name, their guarantees, and the scenarios that demonstrate them.
//!
//! A scenario is a function that submits writes and injects faults. With seed 0 the delays are constant. With other
//! seeds they vary, and the faults still happen at the same point of the protocol.
//!
//! **Not here**: the simulated network and disks, the output.

use crate::member::{Id, Protocol, Write};
use crate::paxos::Paxos;
use crate::raft::Raft;
use crate::simulation::Simulation;
use crate::three_phase::ThreePhase;
use crate::two_phase::TwoPhase;
use crate::zab::Zab;
use clap::ValueEnum;

/// The protocols of the laboratory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Name {
    /// Two-phase commit
    #[value(name = "2pc")]
    TwoPhase,
    /// Three-phase commit
    #[value(name = "3pc")]
    ThreePhase,
    /// Multi-Paxos
    Paxos,
    /// Raft
    Raft,
    /// ZAB, the protocol of ZooKeeper
    Zab,
}

/// Evaluates an expression with the protocol that has this name as a type.
macro_rules! with_protocol {
    ($name:expr, $P:ident => $body:expr) => {
        match $name {
            $crate::scenario::Name::TwoPhase => {
                type $P = $crate::two_phase::TwoPhase;
                $body
            }
            $crate::scenario::Name::ThreePhase => {
                type $P = $crate::three_phase::ThreePhase;
                $body
            }
            $crate::scenario::Name::Paxos => {
                type $P = $crate::paxos::Paxos;
                $body
            }
            $crate::scenario::Name::Raft => {
                type $P = $crate::raft::Raft;
                $body
            }
            $crate::scenario::Name::Zab => {
                type $P = $crate::zab::Zab;
                $body
            }
        }
    };
}
pub(crate) use with_protocol;

/// A story with faults.
#[derive(Debug)]
pub struct Scenario<P: Protocol> {
    /// Its name on the command line.
    pub name: &'static str,
    /// What happens.
    pub about: &'static str,
    /// Plays it. The number is the moment of the fault, for scenarios that let the user choose it.
    pub play: fn(&mut Simulation<P>, u64),
}

/// A protocol with its promises and its scenarios.
pub trait Subject: Protocol {
    /// When it promises that no two members decide differently.
    const AGREES: &'static str = "always";
    /// When it promises that a request is decided.
    const LIVENESS: &'static str;

    /// Its scenarios. The first one has no faults.
    fn scenarios() -> Vec<Scenario<Self>>;
}

/// The writes of the scenarios: `x=1`, `x=2` and so on.
pub const fn x(value: u32) -> Write {
    Write { key: 0, value }
}

const BY_MAJORITY: &str = "while a majority is up and connected";

impl Subject for TwoPhase {
    const LIVENESS: &'static str = "while the coordinator is up";

    fn scenarios() -> Vec<Scenario<TwoPhase>> {
        vec![no_fault(), coordinator_dies_after_prepare(), partition(), slow_disk()]
    }
}

impl Subject for ThreePhase {
    const AGREES: &'static str = "while no live member is suspected dead";
    const LIVENESS: &'static str = "while one member stays up";

    fn scenarios() -> Vec<Scenario<ThreePhase>> {
        vec![
            no_fault(),
            coordinator_dies_after_prepare(),
            Scenario {
                name: "coordinator-dies-after-pre-commit",
                about: "The coordinator crashes after sending the pre-commit, and restarts a second later.",
                play: |run, _| coordinator_dies(run, "PRE-COMMIT"),
            },
            partition(),
            slow_disk(),
        ]
    }
}

impl Subject for Paxos {
    const LIVENESS: &'static str = "while a majority is up and connected, and has one leader";

    fn scenarios() -> Vec<Scenario<Paxos>> {
        vec![
            no_fault(),
            Scenario {
                name: "duelling-proposers",
                about: "Members 1 and 2 cannot reach each other, so both propose and preempt each other at member 3. \
                        Once they are reconnected, one of them stops proposing.",
                play: |run, _| duelling_proposers(run),
            },
            leader_isolated(),
            partition(),
            slow_disk(),
        ]
    }
}

impl Subject for Raft {
    const LIVENESS: &'static str = BY_MAJORITY;

    fn scenarios() -> Vec<Scenario<Raft>> {
        vec![
            no_fault(),
            leader_isolated(),
            longer_log(),
            Scenario {
                name: "earlier-term",
                about: "A new leader copies an entry of an earlier term to a majority, and is cut off before it \
                        commits anything of its own term (figure 8 of the paper).",
                play: |run, _| earlier_term(run),
            },
            partition(),
            slow_disk(),
        ]
    }
}

impl Subject for Zab {
    const LIVENESS: &'static str = BY_MAJORITY;

    fn scenarios() -> Vec<Scenario<Zab>> {
        vec![no_fault(), leader_isolated(), longer_log(), partition(), slow_disk()]
    }
}

/// Waits until a leader is elected and known. In protocols without a leader, member 1 coordinates.
fn first_leader<P: Protocol>(run: &mut Simulation<P>) -> Id {
    if run.leaders().is_empty() {
        run.run_until(10_000, |run| !run.leaders().is_empty());
        run.run_for(50);
    }
    run.leaders().first().copied().unwrap_or(Id(1))
}

/// Commits a write at the leader. Returns the leader.
fn write_one<P: Protocol>(run: &mut Simulation<P>) -> Id {
    let leader = first_leader(run);
    run.request(leader, x(1));
    run.run_until_answered(x(1));
    run.run_for(30);
    leader
}

fn no_fault<P: Protocol>() -> Scenario<P> {
    Scenario {
        name: "none",
        about: "A client asks for one write, and nothing fails.",
        play: |run, _| _ = write_one(run),
    }
}

fn partition<P: Protocol>() -> Scenario<P> {
    Scenario {
        name: "partition",
        about: "One member is cut off for a second, some time after the request (--at).",
        play: |run, at| {
            let leader = first_leader(run);
            run.request(leader, x(1));
            run.run_for(at);

            let cut_off = run.members().filter(|id| *id != leader).last().unwrap_or(leader);
            run.isolate(&[cut_off]);
            run.run_for(1000);

            run.heal();
            run.run_for(500);
        },
    }
}

fn slow_disk<P: Protocol>() -> Scenario<P> {
    Scenario {
        name: "slow-disk",
        about: "The disk of one member is 20 times as slow as the others'.",
        play: |run, _| {
            let leader = first_leader(run);
            let slow = run.members().filter(|id| *id != leader).last().unwrap_or(leader);
            run.slow_disk(slow, 20);

            run.request(leader, x(1));
            run.run_until_answered(x(1));
            run.run_for(150);
        },
    }
}

fn leader_isolated<P: Protocol>() -> Scenario<P> {
    Scenario {
        name: "leader-isolated",
        about: "x=1 is committed. The leader is partitioned away and receives a request for x=2. The others continue \
                without it. Then the partition heals.",
        play: |run, _| {
            let old = write_one(run);
            run.skip_prologue();

            run.isolate(&[old]);
            run.request(old, x(2));

            run.run_until(10_000, |run| run.leaders().iter().any(|id| *id != old));
            let new = run.leaders().into_iter().find(|id| *id != old).unwrap_or(old);
            run.request(new, x(3));
            run.run_until_answered(x(3));

            run.heal();
            run.run_for(1500);
        },
    }
}

fn longer_log<P: Protocol>() -> Scenario<P> {
    Scenario {
        name: "longer-log",
        about: "x=1 is committed. The leader logs three more writes that reach no other member, and crashes. The \
                others elect a new leader. Then the old one restarts with the longest log.",
        play: |run, _| {
            let old = write_one(run);
            run.skip_prologue();

            run.isolate(&[old]);
            for value in 2..=4 {
                run.request(old, x(value));
            }
            run.run_for(30);
            run.crash(old);

            run.run_until(10_000, |run| !run.leaders().is_empty());
            let new = run.leaders().first().copied().unwrap_or(old);
            run.request(new, x(5));
            run.run_until_answered(x(5));

            run.heal();
            run.restart(old);
            run.run_for(600);
        },
    }
}

fn coordinator_dies_after_prepare<P: Protocol>() -> Scenario<P> {
    Scenario {
        name: "coordinator-dies-after-prepare",
        about: "The coordinator crashes after all members have voted yes, and restarts a second later.",
        play: |run, _| coordinator_dies(run, "VOTE yes"),
    }
}

fn coordinator_dies<P: Protocol>(run: &mut Simulation<P>, after: &str) {
    run.request(Id(1), x(1));
    run.run_until_sent(after);

    run.crash(Id(1));
    run.run_for(1000);

    run.restart(Id(1));
    run.run_for(300);
}

fn duelling_proposers(run: &mut Simulation<Paxos>) {
    run.cut(Id(1), Id(2));
    run.slow_disk(Id(3), 2);
    run.run_until(1000, |run| [1, 2].iter().all(|id| run.protocol(Id(*id)).is_some_and(Paxos::proposes)));

    run.request(Id(1), x(1));
    run.request(Id(2), x(2));
    run.run_for(70);

    run.heal();
    run.run_until_answered(x(1));
    run.run_until_answered(x(2));
    run.run_for(30);
}

/// The steps of figure 8, with three members. `old` leads, then `rival`, then `old` again.
fn earlier_term(run: &mut Simulation<Raft>) {
    let old = write_one(run);
    run.skip_prologue();

    // (a) An entry that only the old leader has.
    run.isolate(&[old]);
    run.request(old, x(2));
    run.run_until(10_000, |run| run.leaders().iter().any(|id| *id != old));

    // (b) A rival leads a later term. Its first entry reaches nobody.
    let rival = run.leaders().into_iter().find(|id| *id != old).unwrap_or(old);
    let third = run.members().find(|id| ![old, rival].contains(id)).unwrap_or(old);
    run.heal();
    run.isolate(&[rival]);

    // (c) The old leader leads again. The third member gets the old entry, and nothing after it.
    let has = |run: &Simulation<Raft>, id| run.protocol(id).is_some_and(|raft| raft.has(x(2)));
    run.run_until(10_000, |run| has(run, third));
    run.silence(old, third);
    run.run_for(60);

    // (d) The rival comes back, and leads with the vote of the third member.
    run.heal();
    run.isolate(&[old]);
    run.run_until(10_000, |run| run.leaders().contains(&rival) && !has(run, third));
    run.heal();
    run.run_for(600);
}
