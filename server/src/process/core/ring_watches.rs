//! Moves the links and the wake-up of `core-0` from epoll into its ring, which saves an `epoll_wait` for each of their
//! events.
//!
//! **Invariants**: while the core sleeps, each open descriptor is in the current ring or in epoll; a move loses no
//! event, because both report a descriptor's readiness when they begin to watch it.
//!
//! **Not here**: client sockets ([`crate::process::client_ports::conns`]).

use corral_engine::disk::ring::{Ring, RingId, SocketEvent, WatchId};
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use std::io;
use std::os::fd::RawFd;
use std::sync::Weak;

/// The ring knows a descriptor by this number plus its own. The slots of clients are lower.
const FIRST_NUMBER: u32 = 1 << 31;

/// The descriptors that belong in the ring.
#[derive(Default)]
pub(crate) struct RingWatches {
    /// In the order of their addition, so a closed descriptor comes before one that reuses its number.
    watches: Vec<Watch>,
}

struct Watch {
    descriptor: RawFd,
    token: Token,
    /// The descriptor is open as long as this is alive. Only this thread closes it.
    owner: Weak<dyn Send + Sync>,
    /// The last ring to which it was offered.
    ring: Option<RingId>,
    /// `None` while it is in epoll.
    id: Option<WatchId>,
    /// The ring has reported an error, after which it may report nothing more.
    has_failed: bool,
}

impl Watch {
    fn number(&self) -> u32 {
        FIRST_NUMBER + self.descriptor as u32
    }

    fn is_open(&self) -> bool {
        self.owner.strong_count() > 0
    }

    fn update(&mut self, mut ring: Option<&mut Ring>, registry: &Registry) -> io::Result<()> {
        let wants_ring = self.is_open() && !self.has_failed;
        let target = if wants_ring { ring.as_deref().map(Ring::id) } else { None };
        if self.ring == target {
            return Ok(());
        }
        self.ring = target;

        let old = self.id.take();
        if let Some(ring) = &mut ring {
            if let Some(old) = old {
                ring.unwatch(old);
            }
            if wants_ring {
                self.id = ring.watch_reserved(self.descriptor, self.number());
            }
        }

        let mut source = SourceFd(&self.descriptor);
        match (old, self.id) {
            (None, Some(_)) => registry.deregister(&mut source),
            (Some(_), None) if self.is_open() => {
                registry.register(&mut source, self.token, Interest::READABLE | Interest::WRITABLE)
            }
            _ => Ok(()),
        }
    }
}

impl RingWatches {
    /// Adds a descriptor that is in epoll with this `token`, and stays open as long as `owner` is alive.
    pub(super) fn add(&mut self, descriptor: RawFd, token: Token, owner: Weak<dyn Send + Sync>) {
        self.watches.push(Watch { descriptor, token, owner, ring: None, id: None, has_failed: false });
    }

    /// Moves the descriptors to where they belong. Call it before each wait, because a log that is opened again has
    /// another ring.
    pub(super) fn update(&mut self, mut ring: Option<&mut Ring>, registry: &Registry) -> io::Result<()> {
        for watch in &mut self.watches {
            watch.update(ring.as_deref_mut(), registry)?;
        }
        self.watches.retain(Watch::is_open);
        Ok(())
    }

    /// Returns the token under which epoll would have reported an event of the ring.
    pub(super) fn on_event(&mut self, event: SocketEvent) -> Token {
        match self.watches.iter_mut().find(|watch| watch.number() == event.number) {
            Some(watch) => {
                watch.has_failed |= event.is_closed;
                watch.token
            }
            None => Token(event.number as usize),
        }
    }
}
