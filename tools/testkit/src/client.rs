//! Common requests of a client.

use crate::{WAIT_MAX, eventually};
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError, Session, four_letter_word};
use corral_proto::acl::AclList;
use corral_proto::request::{CreateRequest, PathWatch, Request, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Stat};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a client waits for a reply before it tries another server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Opens a new session with the first of these servers that accepts one.
pub fn connect<E: Clone + Into<Endpoint>>(servers: &[E]) -> BlockingClient {
    let mut turn = servers.iter().cycle();
    eventually("a server takes a new session", || {
        let server = turn.next().expect("there are servers").clone();
        BlockingClient::connect(server, Session::new(Duration::from_secs(20)), REQUEST_TIMEOUT).ok()
    })
}

pub fn metric(address: SocketAddr, name: &str) -> f64 {
    let mntr = four_letter_word(address, "mntr", WAIT_MAX).expect("the server answers");
    let line = mntr.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
    line.unwrap_or_else(|| panic!("{name} is missing: {mntr}")).parse().expect("a number")
}

pub fn create(client: &mut BlockingClient, path: &str, data: &[u8]) -> Result<(), ClientError> {
    let create = CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags: 0 };
    client.request(&Request::Create(create)).map(drop)
}

/// Creates the nodes `{prefix}0`, `{prefix}1` and so on. Each write waits for the previous one.
#[track_caller]
pub fn create_nodes(client: &mut BlockingClient, prefix: &str, count: usize, data: &[u8]) {
    for number in 0..count {
        create(client, &format!("{prefix}{number}"), data).expect("the node is created");
    }
}

/// Checks that the nodes of [`create_nodes`] exist.
#[track_caller]
pub fn assert_nodes(client: &mut BlockingClient, prefix: &str, count: usize) {
    for number in 0..count {
        let path = format!("{prefix}{number}");
        assert!(get(client, &path).is_some(), "{path} is lost");
    }
}

/// Creates many nodes, with up to 1000 requests in flight on one connection.
pub fn create_many(client: &mut BlockingClient, paths: &[String], flags: i32) {
    for some in paths.chunks(1000) {
        let create = |path| CreateRequest { path, data: Some(b"x"), acl: AclList::OPEN, flags };
        let requests: Vec<Request<'_>> = some.iter().map(|path| Request::Create(create(path))).collect();
        client.pipeline(&requests, |_, header, _| assert_eq!(header.error, 0)).expect("the nodes are created");
    }
}

pub fn set(client: &mut BlockingClient, path: &str, data: &[u8]) -> Result<(), ClientError> {
    client.request(&Request::SetData(SetDataRequest { path, data: Some(data), version: -1 })).map(drop)
}

/// Returns the data of the node at `path`, or `None` if there is no such node.
pub fn get(client: &mut BlockingClient, path: &str) -> Option<Vec<u8>> {
    match client.request(&Request::GetData(PathWatch { path, watch: false })) {
        Ok(Response::Data(data, _)) => Some(data.unwrap_or_default().to_vec()),
        Ok(other) => panic!("{other:?}"),
        Err(error) => {
            assert_eq!(error.code(), Some(ErrorCode::NoNode), "{error}");
            None
        }
    }
}

/// A node as a client sees it.
pub type Node = (Option<Vec<u8>>, Stat);

/// Reads all nodes of a server, except `/zookeeper`, whose contents differ from server to server.
pub fn dump(address: SocketAddr) -> BTreeMap<String, Node> {
    let mut client = connect(&[address]);
    with_retries(&mut client, |client| client.request(&Request::Sync(Some("/"))).map(drop));
    let mut tree = BTreeMap::new();
    let mut todo = vec!["/".to_owned()];
    while let Some(path) = todo.pop() {
        let (node, children) = with_retries(&mut client, |client| read_node(client, &path));
        let prefix = if path == "/" { "" } else { &path };
        todo.extend(children.iter().filter(|name| *name != "zookeeper").map(|name| format!("{prefix}/{name}")));
        tree.insert(path, node);
    }
    tree
}

/// Repeats requests that an election has cut off, with a new session. Apache 3.8.0 may also forget the request of an
/// only client until another one arrives (ZOOKEEPER-4537). Our server has no such excuse.
fn with_retries<T>(client: &mut BlockingClient, send: impl Fn(&mut BlockingClient) -> Result<T, ClientError>) -> T {
    eventually("the server answers", || {
        let error = match send(client) {
            Ok(answer) => return Some(answer),
            Err(error) => error,
        };
        assert_eq!(error.code(), None, "{error}");
        if matches!(error, ClientError::TimedOut { .. }) {
            let reply = four_letter_word(client.address(), "srvr", WAIT_MAX).expect("the server replies");
            assert!(!reply.contains("-corral-"), "{error}: {reply}");
        }
        *client = connect(&[client.address()]);
        None
    })
}

/// A node, and the names of its children.
fn read_node(client: &mut BlockingClient, path: &str) -> Result<(Node, Vec<String>), ClientError> {
    let watched = PathWatch { path, watch: false };
    let children = match client.request(&Request::GetChildren(watched))? {
        Response::Children(names) => names.iter().map(str::to_owned).collect(),
        other => panic!("{path}: {other:?}"),
    };
    match client.request(&Request::GetData(watched))? {
        Response::Data(data, stat) => Ok(((data.map(<[u8]>::to_vec), stat), children)),
        other => panic!("{path}: {other:?}"),
    }
}
