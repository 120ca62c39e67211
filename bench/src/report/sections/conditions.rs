//! The charts of a sweep's conditions: the value at each rate against the limit.

use crate::numbers::short;
use crate::report::charts::axis::{Annotation, Axis};
use crate::report::charts::rows::{self, Rank, Row, Spread};
use crate::report::document::Section;
use crate::results::load::checks::{Check, Unit};
use crate::results::load::sweep::Point;
use maud::{Markup, html};

/// The section of a sweep whose `points` are sorted by rate.
pub(crate) fn of_sweep(points: &[Point]) -> Option<Section> {
    let mut charts = Vec::new();
    for (index, check) in points.first()?.conditions.iter().enumerate() {
        let rates = points.chunk_by(|a, b| a.target_per_s == b.target_per_s).map(|steps| {
            let checks = steps.iter().filter_map(|step| step.conditions.get(index)).collect();
            (format!("{}/s", short(steps[0].target_per_s)), checks)
        });
        charts.push(chart(&check.condition, check, rates.collect()));
    }
    (!charts.is_empty()).then(|| Section {
        heading: "Conditions".into(),
        about: "Each row is a target rate, with the median and the range of its repeats.".into(),
        chart: html! { @for chart in charts { (chart) } },
        is_page_only: true,
        ..Section::default()
    })
}

/// One row for each named group of results, and a line at the limit of `condition`.
fn chart(title: &str, condition: &Check, groups: Vec<(String, Vec<&Check>)>) -> Markup {
    let format = condition.unit.formatter();
    let row = |(name, checks): (String, Vec<&Check>)| {
        let values: Vec<f64> = checks.iter().filter_map(|check| check.value).collect();
        let low = values.iter().copied().reduce(f64::min)?;
        let high = values.iter().copied().reduce(f64::max)?;
        let middle = corral_measure::statistics::median(values);
        Some(Row { name, rank: Rank::Other, text: format(middle), marks: vec![Spread { middle, low, high }] })
    };

    let rows: Vec<_> = groups.into_iter().filter_map(row).collect();
    let values = rows::extremes(&rows).chain([condition.limit]);
    let axis = if condition.unit == Unit::Us && rows.len() > 1 { Axis::log(values) } else { Axis::linear(values) };
    let limit = Annotation { value: condition.limit, label: format!("limit: {}", format(condition.limit)) };

    html! {
        p { b { (title) } }
        @if !rows.is_empty() { (rows::dots(&rows, &[], &axis, format, Some(limit))) }
    }
}
