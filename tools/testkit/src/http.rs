//! A small HTTP client for the admin server.

use crate::WAIT_MAX;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: String,
    pub body: Vec<u8>,
}

impl Answer {
    /// The value of a header. Empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        let line = self.headers.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_default()
    }

    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).expect("the body is text")
    }
}

pub fn get(admin: SocketAddr, path: &str) -> (u16, String) {
    let answer = exchange(admin, &format!("GET {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n"));
    (answer.status, answer.text().to_owned())
}

/// The response to these bytes.
pub fn exchange(admin: SocketAddr, request: &str) -> Answer {
    receive(send(admin, request)).expect("the admin server sends a complete response")
}

/// Sends these bytes, and returns the connection.
pub fn send(admin: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(admin).expect("the admin server listens");
    stream.set_read_timeout(Some(WAIT_MAX)).expect("a valid time limit");
    stream.write_all(request.as_bytes()).expect("the admin server reads");
    stream
}

/// Reads a response until the connection ends. Fails if the last chunk is missing.
pub fn receive(mut stream: TcpStream) -> io::Result<Answer> {
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    let end = response.windows(4).position(|window| window == b"\r\n\r\n").expect("a response has a head");
    let body = response.split_off(end + 4);
    let headers = String::from_utf8(response).expect("the head is text");
    let status = headers.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a response has a status");

    let mut answer = Answer { status, headers, body };
    if answer.header("Transfer-Encoding") == "chunked" {
        answer.body = decode_chunks(&answer.body).ok_or(io::ErrorKind::UnexpectedEof)?;
    }
    Ok(answer)
}

/// `None` if the body is malformed or incomplete.
fn decode_chunks(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let line_end = rest.windows(2).position(|window| window == b"\r\n")?;
        let size = usize::from_str_radix(str::from_utf8(&rest[..line_end]).ok()?, 16).ok()?;
        let (chunk, after) = rest[line_end + 2..].split_at_checked(size)?;
        rest = after.strip_prefix(b"\r\n")?;
        if size == 0 {
            return rest.is_empty().then_some(body);
        }
        body.extend_from_slice(chunk);
    }
}
