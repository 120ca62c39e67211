//! Finds out whether any process has a file open, such as a backup program, by taking a lease for a moment.
//!
//! The kernel grants a write lease only if there is no other open descriptor of the file (fcntl(2)).
//!
//! **Invariant**: a process that opens the file at that moment sends this one no fatal signal.

#![expect(unsafe_code, reason = "no dependency wraps leases; the block says why it is sound")]

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::Path;

/// From `asm-generic/fcntl.h`. The crate libc lacks it.
const F_SETSIG: libc::c_int = 10;

/// Returns true if the file is open in this or another process. Fails if the file is not writable or belongs to another
/// user, or if its file system has no leases.
pub(crate) fn is_open_elsewhere(path: &Path) -> io::Result<bool> {
    let file = File::options().write(true).open(path)?;
    let control = |command, argument: libc::c_int| {
        // SAFETY: the descriptor is open, and these commands take an integer and access no memory.
        let result = unsafe { libc::fcntl(file.as_raw_fd(), command, argument) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };

    // A broken lease is announced with SIGIO by default, which would end the process. SIGURG is ignored.
    control(F_SETSIG, libc::SIGURG)?;
    match control(libc::F_SETLEASE, libc::F_WRLCK) {
        Ok(()) => control(libc::F_SETLEASE, libc::F_UNLCK).map(|()| false),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(true),
        Err(error) => Err(error),
    }
}
