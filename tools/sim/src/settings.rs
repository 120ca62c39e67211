//! The limits, sizes and workload of a run. Each seed draws its own (swarm testing, Groce et al. 2012), because a limit
//! that is the same in every run is either never reached or hides everything behind it.
//!
//! **Invariants**: the bounds have the proportions that the server requires: the committed log in memory takes at most
//! half of a link's send queue, and the largest record at most an eighth.
//!
//! **Not here**: the faults ([`super::plan`]); what differs between members or restarts, such as the number of cores
//! (`member`).

use corral_engine::disk::thresholds::Thresholds;
use corral_machine::budget::Bounds;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::time::Duration;

/// The first seed with the extensions of ClickHouse Keeper. They have a range of their own.
pub const KEEPER_SEEDS: u64 = 1_000_000_000;

/// The limits, sizes and workload of a run.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub bounds: Bounds,
    pub sync_limit: u32,
    pub segment_bytes: u64,
    /// The size in bytes of each member's volume, which nobody enlarges. `None` is unlimited.
    pub volume_bytes: Option<u64>,
    /// The memory limit of each server in turn, in bytes, until the faults end. Without any, memory is unlimited.
    pub memory_limits: &'static [usize],
    /// The most transactions between two snapshots.
    pub snapshot_after: u64,
    /// Snapshots take many ticks, so they are fuzzy and can outlast an election. Otherwise they take no time.
    pub has_slow_snapshots: bool,
    /// The number of committed transactions that a member keeps in memory for learners.
    pub committed_log: usize,
    /// `snapshotSizeFactor`. With `None`, a learner is never synchronized from the on-disk log.
    pub snapshot_size_factor: Option<f64>,
    /// The number of transactions after which an epoch ends.
    pub epoch_max: u32,
    /// The probability that a process writes its log with `pwrite`, which changes the order of a turn.
    pub pwrite: f64,
    /// The most bytes of padding in a value.
    pub value_max: usize,
    /// The bandwidth of every link between members, in bytes per second, until the faults end.
    pub bandwidth: Option<u64>,
    /// How many nodes of a real tree each node stands for: all work on whole histories takes so much longer.
    pub weight: u64,
    /// The timeout of the sessions, in ticks.
    pub session_ticks: u32,
    /// How many requests a client sends on each connection before it writes. A write would reveal a stale member.
    pub reads_first: u32,
    /// How long a client waits for a reply before it reconnects.
    pub client_timeout: Duration,
    /// A client moves to another server without a reason once in so many of its steps.
    pub client_moves: u32,
    /// After a reconnect, clients repeat the writes that were not answered.
    pub client_retries: bool,
    /// Members have up to eight cores with a watch filter, and their readers often yield and execute long reads one
    /// node at a time.
    pub is_contended: bool,
    /// With `None`, the members never change (`reconfigEnabled=false`).
    pub reconfig: Option<Reconfig>,
    /// Observers connect to followers (`observerMasterPort`).
    pub has_observer_masters: bool,
    /// A session is local until it creates an ephemeral node (`localSessionsEnabled` with upgrading).
    pub has_local_sessions: bool,
    /// Members offer the extensions of ClickHouse Keeper (`keeper.extensions`), and clients use them.
    pub has_keeper_extensions: bool,
    /// Members have the default timeouts of production. Otherwise a tick is 40 times as short, and the limits have
    /// fewer ticks.
    pub has_production_timeouts: bool,
    /// What happens after the faults of the plan.
    pub drill: Option<Drill>,
    /// Leaders name the end of a snapshot's fuzzy range, which ZooKeeper does not.
    pub names_fuzzy_ends: bool,
    /// The sizes from which snapshots are recycled, read by several threads, and written while they arrive.
    pub thresholds: Thresholds,
    pub failover: Failover,
    /// Now and then a member restarts as ZooKeeper, as in a migration. It then has no batches, early commits, leases,
    /// holds, transfers or early elections.
    pub has_zookeeper_members: bool,
    /// The voters never have groups or weights, so any majority is a quorum.
    pub has_equal_voters: bool,
    /// The first member has this many times the `tickTime` of the others.
    pub first_tick_factor: u32,
}

/// The settings for a change of leader.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// `failover.holdTimeoutMs`, for short ticks.
    pub hold_timeout: Duration,
    /// `failover.suspicionTimeoutMs`, for short ticks.
    pub suspicion_timeout: Duration,
    /// The bound on the changes that a hold withholds.
    pub changes_bytes_max: usize,
}

impl Failover {
    /// A hold that only the timeouts of the sessions limit, and the shortest suspicion timeout that needs a fault.
    pub const PLAIN: Failover = Failover {
        hold_timeout: Duration::from_secs(1),
        suspicion_timeout: Duration::from_millis(50),
        changes_bytes_max: 1 << 20,
    };

    fn draw(random: &mut SmallRng) -> Failover {
        Failover {
            hold_timeout: Duration::from_millis(pick(random, &[0, 25, 100, 100, 400, 400, 1000, 1000])),
            changes_bytes_max: pick(random, &[300, 1 << 20, 1 << 20, 1 << 20]),
            // Without any fault, a delivery can take 20 ms.
            suspicion_timeout: Duration::from_millis(pick(random, &[0, 50, 50, 50, 100])),
        }
    }
}

/// An operation or an outage that spans many timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drill {
    /// As many servers as a quorum can spare stay down or unreachable, perhaps from the middle of a change on.
    Outage,
    /// A minority is cut off or all members pause, and then the leader goes silent, freezes, or loses one direction.
    GrayFailures,
    /// A voter is replaced by a new host with its id, and the old host returns with its disks.
    Predecessor,
    /// A copy of a voter's disks runs beside it.
    Clone,
    /// The operator edits the voters in the files, and restarts all servers.
    Edit,
    /// A follower returns with a later epoch, and with the cluster id of another ensemble.
    Foreign,
    /// A follower returns with a later epoch, from a clone of this ensemble or from an import.
    Fork,
    /// A voter returns with an older copy of its disks, beside those that have missed the last writes.
    Rollback,
    /// Two servers are recovered from the loss of the others, which then return.
    Recovery,
    /// All servers restart with `log.sync=none`, and then lose power together several times.
    PowerCuts,
}

/// The settings of a run in which an operator changes the members.
#[derive(Clone, Copy, Debug)]
pub struct Reconfig {
    /// Number of further servers, which start as joiners.
    pub spares: usize,
    /// `standaloneEnabled`: a change must leave two voters.
    pub is_standalone_enabled: bool,
    /// The operator uses no groups, and keeps three voters once it has them. Only then may members lose
    /// their data.
    pub keeps_redundancy: bool,
}

impl Settings {
    /// Bounds so small that simulated clients reach them.
    pub const NARROW: Bounds = Bounds {
        requests: 200,
        replies: 300,
        spare_buffers: 128 << 10,
        events: 200,
        request_batch: 300,
        recent_txns: 6 << 10,
        learner: 48 << 10,
        backlog: 1 << 10,
    };

    /// Thresholds so low that simulated trees reach them.
    pub const LOW_THRESHOLDS: Thresholds = Thresholds {
        recycled_bytes_min: 1,
        threaded_bytes_min: 1,
        received_block_bytes: 256,
        received_queue_bytes: 512,
    };

    /// Small values, fast links and production bounds, for runs with a script.
    pub const PLAIN: Settings = Settings {
        bounds: Bounds::PRODUCTION,
        sync_limit: 4,
        segment_bytes: 16 << 10,
        volume_bytes: None,
        memory_limits: &[],
        snapshot_after: 300,
        has_slow_snapshots: false,
        committed_log: 500,
        snapshot_size_factor: Some(0.0),
        epoch_max: u32::MAX,
        pwrite: 0.3,
        value_max: 0,
        bandwidth: None,
        weight: 1,
        session_ticks: 12,
        reads_first: 0,
        client_timeout: Duration::from_millis(60),
        client_moves: 200,
        client_retries: false,
        is_contended: false,
        reconfig: None,
        has_observer_masters: false,
        has_local_sessions: false,
        has_keeper_extensions: false,
        has_production_timeouts: false,
        drill: None,
        names_fuzzy_ends: true,
        thresholds: Thresholds::PRODUCTION,
        failover: Failover::PLAIN,
        has_zookeeper_members: false,
        has_equal_voters: false,
        first_tick_factor: 1,
    };

    pub(super) fn has_memory_limits(&self) -> bool {
        !self.memory_limits.is_empty()
    }

    /// A time that is given for short ticks, in proportion to the ticks of this run.
    pub(super) fn scaled(&self, time: Duration) -> Duration {
        time * if self.has_production_timeouts { 40 } else { 1 }
    }

    pub(super) fn tick(&self) -> Duration {
        self.scaled(Duration::from_millis(50))
    }

    pub(super) fn session_timeout(&self) -> Duration {
        self.tick() * self.session_ticks
    }

    /// Returns true if R7, R8 and the rules of resumption hold: no member is ZooKeeper, and no committed transaction is
    /// lost.
    pub(super) fn has_session_guarantees(&self) -> bool {
        !self.has_zookeeper_members && self.drill != Some(Drill::PowerCuts)
    }

    pub(super) fn init_limit(&self) -> u32 {
        if self.has_production_timeouts { 10 } else { 8 }
    }

    /// `initLimit`, as a time.
    pub(super) fn init_time(&self) -> Duration {
        self.tick() * self.init_limit()
    }

    /// Draws the settings of a run. Large values cost processor time, so few runs have them.
    pub(super) fn draw(seed: u64, random: &mut SmallRng) -> Settings {
        let value_max = pick(random, &[0, 0, 0, 0, 0, 0, 1 << 10, 1 << 10, 6 << 10, 40 << 10]);
        let bounds = match random.random_range(0..4) {
            0 => Bounds::PRODUCTION,
            1 => Settings::NARROW,
            _ => mixed_bounds(random, value_max),
        };
        let bandwidth = pick(random, &[None, None, Some(400), Some(2000)]);

        Settings {
            bounds: in_proportion(bounds, value_max),
            sync_limit: Settings::PLAIN.sync_limit,
            segment_bytes: pick(random, &[16 << 10, 16 << 10, 32 << 10, 64 << 10]).max(2 * value_max as u64),
            snapshot_after: pick(random, &[20, 40, 100, 300]),
            committed_log: pick(random, &[1, 4, 4, 40, 500]),
            snapshot_size_factor: pick(random, &[None, None, Some(0.0), Some(0.0), Some(3.0)]),
            epoch_max: pick(random, &[u32::MAX, u32::MAX, 150, 600]),
            pwrite: pick(random, &[0.0, 0.3, 1.0]),
            value_max,
            bandwidth: bandwidth.map(|values: u64| values * (value_max as u64 + 1024)),
            weight: pick(random, &[1, 1, 1, 10, 100]),
            client_timeout: Duration::from_millis(pick(random, &[15, 60, 400])),
            client_moves: pick(random, &[40, 200, 1000]),
            client_retries: random.random(),
            failover: Failover::draw(random),
            // Only a session that is shorter than `syncLimit` can expire while a member without contact still serves.
            session_ticks: if seed % 3 == 2 { 3 } else { Settings::PLAIN.session_ticks },
            has_slow_snapshots: seed % 20 == 13,
            is_contended: matches!(seed % 8, 0 | 7),
            has_keeper_extensions: seed >= KEEPER_SEEDS,
            thresholds: if seed.is_multiple_of(7) { Settings::LOW_THRESHOLDS } else { Thresholds::PRODUCTION },
            ..Settings::PLAIN
        }
    }

    /// These settings with learners that take long to catch up, while the leader's log moves on quickly.
    pub(super) fn with_slow_catch_up(self) -> Settings {
        let bounds = Bounds { backlog: Settings::NARROW.backlog, ..self.bounds };
        Settings { bounds, snapshot_after: 20, committed_log: 1, weight: self.weight.max(10), ..self }
    }

    /// These settings with large values, and with send queues that are far smaller than what clients may write at once.
    pub(super) fn with_overload(self, random: &mut SmallRng) -> Settings {
        let value_max = pick(random, &[6 << 10, 6 << 10, 20 << 10]);
        let bounds = Bounds { learner: 0, backlog: pick(random, &[4 * value_max, 64 << 20]), ..Bounds::PRODUCTION };
        Settings {
            bounds: in_proportion(bounds, value_max),
            segment_bytes: 128 << 10,
            epoch_max: u32::MAX,
            value_max,
            bandwidth: pick(random, &[None, Some(1000 * value_max as u64)]),
            ..self
        }
    }
}

/// One of the `choices`, each with the same probability.
pub(super) fn pick<T: Copy>(random: &mut SmallRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// Draws each bound by itself: narrow, a few values wide, or as in production.
fn mixed_bounds(random: &mut SmallRng, value_max: usize) -> Bounds {
    let mut bounds = Bounds::PRODUCTION;
    for (bound, narrow) in [
        (&mut bounds.requests, Settings::NARROW.requests),
        (&mut bounds.replies, Settings::NARROW.replies),
        (&mut bounds.events, Settings::NARROW.events),
        (&mut bounds.spare_buffers, Settings::NARROW.spare_buffers),
        (&mut bounds.request_batch, Settings::NARROW.request_batch),
        (&mut bounds.recent_txns, Settings::NARROW.recent_txns),
        (&mut bounds.learner, Settings::NARROW.learner),
        (&mut bounds.backlog, Settings::NARROW.backlog),
    ] {
        *bound = pick(random, &[narrow, 4 * (narrow + value_max), *bound]);
    }
    bounds
}

/// Adjusts the bounds that depend on each other. A record keeps a whole block of the log's memory alive.
fn in_proportion(bounds: Bounds, value_max: usize) -> Bounds {
    let learner = bounds.learner.max(8 * (value_max + (6 << 10)));
    Bounds { learner, recent_txns: bounds.recent_txns.min(learner / 2), ..bounds }
}
