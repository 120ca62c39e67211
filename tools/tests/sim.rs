//! Tests the simulator: seeds pass, a seed gives the same run each time, and deliberate protocol errors
//! (mutations) are noticed.
//!
//! `CORRAL_SIM_SEEDS` sets the number of seeds, `CORRAL_SIM_MUTANT_SEEDS` the number of seeds for each
//! mutation. `CORRAL_SIM_MUTANT` selects a single mutation.

#![expect(clippy::disallowed_methods, reason = "the environment sets the number of seeds")]

mod common;

use common::Run;
use corral_server::mutation::{self, Mutation};
use corral_tools::sim::journal;
use corral_tools::sim::plan::{Fault, Kind, Plan, Size};
use corral_tools::sim::{Counts, simulate};
use std::iter::from_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, available_parallelism};
use std::time::Duration;

const SIZE: Size = Size { servers: 3, observers: 0, clients: 3, steps: 8000 };

fn number(name: &str, few: u64) -> u64 {
    std::env::var(name).map_or(few, |text| text.parse().expect("a number"))
}

/// A directory for the simulated disks, in memory if possible.
fn scratch() -> tempfile::TempDir {
    let shm = Path::new("/dev/shm");
    tempfile::tempdir_in(if shm.is_dir() { shm } else { Path::new(env!("CARGO_TARGET_TMPDIR")) })
        .expect("the directory is writable")
}

#[test]
fn ensembles_of_any_size_survive_random_faults() {
    let scratch = scratch();
    let seeds = number("CORRAL_SIM_SEEDS", 120);
    let mut committed = 0;
    for seed in 1..=seeds {
        let (servers, observers) = [(3, 0), (3, 1), (5, 0), (1, 1), (2, 0), (4, 1), (1, 0)][seed as usize % 7];
        let size = Size { servers, observers, ..SIZE };
        committed += simulate(Plan::new(seed, size), scratch.path(), false).commits;
    }
    assert!(committed > 50 * seeds, "only {committed} commits in {seeds} seeds");
}

/// Regression: a new member whose disk had been full gave up its vote at its next start, so two servers had no leader for ever.
/// And a server alone that got no write after its last start did not count as serving.
#[test]
fn seeds_that_once_failed_pass() {
    let scratch = scratch();
    for (seed, servers) in [(50_005_141, 2), (50_010_087, 1)] {
        let counts = simulate(Plan::new(seed, Size { servers, steps: 3000, ..SIZE }), scratch.path(), false);
        assert!(counts.deaths > 0 && counts.commits > 0, "seed {seed}: {counts:?}");
    }
}

#[test]
fn a_seed_gives_the_same_run_each_time() {
    let scratch = scratch();
    let run = || {
        let counts = simulate(Plan::new(7, SIZE), scratch.path(), true);
        (counts, journal::take())
    };
    let (first, lines) = run();
    let (again, same_lines) = run();
    assert_eq!(first, again);
    assert!(!lines.is_empty());
    for (one, other) in lines.iter().zip(&same_lines) {
        assert_eq!(one, other);
    }
}

/// Seeds that notice mutations which few seeds notice. After a change of the server another seed may notice them. The hunt
/// finds it, which takes longer, and prints it with `--nocapture`.
const KNOWN: [(Mutation, u64); 13] = [
    (Mutation::RequestsKeepTheirClientsNumbers, 185),
    (Mutation::EpochsAreEstablishedWithoutAQuorum, 23),
    (Mutation::CurrentEpochIsNotStored, 68),
    (Mutation::TruncationIsSkipped, 23),
    (Mutation::AcknowledgementsOutliveTheirLink, 150),
    (Mutation::HistoryIsAcknowledgedBeforeItIsDurable, 121),
    (Mutation::LostHistoriesVote, 186),
    (Mutation::WipedMembersCount, 755),
    (Mutation::NewcomersElectEachOther, 82),
    (Mutation::DamagedLogsAreDeletedWithoutASnapshot, 186),
    (Mutation::CoresReadBeforeTheyAreTold, 373),
    (Mutation::SessionsHaveManyOwners, 26),
    (Mutation::VotesIgnoreHistories, 15),
];

/// Each member in turn is heard by no other for a moment, less than `syncLimit`. Its clients go on elsewhere, and their
/// last requests reach the leader later.
fn late_requests(seed: u64) -> Plan {
    let ms = Duration::from_millis;
    let faults = (0..80).map(|number| {
        let (silent, at) = ((seed as usize + number / 2) % 3, 300 + 200 * (number as u64 / 2));
        let kind = Kind::OneWay(silent, (silent + 1 + number % 2) % 3);
        Fault { number, at: ms(at), kind, lasts: ms(60 + 10 * (seed % 12)) }
    });
    Plan { seed, size: SIZE, grows: false, faults: faults.collect() }
}

/// Runs seeds with a mutation until one fails. Returns that seed and the failure.
fn hunt(mutation: Mutation, seeds: u64, scratch: &Path) -> Option<(u64, String)> {
    let known = KNOWN.iter().filter(|(known, _)| *known == mutation).map(|(_, seed)| *seed);
    known.chain(1..=seeds).find_map(|seed| {
        mutation::set(Some(mutation));
        let plan = match mutation {
            Mutation::RequestsKeepTheirClientsNumbers => late_requests(seed),
            _ => Plan::new(seed, SIZE),
        };
        let outcome: Result<Counts, _> = catch_unwind(AssertUnwindSafe(|| simulate(plan, scratch, false)));
        mutation::set(None);
        let panic = outcome.err()?;
        let words = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Some((seed, words.unwrap_or("a panic without a message").to_owned()))
    })
}

#[test]
fn every_mutation_is_noticed() {
    let seeds = number("CORRAL_SIM_MUTANT_SEEDS", 3000);
    let scratch = scratch();
    let only = std::env::var("CORRAL_SIM_MUTANT").ok();
    // These violate no guarantee, they only delay commits and elections. The next tests cover them.
    const SLOW: [Mutation; 2] = [Mutation::LeadersWithoutADiskStay, Mutation::LostVotesAreNotSentAgain];
    // The simulator does not alter trees, and does not measure memory or disk space yet.
    const NEED_NEW_CHECKS: &[Mutation] = &[
        Mutation::DivergedMembersLead,
        Mutation::RecoveryKeepsTheOldTree,
        Mutation::SlowLearnersPinTheLog,
        Mutation::RetriedWritesPileUp,
        Mutation::JoiningLearnersHoldProposals,
        Mutation::PaddingIsNotCharged,
    ];
    let wanted = |mutation: &Mutation| {
        !SLOW.contains(mutation)
            && !NEED_NEW_CHECKS.contains(mutation)
            && !Mutation::BETWEEN_CORES.contains(mutation)
            && only.as_ref().is_none_or(|name| *name == format!("{mutation:?}"))
    };
    let (mutations, next) = (Mutation::ALL.iter().copied().filter(wanted).collect::<Vec<_>>(), AtomicUsize::new(0));
    let is_missed = |mutation: &Mutation| match hunt(*mutation, seeds, scratch.path()) {
        Some((seed, how)) => {
            println!("{mutation:?}: seed {seed}: {}", how.lines().next().unwrap_or_default());
            false
        }
        None => true,
    };
    let hunts = || {
        let mine = from_fn(|| mutations.get(next.fetch_add(1, Ordering::Relaxed)));
        mine.copied().filter(is_missed).collect::<Vec<_>>()
    };
    // Each thread has its own mutation.
    let missed: Vec<Mutation> = thread::scope(|scope| {
        let threads = available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(hunts)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("only simulations panic")).collect()
    });
    assert_eq!(missed, [], "not noticed in {seeds} seeds");
}

/// One of three servers has a full or hung disk for much longer than `syncLimit`. There are no other faults.
fn without_a_disk(seed: u64, scratch: &Path) -> Counts {
    let member = seed as usize % 3;
    let kind = if seed.is_multiple_of(2) { Kind::FullDisk(member) } else { Kind::HungDisk(member) };
    let ms = Duration::from_millis;
    let fault = Fault { number: 0, at: ms(400), kind, lasts: ms(4000) };
    let size = Size { steps: 40_000, ..SIZE };
    simulate(Plan { seed, size, grows: false, faults: vec![fault] }, scratch, false)
}

/// The longest time without commits: four ticks of 50 ms until the leader steps down or the follower is
/// dropped, and an election.
const HAND_OVER: Duration = Duration::from_millis(1500);

#[test]
fn a_server_without_a_working_disk_does_not_stop_the_others() {
    let scratch = scratch();
    for seed in 1..=12 {
        let counts = without_a_disk(seed, scratch.path());
        assert!(counts.time > Duration::from_secs(2), "seed {seed} was over in {:?}", counts.time);
        assert!(counts.longest_commit_gap < HAND_OVER, "seed {seed}: no commit for {:?}", counts.longest_commit_gap);
    }
    mutation::set(Some(Mutation::LeadersWithoutADiskStay));
    // The others wait for such a leader only when its backlog is full, which takes long with the bounds of production.
    let waits = [17]
        .into_iter()
        .chain(1..=100)
        .find(|seed| without_a_disk(*seed, scratch.path()).longest_commit_gap > HAND_OVER);
    mutation::set(None);
    println!("seed {waits:?}");
    assert!(waits.is_some(), "the mutation was not noticed");
}

/// No server reaches another one for some seconds. Then there are no more faults.
fn after_an_outage(seed: u64, scratch: &Path) -> Counts {
    let ms = Duration::from_millis;
    let cut = |member: usize| {
        let kind = Kind::Partition((0..SIZE.servers).map(|other| other == member).collect());
        Fault { number: member, at: ms(300), kind, lasts: ms(60_000) }
    };
    let size = Size { steps: 40_000, ..SIZE };
    simulate(Plan { seed, size, grows: false, faults: vec![cut(0), cut(1)] }, scratch, false)
}

/// Members say their votes again as soon as the network is back, however long they have been looking for a leader.
#[test]
fn after_a_long_outage_there_is_a_leader_at_once() {
    const AT_ONCE: Duration = Duration::from_millis(200);
    let scratch = scratch();
    for seed in 1..=8 {
        let counts = after_an_outage(seed, scratch.path());
        assert!(counts.time > Duration::from_secs(3), "seed {seed} was over in {:?}", counts.time);
        assert!(counts.longest_election < AT_ONCE, "seed {seed}: no leader for {:?}", counts.longest_election);
    }
    mutation::set(Some(Mutation::LostVotesAreNotSentAgain));
    let is_slow = |seed: &u64| after_an_outage(*seed, scratch.path()).longest_election > AT_ONCE;
    let noticed = (1..=20).find(|seed| catch_unwind(AssertUnwindSafe(|| is_slow(seed))).unwrap_or(true));
    mutation::set(None);
    println!("seed {noticed:?}");
    assert!(noticed.is_some(), "the mutation was not noticed");
}

fn sim(args: &[&str]) -> Run {
    common::run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).arg("sim").args(args))
}

#[test]
fn the_command_reports_runs_and_wrong_arguments() {
    let run = ["--seed", "4", "--steps", "2000"];
    let quiet = sim(&run).expect_success();
    assert!(quiet.starts_with("seed 4: ") && quiet.ends_with("nothing violated\n"), "{quiet}");
    let traced = sim(&[&run[..], &["--trace"]].concat()).expect_success();
    assert!(traced.contains("leads: epoch ") && traced.ends_with(&quiet), "{traced}");
    let without = sim(&[&run[..], &["--faults", "none"]].concat()).expect_success();
    assert!(without.contains(" 0 faults, 0 deaths"), "{without}");
    let many = sim(&["--seed", "1", "--seeds", "4", "--steps", "1000"]).expect_success();
    assert!(many.starts_with("seeds 1 to 4: "), "{many}");
    for (wrong, why) in [
        (&["--servers", "0"][..], "0 is not in 1..=9"),
        (&["--faults", "one"], "all, none, or numbers"),
        (&["--minimize", "--seeds", "2"], "--minimize works on one seed"),
        (&["--minimize", "--steps", "1000", "--faults", "none"], "seed 1 does not fail"),
    ] {
        let said = sim(wrong).expect_exit(2).to_owned();
        assert!(said.contains(why), "{wrong:?}: {said}");
    }
}
