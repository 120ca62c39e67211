//! The chart of percentiles: a small picture for each curve, with all others in grey behind it.
//!
//! The horizontal axis is logarithmic in the share of slower requests. So 99.9 % is as far from 99 % as 99 % from
//! 90 %, and the slowest requests can be seen.
//!
//! **Not here**: where the curve ends ([`corral_measure::statistics::percentiles`]).

use super::axis::{Annotation, Axis};
use super::lines::{Chart, Line};
use super::numbers::{percentile, time};
use super::page::Section;
use super::table::{Table, number};
use maud::{Markup, html};

/// Space for a label such as `99.99 %`, as a part of a picture's width.
const LABEL_WIDTH: f64 = 0.26;

pub(crate) struct Curve {
    pub name: String,
    /// True for the curve that matters most.
    pub is_main: bool,
    /// As in [`corral_measure::statistics::percentiles::points`].
    pub points: Vec<(f64, f64)>,
}

/// The section with all curves that have at least two points. The first `pictures` of them get a picture.
pub(crate) fn section(heading: &str, about: Markup, mut curves: Vec<Curve>, pictures: usize) -> Option<Section> {
    curves.retain(|curve| curve.points.len() > 1);
    let longest = curves.iter().map(|curve| &curve.points).max_by_key(|points| points.len())?;
    let (last_one_in, _) = longest[longest.len() - 1];
    let x = Axis::exactly(2.0, last_one_in.max(10.0), true);
    let y = Axis::log(curves.iter().flat_map(|curve| &curve.points).map(|(_, us)| *us));

    let row = |Curve { name, is_main, points }: &Curve| {
        let cells = (0..longest.len()).map(|at| number(points.get(at).map(|(_, us)| *us), 0));
        (*is_main, std::iter::once(name.clone()).chain(cells).collect())
    };
    let head = longest.iter().map(|(one_in, _)| percentile(*one_in));

    Some(Section {
        heading: heading.to_owned(),
        about,
        chart: html! {
            div.panels.single[curves.len() == 1] {
                @for nth in 0..curves.len().min(pictures) { (panel(&curves, nth, x, y)) }
            }
        },
        numbers: Some(Table {
            caption: "Latency in µs by percentile".into(),
            head: std::iter::once(String::new()).chain(head).collect(),
            rows: curves.iter().map(row).collect(),
        }),
        is_open: false,
    })
}

/// The picture of the nth curve, with the others behind it.
fn panel(curves: &[Curve], nth: usize, x: Axis, y: Axis) -> Markup {
    let Curve { name, is_main, points } = &curves[nth];
    let others = curves.iter().enumerate().filter(|(other, _)| *other != nth);
    let others = others.map(|(_, curve)| Line { name: "", css_class: "other", points: curve.points.clone() });
    let own = Line { name: "", css_class: "own", points: points.clone() };

    let value = |(one_in, us): &(f64, f64)| Annotation {
        value: *one_in,
        label: format!("{} within {}", percentile(*one_in), time(*us)),
    };
    let chart = Chart {
        title: format!("Percentiles: {name}"),
        description: points.iter().map(|point| value(point).label).collect::<Vec<_>>().join(", "),
        x,
        x_ticks: &ticks(&x),
        x_unit: percentile,
        y,
        y_unit: time,
        lines: others.chain([own]).collect(),
        bound: None,
        events: vec![],
        values: points.iter().map(value).collect(),
    };
    html! { div.panel { h3.main[*is_main] { (name) } (chart.draw()) } }
}

/// The median, and the decades whose labels do not overlap.
fn ticks(x: &Axis) -> Vec<f64> {
    let mut ticks = vec![2.0];
    for tick in [10.0, 100.0, 1e3, 1e4, 1e5].into_iter().filter(|tick| *tick <= x.high() * 1.01) {
        if x.at(tick) - x.at(ticks[ticks.len() - 1]) >= LABEL_WIDTH {
            ticks.push(tick);
        }
    }
    ticks
}
