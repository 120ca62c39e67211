//! Where the ports of other servers are dialled: at the addresses in the membership, and at those that a server has
//! announced.
//!
//! **Invariant**: the announced addresses are bounded, whoever connects.
//!
//! **Not here**: the connections ([`super::votes`]).

use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use corral_proto::ServerId;
use corral_zab::server_spec::{Endpoint, PeerAddress, ServerSpec};
use corral_zab::{Configuration, Membership, PeerPort};
use std::collections::BTreeMap;

/// Upper bound for the servers whose announced addresses are kept.
const ANNOUNCED_MAX: usize = 256;

/// The addresses of other servers.
#[derive(Default)]
pub(super) struct Addresses {
    /// Those of the members of the committed and the pending configuration. A member may have activated a change that
    /// is still pending here.
    listed: BTreeMap<ServerId, Vec<PeerAddress>>,
    /// The election addresses that servers have announced in place of the listed ones.
    announced: BTreeMap<ServerId, Vec<Endpoint>>,
}

impl Addresses {
    /// Uses the addresses of `membership` from now on. Returns the members that have left an election address.
    pub(super) fn set_membership(&mut self, membership: &Membership) -> Vec<ServerId> {
        let mut before = std::mem::take(&mut self.listed);
        for (id, spec) in membership.configurations().flat_map(Configuration::servers) {
            let listed = self.listed.entry(*id).or_default();
            if listed.is_empty() || !mutation::is_on(Mutation::PendingAddressesAreNotDialed) {
                listed.extend(spec.addresses.iter().cloned());
            }
        }

        before.retain(|id, old| {
            if mutation::is_on(Mutation::FormerMembersAreDialed) {
                self.listed.entry(*id).or_insert_with(|| old.clone());
            }
            let new = self.listed(*id, PeerPort::Election);
            old.iter().any(|address| !new.contains(&address.election))
        });

        self.announced.retain(|id, _| !before.contains_key(id));
        before.into_keys().collect()
    }

    pub(super) fn is_member(&self, id: ServerId) -> bool {
        self.listed.contains_key(&id)
    }

    /// The election addresses of a member, or else its quorum addresses.
    pub(super) fn listed(&self, id: ServerId, port: PeerPort) -> Vec<Endpoint> {
        let endpoint = |address: &PeerAddress| match port {
            PeerPort::Election => address.election.clone(),
            PeerPort::Quorum | PeerPort::Observer => address.quorum.clone(),
        };
        let mut all: Vec<_> = self.listed.get(&id).into_iter().flatten().map(endpoint).collect();
        all.sort();
        all.dedup();
        all
    }

    /// The other election addresses that a server has announced.
    pub(super) fn announced(&self, id: ServerId) -> Vec<Endpoint> {
        self.announced.get(&id).cloned().unwrap_or_default()
    }

    /// Keeps the addresses that a server has announced, if they are new.
    pub(super) fn announce(&mut self, id: ServerId, mut addresses: Vec<Endpoint>) {
        self.announced.remove(&id);
        let known = self.listed(id, PeerPort::Election);
        addresses.retain(|address| !address.is_wildcard() && !known.contains(address));
        addresses.truncate(ServerSpec::ADDRESSES_MAX);

        if Probe::AddressAnnounced.hit_if(!addresses.is_empty()) {
            if self.announced.len() == ANNOUNCED_MAX {
                self.announced.pop_first();
            }
            self.announced.insert(id, addresses);
        }
    }
}
