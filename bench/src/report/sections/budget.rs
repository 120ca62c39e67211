//! The chart of where the time of a write goes.
//!
//! **Invariant**: the parts of a bar add up to its length, which is the mean latency.
//!
//! **Not here**: splitting the latency ([`crate::results::load::budget`]).

use crate::numbers::time;
use crate::report::charts::axis::Axis;
use crate::report::charts::rows::{self, Rank, Row, Segment};
use crate::report::document::Section;
use crate::report::table::{Table, duration};
use crate::results::load::budget::Part;
use maud::html;

/// The parts that the chart tells apart, in their order. The server's stages are too short to see each of them.
const CSS_CLASSES: [(&str, &str); 5] = [
    ("client", "client and network"),
    ("server", "server"),
    ("log", "log and device"),
    ("device", "device write"),
    ("flush", "device flush"),
];

/// The mean latency of a configuration, in its parts.
pub(crate) struct Bar {
    pub name: String,
    pub rank: Rank,
    pub parts: Vec<Part>,
}

impl Bar {
    fn chart_row(&self) -> Row<Vec<Segment>> {
        let segments = CSS_CLASSES.map(|(css_class, name)| {
            let parts = self.parts.iter().filter(|part| css_class_of(&part.part) == css_class);
            segment(css_class, name, parts.map(|part| part.us).sum())
        });
        Row::of_parts(self.name.clone(), self.rank, segments.to_vec())
    }
}

/// The lower bound of a write in a directory: a durable append and a TCP echo.
pub(crate) fn lower_bound(name: String, append_us: f64, echo_us: f64) -> Row<Vec<Segment>> {
    let echo = segment("client", "TCP echo", echo_us);
    let append = segment("device", "durable append", append_us);
    Row::of_parts(name, Rank::LowerBound, vec![echo, append])
}

fn segment(css_class: &'static str, name: &str, us: f64) -> Segment {
    Segment { css_class, length: us, text: format!("{name} {}", time(us)) }
}

pub(crate) fn section(bars: &[Bar], bounds: &[Row<Vec<Segment>>]) -> Option<Section> {
    let most_detailed = bars.iter().max_by_key(|bar| bar.parts.len())?;
    // Loads of reads have no parts, and neither has a server that does not report its stages.
    if most_detailed.parts.is_empty() {
        return None;
    }

    let rows: Vec<_> = bounds.iter().cloned().chain(bars.iter().map(Bar::chart_row)).collect();
    let axis = Axis::linear(rows.iter().map(|row| row.marks.iter().map(|part| part.length).sum()));
    let is_used = |css_class: &str| {
        bars.iter().flat_map(|bar| &bar.parts).any(|part| part.us > 0.0 && css_class_of(&part.part) == css_class)
    };
    let key = rows::key(CSS_CLASSES.into_iter().filter(|(css_class, _)| is_used(css_class)));

    let mut table = Table::default();
    table.row("configuration", most_detailed.parts.iter().map(|part| part.part.replace('_', " ")));
    for bar in bars {
        let us = |column: &Part| bar.parts.iter().find(|part| part.part == column.part).map(|part| part.us);
        table.row(&bar.name, most_detailed.parts.iter().map(us).map(duration));
    }
    Some(Section {
        about: "The mean latency of a write, from request to reply. With dsync, the write includes the flush.".into(),
        chart: html! { (key) (rows::bars(&rows, &axis, time)) },
        ..Section::of_table("Write latency breakdown", table)?
    })
}

fn css_class_of(part: &str) -> &'static str {
    match part {
        "client_and_network" => "client",
        "log_and_device" => "log",
        "device_write" => "device",
        "device_flush" => "flush",
        _ => "server",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_parts_there_is_no_section() {
        let bar = |parts| [Bar { name: "this load".to_owned(), rank: Rank::Other, parts }];
        assert!(section(&bar(vec![]), &[]).is_none());
        assert!(section(&bar(vec![Part { part: "log".into(), us: 5.0 }]), &[]).is_some());
    }
}
