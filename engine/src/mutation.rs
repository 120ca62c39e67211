//! Mutations: deliberate bugs in the engine and in the layers above it, to test whether the tests find them.
//!
//! Each mutation is one place in the code that does the wrong thing while the mutation is on. This is possible only in
//! builds with the feature `mutations`, which tests enable and no released server has, and only in the thread that
//! called `set`. In all other builds [`is_on`] is the constant `false`.
//!
//! **Not here**: the checks that find the bugs (the simulator, the model checker, and the tests of interleavings).

macro_rules! mutations {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutation {
            $($(#[$doc])* $name,)*
        }

        impl Mutation {
            pub const ALL: &[Mutation] = &[$(Mutation::$name,)*];
        }
    };
}

mutations! {
    /// A truncation deletes snapshots without proving that the rest reaches its target.
    TruncationNeedsNoProof,
    /// The padding of a batch is charged to no record.
    PaddingIsNotCharged,
    /// A shutdown skips the deletion of old segments, and still recycles newer ones.
    ShutdownLeavesALogGap,
    /// The fuzzy range of a snapshot ends with the beginning of an epoch.
    SnapshotsEndWithAnEpoch,

    // The replication protocol.
    ProposalsAreAcknowledgedBeforeTheyAreDurable,
    HistoryIsAcknowledgedBeforeItIsDurable,
    CommitsNeedNoQuorum,
    EpochsAreEstablishedWithoutAQuorum,
    EpochsAreUsedAgain,
    AcceptedEpochIsNotStored,
    CurrentEpochIsNotStored,
    TruncationIsSkipped,
    EveryoneGetsADiff,
    HistoriesAreIgnored,
    VotesIgnoreHistories,
    AcknowledgementsOutliveTheirLink,
    CommitsAreAppliedBeforeTheyAreDurable,
    LostHistoriesVote,
    NewcomersElectEachOther,
    WipedMembersCount,
    LeadersWithoutADiskStay,
    DivergedMembersLead,
    StaleLearnersServe,
    JoiningLearnersQueueProposals,
    ChangesNeedOnlyTheOldQuorum,
    ChangesNeedOnlyTheNewQuorum,
    LeadersCountWhereTheyDoNotVote,
    JoiningVotersDoNotCount,
    ProposalsOvertakeAChange,
    RemovedLeadersGoOn,
    ElectionsIgnorePendingChanges,
    StaleChangesSurviveANewLeader,
    ConfigurationsInVotesAreIgnored,
    EveryLeaderInventsAVersion,
    WipedServersBecomeTheOnlyVoter,
    EveryChangeClosesTheLinks,
    ChangesEndWithTheirEpoch,
    AnyServerMayUseAnId,
    DuplicatesEvictEachOther,
    ClonesKeepTheIncarnation,
    FailedCandidatesKeepWinning,
    PromotedObserversDoNotVote,
    EarlyCommitsIgnoreTheLeadersDisk,
    EarlyCommitsIgnoreTheFollowersDisk,
    EarlyCommitsIgnoreChanges,
    EarlyCommitsOvertakeSyncs,
    EarlyCommitsAreTruncated,
    ClusterIdsAreIgnored,
    LeadersResignForForeignHistories,
    TransfersIgnoreTheTargetsLog,
    RoundsNeedNoQuorum,
    OneSuspicionDeposes,
    SuspicionsNeverLapse,
    DepositionsAreIgnored,
    LaterEpochsAreIgnored,
    DeafLeadersAreNotSuspected,
    OwnPausesCountAsSilence,
    ElectionsWaitForTheSuspect,
    TransfersWaitForASilentTarget,
    ObserversDialTheFormerLeader,
    SilentSynchronizationsLast,
    SilentMastersAreKept,
    RolledBackMembersCount,
    RollbacksEndAtTheFloor,
    VotersForgetTheirCommits,
    ImportsAreBelieved,
    UnsyncedCommitsAreDefended,
    DroppedMembersGoOn,
    RecoveredCopiesAreBelieved,

    // The server.
    ClientsFromTheFutureAreServed,
    EventsFollowAnswers,
    SessionsHaveManyOwners,
    ReadsOvertakeWrites,
    SyncsAreAnsweredAtOnce,
    PendingWorkWaitsForATimer,
    CoresReadBeforeTheyAreTold,
    MissedEventsAreForgotten,
    PersistentWatchesFireOnce,
    RecursiveWatchesStayAtTheTop,
    ReadsSeeTheWriteBehindThem,
    BoundsAreIgnored,
    NothingIsReaped,
    RefusedRequestsAreDropped,
    NobodyWaitsForCapacity,
    TheTreeIsFreeBeforeCoresAreTold,
    ReadOnlySessionsStay,
    CorruptFilesStay,
    CorruptLogsAreDeletedWithoutASnapshot,
    RequestsKeepTheirClientsNumbers,
    LostVotesAreNotSentAgain,
    ActivityIsLostOnTheWay,
    SessionsEndEarly,
    ClosingTakesTheNodesOfOthers,
    RecoveryKeepsTheOldTree,
    SlowLearnersPinTheLog,
    TheReserveIgnoresWaitingWrites,
    UncommittedWritesTakeTheReserve,
    BurstsCloseLinks,
    WritesPileUpOnAFullDisk,
    StreamsWaitForATimer,
    SessionsExpireDuringShutdown,
    SlicedReadsIgnoreChanges,
    FiltersIgnoreRecursiveWatches,
    PiggybackedWatchesMissChanges,
    PendingChangesAreNotStored,
    PendingChangesAreForgottenAtStartup,
    ChangesAreAppliedBeforeTheyAreActive,
    TheConfigNodeIsNotPublished,
    FormerMembersAreDialed,
    MembershipIsNotSyncedAtStartup,
    PendingAddressesAreNotDialed,
    OnlyNamesAreDialed,
    MisdirectedVotesAreCounted,
    StoredListsOutrankEdits,
    EditsNeedOnlyAQuorum,
    ForeignListsAreUsed,
    FilesOutrunAnUnsyncedLog,
    FuzzyRangesAreIgnored,
    TruncationKeepsAnAppliedTail,
    HeldWritesAreSentTwice,
    HeldWritesAreReordered,
    HeldPingsAreAnswered,
    HeldWatchesMissChanges,
    MovedSessionsAreResumed,
    MovesAreNotLogged,
    SyncsAskNoQuorum,
    ExpiriesAreToldEarly,
    SessionsExpireWithoutAQuorum,
    ZooKeeperMembersAreIgnored,
    ReportsAreConfirmedAtOnce,
    ExpiredSessionsAreConfirmed,
    SessionLeasesNeverEnd,
    FullTreesGrow,
    OutstandingGrowthIsIgnored,
    OnlyTheLeadersMemoryCounts,
    FullTreesRefuseEveryWrite,
    LocksHaveNoReserve,
    OneSessionTakesTheReserve,
    ObserversOutgrowTheirMemory,
    LinksHaveNoWindow,
    OnlyTheQuorumSlowsWriters,
    MastersIgnoreTheirObservers,
    PausedLeadersOrderWrites,
    LeasesDependOnTheTick,
}

#[cfg(not(feature = "mutations"))]
#[inline(always)]
pub const fn is_on(_: Mutation) -> bool {
    false
}

#[cfg(feature = "mutations")]
thread_local! {
    static ON: std::cell::Cell<Option<Mutation>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "mutations")]
pub fn is_on(mutation: Mutation) -> bool {
    ON.get() == Some(mutation)
}

/// Returns true if the state machines check their invariants after each step. They do not while a mutation is on, so
/// that it tests the checks of the simulator or the model checker.
pub fn checks_invariants() -> bool {
    #[cfg(feature = "mutations")]
    if ON.get().is_some() {
        return false;
    }
    cfg!(debug_assertions)
}

/// Turns on one mutation in this thread, or turns it off with `None`.
#[cfg(feature = "mutations")]
pub fn set(mutation: Option<Mutation>) {
    ON.set(mutation);
}
