//! Rate-limits warnings about failed connections with members. Members retry twice a second, so identical warnings are logged
//! once a minute.
//!
//! **Invariant**: memory use is bounded, whoever connects.

use corral_net::tls::with_quorum_keys;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// The same warning about the same host is said again after this time. Until then it is a message for debugging.
const AGAIN: Duration = Duration::from_secs(60);
/// Hosts that are remembered. With more, the oldest are forgotten.
const HOSTS_MAX: usize = 256;

/// The last warning about each host, and when it was said.
#[derive(Debug, Default)]
pub(crate) struct PeerWarnings(Mutex<BTreeMap<IpAddr, (String, Instant)>>);

impl PeerWarnings {
    /// Warns that the connection to or from a member has failed.
    pub(crate) fn tell(&self, remote: SocketAddr, why: &str) {
        let why = with_quorum_keys(why);
        if self.is_new(remote.ip(), &why, Instant::now()) {
            tracing::warn!("the connection with member {remote} has failed: {why}");
        } else {
            tracing::debug!("the connection with member {remote} has failed again: {why}");
        }
    }

    fn is_new(&self, host: IpAddr, why: &str, now: Instant) -> bool {
        let mut said = self.0.lock();
        if said.get(&host).is_some_and(|(last, at)| last == why && now < *at + AGAIN) {
            return false;
        }
        if said.len() >= HOSTS_MAX
            && let Some(oldest) = said.iter().min_by_key(|(_, (_, at))| *at).map(|(host, _)| *host)
        {
            said.remove(&oldest);
        }
        said.insert(host, (why.to_owned(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_warnings_are_rare() {
        let (troubles, now) = (PeerWarnings::default(), Instant::now());
        let host = |nth: u32| IpAddr::from(nth.to_be_bytes());
        assert!(troubles.is_new(host(1), "a", now) && troubles.is_new(host(2), "a", now));
        assert!(!troubles.is_new(host(1), "a", now + AGAIN / 2));
        assert!(troubles.is_new(host(1), "b", now) && troubles.is_new(host(2), "a", now + AGAIN));
        (0..1000).for_each(|nth| assert!(troubles.is_new(host(nth + 10), "a", now + 2 * AGAIN)));
        assert_eq!(troubles.0.lock().len(), HOSTS_MAX);
    }
}
