//! The audit log (`audit.enable`): a line for each change that a client makes or fails to make, in the format of
//! Apache's `AuditEvent`.
//!
//! **Invariant**: a value never contains a tab or a line break, whatever the client sends, and never a password's hash.
//!
//! **Not here**: where the lines go. They are log messages with the target [`TARGET`].

use super::acl::{AccessOptions, mask_hashes};
use super::identity::Identities;
use super::is_write;
use super::keeper::{Outcome, outcomes};
use corral_proto::acl::perms;
use corral_proto::body::Lifetime;
use corral_proto::keeper::{Batch, Write};
use corral_proto::request::CreateRequest;
use corral_proto::response::Response;
use corral_proto::{
    Acl, AclList, CreateMode, Decoder, IdList, MultiOp, MultiResult, OpCode, ReplyHeader, Request, SessionId,
};

/// The target of the log messages.
pub const TARGET: &str = "audit";

/// Returns true if the audit log has lines about this operation.
pub fn is_audited(op: OpCode) -> bool {
    is_write(op) && op != OpCode::CloseSession
}

/// A request for which [`is_audited`] returns true.
#[derive(Clone, Copy, Debug)]
pub struct AuditedRequest<'a> {
    /// The session that sent it.
    pub session: SessionId,
    /// The identities of the client.
    pub who: &'a Identities,
    /// The operation.
    pub op: OpCode,
    /// The encoded body.
    pub body: &'a [u8],
}

/// What a request, or a part of a multi, changes.
struct Change<'a> {
    operation: &'static str,
    path: Option<&'a str>,
    /// Further fields, each after a tab.
    details: String,
}

impl AuditedRequest<'_> {
    /// Logs what happened. `reply` has the header and the body of the reply. `None`: the request was refused.
    pub fn log(&self, access: &AccessOptions, reply: Option<&[u8]>) {
        let infos = access.client_infos(self.who);
        let infos = IdList::from_encoded(&infos).expect("encoded by the previous line");
        let users: Vec<&str> = infos.iter().map(|(_, user)| user).filter(|user| !user.is_empty()).collect();
        let ip = infos.iter().find(|(scheme, _)| *scheme == "ip").map_or("", |(_, ip)| ip);
        let client = format!("session={}\tuser={}\tip={ip}", self.session, clean(&users.join(",")));
        let line = |Change { operation, path, details }: Change<'_>, result: &str| {
            let path = path.map(|path| format!("\tznode={}", clean(path))).unwrap_or_default();
            format!("{client}\toperation={operation}{path}{details}\tresult={result}")
        };
        let request = Request::decode(self.op, self.body).ok();
        let succeeded = |change| tracing::info!(target: TARGET, "{}", line(change, "success"));
        let extended = (self.op == OpCode::Multi && request.is_none()).then(|| Batch::decode(self.body).ok()).flatten();
        match (reply.and_then(|reply| success(self.op, reply)), &request) {
            (Some(Response::Multi(results)), None) if let Some(writes) = &extended => {
                for Outcome { write, result, nodes } in outcomes(writes, &results).unwrap_or_default() {
                    let created = match result.body {
                        Response::Path(path) | Response::PathStat(path, _) => Some(path),
                        _ => None,
                    };
                    extended_change(write, created, nodes).filter(|_| nodes > 0).into_iter().for_each(succeeded);
                }
            }
            (Some(Response::Multi(results)), Some(Request::Multi(parts))) => {
                for (part, result) in parts.iter().zip(&results) {
                    let created = match result {
                        MultiResult::Create { path } | MultiResult::Create2 { path, .. } => Some(*path),
                        _ => None,
                    };
                    part_change(part, created).into_iter().for_each(succeeded);
                }
            }
            (Some(Response::Path(path) | Response::PathStat(path, _)), _) => {
                succeeded(change(self.op, request.as_ref(), Some(path)));
            }
            (Some(_), _) => succeeded(change(self.op, request.as_ref(), None)),
            (None, _) => {
                let only = extended.filter(|writes| writes.iter().len() == 1).and_then(|writes| writes.iter().next());
                let failed = only.and_then(|write| extended_change(write, None, 0));
                let failed = failed.unwrap_or_else(|| change(self.op, request.as_ref(), None));
                tracing::error!(target: TARGET, "{}", line(failed, "failure"));
            }
        }
    }
}

/// Logs that ephemeral nodes are deleted with their session. `user` is the user of the server's process.
pub fn log_ephemerals(user: &str, session: SessionId, paths: &[String]) {
    let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
    for path in paths {
        tracing::info!(
            target: TARGET,
            "session={session}\tuser={user}\toperation={operation}\tznode={path}\tresult=success"
        );
    }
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
    let d = &mut Decoder::new(reply);
    let header = ReplyHeader::decode(d).ok().filter(|header| header.error == 0);
    let response = header.and_then(|_| Response::decode(op, d).ok())?;
    let has_failed = |results: &[MultiResult<'_>]| results.iter().any(|it| matches!(it, MultiResult::Error(_)));
    (!matches!(&response, Response::Multi(results) if has_failed(results))).then_some(response)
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
        Write::CheckNotExists(_) => None,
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
    let masked = mask_hashes(acl);
    let acl = AclList::from_encoded(&masked).expect("encoded by the previous line");
    clean(&acl.iter().map(entry).collect::<Vec<_>>().join(","))
}

/// Replaces control characters, which could fake fields and lines.
fn clean(text: &str) -> String {
    text.replace(char::is_control, "?")
}
