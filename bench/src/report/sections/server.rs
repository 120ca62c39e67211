//! What a server has measured itself: the stages of a write, its disk I/O, and its other metrics.

use crate::numbers::{short, time};
use crate::report::document::{Section, fact};
use crate::report::table::{Table, number};
use crate::results::load::server::Server;
use crate::results::load::server_timings::Distribution;

/// Parts of the names of metrics that say nothing about the load beside a server's histograms. Only the JSON has them
/// then.
const IN_TIMINGS: [&str; 5] = ["fsynctime", "batch", "records", "bytes", "io_uring"];

pub(crate) fn section(server: &Server) -> Option<Section> {
    let timings = &server.timings;
    let mut table = Table::new(&["writes in the server", "count", "mean", "median", "p99", "p99.9", "max"]);
    for Distribution { name, unit, count, mean, p50, p99, p99_9, max } in timings.stages.iter().chain(&timings.other) {
        let values = [mean, p50, p99, p99_9, max]
            .map(|value| if unit == "us" { time(*value) } else { format!("{} {unit}", short(*value)) });
        table.row(&name.replace('_', " "), [number(*count as f64, 0)].into_iter().chain(values));
    }

    let mut facts = Vec::new();
    if timings.is_complete() {
        facts.push(fact("sum", format!("the means of the stages add up to {}", time(timings.mean_us()))));
    }
    if let Some(advice) = server.why_no_breakdown() {
        facts.push(fact("missing", format!("to see where the time went in {}, {advice}", server.address)));
    }
    for (name, value) in &server.metrics {
        let is_redundant = !timings.is_empty() && IN_TIMINGS.iter().any(|part| name.contains(part));
        if value.as_f64() != Some(0.0) && !is_redundant {
            facts.push(fact(name, value));
        }
    }

    let heading = format!("Inside {} during the measurement", server.address);
    (!table.rows.is_empty() || !facts.is_empty()).then(|| Section { heading, table, facts, ..Section::default() })
}
