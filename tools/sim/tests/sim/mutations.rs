//! Mutation testing: the simulator must detect each deliberate bug with the seed that `mutations.txt` pins for it.
//!
//! **Invariant**: a seed is pinned only if its plan passes without the mutation. These control runs take most of the
//! time, so only `.ci/full seeds` repeats them.

use crate::pins::{self, SEARCH_MAX};
use crate::plans::{AT_ONCE, DESPITE_STALE_NAMES, HAND_OVER, plan_for};
use crate::{scratch, threads};
use corral_engine::mutation::{self, Mutation};
use corral_sim::enumeration::{self, Setup, SyncKind};
use corral_sim::{Counts, in_parallel, simulate};
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

/// The message of the panic with which a run fails, if it does.
fn failure(run: impl FnOnce() -> Counts) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(run)).err()?;
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    Some(message.unwrap_or("a panic without a message").to_owned())
}

/// The first three show only while several cores run at once, so the tests of interleavings find them. The last loses
/// no write, and only the model checker finds it.
const FOUND_ELSEWHERE: [Mutation; 4] = [
    Mutation::RefusedRequestsAreDropped,
    Mutation::NobodyWaitsForCapacity,
    Mutation::TheTreeIsFreeBeforeCoresAreTold,
    Mutation::TransfersIgnoreTheTargetsLog,
];

/// The plans of these mutations take more than ten seconds each, so only `.ci/full seeds` runs them.
const SLOW: [Mutation; 2] = [Mutation::RecoveryKeepsTheOldTree, Mutation::SlowLearnersPinTheLog];

/// Runs the plan for a mutation, whether or not the mutation is on. Returns the failure, if any.
fn run_plan(mutation: Mutation, seed: u64, scratch: &Path) -> Option<String> {
    failure(|| {
        let counts = simulate(plan_for(mutation, seed), scratch, false);
        match mutation {
            // The roster's record of the last voters is a second defence, so this hardly ever violates a guarantee.
            Mutation::EditsNeedOnlyAQuorum => {
                assert!(counts.partial_edits == 0, "an edit is active without all voters")
            }
            // These only delay commits and elections.
            Mutation::OnlyNamesAreDialed => assert!(counts.longest_commit_gap <= DESPITE_STALE_NAMES, "commits stall"),
            Mutation::LeadersWithoutADiskStay => assert!(counts.longest_commit_gap <= HAND_OVER, "commits stall"),
            Mutation::LostVotesAreNotSentAgain => assert!(counts.longest_election <= AT_ONCE, "the election is slow"),
            Mutation::LinksHaveNoWindow
            | Mutation::OnlyTheQuorumSlowsWriters
            | Mutation::MastersIgnoreTheirObservers => assert!(counts.clients_sent_away == 0, "a client is sent away"),
            _ => {}
        }
        counts
    })
}

fn fails_with(mutation: Mutation, seed: u64, scratch: &Path) -> bool {
    mutation::set(Some(mutation));
    let failure = run_plan(mutation, seed, scratch);
    mutation::set(None);
    if let Some(message) = &failure {
        println!("{mutation:?}: seed {seed}: {}", message.lines().next().unwrap_or_default());
    }
    failure.is_some()
}

/// Like [`fails_with`], but panics if the plan also fails without the mutation.
fn detects(mutation: Mutation, seed: u64, scratch: &Path) -> bool {
    let fails = fails_with(mutation, seed, scratch);
    if fails {
        assert_eq!(run_plan(mutation, seed, scratch), None, "seed {seed} also fails without {mutation:?}");
    }
    fails
}

fn name(mutation: Mutation) -> String {
    format!("{mutation:?}")
}

/// Calls `is_detected` for the selected mutations on several threads, and returns those for which it is false.
/// `CORRAL_SIM_MUTANT` overrides `except`.
fn undetected(except: &[Mutation], is_detected: impl Fn(Mutation) -> bool + Sync) -> Vec<Mutation> {
    let all = || Mutation::ALL.iter().copied().filter(|mutation| !FOUND_ELSEWHERE.contains(mutation));
    let by_name = |wanted: &str| {
        all()
            .find(|mutation| name(*mutation) == wanted)
            .unwrap_or_else(|| panic!("the simulator has no mutation {wanted:?}"))
    };
    let selected: Vec<_> = match std::env::var("CORRAL_SIM_MUTANT") {
        Ok(names) => names.split(',').map(by_name).collect(),
        Err(_) => all().filter(|mutation| !except.contains(mutation)).collect(),
    };

    let missed = Mutex::new(Vec::new());
    in_parallel(0..selected.len() as u64, threads(), |index| {
        let mutation = selected[index as usize];
        if !is_detected(mutation) {
            missed.lock().push(mutation);
        }
        Counts::default()
    });
    missed.into_inner()
}

fn check_pins(except: &[Mutation], check: fn(Mutation, u64, &Path) -> bool) {
    let scratch = scratch();
    let pinned = pins::read("mutations");
    let stale = undetected(except, |mutation| {
        pinned.get(&name(mutation)).is_some_and(|seed| check(mutation, *seed, scratch.path()))
    });
    pins::assert_none_stale("mutations", &stale);
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_mutations_with_short_plans_are_detected() {
    check_pins(&SLOW, fails_with);
}

#[test]
#[ignore = "slow; part of `.ci/full seeds`"]
fn every_mutation_is_detected_by_a_plan_that_passes_without_it() {
    check_pins(&[], detects);
}

#[test]
#[ignore = "searches for seeds and rewrites mutations.txt"]
fn repin_mutations() {
    let scratch = scratch();
    let pinned = Mutex::new(pins::read("mutations"));
    pinned.lock().retain(|known, _| Mutation::ALL.iter().any(|mutation| name(*mutation) == *known));

    let missed = undetected(&[], |mutation| {
        let old = pinned.lock().get(&name(mutation)).copied();
        let found = old.into_iter().chain(1..=SEARCH_MAX).find(|seed| detects(mutation, *seed, scratch.path()));
        // The file is written after each mutation, so that an interrupted search keeps its results.
        let mut pinned = pinned.lock();
        if let Some(seed) = found {
            pinned.insert(name(mutation), seed);
        }
        pins::write("mutations", &pinned);
        found.is_some()
    });
    assert_eq!(missed, [], "no seed up to {SEARCH_MAX} detects these mutations");
}

/// The member installs the snapshot of a leader that is not established, and the next leader truncates below it.
#[test]
#[ignore = "searches the enumerated cases; part of `.ci/full seeds`"]
fn the_enumeration_finds_a_truncation_below_the_only_snapshot() {
    let scratch = scratch();
    let cases = enumeration::cases(1, scratch.path());
    let snapshots = cases.iter().filter(|case| case.setup == Setup { kind: SyncKind::Snap, is_established: false });

    mutation::set(Some(Mutation::TruncationNeedsNoProof));
    let failure = snapshots.rev().step_by(5).find_map(|case| failure(|| case.run(scratch.path(), false)));
    mutation::set(None);
    assert!(failure.as_ref().is_some_and(|how| how.starts_with("the history ends at 0x0")), "{failure:?}");
}
