//! A client for a member's admin server.
//!
//! **Not here**: which member closes how many connections ([`super::spread`]), and which one leads
//! ([`super::leadership`]).

use crate::http::{Response, Route};
use corral_table::printable;
use std::time::Duration;

/// The server waits for at most a minute for the result of a transfer, including its turn.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(65);

/// ZooKeeper's error for a missing permission. It shares the status 403 with the refusals that name their own remedy.
const NOT_AUTHORIZED: &str = "Not authorized";

/// The ids of the leaders before and after a transfer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Transferred {
    pub(super) from: i64,
    pub(super) to: i64,
}

/// Why a leader has not transferred its leadership. Each text is a phrase that follows its name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotTransferred {
    /// It runs ZooKeeper, which does not have the command.
    Unsupported,
    /// No admin server has answered.
    Unreachable(String),
    /// The credentials are invalid, or lack a permission on `/`.
    Unauthorized(String),
    /// It refuses the command although the credentials suffice, for example because it comes from another host.
    Forbidden(String),
    /// The target is no voter.
    InvalidTarget(String),
    Failed(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Admin {
    pub(crate) route: Route,
    /// The header `Authorization`.
    pub(crate) identity: String,
}

impl Admin {
    /// Sends a protected command. The error is a phrase that follows the name of the member.
    pub(crate) fn post(&self, command: &str, body: &str, timeout: Duration) -> Result<Response, String> {
        let headers = [("Authorization", &*self.identity), ("Content-Type", "application/json")];
        let response = self.route.send(&format!("POST /commands/{command}"), &headers, body, timeout);
        response.map_err(|error| format!("has an admin server that does not answer: {error}"))
    }

    /// Closes a share of the member's client connections, and returns when that is done. Returns their number. The
    /// error is a phrase that follows the name of the member.
    pub(super) fn shed(&self, percentage: u64, timeout: Duration) -> Result<u64, String> {
        let body = format!("{{\"percentage\": {percentage}}}");
        let Response { status_line, fields } = self.post("shed_connections", &body, timeout)?;

        match (fields["connections_shed"].as_u64(), fields["error"].as_str()) {
            (Some(closed), None) => Ok(closed),
            (_, error) => Err(format!("did not close any connections: {}", error.unwrap_or(&status_line))),
        }
    }

    /// Has a Corral leader hand over to `target`, or else to the best other voter, and returns when that is done.
    pub(super) fn transfer_leadership(&self, target: Option<u64>) -> Result<Transferred, NotTransferred> {
        let body = target.map_or("{}".to_owned(), |id| format!("{{\"server_id\": {id}}}"));
        let Response { status_line, fields } =
            self.post("transfer_leadership", &body, TRANSFER_TIMEOUT).map_err(NotTransferred::Unreachable)?;
        if let Some((from, to)) = fields["previous_leader_id"].as_i64().zip(fields["leader_id"].as_i64()) {
            return Ok(Transferred { from, to });
        }

        let refuses = |why: &str| format!("refuses the command ({why})");
        Err(match (status_line.split(' ').nth(1), fields["error"].as_str().map(printable)) {
            (Some("403"), Some(why)) if why != NOT_AUTHORIZED => NotTransferred::Forbidden(refuses(&why)),
            (Some("401" | "403"), Some(why)) => NotTransferred::Unauthorized(refuses(&why)),
            (Some("400"), Some(why)) => NotTransferred::InvalidTarget(format!("reports that {why}")),
            (_, Some(why)) => NotTransferred::Failed(format!("reports that {why}")),
            (_, None) => {
                NotTransferred::Unreachable(format!("has an admin server that answers {:?}", printable(&status_line)))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_carries_request_and_response() {
        let admin = |command: &str| Admin { route: Route::Command(command.to_owned()), identity: "ip".to_owned() };
        let shed = |command: &str| admin(command).shed(33, Duration::from_secs(2));
        let answer = |body: &str| format!("read -r line; printf 'HTTP/1.1 200 OK\\r\\n\\r\\n%s' '{body}'");
        assert_eq!(shed(&answer(r#"{"connections_shed": 7, "error": null}"#)), Ok(7));
        let refused = shed(&answer(r#"{"command": "shed_connections", "error": "Not authorized"}"#));
        assert_eq!(refused, Err("did not close any connections: Not authorized".to_owned()));
        // Apache's servers before 3.10.
        let refused = shed("read -r line; printf 'HTTP/1.1 405 Method Not Allowed\\r\\n\\r\\n'");
        assert_eq!(refused, Err("did not close any connections: HTTP/1.1 405 Method Not Allowed".to_owned()));
        assert!(shed("exit 7").unwrap_err().contains("admin server that does not answer"));
        let silent = admin("exec sleep 1000").shed(33, Duration::from_millis(1));
        assert_eq!(silent, Err("has an admin server that does not answer: timed out after 1ms".to_owned()));
    }

    #[test]
    fn only_a_refusal_of_the_credentials_is_unauthorized() {
        let transfer = |status: &str, error: &str| {
            let response = format!(r#"HTTP/1.1 {status}\r\n\r\n{{"error": "{error}"}}"#);
            let route = Route::Command(format!("read -r line; printf '{response}'"));
            Admin { route, identity: "ip".to_owned() }.transfer_leadership(None).unwrap_err()
        };
        assert!(matches!(transfer("401 Unauthorized", "Not authenticated"), NotTransferred::Unauthorized(_)));
        assert!(matches!(transfer("403 Forbidden", "Not authorized"), NotTransferred::Unauthorized(_)));
        assert!(matches!(transfer("403 Forbidden", "send it to localhost"), NotTransferred::Forbidden(_)));
    }

    #[test]
    fn a_response_without_a_result_or_an_error_is_from_another_service() {
        let route = Route::Command(r"read -r line; printf 'HTTP/1.1 200 OK\r\n\r\n'".to_owned());
        let result = Admin { route, identity: "ip".to_owned() }.transfer_leadership(None);
        let other = "has an admin server that answers \"HTTP/1.1 200 OK\"";
        assert_eq!(result, Err(NotTransferred::Unreachable(other.to_owned())));
    }
}
