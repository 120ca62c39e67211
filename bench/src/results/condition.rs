//! The syntax of `--fail-if`, which `load` and `compare` share.
//!
//! **Not here**: what a limit means. It is an absolute value in `load`, and a relative change in `compare`.

use corral_measure::load::latency::Latency;
use std::fmt;

/// A metric that a condition can limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Metric {
    P50,
    P90,
    P95,
    P99,
    CorrectedP99,
    P99_9,
    Max,
    Mean,
    /// The longest time that clients waited for a server without any reply.
    Gap,
    Ops,
    /// The percentage of requests that failed.
    Errors,
    Reconnects,
    Elections,
}

impl Metric {
    /// The metrics whose relative change `compare` reports, in the order of its table.
    pub(crate) const COMPARED: [Metric; 6] =
        [Metric::P50, Metric::P90, Metric::P99, Metric::CorrectedP99, Metric::P99_9, Metric::Ops];

    pub(crate) fn all() -> impl Iterator<Item = Metric> {
        let others = [
            Metric::P95,
            Metric::Mean,
            Metric::Max,
            Metric::Gap,
            Metric::Errors,
            Metric::Reconnects,
            Metric::Elections,
        ];
        Metric::COMPARED.into_iter().chain(others)
    }

    pub(crate) fn of(self, latency: &Latency) -> Option<f64> {
        match self {
            Metric::P50 => latency.p50,
            Metric::P90 => latency.p90,
            Metric::P95 => latency.p95,
            Metric::P99 => latency.p99,
            Metric::P99_9 => latency.p99_9,
            Metric::Max => latency.max,
            Metric::Mean => latency.mean,
            _ => None,
        }
    }

    fn parse(name: &str) -> Option<Metric> {
        let name = if name == "median" { "p50" } else { name };
        Metric::all().find(|metric| metric.to_string() == name)
    }

    /// Its name in a condition, such as `p99` or `set.p99`.
    pub(crate) fn name_for(self, operation: Option<&str>) -> String {
        match operation {
            Some(operation) => format!("{operation}.{self}"),
            None => self.to_string(),
        }
    }

    pub(crate) fn is_latency(self) -> bool {
        !matches!(self, Metric::Gap | Metric::Ops | Metric::Errors | Metric::Reconnects | Metric::Elections)
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Metric::P50 => "p50",
            Metric::P90 => "p90",
            Metric::P99 => "p99",
            Metric::CorrectedP99 => "corrected-p99",
            Metric::P99_9 => "p99.9",
            Metric::P95 => "p95",
            Metric::Mean => "mean",
            Metric::Gap => "gap",
            Metric::Max => "max",
            Metric::Ops => "ops",
            Metric::Errors => "errors",
            Metric::Reconnects => "reconnects",
            Metric::Elections => "elections",
        })
    }
}

/// The parts of `[OPERATION.]METRIC > LIMIT` or `[OPERATION.]METRIC < LIMIT`.
pub(crate) struct Expression<'a> {
    pub operation: Option<&'a str>,
    pub metric: Metric,
    pub is_above: bool,
    pub limit: &'a str,
}

impl Expression<'_> {
    /// Refuses `>=`, `==` and the like, which would otherwise be reported as a wrong limit or metric.
    pub(crate) fn check_operator(text: &str) -> Result<(), &'static str> {
        if text.contains(['=', '≥', '≤']) {
            return Err("only > and < are allowed in a condition");
        }
        Ok(())
    }

    pub(crate) fn parse(text: &str) -> Option<Expression<'_>> {
        let (name, limit) = text.split_once(['<', '>'])?;
        let is_above = text[name.len()..].starts_with('>');

        // The name p99.9 has a dot of its own.
        let (operation, metric) = match Metric::parse(name.trim()) {
            Some(metric) => (None, metric),
            None => {
                let (operation, metric) = name.trim().split_once('.')?;
                (Some(operation), Metric::parse(metric)?)
            }
        };

        Some(Expression { operation, metric, is_above, limit: limit.trim() })
    }

    pub(crate) fn percent(&self) -> Option<f64> {
        self.limit.strip_suffix('%')?.trim().parse().ok().filter(|percent: &f64| percent.is_finite())
    }

    /// The limit, if it is a percentage that an error rate can exceed.
    pub(crate) fn error_percent(&self) -> Option<f64> {
        self.percent().or((self.limit == "0").then_some(0.0)).filter(|percent| (0.0..100.0).contains(percent))
    }
}

/// The result of all conditions, with the reason if it is not a pass.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Pass,
    Fail(String),
    Undecided(String),
}
