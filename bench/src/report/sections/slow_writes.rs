//! The chart of the slowest writes: where the time of each one went.
//!
//! **Not here**: finding them ([`crate::results::load::slow_writes`]).

use crate::numbers::time;
use crate::report::charts::axis::Axis;
use crate::report::charts::rows::{self, Rank, Row, Segment};
use crate::report::document::Section;
use crate::report::table::{Table, duration};
use crate::results::load::server_timings::STAGES;
use crate::results::load::slow_writes::SlowWrite;
use maud::html;

/// The JSON has more writes.
const CHARTED: usize = 10;

/// The parts that the chart tells apart, with their stages.
const PARTS: [(&str, &str, &[&str]); 4] = [
    ("before", "before the log", &["decode", "queue", "sequence"]),
    ("log", "log and device", &["log"]),
    ("quorum", "other servers", &["quorum"]),
    ("after", "apply and reply", &["apply", "reply"]),
];

pub(crate) fn section<'a>(heading: &str, writes: impl IntoIterator<Item = &'a SlowWrite>) -> Option<Section> {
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

    let key = rows::key(used_parts.map(|(css_class, name, _)| (*css_class, *name)));

    let mut table =
        Table::new(&[&["answered (UTC)", "total"], &STAGES[..], &["operation", "in batch", "background"]].concat());
    for write in writes.iter().take(CHARTED) {
        let times = [Some(write.total_us)].into_iter().chain(STAGES.map(|stage| us(write, stage))).map(duration);
        let rest = [write.op.clone(), write.batch_txns.to_string(), write.beside.clone().unwrap_or_default()];
        table.row(&clock(write), times.chain(rest));
    }
    Some(Section {
        about: "Each bar is the time of one write inside the server. Only the slowest of each batch is shown.".into(),
        chart: html! { (key) (rows::bars(&rows, &axis, time)) },
        ..Section::of_table(heading, table)?
    })
}
