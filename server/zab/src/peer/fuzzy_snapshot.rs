//! A member whose log has not reached the end of the fuzzy range of a leader's snapshot.
//!
//! Its tree may hold parts of the transactions up to that end. A quorum has committed them without this member, so
//! every later leader has them, unless a power cut with `forceSync=no` has taken them from that quorum. The member
//! finds that out when it is elected, or when its leader's history skips the end. Its tree is then *orphaned*: no log
//! completes it. The member requests another snapshot, and ranks last in its epoch until it has one. That loses nothing
//! more, because each member of that quorum had all that this one has acknowledged.
//!
//! **Invariant**: a learner neither logs a later transaction nor acknowledges `NEWLEADER` before it has logged the end.
//!
//! **Not here**: how the end is sent and stored (the server). ZooKeeper and Corral 0.2.0 do not send it.

use super::{Role, ZabPeer};
use crate::leadership::LinkId;
use corral_proto::Zxid;

/// What a leader's snapshot still needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FuzzySnapshot {
    ends: Vec<Zxid>,
    pub(super) is_orphaned: bool,
}

impl ZabPeer {
    /// Tells this peer where the fuzzy range of its snapshot ends, after [`ZabPeer::new`] or [`ZabPeer::loaded`]. There
    /// are two `ends` if a crash has left it open which of two snapshots the member has.
    pub fn set_fuzzy_ends(&mut self, ends: &[Zxid]) {
        self.fuzzy.ends = ends.to_vec();
    }

    /// The first end of a fuzzy range that the log has not reached.
    pub fn missing_fuzzy_end(&self) -> Option<Zxid> {
        self.fuzzy.ends.iter().copied().filter(|end| *end > self.epochs.last).min()
    }

    /// Returns true if the learner on `link` has shown credentials, so that it is no ZooKeeper server.
    pub fn is_identified(&self, link: LinkId) -> bool {
        let leading = match &self.role {
            Role::Leading(leading) => Some(leading),
            Role::Following(following) => following.observers.as_ref(),
            _ => None,
        };
        leading.is_some_and(|leading| leading.fencing.has_claim(link))
    }

    /// The end of the history with which this member votes.
    pub(super) fn ranked_last(&self) -> Zxid {
        if self.fuzzy.is_orphaned { Zxid::ZERO } else { self.epochs.last }
    }

    /// Checks that a history which continues this log with `next`, or ends here, does not skip the end of the range.
    pub(super) fn check_fuzzy_end(&mut self, next: Option<Zxid>) -> Result<(), String> {
        let Some(end) = self.missing_fuzzy_end() else { return Ok(()) };
        if next.is_some_and(|next| next <= end) {
            return Ok(());
        }

        self.fuzzy.is_orphaned = true;
        Err(format!(
            "this server's snapshot holds parts of the transactions up to {end}, which the other members lack, as \
             after a power cut with forceSync=no. It asks for a new snapshot"
        ))
    }

    /// Checks that this member may accept its election. It does if it has won although it ranked last, because then
    /// nobody has a better history.
    pub(super) fn check_fuzzy_end_as_leader(&mut self) -> Result<(), String> {
        if std::mem::take(&mut self.fuzzy.is_orphaned) { Ok(()) } else { self.check_fuzzy_end(None) }
    }
}
