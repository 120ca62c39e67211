//! Rate-limits warnings about failed connections with members. Members retry twice a second, so identical warnings are
//! logged once a minute.
//!
//! **Invariant**: memory use is bounded, whoever connects.

use corral_net::tls::PortKind;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// The same warning about the same host is logged again after this time. Until then it is logged at debug level.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Hosts that are remembered. With more, the oldest are forgotten.
const HOSTS_MAX: usize = 256;

/// The last warning about each host, and when it was logged.
#[derive(Debug, Default)]
pub(crate) struct PeerWarnings(Mutex<BTreeMap<IpAddr, (String, Instant)>>);

impl PeerWarnings {
    /// Warns that the connection to or from a member has failed.
    pub(crate) fn warn(&self, remote: SocketAddr, error: &io::Error) {
        let why = PortKind::Quorum.explain(error);
        if self.is_new(remote.ip(), &why, Instant::now()) {
            tracing::warn!("the connection with member {remote} has failed: {why}");
        } else {
            tracing::debug!("the connection with member {remote} has failed again: {why}");
        }
    }

    fn is_new(&self, host: IpAddr, why: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        if logged.get(&host).is_some_and(|(last, at)| last == why && now < *at + REPEAT_INTERVAL) {
            return false;
        }

        if logged.len() >= HOSTS_MAX
            && let Some(oldest) = logged.iter().min_by_key(|(_, (_, at))| *at).map(|(host, _)| *host)
        {
            logged.remove(&oldest);
        }
        logged.insert(host, (why.to_owned(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_warnings_are_rare() {
        let warnings = PeerWarnings::default();
        let now = Instant::now();
        let host = |nth: u32| IpAddr::from(nth.to_be_bytes());
        assert!(warnings.is_new(host(1), "a", now));
        assert!(warnings.is_new(host(2), "a", now));
        assert!(!warnings.is_new(host(1), "a", now + REPEAT_INTERVAL / 2));
        assert!(warnings.is_new(host(1), "b", now));
        assert!(warnings.is_new(host(2), "a", now + REPEAT_INTERVAL));
        for nth in 0..1000 {
            assert!(warnings.is_new(host(nth + 10), "a", now + 2 * REPEAT_INTERVAL));
        }
        assert_eq!(warnings.0.lock().len(), HOSTS_MAX);
    }
}
