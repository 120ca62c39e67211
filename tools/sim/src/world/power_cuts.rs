//! The drill for `log.sync=none`: all servers lose power at once, and keep any part of what they had not synced.
//!
//! That may cost the last writes, so the model forgets the commits that no quorum still has, and the clients that have
//! seen them. Everything else must hold as usual: each server starts, keeps its vote, and serves again.
//!
//! **Invariant**: the model never forgets what an established epoch began with.
//!
//! **Not here**: the other drills (`drills`).

use super::super::change::Who;
use super::super::coverage::Probe;
use super::super::settings::pick;
use super::*;

const CUTS: usize = 4;

impl World {
    pub(super) fn cut_power_without_syncs(&mut self) {
        for index in 0..self.members.len() {
            self.die(index, false, self.now);
            self.members[index].is_unsynced = true;
        }

        for _ in 0..CUTS {
            self.run_for_ticks(&[0, 1, 2, 4]);
            if self.random.random_ratio(1, 3) {
                self.rejoin_until_snapshot();
            } else {
                self.precede_cut();
                self.run_for_ticks(&[0, 0, 1]);
            }
            self.cut_all_power();
        }
        self.outvote_a_synced_server();
    }

    /// Lets one server sync its log right before a cut, and return when the others have gone on without those writes.
    /// It must then help to replace their leader.
    fn outvote_a_synced_server(&mut self) {
        let limit = self.election_limit();
        let Some(voters) = self.plain_voters() else { return };
        let is_ready = |world: &World| world.current_members().all(|member| member.serves() && !member.is_lost);
        if self.plan.settings.reconfig.is_some() || !self.wait_for(limit, is_ready) {
            return;
        }

        self.run_for_ticks(&[1, 4]);
        let synced = pick(&mut self.random, &voters);
        let Some(driver) = self.members[synced].life.as_ref().and_then(|life| life.cores[0].driver.as_ref()) else {
            return;
        };
        _ = driver.persist_log_end();
        self.cut_all_power();
        self.members[synced].kept_down_until = Duration::MAX;

        let others_serve =
            |world: &World| voters.iter().all(|voter| *voter == synced || world.members[*voter].serves());
        let is_elected = self.wait_for(limit, others_serve);
        self.release(synced, self.now);
        let Some(leader) = self.members.iter().position(SimulatedMember::leads).filter(|_| is_elected) else { return };
        self.members[leader].kept_down_until = Duration::MAX;
        self.die(leader, false, self.now);
        let has_leader = self.wait_for(limit, World::has_leader);
        assert!(has_leader, "liveness: a quorum has no leader after a power cut");
    }

    /// Lets a server fall behind and return. If it needs a snapshot, this ends when it has stored that, and lacks the
    /// transactions that complete it.
    fn rejoin_until_snapshot(&mut self) {
        let tick = self.plan.settings.tick();
        let victim = self.random.random_range(0..self.members.len());
        self.die(victim, false, self.now + tick);
        self.wait_for(3 * tick, |world| world.members[victim].is_incomplete);
    }

    /// Begins something that the next cut may interrupt: a change of the members, or a synchronization.
    fn precede_cut(&mut self) {
        if self.plan.settings.reconfig.is_some() && self.random.random() {
            let change = pick(&mut self.random, &[Change::Promote, Change::AddVoter, Change::Replace(Who::Leader)]);
            self.plan_change(change, None);
        } else if self.random.random() {
            let victim = self.random.random_range(0..self.members.len());
            let back = self.within(30_000);
            self.die(victim, false, back);
        }
    }

    fn cut_all_power(&mut self) {
        self.trace(None, || "all servers lose power, and what they have not synced".to_owned());
        for index in 0..self.members.len() {
            self.die(index, false, self.now);
            self.members[index].lose_unsynced_log();
        }
        self.forget_lost_commits();

        // A server that starts late may have kept more than the new leader.
        for index in 0..self.members.len() {
            let delay_max_us = pick(&mut self.random, &[1_000, 1_000, 80_000]);
            let back = self.within(delay_max_us);
            self.members[index].kept_down_until = back;
            self.at(back, Event::Start(index));
        }

        let count = self.clients.len();
        for host in &mut self.clients {
            host.client = host.client.successor(count);
        }
        self.operator = Operator::default();
        self.live_sessions = LiveSessions::new(&self.plan.settings);
        self.disturb(Duration::MAX);
    }

    fn forget_lost_commits(&mut self) {
        let is_on_quorum = |zxid: Zxid| {
            // A member that was still being synchronized votes with its former epoch, so it would not defend this one.
            let defends = |member: &SimulatedMember| {
                let (_, current) = member.epochs;
                member.counts_for(zxid) && current >= zxid.epoch()
            };
            let has_it = |voter| self.members.iter().any(|member| member.id == voter && defends(member));
            self.configurations.is_quorum_for(zxid, has_it)
        };
        let last_kept = self.history.committed.iter().rposition(|(zxid, _)| is_on_quorum(*zxid));
        let kept = last_kept.map_or(0, |index| index + 1).max(self.history.committed_before_epoch());

        Probe::UnsyncedCommitsLost.hit_if(kept < self.history.committed.len());
        self.history.committed.truncate(kept);
        self.committed_at.truncate(kept);
    }
}
