//! The parameters and the responses of the protected commands, which change state or reveal data.
//!
//! **Not here**: who may use them (`authorization`), how a snapshot is made (`super::exact_snapshot`), how
//! connections are closed ([`crate::process`]).

use super::command_table::Command;
pub use super::command_table::Protected;
use super::commands;
use super::http::{Method, Request, Response};
use super::words::NOT_SERVING;
use corral_proto::{SessionId, Zxid};
use serde_json::Value;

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
        let command = Command::find(name)?.protected()?;
        (command != Protected::Snapshot || request.method != Method::Post).then_some(command)
    }

    /// Returns true if a request for a snapshot wants it as the response. Otherwise it stays on the server.
    pub fn wants_download(request: &Request) -> bool {
        let streaming = request.query.split('&').find_map(|parameter| parameter.strip_prefix("streaming="));
        streaming.is_none_or(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn not_serving(self) -> Response {
        self.failed("200 OK", NOT_SERVING.trim_end())
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method_and_target: &str, body: &str) -> Request {
        let bytes = format!("{method_and_target} HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        Request::parse(bytes.as_bytes()).unwrap().unwrap()
    }

    #[test]
    fn the_parameter_streaming_is_apaches() {
        for (query, is_sent) in [("", true), ("streaming=true", true), ("a=b&streaming=false", false), ("a", true)] {
            assert_eq!(Protected::wants_download(&request(&format!("GET /snap?{query}"), "")), is_sent, "{query}");
        }
    }

    #[test]
    fn a_command_is_protected_under_each_of_its_names() {
        let found = |line| Protected::find(&request(line, ""), "/commands");
        assert_eq!(found("GET /commands/snap"), Some(Protected::Snapshot));
        assert_eq!(found("POST /commands/rest"), Some(Protected::Restore));
        assert_eq!(found("GET /commands/shed"), Some(Protected::ShedConnections));
        assert_eq!(found("GET /commands/stat"), None);
    }

    #[test]
    fn the_percentage_is_in_the_body() {
        let percentage = |method, body: &str| {
            let request = Request { method, ..request("GET /", body) };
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
}
