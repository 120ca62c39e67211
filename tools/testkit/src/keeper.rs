//! A client that speaks the extensions of ClickHouse Keeper, and describes each reply in one line.
//!
//! A result is its operation number, and then the name of its error or its content: `502 /a`, `12 [a b] of 3`,
//! `4 NoNode`.

use crate::WAIT_MAX;
use crate::raw::RawClient;
use corral_net::client::{Session, error_name};
use corral_proto::keeper::{
    Batch, CREATE_IF_NOT_EXISTS, FEATURE_FLAGS_PATH, FILTERED_LIST, LIST_WITH_STAT_AND_DATA, ListFilter, OpResult,
    Operation, Read, ReadKind, Write,
};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch};
use corral_proto::response::Response;
use corral_proto::{
    AclList, ConnectRequest, Decoder, Jute, JuteError, OpCode, ReplyHeader, Request, RequestHeader, Stat, WatcherEvent,
    Xid,
};
use std::net::SocketAddr;

/// The flags of a member whose leader supports the write extensions, and of one whose leader does not.
pub const ALL_FLAGS: &[u8] = &[0xfe, 0xe2, 0, 0, 0, 0, 0, 0];
pub const READ_FLAGS: &[u8] = &[0xc4, 0x22, 0, 0, 0, 0, 0, 0];

pub fn absent(path: &str) -> Write<'_> {
    Write::CheckNotExists(PathVersion { path, version: -1 })
}

pub fn ensure(path: &str, flags: i32) -> Write<'_> {
    Write::CreateIfNotExists(CreateRequest { path, data: Some(b"x"), acl: AclList::OPEN, flags })
}

pub fn remove(path: &str, limit: u32) -> Write<'_> {
    Write::RemoveRecursive { path, limit }
}

pub fn try_remove(path: &str, version: i32) -> Write<'_> {
    Write::TryRemove(PathVersion { path, version })
}

pub fn read(kind: ReadKind, path: &str) -> Read<'_> {
    Read { kind, path, watch: false }
}

pub fn list(filter: ListFilter, path: &str) -> Read<'_> {
    read(ReadKind::FilteredList(filter), path)
}

/// A request without its xid. The operation number need not be valid.
#[derive(Clone)]
pub struct EncodedRequest {
    pub op: i32,
    pub body: Vec<u8>,
}

impl EncodedRequest {
    fn standard(request: &Request<'_>) -> EncodedRequest {
        EncodedRequest { op: request.op().code(), body: request.to_vec() }
    }

    fn frame(&self, xid: Xid) -> Vec<u8> {
        [&RequestHeader { xid, op: self.op }.to_vec()[..], &self.body].concat()
    }
}

/// Encodes an operation as a request of its own.
pub fn encoded<'a>(operation: &impl Operation<'a>) -> EncodedRequest {
    let mut body = Vec::new();
    operation.encode_body(&mut body);
    EncodedRequest { op: operation.number(), body }
}

/// A connection with a session.
pub struct KeeperClient {
    raw: RawClient,
    xid: i32,
    /// The watch events so far, as in `NodeDeleted /a`.
    pub events: Vec<String>,
}

impl KeeperClient {
    /// Opens a session, also on a read-only server.
    pub fn connect(address: SocketAddr) -> KeeperClient {
        KeeperClient::try_connect(address).expect("the server opens a session")
    }

    /// The same, or `None` if the server does not serve.
    pub fn try_connect(address: SocketAddr) -> Option<KeeperClient> {
        let mut raw = RawClient::connect(address).ok()?;
        let session = Session::new(WAIT_MAX);
        raw.handshake(&ConnectRequest { read_only: Some(true), ..session.connect_request() }).ok()?;
        Some(KeeperClient { raw, xid: 0, events: Vec::new() })
    }

    /// Sends all requests at once. Returns the error code and the body of each reply, up to the end of the connection.
    pub fn exchange(&mut self, requests: &[EncodedRequest]) -> Vec<(i32, Vec<u8>)> {
        let xids = self.xid + 1..=self.xid + requests.len() as i32;
        self.xid = *xids.end();
        let frames = xids.clone().zip(requests).map(|(xid, request)| request.frame(Xid(xid)));
        // If the server closes the connection, the next read shows that.
        let _ = self.raw.send(frames);

        let reply = |xid| loop {
            let frame = self.raw.receive().ok()?;
            let d = &mut Decoder::new(&frame);
            let header = ReplyHeader::decode(d).expect("a reply has a header");
            if header.xid != Xid::NOTIFICATION {
                assert_eq!(header.xid, Xid(xid));
                return Some((header.error, d.rest().to_vec()));
            }
            let event = WatcherEvent::decode(d).expect("an event");
            self.events.push(format!("{:?} {}", event.kind, event.path));
        };
        xids.map_while(reply).collect()
    }

    /// Sends a request, and does not read its reply.
    pub fn send(&mut self, request: &EncodedRequest) {
        self.raw.send([request.frame(Xid(0))]).expect("the connection is open");
    }

    /// Sends all requests at once, and describes their replies.
    pub fn pipeline(&mut self, requests: &[EncodedRequest]) -> Vec<String> {
        let describe_reply = |error: &i32, body: &[u8], op: &i32| {
            let d = &mut Decoder::new(body);
            let line = match (*op, OpCode::from_code(*op)) {
                _ if *error != 0 => error_name(*error).to_owned(),
                (_, Some(OpCode::Multi | OpCode::MultiRead)) => {
                    let results = OpResult::decode_all(d).expect("valid results");
                    results.iter().map(describe_result).collect::<Vec<_>>().join(", ")
                }
                (FILTERED_LIST, _) => describe(&Response::decode(OpCode::GetChildren2, d).expect("a list")),
                (LIST_WITH_STAT_AND_DATA, _) => describe_detailed_list(d).expect("a list with details"),
                (CREATE_IF_NOT_EXISTS, _) => describe(&Response::decode(OpCode::Create, d).expect("a path")),
                (_, Some(op)) => describe(&Response::decode(op, d).expect("a valid body")),
                (_, None) => describe(&Response::Empty),
            };
            assert!(d.is_empty(), "{line} is followed by {:?}", d.rest());
            line
        };

        self.exchange(requests)
            .iter()
            .zip(requests)
            .map(|((error, body), request)| describe_reply(error, body, &request.op))
            .collect()
    }

    fn request(&mut self, request: EncodedRequest) -> String {
        self.pipeline(&[request]).pop().unwrap_or_else(|| "closed".to_owned())
    }

    pub fn standard(&mut self, request: Request<'_>) -> String {
        self.request(EncodedRequest::standard(&request))
    }

    pub fn single<'a>(&mut self, operation: impl Operation<'a>) -> String {
        self.request(encoded(&operation))
    }

    pub fn multi(&mut self, writes: &[Write<'_>]) -> String {
        self.request(EncodedRequest { op: OpCode::Multi.code(), body: Batch::encode(writes) })
    }

    pub fn multi_read(&mut self, reads: &[Read<'_>]) -> String {
        self.request(EncodedRequest { op: OpCode::MultiRead.code(), body: Batch::encode(reads) })
    }

    /// Reads the feature flags, as ClickHouse does after it has connected. Empty if there is no such node.
    pub fn flags(&mut self) -> Vec<u8> {
        self.try_flags().expect("the server replies")
    }

    /// The same, or `None` if the connection is closed.
    pub fn try_flags(&mut self) -> Option<Vec<u8>> {
        let request = Request::GetData(PathWatch { path: FEATURE_FLAGS_PATH, watch: false });
        let (_, body) = self.exchange(&[EncodedRequest::standard(&request)]).pop()?;
        Some(Decoder::new(&body).buffer().ok().flatten().unwrap_or_default().to_vec())
    }
}

fn describe_result(result: &OpResult<'_>) -> String {
    let content = if result.error == 0 { describe(&result.body) } else { error_name(result.error).to_owned() };
    format!("{} {content}", result.op)
}

fn describe_detailed_list(d: &mut Decoder<'_>) -> Result<String, JuteError> {
    let mut words = vec![describe(&Response::decode(OpCode::GetChildren2, d)?)];
    for _ in 0..d.int()? {
        words.push(describe(&Response::Stat(Stat::decode(d)?)));
    }
    for _ in 0..d.int()? {
        words.push(describe(&Response::Data(d.buffer()?, Stat::default())));
    }
    Ok(words.join(" "))
}

fn describe(body: &Response<'_>) -> String {
    match body {
        Response::Path(path) | Response::PathStat(path, _) => (*path).to_owned(),
        Response::Stat(stat) => format!("v{}", stat.version),
        Response::Data(data, _) => String::from_utf8_lossy(data.unwrap_or_default()).into_owned(),
        Response::Children(names) | Response::ChildrenStat(names, _) => {
            let mut names: Vec<&str> = names.iter().collect();
            names.sort_unstable();
            let all = if let Response::ChildrenStat(_, stat) = body {
                format!(" of {}", stat.num_children)
            } else {
                String::new()
            };
            format!("[{}]{all}", names.join(" "))
        }
        _ => "ok".to_owned(),
    }
}

/// Uses every write extension at a member that offers them. It leaves `root`, with a child.
pub fn check_writes(address: SocketAddr, root: &str) {
    let mut client = KeeperClient::connect(address);
    assert_eq!(client.flags(), ALL_FLAGS, "{address}");
    let [a, b, c] = ["a", "a/b", "c"].map(|name| format!("{root}/{name}"));
    assert_eq!(client.single(ensure(root, 0)), root);
    assert_eq!(client.single(ensure(root, 0)), root);
    assert_eq!(client.multi(&[absent(&a), ensure(&a, 0), ensure(&b, 1)]), format!("501 ok, 502 {a}, 502 {b}"));
    assert_eq!(client.single(remove(root, 2)), "NotEmpty");
    assert_eq!(client.multi(&[remove(&a, 2), absent(root)]), "-1 ok, -1 NodeExists");
    assert_eq!(client.multi(&[remove(&c, 1), remove(&a, 2), ensure(&c, 0)]), format!("503 ok, 503 ok, 502 {c}"));
    let any_stat = Write::CheckStat(PathVersion { path: &c, version: 0 }, &[0xff; Stat::LEN]);
    let writes = [any_stat, ensure(&a, 0), try_remove(&a, 0), try_remove(root, -1)];
    assert_eq!(client.multi(&writes), format!("504 ok, 502 {a}, 505 ok, 505 ok"));
    assert_eq!(client.single(list(ListFilter::Persistent, root)), "[c] of 1");
}

/// Checks that a member offers and executes the read extensions, and answers the others as ZooKeeper does.
pub fn check_only_reads(address: SocketAddr) {
    let mut client = KeeperClient::connect(address);
    assert_eq!(client.flags(), READ_FLAGS, "{address}");
    let reads = [read(ReadKind::Exists, "/missing"), list(ListFilter::Persistent, "/zookeeper")];
    assert_eq!(client.multi_read(&reads), "3 NoNode, 12 [config quota] of 2");
    assert_eq!(client.multi(&[absent("/missing")]), "MarshallingError");
    assert_eq!(client.single(remove("/missing", 1)), "Unimplemented");
}
