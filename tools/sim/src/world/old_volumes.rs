//! The drills in which a server returns with a volume from the past or from elsewhere: a rolled-back one (R9), that of
//! a clone or an import (R10), and one that a disaster recovery has dropped.
//!
//! The usual checks find every lost write. These drills add that the ensemble serves whenever it may.
//!
//! **Not here**: the other drills (`drills`), and changing the files (`member/twins.rs`).

use super::super::coverage::Probe;
use super::super::member::ForeignHistory;
use super::super::plan::Kind;
use super::super::settings::pick;
use super::*;
use corral_machine::event_loop::PeerEvent;
use rand::seq::{IndexedRandom, SliceRandom};

/// Every member has stored what it knows after this many ticks.
const STORED_TICKS: u32 = 36;

impl World {
    /// The indices of the voters, if there are at least three equal ones, and they keep their leader without a fault.
    pub(super) fn plain_voters(&self) -> Option<Vec<usize>> {
        let current = self.configurations.current();
        let voters: Vec<usize> = current.ensemble().voters().map(|id| id.0 as usize - 1).collect();
        let Settings { epoch_max, has_zookeeper_members, .. } = self.plan.settings;
        (voters.len() >= 3 && !current.is_hierarchical() && epoch_max == u32::MAX && !has_zookeeper_members)
            .then_some(voters)
    }

    /// A reconfiguration may have been in flight when the drill began.
    fn still_has_voters(&self, voters: &[usize]) -> bool {
        self.plain_voters().is_some_and(|now| now.len() == voters.len() && now.iter().all(|one| voters.contains(one)))
    }

    pub(super) fn election_limit(&self) -> Duration {
        6 * self.plan.settings.init_time() + 3 * self.sending_time()
    }

    /// Lets the clients write, and returns when all running `members` have that.
    fn commit_more(&mut self, members: &[usize]) {
        let count = self.history.committed.len();
        let have_more = |world: &World| members.iter().all(|index| world.members[*index].applied > count + 5);
        let deadline = self.now + self.plan.settings.scaled(CLIENTS) + self.election_limit();
        self.quiet_until = Duration::ZERO;

        // A client may wait for a host that has lost power, or have nothing to write. Its handshake is logged, too.
        while !have_more(self) {
            assert!(self.now < deadline, "liveness: a quorum of intact members commits nothing");
            for index in 0..self.clients.len() {
                if let Some(conn) = self.clients[index].conn {
                    self.disconnect_client(index, conn);
                }
            }
            self.inject(Kind::Burst(6), Duration::ZERO);
            self.wait_for(self.plan.settings.init_time(), have_more);
        }
    }

    fn pause_clients(&mut self, ticks: u32) {
        self.quiet_until = Duration::MAX;
        self.run_for(ticks * self.plan.settings.tick());
    }

    pub(super) fn keep_down(&mut self, index: usize) {
        self.members[index].kept_down_until = Duration::MAX;
        self.die(index, true, self.now);
    }

    /// Copies the disks of a server, which stays down, to a further host that does not run. Returns its index.
    fn copy_volume(&mut self, index: usize) -> usize {
        let twin = self.members.len();
        // After a power loss, the files have only what is durable.
        self.keep_down(index);
        let mut host = SimulatedMember::new(twin, Path::new(&self.dir), self.plan.settings, self.random.random());
        host.become_clone_of(&self.members[index]);
        host.is_decommissioned = true;
        self.members.push(host);
        twin
    }

    /// Rolls a voter back, and restarts it with those that have missed the last writes.
    pub(super) fn roll_back_a_voter(&mut self) {
        let Some(mut voters) = self.plain_voters() else { return };
        voters.shuffle(&mut self.random);
        let victim = voters[0];
        let absent = voters[1..=(voters.len() - 1) / 2].to_vec();
        let present: Vec<usize> = voters.iter().copied().filter(|voter| !absent.contains(voter)).collect();

        let copy = self.copy_volume(victim);
        self.release(victim, self.now);
        self.commit_more(&voters);
        self.pause_clients(STORED_TICKS);
        if !self.still_has_voters(&voters) {
            return;
        }
        let floor = self.members[victim].durable;
        self.recover_a_copy(copy, voters[1]);

        for index in &absent {
            self.keep_down(*index);
        }
        for _ in 0..3 {
            self.commit_more(&present);
        }
        for index in &present {
            self.keep_down(*index);
        }

        self.trace(Some(victim), || "is rolled back".to_owned());
        let (members, copies) = self.members.split_at_mut(copy);
        copies[0].exchange_places(&mut members[victim]);
        self.members[victim].is_decommissioned = false;
        self.members[copy].is_decommissioned = true;

        for index in absent.iter().chain([&victim]) {
            self.release(*index, self.now);
        }
        self.run_for_ticks(&[0, 4, 8]);
        if self.random.random() {
            self.interrupt_synchronization(&voters, &present[1..], floor);
        }

        for index in &voters[1..] {
            self.release(*index, self.now);
        }
        if self.random.random() {
            self.keep_down(victim);
        }
        let has_leader = self.wait_for(self.election_limit(), World::has_leader);
        assert!(has_leader, "liveness: the intact voters have no leader after a rollback");
        self.release(victim, self.now);
    }

    /// Starts the `ahead` voters, and stops them again when the first of all `voters` has passed its `floor`.
    fn interrupt_synchronization(&mut self, voters: &[usize], ahead: &[usize], floor: usize) {
        let limit = self.election_limit();
        for index in voters.iter().filter(|index| !ahead.contains(index)) {
            let rate = pick(&mut self.random, &[20_000, 100_000]);
            self.inject_in_drill(Kind::SlowLink(*index, rate), limit);
        }
        for index in ahead {
            self.release(*index, self.now);
        }

        self.wait_for(limit, |world| world.members[voters[0]].durable > floor);
        for index in ahead {
            self.keep_down(*index);
        }
        self.heal_network();
        self.run_for_ticks(&[12]);
    }

    /// Tells a `voter` that the outdated `copy` was recovered. It must go on.
    fn recover_a_copy(&mut self, copy: usize, voter: usize) {
        let Some(news) = self.members[copy].retirement() else { return };
        let event = PeerEvent::Recovered(self.members[copy].id, news);
        let Some(life) = &mut self.members[voter].life else { return };
        life.process.peer_events.push_back(event);
        let id = life.process.id;
        self.prompt(id);
    }

    /// Gives a follower data with a later epoch. The leader must refuse it and stay in office. Nor must it win a later
    /// election, which would lose the writes that were committed meanwhile.
    pub(super) fn attach_the_wrong_volume(&mut self, is_fork: bool) {
        let Some(voters) = self.plain_voters() else { return };
        let limit = self.election_limit();
        self.pause_clients(8);
        if !self.still_has_voters(&voters) {
            return;
        }
        let cluster_id = |world: &World, index| world.peer(index)?.credentials()?.cluster_id();
        let is_ready = self.wait_for(limit, |world| {
            world.current_members().all(|member| member.serves() && cluster_id(world, member.index).is_some())
        });
        assert!(is_ready, "foreign data: the members have not agreed on a cluster id");

        let (leaders, followers): (Vec<usize>, Vec<_>) = voters.iter().partition(|index| self.members[**index].leads());
        let leader = leaders[0];
        let follower = pick(&mut self.random, &followers);
        let real: Vec<usize> = voters.into_iter().filter(|voter| *voter != follower).collect();

        let forks = [ForeignHistory::Clone(1), ForeignHistory::Clone(200), ForeignHistory::Import];
        let history = if is_fork { pick(&mut self.random, &forks) } else { ForeignHistory::OtherEnsemble };
        let intruder = self.copy_volume(follower);
        self.members[follower].is_decommissioned = true;
        let epoch = self.members[leader].epochs.0 + 100;
        self.members[intruder].move_to_epoch(epoch, history);
        self.members[intruder].is_decommissioned = false;
        self.trace(Some(intruder), || format!("is server {} with the data of {history:?}", follower + 1));
        self.commit_more(&real);
        self.release(intruder, self.now);

        let is_refused = |world: &World| world.peer(leader).is_some_and(|peer| peer.foreign_servers() > 0);
        self.wait_for(limit, |world| is_refused(world) || !world.members[leader].leads());
        assert!(self.members[leader].leads(), "foreign data: server {} has stopped leading", leader + 1);
        assert!(is_refused(self), "foreign data: the leader does not report server {}", follower + 1);

        let restarted = if self.random.random() { leaders } else { real.clone() };
        self.pause_clients(if restarted.len() > 1 { STORED_TICKS } else { 0 });
        for index in restarted {
            let back = self.within(200_000);
            self.die(index, true, back);
        }
        let is_elected = self.wait_for(limit, |world| world.members[..intruder].iter().any(SimulatedMember::leads));
        assert!(is_elected, "foreign data: the healthy quorum has no leader");

        self.decommission(intruder);
        self.members[follower].is_decommissioned = false;
        self.release(follower, self.now);
    }

    /// Recovers two servers that are no quorum. The others return one after the other, and each must stop.
    pub(super) fn let_dropped_members_return(&mut self) {
        if self.plain_voters().is_none() || self.plan.settings.reconfig.is_some() {
            return;
        }
        let former = self.configurations.current().clone();
        let ids: Vec<ServerId> = former.ensemble().members().collect();
        let survivors: BTreeSet<ServerId> = ids.sample(&mut self.random, 2).copied().collect();
        if former.ensemble().is_quorum(|id| survivors.contains(&id)) {
            return;
        }

        // The model knows of no lost writes.
        self.pause_clients(4);
        if !self.wait_for(self.election_limit(), World::is_complete) {
            return;
        }
        let is_durable = |member: &SimulatedMember| member.durable == member.entries.len();
        if !self.members.iter().all(is_durable) {
            return;
        }

        for index in 0..self.members.len() {
            self.keep_down(index);
        }
        let ensemble = Ensemble::of_equals(survivors.iter().copied());
        self.configurations = Configurations::new(Configuration::without_addresses(&ensemble));
        for id in &survivors {
            let index = id.0 as usize - 1;
            self.members[index].recover(&survivors);
            self.release(index, self.now);
        }
        let is_elected = self.wait_for(self.election_limit(), World::is_complete);
        assert!(is_elected, "recovery: the survivors do not serve");

        for index in ids.iter().filter(|id| !survivors.contains(id)).map(|id| id.0 as usize - 1) {
            // An observer dials only voters, and has no leader without them.
            if former.ensemble().is_voter(self.members[index].id) {
                self.members[index].former_members = Some(former.clone());
                self.release(index, self.now);
                let has_stopped = self.wait_for(self.election_limit(), |world| world.members[index].is_decommissioned);
                assert!(
                    Probe::DroppedMemberStopped.hit_if(has_stopped),
                    "recovery: the dropped server {} goes on",
                    index + 1
                );
            }
            self.members[index].is_decommissioned = true;
        }
    }
}
