//! Negotiates the feature flags of ClickHouse Keeper that a member offers to its clients.
//!
//! A leader lists its write extensions in `NEWLEADER`, and an observer master passes on those that it offers itself.
//! ZooKeeper's members and earlier releases send no list, so a learner that synchronizes with one offers only the read
//! extensions.
//!
//! **Invariant**: the workers get the flags before the first session of a role. All connections are closed when the
//! role ends, so the flags that a client has read stay valid for its connection.
//!
//! **Not here**: the extensions themselves ([`crate::requests::keeper`], [`crate::clients::worker`]).

use super::{Replica, Role};
use crate::requests::keeper::{READ_FEATURES, WRITE_FEATURES};
use corral_proto::keeper::Features;
use corral_zab::message::{Extension, Message};

/// The write extensions that the sender of `NEWLEADER` supports.
pub(super) fn leaders_features(new_leader: &Message) -> Features {
    new_leader.extension(Extension::KeeperFeatures).map_or(Features::NONE, Features)
}

impl Replica {
    /// The write extensions that work in the current role.
    fn write_features(&self) -> Features {
        if self.is_read_only() {
            return Features::NONE;
        }

        match &self.role {
            Role::Leading(_) => WRITE_FEATURES,
            Role::Following(following) => following.leaders_features.intersection(WRITE_FEATURES),
            Role::Idle => Features::NONE,
        }
    }

    /// Adds this member's write extensions to the `NEWLEADER` that it sends.
    pub(super) fn with_features(&self, new_leader: Message) -> Message {
        if !self.options.rules.keeper_extensions {
            return new_leader;
        }
        new_leader.with_extension(Extension::KeeperFeatures, self.write_features().0)
    }

    /// Tells the workers which flags to offer in the current role.
    pub(super) fn publish_features(&mut self) {
        if self.options.rules.keeper_extensions {
            let features = READ_FEATURES.union(self.write_features());
            self.outbox.publish_features(features);
        }
    }
}
