//! Why a member begins an election, for the metrics. The log has the details.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ElectionCause {
    #[default]
    Start,
    LeaderSuspected,
    /// Another member has promised or established a later epoch.
    LaterEpoch,
    /// The link to the leader was closed.
    LinkClosed,
    /// The leader was silent for `syncLimit`, or this member has fallen that far behind.
    SyncLimit,
    QuorumLost,
    /// This member's log disk hangs, is full, or is too slow.
    Disk,
    /// The leader that was elected or designated has not established an epoch.
    NotEstablished,
    /// The members have changed.
    Reconfiguration,
    /// This member's history differs from the leader's, or the epoch has no zxids left.
    History,
}

impl ElectionCause {
    /// All causes, in the order of their discriminants.
    pub const ALL: [ElectionCause; 10] = [
        Self::Start,
        Self::LeaderSuspected,
        Self::LaterEpoch,
        Self::LinkClosed,
        Self::SyncLimit,
        Self::QuorumLost,
        Self::Disk,
        Self::NotEstablished,
        Self::Reconfiguration,
        Self::History,
    ];

    /// Completes the sentence "There was an election, because".
    pub fn reason(self) -> &'static str {
        match self {
            Self::Start => "this server started",
            Self::LeaderSuspected | Self::SyncLimit => "the leader was silent",
            Self::LaterEpoch => "other members had moved on to a later epoch",
            Self::LinkClosed => "the link to the leader was closed",
            Self::QuorumLost => "the leader had lost its quorum",
            Self::Disk => "a log disk hung, was full or was too slow",
            Self::NotEstablished => "a new leader did not establish its epoch",
            Self::Reconfiguration => "the members changed",
            Self::History => "a history differed, or the epoch had no zxids left",
        }
    }

    /// The value of its label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::LeaderSuspected => "leader_suspected",
            Self::LaterEpoch => "later_epoch",
            Self::LinkClosed => "link_closed",
            Self::SyncLimit => "sync_limit",
            Self::QuorumLost => "quorum_lost",
            Self::Disk => "disk",
            Self::NotEstablished => "not_established",
            Self::Reconfiguration => "reconfiguration",
            Self::History => "history",
        }
    }
}
