//! A small HTTP client for the admin server.

use crate::WAIT_MAX;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// A response.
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

/// The status and the body of the page at `path`.
pub fn get(admin: SocketAddr, path: &str) -> (u16, String) {
    let answer = exchange(admin, &format!("GET {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n"));
    (answer.status, answer.text().to_owned())
}

/// The response to these bytes.
pub fn exchange(admin: SocketAddr, request: &str) -> Answer {
    let mut stream = TcpStream::connect(admin).expect("the admin server listens");
    stream.set_read_timeout(Some(WAIT_MAX)).expect("a valid time limit");
    stream.write_all(request.as_bytes()).expect("the admin server reads");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the admin server replies");
    let end = response.windows(4).position(|window| window == b"\r\n\r\n").expect("a response has a head");
    let body = response.split_off(end + 4);
    let headers = String::from_utf8(response).expect("the head is text");
    let status = headers.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a response has a status");
    Answer { status, headers, body }
}
