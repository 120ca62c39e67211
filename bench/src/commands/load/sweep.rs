//! `corral-bench load --sweep`: the highest rate that a server sustains within an objective for latency and errors.
//!
//! Every step is a whole load in an open loop, on the same nodes. Several workers take the same steps without further
//! coordination, because each decides from the combined result of all.
//!
//! **Not here**: the choice of the rates, and the report ([`crate::results::load::sweep`]).

use super::options::LoadOptions;
use super::run::Prepared;
use crate::cli::progress::Progress;
use crate::results::load::server::Server;
use crate::results::load::sweep::{Point, SweepReport, next_rate};
use crate::results::load::threshold::Limits;
use crate::results::load::{Outcome, members};
use corral_measure::load::worker::OpenLoop;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The rate of the first step if `--rate` does not give one.
const FIRST: f64 = 1_000.0;

/// Searches the highest rate that meets the `objective`.
pub(crate) fn sweep(
    prepared: &Prepared<'_>,
    options: &LoadOptions,
    limits: &Limits,
    progress: &Progress,
    stop: &AtomicBool,
) -> Result<SweepReport, String> {
    let mut points = Vec::new();
    let mut servers = Vec::new();
    let mut interrupted = false;
    let mut incomplete = None;
    let mut lost_write = None;

    while let Some(rate) = next_rate(&points, options.rate.unwrap_or(FIRST)) {
        let mut plan =
            options.plan().at_rate(OpenLoop { rate, arrivals: options.arrivals() }, limits.highest_latency_limit());
        plan.outstanding = options.outstanding.unwrap_or(plan.outstanding);
        plan.shape.seed = options.seed.wrapping_add(points.len() as u64);
        let report = match prepared.load(&plan) {
            Ok(Outcome { report, .. }) => report,
            Err(why) if points.is_empty() => return Err(why),
            // The steps so far are still reported.
            Err(why) => {
                interrupted = stop.load(Relaxed);
                incomplete = Some(why);
                break;
            }
        };

        servers = report.servers.iter().cloned().map(Server::identity).collect();
        interrupted = report.interrupted || stop.load(Relaxed);
        lost_write = report.lost_write();
        if interrupted || lost_write.is_some() {
            break;
        }

        // A lower rate would change none of these.
        let missing_workers = report.missing_workers().map(str::to_owned);
        incomplete = missing_workers.or(report.failing_operation()).or(members::down(&report.by_server));
        if incomplete.is_some() {
            break;
        }

        let point = Point::new(report, rate, limits);
        progress.print_above(&point.line(limits));
        points.push(point);
    }

    let report = SweepReport::new(limits, points, interrupted, prepared.environment(&options.plan()));
    let incomplete = if interrupted { None } else { incomplete.or(report.incomplete.clone()) };
    Ok(SweepReport { incomplete, lost_write, servers, ..report })
}
