//! Keeps out the servers whose history is not this ensemble's, and gives the ensemble the [cluster id](crate::lineage)
//! by which most of them are recognized.
//!
//! A leader resigns for a voter that has promised a later epoch, because that voter could not rejoin otherwise. But if
//! the voter also has a later *history*, it would win the election. No member has one while a quorum follows this
//! leader, so that server is foreign, or else this leader is about to find that it was deposed.
//!
//! **Invariant**: a refused server gets no id, no epoch and no data, and its roster is not merged. Foreign data
//! that is not refused is replaced like any stale history, once its server has forgotten its roster.

use super::{Applicant, Claim, Context, Decision, Fencing, Notice, State};
use crate::leadership::LinkId;
use crate::roster::{Credentials, History, IDS_MAX};
use corral_engine::history::cluster_id::ClusterId;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::Vote;
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeMap;
use std::fmt;

/// The refused servers then have the only copies of the data.
const IF_VOTERS_WERE_LOST: &str =
    "If all voters were replaced by empty ones, stop them, and run `corral-tool ensemble recover` on the observers";

const ENDS_THE_WAIT: &str = "Start the other voters. If they elect no leader, stop the server that has the wrong data, \
                             and give it empty directories";

/// The evidence that a server has foreign data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Foreign {
    ClusterId {
        own: ClusterId,
        theirs: ClusterId,
    },
    /// It is an observer with this id, whose history is not a part of the leader's. One of the two ids is unconfirmed.
    NewVoters(ClusterId),
    LaterHistory(History),
    /// One of the two histories lacks a committed part of the other.
    Fork,
    /// Nothing shows that its history continues this one.
    Unproven,
    Roster,
}

impl Foreign {
    pub(crate) fn by_cluster_id(own: &Credentials, theirs: &Credentials) -> Option<Foreign> {
        if mutation::is_on(Mutation::ClusterIdsAreIgnored) {
            return None;
        }
        own.lineage.conflict_with(&theirs.lineage).map(|(own, theirs)| Foreign::ClusterId { own, theirs })
    }
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Foreign::ClusterId { own, theirs } => write!(
                f,
                "it has the data of another ensemble, with the cluster id {theirs} instead of {own}. Stop whichever \
                 of the two servers has the wrong volume or backup, and give it empty directories. {IF_VOTERS_WERE_LOST}"
            ),
            Foreign::NewVoters(theirs) => write!(
                f,
                "it has the data of the ensemble with the cluster id {theirs}, which these voters lack. \
                 {IF_VOTERS_WERE_LOST}; otherwise give it empty directories"
            ),
            Foreign::Roster => write!(
                f,
                "it knows none of the members that this server knows, so one of the two has an outdated or foreign \
                 volume. Start the other voters, and give that one empty directories if it does not join them. \
                 {IF_VOTERS_WERE_LOST}"
            ),
            Foreign::LaterHistory((epoch, last)) => write!(
                f,
                "it has a later history than the leader that a quorum follows (epoch {epoch}, up to {last}), so its \
                 data is from another ensemble, from a clone, or from before a restore. Stop it, and give it empty \
                 directories. {IF_VOTERS_WERE_LOST}"
            ),
            Foreign::Fork => write!(
                f,
                "it lacks writes that this server knows to be committed, so one of the two has the data of a clone, or \
                 has served without the other's writes. {ENDS_THE_WAIT}"
            ),
            Foreign::Unproven => write!(
                f,
                "it has a later history, but cannot show that it contains this server's, so it may have imported data \
                 or that of a clone. {ENDS_THE_WAIT}"
            ),
        }
    }
}

impl Context<'_> {
    /// Returns true if the roster in this `claim` could displace this ensemble's members.
    pub(super) fn has_foreign_roster(&self, claim: &Claim) -> bool {
        let own = &self.own.credentials;
        let theirs = &claim.credentials;
        // A leader without a quorum may be the one that has forked.
        let has_forked = self.leadership.is_established() && theirs.lineage.has_forked_from(&own.lineage);
        let mut merged = own.roster.clone();
        merged.merge(&theirs.roster);
        has_forked && merged != own.roster || own.contradicts(theirs)
    }
}

impl Applicant {
    /// Returns true if it waits for an established leader that it cannot follow.
    pub(super) fn has_promised_later_epoch(&self, context: &Context<'_>) -> bool {
        let State::Waiting(first, _) = &self.state else { return false };
        context.is_leader && context.leadership.is_established() && first.zxid.epoch() > context.own.history.0
    }

    /// Returns its confirmed or proposed cluster id if it is an observer, and this server has another one or none. The
    /// voters may then have been replaced by empty ones, and the observers have the only copies of the data.
    pub(super) fn unknown_cluster_id(&self, context: &Context<'_>) -> Option<ClusterId> {
        let theirs = self.claim.as_ref()?.credentials.lineage.stored_id()?;
        let is_unknown = context.own.credentials.lineage.stored_id() != Some(theirs);
        (is_unknown && !context.membership.is_voter(self.id)).then_some(theirs)
    }

    /// Refuses this server if it waits and has foreign data.
    pub(super) fn refuse_if_foreign(&mut self, context: &Context<'_>) {
        if matches!(self.state, State::Waiting(..))
            && let Some(evidence) = self.evidence(context)
        {
            self.refuse(context, evidence);
        }
    }

    pub(super) fn refuse(&mut self, context: &Context<'_>, evidence: Foreign) {
        self.state = State::Refused;
        self.unreported = Some((evidence, context.now + context.tick));
    }

    fn evidence(&self, context: &Context<'_>) -> Option<Foreign> {
        if let Some(claim) = &self.claim
            && let Some(evidence) = Foreign::by_cluster_id(&context.own.credentials, &claim.credentials)
        {
            return Some(evidence);
        }
        if let Some(theirs) = self.unknown_cluster_id(context)
            && let Some(Claim { credentials, history: (_, last), .. }) = &self.claim
            && credentials.lineage.is_missing_from(&context.own.credentials.lineage, *last)
        {
            return Some(Foreign::NewVoters(theirs));
        }
        if !self.has_promised_later_epoch(context) || mutation::is_on(Mutation::LeadersResignForForeignHistories) {
            return None;
        }

        // A learner's history ends with the start of this epoch if it was sent a snapshot before the first write.
        let (epoch, last) = context.own.history;
        let newest = (epoch, last.max(Zxid::new(epoch, 0)));
        self.history.filter(|history| *history > newest).map(Foreign::LaterHistory)
    }
}

impl Fencing {
    /// A voter without credentials looks for a leader. Its first packet will not show its history, but it votes for
    /// none that is older than its own.
    pub(crate) fn record_vote(&mut self, voter: ServerId, vote: Vote) {
        if self.voted_histories.len() < IDS_MAX {
            self.voted_histories.insert(voter, (vote.epoch.try_into().unwrap_or(0), vote.zxid));
        }
    }

    /// Refuses the foreign servers. Each is reported when a quorum has shown since that it still follows this leader.
    pub(super) fn refuse_foreign(&mut self, context: &mut Context<'_>) {
        for (link, applicant) in &mut self.applicants {
            applicant.refuse_if_foreign(context);

            if context.leadership.is_established() && std::mem::take(&mut applicant.needs_reset) {
                // A later history keeps its roster, which keeps it out of elections. It is refused when it returns.
                if applicant.history.is_some_and(|(epoch, _)| epoch <= context.own.history.0) {
                    context.decisions.push(Decision::Send(*link, Notice::Reset));
                }
                let why = format!("server {} has the roster of another history", applicant.id);
                context.decisions.push(Decision::Close(*link, why));
            } else if let Some((evidence, since)) = applicant.unreported
                && (matches!(evidence, Foreign::ClusterId { .. } | Foreign::NewVoters(_))
                    || context.leadership.has_quorum_on(|link| (context.last_seen)(link) >= since))
            {
                applicant.unreported = None;
                context.decisions.push(Decision::Foreign(applicant.sighting(), evidence));
            }
        }
    }

    /// Proposes a cluster id if this established leader has none, and confirms it when all voters have stored it.
    pub(super) fn agree_on_cluster_id(&self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) {
        let own = &mut context.own.credentials;
        if !context.is_leader || !context.leadership.is_established() || own.cluster_id().is_some() {
            return;
        }

        // Only a synchronized learner has this history, and so can tell its id.
        let claim_of = |id| {
            let link = incumbents.get(&id).filter(|link| context.leadership.is_synchronized(**link))?;
            self.applicants[link].claim.as_ref()
        };
        let learners = || context.membership.voters().filter_map(claim_of);
        let proposal = learners()
            .find_map(|claim| claim.credentials.cluster_id())
            .or(own.lineage.proposed_id)
            .or_else(|| learners().find_map(|claim| claim.credentials.lineage.proposed_id))
            .unwrap_or(ClusterId(own.process));
        own.lineage.proposed_id = Some(proposal);

        let has_stored = |claim: &Claim| claim.credentials.lineage.stored_id() == Some(proposal);
        if context.membership.voters().all(|id| id == context.me || claim_of(id).is_some_and(has_stored)) {
            own.lineage.cluster_id = Some(proposal);
        }
    }
}
