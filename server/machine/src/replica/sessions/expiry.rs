//! When a leader may expire the sessions whose timeouts have passed.
//!
//! **Invariants**: a session expires only if a quorum has followed this leader since its deadline. None expires while a
//! ZooKeeper member, which has no session leases, may still serve under an earlier leader.
//!
//! To know that, a leader says in its heartbeats whether it has synchronized such a member, and says so at once when it
//! does. A member gets a global session only through a transaction behind that heartbeat, and the next leader has all
//! committed transactions. A member that has restarted or reconnected knows nothing, and assumes the worst.
//!
//! **Not here**: the deadlines ([`crate::requests::session`]), and closing a session ([`super::closing`]).

use crate::coverage::Probe;
use corral_engine::mutation::{self, Mutation};
use corral_proto::Zxid;
use corral_zab::{PeerOptions, Round, ZabPeer};
use std::time::Duration;

#[derive(Default)]
pub(in crate::replica) struct ExpiryGuard {
    /// Until when a ZooKeeper member may serve under an earlier leader.
    zookeeper_serves_until: Option<Duration>,
    /// Such a member has been synchronized in this epoch.
    pub(in crate::replica) has_zookeeper_learner: bool,
    /// The round that was requested because a deadline had passed, and when that was.
    request: Option<(Round, Duration)>,
    /// A quorum has followed this leader at this time or later.
    confirmed_at: Duration,
    newest_expiry: Zxid,
    barrier: Zxid,
}

impl ExpiryGuard {
    /// The leader begins to serve. `was_zookeeper_excluded` is what it knows of the last epoch.
    pub(in crate::replica) fn begin(&mut self, options: &PeerOptions, was_zookeeper_excluded: bool, now: Duration) {
        let waits =
            options.has_failover() && !was_zookeeper_excluded && !mutation::is_on(Mutation::ZooKeeperMembersAreIgnored);
        self.zookeeper_serves_until = waits.then_some(now + options.tick * (options.sync_limit + 1));
    }

    /// Ends the wait for ZooKeeper members if its time is over, or if no member is left with an earlier leader.
    pub(in crate::replica) fn tick(&mut self, zab: &ZabPeer, now: Duration) {
        let Some(until) = self.zookeeper_serves_until else { return };

        let has_joined = |id| {
            let mut learners = zab.leadership().into_iter().flat_map(|leadership| leadership.learners());
            id == zab.options().me || learners.any(|(_, learner, ..)| learner == id)
        };
        let mut members = zab.membership().configurations().flat_map(|it| it.servers().keys().copied());
        if now >= until || members.all(has_joined) {
            self.zookeeper_serves_until = None;
        }
    }

    pub(in crate::replica) fn excludes_zookeeper(&self) -> bool {
        self.zookeeper_serves_until.is_none() && !self.has_zookeeper_learner
    }

    fn not_before(&self, zab: &ZabPeer) -> Duration {
        zab.links_recover_by().max(self.zookeeper_serves_until.unwrap_or_default())
    }

    /// When [`ExpiryGuard::confirmed_upto`] must be called for the earliest `deadline` of a session. `None` while a
    /// quorum has yet to answer.
    pub(in crate::replica) fn due_at(&self, zab: &ZabPeer, deadline: Duration) -> Option<Duration> {
        match self.request {
            Some((round, _)) if !zab.is_confirmed(round) => None,
            _ => Some(deadline.max(self.not_before(zab))),
        }
    }

    /// Returns the time up to which deadlines count. Asks a quorum if the earliest `deadline` is later, and has passed.
    pub(in crate::replica) fn confirmed_upto(
        &mut self,
        zab: &mut ZabPeer,
        deadline: Duration,
        now: Duration,
    ) -> Duration {
        let not_before = self.not_before(zab);
        if let Some((_, at)) = self.request.take_if(|(round, _)| zab.is_confirmed(*round))
            && at >= not_before
        {
            self.confirmed_at = at;
        }

        Probe::ExpiryWaitsForZooKeeper.hit_if(self.zookeeper_serves_until.is_some() && deadline < not_before);
        if self.request.is_none() && self.confirmed_at < deadline && deadline.max(not_before) <= now {
            let round = zab.request_round(None);
            if zab.is_confirmed(round) || mutation::is_on(Mutation::SessionsExpireWithoutAQuorum) {
                self.confirmed_at = now;
            } else {
                self.request = Some((round, now));
            }
        }
        self.confirmed_at
    }

    /// This transaction ends a session whose client has not asked for that.
    pub(in crate::replica) fn on_expiry(&mut self, zxid: Zxid) {
        self.newest_expiry = zxid;
    }

    /// A member has reported a session that this leader does not keep.
    pub(in crate::replica) fn on_dead_session(&mut self) {
        if !mutation::is_on(Mutation::ExpiredSessionsAreConfirmed) {
            self.barrier = self.newest_expiry;
        }
    }

    /// What a member must have applied before a confirmation counts.
    pub(in crate::replica) fn barrier(&self) -> Zxid {
        self.barrier
    }
}
