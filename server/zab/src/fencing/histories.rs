//! Compares histories with [floors](crate::floors): finds the voters that have gone back in time (R9), the candidates
//! that lack a committed write (R10), and the leaders that may lack one.
//!
//! **Invariant**: before a voter that has gone back in time is synchronized, the roster records it like a replaced
//! one. An interrupted synchronization could otherwise lift it over its floor, but not to all that it has acknowledged.
//!
//! **Not here**: when a replaced voter counts (`super`), and the votes (`crate::peer`).

use super::{Claim, Context, Decision, Fencing, Foreign, State};
use crate::ensemble::Ensemble;
use crate::floors::Floors;
use crate::leadership::LinkId;
use crate::roster::{Credentials, History};
use corral_engine::mutation::{self, Mutation};
use corral_proto::ServerId;
use std::collections::BTreeMap;

impl Claim {
    /// Why this server, which is `me`, does not support the history of a `candidate` that ranks above its own.
    pub(crate) fn objection(
        &self,
        me: ServerId,
        voters: &Ensemble,
        (id, candidate): (ServerId, &Credentials),
    ) -> Option<Foreign> {
        if !self.has_commits_to_defend(me, voters) {
            return None;
        }
        if self.is_missing_from(me, voters, candidate) {
            return Some(Foreign::Fork);
        }

        // A member has no lineage either after a ZooKeeper leader, but it holds its id.
        let is_stranger = !candidate.was_holder
            && !candidate.is_seeded
            && self.credentials.roster.has_unfenced_predecessor(id, candidate.incarnation)
            && !mutation::is_on(Mutation::ImportsAreBelieved);
        let needs_proof = is_stranger || candidate.lineage.is_full();
        (needs_proof && !candidate.lineage.reaches(self.history.0)).then_some(Foreign::Unproven)
    }

    /// Returns true if the history of `other` provably lacks what this server, which is `me`, knows to be committed.
    fn is_missing_from(&self, me: ServerId, voters: &Ensemble, other: &Credentials) -> bool {
        let committed = self.floors.as_ref().map(|floors| floors.commit_point(me, self.history, voters));
        other.lineage.lacks_commits_of(&self.credentials.lineage, committed.unwrap_or_default())
    }

    /// Returns true if a later epoch of this history has begun without the transaction of `floor`. A follower gets the
    /// lineage of its epoch only after it has adopted that epoch, so the end of its log counts, too, if a power cut can
    /// explain it.
    fn has_gone_on_without(&self, (epoch, committed): History) -> bool {
        let ends_before = self.history.0 > epoch && self.history.1 < committed;
        self.credentials.lineage.skips(committed)
            || ends_before && self.floors.as_ref().is_some_and(Floors::has_unsynced)
    }

    /// A recovery takes the latest history of the survivors, whatever the others have.
    fn has_commits_to_defend(&self, me: ServerId, voters: &Ensemble) -> bool {
        self.history.0 > 0
            && voters.is_voter(me)
            && self.credentials.survivors.is_empty()
            && !mutation::is_on(Mutation::VotersForgetTheirCommits)
    }
}

impl Context<'_> {
    fn floor(&self, id: ServerId) -> History {
        self.own.floors.as_ref().map(|floors| floors.of(id)).unwrap_or_default()
    }

    /// A floor does not count if the ensemble has gone on without it, as after a power cut with `forceSync=no`.
    fn is_below_floor(&self, id: ServerId, claim: &Claim) -> bool {
        let floor = self.floor(id);
        claim.history < floor
            && !self.own.has_gone_on_without(floor)
            && !mutation::is_on(Mutation::RolledBackMembersCount)
    }

    /// Returns true if the server with this `claim` has everything that was acknowledged under `id`, as far as is
    /// known.
    pub(super) fn has_history_of(&self, id: ServerId, claim: &Claim) -> bool {
        claim.has_history_of(id, self.roster()) && (claim.waives_floor || !self.is_below_floor(id, claim))
    }

    /// Returns true if this leader and voter `id` cannot both be right about what is committed.
    pub(super) fn conflicts_with(&self, id: ServerId, claim: &Claim) -> bool {
        let voters = self.membership.ensemble();
        let is_missing_there = if claim.history > self.own.history {
            self.own.objection(self.me, voters, (id, &claim.credentials)).is_some()
        } else {
            self.own.is_missing_from(self.me, voters, &claim.credentials)
        };
        self.own.has_commits_to_defend(self.me, voters)
            && claim.history.0 > 0
            && (is_missing_there || claim.objection(id, voters, (self.me, &self.own.credentials)).is_some())
    }

    /// Takes the floors of voter `id` if its history is a part of this leader's.
    pub(super) fn merge_floors(&mut self, id: ServerId, claim: &Claim) {
        let is_shared = claim.history <= self.own.history && !self.conflicts_with(id, claim);
        if is_shared
            && self.membership.is_voter(id)
            && let (Some(own), Some(theirs)) = (&mut self.own.floors, &claim.floors)
        {
            own.merge(theirs, |id| self.membership.server(id).is_some());
        }
    }
}

impl Fencing {
    /// Reports the voters that have gone back in time, and records those that are about to be synchronized.
    pub(super) fn find_rollbacks(&mut self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) {
        let is_established = context.leadership.is_established();
        // A claim describes the time of the connection, and the floor of a learner that serves soon passes it.
        let applicants = incumbents.values().map(|link| &self.applicants[link]);
        let learners = applicants.filter(|applicant| !is_established || applicant.state != State::Admitted);
        let claims = learners.filter_map(|applicant| Some((applicant.id, applicant.claim.as_ref()?)));

        let has_gone_back = |(id, claim): &(ServerId, &Claim)| {
            claim.history.0 > 0
                && context.is_below_floor(*id, claim)
                && context.membership.is_voter(*id)
                && context.roster().is_holder(*id, claim.credentials.incarnation)
        };
        let found = claims.chain([(context.me, &*context.own)]).filter(has_gone_back);
        let found: Vec<_> = found.map(|(id, claim)| (id, claim.history, claim.waives_floor)).collect();

        if is_established {
            let has_caught_up = |id| incumbents.get(&id).is_some_and(|link| context.leadership.is_synchronized(*link));
            self.rolled_back.retain(|id, _| !has_caught_up(*id));
        }
        for (id, history, waives_floor) in found {
            // Otherwise it has not caught up since it was replaced, or since its last rollback.
            if context.roster().is_past_predecessors(id, context.floor(id))
                && self.rolled_back.get(&id).is_none_or(|(known, _)| *known != history)
            {
                self.rolled_back.insert(id, (history, false));
            }
            // The first packet of an abandoned link may arrive late, so an established leader waits for the second one.
            if !is_established {
                self.report_rollback(context, id, history);
            }

            let may_be_admitted = is_established || waives_floor || self.can_fence(context, incumbents, id);
            if may_be_admitted && !mutation::is_on(Mutation::RollbacksEndAtTheFloor) {
                let position = context.replaced_at(id);
                context.own.credentials.roster.confirm(id, Some(position));
            }
        }
    }

    /// Reports once that voter `id` has gone back in time, if it was found to have done so with this `history`.
    pub(super) fn report_rollback(&mut self, context: &mut Context<'_>, id: ServerId, history: History) {
        if let Some((known, is_reported)) = self.rolled_back.get_mut(&id)
            && *known == history
            && !std::mem::replace(is_reported, true)
        {
            context.decisions.push(Decision::RolledBack(id, history));
        }
    }

    /// Returns true if a quorum consists of voters that are absent or lack their history. They may have committed
    /// writes that this leader lacks, in epochs that it does not know.
    pub(crate) fn may_lack_writes(&self, context: &Context<'_>) -> bool {
        let is_intact = |id, claim: &Claim| {
            claim.history.0 > 0
                && !claim.is_declared_new
                && !context.is_below_floor(id, claim)
                && context.roster().covers_predecessors(id, claim.history)
        };
        let mut admitted = BTreeMap::new();
        for (link, applicant) in &self.applicants {
            if applicant.state == State::Admitted {
                admitted.insert(applicant.id, *link);
            }
        }
        let voters = context.membership.ensemble();
        voters.is_quorum(|id| !self.is_connected_with(context, &admitted, id, |claim| is_intact(id, claim)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::Zxid;

    /// Regression: such a leader truncated an intact voter after a power cut, and then took it for an old disk.
    #[test]
    fn a_later_epoch_voids_a_floor_before_the_lineage_records_it() {
        let floor = (6, Zxid::new(6, 9));
        for (epoch, last, unsynced, expected) in [(7, 8, 1, true), (7, 8, 0, false), (7, 9, 1, false), (6, 8, 1, false)]
        {
            let credentials = Credentials::new(1, None);
            let history = (epoch, Zxid::new(6, last));
            let floors = Some(Floors::parse(&format!("1:6:600000009:{unsynced}")));
            let claim = Claim { credentials, history, is_declared_new: false, floors, waives_floor: false };
            assert_eq!(claim.has_gone_on_without(floor), expected, "{history:?}");
        }
    }
}
