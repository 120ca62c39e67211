//! Tests of each protocol's textbook scenarios, of random runs with fault injection, and of the counted costs.
//!
//! `CORRAL_LAB_SEEDS=10000 cargo test --workspace --lib tests::seeds_` runs more seeds.
//!
//! **Not here**: exhaustive search.

#![expect(clippy::disallowed_methods, reason = "the environment sets the number of seeds")]

use crate::count::{Cost, count};
use crate::member::{Answer, Id, Protocol, Write};
use crate::mutation::{self, Mutation};
use crate::paxos::Paxos;
use crate::raft::Raft;
use crate::safety::SafetyProperty;
use crate::scenario::{Subject, x};
use crate::simulation::{NetworkFaults, Settings, Simulation};
use crate::three_phase::ThreePhase;
use crate::two_phase::TwoPhase;
use crate::zab::Zab;
use corral_engine::mutation as zab;

fn played<P: Subject>(name: &str, seed: u64) -> Simulation<P> {
    let scenario = P::scenarios().into_iter().find(|known| known.name == name).expect("a known scenario");
    let mut run = Simulation::<P>::new(Settings { seed, ..Settings::default() });
    (scenario.play)(&mut run, 30);
    run.end();
    run
}

/// Plays a scenario with several seeds. Each run must keep the safety properties, and pass `check`.
fn play<P: Subject>(name: &str, check: impl Fn(&Simulation<P>)) {
    for seed in 0..20 {
        let run = played::<P>(name, seed);
        for property in SafetyProperty::ALL {
            assert_eq!(run.history.broken(property), None, "{name}, seed {seed}: {property}");
        }
        check(&run);
    }
}

/// The longest time for which a member held locks.
fn locked_ms<P: Protocol>(run: &Simulation<P>) -> u64 {
    run.locks.iter().filter_map(|locked| Some(locked.upto? - locked.from)).max().unwrap_or(0)
}

#[test]
fn two_phase_commit_blocks_until_its_coordinator_is_back() {
    play::<TwoPhase>("coordinator-dies-after-prepare", |run| {
        assert!(locked_ms(run) >= 1000, "locks are held while the coordinator is down: {:?}", run.locks);
        assert_eq!((run.history.committed(), run.history.answer_for(x(1))), (0, None));
    });
}

#[test]
fn three_phase_commit_goes_on_without_its_coordinator() {
    for (scenario, committed) in [("coordinator-dies-after-prepare", 0), ("coordinator-dies-after-pre-commit", 1)] {
        play::<ThreePhase>(scenario, |run| {
            assert!(locked_ms(run) < 900, "the others decide while the coordinator is down: {:?}", run.locks);
            assert_eq!(run.history.committed(), committed);
        });
    }
}

#[test]
fn three_phase_commit_diverges_under_a_partition() {
    let run = played::<ThreePhase>("partition", 0);
    assert_eq!(run.history.broken(SafetyProperty::Agreement), Some("1 commits x=1, 3 aborts x=1"));
}

#[test]
fn paxos_proposers_duel_until_there_is_one_leader() {
    play::<Paxos>("duelling-proposers", |run| {
        assert!([x(1), x(2)].iter().any(|write| run.history.answer_for(*write) == Some(Answer::Committed)));
    });

    let run = played::<Paxos>("duelling-proposers", 0);
    let (requested, answered) = run.requests[&x(1)];
    assert!(answered.unwrap() - requested >= 70, "with equal delays nothing is decided during the duel");
}

#[test]
fn a_new_leader_replaces_what_only_the_old_one_had() {
    fn check<P: Subject>(name: &str, lost: &[Write], kept: &[Write]) {
        play::<P>(name, |run| {
            for write in lost {
                assert_eq!(run.history.knowing(*write), 0, "{write} was only proposed");
            }
            for write in kept {
                assert_eq!(run.history.knowing(*write), 3, "{write} is known to all");
            }
        });
    }

    check::<Paxos>("leader-isolated", &[], &[x(1), x(3)]);
    check::<Raft>("leader-isolated", &[x(2)], &[x(1), x(3)]);
    check::<Zab>("leader-isolated", &[x(2)], &[x(1), x(3)]);
    check::<Raft>("longer-log", &[x(2), x(3), x(4)], &[x(1), x(5)]);
    check::<Zab>("longer-log", &[x(2), x(3), x(4)], &[x(1), x(5)]);
}

#[test]
fn raft_does_not_commit_an_entry_of_an_earlier_term_by_counting() {
    let broken = |rule| {
        mutation::set(rule);
        let run = played::<Raft>("earlier-term", 0);
        mutation::set(None);
        run.history.broken(SafetyProperty::Agreement).map(str::to_owned)
    };

    assert_eq!(broken(None), None);
    assert!(broken(Some(Mutation::EarlierTermsAreCounted)).is_some());
}

#[test]
fn a_slow_disk_holds_up_only_those_who_wait_for_all() {
    fn latency<P: Subject>() -> u64 {
        let run = played::<P>("slow-disk", 0);
        let (requested, answered) = run.requests[&x(1)];
        answered.expect("the write is answered") - requested
    }

    assert!(latency::<TwoPhase>() > 100);
    assert!(latency::<ThreePhase>() > 200);
    assert_eq!([latency::<Paxos>(), latency::<Raft>(), latency::<Zab>()], [25; 3]);
}

#[test]
fn costs_are_those_of_the_literature() {
    struct Steps {
        rounds: usize,
        delays: u64,
        flushes: u64,
    }

    for members in [3, 5, 7] {
        let others = usize::from(members) - 1;
        let cost = |Steps { rounds, delays, flushes }| Cost {
            messages: rounds * others,
            messages_until_all_know: (rounds + 1) * others,
            delays,
            flushes,
        };
        assert_eq!(count::<TwoPhase>(members), cost(Steps { rounds: 2, delays: 2, flushes: 2 }));
        assert_eq!(count::<ThreePhase>(members), cost(Steps { rounds: 4, delays: 4, flushes: 3 }));
        assert_eq!(count::<Paxos>(members), cost(Steps { rounds: 2, delays: 2, flushes: 1 }));
        assert_eq!(count::<Raft>(members), cost(Steps { rounds: 2, delays: 2, flushes: 1 }));
        assert_eq!(count::<Zab>(members), cost(Steps { rounds: 2, delays: 2, flushes: 1 }));
    }
}

/// A run with random faults. Then all members are up and connected again.
fn storm<P: Protocol>(seed: u64, network_faults: NetworkFaults, may_cut: bool) -> Simulation<P> {
    let members = [3, 5][seed as usize % 2];
    let mut run = Simulation::<P>::new(Settings { members, seed, trace: false, ..Settings::default() });
    run.weather = network_faults;

    for value in 1..=30 {
        let to = Id(run.draw(members.into()) as u8 + 1);
        let key = run.draw(3) as u32;
        run.request(to, Write { key, value });
        let pause = [5, 20, 40, 300][run.draw(4) as usize];
        run.run_for(pause);

        let id = Id(run.draw(members.into()) as u8 + 1);
        match run.draw(8) {
            0 | 1 if run.protocol(id).is_some() => run.crash(id),
            0..=3 if run.protocol(id).is_none() => run.restart(id),
            4 if may_cut => run.isolate(&[id]),
            5 => run.heal(),
            _ => {}
        }
    }

    run.weather = NetworkFaults::default();
    run.heal();
    for id in run.members() {
        if run.protocol(id).is_none() {
            run.restart(id);
        }
    }
    run.run_for(3000);
    run
}

const STORMY: NetworkFaults = NetworkFaults { loss: 0.1, duplication: 0.1, detour: 0.1 };

fn seeds() -> std::ops::RangeInclusive<u64> {
    1..=std::env::var("CORRAL_LAB_SEEDS").map_or(200, |text| text.parse().expect("a number"))
}

/// Runs seeds in a storm. Returns the first seed that breaks a safety property, and how.
fn first_broken<P: Protocol>(seeds: impl Iterator<Item = u64>) -> Option<(u64, String)> {
    seeds.into_iter().find_map(|seed| {
        let mut run = storm::<P>(seed, STORMY, true);
        let last = Write { key: 9, value: 99 };
        run.request(Id(1), last);
        let goes_on = run.run_until(10_000, |run| run.history.knowing(last) == run.members().count());

        let how = SafetyProperty::ALL
            .into_iter()
            .find_map(|property| Some(format!("{property}: {}", run.history.broken(property)?)));
        let stuck = || (!goes_on).then(|| "no progress after the faults".to_owned());
        how.or_else(stuck).map(|how| (seed, how))
    })
}

#[test]
fn seeds_with_random_faults_keep_all_laws() {
    assert_eq!(first_broken::<TwoPhase>(seeds()), None, "2pc");
    assert_eq!(first_broken::<Paxos>(seeds()), None, "paxos");
    assert_eq!(first_broken::<Raft>(seeds()), None, "raft");
    assert_eq!(first_broken::<Zab>(seeds()), None, "zab");
}

#[test]
fn seeds_break_three_phase_commit_only_if_the_network_does() {
    let is_sound = |network_faults, may_cut| {
        move |seed: u64| storm::<ThreePhase>(seed, network_faults, may_cut).history.is_sound()
    };
    assert_eq!(seeds().find(|seed| !is_sound(NetworkFaults::default(), false)(*seed)), None);
    assert!(!seeds().all(is_sound(STORMY, true)), "a partition or a lost message breaks it sooner or later");
}

#[test]
fn seeds_find_broken_rules_of_zab() {
    for rule in [zab::Mutation::CommitsNeedNoQuorum, zab::Mutation::HistoriesAreIgnored] {
        zab::set(Some(rule));
        let broken = first_broken::<Zab>(1..=300);
        zab::set(None);
        assert!(broken.is_some(), "{rule:?} is not noticed");
    }
}
