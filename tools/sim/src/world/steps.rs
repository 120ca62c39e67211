//! Runs the turns of cores and the jobs beside them, and checks that a core neither spins nor blocks without a reason.
//!
//! **Not here**: the turn itself (`corral_machine::event_loop`), its effects (`environment`), and what arrives from
//! members (`links`) and clients (`clients`).

use super::super::aim::{Operation, Step};
use super::super::member::{KEEP, Life, ProcessState};
use super::super::network::{LifeId, Pipe};
use super::super::settings::Drill;
use super::environment::SimulatedEnvironment;
use super::*;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::retention::{SnapshotOutcome, conclude};
use corral_engine::history::session_secret::SessionSecret;
use corral_engine::snapshot::format::Footer;
use corral_engine::snapshot::writer::{Beginning, LogDependency, write_from};
use corral_machine::event_loop::{CoreMachine, Job, JobEvent, ReplicaDriver, TurnError};
use std::sync::atomic::AtomicBool;

/// The time of one operation on a file or its name.
const FILE_TIME: Duration = Duration::from_micros(200);

/// The most turns in a row that a core may take without input from outside, and without answering a request.
const RESTLESS_MAX: u32 = 300;
/// If a timer fires this soon after the last turn, the core did not sleep.
const AT_ONCE: Duration = Duration::from_micros(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// Input from outside.
    Event,
    /// The core was woken, or has more to do.
    WakeUp,
    Timer,
}

fn secret(member: &ReplicaDriver<SimulatedDisk, Pipe>) -> Option<SessionSecret> {
    member.replica.zab().secret()
}

/// The accepted and the current epoch of a member.
fn epochs(member: &ReplicaDriver<SimulatedDisk, Pipe>) -> (u32, u32) {
    let epochs = member.replica.epochs();
    (epochs.accepted, epochs.current)
}

fn is_reconfiguring(member: &ReplicaDriver<SimulatedDisk, Pipe>) -> bool {
    member.replica.zab().membership().pending().is_some()
}

impl World {
    /// Gives a core its input by `deliver`, and then runs its turn. The member may have crashed afterwards.
    pub(super) fn on_core(
        &mut self,
        index: usize,
        core: usize,
        cause: Cause,
        deliver: impl FnOnce(&mut World, &mut CoreMachine<SimulatedDisk, Pipe>, &mut ProcessState),
    ) {
        let has_served = self.members[index].serves();
        let has_led = self.members[index].leads();
        let Some(mut life) = self.members[index].life.take() else { return };
        let Life { cores, process } = &mut *life;
        let now = process.now(self.now);
        process.wake_ups.set(now.uptime);

        let machine = &mut cores[core];
        let held_output = failover::held_output(&machine.clients.worker);
        // The timers of an election or of a transfer end that wait.
        let defers_writes = machine.driver.as_ref().is_some_and(|driver| driver.replica.defers_writes());
        deliver(self, machine, process);
        if process.restarts_at.is_some() {
            machine.begin_shutdown(now);
        }
        self.feed(machine, process, core, now);

        let is_due = std::mem::take(&mut process.is_due[core]);
        let is_prompted = core == 0 && std::mem::take(&mut process.is_prompted);
        self.check_spinning(process, core, cause, is_due);

        let epochs_before = machine.driver.as_ref().map(epochs);
        let secret_before = machine.driver.as_ref().and_then(secret);
        let leader_before = machine.driver.as_ref().and_then(|member| member.replica.zab().leader());
        if core == 0 {
            self.begin_turn(index);
        }
        let began = self.now;
        let overdue = machine.driver.as_ref().map(|member| expiries::overdue(&member.replica, now.uptime));
        let calls_before = self.members[index].sim_disk.file_calls();
        let sent_before = machine.clients.worker.counters().sent;

        let account = process.account;
        let mut environment = SimulatedEnvironment {
            world: self,
            process,
            core,
            by_timer: cause == Cause::Timer && !is_due && !is_prompted && !defers_writes,
            changes_history: false,
            elsewhere: 0,
        };
        let outcome = account.run(|| machine.run_turn(now, &mut environment));

        let is_interrupted = environment.world.end_operation(index);
        if is_interrupted || outcome.is_err() {
            self.now = began;
            self.members[index].life = Some(life);
            return match outcome {
                Err(why) if !is_interrupted => self.stops(index, &why),
                _ => self.crash_if_due(index),
            };
        }

        environment.world.check_bounds(machine);
        environment.world.check_memory(environment.process);
        environment.world.check_observer(environment.process);
        let is_chunk_awaited = core == 0 && environment.world.queue_late_chunk(environment.process);
        assert!(machine.clients.worker.counters().misplaced_replies == 0, "R1: replies come in request order");

        failover::check_silence(held_output, &machine.clients.worker);

        let has_work = machine.has_work(&environment);
        let SimulatedEnvironment { changes_history, elsewhere, .. } = environment;
        assert!(has_work || !is_chunk_awaited, "promptness: a chunk of a stream waits for nothing but a timer");
        // With the smallest slices, a backlog of long reads takes hundreds of turns.
        if machine.clients.worker.counters().sent != sent_before {
            process.turns_without_input[core] = 0;
        }
        let has_work = has_work || self.has_unread(machine, process, core);

        let calls = self.members[index].sim_disk.file_calls() - calls_before - elsewhere;
        let syncs_a_change = self.members[index].is_unsynced && machine.driver.as_ref().is_some_and(is_reconfiguring);
        let before = (epochs_before, secret_before);
        let has_new_state = (machine.driver.as_ref().map(epochs), machine.driver.as_ref().and_then(secret)) != before;
        let has_reason = changes_history || syncs_a_change || has_new_state;
        assert!(calls == 0 || has_reason, "waiting: a core makes {calls} calls on files, and has nothing new to store");
        if calls > 0 {
            process.busy_until[core] = self.now + FILE_TIME * calls as u32;
        }

        if let Some(voter) = &machine.driver {
            process.waits_for_disk = calls > 0 && self.members[index].hung_until > began;
            if let Some(leading) = voter.replica.leading()
                && voter.replica.is_serving()
            {
                self.live_sessions.record_closing(began, |session| leading.is_closing(session));
            }
            self.record_election(voter, leader_before, epochs_before.map(|(accepted, _)| accepted));
            self.update_model(process, voter);
        }

        if has_work {
            process.wake_ups.wake(core);
        }
        let deadline = machine.deadline();
        self.set_timer(&mut life, core, deadline);
        self.plan_turns(&mut life.process);
        self.trace_role(&mut life);
        self.members[index].life = Some(life);
        self.now = began;

        if core == 0 {
            self.committed_at.resize(self.history.committed.len(), began);
            self.own_writes.check(&self.history.committed);
            self.check_expiries();
            if let Some(life) = &self.members[index].life {
                self.check_expiring(index, life.replica(), &overdue.unwrap_or_default());
            }
            self.check_staleness(index);
            self.check_backpressure(index, has_served, has_led);
            self.crash_if_due(index);
        }
        self.exit_if_drained(index);
    }

    /// Records the steps of an election that a turn has taken, and checks what it has concluded.
    fn record_election(
        &mut self,
        voter: &ReplicaDriver<SimulatedDisk, Pipe>,
        leader_before: Option<ServerId>,
        accepted_before: Option<u32>,
    ) {
        if voter.replica.zab().leader().is_some_and(|leader| Some(leader) != leader_before) {
            self.crashes.steps.push(Step::Elected);
        }
        if accepted_before.is_some_and(|accepted| accepted < voter.replica.epochs().accepted) {
            self.crashes.steps.push(Step::Promised);
        }
        let has_old_copies = matches!(self.plan.settings.drill, Some(Drill::Rollback | Drill::Clone));
        assert!(has_old_copies || voter.replica.zab().rollbacks() == 0, "R9: an intact server counts as rolled back");
    }

    /// Counts the turns that a core takes in a row without input, and checks their bound.
    fn check_spinning(&self, process: &mut ProcessState, core: usize, cause: Cause, is_due: bool) {
        // A timer that fires at once counts like a wake-up: both can make a core spin.
        let follows_at_once = self.now - process.turned_at[core] < AT_ONCE;
        process.turned_at[core] = self.now;
        let is_restless = cause == Cause::WakeUp || cause == Cause::Timer && follows_at_once;

        let turns = &mut process.turns_without_input[core];
        // A burst of input queues one wake-up for each turn. An eventfd would coalesce them, so those that an earlier
        // turn has served do not count.
        let was_served = cause == Cause::WakeUp && !is_due;
        if !is_restless {
            *turns = 0;
        } else if !was_served {
            *turns += 1;
        }
        assert!(*turns < RESTLESS_MAX, "spinning: a core takes turn after turn without input");
    }

    /// Updates the model of a member's disk after a turn of `core-0`.
    fn update_model(&mut self, process: &ProcessState, voter: &ReplicaDriver<SimulatedDisk, Pipe>) {
        let index = process.id.member;
        let member = &mut self.members[index];
        if process.votes.is_some() && !voter.replica.has_actions() {
            member.epochs = epochs(voter);
        }
        // A replacement that the turn has not completed must have left the history unchanged.
        member.replacement = None;

        if member.repaired_before.is_some_and(|before| before < voter.scrub_stats().repaired) {
            member.repaired_before = None;
            member.is_lost = false;
            self.counts.repairs += 1;
            self.trace(Some(index), || "has repaired its disk".to_owned());
        }
    }

    /// Wakes a core when its own clock shows `deadline`, unless its timer fires earlier.
    fn set_timer(&mut self, life: &mut Life, core: usize, deadline: Duration) {
        let at = life.true_time(deadline).max(self.now + Duration::from_micros(10));
        if at < life.process.wakes_at[core] {
            life.process.wakes_at[core] = at;
            self.at(at, Event::Wake(life.process.id, core));
        }
    }

    /// A process stops with an error, which is allowed only if its disk is full or corrupt. It is restarted later,
    /// unless a recovery has dropped it.
    fn stops(&mut self, index: usize, why: &TurnError) {
        let member = &self.members[index];
        if member.former_members.is_some() {
            return self.decommission(index);
        }
        assert!(member.sim_disk.is_full() || member.is_lost, "R5: server {} cannot go on: {why}", index + 1);
        self.trace(Some(index), || format!("cannot go on: {why}"));
        self.crashes.steps.clear();
        let back = self.within(200_000);
        self.die(index, false, back);
    }

    /// Plans events for cores that were woken, segments that were ordered, and bytes that were sent.
    pub(super) fn plan_turns(&mut self, process: &mut ProcessState) {
        for core in process.wake_ups.take_woken() {
            if !process.is_due[core] {
                process.is_due[core] = true;
                let at = self.within(40);
                self.at(at, Event::Turn(process.id, core));
            }
        }

        if process.maker.has_orders() && !process.is_supplying {
            process.is_supplying = true;
            let at = self.within(2_000);
            self.at(at, Event::Supply(process.id));
        }

        self.plan_received_write(process);
        self.plan_wires();
    }

    /// Plans the next step of the writer of a leader's snapshot. Until the faults end, some steps stall.
    fn plan_received_write(&mut self, process: &mut ProcessState) {
        if process.is_writing_received || !process.received_writer.upgrade().is_some_and(|writer| writer.has_work()) {
            return;
        }

        process.is_writing_received = true;
        let stalls = !self.faults_ended && self.random.random_ratio(1, 8);
        let at = self.within(if stalls { 4 * self.plan.settings.tick().as_micros() as u64 } else { 300 });
        self.at(at, Event::WriteReceived(process.id));
    }

    /// Writes one block of a leader's snapshot, or deletes its file. This does not wake `core-0`.
    pub(super) fn write_received(&mut self, id: LifeId) {
        let process = &mut self.members[id.member].life.as_mut().expect("it lives").process;
        process.is_writing_received = false;
        let Some(writer) = process.received_writer.upgrade() else { return };

        self.begin_operation(id.member, Operation::Snapshot);
        writer.step();
        if self.end_operation(id.member) {
            return self.crash_if_due(id.member);
        }

        let mut life = self.members[id.member].life.take().expect("it lives");
        self.plan_received_write(&mut life.process);
        self.members[id.member].life = Some(life);
    }

    /// The segment maker makes or releases one segment.
    pub(super) fn supply(&mut self, id: LifeId) {
        self.begin_operation(id.member, Operation::Segment);
        let life = self.members[id.member].life.as_mut().expect("it lives");
        life.process.is_supplying = false;
        life.process.supply();

        if self.end_operation(id.member) {
            return self.crash_if_due(id.member);
        }
        self.prompt(id);
    }

    /// Begins the requested snapshot if it is a slow one. Returns true until the time of its walk has come.
    fn awaits_slow_snapshot(&mut self, id: LifeId) -> bool {
        if !self.plan.settings.has_slow_snapshots {
            return false;
        }

        let ends_at = self.within(10 * self.plan.settings.tick().as_micros() as u64);
        let process = &mut self.members[id.member].life.as_mut().expect("it lives").process;
        if let Some((_, ends_at)) = process.slow_snapshot {
            return self.now < ends_at;
        }

        let Some(beginning) = Beginning::of(&process.exchange.tree.read()) else { return false };
        process.slow_snapshot = Some((beginning, ends_at));
        self.at(ends_at, Event::Snapshot(id));
        true
    }

    /// Takes the requested snapshot, unless it was cancelled.
    pub(super) fn take_snapshot(&mut self, id: LifeId) {
        let is_requested = self.members[id.member].life.as_ref().expect("it lives").process.snapshot_job.is_some();
        if !is_requested || self.awaits_slow_snapshot(id) {
            return;
        }

        let process = &mut self.members[id.member].life.as_mut().expect("it lives").process;
        if !process.exchange.is_durable(process.exchange.tree.read().last_applied()) {
            let at = self.within(2_000);
            return self.at(at, Event::Snapshot(id));
        }

        let Some(Job::Snapshot { dir, wall_ms, corrupt, barrier }) = process.snapshot_job.take() else {
            unreachable!("checked above")
        };
        dir.check().expect("nobody changes the directories");
        let exchange = process.exchange.clone();
        let options = process.snapshots.clone();
        let log = LogDependency { is_durable: |upto| exchange.is_durable(upto), barrier };
        let never = AtomicBool::new(false);
        let beginning = match process.slow_snapshot.take() {
            Some((beginning, _)) => Some(beginning),
            None => Beginning::of(&exchange.tree.read()),
        };

        self.begin_operation(id.member, Operation::Snapshot);
        let written = match beginning {
            Some(beginning) => write_from(beginning, &options, &exchange.tree, wall_ms, &never, log),
            None => Ok(None),
        };
        if let Ok(Some(taken)) = &written {
            let Footer { start, end, .. } = taken.footer;
            let is_in_log = end == start || self.members[id.member].has_durable(end);
            assert!(
                is_in_log,
                "R5: a snapshot holds parts of transactions up to {end}, which is not in the durable log"
            );
        }
        let ended = conclude(written, &options, &corrupt, Some(KEEP), &never);
        if self.end_operation(id.member) {
            return self.crash_if_due(id.member);
        }

        let SimulatedMember { life, sim_disk, .. } = &mut self.members[id.member];
        let what = match &ended {
            SnapshotOutcome::Taken { start, .. } => {
                let committed = self.history.committed.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
                assert!(
                    start.counter() == 0 || *start <= committed,
                    "R5: a snapshot begins at the uncommitted {start}"
                );
                format!("takes a snapshot of {start}")
            }
            SnapshotOutcome::BrokenOff => "postpones a snapshot, because its tree is tentative".to_owned(),
            SnapshotOutcome::Failed(error) => {
                assert!(
                    sim_disk.is_full() || self.plan.settings.volume_bytes.is_some(),
                    "the disk has no fault: {error}"
                );
                "has no room for a snapshot".to_owned()
            }
        };

        life.as_mut().expect("it lives").process.job_events.push_back(JobEvent::Snapshot(ended));
        self.check_log_space(id.member);
        self.trace(Some(id.member), || what);
        self.prompt(id);
        self.shut_down_after_snapshot(id.member);
    }
}
