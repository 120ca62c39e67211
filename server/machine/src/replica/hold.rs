//! What a member keeps while it holds its clients through a change of leader, and the decision when that ends.
//!
//! **Invariants**: [`Hold::decide`] is the only place that ends a hold. It resumes only in a later epoch, under a
//! leader that lets one connection write for each session. `server/machine/README.md` has the proof.
//!
//! **Not here**: the transitions ([`super::service`]), matching and sending the requests again ([`super::failover`]),
//! the silence of the workers and the timeout of each connection ([`crate::clients::worker`]).

use super::PendingClient;
use super::outbox::Outbox;
use super::unanswered::Unanswered;
use crate::clients::changes::Changes;
use crate::clients::hold::{HoldLimits, ReleaseReason};
use crate::coverage::Probe;
use crate::options::HoldOptions;
use corral_engine::Tree;
use corral_engine::tree::Generation;
use corral_proto::ServerId;
use corral_proto::keeper::Features;
use corral_proto::response::Response;
use corral_zab::Obstacle::{self, Disk, LeaderStays, QuorumDown, QuorumSilent};
use std::time::Duration;

/// A member is not about to serve again if its log disk has hung, or the others have kept their leader, for this long.
pub(super) const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The role in which a member has last served.
#[derive(Clone, Copy)]
pub(super) struct FormerRole {
    pub(super) epoch: u32,
    /// The leader whose follower it was, and the round of that election.
    pub(super) leader: Option<(ServerId, i64)>,
    /// The extensions of ClickHouse Keeper that its clients were offered.
    pub(super) features: Features,
}

/// Something that happens during a hold.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// Time has passed. `joins` is the epoch of the leader with which this member is being synchronized.
    Tick {
        now: Duration,
        obstacle: Option<Obstacle>,
        joins: Option<u32>,
    },
    /// An election has begun at this time.
    Looking(Duration),
    /// This member follows this leader, which has won the election of this round.
    Follows(ServerId, i64),
    /// A transaction was applied tentatively.
    Applied,
    /// The tree changes in a way that the hold cannot record, or while a worker may still read it.
    TreeReplaced,
    ReadOnlyServiceIsDue,
    /// This member serves again. It `can_continue` connections if it takes clients, and their sessions are fenced.
    Serves {
        epoch: u32,
        is_stale: bool,
        can_continue: bool,
        features: Features,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Wait,
    Resume,
    Release(ReleaseReason),
}

pub struct Hold {
    options: HoldOptions,
    pub(super) limits: HoldLimits,
    former: FormerRole,
    /// When a quorum must have answered this member's votes.
    quorum_check_at: Option<Duration>,
    /// The generation of the tree that the clients have seen.
    pub(super) generation: Generation,
    pub(super) unanswered: Unanswered,
    /// The replies and the changes for watches that result from tentative transactions.
    pub(super) withheld: Outbox,
    pub(super) changes: Changes,
}

impl Hold {
    pub(super) fn new(
        options: HoldOptions,
        limits: HoldLimits,
        former: FormerRole,
        generation: Generation,
        unanswered: Unanswered,
        withheld: Outbox,
    ) -> Hold {
        let changes = Changes::default();
        Hold { options, limits, former, quorum_check_at: None, generation, unanswered, withheld, changes }
    }

    /// Decides what becomes of the clients after an `event`.
    pub(super) fn decide(&self, event: Event) -> Decision {
        let FormerRole { epoch: former_epoch, leader: former_leader, features: former_features } = self.former;
        let began_at = self.limits.until - self.options.timeout;
        let is_quorum_due = |now| self.quorum_check_at.is_some_and(|at| at <= now);

        Decision::Release(match event {
            Event::Tick { obstacle: Some(QuorumDown), .. } | Event::ReadOnlyServiceIsDue => ReleaseReason::NoQuorum,
            Event::Tick { now, obstacle: Some(QuorumSilent), .. } if is_quorum_due(now) => ReleaseReason::NoQuorum,
            Event::Tick { now, obstacle: Some(LeaderStays(timeout)), .. }
                if now >= began_at + OBSTACLE_TIMEOUT.max(timeout * 3 / 2) =>
            {
                ReleaseReason::SameLeader
            }
            Event::Tick { now, obstacle: Some(Disk), .. } if now >= began_at + OBSTACLE_TIMEOUT => {
                ReleaseReason::Timeout
            }
            Event::Tick { joins: Some(epoch), .. } if epoch <= former_epoch => ReleaseReason::SameLeader,
            Event::Tick { now, .. } if now >= self.limits.until => ReleaseReason::Timeout,
            // Only the link was lost. The timeouts of the sessions keep running on that leader, so their clients must
            // not wait until it can be reached.
            Event::Follows(leader, round) if former_leader == Some((leader, round)) => ReleaseReason::SameLeader,
            Event::Applied if self.changes.bytes() > self.options.changes_bytes_max => ReleaseReason::TooManyChanges,
            Event::TreeReplaced => ReleaseReason::TreeReplaced,
            Event::Tick { .. } | Event::Looking(_) | Event::Follows(..) | Event::Applied => return Decision::Wait,

            Event::Serves { epoch, .. } if epoch <= former_epoch => ReleaseReason::SameLeader,
            Event::Serves { is_stale: true, .. } => ReleaseReason::Timeout,
            Event::Serves { can_continue: true, features, .. } if features.contains(former_features) => {
                return Decision::Resume;
            }
            Event::Serves { .. } => ReleaseReason::Incompatible,
        })
    }

    /// Updates the timers after an `event` that has not ended the hold.
    pub(super) fn record(&mut self, event: Event) {
        match event {
            Event::Looking(now) => self.quorum_check_at = Some(now + self.options.quorum_timeout()),
            Event::Tick { now, .. } => _ = self.quorum_check_at.take_if(|at| *at <= now),
            _ => {}
        }
    }

    /// The time of the next [`Event::Tick`] that may end the hold.
    pub(super) fn deadline(&self) -> Duration {
        self.limits.until.min(self.quorum_check_at.unwrap_or(Duration::MAX))
    }

    /// Answers the `sync` requests that a connection has sent before a `write`, which is about to be applied. The old
    /// leader got them first, so the tree has all that it had ordered by then.
    pub(super) fn answer_syncs_before(&mut self, tree: &Tree, write: PendingClient) {
        let Some(syncs) = self.unanswered.syncs.get_mut(&write.conn) else { return };
        while let Some(sync) = syncs.pop_front_if(|sync| sync.client.order < write.order) {
            Probe::SyncAnsweredFromHistory.hit();
            self.withheld.reply(sync.client, tree.last_applied(), 0, &Response::Sync(sync.path.as_deref()), false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Release, Resume, Wait};
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A follower of server 3 has left epoch 2, and holds its clients for a second.
    fn of_a_follower() -> Hold {
        let limits = HoldLimits { until: ms(1000), last_contact: ms(0) };
        let former = FormerRole { epoch: 2, leader: Some((ServerId(3), 7)), features: Features(1) };
        let generation = Tree::new(1).generation();
        Hold::new(HoldOptions::new(ms(1000)), limits, former, generation, Unanswered::default(), Outbox::new(1))
    }

    fn tick(now_ms: u64, obstacle: Option<Obstacle>, joins: Option<u32>) -> Event {
        Event::Tick { now: ms(now_ms), obstacle, joins }
    }

    #[test]
    fn only_a_later_epoch_with_all_former_features_resumes() {
        let serves =
            |epoch, is_stale, can_continue, features| Event::Serves { epoch, is_stale, can_continue, features };
        for (event, expected) in [
            (tick(999, Some(QuorumSilent), Some(3)), Wait),
            (tick(1000, None, Some(3)), Release(ReleaseReason::Timeout)),
            (tick(1, None, Some(2)), Release(ReleaseReason::SameLeader)),
            (Event::Follows(ServerId(3), 7), Release(ReleaseReason::SameLeader)),
            (Event::Follows(ServerId(3), 8), Wait),
            (serves(3, false, true, Features(1)), Resume),
            (serves(3, false, true, Features(3)), Resume),
            (serves(2, false, true, Features(1)), Release(ReleaseReason::SameLeader)),
            (serves(3, true, true, Features(1)), Release(ReleaseReason::Timeout)),
            (serves(3, false, false, Features(1)), Release(ReleaseReason::Incompatible)),
            (serves(3, false, true, Features(2)), Release(ReleaseReason::Incompatible)),
        ] {
            assert_eq!(of_a_follower().decide(event), expected, "{event:?}");
        }
    }

    #[test]
    fn a_hung_disk_or_a_leader_that_stays_ends_the_hold_early() {
        let mut hold = of_a_follower();
        hold.options.timeout = ms(9000);
        hold.limits.until = ms(9000);

        assert_eq!(hold.decide(tick(8999, None, None)), Wait);
        assert_eq!(hold.decide(tick(999, Some(Disk), None)), Wait);
        assert_eq!(hold.decide(tick(1000, Some(Disk), None)), Release(ReleaseReason::Timeout));

        for (suspicion_timeout, released_at) in [(500, 1000), (2000, 3000)] {
            let stays = Some(LeaderStays(ms(suspicion_timeout)));
            assert_eq!(hold.decide(tick(released_at - 1, stays, None)), Wait);
            assert_eq!(hold.decide(tick(released_at, stays, None)), Release(ReleaseReason::SameLeader));
        }
    }

    #[test]
    fn a_quorum_must_answer_within_a_quarter_of_the_hold() {
        let mut hold = of_a_follower();
        hold.record(Event::Looking(ms(100)));
        assert_eq!(hold.deadline(), ms(350));
        assert_eq!(hold.decide(tick(349, Some(QuorumSilent), None)), Wait);
        assert_eq!(hold.decide(tick(350, Some(QuorumSilent), None)), Release(ReleaseReason::NoQuorum));

        hold.record(tick(350, None, None));
        assert_eq!((hold.decide(tick(400, Some(QuorumSilent), None)), hold.deadline()), (Wait, ms(1000)));
    }
}
