//! The safety properties of ZAB, as assertions about every action and every state of a cluster.
//!
//! A transaction counts as committed as soon as one member is told so, and a configuration as soon as one member has
//! activated it. From then on they must be kept in all states that follow.
//!
//! **Not here**: how a cluster reaches a state ([`super`]).

use super::{Cluster, Disk, designated, proposed_configuration};
use crate::{Action, Configuration, PeerPort};
use corral_proto::{ServerId, Zxid};

impl Cluster {
    pub(crate) fn configuration(&self) -> &Configuration {
        self.configurations.last().expect("there is a first one")
    }

    /// Checks an action that member `id` is about to carry out.
    pub(super) fn check_action(&mut self, id: ServerId, action: &Action) {
        let member = &self.members[&id];
        let disk = &member.disk;
        let leads = member.listens == Some(PeerPort::Quorum);

        match action {
            Action::Promise(epoch) => assert!(*epoch > disk.accepted, "{id} promises {epoch} after {}", disk.accepted),
            Action::AdoptEpoch(epoch) => {
                assert!((disk.current..=disk.accepted).contains(epoch), "{id} adopts {epoch} out of order");
                assert!(*epoch == disk.accepted || disk.membership.is_observer(id), "{id} breaks its promise");
                if leads {
                    assert!(self.established.insert(*epoch), "{id} is the second leader of epoch {epoch}");
                    // A late leader does not know yet what its successor has committed.
                    let is_late = self.established.last() != Some(epoch);
                    assert!(
                        is_late || disk.log.starts_with(&self.committed),
                        "leader {id} lacks committed transactions"
                    );
                }
            }
            Action::StoreMembership(membership) => {
                let next = membership.committed();
                assert!(next.version() >= disk.membership.version(), "{id} goes back to an older configuration");
                if next.version() > Zxid::ZERO && !self.configurations.contains(next) {
                    assert!(leads, "{id} activates a configuration that no leader has committed: {next}");
                    assert!(next.version() > self.configuration().version(), "the configurations fork: {next}");
                    self.configurations.push(next.clone());
                }
            }
            Action::Append(run) => assert!(run.first() > disk.last(), "{id} appends {run:?} after {}", disk.last()),
            Action::Send(_, message) if leads => {
                if let Some(target) = designated(message) {
                    self.check_designation(id, target);
                }
            }
            Action::Serve if leads => self.commit(id, disk.last()),
            Action::Serve => self.commit(id, member.peer.as_ref().expect("it is up").committed()),
            Action::Commit(upto) => self.commit(id, *upto),
            _ => {}
        }
    }

    /// A leader names the target of its transfer as the next leader.
    fn check_designation(&self, id: ServerId, target: ServerId) {
        let log = &self.members[&id].disk.log;
        assert!(self.committed.starts_with(log), "{id} designates {target} before all proposals are committed");

        let mut hosts = self.members.values().filter(|host| host.options.me == target);
        let has_all = hosts.any(|host| host.disk.log[..host.disk.durable].starts_with(log));
        assert!(has_all, "{id} designates {target}, which lacks a proposal");
    }

    /// A member was told that its log is committed up to here.
    fn commit(&mut self, id: ServerId, upto: Zxid) {
        let member = &self.members[&id];
        let known = member.disk.upto(upto);

        // A quorum of others may be faster than the leader's own disk.
        let is_durable = member.listens == Some(PeerPort::Quorum) || member.disk.durable >= known.len();
        assert!(is_durable, "{id} applies {upto} before it is durable");
        assert!(upto <= member.disk.last(), "{id} applies {upto} before it is durable: its log ends earlier");

        let common = known.len().min(self.committed.len());
        assert!(known[..common] == self.committed[..common], "{id} commits other transactions up to {upto}");
        for (zxid, record) in &known[common..] {
            let is_activated = |next| self.configurations.iter().any(|activated| **activated == next);
            assert!(proposed_configuration(record).is_none_or(is_activated), "{zxid} is committed, but not activated");
        }

        self.committed.extend_from_slice(&known[common..]);
    }

    pub(crate) fn check(&self) {
        // The last entry stands for all, because a member's log is compared when it commits.
        let disks = |voter| self.members.values().filter(move |host| host.options.me == voter).map(|host| &host.disk);
        let has_all = |voter| {
            disks(voter).any(|disk| {
                self.committed.len() <= disk.durable && disk.log[..self.committed.len()].last() == self.committed.last()
            })
        };
        assert!(self.configuration().ensemble().is_quorum(has_all), "what is committed is not durable on a quorum");

        for (id, peer) in self.peers().filter(|(_, peer)| peer.accepts_proposals()) {
            let epoch = peer.epochs().current;
            let is_fenced = |voter, disk: &Disk| {
                peer.credentials()
                    .zip(disk.credentials.as_ref())
                    .is_some_and(|(leaders, own)| leaders.roster.excludes(voter, own.incarnation))
            };
            let may_acknowledge = |voter| disks(voter).any(|disk| disk.accepted <= epoch && !is_fenced(voter, disk));
            let is_replaced = self.established.last() != Some(&epoch);
            assert!(
                !is_replaced || !peer.membership().is_quorum(may_acknowledge),
                "{id} and a later leader can both commit"
            );
        }
    }

    /// Returns true if all members of the newest configuration serve with it, and have exactly the committed
    /// transactions.
    pub(crate) fn has_converged(&self) -> bool {
        self.configuration().ensemble().members().all(|id| {
            let disk = &self.members[&id].disk;
            let is_current =
                **disk.membership.committed() == *self.configuration() && disk.membership.pending().is_none();
            self.peer(id).is_some_and(|peer| peer.serves()) && is_current && disk.log == self.committed
        })
    }
}
