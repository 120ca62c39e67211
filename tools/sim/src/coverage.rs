//! Collects the hits of coverage probes ([`corral_engine::coverage`]), and reports the probes that no run has reached.
//!
//! The simulator has probes of its own, for faults and checks that would otherwise pass without ever applying. Like the
//! probes, the collected hits are thread-local.
//!
//! **Not here**: the crashes that wait for a probe ([`super::aim`]).

use std::cell::RefCell;
use std::collections::BTreeMap;

corral_engine::probes! {
    CrashDuringMetadataWrite,
    CrashDuringSnapshot,
    CrashDuringSegmentWork,
    /// A restart has found the history from before an interrupted truncation.
    InterruptedTruncationUndone,
    /// A restart has found the result of an interrupted truncation.
    InterruptedTruncationCompleted,
    /// A restart has found the history from before an interrupted snapshot installation.
    InterruptedInstallationUndone,
    /// A restart has found the snapshot of an interrupted installation.
    InterruptedInstallationCompleted,
    ConnectionReset,
    /// A stream has queued a chunk just before the core that waits for it went to sleep.
    PieceQueuedBeforeSleep,
    ChildWatchFired,
    /// A multi has failed after some of its operations had succeeded.
    MultiRolledBack,
    /// A client has repeated a write after a reconnect.
    WriteRetried,
    GracefulShutdown,
    CrashDuringMembershipWrite,
    /// A new leader has completed a change that it had stored, but not logged.
    ChangeActiveWithoutTransaction,
    ChangeRefusedAsConcurrent,
    /// A change was refused, because its voters had no quorum.
    ChangeRefusedWithoutQuorum,
    GrownFromOneVoter,
    ShrunkToOneVoter,
    /// A change has kept none of the voters.
    AllVotersReplaced,
    /// A change has led to other groups or weights.
    GroupsChanged,
    /// After a change, a server has started with an empty disk and its old configuration file.
    WipedServerHasOldMembers,
    /// The operator has helped a server that could find no member.
    StrandedServerRestarted,
    /// A quorum has elected a leader while other servers stayed cut off.
    LeaderElectedDuringOutage,
    /// A replaced host has run beside its successor.
    PredecessorReturned,
    /// A voter that a recovery has dropped has returned, and stopped.
    DroppedMemberStopped,
    /// Edited files have changed the voters.
    EditActivated,
    /// A power cut has taken committed transactions from logs that were not synced.
    UnsyncedCommitsLost,
    /// A write was refused, because the tree had no capacity for it.
    TreeFull,
}

thread_local! {
    static COLLECTED: RefCell<Coverage> = RefCell::default();
}

/// The number of hits of every probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    /// Takes the hits of all runs of this thread since the last call.
    pub fn take() -> Coverage {
        collect();
        COLLECTED.take()
    }

    pub fn add(&mut self, other: &Coverage) {
        for (name, hits) in other.hits() {
            *self.0.entry(name).or_default() += hits;
        }
    }

    /// Every probe with its hits, sorted by name.
    pub fn hits(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(name, hits)| (*name, *hits))
    }

    /// The probes without a hit.
    pub fn unreached(&self) -> Vec<&'static str> {
        self.hits().filter(|(_, hits)| *hits == 0).map(|(name, _)| name).collect()
    }
}

/// Collects the hits since the last call. Returns the server's probes among them, each with its index.
pub(super) fn collect() -> Vec<(usize, &'static str)> {
    let server = corral_machine::coverage::take_hits();
    COLLECTED.with_borrow_mut(|Coverage(collected)| {
        let is_new = collected.is_empty();
        for (name, hits) in server.iter().chain(&Probe::take_hits()).filter(|(_, hits)| is_new || *hits > 0) {
            *collected.entry(name).or_default() += hits;
        }
    });

    server.into_iter().enumerate().filter(|(_, (_, hits))| *hits > 0).map(|(index, (name, _))| (index, name)).collect()
}
