//! The chart of latency over throughput, for a server that was measured under several loads.
//!
//! **Not here**: choosing the loads.

use super::axis::Axis;
use super::lines::{Chart, Line};
use super::numbers::{per_second, short, time};
use super::page::Section;
use super::table::{Table, number};
use maud::{Markup, html};

/// From this ratio of the highest to the lowest rate on, the axis is logarithmic.
const WIDE: f64 = 20.0;

/// A point of a curve.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names say it")]
pub(crate) struct Point {
    pub load: String,
    pub ops_per_s: f64,
    pub p50_us: f64,
    pub p99_us: Option<f64>,
}

/// A curve: its name, whether it matters most, and its points.
pub(crate) type Curve = (String, bool, Vec<Point>);

/// The section with all curves that have at least three points. `bound_us` is a limit for the p99.
pub(crate) fn section(mut curves: Vec<Curve>, bound_us: Option<f64>) -> Option<Section> {
    curves.retain(|(.., points)| points.len() > 2);
    curves.iter_mut().for_each(|(.., points)| points.sort_by(|a, b| a.ops_per_s.total_cmp(&b.ops_per_s)));
    let points = || curves.iter().flat_map(|(.., points)| points);
    points().next()?;
    let rates = || points().map(|it| it.ops_per_s);
    let is_wide = rates().fold(0.0, f64::max) > rates().fold(f64::INFINITY, f64::min) * WIDE;
    let x = if is_wide { Axis::log(rates()) } else { Axis::linear(rates()) };
    let y = Axis::log(points().flat_map(|it| [Some(it.p50_us), it.p99_us]).flatten().chain(bound_us));
    // Small pictures side by side have room for two labels.
    let ticks = x.ticks(if curves.len() == 1 { 5 } else { 2 });
    let text = |it: &Point| {
        let p99 = it.p99_us.map_or(String::new(), |us| format!(", p99 {}", time(us)));
        (it.ops_per_s, format!("{}/s: p50 {}{p99}", short(it.ops_per_s), time(it.p50_us)))
    };
    let panel = |(name, is_main, points): &Curve| -> Markup {
        let line = |name, css_class, pick: fn(&Point) -> Option<f64>| {
            let points = points.iter().filter_map(|it| Some((it.ops_per_s, pick(it)?))).collect();
            Line { name, css_class, points }
        };
        let chart = Chart {
            title: format!("Latency versus throughput: {name}"),
            description: points.iter().map(|it| text(it).1).collect::<Vec<_>>().join("; "),
            x: (x, &ticks, per_second),
            y: (y, time),
            lines: vec![line("p99", "p99", |it| it.p99_us), line("p50", "p50", |it| Some(it.p50_us))],
            bound: bound_us.map(|us| (us, format!("p99 limit: {}", time(us)))),
            events: vec![],
            values: points.iter().map(text).collect(),
        };
        html! { div.panel { h3.main[*is_main] { (name) } (chart.draw()) } }
    };
    let rows = curves.iter().flat_map(|(name, is_main, points)| {
        points.iter().map(|it| {
            let figures = [number(Some(it.ops_per_s), 0), number(Some(it.p50_us), 1), number(it.p99_us, 1)];
            (*is_main, [vec![name.clone(), it.load.clone()], figures.into()].concat())
        })
    });
    Some(Section {
        heading: "Latency versus throughput".into(),
        about: html! { "Each point is a load, or the median of its repeats. Throughput increases to the right." },
        chart: html! { div.panels.single[curves.len() == 1] { @for curve in &curves { (panel(curve)) } } },
        numbers: Some(Table {
            caption: "Latency versus throughput".into(),
            head: ["", "load", "per second", "p50 µs", "p99 µs"].map(str::to_owned).to_vec(),
            rows: rows.collect(),
        }),
        is_open: false,
    })
}
