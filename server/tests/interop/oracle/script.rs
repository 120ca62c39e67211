//! Random steps of a few sessions, over so few paths that the sessions affect each other. The same number gives
//! the same script.
//!
//! **Not here**: the values in requests ([`super::values`]); sending the steps and recording the replies
//! ([`super::transcript`]).

use super::client::RawRequest;
use super::counters::ALMOST_FULL;
use super::release::answers_as_3_9;
use super::values::Values;
use corral_proto::jute::{put_buffer, put_string};
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{CreateRequest, PathVersion, RequestHeader, SetDataRequest};
use corral_proto::{AclList, Jute, MultiOp, MultiRequest, OpCode, SessionId};
use corral_testkit::zookeeper::Release;
use rand::RngExt;
use std::collections::VecDeque;

/// Number of sessions in a script.
pub(crate) const SESSIONS: usize = 3;
/// Upper bound for the bytes in a frame from a client (`jute.maxbuffer`).
const FRAME_MAX: usize = 0xfffff;
/// All scripts write their largest data to this node, so that the trees stay small.
const LARGE: &str = "/large";

/// One step of one session.
pub(crate) enum Step {
    /// Requests that the client sends at once.
    Send(Vec<RawRequest>),
    /// The client continues its session on a new connection to this member, and sends these requests for its
    /// watches at once. If there is a `late` request, the client then sends it on the old connection.
    Reconnect { member: usize, watches: Vec<PastWatches>, late: Option<RawRequest> },
    /// The client continues its session on a connection without credentials, sends one request, and reconnects.
    SendUnauthenticated(RawRequest),
    /// The client closes its session and starts a new one.
    Renew,
    /// Another client connects. If it gets a session, it closes it.
    Visit(Handshake),
}

/// The first request of a connection.
pub(crate) struct Handshake {
    pub(crate) protocol_version: i32,
    /// How much larger the zxid in the request is than the last one that the client of the step has seen.
    pub(crate) ahead: i64,
    pub(crate) timeout_ms: i32,
    /// The session to continue. None of the clients has it.
    pub(crate) session: SessionId,
    pub(crate) password: Option<Vec<u8>>,
    pub(crate) read_only: Option<bool>,
}

/// A setWatches or setWatches2 request.
pub(crate) struct PastWatches {
    pub(crate) op: OpCode,
    /// How much smaller the zxid in the request is than the last one that the client has seen.
    pub(crate) behind: i64,
    pub(crate) lists: Vec<Vec<String>>,
}

/// An endless sequence of steps below `/s<number>`.
pub(crate) struct Script {
    values: Values,
    root: String,
    /// The first requests. They create some nodes, so that most of the later requests find one.
    beginning: VecDeque<RawRequest>,
    /// Number of members. Apache's followers do not answer writes whose body cannot be decoded, so these are
    /// only sent to a server that is alone.
    members: usize,
    release: Release,
    /// A script either has quotas or sends several requests at once. Apache's leader does not count a write for
    /// a quota before it is committed, so it could not be compared with both.
    has_quotas: bool,
    /// Apache's servers do not count writes while the limits of the quota are missing.
    may_lack_limits: bool,
}

impl Script {
    pub(crate) fn new(number: u64, members: usize, release: Release) -> Script {
        let root = format!("/s{number}");
        let has_quotas = number.is_multiple_of(2);
        let plain = |path: String, data: &str| {
            raw_request(OpCode::Create, create(path.as_bytes(), Some(data.as_bytes()), AclList::OPEN.encoded(), 0))
        };

        let mut beginning: VecDeque<RawRequest> =
            ["", "/a", "/a/x", "/b", "/e", "/k"].map(|path| plain(format!("{root}{path}"), "")).into();
        beginning.push_back(plain(LARGE.to_owned(), ""));
        if has_quotas {
            let part = |(part, data)| plain(format!("/zookeeper/quota{root}{part}"), data);
            let limits = ("/a/zookeeper_limits", "count=-1,bytes=60=;byteHardLimit=60;countHardLimit=4");
            beginning.extend([("", ""), ("/a", ""), limits, ("/a/zookeeper_stats", "")].map(part));
        }
        if number == 0 {
            let sequential = create(&[ALMOST_FULL, "/"].concat().into_bytes(), None, AclList::OPEN.encoded(), 2);
            beginning.extend(vec![raw_request(OpCode::Create2, sequential); 3]);
            beginning.push_back(raw_request(OpCode::GetChildren2, body(ALMOST_FULL.as_bytes(), |out| out.push(0))));
        }

        Script {
            values: Values::new(number, root.clone()),
            root,
            beginning,
            members,
            release,
            has_quotas,
            may_lack_limits: false,
        }
    }

    fn is_alone(&self) -> bool {
        self.members == 1
    }

    /// Returns the index of the session whose turn it is, and its step.
    pub(crate) fn step(&mut self) -> (usize, Step) {
        if let Some(request) = self.beginning.pop_front() {
            return (0, Step::Send(vec![request]));
        }
        (self.values.random.random_range(0..SESSIONS), self.next())
    }

    fn next(&mut self) -> Step {
        match self.values.random.random_range(0..1000) {
            0..860 => Step::Send(vec![self.draw(Script::request)]),
            860..900 if self.has_quotas => Step::Send(self.quota()),
            860..880 => {
                let count = self.values.random.random_range(2..8);
                Step::Send((0..count).map(|_| self.draw(Script::request)).collect())
            }
            880..900 => Step::Send(self.watch_and_change()),
            900..930 => Step::Send(vec![self.draw(Script::last_request)]),
            930..932 => Step::Send(vec![self.large()]),
            932..937 => Step::SendUnauthenticated(self.draw(Script::request)),
            937..940 => Step::Visit(Handshake {
                protocol_version: self.values.one_of(&[0, 0, 1, -1]),
                ahead: self.values.one_of(&[0, 0, -1, 1, 1 << 40]),
                timeout_ms: self.values.one_of(&[-1, 0, 1, 999, 1000, 30_000, i32::MAX]),
                session: SessionId(self.values.one_of(&[0, 0, 0, 1, -1])),
                password: self.values.one_of(&[None, Some(vec![]), Some(vec![0; 16]), Some(vec![1; 20])]),
                read_only: self.values.one_of(&[None, Some(false), Some(true)]),
            }),
            940..985 => {
                let member = self.values.random.random_range(0..self.members);
                let packets = self.values.one_of(&[0, 1, 1, 3]);
                let watches = (0..packets).map(|_| self.past_watches()).collect();
                // Only setData: of some other writes, Apache's leader checks the fields before the session.
                let late = self.values.random.random_ratio(1, 4).then(|| self.set_data());
                Step::Reconnect { member, watches, late }
            }
            _ => Step::Renew,
        }
    }

    /// Draws a request that all releases answer alike.
    fn draw(&mut self, request: fn(&mut Script) -> RawRequest) -> RawRequest {
        loop {
            let request = request(self);
            if answers_as_3_9(self.release, &request) {
                return request;
            }
        }
    }

    /// A request after which the connection stays open.
    fn request(&mut self) -> RawRequest {
        let path = self.values.path();
        let text = self.values.text_path();
        match self.values.random.random_range(0..100) {
            0..40 => self.write(),
            40..47 => self.watching(OpCode::Exists, &path),
            47..56 => self.watching(OpCode::GetData, &path),
            56..63 => self.watching(OpCode::GetChildren, &path),
            63..68 => self.watching(OpCode::GetChildren2, &path),
            68..72 => raw_request(OpCode::GetAcl, body(&path, |_| {})),
            72..77 => self.multi_read(),
            77..80 => raw_request(OpCode::Sync, body(text.as_bytes(), |_| {})),
            // For the empty path, Apache's server counts one node more than for the root.
            80..83 if !path.is_empty() => raw_request(OpCode::GetAllChildrenNumber, body(&path, |_| {})),
            80..85 => raw_request(OpCode::GetEphemerals, body(text.as_bytes(), |_| {})),
            85..87 => raw_request(OpCode::WhoAmI, Vec::new()),
            87..93 => {
                let mode = self.values.one_of(&[0, 0, 1, 1, 2]);
                raw_request(OpCode::AddWatch, body(text.as_bytes(), |out| out.extend(i32::to_be_bytes(mode))))
            }
            _ => {
                let op = self.values.one_of(&[OpCode::RemoveWatches, OpCode::CheckWatches]);
                let kind = self.values.one_of(&[1, 2, 3, 4, 5, 6]);
                raw_request(op, body(text.as_bytes(), |out| out.extend(i32::to_be_bytes(kind))))
            }
        }
    }

    fn set_data(&mut self) -> RawRequest {
        let path = self.values.path();
        let data = self.values.data();
        let version = self.values.version();
        raw_request(OpCode::SetData, body(&path, |out| put_data(out, data.as_deref(), version)))
    }

    fn write(&mut self) -> RawRequest {
        let path = self.values.path();
        let version = self.values.version();
        match self.values.random.random_range(0..40) {
            0..16 => self.create(&path),
            16..23 => self.set_data(),
            23..28 => raw_request(OpCode::Delete, body(&path, |out| out.extend(version.to_be_bytes()))),
            28..32 => {
                // Nodes that all scripts share stay open to everybody, or the other scripts could do nothing.
                let is_own = path.starts_with(self.root.as_bytes());
                let acl = if is_own { self.values.acl() } else { AclList::OPEN.encoded().to_vec() };
                let rest = |out: &mut Vec<u8>| {
                    out.extend(&acl);
                    out.extend(version.to_be_bytes());
                };
                raw_request(OpCode::SetAcl, body(&path, rest))
            }
            _ => self.multi(),
        }
    }

    /// A request after which the connection may be closed, or which has an invalid body.
    fn last_request(&mut self) -> RawRequest {
        match self.values.random.random_range(0..30) {
            0..14 => {
                let (scheme, auth) = self.values.one_of(&[
                    ("digest", &b"a:1"[..]),
                    ("digest", b"b:2"),
                    ("digest", b"none"),
                    ("digest", b"\xc3\xa9\xff:3"),
                    ("digest", b"\xed\xa0\xbd\xed\xb8\x80:4"),
                    ("ip", b"x"),
                    ("world", b"anyone"),
                    ("nobody", b"x"),
                ]);
                authentication(scheme, auth)
            }
            14..20 => (self.values.one_of(&[0, 10, 13, 99, 500]), self.values.path()),
            20..22 => raw_request(OpCode::Sasl, vec![0; 4]),
            22..24 => {
                let mut body = Vec::new();
                for _ in 0..3 {
                    put_buffer(&mut body, None);
                }
                body.extend((-1i64).to_be_bytes());
                raw_request(OpCode::Reconfig, body)
            }
            _ => self.broken(),
        }
    }

    fn create(&mut self, path: &[u8]) -> RawRequest {
        let (op, flags, ttl_ms): (OpCode, i32, Option<i64>) = self.values.one_of(&[
            (OpCode::Create, 0, None),
            (OpCode::Create, 0, None),
            (OpCode::Create, 0, None),
            (OpCode::Create, 0, None),
            (OpCode::Create2, 0, None),
            (OpCode::Create2, 0, None),
            (OpCode::Create2, 1, None),
            (OpCode::Create2, 1, None),
            (OpCode::Create, 1, None),
            (OpCode::Create, 2, None),
            (OpCode::Create2, 3, None),
            (OpCode::Create, 4, None),
            (OpCode::Create2, 4, None),
            (OpCode::Create, 7, None),
            (OpCode::Create, -1, None),
            (OpCode::Create, 5, None),
            (OpCode::CreateContainer, 4, None),
            (OpCode::CreateTtl, 5, Some(1_000_000)),
            (OpCode::CreateTtl, 6, Some(1_000_000)),
            (OpCode::CreateTtl, 5, Some(0)),
            (OpCode::CreateTtl, 5, Some(1 << 40)),
            (OpCode::CreateTtl, 1, Some(5)),
        ]);

        let mut path = path.to_vec();
        // Usually create the node as a child of `path`, as clients do. Otherwise the server appends the number
        // to the last name of `path`. Our server reads a path that is not UTF-8 as a single name below the
        // root, so leave such a path alone.
        if matches!(flags, 2 | 3 | 6) && str::from_utf8(&path).is_ok() && self.values.random.random_ratio(3, 4) {
            path.extend(self.values.one_of(&[&b"/s-"[..], b"/"]));
        }

        let data = self.values.data();
        let acl = self.values.acl();
        let mut body = create(&path, data.as_deref(), &acl, flags);
        body.extend(ttl_ms.into_iter().flat_map(i64::to_be_bytes));
        raw_request(op, body)
    }

    /// Creates, changes and deletes the nodes that `setquota` and `delquota` use, in any order. Where Apache's numbers
    /// would not be those of the subtree, they are counted again.
    fn quota(&mut self) -> Vec<RawRequest> {
        let part = self.values.one_of(&[
            "",
            "",
            "/a",
            "/a",
            "/a/zookeeper_limits",
            "/a/zookeeper_limits",
            "/a/zookeeper_stats",
        ]);
        let path = format!("/zookeeper/quota{}{part}", self.root).into_bytes();
        let text = match part {
            "/a/zookeeper_limits" => self.values.one_of(&[
                "count=2,bytes=-1",
                "count=-1,bytes=30=;byteHardLimit=20;countHardLimit=3",
                "count=-1,bytes=-1=;countHardLimit=2",
                "count=1,bytes=1=;byteHardLimit=60",
            ]),
            "/a/zookeeper_stats" => self.values.one_of(&["count=0,bytes=0", "count=2,bytes=-7"]),
            _ => "",
        };

        let version = self.values.version();
        let request = match self.values.random.random_range(0..10) {
            0..6 => raw_request(OpCode::Create, create(&path, Some(text.as_bytes()), AclList::OPEN.encoded(), 0)),
            6 => raw_request(OpCode::SetData, body(&path, |out| put_data(out, Some(text.as_bytes()), version))),
            7 => raw_request(OpCode::Delete, body(&path, |out| out.extend(version.to_be_bytes()))),
            _ => self.watching(OpCode::GetData, &path),
        };

        match (part, request.0) {
            ("/a/zookeeper_limits", op) if op == OpCode::Delete.code() => {
                self.may_lack_limits = true;
                vec![request]
            }
            ("/a/zookeeper_limits", op) if op == OpCode::Create.code() && self.may_lack_limits => {
                self.may_lack_limits = false;
                [self.recount(), vec![request]].concat()
            }
            ("/a/zookeeper_stats", op) if op == OpCode::SetData.code() => [vec![request], self.recount()].concat(),
            ("/a/zookeeper_stats", op) if op == OpCode::GetData.code() && self.may_lack_limits => {
                [self.recount(), vec![request]].concat()
            }
            _ => vec![request],
        }
    }

    /// Makes the server count the quota's nodes, by creating its stats node anew.
    fn recount(&self) -> Vec<RawRequest> {
        let [root, parent, stats] =
            ["", "/a", "/a/zookeeper_stats"].map(|part| format!("/zookeeper/quota{}{part}", self.root).into_bytes());
        let plain = |path: &[u8]| raw_request(OpCode::Create, create(path, Some(b""), AclList::OPEN.encoded(), 0));
        let delete = raw_request(OpCode::Delete, body(&stats, |out| out.extend((-1_i32).to_be_bytes())));
        vec![plain(&root), plain(&parent), delete, plain(&stats)]
    }

    /// A request that is as large as the server accepts, or one byte smaller or larger; or one that reads the data.
    fn large(&mut self) -> RawRequest {
        let path = LARGE.as_bytes();
        let letter = self.values.random.random_range(b'a'..=b'z');
        let len = self.values.one_of(&[FRAME_MAX - 1, FRAME_MAX, FRAME_MAX + 1]) - RequestHeader::LEN;
        let filled = |body: &dyn Fn(&[u8]) -> Vec<u8>| body(&vec![letter; len - body(b"").len()]);
        match self.values.random.random_range(0..5) {
            0 => raw_request(OpCode::Create, filled(&|data| create(path, Some(data), AclList::OPEN.encoded(), 0))),
            1 => self.watching(OpCode::GetData, path),
            _ => raw_request(OpCode::SetData, filled(&|data| body(path, |out| put_data(out, Some(data), -1)))),
        }
    }

    fn watching(&mut self, op: OpCode, path: &[u8]) -> RawRequest {
        let watch = self.values.random.random_ratio(2, 5);
        raw_request(op, body(path, |out| out.push(watch.into())))
    }

    /// Watches a node, changes it, and removes watches before the client has received the events.
    fn watch_and_change(&mut self) -> Vec<RawRequest> {
        let path = self.values.text_path().into_bytes();
        let with = |op, value: i32| raw_request(op, body(&path, |out| out.extend(value.to_be_bytes())));
        let watch = match self.values.random.random_range(0..3) {
            0 => raw_request(OpCode::GetData, body(&path, |out| out.push(1))),
            1 => raw_request(OpCode::GetChildren, body(&path, |out| out.push(1))),
            _ => with(OpCode::AddWatch, self.values.one_of(&[0, 1])),
        };
        let change = raw_request(OpCode::SetData, body(&path, |out| put_data(out, None, -1)));
        let removed = [1, 2, 3, 4, 5].map(|kind| with(OpCode::RemoveWatches, kind));
        let remove = self.values.one_of(&removed);
        let mut requests = vec![watch, change.clone(), remove, change, with(OpCode::Delete, -1)];
        requests.retain(|request| answers_as_3_9(self.release, request));
        requests
    }

    fn multi(&mut self) -> RawRequest {
        let mut raw = Vec::new();
        let count = self.values.random.random_range(0..5);
        for _ in 0..count {
            let path = self.values.text_path();
            let data = self.values.data();
            let acl = self.values.acl();
            let acl = AclList::from_encoded(&acl).expect("encoded here");
            let acl = if acl == AclList::NULL && !self.is_alone() { AclList::OPEN } else { acl };
            let of = PathVersion { path: &path, version: self.values.version() };
            let create = |flags| CreateRequest { path: &path, data: data.as_deref(), acl, flags };
            let flags = self.values.one_of(&[0, 0, 1, 2, 4]);
            match self.values.random.random_range(0..10) {
                0..3 => MultiOp::Create(create(flags)),
                3..4 => MultiOp::Create2(create(flags)),
                4 => MultiOp::CreateContainer(create(4)),
                5 => MultiOp::CreateTtl(create(5), 1_000_000),
                6 => MultiOp::Delete(of),
                7..9 => MultiOp::SetData(SetDataRequest { path: &path, data: data.as_deref(), version: of.version }),
                _ => MultiOp::Check(of),
            }
            .encode_into(&mut raw);
        }
        raw_request(OpCode::Multi, MultiRequest::from_encoded(count, &raw).to_vec())
    }

    fn multi_read(&mut self) -> RawRequest {
        let mut raw = Vec::new();
        let count = self.values.random.random_range(0..5);
        for _ in 0..count {
            let path = self.values.text_path();
            if self.values.random.random() { ReadOp::GetData(&path) } else { ReadOp::GetChildren(&path) }
                .encode_into(&mut raw);
        }
        raw_request(OpCode::MultiRead, MultiReadRequest::from_encoded(count, &raw).to_vec())
    }

    fn past_watches(&mut self) -> PastWatches {
        let (op, count) = match self.release {
            Release::V3_4 | Release::V3_8 => (OpCode::SetWatches, 3),
            Release::V3_9 => self.values.one_of(&[(OpCode::SetWatches, 3), (OpCode::SetWatches2, 5)]),
        };
        let list = |_| (0..self.values.random.random_range(0..3)).map(|_| self.values.text_path()).collect();
        let lists = (0..count).map(list).collect();
        PastWatches { op, behind: self.values.one_of(&[0, 2, 5, 10, 20, 50]), lists }
    }

    /// A request whose body is cut off, has an impossible length or no path, or belongs to another operation.
    fn broken(&mut self) -> RawRequest {
        if !self.is_alone() {
            return raw_request(OpCode::GetData, b"\0\0\0\x09/short".to_vec());
        }
        let (op, mut body) = self.request();
        // Apache's server uses up a zxid for a multi that cannot be decoded.
        if op == OpCode::Multi.code() {
            return raw_request(OpCode::MultiRead, body);
        }
        match self.values.random.random_range(0..5) {
            0 => (op, b"\x7f\xff\xff\xff/a".to_vec()),
            1 if OpCode::from_code(op).is_some_and(can_lack_path) => {
                (op, [[0xff; 4], [0; 4], [0; 4], [0; 4], [0; 4]].concat())
            }
            _ => {
                body.truncate(self.values.random.random_range(0..=body.len()));
                (op, body)
            }
        }
    }
}

/// Returns true if both servers refuse a missing path alike. Apache's lets clients watch it, and checks other fields
/// of some requests first.
fn can_lack_path(op: OpCode) -> bool {
    use OpCode::{AddWatch, CheckWatches, CreateContainer, CreateTtl, RemoveWatches};
    !matches!(op, AddWatch | CheckWatches | CreateContainer | CreateTtl | RemoveWatches)
}

fn raw_request(op: OpCode, body: Vec<u8>) -> RawRequest {
    (op.code(), body)
}

/// A request that sends credentials.
pub(crate) fn authentication(scheme: &str, auth: &[u8]) -> RawRequest {
    let mut packet = vec![0; 4];
    put_string(&mut packet, scheme);
    put_buffer(&mut packet, Some(auth));
    raw_request(OpCode::Auth, packet)
}

fn create(path: &[u8], data: Option<&[u8]>, acl: &[u8], flags: i32) -> Vec<u8> {
    body(path, |out| {
        put_buffer(out, data);
        out.extend(acl);
        out.extend(flags.to_be_bytes());
    })
}

fn put_data(out: &mut Vec<u8>, data: Option<&[u8]>, version: i32) {
    put_buffer(out, data);
    out.extend(version.to_be_bytes());
}

/// Encodes a path, which need not be valid UTF-8, followed by `rest`.
fn body(path: &[u8], rest: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    put_buffer(&mut out, Some(path));
    rest(&mut out);
    out
}
