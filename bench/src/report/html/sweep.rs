//! The page of a search for the highest rate that a server sustains.
//!
//! **Not here**: drawing; the search.

use super::numbers::{sentence, short, time};
use super::page::{Lead, Page};
use super::{conditions, environment, load, members, rates};
use crate::commands::load::report::sweep::{Point, SweepReport};
use corral_measure::numbers::counted;
use corral_measure::statistics::median;
use serde_json::Value;

/// The page of a report.
pub(crate) fn page(sweep: &SweepReport, json: &Value) -> Page {
    let parameters = &sweep.environment.parameters;
    let operations = parameters.operations();
    let objective = sweep.objective(|us| format!("a p99 within {}", time(us))).replace("<=", "≤");
    let subject = sweep.environment.subject();
    let verdict = match sweep.sustained_per_s {
        _ if sweep.why_not_valid().is_some() => format!("The limit of {subject} with {objective} was not found"),
        Some(rate) => format!("{} {operations} per second are sustained with {objective} on {subject}", short(rate)),
        None => format!("No tested rate of {operations} had {objective} on {subject}"),
    };

    let broken = sweep
        .broken_per_s
        .map(|rate| format!("At {} per second, a limit was exceeded or the rate was not reached.", short(rate)));
    let loads = counted(sweep.points.len(), "load", "loads");
    let connections = counted(parameters.connections, "connection", "connections");
    let summary = format!("Found with {loads} over {connections}, on {}.", parameters.tree_in_words());

    let mut loads = sweep.points.clone();
    loads.sort_by(|a, b| a.target_per_s.total_cmp(&b.target_per_s));
    let points = loads.chunk_by(|a, b| a.target_per_s == b.target_per_s).filter_map(median_point);
    let curves = vec![rates::Curve { name: subject, is_main: true, points: points.collect() }];
    let servers = sweep.limiting_step().and_then(|step| {
        members::section(format!("Servers at {} per second", short(step.target_per_s)), &step.by_server, false)
    });
    let sections = [
        conditions::of_sweep(&loads),
        rates::section(curves, sweep.p99_bound_us),
        servers,
        environment::findings(&sweep.environment.machine),
        Some(environment::section(&sweep.environment.machine, load::servers(&sweep.servers, &sweep.environment), json)),
    ];

    Page {
        origin: environment::origin("load", &sweep.environment.machine),
        verdict,
        lead: Lead::default(),
        summary: broken.into_iter().chain([summary]).collect(),
        warnings: warnings(sweep),
        sections: sections.into_iter().flatten().collect(),
        command: sweep.command.clone(),
    }
}

fn warnings(sweep: &SweepReport) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(why) = sweep.why_not_valid() {
        warnings.push(sentence(&format!("these results are not valid: {why}")));
    }
    warnings.extend(sweep.warnings.iter().map(|warning| sentence(warning)));

    if sweep.environment.machine.build_profile == "debug" {
        warnings.push("This was a debug build. Its results are meaningless: use cargo build --release.".to_owned());
    }
    if sweep.interrupted {
        warnings.push("The run was interrupted before the search finished.".to_owned());
    }
    warnings
}

/// The search repeats a rate if it is close to the limit. All its loads together are one point.
fn median_point(loads: &[Point]) -> Option<rates::Point> {
    let median_of = |metric: fn(&Point) -> Option<f64>| {
        let values: Vec<f64> = loads.iter().filter_map(metric).collect();
        (!values.is_empty()).then(|| median(values))
    };
    Some(rates::Point {
        load: format!("{}/s", short(loads[0].target_per_s)),
        ops_per_s: median_of(|load| Some(load.ops_per_s))?,
        p50_us: median_of(|load| load.latency_us.p50)?,
        p99_us: median_of(|load| load.latency_us.p99),
    })
}
