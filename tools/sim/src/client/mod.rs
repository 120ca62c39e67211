//! A client of the simulated ensemble. It sends random requests, and checks each reply against what every
//! client is guaranteed:
//!
//! - R1: replies come in the order of the requests, and each is the reply to its own request: it has the path, the data
//!   or the length of the data that the request was about. A client reads what it wrote to a node of its own, never
//!   an older value. A request from an old connection never takes effect after a later write, nor
//!   after its session was resumed.
//! - R2: the state that a session sees never goes back, also after a move to another server: neither zxids
//!   nor nodes.
//! - R3: an event comes before any reply that shows or follows the change. This includes child, persistent and
//!   recursive watches, and watches of an earlier connection that the client sets again on the next one.
//! - R4: two nodes that are always written together are read as equal. A multi that fails changes nothing, and
//!   its results name the operation that failed.
//! - R5: what was acknowledged is kept. The final check uses [`Client::promises`].
//! - R8: the reply to a `sync` has a state that is as new as any that a client had seen when it was sent.
//!
//! It competes for a lock (`lock`). Its ephemeral nodes are there as long as its session ([`super::world`] checks that
//! they are not there longer).
//!
//! A full tree takes its deletions, and its lock unless its own session has used the reserve.
//!
//! Some clients accept a read-only server. Its tree must not change, and it must refuse writes. Some create one
//! ephemeral node and then only send pings. In some runs, clients repeat the writes that a lost connection has left
//! unanswered, or use the extensions of ClickHouse Keeper (`keeper`).
//!
//! The operator's client also changes the members. It must get the configuration that it has requested, read no older
//! one afterwards, and be refused an invalid request.
//!
//! **Invariant**: the client's behaviour depends only on its random source and on what it receives.
//!
//! **Not here**: which requests it sends (`requests`), the checks themselves (`replies`), and how its frames travel
//! ([`super::world`]).

mod keeper;
mod lock;
mod replies;
mod requests;

pub(super) use keeper::SUBTREE;
pub(super) use replies::own_number;

use super::change::ChangeRequest;
use super::coverage::Probe;
use super::settings::Settings;
use corral_proto::request::SetDataRequest;
use corral_proto::response::Response;
use corral_proto::{ConnectRequest, Jute, OpCode, Request, SessionId, Xid, Zxid};
use corral_zab::Configuration;
use keeper::Extended;
use lock::{LockState, LockStep};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Nodes that all clients write to.
const SHARED: [&str; 3] = ["/shared-0", "/shared-1", "/shared-2"];
/// Two nodes that are only written together.
pub(super) const TWINS: [&str; 2] = ["/twin-a", "/twin-b"];
/// A node whose children all clients create, delete, list and watch.
const PARENT: &str = "/parent";
const CHILDREN: [&str; 3] = ["/parent/0", "/parent/1", "/parent/2"];
/// A node that only failing multis create.
pub(super) const NEVER_CREATED: &str = "/never-created";
/// The prefix of the nodes of the largest size that stay.
pub(super) const LEAKED: &str = "/large-";
/// The time to live of TTL nodes, in ms.
const MORTAL_MS: i64 = 40;
const IN_FLIGHT_MAX: usize = 64;

/// The purpose of a request.
#[derive(Clone, Debug)]
enum Purpose {
    CreateOwn,
    SetOwn(u64),
    /// Reads the client's own node. The reply may show at most this number, the newest one sent before.
    GetOwn(u64),
    Get(&'static str, bool),
    Exists(&'static str, bool),
    /// Writes a value with this many bytes of padding.
    Set(&'static str, usize),
    Create(&'static str),
    Delete(&'static str),
    CreateTwins,
    /// Creates a node of the largest size that stays.
    Grow,
    /// Creates an ephemeral node that is as large as a lock may be.
    Hoard,
    SetTwins,
    GetTwins,
    /// A multi whose third operation fails, unless an earlier one does.
    FailingMulti,
    CreateParent,
    /// Creates a child of [`PARENT`] if true, else deletes it.
    ChangeChild(&'static str, bool),
    /// Lists the children of [`PARENT`], with a watch if true.
    ListChildren(bool),
    /// Some client had seen this transaction when the request was sent.
    Sync(Zxid),
    Lock(LockStep),
    /// Sets the watches of the last connection again. These paths have a persistent or recursive watch.
    WatchAgain(Vec<&'static str>),
    /// Sets a persistent watch.
    Persist(&'static str),
    WatchAll,
    Ephemeral,
    /// Looks for an ephemeral node of its session.
    FindEphemeral(String),
    Ping,
    /// Creates a node that the leader deletes by itself: a container if true, else a TTL node.
    AutoDeleted(bool),
    /// Creates an ephemeral child of the newest of these nodes.
    EphemeralChild,
    Close,
    Reconfigure(Box<ChangeRequest>),
    GetConfig,
    Extended(Extended),
}

/// A request without a reply.
struct InFlight {
    xid: Xid,
    op: OpCode,
    purpose: Purpose,
    effect: Effect,
}

/// What the reply to a request must show if the request succeeded.
enum Effect {
    Creates(String),
    /// The length of a node's data.
    Writes(usize),
    Any,
}

impl Effect {
    fn of(request: &Request<'_>) -> Effect {
        match request {
            Request::Create(node) | Request::Create2(node) | Request::CreateContainer(node) => {
                Effect::Creates(node.path.to_owned())
            }
            Request::CreateTtl(node, _) => Effect::Creates(node.path.to_owned()),
            Request::SetData(SetDataRequest { data, .. }) => Effect::Writes(data.map_or(0, <[u8]>::len)),
            _ => Effect::Any,
        }
    }

    fn check(&self, response: &Response<'_>) {
        match (self, response) {
            (Effect::Creates(path), Response::Path(made) | Response::PathStat(made, _)) => {
                assert!(path == made, "R1: the reply to the request that creates {path} is about {made}");
            }
            (Effect::Writes(len), Response::Stat(stat)) => {
                assert!(stat.data_length == *len as i32, "R1: {len} bytes were written, and the reply is about others");
            }
            _ => {}
        }
    }
}

/// A node that only this client writes, and the values that it may have.
#[derive(Clone, Debug)]
pub(super) struct Promise {
    pub(super) path: String,
    /// The newest number that was acknowledged, and the newest that was sent. 0 means that the node does not
    /// exist.
    pub(super) acknowledged: u64,
    pub(super) tried: u64,
}

/// What a client knows of the writes to its own node that it has sent on earlier connections.
#[derive(Default)]
struct OldWrites {
    /// The newest number among them.
    newest: u64,
    /// The numbers that were missing in a read on a later connection, and so must never run.
    lost: Option<RangeInclusive<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Away,
    ShakingHands,
    Open,
}

pub(super) struct Client {
    number: usize,
    pub(super) phase: Phase,
    random: SmallRng,
    pub(super) session: SessionId,
    password: [u8; 16],
    sessions: u64,
    last_zxid: Zxid,
    last_xid: i32,
    /// It numbers its requests from 1 on each connection, as kazoo does.
    begins_anew: bool,
    /// The number of requests so far. It makes what the client writes different each time.
    requests: u64,
    in_flight: VecDeque<InFlight>,
    /// The newest change that it has seen of each node.
    seen: BTreeMap<&'static str, Zxid>,
    /// Its one-time watches, each with the change that it had seen when it set the watch.
    watches: BTreeMap<&'static str, Zxid>,
    /// The newest change of the children of [`PARENT`] that it has seen, if it has seen that node.
    children_seen: Option<Zxid>,
    /// It has a child watch on [`PARENT`], set in the state of `children_seen`.
    watches_children: bool,
    /// The requests that it sends next: a burst, or writes that it repeats.
    planned: VecDeque<Purpose>,
    settings: Settings,
    /// It still has to set its watches again on the new connection.
    watches_again: bool,
    /// The nodes under persistent and recursive watches of this connection. Each has the newest change that
    /// an event reported, or that the client had seen when it set the watch.
    persistent: BTreeMap<&'static str, Zxid>,
    /// The persistent watches that it has requested in this session, and whether it has requested a recursive
    /// one on the root.
    wants: BTreeSet<&'static str>,
    wants_all: bool,
    pub(super) promises: Vec<Promise>,
    old_writes: OldWrites,
    lock: LockState,
    /// Its requests in this session that may have taken from the reserve of a full tree.
    reserve_requests: u32,
    /// The tree was too full for the own node of this session.
    lacks_own: bool,
    pub(super) answers: u64,
    pub(super) extended_answers: u64,
    /// The ephemeral nodes of its session that were acknowledged, and the number of all that it has requested.
    pub(super) ephemerals: Vec<String>,
    ephemerals_tried: u64,
    /// It only sends pings once it has an ephemeral node.
    is_quiet: bool,
    /// What is left of [`Settings::reads_first`] on this connection.
    reads_left: u32,
    pub(super) sent_at: Duration,
    mortals: u64,
    accepts_read_only: bool,
    /// Its session belongs to a read-only server. All replies of one connection must have the same zxid.
    is_read_only: bool,
    read_only_zxid: Option<Zxid>,
    /// It sends no more requests, and is done when all are answered.
    pub(super) retires: bool,
    /// The configurations in its replies that the simulator has yet to check, and the newest version among all.
    configurations: Vec<Configuration>,
    config_version: Zxid,
}

impl Client {
    pub(super) fn new(number: usize, settings: Settings, mut random: SmallRng) -> Client {
        Client {
            accepts_read_only: random.random(),
            begins_anew: random.random(),
            is_quiet: random.random_ratio(1, 5),
            is_read_only: false,
            read_only_zxid: None,
            number,
            phase: Phase::Away,
            random,
            session: SessionId::NONE,
            password: [0; 16],
            sessions: 0,
            last_zxid: Zxid::ZERO,
            last_xid: 0,
            requests: 0,
            in_flight: VecDeque::new(),
            seen: BTreeMap::new(),
            watches: BTreeMap::new(),
            children_seen: None,
            watches_children: false,
            planned: VecDeque::new(),
            settings,
            watches_again: false,
            persistent: BTreeMap::new(),
            wants: BTreeSet::new(),
            wants_all: false,
            promises: Vec::new(),
            old_writes: OldWrites::default(),
            lock: LockState::Free,
            reserve_requests: 0,
            lacks_own: false,
            reads_left: 0,
            answers: 0,
            extended_answers: 0,
            ephemerals: Vec::new(),
            ephemerals_tried: 0,
            sent_at: Duration::ZERO,
            mortals: 0,
            retires: false,
            configurations: Vec::new(),
            config_version: Zxid::ZERO,
        }
    }

    /// Makes this the operator's client, which always sends requests and needs a server that can write.
    pub(super) fn for_operator(self) -> Client {
        Client { accepts_read_only: false, is_quiet: false, ..self }
    }

    /// A client of the same kind that has seen nothing yet. `count` clients exist, and none has had its number.
    pub(super) fn successor(&self, count: usize) -> Client {
        let new = Client::new(self.number + count, self.settings, self.random.clone());
        let Client { accepts_read_only, is_quiet, answers, extended_answers, .. } = *self;
        Client { accepts_read_only, is_quiet, answers, extended_answers, ..new }
    }

    /// Plans a change of the members, and a read of them right behind it.
    pub(super) fn plan_change(&mut self, request: ChangeRequest) {
        self.planned.extend([Purpose::Reconfigure(Box::new(request)), Purpose::GetConfig]);
    }

    /// Takes the configurations that it was told of since the last call.
    pub(super) fn take_configurations(&mut self) -> Vec<Configuration> {
        std::mem::take(&mut self.configurations)
    }

    /// True if it is connected and no request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.phase == Phase::Open && self.in_flight.is_empty()
    }

    /// Its session, if the ensemble has it and the client has not asked to close it.
    pub(super) fn live_session(&self) -> Option<SessionId> {
        let closes = self.in_flight.iter().any(|request| matches!(request.purpose, Purpose::Close));
        let lives = self.phase == Phase::Open && self.session.is_session() && !self.is_read_only && !closes;
        lives.then_some(self.session)
    }

    /// True if it has the lock, as long as its session lives.
    pub(super) fn holds_lock(&self) -> bool {
        self.lock == LockState::Held && self.live_session().is_some()
    }

    /// The newest transaction that it has seen, if a member with a quorum has shown it.
    pub(super) fn seen_committed(&self) -> Zxid {
        if self.phase == Phase::Open && !self.is_read_only { self.last_zxid } else { Zxid::ZERO }
    }

    /// The session that it is trying to resume, unless a read-only server may answer.
    pub(super) fn resuming(&self) -> Option<SessionId> {
        (self.phase == Phase::ShakingHands && self.session.is_session() && !self.accepts_read_only)
            .then_some(self.session)
    }

    pub(super) fn waits(&self) -> bool {
        self.phase == Phase::ShakingHands || !self.in_flight.is_empty()
    }

    /// Opens a new connection, and returns the connect request.
    pub(super) fn connect(&mut self) -> Vec<u8> {
        self.phase = Phase::ShakingHands;
        if self.begins_anew {
            self.last_xid = 0;
        }

        if self.accepts_read_only && self.random.random_ratio(1, 3) {
            // As if its program had been restarted. A read-only server accepts only new sessions.
            self.session = SessionId::NONE;
            self.last_zxid = Zxid::ZERO;
            self.seen.clear();
            self.children_seen = None;
        }

        self.old_writes.newest = self.promises.last().map_or(0, |promise| promise.tried);
        self.reads_left = self.settings.reads_first;

        self.persistent.clear();
        self.watches_again =
            !self.watches.is_empty() || self.watches_children || !self.wants.is_empty() || self.wants_all;

        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid,
            timeout_ms: self.settings.session_timeout().as_millis() as i32,
            session_id: self.session,
            password: Some(&self.password),
            read_only: Some(self.accepts_read_only),
        };
        request.to_vec()
    }

    /// The connection is lost, and with it the replies to all requests in flight.
    pub(super) fn disconnected(&mut self) {
        self.phase = Phase::Away;
        for InFlight { purpose, .. } in self.in_flight.drain(..) {
            if self.settings.client_retries && matches!(purpose, Purpose::Set(..)) && self.planned.len() < IN_FLIGHT_MAX
            {
                Probe::WriteRetried.hit();
                self.planned.push_back(purpose);
            }
        }
    }

    /// Plans the creation of `nodes` nodes of the largest size. With memory limits, one client leaks ephemeral nodes.
    pub(super) fn plan_growth(&mut self, nodes: usize) {
        if self.number == 0 && self.settings.has_memory_limits() && self.planned.is_empty() {
            self.planned.extend(std::iter::repeat_n(Purpose::Hoard, 50 * nodes));
        }
        self.planned.extend(std::iter::repeat_n(Purpose::Grow, nodes));
    }

    /// Plans `writes` writes of the largest size, unless earlier ones are still waiting.
    pub(super) fn plan_burst(&mut self, writes: usize) {
        if self.planned.is_empty() {
            let path = SHARED[self.number % SHARED.len()];
            self.planned.push_back(Purpose::Create(path));
            self.planned.extend(std::iter::repeat_n(Purpose::Set(path, self.settings.value_max), writes));
        }
    }

    /// The number of requests that it wants to send at once.
    pub(super) fn planned(&self) -> usize {
        self.planned.len()
    }
}
