//! The protocol's coverage probes ([`corral_engine::coverage`]).
//!
//! **Not here**: the report of unreached probes (the simulator).

corral_engine::probes! {
    /// A learner was sent transactions from memory.
    SyncByDiff,
    /// A learner was told to truncate its log.
    SyncByTrunc,
    /// A learner was sent a snapshot.
    SyncBySnap,
    /// A learner was sent a range of the on-disk log.
    SyncFromLog,
    /// A learner was sent a further range of the log after a snapshot or a range.
    SyncContinuedFromLog,
    /// A learner has waited for the leader's own disk before its next range.
    SyncPaused,
    /// The log did not have the range that a learner needed.
    SyncLogLacksRange,
    /// An observer has waited because too many learners were synchronizing.
    SyncThrottled,
    /// A leader has refused a learner with a newer history.
    LearnerAhead,
    /// A leader has stepped down for a voter that had promised a later epoch.
    LaterEpochPromised,
    /// A leader has lost its quorum before its epoch was established.
    QuorumLostDuringSync,
    /// A leader has stepped down because its disk completed no write.
    LeaderDiskStalled,
    /// A leader has stepped down because its disk was slower than the quorum's.
    LeaderDiskTooSlow,
    /// A leader has dropped a learner that was silent or did not acknowledge.
    LearnerTimedOut,
    /// A member has begun to suspect its leader, or a leader itself.
    LeaderSuspected,
    /// It has stopped suspecting it.
    SuspicionWithdrawn,
    /// A member has left its leader because a quorum has suspected it.
    LeaderDeposed,
    /// The same, before that leader has named its epoch.
    NewLeaderGivenUp,
    /// A member that suspected its leader has left because it has seen a later epoch.
    LaterEpochSeen,
    /// A member has stopped waiting for the target of a transfer.
    DesignatedLeaderGivenUp,
    /// A leader has found that a voter has gone back in time.
    RollbackFound,
    /// A voter has rejected a candidate that lacks a committed write.
    CandidateRejected,
    /// An epoch has used all its zxids.
    EpochExhausted,
    /// A member with a full log has stopped voting.
    FullLogStopsVoting,
    /// A learner has left its leader because it could not apply what had arrived.
    LeaseExpired,
    /// A learner with a slow link has stopped serving until it has caught up.
    StaleLearnerKeepsItsLink,
    /// Several transactions were sent in one packet.
    RunSent,
    /// They were sent one by one, because the learner is ZooKeeper or is being synchronized.
    RunExpanded,
    /// A leader has sent the proposals that it had queued behind a reconfiguration.
    QueuedProposalsSent,
    /// A leader has committed a reconfiguration that ends its leadership.
    LeaderHandsOver,
    /// A member has gone to the designated leader without an election.
    DesignatedLeaderJoined,
    /// A learner has found at the end of its synchronization that it has another role.
    RoleChangedDuringSync,
    /// A new leader has completed a pending reconfiguration.
    PendingChangeCompleted,
    /// The reconfiguration that a new leader has completed has ended its leadership.
    CompletedChangeEndsLeadership,
    /// A learner has dropped a pending reconfiguration that its leader does not have.
    PendingChangeDropped,
    /// A member has activated the configuration in a vote.
    ConfigurationFromVote,
    /// A learner has found a newer configuration in its leader's snapshot.
    ConfigurationFromSnapshot,
    /// A learner has activated a reconfiguration because it was sent the next one.
    EarlierChangeActivated,
    /// A leader has refused a learner with a newer configuration.
    NewerConfigurationRefused,
    /// An observer master has relayed a reconfiguration.
    ChangeRelayed,
    /// A leader has given a server id to another incarnation.
    IdReassigned,
    /// A server has waited for its id, because too few voters were connected to fence the holder.
    IdReassignmentWaits,
    /// Two live processes have used one id.
    DuplicateReported,
    /// A server has renewed its incarnation, because a clone was seen.
    IncarnationRenewed,
    /// An election has passed over a candidate that had failed to establish itself.
    CandidatePassedOver,
    /// An election has begun again, because it needs a candidate that was passed over.
    CandidatesReconsidered,
    /// An observer has followed a leader whose pending configuration makes it a voter.
    PromotedObserverFollows,
    /// A follower has committed a proposal before its `COMMIT` arrived.
    CommittedEarly,
    /// A synchronization has waited, because the learner may have committed more than the leader.
    SyncDeferred,
    /// A server was refused because of its cluster id, or because its history is later than the leader's.
    ForeignServerRefused,
    /// A leader has handed over to the target of a transfer.
    LeadershipTransferred,
    /// A transfer has failed, and the leader has continued.
    TransferFailed,
    /// A leader has begun a transfer because its epoch was running out of zxids.
    TransferBeforeExhaustion,
}
