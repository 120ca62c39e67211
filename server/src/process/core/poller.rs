//! How a core waits for events. `core-0` blocks in io_uring (the *ring*), where both the disk and the sockets wake it.
//! Without io_uring, and on all other cores, the thread blocks in epoll. Either may busy-poll first.
//!
//! **Invariant**: a core announces a wait, and then checks every queue once more ([`WakeUp`]).
//!
//! **Not here**: what is done with the events ([`super::event_loop`]).

use super::busy_poll::BusyPoll;
use crate::process::state::ServerState;
use corral_engine::disk::ring::Ring;
use corral_net::WakeUp;
use mio::{Events, Poll, Registry};
use rustix::event::{PollFd, PollFlags, Timespec};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

/// [`Poll`] rounds the time that it sleeps up to a multiple of this.
const POLL_STEP: Duration = Duration::from_millis(1);

pub(super) struct Poller {
    shared: Arc<ServerState>,
    poll: Poll,
    wake_up: Arc<WakeUp>,
    /// `None` without `cpu.busyPollUs`.
    busy_poll: Option<BusyPoll>,
}

impl Poller {
    pub(super) fn new(shared: Arc<ServerState>, core: usize, poll: Poll) -> Poller {
        let limit = shared.config.host.busy_poll;
        let busy_poll = (!limit.is_zero()).then(|| BusyPoll::new(limit));
        Poller { wake_up: shared.cores[core].wake_up.clone(), shared, poll, busy_poll }
    }

    pub(super) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// From now on, a wake-up ends the next [`Poller::wait`].
    pub(super) fn announce_wait(&self) {
        match self.busy_poll {
            Some(_) => self.wake_up.about_to_poll(),
            None => self.wake_up.about_to_sleep(),
        }
    }

    /// Collects events. It waits for one or for a wake-up until `deadline`, and does not wait at all without one.
    pub(super) fn wait(
        &mut self,
        mut ring: Option<&mut Ring>,
        events: &mut Events,
        mut deadline: Option<Duration>,
    ) -> io::Result<()> {
        events.clear();
        if self.busy_poll.is_some() {
            let is_done = match deadline {
                Some(deadline) => self.poll_busily(ring.as_deref_mut(), events, deadline)?,
                None => false,
            };
            if !self.wake_up.stop_polling() {
                deadline = None;
            }
            if is_done {
                self.wake_up.awake();
                return Ok(());
            }
        }

        let timeout = deadline.map_or(Duration::ZERO, |deadline| deadline.saturating_sub(self.shared.uptime()));
        if timeout.is_zero() {
            // This spares the other threads their system calls.
            self.wake_up.awake();
        }
        let result = self.sleep(ring, events, timeout);
        self.wake_up.awake();
        result
    }

    /// Busy-polls for at most `cpu.busyPollUs`. Returns true if it has collected events or seen a wake-up.
    fn poll_busily(
        &mut self,
        mut ring: Option<&mut Ring>,
        events: &mut Events,
        deadline: Duration,
    ) -> io::Result<bool> {
        let Some(busy_poll) = &mut self.busy_poll else { return Ok(false) };
        if !busy_poll.begin(self.shared.uptime(), deadline) {
            return Ok(false);
        }
        if let Some(ring) = &mut ring {
            ring.begin_polling(self.poll.as_raw_fd());
        }

        loop {
            if ring.as_deref_mut().is_some_and(Ring::has_events) {
                self.sleep(ring, events, Duration::ZERO)?;
                return Ok(true);
            }
            if ring.is_none() {
                collect(&mut self.poll, events, Duration::ZERO)?;
            }
            if !events.is_empty() || self.wake_up.is_woken() {
                return Ok(true);
            }

            let yielded = self.shared.uptime();
            std::thread::yield_now();
            let should_continue = busy_poll.should_continue(yielded, self.shared.uptime());
            let is_woken = self.wake_up.is_woken();
            if is_woken || !should_continue {
                return Ok(is_woken);
            }
        }
    }

    fn sleep(&mut self, ring: Option<&mut Ring>, events: &mut Events, mut timeout: Duration) -> io::Result<()> {
        if let Some(ring) = ring {
            if !ring.wait(self.poll.as_raw_fd(), timeout)? {
                return Ok(());
            }
            timeout = Duration::ZERO;
        } else if !timeout.is_zero() && timeout < POLL_STEP {
            // The deadline, for example that of a delayed group commit, is less than 1 ms away. epoll would round the
            // timeout up to a whole millisecond, so wait in poll(2) with a precise timeout instead.
            let mut epoll = [PollFd::new(self.poll.registry(), PollFlags::IN)];
            let _ = rustix::event::poll(&mut epoll, Some(&Timespec::try_from(timeout).unwrap_or_default()));
            timeout = Duration::ZERO;
        }

        collect(&mut self.poll, events, timeout)
    }
}

fn collect(poll: &mut Poll, events: &mut Events, timeout: Duration) -> io::Result<()> {
    match poll.poll(events, Some(timeout)) {
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
        result => result,
    }
}
