//! The metrics that a replica reports to operators.
//!
//! **Invariant**: metrics never influence what the replica does. The other files only report events.
//!
//! **Not here**: metrics of the surrounding machine, such as its disk ([`crate::event_loop`]), and output
//! (`corral_server::admin`).

use super::txn_ages::{LogPosition, TxnAges, TxnTimes};
use super::{Now, Replica, Role};
use crate::requests::refusal::Refusals;
use crate::requests::throttle::ThrottleState;
use crate::stages::distribution::Tally;
use crate::traffic::namespaces::{Names, Namespaces};
use corral_engine::Tree;
use corral_engine::histogram::Histogram;
use corral_engine::tree::quota;
use corral_proto::peer::PeerState;
use corral_proto::{Txn, Zxid};
use corral_zab::{ElectionCause, LinkId, Phase, ZabPeer};
use std::time::Duration;

/// Counters since the start. Times are in µs.
#[derive(Clone, Debug, Default)]
pub struct ReplicaCounters {
    /// Transactions handed to the log.
    pub logged: u64,
    /// The bytes of path and data of the applied writes in each namespace.
    pub namespace_writes: Namespaces,
    /// The times of transactions.
    pub times: TxnTimes,
    /// How long this member did not serve, each time.
    pub unavailable: Tally,
    /// The same for the times that ended with its own leadership.
    pub unavailable_as_leader: Tally,
    /// How long it took to get a leader's history, each time.
    pub synchronized: Tally,
    /// Clients that wanted to resume a session here.
    pub resumed: u64,
    /// As a leader: learners' requests to revalidate such sessions.
    pub revalidated: u64,
    /// Clients that were sent away, because this member did not serve.
    pub sent_away: u64,
    /// How often it stopped leading because a voter looked for a leader again.
    pub leaderships_abandoned: u64,
    /// The requests that it has refused although ZooKeeper may accept them.
    pub refusals: Refusals,
}

/// The elections in which a member took part.
#[derive(Clone, Debug, Default)]
pub struct ElectionCounters {
    pub count: u64,
    pub by_cause: [u64; ElectionCause::ALL.len()],
    /// How long they took, in ns.
    pub times: Histogram,
    /// When the current one began.
    since: Option<Duration>,
    /// When this member was elected. `None` unless it leads.
    pub leads_since: Option<Duration>,
    pub last: Option<ChangeOfLeader>,
}

/// A change of leader that has interrupted this member's service.
#[derive(Clone, Copy, Debug)]
pub struct ChangeOfLeader {
    /// The epoch that it began, and when this member served again.
    pub epoch: u32,
    pub ended_at: Duration,
    /// `None` if the leader has handed over.
    pub cause: Option<ElectionCause>,
    /// From the last contact with the former leader on.
    pub pause: Duration,
}

/// Turns the events of a replica into its metrics.
#[derive(Default)]
pub struct StatsRecorder {
    pub counters: ReplicaCounters,
    pub elections: ElectionCounters,
    ages: TxnAges,
    /// The number of proposals that this member has made as a leader.
    pub proposed: u64,
    /// Since when this member has not served. `None` if it serves.
    unavailable_since: Option<Duration>,
    /// Meanwhile: its last contact and its epoch before, and the cause of the first election.
    former: Option<(Duration, u32)>,
    first_cause: Option<ElectionCause>,
}

impl StatsRecorder {
    pub(super) fn refusals(&mut self) -> &mut Refusals {
        &mut self.counters.refusals
    }

    pub(super) fn namespaces(&self) -> &Names {
        self.counters.namespace_writes.names()
    }

    pub(super) fn on_looking(&mut self, now: Duration, cause: ElectionCause) {
        self.elections.count += 1;
        self.elections.by_cause[cause as usize] += 1;
        self.elections.since = Some(now);
        self.first_cause.get_or_insert(cause);
        self.elections.leads_since = None;
    }

    /// Records this member's new role. Returns the duration of the election, or `None` if there was none.
    pub(super) fn on_elected(&mut self, now: Duration, state: PeerState) -> Option<Duration> {
        self.elections.leads_since = (state == PeerState::Leading).then_some(now);

        let began = self.elections.since.take()?;
        let duration = now.saturating_sub(began);
        self.elections.times.time(duration);
        Some(duration)
    }

    pub(super) fn on_unavailable(&mut self, now: Duration, former: Option<(Duration, u32)>) {
        self.former = former;
        self.first_cause = None;
        self.unavailable_since = Some(now);
    }

    pub(super) fn on_serving(&mut self, role: &mut Role, epoch: u32, now: Duration) {
        self.ages.forget();
        let Some(since) = self.unavailable_since.take() else { return };

        if let Some((last_contact, _)) = self.former.filter(|(_, former)| *former < epoch) {
            let pause = now.saturating_sub(last_contact);
            self.elections.last = Some(ChangeOfLeader { epoch, ended_at: now, cause: self.first_cause, pause });
        }

        let downtime = now.saturating_sub(since);
        self.counters.unavailable.time(downtime);
        match role {
            Role::Following(following) => {
                if let Some(since) = following.synchronizes_since.take() {
                    self.counters.synchronized.time(now.saturating_sub(since));
                }
            }
            _ => self.counters.unavailable_as_leader.time(downtime),
        }
    }

    /// Records that a transaction, which its leader created at `created_ms`, was appended to the log.
    pub(super) fn on_logged(&mut self, zxid: Zxid, created_ms: i64) {
        self.counters.logged += 1;
        self.ages.logged(zxid, created_ms);
    }

    pub(super) fn on_acknowledged(&mut self, zab: &ZabPeer, link: LinkId, zxid: Zxid, now: Now) {
        let Some(leadership) = zab.leadership() else { return };
        // Only voters are counted, so their number is limited.
        if leadership.acknowledged(link).is_some()
            && let Some(voter) = leadership.learner(link)
            && let Some(us) = self.ages.age_us(zxid, now.wall_ms)
        {
            self.counters.times.acknowledged.entry(voter).or_default().record(us);
        }
    }

    /// Counts an applied transaction, or a part of a multi, and warns if it sets a quota that has no effect.
    #[inline]
    pub(super) fn on_node_written(&mut self, txn: &Txn<'_>, enforces_quotas: bool) {
        let (path, data) = match *txn {
            Txn::Create(node) | Txn::Create2(node) | Txn::CreateContainer(node) | Txn::CreateTtl(node, _) => {
                (node.path, node.data.unwrap_or_default())
            }
            Txn::SetData { path, data, .. } => (path, data.unwrap_or_default()),
            Txn::Delete { path } | Txn::DeleteContainer { path } => (path, &[][..]),
            _ => return,
        };
        self.counters.namespace_writes.record(path.as_bytes(), (path.len() + data.len()) as u64);
        if matches!(txn, Txn::Delete { .. } | Txn::DeleteContainer { .. }) {
            self.namespaces().on_deleted(path);
        }

        if !enforces_quotas && let Some(subtree) = quota::hard_limited_by(path, data) {
            tracing::warn!(
                "the hard quota of {subtree:?} is not enforced while this server leads; set enforceQuota=true on all \
                 servers"
            );
        }
    }

    /// Records the ages of the transactions that were logged, became durable or were committed since the last call.
    fn record_ages(&mut self, zab: &ZabPeer, now: Now) {
        let position =
            LogPosition { logged: zab.epochs().last, durable: zab.durable_upto(), committed: zab.committed() };
        let times = &mut self.counters.times;
        match zab.learner() {
            None => self.ages.record_as_leader(position, now.wall_ms, times),
            Some((_, learner)) if learner.is_observer() => self.ages.record_as_observer(position, now.wall_ms, times),
            Some(_) => self.ages.record_as_follower(position, now.wall_ms, times),
        }
    }

    pub(super) fn count_proposal(&mut self) {
        self.proposed += 1;
    }

    /// Counts an applied transaction that no client of this member waits for.
    pub(super) fn count_remote_txn(&mut self) {
        self.ages.count_other();
    }

    pub(super) fn count_resumption(&mut self) {
        self.counters.resumed += 1;
    }

    pub(super) fn count_revalidation(&mut self) {
        self.counters.revalidated += 1;
    }

    /// Counts a client that was refused because this member does not serve.
    pub(super) fn count_refused_client(&mut self) {
        self.counters.sent_away += 1;
    }

    /// Counts a leadership that ended because a voter started an election.
    pub(super) fn count_abandoned_leadership(&mut self) {
        self.counters.leaderships_abandoned += 1;
    }
}

impl Replica {
    pub fn stats(&self) -> &StatsRecorder {
        &self.stats
    }

    /// Counts writes under the same names as the workers count reads. Call it before the first request.
    pub fn share_namespaces(&mut self, names: Names) {
        if let Role::Leading(leading) = &mut self.role {
            leading.sequencer.share_namespaces(names.clone());
        }
        self.stats.counters.namespace_writes = Namespaces::sharing(names);
    }

    /// Releases the series of the namespaces that `tree` lacks. The tree may be incomplete unless this member serves.
    pub fn release_deleted_namespaces(&self, tree: &Tree) {
        if self.is_serving() {
            self.stats.namespaces().retain_existing(tree);
        }
    }

    /// Records how far the transactions are. Called in every turn, after the disk has reported.
    pub fn record_steps(&mut self, now: Now) {
        if !self.is_serving() {
            return self.stats.ages.forget();
        }
        if self.has_committed() {
            self.stats.ages.begin_apply_wait(now.uptime);
        }

        self.stats.record_ages(&self.zab, now);
    }

    /// Records that everything up to `upto` is in the tree.
    pub fn record_applied(&mut self, upto: Zxid, now: Now) {
        self.stats.ages.record_applied(upto, now, &mut self.stats.counters.times);
        if !self.has_committed() {
            self.stats.ages.end_apply_wait();
        }
    }

    /// The number of sessions that this member tracks: on a leader all, on a learner those of its own
    /// clients.
    pub fn sessions(&self) -> usize {
        match &self.role {
            Role::Leading(leading) => leading.sessions.len(),
            Role::Following(_) => self.clients.attachments.len(),
            _ => 0,
        }
    }

    /// Resets [`LeaderState::proposal_bytes`](super::LeaderState::proposal_bytes).
    pub fn reset_proposal_bytes(&mut self) {
        if let Role::Leading(leading) = &mut self.role {
            leading.proposal_bytes = None;
        }
    }

    pub fn throttle(&self) -> ThrottleState {
        self.session_gate.throttle_state()
    }

    /// The number of logged transactions that are not applied yet.
    pub fn outstanding(&self) -> usize {
        self.proposals.len()
    }

    /// The role of this member. For a leader also the number of synchronized learners that vote, and of those
    /// that do not. `None` while no clients are served, or only read-only ones.
    pub fn state(&self) -> Option<(PeerState, (usize, usize))> {
        if !self.is_serving() {
            return None;
        }

        let learners = self.zab.leadership().map_or((0, 0), |leadership| leadership.synchronized());
        Some((self.zab.state(), learners))
    }

    /// The phase of the protocol, in Apache's words. Empty for a standalone server.
    pub fn phase(&self) -> &'static str {
        if self.options.peer.is_standalone {
            return "";
        }

        match self.zab.phase() {
            Phase::Election => "election",
            Phase::Discovery => "discovery",
            Phase::Broadcast if self.is_serving() => "broadcast",
            Phase::Synchronization | Phase::Broadcast => "synchronization",
        }
    }
}
