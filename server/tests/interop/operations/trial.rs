//! One run of an operation on one implementation: the ensemble, the operator's basic steps, and the measurement.

use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_testkit::availability::{LostConnection, Monitor, SessionKeeper, Success, Workload};
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{built, connect, eventually_within, external, poll, succeed, temp_dir};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const TICK: Duration = Duration::from_secs(1);
const LIMIT_TICKS: u32 = 30;
/// Both `initLimit` and `syncLimit`. A server that waits out either causes an outage that no busy machine explains.
pub(super) const PEER_TIMEOUT: Duration = TICK.saturating_mul(LIMIT_TICKS);
/// The timeout of one step. It is long enough to measure such an outage.
const STEP_TIMEOUT: Duration = PEER_TIMEOUT.saturating_mul(3);
/// How long a test watches for something that must not happen.
pub(super) const OBSERVATION: Duration = TICK.saturating_mul(5);
/// How many acknowledged writes show that a server is serving.
const PROGRESS: usize = 5;

pub(super) struct Outcome {
    pub(super) acknowledged: usize,
    /// The acknowledged writes that a running member lacks at the end.
    pub(super) lost: usize,
    /// Those of the lost writes that [`Trial::allow_loss_since`] does not cover.
    pub(super) unexpectedly_lost: usize,
    pub(super) longest_outage: Duration,
    /// The writers' connections that were lost although their server was not killed.
    pub(super) closed_connections: usize,
    pub(super) expired_sessions: usize,
    /// Whether writes resumed only after another step of the operator.
    pub(super) has_waited: bool,
    pub(super) server_logs: String,
}

pub(super) struct Trial {
    pub(super) ensemble: Ensemble,
    pub(super) implementation: Implementation,
    writers: Monitor,
    readers: Option<Monitor>,
    session: SessionKeeper,
    measured_since: Instant,
    /// When the operator began the step that ends a deliberate wait.
    wait_ended: Option<Instant>,
    allowed_loss: Option<Range<Instant>>,
    /// Each killed server, and the time from the signal to its exit.
    kills: Vec<(SocketAddr, Range<Instant>)>,
}

impl Trial {
    /// Sets the timeouts and starts the writers. No server runs yet.
    pub(super) fn new(implementation: Implementation, ensemble: Ensemble) -> Trial {
        let all = Vec::from_iter(1..=ensemble.count());
        Trial::with_clients_at(implementation, ensemble, &all)
    }

    /// The same, but only these servers get clients.
    pub(super) fn with_clients_at(implementation: Implementation, ensemble: Ensemble, ids: &[usize]) -> Trial {
        let addresses = Vec::from_iter(ids.iter().map(|id| ensemble.address(*id)));
        for id in 1..=ensemble.count() {
            ensemble.unset(id, &["tickTime", "initLimit", "syncLimit"]);
        }
        ensemble.set(&format!("tickTime={}\ninitLimit={LIMIT_TICKS}\nsyncLimit={LIMIT_TICKS}", TICK.as_millis()));

        Trial {
            writers: Monitor::start(&addresses, Workload::Writes),
            session: SessionKeeper::start(addresses),
            ensemble,
            implementation,
            readers: None,
            measured_since: Instant::now(),
            wait_ended: None,
            allowed_loss: None,
            kills: Vec::new(),
        }
    }

    /// A running ensemble of three voters.
    pub(super) fn with_three_voters(implementation: Implementation) -> Trial {
        let mut trial = Trial::new(implementation, Ensemble::new(3, 0));
        trial.bootstrap(&[1, 2, 3]);
        trial
    }

    /// Starts these servers as an ensemble. The measurement begins when all of them serve.
    pub(super) fn bootstrap(&mut self, voters: &[usize]) {
        for &id in voters {
            self.set_voters(id, voters);
            self.start(id);
        }

        self.await_writes_at(voters);
        self.reset_outages();
    }

    pub(super) fn is_corral(&self) -> bool {
        self.implementation == Implementation::Corral
    }

    /// The running servers in the order of a rolling restart: the followers, and then the leader.
    pub(super) fn leader_last(&self) -> Vec<usize> {
        let leader = self.ensemble.leader();
        let mut ids = self.ensemble.running();
        ids.sort_by_key(|&id| id == leader);
        ids
    }

    /// The two followers and the leader of an ensemble of three.
    pub(super) fn roles(&self) -> [usize; 3] {
        self.leader_last().try_into().expect("three servers run")
    }

    pub(super) fn start(&mut self, id: usize) {
        self.ensemble.start(id, &self.implementation);
    }

    /// Starts a server, and waits until it serves.
    pub(super) fn join(&mut self, id: usize) {
        self.start(id);
        self.await_writes_at(&[id]);
    }

    pub(super) fn kill(&mut self, id: usize) {
        let began = Instant::now();
        self.ensemble.kill(id);
        self.kills.push((self.ensemble.address(id), began..Instant::now()));
    }

    /// Kills a server, and waits until the others serve without it.
    pub(super) fn take_down(&mut self, id: usize) {
        self.kill(id);

        let since = Instant::now();
        eventually_within(STEP_TIMEOUT, &format!("writes succeed without server {id}"), || {
            (self.writers.count(|write| write.sent > since) >= PROGRESS).then_some(())
        });
    }

    /// Waits until each of these servers has acknowledged new writes.
    pub(super) fn await_writes_at(&mut self, ids: &[usize]) {
        let since = Instant::now();
        for &id in ids {
            let server = self.ensemble.address(id);
            eventually_within(STEP_TIMEOUT, &format!("server {id} acknowledges writes"), || {
                assert_eq!(self.ensemble.try_wait(id), None, "server {id} has exited");
                (self.writers.count(|write| write.server == server && write.sent > since) >= PROGRESS).then_some(())
            });
        }
    }

    /// Replaces the member list in a server's `zoo.cfg`.
    pub(super) fn set_voters(&self, id: usize, voters: &[usize]) {
        self.ensemble.unset(id, &["server.", "clientPort"]);
        self.ensemble.set_for_member(id, &self.ensemble.participants(voters).replace(',', "\n"));
    }

    /// Gives a stopped server a new data directory, with what `fill` puts there and its own `myid`.
    fn replace_data(&self, id: usize, fill: impl FnOnce(&Path)) {
        let dir = self.ensemble.dir(id);
        fs::remove_dir_all(dir).unwrap();
        fs::create_dir(dir).unwrap();
        fill(dir);
        fs::write(dir.join("myid"), id.to_string()).unwrap();
    }

    pub(super) fn wipe(&self, id: usize) {
        self.replace_data(id, |_| ());
    }

    /// Copies the whole data directory of a running server at one instant, as a volume snapshot does.
    pub(super) fn snapshot_volume(&self, id: usize) -> TempDir {
        let volume = temp_dir();
        self.ensemble.pause(id);
        copy_directory(self.ensemble.dir(id), volume.path());
        self.ensemble.resume(id);
        volume
    }

    pub(super) fn install_volume(&self, id: usize, volume: &Path) {
        self.replace_data(id, |dir| copy_directory(volume, dir));
    }

    /// Backs up a running server. A backup of ZooKeeper is a copy of its files.
    pub(super) fn back_up(&self, id: usize) -> TempDir {
        if !self.is_corral() {
            return self.snapshot_volume(id);
        }

        let backup = temp_dir();
        succeed(Command::new(built("corral-tool")).arg("backup").args([self.ensemble.dir(id), backup.path()]));
        backup
    }

    pub(super) fn restore(&self, id: usize, backup: &Path) {
        if self.is_corral() {
            self.replace_data(id, |dir| {
                succeed(Command::new(built("corral-tool")).arg("restore").args([backup, dir]));
            });
        } else {
            self.install_volume(id, backup);
        }
    }

    /// Ignores the outages and closed connections so far, which belong to the preparation.
    pub(super) fn reset_outages(&mut self) {
        self.measured_since = Instant::now();
    }

    /// Restarts the measurement, and also counts a gap in the reads at this server as an outage.
    pub(super) fn measure_reads_at(&mut self, id: usize) {
        self.readers = Some(Monitor::start(&[self.ensemble.address(id)], Workload::Reads));
        self.reset_outages();
    }

    /// Checks that no server accepts writes. The next step must end the wait, and the outage counts from there.
    pub(super) fn assert_writes_wait(&mut self) {
        let since = Instant::now();
        let write = poll(OBSERVATION, || (self.writers.count(|write| write.sent > since) > 0).then_some(()));
        assert!(write.is_none(), "a write succeeded although the ensemble should wait");

        self.wait_ended = Some(Instant::now());
    }

    /// Declares that the operation discards the writes between `since` and now.
    pub(super) fn allow_loss_since(&mut self, since: Instant) {
        self.allowed_loss = Some(since..Instant::now());
    }

    /// Waits until all running servers serve, and looks for the acknowledged writes on each of them.
    pub(super) fn finish(mut self) -> Outcome {
        let running = self.ensemble.running();
        self.await_writes_at(&running);

        let writes = self.writers.successes();
        let mut longest_outage = longest_gap(&writes, self.measured_since, self.wait_ended);
        if let Some(readers) = &self.readers {
            longest_outage = longest_outage.max(longest_gap(&readers.successes(), self.measured_since, None));
        }

        let mut closed = self.writers.lost_connections();
        closed.retain(|connection| connection.lost > self.measured_since && !self.was_killed(connection));

        let trees: Vec<_> = running.iter().map(|&id| self.top_level_paths(id)).collect();
        let lost: Vec<_> = writes.iter().filter(|write| trees.iter().any(|tree| !tree.contains(&write.path))).collect();

        Outcome {
            acknowledged: writes.len(),
            lost: lost.len(),
            unexpectedly_lost: lost.iter().filter(|write| !self.may_be_lost(write)).count(),
            longest_outage,
            closed_connections: closed.len(),
            has_waited: self.wait_ended.is_some(),
            server_logs: self.ensemble.all_log_text(),
            expired_sessions: self.session.finish(),
        }
    }

    fn was_killed(&self, connection: &LostConnection) -> bool {
        self.kills.iter().any(|(server, kill)| {
            *server == connection.server && connection.opened < kill.end && connection.lost > kill.start
        })
    }

    fn may_be_lost(&self, write: &Success) -> bool {
        self.allowed_loss.as_ref().is_some_and(|period| write.acknowledged > period.start && write.sent < period.end)
    }

    fn top_level_paths(&self, id: usize) -> BTreeSet<String> {
        let mut client = connect(&[self.ensemble.address(id)]);
        client.request(&Request::Sync(Some("/"))).unwrap();

        match client.request(&Request::GetChildren(PathWatch { path: "/", watch: false })).unwrap() {
            Response::Children(names) => names.iter().map(|name| format!("/{name}")).collect(),
            other => panic!("{other:?}"),
        }
    }
}

/// The longest time without a success between `since` and now. The gap around `wait_ended` counts only from there.
fn longest_gap(successes: &[Success], since: Instant, wait_ended: Option<Instant>) -> Duration {
    let times = successes.iter().map(|success| success.acknowledged).filter(|&time| time > since);
    let mut longest = Duration::ZERO;
    let mut previous = since;

    for time in times.chain([Instant::now()]) {
        let start = wait_ended.filter(|ended| (previous..time).contains(ended)).unwrap_or(previous);
        longest = longest.max(time - start);
        previous = time;
    }

    longest
}

fn copy_directory(from: &Path, to: &Path) {
    succeed(external("cp").args(["--archive", "--no-target-directory"]).args([from, to]));
}
