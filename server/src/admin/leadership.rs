//! The parameter and the replies of `transfer_leadership`, and the replies to ClickHouse Keeper's `ydld` and `rqld`.
//!
//! **Invariant**: a transfer has succeeded only if this member serves under its target.
//!
//! **Not here**: the transfer itself (`corral_zab`), how a command reaches `core-0` and waits ([`crate::process`]).

use super::command_table::Protected;
use super::commands;
use super::http::{Method, Request, Response};
use corral_proto::ServerId;
use corral_zab::{TransferError, TransferStatus};
use serde_json::Value;
use std::fmt;

const COMMAND: Protected = Protected::TransferLeadership;

/// What a member of an ensemble knows about the leadership.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderView {
    pub(crate) me: ServerId,
    /// `None` while the member does not serve.
    pub(crate) leader: Option<ServerId>,
    pub(crate) transfer: TransferStatus,
}

impl LeaderView {
    /// The result of a transfer to `target` that this member has begun. `None` until it is known.
    pub(crate) fn result(self, target: ServerId) -> Option<Result<Moved, NotMoved>> {
        match (self.transfer, self.leader?) {
            (TransferStatus::Running, _) => None,
            (TransferStatus::Failed(error), leader) => Some(Err(NotMoved::Refused { error, leader })),
            (TransferStatus::None, leader) if leader == target => Some(Ok(Moved { from: self.me, to: target })),
            (TransferStatus::None, leader) => Some(Err(NotMoved::OtherLeader { target, leader })),
        }
    }
}

/// The leaders before and after a command. They are the same if the target was the leader already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moved {
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
}

/// Why a command has not moved the leadership to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotMoved {
    Standalone,
    NotServing,
    /// `core-0` does not respond, or the server is stopping.
    Unresponsive,
    /// The transfer has not begun or was given up, and `leader` continues.
    Refused {
        error: TransferError,
        leader: ServerId,
    },
    /// This member cannot ask for the leadership.
    CannotRequest,
    /// The handover has ended in an election, which `leader` has won.
    OtherLeader {
        target: ServerId,
        leader: ServerId,
    },
    /// The transfer to this target has begun, and its result is unknown.
    Unconfirmed(ServerId),
}

impl NotMoved {
    fn status(self) -> &'static str {
        match self {
            Self::NotServing | Self::Unresponsive => "503 Service Unavailable",
            Self::Refused { error: TransferError::Ineligible(_), .. } => "400 Bad Request",
            Self::Refused { error: TransferError::Behind(_), .. } | Self::Unconfirmed(_) => "504 Gateway Timeout",
            Self::Standalone | Self::Refused { .. } | Self::CannotRequest | Self::OtherLeader { .. } => "409 Conflict",
        }
    }

    fn leader(self) -> Option<ServerId> {
        match self {
            Self::Refused { leader, .. } | Self::OtherLeader { leader, .. } => Some(leader),
            _ => None,
        }
    }
}

impl fmt::Display for NotMoved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standalone => write!(f, "this server is standalone; send the command to the leader of an ensemble"),
            Self::NotServing => write!(f, "this server has no leader; try again when it serves clients"),
            Self::Unresponsive => write!(f, "this server is stopping, or core-0 does not respond; check its log"),
            Self::Refused { error: TransferError::NotLeader, leader } => {
                write!(f, "this server is not the leader; send the command to server {leader}")
            }
            Self::Refused { error, .. } => error.fmt(f),
            Self::CannotRequest => {
                write!(f, "only a voter whose leader runs Corral can request the leadership")
            }
            Self::OtherLeader { target, leader } => {
                write!(f, "server {target} has not taken over, and server {leader} was elected; check the logs of both")
            }
            Self::Unconfirmed(target) => {
                write!(f, "this server does not serve under server {target} yet; check which member leads")
            }
        }
    }
}

/// The target that a request names. `None` leaves the choice to the leader. A parameter that is misspelled or misplaced
/// is an error, because ignoring it would move the leadership to another member than the intended one.
pub(crate) fn target(request: &Request) -> Result<Option<ServerId>, Response> {
    if request.method != Method::Post {
        return Err(COMMAND.failed("405 Method Not Allowed", "this command needs POST"));
    }

    let invalid = || COMMAND.failed("400 Bad Request", r#"send no query, and a body like {"server_id": 2} or none"#);
    if !request.query.is_empty() {
        return Err(invalid());
    }
    if request.body.is_empty() {
        return Ok(None);
    }

    let Ok(Value::Object(mut fields)) = serde_json::from_slice(&request.body) else { return Err(invalid()) };
    let id = fields.remove("server_id");
    if !fields.is_empty() {
        return Err(invalid());
    }

    let Some(id) = id else { return Ok(None) };
    let number = id.as_i64().or_else(|| id.as_str()?.parse().ok()).ok_or_else(invalid)?;
    Ok(Some(ServerId(number)))
}

pub(crate) fn response(result: Result<Moved, NotMoved>) -> Response {
    match result {
        Ok(Moved { from, to }) => {
            let own = [("leader_id", to.0.into()), ("previous_leader_id", from.0.into())];
            Response::ok("application/json", commands::outcome(&own, COMMAND.name(), None))
        }
        Err(why) => {
            let own = [("leader_id", why.leader().map(|leader| leader.0).into())];
            let body = commands::outcome(&own, COMMAND.name(), Some(&why.to_string()));
            Response { status: why.status(), ..Response::ok("application/json", body) }
        }
    }
}

/// The reply to `ydld` or `rqld`. Its first line is Keeper's, because scripts compare it. `request` is Keeper's name
/// for what the word sends.
pub(crate) fn word_reply(request: &str, result: Result<(), NotMoved>) -> String {
    match result {
        Ok(()) => format!("Sent {request} to leader."),
        Err(why) => format!("Failed to send {request} to leader.\n{why}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_without_parameters_leaves_the_choice_to_the_leader() {
        let target = |line: &str, body: &str| {
            let bytes = format!("{line} HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            target(&Request::parse(bytes.as_bytes()).unwrap().unwrap()).map_err(|response| &response.status[..3])
        };
        for (body, id) in
            [("", None), ("{}", None), (r#"{"server_id": 2}"#, Some(2)), (r#"{"server_id": "3"}"#, Some(3))]
        {
            assert_eq!(target("POST /", body), Ok(id.map(ServerId)), "{body}");
        }
        for body in ["2", "{", r#"{"id": 2}"#, r#"{"server_id": null}"#, r#"{"server_id": ""}"#] {
            assert_eq!(target("POST /", body), Err("400"), "{body}");
        }
        assert_eq!(target("POST /?server_id=2", ""), Err("400"));
        assert_eq!(target("GET /", ""), Err("405"));
    }

    #[test]
    fn a_transfer_succeeds_only_when_the_member_serves_under_the_target() {
        let [me, target, third] = [1, 2, 3].map(ServerId);
        let result = |transfer, leader| LeaderView { me, leader, transfer }.result(target);

        assert_eq!(result(TransferStatus::Running, Some(me)), None);
        assert_eq!(result(TransferStatus::None, None), None);
        assert_eq!(result(TransferStatus::None, Some(target)), Some(Ok(Moved { from: me, to: target })));
        for leader in [me, third] {
            assert_eq!(result(TransferStatus::None, Some(leader)), Some(Err(NotMoved::OtherLeader { target, leader })));
        }
    }
}
