//! The server's coverage probes ([`corral_engine::coverage`]).
//!
//! **Not here**: the report of unreached probes (the simulator).

corral_engine::probes! {
    /// A member has quarantined its history for a leader's snapshot.
    HistoryGivenUp,
    HistoryWaitsForSpace,
    TruncatedAcrossEpochs,
    TruncationKeptTheTree,
    SnapshotFailed,
    /// A write of more than three segments has waited for free space.
    LargeWriteWaitsForSpace,
    /// The writes in flight have filled the part of the write window that the volume can hold.
    SmallVolumeClosesWindow,
    /// A member with a full log has taken a snapshot of transactions that it does not know to be committed.
    UncommittedLogCovered,
    CorruptFileRepaired,
    /// A learner has stopped reading from its leader because of its log backlog.
    BacklogPausesLink,
    /// A client was disconnected because it did not read its watch events.
    SlowWatcherClosed,
    /// A learner's tree differed from the leader's digest at the end of its synchronization.
    DigestDiffersAfterSync,
    /// A member has learned that its tree is wrong, and has stopped being a candidate.
    TreeDiverged,
    /// The stream of a snapshot has broken off, and the member has restored its own tree again.
    TreeReloaded,
    /// A write of a client of `core-0` has waited for admission.
    WriteWaitsForAdmission,
    /// Another core than `core-0` has found the nodes of its clients' writes.
    ClientsCoreFindsNodes,
    /// A request that a learner had forwarded has waited for admission.
    ForwardedWriteWaitsForAdmission,
    SlowLearnerDropped,
    /// A leader has kept log that its snapshots cover, for a learner.
    LogKeptForLearner,
    /// A learner was dropped because too much log was kept for it.
    LearnerLogLimit,
    /// A member has released log that was covered when it opened the log.
    LogReleasedAtStartup,
    /// A worker has interrupted a pipeline of reads to let writes proceed.
    ReaderYields,
    /// A write has invalidated a result of a multiRead in progress.
    MultiReadInvalidated,
    /// A core with watches was not sent changes, because the watch filter had no match for it.
    ChangesFilteredOut,
    /// A member could not rewrite its configuration file, and keeps its membership only in the data directory.
    ConfigFileNotRewritten,
    /// A server has announced an election address that the configuration does not have.
    AddressAnnounced,
    /// A learner has reached its leader at a fallback address before it did by name.
    FallbackReachesLeader,
    /// A member has identified itself on an election connection to a fallback address.
    FallbackReachesMember,
    /// An election connection has led to another member than the one that was dialled.
    MisdirectedConnectionClosed,
    /// A learner has stopped reading a snapshot, because the queue to its disk was full.
    SnapshotQueuePausesLink,
    /// That queue has stayed full, and the learner has given up the file.
    ReceivedFileGivenUp,
    HeldConnectionResumed,
    /// A request of a held connection was answered from the new leader's history.
    AnsweredFromHistory,
    /// A `sync` was answered, because a later write of its connection was in that history.
    SyncAnsweredFromHistory,
    RequestForwardedAgain,
    /// A member has sequenced a request that it had forwarded before it became the leader.
    ForwardedRequestSequenced,
    HandshakeRepeated,
    /// Output for a client has waited, because the lease of its session had ended.
    OutputWaitsForLease,
    /// A connection was closed, because no report of its session was confirmed.
    ReleasedWithoutContact,
    /// A new leader has delayed an expiry, because a member without session leases could still be serving.
    ExpiryWaitsForZooKeeper,
    ReleasedAfterTimeout,
    ReleasedWithoutQuorum,
    ReleasedForSameLeader,
    /// A held connection was closed because the new leader could not continue it.
    ReleasedAsIncompatible,
    ReleasedForReplacedTree,
    ReleasedForTooManyChanges,
    ReleasedForEndedSession,
    ReleasedForMovedSession,
    /// A connection was closed because one of its writes could not be sent again.
    ReleasedForLostWrite,
}

/// The name of every probe of the engine, the protocol and the server, with its hits in this thread since the last
/// call.
pub fn take_hits() -> Vec<(&'static str, u64)> {
    let engine = corral_engine::coverage::Probe::take_hits();
    let snapshots = corral_engine::snapshot::coverage::Probe::take_hits();
    [engine, corral_zab::coverage::Probe::take_hits(), Probe::take_hits(), snapshots].concat()
}
