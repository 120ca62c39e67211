//! The properties that must hold for every reachable state of a cluster, and the checks for them.
//!
//! A transaction counts as committed as soon as a leader regards it as committed, even if no other member
//! knows it yet. From then on it must be kept in all states that follow.
//!
//! **Not here**: how a cluster reaches a state ([`super::cluster`]).

use super::cluster::{Cluster, Entry, Role};
use corral_proto::Zxid;

/// A property that must always hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SafetyProperty {
    /// A leader that is established has everything that was committed before.
    Complete,
    /// An epoch has one leader.
    Unique,
    /// Only transactions that are durable on a quorum are committed.
    Quorum,
    /// All members commit the same transactions in the same order.
    Agreement,
    /// A learner applies only what is durable on its own disk.
    Durable,
    /// The assertions of the state machines hold, and the conditions of each of their instructions.
    Sound,
}

impl Cluster {
    /// Records a violation, unless there is already one.
    pub(super) fn fail(&mut self, property: SafetyProperty, how: impl FnOnce() -> String) {
        if self.broken.is_none() {
            self.broken = Some((property, how()));
        }
    }

    /// A member promises never to follow the leader of an earlier epoch again.
    pub(super) fn promise(&mut self, index: usize, epoch: u32) {
        let disk = &mut self.member(index).disk;
        let before = std::mem::replace(&mut disk.accepted, epoch);
        if epoch <= before {
            self.fail(SafetyProperty::Sound, || format!("{index} promises epoch {epoch} after {before}"));
        }
    }

    /// A member adopts this epoch as the epoch of its history.
    pub(super) fn take_over(&mut self, index: usize, epoch: u32) {
        let disk = &mut self.member(index).disk;
        let before = std::mem::replace(&mut disk.current, epoch);
        if epoch != disk.accepted || epoch < before {
            self.fail(SafetyProperty::Sound, || {
                format!("{index} adopts epoch {epoch} after {before}, but did not promise it")
            });
        }
    }

    /// A leader establishes an epoch.
    pub(super) fn serve(&mut self, index: usize, epoch: u32) {
        let is_newest = self.established.last().is_none_or(|last| epoch > *last);
        if !self.established.insert(epoch) {
            self.fail(SafetyProperty::Unique, || format!("{index} is the second leader of epoch {epoch}"));
        }
        if is_newest && !self.members[index].disk.log.starts_with(&self.committed) {
            self.fail(SafetyProperty::Complete, || {
                format!("{index} leads epoch {epoch} but lacks committed transactions")
            });
        }
    }

    /// Records what a leader regards as committed, whether other members know it or not.
    pub(super) fn commit(&mut self, index: usize) {
        let Role::Leading(leadership) = &self.members[index].role else { return };
        if !leadership.is_established() {
            return;
        }
        let known = self.members[index].disk.upto(leadership.committed());
        let common = known.len().min(self.committed.len());
        if known[..common] != self.committed[..common] {
            return self.fail(SafetyProperty::Agreement, || format!("{index} commits different transactions"));
        }
        if known.len() > common {
            let known = known.to_vec();
            if !self.is_on_a_quorum(&known) {
                self.fail(SafetyProperty::Quorum, || format!("{index} commits {known:?} without a quorum"));
            }
            self.committed = known;
        }
    }

    /// A member was told that it may apply everything up to `upto`.
    pub(super) fn apply(&mut self, index: usize, upto: Zxid) {
        let disk = &self.members[index].disk;
        let known = disk.upto(upto);
        let leads = matches!(self.members[index].role, Role::Leading(_));
        // A quorum of others may be faster than the leader's own disk.
        let is_durable = leads || disk.durable >= known.len();
        let is_last = known.last().map(|(zxid, _)| *zxid) == Some(upto);
        let is_committed = self.committed.starts_with(known);
        if !is_durable {
            self.fail(SafetyProperty::Durable, || format!("{index} applies {upto} before it is durable"));
        }
        // A leader applies a transaction in the same step in which it learns of the commit.
        if !is_last || (!is_committed && !leads) {
            self.fail(SafetyProperty::Agreement, || {
                format!("{index} applies transactions up to {upto} that were not committed")
            });
        }
    }

    fn is_on_a_quorum(&self, entries: &[Entry]) -> bool {
        let having = self.members.iter().filter(|member| member.disk.log[..member.disk.durable].starts_with(entries));
        having.count() > self.members.len() / 2
    }

    /// Returns true if everything that was ever committed is durable on a quorum, where a crash of a minority
    /// cannot remove it.
    pub(super) fn keeps_what_is_committed(&self) -> bool {
        self.is_on_a_quorum(&self.committed)
    }
}
