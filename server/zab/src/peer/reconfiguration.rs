//! Every way in which a peer's membership changes, and the handover that follows if the change ends its role.
//!
//! A leader proposes a change ([`ZabPeer::reconfigure`]). A learner hears of one in a proposal, in `NEWLEADER`, in a
//! snapshot, or in a vote. [`crate::membership`] has the rules that these must follow.
//!
//! **Invariants**: a change is stored before any action that depends on it. Without
//! [`PeerOptions::reconfig`](super::PeerOptions), nothing changes.
//!
//! **Not here**: committing a change, and choosing the next leader ([`crate::leadership`]).

use super::{Role, ZabPeer};
use crate::action::{Action, PeerPort};
use crate::annex::Edit;
use crate::cause::ElectionCause;
use crate::configuration::Configuration;
use crate::coverage::Probe;
use crate::membership::Membership;
use crate::reconfig::{self, Refusal};
use crate::roster::Credentials;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::Notification;
use corral_proto::request::ReconfigRequest;
use corral_proto::{ErrorCode, ServerId, Zxid};
use std::sync::Arc;
use std::time::Duration;

/// A committed reconfiguration has changed the leader or this peer's role. The peer goes to the designated leader
/// without an election, but only after it has applied the change, so that the client which has requested it gets its
/// reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Handover {
    designated: ServerId,
    /// The transaction of the change, until it is applied.
    unapplied: Option<Zxid>,
    /// What the peer acknowledges before it leaves. Apache's leaders need the old quorum for all proposals that they
    /// have sent.
    proposed: Zxid,
}

impl ZabPeer {
    /// Checks a client's request on the leader, and returns the target configuration.
    pub fn check_reconfig(&self, request: &ReconfigRequest<'_>) -> Result<Configuration, Refusal> {
        let Some(rules) = self.options.reconfig else {
            return Err(Refusal::new(ErrorCode::ReconfigDisabled, "reconfigEnabled is false"));
        };
        let leadership = match self.leadership() {
            Some(leadership) if !self.options.is_standalone => leadership,
            _ => {
                return Err(Refusal::new(
                    ErrorCode::Unimplemented,
                    "a standalone server needs standaloneEnabled=false to grow",
                ));
            }
        };
        if self.membership.pending().is_some() {
            return Err(Refusal::new(ErrorCode::ReconfigInProgress, "another reconfiguration is in progress"));
        }

        let next = reconfig::requested(self.membership.committed(), request, rules)?;
        // Such a voter would acknowledge the change, and could still elect a leader of the old members afterwards.
        let votes = |id: &ServerId| self.membership.is_voter(*id) || next.ensemble().is_voter(*id);
        if let Some(voter) = leadership.static_learners().find(votes) {
            return Err(Refusal::new(ErrorCode::ReconfigDisabled, format!("server {voter} has reconfigEnabled=false")));
        }

        if !next.ensemble().is_quorum(|voter| leadership.can_acknowledge(voter)) {
            let missing = next.ensemble().voters().filter(|voter| !leadership.can_acknowledge(*voter));
            let missing = missing.map(|voter| voter.to_string()).collect::<Vec<_>>().join(", ");
            let why =
                format!("the new participants have no quorum, because these are not synchronized followers: {missing}");
            return Err(Refusal::new(ErrorCode::NewConfigNoQuorum, why));
        }
        Ok(next)
    }

    /// Begins a change that [`ZabPeer::check_reconfig`] has returned. Its version is the zxid that was assigned last.
    /// The driver must not write that transaction to the disk before it has stored the membership.
    pub fn reconfigure(&mut self, next: Configuration, out: &mut Vec<Action>) {
        assert!(
            self.membership.pending().is_none() && next.version() == self.epochs.last,
            "the change was checked and ordered"
        );
        assert!(next.version() > self.membership.version(), "a leader's epoch is newer than its configuration");
        self.set_membership(self.membership.with_pending(Some(Arc::new(next))), out);
    }

    /// Changes the membership, and tells the learners' state machine.
    fn set_membership(&mut self, membership: Membership, out: &mut Vec<Action>) {
        if let Some(leading) = self.role.leading_mut() {
            leading.leadership.set_membership(membership.clone());
        }
        self.store_membership(membership, out);
    }

    /// Changes the membership, if this is another one.
    pub(super) fn store_membership(&mut self, membership: Membership, out: &mut Vec<Action>) {
        if membership == self.membership {
            return;
        }

        let before = std::mem::replace(&mut self.membership, membership.clone());
        if before.version() < membership.version() {
            log_activation(self.options.me, before.committed(), membership.committed());
        }
        self.election.set_membership(membership.clone());
        out.push(Action::StoreMembership(membership));
    }

    /// Activates the configuration in a vote if it is newer, unless this peer has a leader that will tell it. An
    /// election starts again if the members are others. Returns false if the vote must be ignored.
    pub(super) fn learn_configuration(
        &mut self,
        now: Duration,
        from: ServerId,
        credentials: Option<&Credentials>,
        notification: &Notification<'_>,
        out: &mut Vec<Action>,
    ) -> bool {
        let is_open = matches!(self.role, Role::Looking)
            || self.leadership().is_some_and(|leadership| !leadership.is_established());
        if !is_open || mutation::is_on(Mutation::ConfigurationsInVotesAreIgnored) || self.options.reconfig.is_none() {
            return true;
        }

        let Some(text) = notification.config else { return true };
        let Some(version) = Configuration::version_in(text) else { return true };
        if version <= self.membership.version() || version < self.membership.version_floor() {
            return true;
        }
        let next = match Configuration::parse(text) {
            Ok(next) => Arc::new(next),
            Err(error) => {
                tracing::warn!("the configuration in the vote of server {from} is ignored: {error}");
                return true;
            }
        };

        let would_usurp = next.ensemble().is_quorum_alone(self.options.me)
            && !self.may_have_activated(&next, notification.vote.epoch, credentials);
        if would_usurp && !mutation::is_on(Mutation::WipedServersBecomeTheOnlyVoter) {
            if self.is_rejection_report_due(now) {
                tracing::warn!(
                    "configuration {:x} in the vote of server {from} is ignored: it makes this server a quorum by itself, but this server \
                     may not be the one that activated it. Stop it if it was replaced or is a copy. Otherwise keep its predecessor \
                     stopped, restore the newest data of any member, and put that configuration into its configuration file",
                    next.version().0
                );
            }
            // With weights, it would elect another voter, and get the configuration from that leader.
            return self.membership.ensemble().is_quorum_alone(self.options.me);
        }

        Probe::ConfigurationFromVote.hit();
        let restarts = !next.has_same_members(self.membership.committed()) || !matches!(self.role, Role::Looking);
        self.store_membership(self.membership.activated(&next), out);
        if restarts {
            self.start_election(
                now,
                ElectionCause::Reconfiguration,
                &format!("server {from} has a newer configuration"),
                out,
            );
        }
        true
    }

    /// No configuration becomes active without a member that is a quorum alone in it. Returns false if this server
    /// cannot be that member, because it has lost data, or is a clone or a predecessor. The configuration has come in a
    /// vote with this `epoch`.
    fn may_have_activated(&self, next: &Configuration, epoch: i64, theirs: Option<&Credentials>) -> bool {
        let me = self.options.me;
        let epochs = self.epochs;
        let is_displaced = self.credentials.clone().is_some_and(|mut own| {
            if let Some(theirs) = theirs {
                own.roster.merge(&theirs.roster);
            }
            own.roster.excludes(me, own.incarnation)
        });
        let has_change =
            epochs.last.max(Zxid::new(epochs.current, 0)) >= next.version() && i64::from(epochs.accepted) >= epoch;

        // An operator who restores the only voter also lists it as such.
        epochs.current > 0 && (has_change && !is_displaced || self.membership.ensemble().is_quorum_alone(me))
    }

    /// Adopts what a voter with the same edited members knows of the list that they replace. This member may have
    /// stored an older one or none, and that voter could not follow it otherwise.
    pub(super) fn learn_edit(&mut self, now: Duration, text: Option<&str>, edit: Edit, out: &mut Vec<Action>) {
        let own = &self.membership;
        let is_open =
            matches!(self.role, Role::Looking) && self.options.reconfig.is_some() && own.version() == Zxid::ZERO;
        let is_same =
            |text| Configuration::parse(text).is_ok_and(|theirs| **theirs.ensemble() == **own.committed().ensemble());
        if !is_open || edit.replaces <= own.version_floor() || !text.is_some_and(is_same) {
            return;
        }

        let pending = own.pending().filter(|pending| pending.version() > edit.replaces).cloned();
        let mut next = own.with_pending(pending).replacing(edit.replaces);
        if edit.needs_all {
            next = next.edited();
        }
        self.store_membership(next, out);
        self.start_election(now, ElectionCause::Reconfiguration, "the members are an edit of a newer list", out);
    }

    /// Replaces the wildcard in this member's own line by the host under which another member knows it. If this member
    /// is elected, its lines become the first version, and nobody can dial a wildcard.
    pub(super) fn learn_own_host(&mut self, text: Option<&str>, out: &mut Vec<Action>) {
        let me = self.options.me;
        let is_wanted = self.options.reconfig.is_some()
            && matches!(self.role, Role::Looking)
            && self.membership.latest().version() == Zxid::ZERO
            && self.membership.server(me).is_some_and(|own| own.is_wildcard() && own.addresses.len() == 1);

        if is_wanted
            && let Some(text) = text
            && let Ok(theirs) = Configuration::parse(text)
            && let Some(line) = theirs.servers().get(&me)
        {
            let membership =
                self.membership.with_hosts(|id, _| (id == me).then(|| line.addresses[0].quorum.host.clone()));
            self.store_membership(membership, out);
        }
    }

    /// The committed configuration as clients see it. A learner has its leader's text, because each member stores its
    /// own hosts in place of the wildcards that ZooKeeper publishes.
    pub fn published_configuration(&self) -> &Arc<Configuration> {
        if let Role::Following(following) = &self.role
            && let Some(received) = &following.received
            && received.version() == self.membership.version()
        {
            return received;
        }
        self.membership.committed()
    }

    /// A reconfiguration is about to be appended to this learner's log.
    pub(super) fn reconfiguration_proposed(
        &mut self,
        zxid: Zxid,
        text: &[u8],
        out: &mut Vec<Action>,
    ) -> Result<(), String> {
        if self.options.reconfig.is_none() {
            tracing::warn!(
                "transaction {zxid} reconfigures the ensemble, but this server keeps its members, because it has reconfigEnabled=false; \
                 set reconfigEnabled=true on all members"
            );
        } else if zxid > self.membership.version() {
            self.receive_change(Arc::new(parse(text)?.with_version(zxid)), out);
        }
        Ok(())
    }

    /// The snapshot of [`Action::Load`] has arrived, with this text in `/zookeeper/config`. It may contain changes that
    /// this peer will never be proposed.
    pub fn snapshot_arrived(&mut self, config: &[u8], out: &mut Vec<Action>) {
        if let Ok(configuration) = parse(config) {
            Probe::ConfigurationFromSnapshot.hit_if(configuration.version() > self.membership.latest().version());
            self.receive_change(Arc::new(configuration), out);
        }
    }

    /// Makes a configuration from the leader's history the pending one.
    fn receive_change(&mut self, next: Arc<Configuration>, out: &mut Vec<Action>) {
        let Role::Following(following) = &mut self.role else { return };
        let is_newest = following.received.as_ref().is_none_or(|received| received.version() <= next.version());
        // A leader establishes a version before the first change. So the changes from before that version belong to
        // another ensemble, whose backup was restored.
        let first = self.membership.pending().map_or(Zxid::new(following.learner.epoch(), 0), |first| first.version());
        let is_of_another_ensemble = self.membership.version() == Zxid::ZERO && next.version() < first;
        if self.options.reconfig.is_none()
            || next.version() <= self.membership.version()
            || !is_newest
            || is_of_another_ensemble
        {
            return;
        }

        // There is one change at a time, so the one before is committed.
        let membership = match following.received.replace(next.clone()) {
            Some(earlier) if earlier.version() < next.version() => {
                Probe::EarlierChangeActivated.hit_if(earlier.version() > self.membership.version());
                self.membership.activated(&earlier)
            }
            _ => self.membership.clone(),
        };
        self.set_membership(membership.with_pending(Some(next)), out);
    }

    /// `NEWLEADER` has come with this configuration. It supersedes the one in the history, but not a proposal of
    /// this leader.
    pub(super) fn leaders_configuration(&mut self, text: &[u8], out: &mut Vec<Action>) -> Result<(), String> {
        let Role::Following(following) = &mut self.role else { return Ok(()) };
        if self.options.reconfig.is_none() {
            following.ignores_configuration = true;
            let version = str::from_utf8(text).ok().and_then(Configuration::version_in);
            // An observer that the voters do not list, as in the first step of a migration, keeps its own list.
            let me = self.options.me;
            let is_unlisted = parse(text).is_ok_and(|leaders| !leaders.servers().contains_key(&me));
            let keeps_own_list = is_unlisted && self.membership.is_observer(me);
            if !keeps_own_list && version.is_some_and(|version| version > self.membership.version()) {
                tracing::warn!(
                    "the leader has a newer configuration, which this server ignores, because it has reconfigEnabled=false; set \
                     reconfigEnabled=true on all members"
                );
            }
            return Ok(());
        }

        let leaders = Arc::new(parse(text)?);
        let epoch = Zxid::new(following.learner.epoch(), 0);
        // A change of this epoch proves that the leader's history is committed, so an earlier change in it must be
        // activated first.
        if leaders.version() > epoch
            && following.received.as_ref().is_some_and(|received| received.version() < leaders.version())
        {
            self.receive_change(leaders.clone(), out);
        }

        let Role::Following(following) = &mut self.role else { return Ok(()) };
        let proposed = following.received.take().filter(|received| received.version() > epoch.max(leaders.version()));
        following.received = Some(proposed.unwrap_or(leaders));
        Ok(())
    }

    /// This learner has the leader's history. A pending change that the leader does not have is void.
    pub(super) fn adopt_leaders_membership(&mut self, out: &mut Vec<Action>) {
        let Role::Following(following) = &self.role else { return };
        let adopted = self.membership.with_pending(following.received.clone());
        let drops = adopted.latest().version() < self.membership.latest().version();
        if Probe::PendingChangeDropped.hit_if(drops) && mutation::is_on(Mutation::StaleChangesSurviveANewLeader) {
            return;
        }
        self.set_membership(adopted, out);
    }

    /// `UPTODATE` has come, so the leader's history is committed, and its configuration with it. Apache's leaders also
    /// put a change into `NEWLEADER` that they have only proposed. That one stays pending.
    pub(super) fn activate_leaders_configuration(&mut self, now: Duration, out: &mut Vec<Action>) {
        let Role::Following(following) = &self.role else { return };
        let committed = following.learner.committed().max(Zxid::new(following.learner.epoch(), 0));
        if let Some(next) = self.membership.pending().filter(|next| next.version() <= committed) {
            self.set_membership(self.membership.activated(next), out);
        }
        if Probe::RoleChangedDuringSync.hit_if(self.has_other_role()) {
            self.hand_over(now, self.election.vote().leader, out);
        }
    }

    /// The leader has committed the reconfiguration `zxid`, and names the leader of the new configuration.
    pub(super) fn reconfiguration_committed(
        &mut self,
        now: Duration,
        zxid: Zxid,
        designated: ServerId,
        out: &mut Vec<Action>,
    ) -> Result<(), String> {
        let Role::Following(following) = &mut self.role else { return Ok(()) };
        let is_new = following.activations.back().is_none_or(|(last, _)| *last < zxid) && zxid > self.committed;
        if is_new && self.options.has_observer_masters {
            following.activations.push_back((zxid, designated));
        }
        if self.options.reconfig.is_none() {
            return Ok(());
        }

        let proposed = following.learner.logged();
        let leader = self.election.vote().leader;
        // An observer that learns from a master may be wrong about the leader. The master closes the link if there is a
        // handover.
        let is_relayed = following.port == PeerPort::Observer;
        following.possible_handover = is_relayed.then_some(Handover { designated, unapplied: Some(zxid), proposed });
        let keeps_link = is_relayed || designated == leader && self.membership.keeps_leader(leader);

        match self.membership.pending().filter(|next| next.version() == zxid) {
            Some(next) => self.set_membership(self.membership.activated(next), out),
            None if zxid <= self.membership.version() => {}
            None => return Err(format!("the leader activates {zxid}, which is no reconfiguration")),
        }
        if !self.membership.ensemble().may_lead(designated) {
            return Err(format!("the leader designates server {designated}, which cannot lead the new configuration"));
        }

        if !keeps_link || self.has_other_role() || mutation::is_on(Mutation::EveryChangeClosesTheLinks) {
            if self.serving {
                self.plan_handover(designated, zxid, proposed);
            } else {
                self.hand_over(now, designated, out);
            }
        }
        Ok(())
    }

    /// Returns true if this learner has connected as a follower and is an observer now, or the other way round.
    fn has_other_role(&self) -> bool {
        self.learner().is_some_and(|(_, learner)| learner.is_observer() != self.membership.is_observer(self.options.me))
    }

    /// Goes to the `designated` leader once the change `zxid` is applied, and everything up to `proposed` is durable.
    pub(super) fn plan_handover(&mut self, designated: ServerId, zxid: Zxid, proposed: Zxid) {
        self.handover = Some(Handover { designated, unapplied: Some(zxid), proposed });
    }

    /// Everything up to `upto` is applied, which a handover may be waiting for.
    pub(super) fn record_applied_change(&mut self, upto: Zxid) {
        if let Some(handover) = &mut self.handover {
            handover.unapplied.take_if(|zxid| *zxid <= upto);
        }
        if let Role::Following(following) = &mut self.role {
            following.possible_handover.take_if(|handover| handover.unapplied <= Some(upto));
        }
    }

    /// The link to the leader has ended. Returns true if that belongs to a handover, for which this peer has all that
    /// it needs.
    pub(super) fn awaits_handover(&mut self) -> bool {
        if let Role::Following(following) = &mut self.role {
            let possible = following.possible_handover.take();
            if self.serving && self.handover.is_none() {
                self.handover = possible;
            }
        }
        self.handover.is_some()
    }

    pub(super) fn hand_over_if_due(&mut self, now: Duration, out: &mut Vec<Action>) {
        if let Some(handover) = self.handover
            && handover.unapplied.is_none()
            && handover.proposed <= self.durable
        {
            self.hand_over(now, handover.designated, out);
        }
    }

    pub(super) fn hand_over(&mut self, now: Duration, designated: ServerId, out: &mut Vec<Action>) {
        let cause = if self.succession.timeout.is_some() {
            "the leadership is transferred"
        } else {
            "a reconfiguration has changed the roles"
        };
        let why = format!("{cause}, and server {designated} is the designated leader");
        tracing::info!("{why}");

        // The learners must still get the activation or the designation, which may be queued.
        if let Some(leadership) = self.learner_master() {
            for link in leadership.served() {
                out.push(Action::Drop(link, why.clone()));
            }
        }
        self.cause = ElectionCause::NotEstablished;
        self.leave(now, Some(designated), &why, out);
    }
}

fn parse(text: &[u8]) -> Result<Configuration, String> {
    let text = str::from_utf8(text).map_err(|_| "the leader's configuration is not UTF-8")?;
    Configuration::parse(text).map_err(|error| format!("the leader's configuration is invalid: {error}"))
}

fn log_activation(me: ServerId, before: &Configuration, after: &Configuration) {
    let version = after.version().0;
    tracing::info!("configuration {version:x} is active: {}", after.lines().join(", "));
    if before.servers().contains_key(&me) && !after.servers().contains_key(&me) {
        match before.version() {
            Zxid::ZERO => tracing::warn!(
                "this server is not in configuration {version:x}. It follows without a vote until a reconfiguration adds it"
            ),
            _ => tracing::warn!(
                "this server was removed from the ensemble by configuration {version:x}. It follows without a vote, and can be stopped"
            ),
        }
    }
}
