//! Plays the recorded requests of one connection.
//!
//! **Invariants**: all paths are below the run's node. Every node is open to all. A write that failed in the capture
//! fails, however the sessions interleave, and the versions of all others match.
//!
//! **Not here**: which requests are played ([`super::Recording`]).

use super::{Op, Recording, Step, is_create, is_sequential};
use crate::load::workload::{Operation, Workload};
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{AddWatchMode, CreateRequest, PathVersion, PathWatch, SetAclRequest, SetDataRequest};
use corral_proto::{AclList, ErrorCode, MultiOp, MultiRequest, OpCode, Request};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::sync::Arc;

/// A node that is never created.
const MISSING: &str = "/corral-bench-missing";
/// A version that no node reaches during a replay.
const WRONG_VERSION: i32 = i32::MAX;

#[derive(Debug)]
pub struct Player {
    recording: Arc<Recording>,
    connection: usize,
    /// Number of requests so far.
    played: usize,
    /// When the recording begins, on the clock of the run.
    begin: u64,
    path: String,
    /// The encoded operations of a multi.
    multi: Vec<u8>,
    value: Vec<u8>,
    rng: SmallRng,
}

impl Player {
    /// Plays connection number `connection` from `begin` on.
    pub fn new(recording: Arc<Recording>, connection: usize, begin: u64) -> Player {
        Player {
            recording,
            connection,
            played: 0,
            begin,
            path: String::new(),
            multi: Vec::new(),
            value: Vec::new(),
            rng: SmallRng::seed_from_u64(connection as u64),
        }
    }

    fn step(&self) -> Option<&Step> {
        self.recording.connections[self.connection].get(self.played)
    }

    /// When the next request is due; `None` after the last one.
    pub fn due(&self) -> Option<u64> {
        self.step().map(|step| self.begin.saturating_add(step.at_ns))
    }

    /// Takes the next request, with its operation.
    pub fn next<'a>(&'a mut self, workload: &'a Workload) -> Option<(Operation, Request<'a>)> {
        let Player { recording, connection, played, path, multi, value, rng, .. } = self;
        let Step { op, parts, .. } = recording.connections[*connection].get(*played)?;
        *played += 1;

        multi.clear();
        for part in parts {
            below(workload.root(), part, path);
            encode(part, path, workload.value(part.size, rng, value), multi);
        }

        below(workload.root(), op, path);
        let value = workload.value(op.size, rng, value);
        let request = match op.code {
            OpCode::Multi => Request::Multi(MultiRequest::from_encoded(parts.len(), multi)),
            OpCode::MultiRead => Request::MultiRead(MultiReadRequest::from_encoded(parts.len(), multi)),
            _ => request(op, path, value),
        };
        Some((operation(op.code), request))
    }
}

/// Sets `path` to that of `op` below `root`.
fn below(root: &str, op: &Op, path: &mut String) {
    path.clear();
    path.push_str(root);

    if op.error == ErrorCode::NoNode.code() {
        path.push_str(MISSING);
        path.push_str(MISSING);
        return;
    }
    // Only an existing node makes any create fail.
    if op.error != 0 && is_create(op.code) {
        return;
    }

    // These paths are prefixes. Without the slash, they would name siblings of the root.
    let is_prefix = is_sequential(op) || op.code == OpCode::GetEphemerals;
    if is_prefix || &*op.path != "/" {
        path.push_str(&op.path);
    }
}

/// True if a client can get this error in normal use. The captured clients may have got it as well.
pub(crate) fn is_answer(code: i32) -> bool {
    use ErrorCode::{BadVersion, NoChildrenForEphemerals, NoNode, NodeExists, NotEmpty};
    [NoNode, NodeExists, NotEmpty, BadVersion, NoChildrenForEphemerals].iter().any(|error| error.code() == code)
}

fn operation(code: OpCode) -> Operation {
    match code {
        OpCode::SetData => Operation::Set,
        OpCode::GetData => Operation::Get,
        OpCode::Multi => Operation::Multi,
        OpCode::GetChildren | OpCode::GetChildren2 => Operation::List,
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => Operation::Create,
        OpCode::Delete => Operation::Delete,
        OpCode::Exists => Operation::Exists,
        OpCode::Sync => Operation::Sync,
        OpCode::CloseSession => Operation::Close,
        _ => Operation::Other,
    }
}

fn create<'a>(op: &Op, path: &'a str, value: &'a [u8]) -> CreateRequest<'a> {
    // Not every server has nodes with a TTL. They are created without one.
    let flags = match (op.code, op.flags) {
        // A sequential create would find a free name.
        (code, _) if op.error != 0 && code != OpCode::CreateContainer => 0,
        (OpCode::CreateTtl, 6) => 2,
        (OpCode::CreateTtl, _) => 0,
        (_, flags) => flags,
    };
    CreateRequest { path, data: Some(value), acl: AclList::OPEN, flags }
}

fn version(op: &Op) -> i32 {
    if op.error == 0 { -1 } else { WRONG_VERSION }
}

fn request<'a>(op: &Op, path: &'a str, value: &'a [u8]) -> Request<'a> {
    let read = PathWatch { path, watch: op.watch };
    match op.code {
        OpCode::Create => Request::Create(create(op, path, value)),
        OpCode::Create2 | OpCode::CreateTtl => Request::Create2(create(op, path, value)),
        OpCode::CreateContainer => Request::CreateContainer(create(op, path, value)),
        OpCode::Delete => Request::Delete(PathVersion { path, version: version(op) }),
        OpCode::SetData => Request::SetData(SetDataRequest { path, data: Some(value), version: version(op) }),
        OpCode::SetAcl => Request::SetAcl(SetAclRequest { path, acl: AclList::OPEN, version: version(op) }),
        OpCode::GetData => Request::GetData(read),
        OpCode::GetChildren => Request::GetChildren(read),
        OpCode::GetChildren2 => Request::GetChildren2(read),
        OpCode::GetAcl => Request::GetAcl(path),
        OpCode::GetEphemerals => Request::GetEphemerals(Some(path)),
        OpCode::GetAllChildrenNumber => Request::GetAllChildrenNumber(path),
        OpCode::AddWatch if op.flags == 0 => Request::AddWatch(path, AddWatchMode::Persistent),
        OpCode::AddWatch => Request::AddWatch(path, AddWatchMode::Recursive),
        OpCode::Sync => Request::Sync(Some(path)),
        OpCode::CloseSession => Request::CloseSession,
        // Only a file that somebody has changed has other operations here.
        _ => Request::Exists(read),
    }
}

/// Appends a part of a multi or multiRead.
fn encode(op: &Op, path: &str, value: &[u8], multi: &mut Vec<u8>) {
    let part = match op.code {
        OpCode::GetData => return ReadOp::GetData(path).encode_into(multi),
        OpCode::GetChildren => return ReadOp::GetChildren(path).encode_into(multi),
        OpCode::Create => MultiOp::Create(create(op, path, value)),
        OpCode::Create2 | OpCode::CreateTtl => MultiOp::Create2(create(op, path, value)),
        OpCode::CreateContainer => MultiOp::CreateContainer(create(op, path, value)),
        OpCode::Delete => MultiOp::Delete(PathVersion { path, version: version(op) }),
        OpCode::SetData => MultiOp::SetData(SetDataRequest { path, data: Some(value), version: version(op) }),
        _ => MultiOp::Check(PathVersion { path, version: version(op) }),
    };
    part.encode_into(multi);
}
