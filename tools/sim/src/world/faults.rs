//! Applies the faults of the plan, and ends them. Afterwards every member must serve everything that was
//! committed, and every guarantee must have been kept.

use super::super::client::own_number;
use super::super::member::{WrongTree, tree_fingerprint};
use super::super::plan::{Fault, Kind, Loss};
use super::*;

/// How long a client waits for a reply after the faults have ended.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(400);

impl World {
    pub(super) fn apply_fault(&mut self, index: usize) {
        if self.faults_ended || self.grows_into.is_some() {
            return;
        }

        let Fault { number, kind, lasts, .. } = self.plan.faults[index].clone();
        self.counts.faults += 1;
        self.trace(None, || format!("fault {number}: {kind}, for {} ms", lasts.as_millis()));
        self.inject(kind, lasts);
    }

    pub(super) fn inject(&mut self, kind: Kind, lasts: Duration) {
        let until = self.now + lasts;
        match kind {
            // Under overload, a ping may wait for a long time behind the client's own writes.
            Kind::Burst(_) | Kind::Growth(_) => self.live_sessions.disturbed(until),
            Kind::Aimed(_) | Kind::Reconfigure(..) => {}
            _ => self.disturb(until),
        }

        match kind {
            Kind::Death(member) => self.die(member, false, until),
            Kind::PowerLoss(member) => self.die(member, true, until),
            Kind::Shutdown(member) => self.plan_shutdown(member, lasts),
            Kind::Transfer(member) => self.transfer_leadership(member),
            Kind::Blackout => {
                for member in 0..self.members.len() {
                    let back = until + Duration::from_micros(self.random.random_range(0..100_000));
                    self.die(member, true, back);
                }
            }
            Kind::Pause(member) => {
                self.members[member].paused_until = until;
                self.at(until, Event::Resume(member));
            }
            Kind::Partition(sides) => self.network.divide(sides, until),
            Kind::OneWay(from, to) if from != to => self.network.block(from, to, until),
            Kind::OneWay(..) => {}
            Kind::Firewall(firewall) => {
                self.network.add_firewall(firewall, until);
                let mut wires = self.network.wires.borrow().ids();
                wires.retain(|wire| self.network.firewall(self.now, *wire).is_some_and(|rule| rule.refuses));
                for wire in wires {
                    self.break_wire(wire);
                }
            }
            Kind::StaleName(member, answer) => {
                let back = self.within(30_000);
                self.die(member, false, back);
                self.network.move_host(member, answer, until);
            }
            Kind::BrokenConnection(which) => {
                let ids = self.network.wires.borrow().ids();
                if !ids.is_empty() {
                    self.break_wire(ids[which as usize % ids.len()]);
                }
            }
            Kind::SlowDisk(member) => self.members[member].slow_until = until,
            Kind::HungDisk(member) => {
                self.members[member].hung_until = until;
                self.at(until, Event::Resume(member));
                // Half of the hung disks end with a power loss of the member, as if an operator reset it.
                if self.random.random() {
                    let at = self.within(lasts.as_micros() as u64);
                    self.at(at, Event::PowerLoss(member, lasts));
                }
            }
            Kind::FullDisk(member) => {
                self.members[member].sim_disk.set_free_space(0);
                self.at(until, Event::SpaceFreed(member));
            }
            Kind::SlowNetwork => self.network.slow_down(until),
            Kind::BitRot(member) => self.rot(member),
            Kind::LostHistory(member, loss) => self.lose_history(member, loss, until),
            Kind::WrongTree if self.plan.size.observers == 0 || self.plan.settings.reconfig.is_some() => {}
            Kind::WrongTree => {
                let observer = self.members.len() - 1;
                self.members[observer].wrong_tree = Some(WrongTree::Unnoticed);
                self.die(observer, false, until);
            }
            Kind::WrongDigest(member) => {
                if self.can_lose_history(member, false) {
                    // It will quarantine its history for a snapshot.
                    self.members[member].wrong_tree = Some(WrongTree::Noticed);
                    self.members[member].is_lost = true;
                    self.die(member, false, until);
                }
            }
            Kind::Growth(nodes) => {
                for host in &mut self.clients {
                    host.client.plan_growth(nodes);
                }
            }
            Kind::WallClock(member) => {
                let reach = [3, 1000][self.random.random_range(0..2)];
                self.members[member].set_wall_clock(self.random.random_range(-reach..reach));
            }
            Kind::BadStart(member, fault) => {
                let power = self.random.random();
                self.members[member].start_fault = Some(fault);
                self.die(member, power, until);
            }
            Kind::Aimed(crashes) => self.arm(crashes, lasts),
            Kind::Reconfigure(change, after) => self.plan_change(change, after),
            Kind::SlowLink(member, rate) => self.network.limit(Some(member), rate, until),
            Kind::Burst(writes) => {
                for index in 0..self.clients.len() {
                    self.clients[index].client.plan_burst(writes);
                    self.client_acts(index);
                }
            }
        }
    }

    /// Cuts the power of a member and destroys its history, if the ensemble can do without that.
    fn lose_history(&mut self, member: usize, loss: Loss, until: Duration) {
        if !self.can_lose_history(member, loss == Loss::EmptyDisk) {
            return;
        }

        // Nobody replaces a disk within `syncLimit`. Until then, a leader may still count on the member.
        let back = if loss == Loss::EmptyDisk { until + 40 * self.plan.settings.tick() } else { until };
        self.members[member].in_repair_until = back;
        self.die(member, true, back);
        if self.members[member].lose_history(loss) {
            self.counts.lost_histories += 1;
        }
    }

    /// Flips a bit on the disk of a running member, if the ensemble can do without its history.
    pub(super) fn rot(&mut self, member: usize) {
        if self.can_lose_history(member, false)
            && let Some(what) = self.members[member].rot()
        {
            self.counts.corrupted_files += 1;
            self.trace(Some(member), || format!("a bit flips in {what}"));
        }
    }

    /// Something does not work until then.
    pub(super) fn disturb(&mut self, until: Duration) {
        self.is_undisturbed = false;
        self.live_sessions.disturbed(until);
    }

    /// True if the ensemble can do without the history of this running member, and no operator is needed
    /// (docs/troubleshooting.md). A member that never had a leader's history votes only if it was declared new. But
    /// then a second one must not come with an empty disk. A server that was a quorum by itself must not either, as
    /// long as a voter may still need it for a joint quorum ([`corral_zab::membership`]).
    fn can_lose_history(&self, member: usize, is_empty: bool) -> bool {
        let mut newcomers = self.members.iter().filter_map(|member| member.newcomer);
        let current = self.configurations.current();
        let is_lagging_voter = |other: &SimulatedMember| {
            current.ensemble().is_voter(other.id) && other.config.version() < current.version()
        };
        let is_needed = self.configurations.was_quorum_alone(self.members[member].id)
            && self.current_members().any(is_lagging_voter);

        current.ensemble().voters().len() >= 3
            && self.has_quorum_without(self.members[member].id)
            && self.plan.settings.reconfig.is_none_or(|reconfig| reconfig.keeps_redundancy && !(is_empty && is_needed))
            && !self.is_weighted
            && newcomers.all(|newcomer| newcomer == BootstrapPolicy::IsNew && !is_empty)
            && !self.members.iter().any(|member| member.is_lost)
            && self.members[member].life.is_some()
    }

    /// True if the other voters are a quorum of the newest configuration that one of them has stored as active. That
    /// may be older than the current one: after a change from two voters to three, both old voters are needed until the
    /// activation is stored.
    fn has_quorum_without(&self, id: ServerId) -> bool {
        let voters = self.configurations.current().ensemble();
        let others = self.members.iter().filter(|other| other.id != id && voters.is_voter(other.id));
        let stored = others.map(|other| other.config.version()).max();
        stored.is_some_and(|version| self.configurations.after(version).ensemble().is_quorum(|voter| voter != id))
    }

    pub(super) fn die(&mut self, index: usize, power: bool, back: Duration) {
        let Some(life) = &self.members[index].life else { return };
        let id = life.process.id;
        self.counts.process_crashes += 1;

        let ends = self.network.wires.borrow().of(id);
        // Without power, the member does not even say that its process has ended.
        let is_dark = power && self.random.random();
        for (wire, side) in ends {
            if is_dark {
                self.network.wires.borrow_mut().desert(wire, side);
            } else {
                // Only a part of what it has sent still arrives.
                self.network.wires.borrow_mut().cut(wire, side.other(), &mut self.random);
            }
        }

        let conns: Vec<u64> = self.conns.iter().filter(|(_, conn)| conn.server == id).map(|(id, _)| *id).collect();
        for conn in conns {
            self.lose_conn(conn);
        }

        let member = &mut self.members[index];
        member.end(power);
        self.network.wires.borrow_mut().take_closed_links();
        member.paused_until = Duration::ZERO;
        member.is_dark = is_dark;

        self.resume(index);
        self.plan_wires();
        self.at(back, Event::Start(index));
    }

    pub(super) fn end_faults(&mut self) {
        self.stop_faults();
        // The clients send no more requests, and all requests in flight must be answered.
        for host in &mut self.clients {
            host.client.retires = true;
        }
    }

    /// Ends all faults, while the clients go on.
    pub(super) fn stop_faults(&mut self) {
        self.trace(None, || "all faults end".to_owned());
        self.grow();

        let had_ended = std::mem::replace(&mut self.faults_ended, true);
        self.operator = Operator::default();
        self.crashes.disarm();
        self.quiet_until = Duration::ZERO;
        self.client_timeout = CLIENT_TIMEOUT;
        self.client_moves = 4000;
        self.heal_network();

        // A core that has met a full disk may still be waiting to try again.
        let lives = self.members.iter().filter_map(|member| member.life.as_ref());
        let busy_until = lives.flat_map(|life| life.process.busy_until.iter().copied());
        self.live_sessions.calm_from(busy_until.fold(self.now, Duration::max));

        for member in &mut self.members {
            member.kept_down_until = Duration::ZERO;
            member.in_repair_until = Duration::ZERO;
            member.slow_until = Duration::ZERO;
            member.hung_until = Duration::ZERO;
            member.paused_until = member.paused_until.min(self.now);
            member.sim_disk.set_free_space(u64::MAX);
            member.set_wall_clock(0);
            member.start_fault = None;
        }

        for index in 0..self.members.len() {
            if self.members[index].life.as_ref().is_some_and(|life| life.process.restarts_at.is_some()) {
                self.die(index, false, self.now);
            }
            self.resume(index);
            self.at(self.now, Event::Start(index));
        }

        if self.plan.settings.reconfig.is_some() && !had_ended {
            self.at(self.now, Event::Inspection);
        }
    }

    /// The members of the current configuration. The other servers need not serve.
    pub(super) fn current_members(&self) -> impl Iterator<Item = &SimulatedMember> {
        self.members.iter().filter(|member| {
            !member.is_decommissioned && self.configurations.current().servers().contains_key(&member.id)
        })
    }

    /// True if every member serves everything that was committed.
    pub(super) fn is_complete(&self) -> bool {
        let committed = self.history.committed.len();
        let serves = |member: &SimulatedMember| {
            member.serves() && member.applied == committed && member.entries.len() == committed
        };
        self.current_members().all(serves)
    }

    /// True if also no client waits, and no node is left that the leader must delete by itself.
    pub(super) fn is_settled(&self) -> bool {
        let is_tidy = |member: &SimulatedMember| {
            member.life.as_ref().is_some_and(|life| {
                let tree = life.process.exchange.tree.read();
                // One with a child lives on: the child is an ephemeral node.
                tree.mortals(None).all(|id| tree.num_children(id) > 0)
            })
        };

        self.is_complete()
            && self.current_members().all(is_tidy)
            && self.clients.iter().all(|host| host.client.is_idle())
    }

    /// True if the disk of a member has a corrupt file that a restart could need.
    pub(super) fn has_corrupt_files(&self) -> bool {
        self.members.iter().filter_map(|member| member.life.as_ref()).any(|life| life.has_corrupt_files())
    }

    pub(super) fn check_end(&mut self) {
        let current = self.configurations.current().clone();
        for member in &self.members {
            if member.is_decommissioned || !current.servers().contains_key(&member.id) {
                continue;
            }

            let life = member.life.as_ref().expect("it serves");
            let last = self.history.committed.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
            let tree = life.process.exchange.tree.read();
            self.history.has_tree(last, tree_fingerprint(&tree));
            self.configurations.check_node(&tree);

            for promise in self.clients.iter().flat_map(|host| &host.client.promises) {
                let number = tree.find(&promise.path).map_or(0, |id| own_number(tree.data(id)));
                let is_kept = (promise.acknowledged..=promise.tried).contains(&number);
                assert!(is_kept, "R5: server {} has {number} for {promise:?}", member.id);
            }

            for ClientHost { client, .. } in &self.clients {
                if tree.sessions().contains_key(&client.session) {
                    let gone = client.ephemerals.iter().find(|path| tree.find(path).is_none());
                    assert!(gone.is_none(), "sessions: server {} has lost {gone:?}, but its session lives", member.id);
                }
            }

            for session in tree.sessions().keys() {
                assert!(session.is_session(), "session id 0 in the tree");
            }
            tree.walk(0, usize::MAX, |path, image| {
                let lives = !image.stat.owner.is_session() || tree.sessions().contains_key(&image.stat.owner);
                assert!(lives, "server {}: {path} outlives its session {}", member.id, image.stat.owner);
                true
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Size;
    use crate::settings::{Reconfig, Settings};

    #[track_caller]
    fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
        while !is_done(world) {
            assert!(world.now < Duration::from_secs(10), "the reconfiguration makes no progress");
            world.step();
        }
    }

    #[test]
    fn a_voter_keeps_its_history_while_a_joint_quorum_needs_it() {
        let reconfig = Some(Reconfig { spares: 1, is_standalone_enabled: false, keeps_redundancy: true });
        let size = Size { servers: 2, observers: 0, clients: 1, steps: 0 };
        let settings = Settings { reconfig, ..Settings::PLAIN };
        let scratch = tempfile::tempdir().unwrap();
        let mut world = World::new(Plan { seed: 1, size, grows: false, settings, faults: Vec::new() }, scratch.path());
        run_until(&mut world, |world| world.members.iter().all(SimulatedMember::serves));
        world.plan_change(Change::AddVoter, None);
        run_until(&mut world, |world| world.configurations.changes() == 1);
        let leader = world.members.iter().position(SimulatedMember::leads).unwrap();
        assert!(!world.can_lose_history(leader, false), "only the leader has stored the activation");
        run_until(&mut world, |world| world.can_lose_history(leader, false));
    }
}
