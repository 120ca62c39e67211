//! The member's part of flow control: it tells its peers whether its host is slow, and admits as many writes as the
//! links can carry.
//!
//! **Not here**: the window of one link ([`crate::event_loop::peers::flow`]).

use super::ReplicaDriver;
use crate::budget::BudgetState;
use crate::event_loop::peers::Peers;
use crate::event_loop::{CoreEnvironment, TurnError};
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::group::BATCH_BYTES;
use std::io::{Read, Write};
use std::time::Duration;

/// What a member notes about all its links together.
#[derive(Default)]
pub(super) struct Traffic {
    next_sample_at: Duration,
    /// The last three samples, oldest first. An observer gets only commits, so one period may pass without any.
    carried: [u64; 3],
    /// How many samples in a row have found that writes wait for the links.
    congested: u32,
    last_turn: Duration,
    /// When a turn has last come late, while the links were busy.
    paused_at: Option<Duration>,
}

impl Traffic {
    /// Returns true if this process has paused under load in the last four periods. Call it in every turn.
    fn has_paused(&mut self, has_busy_links: bool, period: Duration, now: Duration) -> bool {
        if now >= std::mem::replace(&mut self.last_turn, now) + period / 2 && has_busy_links {
            self.paused_at = Some(now);
        }
        self.paused_at.is_some_and(|at| now < at + 4 * period)
    }
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Sends the receipts that are due, and lets as many writes in as the links can carry.
    pub(in crate::event_loop) fn control_flows(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        if self.peers.is_none() {
            return Ok(());
        }

        self.execute_actions(now, environment)?;
        let now = now.uptime;
        let BudgetState { bytes, max, .. } = self.backlog();
        let waits_since = self.log().waits_since();
        let Some(Peers { links, flow_limits: limits, .. }) = &mut self.peers else { return Ok(()) };
        let traffic = &mut self.traffic;

        // To the sender, a pause or a slow disk would look like a slow link.
        let is_slow = traffic.has_paused(self.exchange.has_busy_links(), limits.period, now)
            || waits_since.is_some_and(|since| now >= since + limits.period / 2)
            || bytes > max / 2;
        links.review_flows(*limits, &self.replica, is_slow, now);
        self.admission.headroom = links.headroom(*limits, self.replica.zab().leadership());
        if mutation::is_on(Mutation::LinksHaveNoWindow) {
            self.admission.headroom = u64::MAX;
        }
        // A turn writes one batch at least. If long turns admitted more, the leader would blame its disk, and resign.
        if bytes > max / 4 {
            self.admission.headroom = self.admission.headroom.min(BATCH_BYTES as u64 / 2);
        }

        if now < traffic.next_sample_at {
            return Ok(());
        }
        traffic.next_sample_at = now + limits.period;
        traffic.carried = [traffic.carried[1], traffic.carried[2], links.carried()];
        let are_busy = traffic.carried[2].saturating_sub(traffic.carried[0]) >= limits.step;
        self.exchange.set_busy_links(are_busy);
        self.replica.set_busy_links(are_busy);

        // The message appears after two seconds, and then once a minute.
        traffic.congested = if are_busy && self.admission.headroom == 0 { traffic.congested + 1 } else { 0 };
        if traffic.congested % 120 == 5 {
            tracing::info!(
                "writes are slowed down, because the links to {:?} take no more; check their bandwidth and their \
                 packet loss",
                links.full()
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a follower under a CPU quota slowed all writes down.
    #[test]
    fn a_member_that_pauses_under_load_says_so_for_two_seconds() {
        let ms = Duration::from_millis;
        let mut traffic = Traffic::default();
        let turns = [200].into_iter().chain((600..=3000).step_by(200));
        let slow = Vec::from_iter(turns.filter(|at| traffic.has_paused(true, ms(500), ms(*at))));
        assert_eq!((slow[0], slow[slow.len() - 1]), (600, 2400));
    }
}
