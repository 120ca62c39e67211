//! Measures the memory of a socket's buffers in the kernel, which counts against the process's cgroup.

use std::os::fd::{AsFd, AsRawFd};

/// The bytes of memory in the receive buffer and in the send buffer of a TCP socket, including the kernel's overhead.
#[expect(unsafe_code, reason = "no library has this option")]
pub fn measure(socket: &impl AsFd) -> (usize, usize) {
    let mut fields = [0u32; libc::SK_MEMINFO_WMEM_QUEUED as usize + 1];
    let mut size = size_of_val(&fields) as libc::socklen_t;
    let fd = socket.as_fd().as_raw_fd();
    // SAFETY: the descriptor is open, and the kernel writes at most `size` bytes. After a failure, the fields are zero.
    unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_MEMINFO, fields.as_mut_ptr().cast(), &raw mut size) };
    (fields[libc::SK_MEMINFO_RMEM_ALLOC as usize] as usize, fields[libc::SK_MEMINFO_WMEM_QUEUED as usize] as usize)
}
