//! What a leadership transfer needs from the leader's state machine.
//!
//! **Not here**: its steps and timeouts (`crate::peer`).

use super::{Leadership, LinkId};
use crate::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};

impl Leadership {
    /// Returns true if this leader has ordered a reconfiguration that ends its leadership.
    pub fn is_resigning(&self) -> bool {
        self.is_resigning
    }

    /// Stops ordering transactions, or continues.
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Returns true if everything that was ordered is committed, and is covered by a follower's acknowledgement.
    pub(crate) fn is_drained_to(&self, acknowledged: Zxid) -> bool {
        self.committed == self.ordered
            && (acknowledged >= self.ordered || mutation::is_on(Mutation::TransfersIgnoreTheTargetsLog))
    }

    /// Returns true if the learner on `link` is synchronized, and runs Corral 0.4.0 or later. It shows that by offering
    /// to follow a designation, which ZooKeeper and earlier releases do not.
    pub fn is_corral_0_4_or_later(&self, link: LinkId) -> bool {
        self.transfer_learners().any(|other| other == link)
    }

    /// The links to the learners that follow a designation.
    pub(crate) fn transfer_learners(&self) -> impl Iterator<Item = LinkId> {
        self.learners.iter().filter(|(_, learner)| learner.takes_transfers).map(|(link, _)| *link)
    }

    /// The voters among them.
    pub(crate) fn transfer_followers(&self) -> impl Iterator<Item = (ServerId, LinkId)> {
        let followers = self.learners.iter().filter(|(_, learner)| learner.takes_transfers && learner.votes);
        followers.map(|(link, learner)| (learner.sid, *link))
    }
}
