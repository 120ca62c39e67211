//! Mutations: deliberate protocol bugs, to test whether the tests find them.
//!
//! Each mutation is one place in the code that does the wrong thing while the mutation is on. This is
//! possible only in builds with the feature `mutations`, which tests enable and no released server has, and
//! only in the thread that called `set`. In all other builds [`is_on`] is the constant `false`.
//!
//! **Not here**: the checks that find the bugs (the simulator, and `tests/interleavings`).

macro_rules! mutations {
    (zab: [$($zab:ident,)*] engine: [$($engine:ident,)*] server: [$($name:ident,)*]) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutation {
            $($zab,)* $($engine,)* $($name,)*
        }

        impl Mutation {
            pub const ALL: &[Mutation] = &[$(Mutation::$zab,)* $(Mutation::$engine,)* $(Mutation::$name,)*];

            /// The protocol's name for this mutation, if the bug is in the protocol.
            pub fn in_zab(self) -> Option<corral_zab::mutation::Mutation> {
                match self {
                    $(Mutation::$zab => Some(corral_zab::mutation::Mutation::$zab),)*
                    _ => None,
                }
            }

            /// The engine's name for this mutation, if the bug is in the engine.
            pub fn in_engine(self) -> Option<corral_engine::mutation::Mutation> {
                match self {
                    $(Mutation::$engine => Some(corral_engine::mutation::Mutation::$engine),)*
                    _ => None,
                }
            }
        }
    };
}

mutations! {
    zab: [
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
        RoundsNeedNoQuorum,
        ClusterIdsAreIgnored,
        LeadersResignForForeignHistories,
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
    ]
    engine: [
        TruncationNeedsNoProof,
        PaddingIsNotCharged,
        ShutdownLeavesALogGap,
        SnapshotsEndWithAnEpoch,
    ]
    server: [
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
    ]
}

impl Mutation {
    /// Mutations that show only while several cores run at once. The simulator runs one turn after the other, so
    /// these have a test of their own (`tests/interleavings`).
    pub const BETWEEN_CORES: [Mutation; 3] = [
        Mutation::RefusedRequestsAreDropped,
        Mutation::NobodyWaitsForCapacity,
        Mutation::TheTreeIsFreeBeforeCoresAreTold,
    ];
}

#[cfg(not(feature = "mutations"))]
#[inline(always)]
pub const fn is_on(_: Mutation) -> bool {
    false
}

#[cfg(feature = "mutations")]
pub use switch::{is_on, set};

#[cfg(feature = "mutations")]
mod switch {
    use super::Mutation;
    use std::cell::Cell;

    thread_local! {
        static ON: Cell<Option<Mutation>> = const { Cell::new(None) };
    }

    /// Turns on one mutation in this thread, or turns it off with `None`.
    pub fn set(mutation: Option<Mutation>) {
        corral_engine::mutation::set(mutation.and_then(Mutation::in_engine));
        corral_zab::mutation::set(mutation.and_then(Mutation::in_zab));
        ON.set(mutation);
    }

    pub fn is_on(mutation: Mutation) -> bool {
        ON.get() == Some(mutation)
    }
}
