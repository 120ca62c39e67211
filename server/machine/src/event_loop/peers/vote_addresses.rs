//! Where the ports of other servers are dialled: at the addresses in the membership, at those that a server has
//! announced, and at those where a member that is listed by name was seen.
//!
//! **Invariant**: the announced and the seen addresses are bounded, whoever connects.
//!
//! **Not here**: the connections ([`super::votes`]).

use crate::coverage::Probe;
use corral_engine::mutation::{self, Mutation};
use corral_proto::ServerId;
use corral_zab::server_spec::{Endpoint, PeerAddress, ServerSpec};
use corral_zab::{Configuration, Membership, PeerPort};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Upper bound for the servers whose announced addresses are kept.
const ANNOUNCED_MAX: usize = 256;

/// How long a member without a connection is dialled where it was seen. That outlasts the usual DNS caches. Later, the
/// address may belong to a server of another ensemble.
const SEEN_LIFETIME: Duration = Duration::from_secs(60);

/// The addresses of other servers.
#[derive(Default)]
pub(super) struct Addresses {
    /// Those of the members of the committed and the pending configuration. A member may have activated a change that
    /// is still pending here.
    listed: BTreeMap<ServerId, Vec<PeerAddress>>,
    /// The election addresses that servers have announced in place of the listed ones.
    announced: BTreeMap<ServerId, Vec<Endpoint>>,
    /// Where each member was seen last, by the member that has seen it.
    seen: BTreeMap<ServerId, BTreeMap<ServerId, IpAddr>>,
    /// Since when each of these members has had no connection.
    missing_since: BTreeMap<ServerId, Duration>,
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
        self.seen.retain(|id, _| !before.contains_key(id));
        for witnesses in self.seen.values_mut() {
            witnesses.retain(|witness, _| !before.contains_key(witness));
        }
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

    /// The same, without those that are IP addresses and thus cannot be stale.
    pub(super) fn names(&self, id: ServerId, port: PeerPort) -> Vec<Endpoint> {
        let mut names = self.listed(id, port);
        names.retain(|endpoint| endpoint.host.parse::<IpAddr>().is_err());
        names
    }

    /// Returns true if a connection with `id` at this address says something about the way to it. One on loopback may
    /// come from a proxy on this host.
    pub(super) fn is_fallback(&self, id: ServerId, address: IpAddr) -> bool {
        !address.is_loopback() && !address.is_unspecified() && !self.names(id, PeerPort::Election).is_empty()
    }

    /// Records that `witness` has a connection with `id` at this address. Returns true if nobody had seen it there.
    pub(super) fn see(&mut self, witness: ServerId, id: ServerId, address: IpAddr) -> bool {
        if !self.is_fallback(id, address) {
            return false;
        }

        let witnesses = self.seen.entry(id).or_default();
        let is_new = witnesses.values().all(|known| *known != address);
        witnesses.insert(witness, address);
        self.missing_since.remove(&id);
        is_new
    }

    /// Forgets where the members were seen that have had no connection for long.
    pub(super) fn expire_seen(&mut self, now: Duration, is_connected: impl Fn(ServerId) -> bool) {
        self.missing_since.retain(|id, _| self.seen.contains_key(id) && !is_connected(*id));
        self.seen
            .retain(|id, _| is_connected(*id) || now < *self.missing_since.entry(*id).or_insert(now) + SEEN_LIFETIME);
    }

    pub(super) fn seen(&self, id: ServerId) -> Vec<IpAddr> {
        let mut all: Vec<_> = self.seen.get(&id).into_iter().flat_map(BTreeMap::values).copied().collect();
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the old address of a pod got this member's votes for ever, whoever had inherited it.
    #[test]
    fn an_address_is_forgotten_a_minute_after_its_connection_has_ended() {
        let members = Configuration::parse("server.1=a:2888:3888\nserver.2=b:2888:3888").unwrap();
        let mut addresses = Addresses::default();
        addresses.set_membership(&Membership::new(members.into(), None));
        addresses.see(ServerId(1), ServerId(2), IpAddr::from([10, 0, 0, 2]));

        for (seconds, is_connected, remembered) in [(0, true, 1), (500, true, 1), (501, false, 1), (561, false, 0)] {
            addresses.expire_seen(Duration::from_secs(seconds), |_| is_connected);
            assert_eq!(addresses.seen(ServerId(2)).len(), remembered, "after {seconds} s");
        }
    }
}
