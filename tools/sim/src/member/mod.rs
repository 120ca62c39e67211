//! One member: the production state machines of its cores on a simulated disk, and what the simulator knows
//! about the member.
//!
//! A [`Life`] lasts from the start of a process to its death. The next life restores what is on the disk. The
//! simulator compares that with what must be there ([`SimulatedMember::begin`]).
//!
//! **Not here**: how the simulator drives the state machines ([`super::world`]); how a member's disk is corrupted
//! (`corruption`); what a restart must find (`model`); its configuration files (`config_files`).

mod config_files;
mod corruption;
mod model;
mod process;
mod twins;

pub(super) use corruption::WrongTree;
pub(super) use model::Replacement;
pub(super) use process::{Life, ProcessState, Stream, StreamSource};
pub(super) use twins::ForeignHistory;

use super::history::{Entry, fingerprint};
use super::network::{LifeId, Pipe};
use super::plan::StartFault;
use super::settings::{Drill, Settings};
use super::start::ActiveStartFault;
use super::votes::VoteThread;
use config_files::ConfigFiles;
use corral_engine::StorageError;
use corral_engine::Tree;
use corral_engine::disk::files::Files;
use corral_engine::disk::metered::Account;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_engine::history::epochs::Epochs;
use corral_engine::history::identity::Identity;
use corral_engine::history::restore::Restored;
use corral_engine::history::{DataLayout, History, Inventory, StartPlan};
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::tree::CONFIG;
use corral_engine::txnlog::allocator::{SegmentAllocator, SegmentMaker};
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{Log, LogOptions, Recovered};
use corral_machine::budget::LargeRequests;
use corral_machine::clients::session_passwords::SessionPasswords;
use corral_machine::clients::watch_filter::WatchFilter;
use corral_machine::clients::worker::{SliceLimits, WorkerOptions};
use corral_machine::event_loop::{CoreExchange, CoreMachine, DriverOptions, ReplicaDriver, ScrubOptions};
use corral_machine::options::{AccessOptions, HoldOptions, LocalSessions, ReaperOptions, SequencerOptions};
use corral_machine::replica::{Replica, ReplicaOptions, with_logged_change};
use corral_machine::requests::session;
use corral_proto::peer::PeerState;
use corral_proto::{Jute, ServerId, SessionId};
use corral_server::membership_store::{Members, MembershipStore};
use corral_zab::committed_log::CommittedLog as Newest;
use corral_zab::dialect::Dialect;
use corral_zab::election::{BootstrapPolicy, ElectionTimeouts};
use corral_zab::leadership::SyncLimits;
use corral_zab::message::MemberEpochs;
use corral_zab::reconfig::ReconfigRules;
use corral_zab::{Configuration, Membership, PeerOptions};
use process::{Shared, WakeUps};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// By how much the speed of a clock may be wrong.
pub(super) const CLOCK_DRIFT_MAX: f64 = 0.05;

pub(super) const KEEP: usize = 2;
/// The size of the log's memory chunks. Those of production would hide all that small bounds let through.
pub(super) const CHUNK: usize = 16 << 10;
/// The watch filter's fingerprints are so short that the few paths of a run collide.
const FINGERPRINT_BITS: u32 = 5;
const PIECE_MAX: usize = 1 << 20;
const REAPING: ReaperOptions =
    ReaperOptions { every: Duration::from_millis(30), min_pause: Duration::from_millis(1), unused_ms: Some(50) };

pub(super) struct SimulatedMember {
    pub(super) id: ServerId,
    /// Its place among the hosts. Two hosts may have one id (`twins`).
    pub(super) index: usize,
    /// The operator has stopped it for good.
    pub(super) is_decommissioned: bool,
    /// The members with which it starts after a recovery has dropped it.
    pub(super) former_members: Option<Arc<Configuration>>,
    /// Its disks, or the only one.
    data_dir: PathBuf,
    log_home: PathBuf,
    pub(super) sim_disk: SimulatedDisk,
    /// It runs with `log.sync=none`.
    pub(super) is_unsynced: bool,
    physical: BlockSize,
    pub(super) life: Option<Box<Life>>,
    lives: u64,
    pub(super) config: ConfigFiles,
    /// The transactions of its log, on disk or still in memory.
    pub(super) entries: Vec<Entry>,
    /// Number of these that the disk has reported as durable.
    pub(super) durable: usize,
    /// Number of these in the tree that it serves.
    pub(super) applied: usize,
    /// The accepted and the current epoch on which it has acted.
    pub(super) epochs: (u32, u32),
    /// The truncation or snapshot installation that has begun and is not known to be complete.
    pub(super) replacement: Option<Replacement>,
    /// It has begun to quarantine its history for a snapshot, and has not adopted an epoch since.
    pub(super) gives_up_history: bool,
    /// Its next start restores a tree with one wrong value.
    pub(super) wrong_tree: Option<WrongTree>,
    settings: Settings,
    /// The longest interval after which it repeats its vote. The longer one is 300 times the first interval, as in
    /// production.
    repeat_max: Duration,
    /// How long it must be without a quorum until it serves read-only clients, if it ever does.
    read_only_after: Option<Duration>,
    /// It has lost its history, and has no new one yet. Or a bit has flipped in a file, which is not replaced yet.
    pub(super) is_lost: bool,
    /// It has loaded a leader's snapshot, and has not served since.
    pub(super) is_incomplete: bool,
    /// The number of files that its process had replaced when a bit flipped. One more, and the disk is sound again.
    pub(super) repaired_before: Option<u64>,
    /// What the operator says about it while it has no leader's history.
    pub(super) newcomer: Option<BootstrapPolicy>,
    /// An older copy of its log has at least this segment. Older ones may end with transactions that it has truncated
    /// since. That does no harm, but here they are forgotten.
    oldest_copy: u32,
    /// The history that may lose its log (`log.acceptLoss`).
    accept_loss: Option<Identity>,
    pub(super) start_fault: Option<StartFault>,
    /// Its wall clock is ahead by this much.
    wall_error_ms: i64,
    pub(super) paused_until: Duration,
    /// It does not start before this time, so that the others elect a leader without it.
    pub(super) kept_down_until: Duration,
    /// It does not start before this time, because its disk is being replaced.
    pub(super) in_repair_until: Duration,
    /// It has lost power and does not run yet: it does not even refuse connections.
    pub(super) is_dark: bool,
    pub(super) memory_limit: Option<usize>,
    pub(super) slow_until: Duration,
    /// Its disk completes no write until then.
    pub(super) hung_until: Duration,
    pub(super) random: SmallRng,
}

/// What a start has found.
struct Started {
    history: History,
    restored: Restored,
    epochs: Option<Epochs>,
    log_options: LogOptions,
    factory: SegmentFactory,
}

impl Started {
    /// True if the member knows that it lacks a part of its history.
    fn is_lost(&self) -> bool {
        self.epochs.as_ref().is_some_and(Epochs::is_lost)
    }
}

impl SimulatedMember {
    pub(super) fn new(index: usize, dir: &Path, settings: Settings, seed: u64) -> SimulatedMember {
        let dir = dir.join((index + 1).to_string());
        let mut random = SmallRng::seed_from_u64(seed);
        let data_dir = dir.join("data");
        let log_home = if random.random() { data_dir.clone() } else { dir.join("log") };
        for dir in [&data_dir, &log_home] {
            fs::create_dir_all(dir).expect("the directory of the run is writable");
        }

        let sim_disk = SimulatedDisk::new(&dir, random.random());
        let physical = [BlockSize::MIN, BlockSize::DEFAULT][random.random_range(0..2)];
        sim_disk.set_physical(physical);
        sim_disk.set_capacity(settings.volume_bytes);
        sim_disk.set_thresholds(settings.thresholds);

        SimulatedMember {
            id: ServerId(index as i64 + 1),
            index,
            is_decommissioned: false,
            former_members: None,
            data_dir,
            log_home,
            sim_disk,
            is_unsynced: false,
            physical,
            life: None,
            lives: 0,
            config: ConfigFiles::new(ServerId(index as i64 + 1)),
            entries: Vec::new(),
            durable: 0,
            applied: 0,
            epochs: (0, 0),
            replacement: None,
            gives_up_history: false,
            wrong_tree: None,
            settings,
            repeat_max: Duration::from_millis([400, 6000][random.random_range(0..2)]),
            read_only_after: [None, Some(Duration::ZERO), Some(settings.tick())][random.random_range(0..3)]
                .filter(|delay| !delay.is_zero() || settings.drill != Some(Drill::GrayFailures)),
            is_lost: false,
            is_incomplete: false,
            repaired_before: None,
            newcomer: Some(BootstrapPolicy::IsNew),
            oldest_copy: 0,
            accept_loss: None,
            start_fault: None,
            wall_error_ms: 0,
            paused_until: Duration::ZERO,
            kept_down_until: Duration::ZERO,
            in_repair_until: Duration::ZERO,
            is_dark: false,
            memory_limit: settings.memory_limits.iter().copied().cycle().nth(index),
            slow_until: Duration::ZERO,
            hung_until: Duration::ZERO,
            random,
        }
    }

    /// The process that runs now, or the last one.
    pub(super) fn life_id(&self) -> LifeId {
        LifeId { member: self.index, number: self.lives }
    }

    /// Sets by how many milliseconds its wall clock is wrong.
    pub(super) fn set_wall_clock(&mut self, error_ms: i64) {
        self.wall_error_ms = error_ms;
        if let Some(life) = &mut self.life {
            life.process.wall_error_ms = error_ms;
        }
    }

    pub(super) fn leads(&self) -> bool {
        let state = self.life.as_ref().and_then(|life| life.replica().state());
        state.is_some_and(|(state, _)| state == PeerState::Leading)
    }

    /// True if it serves clients other than read-only ones.
    pub(super) fn serves(&self) -> bool {
        self.life.as_ref().is_some_and(|life| life.replica().state().is_some())
    }

    /// Where it has its history.
    pub(super) fn layout(&self, is_alone: bool) -> DataLayout {
        DataLayout {
            data_dir: self.data_dir.clone(),
            log_home: self.log_home.clone(),
            member: (!is_alone).then_some(self.id),
            has_others: !is_alone,
            accept_loss: self.accept_loss,
        }
    }

    /// Starts a process, which restores what the previous one has left on the disk. `current`: the members that the
    /// operator gives a server that has stored none. `other`: the places of another member. Fails if the server refuses
    /// to start because of its disks, as it should. The operator mends them, so the next start is fine.
    pub(super) fn begin(
        &mut self,
        now: Duration,
        current: &Arc<Configuration>,
        other: &DataLayout,
    ) -> Result<(), String> {
        assert!(self.life.is_none(), "the previous process still runs");
        self.lives += 1;
        self.repaired_before = None;

        let (members, rules) = match self.settings.reconfig {
            Some(reconfig) => {
                let config = self.load_config(reconfig, current);
                (config.members.expect("checked when it was loaded"), config.reconfig)
            }
            None => (Members::new(self.id, Membership::new(current.clone(), None), self.config.own.clone()), None),
        };

        let mut layout = self.layout(rules.is_none() && members.ensemble.is_alone(self.id));
        let fault = self.start_fault.take();
        let active_fault = fault.and_then(|fault| ActiveStartFault::begin(fault, &self.sim_disk, &mut layout, other));
        let account = Account::open();
        let started = account.run(|| self.start(layout.clone()));
        if let Some(active_fault) = active_fault {
            let refused = active_fault.end(&self.sim_disk, &mut layout, started.as_ref().map(|_| ()));
            self.log_home = layout.log_home;
            if let Some(why) = refused {
                return Err(why);
            }
        }

        let started = match started {
            Ok(started) => started,
            // It has to write something first, such as the number of a new history.
            Err(StorageError::Full { .. }) if self.sim_disk.is_full() => return Err("its disk is full".to_owned()),
            Err(error) => panic!("R5: the data on the disk cannot be restored: {error}"),
        };

        self.compare(&started);
        self.accept_loss = None;
        account.run(|| self.live(now, members, rules, started, account));
        Ok(())
    }

    /// Restores the history, and prepares the log to be continued.
    fn start(&mut self, layout: DataLayout) -> Result<Started, StorageError> {
        let files: Arc<dyn Files> = Arc::new(self.sim_disk.clone());
        let is_alone = layout.member.is_none();
        let log_dir = layout.log_dir();
        let new = Identity((self.id.0 as u64) << 32 | self.lives);

        let plan = StartPlan::new(Inventory::read(&layout)?, layout)?;
        let seed = self.random.random();
        let recovery = plan.recover(files.thresholds(), seed, |_| ())?;
        let (mut history, mut restored) = recovery.apply(files.clone(), new, seed)?;
        assert!(history.take_unfinished().is_empty(), "no file is that large");

        let epochs = if is_alone { None } else { Some(history.epochs_for(&restored)?) };

        // The blocks of the log must not be smaller than those of the disk.
        let block = [self.physical, BlockSize::DEFAULT][self.random.random_range(0..2)];
        let io = if self.random.random_bool(self.settings.pwrite) { LogIo::Pwrite } else { LogIo::UringDirect };
        let sync = if self.is_unsynced { LogSync::None } else { LogSync::Dsync };
        let log_options = LogOptions {
            files,
            dir: log_dir,
            mode: WriteMode { io, sync, block, why: String::new() },
            segment_bytes: self.settings.segment_bytes,
            pipeline_depth: self.random.random_range(1..=3),
            group_commit_delay: Duration::ZERO,
        };

        let mut factory = self.factory(&log_options);
        factory.resume(&mut restored.recovered)?;
        Ok(Started { history, restored, epochs, log_options, factory })
    }

    /// Runs the process that has started.
    fn live(
        &mut self,
        now: Duration,
        mut members: Members,
        rules: Option<ReconfigRules>,
        started: Started,
        account: Account,
    ) {
        let is_lost = started.is_lost();
        let Started { history, restored, epochs, log_options, factory } = started;
        let corrupt_files = restored.corruptions();
        let Restored { mut tree, recovered, newest, .. } = restored;

        // The digest of an incomplete snapshot is not known.
        if let Some(how) = self.wrong_tree.take()
            && !self.is_incomplete
        {
            tree = corruption::with_wrong_value(&tree, how);
        }

        let is_alone = epochs.is_none();
        let snapshot_dir = history.layout().snapshot_dir();
        let (log, maker) = open(&log_options, &self.sim_disk, &recovered);
        let Settings { bounds, committed_log, is_contended, .. } = self.settings;
        let mut newest_txns = Newest::keeping(committed_log, bounds.recent_txns);
        for (zxid, record) in newest.iter() {
            newest_txns.push(*zxid, record);
        }

        let (accepted, current) = epochs.as_ref().map_or_else(Default::default, |own| (own.accepted(), own.current()));
        // A member with an empty disk has never taken over an epoch.
        self.is_lost &= is_lost || current == 0 || tree.difference().is_some();
        let member_epochs = MemberEpochs { accepted, current, last: recovered.last };

        let cores = self.random.random_range(1..=3);
        let cores = if is_contended { 1 << cores } else { cores };
        let mut membership_files = MembershipStore::new(log_options.files.clone(), &members, &self.data_dir);
        if rules.is_some() {
            members = members.changed_to(&with_logged_change(members.membership.clone(), &tree, current));
            membership_files.resume(&members).expect("the faults of a start have ended");
        }
        let replica = self.replica_options(members.membership.clone(), rules, is_lost, cores);
        let access = replica.access.clone();
        let replica = Replica::new(replica, member_epochs, newest_txns, &mut tree, Duration::ZERO);

        let wake_ups = Arc::new(WakeUps::new(is_contended));
        let filter = is_contended.then(|| WatchFilter::coarse(FINGERPRINT_BITS));
        let exchange = Arc::new(CoreExchange::new(Box::new(Shared(wake_ups.clone())), tree, cores, filter));
        if let Some(limit) = self.memory_limit {
            exchange.memory.set_limit(limit);
        }
        let snapshots = SnapshotOptions {
            files: log_options.files.clone(),
            dir: snapshot_dir,
            compression: Compression::None,
            rate_limit: 0,
        };

        let options = self.driver_options(&log_options, &snapshots);
        let voter = ReplicaDriver::new(exchange.clone(), options, replica, log, history, epochs);
        let mut voter = voter.unwrap_or_else(|error| panic!("R5: {error}"));
        voter.on_corruption(corrupt_files);
        voter.identify(fingerprint((self.index, self.lives)), now.as_millis() as i64);
        let machines = self.machines(cores, &exchange, voter, &access);

        let rate = 1.0 + self.random.random_range(-CLOCK_DRIFT_MAX..CLOCK_DRIFT_MAX);
        self.applied = 0;
        self.life = Some(Box::new(Life {
            cores: machines,
            process: ProcessState {
                id: self.life_id(),
                began: now,
                account,
                connections_max: 0,
                restarts_at: None,
                ordered_before_shutdown: corral_proto::Zxid::ZERO,
                stops_after_snapshot: None,
                rate,
                wall_error_ms: self.wall_error_ms,
                exchange,
                wake_ups,
                factory,
                maker,
                is_supplying: false,
                waits_for_disk: false,
                is_prompted: false,
                snapshots,
                log_dir: log_options.dir,
                snapshot_job: None,
                slow_snapshot: None,
                received_writer: Weak::new(),
                is_writing_received: false,
                job_events: VecDeque::new(),
                learner_port: None,
                votes: (!is_alone).then(|| VoteThread::new(&members, &self.settings)),
                membership_files,
                members,
                connected_learners: VecDeque::new(),
                peer_events: VecDeque::new(),
                streams: BTreeMap::new(),
                next_stream: 0,
                conns: vec![BTreeMap::new(); cores],
                unread: vec![BTreeSet::new(); cores],
                wakes_at: vec![Duration::MAX; cores],
                busy_until: vec![Duration::ZERO; cores],
                is_due: vec![false; cores],
                turns_without_input: vec![0; cores],
                turned_at: vec![Duration::ZERO; cores],
                last_role: "",
            },
        }));
    }

    fn driver_options(&mut self, log: &LogOptions, snapshots: &SnapshotOptions) -> DriverOptions {
        let tick = self.settings.tick();
        let scrub_ticks = [2, 20][self.random.random_range(0..2)];

        DriverOptions {
            tick,
            log: log.clone(),
            snapshots: snapshots.clone(),
            snapshot_after_txns: self.settings.snapshot_after,
            snapshot_after_bytes: 0..=0,
            snapshots_follow_size: false,
            scrub: ScrubOptions { every: Some(scrub_ticks * tick), deletes: true },
            snapshot_size_factor: self.settings.snapshot_size_factor,
            slow_sync: Duration::MAX,
            piece_max: PIECE_MAX,
            bounds: self.settings.bounds,
            seed: 1,
        }
    }

    /// Creates the state machine of each core. The first one gets the `voter`.
    fn machines(
        &self,
        cores: usize,
        exchange: &Arc<CoreExchange>,
        mut voter: ReplicaDriver<SimulatedDisk, Pipe>,
        access: &AccessOptions,
    ) -> Vec<CoreMachine<SimulatedDisk, Pipe>> {
        let passwords = if self.settings.has_zookeeper_members {
            SessionPasswords::parse("public").expect("the list is valid")
        } else {
            SessionPasswords::default()
        };
        voter.load_secret(&passwords, fingerprint((self.lives, self.index)).into());

        let mut voter = Some(voter);
        let mut machines = Vec::with_capacity(cores);
        for core in 0..cores {
            let options = WorkerOptions {
                core: core as u16,
                seed: 1,
                min_timeout_ms: 100,
                max_timeout_ms: 40_000,
                outstanding_max: 1000,
                throttled_after: None,
                request_bytes_max: usize::MAX,
                bounds: self.settings.bounds,
                large_requests: LargeRequests::none(),
                access: access.clone(),
                login: None,
            };

            let mut machine = CoreMachine::new(exchange.clone(), options, voter.take(), self.settings.tick());
            machine.clients.worker.set_session_passwords(passwords.clone());
            if self.settings.is_contended {
                machine.clients.worker.set_slice_limits(SliceLimits::MIN);
            }
            machines.push(machine);
        }
        machines
    }

    /// The settings of the replica. The session ids differ from those of earlier lives, as if the wall clock had never
    /// gone back: nothing else makes them unique.
    fn replica_options(
        &self,
        membership: Membership,
        reconfig: Option<ReconfigRules>,
        is_lost: bool,
        cores: usize,
    ) -> ReplicaOptions {
        let election_timeouts = ElectionTimeouts {
            finish: Duration::from_millis(20),
            repeat_min: Duration::from_millis(20),
            repeat_max: self.repeat_max,
        };
        let failover = self.settings.failover;
        let hold = HoldOptions {
            timeout: self.settings.scaled(failover.hold_timeout),
            changes_bytes_max: failover.changes_bytes_max,
        };

        let is_zookeeper = self.settings.has_zookeeper_members && (self.lives + self.id.0 as u64).is_multiple_of(3);
        let is_strict = self.lives % 2 == 1;
        let peer = PeerOptions {
            is_standalone: reconfig.is_none() && membership.ensemble().is_alone(self.id),
            init_limit: self.settings.init_limit(),
            connect_limit: self.settings.init_limit(),
            sync_limit: self.settings.sync_limit,
            suspicion_timeout: self.settings.scaled(failover.suspicion_timeout),
            election_timeouts: if self.settings.has_production_timeouts {
                ElectionTimeouts::default()
            } else {
                election_timeouts
            },
            // Every second life of a member synchronizes one learner at a time, and gives up early without a quorum.
            epoch_wait: is_strict.then_some(2 * self.settings.tick()),
            sync_limits: if is_strict { SyncLimits { snapshots: 1, transactions: 1 } } else { SyncLimits::default() },
            is_lost,
            newcomer: self.newcomer.unwrap_or_default(),
            epoch_max: self.settings.epoch_max,
            reconfig,
            has_observer_masters: self.settings.has_observer_masters,
            dialect: if is_zookeeper { Dialect::ZooKeeper } else { Dialect::Corral },
            ..PeerOptions::new(
                self.id,
                self.settings.tick() * if self.id.0 == 1 { self.settings.first_tick_factor } else { 1 },
            )
        };

        ReplicaOptions {
            peer,
            membership,
            leader_serves: true,
            // Now and then a member restarts with this setting off.
            early_commit: !(self.lives + self.id.0 as u64).is_multiple_of(7),
            read_only_after: self.read_only_after,
            hold,
            local_sessions: if self.settings.has_local_sessions {
                LocalSessions::WithUpgrade
            } else {
                LocalSessions::Off
            },
            first_session: SessionId(session::first_id(self.id.0 as u8, 0).0 + ((self.lives as i64) << 16)),
            seed: 1,
            // Otherwise only a superuser may reconfigure.
            access: AccessOptions { skip: reconfig.is_some(), ..AccessOptions::default() },
            rules: SequencerOptions {
                ttl_nodes: true,
                keeper_extensions: self.settings.has_keeper_extensions,
                ..SequencerOptions::default()
            },
            reaping: ReaperOptions { every: self.settings.scaled(REAPING.every), ..REAPING },
            throttle: None,
            cores,
        }
    }

    fn factory(&mut self, options: &LogOptions) -> SegmentFactory {
        SegmentFactory::new(options, SmallRng::seed_from_u64(self.random.random()))
    }

    /// Opens the log again after the history was replaced or truncated.
    pub(super) fn open_log(
        &mut self,
        process: &mut ProcessState,
        options: &LogOptions,
        recovered: &Recovered,
    ) -> Result<Log<SimulatedDisk>, StorageError> {
        process.factory = self.factory(options);
        self.oldest_copy = recovered.next_segment.saturating_sub(1);
        let mut recovered = recovered.clone();
        process.factory.resume(&mut recovered)?;
        let (log, maker) = open(options, &self.sim_disk, &recovered);
        process.maker = maker;
        Ok(log)
    }

    /// Ends the process. With `power`, the member also loses power, and with it unsynced data.
    pub(super) fn end(&mut self, power: bool) {
        self.life = None;
        if power {
            self.sim_disk.lose_power();
        } else {
            self.sim_disk.kill();
        }
    }
}

fn open(options: &LogOptions, sim_disk: &SimulatedDisk, recovered: &Recovered) -> (Log<SimulatedDisk>, SegmentMaker) {
    let (supply, maker) = SegmentAllocator::new(options.segment_bytes, recovered.next_segment);
    // Some of a member's processes have a group commit delay.
    let group_commit_delay = Duration::from_micros(if recovered.next_segment % 2 == 1 { 200 } else { 0 });
    let options = LogOptions { group_commit_delay, ..options.clone() };

    let mut log = Log::with_allocator(&options, sim_disk.clone(), recovered, supply);
    log.group.set_chunk_bytes(CHUNK);
    (log, maker)
}

/// The hash of a tree's contents, which does not depend on the internal ids of nodes. `/zookeeper/config` is checked
/// separately ([`super::configurations`]), because it can change without a transaction.
pub(super) fn tree_fingerprint(tree: &Tree) -> u64 {
    let mut sum = 0u64;
    tree.walk(0, usize::MAX, |path, image| {
        if path != CONFIG {
            sum = sum.wrapping_add(fingerprint((path, image.data, image.acl.encoded(), image.stat.to_vec())));
        }
        true
    });
    sum.wrapping_add(fingerprint(tree.sessions().iter().map(|(id, ms)| (id.0, *ms)).collect::<Vec<_>>()))
}
