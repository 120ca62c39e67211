//! Loopback addresses for one test alone.
//!
//! A port that was free a moment ago may be taken by the time that a server binds it. So a test reserves a whole /24
//! network of 127.0.0.0/8, and uses fixed ports there.

use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// Reserves a network until this process exits, and returns the first three bytes of its addresses. The addresses of
/// all networks are equally long as text, so that a test can compare the sizes of two configurations.
pub fn own_net() -> [u8; 3] {
    /// A reservation is a listener on the network's last address, which no other process can bind meanwhile.
    static RESERVED: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());

    let mut reserved = RESERVED.lock();
    let first = std::process::id() as usize * 7 + reserved.len();
    for number in first..first + 1000 {
        let b = (100 + number / 150 % 150) as u8;
        let c = (100 + number % 150) as u8;
        if let Ok(listener) = TcpListener::bind((Ipv4Addr::new(127, b, c, 254), 2181)) {
            reserved.push(listener);
            return [127, b, c];
        }
    }
    panic!("port 2181 is in use on all loopback addresses; stop the server that listens there");
}

/// An address that no other test uses. The other ports of its host are reserved, too.
pub fn free_address() -> SocketAddr {
    let [a, b, c] = own_net();
    SocketAddr::from(([a, b, c, 1], 2181))
}
