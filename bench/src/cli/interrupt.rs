//! Interrupts: the first one ends a run early, with a report and a clean directory.
//!
//! **Not here**: the code that checks the flag. Each part of a run checks it within one request or write.

use corral_engine::proc::field;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};

/// The last signal that was received, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecondInterrupt {
    /// No further effect. The remaining work is short, and cleans up.
    HasNoEffect,
    /// It ends the process, because the remaining work may wait for a server that does not reply.
    EndsTheProcess,
}

/// Registers handlers for SIGINT, SIGTERM and, except under nohup, SIGHUP. Returns the flag that they set.
pub(crate) fn listen(second: SecondInterrupt) -> Result<Arc<AtomicBool>, String> {
    let mut signals = vec![SIGINT, SIGTERM];
    if !ignores_hangup() {
        signals.push(SIGHUP);
    }

    let stop = Arc::new(AtomicBool::new(false));
    let failed = |error| format!("cannot install signal handlers: {error}");
    for signal in signals {
        if second == SecondInterrupt::EndsTheProcess {
            signal_hook::flag::register_conditional_shutdown(signal, 130, stop.clone()).map_err(failed)?;
        }
        signal_hook::flag::register_usize(signal, RECEIVED.clone(), signal as usize).map_err(failed)?;
        signal_hook::flag::register(signal, stop.clone()).map_err(failed)?;
    }
    Ok(stop)
}

pub(crate) fn cause() -> Option<String> {
    signal_hook::low_level::signal_name(RECEIVED.load(Relaxed) as i32).map(|name| format!("received {name}"))
}

fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = field(&status, "SigIgn").and_then(|mask| u64::from_str_radix(mask, 16).ok());
    mask.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) != 0)
}
