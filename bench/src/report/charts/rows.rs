//! Charts with one row for each configuration: dots for latencies and rates, bars for the parts of a time.
//!
//! The rows are HTML and only their marks are SVG. So long names wrap, and on a narrow screen the name stands above
//! its marks. All positions are percentages of the width: the chart is as wide as the page lets it be, and the text
//! keeps its size.
//!
//! **Not here**: the text of the page, and which rows there are.

use super::axis::{Annotation, Axis};
use crate::results::disks::Standing;
use maud::{Markup, html};

/// Labels on an axis. More would touch each other on a phone.
const TICKS: usize = 5;
/// Space for the label of a mark, as a part of the width of a phone.
const LABEL_WIDTH: f64 = 0.17;
/// A label that is centred further right would leave the page.
const LABEL_POSITION_MAX: f64 = 0.92;
/// Additional height of the row that has these labels.
const LABEL_HEIGHT: u32 = 14;

/// Median, lowest and highest value over the rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub middle: f64,
    pub low: f64,
    pub high: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rank {
    Cell(Standing),
    /// It is not compared with others.
    Other,
    /// The least time that a write needs.
    LowerBound,
}

impl Rank {
    /// The words behind the name.
    pub(crate) fn caption(self) -> &'static str {
        match self {
            Rank::Cell(standing) => standing.in_words(),
            Rank::Other => "",
            Rank::LowerBound => "without a server",
        }
    }

    fn css_class(self) -> &'static str {
        match self {
            Rank::Cell(Standing::Best | Standing::Alone) => "main",
            Rank::Cell(Standing::NotDurable | Standing::Excluded | Standing::AtRisk) | Rank::LowerBound => "faint",
            Rank::Cell(_) | Rank::Other => "",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Row<T> {
    pub name: String,
    pub rank: Rank,
    /// Its metrics in words, for those who cannot see the marks or want exact values.
    pub text: String,
    pub marks: T,
}

/// Dots on a common axis, with the value of the first one beside the name of the row. The nth mark has the nth shape: a
/// disc, a ring, a line. A thick line behind each one shows the spread. In the first row, the marks have `names`.
/// `floor` is a line through all rows, with its label.
pub(crate) fn dots(
    rows: &[Row<Vec<Spread>>],
    names: &[&str],
    axis: &Axis,
    unit: fn(f64) -> String,
    floor: Option<Annotation>,
) -> Markup {
    let track = |nth: usize, row: &Row<Vec<Spread>>| {
        let top = if nth == 0 && !names.is_empty() { LABEL_HEIGHT } else { 0 };
        let middle = top + 13;
        let height = top + 26;
        html! {
            svg class={ "track " (row.rank.css_class()) } role="img" width="100%" height=(height) {
                title { (row.name) ": " (row.text) }
                (grid(axis))
                @if let Some(Annotation { value, .. }) = &floor {
                    line.floor x1=(percent(axis, *value)) x2=(percent(axis, *value)) y2=(height) {}
                }
                @for (nth, mark) in row.marks.iter().enumerate().filter(|(_, mark)| mark.low < mark.high) {
                    line class={ "spread s" (nth) } x1=(percent(axis, mark.low)) x2=(percent(axis, mark.high)) y1=(middle) y2=(middle) {}
                }
                @for (nth, mark) in row.marks.iter().enumerate() {
                    (shape(nth, &percent(axis, mark.middle), middle))
                }
                @if top > 0 {
                    @for (name, position) in names.iter().zip(label_positions(&row.marks, axis)) {
                        text x={ (format!("{:.2}", position * 100.0)) "%" } y="12" text-anchor="middle" { (name) }
                    }
                }
            }
        }
    };

    html! {
        div.rows.dots {
            @if let Some(Annotation { value, label }) = &floor {
                svg.track aria-hidden="true" width="100%" height="16" {
                    text.floor x=(percent(axis, *value)) y="12" text-anchor=(side(axis.at(*value))) { (label) }
                }
            }
            @for (nth, row) in rows.iter().enumerate() {
                (name(row))
                div class={ "value " (row.rank.css_class()) } { @if let Some(mark) = row.marks.first() { (unit(mark.middle)) } }
                (track(nth, row))
            }
            (labels(axis, unit))
        }
    }
}

/// The values that the axis of these rows must cover.
pub(crate) fn extremes(rows: &[Row<Vec<Spread>>]) -> impl Iterator<Item = f64> {
    rows.iter().flat_map(|row| &row.marks).flat_map(|mark| [mark.low, mark.high])
}

/// The place of each mark's name: above the mark, or as far to the right as the name before it needs.
fn label_positions(marks: &[Spread], axis: &Axis) -> Vec<f64> {
    let mut positions: Vec<f64> = marks.iter().map(|mark| axis.at(mark.middle)).collect();
    let mut ascending: Vec<&mut f64> = positions.iter_mut().collect();
    ascending.sort_by(|a, b| a.total_cmp(b));

    let mut free_from = 0.0;
    for position in ascending {
        *position = position.max(free_from);
        free_from = *position + LABEL_WIDTH;
    }

    let excess = positions.iter().fold(0.0, |excess, position| (position - LABEL_POSITION_MAX).max(excess));
    positions.iter().map(|position| if *position > 0.5 { position - excess } else { *position }).collect()
}

fn shape(nth: usize, x: &str, y: u32) -> Markup {
    html! {
        @match nth {
            0 => circle.mark.m0 cx=(x) cy=(y) r="5" {},
            1 => circle.mark.m1 cx=(x) cy=(y) r="4" {},
            _ => line.mark.m2 x1=(x) x2=(x) y1=(y - 6) y2=(y + 6) {},
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub css_class: &'static str,
    pub length: f64,
    /// Its name and value.
    pub text: String,
}

impl Row<Vec<Segment>> {
    /// A row with these parts. Those without a length are left out.
    pub(crate) fn of_parts(name: String, rank: Rank, mut marks: Vec<Segment>) -> Self {
        marks.retain(|part| part.length > 0.0);
        let text = marks.iter().map(|part| part.text.clone()).collect::<Vec<_>>().join(", ");
        Row { name, rank, text, marks }
    }
}

/// Bars of parts on a common axis from 0, each with its sum at the end.
pub(crate) fn bars(rows: &[Row<Vec<Segment>>], axis: &Axis, unit: fn(f64) -> String) -> Markup {
    let bar = |row: &Row<Vec<Segment>>| {
        let mut end = 0.0;
        let mut placed = Vec::new();
        for part in &row.marks {
            let begin = end;
            end += part.length;
            placed.push((part, begin, end));
        }

        html! {
            svg class={ "track " (row.rank.css_class()) } role="img" width="100%" height="30" {
                title { (row.name) ": " (row.text) }
                (grid(axis))
                @for (part, begin, end) in placed {
                    rect class=(part.css_class) x=(percent(axis, begin)) y="5" height="20"
                        width={ (format!("{:.2}", (axis.at(end) - axis.at(begin)) * 100.0)) "%" } { title { (part.text) } }
                }
                text.sum x=(percent(axis, end)) y="19" dx="6" { (unit(end)) }
            }
        }
    };

    html! {
        div.rows.bars {
            @for row in rows { (name(row)) (bar(row)) }
            (labels(axis, unit))
        }
    }
}

fn name<T>(row: &Row<T>) -> Markup {
    let caption = row.rank.caption();
    html! {
        div class={ "name " (row.rank.css_class()) } { (row.name) @if !caption.is_empty() { " " small { (caption) } } }
    }
}

fn grid(axis: &Axis) -> Markup {
    html! { @for tick in axis.ticks(TICKS) { line.grid x1=(percent(axis, tick)) x2=(percent(axis, tick)) y2="100%" {} } }
}

fn labels(axis: &Axis, unit: fn(f64) -> String) -> Markup {
    html! {
        svg.track aria-hidden="true" width="100%" height="18" {
            @for tick in axis.ticks(TICKS) {
                text x=(percent(axis, tick)) y="14" text-anchor=(anchor(axis.at(tick))) { (unit(tick)) }
            }
        }
    }
}

/// The place of a value in SVG.
pub(crate) fn percent(axis: &Axis, value: f64) -> String {
    format!("{:.2}%", axis.at(value) * 100.0)
}

/// Puts a long label on the side of its place where there is more space.
fn side(position: f64) -> &'static str {
    if position < 0.5 { "start" } else { "end" }
}

/// Keeps the labels at both ends inside the chart.
pub(crate) fn anchor(position: f64) -> &'static str {
    match position {
        position if position < 0.04 => "start",
        position if position > 0.9 => "end",
        _ => "middle",
    }
}

/// The colours of a chart, each with its CSS class and its name.
pub(crate) fn key<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> Markup {
    html! { p.key { @for (css_class, name) in entries { span { i class=(css_class) {} (name) } " " } } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::numbers::time;

    fn row<T>(marks: T) -> Row<T> {
        Row { name: "<a> & b".into(), rank: Rank::Cell(Standing::Best), text: "p50 1".into(), marks }
    }

    #[test]
    fn dots_stand_where_their_values_are() {
        let axis = Axis::log([10.0, 1000.0]);
        let marks = vec![Spread { middle: 100.0, low: 10.0, high: 1000.0 }];
        let chart = dots(&[row(marks)], &["p50"], &axis, time, Some(Annotation { value: 10.0, label: "floor".into() }))
            .into_string();
        assert!(chart.contains("cx=\"50.00%\""), "{chart}");
        assert!(chart.contains("x1=\"0.00%\" x2=\"100.00%\""), "{chart}");
        assert!(chart.contains("<text x=\"50.00%\" y=\"12\" text-anchor=\"middle\">p50</text>"), "{chart}");
        assert!(chart.contains("&lt;a&gt; &amp; b"), "{chart}");
        assert!(!chart.contains("<a>"), "{chart}");
        assert!(chart.contains("<div class=\"value main\">100 µs</div>"), "{chart}");
    }

    #[test]
    fn names_of_marks_do_not_overlap() {
        let mark = |middle| Spread { middle, low: middle, high: middle };
        let positions = label_positions(&[100.0, 110.0, 120.0, 900.0].map(mark), &Axis::exactly(0.0, 1000.0, false));
        assert_eq!(
            positions.iter().map(|position| (position * 100.0).round()).collect::<Vec<_>>(),
            [10.0, 27.0, 44.0, 90.0]
        );
    }

    #[test]
    fn parts_follow_each_other_and_the_sum_stands_at_the_end() {
        // The sum of nothing is -0 in Rust.
        let part = |length| Segment { css_class: "server", length, text: format!("x {}", time(length)) };
        let parts = vec![part(25.0), part(-0.0), part(50.0)];
        let row = Row::of_parts("a".into(), Rank::Other, parts);
        assert_eq!(row.text, "x 25 µs, x 50 µs");
        let chart = bars(&[row], &Axis::linear([100.0]), time).into_string();
        assert!(chart.contains("x=\"0.00%\" y=\"5\" height=\"20\" width=\"25.00%\""), "{chart}");
        assert!(chart.contains("x=\"25.00%\" y=\"5\" height=\"20\" width=\"50.00%\""), "{chart}");
        assert_eq!((chart.matches("<rect").count(), chart.matches("75 µs").count()), (2, 1), "{chart}");
    }
}
