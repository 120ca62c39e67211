//! A listening port that a reconfiguration can move. A thread does that, because a name may have to be looked up, and
//! an address may be in use for some time.
//!
//! **Invariants**: a port that has not changed is not touched. The old sockets stay open until the new ones are, unless
//! they have the same port and the new address is one of this host.
//!
//! **Not here**: opening sockets, and the threads that accept on them.

use crate::os::{is_local, spawn};
use corral_zab::server_spec::Endpoint;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The first and the longest pause between two attempts. Each is twice as long as the one before.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Failures are logged from this pause on.
const WARN_FROM: Duration = Duration::from_millis(300);

/// Where a port should be, and where it is.
pub(crate) struct MovingPort {
    wanted: Vec<Endpoint>,
    /// It is locked during an attempt, so that one which was superseded cannot overtake its successor.
    bound: Arc<Mutex<Vec<Endpoint>>>,
    /// The attempts end when this is dropped.
    attempts: Option<Sender<()>>,
}

impl MovingPort {
    pub(crate) fn new(bound: Vec<Endpoint>) -> MovingPort {
        MovingPort { wanted: bound.clone(), bound: Arc::new(Mutex::new(bound)), attempts: None }
    }

    /// Moves the port to `wanted`. `rebind` replaces its sockets by ones on the given addresses, and closes them if
    /// there are none. It is repeated until it succeeds, and its error is a line for the operator.
    pub(crate) fn move_to(
        &mut self,
        wanted: Vec<Endpoint>,
        rebind: impl Fn(&[Endpoint]) -> Result<(), String> + Send + 'static,
    ) {
        if wanted == self.wanted {
            return;
        }

        let (attempts, cancelled) = bounded::<()>(0);
        self.wanted = wanted.clone();
        self.attempts = Some(attempts);

        let bound = self.bound.clone();
        let superseded = cancelled.clone();
        let attempt = move || {
            let mut bound = bound.lock();
            if *bound == wanted || superseded.try_recv() == Err(TryRecvError::Disconnected) {
                return Ok(());
            }

            let shares_port = wanted.iter().any(|new| bound.iter().any(|old| old.port == new.port));
            if shares_port && wanted.iter().any(|new| is_local(&new.host)) {
                rebind(&[])?;
                bound.clear();
            }
            rebind(&wanted)?;
            *bound = wanted.clone();
            Ok(())
        };

        if let Err(error) = spawn("rebind", move || retry_with_backoff(attempt, &cancelled)) {
            tracing::error!("{error}; restart this server, so that it listens on its new address");
        }
    }
}

/// Repeats `attempt` until it succeeds, or until the sender of `cancelled` is dropped.
fn retry_with_backoff(attempt: impl Fn() -> Result<(), String>, cancelled: &Receiver<()>) {
    let mut pause = BACKOFF_MIN;
    while let Err(error) = attempt() {
        if pause >= WARN_FROM {
            tracing::error!("{error}; trying again in {} ms", pause.as_millis());
        }
        if cancelled.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        pause = BACKOFF_MAX.min(2 * pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crossbeam::channel::unbounded;

    #[test]
    fn the_old_socket_is_closed_first_only_for_the_same_port_on_this_host() {
        let at = |text| vec![Endpoint::parse(text).unwrap()];
        let first_call = |wanted| {
            let (calls, called) = unbounded();
            let mut port = MovingPort::new(at("127.0.0.1:7"));
            port.move_to(at(wanted), move |addresses| {
                calls.send(addresses.to_vec()).map_err(|error| error.to_string())
            });
            called.recv().ok()
        };
        assert_eq!(first_call("127.0.0.1:7"), None);
        assert_eq!(first_call("127.0.0.1:8"), Some(at("127.0.0.1:8")));
        assert_eq!(first_call("0.0.0.0:7"), Some(Vec::new()));
        // This address is reserved for documentation. Binding it fails locally, and sends nothing.
        assert_eq!(first_call("192.0.2.1:7"), Some(at("192.0.2.1:7")));
    }
}
