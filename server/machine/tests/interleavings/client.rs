//! A client that checks the replies and events that it gets.

use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{CreateRequest, PathWatch, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{
    AclList, ConnectRequest, Decoder, Jute, MultiOp, MultiRequest, MultiResult, OpCode, ReplyHeader, Request,
    RequestHeader, SessionId, WatcherEvent, Xid, Zxid,
};
use std::collections::{BTreeMap, VecDeque};

/// The nodes. At most one client sets each of them, and only that client sees a node that it sets twice.
pub(crate) const NODES: [&str; 2] = ["/left", "/right"];

const CONNECT: ConnectRequest<'_> = ConnectRequest {
    protocol_version: 0,
    last_zxid_seen: Zxid::ZERO,
    timeout_ms: 10_000,
    session_id: SessionId::NONE,
    password: None,
    read_only: None,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Connect,
    Create(&'static str),
    Set(&'static str),
    /// Sets all nodes in one multi.
    SetAll,
    Get(&'static str),
    /// Reads a node, and watches it.
    Watch(&'static str),
    /// Reads all nodes in one multiRead.
    GetAll,
    Sync,
    Ping,
}

/// A client. It sends its requests without waiting for the replies.
#[derive(Default)]
pub(crate) struct Client {
    pub(crate) to_send: VecDeque<Operation>,
    sent: VecDeque<(Xid, OpCode, Operation)>,
    last_xid: i32,
    last_zxid: Zxid,
    /// How often it has asked to set each node.
    sets: BTreeMap<&'static str, i32>,
    /// The newest version of each node that it has seen.
    versions: BTreeMap<&'static str, i32>,
    /// The watched nodes, each with the version that was read.
    watches: BTreeMap<&'static str, i32>,
}

impl Client {
    pub(crate) fn new() -> Client {
        Client { to_send: VecDeque::from([Operation::Connect]), ..Client::default() }
    }

    /// True if it has all replies, and all events that must come.
    pub(crate) fn is_done(&self) -> bool {
        self.to_send.is_empty() && self.sent.is_empty() && self.watches.values().all(|version| *version > 0)
    }

    pub(crate) fn next_frame(&mut self) -> Option<Vec<u8>> {
        let operation = self.to_send.pop_front()?;
        let mut parts = Vec::new();
        let set = |path| SetDataRequest { path, data: None, version: -1 };
        let request = match operation {
            Operation::Connect => {
                self.sent.push_back((Xid(0), OpCode::CreateSession, operation));
                return Some(CONNECT.to_vec());
            }
            Operation::Create(path) => {
                Request::Create(CreateRequest { path, data: None, acl: AclList::OPEN, flags: 0 })
            }
            Operation::Set(path) => {
                *self.sets.entry(path).or_default() += 1;
                Request::SetData(set(path))
            }
            Operation::SetAll => Request::Multi(MultiRequest::of(&NODES.map(set).map(MultiOp::SetData), &mut parts)),
            Operation::Get(path) => Request::GetData(PathWatch { path, watch: false }),
            Operation::Watch(path) => Request::GetData(PathWatch { path, watch: true }),
            Operation::GetAll => Request::MultiRead(MultiReadRequest::of(&NODES.map(ReadOp::GetData), &mut parts)),
            Operation::Sync => Request::Sync(Some("/")),
            Operation::Ping => Request::Ping,
        };

        self.last_xid += 1;
        let xid = if operation == Operation::Ping { Xid::PING } else { Xid(self.last_xid) };
        let op = request.op();
        self.sent.push_back((xid, op, operation));
        let mut frame = RequestHeader { xid, op: op.code() }.to_vec();
        request.encode(&mut frame);
        Some(frame)
    }

    pub(crate) fn on_frame(&mut self, frame: &[u8]) {
        if self.sent.pop_front_if(|(_, _, operation)| *operation == Operation::Connect).is_some() {
            return;
        }

        let mut d = Decoder::new(frame);
        let header = ReplyHeader::decode(&mut d).expect("every frame has a header");
        if header.xid == Xid::NOTIFICATION {
            let event = WatcherEvent::decode(&mut d).expect("the body of an event");
            assert!(
                header.zxid > self.last_zxid,
                "R3: the event of {} after a reply as of {}",
                header.zxid,
                self.last_zxid
            );
            let watches = self.watches.len();
            self.watches.retain(|path, _| *path != event.path);
            assert!(self.watches.len() < watches, "R3: an event for {}, which is not watched", event.path);
            return;
        }

        let (xid, op, operation) = self.sent.pop_front().expect("R1: a reply without a request");
        assert!(header.xid == xid, "R1: a reply to request {}, not to {}", header.xid.0, xid.0);
        assert!(header.error == 0, "{operation:?} fails with error {}", header.error);
        assert!(header.zxid >= self.last_zxid, "R2: a reply as of {} after {}", header.zxid, self.last_zxid);
        self.last_zxid = header.zxid;

        match (operation, Response::decode(op, &mut d).expect("the body of a reply")) {
            (Operation::Set(path), Response::Stat(stat)) | (Operation::Get(path), Response::Data(_, stat)) => {
                self.sees(path, stat.version);
            }
            (Operation::Watch(path), Response::Data(_, stat)) => {
                self.sees(path, stat.version);
                self.watches.insert(path, stat.version);
            }
            (Operation::GetAll, Response::Multi(results)) => {
                let version = |result: &MultiResult<'_>| match result {
                    MultiResult::Data { stat, .. } => stat.version,
                    other => panic!("{other:?}"),
                };
                let versions: Vec<i32> = results.iter().map(version).collect();
                for (path, version) in NODES.iter().zip(&versions) {
                    self.sees(path, *version);
                }
                assert!(versions[0] == versions[1], "R4: half of a multi: {versions:?}");
            }
            _ => {}
        }
    }

    fn sees(&mut self, path: &'static str, version: i32) {
        let sets = self.sets.get(path).copied().unwrap_or(1);
        assert!(version <= sets, "a write to {path} has run twice");
        let newest = self.versions.entry(path).or_default();
        assert!(version >= *newest, "R1: version {version} of {path} after {newest}");
        *newest = version;
        let watched = self.watches.get(path).is_none_or(|watched| version == *watched);
        assert!(watched, "R3: version {version} of {path} before the event for it");
    }
}
