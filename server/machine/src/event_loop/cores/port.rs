//! The hand-over of requests from a worker to `core-0`: a direct call on that core, and a queue on all others.

use super::exchange::CoreExchange;
use super::inbox::{ReplicaRequest, RequestBatch};
use super::intake::Intake;
use super::timing::RunTimer;
use crate::clients::worker::Port;
use crate::coverage::Probe;
use crate::requests::WriteRequest;
use crate::requests::session::{ConnId, Renewal};
use corral_engine::Tree;
use corral_proto::Zxid;
use std::time::Duration;

/// How long `core-0` answers the reads of one run before it returns to its event loop, where writes may be waiting.
const READ_RUN_MAX: Duration = Duration::from_micros(500);

pub(super) enum Route<'a> {
    Direct(Intake<'a>),
    /// Requests collected for the replica, handed over at the end of the run.
    Queue {
        writes: &'a mut RequestBatch,
        sessions: &'a mut RequestBatch,
    },
}

/// The way to the replica for one run of requests.
pub struct ReplicaPort<'a> {
    pub(super) exchange: &'a CoreExchange,
    pub(super) route: Route<'a>,
    pub(super) timer: RunTimer<'a>,
}

impl ReplicaPort<'_> {
    #[inline]
    pub fn next_frame(&mut self) {
        self.timer.frames += 1;
    }

    /// Returns true on the replica's own core.
    pub(super) fn is_direct(&self) -> bool {
        matches!(self.route, Route::Direct(_))
    }
}

impl Port for ReplicaPort<'_> {
    fn has_capacity(&self) -> bool {
        match &self.route {
            Route::Direct(intake) => !intake.admission.local_writes.is_full(),
            Route::Queue { writes, .. } => !writes.is_full(),
        }
    }

    fn has_capacity_to_renew(&self) -> bool {
        match &self.route {
            Route::Direct(_) => true,
            Route::Queue { sessions, .. } => !sessions.is_full(),
        }
    }

    fn sequences(&self) -> bool {
        self.exchange.leads()
    }

    fn leads(&self) -> bool {
        self.exchange.leads()
    }

    fn is_restored(&self) -> bool {
        self.exchange.is_restored()
    }

    fn should_yield(&self) -> bool {
        let is_long = self.is_direct() && self.exchange.host.uptime().saturating_sub(self.timer.began) >= READ_RUN_MAX;
        is_long || self.exchange.host.injects_contention()
    }

    fn blocks_writer(&self) -> bool {
        !self.is_direct() && self.exchange.tree.has_waiting_writer()
    }

    fn hand_over(&mut self, tree: Option<&Tree>, request: &WriteRequest<'_>) {
        let host = &*self.exchange.host;
        let timing = self.timer.decoded(host, request);

        let queue = match (&mut self.route, tree) {
            (Route::Direct(intake), Some(tree)) if intake.is_clear() => {
                self.timer.mark = intake.admit_write(tree, request, timing);
                return;
            }
            (Route::Direct(intake), _) => {
                Probe::WriteWaitsForAdmission.hit();
                &mut intake.admission.local_writes
            }
            (Route::Queue { writes, .. }, _) => writes,
        };
        queue.write(request, timing);
        self.timer.mark = host.uptime();
    }

    fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) -> bool {
        if seen.counter() == 0 || !self.exchange.is_durable(seen) || !self.has_capacity_to_renew() {
            return false;
        }

        match &mut self.route {
            Route::Direct(intake) => intake.replica.await_txn(tree, conn, seen),
            Route::Queue { sessions, .. } => sessions.put(ReplicaRequest::AwaitTxn(conn, seen)),
        }
        true
    }

    fn open_session(&mut self, tree: &Tree, conn: ConnId, timeout_ms: i32) {
        match &mut self.route {
            Route::Direct(intake) if intake.is_clear() => {
                intake.replica.open_session(tree, intake.log, intake.now, conn, timeout_ms)
            }
            Route::Direct(intake) => intake.admission.local_writes.put(ReplicaRequest::Open { conn, timeout_ms }),
            Route::Queue { writes, .. } => writes.put(ReplicaRequest::Open { conn, timeout_ms }),
        }
    }

    fn renew_session(&mut self, renewal: Renewal) {
        match &mut self.route {
            Route::Direct(Intake { replica, now, .. }) => replica.renew_session(*now, renewal),
            Route::Queue { sessions, .. } => sessions.put(ReplicaRequest::Renew(renewal)),
        }
    }
}
