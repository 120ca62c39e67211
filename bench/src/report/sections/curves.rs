//! The chart of percentiles: the latency distribution of each candidate.
//!
//! The horizontal axis is logarithmic in the share of slower requests. So 99.9 % is as far from 99 % as 99 % from
//! 90 %, and the slowest requests can be seen.
//!
//! **Not here**: where the curve ends ([`corral_measure::statistics::percentiles`]).

use crate::numbers::{percentile, time};
use crate::report::charts::axis::{Annotation, Axis};
use crate::report::charts::lines::{Chart, Line};
use crate::report::charts::rows;
use corral_measure::statistics::percentiles::points;
use maud::{Markup, html};
use std::collections::BTreeMap;

/// Space for a label such as `99.99 %`, as a part of a picture's width.
const LABEL_WIDTH: f64 = 0.18;
/// Further curves are grey, and have no name.
const CSS_CLASSES: [&str; 6] = ["c0", "c1", "c2", "c3", "c4", "c5"];

/// Draws the named curves of percentiles, of which the first matters most. `None` if there are too few samples.
pub(crate) fn chart(title: &str, curves: &[(String, &BTreeMap<String, f64>)]) -> Option<Markup> {
    let css_classes = CSS_CLASSES.into_iter().chain(std::iter::repeat("other"));
    let lines = curves.iter().zip(css_classes).map(|((_, curve), css_class)| Line {
        name: "",
        css_class,
        points: points(curve),
    });
    let mut lines: Vec<Line<'_>> = lines.collect();
    let all = || lines.iter().flat_map(|line| &line.points);
    let x = Axis::exactly(2.0, all().map(|(one_in, _)| *one_in).reduce(f64::max)?.max(10.0), true);
    let y = Axis::log(all().map(|(_, us)| *us));

    let value = |(one_in, us): &(f64, f64)| Annotation {
        value: *one_in,
        label: format!("{} within {}", percentile(*one_in), time(*us)),
    };
    let values: Vec<Annotation> = lines[0].points.iter().map(value).collect();
    // The last line is drawn on top.
    lines.reverse();
    let chart = Chart {
        title: title.to_owned(),
        description: values.iter().map(|value| value.label.as_str()).collect::<Vec<_>>().join(", "),
        x,
        x_ticks: &ticks(&x),
        x_unit: percentile,
        y,
        y_unit: time,
        lines,
        bound: None,
        events: vec![],
        values,
    };

    let key = rows::key(CSS_CLASSES.into_iter().zip(curves.iter().map(|(name, _)| name.as_str())));
    Some(html! { div.panels.single { div.panel { h3 { (title) } (chart.draw()) (key) } } })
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
