//! Negotiates the feature flags of ClickHouse Keeper that a member offers to its clients.
//!
//! A leader lists its write extensions in `NEWLEADER`, and an observer master passes on those that it offers itself.
//! ZooKeeper sends no list, so a learner that synchronizes with it offers only the read extensions.
//!
//! **Invariant**: the workers get the flags before the first session of a role. A connection outlasts a role only
//! if the next one has all its flags, so the flags that a client has read stay valid for its connection.
//!
//! **Not here**: the extensions themselves ([`crate::requests::keeper`], [`crate::clients::worker`]).

use super::Role;
use super::service::LocalClients;
use crate::requests::keeper::{READ_FEATURES, WRITE_FEATURES};
use corral_proto::keeper::Features;

/// The flags that clients are offered in the current role.
pub(super) fn offered_features(role: &Role, clients: &LocalClients) -> Features {
    let writes = match role {
        _ if clients.is_read_only() => Features::NONE,
        Role::Leading(_) => WRITE_FEATURES,
        Role::Following(following) => following.leaders_features.intersection(WRITE_FEATURES),
        Role::Idle => Features::NONE,
    };
    READ_FEATURES.union(writes)
}
