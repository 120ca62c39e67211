//! Bounds how stale a learner's tree may be while it serves: a follower or an observer serves only on a lease.
//!
//! A ping travels behind everything that the leader had committed when it sent the ping. So once the learner has
//! applied all that, its tree is as fresh as the ping. To know the ping's age, the learner sends its clock's time twice
//! a tick, and a Corral leader returns the newest stamp with each ping. An Apache leader returns none, and then the
//! ping counts as sent when it arrived. That still covers the learner's own disk, but not a slow link.
//!
//! A learner whose pings are old when they arrive has a slow link. It keeps the link, because a new synchronization
//! would need the same bandwidth, and serves again when it has caught up. One that cannot even apply what has arrived
//! is *stalled*, and leaves.
//!
//! **Invariant**: while the lease holds, the tree has every transaction that any member of this epoch had committed one
//! term ago.
//!
//! **Not here**: what a member does after it has left its leader ([`super::transitions`]).

use corral_proto::Zxid;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A learner's lease. All times are on its own clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    term: Duration,
    /// The tree has everything that the leader had committed at this time.
    fresh_as_of: Duration,
    /// The tree has every commit that had arrived at this time.
    applied_as_of: Duration,
    /// The next values of these two times.
    renewals: VecDeque<PendingRenewal>,
    /// Further values of `fresh_as_of`, which wait for proposals that a follower may have committed early.
    conditional: BTreeMap<Zxid, Duration>,
}

/// A ping, which renews the lease once `committed` is applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingRenewal {
    committed: Zxid,
    sent: Duration,
    arrived: Duration,
}

impl Lease {
    /// A lease that lasts for `term` after each renewal. That is `syncLimit`, and a tick for a stamp's way to the
    /// leader and back.
    pub(super) fn new(term: Duration) -> Lease {
        Lease {
            term,
            fresh_as_of: Duration::ZERO,
            applied_as_of: Duration::ZERO,
            renewals: VecDeque::new(),
            conditional: BTreeMap::new(),
        }
    }

    /// The learner acknowledges `NEWLEADER`. The leader's reply travels behind everything that is committed by now.
    pub(super) fn acknowledged(&mut self, now: Duration) {
        self.fresh_as_of = now;
    }

    /// The learner has applied everything up to the leader's reply. Nobody knows how long that reply was on its way, so
    /// it does not renew the lease.
    pub(super) fn begin(&mut self, now: Duration) {
        self.applied_as_of = now;
    }

    /// A ping has arrived that was sent at `sent` or later, when the leader had committed everything up to `committed`.
    pub(super) fn renew(&mut self, committed: Zxid, sent: Duration, now: Duration) {
        self.renewals.push_back(PendingRenewal { committed, sent, arrived: now });
    }

    /// At the time `sent`, no member had committed anything after `proposal`. The leader may never commit that, so
    /// waiting for it does not make this learner stalled.
    pub(super) fn renew_after(&mut self, proposal: Zxid, sent: Duration) {
        self.conditional.insert(proposal, sent);
    }

    /// Everything up to `applied` is committed and durable here.
    pub(super) fn advance(&mut self, applied: Zxid) {
        for (_, sent) in self.conditional.extract_if(..=applied, |_, _| true) {
            self.fresh_as_of = self.fresh_as_of.max(sent);
        }
        while let Some(renewal) = self.renewals.pop_front_if(|renewal| renewal.committed <= applied) {
            self.fresh_as_of = self.fresh_as_of.max(renewal.sent);
            self.applied_as_of = renewal.arrived;
        }
    }

    /// The time from which the learner must not serve.
    pub(super) fn end(&self) -> Duration {
        self.fresh_as_of + self.term
    }

    /// The time from which the learner is stalled. It is not before [`Lease::end`].
    pub(super) fn stalled_from(&self) -> Duration {
        self.applied_as_of.max(self.fresh_as_of) + self.term
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_renews_the_lease_from_its_stamp_and_only_when_its_commits_are_applied() {
        let s = Duration::from_secs;
        let mut lease = Lease::new(s(10));
        lease.acknowledged(s(1));
        lease.begin(s(3));
        lease.renew(Zxid(8), s(4), s(9));
        lease.advance(Zxid(7));
        assert_eq!((lease.end(), lease.stalled_from()), (s(11), s(13)));
        lease.advance(Zxid(8));
        assert_eq!((lease.end(), lease.stalled_from()), (s(14), s(19)));
    }

    /// Regression: the lease began when the reply was read, although commits had waited behind it.
    #[test]
    fn a_late_reply_from_the_leader_leaves_the_learner_stale_but_not_stalled() {
        let s = Duration::from_secs;
        let mut lease = Lease::new(s(10));
        lease.acknowledged(s(1));
        lease.begin(s(60));
        assert_eq!((lease.end(), lease.stalled_from()), (s(11), s(70)));
    }
}
