//! Flow control on one link. It bounds the data in flight in time, so that the pings, reports and resumptions behind
//! that data keep their sessions alive.
//!
//! Each end tells the other how many bytes it has passed on ([`Receipt`]). The *window* of a sender is what the link
//! has carried in the last period, and two steps more. Writes are admitted while the link to the leader, or the links
//! to a quorum, are within their windows. The link to any other learner slows the writers down only while it is
//! *protected*: that learner's host keeps up, and its link carries the *allowance* in four periods.
//!
//! **Invariant**: a receiver reports before the sender has used up its window, or with its next heartbeat, so no sender
//! waits for good. A link without receipts, such as one to ZooKeeper, has no window.
//!
//! **Not here**: combining the links ([`super::links`]), and the waiting ([`crate::event_loop::cores::admission`]).

use crate::budget::Bounds;
use corral_zab::PeerOptions;
use corral_zab::dialect::Receipt;
use std::collections::VecDeque;
use std::time::Duration;

/// It bounds the delay of a ping under load, and a link needs a shorter round trip to be used in full.
const PERIOD_MAX: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub(in crate::event_loop) struct FlowLimits {
    /// In bytes. It must be the same on both ends, so it does not follow the memory limit.
    pub(in crate::event_loop) step: u64,
    pub(in crate::event_loop) period: Duration,
}

impl FlowLimits {
    pub(in crate::event_loop) fn new(bounds: Bounds, peer: &PeerOptions) -> FlowLimits {
        // A step is much longer than a receipt, which would otherwise cause the next one.
        let step = (bounds.window() as u64 / 128).max(512);
        FlowLimits { step, period: (peer.tick / 4).min(PERIOD_MAX).max(4 * peer.ping_interval()) }
    }

    /// What a protected link may always have in flight, so that a large write does not wait for a distant minority.
    pub(super) fn allowance(self) -> u64 {
        16 * self.step
    }
}

/// How far a link is from its window, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    /// What the other end has not passed on, and the part of that which it has not even received.
    pub(super) in_flight: u64,
    pub(super) unreceived: u64,
    pub(super) window: u64,
    pub(super) is_protected: bool,
}

#[derive(Default)]
pub(super) struct Flow {
    /// The bytes that were read from the link.
    pub(super) received: u64,
    /// The receipt as of the last review, the last one that was sent, and what had been received by the last heartbeat.
    own: Receipt,
    reported: Receipt,
    received_by_heartbeat: u64,
    /// The newest receipt of the other end, and when the link has last shown that it works.
    theirs: Option<Receipt>,
    progressed_at: Duration,
    received_by_then: u64,
    /// The position of the receipts at some times in the last period, each from before that receipt.
    recent: VecDeque<(Duration, u64)>,
    /// While the window is exceeded: what must have arrived, and by when.
    expected: Option<(u64, Duration)>,
    /// The link has stalled, or it or the host behind it is too slow. That lasts until it is near its window again.
    is_left_behind: bool,
}

impl Flow {
    pub(super) fn on_receipt(&mut self, receipt: Receipt, limits: FlowLimits, now: Duration) {
        let before = self.theirs.replace(receipt).unwrap_or(receipt);
        if receipt.received > before.received {
            (self.progressed_at, self.received_by_then) = (now, self.received);
        }
        if self.recent.back().is_none_or(|(at, _)| now >= *at + limits.period / 16) {
            self.recent.push_back((now, before.passed_on));
        }
    }

    /// The load of a link that has been given this many bytes to send in all.
    pub(super) fn load(&mut self, queued: u64, limits: FlowLimits, now: Duration) -> Option<Load> {
        let Receipt { received, passed_on: arrived, is_slow } = self.theirs?;
        // Receipts travel behind the data in the other direction.
        if self.received >= self.received_by_then + limits.step {
            (self.progressed_at, self.received_by_then) = (now, self.received);
        }

        while self.recent.pop_front_if(|(at, _)| now >= *at + limits.period).is_some() {}
        let carried = self.recent.front().map_or(0, |(_, before)| arrived.saturating_sub(*before));
        let window = carried.saturating_add(2 * limits.step);
        let in_flight = queued.saturating_sub(arrived);

        if in_flight < window {
            (self.expected, self.is_left_behind) = (None, false);
        } else {
            self.expected.take_if(|(bytes, _)| arrived >= *bytes);
            let (_, by) =
                *self.expected.get_or_insert((arrived.saturating_add(limits.allowance()), now + 4 * limits.period));
            let has_failed = is_slow || now >= by || now >= self.progressed_at + limits.period;
            self.is_left_behind = has_failed || self.is_left_behind && in_flight / 2 >= window;
        }
        Some(Load {
            in_flight,
            unreceived: queued.saturating_sub(received),
            window,
            is_protected: !self.is_left_behind,
        })
    }

    /// The bytes that have arrived at either end.
    pub(super) fn carried(&self) -> u64 {
        self.received.saturating_add(self.theirs.map_or(0, |receipt| receipt.received))
    }

    pub(super) fn receipt_for_heartbeat(&mut self) -> Receipt {
        (self.reported, self.received_by_heartbeat) = (self.own, self.own.received);
        self.own
    }

    /// Updates the receipt. The `pending` bytes have been read, but wait here or on another link. Returns it if it
    /// cannot wait for a heartbeat. A fast link needs few of those for its large window.
    pub(super) fn review(&mut self, pending: u64, is_slow: bool, limits: FlowLimits) -> Option<Receipt> {
        let (received, reported) = (self.received, self.reported);
        let passed_on = self.own.passed_on.max(received.saturating_sub(pending));
        self.own = Receipt { received, passed_on, is_slow };

        let step = limits.step.max((reported.received - self.received_by_heartbeat) / 2);
        let is_due =
            self.theirs.is_some() && (received - reported.received).max(passed_on - reported.passed_on) >= step;
        is_due.then(|| {
            self.reported = self.own;
            self.own
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::ServerId;

    const MB: u64 = 1_000_000;

    /// Sends as much as the window allows over a link with this `rate` in bytes per second, for five seconds.
    fn saturate(rate: u64) -> (Flow, impl Fn(&mut Flow, u64, u64) -> Load, u64) {
        let limits = FlowLimits::new(Bounds::PRODUCTION, &PeerOptions::new(ServerId(1), Duration::from_secs(2)));
        let load = move |flow: &mut Flow, queued, ms| flow.load(queued, limits, Duration::from_millis(ms)).unwrap();
        let (mut flow, mut queued, mut arrived) = (Flow::default(), 0, 0);
        for ms in (0..=5000).step_by(10) {
            arrived = queued.min(arrived + rate / 100);
            flow.on_receipt(
                Receipt { received: arrived, passed_on: arrived, is_slow: false },
                limits,
                Duration::from_millis(ms),
            );
            queued = arrived + load(&mut flow, queued, ms).window.max(limits.allowance());
        }
        (flow, load, queued)
    }

    #[test]
    fn the_window_is_what_the_link_carries_in_half_a_second() {
        for rate in [5 * MB, 1000 * MB] {
            let (mut flow, load, queued) = saturate(rate);
            let Load { window, is_protected, .. } = load(&mut flow, queued, 5000);
            assert!(is_protected && (rate * 45 / 100..rate * 56 / 100).contains(&window), "{rate}: {window}");
        }
    }

    #[test]
    fn a_link_that_stalls_or_crawls_does_not_hold_up_the_quorum() {
        let (mut flow, load, queued) = saturate(5 * MB);
        assert_eq!([5490, 5500].map(|ms| load(&mut flow, queued, ms).is_protected), [true, false]);

        let (mut flow, load, queued) = saturate(MB / 2);
        assert!(!load(&mut flow, queued, 5000).is_protected);
    }
}
