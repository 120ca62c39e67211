//! The chart of latency over throughput, for a server that was measured under several loads.
//!
//! **Not here**: choosing the loads.

use crate::numbers::{per_second, short, time};
use crate::report::charts::axis::{Annotation, Axis};
use crate::report::charts::lines::{Chart, Line};
use crate::report::document::Section;
use maud::{Markup, html};

/// From this ratio of the highest to the lowest rate on, the axis is logarithmic.
const WIDE: f64 = 20.0;

#[derive(Clone, Debug)]
pub(crate) struct Point {
    pub ops_per_s: f64,
    pub p50_us: f64,
    pub p99_us: Option<f64>,
}

pub(crate) struct Curve {
    pub name: String,
    /// True for the curve that matters most.
    pub is_main: bool,
    pub points: Vec<Point>,
}

/// The section with all curves that have at least three points. `bound_us` is a limit for the p99.
pub(crate) fn section(mut curves: Vec<Curve>, bound_us: Option<f64>) -> Option<Section> {
    curves.retain(|curve| curve.points.len() > 2);
    if curves.is_empty() {
        return None;
    }
    for curve in &mut curves {
        curve.points.sort_by(|a, b| a.ops_per_s.total_cmp(&b.ops_per_s));
    }

    let points = || curves.iter().flat_map(|curve| &curve.points);
    let rates = || points().map(|point| point.ops_per_s);
    let is_wide = rates().fold(0.0, f64::max) > rates().fold(f64::INFINITY, f64::min) * WIDE;
    let x = if is_wide { Axis::log(rates()) } else { Axis::linear(rates()) };
    let y = Axis::log(points().flat_map(|point| [Some(point.p50_us), point.p99_us]).flatten().chain(bound_us));
    // Small pictures side by side have space for two labels.
    let ticks = x.ticks(if curves.len() == 1 { 5 } else { 2 });

    Some(Section {
        heading: "Latency versus throughput".into(),
        about: "Each point is a load, or the median of its repeats.".into(),
        chart: html! {
            div.panels.single[curves.len() == 1] { @for curve in &curves { (panel(curve, x, &ticks, y, bound_us)) } }
        },
        is_page_only: true,
        ..Section::default()
    })
}

fn panel(curve: &Curve, x: Axis, x_ticks: &[f64], y: Axis, bound_us: Option<f64>) -> Markup {
    let Curve { name, is_main, points } = curve;
    let line = |name, pick: fn(&Point) -> Option<f64>| {
        let points = points.iter().filter_map(|point| Some((point.ops_per_s, pick(point)?))).collect();
        Line { name, css_class: name, points }
    };

    let chart = Chart {
        title: format!("Latency versus throughput: {name}"),
        description: points.iter().map(describe).collect::<Vec<_>>().join("; "),
        x,
        x_ticks,
        x_unit: per_second,
        y,
        y_unit: time,
        lines: vec![line("p99", |point| point.p99_us), line("median", |point| Some(point.p50_us))],
        bound: bound_us.map(|us| Annotation { value: us, label: format!("p99 limit: {}", time(us)) }),
        events: vec![],
        values: points.iter().map(|point| Annotation { value: point.ops_per_s, label: describe(point) }).collect(),
    };
    html! { div.panel { h3.main[*is_main] { (name) } (chart.draw()) } }
}

fn describe(point: &Point) -> String {
    let p99 = point.p99_us.map_or(String::new(), |us| format!(", p99 {}", time(us)));
    format!("{}/s: median {}{p99}", short(point.ops_per_s), time(point.p50_us))
}
