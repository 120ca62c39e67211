//! `corral-bench load --sweep`: the highest rate that a server sustains within a bound for its p99 latency.
//!
//! Every step is a whole load in an open loop, on the same nodes.
//!
//! **Not here**: the choice of the rates ([`super::search`]), the report ([`crate::load::report::sweep`]).

use super::options::LoadOptions;
use super::progress::Progress;
use super::report::Outcome;
use super::report::sweep::{Point, SweepReport};
use super::run::Prepared;
use super::search;
use std::time::Duration;

/// The rate of the first step if `--rate` does not give one.
const FIRST: f64 = 1_000.0;

/// Searches the highest rate at which the p99 stays within `bound`.
pub(crate) fn sweep(
    prepared: &Prepared<'_>,
    options: &LoadOptions,
    bound: Duration,
    progress: &Progress,
) -> Result<SweepReport, String> {
    let (mut steps, mut points, mut interrupted) = (Vec::new(), Vec::new(), false);
    while let Some(rate) = search::next(&steps, options.rate.unwrap_or(FIRST)) {
        let seed = options.seed.wrapping_add(points.len() as u64);
        let Outcome { report, .. } = prepared.load(&LoadOptions { rate: Some(rate), seed, ..options.clone() })?;
        interrupted = report.interrupted;
        if interrupted {
            break;
        }
        let point = Point::new(&report, rate, bound);
        progress.print_above(&point.line());
        steps.push((rate, point.held));
        points.push(point);
    }
    let environment = prepared.environment(options);
    Ok(SweepReport::new(search::bounds(&steps), bound, points, interrupted, environment))
}
