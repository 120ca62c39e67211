//! The synchronization primitives that wake-ups use.
//!
//! This has a module of its own because the server's test `interleavings` compiles [`crate::wake_up`] with the
//! primitives of a model checker instead.

use mio::Interest;
use mio::unix::SourceFd;
use rustix::event::{EventfdFlags, eventfd};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

pub(crate) use mio::{Registry, Token};
pub(crate) use std::sync::atomic::{AtomicBool, Ordering, fence};

/// An eventfd. Unlike [`mio::Waker`], it reveals its descriptor, so that an io_uring can watch it.
#[derive(Debug)]
pub(crate) struct Waker(OwnedFd);

impl Waker {
    pub(crate) fn new(registry: &Registry, token: Token) -> io::Result<Waker> {
        let counter = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        registry.register(&mut SourceFd(&counter.as_raw_fd()), token, Interest::READABLE)?;
        Ok(Waker(counter))
    }

    /// Each write is an edge-triggered event. The counter has 64 bits, so nobody has to reset it.
    #[expect(clippy::host_endian_bytes, reason = "an eventfd takes a number in the byte order of the host")]
    pub(crate) fn wake(&self) -> io::Result<()> {
        rustix::io::write(&self.0, &1u64.to_ne_bytes())?;
        Ok(())
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
