//! Repeats an election after which all voters are connected to the leader, but too few of them count for a quorum.
//!
//! A member without data counts only if it has itself heard from all voters in the election
//! ([`crate::election::Election::may_count`]). The leader cannot know whom its followers hear by now, so it starts a
//! new election: the first one at once, and further ones with a backoff.
//!
//! **Invariant**: neither the leader nor a member without data passes over a candidate for this reason
//! ([`crate::candidates`]), because that candidate may be the only one with data.
//!
//! **Not here**: who counts ([`crate::election`]).

use super::{PeerOptions, Role, ZabPeer};
use crate::action::Action;
use crate::cause::ElectionCause;
use crate::election::Election;
use crate::ensemble::list;
use crate::leadership::Leadership;
use std::time::Duration;

/// The backoff between the elections that this member has repeated since it last served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backoff {
    pause: Duration,
    until: Duration,
}

impl Backoff {
    /// Begins the next pause. It doubles up to one tick, because the ensemble is down until an election succeeds.
    fn extend(&mut self, now: Duration, options: &PeerOptions) {
        self.pause = (self.pause * 2).max(options.election_timeouts.repeat_min).min(options.tick);
        self.until = now + self.pause;
    }
}

impl ZabPeer {
    /// When this leader repeats its election. `None` unless it has to.
    pub(super) fn repetition_deadline(&self) -> Option<Duration> {
        self.leadership().is_some_and(Leadership::needs_full_election).then_some(self.backoff.until)
    }

    pub(super) fn repeat_election_if_due(&mut self, now: Duration, out: &mut Vec<Action>) {
        if self.repetition_deadline().is_some_and(|at| at <= now) {
            self.backoff.extend(now, &self.options);
            let why = "all voters are connected, but too few count for a quorum, so the election is repeated. A \
                       server without data counts only if it has heard from all voters; if this recurs, see the \
                       followers' logs";
            self.start_election(now, ElectionCause::NotEstablished, why, out);
        }
    }

    /// Returns true if the current role may end only because the election is repeated.
    pub(super) fn expects_repetition(&self) -> bool {
        match &self.role {
            Role::Leading(leading) => leading.leadership.needs_full_election(),
            // It may count itself, while other members without data do not.
            Role::Following(following) => {
                self.epochs.current == 0 && self.election.vote().epoch > 0 && following.learner.awaits_synchronization()
            }
            _ => false,
        }
    }
}

/// Explains in the log why a member without data does not count for its leader's quorum.
pub(super) fn newcomer_hint(election: &Election) -> String {
    let cause = if election.was_complete() {
        "All voters took part in the election, but not all have shown that; see their logs".to_owned()
    } else {
        let unheard = list(election.unheard_voters(), " or server ");
        format!(
            "It has not heard from server {unheard} in the election; if this recurs, check that it runs, and that \
             the two can reach each other's election ports"
        )
    };
    format!(
        ". This server has no data, and its disk may have been replaced, so it does not count for a quorum until \
         all voters have shown it that they have no newer data than the leader. {cause}. If a voter is permanently \
         lost, create a file named initialize in dataDir, and restart this server"
    )
}
