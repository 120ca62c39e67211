//! Checks whether the latency was in a steady state during the measurement.
//!
//! Disks change behaviour under load: a fast cache fills up, flash is garbage-collected, a journal is written back. The results
//! of the whole run then describe none of its phases.
//!
//! **Invariant**: no I/O, no randomness.
//!
//! **Not here**: finding the changes ([`crate::statistics::change_points`]).

use super::Moment;
use crate::statistics::change_points::{SIDE_MIN, change_points};
use crate::statistics::{median, tenths};
use serde::{Deserialize, Serialize};

/// The run is summed up in this number of parts at most.
const PARTS: usize = 40;
/// Smaller changes are not worth a word.
const RATIO_MIN: f64 = 1.2;

/// The last part of a run in which the latency stayed the same.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Steadiness {
    /// Its beginning, in seconds since the start of the measured time.
    pub from_s: f64,
    /// The time of a request in it, divided by the time before it. `None` if it is the whole run.
    pub change: Option<f64>,
}

impl Steadiness {
    /// Looks at the mean latency of each interval. `None` if there are too few of them.
    pub(crate) fn of(intervals: &[Moment]) -> Option<Steadiness> {
        let mean = |it: &Moment| Some((it.at_s, it.mean_us.filter(|_| it.at_s >= 0.0 && it.ops_per_s.is_some())?));
        let means: Vec<(f64, f64)> = intervals.iter().filter_map(mean).collect();
        let sum_up = |part: &[(f64, f64)]| (part[0].0, median(part.iter().map(|(_, us)| *us).collect()));
        let parts: Vec<(f64, f64)> = means.chunks(means.len().div_ceil(PARTS).max(1)).map(sum_up).collect();
        let times_us: Vec<f64> = parts.iter().map(|(_, us)| *us).collect();
        if times_us.len() < 2 * SIDE_MIN {
            return None;
        }
        let changes = change_points(&times_us, RATIO_MIN);
        let change = changes.last().map(|from| {
            let before = if let [.., before, _] = changes[..] { before } else { 0 };
            let [before, after] = [&times_us[before..*from], &times_us[*from..]].map(|part| median(part.to_vec()));
            (after / before.max(0.1) * 100.0).round() / 100.0
        });
        Some(Steadiness { from_s: tenths(parts[changes.last().copied().unwrap_or(0)].0), change })
    }

    /// What happened, as a sentence without a full stop. `None` if nothing did.
    pub(crate) fn words(&self) -> Option<String> {
        let Steadiness { from_s, change } = self;
        let change = (*change)?;
        let advice = match change {
            change if change < 1.0 => format!("use --warmup {}s to exclude the initial phase", from_s.ceil()),
            _ => "a longer run will show how far it degrades".to_owned(),
        };
        Some(format!("from {from_s} s on, latency was {change} times its earlier level: {advice}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};

    /// A run with these mean latencies, one for each second.
    fn of(means_us: impl IntoIterator<Item = f64>) -> Option<Steadiness> {
        let moment = |(second, mean): (usize, f64)| Moment {
            at_s: second as f64,
            ops_per_s: Some(1.0),
            errors: 0,
            mean_us: Some(mean),
            p50_us: None,
            p99_us: None,
            max_us: None,
        };
        Steadiness::of(&means_us.into_iter().enumerate().map(moment).collect::<Vec<_>>())
    }

    /// Latencies with noise; one in ten seconds is disturbed.
    fn noisy(mean_us: f64, count: usize, random: &mut SmallRng) -> Vec<f64> {
        let mut second = || {
            let disturbed = if random.random_bool(0.1) { random.random_range(1.0..5.0) } else { 1.0 };
            mean_us * random.random_range(0.93..1.07) * disturbed
        };
        (0..count).map(|_| second()).collect()
    }

    #[test]
    fn a_full_cache_and_a_short_warm_up_are_found() {
        let mut random = SmallRng::seed_from_u64(5);
        let cliff = of([noisy(100.0, 60, &mut random), noisy(400.0, 90, &mut random)].concat()).unwrap();
        assert!((56.0..=64.0).contains(&cliff.from_s) && (3.5..4.5).contains(&cliff.change.unwrap()), "{cliff:?}");
        assert!(cliff.words().unwrap().contains("a longer run"));
        let warm_up = of([300.0, 290.0, 280.0, 310.0, 150.0, 152.0, 149.0, 150.0, 151.0, 150.0]).unwrap();
        assert_eq!((warm_up.from_s, warm_up.change), (4.0, Some(0.51)));
        assert!(warm_up.words().unwrap().ends_with("--warmup 4s to exclude the initial phase"));
    }

    #[test]
    fn a_steady_run_with_disturbed_seconds_is_steady() {
        let mut random = SmallRng::seed_from_u64(6);
        for count in [8, 10, 30, 300] {
            let changed = (0..500).filter(|_| of(noisy(100.0, count, &mut random)).unwrap().change.is_some()).count();
            assert!(changed <= 25, "{count} s: {changed} of 500");
        }
        assert_eq!(of([100.0; 7]), None);
        assert_eq!(of([100.0; 8]).unwrap().words(), None);
    }
}
