//! What would decide an undecided gate: a number of runs, or a wider limit.

use super::condition::Condition;

/// The normal quantiles for the gate's 99 % confidence interval, and for a power of 95 %.
const CONFIDENCE_Z: f64 = 2.576;
const POWER_Z: f64 = 1.645;
/// The standard error of a median, relative to that of a mean.
const MEDIAN_ERROR: f64 = 1.253;
/// More runs than this are not worth recommending.
const RUNS_MAX: usize = 200;
/// The widest limit that is recommended, in percent.
const LIMIT_MAX: u32 = 10_000;

/// The ratios that the gate has computed for a metric.
pub(crate) struct Estimate {
    /// The Hodges-Lehmann estimate and the ratio of the medians.
    pub ratios: [f64; 2],
    pub interval: [f64; 2],
}

impl Estimate {
    /// True if the change is within the limit, and its confidence interval within twice the limit.
    pub(crate) fn refutes(&self, condition: &Condition) -> bool {
        self.ratios.iter().all(|ratio| condition.excess(*ratio) <= 0.0)
            && self.interval.iter().all(|ratio| condition.tolerates(*ratio))
    }

    /// The tightest limit in whole percent that these runs refute.
    fn decidable_limit(&self, condition: &Condition) -> Option<Condition> {
        let (sign, widest) = if condition.is_above { (1.0, LIMIT_MAX) } else { (-1.0, 99) };
        let mut limits =
            (1..=widest).map(|percent| Condition { percent: sign * f64::from(percent), ..condition.clone() });
        limits.find(|limit| self.refutes(limit))
    }
}

/// The advice for a `condition` that these repeats neither confirm nor refute.
pub(crate) fn advice(condition: &Condition, estimate: &Estimate, before: &[f64], after: &[f64]) -> String {
    let runs = match runs_needed(condition, before, after) {
        Some(runs) => format!("this limit needs about {runs} runs on each side"),
        None => format!("this limit needs more than {RUNS_MAX} runs on each side"),
    };

    match estimate.decidable_limit(condition) {
        Some(limit) => format!("{runs}, and these runs would pass '{limit}'"),
        None => runs,
    }
}

/// The number of runs with which an unchanged system with this variance would usually pass. It is at least half as
/// many again as there are, since those did not suffice.
fn runs_needed(condition: &Condition, before: &[f64], after: &[f64]) -> Option<usize> {
    let deviation = (log_variance(before) + log_variance(after)).sqrt();
    let direction = if condition.is_above { 1.0 } else { -1.0 };
    let fewest = before.len().min(after.len()) * 3 / 2;

    (fewest..=RUNS_MAX).find(|runs| {
        let error = direction * deviation / (*runs as f64).sqrt();
        let ratio = (POWER_Z * MEDIAN_ERROR * error).exp();
        let end = ((POWER_Z + CONFIDENCE_Z) * error).exp();
        Estimate { ratios: [ratio; 2], interval: [1.0, end] }.refutes(condition)
    })
}

fn log_variance(repeats: &[f64]) -> f64 {
    let logs: Vec<f64> = repeats.iter().filter(|value| **value > 0.0).map(|value| value.ln()).collect();
    let count = logs.len() as f64;
    let mean = logs.iter().sum::<f64>() / count;
    logs.iter().map(|log| (log - mean).powi(2)).sum::<f64>() / (count - 1.0)
}
