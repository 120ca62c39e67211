//! What the replica tells the workers about a hold, in which a member keeps its clients through a change of leader.
//!
//! **Not here**: the decisions of the replica ([`crate::replica`]) and of a worker ([`super::worker`]).

use crate::coverage::Probe;
use std::fmt;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldLimits {
    /// When it ends at the latest.
    pub until: Duration,
    /// When the member was last in contact with its leader.
    pub last_contact: Duration,
}

impl HoldLimits {
    /// When the hold ends for a session with this timeout. A client pings after a third of its timeout and gives up
    /// after two thirds, so it keeps as much time to reconnect as its own timeout would leave it.
    pub fn end_for(&self, timeout_ms: i32) -> Duration {
        self.until.min(self.last_contact + Duration::from_millis(timeout_ms.max(0) as u64) / 3)
    }
}

/// Why a connection is closed at a change of leader, or without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseReason {
    /// The member has not served again in time.
    Timeout,
    /// The member reaches no quorum.
    NoQuorum,
    /// The member has lost only its link, and the old leader may still execute its requests.
    SameLeader,
    /// The new leader, or this member's new role, cannot continue the connection as it was negotiated.
    Incompatible,
    /// The tree has changed other than by transactions, so watch events would be missed.
    TreeReplaced,
    /// The changes that were withheld for watches have reached their bound.
    TooManyChanges,
    /// The session has ended.
    SessionEnded,
    /// The session may have been resumed on another member.
    SessionMoved,
    /// A write is neither in the history, nor can it be sent again.
    WriteLost,
    /// The member has kept its role, but no report of the session was confirmed in time.
    NoContact,
}

impl fmt::Display for ReleaseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Timeout => "this server does not serve again in time, or its log disk keeps it from voting",
            Self::NoQuorum => "this server reaches no quorum",
            Self::SameLeader => "this server has lost its link to a leader that still leads",
            Self::Incompatible => "the new leader runs ZooKeeper or lacks features, or takes no clients",
            Self::TreeReplaced => "the tree changes other than by transactions",
            Self::TooManyChanges => "too many changes were withheld for watches",
            Self::SessionEnded => "the session has ended",
            Self::SessionMoved => "the session has moved to another server",
            Self::WriteLost => "a write cannot be sent again",
            Self::NoContact => "this server has had no contact with a leader and a quorum",
        })
    }
}

impl ReleaseReason {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [ReleaseReason; 10] = [
        Self::Timeout,
        Self::NoQuorum,
        Self::SameLeader,
        Self::Incompatible,
        Self::TreeReplaced,
        Self::TooManyChanges,
        Self::SessionEnded,
        Self::SessionMoved,
        Self::WriteLost,
        Self::NoContact,
    ];

    pub(super) fn probe(self) -> Probe {
        match self {
            Self::Timeout => Probe::ReleasedAfterTimeout,
            Self::NoQuorum => Probe::ReleasedWithoutQuorum,
            Self::SameLeader => Probe::ReleasedForSameLeader,
            Self::Incompatible => Probe::ReleasedAsIncompatible,
            Self::TreeReplaced => Probe::ReleasedForReplacedTree,
            Self::TooManyChanges => Probe::ReleasedForTooManyChanges,
            Self::SessionEnded => Probe::ReleasedForEndedSession,
            Self::SessionMoved => Probe::ReleasedForMovedSession,
            Self::WriteLost => Probe::ReleasedForLostWrite,
            Self::NoContact => Probe::ReleasedWithoutContact,
        }
    }
}
