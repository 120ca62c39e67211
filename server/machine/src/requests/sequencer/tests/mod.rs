//! Tests of the sequencer: the tables of the protocol reference, and the property that a result does not depend
//! on the number of outstanding txns.
//!
//! [`line()`] turns a txn into one line for comparison. Examples: `create /a #1` (the number is how many
//! children the parent has ever had), `delete /a`, `set /a v1`, `acl /a v1`, `close /a /b`, `check /a`. The
//! parts of a multi are in brackets, and an error is its name. A txn stays outstanding until the test applies
//! it.
//!
//! **Not here**: whether the session may send requests at all, and the order of replies (the replica and the
//! worker).

use super::*;
use crate::requests::answer::build_reply;
use corral_engine::tree::NodeId;
use corral_proto::acl::encode_acls;
use corral_proto::request::{CreateRequest, SetAclRequest, SetDataRequest};
use corral_proto::{Acl, Jute, MultiOp, MultiRequest, Request, Stat, TxnEntry, TxnHeader, Xid};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use std::collections::VecDeque;

mod checks;
mod growth;
mod keeper;
mod outstanding;
mod properties;
mod quotas;

const US: SessionId = SessionId(0x51);
const THEM: SessionId = SessionId(0x52);
const TTL: SequencerOptions = SequencerOptions {
    ttl_nodes: true,
    digests: true,
    enforces_quotas: false,
    keeper_extensions: true,
    removal_bytes_max: 1 << 20,
};

/// An ACL that is always invalid, because its scheme is unknown.
const BAD: &[u8] = b"\0\0\0\x01\0\0\0\x1f\0\0\0\x06nobody\0\0\0\x03u:p";

/// A sequencer, a tree, and the outstanding txns between them.
struct Rig {
    tree: Tree,
    sequencer: Sequencer,
    /// The identities of the client that sends the requests.
    who: Identities,
    decided: i64,
    outstanding: VecDeque<Vec<u8>>,
}

impl Rig {
    fn new() -> Rig {
        Rig::with(TTL)
    }

    fn with(options: SequencerOptions) -> Rig {
        Rig {
            tree: Tree::new(1),
            sequencer: Sequencer::new(AccessOptions::default(), options),
            who: Identities::NOBODY,
            decided: 0,
            outstanding: VecDeque::new(),
        }
    }

    /// Sequences a request from its encoded body and returns the log entry.
    fn entry(&mut self, session: SessionId, op: OpCode, body: &[u8]) -> Vec<u8> {
        let mut decoded = PreparedWrites::default();
        let shape = decoded.decode(op, body, usize::MAX).shape.unwrap();
        self.sequence(session, decoded.sole_request(shape, body))
    }

    fn sequence(&mut self, session: SessionId, write: PreparedWrite<'_>) -> Vec<u8> {
        self.decided += 1;
        let zxid = Zxid(self.decided);
        let header = TxnHeader { session, cxid: Xid(1), zxid, time_ms: 1000 + self.decided };
        let context = TxnContext { zxid, time_ms: header.time_ms, session, identities: &self.who };

        let entry = self
            .sequencer
            .sequence(&self.tree, context, write, |txn, digest| TxnEntry { header, txn, digest }.to_vec());
        self.outstanding.push_back(entry.clone());
        entry
    }

    fn raw(&mut self, session: SessionId, op: OpCode, body: &[u8]) -> String {
        let entry = self.entry(session, op, body);
        line(&TxnEntry::decode(&entry).unwrap().txn)
    }

    fn by(&mut self, session: SessionId, request: Request<'_>) -> String {
        self.raw(session, request.op(), &request.to_vec())
    }

    /// Sequences a request of our own session [`US`].
    fn request(&mut self, request: Request<'_>) -> String {
        self.by(US, request)
    }

    fn multi(&mut self, ops: &[MultiOp<'_>]) -> String {
        self.raw(US, OpCode::Multi, &multi(ops))
    }

    /// Applies the oldest outstanding txn. Returns the error code and the reply body for its client.
    fn apply_one(&mut self) -> Option<(i32, Vec<u8>)> {
        let bytes = self.outstanding.pop_front()?;
        let (entry, parts) = TxnEntry::decode_with_parts(&bytes).unwrap();
        let plan = self.sequencer.outstanding().plan(entry.header.zxid);
        let applied = self.tree.apply_planned(&entry, &parts, plan, None);
        self.sequencer.applied(entry.header.zxid);

        assert_eq!(
            entry.digest.is_none(),
            matches!(entry.txn, Txn::Error(_)),
            "every txn that changes the tree has a digest"
        );
        assert!(entry.digest.is_none_or(|digest| digest == self.tree.digest()), "the sequencer knew the digest");

        // Panics if the result of the tree does not fit the txn.
        let (error, body) = build_reply(&entry.txn, &parts, &applied);
        Some((error, body.to_vec()))
    }

    fn apply(&mut self) {
        while self.apply_one().is_some() {}
    }

    /// Applies a txn that this sequencer has not made.
    fn apply_foreign(&mut self, txn: Txn<'_>) {
        self.decided += 1;
        let header = TxnHeader { session: US, cxid: Xid(1), zxid: Zxid(self.decided), time_ms: 0 };
        self.tree.apply(&TxnEntry { header, txn, digest: None }, None);
    }

    fn stat(&self, path: &str) -> Stat {
        self.tree.stat(self.tree.find(path).unwrap())
    }

    /// A tree in which each check can fail, with all its txns still outstanding. Every client may do everything
    /// with `/open`, which has a child. `/locked` allows only reads, and `/blind` only writes. `/old` was set
    /// three times. `/mine` and `/shut` are ephemeral nodes of [`US`].
    fn furnished() -> Rig {
        let mut rig = Rig::new();
        for path in ["/open", "/open/kid", "/locked", "/locked/kid", "/blind", "/old"] {
            assert!(rig.request(create(path, 0)).starts_with("create "), "{path}");
        }
        for version in 1..=3 {
            assert_eq!(rig.request(set("/old", -1)), format!("set /old v{version}"));
        }

        assert_eq!(rig.request(set_acl("/locked", AclList::READ_ONLY, 0)), "acl /locked v1");
        let blind = world(&[perms::WRITE]);
        assert_eq!(rig.request(set_acl("/blind", AclList::from_encoded(&blind).unwrap(), 0)), "acl /blind v1");

        assert_eq!(rig.request(create("/mine", 1)), "create /mine #5 ephemeral");
        assert_eq!(rig.request(create_with("/shut", AclList::READ_ONLY, 1)), "create /shut #6 ephemeral");
        rig
    }
}

/// Runs `row` against the furnished tree twice: while all txns are outstanding, and after they are applied.
/// Every request in `row` must be refused, so that it does not change the tree for the next one.
fn both_ways(row: impl Fn(&mut Rig)) {
    let mut rig = Rig::furnished();
    row(&mut rig);
    rig.apply();
    row(&mut rig);

    let expected = {
        let mut fresh = Rig::furnished();
        fresh.apply();
        contents(&fresh.tree)
    };
    rig.apply();
    assert_eq!(contents(&rig.tree), expected, "a refused request changes nothing");
}

fn enforcing() -> Rig {
    Rig::with(SequencerOptions { enforces_quotas: true, ..TTL })
}

/// Creates the nodes of a quota, and leaves their txns outstanding.
fn set_quota(rig: &mut Rig, path: &str, limits: &str) {
    for (name, data) in [("", ""), ("/zookeeper_limits", limits), ("/zookeeper_stats", "")] {
        rig.request(with_data(&format!("/zookeeper/quota{path}{name}"), data.as_bytes(), 0));
    }
}

fn line(txn: &Txn<'_>) -> String {
    let created = |kind: &str, create: &CreateTxn<'_>| {
        let ephemeral = if create.ephemeral { " ephemeral" } else { "" };
        format!("{kind} {} #{}{ephemeral}", create.path, create.parent_cversion)
    };
    match txn {
        Txn::Create(create) => created("create", create),
        Txn::Create2(create) => created("create2", create),
        Txn::Delete { path } => format!("delete {path}"),
        Txn::SetData { path, version, .. } => format!("set {path} v{version}"),
        Txn::Reconfig { .. } => panic!("only Apache's leaders create this txn"),
        Txn::SetAcl { path, version, .. } => format!("acl {path} v{version}"),
        Txn::CreateSession { timeout_ms } => format!("session {timeout_ms}"),
        Txn::CloseSession { paths } => {
            paths.expect("the txn lists its paths").iter().fold("close".to_owned(), |line, path| line + " " + path)
        }
        Txn::Check(check) => format!("check {}", check.path),
        Txn::Error(0) => "Ok".to_owned(),
        Txn::Error(code) => format!("{:?}", ErrorCode::from_code(*code).expect("an error code of the protocol")),
        Txn::CreateContainer(create) => created("container", create),
        Txn::CreateTtl(create, ttl_ms) => created("ttl", create) + &format!(" {ttl_ms} ms"),
        Txn::DeleteContainer { path } => format!("reap {path}"),
        Txn::Multi(parts) => format!("[{}]", parts.iter().map(|part| line(&part)).collect::<Vec<_>>().join(", ")),
    }
}

/// An ACL with one entry for `world:anyone` for each of these permissions.
fn world(perms: &[i32]) -> Vec<u8> {
    encode_acls(perms.iter().map(|perms| Acl { perms: *perms, scheme: Some("world"), id: Some("anyone") }))
}

fn acl(bytes: &[u8]) -> AclList<'_> {
    AclList::from_encoded(bytes).unwrap()
}

fn creation<'a>(path: &'a str, acl: AclList<'a>, flags: i32) -> CreateRequest<'a> {
    CreateRequest { path, data: Some(b"x"), acl, flags }
}

fn create_with<'a>(path: &'a str, acl: AclList<'a>, flags: i32) -> Request<'a> {
    Request::Create(creation(path, acl, flags))
}

fn create(path: &str, flags: i32) -> Request<'_> {
    create_with(path, AclList::OPEN, flags)
}

fn with_data<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Request<'a> {
    Request::Create(CreateRequest { data: Some(data), ..creation(path, AclList::OPEN, flags) })
}

fn delete(path: &str, version: i32) -> Request<'_> {
    Request::Delete(PathVersion { path, version })
}

fn set(path: &str, version: i32) -> Request<'_> {
    Request::SetData(SetDataRequest { path, data: Some(b"y"), version })
}

fn set_acl<'a>(path: &'a str, acl: AclList<'a>, version: i32) -> Request<'a> {
    Request::SetAcl(SetAclRequest { path, acl, version })
}

/// The same request as an operation of a multi.
fn part(request: Request<'_>) -> MultiOp<'_> {
    match request {
        Request::Create(request) => MultiOp::Create(request),
        Request::Create2(request) => MultiOp::Create2(request),
        Request::CreateContainer(request) => MultiOp::CreateContainer(request),
        Request::CreateTtl(request, ttl_ms) => MultiOp::CreateTtl(request, ttl_ms),
        Request::Delete(request) => MultiOp::Delete(request),
        Request::SetData(request) => MultiOp::SetData(request),
        request => panic!("{request:?} cannot be in a multi"),
    }
}

fn check(path: &str, version: i32) -> MultiOp<'_> {
    MultiOp::Check(PathVersion { path, version })
}

fn multi(ops: &[MultiOp<'_>]) -> Vec<u8> {
    MultiRequest::encode(ops)
}

type Contents = (String, Stat, Option<Vec<u8>>, Vec<u8>);

/// All nodes of a tree, sorted by path.
fn contents(tree: &Tree) -> Vec<Contents> {
    let mut found = Vec::new();
    let mut ahead = vec!["/".to_owned()];
    while let Some(path) = ahead.pop() {
        let id: NodeId = tree.find(&path).unwrap();
        let mut names = Vec::new();
        let count = tree.children(id, &mut names);
        let base = if path == "/" { "" } else { &path };
        ahead.extend(StrList::from_encoded(count, &names).iter().map(|name| format!("{base}/{name}")));
        found.push((path, tree.stat(id), tree.data(id).map(<[u8]>::to_vec), tree.acl(id).encoded().to_vec()));
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}
