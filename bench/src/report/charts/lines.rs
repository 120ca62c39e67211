//! Charts of lines: percentiles, latency over throughput, and time series.
//!
//! Only the lines themselves are stretched to the width of the page. Everything else stands at percentages, so the
//! text keeps its size.
//!
//! **Invariants**: each line has its name beside it, and names do not overlap. Exact values appear under the pointer
//! without a script.
//!
//! **Not here**: the text of the page, and what the lines mean.

use super::axis::{Annotation, Axis};
use super::rows::{anchor, percent};
use maud::{Markup, html};

const HEIGHT: f64 = 160.0;
/// A line with at most this number of points has a mark at each.
const MARKED: usize = 12;
/// Space for the label of an event, as a part of the width.
const EVENT_WIDTH: f64 = 0.25;
/// Least distance between the names of two lines.
const NAME_HEIGHT: f64 = 14.0;

#[derive(Debug)]
pub(crate) struct Chart<'a> {
    /// What it shows, for those who cannot see it.
    pub title: String,
    /// Its main values in words.
    pub description: String,
    pub x: Axis,
    pub x_ticks: &'a [f64],
    pub x_unit: fn(f64) -> String,
    /// The vertical axis and the unit of its labels.
    pub y: Axis,
    pub y_unit: fn(f64) -> String,
    pub lines: Vec<Line<'a>>,
    /// A limit, with its label.
    pub bound: Option<Annotation>,
    /// Moments with their labels.
    pub events: Vec<Annotation>,
    /// Texts that appear when the pointer is near these places on the horizontal axis.
    pub values: Vec<Annotation>,
}

#[derive(Debug)]
pub(crate) struct Line<'a> {
    /// The name at its end; none for a line that is only there to compare.
    pub name: &'a str,
    pub css_class: &'static str,
    pub points: Vec<(f64, f64)>,
}

impl Chart<'_> {
    pub(crate) fn draw(&self) -> Markup {
        let Chart { x, x_ticks, x_unit, y, y_unit, .. } = self;
        let down = |value: f64| format!("{:.1}", (1.0 - y.at(value)) * HEIGHT);

        html! {
            svg.lines role="img" width="100%" height=(HEIGHT + 22.0) {
                title { (self.title) }
                desc { (self.description) }
                @for tick in y.ticks(4) {
                    line.grid x2="100%" y1=(down(tick)) y2=(down(tick)) {}
                    text x="-8" y=(down(tick)) dy="4" text-anchor="end" { (y_unit(tick)) }
                }
                @for tick in *x_ticks {
                    text x=(percent(x, *tick)) y=(HEIGHT + 17.0) text-anchor=(anchor(x.at(*tick))) { (x_unit(*tick)) }
                }
                @if let Some(Annotation { value, label }) = &self.bound {
                    line.floor x2="100%" y1=(down(*value)) y2=(down(*value)) {}
                    text.floor x="0" y=(down(*value)) dy="-5" { (label) }
                }
                @for (value, label) in self.events() {
                    line.event x1=(percent(x, value)) x2=(percent(x, value)) y2=(HEIGHT) {}
                    text.event x=(percent(x, value)) y="10" dx="4" { (label) }
                }
                // The size of this inner picture is 1000 × 1000, whatever the size on the screen.
                svg width="100%" height=(HEIGHT) viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                    @for line in &self.lines { polyline class=(line.css_class) points=(self.points(line)) {} }
                }
                @for line in self.lines.iter().filter(|line| !line.name.is_empty() && line.points.len() <= MARKED) {
                    @for (at, value) in &line.points { circle class=(line.css_class) cx=(percent(x, *at)) cy=(down(*value)) r="3" {} }
                }
                @for (line, at) in self.lines.iter().zip(self.name_positions()) {
                    @if !line.name.is_empty() {
                        @if let Some((end, _)) = line.points.last() {
                            text class={ "name " (line.css_class) } x=(percent(x, *end)) y=(at)
                                dx="6" dy="4" { (line.name) }
                        }
                    }
                }
                (self.pointer())
            }
        }
    }

    /// The events. Those that are too close to the one before have no label.
    fn events(&self) -> Vec<(f64, &str)> {
        let mut free_from = 0.0;
        let mut events = Vec::new();
        for Annotation { value, label } in &self.events {
            let position = self.x.at(*value);
            let label = if position < free_from { "" } else { label };
            if !label.is_empty() {
                free_from = position + EVENT_WIDTH;
            }
            events.push((*value, label));
        }
        events
    }

    fn points(&self, line: &Line<'_>) -> String {
        let position = |(x, y): &(f64, f64)| {
            let down = 1.0 - self.y.at(*y);
            format!("{:.0},{:.0}", self.x.at(*x) * 1000.0, down * 1000.0)
        };
        line.points.iter().map(position).collect::<Vec<_>>().join(" ")
    }

    /// The height of each name: that of the line's end, or below the name before it.
    fn name_positions(&self) -> Vec<f64> {
        let end = |line: &Line<'_>| line.points.last().map_or(0.0, |(_, value)| (1.0 - self.y.at(*value)) * HEIGHT);
        let mut positions: Vec<f64> = self.lines.iter().map(end).collect();
        let mut order: Vec<usize> = (0..positions.len()).filter(|at| !self.lines[*at].name.is_empty()).collect();
        order.sort_by(|a, b| positions[*a].total_cmp(&positions[*b]));

        for pair in 1..order.len() {
            positions[order[pair]] = positions[order[pair]].max(positions[order[pair - 1]] + NAME_HEIGHT);
        }
        positions.into_iter().map(|position| position.round()).collect()
    }

    /// Invisible columns that show their text when the pointer is over them.
    fn pointer(&self) -> Markup {
        let positions: Vec<f64> = self.values.iter().map(|tooltip| self.x.at(tooltip.value) * 100.0).collect();
        let between = |a: usize| (positions[a] + positions[a + 1]) / 2.0;
        html! {
            @for (nth, Annotation { label: text, .. }) in self.values.iter().enumerate() {
                @let begin = if nth == 0 { 0.0 } else { between(nth - 1) };
                @let end = if nth + 1 == positions.len() { 100.0 } else { between(nth) };
                @let x = format!("{:.2}%", positions[nth]);
                g.value {
                    rect x={ (format!("{begin:.2}")) "%" } width={ (format!("{:.2}", (end - begin).max(0.0))) "%" } height=(HEIGHT) {}
                    line x1=(x) x2=(x) y2=(HEIGHT) {}
                    text x="100%" y="-8" text-anchor="end" { (text) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::numbers::time;

    fn chart(ends: &[f64]) -> Chart<'static> {
        let line = |end: &f64| Line { name: "a < b", css_class: "p50", points: vec![(0.0, 0.0), (10.0, *end)] };
        Chart {
            title: "t".into(),
            description: "d".into(),
            x: Axis::exactly(0.0, 10.0, false),
            x_ticks: &[0.0, 10.0],
            x_unit: time,
            y: Axis::linear([100.0]),
            y_unit: time,
            lines: ends.iter().map(line).collect(),
            bound: None,
            events: vec![
                Annotation { value: 5.0, label: "<election>".into() },
                Annotation { value: 5.1, label: "too close".into() },
            ],
            values: vec![
                Annotation { value: 0.0, label: "first".into() },
                Annotation { value: 10.0, label: "second".into() },
            ],
        }
    }

    #[test]
    fn lines_are_drawn_to_scale_and_their_names_do_not_overlap() {
        let chart = chart(&[50.0, 51.0, 49.0, 100.0]);
        assert_eq!(chart.points(&chart.lines[0]), "0,1000 1000,500");
        let mut positions = chart.name_positions();
        assert!(positions[3] < positions[1], "{positions:?}");
        assert!(positions[1] < positions[0], "{positions:?}");
        assert!(positions[0] < positions[2], "{positions:?}");
        positions.sort_by(f64::total_cmp);
        assert!(positions.windows(2).all(|pair| pair[1] - pair[0] >= NAME_HEIGHT - 1.0), "{positions:?}");
        let svg = chart.draw().into_string();
        assert!(svg.contains("&lt;election&gt;"), "{svg}");
        assert!(!svg.contains("a < b"), "{svg}");
        assert!(svg.matches("line class=\"event\"").count() == 2, "{svg}");
        assert!(!svg.contains("too close"), "{svg}");
        assert!(svg.contains("<rect x=\"50.00%\" width=\"50.00%\""), "{svg}");
    }
}
