//! Conditions such as `p99 > 10%`, which decide the exit code.
//!
//! **Invariant**: a condition holds only if the change is statistically significant.
//!
//! **Not here**: finding the change ([`corral_measure::statistics::change`]).

use crate::numbers::short;
use crate::results::condition::{Expression, Metric};
use corral_measure::statistics::change::Change;
use std::fmt;
use std::str::FromStr;

/// A limit for the change of a metric.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Condition {
    /// `None` stands for all requests.
    pub operation: Option<String>,
    pub metric: Metric,
    pub is_above: bool,
    pub percent: f64,
}

impl Condition {
    /// The name of the metric, such as `set.p99`.
    pub(crate) fn name(&self) -> String {
        self.metric.name_for(self.operation.as_deref())
    }

    /// Whether the change is beyond the limit. Without an interval, nobody knows.
    pub(crate) fn holds(&self, change: &Change) -> bool {
        self.excess(change.ratio) > 0.0 && change.is_certain()
    }

    /// True if a ratio is not beyond twice the limit.
    pub(crate) fn tolerates(&self, ratio: f64) -> bool {
        self.excess(ratio) <= self.margin()
    }

    /// The percentage points from the limit to twice the limit. Twice a decrease by 50 % is one by 75 %.
    fn margin(&self) -> f64 {
        let remaining = if self.is_above { 1.0 } else { (1.0 + self.percent / 100.0).clamp(0.0, 1.0) };
        self.percent.abs() * remaining
    }

    pub(crate) fn describe_pass(&self) -> String {
        if self.metric == Metric::Errors {
            return format!("{self} does not hold");
        }

        let excluded = if self.is_above { self.percent + self.margin() } else { self.percent - self.margin() };
        let excluded = format!("{}{}", if excluded > 0.0 { "+" } else { "" }, short(excluded));
        format!(
            "{self}: the estimate is within the limit, and its confidence interval rules out a change of {excluded} %"
        )
    }

    /// By how many percentage points a ratio is beyond the limit.
    pub(crate) fn excess(&self, ratio: f64) -> f64 {
        let difference = (ratio - 1.0) * 100.0 - self.percent;
        if self.is_above { difference } else { -difference }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}%", self.name(), if self.is_above { '>' } else { '<' }, self.percent)
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Condition, String> {
        let invalid = || {
            format!(
                "\"{text}\" is not a condition such as \"p99 > 10%\", \"set.p99 > 50%\" or \"ops < -5%\" (p50, p90, \
                 p99, p99.9, ops, errors)"
            )
        };

        Expression::check_operator(text)?;
        let expression = Expression::parse(text).ok_or_else(invalid)?;
        let percent = match expression.metric {
            metric if expression.operation.is_some() && !metric.is_latency() => {
                return Err(format!("{metric} is compared for all requests together: omit the operation"));
            }
            Metric::Errors if expression.is_above => expression.error_percent(),
            Metric::Errors | Metric::Max | Metric::Gap | Metric::Reconnects | Metric::Elections => None,
            _ => expression.percent(),
        };

        Ok(Condition {
            operation: expression.operation.map(str::to_ascii_lowercase),
            metric: expression.metric,
            is_above: expression.is_above,
            percent: percent.ok_or_else(invalid)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_parsed() {
        for (text, plain) in [("p99 > 10%", "p99 > 10%"), ("ops<-5 %", "ops < -5%"), (" p99.9 > 0.5% ", "p99.9 > 0.5%")]
        {
            assert_eq!(text.parse::<Condition>().unwrap().to_string(), plain);
        }
        for wrong in
            ["", "p99", "p99 > 10", "p98 > 1%", "p99 = 1%", "p99 > x%", "p99 > inf%", "> 5%", "reconnects > 5%"]
        {
            assert!(wrong.parse::<Condition>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_change_that_can_be_chance_does_not_count() {
        let condition: Condition = "p99 > 10%".parse().unwrap();
        let change = |ratio, interval| Change { ratio, interval, wide_interval: interval };
        assert!(condition.holds(&change(1.2, Some((1.05, 1.3)))));
        assert!(!condition.holds(&change(1.2, Some((0.9, 1.5)))));
        assert!(!condition.holds(&change(1.05, Some((1.01, 1.1)))));
        assert!(!condition.holds(&change(9.0, None)), "without repeats, any change can be chance");
        let half: Condition = "ops < -50%".parse().unwrap();
        assert_eq!([0.3, 0.2].map(|ratio| half.tolerates(ratio)), [true, false]);
        let less: Condition = "ops < -5%".parse().unwrap();
        assert!(less.holds(&change(0.9, Some((0.8, 0.95)))));
        assert!(!less.holds(&change(1.1, Some((1.05, 1.2)))));
    }
}
