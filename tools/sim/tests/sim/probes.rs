//! Random faults on ensembles of any size. The first seeds and those in `probes.txt` together must reach every coverage
//! probe.

use crate::pins::{self, SEARCH_MAX};
use crate::plans::targeted_plan;
use crate::{number, run_seed, scratch, threads};
use corral_sim::coverage::Coverage;
use corral_sim::{Counts, in_parallel, simulate};
use std::path::Path;

/// The seeds from 1 to this one always run, so the probes that they reach need no pin.
const FIRST_SEEDS: u64 = 60;

fn run_first(seeds: u64, scratch: &Path) -> (Counts, Coverage) {
    in_parallel(1..seeds + 1, threads(), |seed| run_seed(seed, scratch))
}

fn run_for(probe: &str, seed: u64, scratch: &Path) -> Coverage {
    match targeted_plan(probe, seed) {
        Some(plan) => simulate(plan, scratch, false),
        None => run_seed(seed, scratch),
    };
    Coverage::take()
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_ensembles_of_any_size_survive_random_faults_and_reach_every_probe() {
    let scratch = scratch();
    let seeds = number("CORRAL_SIM_SEEDS", FIRST_SEEDS).max(FIRST_SEEDS);
    let (counts, mut coverage) = run_first(seeds, scratch.path());
    assert!(counts.commits > 50 * seeds, "only {} commits in {seeds} seeds", counts.commits);

    for (probe, seed) in pins::read("probes") {
        coverage.add(&run_for(&probe, seed, scratch.path()));
    }
    pins::assert_none_stale("probes", &coverage.unreached());
}

#[test]
#[ignore = "searches for seeds and rewrites probes.txt"]
fn repin_probes() {
    let scratch = scratch();
    let mut pinned = pins::read("probes");
    let mut stale = run_first(FIRST_SEEDS, scratch.path()).1.unreached();
    pinned.retain(|probe, seed| {
        stale.contains(&probe.as_str()) && !run_for(probe, *seed, scratch.path()).unreached().contains(&probe.as_str())
    });
    stale.retain(|probe| !pinned.contains_key(*probe));
    pins::write("probes", &pinned);

    for seed in (FIRST_SEEDS + 1)..=SEARCH_MAX {
        // The probes without a targeted plan share one run.
        let mut shared = None;
        for probe in std::mem::take(&mut stale) {
            println!("{probe}: trying seed {seed}");
            let run = || run_for(probe, seed, scratch.path()).unreached();
            let missed = if targeted_plan(probe, seed).is_some() { &run() } else { &*shared.get_or_insert_with(run) };
            if missed.contains(&probe) {
                stale.push(probe);
            } else {
                pinned.insert(probe.to_owned(), seed);
                pins::write("probes", &pinned);
            }
        }
    }
    assert_eq!(stale, [""; 0], "no seed up to {SEARCH_MAX} reaches these probes");
}
