//! A client for a member's admin server.
//!
//! **Not here**: which member closes how many connections ([`super::spread`]).

use crate::http::{Response, Route};
use std::time::Duration;

/// The admin server of a member.
#[derive(Clone, Debug)]
pub(crate) struct Admin {
    pub(crate) route: Route,
    /// The header `Authorization`.
    pub(super) identity: String,
}

impl Admin {
    /// Sends a protected command. The error is a phrase that follows the name of the member.
    pub(crate) fn post(&self, command: &str, body: &str, timeout: Duration) -> Result<Response, String> {
        let headers = [("Authorization", &*self.identity), ("Content-Type", "application/json")];
        let response = self.route.send(&format!("POST /commands/{command}"), &headers, body, timeout);
        response.map_err(|error| format!("has an admin server that does not answer: {error}"))
    }

    /// Closes a share of the member's client connections, and returns when that is done. Returns their number.
    ///
    /// # Errors
    /// A phrase that follows the name of the member.
    pub(super) fn shed(&self, percentage: u64, timeout: Duration) -> Result<u64, String> {
        let body = format!("{{\"percentage\": {percentage}}}");
        let Response { status_line, fields } = self.post("shed_connections", &body, timeout)?;

        match (fields["connections_shed"].as_u64(), fields["error"].as_str()) {
            (Some(closed), None) => Ok(closed),
            (_, error) => Err(format!("did not close any connections: {}", error.unwrap_or(&status_line))),
        }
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
}
