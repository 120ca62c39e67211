//! The event loop of one core. It waits for events, passes them to the core's I/O-free state machine ([`CoreMachine`]),
//! and runs one iteration of that machine, which is called a *turn*.
//!
//! Only `core-0` has a [`ReplicaDriver`], which drives the local replica and its log, and a [`CoreZeroIo`], which holds
//! the I/O resources for that: the directory monitor, the peer sockets and the background jobs.
//!
//! **Invariant**: a core does not sleep while it has work that no event announces.
//!
//! **Not here**: the logic of a turn ([`corral_machine::event_loop`]), the I/O that a turn needs
//! ([`super::environment`]), waiting ([`super::poller`]).

use super::environment::{CoreZeroIo, StartupState, ThreadEnvironment};
use super::inspected::Inspected;
use super::poller::Poller;
use super::ring_watches::RingWatches;
use crate::admin::report::{CoreReport, Extra, largest};
use crate::process::client_ports::conns::ProductionMachine;
use crate::process::client_ports::conns::{Conns, ring_of};
use crate::process::state::arrivals::Arrival;
use crate::process::state::placement::UtilizationMeter;
use crate::process::state::{LINKS, LISTENER, ServerState, WAKE_UP};
use corral_engine::disk::ring::SocketEvent;
use corral_engine::yielding::Yielder;
use corral_machine::budget::Bounds;
use corral_machine::clients::worker::WorkerOptions;
use corral_machine::event_loop::{CoreMachine, ReplicaDriver, half_tick};
use corral_machine::replica::Now;
use corral_machine::stages::background_work::BackgroundWork;
use corral_net::listener::Listener;
use corral_zab::LinkId;
use mio::{Events, Interest, Poll, Registry, Token};
use rustix::time::{ClockId, clock_gettime};
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// While the server stops, a core checks at this interval whether it has finished.
const STOP_STEP: Duration = Duration::from_millis(5);

pub(crate) struct Core {
    index: usize,
    shared: Arc<ServerState>,
    poller: Poller,
    listener: Option<Listener>,
    machine: ProductionMachine,
    environment: ThreadEnvironment,
    /// The sequence number of the last request for a statistics report that was answered, or `None` before the first
    /// report. That one is published unrequested, so that a cached report always exists if the core does not answer in
    /// time.
    reported: Option<u64>,
    /// The interval between calls of [`Core::housekeeping_step`].
    housekeeping: Duration,
    next_housekeeping: Duration,
    utilization: UtilizationMeter,
    /// This core is counted in [`ServerState::finished`].
    is_finished: bool,
    yielder: Yielder,
    /// Connections refused because the server had too many.
    refused: u64,
}

fn register(registry: &Registry, listener: &mut Option<Listener>) -> Result<(), String> {
    let Some(listener) = listener else { return Ok(()) };
    let registered = registry.register(listener, LISTENER, Interest::READABLE);
    registered.map_err(|error| format!("cannot poll the client listener: {error}"))
}

impl Core {
    /// Creates a core. Only `core-0` gets `startup`, the storage and the state that were recovered at startup.
    pub(crate) fn new(
        index: usize,
        shared: Arc<ServerState>,
        poll: Poll,
        mut listener: Option<Listener>,
        startup: Option<StartupState>,
        seed: u64,
    ) -> Result<Core, String> {
        register(poll.registry(), &mut listener)?;

        let config = &shared.config;
        let options = WorkerOptions {
            core: index as u16,
            seed,
            min_timeout_ms: config.min_session_timeout_ms as i32,
            max_timeout_ms: config.max_session_timeout_ms as i32,
            outstanding_max: config.outstanding_max as usize,
            request_bytes_max: config.frame_bytes_max as usize,
            throttled_after: config.throttled_after_ms.map(|ms| Duration::from_millis(ms.into())),
            bounds: Bounds::PRODUCTION,
            large_requests: shared.large_requests.clone(),
            access: config.access.clone(),
            login: shared.logins.options.clone(),
        };

        let registry =
            || poll.registry().try_clone().map_err(|error| format!("cannot duplicate the epoll descriptor: {error}"));
        let conns = Conns::new(index, shared.clone(), registry()?);
        let (driver, core_zero_io) = match startup {
            Some(startup) => {
                let (mut driver, core_zero_io) = CoreZeroIo::new(&shared, registry()?, startup, seed)?;
                driver.replica.share_namespaces(shared.namespaces.clone());
                (Some(driver), Some(core_zero_io))
            }
            None => (None, None),
        };

        let tick = Duration::from_millis(config.tick_ms.into());
        // `exchange` holds the shared tree and the queues between the cores.
        let mut machine = CoreMachine::new(shared.exchange.clone(), options, driver, tick);
        machine.clients.worker.set_session_passwords(shared.session_passwords.clone());
        machine.clients.worker.share_load(shared.samples.clone(), shared.namespaces.clone());
        machine.clients.worker.set_client_reply_limit(shared.config.frame_bytes_max as usize);
        machine.clients.worker.set_multi_read_limits(config.multi_read_limits());

        let wake_up = &shared.cores[index].wake_up;
        let mut ring_watches = RingWatches::default();
        ring_watches.add(wake_up.as_raw_fd(), WAKE_UP, Arc::downgrade(wake_up) as _);

        Ok(Core {
            index,
            machine,
            environment: ThreadEnvironment { shared: shared.clone(), conns, ring_watches, core_zero_io },
            housekeeping: half_tick(tick),
            poller: Poller::new(shared.clone(), index, poll),
            shared,
            listener,
            reported: None,
            next_housekeeping: Duration::ZERO,
            utilization: UtilizationMeter::default(),
            is_finished: false,
            yielder: Yielder::default(),
            refused: 0,
        })
    }

    /// Runs until the server stops. Nothing is acknowledged after an error.
    pub(crate) fn run(&mut self) -> Result<(), String> {
        self.shared.pinning.enter_core(self.index);
        let mut events = Events::with_capacity(1024);
        let mut ring_events = Vec::new();

        loop {
            self.wait(&mut events).map_err(|error| format!("cannot poll for events: {error}"))?;
            let now = self.shared.now();
            let is_stopping = self.shared.stopping();

            self.replace_listener(now)?;
            if is_stopping {
                self.listener = None;
                self.machine.begin_shutdown(now);
            }

            self.dispatch_events(&events, &mut ring_events, now);
            self.adopt_connections(now);
            self.environment.conns.resume_reads(&mut self.machine, now);
            self.environment.conns.sweep(&mut self.machine.clients.worker, now);
            self.advance_logins(now);
            self.run_call(now);

            self.machine.run_turn(now, &mut self.environment).map_err(|error| error.to_string())?;

            self.serve_admin_requests(now);
            self.apply_directory_status(now)?;
            if now.uptime >= self.next_housekeeping {
                self.housekeeping_step(now);
            }

            if is_stopping {
                if let Some(failure) = self.shared.failure.lock().take() {
                    return Err(failure);
                }
                if self.stop_step(now) {
                    self.persist_log_end();
                    return Ok(());
                }
            }
        }
    }

    /// Takes over the client listener that a reconfiguration has opened for this core, if there is one.
    fn replace_listener(&mut self, now: Now) -> Result<(), String> {
        while let Some(mut listener) = self.shared.cores[self.index].new_listener.pop() {
            register(self.poller.registry(), &mut listener)?;
            // Clients that wait at the old port would be reset.
            self.accept(now);
            self.listener = listener;
        }
        Ok(())
    }

    /// Handles the socket events of the ring, and then those of epoll. `ring_events` is a reusable buffer.
    fn dispatch_events(&mut self, events: &Events, ring_events: &mut Vec<SocketEvent>, now: Now) {
        if let Some(ring) = ring_of(&mut self.machine) {
            ring.take_events(ring_events);
        }
        for (nth, event) in ring_events.drain(..).enumerate() {
            let token = self.environment.ring_watches.on_event(event);
            self.dispatch(token, event, nth, now);
        }

        for (nth, event) in events.iter().enumerate() {
            let readiness = SocketEvent {
                number: event.token().0 as u32,
                is_readable: event.is_readable(),
                is_writable: event.is_writable(),
                is_closed: event.is_read_closed() || event.is_error(),
            };
            self.dispatch(event.token(), readiness, nth, now);
        }
    }

    fn dispatch(&mut self, token: Token, event: SocketEvent, nth: usize, now: Now) {
        match token {
            WAKE_UP => {}
            LISTENER => self.accept(now),
            Token(LINKS) => self.machine.learner_waiting(),
            Token(token) if token > LINKS => {
                self.machine.link_event(LinkId((token - LINKS) as u64), event.is_readable, event.is_closed);
            }
            Token(_) => self.environment.conns.event(&mut self.machine, event, nth, now),
        }
    }

    /// Takes over the connections of learners and clients that other threads have queued for this core.
    fn adopt_connections(&mut self, now: Now) {
        if self.environment.core_zero_io.as_ref().is_some_and(CoreZeroIo::has_pending_learners) {
            self.machine.learner_waiting();
        }
        while let Some(arrival) = self.shared.cores[self.index].handed_over.pop() {
            self.environment.conns.adopt(&mut self.machine, arrival, now);
        }
    }

    /// Runs the next call of another thread, such as for a page of a listing.
    fn run_call(&mut self, now: Now) {
        let calls = &self.shared.cores[self.index].calls;
        // A failed attempt to pop has a memory fence.
        if !calls.is_empty()
            && let Some(call) = calls.pop()
        {
            let mut core = Inspected { machine: &mut self.machine, conns: &self.environment.conns, now };
            self.shared.background_activity.track(BackgroundWork::LongReply, || call(&mut core));
        }
    }

    /// Advances the work that operators have requested: reports, four-letter words and closing connections.
    fn serve_admin_requests(&mut self, now: Now) {
        self.report();
        if let Some((session, conn)) = self.machine.driver.as_mut().and_then(ReplicaDriver::take_disconnection) {
            self.shared.disconnect(session, conn);
        }
        self.environment.conns.send_four_letter_replies(&mut self.machine.clients.worker, now);
        self.environment.conns.shed_next(&mut self.machine.clients.worker, now);
    }

    /// Handles the result of the background health check of the data directories, if one has finished.
    fn apply_directory_status(&mut self, now: Now) -> Result<(), String> {
        if let Some(driver) = &mut self.machine.driver
            && let Some(core_zero_io) = &mut self.environment.core_zero_io
        {
            core_zero_io.apply_directory_status(driver, now).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn persist_log_end(&mut self) {
        if let Some(driver) = &self.machine.driver
            && let Some(core_zero_io) = &mut self.environment.core_zero_io
        {
            core_zero_io.persist_log_end(driver, self.shared.has_failed.load(Ordering::SeqCst));
        }
    }

    fn wait(&mut self, events: &mut Events) -> std::io::Result<()> {
        if self.machine.clients.worker.has_long_work() || self.environment.conns.has_long_replies() {
            // A core does not sleep during time-sliced work, such as a huge getChildren reply.
            self.yielder.yield_if_due();
        }
        self.environment.conns.register_sockets(&mut self.machine);
        self.environment.ring_watches.update(ring_of(&mut self.machine), self.poller.registry())?;

        self.poller.announce_wait();
        let deadline = (!self.has_work()).then(|| self.deadline());
        self.poller.wait(ring_of(&mut self.machine), events, deadline)
    }

    /// The uptime of the next turn if no event comes first.
    fn deadline(&self) -> Duration {
        let mut deadline = self.machine.deadline().min(self.next_housekeeping);
        if let Some(of_sockets) = self.environment.conns.deadline(&self.machine.clients.worker) {
            deadline = deadline.min(of_sockets);
        }
        if self.shared.stopping() {
            deadline = deadline.min(self.shared.uptime() + STOP_STEP);
        }
        deadline
    }

    /// Offloads SASL steps that block on file I/O (Kerberos) to the login threads, and collects their results.
    fn advance_logins(&mut self, now: Now) {
        let worker = &mut self.machine.clients.worker;
        for step in worker.take_login_steps() {
            self.shared.logins.begin(step);
        }
        while let Some(done) = self.shared.cores[self.index].logins.pop() {
            worker.login_step_done(now.uptime, done);
        }
    }

    /// Returns true if there is work that no event announces.
    fn has_work(&self) -> bool {
        let queues = &self.shared.cores[self.index];
        let core_zero_io = self.environment.core_zero_io.as_ref();

        self.machine.has_work(&self.environment)
            || self.environment.conns.has_work(&self.machine.clients.worker)
            || core_zero_io.is_some_and(|io| io.has_directory_status() || io.has_pending_learners())
            || !queues.handed_over.is_empty()
            || self.machine.clients.worker.has_login_steps()
            || !queues.logins.is_empty()
            || !queues.new_listener.is_empty()
            || !queues.calls.is_empty()
            || self.reported != Some(self.shared.reports.wanted())
    }

    fn accept(&mut self, now: Now) {
        loop {
            let Some(listener) = &self.listener else { return };
            match listener.accept() {
                Ok((_, remote)) if self.shared.is_full(remote) => self.refused += 1,
                Ok((stream, remote)) => self.assign(Arrival::plain(stream, remote), now),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    // Usually there are no free descriptors. There is no new event, and the next housekeeping
                    // tries again.
                    tracing::warn!("cannot accept a connection: {error}");
                    return;
                }
            }
        }
    }

    /// Gives a new connection to the core that is chosen for it. This core keeps it if that core's queue is full.
    fn assign(&mut self, arrival: Arrival, now: Now) {
        let target_core = self.shared.choose_core();
        if target_core == self.index {
            self.environment.conns.adopt(&mut self.machine, arrival, now);
            return;
        }

        let target = &self.shared.cores[target_core];
        match target.handed_over.push(arrival) {
            Ok(()) => target.wake_up.wake(),
            Err(arrival) => self.environment.conns.adopt(&mut self.machine, arrival, now),
        }
    }

    /// Publishes this core's statistics if a new report was requested, and first runs the commands attached to the
    /// request ([`Extra`]).
    fn report(&mut self) {
        let wanted = self.shared.reports.wanted();
        if Some(wanted) == self.reported {
            return;
        }

        let before = self.reported.replace(wanted);
        self.run_report_commands(before.unwrap_or_default());

        let wants_full = before.is_none_or(|before| self.shared.reports.is_full_wanted(before));
        let full = wants_full.then(|| self.collect_report());
        self.shared.publish_report(self.index, wanted, self.collect_brief_report(), full);
    }

    /// Runs the commands that are attached to the requests after number `before`.
    fn run_report_commands(&mut self, before: u64) {
        let worker = &mut self.machine.clients.worker;
        // `crst` resets the statistics of the connections, and does not close them.
        if self.shared.reports.is_wanted(Extra::ResetConnections, before) {
            worker.reset_connections();
        }
        if self.shared.reports.is_wanted(Extra::ResetCounters, before) {
            worker.reset_counters();
            if let Some(driver) = &mut self.machine.driver {
                driver.reset_counters();
            }
        }
        if self.shared.reports.is_wanted(Extra::Snapshot, before)
            && let Some(driver) = &mut self.machine.driver
        {
            driver.want_snapshot();
        }
    }

    /// What health checks such as `srvr` show.
    fn collect_brief_report(&self) -> CoreReport {
        let worker = &self.machine.clients.worker;
        CoreReport {
            workers: worker.counters(),
            outstanding: worker.outstanding(),
            conn_count: self.environment.conns.open_count(),
            replica: self.machine.driver.as_ref().map(ReplicaDriver::brief_report),
            ..CoreReport::default()
        }
    }

    fn collect_report(&mut self) -> CoreReport {
        self.machine.clients.worker.flush_samples();
        if let Some(driver) = &self.machine.driver {
            driver.replica.release_deleted_namespaces(&self.shared.exchange.tree.read());
        }

        let slowest_writes = self.environment.conns.slowest_writes();
        let clients = &self.machine.clients;
        let driver = self.machine.driver.as_ref();

        let mut stages = self.environment.conns.stages().clone();
        stages.add(&clients.stages);
        // The timeline records how long writes spend in each stage from the log to the tree.
        if let Some(driver) = driver {
            stages.add(driver.timeline().stages());
        }

        CoreReport {
            stages,
            slowest_writes,
            workers: clients.worker.counters(),
            // `stats` holds the worker's detailed metrics, such as the distributions of read and write latencies.
            stats: clients.worker.stats().clone(),
            outstanding: clients.worker.outstanding(),
            watches: clients.worker.watches().len(),
            errors: clients.worker.errors().clone(),
            namespace_reads: clients.worker.namespace_reads().clone(),
            conn_count: self.environment.conns.open_count(),
            // Report memory usage per kind of limit. Where each client or learner has its own limit, report the largest
            // user.
            budgets: largest(self.machine.budgets()).collect(),
            refused: self.refused + self.environment.conns.refused(),
            dropped: self.environment.conns.dropped(),
            shed: self.environment.conns.shed(),
            sent_bytes: self.environment.conns.sent_bytes(),
            replica: driver.map(ReplicaDriver::report),
        }
    }

    /// Runs the periodic work: samples the CPU utilization, starts a background health check of the data directories,
    /// closes connections that have missed a deadline, frees spare buffers, and retries accepting clients and learners
    /// for whom there was no free descriptor.
    fn housekeeping_step(&mut self, now: Now) {
        self.next_housekeeping = now.uptime + self.housekeeping;

        let cpu_time = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let utilization = self.utilization.sample(now.uptime, cpu_time);
        self.shared.cores[self.index].utilization.store(utilization, Ordering::Relaxed);

        if let Some(driver) = &mut self.machine.driver
            && let Some(core_zero_io) = &mut self.environment.core_zero_io
        {
            let clients = self.shared.cores.iter().map(|core| core.conns.load(Ordering::Relaxed) as u64).sum();
            driver.refresh_status(now.uptime, clients, self.shared.health.conditions(now.uptime));
            core_zero_io.start_housekeeping(driver, now);
        }
        self.environment.conns.close_late(&mut self.machine.clients.worker, now);
        self.machine.clients.worker.free_spare_buffers();

        self.machine.learner_waiting();
        if self.listener.is_some() {
            self.accept(now);
        }
    }

    /// One step of the shutdown. Returns true when this core may exit.
    fn stop_step(&mut self, now: Now) -> bool {
        // The other cores count as finished when they are drained, and `core-0` when it exits.
        let others_finished = self.shared.finished.load(Ordering::SeqCst) - usize::from(self.is_finished);
        let may_exit = self.machine.may_exit(now, others_finished >= self.shared.cores.len() - 1);

        let is_finished = may_exit || (self.machine.driver.is_none() && self.machine.is_drained());
        if is_finished && !self.is_finished {
            self.is_finished = true;
            self.shared.finished.fetch_add(1, Ordering::SeqCst);
            self.shared.wake_all();
        }

        if may_exit {
            self.environment.conns.close_all(&mut self.machine.clients.worker);
        }
        may_exit
    }
}
