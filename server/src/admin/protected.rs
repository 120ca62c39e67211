//! The commands that require authentication: `snapshot`, `restore`, and those that disconnect clients.
//!
//! As with Apache, the header `Authorization` has a scheme and its data, like `digest user:password`, or `x509` for the
//! certificate of an HTTPS connection. The identity needs all permissions on the root node.
//!
//! **Not here**: how a snapshot is made ([`super::exact_snapshot`]), how connections are closed ([`crate::process`]).

use super::commands;
use super::http::{Method, Request, Response};
use super::words::NOT_SERVING;
use crate::options::AccessOptions;
use crate::replica::Intervention;
use crate::requests::identity::Identities;
use corral_engine::Tree;
use corral_proto::acl::perms;
use corral_proto::{SessionId, Zxid};
use serde_json::Value;
use std::net::IpAddr;

/// A command that needs an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protected {
    /// Makes a snapshot. `is_sent`: and sends it.
    Snapshot {
        /// The snapshot is the response. Otherwise it stays on the server.
        is_sent: bool,
    },
    /// Replaces the tree. This is not supported.
    Restore,
    /// Closes a share of the client connections. The sessions live on.
    ShedConnections,
    /// Ends one session, or closes its connection.
    Intervene(Intervention),
}

/// Why no connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The server does not serve clients.
    NotServing,
    /// No other member serves clients, so they would all come back.
    Alone,
    /// Connections are being closed for an earlier request.
    Busy,
}

impl Protected {
    /// The command that is requested. `None` if it is another one.
    pub fn find(request: &Request, command_path: &str) -> Option<Protected> {
        let name = request.path.strip_prefix(command_path)?.strip_prefix('/')?;
        match commands::full_name(name)? {
            "snapshot" if request.method != Method::Post => {
                let streaming = request.query.split('&').find_map(|parameter| parameter.strip_prefix("streaming="));
                let is_sent = streaming.is_none_or(|value| value.eq_ignore_ascii_case("true"));
                Some(Protected::Snapshot { is_sent })
            }
            "restore" => Some(Protected::Restore),
            "shed_connections" => Some(Protected::ShedConnections),
            "end_session" => Some(Protected::Intervene(Intervention::EndSession)),
            "close_connection" => Some(Protected::Intervene(Intervention::CloseConnection)),
            _ => None,
        }
    }

    /// The full name of the command.
    pub fn name(self) -> &'static str {
        match self {
            Protected::Snapshot { .. } => "snapshot",
            Protected::Restore => "restore",
            Protected::ShedConnections => "shed_connections",
            Protected::Intervene(Intervention::EndSession) => "end_session",
            Protected::Intervene(Intervention::CloseConnection) => "close_connection",
        }
    }

    /// Checks that the sender of the request may do this.
    ///
    /// # Errors
    /// The response.
    pub fn check(
        self,
        authorization: Option<&str>,
        remote: IpAddr,
        access: &AccessOptions,
        tree: &Tree,
    ) -> Result<(), Response> {
        self.check_sender(authorization, &Identities::from_address(remote), access, tree).map(drop)
    }

    /// The same for a sender whose connection has given it these identities: its address, and the subject of its
    /// certificate. Returns all its identities.
    ///
    /// # Errors
    /// The response.
    pub fn check_sender(
        self,
        authorization: Option<&str>,
        sender: &Identities,
        access: &AccessOptions,
        tree: &Tree,
    ) -> Result<Identities, Response> {
        let refused = |status, why| Err(self.failed(status, why));
        let Some(authorization) = authorization else {
            return refused("401 Unauthorized", "Auth info is missing for the command");
        };

        let (scheme, data) = authorization.split_once(' ').unwrap_or((authorization, ""));
        let data = if data.is_empty() { None } else { Some(data.as_bytes()) };
        let Some(identities) = access.authenticate(sender, scheme, data) else {
            return refused("401 Unauthorized", "Not authenticated");
        };

        if !owns_root(&identities, access, tree) {
            return refused("403 Forbidden", "Not authorized");
        }
        Ok(identities)
    }

    /// The response while the server does not serve clients.
    pub fn not_serving(self) -> Response {
        self.failed("200 OK", NOT_SERVING.trim_end())
    }

    /// The response to a command that has failed.
    pub fn failed(self, status: &'static str, why: &str) -> Response {
        Response { status, ..Response::ok("application/json", commands::outcome(&[], self.name(), Some(why))) }
    }

    /// A field in the body of the request.
    fn parameter(self, request: &Request, name: &str) -> Result<Value, Response> {
        let invalid = |why: &str| self.failed("400 Bad Request", why);
        if request.method != Method::Post {
            return Err(self.failed("405 Method Not Allowed", "this command needs POST"));
        }
        if request.body.is_empty() {
            return Err(invalid("Request body is required"));
        }

        let body: Value = serde_json::from_slice(&request.body)
            .map_err(|error| invalid(&format!("Invalid JSON or failed to read request body: {error}")))?;
        body.get(name).cloned().ok_or_else(|| invalid(&format!("Missing required field: {name}")))
    }

    /// The session that the command is about, in the notation of any listing.
    ///
    /// # Errors
    /// The response.
    pub fn session(self, request: &Request) -> Result<SessionId, Response> {
        let id = self.parameter(request, "session")?;
        let session = id.as_i64().map(SessionId).or_else(|| parse_session(id.as_str()?));
        session.ok_or_else(|| self.failed("400 Bad Request", "session must be an id such as \"0x100000b07320000\""))
    }

    /// The response to a command about `session` that has succeeded.
    pub fn done(self, session: SessionId) -> Response {
        Response::ok(
            "application/json",
            commands::outcome(&[("session", session.to_string().into())], self.name(), None),
        )
    }

    /// The share of the connections to close, in percent.
    ///
    /// # Errors
    /// The response.
    pub fn percentage(self, request: &Request) -> Result<u8, Response> {
        let percentage = self.parameter(request, "percentage")?;

        // Apache takes numbers in quotes, too.
        let number = percentage.as_u64().or_else(|| percentage.as_str()?.parse().ok());
        match number {
            Some(number @ 0..=100) => Ok(number as u8),
            _ => Err(self.failed("400 Bad Request", "Percentage must be between 0 and 100")),
        }
    }

    /// The response when as many connections were closed.
    pub fn shed(self, outcome: Result<usize, Refused>, percentage: u8) -> Response {
        match outcome {
            Err(Refused::NotServing) => self.not_serving(),
            Err(Refused::Alone) => self.failed("409 Conflict", "there is no other member for the clients to move to"),
            Err(Refused::Busy) => self.failed("429 Too Many Requests", "connections are already being shed"),
            Ok(closed) => {
                let own = [("connections_shed", closed.into()), ("percentage_requested", percentage.into())];
                Response::ok("application/json", commands::outcome(&own, self.name(), None))
            }
        }
    }

    /// The head of a response with a snapshot of `bytes` bytes. If it is sent, it follows as a file.
    pub fn snapshot(zxid: Zxid, bytes: u64, is_sent: bool) -> Response {
        let headers = vec![("last_zxid", zxid.to_string()), ("snapshot_size", bytes.to_string())];
        if is_sent {
            Response { headers, rest_bytes: Some(bytes), ..Response::ok("application/octet-stream", String::new()) }
        } else {
            Response { headers, ..Response::ok("application/json", commands::outcome(&[], "snapshot", None)) }
        }
    }
}

/// Parses a session id: hexadecimal with `0x`, or decimal.
pub fn parse_session(text: &str) -> Option<SessionId> {
    let text = text.trim().to_ascii_lowercase();
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(|id| SessionId(id.cast_signed())),
        None => text.parse().ok().map(SessionId),
    }
}

/// Returns true if these identities have all permissions on the root node, and so may use the protected commands.
pub fn owns_root(identities: &Identities, access: &AccessOptions, tree: &Tree) -> bool {
    let acl = tree.acl(tree.find("/").expect("every tree has a root"));
    [perms::READ, perms::WRITE, perms::CREATE, perms::DELETE, perms::ADMIN]
        .into_iter()
        .all(|permission| access.allows(identities, acl, permission))
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::acl::encode_acls;
    use corral_proto::{Acl, AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid};

    #[test]
    fn the_parameter_streaming_is_apaches() {
        let found = |method, path: &str, query: &str| {
            let path = path.to_owned();
            let query = query.to_owned();
            let request = Request { method, path, query, authorization: None, body: Vec::new() };
            Protected::find(&request, "/commands")
        };
        for (query, is_sent) in [("", true), ("streaming=true", true), ("a=b&streaming=false", false), ("a", true)] {
            assert_eq!(found(Method::Get, "/commands/snap", query), Some(Protected::Snapshot { is_sent }), "{query}");
        }
        assert_eq!(found(Method::Post, "/commands/rest", ""), Some(Protected::Restore));
        assert_eq!(found(Method::Get, "/commands/shed", ""), Some(Protected::ShedConnections));
        assert_eq!(found(Method::Get, "/commands/stat", ""), None);
    }

    #[test]
    fn the_percentage_is_in_the_body() {
        let percentage = |method, body: &str| {
            let (path, query) = Default::default();
            let request = Request { method, path, query, authorization: None, body: body.into() };
            Protected::ShedConnections.percentage(&request).map_err(|response| response.status[..3].to_owned())
        };
        for (body, expected) in [("0", 0), ("100", 100), ("\"33\"", 33)] {
            assert_eq!(percentage(Method::Post, &format!("{{\"percentage\": {body}}}")), Ok(expected));
        }
        for body in
            ["", "{", "[]", "{}", "7", r#"{"percentage": 101}"#, r#"{"percentage": -1}"#, r#"{"percentage": null}"#]
        {
            assert_eq!(percentage(Method::Post, body), Err("400".to_owned()), "{body}");
        }
        assert_eq!(percentage(Method::Get, r#"{"percentage": 1}"#), Err("405".to_owned()));
    }

    #[test]
    fn an_identity_needs_all_permissions_on_the_root() {
        let mut tree = Tree::new(1);
        let access = AccessOptions::default();
        let status = |tree: &Tree, authorization| {
            let checked = Protected::Restore.check(authorization, [127, 0, 0, 1].into(), &access, tree);
            checked.map_or_else(|response| response.status, |()| "200")
        };
        // These statuses are from Apache's server.
        for (authorization, expected) in [
            (None, "401 Unauthorized"),
            (Some("foo bar"), "401 Unauthorized"),
            (Some("digest"), "401 Unauthorized"),
            (Some("digest u:p"), "200"),
            (Some("ip"), "200"),
        ] {
            assert_eq!(status(&tree, authorization), expected, "{authorization:?}");
        }
        let own = Acl { perms: perms::ALL, scheme: Some("digest"), id: Some("u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=") };
        let read = Acl { perms: perms::READ, scheme: Some("world"), id: Some("anyone") };
        let acl = encode_acls([own, read].into_iter());
        let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid: Zxid(1), time_ms: 0 };
        let txn = Txn::SetAcl { path: "/", acl: AclList::from_encoded(&acl).unwrap(), version: 1 };
        tree.apply(&TxnEntry { header, txn, digest: None }, None);
        assert_eq!(
            [Some("digest u:p"), Some("ip")].map(|identities| status(&tree, identities)),
            ["200", "403 Forbidden"]
        );
    }
}
