//! The time series of a run: latency and throughput.
//!
//! **Invariant**: a long run is summed up in at most [`INTERVALS`] parts, so that the page stays small.
//!
//! **Not here**: change-point detection ([`corral_measure::statistics::change_points`]).

use crate::numbers::{per_second, short, time};
use crate::report::charts::axis::{Annotation, Axis};
use crate::report::charts::lines::{Chart, Line};
use crate::report::document::Section;
use crate::report::table::{Table, duration, number};
use crate::results::load::events::Event;
use corral_measure::load::intervals::IntervalSample;
use corral_measure::statistics::median_of;
use maud::html;

/// Most parts of a time series. A steady run has as many intervals.
const INTERVALS: usize = 180;
/// From this length on, the axis has minutes, in seconds.
const LONG: f64 = 600.0;

/// A metric of an interval, if it has it.
type Pick = fn(&IntervalSample) -> Option<f64>;

/// The latencies in the chart. Each name is also a CSS class.
const LATENCIES: [(&str, Pick); 3] =
    [("max", |sample| sample.max_us), ("p99", |sample| sample.p99_us), ("median", |sample| sample.p50_us)];

/// Sums up neighbours until at most [`INTERVALS`] are left. The median stands for the medians, and the highest value
/// for the percentiles above.
fn summed_up(intervals: &[IntervalSample]) -> Vec<IntervalSample> {
    let size = intervals.len().div_ceil(INTERVALS).max(1);
    let sum_up = |part: &[IntervalSample]| {
        let highest = |pick: Pick| part.iter().filter_map(pick).reduce(f64::max);
        IntervalSample {
            at_s: part[0].at_s,
            ops_per_s: part
                .iter()
                .map(|sample| sample.ops_per_s)
                .sum::<Option<f64>>()
                .map(|sum| sum / part.len() as f64),
            mean_us: None,
            p50_us: median_of(part.iter().filter_map(|sample| sample.p50_us)),
            p99_us: highest(|sample| sample.p99_us),
            max_us: highest(|sample| sample.max_us),
            errors: part.iter().map(|sample| sample.errors).sum(),
        }
    };
    intervals.chunks(size).map(sum_up).collect()
}

/// The section of a run with at least two intervals. `about` is what happened, in sentences.
pub(crate) fn section(heading: &str, about: String, intervals: &[IntervalSample], events: &[Event]) -> Option<Section> {
    let measured: Vec<IntervalSample> =
        intervals.iter().filter(|sample| sample.at_s >= 0.0 && sample.ops_per_s.is_some()).cloned().collect();
    let intervals = summed_up(&measured);
    let [first, .., last] = &intervals[..] else { return None };

    let unit_s = if last.at_s >= LONG { 60.0 } else { 1.0 };
    let moment: fn(f64) -> String =
        if last.at_s >= LONG { |at| format!("{} min", short(at)) } else { |at| format!("{} s", short(at)) };
    let x = Axis::exactly(first.at_s / unit_s, last.at_s / unit_s, false);
    let ticks = x.ticks(6);

    let lines = latency_lines(&intervals, unit_s);
    let y = Axis::log(lines.iter().flat_map(|line| &line.points).map(|(_, us)| *us));
    let text = |sample: &IntervalSample| {
        let us = LATENCIES.iter().rev().filter_map(|(name, pick)| Some(format!("{name} {}", time(pick(sample)?))));
        let at = sample.at_s / unit_s;
        Annotation { value: at, label: format!("{}: {}", moment(at), us.collect::<Vec<_>>().join(", ")) }
    };
    let latency = Chart {
        title: "Latency over time".into(),
        description: "The median, p99 and maximum latency of each interval".into(),
        x,
        x_ticks: &ticks,
        x_unit: moment,
        y,
        y_unit: time,
        lines,
        bound: None,
        events: events
            .iter()
            .filter(|event| event.at_s >= 0.0)
            .map(|event| Annotation { value: event.at_s / unit_s, label: event.what.clone() })
            .collect(),
        values: intervals.iter().map(text).collect(),
    };

    let rates: Vec<(f64, f64)> =
        intervals.iter().filter_map(|sample| Some((sample.at_s / unit_s, sample.ops_per_s?))).collect();
    let rate = Chart {
        title: "Requests per second over time".into(),
        description: "Successful replies in each interval".into(),
        x,
        x_ticks: &ticks,
        x_unit: moment,
        y: Axis::linear(rates.iter().map(|(_, rate)| *rate)),
        y_unit: per_second,
        values: rates
            .iter()
            .map(|(at, rate)| Annotation { value: *at, label: format!("{}: {} per second", moment(*at), short(*rate)) })
            .collect(),
        lines: vec![Line { name: "", css_class: "own", points: rates }],
        bound: None,
        events: vec![],
    };

    Some(Section {
        heading: heading.to_owned(),
        about,
        chart: html! {
            div.panels.single {
                div.panel { h3 { "Latency" } (latency.draw()) }
                div.panel { h3 { "Requests per second" } (rate.draw()) }
            }
        },
        table: table(&intervals),
        facts: Vec::new(),
        is_page_only: true,
    })
}

/// The lines of [`LATENCIES`], on a time axis whose unit is `unit_s` seconds.
fn latency_lines(intervals: &[IntervalSample], unit_s: f64) -> Vec<Line<'static>> {
    // The lines have a gap where nothing was answered.
    let parts: Vec<_> = intervals.split(|sample| sample.max_us.is_none()).filter(|part| !part.is_empty()).collect();

    let mut lines = Vec::new();
    for (name, pick) in LATENCIES {
        // A line must not hide that some intervals had too few requests for its percentile.
        if parts.iter().copied().flatten().any(|sample| pick(sample).is_none()) {
            continue;
        }

        for (nth, part) in parts.iter().enumerate() {
            let points = part.iter().filter_map(|sample| Some((sample.at_s / unit_s, pick(sample)?))).collect();
            let is_last = nth + 1 == parts.len();
            lines.push(Line { name: if is_last { name } else { "" }, css_class: name, points });
        }
    }
    lines
}

fn table(intervals: &[IntervalSample]) -> Table {
    let mut table = Table::new(&["at", "per second", "median", "p99", "max", "errors"]);
    for sample in intervals {
        let [p50, p99, max] = [sample.p50_us, sample.p99_us, sample.max_us].map(duration);
        table.row(
            &format!("{} s", short(sample.at_s)),
            [number(sample.ops_per_s, 0), p50, p99, max, sample.errors.to_string()],
        );
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at_s: f64, ops_per_s: f64) -> IntervalSample {
        let [p50_us, p99_us, max_us] = [300.0, 900.0, 5_000.0].map(Some);
        IntervalSample { at_s, ops_per_s: Some(ops_per_s), mean_us: None, p50_us, p99_us, max_us, errors: 0 }
    }

    #[test]
    fn an_outage_is_a_gap_in_the_lines() {
        let interval = |nth: u32| match nth {
            4 => IntervalSample { at_s: 4.0, ops_per_s: Some(0.0), ..IntervalSample::default() },
            _ => sample(nth.into(), 900.0),
        };
        let intervals: Vec<IntervalSample> = (0..10).map(interval).collect();
        let chart = section("Over time", "About.".into(), &intervals, &[]).unwrap().chart.into_string();
        assert_eq!(["median", "p99"].map(|name| chart.matches(&format!("polyline class=\"{name}\"")).count()), [2, 2]);
        assert_eq!(chart.matches(">median</text>").count(), 1, "{chart}");
    }

    #[test]
    fn a_long_run_has_minutes_and_its_changes() {
        let interval = |nth: u32| sample(f64::from(nth) * 10.0, if nth < 72 { 30_000.0 } else { 4_000.0 });
        let intervals: Vec<IntervalSample> = (0..180).map(interval).collect();
        let event = Event { at_s: 720.0, server: String::new(), what: "7.5 times slower".into() };
        let section = section("Over time", "About.".into(), &intervals, &[event]).unwrap();
        let chart = section.chart.into_string();
        assert!(chart.contains(">10 min</text>"), "{chart}");
        assert!(chart.contains(">7.5 times slower</text>"), "{chart}");
        assert!(chart.contains("12 min: 4,000 per second"), "{chart}");
        assert_eq!(section.table.rows.len(), 180);
    }
}
