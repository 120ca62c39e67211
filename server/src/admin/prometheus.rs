//! The metrics in the text format of Prometheus, version 0.0.4.
//!
//! Times of histograms are in seconds there. The bounds of their buckets grow by a factor of 1.6, so a quantile that
//! Prometheus computes from them is never wrong by more than that.
//!
//! **Invariant**: all lines of a metric stand together, after one `# HELP` and one `# TYPE`.
//!
//! **Not here**: the list of metrics ([`super::metrics`]).

use super::metrics::{Aggregate, Listing, Metric, QUANTILES, Unit, Value, metrics};
use super::report::{ServerInfo, ServerReport};
use corral_engine::histogram::Histogram;
use std::fmt::Write;

pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Bounds of time in each decade, from the first one in units of 100 ns.
const DECADE: [u64; 5] = [10, 16, 25, 40, 63];
/// Decades from 1 µs to 10 s.
const DECADES: u32 = 7;

pub(super) fn exposition(info: &ServerInfo, report: &ServerReport) -> String {
    let mut out = String::new();
    let mut last = String::new();
    for Metric { name, help, value } in metrics(info, report, Listing::Complete) {
        let (name, kind) = match &value {
            Value::Text(_) | Value::Gauge(_) | Value::GaugeOf(_) | Value::Each(..) => (name.to_owned(), "gauge"),
            Value::Counter(_) | Value::CounterOf(_) => (name.to_owned(), "counter"),
            Value::Summary(_) | Value::Percentiles(_) | Value::PercentilesOf(_) => (name.to_owned(), "summary"),
            Value::Histogram(unit, _) => (format!("{name}_{}", unit.suffixes().prometheus), "histogram"),
            Value::Stage(..) => (format!("{name}_seconds"), "histogram"),
        };

        if name != last {
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        }
        let _ = samples(&mut out, &name, value);
        last = name;
    }
    out
}

/// The lines of a metric that follow its `# HELP` and `# TYPE`.
fn samples(out: &mut String, name: &str, value: Value) -> std::fmt::Result {
    match value {
        Value::Text(text) => writeln!(out, "{name}{{value=\"{text}\"}} 1")?,
        Value::Gauge(value) | Value::Counter(value) => writeln!(out, "{name} {value}")?,
        Value::GaugeOf(values) | Value::CounterOf(values) => samples(out, name, Value::Each("key", values))?,
        Value::Each(label, values) => {
            for (key, value) in values {
                writeln!(out, "{name}{{{label}=\"{key}\"}} {value}")?;
            }
        }
        Value::Summary(aggregate) | Value::Percentiles(aggregate) => summary(out, name, "", &aggregate)?,
        Value::PercentilesOf(aggregates) => {
            for (key, aggregate) in aggregates {
                summary(out, name, &format!("key=\"{key}\""), &aggregate)?;
            }
        }
        Value::Histogram(unit, histogram) => buckets(out, name, "", unit, &histogram)?,
        Value::Stage(stage, histogram) => {
            buckets(out, name, &format!("stage=\"{}\"", stage.name()), Unit::Time, &histogram)?;
        }
    }
    Ok(())
}

/// The lines of a summary. `label` is empty, or one label with its value. Without samples, its quantiles are `NaN`.
fn summary(out: &mut String, name: &str, label: &str, all: &Aggregate) -> std::fmt::Result {
    let (comma, braces) = around(label);
    for (quantile, value) in QUANTILES.iter().zip(all.quantiles.into_iter().flatten()) {
        if let Some(quantile) = quantile.prometheus {
            let value = if all.count == 0 { f64::NAN } else { value };
            writeln!(out, "{name}{{{label}{comma}quantile=\"{quantile}\"}} {value}")?;
        }
    }
    writeln!(out, "{name}_sum{braces} {}\n{name}_count{braces} {}", all.sum, all.count)
}

/// What stands between a label and the next one, and the label in braces if it is the only one.
fn around(label: &str) -> (&'static str, String) {
    if label.is_empty() { ("", String::new()) } else { (",", format!("{{{label}}}")) }
}

/// The lines of a histogram. `label` is empty, or one label with its value.
fn buckets(out: &mut String, name: &str, label: &str, unit: Unit, histogram: &Histogram) -> std::fmt::Result {
    let (scale, bounds): (f64, Vec<u64>) = match unit {
        Unit::Time => {
            let decades = (0..DECADES).flat_map(|decade| DECADE.map(|bound| bound * 100 * 10u64.pow(decade)));
            (1e9, decades.chain([10_000_000_000]).collect())
        }
        Unit::Records | Unit::Bytes => (1.0, (0..=12).map(|power| 4u64.pow(power)).collect()),
    };

    let (comma, braces) = around(label);
    for (bound, count) in bounds.iter().zip(histogram.cumulative(&bounds)) {
        writeln!(out, "{name}_bucket{{{label}{comma}le=\"{}\"}} {count}", *bound as f64 / scale)?;
    }

    let all = histogram.summary();
    writeln!(out, "{name}_bucket{{{label}{comma}le=\"+Inf\"}} {}", all.count)?;
    writeln!(out, "{name}_sum{braces} {}\n{name}_count{braces} {}", all.sum / scale, all.count)
}
