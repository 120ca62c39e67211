//! The audit log (`audit.enable`): a line for each change that a client makes or fails to make, in the format of
//! Apache's `AuditEvent`.
//!
//! **Invariant**: a value never contains a tab or a line break, whatever the client sends, and never a password's hash.
//!
//! **Not here**: where the lines go. They are log messages with the target [`TARGET`].

use super::acl::mask_hashes;
use super::identity::Identities;
use super::is_write;
use super::keeper::{Outcome, outcomes};
use crate::options::AccessOptions;
use corral_proto::acl::perms;
use corral_proto::body::Lifetime;
use corral_proto::keeper::{Batch, Write};
use corral_proto::request::CreateRequest;
use corral_proto::response::Response;
use corral_proto::{
    Acl, AclList, CreateMode, Decoder, IdList, MultiOp, MultiResult, OpCode, ReplyHeader, Request, SessionId,
};
use corral_table::masked;
use std::fmt;

pub const TARGET: &str = "audit";

/// Returns true if the audit log has lines about this operation.
pub fn is_audited(op: OpCode) -> bool {
    is_write(op) && op != OpCode::CloseSession
}

/// A request for which [`is_audited`] returns true.
#[derive(Clone, Copy, Debug)]
pub struct AuditedRequest<'a> {
    pub session: SessionId,
    pub who: &'a Identities,
    pub op: OpCode,
    pub body: &'a [u8],
}

/// What a request, or a part of a multi, changes.
struct Change<'a> {
    operation: &'static str,
    path: Option<&'a str>,
    /// Further fields, each after a tab.
    details: String,
}

impl Change<'_> {
    fn log_success(&self, client: &str) {
        tracing::info!(target: TARGET, "{client}\t{self}\tresult=success");
    }

    fn log_failure(&self, client: &str) {
        tracing::error!(target: TARGET, "{client}\t{self}\tresult=failure");
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operation={}", self.operation)?;
        if let Some(path) = self.path {
            write!(f, "\tznode={}", masked(path))?;
        }
        f.write_str(&self.details)
    }
}

impl AuditedRequest<'_> {
    /// Logs what happened. `reply` has the header and the body of the reply. `None`: the request was refused.
    pub fn log(&self, access: &AccessOptions, reply: Option<&[u8]>) {
        let client = client_fields(self.session, self.who, access);
        let request = Request::decode(self.op, self.body).ok();
        let is_extended = self.op == OpCode::Multi && request.is_none();
        let extended = if is_extended { Batch::decode(self.body).ok() } else { None };

        let Some(response) = reply.and_then(|reply| success(self.op, reply)) else {
            let only = extended.filter(|writes| writes.iter().len() == 1).and_then(|writes| writes.iter().next());
            let failed = only.and_then(|write| extended_change(write, None, 0));
            let failed = failed.unwrap_or_else(|| change(self.op, request.as_ref(), None));
            return failed.log_failure(&client);
        };

        match response {
            Response::Multi(results) if let Some(writes) = &extended => log_extended_multi(&client, writes, &results),
            Response::Multi(results) if let Some(Request::Multi(parts)) = &request => {
                log_multi(&client, parts.iter(), &results);
            }
            Response::Path(path) | Response::PathStat(path, _) => {
                change(self.op, request.as_ref(), Some(path)).log_success(&client);
            }
            _ => change(self.op, request.as_ref(), None).log_success(&client),
        }
    }
}

fn client_fields(session: SessionId, who: &Identities, access: &AccessOptions) -> String {
    let infos = access.client_infos(who);
    let infos = IdList::from_encoded(&infos).expect("encoded by the previous line");
    let users: Vec<&str> = infos.iter().map(|(_, user)| user).filter(|user| !user.is_empty()).collect();
    let ip = infos.iter().find(|(scheme, _)| *scheme == "ip").map_or("", |(_, ip)| ip);
    format!("session={session}\tuser={}\tip={ip}", masked(&users.join(",")))
}

/// Logs what the operator `who` has done to a `session`.
pub fn log_intervention(
    access: &AccessOptions,
    who: &Identities,
    operation: &'static str,
    session: SessionId,
    is_done: bool,
) {
    let change = Change { operation, path: None, details: String::new() };
    let fields = client_fields(session, who, access);
    if is_done { change.log_success(&fields) } else { change.log_failure(&fields) }
}

fn log_multi<'a>(client: &str, parts: impl Iterator<Item = MultiOp<'a>>, results: &[MultiResult<'a>]) {
    for (part, result) in parts.zip(results) {
        let created = match result {
            MultiResult::Create { path } | MultiResult::Create2 { path, .. } => Some(*path),
            _ => None,
        };
        if let Some(change) = part_change(part, created) {
            change.log_success(client);
        }
    }
}

fn log_extended_multi<'a>(client: &str, writes: &Batch<'a, Write<'a>>, results: &[MultiResult<'a>]) {
    for Outcome { write, result, nodes } in outcomes(writes, results).unwrap_or_default() {
        let created = match result.body {
            Response::Path(path) | Response::PathStat(path, _) => Some(path),
            _ => None,
        };
        if nodes > 0
            && let Some(change) = extended_change(write, created, nodes)
        {
            change.log_success(client);
        }
    }
}

/// Logs that an ephemeral node is deleted with its session. `user` is the user of the server's process.
pub fn log_ephemeral(user: &str, session: SessionId, path: &str) {
    let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
    let path = masked(path);
    tracing::info!(
        target: TARGET,
        "session={session}\tuser={user}\toperation={operation}\tznode={path}\tresult=success"
    );
}

/// Logs that the server starts (`serverStart`) or stops (`serverStop`).
pub fn log_server(user: &str, operation: &str, result: &str) {
    let line = format!("user={user}\toperation={operation}\tresult={result}");
    match result {
        "failure" => tracing::error!(target: TARGET, "{line}"),
        _ => tracing::info!(target: TARGET, "{line}"),
    }
}

/// The body of a reply, unless it says that the request has failed.
fn success(op: OpCode, reply: &[u8]) -> Option<Response<'_>> {
    let mut decoder = Decoder::new(reply);
    let header = ReplyHeader::decode(&mut decoder).ok()?;
    if header.error != 0 {
        return None;
    }

    let response = Response::decode(op, &mut decoder).ok()?;
    if let Response::Multi(results) = &response
        && results.iter().any(|result| matches!(result, MultiResult::Error(_)))
    {
        return None;
    }
    Some(response)
}

/// `request` is `None` if it cannot be decoded. `created` is the path of a new node, with its sequence number.
fn change<'a>(op: OpCode, request: Option<&Request<'a>>, created: Option<&'a str>) -> Change<'a> {
    let plain = |operation, path| Change { operation, path, details: String::new() };
    match request {
        Some(
            Request::Create(request)
            | Request::Create2(request)
            | Request::CreateContainer(request)
            | Request::CreateTtl(request, _),
        ) => create(request, created),
        Some(Request::Delete(request)) => plain("delete", Some(request.path)),
        Some(Request::SetData(request)) => plain("setData", Some(request.path)),
        Some(Request::SetAcl(request)) => {
            Change { details: format!("\tacl={}", describe(request.acl)), ..plain("setAcl", Some(request.path)) }
        }
        _ => match op {
            OpCode::Multi => plain("multiOperation", None),
            OpCode::Reconfig => plain("reconfig", None),
            OpCode::Delete => plain("delete", None),
            _ => plain("create", None),
        },
    }
}

/// `None` for a check, which changes nothing.
fn part_change<'a>(part: MultiOp<'a>, created: Option<&'a str>) -> Option<Change<'a>> {
    let plain = |operation, path| Some(Change { operation, path: Some(path), details: String::new() });
    match part {
        MultiOp::Create(request)
        | MultiOp::Create2(request)
        | MultiOp::CreateContainer(request)
        | MultiOp::CreateTtl(request, _) => Some(create(&request, created)),
        MultiOp::Delete(request) => plain("delete", request.path),
        MultiOp::SetData(request) => plain("setData", request.path),
        MultiOp::Check(_) => None,
    }
}

/// The same for an operation of a multi with extensions, which has affected this number of `nodes`.
fn extended_change<'a>(write: Write<'a>, created: Option<&'a str>, nodes: usize) -> Option<Change<'a>> {
    match write {
        Write::Standard(part) => part_change(part, created),
        Write::CheckNotExists(_) | Write::CheckStat(..) => None,
        Write::TryRemove(node) => part_change(MultiOp::Delete(node), None),
        Write::CreateIfNotExists(request) => Some(create(&request, created)),
        Write::RemoveRecursive { path, .. } => {
            Some(Change { operation: "delete", path: Some(path), details: format!("\trecursive=true\tnodes={nodes}") })
        }
    }
}

fn create<'a>(request: &CreateRequest<'a>, created: Option<&'a str>) -> Change<'a> {
    let mode = CreateMode::from_flags(request.flags).unwrap_or(CreateMode::PERSISTENT);
    let kind = match (mode.lifetime, mode.sequential) {
        (Lifetime::Persistent, false) => "persistent",
        (Lifetime::Persistent, true) => "persistent_sequential",
        (Lifetime::Ephemeral, false) => "ephemeral",
        (Lifetime::Ephemeral, true) => "ephemeral_sequential",
        (Lifetime::Container, _) => "container",
        (Lifetime::Ttl, false) => "persistent_with_ttl",
        (Lifetime::Ttl, true) => "persistent_sequential_with_ttl",
    };
    Change { operation: "create", path: created.or(Some(request.path)), details: format!("\tznode_type={kind}") }
}

/// An ACL as Apache's `ZKUtil.aclToString` writes it, but with commas between the entries.
fn describe(acl: AclList<'_>) -> String {
    let bits =
        [(perms::CREATE, 'c'), (perms::DELETE, 'd'), (perms::READ, 'r'), (perms::WRITE, 'w'), (perms::ADMIN, 'a')];
    let entry = |Acl { perms, scheme, id }: Acl<'_>| {
        let granted: String = bits.iter().filter(|(bit, _)| perms & bit != 0).map(|(_, letter)| letter).collect();
        format!("{}:{}:{granted}", scheme.unwrap_or("null"), id.unwrap_or("null"))
    };

    let without_hashes = mask_hashes(acl);
    let acl = AclList::from_encoded(&without_hashes).expect("encoded by the previous line");
    masked(&acl.iter().map(entry).collect::<Vec<_>>().join(","))
}
