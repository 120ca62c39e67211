//! Change-point detection: finds lasting level shifts in a series, such as the throughput of a disk whose cache has
//! filled up.
//!
//! A part of the series is split where its two sides differ most by the Mann-Whitney rank sum. The shortest part that
//! shows a change contains only one, so it is split first. The search then continues before and after it. Occasional
//! outliers have little effect, however large they are.
//!
//! **Invariants**: no I/O, no randomness. For a series without a change, the false-positive rate is at most 3 %, and
//! 0.4 % with 180 values, whatever the distribution of its noise. This assumes that the values are independent.
//!
//! **Not here**: the significance of a single change ([`super::change`]); drift and short collapses
//! ([`super::trends`]).

use super::median;

/// Fewer values on one side of a cut are a disturbance.
pub const SIDE_MIN: usize = 4;
/// Each part is this many times as long as the shorter ones. Two neighbours of the same length share three quarters.
const GROWTH: f64 = std::f64::consts::SQRT_2;
const SHIFTS: usize = 4;
/// How often the change points are moved against each other at most.
const PASSES: usize = 5;

/// The places at which `values` changes to another level, in order. Smaller changes than by the factor `least` do not
/// count.
pub fn change_points(values: &[f64], least: f64) -> Vec<usize> {
    let limits = Limits { deviations: deviations(values.len()), least };
    let mut found = Vec::new();
    add(values, 0, limits, &mut found);

    let mut found = settle(values, limits, found);
    for nth in 0..found.len() {
        let (from, until) = neighbours(&found, nth, values.len());
        if let Some(at) = border(&values[from..until]) {
            found[nth] = from + at;
        }
    }
    found
}

/// How many standard deviations the rank sum of `count` values must be off. By chance, the clearest of all cuts exceeds
/// that in 2 % of all series. The formula is accurate to 0.06 for 8 to 360 values, by simulation.
fn deviations(count: usize) -> f64 {
    let usual = 1.7 * (count as f64).ln().sqrt() + 0.04;
    if count >= 4 * SIDE_MIN {
        return usual;
    }

    // In a short series, no sum is farther off than that of a whole side that is above the other one.
    let count = count as f64;
    let side = SIDE_MIN as f64;
    usual.min((3.0 * side * (count - side) / (count + 1.0)).sqrt() - 1e-9)
}

/// What makes a difference a change.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// How many standard deviations the rank sum must be off.
    deviations: f64,
    /// The least ratio of the medians.
    least: f64,
}

/// Adds the change points of `values`, which begin at `offset`.
fn add(values: &[f64], offset: usize, limits: Limits, found: &mut Vec<usize>) {
    let Some(at) = in_shortest_part(values, limits) else { return };
    let (before, after) = values.split_at(at);
    add(before, offset, limits, found);
    found.push(offset + at);
    add(after, offset + at, limits, found);
}

/// The clearest change in one of the shortest parts that show any.
fn in_shortest_part(values: &[f64], limits: Limits) -> Option<usize> {
    if values.len() < 2 * SIDE_MIN {
        return None;
    }

    let mut length = (2 * SIDE_MIN) as f64;
    loop {
        let whole = (length as usize).min(values.len());
        let last = values.len() - whole;
        let begins = (0..last).step_by((whole / SHIFTS).max(1)).chain([last]);
        let change = |begin: usize| {
            let (deviations, at) = clearest(&values[begin..begin + whole], limits)?;
            Some((deviations, begin + at))
        };
        if let Some((_, at)) = begins.filter_map(change).max_by(|a, b| a.0.total_cmp(&b.0)) {
            return Some(at);
        }

        if last == 0 {
            return None;
        }
        length *= GROWTH;
    }
}

/// The change points before and after the nth one, or the ends of the series.
fn neighbours(found: &[usize], nth: usize, end: usize) -> (usize, usize) {
    let from = nth.checked_sub(1).map_or(0, |before| found[before]);
    let until = found.get(nth + 1).copied().unwrap_or(end);
    (from, until)
}

/// Moves each change point to where the values between its neighbours differ most, and leaves it out if they do not
/// differ.
fn settle(values: &[f64], limits: Limits, mut found: Vec<usize>) -> Vec<usize> {
    for _ in 0..PASSES {
        let before = found.clone();
        let mut nth = 0;
        while nth < found.len() {
            let (from, until) = neighbours(&found, nth, values.len());
            match clearest(&values[from..until], limits) {
                Some((_, at)) => {
                    found[nth] = from + at;
                    nth += 1;
                }
                None => {
                    found.remove(nth);
                }
            }
        }
        if found == before {
            break;
        }
    }
    found
}

/// The place at which the values before and after differ most, and by how many standard deviations; `None` if that is
/// no change.
fn clearest(values: &[f64], limits: Limits) -> Option<(f64, usize)> {
    let count = values.len() as f64;
    let mut rank_sum = 0.0;
    let mut clearest = (0.0, 0);
    for (nth, rank) in ranks(values).iter().enumerate() {
        let at = nth + 1;
        rank_sum += rank;
        if at < SIDE_MIN || at + SIDE_MIN > values.len() {
            continue;
        }

        let before = at as f64;
        let after = count - before;
        let expected = before * (count + 1.0) / 2.0;
        let variance = before * after * (count + 1.0) / 12.0;
        let z_score = (rank_sum - expected).abs() / variance.sqrt();
        if z_score > clearest.0 {
            clearest = (z_score, at);
        }
    }

    let (z_score, at) = clearest;
    if z_score < limits.deviations {
        return None;
    }

    let (before, after) = values.split_at(at);
    let before = median(before.to_vec());
    let after = median(after.to_vec());
    (before.max(after) >= before.min(after) * limits.least).then_some(clearest)
}

/// The place at which two levels fit best: where the values are nearest to the median of their side. Disturbed values
/// move the rank sum more than that. `None` if there are too few values.
fn border(values: &[f64]) -> Option<usize> {
    let logs: Vec<f64> = values.iter().map(|value| value.max(f64::MIN_POSITIVE).ln()).collect();
    let distance = |side: &[f64]| {
        let middle = median(side.to_vec());
        side.iter().map(|log| (log - middle).abs()).sum::<f64>()
    };

    let last = logs.len().checked_sub(SIDE_MIN)?;
    let fits = (SIDE_MIN..=last).map(|at| (distance(&logs[..at]) + distance(&logs[at..]), at));
    fits.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, at)| at)
}

/// The rank of each value, from 1 on. Equal values share the mean of their ranks.
pub fn ranks(values: &[f64]) -> Vec<f64> {
    let mut order: Vec<usize> = (0..values.len()).collect();
    order.sort_by(|a, b| values[*a].total_cmp(&values[*b]));

    let mut ranks = vec![0.0; values.len()];
    let mut counted = 0;
    for equal in order.chunk_by(|a, b| values[*a] == values[*b]) {
        let rank = counted as f64 + (equal.len() + 1) as f64 / 2.0;
        for &at in equal {
            ranks[at] = rank;
        }
        counted += equal.len();
    }
    ranks
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// Values around a level. One in ten is disturbed, and up to five times as high.
    fn noisy(level: f64, count: usize, random: &mut SmallRng) -> Vec<f64> {
        let mut value = || {
            let disturbed = if random.random_bool(0.1) { random.random_range(1.0..5.0) } else { 1.0 };
            level * random.random_range(0.8..1.25) * disturbed
        };
        (0..count).map(|_| value()).collect()
    }

    /// Levels, each with its number of values.
    type Levels<'a> = &'a [(f64, usize)];

    fn of(levels: Levels<'_>, seed: u64) -> Vec<usize> {
        let mut random = SmallRng::seed_from_u64(seed);
        let values: Vec<f64> = levels.iter().flat_map(|(level, count)| noisy(*level, *count, &mut random)).collect();
        change_points(&values, 1.3)
    }

    #[test]
    fn known_courses_are_cut_where_they_change() {
        let cases: [(Levels<'_>, &[usize]); 6] = [
            (&[(100.0, 72), (800.0, 108)], &[72]),
            // A cache that is full for a while.
            (&[(100.0, 80), (300.0, 20), (100.0, 80)], &[80, 100]),
            (&[(100.0, 60), (200.0, 60), (400.0, 60)], &[60, 120]),
            // A slow beginning, and a slow end.
            (&[(300.0, 12), (100.0, 168)], &[12]),
            (&[(100.0, 165), (900.0, 15)], &[165]),
            (&[(100.0, 20), (300.0, 20)], &[20]),
        ];
        for (levels, expected) in cases {
            for seed in 0..20 {
                let found = of(levels, seed);
                let is_near = |(found, expected): (&usize, &usize)| found.abs_diff(*expected) <= 6;
                assert!(found.len() == expected.len(), "{levels:?}, seed {seed}: {found:?}");
                assert!(found.iter().zip(expected).all(is_near), "{levels:?}, seed {seed}: {found:?}");
            }
        }
    }

    #[test]
    fn a_steady_course_is_seldom_cut() {
        for count in [8, 12, 40, 180] {
            // Without a least ratio, only chance can be the reason.
            let mut random = SmallRng::seed_from_u64(count as u64);
            let wrong = (0..500).filter(|_| !change_points(&noisy(100.0, count, &mut random), 1.0).is_empty()).count();
            assert!(wrong <= 20, "{count} values: {wrong} of 500");
        }
        assert!((0..100).all(|seed| of(&[(100.0, 180)], seed).is_empty()), "they differ by less than 1.3");
    }

    #[test]
    fn strange_series_are_no_error() {
        assert!(change_points(&[], 1.3).is_empty());
        assert!(change_points(&[1.0; 7], 1.3).is_empty());
        assert!(change_points(&[5.0; 100], 1.0).is_empty());
        // An outage: nothing was answered from then on.
        let outage = [vec![100.0; 20], vec![0.0; 20]].concat();
        assert_eq!(change_points(&outage, 1.3), [20]);
        assert!(change_points(&[f64::NAN; 20], 1.3).len() < 20);
    }
}
