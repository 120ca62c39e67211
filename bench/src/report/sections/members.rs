//! The section with a row for each server of a load.

use crate::numbers::time;
use crate::report::charts::axis::Axis;
use crate::report::charts::rows::{self, Rank, Row, Spread};
use crate::report::document::Section;
use crate::report::table::{Table, count_or_unknown, duration, number};
use crate::results::load::members::{self, Member};
use maud::Markup;

/// The section for several servers. Its chart shows their longest gaps if one was silent, and otherwise latencies.
pub(crate) fn section(heading: &str, members: &[Member], has_silent_member: bool) -> Option<Section> {
    let mut table = Table::new(&["server", "role", "requests", "errors", "reconnects", "median", "p99", "longest gap"]);
    for member in members {
        let [requests, errors] = [member.requests, member.errors].map(|count| number(count as f64, 0));
        let [p50, p99] = [member.latency_us.p50, member.latency_us.p99].map(duration);
        let gap = time(member.longest_gap_ms as f64 * 1e3);
        table.row(&member.host, [member.roles(), requests, errors, count_or_unknown(member.reconnects), p50, p99, gap]);
    }

    let (about, chart) = if has_silent_member { gap_chart(members) } else { latency_chart(members) };
    Some(Section { about, chart, ..Section::of_table(heading, table)? })
}

fn gap_chart(members: &[Member]) -> (String, Markup) {
    let about = "The longest time that clients waited for each server without any reply.";
    (about.to_owned(), chart(members, &["longest gap"], |member| vec![member.longest_gap_ms as f64 * 1e3]))
}

fn latency_chart(members: &[Member]) -> (String, Markup) {
    let operation = members::slow(members).next().map(|slowness| slowness.operation);
    let percentiles = |member: &Member| {
        let latency = match operation {
            Some(operation) => member.latency_by_operation_us.get(operation),
            None => Some(&member.latency_us),
        };
        latency.into_iter().flat_map(|latency| [latency.p50, latency.p99]).flatten().collect()
    };

    let about = format!("The median (dot) and p99 (ring) of {} requests on each server.", operation.unwrap_or("all"));
    (about, chart(members, &["median", "p99"], percentiles))
}

fn chart(members: &[Member], names: &[&str], values_us: impl Fn(&Member) -> Vec<f64>) -> Markup {
    let row = |member: &Member| {
        let values = values_us(member);
        Row {
            name: member.name(),
            rank: Rank::Other,
            text: values.iter().copied().map(time).collect::<Vec<_>>().join(", "),
            marks: values.into_iter().map(|us| Spread { middle: us, low: us, high: us }).collect::<Vec<_>>(),
        }
    };

    let rows: Vec<_> = members.iter().map(row).filter(|row| !row.marks.is_empty()).collect();
    rows::dots(&rows, names, &Axis::linear(members.iter().flat_map(&values_us)), time, None)
}
