//! What the threads that accept TLS clients share with the other threads: the certificates and the handshake counters.

use crate::admin::report::TlsReport;
use crate::auth::certificates::Certificates;
use corral_net::WakeUp;
use corral_net::listener::Listener;
use corral_net::tls::ServerOptions;
use crossbeam::queue::SegQueue;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

pub(crate) struct TlsState {
    pub(crate) certificates: Arc<Certificates<ServerOptions>>,
    pub(crate) stats: HandshakeCounters,
    /// Wake the threads.
    pub(crate) wake_ups: Vec<Arc<WakeUp>>,
    /// For each thread, the sockets that replace its listeners after a reconfiguration. The flag says which one: that
    /// on which clients without TLS may come, too, or the other.
    pub(crate) new_listeners: Vec<SegQueue<(Option<Listener>, bool)>>,
}

#[derive(Default)]
pub(crate) struct HandshakeCounters {
    /// Handshakes in progress.
    pub(crate) in_progress: AtomicUsize,
    pub(crate) failed: AtomicU64,
    /// Those that were broken off to free a slot.
    pub(crate) aborted: AtomicU64,
    /// Connections that were refused because there were too many.
    pub(crate) refused: AtomicU64,
}

impl TlsState {
    pub(crate) fn report(&self) -> TlsReport {
        let HandshakeCounters { in_progress, failed, aborted, refused } = &self.stats;
        TlsReport {
            certificate: self.certificates.report(),
            in_progress: in_progress.load(Ordering::Relaxed),
            failed: failed.load(Ordering::Relaxed),
            aborted: aborted.load(Ordering::Relaxed),
            refused: refused.load(Ordering::Relaxed),
        }
    }
}
