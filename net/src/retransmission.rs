//! Makes TCP retransmit sooner, for connections on which half a second of silence is taken as a failure.
//!
//! Linux waits at least 200 ms, and doubles that each time. So a packet that is lost twice stalls its connection for
//! 600 ms.

use socket2::SockRef;
use std::ffi::c_int;
use std::os::fd::{AsFd, AsRawFd};

/// The socket option of Linux 6.15 and later, which `libc` lacks.
const TCP_RTO_MIN_US: c_int = 45;

/// Three losses in a row then fit into half a second. A shorter timeout would also hide a leader that loses a third of
/// its packets, although its links stall for seconds now and then.
const TIMEOUT_MIN_US: c_int = 120_000;

/// Shortens the retransmission timeout of `socket` as far as the kernel allows.
#[expect(unsafe_code, reason = "no library has this option")]
pub fn shorten(socket: &impl AsFd) {
    // Every kernel has this option. The timeout then does not double while few packets are in flight.
    let _ = SockRef::from(socket).set_tcp_thin_linear_timeouts(true);

    let value = std::ptr::from_ref(&TIMEOUT_MIN_US).cast();
    let size = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel only reads the constant, which has that size.
    unsafe { libc::setsockopt(socket.as_fd().as_raw_fd(), libc::IPPROTO_TCP, TCP_RTO_MIN_US, value, size) };
}
