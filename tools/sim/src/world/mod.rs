//! The simulated world: members, network and clients on one timeline, with checks at every step.
//!
//! Everything that happens is an [`Event`] at a moment, and each step handles the next event. A member reacts
//! with a turn of one of its cores, which runs the production state machine (`corral_machine::event_loop`). What
//! the turn sends, writes or waits for becomes new events, at moments drawn from the seed of the run.
//!
//! - `steps`: runs the turns of cores. `environment` turns their effects into events, and `properties` and
//!   `resources` check the result.
//! - `streams`: the threads that send histories.
//! - `links`: connections between members. `votes`: the thread that opens them.
//! - `clients`: connections between clients and members.
//! - `sessions`: what clients may expect of their sessions. `failover`: what they may expect of a change of leader.
//! - `faults`: the faults, and the recovery that must follow. `crashes`: the aimed ones. `shutdown`: graceful stops.
//! - `operator`: requests changes of the members. `membership`: checks what the servers make of them.
//! - `drills`: lasting outages, replaced and cloned hosts, and edited files. `power_cuts`: logs without syncs.
//! - `old_volumes`: rolled-back volumes, clones, and the members that a recovery has dropped.
//! - `gray_failures`: silent and frozen hosts, and how soon the others replace a leader.
//! - `memory_limits`: the size of the tree on members with little memory.
//! - `script`: leads three members to a given synchronization.
//!
//! **Invariant**: the same plan gives the same events.
//!
//! **Not here**: most of the checks (`history`, `client`), and the state machines.

mod clients;
mod crashes;
mod drills;
mod environment;
mod expiries;
mod failover;
mod faults;
mod gray_failures;
mod links;
mod membership;
mod memory_limits;
mod old_volumes;
mod operator;
mod power_cuts;
mod properties;
mod resources;
mod script;
mod sessions;
mod shutdown;
mod steps;
mod streams;
mod votes;

pub use script::{Setup, SyncKind};

use super::change::Change;
use super::client::Client;
use super::configurations::Configurations;
use super::history::History;
use super::journal;
use super::member::{Life, SimulatedMember};
use super::network::{LifeId, Network, Purpose, Side, WireId};
use super::plan::Plan;
use super::settings::Settings;
use corral_engine::Tree;
use corral_machine::event_loop::PeerPort;
use corral_machine::replica::Now;
use corral_net::frame::Frames;
use corral_proto::peer::{Notification, PeerState};
use corral_proto::{ServerId, Zxid};
use corral_zab::LinkId;
use corral_zab::election::BootstrapPolicy;
use corral_zab::ensemble::Voter;
use corral_zab::{Configuration, Ensemble};
use crashes::{Chain, Crashes};
use operator::Operator;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use sessions::LiveSessions;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use steps::Cause;

/// The longest times after the last fault until there is a leader, until every member serves all that was committed,
/// and until no client waits. Three times the time comes on top that it takes to send a tree and to take it over: the
/// first leader may give up meanwhile.
const LEADER: Duration = Duration::from_secs(2);
const MEMBERS: Duration = Duration::from_secs(3);
const CLIENTS: Duration = Duration::from_secs(8);

/// The time that it takes to send a node to another member and to store it there, with a weight of 1
/// (`Settings::weight`).
const NODE_SENT: Duration = Duration::from_micros(225);

/// The longest time in which a running server finds and replaces a corrupt file. It checks its files every second at
/// least.
const REPAIR: Duration = Duration::from_secs(4);

/// The voter of an ensemble without weights and groups.
const EQUAL: Voter = Voter { weight: 1, group: None };

/// Draws the voters. Usually they are equal. In some runs they have groups, and perhaps weights.
fn voters(count: i64, random: &mut SmallRng) -> Vec<(ServerId, Voter)> {
    let has_groups = count >= 3 && random.random_ratio(1, 8);
    let has_weights = has_groups && random.random_ratio(1, 2);

    let mut voters = Vec::new();
    for id in 1..=count {
        let weight = if has_weights { random.random_range(0..4) } else { 1 };
        let voter = Voter { weight: weight.max(u32::from(id == 1)), group: has_groups.then_some((id % 3) as u32) };
        voters.push((ServerId(id), voter));
    }
    voters
}

enum Event {
    Start(usize),
    /// The first server, which ran alone, becomes a member of an ensemble.
    Grow,
    /// A core was woken, or has more to do.
    Turn(LifeId, usize),
    Wake(LifeId, usize),
    DiskDone(LifeId),
    Supply(LifeId),
    Snapshot(LifeId),
    /// The writer of a leader's snapshot takes a step.
    WriteReceived(LifeId),
    Stream(LifeId, u64),
    /// Another thread has something for `core-0`.
    Prompt(LifeId),
    /// A learner has connected to the quorum port.
    LearnerConnected(LifeId),
    /// The thread for votes has something to do.
    Votes(LifeId),
    /// It learns the address of a member.
    Found(LifeId, ServerId, PeerPort, Vec<u16>),
    /// A member calls another one at the ports with these numbers, for the given time.
    Call(WireId, Vec<u16>, u32),
    /// The caller learns whether the other one has answered.
    Opened(WireId, Result<(), ErrorKind>),
    Wire(WireId, Side),
    Client(usize),
    ToServer(u64),
    ToClient(u64),
    Fault(usize),
    /// The pause of a process is over, or its disk no longer hangs.
    Resume(usize),
    SpaceFreed(usize),
    /// A member loses power for at most this long.
    PowerLoss(usize, Duration),
    /// The delay of a crash that this member has triggered is over.
    Crash(usize, Chain),
    /// The step has occurred for which this change has waited.
    Change(Change),
    /// The operator looks for servers that can find no member.
    Inspection,
}

struct ClientHost {
    client: Client,
    conn: Option<u64>,
    /// When it last received a frame, or began to wait for one.
    last_received: Duration,
    /// The connection on which a server has last sent it something other than the refusal of its session, and when.
    answered: Option<(u64, Duration)>,
}

/// A client's connection to a server.
struct Conn {
    client: usize,
    server: LifeId,
    /// The core that serves it, and the slot in that core's worker.
    core: usize,
    slot: Option<u32>,
    /// Requests in transit, and those that have arrived but were not read (`unread`). `None` is the end of
    /// the connection.
    to_server: VecDeque<Option<Vec<u8>>>,
    unread: VecDeque<Option<Vec<u8>>>,
    /// Splits the server's output into frames.
    frames: Frames,
    to_client: VecDeque<Option<Vec<u8>>>,
    /// The most bytes in transit to the client.
    capacity: usize,
    /// The server has more to send than the connection had capacity for.
    is_backpressured: bool,
    /// The client does not read until then.
    stalled_until: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of events.
    pub steps: u64,
    pub time: Duration,
    pub commits: u64,
    pub epochs: u64,
    pub changes: u64,
    /// Number of replies to clients.
    pub answers: u64,
    /// Number of connections that a client has given up for lack of a reply, before the faults ended.
    pub client_timeouts: u64,
    /// Number of connections that a member has closed for lack of contact, or whose session has expired.
    pub clients_sent_away: u64,
    /// Number of replies that answer an extension of ClickHouse Keeper.
    pub extended_answers: u64,
    /// Number of edits of the voters that became active before all of them had stored the new list.
    pub partial_edits: u64,
    pub process_crashes: u64,
    /// Number of aimed crashes, each of one or more processes.
    pub aimed_crashes: u64,
    pub truncations: u64,
    /// Number of snapshots sent to learners.
    pub snapshots: u64,
    /// Number of ranges of the log sent to learners.
    pub log_ranges: u64,
    pub lost_histories: u64,
    /// Number of files in which a bit flipped while they were in use.
    pub corrupted_files: u64,
    /// Number of these that a running server has replaced.
    pub repairs: u64,
    pub faults: u64,
    pub longest_commit_gap: Duration,
    /// The longest time from the end of all faults until there was a leader, and until all members served.
    pub longest_election: Duration,
    pub longest_time_until_all_serve: Duration,
}

pub(super) struct World {
    plan: Plan,
    dir: String,
    pub(super) now: Duration,
    random: SmallRng,
    events: BTreeMap<(Duration, u64), Event>,
    number: u64,
    /// The keys in `events` of the messages that were sent over a slow network. Some have arrived already.
    delayed: BTreeSet<(Duration, u64)>,
    configurations: Configurations,
    operator: Operator,
    members: Vec<SimulatedMember>,
    network: Network,
    clients: Vec<ClientHost>,
    conns: BTreeMap<u64, Conn>,
    next_conn: u64,
    last_commit: Duration,
    history: History,
    counts: Counts,
    /// The voters have weights or groups.
    is_weighted: bool,
    /// The first server runs alone, and will grow into this ensemble.
    grows_into: Option<Ensemble>,
    faults_ended: bool,
    /// No fault has happened, and no epoch runs out of zxids: only load acts on the ensemble.
    is_undisturbed: bool,
    crashes: Crashes,
    peaks: resources::Peaks,
    /// When each transaction of `history` was committed.
    committed_at: Vec<Duration>,
    /// The clients do nothing until then. A leader sends `TRUNC` only as long as its own epoch has no transaction.
    quiet_until: Duration,
    live_sessions: LiveSessions,
    own_writes: failover::OwnWrites,
    expiries: expiries::Expiries,
    memory_limits: memory_limits::MemoryLimits,
    /// What waits for paused processes and hung disks, each with the number of its member.
    stalled: Vec<(usize, Event)>,
    /// How long a client waits for a reply before it tries another server.
    client_timeout: Duration,
    /// The odds, one in so many, that a client moves without a reason.
    client_moves: u32,
}

impl World {
    /// Creates a world in which nothing runs yet. Its disks are in `dir`.
    pub(super) fn new(plan: Plan, dir: &Path) -> World {
        let mut random = SmallRng::seed_from_u64(plan.seed);
        let Plan { size, settings, .. } = plan;

        let mut network = Network::default();
        network.capacity_min = settings.value_max;
        if let Some(rate) = settings.bandwidth {
            network.limit(None, rate, Duration::MAX);
        }

        let all = (size.servers + size.observers) as i64;
        let mut voters = voters(size.servers as i64, &mut random);
        if settings.has_equal_voters {
            voters = voters.into_iter().map(|(id, _)| (id, EQUAL)).collect();
        }
        let is_weighted = voters.iter().any(|(_, voter)| *voter != EQUAL);
        let observers = (size.servers as i64 + 1..=all).map(ServerId);
        let mut ensemble = Ensemble::new(voters, observers).expect("an ensemble has members");
        let mut grows_into = None;
        if plan.grows && all > 1 {
            grows_into = Some(std::mem::replace(&mut ensemble, Ensemble::of_equals([ServerId(1)])));
        }

        let first = Configuration::without_addresses(&ensemble);
        let servers = all as usize + settings.reconfig.map_or(0, |reconfig| reconfig.spares);
        let mut members: Vec<_> =
            (0..servers).map(|index| SimulatedMember::new(index, dir, settings, random.random())).collect();
        if let Some(reconfig) = settings.reconfig {
            let (founders, spares) = members.split_at_mut(all as usize);
            for founder in founders {
                founder.install(reconfig, &first);
            }
            for spare in spares {
                spare.newcomer = Some(BootstrapPolicy::Unknown);
            }
        }

        // The last client of a run with reconfiguration is the operator's.
        let mut clients = Vec::new();
        for number in 0..size.clients + usize::from(settings.reconfig.is_some()) {
            let mut client = Client::new(number, settings, SmallRng::seed_from_u64(random.random()));
            if number == size.clients {
                client = client.for_operator();
            }
            clients.push(ClientHost { client, conn: None, last_received: Duration::ZERO, answered: None });
        }

        let mut world = World {
            plan,
            dir: dir.display().to_string(),
            now: Duration::ZERO,
            random,
            events: BTreeMap::new(),
            number: 0,
            delayed: BTreeSet::new(),
            configurations: Configurations::new(first),
            operator: Operator::default(),
            members,
            network,
            clients,
            conns: BTreeMap::new(),
            next_conn: 0,
            last_commit: Duration::ZERO,
            history: History::default(),
            counts: Counts::default(),
            is_weighted,
            is_undisturbed: grows_into.is_none() && settings.epoch_max == u32::MAX && !settings.has_memory_limits(),
            grows_into,
            faults_ended: false,
            crashes: Crashes::default(),
            peaks: resources::Peaks::default(),
            committed_at: Vec::new(),
            quiet_until: Duration::ZERO,
            live_sessions: LiveSessions::new(&settings),
            own_writes: failover::OwnWrites::default(),
            expiries: expiries::Expiries::default(),
            memory_limits: Default::default(),
            stalled: Vec::new(),
            client_timeout: settings.client_timeout,
            client_moves: settings.client_moves,
        };
        world.schedule_first_events();
        world
    }

    /// Schedules the starts of the members and the clients, and all faults of the plan.
    fn schedule_first_events(&mut self) {
        let starting = if self.grows_into.is_some() { 1 } else { self.members.len() };
        for index in 0..starting {
            // Some members start late, when the others already have a history.
            let delay_max_us = if index > 0 && self.random.random_ratio(1, 6) { 800_000 } else { 30_000 };
            let at = self.within(delay_max_us);
            self.at(at, Event::Start(index));
        }

        let at = Duration::from_millis(200) + self.within(600_000);
        self.at(at, Event::Grow);

        for index in 0..self.clients.len() {
            let at = self.within(100_000);
            self.at(at, Event::Client(index));
        }

        for index in 0..self.plan.faults.len() {
            self.at(self.plan.faults[index].at, Event::Fault(index));
        }
    }

    /// Runs to the end of the plan, and then until the ensemble has settled. A violated guarantee is a panic.
    pub(super) fn run(&mut self) -> Counts {
        while self.counts.steps < self.plan.size.steps {
            self.step();
        }
        if let Some(drill) = self.plan.settings.drill {
            self.drill(drill);
        }
        self.finish()
    }

    /// Ends all faults, and runs until the ensemble has settled.
    fn finish(&mut self) -> Counts {
        self.end_faults();
        self.lift_memory_limits();
        self.settle();
        self.await_repairs();
        self.settle();
        self.check_end();
        self.check_growth();

        // The clients send nothing but pings now, and their sessions must live. This takes many steps, so not all runs
        // do it.
        if self.plan.seed.is_multiple_of(4) && self.plan.size.steps > 0 {
            self.run_idle();
        }

        let everyone = Vec::from_iter(0..self.members.len());
        self.counts.clients_sent_away += self.closed_by_failovers(&everyone);
        self.counts.time = self.now;
        self.counts.commits = self.history.committed.len() as u64;
        self.counts.epochs = self.history.epochs() as u64;
        self.counts.changes = self.configurations.changes() as u64;
        self.counts.answers = self.clients.iter().map(|host| host.client.answers).sum();
        self.counts.extended_answers = self.clients.iter().map(|host| host.client.extended_answers).sum();
        self.counts
    }

    fn await_repairs(&mut self) {
        let timeout = self.plan.settings.scaled(REPAIR);
        let deadline = self.now + timeout;
        while self.has_corrupt_files() {
            assert!(self.now < deadline, "repair: a file is still damaged after {} s", timeout.as_secs());

            // To read all files after every step would take long.
            self.run_for(self.plan.settings.tick());
        }
    }

    /// Runs for three of the longest session timeouts.
    fn run_idle(&mut self) {
        let timeout = self.plan.settings.tick() * Settings::PLAIN.session_ticks;
        let until = self.now + 3 * timeout;
        let longest_commit_gap = self.counts.longest_commit_gap;
        while self.now < until {
            // An idle ensemble must keep its links once the last fault has no effect any more. That takes up to 1.5 s,
            // because a log tries again only a second after its disk was full.
            self.is_undisturbed |= self.now + timeout / 2 >= until && self.plan.settings.epoch_max == u32::MAX;
            self.step();
        }

        // Nobody has tried to write, so the time without commits was no outage.
        self.counts.longest_commit_gap = longest_commit_gap;
        self.last_commit = self.now;
    }

    fn settle(&mut self) {
        let began = self.now;
        // The tree shrinks when sessions expire, but a stream that has begun still carries their ephemeral nodes.
        let mut sending_time = Duration::ZERO;
        let mut until = |world: &mut World, timeout: Duration, what: &str, is_done: &dyn Fn(&World) -> bool| {
            while !is_done(world) {
                sending_time = sending_time.max(world.sending_time());
                let limit = world.plan.settings.scaled(timeout) + 3 * sending_time;
                assert!(world.now < began + limit, "liveness: {what} {} ms after the last fault", limit.as_millis());
                world.step();
            }
            world.now - began
        };

        let leader = until(self, LEADER, "nobody leads", &World::has_leader);
        let members = until(self, MEMBERS, "a member does not serve", &World::is_complete);
        until(
            self,
            CLIENTS,
            "a client waits, or a node that the leader must delete is still there",
            &World::is_settled,
        );

        self.counts.longest_election = self.counts.longest_election.max(leader);
        self.counts.longest_time_until_all_serve = self.counts.longest_time_until_all_serve.max(members);
    }

    /// The time that it takes to send the largest tree of a running member to another one, which stores it.
    fn sending_time(&self) -> Duration {
        let nodes = |life: &Life| life.process.exchange.tree.read().len() as u64;
        let nodes = self.members.iter().filter_map(|member| member.life.as_deref()).map(nodes).max();
        NODE_SENT * (self.plan.settings.weight * nodes.unwrap_or_default()) as u32
    }

    fn trace(&self, who: Option<usize>, what: impl FnOnce() -> String) {
        // The directory differs from run to run.
        journal::record(self.counts.steps, self.now, who, || what().replace(&self.dir, ""));
    }

    fn at(&mut self, moment: Duration, event: Event) {
        self.number += 1;
        self.events.insert((moment.max(self.now), self.number), event);
    }

    /// A random moment within the next `us` microseconds.
    fn within(&mut self, us: u64) -> Duration {
        self.now + Duration::from_micros(self.random.random_range(0..us))
    }

    fn has_leader(&self) -> bool {
        self.members.iter().any(SimulatedMember::leads)
    }

    fn is_alive(&self, life: LifeId) -> bool {
        self.members[life.member].life.as_ref().is_some_and(|own| own.process.id == life)
    }

    /// Returns true if a core's timer is due. An event whose timer was set to an earlier time is not: it would set
    /// another one, and there would be more and more of them.
    fn is_time(&self, life: LifeId, core: usize) -> bool {
        self.members[life.member].life.as_ref().is_some_and(|own| own.process.wakes_at[core] <= self.now)
    }

    fn step(&mut self) {
        let ((at, _), event) = self.events.pop_first().expect("there is always an event of a client");
        self.now = at;
        self.counts.steps += 1;
        journal::step(self.counts.steps);

        if let Some(event) = self.defer_if_blocked(event) {
            self.handle(event);
        }
    }

    /// Returns an event if the thread that it is for can take it now. Else its process is paused, its disk hangs, or a
    /// core has long work to do, and the event waits.
    fn defer_if_blocked(&mut self, event: Event) -> Option<Event> {
        let Some((member, core)) = self.thread_of(&event) else { return Some(event) };
        let SimulatedMember { paused_until, hung_until, life, .. } = &self.members[member];
        let is_blocked = core == Some(0) && life.as_ref().is_some_and(|life| life.process.waits_for_disk);
        let needs_disk = is_blocked || matches!(event, Event::DiskDone(_) | Event::WriteReceived(_));
        if *paused_until > self.now || needs_disk && *hung_until > self.now {
            self.stalled.push((member, event));
            return None;
        }

        if let (Some(core), Some(life)) = (core, life)
            && let Some(&until) = life.process.busy_until.get(core)
            && until > self.now
        {
            self.at(until, event);
            return None;
        }
        Some(event)
    }

    /// The member that an event is for, and the core, if it is for one.
    fn thread_of(&self, event: &Event) -> Option<(usize, Option<usize>)> {
        match event {
            Event::Turn(life, core) | Event::Wake(life, core) => Some((life.member, Some(*core))),
            Event::Prompt(life) | Event::LearnerConnected(life) => Some((life.member, Some(0))),
            Event::DiskDone(life)
            | Event::Supply(life)
            | Event::Snapshot(life)
            | Event::WriteReceived(life)
            | Event::Stream(life, _)
            | Event::Votes(life)
            | Event::Found(life, ..) => Some((life.member, None)),
            Event::Wire(id, side) => self.network.wires.borrow().get(*id).map(|wire| {
                let is_link = matches!(wire.purpose(*side), Some(Purpose::Link(_)));
                (wire.end(*side).member, is_link.then_some(0))
            }),
            Event::ToServer(conn) => self.conns.get(conn).map(|conn| (conn.server.member, Some(conn.core))),
            _ => None,
        }
    }

    /// A process goes on with what has waited for it.
    fn resume(&mut self, index: usize) {
        if self.members[index].paused_until > self.now {
            return;
        }

        for (member, event) in std::mem::take(&mut self.stalled) {
            if member == index {
                self.at(self.now, event);
            } else {
                self.stalled.push((member, event));
            }
        }
    }

    /// Another thread has something for `core-0`, which takes it as soon as it can.
    fn prompt(&mut self, id: LifeId) {
        if self.defer_if_blocked(Event::Prompt(id)).is_some() {
            self.on_core(id.member, 0, Cause::Event, |_, _, _| ());
        } else if let Some(life) = &mut self.members[id.member].life {
            life.process.is_prompted = true;
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Start(index) => self.start(index),
            Event::Grow => self.grow(),
            Event::Turn(id, core) if self.is_alive(id) => self.on_core(id.member, core, Cause::WakeUp, |_, _, _| ()),
            Event::Wake(id, core) if self.is_alive(id) && self.is_time(id, core) => {
                self.on_core(id.member, core, Cause::Timer, |_, _, process| process.wakes_at[core] = Duration::MAX);
            }
            Event::DiskDone(id) if self.is_alive(id) => {
                let SimulatedMember { sim_disk, is_unsynced, .. } = &self.members[id.member];
                if sim_disk.in_flight() > 0 {
                    let which = self.random.random_range(0..sim_disk.in_flight());
                    if *is_unsynced {
                        sim_disk.finish_too_early(which);
                    } else {
                        sim_disk.finish(which);
                    }
                    self.prompt(id);
                }
            }
            Event::Supply(id) if self.is_alive(id) => self.supply(id),
            Event::Snapshot(id) if self.is_alive(id) => self.take_snapshot(id),
            Event::WriteReceived(id) if self.is_alive(id) => self.write_received(id),
            Event::Stream(id, number) if self.is_alive(id) => self.stream(id, number),
            Event::Prompt(id) if self.is_alive(id) => self.prompt(id),
            Event::LearnerConnected(id) if self.is_alive(id) => {
                self.on_core(id.member, 0, Cause::Event, |_, machine, _| machine.learner_waiting());
            }
            Event::Votes(id) if self.is_alive(id) => self.votes_turn(id),
            Event::Found(id, to, port, numbers) if self.is_alive(id) => self.found(id, to, port, numbers),
            Event::Call(wire, numbers, tries) => self.call(wire, numbers, tries),
            Event::Opened(wire, result) => {
                self.network.wires.borrow_mut().opened(wire, result);
                self.plan_wires();
            }
            Event::Wire(id, side) => self.arrive(id, side),
            Event::Client(index) => self.client(index),
            Event::ToServer(conn) => self.arrive_at_server(conn),
            Event::ToClient(conn) => self.arrive_at_client(conn),
            Event::Fault(index) => self.apply_fault(index),
            Event::Resume(index) => self.resume(index),
            Event::SpaceFreed(index) => self.members[index].sim_disk.set_free_space(u64::MAX),
            Event::PowerLoss(member, lasts) if !self.faults_ended => {
                let back = self.within(lasts.as_micros() as u64);
                self.die(member, true, back);
            }
            Event::Crash(subject, chain) if !self.faults_ended => self.crash(subject, chain, false),
            Event::Change(change) if !self.faults_ended => self.plan_change(change, None),
            Event::Inspection => self.help_stranded_servers(),
            _ => {}
        }
    }

    /// Restarts the server that ran alone as a member of the ensemble, and starts the others.
    fn grow(&mut self) {
        let Some(ensemble) = self.grows_into.take() else { return };
        self.trace(None, || "the server becomes a member of an ensemble".to_owned());
        self.configurations = Configurations::new(Configuration::without_addresses(&ensemble));

        let back = self.within(200_000);
        self.die(0, false, back);
        for index in 0..self.members.len() {
            self.members[index].newcomer = Some(BootstrapPolicy::Unknown);
            let at = self.within(200_000);
            self.at(at, Event::Start(index));
        }
    }

    fn start(&mut self, index: usize) {
        let SimulatedMember { life, kept_down_until, in_repair_until, .. } = &self.members[index];
        if life.is_some() || self.members[index].is_decommissioned || self.now < *kept_down_until.max(in_repair_until) {
            return;
        }

        let current = self.members[index].former_members.as_ref().unwrap_or(self.configurations.current()).clone();
        let is_alone = self.plan.settings.reconfig.is_none() && current.ensemble().is_alone(self.members[index].id);
        self.members[index].is_dark = false;
        let other = self.members[(index + 1) % self.members.len()].layout(false);
        if let Err(why) = self.members[index].begin(self.now, &current, &other) {
            self.trace(Some(index), || format!("does not start: {why}"));
            let at = self.within(100_000);
            return self.at(at, Event::Start(index));
        }

        if is_alone {
            let member = &mut self.members[index];
            self.history.starts_alone(&member.entries);
            member.applied = member.entries.len();
        }

        let count = self.members[index].entries.len();
        let durable = self.members[index].durable;
        self.trace(Some(index), || format!("starts with {count} transactions ({durable} durable)"));
        for core in 0..self.members[index].life.as_ref().expect("it has begun").cores.len() {
            self.on_core(index, core, Cause::Event, |_, _, _| ());
        }
    }

    fn trace_role(&mut self, life: &mut Life) {
        let role = match life.replica().state() {
            None if life.replica().clients().is_read_only() => "serves read-only clients",
            None => "does not serve",
            Some((PeerState::Leading, _)) => "leads",
            Some((PeerState::Observing, _)) => "observes",
            Some(_) => "follows",
        };

        if life.process.last_role != role {
            life.process.last_role = role;
            self.live_sessions.disturbed(self.now);
            let epochs = life.replica().epochs();
            self.trace(Some(life.process.id.member), || format!("{role}: epoch {}, {}", epochs.current, epochs.last));
        }
    }
}
