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
    let mut steps = Vec::new();
    let mut points = Vec::new();
    let mut servers = Vec::new();
    let mut interrupted = false;
    let mut incomplete = None;

    while let Some(rate) = search::next(&steps, options.rate.unwrap_or(FIRST)) {
        let seed = options.seed.wrapping_add(points.len() as u64);
        let step_options = LoadOptions { seed, ..options.at_rate(rate, objective.highest_latency_limit()) };
        let report = match prepared.load(&step_options) {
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
        if interrupted {
            break;
        }
        if let Some(why) = report.missing_workers() {
            incomplete = Some(why.to_owned());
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
    let (sustained_per_s, broken_per_s) = search::bounds(&steps);
    let report = SweepReport::new(sustained_per_s, broken_per_s, objective, points, interrupted, environment);
    Ok(SweepReport { incomplete, servers, ..report })
}
