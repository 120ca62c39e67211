//! The script that leads three members to a given kind of synchronization, for [`super::super::enumeration`].
//!
//! The first leader is killed and misses an epoch. It returns as the learner. If the new leader is not to be
//! established, its follower is killed too, and it restarts with a transaction that no other member has.
//!
//! **Not here**: which crashes are tried, and how they are applied (`crashes`).

use super::super::aim::Crash;
use super::super::coverage;
use super::super::plan::Size;
use super::super::settings::Settings;
use super::*;

/// The longest time that the script waits for one of its conditions.
const WAIT_MAX: Duration = Duration::from_millis(1500);
/// Longer than any script.
const FOREVER: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncKind {
    Diff,
    Trunc,
    Snap,
    /// `DIFF` from the leader's on-disk log.
    Log,
    /// A checked `TRUNC` and the transactions of a later epoch, for a leader that was only cut off and keeps its tree.
    CheckedTrunc,
}

/// The synchronization that a script leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setup {
    pub kind: SyncKind,
    /// The leader has a quorum without the learner.
    pub is_established: bool,
}

impl Setup {
    /// A plan without faults whose settings allow this synchronization.
    pub(in super::super) fn plan(self, seed: u64) -> Plan {
        let settings = Settings {
            committed_log: if matches!(self.kind, SyncKind::Snap | SyncKind::Log) { 4 } else { 500 },
            snapshot_size_factor: (self.kind == SyncKind::Log).then_some(0.0),
            snapshot_after: if self.kind == SyncKind::Log { 300 } else { 20 },
            client_timeout: Duration::from_millis(15),
            ..Settings::PLAIN
        };
        let size = Size { servers: 3, observers: 0, clients: 2, steps: 0 };
        Plan { seed, size, grows: false, settings, faults: Vec::new() }
    }

    fn probe(self) -> &'static str {
        match self.kind {
            SyncKind::Diff => "SyncByDiff",
            SyncKind::Trunc => "SyncByTrunc",
            SyncKind::Snap => "SyncBySnap",
            SyncKind::Log => "SyncFromLog",
            SyncKind::CheckedTrunc => "TruncationKeptTheTree",
        }
    }
}

impl World {
    /// Runs the script without a crash. Returns the crash points of the synchronization; a file operation has its
    /// member. `None` if this seed leads elsewhere.
    pub(in super::super) fn crash_points(&mut self, setup: Setup) -> Option<Vec<Option<usize>>> {
        let learner = self.prepare(setup)?;
        coverage::collect();
        self.crashes.points = Some(Vec::new());
        self.run_until(|world| world.members[learner].serves())?;

        let is_reached = coverage::collect().iter().any(|(_, probe)| *probe == setup.probe());
        let points = self.crashes.points.take();
        if is_reached { points } else { None }
    }

    /// Runs the script with a crash, lets the first quorum serve, and then the whole ensemble.
    pub(in super::super) fn run_case(&mut self, setup: Setup, crash: Crash) -> Counts {
        self.prepare(setup).expect("the dry run has come this far");
        self.crashes.arm_scripted(crash, FOREVER);
        self.run_until(|world| world.counts.aimed_crashes > 0).expect("the dry run has reached this crash point");

        // The old leader may survive with one follower. Otherwise it has to time out first.
        let has_quorum = |world: &World| {
            let serving = world.members.iter().filter(|member| member.serves() && member.kept_down_until <= world.now);
            serving.count() == 2
                && world.members.iter().any(|member| member.leads() && member.kept_down_until <= world.now)
        };
        let elected = self.run_until(has_quorum);
        assert!(elected.is_some(), "liveness: a quorum is up, but does not serve");

        self.quiet_until = Duration::ZERO;
        if !crash.power {
            self.lose_power_after_recovery();
        }
        self.finish()
    }

    /// Lets all members commit a few transactions, and then cuts their power. What a killed process has left unsynced
    /// must have been synced by its successor.
    fn lose_power_after_recovery(&mut self) {
        self.network.heal();
        for member in 0..3 {
            self.release(member, self.now);
        }

        let committed = self.history.committed.len() + 2;
        let has_caught_up = |member: &SimulatedMember| member.serves() && member.applied >= committed;
        // Clients that only send pings commit nothing.
        let _ = self.run_until(|world| world.members.iter().all(has_caught_up));

        for member in 0..3 {
            self.die(member, true, self.now);
        }
    }

    /// Runs the script until the learner starts. Returns the learner.
    fn prepare(&mut self, setup: Setup) -> Option<usize> {
        if self.is_weighted {
            return None;
        }

        self.is_undisturbed = false;
        self.run_until(|world| world.is_complete() && world.history.committed.len() >= 12)?;
        let learner = self.members.iter().position(SimulatedMember::leads)?;
        if setup.kind == SyncKind::CheckedTrunc {
            return self.depose(learner, setup);
        }

        let truncates = setup.kind == SyncKind::Trunc;
        if truncates {
            self.isolate(learner, FOREVER);
            self.run_until(|world| world.is_alone_ahead(learner))?;
        }

        self.quiet_until = FOREVER;
        self.run_until(|world| truncates || world.is_complete())?;
        self.stop(learner);
        self.network.heal();

        self.run_until(|world| world.members.iter().filter(|member| member.serves()).count() == 2)?;
        self.run_until(World::has_leader)?;
        let leader = self.members.iter().position(SimulatedMember::leads)?;
        if !truncates {
            self.quiet_until = Duration::ZERO;
            let committed = self.history.committed.len();
            self.run_until(|world| world.history.committed.len() >= committed + 10)?;
        }

        if !setup.is_established {
            self.stop(3 - leader - learner);
            self.run_until(|world| truncates || world.is_alone_ahead(leader))?;
            self.die(leader, false, self.now);
        }

        self.release(learner, self.now);
        Some(learner)
    }

    /// Cuts a leader off with an uncommitted tail, until the others have committed transactions of a later epoch.
    fn depose(&mut self, learner: usize, setup: Setup) -> Option<usize> {
        self.isolate(learner, FOREVER);
        self.run_until(|world| world.is_alone_ahead(learner))?;
        self.run_until(|world| !world.members[learner].serves() && world.has_leader())?;
        let committed = self.history.committed.len();
        self.run_until(|world| world.history.committed.len() >= committed + 3)?;

        if !setup.is_established {
            let leader = self.members.iter().position(SimulatedMember::leads)?;
            self.stop(3 - leader - learner);
            self.die(leader, false, self.now);
        }
        self.network.heal();
        Some(learner)
    }

    /// Kills a member, which stays down until it is released.
    fn stop(&mut self, member: usize) {
        self.live_sessions.disturbed(FOREVER);
        self.members[member].kept_down_until = FOREVER;
        self.die(member, false, FOREVER);
    }

    /// Runs until a condition holds. `None` if it does not hold in time.
    fn run_until(&mut self, condition: impl Fn(&World) -> bool) -> Option<()> {
        self.wait_for(WAIT_MAX, condition).then_some(())
    }
}
