//! The chart of the slowest writes: where the time of each one went.
//!
//! **Not here**: finding them ([`crate::commands::load::slow_writes`]).

use super::axis::Axis;
use super::numbers::time;
use super::page::Section;
use super::rows::{self, Rank, Row, Segment};
use super::table::{Table, number};
use crate::commands::load::server_timings::STAGES;
use crate::commands::load::slow_writes::SlowWrite;
use maud::html;

/// Writes with a bar. The table has all.
const CHARTED: usize = 10;

/// The parts that the chart tells apart, with their stages.
const PARTS: [(&str, &str, &[&str]); 4] = [
    ("before", "before the log", &["decode", "queue", "sequence"]),
    ("log", "log and device", &["log"]),
    ("quorum", "other servers", &["quorum"]),
    ("after", "apply and reply", &["apply", "reply"]),
];

/// The section with the slowest writes of some servers. `whose` is a sentence that says whose they are.
pub(crate) fn section<'a>(whose: &str, writes: impl IntoIterator<Item = &'a SlowWrite>) -> Option<Section> {
    let mut writes: Vec<&SlowWrite> = writes.into_iter().collect();
    writes.sort_by(|a, b| b.total_us.total_cmp(&a.total_us));

    let us = |write: &SlowWrite, stage: &str| write.stages_us.get(stage).copied();
    let clock = |write: &SlowWrite| write.time_of_day().to_owned();
    let bar = |write: &&SlowWrite| {
        let part = |(css_class, name, stages): &(&'static str, &str, &[&str])| {
            let length = stages.iter().filter_map(|stage| us(write, stage)).sum();
            Segment { css_class, length, text: format!("{name} {}", time(length)) }
        };
        Row::of_parts(clock(write), Rank::Other, PARTS.iter().map(part).collect())
    };
    let rows: Vec<Row<Vec<Segment>>> = writes.iter().take(CHARTED).map(bar).collect();
    let axis = Axis::linear([writes.first()?.total_us]);
    let is_used = |stages: &[&str]| stages.iter().any(|stage| writes.iter().any(|write| us(write, stage) > Some(0.0)));
    let used_parts = PARTS.iter().filter(|(_, _, stages)| is_used(stages));

    let cells = |write: &&SlowWrite| {
        let mut cells = vec![clock(write), number(Some(write.total_us), 1)];
        cells.extend(STAGES.map(|stage| number(us(write, stage), 1)));
        cells.extend([write.op.clone(), write.bytes.to_string(), write.batch_txns.to_string()]);
        (false, cells)
    };
    let head =
        ["answered (UTC)", "total µs"].into_iter().chain(STAGES).chain(["operation", "bytes", "writes in batch"]);

    Some(Section {
        heading: "The slowest writes".into(),
        about: html! {
            (whose) "Each bar shows one write's latency inside the server, labelled with the time of its reply \
                     (UTC). Only the slowest write of each log batch is shown. "
            span.key { @for (css_class, name, _) in used_parts { span { i class=(css_class) {} (name) } " " } }
        },
        chart: rows::bars(&rows, &axis, time),
        numbers: Some(Table {
            caption: "The slowest writes, times in µs".into(),
            head: head.map(str::to_owned).collect(),
            rows: writes.iter().map(cells).collect(),
        }),
        is_open: false,
    })
}
