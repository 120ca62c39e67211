//! Estimates when a volume will be full, for a server that purges nothing (`autopurge.purgeInterval=0`).
//!
//! Free space does not fall steadily: segments are preallocated whole and compacted later, and snapshots appear at
//! once. So the rate is measured over a loss of several segments or a hundredth of the free space, whichever is more.
//!
//! **Not here**: reading the free space (`process::directory_monitor`).

use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
/// A volume that lasts longer than this gets no warning.
const HORIZON: Duration = Duration::from_secs(30 * 24 * 3600);
/// The least loss over which a rate is measured, in segments. Three of them can be in use without having been
/// compacted.
const SEGMENTS: u64 = 6;

/// The history of one volume's free space.
#[derive(Debug)]
pub(crate) struct Forecast {
    segment_bytes: u64,
    /// The time and the free bytes at the beginning of the current measurement.
    base: Option<(Duration, u64)>,
    /// The time of the last warning, and its estimate.
    warned: Option<(Duration, Duration)>,
}

impl Forecast {
    pub(crate) fn new(segment_bytes: u64) -> Forecast {
        Forecast { segment_bytes, base: None, warned: None }
    }

    /// Takes a reading. Returns the expected time until the volume is full if a warning is due: at most once an hour,
    /// and whenever the estimate has halved.
    pub(crate) fn observe(&mut self, now: Duration, free: u64) -> Option<Duration> {
        let (since, before) = *self.base.get_or_insert((now, free));
        let lost = before.saturating_sub(free);
        let enough = (SEGMENTS * self.segment_bytes).max(before / 100);

        // On an almost full volume, a rough warning is better than none.
        let is_measured = lost > 0 && lost >= enough.min(before / 2);
        if is_measured || free > before {
            self.base = Some((now, free));
        }
        if !is_measured {
            return None;
        }

        let seconds = (now - since).as_secs_f64() * free as f64 / lost as f64;
        let left = Duration::try_from_secs_f64(seconds).ok()?;
        let is_due = self.warned.is_none_or(|(at, estimate)| now >= at + HOUR || left < estimate / 2);
        if left >= HORIZON || !is_due {
            return None;
        }

        self.warned = Some((now, left));
        Some(left)
    }
}

/// A rough duration: `3 days`, `17 hours`, `40 minutes`.
pub(crate) fn roughly(time: Duration) -> String {
    let units = [("days", 24 * 3600), ("hours", 3600), ("minutes", 60)];
    let (unit, seconds) =
        units.into_iter().find(|(_, seconds)| time.as_secs() >= 2 * seconds).unwrap_or(("seconds", 1));
    format!("{} {unit}", time.as_secs() / seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The warnings for a volume that loses `per_hour` bytes, beside a segment that comes and goes. Each has its hour.
    fn warnings(free: u64, per_hour: u64, hours: u64) -> Vec<(u64, String)> {
        let mut forecast = Forecast::new(64 * MIB);
        let reading = |minute: u64| free - per_hour * minute / 60 - minute / 7 % 2 * 64 * MIB;
        let warning =
            |minute| Some((minute / 60, roughly(forecast.observe(Duration::from_secs(minute * 60), reading(minute))?)));
        (0..hours * 60).filter_map(warning).collect()
    }

    #[test]
    fn a_filling_volume_is_reported_with_its_remaining_time() {
        assert_eq!(warnings(20_000 * MIB, 100 * MIB, 4), [(3, "6 days".to_owned())]);
        assert_eq!(warnings(1_000_000 * MIB, 60_000 * MIB, 3).len(), 3, "at most one warning per hour");
    }

    #[test]
    fn a_volume_that_lasts_is_not_reported() {
        assert_eq!(warnings(20_000 * MIB, 0, 100), []);
        assert_eq!(warnings(20_000 * MIB, 10 * MIB, 100), []);
    }
}
