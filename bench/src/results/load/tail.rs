//! Estimates how reproducible the tail latency of a load is, from the number of separate stalls behind it.
//!
//! **Not here**: telling stalls apart ([`corral_measure::load::stalls`]); loads in rounds
//! ([`corral_measure::statistics::latencies`]).

use corral_measure::load::latency::Latency;
use corral_measure::load::stalls::{ENOUGH, behind, length_needed};
use serde::{Deserialize, Serialize};

/// The number of separate stalls behind each percentile; `None` if there is no such percentile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Stalls {
    pub p99: Option<u64>,
    pub p99_9: Option<u64>,
}

impl Stalls {
    /// Counts them, from the longest wait of each stall in ns.
    pub(crate) fn of(latency: &Latency, stalls_ns: &[u64]) -> Stalls {
        let stalls_behind = |us| behind(stalls_ns, us);
        Stalls { p99: latency.p99.map(stalls_behind), p99_9: latency.p99_9.map(stalls_behind) }
    }

    /// What this means for a load of `seconds`, without a full stop. `None` if the percentiles rest on enough stalls.
    pub(crate) fn warning(&self, seconds: f64) -> Option<String> {
        let (name, stalls) = match (self.p99, self.p99_9) {
            (Some(stalls), _) if stalls < ENOUGH => ("p99", stalls),
            (_, Some(stalls)) if stalls < ENOUGH => ("p99.9", stalls),
            _ => return None,
        };

        let count = if stalls == 1 { "a single stall".to_owned() } else { format!("{stalls} separate stalls") };
        let needed = length_needed(seconds, stalls).ceil();
        Some(format!(
            "the {name} is determined by {count}: run for at least {needed} s to estimate how often stalls occur"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_names_the_first_percentile_with_too_few_stalls() {
        let words = "the p99 is determined by a single stall: run for at least 20 s to estimate how often stalls occur";
        assert_eq!(Stalls { p99: Some(1), p99_9: Some(1) }.warning(2.0).unwrap(), words);
        let later = Stalls { p99: Some(10), p99_9: Some(4) }.warning(10.0).unwrap();
        assert!(later.starts_with("the p99.9 is determined by 4 separate stalls: run for at least 25 s"), "{later}");
        assert_eq!(Stalls { p99: Some(10), p99_9: None }.warning(10.0), None);
    }
}
