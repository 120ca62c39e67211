//! A peer's credentials: it shows them to its leader or checks those of its learners, and spreads every change of its
//! roster.
//!
//! **Invariant**: the driver stores changed credentials before it carries out any further action
//! ([`ZabPeer::take_credentials`]).
//!
//! **Not here**: the rules ([`crate::roster`]), and a leader's decisions (`crate::fencing`).

use super::leading::Leading;
use super::recovery::first_epoch_after;
use super::{Role, ZabPeer};
use crate::action::{Action, PeerPort};
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::dialect::{Claim, Dialect, Notice, Sighting};
use crate::election::BootstrapPolicy;
use crate::fencing::{Context, Decision, Fencing, Foreign, REPORT_TICKS};
use crate::floors::Floors;
use crate::leadership::LinkId;
use crate::lineage::{Lineage, Loss};
use crate::message::Message;
use crate::roster::{Credentials, Roster};
use corral_engine::history::session_secret::SessionSecret;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::LearnerInfo;
use corral_proto::{ServerId, Zxid};
use std::net::SocketAddr;
use std::time::Duration;

/// The exchange of credentials on the link to a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Exchange {
    /// The leader has sent credentials, so it understands notices.
    pub(super) is_mutual: bool,
    /// The credentials that the leader was sent last.
    pub(super) sent: Option<Credentials>,
    /// No further sighting is forwarded before this time.
    next_sighting: Duration,
    /// The newest lineage that the leader has sent.
    leaders_lineage: Lineage,
    /// This learner has adopted the leader's epoch.
    pub(super) has_leaders_history: bool,
    /// The leader has sent floors, so it knows of the session secret.
    pub(super) has_progress: bool,
    /// The leader's history may lack a write that this learner knows to be committed.
    is_rejected: bool,
    /// It was sent a snapshot for that.
    pub(super) is_replaced: bool,
}

impl ZabPeer {
    /// Gives a new peer its credentials. Without them it trusts every server id, as ZooKeeper does.
    pub fn identify(&mut self, credentials: Credentials) {
        if let Some(cluster_id) = credentials.cluster_id() {
            tracing::info!("the cluster id is {cluster_id}");
        }
        self.credentials = Some(credentials);
        self.has_new_credentials = true;
        self.begin_recovery();
    }

    /// Lets a restored or copied server take its id without the other voters, because the operator says that they are
    /// lost. This has no effect on any other server, and ends with the first synchronization.
    pub fn declare_seeded(&mut self) {
        let history = (self.epochs.current, self.epochs.last);
        if let Some(own) = &mut self.credentials {
            own.is_seeded = own.is_joining(self.options.me, history) && !self.is_lost;
        }
    }

    pub fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }

    /// The credentials, if they have changed since the last call. The driver must make them durable before it carries
    /// out the actions that it has been given, and append them to its votes ([`crate::VoteAnnex`]).
    pub fn take_credentials(&mut self) -> Option<Credentials> {
        if !self.has_new_credentials {
            return None;
        }
        self.has_new_credentials = false;
        self.credentials.clone()
    }

    pub fn duplicates(&self) -> u64 {
        self.duplicates
    }

    pub fn foreign_servers(&self) -> u64 {
        self.foreign_servers
    }

    /// Returns true if this learner has a cluster id, and its leader has shown the same one.
    pub fn shares_cluster_id_with_leader(&self) -> bool {
        let Role::Following(following) = &self.role else { return false };
        let own = self.credentials.as_ref().and_then(Credentials::cluster_id);
        own.is_some() && own == following.exchange.leaders_lineage.stored_id()
    }

    /// What this learner would lose to its leader's snapshot of `end`, or to a truncation there. The driver knows that
    /// its history is `committed` up to that zxid.
    pub fn loss(&self, committed: Zxid, end: Zxid) -> Loss {
        let unknown = Lineage::default();
        let own = self.credentials.as_ref().map_or(&unknown, |own| &own.lineage);
        let leaders = match &self.role {
            Role::Following(following) => &following.exchange.leaders_lineage,
            _ => &unknown,
        };
        own.loss(committed, self.epochs.last, leaders, end)
    }

    /// The election port has found that the process at `rival` uses the id of the one at `incumbent`. It may be a
    /// clone.
    pub fn found_duplicate(
        &mut self,
        now: Duration,
        id: ServerId,
        [incumbent, rival]: [SocketAddr; 2],
        out: &mut Vec<Action>,
    ) {
        self.report_duplicate(id, Some(incumbent), rival);
        if let Some(incarnation) = self.credentials.as_ref().and_then(|own| own.roster.appointed(id)) {
            self.sight(now, Sighting { incarnation, ..Sighting::new(id, None, rival) }, out);
        }
    }

    /// Reports that the process at `rival` uses the id of the one at `incumbent`, or else that of this server.
    fn report_duplicate(&mut self, id: ServerId, incumbent: Option<SocketAddr>, rival: SocketAddr) {
        Probe::DuplicateReported.hit();
        self.duplicates += 1;

        let own = self.membership.server(id).map_or(String::new(), |spec| format!("{} ", spec.addresses[0].quorum));
        let incumbent = incumbent.map_or(format!("{own}(this server)"), |address| address.to_string());
        tracing::error!(
            "duplicate server id: {incumbent} and {rival} both claim to be server {id}. Only the first one takes part. Stop the \
             one that is not meant to be server {id}"
        );
    }

    /// What this peer tells a leader about itself.
    pub(super) fn claim(&self) -> Option<Claim> {
        let credentials = self.credentials.clone()?;
        let counts_without_data = self.options.newcomer == BootstrapPolicy::IsNew;
        Some(Claim {
            // A member that has lost its history votes without one.
            history: if self.is_lost { Default::default() } else { (self.epochs.current, self.epochs.last) },
            is_declared_new: counts_without_data && self.epochs.current == 0 || credentials.is_seeded,
            floors: (self.options.dialect == Dialect::Corral).then(|| self.floors().clone()),
            waives_floor: counts_without_data,
            credentials,
        })
    }

    /// Changes the credentials, and tells the leader.
    pub(super) fn change_credentials(&mut self, out: &mut Vec<Action>, change: impl FnOnce(&mut Credentials)) {
        let Some(own) = &mut self.credentials else { return };
        let before = own.clone();
        change(own);
        own.was_holder |= own.roster.is_holder(self.options.me, own.incarnation);

        Probe::IncarnationRenewed.hit_if(own.incarnation != before.incarnation);
        if own.is_displaced(self.options.me) && !before.is_displaced(self.options.me) {
            tracing::warn!(
                "another server has taken over as server {}, so this one does not count for a quorum. Stop it if it was replaced \
                 or is a copy",
                self.options.me
            );
        }
        if before.cluster_id().is_none()
            && let Some(cluster_id) = own.cluster_id()
        {
            tracing::info!("the cluster id is {cluster_id}");
        }

        self.has_new_credentials |= *own != before;
        if let Role::Following(following) = &mut self.role
            && following.exchange.is_mutual
            && following.exchange.sent.as_ref() != Some(own)
        {
            following.exchange.sent = Some(own.clone());
            out.push(Action::Send(following.link, Notice::Credentials(own.clone()).to_message()));
        }
    }

    /// Returns true, and reports it, if a vote has another cluster id. Servers with contradictory rosters cannot count
    /// each other, so they share no election either, but one may join the other's leader.
    pub(super) fn rejects_as_foreign(
        &mut self,
        now: Duration,
        seen: Sighting,
        theirs: &Credentials,
        is_looking: bool,
    ) -> bool {
        let Some(own) = &self.credentials else { return false };
        let evidence = match Foreign::by_cluster_id(own, theirs) {
            Some(evidence) => evidence,
            None if !is_looking || !own.contradicts(theirs) => return false,
            None if self.serving => return true,
            None => Foreign::Roster,
        };

        self.report_rejected_vote(now, seen, evidence);
        true
    }

    pub(super) fn report_rejected_vote(&mut self, now: Duration, seen: Sighting, evidence: Foreign) {
        if self.is_rejection_report_due(now) {
            self.report_foreign(seen, evidence);
        }
    }

    /// Returns true at most once in [`REPORT_TICKS`], because votes are repeated.
    pub(super) fn is_rejection_report_due(&mut self, now: Duration) -> bool {
        let is_due = self.next_rejection_report <= now;
        if is_due {
            self.next_rejection_report = now + self.options.tick * REPORT_TICKS;
        }
        is_due
    }

    fn report_foreign(&mut self, Sighting { id, address, .. }: Sighting, evidence: Foreign) {
        Probe::ForeignServerRefused.hit();
        self.foreign_servers += 1;
        tracing::error!("server {id} at {address} is refused: {evidence}");
    }

    /// Takes the roster in a vote.
    pub(super) fn learn_roster(&mut self, now: Duration, theirs: &Credentials, out: &mut Vec<Action>) {
        self.change_credentials(out, |own| own.roster.merge(&theirs.roster));

        self.review_applicants(now, out);
    }

    /// Tells the leader of a process that is looking for one, because the leader knows whether that id is in use.
    pub(super) fn sight(&mut self, now: Duration, seen: Sighting, out: &mut Vec<Action>) {
        if let Role::Following(following) = &mut self.role
            && following.exchange.is_mutual
            && following.exchange.next_sighting <= now
        {
            following.exchange.next_sighting = now + self.options.tick / 2;
            out.push(Action::Send(following.link, Notice::Sighting(seen).to_message()));
        }
        self.fence(now, out, |fencing, context| fencing.sight(context, seen));
    }

    /// A cluster id describes a history, so it goes when that is replaced. Only a voter keeps its own, because the
    /// voters agree on one without the observers and the removed servers.
    fn keeps_cluster_id(&self) -> bool {
        let Role::Following(following) = &self.role else { return true };
        self.membership.is_voter(self.options.me) && !following.exchange.is_replaced && !following.learner.is_observer()
    }

    /// This learner adopts its leader's epoch, and with it its lineage. A leader without credentials has admitted it
    /// without a record, so it makes one.
    pub(super) fn record_synchronization(&mut self, out: &mut Vec<Action>) {
        let keeps_id = self.keeps_cluster_id();
        let Role::Following(following) = &mut self.role else { return };
        following.exchange.has_leaders_history = true;
        let lineage = following.exchange.leaders_lineage.clone();
        let is_unrecorded = following.port == PeerPort::Quorum && !following.exchange.is_mutual;

        if following.exchange.is_rejected {
            self.progress.shared.floors = Floors::default();
        }
        // That leader, and perhaps other members, could not verify the passwords.
        if !following.exchange.has_progress {
            let inactive = self.progress.shared.secret.map(|secret| SessionSecret { is_active: false, ..secret });
            self.progress.set_secret(inactive);
        }

        let me = self.options.me;
        let epoch = self.epochs.accepted;
        self.change_credentials(out, |own| {
            own.lineage.adopt(&lineage, keeps_id);
            if is_unrecorded && !own.roster.is_holder(me, own.incarnation) {
                own.roster.record_implicit_appointment(me, own.incarnation, epoch);
            }
        });
    }

    /// This leader has established `epoch`.
    pub(super) fn record_established(&mut self, epoch: u32, out: &mut Vec<Action>) {
        let previous = self.epochs.last;
        self.change_credentials(out, |own| own.lineage.establish(epoch, own.process, previous));
    }

    /// Handles the packets that concern server ids, and returns any other.
    #[inline]
    pub(super) fn screen(
        &mut self,
        now: Duration,
        link: LinkId,
        message: Message,
        out: &mut Vec<Action>,
    ) -> Option<Message> {
        if self.credentials.is_none() {
            return Some(message);
        }
        if let Some(notice) = Notice::of(&message) {
            self.on_notice(now, link, notice, out);
            return None;
        }

        match message.kind {
            PacketKind::FollowerInfo | PacketKind::ObserverInfo if !self.is_link_to_leader(link) => {
                let Ok(LearnerInfo { sid, .. }) = LearnerInfo::decode(message.bytes()) else { return Some(message) };
                if self.role.leading_mut()?.fencing.is_new(link) {
                    self.fence(now, out, |fencing, context| fencing.apply(context, link, sid, message));
                } else {
                    self.drop_learner(now, link, "it has repeated its first packet".to_owned(), out);
                }
                None
            }
            PacketKind::AckEpoch => {
                let is_valid = self.fence(now, out, |fencing, context| fencing.check_history(context, link, &message));
                (is_valid != Some(false)).then_some(message)
            }
            _ => Some(message),
        }
    }

    fn on_notice(&mut self, now: Duration, link: LinkId, notice: Notice, out: &mut Vec<Action>) {
        let me = self.options.me;
        let is_rejected = match notice {
            Notice::Progress(theirs) => return self.on_progress(now, link, theirs, out),
            Notice::Credentials(ref theirs) => self.objection_to(self.election.vote().leader, theirs).is_some(),
            _ => false,
        };

        match &mut self.role {
            Role::Following(following) if following.link == link => {
                following.exchange.is_mutual = true;
                // A leader of the last release does not check this itself.
                if is_rejected && following.learner.is_in_discovery() {
                    following.exchange.is_rejected = true;
                    following.learner = following.learner.clone().with_lost_history();
                }
                if let Notice::Credentials(leaders) = &notice {
                    following.exchange.leaders_lineage.clone_from(&leaders.lineage);
                }

                let has_leaders_history = following.exchange.has_leaders_history;
                let keeps_id = self.keeps_cluster_id();
                let is_empty = self.epochs.last == Zxid::ZERO;
                self.change_credentials(out, |own| match notice {
                    Notice::Credentials(leaders) => {
                        own.roster.merge(&leaders.roster);
                        if has_leaders_history {
                            own.lineage.adopt(&leaders.lineage, keeps_id);
                        } else if is_empty {
                            // After a crash, this member could lead with restored data that it has received in full.
                            own.lineage.restore = leaders.lineage.restore;
                        }
                    }
                    // It remembers that it was a holder, because it may be a host that was replaced.
                    Notice::Reset => own.roster = Roster::default(),
                    Notice::Renew(renewal) => own.renew(me, renewal),
                    Notice::Sighting(_) | Notice::Observer(..) | Notice::Progress(_) => {}
                });
            }
            _ => {
                self.fence(now, out, |fencing, context| match notice {
                    Notice::Credentials(credentials) => fencing.update(context, link, credentials),
                    Notice::Sighting(seen) => fencing.sight(context, seen),
                    Notice::Observer(id, claim) => fencing.report(id, claim),
                    Notice::Renew(_) | Notice::Reset | Notice::Progress(_) => {}
                });
            }
        }
    }

    /// Admits the learners that need not wait any longer.
    pub(super) fn review_applicants(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.fence(now, out, |_, _| ());
    }

    /// Runs a `step` of identity fencing, if this peer serves learners, and acts on all decisions that are due.
    fn fence<R>(
        &mut self,
        now: Duration,
        out: &mut Vec<Action>,
        step: impl FnOnce(&mut Fencing, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let mut own = self.claim()?;
        let membership = self.membership.clone();
        let me = self.options.me;
        let tick = self.options.tick;
        let is_leader = self.leadership().is_some();
        let Leading { leadership, timeouts, fencing, may_skip_epochs, .. } = self.role.leading_mut()?;
        let mut context = Context {
            me,
            own: &mut own,
            is_leader,
            membership: &membership,
            leadership,
            last_seen: &|link| timeouts.last_seen(link),
            now,
            tick,
            decisions: Vec::new(),
        };

        let result = step(fencing, &mut context);
        fencing.review(&mut context);

        let skips_epochs = *may_skip_epochs && leadership.epoch().is_none() && fencing.may_lack_writes(&context);
        let mut decisions = context.decisions;
        let least_epoch = if skips_epochs { first_epoch_after(self.epochs.current) } else { 0 };
        leadership.set_least_epoch(self.least_epoch.max(least_epoch));

        // The leadership must see a learner's new link before it loses the old one, or it may give up for lack of a
        // quorum.
        decisions.sort_by_key(|decision| matches!(decision, Decision::Close(..)));
        if let Some(floors) = own.floors {
            self.progress.shared.floors = floors;
        }
        self.change_credentials(out, |credentials| *credentials = own.credentials);
        self.act_on_decisions(now, decisions, out);
        Some(result)
    }

    fn act_on_decisions(&mut self, now: Duration, decisions: Vec<Decision>, out: &mut Vec<Action>) {
        for decision in decisions {
            match decision {
                Decision::Admit(link, first) => {
                    // The learner must have the secret before it serves.
                    if self.role.leading().is_some_and(|leading| leading.fencing.takes_progress(link)) {
                        self.send_progress(link, out);
                    }
                    self.lead(now, out, |leading, actions| leading.leadership.on_message(link, first, actions));
                }
                Decision::Send(link, notice) => out.push(Action::Send(link, notice.to_message())),
                Decision::Report(notice) => {
                    if let Role::Following(following) = &self.role
                        && following.exchange.is_mutual
                    {
                        out.push(Action::Send(following.link, notice.to_message()));
                    }
                }
                Decision::Close(link, why) => self.drop_learner(now, link, why, out),
                Decision::Foreign(seen, evidence) => self.report_foreign(seen, evidence),
                Decision::RolledBack(id, history) => self.report_rollback(id, history),
                Decision::Yield(why) => {
                    if self.role.leading_mut().is_some_and(|leading| leading.timeouts.is_connect_grace_over(now)) {
                        self.candidates.failed(self.options.me, true);
                        self.start_election(now, ElectionCause::NotEstablished, &why, out);
                        break;
                    }
                }
                Decision::Forget(id) => self.lead(now, out, |leading, _| leading.leadership.forget(id)),
                Decision::Duplicate(rival, incumbent) => self.report_duplicate(rival.id, incumbent, rival.address),
            }
        }
    }
}
