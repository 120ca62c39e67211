//! The latencies of something that is measured in rounds, such as one configuration under one load.
//!
//! Every round has the same weight, because a slow round has fewer requests and would otherwise hardly count. As a
//! result, a few requests of a bad round can determine a percentile. A percentile therefore requires enough samples,
//! and has a confidence interval computed from the variation between rounds.
//!
//! **Invariants**: no I/O, no randomness. A percentile is `None` if fewer than [`ABOVE_MIN`] requests decide it.
//!
//! **Not here**: comparing several of them ([`crate::statistics`]).

use super::percentiles::{ABOVE_MIN, curve_of};
use super::{median, tenths};
use hdrhistogram::Histogram;
use std::collections::BTreeMap;

/// With fewer rounds, their differences say too little.
const ROUNDS_MIN: usize = 4;

#[derive(Clone, Debug, Default)]
pub struct Distribution {
    /// In ascending order.
    buckets: Vec<Bucket>,
    median_ns: u64,
}

/// A latency, with the number and the total time of the requests that took at least as long.
#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    ns: u64,
    count: u64,
    total_ns: f64,
}

impl Distribution {
    /// From the [`counts`] of at least one request.
    pub fn new(counts: &[(u64, u64)]) -> Distribution {
        let mut buckets = Vec::with_capacity(counts.len());
        let mut tail = Bucket::default();
        for &(ns, count) in counts.iter().rev() {
            tail.ns = ns;
            tail.count += count;
            tail.total_ns += ns as f64 * count as f64;
            buckets.push(tail);
        }
        buckets.reverse();

        let mut distribution = Distribution { buckets, median_ns: 0 };
        distribution.median_ns = distribution.quantile_ns(0.5);
        distribution
    }

    fn at_least(&self, ns: u64) -> Bucket {
        self.buckets.get(self.buckets.partition_point(|bucket| bucket.ns < ns)).copied().unwrap_or_default()
    }

    fn counts(&self) -> impl Iterator<Item = (u64, u64)> {
        let above = self.buckets.iter().skip(1).map(|bucket| bucket.count).chain([0]);
        self.buckets.iter().zip(above).map(|(bucket, above)| (bucket.ns, bucket.count - above))
    }

    pub fn len(&self) -> u64 {
        self.buckets[0].count
    }

    pub fn quantile_ns(&self, quantile: f64) -> u64 {
        let above = self.len() - (self.len() as f64 * quantile).ceil() as u64;
        self.buckets[self.buckets.partition_point(|bucket| bucket.count > above).saturating_sub(1)].ns
    }

    /// The share of the latencies that are at least `ns`.
    fn share_from(&self, ns: u64, weight: Weight) -> f64 {
        let Bucket { count, total_ns, .. } = self.at_least(ns);
        match weight {
            Weight::Count => count as f64 / self.len() as f64,
            Weight::Duration => {
                (total_ns - count as f64 * ns.saturating_sub(self.median_ns) as f64) / self.buckets[0].total_ns.max(1.0)
            }
        }
    }

    fn mean_ns(&self, weight: Weight) -> f64 {
        let wait = |(ns, count): (u64, u64)| {
            let usual = ns.min(self.median_ns) as f64;
            let ns = ns as f64;
            count as f64 * ((ns * ns - usual * usual) / 2.0 + usual * ns)
        };
        match weight {
            Weight::Count => self.buckets[0].total_ns / self.len() as f64,
            Weight::Duration => self.counts().map(wait).sum::<f64>() / self.buckets[0].total_ns.max(1.0),
        }
    }
}

/// How much a request counts.
#[derive(Clone, Copy, Debug)]
pub enum Weight {
    /// Once. In an open loop, this is what a request that arrives at a random time experiences.
    Count,
    /// In proportion to its latency, which corrects a closed loop for coordinated omission. A request that arrives
    /// during a slow one is assumed to wait for the rest of it and then to take the median, but no longer than the slow
    /// one in total.
    Duration,
}

pub fn p99_and_mean_us(rounds: &[Distribution], weight: Weight) -> (f64, f64) {
    let mean_ns = rounds.iter().map(|round| round.mean_ns(weight)).sum::<f64>() / rounds.len() as f64;
    (us(quantile_ns(rounds, 0.99, weight)), tenths(mean_ns / 1e3))
}

/// The corrected p99 of a mix of operations in µs; `None` without latencies. Each operation is corrected against its
/// own median and keeps its share of the requests, so that one that is always slow does not count as a stall.
pub fn corrected_p99_us<'a>(operations: impl IntoIterator<Item = &'a Histogram<u64>>) -> Option<f64> {
    let measured = operations.into_iter().filter(|latencies| !latencies.is_empty());
    let parts: Vec<Distribution> = measured.map(|latencies| Distribution::new(&counts(latencies))).collect();
    if parts.is_empty() {
        return None;
    }
    Some(us(mixture_quantile_ns(&parts, |part| part.len() as f64, 0.99, Weight::Duration)))
}

fn quantile_ns(rounds: &[Distribution], quantile: f64, weight: Weight) -> u64 {
    mixture_quantile_ns(rounds, |_| 1.0, quantile, weight)
}

/// A quantile of a mixture in which each part counts in proportion to its `size`, by bisection.
fn mixture_quantile_ns(parts: &[Distribution], size: fn(&Distribution) -> f64, quantile: f64, weight: Weight) -> u64 {
    // `1 - quantile` is not exact.
    let allowed = (1.0 - quantile + 1e-12) * parts.iter().map(size).sum::<f64>();

    let mut low = 0;
    let mut high = max_ns(parts);
    while low < high {
        let middle = low.midpoint(high);
        let above: f64 = parts.iter().map(|part| size(part) * part.share_from(middle + 1, weight)).sum();
        if above <= allowed {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    low
}

fn max_ns(rounds: &[Distribution]) -> u64 {
    rounds.iter().map(|round| round.quantile_ns(1.0)).max().unwrap_or(0)
}

/// The latencies in a histogram in ascending order, each with its number of requests. They take much less memory.
pub fn counts(latencies: &Histogram<u64>) -> Vec<(u64, u64)> {
    latencies.iter_recorded().map(|step| (step.value_iterated_to(), step.count_since_last_iteration())).collect()
}

/// The latencies of all rounds together.
#[derive(Clone, Debug, Default)]
pub struct Latencies {
    pub count: u64,
    pub rounds: Vec<Distribution>,
}

impl Latencies {
    pub fn pooled<'a>(rounds: impl Iterator<Item = &'a Distribution>) -> Latencies {
        let mut latencies = Latencies::default();
        for round in rounds {
            latencies.push(round.clone());
        }
        latencies
    }

    /// Adds a round with at least one latency.
    pub fn add(&mut self, round: &Histogram<u64>) {
        self.push(Distribution::new(&counts(round)));
    }

    pub fn push(&mut self, round: Distribution) {
        self.count += round.len();
        self.rounds.push(round);
    }

    fn quantile_ns(&self, quantile: f64) -> u64 {
        quantile_ns(&self.rounds, quantile, Weight::Count)
    }

    pub fn p50_us(&self) -> f64 {
        us(self.quantile_ns(0.5))
    }

    pub fn mean_us(&self) -> f64 {
        p99_and_mean_us(&self.rounds, Weight::Count).1
    }

    /// A percentile in µs; `None` if too few latencies lie above it, or are about as high.
    pub fn percentile_us(&self, quantile: f64) -> Option<f64> {
        self.percentile_ns(quantile).map(us)
    }

    fn percentile_ns(&self, quantile: f64) -> Option<u64> {
        let ns = self.quantile_ns(quantile);
        let above = self.count as f64 * (1.0 - quantile) + 1e-6;
        let as_high = self.rounds.iter().map(|round| round.at_least(ns - ns / 100).count).sum::<u64>() as f64;
        (above.min(as_high) >= ABOVE_MIN).then_some(ns)
    }

    /// The 95 % confidence interval of a percentile, in µs. `None` if there are too few rounds for one.
    ///
    /// The share of slow requests differs from round to round. That gives an interval for the mean share, and the
    /// latencies that belong to its ends (Woodruff's method, on a logarithmic scale because most shares are small).
    /// That method fails if a few rounds hold the whole tail, so the interval is extended at both ends. It reaches down
    /// to the lower quartile of the rounds, because the next run may have no stall. It reaches up to what a slower
    /// round than the measured ones would show, given how much their medians vary.
    pub fn interval_us(&self, quantile: f64) -> Option<(f64, f64)> {
        if self.rounds.len() < ROUNDS_MIN {
            return None;
        }

        let rounds = self.rounds.len() as f64;
        let errors = deviations(rounds - 1.0) / rounds.sqrt();
        let slower = 1.0 - quantile;

        let ns = self.quantile_ns(quantile);
        let (share, deviation) = mean_and_deviation(&self.per_round(|round| round.share_from(ns, Weight::Count)));
        let factor = (errors * deviation / share).exp();
        let tail_ns = |slower: f64| self.quantile_ns((1.0 - slower).max(1e-9));
        let woodruff_low = tail_ns(slower * factor);
        let woodruff_high = tail_ns(slower / factor);

        let mut by_round = self.per_round(|round| round.quantile_ns(quantile) as f64);
        by_round.sort_by(f64::total_cmp);
        let quartile_ns = by_round[by_round.len() / 4] as u64;
        let typical_ns = median(by_round);
        let (_, spread) = mean_and_deviation(&self.per_round(|round| (round.median_ns.max(1) as f64).ln()));

        // Tukey's approximation of the normal quantile, and then the upper tolerance bound of a normal sample.
        let normal = 4.91 * (quantile.powf(0.14) - slower.powf(0.14));
        let upper = normal + errors * (1.0 + normal * normal / 2.0).sqrt();
        let low = (typical_ns * (-errors * spread).exp()) as u64;
        let high = (typical_ns * (upper * spread).exp()) as u64;

        Some((us(woodruff_low.min(low).min(quartile_ns)), us(woodruff_high.max(high))))
    }

    fn per_round(&self, metric: impl Fn(&Distribution) -> f64) -> Vec<f64> {
        self.rounds.iter().map(metric).collect()
    }

    /// The curve of all percentiles ([`super::percentiles`]).
    pub fn curve_us(&self) -> BTreeMap<String, f64> {
        curve_of(self.count, |quantile| self.percentile_ns(quantile))
    }

    /// The same with another weight for each request. It reaches at least the p99.
    pub fn weighted_curve_us(&self, weight: Weight) -> BTreeMap<String, f64> {
        curve_of(self.count.max(1_000), |quantile| Some(quantile_ns(&self.rounds, quantile, weight)))
    }

    pub fn max_us(&self) -> f64 {
        us(max_ns(&self.rounds))
    }
}

fn mean_and_deviation(values: &[f64]) -> (f64, f64) {
    let mean = values.iter().sum::<f64>() / values.len() as f64;
    let variance = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (values.len() - 1) as f64;
    (mean, variance.sqrt())
}

fn us(ns: u64) -> f64 {
    tenths(ns as f64 / 1e3)
}

/// How many standard errors a mean lies from the true value at most, in 95 % of all cases: Student's distribution with
/// these degrees of freedom, by Fisher's expansion. It is exact to 1 % from three on.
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
    use crate::statistics::histogram::histogram;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// A round of requests with these latencies in µs, each with its number.
    fn round(latencies_us: &[(u64, u64)]) -> Histogram<u64> {
        let mut round = histogram();
        for (us, count) in latencies_us.iter() {
            round.record_n(us * 1000, *count).unwrap();
        }
        round
    }

    fn all(rounds: &[Histogram<u64>]) -> Latencies {
        let mut all = Latencies::default();
        for round in rounds.iter() {
            all.add(round);
        }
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
    fn a_freeze_counts_by_its_duration() {
        let frozen = all(&[round(&[(1_000, 750), (250_000, 1)])]);
        let in_ms = |weight| <[f64; 2]>::from(p99_and_mean_us(&frozen.rounds, weight)).map(|us| (us / 1e3).round());
        assert_eq!([in_ms(Weight::Count), in_ms(Weight::Duration)], [[1.0, 1.0], [241.0, 32.0]]);
    }

    #[test]
    fn the_interval_does_not_rest_on_one_stall() {
        let mut rounds = vec![round(&[(1_000, 2_000)]); 5];
        rounds.push(round(&(2..900).map(|ms| (ms * 1_000, 1)).chain([(1_000, 1_100)]).collect::<Vec<_>>()));
        let (low, high) = all(&rounds).interval_us(0.999).unwrap();
        assert!(low < 1_001.0, "{low} to {high}");
        assert!(high > 890_000.0, "{low} to {high}");
    }

    #[test]
    fn a_few_requests_of_a_bad_round_are_no_percentile() {
        let good = round(&[(100, 2000)]);
        let mut rounds = vec![good; 9];
        rounds.push(round(&[(100, 38), (90_000, 5)]));
        let few = all(&rounds);
        assert!(few.percentile_us(0.95).is_some(), "five requests are the p99");
        assert!(few.percentile_us(0.99).is_none(), "five requests are the p99");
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
        assert!(low < 201.0, "another run may have no stall: {low} to {high}");
        assert!(high > 59_000.0, "another run may have no stall: {low} to {high}");
        assert_eq!(all(&rounds[..3]).interval_us(0.99), None);
        for (freedom, known) in [(3.0, 3.182), (9.0, 2.262), (60.0, 2.0)] {
            assert!((deviations(freedom) / known - 1.0_f64).abs() < 0.01, "from printed tables");
        }
    }

    #[test]
    fn the_interval_has_the_true_percentile_in_most_runs() {
        let mut random = SmallRng::seed_from_u64(4);
        // A write takes about 100 µs. In each round, the disk stalls up to four times, and delays four writes by up to
        // 20 ms.
        let mut one = || {
            let mut latencies = histogram();
            for _ in 0..400 {
                latencies.record(random.random_range(90_000..110_000)).unwrap();
            }
            let delayed = 4 * random.random_range(0..=4);
            for _ in 0..delayed {
                latencies.record(random.random_range(1_000_000..20_000_000)).unwrap();
            }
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
