//! Remembers which elected leaders have failed to establish themselves, so that a member can *pass over* them in its
//! next elections.
//!
//! Otherwise a server that can vote, but whose quorum port cannot be reached, wins every election. Each member decides
//! from what it has seen itself, so this works whatever that server does. It cannot cost a committed write: a member
//! still supports no history that is older than its own, and the winner still needs a quorum.
//!
//! A failure may have had another cause, and the election may need that candidate. So all failures are forgotten if the
//! other voters that answer are no quorum, or if they elect nobody.
//!
//! **Invariant**: no further candidate is passed over during an election.
//!
//! **Not here**: the votes ([`crate::election`]).

use crate::membership::Membership;
use corral_engine::mutation::{self, Mutation};
use corral_proto::ServerId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A candidate is passed over after this many failures.
const FAILURES_MAX: u8 = 2;

/// The failures since this member last served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Candidates {
    failures: BTreeMap<ServerId, u8>,
    /// While candidates are passed over: by when a quorum of the others must have answered.
    answers_by: Option<Duration>,
    /// And by when they must have elected a leader.
    elected_by: Option<Duration>,
    /// Since when the election has been [split](crate::election::Election::is_split).
    pub(crate) split_since: Option<Duration>,
}

impl Candidates {
    /// The leadership of `leader` has ended before this member served. If the failure `is_lasting`, one is enough.
    pub(crate) fn failed(&mut self, leader: ServerId, is_lasting: bool) {
        let failures = self.failures.entry(leader).or_default();
        *failures = if is_lasting { FAILURES_MAX } else { FAILURES_MAX.min(*failures + 1) };
    }

    fn is_passed_over(&self, id: ServerId) -> bool {
        self.failures.get(&id) == Some(&FAILURES_MAX) && !mutation::is_on(Mutation::FailedCandidatesKeepWinning)
    }

    /// An election begins, with these two deadlines. Returns the candidates that it passes over.
    pub(crate) fn begin(
        &mut self,
        membership: &Membership,
        answers_by: Duration,
        elected_by: Duration,
    ) -> BTreeSet<ServerId> {
        if !membership.is_quorum(|voter| !self.is_passed_over(voter)) {
            self.failures.clear();
        }

        let passed_over: BTreeSet<_> = membership.voters().filter(|voter| self.is_passed_over(*voter)).collect();
        let needs_deadlines = !passed_over.is_empty();
        self.answers_by = needs_deadlines.then_some(answers_by);
        self.elected_by = needs_deadlines.then_some(elected_by);
        passed_over
    }

    /// The earliest time at which [`Candidates::expire`] has something to do.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.answers_by.or(self.elected_by)
    }

    /// Returns true if the election must begin again with all candidates.
    pub(crate) fn expire(
        &mut self,
        now: Duration,
        membership: &Membership,
        has_answered: impl Fn(ServerId) -> bool,
    ) -> bool {
        let lacks_quorum = self.answers_by.take_if(|at| *at <= now).is_some()
            && !membership.is_quorum(|voter| has_answered(voter) && !self.is_passed_over(voter));
        let is_over = lacks_quorum || self.elected_by.is_some_and(|at| at <= now);
        if is_over {
            *self = Candidates::default();
        }
        is_over
    }
}
