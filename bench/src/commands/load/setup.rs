//! Creates the nodes of a run, and removes whole trees of nodes.
//!
//! Requests go out in batches on one blocking connection. They do not use multi, because not every server of
//! this protocol has it.
//!
//! **Invariant**: a batch fits into the socket buffers of both sides, so client and server cannot block each
//! other.
//!
//! **Not here**: the names ([`super::workload`]), which nodes may be removed ([`super::claim`]).

use super::ownership::marker;
use super::progress::Progress;
use super::workload::Workload;
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Jute, Request};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const BATCH_REQUESTS: usize = 256;
const BATCH_BYTES: usize = 128 << 10;
/// The number of paths that are in memory while a tree is filled.
const CHUNK: usize = 8 * BATCH_REQUESTS;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout of the sessions that create and remove nodes.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the nodes could not be created or removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("interrupted")]
    Interrupted,
}

/// Connects to the first host that replies, to create or continue `session`.
pub(crate) fn connect(hosts: &[Endpoint], session: Session) -> Result<BlockingClient, ClientError> {
    let mut failed = None;
    for host in hosts {
        match BlockingClient::connect(host, session, TIMEOUT) {
            Ok(client) => return Ok(client),
            Err(error @ ClientError::SessionExpired { .. }) => return Err(error),
            Err(error) => failed = Some(error),
        }
    }
    Err(failed.expect("there is at least one host"))
}

/// Connects in a new session. Authenticates as `identity` (`user:password`) if it is given.
pub(crate) fn connect_as(hosts: &[Endpoint], identity: Option<&str>) -> Result<BlockingClient, ClientError> {
    let mut client = connect(hosts, Session::new(SESSION_TIMEOUT))?;
    if let Some(identity) = identity {
        client.request(&Request::Auth { scheme: Some("digest"), auth: Some(identity.as_bytes()) })?;
    }
    Ok(client)
}

/// Creates the nodes that the workload needs for this number of connections.
pub(crate) fn create_nodes(
    hosts: &[Endpoint],
    workload: &Workload,
    connections: usize,
    progress: &Progress,
    stop: &AtomicBool,
) -> Result<(), SetupError> {
    progress.expect(workload.keys());
    progress.phase("setup", format!("creating {} nodes below {}", workload.keys(), workload.root()));
    let mut client = connect_as(hosts, workload.identity())?;
    client.request(&workload.create(workload.root(), marker(workload.root()).as_bytes()))?;
    let mut nodes = workload.nodes(connections).peekable();
    while nodes.peek().is_some() {
        let chunk: Vec<(String, &[u8])> = nodes.by_ref().take(CHUNK).collect();
        in_batches(&mut client, stop, chunk.len(), |index| workload.create(&chunk[index].0, chunk[index].1), &[])?;
        progress.advance(chunk.len());
    }
    Ok(client.close()?)
}

/// Sets `path` to long values until the servers have logged about `bytes` bytes.
pub(crate) fn write_log(
    client: &mut BlockingClient,
    path: &str,
    bytes: usize,
    stop: &AtomicBool,
) -> Result<(), SetupError> {
    let data = vec![b'x'; BATCH_BYTES / 2];
    let set = |_| Request::SetData(SetDataRequest { path, data: Some(&data), version: -1 });
    in_batches(client, stop, bytes / data.len(), set, &[]).map(drop)
}

/// Removes a node and everything below it. Returns the number of removed nodes. Nodes that somebody else
/// removes meanwhile are no error. The progress bar counts the subtrees of the node.
pub(crate) fn remove_tree(
    client: &mut BlockingClient,
    path: &str,
    progress: &Progress,
    stop: &AtomicBool,
) -> Result<u64, SetupError> {
    progress.phase("clean-up", format!("removing {path}"));
    let children = children(client, path)?;
    let delete = |path| Request::Delete(PathVersion { path, version: -1 });
    let gone = [ErrorCode::NotEmpty, ErrorCode::NoNode];
    let refused = in_batches(client, stop, children.len(), |index| delete(&children[index]), &gone)?;
    let mut removed = (children.len() - refused.len()) as u64;
    progress.expect(refused.len());
    for index in refused {
        removed += remove_tree(client, &children[index], &Progress::hidden(), stop)?;
        progress.advance(1);
    }
    match client.request(&delete(path)) {
        Ok(_) => Ok(removed + 1),
        Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(removed),
        Err(error) => Err(error.into()),
    }
}

/// The paths of a node's children; empty if there is no such node.
pub(crate) fn children(client: &mut BlockingClient, path: &str) -> Result<Vec<String>, ClientError> {
    match client.request(&Request::GetChildren(PathWatch { path, watch: false })) {
        Ok(Response::Children(names)) => Ok(names.iter().map(|name| format!("{path}/{name}")).collect()),
        Ok(_) => Ok(Vec::new()),
        Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Sends `count` requests. Returns the indices of those that the server refused with one of `tolerated`. Any
/// other refusal is an error.
fn in_batches<'r>(
    client: &mut BlockingClient,
    stop: &AtomicBool,
    count: usize,
    request: impl Fn(usize) -> Request<'r>,
    tolerated: &[ErrorCode],
) -> Result<Vec<usize>, SetupError> {
    let address = client.address();
    let mut refused = Vec::new();
    let mut failed = None;
    let mut next = 0;
    while next < count {
        if stop.load(Relaxed) {
            return Err(SetupError::Interrupted);
        }
        let (first, mut bytes, mut batch) = (next, 0, Vec::new());
        while next < count && batch.len() < BATCH_REQUESTS && bytes < BATCH_BYTES {
            let request = request(next);
            bytes += request.encoded_len();
            batch.push(request);
            next += 1;
        }
        client.pipeline(&batch, |position, header, _body| {
            if tolerated.iter().any(|error| error.code() == header.error) {
                refused.push(first + position);
            } else if header.error != 0 && failed.is_none() {
                failed = Some(ClientError::Refused { address, op: batch[position].op(), code: header.error });
            }
        })?;
        if let Some(error) = failed {
            return Err(error.into());
        }
    }
    Ok(refused)
}

/// A request that creates an open, persistent node.
pub(crate) fn create<'a>(path: &'a str, data: &'a [u8]) -> Request<'a> {
    Request::Create(CreateRequest { path, data: Some(data), acl: corral_proto::AclList::OPEN, flags: 0 })
}
