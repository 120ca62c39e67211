//! The configuration that is in force on a member, the one that is about to replace it, and what a quorum is meanwhile.
//!
//! A reconfiguration is a transaction. From its proposal until its activation, the new configuration is *pending*, and
//! every decision needs a *joint quorum*: a quorum of the old voters and one of the new voters. These rules make that
//! safe:
//!
//! 1. There is one change at a time, and the leader sends no later proposal before the change is committed.
//! 2. A member stores the pending configuration before it logs the transaction, and before it adopts the epoch of a
//!    leader that has one. So whoever wins an election of the old voters knows of every change that may have been
//!    committed.
//! 3. A member stores the activation before it logs a later transaction. So a transaction that only the new voters have
//!    committed is on a quorum of members that know the new configuration.
//! 4. Votes carry the committed configuration, and a member that looks for a leader adopts a newer one. A leader
//!    refuses a learner with a newer one. With rule 3, a leader for which the change is still pending gets no joint
//!    quorum after such a transaction.
//! 5. A pending configuration is a part of the history: a learner replaces its own by the leader's when it adopts the
//!    epoch. A leader that has yet to complete a change refuses a learner with an older committed configuration, so
//!    that no member skips a joint quorum.
//!
//! A member whose disk was replaced may have acknowledged transactions that only one other member still has, so it
//! counts for the first quorum of an epoch only if all voters take part ([`crate::election`]). That also applies while
//! voters change. The other member is a voter of the configuration in which the transaction was committed. If the
//! leader has this configuration as its committed one, that member takes part, and no older history wins. If it has it
//! as its pending one, it waits for the pending voters, too, and rule 4 applies. If it has an even older one, a quorum
//! of its voters knows of a later change by rule 2, and all of them take part. The argument needs one member that
//! remembers. So the only voter of an old configuration must not come back with an empty disk and that configuration:
//! it has to join as a new member. Nor does it adopt that configuration from the vote of a member that has missed the
//! later changes.
//!
//! **Invariants**: the committed version never decreases, and a pending version is greater.
//!
//! **Not here**: when a configuration is proposed and activated ([`crate::ZabPeer`]), and its files.

use crate::configuration::Configuration;
use crate::ensemble::Ensemble;
use crate::server_spec::ServerSpec;
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use std::sync::Arc;

/// The committed configuration, and the pending one if a change is in progress. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Membership {
    committed: Arc<Configuration>,
    pending: Option<Arc<Configuration>>,
    is_edited: bool,
    replaces: Zxid,
}

impl Membership {
    /// A membership with these configurations. `pending` is ignored unless it is newer.
    pub fn new(committed: Arc<Configuration>, pending: Option<Arc<Configuration>>) -> Membership {
        Membership {
            pending: pending.filter(|pending| pending.version() > committed.version()),
            committed,
            is_edited: false,
            replaces: Zxid::ZERO,
        }
    }

    /// Marks a configuration without a version as an edit that has changed the voters. Its first leader needs all of
    /// them, because one that is missing may still run with the old voters, or be the only one with a write that they
    /// have committed.
    pub fn edited(self) -> Membership {
        Membership { is_edited: self.version() == Zxid::ZERO, ..self }
    }

    /// Marks a configuration without a version as an edit of this `version`. The member must not go back behind that
    /// one, whose quorums may have committed writes.
    pub fn replacing(self, version: Zxid) -> Membership {
        Membership { replaces: version, ..self }
    }

    /// The newest version that this member knows to have been active. It adopts no older one, and follows no leader
    /// that has one.
    pub fn version_floor(&self) -> Zxid {
        self.version().max(self.replaces)
    }

    /// Returns true for an [edit](Membership::edited) that no leader has established yet.
    pub fn is_edited(&self) -> bool {
        self.is_edited
    }

    /// This membership with another host for the members for which `host` returns one.
    pub fn with_hosts(&self, host: impl Fn(ServerId, &ServerSpec) -> Option<String>) -> Membership {
        let change = |original: &Arc<Configuration>| Arc::new(Configuration::clone(original).with_hosts(&host));
        Membership { committed: change(&self.committed), pending: self.pending.as_ref().map(change), ..*self }
    }

    /// The members of `ensemble`, with made-up addresses ([`Configuration::without_addresses`]).
    pub fn of(ensemble: &Ensemble) -> Membership {
        Membership::new(Arc::new(Configuration::without_addresses(ensemble)), None)
    }

    /// The configuration that is in force.
    pub fn committed(&self) -> &Arc<Configuration> {
        &self.committed
    }

    /// The configuration that was proposed and is not known to be committed (Apache's last-seen configuration).
    pub fn pending(&self) -> Option<&Arc<Configuration>> {
        self.pending.as_ref()
    }

    /// The pending configuration, or else the committed one.
    pub fn latest(&self) -> &Arc<Configuration> {
        self.pending.as_ref().unwrap_or(&self.committed)
    }

    /// The version of the committed configuration.
    pub fn version(&self) -> Zxid {
        self.committed.version()
    }

    /// The quorum system of the committed configuration.
    pub fn ensemble(&self) -> &Ensemble {
        self.committed.ensemble()
    }

    pub fn with_pending(&self, pending: Option<Arc<Configuration>>) -> Membership {
        Membership {
            is_edited: self.is_edited,
            replaces: self.replaces,
            ..Membership::new(self.committed.clone(), pending)
        }
    }

    /// This membership once `next` is known to be committed. An older configuration changes nothing.
    pub fn activated(&self, next: &Arc<Configuration>) -> Membership {
        if next.version() > self.version() { Membership::new(next.clone(), self.pending.clone()) } else { self.clone() }
    }

    pub(crate) fn changes_quorums(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.ensemble() != self.committed.ensemble())
    }

    /// The committed configuration, and then the pending one.
    pub fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        std::iter::once(&*self.committed).chain(self.pending.as_deref())
    }

    /// The line of a member. The committed one counts until the change is activated.
    pub fn server(&self, id: ServerId) -> Option<&ServerSpec> {
        self.configurations().find_map(|configuration| configuration.servers().get(&id))
    }

    /// Returns true if `id` votes in either configuration.
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.configurations().any(|configuration| configuration.ensemble().is_voter(id))
    }

    /// Returns true if `id` is an observer of the committed configuration. A server that is not listed is a non-voting
    /// follower.
    pub fn is_observer(&self, id: ServerId) -> bool {
        self.committed.servers().get(&id).is_some_and(|spec| spec.is_observer)
    }

    /// The voters of either configuration, each once.
    pub fn voters(&self) -> impl Iterator<Item = ServerId> + '_ {
        let joining = self.pending.iter().flat_map(|pending| pending.ensemble().voters());
        self.ensemble().voters().chain(joining.filter(|id| !self.ensemble().is_voter(*id)))
    }

    /// Returns true if the voters for which `has` is true are a quorum in each configuration. An edit needs all voters.
    pub fn is_quorum(&self, has: impl Fn(ServerId) -> bool) -> bool {
        if mutation::is_on(Mutation::ElectionsIgnorePendingChanges) {
            return self.ensemble().is_quorum(has);
        }
        self.configurations().all(|configuration| configuration.ensemble().is_quorum(&has))
            && (!self.is_edited || self.voters().all(&has))
    }

    /// Returns true if `id` needs no other voter for a quorum.
    pub fn is_quorum_alone(&self, id: ServerId) -> bool {
        self.is_quorum(|voter| voter == id)
    }

    /// Returns true if `leader` can go on after the pending change: it may still lead, at the same quorum address.
    pub fn keeps_leader(&self, leader: ServerId) -> bool {
        let Some(next) = &self.pending else { return true };
        let address =
            |configuration: &Configuration| configuration.servers().get(&leader).map(ServerSpec::quorum_endpoints);
        next.ensemble().may_lead(leader) && address(next) == address(&self.committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joint_quorum_meets_every_old_quorum_and_every_new_one() {
        let has = |set: u8| move |id: ServerId| set & (1 << id.0) != 0;
        let configuration = |set: u8, version| {
            let ensemble = Ensemble::of_equals((0..5).map(ServerId).filter(|id| has(set)(*id)));
            Arc::new(Configuration::without_addresses(&ensemble).with_version(Zxid(version)))
        };
        for (old, new) in (1..32).flat_map(|old| (1..32).map(move |new| (old, new))) {
            let membership = Membership::new(configuration(old, 1), Some(configuration(new, 2)));
            assert!(membership.is_quorum(has(old | new)));
            assert_eq!(membership.voters().count() as u32, (old | new).count_ones());
            for joint in (0..32).filter(|set| membership.is_quorum(has(*set))) {
                assert!(
                    membership.configurations().all(|configuration| !configuration.ensemble().is_quorum(has(!joint))),
                    "{old:b} {new:b} {joint:b}"
                );
            }
        }
    }
}
