//! Determines which of several candidates has the lowest tail latency, and with what confidence.
//!
//! Two candidates can have the same median while one of them occasionally stalls for 60 ms. Such stalls are rare, so
//! most rounds have none and the per-round percentiles hardly differ. Each round therefore records which candidate had
//! more of the slowest 1 % of their pooled requests. The rounds are ranked by how much slower than usual these requests
//! were, and a Wilcoxon signed-rank test decides. A round with a stall has the most weight, but one without a stall
//! still counts.
//!
//! **Invariants**: no I/O, no randomness. The probability that one candidate alone is reported to have the shortest
//! tail although another is as good is at most [`ERROR`], however many candidates are compared. This assumes only that
//! the rounds of equal candidates are exchangeable.
//!
//! **Not here**: typical latency ([`crate::statistics`]);
//! the confidence interval of a percentile ([`crate::statistics::latencies`]).

use super::latencies::Round;
use super::{ERROR, ranks_to_skip};

/// The tail is the slowest hundredth of the requests.
pub(crate) const TAIL: f64 = 0.99;

/// A participant in a comparison of tails.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tail<'a> {
    /// False if it must not win.
    pub may_win: bool,
    /// Its p99 over all rounds; `None` if there are too few requests for one.
    pub p99_us: Option<f64>,
    /// Its latencies in each round.
    pub rounds: &'a [Round],
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shortest {
    /// The candidate with the lowest p99.
    pub best: usize,
    /// Those that may win too, and that the rounds cannot tell from it.
    pub as_good: Vec<usize>,
}

/// Compares candidates that were measured in the same rounds. `None` unless at least two that may win have enough requests.
pub(crate) fn shortest(tails: &[Tail<'_>]) -> Option<Shortest> {
    let able = tails.iter().enumerate().filter(|(_, tail)| tail.may_win);
    let able: Vec<(usize, f64)> = able.filter_map(|(at, tail)| Some((at, tail.p99_us?))).collect();
    let (best, _) = able.iter().copied().min_by(|a, b| a.1.total_cmp(&b.1)).filter(|_| able.len() > 1)?;
    let is_as_good = |at: &usize| *at != best && !is_longer(tails[*at].rounds, tails[best].rounds, able.len());
    Some(Shortest { best, as_good: able.iter().map(|(at, _)| *at).filter(is_as_good).collect() })
}

/// True if the rounds show that one of `candidates` has more slow requests than another one.
pub(crate) fn is_longer(rounds: &[Round], than: &[Round], candidates: usize) -> bool {
    is_longer_at(TAIL, rounds, than, candidates)
}

/// The same for the requests above this quantile.
pub(crate) fn is_longer_at(quantile: f64, rounds: &[Round], than: &[Round], candidates: usize) -> bool {
    assert_eq!(rounds.len(), than.len(), "every round measures everything");
    let ask = |(one, other): (&Round, &Round)| {
        // Both are the same if the two had each other's round. So they take no side.
        let [slow, usual] = [1.0 - quantile, 0.5].map(|slower| slower_ns([one, other].into_iter(), slower));
        let more = one.share_from(slow) - other.share_from(slow);
        (more != 0.0).then(|| (slow as f64 / usual.max(1) as f64, more > 0.0))
    };
    let mut answers: Vec<(f64, bool)> = rounds.iter().zip(than).filter_map(ask).collect();
    answers.sort_by(|a, b| a.0.total_cmp(&b.0));
    let against: usize = (1..).zip(&answers).filter(|(_, (_, has_more))| !has_more).map(|(rank, _)| rank).sum();
    // Each candidate can become a false winner, and the chances add up.
    ranks_to_skip(answers.len(), ERROR / candidates.max(2) as f64).is_some_and(|most| against <= most)
}

/// The latency that this share of the requests had or exceeded, if every round has the same weight.
fn slower_ns<'a>(rounds: impl Iterator<Item = &'a Round>, slower: f64) -> u64 {
    let (mut count, mut shares) = (0.0, Vec::new());
    for round in rounds {
        count += 1.0;
        shares.extend(round.shares());
    }
    shares.sort_by_key(|share| std::cmp::Reverse(share.0));
    let mut found = 0.0;
    let at = shares.iter().find(|(_, share)| {
        found += share;
        found >= slower * count
    });
    at.map_or(0, |(ns, _)| *ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};

    /// A simulated disk: how often it stalls in a round, and for how many ms at most.
    #[derive(Clone, Copy)]
    struct Disk {
        stalls: f64,
        ms: u64,
    }

    impl Disk {
        /// A round with 200 writes, one every 5 ms. The machine is slower in some rounds, for all disks.
        fn round(self, machine: u64, random: &mut SmallRng) -> Round {
            let mut latencies: Vec<u64> = (0..200).map(|_| random.random_range(90..130) * machine).collect();
            if random.random_bool(self.stalls) {
                // The writes that are due during the stall wait for its end.
                let ms = random.random_range(self.ms / 2..=self.ms);
                let left = (0..ms).step_by(5).map(|due| (ms - due) * 1_000_000);
                latencies.iter_mut().zip(left).for_each(|(latency, left)| *latency += left);
            }
            latencies.sort_unstable();
            Round::new(latencies.into_iter().map(|ns| (ns, 1)))
        }
    }

    fn simulate(disks: &[Disk], rounds: usize, random: &mut SmallRng) -> Vec<Vec<Round>> {
        let mut measured = vec![Vec::new(); disks.len()];
        for _ in 0..rounds {
            let machine = random.random_range(800..1_300);
            disks.iter().zip(&mut measured).for_each(|(disk, rounds)| rounds.push(disk.round(machine, random)));
        }
        measured
    }

    fn compare(measured: &[Vec<Round>]) -> Shortest {
        let p99_us = |rounds: &[Round]| Some(slower_ns(rounds.iter(), 1.0 - TAIL) as f64 / 1e3);
        let tails = measured.iter().map(|rounds| Tail { may_win: true, p99_us: p99_us(rounds), rounds });
        shortest(&tails.collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn a_disk_that_stalls_is_not_as_good_as_one_that_does_not() {
        let mut random = SmallRng::seed_from_u64(2);
        let [steady, stalling] = [0.0, 0.9].map(|stalls| Disk { stalls, ms: 60 });
        let measured = simulate(&[stalling, steady, steady], 12, &mut random);
        let found = compare(&measured);
        assert!(found.best != 0 && !found.as_good.contains(&0), "{found:?}");
        assert!(!is_longer(&measured[1], &measured[0], 2) && is_longer(&measured[0], &measured[1], 2));
        let tail = |at: usize, may_win| Tail { may_win, p99_us: Some(1.0), rounds: &measured[at] };
        assert_eq!(shortest(&[tail(1, false), tail(0, true), tail(2, true)]).map(|it| it.best), Some(1));
        assert_eq!(shortest(&[tail(0, true), Tail { p99_us: None, ..tail(1, true) }]), None, "it has no opponent");
    }

    #[test]
    fn a_single_stall_decides_nothing() {
        let mut random = SmallRng::seed_from_u64(3);
        let steady = Disk { stalls: 0.0, ms: 60 };
        let mut measured = simulate(&[steady, steady], 10, &mut random);
        measured[0][4] = Disk { stalls: 1.0, ms: 120 }.round(1_000, &mut random);
        assert!(!is_longer(&measured[0], &measured[1], 2), "its p99 is 60 ms, and the next run may have none");
    }

    /// The share of comparisons of `disks` in which `is_so` holds for those with the shortest tail.
    fn share(disks: &[Disk], rounds: usize, runs: usize, is_so: impl Fn(&[usize]) -> bool) -> f64 {
        let mut random = SmallRng::seed_from_u64(11);
        let mut holds = || {
            let Shortest { best, as_good } = compare(&simulate(disks, rounds, &mut random));
            is_so(&[&[best], &as_good[..]].concat())
        };
        (0..runs).filter(|_| holds()).count() as f64 / runs as f64
    }

    #[test]
    #[ignore = "slow; `.ci/full scale` runs it"]
    fn a_false_winner_is_rare() {
        let disk = |stalls| Disk { stalls, ms: 40 };
        for rounds in [6, 10, 20] {
            for disks in [&[disk(0.0); 2][..], &[disk(0.3); 2], &[disk(0.3), disk(0.3), disk(0.4), disk(1.0)]] {
                // The first one is the best or as good as any.
                let wrong = share(disks, rounds, 300, |shortest| !shortest.contains(&0) || shortest.len() == 1);
                // The share itself is accurate to about a hundredth.
                assert!(wrong <= ERROR + 0.025, "{} disks, {rounds} rounds: {wrong}", disks.len());
            }
        }
    }

    #[test]
    fn real_differences_are_found_when_there_are_ten_stalls() {
        let [steady, stalling] = [0.0, 0.25].map(|stalls| Disk { stalls, ms: 60 });
        let found = share(&[steady, stalling], 40, 100, |shortest| shortest == [0]);
        assert!(found > 0.5, "{found}");
    }
}
