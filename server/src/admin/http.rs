//! HTTP messages as bytes: one request, one response, then the connection is closed.
//!
//! **Invariant**: a request is at most [`REQUEST_MAX`] bytes long. A longer body is ignored.
//!
//! **Not here**: routing ([`super::pages`]), sockets and timeouts ([`crate::process`]).

use httparse::Status;
use std::fmt::Write;

/// Upper bound in bytes for a request with its headers and its body.
pub(crate) const REQUEST_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;

/// A request, as far as the server looks at it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: Method,
    /// The path without the query.
    pub path: String,
    /// What follows the path after `?`.
    pub query: String,
    pub authorization: Option<String>,
    /// The name or address by which the client knows the server, without the port and without brackets.
    pub host: Option<String>,
    /// It has a header that browsers add, and that a web page cannot remove. A plaintext `GET` to the page's own origin
    /// has none.
    pub is_from_browser: bool,
    /// It has a header that browsers add to every request, but that some other clients send, too.
    pub resembles_browser: bool,
    /// It has a header that proxies add.
    pub is_forwarded: bool,
    /// How the client can be sent a body whose length is not known in advance.
    pub framing: Framing,
    /// The content. Empty if there is none, or if it is too long to be read.
    pub body: Vec<u8>,
}

/// How the end of a streamed body is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// By an empty chunk, which is missing after a failure.
    Chunked,
    /// By closing the connection, for HTTP/1.0. A failure must reset the connection instead.
    UntilClose,
}

impl Framing {
    /// The bytes to send for a part of the body.
    pub fn encode(self, part: Vec<u8>, is_last: bool) -> Vec<u8> {
        if self == Framing::UntilClose {
            return part;
        }

        let mut out = Vec::new();
        if !part.is_empty() {
            out = [format!("{:x}\r\n", part.len()).as_bytes(), &part, b"\r\n"].concat();
        }
        if is_last {
            out.extend_from_slice(b"0\r\n\r\n");
        }
        out
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Get,
    /// `HEAD`: only the headers of the response are wanted.
    Head,
    Post,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The status with its reason.
    pub status: &'static str,
    pub content_type: &'static str,
    pub headers: Vec<(&'static str, String)>,
    pub body: String,
    /// The bytes that are sent after the body. `None` if their number is not known yet.
    pub rest_bytes: Option<u64>,
}

impl Request {
    /// Parses the bytes received so far. `None` means that more must come. The error is the response to a request that
    /// is invalid, too long, or has another method.
    pub fn parse(bytes: &[u8]) -> Result<Option<Request>, Response> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        let head = match request.parse(bytes) {
            Ok(Status::Complete(head)) => head,
            Ok(Status::Partial) if bytes.len() < REQUEST_MAX => return Ok(None),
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
        let (authority, path, query) = split_target(request.path.unwrap_or_default());

        let header = |name: &str| {
            let header = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
            header.map(|header| String::from_utf8_lossy(header.value).into_owned())
        };
        let received = &bytes[head..bytes.len().min(REQUEST_MAX).max(head)];
        let body = match (header("transfer-encoding"), header("content-length")) {
            (Some(coding), _) if coding.trim().eq_ignore_ascii_case("chunked") => match decode_chunks(received)? {
                None if bytes.len() < REQUEST_MAX => return Ok(None),
                body => body,
            },
            (Some(_), _) => return Err(Response::text("501 Not Implemented", "the only transfer coding is chunked\n")),
            (None, length) => match length.and_then(|length| length.trim().parse::<usize>().ok()) {
                Some(length) if length > REQUEST_MAX.saturating_sub(head) => None,
                Some(length) if length > received.len() => return Ok(None),
                length => length.map(|length| received[..length].to_vec()),
            },
        };

        let has_any = |names: &[&str]| names.iter().any(|name| header(name).is_some());
        let has_browser_agent = header("user-agent").is_some_and(|agent| agent.starts_with("Mozilla/"));
        let authority = authority.map(str::to_owned).or_else(|| header("host"));
        Ok(Some(Request {
            method,
            path: path.to_owned(),
            query: query.to_owned(),
            authorization: header("authorization"),
            host: authority.map(|authority| host_of(&authority).to_owned()),
            is_from_browser: has_any(&["origin", "sec-fetch-site"]),
            resembles_browser: has_any(&["accept-language", "referer"]) || has_browser_agent,
            is_forwarded: request.headers.iter().any(|header| is_added_by_proxies(header.name)),
            framing: if request.version == Some(0) { Framing::UntilClose } else { Framing::Chunked },
            body: body.unwrap_or_default(),
        }))
    }
}

/// Returns true for the standard headers of proxies, and for the families of headers in which proxies describe the
/// original request, such as `X-Forwarded-Proto`, `X-Real-IP` and `X-Original-URI`.
fn is_added_by_proxies(header: &str) -> bool {
    let name = header.to_ascii_lowercase();
    let has_prefix = ["proxy-", "x-proxy", "x-original-", "x-envoy-"].iter().any(|prefix| name.starts_with(prefix));
    let describes_client = name.contains("forwarded") || name.ends_with("-ip");
    has_prefix || describes_client || ["via", "cdn-loop", "x-varnish"].contains(&name.as_str())
}

/// The authority, the path and the query of a request target. Only the absolute form has an authority.
fn split_target(target: &str) -> (Option<&str>, &str, &str) {
    let target = target.split('#').next().unwrap_or_default();
    let (resource, query) = target.split_once('?').unwrap_or((target, ""));

    let is_http = |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    let Some((_, rest)) = resource.split_once("://").filter(|(scheme, _)| is_http(scheme)) else {
        return (None, resource, query);
    };
    let (authority, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
    (Some(authority), path, query)
}

fn host_of(authority: &str) -> &str {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    host.unwrap_or_default()
}

/// Decodes a chunked body, and skips its trailer fields. `None` if it is incomplete.
fn decode_chunks(mut bytes: &[u8]) -> Result<Option<Vec<u8>>, Response> {
    let invalid = || Response::text("400 Bad Request", "invalid request: malformed chunked body\n");
    let mut body = Vec::new();
    loop {
        let Status::Complete((start, size)) = httparse::parse_chunk_size(bytes).map_err(|_| invalid())? else {
            return Ok(None);
        };
        bytes = &bytes[start..];
        if size == 0 {
            break;
        }

        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let Some((chunk, rest)) = bytes.split_at_checked(size).filter(|(_, rest)| rest.len() >= 2) else {
            return Ok(None);
        };
        body.extend_from_slice(chunk);
        bytes = rest.strip_prefix(b"\r\n").ok_or_else(invalid)?;
    }

    let mut trailers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let end = httparse::parse_headers(bytes, &mut trailers).map_err(|_| invalid())?;
    Ok(end.is_complete().then_some(body))
}

impl Response {
    pub fn ok(content_type: &'static str, body: String) -> Response {
        Response { status: "200 OK", content_type, headers: Vec::new(), body, rest_bytes: Some(0) }
    }

    /// The head of a successful response whose body is streamed.
    pub fn streamed(content_type: &'static str, framing: Framing) -> Response {
        let mut response = Response { rest_bytes: None, ..Response::ok(content_type, String::new()) };
        if framing == Framing::Chunked {
            response.headers.push(("Transfer-Encoding", "chunked".to_owned()));
        }
        response
    }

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
        let request = Request {
            method: Method::Get,
            path: "/commands/stat".to_owned(),
            query: "a=b".to_owned(),
            authorization: Some("digest a:b".to_owned()),
            host: Some("x".to_owned()),
            is_from_browser: false,
            resembles_browser: false,
            is_forwarded: false,
            framing: Framing::Chunked,
            body: Vec::new(),
        };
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
    fn a_chunked_body_is_decoded() {
        let chunked = |body: &str| format!("POST /a HTTP/1.1\r\nTransfer-Encoding: Chunked\r\n\r\n{body}").into_bytes();
        let whole = chunked("2;name=value\r\nab\r\nA\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n");
        for len in 0..whole.len() {
            assert_eq!(Request::parse(&whole[..len]), Ok(None), "{len}");
        }
        assert_eq!(Request::parse(&whole).unwrap().unwrap().body, b"ab0123456789");

        let endless = chunked(&format!("ffffffffffffffff\r\n{}", "a".repeat(REQUEST_MAX)));
        assert_eq!(Request::parse(&endless).unwrap().unwrap().body, b"");
        for malformed in ["x\r\n", "1\r\nabc\r\n", "0\r\n\0\r\n\r\n"] {
            assert_eq!(status(&chunked(malformed)), "400", "{malformed:?}");
        }
        assert_eq!(status(b"POST /a HTTP/1.1\r\nTransfer-Encoding: gzip, chunked\r\n\r\n"), "501");
    }

    #[test]
    fn a_target_in_absolute_form_replaces_the_host_header() {
        for (target, expected) in [
            ("http://zk1:8080/commands/stat?a=b", ["zk1", "/commands/stat", "a=b"]),
            ("HTTPS://[::1]:8080?a=/b", ["::1", "/", "a=/b"]),
            ("/a/http://b", ["header", "/a/http://b", ""]),
        ] {
            let bytes = format!("GET {target} HTTP/1.1\r\nHost: header\r\n\r\n");
            let request = Request::parse(bytes.as_bytes()).unwrap().unwrap();
            assert_eq!([request.host.unwrap(), request.path, request.query], expected);
        }
    }

    #[test]
    fn only_the_last_chunk_is_empty() {
        let encode = |part: &[u8], is_last| Framing::Chunked.encode(part.to_vec(), is_last);
        assert_eq!(encode(b"", false), b"");
        assert_eq!(encode(b"", true), b"0\r\n\r\n");
        assert_eq!(encode(b"0123456789", false), b"a\r\n0123456789\r\n");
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
