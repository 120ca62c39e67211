//! What a leadership transfer needs from the leader's state machine.
//!
//! **Not here**: its steps and timeouts (`crate::peer`).

use super::{Leadership, LinkId};
use crate::dialect::Dialect;
use crate::membership::Membership;
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};

impl Leadership {
    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns true if this leader has ordered a reconfiguration that ends its leadership.
    pub fn is_resigning(&self) -> bool {
        self.is_resigning
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Returns true if everything that was ordered is committed, and is covered by a follower's acknowledgement.
    pub(crate) fn is_drained_to(&self, acknowledged: Zxid) -> bool {
        self.committed == self.ordered
            && (acknowledged >= self.ordered || mutation::is_on(Mutation::TransfersIgnoreTheTargetsLog))
    }

    /// The links to the learners that follow a designation.
    pub(crate) fn transfer_learners(&self) -> impl Iterator<Item = LinkId> {
        self.learners.keys().copied().filter(|link| self.dialect(*link) == Some(Dialect::Corral))
    }

    /// The voters among them.
    pub(crate) fn transfer_followers(&self) -> impl Iterator<Item = (ServerId, LinkId)> {
        self.transfer_learners().filter(|link| self.learners[link].votes).map(|link| (self.learners[&link].sid, link))
    }
}
