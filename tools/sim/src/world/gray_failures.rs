//! The drill `GrayFailures`: hosts that go silent, freeze, or pass packets in one direction only.
//!
//! **Invariants** that are checked: the troubles of a minority, and a pause of all members, depose no leader. When the
//! leader or the target of a transfer fails, the other members serve again within a bound, and close no connection.
//! A leader that goes silent while it synchronizes, and an observer master, are replaced within a bound, too.
//!
//! **Not here**: the safety checks, which run after every step as always.

use super::super::plan::Kind;
use super::*;
use corral_machine::clients::hold::ReleaseReason;
use rand::seq::SliceRandom;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// By when the other voters serve again, and the observers, with the default suspicion timeout of 500 ms.
const VOTERS_SERVE_WITHIN: Duration = ms(650);
const OBSERVERS_SERVE_WITHIN: Duration = ms(1000);

/// Long enough for a suspicion to begin, or to lapse.
const A_WHILE: Duration = ms(1200);

impl World {
    pub(super) fn gray_failures(&mut self) {
        assert!(self.plan.settings.has_production_timeouts, "the bounds are those of production");
        let leader = self.members.iter().position(SimulatedMember::leads).expect("all members serve");
        let mut followers: Vec<usize> = (0..self.plan.size.servers).filter(|voter| *voter != leader).collect();
        followers.shuffle(&mut self.random);
        self.run_for(A_WHILE);

        let epochs = self.history.epochs();
        self.disturb_a_minority(leader, &followers);
        self.run_for(A_WHILE);
        assert_eq!(self.history.epochs(), epochs, "suspicion: a working leader was deposed");

        let has_masters = self.plan.settings.has_observer_masters && self.plan.size.observers > 0;
        match self.random.random_range(0..8) {
            0 => self.freeze_the_target_of_a_transfer(leader, followers[0]),
            1 => self.freeze_a_leader_that_synchronizes(followers[0]),
            2 if has_masters => self.freeze_an_observer_master(&followers),
            _ => self.fail_the_leader(leader, &followers),
        }
    }

    fn cut(&mut self, one: usize, others: &[usize], lasts: Duration) {
        for &other in others {
            self.inject_in_drill(Kind::OneWay(one, other), lasts);
            self.inject_in_drill(Kind::OneWay(other, one), lasts);
        }
    }

    fn disturb_a_minority(&mut self, leader: usize, followers: &[usize]) {
        let (minority, rest) = followers.split_at(followers.len() / 2);
        match self.random.random_range(0..3) {
            0 => self.cut(leader, minority, A_WHILE),
            1 => {
                // The leader happens to wake up last.
                self.inject_in_drill(Kind::Pause(leader), A_WHILE);
                for &follower in followers {
                    self.inject_in_drill(Kind::Pause(follower), A_WHILE - ms(100));
                }
            }
            _ => {
                // A minority suspects the leader, and cannot withdraw that. Later another follower suspects it.
                self.cut(leader, minority, A_WHILE);
                self.run_for(A_WHILE - ms(100));
                for &follower in minority {
                    self.cut(follower, rest, 5 * A_WHILE);
                }
                self.run_for(A_WHILE);
                self.cut(leader, &rest[..1], A_WHILE);
                self.run_for(3 * A_WHILE);
            }
        }
        self.run_for(A_WHILE);
    }

    fn fail_the_leader(&mut self, leader: usize, followers: &[usize]) {
        let others = self.all_but(leader);
        let epoch = self.epoch_served_by(leader);

        let lasts = A_WHILE * self.random.random_range(2..6);
        let last_of = move |world: &World| world.peer(leader).expect("it runs").epochs().last;
        let mut paused_with = None;
        match self.random.random_range(0..5) {
            0 => {
                self.inject_in_drill(Kind::Pause(leader), lasts);
                paused_with = Some(last_of(self));
            }
            1 => self.cut(leader, &others, lasts),
            2 => {
                // The leader keeps a minority of the voters, which does not suspect it.
                let quorum = &followers[..self.plan.size.servers / 2 + 1];
                self.cut(leader, quorum, lasts);
                self.cut(leader, &others[followers.len()..], lasts);
            }
            direction => {
                for &other in &others {
                    let kind = if direction == 3 { Kind::OneWay(leader, other) } else { Kind::OneWay(other, leader) };
                    self.inject_in_drill(kind, lasts);
                }
            }
        }

        self.await_failover(leader, epoch, lasts - ms(100));
        if let Some(last) = paused_with {
            let orders = self.wait_for(A_WHILE, |world| last_of(world) > last && last_of(world).epoch() == epoch);
            assert!(!orders, "pause: a leader that was deposed meanwhile orders a write");
        }
    }

    fn freeze_a_leader_that_synchronizes(&mut self, target: usize) {
        let others = self.all_but(target);
        let epoch = self.epoch_served_by(target);
        self.inject_in_drill(Kind::Transfer(target), Duration::ZERO);
        let has_promised = |world: &World, member| world.peer(member).is_some_and(|it| it.epochs().accepted > epoch);
        self.wait_for(A_WHILE, |world| others.iter().any(|other| has_promised(world, *other)));

        self.inject_in_drill(Kind::Pause(target), 4 * A_WHILE);
        self.run_for(ms(100));
        let voters = &others[..self.plan.size.servers - 1];
        let serve = self.wait_for(ms(2900), |world| voters.iter().all(|voter| world.members[*voter].serves()));
        assert!(serve, "synchronization: a voter still waits for a silent leader after 3 s");
    }

    fn freeze_an_observer_master(&mut self, followers: &[usize]) {
        let observer = self.plan.size.servers;
        let is_master = |world: &World, follower: usize| {
            let mut learners =
                world.peer(follower).and_then(|it| it.learner_master()).into_iter().flat_map(|it| it.learners());
            learners.any(|(_, id, _, is_synchronized)| id == world.members[observer].id && is_synchronized)
        };
        let Some(master) = followers.iter().copied().find(|follower| is_master(self, *follower)) else { return };

        self.inject_in_drill(Kind::Pause(master), 3 * A_WHILE);
        let has_moved =
            self.wait_for(ms(2000), |world| followers.iter().any(|it| *it != master && is_master(world, *it)));
        assert!(has_moved, "observer master: an observer has no other one after 2 s");
    }

    fn freeze_the_target_of_a_transfer(&mut self, leader: usize, target: usize) {
        let epoch = self.epoch_served_by(leader);
        self.inject_in_drill(Kind::Transfer(target), Duration::ZERO);
        let has_resigned = self.wait_for(A_WHILE, |world| !world.members[leader].leads());
        assert!(has_resigned, "transfer: the leader has not resigned");

        self.inject_in_drill(Kind::Pause(target), 2 * A_WHILE);
        self.await_failover(target, epoch, 2 * A_WHILE);
    }

    fn all_but(&self, member: usize) -> Vec<usize> {
        (0..self.members.len()).filter(|other| *other != member).collect()
    }

    /// Checks that all members but the `failed` one soon serve in an epoch after this one, and waits while the fault
    /// `lasts`.
    fn await_failover(&mut self, failed: usize, epoch: u32, lasts: Duration) {
        let began = self.now;
        let others = self.all_but(failed);
        let closed = self.closed_by_failovers(&others);

        let voters = &others[..self.plan.size.servers - 1];
        for (members, limit) in [(voters, VOTERS_SERVE_WITHIN), (&others[..], OBSERVERS_SERVE_WITHIN)] {
            let have_moved = |world: &World| members.iter().all(|member| world.epoch_served_by(*member) > epoch);
            let is_in_time = self.wait_for((began + limit).saturating_sub(self.now), have_moved);
            assert!(is_in_time, "failover: a member does not serve {} ms after its leader failed", limit.as_millis());
        }
        assert_eq!(self.closed_by_failovers(&others), closed, "failover: a healthy member has closed a connection");

        self.run_for((began + lasts).saturating_sub(self.now));
    }

    /// Zero if the member does not serve.
    fn epoch_served_by(&self, member: usize) -> u32 {
        match &self.members[member].life {
            Some(life) if self.members[member].serves() => life.replica().epochs().current,
            _ => 0,
        }
    }

    /// The connections that these members have closed, other than for what their clients did.
    pub(super) fn closed_by_failovers(&self, members: &[usize]) -> u64 {
        let reasons = ReleaseReason::ALL.into_iter();
        let reasons = reasons.filter(|it| ![ReleaseReason::SessionEnded, ReleaseReason::SessionMoved].contains(it));

        let cores = members.iter().filter_map(|member| self.members[*member].life.as_ref()).flat_map(|it| &it.cores);
        let closed = cores.map(|core| core.clients.worker.counters().released);
        closed.map(|closed| reasons.clone().map(|reason| closed[reason as usize]).sum::<u64>()).sum()
    }
}
