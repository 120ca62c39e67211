//! Checks that a member's tree is what the member claims, before anybody relies on it.
//!
//! The tree must be at the zxid that the member votes with or acknowledges, and its digest must be the leader's: at the
//! end of a synchronization with a Corral leader, and after every transaction that carries a digest. The
//! digests of a ZooKeeper leader can be wrong ([`corral_engine::tree::skew`]), so a member does not pass them on.
//!
//! **Invariants**: a member whose tree is known to differ is no candidate, serves no read-only clients, and requests
//! a snapshot from its next leader. It does so once: if that snapshot does not help, another one would not either.
//!
//! **Not here**: computing digests ([`corral_engine::tree::digest`]), and replacing the tree ([`crate::event_loop`]).

use super::proposals::Proposals;
use super::{Replica, Role};
use crate::coverage::Probe;
use corral_engine::Tree;
use corral_engine::tree::digest::Difference;
use corral_engine::txnlog::GroupCommit;
use corral_proto::{TreeDigest, Txn, TxnEntry, Zxid};
use corral_zab::dialect::Greeting;
use corral_zab::{LinkId, ZabPeer};
use std::time::Duration;

/// Returns true if both zxids can name the same state. The beginning of an epoch is no transaction, so it stands for
/// whatever was committed before.
fn is_same_state(one: Zxid, other: Zxid) -> bool {
    one == other || one.max(other).counter() == 0
}

/// Tracks the tree's digest, so that it is known without the tree, and the resynchronizations after a divergence.
pub(super) struct Verifier {
    /// The digest of the tree after the last applied transaction.
    applied_digest: TreeDigest,
    /// The epoch in which this member last loaded a snapshot because its tree had diverged. A second snapshot in that
    /// epoch would not help, whichever member is wrong.
    resynced_in_epoch: Option<u32>,
    /// The newest epoch in which this member has followed ZooKeeper.
    zookeepers_epoch: Option<u32>,
    /// The newest epoch whose `NEWLEADER` had no digest. ZooKeeper may lead it, perhaps behind an observer master.
    unverified_epoch: Option<u32>,
}

impl Verifier {
    pub(super) fn new(tree: &Tree) -> Verifier {
        Verifier {
            applied_digest: tree.digest(),
            resynced_in_epoch: None,
            zookeepers_epoch: None,
            unverified_epoch: None,
        }
    }

    pub(super) fn on_applied(&mut self, tree: &Tree) {
        self.applied_digest = tree.digest();
    }

    /// Records that a snapshot from the leader of `epoch` has replaced a diverged tree.
    pub(super) fn on_resynced(&mut self, epoch: u32) {
        self.resynced_in_epoch = Some(epoch);
    }

    pub(super) fn on_greeting(&mut self, epoch: u32, greeting: Greeting) {
        if greeting == Greeting::ZooKeeper {
            self.zookeepers_epoch = Some(epoch);
        }
        if greeting.digest().is_none() {
            self.unverified_epoch = Some(epoch);
        }
    }

    pub(super) fn is_zookeepers(&self, epoch: u32) -> bool {
        self.zookeepers_epoch == Some(epoch)
    }

    fn has_resynced_in(&self, epoch: u32) -> bool {
        self.resynced_in_epoch == Some(epoch)
    }

    fn has_resynced_since(&self, epoch: u32) -> bool {
        self.resynced_in_epoch.is_some_and(|resynced| resynced >= epoch)
    }

    /// Asserts that `tree` and the transactions that wait for it end where this member says that its history ends, both
    /// in its votes and to its leader.
    fn check_position(&mut self, tree: &Tree, zab: &ZabPeer, proposals: &Proposals) {
        let applied = tree.last_applied();
        let last = zab.epochs().last;
        let is_consistent = match proposals.front() {
            Some(next) => {
                applied < next.zxid && (applied.next() == Some(next.zxid) || next.zxid.epoch() > applied.epoch())
            }
            None => applied >= last && is_same_state(applied, last),
        };
        assert!(is_consistent, "the tree is at {applied}, but the history of this server ends at {last}");

        if let Some((_, learner)) = zab.learner() {
            let claimed = learner.logged();
            assert!(
                is_same_state(claimed, last),
                "the history ends at {last}, but this server reported {claimed} to the leader"
            );
        }

        self.applied_digest = tree.digest();
    }

    /// The digest that the tree has when all proposals up to `zxid` are applied, if that is known.
    pub(super) fn digest_after(&self, zxid: Zxid, proposals: &Proposals) -> Option<TreeDigest> {
        for proposal in proposals.iter().rev().filter(|proposal| proposal.zxid <= zxid) {
            let entry = TxnEntry::decode(&proposal.record).expect("it was checked or encoded here");
            if !matches!(entry.txn, Txn::Error(_)) {
                return if self.is_zookeepers(proposal.zxid.epoch()) { None } else { entry.digest };
            }
        }
        Some(self.applied_digest)
    }
}

impl Replica {
    /// Returns true if the digests of this member's leader may have a skew.
    pub fn may_have_skew(&self) -> bool {
        self.zab.learner().is_some_and(|(_, learner)| self.verifier.unverified_epoch == Some(learner.epoch()))
    }

    /// Asserts that `tree` is where this member claims to be. Call this before the member votes, acknowledges
    /// `NEWLEADER` or serves.
    pub fn check_position(&mut self, tree: &Tree) {
        self.verifier.check_position(tree, &self.zab, &self.proposals);
    }

    /// Checks the tree that startup has restored, which must not be a leader's incomplete snapshot. Call this before
    /// the first actions are carried out.
    pub fn check_restored(&mut self, tree: &Tree, now: Duration) {
        if let Some(difference) = tree.difference()
            && self.options.rules.digests
            && self.zab.has_rivals()
        {
            self.actions.discard_notifications();
            self.diverge(now, difference);
        }
    }

    /// Applies everything up to `upto`, and compares the tree with the digest that the leader on `link` has sent with
    /// `NEWLEADER`. The learner acknowledges `NEWLEADER` only if they agree.
    pub fn verify(
        &mut self,
        tree: &mut Tree,
        log: &mut GroupCommit,
        now: Duration,
        link: LinkId,
        upto: Zxid,
        leaders: TreeDigest,
    ) {
        if !matches!(&self.role, Role::Following(following) if following.link() == link) {
            return;
        }

        self.catch_up(tree, upto, now);
        if self.options.rules.digests && tree.digest() != leaders {
            Probe::DigestDiffersAfterSync.hit();
            self.differs_from_leader(now, Difference { zxid: upto, here: tree.digest(), leaders }, true);
        }

        self.step_with_log(Some(log), now, |zab, out| zab.verified(now, out));
    }

    /// Acts on a difference that the tree has found while it applied transactions.
    pub fn compare(&mut self, tree: &Tree, now: Duration) {
        let Some(difference) = tree.difference() else { return };
        let is_leaders_copy = self.verifier.has_resynced_since(difference.zxid.epoch());
        match self.role {
            Role::Following(_) => self.differs_from_leader(now, difference, difference.zxid == tree.last_applied()),
            // A leader compares its own transactions when it applies them, so this difference is from before.
            Role::Leading(_) if self.options.rules.digests && self.zab.has_rivals() && !is_leaders_copy => {
                self.diverge(now, difference)
            }
            Role::Leading(_) => {
                tracing::error!("{difference}. This server leads now, so its learners will adopt its tree")
            }
            _ => {}
        }
    }

    fn differs_from_leader(&mut self, now: Duration, difference: Difference, is_new: bool) {
        let (_, learner) = self.zab.learner().expect("only a learner has a leader");
        if !self.verifier.has_resynced_in(learner.epoch()) {
            self.diverge(now, difference);
        } else if is_new {
            tracing::error!(
                "the tree differs from the leader's, even after a snapshot from it: {difference}. One of the members \
                 is wrong. Compare their digests with the four-letter word `hash`"
            );
        }
    }

    /// Leaves the current role, and stays out of the lead until a leader has replaced the tree.
    fn diverge(&mut self, now: Duration, difference: Difference) {
        Probe::TreeDiverged.hit();
        tracing::error!(
            "the tree differs from the leader's: {difference}. This server will not lead, and asks its next leader \
             for a snapshot. If all members report this, start the one whose data you trust with digest.enabled=false"
        );
        self.clients.withhold_tree(&mut self.proposals);
        self.step(now, |zab, out| zab.diverged(now, out));
    }
}
