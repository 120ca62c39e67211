//! The fault plans of the tests. A plan depends only on its arguments.

use corral_engine::disk::thresholds::Thresholds;
use corral_engine::mutation::Mutation;
use corral_machine::budget::Bounds;
use corral_sim::DEFAULT_STEPS;
use corral_sim::aim::{Crash, Operation, Restart, Step, Trigger, Victims};
use corral_sim::change::{Change, Who};
use corral_sim::plan::{Fault, Kind, Loss, Plan, Size, StaleAnswer};
use corral_sim::settings::{Drill, Failover, Reconfig, Settings};
use std::time::Duration;

pub(crate) const SIZE: Size = Size { servers: 3, observers: 0, clients: 3, steps: DEFAULT_STEPS };

/// The number of nodes to which clients write values of any size.
const LARGE_NODES: usize = 3;

/// The plan that `corral-tool sim --seed` runs.
pub(crate) fn default_plan(seed: u64) -> Plan {
    Plan::new(seed, Size::draw(seed, DEFAULT_STEPS))
}

/// One of three servers has a full or hung disk for much longer than `syncLimit`. There are no other faults.
pub(crate) fn without_a_disk(seed: u64) -> Plan {
    let member = seed as usize % 3;
    let kind = if seed.is_multiple_of(2) { Kind::FullDisk(member) } else { Kind::HungDisk(member) };
    let ms = Duration::from_millis;
    let fault = Fault { number: 0, at: ms(400), kind, lasts: ms(4000) };
    let size = Size { steps: 40_000, ..SIZE };
    let bounds = Bounds { backlog: 1 << 10, ..Bounds::PRODUCTION };
    let settings = Settings { bounds, ..Settings::PLAIN };
    Plan { seed, size, grows: false, settings, faults: vec![fault] }
}

/// The longest time without commits: four ticks of 50 ms until the leader steps down or the follower is
/// dropped, and an election.
pub(crate) const HAND_OVER: Duration = Duration::from_millis(1500);

/// No server reaches another one for some seconds, and all restart meanwhile, so that no connection is left on which a
/// vote could wait. Then there are no more faults.
pub(crate) fn after_an_outage(seed: u64) -> Plan {
    let ms = Duration::from_millis;
    let cut = |member| Fault { number: member, at: ms(300), kind: isolating(member, SIZE.servers), lasts: ms(60_000) };
    let restart = Fault { number: 2, at: ms(600), kind: Kind::Blackout, lasts: ms(5) };
    let size = Size { steps: 40_000, ..SIZE };
    Plan { seed, size, grows: false, settings: Settings::PLAIN, faults: vec![cut(0), cut(1), restart] }
}

/// The longest election after an outage.
pub(crate) const AT_ONCE: Duration = Duration::from_millis(200);

/// A partition between one of the `members` and the others.
fn isolating(member: usize, members: usize) -> Kind {
    Kind::Partition((0..members).map(|other| other == member).collect())
}

/// All members lose power right after one has taken this step.
fn crash(step: Step, restart: Restart) -> Crash {
    let trigger = Trigger::After(step);
    Crash { trigger, skip: 0, delay: Duration::ZERO, victims: Victims::All, power: true, corrupts: false, restart }
}

/// A plan in which the faults that `round` returns, each with its duration in ms, happen every `every_ms`.
fn in_rounds(seed: u64, size: Size, every_ms: u64, round: impl Fn(usize) -> Vec<(Kind, u64)>) -> Plan {
    let ms = Duration::from_millis;
    let rounds = (1..60).flat_map(|count| round(count).into_iter().map(move |fault| (count as u64 * every_ms, fault)));
    let faults =
        rounds.enumerate().map(|(number, (at, (kind, lasts)))| Fault { number, at: ms(at), kind, lasts: ms(lasts) });
    Plan { seed, size, grows: false, settings: Settings::PLAIN, faults: faults.collect() }
}

/// Each server has a volume of the least size that the manual states, and no snapshot is due by itself. Servers crash,
/// lag, and are cut off.
pub(crate) fn with_small_volumes(seed: u64) -> Plan {
    let servers = if seed.is_multiple_of(4) { 1 } else { 3 };
    let round = |count: usize| {
        let member = (seed as usize + count) % servers;
        let alone = isolating(member, servers);
        let kinds = [Kind::Death(member), Kind::SlowDisk(member), alone, Kind::Blackout, Kind::Burst(16)];
        vec![(kinds[(seed as usize / 4 + count) % kinds.len()].clone(), 20 + seed % 7 * 50)]
    };
    let settings = with_least_volume(Settings { snapshot_after: 1_000_000, ..Settings::PLAIN });
    Plan { settings, ..in_rounds(seed, Size { servers, steps: 16_000, ..SIZE }, 150, round) }.with_production_timeouts()
}

/// The same with writes of up to eight segments.
pub(crate) fn with_large_writes_on_small_volumes(seed: u64) -> Plan {
    let plan = with_small_volumes(seed);
    let settings = with_least_volume(Settings { segment_bytes: 8 << 10, value_max: 64 << 10, ..plan.settings });
    Plan { settings, size: Size { steps: 4000, ..plan.size }, ..plan }
}

/// One server after the other is cut off, while the clients send several times as much as its volume holds.
pub(crate) fn with_deposed_leaders_on_small_volumes(seed: u64) -> Plan {
    let round = |count: usize| {
        let member = (seed as usize + count) % SIZE.servers;
        vec![(isolating(member, SIZE.servers), 400), (Kind::Burst(48), 0)]
    };
    let settings = with_least_volume(Settings { value_max: 4 << 10, snapshot_after: 1_000_000, ..Settings::PLAIN });
    Plan { settings, ..in_rounds(seed, Size { clients: 6, steps: 16_000, ..SIZE }, 600, round) }
        .with_production_timeouts()
}

/// Gives each server the least volume that the manual states for a tree with these values.
fn with_least_volume(settings: Settings) -> Settings {
    let snapshot = (16 << 10) + (LARGE_NODES * settings.value_max) as u64;
    Settings { volume_bytes: Some(Bounds::volume_min(snapshot, settings.segment_bytes)), ..settings }
}

/// Clients leak nodes, while the leadership moves between three voters with unequal memory limits. The observer has
/// less memory than the tree will take.
pub(crate) fn with_memory_limits(seed: u64) -> Plan {
    const KIB: usize = 1 << 10;
    const LIMITS: [&[usize]; 3] = [
        &[512 * KIB, 2048 * KIB, 1024 * KIB, 160 * KIB],
        &[4096 * KIB, 512 * KIB, 1024 * KIB, 4096 * KIB],
        &[2048 * KIB, 1024 * KIB, 512 * KIB, 160 * KIB],
    ];
    let round = |count: usize| {
        let member = (seed as usize / 3 + count) % SIZE.servers;
        let alone = isolating(member, 4);
        let kinds = [Kind::Transfer(member), Kind::Death(member), Kind::Transfer(member), alone, Kind::Burst(16)];
        vec![(Kind::Growth(8), 0), (kinds[(seed as usize / 9 + count) % kinds.len()].clone(), 20 + seed % 7 * 40)]
    };
    let settings = Settings {
        memory_limits: LIMITS[seed as usize % 3],
        value_max: if seed.is_multiple_of(2) { 6 * KIB } else { 20 * KIB },
        segment_bytes: 128 << 10,
        has_equal_voters: true,
        is_contended: seed.is_multiple_of(8),
        ..Settings::PLAIN
    };
    Plan { settings, ..in_rounds(seed, Size { observers: 1, clients: 4, steps: 12_000, ..SIZE }, 300, round) }
}

/// A plan in which the operator requests `changes` in turn, each after the faults that `round` returns.
fn with_changes(seed: u64, changes: &[Change], round: impl Fn(usize) -> Vec<(Kind, u64)>) -> Plan {
    let reconfig = Some(Reconfig { spares: 3, is_standalone_enabled: false, keeps_redundancy: false });
    let change = |count: usize| (Kind::Reconfigure(changes[count % changes.len()], None), 0);
    let plan = in_rounds(seed, SIZE, 150, |count| [round(count), vec![change(count)]].concat());
    Plan { settings: Settings { reconfig, ..Settings::PLAIN }, ..plan }
}

/// A plan with three voters, an observer and two spare servers, in which nothing happens but a drill.
pub(crate) fn with_drill(seed: u64, drill: Drill) -> Plan {
    let reconfig = Some(Reconfig { spares: 2, is_standalone_enabled: false, keeps_redundancy: true });
    let size = Size { observers: 1, clients: 2, steps: 1000, ..SIZE };
    let settings = Settings { reconfig, drill: Some(drill), ..Settings::PLAIN };
    Plan { seed, size, grows: false, settings, faults: Vec::new() }
}

/// The same without reconfiguration, and with five voters for every third seed.
pub(crate) fn with_static_drill(seed: u64, drill: Drill) -> Plan {
    let plan = with_drill(seed, drill);
    let size = Size { servers: if seed.is_multiple_of(3) { 5 } else { 3 }, ..plan.size };
    Plan { size, settings: Settings { reconfig: None, has_equal_voters: true, ..plan.settings }, ..plan }
}

/// Power cuts in an ensemble whose returning members always need a snapshot, which takes long enough to be fuzzy.
pub(crate) fn with_power_cuts_after_snapshots(seed: u64) -> Plan {
    let plan = with_drill(seed, Drill::PowerCuts);
    let settings =
        Settings { reconfig: None, committed_log: 1, snapshot_size_factor: None, weight: 8, ..plan.settings };
    Plan { settings, size: Size { clients: 6, observers: 0, ..plan.size }, ..plan }
}

/// The default plan, with snapshots that outlast elections, truncations and crashes.
pub(crate) fn with_slow_snapshots(seed: u64) -> Plan {
    let plan = default_plan(seed);
    Plan { settings: Settings { has_slow_snapshots: true, ..plan.settings }, ..plan }
}

/// Three to five voters and up to two observers, whose leader goes silent, freezes, or loses one direction.
pub(crate) fn with_gray_failures(seed: u64) -> Plan {
    let size = Size { servers: [3, 5, 3, 4, 5][seed as usize % 5], observers: seed as usize / 5 % 3, ..SIZE };
    Plan::with_gray_failures(seed, size)
}

/// A rolling restart, in which each server returns at a new address, and no name is current again before the end.
/// The last server thus finds no other one, and the first two must be a quorum without it.
pub(crate) fn with_stale_names(seed: u64) -> Plan {
    let ms = Duration::from_millis;
    let seed_index = seed as usize;
    let restart = |number: usize| {
        let member = (seed_index + number * (1 + seed_index / 3 % 2)) % 3;
        let reused = StaleAnswer::Reused((member + 1) % 3);
        let answer = [StaleAnswer::Silent, reused, StaleAnswer::Refusing, StaleAnswer::Negative][seed_index / 6 % 4];
        Fault { number, at: ms(1000 + 300 * number as u64), kind: Kind::StaleName(member, answer), lasts: ms(2000) }
    };
    let settings = Settings { has_equal_voters: true, ..Settings::PLAIN };
    Plan { seed, size: Size { steps: 40_000, ..SIZE }, grows: false, settings, faults: (0..3).map(restart).collect() }
}

/// The longest time without commits in that plan. The cache takes twice as long to expire.
pub(crate) const DESPITE_STALE_NAMES: Duration = Duration::from_millis(1000);

/// Leaders die, stop and hand over in turns, and the clients are patient.
pub(crate) fn with_changes_of_leader(seed: u64, size: Size) -> Plan {
    let round = |count: usize| {
        let kind = [Kind::Death, Kind::Transfer, Kind::Death, Kind::Shutdown][count % 4];
        vec![(Kind::Burst(8), 0), (kind((seed as usize + count * 7 / 3) % size.servers), 40)]
    };
    let settings = Settings { client_timeout: Duration::from_secs(1), client_moves: u32::MAX, ..Settings::PLAIN };
    Plan { settings, ..in_rounds(seed, Size { clients: 6, ..size }, 90, round) }
}

/// Sessions are much shorter than `syncLimit`, and their clients stay with a member that is cut off in one direction or
/// both, is paused, or has a slow disk. Broken connections make the others notice some of that at once.
pub(crate) fn with_short_sessions(seed: u64) -> Plan {
    let size = Size { observers: seed as usize % 2, clients: 6, steps: 20_000, ..SIZE };
    let members = size.servers + size.observers;
    let round = |count: usize| {
        let member = (seed as usize / 2 + count) % members;
        let other = (member + 1 + count / members % 2) % members;
        let alone = isolating(member, members);
        let broken = (0..6).map(|number| (Kind::BrokenConnection((seed as usize + count * 7 + number) as u32), 0));
        match (seed as usize / 8 + count) % 6 {
            0 => vec![(alone, 500)],
            1 => [(alone, 500)].into_iter().chain(broken).collect(),
            2 => vec![(Kind::OneWay(member, other), 400)],
            3 => vec![(Kind::Pause(member), 250)],
            4 => vec![(Kind::HungDisk(member), 300), (Kind::SlowDisk(other), 300)],
            _ => vec![(Kind::OneWay(member, other), 400), (Kind::Death(other), 20)],
        }
    };
    let settings = Settings {
        sync_limit: 8,
        session_ticks: 2 + seed as u32 % 2,
        client_timeout: Duration::from_millis([100, 400][seed as usize / 4 % 2]),
        client_moves: 1000,
        has_observer_masters: seed % 4 == 3,
        ..Settings::PLAIN
    };
    Plan { settings, ..in_rounds(seed, size, 600, round) }
}

/// A member with long ticks is cut off, and freezes when the leases of its readers are about to end.
pub(crate) fn with_unequal_ticks(seed: u64) -> Plan {
    let round = |count: usize| match count % 5 {
        1 => vec![(isolating(0, 3), 1400)],
        2 => vec![(Kind::Pause(0), 1000)],
        _ => Vec::new(),
    };
    let settings = Settings {
        first_tick_factor: 8,
        session_ticks: 16,
        reads_first: u32::MAX,
        client_timeout: Duration::from_secs(1),
        client_moves: 1000,
        ..Settings::PLAIN
    };
    Plan { settings, ..in_rounds(seed, Size { clients: 6, steps: 20_000, ..SIZE }, 380 + seed % 9 * 10, round) }
}

/// Sessions of 4 s, and bursts that take many times as long on the links of one member, or on all links. All sizes are
/// a fiftieth of those with values of 1 MB and links of 40 Mbit/s.
pub(crate) fn with_slow_links(seed: u64) -> Plan {
    let slow = [0..4, 3..4, 3..4, 0..1, 1..2][seed as usize % 5].clone();
    let round = |count| match count {
        1 => slow.clone().map(|member| (Kind::SlowLink(member, 100_000), 60_000)).collect(),
        _ => vec![(Kind::Burst(8), 0)],
    };
    let settings = Settings {
        bounds: Bounds { learner: Bounds::PRODUCTION.learner / 50, recent_txns: 256 << 10, ..Bounds::PRODUCTION },
        value_max: 20_000,
        segment_bytes: 256 << 10,
        session_ticks: 2,
        client_timeout: Duration::from_secs(10),
        client_moves: u32::MAX,
        failover: Failover { suspicion_timeout: Duration::from_micros(12_500), ..Failover::PLAIN },
        has_observer_masters: seed.is_multiple_of(2),
        has_equal_voters: true,
        ..Settings::PLAIN
    };
    let size = Size { observers: 1, clients: 6, steps: 30_000, ..SIZE };
    Plan { settings, ..in_rounds(seed, size, 100, round) }.with_production_timeouts()
}

/// Each member is cut off for longer than `syncLimit`. The clients write nothing, and their leases outlast that.
fn with_readers_on_a_deposed_leader(seed: u64) -> Plan {
    let round = |count: usize| vec![(isolating((seed as usize + count) % 3, 3), 400)];
    let settings = Settings {
        session_ticks: 60,
        reads_first: u32::MAX,
        client_timeout: Duration::from_secs(1),
        client_moves: 300,
        ..Settings::PLAIN
    };
    Plan { settings, ..in_rounds(seed, Size { clients: 6, steps: 40_000, ..SIZE }, 500, round) }
}

/// The clients of a paused member return too late, while the others cannot commit the expiry of their sessions.
fn with_expiries_on_slow_disks(seed: u64) -> Plan {
    let round = |count: usize| {
        let member = (seed as usize + count) % 3;
        vec![(Kind::Pause(member), 350), (Kind::HungDisk((member + 1 + count / 3 % 2) % 3), 350)]
    };
    let settings = Settings { client_timeout: Duration::from_millis(250), ..with_short_sessions(seed).settings };
    Plan { settings, ..in_rounds(seed, Size { clients: 6, steps: 20_000, ..SIZE }, 600, round) }
}

/// A member wakes up and reports its readers, while the expiry of their sessions waits for the others' disks.
fn with_reports_of_expired_sessions(seed: u64) -> Plan {
    let round = |count: usize| {
        let member = |offset| (seed as usize + count + offset) % 3;
        vec![(Kind::Pause(member(0)), 270), (Kind::HungDisk(member(1)), 330), (Kind::HungDisk(member(2)), 330)]
    };
    let client_timeout = Duration::from_millis(400);
    let settings = Settings { client_timeout, reads_first: u32::MAX, ..with_short_sessions(seed).settings };
    Plan { settings, ..in_rounds(seed, Size { clients: 6, steps: 20_000, ..SIZE }, 600, round) }
}

/// A member is cut off and goes on serving its readers, while the others change their leader.
fn with_zookeeper_left_behind(seed: u64) -> Plan {
    let round = |count: usize| {
        let member = (seed as usize + count) % 3;
        vec![(isolating(member, 3), 500), (Kind::Death((member + 1 + count / 3 % 2) % 3), 20)]
    };
    let settings =
        Settings { reads_first: u32::MAX, has_zookeeper_members: true, ..with_short_sessions(seed).settings };
    Plan { settings, ..in_rounds(seed, Size { clients: 6, steps: 20_000, ..SIZE }, 600, round) }
}

/// The requests of one member do not reach the leader, so its clients move. Then the leader dies.
fn with_clients_that_leave_a_slow_member(seed: u64, reads_first: u32) -> Plan {
    let round = |count: usize| {
        let leader = (seed as usize + count / 2) % 3;
        if count.is_multiple_of(2) {
            vec![(Kind::OneWay((leader + 1) % 3, leader), 90)]
        } else {
            vec![(Kind::Death(leader), 20)]
        }
    };
    let client_timeout = Duration::from_millis(15);
    let settings = Settings { client_timeout, reads_first, ..Settings::PLAIN };
    Plan { settings, ..in_rounds(seed, Size { clients: 6, ..SIZE }, 70, round) }
}

/// The plan of a seed for a mutation. Random plans notice some mutations only once in hundreds of seeds, which would
/// make this test slow, so these get only the kinds of faults that they need.
#[expect(clippy::too_many_lines, reason = "it is a table with one arm for each mutation")]
pub(crate) fn plan_for(mutation: Mutation, seed: u64) -> Plan {
    let member = |offset: usize| (seed as usize + offset) % 3;

    // With small bounds, the formulas for memory and disk space leave little margin.
    let small = |value_max: usize| {
        let learner = 8 * (value_max + (6 << 10));
        let bounds = Bounds { learner, recent_txns: learner / 2, backlog: 4 * value_max + 1024, ..Settings::NARROW };
        Settings { bounds, value_max, segment_bytes: 128 << 10, ..Settings::PLAIN }
    };
    let observed = Size { observers: 1, clients: 8, steps: 30_000, ..SIZE };

    match mutation {
        Mutation::HeldWritesAreSentTwice
        | Mutation::HeldWritesAreReordered
        | Mutation::HeldPingsAreAnswered
        | Mutation::HeldWatchesMissChanges => with_changes_of_leader(seed, SIZE),
        Mutation::RoundsNeedNoQuorum
        | Mutation::SessionsExpireWithoutAQuorum
        | Mutation::ReportsAreConfirmedAtOnce
        | Mutation::SessionLeasesNeverEnd => with_short_sessions(seed),
        Mutation::OneSuspicionDeposes
        | Mutation::SuspicionsNeverLapse
        | Mutation::DepositionsAreIgnored
        | Mutation::LaterEpochsAreIgnored
        | Mutation::DeafLeadersAreNotSuspected
        | Mutation::OwnPausesCountAsSilence
        | Mutation::ElectionsWaitForTheSuspect
        | Mutation::TransfersWaitForASilentTarget
        | Mutation::SilentSynchronizationsLast
        | Mutation::SilentMastersAreKept
        | Mutation::PausedLeadersOrderWrites
        | Mutation::ObserversDialTheFormerLeader => with_gray_failures(seed),
        Mutation::LinksHaveNoWindow | Mutation::OnlyTheQuorumSlowsWriters | Mutation::MastersIgnoreTheirObservers => {
            with_slow_links(seed)
        }
        Mutation::LeasesDependOnTheTick => with_unequal_ticks(seed),
        Mutation::SyncsAskNoQuorum => with_readers_on_a_deposed_leader(seed),
        Mutation::ExpiriesAreToldEarly => with_expiries_on_slow_disks(seed),
        Mutation::ExpiredSessionsAreConfirmed => with_reports_of_expired_sessions(seed),
        Mutation::ZooKeeperMembersAreIgnored => with_zookeeper_left_behind(seed),
        Mutation::MovedSessionsAreResumed => with_clients_that_leave_a_slow_member(seed, 0),
        Mutation::MovesAreNotLogged => with_clients_that_leave_a_slow_member(seed, 60),
        Mutation::OnlyNamesAreDialed | Mutation::MisdirectedVotesAreCounted => with_stale_names(seed),
        Mutation::TheReserveIgnoresWaitingWrites => with_large_writes_on_small_volumes(seed),
        Mutation::UncommittedWritesTakeTheReserve => with_deposed_leaders_on_small_volumes(seed),
        Mutation::FullTreesGrow
        | Mutation::OutstandingGrowthIsIgnored
        | Mutation::OnlyTheLeadersMemoryCounts
        | Mutation::FullTreesRefuseEveryWrite
        | Mutation::LocksHaveNoReserve
        | Mutation::OneSessionTakesTheReserve
        | Mutation::ObserversOutgrowTheirMemory => with_memory_limits(seed),
        Mutation::SnapshotsEndWithAnEpoch => with_slow_snapshots(seed),
        // Clients reconnect all the time, and the requests of their old connections reach the leader late.
        Mutation::RequestsKeepTheirClientsNumbers => {
            // While the leader's disk hangs, a proposal leaves long after the revalidation that came behind its
            // request.
            let late = |_| vec![(Kind::HungDisk(2), 35)];
            let settings = Settings { client_moves: 3 + seed as u32 % 20, client_retries: true, ..Settings::PLAIN };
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
        Mutation::FiltersIgnoreRecursiveWatches | Mutation::PiggybackedWatchesMissChanges => {
            let settings = Settings { is_contended: true, ..Settings::PLAIN };
            Plan { settings, ..in_rounds(seed, SIZE, 0, |_| Vec::new()) }
        }
        Mutation::HistoryIsAcknowledgedBeforeItIsDurable => in_rounds(seed, SIZE, 100, |count| {
            let chain = vec![crash(Step::Proposed, Restart::FollowersLast), crash(Step::Serves, Restart::LeaderLast)];
            vec![(Kind::SlowDisk(member(count)), 100), (Kind::Aimed(chain), 20)]
        }),
        Mutation::AcknowledgementsOutliveTheirLink | Mutation::EarlyCommitsAreTruncated => {
            in_rounds(seed, SIZE, 40, |count| {
                let broken = (0..3).map(|more| (Kind::BrokenConnection((count + more) as u32), 0));
                broken
                    .chain([(Kind::SlowDisk(member(count / 8)), 300), (Kind::SlowDisk(member(count / 8 + 1)), 300)])
                    .collect()
            })
        }
        // One member is behind, the second loses its history, and the third is down.
        Mutation::LostHistoriesVote | Mutation::WipedMembersCount => {
            let loss = if mutation == Mutation::LostHistoriesVote { Loss::FlippedBit } else { Loss::EmptyDisk };
            in_rounds(seed, Size { steps: 16_000, ..SIZE }, 200, |count| match count {
                1 => vec![(Kind::Death(member(0)), 450)],
                3 => vec![(Kind::LostHistory(member(1), loss), 5), (Kind::Death(member(2)), 60_000)],
                _ => Vec::new(),
            })
        }
        // The only member with data is cut off when the others join it.
        Mutation::NewcomersElectEachOther => {
            Plan { grows: true, ..in_rounds(seed, SIZE, 100 + 50 * (seed % 6), |_| vec![(isolating(0, 3), 400)]) }
        }
        Mutation::WritesPileUpOnAFullDisk => {
            let settings =
                Settings { client_timeout: Duration::from_secs(1), client_moves: u32::MAX, ..small(20 << 10) };
            let round = |_| vec![(Kind::FullDisk(0), 3000), (Kind::Burst(16), 0)];
            Plan { settings, ..in_rounds(seed, Size { servers: 1, observers: 0, clients: 32, ..observed }, 40, round) }
        }
        // The clients send far more at once than a link's queue holds.
        Mutation::BurstsCloseLinks => {
            let bounds = Bounds { learner: 96 << 10, recent_txns: 48 << 10, ..Bounds::PRODUCTION };
            let settings = Settings { bounds, bandwidth: Some(6 << 20), ..small(6 << 10) };
            Plan { settings, ..in_rounds(seed, Size { clients: 8, ..SIZE }, 150, |_| vec![(Kind::Burst(16), 0)]) }
        }
        Mutation::JoiningLearnersQueueProposals => {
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
            // The simulated segment maker takes a step per millisecond. With smaller segments it would have none left
            // for deletions.
            let settings = Settings { snapshot_after: 20, segment_bytes: 64 << 10, ..small(6 << 10) };
            Plan { settings, ..in_rounds(seed, Size { steps: 60_000, ..observed }, 40, round) }
        }
        Mutation::RecoveryKeepsTheOldTree => {
            let round = |count| match count {
                1 => vec![(Kind::Growth(150), 0)],
                _ => vec![(Kind::Death(3), 100)],
            };
            // The buffers for a received snapshot must shrink with the bounds, in whose margin they lie.
            let thresholds =
                Thresholds { received_block_bytes: 32 << 10, received_queue_bytes: 64 << 10, ..Thresholds::PRODUCTION };
            let settings = Settings { snapshot_size_factor: None, committed_log: 1, thresholds, ..small(20 << 10) };
            Plan { settings, ..in_rounds(seed, observed, 500, round) }
        }
        Mutation::StaleLearnersServe => {
            let round = |count| if count == 1 { vec![(Kind::SlowLink(3, 5_000), 60_000)] } else { Vec::new() };
            in_rounds(seed, Size { observers: 1, steps: 16_000, ..SIZE }, 200, round)
        }
        // No periodic snapshot covers the corrupt log.
        Mutation::CorruptFilesStay | Mutation::CorruptLogsAreDeletedWithoutASnapshot => {
            let round =
                |count| vec![if count % 3 == 1 { (Kind::BitRot(member(0)), 0) } else { (Kind::Death(member(0)), 5) }];
            let faults = in_rounds(seed, Size { steps: 16_000, ..SIZE }, 250, round);
            let plan = Plan { settings: Settings { snapshot_after: 100_000, ..Settings::PLAIN }, ..faults };
            if mutation == Mutation::CorruptFilesStay { plan.with_only(&[0]) } else { plan }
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
            let round = |count| vec![(Kind::Shutdown(member(count)), 5)];
            Plan { settings, ..in_rounds(seed, size, 20 + 15 * (seed % 8), round) }
        }
        Mutation::ChangesNeedOnlyTheOldQuorum
        | Mutation::ChangesNeedOnlyTheNewQuorum
        | Mutation::EarlyCommitsIgnoreChanges
        | Mutation::LeadersCountWhereTheyDoNotVote
        | Mutation::RemovedLeadersGoOn
        | Mutation::EveryLeaderInventsAVersion
        | Mutation::ChangesAreAppliedBeforeTheyAreActive
        | Mutation::TheConfigNodeIsNotPublished => {
            with_changes(seed, &[Change::ReplaceAll], |count| vec![(Kind::SlowDisk((seed as usize + count) % 6), 100)])
        }
        Mutation::EveryChangeClosesTheLinks => with_changes(seed, &[Change::Nothing], |_| Vec::new()),
        // A change is among the last transactions of an epoch, which is too short for a transfer of the leadership.
        Mutation::ChangesEndWithTheirEpoch => {
            let plan = with_changes(seed, &[Change::Nothing], |_| vec![(Kind::Burst(16), 0)]);
            Plan { settings: Settings { epoch_max: 5 + seed as u32 % 10, ..plan.settings }, ..plan }
        }
        Mutation::ProposalsOvertakeAChange => with_changes(seed, &[Change::Nothing], |_| vec![(Kind::Burst(16), 0)]),
        // A process is killed between a rename and the sync of its directory, and its successor loses power.
        Mutation::MembershipIsNotSyncedAtStartup => {
            let loss = crash(Step::Elected, Restart::Random);
            let skip = seed as u32 % 20;
            let kill = Crash { trigger: Trigger::During(Operation::Membership), skip, power: false, ..loss };
            let kind = Kind::Aimed(vec![kill, loss]);
            let lasts = Duration::from_millis(5);
            let faults = vec![Fault { number: 0, at: Duration::ZERO, kind, lasts }];
            Plan { faults, ..with_changes(seed, &[Change::Nothing], |_| Vec::new()) }
        }
        // An observer misses that the only voter has got others. That voter loses its disk, and then reaches only the
        // observer.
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
        Mutation::FilesOutrunAnUnsyncedLog => with_drill(seed, Drill::PowerCuts),
        Mutation::FuzzyRangesAreIgnored => with_power_cuts_after_snapshots(seed),
        Mutation::ClusterIdsAreIgnored => with_drill(seed, Drill::Foreign),
        Mutation::LeadersResignForForeignHistories
        | Mutation::VotersForgetTheirCommits
        | Mutation::ImportsAreBelieved => with_drill(seed, Drill::Fork),
        Mutation::RolledBackMembersCount | Mutation::RollbacksEndAtTheFloor | Mutation::RecoveredCopiesAreBelieved => {
            with_static_drill(seed, Drill::Rollback)
        }
        Mutation::DroppedMembersGoOn => with_static_drill(seed, Drill::Recovery),
        Mutation::UnsyncedCommitsAreDefended => with_static_drill(seed, Drill::PowerCuts),
        Mutation::AnyServerMayUseAnId => with_drill(seed, Drill::Predecessor),
        Mutation::DuplicatesEvictEachOther | Mutation::ClonesKeepTheIncarnation => with_drill(seed, Drill::Clone),
        Mutation::FailedCandidatesKeepWinning
        | Mutation::PromotedObserversDoNotVote
        | Mutation::PendingAddressesAreNotDialed => with_drill(seed, Drill::Outage),
        Mutation::StoredListsOutrankEdits | Mutation::EditsNeedOnlyAQuorum => with_drill(seed, Drill::Edit),
        Mutation::ForeignListsAreUsed => {
            let round =
                |count| vec![(if count == 3 { Kind::Death(0) } else { Kind::LostHistory(0, Loss::EmptyDisk) }, 5)];
            let faults = in_rounds(seed, SIZE, 100, round).faults.split_off(2);
            let plan = with_drill(seed, Drill::Outage);
            Plan { faults, size: Size { steps: 16_000, ..plan.size }, ..plan }
        }
        Mutation::LeadersWithoutADiskStay => without_a_disk(seed),
        Mutation::LostVotesAreNotSentAgain => after_an_outage(seed),
        _ => default_plan(seed),
    }
}

/// A plan with the faults that a probe needs, if hundreds of default plans miss that probe.
pub(crate) fn targeted_plan(probe: &str, seed: u64) -> Option<Plan> {
    match probe {
        "ExpiryWaitsForZooKeeper" => Some(with_zookeeper_left_behind(seed)),
        "ReleasedAsIncompatible" => {
            let mut plan = with_changes_of_leader(seed, SIZE);
            plan.settings.has_zookeeper_members = true;
            Some(plan)
        }
        // A new leader loses power right after its promise, several times in a row.
        "LaterEpochPromised" => {
            let crash = |restart| Crash { victims: Victims::Subject, ..crash(Step::Promised, restart) };
            let chain = [Restart::Last(0), Restart::Last(0), Restart::LeaderLast].map(crash).to_vec();
            let round = |count| vec![(Kind::Aimed(chain.clone()), 100), (Kind::Death(count % 3), 1)];
            Some(in_rounds(seed, SIZE, 250, round))
        }
        // A leader crashes with a transaction that only it has, and again while it truncates that.
        "InterruptedTruncationCompleted" => {
            let first = Crash { power: false, ..crash(Step::Proposed, Restart::LeaderLast) };
            let second = |count| Crash {
                trigger: Trigger::During(Operation::Replacement),
                skip: (seed as u32 + 7 * count as u32) % 60,
                victims: Victims::Subject,
                restart: Restart::Random,
                ..first
            };
            Some(in_rounds(seed, SIZE, 400, |count| vec![(Kind::Aimed(vec![first, second(count)]), 100)]))
        }
        "WipedServerHasOldMembers" => Some(plan_for(Mutation::WipedServersBecomeTheOnlyVoter, seed)),
        "TruncatedWholeLog" => targeted_plan("InterruptedTruncationCompleted", seed)
            .map(|plan| Plan { settings: Settings { snapshot_after: 2, ..plan.settings }, ..plan }),
        // An observer has seen a change, and moves to a master whose slow disk has kept it from applying that.
        "NewerConfigurationRefused" => {
            let broken = |count| (0..4).map(move |more| (Kind::BrokenConnection((count + more) as u32), 0));
            let round = |count| broken(count).chain([(Kind::HungDisk((seed as usize + count / 4) % 3), 140)]).collect();
            let mut plan = with_changes(seed, &[Change::Nothing], round);
            for fault in plan.faults.iter_mut().filter(|fault| matches!(fault.kind, Kind::BrokenConnection(_))) {
                fault.at += Duration::from_millis(30 + fault.number as u64 % 6 * 15);
            }
            let settings = Settings { has_observer_masters: true, ..plan.settings };
            Some(Plan { settings, size: Size { observers: 2, steps: 16_000, ..plan.size }, ..plan })
        }
        "MultiReadInvalidated" => Some(plan_for(Mutation::SlicedReadsIgnoreChanges, seed)),
        "LeaderDiskTooSlow" => {
            let settings =
                Settings { bounds: Bounds { backlog: 8 << 10, ..Bounds::PRODUCTION }, pwrite: 0.0, ..Settings::PLAIN };
            let round = |_| vec![(Kind::SlowDisk(seed as usize % 3), 100), (Kind::Burst(16), 0)];
            Some(Plan { settings, ..in_rounds(seed, Size { clients: 8, ..SIZE }, 50, round) })
        }
        "FallbackReachesLeader" | "FallbackReachesMember" | "MisdirectedConnectionClosed" => {
            Some(with_stale_names(seed))
        }
        "TreeFull" => Some(with_memory_limits(seed)),
        "LargeWriteWaitsForSpace" => Some(with_large_writes_on_small_volumes(seed)),
        "SmallVolumeClosesWindow" | "UncommittedLogCovered" => Some(with_deposed_leaders_on_small_volumes(seed)),
        "LearnerLogLimit" => Some(plan_for(Mutation::SlowLearnersPinTheLog, seed)),
        "TruncationDeletedSnapshot" => Some(with_slow_snapshots(seed)),
        "TruncationRefused" => Some(plan_for(Mutation::TruncationNeedsNoProof, seed)),
        // An observer catches up from the log of a leader whose disk lags behind the commits.
        "SyncPaused" => {
            let disk = if seed.is_multiple_of(2) { Kind::HungDisk } else { Kind::SlowDisk };
            let round = |count| vec![(Kind::Death(3), 20), (disk((seed as usize + count) % 3), 100)];
            let settings = Settings { committed_log: 1, ..Settings::PLAIN };
            Some(Plan { settings, ..in_rounds(seed, Size { observers: 1, ..SIZE }, 120, round) })
        }
        _ => None,
    }
}
