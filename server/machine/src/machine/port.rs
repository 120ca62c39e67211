//! The two ways from a worker to the replica: a direct call on the replica's core, a queue on all other
//! cores. Both time the stages of a write before the log, with two clock reads per write, or one for most of the writes
//! that come together.

use super::admission::Admission;
use super::exchange::CoreExchange;
use super::inbox::{HandOverTiming, ReplicaRequest, RequestBatch};
use crate::clients::worker::Port;
use crate::coverage::Probe;
use crate::replica::{Now, Replica};
use crate::requests::prepared::PreparedWrites;
use crate::requests::session::ConnId;
use crate::requests::{WriteRequest, is_write};
use crate::stages::background_work::SideWorks;
use crate::stages::{LoggedBatch, Stage, Stages, TimedWrite, Timeline};
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::{SessionId, Zxid};
use std::time::Duration;

/// The way on the replica's own core: no queue and no copy, unless the write must wait for admission.
pub(super) struct DirectPort<'a> {
    pub(super) replica: &'a mut Replica,
    pub(super) log: &'a mut GroupCommit,
    pub(super) timeline: &'a mut Timeline,
    pub(super) admission: &'a mut Admission,
    pub(super) now: Now,
}

impl DirectPort<'_> {
    /// See [`Admission::is_open`].
    pub(super) fn is_open(&self) -> bool {
        self.admission.is_open(self.replica, self.log)
    }

    /// See [`Admission::is_clear`].
    pub(super) fn is_clear(&self) -> bool {
        self.admission.is_clear(self.replica, self.log)
    }

    /// Gives the replica the next request of the batch that is being admitted. `now` is the time at which the request
    /// before it was done, and so is the result.
    pub(super) fn admit_next(&mut self, exchange: &CoreExchange, tree: &Tree, now: Duration) -> Duration {
        let current = &mut self.admission.current;
        let Some(request) = current.messages.pop_front() else { return now };
        let bytes = std::mem::take(&mut current.bytes);
        let mut rest = &bytes[current.taken..];
        let mut prepared = std::mem::take(&mut current.prepared);
        let done = self.deliver(exchange, tree, request, &mut rest, &mut prepared, now);

        let current = &mut self.admission.current;
        current.taken = bytes.len() - rest.len();
        if !current.is_empty() {
            current.bytes = bytes;
            current.prepared = prepared;
        }
        done
    }

    /// Gives the replica a request of another core, which is at the front of `bytes` and of `prepared`.
    pub(super) fn deliver(
        &mut self,
        exchange: &CoreExchange,
        tree: &Tree,
        request: ReplicaRequest,
        bytes: &mut &[u8],
        prepared: &mut PreparedWrites,
        now: Duration,
    ) -> Duration {
        match request {
            ReplicaRequest::Write { conn, session, identities, xid, op, received_at, body, reads, shape, handed } => {
                let waited = handed.waited + now.saturating_sub(handed.at);
                let body = bytes.split_off(..body).expect("the batch holds the body of each write");
                let reads = bytes.split_off(..reads).expect("the batch holds the reads of each write");
                let prepared = shape.map(|shape| prepared.take(shape, body));
                let identities = &identities;
                let request = WriteRequest { conn, session, identities, xid, op, body, prepared, received_at, reads };
                return self.write(exchange, tree, &request, HandOverTiming { at: now, waited, ..handed });
            }
            ReplicaRequest::Open { conn, timeout_ms } => {
                self.replica.open_session(tree, self.log, self.now, conn, timeout_ms)
            }
            ReplicaRequest::Renew { conn, id, timeout_ms } => {
                self.replica.renew_session(self.now, conn, id, timeout_ms);
            }
            ReplicaRequest::AwaitTxn(conn, seen) => self.replica.await_txn(tree, conn, seen),
            ReplicaRequest::ActiveSessions(sessions) => self.replica.touch(&sessions, self.now.uptime),
        }
        now
    }

    /// Sequences a write that was `handed` over. Returns the time at which that was done.
    fn write(
        &mut self,
        exchange: &CoreExchange,
        tree: &Tree,
        request: &WriteRequest<'_>,
        handed: HandOverTiming,
    ) -> Duration {
        let before = self.log.last();
        let number_before = self.replica.last_forwarded();
        self.replica.request(tree, self.log, self.now, request);
        let done = exchange.host.uptime();

        let [sequence, log, quorum, apply, reply] = [Duration::ZERO; 5];
        let mut write = TimedWrite {
            zxid: self.log.last(),
            op: request.op,
            bytes: request.body.len(),
            core: request.conn.core,
            batch: LoggedBatch::default(),
            times: [handed.decode, handed.waited, sequence, log, quorum, apply, reply],
            received: request.received_at,
            until: handed.at,
            beside: SideWorks::default(),
            origin: None,
        };
        if self.log.last() > before {
            write.end(Stage::Sequence, done);
            self.timeline.sequenced(write);
        } else if self.replica.last_forwarded() != number_before && is_write(request.op) {
            self.timeline.forwarded(self.replica.last_forwarded(), write);
        }
        done
    }
}

/// In a run of requests, the time to decode is measured for so many writes. For the others, it counts as a part of the
/// next stage: a clock read takes a third of that time.
const DECODES_TIMED: u32 = 4;

/// How long `core-0` answers the reads of one run before it returns to its event loop, where writes may be waiting.
const READ_RUN_MAX: Duration = Duration::from_micros(500);

/// One of the two ways to the replica.
pub(super) enum Route<'a> {
    Direct(DirectPort<'a>),
    /// Requests collected for the replica, handed over at the end of the run.
    Queue {
        writes: &'a mut RequestBatch,
        sessions: &'a mut RequestBatch,
    },
}

/// The way to the replica for one run of requests. It measures the stages of each write.
pub struct ReplicaPort<'a> {
    exchange: &'a CoreExchange,
    stages: &'a mut Stages,
    route: Route<'a>,
    began: Duration,
    /// When the newest write of this run was handed over, or when the run began.
    mark: Duration,
    /// Frames received since `mark`.
    frames: u32,
    /// Writes in this run.
    writes: u32,
}

impl<'a> ReplicaPort<'a> {
    /// Starts a run now.
    pub(super) fn new(exchange: &'a CoreExchange, stages: &'a mut Stages, route: Route<'a>) -> ReplicaPort<'a> {
        let began = exchange.host.uptime();
        ReplicaPort { exchange, stages, route, began, mark: began, frames: 0, writes: 0 }
    }

    /// Counts the next frame of the run.
    pub fn next_frame(&mut self) {
        self.frames += 1;
    }

    pub(super) fn began(&self) -> Duration {
        self.began
    }

    /// Returns true on the replica's own core.
    pub(super) fn is_direct(&self) -> bool {
        matches!(self.route, Route::Direct(_))
    }

    fn append(&mut self, request: &WriteRequest<'_>, handed: HandOverTiming) {
        match &mut self.route {
            Route::Direct(direct) => {
                Probe::WriteWaitsForAdmission.hit();
                direct.admission.local_writes.write(request, handed, self.exchange.leads());
            }
            Route::Queue { writes, .. } => writes.write(request, handed, self.exchange.leads()),
        }
        self.mark = self.exchange.host.uptime();
    }

    /// Ends the stage `decode` of a write.
    fn time_hand_over(&mut self, request: &WriteRequest<'_>) -> HandOverTiming {
        // The decode time is known only for the first frame after the mark. Before a later frame, reads were
        // answered, which can take long, or they go along with this write.
        let frames = std::mem::take(&mut self.frames);
        let is_first = frames == 1;
        let were_held = frames > 1 && !request.reads.is_empty();
        self.writes += 1;
        let is_timed = !(is_first || were_held) || self.writes <= DECODES_TIMED;

        let at = if is_timed { self.exchange.host.uptime() } else { self.mark };
        let decode = (is_first && is_timed).then(|| at.saturating_sub(self.mark));
        let decoded = decode.unwrap_or_default();
        let waited = at.saturating_sub(request.received_at).saturating_sub(decoded);

        if let Some(decode) = decode {
            self.stages.record(Stage::Decode, decode, 1);
        }
        HandOverTiming { at, decode: decoded, waited }
    }
}

impl Port for ReplicaPort<'_> {
    fn has_capacity(&self) -> bool {
        match &self.route {
            Route::Direct(direct) => !direct.admission.local_writes.is_full(),
            Route::Queue { writes, .. } => !writes.is_full(),
        }
    }

    fn has_capacity_to_renew(&self) -> bool {
        match &self.route {
            Route::Direct(_) => true,
            Route::Queue { sessions, .. } => !sessions.is_full(),
        }
    }

    fn should_yield(&self) -> bool {
        let is_long = self.is_direct() && self.exchange.host.uptime().saturating_sub(self.began) >= READ_RUN_MAX;
        is_long || self.exchange.host.injects_contention()
    }

    fn blocks_writer(&self) -> bool {
        !self.is_direct() && self.exchange.has_waiting_writer()
    }

    fn hand_over(&mut self, tree: Option<&Tree>, request: &WriteRequest<'_>) {
        let handed = self.time_hand_over(request);
        match (&mut self.route, tree) {
            (Route::Direct(direct), Some(tree)) if direct.is_clear() => {
                self.mark = direct.write(self.exchange, tree, request, handed)
            }
            _ => self.append(request, handed),
        }
    }

    fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) -> bool {
        if seen.counter() == 0 || !self.exchange.is_durable(seen) || !self.has_capacity_to_renew() {
            return false;
        }

        match &mut self.route {
            Route::Direct(direct) => direct.replica.await_txn(tree, conn, seen),
            Route::Queue { sessions, .. } => sessions.put(ReplicaRequest::AwaitTxn(conn, seen)),
        }
        true
    }

    fn open_session(&mut self, tree: &Tree, conn: ConnId, timeout_ms: i32) {
        match &mut self.route {
            Route::Direct(direct) if direct.is_clear() => {
                direct.replica.open_session(tree, direct.log, direct.now, conn, timeout_ms)
            }
            Route::Direct(direct) => direct.admission.local_writes.put(ReplicaRequest::Open { conn, timeout_ms }),
            Route::Queue { writes, .. } => writes.put(ReplicaRequest::Open { conn, timeout_ms }),
        }
    }

    fn renew_session(&mut self, conn: ConnId, id: Option<SessionId>, timeout_ms: i32) {
        match &mut self.route {
            Route::Direct(DirectPort { replica, now, .. }) => replica.renew_session(*now, conn, id, timeout_ms),
            Route::Queue { sessions, .. } => {
                sessions.put(ReplicaRequest::Renew { conn, id, timeout_ms });
            }
        }
    }
}
