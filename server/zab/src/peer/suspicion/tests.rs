//! Ensembles with the manual's tick, in which members stop hearing each other.

use crate::dialect::Dialect;
use crate::harness::{Cluster, End, Run, Step};
use crate::{Action, ElectionCause, LogState, Obstacle, PeerOptions, Transition, ZabPeer};
use corral_proto::ServerId;
use std::time::Duration;

const TICK: Duration = Duration::from_secs(2);

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// An ensemble, and the elections that its members have begun since it was established.
struct Rig {
    cluster: Cluster,
    elections: Vec<(i64, ElectionCause)>,
}

impl Rig {
    /// The voter with the highest id leads.
    fn new(voters: &[i64], observers: &[i64], configure: impl Fn(&mut PeerOptions)) -> Rig {
        let mut cluster = Cluster::new(voters, observers, &[], PeerOptions::new(ServerId(0), TICK));
        for id in voters.iter().chain(observers).map(|id| ServerId(*id)) {
            configure(&mut cluster.member(id).options);
            cluster.take(Step::Start(id, 9), &mut Run::default());
        }

        let mut rig = Rig { cluster, elections: Vec::new() };
        rig.run(TICK, |_, _| false);
        assert!(rig.cluster.has_converged());
        rig.elections.clear();
        rig
    }

    fn of_three() -> Rig {
        Rig::new(&[1, 2, 3], &[], |_| {})
    }

    /// Lets `duration` pass, in which nothing gets from one member to another if `is_cut` says so. A member that is cut
    /// off from itself is frozen.
    fn run(&mut self, duration: Duration, is_cut: impl Fn(i64, i64) -> bool) {
        let may = |cluster: &Cluster, step| {
            let (to, from) = cluster.parties(step);
            !is_cut(from.0, to.0) && !is_cut(to.0, to.0)
        };

        let run = &mut Run::default();
        self.cluster.stabilize(duration, may, take_and_tick(run));

        for (member, action) in &run.actions {
            if let Action::Transition(Transition::Looking(cause)) = action {
                self.elections.push((member.0, *cause));
            }
        }
    }

    fn peer(&mut self, id: i64) -> &mut ZabPeer {
        self.cluster.member(ServerId(id)).peer.as_mut().expect("the member is up")
    }

    /// The leader under which each of these members serves, or 0.
    fn leaders<const N: usize>(&mut self, members: [i64; N]) -> [i64; N] {
        members.map(|id| if self.peer(id).serves() { self.peer(id).leader().map_or(0, |it| it.0) } else { 0 })
    }

    /// Freezes the leader, and returns how long it takes until member 1 serves in another epoch.
    fn time_to_replace_the_leader(&mut self) -> Duration {
        let began = self.cluster.now;
        let epoch = self.peer(1).epochs().current;
        let [leader] = self.leaders([1]);
        assert_ne!(leader, 1);

        while self.peer(1).epochs().current == epoch {
            self.run(ms(10), isolates(leader));
        }
        let took = self.cluster.now - began;

        self.run(TICK, |_, _| false);
        assert!(self.cluster.has_converged());
        took
    }
}

/// A server looks at its timers in every turn.
fn take_and_tick(run: &mut Run) -> impl FnMut(&mut Cluster, Step) {
    |cluster, step| {
        let member = cluster.parties(step).0;
        cluster.take(step, run);
        cluster.take(Step::Tick(member), run);
    }
}

/// The member is frozen.
fn isolates(member: i64) -> impl Fn(i64, i64) -> bool {
    move |from, to| from == member || to == member
}

/// The member runs, but exchanges nothing with the `others`.
fn separates(member: i64, others: &[i64]) -> impl Fn(i64, i64) -> bool {
    move |from, to| (from == member && others.contains(&to)) || (to == member && others.contains(&from))
}

#[test]
fn a_frozen_leader_is_replaced_after_the_suspicion_timeout_and_follows_when_it_wakes_up() {
    let mut rig = Rig::new(&[1, 2, 3], &[4], |_| {});
    rig.run(ms(390), isolates(3));
    assert_eq!(rig.elections, []);

    rig.run(ms(110), isolates(3));
    assert_eq!(rig.leaders([1, 2]), [2, 2]);
    rig.run(ms(200), isolates(3));
    assert_eq!(rig.leaders([4]), [2]);
    assert!(rig.elections.starts_with(&[(2, ElectionCause::LeaderSuspected), (1, ElectionCause::LeaderSuspected)]));

    rig.run(ms(700), |_, _| false);
    assert_eq!(rig.leaders([1, 2, 3, 4]), [2; 4]);
}

/// Regression: a follower learned the suspicion timeout only with the next periodic heartbeat.
#[test]
fn a_follower_that_has_just_joined_suspects_the_leader() {
    let mut rig = Rig::of_three();
    rig.cluster.take(Step::Crash(ServerId(1), 0), &mut Run::default());
    rig.run(ms(30), |_, _| false);
    rig.cluster.take(Step::Start(ServerId(1), 9), &mut Run::default());
    rig.run(ms(1), |_, _| false);
    assert_eq!(rig.leaders([1]), [3]);

    rig.run(ms(500), isolates(3));
    assert_eq!(rig.leaders([1, 2]), [2, 2]);
}

#[test]
fn a_leader_that_can_only_send_or_only_receive_is_replaced() {
    for sends in [false, true] {
        let mut rig = Rig::of_three();
        rig.run(ms(600), |from, to| from != to && 3 == if sends { to } else { from });
        assert_eq!(rig.leaders([1, 2]), [2, 2], "sends: {sends}");
    }
}

/// Regression: a leader that lost 30 % of its packets stayed, because the followers took turns in suspecting it.
#[test]
fn a_suspicion_that_recurs_lasts_for_a_tick() {
    for (until_it_recurs, until_the_other, leader) in [(TICK, ms(200), 2), (TICK, TICK, 3), (TICK * 6, ms(200), 3)] {
        let mut rig = Rig::of_three();
        for (follower, calm) in [(1, until_it_recurs), (1, until_the_other), (2, TICK)] {
            rig.run(ms(600), separates(follower, &[3]));
            rig.run(calm, |_, _| false);
        }
        assert_eq!(rig.leaders([1, 2, 3]), [leader; 3], "{until_it_recurs:?}, {until_the_other:?}");
    }
}

#[test]
fn one_bad_link_starts_no_election_until_the_sync_limit() {
    let mut rig = Rig::of_three();
    rig.run(TICK * 4, separates(1, &[3]));
    assert_eq!((rig.leaders([1, 2, 3]), &rig.elections[..]), ([3, 3, 3], &[][..]));

    rig.run(TICK * 2, separates(1, &[3]));
    assert_eq!(rig.leaders([1, 2, 3]), [0, 3, 3]);
    assert_eq!(rig.elections, [(1, ElectionCause::SyncLimit)]);
}

#[test]
fn two_of_five_voters_depose_no_leader_and_three_do() {
    let mut rig = Rig::new(&[1, 2, 3, 4, 5], &[], |_| {});
    rig.run(TICK, separates(5, &[1, 2]));
    assert_eq!(rig.elections, []);

    rig.run(ms(600), separates(5, &[1, 2, 3]));
    assert_eq!(rig.leaders([1, 2, 3, 4]), [4; 4]);
}

#[test]
fn suspicions_at_different_times_do_not_add_up() {
    let mut rig = Rig::of_three();
    rig.run(ms(800), separates(1, &[3]));
    rig.run(ms(10), |_, _| false);
    rig.run(ms(800), separates(2, &[3]));
    assert_eq!(rig.elections, []);
}

#[test]
fn a_suspicion_that_could_elect_nobody_starts_no_election() {
    let mut rig = Rig::of_three();
    rig.cluster.take(Step::Crash(ServerId(1), 0), &mut Run::default());
    rig.run(TICK * 2, isolates(3));
    assert_eq!(rig.elections, []);

    let mut rig = Rig::of_three();
    rig.peer(1).log_state = LogState { is_full: true, ..LogState::default() };
    rig.run(TICK * 2, isolates(3));
    assert_eq!(rig.elections, []);
}

#[test]
fn a_voter_that_looks_for_a_leader_counts_as_suspecting() {
    let mut rig = Rig::of_three();
    let (link, _) = rig.cluster.links.iter().find(|(_, link)| link.ends[1].owner == ServerId(1)).unwrap();
    rig.cluster.take(Step::Close(*link, End::Learner), &mut Run::default());

    rig.run(ms(600), isolates(3));
    assert_eq!(rig.leaders([1, 2]), [2, 2]);
}

/// Regression: a follower that had missed the designation waited for the frozen target for `initLimit`.
#[test]
fn a_member_gives_up_a_leader_that_names_no_epoch_when_a_quorum_is_looking() {
    let mut rig = Rig::of_three();
    let (&link, _) = rig.cluster.links.iter().find(|(_, link)| link.ends[1].owner == ServerId(2)).unwrap();
    let take = |cluster: &mut Cluster, step| cluster.take(step, &mut Run::default());
    take(&mut rig.cluster, Step::Transfer(ServerId(3), ServerId(1)));
    let is_early =
        |cluster: &Cluster, step| cluster.parties(step).0 != ServerId(2) && !matches!(step, Step::Connect(..));
    rig.cluster.stabilize(Duration::ZERO, is_early, take);
    take(&mut rig.cluster, Step::Close(link, End::Learner));

    rig.run(ms(10), |_, to| to == 1);
    assert_eq!(rig.peer(2).leader(), Some(ServerId(1)));
    rig.run(ms(500), isolates(1));
    assert_eq!(rig.leaders([2, 3]), [2, 2]);
}

/// Regression: a short pause of the leader stopped all writes for `initLimit`.
#[test]
fn a_successor_whose_quorum_port_drops_connections_is_given_up() {
    let mut rig = Rig::of_three();
    let mut run = |duration, is_frozen: bool| {
        let may = |cluster: &Cluster, step| {
            let (to, from) = cluster.parties(step);
            let is_dropped = matches!(step, Step::Connect(..)) && from == ServerId(2);
            !(is_dropped || is_frozen && isolates(3)(from.0, to.0))
        };
        rig.cluster.stabilize(duration, may, take_and_tick(&mut Run::default()));
    };

    run(ms(700), true);
    run(ms(900), false);
    assert!(rig.cluster.has_converged());
    assert_ne!(rig.leaders([1]), [2]);
}

/// Regression: the others waited for `initLimit`.
#[test]
fn a_successor_that_freezes_before_it_names_its_epoch_is_given_up_after_a_tick() {
    let mut rig = Rig::new(&[1, 2, 3, 4, 5], &[], |_| {});
    let may = |cluster: &Cluster, step| {
        let (to, from) = cluster.parties(step);
        let is_ignored = to == ServerId(4) && matches!(step, Step::Deliver(_, End::Master));
        !(is_ignored || isolates(5)(from.0, to.0))
    };
    rig.cluster.stabilize(ms(600), may, take_and_tick(&mut Run::default()));
    assert_eq!(rig.peer(1).leader(), Some(ServerId(4)));

    rig.run(TICK + ms(300), |from, to| from > 3 || to > 3);
    assert_eq!(rig.leaders([1, 2, 3]), [3; 3]);
}

/// Regression: the new leader waited for `initLimit` or `syncLimit`, and the restarted member could not join it alone.
#[test]
fn a_new_leader_whose_follower_freezes_at_any_step_serves_with_a_restarted_member() {
    let mut base = Rig::of_three();
    base.cluster.take(Step::Crash(ServerId(3), 0), &mut Run::default());

    for steps in 0.. {
        let mut rig = Rig { cluster: base.cluster.clone(), elections: Vec::new() };
        let left = std::cell::Cell::new(steps);
        let run = &mut Run::default();
        rig.cluster.stabilize(
            TICK,
            |_, _| left.get() > 0,
            |cluster, step| {
                left.set(left.get() - 1);
                take_and_tick(run)(cluster, step);
            },
        );
        let is_last = rig.leaders([1]) == [2];

        rig.cluster.take(Step::Start(ServerId(3), 9), run);
        rig.run(2 * TICK, isolates(1));
        let [second, third] = rig.leaders([2, 3]);
        assert!(second > 0 && second == third, "no leader after {steps} steps");
        if is_last {
            return assert_eq!(rig.elections.iter().find(|(id, _)| *id == 2), Some(&(2, ElectionCause::QuorumLost)));
        }
    }
}

#[test]
fn a_follower_that_alone_has_lost_its_link_learns_that_the_leader_stays() {
    let mut rig = Rig::of_three();
    rig.cluster.take(Step::TimeOut(ServerId(1)), &mut Run::default());
    rig.run(ms(100), separates(1, &[3]));
    assert_eq!(rig.peer(1).obstacle(Duration::ZERO), Some(Obstacle::LeaderStays(ms(500))));
}

#[test]
fn members_that_were_all_paused_keep_their_leader() {
    for mut rig in [Rig::of_three(), Rig::new(&[3], &[4], |_| {})] {
        rig.cluster.take(Step::Tick(ServerId(3)), &mut Run::default());
        rig.run(ms(3000), |_, _| true);
        rig.run(ms(300), isolates(3));
        rig.run(TICK, |_, _| false);
        assert_eq!(rig.elections, []);
    }
}

#[test]
fn followers_under_backpressure_do_not_suspect_the_leader() {
    let mut rig = Rig::of_three();
    for _ in 0..10 {
        rig.run(ms(300), |from, to| from == 3 && to != 3);
        let now = rig.cluster.now;
        rig.peer(1).excuse_leader(now);
    }
    assert_eq!(rig.elections, []);
}

#[test]
fn one_voter_without_the_early_election_turns_it_off_for_all() {
    let turned_off: fn(&mut PeerOptions) = |options| options.suspicion_timeout = Duration::ZERO;
    let zookeeper: fn(&mut PeerOptions) = |options| options.dialect = Dialect::ZooKeeper;

    for (member, change) in [(1, turned_off), (1, zookeeper), (5, turned_off), (5, zookeeper)] {
        let mut rig = Rig::new(&[1, 2, 3, 4, 5], &[], |options| {
            if options.me == ServerId(member) {
                change(options);
            }
        });
        rig.run(TICK * 4, isolates(5));
        assert_eq!(rig.elections, [], "member {member}");
    }
}

#[test]
fn an_observer_without_the_early_election_turns_nothing_off() {
    let mut rig = Rig::new(&[1, 2, 3], &[4], |options| {
        if options.me == ServerId(4) {
            options.dialect = Dialect::ZooKeeper;
        }
    });
    rig.run(ms(500), isolates(3));
    assert_eq!(rig.leaders([1, 2]), [2, 2]);
}

#[test]
fn the_timeout_doubles_when_elections_recur_and_falls_again_after_a_calm_time() {
    let mut rig = Rig::of_three();
    for timeout in [500, 1000, 2000, 2000] {
        let took = rig.time_to_replace_the_leader();
        assert!((ms(timeout - 100)..=ms(timeout + 10)).contains(&took), "{took:?} instead of {timeout} ms");
    }

    rig.run(TICK * 62, |_, _| false);
    assert!(rig.time_to_replace_the_leader() <= ms(510));
}
