//! `corral-bench load --sweep`: the highest rate that a server sustains within an objective for latency and errors.
//!
//! Every step is a whole load in an open loop, on the same nodes. Several workers take the same steps without further
//! coordination, because each decides from the combined result of all.
//!
//! **Not here**: the choice of the rates ([`super::search`]), the report ([`crate::commands::load::report::sweep`]).

use super::observe::Server;
use super::options::LoadOptions;
use super::report::Outcome;
use super::report::sweep::{Point, SweepReport};
use super::run::Prepared;
use super::search;
use super::threshold::Objective;
use corral_measure::load::progress::Progress;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The rate of the first step if `--rate` does not give one.
const FIRST: f64 = 1_000.0;

/// Searches the highest rate that meets the `objective`.
pub(crate) fn sweep(
    prepared: &Prepared<'_>,
    options: &LoadOptions,
    objective: &Objective,
    progress: &Progress,
    stop: &AtomicBool,
) -> Result<SweepReport, String> {
    let (mut steps, mut points, mut interrupted) = (Vec::new(), Vec::new(), false);
    let (mut servers, mut incomplete) = (Vec::new(), None);
    while let Some(rate) = search::next(&steps, options.rate.unwrap_or(FIRST)) {
        let seed = options.seed.wrapping_add(points.len() as u64);
        let report =
            match prepared.load(&LoadOptions { seed, ..options.at_rate(rate, objective.highest_latency_limit()) }) {
                Ok(Outcome { report, .. }) => report,
                Err(why) if points.is_empty() => return Err(why),
                // The steps so far are still reported.
                Err(_) if stop.load(Relaxed) => {
                    interrupted = true;
                    break;
                }
                Err(why) => {
                    incomplete = Some(why);
                    break;
                }
            };
        servers = report.servers.iter().cloned().map(Server::identity).collect();
        interrupted = report.interrupted || stop.load(Relaxed);
        incomplete = report.missing_workers().filter(|_| !interrupted).map(str::to_owned);
        if interrupted || incomplete.is_some() {
            break;
        }
        let point = Point::new(&report, rate, objective);
        incomplete = point.why_undecided();
        if incomplete.is_some() {
            break;
        }
        progress.print_above(&point.line());
        steps.push((rate, point.held));
        points.push(point);
    }
    let environment = prepared.environment(options);
    let report = SweepReport::new(search::bounds(&steps), objective, points, interrupted, environment);
    Ok(SweepReport { incomplete, servers, ..report })
}
