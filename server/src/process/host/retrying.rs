//! Repeats an attempt on a thread of its own until it succeeds, or is no longer wanted.

use super::spawn;
use crossbeam::channel::{RecvTimeoutError, Sender, bounded};
use std::time::Duration;

/// The first and the longest pause between two attempts. Each is twice as long as the one before.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(5));
/// Failures are logged from this pause on.
const WARN_FROM: Duration = Duration::from_millis(300);

/// The attempts end when this is dropped.
pub(crate) struct Retrying {
    _is_wanted: Sender<()>,
}

impl Retrying {
    /// Starts the attempts. The error of one is a line for the operator.
    pub(crate) fn start(mut attempt: impl FnMut() -> Result<(), String> + Send + 'static) -> Retrying {
        let (is_wanted, cancelled) = bounded::<()>(0);
        let body = move || {
            let (mut pause, longest) = PAUSE;
            while let Err(error) = attempt() {
                if pause >= WARN_FROM {
                    tracing::error!("{error}; trying again in {} ms", pause.as_millis());
                }
                if cancelled.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                pause = longest.min(2 * pause);
            }
        };
        if let Err(error) = spawn("rebind", body) {
            tracing::error!("{error}; restart this server, so that it listens on its new address");
        }
        Retrying { _is_wanted: is_wanted }
    }
}
