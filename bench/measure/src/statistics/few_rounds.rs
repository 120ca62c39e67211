//! Confidence intervals for a comparison that has only a few rounds so far.
//!
//! The signed-rank test of [`super::ranking`] needs at least six rounds. Until then, the variance between rounds is
//! pooled over all candidates, and Student's t-distribution turns it into a confidence interval. This assumes that all
//! candidates have similar variance. An outlier widens the interval, and each round narrows it.
//!
//! **Invariants**: no I/O, no randomness.
//!
//! **Not here**: a single round, which gives no estimate of the variance.

/// Beyond this, more freedom changes nothing.
const FREEDOM_MAX: usize = 1_000;

/// How much measurements vary, from a few rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FewRounds {
    /// The standard error of a mean difference, if all candidates vary alike.
    error: f64,
    /// How many standard errors the true difference can be away.
    critical_value: f64,
}

impl FewRounds {
    /// From the times of all candidates in the same rounds. A difference is too high by more than its margin with this
    /// chance, and too low with the same chance. `None` if there is only one round or one candidate.
    pub(super) fn of(candidates: &[&[f64]], chance: f64) -> Option<FewRounds> {
        let count = candidates.len();
        let rounds = candidates.first()?.len();
        if count < 2 || rounds < 2 {
            return None;
        }

        let logs: Vec<Vec<f64>> = candidates.iter().map(|times| times.iter().map(|time| time.ln()).collect()).collect();
        let round_means = (0..rounds).map(|round| logs.iter().map(|logs| logs[round]).sum::<f64>() / count as f64);
        let round_means: Vec<f64> = round_means.collect();
        // What is left of a candidate's times without what its round has in common.
        let residuals =
            logs.iter().map(|logs| logs.iter().zip(&round_means).map(|(log, round)| log - round).collect::<Vec<_>>());
        let squares: f64 = residuals.map(|residuals| squares(&residuals)).sum();

        let freedom = (count - 1) * (rounds - 1);
        let error = (squares / freedom as f64 * 2.0 / rounds as f64).sqrt();
        Some(FewRounds { error, critical_value: student(chance, freedom) })
    }

    /// How far the mean difference of two candidates can be from the true one, as the logarithm of the ratio of their
    /// times.
    pub(super) fn margin(&self, times: &[f64], to: &[f64]) -> f64 {
        let logs: Vec<f64> = times.iter().zip(to).map(|(a, b)| (a / b).ln()).collect();
        // If one of the two was disturbed, they vary more than the others.
        let own = (squares(&logs) / (logs.len() - 1) as f64 / logs.len() as f64).sqrt();
        self.critical_value * self.error.max(own)
    }
}

/// The sum of the squares of the distances to the mean.
fn squares(values: &[f64]) -> f64 {
    let mean = values.iter().sum::<f64>() / values.len() as f64;
    values.iter().map(|value| (value - mean).powi(2)).sum()
}

/// The value that Student's distribution exceeds with this chance.
pub(super) fn student(chance: f64, freedom: usize) -> f64 {
    let freedom = freedom.min(FREEDOM_MAX);
    let mut low = 0.0;
    let mut high = std::f64::consts::FRAC_PI_2;
    for _ in 0..60 {
        let middle = (low + high) / 2.0;
        if within(middle, freedom) < 1.0 - 2.0 * chance {
            low = middle;
        } else {
            high = middle;
        }
    }
    low.tan() * (freedom as f64).sqrt()
}

/// The chance that a value of Student's distribution is at most `tan(angle) * sqrt(freedom)` away from 0. The finite
/// series are formulas 26.7.3 and 26.7.4 of Abramowitz and Stegun.
fn within(angle: f64, freedom: usize) -> f64 {
    let (sin, cos) = angle.sin_cos();
    let is_odd = freedom % 2 == 1;
    let mut term = if is_odd { cos } else { 1.0 };
    let mut sum = if freedom == 1 { 0.0 } else { term };

    let first = if is_odd { 3 } else { 2 };
    for power in (first..freedom.saturating_sub(1)).step_by(2) {
        term *= cos * cos * (power - 1) as f64 / power as f64;
        sum += term;
    }
    if is_odd { (angle + sin * sum) * std::f64::consts::FRAC_2_PI } else { sin * sum }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_distribution_is_that_of_printed_tables() {
        for (chance, freedom, value) in [
            (0.025, 1, 12.706),
            (0.05, 2, 2.920),
            (0.025, 3, 3.182),
            (0.025, 5, 2.571),
            (0.005, 10, 3.169),
            (0.025, 30, 2.042),
            (0.025, 1_000, 1.962),
        ] {
            let found = student(chance, freedom);
            assert!((found - value).abs() < 0.001, "{chance}, {freedom}: {found} instead of {value}");
        }
    }

    #[test]
    fn what_all_have_in_common_does_not_count_and_more_rounds_help() {
        let steady: [&[f64]; 2] = [&[100.0, 300.0, 200.0], &[150.0, 450.0, 300.0]];
        let margin =
            |candidates: &[&[f64]]| Some(FewRounds::of(candidates, 0.025)?.margin(candidates[0], candidates[1]));
        assert!(margin(&steady).unwrap() < 1e-9, "the machine was slower in some rounds, for both");
        let noisy: [&[f64]; 3] =
            [&[100.0, 104.0, 99.0, 101.0], &[100.0, 97.0, 103.0, 99.0], &[98.0, 101.0, 100.0, 104.0]];
        let after = |rounds: usize| margin(&noisy.map(|times| &times[..rounds])).unwrap();
        assert!(after(2) > after(3), "{} {} {}", after(2), after(3), after(4));
        assert!(after(3) > after(4), "{} {} {}", after(2), after(3), after(4));
        assert!(after(4) < 0.08, "{} {} {}", after(2), after(3), after(4));
        assert!(FewRounds::of(&noisy.map(|times| &times[..1]), 0.025).is_none(), "one round");
        assert!(FewRounds::of(&noisy[..1], 0.025).is_none());
        assert!(FewRounds::of(&[], 0.025).is_none());
    }
}
