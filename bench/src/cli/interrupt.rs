//! Interrupts: the first one ends a run early, with a report and a clean directory.
//!
//! **Not here**: the code that checks the flag. Each part of a run checks it within one request or write.

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Effect of a second interrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecondInterrupt {
    /// No further effect. The remaining work is short, and cleans up.
    HasNoEffect,
    /// It ends the process, because the remaining work may wait for a server that does not reply.
    EndsTheProcess,
}

/// Registers handlers for SIGINT, SIGTERM and SIGHUP. Returns the flag that they set.
pub(crate) fn listen(second: SecondInterrupt) -> Result<Arc<AtomicBool>, String> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        let registered = match second {
            SecondInterrupt::HasNoEffect => Ok(()),
            SecondInterrupt::EndsTheProcess => {
                signal_hook::flag::register_conditional_shutdown(signal, 130, stop.clone()).map(drop)
            }
        };
        registered
            .and_then(|()| signal_hook::flag::register(signal, stop.clone()))
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
    }
    Ok(stop)
}
