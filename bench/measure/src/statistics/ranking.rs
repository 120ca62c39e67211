//! Determines which of several candidates is the fastest, and with what confidence.
//!
//! Every candidate is measured once per round, and two candidates are compared within rounds, so a temporary slowdown
//! of the machine affects both. Their ratio and its confidence interval come from the signed ranks of these pairs
//! (Hodges-Lehmann). This assumes only that the differences between equal candidates are symmetric around zero. An
//! outlier round has little weight. While there are too few rounds for this method, [`super::few_rounds`] provides the
//! interval.
//!
//! **Invariants**: no I/O, no randomness. The family-wise error rate, which is the probability that one candidate wins
//! although another is as fast, is at most [`ERROR`], however many candidates are compared.
//!
//! **Not here**: measuring, formatting; tail latency ([`super::latencies`]).

use super::few_rounds::{FewRounds, student};
use super::median;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The chance of a false winner in one comparison.
const ERROR: f64 = 0.05;
/// The exact distribution of signed ranks takes cubic time. Beyond this number of rounds, the normal distribution
/// approximates it.
const EXACT_ROUNDS_MAX: usize = 100;

/// How many times as long one candidate takes as another.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Ratio {
    pub ratio: f64,
    /// The confidence interval; `None` if there are too few rounds for one.
    pub interval: Option<(f64, f64)>,
}

impl Ratio {
    /// True if the first candidate is slower than the second. False if the rounds cannot tell them apart.
    pub fn is_slower(&self) -> bool {
        self.interval.is_some_and(|(low, _)| low > 1.0)
    }

    /// For a table, such as `1.02 (0.87-1.12)`.
    pub fn with_interval(&self, dash: char) -> String {
        let ends = self.interval.map(|(low, high)| format!(" ({low:.2}{dash}{high:.2})"));
        format!("{:.2}{}", self.ratio, ends.unwrap_or_default())
    }
}

/// A participant in a comparison of times.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// False if it must not win.
    pub may_win: bool,
    /// Its time over all rounds.
    pub time: f64,
    /// Its time in each round.
    pub rounds: &'a [f64],
}

#[derive(Clone, Debug, PartialEq)]
pub struct Ranking {
    /// The candidate that is faster than any other in the same rounds. If that goes round in a circle, one of the
    /// circle.
    pub best: usize,
    /// Each candidate compared with the best one.
    pub ratios: Vec<Ratio>,
}

/// Compares candidates that were measured in the same rounds. `None` if there are no rounds, or if none of them may
/// win.
pub fn rank(candidates: &[Candidate<'_>]) -> Option<Ranking> {
    let eligible: Vec<usize> =
        (0..candidates.len()).filter(|at| candidates[*at].may_win && !candidates[*at].rounds.is_empty()).collect();
    let mut best = eligible.iter().copied().min_by(|a, b| candidates[*a].time.total_cmp(&candidates[*b].time))?;

    let mut beaten = Vec::new();
    loop {
        let ratios: Vec<Ratio> = compare(candidates, best, ERROR).collect();
        // The lowest time over all rounds can belong to one that is slower in most of them.
        let faster = eligible.iter().copied().filter(|at| ratios[*at].ratio < 1.0 && !beaten.contains(at));
        let Some(next) = faster.min_by(|a, b| ratios[*a].ratio.total_cmp(&ratios[*b].ratio)) else {
            return Some(Ranking { best, ratios });
        };
        beaten.push(best);
        best = next;
    }
}

/// Compares each candidate with this one, in the rounds that both have completed. `error` is the family-wise error
/// rate.
pub fn compare(candidates: &[Candidate<'_>], to: usize, error: f64) -> impl Iterator<Item = Ratio> {
    let eligible = || candidates.iter().filter(|candidate| candidate.may_win).map(|candidate| candidate.rounds);
    let to = candidates[to].rounds;
    // Each candidate can become a false winner, and the chances add up.
    let error = error / eligible().count().max(2) as f64;

    let test_for = move |&rounds: &usize| {
        let skip = ranks_to_skip(rounds, error);
        if skip.is_some() {
            return (skip, None);
        }
        let times: Vec<_> = eligible().filter_map(|times| times.get(..rounds)).collect();
        (None, FewRounds::of(&times, error))
    };

    // The test depends only on the number of rounds, so it is cached.
    let mut tests = BTreeMap::new();
    candidates.iter().map(move |candidate| {
        let rounds = candidate.rounds.len().min(to.len());
        let (skip, few) = *tests.entry(rounds).or_insert_with_key(test_for);
        ratio(&candidate.rounds[..rounds], &to[..rounds], skip, few)
    })
}

/// The ratio of two series of equal length. `skip` is the result of [`ranks_to_skip`]. If that is `None`, `few`
/// decides.
fn ratio(times: &[f64], to: &[f64], skip: Option<usize>, few: Option<FewRounds>) -> Ratio {
    assert_eq!(times.len(), to.len(), "every round measures everything");

    let logs: Vec<f64> = times.iter().zip(to).map(|(a, b)| (a / b).ln()).collect();
    let pairs = (0..logs.len()).flat_map(|i| (i..logs.len()).map(move |j| (i, j)));
    let mut means: Vec<f64> = pairs.map(|(i, j)| (logs[i] + logs[j]) / 2.0).collect();
    means.sort_unstable_by(f64::total_cmp);

    let by_ranks = skip.map(|skip| (means[skip], means[means.len() - 1 - skip]));
    let middle = median(means);
    let margin = few.map(|few| few.margin(times, to));
    let interval = by_ranks.or(margin.map(|margin| (middle - margin, middle + margin)));
    Ratio { ratio: middle.exp(), interval: interval.map(|(low, high)| (low.exp(), high.exp())) }
}

/// The number of pair means to skip at each end of the sorted list, so that the true value lies below the next one
/// with a chance of at most `error`. `None` if even the lowest one is too high for that: there are too few rounds.
///
/// That chance is the distribution of Wilcoxon's signed-rank sum. Each rank from 1 to `rounds` is in the sum or not,
/// with equal chances.
fn ranks_to_skip(rounds: usize, error: f64) -> Option<usize> {
    if rounds > EXACT_ROUNDS_MAX {
        let pairs = (rounds * (rounds + 1) / 2) as f64;
        let deviation = (pairs * (2 * rounds + 1) as f64 / 12.0).sqrt();
        return Some((pairs / 2.0 - 0.5 - student(error, usize::MAX) * deviation) as usize);
    }

    let mut chance = vec![0.0; rounds * (rounds + 1) / 4 + 1];
    chance[0] = 1.0;
    for rank in 1..=rounds {
        for sum in (0..chance.len()).rev() {
            let with_rank = if sum >= rank { chance[sum - rank] } else { 0.0 };
            chance[sum] = (chance[sum] + with_rank) / 2.0;
        }
    }

    let cumulative = chance.iter().scan(0.0, |total, chance| {
        *total += chance;
        Some(*total)
    });
    cumulative.take_while(|total| *total <= error).count().checked_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    fn candidate<'a>((may_win, rounds): &(bool, &'a [f64])) -> Candidate<'a> {
        Candidate { may_win: *may_win, time: median(rounds.to_vec()), rounds }
    }

    #[test]
    fn the_signed_rank_distribution_is_exact() {
        // From printed tables: the critical sums for 5 % in both tails are 0, 2, 8 and 52.
        for (rounds, sum) in [(6, 0), (7, 2), (10, 8), (20, 52)] {
            assert_eq!(ranks_to_skip(rounds, 0.025), Some(sum), "{rounds} rounds");
        }
        assert_eq!((ranks_to_skip(5, 0.025), ranks_to_skip(5, 1.0 / 32.0)), (None, Some(0)));
    }

    #[test]
    fn the_ratio_has_an_interval_if_there_are_enough_rounds() {
        let rank = |candidates: &[(bool, &[f64])]| rank(&candidates.iter().map(candidate).collect::<Vec<_>>());
        let to: Vec<f64> = (1..=10).map(|round| f64::from(round) * 100.0).collect();
        let slower: Vec<f64> = to.iter().map(|time| time * 1.25).collect();
        let Ranking { best, ratios } = rank(&[(true, &slower), (true, &to)]).unwrap();
        assert!(best == 1);
        assert!(!ratios[1].is_slower());
        assert!(ratios[0].is_slower());
        let (low, high) = ratios[0].interval.unwrap();
        assert!([ratios[0].ratio, low, high].iter().all(|ratio| (ratio - 1.25).abs() < 1e-9), "the drift is gone");
        let few = rank(&[(true, &slower[..3]), (true, &to[..3])]).unwrap();
        assert!(few.ratios[0].is_slower(), "all three rounds say the same: {few:?}");
        assert!(!few.ratios[1].is_slower(), "all three rounds say the same: {few:?}");
        let one = rank(&[(true, &slower[..1]), (true, &to[..1])]).unwrap();
        assert!(one.ratios[0].interval.is_none());
        assert!(!one.ratios[0].is_slower());
        // The one with the lower median over all rounds can be slower in most of them.
        let [mut often_faster, steady] = [to.clone(), to.iter().map(|time| time * 1.02).collect::<Vec<f64>>()];
        for time in &mut often_faster[4..6] {
            *time *= 3.0;
        }
        let Ranking { best, ratios } = rank(&[(true, &steady), (true, &often_faster)]).unwrap();
        assert!(median(often_faster) > median(steady), "{ratios:?}");
        assert!(best == 1, "{ratios:?}");
        assert!(ratios[0].ratio > 1.0, "{ratios:?}");
        let unsafe_one = rank(&[(false, &to), (true, &slower)]).unwrap();
        assert_eq!((unsafe_one.best, rank(&[(false, &to)]), rank(&[])), (1, None, None));
    }

    /// Times of candidates with these true speeds. The machine drifts from round to round, every measurement has noise,
    /// and some are disturbed and take up to four times as long.
    fn simulate(speeds: &[f64], rounds: usize, disturbed: f64, random: &mut SmallRng) -> Vec<Vec<f64>> {
        let mut times = vec![Vec::new(); speeds.len()];
        for _ in 0..rounds {
            let drift = random.random_range(0.7..1.4);
            for (speed, times) in speeds.iter().zip(&mut times) {
                let noise = (0..3).map(|_| random.random_range(-0.05..0.05)).sum::<f64>();
                let disturbance = if random.random_bool(disturbed) { random.random_range(1.0..4.0) } else { 1.0 };
                times.push(speed * drift * (1.0 + noise) * disturbance);
            }
        }
        times
    }

    /// The share of comparisons in which `is_so` holds for the candidates that are not called slower.
    fn share(speeds: &[f64], rounds: usize, disturbed: f64, is_so: impl Fn(&[usize]) -> bool) -> f64 {
        const RUNS: usize = 2000;
        let mut random = SmallRng::seed_from_u64(7);
        let mut compare = || {
            let times = simulate(speeds, rounds, disturbed, &mut random);
            let candidates: Vec<Candidate<'_>> = times.iter().map(|times| candidate(&(true, times))).collect();
            let ranking = rank(&candidates).unwrap();
            (0..speeds.len()).filter(|at| !ranking.ratios[*at].is_slower()).collect::<Vec<usize>>()
        };
        (0..RUNS).filter(|_| is_so(&compare())).count() as f64 / RUNS as f64
    }

    #[test]
    #[ignore = "slow; `.ci/full scale` runs it"]
    fn a_false_winner_is_rare() {
        for rounds in [2, 3, 4, 6, 10, 20] {
            for speeds in [&[1.0; 2][..], &[1.0; 6], &[1.0; 20], &[1.0, 1.0, 1.01, 1.02, 1.05, 1.3]] {
                // The first one is the fastest or as fast as any.
                let wrong = share(speeds, rounds, 0.1, |fastest| !fastest.contains(&0) || fastest.len() == 1);
                // The share itself is accurate to a hundredth.
                assert!(wrong <= ERROR + 0.01, "{speeds:?}, {rounds} rounds: {wrong}");
            }
        }
    }

    #[test]
    fn few_rounds_seldom_call_an_equal_candidate_slower() {
        for (candidates, rounds) in [(2, 2), (6, 2), (6, 5), (20, 2), (20, 4)] {
            let wrong = share(&vec![1.0; candidates], rounds, 0.02, |fastest| fastest.len() < candidates);
            assert!(wrong <= 0.12, "{candidates} candidates, {rounds} rounds: {wrong}");
        }
        let found = share(&[1.0, 1.5, 1.5, 1.5, 1.5, 1.5], 3, 0.02, |fastest| fastest == [0]);
        assert!(found > 0.6, "{found}");
    }

    #[test]
    fn real_differences_are_found() {
        let found = share(&[1.0, 1.2, 1.2, 1.2, 1.2, 1.2], 10, 0.02, |fastest| fastest == [0]);
        assert!(found > 0.75, "{found}");
    }

    #[test]
    fn the_normal_approximation_continues_the_exact_critical_values() {
        // The exact value for 101 rounds is 1,997.
        assert_eq!([100, 101].map(|rounds| ranks_to_skip(rounds, 0.025).unwrap()), [1_955, 1_995]);
    }
}
