//! Finds a way to a member that has a name, several addresses, or needs a handshake. This blocks, so it runs on a thread of its own.
//!
//! **Not here**: which member is dialled when ([`crate::machine::VoteConns`]), and the handshake ([`super::handshake`]).

use super::socket::PeerSocket;
use crate::process::host::spawn;
use corral_zab::server_spec::Endpoint;
use crossbeam::channel::bounded;
use mio::net::TcpStream;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// [`crate::machine::VoteOptions::retry`]. Also the first pause between two attempts to open a connection.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// The way to a member.
pub(super) enum Way {
    Address(SocketAddr),
    /// The connection is open, and can be used.
    Open(PeerSocket, SocketAddr),
    Closed(io::Error),
}

/// Dials all `endpoints` at once, and uses the first connection. A name may have several addresses itself. Those are tried one after
/// the other: the member may listen on one of them only, as Apache's do.
///
/// # Errors
/// No name can be looked up.
pub(super) fn reach_any(
    endpoints: Vec<Endpoint>,
    timeout: Duration,
    run_handshake: Option<impl Fn(TcpStream, SocketAddr, &str) -> io::Result<PeerSocket>>,
) -> io::Result<Option<Way>> {
    let is_only_way = endpoints.len() == 1 && run_handshake.is_none();
    let (sender, results) = bounded(endpoints.len());
    for Endpoint { host, port } in endpoints {
        let sender = sender.clone();
        let dial = move || {
            let all = (&*host, port).to_socket_addrs().map(Vec::from_iter);
            let opened = all.map(|all| match all[..] {
                [address] if is_only_way => Some(Ok((None, address))),
                _ => first_ok(
                    all.into_iter().map(|address| open(&address, timeout).map(|socket| (Some(socket), address))),
                ),
            });
            let _ = sender.send((host, opened));
        };
        spawn("dial", dial).map_err(io::Error::other)?;
    }
    drop(sender);
    let mut failed = Ok(None);
    for (host, opened) in results {
        match opened {
            Ok(Some(Ok((None, address)))) => return Ok(Some(Way::Address(address))),
            Ok(Some(Ok((Some(socket), address)))) => {
                let stream = match &run_handshake {
                    Some(run_handshake) => run_handshake(socket, address, &host),
                    None => Ok(PeerSocket::plain(socket)),
                };
                match stream {
                    Ok(stream) => return Ok(Some(Way::Open(stream, address))),
                    Err(error) => failed = Ok(Some(Way::Closed(error))),
                }
            }
            Ok(Some(Err(error))) => failed = Ok(Some(Way::Closed(error))),
            Err(error) if matches!(failed, Ok(None)) => failed = Err(error),
            Ok(None) | Err(_) => {}
        }
    }
    failed
}

/// The first success, or else the last error.
fn first_ok<T>(attempts: impl Iterator<Item = io::Result<T>>) -> Option<io::Result<T>> {
    let mut last = None;
    for attempt in attempts {
        if last.insert(attempt).is_ok() {
            break;
        }
    }
    last
}

/// Opens a connection. TCP itself tries less and less often, so that a network which is back would be noticed late.
fn open(address: &SocketAddr, connect_timeout: Duration) -> io::Result<TcpStream> {
    let (mut left, mut pause) = (connect_timeout, RETRY);
    loop {
        match std::net::TcpStream::connect_timeout(address, pause.min(left)) {
            Err(error) if error.kind() == ErrorKind::TimedOut && pause < left => {
                (left, pause) = (left - pause, pause * 2)
            }
            opened => {
                let socket = opened?;
                socket.set_nonblocking(true)?;
                return Ok(TcpStream::from_std(socket));
            }
        }
    }
}
