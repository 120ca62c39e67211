//! The latencies of something that is measured in rounds, such as one configuration under one load.
//!
//! Every round has the same weight, because a slow round has fewer requests and would otherwise hardly count. As a
//! result, a few requests of a bad round can determine a percentile. A percentile therefore requires enough samples,
//! and has a confidence interval computed from the variation between rounds.
//!
//! **Invariants**: no I/O, no randomness. A percentile is `None` if fewer than [`ABOVE_MIN`] requests decide it.
//!
//! **Not here**: comparing several of them ([`crate::statistics`], [`crate::statistics::tails`]).

use super::histogram::histogram;
use super::percentiles::{ABOVE_MIN, curve_us};
use super::tenths;
use hdrhistogram::Histogram;
use std::collections::BTreeMap;

/// With fewer rounds, their differences say too little.
const ROUNDS_MIN: usize = 4;
/// Latencies that differ by less than this are one group.
const ALIKE: f64 = 1.01;

/// The distribution of the latencies of one round: groups of about the same latency, the fastest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Round {
    /// The highest latency of a group in ns, and the number of requests that took as long or longer.
    groups: Vec<(u64, u64)>,
}

impl Round {
    /// From ascending latencies in ns, each with its number of requests.
    pub(crate) fn new(latencies: impl Iterator<Item = (u64, u64)>) -> Round {
        let (mut groups, mut begin) = (Vec::<(u64, u64)>::new(), 0.0);
        for (ns, count) in latencies {
            match groups.last_mut().filter(|_| ns as f64 <= begin * ALIKE) {
                Some((highest, counted)) => (*highest, *counted) = (ns, *counted + count),
                None => {
                    groups.push((ns, count));
                    begin = ns as f64;
                }
            }
        }
        let mut slower = 0;
        for (_, count) in groups.iter_mut().rev() {
            slower += *count;
            *count = slower;
        }
        Round { groups }
    }

    /// Number of requests that took about as long as this or longer.
    fn count_from(&self, ns: u64) -> u64 {
        let at = self.groups.partition_point(|(highest, _)| *highest < ns);
        self.groups.get(at).map_or(0, |(_, count)| *count)
    }

    /// The share of requests that took about as long as this or longer.
    pub(crate) fn share_from(&self, ns: u64) -> f64 {
        self.count_from(ns) as f64 / self.count_from(0).max(1) as f64
    }

    /// The latencies in ns, each with its share of the requests.
    pub(crate) fn shares(&self) -> impl Iterator<Item = (u64, f64)> {
        let all = self.count_from(0).max(1) as f64;
        let slower = self.groups.iter().skip(1).map(|(_, count)| *count).chain([0]);
        self.groups.iter().zip(slower).map(move |((ns, count), slower)| (*ns, (count - slower) as f64 / all))
    }
}

/// The latencies in a histogram in ascending order, each with its number of requests. They take much less memory.
pub(crate) fn counts(latencies: &Histogram<u64>) -> Vec<(u64, u64)> {
    latencies.iter_recorded().map(|it| (it.value_iterated_to(), it.count_since_last_iteration())).collect()
}

/// The latencies of all rounds together.
#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    /// In ns.
    weighted: Histogram<u64>,
    /// Number of latencies.
    pub count: u64,
    /// The same round by round.
    pub rounds: Vec<Round>,
}

impl Latencies {
    /// Total weight of a round.
    const ROUND: u128 = 1 << 40;

    /// No latencies yet.
    pub(crate) fn none() -> Latencies {
        Latencies { weighted: histogram(), count: 0, rounds: Vec::new() }
    }

    /// Adds a round with at least one latency.
    pub(crate) fn add(&mut self, round: &Histogram<u64>) {
        self.add_counts(&counts(round));
    }

    /// Adds a round from its [`counts`].
    pub(crate) fn add_counts(&mut self, round: &[(u64, u64)]) {
        let all: u64 = round.iter().map(|(_, count)| count).sum();
        for (ns, count) in round {
            let weight = Self::ROUND * u128::from(*count) / u128::from(all);
            self.weighted.saturating_record_n(*ns, weight as u64);
        }
        self.count += all;
        self.rounds.push(Round::new(round.iter().copied()));
    }

    /// The median in µs.
    pub(crate) fn p50_us(&self) -> f64 {
        us(self.weighted.value_at_quantile(0.5))
    }

    /// The mean in µs.
    pub(crate) fn mean_us(&self) -> f64 {
        tenths(self.weighted.mean() / 1e3)
    }

    /// A percentile in µs; `None` if too few latencies lie above it, or are as high.
    pub(crate) fn percentile_us(&self, quantile: f64) -> Option<f64> {
        let ns = self.weighted.value_at_quantile(quantile);
        // `1 - quantile` is not exact.
        let above = self.count as f64 * (1.0 - quantile) + 1e-6;
        let as_high = self.rounds.iter().map(|round| round.count_from(ns)).sum::<u64>() as f64;
        (above.min(as_high) >= ABOVE_MIN).then(|| us(ns))
    }

    /// The 95 % confidence interval of a percentile, in µs. `None` if there are too few rounds for one.
    ///
    /// The share of slow requests differs from round to round. That gives an interval for the mean share, and the latencies
    /// that belong to its ends (Woodruff's method, on a logarithmic scale because most shares are small).
    pub(crate) fn interval_us(&self, quantile: f64) -> Option<(f64, f64)> {
        let ns = self.weighted.value_at_quantile(quantile);
        let shares: Vec<f64> = self.rounds.iter().map(|round| round.share_from(ns)).collect();
        let (rounds, slower) = (shares.len() as f64, 1.0 - quantile);
        let mean = shares.iter().sum::<f64>() / rounds;
        if shares.len() < ROUNDS_MIN || mean <= 0.0 {
            return None;
        }
        let variance = shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>() / (rounds - 1.0);
        let factor = (deviations(rounds - 1.0) * (variance / rounds).sqrt() / mean).exp();
        let at = |slower: f64| us(self.weighted.value_at_quantile(1.0 - slower.min(1.0)));
        Some((at(slower * factor), at(slower / factor)))
    }

    /// The curve of all percentiles ([`curve_us`]).
    pub(crate) fn curve_us(&self) -> BTreeMap<String, f64> {
        let mut curve = curve_us(&self.weighted, self.count);
        let exists = |name: &str| name.parse().is_ok_and(|it: f64| self.percentile_us(it / 100.0).is_some());
        curve.retain(|name, _| exists(name));
        curve
    }

    /// The highest latency in µs.
    pub(crate) fn max_us(&self) -> f64 {
        us(self.weighted.max())
    }
}

fn us(ns: u64) -> f64 {
    tenths(ns as f64 / 1e3)
}

/// How many standard errors a mean lies from the true value at most, in 95 % of all cases: Student's distribution with these
/// degrees of freedom, by Fisher's expansion. It is exact to 1 % from three on.
fn deviations(freedom: f64) -> f64 {
    const NORMAL: f64 = 1.96;
    let power = |n: i32| NORMAL.powi(n);
    let first = (power(3) + NORMAL) / 4.0;
    let second = (5.0 * power(5) + 16.0 * power(3) + 3.0 * NORMAL) / 96.0;
    let third = (3.0 * power(7) + 19.0 * power(5) + 17.0 * power(3) - 15.0 * NORMAL) / 384.0;
    NORMAL + first / freedom + second / freedom.powi(2) + third / freedom.powi(3)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};

    /// A round of requests with these latencies in µs, each with its number.
    fn round(latencies_us: &[(u64, u64)]) -> Histogram<u64> {
        let mut round = histogram();
        latencies_us.iter().for_each(|(us, count)| round.record_n(us * 1000, *count).unwrap());
        round
    }

    fn all(rounds: &[Histogram<u64>]) -> Latencies {
        let mut all = Latencies::none();
        rounds.iter().for_each(|round| all.add(round));
        all
    }

    #[test]
    fn every_round_has_the_same_weight() {
        let both = all(&[round(&[(100, 989)]), round(&[(5000, 10)])]);
        assert_eq!((both.p50_us().round(), both.percentile_us(0.9).unwrap().round()), (100.0, 5001.0));
        assert_eq!((both.count, both.percentile_us(0.99), both.max_us().round()), (999, None, 5001.0));
        assert!((2540.0..2560.0).contains(&both.mean_us()), "{}", both.mean_us());
    }

    #[test]
    fn a_few_requests_of_a_bad_round_are_no_percentile() {
        let good = round(&[(100, 2000)]);
        let mut rounds = vec![good; 9];
        rounds.push(round(&[(100, 38), (90_000, 5)]));
        let few = all(&rounds);
        assert!(few.percentile_us(0.95).is_some() && few.percentile_us(0.99).is_none(), "five requests are the p99");
        assert_eq!(few.curve_us().keys().next_back().map(String::as_str), Some("98"));
        rounds.push(round(&[(100, 380), (90_000, 50)]));
        assert!(all(&rounds).percentile_us(0.99) > Some(89_000.0));
    }

    #[test]
    fn the_interval_shows_how_much_the_rounds_differ() {
        let usual = round(&[(100, 980), (200, 20)]);
        let (low, high) = all(&vec![usual.clone(); 10]).interval_us(0.99).unwrap();
        assert_eq!((low.round(), high.round()), (200.0, 200.0));
        let mut rounds = vec![usual; 9];
        rounds.push(round(&[(100, 880), (60_000, 120)]));
        let one_stall = all(&rounds);
        assert!(one_stall.percentile_us(0.99) > Some(59_000.0));
        let (low, high) = one_stall.interval_us(0.99).unwrap();
        assert!(low < 201.0 && high > 59_000.0, "another run may have no stall: {low} to {high}");
        assert_eq!(all(&rounds[..3]).interval_us(0.99), None);
        for (freedom, known) in [(3.0, 3.182), (9.0, 2.262), (60.0, 2.0)] {
            assert!((deviations(freedom) / known - 1.0_f64).abs() < 0.01, "from printed tables");
        }
    }

    #[test]
    fn the_interval_has_the_true_percentile_in_most_runs() {
        let mut random = SmallRng::seed_from_u64(4);
        // A write takes about 100 µs. In each round, the disk stalls up to four times, and delays four writes by up to 20 ms.
        let mut one = || {
            let mut latencies = histogram();
            (0..400).for_each(|_| latencies.record(random.random_range(90_000..110_000)).unwrap());
            let delayed = 4 * random.random_range(0..=4);
            (0..delayed).for_each(|_| latencies.record(random.random_range(1_000_000..20_000_000)).unwrap());
            latencies
        };
        // 1.94 % of the writes are delayed, by 1 to 20 ms.
        let truth_us = 20_000.0 - 19_000.0 * 0.01 / 0.0194;
        let mut is_inside = || {
            let (low, high) =
                all(&std::iter::repeat_with(&mut one).take(10).collect::<Vec<_>>()).interval_us(0.99).unwrap();
            (low..=high).contains(&truth_us)
        };
        let inside = (0..100).filter(|_| is_inside()).count();
        assert!(inside >= 90, "{inside} of 100 intervals have {truth_us} us");
    }
}
