//! One thread of the load: its clients, one poll, and the times at which clients need attention.
//!
//! 1. Its clients connect, a few at a time, because the server's backlog of pending connections may be short.
//! 2. The thread reports that it is ready, and waits for the start signal with the window.
//! 3. Until the end of the window it reads replies and sends requests.
//! 4. After the window it waits for the last replies, and an open loop sends its backlog, for a limited time.
//!    Then the sessions are closed.
//!
//! All phases consist of the same turns ([`Worker::turn`]), so connections stay alive in each of them.
//!
//! **Not here**: the counters ([`super::measure`]), how a client handles an event ([`super::client`]).

use super::alarm::Alarm;
use super::client::{Client, Clock, Context};
use super::hosts::Hosts;
use super::intervals::{Interval, Window};
use super::measure::{Tally, ThreadTime};
use super::plan::{Arrivals, Plan, Schedule};
use super::replay::player::Player;
use super::source::Source;
use super::timers::Timers;
use super::watches::{Changes, MATCH_DELAY_NS, Watches};
use super::workload::Workload;
use super::workload::generator::RequestGenerator;
use super::workload::roles::Role;
use super::write_check::{Ledger, Tracker};
use crate::host::scheduler::cpu_wait_ns;
use corral_net::client::ClientError;
use mio::{Events, Poll, Token};
use rustix::time::{ClockId, clock_gettime};
use std::fs;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{Receiver, Sender, TryRecvError};
use std::time::Duration;

const ALARM: Token = Token(usize::MAX);
/// Large enough for the replies to a full pipeline of small requests. More data is read in the next turn.
const SCRATCH: usize = 256 << 10;
const EVENTS_MAX: usize = 1024;
const CONNECTING_MAX: usize = 16;
/// The longest turn. After it the thread looks whether the run was interrupted.
const TURN_NS: u64 = 50_000_000;
/// The longest turn while the thread waits for the start signal.
const START_TURN_NS: u64 = 2_000_000;
/// How long an open loop sends its backlog after the end of the window.
const BACKLOG_NS: u64 = 2_000_000_000;
/// The same after the run was stopped, possibly because the volume is running out of space.
const STOPPED_BACKLOG_NS: u64 = 100_000_000;
/// How long the thread waits for the last replies after that.
const ANSWERS_NS: u64 = 5_000_000_000;
const CLOSE_TIMEOUT_NS: u64 = 1_000_000_000;
/// One of several servers is pinged if it has sent nothing for this long.
const PROBE_NS: u64 = 100_000_000;
/// A tiny weight must not round a rate to zero.
const RATE_MIN: f64 = 1e-9;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct OpenLoop {
    /// Arrivals per second of all threads together.
    pub rate: f64,
    pub arrivals: Arrivals,
}

/// The work of one thread. Clients are numbered across all threads.
#[derive(Clone, Debug)]
pub struct Job {
    pub clients: Range<usize>,
    /// Number of all threads' clients.
    pub connections: usize,
    pub hosts: Hosts,
    pub session_timeout: Duration,
    pub outstanding: usize,
    /// `None` for a closed loop.
    pub open_loop: Option<OpenLoop>,
    pub workload: Arc<Workload>,
    pub changes: Option<Arc<Changes>>,
    /// `None` if the acknowledged writes are not checked.
    pub ledger: Option<Arc<Ledger>>,
    pub seed: u64,
    pub clock: Clock,
    /// Length of an [`Interval`] in ns.
    pub interval: u64,
    /// Gets the intervals during the run.
    pub intervals: Sender<Interval>,
    pub stop: Arc<AtomicBool>,
    /// When the run was interrupted; `u64::MAX` if it was not. The same for all threads.
    pub interrupted_at: Arc<AtomicU64>,
}

impl Job {
    /// The requests of client number `index`, in a load that starts at `begin`.
    fn source(&self, index: usize, begin: u64) -> Source {
        if let Some(recording) = self.workload.recording() {
            return Source::Recorded(Player::new(recording.clone(), index, begin));
        }

        let senders = self.workload.senders(self.connections);
        if index >= senders {
            return Source::Idle;
        }

        let Some(OpenLoop { rate, arrivals }) = self.open_loop else {
            return Source::Generated(Plan::Closed, RequestGenerator::new(&self.workload, index, self.seed));
        };

        // The complement keeps these seeds apart from those for the choice of requests, which count up from the seed of
        // the run.
        let seed = !self.seed.wrapping_add(index as u64);
        let Role { entries, share, peers, position, .. } = self.workload.role(index, senders);
        let schedule = Schedule::new(arrivals, (rate * share).max(RATE_MIN), position, peers, begin, seed);
        Source::Generated(Plan::Open(schedule), RequestGenerator::of_entries(&self.workload, entries, index, self.seed))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("a load thread cannot poll its sockets: {0}")]
    Poll(#[from] io::Error),
    /// Another thread failed and reports the reason, or the run was interrupted while connecting.
    #[error("the run was cancelled")]
    Cancelled,
}

/// Runs the load. Sends one message to `ready`, with success or the error, and begins when `start` delivers
/// the window.
pub fn run(job: &Job, ready: &Sender<Result<(), WorkerError>>, start: &Receiver<Window>) -> Result<Tally, WorkerError> {
    let mut events = Events::with_capacity(EVENTS_MAX);
    let connected = Worker::new(job).and_then(|mut worker| worker.connect(job, &mut events).map(|()| worker));
    let mut worker = match connected {
        Ok(worker) => worker,
        Err(error) => {
            // The receiver may be gone already, because another thread failed first.
            let _ = ready.send(Err(error));
            return Err(WorkerError::Cancelled);
        }
    };
    let _ = ready.send(Ok(()));

    let window = loop {
        match start.try_recv() {
            Ok(window) => break window,
            Err(TryRecvError::Disconnected) => return Err(WorkerError::Cancelled),
            Err(TryRecvError::Empty) => worker.turn(&mut events, START_TURN_NS)?,
        }
    };

    worker.load(job, window, &mut events)?;
    worker.close_sessions(&mut events)?;
    Ok(worker.context.tally)
}

struct Worker {
    poll: Poll,
    alarm: Alarm,
    /// The time to which the alarm is set; `u64::MAX` if it is not set.
    alarm_at: u64,
    clients: Vec<Client>,
    context: Context,
    /// When requests are due, for clients that wait for nothing else.
    arrivals: Timers,
    /// When clients must be checked ([`Client::check_at`]).
    checks: Timers,
    /// How often a client may fail in a row before the run fails.
    failures_max: usize,
}

impl Worker {
    fn new(job: &Job) -> Result<Worker, WorkerError> {
        let poll = Poll::new()?;
        let registry = poll.registry().try_clone()?;
        let alarm = Alarm::new()?;
        alarm.register(&registry, ALARM)?;

        let window = Window::default();
        let context = Context {
            registry,
            clock: job.clock,
            hosts: job.hosts.clone(),
            connections: job.connections,
            session_timeout: job.session_timeout,
            outstanding: job.outstanding,
            workload: job.workload.clone(),
            window,
            tally: Tally::new(window, job.open_loop.is_some(), u64::MAX),
            scratch: vec![0; SCRATCH],
        };

        let client =
            |(slot, index)| Client::new(Token(slot), index, job.workload.role(index, job.connections).rank, &context);
        let clients: Vec<Client> = job.clients.clone().enumerate().map(client).collect();
        let arrivals = Timers::new(clients.len());
        let checks = Timers::new(clients.len());
        // While connecting, each client tries every host once.
        let failures_max = job.hosts.len();
        Ok(Worker { poll, alarm, alarm_at: u64::MAX, clients, context, arrivals, checks, failures_max })
    }

    fn connect(&mut self, job: &Job, events: &mut Events) -> Result<(), WorkerError> {
        let mut begun = 0;
        let mut connecting = Vec::new();
        loop {
            connecting.retain(|slot: &usize| !self.clients[*slot].is_ready());
            while begun < self.clients.len() && connecting.len() < CONNECTING_MAX {
                self.checks.set(begun, 0);
                connecting.push(begun);
                begun += 1;
            }

            if connecting.is_empty() {
                return Ok(());
            }
            if job.stop.load(Relaxed) {
                return Err(WorkerError::Cancelled);
            }
            self.turn(events, TURN_NS)?;
        }
    }

    fn load(&mut self, job: &Job, window: Window, events: &mut Events) -> Result<(), WorkerError> {
        self.failures_max = usize::MAX;
        self.context.window = window;
        self.context.tally = Tally::new(window, job.open_loop.is_some(), job.interval);
        for (slot, index) in job.clients.clone().enumerate() {
            let watches = job.changes.clone().map(Watches::new);
            let writes = job.ledger.clone().map(|ledger| Tracker::new(ledger, &job.workload));
            self.clients[slot].set_source(job.source(index, window.begin), watches, writes);
            self.arrivals.set(slot, window.begin);
        }

        // Nobody knows which event is the last one.
        let has_watchers = job.workload.senders(job.connections) < job.connections;
        let events_ns = if has_watchers { BACKLOG_NS } else { 0 };
        let mut time_at_start = None;
        let mut window_time = None;
        let mut match_at = if job.changes.is_some() { window.begin } else { u64::MAX };
        let mut probe_at = if job.hosts.len() > 1 { window.from } else { u64::MAX };
        loop {
            let now = self.context.clock.now();
            if job.stop.load(Relaxed) && now < self.context.window.end {
                let end = job.interrupted_at.fetch_min(now, Relaxed).min(now);
                self.context.window.end = end;
                self.context.tally.cut(end);
            }

            let end = self.context.window.end;
            if now >= window.from && time_at_start.is_none() {
                time_at_start = Some(thread_time());
            }
            if now >= end {
                if window_time.is_none()
                    && let Some(start) = time_at_start
                {
                    window_time = Some(thread_time().since(start));
                }

                let backlog_ns = if job.stop.load(Relaxed) { STOPPED_BACKLOG_NS } else { BACKLOG_NS };
                if now >= end + backlog_ns {
                    self.context.outstanding = 0;
                }

                if now >= end + BACKLOG_NS + ANSWERS_NS {
                    break;
                }
                if now >= end + events_ns
                    && self.clients.iter().all(|client| client.is_done(&self.context))
                    && !self.clients.iter_mut().filter_map(Client::watches).any(Watches::awaits_events)
                {
                    break;
                }
            }

            if now >= match_at {
                // Busy clients do this with each reply.
                for watches in self.clients.iter_mut().filter_map(Client::watches) {
                    watches.evaluate(now, &mut self.context.tally);
                }
                match_at = now + MATCH_DELAY_NS;
            }
            if (probe_at..end).contains(&now) {
                self.probe_quiet_servers(now)?;
                probe_at = now + PROBE_NS;
            }

            let next_phase = [window.from, end].into_iter().find(|start| *start > now).unwrap_or(u64::MAX);
            self.turn(events, TURN_NS.min(next_phase - now))?;
            self.report_intervals(job, self.context.clock.now());
        }

        for client in &mut self.clients {
            client.select_server(&mut self.context);
            client.count_unfinished(&mut self.context);
        }
        self.context.tally.threads.extend(window_time);
        // The current interval ends within its length.
        self.report_intervals(job, self.context.clock.now() + job.interval);
        Ok(())
    }

    /// Pings each server that has sent nothing lately. If all its clients wait for a lock, for a watch event or for
    /// their next arrival, no request would show that it is frozen.
    fn probe_quiet_servers(&mut self, now: u64) -> Result<(), ClientError> {
        for server in 0..self.context.hosts.len() {
            let is_attached = |client: &Client| client.server == server;
            if self.clients.iter().any(|client| is_attached(client) && now < client.received_at + PROBE_NS) {
                continue;
            }

            if let Some(slot) = self.clients.iter().position(|client| is_attached(client) && client.is_idle()) {
                self.serve(slot, |client, _| client.ping(now))?;
            }
        }
        Ok(())
    }

    fn report_intervals(&mut self, job: &Job, now: u64) {
        for interval in self.context.tally.past_intervals(now) {
            // The receiver is gone only if the run has failed.
            let _ = job.intervals.send(interval);
        }
    }

    /// Waits for events for `ns` at most. Then serves every client that has an event, a request that is due,
    /// or needs a check.
    fn turn(&mut self, events: &mut Events, ns: u64) -> Result<(), WorkerError> {
        self.wait(events, ns)?;
        for event in events.iter().filter(|event| event.token() != ALARM) {
            self.serve(event.token().0, |client, context| client.on_event(event, context))?;
        }

        while self.arrivals.next() < u64::MAX {
            // The clock is read for every client, because sending takes time.
            let now = self.context.clock.now();
            let Some(slot) = self.arrivals.take(now) else { break };
            self.serve(slot, |client, context| client.fill(now, context))?;
        }

        let now = self.context.clock.now();
        while let Some(slot) = self.checks.take(now) {
            self.serve(slot, |client, context| client.check(now, context))?;
            self.checks.set(slot, self.clients[slot].check_at(&self.context));
        }
        Ok(())
    }

    /// Runs `act` for one client, and sets the times at which the client needs attention. An error drops the
    /// connection. It is returned only if the client has failed too often.
    fn serve(
        &mut self,
        slot: usize,
        act: impl FnOnce(&mut Client, &mut Context) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let Worker { clients, context, arrivals, checks, .. } = self;
        let client = &mut clients[slot];
        client.select_server(context);

        let was_ready = client.is_ready();
        let result = act(client, context);
        if let Err(error) = &result {
            client.lose(error, context);
        }

        // The granted session timeout may be shorter than the requested one. Otherwise the time of the next check
        // only moves later.
        if result.is_err() || client.is_ready() != was_ready {
            checks.set(slot, client.check_at(context));
        }
        if client.failures >= self.failures_max {
            result?;
        }
        if let Some(due) = client.due(context) {
            arrivals.set(slot, due);
        }
        Ok(())
    }

    /// Polls the sockets until a client needs attention, for `ns` at most.
    fn wait(&mut self, events: &mut Events, ns: u64) -> io::Result<()> {
        let next = self.arrivals.next().min(self.checks.next());
        let mut timeout = ns;
        if next < u64::MAX {
            let left = next.saturating_sub(self.context.clock.now());
            if left == 0 {
                timeout = 0;
            } else if left < ns && next != self.alarm_at {
                self.alarm.ring_in(left)?;
                self.alarm_at = next;
            }
        }
        poll(&mut self.poll, events, timeout)
    }

    fn close_sessions(&mut self, events: &mut Events) -> Result<(), WorkerError> {
        for client in &mut self.clients {
            client.close_session();
        }

        let deadline = self.context.clock.now() + CLOSE_TIMEOUT_NS;
        while self.clients.iter().any(Client::is_connected) && self.context.clock.now() < deadline {
            poll(&mut self.poll, events, TURN_NS)?;
            for event in &*events {
                if let Some(client) = self.clients.get_mut(event.token().0) {
                    client.on_closing_event(&mut self.context);
                }
            }
        }
        Ok(())
    }
}

fn poll(poll: &mut Poll, events: &mut Events, ns: u64) -> io::Result<()> {
    match poll.poll(events, Some(Duration::from_nanos(ns))) {
        Err(error) if error.kind() == io::ErrorKind::Interrupted => {
            events.clear();
            Ok(())
        }
        other => other,
    }
}

fn thread_time() -> ThreadTime {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat").ok();
    ThreadTime {
        cpu_ns: time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64,
        core_wait_ns: schedstat.as_deref().and_then(cpu_wait_ns),
    }
}
