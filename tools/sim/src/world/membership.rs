//! Follows the membership that each server stores, and checks the rules of [`corral_zab::membership`] against the
//! transactions.
//!
//! **Not here**: the chain of configurations ([`super::super::configurations`]), and who requests changes (`operator`).

use super::super::aim::{Operation, Step};
use super::super::coverage::Probe;
use super::super::member::ProcessState;
use super::super::votes::VoteCommand;
use super::*;
use corral_engine::StorageError;
use corral_proto::{Txn, TxnEntry};
use corral_zab::{Membership, ZabPeer};

impl World {
    /// A server stores a membership, as `PeerSockets::store_membership` does in production. A crash may interrupt that.
    pub(super) fn store_membership(
        &mut self,
        process: &mut ProcessState,
        membership: &Membership,
    ) -> Result<(), StorageError> {
        let index = process.id.member;
        self.begin_operation(index, Operation::Membership);
        if self.crashes.has_blown() {
            return Err(StorageError::Refused {
                path: self.dir.clone().into(),
                why: "the power has failed".to_owned(),
            });
        }

        self.check_membership(index, membership);
        let before = self.members[index].config.latest_version();
        self.members[index].config.storing = Some(membership.clone());
        let members = process.members.changed_to(membership);
        let stored = process.membership_files.store(&members);
        self.begin_operation(index, Operation::Metadata);
        stored?;
        process.members = members;

        let config = &mut self.members[index].config;
        if membership.version() > config.version() {
            self.crashes.steps.push(Step::ChangeActivated);
        }
        if membership.pending().is_some_and(|next| next.version() > before) {
            self.crashes.steps.push(Step::ChangeStored);
        }
        config.stored = config.storing.take();
        config.own = process.members.own.clone();

        self.command_votes(process, VoteCommand::Members(Box::new(process.members.clone())));
        Ok(())
    }

    fn check_membership(&mut self, index: usize, membership: &Membership) {
        self.trace(Some(index), || {
            let pending =
                membership.pending().map_or(String::new(), |next| format!(", and {} as pending", next.version()));
            format!("stores configuration {}{pending}", membership.version())
        });

        let members = &self.members;
        let version = membership.version();
        let knows = |id: ServerId| {
            members
                .iter()
                .any(|member| member.id == id && (member.is_lost || member.config.latest_version() == version))
        };
        let is_partial_edit = self.configurations.is_edit(membership.committed())
            && !membership.ensemble().voters().eq(self.configurations.current().ensemble().voters())
            && !membership.ensemble().voters().all(knows);
        if self.configurations.record_active(membership.committed(), knows) {
            self.counts.partial_edits += u64::from(is_partial_edit);
            self.configurations.record_position(members[index].entries.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid));
            let is_logged = members[index].entries.iter().any(|(zxid, _)| *zxid == version);
            Probe::ChangeActiveWithoutTransaction.hit_if(version.counter() > 0 && !is_logged);
        }

        if self.configurations.record_pending(membership) {
            let next = membership.latest();
            let leader = self.members[index].id;
            self.trace(Some(index), || format!("proposes the members {}", next.lines().join(" ")));
            self.crashes.steps.push(Step::ChangeProposed);

            // Members reconnect only to a new leader or in a new role. Any other change must close no link.
            let will_observe = |id| next.servers().get(&id).is_some_and(|spec| spec.is_observer);
            let keeps_role = |member: &SimulatedMember| will_observe(member.id) == membership.is_observer(member.id);
            if !membership.keeps_leader(leader) || !self.members.iter().all(keeps_role) {
                self.disturb(self.now);
            }
        }
    }

    /// Checks a transaction that a member logs while it serves.
    pub(super) fn check_logged(&self, index: usize, zxid: Zxid, record: &[u8], leads: bool) {
        let member = &self.members[index];
        if leads && self.plan.settings.reconfig.is_some() {
            let is_change = matches!(TxnEntry::decode(record), Ok(TxnEntry { txn: Txn::Reconfig { .. }, .. }));
            assert!(is_change == self.configurations.is_proposed(zxid), "membership: {zxid} is only half of a change");
        }

        let Some(change) = self.configurations.change_before(zxid) else { return };
        let version = change.latest().version();
        if leads {
            assert!(
                change.keeps_leader(member.id),
                "membership: server {} proposes {zxid} after the change {version}, which ends its leadership",
                member.id
            );
        } else {
            assert!(
                member.config.version() >= version,
                "membership: server {} logs {zxid} before it has stored the activation of {version}",
                member.id
            );
        }
    }

    /// Checks that a member has activated the configuration that its tree shows.
    pub(super) fn check_active(&self, index: usize, tree: &Tree) {
        let member = &self.members[index];
        let version = self.configurations.shown_after(tree.last_applied()).version();
        assert!(
            member.config.version() >= version,
            "membership: server {} serves the change {version} before it has stored the activation",
            member.id
        );
        self.configurations.check_node(tree);
    }

    /// Checks that no leader of an earlier epoch can commit any more, now that `epoch` is established: the running
    /// members that have not promised a later epoch must be no quorum in that leader's own view.
    pub(super) fn check_deposed(&self, epoch: u32) {
        let peers = || self.members.iter().filter_map(|member| Some((member, member.life.as_ref()?.replica().zab())));
        // A member that has stored the transfer of an id completes no quorum with the old holder.
        let is_fenced = |peer: &ZabPeer| {
            let id = peer.options().me;
            let own = peer.credentials().expect("every member has credentials").incarnation();
            peers().filter_map(|(_, other)| other.credentials()).any(|other| other.roster().excludes(id, own))
        };

        for (rival, peer) in peers().filter(|(_, peer)| peer.accepts_proposals() && !peer.options().is_standalone) {
            let own = peer.epochs().current;
            let may_follow = |id| {
                peers().any(|(member, other)| {
                    member.id == id && !member.is_lost && other.epochs().accepted <= own && !is_fenced(other)
                })
            };
            assert!(
                own > epoch || !peer.membership().ensemble().is_quorum(may_follow),
                "two leaders: epoch {epoch} is established, but server {} can still commit in epoch {own}",
                rival.id
            );
        }
    }
}
