//! Checks that a member's tree is what the member claims, before anybody relies on it.
//!
//! The tree must be at the zxid that the member votes with or acknowledges, and its digest must be the leader's: at the
//! end of a synchronization with a Corral leader, and after every transaction that carries a digest.
//!
//! **Invariants**: a member whose tree is known to differ is no candidate, serves no read-only clients, and asks its
//! next leader for a snapshot. It asks once: if the leader's own snapshot does not help, another one would not either.
//!
//! **Not here**: computing digests ([`corral_engine::tree::digest`]), and replacing the tree ([`crate::machine`]).

use super::{Replica, Role};
use crate::coverage::Probe;
use corral_engine::Tree;
use corral_engine::tree::digest::Difference;
use corral_engine::txnlog::GroupCommit;
use corral_proto::{TreeDigest, Txn, TxnEntry, Zxid};
use corral_zab::message::{Extension, Message};
use corral_zab::{Action, LinkId};
use std::time::Duration;

/// Returns true if both zxids can name the same state. The beginning of an epoch is no transaction, so it stands for
/// whatever was committed before.
fn is_same_state(one: Zxid, other: Zxid) -> bool {
    one == other || one.max(other).counter() == 0
}

impl Replica {
    /// Asserts that `tree` and the transactions that wait for it end where this member says that its history ends, both
    /// in its votes and to its leader. Call this before the member votes, acknowledges `NEWLEADER` or serves.
    pub fn check_position(&mut self, tree: &Tree) {
        let applied = tree.last_applied();
        let last = self.epochs().last;
        let is_consistent = match self.proposals.front() {
            Some(next) => {
                applied < next.zxid && (applied.next() == Some(next.zxid) || next.zxid.epoch() > applied.epoch())
            }
            None => applied >= last && is_same_state(applied, last),
        };
        assert!(is_consistent, "the tree is at {applied}, but the history of this server ends at {last}");

        if let Some((_, learner)) = self.peer.learner() {
            let claimed = learner.logged();
            assert!(
                is_same_state(claimed, last),
                "the history ends at {last}, but this server reported {claimed} to the leader"
            );
        }

        self.applied_digest = tree.digest();
    }

    /// Checks the tree that startup has restored, which must not be a leader's incomplete snapshot. Call this before
    /// the first actions are carried out.
    pub fn check_restored(&mut self, tree: &Tree, now: Duration) {
        if let Some(difference) = tree.difference()
            && self.options.rules.digests
            && self.peer.has_rivals()
        {
            self.actions.retain(|action| !matches!(action, Action::Notify(..)));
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
        (upto, leaders): (Zxid, TreeDigest),
    ) {
        if !matches!(&self.role, Role::Following(following) if following.link == link) {
            return;
        }

        self.catch_up(tree, upto, now);
        if self.options.rules.digests && tree.digest() != leaders {
            Probe::DigestDiffersAfterSync.hit();
            self.differs_from_leader(now, Difference { zxid: upto, here: tree.digest(), leaders }, true);
        }

        self.step_with_log(Some(log), now, |peer, out| peer.verified(now, out));
    }

    /// Adds to `NEWLEADER` the digest that this leader's tree has after everything committed, if that is known.
    pub(super) fn with_digest(&self, new_leader: Message) -> Message {
        if self.options.rules.digests
            && let Some(leadership) = self.peer.learner_master()
            && let Some(digest) = self.digest_after(leadership.committed())
        {
            return new_leader.with_extension(Extension::TreeDigest, digest.0);
        }
        new_leader
    }

    /// The digest that the tree has when all proposals up to `zxid` are applied, if that is known.
    fn digest_after(&self, zxid: Zxid) -> Option<TreeDigest> {
        for proposal in self.proposals.iter().rev().filter(|proposal| proposal.zxid <= zxid) {
            let entry = TxnEntry::decode(&proposal.record).expect("it was checked or encoded here");
            if !matches!(entry.txn, Txn::Error(_)) {
                return entry.digest;
            }
        }
        Some(self.applied_digest)
    }

    /// Acts on a difference that the tree has found while it applied transactions.
    pub fn compare(&mut self, tree: &Tree, now: Duration) {
        let Some(difference) = tree.difference() else { return };
        let is_leaders_copy = self.resynced_in_epoch.is_some_and(|epoch| epoch >= difference.zxid.epoch());
        match self.role {
            Role::Following(_) => self.differs_from_leader(now, difference, difference.zxid == tree.last_applied()),
            // A leader compares its own transactions when it applies them, so this difference is from before.
            Role::Leading(_) if self.options.rules.digests && self.peer.has_rivals() && !is_leaders_copy => {
                self.diverge(now, difference)
            }
            Role::Leading(_) => {
                tracing::error!("{difference}. This server leads now, so its learners will adopt its tree")
            }
            _ => {}
        }
    }

    fn differs_from_leader(&mut self, now: Duration, difference: Difference, is_new: bool) {
        let (_, learner) = self.peer.learner().expect("only a learner has a leader");
        if self.resynced_in_epoch != Some(learner.epoch()) {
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
        self.withhold_tree();
        self.step(now, |peer, out| peer.diverged(now, out));
    }
}
