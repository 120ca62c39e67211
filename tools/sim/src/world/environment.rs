//! The simulator's side of a turn ([`SimulatedEnvironment`]): it turns the effects of the turn into events, and keeps
//! the models of the member's log and of the ensemble's history up to date.
//!
//! **Not here**: when a turn runs (`steps`); the checks on the models (`history`, `member`).

use super::super::aim::{Operation, Step};
use super::super::client::{NEVER_CREATED, SUBTREE, TWINS};
use super::super::history::{Entry, fingerprint};
use super::super::member::{KEEP, ProcessState, Replacement, Stream, StreamSource, tree_fingerprint};
use super::super::network::{LifeId, Pipe, Purpose};
use super::super::votes::{OBSERVER_MASTER_PORT, VoteCommand};
use super::*;
use corral_engine::StorageError;
use corral_engine::disk::metered::Scope;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::History;
use corral_engine::history::purge::purge;
use corral_engine::history::scrub::ScrubOrder;
use corral_engine::txnlog::{Log, LogOptions, Recovered};
use corral_machine::clients::worker::Worker;
use corral_machine::event_loop::{
    CoreEnvironment, Job, JobEvent, Jobs, PeerEvent, ScrubEvent, StreamChunk, StreamRequest, TurnEvent,
};
use corral_machine::replica::Replica;
use corral_machine::tree_transfer::{TreeFormat, TreeReceiver};
use corral_proto::peer::{PacketKind, Vote};
use corral_zab::log_range::LogRange;
use corral_zab::roster::Credentials;
use corral_zab::{Membership, PeerPort};
use crossbeam::channel::Sender;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

/// True if a host with this server id counts toward a quorum for a transaction.
fn counts_for(members: &[SimulatedMember], voter: ServerId, zxid: Zxid) -> bool {
    members.iter().any(|member| member.id == voter && member.counts_for(zxid))
}

impl World {
    /// A transaction is on its way to a member's disk, and from a leader to the others.
    fn logged(&mut self, index: usize, entry: Entry, leads: bool) {
        if leads {
            self.history.broadcasts(entry);
        }
        self.trace(Some(index), || format!("{} {}", if leads { "proposes" } else { "logs" }, entry.0));
        self.members[index].entries.push(entry);
    }

    fn submitted(&mut self, id: LifeId) {
        let member = &self.members[id.member];
        let slow = self.now < member.slow_until;
        let us = self.random.random_range(30..600) * if slow { self.random.random_range(10..300) } else { 1 };
        self.at(self.now + Duration::from_micros(us), Event::DiskDone(id));
    }

    /// A member has applied transactions to the tree that it serves.
    fn applied(&mut self, index: usize, tree: &Tree, leads: bool) {
        let upto = tree.last_applied();
        let before = self.members[index].applied;
        let committed = self.history.committed.len();

        for position in before..self.members[index].entries.len() {
            let entry = self.members[index].entries[position];
            let (zxid, _) = entry;
            if zxid > upto {
                break;
            }

            let on_quorum = || self.configurations.is_quorum_for(zxid, |voter| counts_for(&self.members, voter, zxid));
            self.history.delivers(position, entry, on_quorum);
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

        if leads {
            // A server that does not know the newest leader tells it nothing.
            let epoch = |id: &LifeId| {
                let life = self.members[id.member].life.as_ref().filter(|life| life.process.id == *id);
                life.map(|life| life.replica().epochs().current)
            };
            self.live_sessions.check(self.now, member.life_id(), tree, |server| epoch(server) == Some(upto.epoch()));
        }

        self.check_active(index, tree);
        let member = &self.members[index];
        self.check_tree(tree, upto, (member.applied / 16) > (before / 16));
    }

    /// Checks the tree after a transaction. `is_all` includes the expensive comparison of whole trees.
    fn check_tree(&mut self, tree: &Tree, after: Zxid, is_all: bool) {
        let data = |path: &str| tree.find(path).map(|id| tree.data(id).map(<[u8]>::to_vec));
        assert!(data(TWINS[0]) == data(TWINS[1]), "R4: the tree after {after} has only half of a multi");
        assert!(tree.find(NEVER_CREATED).is_none(), "R4: the tree after {after} has a part of a failed multi");
        let [root, .., leaf] = SUBTREE.map(|path| tree.find(path).is_some());
        assert!(root == leaf, "R4: the tree after {after} has only a part of a recursive removal");

        if is_all {
            self.history.has_tree(after, tree_fingerprint(tree));
        }
    }

    fn serves(&mut self, index: usize, replica: &Replica, tree: &Tree) {
        let member = &mut self.members[index];
        member.applied = member.count_upto(tree.last_applied());

        let on_quorum = |zxid| self.configurations.is_quorum_for(zxid, |voter| counts_for(&self.members, voter, zxid));
        let member = &self.members[index];
        let served = &member.entries[..member.applied];
        match replica.state() {
            Some((PeerState::Leading, _)) => {
                // The last transaction of a history that a new leader commits stands for those before it.
                if let Some((last, _)) = served.get(self.history.committed.len()..).and_then(<[Entry]>::last) {
                    assert!(on_quorum(*last), "commit: an epoch begins with {last}, which is not durable on a quorum");
                }
                self.history.established(replica.epochs().current, served);
                self.expiries.established.insert(replica.epochs().current, self.now);
                self.check_deposed(replica.epochs().current);
            }
            _ => self.history.serves(served, on_quorum),
        }

        if let Some((last, _)) = served.last() {
            self.history.has_tree(*last, tree_fingerprint(tree));
        }
        self.check_active(index, tree);
    }

    fn took_over(&mut self, index: usize, epoch: u32) {
        self.trace(Some(index), || format!("adopts epoch {epoch}"));
        let member = &mut self.members[index];
        member.is_lost &= member.repaired_before.is_some();
        member.newcomer = None;
        member.gives_up_history = false;
        self.crashes.steps.push(Step::Adopted);
    }
}

/// The simulator's side of a turn: what the state machine of a core needs from outside.
pub(super) struct SimulatedEnvironment<'a> {
    pub(super) world: &'a mut World,
    pub(super) process: &'a mut ProcessState,
    pub(super) core: usize,
    /// The turn was caused by a timer alone.
    pub(super) by_timer: bool,
    /// The turn replaces or truncates the history, ends its loss, or stores a membership or a roster.
    pub(super) changes_history: bool,
    /// Number of calls on files that another thread makes in production.
    pub(super) elsewhere: u64,
}

impl SimulatedEnvironment<'_> {
    fn index(&self) -> usize {
        self.process.id.member
    }

    fn file_calls(&self) -> u64 {
        self.world.members[self.index()].sim_disk.file_calls()
    }

    fn begin_stream(&mut self, learner: usize, what: StreamSource, chunks: Sender<StreamChunk>, wanted: Weak<()>) {
        self.process.next_stream += 1;
        let number = self.process.next_stream;
        self.process.streams.insert(number, Stream { learner, chunks, wanted, ready: VecDeque::new(), what });
        let at = self.world.within(1_000);
        self.world.at(at, Event::Stream(self.process.id, number));
    }

    /// The index of the host that a range of the log is for. Two hosts may have the learner's id.
    fn recipient_of(&self, log_range: &LogRange) -> usize {
        let mut wires = self.world.network.wires.borrow_mut();
        for member in &self.world.members {
            if member.id == log_range.sid
                && let Some(wire) = wires.link_to_leader(member.life_id())
                && wire.end(Side::Called) == self.process.id
                && wire.sync_order().is_some() == log_range.continues
            {
                return member.index;
            }
        }
        log_range.sid.0 as usize - 1
    }

    fn scrub(&mut self, order: ScrubOrder) {
        let before = self.file_calls();
        let corrupt_files = self.process.scrub(order);
        self.elsewhere += self.file_calls() - before;

        let member = &mut self.world.members[self.process.id.member];
        if corrupt_files.is_empty() && member.repaired_before.take().is_some() {
            // The corrupt file was not needed any more.
            member.is_lost = false;
        }

        let found = corrupt_files.into_iter().map(ScrubEvent::Corrupt).chain([ScrubEvent::Ended]);
        self.process.job_events.extend(found.map(JobEvent::Scrub));
    }
}

impl CoreEnvironment<SimulatedDisk, Pipe> for SimulatedEnvironment<'_> {
    fn now(&self) -> Now {
        self.process.now(self.world.now)
    }

    fn flush(&mut self, worker: &mut Worker, _: Now) {
        let _simulator = Scope::unmetered();
        let mut dirty = Vec::new();
        worker.take_dirty(&mut dirty);
        for slot in dirty {
            self.world.flush(worker, self.process, self.core, slot, self.by_timer);
        }
    }

    fn next_peer_event(&mut self) -> Option<PeerEvent<Pipe>> {
        self.process.peer_events.pop_front()
    }

    fn has_peer_events(&self) -> bool {
        !self.process.peer_events.is_empty()
    }

    fn notify(&mut self, to: ServerId, notification: Notification<'static>) {
        let _simulator = Scope::unmetered();
        self.world.trace(Some(self.index()), || {
            let Vote { leader, zxid, epoch } = notification.vote;
            format!(
                "tells server {to}: {:?} in round {}, for {leader} ({epoch}, {zxid})",
                notification.state, notification.round
            )
        });
        self.world.command_votes(self.process, VoteCommand::Send(to, notification));
    }

    fn dial(&mut self, leader: ServerId, port: PeerPort) -> bool {
        let _simulator = Scope::unmetered();
        self.world.trace(Some(self.index()), || format!("connects to server {leader}"));
        self.world.command_votes(self.process, VoteCommand::Dial(leader, port));
        true
    }

    fn show_suspicion(&mut self, suspicion: Option<corral_zab::Suspicion>) {
        let _simulator = Scope::unmetered();
        self.world.trace(Some(self.index()), || format!("marks its votes with {suspicion:?}"));
        self.world.command_votes(self.process, VoteCommand::Suspicion(suspicion));
    }

    fn show_credentials(&mut self, credentials: &Credentials) {
        let _simulator = Scope::unmetered();
        self.changes_history = true;
        self.world.trace(Some(self.index()), || format!("stores the credentials {}", credentials.stored()));
        self.world.command_votes(self.process, VoteCommand::Credentials(credentials.clone()));
    }

    fn store_membership(&mut self, membership: &Membership) -> Result<(), StorageError> {
        let _simulator = Scope::unmetered();
        self.changes_history = true;
        self.world.store_membership(self.process, membership)
    }

    fn listen(&mut self, port: Option<PeerPort>) -> Result<(), String> {
        let quorum = self.process.members.own.addresses[0].quorum.port;
        self.process.learner_port =
            port.map(|port| if port == PeerPort::Observer { OBSERVER_MASTER_PORT } else { quorum });
        self.process.connected_learners.clear();
        Ok(())
    }

    fn accept(&mut self) -> Option<(Pipe, SocketAddr)> {
        let pipe = self.process.connected_learners.pop_front()?;
        let remote = pipe.remote();
        Some((pipe, remote))
    }

    fn watch(&mut self, stream: &mut Pipe, link: LinkId) -> io::Result<()> {
        stream.is_for(Purpose::Link(link));
        Ok(())
    }

    fn send(&mut self, what: StreamRequest, chunks: Sender<StreamChunk>, wanted: Weak<()>) -> Result<(), String> {
        let _simulator = Scope::unmetered();
        let (learner, source) = match what {
            StreamRequest::Tree { link, zxid, format } => {
                let member = &self.world.members[self.index()];
                let history = member.entries[..member.count_upto(zxid)].to_vec();
                let mut learner = self.index();
                if let Some(wire) = self.world.network.wires.borrow_mut().find(self.process.id, link) {
                    wire.snapshot = Some(history);
                    learner = wire.end(Side::Dialer).member;
                }

                self.world.counts.snapshots += 1;
                self.world.trace(Some(self.index()), || format!("sends a snapshot of {zxid}"));
                let is_like_zookeeper = !self.world.plan.settings.names_fuzzy_ends;
                let format = if is_like_zookeeper { TreeFormat::Stream { names_fuzzy_end: false } } else { format };
                (learner, StreamSource::Tree { zxid, format, sender: None })
            }
            StreamRequest::Log { range, checks_trunc } => {
                (self.recipient_of(&range), StreamSource::Log { range, checks_trunc })
            }
        };
        self.begin_stream(learner, source, chunks, wanted);
        Ok(())
    }

    fn open_log(&mut self, options: &LogOptions, recovered: &Recovered) -> Result<Log<SimulatedDisk>, String> {
        let index = self.index();
        self.world.members[index].open_log(self.process, options, recovered).map_err(|error| error.to_string())
    }

    fn observe(&mut self, event: TurnEvent<'_>) {
        let _simulator = Scope::unmetered();
        let index = self.index();
        let world = &mut *self.world;

        match event {
            TurnEvent::Logged(run, leads) => {
                for (zxid, record) in run.records() {
                    if leads && self.process.restarts_at.is_some() && zxid > self.process.ordered_before_shutdown {
                        shutdown::check_proposal(record);
                    }
                    if leads || self.process.last_role == "follows" {
                        world.check_logged(index, zxid, record, leads);
                    }
                    let entry = (zxid, fingerprint(record));
                    // A leader whose epoch has run out logs its last batch when it no longer leads.
                    world.own_writes.proposes(entry, record);
                    world.expiries.proposes(entry, record);
                    if leads {
                        world.record_growth(index, zxid, record);
                    }
                    world.logged(index, entry, leads);
                }
            }
            TurnEvent::Submitted(_) => world.submitted(self.process.id),
            TurnEvent::Durable(upto) => {
                let member = &mut world.members[index];
                member.durable = member.durable.max(member.count_upto(upto));
                match self.process.last_role {
                    "leads" if world.is_alone_ahead(index) => world.crashes.steps.push(Step::Proposed),
                    "does not serve" => world.crashes.steps.push(Step::CaughtUp),
                    _ => {}
                }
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
                world.crashes.steps.push(Step::Serves);

                // A slow snapshot ends at the rarest moment: before the first transaction of the epoch.
                if let Some((_, ends_at)) = &mut self.process.slow_snapshot {
                    *ends_at = world.now;
                    world.at(world.now, Event::Snapshot(self.process.id));
                }
            }
            TurnEvent::AdoptedEpoch(epoch) => {
                let member = &world.members[index];
                self.changes_history |= member.is_lost || member.gives_up_history || member.is_unsynced;
                world.took_over(index, epoch);
            }
            TurnEvent::Truncated(end) => {
                world.counts.truncations += 1;
                world.trace(Some(index), || format!("has truncated its history to {end}"));
                world.members[index].complete_replacement(end);
                world.crashes.steps.push(Step::Replaced);
            }
            // A power cut has left this member more than the quorum. The checks of the history still apply.
            TurnEvent::LosesCommitted(_) if world.members[index].is_unsynced => {}
            TurnEvent::LosesCommitted(upto) => {
                panic!("R5: server {} is about to lose committed transactions after {upto}", index + 1)
            }
            TurnEvent::GivesUpHistory => {
                world.trace(Some(index), || "discards its history".to_owned());
                world.members[index].gives_up_history = true;
            }
            TurnEvent::Loaded(_, zxid) => {
                world.trace(Some(index), || format!("has loaded the snapshot of {zxid}"));
                world.members[index].complete_replacement(zxid);
                world.crashes.steps.push(Step::Replaced);
            }
        }
    }
}

impl Jobs for SimulatedEnvironment<'_> {
    fn begin(&mut self, job: Job) -> bool {
        let _simulator = Scope::unmetered();
        match job {
            Job::Snapshot { .. } => {
                if self.process.snapshot_job.is_some() {
                    return false;
                }
                self.process.snapshot_job = Some(job);
                self.process.slow_snapshot = None;
                let at = self.world.within(20_000);
                self.world.at(at, Event::Snapshot(self.process.id));
            }
            Job::RecordHighWaterMark(progress) => {
                let before = self.file_calls();
                // A full disk refuses the high-water mark, which does no harm.
                let marked = progress.store(&self.world.members[self.index()].sim_disk);
                self.process.job_events.extend(marked.ok());
                self.elsewhere += self.file_calls() - before;
            }
            Job::Purge(_, order) => {
                let before = self.file_calls();
                self.process.job_events.push_back(JobEvent::Purged(purge(&self.process.snapshots, &order)));
                self.elsewhere += self.file_calls() - before;
                self.world.at(self.world.now, Event::Prompt(self.process.id));
            }
            Job::Scrub(order) => self.scrub(order),
            Job::Compact(_) => unreachable!("simulated members purge their logs"),
        }
        true
    }

    fn next_job_event(&mut self) -> Option<JobEvent> {
        self.process.job_events.pop_front()
    }

    fn retained_snapshots(&self) -> Option<usize> {
        Some(KEEP)
    }

    fn cancel_snapshot(&mut self) {
        self.process.snapshot_job = None;
    }

    fn cancel_jobs(&mut self, _: &mut History) {
        let _simulator = Scope::unmetered();
        self.changes_history = true;
        self.process.snapshot_job = None;
        self.process.job_events.clear();
        let index = self.index();
        self.world.members[index].sim_disk.close();

        // The leader's order is read from the wire, so that the model does not depend on what the member makes of it.
        let wires = self.world.network.wires.clone();
        let mut wires = wires.borrow_mut();
        let replacement = wires.link_to_leader(self.process.id).and_then(|link| match link.sync_order()? {
            (PacketKind::Trunc, upto) => Some(Replacement::Truncation(upto)),
            (PacketKind::Snap, zxid) => Some(Replacement::Snapshot(zxid, link.snapshot.clone()?)),
            _ => None,
        });
        self.world.members[index].replacement = replacement;
        self.world.begin_operation(index, Operation::Replacement);
    }

    fn run_blocking(&mut self, work: &mut (dyn FnMut() + Send)) -> Result<(), String> {
        self.changes_history = true;
        // Without a replacement, this is the snapshot of a member that does not serve. It may contain uncommitted
        // transactions.
        let member = &mut self.world.members[self.process.id.member];
        member.is_incomplete |= member.replacement.is_none();

        work();
        self.world.check_memory(self.process);
        let nodes = self.process.exchange.tree.read().len() as u64;
        self.world.now += Duration::from_micros(100 * self.world.plan.settings.weight * nodes);
        Ok(())
    }

    fn receive_in_background(&mut self, snapshot: &mut TreeReceiver) {
        self.process.received_writer = Arc::downgrade(&snapshot.file.detach_writer());
    }

    fn wait_for_space(&mut self, error: &StorageError, pause: Duration) -> bool {
        let is_for_good = self.world.plan.settings.volume_bytes.is_some() && pause > Duration::from_secs(4);
        assert!(!is_for_good, "disk: server {} waits for space for good: {error}", self.index() + 1);

        // Somebody frees space meanwhile.
        self.world.members[self.index()].sim_disk.set_free_space(u64::MAX);
        self.world.now += pause;
        true
    }
}
