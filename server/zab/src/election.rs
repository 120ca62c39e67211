//! Fast leader election, as one member runs it (Apache's `FastLeaderElection`).
//!
//! A member that looks for a leader votes for itself and tells all voters. It adopts every better vote that
//! it receives: first the later epoch wins, then the newer zxid, then the larger server id. Votes carry the
//! round in which they were cast. A member that is behind moves to the later round and starts again. When a
//! quorum has the same vote, the member waits a moment for a better one, unless none can come. Then it leads or
//! follows.
//!
//! A member that leaves the `LOOKING` state notifies all voters of its new state, which supersedes its `LOOKING` vote.
//! A member that joins later is told the result by the members that already follow or lead. It follows that leader if a
//! quorum names it and the leader itself confirms it.
//!
//! An ensemble's first election needs all voters, because a missing one may have the newest data: when a standalone
//! server grows into three, the other two are a quorum, and would begin with an empty tree or an older copy. (Apache's
//! servers do that.) The operator can waive this, with `db.autocreate=true` or an `initialize` file
//! ([`BootstrapPolicy`]). A member that has had a leader never waits for this reason. A vote with a later epoch
//! than a founder's always counts as that of an existing ensemble. The founder then loses, and keeps its data.
//!
//! The first election after a disaster recovery needs all voters, too, and nothing waives that (`peer::recovery`).
//!
//! A *newcomer* is a member that has neither synchronized with a leader nor run standalone, so its `currentEpoch` is 0.
//! It does not help to elect the history of an existing ensemble while a voter is missing. Its disk may have
//! been replaced, and before that it may have acknowledged transactions that now survive only on the missing voter
//! (`Election::may_count`).
//!
//! A member whose tree is known to be wrong is no candidate, but it still has acknowledged transactions in its log. So
//! it starts with a placeholder that nobody adopts, and then supports only a history that is at least as new as its own
//! (`Election::set_candidate`).
//!
//! While a reconfiguration is pending, an election needs a joint quorum. The voters that it adds are no candidates yet,
//! but support the best vote. To join a leader that others have elected, the committed configuration is enough: that
//! leader may not have the change. An observer that the change makes a voter learns of it from the votes, and connects
//! as a follower.
//!
//! An election alone guarantees little. Messages may be late, and two members may both believe that they were
//! elected. The next step, discovery, makes this harmless. The election only has to end, and to prefer the
//! newest history.
//!
//! **Invariants**: rounds never go back. During an election, a member's vote only gets better within a round,
//! and it supports no history that is older than its own, unless it may not lead. Members that do not vote never count.
//!
//! Each `mutation::is_on` guards a deliberately injected bug, which mutation tests enable to check that it is detected.
//!
//! **Not here**: connections between members, the history itself, and what an elected leader does.

use crate::membership::Membership;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::vote::VERSION;
use corral_proto::peer::{Notification, PeerState, Vote};
use corral_proto::{ServerId, Zxid};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The timing of an election. The defaults are Apache's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ElectionTimeouts {
    /// How long a quorum must have the same vote before the election ends (`finalizeWait`).
    pub finish: Duration,
    /// The first interval after which a member repeats its vote.
    pub repeat_min: Duration,
    /// The longest such interval. The interval doubles each time.
    pub repeat_max: Duration,
}

impl Default for ElectionTimeouts {
    fn default() -> ElectionTimeouts {
        let ms = Duration::from_millis;
        ElectionTimeouts { finish: ms(200), repeat_min: ms(200), repeat_max: ms(60_000) }
    }
}

/// The minimum time before the same reply is sent to the same member again. Without it, two members could
/// answer each other's replies forever (observed between Apache servers).
const ANSWER_AGAIN: Duration = Duration::from_millis(50);

/// The zxid in the votes of a member that has lost its history. Such votes do not count. (Apache's servers vote with
/// this zxid if they have no database and no `initialize` file.)
pub(crate) const LOST_HISTORY: Zxid = Zxid(-1);

/// The zxid with which a standalone history without writes ranks. Any write has a greater one, because it needs a
/// session before it.
const ONLY_SESSIONS: Zxid = Zxid(1);

/// The epoch in the placeholder vote of a member that is no candidate. It loses against every real vote.
const NO_CANDIDATE: i64 = -1;

/// How the operator has configured a member that has never synchronized with a leader. Such a member is new, or its
/// disks were replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum BootstrapPolicy {
    /// There is neither `db.autocreate` nor an `initialize` file. The member votes, but the ensemble's first
    /// election needs all voters.
    #[default]
    Unknown,
    /// `db.autocreate=true` or an `initialize` file declares that the member and its ensemble are new.
    IsNew,
    /// `db.autocreate=false` means that the member may have lost its data, so it does not vote.
    MayHaveLostData,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Elected {
    /// The new role of this member: leading, following or observing.
    pub(crate) state: PeerState,
    pub(crate) vote: Vote,
}

/// Notifications to send. The transport layer adds the ensemble configuration (ZooKeeper's `QuorumVerifier` string) to
/// each.
pub(crate) type Outbox = Vec<(ServerId, Notification<'static>)>;

/// The fields of a peer's latest notification that the election uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ReceivedVote {
    state: PeerState,
    vote: Vote,
    round: i64,
    version: i32,
}

impl ReceivedVote {
    /// Returns true if both members have the same vote. If both already have a leader, only the leader and
    /// its epoch count (ZOOKEEPER-1818): a member that joined later does not know the zxid and the round of
    /// the original election.
    fn agrees_with(&self, other: &ReceivedVote) -> bool {
        let same_leader = self.vote.leader == other.vote.leader;
        if self.state == PeerState::Looking || other.state == PeerState::Looking {
            return self.vote == other.vote && self.round == other.round;
        }
        let is_legacy_format = |ballot: &ReceivedVote| ballot.version == 0;
        same_leader && (is_legacy_format(self) != is_legacy_format(other) || self.vote.epoch == other.vote.epoch)
    }

    /// Returns true if the member that sent this has no newer history than the one in `vote`. The vote of a member that
    /// looks for a leader is never worse than its own history, and a leader has voted for its own. A follower says
    /// nothing about its history: it may have joined a leader with an older one.
    fn has_no_more_than(&self, vote: Vote) -> bool {
        match self.state {
            PeerState::Looking => {
                (self.vote.epoch, self.vote.zxid) <= (vote.epoch, vote.zxid) && self.vote.epoch != NO_CANDIDATE
            }
            PeerState::Leading => self.vote.leader == vote.leader,
            PeerState::Following | PeerState::Observing => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Election {
    me: ServerId,
    membership: Membership,
    timeouts: ElectionTimeouts,
    state: PeerState,
    round: i64,
    /// The vote for this member itself, with which a candidate starts a round.
    own: Vote,
    is_candidate: bool,
    /// The candidates that this member does not vote for (`crate::candidates`). It still joins one that others have
    /// elected.
    passed_over: BTreeSet<ServerId>,
    /// The same for those that lack a write which it knows to be committed.
    rejected: BTreeSet<ServerId>,
    /// The voters whose pending configuration makes this observer a voter, until the next leader has decided that
    /// change.
    promoted_by: BTreeSet<ServerId>,
    /// During an election the current vote, afterwards the winning vote.
    vote: Vote,
    /// The votes of this round, including this member's own.
    ballots: BTreeMap<ServerId, ReceivedVote>,
    /// The votes of members that already have a leader, from any round.
    settled: BTreeMap<ServerId, ReceivedVote>,
    repeat: Duration,
    repeat_at: Duration,
    finish_at: Option<Duration>,
    /// The whole ensemble is configured as new ([`BootstrapPolicy::IsNew`]).
    is_declared_new: bool,
    /// This member has the data of a standalone server, and has not had a leader yet.
    is_founding: bool,
    /// A candidate with an earlier epoch needs all voters.
    needs_all_before: i64,
    /// The epoch and the end of its history. An observer or a founding member votes with other values.
    history: (i64, Zxid),
    /// The voters whose votes have no credentials, as ZooKeeper's. Recorded only while this member is founding.
    unidentified: BTreeSet<ServerId>,
    /// The first election has a quorum, and waits for the other voters.
    awaits_other_voters: bool,
    /// The voters whose latest vote says that they would lead only with all voters, because of an edit.
    need_all: BTreeSet<ServerId>,
    /// For a newcomer: the voters that had no more than this vote in this round, and have followed it since.
    supporters: BTreeMap<ServerId, Vote>,
    may_count: bool,
    /// The voters that were heard since this member began to look for a leader.
    seen_voters: BTreeSet<ServerId>,
    /// The voters whose process has ended since this member began to look for a leader.
    gone: BTreeSet<ServerId>,
    answered: BTreeMap<ServerId, (Duration, Notification<'static>)>,
}

impl Election {
    /// A member that has not started an election yet.
    pub(crate) fn new(me: ServerId, membership: Membership, timeouts: ElectionTimeouts) -> Election {
        Election {
            me,
            membership,
            timeouts,
            state: PeerState::Looking,
            round: 0,
            own: Vote::NONE,
            is_candidate: true,
            passed_over: BTreeSet::new(),
            rejected: BTreeSet::new(),
            promoted_by: BTreeSet::new(),
            vote: Vote::NONE,
            ballots: BTreeMap::new(),
            settled: BTreeMap::new(),
            repeat: timeouts.repeat_min,
            repeat_at: Duration::MAX,
            finish_at: None,
            is_declared_new: false,
            is_founding: false,
            needs_all_before: i64::MIN,
            history: (0, Zxid::ZERO),
            unidentified: BTreeSet::new(),
            awaits_other_voters: false,
            need_all: BTreeSet::new(),
            supporters: BTreeMap::new(),
            may_count: true,
            seen_voters: BTreeSet::new(),
            gone: BTreeSet::new(),
            answered: BTreeMap::new(),
        }
    }

    /// Declares the whole ensemble new ([`BootstrapPolicy::IsNew`]), so that its first election needs only a quorum.
    pub(crate) fn declare_new(&mut self) {
        self.is_declared_new = true;
    }

    /// Declares that this member has the data of a standalone server, and has not had a leader yet.
    pub(crate) fn declare_founding(&mut self) {
        self.is_founding = true;
    }

    /// Lets a candidate whose history is from before `epoch` win only if no voter can have a newer one.
    pub(crate) fn require_all_before(&mut self, epoch: i64) {
        self.needs_all_before = epoch;
    }

    /// Begins the current round again, if there is one. Its votes must not have been sent.
    pub(crate) fn repeat_round(&mut self, now: Duration, out: &mut Outbox) {
        if self.round > 0 {
            assert!(self.seen_voters.is_empty(), "no other voter has taken part yet");
            self.round -= 1;
            let (epoch, last) = self.history;
            self.start(now, last, epoch, out);
        }
    }

    /// This member has adopted the epoch of a leader.
    pub(crate) fn end_founding(&mut self) {
        self.is_founding = false;
    }

    /// The zxid with which a standalone history ranks. It does so in epoch 0, like that of a ZooKeeper server. Its
    /// stored epoch only records whether it has writes. `None` for any other history.
    pub(crate) fn standalone_rank(&self) -> Option<Zxid> {
        let (epoch, last) = self.history;
        if !self.is_founding || last.epoch() != 0 {
            return None;
        }
        Some(if epoch == 0 { last.min(ONLY_SESSIONS) } else { last })
    }

    fn is_newcomer(&self) -> bool {
        let (epoch, _) = self.history;
        epoch == 0 && self.own != Vote::NONE
    }

    /// Records whether the votes of `voter` have credentials.
    pub(crate) fn set_identified(&mut self, voter: ServerId, has_credentials: bool) {
        if self.is_founding && !has_credentials && self.membership.is_voter(voter) {
            self.unidentified.insert(voter);
        } else {
            self.unidentified.remove(&voter);
        }
    }

    /// Returns true if this member has a standalone history that the elected leader must not continue. Copies of a
    /// standalone server use the same zxids for different transactions, and ZooKeeper compares no checksums.
    pub(crate) fn needs_snapshot(&self) -> bool {
        let (epoch, last) = self.history;
        let is_unverifiable = epoch == 0 || self.unidentified.contains(&self.vote.leader);
        self.is_founding && last > Zxid::ZERO && is_unverifiable
    }

    /// The members are others now, or a change is pending.
    pub(crate) fn set_membership(&mut self, membership: Membership) {
        self.membership = membership;
    }

    /// Takes `leader` as elected, because it was designated under the configuration `zxid`. `epoch` is that of this
    /// member's history.
    pub(crate) fn designate(&mut self, leader: ServerId, zxid: Zxid, epoch: i64, out: &mut Outbox) -> Elected {
        self.history = (epoch, zxid);
        self.own = Vote { leader: self.me, zxid, epoch };
        self.promoted_by.clear();
        self.need_all.clear();
        self.end(Vote { leader, zxid, epoch }, self.round, out)
    }

    /// Sets whether this member may be elected, from its next [`Election::start`] on.
    pub(crate) fn set_candidate(&mut self, is_candidate: bool) {
        self.is_candidate = is_candidate;
    }

    /// Sets the candidates that this member does not vote for.
    pub(crate) fn pass_over(&mut self, candidates: BTreeSet<ServerId>) {
        self.passed_over = candidates;
    }

    /// Records whether this member refuses to vote for `voter` because of its history.
    pub(crate) fn set_rejected(&mut self, voter: ServerId, is_rejected: bool) {
        if is_rejected && self.membership.is_voter(voter) {
            self.rejected.insert(voter);
        } else {
            self.rejected.remove(&voter);
        }
    }

    /// Returns true if this member votes for another, and would have a quorum with the voters that keep a worse vote.
    pub(crate) fn is_split(&self) -> bool {
        let is_no_better = |ballot: &ReceivedVote| {
            ballot.state == PeerState::Looking && ballot.vote <= self.vote && ballot.vote.epoch != NO_CANDIDATE
        };
        self.vote.leader != self.me
            && !self.agree(&self.ballots, &self.ballot())
            && self.membership.is_quorum(|voter| self.ballots.get(&voter).is_some_and(is_no_better))
    }

    fn is_ruled_out(&self, candidate: ServerId) -> bool {
        self.passed_over.contains(&candidate) || self.rejected.contains(&candidate)
    }

    /// Returns true if `voter` has taken part in this election, and is not known to have ended since.
    pub(crate) fn has_answered(&self, voter: ServerId) -> bool {
        voter == self.me || self.seen_voters.contains(&voter) && !self.gone.contains(&voter)
    }

    /// The vote of `voter`, if it has said that it has a leader, and is not looking again.
    pub(crate) fn settled_vote(&self, voter: ServerId) -> Option<Vote> {
        let is_looking = self.ballots.get(&voter).is_some_and(|it| it.state == PeerState::Looking);
        if is_looking { None } else { self.settled.get(&voter).map(|it| it.vote) }
    }

    /// Returns true if the process of `voter` is known to have ended.
    pub(crate) fn is_gone(&self, voter: ServerId) -> bool {
        self.gone.contains(&voter)
    }

    /// Records whether the pending configuration of `voter` makes this observer a voter.
    pub(crate) fn set_promoted_by(&mut self, voter: ServerId, is_promoted: bool) {
        if is_promoted && self.membership.is_voter(voter) && !mutation::is_on(Mutation::PromotedObserversDoNotVote) {
            self.promoted_by.insert(voter);
        } else {
            self.promoted_by.remove(&voter);
        }
    }

    /// The voters that a first election waits for. Empty in any other case.
    pub fn missing_voters(&self) -> Vec<ServerId> {
        if !self.awaits_other_voters {
            return Vec::new();
        }
        self.membership.ensemble().voters().filter(|voter| self.may_have_more(*voter)).collect()
    }

    /// Returns true if the elected leader may count this member towards the quorum that establishes its epoch. False
    /// for a newcomer while a voter is missing, unless this was the ensemble's first election.
    pub(crate) fn may_count(&self) -> bool {
        self.may_count
    }

    /// Records whether `voter` would lead only with all voters.
    pub(crate) fn set_needs_all(&mut self, voter: ServerId, needs_all: bool) {
        if needs_all {
            self.need_all.insert(voter);
        } else {
            self.need_all.remove(&voter);
        }
    }

    /// Returns true if all other voters took part in the last election.
    pub(crate) fn was_complete(&self) -> bool {
        self.unheard_voters().next().is_none()
    }

    /// The other voters that this member has not heard from in the last election.
    pub(crate) fn unheard_voters(&self) -> impl Iterator<Item = ServerId> {
        self.membership.ensemble().voters().filter(|voter| *voter != self.me && !self.seen_voters.contains(voter))
    }

    /// Returns true for a voter that is eligible to lead (its quorum weight is not zero), unless it has reported in
    /// this round that it has no newer history than the one that this member votes for.
    fn may_have_more(&self, voter: ServerId) -> bool {
        let received = self.ballots.get(&voter);
        self.membership.ensemble().may_lead(voter) && !received.is_some_and(|ballot| ballot.has_no_more_than(self.vote))
    }

    /// Returns true if the leader in `vote` is known to have every transaction that this member may have acknowledged.
    fn is_safe_with(&self, vote: Vote) -> bool {
        let ensemble = self.membership.ensemble();
        !self.is_newcomer()
            || self.is_first(vote)
            // No voter that is ahead of that leader would follow it.
            || self.need_all.contains(&vote.leader)
            || self.is_declared_new
            || mutation::is_on(Mutation::WipedMembersCount)
            || ensemble.voters().all(|voter| !ensemble.may_lead(voter) || self.has_no_more(voter, vote))
    }

    /// Returns true if `voter` has reported that its history is not newer than the one in `vote`.
    fn has_no_more(&self, voter: ServerId, vote: Vote) -> bool {
        let mut received = [&self.ballots, &self.settled].into_iter().filter_map(|ballots| ballots.get(&voter));
        voter == self.me
            || self.supporters.get(&voter) == Some(&vote)
            || received.any(|ballot| ballot.has_no_more_than(vote))
    }

    /// Returns true if neither this member nor the candidate in `vote` is known to have had a leader. An interrupted
    /// first synchronization can leave a newcomer with transactions, but its `currentEpoch` is still 0.
    fn is_first(&self, vote: Vote) -> bool {
        vote.epoch <= 0 || (self.is_founding && vote.epoch == self.own.epoch)
    }

    /// Returns true unless this is the first election of the ensemble or after a recovery, and another voter may have
    /// newer data.
    fn may_end(&self) -> bool {
        let has_heard_all = || !self.membership.ensemble().voters().any(|voter| self.may_have_more(voter));
        if self.vote.epoch < self.needs_all_before {
            return has_heard_all();
        }

        // The declaration that the ensemble is new may be stale, so it is ignored if a vote shows newer data.
        let has_more = |ReceivedVote { vote, .. }: &ReceivedVote| match vote.epoch {
            0 if vote.zxid.epoch() != 0 || vote.zxid <= ONLY_SESSIONS => false,
            NO_CANDIDATE => true,
            epoch => (epoch, vote.zxid) > (self.vote.epoch, self.vote.zxid),
        };
        !self.is_first(self.vote)
            || (self.is_declared_new && !self.ballots.values().chain(self.settled.values()).any(has_more))
            || mutation::is_on(Mutation::NewcomersElectEachOther)
            || has_heard_all()
    }

    pub fn state(&self) -> PeerState {
        self.state
    }

    /// The current round, or the last one if the election has ended.
    pub fn round(&self) -> i64 {
        self.round
    }

    /// The current vote, or the winning vote if the election has ended.
    pub fn vote(&self) -> Vote {
        self.vote
    }

    /// Starts a new round. `last` is the newest transaction in this member's log. `epoch` is the epoch of its
    /// history.
    pub(crate) fn start(&mut self, now: Duration, last: Zxid, epoch: i64, out: &mut Outbox) {
        self.state = PeerState::Looking;
        self.round += 1;
        self.history = (epoch, last);
        let (epoch, zxid) = self.standalone_rank().map_or(self.history, |rank| (0, rank));
        self.own = if self.membership.ensemble().is_voter(self.me) {
            Vote { leader: self.me, zxid, epoch }
        } else {
            Vote::NONE
        };

        self.settled.clear();
        self.seen_voters.clear();
        self.gone.clear();
        self.need_all.clear();
        self.promoted_by.clear();
        self.begin();

        // A sole voter is a quorum, and no notification arrives that would end its election.
        let is_decided = !self.is_lost() && self.agree(&self.ballots, &self.ballot());
        self.finish_at = is_decided.then(|| now + self.timeouts.finish);
        self.repeat = self.timeouts.repeat_min;
        self.broadcast_and_rearm(now, out);
    }

    /// The elected leader has established `epoch`. Notifications carry this epoch from now on.
    pub(crate) fn established(&mut self, epoch: i64) {
        assert!(self.state != PeerState::Looking, "an epoch is established after the election");
        self.vote.epoch = epoch;
    }

    /// Handles a notification from another member. Returns the result if this ends the election.
    pub(crate) fn on_notification(
        &mut self,
        now: Duration,
        from: ServerId,
        notification: &Notification<'_>,
        out: &mut Outbox,
    ) -> Option<Elected> {
        let is_looking = notification.state == PeerState::Looking;
        let is_behind = is_looking && notification.round < self.round;
        if !self.membership.ensemble().is_voter(from) || (self.state != PeerState::Looking && is_looking) || is_behind {
            self.answer(now, from, out);
        }

        // A joining voter starts with a vote for nobody. Its round counts all the same, because it ignores votes of
        // earlier ones.
        let is_joining = is_looking && !self.membership.ensemble().is_voter(from);
        let names_voter = self.membership.ensemble().is_voter(notification.vote.leader);
        let counts = self.membership.is_voter(from) && (names_voter || is_joining);
        if !counts && from != self.me {
            // During a rolling edit, the sender may have changed its vote to a server that this member does not know.
            self.ballots.remove(&from);
        }
        if self.state != PeerState::Looking || !counts || from == self.me {
            return None;
        }

        self.seen_voters.insert(from);
        self.gone.remove(&from);
        if is_looking && !self.membership.ensemble().is_voter(self.me) {
            // The voters tell an observer their result only on request.
            self.reset_retransmission(now);
        }

        // The voter that ends the election first must not keep all newcomers from counting.
        let follows = notification.state == PeerState::Following && notification.round == self.round;
        if self.is_newcomer() && notification.vote.epoch > 0 && follows && self.has_no_more(from, notification.vote) {
            self.supporters.insert(from, notification.vote);
        } else {
            self.supporters.remove(&from);
        }

        // A member's latest notification supersedes its earlier ones.
        let older = if is_looking { &mut self.settled } else { &mut self.ballots };
        older.remove(&from);

        let ballot = ReceivedVote {
            state: notification.state,
            vote: notification.vote,
            round: notification.round,
            version: notification.version,
        };
        match notification.state {
            PeerState::Looking if is_behind => None,
            PeerState::Looking => {
                self.compare(now, from, ballot, out);
                None
            }
            PeerState::Following | PeerState::Leading => {
                let elected = self.join(from, ballot, out);
                self.reconsider(now, ballot, out);
                elected
            }
            PeerState::Observing => None,
        }
    }

    /// The process of this voter has ended, so there is no vote of it to wait for.
    pub(crate) fn has_gone(&mut self, now: Duration, voter: ServerId) {
        if self.state == PeerState::Looking && voter != self.me {
            self.gone.insert(voter);
            self.finish_at = self.finish_at.map(|at| at.min(now + self.wait()));
        }
    }

    /// How long this member waits for a better vote once a quorum agrees: not at all if the others agree, too, are
    /// gone, or are passed over.
    fn wait(&self) -> Duration {
        let mine = self.ballot();
        let agrees = |voter| self.ballots.get(&voter).is_some_and(|ballot| ballot.agrees_with(&mine));
        let is_ignored = |voter| self.gone.contains(&voter) || self.is_ruled_out(voter);
        let is_unanimous = self.membership.voters().all(|voter| agrees(voter) || is_ignored(voter));
        if is_unanimous { Duration::ZERO } else { self.timeouts.finish }
    }

    pub(crate) fn tick(&mut self, now: Duration, out: &mut Outbox) -> Option<Elected> {
        if self.state != PeerState::Looking {
            return None;
        }

        let is_over = self.finish_at.take_if(|at| *at <= now).is_some();
        // Members that have a leader by now do not count.
        if is_over && self.agree(&self.ballots, &self.ballot()) {
            if self.may_end() {
                return Some(self.end(self.vote, self.round, out));
            }
            self.awaits_other_voters = true;
            self.reset_retransmission(now);
        }

        if self.repeat_at <= now {
            self.repeat = (self.repeat * 2).min(self.timeouts.repeat_max);
            self.broadcast_and_rearm(now, out);
        }
        None
    }

    /// The earliest time at which `Election::tick` has something to do. `None` if no election is running.
    pub fn deadline(&self) -> Option<Duration> {
        let looking = self.state == PeerState::Looking;
        looking.then(|| self.finish_at.map_or(self.repeat_at, |at| at.min(self.repeat_at)))
    }

    /// Handles the vote of a member that also looks for a leader, in this round or a later one.
    fn compare(&mut self, now: Duration, from: ServerId, ballot: ReceivedVote, out: &mut Outbox) {
        if ballot.vote.zxid == LOST_HISTORY {
            return;
        }
        if self.is_lost() {
            // This member takes no part in the election.
            self.round = self.round.max(ballot.round);
            self.reset_retransmission(now);
            return;
        }

        let before = (self.round, self.vote);
        if ballot.round > self.round {
            self.round = ballot.round;
            self.begin();
        }
        if self.should_adopt(ballot.vote) {
            self.cast(ballot.vote);
        }

        let has_changed = (self.round, self.vote) != before;
        if has_changed {
            self.broadcast_and_rearm(now, out);
        } else if ballot.vote != self.vote {
            // The sender may have ignored this member's vote because it was not `LOOKING` yet. Resend the vote now, so
            // that the sender does not have to wait for the retransmission timer.
            self.answer(now, from, out);
        }

        let is_repeated = self.ballots.insert(from, ballot) == Some(ballot);
        let mine = self.ballot();
        let is_decided = self.agree(&self.ballots, &mine);
        self.finish_at = match self.finish_at {
            // A notification that does not change the vote does not prolong the wait.
            Some(at) if is_decided && !has_changed => Some(at.min(now + self.wait())),
            None if self.awaits_other_voters && is_repeated => None,
            _ => is_decided.then(|| now + self.wait()),
        };
    }

    /// Returns true if `vote` is better than the current vote, and this member may support it.
    fn should_adopt(&self, vote: Vote) -> bool {
        let ensemble = self.membership.ensemble();
        let ignores_histories =
            mutation::is_on(Mutation::VotesIgnoreHistories) || mutation::is_on(Mutation::HistoriesAreIgnored);
        let is_better = if ignores_histories {
            vote.leader > self.vote.leader
        } else {
            // A voter without weight can never win, but a pending change may need its support for another one.
            vote > self.vote || !ensemble.may_lead(self.vote.leader)
        };

        let covers_own_history = (vote.epoch, vote.zxid) >= (self.own.epoch, self.own.zxid);
        let is_acceptable = self.is_candidate || vote.leader != self.me && covers_own_history;
        ensemble.may_lead(vote.leader) && !self.is_ruled_out(vote.leader) && is_better && is_acceptable
    }

    /// Stops passing over a candidate that a voter has just elected, and that still lacks a quorum itself. That voter
    /// may have counted a server that the candidate cannot hear. Otherwise it would blame the candidate next, and the
    /// members would pass it over in turns.
    fn reconsider(&mut self, now: Duration, of_follower: ReceivedVote, out: &mut Outbox) {
        let leader = of_follower.vote.leader;
        if let Some(&of_candidate) = self.ballots.get(&leader)
            && of_candidate.state == PeerState::Looking
            && of_candidate.agrees_with(&of_follower)
            && leader != self.me
            && self.passed_over.remove(&leader)
        {
            self.compare(now, leader, of_candidate, out);
        }
    }

    /// Resets the retransmission interval. The others may elect a leader soon, and report it only in reply to a
    /// notification.
    fn reset_retransmission(&mut self, now: Duration) {
        self.repeat = self.timeouts.repeat_min;
        self.repeat_at = self.repeat_at.min(now + self.repeat);
    }

    /// Handles the vote of a member that already has a leader. This member joins that leader if a quorum
    /// names it and the leader confirms it.
    fn join(&mut self, from: ServerId, ballot: ReceivedVote, out: &mut Outbox) -> Option<Elected> {
        if ballot.round == self.round {
            self.ballots.insert(from, ballot);
            if self.agree(&self.ballots, &ballot) && self.leads(&self.ballots, &ballot) {
                return Some(self.end(ballot.vote, ballot.round, out));
            }
        }

        self.settled.insert(from, ballot);
        if self.agree(&self.settled, &ballot) && self.leads(&self.settled, &ballot) {
            return Some(self.end(ballot.vote, ballot.round, out));
        }

        // A follower reports the epoch of its election until it is synchronized, which can take long. The leader may
        // need this member meanwhile. (Apache's servers wait.)
        let leader = ballot.vote.leader;
        let of_leader = *self.settled.get(&leader)?;
        if of_leader.state != PeerState::Leading || of_leader.vote.leader != leader {
            return None;
        }

        let names_leader =
            |other: &ReceivedVote| other.vote.leader == leader && other.vote.epoch <= of_leader.vote.epoch;
        if !self.membership.ensemble().is_quorum(|voter| self.settled.get(&voter).is_some_and(names_leader)) {
            return None;
        }
        Some(self.end(of_leader.vote, of_leader.round, out))
    }

    fn agree(&self, ballots: &BTreeMap<ServerId, ReceivedVote>, with: &ReceivedVote) -> bool {
        let agrees = |voter| ballots.get(&voter).is_some_and(|ballot| ballot.agrees_with(with));
        match with.state {
            PeerState::Looking => self.membership.is_quorum(agrees),
            _ => self.membership.ensemble().is_quorum(agrees),
        }
    }

    /// Returns true if the named leader itself knows that it leads. Otherwise two followers of a dead leader
    /// could make all others follow it.
    fn leads(&self, ballots: &BTreeMap<ServerId, ReceivedVote>, named: &ReceivedVote) -> bool {
        if named.vote.leader == self.me {
            // A member that has lost its history cannot lead, whatever the others remember.
            return named.round == self.round && !self.is_lost() && self.is_candidate;
        }
        ballots.get(&named.vote.leader).is_some_and(|ballot| ballot.state == PeerState::Leading)
    }

    fn is_lost(&self) -> bool {
        self.own.zxid == LOST_HISTORY
    }

    fn begin(&mut self) {
        self.supporters.clear();
        self.ballots.clear();
        self.finish_at = None;
        self.awaits_other_voters = false;

        let abstains = !self.is_candidate && !self.is_lost() && self.membership.ensemble().is_voter(self.me);
        let vote = if abstains { Vote { zxid: Zxid::ZERO, epoch: NO_CANDIDATE, ..self.own } } else { self.own };
        self.cast(vote);
    }

    fn cast(&mut self, vote: Vote) {
        self.vote = vote;
        if self.membership.is_voter(self.me) {
            self.ballots.insert(self.me, self.ballot());
        }
    }

    fn ballot(&self) -> ReceivedVote {
        ReceivedVote { state: self.state, vote: self.vote, round: self.round, version: VERSION }
    }

    fn end(&mut self, vote: Vote, round: i64, out: &mut Outbox) -> Elected {
        self.may_count = self.is_safe_with(vote);
        self.state = if vote.leader == self.me {
            PeerState::Leading
        } else if self.membership.is_observer(self.me) && self.promoted_by.is_empty() {
            PeerState::Observing
        } else {
            PeerState::Following
        };
        self.vote = vote;
        self.round = round.max(self.round);

        self.finish_at = None;
        self.awaits_other_voters = false;
        self.ballots.clear();
        self.supporters.clear();
        self.settled.clear();

        self.broadcast(out);
        Elected { state: self.state, vote }
    }

    /// What this member tells the others.
    pub(crate) fn notification(&self) -> Notification<'static> {
        Notification { state: self.state, vote: self.vote, round: self.round, version: VERSION, config: None }
    }

    fn broadcast_and_rearm(&mut self, now: Duration, out: &mut Outbox) {
        self.repeat_at = now + self.repeat;
        self.broadcast(out);
    }

    fn broadcast(&self, out: &mut Outbox) {
        let voters = self.membership.voters().filter(|voter| *voter != self.me);
        out.extend(voters.map(|voter| (voter, self.notification())));
    }

    /// Tells `to` this member's vote, unless it has just done so.
    pub(crate) fn answer(&mut self, now: Duration, to: ServerId, out: &mut Outbox) {
        let answer = self.notification();
        let is_duplicate = |(at, before): &(Duration, Notification<'_>)| *before == answer && now < *at + ANSWER_AGAIN;
        if !self.answered.get(&to).is_some_and(is_duplicate) {
            self.answered.insert(to, (now, answer));
            out.push((to, answer));
        }
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "exhaustive/election.rs"]
mod exhaustive;
