//! Closes a percentage of the client connections to rebalance clients onto other members (`shed_connections`). Their
//! sessions stay alive.
//!
//! The `admin` thread issues an [`Order`], and each core carries out its share: one connection at a time, each between
//! two requests, and at most [`PER_SECOND`] across all cores.
//!
//! **Invariants**: at most one order is active. A connection opened after the order is not closed, so no client is
//! disconnected twice.
//!
//! **Not here**: who may order this ([`crate::admin::protected`]), how a connection is closed
//! ([`crate::process::client_ports::conns`]).

use super::ServerState;
use super::reports::Wanted;
use crate::admin::protected::Refused;
use corral_proto::peer::PeerState;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// Upper bound for the connections that all cores together close in a second. Each client opens a new one, and some may
/// do more then, such as reading all their nodes again.
const PER_SECOND: u32 = 500;
/// A client that got a reply within this time may be about to send the next request.
const PAUSE: Duration = Duration::from_millis(5);
/// After this time, a client that never pauses is sent away between two requests all the same.
const IDLE_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time without a connection to close, a core ends its part. The others have requests that take long.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections that a core examines in one step.
const EXAMINED: usize = 64;

/// What the `admin` thread wants, and what the cores have done.
pub(crate) struct Order {
    /// How many connections each core has to close.
    parts: Vec<usize>,
    /// The number of cores that have not finished.
    busy: AtomicUsize,
    closed: AtomicUsize,
    is_cancelled: AtomicBool,
}

impl Order {
    /// Closes `percentage` percent of the connections, of each core the same share.
    fn start(shared: &ServerState, percentage: u8) -> Arc<Order> {
        let mut parts = Vec::with_capacity(shared.cores.len());
        let mut conns = 0;
        let mut assigned = 0;
        for core in &shared.cores {
            conns += core.conns.load(Ordering::Relaxed);
            let target = (conns * usize::from(percentage) + 50) / 100;
            parts.push(target - assigned);
            assigned = target;
        }

        let busy = AtomicUsize::new(parts.len());
        let order = Arc::new(Order { parts, busy, closed: AtomicUsize::new(0), is_cancelled: AtomicBool::new(false) });
        for core in &shared.cores {
            core.shedding.force_push(order.clone());
        }
        shared.wake_all();
        order
    }

    fn is_done(&self) -> bool {
        self.busy.load(Ordering::Acquire) == 0
    }
}

/// The request of an operator. Dropping it ends the order early. What is closed stays closed.
pub(crate) struct Shedding {
    percentage: u8,
    /// The request for reports that say whether there are other members.
    wanted: Wanted,
    order: Option<Arc<Order>>,
}

impl Shedding {
    pub(crate) fn new(shared: &ServerState, percentage: u8) -> Shedding {
        Shedding { percentage, wanted: shared.want_reports(&[]), order: None }
    }

    pub(crate) fn percentage(&self) -> u8 {
        self.percentage
    }

    /// Returns true if [`Shedding::proceed`] can go on.
    pub(crate) fn is_ready(&self, shared: &ServerState) -> bool {
        match &self.order {
            Some(order) => order.is_done(),
            None => shared.reported(&self.wanted),
        }
    }

    /// Goes on as far as possible. Returns the number of closed connections at the end, or why none is closed.
    pub(crate) fn proceed(&mut self, shared: &ServerState) -> Option<Result<usize, Refused>> {
        if !self.is_ready(shared) {
            return None;
        }
        if let Some(order) = &self.order {
            let closed = order.closed.load(Ordering::Relaxed);
            tracing::info!(
                "closed {closed} client connections at an operator's request (shed_connections {}%)",
                self.percentage
            );
            return Some(Ok(closed));
        }

        let report = shared.report(&self.wanted);
        let replica = report.replica();
        let has_others = !replica.is_standalone && replica.state != Some((PeerState::Leading, (0, 0)));
        if replica.mode().is_none() {
            return Some(Err(Refused::NotServing));
        }
        if self.percentage > 0 && (!has_others || replica.is_read_only) {
            return Some(Err(Refused::Alone));
        }

        let mut current = shared.shedding.lock();
        if current.upgrade().is_some_and(|order| !order.is_done()) {
            return Some(Err(Refused::Busy));
        }
        let order = Order::start(shared, self.percentage);
        *current = Arc::downgrade(&order);
        self.order = Some(order);
        None
    }
}

impl Drop for Shedding {
    fn drop(&mut self) {
        if let Some(order) = &self.order {
            order.is_cancelled.store(true, Ordering::Relaxed);
        }
    }
}

/// A connection, as the search for one to close sees it.
pub(crate) enum Candidate {
    /// It was closed, or began after the order.
    Gone,
    /// It has a request in progress.
    Busy,
    /// It has none. The last reply was sent at this time.
    Idle(Duration),
}

/// The part of an order that one core carries out.
pub(crate) struct Part {
    order: Arc<Order>,
    left: usize,
    /// The connections that may be closed.
    slots: VecDeque<u32>,
    began: Duration,
    next: Duration,
    /// When a connection was last closed.
    last_closed: Duration,
}

impl Part {
    /// `slots` are all connections of this core.
    pub(crate) fn new(order: Arc<Order>, core: usize, mut slots: Vec<u32>, now: Duration) -> Part {
        // Slots are used again, so their order is that of age. The clients that go must be a sample of all.
        slots.shuffle(&mut rand::make_rng::<SmallRng>());
        let left = order.parts[core];
        Part { order, left, slots: slots.into(), began: now, next: now, last_closed: now }
    }

    pub(crate) fn began(&self) -> Duration {
        self.began
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.next
    }

    /// Finds the next connection to close, if it is time for one.
    pub(crate) fn next(&mut self, now: Duration, inspect: impl Fn(u32) -> Candidate) -> Option<u32> {
        if self.left == 0 || now < self.next {
            return None;
        }
        self.next = now + Duration::from_secs(1) * self.order.parts.len() as u32 / PER_SECOND;

        for _ in 0..self.slots.len().min(EXAMINED) {
            let slot = self.slots.pop_front()?;
            match inspect(slot) {
                Candidate::Gone => {}
                Candidate::Idle(since) if now >= since + PAUSE || now >= self.began + IDLE_WAIT_TIMEOUT => {
                    self.left -= 1;
                    self.last_closed = now;
                    self.order.closed.fetch_add(1, Ordering::Relaxed);
                    return Some(slot);
                }
                Candidate::Idle(_) | Candidate::Busy => self.slots.push_back(slot),
            }
        }
        None
    }

    /// Returns true if there is nothing left to do at `now`.
    pub(crate) fn is_done(&self, now: Duration) -> bool {
        let is_cancelled = self.order.is_cancelled.load(Ordering::Relaxed);
        self.left == 0 || self.slots.is_empty() || is_cancelled || now >= self.last_closed + STALL_TIMEOUT
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.order.busy.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn part(left: usize, conns: u32) -> Part {
        let busy = AtomicUsize::new(1);
        let closed = AtomicUsize::new(0);
        let order = Order { parts: vec![left], busy, closed, is_cancelled: AtomicBool::new(false) };
        Part::new(Arc::new(order), 0, (0..conns).collect(), Duration::ZERO)
    }

    /// The connections that are closed until the part is done, and how long that takes.
    fn run(mut part: Part, inspect: impl Fn(u32, Duration) -> Candidate) -> (Vec<u32>, Duration) {
        let mut closed = Vec::new();
        let mut now = Duration::ZERO;
        while !part.is_done(now) {
            closed.extend(part.next(now, |slot| inspect(slot, now)));
            now += MS;
        }
        closed.sort_unstable();
        (closed, now)
    }

    #[test]
    fn as_many_are_closed_as_were_ordered_and_not_all_at_once() {
        let (closed, took) = run(part(1000, 3000), |_, _| Candidate::Idle(Duration::ZERO));
        assert_eq!(closed.len(), 1000);
        assert!(closed.windows(2).all(|two| two[0] != two[1]));
        assert!((1900 * MS..2100 * MS).contains(&took), "{took:?}");
    }

    #[test]
    fn clients_that_pause_go_first_and_busy_ones_stay() {
        // The even ones always wait for a reply, and the others have just got one.
        let inspect = |slot: u32, now| if slot.is_multiple_of(2) { Candidate::Busy } else { Candidate::Idle(now) };
        let (closed, took) = run(part(8, 10), inspect);
        assert_eq!(closed, [1, 3, 5, 7, 9]);
        assert!(took > IDLE_WAIT_TIMEOUT + STALL_TIMEOUT, "{took:?}");
        let (closed, took) = run(part(1, 2), |slot, now| Candidate::Idle(if slot == 0 { Duration::ZERO } else { now }));
        assert!(closed == [0], "{closed:?} {took:?}");
        assert!(took < IDLE_WAIT_TIMEOUT, "{closed:?} {took:?}");
    }

    #[test]
    fn nothing_is_closed_after_the_end() {
        let cancelled = part(5, 5);
        cancelled.order.is_cancelled.store(true, Ordering::Relaxed);
        assert!(run(cancelled, |_, _| Candidate::Idle(Duration::ZERO)).0.is_empty());
        assert!(run(part(5, 5), |_, _| Candidate::Gone).0.is_empty());
    }
}
