//! HTTP messages as bytes: one request, one response, then the connection is closed.
//!
//! **Invariant**: a request is at most [`REQUEST_MAX`] bytes long. A longer body is ignored.
//!
//! **Not here**: routing ([`super::pages`]), sockets and timeouts ([`crate::process`]).

use std::fmt::Write;

/// Upper bound in bytes for a request with its headers and its body.
pub const REQUEST_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;

/// A request, as far as the server looks at it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// What to do with the path.
    pub method: Method,
    /// The path without the query.
    pub path: String,
    /// What follows the path after `?`.
    pub query: String,
    /// The header `Authorization`.
    pub authorization: Option<String>,
    /// The content. Empty if there is none, or if it is too long to be read.
    pub body: Vec<u8>,
}

/// The method of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// `GET`.
    Get,
    /// `HEAD`: only the headers of the response are wanted.
    Head,
    /// `POST`.
    Post,
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The status with its reason.
    pub status: &'static str,
    /// The value of `Content-Type`.
    pub content_type: &'static str,
    /// Other headers.
    pub headers: Vec<(&'static str, String)>,
    /// The content.
    pub body: String,
    /// The bytes that are sent after the body. `None` if they end with the connection.
    pub rest_bytes: Option<u64>,
}

impl Request {
    /// Parses the bytes received so far. `None` means that more must come.
    ///
    /// # Errors
    /// The response to a request that is invalid, too long, or has another method.
    pub fn parse(bytes: &[u8]) -> Result<Option<Request>, Response> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        let head = match request.parse(bytes) {
            Ok(httparse::Status::Complete(head)) => head,
            Ok(httparse::Status::Partial) if bytes.len() < REQUEST_MAX => return Ok(None),
            Ok(_) | Err(httparse::Error::TooManyHeaders) => {
                return Err(Response::text("431 Request Header Fields Too Large", "the request is too long\n"));
            }
            Err(error) => return Err(Response::text("400 Bad Request", &format!("invalid request: {error}\n"))),
        };

        let method = match request.method.unwrap_or_default() {
            "GET" => Method::Get,
            "HEAD" => Method::Head,
            "POST" => Method::Post,
            _ => return Err(Response::not_allowed()),
        };
        let target = request.path.unwrap_or_default().split('#').next().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));

        let header = |name: &str| {
            let header = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
            header.map(|header| String::from_utf8_lossy(header.value).into_owned())
        };
        let end = header("content-length").and_then(|len| head.checked_add(len.trim().parse().ok()?));
        let body = match end.filter(|end| *end <= REQUEST_MAX) {
            Some(end) if bytes.len() < end => return Ok(None),
            Some(end) => bytes[head..end].to_vec(),
            None => Vec::new(),
        };

        let authorization = header("authorization");
        Ok(Some(Request { method, path: path.to_owned(), query: query.to_owned(), authorization, body }))
    }
}

impl Response {
    /// A successful response.
    pub fn ok(content_type: &'static str, body: String) -> Response {
        Response { status: "200 OK", content_type, headers: Vec::new(), body, rest_bytes: Some(0) }
    }

    /// A response in plain text.
    pub fn text(status: &'static str, body: &str) -> Response {
        Response { status, ..Response::ok("text/plain; charset=utf-8", body.to_owned()) }
    }

    /// The response to a method that the path does not have.
    pub fn not_allowed() -> Response {
        Response::text("405 Method Not Allowed", "only GET and HEAD are allowed\n")
    }

    /// The bytes to send. After `HEAD`, the body is left out.
    pub fn encode(self, is_head: bool) -> Vec<u8> {
        let mut out = format!("HTTP/1.1 {}\r\nContent-Type: {}\r\n", self.status, self.content_type);
        if let Some(rest) = self.rest_bytes {
            let _ = write!(out, "Content-Length: {}\r\n", self.body.len() as u64 + rest);
        }
        out.push_str("Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nConnection: close\r\n");
        for (name, value) in &self.headers {
            let _ = write!(out, "{name}: {value}\r\n");
        }
        out.push_str("\r\n");

        if !is_head {
            out.push_str(&self.body);
        }
        out.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(request: &[u8]) -> String {
        match Request::parse(request) {
            Ok(request) => format!("{request:?}"),
            Err(response) => response.status[..3].to_owned(),
        }
    }

    #[test]
    fn a_request_is_complete_with_its_empty_line() {
        let whole = b"GET /commands/stat?a=b HTTP/1.1\r\nHost: x\r\nauthorization: digest a:b\r\n\r\n";
        for len in 0..whole.len() {
            assert_eq!(Request::parse(&whole[..len]), Ok(None), "{len}");
        }
        let [path, query, authorization] = ["/commands/stat", "a=b", "digest a:b"].map(str::to_owned);
        let request =
            Request { method: Method::Get, path, query, authorization: Some(authorization), body: Vec::new() };
        assert_eq!(Request::parse(whole), Ok(Some(request)));
    }

    #[test]
    fn a_short_body_belongs_to_the_request() {
        let whole = b"POST /a HTTP/1.1\r\nContent-Length: 3\r\n\r\nabcd";
        for len in 0..whole.len() - 1 {
            assert_eq!(Request::parse(&whole[..len]), Ok(None), "{len}");
        }
        let body = |request: &[u8]| Request::parse(request).unwrap().unwrap().body;
        assert_eq!(body(whole), b"abc");
        for length in ["0", "-1", "x", "100000", "18446744073709551615", "99999999999999999999"] {
            assert_eq!(body(format!("POST /a HTTP/1.1\r\nContent-Length: {length}\r\n\r\nabc").as_bytes()), b"");
        }
    }

    #[test]
    fn other_requests_are_refused() {
        assert_eq!(status(b"PUT /commands/restore HTTP/1.1\r\n\r\n"), "405");
        assert_eq!(status(b"\0\0\0\x2c\0\0\0\0\r\n\r\n"), "400");
        assert_eq!(status(&[b"GET /", &[b'a'; REQUEST_MAX][..]].concat()), "431");
        assert_eq!(status(&[b"GET / HTTP/1.1\r\n".to_vec(), b"A: b\r\n".repeat(100)].concat()), "431");
    }

    #[test]
    fn after_head_only_the_body_is_missing() {
        let [whole, head] = [false, true].map(|is_head| Response::text("200 OK", "body").encode(is_head));
        assert_eq!(whole, [&head[..], b"body"].concat());
    }
}
