//! Deliberate bugs in the protocol, with which tests check that the simulator and the model checker find them.
//!
//! Without the feature `mutations`, which no released program has, [`is_on`] is the constant `false`.
//!
//! **Not here**: the list of the simulator's mutations. The server has it, and switches these on by the same names.
//! It lacks [`Mutation::TransfersIgnoreTheTargetsLog`], which loses no write, and which only the model checker finds.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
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
pub(crate) fn checks_invariants() -> bool {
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
