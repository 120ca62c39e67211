//! The TCP sockets of this network namespace, as the kernel lists them. Tests see from them where a member listens,
//! whether it has bound a port again, and to which port another member is connected.

use std::net::{Ipv4Addr, SocketAddr};

const ESTABLISHED: &str = "01";
const LISTEN: &str = "0A";

/// The inode of the socket that listens on `address`. A port that is bound again has another one.
pub fn listener(address: SocketAddr) -> Option<u64> {
    find(address, LISTEN)
}

/// Returns true if the listener on `address` has accepted a connection that is still open.
pub fn has_connection(address: SocketAddr) -> bool {
    find(address, ESTABLISHED).is_some()
}

/// The local ports of the established connections to `remote`.
pub fn source_ports(remote: SocketAddr) -> Vec<u16> {
    let connections = rows(ESTABLISHED).into_iter().filter(|row| parse(&row[2]) == Some(remote));
    connections.filter_map(|row| parse(&row[1])).map(|local| local.port()).collect()
}

/// The inode of a socket with this local address and state.
fn find(address: SocketAddr, state: &str) -> Option<u64> {
    rows(state).iter().find(|row| parse(&row[1]) == Some(address))?[9].parse().ok()
}

/// The fields of each socket in this state. Java uses IPv6 sockets for IPv4 addresses, too.
fn rows(state: &str) -> Vec<Vec<String>> {
    let tables = ["tcp", "tcp6"]
        .map(|name| std::fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default());
    let lines = tables.iter().flat_map(|table| table.lines().skip(1));
    let rows = lines.map(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
    rows.filter(|row| row[3] == state).collect()
}

/// The kernel prints the address as a number in the byte order of the host, and then the port.
fn parse(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.split_once(':')?;
    let host = u32::from_str_radix(&host[host.len() - 8..], 16).ok()?;
    Some((Ipv4Addr::from_bits(u32::from_be(host)), u16::from_str_radix(port, 16).ok()?).into())
}
