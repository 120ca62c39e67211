//! Combines the flow control of all links ([`super::super::flow`]) into receipts, and into a bound on admissions.
//!
//! **Invariant**: bytes count as passed on only when they no longer wait for admission, or on the link to an observer.
//! So the bound in time holds from the first member to the last.

use super::super::flow::{FlowLimits, Load};
use super::Links;
use crate::replica::Replica;
use corral_engine::mutation::{self, Mutation};
use corral_zab::LinkId;
use corral_zab::dialect::Receipt;
use corral_zab::leadership::Leadership;
use corral_zab::message::Message;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

impl<S: Read + Write> Links<S> {
    pub(in crate::event_loop) fn on_receipt(
        &mut self,
        id: LinkId,
        receipt: Receipt,
        limits: FlowLimits,
        now: Duration,
    ) {
        if let Some(link) = self.links.get_mut(&id) {
            link.flow.on_receipt(receipt, limits, now);
        }
    }

    pub(in crate::event_loop) fn with_receipt(&mut self, id: LinkId, ping: Message) -> Message {
        let Some(link) = self.links.get_mut(&id) else { return ping };
        link.flow.receipt_for_heartbeat().attach(ping)
    }

    /// Measures the load of each link, and queues the receipts that are due.
    pub(in crate::event_loop) fn review_flows(
        &mut self,
        limits: FlowLimits,
        replica: &Replica,
        is_slow: bool,
        now: Duration,
    ) {
        let mut downstream = 0;
        for (id, link) in &mut self.links {
            link.load = link.flow.load(link.outbound.queued + replica.bytes_owed_to(*id) as u64, limits, now);
            let Some(Load { in_flight, is_protected, .. }) = link.load else { continue };
            if link.is_accepted && is_protected && !mutation::is_on(Mutation::MastersIgnoreTheirObservers) {
                downstream = in_flight.max(downstream);
            }
        }

        for (id, link) in &mut self.links {
            let pending = link.deferred.bytes.charged() as u64 + if link.is_accepted { 0 } else { downstream };
            if let Some(receipt) = link.flow.review(pending, is_slow, limits) {
                link.outbound.packet(receipt.attach(Message::NOTICE));
                self.dirty.push(*id);
            }
        }
    }

    pub(in crate::event_loop) fn carried(&self) -> u64 {
        self.links.values().map(|link| link.flow.carried()).fold(0, u64::saturating_add)
    }

    /// The other ends of the full links that slow the writers down. Unprotected ones do that only if no other is full.
    pub(in crate::event_loop) fn full(&self) -> Vec<SocketAddr> {
        let loads = self.links.values().filter_map(|link| Some((link.remote, link.load?)));
        let full = Vec::from_iter(loads.filter(|(_, load)| load.in_flight >= load.window));
        let is_any_protected = full.iter().any(|(_, load)| load.is_protected);
        full.iter().filter(|(_, load)| load.is_protected == is_any_protected).map(|(remote, _)| *remote).collect()
    }

    /// How many more bytes of writes may be admitted, as of the last review. A learner has no `leadership`.
    pub(in crate::event_loop) fn headroom(&self, limits: FlowLimits, leadership: Option<&Leadership>) -> u64 {
        let mut headroom = u64::MAX;
        let mut is_any_full = false;
        for link in self.links.values().filter(|link| link.is_accepted == leadership.is_some()) {
            let Some(Load { in_flight, unreceived, window, is_protected }) = link.load else { continue };
            if in_flight < window || leadership.is_none() {
                headroom = headroom.min(window.saturating_sub(in_flight));
                continue;
            }

            is_any_full = true;
            if unreceived < window {
                headroom = headroom.min(window - unreceived);
            }
            if is_protected && !mutation::is_on(Mutation::OnlyTheQuorumSlowsWriters) {
                headroom = headroom.min(limits.allowance().saturating_sub(in_flight));
            }
        }

        let has_room = |id| self.links.get(&id).and_then(|link| link.load).is_none_or(|it| it.unreceived < it.window);
        if is_any_full && leadership.is_some_and(|it| !it.has_quorum_on(has_room)) { 0 } else { headroom }
    }
}
