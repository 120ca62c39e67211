//! Runs the turns of cores, and turns their effects into events ([`SimulatedEnvironment`]). It also checks what a turn
//! does.
//!
//! **Not here**: the turn itself (`corral_server::machine`), and what arrives from members (`links`) and
//! clients (`clients`).

use super::super::history::{Entry, fingerprint};
use super::super::member::{KEEP, Life, ProcessState, Transfer, TransferSource, tree_fingerprint};
use super::super::network::{LifeId, Pipe, Purpose};
use super::super::votes::VoteCommand;
use super::*;
use bytes::Bytes;
use corral_engine::StorageError;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::History;
use corral_engine::history::retention::{SnapshotOutcome, take_snapshot};
use corral_engine::history::scrub::ScrubOrder;
use corral_engine::txnlog::{Log, LogOptions, Recovered};
use corral_proto::Jute;
use corral_proto::peer::Vote;
use corral_server::budget::BudgetState;
use corral_server::clients::worker::Worker;
use corral_server::consensus::transfer::{SnapshotEncoder, TransferError, read_log_range};
use corral_server::machine::{
    CoreEnvironment, Job, JobEvent, Jobs, Machine, Member as Voter, PeerEvent, ScrubEvent, Sent, StreamPiece, TurnEvent,
};
use corral_server::replica::Replica;
use crossbeam::channel::{Sender, TrySendError};
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Weak;
use std::sync::atomic::AtomicBool;

/// The size in bytes of a piece of a history on its way to a learner.
const PIECE: usize = 4 << 10;

/// The largest items, in bytes, that may go beyond a bound: a request or an event of the simulated clients, a
/// record with the memory block that it holds, and the data of one read from a link.
const ITEM_MAX: usize = 1 << 10;
const RECORD_MAX: usize = 5 << 10;
const READ_MAX: usize = 256 << 10;

/// The time of one operation on a file or its name.
const FILE_TIME: Duration = Duration::from_micros(200);

/// The most turns in a row that a core may take without input from outside.
const RESTLESS_MAX: u32 = 300;
/// If a timer fires this soon after the last turn, the core did not sleep.
const AT_ONCE: Duration = Duration::from_micros(100);

/// Why a core takes a turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// Input from outside.
    Event,
    /// The core was woken, or has more to do.
    WakeUp,
    /// Its timer has fired.
    Timer,
}

impl World {
    /// Gives a core of a running member its input by `happens`, and then runs its turn.
    pub(super) fn on_core(
        &mut self,
        index: usize,
        core: usize,
        cause: Cause,
        happens: impl FnOnce(&mut World, &mut Machine<SimulatedDisk, Pipe>, &mut ProcessState),
    ) {
        let mut life = self.members[index].life.take().expect("the caller has checked that the member runs");
        let Life { cores, process } = &mut *life;
        let now = process.now(self.now);
        process.wake_ups.set(now.uptime);
        let machine = &mut cores[core];
        happens(self, machine, process);
        self.feed(machine, process, core, now);
        let is_due = std::mem::take(&mut process.is_due[core]);
        // A timer that fires at once counts like a wake-up: both can make a core spin.
        let follows_at_once = self.now - process.turned_at[core] < AT_ONCE;
        process.turned_at[core] = self.now;
        let is_restless = cause == Cause::WakeUp || cause == Cause::Timer && follows_at_once;
        process.turns_without_input[core] = if is_restless { process.turns_without_input[core] + 1 } else { 0 };
        assert!(
            process.turns_without_input[core] < RESTLESS_MAX,
            "spinning: a core takes turn after turn without input"
        );
        let epochs = |member: &Voter<SimulatedDisk, Pipe>| {
            let epochs = member.replica.epochs();
            (epochs.accepted, epochs.current)
        };
        let epochs_before = machine.member.as_ref().map(epochs);
        let (began, calls) = (self.now, self.members[index].sim_disk.file_calls());
        let mut environment = SimulatedEnvironment {
            world: self,
            process,
            core,
            by_timer: cause == Cause::Timer && !is_due,
            changes_history: false,
            elsewhere: 0,
        };
        if let Err(why) = machine.turn(now, &mut environment) {
            self.now = began;
            self.members[index].life = Some(life);
            return self.stops(index, &why);
        }
        check_bounds(machine);
        assert!(machine.clients.worker.counters().misplaced_replies == 0, "R1: replies come in request order");
        let (has_work, changes_history, elsewhere) =
            (machine.has_work(&environment), environment.changes_history, environment.elsewhere);
        let has_work = has_work || self.has_unread(machine, process, core);
        let calls = self.members[index].sim_disk.file_calls() - calls - elsewhere;
        let has_reason = changes_history || machine.member.as_ref().map(epochs) != epochs_before;
        assert!(calls == 0 || has_reason, "waiting: a core makes {calls} calls on files, and has nothing new to store");
        if calls > 0 {
            // A disk that hangs lets nobody change a file either.
            process.busy_until[core] = self.now.max(self.members[index].hung_until) + FILE_TIME * calls as u32;
        }
        if let Some(voter) = &machine.member {
            let repaired = voter.scrub_figures().repaired;
            let member = &mut self.members[index];
            if member.repaired_before.take_if(|before| *before < repaired).is_some() {
                member.is_lost = false;
                self.counts.repairs += 1;
                self.tell(Some(index), || "has repaired its disk".to_owned());
            }
        }
        if has_work {
            process.wake_ups.wake(core);
        }
        let deadline = machine.deadline();
        let at = life.true_time(deadline).max(self.now + Duration::from_micros(10));
        if at < life.process.wakes_at[core] {
            life.process.wakes_at[core] = at;
            self.at(at, Event::Wake(life.process.id, core));
        }
        self.plan_turns(&mut life.process);
        self.tell_role(&mut life);
        self.members[index].life = Some(life);
        self.now = began;
    }

    /// A process stops with an error, which is allowed only if its disk is full or damaged. It is restarted later.
    fn stops(&mut self, index: usize, why: &str) {
        let member = &self.members[index];
        assert!(member.sim_disk.is_full() || member.is_lost, "R5: server {} cannot go on: {why}", index + 1);
        self.tell(Some(index), || format!("cannot go on: {why}"));
        let back = self.within(200_000);
        self.die(index, false, back);
    }

    /// Plans events for cores that were woken, segments that were ordered, and bytes that were sent.
    pub(super) fn plan_turns(&mut self, process: &mut ProcessState) {
        for core in process.wake_ups.take_woken() {
            if !std::mem::replace(&mut process.is_due[core], true) {
                let at = self.within(40);
                self.at(at, Event::Turn(process.id, core));
            }
        }
        if process.maker.has_orders() && !std::mem::replace(&mut process.is_supplying, true) {
            let at = self.within(2_000);
            self.at(at, Event::Supply(process.id));
        }
        self.plan_wires();
    }

    /// The segment maker makes or releases one segment.
    pub(super) fn supply(&mut self, id: LifeId) {
        let life = self.members[id.member].life.as_mut().expect("it lives");
        life.process.is_supplying = false;
        life.process.supply();
        self.prompt(id);
    }

    /// Takes the requested snapshot, unless it was cancelled.
    pub(super) fn take_snapshot(&mut self, id: LifeId) {
        let Member { life, sim_disk, .. } = &mut self.members[id.member];
        let process = &mut life.as_mut().expect("it lives").process;
        if process.snapshot_job.is_none() {
            return;
        }
        if !process.exchange.is_durable(process.exchange.tree.read().last_applied()) {
            let at = self.within(2_000);
            return self.at(at, Event::Snapshot(id));
        }
        let Some(Job::Snapshot { dir, wall_ms, damaged }) = process.snapshot_job.take() else {
            unreachable!("checked above")
        };
        dir.check().expect("nobody changes the directories");
        let exchange = process.exchange.clone();
        let (tree, is_durable) = (&exchange.tree, |upto| exchange.is_durable(upto));
        let never = AtomicBool::new(false);
        let ended = take_snapshot(&process.snapshots, tree, is_durable, &damaged, Some(KEEP), wall_ms, &never);
        assert!(matches!(ended, SnapshotOutcome::Taken { .. }) || sim_disk.is_full(), "the disk has no fault");
        let applied = tree.read().last_applied();
        process.job_events.push_back(JobEvent::Snapshot(ended));
        self.tell(Some(id.member), || format!("takes a snapshot of {applied}"));
        self.prompt(id);
    }

    /// Runs the next step of a history transfer, as its thread does in production.
    pub(super) fn transfer(&mut self, id: LifeId, number: u64) {
        let process = &mut self.members[id.member].life.as_mut().expect("it lives").process;
        let Some(mut transfer) = process.transfers.remove(&number) else { return };
        if transfer.wanted.strong_count() == 0 {
            return;
        }
        if transfer.ready.is_empty() {
            self.make_pieces(id, &mut transfer);
        }
        let mut is_sent = false;
        while let Some(piece) = transfer.ready.pop_front() {
            match transfer.pieces.try_send(piece) {
                Ok(()) => is_sent = true,
                Err(TrySendError::Full(piece)) => {
                    transfer.ready.push_front(piece);
                    break;
                }
                Err(TrySendError::Disconnected(_)) => return,
            }
        }
        if !(matches!(transfer.what, TransferSource::Done) && transfer.ready.is_empty()) {
            let process = &mut self.members[id.member].life.as_mut().expect("it lives").process;
            process.transfers.insert(number, transfer);
            let at = self.within(1_000 * self.weight);
            self.at(at, Event::Transfer(id, number));
        }
        if is_sent {
            self.prompt(id);
        }
    }

    fn make_pieces(&mut self, id: LifeId, transfer: &mut Transfer) {
        let process = &self.members[id.member].life.as_ref().expect("it lives").process;
        let ready = &mut transfer.ready;
        match &mut transfer.what {
            TransferSource::Tree(zxid, departure) => {
                let tree = &*process.exchange.tree.read();
                if tree.last_applied() < *zxid {
                    return;
                }
                let mut bytes = Vec::new();
                let departure = departure.get_or_insert_with(|| SnapshotEncoder::new(tree, *zxid, &mut bytes));
                let more = departure.step(tree, 8, PIECE, &mut bytes);
                ready.push_back(StreamPiece::Bytes(bytes.into()));
                if !more {
                    ready.push_back(StreamPiece::End);
                    transfer.what = TransferSource::Done;
                }
            }
            TransferSource::Log(log_range) => {
                let log_range = *log_range;
                let mut bytes = Vec::new();
                let read = read_log_range(&process.log_dir, log_range, |packet| -> Result<(), Infallible> {
                    packet.encode(&mut bytes);
                    Ok(())
                });
                let bytes = Bytes::from(bytes);
                ready.extend(
                    (0..bytes.len())
                        .step_by(PIECE)
                        .map(|at| StreamPiece::Bytes(bytes.slice(at..(at + PIECE).min(bytes.len())))),
                );
                match read {
                    Ok(_) => {
                        ready.push_back(StreamPiece::End);
                        self.counts.log_ranges += 1;
                        self.tell(Some(id.member), || {
                            let how = if log_range.continues { "goes on with" } else { "sends" };
                            format!("{how} its log from {} to {}", log_range.have, log_range.upto)
                        });
                    }
                    Err(TransferError::Lacking(why)) => {
                        self.tell(Some(id.member), || format!("cannot send its log: {why}"));
                        ready.push_back(StreamPiece::Broken(why));
                    }
                    Err(TransferError::Unsent(never)) => match never {},
                }
                transfer.what = TransferSource::Done;
            }
            TransferSource::Done => {}
        }
    }

    /// A transaction is on its way to a member's disk, and from a leader to the others.
    fn logged(&mut self, index: usize, entry: Entry, leads: bool) {
        if leads {
            self.history.broadcasts(entry);
        }
        self.tell(Some(index), || format!("{} {}", if leads { "proposes" } else { "logs" }, entry.0));
        self.members[index].entries.push(entry);
    }

    /// A member submits a batch to its disk.
    fn submitted(&mut self, id: LifeId) {
        let member = &self.members[id.member];
        let slow = self.now < member.slow_until;
        let from = self.now.max(member.hung_until);
        let us = self.random.random_range(30..600) * if slow { self.random.random_range(10..300) } else { 1 };
        self.at(from + Duration::from_micros(us), Event::DiskDone(id));
    }

    /// A member has applied transactions to the tree that it serves.
    fn applied(&mut self, index: usize, tree: &Tree, leads: bool) {
        let upto = tree.last_applied();
        let (before, committed) = (self.members[index].applied, self.history.committed.len());
        loop {
            let place = self.members[index].applied;
            let entry = self.members[index].entries.get(place).copied();
            let Some((zxid, _)) = entry.filter(|(zxid, _)| *zxid <= upto) else { break };
            let (ensemble, members) = (&self.ensemble, &self.members);
            let has = |voter: ServerId| members[voter.0 as usize - 1].counts_for(zxid);
            self.history.delivers(place, entry.expect("checked above"), || ensemble.is_quorum(has));
            self.members[index].applied += 1;
        }
        if self.history.committed.len() > committed {
            self.counts.longest_commit_gap =
                self.counts.longest_commit_gap.max(self.now.saturating_sub(self.last_commit));
            self.last_commit = self.now;
        }
        let member = &self.members[index];
        if member.applied == before {
            return;
        }
        assert!(member.entries[member.applied - 1].0 == upto, "total order: {upto} is applied, but was not logged");
        if let Some(leader) = leads.then_some(member.life_id()) {
            // A server that does not know the newest leader tells it nothing.
            let epoch = |id: &LifeId| {
                let life = self.members[id.member].life.as_ref().filter(|life| life.process.id == *id);
                life.map(|life| life.replica().epochs().current)
            };
            self.live_sessions
                .check(self.now, leader, tree, |server| epoch(server) == Some(tree.last_applied().epoch()));
        }
        let member = &self.members[index];
        self.check_tree(tree, upto, (member.applied / 16) > (before / 16));
    }

    /// Checks the tree after a transaction. `is_all` includes the expensive comparison of whole trees.
    fn check_tree(&mut self, tree: &Tree, after: Zxid, is_all: bool) {
        let data = |path: &str| tree.find(path).map(|id| tree.data(id).map(<[u8]>::to_vec));
        assert!(data(TWINS[0]) == data(TWINS[1]), "R4: the tree after {after} has only half of a multi");
        if is_all {
            self.history.has_tree(after, tree_fingerprint(tree));
        }
    }

    fn serves(&mut self, index: usize, replica: &Replica, tree: &Tree) {
        let member = &mut self.members[index];
        member.applied = member.count_upto(tree.last_applied());
        let (ensemble, members) = (&self.ensemble, &self.members);
        let on_quorum = |zxid| ensemble.is_quorum(|voter: ServerId| members[voter.0 as usize - 1].counts_for(zxid));
        let member = &members[index];
        let served = &member.entries[..member.applied];
        match replica.state() {
            Some((PeerState::Leading, _)) => {
                self.history.established(replica.epochs().current, served);
            }
            _ => self.history.serves(served, on_quorum),
        }
        if let Some((last, _)) = served.last() {
            self.history.has_tree(*last, tree_fingerprint(tree));
        }
    }

    /// A member adopts an epoch. This is a good moment for a power loss.
    fn took_over(&mut self, index: usize, epoch: u32) {
        self.tell(Some(index), || format!("adopts epoch {epoch}"));
        let member = &mut self.members[index];
        member.is_lost &= member.repaired_before.is_some();
        member.newcomer = None;
        let strikes = self.random.random();
        if let Some((doomed, lasts)) = self.ambush.take_if(|_| strikes) {
            let us = [400, 1_500, 6_000][self.random.random_range(0..3)];
            let at = self.within(us);
            self.at(at, Event::PowerLoss(doomed, lasts));
        }
    }
}

/// Checks that a member holds no more than each bound and one last item.
fn check_bounds(machine: &Machine<SimulatedDisk, Pipe>) {
    for BudgetState { what, bytes, max } in machine.held() {
        let last = match what {
            "backlog" => READ_MAX,
            "learner" => RECORD_MAX,
            _ => ITEM_MAX,
        };
        assert!(bytes <= max + last, "bounds: {what} holds {bytes} bytes; the bound is {max}");
    }
}

/// The simulator's side of a turn: what the state machine of a core needs from outside.
struct SimulatedEnvironment<'a> {
    world: &'a mut World,
    process: &'a mut ProcessState,
    core: usize,
    /// The turn was caused by a timer alone.
    by_timer: bool,
    /// The turn replaces or truncates the history, or ends its loss.
    changes_history: bool,
    /// Number of calls on files that another thread makes in production.
    elsewhere: u64,
}

impl SimulatedEnvironment<'_> {
    fn index(&self) -> usize {
        self.process.id.member
    }

    fn file_calls(&self) -> u64 {
        self.world.members[self.index()].sim_disk.file_calls()
    }

    fn command_votes(&mut self, command: VoteCommand) {
        self.process.votes.as_mut().expect("only members of an ensemble have votes").commands.push_back(command);
        let at = self.world.within(40);
        self.world.at(at, Event::Votes(self.process.id));
    }

    fn begin_transfer(&mut self, what: TransferSource, pieces: Sender<StreamPiece>, wanted: Weak<()>) {
        self.process.next_transfer += 1;
        let number = self.process.next_transfer;
        self.process.transfers.insert(number, Transfer { pieces, wanted, ready: VecDeque::new(), what });
        let at = self.world.within(1_000);
        self.world.at(at, Event::Transfer(self.process.id, number));
    }

    /// Checks files at once.
    fn scrub(&mut self, order: ScrubOrder) {
        let before = self.file_calls();
        let damage = self.process.damage(order);
        self.elsewhere += self.file_calls() - before;
        let member = &mut self.world.members[self.process.id.member];
        if damage.is_empty() && member.repaired_before.take().is_some() {
            // The damaged file was not needed any more.
            member.is_lost = false;
        }
        let found = damage.into_iter().map(ScrubEvent::Damaged).chain([ScrubEvent::Ended]);
        self.process.job_events.extend(found.map(JobEvent::Scrub));
    }
}

impl CoreEnvironment<SimulatedDisk, Pipe> for SimulatedEnvironment<'_> {
    fn now(&self) -> Now {
        self.process.now(self.world.now)
    }

    fn flush(&mut self, worker: &mut Worker, _: Now) {
        let mut dirty = Vec::new();
        worker.take_dirty(&mut dirty);
        for slot in dirty {
            self.world.flush(worker, self.process, self.core, slot, self.by_timer);
        }
    }

    fn next_peer_event(&mut self) -> Option<PeerEvent<Pipe>> {
        self.process.heard.pop_front()
    }

    fn has_peer_events(&self) -> bool {
        !self.process.heard.is_empty()
    }

    fn notify(&mut self, to: ServerId, said: Notification<'static>) {
        let (world, from) = (&mut *self.world, self.process.id.member);
        world.tell(Some(from), || {
            let Vote { leader, zxid, epoch } = said.vote;
            format!("tells server {to}: {:?} in round {}, for {leader} ({epoch}, {zxid})", said.state, said.round)
        });
        self.command_votes(VoteCommand::Say(to, said));
    }

    fn dial(&mut self, leader: ServerId) -> bool {
        self.world.tell(Some(self.index()), || format!("connects to server {leader}"));
        self.command_votes(VoteCommand::Dial(leader));
        true
    }

    fn listen(&mut self, open: bool) -> Result<(), String> {
        self.process.is_listening = open;
        self.process.connected_learners.clear();
        Ok(())
    }

    fn accept(&mut self) -> Option<(Pipe, SocketAddr)> {
        Some((self.process.connected_learners.pop_front()?, REMOTE))
    }

    fn watch(&mut self, stream: &mut Pipe, link: LinkId) -> io::Result<()> {
        stream.is_for(Purpose::Link(link));
        Ok(())
    }

    fn send(&mut self, what: Sent, pieces: Sender<StreamPiece>, wanted: Weak<()>) -> Result<(), String> {
        let source = match what {
            Sent::Tree(link, zxid) => {
                let member = &self.world.members[self.index()];
                let history = Arc::new(member.entries[..member.count_upto(zxid)].to_vec());
                if let Some(wire) = self.world.network.wires.borrow_mut().find(self.process.id, link) {
                    wire.snapshot = Some(history);
                }
                self.world.counts.snapshots += 1;
                self.world.tell(Some(self.index()), || format!("sends a snapshot of {zxid}"));
                TransferSource::Tree(zxid, None)
            }
            Sent::Log(log_range) => TransferSource::Log(log_range),
        };
        self.begin_transfer(source, pieces, wanted);
        Ok(())
    }

    fn open_log(&mut self, options: &LogOptions, recovered: &Recovered) -> Result<Log<SimulatedDisk>, String> {
        let index = self.index();
        Ok(self.world.members[index].open_log(self.process, options, recovered))
    }

    fn observe(&mut self, seen: TurnEvent<'_>) {
        let (index, id) = (self.index(), self.process.id);
        let world = &mut *self.world;
        match seen {
            TurnEvent::Logged(record, leads) => {
                world.logged(index, (record.zxid, fingerprint(&record.bytes[..])), leads)
            }
            TurnEvent::Submitted(_) => world.submitted(id),
            TurnEvent::Durable(upto) => {
                let member = &mut world.members[index];
                member.durable = member.durable.max(member.count_upto(upto));
            }
            TurnEvent::Applied(tree, leads) => {
                world.applied(index, tree, leads);
                let member = &world.members[index];
                assert!(
                    leads || member.applied <= member.durable,
                    "a follower applied a transaction that is not durable on its disk"
                );
            }
            TurnEvent::Serves(replica, tree) => {
                let member = &mut world.members[index];
                // It records that the leader's snapshot is complete now. On a full disk this is tried again.
                self.changes_history |= member.is_incomplete;
                member.is_incomplete &= member.sim_disk.is_full();
                world.serves(index, replica, tree);
            }
            TurnEvent::TookOver(epoch) => {
                self.changes_history |= world.members[index].is_lost;
                world.took_over(index, epoch);
            }
            TurnEvent::Truncated(end) => {
                world.counts.truncations += 1;
                world.tell(Some(index), || format!("has truncated its history to {end}"));
                let member = &mut world.members[index];
                member.entries.truncate(member.count_upto(end));
                member.durable = member.entries.len();
            }
            TurnEvent::LosesCommitted(upto) => {
                panic!("R5: server {} is about to lose committed transactions after {upto}", index + 1)
            }
            TurnEvent::GivesUpHistory => world.tell(Some(index), || "discards its history".to_owned()),
            TurnEvent::Loaded(link, zxid) => {
                let wires = world.network.wires.clone();
                let history = wires.borrow_mut().find(id, link).and_then(|wire| wire.snapshot.take());
                world.tell(Some(index), || format!("has loaded the snapshot of {zxid}"));
                let member = &mut world.members[index];
                // No file is left of those before.
                member.repaired_before = None;
                member.is_incomplete = true;
                member.entries = history.expect("the sender has stored the snapshot's history").to_vec();
                member.durable = member.entries.len();
            }
        }
    }
}

impl Jobs for SimulatedEnvironment<'_> {
    fn begin(&mut self, job: Job) -> bool {
        match job {
            Job::Snapshot { .. } => {
                if self.process.snapshot_job.is_some() {
                    return false;
                }
                self.process.snapshot_job = Some(job);
                let at = self.world.within(20_000);
                self.world.at(at, Event::Snapshot(self.process.id));
            }
            Job::NoteEnd(dir, note) => {
                let before = self.file_calls();
                // A full disk refuses the note, which does no harm.
                let _ = dir.write_note(&self.world.members[self.index()].sim_disk, note);
                self.elsewhere += self.file_calls() - before;
            }
            Job::Scrub(order) => self.scrub(order),
        }
        true
    }

    fn next_job_event(&mut self) -> Option<JobEvent> {
        self.process.job_events.pop_front()
    }

    fn retained_snapshots(&self) -> Option<usize> {
        Some(KEEP)
    }

    fn cancel_jobs(&mut self, _: &mut History) {
        self.changes_history = true;
        self.process.snapshot_job = None;
        self.process.job_events.clear();
        self.world.members[self.index()].sim_disk.close();
    }

    fn work_aside(&mut self, work: &mut (dyn FnMut() + Send)) -> Result<(), String> {
        work();
        let nodes = self.process.exchange.tree.read().len() as u64;
        self.world.now += Duration::from_micros(100 * self.world.weight * nodes);
        Ok(())
    }

    fn wait_for_room(&mut self, _: &StorageError, pause: Duration) -> bool {
        // Somebody makes room meanwhile.
        self.world.members[self.index()].sim_disk.set_room(u64::MAX);
        self.world.now += pause;
        true
    }
}

/// The remote address of every connection.
pub(super) const REMOTE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2888);
