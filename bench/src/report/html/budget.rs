//! The chart of where the time of a write goes.
//!
//! **Invariant**: the parts of a bar add up to its length, which is the mean latency.
//!
//! **Not here**: splitting the latency ([`crate::commands::load::budget`]).

use super::axis::Axis;
use super::numbers::time;
use super::page::Section;
use super::rows::{self, Rank, Row, Segment};
use super::table::{Table, number};
use crate::commands::disks::Standing;
use crate::commands::load::budget::Part;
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

    fn table_row(&self, columns: &[&str]) -> (bool, Vec<String>) {
        let mut cells = vec![self.name.clone()];
        for column in columns {
            let part = self.parts.iter().find(|part| part.part == *column);
            cells.push(number(part.map(|part| part.us), 1));
        }
        cells.push(number(Some(self.parts.iter().map(|part| part.us).sum()), 1));

        let is_main = matches!(self.rank, Rank::Cell(Standing::Best | Standing::Alone));
        (is_main, cells)
    }
}

/// The floor of a directory: a durable append and a TCP echo.
pub(crate) struct Floor {
    pub name: String,
    pub append_us: f64,
    pub echo_us: f64,
}

impl Floor {
    fn chart_row(&self) -> Row<Vec<Segment>> {
        let echo = segment("client", "TCP echo", self.echo_us);
        let append = segment("device", "durable append", self.append_us);
        Row::of_parts(self.name.clone(), Rank::Floor, vec![echo, append])
    }
}

fn segment(css_class: &'static str, name: &str, us: f64) -> Segment {
    Segment { css_class, length: us, text: format!("{name} {}", time(us)) }
}

/// The section with the bars of some configurations and the floors to compare them with.
pub(crate) fn section(bars: &[Bar], floors: &[Floor]) -> Option<Section> {
    let most_detailed = bars.iter().max_by_key(|bar| bar.parts.len())?;
    // Loads of reads have no parts, and neither has a server that does not report its stages.
    if most_detailed.parts.is_empty() {
        return None;
    }

    let rows: Vec<_> = floors.iter().map(Floor::chart_row).chain(bars.iter().map(Bar::chart_row)).collect();
    let axis = Axis::linear(rows.iter().map(|row| row.marks.iter().map(|part| part.length).sum()));
    let is_used = |css_class: &str| {
        bars.iter().flat_map(|bar| &bar.parts).any(|part| part.us > 0.0 && css_class_of(&part.part) == css_class)
    };
    let css_classes: Vec<_> = CSS_CLASSES.iter().filter(|(css_class, _)| is_used(css_class)).collect();

    let columns: Vec<&str> = most_detailed.parts.iter().map(|part| part.part.as_str()).collect();
    let head = columns.iter().map(|column| column.replace('_', " "));
    Some(Section {
        heading: "Write latency breakdown".into(),
        about: html! {
            "The mean latency of a write, from the client's request to the reply. With dsync, the device \
             write includes the flush. "
            span.key { @for (css_class, name) in css_classes { span { i class=(css_class) {} (name) } " " } }
        },
        chart: rows::bars(&rows, &axis, time),
        numbers: Some(Table {
            caption: "Components of the mean latency in µs".into(),
            head: std::iter::once("configuration".into()).chain(head).chain(["sum".into()]).collect(),
            rows: bars.iter().map(|bar| bar.table_row(&columns)).collect(),
        }),
        is_open: false,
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
