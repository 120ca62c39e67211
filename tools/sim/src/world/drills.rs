//! The drill of a run ([`Drill`]): what operators do to whole hosts and files, and outages that last. It follows the
//! plan's faults.
//!
//! **Invariant**: a drill begins when all members serve, so each check knows which servers can be relied on.
//!
//! **Not here**: the faults themselves (`faults`), and the safety checks, which run after every step as always.

use super::super::change::{Who, with_role};
use super::super::coverage::Probe;
use super::super::plan::{Firewall, Kind};
use super::super::settings::{Drill, pick};
use super::*;
use corral_zab::ZabPeer;
use rand::seq::{IndexedRandom, SliceRandom};

/// A healthy quorum has a leader within this many `initLimit`s for each server that is cut off, and as many again.
const INIT_LIMITS: u32 = 3;
/// A clone is reported within this many `initLimit`s.
const DETECTION: u32 = 3;

impl World {
    pub(super) fn drill(&mut self, drill: Drill) {
        self.stop_faults();
        let is_ready = |world: &World| {
            world.current_members().all(|member| member.serves() && !member.is_lost)
                && world.pending_changes().next().is_none()
        };
        if !self.wait_for(self.plan.settings.scaled(MEMBERS), is_ready) {
            return;
        }

        self.trace(None, || format!("the drill {drill:?} begins"));
        self.disturb(Duration::MAX);
        match drill {
            Drill::Outage => self.outage(),
            Drill::GrayFailures => self.gray_failures(),
            Drill::Predecessor | Drill::Clone => self.duplicate_a_voter(drill == Drill::Clone),
            Drill::PowerCuts => self.cut_power_without_syncs(),
            Drill::Edit => self.edit_the_voters(),
            Drill::Foreign | Drill::Fork => self.attach_the_wrong_volume(drill == Drill::Fork),
            Drill::Rollback => self.roll_back_a_voter(),
            Drill::Recovery => self.let_dropped_members_return(),
        }
    }

    /// Returns false if `is_done` has not become true in this time.
    pub(super) fn wait_for(&mut self, timeout: Duration, is_done: impl Fn(&World) -> bool) -> bool {
        let deadline = self.now + timeout;
        while !is_done(self) && self.now < deadline {
            self.step();
        }
        is_done(self)
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        self.wait_for(time, |_| false);
    }

    pub(super) fn run_for_ticks(&mut self, choices: &[u32]) {
        let time = self.plan.settings.tick() * pick(&mut self.random, choices);
        let until = self.within(20_000) + time;
        self.run_for(until - self.now);
    }

    pub(super) fn peer(&self, index: usize) -> Option<&ZabPeer> {
        Some(self.members[index].life.as_ref()?.replica().zab())
    }

    /// The changes that a server has stored, and that may still become active.
    fn pending_changes(&self) -> impl Iterator<Item = &Configuration> {
        let pending = self.members.iter().filter_map(|member| member.config.stored.as_ref()?.pending());
        pending.map(|next| &**next).filter(|next| next.version() > self.configurations.current().version())
    }

    /// Cuts off as many servers as a quorum can spare, perhaps during a change. The others must elect a leader.
    fn outage(&mut self) {
        if self.plan.settings.reconfig.is_some() {
            let changes = [Change::Promote, Change::Promote, Change::MoveAll, Change::Replace(Who::Leader)];
            let change = pick(&mut self.random, &changes);
            let before = self.configurations.changes();
            let waits_for_activation = self.random.random::<bool>();
            self.plan_change(change, None);
            self.wait_for(2 * self.plan.settings.tick(), |world| {
                world.configurations.changes() > before || !waits_for_activation && world.pending_changes().count() > 1
            });
        }

        let mut order: Vec<usize> = (0..self.members.len()).collect();
        order.shuffle(&mut self.random);
        let mut cut_off = BTreeSet::new();
        for index in order {
            cut_off.insert(index);
            if !self.has_healthy_quorum(&cut_off) {
                cut_off.remove(&index);
            }
        }

        let limit = self.plan.settings.init_time() * INIT_LIMITS * (cut_off.len() as u32 + 1) + 3 * self.sending_time();
        for index in 0..self.members.len() {
            if cut_off.contains(&index) {
                self.cut_off(index, limit);
            }
            if self.members[index].leads() || self.random.random() {
                let power = self.random.random();
                let back = self.within(20_000);
                self.die(index, power, back);
            }
        }

        let has_leader = self.wait_for(limit, World::has_leader);
        Probe::LeaderElectedDuringOutage.hit_if(has_leader && !cut_off.is_empty());
        assert!(
            has_leader || !self.has_healthy_quorum(&cut_off),
            "liveness: a healthy quorum has no leader after {} ms",
            limit.as_millis()
        );
    }

    fn cut_off(&mut self, index: usize, lasts: Duration) {
        let others = (0..self.members.len()).filter(|other| *other != index);
        let kinds = match self.random.random_range(0..8) {
            0..3 => {
                self.members[index].kept_down_until = self.now + lasts;
                vec![Kind::PowerLoss(index)]
            }
            3 => others.map(|other| Kind::OneWay(other, index)).collect(),
            _ => vec![Kind::Firewall(Firewall::draw(index, self.members.len(), &mut self.random))],
        };

        for kind in kinds {
            self.inject_in_drill(kind, lasts);
        }
    }

    pub(super) fn inject_in_drill(&mut self, kind: Kind, lasts: Duration) {
        self.trace(None, || format!("{kind}, for {} ms", lasts.as_millis()));
        self.inject(kind, lasts);
    }

    /// True if the servers outside `cut_off` are a quorum of every configuration that may be active, as far as they can
    /// tell.
    pub(super) fn has_healthy_quorum(&self, cut_off: &BTreeSet<usize>) -> bool {
        let current = self.configurations.current();
        let is_healthy = |id: ServerId| {
            let SimulatedMember { config, is_lost, newcomer, entries, .. } = &self.members[id.0 as usize - 1];
            // A server that has missed the move of its own ports cannot be reached.
            let is_reachable = config.latest_version() >= current.version()
                || current.servers().get(&id).is_none_or(|line| line.addresses == config.own.addresses);
            // An interrupted first synchronization can leave an epoch, but no transaction.
            let is_empty = newcomer.is_some() || entries.is_empty() && !self.history.committed.is_empty();
            !cut_off.contains(&(id.0 as usize - 1)) && is_reachable && !is_lost && !is_empty
        };

        let voters =
            self.members.iter().filter(|member| current.ensemble().is_voter(member.id) && is_healthy(member.id));
        let known = self.configurations.after(voters.map(|voter| voter.config.version()).max().unwrap_or_default());
        self.pending_changes().chain([&**current, &**known]).all(|list| list.ensemble().is_quorum(is_healthy))
    }

    /// Runs two hosts with the id of one voter through partitions and crashes, until the operator stops the wrong one.
    fn duplicate_a_voter(&mut self, is_clone: bool) {
        let current = self.configurations.current().clone();
        let voters: Vec<usize> = current.ensemble().voters().map(|id| id.0 as usize - 1).collect();
        if voters.len() < 3 || current.is_hierarchical() {
            return;
        }

        let index = pick(&mut self.random, &voters);
        let twin = self.members.len();
        self.die(index, true, self.now);
        let mut new = SimulatedMember::new(twin, Path::new(&self.dir), self.plan.settings, self.random.random());
        if is_clone {
            new.become_clone_of(&self.members[index]);
        } else {
            new.take_place_of(&mut self.members[index]);
        }
        self.members.push(new);
        self.trace(Some(twin), || format!("is another host of server {}", index + 1));

        // Until a clone is detected, nothing tells it from its original.
        let may_be_partitioned = !is_clone || self.await_detection(index, twin);
        self.run_for_ticks(&[0, 0, 4]);
        self.release(twin, self.now);
        if may_be_partitioned {
            for _ in 0..4 {
                self.partition_twins(index, twin);
            }
        }

        Probe::PredecessorReturned.hit_if(!is_clone);
        self.decommission(twin);
    }

    /// Partitions the two hosts of one id from each other for a while, and crashes or pauses a random server.
    fn partition_twins(&mut self, index: usize, twin: usize) {
        let mut sides: Vec<bool> = (0..twin).map(|_| self.random.random()).collect();
        sides.push(!sides[index]);
        let lasts = self.plan.settings.tick() * pick(&mut self.random, &[2, 8, 16]);
        self.inject_in_drill(Kind::Partition(sides), lasts);

        let victim = self.random.random_range(0..=twin);
        let kind = pick(&mut self.random, &[Kind::Death, Kind::PowerLoss, Kind::Pause])(victim);
        self.inject_in_drill(kind, lasts / 4);
        self.run_for_ticks(&[1, 4, 10]);
    }

    /// Starts a clone beside its original, which must keep its role. Returns false if the ensemble was not stable
    /// enough to tell.
    fn await_detection(&mut self, index: usize, twin: usize) -> bool {
        let limit = self.plan.settings.init_time() * DETECTION;
        let all_serve = |world: &World| world.current_members().all(|member| member.serves() || member.index == twin);
        if self.plan.settings.epoch_max != u32::MAX || !self.wait_for(limit, all_serve) {
            self.decommission(twin);
            return false;
        }

        self.quiet_until = Duration::MAX;
        let reports =
            |world: &World| (0..twin).filter_map(|index| world.peer(index)).map(ZabPeer::duplicates).sum::<u64>();
        let round = |world: &World| world.peer(index).map(|peer| peer.election().round());
        self.run_for_ticks(&[4]);
        let reports_before = reports(self);
        let round_before = round(self);

        self.release(twin, self.now);
        let is_reported = self.wait_for(limit, |world| reports(world) > reports_before);
        self.run_for_ticks(&[2]);

        assert!(round(self) == round_before, "duplicates: the clone of server {} has evicted its original", index + 1);
        assert!(is_reported, "duplicates: nobody reports the clone of server {}", index + 1);
        self.quiet_until = Duration::ZERO;

        // A disk that is still full can take a voter out meanwhile. It then misses the original's renewal.
        let is_known_to_all = all_serve(self);
        if !is_known_to_all {
            self.decommission(twin);
        }
        is_known_to_all
    }

    pub(super) fn decommission(&mut self, index: usize) {
        self.members[index].is_decommissioned = true;
        self.die(index, false, self.now);
    }

    /// Gives the servers files with other voters. Some restart with them first, cut off from the rest, and then all do.
    fn edit_the_voters(&mut self) {
        let Some(rules) = self.plan.settings.reconfig else { return };
        if self.configurations.changes() > 0 {
            return;
        }

        let count = self.random.random_range(2..=self.members.len());
        let voters = self.members.sample(&mut self.random, count);
        let lines = voters.map(|voter| (voter.id, with_role(&voter.config.own, false)));
        let edit = Configuration::new(lines.collect(), BTreeMap::new(), BTreeMap::new()).expect("it has voters");
        let old = self.configurations.current().ensemble();
        let is_listed = |id| edit.ensemble().is_voter(id);
        if old.is_quorum(|id| !is_listed(id)) || old == edit.ensemble() {
            return;
        }

        self.trace(None, || format!("the operator edits the files: {}", edit.lines().join(" ")));
        self.configurations.record_edit(edit.clone());

        let first: Vec<bool> =
            self.members.iter().map(|member| is_listed(member.id) && self.random.random_ratio(2, 3)).collect();
        self.inject_in_drill(Kind::Partition(first.clone()), self.plan.settings.tick() * 8);
        for restarts in [first, vec![true; self.members.len()]] {
            for index in (0..self.members.len()).filter(|index| restarts[*index]) {
                let back = self.within(100_000);
                self.die(index, true, back);
                if is_listed(self.members[index].id) {
                    self.members[index].install(rules, &edit);
                } else {
                    self.decommission(index);
                }
            }
            self.run_for_ticks(&[2, 8]);
        }

        let limit = self.plan.settings.scaled(LEADER) + 3 * self.sending_time();
        let is_active = self.wait_for(limit, |world| world.configurations.current().has_same_members(&edit));
        assert!(
            Probe::EditActivated.hit_if(is_active),
            "membership: the edited voters are not active after a restart of all"
        );
    }
}
