//! The transitions between the roles of a peer: leaving a role, the election, and connecting to the leader.
//!
//! **Invariant**: every role ends in `leave`, which closes its links and takes back the history in memory.
//!
//! **Not here**: what a peer does as a leader ([`super::leading`]) or as a learner ([`super::following`]).

use super::following::Following;
use super::leading::Leading;
use super::repetition::Backoff;
use super::{LogState, Role, ZabPeer};
use crate::action::{Action, PeerPort, Transition};
use crate::annex::VoteAnnex;
use crate::candidates::Candidates;
use crate::cause::ElectionCause;
use crate::coverage::Probe;
use crate::dialect::Sighting;
use crate::election::{Elected, LOST_HISTORY, Outbox};
use crate::ensemble::list;
use crate::leadership::{Leadership, LinkId};
use crate::learner::Learner;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::{Notification, PeerState, Vote};
use corral_proto::{ServerId, Zxid};
use std::net::SocketAddr;
use std::time::Duration;

/// How often a member tries to connect to the leader that it has elected, and the unit of the pauses in between. The
/// pauses double each time. They start short, because the leader usually learns of its election only a moment later.
/// (Apache tries five times, 100 ms apart.)
const TRIES: u32 = 11;
const PAUSE: Duration = Duration::from_millis(1);

/// The target of a transfer listens before the others are told, so they give up after about 60 ms.
const TRIES_AFTER_TRANSFER: u32 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The voters whose processes have not ended are no quorum.
    QuorumDown,
    /// No quorum has answered its votes so far.
    QuorumSilent,
    /// Too many of the voters that have answered still follow the leader that it has left. If that has failed, they
    /// take this long to suspect it.
    LeaderStays(Duration),
    /// It cannot vote, because its log disk is full or hangs.
    Disk,
}

/// The attempts to connect to a leader, or to an observer master.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Connecting {
    /// The member and the port of the current attempt.
    pub(super) target: (ServerId, PeerPort),
    tries: u32,
    again_at: Option<Duration>,
    pub(super) since: Duration,
    by: Duration,
}

impl Connecting {
    pub(super) fn deadline(&self) -> Duration {
        self.again_at.map_or(self.by, |at| at.min(self.by))
    }
}

impl ZabPeer {
    /// Leaves the current role, for this reason, and looks for a leader.
    pub fn start_election(&mut self, now: Duration, cause: ElectionCause, why: &str, out: &mut Vec<Action>) {
        match self.role {
            Role::Leading(_) => tracing::warn!("no longer leading: {why}"),
            Role::Following(_) => tracing::warn!("no longer following: {why}"),
            _ => tracing::info!("looking for a leader again: {why}"),
        }

        if let Some(leader) = self.leader()
            && self.state() != PeerState::Observing
            && !self.expects_repetition()
        {
            let is_lasting = matches!(self.role, Role::Connecting(_)) || self.succession.timeout.is_some();
            self.candidates.failed(leader, is_lasting);
        }
        self.succession.on_failure(self.leader());
        self.cause = cause;
        self.leave(now, None, why, out);
    }

    /// Ends the current role. The next one begins with the `designated` leader, or else with an election.
    pub(super) fn leave(&mut self, now: Duration, designated: Option<ServerId>, why: &str, out: &mut Vec<Action>) {
        if self.serving {
            self.raise_floor();
        }
        if self.serving && self.options.has_failover() {
            self.last_contact = self.contact(now);
            self.former_leader = Some(self.election.vote().leader);
            self.suspicions.remember_timeout(&self.situation());
        }
        self.suspicions.on_leave(out);

        let learner_master = match std::mem::replace(&mut self.role, Role::AwaitingLog(designated)) {
            Role::Leading(leading) => Some(leading),
            Role::Following(following) => {
                if self.fuzzy.may_be_partial(self.epochs) && following.learner.committed() < self.epochs.last {
                    self.assume_uncommitted_tail();
                }
                out.push(Action::Drop(following.link, why.to_owned()));
                following.observers
            }
            _ => None,
        };
        if let Some(leading) = learner_master {
            out.push(Action::Listen(None));
            let (history, uncommitted) = leading.leadership.into_history();
            self.history = history;
            self.unapplied.append(uncommitted);
        }

        if self.serving {
            self.candidates = Candidates::default();
            self.backoff = Backoff::default();
        }
        self.has_just_served = std::mem::take(&mut self.serving);
        self.handover = None;
        out.push(Action::Transition(Transition::Left));
        self.resume_if_ready(now, out);
    }

    /// Returns true if this member is looking for a leader, and the voters that are not known to be down are no quorum.
    pub fn is_quorum_down(&self) -> bool {
        matches!(self.role, Role::Looking) && !self.membership.is_quorum(|voter| !self.election.is_gone(voter))
    }

    /// What keeps this member from finding a leader, if anything. Its log disk hangs if a write has waited since
    /// `stalled_since`.
    pub fn obstacle(&self, stalled_since: Duration) -> Option<Obstacle> {
        let LogState { is_full, waits_since, .. } = self.log_state;
        let has_answered = |voter| self.election.has_answered(voter);
        let is_former =
            |vote: Vote| Some(vote.leader) == self.former_leader && vote.epoch <= self.epochs.current.into();
        let has_left = |voter| has_answered(voter) && !self.election.settled_vote(voter).is_some_and(is_former);

        match self.role {
            _ if self.is_quorum_down() => Some(Obstacle::QuorumDown),
            Role::AwaitingLog(_) if is_full || waits_since.is_some_and(|since| since <= stalled_since) => {
                Some(Obstacle::Disk)
            }
            Role::Looking if !self.membership.is_quorum(has_answered) => Some(Obstacle::QuorumSilent),
            Role::Looking if !self.membership.is_quorum(has_left) => {
                Some(Obstacle::LeaderStays(self.suspicions.last_timeout()))
            }
            _ => None,
        }
    }

    /// Begins the next role if everything in the log is durable and the disk is not full.
    pub(super) fn resume_if_ready(&mut self, now: Duration, out: &mut Vec<Action>) {
        if self.durable < self.epochs.last || self.log_state.is_full || self.contradicts_recovery() {
            return;
        }

        let is_exact = !self.is_diverged && !self.fuzzy.may_be_partial(self.epochs);
        let is_candidate = is_exact && !self.succession.is_stopping || !self.has_rivals();
        if let Role::AwaitingLog(Some(leader)) = self.role
            && (leader != self.options.me || is_candidate && !self.is_lost)
        {
            Probe::DesignatedLeaderJoined.hit_if(leader != self.options.me);
            let mut votes = Outbox::new();
            let epoch = self.epochs.current.into();
            let elected = self.election.designate(leader, self.membership.version(), epoch, &mut votes);
            self.send_votes(now, votes, Some(elected), out);
        } else {
            self.start_looking(now, is_candidate, out);
        }
    }

    /// Enters the `LOOKING` state, and sends the first votes of a new round.
    fn start_looking(&mut self, now: Duration, is_candidate: bool, out: &mut Vec<Action>) {
        self.role = Role::Looking;
        self.succession.timeout = None;
        out.push(Action::Transition(Transition::Looking(std::mem::take(&mut self.cause))));

        let deposed = self.suspicions.on_looking(self.can_elect_early(), out);
        if let Some(leader) = deposed
            && self.membership.is_voter(self.options.me)
            && !mutation::is_on(Mutation::ElectionsWaitForTheSuspect)
        {
            self.candidates.failed(leader, true);
        }

        // Another voter may go on waiting for the failed leader for a whole `initLimit`.
        let limit = self.options.init_limit.max(self.options.connect_limit);
        let tick = self.options.tick;
        let passed_over = self.candidates.begin(&self.membership, now + tick, now + tick * limit + tick * 2);
        if Probe::CandidatePassedOver.hit_if(!passed_over.is_empty() && deposed.is_none()) {
            tracing::warn!(
                "this server does not vote for server {} now, which has failed as the leader, or has not established itself; unless its \
                 log has another reason, check that its quorum port can be reached",
                list(passed_over.iter().copied(), " or ")
            );
        }
        self.election.set_candidate(is_candidate && !passed_over.contains(&self.options.me));
        self.election.pass_over(passed_over);

        let (epoch, last) =
            if self.is_lost { (self.epochs.current, LOST_HISTORY) } else { self.fuzzy.rank(self.epochs) };
        let mut votes = Outbox::new();
        self.election.start(now, last, epoch.into(), &mut votes);
        self.log_election_start();
        self.warn_of_partial_tree();
        notify(votes, out);
    }

    /// Tells a new peer that it has the data of a standalone server, and has never had a leader. Unless the ensemble
    /// exists already, it then waits for all voters. The votes in `out` replace those of [`ZabPeer::new`].
    pub fn declare_founding(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.election.declare_founding();

        let mut votes = Outbox::new();
        self.election.repeat_round(now, &mut votes);
        notify(votes, out);
    }

    /// Logs the new round, and any unusual quorum that its leader needs.
    fn log_election_start(&self) {
        let round = self.election.round();
        let current = self.epochs.current;
        if self.is_lost {
            tracing::warn!(
                "LOOKING: round {round}, epoch {current}. This server does not vote: its data is lost. It waits for a \
                 leader that a quorum of the other servers elects"
            );
        } else {
            tracing::info!("LOOKING: round {round}, epoch {current}, {}", self.epochs.last);
        }

        if self.membership.is_edited() {
            tracing::warn!(
                "the participants were edited, so a leader needs all of {}; start them, or undo the edit",
                list(self.membership.voters(), ", ")
            );
        }
        if let Some(pending) = self.membership.pending()
            && self.membership.changes_quorums()
        {
            tracing::info!(
                "a reconfiguration is pending, so a leader needs a quorum of the participants {} and one of {}",
                list(self.membership.ensemble().voters(), ", "),
                list(pending.ensemble().voters(), ", ")
            );
        }
    }

    /// Reports the state of the log's disk. A leader whose disk completes no writes gives up. A member that cannot log
    /// does not vote.
    pub fn on_log_state(&mut self, now: Duration, state: LogState, out: &mut Vec<Action>) {
        if std::mem::replace(&mut self.log_state, state) == state {
            return;
        }

        match self.role {
            Role::Looking if state.is_full => {
                Probe::FullLogStopsVoting.hit();
                tracing::warn!(
                    "this server does not vote while its log disk is full or refuses new files, because it could not \
                     lead"
                );
                self.role = Role::AwaitingLog(None);
            }
            Role::AwaitingLog(_) if !state.is_full => self.resume_if_ready(now, out),
            _ => {}
        }
    }

    /// Handles a notification that arrived on the election port.
    ///
    /// A prospective leader gives up if a voter without which it has no quorum has started a later election round or
    /// has restarted, and the grace period for followers to connect (half a tick by default) is over.
    pub fn on_notification(
        &mut self,
        now: Duration,
        from: ServerId,
        address: SocketAddr,
        notification: &Notification<'_>,
        annex: &VoteAnnex,
        out: &mut Vec<Action>,
    ) {
        let seen = Sighting::new(from, annex.credentials.as_ref(), address);
        let is_looking = notification.state == PeerState::Looking;
        let theirs = annex.credentials.as_ref();
        if theirs.is_some_and(|theirs| self.retire_if_outgrown(from, theirs, notification, out)) {
            return;
        }

        // A rejected candidate that leads may have a quorum without this member, which then joins it.
        if theirs.is_some_and(|theirs| self.rejects_as_foreign(now, seen, theirs, is_looking))
            || self.rejects_candidate(now, seen, theirs, notification, out) && is_looking
        {
            // The reply lets that server find the leader, or report the mismatch in its own log.
            if self.serving && is_looking {
                let mut votes = Outbox::new();
                self.election.answer(now, from, &mut votes);
                notify(votes, out);
            }
            return;
        }

        if self.rejects_as_survivor(now, from, notification, annex) {
            return;
        }

        let is_voter = self.membership.is_voter(from);
        let version = self.membership.version();
        if !self.learn_configuration(now, from, annex.credentials.as_ref(), notification, out) {
            return;
        }

        if let Some(credentials) = &annex.credentials {
            // A server that is no voter may be left over from an earlier ensemble. But an adopted configuration needs
            // its roster.
            let is_trusted = is_voter && !may_be_refused(notification, self.serving, self.epochs.current)
                || self.membership.version() > version;
            if is_trusted && !self.credentials.as_ref().is_some_and(|own| own.contradicts(credentials)) {
                self.learn_roster(now, credentials, out);
            }
            if is_looking {
                self.sight(now, seen, out);
            }
        } else if let Role::Leading(leading) = &mut self.role
            && is_voter
            && is_looking
        {
            leading.fencing.record_vote(from, notification.vote);
        }

        let is_outsider = annex.credentials.is_some()
            && self.credentials.as_ref().is_some_and(|own| own.roster.excludes(from, seen.incarnation));
        if is_voter
            && !is_outsider
            && let Some(edit) = annex.edit
        {
            self.learn_edit(now, notification.config, edit, out);
        }
        self.learn_own_host(notification.config, out);

        if let Role::Leading(leading) = &self.role
            && is_looking
            && self.membership.is_voter(from)
        {
            let Leading { leadership, timeouts, fencing, .. } = &**leading;
            let has_left = (notification.round > self.election.round() && !is_outsider || fencing.has_left(from))
                && leadership.lacks_first_quorum(|link| leadership.learner(link) != Some(from))
                && timeouts.is_connect_grace_over(now);
            // A voter marks its votes only if it could elect a leader without the others.
            let has_timed_out = annex.suspicion.is_some()
                && self.options.has_failover()
                && !is_outsider
                && timeouts.has_quorum_timed_out(leadership, self.suspicions.attempts(), now);
            if has_timed_out {
                self.suspicions.count_attempt();
            }
            if has_left || has_timed_out {
                out.push(Action::Transition(Transition::Abandons));
                let why = format!("no quorum follows, and server {from} is looking for a leader again");
                self.start_election(now, ElectionCause::NotEstablished, &why, out);
            }
        }

        if is_voter && !is_outsider {
            self.on_voters_notification(now, from, notification, annex.suspicion, out);
        }

        // It does not vote yet, and what it would reply may be out of date.
        if matches!(self.role, Role::AwaitingLog(_)) {
            return;
        }

        let mut votes = Outbox::new();
        // A member that suspects its leader is answered if this one has none, or has a later one.
        let has_news = matches!(self.role, Role::Looking) || self.election.vote().epoch > notification.vote.epoch;
        if annex.suspicion.is_some() && !is_looking && has_news {
            self.election.answer(now, from, &mut votes);
        }
        if self.suspicions.is_about_to_leave(notification, annex.suspicion)
            || self.succession.is_for_failed_target(notification, self.epochs.current)
        {
            return notify(votes, out);
        }

        self.election.set_needs_all(from, is_voter && annex.edit.is_some_and(|edit| edit.needs_all));
        self.election.set_identified(from, annex.credentials.is_some());
        self.election.set_promoted_by(from, annex.promoted.contains(&self.options.me));
        let elected = self.election.on_notification(now, from, notification, &mut votes);
        self.send_votes(now, votes, elected, out);
        self.end_split_election(now, out);
    }

    /// Sends the votes of a step of the election, and takes its result, if it has one.
    fn send_votes(&mut self, now: Duration, votes: Outbox, elected: Option<Elected>, out: &mut Vec<Action>) {
        if elected.is_some() {
            self.suspicions.on_elected(out);
        }
        notify(votes, out);
        if let Some(elected) = elected {
            self.elected(now, elected, out);
        }
    }

    /// The process of another member has ended.
    pub fn has_gone(&mut self, now: Duration, member: ServerId) {
        self.election.has_gone(now, member);
    }

    pub fn tick(&mut self, now: Duration, out: &mut Vec<Action>) {
        match &mut self.role {
            Role::AwaitingLog(_) => {}
            Role::Looking => self.tick_election(now, out),
            Role::Connecting(Connecting { target: (to, port), again_at, by, .. }) => {
                if now >= *by && self.succession.timeout.is_some() && *port == PeerPort::Quorum {
                    self.give_up_successor(now, "cannot be reached on its quorum port", out);
                } else if now >= *by {
                    let leader = self.election.vote().leader;
                    let limit = self.options.connect_limit;
                    let why =
                        format!("server {leader} was elected, but could not be reached in {limit} ticks (initLimit)");
                    self.start_election(now, ElectionCause::NotEstablished, &why, out);
                } else if again_at.take_if(|at| *at <= now).is_some() {
                    out.push(Action::Dial(*to, *port));
                }
            }
            Role::Following(_) => self.tick_following(now, out),
            Role::Leading(_) if self.options.is_standalone => {}
            Role::Leading(_) => {
                self.tick_learners(now, out);
                self.repeat_election_if_due(now, out);
                self.tick_transfer(now, out);
            }
        }

        let step = self.suspicions.tick(now, &self.situation(), &self.membership, out);
        self.act_on_suspicion(now, step, out);
    }

    fn tick_election(&mut self, now: Duration, out: &mut Vec<Action>) {
        if self.candidates.expire(now, &self.membership, |voter| self.election.has_answered(voter)) {
            Probe::CandidatesReconsidered.hit();
            let why = "no leader can be elected without the candidates that have failed";
            self.start_election(now, ElectionCause::NotEstablished, why, out);
            return;
        }

        let mut votes = Outbox::new();
        let missing_before = self.election.missing_voters();
        let elected = self.election.tick(now, &mut votes);
        let missing = self.election.missing_voters();
        if missing != missing_before && !missing.is_empty() {
            self.warn_of_missing(missing);
        }

        self.send_votes(now, votes, elected, out);
    }

    /// Logs why a first election waits.
    fn warn_of_missing(&self, voters: Vec<ServerId>) {
        let voters = list(voters, " or server ");
        if self.survivors().is_some() {
            tracing::warn!(
                "no leader is elected yet: the first election after a recovery needs all survivors, and server {voters} \
                 does not take part. Recover and start it. If it is lost, too, recover the others again without it"
            );
        } else {
            tracing::warn!(
                "no leader is elected yet: a new ensemble needs all voters to find the newest data, and server {voters} \
                 may have it, but does not take part in this election. Start it if it is not running. To do without its \
                 data, set db.autocreate=true or create a file named initialize in dataDir, and restart this server"
            );
        }
    }

    /// The earliest time at which [`ZabPeer::tick`] has something to do. `None` if no timer is running.
    pub fn deadline(&self) -> Option<Duration> {
        let of_role = match &self.role {
            Role::AwaitingLog(_) => None,
            Role::Looking => self.election.deadline().into_iter().chain(self.candidates.deadline()).min(),
            Role::Connecting(connecting) => Some(connecting.deadline()),
            Role::Following(following) => following.deadline(self.serving, self.lease_end()),
            Role::Leading(_) if self.options.is_standalone => None,
            Role::Leading(leading) if leading.leadership.is_round_due() => Some(Duration::ZERO),
            Role::Leading(leading) => Some(leading.deadline().min(self.repetition_deadline().unwrap_or(Duration::MAX))),
        };
        of_role.into_iter().chain(self.suspicions.deadline(&self.situation())).min()
    }

    fn elected(&mut self, now: Duration, Elected { state, vote }: Elected, out: &mut Vec<Action>) {
        if state == PeerState::Leading
            && let Err(why) = self.check_fuzzy_end_as_leader()
        {
            return self.start_election(now, ElectionCause::History, &why, out);
        }

        out.push(Action::Transition(Transition::Elected(vote.leader, state)));
        if state == PeerState::Leading {
            self.start_leading(now, out);
        } else {
            self.start_connecting(now, out);
        }
    }

    fn start_connecting(&mut self, now: Duration, out: &mut Vec<Action>) {
        let (member, port) = self.target(0);
        let by = match self.succession.timeout {
            Some(timeout) if port == PeerPort::Quorum => now + timeout,
            _ => now + self.options.tick * self.options.connect_limit,
        };
        let again_at = (now < self.pauses_until).then_some(self.pauses_until);
        self.role = Role::Connecting(Connecting { target: (member, port), tries: 0, again_at, since: now, by });
        if again_at.is_none() {
            out.push(Action::Dial(member, port));
        }
    }

    fn start_leading(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.remember_unapplied(self.epochs.last);
        let mut leadership =
            Leadership::new(self.options.me, self.membership.clone(), self.epochs, std::mem::take(&mut self.history));
        leadership.set_sync_limits(self.options.sync_limits);
        leadership.set_least_epoch(self.least_epoch);
        if self.commits_early {
            leadership.enable_early_commit();
        }
        if self.options.reconfig.is_some() {
            leadership.enable_reconfiguration();
        }

        let mut leading = Leading::new(leadership, &self.options, now);
        leading.may_skip_epochs =
            self.credentials.as_ref().is_some_and(|own| own.was_holder) && self.epochs.last.epoch() > 0;
        if let Some(timeout) = self.succession.timeout {
            // The old leader may have given up on the transfer, and then nobody connects.
            leading.timeouts.expect_followers(now + timeout, now + timeout.max(self.options.tick));
        }
        self.role = Role::Leading(Box::new(leading));
        out.push(Action::Listen(Some(PeerPort::Quorum)));
        self.lead(now, out, |leading, actions| leading.leadership.discover(actions));
    }

    /// Where a learner connects after this many failed attempts. An observer tries the observer masters in turn,
    /// starting with one that its id and the round select, so that the observers spread. It goes to the leader only if
    /// that is the only voter.
    fn target(&self, tries: u32) -> (ServerId, PeerPort) {
        let leader = self.election.vote().leader;
        let uses_masters = self.options.has_observer_masters && self.election.state() == PeerState::Observing;
        if !uses_masters {
            return (leader, PeerPort::Quorum);
        }

        // The host of the former leader may be gone, and then an attempt would last until its timeout.
        let mut masters: Vec<ServerId> = self.membership.ensemble().voters().filter(|voter| *voter != leader).collect();
        let has_answered = |master: &ServerId| self.election.has_answered(*master);
        if masters.len() > 1 && !mutation::is_on(Mutation::ObserversDialTheFormerLeader) {
            masters.retain(|master| self.former_leader != Some(*master) || has_answered(master));
            // A master does not name its leader, so that may have been another server.
            if self.has_just_served && tries < TRIES_AFTER_TRANSFER && masters.iter().any(has_answered) {
                masters.retain(has_answered);
            }
        }

        let turn = self.options.me.0.wrapping_add(self.election.round()).wrapping_add(tries.into());
        match turn.checked_rem_euclid(masters.len() as i64) {
            Some(index) => (masters[index as usize], PeerPort::Observer),
            None => (leader, PeerPort::Quorum),
        }
    }

    /// Reports the result of [`Action::Dial`]. `link` is `None` if it failed.
    pub fn dialed(&mut self, now: Duration, to: ServerId, link: Option<LinkId>, out: &mut Vec<Action>) {
        let connecting = match &self.role {
            Role::Connecting(connecting) if connecting.target.0 == to => connecting,
            _ => {
                if let Some(link) = link {
                    out.push(Action::Drop(link, "it is no longer needed".to_owned()));
                }
                return;
            }
        };

        let Connecting { target: (_, port), since, by, .. } = *connecting;
        let tries = connecting.tries + 1;
        let is_to_successor = self.succession.timeout.is_some() && port == PeerPort::Quorum;
        let tries_max = if is_to_successor { TRIES_AFTER_TRANSFER } else { TRIES };
        match link {
            Some(link) => self.start_following(now, link, port, is_to_successor.then_some(by), out),
            None if tries < tries_max => {
                let again_at = Some(now + PAUSE * (1 << tries));
                self.role = Role::Connecting(Connecting { target: self.target(tries), tries, again_at, since, by });
            }
            None => {
                let why = format!("server {to} was elected, but cannot be reached");
                self.start_election(now, ElectionCause::NotEstablished, &why, out);
            }
        }
    }

    fn start_following(
        &mut self,
        now: Duration,
        link: LinkId,
        port: PeerPort,
        discovered_by: Option<Duration>,
        out: &mut Vec<Action>,
    ) {
        let me = self.options.me;
        let is_observer = self.election.state() == PeerState::Observing;
        Probe::PromotedObserverFollows.hit_if(!is_observer && self.membership.is_observer(me));
        let mut learner = Learner::new(is_observer, self.epochs);
        (learner.voted_epoch, _) = self.fuzzy.rank(self.epochs);
        learner.completing_epoch = self.fuzzy.completing_epoch(self.epochs);
        learner.checks_trunc = self.offers_checked_trunc();
        if self.commits_early {
            learner.enable_early_commit();
        }

        // A member does not count towards the quorum that establishes the epoch if it has lost its data (`is_lost`), or
        // if it has never had any data and a voter missed the election (`may_count` is false).
        let is_excluded_from_quorum = self.is_lost || !self.election.may_count();
        if is_excluded_from_quorum {
            learner = learner.with_lost_history();
        }
        let needs_snapshot = self.needs_snapshot_from == Some(self.election.vote().leader);
        if let Some(rank) = self.election.standalone_rank() {
            learner = learner.ranking_as(rank);
        }
        if self.is_diverged || needs_snapshot || self.election.needs_snapshot() {
            learner = learner.requesting_snapshot();
        } else if !is_excluded_from_quorum
            && let Some((zxid, record)) = self.history.iter().next_back()
            && *zxid == self.epochs.last
        {
            // The checksum is sent in `ACKEPOCH`, so that the leader can detect a different transaction with the same
            // zxid.
            learner = learner.with_last_txn_checksum(record);
        }

        out.push(Action::Transition(Transition::Connected(link)));
        let version = if self.options.reconfig.is_some() { self.membership.version_floor() } else { Zxid::ZERO };
        let mut first = learner.first_packet(me, version);
        if let Some(claim) = self.claim() {
            first = claim.attach(first);
        }
        out.push(Action::Send(link, first));

        let mut following = Following::new(learner, link, port, &self.options, now);
        following.discovered_by = discovered_by;
        following.exchange.sent = self.credentials.clone();
        self.role = Role::Following(Box::new(following));
    }

    /// The tree differs from the leader's. The peer leaves its role, and stays out of the lead until a leader has
    /// replaced the tree.
    pub fn diverged(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.is_diverged = true;
        let why = "it needs a snapshot, because its tree differs from the leader's";
        self.start_election(now, ElectionCause::History, why, out);
    }
}

/// Returns true if the sender of a vote may be a forked clone that a leader has yet to check. Its roster could displace
/// the members, so it only counts once a leader has accepted it. `serving` and `epoch` describe the receiver.
fn may_be_refused(notification: &Notification<'_>, serving: bool, epoch: u32) -> bool {
    match notification.state {
        PeerState::Leading => false,
        PeerState::Looking => serving || notification.vote.epoch > i64::from(epoch),
        PeerState::Following | PeerState::Observing => true,
    }
}

fn notify(votes: Outbox, out: &mut Vec<Action>) {
    out.extend(votes.into_iter().map(|(to, notification)| Action::Notify(to, notification)));
}
