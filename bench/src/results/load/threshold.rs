//! The conditions of `load --fail-if`, such as `set.p99 > 5ms`, and the objective of a sweep.
//!
//! **Not here**: evaluating them ([`crate::results::load`]).

use crate::cli::arguments::{parse_duration, parse_rate};
use crate::results::condition::{Expression, Metric};
use corral_measure::load::workload::NamedOperation;
use std::str::FromStr;
use std::time::Duration;

/// The latency that a sweep allows for if its objective limits only errors.
const DEFAULT_LATENCY: Duration = Duration::from_secs(1);

/// An upper limit for a latency, the error rate or the lost connections, a lower limit for the throughput, or
/// either for the elections.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Threshold {
    /// The condition with normalized spacing.
    pub text: String,
    /// `None` stands for all requests.
    pub operation: Option<String>,
    pub metric: Metric,
    /// True if a value above the limit breaks it, and false if one below does.
    pub is_above: bool,
    /// In µs, percent, connections, elections, or operations per second.
    pub limit: f64,
}

impl Threshold {
    /// The name of the metric, such as `set.p99`.
    pub(crate) fn name(&self) -> String {
        self.metric.name_for(self.operation.as_deref())
    }

    pub(crate) fn is_breached_by(&self, value: f64) -> bool {
        if self.is_above { value > self.limit } else { value < self.limit }
    }

    /// Fails if it names neither one of these operations nor one of their types.
    pub(crate) fn check_against(&self, operations: &[NamedOperation]) -> Result<(), String> {
        let Some(name) = &self.operation else { return Ok(()) };
        if operations.iter().any(|known| known.name == *name || known.id.kind.name() == name) {
            return Ok(());
        }

        let names: Vec<&str> = operations.iter().map(|known| known.name.as_str()).collect();
        Err(format!("--fail-if: the workload has no operation {name:?}; use one of {}", names.join(", ")))
    }
}

impl FromStr for Threshold {
    type Err = String;

    fn from_str(text: &str) -> Result<Threshold, String> {
        Expression::check_operator(text)?;
        let expression = Expression::parse(text).ok_or(
            "expected a condition such as 'set.p99 > 5ms', 'errors > 0.1%' or 'ops < 1000' (p50, p90, p95, p99, \
             p99.9, corrected-p99, mean, max, gap, errors, reconnects, elections, ops)",
        )?;
        let metric = expression.metric;

        let operation = expression.operation.map(str::to_ascii_lowercase);
        if !metric.is_latency() && metric != Metric::Errors && operation.is_some() {
            return Err(format!("{metric} is measured for all requests together: omit the operation"));
        }

        let is_above = if metric == Metric::Elections { expression.is_above } else { metric != Metric::Ops };
        let sign = if is_above { '>' } else { '<' };
        if expression.is_above != is_above {
            return Err(format!("a condition describes the failure: use {sign} with {metric}"));
        }

        let limit_text = expression.limit.replace(char::is_whitespace, "").replace('µ', "u");
        let limit = match metric {
            Metric::Errors => {
                expression.error_percent().ok_or("errors needs 0 or a percentage below 100, such as 0.1%")?
            }
            Metric::Reconnects => {
                limit_text.parse::<u32>().map_err(|_| "reconnects needs a number of connections, such as 0")?.into()
            }
            Metric::Elections => limit_text.parse::<u32>().map_err(|_| "elections needs a number, such as 1")?.into(),
            Metric::Ops => parse_rate(&limit_text)?,
            _ => parse_duration(&limit_text)?.as_nanos() as f64 / 1e3,
        };

        let mut threshold = Threshold { text: String::new(), operation, metric, is_above, limit };
        threshold.text = format!("{} {sign} {limit_text}", threshold.name());
        Ok(threshold)
    }
}

/// What a step of a sweep must meet: `--p99`, `--fail-if`, or both.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub p99: Option<Duration>,
    pub thresholds: Vec<Threshold>,
}

impl Limits {
    #[cfg(test)]
    pub(crate) fn p99(limit: Duration) -> Limits {
        Limits { p99: Some(limit), thresholds: Vec::new() }
    }

    /// The conditions of `--fail-if`, and then that of `--p99`.
    pub(crate) fn all(&self) -> impl Iterator<Item = Threshold> {
        let p99 = self.p99.map(|limit| Threshold {
            text: format!("p99 > {limit:?}"),
            operation: None,
            metric: Metric::P99,
            is_above: true,
            limit: limit.as_secs_f64() * 1e6,
        });
        self.thresholds.iter().cloned().chain(p99)
    }

    pub(crate) fn lowest_latency_limit(&self) -> Duration {
        self.latency_limits().min().unwrap_or(DEFAULT_LATENCY)
    }

    pub(crate) fn highest_latency_limit(&self) -> Duration {
        self.latency_limits().max().unwrap_or(DEFAULT_LATENCY)
    }

    fn latency_limits(&self) -> impl Iterator<Item = Duration> {
        let latencies = self.thresholds.iter().filter(|threshold| threshold.metric.is_latency());
        latencies.map(|threshold| Duration::from_micros(threshold.limit as u64)).chain(self.p99)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_parsed() {
        for (text, normalized, limit) in [
            ("set.p99.9>5 ms", "set.p99.9 > 5ms", 5_000.0),
            (" p99.9 > 80µs", "p99.9 > 80us", 80.0),
            ("errors > 0.1 %", "errors > 0.1%", 0.1),
            ("Big.errors>0", "big.errors > 0", 0.0),
            ("gap > 5s", "gap > 5s", 5e6),
            ("reconnects>4", "reconnects > 4", 4.0),
            ("elections<1", "elections < 1", 1.0),
            ("elections>0", "elections > 0", 0.0),
            ("ops<1000", "ops < 1000", 1_000.0),
        ] {
            let threshold: Threshold = text.parse().unwrap();
            assert_eq!(threshold.text, normalized);
            assert_eq!(threshold.limit, limit);
        }
    }

    #[test]
    fn a_mistake_says_what_is_allowed() {
        for (text, advice) in [
            ("p98 > 1ms", "p50, p90"),
            ("p99 < 1ms", "use > with p99"),
            ("p99 > 10%", "not a duration"),
            ("p99>=5ms", "only > and <"),
            ("p99 >", "not a duration"),
            ("errors > 5", "percentage"),
            ("reconnects > 1%", "a number of connections"),
            ("set.reconnects > 0", "omit the operation"),
            ("set.gap > 1s", "omit the operation"),
        ] {
            let error = text.parse::<Threshold>().unwrap_err();
            assert!(error.contains(advice), "{text}: {error}");
        }
    }
}
