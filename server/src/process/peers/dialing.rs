//! Finds a way to a member that has a name, several addresses, or needs a handshake. This blocks, so it runs on a
//! thread of its own.
//!
//! **Not here**: which member is dialled when ([`corral_machine::event_loop::VoteConns`]), and the handshake
//! ([`super::handshake`]).

use super::socket::PeerSocket;
use crate::os::spawn;
use corral_zab::server_spec::Endpoint;
use crossbeam::channel::{RecvTimeoutError, bounded};
use mio::net::TcpStream;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// [`corral_machine::event_loop::VoteOptions::retry`]. Also the first pause between two attempts to open a connection.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// The first and the longest pause before an address that has refused is dialled again, while another one has yet to
/// answer.
const REDIAL_MIN: Duration = Duration::from_millis(2);
const REDIAL_MAX: Duration = Duration::from_millis(100);

/// The way to a member.
pub(super) enum Route {
    Address(SocketAddr),
    /// The connection is open, and can be used.
    Open(PeerSocket, SocketAddr),
    Closed(io::Error),
}

/// The addresses that attempts by name are connecting to, or have a handshake with. A fallback leaves them out, so that
/// a name that is current costs no second connection.
#[derive(Clone, Default)]
pub(super) struct InProgress(Arc<Mutex<Vec<Weak<SocketAddr>>>>);

impl InProgress {
    /// The address is listed for as long as the result lives.
    fn insert(&self, address: SocketAddr) -> Arc<SocketAddr> {
        let entry = Arc::new(address);
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&entry));
        entry
    }

    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        self.0.lock().iter().filter_map(Weak::upgrade).any(|other| *other == address)
    }
}

/// The result of dialling one endpoint.
enum DialOutcome {
    /// The name has a single address, to which the caller connects without blocking.
    Resolved(SocketAddr),
    /// The address is an entry of [`InProgress`].
    Connected(TcpStream, Arc<SocketAddr>),
    /// No address accepts a connection. This is the error of the last one.
    ConnectFailed(io::Error),
    LookupFailed(io::Error),
    NoAddress,
}

/// Dials all `endpoints` at once, and uses the first connection. A name may have several addresses itself. Those are
/// tried one after the other: the member may listen on one of them only, as Apache's do.
///
/// A new leader refuses connections for a moment. So an endpoint that refuses is dialled again until all have failed
/// once. Otherwise the next attempt would have to wait for the timeout in a network that drops packets. Fails if no
/// name can be looked up.
pub(super) fn reach_any(
    endpoints: Vec<Endpoint>,
    timeout: Duration,
    in_progress: &InProgress,
    run_handshake: Option<impl Fn(TcpStream, SocketAddr, &str) -> io::Result<PeerSocket>>,
) -> io::Result<Option<Route>> {
    let is_only_way = endpoints.len() == 1 && run_handshake.is_none();
    let (sender, results) = bounded(endpoints.len());
    let (_until_return, returned) = bounded::<()>(0);
    let mut unanswered: BTreeSet<usize> = (0..endpoints.len()).collect();

    for (index, endpoint) in endpoints.into_iter().enumerate() {
        let sender = sender.clone();
        let returned = returned.clone();
        let in_progress = in_progress.clone();
        let mut pause = REDIAL_MIN;
        let dial = move || loop {
            let outcome = dial_endpoint(&endpoint, timeout, is_only_way, &in_progress);
            let is_refused =
                matches!(&outcome, DialOutcome::ConnectFailed(error) if error.kind() == ErrorKind::ConnectionRefused);
            let _ = sender.send((index, endpoint.host.clone(), outcome));
            if !is_refused || returned.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            pause = REDIAL_MAX.min(2 * pause);
        };
        spawn("dial", dial).map_err(io::Error::other)?;
    }
    drop(sender);

    let mut failed = Ok(None);
    for (index, host, outcome) in results {
        match outcome {
            DialOutcome::Resolved(address) => return Ok(Some(Route::Address(address))),
            DialOutcome::Connected(socket, address) => {
                let stream = match &run_handshake {
                    Some(run_handshake) => run_handshake(socket, *address, &host),
                    None => Ok(PeerSocket::plain(socket)),
                };
                match stream {
                    Ok(stream) => return Ok(Some(Route::Open(stream, *address))),
                    Err(error) => failed = Ok(Some(Route::Closed(error))),
                }
            }
            DialOutcome::ConnectFailed(error) => failed = Ok(Some(Route::Closed(error))),
            DialOutcome::LookupFailed(error) if matches!(failed, Ok(None)) => failed = Err(error),
            DialOutcome::LookupFailed(_) | DialOutcome::NoAddress => {}
        }

        unanswered.remove(&index);
        if unanswered.is_empty() {
            break;
        }
    }
    failed
}

/// Looks up an endpoint, and tries its addresses in order. With `is_only_way`, a single address is left to the caller.
fn dial_endpoint(endpoint: &Endpoint, timeout: Duration, is_only_way: bool, in_progress: &InProgress) -> DialOutcome {
    let addresses: Vec<SocketAddr> = match (&*endpoint.host, endpoint.port).to_socket_addrs() {
        Ok(addresses) => addresses.collect(),
        Err(error) => return DialOutcome::LookupFailed(error),
    };
    if is_only_way && let [address] = addresses[..] {
        return DialOutcome::Resolved(address);
    }

    let mut outcome = DialOutcome::NoAddress;
    for address in addresses {
        let address = in_progress.insert(address);
        match open(&address, timeout) {
            Ok(socket) => return DialOutcome::Connected(socket, address),
            Err(error) => outcome = DialOutcome::ConnectFailed(error),
        }
    }
    outcome
}

/// Opens a connection. TCP itself tries less and less often, so that a network which is back would be noticed late.
pub(super) fn open(address: &SocketAddr, connect_timeout: Duration) -> io::Result<TcpStream> {
    let mut left = connect_timeout;
    let mut pause = RETRY;
    loop {
        match std::net::TcpStream::connect_timeout(address, pause.min(left)) {
            Err(error) if error.kind() == ErrorKind::TimedOut && pause < left => {
                left -= pause;
                pause *= 2;
            }
            opened => {
                let socket = opened?;
                socket.set_nonblocking(true)?;
                return Ok(TcpStream::from_std(socket));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::{Domain, Socket, Type};

    /// Regression: the attempt failed after the whole timeout of the silent address, and so did the failover that
    /// waited for it.
    #[test]
    fn a_refusing_address_is_dialled_again_while_another_is_silent() {
        let bound = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
            let address = socket.local_addr().unwrap().as_socket().unwrap();
            (socket, address)
        };
        let [(late, wanted), (silent, dropping), (other, failing)] = [bound(), bound(), bound()];
        // Linux drops the packets for a listener whose backlog is full.
        silent.listen(0).unwrap();
        let _backlog = std::net::TcpStream::connect(dropping).unwrap();
        other.listen(1).unwrap();
        // The wanted port opens only when the attempt is under way.
        let handshake = |socket, address, _: &str| {
            if address == wanted {
                Ok(PeerSocket::plain(socket))
            } else {
                late.listen(1).and(Err(ErrorKind::InvalidData.into()))
            }
        };
        let endpoints = [wanted, dropping, failing].map(|address| Endpoint::parse(&address.to_string()).unwrap());
        let route =
            reach_any(endpoints.into(), Duration::from_secs(30), &InProgress::default(), Some(handshake)).unwrap();
        assert!(matches!(route, Some(Route::Open(_, address)) if address == wanted));
    }
}
