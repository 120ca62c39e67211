//! The plan of a run: its size, its settings and its faults, all drawn from a seed before the run begins.
//!
//! An ensemble *must* survive every fault of a plan:
//!
//! - processes that die, pause or shut down;
//! - power loss of one member or of all at once. Any part of the unsynced data may be lost;
//! - crashes that are aimed at a state change or a file operation ([`super::aim`]);
//! - network partitions, links that pass packets in one direction only, broken connections, slow networks, one
//!   member with little bandwidth, firewalls that refuse or drop on one port;
//! - members that return at a new address, while their names resolve to the old one or to none;
//! - bursts of large writes from all clients at once;
//! - disks that are slow, full, or hang;
//! - starts with a disk that is missing, swapped, read-only or new, that refuses a call, or that loses power;
//! - a member that loses its data: a bit flips in its log, its data disk or log disk is replaced by an empty one, or
//!   its log is replaced by an older copy;
//! - a flipped bit in a file of a running member;
//! - an observer whose tree is wrong after a restart, and any member whose tree does not match the digest in its
//!   history;
//! - wall clocks that differ, and jump forwards and backwards.
//!
//! Each seed enables a random subset of these kinds, because some faults mask others: a member that is killed all the
//! time never fills a queue. In some runs, one server with data grows into the ensemble. In a third of the runs, an
//! operator changes the members meanwhile ([`super::change`]). A third of the runs end with a [`Drill`].
//!
//! The clocks for timeouts always run at different speeds. A plan never contains a disk that loses synced data, two
//! members without their data at the same time, flipped bits in the last batches of a log (which are indistinguishable
//! from a torn tail), or bytes that change on the wire.
//!
//! **Invariant**: a run depends only on its plan and on the program.
//!
//! **Not here**: how the faults are applied (`super::world`).

use super::aim::{self, Crash, Step};
use super::change::Change;
use super::settings::{Drill, Failover, Reconfig, Settings, pick};
use corral_zab::PeerPort;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Number of voting members.
    pub servers: usize,
    pub observers: usize,
    pub clients: usize,
    /// Number of steps until the faults end.
    pub steps: u64,
}

impl Size {
    /// Draws the members and clients of a seed. Most ensembles have three voters.
    pub fn draw(seed: u64, steps: u64) -> Size {
        let random = &mut SmallRng::seed_from_u64(seed ^ 0x7369_7a65);
        Size {
            servers: pick(random, &[1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5]),
            observers: pick(random, &[0, 0, 0, 1, 1, 2]),
            clients: pick(random, &[1, 2, 3, 3, 3, 5, 8]),
            steps,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub size: Size,
    /// The first member runs alone at the beginning. Then the others join it, with empty disks.
    pub grows: bool,
    /// Its limits, sizes and workload.
    pub settings: Settings,
    /// The faults, in order of time.
    pub faults: Vec<Fault>,
}

#[derive(Clone, Debug)]
pub struct Fault {
    /// Its number among the faults of the seed.
    pub number: usize,
    /// Its time since the beginning of the run.
    pub at: Duration,
    pub kind: Kind,
    pub lasts: Duration,
}

/// Kinds of faults. Members are numbered from 0.
#[derive(Clone, Debug)]
pub enum Kind {
    /// A process dies and is restarted.
    Death(usize),
    /// A process shuts down gracefully while one of its clients does not read, and is restarted.
    Shutdown(usize),
    /// The operator moves the leadership to this member, or to the best other one if it leads already.
    Transfer(usize),
    /// A member loses power and is restarted.
    PowerLoss(usize),
    /// All members lose power at once.
    Blackout,
    Pause(usize),
    /// A network partition: members on different sides cannot reach each other.
    Partition(Vec<bool>),
    /// Packets from the first member to the second do not arrive.
    OneWay(usize, usize),
    /// A firewall blocks connections to a member.
    Firewall(Firewall),
    /// A process dies and soon restarts at a new address. Lookups of its name give this answer while the fault lasts.
    StaleName(usize, StaleAnswer),
    /// A connection between members breaks.
    BrokenConnection(u32),
    SlowDisk(usize),
    /// A member's disk hangs: it completes no write.
    HungDisk(usize),
    /// A member's disk has no free space for new files.
    FullDisk(usize),
    /// The network is slow and loses votes.
    SlowNetwork,
    /// A member loses power and its history. Skipped with fewer than three voters, with weights or groups, if a change
    /// may lead to either, and while another member lacks its history.
    LostHistory(usize, Loss),
    /// A bit flips in the log or a snapshot of a running member. Skipped like [`Kind::LostHistory`].
    BitRot(usize),
    /// The last observer restarts with one wrong value in its tree. Skipped without observers, and if it could become a
    /// voter.
    WrongTree,
    /// A member restarts with a tree that does not match the digest in its history. Skipped like [`Kind::LostHistory`].
    WrongDigest(usize),
    /// A member's wall clock jumps. The clock for time-outs does not.
    WallClock(usize),
    /// A chain of aimed crashes is armed.
    Aimed(Vec<Crash>),
    /// The links of a member carry only this many bytes per second.
    SlowLink(usize, u64),
    /// Every client sends this many writes of the largest size at once. This is load, which must disturb nothing.
    Burst(usize),
    /// Every client creates this many nodes of the largest size. This is load, too.
    Growth(usize),
    /// A process dies, and something is wrong with its disks when it is restarted.
    BadStart(usize, StartFault),
    /// The operator requests a change of the members, at once or right after any member has taken a step.
    Reconfigure(Change, Option<Step>),
}

/// What a cache answers for the name of a member that has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StaleAnswer {
    /// The name does not exist.
    Negative,
    /// The old address, which drops all packets.
    Silent,
    /// The old address, which refuses connections.
    Refusing,
    /// The old address, which this member has now.
    Reused(usize),
}

/// A rule that blocks inbound connections. The member can still open connections itself.
#[derive(Clone, Copy, Debug)]
pub struct Firewall {
    /// The member behind it.
    pub member: usize,
    /// The only member that it blocks. `None` blocks all.
    pub from: Option<usize>,
    /// The only port that it blocks. `None` blocks all.
    pub port: Option<PeerPort>,
    /// It answers with a reset. Otherwise it drops the packets.
    pub refuses: bool,
}

impl Firewall {
    pub(super) fn draw(member: usize, members: usize, random: &mut SmallRng) -> Firewall {
        let port = pick(random, &[None, Some(PeerPort::Quorum), Some(PeerPort::Quorum), Some(PeerPort::Election)]);
        let from = if random.random_ratio(1, 4) { Some(random.random_range(0..members)) } else { None };
        Firewall { member, from, port, refuses: random.random() }
    }
}

/// What is wrong with a member's disks during one start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartFault {
    /// The power fails after this number of file operations.
    PowerLoss(u32),
    /// The system refuses one file operation, after this number of others.
    Refused(u32, Refusal),
    ReadOnly,
    /// The disk of the log is not mounted, or an empty one is mounted over it.
    NoLogDisk,
    /// The same with the disk of the snapshots.
    NoDataDisk,
    /// The disk of another member's log is mounted.
    OthersLogDisk,
    /// The disks are copies of another member's.
    OthersDisks,
    /// `dataLogDir` was changed, and the log is still where it was.
    NewLogDisk,
}

/// How the system refuses a file operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// For any other reason: an I/O error, or too many open files.
    Other,
    NoSpace,
    NoPermission,
}

impl fmt::Display for StartFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartFault::PowerLoss(calls) => write!(f, "a power loss after {calls} file operations"),
            StartFault::Refused(calls, refusal) => {
                let why = match refusal {
                    Refusal::Other => "with an I/O error",
                    Refusal::NoSpace => "for lack of space",
                    Refusal::NoPermission => "for lack of permission",
                };
                write!(f, "file operation {calls} refused {why}")
            }
            StartFault::ReadOnly => f.write_str("read-only disks"),
            StartFault::NoLogDisk => f.write_str("the disk of its log missing"),
            StartFault::NoDataDisk => f.write_str("the disk of its snapshots missing"),
            StartFault::OthersLogDisk => f.write_str("another server's log"),
            StartFault::OthersDisks => f.write_str("copies of another server's disks"),
            StartFault::NewLogDisk => f.write_str("its log still on the old disk"),
        }
    }
}

/// How a member loses its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A bit flips in its log.
    FlippedBit,
    /// Its disk is replaced by an empty one.
    EmptyDisk,
    /// Its log is replaced by an older copy.
    OlderLog,
    /// The disk of its log is replaced by an empty one, and the operator accepts the loss (`log.acceptLoss`). Skipped
    /// if it has only one disk.
    BrokenLogDisk,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Death(member) => write!(f, "server {} dies", member + 1),
            Kind::Transfer(member) => write!(f, "the leadership is moved to server {}, or away from it", member + 1),
            Kind::Shutdown(member) => write!(f, "server {} shuts down", member + 1),
            Kind::PowerLoss(member) => write!(f, "server {} loses power", member + 1),
            Kind::Blackout => f.write_str("all servers lose power"),
            Kind::Pause(member) => write!(f, "server {} is paused", member + 1),
            Kind::Partition(sides) => {
                let side = |wanted| {
                    let members = (1..).zip(sides).filter(|(_, side)| **side == wanted);
                    members.map(|(id, _): (usize, _)| id.to_string()).collect::<Vec<_>>().join(",")
                };
                write!(f, "servers {} and {} cannot reach each other", side(false), side(true))
            }
            Kind::OneWay(from, to) => write!(f, "packets from server {} to {} are blocked", from + 1, to + 1),
            Kind::Firewall(Firewall { member, from, port, refuses }) => {
                let from = from.map_or("all servers".to_owned(), |from| format!("server {}", from + 1));
                let port = port.map_or("any".to_owned(), |port| format!("the {port:?}").to_lowercase());
                let verb = if *refuses { "refuses" } else { "drops" };
                write!(f, "a firewall {verb} connections from {from} to {port} port of server {}", member + 1)
            }
            Kind::StaleName(member, answer) => {
                let answer = match answer {
                    StaleAnswer::Negative => "nothing".to_owned(),
                    StaleAnswer::Silent => "a silent address".to_owned(),
                    StaleAnswer::Refusing => "an address that refuses".to_owned(),
                    StaleAnswer::Reused(other) => format!("the address of server {}", other + 1),
                };
                write!(f, "server {} restarts at a new address, and its name resolves to {answer}", member + 1)
            }
            Kind::BrokenConnection(_) => f.write_str("a connection breaks"),
            Kind::SlowDisk(member) => write!(f, "the disk of server {} is slow", member + 1),
            Kind::HungDisk(member) => write!(f, "the disk of server {} hangs", member + 1),
            Kind::FullDisk(member) => write!(f, "the disk of server {} is full", member + 1),
            Kind::SlowNetwork => f.write_str("the network is slow"),
            Kind::LostHistory(member, loss) => {
                let what = match loss {
                    Loss::FlippedBit => "a bit flips in the log",
                    Loss::EmptyDisk => "an empty disk replaces that",
                    Loss::OlderLog => "an older copy replaces the log",
                    Loss::BrokenLogDisk => "an empty disk replaces that of the log",
                };
                write!(f, "{what} of server {}", member + 1)
            }
            Kind::BitRot(member) => write!(f, "a bit flips on the disk of server {}", member + 1),
            Kind::WrongTree => f.write_str("an observer restarts with a wrong tree"),
            Kind::WrongDigest(member) => write!(f, "server {} restarts with a wrong digest", member + 1),
            Kind::Growth(nodes) => write!(f, "every client creates {nodes} large nodes"),
            Kind::WallClock(member) => write!(f, "the wall clock of server {} jumps", member + 1),
            Kind::Aimed(crashes) => {
                let triggers: Vec<_> = crashes.iter().map(|crash| crash.trigger).collect();
                write!(f, "crashes wait for {triggers:?}")
            }
            Kind::SlowLink(member, rate) => write!(f, "the links of server {} carry {rate} bytes/s", member + 1),
            Kind::Burst(writes) => write!(f, "every client sends {writes} large writes"),
            Kind::BadStart(member, fault) => write!(f, "server {} restarts with {fault}", member + 1),
            Kind::Reconfigure(change, None) => write!(f, "the operator wants {change:?}"),
            Kind::Reconfigure(change, Some(step)) => write!(f, "the operator wants {change:?} after {step:?}"),
        }
    }
}

/// Number of faults that are drawn. Those after the last step do not happen.
const FAULTS: usize = 160;

/// Draws a fault of one kind for the given member, in an ensemble of the given size.
type Draw = fn(usize, usize, &mut SmallRng) -> Kind;

/// Every kind of fault, with the percentage of the seeds that enable it.
const KINDS: [(u32, Draw); 22] = [
    (35, |member, _, _| Kind::Death(member)),
    (35, |member, _, _| Kind::PowerLoss(member)),
    (25, |_, _, _| Kind::Blackout),
    (30, |member, _, _| Kind::Pause(member)),
    (35, |_, members, random| Kind::Partition((0..members).map(|_| random.random()).collect())),
    (30, |member, members, random| Kind::OneWay(member, (member + random.random_range(1..members.max(2))) % members)),
    (40, |_, _, random| Kind::BrokenConnection(random.random())),
    (40, |member, _, _| Kind::SlowDisk(member)),
    (25, |_, _, _| Kind::SlowNetwork),
    (35, |member, _, random| Kind::LostHistory(member, pick(random, &LOSSES))),
    (25, |member, _, _| Kind::BitRot(member)),
    (50, draw_aimed),
    (25, |member, _, _| Kind::HungDisk(member)),
    (30, |member, _, _| Kind::FullDisk(member)),
    (15, |member, _, _| Kind::WallClock(member)),
    (30, |member, _, random| Kind::BadStart(member, draw_start(random))),
    (25, |member, _, random| Kind::SlowLink(member, pick(random, &[5_000, 20_000, 100_000]))),
    (25, draw_burst),
    (20, |_, _, _| Kind::WrongTree),
    (15, |member, _, _| Kind::WrongDigest(member)),
    (25, |member, _, _| Kind::Shutdown(member)),
    (5, |_, _, _| Kind::Growth(2)),
];

const LOSSES: [Loss; 5] = [Loss::FlippedBit, Loss::EmptyDisk, Loss::EmptyDisk, Loss::OlderLog, Loss::BrokenLogDisk];

impl Plan {
    pub fn new(seed: u64, size: Size) -> Plan {
        if seed % 25 == 24 && size.servers >= 3 {
            return Plan::with_gray_failures(seed, size);
        }

        let random = &mut SmallRng::seed_from_u64(seed ^ 0x706c_616e);
        let mut settings = Settings::draw(seed, random);
        let kinds = draw_kinds(&mut settings, random);
        draw_features(&mut settings, size, random);
        settings.drill = draw_drill(seed, &settings, random);

        let members = size.servers + size.observers + settings.reconfig.map_or(0, |reconfig| reconfig.spares);
        let mut faults = draw_faults(&kinds, members, random);
        vary_faults(&mut faults, seed, size, members, random);
        if let Some(reconfig) = settings.reconfig
            && settings.drill != Some(Drill::Edit)
        {
            add_changes(&mut faults, reconfig, members, random);
        }

        let grows = random.random_ratio(1, 8) && settings.reconfig.is_none();
        Plan { seed, size, grows, settings, faults }
    }

    /// A plan with the defaults of production and at least three voters, in which only [`Drill::GrayFailures`] happens.
    pub fn with_gray_failures(seed: u64, size: Size) -> Plan {
        let settings = Settings {
            failover: Failover { suspicion_timeout: Duration::from_micros(12_500), ..Failover::PLAIN },
            drill: Some(Drill::GrayFailures),
            has_equal_voters: true,
            has_observer_masters: seed.is_multiple_of(3),
            ..Settings::PLAIN
        };
        let size = Size { steps: size.steps.min(2000), ..size };
        Plan { seed, size, grows: false, settings, faults: Vec::new() }.with_production_timeouts()
    }

    /// The same plan with the default timeouts of production. Faults and clients slow down with the ticks; disks and
    /// networks do not.
    pub fn with_production_timeouts(mut self) -> Plan {
        let settings = Settings { has_production_timeouts: true, sync_limit: 5, ..self.settings };
        for fault in &mut self.faults {
            fault.at = settings.scaled(fault.at);
            fault.lasts = settings.scaled(fault.lasts);
        }
        Plan { settings, ..self }
    }

    /// The same plan with only the faults that have these numbers. Without any, it has no drill either.
    pub fn with_only(mut self, numbers: &[usize]) -> Plan {
        self.faults.retain(|fault| numbers.contains(&fault.number));
        if numbers.is_empty() {
            self.settings.drill = None;
        }
        self
    }
}

/// Draws the kinds of faults that a run has. A run with a single kind may also get settings that suit it.
fn draw_kinds(settings: &mut Settings, random: &mut SmallRng) -> Vec<Draw> {
    // An enabled kind is listed several times if it is to be frequent.
    let mut kinds: Vec<Draw> = Vec::new();
    for (percent, draw) in KINDS {
        if random.random_ratio(percent, 100) {
            kinds.extend(std::iter::repeat_n(draw, pick(random, &[1, 2, 6])));
        }
    }

    if kinds.is_empty() || random.random_ratio(1, 25) {
        *settings = settings.with_overload(random);
        vec![draw_burst]
    } else if random.random_ratio(1, 5) {
        // Other faults would break up the chains.
        vec![draw_aimed]
    } else if random.random_ratio(1, 12) {
        *settings = settings.with_slow_catch_up();
        vec![draw_laggard]
    } else {
        kinds
    }
}

fn draw_features(settings: &mut Settings, size: Size, random: &mut SmallRng) {
    if random.random_ratio(1, 3) {
        settings.reconfig = Some(Reconfig {
            spares: pick(random, &[1, 2, 2, 3]).max(3_usize.saturating_sub(size.servers)),
            is_standalone_enabled: size.servers > 1 && random.random_ratio(1, 4),
            keeps_redundancy: random.random_ratio(2, 5),
        });
    }

    settings.has_observer_masters = random.random_ratio(1, 4);
    settings.has_local_sessions = random.random_ratio(1, 10);
}

fn draw_drill(seed: u64, settings: &Settings, random: &mut SmallRng) -> Option<Drill> {
    if random.random_ratio(1, 3) {
        let rare = if settings.reconfig.is_some() { Drill::Edit } else { Drill::Outage };
        return Some(pick(random, &[Drill::Outage, Drill::Outage, Drill::Predecessor, Drill::Clone, rare]));
    }

    match seed % 16 {
        3 => Some(Drill::Foreign),
        6 | 9 => Some(Drill::PowerCuts),
        12 => Some(Drill::Fork),
        1 | 14 => Some(Drill::Rollback),
        7 => Some(Drill::Recovery),
        _ => None,
    }
}

fn draw_faults(kinds: &[Draw], members: usize, random: &mut SmallRng) -> Vec<Fault> {
    let ms = Duration::from_millis;
    // The mean time between faults: some runs are calm, others have one fault after another.
    let pause_ms = pick(random, &[20, 60, 150, 400]);
    // The longest faults last fifteen times `syncLimit`.
    let durations: &[u64] = pick(random, &[&[5, 60, 150, 300, 900][..], &[5, 60, 150, 300], &[60, 900, 3000]]);

    let mut faults = Vec::with_capacity(FAULTS);
    let mut at = ms(pick(random, &[0, 100, 200, 400]));
    for number in 0..FAULTS {
        at += ms(random.random_range(0..2 * pause_ms));
        let draw = pick(random, kinds);
        let member = random.random_range(0..members);
        let kind = draw(member, members, random);
        let lasts = ms(pick(random, durations) + random.random_range(0..100));
        faults.push(Fault { number, at, kind, lasts });
    }
    faults
}

/// Turns some of the faults into firewalls, transfers of the leadership and, for every tenth seed, stale names.
fn vary_faults(faults: &mut [Fault], seed: u64, size: Size, members: usize, random: &mut SmallRng) {
    use StaleAnswer::*;
    let listed = size.servers + size.observers;
    let stale_share = if seed.is_multiple_of(10) { pick(random, &[1, 2, 6]) } else { 0 };
    let transfer_share = pick(random, &[0, 1, 1, 4]);

    for fault in faults {
        if random.random_ratio(transfer_share, 8) {
            fault.kind = Kind::Transfer(random.random_range(0..listed));
        } else if random.random_ratio(stale_share, 8) {
            let answers = [Negative, Silent, Refusing, Reused(random.random_range(0..listed))];
            fault.kind = Kind::StaleName(random.random_range(0..listed), pick(random, &answers));
        } else if matches!(fault.kind, Kind::OneWay(..) | Kind::Partition(_)) && random.random_ratio(1, 4) {
            fault.kind = Kind::Firewall(Firewall::draw(random.random_range(0..members), members, random));
        }
    }
}

/// Adds changes of the members to the faults of a run, and crashes and lost disks that aim at some of them.
fn add_changes(faults: &mut Vec<Fault>, reconfig: Reconfig, servers: usize, random: &mut SmallRng) {
    use Step::*;
    let ms = Duration::from_millis;

    // A change needs a leader and a joint quorum, which some runs would hardly ever have.
    let kept = pick(random, &[0.0, 0.3, 1.0, 1.0]);
    faults.retain(|_| random.random_bool(kept));

    let kinds = Change::draw_kinds(random);
    let pause_ms = pick(random, &[10, 30, 100]);
    let aimed = pick(random, &[0.0, 0.3]);
    let crashing = pick(random, &[0.0, 0.1, 0.5]);
    let losing = if reconfig.keeps_redundancy { pick(random, &[0.0, 0.1, 0.4]) } else { 0.0 };
    let steps = [Elected, Received, CaughtUp, Replaced, Serves, Proposed, ChangeProposed, ChangeActivated];

    let mut at = ms(50);
    for _ in 0..FAULTS {
        at += ms(random.random_range(0..2 * pause_ms));
        if random.random_bool(crashing) {
            let lasts = ms(pick(random, &[5, 60, 300]));
            faults.push(Fault { number: 0, at, kind: Kind::Aimed(aim::draw_chain_for_change(random)), lasts });
        }

        let change = pick(random, &kinds);
        let after = if random.random_bool(aimed) { Some(pick(random, &steps)) } else { None };
        faults.push(Fault { number: 0, at, kind: Kind::Reconfigure(change, after), lasts: Duration::ZERO });

        if random.random_bool(losing) {
            let kind = Kind::LostHistory(random.random_range(0..servers), pick(random, &LOSSES));
            let delay = Duration::from_micros(random.random_range(0..5_000));
            faults.push(Fault { number: 0, at: at + delay, kind, lasts: ms(5) });
        }
    }

    faults.sort_by_key(|fault| fault.at);
    for (number, fault) in faults.iter_mut().enumerate() {
        fault.number = number;
    }
}

/// Draws a fault that makes one member lag behind the others.
fn draw_laggard(member: usize, _: usize, random: &mut SmallRng) -> Kind {
    match random.random_range(0..8) {
        0..3 => Kind::SlowDisk(member),
        3 | 4 => Kind::BrokenConnection(random.random()),
        5 => Kind::Death(member),
        6 => Kind::SlowLink(member, 20_000),
        _ => Kind::FullDisk(member),
    }
}

fn draw_aimed(_: usize, _: usize, random: &mut SmallRng) -> Kind {
    Kind::Aimed(aim::draw_chain(random))
}

fn draw_burst(_: usize, _: usize, random: &mut SmallRng) -> Kind {
    Kind::Burst(pick(random, &[2, 6, 16]))
}

fn draw_start(random: &mut SmallRng) -> StartFault {
    // A start of a member with data makes about 20 file operations, most of them in the first half.
    let calls_max = [8, 40][random.random_range(0..2)];
    let calls = random.random_range(0..calls_max);

    match random.random_range(0..12) {
        0..3 => StartFault::PowerLoss(calls),
        3 => StartFault::Refused(calls, Refusal::Other),
        4 => StartFault::Refused(calls, Refusal::NoSpace),
        5 => StartFault::Refused(calls, Refusal::NoPermission),
        6 => StartFault::ReadOnly,
        7 => StartFault::NoLogDisk,
        8 => StartFault::NoDataDisk,
        9 => StartFault::OthersLogDisk,
        10 => StartFault::OthersDisks,
        _ => StartFault::NewLogDisk,
    }
}
