//! Tests the simulator: seeds pass, a seed gives the same run each time, and deliberate protocol errors
//! (mutations) are noticed.
//!
//! `CORRAL_SIM_SEEDS` sets the number of seeds, `CORRAL_SIM_CASES` the number of enumerated crashes, and
//! `CORRAL_SIM_MUTANT_SEEDS` the number of seeds for each mutation. `CORRAL_SIM_MUTANT` selects mutations by their names,
//! separated by commas.

#![expect(clippy::disallowed_methods, reason = "the environment sets the number of seeds")]

mod common;

use common::Run;
use corral_engine::disk::metered::Metered;
use corral_server::budget::Bounds;
use corral_server::mutation::{self, Mutation};
use corral_sim::aim::{Crash, Operation, Restart, Step, Trigger, Victims};
use corral_sim::change::{Change, Who};
use corral_sim::coverage::Coverage;
use corral_sim::enumeration::{self, Setup, SyncKind};
use corral_sim::journal;
use corral_sim::plan::{Fault, Kind, Loss, Plan, Size};
use corral_sim::settings::{KEEPER_SEEDS, Reconfig, Settings};
use corral_sim::{Counts, DEFAULT_STEPS, in_parallel, simulate};
use std::iter::from_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, available_parallelism};
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: Metered = Metered;

const SIZE: Size = Size { servers: 3, observers: 0, clients: 3, steps: DEFAULT_STEPS };
/// The last seed that is tried for a probe or a mutation.
const SEARCH_MAX: u64 = 5000;

fn number(name: &str, few: u64) -> u64 {
    std::env::var(name).map_or(few, |text| text.parse().expect("a number"))
}

/// A directory for the simulated disks, in memory if possible.
fn scratch() -> tempfile::TempDir {
    let shm = Path::new("/dev/shm");
    tempfile::tempdir_in(if shm.is_dir() { shm } else { Path::new(env!("CARGO_TARGET_TMPDIR")) })
        .expect("the directory is writable")
}

fn threads() -> usize {
    available_parallelism().map_or(1, usize::from)
}

/// The plan that `corral-tool sim --seed` runs.
fn default_plan(seed: u64) -> Plan {
    Plan::new(seed, Size::draw(seed, DEFAULT_STEPS))
}

/// Seeds that reach probes which few seeds reach. After a change of the server other seeds may reach them. The test then
/// searches on, which takes longer, and prints them with `--nocapture`.
const RARE: [u64; 14] = [61, 64, 67, 135, 136, 169, 218, 334, 373, 481, 535, 741, 1239, 1654];

#[test]
fn ensembles_of_any_size_survive_random_faults_and_reach_every_probe() {
    let scratch = scratch();
    let seeds = number("CORRAL_SIM_SEEDS", 60);
    let run = |seed| simulate(default_plan(seed), scratch.path(), false);
    let (counts, mut coverage) = in_parallel(1..seeds + 1, threads(), run);
    assert!(counts.commits > 50 * seeds, "only {} commits in {seeds} seeds", counts.commits);
    for seed in RARE.into_iter().chain(seeds + 1..=SEARCH_MAX) {
        let unreached = coverage.unreached();
        if unreached.is_empty() {
            break;
        }
        run(seed);
        coverage.add(&Coverage::take());
        let still = coverage.unreached();
        unreached.iter().filter(|probe| !still.contains(probe)).for_each(|probe| println!("{probe}: seed {seed}"));
    }
    assert_eq!(coverage.unreached(), [""; 0], "no seed up to {SEARCH_MAX} reaches these probes");
}

#[test]
fn ensembles_with_the_extensions_of_clickhouse_keeper_survive_random_faults() {
    let (scratch, seeds) = (scratch(), number("CORRAL_SIM_SEEDS", 24));
    let run = |seed| simulate(default_plan(seed), scratch.path(), false);
    let (counts, _) = in_parallel(KEEPER_SEEDS..KEEPER_SEEDS + seeds, threads(), run);
    assert!(counts.extended_answers > 50 * seeds, "only {} replies in {seeds} seeds", counts.extended_answers);
}

/// Runs `count` of the enumerated cases, evenly spread.
fn enumerate(count: u64, scratch: &Path) -> (u64, Counts) {
    let cases = enumeration::cases(1, scratch);
    let (all, count) = (cases.len() as u64, count.min(cases.len() as u64));
    let run = |number| cases[(number * all / count) as usize].run(scratch, false);
    (count, in_parallel(0..count, threads(), run).0)
}

#[test]
fn three_members_survive_crashes_at_every_step_of_a_synchronization() {
    let (cases, counts) = enumerate(number("CORRAL_SIM_CASES", 199), scratch().path());
    assert_eq!(counts.aimed_crashes, cases);
    assert!(counts.truncations > 0 && counts.snapshots > 0 && counts.log_ranges > 0, "{counts:?}");
}

/// The member installs the snapshot of a leader that is not established, and the next leader truncates below it.
#[test]
fn the_enumeration_finds_a_truncation_below_the_only_snapshot() {
    let scratch = scratch();
    let cases = enumeration::cases(1, scratch.path());
    let snapshots = cases.iter().filter(|case| case.setup == Setup { kind: SyncKind::Snap, is_established: false });
    mutation::set(Some(Mutation::TruncationNeedsNoProof));
    let failure = snapshots.rev().step_by(5).find_map(|case| failure(|| case.run(scratch.path(), false)));
    mutation::set(None);
    assert!(failure.as_ref().is_some_and(|how| how.starts_with("the history ends at 0x0")), "{failure:?}");
}

/// The message of the panic with which a run fails, if it does.
fn failure(run: impl FnOnce() -> Counts) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(run)).err()?;
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    Some(message.unwrap_or("a panic without a message").to_owned())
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
const KNOWN: [(Mutation, u64); 8] = [
    (Mutation::RequestsKeepTheirClientsNumbers, 249),
    (Mutation::EpochsAreEstablishedWithoutAQuorum, 22),
    (Mutation::TruncationIsSkipped, 22),
    (Mutation::CoresReadBeforeTheyAreTold, 119),
    (Mutation::NewcomersElectEachOther, 67),
    (Mutation::ClientsFromTheFutureAreServed, 19),
    (Mutation::BurstsCloseLinks, 41),
    (Mutation::TruncationNeedsNoProof, 34),
];

/// A plan in which the faults that `round` returns, each with its duration in ms, happen every `every_ms`.
fn in_rounds(seed: u64, size: Size, every_ms: u64, round: impl Fn(usize) -> Vec<(Kind, u64)>) -> Plan {
    let ms = Duration::from_millis;
    let rounds = (1..60).flat_map(|count| round(count).into_iter().map(move |fault| (count as u64 * every_ms, fault)));
    let faults =
        rounds.enumerate().map(|(number, (at, (kind, lasts)))| Fault { number, at: ms(at), kind, lasts: ms(lasts) });
    Plan { seed, size, grows: false, settings: Settings::PLAIN, faults: faults.collect() }
}

/// A plan in which the operator asks for `changes` in turn, each after the faults that `round` returns.
fn with_changes(seed: u64, changes: &[Change], round: impl Fn(usize) -> Vec<(Kind, u64)>) -> Plan {
    let reconfig = Some(Reconfig { spares: 3, is_standalone_enabled: false, keeps_redundancy: false });
    let change = |count: usize| (Kind::Reconfigure(changes[count % changes.len()], None), 0);
    let plan = in_rounds(seed, SIZE, 150, |count| [round(count), vec![change(count)]].concat());
    Plan { settings: Settings { reconfig, ..Settings::PLAIN }, ..plan }
}

/// The plan of a seed for a mutation. Random plans notice some mutations only once in hundreds of seeds, which would make
/// this test slow, so these get only the kinds of faults that they need.
fn plan_for(mutation: Mutation, seed: u64) -> Plan {
    let member = |offset: usize| (seed as usize + offset) % 3;
    let crash = |step, restart| {
        let (trigger, delay) = (Trigger::After(step), Duration::ZERO);
        Crash { trigger, skip: 0, delay, victims: Victims::All, power: true, corrupts: false, restart }
    };
    // With small bounds, the formulas for memory and disk space leave little room.
    let small = |value_max: usize| {
        let learner = 8 * (value_max + (6 << 10));
        let bounds = Bounds { learner, recent_txns: learner / 2, backlog: 4 * value_max + 1024, ..Settings::NARROW };
        Settings { bounds, value_max, segment_bytes: 128 << 10, ..Settings::PLAIN }
    };
    let observed = Size { observers: 1, clients: 8, steps: 30_000, ..SIZE };
    match mutation {
        // Clients reconnect all the time, and the requests of their old connections reach the leader late.
        Mutation::RequestsKeepTheirClientsNumbers => {
            let late = |count| vec![(Kind::OneWay(member(count), 2), 40), (Kind::SlowNetwork, 25)];
            let plain = Settings {
                reconfig: None,
                has_observer_masters: false,
                has_local_sessions: false,
                ..Plan::new(seed, SIZE).settings
            };
            let settings = Settings { client_moves: 3 + seed as u32 % 20, ..plain };
            Plan { settings, ..in_rounds(seed, Size { clients: 8, steps: 16_000, ..SIZE }, 50, late) }
        }
        Mutation::TruncationNeedsNoProof => {
            let chain = vec![
                crash(Step::Proposed, Restart::LeaderLast),
                crash(Step::Proposed, Restart::FollowersLast),
                crash(Step::Replaced, Restart::LeaderLast),
            ];
            let settings = Settings { committed_log: 1, snapshot_size_factor: None, ..Settings::PLAIN };
            Plan { settings, ..in_rounds(seed, SIZE, 300, |_| vec![(Kind::Aimed(chain.clone()), 20)]) }
        }
        Mutation::CoresReadBeforeTheyAreTold => in_rounds(seed, Size { clients: 30, ..SIZE }, 0, |_| Vec::new()),
        Mutation::SlicedReadsIgnoreChanges => {
            let settings = Settings { is_contended: true, ..Settings::PLAIN };
            Plan { settings, ..in_rounds(seed, Size { clients: 30, ..SIZE }, 0, |_| Vec::new()) }
        }
        Mutation::FiltersIgnoreRecursiveWatches => {
            let settings = Settings { is_contended: true, ..Settings::PLAIN };
            Plan { settings, ..in_rounds(seed, SIZE, 0, |_| Vec::new()) }
        }
        Mutation::HistoryIsAcknowledgedBeforeItIsDurable => in_rounds(seed, SIZE, 100, |count| {
            let chain = vec![crash(Step::Proposed, Restart::FollowersLast), crash(Step::Serves, Restart::LeaderLast)];
            vec![(Kind::SlowDisk(member(count)), 100), (Kind::Aimed(chain), 20)]
        }),
        Mutation::AcknowledgementsOutliveTheirLink => in_rounds(seed, SIZE, 40, |count| {
            let broken = (0..3).map(|more| (Kind::BrokenConnection((count + more) as u32), 0));
            broken
                .chain([(Kind::SlowDisk(member(count / 8)), 300), (Kind::SlowDisk(member(count / 8 + 1)), 300)])
                .collect()
        }),
        // One member is behind, the second loses its history, and the third is down.
        Mutation::LostHistoriesVote | Mutation::WipedMembersCount => {
            let loss = if mutation == Mutation::LostHistoriesVote { Loss::FlippedBit } else { Loss::EmptyDisk };
            in_rounds(seed, Size { steps: 16_000, ..SIZE }, 200, |count| match count {
                1 => vec![(Kind::Death(member(0)), 450)],
                3 => vec![(Kind::LostHistory(member(1), loss), 5), (Kind::Death(member(2)), 60_000)],
                _ => Vec::new(),
            })
        }
        Mutation::RetriedWritesPileUp => {
            let settings =
                Settings { client_timeout: Duration::from_millis(15), client_retries: true, ..small(20 << 10) };
            let round = |_| vec![(Kind::FullDisk(0), 3000), (Kind::Burst(16), 0)];
            Plan { settings, ..in_rounds(seed, Size { servers: 1, observers: 0, ..observed }, 40, round) }
        }
        Mutation::JoiningLearnersHoldProposals => {
            let round = |count| match count % 12 {
                2 => vec![(Kind::Death(3), 5), (Kind::SlowDisk(3), 300)],
                _ => vec![(Kind::Burst(16), 0)],
            };
            Plan { settings: small(20 << 10), ..in_rounds(seed, observed, 25, round) }
        }
        Mutation::PaddingIsNotCharged => {
            let bounds = Bounds { learner: 256 << 10, ..small(0).bounds };
            let settings = Settings { bounds, sync_limit: 60, pwrite: 1.0, client_moves: 4000, ..small(0) };
            let round = |count| if count == 1 { vec![(Kind::SlowLink(1, 5_000), 60_000)] } else { Vec::new() };
            Plan { settings, ..in_rounds(seed, Size { servers: 1, ..observed }, 200, round) }
        }
        Mutation::SlowLearnersPinTheLog => {
            let round = |count| match count {
                6 => vec![(Kind::Death(3), 100), (Kind::SlowLink(3, 100_000), 60_000)],
                _ => vec![(Kind::Burst(16), 0)],
            };
            let settings = Settings { snapshot_after: 20, segment_bytes: 32 << 10, ..small(6 << 10) };
            Plan { settings, ..in_rounds(seed, Size { steps: 60_000, ..observed }, 40, round) }
        }
        Mutation::RecoveryKeepsTheOldTree => {
            let round = |count| match count {
                1 => vec![(Kind::Growth(60), 0)],
                _ => vec![(Kind::Death(3), 100)],
            };
            let settings = Settings { snapshot_size_factor: None, committed_log: 1, ..small(20 << 10) };
            Plan { settings, ..in_rounds(seed, observed, 500, round) }
        }
        Mutation::StaleLearnersServe => {
            let round = |count| if count == 1 { vec![(Kind::SlowLink(3, 5_000), 60_000)] } else { Vec::new() };
            in_rounds(seed, Size { observers: 1, steps: 16_000, ..SIZE }, 200, round)
        }
        // No periodic snapshot covers the damaged log.
        Mutation::DamagedFilesStay | Mutation::DamagedLogsAreDeletedWithoutASnapshot => {
            let round =
                |count| vec![if count % 3 == 1 { (Kind::BitRot(member(0)), 0) } else { (Kind::Death(member(0)), 5) }];
            let faults = in_rounds(seed, Size { steps: 16_000, ..SIZE }, 250, round);
            let plan = Plan { settings: Settings { snapshot_after: 100_000, ..Settings::PLAIN }, ..faults };
            if mutation == Mutation::DamagedFilesStay { plan.with_only(&[0]) } else { plan }
        }
        Mutation::DivergedMembersLead => {
            in_rounds(seed, SIZE, 500, |_| vec![(Kind::WrongDigest(2), 5), (Kind::Death(0), 20), (Kind::Death(1), 20)])
        }
        Mutation::SessionsExpireDuringShutdown => {
            let round = |_| vec![(Kind::Shutdown(0), 1500), (Kind::HungDisk(0), 1500)];
            in_rounds(seed, Size { servers: 1, ..SIZE }, 300, round)
        }
        Mutation::ShutdownLeavesALogGap => {
            let settings = Settings { snapshot_after: 40, ..Settings::PLAIN };
            // One snapshot must release segments of the previous process and of the running one.
            let size = Size { steps: 16_000, ..SIZE };
            Plan {
                settings,
                ..in_rounds(seed, size, 20 + 15 * (seed % 8), |count| vec![(Kind::Shutdown(member(count)), 5)])
            }
        }
        Mutation::ChangesNeedOnlyTheOldQuorum
        | Mutation::ChangesNeedOnlyTheNewQuorum
        | Mutation::LeadersCountWhereTheyDoNotVote
        | Mutation::RemovedLeadersGoOn
        | Mutation::EveryLeaderInventsAVersion
        | Mutation::ChangesAreAppliedBeforeTheyAreActive
        | Mutation::TheConfigNodeIsNotPublished => {
            with_changes(seed, &[Change::ReplaceAll], |count| vec![(Kind::SlowDisk((seed as usize + count) % 6), 100)])
        }
        Mutation::EveryChangeClosesTheLinks => with_changes(seed, &[Change::Nothing], |_| Vec::new()),
        // A change is among the last transactions of an epoch.
        Mutation::ChangesEndWithTheirEpoch => {
            let plan = with_changes(seed, &[Change::Nothing], |_| vec![(Kind::Burst(16), 0)]);
            Plan { settings: Settings { epoch_max: 20 + seed as u32 % 20, ..plan.settings }, ..plan }
        }
        Mutation::ProposalsOvertakeAChange => with_changes(seed, &[Change::Nothing], |_| vec![(Kind::Burst(16), 0)]),
        // A process is killed between a rename and the sync of its directory, and its successor loses power.
        Mutation::MembershipIsNotSyncedAtStartup => {
            let loss = crash(Step::Elected, Restart::Random);
            let kill = Crash { trigger: Trigger::During(Operation::Membership), skip: 6, power: false, ..loss };
            let (kind, lasts) = (Kind::Aimed(vec![kill, loss]), Duration::from_millis(5));
            let faults = vec![Fault { number: 0, at: Duration::ZERO, kind, lasts }];
            Plan { faults, ..with_changes(seed, &[Change::Nothing], |_| Vec::new()) }
        }
        // An observer misses that the only voter has got others. That voter loses its disk, and then reaches only the observer.
        Mutation::WipedServersBecomeTheOnlyVoter => {
            let round = |count| match count {
                2 => vec![(Kind::Death(1), 2500), (Kind::Reconfigure(Change::AddAll, None), 0)],
                4 => {
                    let sides = (0..5).map(|member| member < 2).collect();
                    vec![(Kind::LostHistory(0, Loss::EmptyDisk), 5), (Kind::Partition(sides), 60_000)]
                }
                _ => Vec::new(),
            };
            let reconfig = Some(Reconfig { spares: 3, is_standalone_enabled: false, keeps_redundancy: true });
            let size = Size { servers: 1, observers: 1, clients: 1, steps: 30_000 };
            Plan { settings: Settings { reconfig, ..Settings::PLAIN }, ..in_rounds(seed, size, 150, round) }
        }
        Mutation::JoiningVotersDoNotCount => with_changes(seed, &[Change::AddAll], |_| Vec::new()),
        Mutation::PendingChangesAreNotStored
        | Mutation::PendingChangesAreForgottenAtStartup
        | Mutation::ElectionsIgnorePendingChanges
        | Mutation::FormerMembersAreDialed
        | Mutation::StaleChangesSurviveANewLeader
        | Mutation::ConfigurationsInVotesAreIgnored => {
            with_changes(seed, &[Change::ReplaceAll, Change::Replace(Who::Leader)], |count| {
                let step = [Step::ChangeProposed, Step::ChangeActivated][count % 2];
                let restart = [Restart::LeaderLast, Restart::Random][seed as usize % 2];
                vec![(Kind::Aimed(vec![crash(step, restart)]), 60)]
            })
        }
        _ => default_plan(seed),
    }
}

/// Runs seeds with a mutation until one fails. Returns that seed and the failure.
fn hunt(mutation: Mutation, seeds: u64, scratch: &Path) -> Option<(u64, String)> {
    let known = KNOWN.iter().filter(|(known, _)| *known == mutation).map(|(_, seed)| *seed);
    known.chain(1..=seeds).find_map(|seed| {
        mutation::set(Some(mutation));
        let failure = failure(|| simulate(plan_for(mutation, seed), scratch, false));
        mutation::set(None);
        let failure = failure?;
        // It must be the mutation that fails, and not the plan.
        simulate(plan_for(mutation, seed), scratch, false);
        Some((seed, failure))
    })
}

#[test]
fn every_mutation_is_noticed() {
    let seeds = number("CORRAL_SIM_MUTANT_SEEDS", SEARCH_MAX);
    let scratch = scratch();
    let only = std::env::var("CORRAL_SIM_MUTANT").ok();
    // These violate no guarantee, they only delay commits and elections. The next tests cover them.
    const SLOW: [Mutation; 2] = [Mutation::LeadersWithoutADiskStay, Mutation::LostVotesAreNotSentAgain];
    let wanted = |mutation: &Mutation| {
        !SLOW.contains(mutation)
            && !Mutation::BETWEEN_CORES.contains(mutation)
            && only.as_ref().is_none_or(|name| name.split(',').any(|name| name == format!("{mutation:?}")))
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
        let threads: Vec<_> = (0..threads()).map(|_| scope.spawn(hunts)).collect();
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
    let bounds = Bounds { backlog: 1 << 10, ..Bounds::PRODUCTION };
    let settings = Settings { bounds, ..Settings::PLAIN };
    simulate(Plan { seed, size, grows: false, settings, faults: vec![fault] }, scratch, false)
}

/// The longest time without commits: four ticks of 50 ms until the leader steps down or the follower is
/// dropped, and an election.
const HAND_OVER: Duration = Duration::from_millis(1500);

#[test]
fn a_server_without_a_working_disk_does_not_stop_the_others() {
    let scratch = scratch();
    for seed in 1..=6 {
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
    simulate(Plan { seed, size, grows: false, settings: Settings::PLAIN, faults: vec![cut(0), cut(1)] }, scratch, false)
}

/// Members say their votes again as soon as the network is back, however long they have been looking for a leader.
#[test]
fn after_a_long_outage_there_is_a_leader_at_once() {
    const AT_ONCE: Duration = Duration::from_millis(200);
    let scratch = scratch();
    for seed in 1..=3 {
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
    assert!(without.contains(" 0 faults, ") && without.contains(" 0 aimed crashes"), "{without}");
    let many = sim(&["--seed", "1", "--seeds", "4", "--steps", "1000"]).expect_success();
    assert!(many.starts_with("seeds 1 to 4: "), "{many}");
    assert!(many.contains("\nprobes that no seed has reached: "), "{many}");
    let hits = sim(&[&run[..], &["--probes"]].concat()).expect_success();
    assert!(hits.starts_with(&quiet) && hits.contains(" SyncByDiff\n"), "{hits}");
    let case = sim(&["--enumerate", "--case", "100"]).expect_success();
    assert!(case.starts_with("case 100: ") && case.contains(" 1 aimed crashes"), "{case}");
    for (wrong, why) in [
        (&["--servers", "0"][..], "0 is not in 1..=9"),
        (&["--faults", "one"], "all, none, or numbers"),
        (&["--enumerate", "--case", "1000000"], "the cases are numbered from 0 to"),
        (&["--minimize", "--seeds", "2"], "--minimize works on one seed"),
        (&["--minimize", "--steps", "1000", "--faults", "none"], "seed 1 does not fail"),
    ] {
        let stderr = sim(wrong).expect_exit(2).to_owned();
        assert!(stderr.contains(why), "{wrong:?}: {stderr}");
    }
}
