//! Negotiates the feature flags of ClickHouse Keeper that a member offers to its clients.
//!
//! A leader lists its write extensions in `NEWLEADER`, and an observer master passes on those that it offers itself.
//! ZooKeeper's members and earlier releases send no list, so a learner that synchronizes with one offers only the read
//! extensions.
//!
//! **Invariant**: the workers get the flags before the first session of a role. A connection outlasts a role only
//! if the next one has the same flags, so the flags that a client has read stay valid for its connection.
//!
//! **Not here**: the extensions themselves ([`crate::requests::keeper`], [`crate::clients::worker`]).

use super::Role;
use super::service::LocalClients;
use crate::requests::keeper::{READ_FEATURES, WRITE_FEATURES};
use corral_proto::keeper::Features;
use corral_zab::message::{Extension, Message};

/// The write extensions that the sender of `NEWLEADER` supports.
pub(super) fn leaders_features(new_leader: &Message) -> Features {
    new_leader.extension(Extension::KeeperFeatures).map_or(Features::NONE, Features)
}

/// The write extensions that work in the current role.
fn write_features(role: &Role, clients: &LocalClients) -> Features {
    if clients.is_read_only() {
        return Features::NONE;
    }

    match role {
        Role::Leading(_) => WRITE_FEATURES,
        Role::Following(following) => following.leaders_features.intersection(WRITE_FEATURES),
        Role::Idle => Features::NONE,
    }
}

/// Adds this member's write extensions to the `NEWLEADER` that it sends.
pub(super) fn with_features(new_leader: Message, role: &Role, clients: &LocalClients) -> Message {
    new_leader.with_extension(Extension::KeeperFeatures, write_features(role, clients).0)
}

/// The flags that clients are offered in the current role.
pub(super) fn offered_features(role: &Role, clients: &LocalClients) -> Features {
    READ_FEATURES.union(write_features(role, clients))
}
