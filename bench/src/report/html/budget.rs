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

/// A bar: its name, what it is, and the parts of the latency.
pub(crate) type Bar = (String, Rank, Vec<Part>);

/// The floor of a directory: its name, the durable append and the TCP echo, in µs.
pub(crate) type Floor = (String, f64, f64);

/// The section with the bars of some configurations (name, rank, parts) and the floors to compare them with.
pub(crate) fn section(bars: &[Bar], floors: &[Floor]) -> Option<Section> {
    let part = |css_class: &'static str, name: &str, us: f64| Segment {
        css_class,
        length: us,
        text: format!("{name} {}", time(us)),
    };
    let bar = |(name, rank, parts): &Bar| {
        let sum = |css_class: &str| parts.iter().filter(|it| css_class_of(&it.part) == css_class).map(|it| it.us).sum();
        let parts = CSS_CLASSES.map(|(css_class, name)| part(css_class, name, sum(css_class)));
        Row::of_parts(name.clone(), *rank, parts.to_vec())
    };
    let floor = |(name, append, echo): &Floor| {
        let parts = vec![part("client", "TCP echo", *echo), part("device", "durable append", *append)];
        Row::of_parts(name.clone(), Rank::Floor, parts)
    };
    let rows: Vec<Row<Vec<Segment>>> = floors.iter().map(floor).chain(bars.iter().map(bar)).collect();
    let is_used = |css_class: &str| {
        bars.iter().flat_map(|(.., parts)| parts).any(|part| part.us > 0.0 && css_class_of(&part.part) == css_class)
    };
    let css_classes: Vec<_> = CSS_CLASSES.iter().filter(|(css_class, _)| is_used(css_class)).collect();
    let axis = Axis::linear(rows.iter().map(|row| row.marks.iter().map(|part| part.length).sum()));
    // Loads of reads have no parts, and neither has a server that does not report its stages.
    let (.., most) = bars.iter().max_by_key(|(.., parts)| parts.len()).filter(|(.., parts)| !parts.is_empty())?;
    let columns: Vec<&str> = most.iter().map(|it| it.part.as_str()).collect();
    let numbers = bars.iter().map(|(name, rank, parts)| {
        let of = |column: &&str| number(parts.iter().find(|it| it.part == **column).map(|it| it.us), 1);
        let sum = number(Some(parts.iter().map(|it| it.us).sum()), 1);
        (
            matches!(rank, Rank::Cell(Standing::Best | Standing::Alone)),
            std::iter::once(name.clone()).chain(columns.iter().map(of)).chain([sum]).collect(),
        )
    });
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
            rows: numbers.collect(),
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
        let bar = |parts| [("this load".to_owned(), Rank::Other, parts)];
        assert!(section(&bar(vec![]), &[]).is_none());
        assert!(section(&bar(vec![Part { part: "log".into(), us: 5.0 }]), &[]).is_some());
    }
}
