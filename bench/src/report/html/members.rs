//! The section with a row for each server of a load.

use super::axis::Axis;
use super::numbers::time;
use super::page::Section;
use super::rows::{self, Rank, Row, Spread};
use super::table::{Table, duration, number};
use crate::commands::load::report::members::{self, Member};
use maud::{Markup, html};

/// The section for several servers. Its chart shows their longest gaps if one was silent, and otherwise latencies.
pub(super) fn section(heading: String, members: &[Member], has_silent_member: bool) -> Option<Section> {
    if members.is_empty() {
        return None;
    }

    let (about, chart) = if has_silent_member { gap_chart(members) } else { latency_chart(members) };
    let row = |member: &Member| {
        let cells = vec![
            member.host.clone(),
            member.roles(),
            number(Some(member.requests as f64), 0),
            number(Some(member.errors as f64), 0),
            duration(member.latency_us.p50),
            duration(member.latency_us.p99),
            format!("{} ms", number(Some(member.longest_gap_ms as f64), 0)),
        ];
        (false, cells)
    };

    Some(Section {
        heading,
        about: html! { (about) },
        chart,
        numbers: Some(Table {
            caption: "Results by server".into(),
            head: ["server", "role", "requests", "errors", "p50", "p99", "longest gap"].map(str::to_owned).to_vec(),
            rows: members.iter().map(row).collect(),
        }),
        is_open: true,
    })
}

fn gap_chart(members: &[Member]) -> (String, Markup) {
    let about = "The longest time in which each server had a request in flight and sent no reply.";
    (about.to_owned(), chart(members, &[], |member| vec![member.longest_gap_ms as f64 * 1e3]))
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

    let about = format!("The p50 (dot) and p99 (ring) of {} requests on each server.", operation.unwrap_or("all"));
    (about, chart(members, &["p50", "p99"], percentiles))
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
