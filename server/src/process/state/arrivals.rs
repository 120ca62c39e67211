//! Enforces the connection limits on new client connections, and assigns each connection to a core.
//!
//! **Invariant**: each counted connection is released exactly once, after it has ended.
//!
//! **Not here**: accepting ([`crate::process::core::event_loop`], [`crate::process::client_ports::tls_acceptor`]).

use super::placement::{self, CoreLoad};
use super::{CoreHandle, ServerState};
use crate::os::{descriptors_max, open_descriptors};
use corral_machine::requests::identity::Identities;
use corral_net::tls::Stream;
use mio::net::TcpStream;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

/// A client on the way to its core.
pub(crate) struct Arrival {
    /// The connection. A handshake of TLS is over.
    pub(crate) stream: Stream<TcpStream>,
    pub(crate) remote: SocketAddr,
    /// What the connection says about the client: its address, and its certificate.
    pub(crate) identities: Identities,
    /// It was counted for its address. A core does that itself, after it has seen the ends of earlier connections.
    pub(crate) is_counted: bool,
}

impl Arrival {
    /// A client without TLS.
    pub(crate) fn plain(stream: TcpStream, remote: SocketAddr) -> Arrival {
        let identities = Identities::from_address(remote.ip());
        Arrival { stream: Stream::Plain(stream), remote, identities, is_counted: false }
    }
}

impl ServerState {
    /// Returns true if the server must refuse a new connection, because it has too many.
    pub(crate) fn is_full(&self, remote: SocketAddr) -> bool {
        let (max, source) = self.conns_max();
        let is_full = self.open_conns() >= max;
        if is_full {
            tracing::warn!("Too many connections - max is {max} ({source}); {remote} is refused");
        }
        is_full
    }

    /// Counts a new connection from this address. Returns false if it has too many.
    pub(crate) fn count(&self, remote: IpAddr) -> bool {
        let mut clients = self.clients.lock();
        let open = clients.entry(remote).or_default();
        if self.config.max_client_cnxns.is_some_and(|max| *open >= max as usize) {
            tracing::warn!("Too many connections from {remote} - max is {open}");
            return false;
        }
        *open += 1;
        true
    }

    pub(crate) fn release_connection(&self, remote: IpAddr) {
        let mut clients = self.clients.lock();
        if let Some(count) = clients.get_mut(&remote) {
            *count -= 1;
            if *count == 0 {
                clients.remove(&remote);
            }
        }
    }

    pub(crate) fn choose_core(&self) -> usize {
        let load = |core: &CoreHandle| CoreLoad {
            conns: core.assigned(),
            utilization: core.utilization.load(Ordering::Relaxed),
        };
        placement::choose(&self.cores.iter().map(load).collect::<Vec<_>>(), self.config.host.replica_own_core)
    }
}

impl CoreHandle {
    /// The core's connections, including those that it has not adopted yet.
    fn assigned(&self) -> usize {
        self.conns.load(Ordering::Relaxed) + self.handed_over.len()
    }
}

/// File descriptors that are opened after startup: for segments, snapshots, epochs, HTTP connections and handshakes.
/// Without a descriptor for its next segment, the log makes every write wait.
const RESERVED: u64 = 128;
/// And for each core thread, which may accept a connection that it refuses, or move its listeners.
const RESERVED_PER_CORE: u64 = 3;
/// And for each member: its link, its election connections, a stream to a learner and its pending handshakes.
const RESERVED_PER_MEMBER: u64 = 24;

/// The memory of an idle connection, here and in the kernel.
const CONNECTION_BYTES: usize = 4 << 10;
const TLS_CONNECTION_BYTES: usize = 14 << 10;

impl ServerState {
    /// The most client connections, and what sets that limit. If there are few descriptors, clients get half of the
    /// unused ones.
    fn conns_max(&self) -> (u64, &'static str) {
        let members = self.info().members.as_ref().map_or(0, |members| members.all.len());
        let reserved = RESERVED + RESERVED_PER_CORE * self.cores.len() as u64 + RESERVED_PER_MEMBER * members as u64;
        let unused = self.unused_descriptors.load(Ordering::Relaxed);
        let descriptors = unused - reserved.min(unused / 2);

        let bytes = if self.tls.is_some() { TLS_CONNECTION_BYTES } else { CONNECTION_BYTES };
        let memory = (self.exchange.memory.shares().connections() / bytes) as u64;
        let configured = self.config.max_cnxns.map_or(u64::MAX, u64::from);
        let limits = [(configured, "maxCnxns"), (descriptors, "the limit of open files"), (memory, "the memory limit")];
        limits.into_iter().min_by_key(|(max, _)| *max).expect("there are three")
    }

    pub(crate) fn open_conns(&self) -> u64 {
        let handshaking = self.tls.as_ref().map_or(0, |tls| tls.stats.in_progress.load(Ordering::Relaxed));
        (self.cores.iter().map(CoreHandle::assigned).sum::<usize>() + handshaking) as u64
    }

    /// Measures how many descriptors the server needs by itself. Call it when all threads have started.
    pub(crate) fn count_descriptors(&self) {
        let own = open_descriptors().saturating_sub(self.open_conns());
        self.unused_descriptors.store(descriptors_max().saturating_sub(own), Ordering::Relaxed);
    }
}
