//! A worker's part of a hold: it keeps its connections through a change of leader, and answers nothing meanwhile.
//!
//! **Invariants**: during a hold no request is decided and no long read continues, because the tree may have
//! transactions that are never committed; a connection is closed at the end of its hold even if `core-0` hangs.
//!
//! **Not here**: whether a connection can continue, and its requests in flight ([`crate::replica`]).

use super::Worker;
use super::conn::{Conn, Phase};
use crate::clients::hold::{HoldLimits, ReleaseReason};
use crate::coverage::Probe;
use std::time::Duration;

/// A check also closes the connections whose hold ends this soon, so that many different timeouts cause few checks.
const CHECK_STEP: Duration = Duration::from_millis(5);

#[derive(Clone, Copy)]
pub(super) struct Hold {
    limits: HoldLimits,
    /// When the hold of the next connection ends.
    pub(super) check_at: Option<Duration>,
}

fn is_held(conn: &Conn) -> bool {
    matches!(conn.phase, Phase::Open(_) | Phase::Opening { .. } | Phase::Queued)
}

/// Returns true if the connection counts as resumed or lost. A handshake does not: a client that has lost its
/// connection would count again with each attempt to reconnect.
fn is_counted(conn: &Conn) -> bool {
    matches!(conn.phase, Phase::Open(_))
}

impl Worker {
    pub fn is_holding(&self) -> bool {
        self.hold.is_some()
    }

    /// The latest end of the current hold, which tells it from the next one.
    pub fn holds_until(&self) -> Option<Duration> {
        self.hold.map(|hold| hold.limits.until)
    }

    pub(super) fn begin_hold(&mut self, now: Duration, limits: HoldLimits) {
        self.hold = Some(Hold { limits, check_at: Some(now) });
    }

    /// Includes a handshake that has arrived during the hold in the next check.
    pub(super) fn hold_handshake(&mut self) {
        if let Some(hold) = &mut self.hold {
            let end = hold.limits.end_for(self.options.min_timeout_ms);
            hold.check_at = Some(hold.check_at.map_or(end, |at| at.min(end)));
        }
    }

    /// Closes the connections whose hold is over. Call it in every turn.
    pub fn check_hold(&mut self, now: Duration) {
        let Some(Hold { limits, check_at: Some(check_at) }) = self.hold else { return };
        if now < check_at {
            return;
        }

        let shortest_ms = self.options.min_timeout_ms;
        let end = |conn: &Conn| limits.end_for(conn.session.map_or(shortest_ms, |(_, timeout_ms)| timeout_ms));
        self.release_if(ReleaseReason::Timeout, |conn| end(conn) <= now + CHECK_STEP);

        let check_at = self.conns.iter().filter(|(_, conn)| is_held(conn)).map(|(_, conn)| end(conn)).min();
        self.hold = Some(Hold { limits, check_at });
    }

    /// Ends a hold. The connections that are still open continue with the next [`Worker::retry`].
    pub(super) fn resume(&mut self) {
        self.hold = None;
        self.repeat_reports();

        let held: Vec<u32> = self.conns.iter().filter(|(_, conn)| is_held(conn)).map(|(slot, _)| slot).collect();
        for slot in held {
            Probe::HeldConnectionResumed.hit();
            if is_counted(&self.conns[slot]) {
                self.conns.counters_mut().resumed_after_hold += 1;
            }
            self.conns.retries_mut().push_ready(slot);
        }
    }

    /// Closes all connections that have or request a session, and ends a hold.
    pub(super) fn release_all(&mut self, reason: ReleaseReason) {
        self.hold = None;
        self.release_if(reason, |_| true);
    }

    /// Closes one connection, unless it is closing already.
    pub(super) fn release(&mut self, slot: u32, reason: ReleaseReason) {
        if is_held(&self.conns[slot]) {
            reason.probe().hit();
            if is_counted(&self.conns[slot]) {
                self.conns.counters_mut().released[reason as usize] += 1;
            }
            self.conns.hang_up(slot);
        }
    }

    fn release_if(&mut self, reason: ReleaseReason, predicate: impl Fn(&Conn) -> bool) {
        let slots: Vec<u32> = self.conns.iter().filter(|(_, conn)| predicate(conn)).map(|(slot, _)| slot).collect();
        for slot in slots {
            self.release(slot, reason);
        }
    }
}
