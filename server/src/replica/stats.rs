//! The metrics that a replica reports to operators.
//!
//! **Not here**: metrics of the surrounding machine, such as its disk ([`crate::machine`]), and output ([`crate::admin`]).

use super::txn_ages::TxnTimes;
use super::{ElectionCounters, Replica, Role};
use crate::requests::throttle::{Throttle, ThrottleState};
use crate::stages::distribution::Tally;
use corral_proto::SessionId;
use corral_proto::peer::PeerState;
use corral_zab::Phase;
use std::time::Duration;

/// Counters since the start. Times are in µs.
#[derive(Clone, Debug, Default)]
pub struct ReplicaCounters {
    /// Transactions handed to the log.
    pub logged: u64,
    /// The times of transactions.
    pub times: TxnTimes,
    /// How long this member did not serve, each time.
    pub unavailable: Tally,
    /// The same for the times that ended with its own leadership.
    pub unavailable_as_leader: Tally,
    /// How long it took to get a leader's history, each time.
    pub synchronized: Tally,
    /// Clients that wanted to resume a session here.
    pub resumed: u64,
    /// As a leader: learners' questions about such sessions.
    pub revalidated: u64,
    /// Clients that were sent away, because this member did not serve.
    pub sent_away: u64,
    /// How often it stopped leading because a voter looked for a leader again.
    pub leaderships_abandoned: u64,
    /// Since when it has not served. `None` if it serves.
    pub(super) unavailable_since: Option<Duration>,
}

impl Replica {
    /// The counters since the start.
    pub fn counters(&self) -> &ReplicaCounters {
        &self.counters
    }

    /// Records that this member begins to serve.
    pub(super) fn record_service(&mut self, now: Duration) {
        self.ages.forget();
        let Some(since) = self.counters.unavailable_since.take() else { return };
        let took = now.saturating_sub(since);
        self.counters.unavailable.time(took);
        match &mut self.role {
            Role::Following(following) => {
                let since = following.synchronizes_since.take();
                since.into_iter().for_each(|since| self.counters.synchronized.time(now.saturating_sub(since)));
            }
            _ => self.counters.unavailable_as_leader.time(took),
        }
    }

    /// The number of sessions that only this member knows.
    pub fn local_sessions(&self) -> usize {
        self.local_sessions.len()
    }

    /// The number of sessions that this member tracks: on a leader all, on a learner those of its own
    /// clients.
    pub fn sessions(&self) -> usize {
        match &self.role {
            Role::Leading(leading) => leading.sessions.len(),
            Role::Following(following) => following.clients.len(),
            _ => 0,
        }
    }

    /// The sessions by the time at which they expire. Empty unless this member leads.
    pub fn expiries(&self) -> Vec<(Duration, Vec<SessionId>)> {
        match &self.role {
            Role::Leading(leading) => leading.sessions.buckets().collect(),
            _ => Vec::new(),
        }
    }

    /// The size in bytes of the newest, the smallest and the largest proposal. `None` if this member does not
    /// lead or has not proposed anything.
    pub fn proposal_bytes(&self) -> Option<[usize; 3]> {
        match &self.role {
            Role::Leading(leading) => leading.proposal_bytes,
            _ => None,
        }
    }

    /// Resets these sizes.
    pub fn reset_proposal_bytes(&mut self) {
        if let Role::Leading(leading) = &mut self.role {
            leading.proposal_bytes = None;
        }
    }

    /// The number of proposals that this member has made as a leader.
    pub fn proposed(&self) -> u64 {
        self.proposed
    }

    /// From a leader: the number of `sync` requests of its own clients that wait.
    pub fn pending_syncs(&self) -> usize {
        if let Role::Leading(leading) = &self.role { leading.syncs.len() } else { 0 }
    }

    /// The state of the limit on new and resumed sessions.
    pub fn throttle(&self) -> ThrottleState {
        self.throttle.as_ref().map(Throttle::state).unwrap_or_default()
    }

    /// The number of logged transactions that are not applied yet.
    pub fn outstanding(&self) -> usize {
        self.proposals.len()
    }

    /// The role of this member. For a leader also the number of synchronized learners that vote, and of those
    /// that do not. `None` while no clients are served, or only read-only ones.
    pub fn state(&self) -> Option<(PeerState, (usize, usize))> {
        let learners = || self.peer.leadership().map_or((0, 0), |leadership| leadership.synchronized());
        self.serving.then(|| (self.peer.state(), learners()))
    }

    /// The phase of the protocol, in Apache's words. Empty for a standalone server.
    pub fn phase(&self) -> &'static str {
        match self.peer.phase() {
            _ if self.options.peer.is_standalone => "",
            Phase::Election => "election",
            Phase::Discovery => "discovery",
            Phase::Broadcast if self.serving => "broadcast",
            Phase::Synchronization | Phase::Broadcast => "synchronization",
        }
    }

    /// The elections since the start.
    pub fn elections(&self) -> &ElectionCounters {
        &self.elections
    }
}
