//! Time and messages of the simulated servers and clients.
//!
//! Every thread has a [`Clock`], which its work moves on. A message carries the time at which it arrives. So no
//! global queue of events is needed: a thread that is free looks at its own lanes.
//!
//! **Not here**: who runs next ([`super::world`]).

use crate::probe::link::Link;
use crate::probe::service_times::WakeUp;
use corral_machine::event_loop::Host;
use corral_zab::LinkId;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The costs of messages and turns, in ns.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    /// CPU time to send or to receive a message.
    pub message: u64,
    /// CPU time of a turn of a core, whatever it does.
    pub turn: u64,
    /// CPU time of a write in the code of each member, whichever has its client.
    pub request: u64,
    /// The delay of a thread that has slept longer.
    pub wake: WakeUp,
}

impl Costs {
    /// CPU time that a write takes at the leader for each learner. At full load, a real follower needs about as long
    /// for a write as a server alone, and the leader of two needs 1.4 times as long.
    pub(super) fn proposal(&self) -> u64 {
        self.request / 5
    }

    /// When a thread runs that has slept since `from` and is woken at `at`; `u64::MAX` if nothing wakes it.
    pub(super) fn awake(&self, from: u64, at: u64) -> u64 {
        let slept_us = at.saturating_sub(from) as f64 / 1e3;
        at.saturating_add((self.wake.after(slept_us) * 1e3) as u64).max(from)
    }
}

/// The time of one thread, in ns since the start of the simulation. The thread works until then.
#[derive(Clone, Debug, Default)]
pub(super) struct Clock(Arc<AtomicU64>);

impl Clock {
    pub(super) fn now(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub(super) fn spend(&self, ns: u64) {
        self.0.fetch_add(ns, Relaxed);
    }

    /// Sleeps until `at`, unless it is later already.
    pub(super) fn wait_until(&self, at: u64) {
        self.0.fetch_max(at, Relaxed);
    }
}

impl Host for Clock {
    fn uptime(&self) -> Duration {
        Duration::from_nanos(self.now())
    }

    /// There is only one core, and it takes another turn as long as it has work.
    fn wake(&self, _: usize) {}
}

/// How long bytes are under way in one direction: from the end of sending to the moment when the receiver has woken up.
#[derive(Clone, Debug)]
pub(super) struct OneWayDelay {
    /// The usual time in ns.
    pub ns: u64,
    /// How much longer each byte takes. The bytes of a connection follow one another.
    pub byte_ns: f64,
    /// The measured round trips, some of which take longer, and the source of chance.
    pub late: Option<(Rc<Link>, SmallRng)>,
}

impl OneWayDelay {
    /// A way that always takes so many ns.
    pub(super) fn steady(ns: u64) -> OneWayDelay {
        OneWayDelay { ns, byte_ns: 0.0, late: None }
    }

    /// What a slow round trip takes longer. It loses that time in one of its two directions.
    fn late_ns(&mut self) -> u64 {
        let Some((link, random)) = &mut self.late else { return 0 };
        let late_us = link.late_us(random.random());
        if random.random() { (late_us * 1e3) as u64 } else { 0 }
    }
}

/// Pieces of bytes, each with the time of its arrival.
type Pieces = VecDeque<(u64, Vec<u8>)>;

#[derive(Debug)]
struct Traffic {
    delay: OneWayDelay,
    pieces: Pieces,
    /// When the last byte has left the sender, and when it arrives.
    left: u64,
    arrives: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Lane(Rc<RefCell<Traffic>>);

impl Lane {
    pub(super) fn new(delay: OneWayDelay) -> Lane {
        Lane(Rc::new(RefCell::new(Traffic { delay, pieces: Pieces::new(), left: 0, arrives: 0 })))
    }

    /// Sends bytes, which takes CPU time of the thread with this clock.
    pub(super) fn send(&self, bytes: Vec<u8>, clock: &Clock, costs: &Costs) {
        clock.spend(costs.message);
        let Traffic { delay, pieces, left, arrives } = &mut *self.0.borrow_mut();
        *left = clock.now().max(*left) + (bytes.len() as f64 * delay.byte_ns) as u64;
        *arrives = (*left + delay.ns + delay.late_ns()).max(*arrives);
        pieces.push_back((*arrives, bytes));
    }

    /// When the next bytes arrive; `u64::MAX` if none are on their way.
    pub(super) fn next(&self) -> u64 {
        self.0.borrow().pieces.front().map_or(u64::MAX, |(at, _)| *at)
    }

    /// Reads what has arrived, up to the size of the buffer. Reading nothing costs nothing.
    pub(super) fn receive(&self, into: &mut [u8], clock: &Clock, costs: &Costs) -> usize {
        let pieces = &mut self.0.borrow_mut().pieces;
        let now = clock.now();
        let mut len = 0;
        while len < into.len()
            && let Some((arrival, bytes)) = pieces.front_mut()
            && *arrival <= now
        {
            let count = bytes.len().min(into.len() - len);
            into[len..len + count].copy_from_slice(&bytes[..count]);
            len += count;
            if count < bytes.len() {
                bytes.drain(..count);
            } else {
                pieces.pop_front();
            }
        }

        if len > 0 {
            clock.spend(costs.message);
        }
        len
    }
}

/// One end of a connection between two members, which a member uses like a socket.
#[derive(Clone, Debug)]
pub(super) struct Pipe {
    clock: Clock,
    costs: Costs,
    pub inbound: Lane,
    outbound: Lane,
    /// The number that its member uses for the connection.
    pub link: Rc<Cell<Option<LinkId>>>,
}

impl Pipe {
    /// The end of the member with this clock and these costs. The other end has the same lanes, swapped.
    pub(super) fn new(clock: Clock, costs: Costs, inbound: Lane, outbound: Lane) -> Pipe {
        Pipe { clock, costs, inbound, outbound, link: Rc::default() }
    }
}

impl Read for Pipe {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.inbound.receive(into, &self.clock, &self.costs) {
            0 => Err(ErrorKind::WouldBlock.into()),
            len => Ok(len),
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let bytes = slices.iter().flat_map(|slice| slice.iter().copied()).collect::<Vec<u8>>();
        let len = bytes.len();
        self.outbound.send(bytes, &self.clock, &self.costs);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
