//! Tests of a worker between a scripted replica and clients that check what they receive.
//!
//! [`Rig`] owns a worker, a tree, and a port that takes as many writes as a test allows. Nothing happens by
//! itself. A test sends a frame ([`Rig::request`]), lets the replica apply the oldest write that it took
//! ([`Rig::apply`]) or a write of another client ([`Rig::elsewhere`]), and passes the results to the worker
//! ([`Rig::hand_over`]). As in the server, the worker gets all queued results before the next frame.
//!
//! A [`Client`] reads the output of its connection and turns it into lines. `3: ok @7` is the reply to xid 3
//! with zxid 7, and `NodeDeleted /a @7` is an event. It also checks the promises of the design: replies come
//! in request order (R1), their zxids never fall (R2), an event comes before every reply that may reflect it,
//! and every event has a watch (R3).
//!
//! **Not here**: how writes are carried out (see the sequencer's tests), sockets.

use super::*;
use crate::clients::changes::Changes;
use crate::clients::delivery::{Delivery, Item};
use crate::clients::watch::WatchKind;
use crate::options::SequencerOptions;
use crate::requests::answer::build_reply;
use crate::requests::refusal::Refusal;
use crate::requests::sequencer::{Sequencer, TxnContext};
use corral_net::{put_frame, split_frames};
use corral_proto::acl::encode_acls;
use corral_proto::jute::{StrList, put_string};
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, SetAclRequest, SetDataRequest, SetWatchesRequest};
use corral_proto::response::Response;
use corral_proto::{
    Acl, AclList, ConnectRequest, ConnectResponse, Decoder, ErrorCode, EventType, Jute, MultiOp, MultiRequest,
    MultiResult, OpCode, ReplyHeader, Request, TxnEntry, TxnHeader, WatcherEvent,
};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::sync::LazyLock;

mod access;
mod errors;
mod hold;
mod leases;
mod limits;
mod login;
mod long_lists;
mod long_reads;
mod memory;
mod order;
mod piggyback;
mod properties;
mod protocol;
mod timeouts;

const SOMEBODY: SessionId = SessionId(0x9999);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT_MS: i32 = 9000;
const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 2, 3));

/// A write that the replica took.
struct Sent {
    conn: ConnId,
    session: SessionId,
    who: Identities,
    xid: Xid,
    op: OpCode,
    body: Vec<u8>,
    reads: Vec<u8>,
}

/// A replica that takes requests while there is capacity, and does nothing with them.
#[derive(Default)]
struct Script {
    capacity: usize,
    /// A write waits for the tree's lock.
    is_contended: bool,
    /// The replica is a learner.
    forwards: bool,
    is_restored: bool,
    logged: Zxid,
    writes: VecDeque<Sent>,
    opened: Vec<(ConnId, i32)>,
    renewed: Vec<(ConnId, Option<SessionId>, i32)>,
}

impl Port for Script {
    fn has_capacity(&self) -> bool {
        self.writes.len() < self.capacity
    }

    fn sequences(&self) -> bool {
        !self.forwards
    }

    fn is_restored(&self) -> bool {
        self.is_restored
    }

    fn should_yield(&self) -> bool {
        self.is_contended
    }

    fn hand_over(&mut self, _tree: Option<&Tree>, request: &WriteRequest<'_>) {
        let WriteRequest { conn, session, identities: who, xid, op, body, reads, .. } = *request;
        let who = who.clone();
        let body = body.to_vec();
        let reads = reads.to_vec();
        self.writes.push_back(Sent { conn, session, who, xid, op, body, reads });
    }

    fn await_txn(&mut self, _: &Tree, _: ConnId, seen: Zxid) -> bool {
        seen <= self.logged
    }

    fn open_session(&mut self, _: &Tree, conn: ConnId, timeout_ms: i32) {
        self.opened.push((conn, timeout_ms));
    }

    fn renew_session(&mut self, renewal: Renewal) {
        self.renewed.push((renewal.conn, renewal.session, renewal.timeout_ms));
    }
}

/// A request without a reply.
#[derive(Debug)]
struct InFlight {
    xid: Xid,
    op: OpCode,
    watch: Option<(WatchKind, String)>,
}

/// What the client at the other end of a connection knows.
#[derive(Debug)]
struct Client {
    id: ConnId,
    in_flight: VecDeque<InFlight>,
    last_zxid: Zxid,
    /// Its watches, each with the zxid of the reply that confirmed it.
    watching: BTreeMap<(WatchKind, String), Zxid>,
    /// The client has set watches that it does not track here, for example by setWatches.
    unaccounted: bool,
    /// The node versions in the replies to getData, in order. Only used for the client's own node.
    own_versions: Vec<i32>,
}

impl Client {
    fn new(id: ConnId) -> Client {
        Client {
            id,
            in_flight: VecDeque::new(),
            last_zxid: Zxid::ZERO,
            watching: BTreeMap::new(),
            unaccounted: false,
            own_versions: Vec::new(),
        }
    }

    /// Reads one frame after the handshake.
    fn read(&mut self, frame: &[u8]) -> String {
        let mut d = Decoder::new(frame);
        let header = ReplyHeader::decode(&mut d).expect("a reply has a header");
        let line = match header.xid {
            Xid::NOTIFICATION => self.event(header.zxid, WatcherEvent::decode(&mut d).expect("an event")),
            _ => self.answer(header, &mut d),
        };
        assert!(d.is_empty(), "extra bytes after {line}");
        line
    }

    fn event(&mut self, zxid: Zxid, event: WatcherEvent<'_>) -> String {
        use EventType::*;
        let line = format!("{:?} {} @{}", event.kind, event.path, zxid.0);

        // Events that setWatches makes have no zxid.
        if zxid != Zxid(-1) {
            assert!(zxid > self.last_zxid, "{line} comes after a reply @{}", self.last_zxid.0);
            let kinds: &[WatchKind] = match event.kind {
                NodeCreated | NodeDataChanged => &[WatchKind::Data],
                NodeChildrenChanged => &[WatchKind::Child],
                NodeDeleted => &[WatchKind::Data, WatchKind::Child],
            };
            let watched = kinds.iter().filter(|kind| self.watching.remove(&(**kind, event.path.to_owned())).is_some());
            assert!(watched.count() > 0 || self.unaccounted, "there was no watch for {line}");
        }
        line
    }

    fn answer(&mut self, header: ReplyHeader, d: &mut Decoder<'_>) -> String {
        let request = self.in_flight.pop_front().unwrap_or_else(|| panic!("no request was left for {header:?}"));
        let xid = if request.op == OpCode::Ping { Xid::PING } else { request.xid };
        assert_eq!(header.xid, xid, "a reply out of order; {request:?} is next");

        if header.zxid.0 > 0 {
            assert!(header.zxid >= self.last_zxid, "zxid {} after {}", header.zxid, self.last_zxid);
            self.last_zxid = header.zxid;
        }

        let Xid(xid) = header.xid;
        let missing = header.error == ErrorCode::NoNode.code();
        if header.error == 0 || (missing && request.op == OpCode::Exists) {
            self.watching.extend(request.watch.map(|watch| (watch, header.zxid)));
            self.unaccounted |= request.op == OpCode::SetWatches;
        }
        if header.error != 0 {
            let error = ErrorCode::from_code(header.error).expect("a code that clients know");
            return format!("{xid}: {error:?} @{}", header.zxid.0);
        }

        let body = match Response::decode(request.op, d).expect("a valid body for the operation") {
            Response::Empty | Response::Zero | Response::Sasl(None) => String::new(),
            Response::Sasl(Some(_)) => panic!("there is no next step"),
            Response::Multi(results) => results.iter().fold(String::new(), |text, result| {
                text + &match result {
                    MultiResult::Data { data, stat } => {
                        format!(" {} v{}", String::from_utf8_lossy(data.unwrap_or(b"null")), stat.version)
                    }
                    MultiResult::Children(names) => format!(" [{}]", names.iter().collect::<Vec<_>>().join(" ")),
                    MultiResult::Error(Some(error)) => format!(" {error:?}"),
                    _ => String::new(),
                }
            }),
            Response::Path(path) | Response::PathStat(path, _) => format!(" {path}"),
            Response::Stat(stat) => format!(" v{}", stat.version),
            Response::Data(data, stat) => {
                self.own_versions.push(stat.version);
                let text = data.map_or("null".to_owned(), |data| String::from_utf8_lossy(data).into_owned());
                format!(" {text} v{}", stat.version)
            }
            Response::Children(names) | Response::ChildrenStat(names, _) => {
                let mut names: Vec<&str> = names.iter().collect();
                names.sort();
                format!(" [{}]", names.join(" "))
            }
            Response::Acl(acl, _) => acl.iter().fold(String::new(), |text, Acl { perms, scheme, id }| {
                format!("{text} {}:{}:{perms}", scheme.unwrap_or("null"), id.unwrap_or("null"))
            }),
            Response::Sync(path) => format!(" {path:?}"),
            Response::Number(number) => format!(" {number}"),
            Response::WhoAmI(ids) => ids.iter().map(|(scheme, user)| format!(" {scheme}:{user}")).collect(),
        };
        format!("{xid}: ok{body} @{}", header.zxid.0)
    }
}

/// The paths of the watches that a client restores.
#[derive(Default)]
struct Watched<'a> {
    data: &'a [&'a str],
    exist: &'a [&'a str],
    child: &'a [&'a str],
    recursive: &'a [&'a str],
}

struct Rig {
    worker: Worker,
    tree: Tree,
    port: Script,
    sequencer: Sequencer,
    zxid: i64,
    now: Duration,
    /// The results for the next delivery.
    open: Delivery,
    changes: Changes,
    /// Deliveries that the worker has not got yet.
    queued: VecDeque<Delivery>,
    clients: BTreeMap<u32, Client>,
    sessions: i64,
}

impl Rig {
    fn new() -> Rig {
        Rig::with_outstanding_max(1000)
    }

    fn with_nodes(paths: &[&str]) -> Rig {
        let mut rig = Rig::new();
        for path in paths {
            rig.elsewhere(create(path));
        }
        rig
    }

    fn active_sessions(&mut self) -> Vec<SessionId> {
        self.worker.take_active_sessions(self.now, REPORT_INTERVAL, false).map_or(Vec::new(), |report| report.sessions)
    }

    fn urgent_sessions(&mut self) -> Vec<SessionId> {
        self.worker.take_urgent_sessions().map_or(Vec::new(), |report| report.sessions)
    }

    fn with_outstanding_max(outstanding_max: usize) -> Rig {
        Rig::with(outstanding_max, AccessOptions::default())
    }

    fn with(outstanding_max: usize, access: AccessOptions) -> Rig {
        Rig::throttled(outstanding_max, access, None)
    }

    fn throttled(outstanding_max: usize, access: AccessOptions, throttled_after: Option<Duration>) -> Rig {
        let sequencer =
            Sequencer::new(access.clone(), SequencerOptions { ttl_nodes: true, ..SequencerOptions::default() });
        let options = WorkerOptions {
            core: 3,
            seed: 1,
            min_timeout_ms: 4000,
            max_timeout_ms: 40_000,
            outstanding_max,
            throttled_after,
            request_bytes_max: usize::MAX,
            bounds: Bounds::PRODUCTION,
            large_requests: LargeRequests::none(),
            access,
            login: None,
        };

        Rig {
            worker: Worker::new(options),
            tree: Tree::new(1),
            port: Script { capacity: usize::MAX, ..Script::default() },
            sequencer,
            zxid: 0,
            now: Duration::from_secs(1),
            open: Delivery::default(),
            changes: Changes::default(),
            queued: VecDeque::new(),
            clients: BTreeMap::new(),
            sessions: 0x100,
        }
    }

    fn accept(&mut self) -> u32 {
        let id = self.worker.open(REMOTE);
        self.clients.insert(id.slot, Client::new(id));
        id.slot
    }

    /// Accepts a connection and passes its first frame to the worker.
    fn handshake(&mut self, request: ConnectRequest<'_>) -> u32 {
        let slot = self.accept();
        self.raw(slot, &request.to_vec());
        slot
    }

    fn connect(&mut self) -> u32 {
        let slot = self.accept();
        let capacity = std::mem::replace(&mut self.port.capacity, usize::MAX);
        assert!(!self.raw(slot, &hello(SessionId::NONE).to_vec()), "nothing is read before the reply");
        self.port.capacity = capacity;

        self.sessions += 1;
        self.welcome(slot, Some((SessionId(self.sessions), TIMEOUT_MS)));
        assert_eq!(self.bytes(slot).len(), 4 + 36);
        slot
    }

    /// The replica reports the result of a handshake.
    fn welcome(&mut self, slot: u32, opened: Option<(SessionId, i32)>) {
        let conn = self.clients[&slot].id;
        self.deliver(Item::Session { conn, opened });
    }

    /// Passes `item` to the worker, behind the results that it has not got yet.
    fn deliver(&mut self, item: Item) {
        self.open.items.push(item);
        self.hand_over();
    }

    /// Passes any frame to the worker. Returns true if more frames may follow.
    fn raw(&mut self, slot: u32, frame: &[u8]) -> bool {
        self.hand_over();
        let flow = self.worker.frame(&self.tree, &mut self.port, self.now, slot, frame);
        assert!(flow.is_continue() == self.worker.wants_more(slot) || flow.is_break() && self.port.is_contended);
        flow.is_continue()
    }

    /// Sends a request whose reply the client then expects.
    fn request(&mut self, slot: u32, xid: i32, request: Request<'_>) -> bool {
        let watch = match request {
            Request::GetData(r) | Request::Exists(r) if r.watch => Some((WatchKind::Data, r.path.to_owned())),
            Request::GetChildren(r) | Request::GetChildren2(r) if r.watch => {
                Some((WatchKind::Child, r.path.to_owned()))
            }
            _ => None,
        };

        let client = self.clients.get_mut(&slot).expect("a client");
        client.in_flight.push_back(InFlight { xid: Xid(xid), op: request.op(), watch });
        self.raw(slot, &frame(xid, request.op().code(), &request.to_vec()))
    }

    /// Sends a request whose body need not be valid. The client expects a reply, but no watch.
    fn request_encoded(&mut self, slot: u32, xid: i32, op: OpCode, body: &[u8]) -> bool {
        let client = self.clients.get_mut(&slot).expect("a client");
        client.in_flight.push_back(InFlight { xid: Xid(xid), op, watch: None });
        self.raw(slot, &frame(xid, op.code(), body))
    }

    fn authenticate(&mut self, slot: u32, credentials: &str) {
        self.request(slot, -4, auth(credentials));
        assert_eq!(self.received(slot), ["-4: ok @0"]);
    }

    fn multi(&mut self, slot: u32, xid: i32, ops: &[MultiOp<'_>]) {
        self.request(slot, xid, Request::Multi(MultiRequest::of(ops, &mut Vec::new())));
    }

    fn multi_read(&mut self, slot: u32, xid: i32, ops: &[ReadOp<'_>]) {
        self.request(slot, xid, Request::MultiRead(MultiReadRequest::of(ops, &mut Vec::new())));
    }

    /// Sends setWatches, or setWatches2 if there are recursive watches.
    fn set_watches(&mut self, slot: u32, xid: i32, relative_zxid: Zxid, watched: Watched<'_>) {
        let lists = [watched.data, watched.exist, watched.child, watched.recursive].map(|paths| {
            let mut raw = Vec::new();
            for path in paths {
                put_string(&mut raw, path);
            }
            (paths.len() as u32, raw)
        });

        let [data, exist, child, recursive] = lists.each_ref().map(|(count, raw)| StrList::from_encoded(*count, raw));
        let watches = SetWatchesRequest { relative_zxid, data, exist, child, persistent: StrList::EMPTY, recursive };
        let request = if recursive.is_empty() { Request::SetWatches(watches) } else { Request::SetWatches2(watches) };
        self.request(slot, xid, request);
    }

    /// Sequences and applies a write, and records the changes.
    fn carry_out(
        &mut self,
        session: SessionId,
        who: &Identities,
        xid: Xid,
        op: OpCode,
        body: &[u8],
    ) -> (Zxid, Vec<u8>, bool) {
        self.zxid += 1;
        let zxid = Zxid(self.zxid);
        let header = TxnHeader { session, cxid: xid, zxid, time_ms: 0 };
        let context = TxnContext { zxid, time_ms: header.time_ms, session, identities: who };
        let bytes = self.sequencer.decode_and_sequence(&self.tree, context, op, body, |txn, digest| {
            TxnEntry { header, txn, digest }.to_vec()
        });

        let (entry, parts) = TxnEntry::decode_with_parts(&bytes).expect("encoded here");
        let applied =
            self.tree.apply_observed(&entry, &parts, [].into_iter(), Some(&mut |change| self.changes.push(change)));
        self.sequencer.applied(zxid);

        let (error, response) = build_reply(&entry.txn, &parts, &applied);
        let mut reply = Vec::new();
        put_frame(&mut reply, |out| {
            ReplyHeader { xid, zxid, error }.encode(out);
            response.encode(out);
        });
        (zxid, reply, op == OpCode::CloseSession)
    }

    /// The replica applies the oldest write that it took and adds the reply to the next delivery. False if
    /// there is none.
    fn apply(&mut self) -> bool {
        let Some(Sent { conn, session, who, xid, op, body, reads }) = self.port.writes.pop_front() else {
            return false;
        };

        let access = Authorizer::new(AccessOptions::default());
        let view = View { tree: &self.tree, access: &access, who: &who, session };
        answer_piggybacked(&view, conn, &reads, &mut self.open);

        let (zxid, reply, last) = self.carry_out(session, &who, xid, op, &body);
        let start = self.open.bytes.len();
        self.open.bytes.extend(reply);
        let frame = start..self.open.bytes.len();
        self.open.items.push(Item::Reply { conn, xid, op, zxid, frame, last });
        true
    }

    /// The replica applies the oldest write that it took, and the worker gets the reply.
    fn complete_write(&mut self) {
        self.apply();
        self.hand_over();
    }

    /// The replica applies a write from a client of another worker.
    fn elsewhere(&mut self, request: Request<'_>) {
        self.carry_out(SOMEBODY, &Identities::NOBODY, Xid(1), request.op(), &request.to_vec());
    }

    /// Ends the current delivery. Later results go into another one.
    fn cut(&mut self) {
        let mut delivery = std::mem::take(&mut self.open);
        let changes = std::mem::take(&mut self.changes);
        delivery.changes = (!changes.is_empty()).then(|| changes.into());
        if !delivery.items.is_empty() || delivery.changes.is_some() {
            self.queued.push_back(delivery);
        }
    }

    /// Passes all deliveries to the worker, as before each frame, and continues with requests that waited for
    /// them.
    fn hand_over(&mut self) {
        self.cut();
        for delivery in std::mem::take(&mut self.queued) {
            self.worker.deliver(self.now, &delivery);
        }
        if self.worker.has_ready() {
            self.worker.retry(&self.tree, &mut self.port, self.now);
        }
    }

    fn retry(&mut self) {
        self.hand_over();
        self.worker.retry(&self.tree, &mut self.port, self.now);
    }

    /// One slice of long work, as in a turn of the core.
    fn list_some(&mut self) {
        self.hand_over();
        self.worker.review_memory(self.now);
        self.worker.run_long_work_slice(&self.tree, self.now);
        self.worker.finish_long_read(self.now);
        self.worker.restore_watches(&self.tree, self.now);
    }

    /// Runs until no request is left.
    fn settle(&mut self) {
        self.port.capacity = usize::MAX;
        loop {
            self.list_some();
            self.retry();
            if !self.apply() && !self.worker.has_long_work() && !self.worker.has_ready() {
                return;
            }
        }
    }

    /// The output of a connection since the last call.
    fn bytes(&mut self, slot: u32) -> Vec<u8> {
        self.some_bytes(slot, usize::MAX)
    }

    /// The same, but at most `capacity` bytes, as if the socket took no more.
    fn some_bytes(&mut self, slot: u32, capacity: usize) -> Vec<u8> {
        let (out, _) = self.worker.output(slot, self.now).expect("an open connection");
        let bytes = out.rest()[..capacity.min(out.rest().len())].to_vec();
        out.advance(bytes.len());
        self.worker.sent(slot);
        bytes
    }

    /// What a client received since the last call, as lines.
    fn received(&mut self, slot: u32) -> Vec<String> {
        let bytes = self.bytes(slot);
        self.read(slot, &bytes)
    }

    /// A client reads these bytes.
    fn read(&mut self, slot: u32, bytes: &[u8]) -> Vec<String> {
        let mut rest = bytes;
        let mut lines = Vec::new();
        let client = self.clients.get_mut(&slot).expect("a client");
        while let Some((len, after)) = rest.split_first_chunk::<4>() {
            let (frame, after) = after.split_at(u32::from_be_bytes(*len) as usize);
            lines.push(client.read(frame));
            rest = after;
        }

        assert!(rest.is_empty(), "half a frame");
        lines
    }

    fn is_closing(&mut self, slot: u32) -> bool {
        self.worker.output(slot, self.now).expect("an open connection").1
    }

    fn close(&mut self, slot: u32) {
        self.worker.close(slot);
        self.clients.remove(&slot);
    }

    /// The connections that the worker has listed since the last call.
    fn dirty(&mut self) -> Vec<u32> {
        let mut dirty = Vec::new();
        self.worker.take_dirty(&mut dirty);
        dirty.sort();
        dirty.dedup();
        dirty
    }

    /// The xids of the writes that the replica took but has not applied.
    fn sent(&self) -> Vec<i32> {
        self.port.writes.iter().map(|sent| sent.xid.0).collect()
    }
}

/// A tree with these nodes, and a connection with a session.
fn with_client(paths: &[&str]) -> (Rig, u32) {
    let mut rig = Rig::with_nodes(paths);
    let slot = rig.connect();
    (rig, slot)
}

fn frame(xid: i32, op: i32, body: &[u8]) -> Vec<u8> {
    [&xid.to_be_bytes()[..], &op.to_be_bytes(), body].concat()
}

fn hello(session_id: SessionId) -> ConnectRequest<'static> {
    static PASSWORD_OF_5: LazyLock<[u8; 16]> = LazyLock::new(|| SessionPasswords::default().issue(SessionId(5), false));
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: TIMEOUT_MS,
        session_id,
        password: Some(&*PASSWORD_OF_5),
        read_only: None,
    }
}

fn auth(text: &str) -> Request<'_> {
    Request::Auth { scheme: Some("digest"), auth: Some(text.as_bytes()) }
}

fn create(path: &str) -> Request<'_> {
    Request::Create(CreateRequest { path, data: Some(b"new"), acl: AclList::OPEN, flags: 0 })
}

fn delete(path: &str) -> Request<'_> {
    Request::Delete(PathVersion { path, version: -1 })
}

fn set(path: &str) -> Request<'_> {
    Request::SetData(SetDataRequest { path, data: Some(b"set"), version: -1 })
}

fn get(path: &str) -> Request<'_> {
    Request::GetData(PathWatch { path, watch: false })
}

fn watch(path: &str) -> Request<'_> {
    Request::GetData(PathWatch { path, watch: true })
}

fn exists(path: &str) -> Request<'_> {
    Request::Exists(PathWatch { path, watch: true })
}

fn children(path: &str) -> Request<'_> {
    Request::GetChildren(PathWatch { path, watch: true })
}
