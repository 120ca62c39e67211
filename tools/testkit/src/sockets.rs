//! The TCP sockets of this network namespace, as the kernel lists them. Tests see from them where a member listens,
//! whether it has bound a port again, and to which port another member is connected.

use corral_engine::proc::{TcpSocket, TcpState};
use std::net::SocketAddr;

/// The inode of the socket that listens on `address`. A port that is bound again has another one.
pub fn listener(address: SocketAddr) -> Option<u64> {
    TcpSocket::all(TcpState::Listen).iter().find(|socket| socket.local == address).map(|socket| socket.inode)
}

/// Returns true if the listener on `address` has accepted a connection that is still open.
pub fn has_connection(address: SocketAddr) -> bool {
    TcpSocket::all(TcpState::Established).iter().any(|socket| socket.local == address)
}

/// The local ports of the established connections to `remote`.
pub fn source_ports(remote: SocketAddr) -> Vec<u16> {
    let connections = TcpSocket::all(TcpState::Established).into_iter().filter(|socket| socket.remote == remote);
    connections.map(|socket| socket.local.port()).collect()
}
