//! Mutations: deliberate violations of the central rule of each protocol, to test whether the checks find them.
//!
//! They exist only in the tests of this crate, and only in the thread that called `set`. Elsewhere [`is_on`] is the
//! constant `false`. ZAB has its own (`corral_engine::mutation`).
//!
//! **Not here**: the checks.

/// A violated rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// 2PC: the coordinator commits when a majority votes yes.
    MajoritiesCommit,
    /// 3PC: the coordinator commits without the pre-commit.
    PreCommitIsSkipped,
    /// Paxos: a proposer proposes its own value although another may be chosen already.
    AcceptedValuesAreIgnored,
    /// Paxos: an acceptor accepts proposals older than its promise.
    PromisesAreBroken,
    /// Raft: a leader commits an entry of an earlier term as soon as a majority has it.
    EarlierTermsAreCounted,
    /// Raft: a member votes for candidates whose log lacks entries of its own.
    ShorterLogsWin,
}

#[cfg(not(test))]
pub const fn is_on(_: Mutation) -> bool {
    false
}

#[cfg(test)]
pub use switch::{is_on, set};

#[cfg(test)]
mod switch {
    use super::Mutation;
    use std::cell::Cell;

    thread_local! {
        static ON: Cell<Option<Mutation>> = const { Cell::new(None) };
    }

    /// Turns on one mutation in this thread, or turns it off with `None`.
    pub fn set(mutation: Option<Mutation>) {
        ON.set(mutation);
    }

    pub fn is_on(mutation: Mutation) -> bool {
        ON.get() == Some(mutation)
    }
}
