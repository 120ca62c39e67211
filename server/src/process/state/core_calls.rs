//! Lets another thread run a short function on a core, between two turns.
//!
//! **Invariants**: a core runs one call for each turn. A call whose caller has given up is not run. The queue of a
//! stuck core is bounded.

use super::ServerState;
use crate::admin::leadership::LeaderView;
use crate::admin::report::{ConnReport, SessionLists};
use corral_machine::clients::worker::Worker;
use corral_machine::replica::{Confirmation, Intervention};
use corral_machine::requests::session::ConnId;
use corral_proto::{ServerId, SessionId};
use corral_zab::TransferError;
use crossbeam::channel::{RecvTimeoutError, bounded};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The capacity of a core's queue. Fewer threads make calls, each one at a time.
pub(crate) const QUEUED_CALLS: usize = 16;
const STUCK_AFTER: Duration = Duration::from_secs(5);
/// The interval at which a waiting thread checks whether the server stops.
pub(super) const STOP_CHECK: Duration = Duration::from_millis(50);

/// What a call can use. The methods from `sessions` on need `core-0`.
pub(crate) trait CalledCore {
    fn worker(&mut self) -> &mut Worker;
    /// The number of slots for connections, which may be free.
    fn slots(&self) -> usize;
    fn connections(&self, slots: Range<usize>) -> Vec<ConnReport>;
    fn sessions(&self) -> SessionLists;
    fn intervene(&mut self, what: Intervention, session: SessionId);
    fn confirm_disconnection(&mut self, session: SessionId);
    fn is_intervention_confirmed(&self) -> bool;
    /// `None` while the member does not serve.
    fn has_global_session(&self, session: SessionId) -> Option<bool>;
    /// False unless this member serves, and knows neither a global nor a local session with this id.
    fn has_ended(&self, session: SessionId) -> bool;
    fn confirm_commit_point(&mut self, request: u64) -> Confirmation;
    /// `None` for a standalone server.
    fn leader_view(&self) -> Option<LeaderView>;
    /// Begins a transfer, and returns its target.
    fn transfer_leadership(&mut self, target: Option<ServerId>) -> Result<ServerId, TransferError>;
    /// Returns false if the request cannot be sent to the leader.
    fn request_leadership(&mut self) -> bool;
}

pub(crate) type CoreCall = Box<dyn FnOnce(&mut dyn CalledCore) + Send>;

impl ServerState {
    fn post(&self, core: usize, call: impl FnOnce(&mut dyn CalledCore) + Send + 'static) {
        self.cores[core].calls.force_push(Box::new(call));
        self.cores[core].wake_up.wake();
    }

    /// Has its core close a connection, and tell `core-0` if it was open. This does not wait.
    pub(crate) fn disconnect(self: &Arc<Self>, session: SessionId, conn: ConnId) {
        let shared = Arc::downgrade(self);
        self.post(conn.core.into(), move |core| {
            let was_open = core.worker().disconnect(conn);
            if was_open && let Some(shared) = shared.upgrade() {
                shared.post(0, move |core| core.confirm_disconnection(session));
            }
        });
    }

    /// Runs `call` on a core, and waits for its result.
    pub(crate) fn on_core<R: Send + 'static>(
        &self,
        core: usize,
        call: impl FnOnce(&mut dyn CalledCore) -> R + Send + 'static,
    ) -> io::Result<R> {
        let (reply, result) = bounded(1);
        let reply = Arc::new(reply);
        let caller = Arc::downgrade(&reply);
        self.post(core, move |core| {
            if let Some(caller) = caller.upgrade() {
                let _ = caller.send(call(core));
            }
        });

        let deadline = self.uptime() + STUCK_AFTER;
        loop {
            match result.recv_timeout(STOP_CHECK) {
                Ok(result) => return Ok(result),
                Err(RecvTimeoutError::Timeout) if self.uptime() < deadline && !self.stopping() => {}
                Err(_) => return Err(io::Error::new(io::ErrorKind::TimedOut, format!("core-{core} does not respond"))),
            }
        }
    }
}
