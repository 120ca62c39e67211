//! A client for a member's admin server, which closes client connections on request (`shed_connections`).
//!
//! Corral's admin server listens only on localhost by default, so the connection can go through a command, like ssh's
//! `ProxyCommand`.
//!
//! **Not here**: which member closes how many ([`super::spread`]).

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::Value;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

/// Timeout for a connection.
const CONNECT: Duration = Duration::from_secs(2);
/// Upper bound for a response, in bytes.
const RESPONSE_MAX: u64 = 1 << 20;

/// How the admin server of a member is reached.
#[derive(Clone, Debug)]
pub(super) enum Way {
    /// At one of these addresses.
    Direct(Vec<SocketAddr>),
    /// Over the standard input and output of this command for `sh -c`.
    Command(String),
}

/// The admin server of a member.
#[derive(Clone, Debug)]
pub(super) struct Admin {
    pub(super) way: Way,
    /// The header `Authorization`.
    pub(super) identity: String,
}

impl Admin {
    /// Closes a share of the member's client connections, and returns when that is done. Returns their number.
    ///
    /// # Errors
    /// A phrase that follows the name of the member.
    pub(super) fn shed(&self, percentage: u64, timeout: Duration) -> Result<u64, String> {
        let body = format!("{{\"percentage\": {percentage}}}");
        // Responses to HTTP/1.0 are not chunked, and end with the connection.
        let request = format!(
            "POST /commands/shed_connections HTTP/1.0\r\nAuthorization: {}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            self.identity,
            body.len()
        );
        let response = match &self.way {
            Way::Direct(addresses) => over_tcp(addresses, &request, timeout),
            Way::Command(command) => over_command(command, &request, timeout),
        };
        let unreachable = |error| format!("has an admin server that does not answer: {error}");
        closed(&response.map_err(unreachable)?)
    }
}

/// The number of closed connections in a response.
fn closed(response: &str) -> Result<u64, String> {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
    let fields: Value = serde_json::from_str(body).unwrap_or_default();
    match (fields["connections_shed"].as_u64(), fields["error"].as_str()) {
        (Some(closed), None) => Ok(closed),
        (_, Some(error)) => Err(format!("did not close any connections: {error}")),
        (None, None) => Err(format!("did not close any connections: {}", head.lines().next().unwrap_or("no answer"))),
    }
}

fn over_tcp(addresses: &[SocketAddr], request: &str, timeout: Duration) -> Result<String, String> {
    let mut last = "it has no address".to_owned();
    for address in addresses {
        let exchanged = TcpStream::connect_timeout(address, CONNECT).and_then(|mut stream| {
            stream.set_read_timeout(Some(timeout))?;
            stream.write_all(request.as_bytes())?;
            read(stream)
        });
        match exchanged {
            Ok(response) => return Ok(response),
            Err(error) => last = format!("{address}: {error}"),
        }
    }
    Err(last)
}

fn over_command(command: &str, request: &str, timeout: Duration) -> Result<String, String> {
    let exchange = || {
        let mut child =
            Command::new("sh").arg("-c").arg(command).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut input = child.stdin.take().expect("it is a pipe");
        let output = child.stdout.take().expect("it is a pipe");
        // The input stays open until the response is complete: its end would say that nobody waits any more.
        let response = input.write_all(request.as_bytes()).and_then(|()| read(TimeoutReader { output, timeout }));
        drop(input);
        if response.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
            child.kill()?;
        }
        let status = child.wait()?;
        match response {
            Ok(response) if response.is_empty() => {
                Err(std::io::Error::other(format!("the proxy command ended with {status}")))
            }
            other => other,
        }
    };
    exchange().map_err(|error| error.to_string())
}

/// The output of a command that may wait for ever, for example for a password.
struct TimeoutReader {
    output: ChildStdout,
    timeout: Duration,
}

impl Read for TimeoutReader {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        let timeout = Timespec::try_from(self.timeout).unwrap_or_default();
        match poll(&mut [PollFd::new(&self.output, PollFlags::IN)], Some(&timeout))? {
            0 => Err(std::io::Error::new(ErrorKind::TimedOut, format!("timed out after {:?}", self.timeout))),
            _ => self.output.read(out),
        }
    }
}

fn read(from: impl Read) -> std::io::Result<String> {
    let mut response = Vec::new();
    from.take(RESPONSE_MAX).read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_carries_request_and_response() {
        let admin = |command: &str| Admin { way: Way::Command(command.to_owned()), identity: "ip".to_owned() };
        let shed = |command: &str| admin(command).shed(33, CONNECT);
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
