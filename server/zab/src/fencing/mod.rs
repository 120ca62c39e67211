//! Identity fencing: decides which of the servers that connect to a leader may use their ids. It defers a learner's
//! first packet until then, so [`Leadership`] never sees two servers with one id. [`crate::roster`] explains why the
//! reassignment of an id is safe.
//!
//! Of several links with one id, the *incumbent* is the appointed one, or else the oldest. The others wait until its
//! link ends. So a duplicate cannot evict a working member, and a restarted member takes over as soon as its dead link
//! is noticed.
//!
//! A voter's id is reassigned at once if its holder is unknown, as in a new or just upgraded ensemble, or if the
//! operator has declared the server new. An observer master keeps the links stable, and reports its observers to the
//! leader, because they may be promoted.
//!
//! **Invariant**: no voter is admitted while the leader, or a voter that it counts, is not the confirmed holder of its
//! id. So a member that knows of a reassignment never completes a quorum with the old server.
//!
//! **Not here**: the packets ([`crate::dialect`]), edited voters (`edits`), servers with foreign data (`foreign`),
//! floors (`histories`), and the learner's side (`crate::peer`).

mod edits;
mod foreign;
mod histories;

pub(crate) use foreign::Foreign;

use crate::coverage::Probe;
use crate::dialect::{Claim, Notice, Promise, Sighting};
use crate::ensemble::{Ensemble, list};
use crate::leadership::{Leadership, LinkId};
use crate::membership::Membership;
use crate::message::Message;
use crate::roster::{Credentials, History, IDS_MAX, Incarnation, Renewal, Roster};
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The address of a peer whose driver has not told it.
pub const UNKNOWN_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A duplicate, or an observer that does not hold its id, is reported again after this many ticks.
pub(crate) const REPORT_TICKS: u32 = 30;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Give the leadership this first packet.
    Admit(LinkId, Message),
    Send(LinkId, Notice),
    /// Send this to the leader of this observer master.
    Report(Notice),
    Close(LinkId, String),
    /// What the previous holder of this id has promised and acknowledged no longer counts.
    Forget(ServerId),
    /// Report that this process and the one at this address use one id. Without an address, the other one is this
    /// server.
    Duplicate(Sighting, Option<SocketAddr>),
    /// Report that this process is refused.
    Foreign(Sighting, Foreign),
    /// Report that this voter has returned with this history, which is below its floor.
    RolledBack(ServerId, History),
    /// Let one of the former voters lead instead, for this reason.
    Yield(String),
}

/// What the decisions depend on, and the credentials that they change.
pub(crate) struct Context<'a> {
    pub(crate) me: ServerId,
    pub(crate) own: &'a mut Claim,
    /// False on an observer master.
    pub(crate) is_leader: bool,
    pub(crate) membership: &'a Membership,
    pub(crate) leadership: &'a Leadership,
    /// When something last arrived on a link.
    pub(crate) last_seen: &'a dyn Fn(LinkId) -> Duration,
    pub(crate) now: Duration,
    pub(crate) tick: Duration,
    pub(crate) decisions: Vec<Decision>,
}

impl Context<'_> {
    fn roster(&self) -> &Roster {
        &self.own.credentials.roster
    }

    /// The newest transaction that this leader, or a server with this id, may have committed.
    fn committed_as(&self, id: ServerId) -> Option<Zxid> {
        self.leadership.possibly_committed_by(id).or(self.leadership.last_committed())
    }

    /// What a server must reach to have all that its predecessor as `id` may have acknowledged.
    fn replaced_at(&self, id: ServerId) -> History {
        let (epoch, last) = self.own.history;
        (epoch, if self.leadership.is_established() { self.committed_as(id).unwrap_or_default() } else { last })
    }

    /// Takes the roster of server `id` if it is a voter. Any other may be left over from an earlier ensemble.
    fn merge(&mut self, id: ServerId, theirs: &Credentials) {
        if self.membership.is_voter(id) {
            self.own.credentials.roster.merge(&theirs.roster);
        }
    }

    /// Returns true if every quorum in which `id` may take part has another voter for which `has` is true. An id that
    /// is a quorum by itself cannot be fenced. An observer may be promoted, so it is fenced in the present quorums.
    fn fences(&self, id: ServerId, has: impl Fn(ServerId) -> bool) -> bool {
        let is_exempt = if self.membership.ensemble().is_quorum_alone(id) {
            // The new server must take part in an election first, in which it checks that it may be that member.
            id == self.me || !self.leadership.is_established()
        } else {
            // In an earlier epoch, the old holder may have activated the pending change, and it may be leading alone.
            self.leadership.is_established()
        };

        self.membership.configurations().all(|configuration| {
            let voters = configuration.ensemble();
            self.membership.is_voter(id) && !voters.is_voter(id)
                || is_exempt && voters.is_quorum_alone(id)
                || !voters.is_quorum(|voter| voter == id || !has(voter))
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum State {
    /// Its first packet is deferred. A warning is due at this time.
    Waiting(Message, Option<Duration>),
    Admitted,
    /// It has foreign data, or that of a replaced server. The link times out, which slows its retries.
    Refused,
}

/// A learner that has sent its first packet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Applicant {
    id: ServerId,
    address: SocketAddr,
    /// `None` for ZooKeeper.
    claim: Option<Claim>,
    /// The history in its claim, or else in its last vote.
    history: Option<History>,
    /// Why it is refused, until that is reported. A quorum must have been heard after this time.
    unreported: Option<(Foreign, Duration)>,
    /// It is refused only until this leader is established, and can make it forget its roster.
    needs_reset: bool,
    state: State,
    /// It has waited for another process with its id, which may only be frozen.
    was_rival: bool,
    /// An observer master does not report it before this time.
    next_report: Duration,
    /// The credentials that it was sent last.
    sent: Option<Credentials>,
    /// Without a claim, until it is recorded: the end of its history, and that of the leader's when it connected.
    unrecorded: Option<(Zxid, Option<Zxid>)>,
    /// Another process has used its id. That is a duplicate if both are alive after this time.
    contested_from: Option<Duration>,
}

impl Applicant {
    fn sighting(&self) -> Sighting {
        Sighting::new(self.id, self.claim.as_ref().map(|claim| &claim.credentials), self.address)
    }
}

/// The servers that have connected to a leader or an observer master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Fencing {
    addresses: BTreeMap<LinkId, SocketAddr>,
    applicants: BTreeMap<LinkId, Applicant>,
    /// The observers that masters have reported, until they hold their ids.
    reported: BTreeMap<ServerId, Claim>,
    voted_histories: BTreeMap<ServerId, History>,
    /// The ids whose links have ended.
    departed: BTreeSet<ServerId>,
    has_recorded_voters: bool,
    /// The voters that have gone back in time, each with what it had, and whether that was reported.
    rolled_back: BTreeMap<ServerId, (History, bool)>,
    /// The incarnation whose promise and acknowledgements the leadership has for each voter. These outlive a link.
    counted: BTreeMap<ServerId, Incarnation>,
    /// [`Applicant::contested_from`] for this server.
    contested_from: Option<Duration>,
}

impl Fencing {
    pub(crate) fn connected(&mut self, link: LinkId, address: SocketAddr) {
        self.addresses.insert(link, address);
    }

    pub(crate) fn disconnected(&mut self, link: LinkId) {
        self.addresses.remove(&link);
        if let Some(applicant) = self.applicants.remove(&link)
            && self.departed.len() < IDS_MAX
        {
            self.departed.insert(applicant.id);
        }
    }

    /// Returns true if a server with this id has connected, and none is connected any more.
    pub(crate) fn has_left(&self, id: ServerId) -> bool {
        self.departed.contains(&id) && self.applicants.values().all(|applicant| applicant.id != id)
    }

    /// What was queued on a link has been discarded.
    pub(crate) fn resend(&mut self, link: LinkId) {
        if let Some(applicant) = self.applicants.get_mut(&link) {
            applicant.sent = None;
        }
    }

    pub(crate) fn is_new(&self, link: LinkId) -> bool {
        self.addresses.contains_key(&link)
    }

    pub(crate) fn has_claim(&self, link: LinkId) -> bool {
        self.applicants.get(&link).is_some_and(|applicant| applicant.claim.is_some())
    }

    /// Returns true if the learner on `link` takes [`Notice::Progress`].
    pub(crate) fn takes_progress(&self, link: LinkId) -> bool {
        self.applicants
            .get(&link)
            .and_then(|applicant| applicant.claim.as_ref())
            .is_some_and(|claim| claim.floors.is_some())
    }

    /// Returns true if the learner on `link` came empty or as a replacement, so that it could not help to elect a
    /// leader.
    pub(crate) fn lacks_history(&self, link: LinkId) -> bool {
        let Some(applicant) = self.applicants.get(&link) else { return false };
        match &applicant.claim {
            Some(claim) => !claim.has_history_of(applicant.id, &claim.credentials.roster),
            None => applicant.unrecorded.is_some_and(|(last, _)| last == Zxid::ZERO),
        }
    }

    /// Takes the first packet of a link, in which the learner says that it is server `id`.
    pub(crate) fn apply(&mut self, context: &mut Context<'_>, link: LinkId, id: ServerId, first: Message) {
        let Some(address) = self.addresses.remove(&link) else { return };
        let claim = Claim::of(&first);
        let history = claim.as_ref().map(|claim| claim.history).or(self.voted_histories.remove(&id));
        let state = State::Waiting(first, Some(context.now + context.tick));
        let mut new = Applicant {
            id,
            address,
            claim,
            history,
            unreported: None,
            needs_reset: false,
            state,
            was_rival: false,
            next_report: Duration::ZERO,
            sent: None,
            unrecorded: None,
            contested_from: None,
        };

        if history.is_none() && context.membership.is_voter(id) && new.has_promised_later_epoch(context) {
            let why = format!("server {id} has promised a later epoch, and must vote again to show its history");
            context.decisions.push(Decision::Close(link, why));
            return;
        }

        // Only an established leader has a lineage to compare with.
        if context.is_leader && !context.leadership.is_established() && new.unknown_cluster_id(context).is_some() {
            let why =
                format!("server {id} has an unknown cluster id, and must wait until a quorum follows this leader");
            context.decisions.push(Decision::Close(link, why));
            return;
        }

        new.refuse_if_foreign(context);
        if let Some(claim) = &new.claim
            && new.state != State::Refused
        {
            if context.has_foreign_roster(claim) {
                new.refuse(context, Foreign::Roster);
                new.needs_reset = true;
            } else if !context.leadership.is_established() && context.conflicts_with(id, claim) {
                // Only a quorum without it can overrule it.
                new.refuse(context, Foreign::Fork);
                new.needs_reset = true;
            } else {
                context.merge(id, &claim.credentials);
                context.merge_floors(id, claim);
            }
        }

        self.applicants.retain(|older, old| {
            // A clone of a running VM has the same process number, and servers behind NAT have the same address.
            let is_same = old.sighting().process == new.sighting().process && old.address.ip() == address.ip();
            let is_superseded = old.id == id && (is_same || mutation::is_on(Mutation::DuplicatesEvictEachOther));
            if is_superseded {
                context.decisions.push(Decision::Close(*older, format!("server {id} has reconnected")));
            }
            !is_superseded
        });
        self.applicants.insert(link, new);
    }

    /// The learner on `link` has stored these credentials.
    pub(crate) fn update(&mut self, context: &mut Context<'_>, link: LinkId, credentials: Credentials) {
        if let Some(Applicant { id, claim: Some(claim), state, .. }) = self.applicants.get_mut(&link)
            && *state != State::Refused
        {
            context.merge(*id, &credentials);
            claim.credentials = credentials;
        }
    }

    /// An observer master has admitted this observer.
    pub(crate) fn report(&mut self, id: ServerId, claim: Claim) {
        if self.reported.len() < IDS_MAX {
            self.reported.insert(id, claim);
        }
    }

    /// Checks the history in the `ACKEPOCH` of a learner without credentials. Returns false if the packet must be
    /// ignored.
    pub(crate) fn check_history(&mut self, context: &mut Context<'_>, link: LinkId, ack: &Message) -> bool {
        if !context.is_leader {
            return true;
        }
        if let Some(Applicant { id, claim: Some(claim), .. }) = self.applicants.get(&link) {
            self.report_rollback(context, *id, claim.history);
        }
        let Some(Applicant { id, address, claim: None, state, unrecorded, .. }) = self.applicants.get_mut(&link) else {
            return true;
        };

        let last = Promise::of(ack).log_end.unwrap_or(ack.zxid);
        if context.membership.is_voter(*id) && context.roster().is_predecessor(*id, last) {
            tracing::error!(
                "server {id} at {address} is refused: its data ends with {last}, which is from before server {id} was replaced. \
                 Stop it; or if it is meant to be server {id}, give it empty directories"
            );
            *state = State::Refused;
            return false;
        }

        *unrecorded = Some((last, context.committed_as(*id)));
        true
    }

    /// The link that speaks for each id.
    fn incumbents(&self, context: &Context<'_>) -> BTreeMap<ServerId, LinkId> {
        let mut all: Vec<_> = self.applicants.iter().collect();
        all.retain(|(_, applicant)| applicant.state != State::Refused && applicant.id != context.me);
        all.sort_by_key(|(link, applicant)| {
            let is_appointed = context.roster().appointed(applicant.id) == Some(applicant.sighting().incarnation);
            (is_appointed && context.is_leader, applicant.state == State::Admitted, Reverse(**link))
        });

        // The last link of an id stays in the map.
        all.into_iter().map(|(link, applicant)| (applicant.id, *link)).collect()
    }

    /// Returns true if `id` is this server or is connected, and has no claim or one for which `accepts` is true.
    fn is_connected_with(
        &self,
        context: &Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
        id: ServerId,
        accepts: impl Fn(&Claim) -> bool,
    ) -> bool {
        match incumbents.get(&id) {
            Some(link) => self.applicants[link].claim.as_ref().is_none_or(accepts),
            None => id == context.me && accepts(context.own),
        }
    }

    /// A process is looking for a leader.
    pub(crate) fn sight(&mut self, context: &mut Context<'_>, seen: Sighting) {
        let link = self.incumbents(context).get(&seen.id).copied();
        let process = link.map_or(context.own.credentials.process, |link| self.applicants[&link].sighting().process);
        if process != seen.process {
            self.contest(context, link, seen);
        }
    }

    /// A `rival` uses the id of the learner on `link`, or else perhaps that of this server. It may also be that server
    /// after a restart.
    fn contest(&mut self, context: &mut Context<'_>, link: Option<LinkId>, rival: Sighting) {
        let incumbent = link.and_then(|link| self.applicants.get_mut(&link));
        let (incarnation, address, contested_from) = match incumbent {
            Some(learner) => (learner.sighting().incarnation, Some(learner.address), &mut learner.contested_from),
            None if rival.id == context.me => (context.own.credentials.incarnation, None, &mut self.contested_from),
            None => return,
        };

        match *contested_from {
            None => *contested_from = Some(context.now + context.tick),
            Some(from) if link.map_or(context.now, context.last_seen) >= from => {
                *contested_from = Some(context.now + context.tick * REPORT_TICKS);
                context.decisions.push(Decision::Duplicate(rival, address));
            }
            Some(_) => return,
        }

        let is_clone = incarnation == rival.incarnation && incarnation != Incarnation::NONE;
        if is_clone && !mutation::is_on(Mutation::ClonesKeepTheIncarnation) {
            match link {
                Some(link) => context.decisions.push(Decision::Send(link, Notice::Renew(Renewal::Incumbent))),
                None => context.own.credentials.renew(context.me, Renewal::Incumbent),
            }
        }
    }

    /// Makes all decisions that are due. Call this after every change, and with every round of pings.
    pub(crate) fn review(&mut self, context: &mut Context<'_>) {
        self.refuse_foreign(context);
        let incumbents = self.incumbents(context);
        self.contest_rivals(context, &incumbents);
        self.reported.retain(|id, claim| {
            let is_direct = incumbents.contains_key(id) || context.membership.is_voter(*id);
            !is_direct && !context.roster().is_holder(*id, claim.credentials.incarnation)
        });

        if context.is_leader {
            self.find_rollbacks(context, &incumbents);
        }

        // Only a quorum knows the holders.
        let has_quorum = context.membership.is_quorum(|id| id == context.me || incumbents.contains_key(&id));
        if context.is_leader && has_quorum {
            self.record_voters(context, &incumbents);
            self.yield_to_former_voters(context, &incumbents);
            if self.awaited_voters(context, &incumbents).is_none() {
                self.record_servers_without_credentials(context);
                self.reassign_all(context, &incumbents);
            }
        }

        self.forget_former_holders(context);
        self.agree_on_cluster_id(context, &incumbents);
        self.send_credentials(context);

        for link in incumbents.values() {
            self.admit(context, &incumbents, *link);
        }
        if !context.is_leader {
            self.report_observers(context);
        }
    }

    /// Treats each applicant that is not the incumbent of its id as a rival.
    fn contest_rivals(&mut self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) {
        let mut rivals = Vec::new();
        for (link, applicant) in &mut self.applicants {
            if incumbents.get(&applicant.id) != Some(link) {
                applicant.was_rival = true;
                rivals.push(applicant.sighting());
            }
        }

        for rival in rivals {
            self.contest(context, incumbents.get(&rival.id).copied(), rival);
        }
    }

    /// Advances the reassignments of the ids of this leader, the incumbents and the reported observers.
    fn reassign_all(&self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) {
        self.reassign(context, incumbents, context.me, &context.own.clone());
        for link in incumbents.values() {
            let applicant = &self.applicants[link];
            if let Some(claim) = &applicant.claim {
                self.reassign(context, incumbents, applicant.id, claim);
            }
        }
        for (id, claim) in &self.reported {
            self.reassign(context, incumbents, *id, claim);
        }
    }

    /// Sends this server's credentials to the learners that lack the current ones.
    fn send_credentials(&mut self, context: &mut Context<'_>) {
        for (link, applicant) in &mut self.applicants {
            let takes_credentials = applicant.claim.is_some() && applicant.state != State::Refused;
            if takes_credentials && applicant.sent.as_ref() != Some(&context.own.credentials) {
                applicant.sent = Some(context.own.credentials.clone());
                context.decisions.push(Decision::Send(*link, Notice::Credentials(context.own.credentials.clone())));
            }
        }
    }

    /// Tells the leader of the admitted observers that do not hold their ids. A duplicate behind another master may
    /// have taken one.
    fn report_observers(&mut self, context: &mut Context<'_>) {
        for observer in self.applicants.values_mut() {
            if observer.state == State::Admitted
                && let Some(claim) = &observer.claim
                && observer.next_report <= context.now
                && !context.roster().is_holder(observer.id, claim.credentials.incarnation)
            {
                observer.next_report = context.now + context.tick * REPORT_TICKS;
                context.decisions.push(Decision::Report(Notice::Observer(observer.id, claim.clone())));
            }
        }
    }

    /// Records that a synchronized learner without credentials has taken an id, after a downgrade or as a replacement.
    fn record_servers_without_credentials(&mut self, context: &mut Context<'_>) {
        let (epoch, _) = context.own.history;
        let roster = &mut context.own.credentials.roster;
        for (link, applicant) in &mut self.applicants {
            if !context.leadership.is_synchronized(*link) {
                continue;
            }
            let Some((last, leaders_last)) = applicant.unrecorded.take() else { continue };

            let was_empty = last == Zxid::ZERO;
            if was_empty || roster.excludes(applicant.id, Incarnation::NONE) {
                let replaced_at = if was_empty { leaders_last.map(|zxid| (epoch, zxid)) } else { None };
                roster.appoint(applicant.id, Incarnation::NONE, epoch);
                roster.confirm(applicant.id, replaced_at);
            }
        }
    }

    /// Takes the steps that are possible to make the server with this `claim` the holder of `id`.
    fn reassign(
        &self,
        context: &mut Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
        id: ServerId,
        claim: &Claim,
    ) {
        let incarnation = claim.credentials.incarnation;
        let (_, last) = claim.history;
        let roster = context.roster();
        if roster.is_holder(id, incarnation) {
            return;
        }

        let is_vacant = !roster.excludes(id, Incarnation::NONE) && !roster.is_predecessor(id, last);
        // Only a voter may be needed for a quorum before the others have stored its id.
        let is_immediate = is_vacant && context.membership.is_voter(id)
            || claim.is_declared_new
            || mutation::is_on(Mutation::AnyServerMayUseAnId);

        if roster.appointed(id) != Some(incarnation) {
            if !is_immediate && !self.can_fence(context, incumbents, id) {
                Probe::IdReassignmentWaits.hit();
                return;
            }
            if !is_vacant {
                Probe::IdReassigned.hit();
                tracing::info!("server {id} has the new incarnation {incarnation}; its predecessor no longer counts");
            }
            context.own.credentials.roster.appoint(id, incarnation, context.own.history.0);
        }

        if is_immediate || self.is_fenced(context, incumbents, id) {
            let replaced_at = if is_vacant {
                let committed = if last == Zxid::ZERO { context.committed_as(id) } else { None };
                committed.map(|last| (context.own.history.0, last))
            } else {
                Some(context.replaced_at(id))
            };
            context.own.credentials.roster.confirm(id, replaced_at);
        }
    }

    /// Returns true if `voter` is connected and may witness a reassignment. A server that was replaced itself may not.
    /// Nor may one that is ahead of a new leader: it and the old holder may be the only ones that have a committed
    /// write. Nor may one that has lost writes itself, because it proves nothing about that leader's history.
    fn may_witness(&self, context: &Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>, voter: ServerId) -> bool {
        let roster = context.roster();
        let is_established = context.leadership.is_established();
        let is_sound =
            |claim: &Claim| context.has_history_of(voter, claim) || self.has_newest_of_all(context, incumbents);
        if voter == context.me {
            let may_witness = !context.own.credentials.is_displaced(voter) && is_sound(context.own);
            return is_established || may_witness;
        }

        let Some(applicant) = incumbents.get(&voter).map(|link| &self.applicants[link]) else { return false };
        // A server without credentials stores no roster, and must not keep an ensemble from replacing a disk.
        let Some(claim @ Claim { credentials, history, .. }) = &applicant.claim else { return true };
        if is_established {
            // A later epoch shows that this leader has been deposed.
            return history.0 <= context.own.history.0
                && (applicant.state == State::Admitted || roster.is_holder(voter, credentials.incarnation));
        }

        let is_displaced = credentials.was_holder && roster.excludes(voter, credentials.incarnation);
        if is_displaced {
            return false;
        }
        *history <= context.own.history && is_sound(claim) || !context.membership.ensemble().may_lead(voter)
    }

    /// Returns true if all voters are connected, and none is ahead of this leader. Waiting would then bring no write
    /// back. A host that was replaced does not stand for its voter, because its successor may only be down.
    fn has_newest_of_all(&self, context: &Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) -> bool {
        context.membership.ensemble().voters().all(|id| {
            let is_present = |claim: &Claim| {
                // Once it has the id back, its successor has acknowledged nothing beyond that reassignment.
                let is_covered = context.roster().is_holder(id, claim.credentials.incarnation)
                    && context.roster().covers_predecessors(id, context.own.history);
                let was_replaced = claim.credentials.was_holder
                    && !is_covered
                    && claim.history.0 > 0
                    && !claim.has_history_of(id, context.roster());
                claim.history <= context.own.history && !was_replaced
            };
            self.is_connected_with(context, incumbents, id, is_present)
        })
    }

    /// Returns true if enough voters are connected to fence the old holder of `id`.
    fn can_fence(&self, context: &Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>, id: ServerId) -> bool {
        context.fences(id, |voter| self.may_witness(context, incumbents, voter))
    }

    /// Returns true if enough voters have stored the appointment for `id`. A voter whose own predecessor is not fenced
    /// yet counts only if all have stored it, because the two old holders could form a quorum with any voter that has
    /// not.
    fn is_fenced(&self, context: &Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>, id: ServerId) -> bool {
        let roster = context.roster();
        let knows = |voter| {
            self.is_connected_with(context, incumbents, voter, |claim| claim.credentials.roster.agrees_on(roster, id))
        };
        let is_sole = |voter| {
            self.is_connected_with(context, incumbents, voter, |claim| {
                !roster.has_unfenced_predecessor(voter, claim.credentials.incarnation)
            })
        };

        let all_know = context.membership.ensemble().voters().all(|voter| voter == id || knows(voter));
        context.fences(id, |voter| {
            self.may_witness(context, incumbents, voter) && knows(voter) && (all_know || is_sole(voter))
        })
    }

    fn forget_former_holders(&mut self, context: &mut Context<'_>) {
        for (id, incarnation) in std::mem::take(&mut self.counted) {
            let admitted =
                self.applicants.values().find(|applicant| applicant.id == id && applicant.state == State::Admitted);
            if let Some(applicant) = admitted {
                if let Some(claim) = &applicant.claim {
                    self.counted.insert(id, claim.credentials.incarnation);
                }
            } else if context.roster().excludes(id, incarnation) {
                context.decisions.push(Decision::Forget(id));
            } else if context.membership.is_voter(id) {
                self.counted.insert(id, incarnation);
            }
        }
    }

    /// Returns true if the server with this `claim` may count as `id`. Until a new holder has been synchronized, it
    /// lacks what its predecessor has acknowledged. So it helps to establish an epoch only if the other voters prove
    /// that the leader has that.
    fn may_count(
        &self,
        context: &Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
        id: ServerId,
        claim: &Claim,
    ) -> bool {
        let roster = context.roster();
        // Elections have a rule of their own for a server without a history. It trusts votes, which a replaced host may
        // send.
        let is_behind = (claim.history.0 > 0 || roster.has_replacement()) && !context.has_history_of(id, claim);
        roster.is_holder(id, claim.credentials.incarnation)
            && (!is_behind || context.leadership.is_established() || self.can_fence(context, incumbents, id))
    }

    /// The first server that may not count yet, of this one, the admitted voters and `applicant`.
    fn first_unconfirmed(
        &self,
        context: &Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
        applicant: &Applicant,
    ) -> Option<ServerId> {
        if !self.may_count(context, incumbents, context.me, context.own) {
            return Some(context.me);
        }

        let admitted_voters = self.applicants.values().filter(|other| {
            other.id != applicant.id && other.state == State::Admitted && context.membership.is_voter(other.id)
        });
        for server in admitted_voters.chain([applicant]) {
            if let Some(claim) = &server.claim
                && !self.may_count(context, incumbents, server.id, claim)
            {
                return Some(server.id);
            }
        }
        None
    }

    /// Admits the incumbent on `link` if it waits and may be admitted.
    fn admit(&mut self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>, link: LinkId) {
        let applicant = &self.applicants[&link];
        let State::Waiting(first, warn_at) = &applicant.state else { return };
        let id = applicant.id;
        let is_warning_due = warn_at.is_some_and(|at| at <= context.now);

        let unconfirmed = self.first_unconfirmed(context, incumbents, applicant);
        // A first appointment is confirmed at once, but the voters that are present should store it, too.
        let is_known = self.is_fenced(context, incumbents, id) || !self.can_fence(context, incumbents, id);
        let awaited = self.awaited_voters(context, incumbents);
        let may_vote = unconfirmed.is_none() && is_known && awaited.is_none();

        let state = if may_vote || !context.is_leader || !context.membership.is_voter(id) {
            let incarnation = applicant.sighting().incarnation;
            if self.counted.insert(id, incarnation).is_some_and(|former| former != incarnation) {
                context.decisions.push(Decision::Forget(id));
            }
            if applicant.was_rival && applicant.claim.is_some() {
                context.decisions.push(Decision::Send(link, Notice::Renew(Renewal::Takeover)));
            }
            context.decisions.push(Decision::Admit(link, first.clone()));
            State::Admitted
        } else if is_warning_due && let Some(former) = awaited {
            warn_of_edited_voters(context, applicant, &former);
            State::Waiting(first.clone(), None)
        } else if is_warning_due && let Some(unconfirmed) = unconfirmed {
            warn_of_unconfirmed_holder(context, applicant, unconfirmed);
            State::Waiting(first.clone(), None)
        } else {
            return;
        };

        if let Some(applicant) = self.applicants.get_mut(&link) {
            applicant.state = state;
        }
    }
}

fn warn_of_edited_voters(context: &Context<'_>, applicant: &Applicant, former: &Ensemble) {
    let Applicant { id, address, .. } = applicant;
    if !context.own.credentials.survivors.is_empty() {
        return tracing::warn!(
            "server {id} at {address} is not admitted yet: the first leader after a recovery needs all of {}. Start \
             the missing servers",
            list(context.membership.voters(), ", ")
        );
    }

    tracing::warn!(
        "server {id} at {address} is not admitted yet: the participants were edited, so the first leader needs all of \
         {}, or a quorum of the former participants {}, and none may be ahead of it. Start the missing servers, remove \
         the lines of lost ones, or undo the edit",
        list(context.membership.voters(), ", "),
        list(former.voters().filter(|id| former.may_lead(*id)), ", ")
    );
}

fn warn_of_unconfirmed_holder(context: &Context<'_>, applicant: &Applicant, unconfirmed: ServerId) {
    let Applicant { id, address, .. } = applicant;
    if context.membership.pending().is_some_and(|pending| pending.ensemble().is_quorum_alone(unconfirmed)) {
        tracing::warn!(
            "server {id} at {address} is not admitted yet: a pending reconfiguration makes server {unconfirmed} a \
             quorum by itself, and its previous holder may have completed that. Start that host; if it is lost for \
             good, return to static members"
        );
    } else {
        tracing::warn!(
            "server {id} at {address} is not admitted yet: server {unconfirmed} is not confirmed as the holder of its \
             id, has gone back in time, or has not been synchronized yet, so it needs a quorum of the other voters. \
             Start the missing ones, and stop any host that was replaced. If they are lost for good, create a file \
             named initialize in the dataDir of server {unconfirmed} and restart it; writes that only they had are \
             then lost"
        );
    }
}

#[cfg(test)]
mod tests;
