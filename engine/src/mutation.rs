//! Deliberate bugs in the engine, with which tests check that the simulator finds them.
//!
//! Without the feature `mutations`, which no released program has, [`is_on`] is the constant `false`.
//!
//! **Not here**: the list of all mutations. The server has it, and switches these on by the same names.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A truncation deletes snapshots without proving that the rest reaches its target.
    TruncationNeedsNoProof,
    /// The padding of a batch is charged to no record.
    PaddingIsNotCharged,
    /// A shutdown skips the deletion of old segments, and still recycles newer ones.
    ShutdownLeavesALogGap,
    /// The fuzzy range of a snapshot ends with the beginning of an epoch.
    SnapshotsEndWithAnEpoch,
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

/// Turns on one mutation in this thread, or turns it off with `None`.
#[cfg(feature = "mutations")]
pub fn set(mutation: Option<Mutation>) {
    ON.set(mutation);
}
