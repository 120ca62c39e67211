//! What a peer concludes from the histories of other servers: whom it does not vote for (R10), who has gone back in
//! time (R9), and whether it has been replaced itself.
//!
//! **Not here**: the comparisons (`crate::fencing`), and the answer of a survivor ([`crate::retirement`]).

use super::{Role, ZabPeer};
use crate::action::Action;
use crate::cause::ElectionCause;
use crate::configuration::Configuration;
use crate::coverage::Probe;
use crate::dialect::Sighting;
use crate::fencing::Foreign;
use crate::retirement::Retirement;
use crate::roster::{Credentials, History};
use crate::server_spec::ServerSpec;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::{Notification, PeerState};
use corral_proto::{ServerId, Zxid};
use std::time::Duration;

impl ZabPeer {
    /// Why this peer does not support the history of server `id`, if that ranks above its own.
    pub(super) fn objection_to(&self, id: ServerId, candidate: &Credentials) -> Option<Foreign> {
        self.claim()?.objection(self.options.me, self.membership.ensemble(), (id, candidate))
    }

    /// Judges the sender of a vote. Returns true if it stands for election with a history that this peer rejects.
    pub(super) fn rejects_candidate(
        &mut self,
        now: Duration,
        seen: Sighting,
        theirs: Option<&Credentials>,
        notification: &Notification<'_>,
        out: &mut Vec<Action>,
    ) -> bool {
        let vote = notification.vote;
        let is_rival =
            vote.leader == seen.id && (vote.epoch, vote.zxid) > (self.epochs.current.into(), self.epochs.last);
        let objection = theirs.filter(|_| is_rival).and_then(|theirs| self.objection_to(seen.id, theirs));
        self.election.set_rejected(seen.id, objection.is_some());
        let Some(evidence) = objection else { return false };

        Probe::CandidateRejected.hit();
        if !self.serving {
            self.report_rejected_vote(now, seen, evidence);
        }
        if matches!(self.role, Role::Looking) && self.election.vote().leader == seen.id {
            let why = format!("this server has voted for server {} before it knew its history", seen.id);
            self.start_election(now, ElectionCause::History, &why, out);
        }
        true
    }

    /// Passes over the candidate of this peer if other voters have kept it from winning for a tick. They may know that
    /// it lacks a write, and need this peer to elect another.
    pub(super) fn end_split_election(&mut self, now: Duration, out: &mut Vec<Action>) {
        if !matches!(self.role, Role::Looking) || !self.election.is_split() {
            self.candidates.split_since = None;
        } else if now >= *self.candidates.split_since.get_or_insert(now) + self.options.tick {
            let leader = self.election.vote().leader;
            self.candidates.split_since = None;
            self.candidates.failed(leader, true);
            let why = format!("too many voters do not vote for server {leader}; see their logs");
            self.start_election(now, ElectionCause::NotEstablished, &why, out);
        }
    }

    pub(super) fn report_rollback(&mut self, id: ServerId, (epoch, last): History) {
        Probe::RollbackFound.hit();
        self.rollbacks += 1;
        let (floor_epoch, committed) = self.floors().of(id);
        tracing::error!(
            "server {id} has gone back in time: it has epoch {epoch} and {last}, but it had epoch {floor_epoch} and had \
             synced {committed}. Its volume may have been restored from a snapshot. Like an empty server, it does not \
             help to elect a leader until it is synchronized, so start all other voters"
        );
    }

    /// How often this peer has found, as a leader, that a voter has gone back in time.
    pub fn rollbacks(&self) -> u64 {
        self.rollbacks
    }

    /// The member `from`, which this peer has dialled, says that it has survived a disaster recovery.
    pub fn on_retirement(&mut self, now: Duration, from: ServerId, news: Retirement, out: &mut Vec<Action>) {
        let own_id = self.credentials.as_ref().and_then(|own| own.lineage.stored_id());
        if own_id != Some(news.cluster_id) || mutation::is_on(Mutation::DroppedMembersGoOn) {
            return;
        }

        if news.history >= self.floors().of(from) || mutation::is_on(Mutation::RecoveredCopiesAreBelieved) {
            out.push(Action::Retire(format!("server {from} was recovered from the loss of a quorum without it")));
        } else if self.is_rejection_report_due(now) {
            self.foreign_servers += 1;
            tracing::error!(
                "server {from} was recovered from an older copy of its data, and serves as another ensemble. This \
                 server goes on, because that may be a test. Stop one of the two sides"
            );
        }
    }

    /// Retires an only voter that has begun empty, if a vote shows that it has the place of a member of a larger
    /// ensemble. It has then been started on a new disk, with the configuration from which that ensemble has grown.
    pub(super) fn retire_if_outgrown(
        &self,
        from: ServerId,
        theirs: &Credentials,
        notification: &Notification<'_>,
        out: &mut Vec<Action>,
    ) -> bool {
        let me = self.options.me;
        let Some(own) = self.credentials.as_ref().filter(|_| self.membership.ensemble().is_alone(me)) else {
            return false;
        };

        let address_in = |list: &Configuration| list.servers().get(&me).map(ServerSpec::election_endpoints);
        let has_this_address = |text| {
            Configuration::parse(text)
                .is_ok_and(|theirs| address_in(&theirs) == address_in(self.membership.committed()))
        };
        // Until it serves, it can still adopt their configuration, and join them.
        let is_outgrown = (self.serving || self.options.reconfig.is_none())
            && notification.state != PeerState::Looking
            && own.roster.knows_only(me)
            && own.lineage.restore.is_none()
            && (own.lineage.has_begun_empty() || self.epochs.last == Zxid::ZERO)
            && theirs.roster.excludes(me, own.incarnation)
            && notification.config.is_some_and(has_this_address);
        if is_outgrown {
            let why = format!("it has begun empty and alone, but the ensemble of server {from} lists it as a member");
            out.push(Action::Retire(why));
        }
        is_outgrown
    }
}
