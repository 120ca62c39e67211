//! Decides whether a disk's stalls invalidate a prediction, whose model of the disk does not include them.

use crate::numbers::time;
use corral_measure::statistics::omission::StalledTime;
use std::time::Duration;

/// True if the stalls can push the p99 above `limit`, or take much of the disk's time.
pub(crate) fn invalidate(stalls: &StalledTime, limit: Duration) -> bool {
    // A write that arrives near the end of a stall still meets the limit.
    let late_s = stalls.stalled_s * (1.0 - limit.as_secs_f64() / stalls.longest_s);
    late_s / stalls.measured_s >= 0.01 || stalls.warning().is_some()
}

/// A sentence about `disk`, if its stalls invalidate a prediction.
pub(crate) fn warning(disk: &str, stalls: &StalledTime, limit: Duration) -> Option<String> {
    if !invalidate(stalls, limit) {
        return None;
    }

    let percent = stalls.stalled_s / stalls.measured_s * 100.0;
    let longest = time(stalls.longest_s * 1e6);
    Some(format!("{disk} stalled for {percent:.0} % of the probe, for up to {longest}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stalls in a measurement of five seconds, and the limit that they are compared with.
    struct Case {
        stalled_s: f64,
        longest_s: f64,
        limit_ms: u64,
    }

    fn warns(Case { stalled_s, longest_s, limit_ms }: Case) -> bool {
        warning("a", &StalledTime { measured_s: 5.0, stalled_s, longest_s }, Duration::from_millis(limit_ms)).is_some()
    }

    #[test]
    fn stalls_count_if_they_affect_the_p99_or_the_throughput() {
        assert!(warns(Case { stalled_s: 0.4, longest_s: 0.4, limit_ms: 150 }));
        assert!(warns(Case { stalled_s: 2.0, longest_s: 0.1, limit_ms: 150 }));
        assert!(!warns(Case { stalled_s: 0.4, longest_s: 0.1, limit_ms: 150 }));
        assert!(!warns(Case { stalled_s: 0.02, longest_s: 0.02, limit_ms: 2 }));
        assert!(!warns(Case { stalled_s: 0.0, longest_s: 0.0, limit_ms: 2 }));
        assert_eq!(warning("a", &StalledTime::default(), Duration::ZERO), None);
    }
}
