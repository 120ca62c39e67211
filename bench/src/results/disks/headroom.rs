//! Judges one cell against an objective, and searches for the highest rate at which it meets the limit.
//!
//! Every round measures the objective's rate, and then takes a few short steps of the [search]. So the search is spread
//! over the whole run, and the cells stay interleaved. Once it has a result, it repeats that rate, and goes down again
//! if the disk has become slower.
//!
//! **Invariants**: a cell with hardly any headroom is undecided. A short step can miss stalls by luck, so a rate is
//! reported only if enough measurements at or below it meet the limit together.

use crate::results::judge::limit::rounds_fit;
use crate::results::judge::search;
use corral_measure::statistics::latencies::{Distribution, Latencies, Weight, p99_and_mean_us};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(crate) const STEPS_PER_ROUND: usize = 3;
/// Rates that differ by less than this factor may change places in another run.
pub(crate) const RESOLUTION: f64 = 1.2;
/// A median that is this many times the lowest one shows that writes queue. A noisy host varies by less.
const CONGESTION: u64 = 4;
/// A step needs this number of writes, which bounds how far the search goes down.
const STEP_WRITES_MIN: f64 = 200.0;

/// `--load` and `--p99`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Objective {
    pub rate_per_s: f64,
    pub p99_us: f64,
}

/// One load at a fixed rate, judged as a step of a sweep is.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub rate_per_s: f64,
    pub latencies: Distribution,
    pub held: bool,
    /// True if an interrupt, the load generator, its machine or another program's I/O may have caused a miss.
    pub is_excused: bool,
}

impl Step {
    /// A step in which no write was answered, so that each took at least its `duration`.
    pub(crate) fn unanswered(rate_per_s: f64, duration: Duration, is_excused: bool) -> Step {
        Step { rate_per_s, latencies: Distribution::new(&[(duration.as_nanos() as u64, 1)]), held: false, is_excused }
    }
}

/// The result of a cell.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Headroom {
    /// Whether its latency meets the objective; `None` if that is undecided.
    pub fits: Option<bool>,
    /// The highest rate that meets the limit; `None` if none was found.
    pub sustained_per_s: Option<f64>,
    /// True if the rounds or an excused miss ended the search, so that the cell may sustain more.
    pub is_lower_bound: bool,
    /// Each measured rate with its p99 in µs, in ascending order.
    pub curve: Vec<(f64, f64)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Search {
    pub objective: Objective,
    /// True if a single long round decides.
    is_steady: bool,
    /// The measurements at the objective's rate.
    rounds: Vec<Step>,
    steps: Vec<Step>,
}

impl Search {
    pub(crate) fn new(objective: Objective, is_steady: bool) -> Search {
        Search { objective, is_steady, rounds: Vec::new(), steps: Vec::new() }
    }

    /// The search after one more `round`, which lasted for `duration`. `measure` runs each step, for the given time.
    pub(crate) fn continued(
        &self,
        round: Step,
        duration: Duration,
        mut measure: impl FnMut(f64, Duration) -> Result<Step, String>,
    ) -> Result<Search, String> {
        let mut search = self.clone();
        search.rounds.push(round);

        let duration = duration / 2;
        for _ in 0..if self.is_steady { 0 } else { STEPS_PER_ROUND } {
            let results = search.results();
            let next = search::next(&results, self.objective.rate_per_s);
            let next = next.filter(|rate| rate * duration.as_secs_f64() >= STEP_WRITES_MIN);
            let Some(rate) = next.or(search::bounds(&results).0) else { break };
            search.steps.push(measure(rate, duration)?);
        }
        Ok(search)
    }

    /// The results as the search takes them. The rounds together stand for the objective's rate, and count twice.
    fn results(&self) -> Vec<search::Step> {
        let held = self.fits() != Some(false) && self.meet_limit(self.rounds.iter());
        // If most writes of a step are late, it was not merely disturbed, and need not be repeated.
        let steps = self
            .steps
            .iter()
            .flat_map(|step| vec![(step.rate_per_s, step.held); 1 + usize::from(self.is_late(step, 0.5))]);
        [(self.objective.rate_per_s, held); 2].into_iter().chain(steps).collect()
    }

    fn fits(&self) -> Option<bool> {
        // Nothing excuses a round whose fastest write is too slow.
        let is_own = |round: &Step| !round.is_excused || self.is_late(round, 0.0);
        let misses = self.rounds.iter().filter(|round| !round.held && is_own(round)).count();
        let latencies = Latencies::pooled(self.rounds.iter().map(|round| &round.latencies));

        let has_held = self.is_steady && self.rounds.iter().all(|round| round.held && !self.is_late(round, 0.99));
        if has_held { Some(true) } else { rounds_fit(&latencies, misses, self.objective.p99_us) }
    }

    fn is_late(&self, step: &Step, quantile: f64) -> bool {
        step.latencies.quantile_ns(quantile) as f64 > self.objective.p99_us * 1e3
    }

    fn meet_limit<'a>(&self, steps: impl Iterator<Item = &'a Step>) -> bool {
        p99_us(steps) <= self.objective.p99_us
    }

    pub(crate) fn headroom(&self) -> Headroom {
        let all = || self.rounds.iter().chain(&self.steps);
        let at = |rate: f64| all().filter(move |step| step.rate_per_s == rate);
        let mut rates: Vec<f64> = all().map(|step| step.rate_per_s).collect();
        rates.sort_by(f64::total_cmp);
        rates.dedup();

        let (_, broken) = search::bounds(&self.results());
        // Stalls leave the median as it is. If that has risen, the load is the cause, and a lower rate does help.
        let median_ns = |step: &Step| step.latencies.quantile_ns(0.5);
        let is_congested =
            self.rounds.iter().map(median_ns).max() > all().map(|step| CONGESTION * median_ns(step)).min();
        let rules_out_stalls = is_congested || self.fits() == Some(true);
        let is_sustained = |rate: &f64| {
            let up_to = || all().filter(|step| step.rate_per_s <= *rate);
            broken.is_none_or(|broken| *rate < broken)
                && at(*rate).any(|step| step.held)
                && (rules_out_stalls || 2 * up_to().count() >= 3 * self.rounds.len())
                && self.meet_limit(at(*rate))
                && self.meet_limit(up_to())
        };
        let is_excused = |rate| at(rate).all(|step| step.held || step.is_excused);
        let sustained_per_s = rates.iter().copied().rfind(is_sustained);
        let has_margin = self.is_steady || sustained_per_s >= Some(self.objective.rate_per_s * RESOLUTION);
        Headroom {
            fits: self.fits().filter(|fits| !fits || has_margin),
            sustained_per_s,
            is_lower_bound: broken.is_none_or(is_excused),
            curve: rates.iter().map(|rate| (*rate, p99_us(at(*rate)))).collect(),
        }
    }
}

/// The p99 of these steps together, of which there is at least one.
fn p99_us<'a>(steps: impl Iterator<Item = &'a Step>) -> f64 {
    p99_and_mean_us(&Vec::from_iter(steps.map(|step| step.latencies.clone())), Weight::Count).0
}
