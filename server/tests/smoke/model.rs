//! A model of a part of the tree to which only one client writes. It predicts every field of every node after
//! each write.
//!
//! **Not here**: the client that writes and compares ([`super::storm`]).

use corral_engine::Tree;
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::acl::AclList;
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, Request, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::stat::Stat;
use corral_proto::{ErrorCode, MultiOp, MultiRequest, SessionId, Zxid};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::collections::BTreeMap;

/// What the model knows of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    data: Vec<u8>,
    version: i32,
    cversion: i32,
    children: i32,
    owner: SessionId,
    czxid: Zxid,
    mzxid: Zxid,
    pzxid: Zxid,
}

impl Node {
    pub(crate) fn new(data: &[u8], stat: &Stat) -> Node {
        assert_eq!((stat.data_length as usize, stat.aversion), (data.len(), 0));
        Node {
            data: data.to_vec(),
            version: stat.version,
            cversion: stat.cversion,
            children: stat.num_children,
            owner: stat.ephemeral_owner,
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
        }
    }

    /// The number of children ever created. It numbers sequential children.
    fn created(&self) -> i32 {
        (self.cversion + self.children) / 2
    }
}

/// Nodes by their paths.
pub(crate) type Nodes = BTreeMap<String, Node>;

/// One write.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    Create { path: String, data: Vec<u8>, flags: i32 },
    Delete { path: String },
    Set { path: String, data: Vec<u8> },
    Multi(Vec<Op>),
    CloseSession,
}

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

/// Returns the nodes after a write, or `None` if the server must refuse the write.
pub(crate) fn expected_after(nodes: &Nodes, op: &Op, session: SessionId, zxid: Zxid) -> Option<Nodes> {
    let mut nodes = nodes.clone();
    apply(&mut nodes, op, session, zxid).then_some(nodes)
}

fn apply(nodes: &mut Nodes, op: &Op, session: SessionId, zxid: Zxid) -> bool {
    match op {
        Op::Create { path, data, flags } => {
            let Some(parent) = nodes.get_mut(parent(path)) else { return false };
            let number = format!("{:010}", parent.created());
            let path = if flags & SEQUENTIAL == 0 { path.clone() } else { format!("{path}{number}") };
            if parent.owner != SessionId::NONE || nodes.contains_key(&path) {
                return false;
            }
            let parent = nodes.get_mut(self::parent(&path)).expect("looked at just now");
            parent.cversion += 1;
            parent.children += 1;
            parent.pzxid = zxid;
            let owner = if flags & EPHEMERAL == 0 { SessionId::NONE } else { session };
            let node = Node {
                data: data.clone(),
                version: 0,
                cversion: 0,
                children: 0,
                owner,
                czxid: zxid,
                mzxid: zxid,
                pzxid: zxid,
            };
            nodes.insert(path, node);
            true
        }
        Op::Delete { path } => {
            if nodes.get(path).is_none_or(|node| node.children > 0) {
                return false;
            }
            nodes.remove(path);
            if let Some(parent) = nodes.get_mut(parent(path)) {
                parent.cversion += 1;
                parent.children -= 1;
                parent.pzxid = zxid;
            }
            true
        }
        Op::Set { path, data } => {
            let Some(node) = nodes.get_mut(path) else { return false };
            node.data = data.clone();
            node.version += 1;
            node.mzxid = zxid;
            true
        }
        Op::Multi(ops) => ops.iter().all(|op| apply(nodes, op, session, zxid)),
        Op::CloseSession => {
            let owned: Vec<_> =
                nodes.iter().filter(|(_, node)| node.owner == session).map(|(path, _)| path.clone()).collect();
            owned.into_iter().all(|path| apply(nodes, &Op::Delete { path }, session, zxid))
        }
    }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').expect("absolute").0
}

/// Chooses a random write. The server may have to refuse it.
pub(crate) fn choose(nodes: &Nodes, random: &mut SmallRng) -> Op {
    let one = |random: &mut SmallRng| {
        let path = nodes.keys().nth(random.random_range(0..nodes.len())).expect("the root is always there").clone();
        let len = if random.random_ratio(1, 20) { 4000 } else { random.random_range(0..60) };
        let data = vec![random.random(); len];
        let crowded = nodes.len() > 60;
        match random.random_range(0..10) {
            0..=3 if !crowded => {
                let number = random.random_range(0..12);
                let flags = random.random_range(0..=3);
                let path = if flags & SEQUENTIAL == 0 { format!("{path}/n{number}") } else { format!("{path}/s") };
                Op::Create { path, data, flags }
            }
            // The root is never deleted.
            0..=6 if !parent(&path).is_empty() => Op::Delete { path },
            _ => Op::Set { path, data },
        }
    };

    match random.random_range(0..100) {
        0 => Op::CloseSession,
        1..20 => Op::Multi((0..random.random_range(1..5)).map(|_| one(random)).collect()),
        _ => one(random),
    }
}

/// Sends a write. Returns the zxid of its txn, or `None` if the server refused it.
pub(crate) fn send_write(client: &mut BlockingClient, op: &Op) -> Result<Option<Zxid>, ClientError> {
    let mut raw = Vec::new();
    let request = match op {
        Op::Create { path, data, flags } => Request::Create(creation(path, data, *flags)),
        Op::Delete { path } => Request::Delete(PathVersion { path, version: -1 }),
        Op::Set { path, data } => Request::SetData(SetDataRequest { path, data: Some(data), version: -1 }),
        Op::CloseSession => Request::CloseSession,
        Op::Multi(ops) => {
            for op in ops {
                match op {
                    Op::Create { path, data, flags } => MultiOp::Create(creation(path, data, *flags)),
                    Op::Delete { path } => MultiOp::Delete(PathVersion { path, version: -1 }),
                    Op::Set { path, data } => MultiOp::SetData(SetDataRequest { path, data: Some(data), version: -1 }),
                    Op::Multi(_) | Op::CloseSession => panic!("a multi cannot contain this"),
                }
                .encode_into(&mut raw);
            }
            Request::Multi(MultiRequest::from_encoded(ops.len(), &raw))
        }
    };

    let mut answer = None;
    client.pipeline(&[request], |_, header, body| {
        // A refused multi has no error in its header. Its first result is the error.
        let first_error = matches!(op, Op::Multi(_)) && body[..4] == (-1i32).to_be_bytes();
        answer = (header.error == 0 && !first_error).then_some(header.zxid);
    })?;
    Ok(answer)
}

fn creation<'a>(path: &'a str, data: &'a [u8], flags: i32) -> CreateRequest<'a> {
    CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags }
}

/// Reads the nodes at and below `root` from a server.
pub(crate) fn served(client: &mut BlockingClient, root: &str) -> Nodes {
    let mut nodes = Nodes::new();
    let mut todo = vec![root.to_owned()];
    while let Some(path) = todo.pop() {
        let watch = PathWatch { path: &path, watch: false };
        match client.request(&Request::GetData(watch)) {
            Ok(Response::Data(data, stat)) => nodes.insert(path.clone(), Node::new(data.unwrap_or_default(), &stat)),
            Err(error) if error.code() == Some(ErrorCode::NoNode) && path == root => return nodes,
            other => panic!("{path}: {other:?}"),
        };
        match client.request(&Request::GetChildren(watch)) {
            Ok(Response::Children(names)) => todo.extend(names.iter().map(|name| format!("{path}/{name}"))),
            other => panic!("{path}: {other:?}"),
        }
    }
    nodes
}

/// Returns the nodes at and below `root` in a tree.
pub(crate) fn restored(tree: &Tree, root: &str) -> Nodes {
    let mut nodes = Nodes::new();
    tree.walk(0, usize::MAX, |path, image| {
        if path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
            let stat = tree.stat(tree.find(path).expect("the walk found this path"));
            nodes.insert(path.to_owned(), Node::new(image.data.unwrap_or_default(), &stat));
        }
        true
    });
    nodes
}

/// The same nodes with all zxids blanked, for a last write whose zxid is not known.
pub(crate) fn without_zxids(nodes: &Nodes) -> Nodes {
    let blank = |node: &Node| Node { czxid: Zxid::ZERO, mzxid: Zxid::ZERO, pzxid: Zxid::ZERO, ..node.clone() };
    nodes.iter().map(|(path, node)| (path.clone(), blank(node))).collect()
}
