//! Handshakes of a server with itself, in memory. A certificate that others would reject is thus noticed when it is
//! loaded, and not at the next election.
//!
//! **Not here**: what each kind of server tests (`server`, `peer`), whether new files may replace those in use
//! (`loaded`).

use super::client::client_config;
use super::explain::PortKind;
use super::offer::Offer;
use super::own_key::OwnKey;
use super::server_config::ServerConfig;
use super::stream::Stream;
use super::trust::{Purpose, Trust};
use super::verifiers::Servers;
use rustls::ClientConfig;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A handshake with a retry of the hello has three round trips.
const ROUNDS_MAX: usize = 8;

/// Tests what every client would object to, whomever it trusts: the certificate's usage, and a key that fits no cipher
/// suite.
pub(super) fn as_any_client(offer: &Offer, own: &OwnKey, port: PortKind, now: i64) -> Result<(), String> {
    let leaf = &own.chain[0];
    // Java does not look at the usage of a certificate that is in its trust store, as a self-signed one must be.
    if !leaf.is_self_issued() {
        let usage = Purpose::Server.check(leaf);
        usage.map_err(|why| format!("clients would reject the certificate of {}: it {why}", leaf.subject))?;
    }

    let server = ServerConfig::new(offer, own, None).map_err(|error| error.0)?;
    let verifier = Servers { trust: Trust::only(leaf), name_check: None };
    let client = client_config(offer, None, verifier).map_err(|error| error.0)?;
    connect(&server, &client, "localhost", now)
        .map_err(|error| format!("no client could complete a handshake with this key: {}", port.explain(&error)))?;
    Ok(())
}

/// A time in seconds since 1970, as the library has it.
pub(super) fn unix_time(seconds: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds.max(0) as u64))
}

/// A clock that stands still.
#[derive(Debug)]
pub(super) struct FixedTime(pub(super) i64);

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(self.0))
    }
}

/// Connects a client to a server at the time `now`. Returns both sides, the server's first, or the first error.
pub(super) fn connect(
    server: &ServerConfig,
    client: &ClientConfig,
    host: &str,
    now: i64,
) -> io::Result<(Stream<End>, Stream<End>)> {
    let (near, far) = End::pair();
    let server = server.with_clock(Arc::new(FixedTime(now)));
    let mut client = client.clone();
    client.time_provider = Arc::new(FixedTime(now));

    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| io::Error::other(format!("{host:?} is not a valid host name for a certificate")))?;
    let mut server = Stream::server(near, server)?;
    let mut client = Stream::client(far, Arc::new(client), name, false)?;

    for _ in 0..ROUNDS_MAX {
        let mut is_done = true;
        for side in [&mut client, &mut server] {
            match side.handshake() {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => is_done = false,
                Err(error) => return Err(error),
            }
        }
        if is_done {
            return Ok((server, client));
        }
    }
    Err(io::Error::other("the handshake did not complete"))
}

/// Bytes on the way from one end to the other.
#[derive(Debug, Default)]
struct Pipe {
    bytes: VecDeque<u8>,
    is_closed: bool,
}

/// One end of a connection in memory.
#[derive(Debug)]
pub(super) struct End {
    from: Rc<RefCell<Pipe>>,
    to: Rc<RefCell<Pipe>>,
    /// The other end takes this much before it reads.
    pub(super) capacity: usize,
}

impl End {
    /// Both ends of a new connection.
    pub(super) fn pair() -> (End, End) {
        let one = Rc::default();
        let other = Rc::default();
        let far = End { from: Rc::clone(&one), to: Rc::clone(&other), capacity: usize::MAX };
        (End { from: other, to: one, capacity: usize::MAX }, far)
    }

    /// Ends the stream to the other end.
    #[cfg(test)]
    pub(super) fn close(&self) {
        self.to.borrow_mut().is_closed = true;
    }
}

impl Read for End {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut from = self.from.borrow_mut();
        match from.bytes.read(buffer)? {
            0 if !from.is_closed => Err(ErrorKind::WouldBlock.into()),
            size => Ok(size),
        }
    }
}

impl Write for End {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut to = self.to.borrow_mut();
        let size = bytes.len().min(self.capacity.saturating_sub(to.bytes.len()));
        to.bytes.extend(&bytes[..size]);
        if size == 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(size) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
