//! The HTTP client for the admin servers of Corral and ZooKeeper.
//!
//! Corral's admin server listens only on localhost by default, so the connection can go through a command, like ssh's
//! `ProxyCommand`.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::Value;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Upper bound for a response, in bytes.
const RESPONSE_MAX: u64 = 16 << 20;

#[derive(Clone, Debug)]
pub(crate) enum Route {
    Direct(SocketAddr),
    /// Over the standard input and output of this command for `sh -c`.
    Command(String),
}

pub(crate) struct Response {
    pub(crate) status_line: String,
    /// Null if the body is not JSON.
    pub(crate) fields: Value,
}

impl Route {
    /// Sends one request. `target` is its method and its path.
    pub(crate) fn send(
        &self,
        target: &str,
        headers: &[(&str, &str)],
        body: &str,
        timeout: Duration,
    ) -> Result<Response, String> {
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        // Responses to HTTP/1.0 are not chunked, and end with the connection.
        let request = format!("{target} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());

        let response = match self {
            Route::Direct(address) => {
                over_tcp(address, &request, timeout).map_err(|error| format!("{address}: {error}"))?
            }
            Route::Command(command) => over_command(command, &request, timeout).map_err(|error| error.to_string())?,
        };

        let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
        let status_line = head.lines().next().unwrap_or("no answer").to_owned();
        Ok(Response { status_line, fields: serde_json::from_str(body).unwrap_or_default() })
    }
}

fn over_tcp(address: &SocketAddr, request: &str, timeout: Duration) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(request.as_bytes())?;
    read(stream)
}

fn over_command(command: &str, request: &str, timeout: Duration) -> std::io::Result<String> {
    let mut child = Command::new("sh").arg("-c").arg(command).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut input = child.stdin.take().expect("it is a pipe");
    let output = child.stdout.take().expect("it is a pipe");

    // The input stays open until the response is complete: its end would say that nobody waits any more.
    let response = input.write_all(request.as_bytes()).and_then(|()| read(TimeoutReader { output, timeout }));
    drop(input);

    if response.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
        child.kill()?;
    }
    let status = child.wait()?;

    let response = response?;
    if response.is_empty() {
        return Err(std::io::Error::other(format!("the proxy command ended with {status}")));
    }
    Ok(response)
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

/// Reads a response up to its stated length, if it has one. A tunnel such as `nc` does not pass on the end of the
/// connection while its input is open.
fn read(from: impl Read) -> std::io::Result<String> {
    let mut from = BufReader::new(from.take(RESPONSE_MAX));
    let mut response = Vec::new();
    let mut length = RESPONSE_MAX;

    loop {
        let start = response.len();
        from.read_until(b'\n', &mut response)?;
        let line = String::from_utf8_lossy(&response[start..]).to_ascii_lowercase();
        if line.trim().is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap_or(RESPONSE_MAX);
        }
    }

    from.take(length).read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tunnel_may_stay_open_after_the_response() {
        let tunnel = r"printf 'HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n[1]'; cat >/dev/null";
        let response = Route::Command(tunnel.to_owned()).send("GET /", &[], "", Duration::from_secs(60)).unwrap();
        assert_eq!(response.fields[0], 1);
    }
}
