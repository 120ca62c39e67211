//! Runs the simulator: seeds pass, a seed gives the same run each time, every coverage probe is reached, and deliberate
//! protocol bugs (mutations) are detected.
//!
//! `CORRAL_SIM_SEEDS` sets the number of seeds, and `CORRAL_SIM_CASES` the number of enumerated crashes.
//! `CORRAL_SIM_MUTANT` selects mutations by their names, separated by commas.
//!
//! **Invariants**: all durations are simulated time. Only the ignored `repin_*` tests search for seeds ([`pins`]).

#![expect(clippy::disallowed_methods, reason = "the environment sets the number of seeds")]

mod failover;
mod mutations;
mod pins;
mod plans;
mod probes;

use corral_engine::disk::metered::Metered;
use corral_sim::coverage::Coverage;
use corral_sim::plan::Plan;
use corral_sim::settings::{Drill, KEEPER_SEEDS};
use corral_sim::{Counts, enumeration, in_parallel, journal, simulate};
use plans::{AT_ONCE, HAND_OVER, SIZE, after_an_outage, default_plan, with_small_volumes, without_a_disk};
use std::ops::Range;
use std::panic::catch_unwind;
use std::path::Path;
use std::thread::available_parallelism;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: Metered = Metered;

fn number(name: &str, few: u64) -> u64 {
    std::env::var(name).map_or(few, |text| text.parse().expect("a number"))
}

/// A directory for the simulated disks, in memory if there is enough. A container has only 64 MiB in `/dev/shm`.
fn scratch() -> tempfile::TempDir {
    let shm = Path::new("/dev/shm");
    let has_space = rustix::fs::statvfs(shm).is_ok_and(|space| space.f_bavail * space.f_frsize >= 1 << 30);
    tempfile::tempdir_in(if has_space { shm } else { Path::new(env!("CARGO_TARGET_TMPDIR")) })
        .expect("the directory is writable")
}

/// Each run holds descriptors and space in `/dev/shm`, so only a search with `CORRAL_SIM_SEEDS` uses all CPUs.
fn threads() -> usize {
    let cpus = available_parallelism().map_or(1, usize::from);
    if std::env::var_os("CORRAL_SIM_SEEDS").is_some() { cpus } else { cpus.min(4) }
}

/// Runs the default plan of a seed. If it fails, prints the command that reproduces the failure.
fn run_seed(seed: u64, scratch: &Path) -> Counts {
    catch_unwind(|| simulate(default_plan(seed), scratch, false))
        .unwrap_or_else(|_| panic!("seed {seed} fails; reproduce it with: corral-tool sim --seed {seed} --trace"))
}

/// Runs the plan of each seed, on several threads.
fn run_plans(seeds: Range<u64>, plan: impl Fn(u64) -> Plan + Sync) -> (Counts, Coverage) {
    let scratch = scratch();
    in_parallel(seeds, threads(), |seed| {
        let plan = plan(seed);
        catch_unwind(|| simulate(plan, scratch.path(), false)).unwrap_or_else(|_| panic!("seed {seed} fails"))
    })
}

#[track_caller]
fn assert_reached(coverage: &Coverage, probes: &[&str]) {
    for probe in probes {
        assert!(!coverage.unreached().contains(probe), "no run has reached {probe}");
    }
}

#[test]
fn ensembles_with_the_extensions_of_clickhouse_keeper_survive_random_faults() {
    let scratch = scratch();
    let seeds = number("CORRAL_SIM_SEEDS", 12);
    let run = |seed| run_seed(seed, scratch.path());
    let (counts, _) = in_parallel(KEEPER_SEEDS..KEEPER_SEEDS + seeds, threads(), run);
    assert!(counts.extended_answers > 50 * seeds, "only {} replies in {seeds} seeds", counts.extended_answers);
}

/// ZooKeeper members take one transaction per packet, and the others take runs.
#[test]
fn ensembles_with_both_kinds_of_link_survive_random_faults() {
    let (_, coverage) = run_plans(1..1 + number("CORRAL_SIM_SEEDS", 12), |seed| {
        let mut plan = default_plan(seed);
        // That drill checks how soon members suspect their leader, which ZooKeeper does not do.
        plan.settings.has_zookeeper_members = plan.settings.drill != Some(Drill::GrayFailures);
        plan
    });
    assert_reached(&coverage, &["RunSent", "RunExpanded"]);
}

#[test]
fn ensembles_with_production_timeouts_survive_random_faults() {
    let seeds = number("CORRAL_SIM_SEEDS", 4);
    let (counts, _) = run_plans(1..1 + seeds, |seed| default_plan(seed).with_production_timeouts());
    assert!(counts.time > Duration::from_secs(20 * seeds), "{counts:?}");
    assert!(counts.faults > seeds, "{counts:?}");
}

/// Every run ends with the check that all members serve and commit again.
#[test]
fn writes_never_block_for_good_on_the_smallest_volume() {
    let seeds = number("CORRAL_SIM_SEEDS", 6);
    let (counts, _) = run_plans(1..1 + seeds, with_small_volumes);
    assert!(counts.commits > 300 * seeds, "{counts:?}");
}

/// Runs the first seeds of a plan, of which one at least must reach the probe.
fn assert_reaches(probe: &str, few: u64, plan: fn(u64) -> Plan) {
    let (_, coverage) = run_plans(1..1 + number("CORRAL_SIM_SEEDS", few), plan);
    assert_reached(&coverage, &[probe]);
}

#[test]
fn members_with_unequal_memory_limits_stay_within_them() {
    assert_reaches("TreeFull", 6, plans::with_memory_limits);
}

#[test]
fn writes_of_many_segments_do_not_block_the_smallest_volume() {
    assert_reaches("LargeWriteWaitsForSpace", 4, plans::with_large_writes_on_small_volumes);
}

#[test]
fn a_deposed_leader_whose_writes_exceed_its_volume_serves_again() {
    assert_reaches("SmallVolumeClosesWindow", 4, plans::with_deposed_leaders_on_small_volumes);
}

/// Regression: a leader that was cut off let its uncommitted writes take the space of the next snapshot. Once they were
/// committed, its log could never be purged.
#[test]
fn seed_102_keeps_space_for_a_snapshot_while_nothing_commits() {
    simulate(with_small_volumes(102), scratch().path(), false);
}

/// A member with a full volume is told to truncate its log, which needs a new segment.
#[test]
fn seed_115_requests_a_snapshot_on_a_full_volume() {
    simulate(with_small_volumes(115), scratch().path(), false);
}

#[test]
fn power_cuts_without_syncs_cost_only_the_last_writes() {
    assert_reaches("UnsyncedCommitsLost", 12, |seed| {
        let mut plan = default_plan(seed);
        plan.size.steps = 500;
        plan.settings.drill = Some(Drill::PowerCuts);
        plan
    });
}

#[test]
fn committed_writes_survive_old_volumes_clones_and_dropped_members() {
    assert_reaches("RollbackFound", 3, |seed| plans::with_static_drill(seed, Drill::Rollback));
    assert_reaches("CandidateRejected", 3, |seed| plans::with_static_drill(seed, Drill::Fork));
    assert_reaches("DroppedMemberStopped", 3, |seed| plans::with_static_drill(seed, Drill::Recovery));
}

/// Regressions: the first packet of an abandoned link arrived late; a member gave up what a power cut had taken from
/// the others, and reconnected; and a replacement was compared with the floor of its predecessor.
#[test]
fn seeds_279_793_and_1737_report_no_rollback() {
    for seed in [279, 793, 1737] {
        run_seed(seed, scratch().path());
    }
}

/// Regression: a leader without a quorum went on renewing leases, so its learners lagged by up to twice `syncLimit`.
#[test]
fn seeds_1080_and_4807_end_the_leases_of_a_minority() {
    for seed in [1080, 4807] {
        run_seed(seed, scratch().path());
    }
}

/// Regression: an observer took another server for its former leader, and dialled the silent one.
#[test]
fn seed_1299_moves_an_observer_to_a_master_that_answers() {
    run_seed(1299, scratch().path());
}

/// Regression: a member led with a snapshot that held parts of transactions which no log had any more.
#[test]
fn a_snapshot_whose_fuzzy_range_a_power_cut_has_taken_is_replaced() {
    let seeds = number("CORRAL_SIM_SEEDS", 12);
    let (counts, _) = run_plans(1..1 + seeds, plans::with_power_cuts_after_snapshots);
    assert!(counts.snapshots > seeds, "{counts:?}");
}

#[test]
fn a_slow_snapshot_never_reaches_beyond_the_durable_log() {
    let seeds = number("CORRAL_SIM_SEEDS", 8);
    let (counts, _) = run_plans(1..1 + seeds, plans::with_slow_snapshots);
    assert!(counts.commits > 50 * seeds, "{counts:?}");
}

#[test]
fn snapshots_without_a_named_end_cost_neither_data_nor_service() {
    let seeds = number("CORRAL_SIM_SEEDS", 8);
    let (counts, _) = run_plans(1..1 + seeds, |seed| {
        let mut plan = if seed % 2 == 0 { plans::with_power_cuts_after_snapshots(seed) } else { default_plan(seed) };
        plan.settings.names_fuzzy_ends = false;
        plan
    });
    assert!(counts.snapshots > seeds, "{counts:?}");
}

#[test]
fn three_members_survive_crashes_at_every_step_of_a_synchronization() {
    let scratch = scratch();
    let cases = enumeration::cases(1, scratch.path());
    let all = cases.len() as u64;
    let count = number("CORRAL_SIM_CASES", 97).min(all);
    // The selected cases are evenly spread.
    let run = |index: u64| cases[(index * all / count) as usize].run(scratch.path(), false);

    let (counts, _) = in_parallel(0..count, threads(), run);
    assert_eq!(counts.aimed_crashes, count);
    assert!(counts.truncations > 0, "{counts:?}");
    assert!(counts.snapshots > 0, "{counts:?}");
    assert!(counts.log_ranges > 0, "{counts:?}");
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

#[test]
fn a_server_without_a_working_disk_does_not_stop_the_others() {
    let scratch = scratch();
    for seed in 1..=6 {
        let counts = simulate(without_a_disk(seed), scratch.path(), false);
        assert!(counts.time > Duration::from_secs(2), "seed {seed} was over in {:?}", counts.time);
        assert!(counts.longest_commit_gap < HAND_OVER, "seed {seed}: no commit for {:?}", counts.longest_commit_gap);
    }
}

/// Members resend their votes as soon as the network is back, however long they have been looking for a leader.
#[test]
fn after_a_long_outage_there_is_a_leader_at_once() {
    let scratch = scratch();
    for seed in 1..=3 {
        let counts = simulate(after_an_outage(seed), scratch.path(), false);
        assert!(counts.time > Duration::from_secs(3), "seed {seed} was over in {:?}", counts.time);
        assert!(counts.longest_election < AT_ONCE, "seed {seed}: no leader for {:?}", counts.longest_election);
    }
}

/// Four runs cover every kind of stale answer, and 24 combine each with every order of the restarts.
#[test]
fn stale_names_do_not_stop_commits_in_a_rolling_restart() {
    let scratch = scratch();
    let run = |index: u64| {
        let seed = 7 * index;
        let counts = simulate(plans::with_stale_names(seed), scratch.path(), false);
        let gap = counts.longest_commit_gap;
        assert_eq!(counts.faults, 3, "seed {seed} was over in {:?}", counts.time);
        assert!(gap <= plans::DESPITE_STALE_NAMES, "seed {seed}: no commit for {gap:?}");
        counts
    };
    in_parallel(0..number("CORRAL_SIM_SEEDS", 4), threads(), run);
}
