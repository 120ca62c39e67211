//! Reads the system properties of a ZooKeeper server on this host from `/proc`, wherever its service has set them.
//!
//! **Invariant**: only the process that listens on the checked address counts, and its flags are returned completely or
//! not at all.

use corral_engine::proc::{TcpSocket, TcpState};
use corral_server::config::split_jvm_options;
use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

/// The properties of the Java process at `address`. `None` if it is on another host, or this user may not inspect it.
pub(super) fn properties(address: SocketAddr) -> Option<BTreeMap<String, String>> {
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    if !is_local(address) {
        return None;
    }

    let socket = listening_socket(address)?;
    let mut processes = fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
    let process = processes.find(|process| has_open(process, &socket))?;

    let command_line = fs::read(process.join("cmdline")).ok()?;
    let environment = fs::read(process.join("environ")).ok()?;
    parse(&String::from_utf8_lossy(&command_line), &String::from_utf8_lossy(&environment))
}

/// An address of this host is its own source address. Connecting a UDP socket selects the route and sends nothing.
fn is_local(address: SocketAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(address)?;
        socket.local_addr()
    };
    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}

/// The socket that accepts connections to `address`, as the links in `/proc/PID/fd` name it.
fn listening_socket(address: SocketAddr) -> Option<PathBuf> {
    let accepts = |socket: &TcpSocket| {
        socket.local.port() == address.port()
            && (socket.local.ip().is_unspecified() || socket.local.ip() == address.ip())
    };
    let socket = TcpSocket::all(TcpState::Listen).into_iter().find(accepts)?;
    Some(format!("socket:[{}]", socket.inode).into())
}

fn has_open(process: &Path, socket: &Path) -> bool {
    let Ok(descriptors) = fs::read_dir(process.join("fd")) else { return false };
    descriptors.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == socket))
}

/// Returns `None` for another program, such as a proxy, and if Java has read flags from a file.
fn parse(command_line: &str, environment: &str) -> Option<BTreeMap<String, String>> {
    let mut arguments = command_line.split('\0');
    if !Path::new(arguments.next()?).ends_with("java") {
        return None;
    }

    let variable = |name: &str| {
        let value = environment.split('\0').find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
        split_jvm_options(value.unwrap_or_default())
    };
    let mut flags = variable("JAVA_TOOL_OPTIONS");
    flags.extend(variable("JDK_JAVA_OPTIONS"));
    flags.extend(arguments.take_while(|argument| !argument.starts_with("org.apache.zookeeper.")).map(str::to_owned));
    flags.extend(variable("_JAVA_OPTIONS"));

    let mut properties = BTreeMap::new();
    for flag in flags {
        if flag.starts_with('@') || flag.starts_with("-XX:VMOptionsFile") {
            return None;
        }
        if let Some(property) = flag.strip_prefix("-D") {
            let (name, value) = property.split_once('=').unwrap_or((property, ""));
            properties.insert(name.to_owned(), value.to_owned());
        }
    }
    Some(properties)
}
