//! The clients of one core: its worker, and the requests that wait for the hand-over to `core-0`.
//!
//! **Invariant**: no request is served after the member's lease has ended, even if `core-0` hangs.
//!
//! **Not here**: what a worker does ([`crate::clients::worker`]), when it may read the tree ([`super::run`]), sockets.

use super::admission::Admission;
use super::exchange::CoreExchange;
use super::inbox::{ReplicaRequest, RequestBatch};
use super::intake::Intake;
use super::port::{ReplicaPort, Route};
use super::relay::LATER_FAN_OUT;
use super::run::Run;
use super::timing::RunTimer;
use crate::budget::BudgetState;
use crate::clients::delivery::Delivery;
use crate::clients::watch_filter::{FilterEntries, Interest};
use crate::clients::worker::{ActiveSessions, Worker, WorkerOptions};
use crate::coverage::Probe;
use crate::replica::Now;
use crate::stages::Stages;
use corral_zab::half_tick;
use std::sync::Arc;
use std::time::Duration;

/// Fewer operations, such as a lone write, are handed over without a look at the tree or its lock.
const FOUND_OPERATIONS_MIN: usize = 8;

/// The clients of one core, with the way to the replica.
pub struct Clients {
    core: usize,
    exchange: Arc<CoreExchange>,
    /// The next batches of requests for the replica, if the replica runs on another core: one for each inbox.
    request_batch: RequestBatch,
    session_batch: RequestBatch,
    /// How often the replica is told of all active sessions, when that is due next, and whether it is overdue.
    report_interval: Duration,
    pub(in crate::event_loop) next_report_at: Duration,
    owes_report: bool,
    /// The end of the last lease that has run out here.
    ended_lease: Duration,
    /// The interest that the last run has published.
    published: Interest,
    pub worker: Worker,
    /// The times that writes spent in the stages before the log and after the tree.
    pub stages: Stages,
}

impl Clients {
    pub(in crate::event_loop) fn new(exchange: Arc<CoreExchange>, options: WorkerOptions, tick: Duration) -> Clients {
        let core = usize::from(options.core);
        let request_batch = RequestBatch::new(options.bounds.request_batch);
        let session_batch = RequestBatch::new(options.bounds.request_batch);

        let mut worker = Worker::new(options);
        worker.share_memory(exchange.memory.clone(), exchange.cores());
        if let Some(filter) = &exchange.watch_filter {
            worker.publish_watches_to(FilterEntries::new(filter.clone(), core));
        }

        Clients {
            core,
            exchange,
            request_batch,
            session_batch,
            report_interval: half_tick(tick / 2),
            next_report_at: Duration::ZERO,
            owes_report: false,
            ended_lease: Duration::ZERO,
            published: Interest::None,
            worker,
            stages: Stages::default(),
        }
    }

    /// Does `work` as one [`Run`]. Only the replica's own core has its `intake`.
    pub(in crate::event_loop) fn run<R>(
        &mut self,
        now: Now,
        intake: Option<Intake<'_>>,
        work: impl FnOnce(&mut Run<'_>) -> R,
    ) -> R {
        self.check_lease(now.uptime);
        self.push_batches();

        let queue = Route::Queue { writes: &mut self.request_batch, sessions: &mut self.session_batch };
        let timer = RunTimer::start(&mut self.stages, self.exchange.host.uptime());
        let mut run = Run {
            core: self.core,
            exchange: &self.exchange,
            worker: &mut self.worker,
            port: ReplicaPort { exchange: &self.exchange, route: intake.map_or(queue, Route::Direct), timer },
            published: &mut self.published,
            now: now.uptime,
            tree: None,
        };
        while run.worker.has_restoration_backlog() {
            run.restore_watches();
        }
        let result = work(&mut run);
        run.release();
        drop(run);

        self.find_nodes();
        self.push_batches();
        result
    }

    /// Finds the nodes of the collected writes, if they are many and the tree is free. This core never waits for that.
    fn find_nodes(&mut self) {
        let prepared = &mut self.request_batch.prepared;
        if prepared.without_nodes() < FOUND_OPERATIONS_MIN {
            return;
        }
        let Some(tree) = self.exchange.tree.try_read() else { return };

        Probe::ClientsCoreFindsNodes.hit();
        while prepared.without_nodes() > 0 && !self.exchange.tree.has_waiting_writer() {
            prepared.find_nodes(&tree);
        }
    }

    /// Disconnects the clients of this core when the member's lease has ended. The replica does that for all cores, but
    /// it runs on `core-0`, which a disk can block.
    fn check_lease(&mut self, now: Duration) {
        let end = self.exchange.lease_end();
        if now >= end && self.ended_lease != end {
            self.ended_lease = end;
            self.worker.hang_up_all();
        }
    }

    /// Grants memory and takes it back. If it is overdrawn, the other cores must do so, too.
    pub(in crate::event_loop) fn review_memory(&mut self, now: Duration) {
        if self.worker.review_memory(now) {
            self.exchange.wake_all();
        }
    }

    /// Wakes some of the cores that `core-0` has left to the others.
    pub(in crate::event_loop) fn pass_wake_ups_on(&self) {
        self.exchange.relay.pass_on(&*self.exchange.host, LATER_FAN_OUT);
    }

    /// Sends the collected requests to the replica on another core, if its queue has capacity.
    fn push_batches(&mut self) {
        self.exchange.inbox.push(&*self.exchange.host, self.core, &mut self.request_batch);
        self.exchange.session_inbox.push(&*self.exchange.host, self.core, &mut self.session_batch);
    }

    /// On the replica's core, gives the worker the results that were just applied, and continues with
    /// requests that waited for them.
    pub(in crate::event_loop) fn deliver(&mut self, intake: Intake<'_>, deliveries: &[Delivery], now: Now) {
        if deliveries.is_empty() {
            return;
        }

        self.check_lease(now.uptime);
        for delivery in deliveries {
            self.worker.deliver(now.uptime, delivery);
        }
        if self.worker.is_stalled() {
            self.run(now, Some(intake), |run| run.catch_up());
        }
    }

    /// Returns true if the worker can continue with queued requests or long work, or has deliveries to take, or if
    /// collected requests can be handed over. On the replica's own core, writes wait for `admission`.
    pub(in crate::event_loop) fn has_work(&self, admission: Option<&Admission>) -> bool {
        let Clients { worker, exchange, request_batch, session_batch, .. } = self;
        worker.has_ready()
            || worker.has_long_work()
            || worker.waits_to_write() && !admission.map_or(request_batch, |own| &own.local_writes).is_full()
            || (worker.waits_to_renew() || worker.has_urgent_sessions()) && !session_batch.is_full()
            || self.has_deliveries()
            || exchange.inbox.can_push(self.core, request_batch)
            || exchange.session_inbox.can_push(self.core, session_batch)
    }

    pub(in crate::event_loop) fn budgets(&self) -> impl Iterator<Item = BudgetState> {
        self.worker.budgets().chain([self.request_batch.budget_state()])
    }

    pub(in crate::event_loop) fn has_deliveries(&self) -> bool {
        !self.exchange.queues[self.core].deliveries.is_empty()
    }

    /// Hands over what was collected, and reports the active sessions to the replica on another core. On a busy server
    /// this may have to wait for a later turn, but not for the next interval: sessions would expire.
    pub(in crate::event_loop) fn report_activity(&mut self, now: Duration) {
        self.push_batches();
        if self.session_batch.is_full() {
            return self.owe_report_if_due(now);
        }

        if let Some(report) = self.take_active_sessions(now, false) {
            self.session_batch.put(ReplicaRequest::ActiveSessions(report));
            self.push_batches();
        }
    }

    fn owe_report_if_due(&mut self, now: Duration) {
        if now >= self.next_report_at {
            self.next_report_at = now + self.report_interval;
            self.owes_report = true;
        }
    }

    /// The sessions that were active since the last call: all of them if they are due or `wanted`, and otherwise only
    /// the urgent ones.
    pub(in crate::event_loop) fn take_active_sessions(
        &mut self,
        now: Duration,
        wanted: bool,
    ) -> Option<ActiveSessions> {
        self.owe_report_if_due(now);
        if std::mem::take(&mut self.owes_report) || wanted {
            self.worker.take_active_sessions(now, self.report_interval, self.exchange.has_busy_links())
        } else {
            self.worker.take_urgent_sessions()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::{Bounds, LargeRequests};
    use crate::clients::delivery::Item;
    use crate::clients::worker::Port;
    use crate::event_loop::cores::inbox::tests::Woken;
    use crate::options::AccessOptions;
    use crate::requests::prepared::PreparedWrites;
    use crate::requests::session::ConnId;
    use corral_engine::Tree;
    use corral_proto::jute::{StrList, put_string};
    use corral_proto::request::{SetDataRequest, SetWatchesRequest};
    use corral_proto::{ConnectRequest, Jute, OpCode, ReplyHeader, Request, RequestHeader, SessionId, Xid, Zxid};
    use std::net::Ipv4Addr;

    impl Clients {
        fn with_queue<R>(&mut self, now: Now, work: impl FnOnce(&mut Worker, &Tree, &mut ReplicaPort<'_>) -> R) -> R {
            self.run(now, None, |run| run.with_tree(work))
        }

        /// Opens a connection, and grants it this session.
        fn connect(&mut self, session: SessionId) -> ConnId {
            let conn = self.worker.open(Ipv4Addr::LOCALHOST.into());
            let _ = self.run(START, None, |run| run.frame(conn.slot, &HELLO.to_vec(), |_, _| ()));
            let items = vec![Item::Session { conn, opened: Some((session, 4000)) }];
            self.worker.deliver(START.uptime, &Delivery { items, ..Delivery::default() });
            conn
        }
    }

    const START: Now = Now { uptime: Duration::ZERO, wall_ms: 0 };
    const HELLO: ConnectRequest<'static> = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 4000,
        session_id: SessionId::NONE,
        password: None,
        read_only: None,
    };

    /// The clients of a core without the replica, which takes nothing by itself.
    fn second_core(bounds: Bounds) -> (Arc<CoreExchange>, Clients) {
        let exchange = Arc::new(CoreExchange::new(Box::new(Woken::default()), Tree::new(1), 2, None));
        let options = WorkerOptions {
            core: 1,
            seed: 1,
            min_timeout_ms: 4000,
            max_timeout_ms: 40_000,
            outstanding_max: 1000,
            throttled_after: None,
            request_bytes_max: usize::MAX,
            bounds,
            large_requests: LargeRequests::none(),
            access: AccessOptions::default(),
            login: None,
        };
        (exchange.clone(), Clients::new(exchange, options, Duration::from_secs(2)))
    }

    #[test]
    fn a_busy_core_tells_which_sessions_were_active_as_soon_as_there_is_room() {
        let (exchange, mut clients) = second_core(Bounds { request_batch: 1, ..Bounds::PRODUCTION });
        let fill =
            |clients: &mut Clients| clients.session_batch.put(ReplicaRequest::ActiveSessions(Default::default()));
        fill(&mut clients);
        clients.push_batches();
        fill(&mut clients);
        clients.report_activity(Duration::ZERO);
        assert!(clients.owes_report, "the replica takes nothing");
        exchange.session_inbox.pop(&*exchange.host);
        clients.report_activity(Duration::ZERO);
        assert!(!clients.owes_report);
    }

    #[test]
    fn a_reader_yields_as_soon_as_a_writer_waits_for_the_lock() {
        let (exchange, mut clients) = second_core(Bounds::PRODUCTION);
        std::thread::scope(|scope| {
            clients.with_queue(START, |_, _, port| {
                assert!(!port.blocks_writer());
                scope.spawn(|| drop(exchange.tree.write()));
                // This fails as soon as the writer has queued for the lock.
                while exchange.tree.try_read().is_some() {
                    std::thread::yield_now();
                }
                assert!(port.blocks_writer());
            });
        });
        assert!(!clients.with_queue(START, |_, _, port| port.blocks_writer()));
    }

    #[test]
    fn pings_writes_and_replies_do_not_take_the_lock() {
        let (exchange, mut clients) = second_core(Bounds::PRODUCTION);
        let conn = clients.worker.open(Ipv4Addr::LOCALHOST.into());
        let _ = clients.run(START, None, |run| run.frame(conn.slot, &HELLO.to_vec(), |_, _| ()));
        let items = vec![Item::Session { conn, opened: Some((SessionId(7), 4000)) }];
        let delivery = Delivery { items, ..Delivery::default() };
        exchange.deliver_upto(Zxid(5), || exchange.queues[1].deliveries.push(delivery).unwrap());

        let ping = RequestHeader { xid: Xid::PING, op: OpCode::Ping.code() }.to_vec();
        let mut set = RequestHeader { xid: Xid(1), op: OpCode::SetData.code() }.to_vec();
        Request::SetData(SetDataRequest { path: "/a", data: None, version: -1 }).encode(&mut set);
        clients.run(START, None, |run| {
            run.catch_up();
            for frame in [&ping, &set, &set] {
                assert!(run.frame(conn.slot, frame, |_, _| ()).is_continue());
            }
            assert!(!exchange.tree.is_locked());
        });

        let reply = ReplyHeader { xid: Xid::PING, zxid: Zxid(5), error: 0 }.to_vec();
        assert!(clients.worker.output(conn.slot, Duration::ZERO).unwrap().0.rest().ends_with(&reply));
        assert_eq!(exchange.inbox.pop(&*exchange.host).unwrap().messages.len(), 3, "the new session and both writes");
    }

    #[test]
    fn the_nodes_of_many_writes_are_found_only_if_the_tree_is_free() {
        let (exchange, mut clients) = second_core(Bounds::PRODUCTION);
        let body = SetDataRequest { path: "/a", data: None, version: -1 }.to_vec();
        let mut decoded = PreparedWrites::default();
        let shape = decoded.decode(OpCode::SetData, &body, usize::MAX).shape.unwrap();
        let mut left_after = |writes| {
            for _ in 0..writes {
                clients.request_batch.prepared.push(decoded.sole_request(shape, &body), usize::MAX);
            }
            clients.find_nodes();
            clients.request_batch.prepared.without_nodes()
        };

        assert_eq!(left_after(1), 1);
        let writer = exchange.tree.write();
        assert_eq!(left_after(99), 100);
        drop(writer);
        assert_eq!(left_after(0), 0);
    }

    /// Without this backpressure, a core with many watchers never empties its queue, and its sessions expire.
    #[test]
    fn watches_fire_under_the_lock() {
        let (exchange, mut clients) = second_core(Bounds::PRODUCTION);
        let delivery = Delivery { changes: Some(Arc::default()), ..Delivery::default() };
        exchange.queues[1].deliveries.push(delivery).unwrap();

        clients.run(START, None, |run| {
            run.catch_up();
            assert!(exchange.tree.try_write().is_none());
        });
    }

    /// Regression: these requests got one slice in each turn of a busy core, so their clients timed out, and they piled
    /// up without a bound.
    #[test]
    fn a_core_catches_up_with_set_watches_before_it_reads_further_requests() {
        let (_, mut clients) = second_core(Bounds::PRODUCTION);
        let mut paths = Vec::new();
        for number in 0..3000 {
            put_string(&mut paths, &format!("/{number:099}"));
        }
        let mut request = RequestHeader { xid: Xid(-8), op: OpCode::SetWatches.code() }.to_vec();
        let none = StrList::EMPTY;
        let exist = StrList::from_encoded(3000, &paths);
        let watches = SetWatchesRequest {
            relative_zxid: Zxid::ZERO,
            data: none,
            exist,
            child: none,
            persistent: none,
            recursive: none,
        };
        Request::SetWatches(watches).encode(&mut request);

        for session in 1..=20 {
            let conn = clients.connect(SessionId(session));
            let _ = clients.run(START, None, |run| run.frame(conn.slot, &request, |_, _| ()));
        }

        // Three requests fit into the bound. The oldest and the newest do not count.
        assert_eq!(clients.worker.watches().len(), (20 - 5) * 3000);
    }

    /// Regression: while `core-0` hung in a write, the other cores served the old tree without a limit.
    #[test]
    fn a_core_disconnects_its_clients_when_the_lease_ends() {
        let (exchange, mut clients) = second_core(Bounds::PRODUCTION);
        let at = |ms| Now { uptime: Duration::from_millis(ms), wall_ms: 0 };
        exchange.set_lease_end(Some(at(2000).uptime));
        let conn = clients.connect(SessionId(7));
        let mut is_closing =
            |ms| clients.with_queue(at(ms), |worker, _, _| worker.output(conn.slot, at(ms).uptime).unwrap().1);
        assert_eq!([is_closing(1999), is_closing(2001)], [false, true]);
    }

    #[test]
    fn a_core_tells_at_once_that_a_client_is_back_after_a_long_silence() {
        let (exchange, mut clients) = second_core(Bounds::PRODUCTION);
        let conn = clients.worker.open(Ipv4Addr::LOCALHOST.into());
        clients.next_report_at = Duration::MAX;
        let mut receive = |at_ms: u64, frame: Vec<u8>, opened: Option<(SessionId, i32)>| {
            let now = Now { uptime: Duration::from_millis(at_ms), wall_ms: 0 };
            let _ =
                clients.with_queue(now, |worker, tree, port| worker.frame(tree, port, now.uptime, conn.slot, &frame));
            let items = opened.map(|_| Item::Session { conn, opened }).into_iter().collect();
            clients.worker.deliver(now.uptime, &Delivery { items, ..Delivery::default() });
            clients.report_activity(now.uptime);
            let batches = std::iter::from_fn(|| exchange.session_inbox.pop(&*exchange.host));
            let active = batches.flat_map(|batch| batch.messages).filter_map(|message| match message {
                ReplicaRequest::ActiveSessions(report) => Some(report.sessions),
                _ => None,
            });
            active.collect::<Vec<_>>()
        };
        let ping = RequestHeader { xid: Xid::PING, op: OpCode::Ping.code() }.to_vec();
        let none: [Vec<SessionId>; 0] = [];
        assert_eq!(receive(1000, HELLO.to_vec(), Some((SessionId(7), 4000))), none);
        assert_eq!(receive(3500, ping.clone(), None), [[SessionId(7)]]);
        assert_eq!(receive(3600, ping, None), none);
    }
}
