//! A member whose log has not reached the end of the fuzzy range of a leader's snapshot.
//!
//! Its tree may contain parts of the transactions up to that end. A quorum has committed them without this member, so
//! every later leader has them, unless a member of that quorum has lost data, as in a power cut with `forceSync=no`.
//! This member finds that out when it is elected, or when its leader's history skips the end. Its tree then counts as
//! diverged. So it votes for no older history than its own, which another member may still complete, and that quorum
//! can elect a leader without it.
//!
//! ZooKeeper names no end, so this member cannot tell whether it has reached it. It leaves the lead to
//! the others whenever they must have all of its history, and asks the leader of a later epoch for a new snapshot.
//!
//! | Its history ends with | In an election it |
//! |---|---|
//! | no transaction of that leader | ranks below all members in that epoch, which committed nothing if a quorum has none |
//! | one that was committed without this member | is no candidate |
//! | a proposal that is not known to be committed | takes part as usual, because no other member may be able to lead |
//!
//! Where a refusal could stop an ensemble that has lost nothing, it serves as a ZooKeeper server would.
//!
//! **Invariant**: a learner neither logs a later transaction nor acknowledges `NEWLEADER` before it has logged the end.
//!
//! **Not here**: how the end is sent and stored (the server).

use super::ZabPeer;
use crate::leadership::LinkId;
use crate::message::MemberEpochs;
use corral_engine::snapshot::fuzzy_range::{FuzzyEnd, FuzzyRange};
use corral_proto::Zxid;

const WITHOUT_A_VOTER: &str = "If one is lost, the ensemble can only return to the others' older data: move this \
                               server's data aside, keep myid, and create a file named initialize in dataDir";

/// What a leader's snapshot still needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FuzzySnapshot {
    ranges: Vec<FuzzyRange>,
    newest_write: Zxid,
    has_uncommitted_tail: bool,
    /// A replacement was requested since this member last served. It asks only once, because a leader that needs it for
    /// its quorum may time out whenever a snapshot is sent.
    pub(super) has_requested_replacement: bool,
}

impl FuzzySnapshot {
    /// The state after another snapshot was loaded.
    pub(super) fn successor(&self) -> FuzzySnapshot {
        FuzzySnapshot { has_requested_replacement: self.has_requested_replacement, ..FuzzySnapshot::default() }
    }

    /// The named ends that a log which ends with `last` lacks.
    fn missing_ends(&self, last: Zxid) -> impl Iterator<Item = Zxid> {
        self.ranges.iter().filter_map(FuzzyRange::named_end).filter(move |end| *end > last)
    }

    fn epoch_of_unnamed_end(&self, epochs: MemberEpochs) -> Option<u32> {
        let unnamed = self.ranges.iter().filter_map(|range| match range.end {
            FuzzyEnd::InEpoch(epoch) if epoch >= epochs.current => Some(epoch),
            _ => None,
        });
        unnamed.min()
    }

    /// The only epoch whose leader can complete the snapshot. `None` if any can.
    pub(super) fn completing_epoch(&self, epochs: MemberEpochs) -> Option<u32> {
        if self.has_requested_replacement { None } else { self.epoch_of_unnamed_end(epochs) }
    }

    /// Returns true if the leader that has named no end has committed the end of the log without this member.
    pub(super) fn may_be_partial(&self, epochs: MemberEpochs) -> bool {
        !self.has_uncommitted_tail
            && self.epoch_of_unnamed_end(epochs).is_some_and(|epoch| epochs.last > Zxid::new(epoch, 0))
    }

    /// The epoch and the zxid with which the member's history ranks in an election.
    pub(super) fn rank(&self, epochs: MemberEpochs) -> (u32, Zxid) {
        let MemberEpochs { current, last, .. } = epochs;
        // In epoch 0 it would also rank below a standalone server's history, which may vote in epoch 1.
        if self.epoch_of_unnamed_end(epochs) == Some(current) && current > 1 && last <= Zxid::new(current, 0) {
            (current - 1, Zxid::new(current, 0))
        } else {
            (current, last)
        }
    }
}

impl ZabPeer {
    /// Describes the fuzzy range of this peer's snapshot, after [`ZabPeer::new`] or [`ZabPeer::loaded`]. There are
    /// several `ranges` if a crash has interrupted an installation. If no end is known, the
    /// `newest_write` in the tree is a lower bound. That is not checked during a synchronization, because ZooKeeper
    /// sends it after `NEWLEADER`.
    pub fn set_fuzzy_range(&mut self, ranges: &[FuzzyRange], newest_write: Zxid) {
        // Imported nodes may have zxids that no leader of this ensemble has assigned.
        let newest_write = if newest_write.epoch() <= self.epochs.accepted { newest_write } else { Zxid::ZERO };
        let installed = ranges.iter().filter(|range| range.start <= self.epochs.last);
        self.fuzzy = FuzzySnapshot { ranges: installed.copied().collect(), newest_write, ..self.fuzzy };
    }

    /// The log may end with a proposal that no other member has.
    pub fn assume_uncommitted_tail(&mut self) {
        self.fuzzy.has_uncommitted_tail = true;
    }

    /// The ranges of the snapshots that this member may have.
    pub fn fuzzy_ranges(&self) -> &[FuzzyRange] {
        &self.fuzzy.ranges
    }

    /// The epoch of a leader that has named no end, until this member has synchronized with a later one.
    pub fn epoch_of_unnamed_end(&self) -> Option<u32> {
        self.fuzzy.epoch_of_unnamed_end(self.epochs)
    }

    pub(super) fn warn_of_partial_tree(&self) {
        if self.fuzzy.may_be_partial(self.epochs) && self.has_rivals() {
            tracing::warn!(
                "this server is no candidate, because its synchronization was interrupted and its snapshot may hold \
                 parts of later transactions. If no leader is elected, start all other voters. {WITHOUT_A_VOTER}"
            );
        }
    }

    /// Returns true if the learner on `link` has shown credentials, so that it is no ZooKeeper server.
    pub fn is_identified(&self, link: LinkId) -> bool {
        self.role.leading().is_some_and(|leading| leading.fencing.has_claim(link))
    }

    /// Checks that a history which continues this log with `next`, or ends here, does not skip the end of the range.
    pub(super) fn check_fuzzy_end(&mut self, next: Option<Zxid>) -> Result<(), String> {
        let Some(end) = self.fuzzy.missing_ends(self.epochs.last).min() else { return Ok(()) };
        if next.is_some_and(|next| next <= end) {
            return Ok(());
        }

        if self.learner().is_some_and(|(_, learner)| learner.is_observer() && learner.epoch() == end.epoch()) {
            return Err(format!("its observer master has not reached {end} yet, which completes its snapshot"));
        }
        Err(self.reject_partial_tree(end))
    }

    /// Checks that this member may accept its election.
    pub(super) fn check_fuzzy_end_as_leader(&mut self) -> Result<(), String> {
        let end = self.fuzzy.missing_ends(self.epochs.last).fold(self.fuzzy.newest_write, Zxid::max);
        if end > self.epochs.last && self.has_rivals() { Err(self.reject_partial_tree(end)) } else { Ok(()) }
    }

    fn reject_partial_tree(&mut self, end: Zxid) -> String {
        self.is_diverged = true;
        tracing::error!(
            "this server's snapshot holds parts of the committed transactions up to {end}, but the elected history \
             lacks them, as after a restore or a power cut with forceSync=no. It will not lead, and needs a new \
             snapshot. Start all other voters. {WITHOUT_A_VOTER}"
        );
        "its snapshot cannot be completed".to_owned()
    }
}
