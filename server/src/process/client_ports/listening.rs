//! The sockets on which clients are accepted, with TLS and without.
//!
//! **Not here**: accepting ([`crate::process::core::event_loop`], [`super::tls_acceptor`]), the ports for other members
//! ([`crate::process::peers::ports`]).

use crate::config::{Config, TlsConfig};
use corral_net::listener::Listener;
use std::io::ErrorKind;
use std::net::{SocketAddr, ToSocketAddrs};

/// How often a free port is requested from the system.
const PORT_TRIES: usize = 10;
/// Threads that serve clients for each one that carries out handshakes. Clients connect rarely.
const CORES_PER_ACCEPTOR: usize = 4;
/// The least number of threads for handshakes, if there are as many cores: after a failure of the network, all clients
/// come at once.
const ACCEPTORS_MIN: usize = 2;

/// All sockets for clients.
pub(crate) struct Listeners {
    pub(crate) plain_address: Option<SocketAddr>,
    pub(crate) secure_address: Option<SocketAddr>,
    /// Those of the cores, for clients without TLS.
    pub(crate) cores: Vec<Listener>,
    /// Those of each thread for handshakes. The flag says that clients without TLS may come, too.
    pub(crate) for_tls: Vec<Vec<(Listener, bool)>>,
}

impl Listeners {
    /// Opens the ports. `cores` is the number of cores that accept clients.
    pub(crate) fn open(config: &Config, cores: usize) -> Result<Listeners, String> {
        let tls = config.tls.as_ref();
        let mut for_tls: Vec<Vec<(Listener, bool)>> = Vec::new();
        let acceptors = cores.div_ceil(CORES_PER_ACCEPTOR).max(ACCEPTORS_MIN.min(cores));
        if tls.is_some() {
            for_tls.resize_with(acceptors, Vec::new);
        }
        let mut listeners = Listeners { plain_address: None, secure_address: None, cores: Vec::new(), for_tls };

        if let Some(port) = config.client_port {
            let host = config.client_address.as_deref();
            let is_unified = tls.is_some_and(|tls| tls.is_unified);
            let count = if is_unified { acceptors } else { cores };
            let (address, sockets) = listen(host, port, "clientPort", count, config)?;
            listeners.plain_address = Some(address);
            if is_unified {
                listeners.add_for_tls(sockets, true);
                listeners.secure_address = Some(address);
            } else {
                listeners.cores = sockets;
            }
        }

        if let Some(TlsConfig { port: Some((host, port)), .. }) = tls {
            let (address, sockets) = listen(host.as_deref(), *port, "secureClientPort", acceptors, config)?;
            listeners.add_for_tls(sockets, false);
            listeners.secure_address = Some(address);
        }
        Ok(listeners)
    }

    /// Gives each thread for handshakes one of `sockets`.
    fn add_for_tls(&mut self, sockets: Vec<Listener>, takes_plain: bool) {
        for (listeners, socket) in self.for_tls.iter_mut().zip(sockets) {
            listeners.push((socket, takes_plain));
        }
    }
}

/// Opens `count` listening sockets on an address. `key` is the setting for the port.
pub(super) fn listen(
    host: Option<&str>,
    port: u16,
    key: &str,
    count: usize,
    config: &Config,
) -> Result<(SocketAddr, Vec<Listener>), String> {
    let host = host.unwrap_or("0.0.0.0");
    let refused = |error: std::io::Error| match error.kind() {
        ErrorKind::AddrInUse => {
            format!("{host}:{port}: the address is in use by another process; stop it or choose another {key}")
        }
        _ => format!("{host}:{port}: cannot listen for clients: {error}"),
    };
    let given: Vec<SocketAddr> = (host, port).to_socket_addrs().map_err(refused)?.collect();
    let backlog = config.client_backlog.map_or(-1, |backlog| backlog as i32);

    // The threads share the addresses with `SO_REUSEPORT`. Another server could then share them too, so first bind
    // them exclusively to make sure that nobody else uses them.
    let listen = || {
        let address = Listener::new(&given, false, backlog)?.local_addr()?;
        let all: Vec<SocketAddr> = given.iter().map(|each| SocketAddr::new(each.ip(), address.port())).collect();
        let listeners = (0..count).map(|_| Listener::new(&all, true, backlog)).collect::<std::io::Result<_>>();
        listeners.map(|listeners| (address, listeners))
    };

    // With port 0, the system chooses a free port. Another program may get the same one between the two steps.
    let mut tries_left = if port == 0 { PORT_TRIES } else { 1 };
    loop {
        tries_left -= 1;
        match listen() {
            Err(error) if error.kind() == ErrorKind::AddrInUse && tries_left > 0 => {}
            result => return result.map_err(refused),
        }
    }
}
