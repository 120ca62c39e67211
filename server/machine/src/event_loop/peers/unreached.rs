//! Tracks which members have been unreachable for long enough to warn the operator. Connection attempts are frequent,
//! and the first ones fail whenever an ensemble starts.
//!
//! **Not here**: the attempts, and the messages ([`super::votes`]).

use std::collections::BTreeMap;
use std::time::Duration;

const WARN_AFTER: Duration = Duration::from_secs(10);
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// After so long without an attempt, the next failure has nothing to do with the earlier ones.
const RESET_AFTER: Duration = Duration::from_secs(15);

/// The targets that could not be reached, such as a member and its port.
#[derive(Debug)]
pub(super) struct Unreached<P>(BTreeMap<P, Failures>);

#[derive(Debug)]
struct Failures {
    last: Duration,
    warn_at: Duration,
}

impl<P: Ord> Unreached<P> {
    pub(super) const fn new() -> Unreached<P> {
        Unreached(BTreeMap::new())
    }

    /// An attempt has failed. Returns true if it is time for a warning.
    pub(super) fn failed(&mut self, now: Duration, target: P) -> bool {
        let first = || Failures { last: now, warn_at: now + WARN_AFTER };
        let failures = self.0.entry(target).or_insert_with(first);
        if now > failures.last + RESET_AFTER {
            *failures = first();
        }
        failures.last = now;

        let is_due = now >= failures.warn_at;
        if is_due {
            failures.warn_at = now + REPEAT_INTERVAL;
        }
        is_due
    }

    /// The targets whose last attempt was recent, and has failed.
    pub(super) fn failing(&self, now: Duration) -> impl Iterator<Item = &P> {
        self.0.iter().filter(move |(_, failures)| now <= failures.last + RESET_AFTER).map(|(target, _)| target)
    }

    pub(super) fn reached(&mut self, target: &P) {
        self.0.remove(target);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_that_go_on_lead_to_warnings() {
        let mut unreached = Unreached::new();
        let mut warned = |seconds: std::ops::Range<u64>| -> Vec<u64> {
            let failed = |at: &u64| unreached.failed(Duration::from_secs(*at), "there");
            seconds.filter(failed).collect()
        };
        assert_eq!(warned(0..100), [10, 70]);
        assert_eq!(warned(1000..1015), [1010], "these are new failures");
        unreached.reached(&"there");
        assert!(!unreached.failed(Duration::from_secs(1015), "there"));
    }
}
