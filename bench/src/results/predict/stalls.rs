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

    #[test]
    fn stalls_count_if_they_affect_the_p99_or_the_throughput() {
        for (stalled_s, longest_s, limit_ms, warns) in [
            (0.4, 0.4, 150, true),
            (2.0, 0.1, 150, true),
            (0.4, 0.1, 150, false),
            (0.02, 0.02, 2, false),
            (0.0, 0.0, 2, false),
        ] {
            let stalls = StalledTime { measured_s: 5.0, stalled_s, longest_s };
            assert_eq!(warning("a", &stalls, Duration::from_millis(limit_ms)).is_some(), warns, "{stalls:?}");
        }
        assert_eq!(warning("a", &StalledTime::default(), Duration::ZERO), None);
    }
}
