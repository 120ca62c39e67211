//! Ports for servers that must listen on 127.0.0.1 or on all addresses. Other servers use [`crate::free_address`].
//!
//! **Invariant**: the ports are below the ephemeral range, so the kernel gives them to nobody else.

use std::net::{TcpListener, UdpSocket};

/// Ten consecutive TCP ports, and those 1000, 2000 and 3000 higher. They are reserved until this is dropped.
pub struct Ports {
    pub first: u16,
    pub last: u16,
    /// The UDP port with the first number, which only one test can bind.
    _lock: UdpSocket,
}

impl Ports {
    pub fn reserve() -> Ports {
        let reserve = |first: u16| {
            let block = Ports { first, last: first + 9, _lock: UdpSocket::bind(("127.0.0.1", first)).ok()? };
            let mut ports = (first..=block.last).flat_map(|port| [port, port + 1000, port + 2000, port + 3000]);
            ports.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()).then_some(block)
        };
        (10_000..11_000).step_by(10).find_map(reserve).expect("a block of ports is free")
    }
}
